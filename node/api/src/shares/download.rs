//! Downloads by share links, each of which is counted before its first byte.

use filegrid_base::client_network::network;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_http::conditional::file_etag;
use filegrid_http::exchange::Exchange;
use filegrid_store::DownloadCount;
use filegrid_tree::{Row, TreePath};

use super::open_share::OpenShare;
use super::visitor::check_readable;
use super::visits::Visitor;
use crate::Api;

/// Counted download that a request makes.
struct SharedDownload {
    visitor: Visitor,
    /// Length of the whole file or archive in bytes.
    length: u64,
    /// True if further requests can continue it.
    is_visit: bool,
    /// Transferred bytes in the log of the request before the first one of the download.
    logged_bytes: u64,
}

impl Api {
    /// Sends one file as it is, and others as a ZIP archive.
    pub(super) async fn send_shared(
        &self,
        exchange: &mut Exchange,
        share: &OpenShare,
        paths: Vec<TreePath>,
    ) -> Result<(), Error> {
        check_readable(share)?;
        exchange.log().set_paths(&paths);
        let principal = &*share.principal;
        if let [path] = paths.as_slice()
            && let Some(Row::File(row)) = exchange.files()?.row(path)?
        {
            let etag = file_etag(row.version, row.size);
            let download = self.begin_shared(exchange, share, etag, row.size).await?;
            let name = path.name().unwrap_or_default();
            let sent = self.send_file(exchange, path, name).await;
            self.end_shared(exchange, share, download).await;
            return sent;
        }
        let names: Vec<_> = paths.iter().map(ToString::to_string).collect();
        let id = format!(
            "{}/{}{}",
            share.id,
            network(exchange.client().ip()),
            names.join("\n")
        );
        let archive = self.archive_of(exchange, principal, id, &paths).await?;
        let (etag, length) = (archive.layout.etag(), archive.layout.length());
        let name = match paths.as_slice() {
            [path] => path.name().map(|name| format!("{name}.zip")),
            _ => None,
        };
        let download = self.begin_shared(exchange, share, etag, length).await?;
        let sent = self
            .send_prepared(exchange, &archive, Some(name.as_deref().unwrap_or("files.zip")))
            .await;
        self.end_shared(exchange, share, download).await;
        sent
    }

    /// Counts a download. Returns `None` for a request without content.
    async fn begin_shared(
        &self,
        exchange: &mut Exchange,
        share: &OpenShare,
        etag: String,
        length: u64,
    ) -> Result<Option<SharedDownload>, Error> {
        if exchange.head().method() == "HEAD" {
            return Ok(None);
        }
        let visitor = Visitor {
            share: share.id,
            client: network(exchange.client().ip()),
            etag,
        };
        let continues = exchange.head().header("range").is_some();
        let mut is_visit = continues && self.share_visits.join(&visitor, length);
        if !is_visit {
            let max = share.settings.max_downloads;
            self.count_shared(share, DownloadCount::Begin { max }).await?;
            is_visit = self.share_visits.begin(&visitor, continues, clock::now_ms());
            if is_visit {
                self.save_visit(share, &visitor).await;
            }
        }
        Ok(Some(SharedDownload {
            visitor,
            length,
            is_visit,
            logged_bytes: exchange.log().bytes,
        }))
    }

    /// Takes a download back if the client has received only a small part of it.
    async fn end_shared(&self, exchange: &mut Exchange, share: &OpenShare, download: Option<SharedDownload>) {
        let Some(download) = download else { return };
        let sent_bytes = exchange.log().bytes - download.logged_bytes;
        let is_returned = if download.is_visit {
            let (visitor, now_ms) = (&download.visitor, clock::now_ms());
            let is_returned = self
                .share_visits
                .end(visitor, sent_bytes, download.length, now_ms);
            // Before the count goes back, or a crash would leave an uncounted download open.
            self.save_visit(share, visitor).await;
            is_returned
        } else {
            // Otherwise parallel requests for parts would get the file uncounted.
            sent_bytes == 0 && download.length > 0
        };
        if is_returned && let Err(error) = self.count_shared(share, DownloadCount::Return).await {
            // The client has its response, and one download less is left.
            tracing::debug!(share = %share.id, error = error.to_string(), "cannot take a download back");
        }
    }

    /// Stores the state of a visitor's download, so that a restart does not use up the link.
    async fn save_visit(&self, share: &OpenShare, visitor: &Visitor) {
        // Without a limit, a download that counts twice is not worth two writes for each.
        if share.settings.max_downloads.is_none() {
            return;
        }
        let association = share.principal.association;
        let row = self.share_visits.row(association, visitor);
        if let Err(error) = self.events.write(association, vec![row]).await {
            // The download can still continue until a restart.
            tracing::debug!(share = %share.id, error = error.to_string(), "cannot store the state of a download");
        }
    }

    async fn count_shared(&self, share: &OpenShare, count: DownloadCount) -> Result<(), Error> {
        let association = share.principal.association;
        let counted = self
            .store
            .count_download(association, share.id.to_string(), count);
        Ok(counted.await?)
    }
}
