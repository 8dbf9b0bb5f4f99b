//! Lets members find each other at new addresses, without a leader or a majority.
//!
//! The addresses in the Raft log change only by a commit, for which the members must reach each other first. So each
//! member tells its address to all that it can reach, and they use it until the log has it. A wrong address does no
//! harm: the certificate proves which member replies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use filegrid_common::rpc::{CallError, Destination, Identity, Method, RpcError, Transport, write_json};
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::member::Member;
use super::membership::{MembersChange, MembersError};
use super::status::Status;
use crate::limits::{ANNOUNCE_INTERVAL, MEMBER_ADDRESS_MAX_BYTES, PING_TIMEOUT_S};

/// Transport that prefers the address at which a member was last found to the address in the log.
pub(super) struct AddressBook {
    direct: Arc<dyn Transport>,
    found: Arc<Mutex<BTreeMap<u64, String>>>,
}

impl AddressBook {
    pub(super) fn new(direct: Arc<dyn Transport>) -> Self {
        let found = Arc::default();
        Self { direct, found }
    }
}

impl Transport for AddressBook {
    fn call(
        &self,
        to: &Destination,
        method: Method,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, CallError>> {
        let found = self.found.lock().get(&to.member).cloned();
        let Some(address) = found.filter(|address| *address != to.address) else {
            return self.direct.call(to, method, body);
        };
        let (member, found) = (to.member, Arc::clone(&self.found));
        let to = Destination { member, address };
        let reply = self.direct.call(&to, method, body);
        Box::pin(async move {
            let reply = reply.await;
            // The member may have moved again, and the log may know where to.
            if matches!(reply, Err(CallError::Unreachable(_))) {
                let mut found = found.lock();
                found.retain(|member, address| (*member, &*address) != (to.member, &to.address));
            }
            reply
        })
    }
}

/// Reply of a member to an announcement.
struct Contact {
    at: Destination,
    status: Status,
    /// Addresses at which it knows other members.
    hints: Vec<Destination>,
}

impl Member {
    /// Serves [`Method::ANNOUNCE`].
    pub(super) fn note_announcement(&self, from: &Identity, body: &[u8]) -> Result<Bytes, RpcError> {
        let address = str::from_utf8(body).ok();
        let address = address.filter(|text| (1..=MEMBER_ADDRESS_MAX_BYTES).contains(&text.len()));
        let address = address.ok_or_else(|| RpcError::BadRequest("malformed address".to_owned()))?;
        let members = self.status().members;
        let mut found = self.inner.addresses.found.lock();
        found.retain(|id, _| members.iter().any(|one| one.id == *id));
        let sender = members.iter().find(|one| Identity::member(one.id) == *from);
        // An address that the log has already must not replace a configured one at which the member replies.
        if let Some(sender) = sender.filter(|one| one.address != address) {
            found.insert(sender.id, address.to_owned());
        }
        write_json(&*found)
    }

    /// Announces the address of this member until the cluster has it, and whenever it has no leader.
    ///
    /// Ends with the member: this task holds a handle of the log, which stays open until all are dropped.
    pub(super) async fn announce_address(self) {
        let announce = async {
            let (mut hints, mut is_stored) = (Vec::new(), false);
            let mut reported = String::new();
            loop {
                let status = self.status();
                // A leader will add a new member with its address.
                if !status.members.is_empty() && (!is_stored || !self.has_working_leader(&status)) {
                    let contacts = self.contact_all(&status, &hints).await;
                    // Once is enough. Two copies of a member would otherwise take turns for ever.
                    is_stored = is_stored || self.is_address_committed();
                    if !is_stored
                        && let Err(error) = self.store_address(&contacts).await
                        && std::mem::replace(&mut reported, error.to_string()) != reported
                    {
                        tracing::info!(%error, "cannot announce the address of this member yet");
                    }
                    hints = contacts.into_iter().flat_map(|contact| contact.hints).collect();
                }
                tokio::time::sleep(ANNOUNCE_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = self.ended() => {}
            () = announce => {}
        }
    }

    /// Returns false without a leader, and for a leader to which no majority replies.
    fn has_working_leader(&self, status: &Status) -> bool {
        let is_recent = |ms| ms < self.inner.options.timing.election_max_ms;
        let is_working = |leader| leader != status.id || status.quorum_ms.is_some_and(is_recent);
        status.leader.is_some_and(is_working)
    }

    fn is_address_committed(&self) -> bool {
        let (receiver, options) = (self.inner.raft.metrics(), &self.inner.options);
        let metrics = receiver.borrow();
        let own = metrics.membership_config.membership().get_node(&options.id);
        own.is_some_and(|own| own.address == options.address)
            && *metrics.membership_config.log_id() <= metrics.last_applied
    }

    /// Announces this member at each address that another one may have, and returns the replies.
    async fn contact_all(&self, status: &Status, hints: &[Destination]) -> Vec<Contact> {
        let (stored, mut candidates) = (status.destinations(), Vec::new());
        for one in self.inner.options.configured.iter().chain(hints).chain(&stored) {
            if one.member != status.id && !one.address.is_empty() && !candidates.contains(&one) {
                candidates.push(one);
            }
        }
        let contacts = candidates.into_iter().map(async |at| {
            let contact = timeout(ANNOUNCE_INTERVAL, self.contact(at)).await.ok()??;
            if !stored.contains(at) {
                let mut found = self.inner.addresses.found.lock();
                found.insert(at.member, at.address.clone());
            }
            Some(contact)
        });
        join_all(contacts).await.into_iter().flatten().collect()
    }

    async fn contact(&self, at: &Destination) -> Option<Contact> {
        let (direct, own) = (&self.inner.addresses.direct, self.inner.options.address.clone());
        let status = Status::read(direct.call(at, Method::STATUS, Bytes::new()).await.ok()?)?;
        // Members of 0.3.1 refuse the announcement.
        let found = direct.call(at, Method::ANNOUNCE, own.into()).await;
        let found = found.ok().and_then(|json| serde_json::from_slice(&json).ok());
        let found: BTreeMap<u64, String> = found.unwrap_or_default();
        let found = found
            .into_iter()
            .map(|(member, address)| Destination { member, address });
        Some(Contact {
            at: at.clone(),
            hints: found.chain(status.destinations()).collect(),
            status,
        })
    }

    /// Has the leader store the address of this member, unless the log contains it.
    ///
    /// A member that the leader cannot reach knows no leader, so it takes that from the replies.
    async fn store_address(&self, contacts: &[Contact]) -> Result<(), MembersError> {
        let (own, address) = (self.status(), &self.inner.options.address);
        let leaders = contacts
            .iter()
            .filter(|one| one.status.leader == Some(one.at.member));
        let leader = leaders.max_by_key(|one| one.status.term);
        let leader = leader.filter(|one| own.leader != Some(own.id) || one.status.term > own.term);
        let members = &leader.map_or(&own, |one| &one.status).members;
        if !members
            .iter()
            .any(|one| one.id == own.id && one.address != *address)
        {
            return Ok(());
        }
        let change = MembersChange::Readdress(own.id, address.clone());
        let stored = async {
            let Some(leader) = leader else {
                return self.change(change).await;
            };
            let direct = &self.inner.addresses.direct;
            let reply = direct.call(&leader.at, Method::MEMBERS, change.write()).await;
            reply.map(drop).map_err(MembersError::from)
        };
        let stored = timeout(Duration::from_secs(PING_TIMEOUT_S), stored).await;
        stored.unwrap_or_else(|_| Err(MembersError::Unknown("no majority replies".to_owned())))
    }
}
