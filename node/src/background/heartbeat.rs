//! Shows that the tasks of a shard run, for the watchdog of the service manager.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use filegrid_base::error::Error;

use super::Job;

const PAUSE: Duration = Duration::from_secs(1);

/// Sets the flag of a shard.
pub(crate) struct Heartbeat {
    pub(crate) heartbeats: Arc<[AtomicBool]>,
    pub(crate) shard: u8,
}

impl Job for Heartbeat {
    const NAME: &'static str = "heartbeat";

    fn pause(&self) -> Duration {
        PAUSE
    }

    async fn run(&mut self) -> Result<(), Error> {
        if let Some(beat) = self.heartbeats.get(usize::from(self.shard)) {
            beat.store(true, Ordering::Release);
        }
        Ok(())
    }
}
