//! Comparison of this node's rows with the cluster's, which finds differences that shipping has left.
//!
//! Rows that the cluster lacks are sent. Entries that only the cluster has are lost by this node: they are
//! marked, and never deleted. Only those of the bin are removed there, because nobody could restore them.

use std::collections::BTreeMap;

use filegrid_meta::cluster_state::{LostMark, LostReport};
use filegrid_meta::node_api::{Digest, Digester, RowRange, next_name};
use filegrid_tree::{AssociationId, DirId, Id, Op, Row, TreeError, View};

use super::row_ranges::Walk;
use crate::limits::{COMPARE_DIGEST_ROWS, COMPARE_STEP_ROWS};

/// Comparison round through all rows of a log.
#[derive(Debug, Clone, Default)]
pub(super) struct Round {
    /// Associations that are still to be compared.
    associations: Vec<AssociationId>,
    walk: Option<Walk>,
}

/// Range of rows, with its digest on this node.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) association: AssociationId,
    /// Path of the directory; `None` for the row of the root.
    pub(super) path: Option<String>,
    /// True for rows of the bin, and for that of the bin itself.
    pub(super) is_in_bin: bool,
    pub(super) span: RowRange,
    pub(super) digest: Digest,
}

impl Round {
    pub(super) fn through(associations: Vec<AssociationId>) -> Self {
        Self {
            associations,
            walk: None,
        }
    }

    /// Returns true if all rows were compared.
    pub(super) fn is_over(&self) -> bool {
        self.associations.is_empty() && self.walk.is_none()
    }

    /// Returns the next ranges, or none at the end of the round.
    ///
    /// # Errors
    ///
    /// Fails if rows cannot be read.
    pub(super) fn next(&mut self, view: &dyn View) -> Result<Vec<Run>, TreeError> {
        let (mut runs, mut rows) = (Vec::new(), 0);
        // A range counts as one row, so that empty directories cannot make a step long.
        while rows + runs.len() < COMPARE_STEP_ROWS {
            let Some(walk) = self.walk.as_mut() else {
                match self.associations.pop() {
                    Some(association) => self.walk = Some(Walk::new(association)),
                    None => break,
                }
                continue;
            };
            let (path, is_in_bin) = (walk.path(), walk.is_in_bin());
            let mut digester = Digester::default();
            let span = walk.next(view, COMPARE_DIGEST_ROWS, &mut |_, name, row| {
                rows += 1;
                digester.add(name, row);
                Ok(())
            })?;
            match span {
                Some(span) => runs.push(Run {
                    association: walk.association(),
                    path,
                    is_in_bin,
                    span,
                    digest: digester.done(),
                }),
                None => self.walk = None,
            }
        }
        Ok(runs)
    }
}

/// Differences between rows.
#[derive(Debug, Default)]
pub(super) struct Differences {
    /// Operations for rows that the cluster lacks.
    pub(super) put: Vec<Op>,
    /// Entries that this node has lost.
    pub(super) lost: Vec<LostReport>,
}

impl Differences {
    /// Removes entries from the cluster that this node has lost, instead of marking them.
    pub(super) fn remove_lost(&mut self) {
        let lost = std::mem::take(&mut self.lost).into_iter();
        // A report without a name is about the contents of a directory, to which no path leads any more.
        let removed = lost.filter(|lost| !lost.name.is_empty()).map(|lost| Op::Remove {
            directory: Id(lost.directory.into_bytes()),
            name: lost.name,
            released: Vec::new(),
        });
        self.put.extend(removed);
    }
}

/// Node and directory of the compared rows.
pub(super) struct DirectoryRef<'p> {
    pub(super) node: u64,
    pub(super) association: AssociationId,
    /// Path of the directory; `None` for the row of the root.
    pub(super) path: Option<&'p str>,
}

/// Returns the differences between the rows of a directory on this node and in the cluster.
///
/// # Errors
///
/// Fails if a row cannot be decoded.
pub(super) fn differences(
    whose: &DirectoryRef<'_>,
    directory: DirId,
    mut ours: BTreeMap<String, Vec<u8>>,
    theirs: Vec<(String, Vec<u8>)>,
) -> Result<Differences, TreeError> {
    let mut found = Differences::default();
    for (name, their_row) in theirs {
        let mark = || LostMark {
            association: whose.association,
            node: whose.node,
            path: whose.path_of(&name),
        };
        let Some(our_row) = ours.remove(&name) else {
            found.lost.push(LostReport::new(directory, &name, mark()));
            continue;
        };
        if our_row == their_row {
            continue;
        }
        let (ours, theirs) = (Row::decode(&our_row)?, Row::decode(&their_row)?);
        if let Row::Dir(gone) = theirs
            && !matches!(&ours, Row::Dir(dir) if dir.id == gone.id)
        {
            // Another entry has its name, so its contents can be found only by its ID.
            found.lost.push(LostReport::new(gone.id, "", mark()));
        }
        found.put.push(Op::put(directory, &name, ours));
    }
    for (name, row) in ours {
        found.put.push(Op::put(directory, &name, Row::decode(&row)?));
    }
    Ok(found)
}

