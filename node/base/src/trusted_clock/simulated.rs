//! The wall clock of one machine of a simulation.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use super::judge::Judge;
use super::read;
use crate::clock;

thread_local! {
    /// Clock of the machine whose process runs at this moment.
    static CURRENT: RefCell<Option<Rc<SimulatedClock>>> = const { RefCell::new(None) };
}

/// A wall clock that can leap, with the last time that its machine has trusted.
pub struct SimulatedClock {
    offset_ms: Cell<i64>,
    /// `None` on a machine that trusts every time.
    pub(super) judge: RefCell<Option<Judge>>,
}

impl SimulatedClock {
    /// Creates a clock that is right. Without `has_judge`, every later time is trusted too.
    #[must_use]
    pub fn new(has_judge: bool) -> Rc<Self> {
        Rc::new(Self {
            offset_ms: Cell::new(0),
            judge: RefCell::new(has_judge.then(|| Judge::new(None, false, read()))),
        })
    }

    /// Sets the difference to the true time.
    pub fn set_offset(&self, offset_ms: i64) {
        self.offset_ms.set(offset_ms);
    }

    /// Makes a clock that of this thread. `None` returns to the true time.
    pub fn select(selected: Option<&Rc<Self>>) {
        clock::set_offset(selected.map_or(0, |selected| selected.offset_ms.get()));
        CURRENT.set(selected.cloned());
    }

    pub(super) fn current() -> Option<Rc<Self>> {
        CURRENT.with_borrow(Clone::clone)
    }
}
