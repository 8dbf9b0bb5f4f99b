//! Sends the operations of a primary's store to the other replicas, and waits for the required ones.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

use bytes::Bytes;
use filegrid_base::primary::Primary;
use filegrid_store::kv::{KvBatch, KvError, KvStore};
use filegrid_tree::{BlobId, View};
use futures::future::{BoxFuture, join_all};
use parking_lot::{Mutex, RwLock};

use crate::ReplicaOptions;
use crate::disk_watch::DiskWatch;
use crate::file_uses::FileUses;
use crate::frame::{Feature, FileOp, Request, put_row};
use crate::journal::{Journal, Mark, Since, names_of};
use crate::lanes::Lanes;
use crate::limits::{DISTRUSTED_MAX_COUNT, LEASE};
use crate::link::{Link, Phase, Queues};
use crate::pending::Awaited;
use crate::rules::Rule;
use crate::staging::Way;
use crate::system;

/// Links of a primary in one epoch. All threads of its store share it.
pub(crate) struct Replicator {
    /// Directory of the replica.
    pub root: PathBuf,
    /// True if a power cut can leave holes in full segments, so that their fingerprints mean nothing.
    pub is_relaxed: bool,
    /// True if the group has other replicas.
    pub has_others: AtomicBool,
    /// Operations on the own disk.
    pub disk: DiskWatch,
    /// Large blobs that readers have not found.
    unopened: Mutex<BTreeSet<BlobId>>,
    /// True if the lease alone lets the primary serve a request.
    trusts_lease: bool,
    /// Links by node. A broken one stays, and the store waits, until its replica cannot become primary.
    links: Mutex<BTreeMap<u64, Link>>,
    last_link: AtomicU64,
    /// Rises whenever a link comes, goes or changes its phase. Shards need the lock of the links only then.
    links_version: AtomicU64,
    /// Files that the store is changing, or has changed since the last mark.
    pub files: FileUses,
    journal: OnceLock<Journal>,
    /// True if rows have changed since the last mark, or a replica lacks one.
    needs_mark: AtomicBool,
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
    /// True if fewer replicas than that execute each operation.
    lacks_copies: AtomicBool,
    /// Lowest free space of a required replica, and its node.
    lowest_space: [AtomicU64; 2],
    late_contacts: AtomicU64,
    /// Operations that all replicas need, and that may have reached only some of them.
    unfinished: AtomicU64,
}

/// Replies that one operation waits for.
pub(crate) struct Acknowledgements {
    /// Number of each link that has got the operation, with its reply unless a later sync covers it.
    awaited: Vec<(u64, Option<Awaited>)>,
    has_ended: Arc<AtomicBool>,
}

impl Acknowledgements {
    /// Returns true if the link with a number has got the operation.
    pub(crate) fn has(&self, link: u64) -> bool {
        self.awaited.iter().any(|(number, _)| *number == link)
    }

    pub(crate) fn add(&mut self, link: u64, reply: Option<Awaited>) {
        self.awaited.push((link, reply));
    }

