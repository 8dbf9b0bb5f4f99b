//! The attempt of a job with a remote source.
//!
//! A partner may remove a file as soon as it is read, so a download is never thrown away on a guess. It goes to a
//! temporary file first. If the source has vanished, or the attempt fails, the store holds it until the job ends.
//!
//! A download goes to a temporary file because its size is unknown, and a failed commit would drop a staged blob.
//! Holding the download as a file in the tree would be simpler, but would show clients content that no scanner has
//! passed.
//!
//! # Crash
//!
//! The job notes the download before it begins. If that is lost and the source is gone, the job becomes uncertain. The
//! source is removed only after the commit of its results, which notes that only this is left.

use std::sync::Arc;
use std::time::Duration;

use filegrid_base::{clock, metrics};
use filegrid_steps::StepContent;
use filegrid_targets::PartnerError;
use filegrid_tree::TreePath;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::attempt::Attempt;
use crate::content::{checksums_of, stream_of};
use crate::failure::Interruption;
use crate::job::{Checksums, FileFacts, FlowJobState, JobId};
use crate::limits::{HOLD_TIMEOUT, SHORT_DOWNLOADS_MAX_COUNT};
use crate::local_files::{LocalChange, Payload, stage};
use crate::memory::Taken;
use crate::remote_source::{Presence, RemoteSource};
use crate::settings::{IfExists, SourceFate};
use crate::stored_job::{Next, SUPERSEDED};

/// Shift by daylight saving time at a server that lists files in local time.
const HOUR_MS: i64 = 60 * 60 * 1000;
/// Pause before the store gets a download again that it has refused.
const HOLD_RETRY: Duration = Duration::from_secs(2);

impl<'a> Attempt<'a> {
    /// Runs a job with a remote source.
    pub(crate) async fn fetch(&mut self, target: Uuid) -> Result<(), Interruption> {
        let flow = self.flow;
        self.step = if self.stored.job.remote().is_fetched {
            "after"
        } else {
            "fetch"
        };
        if self.stored.job.remote().has_invalid_name {
            let reason = "the name cannot be part of a path; ask the partner to rename the file";
            return Err(Interruption::Permanent(reason.to_owned()));
        }
        let (path, id) = (self.stored.source_path(), self.stored.source_id());
        let source = RemoteSource::new(flow, flow.partner(target)?, path, id);
        let (mut taken, was_fetched) = (self.stored.taken(), self.stored.job.remote().is_fetched);
        if !was_fetched {
            let download = self.receive(&source).await?;
            let earlier = self.earlier_download()?;
            let mut change = match earlier {
                Some(_) => LocalChange::new(flow),
                None => self.make_results(&download).await?,
            };
            change.changes.held_bytes = self.stored.held()?.map_or(0, |held| held.size());
            taken = self.stored.taken();
            if let Next::Taken(taken) = &mut taken {
                taken.content = earlier
                    .as_ref()
                    .and_then(|earlier| earlier.content)
                    .or(taken.content);
                taken.is_skipped = earlier.as_ref().is_some_and(|earlier| earlier.is_skipped);
                taken.is_stored = earlier.as_ref().is_none_or(|earlier| earlier.is_stored);
            }
            // A file that was given up or skipped exists only at the partner.
            let keeps = self.keeps_source() || earlier.as_ref().is_some_and(|earlier| !earlier.is_stored);
            let next = if keeps { taken.clone() } else { Next::Open };
            self.stored.job.remote_mut()?.is_fetched = true;
            let committed = self.stored.commit(change.changes, next).await;
            self.stored.job.remote_mut()?.is_fetched = committed.is_ok();
            committed?;
            metrics::mine()
                .flow_jobs_succeeded
                .add(u64::from(earlier.is_none()));
            self.stored.release().await;
            if keeps {
                return Ok(());
            }
        }
        self.step = "after";
        // A file that the server does not show now may be in its next listing.
        let is_removed = !self.keeps_source() && source.apply_fate(&self.stored.job, was_fetched).await?;
        self.stored
            .save(Vec::new(), if is_removed { Next::Removed } else { taken })
            .await
    }

