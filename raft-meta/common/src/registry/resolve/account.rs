//! Rules of FTP accounts.

use filegrid_tree::AssociationId;

use super::{
    Outcome, ResolvedCommand, check_hash, check_room, check_text, done, exists_already, logins, parse_root,
    replaced, set,
};
use crate::cluster_version::Level;
use crate::limits::{ACCOUNT_KEYS_MAX_COUNT, ACCOUNTS_MAX_COUNT, HASH_MAX_BYTES, USERNAME_MAX_BYTES};
use crate::registry::{
    Account, AccountChange, AssociationState, Edit, GrantStarts, LoginChange, NewAccount, Registry,
    RegistryError, Row, RowChange, RowKey, SshKey, is_mail_name,
};

impl Registry {
    pub(super) fn create_account(
        &self,
        association: AssociationId,
        wanted: &NewAccount,
    ) -> Result<ResolvedCommand, RegistryError> {
        let tenant = self.require_association(association)?;
        let mut parent = (**tenant.association()).clone();
        let id = parent.next_account;
        let account = Account {
            association,
            id,
            username: wanted.username.clone(),
            access: wanted.access,
            chroot: parse_root("Chroot", &wanted.chroot)?,
            password_hash: wanted.password_hash.clone(),
            rsa_key: wanted.rsa_key.as_deref().map(key_lines).transpose()?,
            description: wanted.description.clone(),
            enabled: wanted.enabled,
            publish_unconfirmed: wanted.publish_unconfirmed,
            create_parents: wanted.create_parents,
            allow_sha1: wanted.allow_sha1,
            convert_ascii: wanted.convert_ascii,
            trust_close_notify: (self.cluster_version() >= Level::V0_6).then_some(wanted.trust_close_notify),
            created_at: wanted.created_at,
            created_by: wanted.created_by.clone(),
            limits: wanted.limits.clone().checked()?,
            restrictions: wanted.restrictions.clone(),
            file_rights: wanted.file_rights.clone(),
            grant_starts: GrantStarts::default(),
            last_login_at: None,
            logins: wanted.logins.clone(),
            version: 1,
        };
        check(&account)?;
        check_free(tenant, &account)?;
        let membership = account.logins.membership.as_deref();
        self.check_role_revision(association, membership, wanted.role_revision)?;
        check_room(
            "association",
            tenant.accounts().len(),
            ACCOUNTS_MAX_COUNT,
            "FTP accounts",
        )?;
        parent.next_account += 1;
        Ok(ResolvedCommand {
            rows: vec![
                RowChange::Put(Row::Association(parent)),
                RowChange::Put(Row::Account(account)),
            ],
            outcome: Outcome::Account { id },
        })
    }

    pub(super) fn update_account(
        &self,
        association: AssociationId,
        id: u64,
        change: &AccountChange,
    ) -> Result<ResolvedCommand, RegistryError> {
        let tenant = self.require_association(association)?;
        let old = self.account_or_refuse(association, id)?;
        let mut new = old.clone();
        set(&mut new.username, change.username.as_ref());
        if let Some(chroot) = &change.chroot {
            new.chroot = parse_root("Chroot", chroot)?;
        }
        set(&mut new.description, change.description.as_ref());
        new.access = change.access.unwrap_or(old.access);
        new.enabled = change.enabled.unwrap_or(old.enabled);
        new.publish_unconfirmed = change.publish_unconfirmed.unwrap_or(old.publish_unconfirmed);
        new.create_parents = change.create_parents.unwrap_or(old.create_parents);
        new.allow_sha1 = change.allow_sha1.unwrap_or(old.allow_sha1);
        new.convert_ascii = change.convert_ascii.unwrap_or(old.convert_ascii);
        new.trust_close_notify = change.trust_close_notify.or(old.trust_close_notify);
        new.password_hash = change.password_hash.apply_to(old.password_hash.as_ref());
        new.rsa_key = match &change.rsa_key {
            Edit::Set(line) => Some(key_lines(line)?),
            other => other.apply_to(old.rsa_key.as_ref()),
        };
        new.limits = old.limits.with(&change.limits).checked()?;
        new.restrictions = old.restrictions.with(&change.restrictions);
        let new_access = Some(new.access).filter(|access| *access != old.access);
        new.file_rights = old.file_rights.with(&change.file_rights, new_access);
        // Whoever knew the old password may have made app passwords with it.
        if new.password_hash != old.password_hash {
            new.logins.app_passwords.clear();
            new.logins.must_change_password = false;
        }
        for step in &change.logins {
            if let LoginChange::Membership(step) = step {
                self.check_role_revision(association, step.new.as_ref(), step.role_revision)?;
            }
            logins::apply(&mut new, step)?;
        }
        logins::end_outdated_invitation(old, &mut new);
        // The person keeps its directory, which would otherwise go to the next one with the old name.
        if let Some(person) = &mut new.logins.identity
            && new.username != old.username
            && self.cluster_version() >= Level::V0_4
        {
            person.directory_name.get_or_insert_with(|| old.username.clone());
        }
        check(&new)?;
        check_free(tenant, &new)?;
        if closes_sessions(old, &new) {
            new.version += 1;
        }
        Ok(done(replaced(old, new, Row::Account)))
    }

