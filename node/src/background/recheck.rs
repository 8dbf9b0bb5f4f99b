//! Verifies content again in which a reader has found damage.

use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_base::uring;
use filegrid_store::Store;

use super::{Job, SHORT_PAUSE};

/// Starts the verifications that are due.
pub(crate) struct RecheckJob(pub(crate) Store);

impl Job for RecheckJob {
    const NAME: &'static str = "recheck";

    fn pause(&self) -> Duration {
        SHORT_PAUSE
    }

    async fn run(&mut self) -> Result<(), Error> {
        for recheck in self.0.due_rechecks() {
            let store = self.0.clone();
            // A slow target must not delay other associations.
            uring::spawn(async move { store.recheck(recheck).await });
        }
        Ok(())
    }
}