    /// Returns true if the source stays at the partner.
    fn keeps_source(&self) -> bool {
        let (job, after) = (&self.stored.job, self.flow.plan.settings.after);
        after == SourceFate::Keep
            // The partner may have replaced it since an earlier attempt. The next run compares the content.
            || (job.is_timeless() && !self.has_downloaded)
            || (job.was_emptied && after == SourceFate::Delete && self.flow.bin_days() == 0)
    }

    /// Returns the whole source: the download that the job has already, or a new one.
    async fn receive(&mut self, source: &RemoteSource<'_>) -> Result<Arc<dyn StepContent>, Interruption> {
        let mut download = match self.download.clone().or(self.stored.held()?) {
            Some(download) => download,
            None => self.begin_download(source).await?,
        };
        if self.stored.job.remote().checksums.is_none() {
            let sums = checksums_of(stream_of(Arc::clone(&download)), u64::MAX).await?;
            self.stored.job.remote_mut()?.checksums = sums.map(Box::new);
        }
        self.download = Some(Arc::clone(&download));
        for _ in 1..SHORT_DOWNLOADS_MAX_COUNT {
            if self.stored.job.remote().is_checked {
                break;
            }
            match self.check(source, &download).await? {
                Some(other) => download = other,
                None => self.stored.job.remote_mut()?.is_checked = true,
            }
        }
        if !self.stored.job.remote().is_checked {
            let reason = "the file is shorter than its listed size, and its downloads differ";
            return Err(Interruption::Temporary(reason.to_owned()));
        }
        Ok(download)
    }

    async fn begin_download(
        &mut self,
        source: &RemoteSource<'_>,
    ) -> Result<Arc<dyn StepContent>, Interruption> {
        let earlier = self.stored.job.remote().received_as;
        let presence = source.presence().await?;
        if presence != Presence::Unchanged {
            return Err(match earlier {
                Some(_) if presence == Presence::Missing || !source.partner.is_object_store() => {
                    let reason = "the partner has removed or replaced the file after a download that was interrupted, \
                                  so nothing has arrived";
                    Interruption::Uncertain(reason.to_owned())
                }
                _ => Interruption::Vanished,
            });
        }
        self.check_room_for_download()?;
        // The store needs room for a second copy.
        let needed = self.stored.job.size.saturating_mul(2);
        self.flow.context.steps.check_spool_room(needed).await?;
        let fresh = || JobId::of_parts(&[self.stored.id.0.as_bytes(), &clock::now_us().to_le_bytes()]);
        let received_as = Some(earlier.unwrap_or_else(fresh));
        let remote = self.stored.job.remote_mut()?;
        (remote.received_as, remote.is_checked) = (received_as, false);
        (remote.checksums, remote.doubt) = (None, None);
        self.stored.save(Vec::new(), Next::Open).await?;
        let opened = source.open().await;
        // Without a reply the server may have opened the file.
        if matches!(&opened, Err(error) if *error == PartnerError::Missing || error.is_refusal()) {
            self.stored.job.remote_mut()?.received_as = earlier;
        }
        let (download, sums) = source.spool(opened?, self.stored.job.size).await?;
        self.note_download(&download, sums)?;
        Ok(download)
    }

    fn note_download(
        &mut self,
        download: &Arc<dyn StepContent>,
        sums: Checksums,
    ) -> Result<(), Interruption> {
        (self.download, self.has_downloaded) = (Some(Arc::clone(download)), true);
        self.stored.job.remote_mut()?.checksums = Some(Box::new(sums));
        Ok(())
    }

