//! Status of a member.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use filegrid_common::rpc::Destination;
use filegrid_common::rpc::{get_text, put_text};
use openraft::{LogIdOptionExt, RaftMetrics, ServerState};

use super::type_config::Types;

/// A member, as another one sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberStatus {
    /// ID of the member.
    pub id: u64,
    /// Host and port; empty for a member without a listener.
    pub address: String,
    /// True for a voter, false for a learner.
    pub voter: bool,
    /// Number of entries known to be in its log. Only the leader knows that of the others.
    pub entries: Option<u64>,
}

/// Voters of a joint configuration. While it lasts, commits and elections need a majority of each list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JointVoters {
    /// IDs of the voters before the change.
    pub old: Vec<u64>,
    /// IDs of the voters after the change.
    pub new: Vec<u64>,
}

/// Status of a member.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Status {
    /// ID of the member.
    pub id: u64,
    /// Current term.
    pub term: u64,
    /// ID of the leader, if this member knows one.
    pub leader: Option<u64>,
    /// Raft role: `learner`, `follower`, `candidate`, `leader` or `stopped`.
    pub state: String,
    /// Number of entries in its log, purged ones included.
    pub entries: u64,
    /// Number of applied entries.
    pub applied: u64,
    /// Number of applied entries whose result is synced.
    pub persisted: u64,
    /// Milliseconds since a quorum last replied to this leader. `None` for other members.
    pub quorum_ms: Option<u64>,
    /// All members of the cluster.
    pub members: Vec<MemberStatus>,
    /// Set while a change of the voters is in progress. Members of 0.3.1 do not report it.
    pub joint: Option<JointVoters>,
    /// What is wrong with the disk of the member, such as `is nearly full`.
    ///
    /// Members of 0.4 do not report it.
    pub disk_fault: Option<String>,
}

impl Status {
    /// Returns the addresses of all members.
    #[must_use]
    pub fn destinations(&self) -> Vec<Destination> {
        let destination = |one: &MemberStatus| Destination {
            member: one.id,
            address: one.address.clone(),
        };
        self.members.iter().map(destination).collect()
    }

    /// Returns the numbers of the voters.
    pub fn voters(&self) -> impl Iterator<Item = u64> {
        self.members.iter().filter(|one| one.voter).map(|one| one.id)
    }

