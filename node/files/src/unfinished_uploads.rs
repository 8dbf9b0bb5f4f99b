//! Unfinished uploads as their owners see them: the list, and the room that abandoned ones hold.

use std::ops::ControlFlow;

use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_base::trusted_clock;
use filegrid_common::registry::Right;
use filegrid_store::limits::SHARE_UPLOAD_IDLE_MS;
use filegrid_store::{UploadInfo, UploadLock, UploadResource, UploadState};
use filegrid_tree::{Id, TreePath};

use crate::found_upload::end_upload;
use crate::{Grant, UploadRoom, UserFiles};

/// Uploads that are read in one step: a millisecond with the longest metadata.
const STEP_COUNT: usize = 50;
/// Uploads that one new upload cancels. Each costs a write of the log.
const SUPERSEDED_MAX_COUNT: usize = 256;

/// Entry of the list of unfinished uploads.
#[derive(Debug)]
pub struct UnfinishedUpload {
    /// ID of the upload.
    pub id: Id,
    /// Path of the file from the root of the user on; `None` for a part.
    pub path: Option<TreePath>,
    /// Number of stored bytes.
    pub offset: u64,
    /// Length of the whole upload in bytes, if it is known.
    pub length: Option<u64>,
    /// AccessKey or `Username` of the creator.
    pub creator: String,
    /// ID of the link that has begun it.
    pub link: Option<String>,
    /// Time of the last byte in Unix milliseconds.
    pub last_byte_ms: i64,
}

impl UserFiles {
    /// Returns up to `max` of the unfinished uploads that the user manages, behind the ID `after`.
    ///
    /// # Errors
    ///
    /// Those of [`UserFiles::require_any`], or the tree cannot be read.
    pub async fn unfinished_uploads(
        &self,
        after: Option<Id>,
        max: usize,
    ) -> Result<Vec<UnfinishedUpload>, Error> {
        self.require_any(&[Scope::FileDelete, Scope::FileCreate])?;
        let mut found = Vec::new();
        let visit = |UploadResource { id, info, row, .. }: UploadResource| {
            if self.manages(&info) {
                found.push(UnfinishedUpload {
                    id,
                    path: (!info.is_part()).then(|| self.shown(&TreePath::from_walk(&info.path))),
                    offset: row.size,
                    length: info.length,
                    creator: info.creator,
                    link: info.link.map(|link| link.id),
                    last_byte_ms: row.mtime,
                });
            }
            continue_if(found.len() < max)
        };
        self.visit_uploads(after, visit).await?;
        Ok(found)
    }

    /// Cancels an unfinished upload that the user manages, and ends the request that works on it.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`], [`Error::Locked`] if a newer request wants the upload, or those of the committer.
    pub async fn cancel_upload(&self, id: Id) -> Result<(), Error> {
        self.require_any(&[Scope::FileDelete, Scope::FileCreate])?;
        let (store, association) = (self.store(), self.association());
        match store.upload_state(association, id)? {
            Some(UploadState::Unfinished(upload)) if self.manages(&upload.resource.info) => {}
            _ => return Err(Error::NotFound("there is no such upload".to_owned())),
        }
        let locked = || Error::Locked("another request works on this upload: try again".to_owned());
        let _lock = store.upload_locks().lock(id).await.ok_or_else(locked)?;
        end_upload(store, association, id).await
    }

    /// Works like [`UserFiles::check_room`], but first cancels idle uploads of the user that hold the room.
    ///
    /// These are earlier uploads to the same path, and parts that got no bytes for an hour. The path of a sender is
    /// [busy](crate::Senders::busy_for) until the room is dropped.
    ///
    /// # Errors
    ///
    /// As for [`UserFiles::check_room`].
    pub async fn make_room(&self, path: &TreePath, announced: Option<u64>) -> Result<UploadRoom, Error> {
        self.make_room_by(path, announced, || self.check_room(path, None))
            .await
    }

    /// Works like [`UserFiles::make_room`] with the room that `read_room` returns.
    pub(crate) async fn make_room_by(
        &self,
        path: &TreePath,
        length: Option<u64>,
        mut read_room: impl FnMut() -> Result<UploadRoom, Error>,
    ) -> Result<UploadRoom, Error> {
        let mut room = read_room()?;
        let may_lack_room = match (length, self.account()) {
            _ if room.unfinished_bytes() == 0 => false,
            (Some(length), _) => room.check(length).is_err(),
            (None, Some(account)) => self.store().upload_bytes_of(self.association(), account)? > 0,
            (None, None) => false,
        };
        if may_lack_room {
            // The rare case must not enlarge the future of each upload.
            Box::pin(self.cancel_superseded(path, room, length)).await?;
            room = read_room()?;
        }
        room.check(length.unwrap_or(0))?;
        room.hold = self.hold(path);
        Ok(room)
    }

