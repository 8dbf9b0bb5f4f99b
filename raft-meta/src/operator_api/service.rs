//! RPC service of a member: handles the methods for operators and passes others to [`NodeService`].

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use filegrid_common::clock;
use filegrid_common::registry::{RegistryCommand, decode};
use filegrid_common::rpc::{Identity, ItemSender, Method, PeerRole, RpcError, Service, write_json};
use futures::future::BoxFuture;

use super::backup::Backups;
use super::{BACKUP_BEGIN, BACKUP_ROWS, LAST, PRODUCERS, Producers, REGISTER, REJECTED};
use crate::blocking::blocking;
use crate::cluster_state::{self, RejectedPage};
use crate::limits::LEADER_TIMEOUT_S;
use crate::node_api::NodeService;
use crate::raft::ProposeError;

/// RPC service for nodes and operators. Clones share their state.
#[derive(Clone)]
pub struct OperatorService {
    nodes: NodeService,
    cluster: Arc<str>,
    backups: Backups,
}

impl OperatorService {
    /// Creates a service that extends the one for nodes.
    #[must_use]
    pub fn new(nodes: NodeService, cluster: &str) -> Self {
        Self {
            nodes,
            cluster: cluster.into(),
            backups: Backups::default(),
        }
    }

    /// Returns the service for nodes.
    #[must_use]
    pub fn nodes(&self) -> &NodeService {
        &self.nodes
    }

    async fn answer(&self, method: Method, body: Bytes) -> Result<Bytes, RpcError> {
        match method {
            REGISTER => {
                let malformed = |error| RpcError::BadRequest(format!("cannot parse the request: {error}"));
                self.register(decode::command(&body).map_err(malformed)?).await
            }
            PRODUCERS => {
                self.nodes.catch_up().await?;
                write_json(&Producers {
                    now_ms: clock::now_ms(),
                    producers: self.nodes.store().producers(),
                })
            }
            REJECTED => {
                self.nodes.catch_up().await?;
                let view = self.nodes.store().view();
                write_json(&blocking(move || RejectedPage::of(&view, &body)).await?)
            }
            BACKUP_BEGIN => write_json(&self.backups.begin(&self.nodes, &self.cluster).await?),
            BACKUP_ROWS => self.backups.piece(&body).await,
            other => Err(RpcError::BadRequest(format!("unknown method {}", other.0))),
        }
    }

    /// Proposes a change of the registry to the cluster.
    async fn register(&self, command: RegistryCommand) -> Result<Bytes, RpcError> {
        if !is_operator_command(&command) {
            return Err(RpcError::Forbidden(
                "members do not accept this change; use the operator's API of a node".to_owned(),
            ));
        }
        self.nodes.check_level(&command)?;
        let command = cluster_state::StoreCommand::Registry(command).encode();
        let command = command.map_err(|error| RpcError::BadRequest(error.to_string()))?;
        let proposed = self.nodes.member().propose(&command);
        let timeout = Duration::from_secs(2 * LEADER_TIMEOUT_S);
        match tokio::time::timeout(timeout, proposed).await {
            Ok(Ok(answered)) => Ok(answered.answer.into()),
            Ok(Err(error @ ProposeError::TooLong(_))) => Err(RpcError::BadRequest(error.to_string())),
            Ok(Err(ProposeError::Unavailable(why))) => Err(RpcError::NotNow(why)),
            Ok(Err(ProposeError::Unknown(why))) => Err(RpcError::Unknown(why)),
            Err(_) => Err(RpcError::Unknown("the cluster did not reply in time".to_owned())),
        }
    }
}

/// Returns true for the commands that need neither the secrets key nor checks of a node.
fn is_operator_command(command: &RegistryCommand) -> bool {
    if let RegistryCommand::Audited { command, .. } = command {
        return is_operator_command(command);
    }
    command.is_for_operators_only()
        || matches!(
            command,
            RegistryCommand::Compare { .. }
                | RegistryCommand::Drain { .. }
                | RegistryCommand::RaiseVersion { .. }
                | RegistryCommand::CreateAssociation { .. }
                | RegistryCommand::ChangeAssociation { .. }
                | RegistryCommand::RetireAssociation { .. }
                | RegistryCommand::DeleteAssociation { .. }
                | RegistryCommand::CreateUser { .. }
                | RegistryCommand::UpdateUser { .. }
                | RegistryCommand::DeleteUser { .. }
        )
}

impl Service for OperatorService {
    fn call(
        &self,
        from: &Identity,
        method: Method,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, RpcError>> {
        if !(REGISTER..=LAST).contains(&method) {
            return self.nodes.call(from, method, body);
        }
        let (operators, role) = (self.clone(), from.role);
        Box::pin(async move {
            if role != PeerRole::Operator {
                return Err(RpcError::Forbidden(format!(
                    "method {} is reserved for operators",
                    method.0
                )));
            }
            operators.answer(method, body).await
        })
    }

    fn authorize(&self, from: &Identity, command: &[u8]) -> Result<(), RpcError> {
        self.nodes.authorize(from, command)
    }

    fn watch(
        &self,
        from: &Identity,
        method: Method,
        body: Bytes,
        to: ItemSender,
    ) -> BoxFuture<'static, Result<(), RpcError>> {
        self.nodes.watch(from, method, body, to)
    }
}
