//! HTTP exchange: one request on a connection and its response.

mod body;
mod codec;
mod connection;
mod enter_gate;
mod forwarded;
mod moves;
mod request_log;
mod request_target;
mod upstream_head;

use std::borrow::Cow;
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};

pub use codec::{ChunkStep, Chunks, Framing, RequestHead, ResponseHead, parse as parse_head};
pub(crate) use connection::next_relay_header;
pub(crate) use connection::serve_relayed;
pub use connection::{
    Service, Shard, TOO_MANY_CONNECTIONS, resume, serve_plain, serve_plain_or_tls, serve_tls,
};
pub use request_log::{Caller, RequestLog};
pub(crate) use upstream_head::UpstreamHead;

pub(crate) use body::Body;
use connection::Origin;
use filegrid_auth::client_limits::Direction;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_base::local_groups::Passage;
use filegrid_base::mailbox::Sender;
use filegrid_base::metrics::ClientProtocol;
use filegrid_base::open_sessions::{OpenSession, SessionWork};
use filegrid_files::limits::LISTING_PIECE_BYTES;
use filegrid_files::{Memory, Sink, UserFiles};
use filegrid_net::{Connection, Handoff, Phase, StreamWriter};

use crate::limits::{REQUEST_BODY_MIN_RATE, REQUEST_BODY_TIMEOUT, UNREAD_BODY_MAX_BYTES};

/// Length of a body from which the operator can list the request. Smaller ones end too soon.
const LISTED_MIN_BYTES: u64 = 256 << 10;

/// Length of a response body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyLength {
    /// Number of bytes.
    Exact(u64),
    /// Unknown: chunked for HTTP/1.1; for HTTP/1.0 the body ends when the connection closes.
    Chunked,
}

/// Complete response, with its body in memory.
pub struct Response {
    /// Status and fields. `Content-Length` is added.
    pub head: ResponseHead,
    /// Body, which is not sent for `HEAD`.
    pub body: Cow<'static, [u8]>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ResponseState {
    Unstarted,
    /// Number of body bytes that are still to be sent.
    Exact(u64),
    Chunked,
    UntilClose,
    Done,
}

/// One request on a connection, and its response.
pub struct Exchange {
    connection: Connection,
    head: RequestHead,
    /// Values of the variable segments of the path, which the router of the service has found.
    parameters: Vec<String>,
    body: Body,
    state: ResponseState,
    keep: bool,
    /// Shard that has committed the change of the request.
    committer: Option<usize>,
    status: Option<u16>,
    log: RequestLog,
    /// Address of the client.
    client: SocketAddr,
    is_encrypted: bool,
    /// Protocol on top of HTTP.
    protocol: Option<ClientProtocol>,
    /// Cookies that the response sets.
    cookies: Vec<String>,
    /// Memory reserved for the request body.
    memory: Option<Memory>,
    /// Files of the request, once it has entered the gate.
    files: Option<UserFiles>,
    /// Client and request ID, if another node relays the request.
    origin: Option<Origin>,
    /// Entry in the operator's list of sessions, if the request may run for long.
    session: Option<Arc<OpenSession>>,
    /// Way to the groups of the process, and the moves so far; `None` if the connection must stay.
    passage: Option<(Rc<Passage<Handoff>>, u8)>,
    /// Shard that gets the connection with this request, and the number of moves so far.
    departure: Option<(Sender<Handoff>, u8)>,
}

impl Exchange {
    /// Returns the head of the request.
    #[must_use]
    pub fn head(&self) -> &RequestHead {
        &self.head
    }

    /// Stores the values of the variable segments of the path, in their order.
    pub fn set_parameters(&mut self, parameters: Vec<String>) {
        self.parameters = parameters;
    }

    /// Returns the value of a variable segment of the path; empty if the route has none with this index.
    #[must_use]
    pub fn parameter(&self, index: usize) -> &str {
        self.parameters.get(index).map_or("", String::as_str)
    }

    /// Returns the address of the client.
    #[must_use]
    pub fn client(&self) -> SocketAddr {
        self.client
    }

    /// Returns the protocol that the client uses.
    #[must_use]
    pub fn via(&self) -> ClientProtocol {
        self.protocol
            .unwrap_or_else(|| connection::via(&self.connection.stream, self.origin.as_ref()))
    }

    /// Sets the protocol that the client uses on top of HTTP, for the log and the metrics.
    pub fn set_protocol(&mut self, protocol: ClientProtocol) {
        self.protocol = Some(protocol);
    }

