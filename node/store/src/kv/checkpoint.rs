//! The copy of the tree: a file with all rows, from which a lost or damaged tree is rebuilt.
//!
//! The logs keep every record after the positions of the copy, so both together have every change.
//!
//! The metadata member's rows could not replace the copy: they lack resumable uploads and the locations of small files,
//! and one power cut can damage both. The copy is a separate file, because hard links to the tables would share their
//! damage.
//!
//! # Layout
//!
//! `FGCHECK1`, then frames, little endian: length of the rows (4), their CRC32 (4), rows as in
//! [`filegrid_common::chunk`], in the order of their keys. The first frame has the positions of
//! the logs, possibly none. A frame without rows is the end.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::ops::ControlFlow;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use bytes::BytesMut;
use filegrid_common::atomic_file::sync_parent;
use filegrid_common::chunk::{self, Chunk};
use filegrid_tree::{RowKind, View, ViewError};

use super::continue_if;
use crate::log::Position;

const MAGIC: &[u8; 8] = b"FGCHECK1";
/// Target size of the rows in a frame.
const FRAME_BYTES: usize = 1 << 20;
/// Maximum length of a frame. A row has at most some hundred kilobytes.
const FRAME_MAX_BYTES: usize = 64 << 20;
/// Bytes written between two syncs. Without them a long last sync would delay the logs.
const SYNC_BYTES: u64 = 16 << 20;

/// Positions and length of a copy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Checkpoint {
    /// Position up to which the copy has each log.
    positions: BTreeMap<u8, Position>,
    /// Length of the file.
    pub(super) bytes: u64,
}

/// An error that prevents writing or reading a copy.
#[derive(Debug, thiserror::Error)]
pub(super) enum CheckpointError {
    #[error(transparent)]
    Rows(#[from] ViewError),
    #[error("{0}")]
    Disk(#[from] io::Error),
    #[error("the disk has no room for the copy")]
    Full,
    #[error("the copy does not match its checksum")]
    Damaged,
}

impl Checkpoint {
    /// Returns the generation from which on a log's segments are needed to rebuild the tree.
    pub(super) fn needs_from(&self, log: u8) -> u64 {
        self.positions.get(&log).map_or(0, |position| position.generation)
    }

    /// Returns true if rows at these positions may lack changes that the logs no longer have.
    pub(super) fn is_ahead_of(&self, positions: &BTreeMap<u8, Position>) -> bool {
        let place = |position: &Position| (position.generation, position.offset);
        self.positions.iter().any(|(log, needed)| {
            let found = positions.get(log);
            found.is_none_or(|found| place(found) < place(needed))
        })
    }
}

/// Reads the applied position of each log from the rows.
pub(super) fn positions(view: &dyn View) -> Result<BTreeMap<u8, Position>, ViewError> {
    let (from, to) = RowKind::Position.range();
    let mut found = BTreeMap::new();
    let mut unreadable = false;
    view.scan(&from, &to, &mut |key, value| {
        match position(key, value) {
            Some((log, position)) => drop(found.insert(log, position)),
            None => unreadable = true,
        }
        ControlFlow::Continue(())
    })?;
    if unreadable {
        return Err(ViewError(
            "cannot read the applied position of a log: its row is invalid".to_owned(),
        ));
    }
    Ok(found)
}

fn position(key: &[u8], value: &[u8]) -> Option<(u8, Position)> {
    Some((*key.get(1)?, serde_json::from_slice(value).ok()?))
}

/// Writes a copy, which replaces the earlier one atomically once it is durable. Blocks.
pub(super) fn write(path: &Path, view: &dyn View) -> Result<Checkpoint, CheckpointError> {
    let fresh = path.with_extension("new");
    let written = write_to(&fresh, view).and_then(|checkpoint| {
        std::fs::rename(&fresh, path)?;
        sync_parent(path)?;
        Ok(checkpoint)
    });
    if written.is_err() {
        // An unfinished copy would take the space that others need.
        let _ = std::fs::remove_file(&fresh);
    }
    written
}

fn write_to(path: &Path, view: &dyn View) -> Result<Checkpoint, CheckpointError> {
    let mut options = File::options();
    let file = options.write(true).create(true).truncate(true).mode(0o600);
    let mut writer = Writer {
        file: file.open(path)?,
        bytes: 0,
        synced: 0,
    };
    writer.write(MAGIC)?;
    let positions = positions(view)?;
    let (from, behind) = RowKind::Position.range();
    let mut rows = Chunk::new();
    view.scan(&from, &behind, &mut |key, value| {
        rows.push((key.to_vec(), value.to_vec()));
        ControlFlow::Continue(())
    })?;
    writer.frame(&rows)?;
    rows.clear();
    let (mut bytes, mut failed) = (0, None);
    // No key begins with 0xff.
    view.scan(&behind, &[0xff], &mut |key, value| {
        rows.push((key.to_vec(), value.to_vec()));
        bytes += key.len() + value.len();
        if bytes >= FRAME_BYTES {
            bytes = 0;
            failed = writer.frame(&std::mem::take(&mut rows)).err();
        }
        continue_if(failed.is_none())
    })?;
    failed.map_or(Ok(()), Err)?;
    if !rows.is_empty() {
        writer.frame(&rows)?;
    }
    writer.frame(&Chunk::new())?;
    writer.file.sync_all()?;
    Ok(Checkpoint {
        positions,
        bytes: writer.bytes,
    })
}

struct Writer {
    file: File,
    bytes: u64,
    synced: u64,
}

impl Writer {
    fn frame(&mut self, rows: &Chunk) -> Result<(), CheckpointError> {
        let mut frame = BytesMut::with_capacity(chunk::length_of(rows));
        chunk::put(&mut frame, rows);
        let length = u32::try_from(frame.len()).unwrap_or(u32::MAX);
        self.write(&length.to_le_bytes())?;
        self.write(&crc32fast::hash(&frame).to_le_bytes())?;
        self.write(&frame)?;
        if self.bytes - self.synced >= SYNC_BYTES {
            self.file.sync_data()?;
            self.synced = self.bytes;
            let disk = rustix::fs::fstatvfs(&self.file).map_err(io::Error::from)?;
            if disk.f_bavail * disk.f_frsize < self.bytes {
                return Err(CheckpointError::Full);
            }
        }
        Ok(())
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), CheckpointError> {
        self.bytes += bytes.len() as u64;
        self.file.write_all(bytes).map_err(|error| match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => CheckpointError::Full,
            _ => error.into(),
        })
    }
}

/// Reads the positions and the length of a copy; returns `None` if there is no copy.
pub(super) fn read_head(path: &Path) -> Result<Option<Checkpoint>, CheckpointError> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let bytes = file.metadata()?.len();
    let mut reader = Reader::open(file)?;
    let rows = reader.frame()?;
    let positions = rows.iter().map(|(key, value)| position(key, value));
    let positions = positions.collect::<Option<_>>().ok_or(CheckpointError::Damaged)?;
    Ok(Some(Checkpoint { positions, bytes }))
}

