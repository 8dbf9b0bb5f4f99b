//! Settings of share links.

use std::collections::HashSet;

use filegrid_auth::{Scope, Scopes};
use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_base::limits::PATH_MAX_BYTES;
use filegrid_common::limits::DESCRIPTION_MAX_BYTES;
use filegrid_common::registry::Resource;
use filegrid_store::ShareUsage;
use filegrid_tree::{PathError, TreePath};
use serde::{Deserialize, Serialize};

use super::share::ended;
use crate::limits::{SHARE_LIFETIME_MS, SHARE_MAX_BYTES, SHARE_MESSAGE_MAX_COUNT, SHARE_PATHS_MAX_COUNT};

/// Lowest time that can be meant: 1973 in milliseconds. Clients that send seconds are far below it.
const TIME_MIN_MS: i64 = 100_000_000_000;

/// Settings of a share link, as the registry stores them and clients see them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ShareSettings {
    /// Shared files and directories. They begin at the root of the link's creator.
    pub paths: Vec<String>,
    /// Use that the link allows.
    #[serde(default)]
    pub access: ShareAccess,
    /// Time in Unix milliseconds at which the link ends; `None` for a link without uploads that does not.
    #[serde(default)]
    pub expires_at: Option<i64>,
    /// Maximum number of downloads.
    #[serde(default)]
    pub(super) max_downloads: Option<u64>,
    /// Maximum number of uploaded files.
    #[serde(default)]
    pub(super) max_uploads: Option<u64>,
    /// Maximum size of all uploaded files together, in bytes.
    #[serde(default)]
    pub(super) max_bytes: Option<u64>,
    /// Note of the creator, which visitors do not see.
    #[serde(default)]
    pub(super) description: String,
    /// Text for visitors.
    #[serde(default)]
    pub(super) message: String,
}

/// Use that a share link allows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ShareAccess {
    /// Visitors list and download.
    #[default]
    Read,
    /// Visitors upload, and see nothing.
    Upload,
    /// Visitors do both.
    Both,
}

impl ShareAccess {
    pub(super) fn can_read(self) -> bool {
        self != Self::Upload
    }

    pub(super) fn can_upload(self) -> bool {
        self != Self::Read
    }

    pub(super) fn visitor_scopes(self) -> Scopes {
        Scopes::of(match self {
            Self::Read => &[Scope::FileRead, Scope::FileList],
            Self::Upload => &[Scope::FileCreate],
            Self::Both => &[Scope::FileRead, Scope::FileList, Scope::FileCreate],
        })
    }
}

impl ShareSettings {
    pub(super) fn of(share: &Resource) -> Result<Self, Error> {
        serde_json::from_str(&share.settings).map_err(|error| {
            Error::Internal(format!(
                "cannot read the settings of the share link {}: {error}",
                share.id
            ))
        })
    }

    /// Sets the end and the size of a link for uploads, unless its creator has.
    pub fn set_defaults(&mut self, now_ms: i64) {
        if self.access.can_upload() {
            self.expires_at.get_or_insert(now_ms + SHARE_LIFETIME_MS);
            self.max_bytes.get_or_insert(SHARE_MAX_BYTES);
        }
    }

