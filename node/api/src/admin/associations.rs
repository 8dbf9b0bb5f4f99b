//! `/admin/associations`: associations.

use std::ops::Bound;
use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_base::metrics::ClusterHealth;
use filegrid_base::{clock, uring};
use filegrid_common::limits::BIN_DAYS_DEFAULT;
use filegrid_common::registry::{
    AssociationChange, AssociationState, Edit, FIRST_OPERATOR, LimitsChange, Registry, RegistryCommand,
    stored_creator,
};
use filegrid_http::exchange::{Exchange, RequestHead, ResponseHead};
use filegrid_tree::{AssociationId, TreePath};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::nodes::parse_node;
use super::usage::{LimitsJson, UsageJson, usage_json};
use super::{Admin, ChangedJson, association_key, find_association, operator_of};
use crate::limits::EVENTS_WAIT_MAX_S;
use crate::request::pages::PageRequest;
use crate::request::{body, query};
use crate::response::empty;

/// Interval at which a waiting request checks the progress of the home node.
const HOME_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Time in which this node deletes an association before the response. Otherwise it continues after it.
const DELETION_WAIT_MAX: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct CreateRequest {
    #[serde(alias = "Name")]
    name: String,
    /// By default a random one.
    association_key: Option<AssociationId>,
    /// ID of the home node, by default this node.
    home: Option<String>,
}

/// New values of an association. Absent fields do not change.
///
/// Null removes a limit, sets the default of `binDays` or of the history, and does not change any other field.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
#[allow(dead_code, reason = "the read-only fields are accepted and ignored")]
struct UpdateRequest {
    #[serde(alias = "Name")]
    name: Option<String>,
    #[serde(alias = "Enabled", deserialize_with = "body::flag")]
    enabled: Option<bool>,
    #[serde(alias = "Handle")]
    handle: Option<String>,
    #[serde(alias = "BareNames", deserialize_with = "body::flag")]
    bare_names: Option<bool>,
    cors_origins: Option<Vec<String>>,
    #[serde(deserialize_with = "body::number_edit")]
    max_bytes: Edit<u64>,
    #[serde(deserialize_with = "body::number_edit")]
    max_files: Edit<u64>,
    #[serde(deserialize_with = "body::number_edit")]
    max_sessions: Edit<u32>,
    #[serde(deserialize_with = "body::list_edit")]
    allowed_networks: Edit<Vec<String>>,
    #[serde(deserialize_with = "body::number_edit")]
    upload_bytes_per_second: Edit<u64>,
    #[serde(deserialize_with = "body::number_edit")]
    download_bytes_per_second: Edit<u64>,
    #[serde(deserialize_with = "body::number_edit")]
    bin_days: Edit<u32>,
    #[serde(deserialize_with = "body::flag")]
    keep_replaced: Option<bool>,
    #[serde(deserialize_with = "body::flag")]
    sharing: Option<bool>,
    #[serde(deserialize_with = "body::number_edit")]
    history_days: Edit<u32>,
    #[serde(deserialize_with = "body::number_edit")]
    history_max_bytes: Edit<u64>,
    #[serde(deserialize_with = "body::number_edit")]
    min_password_length: Edit<u32>,
    // Read-only fields of responses, so that a client can send a response back.
    id: IgnoredAny,
    association_key: IgnoredAny,
    is_being_deleted: IgnoredAny,
    is_ready: IgnoredAny,
    home: IgnoredAny,
    copies: IgnoredAny,
    wanted_copies: IgnoredAny,
    api_users: IgnoredAny,
    ftp_accounts: IgnoredAny,
    usage: IgnoredAny,
    created_at: IgnoredAny,
    created_by: IgnoredAny,
    rslt: IgnoredAny,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct AssociationJson<'a> {
    /// The same as `association_key`.
    id: AssociationId,
    association_key: AssociationId,
    name: &'a str,
    enabled: bool,
    /// True until the home node has deleted the files.
    is_being_deleted: bool,
    handle: Option<&'a str>,
    bare_names: bool,
    /// Origins of web pages that may call the API.
    cors_origins: &'a [String],
    #[serde(flatten)]
    limits: LimitsJson<'a>,
    /// Days for which the bin keeps deleted files; 0 if there is none.
    bin_days: u32,
    keep_replaced: bool,
    /// True if its accounts may create share links.
    sharing: bool,
    history_days: u32,
    history_max_bytes: u64,
    min_password_length: Option<u32>,
    /// ID of the home node.
    home: Option<String>,
    /// Number of running nodes that have every confirmed file.
    copies: usize,
    wanted_copies: u8,
    api_users: usize,
    ftp_accounts: usize,
    /// `None` if another node has the files, until that node has replied.
    usage: Option<UsageJson>,
    /// Time in Unix milliseconds; `None` if it was not stored yet.
    created_at: Option<i64>,
    created_by: &'a str,
    /// True if the home node serves the association. Only in responses to requests that wait for that.
    #[serde(skip_serializing_if = "Option::is_none")]
    is_ready: Option<bool>,
}

