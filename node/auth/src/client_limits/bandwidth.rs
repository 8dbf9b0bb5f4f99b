//! Bandwidth of transfers: each takes turns with the others of its account and association.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use filegrid_base::error::Error;
use filegrid_base::rate_limit::RateLimit;
use filegrid_base::{clock, uring};
use filegrid_common::registry::Limits;
use parking_lot::Mutex;

use super::{ClientLimits, LimitOwner, LimitedUser};
use crate::UserLimits;

/// Turns in a second that use up a rate.
///
/// Few cost no CPU time, and many let each transfer progress steadily.
const TURNS_PER_SECOND: u64 = 40;
/// Fewest bytes of a turn.
const TURN_MIN_BYTES: u64 = 1 << 10;
/// Most bytes of a turn.
const TURN_MAX_BYTES: u64 = 1 << 20;
/// Bytes of the first turn.
///
/// Later ones are as long as the transfer was before, so that small files reserve little.
const FIRST_TURN_BYTES: u64 = 4 << 10;
/// Longest pause before the limits are read again.
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// Smallest number of rates whose idle ones are removed.
const RATES_MIN_COUNT: usize = 16;

/// Direction of a transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Direction {
    /// From the client.
    Upload,
    /// To the client.
    Download,
}

impl Direction {
    /// Returns the direction in which an HTTP request transfers files; `None` if it transfers none.
    ///
    /// `operation` is the name of the request in the access log.
    #[must_use]
    pub fn of_request(operation: &str, method: &str) -> Option<Self> {
        match operation {
            "upload" if matches!(method, "POST" | "PUT" | "PATCH") => Some(Self::Upload),
            "download" if method != "HEAD" => Some(Self::Download),
            _ => None,
        }
    }

    fn rate_in(self, limits: &Limits) -> Option<u64> {
        match self {
            Self::Upload => limits.upload_bytes_per_second,
            Self::Download => limits.download_bytes_per_second,
        }
    }
}

/// Rates that transfers have used, by their owner, direction and bytes per second.
#[derive(Debug, Default)]
pub(super) struct SharedRates(Mutex<HashMap<(LimitOwner, Direction, u64), Arc<RateLimit>>>);

impl SharedRates {
    /// Returns the rate that all transfers of an owner share in one direction.
    fn get(
        &self,
        owner: LimitOwner,
        direction: Direction,
        bytes_per_second: u64,
        now: Instant,
    ) -> Arc<RateLimit> {
        let mut rates = self.0.lock();
        // A thread that still has an old limit must not replace the new one.
        let key = (owner, direction, bytes_per_second);
        if let Some(known) = rates.get(&key) {
            return Arc::clone(known);
        }
        if rates.len() == rates.capacity() {
            // A rate without transfers must stay until its time has come, or many small files would pass the limit.
            rates.retain(|_, rate| Arc::strong_count(rate) > 1 || !rate.is_idle(now));
            let more = rates.len().max(RATES_MIN_COUNT);
            rates.reserve(more);
        }
        let rate = Arc::new(RateLimit::new(bytes_per_second, now));
        rates.insert(key, Arc::clone(&rate));
        rate
    }
}

/// Result of asking for a turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Turn {
    /// Some bytes may be transferred now.
    Now(u64),
    /// The turn comes after a pause.
    After(Duration),
}

/// Turns of one transfer at a rate.
#[derive(Debug)]
struct Turns {
    rate: Arc<RateLimit>,
    /// Bytes of the turn that are not transferred yet.
    reserved: u64,
    /// Begin of the turn.
    begins_at: Instant,
    /// Bytes of earlier turns.
    transferred: u64,
}

impl Turns {
    fn new(rate: Arc<RateLimit>, now: Instant) -> Self {
        Self {
            rate,
            reserved: 0,
            begins_at: now,
            transferred: 0,
        }
    }

    /// Returns the present turn, or the next one if that has no bytes left.
    fn next(&mut self, now: Instant) -> Turn {
        if self.reserved == 0 {
            let whole = self.rate.bytes_per_second() / TURNS_PER_SECOND;
            let whole = whole.clamp(TURN_MIN_BYTES, TURN_MAX_BYTES);
            self.reserved = whole.min(FIRST_TURN_BYTES + self.transferred);
            self.begins_at = self.rate.reserve(self.reserved, now);
        }
        match self.begins_at.checked_duration_since(now) {
            Some(pause) if !pause.is_zero() => Turn::After(pause),
            _ => Turn::Now(self.reserved),
        }
    }

