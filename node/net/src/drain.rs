//! Drain of a shard: stops accepting and lets running requests finish, up to a deadline.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use filegrid_base::uring;
use futures::channel::oneshot;
use futures::future::{Either, select};

use super::timeouts::TimeoutSweeper;
use crate::limits::CUT_OFF_GRACE_MS;

/// Counter of the open connections of a shard, which also signals that draining has begun.
#[derive(Default)]
pub struct Drain {
    draining: Cell<bool>,
    open: Cell<usize>,
    waiters: RefCell<Vec<oneshot::Sender<()>>>,
    started: RefCell<Vec<oneshot::Sender<()>>>,
}

/// Entry for one open connection, removed when dropped.
pub struct OpenConnection(Rc<Drain>);

impl Drain {
    /// Creates a counter without connections.
    #[must_use]
    pub fn new() -> Rc<Self> {
        Rc::default()
    }

    /// Returns true if connections must close after the current response.
    #[must_use]
    pub fn is_draining(&self) -> bool {
        self.draining.get()
    }

    /// Returns the number of open connections of this shard.
    #[must_use]
    pub fn open(&self) -> usize {
        self.open.get()
    }

    /// Stops accepting, closes idle connections, and waits until the others have finished.
    ///
    /// Accepts pending connections first. Cuts the remaining ones off after `deadline` and returns their number.
    pub async fn drain(&self, sweepers: &[Rc<TimeoutSweeper>], deadline: Duration) -> usize {
        self.draining.set(true);
        self.started.borrow_mut().drain(..).for_each(notify);
        // The acceptor must take pending connections before idle ones are closed.
        uring::yield_now().await;
        sweepers.iter().for_each(|sweeper| sweeper.close_idle());
        let (sender, all_closed) = oneshot::channel();
        if self.open.get() == 0 {
            return 0;
        }
        self.waiters.borrow_mut().push(sender);
        let timeout = std::pin::pin!(uring::sleep(deadline));
        match select(all_closed, timeout).await {
            Either::Left(_) => 0,
            Either::Right((_, all_closed)) => {
                let new: usize = sweepers.iter().map(|sweeper| sweeper.cut_off()).sum();
                let cut_off = self.open.get().saturating_sub(new);
                let grace = std::pin::pin!(uring::sleep(Duration::from_millis(CUT_OFF_GRACE_MS)));
                select(all_closed, grace).await;
                cut_off
            }
        }
    }

    /// Resolves once draining has begun.
    pub async fn begun(&self) {
        if self.draining.get() {
            return;
        }
        let (sender, begun) = oneshot::channel();
        {
            let mut started = self.started.borrow_mut();
            if started.len() == started.capacity() {
                // An acceptor abandons its wait for each connection, so the list would grow without a limit.
                started.retain(|waiter| !waiter.is_canceled());
                let waiting = started.len();
                started.reserve(waiting);
            }
            started.push(sender);
        }
        let _ = begun.await;
    }

    /// Counts a connection as open until the result is dropped.
    pub fn count(self: &Rc<Self>) -> OpenConnection {
        self.open.set(self.open.get() + 1);
        OpenConnection(self.clone())
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.0.open.set(self.0.open.get().saturating_sub(1));
        if self.0.open.get() == 0 {
            self.0.waiters.borrow_mut().drain(..).for_each(notify);
        }
    }
}

fn notify(waiter: oneshot::Sender<()>) {
    // The receiver may have been dropped.
    let _ = waiter.send(());
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn only_abandoned_waits_are_removed() {
        let drain = Drain::new();
        let mut waiting = Box::pin(drain.begun());
        assert!(waiting.as_mut().now_or_never().is_none());
        for _ in 0..1000 {
            assert!(drain.begun().now_or_never().is_none());
        }
        assert!(drain.started.borrow().len() < 10);
        assert!(waiting.as_mut().now_or_never().is_none());
    }
}
