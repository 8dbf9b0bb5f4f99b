//! Rules of API users.

use filegrid_tree::AssociationId;

use super::{
    ResolvedCommand, check_hash, check_room, check_text, done, exists_already, parse_root, replaced,
};
use crate::cluster_version::Level;
use crate::credentials::is_fast;
use crate::limits::{ACCESS_KEY_MAX_BYTES, HASH_MAX_BYTES, USERS_MAX_COUNT};
use crate::registry::{ApiUser, NewUser, Registry, RegistryError, Row, RowChange, RowKey, UserChange};

impl Registry {
    pub(super) fn create_user(
        &self,
        association: AssociationId,
        user: &NewUser,
    ) -> Result<ResolvedCommand, RegistryError> {
        let tenant = self.require_association(association)?;
        let key = &user.access_key;
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
        if !key.starts_with("AK_") || key.len() > ACCESS_KEY_MAX_BYTES || !key.bytes().all(plain) {
            let reason = format!(
                "must be AK_ followed by letters, digits, - or _, at most {ACCESS_KEY_MAX_BYTES} bytes in all"
            );
            return Err(RegistryError::invalid("AccessKey", reason));
        }
        if self.user(association, key).is_some() {
            return Err(exists_already("API user", key));
        }
        check_room("association", tenant.users().len(), USERS_MAX_COUNT, "API users")?;
        check_key_hash(&user.secret_hash)?;
        check_text("Description", &user.description)?;
        let name = user
            .created_by
            .as_ref()
            .filter(|_| self.cluster_version() >= Level::V0_4);
        let creator = name.and_then(|name| self.association_state(association)?.account_named(name));
        Ok(done(vec![RowChange::Put(Row::User(ApiUser {
            creator_account: creator.map(|account| account.id),
            association,
            access_key: key.clone(),
            secret_hash: user.secret_hash.clone(),
            secret_version: 1,
            scopes: user.scopes,
            root: parse_root("Root", &user.root)?,
            description: user.description.clone(),
            enabled: true,
            expires_at: user.expires_at.map(parse_expiry).transpose()?.flatten(),
            created_at: user.created_at,
            created_by: user.created_by.clone(),
            guards: user.guards.clone(),
        }))]))
    }

    pub(super) fn update_user(
        &self,
        association: AssociationId,
        access_key: &str,
        change: &UserChange,
    ) -> Result<ResolvedCommand, RegistryError> {
        let old = self.user_or_refuse(association, access_key)?;
        let mut new = old.clone();
        if let Some(hash) = &change.secret_hash {
            check_key_hash(hash)?;
            new.secret_hash.clone_from(hash);
            new.secret_version += 1;
            // Those who knew the old secret cannot use the API user any more.
            new.guards = None;
        }
        if let Some(root) = &change.root {
            new.root = parse_root("Root", root)?;
        }
        if let Some(description) = &change.description {
            check_text("Description", description)?;
            new.description.clone_from(description);
        }
        new.guards = change.guards.clone().or(new.guards);
        new.scopes = change.scopes.unwrap_or(old.scopes);
        new.enabled = change.enabled.unwrap_or(old.enabled);
        if let Some(expires_at) = change.expires_at {
            new.expires_at = parse_expiry(expires_at)?;
        }
        Ok(done(replaced(old, new, Row::User)))
    }

    pub(super) fn delete_user(
        &self,
        association: AssociationId,
        access_key: &str,
    ) -> Result<ResolvedCommand, RegistryError> {
        self.user_or_refuse(association, access_key)?;
        let key = RowKey::User(association, access_key.to_owned());
        Ok(done(vec![RowChange::Remove(key)]))
    }

    fn user_or_refuse(
        &self,
        association: AssociationId,
        access_key: &str,
    ) -> Result<&ApiUser, RegistryError> {
        self.require_association(association)?;
        self.user(association, access_key)
            .map(|user| &**user)
            .ok_or_else(|| RegistryError::NotFound(format!("the API user {access_key}")))
    }
}

/// Returns the time at which a user expires, in Unix milliseconds; `None` for 0, which means never.
fn parse_expiry(time_ms: i64) -> Result<Option<i64>, RegistryError> {
    if time_ms < 0 {
        return Err(RegistryError::invalid("expiresAt", "is before 1970"));
    }
    Ok(Some(time_ms).filter(|time_ms| *time_ms > 0))
}

/// Checks the stored hash of a SecretKey. Older versions made argon2 hashes of them.
fn check_key_hash(hash: &str) -> Result<(), RegistryError> {
    if is_fast(hash) && hash.len() <= HASH_MAX_BYTES {
        return Ok(());
    }
    check_hash("SecretKey", hash)
}
