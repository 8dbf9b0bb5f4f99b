//! In-memory state of the registry.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use filegrid_tree::AssociationId;
use uuid::Uuid;

use super::association_state::{AssociationState, resource_row};
use super::{
    Account, ApiUser, Association, AuditEntry, Configuration, Group, NamedOperator, Node, RegistryPosition,
    Replication, Resource, ResourceKind, Row, RowChange, RowKey, SecretsKeyChoice, SigningKey, Webhook,
};
use crate::cluster_version::Level;

/// All rows of the registry, indexed. A clone shares its unchanged associations with the original.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Registry {
    position: RegistryPosition,
    /// `None` until the version is raised.
    cluster_version: Option<Level>,
    epoch: u64,
    tenants: BTreeMap<AssociationId, Arc<AssociationState>>,
    /// The association with [`Association::bare_names`].
    bare_names_of: Option<AssociationId>,
    /// Associations that are older than `bare_names` and have no decision yet.
    undecided: BTreeSet<AssociationId>,
    /// Login names that are older than `bare_names`, and the associations that used them first.
    old_bare_names: BTreeMap<String, AssociationId>,
    /// Current and former handles.
    handles: BTreeMap<String, AssociationId>,
    /// Number of associations that allow each origin.
    cors_origins: BTreeMap<String, usize>,
    /// Resources of the operator, which all associations may use.
    operator_resources: BTreeMap<Uuid, Arc<Resource>>,
    /// IDs of the resources that strangers look up, each with its association: share links and providers.
    public_ids: Arc<BTreeSet<(Uuid, AssociationId)>>,
    /// Sorted by `signs_from`.
    keys: Vec<Arc<SigningKey>>,
    operator: Option<String>,
    named_operators: Arc<BTreeMap<String, NamedOperator>>,
    /// Nodes whose own registries were imported.
    taken_over: BTreeSet<u64>,
    nodes: BTreeMap<u64, Arc<Node>>,
    /// Number of anti-entropy requests to each node.
    compares: BTreeMap<u64, u64>,
    replication: Option<Replication>,
    groups: Arc<BTreeMap<u64, Group>>,
    /// Changes that wait for their histories, by association and revision.
    audit: Arc<BTreeMap<(AssociationId, u64), Arc<AuditEntry>>>,
    pub(super) configurations: Arc<BTreeMap<(AssociationId, String), Arc<Configuration>>>,
    pub(super) former_directories: Arc<BTreeMap<(AssociationId, u64), Arc<super::FormerDirectories>>>,
    pub(super) secrets_key: Option<Arc<SecretsKeyChoice>>,
    /// IDs of the secrets keys that each node has announced.
    pub(super) node_keys: Arc<BTreeMap<u64, Vec<String>>>,
}

fn is_public(kind: ResourceKind) -> bool {
    matches!(kind, ResourceKind::Share | ResourceKind::Provider)
}

