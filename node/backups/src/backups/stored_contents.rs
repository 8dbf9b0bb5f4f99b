//! The contents of an association that a protecting target has, and those that nothing needs.
//!
//! Only the listing tells what the target has, so an emptied bucket, a failover and a restore need no special care.

use std::collections::{BTreeMap, BTreeSet};

use filegrid_base::uring;
use filegrid_lifecycle::history::DataHistory;
use filegrid_lifecycle::holders::awaits_search;
use filegrid_store::saved_rows::{entry_ranges, take_rows};
use filegrid_targets::TargetError;
use filegrid_tree::{AssociationId, FileRow, Row, View};
use futures::TryStreamExt as _;
use object_store::path::Path;

use super::old_rounds::earlier_bytes;
use super::past_contents::PastContents;
use super::round::Stream;
use super::{Backup, Failure};

/// Directory of the contents, in the association's part of a target.
pub(crate) const DIRECTORY: &str = ".filegrid/contents";

/// Identity of a content. A node that has lost files may use their versions again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ContentId {
    pub(super) version: u64,
    crc32: u32,
}

impl ContentId {
    pub(crate) fn of(row: &FileRow) -> Self {
        Self {
            version: row.version,
            crc32: row.crc32,
        }
    }

    pub(crate) fn parse(key: &str) -> Option<Self> {
        let (version, crc32) = key.strip_prefix(DIRECTORY)?.strip_prefix('/')?.split_once('-')?;
        let id = Self {
            version: version.parse().ok()?,
            crc32: u32::from_str_radix(crc32, 16).ok()?,
        };
        (id.key() == key).then_some(id)
    }

    pub(crate) fn key(self) -> String {
        format!("{DIRECTORY}/{}-{:08x}", self.version, self.crc32)
    }
}

/// Listing of a target, compared with a later snapshot.
pub(super) struct Inventory {
    /// Each listed content with its size, which is `None` if a file needs it.
    listed: BTreeMap<ContentId, Option<u64>>,
    pub needed_bytes: u64,
    /// Bytes of the rounds that only the past needs.
    rounds_bytes: u64,
    /// `None` while lost files may still be found at the target.
    history: Option<DataHistory>,
}

#[derive(Default)]
pub(super) struct StoredContents {
    /// Each content of the last inventory, with true if this job has seen its file.
    listed: BTreeMap<ContentId, bool>,
    /// Contents that were uploaded since the last inventory began.
    added: BTreeSet<ContentId>,
    /// Contents whose files are gone, with their sizes.
    unneeded: BTreeMap<ContentId, u64>,
    /// Those of them that earlier inventories have found.
    past: PastContents,
    /// True from an inventory until [`Self::spare_past`].
    is_undated: bool,
    /// True if the record at the target differs from `past`.
    is_unrecorded: bool,
    /// Bytes of the rounds and contents that the present state does not need.
    pub past_bytes: u64,
}

impl StoredContents {
    pub(super) fn with_past(past: PastContents) -> Self {
        Self {
            past,
            ..Self::default()
        }
    }

    /// Notes that a file needs a content. Returns true if the target has it.
    pub(super) fn keep(&mut self, id: ContentId) -> bool {
        self.unneeded.remove(&id);
        self.is_unrecorded |= self.past.remove(&id).is_some();
        self.listed.contains_key(&id) || self.added.contains(&id)
    }

    pub(super) fn add(&mut self, id: ContentId) {
        self.added.insert(id);
    }

    pub(super) fn end_deletes(&mut self) {
        self.unneeded.clear();
        self.is_undated = false;
    }

    pub(super) fn begin_inventory(&mut self) {
        // The listing might not show them.
        self.end_deletes();
        self.listed
            .extend(std::mem::take(&mut self.added).into_iter().map(|id| (id, true)));
    }

