//! `Rights` and `Folders` in requests and responses, and the check that a caller may give them.

use std::borrow::Cow;

use filegrid_auth::Principal;
use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_common::registry::{
    Access, Account, AccountChange, AccountView, Edit, FileRights, Folder, Right, Rights,
};
use filegrid_tree::TreePath;
use serde::de::IntoDeserializer as _;
use serde::{Deserialize, Deserializer, Serialize};

use crate::request::body;
use crate::{Api, shown_root};

/// Folder in a request or response.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct FolderJson {
    #[serde(alias = "Name")]
    name: String,
    #[serde(alias = "Path", default, skip_serializing_if = "Option::is_none")]
    pub(super) path: Option<String>,
    /// True in place of a path that the caller does not reach.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    path_hidden: bool,
    #[serde(alias = "Rights")]
    rights: Rights,
}

/// Rights and folders in a response, as far as they are set.
#[derive(Serialize)]
pub(crate) struct FileRightsJson {
    #[serde(skip_serializing_if = "Option::is_none")]
    rights: Option<Rights>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    folders: Vec<FolderJson>,
}

impl FileRightsJson {
    /// Describes rights for their account, which must not learn the paths.
    pub(crate) fn for_owner(rights: &FileRights) -> Self {
        let mut described = Self::new(rights, |_| None);
        described
            .folders
            .iter_mut()
            .for_each(|folder| folder.path_hidden = false);
        described
    }

    /// Describes rights for a caller, who sees a path of the tree as `show` returns it, or not at all.
    pub(crate) fn new(rights: &FileRights, show: impl Fn(&str) -> Option<String>) -> Self {
        let folders = rights.folders.iter().map(|folder| {
            let path = folder.path.as_deref().map(&show);
            FolderJson {
                name: folder.name.clone(),
                path_hidden: path == Some(None),
                path: path.flatten(),
                rights: folder.rights,
            }
        });
        Self {
            rights: rights.rights,
            folders: folders.collect(),
        }
    }
}

impl FolderJson {
    /// Returns the folder as the registry stores it. That refuses a name or path which stays invalid here.
    pub(super) fn to_stored(&self) -> Result<Folder, Error> {
        if self.path_hidden {
            return Err(forbidden(format!(
                "the folder {} shows a directory that you do not reach",
                self.name
            )));
        }
        let normal =
            |text: &str| TreePath::parse(text).map_or_else(|_| text.to_owned(), |path| path.to_string());
        Ok(Folder {
            name: normal(&self.name).trim_start_matches('/').to_owned(),
            // A form sends an empty text for no path, and `/` would be the whole tree.
            path: self.path.as_deref().filter(|path| !path.is_empty()).map(normal),
            rights: self.rights,
        })
    }
}

/// Deserializes a list of rights that null removes. Forms send it as one text with commas.
pub(super) fn rights_edit<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Edit<Rights>, D::Error> {
    let Edit::Set(names) = body::list_edit(deserializer)? else {
        return Ok(Edit::Clear);
    };
    let parse = |name: &String| Right::deserialize(name.to_ascii_lowercase().into_deserializer());
    names.iter().map(parse).collect::<Result<_, _>>().map(Edit::Set)
}

fn forbidden(reason: String) -> Error {
    Error::Forbidden(format!("Folders: {reason}")).with(ErrorCode::Forbidden.at("Folders"))
}

fn view_of(caller: &Principal) -> Cow<'_, AccountView> {
    let whole = || Cow::Owned(AccountView::of_root(caller.root.clone(), Rights::ALL));
    caller.view.as_deref().map_or_else(whole, Cow::Borrowed)
}

