//! Messages to the service manager that has started this process, such as systemd: `sd_notify(3)`.
//!
//! The watchdog of systemd gets a message only if each shard has run its tasks since the last one.

use std::time::Duration;

use sd_notify::NotifyState;
use tokio::time::Instant;

/// Number of messages that the watchdog gets within its timeout.
const BEATS: u32 = 4;
/// Time that a process has to close its data after its clients are gone.
const CLOSE_TIME: Duration = Duration::from_secs(60);

/// Service manager of this process. Without one, nothing is sent.
pub struct ServiceManager {
    /// Time without a message after which the watchdog ends the process; `None` without a watchdog.
    watchdog: Option<Duration>,
    /// Time of the last message to the watchdog.
    sent: Instant,
}

impl ServiceManager {
    /// Reports that the process starts.
    ///
    /// The watchdog pauses until [`Self::ready`]. It would end a process that has restarted itself and recovers its
    /// data for minutes.
    #[must_use]
    pub fn start() -> Self {
        send(&[NotifyState::Status("starting"), NotifyState::WatchdogUsec(0)]);
        Self {
            watchdog: sd_notify::watchdog_enabled(),
            sent: Instant::now(),
        }
    }

    /// Reports that the process serves clients.
    pub fn ready(&mut self) {
        send(&[NotifyState::Ready, NotifyState::Status("ready")]);
        if let Some(watchdog) = self.watchdog {
            send(&[NotifyState::WatchdogUsec(micros(watchdog))]);
            self.sent = Instant::now();
        }
    }

    /// Reloads files, and reports when that begins and ends.
    pub fn reload(&self, reload: impl FnOnce()) {
        if let Ok(now) = NotifyState::monotonic_usec_now() {
            send(&[NotifyState::Reloading, now]);
        }
        reload();
        send(&[NotifyState::Ready]);
    }

    /// Tells the watchdog that the process works, if a message is due and `is_alive` returns true.
    pub fn beat(&mut self, is_alive: impl FnOnce() -> bool) {
        let is_due = self
            .watchdog
            .is_some_and(|watchdog| self.sent.elapsed() >= watchdog / BEATS);
        if is_due && is_alive() {
            self.sent = Instant::now();
            send(&[NotifyState::Watchdog]);
        }
    }

    /// Reports that the process stops, and for how long clients may finish their transfers.
    pub fn stop(self, drain: Duration) {
        send(&[
            NotifyState::Stopping,
            NotifyState::Status("finishing running transfers"),
            NotifyState::ExtendTimeoutUsec(micros(drain + CLOSE_TIME)),
        ]);
    }
}

fn micros(time: Duration) -> u32 {
    u32::try_from(time.as_micros()).unwrap_or(u32::MAX)
}

fn send(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "cannot send a message to the service manager");
    }
}
