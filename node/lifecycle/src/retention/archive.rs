//! Copies files to a storage target, before their content is removed from the local disk.
//!
//! An archive deletes nothing at its target. A file whose content has come back is archived again without an upload.

use filegrid_base::error::Error;
use filegrid_common::tasks;
use filegrid_targets::{OpenTarget, S3Target, TargetError, TargetKind, UploadChecksum};
use filegrid_tree::{AssociationId, FileRow, OffloadedFile, RemoteContent, Row, TreePath, View, lookup};
use object_store::path::Path;
use parking_lot::{Mutex, MutexGuard};
use uuid::Uuid;

use super::rules::Rule;
use super::walk::RetentionEntry;
use crate::context::LifecycleContext;
use crate::object_info::{ObjectInfo, ObjectOwner};
use crate::object_key::archive_key;
use crate::target_work::WorkGuard;
use crate::upload::{FileToUpload, Refusals, TransferError, has_sha256, upload};

/// Size from which a file is uploaded in parts, several at a time.
const LARGE_FILE_BYTES: u64 = 8 << 20;
/// Uploads at a time if some files are large, which occupy the memory of their parts.
const LARGE_UPLOADS_MAX_COUNT: usize = 2;
/// Uploads of small files at a time. They mostly wait for the target.
const SMALL_UPLOADS_MAX_COUNT: usize = 32;
/// Parts of a large file in memory.
const PARTS_IN_MEMORY: usize = 2;

/// Storage target of an archive. Each file goes to the place that it has at that moment.
pub(super) struct Archive<'c> {
    context: &'c LifecycleContext,
    association: AssociationId,
    target: Uuid,
    failures: Mutex<Failures>,
}

#[derive(Default)]
struct Failures {
    /// Failure of the whole target, after which no file can be archived.
    of_target: Option<String>,
    refusals: Refusals,
}

/// Checks that all backups see the directory of a target, whose files must outlast this machine.
async fn check_shared(context: &LifecycleContext, directory: &str) -> Result<(), Error> {
    let probe = std::path::Path::new(directory).join(format!(".filegrid-probe-{}", Uuid::new_v4()));
    let path = probe.clone();
    if !matches!(
        tasks::spawn_blocking(move || std::fs::File::create_new(path)).await,
        Ok(Ok(_))
    ) {
        return Err(Error::Conflict(
            "cannot create a file in the directory of the target".to_owned(),
        ));
    }
    let is_shared = context.registrar.registry().backups_see(probe.clone()).await;
    // An empty file that stays does no harm.
    let _ = tasks::spawn_blocking(move || std::fs::remove_file(probe)).await;
    is_shared.then_some(()).ok_or_else(|| {
        Error::Conflict(
            "another node does not see the directory of the target; mount one filesystem on all nodes"
                .to_owned(),
        )
    })
}

impl<'c> Archive<'c> {
    /// Opens the target of a rule.
    pub(super) async fn open(context: &'c LifecycleContext, rule: &Rule) -> Result<Self, Error> {
        let (association, target) = (
            rule.resource.association,
            rule.settings.target.unwrap_or_default(),
        );
        let opened = context.targets.open(association, target);
        let opened = opened.map_err(|error| Error::Conflict(error.text))?;
        if let TargetKind::Directory(directory) = &opened.settings.kind
            && context.registrar.registry().has_replicas()
        {
            check_shared(context, &directory.path).await?;
        }
        Ok(Self {
            context,
            association,
            target,
            failures: Mutex::default(),
        })
    }

    /// Returns the number of files that are copied at a time.
    pub(super) fn uploads_max_count(entries: &[RetentionEntry]) -> usize {
        if entries.iter().any(|entry| entry.size >= LARGE_FILE_BYTES) {
            LARGE_UPLOADS_MAX_COUNT
        } else {
            SMALL_UPLOADS_MAX_COUNT
        }
    }

    /// Fails if the target has failed as a whole.
    pub(super) fn check(&self) -> Result<(), Error> {
        self.failure().map_or(Ok(()), |text| Err(Error::Conflict(text)))
    }

    fn failure(&self) -> Option<String> {
        self.failures().of_target.clone()
    }

