//! Download of many small files in one ZIP archive.
//!
//! The archive has the files in the order of the request, with their CRC32. Its names are not used.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::File;
use std::io::{self, Cursor, Read as _, Write as _};
use std::os::unix::fs::MetadataExt as _;

use aws_lc_rs::digest::{SHA256, digest};
use serde::Deserialize;
use serde_json::json;
use zip::{ExtraField, ZipArchive};

use super::placement::Download;
use super::{Pull, Wanted};
use crate::error::{ErrorKind, Failure, TransferError};
use crate::platform::sync_filesystem;
use crate::server::encode;

/// Bytes of an archive for each file besides its content: two headers with the longest name.
const HEADERS_MAX_BYTES: u64 = 1024;
/// Number of files up to which each is synced.
///
/// More files get one sync of their filesystem, which also waits for the writes of other programs.
const SYNCED_EACH_MAX_COUNT: usize = 8;

type Archive = ZipArchive<Cursor<Vec<u8>>>;

impl Pull<'_> {
    /// Downloads files together. If one of them prevents that, the others are tried in halves.
    pub(super) fn fetch_batch(&self, files: &[Wanted]) -> Result<(), TransferError> {
        if files.len() <= 1 {
            return files.iter().try_for_each(|file| self.fetch_alone(file));
        }
        match self.request_archive(files) {
            Ok(archive) => {
                let discard = |file: &Wanted| self.destination.discard_unfinished(&file.path);
                self.unpack(files, archive)
                    .inspect_err(|_| files.iter().for_each(discard))
            }
            Err(error) if error.ends_transfer() => Err(error),
            Err(_) => {
                let (first, second) = files.split_at(files.len() / 2);
                self.fetch_batch(first).and_then(|()| self.fetch_batch(second))
            }
        }
    }

    fn request_archive(&self, files: &[Wanted]) -> Result<Archive, TransferError> {
        #[derive(Deserialize)]
        struct Prepared {
            rslt: String,
        }

        let changed = || TransferError::new(ErrorKind::Mismatch, "the files have changed");
        let request =
            json!({ "Filelist": Vec::from_iter(files.iter().map(|file| self.server.full_path(&file.path))) });
        let max_bytes: u64 = files.iter().map(|file| file.size + HEADERS_MAX_BYTES).sum();
        let mut prepared = None;
        let bytes = self.server.request_content(|to| {
            let id = match prepared.take() {
                Some(id) => id,
                None => {
                    to.post_json::<Prepared>("/api/download/prepare", &request)?
                        .into_body()
                        .rslt
                }
            };
            let route = format!("/api/download/multi?id={}&release=true", encode(&id));
            let response = to.accept(to.get(&route).call()?);
            // The rate limit of a proxy may refuse the second of two requests each time.
            prepared = matches!(response, Err(Failure::Foreign { .. })).then_some(id);
            let mut response = response?;
            let length = response.body().content_length().unwrap_or(max_bytes);
            if length > max_bytes {
                return Err(changed().into());
            }
            let mut bytes = Vec::with_capacity(usize::try_from(length).unwrap_or(0));
            let read = response
                .body_mut()
                .as_reader()
                .take(max_bytes + 1)
                .read_to_end(&mut bytes);
            read.map_err(ureq::Error::Io)?;
            Ok(bytes)
        })?;
        let mut archive = ZipArchive::new(Cursor::new(bytes)).map_err(|_| changed())?;
        // A directory that has replaced a file has entries with a slash, and shifts all later ones.
        let is_file = |index| {
            archive
                .by_index(index)
                .is_ok_and(|entry| !entry.name_raw().contains(&b'/'))
        };
        if (0..files.len()).all(is_file) && archive.len() == files.len() {
            Ok(archive)
        } else {
            Err(changed())
        }
    }

    /// Writes all files under other names, makes them durable, and only then renames them.
    ///
    /// If the disk fills up, the files that it has taken are still finished.
    fn unpack(&self, files: &[Wanted], mut archive: Archive) -> Result<(), TransferError> {
        let (mut written, mut doubtful, mut content) = (Vec::new(), Vec::new(), Vec::new());
        // A file on each filesystem that has received one.
        let mut filesystems = BTreeMap::new();
        let mut ended = Ok(());
        for (index, file) in files.iter().enumerate() {
            let Some(modified_ms) = read_entry(&mut archive, index, file, &mut content) else {
                doubtful.push(file);
                continue;
            };
            let write = self
                .write_unfinished(file, &content, modified_ms)
                .and_then(|opened| {
                    if files.len() <= SYNCED_EACH_MAX_COUNT {
                        opened.sync_all()?;
                    } else if let Entry::Vacant(place) = filesystems.entry(opened.metadata()?.dev()) {
                        place.insert(opened);
                    }
                    Ok(())
                });
            match self.report.settle(&file.path, write) {
                Ok(Some(())) => written.push(file),
                failed => {
                    self.destination.discard_unfinished(&file.path);
                    ended = failed.map(drop);
                }
            }
            if ended.is_err() {
                break;
            }
        }
        drop(archive);
        for opened in filesystems.values() {
            let failed =
                |error| TransferError::new(ErrorKind::Fatal, format!("cannot sync the local disk: {error}"));
            sync_filesystem(opened).map_err(failed)?;
        }
        for file in written {
            match self.report.settle(&file.path, self.put_in_place(file))? {
                Some(()) => self.note_fetched(&file.path, file.size),
                None => self.destination.discard_unfinished(&file.path),
            }
            self.report.moved_bytes.add(file.size);
        }
        ended?;
        doubtful.into_iter().try_for_each(|file| self.fetch_alone(file))
    }

    fn write_unfinished(&self, file: &Wanted, content: &[u8], modified_ms: i64) -> io::Result<File> {
        let mut download = Download::open(&self.destination.place(&file.path)?, false)?;
        download.file.write_all(content)?;
        download.set_attributes(modified_ms)?;
        Ok(download.file)
    }
}

/// Reads the content of a file, and returns its time; `None` for a wrong checksum or size.
fn read_entry(archive: &mut Archive, index: usize, file: &Wanted, content: &mut Vec<u8>) -> Option<i64> {
    let mut entry = archive.by_index(index).ok()?;
    content.clear();
    // The library compares the CRC32 at the end of the entry.
    entry.by_ref().take(file.size + 1).read_to_end(content).ok()?;
    if content.len() as u64 != file.size {
        return None;
    }
    file.listed_time(file.size, || Some(hex::encode(digest(&SHA256, content))))
        .or_else(|| {
            let time_s = entry.extra_data_fields().find_map(|field| match field {
                ExtraField::ExtendedTimestamp(times) => times.mod_time(),
                _ => None,
            });
            // Later times than 2038 do not fit.
            let time_s = time_s.map(u32::cast_signed).filter(|time_s| *time_s < i32::MAX)?;
            Some(i64::from(time_s) * 1000)
        })
}
