//! How far each part of a backup has come.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Instant;

use filegrid_base::clock;
use filegrid_common::registry::{AssociationState, Registry, RegistryPosition};
use filegrid_store::{Interest, RowWatch};
use tokio::sync::watch;

use super::{Backup, ROUND_TIMEOUT};

/// Work of a job that succeeds or fails by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    /// Rounds of the registry.
    Registry,
    /// Rounds of an association, or of the operators' history.
    Rows,
    /// Backups of the embedded member.
    Member,
    /// Contents of files at a protecting target.
    Contents,
}

#[derive(Default)]
pub(super) struct PartProgress {
    /// Moment up to which all changes are saved, and the end of that work in Unix milliseconds.
    pub saved: Option<(Instant, i64)>,
    /// Time since which changes wait, in Unix milliseconds.
    pub waiting_since: Option<i64>,
    pub error: Option<String>,
    /// True if the target has rounds from before this run of the job.
    pub has_earlier: bool,
    watch: Option<Arc<RowWatch>>,
}

/// Status of a job.
#[derive(Default)]
pub(crate) struct Progress {
    /// True if the target protects the installation.
    pub(super) protects: bool,
    /// Empty until the job runs.
    pub(super) parts: BTreeMap<Part, PartProgress>,
    /// Registry of the last round that has begun.
    pub(super) registry: Option<RegistryPosition>,
    /// State of the association in the last round of its rows that has begun.
    pub(super) accounts: Option<Arc<AssociationState>>,
    /// The same for the last round that is written.
    pub(super) saved_accounts: Option<Arc<AssociationState>>,
    /// Registry of the last backup of the member, if any other one makes a backup due.
    pub(super) member_registry: Option<RegistryPosition>,
    /// Bytes of the rounds and contents that the present state does not need, as of the last inventory.
    pub(super) past_bytes: u64,
    /// Ends the pause before the next round.
    pub(super) hurry: watch::Sender<()>,
}

impl Progress {
    /// Returns true if a part has nothing to save.
    pub(super) fn is_current(&self, part: Part, registry: &Registry) -> bool {
        self.parts.get(&part).is_none_or(|progress| {
            progress.waiting_since.is_none()
                && progress.watch.as_ref().is_none_or(|watch| !watch.is_due())
                && match part {
                    Part::Registry => self.registry == Some(registry.position()),
                    Part::Member => self
                        .member_registry
                        .is_none_or(|saved| saved == registry.position()),
                    Part::Rows => self.has_accounts_of(registry),
                    Part::Contents => true,
                }
        })
    }

    /// Returns true unless the association has changed in the registry since its last round.
    pub(super) fn has_accounts_of(&self, registry: &Registry) -> bool {
        self.accounts.as_ref().is_none_or(|saved| {
            let present = registry.shared_state(saved.association().key);
            present.is_none_or(|present| Arc::ptr_eq(present, saved))
        })
    }

    /// Returns true if a part has saved all changes up to a moment.
    pub(super) fn has_saved(&self, part: Part, moment: Instant, registry: &Registry) -> bool {
        let saved = self.parts.get(&part).and_then(|progress| progress.saved);
        saved.is_some_and(|(until, _)| until > moment) || self.is_current(part, registry)
    }

    /// Returns true if the last attempt of a part has failed, or takes too long.
    pub(super) fn is_failing(&self, part: Part) -> bool {
        let is_late =
            |since| u128::try_from(clock::now_ms() - since).is_ok_and(|ms| ms > ROUND_TIMEOUT.as_millis());
        self.parts
            .get(&part)
            .is_some_and(|progress| progress.error.is_some() || progress.waiting_since.is_some_and(is_late))
    }

    /// Returns true if some parts are saved up to a moment, or are given up. Otherwise hurries them.
    ///
    /// Failing rounds are given up after `patience_ms`, and at once if no restore would read this target.
    pub(super) fn flush(
        &self,
        parts: &[Part],
        moment: Instant,
        registry: &Registry,
        patience_ms: i64,
    ) -> bool {
        let is_given_up = |part: &PartProgress| {
            let is_over = part
                .waiting_since
                .is_none_or(|since| clock::now_ms() - since >= patience_ms);
            let is_restorable = self.protects || part.has_earlier || part.saved.is_some();
            part.error.is_some() && (is_over || !is_restorable)
        };
        let is_flushed = parts.iter().all(|&part| {
            self.has_saved(part, moment, registry) || self.parts.get(&part).is_some_and(is_given_up)
        });
        if !is_flushed {
            self.hurry.send_replace(());
        }
        is_flushed
    }
}

impl Backup<'_> {
    pub(super) fn update<T>(&self, part: Part, change: impl FnOnce(&mut PartProgress) -> T) -> T {
        change(self.job.status().parts.entry(part).or_default())
    }

    /// Creates the watch that tells if a part has changes to save.
    pub(super) fn watch(&self, part: Part, interest: fn(&[u8]) -> Interest) -> Arc<RowWatch> {
        self.update(part, |progress| {
            Arc::clone(progress.watch.insert(RowWatch::new(interest)))
        })
    }

    pub(super) fn note_waiting(&self, part: Part) {
        self.update(part, |progress| {
            *progress.waiting_since.get_or_insert_with(clock::now_ms)
        });
    }

    pub(super) fn note_saved(&self, part: Part, until: Instant) {
        if part == Part::Rows {
            let status = &mut *self.job.status();
            status.saved_accounts.clone_from(&status.accounts);
        }
        self.update(part, |progress| {
            (progress.saved, progress.waiting_since, progress.error) =
                (Some((until, clock::now_ms())), None, None);
        });
    }

    pub(super) fn note_failure(&self, part: Part, error: &dyn Display) {
        self.note_waiting(part);
        if self
            .update(part, |progress| progress.error.replace(error.to_string()))
            .is_none()
        {
            let (association, target) = (self.job.key.association, self.target.id);
            tracing::info!(%association, %target, ?part, %error, "cannot write a part of the backup; retrying");
        }
    }
}
