//! Uses that a share link allows its visitor.

use std::collections::HashSet;

use filegrid_auth::Scope;
use filegrid_base::client_network::network;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::limits::PATH_MAX_BYTES;
use filegrid_store::{DownloadCount, StoreError};
use filegrid_tree::{PathError, TreePath};
use serde::Serialize;

use super::share::OpenShare;
use super::share_entries::{SharedEntries, store_anchors};
use super::visits::Visitor;
use super::{ShareAccess, ShareVisits};
use crate::{DownloadRequest, UserFiles};

/// Request of a visitor to a share link.
#[derive(Clone, Copy)]
pub struct ShareVisitor<'a> {
    files: &'a UserFiles,
    share: &'a OpenShare,
}

/// Facts about a share link that its visitors may know.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ShareFacts {
    access: ShareAccess,
    /// Name of the shared file or directory, unless there are several, or the visitor must not see it.
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<i64>,
    #[serde(skip_serializing_if = "String::is_empty")]
    message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    downloads_left: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    uploads_left: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes_left: Option<u64>,
}

/// Download that is counted before its first byte.
pub struct CountedDownload {
    visitor: Visitor,
    /// Length of the whole file or archive in bytes.
    length: u64,
    /// True if further requests can continue it.
    is_visit: bool,
}

/// Returns the error for an entry that the link does not share, or that does not exist.
#[must_use]
pub fn missing_entry() -> Error {
    Error::NotFound("the link has no such file".to_owned())
}

impl UserFiles {
    /// Returns the request as that of a visitor to a share link.
    ///
    /// # Errors
    ///
    /// [`Error::Internal`] if it has another grant.
    pub fn visitor(&self) -> Result<ShareVisitor<'_>, Error> {
        let share = self
            .grant()
            .delegation()
            .and_then(|delegation| delegation.share.as_ref());
        let missing = || Error::Internal("cannot serve a visitor: there is no share link".to_owned());
        share
            .map(|share| ShareVisitor { files: self, share })
            .ok_or_else(missing)
    }

    /// Returns the name that the visitor of a share link sees for a shared entry, unless it is its own.
    pub(crate) fn shared_alias(&self, path: &TreePath) -> Option<&str> {
        self.grant().delegation()?.share.as_ref()?.entries.alias_of(path)
    }
}

impl<'a> ShareVisitor<'a> {
    /// Returns the facts about the link.
    ///
    /// # Errors
    ///
    /// [`Error::Gone`] if it is used up.
    pub fn facts(self) -> Result<ShareFacts, Error> {
        self.check_uses()?;
        let settings = &self.share.settings;
        let has_name = settings.access.can_read() && settings.paths.len() == 1;
        let name = self
            .paths()
            .next()
            .map(|path| self.name_of(path))
            .filter(|name| has_name && !name.is_empty());
        let (usage, access) = (self.share.usage(self.files.gate())?, settings.access);
        let left = |max: Option<u64>, used, applies: bool| {
            max.filter(|_| applies).map(|max| max.saturating_sub(used))
        };
        Ok(ShareFacts {
            message: settings.message.clone(),
            downloads_left: left(settings.max_downloads, usage.downloads, access.can_read()),
            uploads_left: left(settings.max_uploads, usage.uploads, access.can_upload()),
            bytes_left: left(
                Some(settings.upload_bytes()),
                usage.uploaded_bytes,
                access.can_upload(),
            ),
            access: settings.access,
            name: name.map(str::to_owned),
            expires_at: settings.expires_at,
        })
    }

