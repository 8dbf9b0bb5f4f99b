//! Invariants of the node's parsers that hold for any input: the bodies of the fuzz targets.
//!
//! Each target is a plain function that panics if an invariant is violated. `cargo fuzz` calls it with
//! generated inputs, `cargo test` with the seeds in `seeds/<target>`.
//!
//! Each target compares its result with a second method, such as a grammar, because code that indexes nothing rarely
//! panics. `node/fuzz` is a separate workspace, so that only those who fuzz compile `libFuzzer`.

#![allow(clippy::unwrap_used, reason = "a failure here is a finding")]

mod archive;
mod chunked;
mod ftp;
mod head;
mod log;
mod multipart;
mod range;
mod sftp;

pub use self::archive::archive;
pub use self::chunked::chunked;
pub use self::ftp::ftp;
pub use self::head::head;
pub use self::log::log;
pub use self::multipart::multipart;
pub use self::range::range;
pub use self::sftp::sftp;

/// Fragment sizes in which an input arrives. The result must not depend on them.
const STRIDES: [usize; 4] = [1, 3, 64, usize::MAX];

/// Returns the number of received bytes after each fragment of `stride` bytes.
fn arrivals(length: usize, stride: usize) -> impl Iterator<Item = usize> {
    let steps = length.div_ceil(stride);
    (1..=steps).map(move |step| step.saturating_mul(stride).min(length))
}

/// Returns the offset of the first match, by a naive search.
fn find(haystack: &[u8], needle: &[u8]) -> Option<usize> {
    haystack.windows(needle.len()).position(|window| window == needle)
}

/// Returns the first line without its line feed, and the rest.
fn first_line(data: &[u8]) -> (&[u8], &[u8]) {
    match data.iter().position(|byte| *byte == b'\n') {
        Some(at) => (&data[..at], &data[at + 1..]),
        None => (data, &[]),
    }
}

/// Reader that takes values from the start of an input, and zeros behind its end.
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn take(&mut self, length: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(length.min(self.0.len()));
        self.0 = rest;
        taken
    }

    fn byte(&mut self) -> u8 {
        self.take(1).first().copied().unwrap_or(0)
    }

    fn number(&mut self) -> u64 {
        let mut bytes = [0; 8];
        let taken = self.take(8);
        bytes[..taken.len()].copy_from_slice(taken);
        u64::from_le_bytes(bytes)
    }
}
