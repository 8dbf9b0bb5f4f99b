//! Encodes and decodes the payloads of the log's records. Pure.
//!
//! # Layout
//!
//! Numbers are little endian. Batches and record headers have the format of [`filegrid_journal::codec`]. Every
//! record has a sequence.
//!
//! | kind | payload |
//! |---|---|
//! | 1 entry | term (8), leader (8), index (8), kind (1): 0 blank, 1 commands, 2 members; then its payload |
//! | 2 state | member (8), vote: term (8), member (8), flags (1); committed: id (25); purged: id (25) |
//! | 3 cut | index (8): entries from this one on are removed |
//!
//! An ID takes 25 bytes: 1, term, leader and index; or 0 and zeros for none. The first record of every segment
//! is a state, so the oldest segments can be removed without loss of the state.
//!
//! The flags of the vote are 1 if it exists, and 2 if a quorum has granted it.

use bytes::{Buf, BufMut, Bytes};
use filegrid_journal::codec::Kind;

/// ID of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct EntryId {
    /// Term of the leader that proposed it.
    pub term: u64,
    /// The leader that proposed it.
    pub leader: u64,
    /// Index in the log, from 0.
    pub index: u64,
}

/// Vote of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Vote {
    /// The term.
    pub term: u64,
    /// The candidate.
    pub member: u64,
    /// True if a quorum has granted the vote, so that the candidate is the leader.
    pub granted: bool,
}

/// Kind of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum EntryKind {
    /// Blank: the first entry of a new leader.
    Blank = 0,
    /// Commands for the state machine.
    Commands = 1,
    /// New members of the cluster.
    Members = 2,
}

/// An entry of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// ID of the entry.
    pub id: EntryId,
    /// Kind of the payload.
    pub kind: EntryKind,
    /// The payload.
    pub payload: Bytes,
}

/// State of the log besides its entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct State {
    /// The member that the log belongs to.
    pub member: u64,
    /// The vote.
    pub vote: Option<Vote>,
    /// An entry that is known to be committed.
    ///
    /// It is written together with other records, so it may be older than the last applied entry.
    pub committed: Option<EntryId>,
    /// The last purged entry.
    pub purged: Option<EntryId>,
}

/// Kinds of records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum RecordKind {
    /// An [`Entry`].
    Entry = 1,
    /// A [`State`].
    State = 2,
    /// Removes the entries from an index on.
    Truncate = 3,
}

impl Kind for RecordKind {
    fn number(self) -> u8 {
        self as u8
    }

    fn from_number(number: u8) -> Option<Self> {
        [Self::Entry, Self::State, Self::Truncate]
            .into_iter()
            .find(|kind| *kind as u8 == number)
    }
}

/// Bytes of an encoded entry before its payload.
pub const ENTRY_HEAD_BYTES: usize = 25;

impl EntryKind {
    /// Returns the kind with a number.
    #[must_use]
    pub fn from_number(number: u8) -> Option<Self> {
        [Self::Blank, Self::Commands, Self::Members]
            .into_iter()
            .find(|holds| *holds as u8 == number)
    }
}

impl Entry {
    /// Encodes the entry without its payload.
    #[must_use]
    pub fn head(&self) -> [u8; ENTRY_HEAD_BYTES] {
        let mut head = [0; ENTRY_HEAD_BYTES];
        let mut to = &mut head[..];
        to.put_u64_le(self.id.term);
        to.put_u64_le(self.id.leader);
        to.put_u64_le(self.id.index);
        to.put_u8(self.kind as u8);
        head
    }

    /// Decodes an entry. Returns `None` if the bytes are malformed.
    #[must_use]
    pub fn read(mut bytes: Bytes) -> Option<Self> {
        let id = EntryId {
            term: bytes.try_get_u64_le().ok()?,
            leader: bytes.try_get_u64_le().ok()?,
            index: bytes.try_get_u64_le().ok()?,
        };
        let holds = EntryKind::from_number(bytes.try_get_u8().ok()?)?;
        Some(Self {
            id,
            kind: holds,
            payload: bytes,
        })
    }
}

impl State {
    /// Encodes the state.
    #[must_use]
    pub fn write(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(75);
        bytes.put_u64_le(self.member);
        // Term 0 and member 0 stand for no vote.
        let vote = self.vote.unwrap_or(Vote {
            term: 0,
            member: 0,
            granted: false,
        });
        bytes.put_u64_le(vote.term);
        bytes.put_u64_le(vote.member);
        bytes.put_u8(u8::from(self.vote.is_some()) | u8::from(vote.granted) << 1);
        put_id(&mut bytes, self.committed);
        put_id(&mut bytes, self.purged);
        bytes
    }

    /// Decodes a state. Returns `None` if the bytes are malformed.
    #[must_use]
    pub fn read(mut bytes: &[u8]) -> Option<Self> {
        let bytes = &mut bytes;
        let member = bytes.try_get_u64_le().ok()?;
        let (term, voted) = (bytes.try_get_u64_le().ok()?, bytes.try_get_u64_le().ok()?);
        let flags = bytes.try_get_u8().ok()?;
        Some(Self {
            member,
            vote: (flags & 1 == 1).then_some(Vote {
                term,
                member: voted,
                granted: flags & 2 == 2,
            }),
            committed: get_id(bytes)?,
            purged: get_id(bytes)?,
        })
    }
}

/// Encodes an ID or its absence.
pub fn put_id(to: &mut impl BufMut, id: Option<EntryId>) {
    to.put_u8(u8::from(id.is_some()));
    let id = id.unwrap_or_default();
    to.put_u64_le(id.term);
    to.put_u64_le(id.leader);
    to.put_u64_le(id.index);
}

/// Decodes the result of [`put_id`]. Returns `None` if the bytes are malformed.
#[must_use]
pub fn get_id(from: &mut impl Buf) -> Option<Option<EntryId>> {
    let there = from.try_get_u8().ok()?;
    let id = EntryId {
        term: from.try_get_u64_le().ok()?,
        leader: from.try_get_u64_le().ok()?,
        index: from.try_get_u64_le().ok()?,
    };
    match there {
        0 => Some(None),
        1 => Some(Some(id)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn ids() -> impl Strategy<Value = Option<EntryId>> {
        proptest::option::of(
            any::<(u64, u64, u64)>().prop_map(|(term, leader, index)| EntryId { term, leader, index }),
        )
    }

    proptest! {
        #[test]
        fn a_state_is_read_as_written(
            member in any::<u64>(), vote in proptest::option::of(any::<(u64, u64, bool)>()),
            committed in ids(), purged in ids(),
        ) {
            let vote = vote.map(|(term, member, granted)| Vote { term, member, granted });
            let state = State { member, vote, committed, purged };
            prop_assert_eq!(State::read(&state.write()), Some(state));
        }

        #[test]
        fn any_bytes_are_refused_or_read(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            let _ = State::read(&bytes);
            let _ = Entry::read(bytes.into());
        }
    }
}