    /// Leaves a file at the partner while it cannot fit.
    ///
    /// That also limits the downloads that failed jobs hold.
    fn check_room_for_download(&self) -> Result<(), Interruption> {
        let (settings, job) = (&self.flow.plan.settings, &self.stored.job);
        let is_size_known =
            settings.steps.is_empty() && settings.if_exists != IfExists::Replace && !job.is_timeless();
        let needed = if is_size_known { job.size } else { 0 };
        if self
            .flow
            .room()?
            .is_some_and(|room| i128::from(room) < i128::from(needed))
        {
            let reason =
                "the quota of the association is exceeded; delete some files, or have the quota raised";
            return Err(Interruption::Temporary(reason.to_owned()));
        }
        Ok(())
    }

    /// Checks that a download is the whole source. Returns another download if that one is in doubt.
    async fn check(
        &mut self,
        source: &RemoteSource<'_>,
        download: &Arc<dyn StepContent>,
    ) -> Result<Option<Arc<dyn StepContent>>, Interruption> {
        if let Some(reason) = &self.stored.job.remote().doubt {
            return Err(Interruption::Uncertain(reason.clone()));
        }
        let presence = source.presence().await?;
        self.is_still_there = presence == Presence::Unchanged;
        match presence {
            Presence::Unchanged if download.size() >= self.stored.job.size => return Ok(None),
            Presence::Unchanged => {}
            // This is the only copy, and the steps may take long.
            Presence::Missing => {
                return match self.hold().await {
                    Err(fatal @ Interruption::Fatal(_)) => Err(fatal),
                    Ok(()) | Err(_) => Ok(None),
                };
            }
            // An object is replaced as a whole, and the download may be the new one, which gets a job of its own.
            Presence::Changed if source.partner.is_object_store() && self.stored.held()?.is_none() => {
                (self.download, self.stored.job.remote_mut()?.received_as) = (None, None);
                return Err(Interruption::Vanished);
            }
            Presence::Changed => {
                let reason =
                    "the file has changed during its download, so what has arrived may be incomplete";
                return Err(self.doubt(reason.to_owned()));
            }
        }
        // Either the listed size is wrong, or something on the way has ended the transfer.
        let bytes = match source.open().await {
            Err(PartnerError::Missing) => return Ok(None),
            Err(error) if error.is_refusal() => {
                let reason =
                    format!("the file is shorter than its listed size, and cannot be read again: {error}");
                return Err(self.doubt(reason));
            }
            bytes => bytes?,
        };
        let (second, sums) = source.spool(bytes, self.stored.job.size).await?;
        if self.stored.job.remote().checksums.as_deref() == Some(&sums) {
            return Ok(None);
        }
        if second.size() < download.size() {
            return Ok(Some(Arc::clone(download)));
        }
        self.stored.release().await;
        self.note_download(&second, sums)?;
        Ok(Some(second))
    }

    /// Notes a doubt about the download, which only a person ends.
    fn doubt(&mut self, reason: String) -> Interruption {
        match self.stored.job.remote_mut() {
            Ok(remote) => Interruption::Uncertain(remote.doubt.insert(reason).clone()),
            Err(vanished) => vanished,
        }
    }

    /// Lets the store hold the download, if there is one and the job still needs it.
    async fn hold(&mut self) -> Result<(), Interruption> {
        let (flow, job) = (self.flow, &self.stored.job);
        if let (Some(download), Some(id)) = (&self.download, job.remote().received_as)
            && !job.remote().is_fetched
            && self.stored.held()?.is_none()
        {
            let staged = stage(flow, download).await?;
            flow.context
                .client
                .hold(flow.key.association, id.into(), staged)
                .await?;
        }
        Ok(())
    }

    /// Works like [`Self::hold`] at the end of a failed attempt, where it is the last chance.
    pub(crate) async fn keep_download(&mut self) -> Result<(), Interruption> {
        // Beyond the quota it would block all uploads, which is worth it only for the last copy.
        let size = self.download.as_ref().map_or(0, |download| download.size());
        if self.is_still_there
            && self
                .flow
                .room()?
                .is_some_and(|room| i128::from(room) < i128::from(size))
        {
            return Ok(());
        }
        let deadline = Instant::now() + HOLD_TIMEOUT;
        loop {
            match self.hold().await {
                Err(fatal @ Interruption::Fatal(_)) => return Err(fatal),
                Err(_) if Instant::now() < deadline => sleep(HOLD_RETRY).await,
                // The next attempt downloads the file again, or reports that it is gone.
                Ok(()) | Err(_) => return Ok(()),
            }
        }
    }

