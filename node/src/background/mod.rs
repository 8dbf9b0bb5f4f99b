//! Periodic tasks of a shard.
//!
//! | module | tasks |
//! |---|---|
//! | `space` | checks the free space and the health of the logs |
//! | `group_health` | finds out which groups have a primary, and if the process can serve any |
//! | `maintenance` | garbage collection, claim of further IDs, scrub, and recheck of damaged content |
//! | `expiry` | packs events; removes them, uploads and prepared downloads when they have expired |
//! | `activities` | stores downloads and logins in the histories |
//! | `audit`, `object_facts` | stores changes of the registry there |
//! | `bin_expiry` | removes old entries of bins |
//! | `placeholders` | makes placeholders that get no content ordinary files |
//! | `checksums` | computes missing checksums |
//! | `orphan_gc` | removes blobs that no file refers to |
//! | `association_sync` | creates and deletes associations as the registry says |
//! | `moves` | sends associations to other nodes, and receives them |
//! | `credentials` | replaces signing keys and imported password hashes, and stores login times |
//! | `owners` | applies roles and the rules of providers to their accounts; logins and rechecks by LDAP |
//! | `job_health` | counts the jobs that do not work, and reports those that are stuck or stopped |
//! | `traffic` | adds new events to the hourly sums |
//! | `quota_events` | reports quotas that are nearly used up, and measures the usage |

mod activities;
mod association_sync;
mod audit;
mod bin_expiry;
mod checksums;
mod credentials;
mod expiry;
mod group_health;
mod job_health;
mod maintenance;
mod moves;
mod object_facts;
mod orphan_gc;
mod owners;
mod placeholders;
mod quota_events;
mod space;
mod traffic;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use filegrid_api::FolderCreator;
use filegrid_base::error::Error;
use filegrid_base::{clock, uring};
use filegrid_store::disk::Disk;
use filegrid_store::{Committer, Store};
use futures::future::{AbortHandle, LocalBoxFuture, abortable};

use crate::context::NodeContext;
use crate::node::Role;

pub(crate) use self::activities::ActivityWriter;

/// Pause of frequent tasks, and the longest time until a task notices that the node stops.
const SHORT_PAUSE: Duration = clock::TICK;
const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// Returns the pause of the minutely jobs that tests wait for.
///
/// Tests shorten it by a variable, which is no setting.
fn housekeeping_pause() -> Duration {
    let lowered = std::env::var("FILEGRID_TEST_HOUSEKEEPING_S").ok();
    lowered
        .and_then(|seconds| seconds.parse().ok())
        .map_or(MINUTE, Duration::from_secs)
        .clamp(SECOND, MINUTE)
}

/// Committers of a shard, with the numbers of their logs.
pub(crate) type Committers = Rc<[(u8, Rc<Committer>)]>;

/// The parts of a shard that its periodic tasks work on.
pub(crate) struct Background {
    pub context: Arc<NodeContext>,
    /// Number of the shard.
    pub number: u8,
    pub committers: Committers,
    pub store: Store,
    pub disk: Rc<dyn Disk>,
    /// Wait of the uploads while the disk is below its low-water mark.
    pub space_wait: Cell<Option<filegrid_store::SpaceWait>>,
    /// Running tasks that may be aborted at any time, by a number of their own.
    pub tasks: RefCell<BTreeMap<u64, AbortHandle>>,
}

impl Background {
    /// Runs all tasks until the node stops.
    ///
    /// # Errors
    ///
    /// [`Error::Fenced`] if a log is fenced.
    pub(crate) async fn run(self: &Rc<Self>, folders: FolderCreator) -> Result<(), Error> {
        let config = &self.context.config;
        self.spawn(checksums::compute);
        self.spawn(maintenance::recheck);
        self.spawn(maintenance::forget_hot_pictures);
        // These remove what is old, damaged or unused, which the user of a backup may need.
        if !config.is_passive && !matches!(self.context.role, Role::Front) {
            self.spawn(orphan_gc::collect);
            self.spawn(expiry::tidy_events);
            self.spawn(expiry::end_shares);
            self.spawn(expiry::remove_idempotency_keys);
            self.spawn(bin_expiry::remove_entries);
            self.spawn(association_sync::follow_registry);
            self.spawn(placeholders::settle);
            if self.number == 0 {
                self.spawn(placeholders::index_old);
                self.spawn(audit::copy_changes);
                self.spawn_with(&folders, owners::follow_grants);
                self.spawn_with(&folders, owners::recheck_directories);
                self.spawn(job_health::watch);
                self.spawn(traffic::count);
            }
            if config.raw.scrub_mib_s > 0 {
                self.spawn(maintenance::scrub);
            }
        }
        self.spawn(quota_events::watch);
        self.spawn(heartbeat);
        // The other shards share this state.
        if self.number == 0 {
            self.spawn_with(&folders, owners::serve_directory_logins);
            self.spawn(group_health::watch);
            self.spawn(expiry::remove_prepared_downloads);
        }
        if self.number == 0 && !self.context.registry.is_behind_front() {
            self.spawn(credentials::rotate_keys);
            self.spawn(credentials::reseal_secrets);
            self.spawn(credentials::replace_imported_hashes);
            self.spawn(credentials::store_login_times);
        }
        // These must have ended before the logs and `DATA/state` are closed.
        futures::try_join!(
            space::check(self),
            maintenance::collect_garbage(self),
            expiry::end_resumable_uploads(self),
            expiry::end_upload_resources(self),
            maintenance::claim_ids(self),
            maintenance::save_synced_epoch(self),
        )?;
        Ok(())
    }

