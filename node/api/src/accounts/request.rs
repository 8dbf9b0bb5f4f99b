//! Requests that create or change an account, at `/ftpaccounts` and `/admin`.

use std::collections::BTreeSet;

use filegrid_auth::limits::PASSWORD_MAX_BYTES;
use filegrid_auth::{Principal, RegistryWriter};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::credentials::random_text;
use filegrid_common::public_keys;
use filegrid_common::registry::{
    Access, AccountChange, AccountLogins, AccountProtocol, Author, Edit, FOLDER_FIELD, FieldSet, FileRights,
    FileRightsChange, Limits, LimitsChange, LoginChange, NewAccount, Outcome, Registry, RegistryCommand,
    Restrictions, RestrictionsChange, Rights, Scopes,
};
use filegrid_tree::AssociationId;
use serde::Deserialize;
use serde::de::IgnoredAny;
use uuid::Uuid;

use super::folders::{FolderJson, rights_edit};
use super::parse_root;
use super::restrictions::{protocols_edit, time_edit};
use crate::request::body;

/// Stands for the slow hash of a new password while a plan is checked.
pub(super) const PENDING_HASH: &str = "$pending";

/// Fields of a new or changed account. An absent field is `None`, or keeps its value.
///
/// The case of the names does not matter, so that `/admin` can begin them with a small letter.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
#[allow(dead_code, reason = "the read-only fields are accepted and ignored")]
pub(crate) struct AccountRequest {
    #[serde(deserialize_with = "body::optional_number")]
    pub(crate) id: Option<u64>,
    pub(crate) username: Option<String>,
    pub(crate) access_rights: Option<Access>,
    pub(crate) chroot: Option<String>,
    /// Name of the role; null or an empty text for none.
    #[serde(deserialize_with = "body::nullable")]
    pub(super) role: Option<Option<String>>,
    #[serde(deserialize_with = "body::nullable")]
    pub(crate) password: Option<Option<String>>,
    /// Hash of the password by another server, instead of the password.
    pub(crate) password_hash: Option<String>,
    #[serde(deserialize_with = "body::nullable")]
    pub(crate) rsa_key: Option<Option<String>>,
    pub(super) description: Option<String>,
    #[serde(deserialize_with = "body::flag")]
    enabled: Option<bool>,
    #[serde(deserialize_with = "body::flag")]
    publish_unconfirmed: Option<bool>,
    #[serde(deserialize_with = "body::flag")]
    create_parents: Option<bool>,
    #[serde(deserialize_with = "body::flag")]
    allow_sha1: Option<bool>,
    #[serde(deserialize_with = "body::flag")]
    convert_ascii: Option<bool>,
    #[serde(deserialize_with = "body::flag")]
    pub(super) trust_close_notify: Option<bool>,
    #[serde(deserialize_with = "body::number_edit")]
    max_bytes: Edit<u64>,
    #[serde(deserialize_with = "body::number_edit")]
    max_files: Edit<u64>,
    #[serde(deserialize_with = "body::number_edit")]
    max_sessions: Edit<u32>,
    #[serde(deserialize_with = "body::list_edit")]
    allowed_networks: Edit<Vec<String>>,
    #[serde(deserialize_with = "body::number_edit")]
    upload_bytes_per_second: Edit<u64>,
    #[serde(deserialize_with = "body::number_edit")]
    download_bytes_per_second: Edit<u64>,
    #[serde(deserialize_with = "time_edit")]
    expires_at: Edit<i64>,
    #[serde(deserialize_with = "protocols_edit")]
    protocols: Edit<BTreeSet<AccountProtocol>>,
    #[serde(deserialize_with = "body::patterns_edit")]
    allowed_names: Edit<Vec<String>>,
    #[serde(deserialize_with = "body::patterns_edit")]
    denied_names: Edit<Vec<String>>,
    #[serde(deserialize_with = "body::flag")]
    require_key_and_password: Option<bool>,
    #[serde(deserialize_with = "body::flag")]
    strict_names: Option<bool>,
    #[serde(deserialize_with = "body::flag")]
    allow_sharing: Option<bool>,
    #[serde(deserialize_with = "body::flag")]
    allow_purging: Option<bool>,
    #[serde(deserialize_with = "rights_edit")]
    pub(super) rights: Edit<Rights>,
    #[serde(deserialize_with = "body::nullable")]
    pub(super) folders: Option<Option<Vec<FolderJson>>>,
    #[serde(deserialize_with = "body::nullable")]
    pub(super) email: Option<Option<String>>,
    #[serde(deserialize_with = "body::flag")]
    must_change_password: Option<bool>,
    /// True for a new account that gets its password by an invitation.
    #[serde(deserialize_with = "body::flag")]
    await_invitation: Option<bool>,
    /// ID of the provider to which a change binds the account; an empty text releases it.
    pub(super) provider: Option<String>,
    /// `sub` of the person at that provider.
    pub(super) subject: Option<String>,
    pub(super) scopes: Option<Scopes>,
    #[serde(deserialize_with = "body::flag")]
    self_service: Option<bool>,
    #[serde(deserialize_with = "body::flag")]
    require_totp: Option<bool>,
    #[serde(deserialize_with = "body::flag")]
    reset_totp: Option<bool>,
    // Read-only fields of responses, so that a client can send a response back.
    association_key: IgnoredAny,
    login: IgnoredAny,
    has_password: IgnoredAny,
    has_key: IgnoredAny,
    has_totp: IgnoredAny,
    invitation: IgnoredAny,
    last_login_at: IgnoredAny,
    usage: IgnoredAny,
    created_at: IgnoredAny,
    created_by: IgnoredAny,
    managed_by: IgnoredAny,
    warnings: IgnoredAny,
    overrides: IgnoredAny,
}

