//! Index of a log's resumable uploads in memory, with the limits on their number and size.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::{Bound, ControlFlow};
use std::sync::Weak;

use filegrid_tree::{AssociationId, BlobId, Change, DirId, Id, Op, Row, RowKind, View};

use super::{
    ResumableChange, ResumableUpload, UploadInfo, UploadResource, account, entries, names, resource_key,
};
use crate::StoreError;
use crate::limits::{
    RESUMABLE_ACCOUNT_MAX_BYTES, RESUMABLE_ACCOUNT_MAX_COUNT, RESUMABLE_ASSOCIATION_PART,
    RESUMABLE_MAX_BYTES, RESUMABLE_MAX_COUNT, RESUMABLE_NOTES_FACTOR,
};
use crate::moves::owned_rows::invalid_upload;
use crate::usage::{UploadGroup, UploadTotals};

/// Index entry of a resumable upload.
#[derive(Debug, Clone)]
pub(crate) struct IndexEntry {
    pub id: Id,
    pub association: AssociationId,
    /// ID of the account that has begun the upload; `None` for an API user.
    pub account: Option<u64>,
    pub base: Option<u64>,
    pub bytes: u64,
    pub kept_at: i64,
    /// True if `fsync` has confirmed bytes of it.
    pub is_synced: bool,
    pub blobs: Vec<BlobId>,
    /// Facts about an upload resource of a client.
    pub resource: Option<ResourceFacts>,
}

/// Facts about an upload resource that decide if it may stay.
#[derive(Debug, Clone)]
pub struct ResourceFacts {
    /// Association of the upload.
    pub association: AssociationId,
    /// AccessKey of the API user that has created it, or `Username` of the account.
    pub creator: String,
    /// ID of the account; `None` for an API user.
    pub account: Option<u64>,
    /// ID of the signed link or share link that has begun it.
    pub link: Option<String>,
    /// Time until which a signed link takes it, in Unix milliseconds; `None` without such a link.
    pub signed_until_ms: Option<i64>,
    /// True for a part of a file.
    pub(crate) is_part: bool,
    /// Announced length in bytes; 0 if it is unknown.
    pub(crate) length: u64,
}

impl ResourceFacts {
    fn of(association: AssociationId, info: &UploadInfo) -> Self {
        let link = info.link.as_ref();
        Self {
            association,
            creator: info.creator.clone(),
            account: info.account,
            link: link.map(|link| link.id.clone()),
            signed_until_ms: link.filter(|link| link.share.is_none()).map(|link| link.until_ms),
            is_part: info.is_part(),
            length: info.length.unwrap_or(0),
        }
    }
}

impl IndexEntry {
    fn of(key: &[u8], upload: &ResumableUpload) -> Self {
        Self {
            id: upload.id,
            association: upload.association,
            account: account(key),
            base: upload.base,
            bytes: upload.row.size,
            kept_at: upload.row.mtime,
            is_synced: upload.is_synced(),
            blobs: upload.blobs(),
            resource: None,
        }
    }

    fn of_resource(upload: &UploadResource) -> Self {
        Self {
            id: upload.id,
            association: upload.association,
            account: upload.info.account,
            base: None,
            bytes: upload.row.size,
            kept_at: upload.row.mtime,
            is_synced: false,
            blobs: upload.blobs(),
            resource: (!upload.info.is_held()).then(|| ResourceFacts::of(upload.association, &upload.info)),
        }
    }

    fn owner(&self) -> UploadGroup {
        (self.association, self.account)
    }
}

/// Owner of a resumable upload: association and account.
pub(crate) type UploadOwner = (AssociationId, u64);

