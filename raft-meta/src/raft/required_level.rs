//! Keeps members out of the cluster whose protocol level is below the cluster version.
//!
//! Such a member accepts entries, and stops when it applies them. With a vote it could cost the others their majority.

use std::time::Duration;

use filegrid_common::cluster_version::Level;
use filegrid_common::rpc::Destination;

use super::member::Member;
use super::membership::MembersError;
use crate::limits::PING_TIMEOUT_S;
use crate::node_api::member_level;

impl Member {
    /// Sets the level that a member needs to join or to get a vote.
    pub(crate) fn require_level(&self, level: Level) {
        *self.inner.required_level.lock() = level;
    }

    /// Checks the level of a new member.
    ///
    /// A learner may be added before it runs, but only a running one gets a vote.
    pub(super) async fn check_level(&self, id: u64, address: Option<&str>) -> Result<(), MembersError> {
        let required = *self.inner.required_level.lock();
        let to = address.map(|address| Destination {
            member: id,
            address: address.to_owned(),
        });
        let Some(to) = to
            .or_else(|| self.destination(id))
            .filter(|_| required > Level::BASE)
        else {
            return Ok(());
        };
        match member_level(&*self.inner.carrier, &to, Duration::from_secs(PING_TIMEOUT_S)).await {
            Some(level) if level < required => Err(MembersError::Refused(format!(
                "cannot add member {id}: it runs version {level}, and the cluster version is {required}; upgrade it"
            ))),
            None if address.is_none() => Err(MembersError::Refused(format!(
                "cannot give member {id} a vote: it does not report its version; check that it runs {required} or later"
            ))),
            Some(_) | None => Ok(()),
        }
    }
}
