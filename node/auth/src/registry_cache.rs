//! Local copy of the cluster's registry, in memory and on disk.
//!
//! A node starts with the copy on disk, and uses it while the cluster is away. Before a node has joined a
//! cluster, this is its own registry. Only the front of a process stores it: each group begins with the front's
//! registry, and follows the cluster in memory.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::thread::Thread;
use std::time::Duration;

use arc_swap::ArcSwap;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::primary::Primary;
use filegrid_common::registry::{MovePhase, Registry, RowChange};
use filegrid_common::threads;
use filegrid_tree::AssociationId;
use futures::channel::mpsc;
use parking_lot::{Mutex, MutexGuard};

use super::registry_file::{self, StoredRegistry};
use super::registry_rollback::Rollback;
use super::seen_epochs::SeenEpochs;
use super::user_limits::UserLimits;
use crate::limits::{
    CONTACT_LOST_RETRY_S, FAILOVER_RETRY_S, MOVE_POLL, MOVE_WAIT_MAX, PROCESS_REGISTRY_WAIT,
    REGISTRY_CONFIRMED_SAVE_MS,
};

/// Interval at which the thread retries a failed rewrite, and looks at the time of the last contact.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// Registry in memory and on disk.
pub struct RegistryCache {
    current: Arc<ArcSwap<Registry>>,
    version: Arc<AtomicU64>,
    /// True if those two belong to the front, which alone changes them.
    is_view: bool,
    /// Time of the last contact with the cluster, in Unix milliseconds.
    ///
    /// On disk it is the modification time of the file.
    confirmed_ms: AtomicI64,
    /// ID of this node.
    node: AtomicU64,
    /// ID of the node in its certificate, if that differs: it serves the group of another node, or none.
    host: OnceLock<u64>,
    /// Right to serve the group, if that may have other replicas.
    primary: OnceLock<Arc<dyn Primary>>,
    process: Arc<ProcessState>,
    /// Maximum time without contact to the cluster in which the node accepts changes and logins.
    contact_timeout_ms: AtomicI64,
    /// Held during a rewrite of the copy on disk. Lock it before `saved`.
    writes: Mutex<()>,
    /// `None` for a group behind the front.
    saved: Option<Mutex<Saved>>,
    pub(crate) seen_epochs: Mutex<SeenEpochs>,
}

/// State that the registries of one process share.
#[derive(Default)]
struct ProcessState {
    /// Registries of the nodes that serve clients.
    serving: Mutex<Vec<Weak<RegistryCache>>>,
    /// Address at which the process reaches its own relay port.
    relay: OnceLock<String>,
    rollback: Rollback,
    /// Thread that rewrites the copy on disk.
    saver: OnceLock<Thread>,
    subscribers: Mutex<Vec<mpsc::Sender<()>>>,
}

/// State of the copy on disk.
struct Saved {
    copy: StoredRegistry,
    confirmed_ms: i64,
}

impl RegistryCache {
    /// Reads the registry from disk, or creates it with `first`.
    ///
    /// # Errors
    ///
    /// Describes why the registry cannot be read or created.
    pub fn open(data: &Path, first: impl FnOnce() -> Result<Registry, String>) -> Result<Arc<Self>, String> {
        let (copy, registry) = StoredRegistry::open(data, first)?;
        // If the clock was set back, the time of the file may be in the future.
        let confirmed_ms = registry_file::confirmed_ms(copy.path())?.min(clock::now_ms());
        Ok(Arc::new(Self {
            current: Arc::new(ArcSwap::from_pointee(registry)),
            version: Arc::new(AtomicU64::new(1)),
            is_view: false,
            confirmed_ms: AtomicI64::new(confirmed_ms),
            node: AtomicU64::new(0),
            host: OnceLock::new(),
            primary: OnceLock::new(),
            process: Arc::new(ProcessState {
                rollback: Rollback::open(data)?,
                ..ProcessState::default()
            }),
            contact_timeout_ms: AtomicI64::new(i64::MAX),
            writes: Mutex::default(),
            saved: Some(Mutex::new(Saved { copy, confirmed_ms })),
            seen_epochs: Mutex::default(),
        }))
    }