    /// Returns true if the client uses HTTPS, perhaps to a trusted proxy.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.is_encrypted
    }

    /// Returns true if the request may contain a password: it comes from this machine, or is encrypted.
    #[must_use]
    pub fn accepts_passwords(&self) -> bool {
        self.is_encrypted || self.client.ip().to_canonical().is_loopback()
    }

    /// Sets a cookie with the response, whatever that will be. The last call for a name wins.
    pub fn set_cookie(&mut self, cookie: String) {
        let name = cookie.split('=').next();
        self.cookies.retain(|other| other.split('=').next() != name);
        self.cookies.push(cookie);
    }

    /// Returns the access-log entry of the request, for handlers to complete.
    pub fn log(&mut self) -> &mut RequestLog {
        &mut self.log
    }

    /// Returns the sender of the request, if that is known already.
    #[must_use]
    pub fn caller(&self) -> &Caller {
        &self.log.caller
    }

    /// Returns true if another node relays the request.
    #[must_use]
    pub fn is_relayed(&self) -> bool {
        self.origin.is_some()
    }

    /// Returns the status of the response, or `None` before it has begun.
    #[must_use]
    pub fn status(&self) -> Option<u16> {
        self.status
    }

    /// Takes back a response whose head is still buffered. Returns false if it is too late for an error.
    pub fn withdraw_response(&mut self) -> bool {
        let held = self.connection.outbound.held();
        if held.starts_with(b"HTTP/") {
            held.clear();
            (self.state, self.status) = (ResponseState::Unstarted, None);
        }
        !self.is_started()
    }

    /// Returns true if a response has begun.
    #[must_use]
    pub fn is_started(&self) -> bool {
        self.state != ResponseState::Unstarted
    }

    /// Returns the number of body bytes that are still to be read, or `None` for a chunked body.
    #[must_use]
    pub fn body_remaining(&self) -> Option<u64> {
        self.body.remaining()
    }

    /// Returns true if the client waits for `100 Continue` before it sends the body.
    #[must_use]
    pub(crate) fn awaits_continue(&self) -> bool {
        self.head.expects_continue() && !self.body.is_touched()
    }

    /// Closes the connection after this response.
    pub fn close_after(&mut self) {
        self.keep = false;
    }

    /// Reports the shard that has committed the change of this request. The connection may move then.
    pub fn note_committer(&mut self, shard: usize) {
        self.committer = Some(shard);
    }

    /// Returns a writer for interim responses (1xx), which can be sent while the body is read.
    ///
    /// Returns `None` for a client of HTTP/1.0, which does not know them (RFC 9110 §15.2).
    #[must_use]
    pub(crate) fn interim_writer(&self) -> Option<StreamWriter> {
        let is_known = self.head.is_http11();
        let Connection { stream, watch, .. } = &self.connection;
        is_known.then(|| StreamWriter::new(Rc::clone(stream), Rc::clone(watch)))
    }

    /// Reads the whole body into memory.
    ///
    /// # Errors
    /// Fails if the body is longer than `max` bytes, malformed or too slow, if the memory budget is used up, or
    /// if the client has disconnected.
    pub async fn read_body(&mut self, max: usize) -> Result<Vec<u8>, Error> {
        let too_large = || {
            Error::TooLarge(format!("the body is longer than {max} bytes"))
                .with(ErrorCode::TooLarge.beyond(max))
        };
        if self.body.remaining().is_some_and(|len| len > max as u64) {
            return Err(too_large());
        }
        // A chunked body may reach the maximum, so it reserves that much.
        let bytes = self.body.remaining().unwrap_or(max as u64);
        let bytes = usize::try_from(bytes).unwrap_or(max);
        if let Some(memory) = &mut self.memory {
            memory.charge(bytes)?;
        }
        // Growing by doubling would take up to twice the memory that was reserved.
        let mut all = Vec::with_capacity(self.body.remaining().map_or(0, |_| bytes));
        let started = clock::monotonic();
        loop {
            // Without this limit, many bodies that grow by a few bytes at a time would hold their memory for hours.
            let allowed =
                REQUEST_BODY_TIMEOUT + Duration::from_secs(all.len() as u64 / REQUEST_BODY_MIN_RATE);
            if clock::monotonic().duration_since(started) > allowed {
                return Err(Error::Timeout("the body arrived too slowly"));
            }
            let bytes = self.fill().await?;
            let n = bytes.len();
            if n == 0 {
                return Ok(all);
            }
            if n > max - all.len() {
                return Err(too_large());
            }
            all.extend_from_slice(bytes);
            self.consume(n);
        }
    }

    /// Returns decoded body bytes from the buffer, after reading if it is empty.
    ///
    /// Returns an empty slice at the end of the body. Sends `100 Continue` before the first read if the client
    /// expects it.
    ///
    /// # Errors
    /// Fails if the body is malformed or too slow, or if the client has disconnected.
    pub async fn fill(&mut self) -> Result<&[u8], Error> {
        self.touch().await?;
        let filled = self.body.fill(&mut self.connection.inbound).await;
        let n = filled.map_err(|error| self.reason_of(error))?;
        Ok(self.connection.inbound.bytes().get(..n).unwrap_or_default())
    }

    /// Removes the first `n` bytes that [`Exchange::fill`] returned.
    pub fn consume(&mut self, n: usize) {
        self.body.consume(&mut self.connection.inbound, n);
        self.count(n as u64);
    }

    /// Reads body bytes into `dst`, straight from the socket where possible.
    ///
    /// Returns 0 at the end of the body, and `None` if the client has paused: the caller should then release the
    /// memory of `dst` until more arrives.
    ///
    /// # Errors
    /// Fails like [`Exchange::fill`].
    pub async fn read_into(&mut self, dst: &mut [u8]) -> Result<Option<usize>, Error> {
        self.touch().await?;
        // The end of the body takes no bandwidth.
        let dst = match self.files.as_ref().filter(|_| self.body.remaining() != Some(0)) {
            Some(files) => files.admit_into(dst).await?,
            None => dst,
        };
        let read = self.body.read_into(&mut self.connection.inbound, dst).await;
        let read = read.map_err(|error| self.reason_of(error))?;
        let bytes = read.unwrap_or(0) as u64;
        if let Some(files) = &self.files {
            files.count(Direction::Upload, bytes);
        }
        self.count(bytes);
        Ok(read)
    }

    /// Waits for `event` without a timeout. Returns `None` if the client disconnects first.
    ///
    /// Between two parts of a response the client has nothing to send, so its connection can be watched for the end.
    pub async fn wait_for<T>(&mut self, event: impl Future<Output = T>) -> Option<T> {
        self.list();
        let Connection { inbound, watch, .. } = &mut self.connection;
        watch.enter(Phase::Busy);
        let disconnected = async {
            if matches!(inbound.wait_for_request().await, Ok(true)) {
                // The client has sent another request, so its next bytes and its end cannot be seen.
                std::future::pending::<()>().await;
            }
        };
        let event = match select(pin!(event), pin!(disconnected)).await {
            Either::Left((event, _)) => Some(event),
            Either::Right(_) => None,
        };
        watch.enter(Phase::Reply);
        event
    }

    /// Sends a complete response in one write.
    ///
    /// # Errors
    /// Fails if the client has disconnected or reads too slowly, or if a response has already begun.
    pub async fn reply(&mut self, reply: Response) -> Result<(), Error> {
        let Response { head, body } = reply;
        self.start(head, BodyLength::Exact(body.len() as u64)).await?;
        if self.state != ResponseState::Done {
            self.write(&body).await?;
        }
        self.finish().await
    }

    /// Begins a response whose body follows in parts. The head is buffered until the first part is sent.
    ///
    /// # Errors
    /// Fails if a response has already begun.
    pub async fn start(&mut self, head: ResponseHead, length: BodyLength) -> Result<(), Error> {
        if self.is_started() {
            return Err(Error::Internal(
                "cannot begin a response: one has already begun".into(),
            ));
        }
        let cookies = self.cookies.drain(..);
        let head = cookies.fold(head, |head, cookie| head.field("Set-Cookie", &cookie));
        self.status = Some(head.status());
        self.settle_unread_body();
        self.connection.watch.enter(Phase::Reply);
        self.state = match length {
            BodyLength::Exact(len) => ResponseState::Exact(len),
            BodyLength::Chunked if self.head.is_http11() => ResponseState::Chunked,
            BodyLength::Chunked => ResponseState::UntilClose,
        };
        self.keep &= self.state != ResponseState::UntilClose;
        let (out, http11) = (self.connection.outbound.held(), self.head.is_http11());
        head.write(out, length, self.keep, http11, self.log.request_id);
        if self.head.is_head() || head.has_no_body() {
            self.state = ResponseState::Done;
        } else if matches!(length, BodyLength::Exact(LISTED_MIN_BYTES..)) {
            self.list();
        }
        Ok(())
    }

    /// Sends the next bytes of the body.
    ///
    /// # Errors
    /// Fails if the client has disconnected or reads too slowly, or if the body exceeds its announced length.
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        if bytes.is_empty() || self.state == ResponseState::Done {
            return Ok(());
        }
        self.promise(bytes.len() as u64)?;
        if self.state == ResponseState::Chunked {
            if bytes.len() >= LISTING_PIECE_BYTES {
                self.list();
            }
            codec::chunk_size(self.connection.outbound.held(), bytes.len() as u64);
            return self.connection.outbound.send(bytes, b"\r\n").await;
        }
        self.connection.outbound.send(bytes, b"").await
    }

    /// Sends `len` bytes of a file from `offset` as the next part of the body, without copying them.
    ///
    /// # Errors
    /// Fails like [`Exchange::write`], and if the file is too short.
    pub async fn send_file(&mut self, file: BorrowedFd<'_>, offset: u64, len: u64) -> Result<(), Error> {
        if len == 0 || self.state == ResponseState::Done {
            return Ok(());
        }
        self.promise(len)?;
        if self.state == ResponseState::Chunked {
            codec::chunk_size(self.connection.outbound.held(), len);
        }
        self.connection.outbound.send_file(file, offset, len).await?;
        if self.state == ResponseState::Chunked {
            self.connection.outbound.held().extend_from_slice(b"\r\n");
        }
        Ok(())
    }

    /// Ends the response and sends all buffered bytes.
    ///
    /// # Errors
    /// Fails if the client has disconnected or reads too slowly, or if the body is shorter than its announced
    /// length.
    pub async fn finish(&mut self) -> Result<(), Error> {
        let last: &[u8] = match self.state {
            ResponseState::Unstarted => {
                return Err(Error::Internal("cannot finish a response: none has begun".into()));
            }
            ResponseState::Exact(owed) if owed > 0 => {
                return Err(Error::Internal(format!(
                    "cannot finish a response: {owed} bytes of its body are missing"
                )));
            }
            ResponseState::Chunked => b"0\r\n\r\n",
            _ => b"",
        };
        self.state = ResponseState::Done;
        self.connection.watch.answer_with(None);
        self.connection.outbound.send(last, b"").await
    }

    async fn touch(&mut self) -> Result<(), Error> {
        if self.body.is_touched() {
            return Ok(());
        }
        self.body.touch();
        self.connection.watch.enter(Phase::Body);
        if self
            .body
            .remaining()
            .is_none_or(|length| length >= LISTED_MIN_BYTES)
        {
            self.list();
        }
        let awaited =
            self.head.expects_continue() && self.connection.inbound.bytes().is_empty() && !self.is_started();
        if awaited && self.body.remaining() != Some(0) {
            self.connection
                .outbound
                .send(b"HTTP/1.1 100 Continue\r\n\r\n", b"")
                .await?;
        }
        Ok(())
    }

    /// Decides if the connection stays open, by the part of the body that is still to be read.
    fn settle_unread_body(&mut self) {
        let not_requested = self.awaits_continue();
        let small = self
            .body
            .remaining()
            .is_some_and(|len| len <= UNREAD_BODY_MAX_BYTES);
        let done = self.body.remaining() == Some(0);
        self.keep &= done || (small && !not_requested);
        self.keep &= self.connection.watch.expired().is_none() && !self.connection.watch.is_draining();
    }

    /// Lists the request for the operator, because it may run for long. The home node lists relayed ones.
    fn list(&mut self) {
        if self.session.is_some() || self.log.is_relayed {
            return;
        }
        let session = OpenSession::list(self.log.client(self.via(), self.client.ip()));
        session.show(Some(SessionWork {
            operation: self.log.operation,
            path: self.log.path.clone(),
        }));
        self.connection.watch.close_with(Some(Arc::clone(&session)));
        self.session = Some(session);
    }

    /// Shows the operator the file of a form that is being received. The log gets its path later.
    pub fn show_file(&self, name: &str) {
        if let Some(session) = &self.session {
            session.show(Some(SessionWork {
                operation: self.log.operation,
                path: name.to_owned(),
            }));
        }
    }

    /// Removes the request from the operator's list.
    fn unlist(&mut self) {
        if let Some(session) = self.session.take() {
            self.connection.watch.close_with(None);
            if session.must_end() && self.state != ResponseState::Done {
                self.log.end();
            }
        }
    }

    /// Counts transferred bytes for the operator.
    fn count(&self, bytes: u64) {
        if let Some(session) = &self.session {
            session.add_bytes(bytes);
        }
    }

    /// Counts body bytes that are about to be sent towards the announced length.
    fn promise(&mut self, bytes: u64) -> Result<(), Error> {
        self.connection.watch.answer_with(None);
        self.count(bytes);
        if let ResponseState::Exact(owed) = &mut self.state {
            *owed = owed
                .checked_sub(bytes)
                .ok_or_else(|| Error::Internal("the response body exceeds its Content-Length".into()))?;
        }
        Ok(())
    }
}

impl Sink for Exchange {
    fn via(&self) -> Option<ClientProtocol> {
        Some(Self::via(self))
    }

    fn takes_files(&self) -> bool {
        self.connection.outbound.takes_files()
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        // A slow download must not hold the buffer of its request.
        self.connection.inbound.rest();
        Self::write(self, bytes).await?;
        self.log.bytes += bytes.len() as u64;
        Ok(())
    }

    async fn send_file(&mut self, file: BorrowedFd<'_>, offset: u64, length: u64) -> Result<(), Error> {
        Self::send_file(self, file, offset, length).await?;
        self.log.bytes += length;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
