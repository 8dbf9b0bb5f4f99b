//! Keeps or reports a version that a flow owes, when a change is about to replace or delete it.
//!
//! The committer asks within that change. So the answer does not depend on whether the flow runs, or has seen the
//! version, and a file that nobody replaces costs no row.
//!
//! A row for each finished upload would double the commits of small jobs, and would come too late for two uploads in
//! quick succession.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use filegrid_auth::RegistryCache;
use filegrid_base::error::Error;
use filegrid_common::registry::{Registry, Resource, ResourceKind};
use filegrid_files::Senders;
use filegrid_jobs::JobKey;
use filegrid_store::Claimant;
use filegrid_tree::{AssociationId, Claim, Leaving, LeavingFile, Row, TreePath, View, lookup};
use parking_lot::{Mutex, RwLock};

use crate::announcement::{Announcement, was_announced};
use crate::context::FlowContext;
use crate::held;
use crate::job::{JOB_ROW, JobId, written_at};
use crate::memory::{Memory, RowChange, Taken, inherited};
use crate::moved_source::present_plan;
use crate::plan::FlowPlan;
use crate::rewrites::Rewrites;
use crate::route::route_of;
use crate::superseded::Superseded;

/// Claims of all flows of a node.
pub(crate) struct Claims {
    registry: Arc<RegistryCache>,
    senders: Arc<Senders>,
    /// Plans with the revisions of their flows.
    plans: RwLock<BTreeMap<JobKey, (u64, Arc<FlowPlan>)>>,
    rewrites: Mutex<Rewrites>,
}

/// Place of a replaced version that a flow owes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Keeping {
    Held,
    Bin,
}

impl Claims {
    pub(crate) fn new(context: &FlowContext) -> Self {
        Self {
            registry: Arc::clone(context.registrar.registry()),
            senders: Arc::clone(&context.senders),
            plans: RwLock::default(),
            rewrites: Mutex::default(),
        }
    }

    /// Notes that the directory of a flow may have moved.
    pub(crate) fn forget_plan(&self, flow: JobKey) {
        self.plans.write().remove(&flow);
    }

    /// Forgets the plans of deleted flows.
    pub(crate) fn clean(&self) {
        let registry = self.registry.current();
        self.plans
            .write()
            .retain(|flow, _| registry.resource(flow.association, flow.id).is_some());
    }

    fn plan(&self, view: &dyn View, flow: &Resource, path: &TreePath) -> Option<Arc<FlowPlan>> {
        let key = JobKey::of(flow);
        let is_back = |plan: &FlowPlan| plan.from != plan.home && path.starts_with(&plan.home);
        if let Some((revision, plan)) = self.plans.read().get(&key)
            && *revision == flow.revision
            && !is_back(plan)
        {
            return Some(Arc::clone(plan));
        }
        let mut plans = self.plans.write();
        let plan = Arc::new(
            present_plan(view, &self.registry.current(), flow)
                .or_else(|_| FlowPlan::of(flow))
                .ok()?,
        );
        plans.insert(key, (flow.revision, Arc::clone(&plan)));
        Some(plan)
    }

    fn is_settled(&self, association: AssociationId, plan: &FlowPlan, file: &LeavingFile<'_>) -> bool {
        let age_ms = (file.stamp.now_ms - written_at(file.row)).max(0);
        let age = Duration::from_millis(age_ms.unsigned_abs());
        plan.settings.settle_seconds == 0
            || (age_ms >= plan.local_settle_ms()
                && self.senders.has_finished(association, file.path, file.row, age))
    }

