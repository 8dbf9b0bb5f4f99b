//! Replies of an SFTP server.

use bytes::Bytes;
use filegrid_base::ssh_packets::field_reader::{FieldReader, TruncatedPacket};

use crate::error::TargetError;
use crate::filesystem::{FileError, FileInfo};

const SIZE: u32 = 1;
const OWNER: u32 = 2;
const PERMISSIONS: u32 = 4;
const TIMES: u32 = 8;
const EXTENDED: u32 = 0x8000_0000;

/// Mask and value of the file type in permissions (stat(2)).
const TYPE_MASK: u32 = 0o170_000;
const DIRECTORY: u32 = 0o040_000;
const REGULAR_FILE: u32 = 0o100_000;

/// Status codes (§7).
const OK: u32 = 0;
const END_OF_FILE: u32 = 1;
const NO_SUCH_FILE: u32 = 2;
const PERMISSION_DENIED: u32 = 3;
const NO_CONNECTION: u32 = 6;
const CONNECTION_LOST: u32 = 7;

/// Longest text of a server that an error repeats.
const TEXT_MAX_BYTES: usize = 200;

/// Reply of an SFTP server to a request.
#[derive(Debug)]
pub(super) enum Reply {
    /// The request succeeded, and returns nothing.
    Done,
    /// End of a file or a listing.
    End,
    Handle(Bytes),
    Data(Bytes),
    /// Entries of a directory, and the names of those that are not UTF-8.
    Names(Vec<(String, FileInfo)>, Vec<String>),
    Attributes(FileInfo),
    /// Reply to an extension.
    Extended(Bytes),
}

/// Returns the error of a reply that does not match its request, or cannot be parsed.
pub(super) fn malformed() -> TargetError {
    TargetError::temporary("the SFTP server sent a reply that does not match the request")
}

/// Returns the beginning of a text of the server, for an error.
pub(super) fn shorten(text: &str) -> String {
    let mut text = text.replace(char::is_control, " ");
    text.truncate(text.floor_char_boundary(TEXT_MAX_BYTES));
    text
}

impl Reply {
    /// Parses a packet behind its type and the ID of the request.
    pub(super) fn parse(kind: u8, packet: &Bytes, start: usize) -> Result<Self, FileError> {
        let body = packet.slice(start.min(packet.len())..);
        Self::read(kind, &body).unwrap_or_else(|TruncatedPacket| Err(malformed().into()))
    }

    fn read(kind: u8, body: &Bytes) -> Result<Result<Self, FileError>, TruncatedPacket> {
        let mut fields = FieldReader::new(body);
        Ok(Ok(match kind {
            101 => return read_status(&mut fields),
            102 => Self::Handle(body.slice(fields.range()?)),
            103 => Self::Data(body.slice(fields.range()?)),
            104 => read_names(&mut fields)?,
            105 => Self::Attributes(read_attributes(&mut fields)?.0),
            201 => Self::Extended(body.clone()),
            _ => return Err(TruncatedPacket),
        }))
    }
}

fn read_status(fields: &mut FieldReader<'_>) -> Result<Result<Reply, FileError>, TruncatedPacket> {
    let code = fields.u32()?;
    // Some servers leave out the text.
    let text = String::from_utf8_lossy(fields.string().unwrap_or_default()).into_owned();
    Ok(match code {
        OK => Ok(Reply::Done),
        END_OF_FILE => Ok(Reply::End),
        NO_SUCH_FILE => Err(FileError::Missing),
        PERMISSION_DENIED => Err(TargetError::refusal("the SFTP server denies the access").into()),
        code => {
            let text = format!("the SFTP server reports error {code}: {}", shorten(&text));
            // Mirrors wait as for a full disk. Flows find out what the rejection means.
            let has_no_effect = !matches!(code, NO_CONNECTION | CONNECTION_LOST);
            Err(TargetError::temporary(text).with_no_effect(has_no_effect).into())
        }
    })
}

