//! Settings of share links.

use std::collections::HashSet;

use filegrid_auth::limits::PASSWORD_MAX_BYTES;
use filegrid_auth::{Principal, RegistryWriter, Scope};
use filegrid_base::error::Error;
use filegrid_common::limits::DESCRIPTION_MAX_BYTES;
use filegrid_common::registry::{Resource, ResourceKind};
use filegrid_http::exchange::Exchange;
use filegrid_store::{ShareUsage, forgotten_share_row, share_usage};
use filegrid_tree::{AssociationId, TreePath};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::limits::{SHARE_LIFETIME_MS, SHARE_MAX_BYTES, SHARE_PATHS_MAX_COUNT};
use crate::request::body;
use crate::resources::{
    Fields, ResourceRequest, ResourceSettings, SettingsContext, settings_of, write_fields,
};
use crate::{Api, check_length};

/// Lowest time that can be meant: 1973 in milliseconds. Clients that send seconds are far below it.
const TIME_MIN_MS: i64 = 100_000_000_000;
/// Fields of responses that requests may have, and that are ignored there.
const COMPUTED_FIELDS: [&str; 2] = ["url", "hasPassword"];

/// Settings of a share link, as the registry stores them and clients see them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ShareSettings {
    /// Shared files and directories. They begin at the root of the link's creator.
    pub(super) paths: Vec<String>,
    #[serde(default)]
    pub(super) access: ShareAccess,
    /// Time in Unix milliseconds at which the link ends; `None` for a link without uploads that does not.
    #[serde(default, deserialize_with = "time")]
    pub(super) expires_at: Option<i64>,
    /// Maximum number of downloads.
    #[serde(default, deserialize_with = "body::optional_number")]
    pub(super) max_downloads: Option<u64>,
    /// Maximum number of uploaded files.
    #[serde(default, deserialize_with = "body::optional_number")]
    pub(super) max_uploads: Option<u64>,
    /// Maximum size of all uploaded files together, in bytes.
    #[serde(default, deserialize_with = "body::optional_number")]
    pub(super) max_bytes: Option<u64>,
    /// Note of the creator, which visitors do not see.
    #[serde(default)]
    pub(super) description: String,
}

/// Use that a share link allows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum ShareAccess {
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
}

/// Password of a share link. The registry gets its hash.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ShareCredentials {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) password: Option<String>,
}

/// Fields of a share link in a response, besides those of all resources.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ShareJson {
    /// Null if the caller lacks a right that the link gives.
    url: Option<String>,
    has_password: bool,
    status: ShareStatus,
}

/// Uses of a share link, and its state.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ShareStatus {
    #[serde(flatten)]
    usage: ShareUsage,
    /// Null while the link works.
    ended_reason: Option<String>,
}

fn time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<i64>, D::Error> {
    let time_ms = body::optional_number(deserializer)?;
    Ok(time_ms.map(|time_ms| i64::try_from(time_ms).unwrap_or(i64::MAX)))
}

impl ShareSettings {
    /// Returns the maximum size of all uploaded files together, in bytes.
    pub(super) fn upload_bytes(&self) -> u64 {
        self.max_bytes.unwrap_or(SHARE_MAX_BYTES)
    }

    /// Returns the reason why a link with these uses has ended; `None` while it works.
    pub(super) fn used_up_reason(&self, usage: &ShareUsage) -> Option<&'static str> {
        let is_left = |count: u64, max: Option<u64>| max.is_none_or(|max| count < max);
        let can_read = self.access.can_read() && is_left(usage.downloads, self.max_downloads);
        let can_upload = self.access.can_upload()
            && is_left(usage.uploads, self.max_uploads)
            && usage.uploaded_bytes < self.upload_bytes();
        (!can_read && !can_upload).then_some("the link has ended: it was used as often as its creator allows")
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
        for text in &self.paths {
            let path = TreePath::parse(text).map_err(|error| Error::BadRequest(format!("paths: {error}")))?;
            check_length(root.join(&path))?;
            // Visitors see only the last names, and so does a ZIP archive.
            let name = path.name().unwrap_or_default().to_owned();
            if name.is_empty() && self.paths.len() > 1 {
                return refused("/ contains all others, so share it alone");
            }
            if !names.insert(name) {
                return refused(&format!(
                    "another entry has the same last name as {text}, so share them apart"
                ));
            }
        }
        Ok(())
    }
}

impl ResourceSettings for ShareSettings {
    type Credentials = ShareCredentials;

    const KIND: ResourceKind = ResourceKind::Share;
    const PATH: &'static str = "/shares";
    const SCOPE: Scope = Scope::ShareManage;
    const HAS_SUCCESSORS: bool = false;

