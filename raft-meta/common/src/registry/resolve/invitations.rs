//! Rules that end an invitation with its issuer.
//!
//! The command that takes an issuer's rights also removes its invitations, so undoing that change revives no link.

use filegrid_tree::{AssociationId, TreePath};
use uuid::Uuid;

use super::{Outcome, ResolvedCommand};
use crate::registry::{
    Account, AccountView, FIRST_OPERATOR, IssuerId, LoginChange, Registry, RegistryCommand, RegistryError,
    ResourceKind, Rights, Row, RowChange, RowKey, Scope, Scopes,
};

/// Rights of an account or API user that may issue invitations.
struct IssuerRights {
    scopes: Scopes,
    view: AccountView,
    /// End date in Unix milliseconds; the maximum if there is none.
    expires_at: i64,
}

impl IssuerRights {
    /// Returns `None` for a user who may invite nobody.
    fn of(row: &Row) -> Option<Self> {
        let (scopes, view, expires_at) = match row {
            Row::User(user) if user.enabled && user.scopes.has(Scope::AccountUpdate) => {
                let root = TreePath::parse(&user.root).ok()?;
                let view = AccountView::of_root(root, Rights::of_scopes(user.scopes));
                (user.scopes, view, user.expires_at)
            }
            Row::Account(account) if account.enabled && account.logins.scopes.has(Scope::AccountUpdate) => {
                let person = account.logins.identity.as_ref();
                if person.is_some_and(|person| person.confirmed_at.is_none()) {
                    return None;
                }
                let scopes = account.token_scopes().or(account.logins.scopes);
                (scopes, account.view().ok()?, account.restrictions.expires_at)
            }
            _ => return None,
        };
        Some(Self {
            scopes,
            view,
            expires_at: expires_at.unwrap_or(i64::MAX),
        })
    }

    fn contains(&self, scopes: Scopes, view: &AccountView) -> bool {
        self.scopes.and(scopes) == scopes && self.view.excess_of(view).is_empty()
    }
}

impl Registry {
    /// Returns the end date of an issuer in Unix milliseconds; `None` if it may invite nobody.
    #[must_use]
    pub fn issuer_expires_at(&self, association: AssociationId, issuer: &IssuerId) -> Option<i64> {
        let key = match issuer {
            IssuerId::Account(id) => RowKey::Account(association, *id),
            IssuerId::User(access_key) => RowKey::User(association, access_key.clone()),
            // An operator who logs in through a provider has no row.
            IssuerId::Operator(_) => return Some(i64::MAX),
        };
        Some(IssuerRights::of(&self.object_row(&key)?)?.expires_at)
    }

    /// Adds the accounts whose invitations a command ends, because it takes rights from their issuer.
    pub(super) fn with_ended_invitations(
        &self,
        command: &RegistryCommand,
        mut resolved: ResolvedCommand,
    ) -> Result<ResolvedCommand, RegistryError> {
        self.check_issuers(command)?;
        let key = command.object(Outcome::Done);
        let accounts = key.and_then(|key| match key {
            RowKey::Resource(association, id) => self.ended_with_provider((association, id), &resolved.rows),
            key => self.ended_invitations(&key, &resolved.rows),
        });
        let rows = accounts.into_iter().flatten().map(Row::Account);
        resolved.rows.extend(rows.map(RowChange::Put));
        Ok(resolved)
    }

    /// Refuses an invitation whose issuer has left since the node checked the request.
    fn check_issuers(&self, command: &RegistryCommand) -> Result<(), RegistryError> {
        let RegistryCommand::UpdateAccount {
            association, change, ..
        } = command
        else {
            return Ok(());
        };
        for step in &change.logins {
            if let LoginChange::Invite { invitation, .. } = step
                && let Some(issuer) = &invitation.issuer
                && self.issuer_expires_at(*association, &issuer.id).is_none()
            {
                let reason = "the issuer of the invitation has lost the right to change accounts";
                return Err(RegistryError::Conflict(reason.to_owned()));
            }
        }
        Ok(())
    }

