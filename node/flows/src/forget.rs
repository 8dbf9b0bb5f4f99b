//! Removes the memory of absent sources, and of flows that were deleted long ago.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use filegrid_base::error::Error;
use filegrid_base::trusted_clock;
use filegrid_common::calendar::DAY_MS;
use filegrid_jobs::{JobKey, rows};
use filegrid_store::{Consumer, held_ids};
use filegrid_tree::{AssociationId, Command, HeldFate, Id, Protocol, TreePath, View};

use crate::context::FlowContext;
use crate::failure::Interruption;
use crate::flow::Flow;
use crate::held;
use crate::job::{FlowJob, JOB_ROW, JobId, LOSS_ROW, TAKEN_ROW, rows_of};
use crate::limits::{ABANDONED_DOWNLOAD_MS, DELETED_MEMORY_MS, FORGET_AFTER_MS};
use crate::memory::{FlowRecord, RELATIVE_ROW, RowChange, Taken};
use crate::search::STEP_COUNT;

/// Returns the part of an ID by which a search notes that a source is present.
pub(crate) fn short(id: JobId) -> u64 {
    id.0.as_u64_pair().0
}

impl Flow<'_> {
    /// Returns true if a source that a search has not seen may still be where the flow has left it.
    fn may_be_out_of_sight(&self, view: &dyn View, id: JobId, taken: &Taken) -> Result<bool, Interruption> {
        if taken.path.is_empty() {
            return Ok(false);
        }
        let path = TreePath::from_walk(&taken.path);
        Ok(if self.plan.is_fetching() {
            !self.lists(&path.parent().unwrap_or_default())
        } else {
            let file = self.file(view, &path)?;
            file.is_some_and(|file| JobId::of_version(self.key, file.version) == id)
        })
    }

    /// Notes which taken files are absent, and forgets those that were for long. `present` is sorted.
    pub(crate) async fn forget_absent(
        &self,
        present: &[u64],
        pace: &impl AsyncFn(),
    ) -> Result<(), Interruption> {
        // A local source may come back from the bin.
        let bin_days = if self.plan.is_fetching() {
            0
        } else {
            self.bin_days()
        };
        let (now, keep_ms) = (trusted_clock::now(), FORGET_AFTER_MS + bin_days * DAY_MS);
        let revise = |view: &dyn View, key: &[u8], value: &[u8]| {
            let (Some(id), taken) = (JobId::in_key(key), Taken::decode(value)) else {
                return Ok(None);
            };
            let is_present =
                present.binary_search(&short(id)).is_ok() || self.may_be_out_of_sight(view, id, &taken)?;
            let since = match (is_present, taken.absent_since) {
                (true, 0) => return Ok(None),
                (true, _) => Some(0),
                (false, 0) => Some(now.latest_ms()),
                (false, since) if now.earliest_ms() - since < keep_ms => return Ok(None),
                (false, _) => None,
            };
            let value = since.map(|absent_since| {
                Taken {
                    absent_since,
                    ..taken
                }
                .encode()
            });
            Ok(Some((key.to_vec(), value)))
        };
        self.revise_rows(TAKEN_ROW, revise, pace).await
    }

    /// Reads all rows of a kind in steps, and stores the change that `revise` returns for each.
    pub(crate) async fn revise_rows(
        &self,
        kind: u8,
        revise: impl Fn(&dyn View, &[u8], &[u8]) -> Result<Option<RowChange>, Interruption>,
        pace: &impl AsyncFn(),
    ) -> Result<(), Interruption> {
        let (first, end) = rows_of(self.key, kind);
        let mut next = Some(first);
        while let Some(from) = next.take() {
            let (view, mut found, mut changes) = (self.context.client.view(), Vec::new(), Vec::new());
            view.scan(&from, &end, &mut |key, value| {
                if found.len() == STEP_COUNT {
                    next = Some(key.to_vec());
                    return ControlFlow::Break(());
                }
                found.push((key.to_vec(), value.to_vec()));
                ControlFlow::Continue(())
            })?;
            for (key, value) in found {
                changes.extend(revise(view.as_ref(), &key, &value)?);
            }
            drop(view);
            if !changes.is_empty() {
                self.context.events.write(self.key.association, changes).await?;
            }
            pace().await;
        }
        Ok(())
    }
}

/// Removes the rows of deleted flows that nothing needs, and downloads that no job holds.
pub(crate) async fn clean(context: &FlowContext) -> Result<(), Error> {
    let owners = rows::stored_keys(context.client.view().as_ref(), Consumer::Flow)?;
    let owners: Vec<_> = owners
        .into_iter()
        .filter(|owner| !context.events.is_closed(owner.association))
        .collect();
    for group in owners.chunk_by(|one, two| one.association == two.association) {
        for owner in group {
            move_content_to_bin(context, *owner).await?;
            clean_owner(context, *owner).await?;
        }
        if let Some(first) = group.first() {
            release_orphans(context, first.association).await?;
        }
    }
    Ok(())
}

