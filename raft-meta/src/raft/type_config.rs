//! Type parameters of openraft, and their encoding.
//!
//! # Layout
//!
//! Numbers are little endian, IDs are as in [`crate::log::record`].
//!
//! - **commands**: number of commands (4), then each: length (4), bytes. Log and network carry the same bytes;
//!   the state machine receives the commands one by one.
//! - **members**: number of configurations (4), each: number of voters (4), their IDs (8 each); number of members (4),
//!   each: ID (8), length of the address (2), address.
//! - **mark**: ID of the last applied entry (25), ID of the entry with the members (25), members.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use filegrid_common::rpc::{get_text, put_text};
use openraft::EntryPayload;
use openraft::type_config::alias::{
    EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf,
};
use openraft::vote::leader_id_adv::LeaderId;

use super::applier::OpenraftAdapter;
use super::joint_consensus::Members;
use super::snapshot::SnapshotData;
use crate::log::record::{self, EntryId, EntryKind, get_id, put_id};

openraft::declare_raft_types!(
    pub(crate) Types:
        D = Commands,
        R = Answers,
        NodeId = u64,
        Node = MemberAddress,
        LeaderId = LeaderId<u64, u64>,
        Membership = Members,
        AsyncRuntime = super::runtime::Runtime,
);

pub(crate) type Raft = openraft::Raft<Types, OpenraftAdapter>;
pub(crate) type Id = LogIdOf<Types>;
pub(crate) type Vote = VoteOf<Types>;
pub(crate) type Entry = EntryOf<Types>;
pub(crate) type StoredMembers = StoredMembershipOf<Types>;
pub(crate) type Snapshot = SnapshotOf<Types, SnapshotData>;
pub(crate) type SnapshotMeta = SnapshotMetaOf<Types>;

/// Address of a member.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct MemberAddress {
    /// Host and port of the listener; empty for a member without one.
    pub(crate) address: String,
}

/// Converts voters with their hosts and ports to the type of openraft.
fn voters_of(members: &BTreeMap<u64, String>) -> Members {
    let members = members.clone().into_iter();
    let nodes = members.map(|(id, address)| (id, MemberAddress { address }));
    BTreeMap::from_iter(nodes).into()
}

/// Returns the first entry in the log of a new cluster.
///
/// Each first member writes it, so its ID must be the same everywhere. `Raft::initialize` would put the member's own
/// number into the ID, and the logs would conflict at an entry that members with openraft 0.9 expect to match.
pub(crate) fn first_entry(members: &BTreeMap<u64, String>) -> Entry {
    Entry {
        log_id: log_id(EntryId {
            term: 0,
            leader: 0,
            index: 0,
        }),
        payload: EntryPayload::Membership(voters_of(members)),
    }
}

/// Commands that are proposed together, as one entry of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Commands(pub(crate) Bytes);

/// Replies of the state machine, one for each command.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Answers(pub(crate) Vec<Vec<u8>>);

impl Commands {
    pub(crate) fn one(command: &[u8]) -> Self {
        let mut bytes = Vec::with_capacity(8 + command.len());
        put_list(&mut bytes, &[command]);
        Self(bytes.into())
    }

    /// Joins valid lists of commands.
    pub(crate) fn join<'c>(lists: impl Iterator<Item = &'c Self> + Clone) -> Self {
        let mut bytes = BytesMut::with_capacity(lists.clone().map(|list| list.0.len()).sum());
        bytes.put_u32_le(lists.clone().map(Self::count).sum());
        lists.for_each(|list| bytes.put_slice(list.0.get(4..).unwrap_or_default()));
        Self(bytes.freeze())
    }

    pub(crate) fn count(&self) -> u32 {
        self.0.first_chunk().map_or(0, |count| u32::from_le_bytes(*count))
    }

    /// Returns the commands, or `None` if the bytes are malformed.
    pub(crate) fn split(&self) -> Option<Vec<&[u8]>> {
        let mut rest = self.0.get(4..)?;
        // A command takes at least four bytes. Without this check, a wrong count could reserve any amount of
        // memory.
        let count = self.count() as usize;
        if count > rest.len() / 4 {
            return None;
        }
        let mut commands = Vec::with_capacity(count);
        for _ in 0..count {
            let length = rest.try_get_u32_le().ok()? as usize;
            let (command, behind) = rest.split_at_checked(length)?;
            commands.push(command);
            rest = behind;
        }
        rest.is_empty().then_some(commands)
    }
}