impl AccountRequest {
    /// Returns the provider that the request asks for: `Some(None)` for none, `None` for no change.
    pub(super) fn provider(&self) -> Result<Option<Option<Uuid>>, Error> {
        let parse = |text: &str| (!text.is_empty()).then(|| Uuid::try_parse(text)).transpose();
        let provider = self.provider.as_deref().map(parse).transpose();
        provider.map_err(|_| Error::BadRequest("Provider: expected the ID of a provider".to_owned()))
    }

    /// Refuses another provider where nothing would bind the account.
    fn refuse_binding(&self, present: Option<Uuid>) -> Result<(), Error> {
        if self.provider()?.is_none_or(|provider| provider == present) {
            return Ok(());
        }
        Err(Error::BadRequest(
            "Provider: only PATCH /ftpaccounts binds or releases an account".to_owned(),
        ))
    }

    /// Hashes a new password, and returns the change of the stored hash.
    pub(crate) async fn hash_password(
        &mut self,
        registrar: &RegistryWriter,
        association: AssociationId,
    ) -> Result<Edit, Error> {
        match self.take_password(&registrar.current(), association)? {
            Edit::Set(password) => registrar.hash(association, password).await.map(Edit::Set),
            other => Ok(other),
        }
    }

    /// Checks a new password, and returns the change with the password in the clear.
    pub(super) fn take_password(
        &mut self,
        registry: &Registry,
        association: AssociationId,
    ) -> Result<Edit, Error> {
        if self.password_hash.is_some() {
            return Err(Error::BadRequest(
                "PasswordHash: only operators can send it, for a new account".to_owned(),
            ));
        }
        let password = edit_of(self.password.take());
        if let Edit::Set(password) = &password {
            check_password(password)?;
            check_length("Password", password, min_password_length(registry, association))?;
        }
        Ok(password)
    }

    /// Gives a new account without credentials a password that nobody knows, if an invitation is to follow.
    pub(crate) fn await_invitation(&mut self) -> Result<(), Error> {
        let is_set = |text: &Option<Option<String>>| matches!(text, Some(Some(text)) if !text.is_empty());
        let has_credentials = is_set(&self.password) || is_set(&self.rsa_key) || self.password_hash.is_some();
        if !has_credentials && (is_set(&self.email) || self.await_invitation == Some(true)) {
            self.password = Some(Some(unknown_password()?));
        }
        Ok(())
    }

    /// Replaces the paths of the caller by those of the tree.
    pub(super) fn resolve_paths(&mut self, caller: &Principal) -> Result<(), Error> {
        if let Some(chroot) = &mut self.chroot {
            *chroot = parse_root(caller, "Chroot", chroot)?;
        }
        let folders = self.folders.iter_mut().flatten().flatten();
        for path in folders
            .filter_map(|folder| folder.path.as_mut())
            .filter(|path| !path.is_empty())
        {
            *path = parse_root(caller, "Folders", path)?;
        }
        Ok(())
    }

    fn file_rights(&self) -> Result<FileRightsChange, Error> {
        let stored =
            |folders: &Option<Vec<FolderJson>>| folders.iter().flatten().map(FolderJson::to_stored).collect();
        Ok(FileRightsChange {
            rights: self.rights.clone(),
            folders: self.folders.as_ref().map(stored).transpose()?,
        })
    }

