//! A running webhook: a loop that owns its state.
//!
//! 1. The supervisor reports new events of the association, and the webhook waits for its turn.
//! 2. It reads events and stores a delivery for each. Then it sends them, as its schedule permits (`steps.rs`).
//! 3. Changed rows are written together. After a crash, a delivery without a stored success is sent again.
//!
//! An idle webhook has no timer, because a node may have thousands.

use std::future::ready;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_jobs::rows::encode;
use filegrid_jobs::{Job, JobKey, RowBuffer, Signal, Supervisor};
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::time::{sleep, timeout};

use super::clock_watch::ClockWatch;
use super::kind::{WebhookSettings, Webhooks};
use super::queue::{ReceiverSettings, WebhookQueue};
use super::rows::{StoredDelivery, delivery_key, progress_key, read_progress};
use super::sender::SendResult;

/// Interval at which changed rows are written.
pub(super) const STORE_INTERVAL_MS: i64 = 100;
/// Interval at which a position is stored that has only skipped events.
///
/// They may be skipped again after a crash.
pub(super) const SKIP_INTERVAL_MS: i64 = 5000;
/// Rows written together: one batch of the log, so that uploads do not wait for long.
const WRITE_MAX_BYTES: usize = 256 << 10;
/// Rows of all webhooks that are not written yet.
///
/// Beyond, each webhook waits for its write after each turn.
const ALL_UNWRITTEN_MAX_BYTES: usize = 32 << 20;
/// Longest sleep before a retry. The wall clock may be set meanwhile.
const SLEEP_MAX_MS: i64 = 5000;
/// Time that a stop waits for requests in flight. Others are sent again after the start.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Result of concurrent work of a webhook.
pub(super) enum Finished {
    /// The request of the delivery with this number has ended.
    Sent(u64, Box<StoredDelivery>, SendResult),
    /// A test has ended, and the receiver has accepted it or not.
    Tested { is_accepted: bool },
    /// The registry has disabled the webhook at the request of this node.
    Disabled,
}

/// Share of one webhook in the unwritten rows of all.
struct UnwrittenShare<'a> {
    all_bytes: &'a AtomicUsize,
    bytes: usize,
}

impl<'a> UnwrittenShare<'a> {
    fn new(all_bytes: &'a AtomicUsize) -> Self {
        Self { all_bytes, bytes: 0 }
    }

    /// Notes the unwritten bytes of the webhook. Returns true if it may change further rows.
    fn update(&mut self, bytes: usize) -> bool {
        let before = std::mem::replace(&mut self.bytes, bytes);
        self.all_bytes.fetch_sub(before, Ordering::Relaxed);
        let others = self.all_bytes.fetch_add(bytes, Ordering::Relaxed);
        bytes == 0 || others + bytes < ALL_UNWRITTEN_MAX_BYTES
    }
}

impl Drop for UnwrittenShare<'_> {
    fn drop(&mut self) {
        self.update(0);
    }
}

/// State of a running webhook.
pub(super) struct WebhookJob<'a> {
    pub(super) supervisor: &'a Supervisor<Webhooks>,
    pub(super) shared: &'a Webhooks,
    pub(super) job: &'a Job<Webhooks>,
    pub(super) key: JobKey,
    pub(super) queue: WebhookQueue,
    pub(super) rows: RowBuffer,
    pub(super) tasks: FuturesUnordered<LocalBoxFuture<'a, Finished>>,
    /// Time at which the progress is stored with the changed rows, in Unix milliseconds.
    store_at: Option<i64>,
}

impl<'a> WebhookJob<'a> {
    /// Reads the state of a webhook.
    pub(super) fn load(
        supervisor: &'a Supervisor<Webhooks>,
        job: &'a Job<Webhooks>,
        wanted: WebhookSettings,
    ) -> Result<Self, Error> {
        let (shared, key) = (&supervisor.kind, job.key);
        let settings = ReceiverSettings::new(&wanted.webhook, shared)?;
        let mut queue = WebhookQueue::load(shared.events.view().as_ref(), key, settings, clock::now_ms())?;
        queue.stopped_reason = wanted.stopped_reason;
        let is_new = read_progress(shared.events.view().as_ref(), key)?.is_none();
        let mut loaded = Self {
            supervisor,
            shared,
            job,
            key,
            queue,
            rows: RowBuffer::new(&shared.events, key.association),
            tasks: FuturesUnordered::new(),
            store_at: None,
        };
        loaded.follow_types(is_new)?;
        loaded.end_hidden_digest()?;
        Ok(loaded)
    }

