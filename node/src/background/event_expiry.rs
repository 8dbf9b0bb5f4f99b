//! Removes stored events that are too old, or beyond the limit of their association.

use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_common::calendar::DAY_MS;

use super::{Committers, Job};
use crate::config::RawConfig;

const PAUSE: Duration = Duration::from_secs(60);

/// Removes the expired events of a shard's logs.
pub(crate) struct EventExpiry {
    committers: Committers,
    keep_ms: i64,
    max_bytes: u64,
}

impl EventExpiry {
    pub(crate) fn new(committers: Committers, config: &RawConfig) -> Self {
        Self {
            committers,
            keep_ms: i64::from(config.events_keep_days) * DAY_MS,
            max_bytes: u64::from(config.events_max_mib) << 20,
        }
    }
}

impl Job for EventExpiry {
    const NAME: &'static str = "expiry of events";

    fn pause(&self) -> Duration {
        PAUSE
    }

    async fn run(&mut self) -> Result<(), Error> {
        let until_ms = clock::now_ms().saturating_sub(self.keep_ms);
        for (_, committer) in self.committers.iter() {
            // Events that arrive meanwhile are left to the next run, so that a busy association cannot hold this one.
            for expired in committer.find_expired_events(until_ms, self.max_bytes) {
                let party = Party::Association(expired.association);
                loop {
                    let _slice = Slice::begin(party).await;
                    if !committer.remove_events(&expired)? {
                        break;
                    }
                }
            }
        }
        Ok(())
    }
}
