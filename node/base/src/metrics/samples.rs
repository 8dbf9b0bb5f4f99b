//! Samples of the counters for each minute of the last day, from which alarms and reports take rates.

use super::{ClientProtocol, Counter, Counters, Health, LoginOutcome, total, total_via};
use crate::clock;

pub(super) const MINUTE_MS: i64 = 60_000;
pub(super) const HOUR_MS: i64 = 60 * MINUTE_MS;
pub(super) const DAY_MS: i64 = 24 * HOUR_MS;
/// Time that the traffic in a report covers, and from which the growth of the disk is estimated.
pub(super) const TREND_MS: i64 = 6 * HOUR_MS;

/// Counters of the process at a time.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Sample {
    pub(super) at_ms: i64,
    pub(super) free_bytes: u64,
    pub(super) received: u64,
    pub(super) sent: u64,
    pub(super) repairs: u64,
    pub(super) entries_lost: u64,
    pub(super) blobs_damaged: u64,
    pub(super) objects_damaged: u64,
    pub(super) history_dropped: u64,
    pub(super) uploads_unconfirmed: u64,
    pub(super) writes: u64,
    pub(super) slow_writes: u64,
    pub(super) answers: u64,
    pub(super) errors: u64,
    pub(super) blocked_logins: u64,
}

impl Sample {
    pub(super) fn take(free_bytes: u64) -> Self {
        let count = |of: fn(&Counters) -> &Counter| total(|counters| of(counters).get());
        let answers = |from: usize| {
            let web = [
                ClientProtocol::Http,
                ClientProtocol::Https,
                ClientProtocol::WebDav,
            ];
            total(|all| {
                web.iter()
                    .flat_map(|via| all.via(*via).answers.iter().skip(from))
                    .map(Counter::get)
                    .sum()
            })
        };
        Self {
            at_ms: clock::now_ms(),
            free_bytes,
            received: total_via(|via| via.received.get()),
            sent: total_via(|via| via.sent.get()),
            repairs: count(|all| &all.replica_conflicts) + count(|all| &all.blobs_repaired),
            entries_lost: count(|all| &all.entries_lost),
            blobs_damaged: count(|all| &all.blobs_damaged),
            objects_damaged: count(|all| &all.objects_damaged),
            history_dropped: count(|all| &all.history_dropped),
            uploads_unconfirmed: count(|all| &all.uploads_unconfirmed),
            writes: total(|all| all.log_writes.count_from(0)),
            slow_writes: total(|all| all.log_writes.count_from(1 << 19)),
            answers: answers(0),
            errors: answers(5),
            blocked_logins: total_via(|via| {
                via.logins
                    .get(LoginOutcome::Blocked as usize)
                    .map_or(0, Counter::get)
            }),
        }
    }
}

impl Health {
    /// Records the counters if the last sample is a minute old. Keeps those of a day.
    pub fn sample(&self) {
        let (mut samples, now_ms) = (self.samples.lock(), clock::now_ms());
        if samples
            .back()
            .is_none_or(|last| !(0..MINUTE_MS).contains(&(now_ms - last.at_ms)))
        {
            samples.retain(|sample| (0..=DAY_MS + MINUTE_MS).contains(&(now_ms - sample.at_ms)));
            samples.push_back(Sample::take(self.usable_bytes()));
            drop(samples);
            // This notes the beginning of the new ones, also while nobody asks.
            drop(self.alarms());
        }
    }

    /// Returns the free bytes for forecasts. A growing cache gives way before the disk is full.
    pub(super) fn usable_bytes(&self) -> u64 {
        self.free_bytes()
            .saturating_add(self.totals().mirrors.cached_bytes)
    }
}
