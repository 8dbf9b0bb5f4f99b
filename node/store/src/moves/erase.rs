//! Removes the copy of an association that has left, or whose arrival was abandoned.
//!
//! The metadata cluster learns nothing of it: its rows are those of the home node.

use std::collections::BTreeMap;

use filegrid_base::uring;
use filegrid_tree::AssociationId;

use super::owned_rows::{KeyRange, association_ranges, directories_of, directory_ranges, only, take_rows};
use crate::committer::{MoveTurn, MovedRows};
use crate::limits::MOVE_STEP_COUNT;
use crate::{Committer, Consumer, ResidenceState, StoreError};

impl Committer {
    /// Removes all rows of an association that is gone, or the notes on the arrival of one that is here.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read, or the log not written. Another call continues.
    pub async fn clean_after_move(&self, association: AssociationId) -> Result<(), StoreError> {
        let turn = self.move_turn(association)?;
        match self.residence(association).map(|residence| residence.state) {
            Some(ResidenceState::Gone) => turn.erase_rows().await?,
            Some(ResidenceState::Home) => {}
            _ => return Err(StoreError::Moving),
        }
        let notes = [Consumer::ArrivedDirectory, Consumer::ArrivedBlob].into_iter();
        let notes = notes.map(|consumer| consumer.range_of(association));
        turn.clear(notes, &MovedRows::new()).await
    }
}

impl MoveTurn<'_> {
    /// Removes all rows of the association, from the leaves up, so that a crash leaves the rest reachable.
    pub(super) async fn erase_rows(&self) -> Result<(), StoreError> {
        let (committer, association) = (self.committer, self.association);
        let directories = directories_of(self.view().as_ref(), association).await?;
        let ranges = committer.upload_keys(association).into_iter().map(only);
        let ranges = ranges.chain(directories.into_iter().rev().flat_map(directory_ranges));
        self.clear(
            ranges.chain(association_ranges(association, committer.number())),
            &MovedRows::new(),
        )
        .await
    }

    /// Removes the rows of some ranges in their order, except for those in `kept`.
    pub(super) async fn clear(
        &self,
        ranges: impl Iterator<Item = KeyRange>,
        kept: &MovedRows,
    ) -> Result<(), StoreError> {
        let (mut removed, mut work) = (Vec::new(), 0);
        for mut range in ranges {
            while range.0 < range.1 {
                let rows = take_rows(self.view().as_ref(), &mut range)?;
                work += 1 + rows.len();
                removed.extend(
                    rows.into_iter()
                        .filter(|(key, _)| !kept.contains_key(key))
                        .map(|(key, _)| (key, None)),
                );
                if work >= MOVE_STEP_COUNT {
                    work = 0;
                    self.write(std::mem::take(&mut removed), BTreeMap::new()).await?;
                    uring::yield_now().await;
                }
            }
        }
        self.write(removed, BTreeMap::new()).await
    }
}
