//! Encodes and decodes the messages between members. Pure.
//!
//! # Layout
//!
//! Numbers are little endian. IDs take 25 bytes as in [`crate::log::record`]. A vote is term (8), member (8),
//! granted (1).
//!
//! | message | body |
//! |---|---|
//! | vote request | vote, ID of the last entry |
//! | vote reply | vote, 1 if it was granted (1), ID of the last entry |
//! | append request | vote, ID of the previous entry, committed ID, number of entries (4), each: length (4), entry |
//! | append reply | 0 all appended; 1 appended up to: ID; 2 the previous entry is missing; 3 a higher vote: vote |
//! | snapshot begin | vote, mark |
//! | snapshot rows | number of the snapshot (8), number of this chunk (4), rows as in [`filegrid_common::chunk`] |
//! | snapshot end | number of the snapshot (8), number of chunks (4) |

use bytes::{Buf, BufMut, Bytes, BytesMut};
use filegrid_common::chunk::{self, Chunk};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest, VoteResponse};

use super::type_config::{Id, Mark, Types, Vote, entry_id, entry_of_record, entry_to_record, log_id};
use crate::log::record::{ENTRY_HEAD_BYTES, Entry, get_id, put_id};

fn put_log_id(to: &mut impl BufMut, id: Option<&Id>) {
    put_id(to, id.map(entry_id));
}

fn get_log_id(from: &mut impl Buf) -> Option<Option<Id>> {
    Some(get_id(from)?.map(log_id))
}

fn put_vote(to: &mut impl BufMut, vote: &Vote) {
    to.put_u64_le(vote.leader_id.term);
    to.put_u64_le(vote.leader_id.node_id);
    to.put_u8(u8::from(vote.committed));
}

fn get_vote(from: &mut impl Buf) -> Option<Vote> {
    let (term, member) = (from.try_get_u64_le().ok()?, from.try_get_u64_le().ok()?);
    match from.try_get_u8().ok()? {
        0 => Some(Vote::new(term, member)),
        1 => Some(Vote::new_committed(term, member)),
        _ => None,
    }
}

/// Returns `value` if no bytes remain.
fn all_read<T>(rest: &impl Buf, value: T) -> Option<T> {
    (!rest.has_remaining()).then_some(value)
}

pub(super) fn write_vote_request(request: &VoteRequest<Types>) -> Bytes {
    let mut to = BytesMut::with_capacity(64);
    put_vote(&mut to, &request.vote);
    put_log_id(&mut to, request.last_log_id.as_ref());
    to.freeze()
}

pub(super) fn read_vote_request(mut from: Bytes) -> Option<VoteRequest<Types>> {
    let request = VoteRequest::new(get_vote(&mut from)?, get_log_id(&mut from)?);
    all_read(&from, request)
}

pub(super) fn write_vote_answer(answer: &VoteResponse<Types>) -> Bytes {
    let mut to = BytesMut::with_capacity(64);
    put_vote(&mut to, &answer.vote);
    to.put_u8(u8::from(answer.vote_granted));
    put_log_id(&mut to, answer.last_log_id.as_ref());
    to.freeze()
}

pub(super) fn read_vote_answer(mut from: Bytes) -> Option<VoteResponse<Types>> {
    let vote = get_vote(&mut from)?;
    let granted = from.try_get_u8().ok()? == 1;
    let answer = VoteResponse::new(vote, get_log_id(&mut from)?, granted);
    all_read(&from, answer)
}