    pub(super) fn of(metrics: &RaftMetrics<Types>) -> Self {
        let membership = metrics.membership_config.membership();
        let voters: Vec<u64> = membership.voter_ids().collect();
        let entries = |id: &u64| {
            let known = metrics.replication.as_ref()?.get(id)?;
            Some(known.next_index())
        };
        Self {
            id: metrics.id,
            term: metrics.current_term,
            leader: metrics.current_leader,
            state: match metrics.state {
                ServerState::Learner => "learner",
                ServerState::Follower => "follower",
                ServerState::Candidate => "candidate",
                ServerState::Leader => "leader",
                ServerState::Shutdown => "stopped",
            }
            .to_owned(),
            entries: metrics.last_log_index.map_or(0, |index| index + 1),
            applied: metrics.last_applied.next_index(),
            persisted: metrics.snapshot.next_index(),
            #[expect(
                deprecated,
                reason = "`last_quorum_acked` does not advance while the leader is the only voter"
            )]
            quorum_ms: metrics.millis_since_quorum_ack,
            members: membership
                .nodes()
                .map(|(id, peer)| MemberStatus {
                    id: *id,
                    address: peer.address.clone(),
                    voter: voters.contains(id),
                    entries: entries(id),
                })
                .collect(),
            joint: match membership.get_joint_config().as_slice() {
                [old, .., new] => Some(JointVoters {
                    old: old.iter().copied().collect(),
                    new: new.iter().copied().collect(),
                }),
                [] | [_] => None,
            },
            disk_fault: None,
        }
    }

    /// Encodes the status.
    ///
    /// # Layout
    ///
    /// Numbers are little endian. An optional number is 1 and the number, or 0 and zero (9 bytes). A text is
    /// its length (2) and bytes.
    ///
    /// Member (8), term (8), leader (9), role, entries (8), applied (8), persisted (8), quorum (9), number of
    /// members (4), each: ID (8), address, voter (1), entries (9).
    ///
    /// Then 0, or 1 and the old and the new voters of a joint configuration, each as their number (4) and IDs (8
    /// each). Version 0.3.1 does not write this part. Then the text of a fault of the disk, if there is one.
    /// Readers ignore bytes after the parts that they know.
    #[must_use]
    pub fn write(&self) -> Bytes {
        let mut to = BytesMut::new();
        to.put_u64_le(self.id);
        to.put_u64_le(self.term);
        put_option(&mut to, self.leader);
        put_text(&mut to, &self.state);
        to.put_u64_le(self.entries);
        to.put_u64_le(self.applied);
        to.put_u64_le(self.persisted);
        put_option(&mut to, self.quorum_ms);
        to.put_u32_le(u32::try_from(self.members.len()).unwrap_or(u32::MAX));
        for member in &self.members {
            to.put_u64_le(member.id);
            put_text(&mut to, &member.address);
            to.put_u8(u8::from(member.voter));
            put_option(&mut to, member.entries);
        }
        to.put_u8(u8::from(self.joint.is_some()));
        for voters in self.joint.iter().flat_map(|joint| [&joint.old, &joint.new]) {
            to.put_u32_le(u32::try_from(voters.len()).unwrap_or(u32::MAX));
            voters.iter().for_each(|voter| to.put_u64_le(*voter));
        }
        self.disk_fault.iter().for_each(|fault| put_text(&mut to, fault));
        to.freeze()
    }

    /// Decodes a status. Returns `None` if the bytes are malformed.
    #[must_use]
    pub fn read(mut from: Bytes) -> Option<Self> {
        let from = &mut from;
        let mut status = Self {
            id: from.try_get_u64_le().ok()?,
            term: from.try_get_u64_le().ok()?,
            leader: get_option(from)?,
            state: get_text(from)?,
            entries: from.try_get_u64_le().ok()?,
            applied: from.try_get_u64_le().ok()?,
            persisted: from.try_get_u64_le().ok()?,
            quorum_ms: get_option(from)?,
            members: Vec::new(),
            joint: None,
            disk_fault: None,
        };
        for _ in 0..from.try_get_u32_le().ok()? {
            status.members.push(MemberStatus {
                id: from.try_get_u64_le().ok()?,
                address: get_text(from)?,
                voter: from.try_get_u8().ok()? == 1,
                entries: get_option(from)?,
            });
        }
        if from.try_get_u8().is_ok_and(|is_joint| is_joint == 1) {
            let (old, new) = (get_ids(from)?, get_ids(from)?);
            status.joint = Some(JointVoters { old, new });
        }
        status.disk_fault = get_text(from);
        Some(status)
    }
}

fn get_ids(from: &mut impl Buf) -> Option<Vec<u64>> {
    let count = from.try_get_u32_le().ok()?;
    (0..count).map(|_| from.try_get_u64_le().ok()).collect()
}

fn put_option(to: &mut impl BufMut, number: Option<u64>) {
    to.put_u8(u8::from(number.is_some()));
    to.put_u64_le(number.unwrap_or_default());
}

fn get_option(from: &mut impl Buf) -> Option<Option<u64>> {
    let there = from.try_get_u8().ok()? == 1;
    let number = from.try_get_u64_le().ok()?;
    Some(there.then_some(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_is_read_as_written() {
        let status = Status {
            id: 3,
            term: 9,
            leader: Some(1),
            state: "follower".to_owned(),
            entries: 12,
            applied: 11,
            persisted: 4,
            quorum_ms: None,
            members: vec![MemberStatus {
                id: 1,
                address: "127.0.0.1:8090".to_owned(),
                voter: true,
                entries: Some(12),
            }],
            joint: None,
            disk_fault: None,
        };
        let bytes = status.write();
        assert_eq!(Status::read(bytes.clone()).as_ref(), Some(&status));
        let joint = Status {
            joint: Some(JointVoters {
                old: vec![1, 2, 3],
                new: vec![1, 2],
            }),
            ..status.clone()
        };
        let joint_bytes = joint.write();
        assert_eq!(Status::read(joint_bytes.clone()), Some(joint));
        // The status of 0.3.1 ends after the members. Any other part of a status is malformed.
        let old_length = 106;
        assert_eq!(joint_bytes[..old_length], bytes[..old_length]);
        for end in 0..joint_bytes.len() {
            let expected = (end == old_length).then(|| status.clone());
            assert_eq!(Status::read(joint_bytes.slice(..end)), expected, "{end} bytes");
        }
    }
}
