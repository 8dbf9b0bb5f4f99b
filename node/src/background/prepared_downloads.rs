//! Removes prepared downloads that have expired, which unpins their files.

use std::sync::Arc;
use std::time::Duration;

use filegrid_api::PreparedDownloads;
use filegrid_base::error::Error;

use super::Job;

const PAUSE: Duration = Duration::from_secs(60);

/// Removes the expired downloads of all shards. Runs on one of them.
pub(crate) struct PreparedExpiry(pub Arc<PreparedDownloads>);

impl Job for PreparedExpiry {
    const NAME: &'static str = "expiry of prepared downloads";

    fn pause(&self) -> Duration {
        PAUSE
    }

    async fn run(&mut self) -> Result<(), Error> {
        self.0.expire();
        Ok(())
    }
}
