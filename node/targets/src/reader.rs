//! Reads archived files from their targets, for the store.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use filegrid_common::tasks;
use filegrid_store::{ARCHIVE_DIRECTORY, FileSender, FileStream, RemoteStore, StoreError};
use filegrid_tree::{AssociationId, RemoteContent};
use futures::channel::oneshot;
use futures::{SinkExt as _, StreamExt as _};
use object_store::path::Path;
use object_store::{GetOptions, GetResult};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use crate::{ErrorCause, OpenTarget, TargetError, Targets};

/// Longest chunk for the store.
const CHUNK_MAX_BYTES: usize = 1 << 20;
/// Time for which an object of a cold storage class counts as readable. Copies stay for days.
const READABLE_TIME: Duration = Duration::from_secs(3600);
/// Time after which a client asks again while the state of an object is not known.
const EXAMINE_RETRY: Duration = Duration::from_secs(5);
/// States of objects in memory.
const STATES_MAX_COUNT: usize = 100_000;

/// Longest wait of a reader for the beginning of a fetch. The jobs may not run yet.
const FETCH_BEGIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest silence of the bucket of a bucket mirror, with all repetitions. A client is waiting.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);

/// Message of a reader to the jobs of an association.
#[derive(Debug)]
pub enum FileAccess {
    /// This version should come back to the disk. A reader may wait until the sender is dropped.
    Wanted(AssociationId, RemoteContent, u64, Option<oneshot::Sender<()>>),
    /// This object of a bucket mirror has changed, or its bucket fails. The mirror finds out which.
    Unreadable(AssociationId, RemoteContent),
}

/// Reads archived files. Cheap to clone.
#[derive(Clone)]
pub struct TargetReader {
    targets: Arc<Targets>,
    accesses: mpsc::UnboundedSender<FileAccess>,
    states: Arc<Mutex<HashMap<ObjectKey, ObjectState>>>,
}

/// Object of a target: its association and its location.
type ObjectKey = (AssociationId, RemoteContent);

/// State of an object in a cold storage class.
#[derive(Debug, Clone, Copy)]
struct ObjectState {
    is_readable: bool,
    /// Time at which the state must be examined again.
    until: Instant,
}

impl TargetReader {
    /// Creates a reader, which sends each access of a client to `accesses`.
    #[must_use]
    pub fn new(targets: Arc<Targets>, accesses: mpsc::UnboundedSender<FileAccess>) -> Arc<Self> {
        Arc::new(Self {
            targets,
            accesses,
            states: Arc::default(),
        })
    }

    fn report(&self, access: FileAccess) {
        // A passive node runs no jobs, so the queue would only grow.
        if !self.targets.is_read_only {
            // Nobody receives it while the node stops.
            let _ = self.accesses.send(access);
        }
    }

    fn note_state(&self, key: ObjectKey, is_readable: bool, time: Duration) {
        let now = Instant::now();
        let mut states = self.states.lock();
        if states.len() >= STATES_MAX_COUNT {
            states.retain(|_, state| state.until > now);
        }
        // Without any state, objects are examined again.
        if states.len() >= STATES_MAX_COUNT {
            states.clear();
        }
        let until = now + time;
        states.insert(key, ObjectState { is_readable, until });
    }

    /// Sends a range of an object that must have this size to the store.
    async fn send(self, key: ObjectKey, range: Range<u64>, size: u64, mut sender: FileSender) {
        if let Err(error) = self.try_send(&key, range, size, &mut sender).await {
            if key.1.etag.is_some() && matches!(error, StoreError::Unavailable(_)) {
                self.report(FileAccess::Unreadable(key.0, key.1));
            }
            // The client may be gone.
            let _ = sender.send(Err(error)).await;
        }
    }

    /// Begins to read an object, or a range of it.
    async fn get(&self, key: &ObjectKey, range: Option<Range<u64>>) -> Result<GetResult, StoreError> {
        let (association, remote) = key;
        let target = self
            .targets
            .open_to_read(*association, Uuid::from_bytes(remote.target))
            .map_err(unavailable)?;
        let path = Path::parse(&remote.key).map_err(|error| StoreError::Damaged(error.to_string()))?;
        let if_match = remote.etag.as_ref().map(|etag| format!("\"{etag}\""));
        let options = GetOptions::new().with_range(range).with_if_match(if_match);
        let changed = || {
            StoreError::Unavailable(
                "another program has replaced or deleted the file in its bucket: try again".to_owned(),
            )
        };
        // Some stores ignore the condition.
        let is_other = |found: &GetResult| {
            found.meta.e_tag.as_deref().map(|etag| etag.trim_matches('"')) != remote.etag.as_deref()
        };
        match target.store.get_opts(&path, options).await {
            Ok(found) if remote.etag.is_some() && is_other(&found) => Err(changed()),
            Err(object_store::Error::NotFound { .. } | object_store::Error::Precondition { .. })
                if remote.etag.is_some() =>
            {
                Err(changed())
            }
            Ok(found) => Ok(found),
            Err(error) => Err(self.refused(key, &target, &path, error).await),
        }
    }

