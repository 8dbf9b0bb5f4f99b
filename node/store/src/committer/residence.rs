//! State of an association that moves to or from a log, which takes its changes only at home.
//!
//! # Layout
//!
//! `w`, `z`, `r`, association (16): [`Residence`] as JSON. An association that has never moved has no such row.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use filegrid_tree::{AssociationId, Change, View, apply};
use serde::{Deserialize, Serialize};

use super::Committer;
use crate::event_log::last_event;
use crate::kv::{KvBatch, KvError, continue_if, read_decoded};
use crate::moves::owned_rows::association_of;
use crate::{Consumer, EventLog, RowWatch, StoreError, WatchedRows};

/// State of the copy that a log has of an association.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Residence {
    /// Part of the copy in the move.
    pub state: ResidenceState,
    /// Generation of the home node from which the copy is.
    pub generation: u64,
    /// Time at which the association was created. A later one may have its key.
    pub created_at: Option<i64>,
    /// Version of the move for which the copy is made or complete.
    pub attempt: u64,
    /// Version that no file of the copy exceeds.
    pub latest_version: u64,
}

/// Part of a copy in a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ResidenceState {
    /// It is incomplete.
    Arriving,
    /// It is complete, and waits for the switch.
    Arrived,
    /// It takes changes.
    Home,
    /// It is complete, and another node may be the home node.
    Leaving,
    /// It is being erased, or was.
    Gone,
}

impl Residence {
    /// Returns true if an arriving copy may replace this one.
    pub(crate) fn yields_to(&self, arriving: &Self) -> bool {
        match self.state {
            ResidenceState::Home | ResidenceState::Leaving => self.generation < arriving.generation,
            ResidenceState::Arriving | ResidenceState::Arrived => self.attempt < arriving.attempt,
            ResidenceState::Gone => self.generation <= arriving.generation,
        }
    }

    /// Returns true if a view shows a copy of an association that a move has closed.
    #[must_use]
    pub fn is_closed_in(view: &dyn View, association: AssociationId) -> bool {
        let key = Consumer::Residence.key(&[association.as_bytes()]);
        let decode = |value: &[u8]| serde_json::from_slice::<Self>(value).ok();
        let residence = read_decoded(view, &key, "a residence", decode);
        matches!(residence, Ok(Some(residence)) if residence.state != ResidenceState::Home)
    }

    /// Decodes a row; `None` if it is another one.
    pub(super) fn of_row(key: &[u8], value: Option<&[u8]>) -> Option<(AssociationId, Option<Self>)> {
        let association = key.last_chunk().filter(|_| Consumer::Residence.owns(key))?;
        let residence = value.map(serde_json::from_slice).transpose().ok()?;
        Some((AssociationId::from_bytes(*association), residence))
    }
}

impl EventLog {
    /// Returns true if the rows of an association are those of a copy that a move has closed.
    ///
    /// They may be incomplete, so no job may act on them.
    #[must_use]
    pub fn is_closed(&self, association: AssociationId) -> bool {
        Residence::is_closed_in(self.view().as_ref(), association)
    }
}

/// Associations of a log that move or have moved.
#[derive(Default)]
pub(super) struct Residences {
    all: RefCell<BTreeMap<AssociationId, Residence>>,
    /// Those with a [`MoveTurn`].
    busy: RefCell<BTreeSet<AssociationId>>,
    /// Those that are being sent, or backed up.
    watched: RefCell<BTreeMap<AssociationId, Vec<Weak<RowWatch>>>>,
}

impl Residences {
    /// Reads the associations that `is_own` accepts.
    pub(super) fn read(view: &dyn View, is_own: &dyn Fn(AssociationId) -> bool) -> Result<Self, StoreError> {
        let (mut read, mut is_valid, (from, to)) = (Self::default(), true, Consumer::Residence.range());
        view.scan(&from, &to, &mut |key, value| {
            match Residence::of_row(key, Some(value)) {
                Some((key, Some(residence))) => {
                    read.all.get_mut().extend(is_own(key).then_some((key, residence)))
                }
                _ => is_valid = false,
            }
            continue_if(is_valid)
        })?;
        let invalid =
            || StoreError::Damaged("cannot read the state of a move: its row is invalid".to_owned());
        is_valid.then_some(read).ok_or_else(invalid)
    }

    /// Notes the keys of a change that is applied.
    pub(super) fn note_change(&self, change: &Change) -> Result<(), StoreError> {
        let watched = self.watched.borrow();
        for watch in watched
            .get(&change.association)
            .into_iter()
            .flatten()
            .filter_map(Weak::upgrade)
        {
            apply(change, &mut &*watch)?;
        }
        Ok(())
    }
}

/// Sole right to write the rows of a move of an association.
pub(crate) struct MoveTurn<'c> {
    pub committer: &'c Committer,
    pub association: AssociationId,
}

impl Drop for MoveTurn<'_> {
    fn drop(&mut self) {
        self.committer
            .residences
            .busy
            .borrow_mut()
            .remove(&self.association);
    }
}

