//! Builds the tree of an association from its saved rows, with each file pointing at its object.

use std::collections::HashSet;
use std::path::Path;

use filegrid_base::clock;
use filegrid_store::kv::{FjallStore, KvBatch, KvError, KvStore as _};
use filegrid_store::saved_rows::{KeyRange, put_entry, roots_of, take_rows};
use filegrid_tree::{
    Bin, Deletion, DirId, DirRow, Fields, FileRow, Id, Protocol, ROOTS, Row, View, bin_name, keys, root_name,
};
use uuid::Uuid;

use super::earlier_versions::versions_of;
use super::locator::{Location, Locator};
use super::{Progress, RestoredAssociation};
use crate::backups::Failure;

/// Rows that are written at a time.
const BATCH_MAX_COUNT: usize = 2000;
/// Paths of lost files that the report has for an association.
const NAMED_MAX_COUNT: usize = 100;
/// Age of a file from which on a bucket should have it.
const OVERDUE_US: u64 = 900_000_000;

/// Local tree of the new `DATA`.
pub(super) struct NewRows {
    store: FjallStore,
    batch: KvBatch,
    /// Keys of the files without content.
    ///
    /// Only the member keeps them, so the node searches and lists them as lost.
    lost: Vec<Vec<u8>>,
}

impl NewRows {
    pub(super) fn create(data: &Path) -> Result<Self, KvError> {
        Ok(Self {
            store: FjallStore::open(&data.join("tree"))?,
            batch: KvBatch::default(),
            lost: Vec::new(),
        })
    }

    /// Returns a batch with room for some rows.
    pub(super) fn batch(&mut self) -> Result<&mut KvBatch, KvError> {
        if self.batch.entries.len() >= BATCH_MAX_COUNT {
            self.flush()?;
        }
        Ok(&mut self.batch)
    }

    fn flush(&mut self) -> Result<(), KvError> {
        self.store.write(std::mem::take(&mut self.batch))
    }

    /// Takes over a range of saved rows.
    pub(super) fn copy(&mut self, saved: &dyn View, mut range: KeyRange) -> Result<(), Failure> {
        while range.0 < range.1 {
            take_rows(saved, &mut range)?
                .into_iter()
                .for_each(|(key, value)| self.batch.put(key, value));
            self.flush()?;
        }
        Ok(())
    }

    /// Passes all rows to `create_member`, and then makes those durable that have their content.
    pub(super) fn finish(
        mut self,
        create_member: impl FnOnce(&dyn View) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.flush()?;
        create_member(self.store.snapshot().as_ref())?;
        for key in std::mem::take(&mut self.lost) {
            self.batch()?.delete(key);
        }
        self.flush()?;
        Ok(futures::executor::block_on(self.store.persist())?)
    }
}

/// Row with its directory and name.
struct Entry {
    directory: DirId,
    name: String,
    row: Row,
}

/// Lost file with the versions before it.
pub(super) struct Replaced {
    path: String,
    version: u64,
    /// The newest last.
    earlier: Vec<FileRow>,
}

/// Directory of an association beside the others at the top.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Area {
    Tree,
    Bin,
    /// Replaced versions that flows owe.
    Held,
}

pub(super) struct TreeBuilder<'a, 'o> {
    pub saved: &'a dyn View,
    pub rows: &'a mut NewRows,
    pub locator: Locator<'a, 'o>,
    pub report: &'a mut RestoredAssociation,
    pub progress: Progress<'a>,
    /// Paths of the files that the tree lacks.
    pub lost: HashSet<String>,
    /// Those of them that have replaced other versions.
    pub replaced: Vec<Replaced>,
}

impl TreeBuilder<'_, '_> {
    /// Writes the tree, the bin, the held versions, and the mirrors, which continue after an event.
    pub(super) async fn build(mut self, last_event: u64) -> Result<(), Failure> {
        let association = self.report.key;
        for top in self.next_entries(&mut roots_of(association))? {
            self.put(&top)?;
            let Row::Dir(directory) = &top.row else { continue };
            let area = match &top.name {
                name if *name == root_name(association) => Area::Tree,
                name if *name == bin_name(association) => Area::Bin,
                _ => Area::Held,
            };
            let mut range = keys::rows_after(directory.id, None);
            while range.0 < range.1 {
                for entry in self.next_entries(&mut range)? {
                    self.add(entry, area).await?;
                }
            }
        }
        self.keep_earlier_versions().await?;
        self.locator.restore_mirrors(last_event, &self.lost, self.rows)
    }

    /// Puts the last version that a protecting target has of each lost file into the bin.
    ///
    /// At its path, it would pass for the present file.
    async fn keep_earlier_versions(&mut self) -> Result<(), Failure> {
        let (mut bin, first_version) = (
            Bin::find(self.saved, self.report.key)?.map(|bin| bin.directory),
            clock::now_us(),
        );
        for Replaced {
            path,
            version,
            mut earlier,
        } in std::mem::take(&mut self.replaced)
        {
            let mut next_version = version;
            while let Some(mut file) = earlier.pop() {
                let replaced_us = std::mem::replace(&mut next_version, file.version);
                let Some(object) = self.locator.locate_replaced(&file).await else {
                    continue;
                };
                file.extents.clear();
                file.set_remote(Some(&object));
                let deletion = Deletion {
                    time_ms: i64::try_from(replaced_us / 1000)?,
                    path,
                    ..Deletion::default()
                };
                let directory = match bin {
                    Some(directory) => directory,
                    None => *bin.insert(self.create_bin()?),
                };
                let version = first_version + self.report.earlier_versions;
                let (name, row) = Bin::restored_entry(version, Row::File(file), &deletion);
                self.put(&Entry { directory, name, row })?;
                self.report.earlier_versions += 1;
                break;
            }
        }
        Ok(())
    }