pub(super) fn write_append(request: AppendEntriesRequest<Types>) -> Bytes {
    let entries: Vec<_> = request.entries.into_iter().map(entry_to_record).collect();
    let payloads: usize = entries.iter().map(|entry| entry.payload.len()).sum();
    let mut to = BytesMut::with_capacity(128 + payloads + entries.len() * (ENTRY_HEAD_BYTES + 4));
    put_vote(&mut to, &request.vote);
    put_log_id(&mut to, request.prev_log_id.as_ref());
    put_log_id(&mut to, request.leader_commit.as_ref());
    to.put_u32_le(u32::try_from(entries.len()).unwrap_or(u32::MAX));
    for entry in entries {
        let length = ENTRY_HEAD_BYTES + entry.payload.len();
        to.put_u32_le(u32::try_from(length).unwrap_or(u32::MAX));
        to.put_slice(&entry.head());
        to.put_slice(&entry.payload);
    }
    to.freeze()
}

pub(super) fn read_append(mut from: Bytes) -> Option<AppendEntriesRequest<Types>> {
    let vote = get_vote(&mut from)?;
    let prev_log_id = get_log_id(&mut from)?;
    let leader_commit = get_log_id(&mut from)?;
    let count = from.try_get_u32_le().ok()? as usize;
    if count > from.len() / (ENTRY_HEAD_BYTES + 4) {
        return None;
    }
    let mut entries = Vec::with_capacity(count);
    let mut next = prev_log_id.map(|id| id.index);
    for _ in 0..count {
        let length = from.try_get_u32_le().ok()? as usize;
        if length > from.len() {
            return None;
        }
        let entry = Entry::read(from.split_to(length))?;
        // The log would detect a gap too, but as a fault of its own, which stops the process.
        let follows = next.is_none_or(|before| entry.id.index == before.wrapping_add(1));
        if !follows {
            return None;
        }
        next = Some(entry.id.index);
        entries.push(entry_of_record(entry)?);
    }
    let request = AppendEntriesRequest {
        vote,
        prev_log_id,
        entries,
        leader_commit,
    };
    all_read(&from, request)
}

/// Encodes the reply to an append.
///
/// A follower accepts all entries or none, and the layout has no hint for a conflict.
pub(super) fn write_append_answer(answer: &AppendResult<Types>) -> Bytes {
    let mut to = BytesMut::with_capacity(32);
    match answer {
        Ok(_) => to.put_u8(0),
        Err(AppendError::Conflict { .. }) => to.put_u8(2),
        Err(AppendError::HigherVote(vote)) => {
            to.put_u8(3);
            put_vote(&mut to, vote);
        }
    }
    to.freeze()
}

/// Decodes the reply to an append of the entries after `previous`, up to `last`.
pub(super) fn read_append_answer(
    mut from: Bytes,
    previous: Option<Id>,
    last: Option<Id>,
) -> Option<AppendResult<Types>> {
    let answer = match from.try_get_u8().ok()? {
        0 => Ok(last),
        1 => Ok(get_log_id(&mut from).filter(|upto| (previous..=last).contains(upto))?),
        2 => Err(AppendError::Conflict {
            log_id: previous?,
            hint: None,
        }),
        3 => Err(AppendError::HigherVote(get_vote(&mut from)?)),
        _ => return None,
    };
    all_read(&from, answer)
}

pub(super) fn write_snapshot_begin(vote: &Vote, mark: &Mark) -> Bytes {
    let mut to = BytesMut::new();
    put_vote(&mut to, vote);
    to.put_slice(&mark.write());
    to.freeze()
}

pub(super) fn read_snapshot_begin(mut from: Bytes) -> Option<(Vote, Mark)> {
    let vote = get_vote(&mut from)?;
    Some((vote, Mark::read(&from)?))
}

pub(super) fn write_rows(snapshot: u64, number: u32, rows: &Chunk) -> Bytes {
    let mut to = BytesMut::with_capacity(chunk::length_of(rows) + 12);
    to.put_u64_le(snapshot);
    to.put_u32_le(number);
    chunk::put(&mut to, rows);
    to.freeze()
}

/// Decodes the number of the snapshot, the number of the chunk, and its rows.
pub(super) fn read_rows(mut from: Bytes) -> Option<(u64, u32, Chunk)> {
    let (snapshot, number) = (from.try_get_u64_le().ok()?, from.try_get_u32_le().ok()?);
    let rows = chunk::get(&mut from)?;
    all_read(&from, (snapshot, number, rows))
}

