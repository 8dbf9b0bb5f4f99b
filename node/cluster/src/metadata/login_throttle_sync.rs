//! Exchange of failed logins with the other nodes, so that all login throttles count them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use filegrid_common::rpc::CallError;
use filegrid_meta::limits::LOGIN_REPORTS_SENT_MAX_COUNT;
use filegrid_meta::node_api::{LOGIN_REPORTS, LoginReports};
use tokio::time::{MissedTickBehavior, interval};

use super::backend::MetadataBackend;
use super::session::Session;
use crate::limits::{LOGIN_THROTTLE_CURSORS_MAX_COUNT, LOGIN_THROTTLE_SYNC_INTERVAL_MS};

impl Session {
    /// Exchanges failed logins with the other nodes. Never returns.
    ///
    /// Each node counts only its own while the members are unreachable.
    pub(super) async fn sync_login_throttle(self: Arc<Self>) {
        let MetadataBackend::External(client) = self.backend() else {
            // An embedded member serves no other nodes.
            return;
        };
        let here = &self.context().login_throttle;
        here.collect_results();
        let mut tick = interval(Duration::from_millis(LOGIN_THROTTLE_SYNC_INTERVAL_MS));
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Each leader has a list of its own, and a former leader may be elected again.
        let mut places: BTreeMap<u64, u64> = BTreeMap::new();
        let mut board = 0;
        let mut waiting = Vec::new();
        loop {
            tick.tick().await;
            waiting.append(&mut here.take_results());
            let first = waiting.len().saturating_sub(LOGIN_REPORTS_SENT_MAX_COUNT);
            let said = LoginReports {
                board,
                position: places.get(&board).copied().unwrap_or(0),
                reports: waiting.split_off(first),
            };
            // If more logins failed than one request can carry, the older ones do not matter.
            waiting.clear();
            let answer = match client.call_leader(LOGIN_REPORTS, said.write()).await {
                Ok(answer) => answer,
                Err(CallError::Unreachable(_) | CallError::Refused(_)) => {
                    waiting = said.reports;
                    continue;
                }
                // The request may have arrived, and repeating it would count the logins twice.
                Err(CallError::Lost(_)) => continue,
            };
            let Some(heard) = LoginReports::read(answer) else {
                continue;
            };
            let known = places.get(&heard.board).copied();
            if heard.board != board && known.is_some() {
                // This reply begins at the start of the list; the next request continues at the recorded position.
                board = heard.board;
                continue;
            }
            heard
                .reports
                .iter()
                .for_each(|guess| here.count_remote_result(guess));
            board = heard.board;
            if places.len() == LOGIN_THROTTLE_CURSORS_MAX_COUNT {
                places.clear();
            }
            places.insert(board, heard.position);
        }
    }
}
