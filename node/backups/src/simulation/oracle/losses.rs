//! Files that a loss has taken: those that must come back, and those whose last copies must stay.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;
use filegrid_base::clock;
use filegrid_cluster::metadata::SimulatedMember;
use filegrid_lifecycle::holders::has_lost_tree;
use filegrid_lifecycle::mirrors::MirrorMode;
use filegrid_store::Consumer;
use filegrid_tree::{Row, TreePath, View, lookup};
use uuid::Uuid;

use super::{KnownFile, Oracle, bin_files, ms_of, tree_files};
use crate::simulation::buckets::{BucketState, Object, has_metadata};
use crate::simulation::node::{ASSOCIATION, Node};
use crate::simulation::places::{Places, is_within};
use crate::simulation::trace::show;

/// Duty of the node to bring a lost file back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Duty {
    None,
    /// The node brings it back by itself. It has done so when its searches have ended.
    Recover,
    /// The node has an older `DATA`. The file comes back when a user requests that from all mirrors.
    Offer,
    /// The user has done so.
    Requested,
}

/// Acknowledged file that a loss has taken, and that no user has replaced or deleted since.
#[derive(Debug)]
pub(super) struct LostFile {
    path: String,
    bytes: Bytes,
    pub(super) duty: Duty,
    /// True if it must come back or be listed as lost.
    is_in_cluster: bool,
    /// True if a target had its bytes, which must stay there.
    is_at_target: bool,
}

impl Oracle {
    /// Notes a start with less than the node had. `is_older` is true for an older `DATA`.
    ///
    /// Must run before the node sends a request to a store.
    pub(in crate::simulation) fn note_loss(&mut self, node: &Node, member: &SimulatedMember, is_older: bool) {
        let (places, cluster) = (Places::of(&node.registry()), member.0.view());
        let (buckets, view) = (self.buckets.clone(), node.store.view());
        let (tree, bin) = (tree_files(view.as_ref()), bin_files(view.as_ref()));
        let known_ms = member.0.as_of_ms(ASSOCIATION).unwrap_or(0);
        let kept: BTreeSet<_> = tree.values().chain(bin.values()).map(|row| row.version).collect();
        let state = buckets.state();
        for lost in &mut self.lost {
            (lost.duty, lost.is_in_cluster) = (Duty::None, false);
        }
        for (path, file) in std::mem::take(&mut self.files) {
            let known = lookup(&cluster, ASSOCIATION, &TreePath::from_walk(&path)).unwrap();
            let is_in_cluster = matches!(known, Some(Row::File(known)) if known.version == file.row.version);
            // The loss may have taken a change of the settings too.
            let is_disputed = [&self.places, &places]
                .into_iter()
                .any(|places| self.is_disputed((&state, places), &path, &file, known_ms));
            let is_found = !file.is_restored
                && !is_disputed
                && places == self.places
                && self.is_findable(&state, &path, &file, (!is_in_cluster).then_some(known_ms));
            self.lost.push(LostFile {
                duty: match (is_found, is_older) {
                    (true, false) => Duty::Recover,
                    (true, true) if !kept.contains(&file.row.version) && !file.row.is_remote() => Duty::Offer,
                    _ => Duty::None,
                },
                is_in_cluster: !is_older && is_in_cluster && !is_disputed,
                is_at_target: !file.bytes.is_empty() && !file.is_restored && is_anywhere(&state, &file.bytes),
                bytes: file.bytes,
                path,
            });
        }
        drop(state);
        self.set_places(places);
        self.loss_ms = Some(clock::now_ms());
        for (path, row) in tree.iter().chain(&bin) {
            // A recovered file without a checksum stands for its object, which a later upload may have replaced.
            let address = row.remote().and_then(|remote| self.places.content(&remote));
            let has_size = |object: &Object| object.bytes.len() as u64 == row.size;
            if !row.has_crc32()
                && address.is_some_and(|address| buckets.state().objects.get(&address).is_some_and(has_size))
            {
                self.versions.remove(&row.version);
            }
            if !self.has_content(path, row) {
                self.outdated.insert(row.version);
            }
        }
        for (path, row) in tree {
            let copies = self
                .places
                .mirrors
                .values()
                .filter(|mirror| mirror.mode == MirrorMode::Copy);
            self.removed
                .extend(copies.filter_map(|mirror| self.places.object(mirror, &path)));
            self.add_file(path, row, true);
        }
    }