/// Puts the content that a deleted flow holds into the bin, where a person can find it.
async fn move_content_to_bin(context: &FlowContext, flow: JobKey) -> Result<(), Error> {
    let (client, association) = (&context.client, flow.association);
    let is_due = |at: i64| trusted_clock::now().earliest_ms() - at >= ABANDONED_DOWNLOAD_MS;
    let record = FlowRecord::read(client.view().as_ref(), flow)?;
    let Some(record) = record.filter(|record| record.deleted_at.is_some_and(is_due)) else {
        return Ok(());
    };
    let limits = context.registrar.registry().user_limits(association, None);
    if context
        .registrar
        .current()
        .association_state(association)
        .is_none()
    {
        return Ok(());
    }
    if limits.bin.days == 0 {
        return held::release_all(context, flow, &|_| HeldFate::Removed).await;
    }
    held::release_all(context, flow, &|_| HeldFate::Bin).await?;
    for job in jobs_of(client.view().as_ref(), flow)? {
        if let Some(id) = job.remote().received_as.map(Id::from)
            && let Some(row) = client.held(association, id)?
            && let Some(bytes) = client.read_held(association, &row, 0..row.size).await?
        {
            let staged = client.store_content(association, row.size, bytes).await?;
            let command = Command::KeepUnconfirmed {
                path: TreePath::from_walk(&format!("{}/{}", record.to, job.path)),
                content: staged.content.clone(),
                base: None,
            };
            client
                .commit_with(association, Protocol::Api.into(), command, staged)
                .await?;
            client.release(association, id).await?;
            tracing::info!(%association, flow = %flow.id, "moved the download of a deleted flow to the bin");
        }
    }
    Ok(())
}

fn jobs_of(view: &dyn View, flow: JobKey) -> Result<Vec<FlowJob>, Error> {
    let ((first, end), mut jobs) = (rows_of(flow, JOB_ROW), Vec::new());
    view.scan(&first, &end, &mut |_, value| {
        jobs.push(rows::decode(value));
        ControlFlow::Continue(())
    })?;
    jobs.into_iter().collect()
}

/// Cleans the rows below the ID of a flow or a route.
async fn clean_owner(context: &FlowContext, owner: JobKey) -> Result<(), Error> {
    let (registry, view) = (context.registrar.current(), context.client.view());
    if registry.resource(owner.association, owner.id).is_some() {
        return Ok(());
    }
    let keys_of = |kind, max| {
        let (first, end) = rows_of(owner, kind);
        rows::keys_between(view.as_ref(), &first, &end, max)
    };
    let has_association = registry.association_state(owner.association).is_some();
    let (relatives, mut changes) = (keys_of(RELATIVE_ROW, usize::MAX)?, Vec::new());
    let is_kept = match FlowRecord::read(view.as_ref(), owner)? {
        _ if !has_association => false,
        None => !relatives.is_empty(),
        Some(record) => {
            let now = trusted_clock::now();
            let is_recent = record
                .deleted_at
                .is_none_or(|at| now.earliest_ms() - at < DELETED_MEMORY_MS);
            let has_memory = record.is_lost
                || !keys_of(LOSS_ROW, 1)?.is_empty()
                || !keys_of(TAKEN_ROW, 1)?.is_empty()
                || !keys_of(JOB_ROW, 1)?.is_empty()
                || !held::versions_after(view.as_ref(), owner, "")?.is_empty();
            // A flow that has just been deleted may still be ending its jobs.
            let is_fresh = record.deleted_at.is_none();
            let is_kept = is_fresh || (is_recent && (has_memory || record.has_done_folders()));
            if is_fresh {
                changes.push((
                    FlowRecord::key(owner),
                    Some(rows::encode(&record.deleted(now.latest_ms()))?),
                ));
            }
            is_kept
        }
    };
    for key in relatives {
        let id = JobId::in_key(&key).map(|id| id.0).unwrap_or_default();
        if FlowRecord::read(view.as_ref(), JobKey { id, ..owner })?.is_none() {
            changes.push((key, None));
        }
    }
    drop((registry, view));
    if !is_kept {
        rows::remove_rows(&context.events, Consumer::Flow, owner).await?;
    } else if !changes.is_empty() {
        context.events.write(owner.association, changes).await?;
    }
    Ok(())
}

/// Releases downloads whose job has ended just before a crash, or was removed with its flow.
async fn release_orphans(context: &FlowContext, association: AssociationId) -> Result<(), Error> {
    // A job stores the ID before the content, so one snapshot shows each download with its job.
    let view = context.client.view();
    let mut orphans: BTreeSet<_> = held_ids(view.as_ref(), association)?.into_iter().collect();
    if orphans.is_empty() {
        return Ok(());
    }
    let present = rows::stored_keys(view.as_ref(), Consumer::Flow)?;
    let present = present.iter().filter(|owner| owner.association == association);
    for owner in present {
        for id in jobs_of(view.as_ref(), *owner)?
            .iter()
            .filter_map(|job| job.remote().received_as)
        {
            orphans.remove(&id.into());
        }
    }
    drop(view);
    for id in orphans {
        context.client.release(association, id).await?;
    }
    Ok(())
}
