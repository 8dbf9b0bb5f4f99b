//! Copies of the accounts, links and rules of an association in the rounds of its files.
//!
//! The registry has rounds of its own, so a restore may combine two moments. An account that was given an emptied
//! directory would then read the deleted files. The copies tell the restore which objects fit the restored files.
//!
//! # Layout
//!
//! `0xfe`, AssociationKey, key of the row as JSON, with the row as JSON.

use std::collections::BTreeMap;

use filegrid_common::registry::{Account, AssociationState, ResourceKind, Row, decode};
use filegrid_tree::{AssociationId, View};

use super::Failure;
use super::round::Edit;

fn key_of(association: AssociationId, row: &Row) -> Result<Vec<u8>, Failure> {
    Ok([
        &[0xfe][..],
        association.as_bytes(),
        &serde_json::to_vec(&row.key())?,
    ]
    .concat())
}

/// Returns the objects that open or remove files by their paths. A restore disables all flows anyway.
fn rows_of(state: &AssociationState) -> impl Iterator<Item = Row> {
    use ResourceKind::{Provider, Retention, Share};
    let users = state.users().map(|user| Row::User((**user).clone()));
    let accounts = state.accounts().map(|account| Row::Account((**account).clone()));
    let resources = state
        .resources()
        .filter(|resource| matches!(resource.kind, Provider | Retention | Share))
        .map(|resource| Row::Resource(Box::new((**resource).clone())));
    users.chain(accounts).chain(resources)
}

/// Returns a row without what its mere use changes.
fn settings_of(row: Row) -> Row {
    match row {
        Row::Account(account) => Row::Account(Account {
            last_login_at: None,
            ..account
        }),
        other => other,
    }
}

/// Returns the edits that turn the copies of one state into those of another.
pub(super) fn edits(old: Option<&AssociationState>, new: &AssociationState) -> Result<Vec<Edit>, Failure> {
    let (association, mut edits) = (new.association().key, Vec::new());
    let old = old.into_iter().flat_map(rows_of).map(settings_of);
    let mut old: BTreeMap<_, _> = old.map(|row| (row.key(), row)).collect();
    for row in rows_of(new).map(settings_of) {
        if old.remove(&row.key()).as_ref() != Some(&row) {
            edits.push(Edit::Put(key_of(association, &row)?, serde_json::to_vec(&row)?));
        }
    }
    for row in old.into_values() {
        edits.push(Edit::Delete(key_of(association, &row)?));
    }
    Ok(edits)
}

/// Returns the objects of a state that differ from their copies among saved rows.
pub(crate) fn differing_rows(saved: &dyn View, state: &AssociationState) -> Result<Vec<Row>, Failure> {
    let mut differing = Vec::new();
    for row in rows_of(state) {
        let mut copy = None;
        saved.get(&key_of(state.association().key, &row)?, &mut |json| {
            copy = Some(decode::row(json));
        })?;
        if copy.transpose()? != Some(settings_of(row.clone())) {
            differing.push(row);
        }
    }
    Ok(differing)
}