/// Adds the folders that limit an account to the caller's rights below its root and shared directories.
///
/// # Errors
///
/// [`Error::BadRequest`] for invalid folders.
pub(super) fn inherit_restrictions(
    caller: &Principal,
    (access, chroot): (Access, &str),
    rights: &mut FileRights,
) -> Result<(), Error> {
    let Some(own) = &caller.view else {
        return Ok(());
    };
    // Each round adds a folder, and the view refuses too many.
    loop {
        let view = rights.view(access, chroot)?;
        let excess = own.excess_of(&view);
        let mut inner = excess
            .iter()
            .filter(|(path, _)| view.places().all(|place| place.path != **path));
        let Some((path, name)) = inner.find_map(|(path, _)| Some((path.as_str(), view.name_of(path)?)))
        else {
            return Ok(());
        };
        rights.folders.push(Folder {
            name: name.as_str().trim_start_matches('/').to_owned(),
            path: None,
            rights: view.rights_at(path).and(own.rights_at(path)),
        });
    }
}

/// Checks that the caller has the scopes of some rights on files.
///
/// # Errors
///
/// [`Error::Forbidden`], which names the scope.
pub(super) fn require_file_scopes(caller: &Principal, rights: Rights) -> Result<(), Error> {
    let mut scopes = Access::ReadWrite
        .file_scopes()
        .iter()
        .filter(|scope| rights.scopes().has(**scope));
    scopes.try_for_each(|scope| caller.require_somewhere(*scope))
}

/// Checks that the caller has each right of an account, wherever the account has it.
///
/// # Errors
///
/// [`Error::Forbidden`], which names the scope, or the right and the path of the account.
pub(super) fn require_file_rights(
    caller: &Principal,
    (access, chroot): (Access, &str),
    rights: &FileRights,
) -> Result<(), Error> {
    require_file_scopes(caller, rights.anywhere(access))?;
    let (own, view) = (view_of(caller), rights.view(access, chroot)?);
    let Some((name, right)) = own.first_excess_of(&view) else {
        return Ok(());
    };
    Err(forbidden(format!(
        "the account has the right {} in its directory {name}, which you lack there",
        right.name()
    )))
}

/// Checks that a change keeps each upload directory that the caller does not reach.
///
/// Otherwise the account's next upload to that name could arrive where the caller reads it.
///
/// # Errors
///
/// [`Error::Forbidden`], which names the folder.
pub(super) fn refuse_redirection(
    caller: &Principal,
    (account, change): (&Account, &AccountChange),
    is_empty: &dyn Fn(&TreePath) -> bool,
) -> Result<(), Error> {
    let chroot = change.chroot.as_ref().unwrap_or(&account.chroot);
    let rights = account.file_rights.with(&change.file_rights, None);
    let (own, old) = (view_of(caller), account.view()?);
    let new = rights.view(account.access, chroot)?;
    let unreached = old.places().skip(1).filter(|folder| {
        // `AccessRights` can close a shared upload folder in a first step.
        let is_suspended = folder.rights == Rights::NONE && !folder.path.starts_with(old.root());
        (folder.rights.has(Right::Upload) || is_suspended) && own.place_of(folder.path.as_str()).is_none()
    });
    let covered = own
        .covered_paths()
        .filter(|path| old.rights_at(path.as_str()).has(Right::Upload) && !is_empty(path));
    let redirected = unreached
        .map(|folder| &folder.path)
        .chain(covered)
        .find_map(|path| {
            old.name_of(path)
                .filter(|name| new.locate(name).as_ref() != Some(path))
        });
    redirected.map_or(Ok(()), |name| {
        Err(forbidden(format!(
            "cannot remove or redirect the folder {name}: you do not reach its directory; ask an administrator who does"
        )))
    })
}

/// Refuses new rights for a directory that has left a restriction which the account keeps.
pub(super) fn refuse_opening(
    api: &Api,
    caller: &Principal,
    account: &Account,
    new: &AccountView,
) -> Result<(), Error> {
    let Some((restricted, moved, right)) = api.gate.find_opened(account, new)? else {
        return Ok(());
    };
    let [restricted, moved] =
        [restricted, moved].map(|path| shown_root(caller, path.as_str()).unwrap_or_default().to_owned());
    Err(Error::Conflict(format!(
        "the account would get the right {right} for {moved}, which was moved there from its restricted folder \
         {restricted}; restrict the new path too, or remove the old folder to open it"
    )))
}
