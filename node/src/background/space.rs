//! Checks the free space of the disk and the health of the logs.

use std::sync::Arc;
use std::time::Duration;

use filegrid_auth::RegistryCache;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::metrics::{Health, LogHealth};
use filegrid_store::{Committer, Store};

use super::{Committers, Job, SHORT_PAUSE};
use crate::config::Config;

/// Refuses uploads while the disk is nearly full, and changes while too many are not shipped.
pub(crate) struct SpaceCheck {
    pub committers: Committers,
    pub store: Store,
    pub config: Arc<Config>,
    pub registry: Arc<RegistryCache>,
    pub health: Arc<Health>,
}

impl SpaceCheck {
    /// Compares the free space with the low-water mark. Must run before the first upload.
    pub(crate) async fn measure(&self) {
        let free_bytes = self.store.disk_space().await.map(|disk| disk.free_bytes);
        let is_low = free_bytes.is_some_and(|free| free < self.config.low_water_bytes);
        self.health
            .note_space(free_bytes.unwrap_or(0), self.config.low_water_bytes, is_low);
        for (_, committer) in self.committers.iter() {
            committer.set_low_on_space(is_low);
        }
    }

    fn health_of(&self, committer: &Committer) -> LogHealth {
        let progress = committer.progress();
        let lag_ms = progress.lag_ms(clock::now_ms());
        let unshipped_bytes = committer.unshipped_bytes();
        LogHealth {
            closed: committer.awaits_admission(),
            full: lag_ms / 1000 >= self.config.raw.unshipped_max_s
                || unshipped_bytes >> 20 >= self.config.raw.unshipped_max_mib,
            cut_off: self.registry.is_cut_off(),
            unshipped_bytes,
            unshipped_changes: progress.applied().saturating_sub(progress.shipped()),
            lag_ms,
        }
    }
}

impl Job for SpaceCheck {
    const NAME: &'static str = "space check";

    fn pause(&self) -> Duration {
        SHORT_PAUSE
    }

    async fn run(&mut self) -> Result<(), Error> {
        self.measure().await;
        self.health.note_drained(self.registry.is_drained());
        for (log, committer) in self.committers.iter() {
            if committer.is_fenced() {
                return Err(Error::Fenced);
            }
            let health = self.health_of(committer);
            committer.set_full(health.full || health.cut_off);
            self.health.note_log(*log, health);
        }
        Ok(())
    }
}
