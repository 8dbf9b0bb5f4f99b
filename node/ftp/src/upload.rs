//! Uploads by FTP.
//!
//! Only FTP has restart offsets (REST), APPE, unique names (STOU), and data without a length.

use filegrid_base::error::Error;
use filegrid_files::{
    CommitError, ContinuedUpload, NewContent, OpenFile, ReceivedFile, UploadRoom, UploadTarget,
    log_unless_kept,
};
use filegrid_tree::{Precondition, TreeError, TreePath};

use super::abort::Abort;
use super::data_connection::DataConnection;
use super::reply::FtpReply;
use super::session::CommandResult;
use crate::limits::FTP_UNIQUE_TRIES_MAX_COUNT;

/// Upload of one file.
pub(super) struct Upload {
    /// Target of the upload. STOU changes its path if another client takes the name.
    pub(super) target: UploadTarget,
    /// Version of the file at the path when the upload began; `None` if there was none.
    pub(super) replaced: Option<u64>,
    /// Room for the file when the upload began.
    pub(super) room: UploadRoom,
    /// Publishes the file even if the client may have been killed before it had sent everything.
    pub(super) publishes_unconfirmed: bool,
}

/// Content that an upload continues.
pub(super) enum UploadBase {
    /// None: the upload replaces any file at the path (STOR).
    Nothing,
    /// None: the upload replaces no file, but gets another name (STOU).
    NewName,
    /// Content that is fixed when the upload begins (STOR after REST, and APPE to an interrupted upload).
    ResumePoint(Box<ResumePoint>),
    /// The file as it is when all data has arrived (APPE).
    End,
}

/// Offset in a file or an interrupted upload at which the data of the client continues.
pub(super) struct ResumePoint {
    opened: OpenFile,
    offset: u64,
    /// The interrupted upload; `None` for a file.
    continued: Option<ContinuedUpload>,
}

impl ResumePoint {
    /// Returns the end of the account's interrupted upload, or else of the file.
    fn at_end(target: &UploadTarget) -> Result<Self, Error> {
        let (continued, opened) = match target.open_resumable()? {
            Some((upload, opened)) => (Some(upload), opened),
            None => (None, target.files.open(&target.path)?),
        };
        Ok(Self {
            offset: opened.row.size,
            opened,
            continued,
        })
    }
}

impl UploadBase {
    /// Returns the base of STOR with the offset of REST.
    ///
    /// # Errors
    ///
    /// Reply 554 if there are fewer bytes than `offset`.
    pub(super) fn at_offset(target: &UploadTarget, offset: u64) -> Result<Self, CommandResult> {
        if offset == 0 {
            return Ok(Self::Nothing);
        }
        let end = ResumePoint::at_end(target)?;
        if offset > end.offset {
            return Err(FtpReply::new(554, format!("The file has {} bytes", end.offset)).into());
        }
        Ok(Self::ResumePoint(Box::new(ResumePoint { offset, ..end })))
    }

    /// Returns the base of APPE.
    pub(super) fn at_end(target: &UploadTarget) -> Result<Self, CommandResult> {
        match ResumePoint::at_end(target) {
            // Copying an archived file during the upload needs a fixed version.
            Ok(end) if end.continued.is_some() || end.opened.row.is_remote() => {
                Ok(Self::ResumePoint(Box::new(end)))
            }
            // A directory is refused by `UserFiles::check_target`, which follows.
            Ok(_) | Err(Error::NotFound(_) | Error::Conflict(_)) => Ok(Self::End),
            Err(error) => Err(error.into()),
        }
    }
}

impl Upload {
    /// Receives the file and publishes it. Keeps an interrupted upload if the account can resume it.
    pub(super) async fn run(
        &mut self,
        data: &mut DataConnection,
        base: UploadBase,
        abort: &Abort,
    ) -> Result<(), Error> {
        if matches!(base, UploadBase::Nothing) {
            self.target.end_interrupted().await?;
        }
        let ReceivedFile { stored, broken } = self.receive(data, &base).await?;
        data.end().await;
        let is_complete = broken.is_none() && data.is_confirmed(abort, self.publishes_unconfirmed).await;
        // The rest of `stored` pins the received blob until this function returns.
        let new = NewContent {
            content: stored.content,
            inline_blobs: stored.inline_blobs,
        };
        if is_complete {
            return self.publish(new, &base, abort).await;
        }
        let error = broken.unwrap_or(Error::Disconnected);
        if matches!(error, Error::Disconnected | Error::Timeout(_)) && data.moved > 0 {
            self.keep(new, &base).await;
        }
        Err(error)
    }

