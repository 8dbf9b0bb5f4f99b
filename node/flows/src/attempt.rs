//! One attempt of a job: read the source, apply the steps, store or deliver the results, and end.
//!
//! # Crash
//!
//! Local results, the fate of a local source, the event and the end of the job are one commit. `fetch` and `delivery`
//! have the rules for partners.

use std::collections::HashSet;
use std::sync::Arc;

use filegrid_base::error::Error;
use filegrid_base::{clock, metrics};
use filegrid_jobs::{JobKey, rows};
use filegrid_steps::{FlowStep, StepContent, StepFile, StepJob};
use filegrid_targets::ObjectPlace;
use filegrid_tree::{Command, FileRow, TreePath};
use futures::TryStreamExt as _;
use uuid::Uuid;

use crate::content::{LocalContent, stream_of};
use crate::delivery::{Courier, Outgoing};
use crate::delivery_state::Delivery;
use crate::failure::Interruption;
use crate::flow::Flow;
use crate::job::{FileFacts, FlowJob, FlowJobState, JOB_ROW, JobId, OVERTAKEN_ROW};
use crate::job_source::Source;
use crate::local_files::{LocalChange, Payload};
use crate::loss::FORGOTTEN;
use crate::memory::{Relative, inherited};
use crate::plan::remote_path;
use crate::queue::TakenJob;
use crate::route::SourceLocks;
use crate::settings::IfExists;
use crate::stored_job::{FileChanges, Next, StoredJob};

/// Repetitions at once after other changes came between a check and the commit.
const RACES_MAX_COUNT: usize = 100;

/// Result of an attempt.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// The job has ended.
    Ended,
    /// The job waits for another attempt, or for a person.
    Open(Box<FlowJob>),
    /// Like `Open`, and the flow must stop for this reason.
    Refused(Box<FlowJob>, String),
    /// The local source is not at its path. The events show if it has another one.
    Vanished,
}

/// Makes an attempt.
pub(crate) async fn attempt(flow: &Flow<'_>, locks: &SourceLocks, taken: TakenJob) -> Result<Outcome, Error> {
    let (association, route) = (flow.key.association, flow.memory.record.route);
    let on_route = route.and_then(|JobId(id)| taken.job.source_in(JobKey { association, id }));
    let key = JobId::of_parts(&[association.as_bytes(), on_route.unwrap_or(taken.id).0.as_bytes()]);
    let lock = locks.lock(key).await;
    if lock.has_waited {
        // The other flow may have been stopped while its last commit was on the way.
        flow.context.events.wait_for_writes(association).await?;
    }
    let held_as = taken.job.local().held_as.clone();
    let Some(mut stored) = StoredJob::open(flow, taken.id, taken.job)? else {
        // The version was replaced while a person gave its job up.
        if let Some(name) = held_as {
            let release = Command::Release {
                name,
                fate: flow.discarded(),
            };
            // After a failure the next search finds the version again.
            let _ = flow
                .context
                .client
                .commit(association, flow.change_source(), release)
                .await;
        }
        return Ok(Outcome::Ended);
    };
    stored.overtakes = taken.overtakes;
    let mut attempt = Attempt {
        flow,
        stored,
        joins: locks.joins(),
        step: "read",
        is_source_gone: taken.is_source_gone,
        download: None,
        has_downloaded: false,
        is_still_there: false,
    };
    let mut done = attempt.run().await;
    for _ in 0..RACES_MAX_COUNT {
        if !matches!(done, Err(Interruption::Raced)) {
            break;
        }
        done = attempt.run().await;
    }
    match done {
        Ok(()) => Ok(Outcome::Ended),
        Err(interruption) => Ok(attempt.fail(interruption).await?),
    }
}

/// State of a running attempt.
pub(crate) struct Attempt<'a> {
    pub(crate) flow: &'a Flow<'a>,
    pub(crate) stored: StoredJob<'a>,
    /// [`SourceLocks::joins`] since the attempt has its source.
    joins: u64,
    /// Name of the running step.
    pub(crate) step: &'static str,
    /// True if the local source has no other path either.
    pub(crate) is_source_gone: bool,
    /// Content of the remote source.
    pub(crate) download: Option<Arc<dyn StepContent>>,
    /// True if this attempt has read it from the partner.
    pub(crate) has_downloaded: bool,
    /// True if the partner has shown the source after that.
    pub(crate) is_still_there: bool,
}

