//! Follows the directory of a local flow when someone moves it, so that it keeps its debts.
//!
//! The flow then counts and keeps the files at the new place, but takes none until a person gives it that path. A
//! missing directory alone is no fault: the first upload may create it, and senders remove empty directories.
//!
//! # Layout
//!
//! After the key of the flow:
//!
//! - `d`: [`SourceDirectory`] as JSON.
//! - `m`: path of the directory as JSON, while that is missing because of a move.

use filegrid_auth::CreatedObject;
use filegrid_base::error::Error;
use filegrid_common::registry::{Registry, Resource, Right};
use filegrid_jobs::{JobKey, rows};
use filegrid_store::{Consumer, StoredEvent, path_of_directory};
use filegrid_tree::{EventKind, Id, Row, TreePath, View, lookup};
use serde::{Deserialize, Serialize};

use crate::flow::Flow;
use crate::job::{DIRECTORY_ROW, MOVED_ROW};
use crate::memory::RowChange;
use crate::plan::FlowPlan;

/// Directories that a flow remembers at its path. A sender may create a new one after each move.
const DIRECTORIES_MAX_COUNT: usize = 8;

/// The directories that a flow has seen at its source path.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SourceDirectory {
    path: String,
    /// Their IDs, the latest one last.
    ids: Vec<[u8; 16]>,
}

fn directory_at(view: &dyn View, flow: JobKey, path: &TreePath) -> Result<Option<[u8; 16]>, Error> {
    Ok(match lookup(view, flow.association, path)? {
        Some(Row::Dir(row)) => Some(row.id.0),
        Some(Row::File(_)) | None => None,
    })
}

/// Returns the plan of a flow, with the present path of its source directory.
pub(crate) fn present_plan(view: &dyn View, registry: &Registry, flow: &Resource) -> Result<FlowPlan, Error> {
    let (key, mut plan) = (JobKey::of(flow), FlowPlan::of(flow)?);
    if let Some(path) = SourceDirectory::read(view, key)?.moved_to((view, registry), flow, &plan)? {
        plan.follow(path);
    }
    Ok(plan)
}

impl SourceDirectory {
    pub(crate) fn read(view: &dyn View, flow: JobKey) -> Result<Self, Error> {
        Ok(rows::read(view, &flow.row(Consumer::Flow, &[DIRECTORY_ROW]))?.unwrap_or_default())
    }

    /// Returns the path to which the missing source directory was moved, if the owner may list it there.
    fn moved_to(
        &self,
        (view, registry): (&dyn View, &Registry),
        flow: &Resource,
        plan: &FlowPlan,
    ) -> Result<Option<TreePath>, Error> {
        let may_follow = |path: &TreePath| {
            path.starts_with(&plan.root)
                && CreatedObject::from(flow).may_use(registry, path.as_str(), Right::List)
        };
        match self
            .ids
            .last()
            .filter(|_| !plan.is_fetching() && self.path == plan.home.as_str())
        {
            Some(id) if directory_at(view, JobKey::of(flow), &plan.home)?.is_none() => {
                Ok(path_of_directory(view, Id(*id))?.filter(may_follow))
            }
            Some(_) | None => Ok(None),
        }
    }

    /// Returns true if a new source path follows the directory, or is a failed try to do so.
    pub(crate) fn is_followed_by(
        &self,
        view: &dyn View,
        flow: JobKey,
        path: &TreePath,
    ) -> Result<bool, Error> {
        Ok(match directory_at(view, flow, path)? {
            Some(id) => self.ids.contains(&id),
            None => directory_at(view, flow, &TreePath::from_walk(&self.path))?.is_none(),
        })
    }

    fn note(&mut self, path: &TreePath, id: [u8; 16]) {
        let is_same = std::mem::replace(&mut self.path, path.to_string()) == path.as_str();
        self.ids.retain(|known| is_same && *known != id);
        self.ids.push(id);
        self.ids
            .drain(..self.ids.len().saturating_sub(DIRECTORIES_MAX_COUNT));
    }
}

/// State of the source directory of a running flow.
pub(crate) struct MovedSource<'a> {
    flow: &'a Flow<'a>,
    directory: SourceDirectory,
    /// True if the directory was moved, and was missing at the last [`Self::check`].
    pub(crate) is_moved: bool,
    /// True if the directory is not where the plan of the flow has it, so that the flow must start again.
    pub(crate) needs_restart: bool,
    pub(crate) needs_check: bool,
    /// `directory` and `is_moved` as the rows have them.
    stored: (SourceDirectory, bool),
}

impl<'a> MovedSource<'a> {
    pub(crate) fn open(flow: &'a Flow<'a>, view: &dyn View) -> Result<Self, Error> {
        let path: Option<String> = rows::read(view, &flow.key.row(Consumer::Flow, &[MOVED_ROW]))?;
        let directory = SourceDirectory::read(view, flow.key)?;
        Ok(Self {
            flow,
            stored: (directory.clone(), path.is_some()),
            directory,
            is_moved: !flow.plan.is_fetching() && path.as_deref() == Some(flow.plan.home.as_str()),
            needs_restart: false,
            needs_check: true,
        })
    }

    /// Notes the event of a directory.
    pub(crate) fn note(&mut self, view: &dyn View, event: &StoredEvent) -> Result<(), Error> {
        let (flow, from) = (
            self.flow,
            event
                .from
                .as_deref()
                .filter(|_| event.kind == EventKind::DirectoryMoved),
        );
        self.needs_check = true;
        // The directory may have come and gone between two checks.
        if let Some(rest) = from.and_then(|from| flow.plan.home.strip_prefix(&TreePath::from_walk(from))) {
            self.is_moved = true;
            if let Some(id) = directory_at(view, flow.key, &TreePath::from_walk(&event.path).join(&rest))? {
                self.directory.note(&flow.plan.home, id);
            }
        }
        Ok(())
    }

    /// Looks where the directory is. Returns the changes of the rows that outlast a restart.
    pub(crate) fn check(&mut self) -> Result<Vec<RowChange>, Error> {
        let (flow, plan) = (self.flow, &self.flow.plan);
        if !std::mem::take(&mut self.needs_check) || plan.is_fetching() {
            return Ok(Vec::new());
        }
        let view = flow.context.client.view();
        let registry = flow.context.registrar.current();
        let moved_to = self
            .directory
            .moved_to((view.as_ref(), &registry), flow.resource, plan)?;
        self.needs_restart = *moved_to.as_ref().unwrap_or(&plan.home) != plan.from;
        self.is_moved |= moved_to.is_some();
        if let Some(id) = directory_at(view.as_ref(), flow.key, &plan.home)? {
            self.directory.note(&plan.home, id);
            self.is_moved = false;
        }
        let present = (self.directory.clone(), self.is_moved);
        if std::mem::replace(&mut self.stored, present) == self.stored {
            return Ok(Vec::new());
        }
        let path = self.is_moved.then(|| rows::encode(&plan.home.as_str()));
        Ok(vec![
            (
                flow.key.row(Consumer::Flow, &[DIRECTORY_ROW]),
                Some(rows::encode(&self.directory)?),
            ),
            (flow.key.row(Consumer::Flow, &[MOVED_ROW]), path.transpose()?),
        ])
    }
}
