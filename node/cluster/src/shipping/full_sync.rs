//! Full synchronisation: changes that contain all rows of an association.
//!
//! They replace changes that the cluster lacks and the log no longer has.

use filegrid_tree::{
    AssociationId, Change, ChangeEvents, EventKind, Fields, Op, Protocol, ROOTS, Row, TreeError, TreePath,
    View, keys, lookup, root_name,
};

use super::row_ranges::Walk;

/// Iterator over the rows of an association. Each directory comes before its entries.
pub(super) struct FullSync {
    rows: Walk,
    has_last_event: bool,
}

impl FullSync {
    pub(super) fn new(association: AssociationId) -> Self {
        Self {
            rows: Walk::new(association),
            has_last_event: false,
        }
    }

    /// Returns a change with the next rows, at most `most`, or `None` after the last one.
    ///
    /// The last change has the sequence of the association's last event.
    ///
    /// `view` must be the same in each call.
    ///
    /// # Errors
    ///
    /// Fails if rows cannot be read.
    pub(super) fn next(&mut self, view: &dyn View, most: usize) -> Result<Option<Change>, TreeError> {
        let mut ops = Vec::new();
        while ops.len() < most {
            let left = most - ops.len();
            let run = self.rows.next(view, left, &mut |directory, name, row| {
                ops.push(Op::put(directory, name, Row::decode(row)?));
                Ok(())
            })?;
            if run.is_none() {
                break;
            }
        }
        let association = self.rows.association();
        if !ops.is_empty() {
            return Ok(Some(putting(association, ops)));
        }
        if std::mem::replace(&mut self.has_last_event, true) {
            return Ok(None);
        }
        last_event(view, association)
    }
}

/// Returns a change with the sequence of an association's last event; `None` if it has no events.
///
/// Send it after all rows: clients continue a listing with the events after this one.
///
/// # Errors
///
/// Fails if rows cannot be read.
pub(super) fn last_event(view: &dyn View, association: AssociationId) -> Result<Option<Change>, TreeError> {
    let mut first = 0;
    view.get(&keys::last_event(association), &mut |bytes| {
        first = bytes.try_into().map_or(0, u64::from_le_bytes);
    })?;
    let root = lookup(view, association, &TreePath::root())?;
    let Some(root) = root.filter(|_| first > 0) else {
        return Ok(None);
    };
    let mut change = putting(association, vec![Op::put(ROOTS, &root_name(association), root)]);
    // The cluster reads only the sequence.
    let kinds = &[EventKind::DirectoryCreated as u8];
    change.set_events(&ChangeEvents { first, kinds });
    Ok(Some(change))
}

/// Creates a change that is not in the log, and so has no time.
pub(super) fn putting(association: AssociationId, ops: Vec<Op>) -> Change {
    Change {
        association,
        time: 0,
        protocol: Protocol::Api,
        ops,
        fields: Fields::default(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use filegrid_tree::{DirId, Id, Sink, ViewError, Visit, apply, bin_name};
    use proptest::prelude::*;

    use super::*;
    use crate::shipping::test_rows::{self, file};

    const TENANT: AssociationId = AssociationId::from_bytes([1; 16]);

    #[derive(Debug, Default, PartialEq)]
    struct Rows(BTreeMap<Vec<u8>, Vec<u8>>);

    impl View for Rows {
        fn get(&self, key: &[u8], with: &mut dyn FnMut(&[u8])) -> Result<bool, ViewError> {
            let value = self.0.get(key);
            value.into_iter().for_each(|value| with(value));
            Ok(value.is_some())
        }

        fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), ViewError> {
            for (key, value) in self.0.range(from.to_vec()..to.to_vec()) {
                if visit(key, value).is_break() {
                    break;
                }
            }
            Ok(())
        }
    }

    impl Sink for Rows {
        fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
            if key.first() == Some(&b't') {
                self.0.insert(key, value);
            }
        }
        fn delete(&mut self, _: Vec<u8>) {}
        fn blob_linked(&mut self, _: Id, _: DirId, _: &str) {}
        fn blob_released(&mut self, _: Id, _: DirId, _: &str) {}
    }

    fn directory(number: usize) -> Row {
        let mut id = *TENANT.as_bytes();
        id[..8].copy_from_slice(&number.to_be_bytes());
        test_rows::directory(Id(if number == 0 { *TENANT.as_bytes() } else { id }))
    }

    proptest! {
        /// Each entry selects its parent by an index into the directories before it.
        #[test]
        fn the_copy_of_a_tree_is_that_tree(
            entries in prop::collection::vec((any::<prop::sample::Index>(), any::<bool>()), 0..40),
            most in 1..7_usize,
        ) {
            let mut rows = Rows::default();
            let mut made = vec![directory(0), directory(99)];
            let mut change = |at: DirId, name: &str, row: &Row| {
                let change = Change {
                    association: TENANT,
                    time: 1,
                    protocol: Protocol::Api,
                    ops: vec![Op::put(at, name, row.clone())],
                    fields: Fields::default(),
                };
                apply(&change, &mut rows).unwrap();
            };
            change(ROOTS, &root_name(TENANT), &made[0]);
            change(ROOTS, &bin_name(TENANT), &made[1]);
            for (number, (at, is_directory)) in entries.iter().enumerate() {
                let Row::Dir(above) = at.get(&made).clone() else { unreachable!() };
                let row = if *is_directory { directory(number + 1) } else { file(number as u64) };
                change(above.id, &format!("e{}", number * 7 % 40), &row);
                if *is_directory {
                    made.push(row);
                }
            }
            let copied: Rows = {
                let mut copied = Rows::default();
                let mut copy = FullSync::new(TENANT);
                while let Some(change) = copy.next(&rows, most).unwrap() {
                    prop_assert!(change.ops.len() <= most);
                    apply(&change, &mut copied).unwrap();
                }
                copied
            };
            prop_assert_eq!(copied, rows);
        }
    }

    #[test]
    fn the_last_event_follows_the_rows() {
        let mut rows = Rows::default();
        let root = keys::row(ROOTS, &root_name(TENANT));
        rows.0.insert(root, directory(0).encode());
        let last = 42_u64.to_le_bytes().to_vec();
        rows.0.insert(keys::last_event(TENANT), last);
        let mut copy = FullSync::new(TENANT);
        let mut next = || copy.next(&rows, 10).unwrap();
        let events = |change: Change| change.events().map(|events| events.last());
        assert_eq!(next().map(events), Some(None));
        assert_eq!(next().map(events), Some(Some(42)));
        assert!(next().is_none());
    }

    #[test]
    fn an_association_without_rows_has_no_copy() {
        let rows = Rows::default();
        assert!(FullSync::new(TENANT).next(&rows, 10).unwrap().is_none());
    }
}
