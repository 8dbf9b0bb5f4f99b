//! Bins: lists their entries, and removes the oldest ones for good.
//!
//! If room is needed, [`Spare`] entries go first, so that a client that keeps failing or rewriting displaces no deleted
//! file.
//!
//! Spare entries have no index: the search for them remembers its position, so it reads each entry once after a start.

use std::collections::HashMap;
use std::ops::ControlFlow;

use filegrid_base::trusted_clock::TrustedTime;
use filegrid_base::uring;
use filegrid_tree::{
    AssociationId, Bin, BinEntry, Command, DeletionKind, Id, Protocol, Row, RowKind, Spare, View, is_in_bin,
};

use super::bin_directory::LocalFiles;
use super::commit::ChangePins;
use super::{ChangeSource, Committer, Submission};
use crate::usage::{QuotaExceeded, QuotaLimit, QuotaOwner, Usage, UsageKey, UsageTable};
use crate::{Store, StoreError};

/// Entries that one change removes: less than a millisecond of work.
const PURGED_MAX_COUNT: usize = 250;

/// Entry of a bin with its size.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeletedEntry {
    /// The entry.
    pub entry: BinEntry,
    /// Bytes of the file, or of all files in the directory.
    pub bytes: u64,
}

/// For each kind in [`Spare::ALL`], the ID up to which a bin has no such entries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SpareSearch([Option<String>; Spare::ALL.len()]);

/// Selects entries of a bin to remove for good, the oldest first.
struct BinPurge<'a> {
    association: AssociationId,
    /// Time in Unix milliseconds up to which entries are old enough.
    until_ms: i64,
    /// Bytes or entries to release. Entries that release none of that stay.
    needed: Usage,
    /// True if only the bytes on the disk count. Quotas count evicted bytes too.
    frees_disk: bool,
    /// ID of an entry that stays.
    kept: Option<&'a str>,
    /// Kind of the entries to remove; `None` for all.
    only: Option<Spare>,
    released: Usage,
    /// ID of the last entry that was looked at.
    after: Option<String>,
    /// True until an entry stays.
    are_oldest: bool,
    /// Rest of the last entry, if only its local files go.
    local_files: LocalFiles,
}

impl BinPurge<'_> {
    fn new(association: AssociationId, until_ms: i64, needed: Usage) -> Self {
        Self {
            association,
            until_ms,
            needed,
            frees_disk: false,
            kept: None,
            only: None,
            released: Usage::default(),
            after: None,
            are_oldest: true,
            local_files: LocalFiles::default(),
        }
    }

    /// Creates a purge of the entries of one kind behind the ID `after`.
    fn of_spares(association: AssociationId, kind: Spare, needed: Usage, after: Option<String>) -> Self {
        Self {
            only: Some(kind),
            after,
            are_oldest: false,
            ..Self::new(association, i64::MAX, needed)
        }
    }

    /// Returns the command for the next entries; `None` if enough is released, or nothing more can be.
    async fn next(&mut self, view: impl Fn() -> Box<dyn View + Send>) -> Result<Option<Command>, StoreError> {
        loop {
            let wanted_bytes = self.needed.minus(&self.released).bytes;
            let step = self.local_files.step(view().as_ref(), wanted_bytes)?;
            if let Some((command, bytes)) = step {
                if bytes > 0 {
                    self.released.bytes = self.released.bytes.saturating_add(bytes);
                    return Ok(Some(command));
                }
                uring::yield_now().await;
                continue;
            }
            let Some(ids) = self.select(view().as_ref())? else {
                return Ok(None);
            };
            if !ids.is_empty() {
                let are_oldest = self.are_oldest;
                return Ok(Some(Command::PurgeBin { ids, are_oldest }));
            }
            uring::yield_now().await;
        }
    }

    /// Looks at some entries, and returns the IDs of those to remove; `None` at the end.
    fn select(&mut self, view: &dyn View) -> Result<Option<Vec<String>>, StoreError> {
        let Some(bin) = Bin::find(view, self.association)? else {
            return Ok(None);
        };
        let (mut ids, mut last) = (Vec::new(), None);
        for entry in bin.oldest(view, self.after.as_deref(), PURGED_MAX_COUNT)? {
            let missing = self.needed.minus(&self.released);
            if missing == Usage::default() || entry.deletion.time_ms > self.until_ms {
                break;
            }
            let mut usage = UsageTable::default().entry_usage(self.association, &entry.row, view)?;
            let has_remote_files = usage.evicted_bytes > 0 || usage.archived_bytes > 0;
            if self.frees_disk {
                (usage.bytes, usage.evicted_bytes) = (usage.local_bytes(), 0);
            }
            let stays = self.kept == Some(entry.id.as_str())
                || self
                    .only
                    .is_some_and(|only| entry.deletion.kind != DeletionKind::Spare(only));
            let is_due = (missing.entries > 0 || usage.bytes > 0) && !stays;
            if let Row::Dir(directory) = &entry.row
                && is_due
                && self.frees_disk
                && missing.entries == 0
                && has_remote_files
            {
                self.local_files = LocalFiles::of(directory.id);
                self.are_oldest = false;
                last = Some(entry.id);
                break;
            } else if is_due {
                self.released = self.released.plus(&usage);
                ids.push(entry.id.clone());
            } else {
                // Otherwise the bin would begin after this entry, and not show it any more.
                self.are_oldest = false;
            }
            last = Some(entry.id);
        }
        let Some(last) = last else { return Ok(None) };
        self.after = Some(last);
        Ok(Some(ids))
    }
}

