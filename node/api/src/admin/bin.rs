//! `/admin/associations/KEY/bin`: files that an association has deleted, and the operator can restore.
//!
//! Only the home node has them, so other nodes relay the requests.

use std::sync::Arc;

use filegrid_base::error::Error;
use filegrid_http::exchange::Exchange;
use filegrid_store::ChangeSource;
use filegrid_tree::{Actor, Command, Protocol, TreePath};
use serde_json::json;
use uuid::Uuid;

use super::associations::missing;
use super::{Admin, association_key};
use crate::changes::bin::{RestoreRequest, VisibleBin, parse_cursor};
use crate::origin_of;
use crate::request::body;
use crate::router::Parameters;

impl Admin {
    pub(super) async fn list_bin(
        &self,
        exchange: &mut Exchange,
        parameters: Parameters,
    ) -> Result<(), Error> {
        let Some(key) = self.local_association(exchange, &parameters).await? else {
            return Ok(());
        };
        let last = parse_cursor(exchange.head())?;
        let page = self.bin(key, &TreePath::root()).page(last).await?;
        self.json_of(exchange, &page).await
    }

    pub(super) async fn restore_from_bin(
        &self,
        exchange: &mut Exchange,
        parameters: Parameters,
    ) -> Result<(), Error> {
        let Some(key) = self.local_association(exchange, &parameters).await? else {
            return Ok(());
        };
        let request: RestoreRequest = body::read(exchange).await?;
        let parse = |to: &str| TreePath::parse(to).map_err(|error| Error::BadRequest(error.to_string()));
        let to = request.path(parse)?;
        let (entry, old_path) = self.bin(key, &TreePath::root()).find(parameters.get(1))?;
        let path = to.clone().unwrap_or(old_path);
        let restore = Command::Restore { id: entry.id, to };
        self.change_bin(exchange, key, restore).await?;
        self.json_of(exchange, &json!({ "path": path.to_string() })).await
    }

    pub(super) async fn delete_from_bin(
        &self,
        exchange: &mut Exchange,
        parameters: Parameters,
    ) -> Result<(), Error> {
        let Some(key) = self.local_association(exchange, &parameters).await? else {
            return Ok(());
        };
        let (entry, _) = self.bin(key, &TreePath::root()).find(parameters.get(1))?;
        let purge = Command::PurgeBin {
            ids: vec![entry.id],
            are_oldest: false,
        };
        self.change_bin(exchange, key, purge).await?;
        self.no_content(exchange).await
    }

    pub(super) async fn empty_bin(
        &self,
        exchange: &mut Exchange,
        parameters: Parameters,
    ) -> Result<(), Error> {
        let Some(key) = self.local_association(exchange, &parameters).await? else {
            return Ok(());
        };
        self.change_bin(exchange, key, Command::EmptyBin).await?;
        self.no_content(exchange).await
    }

    /// Returns the association of a request. Returns `None` if the home node has answered the request.
    async fn local_association(
        &self,
        exchange: &mut Exchange,
        parameters: &Parameters,
    ) -> Result<Option<Uuid>, Error> {
        let key = association_key(parameters)?;
        let registry = self.registrar.current();
        registry.association_state(key).ok_or_else(|| missing(key))?;
        let is_relayed = self.relay_to_home_node(exchange, key).await?;
        Ok((!is_relayed).then_some(key))
    }

    fn bin<'a>(&'a self, key: Uuid, root: &'a TreePath) -> VisibleBin<'a> {
        VisibleBin {
            store: &self.store,
            association: key.into_bytes(),
            root,
            since_ms: i64::MIN,
        }
    }

    async fn change_bin(&self, exchange: &mut Exchange, key: Uuid, command: Command) -> Result<(), Error> {
        let source = ChangeSource {
            origin: Some(Arc::new(origin_of(exchange, Actor::Operator))),
            ..Protocol::Api.into()
        };
        let changed = self
            .store
            .commit(key.into_bytes(), source, command, Vec::new(), Vec::new());
        changed.await.map(drop).map_err(Error::from)
    }
}
