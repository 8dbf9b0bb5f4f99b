//! Accounts for FTP, FTPS, SFTP and SCP.

use std::str::FromStr;

use filegrid_tree::AssociationId;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use super::limits::is_default;
use super::{
    AccountLogins, AccountView, FileRights, GrantStarts, Limits, RegistryError, Restrictions, Right, Scope,
    Scopes, SshKey,
};

/// Permission of an account on the files that it sees.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub enum Access {
    /// Downloads and lists.
    #[default]
    #[serde(rename = "RO")]
    ReadOnly,
    /// Also uploads, moves and deletes.
    #[serde(rename = "RW")]
    ReadWrite,
    /// Only uploads new files, and sees those of its session.
    #[serde(rename = "WO")]
    WriteOnly,
}

impl FromStr for Access {
    type Err = &'static str;

    /// Accepts the names in any case.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let names = [
            ("RO", Self::ReadOnly),
            ("RW", Self::ReadWrite),
            ("WO", Self::WriteOnly),
        ];
        let found = names
            .into_iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(text));
        found
            .map(|(_, access)| access)
            .ok_or("expected one of `RO`, `RW`, `WO`")
    }
}

impl<'de> Deserialize<'de> for Access {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from)?.parse().map_err(D::Error::custom)
    }
}

impl Access {
    /// Returns the rights on files that an account with this permission has.
    #[must_use]
    pub fn file_scopes(self) -> &'static [Scope] {
        match self {
            Self::ReadOnly => &[Scope::FileRead, Scope::FileList],
            Self::ReadWrite => &[
                Scope::FileRead,
                Scope::FileList,
                Scope::FileCreate,
                Scope::FileRename,
                Scope::FileDelete,
            ],
            Self::WriteOnly => &[Scope::FileCreate],
        }
    }
}

/// An FTP account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// AssociationKey.
    pub association: AssociationId,
    /// Unique in the association, counts from 1 and is never reused.
    pub id: u64,
    /// Unique in the association. Only a mail address contains `@`.
    pub username: String,
    /// Permission on files.
    pub access: Access,
    /// Root directory of the account, in the form that [`filegrid_tree::TreePath`] displays.
    pub chroot: String,
    /// Hash of the password; `None` if only the key can log in.
    ///
    /// Made by Argon2, or by another server until the first login of an imported account.
    pub password_hash: Option<String>,
    /// Public keys that [`SshKey`] can parse, one a line; `None` if only the password can log in.
    pub rsa_key: Option<String>,
    /// Free text of the association.
    pub description: String,
    /// False refuses logins.
    pub enabled: bool,
    /// Publishes long FTP uploads whose client closes control and data connection at once.
    ///
    /// A client that crashes closes them in the same way, so such uploads are not published by default.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub publish_unconfirmed: bool,
    /// Uploads create their missing directories, on every protocol.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub create_parents: bool,
    /// SSH logins may sign with SHA-1 (`ssh-rsa`), on nodes that accept old clients.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_sha1: bool,
    /// FTP transfers in `TYPE A` convert line ends.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub convert_ascii: bool,
    /// Publishes FTPS uploads that end with `close_notify`, whatever their control connection does.
    ///
    /// Clients also send it when they give up. `None` in accounts from before the cluster version 0.6, which trust it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trust_close_notify: Option<bool>,
    /// Time of the creation in Unix milliseconds; `None` in rows that are older than this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_at: Option<i64>,
    /// AccessKey of its creator, or `operator`; `None` in rows that are older than this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_by: Option<String>,
    /// Limits of everything below its root, and of its own sessions.
    #[serde(default, skip_serializing_if = "is_default")]
    pub limits: Limits,
    /// End date, protocols, names of files, and factors of SSH logins.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restrictions: Restrictions,
    /// Folders, and rights on the root that `access` cannot express.
    #[serde(default, skip_serializing_if = "is_default")]
    pub file_rights: FileRights,
    /// Times since which it has had each part of the tree.
    #[serde(default, skip_serializing_if = "is_default")]
    pub grant_starts: GrantStarts,
    /// Time of a recent login in Unix milliseconds; `None` if none was noted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub last_login_at: Option<i64>,
    /// Scopes, second factor, app passwords and provider.
    #[serde(default, skip_serializing_if = "is_default")]
    pub logins: AccountLogins,
    /// Increases with every change but of the description or limits, a login, or a new app password.
    ///
    /// A session ends if it was opened with another version.
    pub version: u64,
}

impl Account {
    /// Returns true if the account has a scope beyond files, such as that for creating accounts.
    #[must_use]
    pub fn is_manager(&self) -> bool {
        self.logins.scopes != Scopes::default()
    }

    /// Returns the text for `{name}` in the rules of the account's provider.
    #[must_use]
    pub fn directory_name(&self) -> &str {
        let stored = self
            .logins
            .identity
            .as_ref()
            .and_then(|person| person.directory_name.as_deref());
        stored.unwrap_or(&self.username)
    }

    /// Returns the file scopes of the account's logins.
    #[must_use]
    pub fn file_scopes(&self) -> Scopes {
        self.file_rights.login_scopes(self.access)
    }

    /// Returns the scopes that the tokens of the account have besides its management scopes.
    #[must_use]
    pub fn token_scopes(&self) -> Scopes {
        let scopes = self.file_scopes().with(Scope::LinkCreate);
        // Events name the files of others.
        if self.file_rights.anywhere(self.access).has(Right::List) {
            scopes.with(Scope::EventRead)
        } else {
            scopes
        }
    }

    /// Returns the root, folders and rights of the account.
    ///
    /// # Errors
    ///
    /// None for a row of the registry; see [`FileRights::view`].
    pub fn view(&self) -> Result<AccountView, RegistryError> {
        self.file_rights.view(self.access, &self.chroot)
    }

    /// Returns true if the scopes alone do not describe the rights on files.
    #[must_use]
    pub fn has_partial_rights(&self) -> bool {
        self.access == Access::WriteOnly || !is_default(&self.file_rights) || self.restrictions.strict_names
    }

    /// Returns true if the account is enabled, and has not expired at a time in Unix milliseconds.
    #[must_use]
    pub fn is_active(&self, now_ms: i64) -> bool {
        self.enabled && !self.restrictions.has_expired(now_ms)
    }

    /// Returns true if `blob` is the wire encoding (RFC 4253 §6.6) of one of the account's keys.
    #[must_use]
    pub fn accepts_key(&self, blob: &[u8]) -> bool {
        let mut lines = self.rsa_key.iter().flat_map(|keys| keys.lines());
        lines.any(|line| SshKey::parse(line).is_ok_and(|key| key.blob() == blob))
    }

    /// Returns the keys of the authorities whose certificates the account accepts.
    pub fn authorities(&self) -> impl Iterator<Item = SshKey> {
        let lines = self.rsa_key.iter().flat_map(|keys| keys.lines());
        lines.filter_map(|line| SshKey::parse(SshKey::authority_in(line)?).ok())
    }
}
