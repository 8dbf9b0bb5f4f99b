//! Grant: the rights, limits and options that a role or a provider's rule gives to accounts.

use std::collections::BTreeSet;

use filegrid_tree::TreePath;
use serde::{Deserialize, Serialize};

use super::limits::is_default;
use super::{
    Access, AccountProtocol, AccountValues, ClientOptions, FileRights, Folder, Limits, Restrictions, Right,
    Rights, Scopes,
};

/// Stands for the name of the account in the paths of a grant.
pub const NAME_PLACEHOLDER: &str = "{name}";

/// Fields of a role or rule, with the names of the API.
///
/// An absent field has the default of a new account.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Grant {
    /// Permission on files.
    #[serde(skip_serializing_if = "is_default")]
    pub access_rights: Option<Access>,
    /// Pattern of the root directory.
    #[serde(skip_serializing_if = "is_default")]
    pub chroot: Option<String>,
    /// Rights on the root, in place of `access_rights`.
    #[serde(skip_serializing_if = "is_default")]
    pub rights: Option<Rights>,
    /// Folders, whose paths are patterns.
    #[serde(skip_serializing_if = "is_default")]
    pub folders: Vec<Folder>,
    /// Management scopes.
    #[serde(skip_serializing_if = "is_default")]
    pub scopes: Option<Scopes>,
    #[serde(skip_serializing_if = "is_default")]
    max_bytes: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    max_files: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    max_sessions: Option<u32>,
    #[serde(skip_serializing_if = "is_default")]
    allowed_networks: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    upload_bytes_per_second: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    download_bytes_per_second: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    protocols: BTreeSet<AccountProtocol>,
    #[serde(skip_serializing_if = "is_default")]
    allowed_names: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    denied_names: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    strict_names: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    require_key_and_password: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) allow_sharing: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) allow_purging: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) self_service: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    require_totp: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    publish_unconfirmed: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) create_parents: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    allow_sha1: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    convert_ascii: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    trust_close_notify: Option<bool>,
}

/// Returns the path in the tree for a pattern that begins at `root`.
///
/// # Errors
///
/// The reason why the name makes no directory of the account's own.
pub fn path_for(root: &TreePath, pattern: &str, name: &str) -> Result<String, String> {
    // People can choose their name at some providers.
    if pattern.contains(NAME_PLACEHOLDER) && (name.contains(['/', '\\']) || name.trim_matches('.').is_empty())
    {
        return Err(format!("the name {name:?} cannot be that of a directory"));
    }
    let path = TreePath::parse_chroot(&pattern.replace(NAME_PLACEHOLDER, name));
    Ok(root.join(&path.map_err(|error| error.to_string())?).to_string())
}

impl Grant {
    /// Returns a grant of an access right and a root, with no other field.
    pub(super) fn of(access: Access, chroot: &str) -> Self {
        Self {
            access_rights: Some(access),
            chroot: Some(chroot.to_owned()),
            ..Self::default()
        }
    }

    /// Returns true if the grant specifies the rights on the root.
    #[must_use]
    pub fn has_root_rights(&self) -> bool {
        self.access_rights.is_some() || self.rights.is_some()
    }

    /// Returns this grant, with the fields and folders of `base` that it lacks.
    #[must_use]
    pub fn over(&self, base: &Self) -> Self {
        let mut merged = self.clone();
        macro_rules! fill {
            ($($field:ident),+) => {$(
                if is_default(&merged.$field) {
                    merged.$field.clone_from(&base.$field);
                }
            )+};
        }
        if !self.has_root_rights() {
            fill!(access_rights, rights);
        }
        fill!(
            chroot,
            scopes,
            max_bytes,
            max_files,
            max_sessions,
            allowed_networks
        );
        fill!(upload_bytes_per_second, download_bytes_per_second, protocols);
        fill!(
            allowed_names,
            denied_names,
            strict_names,
            require_key_and_password
        );
        fill!(allow_sharing, allow_purging, self_service, require_totp);
        fill!(
            publish_unconfirmed,
            create_parents,
            allow_sha1,
            convert_ascii,
            trust_close_notify
        );
        merged.folders = Folder::merge(&base.folders, &self.folders);
        merged
    }

