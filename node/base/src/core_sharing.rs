//! Moves a thread to the core of a shard while the two only take turns.
//!
//! Waking an idle core costs more than a small request. So a thread that passes one request at a time to a shard is
//! faster on that shard's core, and a thread with work of its own is faster on another one.
//!
//! An SSH thread still passes each request to the shard: the reply to an open or a write must report a missing right or
//! a full quota, and only the shard knows those. Replying to both without the shard is hardly faster.

use std::cell::{LazyCell, RefCell};
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use crate::{shard_load, uring};

/// Turns in a row after which a thread moves. A large transfer has fewer.
const TURNS_MIN_COUNT: u32 = 16;

/// Session that takes turns with a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Partner {
    /// Number that tells the session from the others of its thread.
    pub session: usize,
    /// Core of its shard, from [`offered_core`].
    pub core: usize,
}

#[derive(Default)]
struct Turns {
    partner: Option<Partner>,
    count: u32,
    visit: Option<Visit>,
}

/// Stay of this thread on the core of a shard, which ends with the value.
struct Visit {
    has_guest: &'static AtomicBool,
    former_cores: CpuSet,
}

/// True for each core that a thread has moved to.
///
/// A second thread there would wait while other cores are idle.
static HAS_GUEST: [AtomicBool; CpuSet::MAX_CPU] = [const { AtomicBool::new(false) }; CpuSet::MAX_CPU];

thread_local! {
    static TURNS: RefCell<Turns> = RefCell::default();
    /// Core of this shard, if it is pinned.
    static OWN_CORE: LazyCell<Option<usize>> = const {
        LazyCell::new(|| match uring::cores().ok()?.as_slice() {
            [core] => Some(*core),
            _ => None,
        })
    };
}

/// Returns the core of this shard if the shard is pinned, and has room for another thread.
#[must_use]
pub fn offered_core() -> Option<usize> {
    OWN_CORE.with(|core| **core).filter(|_| shard_load::is_free())
}

/// Notes that this thread has passed on a request, and has nothing to do until the reply.
pub fn take_turn(partner: Partner) {
    if TURNS.with_borrow(|turns| turns.partner != Some(partner)) {
        leave();
    }
    TURNS.with_borrow_mut(|turns| {
        turns.partner = Some(partner);
        turns.count = turns.count.saturating_add(1);
        if turns.count == TURNS_MIN_COUNT {
            turns.visit = Visit::begin(partner.core);
        }
    });
}

/// Notes that this thread has other work, and lets it use all its cores again.
pub fn leave() {
    drop(TURNS.take());
}

impl Visit {
    /// Restricts this thread to one of its cores, unless that core has a guest.
    fn begin(core: usize) -> Option<Self> {
        let has_guest = HAS_GUEST.get(core)?;
        let former_cores = sched_getaffinity(None).ok().filter(|all| all.is_set(core))?;
        if has_guest.swap(true, Ordering::Relaxed) {
            return None;
        }
        let visit = Self {
            has_guest,
            former_cores,
        };
        let mut one = CpuSet::new();
        one.set(core);
        sched_setaffinity(None, &one).ok().map(|()| visit)
    }
}

impl Drop for Visit {
    fn drop(&mut self) {
        // This fails only if the process has lost all those cores, and the kernel has then chosen others.
        let _ = sched_setaffinity(None, &self.former_cores);
        self.has_guest.store(false, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::uring::cores;

    #[test]
    fn a_thread_shares_a_core_only_while_one_session_takes_turns() {
        let all = cores().unwrap();
        let core = all[0];
        let take_turns = |session, count| (0..count).for_each(|_| take_turn(Partner { session, core }));
        take_turns(1, TURNS_MIN_COUNT - 1);
        assert_eq!(cores().unwrap(), all);
        take_turns(1, 100);
        assert_eq!(cores().unwrap(), [core]);
        take_turns(2, 1);
        assert_eq!(cores().unwrap(), all);
        take_turns(2, 100);
        assert_eq!(cores().unwrap(), [core]);
        assert!(Visit::begin(core).is_none(), "a core takes one guest");
        leave();
        assert_eq!(cores().unwrap(), all);
    }
}
