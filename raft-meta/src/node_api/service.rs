//! RPC service of a member for nodes.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use filegrid_common::registry::RegistryCommand;
use filegrid_common::registry::RegistryPosition;
use filegrid_common::rpc::{Identity, ItemSender, Method, PeerRole, RpcError, Service, write_json};
use filegrid_tree::TreePath;
use futures::future::BoxFuture;
use tokio::time::Instant;
use uuid::Uuid;

use super::login_throttle::Board;
use super::{
    CHANGE_NOT_APPLIED, COMPARE, ChangeId, CompareRequest, Digest, LIST, LOGIN_REPORTS, LOST, ListRequest,
    LoginReports, NODE_LIST, REGISTRY, ROWS, RegistryItem, RowsPage, TREE_ROWS, TreePage, TreeRowsRequest,
    read_position, write_digests,
};
use crate::blocking::blocking;
use crate::cluster_state::{LostPage, MetadataStore, RegistryDelta, StoreCommand, TreeView};
use crate::limits::{
    LIST_AFTER_TIMEOUT_MAX_MS, LOST_PAGE_MAX_COUNT, REGISTRY_BARRIER_MS, REGISTRY_HEARTBEAT_MS,
};
use crate::raft::Member;
use crate::state_machine::MachineError;

/// RPC service of a member for nodes. Clones share their state.
#[derive(Clone)]
pub struct NodeService {
    member: Member,
    store: Arc<MetadataStore>,
    board: Arc<Board>,
    pub(super) requests: Arc<super::groups::Requests>,
    pub(super) levels: Arc<super::levels::NodeReports>,
}

impl NodeService {
    /// Creates the service of a member whose state machine is `store`.
    #[must_use]
    pub fn new(member: Member, store: Arc<MetadataStore>) -> Self {
        // A random number distinguishes this board from those of other members and earlier starts.
        let number = Uuid::new_v4().as_u64_pair().0;
        Self {
            member,
            store,
            board: Arc::new(Board::new(number)),
            requests: Arc::default(),
            levels: Arc::default(),
        }
    }

    /// Returns the Raft member.
    #[must_use]
    pub fn member(&self) -> &Member {
        &self.member
    }

    /// Returns the store, the state machine of the member.
    #[must_use]
    pub fn store(&self) -> &Arc<MetadataStore> {
        &self.store
    }

    /// Waits until this member has applied the given changes.
    ///
    /// # Errors
    ///
    /// [`RpcError::NotNow`] if they are not applied in time.
    pub async fn wait_for(&self, events: &[ChangeId], patience: Duration) -> Result<(), RpcError> {
        let all = async {
            loop {
                let applied = self.member.status().applied;
                let Some(missing) = events.iter().find(|event| !self.is_applied(event)) else {
                    return Ok(());
                };
                let more = self.member.wait_applied(applied + 1).await;
                more.map_err(|error| RpcError::NotNow(format!("cannot wait for change {missing}: {error}")))?;
            }
        };
        let late = |_| RpcError::NotNow(CHANGE_NOT_APPLIED.to_owned());
        tokio::time::timeout(patience, all).await.map_err(late)?
    }

    fn is_applied(&self, event: &ChangeId) -> bool {
        let producer = self.store.producer(event.node, event.log);
        producer.is_some_and(|producer| producer.applied >= event.sequence)
    }

    /// Streams the registry's changes after a position, and once a second that the node is up to date.
    ///
    /// Ends with an error when this member cannot confirm that with the leader. The node then turns to another
    /// member.
    async fn stream_registry(&self, mut at: RegistryPosition, to: ItemSender) -> Result<(), RpcError> {
        let mut position = self.store.registry_position();
        let period = Duration::from_millis(REGISTRY_HEARTBEAT_MS);
        let mut sign = tokio::time::interval_at(Instant::now() + period, period);
        // The stream begins with a barrier: this member must not send less than another has sent before.
        let mut signs = true;
        loop {
            if signs {
                self.catch_up().await?;
            }
            let (since, now) = self.store.registry_since(at);
            at = now;
            let mut items = match since {
                RegistryDelta::Changes(changes) if changes.is_empty() => Vec::new(),
                RegistryDelta::Changes(changes) => RegistryItem::of_changes(changes),
                RegistryDelta::All(registry) => {
                    blocking(move || Ok::<_, Infallible>(RegistryItem::of_registry(&registry))).await?
                }
            };
            items.extend(signs.then(RegistryItem::up_to_date));
            for item in items {
                if to.item(item).await.is_err() {
                    return Ok(());
                }
            }
            signs = tokio::select! {
                biased;
                _ = sign.tick() => true,
                changed = position.changed() => {
                    changed.map_err(|_| RpcError::NotNow("the member is stopping".to_owned()))?;
                    false
                }
            };
        }
    }

