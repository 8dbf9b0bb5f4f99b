//! Logouts. The registry remembers an ended login until none of its tokens can be valid.
//!
//! # Layout
//!
//! An ended login is a [`Resource`] of the operator with the kind of a share link. The operator has no links, so no
//! route shows it. Members of version 0.2.0 replicate such a row, whereas a new command would stop them.
//!
//! | field | content |
//! |---|---|
//! | `id` | ID of the login |
//! | `created_by` | AssociationKey, `/`, and the ID of the account or the AccessKey |
//! | `settings` | time from which the row may be deleted, in Unix seconds |

use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::registry::{Author, Registry, RegistryCommand, Resource, ResourceKind};
use filegrid_tree::AssociationId;
use uuid::Uuid;

use super::{Principal, RegistryWriter};
use crate::limits::{LOGOUT_MARGIN_S, LOGOUTS_ASSOCIATION_MAX_COUNT, LOGOUTS_USER_MAX_COUNT};

const KIND: ResourceKind = ResourceKind::Share;
/// Expired rows that a logout deletes. With more than one, their number falls after a peak.
const DELETED_COUNT: usize = 2;

/// Returns true if a logout has ended a login.
pub(super) fn has_ended(registry: &Registry, login: Uuid) -> bool {
    registry.resource(AssociationId::NIL, login).is_some()
}

impl RegistryWriter {
    /// Ends the login of a token, with all its renewals. `token_s` is the lifetime of a token.
    ///
    /// # Errors
    ///
    /// [`Error::TooManyRequests`] after too many logouts, and those of [`RegistryWriter::submit`].
    pub async fn end_login(&self, principal: &Principal, token_s: u64) -> Result<(), Error> {
        let Some(id) = principal.login else {
            return Ok(());
        };
        let now_s = clock::now_s();
        self.delete_expired_logins(now_s).await?;
        let association = format!("{}/", principal.association);
        let user = match principal.account {
            Some(account) => format!("{association}{account}"),
            None => format!("{association}{}", principal.access_key),
        };
        let last_token_s = principal.expires_s().max(now_s + token_s);
        let row = Resource {
            association: AssociationId::NIL,
            id,
            kind: KIND,
            settings: (last_token_s + LOGOUT_MARGIN_S).to_string(),
            sealed: String::new(),
            uses: Vec::new(),
            enabled: false,
            disabled_reason: String::new(),
            root: "/".to_owned(),
            created_by: user.clone(),
            account: None,
            created_at: clock::now_ms(),
            revision: 1,
        };
        let created = self.create_resource(Author::of_kind("system", row.created_at), row, |rows| {
            let of_association = rows.filter(|row| row.created_by.starts_with(&association));
            let live: Vec<_> = of_association.filter(|row| !is_expired(row, now_s)).collect();
            if live.iter().filter(|row| row.created_by == user).count() >= LOGOUTS_USER_MAX_COUNT {
                return Err(too_many("user", LOGOUTS_USER_MAX_COUNT));
            }
            if live.len() >= LOGOUTS_ASSOCIATION_MAX_COUNT {
                return Err(too_many("association", LOGOUTS_ASSOCIATION_MAX_COUNT));
            }
            Ok(())
        });
        match created.await {
            // Another request has ended the login.
            Err(Error::Conflict(_)) if has_ended(&self.current(), id) => Ok(()),
            Err(Error::Conflict(_)) => Err(too_many("cluster", KIND.max_count())),
            other => other,
        }
    }

    async fn delete_expired_logins(&self, now_s: u64) -> Result<(), Error> {
        let (association, registry) = (AssociationId::NIL, self.current());
        let expired = registry
            .resources_of(association, KIND)
            .filter(|row| is_expired(row, now_s));
        for id in expired.map(|row| row.id).take(DELETED_COUNT) {
            match self
                .submit(RegistryCommand::DeleteResource { association, id })
                .await
            {
                // Another logout may have deleted it.
                Ok(_) | Err(Error::NotFound(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

fn is_expired(row: &Resource, now_s: u64) -> bool {
    row.settings.parse().is_ok_and(|until_s: u64| until_s <= now_s)
}

fn too_many(owner: &str, max_count: usize) -> Error {
    Error::TooManyRequests {
        detail: format!(
            "cannot end the login: the {owner} has {max_count} recent logouts, the maximum; try again later"
        ),
        retry_after: Duration::from_secs(60),
    }
}
