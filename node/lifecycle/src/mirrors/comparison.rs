//! Comparison of a directory with its objects. Pure.

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Comparison of a directory with its objects, which continues after a restart.
///
/// Paths begin at the mirrored directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Comparison {
    /// Path of the directory; empty for everything.
    pub path: String,
    /// ID of a directory that was moved. If it moves again, its present path counts.
    pub directory: Option<Uuid>,
    /// Path of the directory before the move, where its objects are.
    pub from: Option<String>,
    /// Path in the directory up to which everything is compared.
    pub after: Option<String>,
    /// Number of files that the mirror does not copy.
    pub excluded: u64,
    /// True after a listing of the target, which shows which objects it has lost.
    pub is_after_listing: bool,
    /// True if the content of all objects has to be compared.
    pub with_content: bool,
}

/// Part of a list that is sorted by path keys.
#[derive(Debug)]
pub(super) struct Page<T> {
    /// Entries with their path keys.
    pub entries: Vec<(Vec<u8>, T)>,
    /// Path key up to which the list was read; `None` if it was read to its end.
    pub end: Option<Vec<u8>>,
}

impl<T> Default for Page<T> {
    fn default() -> Self {
        Self {
            entries: Vec::new(),
            end: None,
        }
    }
}

/// File and object of the same path, of which one may be missing.
pub(super) type Pair<'a, F, O> = (&'a [u8], Option<&'a F>, Option<&'a O>);

/// Joins files and objects by their paths, as far as both lists were read.
///
/// Returns the pairs, and the path key up to which they are complete; `None` at the end of both lists.
pub(super) fn join<'a, F, O>(
    files: &'a Page<F>,
    objects: &'a Page<O>,
) -> (Vec<Pair<'a, F, O>>, Option<&'a [u8]>) {
    let ends = [files.end.as_deref(), objects.end.as_deref()];
    let end = ends.into_iter().flatten().min();
    let is_read = |path: &[u8]| end.is_none_or(|end| path <= end);
    let mut files = files.entries.iter().filter(|(path, _)| is_read(path)).peekable();
    let mut objects = objects
        .entries
        .iter()
        .filter(|(path, _)| is_read(path))
        .peekable();
    let mut pairs = Vec::new();
    loop {
        let order = match (files.peek(), objects.peek()) {
            (Some((file, _)), Some((object, _))) => file.cmp(object),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => return (pairs, end),
        };
        let file = if order.is_le() { files.next() } else { None };
        let object = if order.is_ge() { objects.next() } else { None };
        let path = file.map(|(path, _)| path).or(object.map(|(path, _)| path));
        let pair = (file.map(|(_, file)| file), object.map(|(_, object)| object));
        pairs.extend(path.map(|path| (path.as_slice(), pair.0, pair.1)));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::btree_map;
    use proptest::prelude::*;

    use super::*;

    type List = BTreeMap<Vec<u8>, u8>;

    /// Reads at most `max` entries after a path.
    fn read(list: &List, after: Option<&Vec<u8>>, max: usize) -> Page<u8> {
        let rest = list
            .iter()
            .filter(|(path, _)| after.is_none_or(|after| *path > after));
        let entries: Vec<_> = rest
            .take(max)
            .map(|(path, value)| (path.clone(), *value))
            .collect();
        let end = entries.last().filter(|_| entries.len() == max);
        Page {
            end: end.map(|(path, _)| path.clone()),
            entries,
        }
    }

    proptest! {
        #[test]
        fn pages_of_any_size_join_like_whole_lists(
            files in btree_map(proptest::collection::vec(0_u8..4, 0..4), 0_u8..3, 0..30),
            objects in btree_map(proptest::collection::vec(0_u8..4, 0..4), 0_u8..3, 0..30),
            files_max in 1_usize..10,
            objects_max in 1_usize..10,
        ) {
            let mut expected: BTreeMap<_, (Option<u8>, Option<u8>)> = BTreeMap::new();
            for (path, file) in &files {
                expected.entry(path.clone()).or_default().0 = Some(*file);
            }
            for (path, object) in &objects {
                expected.entry(path.clone()).or_default().1 = Some(*object);
            }
            let (mut joined, mut after) = (Vec::new(), None);
            loop {
                let files = read(&files, after.as_ref(), files_max);
                let objects = read(&objects, after.as_ref(), objects_max);
                let (pairs, end) = join(&files, &objects);
                for (path, file, object) in pairs {
                    joined.push((path.to_vec(), (file.copied(), object.copied())));
                }
                match end {
                    Some(end) => after = Some(end.to_vec()),
                    None => break,
                }
            }
            prop_assert_eq!(joined, expected.into_iter().collect::<Vec<_>>());
        }
    }
}
