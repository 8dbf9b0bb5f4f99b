//! Error texts without the paths of the tree that a client must not learn.

use std::sync::Arc;

use filegrid_auth::{AccountPrincipal, Principal};
use filegrid_base::error::Error;
use filegrid_common::registry::AccountView;
use filegrid_tree::TreePath;

/// Root and folders of a client, by which errors of the tree become those that the client sees.
#[derive(Debug, Clone, Default)]
pub struct PathMask {
    root: TreePath,
    view: Option<Arc<AccountView>>,
}

impl PathMask {
    pub(crate) fn new(root: &TreePath, view: Option<&Arc<AccountView>>) -> Self {
        Self {
            root: root.clone(),
            view: view.filter(|view| view.has_folders()).cloned(),
        }
    }

    /// Returns an error with the path that the client sees.
    #[must_use]
    pub fn hide(&self, error: Error) -> Error {
        match error {
            Error::NotFound(text) => Error::NotFound(self.hide_in_text(text)),
            Error::Conflict(text) => Error::Conflict(self.hide_in_text(text)),
            Error::Coded(coded) => self.hide(coded.plain).with(coded.facts),
            other => other,
        }
    }

    /// Works like [`PathMask::hide`] for a text that may begin with a path of the tree.
    #[must_use]
    pub fn hide_in_text(&self, text: String) -> String {
        let Some(view) = self.view.as_ref().filter(|_| text.starts_with('/')) else {
            return hide_root_in_text(text, &self.root);
        };
        let places = view.places().filter_map(|place| {
            let rest = text.strip_prefix(place.path.as_str().trim_end_matches('/'))?;
            rest.starts_with(['/', ' ']).then_some((place, rest))
        });
        let Some((place, rest)) = places.min_by_key(|(_, rest)| rest.len()) else {
            return "a directory above this path does not exist".to_owned();
        };
        let name = if rest.starts_with('/') {
            place.name.as_str().trim_end_matches('/')
        } else {
            place.name.as_str()
        };
        // The visitor of a link has a root within the view of its creator.
        hide_root_in_text(
            [name, rest].concat(),
            &view.name_of(&self.root).unwrap_or_default(),
        )
    }
}

impl From<&Principal> for PathMask {
    fn from(principal: &Principal) -> Self {
        Self::new(&principal.root, principal.view.as_ref())
    }
}

impl From<&AccountPrincipal> for PathMask {
    fn from(account: &AccountPrincipal) -> Self {
        Self::new(&account.root, account.view.as_ref())
    }
}

/// Removes the path above `root` from a text that may begin with a path in the tree of the association.
#[must_use]
pub fn hide_root_in_text(text: String, root: &TreePath) -> String {
    if root.is_root() {
        return text;
    }
    match text.strip_prefix(&root.to_string()) {
        Some(below) if below.starts_with('/') => below.to_owned(),
        Some(below) if below.starts_with(' ') => format!("/{below}"),
        // A file stands in the place of the root or above it.
        _ if text.starts_with('/') => "the root directory of this login does not exist".to_owned(),
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_begin_below_the_root() {
        let root = TreePath::parse("/customers/a").unwrap();
        for (text, expected) in [
            ("/customers/a/b exists already", "/b exists already"),
            ("/customers/a is a directory", "/ is a directory"),
            (
                "/customers is not a directory",
                "the root directory of this login does not exist",
            ),
            (
                "/customers/ab is a directory",
                "the root directory of this login does not exist",
            ),
            ("the file changes all the time", "the file changes all the time"),
        ] {
            assert_eq!(hide_root_in_text(text.to_owned(), &root), expected);
        }
        let text = "/a exists already".to_owned();
        assert_eq!(hide_root_in_text(text.clone(), &TreePath::root()), text);
    }
}
