//! HTTP/1.1 codec: request heads, chunked bodies and response heads (RFC 9112).

use std::cell::RefCell;
use std::mem::MaybeUninit;

use filegrid_base::access_log::RequestId;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::calendar::http_date;

use super::{BodyLength, request_target};
use crate::limits::{HEAD_MAX_BYTES, HEADER_MAX_COUNT, TARGET_MAX_BYTES};

/// Maximum length of a line with a chunk size or a trailer, in bytes.
const CHUNK_LINE_MAX_BYTES: usize = 1024;
/// Maximum length of all trailers in bytes. They are ignored.
const TRAILERS_MAX_BYTES: usize = 8192;

/// Framing of a message body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Framing {
    /// No body.
    None,
    /// Number of bytes.
    Length(u64),
    /// Chunked transfer coding.
    Chunked,
}

/// Range in a head, which has at most [`HEAD_MAX_BYTES`] bytes.
#[derive(Debug, Clone, Copy)]
struct Span {
    from: u16,
    to: u16,
}

const _: () = assert!(HEAD_MAX_BYTES <= u16::MAX as usize);

impl Span {
    /// Returns the range of `part`, a slice of `whole`.
    fn of(part: &[u8], whole: &[u8]) -> Self {
        let from = part.as_ptr().addr().saturating_sub(whole.as_ptr().addr());
        let at = |offset: usize| u16::try_from(offset).unwrap_or(u16::MAX);
        Self {
            from: at(from),
            to: at(from + part.len()),
        }
    }
}

/// Request head: its bytes as received, and the ranges of its parts.
#[derive(Debug)]
pub struct RequestHead {
    bytes: Box<[u8]>,
    /// Method in the request line, which decides the framing of the response, and the normalised target.
    line: String,
    /// Offsets in `line` of the target, and of the end of its path.
    target_at: usize,
    path_end: usize,
    /// Method that replaces the one in the request line.
    overriding_method: Option<String>,
    fields: Vec<(Span, Span)>,
    http11: bool,
    framing: Framing,
    keep_alive: bool,
    expect_continue: bool,
}

impl RequestHead {
    /// Returns the bytes that the client has sent.
    pub(super) fn as_received(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the method.
    ///
    /// A `POST` to `/api/uploads` may name another one, for clients that cannot send `PATCH`.
    #[must_use]
    pub fn method(&self) -> &str {
        self.overriding_method
            .as_deref()
            .unwrap_or_else(|| self.received_method())
    }

    /// Returns the method in the request line.
    pub(crate) fn received_method(&self) -> &str {
        self.line.get(..self.target_at).unwrap_or_default()
    }

    /// Returns the method in `X-HTTP-Method-Override`, where that counts.
    fn read_overriding_method(&self) -> Option<String> {
        if self.received_method() != "POST" {
            return None;
        }
        let below = self.path().strip_prefix("/api/uploads")?;
        let named = self.header("x-http-method-override")?.trim_ascii();
        let is_method = !named.is_empty() && named.iter().all(u8::is_ascii_alphabetic);
        (is_method && (below.is_empty() || below.starts_with('/')))
            .then(|| String::from_utf8_lossy(named).into_owned())
    }

    /// Returns the path, in which only reserved characters are percent-encoded.
    #[must_use]
    pub fn path(&self) -> &str {
        self.line.get(self.target_at..self.path_end).unwrap_or_default()
    }

    /// Returns the query without its `?`.
    #[must_use]
    pub fn query(&self) -> Option<&str> {
        self.line.get(self.path_end + 1..)
    }

    /// Returns the value of the first field with this name, ignoring case.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&[u8]> {
        self.headers(name).next()
    }

    /// Returns the values of all fields with this name, ignoring case.
    pub fn headers<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a [u8]> {
        self.fields
            .iter()
            .filter(move |(field, _)| usize::from(field.to - field.from) == name.len())
            .filter(move |(field, _)| self.slice(*field).eq_ignore_ascii_case(name.as_bytes()))
            .map(|(_, value)| self.slice(*value))
    }

    /// Returns the values of all fields with this name, joined by commas; `None` if there is none.
    #[must_use]
    pub fn joined_headers(&self, name: &str) -> Option<String> {
        let values: Vec<_> = self.headers(name).map(String::from_utf8_lossy).collect();
        (!values.is_empty()).then(|| values.join(","))
    }

    /// Returns all fields, with their names as received.
    pub fn fields(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.fields
            .iter()
            .map(|(name, value)| (self.slice(*name), self.slice(*value)))
    }

    /// Returns path and query, with the path as in [`RequestHead::path`].
    #[must_use]
    pub fn target(&self) -> &str {
        self.line.get(self.target_at..).unwrap_or_default()
    }

    fn slice(&self, span: Span) -> &[u8] {
        self.bytes
            .get(usize::from(span.from)..usize::from(span.to))
            .unwrap_or_default()
    }