impl DirectoryRef<'_> {
    fn path_of(&self, name: &str) -> String {
        match self.path {
            Some(above) => format!("{above}/{name}"),
            None => "/".to_owned(),
        }
    }
}

/// Splits a range into the part that a page of the cluster's rows covers, and the rest.
pub(super) fn split(span: RowRange, last: Option<&str>) -> (RowRange, Option<RowRange>) {
    let Some(last) = last else { return (span, None) };
    let rest = RowRange {
        from: next_name(last),
        ..span.clone()
    };
    let part = RowRange {
        to: Some(next_name(last)),
        ..span
    };
    (part, Some(rest))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use uuid::Uuid;

    use super::*;
    use crate::shipping::test_rows::{self, file};

    const DIRECTORY: DirId = Id([1; 16]);
    const WHOSE: DirectoryRef<'_> = DirectoryRef {
        node: 3,
        association: AssociationId::from_bytes([9; 16]),
        path: Some("/above"),
    };

    fn directory(id: u8) -> Row {
        test_rows::directory(Id([id; 16]))
    }

    fn row() -> impl Strategy<Value = Vec<u8>> {
        let row = prop_oneof![(0..3_u64).prop_map(file), (1..3_u8).prop_map(directory)];
        row.prop_map(|row| row.encode())
    }

    fn rows() -> impl Strategy<Value = BTreeMap<String, Vec<u8>>> {
        prop::collection::btree_map("[a-d]{1,2}", row(), 0..12)
    }

    proptest! {
        #[test]
        fn the_cluster_gets_what_it_lacks_and_what_only_it_has_is_marked(ours in rows(), theirs in rows()) {
            let sent = theirs.clone().into_iter().collect();
            let found = differences(&WHOSE, DIRECTORY, ours.clone(), sent).unwrap();
            let mut after = theirs.clone();
            for op in &found.put {
                let Op::Put { directory, name, row, .. } = op else { panic!("{op:?}") };
                prop_assert_eq!(*directory, DIRECTORY);
                prop_assert_ne!(theirs.get(name), Some(&row.encode()), "{} was already equal", name);
                after.insert(name.clone(), row.encode());
            }
            let only_theirs: Vec<_> = theirs.keys().filter(|name| !ours.contains_key(*name)).cloned().collect();
            let lost: Vec<_> = found.lost.iter().filter(|lost| !lost.name.is_empty()).collect();
            prop_assert_eq!(lost.iter().map(|lost| lost.name.clone()).collect::<Vec<_>>(), only_theirs.clone());
            for lost in lost {
                prop_assert_eq!(&lost.mark.path, &format!("/above/{}", lost.name));
            }
            after.retain(|name, _| !only_theirs.contains(name));
            prop_assert_eq!(after, ours);
        }
    }

    #[test]
    fn lost_entries_of_the_bin_are_removed_from_the_cluster() {
        let theirs = vec![
            ("a".to_owned(), file(1).encode()),
            ("b".to_owned(), directory(5).encode()),
        ];
        let ours = BTreeMap::from([("b".to_owned(), directory(6).encode())]);
        let mut found = differences(&WHOSE, DIRECTORY, ours, theirs).unwrap();
        found.remove_lost();
        assert!(found.lost.is_empty());
        let [Op::Put { name: put, .. }, Op::Remove { directory, name, .. }] = &found.put[..] else {
            panic!("{:?}", found.put)
        };
        assert_eq!((put.as_str(), *directory, name.as_str()), ("b", DIRECTORY, "a"));
    }

    #[test]
    fn a_directory_whose_name_another_has_taken_is_lost_by_its_id() {
        for other in [directory(2), file(1)] {
            let ours = BTreeMap::from([("x".to_owned(), other.encode())]);
            let theirs = vec![("x".to_owned(), directory(5).encode())];
            let found = differences(&WHOSE, DIRECTORY, ours, theirs).unwrap();
            assert_eq!(found.put.len(), 1);
            let [lost] = found.lost.as_slice() else {
                panic!("{:?}", found.lost)
            };
            assert_eq!(
                (lost.directory, lost.name.as_str()),
                (Uuid::from_bytes([5; 16]), "")
            );
        }
        // A directory keeps its identity when its modification time changes.
        let mut changed = directory(5);
        if let Row::Dir(row) = &mut changed {
            row.mtime = 2;
        }
        let ours = BTreeMap::from([("x".to_owned(), changed.encode())]);
        let theirs = vec![("x".to_owned(), directory(5).encode())];
        let found = differences(&WHOSE, DIRECTORY, ours, theirs).unwrap();
        assert_eq!((found.put.len(), found.lost.len()), (1, 0));
    }
}