    fn count(&mut self, bytes: u64) {
        self.reserved = self.reserved.saturating_sub(bytes);
        self.transferred = self.transferred.saturating_add(bytes);
    }
}

impl Drop for Turns {
    fn drop(&mut self) {
        self.rate.give_back(self.reserved);
    }
}

/// Transfers of a request or session in one direction, which wait for their share of the bandwidth.
///
/// The wait counts for no timeout of the connection.
pub struct Throttle {
    limits: Rc<ClientLimits>,
    user: LimitedUser,
    direction: Direction,
    /// Version of the registry whose limits apply.
    version: Cell<u64>,
    is_limited: Cell<bool>,
    /// Turns at the rate of the account, and then of the association. Empty if neither is limited.
    turns: RefCell<Vec<Turns>>,
}

impl Throttle {
    /// Begins transfers with the limits of a version of the registry.
    pub(super) fn new(
        limits: Rc<ClientLimits>,
        user: LimitedUser,
        direction: Direction,
        (version, present): (u64, &UserLimits),
    ) -> Self {
        let throttle = Self {
            limits,
            user,
            direction,
            version: Cell::new(version),
            is_limited: Cell::new(false),
            turns: RefCell::default(),
        };
        throttle.apply(present);
        throttle
    }

    /// Returns the number of bytes, at most `max`, that may be transferred now.
    ///
    /// Waits for the turn if necessary. The caller reports them by [`Throttle::count`].
    ///
    /// # Errors
    ///
    /// Those of `check`, which runs first and after each pause.
    pub async fn admit(&self, max: u64, check: impl Fn() -> Result<(), Error>) -> Result<u64, Error> {
        loop {
            check()?;
            if self.is_free() {
                return Ok(max);
            }
            self.read_limits();
            match self.next_turn(clock::monotonic()) {
                Turn::Now(bytes) => return Ok(bytes.min(max)),
                Turn::After(pause) => wait(pause).await,
            }
        }
    }

    /// Counts transferred bytes.
    pub fn count(&self, bytes: u64) {
        if self.is_limited.get() {
            self.turns
                .borrow_mut()
                .iter_mut()
                .for_each(|turns| turns.count(bytes));
        }
    }

    /// Returns true if the transfer need not wait: neither is it limited, nor has the registry changed.
    fn is_free(&self) -> bool {
        !self.is_limited.get() && self.version.get() == self.limits.registry.version()
    }

    fn next_turn(&self, now: Instant) -> Turn {
        let mut bytes = u64::MAX;
        for turns in self.turns.borrow_mut().iter_mut() {
            match turns.next(now) {
                Turn::Now(left) => bytes = bytes.min(left),
                // Time at the rate of the association is reserved only when the account has its turn.
                later @ Turn::After(_) => return later,
            }
        }
        Turn::Now(bytes)
    }

    /// Applies the present limits if the registry has changed.
    fn read_limits(&self) {
        let version = self.limits.registry.version();
        if self.version.replace(version) != version {
            self.apply(&self.limits.limits_of(&self.user));
        }
    }

    fn apply(&self, limits: &UserLimits) {
        let of_account = limits.account.as_ref();
        let of_account = of_account.and_then(|limits| self.direction.rate_in(limits));
        let of_association = self.direction.rate_in(&limits.association);
        let rates = [
            self.user.account_owner().zip(of_account),
            Some(self.user.association_owner()).zip(of_association),
        ];
        let shared = &self.limits.usage.rates;
        let rates = rates.into_iter().flatten();
        let rates: Vec<_> = rates
            .map(|(owner, rate)| shared.get(owner, self.direction, rate, clock::monotonic()))
            .collect();
        let mut turns = self.turns.borrow_mut();
        let is_known = |(turns, rate): (&Turns, &Arc<RateLimit>)| Arc::ptr_eq(&turns.rate, rate);
        // The registry changes often. A transfer whose rates stay the same must not lose its turn.
        if turns.len() != rates.len() || !turns.iter().zip(&rates).all(is_known) {
            let rates = rates.into_iter();
            *turns = rates.map(|rate| Turns::new(rate, clock::monotonic())).collect();
        }
        self.is_limited.set(!turns.is_empty());
    }
}

