//! Creates the directories of folders when an account gets them.
//!
//! The request that grants a folder waits for this, and nothing repeats it. A directory that appeared later could
//! return after somebody has deleted it.

use std::collections::BTreeSet;
use std::rc::Rc;

use filegrid_base::error::Error;
use filegrid_base::uring;
use filegrid_cluster::relay::NodeConnectionPool;
use filegrid_common::registry::{Account, MovePhase, Registry};
use filegrid_files::{Gate, Right, UserFiles};
use filegrid_http::exchange::{Exchange, ResponseHead};
use filegrid_http::relay::NodeQuery;
use filegrid_tree::{AssociationId, TreePath};
use futures::future::join_all;

use crate::response::{empty, to_json};
use crate::{Admin, unavailable};

/// Path of the request to the home node. No route has it, so no node relays it for a client.
const RELAY_PATH: &str = "/relay/folders";
/// Directories that are committed together, and sent in one request.
const BATCH_COUNT: usize = 64;
/// Body of that request, which has room for the longest paths.
const BATCH_MAX_BYTES: usize = 2 << 20;

/// Creates directories on the home node of their association.
#[derive(Clone)]
pub struct FolderCreator {
    /// Way to the files of this node.
    pub gate: Gate,
    /// Connections to other nodes.
    pub node_pool: Rc<NodeConnectionPool>,
}

impl Admin {
    pub(crate) fn folder_creator(&self) -> FolderCreator {
        FolderCreator {
            gate: self.gate.clone(),
            node_pool: Rc::clone(&self.node_pool),
        }
    }
}

/// Returns the paths of the folders that a change has given to an account.
pub(crate) fn new_folders(old: Option<&Account>, new: &Account) -> Vec<String> {
    let known = old.map(Account::open_folders).unwrap_or_default();
    let mut paths = new.open_folders();
    paths.retain(|path| !known.contains(path));
    paths
}

impl FolderCreator {
    /// Creates the folders that an account has got since an earlier state of the registry.
    pub(crate) async fn create_since(
        &self,
        before: &Registry,
        (association, id): (AssociationId, u64),
        caller: Option<&UserFiles>,
    ) {
        let registry = self.gate.registry().current();
        if let Some(new) = registry.account(association, id) {
            let old = before.account(association, id).map(|old| &**old);
            Box::pin(self.create(association, new_folders(old, new), caller)).await;
        }
    }

    /// Creates directories, except where the caller may create nothing.
    ///
    /// A failure fails no request: the grant is committed, and the account's first upload creates the folder too.
    pub(crate) async fn create(
        &self,
        association: AssociationId,
        paths: Vec<String>,
        caller: Option<&UserFiles>,
    ) {
        let is_allowed = |path: &String| {
            let path = TreePath::from_walk(path);
            caller.is_none_or(|files| {
                files.has_right(Right::Mkdir, &path) || files.has_right(Right::Upload, &path)
            })
        };
        let unique: BTreeSet<_> = paths.into_iter().filter(is_allowed).collect();
        let paths = Vec::from_iter(unique);
        for batch in paths.chunks(BATCH_COUNT) {
            if let Err(error) = self.create_at_home(association, batch).await {
                tracing::info!(%association, %error, "cannot create the directories of new folders");
                return;
            }
        }
    }

    async fn create_at_home(&self, association: AssociationId, paths: &[String]) -> Result<(), Error> {
        let registry = self.gate.registry();
        registry
            .wait_for_move(association, MovePhase::Frozen, uring::sleep)
            .await?;
        let Some(home) = registry.remote_home(association)? else {
            self.create_here(association, paths).await;
            return Ok(());
        };
        let query = NodeQuery::post(RELAY_PATH, &to_json(&(association, paths))?);
        match query.send(&self.node_pool, home).await {
            Some(response) if response.status == 204 => Ok(()),
            _ => Err(unavailable(
                "the home node is unreachable, or older than version 0.5",
            )),
        }
    }

    async fn create_here(&self, association: AssociationId, paths: &[String]) {
        let commits = paths
            .iter()
            .map(|path| self.gate.create_folder(association, TreePath::from_walk(path)));
        for error in join_all(commits).await.into_iter().filter_map(Result::err) {
            tracing::info!(%association, %error, "cannot create the directory of a new folder");
        }
    }

    /// Returns true if another node asks for directories.
    pub(crate) fn is_requested(exchange: &Exchange) -> bool {
        exchange.is_relayed() && exchange.head().path() == RELAY_PATH && exchange.head().method() == "POST"
    }

    /// Serves the request of another node.
    pub(crate) async fn serve(self, exchange: &mut Exchange) -> Result<(), Error> {
        // The access log has the request that has granted the folders.
        exchange.log().is_relayed = true;
        let body = exchange.read_body(BATCH_MAX_BYTES).await?;
        let status = match serde_json::from_slice::<(AssociationId, Vec<String>)>(&body) {
            Ok((association, paths)) if self.gate.registry().check_home(association).is_ok() => {
                self.create_here(association, &paths).await;
                204
            }
            Ok(_) => 409,
            Err(_) => 400,
        };
        exchange.reply(empty(ResponseHead::new(status))).await
    }
}