    /// Returns true if sources disagree about a path, and nothing tells the later one.
    ///
    /// Only versions could, and they do not if an older file has replaced a newer one.
    fn is_disputed(
        &self,
        (state, places): (&BucketState, &Places),
        path: &str,
        file: &KnownFile,
        known_ms: i64,
    ) -> bool {
        let newer = self.versions.range(file.row.version + 1..);
        let newer: Vec<_> = newer
            .filter(|(_, bytes)| self.history[path].contains(*bytes))
            .map(|(version, _)| *version)
            .collect();
        let is_archived = |version: &u64| {
            let key = archive_key(path, *version);
            places
                .targets
                .values()
                .any(|place| state.objects.contains_key(&format!("{place}/{key}")))
        };
        let objects = mirrored(state, places, path);
        let has_versions = newer.is_empty() && objects.iter().all(|(address, _)| has_metadata(address));
        // Without metadata, the older file looks like an earlier version that its mirror has not replaced yet.
        let is_undated = objects.iter().any(|(address, _)| !has_metadata(address));
        (is_undated && !newer.is_empty())
            || newer
                .iter()
                .filter(|version| ms_of(**version) >= known_ms)
                .any(is_archived)
            || (!has_versions && objects.iter().any(|(_, object)| object.bytes != file.bytes))
    }

    /// Returns true if a mirror or an archive has a file, and tells its path.
    ///
    /// `known_ms` is `None` if the cluster has the file there, and otherwise the time up to which it has all changes. A
    /// later move leaves no trace in an archive, and a restore from the bin none in a mirror that has kept the object.
    fn is_findable(&self, state: &BucketState, path: &str, file: &KnownFile, known_ms: Option<i64>) -> bool {
        let is_told = |time_ms| known_ms.is_none_or(|known_ms| time_ms > known_ms);
        let has_file = |object: &Object| object.bytes == file.bytes && is_told(object.written_ms);
        let is_archived = file
            .row
            .remote()
            .is_some_and(|remote| remote.key == archive_key(path, file.row.version));
        mirrored(state, &self.places, path)
            .iter()
            .any(|(_, object)| has_file(object))
            || (is_archived && is_told(ms_of(file.row.version)))
    }

    /// Notes that a user lets a mirror replace and delete the objects in its conflicts.
    pub(in crate::simulation) fn note_overwrite(&mut self, mirror: Uuid) {
        let directory = self.places.directory(&self.places.mirrors[&mirror]);
        let mut state = self.buckets.state();
        for (address, object) in state
            .objects
            .iter_mut()
            .filter(|(address, _)| is_within(address, &directory))
        {
            // Other foreign objects have names that no file has.
            object.is_given_up = !address.contains("/other");
        }
        for lost in self.lost.iter_mut().filter(|lost| lost.duty != Duty::Recover) {
            if state
                .below(&directory)
                .any(|(_, object)| object.bytes == lost.bytes)
            {
                (lost.duty, lost.is_at_target) = (Duty::None, false);
            }
        }
    }

    /// Notes that a user gives the prefix of a deleted mirror to another directory.
    ///
    /// Nothing tells the new mirror the path that an object was written for, so it replaces those with the names of its
    /// own files. `docs/api/mirrors.md` warns of that.
    pub(super) fn note_new_mirrors(&mut self, places: &Places) {
        let (state, old) = (self.buckets.state(), &self.places);
        for (_, mirror) in places
            .mirrors
            .iter()
            .filter(|(id, _)| !old.mirrors.contains_key(id))
        {
            let directory = places.directory(mirror);
            for lost in self.lost.iter_mut().filter(|lost| lost.duty == Duty::None) {
                let is_misnamed = |address: &str| {
                    let is_its_object =
                        |mirror| places.object(mirror, &lost.path).as_deref() == Some(address);
                    !address.contains("/.filegrid/") && !places.mirrors.values().any(is_its_object)
                };
                let mut copies = state
                    .below(&directory)
                    .filter(|(_, object)| object.bytes == lost.bytes);
                lost.is_at_target &= !copies.any(|(address, _)| is_misnamed(address));
            }
        }
    }

    /// Notes that a user lets a mirror take objects into the tree.
    pub(in crate::simulation) fn note_recover(&mut self) {
        self.loss_ms = Some(clock::now_ms());
    }

    /// Returns true if files of an older `DATA` come back on request, which the caller then has to make.
    pub(in crate::simulation) fn awaits_request(&mut self) -> bool {
        let offered = self.lost.iter_mut().filter(|lost| lost.duty == Duty::Offer);
        offered.map(|lost| lost.duty = Duty::Requested).count() > 0
    }

    /// Notes that a user has moved a directory, before [`Oracle::note_change`].
    pub(in crate::simulation) fn note_directory_move(&mut self, from: &str, to: &str) {
        self.moves.insert(to.to_owned());
        let moved = |path: &str| is_within(path, from).then(|| path.replacen(from, to, 1));
        for (path, contents) in self.history.clone() {
            if let Some(path) = moved(&path) {
                self.history.entry(path).or_default().extend(contents);
            }
        }
        for lost in &mut self.lost {
            // The user does not see the file, and cannot know that it must stay until it is back.
            if moved(&lost.path).is_some() || is_within(&lost.path, to) {
                (lost.duty, lost.is_in_cluster) = (Duty::None, false);
            }
            lost.path = moved(&lost.path).unwrap_or_else(|| lost.path.clone());
        }
    }

