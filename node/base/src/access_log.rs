//! Access log: a line for each request, login, transfer and change, with the same fields for all.
//!
//! A line is written when the outcome is known. Each thread buffers its lines, and the log thread writes all
//! buffers 100 ms after the first line. If standard error blocks that thread, the buffers grow to a limit,
//! and further lines are dropped: a log must never delay a client. `filegrid_log_lines_dropped_total` counts
//! them.

mod failures;
mod transfers;

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::fmt::{self, Display};
use std::io::Write as _;
use std::net::IpAddr;
use std::num::ParseIntError;
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use filegrid_common::safe_text::{escape_json, hide_secrets};
use filegrid_common::{calendar, threads};
use filegrid_tree::AssociationId;
use parking_lot::Mutex;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use uuid::Uuid;

use crate::clock;
use crate::error::Error;
use crate::limits::{ACCESS_LOG_PENDING_MAX_BYTES, ACCESS_LOG_TEXT_MAX_BYTES};
use crate::metrics::{self, ClientProtocol};

pub use self::failures::{RecentFailure, recent_failures};
pub use self::transfers::Transfer;

/// Time for which lines are collected before they are written together.
const COLLECT_TIME: Duration = Duration::from_millis(100);
/// Capacity that a buffer keeps after its lines were written.
const BUFFER_KEPT_BYTES: usize = 64 << 10;
/// Target by which `FILEGRID_LOG` selects these lines, for example `info,access=off`.
pub(crate) const TARGET: &str = "access";

/// Format of the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Format {
    /// Lines for people: `name=value`.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// ID of a request, in the log and in the response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId(u64);

impl RequestId {
    /// Returns the number that the ID shows in hexadecimal.
    #[must_use]
    pub fn number(self) -> u64 {
        self.0
    }

    /// Creates an ID that is unique in the cluster with high probability.
    #[must_use]
    pub fn new() -> Self {
        thread_local!(static NEXT: Cell<u64> = Cell::new(Uuid::new_v4().as_u64_pair().0));
        // An odd step visits all 64-bit values before one repeats.
        NEXT.with(|next| Self(next.replace(next.get().wrapping_add(0x9e37_79b9_7f4a_7c15))))
    }

    /// Appends the ID as [`Display`] shows it.
    pub fn append_to(self, text: &mut Vec<u8>) {
        let digits = (0..16_u32).rev().map(|place| (self.0 >> (4 * place)) as u8 & 15);
        text.extend(digits.map(|digit| {
            if digit < 10 {
                b'0' + digit
            } else {
                b'a' - 10 + digit
            }
        }));
    }
}

impl Default for RequestId {
    fn default() -> Self {
        Self::new()
    }
}

impl Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for RequestId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        u64::from_str_radix(text, 16).map(Self)
    }
}

impl Serialize for RequestId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for RequestId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = <&str>::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

/// One line of the access log. Texts of clients lose their secrets, and are cut and escaped.
#[derive(Debug, Clone, Copy)]
pub struct Entry<'a> {
    /// ID of the request; for FTP and SFTP the ID of the session.
    pub request_id: RequestId,
    /// Protocol that the client speaks.
    pub protocol: ClientProtocol,
    /// Operation: `login`, `upload`, `download`, `list`, `mkdir`, `move`, `delete`, …
    ///
    /// The names are the same for all protocols.
    pub operation: &'a str,
    /// Key of the association, if it is known.
    pub association: Option<AssociationId>,
    /// AccessKey of an API user, or name of an account; for a failed login the name that the client sent.
    pub user: &'a str,
    /// Address of the client, behind trusted proxies too.
    pub client: IpAddr,
    /// Path in the tree of the association, from its root; empty if the operation has none.
    pub path: &'a str,
    /// New path of a moved file or directory; empty for other operations.
    pub to: &'a str,
    /// Number of further paths in the same request, besides `path`.
    pub more: usize,
    /// Number of transferred bytes of files.
    pub bytes: u64,
    /// Time at which the operation began.
    pub started: Instant,
    /// Status of an HTTP response, or code of an FTP reply; `None` if there was none.
    pub status: Option<u16>,
    /// Reason of the failure, at least as detailed as the client sees it; `None` for success.
    pub failure: Option<&'a str>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Json<'a> {
    timestamp: Now,
    level: &'static str,
    target: &'static str,
    request_id: RequestId,
    protocol: &'static str,
    operation: &'a str,
    association: Option<AssociationId>,
    user: &'a str,
    client: IpAddr,
    path: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    to: &'a str,
    #[serde(skip_serializing_if = "is_zero")]
    more: usize,
    bytes: u64,
    duration_ms: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<u16>,
    result: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
fn is_zero(number: &usize) -> bool {
    *number == 0
}

/// Current time in the format of the other log lines.
struct Now;

impl Display for Now {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        calendar::rfc3339_us(clock::now_us()).fmt(f)
    }
}