impl Store {
    /// Returns at most `max` entries of a bin before the one with the ID `before`, the newest first.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn list_bin(
        &self,
        association: AssociationId,
        before: Option<&str>,
        max: usize,
    ) -> Result<Vec<DeletedEntry>, StoreError> {
        let view = self.view();
        let Some(bin) = Bin::find(view.as_ref(), association)? else {
            return Ok(Vec::new());
        };
        let entries = bin.newest(view.as_ref(), before, max)?.into_iter();
        let entries = entries.map(|entry| {
            let usage = UsageTable::default().entry_usage(association, &entry.row, view.as_ref())?;
            let bytes = usage.bytes.saturating_add(usage.archived_bytes);
            Ok(DeletedEntry { entry, bytes })
        });
        entries.collect()
    }

    /// Returns an entry of a bin; `None` if the bin does not have it.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn find_in_bin(&self, association: AssociationId, id: &str) -> Result<Option<BinEntry>, StoreError> {
        let view = self.view();
        match Bin::find(view.as_ref(), association)? {
            Some(bin) => Ok(bin.entry(view.as_ref(), id)?),
            None => Ok(None),
        }
    }

    /// Returns the time of the oldest deletion in a bin, in Unix milliseconds; `None` if the bin is empty.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn oldest_deletion(&self, association: AssociationId) -> Result<Option<i64>, StoreError> {
        let view = self.view();
        let Some(bin) = Bin::find(view.as_ref(), association)? else {
            return Ok(None);
        };
        let oldest = bin.oldest(view.as_ref(), None, 1)?;
        Ok(oldest.first().map(|entry| entry.deletion.time_ms))
    }

    /// Removes the oldest entries of a bin that were deleted up to a time, until they release `bytes`.
    ///
    /// Files without bytes on this node stay. Returns the released bytes, which become free in the background.
    ///
    /// # Errors
    ///
    /// Those of [`Store::commit`].
    pub async fn purge_bin(
        &self,
        association: AssociationId,
        until_ms: i64,
        bytes: u64,
    ) -> Result<u64, StoreError> {
        let needed = Usage {
            bytes: bytes.min(self.usage(association)?.bin.local_bytes()),
            ..Usage::default()
        };
        self.run_purge(&mut BinPurge::new(association, until_ms, needed))
            .await
    }

    /// Removes spare entries of a bin until they release `bytes`. Returns the released bytes.
    ///
    /// Continues `search`, so that each entry is read only once for each kind.
    ///
    /// # Errors
    ///
    /// Those of [`Store::commit`].
    pub async fn purge_spares(
        &self,
        association: AssociationId,
        bytes: u64,
        search: &mut SpareSearch,
    ) -> Result<u64, StoreError> {
        let mut released = 0;
        for (kind, after) in Spare::ALL.into_iter().zip(&mut search.0) {
            let needed = Usage {
                bytes: bytes.saturating_sub(released),
                ..Usage::default()
            };
            let mut purge = BinPurge::of_spares(association, kind, needed, after.clone());
            released += self.run_purge(&mut purge).await?;
            *after = purge.after;
        }
        Ok(released)
    }

    /// Removes all entries of a bin that were deleted up to a time.
    ///
    /// # Errors
    ///
    /// Those of [`Store::commit`].
    pub async fn expire_bin(&self, association: AssociationId, until: TrustedTime) -> Result<(), StoreError> {
        let all = Usage {
            entries: u64::MAX,
            ..Usage::default()
        };
        self.run_purge(&mut BinPurge::new(association, until.earliest_ms(), all))
            .await
            .map(drop)
    }

    /// Commits all commands of a purge, and returns the bytes that it has released on the disk.
    async fn run_purge(&self, purge: &mut BinPurge<'_>) -> Result<u64, StoreError> {
        purge.frees_disk = true;
        while let Some(command) = purge.next(|| self.view()).await? {
            self.commit(purge.association, Protocol::Api, command, Vec::new(), Vec::new())
                .await?;
        }
        Ok(purge.released.bytes)
    }

    /// Returns true if a deleted directory of any shard awaits its purge.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn is_purging(&self) -> Result<bool, StoreError> {
        let ((from, to), mut is_purging) = (RowKind::Detached.range(), false);
        self.view().scan(&from, &to, &mut |_, _| {
            is_purging = true;
            ControlFlow::Break(())
        })?;
        Ok(is_purging)
    }
}

