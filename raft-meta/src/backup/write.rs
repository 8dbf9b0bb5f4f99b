//! Writes a backup.

use std::io::Write;

use bytes::{BufMut, BytesMut};
use crc32fast::Hasher;
use filegrid_common::chunk::{self, Chunk};

use super::{BackupError, FORMAT, Header, MAGIC};
use crate::cluster_state::MetadataStore;
use crate::limits::SNAPSHOT_CHUNK_MAX_BYTES;
use crate::raft::applied_of;
use crate::state_machine::StateMachine as _;

/// Returns the number of entries that a member has applied. It rises with each change.
///
/// # Errors
///
/// If the number cannot be read.
pub fn applied_entries(store: &MetadataStore) -> Result<u64, BackupError> {
    applied_of(store.applied()?.as_deref()).ok_or_else(invalid_mark)
}

fn invalid_mark() -> BackupError {
    BackupError::Damaged("the applied position is invalid".to_owned())
}

/// Writes a backup of a member in this process, as of now, and returns its header with `to`. Blocks.
///
/// # Errors
///
/// If the rows cannot be read, and write errors of `to`.
pub fn write_store<W: Write>(
    store: &MetadataStore,
    cluster: &str,
    to: W,
) -> Result<(Header, W), BackupError> {
    let mut view = store.snapshot()?;
    let header = Header::of(cluster, &*view).ok_or_else(invalid_mark)?;
    let mut writer = BackupWriter::begin(to, &header)?;
    while let Some(rows) = view.next(SNAPSHOT_CHUNK_MAX_BYTES)? {
        writer.put(&rows)?;
    }
    writer.end().map(|(_, to)| (header, to))
}

/// Writes a backup to a [`Write`]. The caller must sync it if the backup has to be durable.
pub struct BackupWriter<W> {
    to: W,
    sum: Hasher,
    rows: u64,
}

impl<W: Write> BackupWriter<W> {
    /// Writes the header.
    ///
    /// # Errors
    ///
    /// Write errors of `to`.
    pub fn begin(to: W, header: &Header) -> Result<Self, BackupError> {
        let json = serde_json::to_vec(header).map_err(std::io::Error::from)?;
        let mut head = BytesMut::new();
        head.put_slice(MAGIC);
        head.put_u32_le(FORMAT);
        head.put_u32_le(u32::try_from(json.len()).unwrap_or(u32::MAX));
        head.put_slice(&json);
        let mut writer = Self {
            to,
            sum: Hasher::new(),
            rows: 0,
        };
        writer.write(&head)?;
        writer.write_sum()?;
        Ok(writer)
    }

    /// Writes rows, whose keys must follow all earlier ones.
    ///
    /// # Errors
    ///
    /// Write errors of `to`.
    pub fn put(&mut self, rows: &Chunk) -> Result<(), BackupError> {
        if rows.is_empty() {
            return Ok(());
        }
        let mut frame = BytesMut::with_capacity(4 + chunk::length_of(rows));
        frame.put_u32_le(u32::try_from(chunk::length_of(rows)).unwrap_or(u32::MAX));
        chunk::put(&mut frame, rows);
        self.rows += rows.len() as u64;
        self.write(&frame)
    }

    /// Writes the end and returns the number of rows, with `to`.
    ///
    /// # Errors
    ///
    /// Write errors of `to`.
    pub fn end(mut self) -> Result<(u64, W), BackupError> {
        let rows = self.rows;
        self.write(&0_u32.to_le_bytes())?;
        self.write(&rows.to_le_bytes())?;
        self.write_sum()?;
        self.to.flush()?;
        Ok((rows, self.to))
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), BackupError> {
        self.sum.update(bytes);
        Ok(self.to.write_all(bytes)?)
    }

    fn write_sum(&mut self) -> Result<(), BackupError> {
        let sum = self.sum.clone().finalize();
        self.write(&sum.to_le_bytes())
    }
}
