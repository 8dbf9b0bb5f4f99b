//! Decides what a webhook does next: send, read further events, or wait.
//!
//! Pure: time and randomness come from outside.
//!
//! - A failed delivery is repeated after growing times, for three days.
//! - Several failures in a row pause the whole webhook, so that a dead receiver costs next to nothing. Its events stay
//!   in the store meanwhile. The first success then brings all retries forward.
//! - Requests in flight start with one, and double with each success. So receivers that are dead never hold many.
//! - New events and retries take turns: a few events that always fail delay no others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use filegrid_common::backoff::Backoff;

const SECOND_MS: i64 = 1000;
const MINUTE_MS: i64 = 60 * SECOND_MS;
const HOUR_MS: i64 = 60 * MINUTE_MS;

/// Times between the attempts of a delivery.
const RETRY_PAUSES_MS: [i64; 9] = [
    5 * SECOND_MS,
    5 * MINUTE_MS,
    30 * MINUTE_MS,
    2 * HOUR_MS,
    5 * HOUR_MS,
    10 * HOUR_MS,
    14 * HOUR_MS,
    20 * HOUR_MS,
    20 * HOUR_MS,
];
/// Time from the first attempt to the last possible one, part of the API contract.
pub(super) const RETRIES_MS: i64 = 3 * 24 * HOUR_MS;
/// Time before the end of [`RETRIES_MS`] in which a failure is final.
const LAST_RETRY_MS: i64 = HOUR_MS;
/// Requests of one webhook in flight: enough for some thousand events a second to a near receiver.
const ACTIVE_MAX_COUNT: usize = 8;
/// Unfinished deliveries of one webhook. Beyond, further events stay unread in the store.
const UNFINISHED_MAX_COUNT: usize = 5000;
/// Failures in a row that pause the webhook.
const PAUSE_AFTER_COUNT: u32 = 3;
/// Pauses of a failing webhook.
///
/// The longest is also the longest time until a receiver that works again gets events.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(300));
/// Shortest time between two successes that bring retries forward, as some events may fail each time.
const RECOVERY_INTERVAL_MS: i64 = MINUTE_MS;

/// Returns the time of the next attempt, or `None` if the delivery has failed for good.
///
/// `failures` counts the failed attempts. `jitter` is a random number that spreads retries over a tenth of the pause.
/// `wait_ms` is the time that the receiver has requested.
pub(super) fn retry_at(
    first_ms: i64,
    now_ms: i64,
    failures: usize,
    wait_ms: Option<i64>,
    jitter: u16,
) -> Option<i64> {
    let end_ms = first_ms.saturating_add(RETRIES_MS);
    if now_ms >= end_ms - LAST_RETRY_MS {
        return None;
    }
    let at = failures.saturating_sub(1);
    let pause_ms = RETRY_PAUSES_MS.get(at).or(RETRY_PAUSES_MS.last()).copied();
    let pause_ms = spread(pause_ms.unwrap_or(HOUR_MS), jitter).max(wait_ms.unwrap_or(0));
    Some(now_ms.saturating_add(pause_ms).min(end_ms))
}

fn spread(pause_ms: i64, jitter: u16) -> i64 {
    pause_ms + pause_ms / 10 * i64::from(jitter) / i64::from(u16::MAX)
}

/// Next step of a webhook.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NextStep {
    /// Send this delivery. It is in flight from now on.
    Send(u64),
    /// Read at most so many further events.
    Read(usize),
    /// Do nothing before this time, unless something happens.
    WaitUntil(i64),
    /// Do nothing until something happens.
    Wait,
}

/// State of a delivery that is neither delivered nor failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Turn {
    /// It had no attempt yet.
    New,
    /// Its next attempt is at this time.
    At(i64),
    /// A request is in flight.
    Active,
}

/// Unfinished deliveries of a webhook, by their numbers.
#[derive(Debug)]
pub(super) struct Schedule {
    is_ordered: bool,
    deliveries: BTreeMap<u64, Turn>,
    new: BTreeSet<u64>,
    /// Deliveries with their times.
    retries: BTreeSet<(i64, u64)>,
    active_count: usize,
    active_max_count: usize,
    /// True if the store may have events that were not read.
    has_unread: bool,
    /// True if there is room for the deliveries of further events.
    has_room: bool,
    /// True if a retry comes before further events.
    is_turn_of_retry: bool,
    /// Failures since the last success.
    failures: u32,
    backoff: Backoff,
    paused_until_ms: i64,
    recovered_ms: i64,
}

