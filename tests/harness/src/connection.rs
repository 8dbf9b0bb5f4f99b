//! HTTP connection that sends bytes unchanged, and its responses.

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::Value;

use crate::contract::check_response;
use crate::watchdog;
use crate::wire::Wire;

/// Longer request lines are not recognized, so that the search in large bodies is short.
const REQUEST_LINE_MAX_BYTES: usize = 16 << 10;
/// Timeout of each read and write of a socket.
const SOCKET_TIMEOUT: Duration = Duration::from_secs(60);

/// Connects to a port of 127.0.0.1. Reads and writes have a timeout.
#[track_caller]
pub fn connect(port: u16) -> TcpStream {
    with_timeouts(TcpStream::connect(("127.0.0.1", port)).unwrap())
}

/// Sets the timeouts of reads and writes.
pub fn with_timeouts(stream: TcpStream) -> TcpStream {
    watchdog::watch();
    stream.set_read_timeout(Some(SOCKET_TIMEOUT)).unwrap();
    stream.set_write_timeout(Some(SOCKET_TIMEOUT)).unwrap();
    stream
}

/// Connection that can be reused for several requests.
pub struct Connection {
    reader: BufReader<Wire>,
    /// Methods and paths of the requests without a response.
    requests: VecDeque<(String, String)>,
}

impl Connection {
    /// Creates a client for an open stream.
    pub fn new(wire: Wire) -> Self {
        Self {
            reader: BufReader::new(wire),
            requests: VecDeque::new(),
        }
    }

    /// Sends bytes: a request or a part of one.
    pub fn send(&mut self, bytes: &[u8]) {
        self.requests.extend(parse_request_line(bytes));
        // The server may have closed the connection. The test then checks its response.
        let _ = self.reader.get_mut().write_all(bytes);
    }

    /// Replaces the keys of the connection, see [`Wire::update_keys`].
    pub fn update_keys(&mut self) {
        self.reader.get_mut().update_keys();
    }

    /// Sends a head with `Expect: 100-continue`, and waits until the server reads the body.
    ///
    /// Otherwise a later request on another connection could overtake this one.
    #[track_caller]
    pub fn begin(&mut self, head: &[u8]) {
        self.send(head);
        assert_eq!(self.read_line(), "HTTP/1.1 100 Continue");
        assert_eq!(self.read_line(), "");
    }

    /// Reads a line of a response that the test checks itself.
    pub fn line(&mut self) -> String {
        self.requests.clear();
        self.read_line()
    }

    fn read_line(&mut self) -> String {
        let mut line = String::new();
        self.reader.read_line(&mut line).unwrap();
        line.trim_end().to_owned()
    }

    /// Reads the next response, and compares it with the OpenAPI document.
    ///
    /// `method` is that of the request, since a HEAD has no body.
    #[track_caller]
    pub fn reply(&mut self, method: &str) -> Response {
        let reply = self.read_reply(method);
        if let Some((sent, path)) = self.requests.pop_front()
            && sent == method
        {
            check_response(method, &path, &reply);
        }
        reply
    }

    /// Reads the head of the next response, and leaves its body to [`Read`].
    ///
    /// Returns `None` if the server has closed the connection.
    pub fn head(&mut self) -> Option<Response> {
        self.requests.clear();
        let filled = self.reader.fill_buf();
        assert!(
            !filled.as_ref().is_err_and(is_timeout),
            "the server neither responds nor closes"
        );
        let is_open = filled.is_ok_and(|bytes| !bytes.is_empty());
        is_open.then(|| self.read_head())
    }

    /// Returns true, without waiting, if the server has responded or closed a connection without TLS.
    pub fn has_input(&self) -> bool {
        let Wire::Plain(stream) = self.reader.get_ref() else {
            panic!("not plain")
        };
        stream.set_nonblocking(true).unwrap();
        let peeked = stream.peek(&mut [0]);
        stream.set_nonblocking(false).unwrap();
        let is_silent = peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
        !is_silent || !self.reader.buffer().is_empty()
    }

