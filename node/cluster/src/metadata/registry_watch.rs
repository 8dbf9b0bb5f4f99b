//! Synchronisation of the registry: follows it, proposes changes, and restores it after a loss.

use std::collections::HashSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use filegrid_auth::{RegistryBackend, waiting_changes};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::uring;
use filegrid_common::registry::Author;
use filegrid_common::registry::{Outcome, Registry, RegistryCommand, Row, RowChange};
use filegrid_meta::cluster_state::{self, MetadataStore, Registered, RegistryDelta, Reply};
use filegrid_meta::limits::TAKE_OVER_MAX_BYTES;
use filegrid_meta::node_api::{REGISTRY, RegistryFollower, RegistryItem, RegistryUpdate, write_position};
use filegrid_meta::raft::Client;
use filegrid_tree::AssociationId;
use tokio::time::{sleep, timeout};

use super::backend::{MetadataBackend, unreadable};
use super::session::{Session, unexpected};
use super::{MetadataClient, STOPPING, unavailable};
use crate::limits::{
    REGISTRY_CHANGE_TIMEOUT_MS, REGISTRY_INBOX_INTERVAL_MS, REGISTRY_SIGN_MS, REGISTRY_WATCH_TIMEOUT_MS,
    SHIP_BACKOFF,
};

impl RegistryBackend for MetadataClient {
    fn register(&self, command: RegistryCommand) -> futures::future::BoxFuture<'_, Result<Outcome, Error>> {
        let outcome = self.call(|session| async move { session.register(command).await });
        Box::pin(async move { outcome.await.map_err(|_| unavailable(STOPPING))? })
    }
}

impl Session {
    /// Follows the registry of the cluster. Never returns, and continues after failures.
    pub(super) async fn follow(&self) {
        let mut backoff = SHIP_BACKOFF;
        loop {
            let before = self.known_revision();
            let Err(why) = match self.backend() {
                MetadataBackend::Embedded(nodes) => self.follow_here(nodes.store()).await,
                #[cfg(feature = "simulation")]
                MetadataBackend::Simulated(member) => member.follow(self).await,
                MetadataBackend::External(client) => self.follow_there(client).await,
            };
            let _ = self.note_unreachable(&why);
            if self.known_revision() != before {
                backoff.reset();
            }
            sleep(backoff.next_delay()).await;
        }
    }

    async fn follow_here(&self, store: &MetadataStore) -> Result<Infallible, String> {
        let mut position = store.registry_position();
        loop {
            position.mark_unchanged();
            self.copy_registry(store).await?;
            tokio::select! {
                biased;
                changed = position.changed() => changed.map_err(|error| error.to_string())?,
                () = sleep(clock::align(Duration::from_millis(REGISTRY_SIGN_MS))) => {}
            }
        }
    }

    /// Takes the present registry of a member in this process.
    pub(super) async fn copy_registry(&self, store: &MetadataStore) -> Result<(), String> {
        let known = self.context().registry.current();
        let (registry, changes) = match store.registry_since(known.position()).0 {
            RegistryDelta::Changes(changes) => {
                let mut registry = (*known).clone();
                changes.iter().for_each(|change| registry.put(change.clone()));
                (Arc::new(registry), Some(changes))
            }
            RegistryDelta::All(registry) => (registry, None),
        };
        self.observe(registry, changes, true).await
    }

