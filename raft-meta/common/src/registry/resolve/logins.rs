//! Rules of scopes, second factors, app passwords and providers of accounts.

use std::collections::BTreeMap;

use filegrid_tree::AssociationId;

use super::{ResolvedCommand, check_length, check_room, check_text, done, is_mail_address};
use crate::limits::{APP_PASSWORDS_MAX_COUNT, GROUPS_MAX_BYTES, HASH_MAX_BYTES, NAME_SHOWN_MAX_BYTES};
use crate::registry::{
    Account, AccountLogins, LoginChange, NotedLogin, OneTimeCode, Registry, RegistryError, Right, Row,
    RowChange, Scopes,
};

impl Registry {
    /// Stores login times. A later command wins even with an earlier time, which repairs a wrong clock.
    pub(super) fn note_logins(&self, logins: &[NotedLogin]) -> ResolvedCommand {
        let mut accounts = BTreeMap::new();
        for login in logins {
            let Some(stored) = self.account(login.association, login.account) else {
                continue;
            };
            let entry = accounts.entry((login.association, login.account));
            let account = entry.or_insert_with(|| Account::clone(stored));
            account.last_login_at = Some(login.at);
            let mut passwords = account.logins.app_passwords.iter_mut();
            if let Some(password) = passwords.find(|password| Some(password.id) == login.app_password) {
                password.last_used_at = Some(login.at);
            }
        }
        let rows = accounts.into_values().map(Row::Account);
        done(rows.map(RowChange::Put).collect())
    }

    /// Marks a code as used. Sessions continue.
    pub(super) fn use_code(
        &self,
        association: AssociationId,
        id: u64,
        code: &OneTimeCode,
    ) -> Result<ResolvedCommand, RegistryError> {
        let mut account = self.account_or_refuse(association, id)?.clone();
        let used = || RegistryError::Conflict("the code was used already".to_owned());
        let totp = account.logins.totp.as_mut().ok_or_else(used)?;
        match code {
            OneTimeCode::Step(step) if *step > totp.last_step => totp.last_step = *step,
            OneTimeCode::Recovery(hash) if totp.recovery_hashes.contains(hash) => {
                totp.recovery_hashes.retain(|other| other != hash);
            }
            OneTimeCode::Step(_) | OneTimeCode::Recovery(_) => return Err(used()),
        }
        Ok(done(vec![RowChange::Put(Row::Account(account))]))
    }
}

/// Applies one step to an account that still has its old version.
pub(super) fn apply(account: &mut Account, change: &LoginChange) -> Result<(), RegistryError> {
    let logins = &mut account.logins;
    match change {
        LoginChange::ExpectVersion(version) if *version == account.version => {}
        LoginChange::ExpectVersion(_) => {
            let reason = "the account was changed at the same time; repeat the request, or log in again";
            return Err(RegistryError::Conflict(reason.to_owned()));
        }
        LoginChange::Scopes(scopes) => logins.scopes = *scopes,
        LoginChange::SelfService(is_allowed) => logins.self_service = *is_allowed,
        LoginChange::RequireTotp(is_required) => logins.require_totp = *is_required,
        LoginChange::Totp(totp) => logins.totp.clone_from(totp),
        LoginChange::AddPassword(password) => {
            let count = logins.app_passwords.len();
            check_room("account", count, APP_PASSWORDS_MAX_COUNT, "app passwords")?;
            check_length("name", &password.name, NAME_SHOWN_MAX_BYTES)?;
            check_text("name", &password.name)?;
            check_length("hash", &password.hash, HASH_MAX_BYTES)?;
            logins.app_passwords.push(password.clone());
        }
        LoginChange::RemovePassword(id) => {
            let index = logins
                .app_passwords
                .iter()
                .position(|password| password.id == *id);
            let index = index.ok_or_else(|| RegistryError::NotFound(format!("the app password {id}")))?;
            logins.app_passwords.remove(index);
        }
        LoginChange::Identity(identity) => logins.identity.clone_from(identity),
        LoginChange::Membership(step) if step.old.as_ref() == logins.membership.as_deref() => {
            logins.membership = step.new.clone().map(Box::new);
        }
        LoginChange::Membership(_) => {
            let reason = "the account was changed at the same time; repeat the request";
            return Err(RegistryError::Conflict(reason.to_owned()));
        }
        LoginChange::Email(address) => logins.email.clone_from(address),
        LoginChange::MustChangePassword(is_required) => logins.must_change_password = *is_required,
        LoginChange::Invite { invitation, email } => {
            let open = logins.open_invitation(invitation.created_at);
            let would_cancel = invitation.issuer.is_none() && open.is_some_and(|open| open.issuer.is_some());
            if would_cancel || logins.email != *email {
                let reason = "the account was changed at the same time; repeat the request";
                return Err(RegistryError::Conflict(reason.to_owned()));
            }
            logins.invitation = Some(invitation.clone());
        }
        LoginChange::UseInvitation(id) => {
            let used = logins.invitation.take_if(|open| open.id == *id);
            used.ok_or_else(|| RegistryError::Conflict("the link has ended; ask for a new one".to_owned()))?;
        }
        LoginChange::WithdrawInvitation => logins.invitation = None,
        LoginChange::Confirm(provider, at_ms) => {
            if let Some(identity) = &mut logins.identity {
                (identity.provider, identity.confirmed_at) = (*provider, *at_ms);
            }
        }
    }
    Ok(())
}

