//! Paths as clients of FTP, SFTP and SCP send them.

use filegrid_base::error::Error;
use filegrid_tree::TreePath;

/// Current directory of a session, below the account's root. Resolves the paths that the client sends.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CurrentDir {
    path: TreePath,
}

impl CurrentDir {
    /// Returns the path of the directory, below the account's root.
    #[must_use]
    pub fn path(&self) -> &TreePath {
        &self.path
    }

    /// Changes the directory.
    pub fn enter(&mut self, path: TreePath) {
        self.path = path;
    }

    /// Resolves a path. `~` at its beginning is the account's root, and `..` does not leave that.
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`] for names that no tree can have.
    pub fn resolve(&self, text: &str) -> Result<TreePath, Error> {
        let below_home = text
            .strip_prefix('~')
            .filter(|rest| rest.is_empty() || rest.starts_with('/'));
        let mut names: Vec<&str> = if below_home.is_some() || text.starts_with('/') {
            Vec::new()
        } else {
            self.path.names().collect()
        };
        for name in below_home.unwrap_or(text).split('/') {
            match name {
                "" | "." => {}
                ".." => {
                    names.pop();
                }
                name => names.push(name),
            }
        }
        TreePath::parse(&names.join("/")).map_err(|error| Error::BadRequest(error.to_string()))
    }

    /// Resolves the path of a file: one that ends with `/` names a directory.
    ///
    /// # Errors
    ///
    /// As for [`CurrentDir::resolve`]; [`Error::Conflict`] for the path of a directory.
    pub fn resolve_file(&self, text: &str) -> Result<TreePath, Error> {
        if matches!(text.rsplit('/').next(), Some("" | "." | "..")) {
            return Err(Error::Conflict(format!(
                "cannot use {text:?} as a file: the path names a directory"
            )));
        }
        self.resolve(text)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn current() -> CurrentDir {
        let mut current = CurrentDir::default();
        current.enter(TreePath::parse("/a/b").unwrap());
        current
    }

    #[test]
    fn paths_are_resolved_below_the_root() {
        for (text, expected) in [
            ("c", "/a/b/c"),
            ("/c", "/c"),
            ("../x", "/a/x"),
            ("../../../../x", "/x"),
            (".", "/a/b"),
            ("", "/a/b"),
            ("/../..", "/"),
            ("~", "/"),
            ("~/", "/"),
            ("~/c/", "/c"),
            ("~c", "/a/b/~c"),
            ("./~", "/a/b/~"),
            ("/~", "/~"),
        ] {
            assert_eq!(current().resolve(text).unwrap().to_string(), expected, "{text}");
        }
        assert!(current().resolve(&"x".repeat(256)).is_err());
    }

    #[test]
    fn a_path_of_a_directory_is_no_file() {
        for text in ["", "c/", "/", "~/", "c/.", "c/..", ".", ".."] {
            assert!(
                matches!(current().resolve_file(text), Err(Error::Conflict(_))),
                "{text}"
            );
        }
        assert_eq!(current().resolve_file("c/d").unwrap().to_string(), "/a/b/c/d");
    }

    proptest! {
        #[test]
        fn no_path_leaves_the_root(text in "[a~./]{0,40}") {
            let path = current().resolve(&text).unwrap();
            prop_assert!(!path.names().any(|name| name == ".." || name == "."));
        }
    }
}
