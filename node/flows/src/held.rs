//! Replaced versions that a flow with `everyVersion` has still to deliver.
//!
//! # Layout
//!
//! The name of a [`HeldVersion`] has four parts with dots between them: the ID of its flow, the version of the change
//! that has replaced it, its own version, and the depth of `from` in its path. So names sort by flow and by time.

use filegrid_base::error::Error;
use filegrid_jobs::JobKey;
use filegrid_tree::{Command, HeldFate, HeldVersion, LeavingFile, Protocol, View};
use uuid::Uuid;

use crate::context::FlowContext;
use crate::flow::Flow;
use crate::job_source::Source;
use crate::memory::FlowRecord;
use crate::plan::FlowPlan;
use crate::search::Candidate;

/// Versions that are read or released in one step. Their rows may have many extents.
pub(crate) const HELD_STEP_COUNT: usize = 100;

/// Returns the name under which a flow holds a version.
pub(crate) fn name_of(flow: Uuid, plan: &FlowPlan, file: &LeavingFile<'_>) -> String {
    format!(
        "{flow}.{:016x}.{:016x}.{}",
        file.stamp.version,
        file.row.version,
        plan.from.depth()
    )
}

/// Returns the next versions of a flow after the one with a name.
pub(crate) fn versions_after(view: &dyn View, flow: JobKey, after: &str) -> Result<Vec<HeldVersion>, Error> {
    Ok(HeldVersion::list(
        view,
        flow.association,
        (&flow.id.to_string(), after),
        HELD_STEP_COUNT,
    )?)
}

/// Returns the path below `from` that a version had.
pub(crate) fn path_below(held: &HeldVersion) -> String {
    let depth = held.name.rsplit('.').next().and_then(|depth| depth.parse().ok());
    held.path
        .names()
        .skip(depth.unwrap_or(0))
        .flat_map(|name| ["/", name])
        .collect()
}

/// Releases all versions of a flow that cannot deliver them. `fate` receives the name of each.
pub(crate) async fn release_all(
    context: &FlowContext,
    flow: JobKey,
    fate: &dyn Fn(&str) -> HeldFate,
) -> Result<(), Error> {
    let mut after = String::new();
    loop {
        let versions = versions_after(context.client.view().as_ref(), flow, &after)?;
        let Some(last) = versions.last() else {
            return Ok(());
        };
        after.clone_from(&last.name);
        let release = |HeldVersion { name, .. }| Command::Release {
            fate: fate(&name),
            name,
        };
        let command = Command::All(versions.into_iter().map(release).collect());
        context
            .client
            .commit(flow.association, Protocol::Api.into(), command)
            .await?;
    }
}

impl Flow<'_> {
    pub(crate) fn held_candidate(&self, held: HeldVersion) -> Candidate {
        let mut candidate = self.local_candidate(&path_below(&held), &held.row);
        if let Source::Local(local) = &mut candidate.job.source {
            local.held_as = Some(held.name);
        }
        candidate
    }

    /// Returns the place of a held version that nobody has to deliver, but that a person may miss.
    pub(crate) fn discarded(&self) -> HeldFate {
        if self.bin_days() > 0 {
            HeldFate::Bin
        } else {
            HeldFate::Removed
        }
    }

    /// Takes over the versions of deleted equal flows.
    ///
    /// Only a new flow may do that. Any other may have delivered their successors.
    pub(crate) async fn adopt_versions(&self) -> Result<(), Error> {
        let (view, own) = (self.context.client.view(), &self.memory.record);
        for relative in self.memory.relatives(view.as_ref())? {
            let is_equal = |theirs: FlowRecord| theirs.from == own.from && theirs.route == own.route;
            if !self.exists(relative.key)
                && FlowRecord::read(view.as_ref(), relative.key)?.is_some_and(is_equal)
            {
                let [from, to] = [relative.key, self.key].map(|flow| flow.id.to_string());
                release_all(self.context, relative.key, &|name| {
                    HeldFate::Held(name.replacen(&from, &to, 1))
                })
                .await?;
            }
        }
        Ok(())
    }
}