    fn read_head(&mut self) -> Response {
        let status_line = self.read_line();
        let status = status_line
            .split(' ')
            .nth(1)
            .unwrap_or_else(|| panic!("{status_line:?}"))
            .parse()
            .unwrap();
        let mut fields = Vec::new();
        loop {
            let line = self.read_line();
            if line.is_empty() {
                break;
            }
            let (name, value) = line.split_once(": ").unwrap_or_else(|| panic!("{line:?}"));
            fields.push((name.to_ascii_lowercase(), value.to_owned()));
        }
        Response {
            status,
            fields,
            body: Vec::new(),
        }
    }

    fn read_reply(&mut self, method: &str) -> Response {
        let mut reply = self.read_head();
        if method == "HEAD" || matches!(reply.status, 204 | 304) {
            return reply;
        }
        if reply.field("transfer-encoding") == Some("chunked") {
            loop {
                let size = usize::from_str_radix(&self.read_line(), 16).unwrap();
                let mut chunk = vec![0; size + 2];
                self.reader.read_exact(&mut chunk).unwrap();
                assert!(chunk.ends_with(b"\r\n"));
                chunk.truncate(size);
                if size == 0 {
                    return reply;
                }
                reply.body.extend_from_slice(&chunk);
            }
        }
        let length = reply.field("content-length").unwrap().parse().unwrap();
        reply.body = vec![0; length];
        self.reader.read_exact(&mut reply.body).unwrap();
        reply
    }

    /// Returns true if the server has closed the connection.
    pub fn is_closed(&mut self) -> bool {
        is_at_end(&mut self.reader)
    }
}

/// Waits for the next byte, and returns true if the connection ends instead. A timeout is no end.
pub fn is_at_end(reader: &mut impl Read) -> bool {
    match reader.read(&mut [0]) {
        Ok(count) => count == 0,
        Err(error) => !is_timeout(&error),
    }
}

/// Returns all bytes until the peer closes or resets the connection.
///
/// Panics if it stays open and silent.
#[track_caller]
pub fn read_until_closed(reader: &mut impl Read) -> Vec<u8> {
    let mut bytes = Vec::new();
    let is_open = reader
        .read_to_end(&mut bytes)
        .is_err_and(|error| is_timeout(&error));
    assert!(
        !is_open,
        "the connection is still open after {} bytes",
        bytes.len()
    );
    bytes
}

/// Returns true if a read or write has run into the timeout of its socket.
pub(crate) fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)
}

impl Read for Connection {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.reader.read(out)
    }
}

/// Returns method and path if a request begins with these bytes.
fn parse_request_line(bytes: &[u8]) -> Option<(String, String)> {
    let start = &bytes[..bytes.len().min(REQUEST_LINE_MAX_BYTES)];
    let line = start.split(|byte| *byte == b'\r').next()?;
    let mut words = std::str::from_utf8(line).ok()?.split(' ');
    let (method, target) = (words.next()?, words.next()?);
    let path = target.split('?').next()?;
    let is_request = words.next()?.starts_with("HTTP/1.");
    is_request.then(|| (method.to_owned(), path.to_owned()))
}

/// HTTP response.
#[derive(Debug)]
pub struct Response {
    /// Status code.
    pub status: u16,
    /// Header fields, with names in lower case.
    pub fields: Vec<(String, String)>,
    /// Body without its transfer coding.
    pub body: Vec<u8>,
}

impl Response {
    /// Returns a header field, given by its name in lower case.
    pub fn field(&self, name: &str) -> Option<&str> {
        self.fields
            .iter()
            .find(|(known, _)| known == name)
            .map(|(_, value)| value.as_str())
    }

    /// Returns the body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Parses the body as JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {}", self.text()))
    }

    /// Asserts that the response is a problem document with this status.
    pub fn is_problem(&self, status: u16) {
        assert_eq!(self.status, status, "{}", self.text());
        assert_eq!(self.field("content-type"), Some("application/problem+json"));
        let problem = self.json();
        assert_eq!(problem["status"], status);
        assert_eq!(problem["rslt"], "ERROR");
        assert!(
            problem["detail"]
                .as_str()
                .is_some_and(|detail| !detail.is_empty())
        );
    }
}