    fn create_bin(&mut self) -> Result<DirId, KvError> {
        let (id, now_ms) = (Id(Uuid::new_v4().into_bytes()), clock::now_ms());
        let row = Row::Dir(DirRow {
            id,
            created_at: now_ms,
            updated_at: None,
            mtime: now_ms,
            protocol: Protocol::Api,
            fields: Fields::default(),
        });
        self.put(&Entry {
            directory: ROOTS,
            name: bin_name(self.report.key),
            row,
        })?;
        Ok(id)
    }

    fn next_entries(&self, range: &mut KeyRange) -> Result<Vec<Entry>, Failure> {
        let decode = |(key, value): (Vec<u8>, Vec<u8>)| {
            let (directory, name) = keys::split(&key).ok_or("the key of an entry is invalid")?;
            Ok(Entry {
                directory,
                name: name.to_owned(),
                row: Row::decode(&value)?,
            })
        };
        take_rows(self.saved, range)?.into_iter().map(decode).collect()
    }

    fn put(&mut self, entry: &Entry) -> Result<(), KvError> {
        put_entry(
            self.rows.batch()?,
            self.report.key,
            (entry.directory, &entry.name),
            &entry.row,
        );
        Ok(())
    }

    /// Writes an entry with everything below it.
    ///
    /// A deleted directory that has lost all its files is left out.
    async fn add(&mut self, top: Entry, area: Area) -> Result<(), Failure> {
        let former_path = top
            .row
            .deletion()
            .filter(|_| area != Area::Tree)
            .map(|deletion| deletion.path);
        let (mut entries, mut above, mut ranges) = (vec![top], String::new(), Vec::new());
        let (mut directories, mut has_kept, mut has_dropped) = (Vec::new(), area == Area::Tree, false);
        loop {
            for mut entry in entries {
                let path = former_path
                    .clone()
                    .unwrap_or_else(|| format!("{above}/{}", entry.name));
                let file = match &mut entry.row {
                    Row::File(file) => file,
                    Row::Dir(directory) => {
                        ranges.push((keys::rows_after(directory.id, None), path));
                        directories.push(entry);
                        continue;
                    }
                };
                if self.point_at_object(file, &path, area).await? {
                    has_kept = true;
                } else if area == Area::Tree {
                    let key = keys::row(entry.directory, &entry.name);
                    let earlier = versions_of(self.saved, &key)?;
                    self.replaced.extend((!earlier.is_empty()).then(|| Replaced {
                        path: path.clone(),
                        version: file.version,
                        earlier,
                    }));
                    self.rows.lost.push(key);
                    self.lost.insert(path);
                } else {
                    has_dropped = true;
                    continue;
                }
                self.put(&entry)?;
            }
            if has_kept || (ranges.is_empty() && !has_dropped) {
                directories
                    .drain(..)
                    .try_for_each(|directory| self.put(&directory))?;
            }
            let Some((mut range, path)) = ranges.pop() else {
                return Ok(());
            };
            entries = self.next_entries(&mut range)?;
            ranges.extend((range.0 < range.1).then(|| (range, path.clone())));
            above = path;
        }
    }

    /// Counts a file, and replaces its extents by an object.
    ///
    /// Returns false if the node cannot have the file.
    async fn point_at_object(&mut self, file: &mut FileRow, path: &str, area: Area) -> Result<bool, Failure> {
        let (report, is_in_tree) = (&mut *self.report, area == Area::Tree);
        (self.progress)(format_args!(
            "Found the objects of {} files of {}",
            report.files, report.key
        ));
        let location = match file.size {
            0 => None,
            _ => Some(
                self.locator
                    .locate(is_in_tree.then_some(path), file, self.rows.batch()?)
                    .await?,
            ),
        };
        let count = match (&location, area) {
            (None | Some(Location::Found(_)), Area::Bin) => &mut report.bin_files,
            (None | Some(Location::Found(_)), _) => &mut report.files,
            (Some(Location::Unchecked(Some(_))), _) | (Some(Location::Unchecked(None)), Area::Tree) => {
                &mut report.unchecked_files
            }
            (Some(_), Area::Bin) => &mut report.lost_bin_files,
            (Some(_), _) => {
                let suffix = if is_in_tree {
                    ""
                } else {
                    " (an earlier version that a flow still owed)"
                };
                // No other list has the held versions.
                let is_named = !is_in_tree || report.lost_paths.len() < NAMED_MAX_COUNT;
                report
                    .lost_paths
                    .extend(is_named.then(|| format!("{path:?}{suffix}")));
                &mut report.lost_files
            }
        };
        *count += 1;
        if let Some(Location::Missing(expected)) = &location
            && (is_in_tree || self.locator.is_protected())
            && (expected.is_some() || clock::now_us().saturating_sub(file.version) > OVERDUE_US)
        {
            report.overdue.insert(file.version);
        }
        let remote = match location {
            None => None,
            Some(Location::Found(remote) | Location::Unchecked(Some(remote))) => Some(remote),
            Some(Location::Missing(Some(remote))) if is_in_tree => Some(remote),
            Some(_) => return Ok(false),
        };
        if is_in_tree && self.locator.note_if_unsent(path, file.version)? {
            report.unsent_paths.push(path.to_owned());
        }
        file.extents.clear();
        file.set_remote(remote.as_ref());
        Ok(true)
    }
}
