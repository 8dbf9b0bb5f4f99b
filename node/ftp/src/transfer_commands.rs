//! Transfers of files: RETR, STOR, APPE and STOU.

use std::rc::Rc;
use std::sync::Arc;

use filegrid_base::error::Error;
use filegrid_base::uring::Socket;
use filegrid_files::UploadTarget;
use filegrid_tree::TreePath;
use rustls::server::ServerConfig;

use super::abort::Abort;
use super::ascii::AsciiSink;
use super::data_connection::{self, DataConnection, DataMode, TransferDirection, transfer_start};
use super::last_download::LastDownload;
use super::reply::FtpReply;
use super::session::{CommandResult, Session};
use super::session_state::Context;
use super::upload::{Upload, UploadBase, find_unique_name};

impl Session {
    /// Executes RETR.
    pub(super) async fn retrieve(&mut self, text: &str, offset: u64) -> CommandResult {
        let opened = self
            .files()
            .and_then(|files| files.open_to_read(&self.file_path(text)?));
        let opened = match opened {
            Ok(opened) => opened,
            Err(error) => return self.refuse_transfer(error.into()),
        };
        let size = opened.row.size;
        if offset > size {
            return self.refuse_transfer(FtpReply::new(554, format!("The file has {size} bytes")).into());
        }
        let converts = self.converts_line_ends();
        let intro = match (converts, offset) {
            (false, _) => format!("Sending {} bytes", size - offset),
            (true, 0) => "Sending the file with CRLF line ends".to_owned(),
            (true, _) => return self.refuse_transfer(cannot_resume_text()),
        };
        if let Err(error) = opened.content.open_at(offset).await {
            return self.refuse_transfer(Error::from(error).into());
        }
        let end = self
            .transfer(&intro, TransferDirection::Out, async |data, _| {
                if converts {
                    return Box::pin(opened.send(&mut AsciiSink::new(data), offset..size)).await;
                }
                opened.send(data, offset..size).await
            })
            .await;
        transfer_reply(end, "Sent")
    }

    /// Executes STOR, which continues a file or an interrupted upload if REST has set an offset.
    pub(super) async fn store(&mut self, text: &str, context: &Context) -> CommandResult {
        if context.offset > 0 && self.converts_line_ends() {
            return self.refuse_transfer(cannot_resume_text());
        }
        let base = |target: &UploadTarget| UploadBase::at_offset(target, context.offset);
        self.upload(text, "Go on", context.announced, base).await
    }

    /// Executes APPE.
    pub(super) async fn append(&mut self, text: &str) -> CommandResult {
        // Some clients announce the length of the whole file, and others that of the added bytes.
        self.upload(text, "Go on", None, UploadBase::at_end).await
    }

    /// Executes STOU: stores a file under the suggested name, or with the first free number appended to it.
    pub(super) async fn store_unique(
        &mut self,
        wanted: Option<&str>,
        announced: Option<u64>,
    ) -> CommandResult {
        let name = match wanted {
            None => Ok(format!("ftp-{}", uuid::Uuid::new_v4().simple())),
            Some(wanted) => find_unique_name(wanted, async |name: &str| self.is_free(name)).await,
        };
        let name = match name {
            Ok(name) => name,
            Err(error) => return self.refuse_transfer(error.into()),
        };
        let path = self.file_path(&name).map(|path| path.to_string());
        if let (Some(operation), Ok(path)) = (&mut self.operation, path) {
            operation.path = path;
            operation.command = Some(("STOU", name.clone()));
        }
        // Clients read the name from this reply (RFC 1123 §4.1.2.9).
        let intro = format!("FILE: {name}");
        self.upload(&name, &intro, announced, |_| Ok(UploadBase::NewName))
            .await
    }

    /// Returns true if the next transfer of a file converts its line ends.
    fn converts_line_ends(&self) -> bool {
        self.state.is_ascii && self.account.as_ref().is_some_and(|account| account.convert_ascii)
    }

    fn is_free(&self, text: &str) -> Result<bool, Error> {
        self.files()?.is_free(&self.file_path(text)?)
    }

