//! Ways of SFTP.

use std::io::{self, Cursor, Read};

use filegrid_harness::sftp::{self as flags, CREATE, EOF, EXCLUSIVE, Open, Sftp, read_fields, write_fields};
use filegrid_sftp::field_reader::{FieldReader, put_string, put_u32, put_u64};

use super::{CLOSED, Client, any_of};
use crate::matrix::way::Condition::{Absent, SameVersion};
use crate::matrix::way::{Download, Fixture, Job, Login, NEW_TIME_S, Outcome, Upload, Verb, Way};

/// Names of the requests of version 3, from type 3 on (draft-ietf-secsh-filexfer-02 §3).
pub(crate) const REQUESTS: [&str; 18] = [
    "OPEN", "CLOSE", "READ", "WRITE", "LSTAT", "FSTAT", "SETSTAT", "FSETSTAT", "OPENDIR", "READDIR",
    "REMOVE", "MKDIR", "RMDIR", "REALPATH", "STAT", "RENAME", "READLINK", "SYMLINK",
];
/// Type of the request for an extension.
pub(crate) const EXTENDED: u8 = 200;
/// Type of a reply with a status.
const STATUS: u8 = 101;
/// Bytes of a read or write, as with OpenSSH.
const PIECE_BYTES: usize = 32 << 10;

pub(crate) const WRITE: Way = Way::upload(Login::Sftp, write)
    .only_if(&[Absent, SameVersion])
    .covers(&[
        "SFTP OPEN",
        "SFTP WRITE",
        "SFTP FSETSTAT",
        "SFTP fsync@openssh.com",
        "SFTP CLOSE",
    ]);

fn write(client: Client, job: &Job) -> Outcome<Box<dyn Upload>> {
    let mut sftp = client.sftp();
    let handle = open_to_write(&mut sftp, job)?;
    Ok(Box::new(OpenFile {
        sftp,
        handle,
        offset: 0,
    }))
}

pub(crate) const READ: Way = Way::download(Login::Sftp, read).covers(&["SFTP READ", "SFTP FSTAT"]);

fn read(client: Client, job: &Job) -> Outcome<Download> {
    let mut sftp = client.sftp();
    let handle = open(&mut sftp, &job.path, flags::READ)?;
    let facts = Cursor::new(ask(&mut sftp, "FSTAT", |out| put_string(out, &handle))?);
    Ok(Box::new(facts.chain(OpenFile {
        sftp,
        handle,
        offset: 0,
    })))
}

pub(crate) const READDIR: Way =
    Way::request(Verb::List, Login::Sftp, list).covers(&["SFTP OPENDIR", "SFTP READDIR"]);

fn list(client: Client, job: &Job) -> Outcome<Vec<u8>> {
    let mut sftp = client.sftp();
    let handle = first_string(&ask(&mut sftp, "OPENDIR", |out| {
        put_string(out, job.parent().as_bytes())
    })?);
    let mut shown = Vec::new();
    loop {
        match ask(&mut sftp, "READDIR", |out| put_string(out, &handle))? {
            page if page.is_empty() => return Ok(shown),
            page => shown.extend(page),
        }
    }
}

/// Requests that return facts about a file. The way is open if one of them replies.
pub(crate) const STAT: Way = Way::request(Verb::Stat, Login::Sftp, facts).covers(&[
    "SFTP STAT",
    "SFTP LSTAT",
    "SFTP check-file",
    "SFTP check-file-name",
    "SFTP check-file-handle",
]);

fn facts(client: Client, job: &Job) -> Outcome<Vec<u8>> {
    let mut sftp = client.sftp();
    let checksum = ask(&mut sftp, "check-file-name", |out| {
        put_string(out, job.path.as_bytes());
        put_string(out, b"sha256");
        // Offset, length and size of blocks: the whole file.
        out.extend([0; 20]);
    });
    let [stat, lstat] =
        ["STAT", "LSTAT"].map(|name| ask(&mut sftp, name, |out| put_string(out, job.path.as_bytes())));
    any_of([checksum, stat, lstat])
}

pub(crate) const SETSTAT: Way = Way::request(Verb::SetTime, Login::Sftp, |client, job| {
    set_time(&mut client.sftp(), "SETSTAT", job.path.as_bytes())
})
.covers(&["SFTP SETSTAT", "SFTP lsetstat@openssh.com"]);

pub(crate) const MKDIR: Way = Way::request(Verb::MakeDir, Login::Sftp, |client, job| {
    ask(&mut client.sftp(), "MKDIR", |out| {
        put_string(out, job.path.as_bytes());
        put_u32(out, 0);
    })
})
.only_if(&[Absent])
.covers(&["SFTP MKDIR"]);

pub(crate) const COPY_DATA: Way = Way::request(Verb::Copy, Login::Sftp, copy)
    .only_if(&[Absent])
    .logged_as("upload")
    .covers(&["SFTP copy-data"]);