    /// Receives the data of the client. The result begins with the content that the upload continues.
    async fn receive(&mut self, data: &mut DataConnection, base: &UploadBase) -> Result<ReceivedFile, Error> {
        let (appended_to, files) = (self.appended_to(base)?, &self.target.files);
        let UploadBase::ResumePoint(point) = base else {
            return files.receive(data, &mut self.room, appended_to).await;
        };
        files
            .receive_after((&point.opened, point.offset), data, &mut self.room)
            .await
    }

    /// Returns the length of the file to which the received data is appended; 0 for a new file.
    fn appended_to(&self, base: &UploadBase) -> Result<u64, Error> {
        if !matches!(base, UploadBase::End) || self.room.is_unlimited() {
            return Ok(0);
        }
        match self.target.files.file(&self.target.path) {
            Ok(row) => Ok(row.size),
            Err(Error::NotFound(_)) => Ok(0),
            Err(error) => Err(error),
        }
    }

    async fn publish(&mut self, new: NewContent, base: &UploadBase, abort: &Abort) -> Result<(), Error> {
        let published = match base {
            UploadBase::Nothing => self.target.publish(new, Precondition::Any, None).await,
            UploadBase::NewName => return self.publish_unique(&new).await,
            UploadBase::ResumePoint(point) => match point.continued {
                Some(upload) => self.target.publish_continued(new, upload, None).await,
                None => {
                    let version = Precondition::Version(point.opened.row.version);
                    self.target.publish(new, version, None).await
                }
            },
            UploadBase::End => {
                let is_revoked = || abort.is_revoked();
                return self.target.append(&new, None, None, is_revoked).await;
            }
        };
        published.map_err(Error::from)
    }

    /// Publishes a file under its name, or under the next free one.
    ///
    /// Another client may have taken the name since the upload began.
    async fn publish_unique(&mut self, new: &NewContent) -> Result<(), Error> {
        let wanted = self.target.path.to_string();
        let published = find_unique_name(&wanted, async |path: &str| -> Result<bool, Error> {
            self.target.path = TreePath::parse(path).map_err(|error| Error::BadRequest(error.to_string()))?;
            let published = self.target.publish(new.clone(), Precondition::Absent, None);
            match published.await {
                Ok(()) => Ok(true),
                Err(CommitError::Tree(
                    TreeError::Stale(_) | TreeError::Exists(_) | TreeError::IsDirectory(_),
                )) => Ok(false),
                Err(error) => Err(error.into()),
            }
        });
        published.await.map(drop)
    }

    /// Keeps the received content if the account can resume the upload.
    async fn keep(&self, received: NewContent, base: &UploadBase) {
        let (replaced, continued) = match base {
            // The next STOU gets another name.
            UploadBase::NewName => return,
            UploadBase::Nothing | UploadBase::End => (self.replaced, None),
            UploadBase::ResumePoint(point) => match point.continued {
                Some(upload) => (upload.base, Some(upload)),
                None => (Some(point.opened.row.version), None),
            },
        };
        if self.target.can_resume(replaced) {
            let kept = self.target.keep(received, replaced, continued).await;
            log_unless_kept(&self.target.path, kept);
        }
    }
}

/// Returns the first of `wanted`, `wanted.1`, `wanted.2` and so on that `accept` accepts.
///
/// # Errors
///
/// Those of `accept`; [`Error::Conflict`] after `FTP_UNIQUE_TRIES_MAX_COUNT` names.
pub(super) async fn find_unique_name(
    wanted: &str,
    mut accept: impl AsyncFnMut(&str) -> Result<bool, Error>,
) -> Result<String, Error> {
    for number in 0..FTP_UNIQUE_TRIES_MAX_COUNT {
        let name = match number {
            0 => wanted.to_owned(),
            _ => format!("{wanted}.{number}"),
        };
        if accept(&name).await? {
            return Ok(name);
        }
    }
    Err(Error::Conflict(format!("all names like {wanted} are taken")))
}
