//! Requests of SFTP version 3 (draft-ietf-secsh-filexfer-02) and of the OpenSSH extensions.

use std::ops::Range;

use super::attributes::AttrChanges;
use super::field_reader::{FieldReader, TruncatedPacket};

/// Handle of an open file: slot in the session's table, and a counter of the slot's uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct HandleId(pub u64);

/// Flags of an OPEN request (§6.3).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Flags(pub u32);

impl Flags {
    const READ: u32 = 1;
    const WRITE: u32 = 2;
    const APPEND: u32 = 4;
    const CREATE: u32 = 8;
    const TRUNCATE: u32 = 0x10;
    const EXCLUSIVE: u32 = 0x20;

    /// Returns true if the file is opened for writing.
    #[must_use]
    pub fn changes(self) -> bool {
        self.0 & (Self::WRITE | Self::APPEND | Self::CREATE | Self::TRUNCATE) != 0
    }

    /// Returns true if the file is opened for reading, whether or not it may change.
    #[must_use]
    pub(crate) fn reads(self) -> bool {
        self.0 & Self::READ != 0
    }

    /// Returns true if all writes go to the end of the file.
    #[must_use]
    pub(crate) fn appends(self) -> bool {
        self.0 & Self::APPEND != 0
    }

    /// Returns true if a missing file is created.
    #[must_use]
    pub(crate) fn creates(self) -> bool {
        self.0 & Self::CREATE != 0
    }

    /// Returns true if the file is truncated to length 0.
    #[must_use]
    pub(crate) fn truncates(self) -> bool {
        self.0 & Self::TRUNCATE != 0
    }

    /// Returns true if an existing file is an error.
    #[must_use]
    pub(crate) fn is_exclusive(self) -> bool {
        self.0 & Self::EXCLUSIVE != 0 && self.creates()
    }
}

/// A request with its paths as sent by the client.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs, reason = "the fields are those of the draft")]
pub enum Request {
    Open {
        path: String,
        flags: Flags,
    },
    Close(HandleId),
    Read {
        handle: HandleId,
        offset: u64,
        length: u32,
    },
    /// WRITE; `data` is the range of the bytes in the packet.
    Write {
        handle: HandleId,
        offset: u64,
        data: Range<usize>,
    },
    Fstat(HandleId),
    Fsetstat(HandleId, AttrChanges),
    Setstat(String, AttrChanges),
    OpenDir(String),
    ReadDir(HandleId),
    Remove(String),
    MakeDir(String),
    RemoveDir(String),
    RealPath(String),
    /// STAT and LSTAT, which are equal without symbolic links.
    Stat(String),
    Rename {
        from: String,
        to: String,
        replace: bool,
    },
    /// fsync@openssh.com
    Fsync(HandleId),
    /// statvfs@openssh.com with its path, and fstatvfs@openssh.com
    Space(Option<String>),
    /// limits@openssh.com
    Limits,
    /// copy-data
    Copy {
        from: HandleId,
        offset: u64,
        length: u64,
        to: HandleId,
        at: u64,
    },
    /// home-directory
    Home,
    /// users-groups-by-id@openssh.com: for each user and group ID, true if it is the owner of all files.
    Names {
        users: Vec<bool>,
        groups: Vec<bool>,
    },
    /// check-file-name and check-file-handle
    Check {
        what: ChecksumTarget,
        algorithms: String,
        offset: u64,
        length: u64,
        block: u32,
    },
    /// READLINK, SYMLINK and hardlink@openssh.com
    Link,
    /// Any other request.
    Unknown,
}

/// File of a checksum request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChecksumTarget {
    /// An open file.
    Handle(HandleId),
    /// A path.
    Path(String),
}

/// A packet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Packet {
    /// INIT with the client's protocol version.
    Init(u32),
    /// A request with its ID.
    Request(u32, Request),
}

/// Error of a malformed packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PacketError {
    /// The packet has no request ID to reply to, so the session must end.
    Fatal,
    /// The fields of the request with this ID are malformed.
    Malformed(u32),
    /// The request with this ID has a name that is not UTF-8.
    NotUtf8(u32),
}

enum Field {
    Short,
    NotUtf8,
}

impl From<TruncatedPacket> for Field {
    fn from(_: TruncatedPacket) -> Self {
        Self::Short
    }
}

impl Packet {
    /// Parses a packet without its length field.
    pub fn parse(bytes: &[u8]) -> Result<Self, PacketError> {
        let mut fields = FieldReader::new(bytes);
        let kind = fields.u8().map_err(|TruncatedPacket| PacketError::Fatal)?;
        let id = fields.u32().map_err(|TruncatedPacket| PacketError::Fatal)?;
        if kind == 1 {
            return Ok(Self::Init(id));
        }
        match request(kind, &mut fields) {
            Ok(request) => Ok(Self::Request(id, request)),
            Err(Field::Short) => Err(PacketError::Malformed(id)),
            Err(Field::NotUtf8) => Err(PacketError::NotUtf8(id)),
        }
    }
}