    /// Waits until each replica has executed the operation or is no longer required.
    pub(crate) async fn wait(self) -> io::Result<()> {
        for awaited in self.awaited.into_iter().filter_map(|(_, awaited)| awaited) {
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

fn closed() -> io::Error {
    io::Error::other("the tree is closed")
}

impl Replicator {
    pub(crate) fn new(root: &Path, options: &ReplicaOptions) -> Arc<Self> {
        Arc::new(Self {
            root: root.to_owned(),
            is_relaxed: options.is_relaxed,
            has_others: AtomicBool::new(false),
            disk: DiskWatch::default(),
            unopened: Mutex::default(),
            trusts_lease: options.trusts_lease,
            links: Mutex::default(),
            last_link: AtomicU64::new(0),
            links_version: AtomicU64::new(0),
            files: FileUses::default(),
            journal: OnceLock::new(),
            needs_mark: AtomicBool::new(true),
            row_order: RwLock::new(()),
            rows: OnceLock::new(),
            created: system::now(),
            lease_us: AtomicU64::new(u64::MAX),
            has_ended: Arc::default(),
            copies_min: AtomicU8::new(1),
            in_sync: Mutex::default(),
            lacks_copies: AtomicBool::new(false),
            lowest_space: [u64::MAX, 0].map(AtomicU64::new),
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
        let mut links = self.links.lock();
        let mut bytes = Bytes::new();
        // Otherwise the lock stays, so that no link becomes required meanwhile.
        if links
            .values()
            .any(|link| link.is_required() && !sent.has(link.number))
        {
            // Other shards must not wait for the copy.
            drop(links);
            bytes = payload();
            links = self.links.lock();
        }
        for link in links.values_mut() {
            if link.is_required() && !sent.has(link.number) {
                sent.add(link.number, Some(link.replicate(request, bytes.clone())));
            } else if let Request::File(op) = request {
                link.note(op);
            }
        }
        // The links are gone then, and nothing may count as replicated.
        if self.has_ended.load(Ordering::Acquire) {
            sent.add(0, Some(futures::channel::oneshot::channel().1));
        }
    }

    /// Counts an operation as unfinished until the result is called, unless it may stay so.
    pub(crate) fn track(&self, op: &FileOp) -> impl FnOnce() + use<'_> {
        let count = u64::from(!op.may_stay_unfinished());
        self.unfinished.fetch_add(count, Ordering::AcqRel);
        move || {
            self.unfinished.fetch_sub(count, Ordering::AcqRel);
        }
    }

    /// Returns true if no operation was cancelled or has failed halfway.
    pub(crate) fn has_finished_all(&self) -> bool {
        self.unfinished.load(Ordering::Acquire) == 0
    }

    /// Sets the local tree, without keeping it open, and opens its journal. Blocks.
    ///
    /// A primary that `is_forced` may lack what other replicas have confirmed, so they must compare everything.
    pub(crate) fn set_rows(&self, rows: &Arc<dyn KvStore>, is_forced: bool) -> io::Result<()> {
        let journal = Journal::open(rows.snapshot().as_ref(), self.root.join("tree"))?;
        if is_forced || self.is_relaxed {
            journal.clear(rows.as_ref())?;
        }
        journal.verify(rows.as_ref())?;
        let _ = (self.journal.set(journal), self.rows.set(Arc::downgrade(rows)));
        Ok(())
    }

    /// Returns the local tree, or an error once it is closed.
    pub(crate) fn open_rows(&self) -> io::Result<Arc<dyn KvStore>> {
        self.rows().ok_or_else(closed)
    }

    pub(crate) fn journal(&self) -> io::Result<&Journal> {
        self.journal.get().ok_or_else(closed)
    }

    /// Returns the local tree while it is open.
    pub(crate) fn rows(&self) -> Option<Arc<dyn KvStore>> {
        self.rows.get()?.upgrade()
    }

    /// Writes rows to the local tree and its journal.
    ///
    /// They are also sent to all replicas that have or get a tree.
    pub(crate) fn write_rows(&self, rows: &dyn KvStore, mut batch: KvBatch) -> Result<(), KvError> {
        let _order = self.row_order.read();
        let wants_rows = |link: &Link| !matches!(link.phase, Phase::Idle);
        let (mut bytes, is_wanted) = (Vec::new(), self.links.lock().values().any(wants_rows));
        for (key, value) in batch.entries.iter().filter(|_| is_wanted) {
            put_row(&mut bytes, key, value.as_deref());
        }
        if let Some(journal) = self.journal.get().filter(|journal| journal.has_marks()) {
            journal.note(&mut batch);
            self.needs_mark.store(true, Ordering::Release);
        }
        rows.write(batch)?;
        if is_wanted {
            let (bytes, mut links) = (Bytes::from(bytes), self.links.lock());
            let links = links.values_mut().filter(|link| wants_rows(link));
            links.for_each(|link| link.notify(&Request::Rows, bytes.clone()));
        }
        Ok(())
    }

    /// Takes a snapshot of the tree, and calls `queue` before any later rows are queued. Blocks.
    pub(crate) fn snapshot_in_order<T>(
        &self,
        queue: impl FnOnce() -> T,
    ) -> io::Result<(Box<dyn View + Send>, T)> {
        let rows = self.open_rows()?;
        let _order = self.row_order.write();
        Ok((rows.snapshot(), queue()))
    }

    /// Extends the names of a catch-up to the present, and returns the files that they lack so far. Blocks.
    pub(crate) fn look_back(&self, way: Way<Since>) -> io::Result<(Way<Since>, BTreeSet<PathBuf>)> {
        let (journal, _order) = (self.journal()?, self.row_order.write());
        let way = match way {
            Way::Full => Way::Full,
            Way::Resumed(since) => Way::Resumed(journal.extend(since)),
            Way::Journal(since) => Way::Journal(journal.extend(since)),
        };
        Ok((way, self.files.unsettled()))
    }

    /// Lets a replica have marks from now on, if it keeps a journal.
    pub(crate) fn send_marks_to(&self, link: (u64, u64)) -> io::Result<()> {
        self.with_link(link, |link| link.takes_marks = link.offers(Feature::Journal))?;
        self.needs_mark.store(true, Ordering::Release);
        Ok(())
    }

    /// Returns true if [`Self::add_mark`] has something to do.
    pub(crate) fn needs_mark(&self) -> bool {
        self.needs_mark.load(Ordering::Acquire) || self.files.has_changed()
    }

    /// Puts a mark between the batches of rows, and shortens the journal. Blocks.
    ///
    /// `is_complete` is true if no replica of the group is missing.
    pub(crate) fn add_mark(&self, is_complete: bool) -> io::Result<()> {
        let (rows, journal) = (self.open_rows()?, self.journal()?);
        let mark = Mark {
            id: system::random_id()?,
            start: filegrid_store::latest_start(rows.snapshot().as_ref()).map_err(io::Error::other)?,
        };
        let order = self.row_order.write();
        self.needs_mark.store(false, Ordering::Release);
        let mut files = names_of(&self.files.take_changed());
        files.retain(|_| !system::is_broken(Rule::NameOpenFiles));
        let is_of_use = journal.has_marks() || self.links.lock().values().any(|link| link.takes_marks);
        if is_of_use && !self.is_relaxed && self.has_others.load(Ordering::Acquire) {
            journal.add_mark(rows.as_ref(), files.clone(), mark)?;
            let (files, mut links) = (Bytes::from(files), self.links.lock());
            let links = links.values_mut().filter(|link| link.takes_marks);
            links.for_each(|link| link.notify(&Request::Mark { mark, is_complete }, files.clone()));
        } else {
            journal.clear(rows.as_ref())?;
        }
        drop(order);
        let has_more =
            journal.prune(rows.as_ref(), is_complete)? | journal.remove_leftovers(rows.as_ref())?;
        self.needs_mark
            .fetch_or(has_more && !journal.has_marks(), Ordering::AcqRel);
        Ok(())
    }

    /// Returns the lowest free space of a required replica, with its node.
    pub(crate) fn lowest_space(&self) -> (u64, u64) {
        self.lowest_space
            .each_ref()
            .map(|number| number.load(Ordering::Acquire))
            .into()
    }

    pub(crate) fn links_version(&self) -> u64 {
        self.links_version.load(Ordering::SeqCst)
    }

    /// Returns the links that take lanes, and true if no other link needs the operations of the store.
    pub(crate) fn links_with_lanes(&self) -> (Vec<(u64, u64)>, bool) {
        let links = self.links.lock();
        let with_lanes = links.iter().filter(|(_, link)| link.takes_lanes());
        let is_served = |link: &Link| link.takes_lanes() || matches!(link.phase, Phase::Idle);
        (
            with_lanes.map(|(node, link)| (*node, link.number)).collect(),
            links.values().all(is_served) && !self.has_ended.load(Ordering::Acquire),
        )
    }

    /// Returns the links of the current replicas that offer a feature.
    pub(crate) fn live_links(&self, feature: Feature) -> Vec<(u64, u64)> {
        let links = self.links.lock();
        let live = links
            .iter()
            .filter(|(_, link)| matches!(link.phase, Phase::Live) && link.offers(feature));
        live.map(|(node, link)| (*node, link.number)).collect()
    }

    /// Lets no wait so far count against a backup, since the own disk is as slow.
    pub(crate) fn excuse_backups(&self) {
        self.links.lock().values_mut().for_each(Link::excuse);
    }

    /// Notes a large blob that a reader has not found. Its file may just have been deleted.
    pub(crate) fn note_unopened(&self, blob: BlobId) {
        let mut unopened = self.unopened.lock();
        if unopened.len() < DISTRUSTED_MAX_COUNT {
            unopened.insert(blob);
        }
    }

    pub(crate) fn take_unopened(&self) -> Vec<BlobId> {
        Vec::from_iter(std::mem::take(&mut *self.unopened.lock()))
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
        self.publish(&self.links.lock());
    }

    /// Returns true if too few replicas have the operations that have completed.
    pub(crate) fn lacks_copies(&self) -> bool {
        self.lacks_copies.load(Ordering::Acquire)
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
    pub(crate) fn add_link(&self, node: u64, greeted: Instant, features: Vec<Feature>) -> (u64, Queues) {
        let number = self.last_link.fetch_add(1, Ordering::Relaxed) + 1;
        let (link, queues) = Link::new(number, greeted, features);
        self.replace_links(|links| links.insert(node, link));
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
        let link = link.ok_or_else(|| io::Error::other("the link has ended"))?;
        let (phase, done) = (std::mem::discriminant(&link.phase), work(link));
        if std::mem::discriminant(&link.phase) != phase {
            self.links_version.fetch_add(1, Ordering::SeqCst);
        }
        self.publish(&links);
        Ok(done)
    }

    /// Lets the store continue without a node, whose replica must be unable to become primary.
    pub(crate) fn release(&self, node: u64) {
        self.replace_links(|links| links.remove(&node));
    }

    /// Ends the epoch: operations that wait and all later ones fail.
    pub(crate) fn end(&self) {
        self.replace_links(|links| {
            self.has_ended.store(true, Ordering::Release);
            std::mem::take(links)
        });
    }

    /// Adds or removes links.
    ///
    /// `change` returns the removed ones, whose waiting operations must see the new state.
    fn replace_links<T>(&self, change: impl FnOnce(&mut BTreeMap<u64, Link>) -> T) {
        let mut links = self.links.lock();
        let removed = change(&mut links);
        self.links_version.fetch_add(1, Ordering::SeqCst);
        self.publish(&links);
        drop(removed);
    }

    /// Stores what the shards need to know of the links for each request.
    fn publish(&self, links: &BTreeMap<u64, Link>) {
        let required = || links.iter().filter(|(_, link)| link.is_required());
        let end = required()
            .map(|(_, link)| self.micros(link.confirmed + LEASE))
            .min();
        self.lease_us.store(end.unwrap_or(u64::MAX), Ordering::Release);
        let lowest = required().map(|(node, link)| [link.free_bytes, *node]).min();
        for (stored, number) in self.lowest_space.iter().zip(lowest.unwrap_or([u64::MAX, 0])) {
            stored.store(number, Ordering::Release);
        }
        let in_sync = self.in_sync.lock();
        let live = links
            .iter()
            .filter(|(node, link)| matches!(link.phase, Phase::Live) && in_sync.contains(node));
        let lacks_copies = 1 + live.count() < usize::from(self.copies_min.load(Ordering::Acquire));
        self.lacks_copies.store(lacks_copies, Ordering::Release);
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
        if let Some(lanes) = Lanes::of(self).filter(|_| !self.trusts_lease) {
            return lanes.confirm();
        }
        let mut sent = self.begin();
        if let (Ok(sent), false) = (&mut sent, self.trusts_lease) {
            self.send(sent, &Request::Confirm, Bytes::new);
        }
        Box::pin(async { async { sent?.wait().await }.await.is_ok() })
    }
}
