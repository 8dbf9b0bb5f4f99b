//! Periodic jobs of a shard.
//!
//! | module | job |
//! |---|---|
//! | `space` | checks the free space and the health of the logs |
//! | `gc` | removes unused blobs, purges deleted directories, recycles segments |
//! | `resumable` | ends resumable uploads that have expired |
//! | `event_expiry` | removes stored events that have expired |
//! | `bin_expiry` | removes old entries of bins |
//! | `ids` | claims further IDs |
//! | `checksums` | computes missing checksums |
//! | `scrub` | verifies large blobs |
//! | `recheck` | verifies content again in which a reader has found damage |
//! | `orphan_gc` | removes blobs that no file refers to |
//! | `association_sync` | creates and deletes associations as the registry says |
//! | `heartbeat` | shows that the tasks of the shard run |
//! | `key_rotation` | replaces the signing keys of tokens |
//! | `imported_passwords` | replaces the password hashes of other servers |
//! | `prepared_downloads` | removes prepared downloads that have expired |
//! | `upload_expiry` | ends upload resources that have expired |
//! | `quota_events` | reports quotas that are nearly used up, and measures the usage |

mod association_sync;
mod bin_expiry;
mod checksums;
mod event_expiry;
mod gc;
mod heartbeat;
mod ids;
mod imported_passwords;
mod key_rotation;
mod orphan_gc;
mod prepared_downloads;
mod quota_events;
mod recheck;
mod resumable;
mod scrub;
mod space;
mod upload_expiry;

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_base::uring;
use filegrid_store::Committer;

pub(crate) use self::association_sync::AssociationSync;
pub(crate) use self::bin_expiry::BinExpiry;
pub(crate) use self::checksums::ChecksumJob;
pub(crate) use self::event_expiry::EventExpiry;
pub(crate) use self::gc::GarbageCollector;
pub(crate) use self::heartbeat::Heartbeat;
pub(crate) use self::ids::IdSupply;
pub(crate) use self::imported_passwords::ImportedPasswords;
pub(crate) use self::key_rotation::KeyRotation;
pub(crate) use self::orphan_gc::OrphanCollector;
pub(crate) use self::prepared_downloads::PreparedExpiry;
pub(crate) use self::quota_events::QuotaEvents;
pub(crate) use self::recheck::RecheckJob;
pub(crate) use self::resumable::ResumableExpiry;
pub(crate) use self::scrub::ScrubJob;
pub(crate) use self::space::SpaceCheck;
pub(crate) use self::upload_expiry::UploadExpiry;

/// Pause of frequent jobs, and the longest time until a job notices that the node stops.
const SHORT_PAUSE: Duration = Duration::from_millis(250);

/// Committers of a shard, with the numbers of their logs.
pub(crate) type Committers = Rc<[(u8, Rc<Committer>)]>;

/// A periodic job.
pub(crate) trait Job {
    /// Name in log messages.
    const NAME: &'static str;

    /// Returns the pause before the next run.
    fn pause(&self) -> Duration;

    /// Runs the job once.
    ///
    /// # Errors
    ///
    /// [`Error::Fenced`] if a log is fenced, which ends the job. After other errors it runs again.
    async fn run(&mut self) -> Result<(), Error>;
}

/// Runs a job until the node stops.
///
/// # Errors
///
/// [`Error::Fenced`] if a log is fenced.
pub(crate) async fn run<J: Job>(mut job: J, stop: &AtomicBool) -> Result<(), Error> {
    let mut last_error = String::new();
    while !stops_during(job.pause(), stop).await {
        match job.run().await {
            Ok(()) => {}
            Err(Error::Fenced) => return Err(Error::Fenced),
            // `/readyz`, metrics and the log already report an unreachable cluster and a full disk.
            Err(error) if error.retry_helps() || matches!(error, Error::StorageFull) => {}
            Err(error) => {
                let text = error.to_string();
                // An error that lasts is logged once.
                if text != last_error {
                    tracing::error!(job = J::NAME, error = text, "background job failed; retrying");
                    last_error = text;
                }
            }
        }
    }
    Ok(())
}

/// Runs a job in a task of its own. The end of the shard aborts it.
pub(crate) fn spawn(job: impl Job + 'static, stop: &Arc<AtomicBool>) {
    let stop = Arc::clone(stop);
    // The space check reports a fenced log to the shard.
    uring::spawn(async move { drop(run(job, &stop).await) });
}

/// Waits for `pause`. Returns true if the node stops meanwhile.
async fn stops_during(mut pause: Duration, stop: &AtomicBool) -> bool {
    loop {
        let step = pause.min(SHORT_PAUSE);
        uring::sleep(step).await;
        pause -= step;
        let stops = stop.load(Ordering::Acquire);
        if stops || pause.is_zero() {
            return stops;
        }
    }
}