impl Schedule {
    /// Creates the schedule of a webhook with deliveries from before. They are due at once.
    pub(super) fn new(is_ordered: bool, unfinished: impl IntoIterator<Item = u64>) -> Self {
        let retries: BTreeSet<_> = unfinished.into_iter().map(|number| (0, number)).collect();
        Self {
            is_ordered,
            deliveries: retries.iter().map(|(_, number)| (*number, Turn::At(0))).collect(),
            new: BTreeSet::new(),
            retries,
            active_count: 0,
            active_max_count: 1,
            has_unread: true,
            has_room: true,
            is_turn_of_retry: true,
            failures: 0,
            backoff: BACKOFF,
            paused_until_ms: 0,
            recovered_ms: 0,
        }
    }

    /// Sets if a delivery waits until all earlier ones are finished.
    pub(super) fn set_ordered(&mut self, is_ordered: bool) {
        self.is_ordered = is_ordered;
    }

    /// Notes if the store may have events that were not read.
    pub(super) fn set_unread(&mut self, has_unread: bool) {
        self.has_unread = has_unread;
    }

    /// Returns true if the store may have events that were not read.
    pub(super) fn has_unread(&self) -> bool {
        self.has_unread
    }

    /// Notes if there is room for the deliveries of further events.
    pub(super) fn set_room(&mut self, has_room: bool) {
        self.has_room = has_room;
    }

    /// Returns true if all events were read and delivered, as far as is known.
    pub(super) fn is_idle(&self) -> bool {
        self.deliveries.is_empty() && !self.has_unread
    }

    /// Returns the number of unfinished deliveries.
    pub(super) fn unfinished_count(&self) -> usize {
        self.deliveries.len()
    }

    /// Returns the number of the oldest unfinished delivery.
    pub(super) fn oldest(&self) -> Option<u64> {
        self.deliveries.keys().next().copied()
    }

    /// Returns the delivery that delays all later ones, because it must succeed or fail first.
    pub(super) fn delayed_by(&self) -> Option<u64> {
        self.oldest().filter(|_| self.is_ordered && self.failures > 0)
    }

    /// Returns true if a delivery is neither delivered nor failed.
    pub(super) fn has(&self, number: u64) -> bool {
        self.deliveries.contains_key(&number)
    }

    /// Returns true if a request of a delivery is in flight.
    pub(super) fn is_active(&self, number: u64) -> bool {
        self.deliveries.get(&number) == Some(&Turn::Active)
    }

    /// Adds the delivery of an event that was read.
    pub(super) fn add(&mut self, number: u64) {
        self.set(number, Some(Turn::New));
    }

    /// Makes an attempt of a delivery due, also of a finished one, and ends a pause.
    pub(super) fn retry_now(&mut self, number: u64) {
        if !self.is_active(number) {
            self.set(number, Some(Turn::At(0)));
        }
        self.is_turn_of_retry = true;
        self.paused_until_ms = 0;
    }

    /// Makes all retries due, and ends a pause: the receiver works again, or may do so.
    pub(super) fn resume(&mut self) {
        self.make_all_due();
        self.failures = 0;
        self.backoff.reset();
        self.paused_until_ms = 0;
        self.recovered_ms = 0;
    }

    fn make_all_due(&mut self) {
        for (_, number) in std::mem::take(&mut self.retries) {
            self.set(number, Some(Turn::At(0)));
        }
    }

    /// Waits before the next step, after an error of the node itself.
    pub(super) fn pause_until(&mut self, time_ms: i64) {
        self.paused_until_ms = self.paused_until_ms.max(time_ms);
    }

    /// Returns the next step.
    pub(super) fn next(&mut self, now_ms: i64) -> NextStep {
        let max_count = if self.is_ordered { 1 } else { self.active_max_count };
        if self.active_count >= max_count {
            return NextStep::Wait;
        }
        if now_ms < self.paused_until_ms {
            return NextStep::WaitUntil(self.paused_until_ms);
        }
        let unfinished_max_count = if self.is_ordered { 1 } else { UNFINISHED_MAX_COUNT };
        let can_read = self.has_unread && self.has_room && self.deliveries.len() < unfinished_max_count;
        match self.first_waiting() {
            Some((time_ms, number))
                if time_ms <= now_ms && (self.is_turn_of_retry || !can_read || !self.new.is_empty()) =>
            {
                self.is_turn_of_retry &= self.new.contains(&number);
                self.set(number, Some(Turn::Active));
                NextStep::Send(number)
            }
            _ if can_read => {
                self.is_turn_of_retry = true;
                NextStep::Read(max_count - self.active_count)
            }
            Some((time_ms, _)) => NextStep::WaitUntil(time_ms),
            None => NextStep::Wait,
        }
    }

    /// Returns the delivery without a request in flight that comes first, with its time.
    fn first_waiting(&self) -> Option<(i64, u64)> {
        if self.is_ordered {
            let (number, turn) = self.deliveries.first_key_value()?;
            return Some(match turn {
                Turn::At(time_ms) => (*time_ms, *number),
                Turn::New | Turn::Active => (0, *number),
            });
        }
        let new = self.new.first().map(|number| (0, *number));
        new.or_else(|| self.retries.first().copied())
    }