    /// Begins or ends to read activities: a new webhook from its creation, another one from now on.
    fn follow_types(&mut self, is_new: bool) -> Result<(), Error> {
        let (queue, events) = (&mut self.queue, &self.shared.events);
        if queue.settings.filter.has_activities() == queue.progress.activity.is_some() {
            return Ok(());
        }
        let since_ms = if is_new {
            queue.settings.webhook.created_at
        } else {
            i64::MAX
        };
        queue.progress.activity = match queue.progress.activity {
            None => Some(events.activity_before(self.key.association, since_ms)?),
            Some(_) => None,
        };
        queue.schedule.set_unread(true);
        self.store_within(STORE_INTERVAL_MS);
        Ok(())
    }

    /// Delivers events until the job must stop. An idle webhook has no timer.
    pub(super) async fn run(mut self) -> Result<(), Error> {
        let mut wall_clock = ClockWatch::new(clock::now_ms(), clock::monotonic());
        let (mut finished, mut share) = (None, UnwrittenShare::new(&self.shared.unwritten_bytes));
        let slice = self.supervisor.time_slice(self.key.association);
        loop {
            slice.yield_turn().await;
            // New settings come first, because they decide what a result means.
            let is_stopping = self.follow_signals()?;
            while let Some(next) = finished
                .take()
                .or_else(|| self.tasks.next().now_or_never().flatten())
            {
                self.note_finished(next);
            }
            if is_stopping {
                return self.close().await;
            }
            if wall_clock.has_stepped(clock::now_ms(), clock::monotonic()) {
                // The times of the pauses and retries are wrong.
                self.queue.resume(clock::now_ms());
                self.store_within(STORE_INTERVAL_MS);
            }
            let has_room = share.update(self.rows.unwritten_bytes());
            let step_at = if has_room { self.advance() } else { None };
            let store_at = self.store()?;
            *self.job.status() = Some(self.queue.snapshot());
            let wake_at = step_at.into_iter().chain(store_at).min();
            let pause_ms = wake_at.map(|at| at.saturating_sub(clock::now_ms()).clamp(0, SLEEP_MAX_MS));
            let pause = Duration::from_millis(pause_ms.unwrap_or(0).unsigned_abs());
            tokio::select! {
                biased;
                () = self.job.signaled() => {}
                written = self.rows.written() => self.report(written),
                Some(next) = self.tasks.next() => finished = Some(next),
                () = ready(()), if pause_ms == Some(0) => {}
                () = sleep(pause), if pause_ms.is_some() => {}
            }
        }
    }

    /// Handles the signals up to the first request. Returns true if the job must stop.
    fn follow_signals(&mut self) -> Result<bool, Error> {
        while let Some(signal) = self.job.take_signal() {
            match signal {
                Signal::Stop => return Ok(true),
                Signal::NewSettings(wanted) => self.apply(wanted)?,
                Signal::Request(request) => {
                    // A request may search the events, so the next one waits for another turn.
                    self.serve(request);
                    break;
                }
                Signal::Notice(notice) => {
                    let added = self.add_notice(&notice);
                    self.report(added);
                }
                Signal::Events => self.queue.schedule.set_unread(true),
            }
        }
        Ok(false)
    }

    /// Applies new settings. A restart would abort requests in flight, and forget the times of the retries.
    fn apply(&mut self, wanted: WebhookSettings) -> Result<(), Error> {
        let queue = &mut self.queue;
        let (was_stopped, has_new_url) = (
            queue.is_stopped(),
            queue.settings.webhook.url != wanted.webhook.url,
        );
        if queue.settings.webhook != wanted.webhook {
            queue.settings = ReceiverSettings::new(&wanted.webhook, self.shared)?;
            queue.schedule.set_ordered(wanted.webhook.ordered);
        }
        queue.stopped_reason = wanted.stopped_reason;
        if has_new_url {
            queue.progress.refusal.clear();
        }
        if was_stopped && !queue.is_stopped() || has_new_url {
            queue.resume(clock::now_ms());
        }
        self.end_hidden_digest()?;
        self.follow_types(false)
    }