/// All resumable uploads of a log that are applied.
#[derive(Debug, Default)]
pub(crate) struct ResumableIndex {
    /// Uploads of accounts. Mostly there are none, and lookups cost nothing.
    known: BTreeMap<Vec<u8>, IndexEntry>,
    /// Upload resources.
    resources: BTreeMap<Vec<u8>, IndexEntry>,
    /// Number of the upload resources of clients, by association.
    counts: HashMap<AssociationId, usize>,
    /// Uploads that end once the queued changes are applied.
    ending: HashSet<Id>,
    /// Keys and bases of the synced states that are queued. A later change must not end them unnoticed.
    syncing: BTreeMap<Vec<u8>, Option<u64>>,
    /// Open files that have synced uploads. Sessions do not outlast their committer, so no row has these.
    pub(crate) open_files: HashMap<Id, Weak<()>>,
    /// Bytes of all uploads, which count against quotas.
    pub(crate) totals: UploadTotals,
}

impl ResumableIndex {
    /// Reads the uploads of the associations that `is_own` accepts.
    pub(crate) fn read(view: &dyn View, is_own: &dyn Fn(AssociationId) -> bool) -> Result<Self, StoreError> {
        let mut uploads = Self::default();
        let mut damaged = false;
        let (from, to) = RowKind::ResumableUpload.range();
        view.scan(&from, &to, &mut |key, value| {
            match ResumableUpload::decode(value) {
                Some(upload) if is_own(upload.association) => uploads.insert(key.to_vec(), &upload),
                Some(_) => {}
                None => damaged = true,
            }
            ControlFlow::Continue(())
        })?;
        let (from, to) = RowKind::UploadResource.range();
        view.scan(&from, &to, &mut |key, value| {
            match UploadResource::decode(key, value) {
                Some(upload) if is_own(upload.association) => uploads.insert_resource(&upload),
                Some(_) => {}
                None => damaged = true,
            }
            ControlFlow::Continue(())
        })?;
        if damaged {
            return Err(invalid_upload());
        }
        Ok(uploads)
    }

    /// Returns true if no account has an upload.
    pub(crate) fn is_empty(&self) -> bool {
        self.known.is_empty() && self.syncing.is_empty()
    }

    /// Returns true if an `fsync` waits for the upload under a key.
    pub(crate) fn is_syncing(&self, key: &[u8]) -> bool {
        self.syncing.contains_key(key)
    }

    pub(crate) fn insert(&mut self, key: Vec<u8>, upload: &ResumableUpload) {
        let entry = IndexEntry::of(&key, upload);
        self.totals.add(entry.owner(), entry.bytes);
        self.known.insert(key, entry);
    }

    pub(crate) fn insert_resource(&mut self, upload: &UploadResource) {
        let owner = (upload.association, upload.info.account);
        self.totals.add(owner, upload.row.size);
        let replaced = self
            .resources
            .insert(upload.key(), IndexEntry::of_resource(upload));
        if replaced.is_none() && !upload.info.is_held() {
            *self.counts.entry(upload.association).or_default() += 1;
        }
    }

    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<IndexEntry> {
        let removed = self.known.remove(key).or_else(|| {
            let resource = self.resources.remove(key)?;
            if resource.resource.is_some()
                && let Some(count) = self.counts.get_mut(&resource.association)
            {
                *count -= 1;
                if *count == 0 {
                    self.counts.remove(&resource.association);
                }
            }
            Some(resource)
        })?;
        self.open_files.remove(&removed.id);
        let was_ending = self.ending.remove(&removed.id);
        self.totals.remove(removed.owner(), removed.bytes, was_ending);
        Some(removed)
    }

    /// Returns the keys of the uploads of an association's accounts.
    pub(crate) fn keys_of(&self, association: AssociationId) -> impl Iterator<Item = &Vec<u8>> {
        self.known
            .iter()
            .filter(move |(_, known)| known.association == association)
            .map(|(key, _)| key)
    }

    /// Returns the number of an association's upload resources.
    pub(crate) fn count_resources(&self, association: AssociationId) -> usize {
        self.counts.get(&association).copied().unwrap_or(0)
    }

    /// Returns the upload resources that a signed link or a share link has begun, with their keys.
    pub(crate) fn of_link(&self, association: AssociationId, link: &str) -> Vec<(&Vec<u8>, &IndexEntry)> {
        let [first, last] = [[0; 16], [u8::MAX; 16]].map(|id| resource_key(association, Id(id)));
        let resources = self.resources.range(first..=last);
        let has_link = |facts: &ResourceFacts| facts.link.as_deref() == Some(link);
        resources
            .filter(|(_, known)| {
                known.resource.as_ref().is_some_and(has_link) && !self.ending.contains(&known.id)
            })
            .collect()
    }

