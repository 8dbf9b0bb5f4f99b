//! Downloads: sends a file or other content, or the ranges that the client requests.

use std::borrow::Cow;
use std::future::Future;
use std::ops::Range;
use std::rc::Rc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use filegrid_base::error::Error;
use filegrid_common::calendar::http_date;
use filegrid_files::{Download, FileReader, first_bytes};
use uuid::Uuid;

use super::conditional::{Validators, Verdict, file_etag};
use super::content_headers::{Disposition, content_disposition, is_active, media_type, needs_content};
use super::exchange::{BodyLength, Exchange, RequestHead, Response, ResponseHead};
use super::range::{Ranges, byte_ranges};

/// Number of bytes that are read to find the media type of a file: one block of the disk.
const SNIFF_BYTES: u64 = 4096;

/// `Cache-Control` of files that need a token.
///
/// Only the client may store them, and checks them before each use.
pub const PRIVATE_CACHE: &str = "private, no-cache";

/// Content that can be sent in ranges.
pub trait RangeContent {
    /// Prepares to send bytes from an offset on, so that an error is known before the response begins.
    fn prepare(&self, _offset: u64) -> impl Future<Output = Result<(), Error>> {
        std::future::ready(Ok(()))
    }

    /// Sends a range as the next part of the response.
    fn send_range(
        &self,
        exchange: &mut Exchange,
        range: Range<u64>,
    ) -> impl Future<Output = Result<(), Error>>;
}

impl RangeContent for Download {
    async fn prepare(&self, offset: u64) -> Result<(), Error> {
        Ok(self.content.open_at(offset).await?)
    }

    async fn send_range(&self, exchange: &mut Exchange, range: Range<u64>) -> Result<(), Error> {
        self.send(exchange, range).await
    }
}

/// Replies with a file, or with `304` if the client has it.
///
/// `new_head` creates the head for a status, with `Cache-Control`.
///
/// # Errors
///
/// [`Error::PreconditionFailed`], or those of [`reply_with_ranges`].
pub async fn reply_with_file(
    exchange: &mut Exchange,
    file: Download,
    name: &str,
    new_head: impl Fn(&Exchange, u16) -> ResponseHead,
) -> Result<(), Error> {
    let known = file.content.notes::<FileFields>();
    let fields = match known.filter(|fields| fields.name == name) {
        Some(fields) => fields,
        None => {
            let fields = Rc::new(FileFields::of(&file, name, exchange.head()).await?);
            file.content.set_notes(&fields);
            fields
        }
    };
    let row = &file.row;
    let validators = fields.validators();
    match validators.evaluate(exchange.head()) {
        Verdict::Failed => return Err(Error::PreconditionFailed),
        Verdict::NotModified => {
            let head = new_head(exchange, 304).with_fields_of(&fields.common);
            let body = Cow::Borrowed(&[][..]);
            return exchange.reply(Response { head, body }).await;
        }
        Verdict::Proceed => {}
    }
    let ranges = validators.ranges(exchange.head(), row.size);
    let mut head = new_head(exchange, ranges.status())
        .with_fields_of(&fields.common)
        .field("Content-Disposition", &fields.disposition);
    let wants_digest = exchange.head().header("want-repr-digest").is_some();
    if let Some(sha256) = row.sha256.filter(|_| wants_digest) {
        head = head.field("Repr-Digest", &format!("sha-256=:{}:", STANDARD.encode(sha256)));
    }
    reply_with_ranges(exchange, head, &file, ranges, row.size, &fields.kind).await
}

/// Fields of the responses with a file, which are the same until it changes.
struct FileFields {
    /// Name of the file in the response.
    name: String,
    etag: String,
    /// Modification time in Unix seconds.
    modified_s: u64,
    /// Media type.
    kind: String,
    disposition: String,
    /// Fields that a response without content has too.
    common: ResponseHead,
}