fn copy(client: Client, job: &Job) -> Outcome<Vec<u8>> {
    let mut sftp = client.sftp();
    let from = open(&mut sftp, &job.source, flags::READ)?;
    let to = open_to_write(&mut sftp, job)?;
    ask(&mut sftp, "copy-data", |out| {
        put_string(out, &from);
        // Offset and length: the whole file.
        out.extend([0; 16]);
        put_string(out, &to);
        put_u64(out, 0);
    })?;
    ask(&mut sftp, "CLOSE", |out| put_string(out, &to))
}

pub(crate) const RENAME: Way = Way::request(Verb::Move, Login::Sftp, |client, job| {
    let name = if job.condition == Some(Absent) {
        "RENAME"
    } else {
        "posix-rename@openssh.com"
    };
    ask(&mut client.sftp(), name, |out| {
        put_string(out, job.source.as_bytes());
        put_string(out, job.path.as_bytes());
    })
})
.only_if(&[Absent])
.covers(&["SFTP RENAME", "SFTP posix-rename@openssh.com"]);

pub(crate) const REMOVE: Way = Way::request(Verb::Delete, Login::Sftp, |client, job| {
    on_path(client, "REMOVE", job)
})
.covers(&["SFTP REMOVE"]);

pub(crate) const RMDIR: Way = Way::request(Verb::Delete, Login::Sftp, |client, job| {
    on_path(client, "RMDIR", job)
})
.on(Fixture::Directory)
.covers(&["SFTP RMDIR"]);

fn on_path(client: Client, name: &str, job: &Job) -> Outcome<Vec<u8>> {
    ask(&mut client.sftp(), name, |out| {
        put_string(out, job.path.as_bytes())
    })
}

/// Sends a request or an extension. Returns the fields of the reply, and nothing for `OK` and `EOF`.
fn ask(sftp: &mut Sftp, name: &str, write: impl FnOnce(&mut Vec<u8>)) -> Outcome<Vec<u8>> {
    let kind = (3..)
        .zip(REQUESTS)
        .find(|(_, known)| *known == name)
        .map(|(kind, _)| kind);
    sftp.request(kind.unwrap_or(EXTENDED), |out| {
        if kind.is_none() {
            put_string(out, name.as_bytes());
        }
        write(out);
    });
    let packet = sftp.packet().ok_or(CLOSED)?;
    let fields = &packet[5..];
    match packet[0] {
        STATUS if FieldReader::new(fields).u32().unwrap() <= EOF => Ok(Vec::new()),
        STATUS => Err(String::from_utf8(first_string(&fields[4..])).unwrap()),
        _ => Ok(fields.to_vec()),
    }
}

fn first_string(fields: &[u8]) -> Vec<u8> {
    FieldReader::new(fields)
        .string()
        .map(<[u8]>::to_vec)
        .unwrap_or_default()
}

fn open(sftp: &mut Sftp, path: &str, flags: u32) -> Outcome<Open> {
    let reply = ask(sftp, "OPEN", |out| {
        put_string(out, path.as_bytes());
        put_u32(out, flags);
        put_u32(out, 0);
    })?;
    Ok(first_string(&reply))
}

fn open_to_write(sftp: &mut Sftp, job: &Job) -> Outcome<Open> {
    let flags = match job.condition {
        Some(Absent) => flags::WRITE | CREATE | EXCLUSIVE,
        // Without `TRUNC` the upload builds on the present version.
        Some(_) => flags::WRITE,
        None => flags::PUT,
    };
    open(sftp, &job.path, flags)
}

/// Sets the modification time of a path or a handle.
fn set_time(sftp: &mut Sftp, name: &str, target: &[u8]) -> Outcome<Vec<u8>> {
    const TIMES: u32 = 8;
    ask(sftp, name, |out| {
        put_string(out, target);
        for field in [TIMES, NEW_TIME_S, NEW_TIME_S] {
            put_u32(out, field);
        }
    })
}

struct OpenFile {
    sftp: Sftp,
    handle: Open,
    offset: u64,
}

impl Upload for OpenFile {
    fn send(&mut self, bytes: &[u8]) -> Outcome {
        for piece in bytes.chunks(PIECE_BYTES) {
            ask(&mut self.sftp, "WRITE", |out| {
                write_fields(out, &self.handle, self.offset, piece)
            })?;
            self.offset += piece.len() as u64;
        }
        Ok(())
    }

    fn finish(mut self: Box<Self>) -> Outcome {
        set_time(&mut self.sftp, "FSETSTAT", &self.handle)?;
        ask(&mut self.sftp, "CLOSE", |out| put_string(out, &self.handle)).map(drop)
    }
}

impl Read for OpenFile {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let length = u32::try_from(out.len().min(PIECE_BYTES)).unwrap();
        let reply = ask(&mut self.sftp, "READ", |out| {
            read_fields(out, &self.handle, self.offset, length)
        });
        let piece = first_string(&reply.map_err(io::Error::other)?);
        if piece.is_empty() {
            ask(&mut self.sftp, "CLOSE", |out| put_string(out, &self.handle)).map_err(io::Error::other)?;
        }
        out[..piece.len()].copy_from_slice(&piece);
        self.offset += piece.len() as u64;
        Ok(piece.len())
    }
}
