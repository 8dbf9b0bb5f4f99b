//! Commits commands: resolves each to a change, appends that to the log, and waits until it is applied.

use std::rc::Rc;

use filegrid_base::clock;
use filegrid_base::trusted_clock;
use filegrid_tree::{
    AssociationId, BlobId, Change, Command, IdGenerator, Origin, Protocol, Stamp, TreeError, TreePath, View,
    lookup,
};
use futures::channel::oneshot;

use super::consumer_rows::{ConsumerRow, encode_row};
use super::copy::CopyPin;
use super::queue::Queued;
use super::recovery::latest_version;
use super::transaction::Transaction;
use super::{ChangeId, ChangeSource, Committer, InlineBlob, StagedBlob, Submission};
use crate::limits::INLINE_MAX_BYTES;
use crate::log::{NewRecord, RecordKind, RecordLocation, WritePriority};
use crate::pins::{PinSet, Pinned};
use crate::resumable::ResumableChange;
use crate::usage::{BoundedTree, FileSizes, UsageChange};
use crate::{StoreError, record_payload};

/// Keeps the blobs of a change until the tree refers to them, even if the client has disconnected.
#[derive(Default)]
pub(super) struct ChangePins {
    /// Inline blobs that are already in the log.
    pub staged: Vec<StagedBlob>,
    /// Pins of the large blobs.
    pub _large: PinSet,
    /// Directory with copies that the change adds or publishes.
    pub _copy: Option<Rc<CopyPin>>,
    /// Ends of the upload whose content the change takes over, and of its parts.
    ///
    /// A synced replacement that goes to the bin leaves an empty upload instead.
    pub published: Vec<ResumableChange>,
}

/// A change that is ready to be appended.
pub(super) struct ResolvedChange {
    pub change: Change,
    /// Its effect on the usage of directories.
    pub usage: UsageChange,
}

/// Interval at which a delayed reply checks the number of replicas.
const COPIES_POLL: std::time::Duration = std::time::Duration::from_millis(50);

/// Receives the ID of a change when it is durable and applied.
pub(super) type ReplyReceiver = oneshot::Receiver<Result<ChangeId, StoreError>>;

/// Returns the version that follows `last`: the time in microseconds, or a higher number.
///
/// A clock that was far ahead at a start has left versions from the future. Counting on from them would repeat versions
/// after a restore of `DATA`, so they follow the clock then, shifted by whole days.
fn next_version(last: u64) -> u64 {
    const DAY_US: u64 = 24 * 60 * MINUTE_US;
    // A change with many files takes the versions ahead of the clock, but never that far.
    const MINUTE_US: u64 = 60_000_000;
    let wall_us = clock::now_us();
    // The trusted clock has a lock, and only a long step of the wall clock can be a leap.
    let corrected = (wall_us.saturating_sub(last) > MINUTE_US).then(trusted_clock::corrected_ms);
    let now_us = corrected
        .flatten()
        .map_or(wall_us, |time_ms| time_ms.unsigned_abs().saturating_mul(1000));
    // A clock that was set back has left no versions from the future.
    let stamp_us = || {
        trusted_clock::now()
            .latest_ms()
            .unsigned_abs()
            .saturating_mul(1000)
    };
    let is_behind = corrected.is_none() && last.saturating_sub(now_us) > DAY_US;
    let now_us = if is_behind { now_us.max(stamp_us()) } else { now_us };
    let ahead_us = last.saturating_sub(now_us);
    let days = if ahead_us > DAY_US {
        (ahead_us - MINUTE_US).div_ceil(DAY_US)
    } else {
        0
    };
    now_us.saturating_add(days.saturating_mul(DAY_US)).max(last + 1)
}

impl Committer {
    /// Appends an inline blob to the log before its change.
    ///
    /// Does not wait until the blob is durable: that happens at the latest with the batch of its change. Waits
    /// while many batches are unwritten, which limits the memory of the log.
    ///
    /// # Errors
    ///
    /// If there is no space for uploads, or the log is fenced.
    pub async fn stage(&self, blob: &InlineBlob) -> Result<StagedBlob, StoreError> {
        self.log.wait_for_room().await?;
        self.when_ready(|| self.stage_now(blob)).await
    }