    /// Returns the values of an account with a name. The paths of folders begin at `root`.
    ///
    /// # Errors
    ///
    /// The reason why a path or a limit is not valid.
    pub fn values(&self, root: &TreePath, name: &str) -> Result<AccountValues, String> {
        let mut folders = Vec::new();
        for folder in &self.folders {
            let path = folder.path.as_ref().map(|pattern| path_for(root, pattern, name));
            folders.push(Folder {
                name: folder.name.trim_matches('/').to_owned(),
                path: path.transpose()?,
                rights: folder.rights,
            });
        }
        let limits = Limits {
            max_bytes: self.max_bytes,
            max_files: self.max_files,
            max_sessions: self.max_sessions,
            allowed_networks: self.allowed_networks.clone(),
            upload_bytes_per_second: self.upload_bytes_per_second,
            download_bytes_per_second: self.download_bytes_per_second,
        };
        let is_on = |flag: Option<bool>| flag == Some(true);
        Ok(AccountValues {
            access: self
                .access_rights
                .unwrap_or_else(|| self.rights.unwrap_or_default().into()),
            file_rights: FileRights {
                rights: self.rights.or((!self.has_root_rights()).then_some(Rights::NONE)),
                folders,
            },
            scopes: self.scopes.unwrap_or_default(),
            limits: limits.checked().map_err(|error| error.to_string())?,
            restrictions: Restrictions {
                expires_at: None,
                protocols: self.protocols.clone(),
                allowed_names: self.allowed_names.clone(),
                denied_names: self.denied_names.clone(),
                strict_names: is_on(self.strict_names),
                require_key_and_password: is_on(self.require_key_and_password),
                forbids_sharing: self.allow_sharing == Some(false),
                forbids_purging: self.allow_purging == Some(false),
            },
            self_service: is_on(self.self_service),
            require_totp: is_on(self.require_totp),
            options: ClientOptions {
                publish_unconfirmed: is_on(self.publish_unconfirmed),
                create_parents: is_on(self.create_parents),
                allow_sha1: is_on(self.allow_sha1),
                convert_ascii: is_on(self.convert_ascii),
                trust_close_notify: is_on(self.trust_close_notify),
            },
        })
    }

    /// Returns the paths of the folders that are meant for the account with this name alone.
    ///
    /// # Errors
    ///
    /// Those of [`path_for`].
    pub fn personal_folders(&self, root: &TreePath, name: &str) -> Result<Vec<String>, String> {
        let patterns = self.folders.iter().filter_map(|folder| folder.path.as_deref());
        let personal = patterns.filter(|pattern| pattern.contains(NAME_PLACEHOLDER));
        personal.map(|pattern| path_for(root, pattern, name)).collect()
    }

    /// Returns the management scopes, and the file scopes of all rights.
    #[must_use]
    pub fn all_scopes(&self) -> Scopes {
        let on_root = self.rights.or(self.access_rights.map(Rights::from));
        let add = |rights: Rights, folder: &Folder| rights.or(folder.rights);
        let rights = self.folders.iter().fold(on_root.unwrap_or_default(), add);
        rights.scopes().or(self.scopes.unwrap_or_default())
    }

    /// Refuses a grant that no account could have. `sample_root` stands in for a missing `chroot`.
    ///
    /// # Errors
    ///
    /// The reason, which begins with the name of the field.
    pub fn check(&self, sample_root: &str) -> Result<(), String> {
        let root = TreePath::root();
        let name = "name";
        let paths = self.folders.iter().filter_map(|folder| folder.path.as_ref());
        let chroot = self.chroot.iter().map(|pattern| ("chroot", pattern));
        for (field, pattern) in chroot.chain(paths.map(|pattern| ("folders", pattern))) {
            // With the placeholder of another product, all people would share one directory.
            let is_placeholder = |part: &&str| {
                part.starts_with(['%', '$']) || part.replace(NAME_PLACEHOLDER, "").contains(['{', '}'])
            };
            if let Some(part) = pattern.split('/').find(is_placeholder) {
                return Err(format!(
                    "{field}: {part:?} looks like a placeholder; the only one is {NAME_PLACEHOLDER}"
                ));
            }
            if field == "folders" && pattern.is_empty() {
                return Err("folders: a path is empty; leave it out".to_owned());
            }
            path_for(&root, pattern, name).map_err(|reason| format!("{field}: {reason}"))?;
        }
        let values = self.values(&root, name)?;
        let chroot = path_for(&root, self.chroot.as_deref().unwrap_or(sample_root), name)?;
        let view = values.file_rights.view(values.access, &chroot);
        view.and_then(|_| values.restrictions.check())
            .map_err(|error| error.to_string())?;
        if values.restrictions.strict_names && values.scopes != Scopes::default() {
            return Err("scopes: an account with strictNames can have none".to_owned());
        }
        let may_manage = values.file_rights.anywhere(values.access).has(Right::List);
        let mut scopes = values.scopes.iter();
        match scopes.find(|scope| !may_manage || !Scopes::management().has(*scope)) {
            Some(scope) => Err(format!(
                "scopes: an account with these accessRights cannot get {}",
                scope.name()
            )),
            None => Ok(()),
        }
    }
}