    /// Returns the shared paths.
    pub fn paths(self) -> impl Iterator<Item = &'a TreePath> {
        self.share.entries.distinct_paths()
    }

    /// Returns the name that the visitor sees for an entry. No two shared entries have the same.
    #[must_use]
    pub fn name_of(self, path: &'a TreePath) -> &'a str {
        let alias = self.share.entries.alias_of(path);
        alias.or_else(|| path.name()).unwrap_or_default()
    }

    /// Returns the directory that a listing shows; `None` for the list of the shared entries.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`] if the link shows no files, [`Error::Gone`] if it is used up, [`Error::NotFound`].
    pub fn listed(self, named: &TreePath) -> Result<Option<TreePath>, Error> {
        self.require_reading(Scope::FileList)?;
        self.check_uses()?;
        self.resolve(named)
    }

    /// Returns the entries of a download, each once. Without names these are all shared ones.
    ///
    /// The second value is true if the visitor has named one entry, or the link has one path.
    ///
    /// # Errors
    ///
    /// As for [`ShareVisitor::listed`]. A visitor with an unfinished download may use a link that is used up.
    pub fn selected(self, named: &[TreePath]) -> Result<(Vec<TreePath>, bool), Error> {
        self.require_reading(Scope::FileRead)?;
        if !self.visits().has_any(&self.visitor(String::new())) {
            self.check_uses()?;
        }
        let (all, mut seen, mut paths) = ([TreePath::root()], HashSet::new(), Vec::new());
        let named = if named.is_empty() { &all[..] } else { named };
        let mut is_one = named.len() == 1;
        for named in named.iter().filter(|named| seen.insert(*named)) {
            if let Some(path) = self.resolve(named)? {
                paths.push(path);
            } else {
                is_one &= self.share.settings.paths.len() == 1;
                paths.extend(self.paths().cloned());
            }
        }
        Ok((paths, is_one))
    }

    /// Returns the directory that takes uploads, if the link has a use left.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`] if the link takes no files, [`Error::Gone`] or [`Error::TooLarge`] at a limit.
    pub fn upload_directory(self) -> Result<&'a TreePath, Error> {
        let OpenShare { settings, .. } = self.share;
        if !settings.access.can_upload() {
            return Err(Error::Forbidden("the link takes no files".to_owned()));
        }
        let directory = self.share.directory.as_ref();
        let directory = directory.ok_or_else(|| Error::Conflict("the directory is a file".to_owned()))?;
        self.files.require(Scope::FileCreate)?;
        let usage = self.share.usage(self.files.gate())?;
        usage.check_files(settings.max_uploads, 1)?;
        if usage.uploaded_bytes >= settings.upload_bytes() {
            return Err(StoreError::ShareFull.into());
        }
        Ok(directory)
    }

    /// Binds the link to a directory whose parents an upload may have created.
    pub(crate) async fn bind(self) {
        let (gate, id) = (self.files.gate(), self.share.resource.id);
        let present = gate.registry().current().share(id).cloned();
        if let Some(share) = present
            && let Ok((_, mut entries)) = SharedEntries::read(gate.store(), &share, false)
        {
            store_anchors(gate.store(), share.association, entries.take_rows(gate, &share)).await;
        }
    }

    /// Counts a download of `length` bytes. Returns `None` for a request without content.
    ///
    /// # Errors
    ///
    /// [`Error::Gone`] if the link has no download left.
    pub async fn begin_download(
        self,
        request: DownloadRequest,
        etag: String,
        length: u64,
    ) -> Result<Option<CountedDownload>, Error> {
        let (visitor, visits) = (self.visitor(etag), self.visits());
        if request.is_head {
            if !visits.has(&visitor) {
                self.check_uses()?;
            }
            return Ok(None);
        }
        let mut is_visit = request.has_range && visits.join(&visitor, length);
        if !is_visit {
            let max = self.share.settings.max_downloads;
            self.count(DownloadCount::Begin { max }).await?;
            is_visit = visits.begin(&visitor, request.has_range, clock::now_ms());
            if is_visit {
                self.save(&visitor).await;
            }
        }
        Ok(Some(CountedDownload {
            visitor,
            length,
            is_visit,
        }))
    }

    /// Takes a download back if it was only a preview.
    ///
    /// `file_bytes` is the length of the smallest file of which the response has a part.
    pub async fn end_download(self, download: CountedDownload, sent_bytes: u64, file_bytes: u64) {
        let CountedDownload { visitor, length, .. } = &download;
        let is_returned = if download.is_visit {
            let lengths = (*length, file_bytes);
            let is_returned = self.visits().end(visitor, sent_bytes, lengths, clock::now_ms());
            // Before the count goes back, or a crash would leave an uncounted download open.
            self.save(visitor).await;
            is_returned
        } else {
            // Otherwise parallel requests for parts would get the file uncounted.
            sent_bytes == 0 && *length > 0
        };
        if is_returned && let Err(error) = self.count(DownloadCount::Return).await {
            // The client has its response, and one download less is left.
            tracing::debug!(share = %visitor.share, error = error.to_string(), "cannot take a download back");
        }
    }

    /// Returns the path in the tree for a path of the visitor; `None` for the list of the shared entries.
    fn resolve(self, named: &TreePath) -> Result<Option<TreePath>, Error> {
        let path = match (&self.share.directory, named.names().next()) {
            (Some(directory), _) => self.files.join(directory, named)?,
            (None, None) => return Ok(None),
            (None, Some(first)) => {
                let shared = self
                    .share
                    .entries
                    .paths()
                    .find(|path| self.name_of(path) == first);
                let below = named.strip_prefix(&TreePath::from_walk(first));
                self.files
                    .join(shared.ok_or_else(missing_entry)?, &below.unwrap_or_default())?
            }
        };
        if path.text_bytes() > PATH_MAX_BYTES {
            return Err(Error::BadRequest(PathError::TooLong.to_string()));
        }
        Ok(Some(path))
    }

    fn require_reading(self, scope: Scope) -> Result<(), Error> {
        if !self.share.settings.access.can_read() {
            return Err(Error::Forbidden(
                "the link takes files, and shows none".to_owned(),
            ));
        }
        self.files.require(scope)
    }

    fn check_uses(self) -> Result<(), Error> {
        self.share
            .settings
            .check_uses(&self.share.usage(self.files.gate())?)
    }

    fn visits(self) -> &'a ShareVisits {
        &self.files.gate().shared().visits
    }

    fn visitor(self, etag: String) -> Visitor {
        Visitor {
            share: self.share.resource.id,
            client: network(self.files.client().address),
            etag,
        }
    }

    /// Stores the state of a visitor's download, so that a restart does not use up the link.
    async fn save(self, visitor: &Visitor) {
        // Without a limit, a download that counts twice is not worth two writes for each.
        if self.share.settings.max_downloads.is_none() {
            return;
        }
        let association = self.files.association();
        let row = self.visits().row(association, visitor);
        if let Err(error) = self.files.store().event_log().write(association, vec![row]).await {
            // The download can still continue until a restart.
            tracing::debug!(share = %visitor.share, error = error.to_string(), "cannot store the state of a download");
        }
    }

    async fn count(self, count: DownloadCount) -> Result<(), Error> {
        let (store, id) = (self.files.store(), self.share.resource.id.to_string());
        Ok(store.count_download(self.files.association(), id, count).await?)
    }
}
