//! One job: the right to run it, its signals and its status.
//!
//! The right is that of the association's home node, in the generation in which the job has started. It is suspended
//! while the node is cut off from the cluster or from its backups, because another node may have taken its place,
//! and in the last phases of a move. Jobs that change targets are also suspended while the node is superseded.
//!
//! A job that was dropped or has failed waits for the log before its next run. Its last write may still be queued, and
//! the next run would read older rows than it then changes.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use filegrid_auth::RegistryCache;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::registry::{MovePhase, NO_NODE, Registry};
use filegrid_store::Notice;
use futures::task::AtomicWaker;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::{JobKey, JobKind};

/// Time after a failed run for which a job counts as failing, although it runs again.
const STEADY_AFTER: Duration = Duration::from_secs(120);
/// Age at which an active job reads its settings again: API users expire without a change.
const SETTINGS_MAX_AGE_MS: i64 = 100;
/// Interval at which a suspended job checks the contact. The supervisor may have missed a short loss.
const CONTACT_POLL: Duration = Duration::from_secs(1);

/// Message of the supervisor to a job, in the order of precedence.
pub enum Signal<K: JobKind> {
    /// The node stops, or the registry wants no such job. The job has some seconds to store its state.
    Stop,
    /// The job must apply these settings, or return.
    NewSettings(K::Settings),
    /// Request of a user or of another job.
    Request(K::Request),
    /// Event of the association that has no sequence.
    Notice(Arc<Notice>),
    /// The association has new stored events.
    Events,
}

/// Right of this node to run a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Right {
    Held,
    Suspended,
    Lost,
}

/// Job of an association. It outlasts its runs, until the right is lost or the registry drops the job.
pub struct Job<K: JobKind> {
    /// Identity of the job.
    pub key: JobKey,
    /// Generation of the association's home node.
    pub generation: u64,
    /// True if the registry has wanted the job since the start of the node.
    pub is_initial: bool,
    registry: Arc<RegistryCache>,
    node: u64,
    control: Mutex<Control<K>>,
    status: Mutex<K::Status>,
    /// Reports changes of `control`.
    changed: Notify,
    /// Wakes the guard of a run, which may be waiting for something else.
    guard: AtomicWaker,
}

struct Control<K: JobKind> {
    /// Version of the registry, loss of contact and period for which `right` and `settings` hold.
    checked: Option<(u64, bool, i64)>,
    right: Right,
    settings: Option<K::Settings>,
    has_new_settings: bool,
    has_events: bool,
    mailbox: VecDeque<Signal<K>>,
    is_closed: bool,
    has_failed: bool,
    /// End of the last run that has failed for a lasting reason.
    failed_at: Option<Instant>,
    last_error: String,
}

impl<K: JobKind> Control<K> {
    fn is_over(&self) -> bool {
        self.is_closed || self.settings.is_none() || self.right == Right::Lost
    }

    fn is_backing_off(&self) -> bool {
        self.has_failed && !self.has_new_settings && !self.is_over()
    }
}

/// Returns the generation of the home node of a job's association; `None` if that is another node.
fn home_generation<K: JobKind>(registry: &Registry, key: JobKey, node: u64) -> Option<u64> {
    if K::RUNS_FOR_NODE && key.association.is_nil() {
        return (node != NO_NODE).then_some(0);
    }
    let home = registry.association_state(key.association)?.association().home;
    let is_home = registry.is_home_node(key.association, node);
    is_home.then(|| home.map_or(0, |home| home.generation))
}

impl<K: JobKind> Job<K> {
    /// Creates a job, if the registry wants it on this node.
    pub(crate) fn new(
        registry: &Arc<RegistryCache>,
        node: u64,
        key: JobKey,
        is_initial: bool,
    ) -> Option<Self> {
        let current = registry.current();
        Some(Self {
            key,
            generation: home_generation::<K>(&current, key, node)?,
            is_initial,
            control: Mutex::new(Control {
                checked: None,
                right: Right::Held,
                settings: Some(K::settings(&current, key)?),
                has_new_settings: false,
                has_events: false,
                mailbox: VecDeque::new(),
                is_closed: false,
                has_failed: false,
                failed_at: None,
                last_error: String::new(),
            }),
            registry: Arc::clone(registry),
            node,
            status: Mutex::default(),
            changed: Notify::new(),
            guard: AtomicWaker::new(),
        })
    }

