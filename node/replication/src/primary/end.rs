//! Decides when a primary ends: at a failure, or at a gap between its clients if the change is planned.

use futures::future::{LocalBoxFuture, OptionFuture};

use super::Lead;
use crate::{Gap, since, system};

/// Reason why a primary ends.
pub(super) enum End {
    /// Another replica is primary, or this one must ask the cluster.
    Deposed,
    /// Another node should serve the group.
    Transfer(Gap),
    /// The process stops. Running requests get the time of the gap.
    Exit(Gap),
    Failure(String),
}

impl Lead {
    /// Serves until a failure, or until a planned change has found a gap between the clients.
    pub(super) async fn wait_for_end(&self) -> End {
        let (replica, shared) = (&self.replica, &self.replica.shared);
        let (mut search, mut stopped_at) = (None::<(bool, LocalBoxFuture<'static, Gap>)>, None);
        loop {
            if self.is_deposed.get() {
                return End::Deposed;
            }
            if let Err(error) = shared.options.runner.check(replica.group) {
                return End::Failure(error);
            }
            let is_stopping = shared.stop.is_stopped();
            let urgency = self.urgency_of_change(is_stopping, search.is_some());
            if is_stopping {
                let waited = since(*stopped_at.get_or_insert_with(system::now));
                if urgency.is_none() {
                    return End::Exit(Gap::new(shared.options.drain.saturating_sub(waited), ()));
                }
            }
            if urgency != search.as_ref().map(|(is_urgent, _)| *is_urgent) {
                search =
                    urgency.map(|is_urgent| (is_urgent, shared.runner().find_gap(replica.group, is_urgent)));
            }
            let found = OptionFuture::from(search.as_mut().map(|(_, found)| found));
            tokio::select! {
                biased;
                Some(gap) = found => match search.take() {
                    _ if is_stopping => return End::Exit(gap),
                    _ if shared.cluster.is_reachable() => return End::Transfer(gap),
                    // Clients continue until the role can move.
                    _ => {}
                },
                () = shared.cluster.tick() => {}
            }
        }
    }

    /// Returns if a planned change may break a long transfer; `None` if the role should stay.
    fn urgency_of_change(&self, is_stopping: bool, is_searching: bool) -> Option<bool> {
        let shared = &self.replica.shared;
        self.decide(|now| {
            // The members may be electing a leader, and return before the gap is found.
            if is_stopping {
                return now.successor().map(|_| true);
            }
            let may_begin = is_searching || shared.cluster.is_reachable();
            let is_drained = now
                .overview
                .nodes
                .get(&shared.options.node)
                .is_some_and(|node| node.drained);
            (may_begin && now.should_transfer(self.replica.return_delay.get())).then_some(is_drained)
        })?
    }
}
