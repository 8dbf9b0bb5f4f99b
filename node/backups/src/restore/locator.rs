//! Finds the object that has the content of a saved file.

use std::collections::{HashMap, HashSet};

use filegrid_common::registry::{Registry, ResourceKind};
use filegrid_lifecycle::mirrors::{SavedMirror, SavedObject};
use filegrid_lifecycle::object_key::parse_archive_key;
use filegrid_lifecycle::upload::has_content_of;
use filegrid_store::ARCHIVE_DIRECTORY;
use filegrid_store::kv::KvBatch;
use filegrid_tree::{AssociationId, FileRow, RemoteContent, Row, TreePath, View, lookup};
use uuid::Uuid;

use super::listings::Listings;
use super::tree::NewRows;
use crate::backups::Failure;
use crate::backups::stored_contents::{self, ContentId};

/// Objects of an association that are looked at one by one.
///
/// The restored node searches further ones faster.
const LOOKS_MAX_COUNT: usize = 10_000;
/// Held objects of an association whose bytes are compared with a file.
const READS_MAX_COUNT: usize = 100;

/// Result of the search for a content.
pub(super) enum Location {
    /// This object has it.
    Found(RemoteContent),
    /// A target that was not read may have it: in this object, if the round tells that.
    Unchecked(Option<RemoteContent>),
    /// No target has it.
    ///
    /// An archive or bucket mirror had it in this object, and reports or follows that change.
    Missing(Option<RemoteContent>),
}

/// Version and size of a file.
type Content = (u64, u64);

pub(super) struct Locator<'a, 'o> {
    listings: &'a mut Listings<'o>,
    saved: &'a dyn View,
    association: AssociationId,
    /// Bucket mirrors first, whose files need not return to the disk.
    ///
    /// Each with true if its objects are listed.
    mirrors: Vec<(SavedMirror, bool)>,
    protecting: Vec<Uuid>,
    /// Targets of the archive rules.
    archives: Vec<Uuid>,
    /// Archived objects, and those of files that were moved or deleted before their mirror followed.
    by_content: HashMap<Content, RemoteContent>,
    has_indexed_mirrors: bool,
    /// Held objects by their size, each with the index of its mirror.
    held: HashMap<u64, Vec<(usize, RemoteContent)>>,
    looks_count: usize,
    reads_count: usize,
    /// Versions of all files that were searched.
    versions: HashSet<u64>,
}

impl<'a, 'o> Locator<'a, 'o> {
    /// Lists the mirrors of an association.
    pub(super) async fn new(
        listings: &'a mut Listings<'o>,
        saved: &'a dyn View,
        registry: &Registry,
        association: AssociationId,
    ) -> Result<Self, Failure> {
        listings.begin(association);
        let read = registry
            .resources_of(association, ResourceKind::Mirror)
            .map(|mirror| SavedMirror::read(saved, mirror));
        let mut mirrors: Vec<_> = read
            .map(|mirror| mirror.map(|mirror| (mirror, false)))
            .collect::<Result<_, _>>()?;
        mirrors.sort_by_key(|(mirror, _)| !mirror.files.is_bucket);
        let mut held: HashMap<_, Vec<_>> = HashMap::new();
        for (index, (mirror, is_listed)) in mirrors.iter_mut().enumerate() {
            let target = mirror.files.target;
            let mut note_held = |object: &RemoteContent, size| {
                held.entry(size).or_default().push((index, object.clone()));
            };
            *is_listed = listings.has_metadata(target)
                && listings.list(target, &mirror.files.prefix, &mut |_, _| {}).await
                && (!mirror.files.is_bucket
                    || listings.list(target, &mirror.held_prefix(), &mut note_held).await);
        }
        let mut protecting: Vec<_> = registry
            .usable_targets(association)
            .filter(|target| target.protects())
            .map(|target| target.id)
            .collect();
        // The operator has just shown that this one works.
        protecting.sort_by_key(|target| *target != listings.source());
        let rules = registry.resources_of(association, ResourceKind::Retention);
        Ok(Self {
            listings,
            saved,
            association,
            mirrors,
            protecting,
            archives: rules.flat_map(|rule| rule.uses.iter().copied()).collect(),
            by_content: HashMap::new(),
            has_indexed_mirrors: false,
            held,
            looks_count: 0,
            reads_count: 0,
            versions: HashSet::new(),
        })
    }

