//! Paths in the tree.

use std::cmp::Ordering;

use crate::{NAME_MAX_BYTES, PATH_MAX_BYTES, PathError, PathSize};

/// An absolute path in the tree of an association.
///
/// Its names are never empty, `.` or `..`. Paths are ordered name by name, as [`walk`](crate::walk()) visits them.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct TreePath {
    /// A slash in front of each name, so empty for the root.
    text: Box<str>,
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
    /// Data of earlier versions can have paths that are longer than [`PATH_MAX_BYTES`].
    ///
    /// # Errors
    ///
    /// Returns an error for `..`, NUL bytes, and names that are too long.
    pub fn parse_walked(text: &str) -> Result<Self, PathError> {
        if text.contains('\0') {
            return Err(PathError::Nul);
        }
        let mut path = buffer_for(text);
        for name in names_of(text).filter(|name| *name != ".") {
            if name == ".." {
                return Err(PathError::Parent);
            }
            if name.len() > NAME_MAX_BYTES {
                return Err(PathError::NameTooLong);
            }
            path.extend(["/", name]);
        }
        Ok(Self { text: path.into() })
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
        let mut path = buffer_for(shown);
        path.extend(names_of(shown).flat_map(|name| ["/", name]));
        Self { text: path.into() }
    }

    /// Returns the path as it is displayed: `/` for the root, otherwise without a slash at the end.
    #[must_use]
    pub fn as_str(&self) -> &str {
        if self.is_root() { "/" } else { &self.text }
    }

    /// Returns the names from the root down.
    pub fn names(&self) -> impl DoubleEndedIterator<Item = &str> + Clone {
        names_of(&self.text)
    }

    /// Returns the number of names; 0 for the root.
    #[must_use]
    pub fn depth(&self) -> usize {
        self.text.bytes().filter(|byte| *byte == b'/').count()
    }

    /// Returns the length of the displayed path in bytes.
    #[must_use]
    pub fn text_bytes(&self) -> usize {
        self.as_str().len()
    }

    pub(crate) fn size(&self) -> PathSize {
        PathSize {
            depth: self.depth(),
            bytes: self.text.len(),
        }
    }

    /// Checks that an entry may be created at this path, even before its content arrives.
    ///
    /// [`resolve`](crate::resolve()) enforces the limits. Existing entries beyond them can still be replaced.
    ///
    /// # Errors
    ///
    /// [`PathError::TooLong`] or [`PathError::TooDeep`].
    pub fn check_limits(&self) -> Result<(), PathError> {
        self.size().check(PathSize::LIMIT)
    }

    /// Returns true for the root.
    #[must_use]
    pub fn is_root(&self) -> bool {
        self.text.is_empty()
    }

    /// Returns the last name; `None` for the root.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        self.split_last().map(|(_, name)| name)
    }

    /// Returns the parent directory; `None` for the root.
    #[must_use]
    pub fn parent(&self) -> Option<Self> {
        self.split_last().map(|(above, _)| Self { text: above.into() })
    }

    /// Returns the text of the parent directory, which is empty for the root, and the last name.
    pub(crate) fn split_last(&self) -> Option<(&str, &str)> {
        self.text.rsplit_once('/')
    }

    /// Appends the names of `below` to this path.
    #[must_use]
    pub fn join(&self, below: &Self) -> Self {
        Self {
            text: [&*self.text, &*below.text].concat().into(),
        }
    }

    /// Returns true if this path is `prefix` or inside it.
    #[must_use]
    pub fn starts_with(&self, prefix: &Self) -> bool {
        self.text_below(prefix).is_some()
    }

    /// Returns the path relative to `prefix`; `None` if this path is not inside it.
    #[must_use]
    pub fn strip_prefix(&self, prefix: &Self) -> Option<Self> {
        self.text_below(prefix).map(|rest| Self { text: rest.into() })
    }

    fn text_below(&self, prefix: &Self) -> Option<&str> {
        let rest = self.text.strip_prefix(&*prefix.text)?;
        (rest.is_empty() || rest.starts_with('/')).then_some(rest)
    }
}

/// Returns the names in the text of a path.
pub(crate) fn names_of(text: &str) -> impl DoubleEndedIterator<Item = &str> + Clone {
    text.split('/').filter(|name| !name.is_empty())
}

/// Returns an empty string with room for the names of `text`, each behind a slash.
fn buffer_for(text: &str) -> String {
    match text.trim_matches('/').len() {
        0 => String::new(),
        bytes => String::with_capacity(1 + bytes),
    }
}

impl Ord for TreePath {
    fn cmp(&self, other: &Self) -> Ordering {
        // The end of a name sorts before all that could continue the name.
        let rank = |byte: u8| (byte != b'/', byte);
        self.text.bytes().map(rank).cmp(other.text.bytes().map(rank))
    }
}

impl PartialOrd for TreePath {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl std::fmt::Display for TreePath {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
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
        fn paths_behave_like_their_lists_of_names(one in "[ab /]{0,8}", other in "[ab /]{0,8}") {
            let (one, other) = (TreePath::parse(&one).unwrap(), TreePath::from_walk(&other));
            let (names, others): (Vec<_>, Vec<_>) = (one.names().collect(), other.names().collect());
            prop_assert_eq!(one.cmp(&other), names.cmp(&others));
            prop_assert_eq!(one.starts_with(&other), names.starts_with(&others));
            prop_assert_eq!((one.depth(), one.name()), (names.len(), names.last().copied()));
            prop_assert_eq!(other.join(&one).strip_prefix(&other), Some(one.clone()));
        }

        #[test]
        fn a_path_reads_back_as_it_is_shown(text in "[a-c./ é]{0,40}") {
            if let Ok(path) = TreePath::parse(&text) {
                prop_assert_eq!(TreePath::parse(&path.to_string()).unwrap(), path);
            }
        }
    }
}
