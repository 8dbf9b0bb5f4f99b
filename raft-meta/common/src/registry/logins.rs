//! Ways into an account besides its password and keys, and its rights besides those on files.

use filegrid_tree::AssociationId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::limits::is_default;
use super::{Membership, MembershipChange, Row, Scopes};

/// [`ProviderIdentity::issuer`] of the people in an LDAP directory.
///
/// The issuers of OpenID Connect are URLs.
pub const DIRECTORY_ISSUER: &str = "ldap";

/// Part of an account that version 0.2.0 does not know.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AccountLogins {
    /// Some of [`Scopes::management`], for the tokens of the account.
    #[serde(skip_serializing_if = "is_default")]
    pub scopes: Scopes,
    /// True if the owner may change password, keys, app passwords and second factor.
    #[serde(skip_serializing_if = "is_default")]
    pub self_service: bool,
    /// True if the account can only enrol a second factor while it has none.
    #[serde(skip_serializing_if = "is_default")]
    pub require_totp: bool,
    /// Second factor.
    #[serde(skip_serializing_if = "is_default")]
    pub totp: Option<Box<Totp>>,
    /// Generated passwords for programs, the oldest first.
    #[serde(skip_serializing_if = "is_default")]
    pub app_passwords: Vec<AppPassword>,
    /// Person at a provider; `None` for a local account.
    #[serde(skip_serializing_if = "is_default")]
    pub identity: Option<Box<ProviderIdentity>>,
    /// Address for invitations and password resets.
    #[serde(skip_serializing_if = "is_default")]
    pub email: Option<String>,
    /// True if a login over HTTP can only set a new password.
    #[serde(skip_serializing_if = "is_default")]
    pub must_change_password: bool,
    /// Link that sets the password. It stays here after it has expired.
    #[serde(skip_serializing_if = "is_default")]
    pub invitation: Option<Box<Invitation>>,
    /// Role that the account follows.
    #[serde(skip_serializing_if = "is_default")]
    pub membership: Option<Box<Membership>>,
}

impl AccountLogins {
    /// Returns true if the account needs a second factor, and has none.
    #[must_use]
    pub fn must_enrol(&self) -> bool {
        self.require_totp && self.totp.is_none() && !self.has_single_sign_on()
    }

    /// Returns true if the person logs in by OpenID Connect, whose provider checks second factors.
    #[must_use]
    pub fn has_single_sign_on(&self) -> bool {
        let person = self.identity.as_ref();
        person.is_some_and(|person| person.issuer != DIRECTORY_ISSUER)
    }

    /// Returns them without the times of logins, and without the codes that logins use up.
    #[must_use]
    pub fn without_uses(mut self) -> Self {
        if let Some(totp) = &mut self.totp {
            totp.last_step = 0;
            totp.recovery_hashes.clear();
        }
        for password in &mut self.app_passwords {
            password.last_used_at = None;
        }
        if let Some(person) = &mut self.identity {
            person.confirmed_at = person.confirmed_at.and(Some(0));
        }
        self
    }

    /// Returns the link that sets the password, unless it has expired at a time in Unix milliseconds.
    #[must_use]
    pub fn open_invitation(&self, now_ms: i64) -> Option<&Invitation> {
        self.invitation.as_deref().filter(|open| now_ms < open.expires_at)
    }
}

/// Link with which the owner of an account chooses its password.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    /// ID, newly generated. The link contains it, sealed with the secrets key.
    pub id: Uuid,
    /// `None` for a password reset.
    pub issuer: Option<Issuer>,
    /// Time of the creation in Unix milliseconds.
    pub created_at: i64,
    /// Time from which it is refused, in Unix milliseconds.
    pub expires_at: i64,
}

impl Invitation {
    /// Returns true if this user has issued the link.
    #[must_use]
    pub fn is_from(&self, issuer: &IssuerId) -> bool {
        self.issuer.as_ref().is_some_and(|own| own.id == *issuer)
    }
}

/// User who has issued an invitation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issuer {
    /// Identity, which outlasts a rename.
    pub id: IssuerId,
    /// Name at the time of the invitation.
    pub name: String,
}

/// Identity of an [`Issuer`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IssuerId {
    /// Account of the same association.
    Account(u64),
    /// API user of the same association, by its AccessKey.
    User(String),
    /// Operator, by its name.
    Operator(String),
}

impl IssuerId {
    /// Returns the account with an ID, or else the API user with an AccessKey.
    #[must_use]
    pub fn of_user(account: Option<u64>, access_key: &str) -> Self {
        account.map_or_else(|| Self::User(access_key.to_owned()), Self::Account)
    }
}