    /// Notes that a user has replaced or deleted everything at a path.
    pub(in crate::simulation) fn note_removal(&mut self, path: &str) {
        self.lost.retain(|lost| !is_within(&lost.path, path));
        // The last copy of a moved file may be the object of its old path.
        let state = self.buckets.state();
        for address in self
            .places
            .mirrors
            .values()
            .filter_map(|mirror| self.places.object(mirror, path))
        {
            let objects = state
                .below(&address)
                .map(|(_, object)| object)
                .chain(state.objects.get(&address));
            for object in objects {
                self.lost
                    .iter_mut()
                    .for_each(|lost| lost.is_at_target &= lost.bytes != object.bytes);
            }
        }
    }

    pub(super) fn check_lost(&mut self, bin: &[Bytes], is_searching: bool) {
        let is_remapped = self.remapped_ms > 0;
        let (files, outdated, state) = (&mut self.files, &self.outdated, self.buckets.state());
        self.lost.retain_mut(|lost| {
            let (path, bytes) = (&lost.path, &lost.bytes);
            let is_back = |file: &KnownFile| {
                file.bytes == bytes && !(file.row.is_remote() && outdated.contains(&file.row.version))
            };
            match files.get_mut(path) {
                // Another source may still replace it.
                Some(file) if is_back(file) && is_searching => return true,
                Some(file) if is_back(file) => {
                    file.is_restored = false;
                    return false;
                }
                file => {
                    // After a change of the places, the object of another path can pass for a later version.
                    lost.is_in_cluster &=
                        !(is_remapped && file.as_ref().is_some_and(|file| file.is_restored));
                    let found = file.map_or_else(|| "no file".to_owned(), |file| show(&file.bytes));
                    let is_due = lost.duty == Duty::Recover && !is_searching;
                    assert!(
                        !is_due,
                        "recovered: {path} has {found} instead of {}",
                        show(bytes)
                    );
                }
            }
            // Restored settings can read the key of an object as another path, and so move its file there.
            lost.is_in_cluster &= !(is_remapped && files.values().any(is_back));
            // It is back under an earlier name or in the bin, where the other rules protect it.
            lost.is_at_target &= !files.values().any(is_back) && !bin.contains(bytes);
            let is_destroyed = lost.is_at_target && !is_anywhere(&state, bytes);
            assert!(
                !is_destroyed,
                "last copy: {} of the lost file {path} is destroyed",
                show(bytes)
            );
            true
        });
    }

    /// Returns a rule about lost files that does not hold yet.
    pub(in crate::simulation) fn find_unrecovered(&self, member: &SimulatedMember) -> Option<String> {
        let listed = member.lost(&[]).entries;
        self.lost.iter().find_map(|lost| {
            let (path, bytes) = (&lost.path, show(&lost.bytes));
            if matches!(lost.duty, Duty::Recover | Duty::Requested) {
                return Some(format!("recovered: {path} with {bytes} has not come back"));
            }
            let is_listed = listed.iter().any(|entry| is_within(path, &entry.mark.path));
            (lost.is_in_cluster && !is_listed)
                .then(|| format!("listed: {path} with {bytes} is lost silently"))
        })
    }
}

/// Returns true while a search for lost files runs, or has to be made.
pub(super) fn is_searching(node: &Node, view: &dyn View) -> bool {
    let mut is_requested = false;
    let mut note = |_: &[u8], _: &[u8]| {
        is_requested = true;
        ControlFlow::Break(())
    };
    let (from, to) = Consumer::Search.range();
    view.scan(&from, &to, &mut note).unwrap();
    is_requested
        || has_lost_tree(view, ASSOCIATION).unwrap()
        || node.lifecycle.context.work.is_searching(ASSOCIATION)
}

/// Returns the objects that the mirrors have for a path, with their addresses.
fn mirrored<'s>(state: &'s BucketState, places: &Places, path: &str) -> Vec<(String, &'s Object)> {
    let addresses = places
        .mirrors
        .values()
        .filter_map(|mirror| places.object(mirror, path));
    addresses
        .filter_map(|address| state.objects.get(&address).map(|object| (address, object)))
        .collect()
}

fn archive_key(path: &str, version: u64) -> String {
    let (directory, name) = path.rsplit_once('/').unwrap();
    format!(".filegrid/archive{directory}/{version}-{name}")
}

fn is_anywhere(state: &BucketState, bytes: &Bytes) -> bool {
    state
        .objects
        .values()
        .any(|object| object.bytes == bytes && !object.is_foreign)
}