    /// Returns the registry for a group behind this front.
    ///
    /// With `is_view` it shows that of the front and follows no member: a backup has no cluster that its groups share.
    #[must_use]
    pub fn for_group(&self, is_view: bool) -> Arc<Self> {
        let (current, version) = if is_view {
            (Arc::clone(&self.current), Arc::clone(&self.version))
        } else {
            (
                Arc::new(ArcSwap::new(self.current())),
                Arc::new(AtomicU64::new(1)),
            )
        };
        Arc::new(Self {
            current,
            version,
            is_view,
            confirmed_ms: AtomicI64::new(self.confirmed_ms.load(Ordering::Acquire)),
            node: AtomicU64::new(0),
            host: OnceLock::new(),
            primary: OnceLock::new(),
            process: Arc::clone(&self.process),
            contact_timeout_ms: AtomicI64::new(i64::MAX),
            writes: Mutex::default(),
            saved: None,
            seen_epochs: Mutex::default(),
        })
    }

    /// Returns true for the registry of a group, whose front acts for the whole process.
    #[must_use]
    pub fn is_behind_front(&self) -> bool {
        self.saved.is_none()
    }

    /// Sets the ID of this node, and the maximum time without contact to the cluster.
    ///
    /// After that time the node accepts no changes and logins. `None` means no limit, for an embedded member.
    pub fn set_node(&self, node: u64, patience: Option<Duration>) {
        let patience_ms = patience.map_or(i64::MAX, |patience| {
            i64::try_from(patience.as_millis()).unwrap_or(i64::MAX)
        });
        self.node.store(node, Ordering::Release);
        self.contact_timeout_ms.store(patience_ms, Ordering::Release);
        self.notify();
    }

    /// Sets the ID in the certificate of this node, and its right to serve a group. Acts only once.
    pub fn set_host(&self, host: u64, primary: Option<Arc<dyn Primary>>) {
        let _ = self.host.set(host);
        let _ = primary.map(|primary| self.primary.set(primary));
        self.notify();
    }

    /// Returns a stream with an item whenever the version or [`Self::is_replaceable`] may have changed.
    #[must_use]
    pub fn subscribe(&self) -> mpsc::Receiver<()> {
        let (sender, changes) = mpsc::channel(0);
        lock(&self.process.subscribers).push(sender);
        changes
    }

    /// Lets all that follow the registry look at it again.
    pub(crate) fn announce_change(&self) {
        self.version.fetch_add(1, Ordering::AcqRel);
        self.notify();
    }

    fn notify(&self) {
        // A full channel already has an item that its subscriber will see.
        lock(&self.process.subscribers)
            .retain_mut(|sender| sender.try_send(()).is_ok() || !sender.is_closed());
    }

    /// Returns the ID by which operators know this node, whichever group it serves.
    #[must_use]
    pub fn host(&self) -> u64 {
        let host = self.host.get().copied();
        host.unwrap_or_else(|| self.node.load(Ordering::Acquire))
    }

    /// Notes if this node serves clients, so that [`Self::wait_for_process`] waits for it.
    pub fn set_serving(self: &Arc<Self>, is_serving: bool) {
        let (own, mut serving) = (Arc::downgrade(self), self.process.serving.lock());
        serving.retain(|other| other.strong_count() > 0 && !other.ptr_eq(&own));
        serving.extend(is_serving.then_some(own));
    }

    /// Waits a moment until all nodes of the process have a revision. The next request may reach any.
    pub async fn wait_for_process<S: Future>(&self, revision: u64, sleep: impl Fn(Duration) -> S) {
        let deadline = clock::monotonic() + PROCESS_REGISTRY_WAIT;
        let is_behind = |other: Arc<Self>| other.current.load().revision() < revision;
        let is_awaited = || {
            self.process
                .serving
                .lock()
                .iter()
                .filter_map(Weak::upgrade)
                .any(is_behind)
        };
        while is_awaited() && clock::monotonic() < deadline {
            sleep(Duration::from_millis(1)).await;
        }
    }

