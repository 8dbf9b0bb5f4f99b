//! Folders and rights of the login.
//!
//! A list does not show them: it has a folder without the right `list` as empty.

use serde::Deserialize;

use crate::error::{ErrorKind, TransferError};
use crate::rest_below;
use crate::server::Server;

/// Right of an account that a transfer asks for.
#[derive(Clone, Copy)]
pub(crate) enum Right {
    List,
    Delete,
}

/// Part of the response to `GET /me`. The default has all rights that the scopes grant.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct View {
    /// Changes with the root, the folders and the rights. Nodes before version 0.4 have none.
    pub(crate) view_id: Option<String>,
    /// True if the server recognizes a repeated upload.
    pub(crate) idempotency_keys: bool,
    access_rights: Option<String>,
    /// Names of rights. A later version may know more of them.
    rights: Option<Vec<String>>,
    folders: Vec<Folder>,
    /// Directory of the transfer on the server; empty for the root.
    #[serde(skip)]
    base: String,
}

#[derive(Deserialize)]
struct Folder {
    name: String,
    rights: Vec<String>,
}

impl View {
    pub(crate) fn request(server: &Server) -> Result<Self, TransferError> {
        let view = match server.request(|to| to.get_json("/me")) {
            Err(error) if error.kind == ErrorKind::Missing => Self::default(),
            view => view?,
        };
        let base = server.full_path("").trim_end_matches('/').to_owned();
        Ok(Self { base, ..view })
    }

    /// Returns true if an earlier view is known to differ. A node of version 0.3 cannot tell.
    pub(crate) fn differs_from(&self, view_id: Option<&str>) -> bool {
        (self.view_id.as_deref().zip(view_id)).is_some_and(|(own, other)| own != other)
    }

    /// Returns true if the login has a right at a path in the transfer.
    pub(crate) fn allows(&self, right: Right, path: &str) -> bool {
        let path = format!("{}{path}", self.base);
        let path = path.trim_start_matches('/');
        let around = (self.folders.iter()).filter(|folder| rest_below(path, &folder.name).is_some());
        let nearest = around.max_by_key(|folder| folder.name.len());
        let (name, access_rights) = match right {
            Right::List => ("list", &["RO", "RW"][..]),
            Right::Delete => ("delete", &["RW"][..]),
        };
        match nearest.map(|folder| &folder.rights).or(self.rights.as_ref()) {
            Some(rights) => rights.iter().any(|granted| granted == name),
            None => self
                .access_rights
                .as_deref()
                .is_none_or(|access| access_rights.contains(&access)),
        }
    }

    /// Returns true if a path in the transfer is a folder or the parent of one, and cannot be deleted.
    pub(crate) fn is_fixed(&self, path: &str) -> bool {
        self.own_folders()
            .any(|folder| rest_below(&folder, path).is_some())
    }

    /// Returns the paths in the transfer whose contents the login may not list. The top is empty.
    pub(crate) fn unlisted(&self) -> impl Iterator<Item = String> {
        let paths = std::iter::once(String::new()).chain(self.own_folders());
        paths.filter(|path| !self.allows(Right::List, path))
    }

    /// Returns true if the login may list no part of the transfer.
    pub(crate) fn is_blind(&self) -> bool {
        self.unlisted().count() > self.own_folders().count()
    }

    /// Returns the paths of the folders below the top of the transfer.
    fn own_folders(&self) -> impl Iterator<Item = String> {
        self.folders.iter().filter_map(|folder| {
            let path = format!("/{}", folder.name);
            rest_below(&path, &self.base)
                .filter(|rest| !rest.is_empty())
                .map(str::to_owned)
        })
    }
}