    /// Returns the scopes that the creator needs.
    #[must_use]
    pub fn creator_scopes(&self) -> &'static [Scope] {
        match self.access {
            ShareAccess::Read => &[Scope::ShareManage, Scope::FileRead, Scope::FileList],
            ShareAccess::Upload => &[Scope::ShareManage, Scope::FileCreate],
            ShareAccess::Both => &[
                Scope::ShareManage,
                Scope::FileRead,
                Scope::FileList,
                Scope::FileCreate,
            ],
        }
    }

    /// Refuses settings that cannot work for a creator with this root.
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`], which names the field.
    pub fn check_for(&self, root: &TreePath) -> Result<(), Error> {
        self.check_paths(root)?;
        if self.expires_at.is_some_and(|time_ms| time_ms < TIME_MIN_MS) {
            return Err(Error::BadRequest(
                "expiresAt: expected a time in Unix milliseconds".to_owned(),
            ));
        }
        if self.message.chars().count() > SHARE_MESSAGE_MAX_COUNT {
            return Err(Error::BadRequest(format!(
                "message: longer than {SHARE_MESSAGE_MAX_COUNT} characters"
            )));
        }
        if self.description.len() > DESCRIPTION_MAX_BYTES {
            return Err(Error::BadRequest(format!(
                "description: longer than {DESCRIPTION_MAX_BYTES} bytes"
            )));
        }
        Ok(())
    }

    /// Returns the maximum size of all uploaded files together, in bytes.
    pub(super) fn upload_bytes(&self) -> u64 {
        self.max_bytes.unwrap_or(SHARE_MAX_BYTES)
    }

    /// Returns true if the uses of the link matter.
    pub(super) fn has_limit(&self) -> bool {
        self.max_downloads
            .or(self.max_uploads)
            .or(self.max_bytes)
            .is_some()
    }

    /// Refuses a link that allows neither a download nor an upload after these uses.
    pub(super) fn check_uses(&self, usage: &ShareUsage) -> Result<(), Error> {
        let can_read = self.access.can_read() && self.max_downloads.is_none_or(|max| usage.downloads < max);
        let can_upload = self.access.can_upload()
            && usage.check_files(self.max_uploads, 1).is_ok()
            && usage.uploaded_bytes < self.upload_bytes();
        if can_read || can_upload {
            return Ok(());
        }
        Err(ended(
            ErrorCode::LinkUsedUp,
            "it was used as often as its creator allows",
        ))
    }

    fn check_paths(&self, root: &TreePath) -> Result<(), Error> {
        let refused = |detail: &str| Err(Error::BadRequest(format!("paths: {detail}")));
        if !(1..=SHARE_PATHS_MAX_COUNT).contains(&self.paths.len()) {
            return refused(&format!(
                "expected 1 to {SHARE_PATHS_MAX_COUNT} files or directories"
            ));
        }
        if self.access.can_upload() && self.paths.len() > 1 {
            return refused("expected one directory, which takes the uploads");
        }
        let mut names = HashSet::new();
        for (number, text) in (1..).zip(&self.paths) {
            let path = TreePath::parse(text).map_err(|error| Error::BadRequest(format!("paths: {error}")))?;
            if root.join(&path).text_bytes() > PATH_MAX_BYTES {
                return Err(Error::BadRequest(PathError::TooLong.to_string()));
            }
            // Visitors see only the last names, and so does a ZIP archive.
            let name = path.name().unwrap_or_default().to_owned();
            if name.is_empty() && self.paths.len() > 1 {
                return refused("/ contains all others, so share it alone");
            }
            if !names.insert(name) {
                // The text may be a path of the tree, which an account with folders must not see.
                return refused(&format!(
                    "entry {number} has the same last name as an earlier one, so share them apart"
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(json: &str) -> ShareSettings {
        serde_json::from_str(json).unwrap()
    }

    #[test]
    fn uploads_end_and_have_a_limit_unless_the_creator_says_otherwise() {
        let mut upload = settings(r#"{"paths":["/in"],"access":"upload"}"#);
        upload.set_defaults(7);
        assert_eq!(upload.expires_at, Some(7 + SHARE_LIFETIME_MS));
        assert_eq!(upload.max_bytes, Some(SHARE_MAX_BYTES));
        let mut own = settings(r#"{"paths":["/in"],"access":"both","expiresAt":9,"maxBytes":5}"#);
        own.set_defaults(7);
        assert_eq!((own.expires_at, own.max_bytes), (Some(9), Some(5)));
        let mut read = settings(r#"{"paths":["/in"],"maxDownloads":3}"#);
        read.set_defaults(7);
        assert_eq!((read.expires_at, read.max_downloads), (None, Some(3)));
    }

    #[test]
    fn a_link_ends_when_nothing_is_left_to_do() {
        let both = settings(r#"{"paths":["/in"],"access":"both","maxDownloads":2,"maxUploads":1}"#);
        let usage = |downloads, uploads| ShareUsage {
            downloads,
            uploads,
            ..ShareUsage::default()
        };
        for (used, is_over) in [((2, 0), false), ((1, 1), false), ((2, 1), true)] {
            let checked = both.check_uses(&usage(used.0, used.1));
            assert_eq!(checked.is_err(), is_over, "{used:?}");
        }
    }

    #[test]
    fn visitors_can_tell_the_paths_apart() {
        let root = TreePath::root();
        let check = |json: &str| {
            settings(json)
                .check_paths(&root)
                .map_err(|error| error.to_string())
        };
        for good in [r#"{"paths":["/"]}"#, r#"{"paths":["/a/b","/a/c"]}"#] {
            assert_eq!(check(good), Ok(()), "{good}");
        }
        for (wrong, expected) in [
            (r#"{"paths":[]}"#, "expected 1 to"),
            (r#"{"paths":["/a/x","/b/x"]}"#, "entry 2 has the same last name"),
            (r#"{"paths":["/a","/"]}"#, "share it alone"),
            (r#"{"paths":["/a","/b"],"access":"upload"}"#, "one directory"),
            (r#"{"paths":["/a/../b"]}"#, "paths: "),
        ] {
            let error = check(wrong).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
