//! Bytes of unfinished uploads, by association and by account.

use std::collections::{HashMap, HashSet};

use filegrid_tree::AssociationId;

use super::rows::upload_bytes_key;
use crate::kv::KvBatch;

/// Uploads of an account, or of the whole association.
pub(crate) type UploadGroup = (AssociationId, Option<u64>);

/// Bytes of a group of uploads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct UploadBytes {
    /// Bytes that are applied.
    applied: u64,
    /// Bytes after all queued changes.
    expected: u64,
}

/// Bytes of all unfinished uploads of a log.
#[derive(Debug, Default)]
pub(crate) struct UploadTotals {
    totals: HashMap<UploadGroup, UploadBytes>,
    /// Groups whose rows are outdated.
    changed: HashSet<UploadGroup>,
}

impl UploadTotals {
    /// Adds an upload that is applied.
    pub(crate) fn add(&mut self, owner: UploadGroup, bytes: u64) {
        self.each(owner, |total| {
            total.applied = total.applied.saturating_add(bytes);
            total.expected = total.expected.saturating_add(bytes);
        });
        self.note_changed(owner);
    }

    /// Removes an upload that has ended.
    ///
    /// `was_expected` is true if its end was queued, for which [`UploadTotals::expect_less`] was called.
    pub(crate) fn remove(&mut self, owner: UploadGroup, bytes: u64, was_expected: bool) {
        self.each(owner, |total| {
            total.applied = total.applied.saturating_sub(bytes);
            if !was_expected {
                total.expected = total.expected.saturating_sub(bytes);
            }
        });
        self.note_changed(owner);
    }

    /// Counts the bytes of a new state that is queued.
    pub(crate) fn expect_more(&mut self, owner: UploadGroup, bytes: u64) {
        self.each(owner, |total| {
            total.expected = total.expected.saturating_add(bytes)
        });
    }

    /// Stops counting bytes that a queued change ends or replaces.
    ///
    /// Also stops counting those of [`UploadTotals::expect_more`], once they are applied and added.
    pub(crate) fn expect_less(&mut self, owner: UploadGroup, bytes: u64) {
        self.each(owner, |total| {
            total.expected = total.expected.saturating_sub(bytes)
        });
    }

    /// Returns the bytes after all queued changes.
    pub(crate) fn expected(&self, group: &UploadGroup) -> u64 {
        self.totals.get(group).map_or(0, |total| total.expected)
    }

    /// Adds the outdated rows to a batch.
    pub(crate) fn write_changed(&mut self, out: &mut KvBatch) {
        for group in self.changed.drain() {
            let bytes = self.totals.get(&group).map_or(0, |total| total.applied);
            write(&group, bytes, out);
        }
    }

    /// Adds the rows of all groups to a batch.
    pub(super) fn write_all(&self, out: &mut KvBatch) {
        for (group, total) in &self.totals {
            write(group, total.applied, out);
        }
    }

    fn each(&mut self, (association, account): UploadGroup, with: impl Fn(&mut UploadBytes)) {
        let of_account = account.map(|account| (association, Some(account)));
        for group in std::iter::once((association, None)).chain(of_account) {
            let total = self.totals.entry(group).or_default();
            with(total);
            if *total == UploadBytes::default() {
                self.totals.remove(&group);
            }
        }
    }

    fn note_changed(&mut self, (association, account): UploadGroup) {
        self.changed.insert((association, None));
        self.changed.insert((association, account));
    }
}

fn write((association, account): &UploadGroup, bytes: u64, out: &mut KvBatch) {
    let key = upload_bytes_key(*association, *account);
    if bytes > 0 {
        out.put(key, bytes.to_le_bytes().to_vec());
    } else {
        out.delete(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: UploadGroup = (AssociationId::from_bytes([1; 16]), None);
    const ACCOUNT: UploadGroup = (AssociationId::from_bytes([1; 16]), Some(7));

    fn rows(totals: &mut UploadTotals) -> Vec<(usize, Option<u64>)> {
        let mut batch = KvBatch::default();
        totals.write_changed(&mut batch);
        let read = |value: Vec<u8>| u64::from_le_bytes(value.try_into().unwrap());
        let entries = batch.entries.into_iter();
        let mut rows: Vec<_> = entries.map(|(key, value)| (key.len(), value.map(read))).collect();
        rows.sort_unstable();
        rows
    }

    #[test]
    fn an_upload_counts_once_from_its_change_to_its_end() {
        let mut totals = UploadTotals::default();
        totals.expect_more(ACCOUNT, 10);
        assert_eq!((totals.expected(&ALL), totals.expected(&ACCOUNT)), (10, 10));
        assert!(rows(&mut totals).is_empty());
        totals.add(ACCOUNT, 10);
        totals.expect_less(ACCOUNT, 10);
        assert_eq!(totals.expected(&ALL), 10);
        assert_eq!(rows(&mut totals), [(17, Some(10)), (25, Some(10))]);
        // An upload of an API user.
        totals.add(ALL, 5);
        assert_eq!((totals.expected(&ALL), totals.expected(&ACCOUNT)), (15, 10));
        assert_eq!(rows(&mut totals), [(17, Some(15))]);
        // A queued change publishes the first one.
        totals.expect_less(ACCOUNT, 10);
        assert_eq!((totals.expected(&ALL), totals.expected(&ACCOUNT)), (5, 0));
        totals.remove(ACCOUNT, 10, true);
        assert_eq!((totals.expected(&ALL), totals.expected(&ACCOUNT)), (5, 0));
        assert_eq!(rows(&mut totals), [(17, Some(5)), (25, None)]);
        totals.remove(ALL, 5, false);
        assert_eq!(rows(&mut totals), [(17, None)]);
        assert!(totals.totals.is_empty());
    }
}
