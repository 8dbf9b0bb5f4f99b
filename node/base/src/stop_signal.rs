//! Signal by which tasks learn that they must end.

use tokio::sync::watch;

/// Stops the tasks that have its [`StopSignal`]. Dropping it stops them too.
#[derive(Debug)]
pub struct StopSender(watch::Sender<bool>);

impl StopSender {
    /// Stops the tasks.
    pub fn stop(&self) {
        self.0.send_replace(true);
    }
}

/// Tells a task that it must end.
#[derive(Debug, Clone)]
pub struct StopSignal(watch::Receiver<bool>);

impl StopSignal {
    /// Creates a signal and its sender.
    #[must_use]
    pub fn channel() -> (StopSender, Self) {
        let (sender, receiver) = watch::channel(false);
        (StopSender(sender), Self(receiver))
    }

    /// Returns true if the task must end.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        *self.0.borrow() || self.0.has_changed().is_err()
    }

    /// Waits until the task must end.
    pub async fn stopped(&mut self) {
        // An error means that the sender is gone.
        let _ = self.0.wait_for(|is_stopped| *is_stopped).await;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn state(signal: &mut StopSignal) -> (bool, bool) {
        (signal.is_stopped(), signal.stopped().now_or_never().is_some())
    }

    #[test]
    fn a_stop_reaches_all_clones_and_lasts() {
        let (sender, mut signal) = StopSignal::channel();
        let mut clone = signal.clone();
        assert_eq!(state(&mut signal), (false, false));
        sender.stop();
        assert_eq!(state(&mut signal), (true, true));
        assert_eq!(state(&mut signal), (true, true));
        assert_eq!(state(&mut clone), (true, true));
    }

    #[test]
    fn dropping_the_sender_stops() {
        let (sender, mut signal) = StopSignal::channel();
        drop(sender);
        assert_eq!(state(&mut signal), (true, true));
    }
}