    async fn follow_there(&self, client: &Client) -> Result<Infallible, String> {
        let known = self.context().registry.current();
        let mut following = if known.is_taken_over(self.context().registry.host()) {
            RegistryFollower::from((*known).clone())
        } else {
            RegistryFollower::default()
        };
        drop(known);
        let from = write_position(following.registry().position());
        let (mut items, member) = client
            .watch(REGISTRY, from)
            .await
            .map_err(|error| error.to_string())?;
        let silent = Duration::from_millis(REGISTRY_WATCH_TIMEOUT_MS);
        let cause = loop {
            let item = match timeout(silent, items.next()).await {
                Ok(Some(Ok(item))) => item,
                Ok(Some(Err(error))) => break error.to_string(),
                Ok(None) => break "it has closed the registry stream".to_owned(),
                Err(_) => break "it has sent nothing for too long".to_owned(),
            };
            let Some(item) = RegistryItem::read(item) else {
                break unreadable();
            };
            let before = following.registry().position();
            let (changes, is_all) = match following.apply(item) {
                None => continue,
                Some(RegistryUpdate::UpToDate) => (None, true),
                // A node that is not admitted yet still has a registry of its own, to which these changes do not
                // apply.
                Some(RegistryUpdate::Changes(changes))
                    if before == self.context().registry.current().position() =>
                {
                    (Some(changes), false)
                }
                Some(RegistryUpdate::Changes(_) | RegistryUpdate::Replaced) => (None, false),
            };
            let registry = Arc::new(following.registry().clone());
            self.observe(registry, changes, is_all).await?;
        };
        client.avoid_member(&member);
        Err(format!("member {}: {cause}", member.member))
    }

    /// Stores a new state of the registry, or hands over this node's rows if the cluster lacks them.
    ///
    /// `changes` lead from the stored state to the new one, if they are known. `is_all` means that the state is
    /// current.
    async fn observe(
        &self,
        registry: Arc<Registry>,
        changes: Option<Vec<RowChange>>,
        is_all: bool,
    ) -> Result<(), String> {
        let us = self.context();
        if !registry.is_taken_over(us.registry.host()) {
            // The front hands the registry of its process over to a cluster.
            let is_left =
                us.registry.is_behind_front() && matches!(self.backend(), MetadataBackend::External(_));
            return if is_all && !is_left {
                self.hand_over(&registry).await
            } else {
                Ok(())
            };
        }
        let revision = registry.revision();
        if us.registry.current().position() != registry.position() {
            let file = Arc::clone(&us.registry);
            let kept = uring::spawn_blocking(move || file.put(registry, changes));
            kept.await.map_err(|error| error.to_string())?;
        }
        self.knows(revision);
        if is_all {
            us.registry.confirm();
            self.note_reachable();
            self.allow_shipping().await;
        }
        Ok(())
    }

    /// Sends this node's registry to the cluster: its own one, or the copy of what the cluster has lost.
    async fn hand_over(&self, known: &Registry) -> Result<(), String> {
        let (us, host) = (self.context(), self.context().registry.host());
        let ours = us.registry.current();
        // Its rows may use everything that its version allows.
        if ours.cluster_version() > known.cluster_version() {
            self.backend().raise_version(ours.cluster_version()).await?;
        }
        let mut foreign = HashSet::new();
        if ours.is_taken_over(host) {
            tracing::warn!("the metadata cluster has lost its registry: sending the copy of this node");
        } else {
            for key in ours.associations().map(|tenant| tenant.association().key) {
                let home = known
                    .association_state(key)
                    .and_then(|tenant| tenant.association().home);
                if home.is_some_and(|home| home.node != host) {
                    tracing::error!(association = %key, "association has another home node");
                    foreign.insert(key);
                }
            }
        }
        let rows = ours
            .rows()
            .filter(|row| !foreign.contains(&association_of(row)) && *row != Row::TakenOver(host))
            .map(|row| us.secrets.reseal(confine_keys(row, &ours)));
        take_over(self.backend(), host, rows, false).await
    }

    /// Proposes a change of the registry, and waits until this node has received the result.
    pub(super) async fn register(&self, command: RegistryCommand) -> Result<Outcome, Error> {
        let patience = Duration::from_millis(REGISTRY_CHANGE_TIMEOUT_MS);
        let entered = timeout(patience, self.entered()).await;
        entered.map_err(|_| unavailable("it has not admitted this node yet"))?;
        let command = self.for_all_processes(command).await?;
        let Registered { outcome, revision } = match self
            .backend()
            .propose(&cluster_state::StoreCommand::Registry(command))
            .await
        {
            Ok(Reply::Registry(done)) => done?,
            Ok(other) => return Err(Error::Internal(unexpected(&other))),
            Err(error) => return Err(unavailable(error)),
        };
        let known = timeout(patience, self.wait_known(revision)).await;
        known.map_err(|_| unavailable("the change is committed, but this node has not received it yet"))?;
        let registry = &self.context().registry;
        registry.wait_for_process(revision, sleep).await;
        Ok(outcome)
    }

