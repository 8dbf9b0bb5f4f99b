//! Responses with a JSON array of any length.

use filegrid_base::error::Error;
use filegrid_files::limits::LISTING_PIECE_BYTES;
use filegrid_http::exchange::{BodyLength, Exchange};
use serde::Serialize;

use crate::Api;

/// JSON array that is sent in pieces, so that it needs little memory.
pub(crate) struct JsonArray {
    piece: Vec<u8>,
    is_empty: bool,
}

impl JsonArray {
    /// Sends the head of the response.
    pub(crate) async fn start(api: &Api, exchange: &mut Exchange) -> Result<Self, Error> {
        let head = api.head(exchange, 200).field("Content-Type", "application/json");
        exchange.start(head, BodyLength::Chunked).await?;
        let (piece, is_empty) = (vec![b'['], true);
        Ok(Self { piece, is_empty })
    }

    pub(crate) fn push(&mut self, item: &impl Serialize) {
        if !std::mem::take(&mut self.is_empty) {
            self.piece.push(b',');
        }
        // Writing to a vector does not fail.
        let _ = serde_json::to_writer(&mut self.piece, item);
    }

    pub(crate) fn is_piece_full(&self) -> bool {
        self.piece.len() >= LISTING_PIECE_BYTES
    }

    pub(crate) async fn send_full_piece(&mut self, exchange: &mut Exchange) -> Result<(), Error> {
        if self.is_piece_full() {
            exchange.write(&self.piece).await?;
            self.piece.clear();
        }
        Ok(())
    }

    pub(crate) async fn finish(mut self, exchange: &mut Exchange) -> Result<(), Error> {
        self.piece.push(b']');
        exchange.write(&self.piece).await?;
        exchange.finish().await
    }
}