    /// Stores the time of a command as the start of the rights that its rows give to accounts.
    pub(super) fn start_grants(&self, rows: &mut [RowChange], time_ms: i64) -> Result<(), RegistryError> {
        if self.cluster_version() < Level::V0_5 {
            return Ok(());
        }
        for row in rows {
            if let RowChange::Put(Row::Account(new)) = row {
                let old = self.account(new.association, new.id);
                let (before, after) = (old.map(|old| old.view()).transpose()?, new.view()?);
                if before.as_ref() != Some(&after) {
                    new.grant_starts = new.grant_starts.after(before.as_ref(), &after, time_ms);
                }
            }
        }
        Ok(())
    }

    pub(super) fn replace_password_hash(
        &self,
        association: AssociationId,
        id: u64,
        old: &str,
        new: &str,
    ) -> Result<ResolvedCommand, RegistryError> {
        check_hash("Password", new)?;
        let account = self.account(association, id);
        let account = account.filter(|account| account.password_hash.as_deref() == Some(old));
        let replaced = account.map(|account| Account {
            password_hash: Some(new.to_owned()),
            ..(**account).clone()
        });
        let rows = replaced.map(|account| RowChange::Put(Row::Account(account)));
        Ok(done(rows.into_iter().collect()))
    }

    pub(super) fn delete_account(
        &self,
        association: AssociationId,
        id: u64,
    ) -> Result<ResolvedCommand, RegistryError> {
        self.account_or_refuse(association, id)?;
        Ok(done(vec![RowChange::Remove(RowKey::Account(association, id))]))
    }

    pub(super) fn account_or_refuse(
        &self,
        association: AssociationId,
        id: u64,
    ) -> Result<&Account, RegistryError> {
        self.require_association(association)?;
        self.account(association, id)
            .map(|account| &**account)
            .ok_or_else(|| RegistryError::NotFound(format!("the FTP account {id}")))
    }
}

fn check(account: &Account) -> Result<(), RegistryError> {
    check_username(&account.username)?;
    check_text("Description", &account.description)?;
    logins::check(account)?;
    account.restrictions.check()?;
    account.view()?;
    match (&account.password_hash, &account.rsa_key) {
        (None, None) if account.logins.identity.is_some() => Ok(()),
        (None, None) => Err(RegistryError::invalid(
            "Password",
            "an account needs a Password, an RsaKey, or both",
        )),
        (Some(hash), _) => check_password_hash(hash),
        (None, Some(_)) => Ok(()),
    }
}

/// Checks the form of a password's hash.
///
/// Nodes check that they support its method. Members must not, because those of different versions would disagree.
fn check_password_hash(hash: &str) -> Result<(), RegistryError> {
    let is_hash = hash.starts_with('$') && hash.bytes().all(|byte| byte.is_ascii_graphic());
    if is_hash && hash.len() <= HASH_MAX_BYTES {
        Ok(())
    } else {
        Err(RegistryError::invalid("Password", "is not a hash"))
    }
}

fn check_username(name: &str) -> Result<(), RegistryError> {
    let reason = if name.is_empty() {
        "may not be empty".to_owned()
    } else if name.len() > USERNAME_MAX_BYTES {
        format!("longer than {USERNAME_MAX_BYTES} bytes")
    } else if name.contains('@') && !is_mail_name(name) {
        "may contain @ only as a mail address does: once, and with a dot after it".to_owned()
    } else if name.contains(char::is_control) {
        "contains a control character".to_owned()
    } else if name.trim() != name {
        "begins or ends with a space".to_owned()
    } else {
        return Ok(());
    };
    Err(RegistryError::invalid("Username", reason))
}

/// Checks that no other account of the association has the name.
fn check_free(tenant: &AssociationState, account: &Account) -> Result<(), RegistryError> {
    match tenant.account_named(&account.username) {
        Some(other) if other.id != account.id => Err(exists_already("FTP account", &account.username)),
        _ => Ok(()),
    }
}

/// Checks public keys, one a line, and returns them without empty lines.
fn key_lines(text: &str) -> Result<String, RegistryError> {
    let invalid = |reason| RegistryError::invalid("RsaKey", reason);
    let lines: Vec<&str> = text
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .collect();
    if lines.len() > ACCOUNT_KEYS_MAX_COUNT {
        return Err(invalid(format!("has more than {ACCOUNT_KEYS_MAX_COUNT} keys")));
    }
    if lines.len() < 2 {
        SshKey::parse_line(text).map_err(invalid)?;
    }
    for (index, line) in lines.iter().enumerate() {
        SshKey::parse_line(line).map_err(|reason| invalid(format!("line {}: {reason}", index + 1)))?;
    }
    Ok(lines.join("\n"))
}

/// Returns true if the change ends open sessions.
///
/// These are all changes but of the description and of the limits, which sessions read at each use.
fn closes_sessions(old: &Account, new: &Account) -> bool {
    let other = Account {
        description: old.description.clone(),
        limits: old.limits.clone(),
        logins: old.logins.clone(),
        ..new.clone()
    };
    *old != other || logins::closes_sessions(&old.logins, &new.logins)
}
