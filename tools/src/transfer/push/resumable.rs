//! Upload of a large file by `/api/uploads`, in parallel parts that a later command can continue.

use std::fs::{self, DirBuilder, File};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::PathBuf;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use filegrid_common::atomic_file;
use serde::{Deserialize, Serialize};
use ureq::http::Response;
use ureq::{Body, RequestBuilder, SendBody};

use super::Push;
use super::form::{FormFile, SourceReader};
use super::source::FileState;
use crate::transfer::checksum::{sha256_of, short_name};
use crate::transfer::error::{ErrorKind, Failure, TransferError};
use crate::transfer::limits::{
    CHUNK_BYTES, FILE_ATTEMPTS_MAX_COUNT, PART_CONNECTIONS_COUNT, PART_MIN_BYTES, RESUMABLE_LIFETIME,
};
use crate::transfer::listing::Listing;
use crate::transfer::server::{Attempt, Server, accept, header, unexpected};
use crate::transfer::split_path;

const ROUTE: &str = "/api/uploads";

/// Directory with a record for each unfinished upload of this user of the machine.
///
/// Without one, an upload continues only within its command.
pub(super) struct UploadRecords(Option<PathBuf>);

/// Unfinished upload. Its routes are secrets, so only the user may read it.
#[derive(Serialize, Deserialize)]
struct Record {
    state: FileState,
    /// Inode and change time. Another file may have the same size and modification time.
    inode: Option<(u64, i64, i64)>,
    /// Route of each part. A single one is the upload of the whole file.
    routes: Vec<String>,
}

impl UploadRecords {
    /// Finds the directory, and removes the records of expired uploads.
    pub(super) fn open(server: &Server) -> Self {
        let variable = |name| {
            std::env::var_os(name)
                .filter(|value| !value.is_empty())
                .map(PathBuf::from)
        };
        let state = variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")));
        // The uploads of a temporary user end with it.
        let directory = state
            .filter(|_| !server.login.is_temporary)
            .map(|state| state.join("filegridctl/uploads"));
        for record in directory.iter().flat_map(fs::read_dir).flatten().flatten() {
            let written = record.metadata().and_then(|metadata| metadata.modified());
            if written.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > 2 * RESUMABLE_LIFETIME)) {
                let _ = fs::remove_file(record.path());
            }
        }
        Self(directory)
    }
}

pub(super) struct ResumableUpload<'a> {
    push: &'a Push<'a>,
    file: &'a FormFile,
    opened: &'a File,
    inode: Option<(u64, i64, i64)>,
    record: Option<PathBuf>,
}

impl<'a> ResumableUpload<'a> {
    pub(super) fn new(push: &'a Push<'a>, file: &'a FormFile, opened: &'a File) -> Self {
        let name = short_name(format!("{}\0{}", push.server.identity, file.path).as_bytes());
        let record = push.records.0.as_ref().map(|directory| directory.join(name));
        Self {
            push,
            file,
            opened,
            inode: opened
                .metadata()
                .ok()
                .map(|file| (file.ino(), file.ctime(), file.ctime_nsec())),
            record,
        }
    }

    pub(super) fn send(&self) -> Result<(), TransferError> {
        let (mut routes, mut attempt_count) = (self.load(), 0);
        let mut part_count =
            (self.file.state.size / PART_MIN_BYTES).clamp(1, 1 + PART_CONNECTIONS_COUNT as u64);
        loop {
            attempt_count += 1;
            let Err(error) = self.attempt(&mut routes, part_count, attempt_count == 1) else {
                self.forget();
                return Ok(());
            };
            let may_repeat = attempt_count < FILE_ATTEMPTS_MAX_COUNT;
            match error.kind {
                // Parts need room beside the file that they will replace.
                ErrorKind::NoSpace if part_count > 1 => {
                    self.cancel(&mut routes);
                    part_count = 1;
                }
                ErrorKind::Missing if may_repeat => self.cancel(&mut routes),
                ErrorKind::Conflict | ErrorKind::Mismatch if may_repeat => {}
                // The next command continues.
                _ if error.ends_transfer() => return Err(error),
                _ => {
                    self.cancel(&mut routes);
                    return Err(error);
                }
            }
        }
    }

    /// Completes the upload with some routes, or a new one if there are none.
    fn attempt(
        &self,
        routes: &mut Vec<String>,
        part_count: u64,
        is_first: bool,
    ) -> Result<(), TransferError> {
        if routes.is_empty() {
            for range in self.ranges(part_count) {
                routes.push(self.create(range.end - range.start, part_count > 1)?);
            }
            self.save(routes);
        }
        let parts = routes.iter().zip(self.ranges(routes.len() as u64)).collect();
        let threads = &self.push.server.spare_threads;
        threads.run_parts(parts, |(route, range)| self.send_part(route, &range, is_first))?;
        if routes.len() > 1 {
            self.join(routes)
        } else {
            Ok(())
        }
    }

    fn ranges(&self, count: u64) -> impl Iterator<Item = Range<u64>> {
        let (size, part_bytes) = (self.file.state.size, self.file.state.size.div_ceil(count));
        (0..count).map(move |index| index * part_bytes..size.min((index + 1) * part_bytes))
    }

    fn metadata(&self) -> String {
        let ((directory, name), time) = (split_path(&self.file.path), self.file.state.modified_ms());
        let [directory, name, time] =
            [&format!("{directory}/"), name, &time.to_string()].map(|text| BASE64.encode(text));
        format!("path {directory},filename {name},modifiedAt {time}")
    }