    fn stage_now(&self, blob: &InlineBlob) -> Result<StagedBlob, StoreError> {
        self.check_writable(WritePriority::Upload)?;
        self.check_backlog()?;
        let appended = self.log.append(&[blob.record()], WritePriority::Upload)?;
        let place = appended.places.first().copied().ok_or_else(no_location)?;
        let pin = self.pins.pin(Pinned::Inline {
            blob: blob.id,
            log: self.number,
            place,
        });
        Ok(StagedBlob { id: blob.id, pin })
    }

    /// Creates the root directory of an association if it is missing.
    ///
    /// # Errors
    ///
    /// As for [`Committer::commit`].
    pub async fn ensure_root(&self, association: AssociationId) -> Result<(), StoreError> {
        if lookup(self.rows.snapshot().as_ref(), association, &TreePath::root())?.is_some() {
            return Ok(());
        }
        let submission = Submission::new(association, Protocol::Api, Command::CreateRoot);
        self.commit(submission, Vec::new()).await.map(drop)
    }

    /// Commits a command. Returns when its change is durable and applied.
    ///
    /// `staged` are its small blobs that are already in the log.
    ///
    /// # Errors
    ///
    /// If the tree refuses the command, there is no space, or the log is fenced. Nothing has happened then, but
    /// after [`StoreError::Fenced`] the outcome is unknown.
    pub async fn commit(
        &self,
        submission: Submission<Command>,
        staged: Vec<StagedBlob>,
    ) -> Result<ChangeId, StoreError> {
        let Submission {
            association,
            source,
            command,
            inline_blobs,
            pins,
        } = submission;
        // A budget counts a picture only until it is appended. Small changes overtake those that wait here.
        if inline_blobs
            .iter()
            .any(|blob| blob.bytes.len() > INLINE_MAX_BYTES)
        {
            self.log.wait_for_room().await?;
        }
        let mut pins = ChangePins {
            staged,
            _large: pins,
            ..ChangePins::default()
        };
        let submit = || self.submit(association, &source, &command, &inline_blobs, &mut pins);
        // The entry that comes back must not make room for its missing directories.
        let kept = match &command {
            Command::Restore { id, .. } => Some(id.as_str()),
            _ => None,
        };
        let mut applied = match &command {
            // A download or a refresh must not cost entries of the bin.
            Command::Recall { .. } | Command::Adopt { .. } => self.when_ready(submit).await,
            _ => self.when_fits_beside(association, kept, submit).await,
        };
        if let Command::Copy {
            copies,
            is_deep: true,
            replace,
            staging: None,
        } = &command
            && matches!(applied, Err(StoreError::Tree(TreeError::TooLarge)))
        {
            applied = Box::pin(self.submit_large_copy(association, &source, copies, *replace)).await;
        }
        if matches!(applied, Err(StoreError::Tree(_) | StoreError::Quota(_))) {
            // The cause may be a change that no reader sees yet, such as a directory that another client
            // creates.
            self.wait_applied(self.sequence.get()).await;
        }
        let applied = applied?;
        drop(inline_blobs);
        let change = applied.await.map_err(|_| StoreError::Fenced)??;
        if let Some(job) = &source.job {
            if !job.activities.is_empty() {
                self.announce_activities(association);
            }
            // The job may now remove or deliver a file elsewhere, so even a relaxed log must not lose the change.
            Box::pin(self.log.sync()).await?;
        }
        if is_foreground(&command) && !matches!(command, Command::Recover { .. }) {
            self.wait_for_copies().await;
        }
        Ok(change)
    }

    /// Runs an attempt to append, and retries while the log waits for a segment, or after a rescue.
    ///
    /// This slows down bursts that are faster than segments are made, instead of refusing them. `attempt` must
    /// repeat all its checks.
    pub(super) async fn when_ready<T>(
        &self,
        mut attempt: impl FnMut() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        loop {
            match attempt() {
                Err(StoreError::NotReady) => self.log.wait_for_segment().await,
                Err(StoreError::Unrescued(key)) => Box::pin(self.rescue(&key)).await?,
                done => return done,
            }
        }
    }

