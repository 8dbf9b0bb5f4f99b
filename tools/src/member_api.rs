//! Commands for associations, API users and nodes with the operator's certificate alone.
//!
//! The members apply the changes. Queries return the JSON of the operator's API, so each command has one output. Only
//! `usage` is missing, which home nodes count.

use std::time::Duration;

use filegrid_common::clock;
use filegrid_common::cluster_version::Level;
use filegrid_common::limits::BIN_DAYS_DEFAULT;
use filegrid_common::registry::{
    Account, ApiUser, AssociationState, Author, FIRST_OPERATOR, Registry, RegistryCommand,
};
use filegrid_common::rpc::{CallError, RpcError};
use filegrid_common::threads::new_runtime;
use filegrid_meta::cluster_state::LostPage;
use filegrid_meta::node_api::ClusterLevels;
use filegrid_meta::node_api::{
    LIST, LOST, ListRequest, NODE_LIST, NodeStatus, REGISTRY, RegistryFollower, RegistryItem, RegistryUpdate,
    TreePage, write_position,
};
use filegrid_tree::AssociationId;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep, timeout};

use crate::client::{OperatorClient, RETRY_PAUSE_MS, TIMEOUT_S, unreadable};
use crate::output::joined;
use crate::settings::Settings;

/// Maximum time for which a member may send nothing of the registry. Another member may be faster.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(5);

/// Blocking client of the members.
pub(crate) struct MemberApi {
    operator: OperatorClient,
    /// The registry as of the last query, so that the next one transfers only changes.
    known: Mutex<Registry>,
    runtime: Runtime,
    /// Reason why no node serves the commands.
    cause: String,
}

impl MemberApi {
    /// Creates a client. `cause` is the reason why no node serves the commands.
    pub(crate) fn new(settings: Settings, cause: String) -> Result<Self, String> {
        let runtime = new_runtime()?;
        Ok(Self {
            operator: runtime.block_on(OperatorClient::connect(settings)),
            known: Mutex::default(),
            runtime,
            cause,
        })
    }

    /// Returns the error for a command that only a node can serve.
    pub(crate) fn needs_node(&self) -> String {
        format!("this command needs the operator's API of a node: {}", self.cause)
    }

    /// Applies a change of the registry.
    pub(crate) fn change(&self, command: &RegistryCommand) -> Result<(), String> {
        let refused = self.registry()?.resolve(command).err();
        refused.map_or(Ok(()), |refusal| Err(refusal.to_string()))?;
        let done = self.runtime.block_on(async {
            let author = Author::of_kind("operator", clock::now_ms());
            let levels = ClusterLevels::read_quickly(&self.operator.client).await;
            let is_old = levels.is_ok_and(|levels| levels.name_older(Level::V0_3).is_some());
            let command = if is_old {
                command.clone()
            } else {
                command.clone().by(author)
            };
            self.operator.propose(&command).await
        })?;
        done.map(drop).map_err(|refusal| refusal.to_string())
    }

    /// Deletes a disabled association, or has its home node delete it.
    pub(crate) fn delete_association(&self, key: AssociationId, force: bool) -> Result<(), String> {
        let registry = self.registry()?;
        let state = registry.association_state(key).map(AssociationState::association);
        // The registry refuses to retire an association that is missing or enabled.
        if state.is_some_and(|state| !state.enabled && (force || state.home.is_none())) {
            return self.change(&RegistryCommand::DeleteAssociation { key });
        }
        self.change(&RegistryCommand::RetireAssociation { key })
    }

