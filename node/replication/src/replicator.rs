//! Sends the operations of a primary's store to the other replicas, and waits for the required ones.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

use bytes::Bytes;
use filegrid_base::primary::Primary;
use filegrid_store::kv::{KvBatch, KvError, KvStore};
use filegrid_tree::View;
use futures::future::{BoxFuture, join_all};
use parking_lot::{Mutex, RwLock};

use crate::ReplicaOptions;
use crate::frame::{FileOp, Request, put_row};
use crate::limits::LEASE;
use crate::link::{Awaited, Link, Phase, Queues};
use crate::system;

/// Links of a primary in one epoch. All threads of its store share it.
pub(crate) struct Replicator {
    /// Directory of the replica.
    pub root: PathBuf,
    /// True if a power cut can leave holes in full segments, so that their fingerprints mean nothing.
    pub is_relaxed: bool,
    /// True if the group has other replicas.
    pub has_others: AtomicBool,
    /// True if the lease alone lets the primary serve a request.
    trusts_lease: bool,
    /// Links by node. A broken one stays, and the store waits, until its replica cannot become primary.
    links: Mutex<BTreeMap<u64, Link>>,
    last_link: AtomicU64,
    /// Shared by writers of rows, and exclusive while a catch-up puts a snapshot between their batches.
    row_order: RwLock<()>,
    rows: OnceLock<Weak<dyn KvStore>>,
    created: Instant,
    /// End of the lease, in microseconds since `created`.
    lease_us: AtomicU64,
    has_ended: Arc<AtomicBool>,
    /// Number of replicas that a change needs before a client gets its reply.
    copies_min: AtomicU8,
    /// Nodes of the replicas that may become primary.
    in_sync: Mutex<Vec<u64>>,
    late_contacts: AtomicU64,
    /// Operations on files other than blobs that may have reached only some replicas.
    unfinished: AtomicU64,
}

/// Replies that one operation waits for.
pub(crate) struct Acknowledgements {
    /// Number of each link that has got the operation, with its reply.
    awaited: Vec<(u64, Awaited)>,
    has_ended: Arc<AtomicBool>,
}

impl Acknowledgements {
    /// Waits until each replica has executed the operation or is no longer required.
    pub(crate) async fn wait(self) -> io::Result<()> {
        for (_, awaited) in self.awaited {
            if awaited.await.is_err() && self.has_ended.load(Ordering::Acquire) {
                return Err(not_primary());
            }
        }
        Ok(())
    }
}

fn not_primary() -> io::Error {
    io::Error::other("this replica is no longer the primary of its group")
}

impl Replicator {
    pub(crate) fn new(root: &Path, options: &ReplicaOptions) -> Arc<Self> {
        Arc::new(Self {
            root: root.to_owned(),
            is_relaxed: options.is_relaxed,
            has_others: AtomicBool::new(false),
            trusts_lease: options.trusts_lease,
            links: Mutex::default(),
            last_link: AtomicU64::new(0),
            row_order: RwLock::new(()),
            rows: OnceLock::new(),
            created: system::now(),
            lease_us: AtomicU64::new(u64::MAX),
            has_ended: Arc::default(),
            copies_min: AtomicU8::new(1),
            in_sync: Mutex::default(),
            late_contacts: AtomicU64::new(0),
            unfinished: AtomicU64::new(0),
        })
    }

    /// Begins an operation, or refuses it after the end of the epoch.
    pub(crate) fn begin(&self) -> io::Result<Acknowledgements> {
        if self.has_ended.load(Ordering::Acquire) {
            return Err(not_primary());
        }
        Ok(Acknowledgements {
            awaited: Vec::new(),
            has_ended: Arc::clone(&self.has_ended),
        })
    }