impl Admin {
    pub(super) async fn create_association(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let own = self.registrar.registry().host();
        if self.pass_to_home(exchange, Some(own)).await {
            return Ok(());
        }
        let request: CreateRequest = body::read(exchange).await?;
        let node = match &request.home {
            Some(home) => parse_node(home)?,
            None => own,
        };
        if node != own {
            let nodes = self.cluster.nodes().await?;
            if nodes.iter().all(|status| status.node.id != node) {
                return Err(Error::BadRequest(format!(
                    "home: the node {node:016x} does not exist; GET /admin/nodes lists all nodes"
                )));
            }
        }
        let key = request.association_key.unwrap_or_else(AssociationId::random);
        let create = RegistryCommand::CreateAssociation {
            key,
            name: request.name,
            node: Some(node),
            created_at: Some(clock::now_ms()),
            created_by: stored_creator(&operator_of(exchange)),
        };
        self.registrar.submit_by(exchange.author(), create).await?;
        if node == self.cluster.node() {
            // If the node stops here, its next start creates the root.
            self.gate.create_root(key).await?;
        }
        self.reply_association(exchange, 201, key, None).await
    }

    pub(super) async fn list_associations(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let registry = self.registrar.current();
        let request = PageRequest::parse(exchange.head())?;
        let first = request
            .after::<AssociationId>()?
            .map_or(Bound::Unbounded, Bound::Excluded);
        let associations = registry.associations_from(first);
        let cluster = self.health.cluster();
        let associations = associations.map(|association| describe(&registry, &cluster, association));
        let mut page = request.page(associations, |association| {
            association.association_key.to_string()
        });
        // The operator takes turns with the associations.
        let party = Party::Association(AssociationId::NIL);
        let mut slice = Slice::begin(party).await;
        for association in &mut page.items {
            slice.renew(party).await;
            association.usage = self.usage(association.id, None);
        }
        let keys = page.items.iter().map(|association| association.id);
        self.reply_with_home_fields(exchange, &page, keys, &["usage"])
            .await
    }

    /// Returns an association. With `wait`, first gives the home node time to create or delete it.
    pub(super) async fn get_association(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let key = association_key(exchange)?;
        let home = self.registrar.current().home_of(key);
        if self.pass_to_home(exchange, home.map(|home| home.node)).await {
            return Ok(());
        }
        let is_ready = match parse_wait(exchange.head())? {
            Some(timeout) => {
                let waited = exchange.wait_for(self.wait_for_home_node(key, timeout)).await;
                Some(waited.ok_or(Error::Disconnected)?)
            }
            None => None,
        };
        self.reply_association(exchange, 200, key, is_ready).await
    }

    async fn reply_association(
        &self,
        exchange: &mut Exchange,
        status: u16,
        key: AssociationId,
        is_ready: Option<bool>,
    ) -> Result<(), Error> {
        let registry = self.registrar.current();
        let association = find_association(&registry, key)?;
        let association = AssociationJson {
            is_ready,
            usage: self.usage(key, None),
            ..describe(&registry, &self.health.cluster(), association)
        };
        // A new association stores nothing yet, and a request that waits must not wait at the home node again.
        if status == 201 || is_ready.is_some() {
            return self.object(exchange, status, &association).await;
        }
        if exchange.head().method() == "PATCH" {
            let changed = ChangedJson::from(association);
            return self
                .reply_with_home_fields(exchange, &changed, [key], &["usage"])
                .await;
        }
        self.reply_with_home_fields(exchange, &association, [key], &["usage"])
            .await
    }

    pub(super) async fn update_association(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let key = association_key(exchange)?;
        let request: UpdateRequest = body::read(exchange).await?;
        let change = AssociationChange {
            name: request.name,
            enabled: request.enabled,
            handle: request.handle,
            bare_names: request.bare_names,
            cors_origins: request.cors_origins,
            limits: LimitsChange {
                max_bytes: request.max_bytes,
                max_files: request.max_files,
                max_sessions: request.max_sessions,
                allowed_networks: request.allowed_networks,
                upload_bytes_per_second: request.upload_bytes_per_second,
                download_bytes_per_second: request.download_bytes_per_second,
            },
            bin_days: request.bin_days,
            keep_replaced: request.keep_replaced,
            forbids_sharing: request.sharing.map(|allowed| !allowed),
            history_days: request.history_days,
            min_password_length: request.min_password_length,
            history_max_bytes: request.history_max_bytes,
        };
        self.registrar
            .submit_by(
                exchange.author(),
                RegistryCommand::ChangeAssociation { key, change },
            )
            .await?;
        self.reply_association(exchange, 200, key, None).await
    }

