//! Chooses the member for a request, by what the earlier requests of a process have shown.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use filegrid_common::rpc::Destination;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::status::Status;
use crate::blocking::spawn_blocking;
use crate::limits::SILENT_MEMBER_AVOIDED_S;
use crate::member_list::MemberList;

/// Members of a cluster, with its leader and those that do not reply.
///
/// Clones share that, so that only one client of a process has to wait for a silent member.
#[derive(Debug, Clone, Default)]
pub struct KnownMembers(Arc<Mutex<Known>>);

#[derive(Debug, Default)]
struct Known {
    /// The present members with one address each, then the configured addresses that are not among them.
    members: Vec<Destination>,
    present_count: usize,
    configured: Vec<Destination>,
    /// Members as the cluster has named them; empty until it has.
    named: Vec<Destination>,
    memory: Option<Memory>,
    /// Index at which the search for a member begins.
    next: usize,
    leader: Option<Destination>,
    /// Time of each member's last reply.
    heard: HashMap<Destination, Instant>,
    /// Time of the last failure of each member that has not replied since.
    silent: HashMap<Destination, Instant>,
}

/// File that keeps the present members for the next start.
#[derive(Debug)]
struct Memory {
    path: PathBuf,
    cluster: String,
    /// Members with which the next start would begin.
    stored: Vec<Destination>,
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
        let failed = self.silent.get(member);
        failed.is_some_and(|failed| failed.elapsed() < Duration::from_secs(SILENT_MEMBER_AVOIDED_S))
    }

    fn present(&self) -> &[Destination] {
        self.members.get(..self.present_count).unwrap_or_default()
    }

    fn set_present(&mut self, present: Vec<Destination>) {
        let others = self.configured.iter().filter(|one| !present.contains(one));
        self.members = present.iter().chain(others).cloned().collect();
        self.present_count = present.len();
    }

    /// Returns the configured addresses of present members for which the cluster has other addresses.
    fn overriding(&self) -> impl Iterator<Item = &Destination> {
        let differs = |one: &&Destination| {
            let mut named = self.named.iter();
            named.any(|other| other.member == one.member && other.address != one.address)
        };
        self.configured.iter().filter(differs)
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
            present_count: members.len(),
            configured: members.clone(),
            members,
            ..Known::default()
        })))
    }
}

impl KnownMembers {
    /// Begins with the members in a file, and updates it whenever the cluster names other ones.
    ///
    /// The configured members remain as a last resort. If they have changed, or the name of the cluster has, the file
    /// is ignored. So is a file that cannot be read or written.
    #[must_use]
    pub fn remembered(configured: Vec<Destination>, cluster: &str, path: PathBuf) -> Self {
        let stored = MemberList::read(&path).and_then(|list| list.members_for(cluster, &configured));
        let stored = stored.unwrap_or_else(|| configured.clone());
        let mut known = Known {
            configured,
            ..Known::default()
        };
        known.set_present(stored.clone());
        let cluster = cluster.to_owned();
        known.memory = Some(Memory {
            path,
            cluster,
            stored,
        });
        Self(Arc::new(Mutex::new(known)))
    }

    /// Writes the present members to the file if they have changed. The next call repeats a failed attempt.
    pub(super) async fn store(&self) {
        let (path, list, earlier) = {
            let known = &mut *self.0.lock();
            let present = known.present().to_vec();
            let Some(memory) = known.memory.as_mut().filter(|memory| memory.stored != present) else {
                return;
            };
            let list = MemberList::new(&memory.cluster, &known.configured, &present);
            (
                memory.path.clone(),
                list,
                std::mem::replace(&mut memory.stored, present),
            )
        };
        if let Ok(Err(error)) = spawn_blocking(move || list.write(&path)).await {
            tracing::debug!(%error, "cannot store the list of members");
            if let Some(memory) = &mut self.0.lock().memory {
                memory.stored = earlier;
            }
        }
    }

    pub(super) fn count(&self) -> usize {
        self.0.lock().members.len()
    }

    /// Returns the present members.
    pub(super) fn present(&self) -> Vec<Destination> {
        self.0.lock().present().to_vec()
    }

    /// Returns each address at which a member may reply.
    #[must_use]
    pub fn all(&self) -> Vec<Destination> {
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
        known.silent.remove(member);
        known.heard.insert(member.clone(), Instant::now());
    }

    pub(super) fn note_silence(&self, member: &Destination) {
        self.0.lock().silent.insert(member.clone(), Instant::now());
        self.avoid(member);
    }