    /// Cancels the uploads that a new one to a path supersedes, if it fits without them.
    async fn cancel_superseded(
        &self,
        path: &TreePath,
        room: UploadRoom,
        length: Option<u64>,
    ) -> Result<(), Error> {
        let store = self.store();
        let idle_since_ms = trusted_clock::now().minus_ms(SHARE_UPLOAD_IDLE_MS).earliest_ms();
        let (mut idle, mut bytes): (Vec<(Id, UploadLock)>, u64) = (Vec::new(), 0);
        // A file of unknown length is probably as long as the upload that it repeats.
        let mut needed = length.unwrap_or(0);
        let visit = |UploadResource { id, info, row, .. }: UploadResource| {
            let is_abandoned = row.mtime <= idle_since_ms;
            let is_superseded = if info.is_part() {
                length.is_some() && is_abandoned
            } else {
                // The users of a share link or a write-only account are strangers, whose files may have equal names.
                info.path == path.as_str()
                    && !info.takes_free_name()
                    && (is_abandoned || self.view().is_none() || self.has_right(Right::Overwrite, path))
            };
            if is_superseded
                && self.has_begun(&info)
                && let Some(lock) = store.upload_locks().lock_if_idle(id)
            {
                idle.push((id, lock));
                bytes = bytes.saturating_add(row.size);
                needed = length.unwrap_or(needed.max(info.length.unwrap_or(row.size)));
            }
            continue_if(idle.len() < SUPERSEDED_MAX_COUNT)
        };
        self.visit_uploads(None, visit).await?;
        if room.check(needed).is_err() && room.plus(bytes).check(length.unwrap_or(0)).is_ok() {
            for (id, _lock) in idle {
                end_upload(store, self.association(), id).await?;
            }
        }
        Ok(())
    }

    /// Passes the unfinished uploads of the association behind an ID to `visit`, until it breaks.
    async fn visit_uploads(
        &self,
        mut after: Option<Id>,
        mut visit: impl FnMut(UploadResource) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        loop {
            let uploads = self
                .store()
                .upload_resources(self.association(), after, STEP_COUNT)?;
            let is_last = uploads.len() < STEP_COUNT;
            after = uploads.last().map(|upload| upload.id);
            if uploads.into_iter().try_for_each(&mut visit).is_break() || is_last {
                return Ok(());
            }
            self.pace().await?;
        }
    }

    /// Returns true if the user may list and cancel an upload.
    ///
    /// Users manage their own uploads and those by their links; API users that may delete files manage all below their
    /// root. Strangers may share a write-only account, so it manages none.
    fn manages(&self, info: &UploadInfo) -> bool {
        let place = TreePath::from_walk(if info.is_part() { &info.root } else { &info.path });
        let manages_all = self.account().is_none() && self.has(Scope::FileDelete);
        let has_login = self.grant().link().is_none();
        let may_list = self.view().is_none() || self.has_right(Right::List, &place);
        has_login && may_list && self.check_reach(&place).is_ok() && (manages_all || self.is_creator(info))
    }

    /// Returns true if the user has begun an upload: by the link of this request, or else without a link.
    pub(crate) fn has_begun(&self, info: &UploadInfo) -> bool {
        let link = self.grant().link().map(|link| &link.id);
        self.is_creator(info) && link == info.link.as_ref().map(|link| &link.id)
    }

    fn is_creator(&self, info: &UploadInfo) -> bool {
        info.account == self.account() && (info.account.is_some() || info.creator == self.creator_name())
    }

    /// Returns the AccessKey or `Username` of the user, or of the creator for whom the client acts.
    pub(crate) fn creator_name(&self) -> &str {
        match self.grant() {
            Grant::Login(principal) => &principal.access_key,
            Grant::Session(account) => &account.username,
            Grant::Delegated(delegation) => &delegation.creator.access_key,
            Grant::Operator(_) => "",
        }
    }
}

fn continue_if(has_room: bool) -> ControlFlow<()> {
    if has_room {
        ControlFlow::Continue(())
    } else {
        ControlFlow::Break(())
    }
}
