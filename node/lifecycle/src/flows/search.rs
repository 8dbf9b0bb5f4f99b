//! Finds the files that a flow has not taken yet, and forgets those that are long gone.

use std::collections::{BinaryHeap, HashMap, HashSet};
use std::ops::ControlFlow;

use filegrid_base::clock;
use filegrid_base::trusted_clock;
use filegrid_common::calendar::DAY_MS;
use filegrid_jobs::TimeSlice;
use filegrid_store::StoreError;
use filegrid_targets::PartnerFile;
use filegrid_tree::{TreePath, View, walk};
use uuid::Uuid;

use super::failure::Interruption;
use super::flow::Flow;
use super::job::{FlowJob, JobId, TAKEN_ROW, rows_of};
use super::limits::{FORGET_AFTER_MS, LISTING_MAX_COUNT};
use super::plan::remote_path;

/// Entries or rows that are read without yielding the thread.
const STEP_COUNT: usize = 500;
/// Local files up to which a search notes which are present, with 8 bytes each.
const PRESENT_MAX_COUNT: usize = 4_000_000;

/// A file that has no ended job.
#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) id: JobId,
    pub(super) job: FlowJob,
    /// True for a remote file that may still grow.
    pub(super) must_settle: bool,
}

/// Files that a search has found, in the order of their arrival.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) candidates: Vec<Candidate>,
    /// True if there are more new files than were wanted.
    pub(super) has_more: bool,
}

/// One search of a flow's directory.
pub(super) struct Search<'a> {
    pub(super) flow: &'a Flow<'a>,
    pub(super) slice: TimeSlice,
    /// Unfinished jobs. Their local sources are returned in any case.
    pub(super) known: HashSet<JobId>,
    /// Number of new local files that are wanted.
    pub(super) max_count: usize,
    /// False leaves the rows as they are.
    pub(super) forgets: bool,
}

fn short(id: JobId) -> u64 {
    id.0.as_u64_pair().0
}

impl Flow<'_> {
    fn was_taken(&self, view: &dyn View, id: JobId) -> Result<bool, StoreError> {
        Ok(view.get(&id.row(self.key, TAKEN_ROW), &mut |_| {})?)
    }

    /// Returns the local file at a path below `from`, if the flow has to take it.
    pub(super) fn candidate(&self, view: &dyn View, below: &str) -> Result<Option<Candidate>, Interruption> {
        let path = self.plan.source_path(below);
        let Some(file) = self
            .file(view, &path)?
            .filter(|file| self.plan.takes(below, file.is_placeholder()))
        else {
            return Ok(None);
        };
        let id = JobId::of_version(self.key, file.version);
        let marker = self.plan.marker_of(&path).map(|marker| self.file(view, &marker));
        if matches!(marker.transpose()?, Some(None)) || self.was_taken(view, id)? {
            return Ok(None);
        }
        let job = FlowJob {
            path: below.to_owned(),
            version: file.version,
            size: file.size,
            created_at: clock::now_ms(),
            ..FlowJob::default()
        };
        Ok(Some(Candidate {
            id,
            job,
            must_settle: false,
        }))
    }
}

