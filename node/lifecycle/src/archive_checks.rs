//! Finds the archived files whose objects are missing, and repairs damaged objects from mirrors.
//!
//! Each archive of an association has a job, which starts with its first check. It stores nothing.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_common::registry::{Registry, ResourceKind};
use filegrid_jobs::{Job, JobHealth, JobKey, JobKind, Limit, Signal, Supervisor, TimeSlice, Turns};
use filegrid_store::{ARCHIVE_DIRECTORY, RemoteFile, RemoteFileScan};
use filegrid_targets::OpenTarget;
use filegrid_tree::{AssociationId, RemoteContent, TreePath};
use futures::TryStreamExt as _;
use parking_lot::Mutex;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use crate::context::LifecycleContext;
use crate::mirrors::MirroredFiles;
use crate::object_info::{ObjectInfo, ObjectOwner};
use crate::object_key::parse_archive_key;
use crate::upload::{FileToUpload, TransferError, has_sha256, location_of, upload};

/// Age of a listing after which the hourly round begins the next one. The alarm lasts for a day.
const LISTING_INTERVAL: Duration = Duration::from_secs(22 * 3600);
/// The same after a reader has found damage. A lifecycle rule seldom removes only one object.
const LISTING_INTERVAL_AFTER_DAMAGE: Duration = Duration::from_secs(3600);
/// Time after which a check ends. A customer's server could list objects without end.
const CHECK_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
/// Files that are compared with one listing. Each needs some 16 bytes of memory.
const COMPARED_MAX_COUNT: usize = 1_000_000;
/// Missing objects that one check reports. It repairs further ones too.
const REPORTED_MAX_COUNT: usize = 1000;
/// Archives that are checked at a time.
const CHECKS_LIMIT: Limit = Limit::Fixed {
    all: 4,
    association: 1,
};

/// Kind of job, whose ID is that of the target.
pub(crate) struct ArchiveChecks {
    context: LifecycleContext,
    turns: Arc<Turns>,
    /// Archives that the hourly round has found.
    found: Mutex<Vec<JobKey>>,
}

impl ArchiveChecks {
    pub(crate) fn supervisor(context: &LifecycleContext) -> Arc<Supervisor<Self>> {
        context.supervise(Self {
            context: context.clone(),
            turns: Turns::new(CHECKS_LIMIT),
            found: Mutex::default(),
        })
    }
}

impl JobKind for ArchiveChecks {
    const NAME: &'static str = "check of an archive";
    const CHANGES_TARGETS: bool = true;
    const CLEANS_AT_START: bool = false;

    /// Revision of the target.
    type Settings = u64;
    /// An object that a reader has found damaged, or `None` from the hourly round.
    type Request = Option<RemoteContent>;
    type Status = ();

    fn settings(registry: &Registry, key: JobKey) -> Option<u64> {
        let target = registry.usable_resource(key.association, key.id)?;
        target.enabled.then_some(target.revision)
    }

    /// Damage has an alarm of the node.
    fn health(_: &Supervisor<Self>, _: JobKey) -> Result<JobHealth, Error> {
        Ok(JobHealth::default())
    }

    async fn run(supervisor: &Supervisor<Self>, job: &Arc<Job<Self>>, _: u64) -> Result<(), Error> {
        let JobKey { association, id } = job.key;
        let (context, slice) = (&supervisor.kind.context, supervisor.time_slice(association));
        let (mut damaged, mut listed) = (BTreeSet::new(), None::<Instant>);
        loop {
            if damaged.is_empty() && !note(job.next_signal().await, &mut damaged) {
                return Ok(());
            }
            let keys = std::mem::take(&mut damaged);
            let work = async {
                let _turn = supervisor.kind.turns.take(association, 0).await;
                let target = context.targets.open(association, id)?;
                let check = Check {
                    context,
                    association,
                    target,
                    slice: &slice,
                };
                for key in &keys {
                    check.repair_object(key).await?;
                }
                let interval = if keys.is_empty() {
                    LISTING_INTERVAL
                } else {
                    LISTING_INTERVAL_AFTER_DAMAGE
                };
                if listed.is_none_or(|listed| listed.elapsed() >= interval) {
                    let begun = Instant::now();
                    check.compare_all().await?;
                    listed = Some(begun);
                }
                Ok::<_, TransferError>(())
            };
            let result = tokio::select! {
                biased;
                () = async { while note(job.next_signal().await, &mut damaged) {} } => return Ok(()),
                result = timeout(CHECK_TIMEOUT, Box::pin(work)) => result,
            };
            if let Err(error) =
                result.unwrap_or_else(|_| Err(TransferError::interrupted("it takes too long")))
            {
                tracing::warn!(%association, target = %id, %error, "cannot check an archive; trying again later");
            }
        }
    }