impl Serialize for Now {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl Entry<'_> {
    /// Logs the operation, unless `FILEGRID_LOG` excludes [`TARGET`].
    ///
    /// The operator's API lists recent failures in any case.
    pub fn write(&self) {
        let (user, path, to) = (shown(self.user), shown(self.path), shown(self.to));
        let failure = self.failure.map(shown);
        let entry = Entry {
            user: &user,
            path: &path,
            to: &to,
            failure: failure.as_deref(),
            ..*self
        };
        if let Some(reason) = entry.failure {
            failures::keep(&entry, reason);
        }
        if let Some(writer) = WRITER.get().filter(|writer| writer.is_enabled) {
            writer.append(|line| match writer.format {
                Format::Text => entry.write_text(line, clock::now_us(), self.duration()),
                Format::Json => entry.write_json(line, self.duration()),
            });
        }
    }

    fn duration(&self) -> Duration {
        clock::monotonic().duration_since(self.started)
    }

    /// Writes a line of text. Clients cannot add lines or fields, since their texts are escaped.
    ///
    /// Each request has a line, and the macros for formatting would take most of its time.
    fn write_text(&self, line: &mut Vec<u8>, time_us: u64, duration: Duration) -> std::io::Result<()> {
        let mut number = itoa::Buffer::new();
        push_time(line, time_us);
        push(line, ["  INFO ", TARGET, ": "]);
        let (protocol, operation) = (self.protocol.name(), self.operation);
        push(
            line,
            ["protocol=\"", protocol, "\" operation=\"", operation, "\""],
        );
        if let Some(association) = self.association {
            push(line, [" association=", association.encode(&mut [0; 36])]);
        }
        push(line, [" user="]);
        push_quoted(line, self.user)?;
        match self.client {
            IpAddr::V4(address) => {
                for (before, octet) in [" client=", ".", ".", "."].into_iter().zip(address.octets()) {
                    push(line, [before, number.format(octet)]);
                }
            }
            IpAddr::V6(address) => write!(line, " client={address}")?,
        }
        push(line, [" path="]);
        push_quoted(line, self.path)?;
        if !self.to.is_empty() {
            push(line, [" to="]);
            push_quoted(line, self.to)?;
        }
        if self.more > 0 {
            push(line, [" more=", number.format(self.more)]);
        }
        push(line, [" bytes=", number.format(self.bytes)]);
        let tenths_ms = u64::try_from((duration.as_micros() + 50) / 100).unwrap_or(u64::MAX);
        push(line, [" ms=", number.format(tenths_ms / 10)]);
        push(line, [".", number.format(tenths_ms % 10)]);
        if let Some(status) = self.status {
            push(line, [" status=", number.format(status)]);
        }
        push(line, [" result=\"", self.result(), "\""]);
        if let Some(reason) = self.failure {
            push(line, [" reason="]);
            push_quoted(line, reason)?;
        }
        push(line, [" request="]);
        self.request_id.append_to(line);
        line.push(b'\n');
        Ok(())
    }

    fn write_json(&self, line: &mut Vec<u8>, duration: Duration) -> std::io::Result<()> {
        let json = Json {
            timestamp: Now,
            level: "INFO",
            target: TARGET,
            request_id: self.request_id,
            protocol: self.protocol.name(),
            operation: self.operation,
            association: self.association,
            user: self.user,
            client: self.client,
            path: self.path,
            to: self.to,
            more: self.more,
            bytes: self.bytes,
            duration_ms: (duration.as_secs_f64() * 10_000.0).round() / 10.0,
            status: self.status,
            result: self.result(),
            reason: self.failure,
        };
        let texts = [self.user, self.path, self.to, self.failure.unwrap_or_default()];
        if !texts.into_iter().all(is_plain) {
            return writeln!(line, "{}", escape_json(&serde_json::to_string(&json)?));
        }
        serde_json::to_writer(&mut *line, &json)?;
        writeln!(line)
    }

    fn result(&self) -> &'static str {
        if self.failure.is_some() { "failed" } else { "ok" }
    }
}

/// Appends texts to a line.
#[inline]
fn push<const N: usize>(line: &mut Vec<u8>, texts: [&str; N]) {
    for text in texts {
        line.extend_from_slice(text.as_bytes());
    }
}

