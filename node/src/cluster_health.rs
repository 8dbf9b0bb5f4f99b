//! Passes the replies of the members on to the health of the process.

use std::sync::Arc;

use filegrid_base::clock;
use filegrid_base::metrics::Health;
use filegrid_meta::node_api::Overview;

/// Records an overview that the members have just sent to a node.
pub(crate) fn note(front: &Arc<Health>, node: u64, overview: &Overview) {
    let sharing = (!overview.is_partial).then(|| overview.shared_domains().into_keys().collect());
    front.update_cluster(|cluster| {
        cluster.heard = Some(clock::monotonic());
        // A new leader cannot tell yet which nodes have stopped.
        if let Some(sharing) = sharing {
            cluster.stopped = overview.nodes.keys().copied().collect();
            cluster.sharing = sharing;
        }
        cluster
            .stopped
            .retain(|id| *id != node && !overview.running.contains(id));
    });
}
