//! A job with its row: the commits that change it, and its events.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use filegrid_base::history::ActivityKind;
use filegrid_base::history::Record;
use filegrid_base::{clock, metrics};
use filegrid_files::hide_root_in_text;
use filegrid_jobs::rows;
use filegrid_steps::StepContent;
use filegrid_store::{JobRecord, StagedFiles, StoreError};
use filegrid_tree::{Command, Condition, FileRow, HeldFate, HeldVersion, Origin, TreePath, View};
use serde_json::{Value, json};

use crate::announcement::Announcement;
use crate::content::LocalContent;
use crate::delivery_state::{Delivery, DeliveryJournal};
use crate::failure::Interruption;
use crate::flow::Flow;
use crate::job::{
    DOUBTED_ROW, FileFacts, FlowJob, FlowJobState, JOB_ROW, JobId, OVERTAKEN_ROW, ResultList, TAKEN_ROW,
};
use crate::limits::{JOB_BACKOFF, RETRIES_MS, TEXT_MAX_BYTES, pause_ms};
use crate::local_files::LocalChange;
use crate::memory::{RowChange, Taken};
use crate::outage::Outage;
use crate::settings::IfExists;

/// Pause before the store gets a job's row again that it has refused.
const SAVE_RETRY: Duration = Duration::from_millis(500);

/// Time that a request to give a job up waits for the removal of its temporary files.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Reason of a job whose source was replaced or deleted.
pub(crate) const SUPERSEDED: &str = "superseded";
/// Reason of a job that a person has given up.
const GIVEN_UP: &str = "given up";

/// Changes of files that are committed together with the state of a job.
#[derive(Default)]
pub(crate) struct FileChanges {
    pub(crate) commands: Vec<Command>,
    pub(crate) conditions: Vec<Condition>,
    pub(crate) staged: StagedFiles,
    /// True if a result has the content of the source. The bin would count that twice.
    pub(crate) skips_bin: bool,
    /// Bytes that the job holds until the commit, which do not count against the quota for its results.
    pub(crate) held_bytes: u64,
    /// Place of a held source after the end of its job; `None` for the bin.
    pub(crate) held_fate: Option<HeldFate>,
    /// Further rows.
    pub(crate) rows: Vec<RowChange>,
    /// Record of the event; empty for none.
    pub(crate) event: Vec<u8>,
}

/// State of a job after a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Next {
    /// It is unfinished.
    Open,
    /// It has ended, and its source is gone.
    Removed,
    /// It has ended, and its source must not be taken again.
    Taken(Taken),
}

/// A job with the row that it has in the store.
pub(crate) struct StoredJob<'a> {
    pub(crate) flow: &'a Flow<'a>,
    pub(crate) id: JobId,
    pub(crate) job: FlowJob,
    /// Value of the row.
    stored: Option<Vec<u8>>,
    /// True if the memory had a row of the source, which does not keep the flow from taking it.
    was_remembered: bool,
    /// True if a later job for its path may have a result.
    pub(crate) is_overtaken: bool,
    /// Earlier unfinished jobs for its path, until they are stored as overtaken.
    pub(crate) overtakes: Vec<JobId>,
    /// Fault of the partner at its last attempt.
    outage: Option<Outage>,
}

/// Returns the value of a row.
fn value_of(view: &dyn View, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
    let mut value = None;
    view.get(key, &mut |bytes| value = Some(bytes.to_vec()))?;
    Ok(value)
}

