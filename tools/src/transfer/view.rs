//! Folders and rights of the login.
//!
//! A list does not show them: it has a folder without the right `list` as empty.

use filegrid_common::registry::{Access, Right, Rights};
use serde::Deserialize;

use super::error::{ErrorKind, TransferError};
use super::rest_below;
use super::server::{Server, accept, read_json};

/// Part of the response to `GET /me`. The default has all rights that the scopes grant.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct View {
    /// Changes with the root, the folders and the rights. Nodes before version 0.4 have none.
    pub(super) view_id: Option<String>,
    access_rights: Option<Access>,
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
    pub(super) fn request(server: &Server) -> Result<Self, TransferError> {
        let view = match server.request(|to| Ok(read_json(accept(to.get("/me").call()?)?)?.into_body())) {
            Err(error) if error.kind == ErrorKind::Missing => Self::default(),
            view => view?,
        };
        let base = server.full_path("").trim_end_matches('/').to_owned();
        Ok(Self { base, ..view })
    }

    /// Returns true if an earlier view is known to differ. A node of version 0.3 cannot tell.
    pub(super) fn differs_from(&self, view_id: Option<&str>) -> bool {
        (self.view_id.as_deref().zip(view_id)).is_some_and(|(own, other)| own != other)
    }

    /// Returns true if the login has a right at a path in the transfer.
    pub(super) fn allows(&self, right: Right, path: &str) -> bool {
        let path = format!("{}{path}", self.base);
        let path = path.trim_start_matches('/');
        let around = (self.folders.iter()).filter(|folder| rest_below(path, &folder.name).is_some());
        let nearest = around.max_by_key(|folder| folder.name.len());
        match nearest.map(|folder| &folder.rights).or(self.rights.as_ref()) {
            Some(rights) => rights.iter().any(|granted| granted == right.name()),
            None => self
                .access_rights
                .is_none_or(|access| Rights::from(access).has(right)),
        }
    }

    /// Returns true if a path in the transfer is a folder or the parent of one, and cannot be deleted.
    pub(super) fn is_fixed(&self, path: &str) -> bool {
        self.own_folders()
            .any(|folder| rest_below(&folder, path).is_some())
    }

    /// Returns the paths in the transfer whose contents the login may not list. The top is empty.
    pub(super) fn unlisted(&self) -> impl Iterator<Item = String> {
        let paths = std::iter::once(String::new()).chain(self.own_folders());
        paths.filter(|path| !self.allows(Right::List, path))
    }

    /// Returns true if the login may list no part of the transfer.
    pub(super) fn is_blind(&self) -> bool {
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
