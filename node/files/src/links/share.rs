//! Present state of a share link: the one check for the start of a request and for each later moment.

use std::sync::Arc;

use filegrid_auth::{Principal, Scope, Scopes, rights_of_creator};
use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_base::{clock, uring};
use filegrid_common::registry::Resource;
use filegrid_store::{ShareLimits, ShareUsage, UploadLink, share_usage, uses_forgotten_at};
use filegrid_tree::{Row, TreePath, lookup};
use serde::Serialize;
use uuid::Uuid;

use super::delegation::check_same_view;
use super::share_entries::{SharedEntries, mark_of, store_anchors};
use super::signed::uploads_end_ms;
use super::{Delegation, ShareSettings};
use crate::{Gate, Grant, UserFiles};

/// Share link that has not ended, unless by its time or its uses.
pub(super) struct OpenShare {
    pub(super) resource: Arc<Resource>,
    pub(super) settings: ShareSettings,
    pub(super) entries: SharedEntries,
    /// Present rights of its creator. With one path, the root is the directory that visitors see.
    pub(super) creator: Principal,
    /// Shared directory, whose contents the visitor sees at `/`. Otherwise `/` has the shared entries.
    pub(super) directory: Option<TreePath>,
    /// Version of the registry that it was read from, or an older one.
    pub(super) version: u64,
}

/// Uses of a share link, and its state.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ShareStatus {
    #[serde(flatten)]
    usage: ShareUsage,
    /// Null while the link works.
    ended_reason: Option<String>,
    /// Code of the error that visitors get; null while the link works.
    ended_code: Option<ErrorCode>,
}

/// Returns the error for a share link that does not exist. The URL is a secret, so it is not repeated.
#[must_use]
pub fn missing_share() -> Error {
    Error::NotFound("there is no such link".to_owned())
}

pub(super) fn ended(code: ErrorCode, reason: &str) -> Error {
    Error::Gone(format!("the link has ended: {reason}")).with(code)
}

impl OpenShare {
    /// Returns a link as it is at this moment.
    pub(super) fn find(gate: &Gate, id: Uuid) -> Result<Self, Error> {
        let version = gate.registry().version();
        let resource = gate.registry().current().share(id).cloned();
        let resource = resource.ok_or_else(|| ended(ErrorCode::LinkEnded, "it was deleted"))?;
        let (settings, entries) = SharedEntries::read(gate.store(), &resource, false)?;
        Self::check(gate, resource, settings, entries).map(|share| Self { version, ..share })
    }

    fn check(
        gate: &Gate,
        resource: Arc<Resource>,
        settings: ShareSettings,
        mut entries: SharedEntries,
    ) -> Result<Self, Error> {
        if !resource.enabled {
            return Err(ended(ErrorCode::LinkDisabled, "it is disabled"));
        }
        let (association, view) = (resource.association, gate.store().view());
        if settings.has_limit() && resource.created_at < uses_forgotten_at(view.as_ref(), association)? {
            return Err(ended(
                ErrorCode::LinkServerRestored,
                "the server was restored, and cannot know how much of its limits is used",
            ));
        }
        entries.check_any_left()?;
        let paths: Vec<_> = entries.paths().cloned().collect();
        let (name, scopes) = (
            resource.created_by.as_str(),
            Scopes::of(settings.creator_scopes()),
        );
        let registry = gate.registry().current();
        let creator = rights_of_creator(&registry, association, (name, resource.account), scopes, &paths);
        let mut creator = creator.map_err(|error| match error {
            Error::Forbidden(_) => ended(ErrorCode::LinkRightsLost, "its creator has lost the right to it"),
            other => other,
        })?;
        if let Some(view) = creator.view.as_ref().filter(|view| view.has_folders()) {
            entries.name_as_in(view);
        }
        let mut directory = None;
        if let ([path], [_]) = (paths.as_slice(), settings.paths.as_slice()) {
            let is_file = matches!(lookup(view.as_ref(), association, path)?, Some(Row::File(_)));
            directory = (!is_file).then(|| path.clone());
            creator.root = directory.clone().or_else(|| path.parent()).unwrap_or_default();
        }
        Ok(Self {
            resource,
            settings,
            entries,
            creator,
            directory,
            version: 0,
        })
    }

    /// Refuses a new request after the end of the link. A transfer that has begun in time may end.
    fn check_time(&self) -> Result<(), Error> {
        let end_ms = self.settings.expires_at;
        if end_ms.is_some_and(|end_ms| end_ms <= clock::now_ms()) {
            return Err(ended(ErrorCode::LinkExpired, "it has expired"));
        }
        Ok(())
    }

    pub(super) fn usage(&self, gate: &Gate) -> Result<ShareUsage, Error> {
        usage_of(gate, &self.resource)
    }

    /// Returns the link as an upload needs it. It has all that later checks compare.
    pub(super) fn upload_link(&self) -> UploadLink {
        let max_bytes = self.settings.upload_bytes();
        UploadLink {
            id: self.resource.id.to_string(),
            until_ms: self.until_ms(),
            max_bytes: Some(max_bytes),
            reference: String::new(),
            share: Some(ShareLimits {
                max_uploads: self.settings.max_uploads,
                max_bytes,
                password_mark: Some(self.password_mark()),
                directory_mark: self.entries.live().next().map(|(mark, _)| mark),
            }),
        }
    }

    fn until_ms(&self) -> i64 {
        uploads_end_ms(self.settings.expires_at.unwrap_or(i64::MAX))
    }

    fn password_mark(&self) -> u32 {
        filegrid_auth::secret_mark(&self.resource.sealed)
    }