/// Passes all rows to `with`, in the order of their keys.
///
/// They are complete only if this returns without an error.
pub(super) fn read<E: From<CheckpointError>>(
    path: &Path,
    mut with: impl FnMut(Vec<u8>, Vec<u8>) -> Result<(), E>,
) -> Result<(), E> {
    let file = File::open(path).map_err(CheckpointError::from)?;
    let mut reader = Reader::open(file)?;
    let mut rows = reader.frame()?;
    loop {
        for (key, value) in rows {
            with(key, value)?;
        }
        rows = reader.frame()?;
        if rows.is_empty() {
            return Ok(());
        }
    }
}

struct Reader(BufReader<File>);

impl Reader {
    fn open(file: File) -> Result<Self, CheckpointError> {
        let mut reader = Self(BufReader::new(file));
        if reader.take::<8>()? != *MAGIC {
            return Err(CheckpointError::Damaged);
        }
        Ok(reader)
    }

    fn frame(&mut self) -> Result<Chunk, CheckpointError> {
        let length = u32::from_le_bytes(self.take()?) as usize;
        let sum = u32::from_le_bytes(self.take()?);
        if length > FRAME_MAX_BYTES {
            return Err(CheckpointError::Damaged);
        }
        let mut frame = vec![0; length];
        self.fill(&mut frame)?;
        if crc32fast::hash(&frame) != sum {
            return Err(CheckpointError::Damaged);
        }
        chunk::get(&mut frame.into()).ok_or(CheckpointError::Damaged)
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], CheckpointError> {
        let mut bytes = [0; N];
        self.fill(&mut bytes)?;
        Ok(bytes)
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), CheckpointError> {
        self.0.read_exact(bytes).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => CheckpointError::Damaged,
            _ => error.into(),
        })
    }
}