/// Appends a time in Unix microseconds as [`Now`] shows it. Formats each second only once.
fn push_time(line: &mut Vec<u8>, time_us: u64) {
    const SECOND_US: u64 = 1_000_000;
    thread_local!(static LAST: RefCell<(Option<u64>, String)> = RefCell::default());
    LAST.with_borrow_mut(|(second, text)| {
        if second.replace(time_us / SECOND_US) != *second {
            *text = calendar::rfc3339_us(time_us).to_string();
            text.truncate(text.len().saturating_sub("123456Z".len()));
        }
        // The leading 1 keeps the zeros after it.
        let mut number = itoa::Buffer::new();
        let fraction = number.format(SECOND_US + time_us % SECOND_US).get(1..);
        push(line, [text, fraction.unwrap_or_default(), "Z"]);
    });
}

/// Appends a text of a client in quotes, and escapes it if necessary.
fn push_quoted(line: &mut Vec<u8>, text: &str) -> std::io::Result<()> {
    if !is_plain(text) {
        return write!(line, "{text:?}");
    }
    push(line, ["\"", text, "\""]);
    Ok(())
}

/// Returns true for a text that no format has to escape.
fn is_plain(text: &str) -> bool {
    // Without an early exit, the compiler checks many bytes at once.
    let is_plain = |byte| (b' '..=b'~').contains(&byte) & (byte != b'"') & (byte != b'\\');
    text.bytes().fold(true, |all, byte| all & is_plain(byte))
}

/// Cuts a text of a client to `ACCESS_LOG_TEXT_MAX_BYTES`, and hides its secrets.
fn shown(text: &str) -> Cow<'_, str> {
    let end = text.floor_char_boundary(ACCESS_LOG_TEXT_MAX_BYTES);
    hide_secrets(text.get(..end).unwrap_or_default())
}

/// Logs or counts an error that the operator must know of. Call this when the client gets its reply.
pub fn report_error(error: &Error, request: RequestId) {
    match error.plain() {
        // Clients do not see the details of these errors, so the log must have them.
        Error::Damaged(_) | Error::Disk(_) | Error::Internal(_) => {
            tracing::error!(error = error.to_string(), %request, "request failed");
        }
        Error::StorageFull => metrics::note_refusal_for_space(),
        Error::QuotaExceeded(_) => metrics::mine().refused_for_quota.add(1),
        _ => {}
    }
}

static WRITER: OnceLock<LogWriter> = OnceLock::new();

/// Buffer with the unwritten lines of one thread.
type Pending = Arc<Mutex<Vec<u8>>>;

struct LogWriter {
    format: Format,
    /// False if `FILEGRID_LOG` excludes [`TARGET`].
    is_enabled: bool,
    /// True if transfers have a second line, see [`Transfer`].
    has_transfers: bool,
    thread: Thread,
    /// True from waking the log thread until it begins to write.
    is_awake: AtomicBool,
    pending: Mutex<Vec<Pending>>,
}

/// Starts the thread that writes to standard error. Entries before the first call are lost.
///
/// `FILEGRID_LOG` must have been read before.
///
/// Further calls have no effect.
///
/// # Errors
///
/// If the thread cannot be started.
pub fn start(format: Format) -> std::io::Result<()> {
    let thread = threads::spawn("access-log", run)?;
    let is_enabled = tracing::enabled!(target: TARGET, tracing::Level::INFO);
    let _ = WRITER.set(LogWriter {
        format,
        is_enabled,
        has_transfers: transfers::is_enabled(format, is_enabled),
        thread: thread.thread().clone(),
        is_awake: AtomicBool::new(false),
        pending: Mutex::default(),
    });
    Ok(())
}

/// Writes all buffered lines. Call this before the process ends.
pub fn flush() {
    if let Some(writer) = WRITER.get() {
        writer.write_pending(&mut Vec::new());
    }
}

fn run() {
    let mut spare = Vec::new();
    loop {
        thread::park_timeout(Duration::from_secs(1));
        let Some(writer) = WRITER.get() else { continue };
        if writer.is_awake.load(Ordering::Acquire) {
            #[allow(clippy::disallowed_methods, reason = "this thread is no shard")]
            thread::sleep(COLLECT_TIME);
            writer.is_awake.store(false, Ordering::Release);
            writer.write_pending(&mut spare);
        }
    }
}

impl LogWriter {
    /// Appends a line to the buffer of the current thread, or drops it if the buffer is full.
    fn append(&self, write: impl FnOnce(&mut Vec<u8>) -> std::io::Result<()>) {
        thread_local!(static MINE: Pending = LogWriter::register());
        MINE.with(|mine| {
            let mut pending = mine.lock();
            let before = pending.len();
            if write(&mut pending).is_err() || pending.len() > ACCESS_LOG_PENDING_MAX_BYTES {
                pending.truncate(before);
                metrics::mine().log_lines_dropped.add(1);
            }
        });
        if !self.is_awake.load(Ordering::Relaxed) && !self.is_awake.swap(true, Ordering::AcqRel) {
            self.thread.unpark();
        }
    }

