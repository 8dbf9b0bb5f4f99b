//! SFTP session, on a shard of the node that has the account's association.

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use filegrid_auth::AccountPrincipal;
use filegrid_auth::client_limits::Direction;
use filegrid_auth::session_log::{Operation, SessionLog};
use filegrid_base::access_log::report_error;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{self, Party};
use filegrid_base::limits::BLOCK_BYTES;
use filegrid_base::open_sessions::SessionWork;
use filegrid_base::uring;
use filegrid_files::{Client, Failure, Grant, UserFiles};
use filegrid_net::limits::RUN_MAX_BYTES;
use filegrid_tree::{Protocol, TreePath};
use futures::StreamExt as _;
use futures::future::{Either, select};

use super::flow_control::{Flow, Outlet};
use super::handles::{Handles, OpenHandle};
use super::packet::{HandleId, Packet, PacketError, Request};
use super::pending_changes::PendingChanges;
use super::queued_request::{QueuedRequest, RequestReceiver};
use super::reply::{SftpReply, StatusCode, StatusError, status_of};
use super::scp;
use super::service::{SessionProtocol, SessionStart, SftpService};

/// State of an SFTP or SCP session.
pub(super) struct Session {
    pub(super) sftp: Rc<SftpService>,
    pub(super) account: AccountPrincipal,
    pub(super) files: UserFiles,
    pub(super) log: SessionLog,
    pub(super) flow: Arc<Flow>,
    pub(super) outlet: Rc<Outlet>,
    pub(super) handles: Handles,
    pub(super) later: PendingChanges,
    greeted: bool,
    /// Keeps the connection busy while a file is open.
    busy: Option<Arc<()>>,
    /// Work since the session last yielded to other tasks, in bytes.
    worked: u64,
}

/// Reason why a request failed.
pub(super) enum RequestError {
    Refused(StatusError),
    Error(Error),
}

impl From<StatusError> for RequestError {
    fn from(refused: StatusError) -> Self {
        Self::Refused(refused)
    }
}

impl<E: Into<Error>> From<E> for RequestError {
    fn from(error: E) -> Self {
        Self::Error(error.into())
    }
}

/// Result of a request: the reply, or `None` if a task sends it later.
pub(super) type RequestResult = Result<Option<Vec<u8>>, RequestError>;

/// Serves a session until its end.
pub(super) async fn serve(sftp: Rc<SftpService>, start: SessionStart) {
    let counted = sftp.drain.count();
    let account = start.client.account;
    let protocol = match start.speaks {
        SessionProtocol::Sftp | SessionProtocol::Checksum(_) => Protocol::Sftp,
        SessionProtocol::Scp(_) => Protocol::Scp,
    };
    let log = start.client.log;
    let client = Client {
        address: log.client,
        protocol,
        request_id: log.id,
    };
    let grant = Grant::Session(Box::new(account.clone()));
    let is_counted =
        !matches!(&start.speaks, SessionProtocol::Checksum(command) if command.is_beside_session);
    let files = match sftp.gate.enter_as(grant, client, None, is_counted).await {
        Ok(files) => files,
        Err(error) => {
            let (operation, reason) = (Operation::new("login", &[]), error.to_string());
            log.write(protocol.into(), &account, &operation, None, Some(&reason));
            return start.outlet.refuse(reason);
        }
    };
    let mut queue_memory = files.buffer_memory();
    start.flow.set_budget(move |bytes| queue_memory.fit(bytes));
    let mut session = Session {
        sftp,
        account,
        files,
        log,
        flow: start.flow,
        outlet: Rc::new(start.outlet),
        handles: Handles::default(),
        later: PendingChanges::default(),
        greeted: false,
        busy: None,
        worked: 0,
    };
    session
        .flow
        .list(|| session.log.list(protocol.into(), &session.account));
    match start.speaks {
        SessionProtocol::Sftp => session.run(start.requests).await,
        SessionProtocol::Scp(scp) => {
            let cut_off = session.shutdown_deadline();
            select(
                Box::pin(scp::serve(&mut session, start.requests, &scp)),
                Box::pin(cut_off),
            )
            .await;
        }
        SessionProtocol::Checksum(command) => {
            let cut_off = session.shutdown_deadline();
            select(
                Box::pin(command.serve(&session, start.requests)),
                Box::pin(cut_off),
            )
            .await;
        }
    }
    session.outlet.finish();
    // The client may connect again while its interrupted uploads are stored.
    session.files.end_session();
    Box::pin(session.end()).await;
    drop(counted);
}

