//! Times at which clients have read cached files.
//!
//! They give a file its place in a queue. For some days they also keep archive rules, but no eviction, away from it.
//!
//! Archive rules wait because cold storage classes need hours for each read. Eviction does not wait, because a cached
//! copy must not block an upload.
//!
//! # Layout
//!
//! `w`, `a`, association (16 bytes), version of the file (8, big endian): time of the read in Unix milliseconds (8,
//! little endian).

use std::ops::ControlFlow;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_store::Consumer;
use filegrid_tree::{AssociationId, View};

/// Time for which such a file is not archived again: who reads a file once often reads it again.
const KEPT_MS: i64 = 7 * 24 * 3_600_000;

fn key(association: AssociationId, version: u64) -> Vec<u8> {
    Consumer::RecentRead.key(&[association.as_bytes(), &version.to_be_bytes()])
}

/// Returns the row that notes a read.
#[must_use]
pub(super) fn recent_read(
    association: AssociationId,
    version: u64,
    time_ms: i64,
) -> (Vec<u8>, Option<Vec<u8>>) {
    let time = time_ms.to_le_bytes().to_vec();
    (key(association, version), Some(time))
}

/// Returns true if a file must not be archived again yet.
pub(crate) fn was_read_lately(
    view: &dyn View,
    association: AssociationId,
    version: u64,
) -> Result<bool, Error> {
    Ok(read_at(view, association, version)?.is_some())
}

/// Returns the time of a recent read in Unix milliseconds.
pub(super) fn read_at(
    view: &dyn View,
    association: AssociationId,
    version: u64,
) -> Result<Option<i64>, Error> {
    let mut time_ms = None;
    view.get(&key(association, version), &mut |value| {
        time_ms = value
            .try_into()
            .ok()
            .filter(|_| !is_expired(value))
            .map(i64::from_le_bytes)
    })?;
    Ok(time_ms)
}

fn is_expired(value: &[u8]) -> bool {
    let time = value.try_into().map_or(0, i64::from_le_bytes);
    // The clock may have been ahead.
    clock::now_ms().abs_diff(time) > KEPT_MS.unsigned_abs()
}

/// Key of a row, with its association.
type AssociationRow = (AssociationId, Vec<u8>);

/// Returns at most `max` keys of rows that have no effect any more.
///
/// # Errors
///
/// The tree cannot be read.
pub(crate) fn expired_reads(
    view: &dyn View,
    after: Option<Vec<u8>>,
    max: usize,
) -> Result<Vec<AssociationRow>, Error> {
    let mut expired = Vec::new();
    let (from, to) = Consumer::RecentRead.range();
    view.scan(&after.unwrap_or(from), &to, &mut |key, value| {
        if let Some((association, _)) = key.get(2..).and_then(AssociationId::split_from)
            && is_expired(value)
        {
            expired.push((association, key.to_vec()));
        }
        if expired.len() < max {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })?;
    Ok(expired)
}

#[cfg(test)]
mod tests {
    use filegrid_store::kv::{KvBatch, KvStore as _, MemoryStore};

    use super::*;

    #[test]
    fn a_read_counts_for_a_week() {
        let (store, mut rows) = (MemoryStore::default(), KvBatch::default());
        let association = AssociationId::from_u128(1);
        rows.entries.push(recent_read(association, 5, clock::now_ms()));
        let old_ms = clock::now_ms() - KEPT_MS - 1;
        rows.put(key(association, 6), old_ms.to_le_bytes().to_vec());
        store.write(rows).unwrap();
        let view = store.snapshot();
        let was_read = |version| was_read_lately(view.as_ref(), association, version).unwrap();
        assert_eq!([4, 5, 6].map(was_read), [false, true, false]);
        let expired = expired_reads(view.as_ref(), None, 10).unwrap();
        assert_eq!(expired, [(association, key(association, 6))]);
    }
}
