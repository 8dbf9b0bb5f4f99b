//! Paths in the tree.

use crate::PathError;

/// Maximum length of a file or directory name, in bytes.
pub const NAME_MAX_BYTES: usize = 255;
/// Maximum length of a path that a client sends, in bytes.
pub const PATH_MAX_BYTES: usize = 4096;

/// An absolute path in the tree of an association.
///
/// Its names are never empty, `.` or `..`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct TreePath {
    names: Vec<String>,
}

impl TreePath {
    /// Returns the root.
    #[must_use]
    pub fn root() -> Self {
        Self::default()
    }

    /// Parses a path. Removes `.` and empty names; the leading `/` is optional.
    ///
    /// # Errors
    ///
    /// Returns an error for `..`, NUL bytes, and names or paths that are too long.
    pub fn parse(text: &str) -> Result<Self, PathError> {
        if text.len() > PATH_MAX_BYTES {
            return Err(PathError::TooLong);
        }
        Self::parse_walked(text)
    }

    /// Parses a path that [`walk`](crate::walk()) returned, of any length.
    ///
    /// Moves can create paths that are longer than [`PATH_MAX_BYTES`].
    ///
    /// # Errors
    ///
    /// Returns an error for `..`, NUL bytes, and names that are too long.
    pub fn parse_walked(text: &str) -> Result<Self, PathError> {
        if text.contains('\0') {
            return Err(PathError::Nul);
        }
        let mut names = Vec::new();
        for name in text.split('/').filter(|name| !name.is_empty() && *name != ".") {
            if name == ".." {
                return Err(PathError::Parent);
            }
            if name.len() > NAME_MAX_BYTES {
                return Err(PathError::NameTooLong);
            }
            names.push(name.to_owned());
        }
        Ok(Self { names })
    }

    /// Parses the path of an account's root directory.
    ///
    /// # Errors
    ///
    /// The same as of [`TreePath::parse`], and for a backslash.
    pub fn parse_chroot(text: &str) -> Result<Self, PathError> {
        if text.contains('\\') {
            return Err(PathError::Backslash);
        }
        Self::parse(text)
    }

    /// Converts a path that [`walk`](crate::walk()) returned, without checks.
    #[must_use]
    pub fn from_walk(shown: &str) -> Self {
        let names = shown.split('/').filter(|name| !name.is_empty());
        Self {
            names: names.map(str::to_owned).collect(),
        }
    }

    /// Returns the names from the root down.
    #[must_use]
    pub fn components(&self) -> &[String] {
        &self.names
    }

    /// Returns the length of the displayed path in bytes.
    #[must_use]
    pub fn text_bytes(&self) -> usize {
        self.names.iter().map(|name| 1 + name.len()).sum::<usize>().max(1)
    }

    /// Returns true for the root.
    #[must_use]
    pub fn is_root(&self) -> bool {
        self.names.is_empty()
    }

    /// Returns the last name; `None` for the root.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        self.names.last().map(String::as_str)
    }

    /// Returns the parent directory; `None` for the root.
    #[must_use]
    pub fn parent(&self) -> Option<Self> {
        let (_, above) = self.names.split_last()?;
        Some(Self {
            names: above.to_vec(),
        })
    }

    /// Appends the names of `below` to this path.
    #[must_use]
    pub fn join(&self, below: &Self) -> Self {
        Self {
            names: self.names.iter().chain(&below.names).cloned().collect(),
        }
    }

    /// Returns the path relative to `prefix`; `None` if this path is not inside it.
    #[must_use]
    pub fn strip_prefix(&self, prefix: &Self) -> Option<Self> {
        let rest = self.names.strip_prefix(prefix.names.as_slice())?;
        Some(Self { names: rest.to_vec() })
    }
}

impl std::fmt::Display for TreePath {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.names.is_empty() {
            return f.write_str("/");
        }
        self.names.iter().try_for_each(|name| {
            f.write_str("/")?;
            f.write_str(name)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_length_is_that_of_the_text() {
        for text in ["/", "/a", "/a/bcd/é"] {
            assert_eq!(TreePath::parse(text).unwrap().text_bytes(), text.len());
        }
    }

    #[test]
    fn folds_and_refuses() {
        let shown = |text: &str| TreePath::parse(text).map(|path| path.to_string());
        assert_eq!(shown("").unwrap(), "/");
        assert_eq!(shown("a//b/./c/").unwrap(), "/a/b/c");
        assert_eq!(shown("/ with space/…").unwrap(), "/ with space/…");
        assert_eq!(shown("/a/../b"), Err(PathError::Parent));
        assert_eq!(shown("..."), Ok("/...".to_owned()));
        assert_eq!(shown("/a\0"), Err(PathError::Nul));
        assert_eq!(shown(&"x".repeat(256)), Err(PathError::NameTooLong));
        assert_eq!(shown(&"x".repeat(255)).unwrap().len(), 256);
        assert_eq!(shown(&"x/".repeat(2049)), Err(PathError::TooLong));
        let walked = "/x".repeat(2049);
        assert_eq!(TreePath::parse_walked(&walked).unwrap().to_string(), walked);
        assert_eq!(TreePath::parse_chroot("a\\b"), Err(PathError::Backslash));
    }

    proptest! {
        #[test]
        fn a_path_reads_back_as_it_is_shown(text in "[a-c./ é]{0,40}") {
            if let Ok(path) = TreePath::parse(&text) {
                prop_assert_eq!(TreePath::parse(&path.to_string()).unwrap(), path);
            }
        }
    }
}
