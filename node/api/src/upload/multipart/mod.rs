//! Receives multipart uploads and stores their files as blobs.
//!
//! The receive buffer serves for reading, parsing and writing. The file of a short form stays there until the log takes
//! it. A part that is too large for the log becomes a blob of its own, which is written directly from this buffer; its
//! payload is aligned there to whole blocks. The writes in flight are limited, so a slow disk slows down the client
//! instead of filling the memory.

mod part;
mod receive_buffer;

use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_base::metrics;
use filegrid_files::{UploadBatch, UploadRoom, UserFiles};
use filegrid_http::exchange::Exchange;
use filegrid_http::multipart::{MultipartError, MultipartParser, ParserEvent, PartHead};
use filegrid_tree::{FileContent, TreePath};

use self::part::{OpenPart, PartContent};
use self::receive_buffer::ReceiveBuffer;
use crate::limits::{FIELD_NAME_MAX_BYTES, FORM_PICTURES_MAX_BYTES, PARTS_MAX_COUNT};
use crate::request::path_lists::PathMemory;

/// Memory of a file without its names: its entry in a list that grows, its extent and its blob.
const FILE_BYTES: usize = 2 * size_of::<UploadedFile>() + 256;

/// Uploaded file that is stored but not published.
pub(crate) struct UploadedFile {
    /// Name of the form field.
    pub(crate) field: String,
    /// Path below the upload directory: the file name, with the folders that a browser sends.
    pub(crate) path: TreePath,
    /// Content of the file.
    pub(crate) content: FileContent,
}

/// Received multipart upload. None of its files is visible yet.
pub(crate) struct MultipartUpload {
    /// Files in the order of the parts.
    pub(crate) files: Vec<UploadedFile>,
    /// Content of the field `meta`.
    pub(crate) meta: Option<Vec<u8>>,
    /// Blobs of the files.
    pub(crate) batch: UploadBatch,
    /// Memory of the names and of `meta`.
    pub(crate) memory: PathMemory,
    /// False if the files have only their sizes and checksums.
    is_stored: bool,
}

impl MultipartUpload {
    /// Returns the files of an upload by a link, which names their directory.
    pub(crate) fn take_linked_files(&mut self) -> Result<Vec<UploadedFile>, Error> {
        if self.meta.is_some() {
            let detail = "leave out the field meta: the link names the directory";
            return Err(Error::BadRequest(detail.to_owned()));
        }
        if self.files.is_empty() {
            return Err(Error::BadRequest("the form has no file".to_owned()));
        }
        Ok(std::mem::take(&mut self.files))
    }

    /// Receives the body of an upload. Its files must fit into `room` together.
    ///
    /// Without a room, their content is discarded.
    ///
    /// # Errors
    ///
    /// Fails if the body is malformed or exceeds a limit, or if the disk is full.
    pub(crate) async fn receive(
        exchange: &mut Exchange,
        boundary: &str,
        room: Option<UploadRoom>,
    ) -> Result<Self, Error> {
        let files = exchange.files()?;
        let mut upload = Self {
            files: Vec::new(),
            meta: None,
            is_stored: room.is_some(),
            batch: files.begin_batch(room.unwrap_or_default()),
            memory: PathMemory::new(files.memory()),
        };
        upload.read(exchange, &files, boundary).await?;
        Ok(upload)
    }

    async fn read(
        &mut self,
        exchange: &mut Exchange,
        files: &UserFiles,
        boundary: &str,
    ) -> Result<(), Error> {
        let mut parser = MultipartParser::new(boundary);
        let mut buffer = ReceiveBuffer::new(exchange.body_remaining(), &self.batch, files.buffer_memory());
        let mut gathered = files.buffer_memory();
        let mut open: Option<OpenPart> = None;
        loop {
            if buffer.rest().is_empty() && !buffer.receive(exchange, open.as_mut()).await? {
                return parser.finish().map_err(malformed);
            }
            match parser.step(buffer.rest()).map_err(malformed)? {
                ParserEvent::NeedMore => {
                    if !buffer.receive(exchange, open.as_mut()).await? {
                        return parser.finish().map_err(malformed);
                    }
                }
                ParserEvent::Skip { consumed } | ParserEvent::End { consumed } => buffer.skip(consumed),
                ParserEvent::PartStart { consumed, head } => {
                    buffer.skip(consumed);
                    exchange.show_file(head.filename.as_deref().unwrap_or_default());
                    open = Some(self.begin(head, exchange.body_remaining())?);
                    if !self.files.is_empty() {
                        files.pace().await?;
                    }
                }
                ParserEvent::Data { consumed } => {
                    if let Some(part) = open.as_mut() {
                        if part.is_file() {
                            let received = &metrics::mine().via(exchange.via()).received;
                            received.add(consumed as u64);
                            self.batch.reserve(consumed as u64)?;
                        } else if part.is_meta() {
                            // The text, and the mappings that are parsed of it.
                            self.memory.charge(4 * consumed)?;
                        }
                        part.payload(&mut buffer, consumed, &self.batch, &mut gathered)
                            .await?;
                    }
                }
                ParserEvent::PartEnd { consumed } => {
                    if let Some(part) = open.take() {
                        self.end(part, &mut buffer, files).await?;
                    }
                    buffer.skip(consumed);
                }
            }
        }
    }

