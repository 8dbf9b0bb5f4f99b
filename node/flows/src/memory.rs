//! Memory of a flow: the sources that it has taken, and those that other flows on its route have taken.
//!
//! Each flow writes only rows of its own, and these outlive it. A flow counts its routes as epochs: an edit of the
//! destination or the steps begins the next one. A flow on the same route is a *relative*. It inherits the rows up to
//! the last epoch in which their owner was on that route, and copies them, so that it keeps them after its own edits.
//!
//! Shared rows would be simpler, but a node of version 0.3 that takes over during an upgrade would not find them, and
//! an edit would have to rewrite them all. Later rows of a relative do not count, because a file that was sent to the
//! new bank is still owed to the former one.
//!
//! A moved source has a row too, with the directories from which it came. Skipping the former `donePath` folders
//! instead would fail once one is renamed, and would also skip new files there.
//!
//! # Layout
//!
//! The keys begin with that of the flow:
//!
//! - `s`, ID of an ended job whose source has stayed (16): time since which that is absent, in Unix milliseconds (8,
//!   little endian; 0 while it is present), then [`Taken`] as JSON. Versions before 0.4.0 write no JSON.
//! - `e`: [`FlowRecord`] as JSON.
//!
//! With a route in place of the flow's ID: `k`, ID of a flow (16): its last epoch on the route, as JSON.

use std::ops::ControlFlow;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::registry::{Registry, Resource};
use filegrid_jobs::{JobKey, rows};
use filegrid_store::Consumer;
use filegrid_tree::{TreePath, View};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::job::{JobId, TAKEN_ROW, rows_of};
use crate::limits::{ANCESTORS_MAX_COUNT, DONE_FOLDERS_MAX_COUNT};
use crate::moved_source::SourceDirectory;
use crate::plan::FlowPlan;
use crate::settings::StartWith;

pub(crate) const RECORD_ROW: u8 = b'e';
pub(crate) const RELATIVE_ROW: u8 = b'k';

/// Key of a row with its new value.
pub(crate) type RowChange = (Vec<u8>, Option<Vec<u8>>);

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A source that a flow has finished with.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Taken {
    #[serde(skip)]
    pub(crate) absent_since: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) epoch: u32,
    /// Path at which the source has stayed, in the tree or at the target.
    pub(crate) path: String,
    /// Hashes of the directories from which the flow has moved it.
    ///
    /// Who moves it back there wants another job.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) origins: Vec<u32>,
    /// True if it was not processed, since it is older than a flow that starts with new files.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) is_skipped: bool,
    /// Hash of the content of a remote source, and the time that it had when it was stored.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) content: Option<(JobId, i64)>,
    /// True if the results of that content were stored, so that the source may be removed.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) is_stored: bool,
}

fn directory_hash(directory: &TreePath) -> u32 {
    JobId::of_parts(&[directory.as_str().as_bytes()]).0.as_fields().0
}

impl Taken {
    /// Returns the row of a source that stays at a path.
    pub(crate) fn at(path: &TreePath) -> Self {
        Self {
            path: path.to_string(),
            ..Self::default()
        }
    }

    /// Returns the row of a file that is older than a flow for new files.
    pub(crate) fn skipped(path: &TreePath) -> Self {
        Self {
            is_skipped: true,
            ..Self::at(path)
        }
    }

    /// Returns the row of a local source with a path below `from`, which the flow has moved.
    pub(crate) fn moved(plan: &FlowPlan, below: &str, to: &TreePath) -> Self {
        let parent = plan.source_path(below).parent().unwrap_or_default();
        let mut origins = vec![directory_hash(&plan.from), directory_hash(&parent)];
        origins.dedup();
        Self {
            origins,
            ..Self::at(to)
        }
    }

    /// Returns true if the row keeps a flow from taking its source, which is at a path now.
    ///
    /// `skips_old` is true for the flow that has written the row, while it starts with new files.
    pub(crate) fn counts(&self, path: &TreePath, skips_old: bool) -> bool {
        let is_moved_back = |origin: &u32| *origin == directory_hash(&path.parent().unwrap_or_default());
        !self.origins.iter().any(is_moved_back) && (skips_old || !self.is_skipped)
    }

    /// Returns true if a source without a time is downloaded again, to compare it.
    ///
    /// Not so one that could not be read.
    pub(crate) fn is_comparable(&self) -> bool {
        self.content.is_some() || self.is_skipped || self.path.is_empty()
    }