    fn note_finished(&mut self, finished: Finished) {
        match finished {
            Finished::Sent(number, stored, result) => {
                if result.attempt.error.is_none() {
                    self.supervisor.note_success(self.key);
                    self.queue.progress.refusal.clone_from(&result.refusal);
                }
                let stored = self.finish(number, *stored, result);
                self.report(stored);
            }
            Finished::Tested { is_accepted: true } => self.queue.schedule.resume(),
            Finished::Tested { is_accepted: false } => {}
            Finished::Disabled => {
                self.queue.is_disabling = false;
                // A user may have enabled it again already.
                if !self.queue.is_stopped() {
                    self.queue.resume(clock::now_ms());
                }
            }
        }
    }

    /// Logs an error of this node. Errors of receivers are in the deliveries.
    pub(super) fn report(&self, result: Result<(), Error>) {
        if let Err(error) = result {
            self.job.report(&error);
        }
    }

    /// Stores the progress at the next multiple of an interval.
    ///
    /// So all webhooks write together, and share a flush.
    pub(super) fn store_within(&mut self, interval_ms: i64) {
        let next_ms = (clock::now_ms() / interval_ms + 1) * interval_ms;
        self.store_at = Some(self.store_at.map_or(next_ms, |at| at.min(next_ms)));
    }

    /// Begins a write if one is due. Otherwise returns the time of the next one, unless a write is running.
    fn store(&mut self) -> Result<Option<i64>, Error> {
        if self.rows.changed_bytes() > 0 {
            self.store_within(STORE_INTERVAL_MS);
        }
        if self.rows.is_writing() {
            return Ok(None);
        }
        let is_due = self.store_at.take_if(|at| *at <= clock::now_ms()).is_some();
        if is_due {
            self.put_progress()?;
        }
        if is_due || self.rows.changed_bytes() >= WRITE_MAX_BYTES {
            self.queue.oldest_at = self.read_oldest_at();
            self.rows.begin_write(WRITE_MAX_BYTES);
            return Ok(None);
        }
        Ok(self.store_at)
    }

    /// Reads the time at which the oldest unfinished delivery was created.
    fn read_oldest_at(&self) -> Option<i64> {
        let key = delivery_key(self.key, self.queue.schedule.oldest()?);
        let row = self.rows.get(&key).ok()??;
        Some(StoredDelivery::decode(&row).ok()?.delivery.created_at)
    }

    fn put_progress(&mut self) -> Result<(), Error> {
        let progress = encode(&self.queue.current_progress())?;
        self.rows.put(progress_key(self.key), progress);
        Ok(())
    }

    /// Waits for requests in flight, and stores the state.
    async fn close(mut self) -> Result<(), Error> {
        let finished = async {
            while let Some(finished) = self.tasks.next().await {
                self.note_finished(finished);
            }
        };
        let _ = timeout(STOP_TIMEOUT, finished).await;
        if self.store_at.is_some() || !self.rows.is_written() {
            self.put_progress()?;
        }
        self.rows.flush(WRITE_MAX_BYTES).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unwritten_rows_of_all_webhooks_are_limited() {
        const TURN_BYTES: usize = 10_000;
        let all_bytes = AtomicUsize::new(0);
        let mut webhooks: Vec<_> = (0..1000).map(|_| (UnwrittenShare::new(&all_bytes), 0)).collect();
        // The log is full, so no write succeeds.
        for _ in 0..100 {
            for (share, bytes) in &mut webhooks {
                if share.update(*bytes) {
                    *bytes += TURN_BYTES;
                }
            }
        }
        let total: usize = webhooks.iter().map(|(_, bytes)| bytes).sum();
        let max = ALL_UNWRITTEN_MAX_BYTES + webhooks.len() * TURN_BYTES;
        assert!((ALL_UNWRITTEN_MAX_BYTES..=max).contains(&total), "{total}");
        assert_eq!(all_bytes.load(Ordering::Relaxed), total);
        // A webhook whose rows are written gets a further turn.
        assert!(webhooks[0].0.update(0) && !webhooks[0].0.update(TURN_BYTES));
        drop(webhooks);
        assert_eq!(all_bytes.load(Ordering::Relaxed), 0);
    }
}
