//! Collects what a node reports with each request for the overview: its site, room and groups.
//!
//! Nodes report their zone, host, room and catch-ups with each request for the overview. No member stores them, so they
//! work before the cluster version is raised. Nodes remember the zones of the others, and tell them to a new leader.
//!
//! A new leader calls its overview partial until all nodes have reported, for at most 3 s. No replica is placed
//! meanwhile.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use filegrid_meta::node_api::{LearnerTimes, NodeReport, Obstacle, Overview, ServedGroup, Site};
use filegrid_store::limits::short_space_bytes;
use tokio::sync::{Mutex, Notify};
use tokio::time::timeout;

use crate::ReplicaOptions;
use crate::backup::Ended;
use crate::condition::Condition;
use crate::limits::{CAUSE_MAX_BYTES, REPORTED_ASSOCIATIONS_COUNT, SPACE_INTERVAL};
use crate::position::NewerChanges;
use crate::progress::CatchUpProgress;
use crate::replicator::Replicator;
use crate::system::{self, blocking, fs};

/// A group whose primary is on this node.
struct Served {
    replicator: std::sync::Weak<Replicator>,
    /// Result of the last measurement.
    sizes: ServedGroup,
    /// Held while a measurement keeps the tree open.
    measuring: Arc<Mutex<()>>,
}

#[derive(Default)]
pub(crate) struct Reporter {
    site: Site,
    /// Sites of all nodes that an overview has ever had.
    sites: RefCell<BTreeMap<u64, Site>>,
    room_bytes: Cell<Option<u64>>,
    served: RefCell<BTreeMap<u64, Served>>,
    /// Reports a new entry of `served`.
    began_to_serve: Notify,
    /// Other replicas of these groups, by group and node.
    peers: RefCell<BTreeMap<(u64, u64), Weak<CatchUpProgress>>>,
    refusals: RefCell<BTreeMap<u64, Obstacle>>,
    /// Replicas of this node, by group.
    replicas: RefCell<BTreeMap<u64, Condition>>,
}

impl Reporter {
    pub(crate) fn new(zone: &str) -> Self {
        Self {
            site: Site {
                zone: zone.to_owned(),
                host: system::host_id(),
            },
            ..Self::default()
        }
    }

    /// Returns the condition of a replica, which is reported from now on.
    pub(crate) fn add_replica(&self, group: u64) -> Condition {
        self.replicas.borrow_mut().entry(group).or_default().clone()
    }

    /// Reports the size of a group until [`Self::forget_primary`].
    pub(crate) fn note_primary(&self, group: u64, replicator: &Arc<Replicator>) {
        let served = Served {
            replicator: Arc::downgrade(replicator),
            sizes: ServedGroup::default(),
            measuring: Arc::default(),
        };
        self.served.borrow_mut().insert(group, served);
        self.began_to_serve.notify_one();
    }

    /// Ends the reports about a group, and waits for a running measurement, which has its tree open.
    pub(crate) async fn forget_primary(&self, group: u64) {
        let served = self.served.borrow_mut().remove(&group);
        if let Some(served) = served {
            drop(served.measuring.lock().await);
        }
    }

    /// Reports the progress of a group's replica on another node for as long as that exists.
    pub(crate) fn watch(&self, group: u64, node: u64, progress: &Rc<CatchUpProgress>) {
        self.peers
            .borrow_mut()
            .insert((group, node), Rc::downgrade(progress));
    }

    /// Notes why the connection of a group's primary to this node has ended.
    pub(crate) fn note_end(&self, group: u64, ended: &Ended) {
        let mut refusals = self.refusals.borrow_mut();
        match ended {
            Ended::Connection => refusals.remove(&group),
            Ended::Failure(error) => refusals.insert(group, obstacle_of(error)),
        };
    }

    pub(crate) fn remember_sites(&self, overview: &Overview) {
        self.sites.borrow_mut().extend(overview.sites.clone());
    }