    /// A row that cannot be read still means that its source was taken.
    pub(crate) fn decode(value: &[u8]) -> Self {
        let (since, json) = value.split_first_chunk().unwrap_or((&[0; 8], &[]));
        Self {
            absent_since: i64::from_le_bytes(*since),
            ..serde_json::from_slice(json).unwrap_or_default()
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let json = serde_json::to_vec(self).unwrap_or_default();
        [self.absent_since.to_le_bytes().as_slice(), &json].concat()
    }

    pub(crate) fn read(view: &dyn View, flow: JobKey, id: JobId) -> Result<Option<Self>, Error> {
        let mut found = None;
        view.get(&id.row(flow, TAKEN_ROW), &mut |value| {
            found = Some(Self::decode(value))
        })?;
        Ok(found)
    }
}

/// State of a flow that outlasts its settings. Times are in Unix milliseconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct FlowRecord {
    pub(crate) route: Option<JobId>,
    pub(crate) epoch: u32,
    /// Last `from`.
    pub(crate) from: String,
    /// True if the flow starts with the new files of that directory.
    starts_with_new: bool,
    /// Time up to which files are old, until a search has stored that of each one.
    pub(crate) begins_at: Option<i64>,
    /// Last value of `begins_at`, which stays.
    began_at: Option<i64>,
    /// Remote directories that have received sources, the latest one last.
    done_folders: Vec<String>,
    /// Deleted relatives on former routes, each with its last epoch there.
    ///
    /// Their rows do not change any more.
    ancestors: Vec<(Uuid, u32)>,
    /// Last `to` of a flow with local results.
    pub(crate) to: String,
    /// True while the flow is stopped because its memory was lost with a disk.
    pub(crate) is_lost: bool,
    /// Time at which the flow was found to be deleted.
    pub(crate) deleted_at: Option<i64>,
}

impl FlowRecord {
    pub(crate) fn key(flow: JobKey) -> Vec<u8> {
        flow.row(Consumer::Flow, &[RECORD_ROW])
    }

    pub(crate) fn read(view: &dyn View, flow: JobKey) -> Result<Option<Self>, Error> {
        rows::read(view, &Self::key(flow))
    }

    pub(crate) fn has_done_folders(&self) -> bool {
        !self.done_folders.is_empty()
    }

    /// Returns the record of a flow that was found to be deleted at a time.
    pub(crate) fn deleted(self, time_ms: i64) -> Self {
        Self {
            deleted_at: Some(time_ms),
            ..self
        }
    }

    fn add_ancestors(&mut self, ancestors: impl Iterator<Item = (Uuid, u32)>) {
        for (id, last_epoch) in ancestors {
            match self.ancestors.iter_mut().find(|known| known.0 == id) {
                Some(known) => known.1 = known.1.max(last_epoch),
                None => self.ancestors.push((id, last_epoch)),
            }
        }
    }

    fn add_done_folder(&mut self, folder: String) {
        self.done_folders.retain(|known| *known != folder);
        self.done_folders.push(folder);
        let surplus = self.done_folders.len().saturating_sub(DONE_FOLDERS_MAX_COUNT);
        self.done_folders.drain(..surplus);
    }
}

/// Another flow, perhaps a deleted one, that is or was on the route of this flow.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Relative {
    pub(crate) key: JobKey,
    /// Its last epoch on the route.
    pub(crate) last_epoch: u32,
}

/// Returns the other flows that are or were on a route.
fn relatives_on(view: &dyn View, flow: JobKey, route: Option<JobId>) -> Result<Vec<Relative>, Error> {
    let Some((first, end)) = route.map(|JobId(id)| rows_of(JobKey { id, ..flow }, RELATIVE_ROW)) else {
        return Ok(Vec::new());
    };
    let mut relatives = Vec::new();
    view.scan(&first, &end, &mut |key, value| {
        let other = JobId::in_key(key).filter(|id| id.0 != flow.id);
        relatives.extend(other.map(|JobId(id)| Relative {
            key: JobKey { id, ..flow },
            last_epoch: rows::decode(value).unwrap_or(u32::MAX),
        }));
        ControlFlow::Continue(())
    })?;
    Ok(relatives)
}

