//! Decides how far the wall clock is trusted. It reads no clock itself.
//!
//! While most members disagree, new data gets at least their time. A machine without a hardware clock starts with the
//! time of its shutdown, and its last trusted time agrees with that. The members' time applies from their first
//! replies, some seconds after the start.
//!
//! One member confirms no clock, but a majority of one still objects.

use std::fmt;
use std::time::Instant;

use super::TrustedTime;
use crate::limits::{CLOCK_LEAP_MAX_MS, CLOCK_LEAP_WAIT, MEMBER_CLOCK_DIFFERENCE_MAX_MS};

/// Members that must agree to confirm a clock. A single one may run on the same machine.
const CONFIRMING_MIN_COUNT: usize = 2;

/// Reason why the wall clock is not trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClockDoubt {
    /// It is far ahead of the last trusted time, as after a long downtime.
    Ahead,
    /// It is far behind the last trusted time.
    Behind,
    /// Most members have another time.
    Members,
}

impl fmt::Display for ClockDoubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ahead => {
                "the clock is far ahead of the last trusted time, so files age only by the running time; \
                 correct the clock, or run `filegridctl confirm-clock`"
            }
            Self::Behind => {
                "the clock is far behind the last trusted time, so removals by age wait; \
                 correct the clock, or run `filegridctl confirm-clock`"
            }
            Self::Members => {
                "the clock differs from that of most members, so removals by age wait, and tokens and links may \
                 expire too early or too late; synchronize the clocks"
            }
        })
    }
}

/// Both clocks at one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reading {
    pub wall_ms: i64,
    pub at: Instant,
}

impl Reading {
    /// Returns the time that this clock shows at a later moment, unless it is set meanwhile.
    fn continued_ms(self, at: Instant) -> i64 {
        let elapsed_ms = i64::try_from(at.duration_since(self.at).as_millis()).unwrap_or(i64::MAX);
        self.wall_ms.saturating_add(elapsed_ms)
    }
}

/// What is known about the wall clock.
#[derive(Debug)]
pub(super) struct Judge {
    /// Last trusted time, with the moment from which the running time counts.
    trusted: Reading,
    last: Reading,
    /// Moment of the last leap while this process ran.
    leaped: Option<Instant>,
    /// Time that most members have reached, while they disagree.
    members: Option<Reading>,
}

impl Judge {
    pub(super) fn new(stored_ms: Option<i64>, has_leaped: bool, now: Reading) -> Self {
        let wall_ms = stored_ms.unwrap_or(now.wall_ms);
        Self {
            trusted: Reading { wall_ms, ..now },
            last: now,
            leaped: has_leaped.then_some(now.at),
            members: None,
        }
    }

    /// Follows the wall clock if it is plausible, and returns the present moment.
    pub(super) fn observe(&mut self, now: Reading) -> TrustedTime {
        if self.last.continued_ms(now.at).abs_diff(now.wall_ms) > CLOCK_LEAP_MAX_MS {
            self.leaped = Some(now.at);
        }
        self.last = now;
        if self.doubt().is_none() {
            self.trusted = now;
        }
        let trusted_ms = self.trusted_ms();
        TrustedTime {
            // The last trusted time may be as wrong as the clock, as on a new machine.
            earliest_ms: if self.members.is_some() {
                0
            } else {
                trusted_ms.min(now.wall_ms)
            },
            latest_ms: self.witnessed_ms().max(now.wall_ms),
        }
    }

    /// Returns the last trusted time plus the running time up to the last reading.
    pub(super) fn trusted_ms(&self) -> i64 {
        self.trusted.continued_ms(self.last.at)
    }

    /// Returns the latest time of the other witnesses.
    ///
    /// The last trusted time misses a downtime, but members do not.
    fn witnessed_ms(&self) -> i64 {
        let members_ms = self.members.map(|members| members.continued_ms(self.last.at));
        self.trusted_ms().max(members_ms.unwrap_or(i64::MIN))
    }

