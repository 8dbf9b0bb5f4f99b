//! SFTP replies, and the status codes of errors.

use filegrid_base::error::Error;
use filegrid_files::UserSpace;
use filegrid_files::list_format::Attrs;

use super::attributes::put_attrs;
use super::field_reader::{put_string, put_u32, put_u64};
use super::packet::HandleId;
use super::reply_buffers;

/// Protocol version in the reply to INIT.
const VERSION: u32 = 3;
/// Supported extensions with their versions.
const EXTENSIONS: [(&str, &str); 13] = [
    ("posix-rename@openssh.com", "1"),
    ("fsync@openssh.com", "1"),
    ("statvfs@openssh.com", "2"),
    ("fstatvfs@openssh.com", "2"),
    ("limits@openssh.com", "1"),
    ("lsetstat@openssh.com", "1"),
    ("expand-path@openssh.com", "1"),
    ("copy-data", "1"),
    ("home-directory", "1"),
    ("users-groups-by-id@openssh.com", "1"),
    ("check-file", "1"),
    ("check-file-name", "1"),
    ("check-file-handle", "1"),
];
/// Offset of the data in a reply to READ.
pub(crate) const DATA_AT: usize = 13;

/// Status of a request (draft-ietf-secsh-filexfer-02 §7).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StatusCode {
    /// Success.
    Ok = 0,
    /// End of the file or directory.
    Eof = 1,
    /// The path does not exist.
    NoSuchFile = 2,
    /// The account lacks the permission.
    PermissionDenied = 3,
    /// Any other failure, explained by the text.
    Failure = 4,
    /// The packet is malformed.
    BadMessage = 5,
    /// The operation is not supported.
    Unsupported = 8,
}

impl StatusCode {
    /// Returns the words of OpenSSH, by which programs recognise a status.
    fn words(self) -> &'static str {
        match self {
            Self::Ok => "Success",
            Self::Eof => "End of file",
            Self::NoSuchFile => "No such file",
            Self::PermissionDenied => "Permission denied",
            Self::Failure => "Failure",
            Self::BadMessage => "Bad message",
            Self::Unsupported => "Operation unsupported",
        }
    }
}

/// Status and text of a failed request.
#[derive(Debug)]
pub(crate) struct StatusError {
    /// Status code.
    pub code: StatusCode,
    /// Text for the client's user.
    pub text: String,
}

impl StatusError {
    /// Creates a status with its text.
    #[must_use]
    pub(crate) fn new(code: StatusCode, text: impl Into<String>) -> Self {
        Self {
            code,
            text: text.into(),
        }
    }

    /// Returns the status for changes by a read-only account.
    #[must_use]
    pub(crate) fn read_only() -> Self {
        Self::new(StatusCode::PermissionDenied, "this account is read-only")
    }
}

/// Returns the status for an error.
///
/// Returns `None` if the outcome is unknown: the connection must then be closed without a reply.
#[must_use]
pub(crate) fn status_of(error: &Error) -> Option<StatusError> {
    let code = match error.plain() {
        Error::Fenced | Error::Disconnected => return None,
        Error::NotFound(_) => StatusCode::NoSuchFile,
        Error::Forbidden(_) | Error::Unauthorized(_) | Error::InvalidToken(_) => StatusCode::PermissionDenied,
        Error::Damaged(_) | Error::Disk(_) | Error::Internal(_) => {
            let text = "the server has failed; it has logged why";
            return Some(StatusError::new(StatusCode::Failure, text));
        }
        _ => StatusCode::Failure,
    };
    Some(StatusError::new(code, error.to_string()))
}

/// A reply under construction. Its length field is set at the end.
pub(crate) struct SftpReply(Vec<u8>);

impl SftpReply {
    fn new(kind: u8, id: u32) -> Self {
        let mut bytes = vec![0, 0, 0, 0, kind];
        put_u32(&mut bytes, id);
        Self(bytes)
    }

    fn done(mut self) -> Vec<u8> {
        let length = u32::try_from(self.0.len().saturating_sub(4)).unwrap_or(u32::MAX);
        if let Some(head) = self.0.first_chunk_mut() {
            *head = length.to_be_bytes();
        }
        self.0
    }

    /// Returns the reply to INIT.
    #[must_use]
    pub(crate) fn version() -> Vec<u8> {
        let mut reply = Self::new(2, VERSION);
        for (name, version) in EXTENSIONS {
            put_string(&mut reply.0, name.as_bytes());
            put_string(&mut reply.0, version.as_bytes());
        }
        reply.done()
    }

    /// Returns the STATUS reply to a failed request: the usual words, and then the cause.
    #[must_use]
    pub(crate) fn status(id: u32, code: StatusCode, cause: &str) -> Vec<u8> {
        Self::with_text(id, code, &format!("{}: {cause}", code.words()))
    }

    fn with_text(id: u32, code: StatusCode, text: &str) -> Vec<u8> {
        let mut reply = Self::new(101, id);
        put_u32(&mut reply.0, code as u32);
        put_string(&mut reply.0, text.as_bytes());
        put_string(&mut reply.0, b"en");
        reply.done()
    }

    /// Returns the reply to a successful request without a result.
    #[must_use]
    pub(crate) fn ok(id: u32) -> Vec<u8> {
        Self::with_text(id, StatusCode::Ok, StatusCode::Ok.words())
    }

    /// Returns the reply at the end of a file or directory.
    #[must_use]
    pub(crate) fn eof(id: u32) -> Vec<u8> {
        Self::with_text(id, StatusCode::Eof, StatusCode::Eof.words())
    }

