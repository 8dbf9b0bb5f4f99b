//! Garbage collection: frees the space of deleted files.

use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_store::collect_garbage;

use super::{Committers, Job, SHORT_PAUSE};

/// Collects the garbage of a shard's logs.
pub(crate) struct GarbageCollector {
    committers: Committers,
    run: u64,
}

impl GarbageCollector {
    pub(crate) fn new(committers: Committers) -> Self {
        Self { committers, run: 0 }
    }
}

impl Job for GarbageCollector {
    const NAME: &'static str = "garbage collection";

    fn pause(&self) -> Duration {
        SHORT_PAUSE
    }

    async fn run(&mut self) -> Result<(), Error> {
        self.run += 1;
        let mut done = Ok(());
        for (_, committer) in self.committers.iter() {
            done = done.and(collect_garbage(committer, self.run).await);
        }
        Ok(done?)
    }
}