pub(super) fn write_snapshot_end(snapshot: u64, chunks: u32) -> Bytes {
    let mut to = BytesMut::with_capacity(12);
    to.put_u64_le(snapshot);
    to.put_u32_le(chunks);
    to.freeze()
}

pub(super) fn read_snapshot_end(mut from: Bytes) -> Option<(u64, u32)> {
    let end = (from.try_get_u64_le().ok()?, from.try_get_u32_le().ok()?);
    all_read(&from, end)
}

pub(super) fn write_vote(vote: &Vote) -> Bytes {
    let mut to = BytesMut::with_capacity(17);
    put_vote(&mut to, vote);
    to.freeze()
}

pub(super) fn read_vote(mut from: Bytes) -> Option<Vote> {
    let vote = get_vote(&mut from)?;
    all_read(&from, vote)
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;
    use proptest::prelude::*;

    use super::*;
    use crate::log::record::EntryId;
    use crate::raft::type_config::{Commands, Entry, first_entry};

    fn id(term: u64, index: u64) -> Id {
        log_id(EntryId {
            term,
            leader: 2,
            index,
        })
    }

    #[test]
    fn replies_to_appends_keep_their_layout() {
        let previous = id(1, 4);
        let last = Some(id(1, 6));
        let conflict = AppendError::Conflict {
            log_id: previous,
            hint: None,
        };
        let higher = AppendError::HigherVote(Vote::new_committed(7, 2));
        for (answer, bytes) in [
            (Ok(last), &b"\0"[..]),
            (Err(conflict), b"\x02"),
            (Err(higher), b"\x03\x07\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x01"),
        ] {
            assert_eq!(write_append_answer(&answer), bytes);
            assert_eq!(
                read_append_answer(bytes.into(), Some(previous), last),
                Some(answer)
            );
        }
    }

    #[test]
    fn the_first_entry_names_no_leader() {
        let first = entry_to_record(first_entry(&[(3, String::new())].into())).id;
        assert_eq!([first.term, first.leader, first.index], [0; 3]);
    }

    proptest! {
        #[test]
        fn an_append_is_read_as_written(
            term in 1..9_u64, before in any::<u32>(),
            commands in proptest::collection::vec(any::<Vec<u8>>(), 0..10),
        ) {
            let before = u64::from(before);
            let entries: Vec<_> = commands.iter().zip(before + 1..).map(|(command, index)| Entry {
                log_id: id(term, index),
                payload: EntryPayload::Normal(Commands::one(command)),
            }).collect();
            let request = AppendEntriesRequest {
                    vote: Vote::new_committed(term, 2),
                    prev_log_id: Some(id(term, before)),
                    entries: entries.clone(),
                    leader_commit: None,
            };
            let read = read_append(write_append(request)).unwrap();
            prop_assert_eq!(read.entries, entries);
            prop_assert_eq!(read.prev_log_id, Some(id(term, before)));
        }

        #[test]
        fn rows_are_read_as_written(rows in proptest::collection::vec(any::<(Vec<u8>, Vec<u8>)>(), 0..10)) {
            prop_assert_eq!(read_rows(write_rows(3, 4, &rows)), Some((3, 4, rows)));
        }

        #[test]
        fn any_bytes_are_refused_or_read(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let bytes = Bytes::from(bytes);
            let _ = read_append(bytes.clone());
            let _ = read_vote_request(bytes.clone());
            let _ = read_vote_answer(bytes.clone());
            let _ = read_append_answer(bytes.clone(), None, Some(id(1, 1)));
            let _ = read_snapshot_begin(bytes.clone());
            let _ = read_rows(bytes.clone());
            let _ = read_snapshot_end(bytes);
        }
    }
}
