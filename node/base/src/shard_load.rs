//! Load of the shards: the part of the time in which each one runs or waits for a core.
//!
//! A shard without a measurement, as in a simulation, does no work that could wait, and keeps all connections
//! whose changes it commits.
//!
//! HTTP connections that upload gather at the shard of their committer while it is calm, because a change there needs
//! no message between threads. A busy shard gives them away, so only resolving, appending and applying stay serial. The
//! load includes the wait for a core, which other programs may take.

use std::cell::{Cell, OnceCell};
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use futures::future::{Either, select};
use tokio::sync::Notify;

use crate::{clock, uring};

/// Interval between two measurements.
const INTERVAL: Duration = Duration::from_millis(20);
/// The same while the load is below [`IDLE_PERCENT`], and tasks of the shard ask for it.
const IDLE_INTERVAL: Duration = Duration::from_millis(100);
const IDLE_PERCENT: u8 = 5;
/// Load below which a shard takes the connections whose changes it commits.
const CALM_PERCENT: u8 = 40;
/// Load below which a shard does work that could wait.
const FREE_PERCENT: u8 = 60;
/// Load from which a shard gives connections away.
const BUSY_PERCENT: u8 = 85;
/// Difference between two loads that is worth a move.
const MARGIN_PERCENT: u8 = 15;
/// Connections that a shard gives away between two measurements, so that it sees the effect in time.
const MOVES_MAX_COUNT: u8 = 2;

/// Loads of the shards of one node in percent, by their number.
pub type ShardLoads = Arc<[AtomicU8]>;

thread_local! {
    static LOADS: OnceCell<ShardLoads> = const { OnceCell::new() };
    static MINE: Cell<Option<u8>> = const { Cell::new(None) };
    /// Reports that a task has asked for the load.
    static DEMAND: Rc<Notify> = Rc::default();
    static MOVES_LEFT: Cell<u8> = const { Cell::new(0) };
}

/// Measures the load of this thread as long as it runs. Returns if the kernel does not report it.
pub async fn measure(loads: ShardLoads, shard: u8) -> Option<()> {
    LOADS.with(|own| own.set(Arc::clone(&loads)).ok())?;
    let statistics = File::open("/proc/thread-self/schedstat").ok()?;
    let (mut since, mut before, mut load) = (clock::monotonic(), busy_ns(&statistics)?, 0);
    let demand = DEMAND.with(Rc::clone);
    loop {
        MINE.set(Some(load));
        MOVES_LEFT.set(MOVES_MAX_COUNT);
        loads.get(usize::from(shard))?.store(load, Ordering::Relaxed);
        let is_idle = load < IDLE_PERCENT;
        if !is_idle {
            uring::sleep(INTERVAL).await;
        } else if is_asked_before_tick(&demand).await {
            // The idle time so far would hide a load that begins now.
            (since, before) = (clock::monotonic(), busy_ns(&statistics).unwrap_or(before));
            uring::sleep(IDLE_INTERVAL).await;
        }
        let (now, busy) = (clock::monotonic(), busy_ns(&statistics).unwrap_or(before));
        let percent = 100 * busy.saturating_sub(before) / (now - since).as_nanos().max(1);
        let percent = u8::try_from(percent.min(100)).unwrap_or(100);
        load = if is_idle { percent } else { load.midpoint(percent) };
        (since, before) = (now, busy);
    }
}

/// Waits for the next tick. Returns true as soon as a task asks for the load.
async fn is_asked_before_tick(demand: &Notify) -> bool {
    // In a very short measurement, the tasks of the tick would look like a load.
    let pause = Some(clock::align(clock::TICK)).filter(|pause| *pause >= INTERVAL);
    let tick = pin!(uring::sleep(pause.unwrap_or(IDLE_INTERVAL)));
    matches!(select(pin!(demand.notified()), tick).await, Either::Left(_))
}

/// Returns the time in which this thread has run or waited for a core, if the kernel counts it.
fn busy_ns(statistics: &File) -> Option<u128> {
    let mut text = [0; 80];
    let length = statistics.read_at(&mut text, 0).ok()?;
    let times = std::str::from_utf8(text.get(..length)?).ok()?.split(' ').take(2);
    let sum: Option<u128> = times.map(|time| time.parse::<u128>().ok()).sum();
    sum.filter(|sum| *sum > 0)
}

/// Returns true if this shard has time for work that could wait.
#[must_use]
pub fn is_free() -> bool {
    DEMAND.with(|demand| demand.notify_one());
    MINE.get().is_some_and(|load| load < FREE_PERCENT)
}

/// Returns another shard to which a connection should move, if `committer` commits its changes.
///
/// The caller must move it then, since the moves are counted.
#[must_use]
pub fn better_shard(here: usize, committer: usize, shards_count: usize) -> Option<usize> {
    DEMAND.with(|demand| demand.notify_one());
    let load_of = |shard: usize| {
        let load = LOADS.with(|loads| Some(loads.get()?.get(shard)?.load(Ordering::Relaxed)));
        load.unwrap_or(0)
    };
    match choose(here, committer, shards_count, load_of)? {
        Move::ToCommitter => Some(committer),
        Move::ToRelieve(other) => {
            MOVES_LEFT.set(MOVES_LEFT.get().checked_sub(1)?);
            Some(other)
        }
    }
}

/// Reason and target of a move.
#[derive(Debug, PartialEq, Eq)]
enum Move {
    /// There a change needs no message between threads.
    ToCommitter,
    /// This shard is busy, and the given one is not.
    ToRelieve(usize),
}

fn choose(here: usize, committer: usize, count: usize, load_of: impl Fn(usize) -> u8) -> Option<Move> {
    if load_of(here) >= BUSY_PERCENT {
        let least = (0..count).min_by_key(|shard| load_of(*shard))?;
        let is_worth = load_of(least) + MARGIN_PERCENT <= load_of(here);
        return is_worth.then_some(Move::ToRelieve(least));
    }
    (here != committer && load_of(committer) < CALM_PERCENT).then_some(Move::ToCommitter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_gather_at_a_calm_committer_and_leave_a_busy_shard() {
        for (here, loads, expected) in [
            (1, [10, 10, 0], Some(Move::ToCommitter)),
            (0, [10, 0, 0], None),
            (1, [70, 10, 0], None),
            (0, [70, 0, 0], None),
            (0, [100, 50, 20], Some(Move::ToRelieve(2))),
            (1, [70, 100, 90], Some(Move::ToRelieve(0))),
            (0, [100, 95, 90], None),
        ] {
            assert_eq!(choose(here, 0, 3, |shard| loads[shard]), expected, "{loads:?}");
        }
    }
}
