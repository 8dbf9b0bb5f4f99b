//! Stores the end of an attempt that has failed, or has lost its source.

use filegrid_base::error::Error;
use filegrid_tree::TreePath;

use crate::attempt::{Attempt, Outcome};
use crate::failure::Interruption;
use crate::job::FlowJobState;
use crate::local_files::{LocalChange, Payload};
use crate::settings::IfExists;
use crate::stored_job::{Next, SUPERSEDED};

impl Attempt<'_> {
    /// Stores the failure of the attempt.
    pub(crate) async fn fail(mut self, interruption: Interruption) -> Result<Outcome, Interruption> {
        let mut refusal = None;
        let (reason, state) = match interruption {
            Interruption::Fatal(_) => return Err(interruption),
            Interruption::Vanished => return self.miss_source().await,
            Interruption::Raced => (Error::from(interruption).to_string(), FlowJobState::Waiting),
            Interruption::Temporary(reason) => (reason, FlowJobState::Waiting),
            Interruption::NoRoom(reason, excess) => {
                self.note_needed_room(excess)?;
                (reason, FlowJobState::Waiting)
            }
            Interruption::Login(reason) => (refusal.insert(reason).clone(), FlowJobState::Waiting),
            Interruption::NameTaken(path) if self.flow.plan.settings.if_exists == IfExists::Replace => {
                if self.discard_download().await? {
                    return Ok(Outcome::Ended);
                }
                (
                    format!(
                        "{path} may be the result of a newer version, which an older one must not replace"
                    ),
                    FlowJobState::Failed,
                )
            }
            Interruption::NameTaken(_) => (Error::from(interruption).to_string(), FlowJobState::Failed),
            Interruption::Permanent(reason) => (reason, FlowJobState::Failed),
            Interruption::Uncertain(reason) => (reason, FlowJobState::Uncertain),
        };
        self.keep_download().await?;
        self.stored.note_failure(self.step, reason, state);
        match self.set_aside().await {
            Ok(true) => {}
            Err(fatal @ Interruption::Fatal(_)) => return Err(fatal),
            // The source stays where it is.
            Ok(false) | Err(_) => self.stored.save(self.stored.failure_event(), Next::Open).await?,
        }
        self.stored.count_failure();
        let job = Box::new(self.stored.job);
        Ok(match refusal {
            Some(reason) => Outcome::Refused(job, reason),
            None => Outcome::Open(job),
        })
    }

    async fn miss_source(mut self) -> Result<Outcome, Interruption> {
        let has_sent = self.stored.job.has_sent();
        if !self.is_source_gone && !self.flow.plan.is_fetching() {
            if has_sent {
                self.stored.save(Vec::new(), Next::Open).await?;
            }
            return Ok(Outcome::Vanished);
        }
        if self.stored.job.has_waited && !self.stored.has_row() {
            // The file was a piece of an upload, or the test of a device.
            return Ok(Outcome::Ended);
        }
        self.stored
            .note_failure(self.step, SUPERSEDED.to_owned(), FlowJobState::Failed);
        // The version may come back from the bin, and the partner may have some of its results.
        let next = if has_sent {
            self.stored.taken()
        } else {
            Next::Removed
        };
        self.stored.save(self.stored.failure_event(), next).await?;
        self.stored.remove_temporary_files().await;
        self.stored.count_failure();
        Ok(Outcome::Ended)
    }

    /// Puts the source of a failed job into `failedPath`, and commits the job.
    ///
    /// Returns false if that does not apply.
    async fn set_aside(&mut self) -> Result<bool, Interruption> {
        let (flow, job) = (self.flow, &self.stored.job);
        let is_due = job.state == FlowJobState::Failed && job.moved_to.is_none() && !job.remote().is_fetched;
        let Some(failed) = flow
            .plan
            .failed
            .as_ref()
            .filter(|_| is_due && job.held_as().is_none())
        else {
            return Ok(false);
        };
        let (mut change, wanted) = (
            LocalChange::new(flow),
            failed.join(&TreePath::from_walk(&job.path)),
        );
        let path = if flow.plan.is_fetching() {
            let Some(download) = self.download.as_ref().filter(|_| job.remote().is_checked) else {
                return Ok(false);
            };
            let payload = Payload::Stored(change.store(download).await?);
            change.changes.held_bytes = download.size();
            change
                .add_numbered(flow.context.client.view().as_ref(), &wanted, payload)
                .await?
        } else {
            let view = flow.context.client.view();
            let source = (&self.stored.source_path(), job.local().version);
            change.move_source(view.as_ref(), source, &wanted).await?
        };
        self.stored.job.moved_to = Some(path.to_string());
        change.changes.event = self.stored.failure_event();
        let committed = self.stored.commit(change.changes, Next::Open).await;
        self.stored.job.moved_to.take_if(|_| committed.is_err());
        committed.map(|()| true)
    }
}