    /// Receives a file and publishes it. `base` returns the content that the upload continues.
    ///
    /// `announced` is the length of the file after the upload, if the client has sent it.
    async fn upload(
        &mut self,
        text: &str,
        intro: &str,
        announced: Option<u64>,
        base: impl FnOnce(&UploadTarget) -> Result<UploadBase, CommandResult>,
    ) -> CommandResult {
        let (mut upload, base) = match self.begin_upload(text, announced, base).await {
            Ok(begun) => begun,
            Err(refusal) => return self.refuse_transfer(refusal),
        };
        let way = self.upload_direction();
        let wanted = upload.target.path.clone();
        let start = base.start();
        let waiting = &mut upload;
        // Only a client with a data connection replaces anything, and it must not send a byte before that is noted.
        let begin = async move || Ok((waiting.target.begin(start).await?, waiting));
        let end = self
            .transfer_after(begin, intro, way, async |(turn, upload), data, abort| {
                upload.run(data, base, &turn, abort).await
            })
            .await;
        if let Some(reply) = upload.unconfirmed_reply.take() {
            return reply.into();
        }
        let path = &upload.target.path;
        if *path == wanted {
            return transfer_reply(end, "Stored");
        }
        // STOU: another client has taken the name meanwhile.
        if let Some(operation) = &mut self.operation {
            operation.path = path.to_string();
        }
        transfer_reply(end, &format!("Stored as {}", path.name().unwrap_or_default()))
    }

    async fn begin_upload(
        &self,
        text: &str,
        announced: Option<u64>,
        base: impl FnOnce(&UploadTarget) -> Result<UploadBase, CommandResult>,
    ) -> Result<(Upload, UploadBase), CommandResult> {
        let target = self.upload_target(self.file_path(text)?)?;
        let base = base(&target)?;
        if matches!(base, UploadBase::Nothing) {
            target.files.discard_leftover(&target.path).await?;
        }
        let converts_line_ends = self.converts_line_ends();
        if converts_line_ends && base.is_resumed() {
            return Err(cannot_resume_text());
        }
        let upload = Upload {
            replaced: target.files.check_target(&target.path)?,
            room: target.make_room(announced).await?,
            target,
            converts_line_ends,
            unconfirmed_reply: None,
        };
        Ok((upload, base))
    }

    /// Returns a path as the target of the account's uploads.
    pub(super) fn upload_target(&self, path: TreePath) -> Result<UploadTarget, Error> {
        Ok(UploadTarget {
            files: self.files()?,
            account: self.user()?.id,
            path,
            keeps_interrupted: self.ftp.settings.keeps_interrupted,
        })
    }

    /// Returns the direction of an upload, with its rule for the end of TLS.
    pub(super) fn upload_direction(&self) -> TransferDirection {
        TransferDirection::In {
            lenient: self.ftp.settings.accepts_missing_close_notify,
        }
    }

    /// Drops the planned data connection of a refused transfer; returns `done` unchanged.
    ///
    /// curl begins its TLS handshake before it reads the reply. After a reset it would take that reply for the next.
    pub(super) fn refuse_transfer(&mut self, done: CommandResult) -> CommandResult {
        if let DataMode::Passive(listener) = std::mem::take(&mut self.data_mode)
            && self.state.is_protected()
        {
            self.data_mode = DataMode::Refused { _listener: listener };
        }
        done
    }

    /// Runs a transfer over a new data connection, with the first reply in front of it.
    ///
    /// Watches the control connection meanwhile, see [`Session::watch_control`].
    pub(super) async fn transfer(
        &mut self,
        intro: &str,
        way: TransferDirection,
        work: impl AsyncFnOnce(&mut DataConnection, &Abort) -> Result<(), Error>,
    ) -> Result<(), CommandResult> {
        let work = async |(), data: &mut DataConnection, abort: &Abort| work(data, abort).await;
        self.transfer_after(async || Ok(()), intro, way, work).await
    }