    /// Decides for one flow about a version with a path below `from`, and adds the row of its marker.
    fn judge(
        &self,
        (view, registry): (&dyn View, &Registry),
        (flow, plan): (&Resource, &FlowPlan),
        (below, file): (&str, &LeavingFile<'_>),
        rows: &mut Vec<RowChange>,
    ) -> Result<Option<Keeping>, Error> {
        let (key, row) = (JobKey::of(flow), file.row);
        let has_begun = view.get(
            &JobId::of_version(key, row.version).row(key, JOB_ROW),
            &mut |_| {},
        )?;
        if !has_begun && is_taken((view, registry), (flow, plan), file)? {
            return Ok(None);
        }
        let mut is_finished = has_begun || self.is_settled(key.association, plan, file);
        match Announcement::find(view, (key, plan), (below, row.version))? {
            Some(marker) if marker.counts(view)? => {
                // A sender that begins anew after its marker has finished, however short its pause was.
                is_finished |= marker.is_newer && row.size > 0 && file.way != Leaving::Continued;
                rows.extend(marker.use_up(view)?.into_iter().filter(|_| is_finished));
            }
            // Whoever has deleted its marker may have withdrawn it, or may have prepared the next upload.
            _ if plan.source_marker.is_some() && !has_begun => {
                return Ok(
                    was_announced(view, key, JobId::of_version(key, row.version))?.then_some(Keeping::Bin)
                );
            }
            Some(_) | None => {}
        }
        Ok(match (is_finished, plan.settings.every_version) {
            (true, true) => Some(Keeping::Held),
            // A hasty sender's version may be whole or a piece, so a person has to look at it.
            (true, false) | (false, true) => Some(Keeping::Bin),
            (false, false) => None,
        })
    }
}

/// Returns true if a flow or an equal one has finished with a version, or leaves it alone as old.
fn is_taken(
    (view, registry): (&dyn View, &Registry),
    (flow, plan): (&Resource, &FlowPlan),
    file: &LeavingFile<'_>,
) -> Result<bool, Error> {
    let (key, id_in) = (JobKey::of(flow), |flow| JobId::of_version(flow, file.row.version));
    // This is the usual answer, and needs only one row.
    if Taken::read(view, key, id_in(key))?.is_some_and(|taken| taken.counts(file.path, false)) {
        return Ok(true);
    }
    let route = route_of(registry, flow, &plan.settings);
    let memory = Memory::open((view, registry), (flow, plan), route, true)?;
    Ok(memory.own(view, id_in(key), file.path)?.is_some()
        || memory.begins_at().is_some_and(|at| written_at(file.row) <= at)
        || inherited(view, &memory.relatives(view)?, id_in, file.path)?.is_some())
}

/// Returns the rows that note which versions a marker has announced, when it leaves its path.
fn marker_rows(
    view: &dyn View,
    flow @ (key, plan): (JobKey, &FlowPlan),
    marker: &TreePath,
) -> Result<Vec<RowChange>, Error> {
    let mut rows = Vec::new();
    for below in plan.announced_by((view, key.association), marker)? {
        if let Some(Row::File(file)) = lookup(view, key.association, &plan.source_path(&below))?
            && let Some(marker) = Announcement::find(view, flow, (&below, file.version))?
        {
            rows.extend(marker.use_up(view)?);
        }
    }
    Ok(rows)
}

impl Claimant for Claims {
    fn claim(
        &self,
        view: &dyn View,
        association: AssociationId,
        file: LeavingFile<'_>,
        has_room: bool,
    ) -> (Claim, Vec<RowChange>) {
        let (registry, mut claim, mut rows) = (self.registry.current(), Claim::default(), Vec::new());
        let is_replaced = file.way == Leaving::Replaced;
        let is_deleted = file.is_deleted_early();
        for flow in registry.resources_of(association, ResourceKind::Flow) {
            let is_concerned = |plan: &Arc<FlowPlan>| {
                !plan.is_fetching() && (is_replaced || is_deleted || plan.source_marker.is_some())
            };
            let Some(plan) = self.plan(view, flow, file.path).filter(is_concerned) else {
                continue;
            };
            rows.extend(marker_rows(view, (JobKey::of(flow), &plan), file.path).unwrap_or_default());
            let below = file
                .path
                .strip_prefix(&plan.from)
                .filter(|below| !below.is_root());
            let Some(below) = below.filter(|below| plan.takes(below.as_str(), file.row.is_placeholder()))
            else {
                continue;
            };
            let judged = self.judge(
                (view, &registry),
                (flow, &plan),
                (below.as_str(), &file),
                &mut rows,
            );
            // A flow whose rows cannot be read may owe the version, and must not stop uploads.
            let keeping = judged.unwrap_or(Some(Keeping::Bin));
            match keeping.filter(|_| is_replaced || is_deleted) {
                Some(Keeping::Held) if is_replaced => {
                    claim.held_as.push(held::name_of(flow.id, &plan, &file))
                }
                Some(_) if file.row.size > 0 => {
                    let keeps_all = if is_replaced {
                        file.stamp.bin.keeps_replaced
                    } else {
                        file.stamp.bin.keeps_deleted
                    };
                    let may_stay =
                        is_replaced && has_room && self.registry.user_limits(association, None).bin.days > 0;
                    claim.spare =
                        (may_stay && !keeps_all).then(|| self.rewrites.lock().spare(association, &file));
                    claim.is_withdrawn = is_deleted;
                    let note = Superseded {
                        path: below.to_string(),
                        size: file.row.size,
                        is_in_bin: may_stay || keeps_all,
                        is_deleted,
                    };
                    rows.push(note.row(JobKey::of(flow), file.row.version));
                }
                Some(_) | None => {}
            }
        }
        (claim, rows)
    }
}