    /// Finds the content of a file.
    ///
    /// `path` is `None` in the bin. `batch` takes what a mirror must know of it.
    pub(super) async fn locate(
        &mut self,
        path: Option<&str>,
        row: &FileRow,
        batch: &mut KvBatch,
    ) -> Result<Location, Failure> {
        let (mut expected, mut is_checked, content) = (None, true, (row.version, row.size));
        self.versions.insert(row.version);
        if let Some(own) = row.remote() {
            let (target, is_archived) = (
                Uuid::from_bytes(own.target),
                parse_archive_key(&own.key).is_some(),
            );
            let is_protected = ContentId::parse(&own.key).is_some();
            is_checked = if is_archived {
                self.list_archive(target).await
            } else if is_protected {
                self.listings
                    .list(target, stored_contents::DIRECTORY, &mut |_, _| {})
                    .await
            } else {
                self.mirrors
                    .iter()
                    .all(|(mirror, is_listed)| *is_listed || mirror.files.target != target)
            };
            // The key of an ordinary mirror may have got other content of the same size.
            let is_certain = is_archived || is_protected || own.etag.is_some();
            if is_certain && self.listings.has(&own, row.size) {
                return Ok(Location::Found(own));
            }
            expected = (is_certain && !(is_protected && is_checked)).then_some(own);
        }
        // The operator's copy is safer than the object of an ordinary mirror, which its tenant may remove.
        let is_served = |path| {
            let mut mirrors = self.mirrors.iter();
            mirrors.any(|(mirror, _)| mirror.files.is_bucket && mirror.files.key_of(path).is_some())
        };
        if !path.is_some_and(is_served)
            && let Some(object) = self.find_protected(row, &mut is_checked).await
        {
            return Ok(Location::Found(object));
        }
        for ((mirror, is_listed), path) in self.mirrors.iter().filter_map(|mirror| Some((mirror, path?))) {
            is_checked &= *is_listed || mirror.files.key_of(path).is_none();
            match mirror
                .object(self.saved, path)?
                .filter(|object| object.content() == content)
            {
                Some(object) if *is_listed && self.is_listed(&object) => {
                    return Ok(Location::Found(mirror.reference(object.remote)));
                }
                Some(object) if mirror.files.is_bucket => expected = expected.or(Some(object.remote)),
                _ => {}
            }
        }
        if let Some(object) = self.find_protected(row, &mut is_checked).await {
            return Ok(Location::Found(object));
        }
        if let Some(object) = self.find_elsewhere(content).await? {
            return Ok(Location::Found(object));
        }
        if let Some((index, object)) = self.find_held(expected.as_ref(), row).await
            && let Some((mirror, _)) = self.mirrors.get(index)
        {
            mirror.keep_held(&object.key, batch);
            return Ok(Location::Found(object));
        }
        Ok(match self.find_unrecorded(path, row).await {
            Some(object) => Location::Found(object),
            None if is_checked && self.looks_count < LOOKS_MAX_COUNT => Location::Missing(expected),
            None => Location::Unchecked(expected),
        })
    }

