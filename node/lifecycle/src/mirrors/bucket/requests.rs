//! Copies in a bucket, held objects, and the commits that point files at objects.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_common::cluster_version::Level;
use filegrid_jobs::Job;
use filegrid_store::{ChangeSource, RemoteFile, RemoteFileScan, StoreError};
use filegrid_targets::{FileAccess, INTERNAL_DIRECTORY, OpenTarget, TargetError};
use filegrid_tree::{Actor, Command, OffloadedFile, Origin, Protocol, RemoteContent};
use object_store::Attributes;
use tokio::time::timeout;

use crate::context::LifecycleContext;
use crate::history::DataHistory;
use crate::mirrors::bucket_rules::BucketRule;
use crate::mirrors::kind::{MirrorKind, StartedWith};
use crate::mirrors::mirror::Mirror;
use crate::mirrors::rows::{HELD, row_key};
use crate::mirrors::settings::MirroredFiles;
use crate::object_info::{ObjectOwner, SeenObject, plain_etag};
use crate::upload::{TransferError, WriteGuard, location_of};

/// Files that one change relocates. Their rows may be long.
const RELOCATED_MAX_COUNT: usize = 32;
/// Longest wait for a HEAD request, and at first for a page of a listing.
///
/// With all its repetitions, a silent bucket would look healthy for minutes.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

/// Bucket of a running mirror. All its concurrent work shares it.
pub(super) struct Bucket {
    pub context: Arc<LifecycleContext>,
    pub target: Arc<OpenTarget>,
    pub files: Arc<MirroredFiles>,
    pub job: Arc<Job<MirrorKind>>,
    pub history: Arc<DataHistory>,
    started: StartedWith,
    /// True if a new file needs no HEAD request, because the store refuses to replace an object.
    pub guards_writes: bool,
    /// Set when bytes have arrived that can be evicted later.
    pub has_progress: Cell<bool>,
    /// Keys of the held objects to which nothing refers yet.
    pub unfinished: RefCell<BTreeSet<String>>,
    /// Number in the last such key. None is used twice, so a late delete finds nothing.
    last_held: Cell<u64>,
}

/// Returns the beginning of the keys of a mirror's held objects.
pub(in crate::mirrors) fn held_prefix(files: &MirroredFiles) -> String {
    format!(
        "{INTERNAL_DIRECTORY}/held/{}/{}/",
        files.association, files.mirror
    )
}

/// Waits for a request that changes nothing.
pub(super) async fn answer_of<T>(
    longest: Duration,
    request: impl Future<Output = T>,
) -> Result<T, TargetError> {
    let answer = timeout(longest, request).await;
    answer.map_err(|_| TargetError::temporary("the bucket does not answer"))
}

impl Bucket {
    pub(super) fn new(mirror: &Mirror, target: Arc<OpenTarget>, guards_writes: bool) -> Self {
        Self {
            context: Arc::clone(&mirror.context),
            target,
            files: Arc::clone(&mirror.files),
            job: Arc::clone(&mirror.job),
            history: Arc::clone(&mirror.history),
            started: mirror.started.clone(),
            guards_writes,
            has_progress: Cell::new(false),
            unfinished: RefCell::default(),
            last_held: Cell::new(0),
        }
    }

    pub(super) fn owner(&self) -> ObjectOwner {
        ObjectOwner {
            association: self.files.association,
            mirror: Some(self.files.mirror),
        }
    }

    /// Returns the location of an object. Without an entity tag it stands for any object of the key.
    pub(super) fn remote(&self, key: &str, etag: Option<&str>) -> RemoteContent {
        RemoteContent {
            target: self.target.id.into_bytes(),
            key: key.to_owned(),
            etag: etag.map(str::to_owned),
        }
    }

    pub(super) fn remote_of(&self, seen: &SeenObject) -> RemoteContent {
        self.remote(seen.meta.location.as_ref(), Some(&seen.info.etag))
    }

    pub(super) async fn look(&self, key: &str) -> Result<Option<SeenObject>, TransferError> {
        match answer_of(ANSWER_TIMEOUT, SeenObject::read(&self.target, &location_of(key)?)).await?? {
            Some(seen) if seen.info.etag.is_empty() => Err(TargetError::refusal(
                "the store reports no entity tag, which a bucket mirror needs",
            )
            .into()),
            seen => Ok(seen),
        }
    }

    /// Returns true if rows may have the modification times of objects, which older nodes cannot read.
    pub(super) fn stores_times(&self) -> bool {
        self.context.registrar.current().cluster_version() >= Level::V0_6
    }

    pub(super) fn check_settings(&self) -> Result<(), TransferError> {
        self.started.check(&self.job)
    }

    /// Returns some files whose only content is an object; none only if there is none.
    pub(super) fn dependents(&self, object: &RemoteContent) -> Result<Vec<RemoteFile>, StoreError> {
        let (view, mut scan) = (
            self.context.client.view(),
            RemoteFileScan::of_object(self.files.association, object),
        );
        while let Some(mut files) = scan.step(view.as_ref())? {
            // A recovered file has no entity tag.
            files.retain(|RemoteFile { remote, .. }| {
                remote.key == object.key
                    && remote
                        .etag
                        .as_ref()
                        .zip(object.etag.as_ref())
                        .is_none_or(|(own, other)| own == other)
            });
            if !files.is_empty() {
                return Ok(files);
            }
        }
        Ok(Vec::new())
    }

    /// Returns true if a file or a reader needs an object.
    pub(super) fn is_needed(&self, object: &RemoteContent) -> Result<bool, StoreError> {
        Ok(!self.dependents(object)?.is_empty()
            || (BucketRule::ReadersHold.applies()
                && self.context.cache.remote.is_open(self.files.association, object)))
    }