impl Session {
    async fn run(&mut self, mut requests: RequestReceiver) {
        let sftp = Rc::clone(&self.sftp);
        let mut stopping = pin!(sftp.drain.begun());
        let mut replies_memory = self.files.buffer_memory();
        loop {
            self.outlet.room_in(&mut replies_memory).await;
            let packet = if sftp.drain.is_draining() {
                if self.handles.iter().next().is_none() {
                    return;
                }
                requests.next().await
            } else {
                match select(requests.next(), stopping.as_mut()).await {
                    Either::Left((packet, _)) => packet,
                    Either::Right(_) => {
                        self.cut_off_later();
                        continue;
                    }
                }
            };
            // After an abort no queued request may start.
            let Some(packet) = packet.filter(|_| !self.flow.is_cut()) else {
                return;
            };
            fair_queue::turn(Party::Association(self.account.association)).await;
            self.worked += (packet.bytes().len() + BLOCK_BYTES) as u64;
            if !self.take(packet).await {
                return;
            }
            if self.worked >= RUN_MAX_BYTES {
                self.worked = 0;
                uring::yield_now().await;
            }
        }
    }

    /// Returns a future that aborts a command when the time for a shutdown is over, and never resolves.
    fn shutdown_deadline(&self) -> impl Future<Output = ()> + use<> {
        let (sftp, flow) = (Rc::clone(&self.sftp), Arc::clone(&self.flow));
        async move {
            sftp.drain.begun().await;
            uring::sleep(sftp.drain_time()).await;
            flow.cut();
            std::future::pending::<()>().await;
        }
    }

    /// Aborts the session when the time for a shutdown is over.
    fn cut_off_later(&self) {
        let (flow, time) = (Arc::clone(&self.flow), self.sftp.drain_time());
        uring::spawn(async move {
            uring::sleep(time).await;
            flow.cut();
        });
    }

    /// Handles a packet. Returns false if the session must end.
    async fn take(&mut self, packet: QueuedRequest) -> bool {
        let (id, request) = match Packet::parse(packet.bytes()) {
            Ok(Packet::Init(_)) if !self.greeted => {
                self.greeted = true;
                self.outlet.send(SftpReply::version());
                return true;
            }
            Ok(Packet::Request(id, request)) if self.greeted => (id, request),
            Ok(_) | Err(PacketError::Fatal) => return false,
            Err(PacketError::Malformed(id)) => {
                let reply = SftpReply::status(id, StatusCode::BadMessage, "the request cannot be read");
                self.outlet.send(reply);
                return true;
            }
            Err(PacketError::NotUtf8(id)) => {
                let reply = SftpReply::status(id, StatusCode::Failure, "names have to be UTF-8");
                self.outlet.send(reply);
                return true;
            }
        };
        let written = match request {
            Request::Write { handle, .. } | Request::Copy { to: handle, .. } => Some(handle),
            _ => None,
        };
        // Boxed, so that an idle session does not hold the memory of the largest request.
        let done = Box::pin(self.request(id, request, packet)).await;
        if matches!(done, Err(RequestError::Error(_)))
            && let Some((upload, _)) = written.and_then(|handle| self.handles.writer(handle))
        {
            upload.note_lost_write();
        }
        answer(id, done, &self.files, &self.outlet, &self.flow)
    }

    async fn request(&mut self, id: u32, request: Request, packet: QueuedRequest) -> RequestResult {
        match request {
            Request::Open { path, flags } => self.open(id, &path, flags).await,
            Request::Close(handle) => self.close(id, handle).await,
            Request::Read {
                handle,
                offset,
                length,
            } => self.read(id, handle, offset, length).await,
            Request::Write { handle, offset, data } => {
                let (upload, appends) = self.handles.writer(handle).ok_or_else(no_handle)?;
                self.flow.count(data.len());
                let is_over = || self.flow.is_cut() || self.outlet.is_gone();
                self.files.spend(Direction::Upload, data.len(), is_over).await?;
                upload.write((!appends).then_some(offset), packet, data).await?;
                Ok(Some(SftpReply::ok(id)))
            }
            Request::Copy {
                from,
                offset,
                length,
                to,
                at,
            } => self.copy(id, (from, offset), length, (to, at)).await,
            Request::Fsync(handle) => {
                let (upload, _) = self.handles.writer(handle).ok_or_else(no_handle)?;
                upload.sync(|| self.flow.is_cut()).await?;
                Ok(Some(SftpReply::ok(id)))
            }
            Request::ReadDir(handle) => {
                let writable = self.files.may_write();
                let Some(OpenHandle::Directory(directory)) = self.handles.get(handle) else {
                    return Err(no_handle().into());
                };
                let page = directory.page(id, writable).await?;
                Ok(Some(page.unwrap_or_else(|| SftpReply::eof(id))))
            }
            other => self.request_by_path(id, other).await,
        }
    }