/// Returns the sentence about a failed job: the file, the step, the reason, and what to do.
pub(crate) fn message(source: &str, job: &FlowJob) -> Option<String> {
    let (step, reason) = job.failure.as_ref()?;
    if job.is_forgotten {
        return Some(format!(
            "cannot continue with {source}: {reason}; retry the job only if its results have not arrived"
        ));
    }
    let advice = match job.state {
        FlowJobState::Waiting | FlowJobState::Running => "the flow tries again by itself",
        FlowJobState::Failed if reason == SUPERSEDED => {
            "the file was replaced, deleted or moved out of the flow's directory; if you miss it, look in the bin"
        }
        FlowJobState::Failed if reason == GIVEN_UP => "a user has decided that",
        FlowJobState::Failed => "remove the cause and retry the job, or give it up",
        FlowJobState::Uncertain if step == "fetch" && job.remote().checksums.is_none() => {
            "ask the partner to send the file again, and give the job up"
        }
        FlowJobState::Uncertain if step == "fetch" => {
            "ask the partner, then retry the job to store what has arrived, or else give it up"
        }
        FlowJobState::Uncertain => {
            "ask the partner, then confirm the job if the file has arrived, or else retry it"
        }
    };
    Some(format!(
        "cannot finish the step {step} for {source}: {reason}; {advice}"
    ))
}

impl<'a> StoredJob<'a> {
    /// Reads the row of a job that the queue has as `known`. Returns `None` if the job has ended.
    pub(crate) fn open(flow: &'a Flow<'a>, id: JobId, known: FlowJob) -> Result<Option<Self>, Interruption> {
        let view = flow.context.client.view();
        let (source, path) = (
            known.source_in(flow.key).unwrap_or(id),
            flow.plan.source_path(&known.path),
        );
        let stored = value_of(view.as_ref(), &id.row(flow.key, JOB_ROW))?;
        let was_remembered = Taken::read(view.as_ref(), flow.key, source)?.is_some();
        if was_remembered
            && stored.is_none()
            && let Some(taken) = flow.memory.own(view.as_ref(), source, &path)?
            && !(known.is_timeless() && taken.is_comparable())
        {
            return Ok(None);
        }
        let mut job = match &stored {
            Some(row) => {
                let mut job: FlowJob = rows::decode(row)?;
                // Only the queue follows renames.
                job.copy_place(&known);
                job
            }
            None => known,
        };
        job.delivery.iter_mut().for_each(|delivery| delivery.upgrade());
        Ok(Some(Self {
            is_overtaken: stored.is_some() && view.get(&id.row(flow.key, OVERTAKEN_ROW), &mut |_| {})?,
            overtakes: Vec::new(),
            outage: Outage::met_by(&job),
            flow,
            id,
            job,
            stored,
            was_remembered,
        }))
    }

    /// Returns the rule for a taken name. An older version never replaces the result of a newer one.
    pub(crate) fn if_exists(&self) -> IfExists {
        match self.flow.plan.settings.if_exists {
            IfExists::Replace if self.is_overtaken => IfExists::Fail,
            rule => rule,
        }
    }

    /// Returns the local source if it was replaced, and the store holds it.
    pub(crate) fn held_source(&self) -> Result<Option<HeldVersion>, Interruption> {
        let find = |name| {
            HeldVersion::find(
                self.flow.context.client.view().as_ref(),
                self.flow.key.association,
                name,
            )
        };
        Ok(self.job.held_as().map(find).transpose()?.flatten())
    }

    pub(crate) fn has_row(&self) -> bool {
        self.stored.is_some()
    }

    /// Returns the ID under which the memory has the source.
    ///
    /// The job of a timeless source may have another one.
    pub(crate) fn source_id(&self) -> JobId {
        self.job.source_in(self.flow.key).unwrap_or(self.id)
    }

    pub(crate) fn source_path(&self) -> TreePath {
        self.flow.plan.source_path(&self.job.path)
    }

    /// Returns the end of a job whose source stays at its path.
    pub(crate) fn taken(&self) -> Next {
        let remote = self.job.remote();
        let download = remote.checksums.as_ref().zip(remote.version.as_ref());
        Next::Taken(Taken {
            content: download.map(|(sums, version)| (sums.short(), version.modified_at)),
            is_stored: remote.is_fetched,
            ..Taken::at(&self.source_path())
        })
    }

    /// Returns the download that the store holds for the job.
    pub(crate) fn held(&self) -> Result<Option<Arc<dyn StepContent>>, Interruption> {
        let (flow, id) = (self.flow, self.job.remote().received_as);
        let row = id.map(|id| flow.context.client.held(flow.key.association, id.into()));
        Ok(row
            .transpose()?
            .flatten()
            .map(|row| LocalContent::shared(flow, None, row)))
    }

