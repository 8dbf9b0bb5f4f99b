//! Download of one file in parallel ranges, which a later command can continue.
//!
//! # Layout
//!
//! The unfinished file has the content at its final offsets. Behind it follow a digest of the `ETag` (32), and one byte
//! for each chunk: 1 once that chunk is durable. Those bytes are cut off before the file gets its name.

use std::io::{self, Read as _};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::time::UNIX_EPOCH;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use ureq::Body;
use ureq::http::Response;

use super::placement::Download;
use super::{Origin, Pull, Wanted};
use crate::checksum::{BUFFER_BYTES, crc32_of, piece_bytes, sha256_of, short_name};
use crate::error::{ErrorKind, Failure, TransferError};
use crate::limits::{CHUNK_BYTES, FILE_ATTEMPTS_MAX_COUNT};
use crate::local::LocalEntry;
use crate::reply::{header, unexpected};
use crate::report::Counter;
use crate::server::{Attempt, encode};

/// Length of the digest of the `ETag`.
const TAG_BYTES: u64 = 32;
/// Largest file: its marks must fit into memory.
const FILE_MAX_BYTES: u64 = 1 << 46;

/// Version of a file, as a response describes it.
struct Version {
    etag: String,
    size: u64,
    modified_ms: i64,
    /// SHA-256 in hexadecimal, once the server has computed it.
    sha256: Option<String>,
}

impl Version {
    fn of(response: &Response<Body>) -> Option<Self> {
        let size = match header(response, "Content-Range") {
            Some(range) => range.rsplit_once('/')?.1.parse().ok()?,
            None => header(response, "Content-Length")?.parse().ok()?,
        };
        let modified = httpdate::parse_http_date(header(response, "Last-Modified")?).ok()?;
        let sha256 = header(response, "Repr-Digest")
            .and_then(|digest| digest.strip_prefix("sha-256=:")?.split(':').next());
        Some(Self {
            etag: header(response, "ETag")?.to_owned(),
            size: Some(size).filter(|size| *size <= FILE_MAX_BYTES)?,
            modified_ms: modified
                .duration_since(UNIX_EPOCH)
                .ok()?
                .as_millis()
                .try_into()
                .ok()?,
            sha256: sha256
                .and_then(|sha256| BASE64.decode(sha256).ok())
                .map(hex::encode),
        })
    }

    fn chunk_count(&self) -> u64 {
        self.size.div_ceil(CHUNK_BYTES)
    }

    fn chunk(&self, index: u64) -> Range<u64> {
        index * CHUNK_BYTES..self.size.min((index + 1) * CHUNK_BYTES)
    }
}

/// Local file that receives a version.
struct Unfinished {
    version: Version,
    download: Download,
}

impl Unfinished {
    /// Opens the file, and empties it unless it has chunks of this version.
    fn open(place: &LocalEntry, version: Version) -> io::Result<Self> {
        let download = Download::open(place, true)?;
        let (file, tag) = (&download.file, short_name(version.etag.as_bytes()));
        let (length, mut found) = (
            version.size + TAG_BYTES + version.chunk_count(),
            vec![0; tag.len()],
        );
        let has_length = file.metadata()?.len() == length;
        if !has_length || file.read_exact_at(&mut found, version.size).is_err() || found != tag.as_bytes() {
            file.set_len(0)?;
            file.set_len(length)?;
            file.write_all_at(tag.as_bytes(), version.size)?;
        }
        Ok(Self { version, download })
    }

    /// Returns the indexes of the chunks that are not durable.
    fn missing_chunks(&self) -> io::Result<Vec<u64>> {
        let mut marks = vec![0; usize::try_from(self.version.chunk_count()).map_err(io::Error::other)?];
        self.download
            .file
            .read_exact_at(&mut marks, self.version.size + TAG_BYTES)?;
        Ok((0..)
            .zip(marks)
            .filter(|(_, mark)| *mark != 1)
            .map(|(index, _)| index)
            .collect())
    }

    /// Writes the response to the request for a chunk.
    fn receive(&self, index: u64, mut response: Response<Body>, moved: &Counter) -> Result<(), Failure> {
        let (mut range, mut buffer) = (self.version.chunk(index), Vec::new());
        let expected = format!("bytes {}-{}/{}", range.start, range.end - 1, self.version.size);
        if header(&response, "Content-Range")
            .map_or(range != (0..self.version.size), |found| found != expected)
        {
            return Err(unexpected("it has another range than the requested one"));
        }
        let mut body = response.body_mut().as_reader();
        while !range.is_empty() {
            buffer.resize(piece_bytes(&range, BUFFER_BYTES), 0);
            body.read_exact(&mut buffer).map_err(ureq::Error::Io)?;
            self.download
                .file
                .write_all_at(&buffer, range.start)
                .map_err(TransferError::from)?;
            range.start += buffer.len() as u64;
            moved.add(buffer.len() as u64);
        }
        // The connection serves the next request only after the end of this body.
        body.read(&mut [0]).map_err(ureq::Error::Io)?;
        if self.version.chunk_count() > 1 {
            let mark = |()| {
                self.download
                    .file
                    .write_all_at(&[1], self.version.size + TAG_BYTES + index)
            };
            self.download
                .file
                .sync_data()
                .and_then(mark)
                .map_err(TransferError::from)?;
        }
        Ok(())
    }
}