impl Committer {
    /// Runs an attempt to append like [`Committer::when_ready`].
    ///
    /// Makes room in the bin if it exceeds the quota.
    pub(super) async fn when_fits<T>(
        &self,
        association: AssociationId,
        attempt: impl FnMut() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.when_fits_beside(association, None, attempt).await
    }

    /// Does the same as [`Committer::when_fits`], but keeps the entry of the bin with the ID `kept`.
    pub(super) async fn when_fits_beside<T>(
        &self,
        association: AssociationId,
        kept: Option<&str>,
        mut attempt: impl FnMut() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        loop {
            let attempted = self.when_ready(&mut attempt).await;
            let Err(StoreError::Quota(exceeded)) = &attempted else {
                return attempted;
            };
            // On the heap, since each commit has this future and few need room.
            if !Box::pin(self.make_room(association, exceeded, kept)).await? {
                return attempted;
            }
        }
    }

    /// Removes spare or old entries, but not `kept`. Returns false if that cannot help.
    async fn make_room(
        &self,
        association: AssociationId,
        exceeded: &QuotaExceeded,
        kept: Option<&str>,
    ) -> Result<bool, StoreError> {
        let Some(needed) = needed_by(exceeded) else {
            return Ok(false);
        };
        if !self.bin_can_help(association, exceeded, kept)? {
            return Ok(false);
        }
        let searched = self.bins_searched_until.borrow().get(&association).cloned();
        let searched = searched.unwrap_or_default();
        let (mut search, mut spares) = (searched.clone(), None);
        for (kind, after) in Spare::ALL.into_iter().zip(&mut search.0) {
            if spares.is_none() {
                let mut purge = BinPurge {
                    kept,
                    ..BinPurge::of_spares(association, kind, needed, after.take())
                };
                spares = purge.next(|| self.rows.snapshot()).await?;
                *after = purge.after;
            }
        }
        // Other changes may have made room during the search.
        let has_searched = search != searched;
        if kept.is_none() {
            self.bins_searched_until.borrow_mut().insert(association, search);
        }
        if let Some(command) = spares {
            return self.commit_purge(association, &command).await.map(|()| true);
        }
        // Entries without bytes stay, and each upload at the quota would read all of them again.
        let skips = needed.entries == 0 && kept.is_none();
        let drained = self.bins_drained_until.borrow_mut().remove(&association);
        let mut purge = BinPurge {
            kept,
            after: drained.filter(|_| skips),
            ..BinPurge::new(association, i64::MAX, needed)
        };
        purge.are_oldest = purge.after.is_none();
        let has_skipped = !purge.are_oldest;
        // The caller checks its change again after each command, because other changes may have made room.
        let Some(command) = purge.next(|| self.rows.snapshot()).await? else {
            // A skipped entry may have got its content back. The next attempt reads all.
            return Ok(has_skipped || (has_searched && kept.is_none()));
        };
        if let Some(last) = purge.after.filter(|_| skips && !purge.are_oldest) {
            self.bins_drained_until.borrow_mut().insert(association, last);
        }
        self.commit_purge(association, &command).await.map(|()| true)
    }