    /// Creates the upload of a part or of the whole file, and returns its route.
    fn create(&self, length: u64, is_part: bool) -> Result<String, TransferError> {
        self.push.server.request(|to| {
            let request = with_version(to.post(ROUTE)).header("Upload-Length", length);
            let request = match is_part {
                true => request.header("Upload-Concat", "partial"),
                false => request.header("Upload-Metadata", self.metadata()),
            };
            let response = accept(request.send(&[])?)?;
            // A proxy may put a host in front, but any node must be able to continue.
            let location = header(&response, "Location").unwrap_or_default();
            let route = location.rfind(ROUTE).and_then(|start| location.get(start..));
            Ok(route
                .ok_or_else(|| unexpected("an upload has no URL"))?
                .to_owned())
        })
    }

    fn send_part(&self, route: &str, range: &Range<u64>, is_first: bool) -> Result<(), TransferError> {
        let (server, length) = (self.push.server, range.end - range.start);
        let mut offset = server.request(|to| request_offset(to, route))?;
        // Later attempts find the bytes of this command.
        if is_first {
            self.push.report.resumed_bytes.add(offset);
        }
        while offset < length {
            // A failed attempt may have stored its bytes.
            let mut known = Some(offset);
            offset = server.request(|to| match known.take() {
                Some(offset) => self.send_chunk(to, route, offset, range),
                None => match request_offset(to, route)? {
                    offset if offset < length => self.send_chunk(to, route, offset, range),
                    offset => Ok(offset),
                },
            })?;
        }
        Ok(())
    }

    /// Sends the bytes of a part at an offset, and returns the next offset.
    fn send_chunk(
        &self,
        to: &Attempt<'_>,
        route: &str,
        offset: u64,
        part: &Range<u64>,
    ) -> Result<u64, Failure> {
        let range = part.start + offset..part.end.min(part.start + offset + CHUNK_BYTES);
        let sha256 = sha256_of(self.opened, range.clone());
        self.file.state.check(self.opened)?;
        let sha256 = BASE64.encode(sha256.map_err(TransferError::from)?);
        let request = with_version(to.patch(route))
            .content_type("application/offset+octet-stream")
            .header("Content-Length", range.end - range.start)
            .header("Upload-Offset", offset)
            .header("Upload-Checksum", format!("sha256 {sha256}"))
            .header("Expect", "100-continue");
        let mut body = SourceReader::new(self.opened, self.file.state, range, &self.push.report.moved_bytes);
        let next = offset_in(&accept(request.send(SendBody::from_reader(&mut body))?)?)?;
        if next <= offset {
            return Err(unexpected("an upload does not grow").into());
        }
        Ok(next)
    }

    /// Publishes the file of complete parts.
    fn join(&self, routes: &[String]) -> Result<(), TransferError> {
        let (server, mut attempt_count) = (self.push.server, 0);
        let joined = server.request(|to| {
            attempt_count += 1;
            let request = with_version(to.post(ROUTE))
                .header("Upload-Concat", format!("final;{}", routes.join(" ")))
                .header("Upload-Metadata", self.metadata());
            accept(request.send(&[])?).map(drop)
        });
        // An attempt whose response was lost may have ended the parts.
        if attempt_count > 1
            && joined
                .as_ref()
                .is_err_and(|error| error.kind == ErrorKind::Missing)
        {
            let (path, state) = (
                server.own_path(&self.file.path).unwrap_or_default(),
                self.file.state,
            );
            let listed = Listing::open(server, self.push.view, path, None)
                .ok()
                .and_then(|mut listing| listing.take_file());
            if listed
                .is_some_and(|listed| (listed.size, listed.modified_ms) == (state.size, state.modified_ms()))
            {
                return Ok(());
            }
        }
        joined
    }

    /// Returns the routes of an earlier command, unless the file has changed since.
    fn load(&self) -> Vec<String> {
        let read = |path| serde_json::from_slice(&fs::read(path).ok()?).ok();
        let Some(Record {
            state,
            inode,
            mut routes,
        }) = self.record.as_ref().and_then(read)
        else {
            return Vec::new();
        };
        if (state, inode) != (self.file.state, self.inode) {
            self.cancel(&mut routes);
        }
        routes
    }

    /// Writes the record. If that fails, only a later command loses the bytes.
    fn save(&self, routes: &[String]) {
        let (state, inode, routes) = (self.file.state, self.inode, routes.to_vec());
        if let (Some(directory), Some(path)) = (&self.push.records.0, &self.record)
            && let Ok(json) = serde_json::to_vec(&Record { state, inode, routes })
            && DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(directory)
                .is_ok()
        {
            let _ = atomic_file::replace(path, &json);
        }
    }

    fn forget(&self) {
        let _ = self.record.as_ref().map(fs::remove_file);
    }

    /// Releases the room of uploads. Those that remain expire.
    fn cancel(&self, routes: &mut Vec<String>) {
        for route in routes.drain(..) {
            let _ =
                (self.push.server).request(|to| accept(with_version(to.delete(&route)).call()?).map(drop));
        }
        self.forget();
    }
}

fn with_version<B>(request: RequestBuilder<B>) -> RequestBuilder<B> {
    request.header("Tus-Resumable", "1.0.0")
}

fn request_offset(to: &Attempt<'_>, route: &str) -> Result<u64, Failure> {
    let response = with_version(to.head(route)).call()?;
    // This status stands for all temporary faults here.
    if response.status() == 423 {
        return Err(Failure::Busy("an upload is unavailable".to_owned(), 0));
    }
    Ok(offset_in(&accept(response)?)?)
}

fn offset_in(response: &Response<Body>) -> Result<u64, TransferError> {
    let offset = header(response, "Upload-Offset").and_then(|offset| offset.parse().ok());
    offset.ok_or_else(|| unexpected("an upload has no offset"))
}