    /// Returns the upload resources behind a key, with their keys.
    pub(crate) fn resources_after(
        &self,
        key: &[u8],
    ) -> impl Iterator<Item = (&Vec<u8>, &ResourceFacts)> + use<'_> {
        let resources = self
            .resources
            .range::<[u8], _>((Bound::Excluded(key), Bound::Unbounded));
        resources.filter_map(|(key, known)| Some((key, known.resource.as_ref()?)))
    }

    fn find(&self, key: &[u8]) -> Option<&IndexEntry> {
        self.known.get(key).or_else(|| self.resources.get(key))
    }

    /// Returns the upload under a key, unless a queued change ends it or stores a new state.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&IndexEntry> {
        self.find(key).filter(|known| !self.ending.contains(&known.id))
    }

    /// Marks the upload under a key, which a queued change ends or changes.
    pub(crate) fn mark_ending(&mut self, key: &[u8]) {
        let known = self.find(key).map(|known| (known.id, known.owner(), known.bytes));
        if let Some((id, owner, bytes)) = known
            && self.ending.insert(id)
        {
            self.totals.expect_less(owner, bytes);
        }
    }

    /// Returns the keys of the uploads that end with a change, because their files change.
    ///
    /// `published` ends the upload resources whose file the change publishes.
    pub(crate) fn ended_by(&self, change: &Change, published: &[ResumableChange]) -> Vec<Vec<u8>> {
        let mut ended: Vec<_> = published.iter().map(|end| end.key().into_owned()).collect();
        if self.is_empty() {
            return ended;
        }
        let version_of = |row: &Row| match row {
            Row::File(row) => Some(row.version),
            Row::Dir(_) => None,
        };
        for op in &change.ops {
            match op {
                Op::Put {
                    directory, name, row, ..
                } => ended.extend(self.outdated(*directory, name, version_of(row))),
                Op::Remove { directory, name, .. } => ended.extend(self.outdated(*directory, name, None)),
                Op::Detach { directory, name, id } => {
                    ended.extend(self.outdated(*directory, name, None));
                    ended.extend(self.below(&entries(*id)).into_iter().map(|(key, _)| key));
                }
                Op::Rename {
                    from_directory,
                    from_name,
                    to_directory,
                    to_name,
                    row,
                } => {
                    ended.extend(self.outdated(*from_directory, from_name, None));
                    ended.extend(self.outdated(*to_directory, to_name, version_of(row)));
                }
                Op::Purge { .. } => {}
            }
        }
        ended.sort_unstable();
        ended.dedup();
        ended
    }

    /// Notes that a change is queued. `published` ends the uploads whose file it publishes.
    pub(crate) fn note_change(&mut self, change: &Change, published: &[ResumableChange]) {
        for key in self.ended_by(change, published) {
            self.mark_ending(&key);
        }
    }

    /// Notes that a change of an upload is queued.
    pub(crate) fn note_queued(&mut self, change: &ResumableChange) {
        self.mark_ending(&change.key());
        if let ResumableChange::Kept(key, upload) = change
            && upload.is_synced()
        {
            self.syncing.insert(key.clone(), upload.base);
        }
        if let Some((owner, bytes)) = change.stored_bytes() {
            self.totals.expect_more(owner, bytes);
        }
    }

    /// Notes that a queued change of an upload is applied.
    pub(crate) fn note_applied(&mut self, change: &ResumableChange) {
        if let ResumableChange::Kept(key, upload) = change
            && upload.is_synced()
        {
            self.syncing.remove(key);
        }
        if let Some((owner, bytes)) = change.stored_bytes() {
            self.totals.expect_less(owner, bytes);
        }
    }

    /// Returns the bytes of a group of uploads before and after some changes.
    pub(crate) fn bytes_after(&self, group: &UploadGroup, changes: &[ResumableChange]) -> (u64, u64) {
        let is_in = |owner: &UploadGroup| group.1.is_none() || owner == group;
        let before = self.totals.expected(group);
        let after = changes.iter().fold(before, |bytes, change| {
            let ended = self.get(&change.key()).filter(|known| is_in(&known.owner()));
            let stored = change.stored_bytes().filter(|(owner, _)| is_in(owner));
            bytes
                .saturating_sub(ended.map_or(0, |known| known.bytes))
                .saturating_add(stored.map_or(0, |(_, bytes)| bytes))
        });
        (before, after)
    }

    /// Returns key and base of each upload whose key begins with `prefix`.
    pub(crate) fn below(&self, prefix: &[u8]) -> Vec<(Vec<u8>, Option<u64>)> {
        let known = self.known.range(prefix.to_vec()..);
        let known = known.take_while(|(key, _)| key.starts_with(prefix));
        let syncing = self.syncing.range(prefix.to_vec()..);
        let syncing = syncing.take_while(|(key, _)| key.starts_with(prefix));
        known
            .map(|(key, known)| (key.clone(), known.base))
            .chain(syncing.map(|(key, base)| (key.clone(), *base)))
            .collect()
    }

    /// Returns the keys of the uploads to a name in a directory that end when the name gets a version.
    ///
    /// `version` is `None` for a directory, or if the entry is removed.
    pub(crate) fn outdated(&self, directory: DirId, name: &str, version: Option<u64>) -> Vec<Vec<u8>> {
        let of_name = self.below(&names(directory, name)).into_iter();
        let outdated = of_name.filter(|(_, base)| base.is_none() || *base != version);
        outdated.map(|(key, _)| key).collect()
    }

    /// Returns the uploads of accounts that no session has open, with their keys and owners.
    pub(crate) fn closed(&self) -> impl Iterator<Item = (&Vec<u8>, UploadOwner, &IndexEntry)> {
        let is_open = |id| {
            self.open_files
                .get(id)
                .is_some_and(|file| file.strong_count() > 0)
        };
        self.known
            .iter()
            .filter(move |(_, known)| !self.ending.contains(&known.id) && !is_open(&known.id))
            .map(|(key, known)| (key, (known.association, account(key).unwrap_or(0)), known))
    }

    /// Returns the keys of up to `max` upload resources for which `is_over` returns true.
    ///
    /// Its arguments are the association and the time of the last byte in Unix milliseconds.
    pub(crate) fn find_expired_resources(
        &self,
        is_over: &dyn Fn(AssociationId, i64) -> bool,
        max: usize,
    ) -> Vec<Vec<u8>> {
        let expired = self.resources.iter().filter(|(_, known)| {
            !self.ending.contains(&known.id) && is_over(known.association, known.kept_at)
        });
        expired.take(max).map(|(key, _)| key.clone()).collect()
    }

    /// Returns the uploads that must end, oldest first, to make room for `bytes` under a key.
    ///
    /// Returns `None` if there is no room. An account and an association make room among their own uploads, so
    /// that nobody displaces those of others. Empty uploads, which are notes of running replacements, have higher
    /// limits apart from the rest: many clients may replace files at once, and must displace no received bytes.
    pub(crate) fn find_evictions(&self, owner: &UploadOwner, key: &[u8], bytes: u64) -> Option<Vec<Vec<u8>>> {
        let factor = if bytes == 0 { RESUMABLE_NOTES_FACTOR } else { 1 };
        let of_account = (RESUMABLE_ACCOUNT_MAX_COUNT * factor, RESUMABLE_ACCOUNT_MAX_BYTES);
        let max_count = RESUMABLE_MAX_COUNT * factor;
        // Each replacement asks, and must not pay for a search.
        if bytes == 0 && self.known.len() < of_account.0 {
            return Some(Vec::new());
        }
        // An upload that is about to end must not be ended again: a new one may have its name by then.
        let stays =
            |(other, known): &(&Vec<u8>, &IndexEntry)| *other != key && !self.ending.contains(&known.id);
        let is_alike = |(_, known): &(&Vec<u8>, &IndexEntry)| (known.bytes == 0) == (bytes == 0);
        let mut others: Vec<_> = self.known.iter().filter(stays).filter(is_alike).collect();
        others.sort_by_key(|(_, known)| known.kept_at);
        let is_association = |known: &IndexEntry| known.association == owner.0;
        let is_account =
            |other: &[u8], known: &IndexEntry| is_association(known) && account(other) == Some(owner.1);
        let of_association = (max_count / RESUMABLE_ASSOCIATION_PART, RESUMABLE_MAX_BYTES);
        let mut evicted = Vec::new();
        make_room(&mut others, &mut evicted, bytes, of_account, &is_account);
        make_room(&mut others, &mut evicted, bytes, of_association, &|_, known| {
            is_association(known)
        });
        let left: u64 = others.iter().map(|(_, known)| known.bytes).sum();
        let fits = bytes <= RESUMABLE_ACCOUNT_MAX_BYTES
            && others.len() < max_count
            && left.saturating_add(bytes) <= RESUMABLE_MAX_BYTES;
        fits.then_some(evicted)
    }
}