    /// Locks the control, with the right and the settings of the present registry.
    fn control(&self) -> MutexGuard<'_, Control<K>> {
        let mut control = self.control.lock();
        let (version, is_cut_off) = (self.registry.version(), self.registry.may_be_replaced());
        let checked = Some((version, is_cut_off, clock::now_ms() / SETTINGS_MAX_AGE_MS));
        if control.right == Right::Lost || std::mem::replace(&mut control.checked, checked) == checked {
            return control;
        }
        let registry = self.registry.current();
        let association = self.key.association;
        let is_fenced = K::CHANGES_TARGETS
            && (self.registry.awaits_epochs(association) || self.registry.is_superseded(association));
        let right = if home_generation::<K>(&registry, self.key, self.node) != Some(self.generation) {
            Right::Lost
        } else if is_cut_off || is_fenced || registry.has_reached(association, MovePhase::Frozen) {
            Right::Suspended
        } else {
            Right::Held
        };
        if std::mem::replace(&mut control.right, right) != right {
            self.guard.wake();
            self.changed.notify_one();
        }
        let settings = K::settings(&registry, self.key);
        if control.settings != settings {
            (control.settings, control.has_new_settings) = (settings, true);
            self.changed.notify_one();
        }
        control
    }

    async fn wait_until(&self, condition: impl Fn(&Control<K>) -> bool) {
        while !condition(&self.control()) {
            self.changed.notified().await;
        }
    }

    /// Waits until [`Job::take_signal`] has a signal.
    pub async fn signaled(&self) {
        self.wait_until(|control| {
            control.is_over() || control.has_new_settings || control.has_events || !control.mailbox.is_empty()
        })
        .await;
    }

    /// Returns the next signal, if there is one.
    pub fn take_signal(&self) -> Option<Signal<K>> {
        let mut control = self.control();
        if control.is_over() {
            return Some(Signal::Stop);
        }
        if std::mem::take(&mut control.has_new_settings) {
            return control.settings.clone().map(Signal::NewSettings);
        }
        let message = control.mailbox.pop_front();
        message.or_else(|| std::mem::take(&mut control.has_events).then_some(Signal::Events))
    }

    /// Waits for the next signal. Dropping the future loses none.
    pub async fn next_signal(&self) -> Signal<K> {
        loop {
            match self.take_signal() {
                Some(signal) => return signal,
                None => self.signaled().await,
            }
        }
    }

    /// Passes a request to the job. Returns false if the job has ended, or waits after a failure.
    pub fn send(&self, request: K::Request) -> bool {
        self.post(Signal::Request(request))
    }

    pub(crate) fn post(&self, signal: Signal<K>) -> bool {
        let mut control = self.control();
        let is_accepted = !control.is_over() && !control.is_backing_off();
        if is_accepted {
            control.mailbox.push_back(signal);
            self.changed.notify_one();
        }
        is_accepted
    }

    /// Sends [`Signal::Events`].
    pub fn wake(&self) {
        self.control.lock().has_events = true;
        self.changed.notify_one();
    }

    /// Locks the status.
    pub fn status(&self) -> MutexGuard<'_, K::Status> {
        self.status.lock()
    }

    /// Returns true if the present registry has these settings for the job on this node.
    pub fn has_settings(&self, settings: &K::Settings) -> bool {
        let control = self.control();
        control.right != Right::Lost && control.settings.as_ref() == Some(settings)
    }

    /// Returns true if this node has the right to run the job.
    pub fn may_run(&self) -> bool {
        self.control().right == Right::Held
    }

    /// Logs an error of this node, unless it repeats the job's last one.
    pub fn report(&self, error: &Error) {
        let text = error.to_string();
        if needs_report(error) && std::mem::replace(&mut self.control.lock().last_error, text.clone()) != text
        {
            let JobKey { association, id } = self.key;
            tracing::error!(%association, %id, error = text, "cannot use a {}; retrying", K::NAME);
        }
    }

    /// Wakes the job if its right or its settings have changed.
    pub(crate) fn refresh(&self) {
        drop(self.control());
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.control.lock().has_failed
    }

    /// Returns true if the last run has failed, and the present one has not lasted for long.
    pub(crate) fn is_unsteady(&self) -> bool {
        let control = self.control.lock();
        control.has_failed
            || control
                .failed_at
                .is_some_and(|time| clock::monotonic() < time + STEADY_AFTER)
    }

    /// Waits until the job may run. Returns false if it is over.
    pub(crate) async fn wait_for_right(&self) -> bool {
        let is_decided = |control: &Control<K>| control.is_over() || control.right == Right::Held;
        while timeout(CONTACT_POLL, self.wait_until(is_decided)).await.is_err() {}
        !self.control().is_over()
    }

    /// Runs the job once, and checks the right before each poll.
    ///
    /// Returns `None` if the run was dropped for lack of it.
    pub(crate) async fn run_guarded(
        &self,
        run: impl AsyncFnOnce(K::Settings) -> Result<(), Error>,
    ) -> Option<Result<(), Error>> {
        let settings = {
            let mut control = self.control();
            if control.has_new_settings {
                control.failed_at = None;
            }
            (control.has_new_settings, control.has_failed) = (false, false);
            control.settings.clone()?
        };
        let mut run = pin!(async { run(settings).await });
        let guarded = poll_fn(|context| {
            self.guard.register(context.waker());
            if !self.may_run() {
                return Poll::Ready(None);
            }
            run.as_mut().poll(context).map(Some)
        });
        let result = guarded.await;
        let mut control = self.control.lock();
        match &result {
            Some(Ok(())) => return result,
            Some(Err(error)) => {
                (control.has_failed, *self.status()) = (true, K::Status::default());
                control.failed_at = needs_report(error).then(clock::monotonic);
            }
            None => {}
        }
        // Clients must not wait for the next run.
        control.mailbox.clear();
        result
    }

    /// Waits after a failure. New settings end the wait, because they may remove the cause.
    pub(crate) async fn back_off(&self, delay: Duration) {
        let _ = timeout(delay, self.wait_until(|control| !control.is_backing_off())).await;
    }

    /// Sends [`Signal::Stop`], and refuses all requests.
    pub(crate) fn close(&self) {
        let mut control = self.control.lock();
        control.is_closed = true;
        control.mailbox.clear();
        self.changed.notify_one();
    }
}

/// Returns false for errors that pass, and for a full disk and a fenced log, which the store reports.
pub(crate) fn needs_report(error: &Error) -> bool {
    !error.retry_helps() && !matches!(error, Error::StorageFull | Error::Fenced)
}