    /// Sends an operation to the required replicas that lack it, and notes it for those that catch up.
    ///
    /// It must be called after the local operation, even if it was called before: a catch-up may have read the file, or
    /// have ended, in between.
    pub(crate) fn send(
        &self,
        sent: &mut Acknowledgements,
        request: &Request,
        payload: impl FnOnce() -> Bytes,
    ) {
        let has = |sent: &Acknowledgements, link: &Link| {
            sent.awaited.iter().any(|(number, _)| *number == link.number)
        };
        let mut links = self.links.lock();
        let mut bytes = Bytes::new();
        // Otherwise the lock stays, so that no link becomes required meanwhile.
        if links.values().any(|link| link.is_required() && !has(sent, link)) {
            // Other shards must not wait for the copy.
            drop(links);
            bytes = payload();
            links = self.links.lock();
        }
        for link in links.values_mut() {
            if link.is_required() && !has(sent, link) {
                sent.awaited
                    .push((link.number, link.replicate(request, bytes.clone())));
            } else if let Request::File(op) = request {
                link.note(op);
            }
        }
        // The links are gone then, and nothing may count as replicated.
        if self.has_ended.load(Ordering::Acquire) {
            sent.awaited.push((0, futures::channel::oneshot::channel().1));
        }
    }

    /// Counts an operation as unfinished until the result is called. A blob that differs is only an orphan.
    pub(crate) fn track(&self, op: &FileOp) -> impl FnOnce() + use<'_> {
        let count = u64::from(!op.path().iter().any(|name| name == "blobs"));
        self.unfinished.fetch_add(count, Ordering::AcqRel);
        move || {
            self.unfinished.fetch_sub(count, Ordering::AcqRel);
        }
    }

    /// Returns true if no operation was cancelled or has failed halfway.
    pub(crate) fn has_finished_all(&self) -> bool {
        self.unfinished.load(Ordering::Acquire) == 0
    }

    /// Sets the local tree, without keeping it open.
    pub(crate) fn set_rows(&self, rows: &Arc<dyn KvStore>) {
        let _ = self.rows.set(Arc::downgrade(rows));
    }

    /// Returns the local tree while it is open.
    pub(crate) fn rows(&self) -> Option<Arc<dyn KvStore>> {
        self.rows.get()?.upgrade()
    }

    /// Writes rows to the local tree, and sends them to all replicas that have or get a tree.
    pub(crate) fn write_rows(&self, rows: &dyn KvStore, batch: KvBatch) -> Result<(), KvError> {
        let _order = self.row_order.read();
        let wants_rows = |link: &Link| !matches!(link.phase, Phase::Idle);
        if !self.links.lock().values().any(wants_rows) {
            return rows.write(batch);
        }
        let mut bytes = Vec::new();
        for (key, value) in &batch.entries {
            put_row(&mut bytes, key, value.as_deref());
        }
        rows.write(batch)?;
        let bytes = Bytes::from(bytes);
        let mut links = self.links.lock();
        let links = links.values_mut().filter(|link| wants_rows(link));
        links.for_each(|link| link.replicate_rows(bytes.clone()));
        Ok(())
    }

    /// Takes a snapshot of the tree, and calls `queue` before any later rows are queued. Blocks.
    pub(crate) fn snapshot_in_order<T>(
        &self,
        queue: impl FnOnce() -> T,
    ) -> Option<(Box<dyn View + Send>, T)> {
        let rows = self.rows()?;
        let _order = self.row_order.write();
        Some((rows.snapshot(), queue()))
    }

    /// Returns the lowest free space of a required replica, with its node.
    pub(crate) fn lowest_space(&self) -> Option<(u64, u64)> {
        let links = self.links.lock();
        let required = links.iter().filter(|(_, link)| link.is_required());
        required.map(|(node, link)| (link.free_bytes, *node)).min()
    }

    /// Returns true if a node has reported that its clock differs from that of most members.
    pub(crate) fn has_wrong_clock(&self, node: u64) -> bool {
        self.links
            .lock()
            .get(&node)
            .is_some_and(|link| link.has_wrong_clock)
    }

    /// Sets the number of replicas that a change needs, and the nodes whose replicas count.
    pub(crate) fn require_copies(&self, count: u8, in_sync: Vec<u64>) {
        *self.in_sync.lock() = in_sync;
        self.copies_min.store(count, Ordering::Release);
    }

    /// Returns true if too few replicas have the operations that have completed.
    pub(crate) fn lacks_copies(&self) -> bool {
        let others_min = usize::from(self.copies_min.load(Ordering::Acquire)).saturating_sub(1);
        let counts = |(node, link): &(&u64, &Link)| {
            matches!(link.phase, Phase::Live) && self.in_sync.lock().contains(node)
        };
        others_min > 0 && self.links.lock().iter().filter(counts).count() < others_min
    }

    /// Notes that a replica has accepted the epoch for the first time, although the node serves already.
    pub(crate) fn note_late_contact(&self) {
        self.late_contacts.fetch_add(1, Ordering::AcqRel);
    }

    /// Sends a request to the current replica with an index, if there are so many.
    pub(crate) fn call_one(&self, index: usize, request: &Request) -> Option<Awaited> {
        let mut links = self.links.lock();
        let mut live = links
            .values_mut()
            .filter(|link| matches!(link.phase, Phase::Live));
        Some(live.nth(index)?.replicate(request, Bytes::new()))
    }

    /// Adds the link to a node, which has none. `greeted` is the time at which its greeting was sent.
    pub(crate) fn add_link(&self, node: u64, greeted: Instant) -> (u64, Queues) {
        let number = self.last_link.fetch_add(1, Ordering::Relaxed) + 1;
        let (link, queues) = Link::new(number, greeted);
        self.links.lock().insert(node, link);
        (number, queues)
    }

    /// Works on the link with a node and a number, unless it was released.
    pub(crate) fn with_link<T>(
        &self,
        (node, number): (u64, u64),
        work: impl FnOnce(&mut Link) -> T,
    ) -> io::Result<T> {
        let mut links = self.links.lock();
        let link = links.get_mut(&node).filter(|link| link.number == number);
        let done = work(link.ok_or_else(|| io::Error::other("the link has ended"))?);
        self.renew_lease(&links);
        Ok(done)
    }

    /// Lets the store continue without a node, whose replica must be unable to become primary.
    pub(crate) fn release(&self, node: u64) {
        let mut links = self.links.lock();
        links.remove(&node);
        self.renew_lease(&links);
    }

    /// Ends the epoch: operations that wait and all later ones fail.
    pub(crate) fn end(&self) {
        let mut links = self.links.lock();
        self.has_ended.store(true, Ordering::Release);
        links.clear();
    }

    fn renew_lease(&self, links: &BTreeMap<u64, Link>) {
        let required = links.values().filter(|link| link.is_required());
        let end = required.map(|link| self.micros(link.confirmed + LEASE)).min();
        self.lease_us.store(end.unwrap_or(u64::MAX), Ordering::Release);
    }

    fn micros(&self, time: Instant) -> u64 {
        u64::try_from(time.saturating_duration_since(self.created).as_micros()).unwrap_or(u64::MAX)
    }
}

impl Primary for Replicator {
    fn has_lease(&self) -> bool {
        let end = self.lease_us.load(Ordering::Acquire);
        !self.has_ended.load(Ordering::Acquire) && (end == u64::MAX || self.micros(system::now()) < end)
    }

    fn late_contacts(&self) -> u64 {
        self.late_contacts.load(Ordering::Acquire)
    }

    fn backups_see(&self, path: PathBuf) -> BoxFuture<'static, bool> {
        let request = Request::Exists(path);
        let replies = join_all((0..).map_while(|index| self.call_one(index, &request)));
        Box::pin(async { replies.await.iter().all(|reply| reply.as_deref() == Ok(&[1])) })
    }

    fn confirm(&self) -> BoxFuture<'static, bool> {
        let mut sent = self.begin();
        if let (Ok(sent), false) = (&mut sent, self.trusts_lease) {
            self.send(sent, &Request::Confirm, Bytes::new);
        }
        Box::pin(async { async { sent?.wait().await }.await.is_ok() })
    }
}