/// Waits for a turn, but not longer than the limits may stay unread.
async fn wait(pause: Duration) {
    // On the heap, since few transfers need it.
    Box::pin(uring::sleep(pause.min(PAUSE_MAX))).await;
}

#[cfg(test)]
mod tests {
    use filegrid_tree::AssociationId;

    use super::*;

    /// Transfer in a simulation: the time of its next step, and the bytes that a step transfers at most.
    struct Transfer {
        at: Instant,
        step_bytes: u64,
        turns: Vec<Turns>,
    }

    impl Transfer {
        fn new(rates: &[&Arc<RateLimit>], at: Instant, step_bytes: u64) -> Self {
            Self {
                at,
                step_bytes,
                turns: rates
                    .iter()
                    .map(|rate| Turns::new(Arc::clone(rate), at))
                    .collect(),
            }
        }

        fn step(&mut self) {
            let mut bytes = self.step_bytes;
            for turns in &mut self.turns {
                match turns.next(self.at) {
                    Turn::Now(left) => bytes = bytes.min(left),
                    Turn::After(pause) => {
                        // Timers fire late.
                        self.at += pause + Duration::from_millis(1);
                        return;
                    }
                }
            }
            self.turns.iter_mut().for_each(|turns| turns.count(bytes));
        }
    }

    /// Runs transfers until a time, and returns the kilobytes that each has transferred.
    fn simulate(transfers: &mut [Transfer], end: Instant) -> Vec<u64> {
        while let Some(next) = transfers.iter_mut().min_by_key(|transfer| transfer.at)
            && next.at < end
        {
            next.step();
        }
        let bytes = transfers.iter().map(|transfer| transfer.turns[0].transferred);
        bytes.map(|bytes| bytes / 1000).collect()
    }

    fn is_near(value: u64, expected: u64) -> bool {
        value.abs_diff(expected) * 20 <= expected
    }

    #[test]
    fn transfers_get_equal_shares_whatever_the_size_of_their_steps() {
        let start = clock::monotonic();
        for bytes_per_second in [100_000, 10_000_000, 100_000_000] {
            let rate = Arc::new(RateLimit::new(bytes_per_second, start));
            let steps = [1400, 16_384, 262_144, 1 << 20];
            let mut transfers = steps.map(|bytes| Transfer::new(&[&rate], start, bytes));
            let shares = simulate(&mut transfers, start + Duration::from_secs(10));
            let expected = bytes_per_second / 1000 * 10 / 4;
            assert!(
                shares.iter().all(|share| is_near(*share, expected)),
                "{bytes_per_second}: {shares:?}"
            );
        }
    }

    #[test]
    fn a_limited_account_leaves_the_rest_to_others_of_its_association() {
        let start = clock::monotonic();
        let association = Arc::new(RateLimit::new(1_000_000, start));
        let account = Arc::new(RateLimit::new(100_000, start));
        let mut transfers = [
            Transfer::new(&[&account, &association], start, 65_536),
            Transfer::new(&[&account, &association], start, 65_536),
            Transfer::new(&[&association], start, 65_536),
        ];
        let shares = simulate(&mut transfers, start + Duration::from_secs(10));
        for (share, expected) in shares.iter().zip([500, 500, 9000]) {
            assert!(is_near(*share, expected), "{shares:?}");
        }
    }

    #[test]
    fn small_files_one_after_the_other_share_the_rate_too() {
        let start = clock::monotonic();
        let rates = SharedRates::default();
        let (mut at, mut files) = (start, 0);
        while at < start + Duration::from_secs(10) {
            // No transfer uses the rate between two files.
            let mut turns = Turns::new(
                rates.get(
                    (AssociationId::from_bytes([1; 16]), None),
                    Direction::Upload,
                    100_000,
                    at,
                ),
                at,
            );
            while let Turn::After(pause) = turns.next(at) {
                at += pause;
            }
            turns.count(1000);
            files += 1;
        }
        assert!(is_near(files, 1000), "{files}");
    }

    #[test]
    fn idle_rates_are_forgotten() {
        let rates = SharedRates::default();
        let start = clock::monotonic();
        for number in 0..10_000 {
            let now = start + Duration::from_millis(number);
            let rate = rates.get(
                (AssociationId::from_bytes([1; 16]), Some(number)),
                Direction::Download,
                1_000_000,
                now,
            );
            // Reserves 100 milliseconds.
            assert_eq!(rate.reserve(100_000, now), now);
        }
        assert!(rates.0.lock().len() < 1000);
    }
}
