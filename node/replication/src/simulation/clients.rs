//! Clients that upload and download through any node that takes itself for the primary.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::{Duration, Instant};

use filegrid_base::clock;
use filegrid_base::uring::AlignedBuf;
use filegrid_store::disk::sim::Random;
use filegrid_store::limits::INLINE_MAX_BYTES;
use filegrid_store::{FileChunk, StoreError, content_of};
use filegrid_test_history::{Access, History, MISSING};
use filegrid_tree::{AssociationId, Command, NewFile, Precondition, Protocol, TreeError, TreePath};
use futures::channel::oneshot;
use tokio::task::spawn_local;
use tokio::time::timeout;

use super::node::Service;
use super::world::{GROUP, NODES, below, choose, delay, world};

/// The only association.
pub(super) const ASSOCIATION: AssociationId = AssociationId::from_u128(0xa);
/// Value of a read whose bytes no client has written.
const DAMAGED: u64 = u64::MAX;
/// Line of the trace for an upload that has outlasted a failed flush of its blob.
pub(super) const IGNORED_FLUSH: &str = "an upload has ignored a failed flush";
/// Line of the trace for an upload that an early flush has ended.
pub(super) const FAILED_EARLY_FLUSH: &str = "an early flush has failed an upload";
/// Time for which a client waits, so that it can get the reply of a node that was paused.
const PATIENCE: Duration = Duration::from_secs(60);
/// Requests that may wait for one node.
const WAITING_MAX_COUNT: u32 = 4;

/// All clients, with what they have seen.
#[derive(Default)]
pub(super) struct Clients {
    pub history: RefCell<History>,
    /// Sequences of the confirmed changes.
    sequences: RefCell<BTreeSet<u64>>,
    /// True if two confirmed changes have had the same sequence.
    pub has_twins: Cell<bool>,
    /// Time at which the last request has begun that got its reply.
    pub answered: Cell<Option<Instant>>,
    /// The same for confirmed uploads: those in a log, and those with a blob file.
    pub uploaded: [Cell<Option<Instant>>; 2],
    /// Number of reads that a primary has accepted, and then failed.
    pub read_failures: Cell<u64>,
    /// True while a missing blob counts as such a failure, and not as wrong content.
    pub expects_missing_blobs: Cell<bool>,
    /// Number of confirmed uploads.
    pub confirmed: Cell<u64>,
    pub is_resting: Cell<bool>,
    waiting: [Cell<u32>; NODES.len()],
    last_value: Cell<u64>,
}

/// Returns the bytes of the file with a value.
fn content(value: u64) -> Vec<u8> {
    let mut random = Random::new(value);
    let mut length = usize::try_from(random.below(6000)).unwrap();
    if world().has_pictures && matches!(value % 8, 1 | 4) {
        length += INLINE_MAX_BYTES;
    }
    [value.to_le_bytes().to_vec(), random.bytes(length)].concat()
}

fn has_blob(value: u64) -> bool {
    value.is_multiple_of(4)
}

/// Returns the nodes that would serve a request.
pub(super) fn serving_nodes() -> Vec<u64> {
    let is_serving = |node: &u64| world().machine(*node).nodes.borrow().contains_key(&GROUP);
    NODES.into_iter().filter(is_serving).collect()
}

/// Runs a request on a node; `None` without a reply.
pub(super) async fn send<T: 'static>(
    node: u64,
    request: impl AsyncFnOnce(Service) -> T + 'static,
) -> Option<T> {
    let (reply, result) = oneshot::channel();
    let jobs = world().machine(node).nodes.borrow().get(&GROUP)?.jobs.clone();
    let job = |service| Box::pin(async { drop(reply.send(request(service).await)) }) as _;
    jobs.send(Box::new(job)).ok()?;
    timeout(PATIENCE, result).await.ok()?.ok()
}

impl Clients {
    /// Sends requests until the task is dropped.
    pub(super) async fn run(self: Rc<Self>) {
        loop {
            delay(choose(&[5, 500])).await;
            let nodes = serving_nodes();
            if nodes.is_empty() || self.is_resting.get() {
                continue;
            }
            let (node, clients) = (choose(&nodes), Rc::clone(&self));
            let index = usize::try_from(node).unwrap() - 1;
            let max_count = WAITING_MAX_COUNT * if world().has_pictures { 4 } else { 1 };
            if self.waiting[index].get() < max_count {
                self.waiting[index].update(|count| count + 1);
                spawn_local(async move {
                    let path = format!("/shared-{}", below(3));
                    match below(10) {
                        0..=4 => drop(clients.read(node, path).await),
                        5..=8 => clients.write(node, path).await,
                        _ => {
                            clients
                                .write(node, format!("/once-{}", clients.last_value.get()))
                                .await
                        }
                    }
                    clients.waiting[index].update(|count| count - 1);
                });
            }
        }
    }

    pub(super) fn are_waiting(&self) -> bool {
        self.waiting.iter().any(|count| count.get() > 0)
    }