impl Attempt<'_> {
    async fn run(&mut self) -> Result<(), Interruption> {
        let (settings, job) = (&self.flow.plan.settings, &mut self.stored.job);
        if self.flow.loss.doubts(job) {
            job.is_forgotten = true;
            return Err(Interruption::Uncertain(FORGOTTEN.to_owned()));
        }
        if job.state != FlowJobState::Waiting {
            // A person has moved the source back from `failedPath`.
            job.restart();
        }
        if !job.is_under_way() && self.follow_relatives().await? {
            return Ok(());
        }
        if settings.to.target.is_none()
            && let Some(delivery) = &mut self.stored.job.delivery
        {
            delivery.change_place(None)?;
        }
        if !self.stored.job.remote().is_fetched && settings.to.target.is_none() {
            self.check_needed_room()?;
        }
        match (settings.from.target, settings.to.target) {
            (Some(target), _) => self.fetch(target).await,
            (None, Some(target)) => self.deliver(target).await,
            (None, None) => self.route().await,
        }
    }

    /// Respects what other flows on the route have done with the source. Returns true if that ends the job.
    async fn follow_relatives(&mut self) -> Result<bool, Interruption> {
        let (flow, view) = (self.flow, self.flow.context.client.view());
        self.stored.job.epoch = flow.memory.record.epoch;
        let (job, relatives) = (
            &self.stored.job,
            flow.memory.relatives_at(view.as_ref(), self.joins)?,
        );
        if relatives.is_empty() {
            return Ok(false);
        }
        let id_in = |flow| job.source_in(flow).unwrap_or(self.stored.id);
        let taken = inherited(view.as_ref(), &relatives, id_in, &self.source_path())?;
        if let Some(taken) = taken.filter(|taken| !(job.is_timeless() && taken.is_comparable())) {
            drop(view);
            self.stored.save(Vec::new(), Next::Taken(taken)).await?;
            self.stored.remove_temporary_files().await;
            return Ok(true);
        }
        for Relative { key, last_epoch } in relatives {
            self.stored.is_overtaken |= view.get(&id_in(key).row(key, OVERTAKEN_ROW), &mut |_| {})?;
            let row = id_in(key).row(key, JOB_ROW);
            let theirs = rows::read::<FlowJob>(view.as_ref(), &row)?;
            let Some(theirs) = theirs.filter(|theirs| theirs.epoch <= last_epoch && theirs.is_under_way())
            else {
                continue;
            };
            if flow.exists(key) {
                return Err(Interruption::Temporary(format!(
                    "the flow {} has the same destination, and has not finished its job for this file",
                    key.id
                )));
            }
            drop(view);
            return self
                .continue_job_of_deleted_flow(row, theirs)
                .await
                .map(|()| false);
        }
        Ok(false)
    }

    /// Takes over the progress in the row of another flow's job. What was in doubt there stays in doubt.
    async fn continue_job_of_deleted_flow(
        &mut self,
        row: Vec<u8>,
        theirs: FlowJob,
    ) -> Result<(), Interruption> {
        let own = self.stored.job.clone();
        let is_in_doubt = self.flow.loss.doubts(&theirs);
        let job = &mut self.stored.job;
        *job = FlowJob {
            order: own.order,
            epoch: own.epoch,
            cleared_loss: own.cleared_loss,
            ..theirs
        };
        job.copy_place(&own);
        if let Source::Remote(remote) = &mut job.source {
            remote.version.clone_from(&own.remote().version);
            remote.marker = own.remote().marker;
            remote.is_fetched &= !is_in_doubt;
        }
        job.forget_failures();
        let changes = FileChanges {
            rows: vec![(row, None)],
            ..FileChanges::default()
        };
        let committed = self.stored.commit(changes, Next::Open).await;
        if committed.is_err() {
            self.stored.job = own;
        }
        committed
    }

    fn source_path(&self) -> TreePath {
        self.stored.source_path()
    }

    /// Returns the row of a local source. Brings it back from `failedPath` first.
    async fn local_source(&mut self) -> Result<FileRow, Interruption> {
        self.step = "read";
        if let Some(held) = self.stored.held_source()? {
            return Ok(held.row);
        }
        if let Some(aside) = self.stored.job.moved_to.as_deref().map(TreePath::from_walk)
            && let Some(row) = self.stored.source_at(&aside)?
        {
            let (mut change, view) = (LocalChange::new(self.flow), self.flow.context.client.view());
            let path = self.source_path();
            if change
                .move_source(view.as_ref(), (&aside, row.version), &path)
                .await?
                != path
            {
                return Err(Interruption::Permanent(
                    "another file has the path of the source".to_owned(),
                ));
            }
            drop(view);
            self.stored.commit(change.changes, Next::Open).await?;
        }
        let row = self
            .stored
            .source_at(&self.source_path())?
            .ok_or(Interruption::Vanished)?;
        self.stored.job.moved_to = None;
        Ok(row)
    }

    fn local_content(&self, row: &FileRow) -> Arc<dyn StepContent> {
        let path = self.stored.job.held_as().is_none().then(|| self.source_path());
        LocalContent::shared(self.flow, path, row.clone())
    }

    fn local_facts(&self, row: &FileRow) -> FileFacts {
        let crc32 = row.has_crc32().then_some(row.crc32);
        FileFacts::new(
            self.stored.source_facts().path,
            row.size,
            crc32,
            row.sha256.as_ref(),
        )
    }

    fn result_path(&self, name: &str) -> Result<TreePath, Interruption> {
        let StoredJob { id, job, .. } = &self.stored;
        let path = self
            .flow
            .plan
            .result_path(&job.path, name, &id.to_string(), job.created_at);
        path.map_err(|cause| Interruption::Permanent(format!("cannot name the result for {name}: {cause}")))
    }

    /// Returns the bytes of the quota that the results may use; `None` without a quota.
    fn room_for_results(&self) -> Result<Option<i64>, Interruption> {
        let held = self.stored.held()?.map_or(0, |held| held.size());
        Ok(self.flow.room()?.map(|room| room.saturating_add_unsigned(held)))
    }

    /// Fails while the quota lacks the room that the results have needed. Steps may be expensive.
    fn check_needed_room(&mut self) -> Result<(), Interruption> {
        let (flow, job) = (self.flow, &self.stored.job);
        if let Some((needed, _)) = job
            .needed_room
            .filter(|(_, revision)| *revision == flow.resource.revision)
            && let Some(room) = self.room_for_results()?.filter(|room| *room < needed)
        {
            self.step = "store";
            return Err(Interruption::Temporary(format!(
                "the quota of the association lacks {} bytes for the results; delete some files, or have the quota \
                 raised",
                needed.saturating_sub(room)
            )));
        }
        Ok(())
    }

    /// Notes that the quota has lacked some bytes, of which a purge of the bin would return a part.
    pub(crate) fn note_needed_room(&mut self, excess: u64) -> Result<(), Interruption> {
        let flow = self.flow;
        let lacking = excess.saturating_sub(flow.context.client.usage(flow.key.association)?.bin.bytes);
        let room = self
            .room_for_results()?
            .filter(|_| !flow.plan.settings.steps.is_empty());
        let needed = room.map(|room| room.saturating_add_unsigned(lacking));
        self.stored.job.needed_room = needed.map(|needed| (needed, flow.resource.revision));
        Ok(())
    }

    /// Applies the steps, and returns the results with their paths.
    pub(crate) async fn apply_steps(
        &mut self,
        content: Arc<dyn StepContent>,
    ) -> Result<Vec<(TreePath, Arc<dyn StepContent>)>, Interruption> {
        let (flow, name) = (self.flow, self.stored.job.name().to_owned());
        let mut files = vec![StepFile { name, content }];
        let count_empty = |files: &[StepFile]| files.iter().filter(|file| file.content.size() == 0).count();
        self.stored.job.was_emptied = false;
        for (index, step) in flow.plan.settings.steps.iter().enumerate() {
            self.step = step.kind();
            let job = StepJob {
                association: flow.key.association,
                id: self.stored.id.to_string(),
                secret: flow
                    .secret()
                    .map_err(|error| Interruption::Temporary(error.to_string()))?,
            };
            let were_empty = count_empty(&files);
            files = flow.context.steps.run(&job, index, step, files).await?;
            self.stored.job.was_emptied |=
                matches!(step, FlowStep::Call(_)) && count_empty(&files) > were_empty;
        }
        self.step = if flow.plan.settings.to.target.is_some() {
            "deliver"
        } else {
            "store"
        };
        let named = files
            .into_iter()
            .map(|file| Ok((self.result_path(&file.name)?, file.content)));
        let named = named.collect::<Result<Vec<_>, Interruption>>()?;
        let paths: HashSet<_> = named.iter().map(|(path, _)| path).collect();
        if paths.len() < named.len() && flow.plan.settings.if_exists != IfExists::Rename {
            let reason = "two results would get one path; add {dir} and {name} to the field name";
            return Err(Interruption::Permanent(reason.to_owned()));
        }
        Ok(named)
    }

    /// Ends a job whose local source, if it still exists, gets its fate in the same change.
    async fn end_local(
        &mut self,
        mut change: LocalChange<'_>,
        row: Option<&FileRow>,
    ) -> Result<(), Interruption> {
        let (mut source, mut next) = (self.stored.source_facts(), self.stored.taken());
        if let Some(row) = row {
            let (view, job) = (self.flow.context.client.view(), &self.stored.job);
            next = match job.held_as() {
                Some(_) => {
                    change
                        .add_held_fate(view.as_ref(), &job.path, job.was_emptied)
                        .await?
                }
                None => {
                    change
                        .add_fate(view.as_ref(), (&job.path, row), job.was_emptied)
                        .await?
                }
            };
            source = self.local_facts(row);
        }
        change.changes.event = self.stored.success_event(&source, &change.results);
        self.stored.commit(change.changes, next).await?;
        metrics::mine().flow_jobs_succeeded.add(1);
        Ok(())
    }

    /// Adds results to a change. Their names are checked last, as storing them may take long.
    pub(crate) async fn add_results(
        &self,
        change: &mut LocalChange<'_>,
        results: Vec<(TreePath, Payload)>,
    ) -> Result<(), Interruption> {
        let view = self.flow.context.client.view();
        for (path, payload) in results {
            change
                .add_result(view.as_ref(), path, payload, self.stored.if_exists())
                .await?;
        }
        Ok(())
    }

    /// Runs a job from one local directory to another.
    async fn route(&mut self) -> Result<(), Interruption> {
        let row = self.local_source().await?;
        let (source, mut change, mut results) =
            (self.local_content(&row), LocalChange::new(self.flow), Vec::new());
        for (path, content) in self.apply_steps(Arc::clone(&source)).await? {
            let payload = if Arc::ptr_eq(&content, &source) && self.stored.job.held_as().is_none() {
                Payload::Copy(self.source_path(), Box::new(row.clone()))
            } else {
                Payload::Stored(change.store(&content).await?)
            };
            results.push((path, payload));
        }
        self.add_results(&mut change, results).await?;
        self.end_local(change, Some(&row)).await
    }

    /// Runs a job whose results go to a partner.
    async fn deliver(&mut self, target: Uuid) -> Result<(), Interruption> {
        let mut delivery = self.stored.job.delivery.clone().unwrap_or_default();
        let is_known = self.flow.known_destination()?.is_some();
        let sent = self.send(target, &mut delivery, is_known).await;
        let mut change = LocalChange::new(self.flow);
        if !is_known {
            change.changes.rows.push(self.flow.destination_row(None)?);
        }
        change.results = delivery.results.clone();
        self.stored.job.delivery = Some(delivery);
        sent?;
        let row = match self.local_source().await {
            Err(Interruption::Vanished) if self.is_source_gone => None,
            row => Some(row?),
        };
        self.step = "after";
        self.end_local(change, row.as_ref()).await
    }

    /// Sends what the partner lacks. `is_known` is true if the destination has received results before.
    async fn send(
        &mut self,
        target: Uuid,
        delivery: &mut Delivery,
        is_known: bool,
    ) -> Result<(), Interruption> {
        if delivery.is_complete() {
            return Ok(());
        }
        let (flow, settings) = (self.flow, &self.flow.plan.settings);
        self.step = "deliver";
        let open = flow.context.targets.open(flow.key.association, target)?;
        let mut place = format!("{:?}", ObjectPlace::new(&open.settings));
        place.extend(open.settings.association.map(|only| only.to_string()));
        delivery.change_place(Some(JobId::of_parts(&[place.as_bytes()])))?;
        let (partner, id) = (open.partner()?, self.stored.id);
        let recipe = (
            flow.memory.record.route,
            &settings.to.marker,
            settings.temporary_name,
            self.stored.if_exists(),
        );
        let courier = Courier {
            partner: partner.as_ref(),
            locks: &flow.locks,
            job: id.to_string(),
            attempt: format!("{id}-{:x}", clock::now_us()),
            recipe: JobId::of_parts(&[&rows::encode(&recipe)?]),
            if_exists: self.stored.if_exists(),
            marker: flow.plan.result_marker.as_ref(),
            has_temporary_names: settings.temporary_name,
            known_directory: is_known.then(|| remote_path(&flow.plan.to)),
        };
        courier.resume(delivery).await?;
        if delivery.done == 0 && !delivery.parcels.is_empty() {
            // Who deletes a payment that the partner does not have yet wants to cancel it.
            self.local_source().await?;
            self.step = "deliver";
        }
        courier.rename_round(delivery, &mut self.stored).await?;
        if delivery.is_complete() {
            return Ok(());
        }
        if delivery.is_confirmed {
            let sent: Outgoing = (delivery.last_path.clone(), Arc::new(Vec::<u8>::new()));
            return courier.send(delivery, &mut self.stored, &[sent]).await;
        }
        let row = self.local_source().await?;
        let source = self.local_content(&row);
        // An archived source may be out of reach. That must show before the partner has an empty file.
        stream_of(Arc::clone(&source)).try_next().await?;
        let results = self.apply_steps(source).await?;
        let outgoing = |(path, content)| (remote_path(&path).to_owned(), content);
        let results: Vec<Outgoing> = results.into_iter().map(outgoing).collect();
        courier.send(delivery, &mut self.stored, &results).await
    }
}