/// Memory of a flow with one revision of its settings.
pub(crate) struct Memory {
    flow: JobKey,
    /// Record with which this revision has begun.
    pub(crate) record: FlowRecord,
    /// [`FlowRecord::begins_at`], which a search ends.
    begins_at: Mutex<Option<i64>>,
    /// True if the flow has stored no record yet.
    pub(crate) is_first: bool,
    /// False if the flow takes all files, whatever others have done.
    inherits: bool,
    /// Number of joins at which the flow had no relatives.
    alone_at: Mutex<Option<u64>>,
}

impl Memory {
    /// Reads the record of a flow, and adapts it to the present settings. Stores nothing.
    ///
    /// `is_managed` is true for the flow of a configuration.
    pub(crate) fn open(
        (view, registry): (&dyn View, &Registry),
        (resource, plan): (&Resource, &FlowPlan),
        route: Option<JobId>,
        is_managed: bool,
    ) -> Result<Self, Error> {
        let (flow, from) = (JobKey::of(resource), plan.home.to_string());
        let stored = FlowRecord::read(view, flow)?;
        let (is_first, mut record) = (stored.is_none(), stored.unwrap_or_default());
        let inherits = plan.settings.start_with != StartWith::All;
        if route.is_some() && record.route != route {
            let former = relatives_on(view, flow, record.route.filter(|_| inherits))?.into_iter();
            let deleted = former.filter(|other| registry.resource(flow.association, other.key.id).is_none());
            record.add_ancestors(deleted.map(|other| (other.key.id, other.last_epoch)));
            record.epoch += u32::from(record.route.is_some());
            record.route = route;
        }
        record.to = plan.to.to_string();
        let starts_with_new = plan.settings.start_with == StartWith::New;
        let follows_move = || {
            Ok::<_, Error>(
                !plan.is_fetching()
                    && SourceDirectory::read(view, flow)?.is_followed_by(view, flow, &plan.home)?,
            )
        };
        if !starts_with_new {
            record.begins_at = None;
        } else if is_first {
            record.begins_at = Some(resource.created_at);
        } else if !record.starts_with_new || (record.from != from && !follows_move()?) {
            record.begins_at = Some(clock::now_ms());
        }
        // A restore of the registry may have brought a deleted flow back.
        (record.starts_with_new, record.from, record.deleted_at) = (starts_with_new, from, None);
        let mut memory = Self {
            flow,
            begins_at: Mutex::default(),
            record,
            is_first,
            inherits,
            alone_at: Mutex::default(),
        };
        let mut inherits_loss = false;
        for relative in memory.relatives(view)? {
            let theirs = FlowRecord::read(view, relative.key)?.unwrap_or_default();
            inherits_loss |= theirs.is_lost && is_first && !starts_with_new;
            // A renamed configuration still owes the files that have waited.
            if is_first
                && starts_with_new
                && is_managed
                && theirs.starts_with_new
                && theirs.from == memory.record.from
                && theirs.deleted_at.is_none()
            {
                memory.record.begins_at = theirs
                    .began_at
                    .or(memory.record.begins_at)
                    .min(memory.record.begins_at);
            }
            if theirs.route == memory.record.route {
                let others = theirs.ancestors.into_iter().filter(|(id, _)| *id != flow.id);
                memory.record.add_ancestors(others);
            }
            for folder in theirs.done_folders {
                if !memory.record.done_folders.contains(&folder) {
                    memory.record.add_done_folder(folder);
                }
            }
        }
        if let Some(done) = plan.done.as_ref().filter(|_| plan.is_fetching()) {
            memory.record.add_done_folder(done.to_string());
        }
        let ancestors = &mut memory.record.ancestors;
        ancestors.retain(|(id, _)| !matches!(FlowRecord::read(view, JobKey { id: *id, ..flow }), Ok(None)));
        ancestors.drain(..ancestors.len().saturating_sub(ANCESTORS_MAX_COUNT));
        memory.record.began_at = memory.record.begins_at.or(memory.record.began_at);
        *memory.begins_at.get_mut() = memory.record.begins_at;
        memory.record.is_lost = inherits_loss || crate::is_stopped_by_loss(resource);
        Ok(memory)
    }

    fn route_key(&self) -> Option<JobKey> {
        self.record.route.map(|route| JobKey {
            id: route.0,
            ..self.flow
        })
    }