    /// Returns the earliest time that new data may get until the next reading.
    pub(super) fn stamp_min_ms(&self) -> i64 {
        match self.doubt() {
            Some(_) => self.witnessed_ms(),
            None => self.trusted_ms().saturating_sub_unsigned(CLOCK_LEAP_MAX_MS),
        }
    }

    pub(super) fn doubt(&self) -> Option<ClockDoubt> {
        let (wall_ms, trusted_ms) = (self.last.wall_ms, self.trusted_ms());
        if self.members.is_some() {
            Some(ClockDoubt::Members)
        } else if wall_ms.abs_diff(trusted_ms) <= CLOCK_LEAP_MAX_MS {
            None
        } else if wall_ms > trusted_ms {
            Some(ClockDoubt::Ahead)
        } else {
            Some(ClockDoubt::Behind)
        }
    }

    /// Trusts the wall clock, unless most members disagree.
    pub(super) fn confirm(&mut self, now: Reading) -> Result<(), ClockDoubt> {
        self.observe(now);
        if self.members.is_some() {
            return Err(ClockDoubt::Members);
        }
        self.trusted = now;
        Ok(())
    }

    /// Returns true in the day after a leap of the running clock.
    pub(super) fn has_just_leaped(&self) -> bool {
        self.leaped
            .is_some_and(|at| self.last.at.duration_since(at) < CLOCK_LEAP_WAIT)
    }

    /// Returns true if the clock is far ahead, and no downtime explains that.
    pub(super) fn is_refuted_ahead(&self) -> bool {
        let is_ahead = self.last.wall_ms > self.trusted_ms().saturating_add_unsigned(CLOCK_LEAP_MAX_MS);
        is_ahead && (self.has_just_leaped() || self.members.is_some())
    }

    /// Notes that the kernel reports a synchronized clock.
    pub(super) fn hear_kernel(&mut self, now: Reading) {
        self.observe(now);
        // A time server that is wrong has the same effect on each machine, and somebody corrects it soon.
        if !self.has_just_leaped() && self.members.is_none() {
            self.trusted = now;
        }
    }

