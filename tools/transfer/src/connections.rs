//! Number of simultaneous requests, which follows the sessions that the server grants.

use std::time::Instant;

use parking_lot::{Condvar, Mutex};

use crate::limits::CONNECTIONS_GROWTH_INTERVAL;
use crate::workers::now;

pub(crate) struct Connections {
    max_count: usize,
    state: Mutex<State>,
    freed: Condvar,
}

struct State {
    used_count: usize,
    allowed_count: usize,
    /// Time at which `allowed_count` was set.
    changed: Instant,
}

/// Right to run one request.
pub(crate) struct Permit<'a>(&'a Connections);

impl Connections {
    pub(crate) fn new(max_count: usize) -> Self {
        let state = State {
            used_count: 0,
            allowed_count: max_count,
            changed: now(),
        };
        Self {
            max_count,
            state: Mutex::new(state),
            freed: Condvar::new(),
        }
    }

    /// Waits until a further request may run.
    pub(crate) fn acquire(&self) -> Permit<'_> {
        let mut state = self.state.lock();
        if state.allowed_count < self.max_count && now() - state.changed > CONNECTIONS_GROWTH_INTERVAL {
            (state.allowed_count, state.changed) = (state.allowed_count + 1, now());
        }
        self.freed
            .wait_while(&mut state, |state| state.used_count >= state.allowed_count);
        state.used_count += 1;
        Permit(self)
    }
}

impl Permit<'_> {
    /// Notes that the server had no session for this request. Returns true if other requests are running.
    pub(crate) fn reduce(&self) -> bool {
        let mut state = self.0.state.lock();
        let others_count = state.used_count - 1;
        (state.allowed_count, state.changed) = (others_count.clamp(1, state.allowed_count), now());
        others_count > 0
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.0.state.lock().used_count -= 1;
        self.0.freed.notify_all();
    }
}