    /// Returns the fields of a role that the request has, with each of its folders.
    pub(super) fn named_fields(&self) -> Result<FieldSet, Error> {
        let fields = [
            (
                "accessRights",
                self.access_rights.is_some() || matches!(self.rights, Edit::Set(_)),
            ),
            ("scopes", self.scopes.is_some()),
            ("maxBytes", self.max_bytes != Edit::Keep),
            ("maxFiles", self.max_files != Edit::Keep),
            ("maxSessions", self.max_sessions != Edit::Keep),
            ("allowedNetworks", self.allowed_networks != Edit::Keep),
            ("uploadBytesPerSecond", self.upload_bytes_per_second != Edit::Keep),
            (
                "downloadBytesPerSecond",
                self.download_bytes_per_second != Edit::Keep,
            ),
            ("protocols", self.protocols != Edit::Keep),
            ("allowedNames", self.allowed_names != Edit::Keep),
            ("deniedNames", self.denied_names != Edit::Keep),
            ("strictNames", self.strict_names.is_some()),
            ("requireKeyAndPassword", self.require_key_and_password.is_some()),
            ("allowSharing", self.allow_sharing.is_some()),
            ("allowPurging", self.allow_purging.is_some()),
            ("selfService", self.self_service.is_some()),
            ("requireTotp", self.require_totp.is_some()),
            ("publishUnconfirmed", self.publish_unconfirmed.is_some()),
            ("createParents", self.create_parents.is_some()),
            ("allowSha1", self.allow_sha1.is_some()),
            ("convertAscii", self.convert_ascii.is_some()),
            ("trustCloseNotify", self.trust_close_notify.is_some()),
        ];
        let named = fields.into_iter().filter(|(_, is_named)| *is_named);
        let folders = self.file_rights()?.folders.into_iter().flatten();
        let folders = folders.map(|folder| format!("{FOLDER_FIELD}{}", folder.name));
        Ok(named.map(|(name, _)| name.to_owned()).chain(folders).collect())
    }

    /// Returns a new account, with defaults for the absent fields.
    pub(crate) fn into_new(self, password_hash: Edit, author: &Author) -> Result<NewAccount, Error> {
        self.refuse_binding(None)?;
        let logins = AccountLogins {
            scopes: self.scopes.unwrap_or_default(),
            self_service: self.self_service.unwrap_or(false),
            require_totp: self.require_totp.unwrap_or(false),
            email: edit_of(self.email.clone()).apply_to(None),
            must_change_password: self.must_change_password.unwrap_or(false),
            ..AccountLogins::default()
        };
        let change = self.into_change(password_hash, &logins)?;
        let file_rights = FileRights::default().with(&change.file_rights, None);
        let access = change.access.or(file_rights.rights.map(Access::from));
        Ok(NewAccount {
            file_rights,
            username: change.username.ok_or_else(|| missing_field("Username"))?,
            access: access.ok_or_else(|| missing_field("AccessRights"))?,
            chroot: change.chroot.ok_or_else(|| missing_field("Chroot"))?,
            password_hash: change.password_hash.apply_to(None),
            rsa_key: change.rsa_key.apply_to(None),
            description: change.description.unwrap_or_default(),
            enabled: change.enabled.unwrap_or(true),
            publish_unconfirmed: change.publish_unconfirmed.unwrap_or(false),
            create_parents: change.create_parents.unwrap_or(false),
            allow_sha1: change.allow_sha1.unwrap_or(false),
            convert_ascii: change.convert_ascii.unwrap_or(false),
            trust_close_notify: change.trust_close_notify.unwrap_or(false),
            created_at: Some(clock::now_ms()),
            created_by: Some(author.name.clone()),
            limits: Limits::default().with(&change.limits),
            restrictions: Restrictions::default().with(&change.restrictions),
            logins,
            role_revision: 0,
        })
    }

    /// Returns the changes of logins and scopes.
    ///
    /// A client that sends a response back has none, so that still works while the cluster is being upgraded.
    fn login_changes(&self, old: &AccountLogins) -> Vec<LoginChange> {
        let changes = [
            self.scopes
                .filter(|new| *new != old.scopes)
                .map(LoginChange::Scopes),
            self.self_service
                .filter(|new| *new != old.self_service)
                .map(LoginChange::SelfService),
            self.require_totp
                .filter(|new| *new != old.require_totp)
                .map(LoginChange::RequireTotp),
            self.email
                .clone()
                .map(|new| new.filter(|address| !address.is_empty()))
                .filter(|new| *new != old.email)
                .map(LoginChange::Email),
            // A new password ends the duty to change it, unless the request repeats that.
            self.must_change_password
                .filter(|new| *new || old.must_change_password)
                .map(LoginChange::MustChangePassword),
            (self.reset_totp == Some(true) && old.totp.is_some()).then_some(LoginChange::Totp(None)),
        ];
        changes.into_iter().flatten().collect()
    }

