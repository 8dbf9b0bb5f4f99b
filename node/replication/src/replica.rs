//! Life of a replica: it follows the primary of its group, until it becomes primary itself.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use filegrid_base::metrics;
use filegrid_common::cluster_version::Level;
use filegrid_common::registry::{Group, ReplicaCommand};
use filegrid_common::tasks;
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinHandle;

use crate::backup::{Ended, Greeting, Session};
use crate::condition::Condition;
use crate::former::{self, Comparison};
use crate::frame::MARKS;
use crate::hand_over::SealSlot;
use crate::limits::{FIRST_OVERVIEW_WAIT, HEARTBEAT_INTERVAL, PRIMARY_SILENCE_MAX};
use crate::position::{NewerAlarm, NewerChanges, read_copy};
use crate::primary::{self, Claim, ReturnDelay};
use crate::replica_file::ReplicaFile;
use crate::room::Room;
use crate::rules::Rule;
use crate::staging::Distrusted;
use crate::system::{blocking, fs, is_broken, random_id};
use crate::{Shared, placement};
use crate::{since, system};

/// The replica of one group on this node.
pub(crate) struct Replica {
    pub shared: Rc<Shared>,
    /// ID of the group.
    pub group: u64,
    /// Directory of the replica. That of another node's group is chosen when its file is first stored.
    directory: RefCell<PathBuf>,
    distrusted: Distrusted,
    pub seal: SealSlot,
    pub newer: NewerAlarm,
    pub condition: Condition,
    comparison: Comparison,
    file: RefCell<ReplicaFile>,
    /// Held by the thread that writes the file, which outlives a cancelled [`Self::store`].
    writing: Arc<Mutex<()>>,
    /// True once the file exists. It must not come back with the same ID after its directory was lost.
    is_stored: Cell<bool>,
    /// Time of the last check that the file exists.
    checked: Cell<Instant>,
    /// Last problem that was logged.
    reported: RefCell<String>,
    /// Time before which it does not request to become primary.
    paused_until: Cell<Instant>,
    pub return_delay: ReturnDelay,
    /// Connection of the primary that it has served last.
    pub session: RefCell<Weak<Session>>,
}

/// Connection of the primary that a replica serves.
#[derive(Default)]
struct Following {
    /// Its task, with the epoch and the ID of the replica for which it was accepted.
    task: Option<(JoinHandle<()>, (u64, u64))>,
    session: Weak<Session>,
}

impl Following {
    /// Closes the connection. Returns true once no thread works for it any more.
    fn stop(&mut self) -> bool {
        if let Some((task, _)) = self.task.take() {
            task.abort();
        }
        self.session.strong_count() == 0
    }
}

impl Replica {
    pub(crate) fn new(
        shared: &Rc<Shared>,
        group: u64,
        stored: Option<(PathBuf, ReplicaFile)>,
    ) -> io::Result<Rc<Self>> {
        let (directory, stored) = stored.unzip();
        Ok(Rc::new(Self {
            shared: Rc::clone(shared),
            group,
            directory: RefCell::new(directory.unwrap_or_else(|| shared.options.data.clone())),
            distrusted: Distrusted::default(),
            seal: SealSlot::default(),
            newer: NewerAlarm::default(),
            condition: shared.cluster.reporter.add_replica(group),
            comparison: Comparison::default(),
            is_stored: Cell::new(stored.is_some()),
            file: RefCell::new(stored.map_or_else(ReplicaFile::fresh, Ok)?),
            writing: Arc::default(),
            checked: Cell::new(system::now()),
            reported: RefCell::default(),
            paused_until: Cell::new(system::now()),
            return_delay: ReturnDelay::default(),
            session: RefCell::default(),
        }))
    }

    pub(crate) fn id(&self) -> u64 {
        self.file.borrow().id
    }

    pub(crate) fn directory(&self) -> PathBuf {
        self.directory.borrow().clone()
    }

    /// Returns true if this node has created the group.
    pub(crate) fn is_own(&self) -> bool {
        self.group == self.shared.options.node
    }

    /// Returns the newest configuration that this replica obeys.
    pub(crate) fn configuration(&self) -> Option<Group> {
        self.file.borrow().group.clone()
    }

    /// Logs a problem, unless it is the same as the last one.
    pub(crate) fn report(&self, problem: &str) {
        if self.reported.replace(problem.to_owned()) != problem {
            tracing::error!(group = format!("{:016x}", self.group), "{problem}");
        }
    }

    /// Leaves the role to other replicas for some time.
    pub(crate) fn pause_claims(&self, pause: Duration) {
        self.paused_until.set(system::now() + pause);
    }