    /// Returns the framing of the body.
    #[must_use]
    pub fn framing(&self) -> Framing {
        self.framing
    }

    pub(super) fn keep_alive(&self) -> bool {
        self.keep_alive
    }

    pub(super) fn expects_continue(&self) -> bool {
        self.expect_continue
    }

    pub(super) fn is_http11(&self) -> bool {
        self.http11
    }

    pub(crate) fn is_head(&self) -> bool {
        self.received_method() == "HEAD"
    }

    fn has_token(&self, name: &str, token: &str) -> bool {
        self.headers(name)
            .flat_map(|value| value.split(|&b| b == b','))
            .any(|part| part.trim_ascii().eq_ignore_ascii_case(token.as_bytes()))
    }

    /// Checks that there is exactly one valid `Host` (RFC 9112 §3.2). HTTP/1.0 does not require one.
    fn check_host(&self) -> Result<(), Error> {
        let mut hosts = self.headers("host");
        match (hosts.next(), hosts.next()) {
            (Some(host), None) if request_target::is_authority(host) => Ok(()),
            (Some(_), None) => Err(bad_request("the Host field is malformed")),
            (None, _) if !self.http11 => Ok(()),
            _ => Err(bad_request("exactly one Host field is required")),
        }
    }

    /// Returns the framing of the body.
    ///
    /// Refuses two lengths, since a proxy may have used the other one: that allows request smuggling (RFC 9112 §6).
    fn read_framing(&self) -> Result<Framing, Error> {
        let coding = self.headers("transfer-encoding").count();
        let mut lengths = self.headers("content-length");
        let length = lengths.next();
        if lengths.next().is_some() || (coding > 0 && length.is_some()) || coding > 1 {
            return Err(bad_request("the length of the body is given more than once"));
        }
        if let Some(value) = self.header("transfer-encoding") {
            let plain = value.trim_ascii().eq_ignore_ascii_case(b"chunked") && self.http11;
            return if plain {
                Ok(Framing::Chunked)
            } else {
                Err(bad_request("the transfer coding is not supported; use chunked"))
            };
        }
        let Some(length) = length else {
            return Ok(Framing::None);
        };
        let digits = std::str::from_utf8(length)
            .ok()
            .filter(|text| text.bytes().all(|b| b.is_ascii_digit()));
        let length = digits
            .and_then(|text| text.parse().ok())
            .ok_or_else(|| bad_request("Content-Length is not a number of bytes"))?;
        Ok(Framing::Length(length))
    }
}

/// Parses a head at the front of `bytes` and returns it with its length, or `None` if it is incomplete.
///
/// Accepts empty lines before the head, and includes them in the length.
///
/// # Errors
///
/// Fails if the head violates RFC 9112, if intermediaries may interpret it differently, or if it exceeds
/// [`HEAD_MAX_BYTES`], [`HEADER_MAX_COUNT`] or [`TARGET_MAX_BYTES`]. The connection must then be closed.
pub fn parse(bytes: &[u8]) -> Result<Option<(RequestHead, usize)>, Error> {
    let mut fields = [const { MaybeUninit::uninit() }; HEADER_MAX_COUNT];
    let mut request = httparse::Request::new(&mut []);
    let consumed = match request.parse_with_uninit_headers(bytes, &mut fields) {
        Ok(httparse::Status::Complete(consumed)) => consumed,
        Ok(httparse::Status::Partial) if bytes.len() < HEAD_MAX_BYTES => return Ok(None),
        Ok(httparse::Status::Partial) if request.version.is_none() => return Err(uri_too_long()),
        Ok(httparse::Status::Partial) => return Err(head_too_long()),
        Err(httparse::Error::TooManyHeaders) => {
            return Err(Error::HeadTooLarge(format!(
                "there are more than {HEADER_MAX_COUNT} fields"
            )));
        }
        Err(error) => {
            return Err(Error::BadRequest(format!(
                "the request head is malformed: {error}"
            )));
        }
    };
    if has_bare_line_feed(bytes.get(..consumed).unwrap_or_default()) {
        return Err(bad_request("a line of the request head ends without CR"));
    }
    let target = request.path.unwrap_or_default();
    if target.len() > TARGET_MAX_BYTES {
        return Err(uri_too_long());
    }
    if consumed > HEAD_MAX_BYTES {
        return Err(head_too_long());
    }
    let whole = bytes.get(..consumed).unwrap_or_default();
    let span = |part: &[u8]| Span::of(part, whole);
    let method = request.method.unwrap_or_default();
    let normalized = request_target::normalize(method, target)?;
    let target = normalized.as_deref().unwrap_or(target);
    let mut head = RequestHead {
        line: [method, target].concat(),
        target_at: method.len(),
        path_end: method.len() + target.find('?').unwrap_or(target.len()),
        overriding_method: None,
        fields: request
            .headers
            .iter()
            .map(|field| (span(field.name.as_bytes()), span(field.value)))
            .collect(),
        bytes: whole.into(),
        http11: request.version == Some(1),
        framing: Framing::None,
        keep_alive: false,
        expect_continue: false,
    };
    head.check_host()?;
    head.overriding_method = head.read_overriding_method();
    head.framing = head.read_framing()?;
    let close = head.has_token("connection", "close");
    head.keep_alive = !close && (head.http11 || head.has_token("connection", "keep-alive"));
    head.expect_continue = head.http11 && head.has_token("expect", "100-continue");
    Ok(Some((head, consumed)))
}