    /// Hashes the password.
    async fn prepare(
        registrar: &RegistryWriter,
        association: AssociationId,
        request: &mut ResourceRequest,
    ) -> Result<(), Error> {
        request
            .settings
            .retain(|name, _| !COMPUTED_FIELDS.contains(&name.as_str()));
        let password = match request.credentials.get("password").cloned() {
            None | Some(Value::Null) => return Ok(()),
            Some(Value::String(text)) if (1..=PASSWORD_MAX_BYTES).contains(&text.len()) => text,
            Some(_) => {
                return Err(Error::BadRequest(format!(
                    "password: expected a text of 1 to {PASSWORD_MAX_BYTES} bytes, or null for none"
                )));
            }
        };
        let hash = registrar.hash(association, password).await?;
        request.credentials.insert("password".to_owned(), hash.into());
        Ok(())
    }

    fn complete(&mut self, now_ms: i64) {
        if self.access.can_upload() {
            self.expires_at.get_or_insert(now_ms + SHARE_LIFETIME_MS);
            self.max_bytes.get_or_insert(SHARE_MAX_BYTES);
        }
    }

    fn scopes(&self) -> &'static [Scope] {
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

    fn reaches_same(&self, old: &Self, has_new_password: bool) -> bool {
        self.paths == old.paths && self.access == old.access && !has_new_password
    }

    fn check(&self, context: &SettingsContext<'_, ShareCredentials>) -> Result<(), Error> {
        self.check_paths(context.root)?;
        if self.expires_at.is_some_and(|time_ms| time_ms < TIME_MIN_MS) {
            return Err(Error::BadRequest(
                "expiresAt: expected a time in Unix milliseconds".to_owned(),
            ));
        }
        if self.description.len() > DESCRIPTION_MAX_BYTES {
            return Err(Error::BadRequest(format!(
                "description: longer than {DESCRIPTION_MAX_BYTES} bytes"
            )));
        }
        Ok(())
    }

    async fn forget(api: &Api, share: &Resource) {
        let association = share.association;
        let row = forgotten_share_row(association, &share.id.to_string());
        if let Err(error) = api.events.write(association, vec![row]).await {
            // The link is deleted all the same, and only its numbers stay.
            tracing::debug!(share = %share.id, error = error.to_string(), "cannot forget the uses of a link");
        }
    }

    /// Returns the status too: it needs no engine, so a new link has one.
    fn computed_fields(
        api: &Api,
        exchange: &Exchange,
        principal: &Principal,
        share: &Resource,
    ) -> Result<Fields, Error> {
        let settings: Self = settings_of(share)?;
        // Whoever sees the URL can use it.
        let may_use = settings.scopes().iter().all(|scope| principal.scopes.has(*scope));
        let url = may_use.then(|| api.share_url(&api.base_url(exchange)?, share.id));
        let url = url.transpose()?;
        let (association, id) = (share.association, share.id.to_string());
        let usage = share_usage(api.store.view().as_ref(), association, &id)?;
        let ended_reason = match api.check_share(share) {
            Ok(_) => settings.used_up_reason(&usage).map(str::to_owned),
            Err(Error::Gone(reason)) => Some(reason),
            Err(other) => return Err(other),
        };
        write_fields(&ShareJson {
            url,
            has_password: !share.sealed.is_empty(),
            status: ShareStatus { usage, ended_reason },
        })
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
        upload.complete(7);
        assert_eq!(upload.expires_at, Some(7 + SHARE_LIFETIME_MS));
        assert_eq!(upload.max_bytes, Some(SHARE_MAX_BYTES));
        let mut own = settings(r#"{"paths":["/in"],"access":"both","expiresAt":"9","maxBytes":5}"#);
        own.complete(7);
        assert_eq!((own.expires_at, own.max_bytes), (Some(9), Some(5)));
        let mut read = settings(r#"{"paths":["/in"],"maxDownloads":"3"}"#);
        read.complete(7);
        assert_eq!((read.expires_at, read.max_downloads), (None, Some(3)));
    }

    #[test]
    fn a_link_ends_when_nothing_is_left_to_do() {
        let both = settings(r#"{"paths":["/in"],"access":"both","maxDownloads":2,"maxUploads":1}"#);
        let usage = |downloads, uploads| ShareUsage {
            downloads,
            uploads,
            uploaded_bytes: 0,
        };
        for (used, is_over) in [((2, 0), false), ((1, 1), false), ((2, 1), true)] {
            let reason = both.used_up_reason(&usage(used.0, used.1));
            assert_eq!(reason.is_some(), is_over, "{used:?}");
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
            (r#"{"paths":["/a/x","/b/x"]}"#, "same last name as /b/x"),
            (r#"{"paths":["/a","/"]}"#, "share it alone"),
            (r#"{"paths":["/a","/b"],"access":"upload"}"#, "one directory"),
            (r#"{"paths":["/a/../b"]}"#, "paths: "),
        ] {
            let error = check(wrong).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