    /// Returns true if a bucket mirror had not sent a version, and tells that mirror of the doubt.
    pub(super) fn note_if_unsent(&mut self, path: &str, version: u64) -> Result<bool, Failure> {
        for (mirror, _) in &mut self.mirrors {
            if mirror.note_if_unsent(self.saved, path, version)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns a held object with the content of a file, and the index of its mirror.
    ///
    /// The row of a file that the node has just fetched names no object any more, so only the bytes tell.
    async fn find_held(
        &mut self,
        expected: Option<&RemoteContent>,
        row: &FileRow,
    ) -> Option<(usize, RemoteContent)> {
        let held = self.held.get(&row.size)?;
        if let Some(expected) = expected {
            return held
                .iter()
                .find(|(_, object)| object.etag == expected.etag)
                .cloned();
        }
        for (index, object) in held.iter().filter(|_| row.has_crc32()) {
            if self.reads_count == READS_MAX_COUNT {
                break;
            }
            self.reads_count += 1;
            let (target, location) = self.listings.address_of(object).ok()?;
            if has_content_of(&target, row, location.as_ref())
                .await
                .unwrap_or(false)
            {
                return Some((*index, object.clone()));
            }
        }
        None
    }

    /// Returns the content of a file at a protecting target. Clears `is_checked` if one cannot be listed.
    async fn find_protected(&mut self, row: &FileRow, is_checked: &mut bool) -> Option<RemoteContent> {
        for target in &self.protecting {
            *is_checked &= self
                .listings
                .list(*target, stored_contents::DIRECTORY, &mut |_, _| {})
                .await;
            let object = RemoteContent {
                target: target.into_bytes(),
                key: ContentId::of(row).key(),
                etag: None,
            };
            if self.listings.has(&object, row.size) {
                return Some(object);
            }
        }
        None
    }

    /// Returns the content of a replaced version, unless a file that was searched has that version.
    pub(super) async fn locate_replaced(&mut self, row: &FileRow) -> Option<RemoteContent> {
        let object = self.find_protected(row, &mut true).await?;
        self.versions.insert(row.version).then_some(object)
    }

    /// Returns the object that a mirror without a listing would have for a path.
    pub(super) fn guess(&self, path: &str) -> Option<RemoteContent> {
        let mut unlisted = self.mirrors.iter().filter(|(_, is_listed)| !is_listed);
        unlisted.find_map(|(mirror, _)| {
            Some(RemoteContent {
                target: mirror.files.target.into_bytes(),
                key: mirror.files.key_of(path)?.ok()?,
                etag: None,
            })
        })
    }

    pub(super) fn listings(&self) -> &Listings<'o> {
        self.listings
    }

    /// Returns true if the bin should have its contents in a bucket too.
    pub(super) fn is_protected(&self) -> bool {
        !self.protecting.is_empty()
    }

    fn is_listed(&self, object: &SavedObject) -> bool {
        self.listings.has(&object.remote, object.content().1)
    }

    async fn list_archive(&mut self, target: Uuid) -> bool {
        let mut note = |object: &RemoteContent, size| {
            let content = parse_archive_key(&object.key).map(|(version, _)| (version, size));
            self.by_content.extend(content.map(|content| {
                (
                    content,
                    RemoteContent {
                        etag: None,
                        ..object.clone()
                    },
                )
            }));
        };
        self.listings.list(target, ARCHIVE_DIRECTORY, &mut note).await
    }

    /// Returns an object that has a content under another name than its file.
    async fn find_elsewhere(&mut self, content: Content) -> Result<Option<RemoteContent>, Failure> {
        while let Some(target) = self.archives.pop() {
            self.list_archive(target).await;
        }
        let is_due = !std::mem::replace(&mut self.has_indexed_mirrors, true);
        for (mirror, _) in self.mirrors.iter().filter(|(_, is_listed)| is_due && *is_listed) {
            let mut after = String::new();
            while let Some(objects) = mirror.next_objects(self.saved, &mut after)? {
                for object in objects {
                    let file = lookup(self.saved, self.association, &TreePath::from_walk(&object.path))?;
                    let is_in_place =
                        matches!(file, Some(Row::File(row)) if (row.version, row.size) == object.content());
                    if !is_in_place && self.is_listed(&object) {
                        self.by_content
                            .entry(object.content())
                            .or_insert_with(|| mirror.reference(object.remote));
                    }
                }
            }
        }
        Ok(self.by_content.get(&content).cloned())
    }

    /// Returns an object that a mirror has written for a file after the last round.
    async fn find_unrecorded(&mut self, path: Option<&str>, row: &FileRow) -> Option<RemoteContent> {
        for (mirror, _) in self.mirrors.iter().filter(|(_, is_listed)| *is_listed) {
            let Some(Ok(key)) = mirror.files.key_of(path?) else {
                continue;
            };
            let object = RemoteContent {
                target: mirror.files.target.into_bytes(),
                key,
                etag: None,
            };
            if self.listings.has(&object, row.size) && self.looks_count < LOOKS_MAX_COUNT {
                self.looks_count += 1;
                if let Some(found) = self.listings.look(&object).await.filter(|found| found.is_of(row)) {
                    return Some(mirror.reference(RemoteContent {
                        etag: Some(found.etag),
                        ..object
                    }));
                }
            }
        }
        None
    }

    /// Writes the rows with which the mirrors continue after an event.
    ///
    /// The object at the path of a lost file must not count as agreed, or its mirror would take the loss for a delete.
    pub(super) fn restore_mirrors(
        mut self,
        cursor: u64,
        lost: &HashSet<String>,
        rows: &mut NewRows,
    ) -> Result<(), Failure> {
        for (mut mirror, is_listed) in std::mem::take(&mut self.mirrors) {
            // It begins anew, and adopts what the search of the restored node finds.
            if !is_listed && !mirror.files.is_bucket {
                continue;
            }
            let mut after = String::new();
            while let Some(objects) = mirror.next_objects(self.saved, &mut after)? {
                for object in &objects {
                    if lost.contains(&object.path) {
                        continue;
                    }
                    // Any other object may be the previous version of a lost file, from before a move.
                    let is_explained = lost.is_empty()
                        || self.versions.contains(&object.content().0)
                        || lookup(self.saved, self.association, &TreePath::from_walk(&object.path))?
                            .is_some();
                    // The last agreement tells a bucket mirror that the object has changed.
                    if is_explained && (mirror.files.is_bucket || self.is_listed(object)) {
                        mirror.keep(object, rows.batch()?);
                    }
                }
            }
            mirror.finish(self.saved, cursor, |path| lost.contains(path), rows.batch()?)?;
        }
        Ok(())
    }
}
