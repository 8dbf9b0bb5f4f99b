//! Returns to an earlier registry, in a form that neither undoes that nor revives a credential.

use std::collections::BTreeMap;

use filegrid_base::clock;
use filegrid_common::registry::{
    Account, Association, AssociationState, Registry, ResourceKind, Row, RowChange, RowKey, decode,
};
use filegrid_common::typed_time::show;
use filegrid_targets::TargetSettings;
use filegrid_tree::AssociationId;

use super::rounds::{RoundReader, SavedRegistry};
use crate::backups::Failure;
use crate::backups::access_rows::{differing_rows, disable, prefix_of, resource_of, rows_of};
use crate::backups::round::Stream;
use crate::backups::status::settings_of;
use crate::recovery::RETURNED_TO_THE_PAST;

/// Time after its creation within which an association has its first round.
const FIRST_ROUND_MS: i64 = 60_000;

/// Names of the objects that the return has disabled, by association.
pub(super) type DisabledObjects = BTreeMap<AssociationId, DisabledForPast>;

/// Names of the objects that a return to the past has disabled.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DisabledForPast {
    /// Accounts whose rights or settings have changed since, but not their credentials.
    pub edited_accounts: Vec<String>,
    /// Accounts that were deleted or disabled since.
    pub removed_accounts: Vec<String>,
    /// Objects that would undo the return, or whose secrets may have been revoked.
    pub others: Vec<String>,
}

/// Returns the registry of a moment, and lets the reader stop there.
///
/// # Errors
///
/// If the backup does not keep that moment.
pub(super) async fn find(
    reader: &mut RoundReader<'_>,
    newest: &SavedRegistry,
    at_ms: i64,
) -> Result<SavedRegistry, Failure> {
    let from_ms = kept_from_ms(reader, newest);
    let range = || {
        // The shown time must be one that is accepted.
        let from = show(from_ms + 999);
        let last = show(newest.header.taken_ms);
        let hint = match settings_of_source(newest).and_then(|settings| settings.keep_days) {
            Some(_) => "",
            None => "; to keep more from now on, run filegridctl protect with --keep-days",
        };
        format!("the backup keeps the times from {from} until now, and was last seen working at {last}{hint}")
    };
    if !(from_ms..=clock::now_ms().max(newest.header.taken_ms)).contains(&at_ms) {
        return Err(range().into());
    }
    reader.until_ms = Some(at_ms);
    let earlier = reader.find_earlier_registry(newest).await?;
    earlier.ok_or_else(|| match reader.skipped.first() {
        Some(cause) => format!("cannot use {cause}").into(),
        None => range().into(),
    })
}

fn settings_of_source(saved: &SavedRegistry) -> Option<TargetSettings> {
    settings_of(saved.registry.resource(AssociationId::NIL, saved.header.target)?)
}

/// Returns the oldest time that can be restored, in Unix milliseconds.
fn kept_from_ms(reader: &RoundReader<'_>, newest: &SavedRegistry) -> i64 {
    let last_ms = newest.header.taken_ms;
    // After a wrong clock, the name of a series can be ahead of its time.
    let oldest_of = |series: &u64| Some(series.cast_signed()).filter(|time_ms| *time_ms <= last_ms);
    let registries = reader.oldest.iter();
    let registries = registries.filter(|(stream, _)| matches!(stream, Stream::Registry(_)));
    let first_ms = registries.filter_map(|(_, series)| oldest_of(series)).min();
    // Before the days have applied, each stream has only the series that happen to be left.
    let associations = newest.registry.associations().map(|state| state.association());
    let left_times = associations.filter_map(|association| {
        let first_ms = oldest_of(reader.oldest.get(&Stream::Association(association.key))?)?;
        (first_ms > association.created_at.unwrap_or(0) + FIRST_ROUND_MS).then_some(first_ms)
    });
    let left_ms = left_times.max().unwrap_or(0);
    let kept_ms = settings_of_source(newest).and_then(|settings| {
        let promised_ms = settings.kept_from_ms(last_ms)?;
        Some(promised_ms.min(left_ms).max(last_ms - settings.kept_ms()?))
    });
    kept_ms.unwrap_or(left_ms).max(first_ms.unwrap_or(0))
}