    /// Waits until this member has applied everything that any member had applied at the time of the call.
    ///
    /// # Errors
    ///
    /// [`RpcError::NotNow`] if the leader does not confirm in time.
    pub(crate) async fn catch_up(&self) -> Result<(), RpcError> {
        let read = self.member.read_barrier();
        let read = tokio::time::timeout(Duration::from_millis(REGISTRY_BARRIER_MS), read).await;
        let late = |_| RpcError::NotNow("this member cannot reach the leader; try another one".to_owned());
        let read = read.map_err(late)?;
        read.map(drop)
            .map_err(|error| RpcError::NotNow(error.to_string()))
    }

    /// Returns a page of the tree as this member has it.
    ///
    /// # Errors
    ///
    /// [`RpcError::BadRequest`] for a bad path, [`RpcError::NotNow`] if required changes are not applied in
    /// time.
    pub async fn list(&self, request: ListRequest) -> Result<TreePage, RpcError> {
        let wrong = |error: filegrid_tree::PathError| RpcError::BadRequest(error.to_string());
        let path = TreePath::parse_walked(&request.path).map_err(wrong)?;
        let after = request.after.as_deref().map(TreePath::parse_walked);
        let after = after.transpose().map_err(wrong)?;
        let patience = Duration::from_millis(request.patience_ms.min(LIST_AFTER_TIMEOUT_MAX_MS));
        self.wait_for(&request.shows, patience).await?;
        let store = Arc::clone(&self.store);
        blocking(move || {
            let as_of_ms = store.as_of_ms(request.association);
            let association = request.association;
            let page = TreePage::of(&store.view(), association, &path, after.as_ref(), request.entries);
            page.map(|mut page| {
                page.last_event = page.last_event.filter(|_| request.with_last_event);
                page.as_of(as_of_ms)
            })
        })
        .await
    }

    /// Computes digests of row ranges, exactly as of one change.
    ///
    /// # Errors
    ///
    /// [`RpcError::NotNow`] if the change is not applied in time, or later ones are.
    pub async fn digests(&self, request: CompareRequest) -> Result<Vec<Digest>, RpcError> {
        self.read_at_change(request, |view, request| {
            request.ranges.iter().map(|span| span.digest(view)).collect()
        })
        .await
    }

    /// Returns rows of the first requested range, exactly as of one change.
    ///
    /// # Errors
    ///
    /// The same as of [`Self::digests`].
    pub async fn rows(&self, request: CompareRequest) -> Result<RowsPage, RpcError> {
        self.read_at_change(request, |view, request| match request.ranges.first() {
            Some(span) => span.page(view),
            None => Ok(RowsPage::default()),
        })
        .await
    }

    /// Reads rows while exactly the changes up to the requested one are applied.
    async fn read_at_change<T: Send + 'static>(
        &self,
        request: CompareRequest,
        read: impl FnOnce(&TreeView, &CompareRequest) -> Result<T, filegrid_tree::TreeError> + Send + 'static,
    ) -> Result<T, RpcError> {
        // The log's sequence may have been set back. A member that does not know it yet has other rows at this
        // sequence.
        self.catch_up().await?;
        let patience = Duration::from_millis(request.timeout_ms.min(LIST_AFTER_TIMEOUT_MAX_MS));
        self.wait_for(&[request.at], patience).await?;
        let view = self.store.view();
        let producer = self.store.producer(request.at.node, request.at.log);
        if producer.is_none_or(|producer| producer.applied != request.at.sequence) {
            return Err(RpcError::NotNow(
                "later changes of the log are applied already".to_owned(),
            ));
        }
        blocking(move || read(&view, &request)).await
    }

    /// Returns a page of lost entries after a key.
    ///
    /// # Errors
    ///
    /// [`RpcError::NotNow`] if the leader does not confirm that the entries are current, [`RpcError::Failed`] if
    /// they cannot be read.
    pub async fn lost(&self, after: Vec<u8>) -> Result<LostPage, RpcError> {
        self.catch_up().await?;
        let view = self.store.view();
        blocking(move || LostPage::of(&view, &after, LOST_PAGE_MAX_COUNT)).await
    }

    /// Returns the next rows of an association's tree, with their paths.
    ///
    /// # Errors
    ///
    /// The same as of [`Self::lost`].
    pub async fn tree_rows(&self, request: TreeRowsRequest) -> Result<RowsPage, RpcError> {
        self.catch_up().await?;
        let view = self.store.view();
        blocking(move || request.page(&view)).await
    }
}

