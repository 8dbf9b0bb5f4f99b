//! Forms for `/api/upload`.

use std::fs::File;
use std::io::{self, Cursor, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::LazyLock;
use std::sync::atomic::Ordering;

use serde::{Deserialize, Serialize};
use ureq::http::Response;
use ureq::typestate::WithBody;
use ureq::{Body, RequestBuilder, SendBody};
use uuid::Uuid;

use super::Push;
use super::journal::SentFile;
use super::source::{FileState, has_changed};
use crate::checksum::piece_bytes;
use crate::error::{ErrorKind, TransferError};
use crate::limits::{BATCH_BYTES, BATCH_COUNT};
use crate::reply::read_json;
use crate::report::Counter;
use crate::server::Server;
use crate::split_path;

/// Separator of parts. It is random, so that no file contains it.
static BOUNDARY: LazyLock<String> = LazyLock::new(|| Uuid::new_v4().simple().to_string());

/// Field with the paths, times and checksums of the files.
const META: &str = "meta";

/// Form with small files, which appear together in filegrid.
#[derive(Default)]
pub(super) struct SmallForm {
    /// Parts of the files, without the end of the form.
    body: Vec<u8>,
    pub(super) files: Vec<SentFile>,
    /// Place of each file in the body.
    contents: Vec<Range<usize>>,
}

impl SmallForm {
    pub(super) fn add(&mut self, path: String, state: FileState, content: &[u8]) {
        self.body.extend(part_head(&self.files.len().to_string()));
        let start = self.body.len();
        self.body.extend_from_slice(content);
        self.contents.push(start..self.body.len());
        let crc32 = Some(crc32fast::hash(content));
        self.files.push(SentFile { path, state, crc32 });
        self.body.extend_from_slice(b"\r\n");
    }

    pub(super) fn is_full(&self) -> bool {
        self.files.len() >= BATCH_COUNT || self.body.len() as u64 >= BATCH_BYTES
    }

    /// Returns forms with at most `count` of the files.
    pub(super) fn split(&self, count: usize) -> impl Iterator<Item = Self> {
        self.files
            .chunks(count)
            .zip(self.contents.chunks(count))
            .map(|(files, contents)| {
                let mut form = Self::default();
                for (file, content) in files.iter().zip(contents) {
                    form.add(
                        file.path.clone(),
                        file.state,
                        self.body.get(content.clone()).unwrap_or_default(),
                    );
                }
                form
            })
    }

    pub(super) fn clear(&mut self) {
        self.body.clear();
        self.files.clear();
        self.contents.clear();
    }
}

impl Push<'_> {
    pub(super) fn send_small(&self, form: &SmallForm) -> Result<(), TransferError> {
        self.send_form(&form.files, false, |request, tail| {
            let request = request.header("Content-Length", form.body.len() + tail.len());
            request.send(SendBody::from_reader(&mut form.body.as_slice().chain(tail)))
        })
    }

    /// Uploads one file, which is read while it is sent.
    pub(super) fn send_large(&self, file: &SentFile, opened: &File) -> Result<(), TransferError> {
        let (size, head) = (file.state.size, part_head("0"));
        self.send_form(std::slice::from_ref(file), true, |request, tail| {
            let content = SourceReader::new(opened, file.state, 0..size, &self.report.moved_bytes);
            let mut body = Cursor::new(&head).chain(content).chain(&b"\r\n"[..]).chain(tail);
            request
                .header("Content-Length", size + (head.len() + 2 + tail.len()) as u64)
                .send(SendBody::from_reader(&mut body))
        })
    }

    /// Sends the form of some files with their CRC32. `send` gets the request, and the end of the form.
    fn send_form(
        &self,
        files: &[SentFile],
        is_large: bool,
        send: impl Fn(RequestBuilder<WithBody>, &[u8]) -> Result<Response<Body>, ureq::Error>,
    ) -> Result<(), TransferError> {
        #[derive(Deserialize)]
        #[serde(tag = "rslt")]
        enum Confirmation {
            #[serde(rename = "OK")]
            Stored,
        }

        let has_checksums = self.has_checksums.load(Ordering::Relaxed);
        let kind = format!("multipart/form-data; boundary={}", *BOUNDARY);
        let tail = form_tail(self.server, files, has_checksums);
        let sent = self.publish("/api/upload", files, |to, mut request| {
            // A refusal then comes before the body, whose sender would see only a closed connection.
            if is_large || to.is_repeated {
                request = request.header("Expect", "100-continue");
            }
            read_json::<Confirmation>(to.accept(send(request.content_type(&kind), &tail)?)?).map(drop)
        });
        let may_omit_checksums = has_checksums && !self.source.moves;
        if may_omit_checksums
            && sent
                .as_ref()
                .is_err_and(|error| error.kind == ErrorKind::Outdated)
        {
            self.has_checksums.store(false, Ordering::Relaxed);
            return self.send_form(files, is_large, send);
        }
        sent
    }
}