    /// Ends a job whose download a correction has overtaken. Returns false unless the bin takes it.
    pub(crate) async fn discard_download(&mut self) -> Result<bool, Interruption> {
        let Some(download) = self.download.as_ref().filter(|_| self.flow.bin_days() > 0) else {
            return Ok(false);
        };
        let (mut change, stored) = (LocalChange::new(self.flow), &mut self.stored);
        let discard = async {
            change.add_to_bin(&stored.job.path, download).await?;
            stored.note_failure(self.step, SUPERSEDED.to_owned(), FlowJobState::Failed);
            (change.changes.event, change.changes.held_bytes) = (stored.failure_event(), download.size());
            stored.commit(change.changes, stored.taken()).await?;
            stored.release().await;
            stored.count_failure();
            Ok(())
        };
        match discard.await {
            Err(fatal @ Interruption::Fatal(_)) => Err(fatal),
            discarded => Ok(discarded.is_ok()),
        }
    }

    /// Returns the row of an earlier job with the same content, if the time of the file cannot tell.
    fn earlier_download(&self) -> Result<Option<Taken>, Interruption> {
        let (flow, job) = (self.flow, &self.stored.job);
        let Some((remote, sums)) = job.remote().version.as_ref().zip(job.remote().checksums.as_ref()) else {
            return Ok(None);
        };
        let (view, path) = (flow.context.client.view(), TreePath::from_walk(&remote.path));
        // A partner that writes equal files each hour must not pass for a chain of shifts.
        let is_same = |taken: &Taken| match taken.content {
            Some((hash, time)) => hash == sums.short() && time.abs_diff(remote.modified_at) <= HOUR_MS as u64,
            // This download only learns the content, unless it has become the last copy.
            None => remote.is_timeless() && self.is_still_there,
        };
        let shifts: &[i64] = if remote.is_timeless() {
            &[0]
        } else {
            &[-HOUR_MS, HOUR_MS]
        };
        for version in shifts.iter().map(|shift| remote.shifted(*shift)) {
            let mut rows = Vec::from_iter(flow.memory.own(view.as_ref(), version.id_in(flow.key), &path)?);
            let has_own = !rows.is_empty();
            for relative in flow.memory.relatives(view.as_ref())? {
                // The row of a deleted flow is older than the own one.
                if !has_own || flow.exists(relative.key) {
                    rows.extend(relative.taken(view.as_ref(), version.id_in(relative.key), &path)?);
                }
            }
            if let Some(earlier) = rows.into_iter().find(is_same) {
                return Ok(Some(earlier));
            }
        }
        Ok(None)
    }

    /// Returns the change that stores the results of a download.
    async fn make_results(
        &mut self,
        download: &Arc<dyn StepContent>,
    ) -> Result<LocalChange<'a>, Interruption> {
        let (mut change, mut results) = (LocalChange::new(self.flow), Vec::new());
        for (path, content) in self.apply_steps(Arc::clone(download)).await? {
            results.push((path, Payload::Stored(change.store(&content).await?)));
        }
        if self.stored.job.was_emptied && self.flow.bin_days() > 0 {
            change.add_to_bin(&self.stored.job.path, download).await?;
        } else if self.stored.job.was_emptied && self.stored.held()?.is_some() {
            let reason = "a program has emptied the file, and without a bin the original would be lost";
            return Err(Interruption::Permanent(reason.to_owned()));
        }
        self.add_results(&mut change, results).await?;
        let mut facts = self.stored.source_facts();
        if let Some(sums) = &self.stored.job.remote().checksums {
            facts = FileFacts::with_checksums(facts.path, download.size(), sums);
        }
        change.changes.event = self.stored.success_event(&facts, &change.results);
        Ok(change)
    }
}