    /// Postpones a delivery in flight that was not sent.
    pub(super) fn postpone(&mut self, number: u64, time_ms: i64) {
        self.set(number, Some(Turn::At(time_ms)));
    }

    /// Removes a delivery.
    pub(super) fn remove(&mut self, number: u64) {
        self.set(number, None);
    }

    /// Notes a success.
    pub(super) fn succeeded(&mut self, number: u64, now_ms: i64) {
        self.set(number, None);
        let was_paused = self.failures >= PAUSE_AFTER_COUNT;
        if was_paused && now_ms.saturating_sub(self.recovered_ms) >= RECOVERY_INTERVAL_MS {
            self.recovered_ms = now_ms;
            self.make_all_due();
        }
        self.failures = 0;
        self.backoff.reset();
        self.active_max_count = (2 * self.active_max_count).min(ACTIVE_MAX_COUNT);
    }

    /// Notes a failure. The next attempt is at `retry_ms`, or never.
    ///
    /// `wait_ms` is the time that the receiver has requested.
    pub(super) fn failed(
        &mut self,
        number: u64,
        now_ms: i64,
        retry_ms: Option<i64>,
        wait_ms: Option<i64>,
        jitter: u16,
    ) {
        self.set(number, retry_ms.map(Turn::At));
        self.active_max_count = 1;
        self.failures = self.failures.saturating_add(1);
        // Requests that were in flight when the pause began do not extend it.
        if self.failures >= PAUSE_AFTER_COUNT && now_ms >= self.paused_until_ms {
            let pause_ms = i64::try_from(self.backoff.next_delay().as_millis()).unwrap_or(HOUR_MS);
            self.pause_until(now_ms + spread(pause_ms, jitter));
        }
        if let Some(wait_ms) = wait_ms {
            self.pause_until(now_ms.saturating_add(wait_ms.min(RETRIES_MS)));
        }
    }

