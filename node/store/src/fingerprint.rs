//! Fingerprints of the files of the store, by which two replicas find equal ones without reading them.
//!
//! Equal fingerprints mean that one file can stand for the other. A file without one must be copied.

use std::collections::HashMap;
use std::io;
use std::path::Path;

use aws_lc_rs::digest::{Context, SHA256};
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
    /// For a directory of segments: the highest generation of each start that the tree has applied.
    last_generations: Option<HashMap<u64, u64>>,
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
        let log = directory.parent().filter(|_| directory.ends_with("log"));
        let log = log.and_then(|log| log.file_name()?.to_str()?.strip_prefix("shard-")?.parse().ok());
        let last_generations = log.map(|log| last_generations(view, files, directory, log));
        Ok(Self {
            view,
            files,
            directory,
            last_generations: last_generations.transpose()?,
        })
    }

    /// Returns the fingerprint of the file with a name; `None` if it has none or cannot be read. Blocks.
    #[must_use]
    pub fn of(&self, name: &str) -> Option<Fingerprint> {
        let path = self.directory.join(name);
        let mut digest = Context::new(&SHA256);
        digest.update(&self.files.size(&path).ok()?.to_le_bytes());
        match &self.last_generations {
            Some(last_generations) => add_segment(&mut digest, self.files, &path, last_generations).ok()?,
            None => {
                for extent in extents_of(self.view, blob_named(name)?)? {
                    for number in [extent.offset, extent.length, u64::from(extent.crc32)] {
                        digest.update(&number.to_le_bytes());
                    }
                }
            }
        }
        digest.finish().as_ref().first_chunk().copied()
    }
}

/// Adds the first header of a segment that its start has filled, and all bytes of any other.
///
/// Replicas may differ in the batches that were being written when a start ended.
fn add_segment(
    digest: &mut Context,
    files: &dyn StoredFiles,
    path: &Path,
    last_generations: &HashMap<u64, u64>,
) -> io::Result<()> {
    let is_full = |header: &BatchHeader| {
        let last = last_generations.get(&(header.generation >> 32));
        last.is_some_and(|last| header.generation < *last)
    };
    if let Some(header) = first_header(files, path).filter(is_full) {
        digest.update(&header.generation.to_le_bytes());
        digest.update(&header.crc.to_le_bytes());
        return Ok(());
    }
    let (mut offset, mut buffer) = (0, vec![0; READ_BYTES]);
    while let length @ 1.. = files.read_at(path, &mut buffer, offset)? {
        offset += length as u64;
        digest.update(buffer.get(..length).unwrap_or_default());
    }
    Ok(())
}

/// Returns the highest generation of each start whose records the tree has applied.
fn last_generations(
    view: &dyn View,
    files: &dyn StoredFiles,
    directory: &Path,
    log: u8,
) -> Result<HashMap<u64, u64>, StoreError> {
    let Some(applied) = applied_position(view, log)? else {
        return Ok(HashMap::new());
    };
    let live = live_segments(view, log)?;
    let headers = live
        .keys()
        .filter_map(|segment| first_header(files, &directory.join(segment_name(*segment))));
    // A segment may have been recycled since the tree was read.
    let generations = headers
        .map(|header| header.generation)
        .filter(|one| *one < applied.generation);
    let mut last = HashMap::new();
    for generation in generations.chain([applied.generation]) {
        let known = last.entry(generation >> 32).or_insert(generation);
        *known = generation.max(*known);
    }
    Ok(last)
}

pub(crate) fn first_header(files: &dyn StoredFiles, path: &Path) -> Option<BatchHeader> {
    let mut bytes = [0; BATCH_HEADER_BYTES];
    files.read_at(path, &mut bytes, 0).ok()?;
    BatchHeader::decode(&bytes).filter(|header| header.offset == 0)
}