    /// Closes all open files. A file in writing is not published.
    async fn end(&mut self) {
        self.later.wait_for_all().await;
        let open: Vec<_> = self.handles.drain().collect();
        let failure = Some("the session ended before the file was closed");
        for open in open {
            match open {
                OpenHandle::Writing(upload) => {
                    self.note(&upload.operation(), failure);
                    upload.abort().await;
                }
                OpenHandle::Reading(reading) => self.note(&reading.operation(), failure),
                OpenHandle::Joined(_) | OpenHandle::Directory(_) => {}
            }
        }
    }

    /// Keeps a session with an open file from idling out, and shows the operator one of these files.
    pub(super) fn note_open_files(&mut self) {
        let is_file = |open: &&OpenHandle| matches!(open, OpenHandle::Reading(_) | OpenHandle::Writing(_));
        let open = self.handles.iter().filter(is_file).last();
        self.busy = open.map(|_| self.flow.keep_busy());
        self.show(open.and_then(OpenHandle::operation).as_ref());
    }

    /// Shows the operator the running transfer; `None` after it.
    pub(super) fn show(&self, operation: Option<&Operation>) {
        if let Some(listed) = self.flow.listed() {
            listed.show(operation.map(SessionWork::from));
        }
    }

    /// Writes a finished operation to the access log.
    pub(super) fn note(&self, operation: &Operation, failure: Option<&str>) {
        self.files.log(operation, None, failure);
    }

    /// Reports an operation that has failed before it began to the history, but not to the access log.
    pub(super) fn note_refusal(&self, name: &'static str, path: &TreePath, reason: &impl ToString) {
        let operation = Operation::new(name, std::slice::from_ref(path));
        self.files
            .note_failure(&Failure::of(&operation, &reason.to_string()));
    }

    /// Runs a change as a task, so that the session continues with requests for other paths.
    ///
    /// Waits first for earlier changes of `paths`. The task writes the access log and sends the reply.
    pub(super) async fn change_later(
        &mut self,
        id: u32,
        operation: Operation,
        paths: Vec<TreePath>,
        change: impl Future<Output = Result<(), Error>> + 'static,
    ) -> RequestResult {
        // `UserFiles` refuses the change as well, but the access log would then list it.
        if !self.files.may_write() {
            self.files
                .note_denial(&Failure::of(&operation, &StatusError::read_only().text));
            return Err(StatusError::read_only().into());
        }
        for path in &paths {
            self.later.wait_for(path).await;
        }
        let over = self.later.add(paths);
        let (outlet, flow) = (Rc::clone(&self.outlet), Arc::clone(&self.flow));
        let files = self.files.clone();
        uring::spawn(async move {
            let changed = change.await;
            let failure = changed.as_ref().err().map(ToString::to_string);
            files.log(&operation, None, failure.as_deref());
            let done = changed
                .map(|()| Some(SftpReply::ok(id)))
                .map_err(RequestError::from);
            answer(id, done, &files, &outlet, &flow);
            drop(over);
        });
        Ok(None)
    }
}

/// Sends the reply to a request.
///
/// Returns false if the session must end without a reply, because the outcome is unknown.
fn answer(id: u32, done: RequestResult, files: &UserFiles, outlet: &Outlet, flow: &Flow) -> bool {
    let refused = match done {
        Ok(Some(reply)) => {
            outlet.send(reply);
            return true;
        }
        Ok(None) => return true,
        Err(RequestError::Refused(refused)) => refused,
        Err(RequestError::Error(error)) => {
            report_error(&error, files.client().request_id);
            let Some(refused) = status_of(&files.path_mask().hide(error)) else {
                flow.cut();
                return false;
            };
            refused
        }
    };
    outlet.send(SftpReply::status(id, refused.code, &refused.text));
    true
}

/// Returns the error for a handle that is not open, or not in the mode that the request needs.
pub(super) fn no_handle() -> StatusError {
    StatusError::new(StatusCode::Failure, "the handle is not open for that")
}

/// A handle and an offset in its file.
pub(super) type Place = (HandleId, u64);
