//! Progress and obstacle of the catch-ups of one replica, as its primary sees them.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

use filegrid_meta::node_api::{CatchUp, Obstacle};

use crate::limits::{FAILURE_SHOWN_MAX, OBSTACLE_WARNING_DELAY, RATE_SAMPLE_INTERVAL, RATE_WINDOW};
use crate::{since, system};

#[derive(Default)]
pub(crate) struct CatchUpProgress(RefCell<State>);

#[derive(Default)]
struct State {
    /// `None` between two attempts, and while the replica is current.
    attempt: Option<Attempt>,
    blocked: Option<Blocked>,
}

struct Attempt {
    begun: Instant,
    done_bytes: u64,
    total_bytes: Option<u64>,
    /// Values of `done_bytes` during the last [`RATE_WINDOW`], the oldest first.
    samples: VecDeque<(Instant, u64)>,
}

/// Failed attempts, none of which has got further than the first one.
struct Blocked {
    obstacle: Obstacle,
    since: Instant,
    /// Time since which the node of the replica has run at each failure.
    unexplained_since: Instant,
    /// Most bytes that one of the attempts has done.
    reached_bytes: u64,
    /// Codes of the obstacles that are in the log.
    warned: Vec<&'static str>,
}

impl CatchUpProgress {
    /// Notes a new connection.
    pub(crate) fn begin(&self) {
        let mut state = self.0.borrow_mut();
        state
            .blocked
            .take_if(|blocked| matches!(blocked.obstacle, Obstacle::CannotConnect { .. }));
        state.attempt = Some(Attempt {
            begun: system::now(),
            done_bytes: 0,
            total_bytes: None,
            samples: VecDeque::new(),
        });
    }

    pub(crate) fn set_total(&self, bytes: u64) {
        if let Some(attempt) = &mut self.0.borrow_mut().attempt {
            attempt.total_bytes = Some(bytes);
        }
    }

    /// Counts files that the replica already has.
    pub(crate) fn note_equal(&self, bytes: u64) {
        if let Some(attempt) = &mut self.0.borrow_mut().attempt {
            attempt.done_bytes += bytes;
        }
    }

    /// Counts bytes that the replica has stored.
    ///
    /// An attempt that gets further than the failed ones ends their obstacle.
    pub(crate) fn note_copied(&self, bytes: u64) {
        self.note_equal(bytes);
        let mut state = self.0.borrow_mut();
        let done_bytes = state.attempt.as_ref().map_or(0, |attempt| attempt.done_bytes);
        state
            .blocked
            .take_if(|blocked| done_bytes > blocked.reached_bytes);
    }

    /// Notes that the replica is current.
    pub(crate) fn finish(&self) {
        self.0.take();
    }

    /// Notes that an attempt has failed.
    ///
    /// `is_running` is true if the members hear from the node of the replica.
    pub(crate) fn block(&self, obstacle: Obstacle, is_running: bool) {
        let (mut state, now) = (self.0.borrow_mut(), system::now());
        let done_bytes = state.attempt.take().map_or(0, |attempt| attempt.done_bytes);
        let blocked = state.blocked.get_or_insert_with(|| Blocked {
            obstacle: Obstacle::Unknown,
            since: now,
            unexplained_since: now,
            reached_bytes: 0,
            warned: Vec::new(),
        });
        blocked.obstacle = obstacle;
        blocked.reached_bytes = blocked.reached_bytes.max(done_bytes);
        if !is_running {
            blocked.unexplained_since = now;
        }
    }

    /// Returns the time since the first of the attempts that have failed without getting further.
    pub(crate) fn blocked_for(&self) -> Duration {
        let state = self.0.borrow();
        state
            .blocked
            .as_ref()
            .map_or(Duration::ZERO, |blocked| since(blocked.since))
    }

    /// Returns true once for the obstacle with a code, when a restart can no longer explain it.
    pub(crate) fn take_warning(&self, code: &'static str) -> bool {
        let mut state = self.0.borrow_mut();
        let due = state.blocked.as_mut().filter(|blocked| {
            since(blocked.unexplained_since) >= OBSTACLE_WARNING_DELAY && !blocked.warned.contains(&code)
        });
        due.map(|blocked| blocked.warned.push(code)).is_some()
    }

    /// Returns the report for the members; `None` if the replica is current.
    pub(crate) fn report(&self) -> Option<CatchUp> {
        let State { attempt, blocked } = &mut *self.0.borrow_mut();
        let obstacle = blocked.as_ref().map(|blocked| blocked.obstacle.clone());
        let Some(attempt) = attempt else {
            return obstacle.map(CatchUp::from);
        };
        Some(CatchUp {
            done_bytes: attempt.done_bytes.min(attempt.total_bytes.unwrap_or(u64::MAX)),
            total_bytes: attempt.total_bytes,
            remaining_s: attempt.estimate_remaining_s(),
            obstacle: obstacle.filter(|_| since(attempt.begun) < FAILURE_SHOWN_MAX),
        })
    }
}

impl Attempt {
    fn estimate_remaining_s(&mut self) -> Option<u64> {
        let is_due = self
            .samples
            .back()
            .is_none_or(|(time, _)| since(*time) >= RATE_SAMPLE_INTERVAL);
        // The rows come first, and tell nothing about the rate of the files.
        if is_due && self.done_bytes > 0 {
            self.samples.push_back((system::now(), self.done_bytes));
            self.samples.retain(|(time, _)| since(*time) <= RATE_WINDOW);
        }
        let (time, bytes) = self
            .samples
            .front()
            .filter(|(time, _)| since(*time) >= RATE_SAMPLE_INTERVAL)?;
        let left_bytes = u128::from(self.total_bytes?.saturating_sub(self.done_bytes));
        let left_ms =
            (left_bytes * since(*time).as_millis()).checked_div(u128::from(self.done_bytes - bytes))?;
        u64::try_from(left_ms.div_ceil(1000)).ok()
    }
}
