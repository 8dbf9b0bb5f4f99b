//! Channels between the threads of the node.
//!
//! A message may have to wake another core, which is expensive. So one message carries a whole connection or
//! change.
//!
//! Each command crosses to its committer alone. The channel wakes the shard once for all that are queued. Sending
//! commands and replies in batches is no faster.

use std::pin::pin;

use futures::StreamExt;
use futures::channel::mpsc;

/// Receiving end. Each shard has one per type of message.
pub struct Mailbox<T>(mpsc::UnboundedReceiver<T>);

/// Sending end. It is cheap to clone and works from any thread.
pub struct Sender<T>(mpsc::UnboundedSender<T>);

/// Creates a channel.
///
/// It has no limit of its own: senders wait for replies, which limits the number of messages.
#[must_use]
pub fn mailbox<T>() -> (Sender<T>, Mailbox<T>) {
    let (sender, receiver) = mpsc::unbounded();
    (Sender(sender), Mailbox(receiver))
}

impl<T> Mailbox<T> {
    /// Waits for the next message; `None` if all senders are gone and no message is left.
    pub async fn next(&mut self) -> Option<T> {
        pin!(&mut self.0).next().await
    }

    /// Returns the next message if there is one already.
    pub fn try_next(&mut self) -> Option<T> {
        self.0.try_recv().ok()
    }
}

impl<T> Sender<T> {
    /// Sends a message.
    ///
    /// # Errors
    ///
    /// Returns the message if the receiving end is gone.
    pub fn send(&self, message: T) -> Result<(), T> {
        self.0
            .unbounded_send(message)
            .map_err(mpsc::TrySendError::into_inner)
    }

    /// Returns true if the receiving end is gone.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::uring;

    #[test]
    fn messages_arrive_in_order_from_another_thread() {
        let (sender, mut mailbox) = mailbox();
        let thread = std::thread::spawn(move || (0..100).for_each(|n| sender.send(n).unwrap()));
        let got = uring::run(None, || async move {
            let mut got = Vec::new();
            while let Some(n) = mailbox.next().await {
                got.push(n);
            }
            got
        });
        thread.join().unwrap();
        assert_eq!(got.unwrap(), (0..100).collect::<Vec<_>>());
    }
}