    /// Calls `resolve` with the tree after all queued changes, and with the stamp of the next one.
    pub(super) fn resolve_with(
        &self,
        transaction: &Transaction<'_>,
        source: &ChangeSource,
        association: AssociationId,
        resolve: impl FnOnce(&dyn View, Stamp<'_>, &mut IdGenerator) -> Result<Change, TreeError>,
    ) -> Result<ResolvedChange, StoreError> {
        self.check_open(association)?;
        let version = next_version(self.version.get());
        let stamp = Stamp {
            now_ms: trusted_clock::stamp_ms(),
            version,
            protocol: source.protocol,
            origin: source.origin.as_deref().unwrap_or(Origin::system()),
            first_event: self.next_event(association),
            bin: source.bin,
        };
        let files = FileSizes::of_command(transaction);
        let table = self.usage.borrow();
        let bounded = BoundedTree {
            tree: &files,
            table: &table,
            rows: transaction.stored(),
            association,
        };
        let change = resolve(&bounded, stamp, &mut self.ids.borrow_mut())?;
        let usage = table.after(&change, &files, transaction.stored())?;
        self.version.set(version.max(latest_version(&change)));
        Ok(ResolvedChange { change, usage })
    }

    /// Appends a resolved change with its rows and inline blobs to the current batch, and queues it.
    pub(super) fn append(
        &self,
        resolved: ResolvedChange,
        rows: Vec<ConsumerRow>,
        inline_blobs: &[InlineBlob],
        pins: &mut ChangePins,
        priority: WritePriority,
    ) -> Result<ReplyReceiver, StoreError> {
        let ResolvedChange { change, usage } = resolved;
        self.check_open(change.association)?;
        let mut ended = self.resumable_uploads.borrow().ended_by(&change, &[]);
        ended.retain(|key| pins.published.iter().all(|own| *own.key() != **key));
        self.check_rescued(&ended, None)?;
        let sequence = self.sequence.get() + 1;
        let staged = pins.staged.iter().map(|staged| {
            let place = staged.pin.place(staged.id).ok_or_else(no_location)?;
            Ok((staged.id, place))
        });
        let mut places = staged.collect::<Result<Vec<(BlobId, RecordLocation)>, StoreError>>()?;
        let payload = record_payload::encode(&change, &places);
        if let Some(ResumableChange::Published(_, note)) = pins.published.first_mut() {
            note.name_file(&change);
        }
        let published: Vec<_> = pins.published.iter().map(ResumableChange::encode).collect();
        let row_payloads: Vec<_> = rows.iter().map(encode_row).collect();
        let mut records: Vec<_> = inline_blobs.iter().map(InlineBlob::record).collect();
        records.push(NewRecord {
            sequence,
            ..NewRecord::new(RecordKind::Change, &payload)
        });
        records.extend(
            published
                .iter()
                .map(|end| NewRecord::new(RecordKind::Resumable, end)),
        );
        records.extend(
            row_payloads
                .iter()
                .map(|row| NewRecord::new(RecordKind::Consumer, row)),
        );
        let appended = self.log.append(&records, priority)?;
        self.resumable_uploads
            .borrow_mut()
            .note_change(&change, &pins.published);
        places.extend(inline_blobs.iter().map(|blob| blob.id).zip(appended.places));
        self.sequence.set(sequence);
        self.note_events(&change);
        self.usage.borrow_mut().push(sequence, &usage);
        let (reply, applied) = oneshot::channel();
        let queued = Queued::Change {
            change,
            usage,
            rows,
            places,
            pins: std::mem::take(pins),
            sequence,
            payload,
            reply,
        };
        self.queue.push(appended.batch, queued);
        Ok(applied)
    }

    /// Refuses a write if the log is fenced or closing, or the disk has no space for uploads.
    pub(super) fn check_writable(&self, priority: WritePriority) -> Result<(), StoreError> {
        if self.fenced.get() || self.closing.get() {
            return Err(StoreError::Fenced);
        }
        if priority == WritePriority::Upload && self.space.is_low.get() {
            return Err(if self.space.is_awaited.get() {
                StoreError::NotReady
            } else {
                StoreError::Full
            });
        }
        Ok(())
    }

    /// Refuses commands of clients, archives and mirrors while they cannot get their copies.
    ///
    /// Background jobs continue.
    pub(super) fn check_shipping_limit(&self, command: &Command) -> Result<(), StoreError> {
        match command {
            // A start needs it, and other replicas catch up only afterwards.
            Command::Recover { .. } if !self.shipping.is_full() => Ok(()),
            _ if is_foreground(command) => self.check_backlog(),
            _ => Ok(()),
        }
    }

    /// Checks that a change of a client can reach the metadata cluster and enough replicas.
    pub(crate) fn check_backlog(&self) -> Result<(), StoreError> {
        if self.shipping.is_full() {
            return Err(StoreError::Behind);
        }
        if self.disk.lacks_copies() {
            return Err(StoreError::TooFewCopies);
        }
        Ok(())
    }

    /// Delays the reply for a change during which a replica was lost, until enough others have caught up.
    ///
    /// An error would tell the caller that nothing has happened.
    pub(super) async fn wait_for_copies(&self) {
        while self.disk.lacks_copies() {
            filegrid_base::uring::sleep(COPIES_POLL).await;
        }
    }
}

/// Returns true for the commands of clients, archives and mirrors.
fn is_foreground(command: &Command) -> bool {
    match command {
        Command::Publish { .. }
        | Command::KeepUnconfirmed { .. }
        | Command::MakeDir { .. }
        | Command::PrepareDir { .. }
        | Command::Copy { .. }
        | Command::Move { .. }
        | Command::MoveOver { .. }
        | Command::MoveVersion { .. }
        | Command::SetTime { .. }
        | Command::SetProperties { .. }
        | Command::CreatePlaceholder { .. }
        | Command::SettlePlaceholder { .. }
        | Command::Delete { .. }
        | Command::Remove { .. }
        | Command::Restore { .. }
        | Command::Release { .. }
        | Command::EmptyBin
        | Command::Offload { .. }
        | Command::Relocate { .. }
        | Command::Adopt { .. }
        | Command::Recall { .. }
        | Command::Recover { .. }
        | Command::All(_) => true,
        Command::SetSha256 { .. }
        | Command::PurgeBin { .. }
        | Command::PurgeLocal { .. }
        | Command::CreateRoot
        | Command::RecoverRoot { .. }
        | Command::StoreEvents => false,
    }
}

/// Returns the priority of a command. Only commands that free space may use the reserve.
pub(super) fn priority_of(command: &Command) -> WritePriority {
    match command {
        Command::Publish { .. }
        | Command::KeepUnconfirmed { .. }
        | Command::MakeDir { .. }
        | Command::PrepareDir { .. }
        | Command::Copy { .. }
        | Command::Recall { .. }
        | Command::Adopt { .. }
        | Command::CreatePlaceholder { .. } => WritePriority::Upload,
        Command::Move { .. }
        | Command::MoveOver { .. }
        | Command::MoveVersion { .. }
        | Command::Restore { .. }
        | Command::Release { .. }
        | Command::SetTime { .. }
        | Command::SetProperties { .. }
        | Command::SettlePlaceholder { .. }
        | Command::SetSha256 { .. }
        | Command::Recover { .. }
        | Command::StoreEvents => WritePriority::Change,
        Command::Delete { .. }
        | Command::Remove { .. }
        | Command::PurgeBin { .. }
        | Command::PurgeLocal { .. }
        | Command::EmptyBin
        | Command::Relocate { .. }
        | Command::Offload { .. } => WritePriority::Delete,
        Command::CreateRoot | Command::RecoverRoot { .. } => WritePriority::Reclaim,
        Command::All(commands)
            if commands
                .iter()
                .any(|one| priority_of(one) == WritePriority::Upload) =>
        {
            WritePriority::Upload
        }
        Command::All(_) => WritePriority::Change,
    }
}

fn no_location() -> StoreError {
    StoreError::Bug("the log returned no location for a record".to_owned())
}
