//! The seven rights on files, and the folders that give an account other rights or other directories.

use filegrid_tree::TreePath;
use serde::{Deserialize, Serialize};

use super::limits::{check_count, is_default};
use super::{Access, AccountView, Edit, RegistryError, Scope, Scopes};
use crate::limits::{FOLDER_NAME_MAX_DEPTH, FOLDERS_MAX_BYTES, FOLDERS_MAX_COUNT};

/// Right of an account on the entries of a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Right {
    /// See names, sizes, checksums and events.
    List,
    /// Read content.
    Download,
    /// Create files.
    Upload,
    /// Create directories.
    Mkdir,
    /// Replace, continue or date existing files.
    Overwrite,
    /// Delete entries, or move them to another folder.
    Delete,
    /// Rename entries within their folder.
    Rename,
}

impl Right {
    /// All rights, in the order in which responses list them.
    pub const ALL: [Self; 7] = [
        Self::List,
        Self::Download,
        Self::Upload,
        Self::Mkdir,
        Self::Overwrite,
        Self::Delete,
        Self::Rename,
    ];

    /// Returns the name that clients use.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::List => "list",
            Self::Download => "download",
            Self::Upload => "upload",
            Self::Mkdir => "mkdir",
            Self::Overwrite => "overwrite",
            Self::Delete => "delete",
            Self::Rename => "rename",
        }
    }

    /// Returns the scope that contains the right.
    #[must_use]
    pub fn scope(self) -> Scope {
        match self {
            Self::List => Scope::FileList,
            Self::Download => Scope::FileRead,
            Self::Upload | Self::Mkdir | Self::Overwrite => Scope::FileCreate,
            Self::Delete => Scope::FileDelete,
            Self::Rename => Scope::FileRename,
        }
    }
}

/// Set of rights, stored as a list of their names.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Right>", into = "Vec<Right>")]
pub struct Rights(u8);

impl Rights {
    /// No right.
    pub const NONE: Self = Self(0);
    /// All seven rights.
    pub const ALL: Self = Self::of(&Right::ALL);

    /// Creates a set.
    #[must_use]
    pub const fn of(mut rights: &[Right]) -> Self {
        let mut bits = 0;
        while let [first, rest @ ..] = rights {
            (bits, rights) = (bits | 1 << *first as u8, rest);
        }
        Self(bits)
    }

    /// Returns all rights that some scopes contain.
    #[must_use]
    pub fn of_scopes(scopes: Scopes) -> Self {
        Self::ALL
            .iter()
            .filter(|right| scopes.has(right.scope()))
            .collect()
    }

    /// Returns the scopes that contain these rights.
    #[must_use]
    pub fn scopes(self) -> Scopes {
        let add = |scopes: Scopes, right: Right| scopes.with(right.scope());
        self.iter().fold(Scopes::default(), add)
    }

    /// Returns the rights in the set.
    pub fn iter(self) -> impl Iterator<Item = Right> {
        Right::ALL.into_iter().filter(move |right| self.has(*right))
    }

    /// Returns true if the set contains a right.
    #[must_use]
    pub fn has(self, right: Right) -> bool {
        self.0 & 1 << right as u8 != 0
    }

    /// Returns true if the set contains all rights of another one.
    #[must_use]
    pub fn contains(self, other: Self) -> bool {
        self.and(other) == other
    }

    /// Returns the intersection of both sets.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// Returns the union of both sets.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl FromIterator<Right> for Rights {
    fn from_iter<I: IntoIterator<Item = Right>>(rights: I) -> Self {
        let add = |set: Self, right| set.or(Self::of(&[right]));
        rights.into_iter().fold(Self::NONE, add)
    }
}

impl From<Vec<Right>> for Rights {
    fn from(rights: Vec<Right>) -> Self {
        Self::of(&rights)
    }
}

impl From<Rights> for Vec<Right> {
    fn from(rights: Rights) -> Self {
        rights.iter().collect()
    }
}

impl From<Access> for Rights {
    fn from(access: Access) -> Self {
        match access {
            Access::ReadOnly => Self::of(&[Right::List, Right::Download]),
            Access::ReadWrite => Self::ALL,
            Access::WriteOnly => Self::of(&[Right::Upload, Right::Mkdir]),
        }
    }
}

impl From<Rights> for Access {
    /// Returns the smallest named set that contains the rights.
    fn from(rights: Rights) -> Self {
        let mut narrow = [Self::ReadOnly, Self::WriteOnly].into_iter();
        let found = narrow.find(|access| Rights::from(*access).contains(rights));
        found.unwrap_or(Self::ReadWrite)
    }
}

/// Directory of an account with rights of its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Folder {
    /// Path at which the account sees the folder, from its root on and without a slash in front.
    pub name: String,
    /// Directory of the association's tree that the folder shows; `None` if it only changes the rights.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Rights on everything in it.
    pub rights: Rights,
}

/// Rights on files that [`Access`] cannot express. The default adds nothing to it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FileRights {
    /// Rights on the root, in place of those of the [`Access`].
    #[serde(skip_serializing_if = "is_default")]
    pub rights: Option<Rights>,
    /// Folders, in the order of the request that has set them.
    #[serde(skip_serializing_if = "is_default")]
    pub folders: Vec<Folder>,
}

