//! `/api/download/multi`.

use std::cell::Cell;
use std::ops::Range;

use filegrid_base::error::Error;
use filegrid_files::zip::Piece;
use filegrid_files::{DownloadRequest, PreparedDownload, Sink, UserFiles};
use filegrid_http::conditional::{Validators, Verdict};
use filegrid_http::content_headers::{Disposition, content_disposition};
use filegrid_http::download::{RangeContent, reply_with_ranges};
use filegrid_http::exchange::{Exchange, RequestHead};
use filegrid_http::range::Ranges;
use filegrid_http::urlencoded::parameter;

use crate::Api;
use crate::response::empty;

/// ZIP archive with the files of a prepared download, which is built while it is sent.
pub(crate) struct Archive {
    pub(crate) download: PreparedDownload,
    /// Length of the smallest file of which a part was sent.
    pub(crate) smallest_sent_bytes: Cell<u64>,
}

impl From<PreparedDownload> for Archive {
    fn from(download: PreparedDownload) -> Self {
        Self {
            download,
            smallest_sent_bytes: Cell::new(u64::MAX),
        }
    }
}

impl RangeContent for Archive {
    async fn send_range(&self, exchange: &mut Exchange, range: Range<u64>) -> Result<(), Error> {
        let (files, layout) = (exchange.files()?, self.download.layout());
        for piece in layout.pieces(range) {
            files.pace().await?;
            match piece {
                // The log counts these bytes too, so that it has the length of a whole archive.
                Piece::Bytes(bytes) => Sink::write(exchange, &bytes).await?,
                Piece::File { entry, range } => {
                    let size = layout.entries().get(entry).map_or(0, |entry| entry.size);
                    self.smallest_sent_bytes
                        .set(size.min(self.smallest_sent_bytes.get()));
                    self.download.open(entry)?.send(exchange, range).await?;
                }
            }
        }
        Ok(())
    }
}

/// Returns the kind of a request for a download.
pub(crate) fn download_request(head: &RequestHead) -> DownloadRequest {
    DownloadRequest {
        is_head: head.method() == "HEAD",
        has_range: head.header("range").is_some(),
    }
}

impl Api {
    pub(crate) async fn download_prepared(
        &self,
        exchange: &mut Exchange,
        files: UserFiles,
    ) -> Result<(), Error> {
        let id = parameter(exchange.head(), "id")?;
        // The route ignores unknown parameters, so it refuses no value of this one.
        let is_last_use = parameter(exchange.head(), "release").is_ok_and(|value| value == "true");
        let download = files.prepared_download(&id, is_last_use)?;
        self.send_prepared(exchange, &download.into(), None).await
    }

    /// Replies with a prepared download.
    ///
    /// With the name of an archive it is a ZIP archive even if it has only one file.
    pub(crate) async fn send_prepared(
        &self,
        exchange: &mut Exchange,
        archive: &Archive,
        archive_name: Option<&str>,
    ) -> Result<(), Error> {
        let download = &archive.download;
        let etag = download.layout().etag();
        let validators = Validators {
            etag: &etag,
            modified_s: None,
        };
        match validators.evaluate(exchange.head()) {
            Verdict::Failed => return Err(Error::PreconditionFailed),
            Verdict::NotModified => {
                let head = self.head(exchange, 304).field("ETag", &etag);
                return exchange.reply(empty(head)).await;
            }
            Verdict::Proceed => {}
        }
        let head = |exchange: &Exchange, ranges: &Ranges, name: &str| {
            self.head(exchange, ranges.status())
                .field("ETag", &etag)
                .field("Accept-Ranges", "bytes")
                .field("X-Content-Type-Options", "nosniff")
                .field(
                    "Content-Disposition",
                    &content_disposition(Disposition::Attachment, name),
                )
        };
        if let Some(entry) = download.single().filter(|_| archive_name.is_none()) {
            let content = download.open(0)?;
            let ranges = validators.ranges(exchange.head(), entry.size);
            let name = entry.name.rsplit('/').next().unwrap_or_default();
            let head = head(exchange, &ranges, name);
            let kind = "application/octet-stream";
            return reply_with_ranges(exchange, head, &content, ranges, entry.size, kind).await;
        }
        let length = download.layout().length();
        let ranges = validators.ranges(exchange.head(), length);
        let head = head(exchange, &ranges, archive_name.unwrap_or("files.zip"));
        reply_with_ranges(exchange, head, archive, ranges, length, "application/zip").await
    }
}