    /// Proposes the changes that the command line has requested. Never returns.
    pub(super) async fn run_inbox(self: Arc<Self>) {
        let _ = self.entered().await;
        loop {
            for change in waiting_changes(&self.context().data) {
                let done = match change.command.clone() {
                    Ok(command) => {
                        let author = Author::of_kind("operator", clock::now_ms());
                        self.register(command.by(author)).await.map(drop)
                    }
                    Err(error) => Err(Error::BadRequest(error)),
                };
                match done {
                    Err(error) if error.retry_helps() => break,
                    Err(error) => {
                        tracing::warn!(%error, "rejected a change from the command line")
                    }
                    Ok(()) => {}
                }
                change.finish();
            }
            sleep(clock::align(Duration::from_millis(REGISTRY_INBOX_INTERVAL_MS))).await;
        }
    }
}

/// Sends rows of a node to the cluster, which admits the node with the last of them.
///
/// See [`RegistryCommand::TakeOver`] for `if_empty`.
pub(super) async fn take_over(
    way: &MetadataBackend,
    node: u64,
    rows: impl Iterator<Item = Row>,
    if_empty: bool,
) -> Result<(), String> {
    let (mut piece, mut bytes) = (Vec::new(), 0);
    for row in rows {
        bytes += serde_json::to_vec(&row).map_or(0, |json| json.len());
        piece.push(row);
        if bytes > TAKE_OVER_MAX_BYTES {
            bytes = 0;
            let piece = std::mem::take(&mut piece);
            take_over_piece(way, node, piece, (false, if_empty)).await?;
        }
    }
    take_over_piece(way, node, piece, (true, if_empty)).await
}

async fn take_over_piece(
    way: &MetadataBackend,
    node: u64,
    rows: Vec<Row>,
    (is_all, if_empty): (bool, bool),
) -> Result<(), String> {
    let command = RegistryCommand::TakeOver {
        node,
        rows,
        is_all,
        if_empty,
    };
    match way
        .propose(&cluster_state::StoreCommand::Registry(command))
        .await?
    {
        Reply::Registry(Ok(_)) => Ok(()),
        other => Err(unexpected(&other)),
    }
}

/// Returns the association of a row, or the nil ID if it has none.
fn association_of(row: &Row) -> AssociationId {
    match row {
        Row::Association(association) => association.key,
        Row::User(user) => user.association,
        Row::Account(account) => account.association,
        Row::Webhook(webhook) => webhook.association,
        Row::Resource(resource) => resource.association,
        Row::BareName { association, .. } | Row::Handle { association, .. } => *association,
        Row::Audit(entry) => entry.association,
        Row::FormerDirectories(row) => row.association,
        Row::Configuration(row) => row.association,
        Row::Revision(_)
        | Row::SecretsKey(_)
        | Row::NodeKeys { .. }
        | Row::Chain(_)
        | Row::ClusterVersion(_)
        | Row::Epoch(_)
        | Row::Key(_)
        | Row::Operator(_)
        | Row::NamedOperator(_)
        | Row::TakenOver(_)
        | Row::Node(_)
        | Row::Replication(_)
        | Row::Group(_)
        | Row::Compare { .. } => AssociationId::NIL,
    }
}

/// Confines replaced secrets keys to the associations of a registry, which joins those of others.
fn confine_keys(mut row: Row, registry: &Registry) -> Row {
    if let Row::SecretsKey(choice) = &mut row {
        for key in &mut choice.replaced {
            let own = registry.associations().map(|state| state.association().key);
            key.associations.get_or_insert_with(|| own.collect());
        }
    }
    row
}