    fn failures(&self) -> MutexGuard<'_, Failures> {
        self.failures.lock()
    }

    /// Returns the text of an error. One of the whole target ends the run.
    fn note(&self, error: TargetError) -> String {
        let mut failures = self.failures();
        if error.is_target_wide() || (error.is_refusal() && failures.refusals.note_refused()) {
            failures.of_target.get_or_insert_with(|| error.text.clone());
        }
        error.text
    }

    /// Copies a version of a file to the target, and checks the copy there.
    ///
    /// Returns the location for the tree, which holds while the guard lives; `None` if the path has another version or
    /// no file. An error is a text for people.
    pub(super) async fn copy(
        &self,
        path: &TreePath,
        version: u64,
    ) -> Result<Option<(OffloadedFile, WorkGuard)>, String> {
        if let Some(failure) = self.failure() {
            return Err(failure);
        }
        let (client, association) = (&self.context.client, self.association);
        let Some(row) = find_version(client.view().as_ref(), association, path, version) else {
            return Ok(None);
        };
        let Some(sha256) = row.sha256 else {
            return Err("its checksum is not computed yet; the next run archives it".to_owned());
        };
        let target = self.context.targets.open(self.association, self.target);
        let target = target.map_err(|error| self.note(error))?;
        let key = archive_key(path, version, |key| target.check_key(key).is_ok());
        let file = FileToUpload {
            owner: ObjectOwner {
                association: self.association,
                mirror: None,
            },
            path: Some(path),
            row: &row,
            parts_in_memory: PARTS_IN_MEMORY,
            guard: None,
        };
        match self.store(&target, &file, &key, &sha256).await {
            Ok(()) => self.failures().refusals.note_accepted(),
            Err(TransferError::Changed) => return Ok(None),
            Err(TransferError::Target(error)) => return Err(self.note(error)),
            Err(TransferError::Store(error)) => {
                tracing::error!(%path, %error, "cannot read a file to archive it");
                return Err("the server cannot read the file; its log has the reason".to_owned());
            }
        }
        let Some(guard) = self.context.refer_to(self.association, &target) else {
            let mut failures = self.failures();
            let failure = failures
                .of_target
                .get_or_insert_with(|| "the target was changed".to_owned());
            return Err(failure.clone());
        };
        let parent = lookup(
            client.view().as_ref(),
            association,
            &path.parent().unwrap_or_default(),
        );
        let (Ok(Some(Row::Dir(directory))), Some(name)) = (parent, path.name()) else {
            return Ok(None);
        };
        let file = OffloadedFile {
            directory: directory.id,
            name: name.to_owned(),
            version,
            remote: RemoteContent {
                target: self.target.into_bytes(),
                key,
                etag: None,
            },
        };
        Ok(Some((file, guard)))
    }

    /// Makes sure that the target has the content of a file.
    async fn store(
        &self,
        target: &OpenTarget,
        file: &FileToUpload<'_>,
        key: &str,
        sha256: &[u8; 32],
    ) -> Result<(), TransferError> {
        let location = Path::parse(key).map_err(object_store::Error::from)?;
        if has_copy(target, &location, file.row.size, sha256).await? {
            return Ok(target.return_to_class(&location).await?);
        }
        upload(self.context, target, file, key).await?;
        if has_copy(target, &location, file.row.size, sha256).await? {
            return Ok(());
        }
        Err(TargetError::of_request("the copy at the target does not match its checksum").into())
    }
}

/// Returns true if a target has an object with the content of a file.
pub(crate) async fn has_copy(
    target: &OpenTarget,
    location: &Path,
    size: u64,
    sha256: &[u8; 32],
) -> Result<bool, TargetError> {
    let found = ObjectInfo::read(target, location).await?;
    let Some(found) = found.filter(|found| found.size == size) else {
        return Ok(false);
    };
    if verifies_uploads(target) {
        return Ok(found.sha256.as_ref() == Some(sha256));
    }
    has_sha256(target, location, None, sha256).await
}

/// Returns true if a target has compared the checksum of each upload.
///
/// Otherwise its copies are read again.
fn verifies_uploads(target: &OpenTarget) -> bool {
    match &target.settings.kind {
        TargetKind::S3(S3Target { checksum, .. }) => *checksum != Some(UploadChecksum::None),
        TargetKind::Azure(_) | TargetKind::Gcs(_) => true,
        TargetKind::Sftp(_) | TargetKind::Ftp(_) | TargetKind::Directory(_) => false,
    }
}

/// Returns the row of a file if it still has a version.
pub(super) fn find_version(
    view: &dyn View,
    association: AssociationId,
    path: &TreePath,
    version: u64,
) -> Option<FileRow> {
    match lookup(view, association, path) {
        Ok(Some(Row::File(row))) if row.version == version => Some(row),
        _ => None,
    }
}
