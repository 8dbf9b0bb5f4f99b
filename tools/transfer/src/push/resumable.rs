//! Upload of a large file by `/api/uploads`, in parallel parts that a later command can continue.

use std::fs::{File, Metadata};
use std::ops::Range;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use ureq::http::Response;
use ureq::{Body, RequestBuilder, SendBody};

use super::Push;
use super::form::SourceReader;
use super::journal::SentFile;
use super::records::{Record, RecordFile};
use crate::checksum::sha256_of;
use crate::error::{ErrorKind, Failure, TransferError};
use crate::limits::{CHUNK_BYTES, FILE_ATTEMPTS_MAX_COUNT, PART_CONNECTIONS_COUNT, PART_MIN_BYTES};
use crate::reply::{header, unexpected};
use crate::server::{Attempt, Server};
use crate::split_path;

const ROUTE: &str = "/api/uploads";

pub(super) struct ResumableUpload<'a> {
    push: &'a Push<'a>,
    file: &'a SentFile,
    opened: &'a File,
    record: Record,
    record_file: RecordFile,
}

impl<'a> ResumableUpload<'a> {
    /// Continues the upload of an earlier command, unless the file has changed since.
    pub(super) fn open(
        push: &'a Push<'a>,
        file: &'a SentFile,
        opened: &'a File,
        metadata: &Metadata,
    ) -> Result<Self, TransferError> {
        let record_file = push.records.lock(&push.server.full_path(&file.path))?;
        let mut record = Record::new(
            push.server,
            &push.root.join(file.path.trim_start_matches('/')),
            metadata,
        );
        if let Some(mut earlier) = record_file.load() {
            earlier.is_partial |= earlier.routes.len() > 1;
            if earlier.is_of(metadata) && (earlier.is_partial || !push.source.moves) {
                record = earlier;
            } else {
                cancel_uploads(push.server, &earlier.routes);
            }
        }
        Ok(Self {
            push,
            file,
            opened,
            record,
            record_file,
        })
    }

    pub(super) fn send(mut self) -> Result<(), TransferError> {
        let count = (self.file.state.size / PART_MIN_BYTES).clamp(1, 1 + PART_CONNECTIONS_COUNT as u64);
        // Even a single part is joined, because that request can have a key.
        let mut part_count = Some(count).filter(|count| *count > 1 || self.push.honours_keys);
        let mut attempt_count = 0;
        loop {
            attempt_count += 1;
            let Err(error) = self.attempt(part_count, attempt_count == 1) else {
                self.record_file.remove();
                return Ok(());
            };
            let may_repeat = attempt_count < FILE_ATTEMPTS_MAX_COUNT;
            match error.kind {
                // Parts need room beside the file that they will replace.
                ErrorKind::NoSpace if part_count.is_some() => {
                    self.cancel();
                    if self.push.source.moves {
                        return Err(error);
                    }
                    part_count = None;
                }
                ErrorKind::Missing if may_repeat => self.cancel(),
                ErrorKind::Conflict | ErrorKind::Mismatch if may_repeat => {}
                // The next command continues.
                _ if error.ends_transfer() => return Err(error),
                _ => {
                    self.cancel();
                    return Err(error);
                }
            }
        }
    }

    /// Completes the recorded upload. If there is none, begins one in parts, or with `None` as a whole.
    fn attempt(&mut self, part_count: Option<u64>, is_first: bool) -> Result<(), TransferError> {
        if self.record.routes.is_empty() {
            self.record.is_partial = part_count.is_some();
            for range in self.ranges(part_count.unwrap_or(1)) {
                let created = self.create(range.end - range.start, part_count.is_some());
                // With some of its parts, a further attempt would divide the file differently.
                let route = created.inspect_err(|_| self.cancel())?;
                self.record.routes.push(route);
            }
            self.record_file.save(&self.record);
        }
        let routes = &self.record.routes;
        let parts = routes.iter().zip(self.ranges(routes.len() as u64)).collect();
        let threads = &self.push.server.spare_threads;
        threads.run_parts(parts, |(route, range)| self.send_part(route, &range, is_first))?;
        if self.record.is_partial {
            return self.join(routes);
        }
        self.push.note_sent(&self.file.path, self.file.state.size);
        Ok(())
    }

    fn ranges(&self, count: u64) -> impl Iterator<Item = Range<u64>> + use<> {
        let (size, part_bytes) = (self.file.state.size, self.file.state.size.div_ceil(count));
        (0..count).map(move |index| index * part_bytes..size.min((index + 1) * part_bytes))
    }

    fn metadata(&self) -> String {
        let path = self.push.server.full_path(&self.file.path);
        let ((directory, name), time) = (split_path(&path), self.file.state.modified_ms());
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
            let response = to.accept(request.send(&[])?);
            let response = if is_part {
                response.map_err(as_crowded)?
            } else {
                response?
            };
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
        let next = offset_in(
            &to.accept(request.send(SendBody::from_reader(&mut body))?)
                .map_err(as_crowded)?,
        )?;
        if next <= offset {
            return Err(unexpected("an upload does not grow"));
        }
        Ok(next)
    }

    /// Publishes the file of complete parts.
    fn join(&self, routes: &[String]) -> Result<(), TransferError> {
        self.file.state.check(self.opened)?;
        self.push
            .publish(ROUTE, std::slice::from_ref(self.file), |to, request| {
                let request = with_version(request)
                    .header("Upload-Concat", format!("final;{}", routes.join(" ")))
                    .header("Upload-Metadata", self.metadata());
                offset_in(&to.accept(request.send(&[])?)?).map(drop)
            })
    }

    fn cancel(&mut self) {
        cancel_uploads(self.push.server, &std::mem::take(&mut self.record.routes));
        self.record_file.remove();
    }
}

/// Releases the room of uploads. Those that remain expire.
pub(super) fn cancel_uploads(server: &Server, routes: &[String]) {
    for route in routes {
        let _ = server.request(|to| {
            to.accept(with_version(to.delete(route)).call()?)
                .map_err(as_crowded)
        });
    }
}

/// Reads `locked` as tus means it for an unfinished upload: too many sessions, or another brief fault.
fn as_crowded(failure: Failure) -> Failure {
    match failure {
        Failure::Final(error) if error.kind == ErrorKind::Locked => Failure::Crowded(error.into()),
        other => other,
    }
}

fn with_version<B>(request: RequestBuilder<B>) -> RequestBuilder<B> {
    request.header("Tus-Resumable", "1.0.0")
}

fn request_offset(to: &Attempt<'_>, route: &str) -> Result<u64, Failure> {
    let response = with_version(to.head(route)).call()?;
    offset_in(&to.accept(response).map_err(as_crowded)?)
}

fn offset_in(response: &Response<Body>) -> Result<u64, Failure> {
    let offset = header(response, "Upload-Offset").and_then(|offset| offset.parse().ok());
    offset.ok_or_else(|| unexpected("an upload has no offset"))
}
