//! `/api/download/multi`.

use std::rc::Rc;

use filegrid_auth::Principal;
use filegrid_base::error::Error;
use filegrid_http::conditional::{Validators, Verdict};
use filegrid_http::content_headers::{Disposition, content_disposition};
use filegrid_http::download::reply_with_ranges;
use filegrid_http::exchange::Exchange;
use filegrid_http::range::Ranges;
use filegrid_http::urlencoded::parameter;

use super::prepared_downloads::Download;
use super::zip_content::Archive;
use crate::Api;
use crate::response::empty;

impl Api {
    pub(crate) async fn download_prepared(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let id = parameter(exchange.head(), "id")?;
        let download = self.prepared.get(&id, &principal);
        let download =
            download.ok_or_else(|| Error::NotFound("there is no such prepared download".to_owned()))?;
        self.send_prepared(exchange, &download, None).await
    }

    /// Replies with a prepared download.
    ///
    /// With the name of an archive it is a ZIP archive even if it has only one file.
    pub(crate) async fn send_prepared(
        &self,
        exchange: &mut Exchange,
        download: &Download,
        archive_name: Option<&str>,
    ) -> Result<(), Error> {
        let etag = download.layout.etag();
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
        if let Some((entry, file)) = download.single().filter(|_| archive_name.is_none()) {
            let content = self.store.read_pinned(download.association(), file);
            let ranges = validators.ranges(exchange.head(), entry.size);
            let name = entry.name.rsplit('/').next().unwrap_or_default();
            let head = head(exchange, &ranges, name);
            let kind = "application/octet-stream";
            return reply_with_ranges(exchange, head, &content, ranges, entry.size, kind).await;
        }
        let content = Archive {
            store: &self.store,
            download,
        };
        let length = download.layout.length();
        let ranges = validators.ranges(exchange.head(), length);
        let head = head(exchange, &ranges, archive_name.unwrap_or("files.zip"));
        reply_with_ranges(exchange, head, &content, ranges, length, "application/zip").await
    }
}
