//! Fingerprints of the files of the store, by which two replicas find equal ones without reading them.
//!
//! Equal fingerprints mean that one file can stand for the other. A file without one must be copied.
//!
//! The fingerprint of a blob consists of the checksums of its file, and that of a full segment is its first header.

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::Path;

use aws_lc_rs::digest::{Context, SHA256};
use filegrid_base::limits::BLOCK_BYTES;
use filegrid_tree::View;

use crate::committer::{applied_position, live_segments};
use crate::log::{BATCH_HEADER_BYTES, BatchHeader, segment_name};
use crate::orphan_gc::blob_named;
use crate::{StoreError, extents_of};

/// Bytes of a segment that are read at a time.
const READ_BYTES: usize = 1 << 20;

/// Fingerprint of a file.
pub type Fingerprint = [u8; 16];

/// Blocking access to the files of a `DATA`.
pub trait StoredFiles {
    /// Returns the length of a file in bytes.
    ///
    /// # Errors
    ///
    /// If the file is missing, or the disk fails.
    fn size(&self, path: &Path) -> io::Result<u64>;

    /// Fills a buffer. Returns fewer bytes only at the end of the file.
    ///
    /// # Errors
    ///
    /// As for [`StoredFiles::size`].
    fn read_at(&self, path: &Path, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
}

/// Finds the fingerprints of the files in one directory of a `DATA`.
pub struct Fingerprints<'a> {
    view: &'a dyn View,
    files: &'a dyn StoredFiles,
    directory: &'a Path,
    /// `None` unless the directory has the segments of a log.
    log: Option<AppliedLog>,
}

/// State of a log in the tree.
#[derive(Default)]
struct AppliedLog {
    /// Highest generation of each start whose records the tree has applied.
    last_generations: HashMap<u64, u64>,
    /// Names of the segments with live bytes.
    live: HashSet<String>,
}

impl AppliedLog {
    /// Returns true if its start has filled the segment with this first header.
    ///
    /// Replicas may differ in the batches that were being written when a start ended.
    fn is_full(&self, header: &BatchHeader) -> bool {
        let last = self.last_generations.get(&(header.generation >> 32));
        last.is_some_and(|last| header.generation < *last)
    }
}

impl<'a> Fingerprints<'a> {
    /// Prepares for the files of a directory. `view` shows the tree of its `DATA`. Blocks.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn new(
        view: &'a dyn View,
        files: &'a dyn StoredFiles,
        directory: &'a Path,
    ) -> Result<Self, StoreError> {
        let log = log_of_segments(directory).map(|log| applied_log(view, files, directory, log));
        Ok(Self {
            view,
            files,
            directory,
            log: log.transpose()?,
        })
    }

    /// Returns the fingerprint of the file with a name; `None` if it has none or cannot be read. Blocks.
    #[must_use]
    pub fn of(&self, name: &str) -> Option<Fingerprint> {
        let path = self.directory.join(name);
        let mut digest = begin(self.files, &path)?;
        let Some(log) = &self.log else {
            for extent in extents_of(self.view, blob_named(name)?)? {
                for number in [extent.offset, extent.length, u64::from(extent.crc32)] {
                    digest.update(&number.to_le_bytes());
                }
            }
            return Some(finish(digest));
        };
        if let Some(header) = first_header(self.files, &path).filter(|header| log.is_full(header)) {
            return segment_fingerprint(self.files, &path, &header);
        }
        let (mut offset, mut buffer) = (0, vec![0; READ_BYTES]);
        while let length @ 1.. = self.files.read_at(&path, &mut buffer, offset).ok()? {
            offset += length as u64;
            digest.update(buffer.get(..length).unwrap_or_default());
        }
        Some(finish(digest))
    }

    /// Works like [`Self::of`], but reads at most a header, and gives none to a blob that may be growing.
    ///
    /// If the replicas were in sync during the start `common_start`, they agree on all segments of earlier starts, and
    /// an unused segment of one can stand for an unused segment of the other.
    #[must_use]
    pub fn quickly_of(&self, name: &str, common_start: Option<u32>) -> Option<Fingerprint> {
        let path = self.directory.join(name);
        let Some(log) = &self.log else {
            let extents = extents_of(self.view, blob_named(name)?)?;
            let end = extents.iter().map(|extent| extent.offset + extent.length).max()?;
            let has_no_more = self.files.size(&path).ok()? <= end.next_multiple_of(BLOCK_BYTES as u64);
            return has_no_more.then(|| self.of(name))?;
        };
        match first_header(self.files, &path) {
            Some(header) => {
                let is_earlier = common_start.is_some_and(|start| header.generation >> 32 < u64::from(start));
                (is_earlier || log.is_full(&header))
                    .then(|| segment_fingerprint(self.files, &path, &header))?
            }
            None if common_start.is_some() && !log.live.contains(name) => {
                begin(self.files, &path).map(finish)
            }
            None => None,
        }
    }
}

