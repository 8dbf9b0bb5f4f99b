//! Limits of concurrent work that associations share. Waiting associations take turns.
//!
//! Mirrors of an association may use as much of their limit as is still free for the others. A fixed part would be too
//! small for one customer, or too large for a hundred.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use filegrid_tree::AssociationId;
use futures::channel::oneshot;
use parking_lot::Mutex;
use tokio::sync::watch;

/// Rule that decides if an association gets a further turn.
#[derive(Debug, Clone, Copy)]
pub enum Limit {
    /// Fixed numbers of turns at a time.
    Fixed {
        /// Turns of all associations.
        all: usize,
        /// Turns of one association, so that it leaves room for the others.
        association: usize,
    },
    /// An association may have as much as is left for the others, and always one turn.
    ///
    /// So slow work of one customer never holds everything, and a single busy association gets half.
    Shared {
        /// Turns of all associations.
        all: usize,
        /// Bytes of all turns.
        bytes: usize,
    },
}

/// Turns in use, and their bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Usage {
    count: usize,
    bytes: usize,
}

/// Limit with its usage.
#[derive(Debug)]
pub struct Turns {
    limit: Limit,
    state: Mutex<State>,
    freed: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct State {
    all: Usage,
    used: HashMap<AssociationId, Usage>,
    /// Bytes of the turns that each association waits for, with their receivers.
    waiting: HashMap<AssociationId, VecDeque<(usize, oneshot::Sender<Turn>)>>,
    /// Keys of `waiting`, the next one first.
    order: VecDeque<AssociationId>,
}

impl State {
    fn admits(&self, limit: Limit, association: AssociationId, bytes: usize) -> bool {
        let own = self.used.get(&association).copied().unwrap_or_default();
        match limit {
            Limit::Fixed { all, association } => self.all.count < all && own.count < association,
            Limit::Shared { all, bytes: max } => {
                let free_count = all.saturating_sub(self.all.count + 1);
                let free_bytes = max.saturating_sub(self.all.bytes + bytes);
                own.count == 0 || (own.count < free_count && own.bytes + bytes <= free_bytes)
            }
        }
    }

    /// Removes the first waiter that the limit admits after a turn of `ended`.
    ///
    /// Its association moves to the end.
    fn pop_waiter(
        &mut self,
        limit: Limit,
        ended: AssociationId,
    ) -> Option<(AssociationId, usize, oneshot::Sender<Turn>)> {
        let is_admitted = |association: &AssociationId| {
            let first = self.waiting.get(association).and_then(VecDeque::front);
            first.is_some_and(|(bytes, _)| self.admits(limit, *association, *bytes))
        };
        // Thousands of associations may wait, so only those are checked for which something has changed.
        let next = match limit {
            Limit::Fixed { all, .. } if self.all.count >= all => return None,
            Limit::Fixed { all, .. } if self.all.count + 1 < all => {
                let ended = Some(ended).filter(is_admitted)?;
                self.order.iter().position(|association| *association == ended)?
            }
            Limit::Fixed { .. } | Limit::Shared { .. } => self.order.iter().position(is_admitted)?,
        };
        let association = self.order.remove(next)?;
        let waiters = self.waiting.get_mut(&association)?;
        let (bytes, sender) = waiters.pop_front()?;
        if waiters.is_empty() {
            self.waiting.remove(&association);
        } else {
            self.order.push_back(association);
        }
        Some((association, bytes, sender))
    }
}

impl Turns {
    /// Creates a limit without turns in use.
    #[must_use]
    pub fn new(limit: Limit) -> Arc<Self> {
        Arc::new(Self {
            limit,
            state: Mutex::default(),
            freed: watch::Sender::new(()),
        })
    }

    /// Takes a turn for work with so many bytes; `None` if the association has to wait for others.
    pub fn try_take(self: &Arc<Self>, association: AssociationId, bytes: usize) -> Option<Turn> {
        self.grant(&mut self.state.lock(), association, bytes)
    }

    /// Waits for a turn. If the future is dropped and created again, the association keeps its place.
    pub async fn take(self: &Arc<Self>, association: AssociationId, bytes: usize) -> Turn {
        loop {
            let granted = {
                let state = &mut *self.state.lock();
                if let Some(turn) = self.grant(state, association, bytes) {
                    return turn;
                }
                let waiters = state.waiting.entry(association).or_default();
                if waiters.is_empty() {
                    state.order.push_back(association);
                }
                waiters.pop_back_if(|(_, sender)| sender.is_canceled());
                let (sender, granted) = oneshot::channel();
                waiters.push_back((bytes, sender));
                granted
            };
            if let Ok(turn) = granted.await {
                return turn;
            }
        }
    }

    /// Returns a receiver that changes whenever a turn has ended.
    #[must_use]
    pub fn freed(&self) -> watch::Receiver<()> {
        self.freed.subscribe()
    }

    /// Returns the bytes of all turns in use.
    #[must_use]
    pub fn used_bytes(&self) -> usize {
        self.state.lock().all.bytes
    }