impl MoveTurn<'_> {
    pub(crate) fn view(&self) -> Box<dyn View + Send> {
        self.committer.rows.snapshot()
    }

    /// Stores the residence durably, after all changes that the log has taken.
    pub(crate) async fn set_residence(&self, new: Option<Residence>) -> Result<(), StoreError> {
        let (committer, association) = (self.committer, self.association);
        let note = || {
            let mut all = committer.residences.all.borrow_mut();
            all.remove(&association);
            all.extend(new.map(|new| (association, new)));
            // The cursor continues without asking for the association.
            committer.purge_cursor.take();
        };
        let value = new.as_ref().map(serde_json::to_vec).transpose();
        let value = value.map_err(|error| StoreError::Bug(error.to_string()))?;
        let row = (Consumer::Residence.key(&[association.as_bytes()]), value);
        committer.version.set(
            committer
                .version
                .get()
                .max(new.map_or(0, |new| new.latest_version)),
        );
        let applied = committer.append_moved(row, None, None).await?;
        let opens = new.is_none_or(|new| new.state == ResidenceState::Home);
        if !opens {
            note();
        }
        applied.await.map_err(|_| StoreError::Fenced)?;
        committer.log.sync().await?;
        if opens && committer.check_open(association).is_err() {
            committer
                .reload(association)
                .inspect_err(|error| committer.fence(error))?;
        }
        note();
        Ok(())
    }
}

impl Committer {
    /// Returns the residence of an association; `None` if it has never moved to or from this log.
    #[must_use]
    pub fn residence(&self, association: AssociationId) -> Option<Residence> {
        self.residences.all.borrow().get(&association).copied()
    }

    /// Returns the associations that have a residence.
    #[must_use]
    pub fn moved_associations(&self) -> Vec<AssociationId> {
        self.residences.all.borrow().keys().copied().collect()
    }

    /// Replaces the residence of an association durably. The future must not be dropped while the log runs.
    ///
    /// # Errors
    ///
    /// [`StoreError::Moving`] if it is not `old`, or another step is running. Otherwise if the log is full or fenced.
    pub async fn replace_residence(
        &self,
        association: AssociationId,
        old: Option<Residence>,
        new: Option<Residence>,
    ) -> Result<(), StoreError> {
        let turn = self.move_turn(association)?;
        if self.residence(association) != old {
            return Err(StoreError::Moving);
        }
        turn.set_residence(new).await
    }

    pub(crate) fn move_turn(&self, association: AssociationId) -> Result<MoveTurn<'_>, StoreError> {
        if !self.residences.busy.borrow_mut().insert(association) {
            return Err(StoreError::Moving);
        }
        Ok(MoveTurn {
            committer: self,
            association,
        })
    }

    /// Refuses a write for an association that is not at home.
    pub(super) fn check_open(&self, association: AssociationId) -> Result<(), StoreError> {
        match self.residence(association) {
            Some(residence) if residence.state != ResidenceState::Home => Err(StoreError::Moving),
            _ => Ok(()),
        }
    }

    /// Works like [`Self::check_open`] for the association that a key names, if any.
    pub(super) fn check_open_row(&self, key: &[u8]) -> Result<(), StoreError> {
        association_of(key).map_or(Ok(()), |association| self.check_open(association))
    }

    /// Passes the changed keys of an association to a watch, until that is dropped.
    pub(crate) fn watch_keys(&self, association: AssociationId, watch: &Arc<RowWatch>) {
        let (mut watched, new) = (self.residences.watched.borrow_mut(), Arc::downgrade(watch));
        let watches = watched.entry(association).or_default();
        watches.retain(|known| known.strong_count() > 0 && !known.ptr_eq(&new));
        watches.push(new);
    }

    /// Takes the keys of a watch together with a snapshot. No batch can come between the two.
    pub(crate) fn take_changes(
        &self,
        association: AssociationId,
        watch: &Arc<RowWatch>,
    ) -> Result<WatchedRows, StoreError> {
        self.check_open(association)?;
        self.watch_keys(association, watch);
        let (view, sequence) = self.snapshot_with_sequence();
        Ok(WatchedRows {
            view,
            sequence,
            changed: watch.take(),
        })
    }

    /// Returns the keys of the uploads that the accounts of an association can continue.
    pub(crate) fn upload_keys(&self, association: AssociationId) -> BTreeSet<Vec<u8>> {
        self.resumable_uploads
            .borrow()
            .keys_of(association)
            .cloned()
            .collect()
    }

    /// Writes rows to the tree, and notes those that a move or a backup has to send again.
    pub(super) fn write_batch(&self, batch: KvBatch) -> Result<(), KvError> {
        let watched = self.residences.watched.borrow();
        for (key, _) in batch.entries.iter().take_while(|_| !watched.is_empty()) {
            let watches = association_of(key).and_then(|association| watched.get(&association));
            watches
                .into_iter()
                .flatten()
                .filter_map(Weak::upgrade)
                .for_each(|watch| watch.note(key));
        }
        self.rows.write(batch)
    }

    /// Replaces all that the committer keeps in memory about an association, and wakes its background work.
    fn reload(&self, association: AssociationId) -> Result<(), StoreError> {
        let view = self.rows.snapshot();
        self.queue.entries.borrow_mut().forget_directories();
        self.event_state.borrow_mut().forget(association);
        self.last_events
            .borrow_mut()
            .insert(association, last_event(view.as_ref(), association)?);
        self.usage.borrow_mut().forget(association);
        self.bins_drained_until.borrow_mut().remove(&association);
        self.bins_searched_until.borrow_mut().remove(&association);
        self.lost.borrow_mut().forget(association);
        self.unhashed.set(self.unhashed.get() + 1);
        self.detached.set(true);
        self.has_placeholders.set(true);
        Ok(())
    }
}
