//! Cache of passwords that were verified within the last minutes.
//!
//! Many FTP clients log in for every file, and would wait for a slow hash each time. An entry is valid only
//! for the network of the client that has logged in, so that others cannot use the cache to bypass the login
//! throttle.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use aws_lc_rs::hmac;
use filegrid_base::client_network::network;
use filegrid_base::clock;
use parking_lot::Mutex;

/// Minimum lifetime of an entry; the maximum is twice as long.
const KEPT: Duration = Duration::from_secs(300);
/// Maximum number of passwords in a generation.
const GENERATION_MAX_COUNT: usize = 10_000;

/// Cache of verified passwords.
///
/// An entry is a keyed digest of the password, its slow hash and the network. So it becomes invalid when the
/// password is changed.
pub(super) struct Confirmed<T = ()> {
    /// Random key of the digests, which never leaves the process.
    key: hmac::Key,
    generations: Mutex<Generations<T>>,
}

struct Generations<T> {
    new: HashMap<Vec<u8>, T>,
    old: HashMap<Vec<u8>, T>,
    began: Instant,
}

impl<T> Generations<T> {
    fn turn_over(&mut self) {
        let now = clock::monotonic();
        let age = now.duration_since(self.began);
        if age >= KEPT || self.new.len() >= GENERATION_MAX_COUNT {
            self.old = std::mem::take(&mut self.new);
            if age >= 2 * KEPT {
                self.old.clear();
            }
            self.began = now;
        }
    }
}

impl<T: Copy> Confirmed<T> {
    /// Creates an empty cache.
    ///
    /// # Errors
    ///
    /// If the system provides no random bytes.
    pub(super) fn new() -> Result<Self, String> {
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &aws_lc_rs::rand::SystemRandom::new());
        Ok(Self {
            key: key.map_err(|_| {
                "cannot create a key for passwords: the system provides no random bytes".to_owned()
            })?,
            generations: Mutex::new(Generations {
                new: HashMap::new(),
                old: HashMap::new(),
                began: clock::monotonic(),
            }),
        })
    }

    /// Returns true if the password was verified against this hash recently, for the same network.
    pub(super) fn contains(&self, peer: IpAddr, password: &str, hash: &str) -> bool {
        self.get(peer, password, hash).is_some()
    }

    /// Returns the value that was stored with such a password.
    pub(super) fn get(&self, peer: IpAddr, password: &str, hash: &str) -> Option<T> {
        let digest = self.digest(peer, password, hash);
        let mut generations = self.generations.lock();
        generations.turn_over();
        generations
            .new
            .get(&digest)
            .or(generations.old.get(&digest))
            .copied()
    }

    /// Adds a verified password.
    pub(super) fn insert(&self, peer: IpAddr, password: &str, hash: &str, value: T) {
        let digest = self.digest(peer, password, hash);
        let mut generations = self.generations.lock();
        generations.turn_over();
        generations.new.insert(digest, value);
    }

    fn digest(&self, peer: IpAddr, password: &str, hash: &str) -> Vec<u8> {
        let mut context = hmac::Context::with_key(&self.key);
        // Neither networks nor hashes contain a zero byte, so it separates the parts unambiguously.
        let network = network(peer).to_string();
        for part in [network.as_str(), hash] {
            context.update(part.as_bytes());
            context.update(&[0]);
        }
        context.update(password.as_bytes());
        context.sign().as_ref().to_vec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_known_for_its_hash_and_network_alone_and_memory_is_bounded() {
        let confirmed = Confirmed::new().unwrap();
        let [peer, stranger] = [[192, 0, 2, 1], [198, 51, 100, 1]].map(IpAddr::from);
        confirmed.insert(peer, "secret", "hash", ());
        assert!(confirmed.contains(peer, "secret", "hash"));
        assert!(!confirmed.contains(stranger, "secret", "hash"));
        assert!(!confirmed.contains(peer, "secret", "other hash"));
        assert!(!confirmed.contains(peer, "other", "hash"));
        for number in 0..2 * GENERATION_MAX_COUNT {
            confirmed.insert(peer, &number.to_string(), "hash", ());
        }
        assert!(!confirmed.contains(peer, "secret", "hash"));
        let generations = confirmed.generations.lock();
        assert!(generations.new.len() + generations.old.len() <= 2 * GENERATION_MAX_COUNT);
    }
}
