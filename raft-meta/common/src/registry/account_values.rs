//! The values of an account that a [grant](super::Grant) decides, compared and copied field by field.
//!
//! A field has its name of the API, such as `maxFiles`. Each folder is a field of its own, such as `folders/in`.

use std::collections::BTreeSet;

use super::{
    Access, Account, AccountChange, FileRights, FileRightsChange, Folder, Limits, LimitsChange, LoginChange,
    NewAccount, Restrictions, RestrictionsChange, Scopes,
};

/// Names of fields of [`AccountValues`].
pub type FieldSet = BTreeSet<String>;

/// Start of the field name of a folder.
pub const FOLDER_FIELD: &str = "folders/";

/// Rights, limits and options of an account. Its root and its end date are no such values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccountValues {
    /// See [`Account::access`].
    pub access: Access,
    /// See [`Account::file_rights`].
    pub file_rights: FileRights,
    /// See [`AccountLogins::scopes`](super::AccountLogins::scopes).
    pub scopes: Scopes,
    /// See [`Account::limits`].
    pub limits: Limits,
    /// See [`Account::restrictions`]. Its end date is no field: nothing here compares or copies it.
    pub restrictions: Restrictions,
    /// See [`AccountLogins::self_service`](super::AccountLogins::self_service).
    pub self_service: bool,
    /// See [`AccountLogins::require_totp`](super::AccountLogins::require_totp).
    pub require_totp: bool,
    pub(super) options: ClientOptions,
}

/// The fields of [`Account`] with the same names.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct ClientOptions {
    pub(super) publish_unconfirmed: bool,
    pub(super) create_parents: bool,
    pub(super) allow_sha1: bool,
    pub(super) convert_ascii: bool,
    pub(super) trust_close_notify: bool,
}

/// Field other than a folder.
struct Field {
    name: &'static str,
    differs: fn(&AccountValues, &AccountValues) -> bool,
    copy: fn(&mut AccountValues, &AccountValues),
}

macro_rules! fields {
    ($($name:literal => $($($part:ident).+),+;)+) => {&[$(Field {
        name: $name,
        differs: |own, other| $(own.$($part).+ != other.$($part).+)||+,
        copy: |own, other| { $(own.$($part).+.clone_from(&other.$($part).+);)+ },
    }),+]};
}

const FIELDS: &[Field] = fields! {
    "accessRights" => access, file_rights.rights;
    "scopes" => scopes;
    "maxBytes" => limits.max_bytes;
    "maxFiles" => limits.max_files;
    "maxSessions" => limits.max_sessions;
    "allowedNetworks" => limits.allowed_networks;
    "uploadBytesPerSecond" => limits.upload_bytes_per_second;
    "downloadBytesPerSecond" => limits.download_bytes_per_second;
    "protocols" => restrictions.protocols;
    "allowedNames" => restrictions.allowed_names;
    "deniedNames" => restrictions.denied_names;
    "strictNames" => restrictions.strict_names;
    "requireKeyAndPassword" => restrictions.require_key_and_password;
    "allowSharing" => restrictions.forbids_sharing;
    "allowPurging" => restrictions.forbids_purging;
    "selfService" => self_service;
    "requireTotp" => require_totp;
    "publishUnconfirmed" => options.publish_unconfirmed;
    "createParents" => options.create_parents;
    "allowSha1" => options.allow_sha1;
    "convertAscii" => options.convert_ascii;
    "trustCloseNotify" => options.trust_close_notify;
};

impl From<&Account> for AccountValues {
    fn from(account: &Account) -> Self {
        Self {
            access: account.access,
            file_rights: account.file_rights.clone(),
            scopes: account.logins.scopes,
            limits: account.limits.clone(),
            restrictions: account.restrictions.clone(),
            self_service: account.logins.self_service,
            require_totp: account.logins.require_totp,
            options: ClientOptions {
                publish_unconfirmed: account.publish_unconfirmed,
                create_parents: account.create_parents,
                allow_sha1: account.allow_sha1,
                convert_ascii: account.convert_ascii,
                trust_close_notify: account.trust_close_notify == Some(true),
            },
        }
    }
}

impl From<&NewAccount> for AccountValues {
    fn from(account: &NewAccount) -> Self {
        Self {
            access: account.access,
            file_rights: account.file_rights.clone(),
            scopes: account.logins.scopes,
            limits: as_stored(account.limits.clone()),
            restrictions: account.restrictions.clone(),
            self_service: account.logins.self_service,
            require_totp: account.logins.require_totp,
            options: ClientOptions {
                publish_unconfirmed: account.publish_unconfirmed,
                create_parents: account.create_parents,
                allow_sha1: account.allow_sha1,
                convert_ascii: account.convert_ascii,
                trust_close_notify: account.trust_close_notify,
            },
        }
    }
}

/// Returns limits with networks in their stored form. The registry refuses invalid limits later.
fn as_stored(limits: Limits) -> Limits {
    limits.clone().checked().unwrap_or(limits)
}

impl AccountValues {
    /// Returns true for the fields that give rights: those on the root, the folders and the scopes.
    #[must_use]
    pub fn is_right(field: &str) -> bool {
        field == "accessRights" || field == "scopes" || field.starts_with(FOLDER_FIELD)
    }

    fn folder(&self, name: &str) -> Option<&Folder> {
        self.file_rights.folders.iter().find(|folder| folder.name == name)
    }

    /// Returns the fields whose values differ. The order of folders does not count.
    #[must_use]
    pub fn differences(&self, other: &Self) -> FieldSet {
        let fields = FIELDS.iter().filter(|field| (field.differs)(self, other));
        let folders = self.file_rights.folders.iter().chain(&other.file_rights.folders);
        let folders = folders.filter(|folder| self.folder(&folder.name) != other.folder(&folder.name));
        let names = fields.map(|field| field.name.to_owned());
        names
            .chain(folders.map(|folder| format!("{FOLDER_FIELD}{}", folder.name)))
            .collect()
    }