impl Service for NodeService {
    fn call(
        &self,
        from: &Identity,
        method: Method,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, RpcError>> {
        let (nodes, from) = (self.clone(), from.clone());
        Box::pin(async move {
            match method {
                LIST => {
                    let request = serde_json::from_slice(&body)
                        .map_err(|_| malformed("request for a page of the tree"))?;
                    nodes.list(request).await.map(|page| page.write())
                }
                COMPARE => {
                    let digests = nodes.digests(read_compare_request(&body)?).await?;
                    Ok(write_digests(&digests))
                }
                ROWS => nodes
                    .rows(read_compare_request(&body)?)
                    .await
                    .map(|page| page.write()),
                LOST => nodes.lost(body.to_vec()).await.map(|page| page.write()),
                TREE_ROWS => {
                    let request = serde_json::from_slice(&body).map_err(|_| malformed("request for rows"))?;
                    nodes.tree_rows(request).await.map(|page| page.write())
                }
                LOGIN_REPORTS if from.role != PeerRole::Node => Err(RpcError::Forbidden(format!(
                    "method {} is reserved for nodes",
                    method.0
                ))),
                LOGIN_REPORTS => {
                    nodes.member.check_leader().map_err(RpcError::NotLeader)?;
                    let guesses = LoginReports::read(body).ok_or_else(|| malformed("login outcomes"))?;
                    let told = nodes.board.exchange(&from.name, &guesses, Instant::now());
                    Ok(told.write())
                }
                super::GROUPS => write_json(&nodes.overview(&from, &body).await?),
                super::LEVELS => nodes.exchange_levels(&from, &body),
                NODE_LIST => write_json(&nodes.node_list().await?),
                other => Err(unknown(other)),
            }
        })
    }

    /// A node may speak only for the node ID in its certificate, and ship the groups that it serves.
    fn authorize(&self, from: &Identity, command: &[u8]) -> Result<(), RpcError> {
        let mut named = StoreCommand::node_of(command).map_err(|error| {
            // Only the request is wrong. The text of the error would say that the member's store is damaged.
            let (MachineError::Disk(cause) | MachineError::Damaged(cause)) = error;
            RpcError::BadRequest(format!(
                "{cause}; if the node is newer than this member, upgrade all members first"
            ))
        })?;
        if StoreCommand::is_registry(command)
            && let Ok(StoreCommand::Registry(command)) = StoreCommand::decode(command)
        {
            if command.is_for_operators_only() {
                return Err(RpcError::Forbidden(
                    "only an operator may change the replicas".to_owned(),
                ));
            }
            self.check_level(&command)?;
            if let RegistryCommand::Move { key, command } = command {
                let registry = self.store.registry();
                named = command
                    .sender(registry.move_of(key))
                    .map(|group| registry.serving_node(group));
            }
        }
        let serves = |group| {
            !StoreCommand::is_registry(command)
                && from.node_id() == Some(self.store.registry().serving_node(group))
        };
        match named {
            Some(node) if from.node_id() != Some(node) && !serves(node) => Err(RpcError::Forbidden(format!(
                "{from} must not speak for node {node:016x}"
            ))),
            _ => Ok(()),
        }
    }

    fn watch(
        &self,
        from: &Identity,
        method: Method,
        body: Bytes,
        to: ItemSender,
    ) -> BoxFuture<'static, Result<(), RpcError>> {
        let (nodes, role) = (self.clone(), from.role);
        Box::pin(async move {
            match method {
                // The registry contains the private signing keys. So does a backup, which operators may request.
                REGISTRY if !matches!(role, PeerRole::Node | PeerRole::Operator) => Err(RpcError::Forbidden(
                    format!("method {} is reserved for nodes and operators", method.0),
                )),
                REGISTRY => {
                    let position =
                        read_position(body).ok_or_else(|| malformed("position of the registry"))?;
                    nodes.stream_registry(position, to).await
                }
                other => Err(unknown(other)),
            }
        })
    }
}

fn read_compare_request(body: &[u8]) -> Result<CompareRequest, RpcError> {
    CompareRequest::read(body).ok_or_else(|| malformed("request for row ranges"))
}

fn malformed(what: &str) -> RpcError {
    RpcError::BadRequest(format!("malformed {what}"))
}

fn unknown(method: Method) -> RpcError {
    RpcError::BadRequest(format!("unknown method {}", method.0))
}