    /// Changes the state of a delivery; `None` removes it.
    fn set(&mut self, number: u64, turn: Option<Turn>) {
        let old = match turn {
            Some(turn) => self.deliveries.insert(number, turn),
            None => self.deliveries.remove(&number),
        };
        match old {
            Some(Turn::New) => drop(self.new.remove(&number)),
            Some(Turn::At(time_ms)) => drop(self.retries.remove(&(time_ms, number))),
            Some(Turn::Active) => self.active_count -= 1,
            None => {}
        }
        match turn {
            Some(Turn::New) => drop(self.new.insert(number)),
            Some(Turn::At(time_ms)) => drop(self.retries.insert((time_ms, number))),
            Some(Turn::Active) => self.active_count += 1,
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 1_000_000_000_000;

    /// Reads events as long as the schedule wants them, and returns the deliveries that it sends.
    fn send_all(schedule: &mut Schedule, next: &mut u64, now_ms: i64) -> Vec<u64> {
        let mut sent = Vec::new();
        loop {
            match schedule.next(now_ms) {
                NextStep::Send(number) => sent.push(number),
                NextStep::Read(count) => {
                    for _ in 0..count {
                        schedule.add(*next);
                        *next += 1;
                    }
                }
                NextStep::Wait | NextStep::WaitUntil(_) => return sent,
            }
        }
    }

    #[test]
    fn retries_take_three_days() {
        for jitter in [0, u16::MAX] {
            let (mut now_ms, mut failures) = (NOW_MS, 1);
            while let Some(next_ms) = retry_at(NOW_MS, now_ms, failures, None, jitter) {
                assert!(next_ms >= now_ms + 5 * SECOND_MS);
                (now_ms, failures) = (next_ms, failures + 1);
            }
            let hours = (now_ms - NOW_MS) / HOUR_MS;
            assert!((71..=72).contains(&hours), "{hours}");
            assert_eq!(failures, 10);
        }
        let first_retry_ms = retry_at(NOW_MS, NOW_MS, 1, None, 0);
        assert_eq!(first_retry_ms, Some(NOW_MS + 5 * SECOND_MS));
    }

    #[test]
    fn retries_respect_the_time_of_the_receiver() {
        let retry_ms = |wait_ms| retry_at(NOW_MS, NOW_MS, 1, Some(wait_ms), 0).unwrap() - NOW_MS;
        assert_eq!(retry_ms(0), 5 * SECOND_MS);
        assert_eq!(retry_ms(HOUR_MS), HOUR_MS);
        assert_eq!(retry_ms(i64::MAX), RETRIES_MS);
    }

    #[test]
    fn requests_in_flight_double_with_each_success() {
        let (mut schedule, mut next) = (Schedule::new(false, []), 0);
        assert_eq!(send_all(&mut schedule, &mut next, NOW_MS), [0]);
        schedule.succeeded(0, NOW_MS);
        assert_eq!(send_all(&mut schedule, &mut next, NOW_MS), [1, 2]);
        schedule.succeeded(1, NOW_MS);
        assert_eq!(send_all(&mut schedule, &mut next, NOW_MS), [3, 4, 5]);
        for number in 2..6 {
            schedule.succeeded(number, NOW_MS);
        }
        assert_eq!(send_all(&mut schedule, &mut next, NOW_MS).len(), ACTIVE_MAX_COUNT);
        schedule.failed(6, NOW_MS, None, None, 0);
        assert!(send_all(&mut schedule, &mut next, NOW_MS).is_empty());
    }

    #[test]
    fn an_ordered_webhook_waits_for_the_oldest_delivery() {
        let mut schedule = Schedule::new(true, []);
        assert_eq!(schedule.next(NOW_MS), NextStep::Read(1));
        schedule.add(0);
        assert_eq!(schedule.next(NOW_MS), NextStep::Send(0));
        assert_eq!(schedule.next(NOW_MS), NextStep::Wait);
        schedule.failed(0, NOW_MS, Some(NOW_MS + 5000), None, 0);
        assert_eq!(schedule.delayed_by(), Some(0));
        assert_eq!(schedule.next(NOW_MS), NextStep::WaitUntil(NOW_MS + 5000));
        assert_eq!(schedule.next(NOW_MS + 5000), NextStep::Send(0));
        schedule.succeeded(0, NOW_MS);
        assert_eq!(schedule.delayed_by(), None);
        assert_eq!(schedule.next(NOW_MS), NextStep::Read(1));
    }

    #[test]
    fn a_dead_receiver_gets_few_requests_and_all_events_when_it_is_back() {
        let (mut schedule, mut next, mut now_ms) = (Schedule::new(false, []), 0, NOW_MS);
        let mut sent_count = 0;
        while now_ms < NOW_MS + 24 * HOUR_MS {
            for number in send_all(&mut schedule, &mut next, now_ms) {
                sent_count += 1;
                schedule.failed(number, now_ms, Some(now_ms + 30 * HOUR_MS), None, 0);
            }
            now_ms = match schedule.next(now_ms) {
                NextStep::WaitUntil(time_ms) => time_ms,
                _ => now_ms,
            };
        }
        assert!((200..400).contains(&sent_count), "{sent_count}");
        assert_eq!(schedule.unfinished_count(), sent_count);
        schedule.set_unread(false);
        schedule.retry_now(0);
        let mut delivered_count = 0;
        loop {
            let sent = send_all(&mut schedule, &mut next, now_ms);
            if sent.is_empty() {
                break;
            }
            for number in sent {
                schedule.succeeded(number, now_ms);
                delivered_count += 1;
            }
        }
        assert_eq!(delivered_count, sent_count);
    }

    #[test]
    fn events_that_always_fail_do_not_delay_others() {
        let (mut schedule, mut next) = (Schedule::new(false, 0..1000), 1000);
        let (mut now_ms, mut delivered_count) = (NOW_MS, 0);
        while now_ms < NOW_MS + MINUTE_MS {
            for number in send_all(&mut schedule, &mut next, now_ms) {
                if number < 1000 {
                    schedule.failed(number, now_ms, Some(now_ms + 5 * SECOND_MS), None, 0);
                } else {
                    schedule.succeeded(number, now_ms);
                    delivered_count += 1;
                }
            }
            now_ms += 10;
        }
        assert!(delivered_count > 1000, "{delivered_count}");
    }

    #[test]
    fn a_receiver_can_request_a_pause() {
        let mut schedule = Schedule::new(false, [0]);
        assert_eq!(schedule.next(NOW_MS), NextStep::Send(0));
        schedule.failed(0, NOW_MS, Some(NOW_MS + HOUR_MS), Some(HOUR_MS), 0);
        assert_eq!(schedule.next(NOW_MS), NextStep::WaitUntil(NOW_MS + HOUR_MS));
        schedule.retry_now(0);
        assert_eq!(schedule.next(NOW_MS), NextStep::Send(0));
    }

    #[test]
    fn unfinished_deliveries_are_limited() {
        let all = 0..UNFINISHED_MAX_COUNT as u64;
        let mut schedule = Schedule::new(false, all);
        assert_eq!(schedule.next(NOW_MS), NextStep::Send(0));
        schedule.failed(0, NOW_MS, Some(NOW_MS + HOUR_MS), None, 0);
        assert_eq!(schedule.next(NOW_MS), NextStep::Send(1));
        schedule.succeeded(1, NOW_MS);
        assert_eq!(schedule.next(NOW_MS), NextStep::Read(2));
        schedule.set_room(false);
        assert_eq!(schedule.next(NOW_MS), NextStep::Send(2));
    }
}
