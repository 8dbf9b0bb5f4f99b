//! Forms for `/api/upload`.

use std::fs::File;
use std::io::{self, Cursor, Read, Seek as _};
use std::ops::Range;
use std::sync::LazyLock;

use serde_json::{Value, json};
use uuid::Uuid;

use super::report::Counter;
use super::source::FileState;

/// Separator of parts. It is random, so that no file contains it.
pub(super) static BOUNDARY: LazyLock<String> = LazyLock::new(|| Uuid::new_v4().simple().to_string());

/// Field with the paths and times of the files.
const META: &str = "meta";
/// Size from which a form with small files is sent.
const FULL_BYTES: usize = 4 << 20;
/// Number of files with which a form is sent. Measured: more files hardly raise the speed.
const FULL_COUNT: usize = 500;

/// Cause for files that change while they are read.
pub(super) const HAS_CHANGED: &str = "it changed while it was read; repeat the import";

/// File in a form.
pub(super) struct FormFile {
    /// Path in the import.
    pub(super) path: String,
    pub(super) state: FileState,
}

/// Form with small files, which appear together in filegrid.
#[derive(Default)]
pub(super) struct SmallForm {
    body: Vec<u8>,
    files: Vec<(FormFile, Range<usize>)>,
}

/// Form with one large file, which is read while it is sent.
pub(super) struct LargeForm<'a> {
    head: Vec<u8>,
    file: &'a File,
    state: FileState,
    tail: Vec<u8>,
    /// Bytes that were read, for the progress.
    read: &'a Counter,
}

/// Failure to read a file while it is sent.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct SourceError(String);

impl SmallForm {
    pub(super) fn add(&mut self, file: FormFile, content: &[u8]) {
        self.body.extend(part_head(&self.files.len().to_string()));
        let start = self.body.len();
        self.body.extend_from_slice(content);
        self.files.push((file, start..self.body.len()));
        self.body.extend_from_slice(b"\r\n");
    }

    pub(super) fn is_full(&self) -> bool {
        self.files.len() >= FULL_COUNT || self.body.len() >= FULL_BYTES
    }

    pub(super) fn files(&self) -> impl ExactSizeIterator<Item = &FormFile> {
        self.files.iter().map(|(file, _)| file)
    }

    /// Completes the form, and returns it.
    pub(super) fn complete(&mut self) -> &[u8] {
        let tail = form_tail(self.files());
        self.body.extend(tail);
        &self.body
    }

    /// Returns a form for each file.
    pub(super) fn split(self) -> impl Iterator<Item = Self> {
        let body = self.body;
        self.files.into_iter().map(move |(file, content)| {
            let mut form = Self::default();
            form.add(file, body.get(content).unwrap_or_default());
            form
        })
    }
}

impl<'a> LargeForm<'a> {
    pub(super) fn new(form_file: &FormFile, file: &'a File, read: &'a Counter) -> Self {
        let mut tail = b"\r\n".to_vec();
        tail.extend(form_tail([form_file].into_iter()));
        Self {
            head: part_head("0"),
            file,
            state: form_file.state,
            tail,
            read,
        }
    }

    pub(super) fn length(&self) -> u64 {
        (self.head.len() + self.tail.len()) as u64 + self.state.size
    }

    /// Returns the form from its beginning. Reading fails if the file has changed.
    pub(super) fn reader(&self) -> io::Result<impl Read> {
        let mut file = self.file;
        file.rewind()?;
        let content = SourceReader {
            file,
            state: self.state,
            left: self.state.size,
            read: self.read,
        };
        Ok(Cursor::new(&self.head)
            .chain(content)
            .chain(Cursor::new(&self.tail)))
    }
}

/// Content of a file that must not change.
struct SourceReader<'a> {
    file: &'a File,
    state: FileState,
    left: u64,
    read: &'a Counter,
}

impl Read for SourceReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let failed = |cause: String| io::Error::other(SourceError(cause));
        let length = usize::try_from(self.left).unwrap_or(usize::MAX).min(buffer.len());
        let buffer = buffer.get_mut(..length).unwrap_or_default();
        let read = self
            .file
            .read(buffer)
            .map_err(|error| failed(error.to_string()))?;
        self.left -= read as u64;
        self.read.add(read as u64);
        // The server discards a form that ends early.
        let is_at_end = read == 0 || self.left == 0;
        if is_at_end && (self.left > 0 || FileState::of(self.file)? != self.state) {
            return Err(failed(HAS_CHANGED.to_owned()));
        }
        Ok(read)
    }
}

/// Returns the head of a part. The name of a file is in `meta`, where it needs no escapes.
fn part_head(field: &str) -> Vec<u8> {
    let filename = if field == META { "" } else { "; filename=\"file\"" };
    let boundary = &*BOUNDARY;
    format!("--{boundary}\r\nContent-Disposition: form-data; name=\"{field}\"{filename}\r\n\r\n").into_bytes()
}

/// Returns the end of a form: paths and times of its files, in the order of their parts.
fn form_tail<'f>(files: impl Iterator<Item = &'f FormFile>) -> Vec<u8> {
    let mapping = |(field, file): (usize, &FormFile)| {
        let (directory, name) = file.path.rsplit_once('/').unwrap_or_default();
        let modified_ms = file.state.modified_ms();
        json!({ "field": field.to_string(), "path": directory, "name": name, "modifiedAt": modified_ms })
    };
    let files: Vec<Value> = files.enumerate().map(mapping).collect();
    let mut tail = part_head(META);
    tail.extend(format!("{}\r\n--{}--\r\n", json!({ "files": files }), *BOUNDARY).into_bytes());
    tail
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn a_form_has_no_end_if_its_file_changes() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&[b'x'; 300_000]).unwrap();
        let (path, state) = ("/a".to_owned(), FileState::of(&file).unwrap());
        let read = Counter::default();
        let form = LargeForm::new(&FormFile { path, state }, &file, &read);
        let mut body = Vec::new();
        form.reader().unwrap().read_to_end(&mut body).unwrap();
        assert_eq!((body.len() as u64, read.get()), (form.length(), 300_000));
        assert!(body.ends_with(b"--\r\n"));
        for size in [300_001, 299_999] {
            file.set_len(size).unwrap();
            let mut body = Vec::new();
            let error = form.reader().unwrap().read_to_end(&mut body).unwrap_err();
            assert!(error.get_ref().unwrap().is::<SourceError>());
            assert!(!body.ends_with(b"--\r\n"));
        }
    }
}
