//! Number of replicas of this process whose primary has other settings.

use std::sync::atomic::{AtomicU64, Ordering};

static RAISED: AtomicU64 = AtomicU64::new(0);

/// Counts one such replica until it is dropped.
pub struct SettingsAlarm(());

impl SettingsAlarm {
    /// Counts a replica.
    #[must_use]
    pub fn raise() -> Self {
        RAISED.fetch_add(1, Ordering::Relaxed);
        Self(())
    }

    pub(super) fn count() -> u64 {
        RAISED.load(Ordering::Relaxed)
    }
}

impl Drop for SettingsAlarm {
    fn drop(&mut self) {
        RAISED.fetch_sub(1, Ordering::Relaxed);
    }
}