    /// Runs until the node stops.
    pub(crate) async fn run(self: Rc<Self>, greetings: mpsc::Receiver<Greeting>) {
        tokio::select! {
            biased;
            () = self.take_roles(greetings) => {}
            never = self.keep_reading() => match never {},
        }
    }

    /// Reads the position of a replica that gets no changes, so that the operator can choose by it.
    async fn keep_reading(&self) -> Infallible {
        loop {
            let has_replica = self
                .configuration()
                .is_some_and(|group| group.has_replica(self.shared.options.node));
            if has_replica && self.condition.begin_reading() {
                let directory = self.directory();
                self.condition
                    .set_copy(blocking(move || read_copy(&directory)).await.ok());
            }
            tokio::time::sleep(HEARTBEAT_INTERVAL).await;
        }
    }

    async fn take_roles(self: &Rc<Self>, mut greetings: mpsc::Receiver<Greeting>) {
        // Nobody can have replaced the only replica, so it needs no cluster to start.
        let mut needs_claim = !self.is_own() || self.file.borrow().has_others();
        while !self.shared.stop.is_stopped() {
            let Ok(start) = random_id() else {
                return self
                    .shared
                    .options
                    .runner
                    .fail("the system provides no random bytes".to_owned());
            };
            let claim = if needs_claim {
                self.follow(&mut greetings, start).await
            } else {
                Some(Claim::None)
            };
            let Some(claim) = claim else { return };
            primary::lead(self, start, claim).await;
            needs_claim = true;
        }
    }

    /// Stores a newer configuration, or helps a restored cluster to find the newest one.
    ///
    /// Returns false unless the replica has the confirmed configuration of the last overview.
    pub(crate) async fn observe(&self) -> bool {
        let (cluster, node) = (&self.shared.cluster, self.shared.options.node);
        if since(self.checked.get()) >= HEARTBEAT_INTERVAL {
            self.check_directory().await;
        }
        let (Some(overview), known) = (cluster.overview(), self.configuration()) else {
            return false;
        };
        let row = overview.groups.get(&self.group);
        let Some(row) = row.filter(|row| row.is_confirmed()) else {
            let is_awaited = match row {
                Some(row) => row
                    .reported
                    .as_ref()
                    .is_some_and(|reported| !reported.contains(&node)),
                None => known.as_ref().is_some_and(|known| known.has_replica(node)),
            };
            if is_awaited {
                cluster
                    .propose(self.group, 0, ReplicaCommand::Report(known.map(Box::new)))
                    .await;
            }
            return false;
        };
        match known {
            Some(known) if known.version == row.version => true,
            Some(known) if known.version > row.version => {
                self.report("the cluster has an older configuration of a group; restore it with `filegridctl restore`");
                false
            }
            // The time of the file stays that of the removal.
            known
                if !self.is_own()
                    && !row.has_replica(node)
                    && known.as_ref().is_none_or(|known| !known.has_replica(node)) =>
            {
                self.file.borrow_mut().group = Some(row.clone());
                true
            }
            _ => self.store(Some(row.clone())).await,
        }
    }

    /// Gives the replica a new ID if its directory was lost.
    async fn check_directory(&self) {
        self.checked.set(system::now());
        if !self.is_stored.get() {
            return;
        }
        let path = ReplicaFile::path(&self.directory());
        if blocking(move || fs::exists(&path))
            .await
            .is_ok_and(|exists| !exists)
        {
            self.report("the directory of a replica was removed; the replica begins anew");
            self.begin_anew();
        }
    }

    /// Gives the replica a new ID, and forgets its files.
    fn begin_anew(&self) {
        self.seal.lock().take();
        self.condition.forget_files();
        if let Ok(fresh) = ReplicaFile::fresh() {
            self.file.replace(fresh);
            self.is_stored.set(false);
        }
    }

    /// Lets a learner whose disk has failed begin anew on another one.
    async fn leave_failed_disk(&self) {
        let (options, directory, group) = (&self.shared.options, self.directory(), self.group);
        // The files of a replica in sync may be the last ones, and the disk may return.
        let is_learner = || {
            self.configuration()
                .is_some_and(|group| group.learners.contains(&options.node))
        };
        if self.is_own() || options.more_data.is_empty() || !is_learner() {
            return;
        }
        let shelves = placement::shelves(options);
        let has_better = blocking(move || {
            let has_failed = placement::check(&directory, group).is_err();
            Ok(has_failed && placement::choose(&shelves, group)? != directory)
        });
        if has_better.await.unwrap_or(false) && is_learner() {
            self.report("the disk of a replica has failed; the replica begins anew on another one");
            self.begin_anew();
        }
    }

