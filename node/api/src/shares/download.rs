//! Downloads by share links, each of which is counted before its first byte.

use filegrid_base::error::Error;
use filegrid_files::UserFiles;
use filegrid_http::conditional::file_etag;
use filegrid_http::exchange::Exchange;
use filegrid_tree::{Row, TreePath};

use crate::Api;
use crate::download::{Archive, download_request};

impl Api {
    /// Sends the entries that a visitor has named, or all: one file as it is, and others as a ZIP archive.
    pub(super) async fn send_shared(
        &self,
        exchange: &mut Exchange,
        files: &UserFiles,
        named: &[TreePath],
    ) -> Result<(), Error> {
        let (visitor, request) = (files.visitor()?, download_request(exchange.head()));
        let (paths, is_one) = visitor.selected(named)?;
        exchange.log().set_paths(&paths);
        let (one, logged_bytes) = (paths.first().filter(|_| is_one), exchange.log().bytes);
        let (counted, sent, file_bytes);
        if let Some(path) = one
            && let Some(Row::File(row)) = files.row(path)?
        {
            counted = visitor
                .begin_download(request, file_etag(row.version, row.size), row.size)
                .await?;
            sent = self.send_file(exchange, path, visitor.name_of(path)).await;
            file_bytes = row.size;
        } else {
            let archive = Archive::from(files.link_archive(&paths, request).await?);
            let layout = archive.download.layout();
            counted = visitor
                .begin_download(request, layout.etag(), layout.length())
                .await?;
            let name = one
                .filter(|path| !path.is_root())
                .map(|path| visitor.name_of(path));
            let name = format!("{}.zip", name.unwrap_or("files"));
            sent = self.send_prepared(exchange, &archive, Some(&name)).await;
            file_bytes = archive.smallest_sent_bytes.get();
        }
        if let Some(counted) = counted {
            let sent_bytes = exchange.log().bytes - logged_bytes;
            visitor.end_download(counted, sent_bytes, file_bytes).await;
        }
        sent
    }
}