    /// Refuses work that has begun with another password or other entries, or before a later end.
    fn check_begun<'p>(
        &self,
        (password_mark, until_ms): (Option<u32>, i64),
        mut entries: impl Iterator<Item = (u32, &'p TreePath)>,
    ) -> Result<(), Error> {
        if !self.resource.sealed.is_empty() && password_mark.is_some_and(|mark| mark != self.password_mark())
        {
            return Err(ended(ErrorCode::LinkEnded, "it has a new password"));
        }
        if self.until_ms() < until_ms {
            self.check_time()?;
        }
        if !entries.all(|(mark, path)| self.entries.has(mark, path)) {
            return Err(ended(ErrorCode::LinkEnded, "it has other paths"));
        }
        Ok(())
    }

    /// Returns the present directory for an upload that has begun in `directory`.
    pub(super) fn continue_upload(
        &self,
        begun: &UploadLink,
        directory: &TreePath,
    ) -> Result<TreePath, Error> {
        let limits = begun.share.as_ref();
        let password_mark = limits.and_then(|limits| limits.password_mark);
        let mark = limits.and_then(|limits| limits.directory_mark);
        let entry = (mark.unwrap_or_else(|| mark_of(directory)), directory);
        self.check_begun((password_mark, begun.until_ms), std::iter::once(entry))?;
        self.upload_directory().cloned()
    }

    fn upload_directory(&self) -> Result<&TreePath, Error> {
        let directory = self.directory.as_ref();
        let directory = directory.filter(|_| self.settings.access.can_upload());
        directory.ok_or_else(|| ended(ErrorCode::LinkEnded, "it takes no files any more"))
    }

    /// Compares a link that a running request has opened with the present one. Returns the present scopes.
    pub(super) fn check_current(&self, gate: &Gate, is_upload: bool, used: Scopes) -> Result<Scopes, Error> {
        let present = Self::find(gate, self.resource.id)?;
        present.check_begun((Some(self.password_mark()), self.until_ms()), self.entries.live())?;
        check_same_view(&self.creator, &present.creator)?;
        let (old, new) = (&self.settings, &present.settings);
        if (used.has(Scope::FileRead) || used.has(Scope::FileList)) && !new.access.can_read() {
            return Err(ended(ErrorCode::LinkEnded, "it shows no files any more"));
        }
        // A download that has begun has its files. Before that, others may have taken their paths.
        let mut is_outdated = used == Scopes::default() && !self.entries.paths().eq(present.entries.paths());
        if is_upload && self.upload_directory().is_ok() {
            let count = |settings: &ShareSettings| settings.max_uploads.unwrap_or(u64::MAX);
            let is_moved = Some(present.upload_directory()?) != self.directory.as_ref();
            is_outdated |= is_moved || new.upload_bytes() < old.upload_bytes() || count(new) < count(old);
        }
        if is_outdated {
            let detail = "the place or the limits of the link have changed meanwhile: repeat the request";
            return Err(Error::Conflict(detail.to_owned()));
        }
        Ok(new.access.visitor_scopes())
    }
}

fn usage_of(gate: &Gate, share: &Resource) -> Result<ShareUsage, Error> {
    let view = gate.store().view();
    Ok(share_usage(
        view.as_ref(),
        share.association,
        &share.id.to_string(),
    )?)
}

impl Gate {
    /// Returns the grant for a request to a share link. The caller checks the password of `share`.
    ///
    /// # Errors
    ///
    /// [`Error::Gone`] with the reason if the link has ended.
    pub async fn share_grant(&self, share: &Arc<Resource>) -> Result<Grant, Error> {
        let (settings, mut entries) = SharedEntries::read(self.store(), share, false)?;
        store_anchors(self.store(), share.association, entries.take_rows(self, share)).await;
        // Its version is unknown, so the first use checks the link again.
        let share = OpenShare::check(self, Arc::clone(share), settings, entries)?;
        share.check_time()?;
        Ok(Grant::Delegated(Box::new(Delegation::of_share(share))))
    }

    /// Checks that a share link has not ended. Only the home node knows its entries and uses.
    ///
    /// # Errors
    ///
    /// [`Error::Gone`] with the reason.
    pub fn check_share(&self, share: &Resource) -> Result<(), Error> {
        let share = OpenShare::find(self, share.id)?;
        share.check_time()?;
        share.settings.check_uses(&share.usage(self)?)
    }
}

impl UserFiles {
    /// Returns the present paths of a share link, as its settings would name them, and its status.
    ///
    /// # Errors
    ///
    /// Those of [`UserFiles::require`], or the tree cannot be read.
    pub fn describe_share(&self, share: &Resource) -> Result<(Vec<String>, ShareStatus), Error> {
        self.require(Scope::ShareManage)?;
        let gate = self.gate();
        let (settings, mut entries) = SharedEntries::read(gate.store(), share, false)?;
        let (paths, usage) = (entries.shown(&settings, self), usage_of(gate, share)?);
        let rows = entries.take_rows(gate, share);
        if !rows.is_empty() {
            let (store, association) = (gate.store().clone(), share.association);
            uring::spawn(async move { store_anchors(&store, association, rows).await });
        }
        let checked = OpenShare::check(gate, Arc::new(share.clone()), settings, entries);
        let checked = checked.and_then(|share| share.check_time().and(share.settings.check_uses(&usage)));
        let ending = match checked {
            Ok(()) => None,
            Err(error) if matches!(error.plain(), Error::Gone(_)) => Some(error),
            Err(other) => return Err(other),
        };
        let status = ShareStatus {
            usage,
            ended_reason: ending.as_ref().map(Error::to_string),
            ended_code: ending.and_then(|error| error.facts()).map(|facts| facts.code),
        };
        Ok((paths, status))
    }
}
