//! Names of objects at a target.

use filegrid_store::ARCHIVE_DIRECTORY;
use filegrid_targets::{INTERNAL_DIRECTORY, is_internal};
use filegrid_tree::TreePath;
use object_store::path::Path;

/// Longest key that all object stores accept.
pub(crate) const KEY_MAX_BYTES: usize = 1024;
/// Longest key of an archived file with its path. The prefix of the target needs the rest.
const ARCHIVE_KEY_MAX_BYTES: usize = 800;
/// Longest name of an archived file with the version in front of it, for targets that store files.
const ARCHIVE_NAME_MAX_BYTES: usize = 200;

/// Reason why a file cannot have an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The key would be longer than object stores accept.
    #[error(
        "the path is too long for a target, which accepts {} bytes with the prefix: shorten it",
        KEY_MAX_BYTES
    )]
    TooLong,
    /// A name contains a control character.
    #[error("a name in the path has a control character, which targets do not accept: rename it")]
    ControlCharacter,
    /// The key is that of an internal object.
    #[error(
        "the name {} is reserved at targets: rename the directory",
        INTERNAL_DIRECTORY
    )]
    Reserved,
}

/// Returns the key of an object: the prefix and the relative path, with a `/` between them.
///
/// Names keep all other characters, so that the object is found under the name of the file. Two names that differ only
/// in their Unicode form have two keys.
///
/// # Errors
///
/// If no object store accepts the key.
pub(crate) fn object_key(prefix: &str, relative_path: &str) -> Result<String, KeyError> {
    let names = prefix.split('/').chain(relative_path.split('/'));
    let mut key = String::with_capacity(prefix.len() + 1 + relative_path.len());
    for name in names.filter(|name| !name.is_empty()) {
        if !key.is_empty() {
            key.push('/');
        }
        key.push_str(name);
    }
    if key.len() > KEY_MAX_BYTES {
        Err(KeyError::TooLong)
    } else if key.bytes().any(|byte| byte.is_ascii_control()) {
        Err(KeyError::ControlCharacter)
    } else if is_internal(&key) {
        Err(KeyError::Reserved)
    } else {
        Ok(key)
    }
}

/// Returns the key of an archived version.
///
/// It contains the path, unless that is too long, or has characters that the target does not accept.
#[must_use]
pub(crate) fn archive_key(path: &TreePath, version: u64, is_accepted: impl Fn(&str) -> bool) -> String {
    let above = path.parent().filter(|parent| !parent.is_root());
    let above = above.map_or_else(String::new, |parent| parent.to_string());
    let name = format!("{version}-{}", path.name().unwrap_or_default());
    let key = format!("{ARCHIVE_DIRECTORY}{above}/{name}");
    let is_key = Path::parse(&key).is_ok_and(|parsed| parsed.as_ref() == key) && is_accepted(&key);
    if is_key && name.len() <= ARCHIVE_NAME_MAX_BYTES && key.len() <= ARCHIVE_KEY_MAX_BYTES {
        key
    } else {
        format!("{ARCHIVE_DIRECTORY}/{version}")
    }
}

/// Reverses [`archive_key`]: returns the version, and the path if the key has it.
///
/// `None` for any other key.
#[must_use]
pub fn parse_archive_key(key: &str) -> Option<(u64, Option<String>)> {
    let below = key
        .strip_prefix(ARCHIVE_DIRECTORY)
        .filter(|below| below.starts_with('/'))?;
    let (above, name) = below.rsplit_once('/')?;
    match name.split_once('-') {
        Some((version, name)) => Some((version.parse().ok()?, Some(format!("{above}/{name}")))),
        None => Some((name.parse().ok()?, None)),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn keys_consist_of_prefix_and_path() {
        for (prefix, path, expected) in [
            ("", "/a/b.txt", "a/b.txt"),
            ("/backup/", "a", "backup/a"),
            ("x/y", "/ü%#?/…", "x/y/ü%#?/…"),
        ] {
            assert_eq!(object_key(prefix, path).unwrap(), expected);
        }
        assert_eq!(object_key("a", &"x".repeat(1022)).unwrap().len(), KEY_MAX_BYTES);
        assert_eq!(object_key("a", &"x".repeat(1023)), Err(KeyError::TooLong));
        assert_eq!(object_key("", "a\nb"), Err(KeyError::ControlCharacter));
        for (path, is_accepted) in [
            (".filegrid/a", false),
            (".filegrid", false),
            (".filegrids/a", true),
        ] {
            assert_eq!(object_key("", path).is_ok(), is_accepted, "{path}");
            assert!(object_key("x", path).is_ok());
        }
        for path in [".filegrid/archive/7-a", "y/.filegrid/backups/1/2.backup"] {
            assert_eq!(object_key("x", path), Err(KeyError::Reserved));
        }
    }

    #[test]
    fn keys_of_archived_files_contain_the_path_if_possible() {
        let key = |path: &str| archive_key(&TreePath::parse(path).unwrap(), 7, |key| !key.ends_with('.'));
        assert_eq!(key("/a.mp4"), ".filegrid/archive/7-a.mp4");
        assert_eq!(key("/ü/50 %/a#b?"), ".filegrid/archive/ü/50 %/7-a#b?");
        for path in ["/a.mp4", "/1-2/3-4"] {
            assert_eq!(parse_archive_key(&key(path)), Some((7, Some(path.to_owned()))));
        }
        for path in [
            "/a\n".to_owned(),
            "/Inc.".to_owned(),
            "/abcdefgh".repeat(100),
            format!("/{}", "a".repeat(250)),
        ] {
            assert_eq!(key(&path), ".filegrid/archive/7");
        }
        assert_eq!(parse_archive_key(".filegrid/archive/7"), Some((7, None)));
        assert_eq!(parse_archive_key(".filegrid/archives/7-a"), None);
    }

    proptest! {
        #[test]
        fn targets_accept_all_keys_unchanged(path in "(/[^/\u{0}]{1,20}){1,8}") {
            let has_dots = path.split('/').any(|name| matches!(name, "." | ".."));
            if let Ok(key) = object_key("prefix", &path)
                && !has_dots
            {
                let parsed = Path::parse(&key).unwrap();
                prop_assert_eq!(parsed.as_ref(), key);
            }
        }
    }
}