    /// Releases that download. If this fails, the hourly cleaning does it after the end of the job.
    pub(crate) async fn release(&self) {
        if let (Some(id), Ok(Some(_))) = (self.job.remote().received_as, self.held()) {
            let _ = self
                .flow
                .context
                .client
                .release(self.flow.key.association, id.into())
                .await;
        }
    }

    /// Adds what a job that ends gives up: its held source and its marker.
    fn add_end(&self, changes: &mut FileChanges) -> Result<(), Interruption> {
        let (flow, job) = (self.flow, &self.job);
        if let Some(HeldVersion { name, .. }) = self.held_source()? {
            let fate = changes.held_fate.take().unwrap_or_else(|| flow.discarded());
            changes.commands.push(Command::Release { name, fate });
        }
        if flow.loss.at.is_some() && flow.plan.is_fetching() {
            changes
                .rows
                .push((self.source_id().row(flow.key, DOUBTED_ROW), None));
        }
        if flow.plan.source_marker.is_none() {
            return Ok(());
        }
        let view = flow.context.client.view();
        let version = job.local().version;
        let is_present = flow
            .file(view.as_ref(), &self.source_path())?
            .is_some_and(|file| file.version == version);
        let marker = match job.remote().marker.filter(|_| job.remote().is_fetched) {
            Some(marker) => Some(Announcement::new(
                flow.key,
                (&job.path, self.source_id()),
                (marker, 0),
                false,
            )),
            // Otherwise the marker at that path may belong to the next version.
            None if is_present => {
                Announcement::find(view.as_ref(), (flow.key, &flow.plan), (&job.path, version))?
            }
            None => None,
        };
        if let Some(marker) = marker {
            changes.rows.extend(marker.use_up(view.as_ref())?);
        }
        Ok(())
    }

    /// Commits changes of files together with the job.
    pub(crate) async fn commit(&mut self, mut changes: FileChanges, next: Next) -> Result<(), Interruption> {
        let flow = self.flow;
        let is_success = Record::decode(&changes.event)
            .is_some_and(|event| event.kind == ActivityKind::FlowSucceeded as u8);
        let has_result = is_success || self.job.has_sent();
        if has_result {
            changes.rows.extend(
                self.overtakes
                    .iter()
                    .map(|id| (id.row(flow.key, OVERTAKEN_ROW), Some(Vec::new()))),
            );
        }
        if self
            .job
            .delivery
            .as_ref()
            .is_some_and(|delivery| delivery.has_lost_destination)
        {
            changes.rows.push(flow.destination_row(Some(clock::now_ms()))?);
        }
        if self.is_overtaken {
            changes.rows.push((
                self.id.row(flow.key, OVERTAKEN_ROW),
                (next == Next::Open).then(Vec::new),
            ));
        }
        if next != Next::Open {
            self.add_end(&mut changes)?;
            changes
                .rows
                .extend(flow.outage_row(is_success, self.outage.as_ref())?);
        }
        let value = (next == Next::Open)
            .then(|| rows::encode(&self.job))
            .transpose()?;
        let (job_row, source_id) = (self.id.row(flow.key, JOB_ROW), self.source_id());
        let taken_row = source_id.row(flow.key, TAKEN_ROW);
        let mut record = JobRecord::default();
        record.expected = vec![(job_row.clone(), self.stored.clone())];
        record
            .expected
            .extend((!self.was_remembered).then(|| (taken_row.clone(), None)));
        record.rows = changes.rows;
        record
            .rows
            .extend((value != self.stored).then(|| (job_row, value.clone())));
        record.rows.extend(match next {
            Next::Taken(taken) => Some(flow.memory.row(source_id, taken)),
            // The next file may have the same name, size and content.
            Next::Removed if self.was_remembered && self.job.is_timeless() => Some((taken_row, None)),
            Next::Open | Next::Removed => None,
        });
        record.activities = changes.event;
        let mut source = flow.change_source();
        source.conditions = changes.conditions;
        if let Some(quota) = source.quota.as_mut().filter(|_| changes.held_bytes > 0) {
            let max_bytes = &mut Arc::make_mut(quota).association.max_bytes;
            *max_bytes = max_bytes.map(|max| max.saturating_add(changes.held_bytes));
        }
        source.bin.keeps_deleted &= !changes.skips_bin;
        let client = &flow.context.client;
        client
            .commit_job(
                flow.key.association,
                source,
                changes.commands,
                changes.staged,
                record,
            )
            .await?;
        self.stored = value;
        self.overtakes.retain(|_| !has_result);
        flow.has_succeeded.fetch_or(is_success, Ordering::Relaxed);
        Ok(())
    }

