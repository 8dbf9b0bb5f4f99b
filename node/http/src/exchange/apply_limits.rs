//! Limits of a user in an exchange: its networks, its sessions and its bandwidth.

use std::rc::Rc;

use filegrid_auth::client_limits::{ClientLimits, Direction, LimitedUser};
use filegrid_base::error::Error;
use filegrid_tree::AssociationId;

use super::Exchange;

impl Exchange {
    /// Applies the limits of an API user, or of the account with an ID.
    ///
    /// With a direction, the request transfers files: until it ends, it counts as a session and shares the bandwidth.
    /// Only the home node calls this for requests that concern files.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidToken`] if the user may not connect from this network: a stranger must not learn that the token
    /// is valid, so only the log has the reason. [`Error::TooManyRequests`] if there are too many sessions.
    pub async fn apply_limits(
        &mut self,
        limits: &Rc<ClientLimits>,
        (association, account): (AssociationId, Option<u64>),
        direction: Option<Direction>,
    ) -> Result<(), Error> {
        let user = LimitedUser {
            association,
            account,
            client: self.client.ip(),
        };
        match limits.begin_request(user, direction).await {
            Ok(throttle) => {
                self.throttle = throttle;
                Ok(())
            }
            Err(error @ Error::Forbidden(_)) => {
                self.log.fail(&error);
                Err(Error::InvalidToken("the token is not valid"))
            }
            Err(error) => Err(error),
        }
    }
}