    /// Starts a task that may be aborted at any time.
    fn spawn(self: &Rc<Self>, task: impl AsyncFnOnce(&Self) -> Result<(), Error> + 'static) {
        let shard = Rc::clone(self);
        // The space check reports a fenced log to the shard.
        self.spawn_boxed(Box::pin(async move { drop(task(&shard).await) }));
    }

    /// Works like [`Self::spawn`] for a task that changes accounts.
    fn spawn_with(
        self: &Rc<Self>,
        folders: &FolderCreator,
        task: impl AsyncFnOnce(&Self, &FolderCreator) -> Result<(), Error> + 'static,
    ) {
        let folders = folders.clone();
        self.spawn(async move |shard| task(shard, &folders).await);
    }

    fn spawn_boxed(self: &Rc<Self>, task: LocalBoxFuture<'static, ()>) {
        let shard = Rc::clone(self);
        let number = self
            .tasks
            .borrow()
            .last_key_value()
            .map_or(0, |(last, _)| last + 1);
        let (task, handle) = abortable(async move {
            task.await;
            shard.tasks.borrow_mut().remove(&number);
        });
        self.tasks.borrow_mut().insert(number, handle);
        uring::spawn(async move { task.await.unwrap_or_default() });
    }

    /// Ends the remaining tasks. The runtime would leak them, and with them the state of the whole node.
    pub(crate) async fn abort(&self) {
        self.tasks.take().values().for_each(AbortHandle::abort);
        uring::yield_now().await;
    }

    /// Runs `step` after each `pause` until the node stops. `name` is for log messages.
    ///
    /// # Errors
    ///
    /// [`Error::Fenced`] if a log is fenced. After other errors `step` runs again.
    async fn repeat(
        &self,
        name: &str,
        pause: Duration,
        mut step: impl AsyncFnMut() -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.repeat_paced(name, pause, async |_| step().await).await
    }

    /// Works like [`Self::repeat`], but `step` may change the pause.
    async fn repeat_paced(
        &self,
        name: &str,
        mut pause: Duration,
        mut step: impl AsyncFnMut(&mut Duration) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut last_error = String::new();
        while !stops_during(pause, &self.context.stop).await {
            report(name, step(&mut pause).await, &mut last_error)?;
        }
        Ok(())
    }
}

/// Logs the failure of a step, unless it is the last one again. Passes on only [`Error::Fenced`].
fn report(job: &str, result: Result<(), Error>, last_error: &mut String) -> Result<(), Error> {
    match result {
        Ok(()) => {}
        Err(Error::Fenced) => return Err(Error::Fenced),
        // `/readyz`, metrics and the log already report an unreachable cluster and a full disk.
        Err(error) if error.retry_helps() || matches!(error, Error::StorageFull) => {}
        Err(error) => {
            let text = error.to_string();
            if text != *last_error {
                tracing::error!(job, error = text, "background job failed; retrying");
                *last_error = text;
            }
        }
    }
    Ok(())
}

/// Shows that the tasks of the shard run, for the watchdog of the service manager.
async fn heartbeat(shard: &Background) -> Result<(), Error> {
    let step = async || {
        if let Some(beat) = shard.context.heartbeats.get(usize::from(shard.number)) {
            beat.store(true, Ordering::Release);
        }
        Ok(())
    };
    shard.repeat("heartbeat", SECOND, step).await
}

/// Waits for `pause`, on the shared tick if possible. Returns true if the node stops meanwhile.
async fn stops_during(mut pause: Duration, stop: &AtomicBool) -> bool {
    pause = clock::align(pause);
    let (begun, whole) = (clock::monotonic(), pause);
    loop {
        uring::sleep(pause.min(clock::align(SHORT_PAUSE))).await;
        pause = whole.saturating_sub(clock::monotonic() - begun);
        let stops = stop.load(Ordering::Acquire);
        if stops || pause.is_zero() {
            return stops;
        }
    }
}
