//! Chooses the member for a request, by what the earlier requests of a process have shown.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use filegrid_common::rpc::Destination;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::status::Status;
use crate::limits::SILENT_MEMBER_AVOIDED_S;

/// Members of a cluster, with its leader and those that do not reply.
///
/// Clones share that, so that only one client of a process has to wait for a silent member.
#[derive(Debug, Clone, Default)]
pub struct KnownMembers(Arc<Mutex<Known>>);

#[derive(Debug, Default)]
struct Known {
    /// The configured members, then those that the cluster has named.
    members: Vec<Destination>,
    configured_count: usize,
    /// Index at which the search for a member begins.
    next: usize,
    leader: Option<Destination>,
    /// Time of each member's last reply.
    heard: BTreeMap<u64, Instant>,
    /// Time of the last failure of each member that has not replied since.
    silent: BTreeMap<u64, Instant>,
}

/// Way of a request to the leader.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// The leader, or a member that names it.
    Direct(Destination),
    /// A member that forwards the request, since the leader does not reply to this process.
    Through(Destination),
}

impl Known {
    fn is_silent(&self, member: &Destination) -> bool {
        let failed = self.silent.get(&member.member);
        failed.is_some_and(|failed| failed.elapsed() < Duration::from_secs(SILENT_MEMBER_AVOIDED_S))
    }

    fn choose(&mut self) -> Option<Destination> {
        let count = self.members.len();
        let mut indexes = (self.next..self.next + count).map(|index| index % count);
        let replies = |index: &usize| self.members.get(*index).is_some_and(|one| !self.is_silent(one));
        self.next = indexes.clone().find(replies).or_else(|| indexes.next())?;
        self.members.get(self.next).cloned()
    }
}

impl From<Vec<Destination>> for KnownMembers {
    fn from(members: Vec<Destination>) -> Self {
        Self(Arc::new(Mutex::new(Known {
            configured_count: members.len(),
            members,
            ..Known::default()
        })))
    }
}

impl KnownMembers {
    pub(super) fn count(&self) -> usize {
        self.0.lock().members.len()
    }

    pub(super) fn all(&self) -> Vec<Destination> {
        self.0.lock().members.clone()
    }

    /// Returns the member for requests that any member can serve. It stays the same while it replies.
    pub(super) fn any(&self) -> Option<Destination> {
        self.0.lock().choose()
    }

    pub(super) fn route_to_leader(&self) -> Option<Route> {
        let mut known = self.0.lock();
        let Some(leader) = known.leader.clone() else {
            return known.choose().map(Route::Direct);
        };
        if !known.is_silent(&leader) {
            return Some(Route::Direct(leader));
        }
        let member = known.choose()?;
        Some(if known.is_silent(&member) {
            Route::Direct(member)
        } else {
            Route::Through(member)
        })
    }

    pub(super) fn set_leader(&self, leader: Destination) {
        self.0.lock().leader = Some(leader);
    }

    /// Makes further requests prefer another member.
    pub(super) fn avoid(&self, member: &Destination) {
        let mut known = self.0.lock();
        known.leader.take_if(|leader| leader == member);
        if known.members.get(known.next) == Some(member) {
            known.next += 1;
        }
    }

    pub(super) fn note_reply(&self, member: &Destination) {
        let mut known = self.0.lock();
        known.silent.remove(&member.member);
        known.heard.insert(member.member, Instant::now());
    }

    pub(super) fn note_silence(&self, member: &Destination) {
        self.0.lock().silent.insert(member.member, Instant::now());
        self.avoid(member);
    }

    /// Lets the next request go to the leader, although that was silent.
    pub(super) fn retry_leader(&self) {
        let known = &mut *self.0.lock();
        if let Some(leader) = &known.leader {
            known.silent.remove(&leader.member);
        }
    }

    pub(super) fn has_replied_since(&self, member: &Destination, time: Instant) -> bool {
        let known = self.0.lock();
        known
            .heard
            .get(&member.member)
            .is_some_and(|heard| *heard >= time)
    }

    /// Returns the members that have not replied since their last failure.
    pub(super) fn silent(&self) -> Vec<Destination> {
        let known = self.0.lock();
        let is_silent = |member: &&Destination| known.silent.contains_key(&member.member);
        known.members.iter().filter(is_silent).cloned().collect()
    }

    /// Replaces the members that are not configured by those that a member has named.
    pub(super) fn learn(&self, from: &Destination, status: &Status) {
        let (mut known, mut named) = (self.0.lock(), status.destinations());
        // Replies that were forwarded do not show that another member leads.
        if known
            .leader
            .as_ref()
            .is_some_and(|leader| known.is_silent(leader))
        {
            known.leader = named
                .iter()
                .find(|one| Some(one.member) == status.leader)
                .cloned();
        }
        let count = known.configured_count;
        let before = known.members.split_off(count);
        named.retain(|other| known.members.iter().all(|one| one.member != other.member));
        let has_changed = named != before;
        known.members.extend(named);
        if has_changed {
            known.next = known.members.iter().position(|one| one == from).unwrap_or(0);
        }
    }
}