    /// Sets the address at which the process reaches its own relay port. Acts only once.
    pub fn set_own_relay(&self, address: String) {
        let _ = self.process.relay.set(address);
    }

    /// Returns the relay address of a node; `None` if it has announced none.
    ///
    /// That of the own process needs neither the cluster nor a route through the network.
    #[must_use]
    pub fn relay_of(&self, node: u64) -> Option<String> {
        let own = self.process.relay.get().filter(|_| node == self.host()).cloned();
        let address = own.or_else(|| Some(self.current.load().node(node)?.relay.clone()));
        address.filter(|address| !address.is_empty())
    }

    /// Checks that no other replica can have become primary, as far as the monotonic clock tells.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`].
    pub fn check_lease(&self) -> Result<(), Error> {
        match self.primary.get() {
            Some(primary) if !primary.has_lease() => Err(not_primary()),
            _ => Ok(()),
        }
    }

    /// Checks that no other replica has become primary before the call, so that the tree is current.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`].
    pub async fn confirm_primary(&self) -> Result<(), Error> {
        self.check_lease()?;
        match self.primary.get() {
            Some(primary) if !primary.confirm().await => Err(not_primary()),
            _ => Ok(()),
        }
    }

    /// Returns true if the cluster has groups, so that associations can move.
    #[must_use]
    pub fn has_groups(&self) -> bool {
        self.current.load().replication().is_some()
    }

    /// Returns true if the group of this node has other replicas.
    #[must_use]
    pub fn has_replicas(&self) -> bool {
        let node = self.node.load(Ordering::Acquire);
        self.current
            .load()
            .group(node)
            .is_some_and(|group| group.nodes().count() > 1)
    }

    /// Returns true if the machines of all backups have a file.
    pub async fn backups_see(&self, path: PathBuf) -> bool {
        match self.primary.get() {
            Some(primary) => primary.backups_see(path).await,
            None => true,
        }
    }

    /// Returns a number that rises when a node returns that may have been the last primary.
    #[must_use]
    pub fn late_contacts(&self) -> u64 {
        self.primary.get().map_or(0, |primary| primary.late_contacts())
    }

    /// Returns true if another node may run the jobs of this one by now.
    #[must_use]
    pub fn may_be_replaced(&self) -> bool {
        self.is_cut_off() || self.check_lease().is_err()
    }

    /// Returns true if the mere passing of time can change [`Self::may_be_replaced`].
    #[must_use]
    pub fn is_replaceable(&self) -> bool {
        self.needs_contact() || self.primary.get().is_some()
    }

    /// Returns false for a node with an embedded member, which is never cut off.
    fn needs_contact(&self) -> bool {
        self.contact_timeout_ms.load(Ordering::Acquire) < i64::MAX
    }

    /// Returns the current registry.
    #[must_use]
    pub fn current(&self) -> Arc<Registry> {
        self.current.load_full()
    }

    /// Returns the limits of an association, and of the account with an ID.
    ///
    /// Read them at each use instead of keeping them, so that a change applies at once.
    #[must_use]
    pub fn user_limits(&self, association: AssociationId, account: Option<u64>) -> Arc<UserLimits> {
        UserLimits::of(&self.current.load(), association, account)
    }