impl fmt::Display for Commands {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} commands", self.count())
    }
}

impl Answers {
    pub(crate) fn write(&self, to: &mut impl BufMut) {
        put_list(to, &self.0);
    }

    pub(crate) fn read(bytes: Bytes) -> Option<Self> {
        // Same format as commands. An empty list is valid.
        let list = Commands(bytes);
        let answers = list.split()?;
        Some(Self(answers.into_iter().map(<[u8]>::to_vec).collect()))
    }
}

pub(crate) fn entry_id(id: &Id) -> EntryId {
    EntryId {
        term: id.leader_id.term,
        leader: id.leader_id.node_id,
        index: id.index,
    }
}

pub(crate) fn log_id(id: EntryId) -> Id {
    let leader = LeaderId {
        term: id.term,
        node_id: id.leader,
    };
    Id::new(leader, id.index)
}

pub(crate) fn vote_to_record(vote: &Vote) -> record::Vote {
    record::Vote {
        term: vote.leader_id.term,
        member: vote.leader_id.node_id,
        granted: vote.committed,
    }
}

pub(crate) fn vote_of_record(vote: record::Vote) -> Vote {
    if vote.granted {
        Vote::new_committed(vote.term, vote.member)
    } else {
        Vote::new(vote.term, vote.member)
    }
}

pub(crate) fn entry_to_record(entry: Entry) -> record::Entry {
    let (holds, payload) = match entry.payload {
        EntryPayload::Blank => (EntryKind::Blank, Bytes::new()),
        EntryPayload::Normal(commands) => (EntryKind::Commands, commands.0),
        EntryPayload::Membership(members) => {
            let mut bytes = Vec::new();
            put_members(&mut bytes, &members);
            (EntryKind::Members, bytes.into())
        }
    };
    record::Entry {
        id: entry_id(&entry.log_id),
        kind: holds,
        payload,
    }
}

/// Returns `None` if the members cannot be decoded.
pub(crate) fn entry_of_record(entry: record::Entry) -> Option<Entry> {
    let payload = match entry.kind {
        EntryKind::Blank => EntryPayload::Blank,
        EntryKind::Commands => EntryPayload::Normal(Commands(entry.payload)),
        EntryKind::Members => EntryPayload::Membership(get_members(&mut entry.payload.clone())?),
    };
    Some(Entry {
        log_id: log_id(entry.id),
        payload,
    })
}

pub(crate) fn put_members(to: &mut impl BufMut, members: &Members) {
    let configurations = members.get_joint_config();
    put_count(to, configurations.len());
    for voters in configurations {
        put_count(to, voters.len());
        voters.iter().for_each(|voter| to.put_u64_le(*voter));
    }
    let nodes: Vec<_> = members.nodes().collect();
    put_count(to, nodes.len());
    for (id, peer) in nodes {
        to.put_u64_le(*id);
        put_text(to, &peer.address);
    }
}

pub(crate) fn get_members(from: &mut impl Buf) -> Option<Members> {
    let mut configurations = Vec::new();
    for _ in 0..get_count(from, 4)? {
        let mut voters = BTreeSet::new();
        for _ in 0..get_count(from, 8)? {
            voters.insert(from.try_get_u64_le().ok()?);
        }
        configurations.push(voters);
    }
    let mut nodes = BTreeMap::new();
    for _ in 0..get_count(from, 10)? {
        let id = from.try_get_u64_le().ok()?;
        let address = get_text(from)?;
        nodes.insert(id, MemberAddress { address });
    }
    Members::new(configurations, nodes)
}

