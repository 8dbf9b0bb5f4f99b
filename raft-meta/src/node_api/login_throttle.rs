//! Exchange of login outcomes between nodes, so that failed logins at one node count at all.
//!
//! The leader keeps the recent outcomes, in memory only. A new leader begins with none; nodes keep what they
//! have received.
//!
//! A replicated write for each failed login would let attackers fill the Raft log.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use filegrid_common::credentials::LoginReport;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::limits::{LOGIN_REPORTS_KEPT_MAX_COUNT, LOGIN_REPORTS_KEPT_S, LOGIN_REPORTS_SENT_MAX_COUNT};

/// Encoded size of a [`LoginReport`].
const GUESS_BYTES: usize = 29;

/// Login outcomes: in a request those of the node, in the reply those of other nodes.
///
/// # Layout
///
/// Little endian: board (8), position (8), outcomes ([`LoginReport`]).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LoginReports {
    /// Random number of the board that `place` belongs to; 0 in a request that knows none.
    pub board: u64,
    /// Position on the board up to which the node has received all outcomes.
    pub position: u64,
    /// At most [`LOGIN_REPORTS_SENT_MAX_COUNT`] outcomes.
    pub reports: Vec<LoginReport>,
}

impl LoginReports {
    /// Encodes the message.
    #[must_use]
    pub fn write(&self) -> Bytes {
        let mut to = BytesMut::with_capacity(16 + self.reports.len() * GUESS_BYTES);
        to.put_u64_le(self.board);
        to.put_u64_le(self.position);
        for guess in &self.reports {
            to.put_slice(&guess.address);
            to.put_u64_le(guess.key);
            to.put_u32_le(guess.age_s);
            to.put_u8(guess.is_success.into());
        }
        to.freeze()
    }

    /// Decodes a message; `None` if it is malformed or too long.
    #[must_use]
    pub fn read(mut from: Bytes) -> Option<Self> {
        let (board, place) = (from.try_get_u64_le().ok()?, from.try_get_u64_le().ok()?);
        if !from.len().is_multiple_of(GUESS_BYTES) || from.len() / GUESS_BYTES > LOGIN_REPORTS_SENT_MAX_COUNT
        {
            return None;
        }
        let mut guesses = Vec::with_capacity(from.len() / GUESS_BYTES);
        while !from.is_empty() {
            let mut address = [0; 16];
            from.try_copy_to_slice(&mut address).ok()?;
            guesses.push(LoginReport {
                address,
                key: from.try_get_u64_le().ok()?,
                age_s: from.try_get_u32_le().ok()?,
                is_success: from.try_get_u8().ok()? == 1,
            });
        }
        Some(Self {
            board,
            position: place,
            reports: guesses,
        })
    }
}

/// Recent login outcomes of all nodes, on the leader.
pub(super) struct Board {
    number: u64,
    kept: Mutex<Kept>,
}

#[derive(Default)]
struct Kept {
    /// Position of the oldest outcome that is kept.
    first: u64,
    notes: VecDeque<Note>,
}

struct Note {
    node: String,
    at: Instant,
    guess: LoginReport,
}

impl Board {
    /// Creates an empty board. `number` must be unique and not 0.
    pub(super) fn new(number: u64) -> Self {
        Self {
            number,
            kept: Mutex::default(),
        }
    }

    /// Adds the outcomes of a node, and returns those of other nodes after the position that it knows.
    pub(super) fn exchange(&self, node: &str, from: &LoginReports, now: Instant) -> LoginReports {
        let mut kept = self.kept.lock();
        for guess in &from.reports {
            let at = now.checked_sub(Duration::from_secs(guess.age_s.into()));
            kept.notes.push_back(Note {
                node: node.to_owned(),
                at: at.unwrap_or(now),
                guess: *guess,
            });
        }
        kept.forget(now);
        let known = if from.board == self.number {
            from.position
        } else {
            0
        };
        let behind = usize::try_from(known.saturating_sub(kept.first)).unwrap_or(usize::MAX);
        let mut told = LoginReports {
            board: self.number,
            position: known.max(kept.first),
            reports: Vec::new(),
        };
        for note in kept.notes.iter().skip(behind) {
            if told.reports.len() == LOGIN_REPORTS_SENT_MAX_COUNT {
                break;
            }
            told.position += 1;
            if note.node != node {
                let age_s = now.saturating_duration_since(note.at).as_secs();
                told.reports.push(LoginReport {
                    age_s: u32::try_from(age_s).unwrap_or(u32::MAX),
                    ..note.guess
                });
            }
        }
        told
    }
}

