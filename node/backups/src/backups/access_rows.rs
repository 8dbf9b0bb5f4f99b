//! Copies of the accounts, links and jobs of an association in the rounds of its files.
//!
//! The registry has rounds of its own, so a restore may combine two moments. An account that was given an emptied
//! directory would then read the deleted files. The copies tell the restore which objects fit the restored files.
//!
//! # Layout
//!
//! `0xfe`, AssociationKey, key of the row as JSON, with the row as JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use filegrid_common::registry::{
    AssociationState, Registry, Resource, ResourceKind, Row, RowChange, RowKey, decode,
};
use filegrid_files::KeptPath;
use filegrid_store::saved_rows::with_prefix;
use filegrid_tree::{AssociationId, View};

use super::Failure;
use super::round::Edit;

pub(crate) fn prefix_of(association: AssociationId) -> Vec<u8> {
    [&[0xfe][..], association.as_bytes()].concat()
}

fn key_of(association: AssociationId, row: &Row) -> Result<Vec<u8>, Failure> {
    Ok([prefix_of(association), serde_json::to_vec(&row.key())?].concat())
}

/// Returns true if a resource decides who receives files, or which ones are removed.
fn has_copy(kind: ResourceKind) -> bool {
    use ResourceKind::{Brand, Expectation, Flow, Key, Mirror, Provider, Retention, Role, Share, Target};
    match kind {
        Mirror | Provider | Retention | Role | Share | Target => true,
        // A restore disables all flows anyway.
        Brand | Expectation | Flow | Key => false,
    }
}

/// Returns the objects of an association that have copies.
pub(crate) fn rows_of(state: &AssociationState) -> impl Iterator<Item = Row> {
    let users = state.users().map(|user| Row::User((**user).clone()));
    let accounts = state.accounts().map(|account| Row::Account((**account).clone()));
    let webhooks = state
        .webhooks()
        .map(|webhook| Row::Webhook(Box::new((**webhook).clone())));
    let resources = state
        .resources()
        .filter(|resource| has_copy(resource.kind))
        .map(|resource| Row::Resource(Box::new((**resource).clone())));
    users.chain(accounts).chain(webhooks).chain(resources)
}

/// Returns the edits that turn the copies of one state into those of another.
pub(crate) fn edits(old: Option<&AssociationState>, new: &AssociationState) -> Result<Vec<Edit>, Failure> {
    let (association, mut edits) = (new.association().key, Vec::new());
    let old = old.into_iter().flat_map(rows_of).map(Row::without_logins);
    let mut old: BTreeMap<_, _> = old.map(|row| (row.key(), row)).collect();
    for row in rows_of(new).map(Row::without_logins) {
        if old.remove(&row.key()).as_ref() != Some(&row) {
            edits.push(Edit::Put(key_of(association, &row)?, serde_json::to_vec(&row)?));
        }
    }
    for row in old.into_values() {
        edits.push(Edit::Delete(key_of(association, &row)?));
    }
    Ok(edits)
}

/// Returns the objects of an association that may not fit its saved files, and must be disabled.
pub(crate) fn unfit_rows(
    saved: &dyn View,
    registry: &Registry,
    association: AssociationId,
) -> Result<Vec<Row>, Failure> {
    let Some(state) = registry.association_state(association) else {
        return Ok(Vec::new());
    };
    let ((from, to), mut copies) = (with_prefix(prefix_of(association)), Vec::new());
    saved.scan(&from, &to, &mut |_, json| {
        copies.push(decode::row(json).map(|row| (row.key(), row.without_logins())));
        ControlFlow::Continue(())
    })?;
    let copies = copies.into_iter().collect::<Result<_, _>>()?;
    Ok(differing_rows(state, copies, Row::without_logins))
}

/// Returns the objects that differ from their copies of another moment, or that depend on such objects.
///
/// `comparable` removes from a row what the copies lack.
pub(crate) fn differing_rows(
    state: &AssociationState,
    mut copies: BTreeMap<RowKey, Row>,
    comparable: fn(Row) -> Row,
) -> Vec<Row> {
    let (mut changed, same): (Vec<_>, Vec<_>) =
        rows_of(state).partition(|row| copies.remove(&row.key()) != Some(comparable(row.clone())));
    let ids: BTreeSet<_> = changed.iter().filter_map(resource_of).map(|one| one.id).collect();
    let uses_changed =
        |row: &Row| resource_of(row).is_some_and(|one| one.uses.iter().any(|id| ids.contains(id)));
    // A rule that stops for its target counts as changed, since its files then fall to the rules above it.
    let (users, same): (Vec<_>, Vec<_>) = same.into_iter().partition(uses_changed);
    changed.extend(users);
    let has_changed = |kind| {
        let mut resources = changed.iter().chain(copies.values()).filter_map(resource_of);
        resources.any(|one| one.kind == kind)
    };
    let have_rules_changed = has_changed(ResourceKind::Retention);
    let have_roles_changed = has_changed(ResourceKind::Role);
    let depends = |one: &Resource| {
        // Retention rules exempt files from each other, and a provider gives its roles to each new person.
        (one.kind == ResourceKind::Retention && have_rules_changed)
            || (one.kind == ResourceKind::Provider && have_roles_changed)
    };
    changed.extend(
        same.into_iter()
            .filter(|row| resource_of(row).is_some_and(depends)),
    );
    changed
}

/// Disables objects of an association, except those that preserve files. Returns their names.
pub(crate) fn disable(
    registry: &mut Registry,
    association: AssociationId,
    rows: Vec<Row>,
    reason: &str,
) -> Vec<String> {
    let keeping: BTreeSet<_> = KeptPath::all(registry, association)
        .map(|kept| kept.rule)
        .collect();
    // A target may have the only content of its files, and a role acts only through accounts and providers.
    let stays = |one: &Resource| {
        matches!(one.kind, ResourceKind::Target | ResourceKind::Role) || keeping.contains(&one.id)
    };
    let mut names = Vec::new();
    for mut row in rows {
        let (name, enabled) = match &mut row {
            Row::User(user) => (format!("API user {}", user.access_key), &mut user.enabled),
            Row::Account(account) => (format!("account {:?}", account.username), &mut account.enabled),
            Row::Webhook(webhook) => {
                reason.clone_into(&mut webhook.disabled_reason);
                (format!("webhook {}", webhook.id), &mut webhook.enabled)
            }
            Row::Resource(resource) if !stays(resource) => {
                reason.clone_into(&mut resource.disabled_reason);
                (
                    format!("{} {}", resource.kind.name(), resource.id),
                    &mut resource.enabled,
                )
            }
            _ => continue,
        };
        if std::mem::take(enabled) {
            names.push(name);
            registry.put(RowChange::Put(row));
        }
    }
    names
}

pub(crate) fn resource_of(row: &Row) -> Option<&Resource> {
    match row {
        Row::Resource(resource) => Some(resource),
        _ => None,
    }
}