    /// Returns the JSON at a path of the operator's API, in one page. `Ok(Err)` names a missing object.
    pub(crate) fn get(&self, target: &str) -> Result<Result<Value, String>, String> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let parts: Vec<&str> = path.split('/').skip(2).collect();
        let (key, below) = match parts.as_slice() {
            ["nodes"] => return self.nodes().map(Ok),
            ["lost"] => return self.lost().map(Ok),
            ["associations"] => {
                let registry = self.registry()?;
                let all = registry.associations();
                return Ok(Ok(page(all.map(|state| association_json(&registry, state)))));
            }
            ["associations", key, below @ ..] => (key.parse().map_err(|_| self.needs_node())?, below),
            _ => return Err(self.needs_node()),
        };
        let wait_s = query
            .strip_prefix("wait=")
            .and_then(|seconds| seconds.parse().ok());
        let is_ready = wait_s
            .map(|wait_s| self.wait_for_home_node(key, wait_s))
            .transpose()?;
        let registry = self.registry()?;
        let Some(state) = registry.association_state(key) else {
            return Ok(Err(format!("the association {key} does not exist")));
        };
        Ok(match below {
            [] => Ok(joined(
                association_json(&registry, state),
                &json!({ "isReady": is_ready == Some(true) }),
            )),
            ["users"] => Ok(page(state.users().map(|user| user_json(user)))),
            ["users", access_key] => {
                let user = registry.user(key, access_key).map(|user| user_json(user));
                user.ok_or_else(|| format!("the API user {access_key} does not exist"))
            }
            ["accounts"] if query.is_empty() => Ok(page(
                state.accounts().map(|account| account_json(&registry, account)),
            )),
            _ => return Err(self.needs_node()),
        })
    }

    fn nodes(&self) -> Result<Value, String> {
        let request = self.operator.request(NODE_LIST, Vec::new());
        let nodes: Vec<NodeStatus> = self.runtime.block_on(request)?;
        Ok(page(nodes.iter().map(|status| {
            let node = &status.node;
            json!({
                "id": format!("{:016x}", node.id), "relay": node.relay, "publicUrl": node.public_url,
                "drained": node.drained, "associations": status.associations, "lastContactAt": status.heard_ms,
                "isDown": status.is_down,
            })
        })))
    }

    fn lost(&self) -> Result<Value, String> {
        let (mut entries, mut next) = (Vec::new(), Some(Vec::new()));
        while let Some(after) = next {
            let reply = self.runtime.block_on(self.operator.retry(LOST, after))?;
            let page = LostPage::read(&reply).ok_or_else(|| unreadable(&"the lost entries are malformed"))?;
            entries.extend(page.entries);
            next = page.next;
        }
        Ok(page(entries.iter().map(|entry| {
            json!({
                "associationKey": entry.mark.association, "node": format!("{:016x}", entry.mark.node),
                "path": entry.mark.path, "isDir": entry.is_dir, "size": entry.size,
            })
        })))
    }

    /// Waits until the home node has created or deleted an association. Returns false after the timeout.
    fn wait_for_home_node(&self, key: AssociationId, wait_s: u64) -> Result<bool, String> {
        let deadline = Instant::now() + Duration::from_secs(wait_s);
        loop {
            let is_settled = match self.registry()?.association_state(key) {
                Some(state) => !state.association().retired && self.has_root(key),
                None => true,
            };
            if is_settled || Instant::now() >= deadline {
                return Ok(is_settled);
            }
            self.runtime.block_on(pause());
        }
    }

    /// Returns true if the cluster has received the root of an association from its home node.
    fn has_root(&self, association: AssociationId) -> bool {
        let request = ListRequest {
            association,
            path: "/".to_owned(),
            after: None,
            shows: Vec::new(),
            patience_ms: 0,
            entries: 1,
            with_last_event: false,
        };
        let reply = self
            .runtime
            .block_on(self.operator.retry(LIST, request.write().into()));
        let page = reply.ok().and_then(|reply| TreePage::read(reply.into()));
        page.is_some_and(|page| page.found)
    }

    /// Returns the current registry, from any member that the leader confirms.
    fn registry(&self) -> Result<Registry, String> {
        let mut known = self.known.lock();
        let deadline = Instant::now() + Duration::from_secs(TIMEOUT_S);
        loop {
            let cause = match self.runtime.block_on(self.operator.follow(known.clone())) {
                Ok(current) => {
                    known.clone_from(&current);
                    return Ok(current);
                }
                Err(CallError::Refused(RpcError::Forbidden(cause) | RpcError::BadRequest(cause))) => cause,
                Err(error) if Instant::now() >= deadline => error.to_string(),
                Err(_) => {
                    self.operator.client.use_next_member();
                    self.runtime.block_on(pause());
                    continue;
                }
            };
            return Err(format!(
                "cannot use the members: {cause}; cannot use a node: {}",
                self.cause
            ));
        }
    }
}

impl OperatorClient {
    /// Applies the changes since a known registry until it is current.
    pub(crate) async fn follow(&self, known: Registry) -> Result<Registry, CallError> {
        let silent = || CallError::Refused(RpcError::NotNow("the member sends nothing".to_owned()));
        let watch = self.client.watch(REGISTRY, write_position(known.position()));
        let (mut items, _) = timeout(SILENCE_TIMEOUT, watch).await.map_err(|_| silent())??;
        let mut follower = RegistryFollower::from(known);
        loop {
            let item = timeout(SILENCE_TIMEOUT, items.next()).await.ok().flatten();
            let malformed = || RpcError::BadRequest(unreadable(&"the registry is malformed"));
            let item = RegistryItem::read(item.ok_or_else(silent)??);
            let item = item.ok_or_else(|| CallError::Refused(malformed()))?;
            if follower.apply(item) == Some(RegistryUpdate::UpToDate) {
                return Ok(follower.registry().clone());
            }
        }
    }
}

async fn pause() {
    sleep(Duration::from_millis(RETRY_PAUSE_MS)).await;
}

fn page(items: impl Iterator<Item = Value>) -> Value {
    json!({ "items": items.collect::<Value>() })
}

fn association_json(registry: &Registry, state: &AssociationState) -> Value {
    let row = state.association();
    let fields = json!({
        "associationKey": row.key, "name": row.name, "enabled": row.enabled, "isBeingDeleted": row.retired,
        "handle": row.handle, "bareNames": registry.bare_name_association() == Some(row.key),
        "home": row.home.map(|home| format!("{:016x}", home.node)),
        "apiUsers": state.users().len(), "ftpAccounts": state.accounts().len(),
        "binDays": row.bin_days.unwrap_or(BIN_DAYS_DEFAULT), "keepReplaced": row.keep_replaced,
        "minPasswordLength": row.min_password_length,
        "historyDays": registry.history_limits(row.key).days,
        "historyMaxBytes": registry.history_limits(row.key).max_bytes,
    });
    joined(fields, &json!(row.limits))
}

fn user_json(user: &ApiUser) -> Value {
    json!({
        "id": user.access_key, "accessKey": user.access_key, "scopes": user.scopes, "root": user.root,
        "description": user.description, "enabled": user.enabled, "expiresAt": user.expires_at,
        "createdAt": user.created_at, "createdBy": user.created_by.as_deref().unwrap_or(FIRST_OPERATOR),
    })
}

fn account_json(registry: &Registry, account: &Account) -> Value {
    let fields = json!({
        "id": account.id, "username": account.username,
        "login": registry.login_of(account.association, &account.username),
        "accessRights": account.access, "chroot": account.chroot, "hasPassword": account.password_hash.is_some(),
        "hasKey": account.rsa_key.is_some(), "description": account.description, "enabled": account.enabled,
        "maxBytes": null, "maxFiles": null, "maxSessions": null, "allowedNetworks": [],
        "uploadBytesPerSecond": null, "downloadBytesPerSecond": null, "usage": null,
        "createdAt": account.created_at, "createdBy": account.created_by,
    });
    joined(fields, &json!(account.limits))
}
