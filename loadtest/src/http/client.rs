//! HTTP/1.1 client with one connection and one request at a time.

use std::fmt::Write as _;
use std::io::IoSlice;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use serde_json::Value;

use super::archive::ArchiveCheck;
use super::response::ResponseParser;
use crate::clock;
use crate::failure::Failure;
use crate::files::File;
use crate::limits::{BODY_KEPT_MAX_BYTES, WRITE_MAX_BYTES};
use crate::payload::{Content, ContentCheck};
use crate::stream::Stream;
use crate::target::Target;

/// Idle time after which a connection is not used again, since servers close idle connections.
const IDLE_MAX: Duration = Duration::from_secs(10);
/// Idle time after which a connection is checked before it is used again.
///
/// Some servers close idle connections after a few seconds.
const IDLE_UNCHECKED_MAX: Duration = Duration::from_millis(100);
/// Minimum length of a body that the kernel discards instead of copying it.
const SKIP_MIN_BYTES: u64 = 32 * 1024;
/// Maximum wait for `100 Continue`, which some servers never send (RFC 9110, 10.1.1).
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(1);
/// Initial capacity for the head of a request, most of which is the token.
const HEAD_USUAL_BYTES: usize = 1024;
/// Maximum length of an error response that is kept.
const REFUSAL_MAX_BYTES: usize = 8192;

/// Server of HTTP.
#[derive(Debug)]
pub struct HttpServer {
    /// Target that the options name.
    pub target: Target,
    /// Resolved address.
    pub address: SocketAddr,
    /// TLS configuration; `None` for plain HTTP.
    pub tls: Option<Arc<ClientConfig>>,
}

/// Destination of a response body.
pub enum Sink {
    /// Discards the body.
    Drop,
    /// Keeps the body in memory.
    Keep(Vec<u8>),
    /// Compares the body with a file.
    Check(ContentCheck),
    /// Compares the body with an archive of the prepared files.
    Archive(Box<ArchiveCheck>),
}

impl Sink {
    /// Processes the next bytes of the body.
    fn take(&mut self, bytes: &[u8]) {
        match self {
            Self::Drop => {}
            Self::Keep(kept) => {
                let room = BODY_KEPT_MAX_BYTES.saturating_sub(kept.len());
                kept.extend_from_slice(bytes.get(..room.min(bytes.len())).unwrap_or_default());
            }
            Self::Check(check) => check.feed(bytes),
            Self::Archive(check) => check.feed(bytes),
        }
    }

    /// Returns the body that was kept.
    #[must_use]
    pub fn kept(&self) -> &[u8] {
        match self {
            Self::Keep(kept) => kept,
            _ => &[],
        }
    }

    /// Checks the result of a comparison.
    ///
    /// # Errors
    ///
    /// If the content is wrong.
    pub fn finish(&self) -> Result<(), Failure> {
        match self {
            Self::Check(check) => check.finish().map_err(Failure::wrong_content),
            Self::Archive(check) => check.finish().map_err(Failure::wrong_content),
            Self::Drop | Self::Keep(_) => Ok(()),
        }
    }
}

/// Complete response without its body.
#[derive(Debug)]
pub struct Response {
    /// Status code.
    pub status: u16,
    /// Length of the body in bytes.
    pub received: u64,
    /// `Location` of a 307 or 308.
    pub location: Option<String>,
    /// Body of a response whose status is not 2xx.
    refusal: Vec<u8>,
}

impl Response {
    /// Returns the length of the body if the status is 2xx.
    ///
    /// # Errors
    ///
    /// If the status is another one.
    pub fn success(self) -> Result<u64, Failure> {
        match self.status {
            200..300 => Ok(self.received),
            status => Err(Failure::refused(format!("HTTP {status}"), detail(&self.refusal))),
        }
    }
}

/// File content of a request.
#[derive(Clone, Copy)]
pub struct Payload<'a> {
    /// Content of all files of the run.
    pub content: &'a Content,
    /// Number of the file.
    pub number: u64,
    /// Size of the file in bytes.
    pub size: u64,
    /// Bytes that follow the file.
    pub tail: &'a [u8],
}

/// Connection to a server, established on demand.
pub struct HttpClient {
    server: Arc<HttpServer>,
    wire: Option<Stream>,
    /// Time of the last use, by the coarse clock.
    used: Duration,
    answer: ResponseParser,
    /// Body of a response whose status is not 2xx.
    refusal: Vec<u8>,
}