    /// Copies the fields of `source` that `is_taken` selects.
    ///
    /// A selected folder that `source` lacks is removed.
    pub fn take(&mut self, source: &Self, is_taken: impl Fn(&str) -> bool) {
        for field in FIELDS.iter().filter(|field| is_taken(field.name)) {
            (field.copy)(self, source);
        }
        let is_taken = |folder: &&Folder| is_taken(&format!("{FOLDER_FIELD}{}", folder.name));
        let taken: Vec<_> = source
            .file_rights
            .folders
            .iter()
            .filter(is_taken)
            .cloned()
            .collect();
        let folders = &mut self.file_rights.folders;
        folders.retain(|folder| source.folder(&folder.name).is_some() || !is_taken(&folder));
        *folders = Folder::merge(folders, &taken);
    }

    /// Returns the values after a change.
    #[must_use]
    pub fn with(&self, change: &AccountChange) -> Self {
        let access = change.access.unwrap_or(self.access);
        let new_access = (access != self.access).then_some(access);
        let old = self.options;
        let mut new = Self {
            access,
            file_rights: self.file_rights.with(&change.file_rights, new_access),
            limits: as_stored(self.limits.with(&change.limits)),
            restrictions: self.restrictions.with(&change.restrictions),
            options: ClientOptions {
                publish_unconfirmed: change.publish_unconfirmed.unwrap_or(old.publish_unconfirmed),
                create_parents: change.create_parents.unwrap_or(old.create_parents),
                allow_sha1: change.allow_sha1.unwrap_or(old.allow_sha1),
                convert_ascii: change.convert_ascii.unwrap_or(old.convert_ascii),
                trust_close_notify: change.trust_close_notify.unwrap_or(old.trust_close_notify),
            },
            ..*self
        };
        for step in &change.logins {
            if let LoginChange::Scopes(scopes) = step {
                new.scopes = *scopes;
            } else if let LoginChange::SelfService(is_allowed) = step {
                new.self_service = *is_allowed;
            } else if let LoginChange::RequireTotp(is_required) = step {
                new.require_totp = *is_required;
            }
        }
        new
    }

    /// Makes a change lead from `old` to these values. It then names only the values that differ.
    pub fn write_change(&self, old: &Self, change: &mut AccountChange) {
        fn changed<T: PartialEq>(old: T, new: T) -> Option<T> {
            (old != new).then_some(new)
        }
        let mut limits = LimitsChange::from(self.limits.clone());
        let mut restrictions = RestrictionsChange::from(self.restrictions.clone());
        restrictions.expires_at = std::mem::take(&mut change.restrictions.expires_at);
        macro_rules! keep_equal {
            ($edits:ident: $($field:ident),+) => {$(
                if self.$edits.$field == old.$edits.$field {
                    $edits.$field = Default::default();
                }
            )+};
        }
        keep_equal!(limits: max_bytes, max_files, max_sessions, allowed_networks);
        keep_equal!(limits: upload_bytes_per_second, download_bytes_per_second);
        keep_equal!(restrictions: protocols, allowed_names, denied_names, strict_names);
        keep_equal!(restrictions: require_key_and_password, forbids_sharing, forbids_purging);
        change.limits = limits;
        change.restrictions = restrictions;
        change.access = changed(old.access, self.access);
        // Another access right would otherwise also narrow the folders.
        change.file_rights = if (old.access, &old.file_rights) == (self.access, &self.file_rights) {
            FileRightsChange::default()
        } else {
            self.file_rights.clone().into()
        };
        change.publish_unconfirmed =
            changed(old.options.publish_unconfirmed, self.options.publish_unconfirmed);
        change.create_parents = changed(old.options.create_parents, self.options.create_parents);
        change.allow_sha1 = changed(old.options.allow_sha1, self.options.allow_sha1);
        change.convert_ascii = changed(old.options.convert_ascii, self.options.convert_ascii);
        let trust = changed(old.options.trust_close_notify, self.options.trust_close_notify);
        // An account that stores no value trusts `close_notify`, and a request may end that with `false`.
        change.trust_close_notify =
            trust.or(change.trust_close_notify.map(|_| self.options.trust_close_notify));
        change.logins.retain(|step| {
            !matches!(
                step,
                LoginChange::Scopes(_) | LoginChange::SelfService(_) | LoginChange::RequireTotp(_)
            )
        });
        let steps = [
            changed(old.scopes, self.scopes).map(LoginChange::Scopes),
            changed(old.self_service, self.self_service).map(LoginChange::SelfService),
            changed(old.require_totp, self.require_totp).map(LoginChange::RequireTotp),
        ];
        change.logins.extend(steps.into_iter().flatten());
    }

    /// Gives a new account these values.
    pub fn write_new(self, account: &mut NewAccount) {
        account.access = self.access;
        account.file_rights = self.file_rights;
        account.logins.scopes = self.scopes;
        account.limits = self.limits;
        account.restrictions = Restrictions {
            expires_at: account.restrictions.expires_at,
            ..self.restrictions
        };
        account.logins.self_service = self.self_service;
        account.logins.require_totp = self.require_totp;
        account.publish_unconfirmed = self.options.publish_unconfirmed;
        account.create_parents = self.options.create_parents;
        account.allow_sha1 = self.options.allow_sha1;
        account.convert_ascii = self.options.convert_ascii;
        account.trust_close_notify = self.options.trust_close_notify;
    }
}