    async fn commit_purge(&self, association: AssociationId, command: &Command) -> Result<(), StoreError> {
        let (source, mut pins) = (ChangeSource::from(Protocol::Api), ChangePins::default());
        let submit = || self.submit(association, &source, command, &[], &mut pins);
        let applied = self.when_ready(submit).await?;
        applied.await.map_err(|_| StoreError::Fenced)??;
        Ok(())
    }

    /// Commits [`Command::KeepUnconfirmed`] if `check` passes. Returns false if a quota has no room.
    ///
    /// Unlike other uploads, it removes no entry of the bin to get room.
    pub(super) async fn keep_in_bin(
        &self,
        submission: Submission<Command>,
        check: impl Fn() -> Result<(), StoreError>,
    ) -> Result<bool, StoreError> {
        let Submission {
            association,
            source,
            command,
            inline_blobs,
            pins,
        } = submission;
        let mut pins = ChangePins {
            _large: pins,
            ..ChangePins::default()
        };
        let submit = || {
            check()?;
            self.submit(association, &source, &command, &inline_blobs, &mut pins)
        };
        let applied = match self.when_ready(submit).await {
            Err(StoreError::Quota(_)) => return Ok(false),
            submitted => submitted?,
        };
        applied.await.map_err(|_| StoreError::Fenced)??;
        Ok(true)
    }

    /// Returns true if the bin without the entry `kept` has enough to release for a refused change.
    pub(super) fn bin_can_help(
        &self,
        association: AssociationId,
        exceeded: &QuotaExceeded,
        kept: Option<&str>,
    ) -> Result<bool, StoreError> {
        let view = self.rows.snapshot();
        let (Some(needed), Some(bin)) = (needed_by(exceeded), Bin::find(view.as_ref(), association)?) else {
            return Ok(false);
        };
        let key = UsageKey {
            association,
            directory: bin.directory,
        };
        let table = UsageTable::default();
        let mut others = table.usage(&key, view.as_ref())?;
        if let Some(id) = kept
            && let Some(entry) = bin.entry(view.as_ref(), id)?
        {
            others = others.minus(&table.entry_usage(association, &entry.row, view.as_ref())?);
        }
        Ok(others.bytes >= needed.bytes && others.entries >= needed.entries)
    }

