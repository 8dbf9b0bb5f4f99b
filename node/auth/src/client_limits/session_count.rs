//! Number of open sessions of associations and accounts.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::error::Error;
use parking_lot::{Mutex, MutexGuard};

use super::{LimitOwner, LimitedUser};
use crate::UserLimits;

/// `Retry-After` for a session that is one too many: others end at any time.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// Open sessions by their owners. A session of an account also counts for its association.
#[derive(Debug, Default)]
pub(super) struct SessionCounts(Mutex<HashMap<LimitOwner, u32>>);

/// Permit for one session, which counts until it is dropped.
#[derive(Debug)]
pub struct SessionPermit {
    counts: Arc<SessionCounts>,
    user: LimitedUser,
}

impl SessionCounts {
    /// Counts a session until the permit is dropped.
    ///
    /// # Errors
    ///
    /// [`Error::TooManyRequests`], which names the limit.
    pub(super) fn admit(
        self: &Arc<Self>,
        user: &LimitedUser,
        limits: &UserLimits,
    ) -> Result<SessionPermit, Error> {
        let mut counts = self.lock();
        let of_account = limits.account.as_ref().and_then(|limits| limits.max_sessions);
        let account = user.account_owner().zip(of_account);
        let association = Some(user.association_owner()).zip(limits.association.max_sessions);
        for (name, limit) in [("account", account), ("association", association)] {
            if let Some((owner, max_count)) = limit
                && counts.get(&owner).is_some_and(|count| *count >= max_count)
            {
                return Err(too_many(name, max_count));
            }
        }
        for owner in user.owners() {
            *counts.entry(owner).or_default() += 1;
        }
        Ok(SessionPermit {
            counts: Arc::clone(self),
            user: *user,
        })
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<LimitOwner, u32>> {
        self.0.lock()
    }
}

impl Drop for SessionPermit {
    fn drop(&mut self) {
        let mut counts = self.counts.lock();
        for owner in self.user.owners() {
            if let Some(count) = counts.get_mut(&owner) {
                *count = count.saturating_sub(1);
                if *count == 0 {
                    counts.remove(&owner);
                }
            }
        }
    }
}

fn too_many(owner: &str, max_count: u32) -> Error {
    Error::TooManyRequests {
        detail: format!(
            "too many sessions: maxSessions of the {owner} is {max_count}; end one, or try again later"
        ),
        retry_after: RETRY_AFTER,
    }
}

#[cfg(test)]
mod tests {
    use filegrid_common::registry::Limits;
    use filegrid_tree::AssociationId;

    use super::*;

    fn user(account: Option<u64>) -> LimitedUser {
        LimitedUser {
            association: AssociationId::from_bytes([1; 16]),
            account,
            client: [192, 0, 2, 1].into(),
        }
    }

    fn limits(association: u32, account: u32) -> UserLimits {
        let limits = |max_count| Limits {
            max_sessions: Some(max_count),
            ..Limits::default()
        };
        UserLimits {
            association: limits(association),
            account: Some(limits(account)),
            ..UserLimits::default()
        }
    }

    #[test]
    fn sessions_of_an_account_count_for_its_association_too() {
        let counts = Arc::<SessionCounts>::default();
        let admit = |account| counts.admit(&user(account), &limits(3, 2));
        let refusal = |account| admit(account).unwrap_err().to_string();
        let anna = [admit(Some(1)).unwrap(), admit(Some(1)).unwrap()];
        assert!(refusal(Some(1)).contains("maxSessions of the account is 2"));
        let joe = admit(Some(2)).unwrap();
        for account in [Some(2), Some(3), None] {
            assert!(refusal(account).contains("maxSessions of the association is 3"));
        }
        drop(joe);
        let api_user = admit(None).unwrap();
        drop((anna, api_user));
        assert!(counts.lock().is_empty());
    }

    #[test]
    fn a_lower_limit_ends_no_session() {
        let counts = Arc::<SessionCounts>::default();
        let unlimited = UserLimits::default();
        let open: Vec<_> = (0..5)
            .map(|_| counts.admit(&user(Some(1)), &unlimited).unwrap())
            .collect();
        assert!(counts.admit(&user(Some(1)), &limits(9, 1)).is_err());
        drop(open);
        assert!(counts.admit(&user(Some(1)), &limits(9, 1)).is_ok());
    }
}