    fn restrictions(&self) -> RestrictionsChange {
        RestrictionsChange {
            expires_at: self.expires_at.clone(),
            protocols: self.protocols.clone(),
            allowed_names: self.allowed_names.clone(),
            denied_names: self.denied_names.clone(),
            strict_names: self.strict_names,
            forbids_sharing: self.allow_sharing.map(|is_allowed| !is_allowed),
            forbids_purging: self.allow_purging.map(|is_allowed| !is_allowed),
            require_key_and_password: self.require_key_and_password,
        }
    }

    /// Returns the new values of an existing account, which has the `old` logins.
    pub(crate) fn into_change(
        self,
        password_hash: Edit,
        old: &AccountLogins,
    ) -> Result<AccountChange, Error> {
        self.refuse_binding(old.identity.as_ref().map(|person| person.provider))?;
        Ok(AccountChange {
            logins: self.login_changes(old),
            restrictions: self.restrictions(),
            file_rights: self.file_rights()?,
            username: self.username,
            access: self.access_rights,
            chroot: self.chroot,
            password_hash,
            rsa_key: edit_of_keys(self.rsa_key)?,
            description: self.description,
            enabled: self.enabled,
            publish_unconfirmed: self.publish_unconfirmed,
            create_parents: self.create_parents,
            allow_sha1: self.allow_sha1,
            convert_ascii: self.convert_ascii,
            trust_close_notify: self.trust_close_notify,
            limits: LimitsChange {
                max_bytes: self.max_bytes,
                max_files: self.max_files,
                max_sessions: self.max_sessions,
                allowed_networks: self.allowed_networks,
                upload_bytes_per_second: self.upload_bytes_per_second,
                download_bytes_per_second: self.download_bytes_per_second,
            },
        })
    }
}

/// Creates an account, and returns its ID.
pub(crate) async fn create(
    registrar: &RegistryWriter,
    association: AssociationId,
    account: NewAccount,
    author: Author,
) -> Result<u64, Error> {
    let command = RegistryCommand::CreateAccount { association, account };
    match registrar.submit_by(author, command).await? {
        Outcome::Account { id } => Ok(id),
        _ => Err(Error::Internal("a new account has no id".to_owned())),
    }
}

/// Returns the change of the public keys, in the form that the registry accepts.
pub(crate) fn edit_of_keys(value: Option<Option<String>>) -> Result<Edit, Error> {
    match edit_of(value) {
        Edit::Set(text) => public_keys::normalize(&text)
            .map(Edit::Set)
            .map_err(|cause| Error::BadRequest(format!("RsaKey: {cause}"))),
        other => Ok(other),
    }
}

pub(crate) fn check_password(password: &str) -> Result<(), Error> {
    if password.len() > PASSWORD_MAX_BYTES {
        return Err(Error::BadRequest(format!(
            "Password: longer than {PASSWORD_MAX_BYTES} bytes"
        )));
    }
    // FTP commands end at a line break, so such a password could not log in.
    if password.contains(char::is_control) {
        return Err(Error::BadRequest(
            "Password: holds a control character".to_owned(),
        ));
    }
    Ok(())
}

/// Returns the number of characters that an association demands of new passwords.
pub(crate) fn min_password_length(registry: &Registry, association: AssociationId) -> usize {
    let state = registry.association_state(association);
    state
        .and_then(|state| state.association().min_password_length)
        .unwrap_or(0) as usize
}

pub(crate) fn check_length(field: &str, password: &str, min_count: usize) -> Result<(), Error> {
    if password.chars().count() < min_count {
        return Err(Error::BadRequest(format!(
            "{field}: shorter than {min_count} characters"
        )));
    }
    Ok(())
}

/// Returns a password that is stored only as a hash, and is longer than any minimum.
pub(super) fn unknown_password() -> Result<String, Error> {
    random_text(48).map_err(Error::Internal)
}

/// Returns the change for a new value. Null and an empty one remove the old value.
fn edit_of(value: Option<Option<String>>) -> Edit {
    match value {
        None => Edit::Keep,
        Some(Some(value)) if !value.is_empty() => Edit::Set(value),
        Some(_) => Edit::Clear,
    }
}

pub(crate) fn missing_field(name: &str) -> Error {
    Error::BadRequest(format!("the body: missing field `{name}`"))
}