/// Moves the oldest uploads that `is_own` accepts to `evicted`, until `bytes` more fit the limits.
fn make_room<'a>(
    others: &mut Vec<(&'a Vec<u8>, &'a IndexEntry)>,
    evicted: &mut Vec<Vec<u8>>,
    bytes: u64,
    (max_count, max_bytes): (usize, u64),
    is_own: &dyn Fn(&[u8], &IndexEntry) -> bool,
) {
    let own = others.iter().filter(|(key, known)| is_own(key, known));
    let (mut count, mut own_bytes) = own.fold((0, 0), |(count, bytes), (_, known)| {
        (count + 1, bytes + known.bytes)
    });
    others.retain(|(key, known)| {
        let fits = count < max_count && own_bytes.saturating_add(bytes) <= max_bytes;
        if fits || !is_own(key, known) {
            return true;
        }
        count -= 1;
        own_bytes -= known.bytes;
        evicted.push((*key).clone());
        false
    });
}

#[cfg(test)]
mod tests {
    use filegrid_tree::{FileRow, Protocol};

    use super::*;
    use crate::resumable::{entries, key};

    const KEY: AssociationId = AssociationId::from_bytes([1; 16]);
    const DIRECTORY: Id = Id([2; 16]);

    fn add(uploads: &mut ResumableIndex, account: u64, number: u64, bytes: u64) -> Vec<u8> {
        add_of(uploads, KEY, account, number, bytes)
    }