impl Pull<'_> {
    /// Downloads the present version of a file, and returns its size.
    pub(super) fn download(&self, file: &Wanted) -> Result<u64, TransferError> {
        let (mut attempt_count, mut doubted_crc32) = (0, None);
        loop {
            attempt_count += 1;
            match self.download_version(file, &mut doubted_crc32) {
                Err(error) if error.kind == ErrorKind::Mismatch => {
                    self.destination.discard_unfinished(&file.path);
                    if attempt_count == FILE_ATTEMPTS_MAX_COUNT {
                        return Err(error);
                    }
                }
                // A small part is of no use, and a large one must not keep the disk full.
                Err(error) if file.size <= CHUNK_BYTES || error.kind == ErrorKind::NoSpace => {
                    self.destination.discard_unfinished(&file.path);
                    return Err(error);
                }
                // After another failure the next command continues.
                result => return result,
            }
        }
    }

    fn download_version(&self, file: &Wanted, doubted_crc32: &mut Option<u32>) -> Result<u64, TransferError> {
        let route = format!(
            "/api/download/single?path={}",
            encode(&self.server.full_path(&file.path))
        );
        let request = |to: &Attempt<'_>, index: u64| {
            let range = format!("bytes={}-{}", index * CHUNK_BYTES, (index + 1) * CHUNK_BYTES - 1);
            to.get(&route).header("Range", range)
        };
        let moved = &self.report.moved_bytes;
        // The first response tells the version, so a small file needs no other.
        let (unfinished, missing) = self.server.request_content(|to| {
            let response = to.accept(request(to, 0).header("Want-Repr-Digest", "sha-256=1").call()?)?;
            let version = Version::of(&response).ok_or_else(|| unexpected("a file has no version"))?;
            let (unfinished, mut missing) = self.prepare(&file.path, version).map_err(TransferError::from)?;
            let lacking_bytes: u64 = missing
                .iter()
                .map(|index| unfinished.version.chunk(*index))
                .map(|range| range.end - range.start)
                .sum();
            if missing.first() == Some(&0) {
                unfinished.receive(missing.remove(0), response, moved)?;
            }
            self.report
                .resumed_bytes
                .add(unfinished.version.size - lacking_bytes);
            Ok((unfinished, missing))
        })?;
        let Unfinished { version, download } = &unfinished;
        let opened = &download.file;
        self.server.spare_threads.run_parts(missing, |index| {
            self.server.request_content(|to| {
                let response = to.accept(request(to, index).header("If-Match", &version.etag).call()?)?;
                unfinished.receive(index, response, moved)
            })
        })?;
        let is_intact = match (&version.sha256, &file.origin) {
            (Some(sha256), _) => hex::encode(sha256_of(opened, 0..version.size)?) == *sha256,
            // Other bytes than those of the event are a newer version if they arrive twice.
            (
                None,
                Origin::Event {
                    crc32: Some(expected),
                },
            ) if version.size == file.size => {
                let found = crc32_of(opened, version.size)?;
                found == *expected || doubted_crc32.replace(found) == Some(found)
            }
            (None, _) => {
                self.report.unverified.add(1);
                true
            }
        };
        if !is_intact {
            return Err(TransferError::new(
                ErrorKind::Mismatch,
                "the received bytes do not match its checksum",
            ));
        }
        opened.set_len(version.size)?;
        download.set_attributes(
            file.listed_time(version.size, || version.sha256.clone())
                .unwrap_or(version.modified_ms),
        )?;
        opened.sync_all()?;
        self.put_in_place(file)
            .inspect_err(|_| self.destination.discard_unfinished(&file.path))?;
        Ok(version.size)
    }

    /// Returns the unfinished file for a path, and the chunks that it lacks.
    fn prepare(&self, path: &str, version: Version) -> io::Result<(Unfinished, Vec<u64>)> {
        let place = self.destination.place(path)?;
        let unfinished = Unfinished::open(&place, version)?;
        let missing = unfinished.missing_chunks()?;
        Ok((unfinished, missing))
    }
}