    /// Copies an object, and verifies the copy. Returns its entity tag.
    pub(super) async fn copy(
        &self,
        from: &SeenObject,
        to: &str,
        own: Attributes,
        guard: &WriteGuard<'_>,
    ) -> Result<String, TransferError> {
        self.check_settings()?;
        let (location, attributes) = (location_of(to)?, from.attributes_with(own));
        let copy = self
            .target
            .guarded()?
            .copy(&from.meta, &location, attributes, guard.replaced);
        let etag = guard.send(copy).await?;
        let etag = plain_etag(&etag);
        // Until it is verified, the copy must not pass for the object of another program.
        let was_unanswered = guard.is_unanswered.replace(true);
        let is_there = async |key: &str, etag: &str| {
            let seen = self.look(key).await?;
            Ok::<_, TransferError>(
                seen.is_some_and(|seen| seen.info.etag == etag && seen.info.size == from.info.size),
            )
        };
        // The store may have ignored the condition on the original.
        if is_there(to, etag).await?
            && (etag == from.info.etag || is_there(from.meta.location.as_ref(), &from.info.etag).await?)
        {
            guard.is_unanswered.set(was_unanswered);
            return Ok(etag.to_owned());
        }
        Err(TargetError::changed().into())
    }

    /// Makes a held copy of an object, and passes it to `refer`. It is deleted once nothing refers to it.
    pub(super) async fn with_held(
        &self,
        seen: &SeenObject,
        refer: impl AsyncFnOnce(RemoteContent) -> Result<(), TransferError>,
    ) -> Result<(), TransferError> {
        self.last_held.update(|last| clock::now_us().max(last + 1));
        let key = format!("{}{}", held_prefix(&self.files), self.last_held.get());
        self.unfinished.borrow_mut().insert(key.clone());
        let held = async {
            let row = (row_key(self.job.key, HELD, &key), Some(Vec::new()));
            self.context
                .events
                .write(self.files.association, vec![row])
                .await?;
            let unused = Cell::new(false);
            let guard = WriteGuard {
                replaced: None,
                is_unanswered: &unused,
                has_progress: &unused,
                record: None,
            };
            let etag = self.copy(seen, &key, Attributes::new(), &guard).await?;
            refer(self.remote(&key, Some(&etag))).await
        };
        let result = held.await;
        self.unfinished.borrow_mut().remove(&key);
        result
    }

    /// Moves all files and readers that need an object to a held copy, so that its key may change.
    pub(super) async fn vacate(&self, seen: &SeenObject) -> Result<(), TransferError> {
        let object = self.remote_of(seen);
        if !(self.is_needed(&object)? && BucketRule::HoldFirst.applies()) {
            return Ok(());
        }
        let relocate_all = async |held| {
            // Clients may copy and move the files meanwhile.
            while let files = self.dependents(&object)?
                && let Some(first) = files.first()
            {
                let same = files
                    .iter()
                    .filter(|file| file.remote == first.remote)
                    .take(RELOCATED_MAX_COUNT);
                self.relocate(&first.remote, same, &held).await?;
            }
            self.context
                .cache
                .remote
                .relocate(self.files.association, &object, &held);
            // With the same entity tag, a restore finds the copy although its last round names the old key.
            if held.etag != object.etag {
                self.wait_for_round().await;
            }
            Ok(())
        };
        match self.with_held(seen, relocate_all).await {
            Err(TransferError::Target(error)) if !error.is_transient() && !error.is_target_wide() => {
                // Amazon, for example, copies an object with tags only with further rights.
                self.dependents(&object)?
                    .into_iter()
                    .for_each(|file| self.request_content(file));
                Err(TransferError::interrupted(&format!(
                    "the node fetches the old content first, because the store cannot copy it: {error}"
                )))
            }
            held => held,
        }
    }

    async fn wait_for_round(&self) {
        let rounds = self.context.rounds.get();
        let moment = clock::monotonic();
        while rounds.is_some_and(|rounds| !rounds.flush_for(&self.files, moment)) {
            tokio::time::sleep(crate::saved_rounds::ROUND_POLL).await;
        }
    }

    /// Lets the node fetch the content of a file.
    pub(super) fn request_content(&self, file: RemoteFile) {
        let wanted = FileAccess::Wanted(file.association, file.remote, file.row.version, None);
        // Nobody receives it while the node stops.
        let _ = self.context.accesses.send(wanted);
    }

    pub(super) async fn relocate<'f>(
        &self,
        from: &RemoteContent,
        files: impl IntoIterator<Item = &'f RemoteFile>,
        to: &RemoteContent,
    ) -> Result<(), TransferError> {
        let files = files.into_iter().map(|file| OffloadedFile {
            directory: file.directory,
            name: file.name.clone(),
            version: file.row.version,
            remote: to.clone(),
        });
        self.commit(
            self.source(),
            Command::Relocate {
                from: from.clone(),
                files: files.collect(),
            },
        )
        .await
    }

    /// Returns the source of the mirror's changes.
    ///
    /// As those of a job, they are durable in a relaxed log too.
    pub(super) fn source(&self) -> ChangeSource {
        let origin = Origin {
            actor: Actor::Mirror(self.files.mirror.to_string()),
            ..Origin::default()
        };
        ChangeSource {
            origin: Some(Arc::new(origin)),
            job: Some(Arc::default()),
            ..Protocol::Api.into()
        }
    }

    pub(super) async fn commit(&self, source: ChangeSource, command: Command) -> Result<(), TransferError> {
        self.check_settings()?;
        let guard = self.context.refer_to(self.files.association, &self.target);
        let _guard = guard.ok_or_else(|| TransferError::interrupted("the target is being changed"))?;
        self.context
            .client
            .commit(self.files.association, source, command)
            .await?;
        Ok(())
    }
}