impl Search<'_> {
    pub(super) async fn run(self) -> Result<Findings, Interruption> {
        let mut present = Vec::new();
        let found = match self.flow.plan.settings.from.target {
            Some(target) => self.list(target, &mut present).await?,
            None => self.walk(&mut present).await?,
        };
        if self.forgets && present.len() < PRESENT_MAX_COUNT {
            present.sort_unstable();
            self.forget_absent(&present).await?;
        }
        Ok(found)
    }

    /// Searches the local directory. One snapshot serves all of it, so that no renamed file is missed.
    async fn walk(&self, present: &mut Vec<u64>) -> Result<Findings, Interruption> {
        let (flow, from) = (self.flow, &self.flow.plan.from);
        let view = flow.context.client.view();
        let top_bytes = from.as_str().trim_end_matches('/').len();
        let (mut found, mut oldest, mut after) = (Findings::default(), BinaryHeap::new(), None);
        loop {
            let (mut files, mut count) = (Vec::new(), 0);
            walk(
                view.as_ref(),
                flow.key.association,
                from,
                after.take().as_ref(),
                &mut |path, row| {
                    let below = path.get(top_bytes..).filter(|below| !below.is_empty());
                    files.extend(
                        below
                            .zip(row.version())
                            .map(|(below, version)| (below.to_owned(), version)),
                    );
                    count += 1;
                    if row.is_dir() && !flow.plan.searches(&TreePath::from_walk(path)) {
                        // Continues after the last name that the directory can have.
                        after = Some(TreePath::from_walk(&format!("{path}/{}", char::MAX)));
                        return ControlFlow::Break(());
                    }
                    if count < STEP_COUNT {
                        return ControlFlow::Continue(());
                    }
                    after = Some(TreePath::from_walk(path));
                    ControlFlow::Break(())
                },
            )?;
            for (below, version) in files {
                let id = JobId::of_version(flow.key, version);
                present.extend((self.forgets && present.len() < PRESENT_MAX_COUNT).then(|| short(id)));
                if self.known.contains(&id) {
                    found.candidates.extend(flow.candidate(view.as_ref(), &below)?);
                } else if flow.plan.takes(&below, false)
                    && !flow.was_taken(view.as_ref(), id)?
                    && flow.candidate(view.as_ref(), &below)?.is_some()
                {
                    oldest.push((version, below));
                    found.has_more |= oldest.len() > self.max_count && oldest.pop().is_some();
                }
            }
            self.slice.renew().await;
            if after.is_none() {
                break;
            }
        }
        for (_, below) in oldest.into_sorted_vec() {
            found.candidates.extend(flow.candidate(view.as_ref(), &below)?);
            self.slice.renew().await;
        }
        Ok(found)
    }

    /// Lists the remote directory, and returns all its new files.
    async fn list(&self, target: Uuid, present: &mut Vec<u64>) -> Result<Findings, Interruption> {
        let (flow, plan) = (self.flow, &self.flow.plan);
        let partner = flow.partner(target)?;
        let done = plan.done.as_ref().and_then(|done| done.strip_prefix(&plan.from));
        let listing = partner
            .list(
                remote_path(&plan.from),
                done.as_ref().map(remote_path),
                LISTING_MAX_COUNT,
            )
            .await?;
        let (view, now_ms) = (flow.context.client.view(), clock::now_ms());
        let files: HashMap<&str, &PartnerFile> = listing
            .files
            .iter()
            .map(|(path, file)| (path.as_str(), file))
            .collect();
        let no_file = PartnerFile::default();
        let invalid = listing.invalid_names.iter().map(|name| (name, &no_file, true));
        let mut found = Vec::new();
        for (name, file, is_invalid) in listing
            .files
            .iter()
            .map(|(path, file)| (path, file, false))
            .chain(invalid)
        {
            self.slice.renew().await;
            let below = format!("/{name}");
            let is_invalid = is_invalid || !TreePath::parse(&below).is_ok_and(|path| path.as_str() == below);
            let path = plan.source_path(&below);
            let id = match is_invalid {
                true => JobId::of_parts(&[flow.key.id.as_bytes(), below.as_bytes()]),
                false => JobId::of_remote(flow.key, &path, file),
            };
            present.push(short(id));
            let marker = match &plan.settings.from.marker {
                Some(marker) if !is_invalid => files
                    .get(format!("{name}{marker}").as_str())
                    .map(|file| Some(*file)),
                _ => Some(None),
            };
            let Some(marker) = marker.filter(|_| plan.takes(&below, false) && !self.known.contains(&id))
            else {
                continue;
            };
            if flow.was_taken(view.as_ref(), id)? {
                continue;
            }
            // An older marker may be that of the file's predecessor.
            let is_announced = marker.is_some_and(|marker| marker.modified_at >= file.modified_at);
            let job = FlowJob {
                path: below,
                size: file.size,
                marker: plan
                    .marker_of(&path)
                    .zip(marker)
                    .map(|(path, file)| JobId::of_remote(flow.key, &path, file)),
                has_invalid_name: is_invalid,
                created_at: now_ms,
                ..FlowJob::default()
            };
            let must_settle = !(is_announced || is_invalid || partner.is_object_store());
            found.push((file.modified_at, Candidate { id, job, must_settle }));
        }
        found.sort_unstable_by(|one, two| (one.0, &one.1.job.path).cmp(&(two.0, &two.1.job.path)));
        Ok(Findings {
            candidates: found.into_iter().map(|(_, candidate)| candidate).collect(),
            has_more: false,
        })
    }

    /// Notes which taken files are absent, and forgets those that were for long.
    async fn forget_absent(&self, present: &[u64]) -> Result<(), StoreError> {
        let (flow, now) = (self.flow, trusted_clock::now());
        let keep_ms = FORGET_AFTER_MS + flow.bin_days() * DAY_MS;
        let (first, end) = rows_of(flow.key, TAKEN_ROW);
        let mut next = Some(first);
        while let Some(from) = next.take() {
            let (mut rows, mut count) = (Vec::new(), 0);
            flow.context.client.view().scan(&from, &end, &mut |key, value| {
                count += 1;
                if count > STEP_COUNT {
                    next = Some(key.to_vec());
                    return ControlFlow::Break(());
                }
                let is_present =
                    JobId::in_key(key).is_some_and(|id| present.binary_search(&short(id)).is_ok());
                let since = match (is_present, value.try_into().map_or(0, i64::from_le_bytes)) {
                    (true, 0) => return ControlFlow::Continue(()),
                    (true, _) => Some(0),
                    (false, 0) => Some(now.latest_ms()),
                    (false, since) if now.earliest_ms() - since < keep_ms => return ControlFlow::Continue(()),
                    (false, _) => None,
                };
                rows.push((key.to_vec(), since.map(|since| since.to_le_bytes().to_vec())));
                ControlFlow::Continue(())
            })?;
            if !rows.is_empty() {
                flow.context.events.write(flow.key.association, rows).await?;
            }
            self.slice.renew().await;
        }
        Ok(())
    }
}