    async fn try_send(
        &self,
        key: &ObjectKey,
        range: Range<u64>,
        size: u64,
        sender: &mut FileSender,
    ) -> Result<(), StoreError> {
        // An empty object refuses every range, without naming its size.
        let found = in_time(&key.1, self.get(key, (range != (0..size)).then_some(range))).await??;
        if found.meta.size != size {
            return Err(StoreError::Damaged(format!(
                "it has {} bytes instead of {size}",
                found.meta.size
            )));
        }
        let mut chunks = found.into_stream();
        while let Some(chunk) = in_time(&key.1, chunks.next()).await? {
            let mut chunk = chunk.map_err(|error| unavailable(error.into()))?;
            while !chunk.is_empty() {
                let part = chunk.split_to(chunk.len().min(CHUNK_MAX_BYTES));
                if sender.send(Ok(part)).await.is_err() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Returns the error for clients. Begins to restore an object in a cold storage class.
    async fn refused(
        &self,
        key: &ObjectKey,
        target: &OpenTarget,
        path: &Path,
        error: object_store::Error,
    ) -> StoreError {
        if let object_store::Error::NotFound { .. } = error {
            let cause = if key.1.key.starts_with(ARCHIVE_DIRECTORY) {
                match target.check_present().await {
                    Ok(()) => return StoreError::Damaged("it is missing".to_owned()),
                    Err(outage) => outage,
                }
            } else {
                error.into()
            };
            tracing::error!(
                target = %target.id,
                key = %path,
                %cause,
                "an archived file is missing at its storage target"
            );
            return unavailable(cause);
        }
        let error = TargetError::from(error);
        if error.cause != ErrorCause::Cold {
            return unavailable(error);
        }
        if self.targets.is_read_only {
            return StoreError::Unavailable(format!(
                "the file is archived in a cold storage class, and a passive node restores nothing: restore the \
                 object {path} at the store"
            ));
        }
        match target.restore(path).await {
            Ok(retry_after) => {
                self.note_state(key.clone(), false, retry_after);
                StoreError::Restoring { retry_after }
            }
            Err(error) => unavailable(error),
        }
    }

    /// Reads the first byte of an object to learn if it is readable.
    async fn examine(self, key: ObjectKey) {
        match self.get(&key, Some(0..1)).await {
            Ok(found) => {
                // The connection is kept only after the whole response. A read reports a failure.
                let _ = found.bytes().await;
                self.note_state(key, true, READABLE_TIME);
            }
            // The object is noted already.
            Err(StoreError::Restoring { .. }) => {}
            // A read reports the failure.
            Err(_) => self.note_state(key, true, EXAMINE_RETRY),
        }
    }
}

/// Waits for the next reply about an object. That of an archive may have to queue for a connection.
async fn in_time<T>(object: &RemoteContent, reply: impl Future<Output = T>) -> Result<T, StoreError> {
    if object.etag.is_none() {
        return Ok(reply.await);
    }
    timeout(SILENCE_TIMEOUT, reply)
        .await
        .map_err(|_| StoreError::Unavailable("the bucket of the file does not answer: try again".to_owned()))
}

fn unavailable(error: TargetError) -> StoreError {
    StoreError::Unavailable(format!(
        "the file is archived or in a bucket, and cannot be read: {error}"
    ))
}

impl RemoteStore for TargetReader {
    fn read(
        &self,
        association: AssociationId,
        remote: RemoteContent,
        range: Range<u64>,
        size: u64,
    ) -> FileStream {
        let Some(runtime) = self.targets.runtime.get() else {
            return FileStream::failed(StoreError::Unavailable(
                "the node is starting: try again".to_owned(),
            ));
        };
        let (sender, stream) = FileStream::channel(range.end.saturating_sub(range.start));
        if !range.is_empty() {
            runtime.spawn(tasks::boxed(self.clone().send(
                (association, remote),
                range,
                size,
                sender,
            )));
        }
        stream
    }

    fn can_fetch(&self) -> bool {
        !self.targets.is_read_only
    }

    fn note_access(
        &self,
        association: AssociationId,
        remote: RemoteContent,
        version: u64,
        decided: Option<oneshot::Sender<()>>,
    ) {
        let limited = decided.zip(self.targets.runtime.get()).map(|(decided, runtime)| {
            let (limited, decision) = oneshot::channel();
            runtime.spawn(tasks::boxed(async move {
                let _ = timeout(FETCH_BEGIN_TIMEOUT, decision).await;
                drop(decided);
            }));
            limited
        });
        self.report(FileAccess::Wanted(association, remote, version, limited));
    }

    fn check(&self, association: AssociationId, remote: &RemoteContent) -> Result<(), StoreError> {
        let id = Uuid::from_bytes(remote.target);
        let key = (association, remote.clone());
        let now = Instant::now();
        // The lock ends with the statement: `note_state` takes it, too.
        let state = self.states.lock().get(&key).copied();
        match state.filter(|state| state.until > now) {
            Some(state) if state.is_readable => return Ok(()),
            Some(state) => {
                return Err(StoreError::Restoring {
                    retry_after: state.until - now,
                });
            }
            None => {}
        }
        let target = self.targets.open_to_read(association, id).map_err(unavailable)?;
        if !target.settings.has_cold_class() {
            return Ok(());
        }
        // Further objects are examined when the client tries again.
        if let Ok(permit) = Arc::clone(&target.examinations).try_acquire_owned() {
            self.note_state(key.clone(), false, EXAMINE_RETRY);
            if let Some(runtime) = self.targets.runtime.get() {
                let examination = self.clone().examine(key);
                runtime.spawn(tasks::boxed(async move {
                    examination.await;
                    drop(permit);
                }));
            }
        }
        Err(StoreError::Restoring {
            retry_after: EXAMINE_RETRY,
        })
    }
}