    fn add_of(
        uploads: &mut ResumableIndex,
        association: AssociationId,
        account: u64,
        number: u64,
        bytes: u64,
    ) -> Vec<u8> {
        let key = key(DIRECTORY, &format!("f{number}"), account);
        let row = FileRow {
            version: 0,
            size: bytes,
            crc32: 0,
            sha256: None,
            created_at: 0,
            updated_at: None,
            mtime: i64::try_from(number).unwrap(),
            protocol: Protocol::Ftp,
            extents: Vec::new(),
            fields: filegrid_tree::Fields::default(),
        };
        let mut id = [account as u8; 16];
        id[..8].copy_from_slice(&number.to_be_bytes());
        let upload = ResumableUpload {
            id: Id(id),
            association,
            base: None,
            row,
        };
        uploads.insert(key.clone(), &upload);
        key
    }

    #[test]
    fn the_oldest_of_an_account_make_room_for_its_next() {
        let mut uploads = ResumableIndex::default();
        let max = RESUMABLE_ACCOUNT_MAX_COUNT as u64;
        let first = add(&mut uploads, 1, 0, 10);
        for number in 1..max {
            add(&mut uploads, 1, number, 10);
        }
        let new = key(DIRECTORY, "new", 1);
        assert_eq!(
            uploads.find_evictions(&(KEY, 1), &new, 10),
            Some(vec![first.clone()])
        );
        assert_eq!(
            uploads.find_evictions(&(KEY, 2), &new, 10),
            Some(vec![]),
            "another account"
        );
        assert_eq!(
            uploads.find_evictions(&(KEY, 1), &first, 99),
            Some(vec![]),
            "an upload replaces itself"
        );
        let bytes = RESUMABLE_ACCOUNT_MAX_BYTES;
        let evicted = uploads.find_evictions(&(KEY, 1), &new, bytes - 10).unwrap();
        assert_eq!(evicted.len() as u64, max - 1, "one upload of 10 bytes must stay");
        assert_eq!(uploads.find_evictions(&(KEY, 1), &new, bytes + 1), None);
    }

