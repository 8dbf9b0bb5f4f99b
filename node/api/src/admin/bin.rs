//! `/admin/associations/KEY/bin`: files that an association has deleted, and the operator can restore.
//!
//! Only the home node has them, so other nodes relay the requests.

use std::sync::Arc;

use filegrid_base::error::Error;
use filegrid_http::exchange::Exchange;
use filegrid_store::ChangeSource;
use filegrid_tree::{Actor, AssociationId, Command, Protocol, TreePath};
use serde_json::json;

use super::{Admin, association_key};
use crate::changes::bin::{RestoreRequest, VisibleBin};
use crate::request::body;
use crate::request::pages::PageRequest;
use crate::{origin_of, parse_path};

impl Admin {
    pub(super) async fn list_bin(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let key = association_key(exchange)?;
        let request = PageRequest::parse(exchange.head())?;
        let page = self.bin(key, &TreePath::root()).page(&request).await?;
        self.json_of(exchange, &page).await
    }

    pub(super) async fn restore_from_bin(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let key = association_key(exchange)?;
        let request: RestoreRequest = body::read(exchange).await?;
        let to = request.path(parse_path)?;
        let (entry, old_path) = self.bin(key, &TreePath::root()).find(exchange.parameter(1))?;
        let path = to.clone().unwrap_or(old_path);
        let restore = Command::Restore { id: entry.id, to };
        self.change_bin(exchange, key, restore).await?;
        self.json_of(exchange, &json!({ "path": path.to_string() })).await
    }

    pub(super) async fn delete_from_bin(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let key = association_key(exchange)?;
        let (entry, _) = self.bin(key, &TreePath::root()).find(exchange.parameter(1))?;
        let purge = Command::PurgeBin {
            ids: vec![entry.id],
            are_oldest: false,
        };
        self.change_bin(exchange, key, purge).await?;
        self.no_content(exchange).await
    }

    pub(super) async fn empty_bin(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let key = association_key(exchange)?;
        self.change_bin(exchange, key, Command::EmptyBin).await?;
        self.no_content(exchange).await
    }

    fn bin<'a>(&'a self, key: AssociationId, root: &'a TreePath) -> VisibleBin<'a> {
        VisibleBin {
            store: &self.store,
            association: key,
            root,
            since_ms: i64::MIN,
        }
    }

    async fn change_bin(
        &self,
        exchange: &mut Exchange,
        key: AssociationId,
        command: Command,
    ) -> Result<(), Error> {
        let source = ChangeSource {
            origin: Some(Arc::new(origin_of(exchange, Actor::Operator))),
            ..Protocol::Api.into()
        };
        let changed = self.store.commit(key, source, command, Vec::new(), Vec::new());
        changed.await.map(drop).map_err(Error::from)
    }
}