    /// Returns the accounts that lose their invitations because a command disables or deletes a provider.
    fn ended_with_provider(
        &self,
        (association, id): (AssociationId, Uuid),
        rows: &[RowChange],
    ) -> Option<Vec<Account>> {
        self.resource(association, id)
            .filter(|old| old.kind == ResourceKind::Provider && old.enabled)?;
        rows.iter().find(|change| match change {
            RowChange::Put(Row::Resource(new)) => new.id == id && !new.enabled,
            RowChange::Put(_) => false,
            RowChange::Remove(removed) => *removed == RowKey::Resource(association, id),
        })?;
        let is_person = |account: &Account, issuer: &IssuerId| match issuer {
            IssuerId::Account(issuer) => self
                .account(account.association, *issuer)
                .and_then(|issuer| issuer.logins.identity.as_ref())
                .is_some_and(|person| person.provider == id),
            // No row says through which provider an operator has logged in.
            IssuerId::Operator(name) => {
                association.is_nil()
                    && name != FIRST_OPERATOR
                    && self.object_row(&RowKey::NamedOperator(name.clone())).is_none()
            }
            IssuerId::User(_) => false,
        };
        let tenants = self
            .associations()
            .filter(|tenant| association.is_nil() || tenant.association().key == association);
        let changed = tenants
            .flat_map(|tenant| tenant.accounts())
            .filter_map(|account| {
                let issuer = &account.logins.invitation.as_ref()?.issuer.as_ref()?.id;
                is_person(account, issuer).then(|| limited_to(account, issuer, None))?
            });
        Some(changed.collect())
    }

    /// Returns the accounts that change with the object `key`; `None` if no issuer loses a right.
    fn ended_invitations(&self, key: &RowKey, rows: &[RowChange]) -> Option<Vec<Account>> {
        let (association, issuer) = match key {
            RowKey::Account(association, id) => (Some(*association), IssuerId::Account(*id)),
            RowKey::User(association, name) => (Some(*association), IssuerId::User(name.clone())),
            RowKey::NamedOperator(name) => (None, IssuerId::Operator(name.clone())),
            _ => return None,
        };
        let old = self.object_row(key)?;
        let new = rows.iter().find_map(|change| match change {
            RowChange::Put(row) => (row.key() == *key).then(|| IssuerRights::of(row)),
            RowChange::Remove(removed) => (removed == key).then_some(None),
        })?;
        let tenants = match association {
            Some(association) => {
                let old = IssuerRights::of(&old)?;
                let keeps_all = |new: &IssuerRights| {
                    new.expires_at >= old.expires_at && new.contains(old.scopes, &old.view)
                };
                if new.as_ref().is_some_and(keeps_all) {
                    return None;
                }
                vec![self.association_state(association)?]
            }
            None => self.associations().collect(),
        };
        let accounts = tenants.into_iter().flat_map(|tenant| tenant.accounts());
        // The command itself writes or removes the row of an account that has invited itself.
        let others = accounts.filter(|account| issuer != IssuerId::Account(account.id));
        let changed = others.filter_map(|account| limited_to(account, &issuer, new.as_ref()));
        Some(changed.collect())
    }
}

/// Limits an account's invitation to the rights that its issuer keeps; `None` if nothing changes.
fn limited_to(account: &Account, issuer: &IssuerId, rights: Option<&IssuerRights>) -> Option<Account> {
    let invitation = account.logins.invitation.as_ref();
    let mut invitation = invitation.filter(|open| open.is_from(issuer))?.clone();
    let view = account.view().ok()?;
    let mut changed = account.clone();
    changed.logins.invitation = match rights.filter(|rights| rights.contains(account.logins.scopes, &view)) {
        Some(rights) if invitation.expires_at <= rights.expires_at => return None,
        Some(rights) => {
            invitation.expires_at = rights.expires_at;
            Some(invitation)
        }
        None => None,
    };
    Some(changed)
}