    /// Commits the job without changes of files. Waits while the store takes no changes.
    ///
    /// The row has what this attempt has learnt about a partner, which no later one could find out.
    pub(crate) async fn save(&mut self, event: Vec<u8>, next: Next) -> Result<(), Interruption> {
        loop {
            let changes = FileChanges {
                event: event.clone(),
                ..FileChanges::default()
            };
            match self.commit(changes, next.clone()).await {
                Err(Interruption::Temporary(_)) => tokio::time::sleep(SAVE_RETRY).await,
                saved => return saved,
            }
        }
    }

    /// Notes a failed attempt. `state` is the one that follows, unless the retries are used up.
    pub(crate) fn note_failure(&mut self, step: &str, reason: String, state: FlowJobState) {
        let (job, now_ms) = (&mut self.job, clock::now_ms());
        let mut reason = hide_root_in_text(reason, &self.flow.plan.root);
        reason.truncate(reason.floor_char_boundary(TEXT_MAX_BYTES));
        job.failure = Some((step.to_owned(), reason));
        job.attempts += 1;
        let is_over = now_ms - *job.first_failed_at.get_or_insert(now_ms) >= RETRIES_MS;
        let has_intent = job.delivery.as_ref().is_some_and(|delivery| delivery.has_intent);
        job.state = match state {
            FlowJobState::Waiting if !is_over => FlowJobState::Waiting,
            _ if has_intent || state == FlowJobState::Uncertain => FlowJobState::Uncertain,
            _ => FlowJobState::Failed,
        };
        job.retry_at =
            (job.state == FlowJobState::Waiting).then(|| now_ms + pause_ms(&JOB_BACKOFF, job.attempts));
    }

    /// Returns the source for an event, without checksums.
    pub(crate) fn source_facts(&self) -> FileFacts {
        FileFacts::new(
            self.flow.plan.shown_source(&self.job.path),
            self.job.size,
            None,
            None,
        )
    }

    fn facts(&self, source: &FileFacts, results: &ResultList) -> Value {
        let mut facts = json!(results);
        facts["job"] = self.id.to_string().into();
        facts["source"] = json!(source);
        facts["target"] = json!(self.flow.plan.settings.target());
        facts["paths"] = json!(self.flow.plan.local_paths(&self.job.path));
        facts
    }

    /// Returns the facts of a job that has not succeeded, with the results that the partner has.
    pub(crate) fn unfinished_facts(&self) -> Value {
        let none = ResultList::default();
        self.facts(
            &self.source_facts(),
            self.job.delivery.as_ref().map_or(&none, |sent| &sent.results),
        )
    }

    pub(crate) fn success_event(&self, source: &FileFacts, results: &ResultList) -> Vec<u8> {
        self.event(ActivityKind::FlowSucceeded, self.facts(source, results), None)
    }

    /// Returns the record of an event, which belongs to the local source, or else to the first result.
    pub(crate) fn event(&self, kind: ActivityKind, facts: Value, person: Option<&Origin>) -> Vec<u8> {
        let plan = &self.flow.plan;
        let result = facts.pointer("/results/0/path").and_then(Value::as_str);
        let result = result.map(|path| plan.root.join(&TreePath::from_walk(path)));
        let file = if plan.is_fetching() {
            result
        } else {
            Some(self.source_path())
        };
        self.flow
            .event_of_file(kind, facts, file.as_ref().map_or("", TreePath::as_str), person)
    }

