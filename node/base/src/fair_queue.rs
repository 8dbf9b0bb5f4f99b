//! Fair queue: shares the time of a shard among associations, and networks of clients without a login.
//!
//! A shard runs one task after the other, so a hundred requests of one association would delay each request
//! of another one. While several parties are active, a shard starts only a few units of work before it polls
//! its sockets again, and the parties take turns. A party that is active alone never waits.
//!
//! Long computations, such as listings, run in slices of 50 µs. Counting steps does not work, because their cost
//! depends on names and patterns. A separate thread would lack the shard's cache of rows, and a core on small machines.

use std::cell::RefCell;
use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use filegrid_tree::AssociationId;
use futures::channel::oneshot;

use crate::{clock, uring};

/// Party that shares resources with others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Party {
    /// Association.
    Association(AssociationId),
    /// Network of a client that has not logged in.
    Network(IpAddr),
}

/// Units of work that a shard starts in a round. A request counts as one, a slice as all of them.
const ROUND_UNITS: usize = 4;
/// Limit of started units up to which a party may still have its first turn in a round.
const NEWCOMER_UNITS: usize = 2 * ROUND_UNITS;
/// Maximum duration of a round.
const ROUND: Duration = Duration::from_micros(200);
/// Maximum duration of a slice.
const SLICE: Duration = Duration::from_micros(50);
/// Time for which a party counts as active after it has asked for a turn.
const ACTIVE: Duration = Duration::from_millis(20);

thread_local! {
    static QUEUE: RefCell<FairQueue> = RefCell::default();
}

/// Part of a long computation. Other parties have their turns between two slices.
#[derive(Debug)]
pub struct Slice {
    end: Instant,
}

impl Slice {
    /// Waits for the party's turn and begins a slice.
    pub async fn begin(party: Party) -> Self {
        uring::yield_now().await;
        wait(party, ROUND_UNITS).await;
        Self::first()
    }

    /// Begins a slice at once, for a request that has had its turn and is probably short.
    #[must_use]
    pub fn first() -> Self {
        Self {
            end: clock::monotonic() + SLICE,
        }
    }

    /// Begins the party's next slice if this one is over.
    pub async fn renew(&mut self, party: Party) {
        if self.is_over() {
            *self = Self::begin(party).await;
        }
    }

    /// Returns true if the slice has used up its time.
    #[must_use]
    pub fn is_over(&self) -> bool {
        clock::monotonic() >= self.end
    }
}

/// Waits until the next request of a party may be served.
pub async fn turn(party: Party) {
    wait(party, 1).await;
}

/// Waits until work of a party may start, and counts it as `units`.
async fn wait(party: Party, units: usize) {
    let entered = QUEUE.with_borrow_mut(|queue| queue.enter(party, units, clock::monotonic()));
    if let Some((turn, has_to_serve)) = entered {
        if has_to_serve {
            uring::spawn(serve());
        }
        // The sender lives as long as the queue.
        let _ = turn.await;
    }
}

/// Starts waiting work, round by round, until none is left.
async fn serve() {
    loop {
        // Polls the sockets, so that new requests take part in the next round.
        uring::yield_now().await;
        if !QUEUE.with_borrow_mut(|queue| queue.next_round(clock::monotonic())) {
            return;
        }
    }
}

/// Work that waits for its turn.
struct Waiter {
    units: usize,
    start: oneshot::Sender<()>,
}

#[derive(Default)]
struct FairQueue {
    waiting: HashMap<Party, VecDeque<Waiter>>,
    /// Waiting parties, the next one first.
    order: VecDeque<Party>,
    /// Party that was active last, and the time.
    last: Option<(Party, Instant)>,
    /// Time until which more than one party counts as active.
    shared_until: Option<Instant>,
    round_end: Option<Instant>,
    /// Number of units that the current round has started.
    started: usize,
    /// Parties that had a turn in the current round.
    served: Vec<Party>,
    /// True while [`serve`] runs.
    is_served: bool,
}