/// Encodes commands, or their replies.
fn put_list(to: &mut impl BufMut, items: &[impl AsRef<[u8]>]) {
    put_count(to, items.len());
    for item in items {
        put_count(to, item.as_ref().len());
        to.put_slice(item.as_ref());
    }
}

fn put_count(to: &mut impl BufMut, count: usize) {
    to.put_u32_le(u32::try_from(count).unwrap_or(u32::MAX));
}

/// Reads the number of items that take at least `each` bytes.
///
/// Returns `None` if fewer bytes remain than that many items need.
fn get_count(from: &mut impl Buf, each: usize) -> Option<u32> {
    let count = from.try_get_u32_le().ok()?;
    (count as usize <= from.remaining() / each).then_some(count)
}

/// Mark that the state machine stores with its rows: the last applied entry and the members.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Mark {
    pub(crate) applied: Option<Id>,
    pub(crate) members: StoredMembers,
}

impl Mark {
    pub(crate) fn write(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(128);
        put_id(&mut bytes, self.applied.as_ref().map(entry_id));
        put_id(&mut bytes, self.members.log_id().as_ref().map(entry_id));
        put_members(&mut bytes, self.members.membership());
        bytes
    }

    pub(crate) fn read(mut bytes: &[u8]) -> Option<Self> {
        let bytes = &mut bytes;
        let applied = get_id(bytes)?.map(log_id);
        let set_by = get_id(bytes)?.map(log_id);
        let members = StoredMembers::new(set_by, get_members(bytes)?);
        Some(Self { applied, members })
    }
}

impl From<Mark> for SnapshotMeta {
    fn from(mark: Mark) -> Self {
        Self {
            last_log_id: mark.applied,
            last_membership: mark.members,
        }
    }
}

/// Returns the mark of a restored state machine, from which a new cluster of `members` starts.
///
/// The mark is an entry of term 0, and the first leader continues after it. `origin` distinguishes clusters
/// that start from different rows.
#[must_use]
pub fn first_mark(applied: u64, origin: u32, members: &BTreeMap<u64, String>) -> Vec<u8> {
    let first = log_id(EntryId {
        term: 0,
        leader: u64::from(origin),
        index: applied.saturating_sub(1),
    });
    Mark {
        applied: Some(first),
        members: StoredMembers::new(Some(first), voters_of(members)),
    }
    .write()
}

/// Returns the number of applied entries of a mark: 0 without one, `None` if it is invalid.
pub(crate) fn applied_of(mark: Option<&[u8]>) -> Option<u64> {
    let Some(mark) = mark else { return Some(0) };
    Some(Mark::read(mark)?.applied.map_or(0, |applied| applied.index + 1))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn commands_are_split_as_they_were_joined(
            commands in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..20), 1..20),
        ) {
            let (first, second) = commands.split_at(commands.len() / 2);
            let [first, second] = [first, second].map(|commands| {
                let lists: Vec<_> = commands.iter().map(|command| Commands::one(command)).collect();
                Commands::join(lists.iter())
            });
            let joined = Commands::join([&first, &second].into_iter());
            prop_assert_eq!(joined.split().unwrap(), commands);
        }

        #[test]
        fn a_mark_is_read_as_written(
            applied in any::<(u64, u64, u64)>(), voters in proptest::collection::btree_set(any::<u64>(), 1..5),
            address in ".{0,20}",
        ) {
            let (term, leader, index) = applied;
            let applied = Some(log_id(EntryId { term, leader, index }));
            let node = |id: &u64| (*id, MemberAddress { address: address.clone() });
            let nodes: BTreeMap<_, _> = voters.iter().map(node).collect();
            let members = StoredMembers::new(applied, Members::new(vec![voters], nodes).unwrap());
            let mark = Mark { applied, members };
            prop_assert_eq!(Mark::read(&mark.write()), Some(mark));
        }

        #[test]
        fn any_bytes_are_refused_or_read(bytes in proptest::collection::vec(any::<u8>(), 0..120)) {
            let _ = Mark::read(&bytes);
            let _ = get_members(&mut &bytes[..]);
            let _ = Commands(bytes.clone().into()).split();
            let _ = Answers::read(bytes.into());
        }
    }
}
