//! The groups that a process serves, and the way of clients to them.
//!
//! The *front* of a process has the listeners. Each group runs behind it on shards of its own, and comes and goes. A
//! connection moves to the shards of its group, so that clients of the same machine need no relay.
//!
//! The operator's connections move too, for requests about one association. Lists and histories ask each group through
//! the relay port, a local group at the address to which that port is bound.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use filegrid_common::registry::NO_NODE;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::limits::{PASSES_MAX_COUNT, PASSES_PAUSE, PASSES_QUICK_COUNT};
use crate::mailbox::Sender;
use crate::uring;

/// ID under which the front is listed beside the groups.
pub const FRONT: u64 = NO_NODE;

/// Switch that is on while a group or the front takes no new clients. Cheap to clone.
#[derive(Clone, Default)]
pub struct Hold {
    is_on: Arc<AtomicBool>,
    changed: Arc<Notify>,
}

impl Hold {
    /// Returns true while new clients must wait, or go elsewhere.
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Acquire)
    }

    /// Turns the hold on or off.
    pub fn set(&self, is_on: bool) {
        if self.is_on.swap(is_on, Ordering::AcqRel) != is_on {
            self.changed.notify_waiters();
        }
    }

    /// Waits until the hold is on, or off.
    pub async fn until(&self, is_on: bool) {
        loop {
            let changed = self.changed.notified();
            if self.is_on() == is_on {
                return;
            }
            changed.await;
        }
    }

    /// Returns the flag behind [`Self::is_on`], for code that only reads it.
    #[must_use]
    pub fn flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.is_on)
    }
}

/// A part of each running group, such as the queues to its shards, with the hold of the group.
pub struct LocalGroups<T>(Mutex<BTreeMap<u64, (Hold, Arc<T>)>>);

impl<T> Default for LocalGroups<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> LocalGroups<T> {
    /// Lists a group that has begun to serve.
    pub fn add(&self, group: u64, hold: &Hold, part: Arc<T>) {
        self.0.lock().insert(group, (hold.clone(), part));
    }

    /// Removes a group, if it is listed.
    pub fn remove(&self, group: u64) {
        self.0.lock().remove(&group);
    }

    /// Returns the part of a group, even if that is held.
    #[must_use]
    pub fn get(&self, group: u64) -> Option<(Hold, Arc<T>)> {
        self.0.lock().get(&group).cloned()
    }

    /// Returns the part of a group that takes new clients.
    #[must_use]
    pub fn open(&self, group: u64) -> Option<Arc<T>> {
        let (hold, part) = self.get(group)?;
        (!hold.is_on()).then_some(part)
    }

    /// Waits while a group is held, and returns its part if it still runs here.
    pub async fn wait_for(&self, group: u64) -> Option<Arc<T>> {
        loop {
            let (hold, part) = self.get(group)?;
            if !hold.is_on() {
                return Some(part);
            }
            hold.until(false).await;
        }
    }
}

/// Queues to the shards of each group and of the front, for connections of one kind.
pub type GroupQueues<T> = LocalGroups<Vec<Sender<T>>>;

/// Way of connections from a shard to those with its number in the other groups and the front.
pub struct Passage<T> {
    queues: Arc<GroupQueues<T>>,
    shard: usize,
    /// Hold of the group of this shard; `None` on the front.
    own_hold: Option<Hold>,
    front_hold: Hold,
}

impl<T> Default for Passage<T> {
    /// Returns the passage of a process without groups.
    fn default() -> Self {
        Self::new(Arc::default(), 0, None)
    }
}

impl<T> Passage<T> {
    /// Creates the passage of a shard.
    ///
    /// `own_hold` is that of its group; `None` on the front, which must be listed.
    #[must_use]
    pub fn new(queues: Arc<GroupQueues<T>>, shard: usize, own_hold: Option<Hold>) -> Self {
        Self {
            front_hold: queues.get(FRONT).map(|(hold, _)| hold).unwrap_or_default(),
            queues,
            shard,
            own_hold,
        }
    }

    /// Returns true if the group of this shard takes no new requests.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.own_hold.as_ref().is_some_and(Hold::is_on)
    }

    /// Returns true if the process stops, so that clients should connect to another one.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.front_hold.is_on()
    }

    /// Returns the queue to the front.
    #[must_use]
    pub fn to_front(&self) -> Option<Sender<T>> {
        self.pick(&self.queues.get(FRONT)?.1)
    }

    /// Returns the queue for a client of another group; `None` if this shard must relay it.
    ///
    /// Only the front relays and waits for a group, so that the end of one group affects no client of another.
    /// `passes` counts how often the request has moved already.
    pub async fn to_group(&self, group: u64, passes: u8) -> Option<Sender<T>> {
        if passes >= PASSES_MAX_COUNT {
            return None;
        }
        if passes > PASSES_QUICK_COUNT {
            uring::sleep(PASSES_PAUSE).await;
        }
        if self.own_hold.is_none() {
            return self.pick(&self.queues.wait_for(group).await?);
        }
        let direct = self.queues.open(group).and_then(|shards| self.pick(&shards));
        direct.or_else(|| self.to_front())
    }

    fn pick(&self, shards: &[Sender<T>]) -> Option<Sender<T>> {
        shards.get(self.shard).filter(|queue| !queue.is_closed()).cloned()
    }
}