/// Second factor of RFC 6238.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totp {
    /// Shared secret, encrypted with the secrets key.
    pub sealed: String,
    /// Time step of the last accepted code. Codes up to it are refused.
    pub last_step: u64,
    /// Hashes of the unused recovery codes.
    pub recovery_hashes: Vec<String>,
}

/// Generated password for a program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppPassword {
    /// ID, newly generated.
    pub id: Uuid,
    /// Free text of the owner.
    pub name: String,
    /// Fast hash of the password.
    pub hash: String,
    /// Time of the creation in Unix milliseconds.
    pub created_at: i64,
    /// Time from which it is refused, in Unix milliseconds; `None` if never.
    pub expires_at: Option<i64>,
    /// Time of a recent login with it, in Unix milliseconds; `None` if none was noted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub last_used_at: Option<i64>,
}

/// Login of an account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotedLogin {
    /// AssociationKey.
    pub association: AssociationId,
    /// ID of the account.
    pub account: u64,
    /// ID of the app password, if the login was by one.
    pub app_password: Option<Uuid>,
    /// Time in Unix milliseconds.
    pub at: i64,
}

impl Row {
    /// Returns the row without what a login changes, so that only other settings make two rows differ.
    #[must_use]
    pub fn without_logins(mut self) -> Self {
        if let Self::Account(account) = &mut self {
            account.last_login_at = None;
            // A login replaces an imported hash. A new password also changes `version`.
            account.password_hash = None;
            account.logins = std::mem::take(&mut account.logins).without_uses();
        }
        self
    }
}

/// Person at a provider of single sign-on, or in a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderIdentity {
    /// Provider of the last login.
    pub provider: Uuid,
    /// `iss` of its tokens, or [`DIRECTORY_ISSUER`].
    pub issuer: String,
    /// `sub` of its tokens or UUID of its entry, which unlike a name is never given to another person.
    ///
    /// Empty while the account waits for the first login of a person with its name or address.
    pub subject: String,
    /// Time of a recent login in Unix milliseconds; `None` after the rules have refused the person.
    pub confirmed_at: Option<i64>,
    /// Groups at the last login; `None` if that was before the cluster stored them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub groups: Option<Vec<String>>,
    /// Text for `{name}` in the rules. A rename keeps it, and with it the person's directory.
    #[serde(default, skip_serializing_if = "is_default")]
    pub directory_name: Option<String>,
    /// Digest of the rights that the rules have last given the account.
    #[serde(default, skip_serializing_if = "is_default")]
    pub granted: Option<String>,
}

/// Step of a change of [`AccountLogins`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LoginChange {
    /// Refuses the whole change if the account has another version: the sender's login has ended.
    ExpectVersion(u64),
    /// Sets [`AccountLogins::scopes`].
    Scopes(Scopes),
    /// Sets [`AccountLogins::self_service`].
    SelfService(bool),
    /// Sets [`AccountLogins::require_totp`].
    RequireTotp(bool),
    /// Sets or removes the second factor.
    Totp(Option<Box<Totp>>),
    /// Adds an app password.
    AddPassword(AppPassword),
    /// Removes an app password.
    RemovePassword(Uuid),
    /// Sets [`ProviderIdentity::provider`] and [`ProviderIdentity::confirmed_at`].
    Confirm(Uuid, Option<i64>),
    /// Sets [`AccountLogins::identity`].
    Identity(Option<Box<ProviderIdentity>>),
    /// Sets [`AccountLogins::membership`].
    Membership(Box<MembershipChange>),
    /// Sets [`AccountLogins::email`].
    Email(Option<String>),
    /// Sets [`AccountLogins::must_change_password`].
    MustChangePassword(bool),
    /// Sets [`AccountLogins::invitation`]. A reset is refused while an issuer's invitation is open.
    Invite {
        /// The new link.
        invitation: Box<Invitation>,
        /// Address that the account must still have, since the link may be mailed there.
        email: Option<String>,
    },
    /// Removes the invitation with this ID, or else refuses the whole change.
    UseInvitation(Uuid),
    /// Removes the invitation, if there is one.
    WithdrawInvitation,
}

/// Proof that works only once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OneTimeCode {
    /// Code of this time step.
    Step(u64),
    /// Recovery code with this hash.
    Recovery(String),
}

impl From<LoginChange> for super::AccountChange {
    fn from(change: LoginChange) -> Self {
        Self {
            logins: vec![change],
            ..Self::default()
        }
    }
}
