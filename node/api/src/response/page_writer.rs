//! Pages whose items are dear to describe, such as resources and webhooks.

use filegrid_base::error::Error;
use filegrid_files::Memory;
use filegrid_http::exchange::Exchange;
use serde::Serialize;

use crate::{Api, internal};

/// Page that is written item by item, and counts against the memory of its association.
///
/// So its handler can yield between two items, and end the page by its length.
pub(crate) struct PageWriter {
    json: Vec<u8>,
    count: usize,
    memory: Memory,
}

impl PageWriter {
    pub(crate) fn new(exchange: &Exchange) -> Result<Self, Error> {
        Ok(Self {
            json: br#"{"items":["#.to_vec(),
            count: 0,
            memory: exchange.files()?.memory(),
        })
    }

    /// Returns true if the page has this number of items, or of bytes.
    pub(crate) fn has_reached(&self, count: usize, bytes: usize) -> bool {
        self.count >= count || self.json.len() >= bytes
    }

    /// Adds an item, unless it was deleted meanwhile.
    pub(crate) fn push(&mut self, item: Result<impl Serialize, Error>) -> Result<(), Error> {
        if matches!(item, Err(Error::NotFound(_))) {
            return Ok(());
        }
        let before = self.json.len();
        if self.count > 0 {
            self.json.push(b',');
        }
        serde_json::to_writer(&mut self.json, &item?).map_err(internal)?;
        self.count += 1;
        self.memory.charge(self.json.len() - before)
    }

    /// Replies with the page. `cursor` is the position of the next one.
    pub(crate) async fn send(
        mut self,
        api: &Api,
        exchange: &mut Exchange,
        cursor: Option<String>,
    ) -> Result<(), Error> {
        self.json.extend_from_slice(br#"],"cursor":"#);
        serde_json::to_writer(&mut self.json, &cursor).map_err(internal)?;
        self.json.push(b'}');
        api.json(exchange, 200, self.json).await
    }
}
