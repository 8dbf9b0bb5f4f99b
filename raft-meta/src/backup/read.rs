//! Reads a backup.

use std::io::{ErrorKind, Read};

use crc32fast::Hasher;
use filegrid_common::chunk::{self, Chunk};
use filegrid_common::limits::FRAME_MAX_BYTES;

use super::{BackupError, FORMAT, Header, MAGIC};
use crate::limits::BACKUP_HEADER_MAX_BYTES;

/// Reads a backup frame by frame. The rows are only verified once the end is reached.
pub struct BackupReader<R> {
    from: R,
    sum: Hasher,
    header: Header,
    rows: u64,
    last: Vec<u8>,
    ended: bool,
}

impl<R: Read> BackupReader<R> {
    /// Reads the header.
    ///
    /// # Errors
    ///
    /// If the file is no backup, or one of another version.
    pub fn open(from: R) -> Result<Self, BackupError> {
        let mut reader = Self {
            from,
            sum: Hasher::new(),
            header: Header::default(),
            rows: 0,
            last: Vec::new(),
            ended: false,
        };
        if reader.take(MAGIC.len())? != MAGIC {
            return Err(damaged("the signature is missing"));
        }
        let format = reader.number()?;
        if format != FORMAT {
            return Err(BackupError::Refused(format!(
                "the backup has format {format}; this program reads format {FORMAT}"
            )));
        }
        let length = reader.length(BACKUP_HEADER_MAX_BYTES)?;
        let json = reader.take(length)?;
        reader.check_sum()?;
        let header = serde_json::from_slice(&json);
        reader.header = header.map_err(|error| damaged(&error.to_string()))?;
        Ok(reader)
    }

    /// Returns the header.
    #[must_use]
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Returns the next rows. At the end verifies the whole backup and returns `None`.
    ///
    /// # Errors
    ///
    /// If the backup is damaged or incomplete.
    pub fn next_rows(&mut self) -> Result<Option<Chunk>, BackupError> {
        if self.ended {
            return Ok(None);
        }
        let length = self.length(FRAME_MAX_BYTES)?;
        if length == 0 {
            return self.end().map(|()| None);
        }
        let mut bytes = self.take(length)?.into();
        let rows = chunk::get(&mut bytes).filter(|rows| bytes.is_empty() && !rows.is_empty());
        let rows = rows.ok_or_else(|| damaged("a frame has no valid rows"))?;
        for (key, _) in &rows {
            if *key <= self.last {
                return Err(damaged("the rows are out of order"));
            }
            self.last.clone_from(key);
        }
        self.rows += rows.len() as u64;
        Ok(Some(rows))
    }

    /// Reads and verifies the backup up to its end, and returns the number of rows.
    ///
    /// # Errors
    ///
    /// If the backup is damaged or incomplete.
    pub fn verify(mut self) -> Result<u64, BackupError> {
        while self.next_rows()?.is_some() {}
        Ok(self.rows)
    }

    fn end(&mut self) -> Result<(), BackupError> {
        let rows = self.take(8)?;
        if rows != self.rows.to_le_bytes() {
            return Err(damaged("rows are missing"));
        }
        self.check_sum()?;
        if self.from.read(&mut [0])? != 0 {
            return Err(damaged("bytes follow the end"));
        }
        self.ended = true;
        Ok(())
    }

    fn length(&mut self, max_bytes: usize) -> Result<usize, BackupError> {
        let length = self.number()? as usize;
        if length > max_bytes {
            return Err(damaged("a length exceeds its limit"));
        }
        Ok(length)
    }

    fn number(&mut self) -> Result<u32, BackupError> {
        let bytes = self.take(4)?;
        Ok(bytes.first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes)))
    }

    fn check_sum(&mut self) -> Result<(), BackupError> {
        let sum = self.sum.clone().finalize();
        if self.number()? != sum {
            return Err(damaged("the checksum does not match"));
        }
        Ok(())
    }

    fn take(&mut self, length: usize) -> Result<Vec<u8>, BackupError> {
        let mut bytes = vec![0; length];
        self.from
            .read_exact(&mut bytes)
            .map_err(|error| match error.kind() {
                ErrorKind::UnexpectedEof => damaged("the file is truncated"),
                _ => error.into(),
            })?;
        self.sum.update(&bytes);
        Ok(bytes)
    }
}

fn damaged(why: &str) -> BackupError {
    BackupError::Damaged(why.to_owned())
}
