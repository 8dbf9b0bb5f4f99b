//! Error texts without the directories above an account's root.

use filegrid_base::error::Error;
use filegrid_tree::TreePath;

/// Removes the path above `root` from an error of the tree, before a client sees it.
#[must_use]
pub fn hide_root(error: Error, root: &TreePath) -> Error {
    match error {
        Error::NotFound(text) => Error::NotFound(hide_root_in_text(text, root)),
        Error::Conflict(text) => Error::Conflict(hide_root_in_text(text, root)),
        Error::Coded(coded) => hide_root(coded.plain, root).with(coded.facts),
        other => other,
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
