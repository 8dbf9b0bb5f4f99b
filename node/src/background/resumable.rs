//! Ends resumable uploads that nobody has continued in time.

use std::sync::Arc;
use std::time::Duration;

use filegrid_auth::RegistryCache;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_tree::AssociationId;

use super::{Committers, Job};

const PAUSE: Duration = Duration::from_secs(1);

/// Ends resumable uploads after `keep`, and those of deleted accounts.
pub(crate) struct ResumableExpiry {
    pub committers: Committers,
    pub registry: Arc<RegistryCache>,
    pub keep: Duration,
}

impl Job for ResumableExpiry {
    const NAME: &'static str = "expiry of resumable uploads";

    fn pause(&self) -> Duration {
        PAUSE
    }

    async fn run(&mut self) -> Result<(), Error> {
        let registry = self.registry.current();
        let keep_ms = i64::try_from(self.keep.as_millis()).unwrap_or(i64::MAX);
        let oldest_ms = clock::now_ms().saturating_sub(keep_ms);
        let is_over = |(association, account): &(AssociationId, u64), interrupted_ms: i64| {
            let account = registry.account(*association, *account);
            interrupted_ms <= oldest_ms || account.is_none()
        };
        let mut done = Ok(());
        for (_, committer) in self.committers.iter() {
            done = done.and(committer.end_uploads(&is_over).await);
        }
        Ok(done?)
    }
}
