//! Running work that depends on a target, and changes of targets that it must not overtake.
//!
//! A job that makes files refer to a target takes a [`WorkGuard`] for its commit. A change of the target first refuses
//! new guards, and waits for the existing ones. So each such file exists when the change looks for them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use filegrid_base::clock;
use filegrid_targets::{ObjectPlace, OpenTarget};
use filegrid_tree::AssociationId;
use parking_lot::{Mutex, MutexGuard};
use uuid::Uuid;

use crate::context::LifecycleContext;
use crate::target_change::PendingChange;

/// Work that is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Work {
    /// A commit of files that refer to the target with this ID.
    Commit(Uuid),
    /// A change of the target with this ID and revision. It outlasts that revision by a moment.
    Change(Uuid, u64),
    /// A change that ends the use of a bucket by the mirror with this ID and revision.
    Release(Uuid, u64),
    /// A search for the lost files of this association.
    Search(AssociationId),
}

/// Running work that depends on targets.
#[derive(Debug)]
pub struct TargetWork {
    /// Start of this node in Unix microseconds.
    pub started: u64,
    running: Mutex<BTreeMap<Work, usize>>,
    /// Associations for which a search has begun since the start.
    searched: Mutex<BTreeSet<AssociationId>>,
    /// Mirrors of which the last search has left later objects for a user to decide.
    withheld: Mutex<BTreeSet<Uuid>>,
    /// Last checked change of each target.
    pub(crate) changes: Mutex<BTreeMap<Uuid, PendingChange>>,
}

impl TargetWork {
    /// Creates the state of a node that starts now.
    #[must_use]
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            started: clock::now_us(),
            running: Mutex::default(),
            searched: Mutex::default(),
            withheld: Mutex::default(),
            changes: Mutex::default(),
        })
    }

    /// Notes a search for the lost files of an association, during which its targets stay as they are.
    #[must_use]
    pub fn begin_search(self: &Arc<Self>, association: AssociationId) -> WorkGuard {
        self.searched.lock().insert(association);
        self.begin(Work::Search(association))
    }

    /// Returns true if such a search has begun since the start of the node.
    pub fn has_searched(&self, association: AssociationId) -> bool {
        self.searched.lock().contains(&association)
    }

    /// Notes if a search has left later objects of a mirror for a user to decide.
    pub fn note_withheld(&self, mirror: Uuid, has_withheld: bool) {
        if has_withheld {
            self.withheld.lock().insert(mirror);
        } else {
            self.withheld.lock().remove(&mirror);
        }
    }

    pub(crate) fn has_withheld(&self, mirror: Uuid) -> bool {
        self.withheld.lock().contains(&mirror)
    }

    /// Returns true during such a search.
    #[must_use]
    pub fn is_searching(&self, association: AssociationId) -> bool {
        self.is_running(Work::Search(association))
    }

    pub(crate) fn begin(self: &Arc<Self>, work: Work) -> WorkGuard {
        *self.running().entry(work).or_default() += 1;
        WorkGuard {
            all: Arc::clone(self),
            work,
        }
    }

    pub(crate) fn is_running(&self, work: Work) -> bool {
        self.running().contains_key(&work)
    }

    fn running(&self) -> MutexGuard<'_, BTreeMap<Work, usize>> {
        self.running.lock()
    }
}

/// Mark of running work, which ends when it is dropped.
#[derive(Debug)]
pub struct WorkGuard {
    all: Arc<TargetWork>,
    work: Work,
}

impl Drop for WorkGuard {
    fn drop(&mut self) {
        let mut running = self.all.running();
        match running.get_mut(&self.work) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(running.remove(&self.work)),
        }
    }
}

impl LifecycleContext {
    /// Permits a commit of files that refer to objects which were seen at `target`.
    ///
    /// The guard must outlive it.
    ///
    /// Returns `None` if readers would look for these objects at another place, or if the target is being changed.
    #[must_use]
    pub fn refer_to(&self, association: AssociationId, target: &OpenTarget) -> Option<WorkGuard> {
        let guard = self.work.begin(Work::Commit(target.id));
        let revision = self
            .registrar
            .current()
            .usable_resource(association, target.id)?
            .revision;
        if self.work.is_running(Work::Change(target.id, revision)) {
            return None;
        }
        let present = self.targets.open_to_read(association, target.id).ok()?;
        let place = |target: &OpenTarget| (ObjectPlace::new(&target.settings), target.settings.association);
        (place(&present) == place(target)).then_some(guard)
    }
}