    fn begin(&self, head: PartHead, remaining: Option<u64>) -> Result<OpenPart, Error> {
        if head.field.len() > FIELD_NAME_MAX_BYTES {
            return Err(Error::BadRequest(format!(
                "the name of a form field is longer than {} bytes",
                FIELD_NAME_MAX_BYTES
            )));
        }
        if head.filename.is_some() {
            if self.files.len() >= PARTS_MAX_COUNT {
                return Err(
                    Error::TooLarge(format!("the upload has more than {} files", PARTS_MAX_COUNT))
                        .with(ErrorCode::TooLarge.beyond(PARTS_MAX_COUNT)),
                );
            }
            path_below(&head)?;
            let may_be_picture =
                !self.files.is_empty() || remaining.is_none_or(|bytes| bytes <= FORM_PICTURES_MAX_BYTES);
            return Ok(OpenPart::file(head, self.is_stored, may_be_picture));
        }
        match head.field.to_ascii_lowercase().as_str() {
            "meta" if self.meta.is_none() => Ok(OpenPart::meta(head)),
            "meta" => Err(Error::BadRequest("the field meta is given twice".to_owned())),
            field if is_misspelt_meta(field) => Err(Error::BadRequest(format!(
                "the field {} is unknown; write meta without other characters",
                head.field
            ))),
            _ => Ok(OpenPart::ignored(head)),
        }
    }

    async fn end(
        &mut self,
        part: OpenPart,
        buffer: &mut ReceiveBuffer,
        files: &UserFiles,
    ) -> Result<(), Error> {
        let (head, stored) = part.finish(buffer, files).await?;
        let content = match stored {
            PartContent::Meta(meta) => {
                self.meta = Some(meta);
                return Ok(());
            }
            PartContent::Nothing => return Ok(()),
            PartContent::Discarded(content) => content,
            PartContent::Small(bytes) => self.batch.add_small(bytes).await?,
            PartContent::Charged(bytes) => self.batch.add_charged(bytes).await?,
            PartContent::Large(writer) => Box::pin(self.batch.add_large(*writer)).await?,
        };
        // A form with an empty file input sends an empty part without a file name.
        if content.size == 0 && head.filename.as_deref() == Some("") {
            return Ok(());
        }
        let path = path_below(&head)?;
        if path.is_root() {
            return Err(Error::BadRequest(format!(
                "the file in the field {} has no name",
                head.field
            )));
        }
        self.memory
            .charge(FILE_BYTES + head.field.len() + path.text_bytes())?;
        self.files.push(UploadedFile {
            field: head.field,
            path,
            content,
        });
        Ok(())
    }
}

/// Returns the path of a file below the upload directory, or the root for a part without a name.
fn path_below(head: &PartHead) -> Result<TreePath, Error> {
    let name = head.filename.as_deref().unwrap_or_default();
    let refused = |cause: &dyn std::fmt::Display| {
        Error::BadRequest(format!(
            "the file {name:?} in the field {} is refused: {cause}",
            head.field
        ))
    };
    if name.ends_with('/') {
        return Err(refused(&"its name ends with a slash, like that of a directory"));
    }
    TreePath::parse(name).map_err(|error| refused(&error))
}

/// Returns true for a text field whose name is probably a misspelling of `meta`. It is in lower case.
fn is_misspelt_meta(field: &str) -> bool {
    field.chars().filter(char::is_ascii_alphabetic).eq("meta".chars())
}

fn malformed(error: MultipartError) -> Error {
    match error {
        MultipartError::HeadTooLong => Error::TooLarge(error.to_string()),
        _ => Error::BadRequest(error.to_string()),
    }
}
