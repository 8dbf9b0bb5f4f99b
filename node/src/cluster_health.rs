//! Passes the replies of the members on to the health of the process.

use std::sync::Arc;

use filegrid_base::clock;
use filegrid_base::metrics::Health;
use filegrid_meta::node_api::Overview;

/// Records an overview that the members have just sent to a node.
pub(crate) fn note(front: &Arc<Health>, node: u64, overview: &Overview) {
    front.update_cluster(|cluster| {
        cluster.heard = Some(clock::monotonic());
        let nodes = overview.nodes.keys().copied();
        cluster.stopped = nodes
            .filter(|id| *id != node && !overview.running.contains(id))
            .collect();
    });
}