/// Makes an earlier registry safe for a server that starts today.
pub(super) async fn prepare(
    reader: &mut RoundReader<'_>,
    earlier: &mut SavedRegistry,
    newest: SavedRegistry,
    is_newest_intact: bool,
) -> Result<DisabledObjects, Failure> {
    let states: Vec<_> = earlier.registry.associations().cloned().collect();
    let mut disabled = DisabledObjects::new();
    for state in states.iter().filter(|state| !state.association().retired) {
        let last = if is_newest_intact {
            last_objects(reader, state, &newest.registry).await?
        } else {
            BTreeMap::new()
        };
        let would_act = |row: &Row| {
            resource_of(row)
                .is_some_and(|one| matches!(one.kind, ResourceKind::Mirror | ResourceKind::Retention))
        };
        let mut rows = differing_rows(state, last, comparable);
        rows.extend(rows_of(state).filter(would_act));
        rows.sort_by_cached_key(Row::key);
        rows.dedup();
        let key = state.association().key;
        let (edited, others): (Vec<_>, Vec<_>) = rows
            .into_iter()
            .partition(|row| is_newest_intact && has_same_credentials(row, &newest.registry));
        let (removed, others): (Vec<_>, Vec<_>) = others.into_iter().partition(
            |row| matches!(row, Row::Account(old) if enabled_successor(old, &newest.registry).is_none()),
        );
        let mut names_of = |rows| disable(&mut earlier.registry, key, rows, RETURNED_TO_THE_PAST);
        let names = DisabledForPast {
            edited_accounts: names_of(edited),
            removed_accounts: names_of(removed),
            others: names_of(others),
        };
        disabled.insert(key, names);
    }
    take_over_installation(earlier, newest);
    Ok(disabled)
}

/// Returns an account as the newest registry has it, unless it was deleted or disabled.
fn enabled_successor<'r>(old: &Account, newest: &'r Registry) -> Option<&'r Account> {
    let new: &Account = newest.account(old.association, old.id)?;
    new.enabled.then_some(new)
}

/// Returns true for an account that the newest registry still admits by the same credentials.
fn has_same_credentials(row: &Row, newest: &Registry) -> bool {
    let Row::Account(old) = row else {
        return false;
    };
    let Some(new) = enabled_successor(old, newest) else {
        return false;
    };
    let [before, after] = [old, new].map(|account| account.logins.clone().without_uses());
    old.password_hash == new.password_hash
        && old.rsa_key == new.rsa_key
        && before.totp == after.totp
        && before.app_passwords == after.app_passwords
        && before.identity == after.identity
        && before.invitation == after.invitation
}

/// Returns the accounts, links and jobs that an association has now, or had when it was deleted.
async fn last_objects(
    reader: &mut RoundReader<'_>,
    state: &AssociationState,
    newest: &Registry,
) -> Result<BTreeMap<RowKey, Row>, Failure> {
    let key = state.association().key;
    let created_at = state.association().created_at;
    let with_key = |row: Row| (row.key(), comparable(row));
    if let Some(present) = newest
        .association_state(key)
        .filter(|one| !one.association().retired)
    {
        return Ok(rows_of(present).map(with_key).collect());
    }
    let until_ms = reader.until_ms.take();
    let skipped_count = reader.skipped.len();
    let last = reader
        .read_prefix(Stream::Association(key), &prefix_of(key))
        .await?;
    reader.until_ms = until_ms;
    let is_intact = reader.skipped.drain(skipped_count..).len() == 0;
    let last = last.filter(|(header, _)| is_intact && header.created_at == created_at);
    let copies = last.into_iter().flat_map(|(_, rows)| rows.into_values());
    copies.map(|json| Ok(with_key(decode::row(&json)?))).collect()
}

/// Returns a row without what logins and a new secrets key change.
///
/// A new second factor also changes the version of its account.
fn comparable(row: Row) -> Row {
    let mut row = row.without_logins();
    if matches!(row, Row::Account(_)) {
        row.sealed_texts().into_iter().for_each(String::clear);
    }
    row
}

/// Takes from the newest registry what belongs to no association's files.
///
/// These are the operators' tokens and the host keys, which may have been revoked, and the protecting targets, whose
/// days keep the later rounds. No ID of a later account is used again.
fn take_over_installation(earlier: &mut SavedRegistry, newest: SavedRegistry) {
    let is_operator = |row: &Row| matches!(row, Row::Operator(_) | Row::NamedOperator(_));
    let revoked: Vec<_> = earlier.registry.rows().filter(is_operator).collect();
    for row in revoked {
        earlier.registry.put(RowChange::Remove(row.key()));
    }
    for row in newest.registry.rows() {
        if is_operator(&row)
            || matches!(row, Row::ClusterVersion(_) | Row::Epoch(_) | Row::SecretsKey(_))
            || resource_of(&row).is_some_and(|target| target.protects())
        {
            earlier.registry.put(RowChange::Put(row));
        }
    }
    for later in newest.registry.associations().map(|state| state.association()) {
        if let Some(state) = earlier.registry.association_state(later.key) {
            let mut association = Association::clone(state.association());
            association.next_account = association.next_account.max(later.next_account);
            earlier
                .registry
                .put(RowChange::Put(Row::Association(association)));
        }
    }
    earlier.header.start_number = earlier.header.start_number.max(newest.header.start_number);
    earlier.files = newest.files;
}