/// Ends the invitation of an account that is disabled, or gets other credentials or rights.
///
/// Its issuer had the old rights, but perhaps not the new ones.
pub(super) fn end_outdated_invitation(old: &Account, new: &mut Account) {
    let is_outdated = (old.enabled && !new.enabled)
        || new.logins.identity.is_some()
        || old.password_hash != new.password_hash
        || old.logins.email != new.logins.email
        || old.logins.scopes != new.logins.scopes
        || (old.access, &old.chroot, &old.file_rights) != (new.access, &new.chroot, &new.file_rights);
    if is_outdated {
        new.logins.invitation = None;
    }
}

pub(super) fn check(account: &Account) -> Result<(), RegistryError> {
    let logins = &account.logins;
    if let Some(other) = logins
        .scopes
        .iter()
        .find(|scope| !Scopes::management().has(*scope))
    {
        let reason = format!(
            "{} is no management scope; AccessRights gives rights on files",
            other.name()
        );
        return Err(RegistryError::invalid("Scopes", reason));
    }
    // Each of them would show the files of others.
    let may_list = account.file_rights.anywhere(account.access).has(Right::List);
    if !may_list && logins.scopes != Scopes::default() {
        return Err(RegistryError::invalid(
            "Scopes",
            "an account with WO, or without the right list, can have none",
        ));
    }
    // Its jobs, keys and accounts would read the other files.
    if account.restrictions.strict_names && logins.scopes != Scopes::default() {
        return Err(RegistryError::invalid(
            "Scopes",
            "an account with StrictNames can have none",
        ));
    }
    if logins
        .email
        .as_deref()
        .is_some_and(|address| !is_mail_address(address))
    {
        return Err(RegistryError::invalid(
            "Email",
            "expected one address, such as anna@example.com",
        ));
    }
    let Some(identity) = &logins.identity else {
        return Ok(());
    };
    if logins.membership.is_some() {
        let reason = "the rules of the provider decide the role of this account; change those";
        return Err(RegistryError::invalid("Role", reason));
    }
    check_text("issuer", &identity.issuer)?;
    check_text("sub", &identity.subject)?;
    if identity
        .groups
        .iter()
        .flatten()
        .map(|group| group.len() + 1)
        .sum::<usize>()
        > GROUPS_MAX_BYTES
    {
        return Err(RegistryError::invalid(
            "groups",
            format!("longer than {GROUPS_MAX_BYTES} bytes"),
        ));
    }
    // It would still work after the person has left.
    if account.password_hash.is_some() || logins.must_change_password {
        let reason = "the account of a provider has none; its owner can create app passwords";
        return Err(RegistryError::invalid("Password", reason));
    }
    Ok(())
}

/// Returns true if the change takes something away or gives other rights, which ends sessions.
pub(super) fn closes_sessions(old: &AccountLogins, new: &AccountLogins) -> bool {
    let rights = |logins: &AccountLogins| {
        let is_refused = logins
            .identity
            .as_ref()
            .is_some_and(|person| person.confirmed_at.is_none());
        let person = logins.identity.as_ref().map(|person| person.subject.clone());
        (logins.scopes, logins.must_enrol(), is_refused, person)
    };
    let is_kept = |password| new.app_passwords.contains(password);
    rights(old) != rights(new) || old.totp != new.totp || !old.app_passwords.iter().all(is_kept)
}