    fn note_answer(&self, begun: Instant) {
        self.answered.set(self.answered.get().max(Some(begun)));
    }

    async fn write(&self, node: u64, path: String) {
        self.last_value.update(|value| value + 1);
        let (value, call_time, begun) = (
            self.last_value.get(),
            self.history.borrow_mut().begin(),
            clock::monotonic(),
        );
        let file = TreePath::from_walk(&path);
        let sequence = send(node, async move |service| {
            upload(&service, file, value).await.ok()
        })
        .await
        .flatten();
        if let Some(sequence) = sequence {
            self.has_twins
                .update(|has_twins| !self.sequences.borrow_mut().insert(sequence) || has_twins);
            self.confirmed.update(|count| count + 1);
            self.uploaded[usize::from(has_blob(value))].update(|time| time.max(Some(begun)));
            self.note_answer(begun);
        }
        let access = sequence.map_or(Access::Attempt(value), |_| Access::Write(value));
        self.history.borrow_mut().end(&path, call_time, access);
    }

    /// Reads a file. Returns false without a result.
    pub(super) async fn read(&self, node: u64, path: String) -> bool {
        let (call_time, begun) = (self.history.borrow_mut().begin(), clock::monotonic());
        let (file, may_lack_blob) = (TreePath::from_walk(&path), self.expects_missing_blobs.get());
        let read = send(node, async move |Service { store, primary }| {
            (primary.has_lease() && primary.confirm().await).then_some(())?;
            Some(match download(&store, &file).await {
                Ok(bytes) => {
                    let value = bytes
                        .first_chunk()
                        .map_or(DAMAGED, |first| u64::from_le_bytes(*first));
                    Some(if bytes == content(value) { value } else { DAMAGED })
                }
                Err(StoreError::Tree(TreeError::NotFound(_))) => Some(MISSING),
                Err(StoreError::Damaged(cause)) if may_lack_blob && cause.contains("is missing") => None,
                Err(StoreError::Damaged(_)) => Some(DAMAGED),
                Err(_) => None,
            })
        });
        let reply = read.await.flatten();
        self.read_failures
            .update(|count| count + u64::from(reply == Some(None)));
        let Some(value) = reply.flatten() else {
            return false;
        };
        self.note_answer(begun);
        self.history
            .borrow_mut()
            .end(&path, call_time, Access::Read(value));
        true
    }
}

/// Uploads the file with a value, and returns the sequence of its change.
///
/// Each fourth one gets a blob file.
pub(super) async fn upload(service: &Service, path: TreePath, value: u64) -> Result<u64, StoreError> {
    let (store, bytes) = (&service.store, content(value));
    let (content, inline, _pins) = if has_blob(value) {
        let mut writer = store.blob_writer(ASSOCIATION).await?;
        if world().has_pictures {
            writer = writer.for_simulated_upload();
        }
        for piece in bytes.chunks(8192) {
            let mut buffer = AlignedBuf::with_capacity(8192);
            buffer.append(piece);
            writer.write(buffer).await.inspect_err(note_early_failure)?;
        }
        if world().has_pictures {
            writer.settle().await.inspect_err(note_early_failure)?;
        }
        // Some uploads outlast the absence of a replica, with their file open or closed.
        let pause_ms = if value.is_multiple_of(24) { 8000 } else { 1 };
        delay(pause_ms).await;
        let (extent, pins) = writer.finish().await?;
        if world().here().unwrap().health.has_failed_to_flush(extent.blob) {
            world().trace.add(IGNORED_FLUSH);
        }
        delay(pause_ms).await;
        (content_of(extent, None), None, Some(pins))
    } else {
        let (content, inline) = store.hashed_content(bytes.into()).await?;
        (content, inline, None)
    };
    let file = NewFile {
        path,
        content,
        base: Precondition::Any,
        mtime: None,
    };
    let publish = Command::Publish {
        files: vec![file],
        make_parents: false,
    };
    let committed = store.commit(
        ASSOCIATION,
        Protocol::Api,
        publish,
        inline.into_iter().collect(),
        Vec::new(),
    );
    Ok(committed.await?.sequence)
}

fn note_early_failure(error: &StoreError) {
    if error.to_string().contains("cannot sync") {
        world().trace.add(FAILED_EARLY_FLUSH);
    }
}

async fn download(store: &filegrid_store::Store, path: &TreePath) -> Result<Vec<u8>, StoreError> {
    let (file, mut bytes) = (store.open(ASSOCIATION, path)?, Vec::new());
    while let Some(chunk) = file.content.read_chunk(bytes.len() as u64, 8192).await? {
        match chunk {
            FileChunk::Bytes(chunk) => bytes.extend_from_slice(&chunk),
            FileChunk::File(range) => {
                let mut buffer = AlignedBuf::with_capacity(range.length());
                buffer.resize_zeroed(range.length());
                bytes.extend_from_slice(&range.read_exact(buffer, 0).await?);
            }
        }
    }
    Ok(bytes)
}
