//! Login throttle: delays or refuses logins of clients that have failed often.
//!
//! It limits how many logins of an address run at once, counts their results, and exchanges these with the
//! other nodes.

use std::collections::{HashMap, VecDeque};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use aws_lc_rs::digest;
use filegrid_base::client_network::network;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::credentials::LoginReport;
use futures::channel::oneshot;
use parking_lot::Mutex;

use super::failed_logins::FailedLogins;
use crate::limits::LOGIN_ATTEMPTS_UNSENT_MAX_COUNT;

/// Network of a client, and the hash of the login name that it tries.
type At = (IpAddr, u64);

/// Throttle for all logins of a node. Shared by all shards.
#[derive(Debug, Default)]
pub struct LoginThrottle {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    failed: FailedLogins,
    open: HashMap<At, Open>,
    /// Results that were not sent to other nodes yet; `None` if there are no other nodes.
    untold: Option<VecDeque<(At, u64, bool)>>,
}

/// Running logins of an address with one key.
#[derive(Debug, Default)]
struct Open {
    count: u32,
    waiting: Vec<oneshot::Sender<()>>,
}

/// Running login. If it is dropped without a result, it counts neither as failed nor as successful.
pub(super) struct LoginAttempt {
    guesses: Arc<LoginThrottle>,
    at: At,
}

impl LoginThrottle {
    /// Waits until an address may try a key.
    ///
    /// The number of concurrent attempts is limited to the number of failures that the address has left, so
    /// that parallel guesses gain nothing.
    ///
    /// # Errors
    ///
    /// [`Error::TooManyRequests`] if the address has failed too often and must try again later.
    pub(super) async fn admit(self: &Arc<Self>, peer: IpAddr, key: &str) -> Result<LoginAttempt, Error> {
        let at = (network(peer), hash(key));
        while let Some(turn) = self.try_admit(at)? {
            // An error means that the login in front was dropped, which frees its slot too.
            let _ = turn.await;
        }
        Ok(LoginAttempt {
            guesses: Arc::clone(self),
            at,
        })
    }

    /// Starts an attempt, or returns a receiver that resolves when another one has ended.
    fn try_admit(&self, at: At) -> Result<Option<oneshot::Receiver<()>>, Error> {
        let mut inner = self.inner.lock();
        let now_s = clock::now_s();
        if let Some(retry_after) = inner.failed.wait(at, now_s) {
            return Err(Error::TooManyRequests {
                detail: "too many failed logins".to_owned(),
                retry_after,
            });
        }
        let left = inner.failed.left(at);
        let open = inner.open.entry(at).or_default();
        if open.count < left {
            open.count += 1;
            return Ok(None);
        }
        let (go, turn) = oneshot::channel();
        open.waiting.push(go);
        Ok(Some(turn))
    }

    /// Starts to collect results for other nodes.
    pub fn collect_results(&self) {
        self.inner.lock().untold.get_or_insert_default();
    }

    /// Takes the results since the last call, to be sent to other nodes.
    pub fn take_results(&self) -> Vec<LoginReport> {
        let now_s = clock::now_s();
        let told = |((address, key), at_s, right): (At, u64, bool)| LoginReport {
            address: match address {
                IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
                IpAddr::V6(address) => address.octets(),
            },
            key,
            age_s: u32::try_from(now_s.saturating_sub(at_s)).unwrap_or(u32::MAX),
            is_success: right,
        };
        let mut inner = self.inner.lock();
        let untold = inner.untold.as_mut().map(std::mem::take);
        untold.into_iter().flatten().map(told).collect()
    }

    /// Counts a result that another node has reported.
    pub fn count_remote_result(&self, guess: &LoginReport) {
        let at = (network(Ipv6Addr::from(guess.address).into()), guess.key);
        let at_s = clock::now_s().saturating_sub(guess.age_s.into());
        let mut inner = self.inner.lock();
        if guess.is_success {
            inner.failed.succeeded(at);
        } else {
            inner.failed.count_failure(at, at_s);
        }
    }
}

impl Inner {
    fn note(&mut self, at: At, now_s: u64, right: bool) {
        if let Some(untold) = &mut self.untold {
            if untold.len() == LOGIN_ATTEMPTS_UNSENT_MAX_COUNT {
                untold.pop_front();
            }
            untold.push_back((at, now_s, right));
        }
    }
}

impl LoginAttempt {
    /// Counts the login as failed.
    pub(super) fn failed(self) {
        let now_s = clock::now_s();
        let mut inner = self.guesses.inner.lock();
        inner.failed.count_failure(self.at, now_s);
        inner.note(self.at, now_s, false);
    }

    /// Counts the login as successful, which resets earlier failures.
    pub(super) fn succeeded(self) {
        let mut inner = self.guesses.inner.lock();
        // Other nodes need to know only if there were failures to reset.
        if inner.failed.succeeded(self.at) {
            inner.note(self.at, clock::now_s(), true);
        }
    }
}

