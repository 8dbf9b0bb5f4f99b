//! Search for a moment at which the primary of a group can change without breaking a transfer. Pure.
//!
//! 1. Clients are served until none of them has been running for seconds.
//! 2. New ones are held back. If the running ones do not end soon, the search returns to step 1.
//! 3. A change that may interrupt stays in step 2 from two thirds of `drain_s` on. It waits until each running client
//!    has had `drain_s`. So one endless transfer stops the other clients only for the last third.

use std::time::Duration;

use filegrid_common::backoff::Backoff;
use filegrid_files::RunningUse;

use crate::limits::{LAST_DRAIN, MOVE_BACKOFF, MOVE_DRAIN_MAX, MOVE_QUIET};

/// Instruction for the group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GapStep {
    Serve,
    /// Hold new requests and sessions back.
    Hold,
    /// Stop, and give whatever still runs this time.
    Stop(Duration),
}

/// State of a search. Its times count from its beginning.
pub(crate) struct GapSearch {
    drain: Duration,
    /// Time from which the hold is final; `None` if no transfer may break.
    deadline: Option<Duration>,
    held_since: Option<Duration>,
    /// Last time during the hold at which a client was running.
    used_at: Duration,
    next_hold: Duration,
    backoff: Backoff,
}

impl GapSearch {
    pub(crate) fn new(drain: Duration, may_interrupt: bool) -> Self {
        Self {
            drain,
            deadline: may_interrupt.then_some(drain * 2 / 3),
            held_since: None,
            used_at: Duration::ZERO,
            next_hold: Duration::ZERO,
            backoff: MOVE_BACKOFF,
        }
    }

    /// Decides by the clients that run at the time `now`.
    pub(crate) fn step(&mut self, now: Duration, uses: &[RunningUse]) -> GapStep {
        let is_final = self.deadline.is_some_and(|deadline| now >= deadline);
        let Some(since) = self.held_since else {
            if !is_final && (now < self.next_hold || uses.iter().any(RunningUse::is_lasting)) {
                return GapStep::Serve;
            }
            (self.held_since, self.used_at) = (Some(now), now);
            return GapStep::Hold;
        };
        if uses.is_empty() {
            // Requests that other nodes had sent before the hold are still on their way.
            let is_quiet = now >= self.used_at + MOVE_QUIET;
            return if is_quiet {
                GapStep::Stop(LAST_DRAIN)
            } else {
                GapStep::Hold
            };
        }
        self.used_at = now;
        if !is_final && now >= since + MOVE_DRAIN_MAX {
            (self.held_since, self.next_hold) = (None, now + self.backoff.next_delay());
            return GapStep::Serve;
        }
        let left = (since + self.drain).saturating_sub(now);
        let is_owed_time = now < self.drain || uses.iter().any(|one| one.age < self.drain);
        if !is_final || (is_owed_time && !left.is_zero()) {
            return GapStep::Hold;
        }
        // An old session may have begun its present transfer a moment ago. The stop ends it after that transfer.
        let youngest = uses.iter().map(|one| one.transfer_age).min().unwrap_or_default();
        let owed = self.drain.saturating_sub(youngest);
        GapStep::Stop(owed.min(left).max(LAST_DRAIN.min(self.drain)))
    }
}

#[cfg(test)]
mod tests {
    use filegrid_journal::sim::Random;

    use super::*;

    const DRAIN: Duration = Duration::from_secs(30);
    const TICK: Duration = Duration::from_millis(50);

    /// Result of a search.
    struct Outcome {
        /// Time at which the group has stopped; `None` if it still serves after ten minutes.
        stopped_at: Option<Duration>,
        longest_hold: Duration,
        /// Whole lengths of the transfers that were cut off.
        broken: Vec<Duration>,
    }

    /// Plays a search. `arrive` returns the length of a transfer that a client wants to begin.
    fn play(may_interrupt: bool, mut arrive: impl FnMut(Duration) -> Option<Duration>) -> Outcome {
        const WARM_UP: Duration = Duration::from_secs(10);
        let (mut search, mut step) = (GapSearch::new(DRAIN, may_interrupt), GapStep::Serve);
        let (mut running, mut hold, mut longest_hold) = (Vec::new(), Duration::ZERO, Duration::ZERO);
        for now in (0..12_000).map(|tick| TICK * tick) {
            running.retain(|(begun, length)| *begun + *length > now);
            running.extend(
                arrive(now)
                    .filter(|_| step == GapStep::Serve)
                    .map(|length| (now, length)),
            );
            let Some(searched) = now.checked_sub(WARM_UP) else {
                continue;
            };
            let ages = running.iter().map(|(begun, _)| now.saturating_sub(*begun));
            let uses = ages.map(|age| RunningUse {
                age,
                transfer_age: age,
            });
            step = search.step(searched, &Vec::from_iter(uses));
            hold = if step == GapStep::Serve {
                Duration::ZERO
            } else {
                hold + TICK
            };
            longest_hold = longest_hold.max(hold);
            if let GapStep::Stop(drain) = step {
                running.retain(|(begun, length)| *begun + *length > now + drain);
                return Outcome {
                    stopped_at: Some(searched),
                    longest_hold,
                    broken: running.iter().map(|(_, length)| *length).collect(),
                };
            }
        }
        Outcome {
            stopped_at: None,
            longest_hold,
            broken: Vec::new(),
        }
    }

    fn random_transfers(seed: u64) -> impl FnMut(Duration) -> Option<Duration> {
        let mut random = Random::new(seed);
        let (rarity, longest_ms) = (1 + random.below(200), 1 << (6 + random.below(11)));
        move |_| (random.below(rarity) == 0).then(|| Duration::from_millis(1 + random.below(longest_ms)))
    }

    #[test]
    fn an_urgent_change_ends_in_time_and_breaks_no_short_transfer() {
        for seed in 0..300 {
            let outcome = play(true, random_transfers(seed));
            assert!(
                outcome.broken.iter().all(|length| *length >= DRAIN),
                "seed {seed}"
            );
            assert!(
                outcome.stopped_at.unwrap() <= DRAIN * 5 / 3 + MOVE_QUIET,
                "seed {seed}"
            );
        }
    }

    #[test]
    fn a_patient_change_breaks_nothing_and_holds_clients_only_briefly() {
        for seed in 0..40 {
            let outcome = play(false, random_transfers(seed));
            assert!(outcome.broken.is_empty(), "seed {seed}");
            assert!(
                outcome.longest_hold <= MOVE_DRAIN_MAX + MOVE_QUIET + TICK,
                "seed {seed}"
            );
        }
    }

    #[test]
    fn an_endless_transfer_holds_others_for_a_third_of_the_drain() {
        let endless = |now: Duration| now.is_zero().then_some(Duration::from_secs(3600));
        let outcome = play(true, endless);
        assert_eq!(
            (outcome.stopped_at, outcome.longest_hold),
            (Some(DRAIN), DRAIN / 3 + TICK)
        );
        assert_eq!(play(false, endless).stopped_at, None);
    }

    #[test]
    fn an_old_session_may_finish_its_present_transfer() {
        let mut search = GapSearch::new(DRAIN, true);
        let busy = [RunningUse {
            age: Duration::from_secs(3600),
            transfer_age: Duration::from_secs(1),
        }];
        assert_eq!(search.step(DRAIN * 2 / 3, &busy), GapStep::Hold);
        assert_eq!(search.step(DRAIN, &busy), GapStep::Stop(DRAIN * 2 / 3));
    }
}