/// Returns true if a line ends without CR.
///
/// RFC 9112 §2.2 lets a recipient accept such lines, but proxies interpret them differently.
fn has_bare_line_feed(head: &[u8]) -> bool {
    memchr::memchr_iter(b'\n', head).any(|at| at == 0 || head.get(at - 1) != Some(&b'\r'))
}

/// Decoder for the framing of a chunked body (RFC 9112 §7.1).
#[derive(Debug, Default)]
pub struct Chunks {
    state: ChunkState,
    trailer_bytes: usize,
}

#[derive(Debug, Default)]
enum ChunkState {
    #[default]
    Size,
    Data(u64),
    DataEnd,
    Trailers,
}

/// Kind and length of the bytes at the front of the input.
#[derive(Debug, PartialEq, Eq)]
pub enum ChunkStep {
    /// Framing, which the caller drops.
    Skip(usize),
    /// Payload of at least one byte.
    Data(usize),
    /// End of the framing, which the caller drops. The body is complete.
    End(usize),
    /// The input is too short to decide.
    Need,
}

impl Chunks {
    /// Classifies the front of `input`, which must begin after the bytes of the previous step.
    ///
    /// Must not be called after [`ChunkStep::End`].
    ///
    /// # Errors
    ///
    /// Fails if the framing is malformed. The rest of the body cannot be read then.
    pub fn step(&mut self, input: &[u8]) -> Result<ChunkStep, Error> {
        match &mut self.state {
            ChunkState::Data(left) => {
                let n = usize::try_from(*left).unwrap_or(usize::MAX).min(input.len());
                *left -= n as u64;
                if *left == 0 {
                    self.state = ChunkState::DataEnd;
                }
                Ok(if n == 0 {
                    ChunkStep::Need
                } else {
                    ChunkStep::Data(n)
                })
            }
            ChunkState::DataEnd => match input {
                [b'\r', b'\n', ..] => {
                    self.state = ChunkState::Size;
                    Ok(ChunkStep::Skip(2))
                }
                [] | [b'\r'] => Ok(ChunkStep::Need),
                _ => Err(bad_request("a chunk is longer than its announced size")),
            },
            ChunkState::Size => {
                let Some(line) = line(input)? else {
                    return Ok(ChunkStep::Need);
                };
                self.state = match size(line)? {
                    0 => ChunkState::Trailers,
                    size => ChunkState::Data(size),
                };
                Ok(ChunkStep::Skip(line.len() + 2))
            }
            ChunkState::Trailers => {
                let Some(line) = line(input)? else {
                    return Ok(ChunkStep::Need);
                };
                self.trailer_bytes += line.len() + 2;
                if self.trailer_bytes > TRAILERS_MAX_BYTES {
                    return Err(bad_request("the trailers are too long"));
                }
                Ok(if line.is_empty() {
                    ChunkStep::End(2)
                } else {
                    ChunkStep::Skip(line.len() + 2)
                })
            }
        }
    }
}

/// Returns the first line without its CR LF, or `None` if it is incomplete.
///
/// Refuses a bare LF and control characters, since some parsers end a line at a CR.
fn line(input: &[u8]) -> Result<Option<&[u8]>, Error> {
    match memchr::memchr(b'\n', input) {
        None if input.len() > CHUNK_LINE_MAX_BYTES => Err(bad_request("a line of chunk framing is too long")),
        None => Ok(None),
        Some(at) if at > CHUNK_LINE_MAX_BYTES => Err(bad_request("a line of chunk framing is too long")),
        Some(at) => {
            let line = input.get(..at).and_then(|line| line.strip_suffix(b"\r"));
            let line = line.ok_or_else(|| bad_request("a line of chunk framing ends without CR"))?;
            if line.iter().any(|byte| byte.is_ascii_control() && *byte != b'\t') {
                return Err(bad_request("a line of chunk framing holds a control character"));
            }
            Ok(Some(line))
        }
    }
}

