//! Restrictions of an account: until when, over which protocols and with which file names it works.
//!
//! `StrictNames` exists because SFTPGo's patterns also block downloads. An import could otherwise only disable such
//! accounts, or let them read more.

use std::collections::BTreeSet;

use filegrid_tree::Protocol;
use serde::{Deserialize, Serialize};

use super::limits::{check_count, is_default};
use super::{Edit, RegistryError, Scope, Scopes};
use crate::limits::{NAME_PATTERN_MAX_BYTES, NAME_PATTERNS_MAX_COUNT};

/// Protocol that an account can be restricted to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AccountProtocol {
    /// FTP without TLS.
    Ftp,
    /// FTP over TLS.
    Ftps,
    /// SFTP and SCP.
    Sftp,
    /// WebDAV.
    Webdav,
    /// REST API and web client.
    Http,
}

impl From<Protocol> for AccountProtocol {
    fn from(protocol: Protocol) -> Self {
        match protocol {
            Protocol::Ftp => Self::Ftp,
            Protocol::Ftps => Self::Ftps,
            Protocol::Sftp | Protocol::Scp => Self::Sftp,
            Protocol::WebDav => Self::Webdav,
            Protocol::Api | Protocol::Web => Self::Http,
        }
    }
}

/// Restrictions of an account. The default restricts nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Restrictions {
    /// Time from which the account counts as disabled, in Unix milliseconds.
    #[serde(skip_serializing_if = "is_default")]
    pub expires_at: Option<i64>,
    /// Protocols that it may use; empty for all.
    #[serde(skip_serializing_if = "is_default")]
    pub protocols: BTreeSet<AccountProtocol>,
    /// Patterns of which the name of each new file must match one; empty for all names.
    #[serde(skip_serializing_if = "is_default")]
    pub allowed_names: Vec<String>,
    /// Patterns of which the name of a new file must match none.
    #[serde(skip_serializing_if = "is_default")]
    pub denied_names: Vec<String>,
    /// True if the account also cannot read, rename or delete a file whose name the patterns refuse.
    #[serde(skip_serializing_if = "is_default")]
    pub strict_names: bool,
    /// True if an SSH login needs a key, and then a password.
    #[serde(skip_serializing_if = "is_default")]
    pub require_key_and_password: bool,
    /// True if the account can have neither share links nor signed links.
    #[serde(skip_serializing_if = "is_default")]
    pub forbids_sharing: bool,
    /// True if the account cannot remove entries from the bin.
    #[serde(skip_serializing_if = "is_default")]
    pub forbids_purging: bool,
}

/// New restrictions of an account.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestrictionsChange {
    /// See [`Restrictions::expires_at`].
    #[serde(skip_serializing_if = "is_default")]
    pub expires_at: Edit<i64>,
    /// See [`Restrictions::protocols`].
    #[serde(skip_serializing_if = "is_default")]
    pub protocols: Edit<BTreeSet<AccountProtocol>>,
    /// See [`Restrictions::allowed_names`].
    #[serde(skip_serializing_if = "is_default")]
    pub allowed_names: Edit<Vec<String>>,
    /// See [`Restrictions::denied_names`].
    #[serde(skip_serializing_if = "is_default")]
    pub denied_names: Edit<Vec<String>>,
    /// See [`Restrictions::strict_names`].
    #[serde(skip_serializing_if = "is_default")]
    pub strict_names: Option<bool>,
    /// See [`Restrictions::require_key_and_password`].
    #[serde(skip_serializing_if = "is_default")]
    pub require_key_and_password: Option<bool>,
    /// See [`Restrictions::forbids_sharing`].
    #[serde(skip_serializing_if = "is_default")]
    pub forbids_sharing: Option<bool>,
    /// See [`Restrictions::forbids_purging`].
    #[serde(skip_serializing_if = "is_default")]
    pub forbids_purging: Option<bool>,
}

impl Restrictions {
    /// Returns true if the account has expired at a time in Unix milliseconds.
    #[must_use]
    pub fn has_expired(&self, now_ms: i64) -> bool {
        self.expires_at.is_some_and(|end_ms| end_ms <= now_ms)
    }

    /// Returns true if the account may use a protocol.
    #[must_use]
    pub fn allows(&self, protocol: Protocol) -> bool {
        self.protocols.is_empty() || self.protocols.contains(&protocol.into())
    }

    /// Returns the scopes without those for links, if the account may not share.
    #[must_use]
    pub fn limit_scopes(&self, scopes: Scopes) -> Scopes {
        if !self.forbids_sharing {
            return scopes;
        }
        let is_kept = |scope: &Scope| !matches!(scope, Scope::LinkCreate | Scope::ShareManage);
        scopes
            .iter()
            .filter(is_kept)
            .fold(Scopes::default(), Scopes::with)
    }

    /// Returns the restrictions after a change.
    #[must_use]
    pub fn with(&self, change: &RestrictionsChange) -> Self {
        fn edited<T: Clone + Default>(edit: &Edit<T>, old: &T) -> T {
            edit.apply_to(Some(old)).unwrap_or_default()
        }
        Self {
            expires_at: change.expires_at.apply_to(self.expires_at.as_ref()),
            protocols: edited(&change.protocols, &self.protocols),
            allowed_names: edited(&change.allowed_names, &self.allowed_names),
            denied_names: edited(&change.denied_names, &self.denied_names),
            strict_names: change.strict_names.unwrap_or(self.strict_names),
            require_key_and_password: change
                .require_key_and_password
                .unwrap_or(self.require_key_and_password),
            forbids_sharing: change.forbids_sharing.unwrap_or(self.forbids_sharing),
            forbids_purging: change.forbids_purging.unwrap_or(self.forbids_purging),
        }
    }

    /// Checks the patterns of names.
    ///
    /// # Errors
    ///
    /// [`RegistryError::Invalid`] for too many patterns, or for one that no name can match.
    pub fn check(&self) -> Result<(), RegistryError> {
        for (field, patterns) in [
            ("AllowedNames", &self.allowed_names),
            ("DeniedNames", &self.denied_names),
        ] {
            check_count(field, patterns.len(), NAME_PATTERNS_MAX_COUNT)?;
            let is_usable = |pattern: &String| {
                (1..=NAME_PATTERN_MAX_BYTES).contains(&pattern.len())
                    && !pattern.contains(|character: char| character == '/' || character.is_control())
            };
            if !patterns.iter().all(is_usable) {
                let reason = format!(
                    "expected patterns of file names such as *.csv, without a directory, of at most \
                     {NAME_PATTERN_MAX_BYTES} bytes"
                );
                return Err(RegistryError::invalid(field, reason));
            }
        }
        Ok(())
    }
}

impl From<Restrictions> for RestrictionsChange {
    /// Returns the change that replaces all restrictions.
    fn from(new: Restrictions) -> Self {
        Self {
            expires_at: new.expires_at.map_or(Edit::Clear, Edit::Set),
            protocols: Edit::Set(new.protocols),
            allowed_names: Edit::Set(new.allowed_names),
            denied_names: Edit::Set(new.denied_names),
            strict_names: Some(new.strict_names),
            require_key_and_password: Some(new.require_key_and_password),
            forbids_sharing: Some(new.forbids_sharing),
            forbids_purging: Some(new.forbids_purging),
        }
    }
}
