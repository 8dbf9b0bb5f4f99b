//! The task that runs one mirror.
//!
//! 1. Events tell which files and directories have changed (`reading.rs`). The mirror notes them as missing, together
//!    with its position in the events.
//! 2. For each missing file it compares the tree as it is now with the object that it knows, and lets the target do the
//!    rest (`steps.rs`). So a step can be repeated at any time.
//! 3. All changed rows are written together, before and after the requests for a file. A crash repeats only the
//!    requests since the last write.

use std::time::{Duration, Instant};

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_files::limits::EVENTS_STEP_TIMEOUT;
use filegrid_jobs::{JobKey, Signal, Supervisor};
use filegrid_tree::TreePath;
use futures::future::pending;
use futures::{FutureExt as _, StreamExt as _};
use tokio::task::yield_now;
use tokio::time::{MissedTickBehavior, interval, sleep_until, timeout};

use super::bucket::BucketState;
use super::kind::MirrorKind;
use super::mirror::{Finished, Mirror};
use super::one_way::{Listed, OneWayState};
use super::phase::Input;
use super::status::MirrorRequest;
use crate::holders::{awaits_search, search_key};
use crate::saved_rounds::ROUND_POLL;

/// Interval of periodic work, such as the check if all files have to be compared again.
const TICK: Duration = Duration::from_secs(5);
/// Interval at which a mirror notices that the recovery has searched its target.
const SEARCH_POLL: Duration = Duration::from_millis(250);
/// Interval at which a mirror notices that its stopped target may log in again.
const REPAIR_POLL: Duration = Duration::from_secs(1);
/// Time that a stop waits for requests in flight. Others are repeated after the start.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// State that only one mode has.
pub(super) enum ModeState {
    /// The modes `mirror` and `copy`.
    OneWay(OneWayState),
    /// The mode `bucket`, and any mode after it until all files are back on the disk.
    Bucket(Box<BucketState>),
}

impl ModeState {
    /// Drops a running listing, so that the next one starts from its beginning.
    ///
    /// A refresh notices that by its number.
    pub(super) fn drop_listing(&mut self) {
        match self {
            Self::OneWay(state) => state.listing = None,
            Self::Bucket(_) => {}
        }
    }

    /// Returns the time since which uploads wait in unread events, if the mode measures that.
    pub(super) fn backlog_since(&self) -> Option<i64> {
        match self {
            Self::OneWay(_) => None,
            Self::Bucket(state) => state.backlog.since(),
        }
    }

    /// Returns the next object of a listing; `None` at its end. Never ends without a listing.
    async fn next_listed(&mut self) -> Option<Listed> {
        match self {
            Self::OneWay(OneWayState {
                listing: Some(listing),
                ..
            }) => listing.next().await,
            Self::OneWay(_) | Self::Bucket(_) => pending().await,
        }
    }
}

/// A running mirror.
pub(super) struct MirrorTask {
    mirror: Mirror,
    mode: ModeState,
}

impl MirrorTask {
    pub(super) fn new(mut mirror: Mirror) -> Self {
        let mode = if mirror.is_bucket() {
            ModeState::Bucket(Box::new(BucketState::new(&mirror.context, mirror.key)))
        } else {
            ModeState::OneWay(OneWayState::default())
        };
        mirror.publish(&mode, clock::monotonic());
        Self { mirror, mode }
    }