    /// Stores the ID and a configuration, and obeys that. Returns false if it may not.
    pub(crate) async fn store(&self, group: Option<Group>) -> bool {
        let writing = Arc::clone(&self.writing).lock_owned().await;
        self.check_directory().await;
        let (file, id) = (ReplicaFile { id: self.id(), group }, self.group);
        let (stored, mut directory) = (file.clone(), self.directory());
        let shelves =
            (!self.is_own() && !self.is_stored.get()).then(|| placement::shelves(&self.shared.options));
        let write = move || {
            let _writing = writing;
            if let Some(shelves) = shelves {
                directory = placement::choose(&shelves, id)?;
            }
            stored.write(&directory).map(|()| directory)
        };
        match blocking(write).await {
            // The replica has begun anew meanwhile.
            _ if self.id() != file.id => return false,
            Ok(directory) => drop(self.directory.replace(directory)),
            Err(error) => {
                self.report(&format!("cannot store the configuration of a group: {error}"));
                // A full disk must not stop a group. The stored configuration already makes a start ask the cluster.
                if !self.is_stored.get() || !self.file.borrow().has_others() {
                    return false;
                }
            }
        }
        self.is_stored.set(true);
        self.file.replace(file);
        true
    }

    /// Serves the primary until this replica has the epoch for `start`. Returns `None` if the node stops.
    async fn follow(self: &Rc<Self>, greetings: &mut mpsc::Receiver<Greeting>, start: u64) -> Option<Claim> {
        let mut claim = Claim::Succession;
        let (shared, begun) = (&self.shared, system::now());
        let (heard, mut epoch) = (Rc::new(Cell::new(begun)), 0);
        let (mut following, mut greeting) = (Following::default(), None::<Greeting>);
        let (mut needs_standby, mut has_claimed, mut was_silent) = (self.is_own(), false, false);
        while !shared.stop.is_stopped() {
            greeting = greeting.or_else(|| greetings.try_recv().ok());
            let group = self.observe().await.then(|| self.configuration()).flatten();
            let known_epoch = self.configuration().map_or(0, |group| group.epoch);
            if std::mem::replace(&mut epoch, known_epoch) != epoch {
                heard.set(system::now());
            }
            if following
                .task
                .as_ref()
                .is_some_and(|(_, accepted)| *accepted != (epoch, self.id()))
            {
                following.stop();
            }
            let node = shared.options.node;
            if group.as_ref().is_some_and(|group| group.has_replica(node)) {
                self.comparison.forget();
            }
            let mut is_claiming = false;
            match group {
                Some(group) if group.primary == node && group.start == start => {
                    if following.stop() {
                        metrics::mine().failovers.add(u64::from(was_silent));
                        return Some(claim);
                    }
                    is_claiming = true;
                }
                Some(group) if self.may_claim(&group, heard.get()) => {
                    (is_claiming, was_silent) = (!has_claimed, group.primary != node);
                    // A role that was passed on has no start yet.
                    claim = if was_silent {
                        Claim::Failover(group.primary)
                    } else if group.start == 0 {
                        Claim::Succession
                    } else {
                        Claim::Restart
                    };
                    if following.stop() {
                        self.claim(&group, start).await;
                        has_claimed = true;
                        if is_claiming {
                            continue;
                        }
                    }
                }
                Some(group) if greeting.is_some() => {
                    self.greet(&group, &mut greeting, &mut following, &heard).await
                }
                Some(group) if !group.has_replica(node) && !needs_standby && following.stop() => {
                    self.retire(&group).await
                }
                Some(_) => {}
                None => greeting = None,
            }
            let is_decided = shared.cluster.overview().is_some() || since(begun) >= FIRST_OVERVIEW_WAIT;
            if needs_standby && is_decided && !is_claiming {
                needs_standby = false;
                shared.runner().stand_by().await;
            }
            tokio::select! {
                biased;
                () = shared.cluster.tick() => {}
                Some(next) = greetings.recv() => greeting = Some(next),
            }
        }
        following.stop();
        None
    }

    /// Returns true if this replica should request to become primary.
    fn may_claim(&self, group: &Group, heard: Instant) -> bool {
        let node = self.shared.options.node;
        let may_lead =
            group.may_lead(node, self.id()) || (is_broken(Rule::OnlyInSyncLeads) && group.has_replica(node));
        if !may_lead && group.in_sync.keys().eq([&node]) {
            self.condition
                .update(|report| report.failure = Some("it has lost its data".to_owned()));
            self.report(
                "the only replica of a group that was in sync has lost its data; \
                 choose one with `filegridctl group force-primary`",
            );
        }
        let is_due = group.primary == node || since(heard) >= PRIMARY_SILENCE_MAX;
        may_lead && is_due && system::now() >= self.paused_until.get()
    }

