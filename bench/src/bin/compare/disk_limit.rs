//! Limit of the disk: the highest rate of durable writes, without a network or a server.

use std::fs::File;
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use filegrid_base::uring::AlignedBuf;
use loadtest::{clock, prng};
use rustix::fs::{FallocateFlags, OFlags, fallocate, fcntl_setfl};
use rustix::io::{Errno, pwritev};

const MIB: usize = 1 << 20;
/// Size of the written file.
const FILE_BYTES: usize = 256 * MIB;
/// Capacity at which a buffer lies in a huge page. Direct writes from small pages can be half as fast.
const BUFFER_BYTES: usize = 512 << 10;

/// Way to write the file.
#[derive(Clone, Copy, Debug)]
struct Pattern {
    /// Number of threads, each with one write in flight.
    threads: usize,
    /// Number of buffers in a write.
    buffers_per_write: usize,
    /// Distance between flushes, which let the disk empty its cache while the other threads write.
    flush_bytes: usize,
}

/// Patterns of which the fastest counts.
///
/// Some disks gain most from large writes, and others from early flushes.
const PATTERNS: [Pattern; 2] = [
    Pattern {
        threads: 8,
        buffers_per_write: 4,
        flush_bytes: 32 * MIB,
    },
    Pattern {
        threads: 16,
        buffers_per_write: 1,
        flush_bytes: 8 * MIB,
    },
];

/// Returns the rate at which the disk of `directory` makes one large file durable, in MiB/s.
///
/// # Errors
///
/// If `directory` is not writable, or its disk is full.
pub(crate) fn measure(directory: &Path) -> Result<f64, String> {
    let path = directory.join("disk-limit");
    let failed = |error| format!("cannot measure the disk with {}: {error}", path.display());
    let mut fastest = 0.0_f64;
    for pattern in PATTERNS {
        let rate = write_file(&path, pattern);
        let removed = std::fs::remove_file(&path);
        fastest = fastest.max(rate.map_err(failed)?);
        removed.map_err(failed)?;
        // Freeing the blocks must not burden the next measurement.
        rustix::fs::sync();
    }
    Ok(fastest)
}

/// Returns the median of three calls of [`measure`].
///
/// # Errors
///
/// The same as [`measure`].
pub(crate) fn median_of_three(directory: &Path) -> Result<f64, String> {
    let mut rates = [measure(directory)?, measure(directory)?, measure(directory)?];
    rates.sort_by(f64::total_cmp);
    Ok(rates[1])
}

/// Writes and flushes a new file, and returns the rate in MiB/s.
///
/// Preparing the file and the content does not count.
fn write_file(path: &Path, pattern: Pattern) -> io::Result<f64> {
    let file = create_preallocated(path)?;
    let buffers: Vec<_> = (0..pattern.threads * pattern.buffers_per_write)
        .map(random_buffer)
        .collect();
    let slices: Vec<_> = buffers.iter().map(|buffer| IoSlice::new(buffer)).collect();
    let next_offset = AtomicUsize::new(0);
    let begun = clock::now();
    std::thread::scope(|scope| {
        let writers: Vec<_> = slices
            .chunks(pattern.buffers_per_write)
            .map(|content| scope.spawn(|| write_parts(&file, content, &next_offset, pattern.flush_bytes)))
            .collect();
        writers.into_iter().try_for_each(|writer| {
            let panicked = |_| io::Error::other("a writing thread panicked");
            writer.join().map_err(panicked)?
        })
    })?;
    file.sync_data()?;
    Ok((FILE_BYTES / MIB) as f64 / begun.elapsed().as_secs_f64())
}

/// Creates the file with all its blocks and for direct I/O, as far as the filesystem supports them.
///
/// Writes that extend a file would run one at a time.
fn create_preallocated(path: &Path) -> io::Result<File> {
    let file = File::create(path)?;
    for prepared in [
        fallocate(&file, FallocateFlags::empty(), 0, FILE_BYTES as u64),
        fcntl_setfl(&file, OFlags::DIRECT),
    ] {
        match prepared {
            Ok(()) | Err(Errno::OPNOTSUPP | Errno::INVAL) => {}
            Err(error) => return Err(error.into()),
        }
    }
    file.sync_all()?;
    Ok(file)
}

/// Returns a full buffer whose content a disk cannot compress, or skip as zeros.
fn random_buffer(seed: usize) -> AlignedBuf {
    let mut buffer = AlignedBuf::with_capacity(BUFFER_BYTES);
    buffer.resize_to_fill(BUFFER_BYTES);
    for (number, word) in (0..).zip(buffer.as_chunks_mut().0) {
        *word = prng::hash(seed as u64, number).to_le_bytes();
    }
    buffer
}

/// Writes `content` to the next unwritten part of the file, until the file is complete.
fn write_parts(
    file: &File,
    content: &[IoSlice<'_>],
    next_offset: &AtomicUsize,
    flush_bytes: usize,
) -> io::Result<()> {
    let length = content.len() * BUFFER_BYTES;
    loop {
        let offset = next_offset.fetch_add(length, Ordering::Relaxed);
        if offset >= FILE_BYTES {
            return Ok(());
        }
        if pwritev(file, content, offset as u64)? < length {
            return Err(io::Error::other("the disk accepted only part of a write"));
        }
        let end = offset + length;
        // The flush after the last write covers the end of the file.
        if end < FILE_BYTES && end.is_multiple_of(flush_bytes) {
            file.sync_data()?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_pattern_ends_its_writes_at_the_flushes_and_at_the_end_of_the_file() {
        for pattern in PATTERNS {
            let write_bytes = pattern.buffers_per_write * BUFFER_BYTES;
            assert!(pattern.flush_bytes.is_multiple_of(write_bytes), "{pattern:?}");
            assert!(FILE_BYTES.is_multiple_of(write_bytes), "{pattern:?}");
        }
    }
}