    /// Returns a number that rises with every change of the registry, or of the epochs seen at buckets.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Replaces the registry, on disk first. Blocks.
    ///
    /// `changes` are the differences to the current registry. Without them, the whole file is rewritten.
    pub fn put(&self, registry: Arc<Registry>, changes: Option<Vec<RowChange>>) {
        let (from, to) = (self.current.load().position(), registry.position());
        if from == to || self.is_view {
            return;
        }
        let old = self.current();
        // A node that joins a cluster gives up a registry of its own.
        let replaced = (changes.is_none() && old.is_taken_over(self.host())).then_some(&*old);
        // A group that follows the cluster later than its front must not end a hold by its newer registry.
        if replaced.is_some() || !self.is_behind_front() {
            self.process.rollback.note(replaced, &registry);
        }
        let writes = changes.is_none().then(|| lock(&self.writes));
        let mut saved = self.saved.as_ref().map(lock);
        let written = saved.as_mut().map(|saved| match changes {
            Some(changes) => saved.copy.append(from, changes, to),
            None => saved.copy.replace(&registry).and_then(|()| self.note(saved)),
        });
        // The new registry applies even if writing has failed: the thread of `keep` retries, and logs errors.
        drop(written);
        self.current.store(registry);
        self.version.fetch_add(1, Ordering::AcqRel);
        let is_due = saved.as_ref().is_some_and(|saved| saved.copy.is_due());
        drop((saved, writes));
        if is_due && let Some(saver) = self.process.saver.get() {
            saver.unpark();
        }
        self.notify();
    }