    /// Returns a HANDLE reply.
    #[must_use]
    pub(crate) fn handle(id: u32, handle: HandleId) -> Vec<u8> {
        let mut reply = Self::new(102, id);
        put_string(&mut reply.0, &handle.0.to_be_bytes());
        reply.done()
    }

    /// Returns a reply to READ with `length` old bytes at [`DATA_AT`], which the caller must overwrite.
    #[must_use]
    pub(crate) fn data(id: u32, length: usize) -> Vec<u8> {
        let mut reply = Self::new(103, id);
        put_u32(&mut reply.0, u32::try_from(length).unwrap_or(u32::MAX));
        let mut buffer = reply_buffers::take(DATA_AT + length);
        buffer.splice(..DATA_AT, reply.0);
        Self(buffer).done()
    }

    /// Returns a NAME reply with one name and no attributes.
    #[must_use]
    pub(crate) fn name(id: u32, name: &str) -> Vec<u8> {
        let mut reply = Self::new(104, id);
        put_u32(&mut reply.0, 1);
        put_string(&mut reply.0, name.as_bytes());
        put_string(&mut reply.0, name.as_bytes());
        put_u32(&mut reply.0, 0);
        reply.done()
    }

    /// Returns an ATTRS reply.
    #[must_use]
    pub(crate) fn attributes(id: u32, attrs: &Attrs, writable: bool) -> Vec<u8> {
        let mut reply = Self::new(105, id);
        put_attrs(&mut reply.0, attrs, writable);
        reply.done()
    }

    /// Returns a reply to an extension.
    #[must_use]
    pub(crate) fn extended(id: u32, write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
        let mut reply = Self::new(201, id);
        write(&mut reply.0);
        reply.done()
    }
}

/// A NAME reply under construction.
pub(crate) struct Names {
    reply: SftpReply,
    count: u32,
}

impl Names {
    /// Starts a reply without names.
    #[must_use]
    pub(crate) fn new(id: u32) -> Self {
        let mut reply = SftpReply::new(104, id);
        put_u32(&mut reply.0, 0);
        Self { reply, count: 0 }
    }

    /// Adds a name and returns the length of the reply so far.
    pub(crate) fn add(&mut self, name: &str, long: &str, attrs: &Attrs, writable: bool) -> usize {
        let out = &mut self.reply.0;
        put_string(out, name.as_bytes());
        put_string(out, long.as_bytes());
        put_attrs(out, attrs, writable);
        self.count += 1;
        out.len()
    }

    /// Returns the reply; `None` if it has no names.
    #[must_use]
    pub(crate) fn done(mut self) -> Option<Vec<u8>> {
        if let Some(count) = self.reply.0.get_mut(9..13) {
            count.copy_from_slice(&self.count.to_be_bytes());
        }
        (self.count > 0).then(|| self.reply.done())
    }
}

/// Appends the reply to statvfs@openssh.com, in blocks of 4 KiB.
pub(crate) fn space(out: &mut Vec<u8>, space: &UserSpace, writable: bool) {
    const BLOCK: u64 = 4096;
    const FILES: u64 = 1 << 32;
    let read_only = u64::from(!writable);
    let free_files = space.free_files.unwrap_or(FILES);
    for number in [
        BLOCK,
        BLOCK,
        space.total_bytes / BLOCK,
        space.free_bytes / BLOCK,
        space.free_bytes / BLOCK,
        space.used_files.saturating_add(free_files),
        free_files,
        free_files,
        0,
        read_only,
        filegrid_files::limits::NAME_MAX_BYTES as u64,
    ] {
        put_u64(out, number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::field_reader::FieldReader;

    #[test]
    fn replies_say_how_long_they_are() {
        let attrs = Attrs {
            directory: false,
            size: 1,
            modified: 0,
            created: 0,
        };
        let mut names = Names::new(3);
        names.add("a", "-rw a", &attrs, true);
        for reply in [
            SftpReply::version(),
            SftpReply::ok(1),
            SftpReply::eof(1),
            SftpReply::handle(1, HandleId(4)),
            SftpReply::data(1, 100),
            SftpReply::name(1, "/a"),
            SftpReply::attributes(1, &attrs, true),
            names.done().unwrap(),
        ] {
            let length = u32::from_be_bytes(*reply.first_chunk().unwrap());
            assert_eq!(length as usize, reply.len() - 4);
        }
        assert!(Names::new(3).done().is_none());
        let reply = SftpReply::data(7, 3);
        let mut fields = FieldReader::new(&reply[4..]);
        assert_eq!((fields.u8(), fields.u32()), (Ok(103), Ok(7)));
        assert_eq!(fields.string(), Ok([0, 0, 0].as_slice()));
        assert_eq!(DATA_AT, reply.len() - 3);
    }

    #[test]
    fn statvfs_has_the_total_and_the_free_space() {
        let free = UserSpace {
            used_bytes: 3 * 4096,
            free_bytes: 2 * 4096,
            total_bytes: 5 * 4096,
            has_byte_quota: true,
            used_files: 7,
            free_files: Some(1),
        };
        let mut out = Vec::new();
        space(&mut out, &free, true);
        let mut fields = FieldReader::new(&out);
        let numbers: Vec<_> = (0..8).map(|_| fields.u64().unwrap()).collect();
        assert_eq!(numbers, [4096, 4096, 5, 2, 2, 8, 1, 1]);
    }
}
