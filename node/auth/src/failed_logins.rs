//! Backoff after failed logins, which slows down guessing.
//!
//! Failures are counted for each pair of client address and key, so that others cannot lock a user out. They
//! are also counted for each address over all keys, which slows down clients that try one secret with many
//! keys. A key is a hash of the login's name.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use filegrid_common::backoff::Backoff;

/// Failures with one key that cause no waiting time.
const FREE_FAILURES: u32 = 5;
/// Longest waiting time, in seconds.
const WAIT_MAX_S: u64 = 300;
/// Waiting times after the failures beyond the free ones.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(WAIT_MAX_S));
/// Failures of an address over all keys that cause no waiting time: an office may share one address.
const ADDRESS_FREE_FAILURES: u64 = 100;
/// Time after which one failure of an address expires, in seconds: beyond the limit, the waiting time.
const ADDRESS_PACE_S: u64 = 10;
/// Maximum number of entries in each map.
///
/// When it is reached, expired entries are dropped, or all if that is not enough. Floods from many addresses
/// are left to the connection limits.
const ENTRIES_MAX_COUNT: usize = 100_000;

#[derive(Debug, Clone, Copy)]
struct Failures {
    count: u32,
    until_s: u64,
}

/// Counters of failed logins, by address and key.
#[derive(Debug, Default)]
pub(super) struct FailedLogins {
    counts: HashMap<(IpAddr, u64), Failures>,
    /// Time at which all failures of an address have expired, in Unix seconds.
    addresses: HashMap<IpAddr, u64>,
}

impl FailedLogins {
    /// Returns the time that an address has to wait before it may try a key; `None` if it may try now.
    pub(super) fn wait(&self, at: (IpAddr, u64), now_s: u64) -> Option<Duration> {
        let key_until_s = self.counts.get(&at).map_or(0, |failures| failures.until_s);
        let forgotten_s = self.addresses.get(&at.0).copied().unwrap_or(0);
        let address_until_s = forgotten_s.saturating_sub((ADDRESS_FREE_FAILURES - 1) * ADDRESS_PACE_S);
        let until_s = key_until_s.max(address_until_s);
        (until_s > now_s).then(|| Duration::from_secs(until_s - now_s))
    }

    /// Returns how often an address may fail with a key before it has to wait, at least 1.
    pub(super) fn left(&self, at: (IpAddr, u64)) -> u32 {
        let count = self.counts.get(&at).map_or(0, |failures| failures.count);
        FREE_FAILURES.saturating_sub(count).max(1)
    }

    /// Counts a failed login.
    pub(super) fn count_failure(&mut self, at: (IpAddr, u64), now_s: u64) {
        if self.counts.len() >= ENTRIES_MAX_COUNT {
            self.counts
                .retain(|_, failures| failures.until_s + WAIT_MAX_S > now_s);
            if self.counts.len() >= ENTRIES_MAX_COUNT {
                self.counts.clear();
            }
        }
        if self.addresses.len() >= ENTRIES_MAX_COUNT {
            self.addresses.retain(|_, forgotten_s| *forgotten_s > now_s);
            if self.addresses.len() >= ENTRIES_MAX_COUNT {
                self.addresses.clear();
            }
        }
        let forgotten_s = self.addresses.entry(at.0).or_insert(0);
        *forgotten_s = (*forgotten_s).max(now_s) + ADDRESS_PACE_S;
        let entry = self.counts.entry(at).or_insert(Failures { count: 0, until_s: 0 });
        if entry.until_s + WAIT_MAX_S <= now_s && entry.until_s > 0 {
            entry.count = 0;
        }
        entry.count += 1;
        let over = entry.count.saturating_sub(FREE_FAILURES);
        let wait_s = BACKOFF.delay_after(over).as_secs();
        // Failures that other nodes report may be older than the last one.
        entry.until_s = entry.until_s.max(now_s + wait_s);
    }

    /// Resets the failures of an address with a key, after a successful login.
    ///
    /// Returns true if there were any. Failures with other keys still count.
    pub(super) fn succeeded(&mut self, at: (IpAddr, u64)) -> bool {
        self.counts.remove(&at).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_tries_many_keys_is_slowed_at_all_of_them() {
        let mut failed = FailedLogins::default();
        let address = |text: &str| text.parse::<IpAddr>().unwrap();
        let (guesser, other) = (address("192.0.2.1"), address("192.0.2.2"));
        for key in 0..ADDRESS_FREE_FAILURES {
            assert_eq!(failed.wait((guesser, key), 1000), None);
            failed.count_failure((guesser, key), 1000);
        }
        // A successful login with one key must not reset the others.
        assert!(failed.succeeded((guesser, 0)));
        let pace = Duration::from_secs(ADDRESS_PACE_S);
        let (new, newer) = (1 << 40, 1 << 41);
        assert_eq!(failed.wait((guesser, new), 1000), Some(pace));
        assert_eq!(failed.wait((other, new), 1000), None);
        let next = 1000 + ADDRESS_PACE_S;
        assert_eq!(failed.wait((guesser, new), next), None);
        failed.count_failure((guesser, new), next);
        assert_eq!(failed.wait((guesser, newer), next), Some(pace));
    }

    #[test]
    fn failures_wait_longer_each_and_an_old_one_shortens_nothing() {
        let mut failed = FailedLogins::default();
        let at = (IpAddr::from([192, 0, 2, 1]), 7);
        for count in 0..FREE_FAILURES {
            assert_eq!(failed.left(at), FREE_FAILURES - count);
            failed.count_failure(at, 1000);
        }
        assert_eq!((failed.left(at), failed.wait(at, 1000)), (1, None));
        failed.count_failure(at, 1000);
        assert_eq!(failed.wait(at, 1000), Some(Duration::from_secs(2)));
        failed.count_failure(at, 900);
        assert_eq!(failed.wait(at, 1000), Some(Duration::from_secs(2)));
        assert_eq!(failed.wait(at, 1002), None);
    }

    #[test]
    fn counts_of_addresses_are_bounded() {
        let mut failed = FailedLogins::default();
        for number in 0..=u32::try_from(ENTRIES_MAX_COUNT).unwrap() {
            failed.count_failure((std::net::Ipv4Addr::from_bits(number).into(), 1), 1000);
        }
        assert!(failed.addresses.len() <= ENTRIES_MAX_COUNT && failed.counts.len() <= ENTRIES_MAX_COUNT);
    }
}
