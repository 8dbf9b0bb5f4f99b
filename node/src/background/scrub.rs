//! Verifies large blobs at a limited speed.

use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_store::Store;
use filegrid_store::scrub::{Scrub, ScrubStep};

use super::Job;
use crate::limits::{SCRUB_LOOK_PAUSE_MS, SCRUB_PAUSE_MS};

/// Scrubs the large files whose committers run on this shard.
pub(crate) struct ScrubJob {
    store: Store,
    scrub: Scrub,
    bytes_per_s: u64,
    pause_ms: u64,
}

impl ScrubJob {
    pub(crate) fn new(store: Store, bytes_per_s: u64) -> Self {
        Self {
            store,
            scrub: Scrub::default(),
            bytes_per_s: bytes_per_s.max(1),
            pause_ms: 0,
        }
    }
}

impl Job for ScrubJob {
    const NAME: &'static str = "scrub";

    fn pause(&self) -> Duration {
        Duration::from_millis(self.pause_ms)
    }

    async fn run(&mut self) -> Result<(), Error> {
        // Also applies after an error.
        self.pause_ms = SCRUB_PAUSE_MS;
        if let ScrubStep::Bytes(read) = self.store.scrub_step(&mut self.scrub).await? {
            self.pause_ms = match read {
                0 => SCRUB_LOOK_PAUSE_MS,
                read => read * 1000 / self.bytes_per_s,
            };
        }
        Ok(())
    }
}