    /// Creates the buffer of the current thread.
    fn register() -> Pending {
        let mine = Pending::default();
        if let Some(writer) = WRITER.get() {
            let mut all = writer.pending.lock();
            all.push(Arc::clone(&mine));
        }
        mine
    }

    /// Writes the buffers of all threads.
    ///
    /// Each buffer is swapped with `spare`, which is empty, so that its thread need not wait for standard
    /// error.
    fn write_pending(&self, spare: &mut Vec<u8>) {
        let mut all = self.pending.lock();
        let waiting = all.clone();
        // Two references belong to this function. The thread has a third one, unless it has ended.
        all.retain(|pending| Arc::strong_count(pending) > 2);
        drop(all);
        for pending in waiting {
            let mut lines = pending.lock();
            std::mem::swap(&mut *lines, spare);
            drop(lines);
            // If standard error is closed, there is no place left to report it.
            let _ = std::io::stderr().lock().write_all(spare);
            spare.clear();
            spare.shrink_to(BUFFER_KEPT_BYTES);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn entry() -> Entry<'static> {
        Entry {
            request_id: RequestId(0xab),
            protocol: ClientProtocol::Ftp,
            operation: "move",
            association: Some(AssociationId::from_bytes([1; 16])),
            user: "anna",
            client: IpAddr::from([127, 0, 0, 1]),
            path: "/in/a\nb\"c",
            to: "/d",
            more: 2,
            bytes: 5,
            started: clock::monotonic(),
            status: Some(550),
            failure: Some("the disk is full"),
        }
    }

    #[test]
    fn text_of_clients_stays_in_its_field() {
        let mut line = Vec::new();
        entry()
            .write_text(&mut line, 1_000_042, Duration::from_micros(1500))
            .unwrap();
        assert_eq!(
            String::from_utf8(line).unwrap(),
            "1970-01-01T00:00:01.000042Z  INFO access: protocol=\"FTP\" operation=\"move\" \
             association=01010101-0101-0101-0101-010101010101 user=\"anna\" client=127.0.0.1 path=\"/in/a\\nb\\\"c\" \
             to=\"/d\" more=2 bytes=5 ms=1.5 status=550 result=\"failed\" reason=\"the disk is full\" \
             request=00000000000000ab\n"
        );
    }

    #[test]
    fn times_are_those_of_other_lines() {
        for time_us in [
            0,
            7,
            999_999,
            1_000_000,
            1_798_308_570_123_456,
            1_798_308_570_000_000,
            5,
        ] {
            let mut line = Vec::new();
            push_time(&mut line, time_us);
            assert_eq!(line, calendar::rfc3339_us(time_us).to_string().as_bytes());
        }
    }

    #[test]
    fn json_has_the_same_fields() {
        let mut line = Vec::new();
        let entry = Entry {
            to: "",
            more: 0,
            failure: None,
            ..entry()
        };
        entry.write_json(&mut line, Duration::from_micros(1500)).unwrap();
        let json: serde_json::Value = serde_json::from_slice(&line).unwrap();
        assert_eq!(json["path"], "/in/a\nb\"c");
        assert_eq!(json["durationMs"], 1.5);
        assert_eq!(json["requestId"], "00000000000000ab");
        assert_eq!(json["result"], "ok");
        assert!(json["timestamp"].as_str().unwrap().starts_with("20"));
        for absent in ["to", "more", "reason"] {
            assert_eq!(json.get(absent), None, "{absent}");
        }
    }

    #[test]
    fn long_texts_are_cut_between_characters() {
        let text = "ü".repeat(ACCESS_LOG_TEXT_MAX_BYTES);
        assert_eq!(shown(&text).len(), ACCESS_LOG_TEXT_MAX_BYTES);
        assert_eq!(shown(&format!("a{text}")).len(), ACCESS_LOG_TEXT_MAX_BYTES - 1);
        assert_eq!(shown("a"), "a");
    }

    #[test]
    fn texts_are_escaped_only_if_necessary() {
        for text in ["", "/a b/ü.txt", "/it's {:?}", "a\\b\"\u{7f}\t", "~ !#"] {
            let mut line = Vec::new();
            push_quoted(&mut line, text).unwrap();
            assert_eq!(String::from_utf8(line).unwrap(), format!("{text:?}"));
        }
    }

    #[test]
    fn request_ids_have_16_digits() {
        for number in [0, 0xab, u64::MAX, 0x0123_4567_89ab_cdef] {
            let mut text = Vec::new();
            RequestId(number).append_to(&mut text);
            assert_eq!(String::from_utf8(text).unwrap(), RequestId(number).to_string());
        }
    }

    #[test]
    fn request_ids_differ() {
        assert_ne!(RequestId::new(), RequestId::new());
    }
}
