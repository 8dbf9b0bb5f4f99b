//! Finds the new files of a flow at a target.

use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;

use filegrid_base::clock;
use filegrid_jobs::{JobKey, rows};
use filegrid_targets::PartnerFile;
use filegrid_tree::{TreePath, View};
use uuid::Uuid;

use crate::announcement::Announcement;
use crate::failure::Interruption;
use crate::forget::short;
use crate::job::{DOUBTED_ROW, FlowJob, JOB_ROW, JobId, RemoteVersion, rows_of};
use crate::job_source::{Remote, Source};
use crate::limits::LISTING_MAX_COUNT;
use crate::memory::{FlowRecord, Taken, inherited};
use crate::plan::remote_path;
use crate::search::{Candidate, Progress, STEP_COUNT, Search};

/// Files of a listing by their paths below `from`, without a slash at the beginning.
type Listed<'l> = HashMap<&'l str, &'l PartnerFile>;

impl Search<'_> {
    /// Lists the remote directory, and returns all its new files.
    pub(crate) async fn list(
        &self,
        target: Uuid,
        progress: &mut Progress,
        pace: &impl AsyncFn(),
    ) -> Result<(), Interruption> {
        let (flow, from) = (self.flow, &self.flow.plan.from);
        let partner = flow.partner(target)?;
        let enters = |below: &str| flow.lists(&from.join(&TreePath::from_walk(below)));
        let listing = partner
            .list(remote_path(from), &enters, LISTING_MAX_COUNT)
            .await?;
        let (view, mut found) = (flow.context.client.view(), Vec::new());
        let files: Listed<'_> = listing
            .files
            .iter()
            .map(|(name, file)| (name.as_str(), file))
            .collect();
        let invalid = listing.invalid_names.iter().map(|name| (name, None));
        for (name, file) in listing
            .files
            .iter()
            .map(|(name, file)| (name, Some(file)))
            .chain(invalid)
        {
            let below = format!("/{name}");
            let file = file.filter(|_| TreePath::parse(&below).is_ok_and(|path| path.as_str() == below));
            if let Some(mut candidate) = self.examine(view.as_ref(), (below, file), &files, progress)? {
                candidate.must_settle &= !partner.is_object_store();
                progress.found.count += u64::from(!candidate.is_repeated);
                let size = if candidate.is_repeated {
                    0
                } else {
                    candidate.job.size
                };
                progress.found.bytes = progress.found.bytes.saturating_add(size);
                found.push((file.map_or(0, |file| file.modified_at), candidate));
            }
            if progress.rows.len() >= STEP_COUNT {
                self.store_rows(progress).await?;
            }
            pace().await;
        }
        found.sort_unstable_by(|one, two| (one.0, &one.1.job.path).cmp(&(two.0, &two.1.job.path)));
        let mut candidates = self.abandoned_jobs(view.as_ref(), progress)?;
        let abandoned: HashSet<_> = candidates.iter().map(|candidate| candidate.id).collect();
        let listed = found.into_iter().map(|(_, candidate)| candidate);
        candidates.extend(listed.filter(|candidate| !abandoned.contains(&candidate.id)));
        progress.found.candidates = candidates;
        Ok(())
    }

    /// Counts an entry with a path below `from`, and returns it if it needs a job.
    ///
    /// An invalid name has no `file`.
    fn examine(
        &self,
        view: &dyn View,
        (below, file): (String, Option<&PartnerFile>),
        files: &Listed<'_>,
        progress: &mut Progress,
    ) -> Result<Option<Candidate>, Interruption> {
        let (flow, plan, path) = (self.flow, &self.flow.plan, self.flow.plan.source_path(&below));
        let remote = file.map(|file| RemoteVersion::new(&path, file));
        let id_in = |flow: JobKey| match &remote {
            Some(remote) => remote.id_in(flow),
            None => JobId::of_parts(&[flow.id.as_bytes(), below.as_bytes()]),
        };
        let (mut id, takes, skipped) = (
            id_in(flow.key),
            plan.takes(&below, false),
            &mut progress.found.skipped,
        );
        progress.present.push(short(id));
        skipped.excluded += u64::from(!takes && !plan.is_marker(&below));
        if self.known.contains(&id) {
            return Ok(None);
        }
        let marker_path = plan.marker_of(&path).filter(|_| file.is_some());
        let marker_name = marker_path
            .as_ref()
            .and_then(|marker| marker.strip_prefix(&plan.from));
        let marker = marker_name
            .as_ref()
            .and_then(|name| files.get(remote_path(name)).copied());
        let marker_id = marker_path
            .as_ref()
            .zip(marker)
            .map(|(path, file)| JobId::of_remote(flow.key, path, file));
        // Neither an empty object nor a file without a time shows that it was written again.
        let announcement = marker_id
            .filter(|_| marker.is_some_and(|marker| marker.tag.is_none() && marker.modified_at != 0))
            .map(|marker| Announcement::new(flow.key, (&below, id), (marker, 0), false));
        let own = flow.memory.own(view, id, &path)?;
        let (is_own, mut taken) = (own.is_some(), own);
        if !is_own {
            let modified_at = file.map_or(0, |file| file.modified_at);
            let is_old = flow.memory.begins_at().is_some_and(|at| modified_at <= at);
            taken = inherited(view, &progress.relatives, id_in, &path)?
                .or_else(|| is_old.then(|| Taken::skipped(&path)));
        }
        let is_timeless = remote.as_ref().is_some_and(RemoteVersion::is_timeless);
        // The job reads the row, so that of an old file must be stored first.
        let is_new_row = |taken: &Taken| !is_own && taken.is_skipped;
        let last_content = taken
            .as_ref()
            .filter(|taken| is_timeless && taken.is_comparable() && !is_new_row(taken));
        let last_content = last_content.map(|taken| taken.content.map_or(Uuid::nil(), |(hash, _)| hash.0));
        let source = id;
        if let Some(content) = last_content {
            // The next content needs another ID, which may be a part of the result's name.
            id = JobId::of_parts(&[id.0.as_bytes(), content.as_bytes()]);
        } else if let Some(taken) = taken {
            skipped.taken += u64::from(takes);
            progress
                .rows
                .extend(announcement.map_or(Ok(Vec::new()), |marker| marker.use_up(view))?);
            progress
                .rows
                .extend((!is_own).then(|| flow.memory.row(id, taken)));
            return Ok(None);
        }
        if !takes || self.known.contains(&id) {
            return Ok(None);
        }
        let cleared_loss = self.cleared_loss(view, source, progress)?;
        // An older marker may be that of the file's predecessor.
        let must_settle =
            file.is_some_and(|file| marker.is_none_or(|marker| marker.modified_at < file.modified_at));
        let counts = announcement
            .filter(|_| must_settle)
            .map_or(Ok(true), |marker| marker.counts(view))?;
        if marker_path.is_some() && (marker.is_none() || !counts) {
            progress.found.add_unannounced(&below, clock::now_ms());
            return Ok(None);
        }
        let job = FlowJob {
            path: below,
            size: file.map_or(0, |file| file.size),
            source: Source::Remote(Remote {
                version: remote.map(Box::new),
                marker: marker_id,
                has_invalid_name: file.is_none(),
                ..Remote::default()
            }),
            created_at: clock::now_ms(),
            cleared_loss,
            ..FlowJob::default()
        };
        Ok(Some(Candidate {
            id,
            job,
            must_settle,
            is_repeated: last_content.is_some(),
        }))
    }

    /// Returns the time of the last loss if a source has arrived after it.
    ///
    /// Notes the others in the first listing.
    fn cleared_loss(
        &self,
        view: &dyn View,
        source: JobId,
        progress: &mut Progress,
    ) -> Result<Option<i64>, Interruption> {
        let Some(at) = self.flow.loss.at else {
            return Ok(None);
        };
        let row = source.row(self.flow.key, DOUBTED_ROW);
        if progress.doubts_all {
            progress.rows.push((row, Some(Vec::new())));
            return Ok(None);
        }
        Ok((!view.get(&row, &mut |_| {})?).then_some(at))
    }

    /// Returns the sources that deleted relatives have begun to fetch.
    ///
    /// The partner may not list them any more.
    fn abandoned_jobs(&self, view: &dyn View, progress: &Progress) -> Result<Vec<Candidate>, Interruption> {
        let (flow, mut candidates) = (self.flow, Vec::<Candidate>::new());
        for relative in progress
            .relatives
            .iter()
            .filter(|relative| !flow.exists(relative.key))
        {
            if FlowRecord::read(view, relative.key)?
                .is_none_or(|record| record.from != flow.memory.record.from)
            {
                continue;
            }
            let ((first, end), mut jobs) = (rows_of(relative.key, JOB_ROW), Vec::new());
            view.scan(&first, &end, &mut |key, value| {
                jobs.extend(JobId::in_key(key).zip(rows::decode::<FlowJob>(value).ok()));
                ControlFlow::Continue(())
            })?;
            for (their_id, theirs) in jobs {
                let is_due = theirs.is_under_way()
                    && flow.plan.takes(&theirs.path, false)
                    && theirs.epoch <= relative.last_epoch
                    && theirs.source_in(relative.key) == Some(their_id);
                if let Some(id) = theirs
                    .source_in(flow.key)
                    .filter(|id| is_due && !self.known.contains(id))
                    && flow
                        .memory
                        .own(view, id, &flow.plan.source_path(&theirs.path))?
                        .is_none()
                {
                    let job = FlowJob {
                        source: Source::Remote(Remote {
                            version: theirs.remote().version.clone(),
                            ..Remote::default()
                        }),
                        path: theirs.path,
                        size: theirs.size,
                        created_at: clock::now_ms(),
                        cleared_loss: theirs.cleared_loss,
                        ..FlowJob::default()
                    };
                    candidates.push(Candidate {
                        id,
                        job,
                        must_settle: false,
                        is_repeated: false,
                    });
                }
            }
        }
        candidates.sort_by_key(|candidate| candidate.id);
        candidates.dedup_by_key(|candidate| candidate.id);
        Ok(candidates)
    }
}