    /// Notes the differences to the clocks of the members. Without a majority, their last verdict stays.
    pub(super) fn hear_members(&mut self, now: Reading, offsets_ms: &[Option<i64>]) {
        let offsets = || offsets_ms.iter().flatten();
        let is_near = |offset: &&i64| offset.unsigned_abs() <= MEMBER_CLOCK_DIFFERENCE_MAX_MS;
        let (agreeing, majority) = (offsets().filter(is_near).count(), offsets_ms.len() / 2 + 1);
        if offsets().count() - agreeing >= majority {
            let mut sorted: Vec<_> = offsets().collect();
            sorted.sort_unstable();
            self.members = sorted.iter().nth_back(majority - 1).map(|offset| Reading {
                wall_ms: now.wall_ms.saturating_add(**offset),
                ..now
            });
        } else if agreeing >= majority {
            self.members = None;
            if agreeing >= CONFIRMING_MIN_COUNT {
                self.hear_kernel(now);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use filegrid_common::calendar::DAY_MS;
    use proptest::prelude::*;

    use super::*;

    const START_MS: i64 = 20_000 * DAY_MS;
    const YEAR_MS: i64 = 365 * DAY_MS;

    /// A machine whose wall clock differs from the true time by an offset.
    struct Machine {
        judge: Judge,
        begun: Instant,
        elapsed_ms: i64,
        offset_ms: i64,
    }

    impl Machine {
        /// Starts with a stored time that is right, and a clock that differs from it.
        fn start(offset_ms: i64) -> Self {
            let (wall_ms, at) = (START_MS + offset_ms, crate::clock::monotonic());
            Self {
                judge: Judge::new(Some(START_MS), false, Reading { wall_ms, at }),
                begun: at,
                elapsed_ms: 0,
                offset_ms,
            }
        }

        fn read(&self) -> Reading {
            Reading {
                wall_ms: START_MS + self.elapsed_ms + self.offset_ms,
                at: self.begun + Duration::from_millis(self.elapsed_ms.unsigned_abs()),
            }
        }

        fn pass(&mut self, time_ms: i64) -> TrustedTime {
            self.elapsed_ms += time_ms;
            self.judge.observe(self.read())
        }
    }

    #[test]
    fn a_long_downtime_counts_once_the_kernel_confirms_it() {
        let mut machine = Machine::start(30 * DAY_MS);
        assert_eq!(machine.pass(DAY_MS).earliest_ms, START_MS + DAY_MS);
        assert_eq!(machine.judge.doubt(), Some(ClockDoubt::Ahead));
        machine.judge.hear_kernel(machine.read());
        assert_eq!(machine.pass(0), TrustedTime::exactly(START_MS + 31 * DAY_MS));
    }

    #[test]
    fn after_a_leap_only_the_operator_need_not_wait_a_day() {
        for is_operator in [true, false] {
            let mut machine = Machine::start(0);
            machine.offset_ms = YEAR_MS;
            machine.judge.hear_kernel(machine.read());
            machine.judge.hear_members(machine.read(), &[Some(0); 3]);
            assert_eq!(machine.judge.doubt(), Some(ClockDoubt::Ahead));
            if is_operator {
                machine.judge.confirm(machine.read()).unwrap();
            } else {
                machine.pass(DAY_MS);
                machine.judge.hear_kernel(machine.read());
            }
            assert_eq!(machine.judge.doubt(), None);
        }
    }

    #[test]
    fn most_members_overrule_kernel_and_operator_and_one_confirms_nothing() {
        let mut machine = Machine::start(YEAR_MS);
        machine.judge.hear_members(machine.read(), &[Some(0)]);
        assert_eq!(machine.judge.doubt(), Some(ClockDoubt::Ahead));
        let offsets = [Some(0), Some(YEAR_MS), Some(YEAR_MS)];
        machine.judge.hear_members(machine.read(), &offsets);
        machine.judge.hear_members(machine.read(), &[Some(0), None, None]);
        machine.judge.hear_kernel(machine.read());
        assert_eq!(machine.judge.confirm(machine.read()), Err(ClockDoubt::Members));
        assert_eq!(machine.pass(0).earliest_ms, 0);
        machine
            .judge
            .hear_members(machine.read(), &[Some(0), Some(0), None]);
        assert_eq!(machine.judge.doubt(), None);
    }

    #[test]
    fn a_clock_that_has_missed_a_downtime_dates_new_data_by_most_members() {
        let mut machine = Machine::start(0);
        let offsets = [Some(10 * DAY_MS), Some(YEAR_MS), Some(0)];
        machine.judge.hear_members(machine.read(), &offsets);
        assert_eq!(machine.pass(1000).latest_ms, START_MS + 10 * DAY_MS + 1000);
        assert_eq!(machine.judge.stamp_min_ms(), START_MS + 10 * DAY_MS + 1000);
    }

    proptest! {
        #[test]
        fn the_true_time_stays_in_the_range_whatever_leaps_the_clock_makes(
            steps in proptest::collection::vec((-1000..1000_i64, 0..10 * DAY_MS), 1..30),
        ) {
            let mut machine = Machine::start(0);
            for (offset_days, time_ms) in steps {
                machine.offset_ms = offset_days * DAY_MS;
                let (now, true_ms) = (machine.pass(time_ms), START_MS + machine.elapsed_ms);
                prop_assert!((now.earliest_ms..=now.latest_ms).contains(&true_ms));
                prop_assert!(machine.judge.stamp_min_ms().max(machine.read().wall_ms) >= true_ms);
                prop_assert_eq!(machine.judge.doubt().is_none(), offset_days == 0);
            }
        }
    }
}