    async fn claim(&self, group: &Group, start: u64) {
        self.check_directory().await;
        if self.is_stored.get() {
            let command = ReplicaCommand::BecomePrimary {
                replica: self.id(),
                start,
            };
            self.shared
                .cluster
                .propose(self.group, group.version, command)
                .await;
        }
    }

    /// Serves a new connection if it is the primary's. Leaves it in `greeting` until the last has ended.
    async fn greet(
        self: &Rc<Self>,
        group: &Group,
        greeting: &mut Option<Greeting>,
        following: &mut Following,
        heard: &Rc<Cell<Instant>>,
    ) {
        let is_primary =
            |greeting: &mut Greeting| (greeting.node, greeting.epoch) == (group.primary, group.epoch);
        if !greeting.as_mut().is_some_and(is_primary) || !group.has_replica(self.shared.options.node) {
            // The sender tries again, and this node may lack the newest configuration.
            *greeting = None;
            return self.shared.cluster.refresh().await;
        }
        heard.set(system::now());
        let Some(greeting) = greeting.take_if(|_| following.stop()) else {
            return;
        };
        let (distrusted, seal) = (Arc::clone(&self.distrusted), Arc::clone(&self.seal));
        let room = Room::new(
            self.shared.options.low_water_bytes,
            self.shared.options.runner.bin_bytes(),
            self.condition.clone(),
        );
        // Version 0.3 could not complete such a switch, and a relaxed log may have lost what the marks promise.
        let options = &self.shared.options;
        let may_update = options.runner.cluster_version() >= Level::V0_4 && !options.is_relaxed;
        let session = Session::new(
            &self.directory(),
            self.shared.runner(),
            room,
            distrusted,
            (seal, self.newer.clone(), self.condition.clone()),
            (
                may_update,
                greeting.features.iter().any(|feature| feature == MARKS),
            ),
        );
        self.session.replace(Arc::downgrade(&session));
        following.session = Arc::downgrade(&session);
        let (replica, heard, id) = (Rc::clone(self), Rc::clone(heard), self.id());
        let task = tasks::spawn_local(async move {
            let _alarm = replica.compare_settings(&greeting);
            let scrub = (
                replica.shared.scrub_pace.as_ref(),
                replica.shared.options.scrub_pause,
            );
            let ended = session
                .serve(greeting, id, &heard, scrub, async || {
                    replica.shared.cluster.refresh().await
                })
                .await;
            replica.shared.cluster.reporter.note_end(replica.group, &ended);
            match ended {
                Ended::Failure(error) if NewerChanges::is_cause_of(&error) => {
                    replica.report(&error.to_string());
                }
                Ended::Failure(error) => {
                    replica.report(&format!("a replica must catch up again: {error}"));
                    replica.leave_failed_disk().await;
                }
                // The primary may have passed on its role.
                Ended::Connection => replica.shared.cluster.refresh().await,
            }
        });
        following.task = Some((task, (group.epoch, id)));
    }

    /// Reports settings that differ from those of the primary.
    ///
    /// The metric shows them while the result exists.
    fn compare_settings(&self, greeting: &Greeting) -> Option<metrics::RaisedFault> {
        let differs =
            |(name, own): &(&String, &u32)| greeting.settings.get(*name).is_some_and(|theirs| theirs != *own);
        let settings = self.shared.options.shared_settings.iter();
        let names: Vec<_> = settings.filter(differs).map(|(name, _)| name.as_str()).collect();
        (!names.is_empty()).then(|| {
            tracing::warn!(
                node = format!("{:016x}", greeting.node),
                settings = names.join(", "),
                "settings differ from those of another node, which clients notice after a failover; make them equal"
            );
            metrics::ReplicaFault::SettingsDiffer.raise()
        })
    }

    /// Looks after a replica that its group has dropped. No connection may use its directory.
    async fn retire(&self, group: &Group) {
        if !self.is_stored.get() {
            return;
        }
        let yields = !self.is_own() && former::must_yield(self, group).await;
        if yields {
            // A primary that has returned with an empty disk counts as running, and has the same start.
            self.comparison.forget();
        }
        if !self.comparison.complete(self, group).await || self.is_own() {
            // A primary that is away must not silence the alarm of an earlier comparison.
            let (directory, newer) = (self.directory(), self.newer.clone());
            let _ = blocking(move || newer.is_marked(&directory)).await;
        } else if former::remove_when_due(self, yields).await {
            tracing::info!(path = %self.directory().display(), "removed the files of a former replica");
            self.begin_anew();
        }
    }
}