impl Drop for LoginAttempt {
    fn drop(&mut self) {
        let mut inner = self.guesses.inner.lock();
        let Some(open) = inner.open.get_mut(&self.at) else {
            return;
        };
        open.count = open.count.saturating_sub(1);
        let waiting = std::mem::take(&mut open.waiting);
        if open.count == 0 {
            inner.open.remove(&self.at);
        }
        drop(inner);
        for turn in waiting {
            // The receiver may have been dropped.
            let _ = turn.send(());
        }
    }
}

/// Returns the hash of a login name, which is the same on all nodes.
///
/// Names come from clients and have any length. Names with equal hashes share their failures, which harms
/// only the client that has searched for them.
fn hash(key: &str) -> u64 {
    let sum = digest::digest(&digest::SHA256, key.as_bytes());
    sum.as_ref()
        .first_chunk()
        .map_or(0, |first| u64::from_le_bytes(*first))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::task::Poll;

    use futures::{FutureExt as _, poll};

    use super::*;

    fn ready(guesses: &Arc<LoginThrottle>, peer: &str, key: &str) -> Result<LoginAttempt, Error> {
        let admitted = guesses.admit(peer.parse().unwrap(), key).now_or_never();
        admitted.expect("the attempt must not wait")
    }

    #[test]
    fn an_ipv6_client_has_one_address_and_a_key_is_slowed_for_it_alone() {
        let guesses = Arc::<LoginThrottle>::default();
        for host in 0..6 {
            ready(&guesses, &format!("2001:db8::{host}"), "key")
                .unwrap()
                .failed();
        }
        assert!(ready(&guesses, "2001:db8::ffff", "key").is_err());
        assert!(ready(&guesses, "2001:db8::ffff", "other").is_ok());
        assert!(ready(&guesses, "2001:db8:0:1::1", "key").is_ok());
        let told = LoginReport {
            address: "2001:db8::9".parse::<Ipv6Addr>().unwrap().octets(),
            key: hash("key"),
            age_s: 0,
            is_success: true,
        };
        guesses.count_remote_result(&told);
        assert!(ready(&guesses, "2001:db8::ffff", "key").is_ok());
    }

    #[test]
    fn no_more_are_decided_at_once_than_there_are_failures_left() {
        let guesses = Arc::<LoginThrottle>::default();
        futures::executor::block_on(async {
            let mut open = Vec::new();
            for _ in 0..5 {
                open.push(ready(&guesses, "192.0.2.1", "key").unwrap());
            }
            let sixth = guesses.admit("192.0.2.1".parse().unwrap(), "key");
            let seventh = guesses.admit("192.0.2.1".parse().unwrap(), "key");
            futures::pin_mut!(sixth, seventh);
            assert!(poll!(&mut sixth).is_pending());
            assert!(poll!(&mut seventh).is_pending());
            // Other addresses must not wait.
            drop(ready(&guesses, "192.0.2.2", "key").unwrap());
            open.pop().unwrap().succeeded();
            let Poll::Ready(Ok(sixth)) = poll!(&mut sixth) else {
                panic!("a successful login must free a slot");
            };
            assert!(poll!(&mut seventh).is_pending());
            open.drain(..).for_each(LoginAttempt::failed);
            assert!(
                poll!(&mut seventh).is_pending(),
                "one failure is left, which the sixth attempt may use"
            );
            sixth.failed();
            let Poll::Ready(Ok(seventh)) = poll!(&mut seventh) else {
                panic!("the first five failures must cause no waiting time");
            };
            seventh.failed();
            assert!(ready(&guesses, "192.0.2.1", "key").is_err());
        });
        assert!(guesses.inner.lock().open.is_empty());
    }

    #[test]
    fn what_one_node_sees_counts_at_another_and_memory_is_bounded() {
        let (here, there) = (Arc::<LoginThrottle>::default(), Arc::<LoginThrottle>::default());
        ready(&here, "192.0.2.1", "before").unwrap().failed();
        here.collect_results();
        for _ in 0..6 {
            ready(&here, "192.0.2.1", "key").unwrap().failed();
        }
        ready(&here, "192.0.2.1", "new").unwrap().succeeded();
        let told = here.take_results();
        assert_eq!(
            told.len(),
            6,
            "a success without failures before it must not be reported"
        );
        assert!(ready(&there, "192.0.2.1", "key").is_ok());
        told.iter().for_each(|guess| there.count_remote_result(guess));
        assert!(ready(&there, "192.0.2.1", "key").is_err());
        assert!(
            there.take_results().is_empty(),
            "reported results must not be sent on"
        );
        for number in 0..=LOGIN_ATTEMPTS_UNSENT_MAX_COUNT {
            here.inner
                .lock()
                .note((Ipv4Addr::LOCALHOST.into(), number as u64), 1, false);
        }
        assert_eq!(here.take_results().len(), LOGIN_ATTEMPTS_UNSENT_MAX_COUNT);
        assert!(here.take_results().is_empty());
    }
}