    #[test]
    fn notes_displace_only_notes_at_their_own_limit() {
        let mut uploads = ResumableIndex::default();
        add(&mut uploads, 1, 0, 10);
        let max = (RESUMABLE_ACCOUNT_MAX_COUNT * RESUMABLE_NOTES_FACTOR) as u64;
        let notes: Vec<_> = (1..max).map(|number| add(&mut uploads, 1, number, 0)).collect();
        let new = key(DIRECTORY, "new", 1);
        assert_eq!(uploads.find_evictions(&(KEY, 1), &new, 0), Some(vec![]));
        add(&mut uploads, 1, max, 0);
        assert_eq!(
            uploads.find_evictions(&(KEY, 1), &new, 0),
            Some(notes[..1].to_vec())
        );
        assert_eq!(uploads.find_evictions(&(KEY, 1), &new, 10), Some(vec![]));
    }

    #[test]
    fn associations_share_a_limit_and_none_displaces_uploads_of_others() {
        let mut uploads = ResumableIndex::default();
        let share = RESUMABLE_MAX_COUNT / RESUMABLE_ASSOCIATION_PART;
        let first = add(&mut uploads, 1000, 0, 1);
        for number in 1..share as u64 {
            add(&mut uploads, 1000 + number, number, 1);
        }
        let new = key(DIRECTORY, "new", 1);
        assert_eq!(uploads.find_evictions(&(KEY, 1), &new, 1), Some(vec![first]));
        assert_eq!(
            uploads.find_evictions(&(AssociationId::from_bytes([9; 16]), 1), &new, 1),
            Some(vec![])
        );
        for number in share as u64..RESUMABLE_MAX_COUNT as u64 {
            let association =
                AssociationId::from_bytes([u8::try_from(number / share as u64).unwrap() + 10; 16]);
            add_of(&mut uploads, association, 1000 + number, number, 1);
        }
        assert_eq!(
            uploads.find_evictions(&(AssociationId::from_bytes([9; 16]), 1), &new, 1),
            None
        );
        assert_eq!(
            uploads
                .find_evictions(&(KEY, 1), &new, 1)
                .map(|evicted| evicted.len()),
            Some(1)
        );
        let mut uploads = ResumableIndex::default();
        let each = RESUMABLE_ACCOUNT_MAX_BYTES;
        for account in 0..RESUMABLE_MAX_BYTES / each {
            add_of(
                &mut uploads,
                AssociationId::from_bytes([9; 16]),
                1000 + account,
                account,
                each,
            );
        }
        assert_eq!(uploads.find_evictions(&(KEY, 1), &new, 1), None);
        assert_eq!(uploads.find_evictions(&(KEY, 1), &new, 0), Some(vec![]));
    }

    #[test]
    fn names_that_begin_alike_are_told_apart() {
        let mut uploads = ResumableIndex::default();
        let one = add(&mut uploads, 1, 1, 0);
        let other = add(&mut uploads, 2, 1, 0);
        add(&mut uploads, 1, 10, 0);
        assert_eq!(uploads.outdated(DIRECTORY, "f1", Some(1)), [one.clone(), other]);
        assert_eq!(uploads.below(&entries(DIRECTORY)).len(), 3);
        uploads.mark_ending(&one);
        assert!(uploads.get(&one).is_none());
        assert!(uploads.remove(&one).is_some() && uploads.get(&one).is_none());
    }
}