impl FileFields {
    /// Returns the fields of a file. Reads its first bytes if the media type depends on them.
    async fn of(file: &Download, name: &str, request: &RequestHead) -> Result<Self, Error> {
        let (row, content) = (&file.row, &file.content);
        let etag = file_etag(row.version, row.size);
        let modified_s = u64::try_from(row.mtime / 1000).unwrap_or(0);
        let validators = Validators {
            etag: &etag,
            modified_s: Some(modified_s),
        };
        let sends_content = || request.method() != "HEAD" && validators.evaluate(request) == Verdict::Proceed;
        let kind = if !content.is_remote() || sends_content() {
            media_type_of(name, content, row.size).await?
        } else {
            // An archived file returns to the disk only for a client that gets its bytes.
            media_type(name, b"")
        };
        let mut common = ResponseHead::new(200)
            .field("ETag", &etag)
            .field("Last-Modified", &http_date(modified_s))
            .field("Accept-Ranges", "bytes")
            .field("X-Content-Type-Options", "nosniff");
        if is_active(&kind) {
            common = common.field("Content-Security-Policy", "sandbox; default-src 'none'");
        }
        Ok(Self {
            name: name.to_owned(),
            etag,
            modified_s,
            kind,
            disposition: content_disposition(Disposition::Inline, name),
            common,
        })
    }

    fn validators(&self) -> Validators<'_> {
        Validators {
            etag: &self.etag,
            modified_s: Some(self.modified_s),
        }
    }
}

/// Replies with the requested ranges of content that has `length` bytes and the media type `kind`.
///
/// # Errors
///
/// [`Error::RangeNotSatisfiable`], or those of [`UserFiles::send`](filegrid_files::UserFiles::send).
pub async fn reply_with_ranges(
    exchange: &mut Exchange,
    head: ResponseHead,
    content: &impl RangeContent,
    ranges: Ranges,
    length: u64,
    kind: &str,
) -> Result<(), Error> {
    let ranges = match ranges {
        Ranges::Whole => {
            let head = head.field("Content-Type", kind);
            return reply_with_range(exchange, head, content, 0..length).await;
        }
        Ranges::Unsatisfiable => return Err(Error::RangeNotSatisfiable { len: length }),
        Ranges::Some(ranges) => ranges,
    };
    if let [range] = ranges.as_slice() {
        let content_range = format!("bytes {}-{}/{length}", range.start, range.end - 1);
        let head = head
            .field("Content-Type", kind)
            .field("Content-Range", &content_range);
        return reply_with_range(exchange, head, content, range.clone()).await;
    }
    let boundary = Uuid::new_v4().simple().to_string();
    let layout = byte_ranges(&ranges, length, kind, &boundary);
    let head = head.field("Content-Type", &layout.content_type);
    let sends_content = exchange.head().method() != "HEAD";
    if let Some(first) = ranges.first().filter(|_| sends_content) {
        content.prepare(first.start).await?;
    }
    exchange.start(head, BodyLength::Exact(layout.length)).await?;
    if sends_content {
        for (front, range) in layout.heads.iter().zip(ranges) {
            exchange.write(front).await?;
            content.send_range(exchange, range).await?;
        }
        exchange.write(&layout.tail).await?;
    }
    exchange.finish().await
}

async fn reply_with_range(
    exchange: &mut Exchange,
    head: ResponseHead,
    content: &impl RangeContent,
    range: Range<u64>,
) -> Result<(), Error> {
    let length = BodyLength::Exact(range.end - range.start);
    let sends_content = exchange.head().method() != "HEAD";
    if sends_content {
        content.prepare(range.start).await?;
    }
    exchange.start(head, length).await?;
    if sends_content {
        content.send_range(exchange, range).await?;
    }
    exchange.finish().await
}

/// Returns the media type of a file. Reads its first bytes if the name is not enough.
async fn media_type_of(name: &str, content: &FileReader, size: u64) -> Result<String, Error> {
    if size > 0 && needs_content(name) {
        return first_bytes(content, SNIFF_BYTES, |bytes| media_type(name, bytes)).await;
    }
    Ok(media_type(name, b""))
}