    /// Returns the rows that differ from the stored ones. They must be stored before the flow takes a file.
    pub(crate) fn changed_rows(&self, view: &dyn View) -> Result<Vec<RowChange>, Error> {
        let mut changed = Vec::new();
        if FlowRecord::read(view, self.flow)?.as_ref() != Some(&self.record) {
            changed.push((FlowRecord::key(self.flow), Some(rows::encode(&self.record)?)));
        }
        if let Some(key) = self
            .route_key()
            .map(|route| JobId(self.flow.id).row(route, RELATIVE_ROW))
            && rows::read(view, &key)? != Some(self.record.epoch)
        {
            changed.push((key, Some(rows::encode(&self.record.epoch)?)));
        }
        Ok(changed)
    }

    /// Returns the time up to which files are old, while no search has stored that.
    pub(crate) fn begins_at(&self) -> Option<i64> {
        *self.begins_at.lock()
    }

    /// Returns the row that ends the search for old files. [`Self::note_begun`] follows its write.
    pub(crate) fn begun_row(&self) -> Result<RowChange, Error> {
        let record = FlowRecord {
            begins_at: None,
            ..self.record.clone()
        };
        Ok((FlowRecord::key(self.flow), Some(rows::encode(&record)?)))
    }

    pub(crate) fn note_begun(&self) {
        *self.begins_at.lock() = None;
    }

    /// Returns the relatives. They may change at any time.
    pub(crate) fn relatives(&self, view: &dyn View) -> Result<Vec<Relative>, Error> {
        if !self.inherits {
            return Ok(Vec::new());
        }
        let mut relatives = relatives_on(view, self.flow, self.record.route)?;
        relatives.extend(self.record.ancestors.iter().map(|&(id, last_epoch)| Relative {
            key: JobKey { id, ..self.flow },
            last_epoch,
        }));
        Ok(relatives)
    }

    /// Works like [`Self::relatives`], without a scan for each job of a flow that has none.
    ///
    /// `joins` must have been read before the view was taken.
    pub(crate) fn relatives_at(&self, view: &dyn View, joins: u64) -> Result<Vec<Relative>, Error> {
        if *self.alone_at.lock() == Some(joins) {
            return Ok(Vec::new());
        }
        let relatives = self.relatives(view)?;
        *self.alone_at.lock() = relatives.is_empty().then_some(joins);
        Ok(relatives)
    }

    /// Returns the flow's own row of a source that is at a path, unless the flow has to take it again.
    pub(crate) fn own(&self, view: &dyn View, id: JobId, path: &TreePath) -> Result<Option<Taken>, Error> {
        let counts = |taken: &Taken| taken.counts(path, self.record.starts_with_new);
        Ok(Taken::read(view, self.flow, id)?.filter(counts))
    }

    /// Returns the row that stores a finished source for this flow.
    pub(crate) fn row(&self, id: JobId, taken: Taken) -> RowChange {
        let taken = Taken {
            absent_since: 0,
            epoch: self.record.epoch,
            ..taken
        };
        (id.row(self.flow, TAKEN_ROW), Some(taken.encode()))
    }

    /// Returns true for a path in a remote directory below `from` that has ever received sources.
    pub(crate) fn is_in_done_folder(&self, from: &TreePath, path: &TreePath) -> bool {
        let mut folders = self
            .record
            .done_folders
            .iter()
            .map(|folder| TreePath::from_walk(folder));
        folders.any(|folder| path.starts_with(&folder) && !from.starts_with(&folder))
    }
}

impl Relative {
    /// Returns its row of a source at a path, if it has finished that source on the shared route.
    ///
    /// `id` is the one that the source has in the relative.
    pub(crate) fn taken(self, view: &dyn View, id: JobId, path: &TreePath) -> Result<Option<Taken>, Error> {
        let counts = |taken: &Taken| taken.epoch <= self.last_epoch && taken.counts(path, false);
        Ok(Taken::read(view, self.key, id)?.filter(counts))
    }
}

/// Returns the first row that one of the relatives has of a source.
///
/// `id_in` returns the ID of the source in a flow.
pub(crate) fn inherited(
    view: &dyn View,
    relatives: &[Relative],
    id_in: impl Fn(JobKey) -> JobId,
    path: &TreePath,
) -> Result<Option<Taken>, Error> {
    let mut rows = relatives.iter();
    let first = rows.find_map(|relative| relative.taken(view, id_in(relative.key), path).transpose());
    first.transpose()
}
