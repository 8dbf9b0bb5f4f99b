//! Routes: what makes the deliveries of two flows the same, whatever the IDs of their resources.
//!
//! People mean a payment, not a flow, so a flow reads the rows of all flows on its route.
//!
//! Equal flows that run at the same time take turns for each source. The first one that acts at the partner owns the
//! job.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use filegrid_common::registry::{Registry, Resource};
use filegrid_targets::ObjectPlace;
use filegrid_tree::TreePath;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::job::JobId;
use crate::settings::FlowSettings;

/// Returns the route of a flow; `None` if its target does not exist.
///
/// That is a hash of the address and path of the destination, the steps, and the template of the names. For a remote
/// source it includes the address of the source, since only that makes the path of a file unique. Rows have such
/// hashes, so the texts must never change.
pub(crate) fn route_of(registry: &Registry, flow: &Resource, settings: &FlowSettings) -> Option<JobId> {
    let place = |target| {
        let target = registry.usable_resource(flow.association, target)?;
        ObjectPlace::of_target(target, flow.association)
    };
    let to = TreePath::parse(&settings.to.path).ok()?;
    let mut parts = match (settings.from.target, settings.to.target) {
        (_, Some(target)) => vec!["deliver".to_owned(), place(target)?.join(to.as_str()).to_string()],
        (source, None) => vec![
            source.map_or(Some("local".to_owned()), |source| {
                Some(format!("fetch {}", place(source)?))
            })?,
            TreePath::from_walk(&flow.root).join(&to).to_string(),
        ],
    };
    parts.push(settings.name.clone());
    let steps = settings.steps.iter();
    parts.extend(steps.map(|step| step.identity(registry, flow.association)));
    let parts: Vec<_> = parts.iter().map(String::as_bytes).collect();
    Some(JobId::of_parts(&parts))
}

/// Lets the flows of a route work on a source one after the other.
#[derive(Default)]
pub(crate) struct SourceLocks {
    busy: Mutex<BTreeSet<JobId>>,
    freed: Notify,
    /// Number of times that a flow has joined a route.
    joins: AtomicU64,
}

/// Right to work on a source.
pub(crate) struct SourceLock<'a> {
    locks: &'a SourceLocks,
    key: JobId,
    /// True if another flow had the source.
    pub(crate) has_waited: bool,
}

impl SourceLocks {
    /// Notes that a flow has stored its route. It must do that before it takes a source.
    pub(crate) fn note_join(&self) {
        self.joins.fetch_add(1, Ordering::AcqRel);
    }

    /// Returns a number that stays the same while no flow gets a new relative.
    pub(crate) fn joins(&self) -> u64 {
        self.joins.load(Ordering::Acquire)
    }

    pub(crate) async fn lock(&self, key: JobId) -> SourceLock<'_> {
        let mut has_waited = false;
        loop {
            let freed = self.freed.notified();
            if self.busy.lock().insert(key) {
                return SourceLock {
                    locks: self,
                    key,
                    has_waited,
                };
            }
            has_waited = true;
            freed.await;
        }
    }
}

impl Drop for SourceLock<'_> {
    fn drop(&mut self) {
        self.locks.busy.lock().remove(&self.key);
        self.locks.freed.notify_waiters();
    }
}