    /// Returns the reason why the settings of an association may remove nothing; `None` if they may.
    #[must_use]
    pub fn removal_hold(&self, association: AssociationId) -> Option<&'static str> {
        let reason =
            "the settings have gone back in time, as after a restore; the operator must confirm them";
        self.process.rollback.holds(association).then_some(reason)
    }

    /// Ends each [`Self::removal_hold`] of the process, and returns their number. Blocks.
    ///
    /// # Errors
    ///
    /// If the disk cannot store that.
    pub fn confirm_rollback(&self) -> std::io::Result<usize> {
        self.process.rollback.confirm()
    }

    /// Returns each [`Self::removal_hold`] of the process for another node; `None` if there is none.
    #[must_use]
    pub fn export_holds(&self) -> Option<Vec<u8>> {
        self.process.rollback.export()
    }

    /// Adds the holds that another node has exported. Blocks.
    ///
    /// # Errors
    ///
    /// If they cannot be read, or the disk cannot store them.
    pub fn import_holds(&self, holds: &[u8]) -> std::io::Result<()> {
        self.process.rollback.import(holds, &self.current())
    }

    /// Notes a contact with the cluster, at which this registry was current.
    pub fn confirm(&self) {
        self.confirmed_ms.store(clock::now_ms(), Ordering::Release);
    }

    /// Returns true if the node was without contact to the cluster for too long.
    ///
    /// It must then accept no changes and no logins.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        let silent_ms = clock::now_ms().saturating_sub(self.confirmed_ms.load(Ordering::Acquire));
        silent_ms >= self.contact_timeout_ms.load(Ordering::Acquire)
    }

    /// Checks that the node is not cut off from the cluster, which a login requires.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`].
    pub fn check_contact(&self) -> Result<(), Error> {
        if self.is_cut_off() {
            return Err(Error::Unavailable {
                detail: "this node has lost contact to the metadata cluster and accepts no logins".to_owned(),
                retry_after: Duration::from_secs(CONTACT_LOST_RETRY_S),
            });
        }
        Ok(())
    }

    /// Returns true if the operator has drained this node, so that clients use other nodes.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.current
            .load()
            .node(self.host())
            .is_some_and(|node| node.drained)
    }

    /// Returns true if an association is moving, in this phase or a later one.
    #[must_use]
    pub fn has_reached(&self, association: AssociationId, phase: MovePhase) -> bool {
        self.current.load().has_reached(association, phase)
    }

    /// Waits while [`Self::has_reached`] holds. Returns true if it had to.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if that takes too long.
    pub async fn wait_for_move<S: Future>(
        &self,
        association: AssociationId,
        phase: MovePhase,
        sleep: impl Fn(Duration) -> S,
    ) -> Result<bool, Error> {
        let mut waited = Duration::ZERO;
        while self.has_reached(association, phase) {
            if waited >= MOVE_WAIT_MAX {
                return Err(Error::moving());
            }
            // Each request contains this future, and nearly none waits.
            Box::pin(sleep(MOVE_POLL)).await;
            waited += MOVE_POLL;
        }
        Ok(!waited.is_zero())
    }

    /// Returns the home node of an association; `None` if it is this node.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] if the association has no home node.
    pub fn remote_home(&self, association: AssociationId) -> Result<Option<u64>, Error> {
        let (key, registry) = (association, self.current.load());
        if registry.is_home_node(key, self.node.load(Ordering::Acquire)) {
            return Ok(None);
        }
        // Until a cluster has admitted it, the node's own group has the associations without a home.
        if registry.is_home_node(key, self.host()) {
            return Ok(Some(self.host()));
        }
        let home = registry
            .association_state(key)
            .and_then(|tenant| tenant.association().home);
        let no_home = || Error::Conflict("this association has no home node".to_owned());
        home.map(|home| Some(home.node)).ok_or_else(no_home)
    }

    /// Checks that this node is the home node of an association.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`], which names the home node.
    pub fn check_home(&self, association: AssociationId) -> Result<(), Error> {
        match self.remote_home(association)? {
            None => Ok(()),
            Some(node) => Err(Error::Conflict(format!(
                "the files of this association are on node {node:016x}; send the request there"
            ))),
        }
    }

    /// Writes the whole registry to disk, unless the file has it already. Blocks.
    ///
    /// # Errors
    ///
    /// Describes why the registry cannot be written.
    pub fn save(&self) -> Result<(), String> {
        let _writes = lock(&self.writes);
        let Some(mut saved) = self.saved.as_ref().map(lock) else {
            return Ok(());
        };
        if !saved.copy.is_whole() {
            saved.copy.replace(&self.current())?;
        }
        self.note(&mut saved)
    }

    /// Rewrites the registry file if many changes follow it. Other threads can append changes meanwhile.
    fn rewrite_if_due(&self) -> Result<(), String> {
        let Some(file) = &self.saved else { return Ok(()) };
        let _writes = lock(&self.writes);
        let due = {
            let mut saved = lock(file);
            saved.copy.is_due().then(|| {
                let registry = self.current();
                saved.copy.begin_rewrite(registry.position());
                (saved.copy.path().to_owned(), registry)
            })
        };
        let is_due = due.is_some();
        if let Some((path, registry)) = due {
            let bytes = registry_file::write(&path, &registry)?;
            lock(file).copy.finish_rewrite(bytes)?;
        }
        let mut saved = lock(file);
        let confirmed_ms = self.confirmed_ms.load(Ordering::Acquire);
        let is_outdated = confirmed_ms - saved.confirmed_ms >= REGISTRY_CONFIRMED_SAVE_MS;
        if is_due || (is_outdated && self.needs_contact()) {
            self.note(&mut saved)?;
        }
        Ok(())
    }

    /// Writes the time of the last contact with the cluster to disk.
    fn note(&self, saved: &mut Saved) -> Result<(), String> {
        let confirmed_ms = self.confirmed_ms.load(Ordering::Acquire);
        registry_file::confirm(saved.copy.path(), confirmed_ms)?;
        saved.confirmed_ms = confirmed_ms;
        Ok(())
    }

    /// Starts the thread that rewrites the registry file when needed, until the registry is dropped.
    ///
    /// # Errors
    ///
    /// If the thread cannot be started.
    pub fn start_saving(self: &Arc<Self>) -> std::io::Result<()> {
        let mut logged = None;
        let saver = threads::spawn_paced("registry", self, move |file| {
            let failed = file.rewrite_if_due().err();
            if failed != logged {
                if let Some(error) = &failed {
                    tracing::error!(error, "cannot save the registry");
                }
                logged = failed;
            }
            SAVE_INTERVAL
        })?;
        let _ = self.process.saver.set(saver);
        Ok(())
    }
}

fn not_primary() -> Error {
    Error::Unavailable {
        detail: "another node may serve these files by now: try again".to_owned(),
        retry_after: Duration::from_secs(FAILOVER_RETRY_S),
    }
}

fn lock<T>(of: &Mutex<T>) -> MutexGuard<'_, T> {
    of.lock()
}
