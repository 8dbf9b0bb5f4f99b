//! Signed links: URLs that allow a download or an upload without a token.
//!
//! A URL has all facts about its link, encrypted with the key that all nodes have. So any node can serve it without a
//! list of links, nobody can guess or change one, and it reveals nothing.

use filegrid_base::error::Error;
use filegrid_tree::{AssociationId, TreePath};
use serde::{Deserialize, Serialize};

use super::secret_box::SecretBox;
use crate::limits::LINK_MAX_BYTES;

/// Path of all signed links, in front of the encrypted part.
pub const LINK_PATH: &str = "/l/";
/// Path of all share links, in front of the secret part.
pub const SHARE_PATH: &str = "/s/";
/// Context of the encrypted part.
const CONTEXT: &str = "link";

/// Use that a link allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LinkMethod {
    /// Download of one file.
    Download,
    /// Download of files and directories as a ZIP archive.
    Zip,
    /// Upload of one file.
    Upload,
}

/// A signed link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SignedLink {
    /// ID, see [`LinkId`].
    pub id: String,
    /// AssociationKey.
    pub association: AssociationId,
    /// Use that it allows.
    pub method: LinkMethod,
    /// Paths in the tree of the association: files and directories, or the directory of an upload.
    pub paths: Vec<String>,
    /// AccessKey of the API user that has created it, or `Username` of the account.
    pub creator: String,
    /// ID of the account; `None` for an API user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<u64>,
    /// Time of its creation in Unix milliseconds; 0 if version 0.2.0 has created it.
    #[serde(default)]
    pub created_at: i64,
    /// Time at which it expires, in Unix milliseconds.
    pub expires_at: i64,
    /// Maximum size of an uploaded file in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<u64>,
    /// Name of the file; `None` for that of the stored file or of the upload.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file_name: Option<String>,
    /// Text that the events of an upload have; may be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reference: String,
    /// True if it needs `link.create`. False for that of a webhook, or of an earlier version.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_requested: bool,
}

impl SignedLink {
    /// Returns the URL. `base` is the one at which clients reach the cluster, without a slash at its end.
    ///
    /// # Errors
    ///
    /// [`Error::TooLarge`] if the paths are too long for a URL.
    pub fn url(&self, secrets: &SecretBox, base: &str) -> Result<String, Error> {
        let json = serde_json::to_vec(self).map_err(|error| Error::Internal(error.to_string()))?;
        let sealed = secrets.seal(CONTEXT, &json)?;
        if LINK_PATH.len() + sealed.len() > LINK_MAX_BYTES {
            return Err(Error::TooLarge(
                "the paths are too long for a URL: name a directory that has all the files".to_owned(),
            ));
        }
        Ok(format!("{base}{LINK_PATH}{sealed}"))
    }

    /// Reads the link in the encrypted part of a URL.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] if no node of the cluster has created it.
    pub fn open(secrets: &SecretBox, sealed: &str) -> Result<Self, Error> {
        let json = secrets.unseal(CONTEXT, sealed).ok();
        let link = json.and_then(|json| serde_json::from_slice(&json).ok());
        // The URL is a secret, so the error does not repeat it.
        link.ok_or_else(missing_link)
    }
}

/// Facts in the ID of a link, which is enough to revoke it.
///
/// The ID itself is an encrypted text. It is no secret, because it does not open the link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkId {
    /// Root directory of the creator. Only users whose root contains it may revoke the link.
    pub root: TreePath,
    /// Time at which the link expires, in Unix milliseconds.
    pub expires_at: i64,
}

impl LinkId {
    /// Returns the text of a new ID.
    ///
    /// # Errors
    ///
    /// [`Error::Internal`] if the cipher fails.
    pub fn seal(&self, secrets: &SecretBox, association: AssociationId) -> Result<String, Error> {
        let (time, root) = (self.expires_at.to_le_bytes(), self.root.to_string());
        secrets.seal(&id_context(association), &[&time[..], root.as_bytes()].concat())
    }

    /// Reads an ID of the association.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] if it is not that of a link.
    pub fn unseal(secrets: &SecretBox, association: AssociationId, id: &str) -> Result<Self, Error> {
        let facts = secrets.unseal(&id_context(association), id);
        let facts = facts.map_err(|_| missing_link())?;
        let (time, root) = facts.split_first_chunk().ok_or_else(missing_link)?;
        Ok(Self {
            root: TreePath::from_walk(&String::from_utf8_lossy(root)),
            expires_at: i64::from_le_bytes(*time),
        })
    }
}

/// Returns the error for a link that does not exist, or that the caller may not see.
#[must_use]
pub fn missing_link() -> Error {
    Error::NotFound("there is no such link".to_owned())
}

fn id_context(association: AssociationId) -> String {
    format!("link-id/{association}")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    const ASSOCIATION: AssociationId = AssociationId::from_u128(1);

    fn secrets() -> Arc<SecretBox> {
        let directory = tempfile::tempdir().unwrap();
        SecretBox::open(&directory.path().join("secrets.key")).unwrap()
    }

    fn link(path: &str) -> SignedLink {
        SignedLink {
            id: "a".to_owned(),
            association: ASSOCIATION,
            method: LinkMethod::Upload,
            paths: vec![path.to_owned()],
            creator: "AK_1".to_owned(),
            account: Some(7),
            created_at: 1,
            expires_at: 5,
            max_bytes: Some(10),
            file_name: None,
            reference: "order 7".to_owned(),
            is_requested: true,
        }
    }

    #[test]
    fn a_link_is_read_from_its_url_only_with_the_key_of_the_cluster() {
        let (ours, theirs) = (secrets(), secrets());
        let link = link("/in/é");
        let url = link.url(&ours, "https://files.example.com").unwrap();
        let sealed = url.strip_prefix("https://files.example.com/l/").unwrap();
        assert_eq!(SignedLink::open(&ours, sealed).unwrap(), link);
        for (secrets, sealed) in [(&theirs, sealed), (&ours, &sealed[1..]), (&ours, "")] {
            let refused = SignedLink::open(secrets, sealed);
            assert!(matches!(refused, Err(Error::NotFound(_))), "{refused:?}");
        }
    }

    #[test]
    fn the_longest_path_fits_into_a_url() {
        let secrets = secrets();
        let longest = "/x".repeat(2048);
        let url = link(&longest).url(&secrets, "").unwrap();
        assert!(url.len() <= LINK_MAX_BYTES);
        let refused = link(&longest.repeat(2)).url(&secrets, "");
        assert!(matches!(refused, Err(Error::TooLarge(_))), "{refused:?}");
    }

    #[test]
    fn an_id_is_read_only_in_its_association() {
        let secrets = secrets();
        let id = LinkId {
            root: TreePath::parse("/customers/a").unwrap(),
            expires_at: 5,
        };
        let text = id.seal(&secrets, ASSOCIATION).unwrap();
        assert_ne!(
            text,
            id.seal(&secrets, ASSOCIATION).unwrap(),
            "two links have one ID"
        );
        assert_eq!(LinkId::unseal(&secrets, ASSOCIATION, &text).unwrap(), id);
        for (association, text) in [(AssociationId::from_u128(2), text.as_str()), (ASSOCIATION, "x")] {
            let refused = LinkId::unseal(&secrets, association, text);
            assert!(matches!(refused, Err(Error::NotFound(_))), "{refused:?}");
        }
    }
}
