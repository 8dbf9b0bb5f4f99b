//! Uploads by FTP.
//!
//! Only FTP has restart offsets (REST), APPE, unique names (STOU), and data without a length.

use filegrid_base::error::Error;
use filegrid_base::metrics;
use filegrid_files::{
    CommitError, ContinuedUpload, NewContent, OpenFile, ReceivedFile, SharedContent, Source, UploadRoom,
    UploadStart, UploadTarget, UploadTurn, log_unless_kept,
};
use filegrid_tree::{Precondition, TreeError, TreePath};

use super::abort::Abort;
use super::ascii::AsciiSource;
use super::data_connection::{DataConnection, UploadEnd};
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
    /// Stores each CRLF as LF.
    pub(super) converts_line_ends: bool,
    /// Reply to an unconfirmed upload. The client is gone, but access log and history show the text.
    pub(super) unconfirmed_reply: Option<FtpReply>,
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

    /// Returns what the upload does with the bytes at its path.
    pub(super) fn start(&self) -> UploadStart {
        match self {
            Self::Nothing => UploadStart::Replace,
            Self::NewName | Self::ResumePoint(_) | Self::End => UploadStart::Continue,
        }
    }

    /// Returns true if the upload continues an interrupted one.
    pub(super) fn is_resumed(&self) -> bool {
        matches!(self, Self::ResumePoint(point) if point.continued.is_some())
    }

    /// Returns the base of APPE.
    pub(super) fn at_end(target: &UploadTarget) -> Result<Self, CommandResult> {
        match ResumePoint::at_end(target) {
            // An archived file may be in a cold storage class, which should fail before the client sends its data.
            Ok(end)
                if end.continued.is_some()
                    || (end.opened.row.is_remote() && !end.opened.row.is_evicted()) =>
            {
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
        turn: &UploadTurn,
        abort: &Abort,
    ) -> Result<(), Error> {
        let ReceivedFile { stored, broken } = if self.converts_line_ends {
            Box::pin(self.receive(&mut AsciiSource::new(&mut *data), &base)).await?
        } else {
            self.receive(&mut *data, &base).await?
        };
        data.end().await;
        let end = data.upload_end(broken.as_ref(), abort).await;
        // The rest of `stored` pins the received blob until this function returns.
        let new = NewContent {
            content: stored.content,
            inline_blobs: stored.inline_blobs,
        };
        // The rare cases must not enlarge the future of each upload.
        match end {
            UploadEnd::Confirmed => self.publish(new, &base, abort).await,
            UploadEnd::EmptyWithoutNotify => Box::pin(self.publish_empty(new, &base)).await,
            UploadEnd::Unconfirmed => {
                let reply = Box::pin(self.keep_unconfirmed(new, &base, turn, data.moved)).await;
                self.unconfirmed_reply = Some(reply);
                Err(Error::Disconnected)
            }
            UploadEnd::Broken => {
                let error = broken.unwrap_or(Error::Disconnected);
                if matches!(error, Error::Disconnected | Error::Timeout(_)) && data.moved > 0 {
                    self.keep(new, &base, turn).await;
                }
                Err(error)
            }
        }
    }

    /// Receives the data of the client. The result begins with the content that the upload continues.
    async fn receive(&mut self, data: &mut impl Source, base: &UploadBase) -> Result<ReceivedFile, Error> {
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

    /// Publishes an empty file whose upload may have been cut off, unless it would replace content.
    async fn publish_empty(&mut self, new: NewContent, base: &UploadBase) -> Result<(), Error> {
        let required = match base {
            UploadBase::NewName => return self.publish_unique(&new).await,
            UploadBase::ResumePoint(_) => return Err(Error::Disconnected),
            UploadBase::Nothing | UploadBase::End => match self.target.files.file(&self.target.path) {
                Ok(row) if row.size == 0 => Precondition::Version(row.version),
                Ok(_) => return Err(Error::Disconnected),
                Err(Error::NotFound(_)) => Precondition::Absent,
                Err(error) => return Err(error),
            },
        };
        match self.target.publish(new, required, None).await {
            Err(CommitError::Tree(TreeError::Stale(_) | TreeError::Exists(_))) => Err(Error::Disconnected),
            published => published.map_err(Error::from),
        }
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

    /// Keeps the received content if the account can resume the upload. Returns true if it is kept.
    async fn keep(&self, received: NewContent, base: &UploadBase, turn: &UploadTurn) -> bool {
        let (replaced, continued) = match base {
            // The next STOU gets another name.
            UploadBase::NewName => return false,
            UploadBase::Nothing | UploadBase::End => (self.replaced, None),
            UploadBase::ResumePoint(point) => match point.continued {
                Some(upload) => (upload.base, Some(upload)),
                None => (Some(point.opened.row.version), None),
            },
        };
        // The size of converted content does not tell the client where to continue.
        if self.converts_line_ends || !self.target.can_resume(replaced) || !turn.is_newest() {
            return false;
        }
        let kept = self.target.keep(received, replaced, continued, None).await;
        let is_kept = matches!(kept, Ok(true));
        log_unless_kept(&self.target.path, kept);
        is_kept
    }

    /// Keeps an unconfirmed upload for the client to resume, and in the bin for a person to restore.
    ///
    /// Returns the reply that says where its `received_bytes` are.
    async fn keep_unconfirmed(
        &self,
        new: NewContent,
        base: &UploadBase,
        turn: &UploadTurn,
        received_bytes: u64,
    ) -> FtpReply {
        metrics::mine().uploads_unconfirmed.add(1);
        let reply = |recovery: &str| {
            let text = format!(
                "The client closed both connections at once, as if it had been killed, so the file was not \
                 published. {recovery} PublishUnconfirmed of the account publishes such uploads"
            );
            FtpReply::new(426, text)
        };
        if received_bytes == 0 {
            return reply("No bytes have arrived.");
        }
        let is_resumable = self.keep(new.clone(), base, turn).await;
        let shared = match base {
            _ if is_resumable => SharedContent::Kept,
            UploadBase::ResumePoint(point) => match point.continued {
                Some(upload) => SharedContent::Continued(upload),
                None => SharedContent::File(point.opened.row.version),
            },
            UploadBase::Nothing | UploadBase::NewName | UploadBase::End => SharedContent::Nothing,
        };
        match self.target.keep_in_bin(new, shared).await {
            Ok(()) => reply("To recover it, restore it from the bin."),
            Err(cause) if is_resumable => reply(&format!(
                "The bin cannot keep it: {cause}. To recover it, log in as the account and append nothing to it \
                 with APPE."
            )),
            Err(cause) => reply(&format!("It is lost, because the bin cannot keep it: {cause}.")),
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