    /// Copies files until the job must stop, or has new settings.
    pub(super) async fn run(mut self, supervisor: &Supervisor<MirrorKind>) -> Result<(), Error> {
        let slice = supervisor.time_slice(self.mirror.key.association);
        let mut freed = self.mirror.requests.freed();
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            slice.renew().await;
            let (has_more, wake) = self.advance()?;
            let Self { mirror, mode } = &mut self;
            if let ModeState::Bucket(state) = mode
                && std::mem::take(&mut state.has_unannounced)
            {
                super::note_unannounced(supervisor, mirror.key);
            }
            let can_list = mirror.has_room();
            tokio::select! {
                biased;
                signal = mirror.job.next_signal() => match signal {
                    Signal::Stop | Signal::NewSettings(_) => return self.close().await,
                    Signal::Request(request) => self.serve(request)?,
                    Signal::Events => mirror.note_events(),
                    Signal::Notice(_) => {}
                },
                _ = ticks.tick() => mirror.tick(mode)?,
                written = mirror.rows.written() => mirror.note_written(written)?,
                Some(finished) = mirror.transfers.next() => self.note_finished(finished)?,
                listed = mode.next_listed(), if can_list => if let ModeState::OneWay(state) = mode {
                    state.note_listed(mirror, listed)?;
                },
                _ = freed.changed(), if mirror.needs_turn => {}
                () = sleep_until(wake.into()) => {}
                // Yield to other tasks.
                () = yield_now(), if has_more => {}
            }
        }
    }

    /// Does the next bounded part of the work.
    ///
    /// Returns true if it can continue at once, and otherwise the time at which it must.
    fn advance(&mut self) -> Result<(bool, Instant), Error> {
        let Self { mirror, mode } = self;
        let now = clock::monotonic();
        let mut wake = now + TICK;
        if mirror.awaits_repair {
            wake = now + REPAIR_POLL;
            if mirror.may_log_in() {
                mirror.awaits_repair = false;
                mirror.pace.end_pause();
                mirror.missing.retry_all();
            }
        }
        mirror.missing.make_due(now);
        let mut has_more = false;
        // Under old settings nothing is done: the mirror is about to start again.
        let may_run = mirror.job.has_settings(&mirror.started);
        if let ModeState::Bucket(state) = mode {
            has_more = state.measure(mirror, now)?;
            state.report_superseded(mirror, now)?;
            wake = wake.min(state.next_measurement);
        }
        if follow_search(mirror, mode)? {
            wake = wake.min(now + SEARCH_POLL);
        } else if may_run && mirror.pace.active_max_count(now) > 0 {
            if mirror.has_room() {
                if let ModeState::OneWay(state) = mode {
                    state.begin_listing(mirror);
                }
                has_more |= mirror.read_changes(mode)?;
                if mirror.gate.is_waiting() {
                    wake = wake.min(now + ROUND_POLL);
                }
            }
            has_more |= match mode {
                ModeState::OneWay(state) => {
                    mirror.begin_steps(now, &mut |mirror, due| state.begin_step(mirror, due))?
                }
                ModeState::Bucket(state) => state.advance(mirror, now)?,
            };
        } else if let Some(end) = mirror.pace.paused_until().filter(|end| *end > now) {
            wake = wake.min(end);
        }

        wake = wake.min(mirror.missing.next_due().unwrap_or(wake));
        mirror.begin_write(now, false)?;
        if !mirror.rows.is_writing() && !mirror.rows.is_written() {
            wake = wake.min(mirror.next_write);
        }
        if mirror.transfers.is_empty() || now >= mirror.next_status {
            mirror.publish(mode, now);
        }
        Ok((has_more, wake))
    }

    fn note_finished(&mut self, finished: Finished) -> Result<(), Error> {
        let mut next = Some(finished);
        let end = clock::monotonic() + EVENTS_STEP_TIMEOUT;
        while let Some(finish) = next {
            finish(&mut self.mirror, &mut self.mode)?;
            if matches!(self.mode, ModeState::Bucket(_)) && !self.mirror.is_bucket() {
                self.mirror.touched.end_watch();
                self.mode = ModeState::OneWay(OneWayState::default());
            }
            if clock::monotonic() >= end {
                break;
            }
            next = self.mirror.transfers.next().now_or_never().flatten();
        }
        Ok(())
    }

    fn serve(&mut self, request: MirrorRequest) -> Result<(), Error> {
        let mirror = &mut self.mirror;
        match (&request, &mut self.mode) {
            (MirrorRequest::ConfirmDeletes, _) => {
                mirror.progress.safety_stop.confirm();
                mirror.confirm_removals();
                mirror.progress.compare_again();
            }
            (MirrorRequest::Verify, mode) => {
                mode.drop_listing();
                mirror.progress.apply(Input::Verify);
            }
            (MirrorRequest::Recover, ModeState::OneWay(_)) => mirror.request_search()?,
            (MirrorRequest::Overwrite | MirrorRequest::Recover, _) => {
                mirror.progress.overwriting = Some(String::new());
                mirror.progress.bucket.keeps_objects = request == MirrorRequest::Recover;
            }
            (MirrorRequest::Refresh(path), ModeState::Bucket(state)) => {
                state.request_refresh(mirror, path.as_ref().map(TreePath::as_str))?;
            }
            (MirrorRequest::Inspect(object), ModeState::Bucket(state)) => state.inspect(mirror, object)?,
            (MirrorRequest::Refresh(_) | MirrorRequest::Inspect(_), ModeState::OneWay(_)) => {}
        }
        Ok(())
    }

    /// Waits for requests in flight, and stores the state.
    async fn close(mut self) -> Result<(), Error> {
        let finished = async {
            while let Some(finished) = self.mirror.transfers.next().await {
                self.note_finished(finished)?;
            }
            Ok::<(), Error>(())
        };
        // Large uploads continue after the start.
        let finished = timeout(STOP_TIMEOUT, finished).await;
        finished.unwrap_or(Ok(()))?;
        self.mirror.put_progress()?;
        self.mirror.rows.flush(usize::MAX).await;
        Ok(())
    }
}

/// Returns true while the recovery has to search the target.
///
/// Afterwards the mirror lists it, and adopts the objects.
fn follow_search(mirror: &mut Mirror, mode: &mut ModeState) -> Result<bool, Error> {
    let JobKey { association, id } = mirror.key;
    let is_waiting = !mirror.rows.is_row_written(&search_key(association, id))
        || awaits_search(mirror.context.client.view().as_ref(), association, id)?;
    if is_waiting == mirror.progress.phase().awaits_search() {
        return Ok(is_waiting);
    }
    mode.drop_listing();
    if is_waiting {
        mirror.progress.apply(Input::SearchBegan);
        return Ok(true);
    }
    // A search before this start knows nothing of the time for which `DATA` may have been a backup.
    mirror.progress.searched_until = if mirror.context.work.has_withheld(id) {
        // The objects of the lost period must still count as newer.
        mirror.progress.searched_until
    } else if mirror.context.work.has_searched(association) {
        clock::now_us()
    } else {
        mirror.history.last_gap_start()
    };
    mirror.progress.apply(Input::SearchEnded);
    mirror.progress.compare_again();
    if let ModeState::Bucket(state) = mode {
        state.outdated_after = Some(String::new());
    }
    Ok(false)
}
