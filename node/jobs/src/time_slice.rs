//! Slices in which the jobs of associations share the time of their thread.

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use filegrid_base::clock;
use filegrid_tree::AssociationId;
use tokio::task::yield_now;

use crate::Turns;

/// Time for which a job computes before others have their turns.
const SLICE: Duration = Duration::from_millis(1);

/// Time of the thread that a job may still use.
///
/// Each association has one slice in a round of the scheduler, however many of its jobs of a kind are busy.
pub struct TimeSlice {
    turns: Arc<Turns>,
    association: AssociationId,
    end: Cell<Instant>,
}

impl TimeSlice {
    pub(crate) fn new(turns: &Arc<Turns>, association: AssociationId) -> Self {
        Self {
            turns: Arc::clone(turns),
            association,
            end: Cell::new(clock::monotonic() + SLICE),
        }
    }

    /// Yields the thread until the next turn of the association, and begins a slice.
    pub async fn yield_turn(&self) {
        let _turn = self.turns.take(self.association, 0).await;
        yield_now().await;
        self.end.set(clock::monotonic() + SLICE);
    }

    /// Begins the next slice if this one is over.
    pub async fn renew(&self) {
        if clock::monotonic() >= self.end.get() {
            self.yield_turn().await;
        }
    }
}