    /// Lets the next request go to the leader, although that was silent.
    pub(super) fn retry_leader(&self) {
        let known = &mut *self.0.lock();
        if let Some(leader) = &known.leader {
            known.silent.remove(leader);
        }
    }

    pub(super) fn has_replied_since(&self, member: &Destination, time: Instant) -> bool {
        let known = self.0.lock();
        known.heard.get(member).is_some_and(|heard| *heard >= time)
    }

    /// Returns the addresses that are silent since a failure, or that the cluster does not name.
    pub(super) fn doubtful(&self) -> Vec<Destination> {
        let known = self.0.lock();
        let is_unnamed = |member: &Destination| !known.named.is_empty() && !known.named.contains(member);
        let is_doubtful = |member: &&Destination| known.silent.contains_key(*member) || is_unnamed(member);
        known.members.iter().filter(is_doubtful).cloned().collect()
    }

    /// Returns the configured addresses that override those of the cluster, and have not replied yet.
    pub(super) fn unproven(&self) -> Vec<Destination> {
        let known = self.0.lock();
        let is_untried =
            |one: &&Destination| !known.heard.contains_key(*one) && !known.silent.contains_key(*one);
        known.overriding().filter(is_untried).cloned().collect()
    }

    /// Makes further requests go to a member.
    pub(super) fn prefer(&self, member: &Destination) {
        let mut known = self.0.lock();
        known.next = known.members.iter().position(|one| one == member).unwrap_or(0);
    }

    /// Takes the present members from the status of a member.
    ///
    /// A configured address, which may be that of a tunnel, overrides the address in the status unless it is silent.
    pub(super) fn learn(&self, from: &Destination, status: &Status) {
        let (mut known, named) = (self.0.lock(), status.destinations());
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
        // A member without a leader may be new, or may have been removed.
        if status.leader.is_none() || named.is_empty() {
            return;
        }
        known.named = named;
        let usable = |named: &Destination| {
            let mut overriding = known.overriding().filter(|one| !known.silent.contains_key(*one));
            overriding
                .find(|one| one.member == named.member)
                .unwrap_or(named)
                .clone()
        };
        let present: Vec<_> = known.named.iter().map(usable).collect();
        if present != known.present() {
            known.set_present(present);
            drop(known);
            self.prefer(from);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::members;
    use crate::raft::MemberStatus;

    fn list(text: &str) -> Vec<Destination> {
        members(&text.split(' ').map(str::to_owned).collect::<Vec<_>>()).unwrap()
    }

    fn tell(known: &KnownMembers, text: &str) {
        let member = |one: Destination| MemberStatus {
            id: one.member,
            address: one.address,
            voter: true,
            entries: None,
        };
        let status = Status {
            leader: Some(1),
            members: list(text).into_iter().map(member).collect(),
            ..Status::default()
        };
        known.learn(&list(text)[0], &status);
    }

    #[tokio::test]
    async fn a_configured_address_overrides_that_of_the_cluster_until_it_is_silent() {
        let known = KnownMembers::from(list("1@tunnel 9@gone"));
        tell(&known, "1@a 2@b");
        assert_eq!(known.present(), list("1@tunnel 2@b"));
        assert_eq!(known.doubtful(), list("1@tunnel 9@gone"));
        known.note_silence(&list("1@tunnel")[0]);
        tell(&known, "1@a 2@b");
        assert_eq!(known.present(), list("1@a 2@b"));
        assert_eq!(known.count(), 4);
    }

    #[tokio::test]
    async fn the_file_counts_only_for_the_configuration_that_has_written_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = MemberList::in_data(&directory.path().join("data"));
        let open = |cluster, configured| KnownMembers::remembered(list(configured), cluster, path.clone());
        let known = open("one", "1@a");
        tell(&known, "2@b 3@c");
        known.store().await;
        assert_eq!(
            open("one", "1@a").present(),
            list("1@a"),
            "the directory is missing"
        );
        std::fs::create_dir(path.parent().unwrap()).unwrap();
        known.store().await;
        assert_eq!(open("one", "1@a").all(), list("2@b 3@c 1@a"));
        assert_eq!(open("renamed", "1@a").all(), list("1@a"));
        assert_eq!(open("one", "1@restored").all(), list("1@restored"));
        std::fs::write(&path, "{").unwrap();
        assert_eq!(open("one", "1@a").all(), list("1@a"));
    }
}