/// New rights and folders of an account.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FileRightsChange {
    /// See [`FileRights::rights`].
    #[serde(skip_serializing_if = "is_default")]
    pub rights: Edit<Rights>,
    /// See [`FileRights::folders`].
    #[serde(skip_serializing_if = "is_default")]
    pub folders: Option<Vec<Folder>>,
}

impl FileRights {
    /// Returns the rights on the root.
    #[must_use]
    pub fn on_root(&self, access: Access) -> Rights {
        self.rights.unwrap_or_else(|| access.into())
    }

    /// Returns the rights that hold somewhere: on the root or in a folder.
    #[must_use]
    pub fn anywhere(&self, access: Access) -> Rights {
        let add = |all: Rights, folder: &Folder| all.or(folder.rights);
        self.folders.iter().fold(self.on_root(access), add)
    }

    /// Returns the file scopes of a login. They admit a request, and the rights at its paths decide it.
    #[must_use]
    pub fn login_scopes(&self, access: Access) -> Scopes {
        let rights = self.anywhere(access);
        if self.folders.is_empty() {
            return rights.scopes();
        }
        // Every account lists its folders, and a move between two of them needs no `rename`.
        let scopes = rights.scopes().with(Scope::FileList);
        if rights.has(Right::Delete) && rights.has(Right::Upload) {
            scopes.with(Scope::FileRename)
        } else {
            scopes
        }
    }

    /// Returns the rights after a change. `new_access` is set if the account gets another [`Access`].
    ///
    /// A program that knows only [`Access`] can then still take rights away.
    #[must_use]
    pub fn with(&self, change: &FileRightsChange, new_access: Option<Access>) -> Self {
        let cap = new_access.map_or(Rights::ALL, Rights::from);
        let capped = self.folders.iter().map(|folder| Folder {
            rights: folder.rights.and(cap),
            ..folder.clone()
        });
        let kept = self.rights.filter(|_| new_access.is_none());
        Self {
            rights: change.rights.apply_to(kept.as_ref()),
            folders: change.folders.clone().unwrap_or_else(|| capped.collect()),
        }
    }

    /// Returns the view of an account with this root.
    ///
    /// # Errors
    ///
    /// [`RegistryError::Invalid`] for an invalid path, too many folders, or folders that contradict each other.
    pub fn view(&self, access: Access, chroot: &str) -> Result<AccountView, RegistryError> {
        let invalid = |reason: String| RegistryError::invalid("Folders", reason);
        let root = TreePath::parse_chroot(chroot)
            .map_err(|error| RegistryError::invalid("Chroot", error.to_string()))?;
        check_count("Folders", self.folders.len(), FOLDERS_MAX_COUNT)?;
        let bytes = |folder: &Folder| folder.name.len() + folder.path.as_ref().map_or(0, String::len);
        if self.folders.iter().map(bytes).sum::<usize>() > FOLDERS_MAX_BYTES {
            return Err(invalid(format!(
                "all names and paths together are longer than {FOLDERS_MAX_BYTES} bytes"
            )));
        }
        let folders = self.folders.iter().map(Folder::parse).collect::<Result<_, _>>();
        AccountView::new(root, self.on_root(access), folders.map_err(invalid)?).map_err(invalid)
    }
}

impl Folder {
    /// Returns the folders of both lists. One of `own` replaces the one of `base` with its name.
    #[must_use]
    pub fn merge(base: &[Self], own: &[Self]) -> Vec<Self> {
        let is_named =
            |folder: &Self, other: &Self| folder.name.trim_matches('/') == other.name.trim_matches('/');
        let replaced = |folder| own.iter().find(|other| is_named(folder, other)).unwrap_or(folder);
        let is_new = |folder: &&Self| !base.iter().any(|other| is_named(folder, other));
        let all = base.iter().map(replaced).chain(own.iter().filter(is_new));
        all.cloned().collect()
    }

    /// Returns name, path and rights.
    fn parse(&self) -> Result<(TreePath, Option<TreePath>, Rights), String> {
        let parse = |text: &str| {
            if text.contains(char::is_control) {
                return Err(format!("{text:?} contains a control character"));
            }
            TreePath::parse_chroot(text).map_err(|error| format!("{text:?}: {error}"))
        };
        let name = parse(&self.name)?;
        if !(1..=FOLDER_NAME_MAX_DEPTH).contains(&name.depth()) {
            return Err(format!(
                "expected a name of 1 to {FOLDER_NAME_MAX_DEPTH} parts, not {:?}; Rights sets the rights on the root",
                self.name
            ));
        }
        Ok((name, self.path.as_deref().map(parse).transpose()?, self.rights))
    }
}

impl From<FileRights> for FileRightsChange {
    /// Returns the change that replaces rights and folders.
    fn from(new: FileRights) -> Self {
        Self {
            rights: new.rights.map_or(Edit::Clear, Edit::Set),
            folders: Some(new.folders),
        }
    }
}