    pub(super) fn finish_inventory(&mut self, inventory: Inventory) {
        let known = std::mem::take(&mut self.listed);
        let history = inventory.history;
        let past_count = self.past.len();
        self.past
            .retain(|id, _| inventory.listed.get(id).is_some_and(Option::is_some));
        (self.is_undated, self.past_bytes) = (true, inventory.rounds_bytes);
        self.is_unrecorded |= self.past.len() != past_count;
        let mut note = |(id, unneeded_bytes): (ContentId, Option<u64>)| {
            let Some(size) = unneeded_bytes else {
                return (id, true);
            };
            let was_seen = known.get(&id) == Some(&true) || self.past.contains_key(&id);
            // A file that this node has never had may be lost, or newer than its data.
            if history
                .as_ref()
                .is_some_and(|history| was_seen || history.knows(id.version))
            {
                self.unneeded.insert(id, size);
            }
            self.past_bytes += size;
            (id, was_seen)
        };
        let listed = inventory.listed.into_iter().map(&mut note).collect();
        self.listed = listed;
    }

    /// Leaves only those contents to be deleted that no state since `horizon_ms` has needed.
    ///
    /// No round after `now_ms` may refer to the unneeded ones. Returns the record if the target must receive it.
    pub(super) fn spare_past(&mut self, now_ms: i64, horizon_ms: i64) -> Option<&PastContents> {
        if !std::mem::take(&mut self.is_undated) {
            return None;
        }
        self.unneeded.retain(|id, _| {
            // A time in the future is from a wrong clock.
            let since_ms = self.past.entry(*id).or_insert(i64::MAX);
            self.is_unrecorded |= *since_ms > now_ms;
            *since_ms = now_ms.min(*since_ms);
            *since_ms <= horizon_ms
        });
        self.is_unrecorded.then_some(&self.past)
    }

    pub(super) fn note_recorded(&mut self) {
        self.is_unrecorded = false;
    }

    /// Returns a content to delete, which counts as missing from now on.
    pub(super) fn take_unneeded(&mut self) -> Option<ContentId> {
        let (id, size) = self.unneeded.pop_first()?;
        self.listed.remove(&id);
        self.added.remove(&id);
        self.past_bytes -= size;
        Some(id)
    }

    /// Returns true while the last inventory has left contents to be recorded or deleted.
    pub(super) fn has_unneeded(&self) -> bool {
        !self.unneeded.is_empty() || (self.is_undated && self.is_unrecorded)
    }
}

impl Backup<'_> {
    pub(super) async fn take_inventory(&self) -> Result<Inventory, Failure> {
        let (context, association) = (self.context, self.job.key.association);
        let _turn = self.kind.uploads.take(association, 0).await;
        let rounds_bytes = match self.open_target()? {
            target if target.settings.keep_days.is_none() => 0,
            target => earlier_bytes(&target, Stream::Association(association)).await?,
        };
        let objects = self.open_contents()?.store.list(Some(&Path::from(DIRECTORY)));
        let ids = objects.try_filter_map(async |object| {
            Ok(ContentId::parse(object.location.as_ref()).map(|id| (id, Some(object.size))))
        });
        let listed = ids.try_collect().await.map_err(TargetError::from)?;
        let is_searching = context.work.is_searching(association);
        let view = context.client.view();
        let is_searching = is_searching || awaits_search(view.as_ref(), association, self.target.id)?;
        let history = DataHistory::of(view.as_ref(), association, context.logs)?;
        let inventory = Inventory {
            listed,
            needed_bytes: 0,
            rounds_bytes,
            history: (!is_searching).then_some(history),
        };
        uring::spawn_blocking(move || inventory.mark_needed(view.as_ref(), association)).await?
    }
}

impl Inventory {
    /// Reads all files in one view, so that none can move past it. Blocks.
    fn mark_needed(mut self, view: &dyn View, association: AssociationId) -> Result<Self, Failure> {
        for mut range in entry_ranges(view, association)? {
            while range.0 < range.1 && !self.listed.is_empty() {
                for (_, row) in take_rows(view, &mut range)? {
                    let Row::File(row) = Row::decode(&row)? else {
                        continue;
                    };
                    // The copy of a restored file refers to the content of its original.
                    let id = row
                        .remote()
                        .map_or(Some(ContentId::of(&row)), |remote| ContentId::parse(&remote.key));
                    if let Some(unneeded_bytes) = id.and_then(|id| self.listed.get_mut(&id)) {
                        *unneeded_bytes = None;
                        self.needed_bytes = self.needed_bytes.saturating_add(row.size);
                    }
                }
            }
        }
        Ok(self)
    }
}