    /// Returns the source of a refused change without a bin for replaced files.
    ///
    /// If not even an empty bin leaves room for the old version of a file, the new one replaces it for good.
    ///
    /// # Errors
    ///
    /// Returns the refusal if that cannot help, or if removing entries from the bin can.
    pub(super) fn without_replaced(
        &self,
        association: AssociationId,
        source: &ChangeSource,
        refusal: StoreError,
    ) -> Result<ChangeSource, StoreError> {
        let StoreError::Quota(exceeded) = &refusal else {
            return Err(refusal);
        };
        let can_help = source.bin.keeps_replaced && exceeded.owner == QuotaOwner::Association;
        if !can_help || self.bin_can_help(association, exceeded, None)? {
            return Err(refusal);
        }
        let mut source = source.clone();
        source.bin.keeps_replaced = false;
        Ok(source)
    }

    /// Refuses a spare entry that leaves no room for the next upload under a temporary name.
    ///
    /// A rename needs no room itself, but that upload would push other entries out of the bin.
    pub(super) fn check_room_after_rename(
        &self,
        association: AssociationId,
        source: &ChangeSource,
        spare: &Usage,
    ) -> Result<(), StoreError> {
        match self.check_copy_quota(association, source, spare, None) {
            Err(StoreError::Quota(exceeded)) if needed_by(&exceeded).is_none() => Ok(()),
            checked => checked,
        }
    }

    /// Appends the removal of recent surplus versions, if they make enough room. Returns false otherwise.
    pub(super) fn drop_surplus(
        &self,
        association: AssociationId,
        exceeded: &QuotaExceeded,
    ) -> Result<bool, StoreError> {
        let transaction = self.begin();
        let view = transaction.stored();
        let (Some(mut needed), Some(bin)) = (needed_by(exceeded), Bin::find(view, association)?) else {
            return Ok(false);
        };
        let mut ids = Vec::new();
        // The candidates are stored entries, because the usage is read from stored rows too.
        for entry in bin.newest(view, None, PURGED_MAX_COUNT)?.into_iter().rev() {
            // A queued change may have removed the entry.
            if entry.deletion.kind == DeletionKind::Spare(Spare::Surplus)
                && bin.entry(&transaction, &entry.id)?.is_some()
            {
                needed = needed.minus(&UsageTable::default().entry_usage(association, &entry.row, view)?);
                ids.push(entry.id);
                if needed == Usage::default() {
                    let purge = Command::PurgeBin {
                        ids,
                        are_oldest: false,
                    };
                    let pins = &mut ChangePins::default();
                    let submitted = self.submit(association, &Protocol::Api.into(), &purge, &[], pins);
                    return submitted.map(|_| true);
                }
            }
        }
        Ok(false)
    }

    /// Ends the resumable uploads to directories in bins.
    ///
    /// For a directory that is removed for good, the purge does that.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read, or the log is full or fenced.
    pub async fn end_uploads_in_bins(&self) -> Result<(), StoreError> {
        let uploads = self
            .resumable_uploads
            .borrow()
            .below(RowKind::ResumableUpload.prefix());
        if uploads.is_empty() {
            return Ok(());
        }
        let (mut known, mut ended) = (HashMap::new(), Vec::new());
        {
            let view = self.rows.snapshot();
            for (key, _) in uploads {
                let Some(directory) = key.get(1..).and_then(|key| key.first_chunk().map(|id| Id(*id))) else {
                    continue;
                };
                let is_in_bin = match known.get(&directory) {
                    Some(is_in_bin) => *is_in_bin,
                    None => is_in_bin(view.as_ref(), directory)?,
                };
                known.insert(directory, is_in_bin);
                if is_in_bin {
                    ended.push(key);
                }
            }
        }
        self.end(ended).await
    }
}

/// Returns the usage that a purge of the bin must release; `None` for an account, which has no bin.
fn needed_by(exceeded: &QuotaExceeded) -> Option<Usage> {
    let (bytes, entries) = match exceeded.limit {
        QuotaLimit::Bytes(_) => (exceeded.excess, 0),
        QuotaLimit::Files(_) => (0, exceeded.excess),
    };
    (exceeded.owner == QuotaOwner::Association).then_some(Usage {
        bytes,
        archived_bytes: 0,
        evicted_bytes: 0,
        entries,
    })
}
