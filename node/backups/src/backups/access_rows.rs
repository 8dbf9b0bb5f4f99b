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

use filegrid_common::registry::{AssociationState, Registry, Resource, ResourceKind, Row, RowChange, decode};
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
        Mirror | Provider | Retention | Share | Target => true,
        // A restore disables all flows anyway.
        Brand | Expectation | Flow | Key => false,
        // Its accounts store what it gives them.
        Role => false,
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
///
/// Retention rules exempt files from each other. So a change of one concerns all rules, except those that keep files.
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
    let mut unpaired = copies.into_iter().collect::<Result<BTreeMap<_, _>, _>>()?;
    let (changed, same): (Vec<_>, Vec<_>) =
        rows_of(state).partition(|row| unpaired.remove(&row.key()) != Some(row.clone().without_logins()));
    let ids: BTreeSet<_> = changed.iter().filter_map(resource_of).map(|one| one.id).collect();
    let uses_changed =
        |row: &Row| resource_of(row).is_some_and(|one| one.uses.iter().any(|id| ids.contains(id)));
    let (mut unfit, same): (Vec<_>, Vec<_>) = same.into_iter().partition(uses_changed);
    unfit.extend(changed);
    let is_rule = |row: &Row| resource_of(row).is_some_and(|one| one.kind == ResourceKind::Retention);
    if unfit.iter().chain(unpaired.values()).any(is_rule) {
        unfit.extend(same.into_iter().filter(is_rule));
    }
    Ok(unfit)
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
    // A target may have the only content of its files.
    let preserves_files = |one: &Resource| one.kind == ResourceKind::Target || keeping.contains(&one.id);
    let mut names = Vec::new();
    for mut row in rows {
        let (name, enabled) = match &mut row {
            Row::User(user) => (format!("API user {}", user.access_key), &mut user.enabled),
            Row::Account(account) => (format!("account {:?}", account.username), &mut account.enabled),
            Row::Webhook(webhook) => {
                reason.clone_into(&mut webhook.disabled_reason);
                (format!("webhook {}", webhook.id), &mut webhook.enabled)
            }
            Row::Resource(resource) if !preserves_files(resource) => {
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
