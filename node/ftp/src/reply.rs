//! Replies of the control connection, and the reply code of each error.

use filegrid_base::error::Error;
use filegrid_files::list_format::printable;

/// Reply: a code and one or more lines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FtpReply {
    code: u16,
    lines: Vec<String>,
    /// True if the connection is closed after this reply.
    last: bool,
}

impl FtpReply {
    /// Creates a reply of one line.
    #[must_use]
    pub fn new(code: u16, text: impl Into<String>) -> Self {
        Self {
            code,
            lines: vec![text.into()],
            last: false,
        }
    }

    /// Creates a reply of several lines.
    #[must_use]
    pub fn lines(code: u16, lines: Vec<String>) -> Self {
        Self {
            code,
            lines,
            last: false,
        }
    }

    /// Parses the reply at the start of `bytes` and returns it with its length; `None` if it is incomplete.
    ///
    /// Accepts the format of [`FtpReply::write`]. A reply with code 421 closes the connection.
    #[must_use]
    pub fn read(bytes: &[u8]) -> Option<(Self, usize)> {
        let (mut lines, mut at) = (Vec::new(), 0);
        while let Some(length) = bytes.get(at..).and_then(|rest| memchr::memchr(b'\n', rest)) {
            let line = String::from_utf8_lossy(bytes.get(at..at + length)?).into_owned();
            let line = line.trim_end_matches('\r');
            at += length + 1;
            let code = line.get(..3).and_then(|code| code.parse().ok());
            match (code, line.get(3..4)) {
                (Some(code), Some(" ")) => {
                    lines.push(line.get(4..).unwrap_or_default().to_owned());
                    let last = code == 421;
                    return Some((Self { code, lines, last }, at));
                }
                (Some(_), Some("-")) if lines.is_empty() => {
                    lines.push(line.get(4..).unwrap_or_default().to_owned());
                }
                _ => lines.push(line.strip_prefix(' ').unwrap_or(line).to_owned()),
            }
        }
        None
    }

    /// Closes the connection after this reply.
    #[must_use]
    pub(crate) fn and_close(mut self) -> Self {
        self.last = true;
        self
    }

    /// Replaces the code.
    #[must_use]
    pub(crate) fn with_code(self, code: u16) -> Self {
        Self { code, ..self }
    }

    /// Returns true if the connection is closed after this reply.
    #[must_use]
    pub fn closes(&self) -> bool {
        self.last
    }

    /// Returns the code.
    #[must_use]
    pub fn code(&self) -> u16 {
        self.code
    }

    /// Returns the text of a reply that reports a failure; `None` for others.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        (self.code >= 400).then(|| self.lines.join(" "))
    }

    /// Appends the reply to `out` in wire format (RFC 959 §4.2).
    ///
    /// Names in the text cannot fake a reply: lines between the first and the last are indented, and control
    /// characters become `?`.
    pub fn write(&self, out: &mut Vec<u8>) {
        let end = self.lines.len().saturating_sub(1);
        for (at, line) in self.lines.iter().enumerate() {
            let front = match at {
                _ if at == end => format!("{} ", self.code),
                0 => format!("{}-", self.code),
                _ => " ".to_owned(),
            };
            out.extend_from_slice(front.as_bytes());
            out.extend_from_slice(printable(line).as_bytes());
            out.extend_from_slice(b"\r\n");
        }
    }

    /// Creates the reply for an error; `None` if the connection has to end without a reply.
    #[must_use]
    pub fn of(error: &Error) -> Option<Self> {
        let (code, text) = match error.plain() {
            Error::StorageFull => (452, error.to_string()),
            Error::TooLarge(_) | Error::QuotaExceeded(_) => (552, error.to_string()),
            Error::Unavailable { .. } | Error::Restoring { .. } | Error::TooManyRequests { .. } => {
                (450, error.to_string())
            }
            Error::Unauthorized(_) => (530, error.to_string()),
            Error::Damaged(_) | Error::Disk(_) | Error::Internal(_) => {
                (451, "The server has failed; it has logged why".to_owned())
            }
            Error::Timeout(_) => (426, "The transfer came to a halt".to_owned()),
            Error::Fenced | Error::Disconnected => return None,
            _ => (550, error.to_string()),
        };
        Some(Self::new(code, text))
    }
}

/// Quotes a path for a reply 257 (RFC 959 appendix II).
#[must_use]
pub(crate) fn quoted(path: &str) -> String {
    format!("\"{}\"", path.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exceeded_quota_is_told_from_a_full_disk() {
        let reply = FtpReply::of(&Error::QuotaExceeded(filegrid_base::error::QuotaRefusal {
            detail: "the quota is exceeded".to_owned(),
            field: "maxBytes",
            limit: 1,
        }));
        let text = reply.map(|reply| (reply.code, reply.lines.concat()));
        assert_eq!(text, Some((552, "the quota is exceeded".to_owned())));
        let reply = FtpReply::of(&Error::StorageFull);
        assert_eq!(reply.map(|reply| reply.code), Some(452));
    }

    #[test]
    fn replies_are_read_as_they_are_written() {
        for reply in [
            FtpReply::new(226, "Stored"),
            FtpReply::new(213, ""),
            FtpReply::new(421, "The end").and_close(),
            FtpReply::lines(
                250,
                vec!["Listing /a".into(), "size=1; 250 a".into(), "End".into()],
            ),
            FtpReply::lines(
                211,
                vec!["211 b".into(), String::new(), " c".into(), "End".into()],
            ),
        ] {
            let mut bytes = Vec::new();
            reply.write(&mut bytes);
            for cut in 0..bytes.len() {
                assert_eq!(FtpReply::read(&bytes[..cut]), None);
            }
            let length = bytes.len();
            bytes.extend_from_slice(b"200 the next");
            assert_eq!(FtpReply::read(&bytes), Some((reply, length)));
        }
    }

    #[test]
    fn no_text_can_end_a_reply_or_begin_another() {
        let mut out = Vec::new();
        FtpReply::lines(211, vec!["a".into(), "211 b\r\n226 c".into(), "End".into()]).write(&mut out);
        assert_eq!(out, b"211-a\r\n 211 b??226 c\r\n211 End\r\n");
        assert_eq!(quoted("/a\"b"), "\"/a\"\"b\"");
    }
}
