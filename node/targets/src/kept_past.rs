//! How far back a protecting target can be restored.

use filegrid_common::calendar::DAY_MS;

use crate::TargetSettings;

/// Days that a new protection keeps.
const DEFAULT_DAYS: u16 = 7;
/// Most days. Each busy day adds 8,640 rounds to the listing of an association.
const DAYS_MAX_COUNT: u16 = 365;

impl TargetSettings {
    /// Returns the earliest Unix milliseconds that the target keeps at a moment; `None` without days.
    #[must_use]
    pub fn kept_from_ms(&self, now_ms: i64) -> Option<i64> {
        let from_ms = now_ms.saturating_sub(self.kept_ms()?);
        Some(from_ms.max(self.kept_since.unwrap_or(0)))
    }

    /// Returns the length of the past in milliseconds; `None` if the target keeps none.
    #[must_use]
    pub fn kept_ms(&self) -> Option<i64> {
        self.keep_days.map(|days| i64::from(days) * DAY_MS)
    }

    /// Completes the days after a change of the `old` settings. More days bring back nothing that is gone.
    ///
    /// Only with `has_default` does a new protection get days by itself.
    pub fn continue_past(&mut self, old: Option<&Self>, has_default: bool, now_ms: i64) {
        let old = old.filter(|old| old.protects);
        if self.protects && old.is_none() && has_default {
            self.keep_days.get_or_insert(DEFAULT_DAYS);
        }
        let has_ended = old.is_some() && !self.protects;
        self.keep_days.take_if(|days| *days == 0 || has_ended);
        let since = old.filter(|old| self.has_same_address(old)).and_then(|old| {
            if old.keep_days == self.keep_days {
                old.kept_since
            } else {
                old.kept_from_ms(now_ms)
            }
        });
        self.kept_since = self.keep_days.map(|_| since.unwrap_or(now_ms));
    }

    pub(super) fn check_past(&self) -> Result<(), String> {
        match self.keep_days {
            Some(_) if !self.protects => {
                Err("keepDays: only a target that protects the installation keeps the past".to_owned())
            }
            Some(days) if days > DAYS_MAX_COUNT => {
                Err(format!("keepDays: expected at most {DAYS_MAX_COUNT}"))
            }
            _ => Ok(()),
        }
    }
}
