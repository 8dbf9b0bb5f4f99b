//! Adds the new events of each association to its hourly sums.

use std::collections::HashMap;

use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_base::{clock, uring};
use filegrid_common::cluster_version::Level;
use filegrid_files::events::TrafficCounter;

use super::owners::own_associations;
use super::{Background, MINUTE, SECOND, housekeeping_pause};

/// Uncounted events from which the sums are stored at once. A reader counts these in some milliseconds.
const URGENT_LAG_COUNT: u64 = 50_000;
/// Events that one write adds at most, so that a restart loses little of a long count.
const WRITE_MAX_COUNT: u64 = 1_000_000;

pub(super) async fn count(shard: &Background) -> Result<(), Error> {
    let (mut waiting_since, longest_wait) = (HashMap::new(), housekeeping_pause());
    let step = async move |pause: &mut _| {
        let (registry, begun, mut slice) = (
            shard.context.registrar.current(),
            clock::monotonic(),
            Slice::first(),
        );
        // Earlier versions would not move these rows with their association.
        let has_rows = registry.cluster_version() >= Level::V0_4;
        let (mut still_waiting, mut result) = (HashMap::new(), Ok(()));
        for association in own_associations(shard, &registry)
            .into_iter()
            .filter(|_| has_rows)
        {
            slice.renew(Party::Association(association)).await;
            let mut counter = TrafficCounter::open(shard.store.event_log(), association)?;
            let (lag, since) = (
                counter.lag(),
                waiting_since.get(&association).copied().unwrap_or(begun),
            );
            if lag < URGENT_LAG_COUNT && begun - since < longest_wait {
                still_waiting.extend((lag > 0).then_some((association, since)));
                continue;
            }
            let mut has_more = true;
            while has_more && lag - counter.lag() < WRITE_MAX_COUNT {
                // A step decompresses a block.
                (has_more, counter) =
                    uring::compute(move || counter.step().map(|has_more| (has_more, counter))).await?;
            }
            let stored = counter.store().await;
            result = result.and(stored.inspect(|()| tracing::debug!(%association, "stored hourly sums")));
        }
        waiting_since = still_waiting;
        *pause = (10 * (clock::monotonic() - begun)).clamp(2 * SECOND, MINUTE);
        result
    };
    shard.repeat_paced("hourly sums", 2 * SECOND, step).await
}
