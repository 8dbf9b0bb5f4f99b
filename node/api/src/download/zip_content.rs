//! ZIP archive of a prepared download, which is built while it is sent.

use std::ops::Range;

use filegrid_base::error::Error;
use filegrid_files::Sink;
use filegrid_files::zip::Piece;
use filegrid_http::download::RangeContent;
use filegrid_http::exchange::Exchange;
use filegrid_store::Store;

use super::prepared_downloads::Download;

/// ZIP archive with the files of a prepared download.
pub(crate) struct Archive<'d> {
    pub(crate) store: &'d Store,
    pub(crate) download: &'d Download,
}

impl RangeContent for Archive<'_> {
    async fn send_range(&self, exchange: &mut Exchange, range: Range<u64>) -> Result<(), Error> {
        for piece in self.download.layout.pieces(range) {
            match piece {
                // The log counts these bytes too, so that it has the length of a whole archive.
                Piece::Bytes(bytes) => Sink::write(exchange, &bytes).await?,
                Piece::File { entry, range } => {
                    if let Some(Some(file)) = self.download.files.get(entry) {
                        let content = self.store.read_pinned(self.download.association(), file);
                        exchange.files()?.send(exchange, &content, range).await?;
                    }
                }
            }
        }
        Ok(())
    }
}