    /// Returns the event of a job that is failed or uncertain; nothing for one that waits.
    pub(crate) fn failure_event(&self) -> Vec<u8> {
        let (kind, (step, reason)) = match (self.job.state, &self.job.failure) {
            (FlowJobState::Failed, Some(failure)) => (ActivityKind::FlowFailed, failure),
            (FlowJobState::Uncertain, Some(failure)) => (ActivityKind::FlowUncertain, failure),
            _ => return Vec::new(),
        };
        let (source, mut facts) = (self.source_facts(), self.unfinished_facts());
        facts["step"] = step.as_str().into();
        facts["reason"] = reason.as_str().into();
        facts["message"] = message(&source.path, &self.job).into();
        self.event(kind, facts, None)
    }

    /// Counts the stored state of a job that has not succeeded.
    pub(crate) fn count_failure(&self) {
        let counters = metrics::mine();
        counters
            .flow_jobs_failed
            .add(u64::from(self.job.state == FlowJobState::Failed));
        counters
            .flow_jobs_uncertain
            .add(u64::from(self.job.state == FlowJobState::Uncertain));
    }

    /// Returns the row at a path if it is the version of the job.
    pub(crate) fn source_at(&self, path: &TreePath) -> Result<Option<FileRow>, Interruption> {
        let file = self.flow.file(self.flow.context.client.view().as_ref(), path)?;
        Ok(file.filter(|file| file.version == self.job.local().version))
    }

    /// Ends the job with the event of a decision. Its source stays, and is not taken again.
    pub(crate) async fn give_up(mut self, mut event: Vec<u8>) -> Result<(), Interruption> {
        let is_forgotten = std::mem::take(&mut self.job.is_forgotten);
        // The partner sends a lost file again, perhaps with the same time.
        let is_lost = self.job.state == FlowJobState::Uncertain
            && !is_forgotten
            && self.job.remote().received_as.is_some()
            && self.job.remote().checksums.is_none();
        if self.job.state != FlowJobState::Failed {
            self.job.state = FlowJobState::Failed;
            self.job.failure = Some(("end".to_owned(), GIVEN_UP.to_owned()));
            event.extend(self.failure_event());
        }
        let mut next = if is_lost { Next::Removed } else { self.taken() };
        if is_forgotten && self.job.is_timeless() {
            // The next run learns the content, so that later versions are fetched.
            next = Next::Taken(Taken::default());
        }
        if let Some(aside) = self.job.moved_to.as_deref().filter(|_| !self.flow.plan.is_fetching())
            // The row knows that the source is back only after the next attempt.
            && self.source_at(&self.source_path())?.is_none()
        {
            next = Next::Taken(Taken::moved(
                &self.flow.plan,
                &self.job.path,
                &TreePath::from_walk(aside),
            ));
        }
        let mut change = LocalChange::new(self.flow);
        // The partner may not have the source any more.
        if let Some(download) = self
            .held()?
            .filter(|_| self.job.moved_to.is_none() && self.flow.bin_days() > 0)
        {
            change.add_to_bin(&self.job.path, &download).await?;
            // The bytes count already, and giving up must work above the quota too.
            change.changes.held_bytes = u64::MAX;
        }
        change.changes.event = event;
        self.commit(change.changes, next).await?;
        self.release().await;
        self.remove_temporary_files().await;
        Ok(())
    }

    /// Tries to remove the files that an ended job has left at a partner.
    pub(crate) async fn remove_temporary_files(&mut self) {
        // A stopped flow must not log in.
        let target = self.flow.plan.settings.to.target;
        if let (Some(target), Some(delivery)) = (
            target.filter(|_| self.flow.resource.enabled),
            &mut self.job.delivery,
        ) && let Ok(partner) = self.flow.partner(target)
        {
            let _ = tokio::time::timeout(CLEANUP_TIMEOUT, delivery.remove_round(partner.as_ref())).await;
        }
    }
}

impl DeliveryJournal for StoredJob<'_> {
    async fn save(&mut self, delivery: &Delivery) -> Result<(), Interruption> {
        self.job.delivery = Some(Box::new(delivery.clone()));
        Self::save(self, Vec::new(), Next::Open).await
    }
}