/// Range of a file that must not change.
///
/// Its last bytes are withheld if it has changed, so the server discards the request.
pub(super) struct SourceReader<'a> {
    file: &'a File,
    state: FileState,
    rest: Range<u64>,
    /// Bytes that were read, for the progress.
    moved: &'a Counter,
}

impl<'a> SourceReader<'a> {
    pub(super) fn new(file: &'a File, state: FileState, rest: Range<u64>, moved: &'a Counter) -> Self {
        Self {
            file,
            state,
            rest,
            moved,
        }
    }

    fn read_piece(&mut self, buffer: &mut [u8]) -> Result<usize, TransferError> {
        let (piece, _) = buffer.split_at_mut(piece_bytes(&self.rest, buffer.len()));
        let read = self.file.read_at(piece, self.rest.start)?;
        if read == 0 && !piece.is_empty() {
            return Err(has_changed());
        }
        self.rest.start += read as u64;
        self.moved.add(read as u64);
        if self.rest.is_empty() && read > 0 {
            self.state.check(self.file)?;
        }
        Ok(read)
    }
}

impl Read for SourceReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.read_piece(buffer).map_err(io::Error::other)
    }
}

/// Returns the head of a part. The name of a file is in `meta`, where it needs no escapes.
fn part_head(field: &str) -> Vec<u8> {
    let filename = if field == META { "" } else { "; filename=\"file\"" };
    let boundary = &*BOUNDARY;
    format!("--{boundary}\r\nContent-Disposition: form-data; name=\"{field}\"{filename}\r\n\r\n").into_bytes()
}

/// Returns the end of a form: the field `meta`, with the files in the order of their parts.
fn form_tail(server: &Server, files: &[SentFile], has_checksums: bool) -> Vec<u8> {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Mapping<'f> {
        field: String,
        path: String,
        name: &'f str,
        modified_at: i64,
        #[serde(skip_serializing_if = "Option::is_none")]
        crc32: Option<String>,
    }

    let mappings = files.iter().enumerate().map(|(field, file)| {
        let (path, name) = split_path(&file.path);
        Mapping {
            field: field.to_string(),
            path: server.full_path(path),
            name,
            modified_at: file.state.modified_ms(),
            crc32: file
                .crc32
                .filter(|_| has_checksums)
                .map(|crc32| format!("{crc32:08x}")),
        }
    });
    let files = serde_json::to_string(&Vec::from_iter(mappings)).unwrap_or_default();
    let mut tail = part_head(META);
    tail.extend(format!("{{\"files\":{files}}}\r\n--{}--\r\n", *BOUNDARY).into_bytes());
    tail
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn the_content_has_no_end_if_its_file_changes() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&[b'x'; 300_000]).unwrap();
        let (state, moved) = (FileState::of(&file).unwrap(), Counter::default());
        let read = |body: &mut Vec<u8>| SourceReader::new(&file, state, 0..300_000, &moved).read_to_end(body);
        assert_eq!((read(&mut Vec::new()).unwrap(), moved.get()), (300_000, 300_000));
        for size in [300_001, 299_999] {
            file.set_len(size).unwrap();
            let mut body = Vec::new();
            assert!(
                read(&mut body)
                    .unwrap_err()
                    .get_ref()
                    .unwrap()
                    .is::<TransferError>()
            );
            assert!(body.len() < 300_000);
        }
    }
}