    /// Deletes a disabled association, or has its home node delete it.
    ///
    /// It must be disabled first, so that a single mistaken request deletes nothing, and no client still uses it.
    /// With `force`, does not wait for another home node, which may be lost.
    pub(super) async fn delete_association(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let key = association_key(exchange)?;
        let is_forced = query::flag(exchange.head(), "force")?;
        let registry = self.registrar.current();
        let state = find_association(&registry, key)?;
        let association = state.association();
        if association.enabled {
            return Err(Error::Conflict(
                "the association is enabled: disable it first".to_owned(),
            ));
        }
        let home = association.home.map(|home| home.node);
        if self.pass_to_home(exchange, home).await {
            return Ok(());
        }
        let is_here = home == Some(self.cluster.node());
        if home.is_none() || (is_forced && !is_here) {
            // There is no home node, or the operator has lost it.
            self.registrar
                .submit_by(exchange.author(), RegistryCommand::DeleteAssociation { key })
                .await?;
            return self.no_content(exchange).await;
        }
        // A job of the home node deletes the files, the unfinished uploads and the events.
        self.registrar
            .submit_by(exchange.author(), RegistryCommand::RetireAssociation { key })
            .await?;
        if is_here && self.wait_for_home_node(key, DELETION_WAIT_MAX).await {
            return self.no_content(exchange).await;
        }
        exchange.reply(empty(ResponseHead::new(202))).await
    }

    /// Waits until the home node has created the root of an association, or has deleted an association.
    ///
    /// Returns false after the timeout. Checks at least once.
    async fn wait_for_home_node(&self, key: AssociationId, timeout: Duration) -> bool {
        let deadline = clock::monotonic() + timeout;
        loop {
            if self.is_settled(key).await {
                return true;
            }
            if clock::monotonic() >= deadline {
                return false;
            }
            uring::sleep(HOME_CHECK_INTERVAL).await;
        }
    }

    /// Returns true if the home node has nothing left to create or delete.
    async fn is_settled(&self, key: AssociationId) -> bool {
        let registry = self.registrar.current();
        match registry.association_state(key) {
            None => true,
            Some(state) if state.association().retired => false,
            // Nobody knows the state while the cluster does not reply.
            Some(_) => self.has_root(key).await.unwrap_or(false),
        }
    }

    /// Returns true if the metadata cluster has received the root of an association from its home node.
    async fn has_root(&self, key: AssociationId) -> Result<bool, Error> {
        let log = self.gate.log_of(key);
        let tree = self.cluster.tree(key, log, None).await?;
        Ok(tree.page(&TreePath::root(), None, 1).await?.found)
    }

    /// Returns the usage of an association, or of its account with an ID and root directory.
    pub(super) fn usage(
        &self,
        association: AssociationId,
        account: Option<(u64, &str)>,
    ) -> Option<UsageJson> {
        usage_json(&self.gate, association, account)
    }
}

fn describe<'a>(
    registry: &Registry,
    cluster: &ClusterHealth,
    state: &'a AssociationState,
) -> AssociationJson<'a> {
    let association = state.association();
    let group = association.home.and_then(|home| registry.group(home.node));
    AssociationJson {
        id: association.key,
        association_key: association.key,
        name: &association.name,
        enabled: association.enabled,
        is_being_deleted: association.retired,
        handle: association.handle.as_deref(),
        bare_names: registry.bare_name_association() == Some(association.key),
        cors_origins: &association.cors_origins,
        limits: (&association.limits).into(),
        bin_days: association.bin_days.unwrap_or(BIN_DAYS_DEFAULT),
        keep_replaced: association.keep_replaced,
        sharing: !association.forbids_sharing,
        history_days: registry.history_limits(association.key).days,
        min_password_length: association.min_password_length,
        history_max_bytes: registry.history_limits(association.key).max_bytes,
        home: association.home.map(|home| format!("{:016x}", home.node)),
        copies: group.map_or(1, |group| {
            group
                .in_sync
                .keys()
                .filter(|node| !cluster.stopped.contains(node))
                .count()
        }),
        wanted_copies: group.map_or(1, |group| group.wanted(registry.replication())),
        api_users: state.users().len(),
        ftp_accounts: state.accounts().len(),
        usage: None,
        created_at: association.created_at,
        created_by: association.created_by.as_deref().unwrap_or(FIRST_OPERATOR),
        is_ready: None,
    }
}

/// Returns the maximum time to wait for the home node, from the parameter `wait` in seconds.
fn parse_wait(head: &RequestHead) -> Result<Option<Duration>, Error> {
    let wait = query::last(head, "wait")?;
    wait.map(|seconds| query::number("wait", &seconds, 0..=EVENTS_WAIT_MAX_S).map(Duration::from_secs))
        .transpose()
}