impl HttpClient {
    /// Creates a client, which connects on demand.
    #[must_use]
    pub fn new(server: Arc<HttpServer>) -> Self {
        Self {
            server,
            wire: None,
            used: clock::coarse(),
            answer: ResponseParser::default(),
            refusal: Vec::new(),
        }
    }

    /// Connects, unless there is a usable connection.
    ///
    /// # Errors
    ///
    /// If the connection or the TLS handshake fails.
    pub async fn connect(&mut self) -> Result<(), Failure> {
        let now = clock::coarse();
        let rested = now.saturating_sub(self.used);
        let is_good = |wire: &Stream| rested < IDLE_UNCHECKED_MAX || rested < IDLE_MAX && !wire.has_ended();
        if !self.wire.as_ref().is_some_and(is_good) {
            let wire = Stream::connect(self.server.address).await?;
            self.wire = Some(match &self.server.tls {
                Some(config) => wire.secure(config, &self.server.target.host).await?,
                None => wire,
            });
        }
        self.used = now;
        Ok(())
    }

    /// Returns the value of the field `Host`.
    #[must_use]
    pub fn authority(&self) -> &str {
        &self.server.target.authority
    }

    /// Formats the head of a request, with the empty line at its end.
    ///
    /// `fields` are complete lines, in parts. `length` is that of the body, if there is one. `room` is capacity for
    /// bytes that the caller appends.
    #[must_use]
    pub fn head(
        &self,
        method: &str,
        route: &[&str],
        fields: &[&[&str]],
        length: Option<u64>,
        room: usize,
    ) -> String {
        let mut head = String::with_capacity(HEAD_USUAL_BYTES + room);
        head.push_str(method);
        head.push(' ');
        head.extend(route.iter().copied());
        head.push_str(" HTTP/1.1\r\nHost: ");
        head.push_str(&self.server.target.authority);
        head.push_str("\r\n");
        head.extend(fields.iter().flat_map(|pieces| pieces.iter().copied()));
        if let Some(length) = length {
            let _ = write!(head, "Content-Length: {length}\r\n");
        }
        head.push_str("\r\n");
        head
    }

    /// Sends a request, receives its response, and returns the length of the body.
    ///
    /// # Errors
    ///
    /// If the request fails, or the status is not 2xx.
    pub async fn exchange(
        &mut self,
        head: &str,
        payload: Option<Payload<'_>>,
        sink: &mut Sink,
    ) -> Result<u64, Failure> {
        self.request(head, payload, sink).await?.success()
    }

    /// Sends a request and receives its response, whatever the status is.
    ///
    /// # Errors
    ///
    /// If no complete response arrives.
    pub async fn request(
        &mut self,
        head: &str,
        payload: Option<Payload<'_>>,
        sink: &mut Sink,
    ) -> Result<Response, Failure> {
        let mut wire = self.begin().await?;
        let sent = send(&mut wire, head, payload).await;
        self.finish(wire, sent, sink).await
    }

    /// Like [`Client::answered`], but sends the body only after `100 Continue` or a timeout.
    ///
    /// The head must contain `Expect: 100-continue`. `front` is the part of the body before the payload.
    ///
    /// # Errors
    ///
    /// If no complete response arrives.
    pub async fn request_after_continue(
        &mut self,
        head: &str,
        front: &str,
        payload: Payload<'_>,
        sink: &mut Sink,
    ) -> Result<Response, Failure> {
        let mut wire = self.begin().await?;
        send(&mut wire, head, None).await?;
        let wanted = tokio::time::timeout(CONTINUE_TIMEOUT, self.wait_for_continue(&mut wire));
        let sent = match wanted.await.unwrap_or(Ok(true))? {
            true => send(&mut wire, front, Some(payload)).await,
            // The server may still expect the body of this request, so that the connection cannot be used again.
            false => Err(Failure::closed()),
        };
        self.finish(wire, sent, sink).await
    }

    /// Waits for `100 Continue`, and returns false if a final response arrives instead.
    async fn wait_for_continue(&mut self, wire: &mut Stream) -> Result<bool, Failure> {
        let response = &mut self.answer;
        while !response.has_continue() && response.status() == 0 {
            let fed = wire.receive(|bytes| feed(response, bytes, &mut Sink::Drop, &mut self.refusal));
            if fed.await??.is_none() {
                return Err(Failure::closed());
            }
        }
        Ok(response.status() == 0)
    }