    fn grant(self: &Arc<Self>, state: &mut State, association: AssociationId, bytes: usize) -> Option<Turn> {
        if !state.admits(self.limit, association, bytes) {
            return None;
        }
        for usage in [&mut state.all, state.used.entry(association).or_default()] {
            usage.count += 1;
            usage.bytes += bytes;
        }
        Some(Turn {
            turns: Arc::clone(self),
            association,
            bytes,
        })
    }
}

/// Permission for some work, which ends when it is dropped.
#[derive(Debug)]
pub struct Turn {
    turns: Arc<Turns>,
    association: AssociationId,
    bytes: usize,
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut guard = self.turns.state.lock();
        let state = &mut *guard;
        let own = state.used.entry(self.association).or_default();
        for usage in [&mut state.all, &mut *own] {
            usage.count -= 1;
            usage.bytes -= self.bytes;
        }
        if own.count == 0 {
            state.used.remove(&self.association);
        }
        let mut granted = Vec::new();
        while let Some((association, bytes, sender)) = state.pop_waiter(self.turns.limit, self.association) {
            if !sender.is_canceled() {
                granted.extend(self.turns.grant(state, association, bytes).zip(Some(sender)));
            }
        }
        // A turn that nobody receives is dropped, which needs the lock.
        drop(guard);
        for (turn, sender) in granted {
            let _ = sender.send(turn);
        }
        self.turns.freed.send_replace(());
    }
}

#[cfg(test)]
mod tests {
    use futures::stream::FuturesUnordered;
    use futures::{FutureExt as _, StreamExt as _};

    use super::*;

    const COUNT: usize = 512;
    const BYTES: usize = 256 << 20;
    const SHARED: Limit = Limit::Shared {
        all: COUNT,
        bytes: BYTES,
    };

    fn key(association: u128) -> AssociationId {
        AssociationId::from_u128(association)
    }

    fn fixed(all: usize, association: usize) -> Arc<Turns> {
        Turns::new(Limit::Fixed { all, association })
    }

    /// Takes turns until there is no further one.
    fn take_all(turns: &Arc<Turns>, association: u128, bytes: usize) -> Vec<Turn> {
        std::iter::from_fn(|| turns.try_take(key(association), bytes)).collect()
    }

    #[tokio::test]
    async fn associations_take_turns() {
        let turns = &fixed(1, 1);
        let first = take_all(turns, 9, 0);
        let wait = |(association, id)| turns.take(key(association), 0).map(move |_| id);
        let waiters = [(1, 1), (1, 2), (1, 3), (2, 4), (3, 5), (2, 6)];
        let mut waiting: FuturesUnordered<_> = waiters.into_iter().map(wait).collect();
        assert!(waiting.next().now_or_never().is_none());
        drop(first);
        assert_eq!(waiting.collect::<Vec<_>>().await, [1, 4, 5, 2, 6, 3]);
        let state = turns.state.lock();
        assert!(state.order.is_empty() && state.waiting.is_empty() && state.used.is_empty());
    }

    #[test]
    fn an_association_at_its_limit_delays_no_others() {
        let turns = fixed(4, 2);
        let (first, mut second) = (take_all(&turns, 1, 5), take_all(&turns, 2, 0));
        assert_eq!((first.len(), second.len(), turns.used_bytes()), (2, 2, 10));
        let [mut limited, mut other] = [1, 3].map(|association| Box::pin(turns.take(key(association), 0)));
        assert!(limited.as_mut().now_or_never().is_none() && other.as_mut().now_or_never().is_none());
        second.pop();
        assert!(limited.as_mut().now_or_never().is_none() && other.now_or_never().is_some());
    }

    #[test]
    fn a_repeated_wait_keeps_its_place_and_a_dropped_one_holds_nothing() {
        let turns = fixed(1, 1);
        let first = take_all(&turns, 9, 0);
        for association in [1, 2, 3, 2, 2] {
            assert!(turns.take(key(association), 0).now_or_never().is_none());
        }
        let [mut later, mut earlier] = [3, 2].map(|association| Box::pin(turns.take(key(association), 0)));
        assert!(later.as_mut().now_or_never().is_none() && earlier.as_mut().now_or_never().is_none());
        drop(first);
        assert!(later.as_mut().now_or_never().is_none());
        // It has the turn, and never looks at it.
        drop(earlier);
        assert!(later.now_or_never().is_some());
    }

    #[test]
    fn a_busy_association_leaves_room_for_others() {
        let turns = Turns::new(SHARED);
        let first = take_all(&turns, 1, 0);
        assert_eq!(first.len(), COUNT / 2);
        let second = take_all(&turns, 2, 0);
        assert_eq!(second.len(), COUNT / 4);
        let others: Vec<_> = (3..100)
            .map(|association| take_all(&turns, association, 0))
            .collect();
        assert!(others.iter().all(|other| !other.is_empty()));
        drop((first, second, others));
        let state = turns.state.lock();
        assert_eq!((state.all, state.used.len()), (Usage::default(), 0));
    }

    #[test]
    fn memory_is_limited_except_for_the_first_turn() {
        let turns = Turns::new(SHARED);
        let part = 8 << 20;
        let first = take_all(&turns, 1, part);
        assert_eq!(first.len(), BYTES / part / 2);
        assert_eq!(take_all(&turns, 2, 4 * BYTES).len(), 1);
    }

    #[tokio::test]
    async fn the_end_of_a_turn_is_noticed_even_before_the_wait() {
        let turns = Turns::new(SHARED);
        let mut freed = turns.freed();
        drop(turns.try_take(key(1), 1));
        freed.changed().await.unwrap();
        assert!(!freed.has_changed().unwrap());
    }
}
