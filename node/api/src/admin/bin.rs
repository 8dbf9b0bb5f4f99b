//! `/admin/associations/KEY/bin`: files that an association has deleted, and the operator can restore.
//!
//! Only the home node has them, so other nodes relay the requests.

use filegrid_base::error::Error;
use filegrid_files::{Grant, UserFiles};
use filegrid_http::exchange::Exchange;
use filegrid_tree::Protocol;

use super::{Admin, association_key};
use crate::changes::bin::{read_page, restore, undo};

impl Admin {
    pub(super) async fn list_bin(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let files = self.enter(exchange).await?;
        let page = read_page(exchange, &files).await?;
        self.json_of(exchange, &page).await
    }

    pub(super) async fn restore_from_bin(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let (files, id) = (self.enter(exchange).await?, exchange.parameter(1).to_owned());
        let (_, restored) = restore(exchange, &files, id).await?;
        self.json_of(exchange, &restored).await
    }

    pub(super) async fn undo_from_bin(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let files = self.enter(exchange).await?;
        let undone = undo(exchange, &files).await?;
        self.json_of(exchange, &undone).await
    }

    pub(super) async fn delete_from_bin(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let (files, id) = (self.enter(exchange).await?, exchange.parameter(1).to_owned());
        files.bin()?.purge(id).await?;
        self.no_content(exchange).await
    }

    pub(super) async fn empty_bin(&self, exchange: &mut Exchange) -> Result<(), Error> {
        self.enter(exchange).await?.bin()?.empty().await?;
        self.no_content(exchange).await
    }

    /// Returns the files of the association in the path of a request.
    async fn enter(&self, exchange: &mut Exchange) -> Result<UserFiles, Error> {
        let grant = Grant::Operator(association_key(exchange)?);
        exchange.enter(&self.gate, grant, Protocol::Api).await
    }
}