    /// Passes the damaged objects, and the archives of the hourly round, to their jobs.
    fn measure(supervisor: &Supervisor<Self>) {
        let mut damaged = supervisor.kind.context.client.take_unrepaired_objects();
        damaged.retain(|(_, object)| parse_archive_key(&object.key).is_some());
        let damaged = damaged.into_iter().map(|(association, object)| {
            let id = Uuid::from_bytes(object.target);
            (JobKey { association, id }, Some(object))
        });
        let found = std::mem::take(&mut *supervisor.kind.found.lock());
        for (key, request) in damaged.chain(found.into_iter().map(|key| (key, None))) {
            if let Some(job) = supervisor.job(key) {
                job.send(request);
            }
        }
    }

    /// Finds the targets at which files have their content.
    async fn clean(&self) -> Result<(), Error> {
        let registry = self.context.registrar.current();
        for association in registry.associations().map(|state| state.association().key) {
            for target in registry.usable_targets(association) {
                let mut scan = RemoteFileScan::of_target(association, target.id.as_bytes());
                while let Some(files) = scan.step(self.context.client.view().as_ref())? {
                    yield_now().await;
                    if !files.is_empty() {
                        self.found.lock().push(JobKey {
                            association,
                            id: target.id,
                        });
                        break;
                    }
                }
            }
        }
        Ok(())
    }
}

/// Notes the key of a damaged object. Returns false if the job must end.
fn note(signal: Signal<ArchiveChecks>, damaged: &mut BTreeSet<String>) -> bool {
    let Signal::Request(object) = signal else {
        return false;
    };
    if damaged.len() < REPORTED_MAX_COUNT {
        damaged.extend(object.map(|object| object.key));
    }
    true
}

/// Returns a number that stands for an object in memory.
fn fingerprint(key: &str, size: u64) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one((key, size))
}

/// Work on the archive of one association at one target.
struct Check<'a> {
    context: &'a LifecycleContext,
    association: AssociationId,
    target: Arc<OpenTarget>,
    slice: &'a TimeSlice,
}