fn read_names(fields: &mut FieldReader<'_>) -> Result<Reply, TruncatedPacket> {
    let (mut names, mut unreadable) = (Vec::new(), Vec::new());
    for _ in 0..fields.u32()? {
        let name = fields.string()?;
        let line = fields.string()?;
        let (mut info, has_type) = read_attributes(fields)?;
        // The line is that of `ls -l`.
        info.is_directory |= !has_type && line.first() == Some(&b'd');
        match std::str::from_utf8(name) {
            _ if info.size == FileInfo::SPECIAL_SIZE => {}
            Ok("." | "..") => {}
            Ok(name) => names.push((name.to_owned(), info)),
            Err(_) => unreadable.push(String::from_utf8_lossy(name).into_owned()),
        }
    }
    Ok(Reply::Names(names, unreadable))
}

/// Reads attributes (§5). Returns true if they include the type of the file.
///
/// An entry that is neither a file nor a directory has the size [`FileInfo::SPECIAL_SIZE`].
fn read_attributes(fields: &mut FieldReader<'_>) -> Result<(FileInfo, bool), TruncatedPacket> {
    let flags = fields.u32()?;
    let mut info = FileInfo::default();
    if flags & SIZE != 0 {
        info.size = fields.u64()?;
    }
    if flags & OWNER != 0 {
        fields.u64()?;
    }
    if flags & PERMISSIONS != 0 {
        match fields.u32()? & TYPE_MASK {
            DIRECTORY => (info.is_directory, info.size) = (true, 0),
            REGULAR_FILE | 0 => {}
            _ => info.size = FileInfo::SPECIAL_SIZE,
        }
    }
    if flags & TIMES != 0 {
        fields.u32()?;
        info.modified_at = i64::from(fields.u32()?) * 1000;
    }
    if flags & EXTENDED != 0 {
        for _ in 0..fields.u32()? {
            fields.string()?;
            fields.string()?;
        }
    }
    Ok((info, flags & PERMISSIONS != 0))
}

#[cfg(test)]
mod tests {
    use filegrid_base::ssh_packets::field_reader::{put_string, put_u32, put_u64};

    use super::*;

    #[test]
    fn listings_have_files_and_directories() {
        let mut packet = Vec::new();
        put_u32(&mut packet, 4);
        for (name, mode) in [
            (&b".."[..], 0o040_755),
            (b"a", 0o040_755),
            (b"b", 0o100_644),
            (b"pipe", 0o010_644),
        ] {
            put_string(&mut packet, name);
            put_string(&mut packet, b"");
            put_u32(&mut packet, SIZE | PERMISSIONS | TIMES);
            put_u64(&mut packet, 7);
            put_u32(&mut packet, mode);
            put_u32(&mut packet, 1);
            put_u32(&mut packet, 2);
        }
        let Ok(Reply::Names(names, _)) = Reply::parse(104, &packet.into(), 0) else {
            panic!("the listing was refused");
        };
        let info = |is_directory, size| FileInfo {
            is_directory,
            size,
            modified_at: 2000,
        };
        assert_eq!(
            names,
            [("a".to_owned(), info(true, 0)), ("b".to_owned(), info(false, 7))]
        );
    }

    #[test]
    fn status_codes_become_errors() {
        let status = |code, text: &[u8]| {
            let mut packet = Vec::new();
            put_u32(&mut packet, code);
            put_string(&mut packet, text);
            Reply::parse(101, &packet.into(), 0)
        };
        assert!(matches!(status(OK, b""), Ok(Reply::Done)));
        assert!(matches!(status(NO_SUCH_FILE, b""), Err(FileError::Missing)));
        match status(4, b"disk\x1bfull") {
            Err(FileError::Failed(error)) => assert!(error.text.ends_with("disk full"), "{error}"),
            other => panic!("{other:?}"),
        }
        assert!(Reply::parse(101, &Bytes::new(), 0).is_err());
        assert!(Reply::parse(9, &Bytes::new(), 0).is_err());
    }
}