/// Parses a chunk size and ignores extensions. Only an extension may have white space before it.
fn size(line: &[u8]) -> Result<u64, Error> {
    let (digits, extended) = match memchr::memchr(b';', line) {
        Some(at) => (line.get(..at).unwrap_or_default(), true),
        None => (line, false),
    };
    let is_blank = |byte: &u8| extended && matches!(byte, b' ' | b'\t');
    let blanks = digits.iter().rev().take_while(|byte| is_blank(byte)).count();
    let digits = digits.get(..digits.len() - blanks).unwrap_or_default();
    let valid = (1..=16).contains(&digits.len()) && digits.iter().all(u8::is_ascii_hexdigit);
    let text = std::str::from_utf8(digits).ok().filter(|_| valid);
    text.and_then(|text| u64::from_str_radix(text, 16).ok())
        .ok_or_else(|| bad_request("a chunk size is not a hexadecimal number"))
}

/// Writes the line with the size of a chunk.
pub(super) fn chunk_size(out: &mut Vec<u8>, len: u64) {
    out.extend_from_slice(format!("{len:x}\r\n").as_bytes());
}

/// Room for the fields of most responses.
const FIELDS_BYTES: usize = 512;

/// Status and fields of a response. `Date`, `Connection` and the framing are added when it is sent.
#[derive(Debug)]
pub struct ResponseHead {
    status: u16,
    fields: Vec<u8>,
}

impl ResponseHead {
    /// Returns the status.
    #[must_use]
    pub fn status(&self) -> u16 {
        self.status
    }

    /// Creates a head without fields.
    #[must_use]
    pub fn new(status: u16) -> Self {
        Self {
            status,
            fields: Vec::with_capacity(FIELDS_BYTES),
        }
    }

    /// Adds all fields of another head.
    #[must_use]
    pub(crate) fn with_fields_of(mut self, other: &Self) -> Self {
        self.fields.extend_from_slice(&other.fields);
        self
    }

    /// Adds a field. Ignores a value with a line break, which would inject another field.
    #[must_use]
    pub fn field(mut self, name: &str, value: &str) -> Self {
        if !value.bytes().any(|b| matches!(b, b'\r' | b'\n' | 0)) {
            for part in [name, ": ", value, "\r\n"] {
                self.fields.extend_from_slice(part.as_bytes());
            }
        }
        self
    }

    /// Returns true if a response with this status never has a body (RFC 9110 §6.4.1).
    pub(super) fn has_no_body(&self) -> bool {
        matches!(self.status, 100..=199 | 204 | 304)
    }

    pub(super) fn write(
        &self,
        out: &mut Vec<u8>,
        length: BodyLength,
        keep: bool,
        http11: bool,
        request_id: RequestId,
    ) {
        let mut number = itoa::Buffer::new();
        out.extend_from_slice(b"HTTP/1.1 ");
        out.extend_from_slice(number.format(self.status).as_bytes());
        out.push(b' ');
        out.extend_from_slice(crate::problem::reason(self.status).as_bytes());
        out.extend_from_slice(b"\r\n");
        out.extend_from_slice(&self.fields);
        if let BodyLength::Exact(len) = length
            && !matches!(self.status, 100..=199 | 204)
        {
            out.extend_from_slice(b"Content-Length: ");
            out.extend_from_slice(number.format(len).as_bytes());
            out.extend_from_slice(b"\r\n");
        }
        if length == BodyLength::Chunked && http11 && !self.has_no_body() {
            out.extend_from_slice(b"Transfer-Encoding: chunked\r\n");
        }
        let connection: &[u8] = match (keep, http11) {
            (true, true) => b"",
            (true, false) => b"Connection: keep-alive\r\n",
            (false, _) => b"Connection: close\r\n",
        };
        out.extend_from_slice(connection);
        out.extend_from_slice(b"Request-Id: ");
        request_id.append_to(out);
        out.extend_from_slice(b"\r\n");
        write_date(out);
        out.extend_from_slice(b"\r\n");
    }
}

thread_local! {
    /// Unix seconds of the last `Date` field, and the field.
    static DATE: RefCell<(u64, String)> = const { RefCell::new((0, String::new())) };
}

/// Writes the `Date` field, which is formatted once per second.
fn write_date(out: &mut Vec<u8>) {
    DATE.with_borrow_mut(|(made_s, field)| {
        let now_s = clock::now_s();
        if *made_s != now_s || field.is_empty() {
            *made_s = now_s;
            *field = format!("Date: {}\r\n", http_date(now_s));
        }
        out.extend_from_slice(field.as_bytes());
    });
}

fn uri_too_long() -> Error {
    Error::UriTooLong {
        limit_bytes: TARGET_MAX_BYTES,
    }
}

fn head_too_long() -> Error {
    Error::HeadTooLarge(format!("the request head is longer than {HEAD_MAX_BYTES} bytes"))
}

pub(super) fn bad_request(detail: &str) -> Error {
    Error::BadRequest(detail.to_owned())
}