impl Check<'_> {
    /// Returns the next archived files. Users may remove the objects of deleted ones.
    async fn next_files(&self, scan: &mut RemoteFileScan) -> Result<Option<Vec<RemoteFile>>, TransferError> {
        self.slice.renew().await;
        let is_archived =
            |file: &RemoteFile| file.path.is_some() && parse_archive_key(&file.remote.key).is_some();
        let files = scan.step(self.context.client.view().as_ref())?;
        Ok(files.map(|files| files.into_iter().filter(is_archived).collect()))
    }

    /// Compares all archived files with a listing.
    async fn compare_all(&self) -> Result<(), TransferError> {
        let mut scan = RemoteFileScan::of_target(self.association, self.target.id.as_bytes());
        let mut reports = 0..REPORTED_MAX_COUNT;
        loop {
            let (mut again, mut unlisted) = (scan.clone(), BTreeSet::new());
            while unlisted.len() < COMPARED_MAX_COUNT
                && let Some(files) = self.next_files(&mut scan).await?
            {
                unlisted.extend(
                    files
                        .iter()
                        .map(|file| fingerprint(&file.remote.key, file.row.size)),
                );
            }
            if unlisted.is_empty() {
                return Ok(());
            }
            let mut objects = self.target.store.list(Some(&location_of(ARCHIVE_DIRECTORY)?));
            while let Some(object) = objects.try_next().await? {
                unlisted.remove(&fingerprint(object.location.as_ref(), object.size));
                self.slice.renew().await;
            }
            while !unlisted.is_empty()
                && let Some(mut files) = self.next_files(&mut again).await?
            {
                files.retain(|file| unlisted.remove(&fingerprint(&file.remote.key, file.row.size)));
                for file in &files {
                    let found = ObjectInfo::read(&self.target, &location_of(&file.remote.key)?).await?;
                    if found.is_some_and(|found| found.size == file.row.size) {
                        continue;
                    }
                    self.target.check_present().await?;
                    if reports.next().is_some() {
                        self.context
                            .client
                            .report_missing_object(self.association, &file.row);
                    }
                    self.repair_object(&file.remote.key).await?;
                }
            }
        }
    }

    /// Writes an object again, if a mirror has the content of one of its files.
    async fn repair_object(&self, key: &str) -> Result<(), TransferError> {
        let object = RemoteContent {
            target: self.target.id.into_bytes(),
            key: key.to_owned(),
            etag: None,
        };
        let mut scan = RemoteFileScan::of_object(self.association, &object);
        while let Some(files) = self.next_files(&mut scan).await? {
            for file in files.iter().filter(|file| file.remote == object) {
                let Some(path) = &file.path else { continue };
                for copy in self.mirrored_objects(path, key) {
                    match self.repair_from(file, path, &copy).await {
                        Ok(true) => return Ok(()),
                        Ok(false) => {}
                        // The alarm stays, and another mirror may work.
                        Err(error) => {
                            tracing::info!(%error, key, "cannot repair an archived object from a mirror")
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the objects that mirrors may have of a file: at its path, and where it was archived.
    fn mirrored_objects(&self, path: &TreePath, key: &str) -> Vec<RemoteContent> {
        let former = parse_archive_key(key).and_then(|(_, former)| former);
        let paths: BTreeSet<_> = former.as_deref().into_iter().chain([path.as_str()]).collect();
        let (registry, mut objects) = (self.context.registrar.current(), Vec::new());
        let mirrors = registry.resources_of(self.association, ResourceKind::Mirror);
        for mirror in mirrors.filter_map(|mirror| MirroredFiles::new(mirror).ok()) {
            let keys = paths.iter().filter_map(|path| mirror.key_of(path)?.ok());
            objects.extend(keys.map(|key| RemoteContent {
                target: mirror.target.into_bytes(),
                key,
                etag: None,
            }));
        }
        objects
    }

    /// Copies the object of a mirror to the archive. Returns false if it has other content than the file.
    async fn repair_from(
        &self,
        file: &RemoteFile,
        path: &TreePath,
        copy: &RemoteContent,
    ) -> Result<bool, TransferError> {
        let (context, association, key) = (self.context, self.association, &file.remote.key);
        let mirror = context
            .targets
            .open_to_read(association, Uuid::from_bytes(copy.target))?;
        let location = location_of(&copy.key)?;
        let found = ObjectInfo::read(&mirror, &location).await?;
        let may_match = found.is_some_and(|found| found.may_have_content_of(&file.row));
        let Some(sha256) = file.row.sha256.filter(|_| may_match) else {
            return Ok(false);
        };
        if !has_sha256(&mirror, &location, None, &sha256).await? {
            return Ok(false);
        }
        // An upload must not fill the mount point of a missing disk.
        self.target.check_present().await?;
        let mut row = file.row.clone();
        row.set_remote(Some(copy));
        let source = FileToUpload {
            owner: ObjectOwner {
                association,
                mirror: None,
            },
            path: Some(path),
            row: &row,
            parts_in_memory: 1,
            guard: None,
        };
        upload(context, &self.target, &source, key).await?;
        context.client.note_repaired_object(association, &file.row);
        tracing::info!(%association, target = %self.target.id, key, "repaired an archived object from a mirror");
        Ok(true)
    }
}