impl Kept {
    /// Drops outcomes that are expired, and the oldest ones above the limit.
    fn forget(&mut self, now: Instant) {
        let kept_for = Duration::from_secs(LOGIN_REPORTS_KEPT_S);
        let is_old = |note: &Note| now.saturating_duration_since(note.at) > kept_for;
        while self.notes.len() > LOGIN_REPORTS_KEPT_MAX_COUNT || self.notes.front().is_some_and(is_old) {
            self.notes.pop_front();
            self.first += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn guess(key: u64) -> LoginReport {
        LoginReport {
            address: [7; 16],
            key,
            age_s: 0,
            is_success: false,
        }
    }

    fn keys(told: &LoginReports) -> Vec<u64> {
        told.reports.iter().map(|guess| guess.key).collect()
    }

    #[test]
    fn what_is_written_is_read_and_nothing_else_is() {
        let right = LoginReport {
            is_success: true,
            age_s: 300,
            ..guess(u64::MAX)
        };
        let guesses = LoginReports {
            board: 3,
            position: 9,
            reports: vec![guess(1), right],
        };
        assert_eq!(LoginReports::read(guesses.write()), Some(guesses.clone()));
        let bytes = guesses.write();
        assert_eq!(LoginReports::read(bytes.slice(..bytes.len() - 1)), None);
        assert_eq!(LoginReports::read(Bytes::from_static(b"short")), None);
        let many = LoginReports {
            reports: vec![guess(1); LOGIN_REPORTS_SENT_MAX_COUNT + 1],
            ..LoginReports::default()
        };
        assert_eq!(LoginReports::read(many.write()), None);
    }

    #[test]
    fn each_node_is_told_once_what_the_others_have_seen() {
        let (board, now) = (Board::new(5), Instant::now());
        let of = |told: &LoginReports, guesses| LoginReports {
            reports: guesses,
            ..told.clone()
        };
        let a = board.exchange("a", &of(&LoginReports::default(), vec![guess(1), guess(2)]), now);
        assert_eq!(keys(&a), [0; 0]);
        let b = board.exchange("b", &of(&LoginReports::default(), vec![guess(3)]), now);
        assert_eq!(keys(&b), [1, 2]);
        let b = board.exchange("b", &of(&b, Vec::new()), now);
        assert_eq!(keys(&b), [0; 0]);
        let later = now + Duration::from_secs(4);
        let a = board.exchange("a", &of(&a, Vec::new()), later);
        assert_eq!((keys(&a), a.reports[0].age_s), (vec![3], 4));
        // The position on another board is ignored.
        let elsewhere = LoginReports { board: 6, ..a };
        assert_eq!(keys(&board.exchange("a", &elsewhere, now)), [3]);
    }

    #[test]
    fn what_is_old_or_too_much_is_forgotten_and_places_stay_right() {
        let (board, now) = (Board::new(5), Instant::now());
        let many = |count: usize| LoginReports {
            reports: (0..count as u64).map(guess).collect(),
            ..LoginReports::default()
        };
        let mut posted = 0;
        while posted <= LOGIN_REPORTS_KEPT_MAX_COUNT {
            board.exchange("a", &many(LOGIN_REPORTS_SENT_MAX_COUNT), now);
            posted += LOGIN_REPORTS_SENT_MAX_COUNT;
        }
        assert_eq!(board.kept.lock().notes.len(), LOGIN_REPORTS_KEPT_MAX_COUNT);
        let mut told = LoginReports::default();
        let mut count = 0;
        loop {
            told.reports.clear();
            told = board.exchange("b", &told, now);
            if told.reports.is_empty() {
                break;
            }
            count += told.reports.len();
        }
        assert_eq!(count, LOGIN_REPORTS_KEPT_MAX_COUNT);
        let later = now + Duration::from_secs(LOGIN_REPORTS_KEPT_S + 1);
        assert_eq!(
            keys(&board.exchange("c", &LoginReports::default(), later)),
            [0; 0]
        );
        let last = board.exchange("a", &many(1), later);
        told.reports.clear();
        assert_eq!(keys(&board.exchange("b", &told, later)), [0]);
        assert_eq!(last.position, told.position + 1);
    }
}