fn request(kind: u8, fields: &mut FieldReader<'_>) -> Result<Request, Field> {
    Ok(match kind {
        3 => {
            let (path, flags) = (text(fields)?, Flags(fields.u32()?));
            AttrChanges::read(fields)?;
            Request::Open { path, flags }
        }
        4 => Request::Close(handle(fields)?),
        5 => Request::Read {
            handle: handle(fields)?,
            offset: fields.u64()?,
            length: fields.u32()?,
        },
        6 => Request::Write {
            handle: handle(fields)?,
            offset: fields.u64()?,
            data: fields.range()?,
        },
        7 | 17 => Request::Stat(text(fields)?),
        8 => Request::Fstat(handle(fields)?),
        9 => Request::Setstat(text(fields)?, AttrChanges::read(fields)?),
        10 => Request::Fsetstat(handle(fields)?, AttrChanges::read(fields)?),
        11 => Request::OpenDir(text(fields)?),
        12 => Request::ReadDir(handle(fields)?),
        13 => Request::Remove(text(fields)?),
        14 => {
            let path = text(fields)?;
            AttrChanges::read(fields)?;
            Request::MakeDir(path)
        }
        15 => Request::RemoveDir(text(fields)?),
        16 => Request::RealPath(text(fields)?),
        18 => Request::Rename {
            from: text(fields)?,
            to: text(fields)?,
            replace: false,
        },
        19 | 20 => Request::Link,
        200 => extended(fields)?,
        _ => Request::Unknown,
    })
}

fn extended(fields: &mut FieldReader<'_>) -> Result<Request, Field> {
    Ok(match fields.string()? {
        b"posix-rename@openssh.com" => Request::Rename {
            from: text(fields)?,
            to: text(fields)?,
            replace: true,
        },
        b"fsync@openssh.com" => Request::Fsync(handle(fields)?),
        b"statvfs@openssh.com" => Request::Space(text(fields).ok()),
        b"fstatvfs@openssh.com" => Request::Space(None),
        b"limits@openssh.com" => Request::Limits,
        b"lsetstat@openssh.com" => Request::Setstat(text(fields)?, AttrChanges::read(fields)?),
        b"expand-path@openssh.com" => Request::RealPath(text(fields)?),
        b"home-directory" => Request::Home,
        b"hardlink@openssh.com" => Request::Link,
        b"copy-data" => Request::Copy {
            from: handle(fields)?,
            offset: fields.u64()?,
            length: fields.u64()?,
            to: handle(fields)?,
            at: fields.u64()?,
        },
        b"users-groups-by-id@openssh.com" => Request::Names {
            users: ids(fields.string()?)?,
            groups: ids(fields.string()?)?,
        },
        b"check-file-name" => check(ChecksumTarget::Path(text(fields)?), fields)?,
        b"check-file" | b"check-file-handle" => check(ChecksumTarget::Handle(handle(fields)?), fields)?,
        _ => Request::Unknown,
    })
}

fn check(what: ChecksumTarget, fields: &mut FieldReader<'_>) -> Result<Request, Field> {
    Ok(Request::Check {
        what,
        algorithms: text(fields)?,
        offset: fields.u64()?,
        length: fields.u64()?,
        block: fields.u32()?,
    })
}

/// Returns for each ID of a list whether it is the one owner of all files.
fn ids(list: &[u8]) -> Result<Vec<bool>, TruncatedPacket> {
    let (mut fields, mut ours) = (FieldReader::new(list), Vec::new());
    while !fields.is_empty() {
        ours.push(fields.u32()? == super::attributes::OWNER_ID);
    }
    Ok(ours)
}

fn text(fields: &mut FieldReader<'_>) -> Result<String, Field> {
    let bytes = fields.string()?;
    String::from_utf8(bytes.to_vec()).map_err(|_| Field::NotUtf8)
}

/// Reads a handle. One that this server cannot have issued becomes `u64::MAX`, which is never open.
fn handle(fields: &mut FieldReader<'_>) -> Result<HandleId, TruncatedPacket> {
    let bytes = fields.string()?;
    Ok(HandleId(bytes.try_into().map_or(u64::MAX, u64::from_be_bytes)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::field_reader::{put_string, put_u32, put_u64};

    #[test]
    fn requests_are_read() {
        let mut open = vec![3];
        put_u32(&mut open, 9);
        put_string(&mut open, "/é".as_bytes());
        put_u32(&mut open, 0x1a);
        put_u32(&mut open, 0);
        let Ok(Packet::Request(9, Request::Open { path, flags })) = Packet::parse(&open) else {
            panic!("not read")
        };
        assert_eq!(path, "/é");
        assert!(flags.changes() && flags.creates() && flags.truncates());
        assert!(!flags.is_exclusive() && !flags.appends());
        for cut in 5..open.len() {
            assert_eq!(
                Packet::parse(&open[..cut]),
                Err(PacketError::Malformed(9)),
                "{cut}"
            );
        }
        for cut in 0..5 {
            assert_eq!(Packet::parse(&open[..cut]), Err(PacketError::Fatal));
        }
        let mut write = vec![6];
        put_u32(&mut write, 1);
        put_string(&mut write, &7_u64.to_be_bytes());
        put_u64(&mut write, 5);
        put_string(&mut write, b"abc");
        let request = Request::Write {
            handle: HandleId(7),
            offset: 5,
            data: 29..32,
        };
        assert_eq!(Packet::parse(&write), Ok(Packet::Request(1, request)));
        assert_eq!(&write[29..32], b"abc");
        assert_eq!(Packet::parse(&[1, 0, 0, 0, 3]), Ok(Packet::Init(3)));
        let mut stat = vec![17, 0, 0, 0, 4];
        put_string(&mut stat, b"\xff");
        assert_eq!(Packet::parse(&stat), Err(PacketError::NotUtf8(4)));
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..120)) {
            let _ = Packet::parse(&bytes);
        }

        #[test]
        fn any_fields_are_read_or_refused(kind in any::<u8>(), rest in proptest::collection::vec(0..24_u8, 0..80)) {
            let mut bytes = vec![kind, 0, 0, 0, 1];
            bytes.extend_from_slice(&rest);
            if let Ok(Packet::Request(_, Request::Write { data, .. })) = Packet::parse(&bytes) {
                prop_assert!(data.end <= bytes.len());
            }
        }
    }
}