impl Registry {
    /// Returns the number of commands that have changed anything.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.position.revision
    }

    /// Returns the position, which identifies the state.
    #[must_use]
    pub fn position(&self) -> RegistryPosition {
        self.position
    }

    /// Returns the cluster version: the protocol level that each process must have.
    #[must_use]
    pub fn cluster_version(&self) -> Level {
        self.cluster_version.unwrap_or(Level::BASE)
    }

    /// Returns the epoch with which the installation claims its buckets; 0 until it is raised.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Returns true if the node's own registry was imported.
    #[must_use]
    pub fn is_taken_over(&self, node: u64) -> bool {
        self.taken_over.contains(&node)
    }

    /// Returns the nodes whose own registries were imported.
    pub fn taken_over(&self) -> impl Iterator<Item = u64> {
        self.taken_over.iter().copied()
    }

    /// Returns a node that has announced its addresses, or that the operator has drained.
    #[must_use]
    pub fn node(&self, id: u64) -> Option<&Arc<Node>> {
        self.nodes.get(&id)
    }

    /// Returns these nodes, sorted by ID.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = &Arc<Node>> {
        self.nodes.values()
    }

    /// Returns the settings of replication; `None` until groups are enabled.
    #[must_use]
    pub fn replication(&self) -> Option<Replication> {
        self.replication
    }

    /// Returns the group that a node has created.
    #[must_use]
    pub fn group(&self, id: u64) -> Option<&Group> {
        self.groups.get(&id)
    }

    /// Returns all groups, sorted by ID.
    pub fn groups(&self) -> impl Iterator<Item = &Group> {
        self.groups.values()
    }

    /// Returns the node that serves the files of a home node: that of its group's primary.
    #[must_use]
    pub fn serving_node(&self, home: u64) -> u64 {
        self.group(home).map_or(home, |group| group.primary)
    }

    /// Returns the number of anti-entropy requests to a node.
    #[must_use]
    pub fn comparison_requests(&self, node: u64) -> u64 {
        self.compares.get(&node).copied().unwrap_or(0)
    }

    /// Returns an association.
    #[must_use]
    pub fn association_state(&self, key: AssociationId) -> Option<&AssociationState> {
        self.shared_state(key).map(Arc::as_ref)
    }

    /// Works like [`Registry::association_state`]. The pointer stays until the association changes.
    #[must_use]
    pub fn shared_state(&self, key: AssociationId) -> Option<&Arc<AssociationState>> {
        self.tenants.get(&key)
    }

    /// Returns all associations, sorted by key.
    pub fn associations(&self) -> impl ExactSizeIterator<Item = &AssociationState> {
        self.tenants.values().map(|tenant| &**tenant)
    }

    /// Returns the associations from a key on.
    pub fn associations_from(&self, from: Bound<AssociationId>) -> impl Iterator<Item = &AssociationState> {
        let tenants = self.tenants.range((from, Bound::Unbounded));
        tenants.map(|(_, tenant)| &**tenant)
    }

    /// Returns an API user.
    #[must_use]
    pub fn user(&self, association: AssociationId, access_key: &str) -> Option<&Arc<ApiUser>> {
        self.association_state(association)?.users.get(access_key)
    }

    /// Returns an FTP account.
    #[must_use]
    pub fn account(&self, association: AssociationId, id: u64) -> Option<&Arc<Account>> {
        self.association_state(association)?.accounts.get(&id)
    }

    /// Returns the accounts of an association, sorted by ID.
    pub fn accounts_of(&self, association: AssociationId) -> impl Iterator<Item = &Arc<Account>> {
        let state = self.association_state(association);
        state.into_iter().flat_map(AssociationState::accounts)
    }

    /// Returns a webhook.
    #[must_use]
    pub fn webhook(&self, association: AssociationId, id: Uuid) -> Option<&Arc<Webhook>> {
        self.association_state(association)?.webhooks.get(&id)
    }

    /// Returns the webhooks of all associations.
    pub fn webhooks(&self) -> impl Iterator<Item = &Arc<Webhook>> {
        self.associations().flat_map(AssociationState::webhooks)
    }

    /// Returns a resource of an association, or of the operator if the association is nil.
    #[must_use]
    pub fn resource(&self, association: AssociationId, id: Uuid) -> Option<&Arc<Resource>> {
        self.resources_in(association)?.get(&id)
    }

    /// Returns a resource that an association may use: its own, or one of the operator.
    #[must_use]
    pub fn usable_resource(&self, association: AssociationId, id: Uuid) -> Option<&Arc<Resource>> {
        let own = self.resource(association, id);
        own.or_else(|| self.operator_resources.get(&id))
            .filter(|resource| resource.is_usable_by(association))
    }

    /// Returns the enabled targets that protect the installation.
    pub fn protecting_targets(&self) -> impl Iterator<Item = &Arc<Resource>> {
        let targets = self.resources_of(AssociationId::NIL, ResourceKind::Target);
        targets.filter(|target| target.enabled && target.protects())
    }

    /// Returns the targets that an association may use: its own, then those of the operator.
    pub fn usable_targets(&self, association: AssociationId) -> impl Iterator<Item = &Arc<Resource>> {
        let owners = [association, AssociationId::NIL].into_iter();
        owners
            .flat_map(|owner| self.resources_of(owner, ResourceKind::Target))
            .filter(move |target| target.is_usable_by(association))
    }

    /// Returns the share link with an ID, of any association.
    #[must_use]
    pub fn share(&self, id: Uuid) -> Option<&Arc<Resource>> {
        self.public_resource(ResourceKind::Share, id)
    }

    /// Returns the share link or the provider with an ID, of any association.
    #[must_use]
    pub fn public_resource(&self, kind: ResourceKind, id: Uuid) -> Option<&Arc<Resource>> {
        let mut owners = self
            .public_ids
            .range((id, AssociationId::NIL)..=(id, AssociationId::MAX));
        let (_, association) = owners.next()?;
        self.resource(*association, id)
            .filter(|resource| resource.kind == kind)
    }

    /// Returns all resources: those of the operator, then those of each association.
    pub fn resources(&self) -> impl Iterator<Item = &Arc<Resource>> {
        let own = self.associations().flat_map(AssociationState::resources);
        self.operator_resources.values().chain(own)
    }

    /// Returns the resources of a kind that an association has; those of the operator if it is nil.
    pub fn resources_of(
        &self,
        association: AssociationId,
        kind: ResourceKind,
    ) -> impl Iterator<Item = &Arc<Resource>> {
        let resources = self.resources_in(association).into_iter();
        resources
            .flat_map(BTreeMap::values)
            .filter(move |resource| resource.kind == kind)
    }

    fn resources_in(&self, association: AssociationId) -> Option<&BTreeMap<Uuid, Arc<Resource>>> {
        if association.is_nil() {
            return Some(&self.operator_resources);
        }
        self.association_state(association)
            .map(|tenant| &tenant.resources)
    }

    fn resources_mut(&mut self, association: AssociationId) -> Option<&mut BTreeMap<Uuid, Arc<Resource>>> {
        if association.is_nil() {
            return Some(&mut self.operator_resources);
        }
        let tenant = self.tenants.get_mut(&association)?;
        Some(&mut Arc::make_mut(tenant).resources)
    }

    /// Returns the association whose accounts log in by `Username` alone.
    ///
    /// That is the association that the operator has chosen, initially the first one. If only one association
    /// is older than this choice, it is that one.
    #[must_use]
    pub fn bare_name_association(&self) -> Option<AssociationId> {
        let only = || self.undecided.first().filter(|_| self.undecided.len() == 1);
        self.bare_names_of.or_else(|| only().copied())
    }

    /// Returns the association of the first start, if it is older than [`Association::bare_names`].
    ///
    /// Such rows have no time, so its first API user or its name identifies it. `None` unless exactly one matches.
    pub(super) fn oldest_undecided(&self) -> Option<AssociationId> {
        let only = |is_first: fn(&AssociationState) -> bool| {
            let undecided = self
                .undecided
                .iter()
                .filter_map(|key| self.association_state(*key));
            let mut found = undecided.filter(|tenant| is_first(tenant));
            found.next().filter(|_| found.next().is_none())
        };
        let by_user = only(|tenant| {
            tenant
                .users()
                .any(|user| user.description == "made at the first start")
        });
        let oldest = by_user.or_else(|| only(|tenant| tenant.association.name == "first"));
        oldest.map(|tenant| tenant.association.key)
    }

    /// Returns the association that used a login name without `@` first.
    ///
    /// Only while associations exist that are older than [`Association::bare_names`] and have no decision yet.
    pub(super) fn old_bare_name(&self, name: &str) -> Option<AssociationId> {
        let name = self.old_bare_names.get(name).copied();
        name.filter(|_| !self.undecided.is_empty())
    }

    /// Returns the association of a current or former handle, ignoring case.
    #[must_use]
    pub fn handle(&self, handle: &str) -> Option<AssociationId> {
        self.handles.get(&handle.to_ascii_lowercase()).copied()
    }

    /// Returns true if any association allows an origin.
    #[must_use]
    pub fn has_cors_origin(&self, origin: &str) -> bool {
        self.cors_origins.contains_key(origin)
    }

    /// Returns true if any association allows any origin.
    #[must_use]
    pub fn has_cors_origins(&self) -> bool {
        !self.cors_origins.is_empty()
    }

    /// Returns the signing keys, sorted by `signs_from`.
    #[must_use]
    pub fn keys(&self) -> &[Arc<SigningKey>] {
        &self.keys
    }

    /// Returns the key that signs now: the newest that may, or the oldest if none may yet.
    #[must_use]
    pub fn signing_key(&self, now_s: u64) -> Option<&Arc<SigningKey>> {
        let may = self.keys.iter().rev().find(|key| key.signs_from <= now_s);
        may.or_else(|| self.keys.first())
    }

    /// Returns the SHA-256 of the operator token, in hexadecimal.
    #[must_use]
    pub fn operator_token_hash(&self) -> Option<&str> {
        self.operator.as_deref()
    }

    /// Returns an operator with a name.
    #[must_use]
    pub fn named_operator(&self, name: &str) -> Option<&NamedOperator> {
        self.named_operators.get(name)
    }

    /// Returns these operators, sorted by name.
    pub fn named_operators(&self) -> impl ExactSizeIterator<Item = &NamedOperator> {
        self.named_operators.values()
    }

    /// Returns the changes that wait for their histories, sorted by association and revision.
    pub fn audit(&self) -> impl Iterator<Item = &Arc<AuditEntry>> {
        self.audit.values()
    }

    /// Returns those of one association.
    pub fn audit_of(&self, association: AssociationId) -> impl Iterator<Item = &Arc<AuditEntry>> {
        let entries = self.audit.range((association, 0)..=(association, u64::MAX));
        entries.map(|(_, entry)| entry)
    }

    /// Returns all rows, each association before its users, accounts, webhooks and resources.
    ///
    /// Putting them into an empty registry creates an equal one.
    pub fn rows(&self) -> impl Iterator<Item = Row> {
        let handles = self.handles.iter().map(|(handle, association)| Row::Handle {
            handle: handle.clone(),
            association: *association,
        });
        let bare = self
            .old_bare_names
            .iter()
            .map(|(name, association)| Row::BareName {
                name: name.clone(),
                association: *association,
            });
        [
            Row::Revision(self.position.revision),
            Row::Chain(self.position.chain),
        ]
        .into_iter()
        // A reader learns that it is too old before it meets a row that it does not know.
        .chain(self.cluster_version.map(Row::ClusterVersion))
        .chain((self.epoch > 0).then_some(Row::Epoch(self.epoch)))
        .chain(self.tenants.values().flat_map(|tenant| tenant.rows()))
        .chain(self.operator_resources.values().map(resource_row))
        .chain(self.keys.iter().map(|key| Row::Key((**key).clone())))
        // An import takes the named operators only as long as the first one is missing.
        .chain(self.named_operators().cloned().map(Row::NamedOperator))
        .chain(self.operator.iter().cloned().map(Row::Operator))
        .chain(bare)
        .chain(handles)
        .chain(self.taken_over.iter().copied().map(Row::TakenOver))
        .chain(self.nodes.values().map(|node| Row::Node((**node).clone())))
        .chain(self.replication.map(Row::Replication))
        .chain(self.groups().cloned().map(Row::Group))
        .chain(self.audit().map(|entry| Row::Audit(Box::new((**entry).clone()))))
        .chain(
            self.configurations()
                .map(|row| Row::Configuration(Box::new((**row).clone()))),
        )
        .chain(
            self.former_directories
                .values()
                .map(|row| Row::FormerDirectories((**row).clone())),
        )
        .chain(self.secrets_key_rows())
        .chain(self.compares.iter().map(|(node, number)| Row::Compare {
            node: *node,
            number: *number,
        }))
    }

    /// Applies the change of one row. Ignores users and other objects of an unknown association.
    pub fn put(&mut self, change: RowChange) {
        match change {
            RowChange::Put(row) => self.put_row(row),
            RowChange::Remove(key) => self.remove_row(key),
        }
    }

    fn put_row(&mut self, row: Row) {
        match row {
            Row::Revision(revision) => self.position.revision = revision,
            Row::Chain(chain) => self.position.chain = chain,
            Row::ClusterVersion(level) => self.cluster_version = Some(level),
            Row::Epoch(epoch) => self.epoch = epoch,
            Row::TakenOver(node) => drop(self.taken_over.insert(node)),
            Row::Node(row) => drop(self.nodes.insert(row.id, Arc::new(row))),
            Row::Compare { node, number } => drop(self.compares.insert(node, number)),
            Row::Replication(row) => self.replication = Some(row),
            Row::Group(row) => drop(Arc::make_mut(&mut self.groups).insert(row.id, row)),
            Row::Audit(row) => {
                Arc::make_mut(&mut self.audit).insert((row.association, row.revision), Arc::from(row));
            }
            Row::Configuration(row) => {
                Arc::make_mut(&mut self.configurations)
                    .insert((row.association, row.name.clone()), Arc::from(row));
            }
            Row::FormerDirectories(row) => {
                Arc::make_mut(&mut self.former_directories)
                    .insert((row.association, row.account), Arc::new(row));
            }
            Row::SecretsKey(row) => self.secrets_key = Some(Arc::new(row)),
            Row::NodeKeys { node, ids } => drop(Arc::make_mut(&mut self.node_keys).insert(node, ids)),
            Row::Association(row) => self.put_association(row),
            Row::User(row) => self.with(row.association, |tenant| {
                tenant.users.insert(row.access_key.clone(), Arc::new(row));
            }),
            Row::Account(row) => self.with(row.association, |tenant| {
                tenant.put_account(row);
            }),
            Row::Webhook(row) => self.with(row.association, |tenant| {
                tenant.webhooks.insert(row.id, Arc::from(row));
            }),
            Row::Resource(row) => {
                let (association, id, kind) = (row.association, row.id, row.kind);
                if let Some(resources) = self.resources_mut(association) {
                    resources.insert(id, Arc::from(row));
                    if is_public(kind) {
                        Arc::make_mut(&mut self.public_ids).insert((id, association));
                    }
                }
            }
            Row::Key(row) => {
                self.keys.retain(|key| key.kid != row.kid);
                self.keys.push(Arc::new(row));
                self.keys
                    .sort_by(|a, b| (a.signs_from, &a.kid).cmp(&(b.signs_from, &b.kid)));
            }
            Row::Operator(sha256) => self.operator = Some(sha256),
            Row::NamedOperator(row) => {
                Arc::make_mut(&mut self.named_operators).insert(row.name.clone(), row);
            }
            Row::BareName { name, association } => {
                self.old_bare_names.insert(name, association);
            }
            Row::Handle { handle, association } => {
                self.handles.insert(handle, association);
            }
        }
    }

    fn remove_row(&mut self, key: RowKey) {
        match key {
            RowKey::ClusterVersion => self.cluster_version = None,
            RowKey::Epoch => self.epoch = 0,
            RowKey::Audit(association, revision) => {
                Arc::make_mut(&mut self.audit).remove(&(association, revision));
            }
            RowKey::Configuration(association, name) => {
                Arc::make_mut(&mut self.configurations).remove(&(association, name));
            }
            RowKey::FormerDirectories(association, id) => {
                Arc::make_mut(&mut self.former_directories).remove(&(association, id));
            }
            RowKey::SecretsKey => self.secrets_key = None,
            RowKey::NodeKeys(node) => drop(Arc::make_mut(&mut self.node_keys).remove(&node)),
            RowKey::Operator => self.operator = None,
            RowKey::NamedOperator(name) => {
                Arc::make_mut(&mut self.named_operators).remove(&name);
            }
            RowKey::Revision => self.position.revision = 0,
            RowKey::Chain => self.position.chain = 0,
            RowKey::TakenOver(node) => drop(self.taken_over.remove(&node)),
            RowKey::Node(node) => drop(self.nodes.remove(&node)),
            RowKey::Compare(node) => drop(self.compares.remove(&node)),
            RowKey::Replication => self.replication = None,
            RowKey::Group(id) => drop(Arc::make_mut(&mut self.groups).remove(&id)),
            RowKey::Association(key) => {
                self.count_origins(key, &[]);
                self.tenants.remove(&key);
                self.undecided.remove(&key);
                self.bare_names_of = self.bare_names_of.filter(|other| *other != key);
            }
            RowKey::User(association, access_key) => self.with(association, |tenant| {
                tenant.users.remove(&access_key);
            }),
            RowKey::Account(association, id) => self.with(association, |tenant| {
                tenant.remove_account(id);
            }),
            RowKey::Webhook(association, id) => self.with(association, |tenant| {
                tenant.webhooks.remove(&id);
            }),
            RowKey::Resource(association, id) => {
                let removed = self.resources_mut(association).and_then(|all| all.remove(&id));
                if removed.is_some_and(|removed| is_public(removed.kind)) {
                    Arc::make_mut(&mut self.public_ids).remove(&(id, association));
                }
            }
            RowKey::Key(kid) => self.keys.retain(|key| key.kid != kid),
            RowKey::BareName(name) => drop(self.old_bare_names.remove(&name)),
            RowKey::Handle(handle) => drop(self.handles.remove(&handle)),
        }
    }

    fn put_association(&mut self, row: Association) {
        self.undecided.remove(&row.key);
        match row.bare_names {
            Some(true) => self.bare_names_of = Some(row.key),
            Some(false) => self.bare_names_of = self.bare_names_of.filter(|other| *other != row.key),
            None => drop(self.undecided.insert(row.key)),
        }
        self.count_origins(row.key, &row.cors_origins);
        let tenant = self.tenants.entry(row.key);
        let row = Arc::new(row);
        tenant
            .and_modify(|tenant| Arc::make_mut(tenant).association = Arc::clone(&row))
            .or_insert_with(|| Arc::new(AssociationState::new(row)));
    }

    /// Counts the new origins of an association instead of those it has had.
    fn count_origins(&mut self, key: AssociationId, new: &[String]) {
        for origin in new {
            *self.cors_origins.entry(origin.clone()).or_default() += 1;
        }
        let old = self
            .tenants
            .get(&key)
            .map(|tenant| Arc::clone(&tenant.association));
        for origin in old.iter().flat_map(|old| &old.cors_origins) {
            if let Some(count) = self.cors_origins.get_mut(origin) {
                *count -= 1;
            }
        }
        if old.is_some_and(|old| !old.cors_origins.is_empty()) {
            self.cors_origins.retain(|_, count| *count > 0);
        }
    }

    fn with(&mut self, association: AssociationId, change: impl FnOnce(&mut AssociationState)) {
        if let Some(tenant) = self.tenants.get_mut(&association) {
            change(Arc::make_mut(tenant));
        }
    }

    pub(super) fn old_bare_names_of(&self, association: AssociationId) -> impl Iterator<Item = &String> {
        self.old_bare_names
            .iter()
            .filter(move |(_, holder)| **holder == association)
            .map(|(name, _)| name)
    }
}

impl FromIterator<Row> for Registry {
    /// Expects the order of [`Registry::rows`].
    fn from_iter<I: IntoIterator<Item = Row>>(rows: I) -> Self {
        let mut registry = Self::default();
        rows.into_iter().for_each(|row| registry.put(RowChange::Put(row)));
        registry
    }
}
