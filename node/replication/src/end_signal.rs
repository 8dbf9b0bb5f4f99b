//! Signal that a connection, or an operation of a lane, has ended.
//!
//! It wakes its tasks in a fixed order. A `watch` of tokio does not, so a simulated seed would not repeat its run.

use futures::FutureExt as _;
use futures::channel::oneshot;
use futures::future::Shared;

/// Resolves when its sender is dropped.
pub(crate) type EndSignal = Shared<oneshot::Receiver<()>>;

pub(crate) fn end_signal() -> (oneshot::Sender<()>, EndSignal) {
    let (sender, receiver) = oneshot::channel();
    (sender, receiver.shared())
}