    /// Works like [`Self::transfer`], and runs `begin` between the connection and the first reply.
    async fn transfer_after<T>(
        &mut self,
        begin: impl AsyncFnOnce() -> Result<T, Error>,
        intro: &str,
        way: TransferDirection,
        work: impl AsyncFnOnce(T, &mut DataConnection, &Abort) -> Result<(), Error>,
    ) -> Result<(), CommandResult> {
        let abort = Rc::new(Abort::new(way, self.account.as_ref()));
        self.handle.transfers(Some(Rc::clone(&abort)));
        self.handle.show(self.operation.as_ref());
        let mut moved = 0;
        let end = self
            .run_transfer(begin, intro, way, &abort, &mut moved, work)
            .await;
        self.handle.transfers(None);
        self.handle.show(None);
        if let Some(operation) = &mut self.operation {
            operation.bytes = moved;
            operation.has_transferred = true;
        }
        end
    }

    async fn run_transfer<T>(
        &mut self,
        begin: impl AsyncFnOnce() -> Result<T, Error>,
        intro: &str,
        way: TransferDirection,
        abort: &Rc<Abort>,
        moved: &mut u64,
        work: impl AsyncFnOnce(T, &mut DataConnection, &Abort) -> Result<(), Error>,
    ) -> Result<(), CommandResult> {
        let (socket, tls) = self.open_data(way, abort).await?;
        // As in `refuse_transfer`, a refusal must not reset a TLS handshake.
        self.lingering_data = tls.is_some().then(|| Rc::clone(&socket));
        let begun = begin().await?;
        let ftp = Rc::clone(&self.ftp);
        let (via, listed, files) = (self.protocol().into(), self.handle.listed(), self.files()?);
        let started = transfer_start(self.control.socket(), &socket);
        if self.control.reply(&FtpReply::new(150, intro)).await.is_err() {
            return Err(CommandResult::Disconnect);
        }
        let is_relayed = self.data_sockets.is_some();
        let mut must_linger = false;
        let working = async {
            let mut data = DataConnection::start(Rc::clone(&socket), &ftp, tls, way, started).await?;
            must_linger = data.must_linger();
            if is_relayed {
                data.trust_relay();
            }
            data.via = Some(via);
            data.listed = listed;
            data.files = Some(files);
            let worked = work(begun, &mut data, abort).await;
            data.end().await;
            *moved = data.moved;
            match worked {
                Ok(()) => Ok(()),
                Err(Error::Disconnected) => Err(data_connection::broken(&data, abort).into()),
                Err(error) => Err(error.into()),
            }
        };
        let result = self.watch_control(working, abort).await;
        self.lingering_data = must_linger.then_some(socket);
        result
    }

    /// Opens the data connection. Returns it with its TLS configuration, if it uses TLS.
    pub(super) async fn open_data(
        &mut self,
        way: TransferDirection,
        abort: &Rc<Abort>,
    ) -> Result<(Rc<Socket>, Option<Arc<ServerConfig>>), FtpReply> {
        let plan = std::mem::take(&mut self.data_mode);
        if let Some(sender) = &self.data_sockets {
            // The client's node terminates TLS.
            return Ok((sender.open(self.ends, abort)?, None));
        }
        let tls = match (&self.handshakes, way) {
            _ if !self.state.is_protected() => None,
            (None, _) => return Err(FtpReply::new(425, "Send AUTH TLS first")),
            (Some(configs), TransferDirection::In { .. }) => Some(Arc::clone(&configs.upload)),
            (Some(configs), TransferDirection::Out) => Some(Arc::clone(&configs.download)),
        };
        let ftp = Rc::clone(&self.ftp);
        let opening = data_connection::open(plan, self.ends, &ftp.settings, abort);
        let socket = self.watch_control(opening, abort).await?;
        if tls.is_some() && way == TransferDirection::Out {
            self.last_download = LastDownload::new(&socket);
        }
        Ok((socket, tls))
    }
}

/// Returns the refusal to resume a converted transfer, whose offsets differ from those of the file.
fn cannot_resume_text() -> CommandResult {
    FtpReply::new(
        554,
        "A transfer that converts line ends cannot be resumed: send TYPE I",
    )
    .into()
}

/// Returns the last reply to a transfer: 226 with `text` if it succeeded.
pub(super) fn transfer_reply(end: Result<(), CommandResult>, text: &str) -> CommandResult {
    end.map_or_else(|done| done, |()| FtpReply::new(226, text).into())
}