    /// Returns the request of a node that follows the overview `last`.
    pub(crate) fn report(&self, node: u64, last: &Overview) -> NodeReport {
        let conditions = self.replicas.borrow();
        let replicas: BTreeMap<_, _> = conditions
            .iter()
            .map(|(group, condition)| (*group, condition.report()))
            .collect();
        let learning = last
            .groups
            .values()
            .filter(|group| group.learners.contains(&node));
        let changed_ms = |group: u64| replicas.get(&group)?.copy?.changed_ms;
        let learners: LearnerTimes = learning.map(|group| (group.id, changed_ms(group.id))).collect();
        let (served, mut peers) = (self.served.borrow(), self.peers.borrow_mut());
        peers.retain(|_, progress| progress.strong_count() > 0);
        let measured = served
            .iter()
            .map(|(group, served)| (*group, served.sizes.clone()));
        let mut served: BTreeMap<_, _> = measured.collect();
        for ((group, node), progress) in &*peers {
            if let Some(catch_up) = progress.upgrade().and_then(|progress| progress.report()) {
                served
                    .entry(*group)
                    .or_default()
                    .catch_ups
                    .insert(*node, catch_up);
            }
        }
        let mut refusals = self.refusals.borrow_mut();
        refusals.retain(|group, _| learners.contains_key(group));
        let mut other_sites = self.sites.borrow().clone();
        other_sites.retain(|node, _| last.nodes.contains_key(node) && !last.sites.contains_key(node));
        NodeReport {
            site: self.site.clone(),
            other_sites,
            room_bytes: self.room_bytes.get(),
            learners,
            refusals: refusals.clone(),
            served,
            replicas,
        }
    }

    /// Keeps the room and the sizes of the groups current. Never returns.
    ///
    /// It runs beside the requests, so that a disk that hangs does not make the node look stopped.
    pub(crate) async fn keep_measuring(&self, options: &ReplicaOptions) {
        loop {
            let _ = timeout(SPACE_INTERVAL, self.began_to_serve.notified()).await;
            self.measure_room(options).await;
            let groups: Vec<u64> = self.served.borrow().keys().copied().collect();
            for group in groups {
                self.measure_group(group).await;
            }
        }
    }

    /// Measures the room on the disk that a new replica would get.
    pub(crate) async fn measure_room(&self, options: &ReplicaOptions) {
        let (data, more_data) = (options.data.clone(), options.more_data.clone());
        let free_bytes = blocking(move || {
            let most = more_data
                .iter()
                .filter_map(|disk| fs::free_bytes(disk).ok())
                .max();
            most.map_or_else(|| fs::free_bytes(&data), Ok)
        });
        let kept_bytes = short_space_bytes(options.low_water_bytes);
        let room_bytes = free_bytes.await.map(|bytes| bytes.saturating_sub(kept_bytes));
        self.room_bytes.set(room_bytes.ok());
    }

    async fn measure_group(&self, group: u64) {
        let begin = |served: &Served| {
            let measuring = Arc::clone(&served.measuring).try_lock_owned().ok()?;
            Some((served.replicator.clone(), measuring))
        };
        let Some((replicator, measuring)) = self.served.borrow().get(&group).and_then(begin) else {
            return;
        };
        let measured = blocking(move || {
            let _measuring = measuring;
            let rows = replicator.upgrade().and_then(|replicator| replicator.rows());
            let rows = rows.ok_or(io::ErrorKind::NotFound)?;
            let view = rows.snapshot();
            filegrid_store::stored_bytes(view.as_ref()).map_err(io::Error::other)
        });
        let Ok(mut sizes) = measured.await else { return };
        if let Some(Served { sizes: served, .. }) = self.served.borrow_mut().get_mut(&group) {
            served.bytes = Some(sizes.iter().fold(0, |sum, (_, bytes)| bytes.saturating_add(sum)));
            sizes.sort_unstable_by_key(|(_, bytes)| Reverse(*bytes));
            served.largest = sizes.into_iter().take(REPORTED_ASSOCIATIONS_COUNT).collect();
        }
    }
}

fn obstacle_of(error: &io::Error) -> Obstacle {
    if error.get_ref().is_some_and(|cause| cause.is::<NewerChanges>()) {
        Obstacle::NewerChanges
    } else if matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    ) {
        Obstacle::NoRoom
    } else {
        Obstacle::Failed {
            cause: cause_of(error),
        }
    }
}

/// Returns the text of an error for a report.
pub(crate) fn cause_of(error: &impl ToString) -> String {
    let mut cause = error.to_string();
    cause.truncate(cause.floor_char_boundary(CAUSE_MAX_BYTES));
    cause
}