impl FairQueue {
    /// Queues work of a party; `None` if it may start now.
    ///
    /// Otherwise the receiver resolves at its turn, and the caller must start [`serve`] if the flag is true.
    fn enter(&mut self, party: Party, units: usize, now: Instant) -> Option<(oneshot::Receiver<()>, bool)> {
        let last = self.last.replace((party, now));
        if last.is_some_and(|(last, at)| last != party && now < at + ACTIVE) {
            self.shared_until = Some(now + ACTIVE);
        }
        let is_past = |time: Option<Instant>| time.is_none_or(|time| now >= time);
        if self.order.is_empty() && is_past(self.round_end) {
            self.begin_round(now);
        }
        if self.order.is_empty() && is_past(self.shared_until) {
            return None;
        }
        let most = if !self.served.contains(&party) && !self.waiting.contains_key(&party) {
            NEWCOMER_UNITS
        } else if self.order.is_empty() {
            ROUND_UNITS
        } else {
            0
        };
        if self.started + units <= most {
            self.started += units;
            self.served.push(party);
            return None;
        }
        let has_to_serve = !std::mem::replace(&mut self.is_served, true);
        let (start, turn) = oneshot::channel();
        let waiting = self.waiting.entry(party).or_default();
        if waiting.is_empty() {
            self.order.push_back(party);
        }
        waiting.push_back(Waiter { units, start });
        Some((turn, has_to_serve))
    }

    fn begin_round(&mut self, now: Instant) {
        (self.round_end, self.started) = (Some(now + ROUND), 0);
        self.served.clear();
    }

    /// Starts the next round. Returns false if no work is waiting.
    fn next_round(&mut self, now: Instant) -> bool {
        self.begin_round(now);
        while self.started < ROUND_UNITS {
            let Some(party) = self.order.pop_front() else {
                self.is_served = self.started > 0;
                return self.is_served;
            };
            let Some(waiting) = self.waiting.get_mut(&party) else {
                continue;
            };
            // Skips work whose client has disconnected.
            while let Some(waiter) = waiting.pop_front() {
                if waiter.start.send(()).is_ok() {
                    self.started += waiter.units;
                    self.served.push(party);
                    break;
                }
            }
            if waiting.is_empty() {
                self.waiting.remove(&party);
            } else {
                self.order.push_back(party);
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: Party = Party::Association(AssociationId::from_bytes([1; 16]));
    const OTHER: Party = Party::Association(AssociationId::from_bytes([2; 16]));

    #[test]
    fn one_party_alone_never_waits() {
        let mut queue = FairQueue::default();
        let now = clock::monotonic();
        for _ in 0..1000 {
            assert!(queue.enter(ONE, ROUND_UNITS, now).is_none());
        }
    }

    #[test]
    fn parties_take_turns() {
        let mut queue = FairQueue::default();
        let now = clock::monotonic();
        assert!(queue.enter(OTHER, 1, now).is_none());
        let mut many: Vec<_> = (0..100).filter_map(|_| queue.enter(ONE, 1, now)).collect();
        assert_eq!(many.len(), 100 - ROUND_UNITS);
        // The other party gets its first turn at once, and its second one in the next round.
        assert!(queue.enter(OTHER, 1, now).is_none());
        let (mut second, _) = queue.enter(OTHER, 1, now).unwrap();
        assert!(queue.next_round(now));
        assert_eq!(second.try_recv(), Ok(Some(())));
        while queue.next_round(now) {}
        assert!(many.iter_mut().all(|(turn, _)| turn.try_recv() == Ok(Some(()))));
        assert!(queue.waiting.is_empty());
        // Once the other party is inactive, this one does not wait any more.
        let later = now + ACTIVE;
        assert!((0..100).all(|_| queue.enter(ONE, 1, later).is_none()));
    }
}