/// Returns the number of the log whose segments are in a directory.
pub(crate) fn log_of_segments(directory: &Path) -> Option<u8> {
    let log = directory.parent().filter(|_| directory.ends_with("log"))?;
    log.file_name()?.to_str()?.strip_prefix("shard-")?.parse().ok()
}

/// Returns the fingerprint that the segment in a file has if it is full.
#[must_use]
pub fn full_segment_fingerprint(files: &dyn StoredFiles, path: &Path) -> Option<Fingerprint> {
    segment_fingerprint(files, path, &first_header(files, path)?)
}

fn segment_fingerprint(files: &dyn StoredFiles, path: &Path, first: &BatchHeader) -> Option<Fingerprint> {
    let mut digest = begin(files, path)?;
    digest.update(&first.generation.to_le_bytes());
    digest.update(&first.crc.to_le_bytes());
    Some(finish(digest))
}

/// Returns the fingerprint of some bytes. A CRC32 would not do: clients choose the bytes.
#[must_use]
pub fn fingerprint_of(bytes: &[u8]) -> Fingerprint {
    let mut digest = Context::new(&SHA256);
    digest.update(bytes);
    finish(digest)
}

/// Begins the fingerprint of a file with its size.
fn begin(files: &dyn StoredFiles, path: &Path) -> Option<Context> {
    let mut digest = Context::new(&SHA256);
    digest.update(&files.size(path).ok()?.to_le_bytes());
    Some(digest)
}

fn finish(digest: Context) -> Fingerprint {
    digest
        .finish()
        .as_ref()
        .first_chunk()
        .copied()
        .unwrap_or_default()
}

fn applied_log(
    view: &dyn View,
    files: &dyn StoredFiles,
    directory: &Path,
    log: u8,
) -> Result<AppliedLog, StoreError> {
    let Some(applied) = applied_position(view, log)? else {
        return Ok(AppliedLog::default());
    };
    let live: HashSet<_> = live_segments(view, log)?.into_keys().map(segment_name).collect();
    let headers = live
        .iter()
        .filter_map(|name| first_header(files, &directory.join(name)));
    // A segment may have been recycled since the tree was read.
    let generations = headers
        .map(|header| header.generation)
        .filter(|one| *one < applied.generation);
    let mut last = HashMap::new();
    for generation in generations.chain([applied.generation]) {
        let known = last.entry(generation >> 32).or_insert(generation);
        *known = generation.max(*known);
    }
    Ok(AppliedLog {
        last_generations: last,
        live,
    })
}

fn first_header(files: &dyn StoredFiles, path: &Path) -> Option<BatchHeader> {
    let mut bytes = [0; BATCH_HEADER_BYTES];
    files.read_at(path, &mut bytes, 0).ok()?;
    BatchHeader::decode(&bytes).filter(|header| header.offset == 0)
}