    /// Connects and takes the connection out, so that it is not used again after a cancelled request.
    async fn begin(&mut self) -> Result<Stream, Failure> {
        self.connect().await?;
        self.answer.reset();
        self.refusal.clear();
        self.wire.take().ok_or_else(Failure::closed)
    }

    /// Receives the response, also if the request could not be sent completely.
    async fn finish(
        &mut self,
        mut wire: Stream,
        sent: Result<(), Failure>,
        sink: &mut Sink,
    ) -> Result<Response, Failure> {
        let received = self.receive(&mut wire, sink).await;
        // A server that rejects a body may respond and stop reading. Its response explains more than the write error.
        let received = match (received, sent) {
            (Ok(received), Ok(())) => {
                if !self.answer.closes() {
                    self.wire = Some(wire);
                }
                received
            }
            // The body is incomplete, so that no other request can follow.
            (Ok(received), Err(_)) => received,
            (Err(_), Err(sent)) => return Err(sent),
            (Err(received), Ok(())) => return Err(received),
        };
        Ok(Response {
            status: self.answer.status(),
            received,
            location: self.answer.take_location(),
            refusal: std::mem::take(&mut self.refusal),
        })
    }

    async fn receive(&mut self, wire: &mut Stream, sink: &mut Sink) -> Result<u64, Failure> {
        let (response, refusal) = (&mut self.answer, &mut self.refusal);
        let mut received = 0;
        while !response.is_done() {
            let ahead = response.body_ahead();
            if ahead >= SKIP_MIN_BYTES && matches!(sink, Sink::Drop) && matches!(wire, Stream::Plain(_)) {
                let dropped = wire.skip(usize::try_from(ahead).unwrap_or(usize::MAX)).await? as u64;
                if dropped == 0 {
                    response
                        .end()
                        .map_err(|why| Failure::refused("connection closed", why).with_broken_connection())?;
                }
                response.skipped(dropped);
                received += dropped;
                continue;
            }
            let fed = wire.receive(|bytes| feed(response, bytes, sink, refusal)).await?;
            match fed? {
                Some(taken) => received += taken,
                None => response
                    .end()
                    .map_err(|why| Failure::refused("connection closed", why).with_broken_connection())?,
            }
        }
        Ok(received)
    }
}

/// Parses received bytes, and returns how many belong to the body; `None` if the connection has ended.
fn feed(
    response: &mut ResponseParser,
    bytes: &[u8],
    sink: &mut Sink,
    refusal: &mut Vec<u8>,
) -> Result<Option<u64>, Failure> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let mut taken = 0;
    let fed = response.feed(bytes, |status, body| {
        taken += body.len() as u64;
        if (200..300).contains(&status) {
            sink.take(body);
        } else {
            let room = REFUSAL_MAX_BYTES.saturating_sub(refusal.len());
            refusal.extend_from_slice(body.get(..room.min(body.len())).unwrap_or_default());
        }
    });
    fed.map_err(Failure::malformed)?;
    Ok(Some(taken))
}

/// Checks the length of a download, and its content if that was compared; returns the length.
///
/// # Errors
///
/// If the length or the content is wrong.
pub fn check_download(sink: &Sink, received: u64, file: &File) -> Result<u64, Failure> {
    sink.finish()?;
    if received == file.size {
        return Ok(received);
    }
    let size = file.size;
    Err(Failure::wrong_content(format!(
        "received {received} bytes instead of {size}"
    )))
}

async fn send(wire: &mut Stream, head: &str, payload: Option<Payload<'_>>) -> Result<(), Failure> {
    let Some(payload) = payload else {
        return Ok(wire.send(&mut [IoSlice::new(head.as_bytes())]).await?);
    };
    let mut head = head.as_bytes();
    let mut at = 0;
    loop {
        let piece = payload.content.slice(
            payload.number,
            at,
            (payload.size - at).min(WRITE_MAX_BYTES as u64),
        );
        at += piece.len() as u64;
        let tail = if at == payload.size { payload.tail } else { &[] };
        wire.send(&mut [IoSlice::new(head), IoSlice::new(piece), IoSlice::new(tail)])
            .await?;
        head = &[];
        if at == payload.size {
            return Ok(());
        }
    }
}

/// Returns the `detail` of a problem response (RFC 9457), or the whole body as text.
fn detail(body: &[u8]) -> String {
    let problem: Value = serde_json::from_slice(body).unwrap_or_default();
    match problem.get("detail").and_then(Value::as_str) {
        Some(detail) => detail.to_owned(),
        None => String::from_utf8_lossy(body).trim().to_owned(),
    }
}
