//! Responses that list entries. A long one is sent in pieces.

use std::borrow::Cow;
use std::ops::ControlFlow;

use filegrid_base::error::Error;
use filegrid_files::limits::LISTING_PIECE_BYTES;
use filegrid_http::exchange::{BodyLength, Exchange, Response, ResponseHead};

use super::properties::{XML_TYPE, document};

/// Response whose body is being written.
pub(super) struct LongResponse {
    /// `None` once the response has begun.
    head: Option<ResponseHead>,
    text: String,
    /// Last text of the body.
    end: &'static str,
}

impl LongResponse {
    pub(super) fn new(head: ResponseHead, text: String, end: &'static str) -> Self {
        let head = Some(head);
        Self { head, text, end }
    }

    /// Begins a response with the properties of entries. `head` has the status 207.
    pub(super) fn multistatus(head: ResponseHead) -> Self {
        let head = head.field("Content-Type", XML_TYPE);
        Self::new(head, document("multistatus"), "</D:multistatus>")
    }

    /// Returns the text that is not sent yet, to be continued.
    pub(super) fn text(&mut self) -> &mut String {
        &mut self.text
    }

    /// Returns `Break` if the text should be sent before more is added.
    pub(super) fn flow(&self) -> ControlFlow<()> {
        if self.text.len() >= LISTING_PIECE_BYTES {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }

    pub(super) async fn send_if_long(&mut self, exchange: &mut Exchange) -> Result<(), Error> {
        if self.flow().is_continue() {
            return Ok(());
        }
        if let Some(head) = self.head.take() {
            exchange.start(head, BodyLength::Chunked).await?;
        }
        exchange.write(self.text.as_bytes()).await?;
        self.text.clear();
        Ok(())
    }

    pub(super) async fn finish(mut self, exchange: &mut Exchange) -> Result<(), Error> {
        self.text.push_str(self.end);
        let Some(head) = self.head else {
            exchange.write(self.text.as_bytes()).await?;
            return exchange.finish().await;
        };
        let body = Cow::Owned(self.text.into_bytes());
        exchange.reply(Response { head, body }).await
    }
}
