//! Import of a node's own registry when the node joins a cluster.

use filegrid_tree::AssociationId;

use super::{ResolvedCommand, done};
use crate::limits::{
    ASSOCIATIONS_MAX_COUNT, KEYS_MAX_COUNT, NAMED_OPERATORS_MAX_COUNT, NODES_MAX_COUNT, WEBHOOKS_MAX_COUNT,
};
use crate::registry::{Association, Home, Registry, Row, RowChange, SecretsKeyChoice};

impl Registry {
    pub(super) fn take_over(&self, node: u64, rows: &[Row], is_all: bool, if_empty: bool) -> ResolvedCommand {
        if self.is_taken_over(node) {
            return done(Vec::new());
        }
        let has_some = self.associations().len() > 0 || self.operator_token_hash().is_some();
        let rows = if if_empty && has_some { &[] } else { rows };
        let mut after = self.clone();
        let mut changes = Vec::new();
        let last = is_all.then_some(Row::TakenOver(node));
        for row in rows.iter().cloned().chain(last) {
            if let Some(row) = after.row_to_import(node, row) {
                after.put(RowChange::Put(row.clone()));
                changes.push(RowChange::Put(row));
            }
        }
        done(changes)
    }

    /// Returns the row that has to be added for a row of a node. Existing rows lose nothing.
    fn row_to_import(&self, node: u64, row: Row) -> Option<Row> {
        let is_new = match &row {
            // The cluster has its own position, and anti-entropy requests of another registry have no waiting
            // caller.
            Row::Revision(_) | Row::Chain(_) | Row::Compare { .. } => false,
            // Their revisions are those of another registry.
            Row::Audit(_) => false,
            // The node has raised the version before, which checks the other processes.
            Row::ClusterVersion(_) => false,
            Row::Epoch(epoch) => *epoch > self.epoch(),
            Row::Association(association) => return self.association_to_import(node, association),
            Row::User(user) => {
                self.association_state(user.association).is_some()
                    && self.user(user.association, &user.access_key).is_none()
            }
            Row::Account(account) => {
                let tenant = self.association_state(account.association);
                tenant.is_some_and(|tenant| tenant.account_named(&account.username).is_none())
                    && self.account(account.association, account.id).is_none()
            }
            Row::Webhook(webhook) => {
                let tenant = self.association_state(webhook.association);
                tenant.is_some_and(|tenant| tenant.webhooks().len() < WEBHOOKS_MAX_COUNT)
                    && self.webhook(webhook.association, webhook.id).is_none()
            }
            Row::Resource(resource) => {
                self.has_room_for(resource)
                    && self.usable_resource(resource.association, resource.id).is_none()
            }
            Row::Configuration(row) => {
                self.association_state(row.association).is_some()
                    && self.configuration(row.association, &row.name).is_none()
            }
            Row::FormerDirectories(row) => {
                self.association_state(row.association).is_some()
                    && !self
                        .former_directories
                        .contains_key(&(row.association, row.account))
            }
            Row::SecretsKey(choice) => return self.secrets_key_to_import(choice),
            Row::NodeKeys { node, .. } => self.secrets_keys_of(*node).is_none(),
            Row::Key(key) => {
                self.keys().iter().all(|known| known.kid != key.kid) && self.keys().len() < KEYS_MAX_COUNT
            }
            Row::Operator(_) => self.operator_token_hash().is_none(),
            // The operators of a node must not gain the customers of a cluster that has its own.
            Row::NamedOperator(operator) => {
                self.operator_token_hash().is_none()
                    && self.named_operator(&operator.name).is_none()
                    && self.named_operators().len() < NAMED_OPERATORS_MAX_COUNT
            }
            Row::BareName { name, association } => {
                self.old_bare_name(name).is_none() && self.association_state(*association).is_some()
            }
            Row::Handle { handle, .. } => self.handle(handle).is_none(),
            Row::Replication(_) => self.replication().is_none(),
            // The copy of the node may be old.
            Row::Group(group) => {
                let is_new = self.group(group.id).is_none();
                return is_new.then(|| Row::Group(group.clone().unconfirmed()));
            }
            Row::TakenOver(other) => !self.is_taken_over(*other),
            Row::Node(other) => self.node(other.id).is_none() && self.nodes().len() < NODES_MAX_COUNT,
        };
        is_new.then_some(row)
    }

    /// Keeps the cluster's choice, and adds the keys that open the older share links of the node.
    fn secrets_key_to_import(&self, choice: &SecretsKeyChoice) -> Option<Row> {
        let Some(known) = self.secrets_key() else {
            return Some(Row::SecretsKey(choice.clone()));
        };
        let mut merged = known.clone();
        merged.replaced.extend(
            choice
                .replaced
                .iter()
                .filter(|key| {
                    !known
                        .replaced
                        .iter()
                        .any(|own| own.id == key.id && own.until_ms >= key.until_ms)
                })
                .cloned(),
        );
        (merged != *known).then_some(Row::SecretsKey(merged))
    }

    fn association_to_import(&self, node: u64, association: &Association) -> Option<Row> {
        let mut association = association.clone();
        association.home.get_or_insert(Home { node, generation: 1 });
        let key = association.key;
        let is_free = |owner: Option<AssociationId>| owner.is_none_or(|owner| owner == key);
        let is_undecided = |other: &Association| other.key != key && other.bare_names.is_none();
        let are_undecided = self
            .associations()
            .any(|tenant| is_undecided(tenant.association()));
        if association.bare_names == Some(true) && (are_undecided || !is_free(self.bare_name_association())) {
            association.bare_names = Some(false);
        }
        association.handle = association.handle.filter(|handle| is_free(self.handle(handle)));
        match self.association_state(association.key) {
            None if self.associations().len() >= ASSOCIATIONS_MAX_COUNT => None,
            None => Some(Row::Association(association)),
            // Older nodes, which kept their accounts to themselves, announced only the name of an association.
            Some(tenant) if tenant.users().len() == 0 && tenant.accounts().len() == 0 => {
                let known = tenant.association();
                association.home = known.home.or(association.home);
                association.bare_names = known.bare_names;
                association.handle = known.handle.clone().or(association.handle);
                association.next_account = association.next_account.max(known.next_account);
                (association != **known).then_some(Row::Association(association))
            }
            Some(_) => None,
        }
    }
}
