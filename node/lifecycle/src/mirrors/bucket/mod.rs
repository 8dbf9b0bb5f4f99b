//! Bucket mirrors: the bucket holds the files, and the disk is write buffer and cache.
//!
//! The mirror finds changed files as in other modes. Its row of an object is the last agreement between the two sides,
//! so a step can tell which side has changed.
//!
//! One rule protects evicted content: **no file and no reader refers to a key that a request of the mirror may still
//! change.** Work on a key takes turns. Before a change, all that needs the object moves to a held copy. After an
//! unanswered request, nothing is pointed at the key for a day.
//!
//! | module | contents |
//! |---|---|
//! | `decision` | which side wins, without I/O |
//! | `planning`, `step` | the step for one path: before and after its requests, and the requests |
//! | `requests` | copies, held objects, and the commits that point files at objects |
//! | `refresh`, `adoption` | listings, and the files for new objects |
//! | `eviction` | removal of local content |
//! | `upkeep` | end of held objects and old rows; return of all files after a change of the mode |
//! | `backlog` | unsent bytes, and the status |
//! | `rules`, `directories` | refused changes of settings, and of the tree |

mod adoption;
mod backlog;
mod decision;
mod directories;
mod eviction;
mod planning;
mod refresh;
mod requests;
mod rules;
mod step;
mod upkeep;

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use filegrid_base::error::Error;
use filegrid_base::{clock, trusted_clock};
use filegrid_common::calendar::DAY_MS;
use filegrid_jobs::JobKey;
use filegrid_jobs::rows::{decode, encode};
use filegrid_store::StoreError;
use filegrid_targets::{BucketAbilities, OpenTarget, TargetError};
use serde::{Deserialize, Serialize};

use self::backlog::Backlog;
use self::eviction::Eviction;
use self::refresh::RefreshState;
use self::requests::Bucket;
use self::upkeep::Upkeep;
use super::mirror::Mirror;
use super::missing_files::{Doubt, MissingFile};
use super::rows::{UNANSWERED, progress_row, read_missing, row_key};
use super::safety_stop::SafetyStop;
use super::task::ModeState;
use crate::context::LifecycleContext;
use crate::upload::TransferError;

pub use self::backlog::BucketStatus;
pub(super) use self::directories::DirectoryGuard;
pub(super) use self::requests::held_prefix;
pub use self::rules::check_bucket_places;
pub use self::upkeep::find_dependents;

/// Time for which a request without an answer may still arrive.
const UNANSWERED_MS: i64 = DAY_MS;
/// Interval at which credentials that could only read are tried again.
const REFUSAL_RETRY: Duration = Duration::from_secs(600);

/// Stored progress of a bucket mirror.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct BucketProgress {
    /// True from the start in this mode until, in another mode, no file depends on the bucket.
    pub is_active: bool,
    /// End of the last complete refresh, in Unix milliseconds. The first one sends no events.
    pub refreshed_at: Option<i64>,
    /// Number of its listing.
    pub last_listing: u32,
    /// Number of its objects that have no file.
    pub skipped: u64,
    /// Limit of the files that follow their deleted objects.
    pub removals: SafetyStop,
    /// True if the objects win the conflicts that are being decided.
    pub keeps_objects: bool,
    /// Reason why the credentials cannot write.
    pub refusal: Option<String>,
    /// True if the store has ignored the condition of a request.
    pub ignores_conditions: bool,
}

/// State of a bucket mirror in memory.
pub(super) struct BucketState {
    /// `None` until the abilities of the store are known.
    open: Option<Rc<Bucket>>,
    /// Time of the next test of those abilities; `None` during one, and if none is needed.
    next_probe: Option<Instant>,
    refresh: RefreshState,
    eviction: Eviction,
    upkeep: Upkeep,
    pub backlog: Backlog,
    pub status: BucketStatus,
    pub next_measurement: Instant,
    /// True if other mirrors must learn of files that have no events.
    pub has_unannounced: bool,
    /// Path after which the recovery may have noted outdated objects.
    pub outdated_after: Option<String>,
}

impl BucketState {
    pub(super) fn new(context: &LifecycleContext, key: JobKey) -> Self {
        let now = clock::monotonic();
        Self {
            open: None,
            next_probe: Some(now),
            refresh: RefreshState::new(now),
            eviction: Eviction::new(context, key),
            upkeep: Upkeep::new(now),
            backlog: Backlog::default(),
            status: BucketStatus::default(),
            next_measurement: now,
            has_unannounced: false,
            outdated_after: Some(String::new()),
        }
    }
}

impl BucketState {
    /// Does the next bounded part of the work. Returns true if more can follow at once.
    pub(super) fn advance(&mut self, mirror: &mut Mirror, now: Instant) -> Result<bool, Error> {
        if self.next_probe.take_if(|time| *time <= now).is_some() {
            let target = mirror
                .context
                .targets
                .open(mirror.key.association, mirror.files.target);
            let probe = async move {
                let target = target?;
                let abilities = target.guarded()?.probe().await?;
                Ok((target, abilities))
            };
            mirror.spawn_in_bucket(probe, Self::note_abilities);
        }
        let Some(bucket) = self.open.clone().filter(|_| !mirror.rows.is_full()) else {
            return Ok(false);
        };
        if self.note_outdated(mirror)? {
            return Ok(true);
        }
        Ok(
            mirror.begin_steps(now, &mut |mirror, due| self.begin_step(mirror, due))?
                | self.evict_next(mirror, &bucket, now)?
                | self.refresh_next(mirror, &bucket, now)?
                | self.keep_up(mirror, &bucket, now)?,
        )
    }

    fn note_abilities(
        &mut self,
        mirror: &mut Mirror,
        probed: Result<(Arc<OpenTarget>, BucketAbilities), TargetError>,
    ) -> Result<(), Error> {
        let now = clock::monotonic();
        match probed {
            Ok((target, abilities)) => {
                mirror.note_success();
                if self.open.is_none() {
                    self.open = Some(Rc::new(Bucket::new(mirror, target, abilities.guards_writes)));
                }
                self.next_probe = abilities.refusal.as_ref().map(|_| now + REFUSAL_RETRY);
                mirror.progress.bucket.ignores_conditions =
                    abilities.refusal.is_none() && !abilities.guards_all;
                if mirror.progress.bucket.refusal != abilities.refusal {
                    mirror.progress.bucket.refusal = abilities.refusal;
                    // The directory must be read-only after a crash too, even if the bucket is down then.
                    mirror
                        .rows
                        .put(progress_row(mirror.key), encode(&mirror.progress)?);
                }
                mirror.missing.retry_all();
            }
            Err(error) => {
                mirror.note_failure(&error);
                self.next_probe = Some(now);
            }
        }
        Ok(())
    }
}

impl Mirror {
    /// Returns true while the rules of a bucket mirror apply.
    pub(super) fn is_bucket(&self) -> bool {
        self.progress.bucket.is_active
    }

    /// Works like [`Mirror::spawn`] for work of the bucket mode. The end of the mode drops its result.
    fn spawn_in_bucket<T: 'static>(
        &mut self,
        work: impl Future<Output = T> + 'static,
        finish: impl FnOnce(&mut BucketState, &mut Self, T) -> Result<(), Error> + 'static,
    ) {
        self.spawn(work, |mirror, mode, result| match mode {
            ModeState::Bucket(state) => finish(state, mirror, result),
            ModeState::OneWay(_) => Ok(()),
        });
    }

    /// Notes that the last run may have left requests for its missing files unanswered.
    pub(super) fn note_interrupted(&mut self) -> Result<(), Error> {
        if self.is_bucket() {
            let files = read_missing(self.context.client.view().as_ref(), self.key, None, usize::MAX)?;
            for (path, _) in files.iter().filter(|(_, file)| !file.is_outside) {
                self.note_unanswered(path)?;
            }
        }
        Ok(())
    }

    fn note_unanswered(&mut self, path: &str) -> Result<(), Error> {
        let until_ms = trusted_clock::stamp_ms() + UNANSWERED_MS;
        self.rows
            .put(row_key(self.key, UNANSWERED, path), encode(&until_ms)?);
        Ok(())
    }

    /// Returns true if a request for the key of a path may still arrive.
    fn is_unanswered(&self, path: &str) -> Result<bool, Error> {
        let row = self.rows.get(&row_key(self.key, UNANSWERED, path))?;
        let until_ms = row.map(|row| decode::<i64>(&row)).transpose()?;
        Ok(until_ms.is_some_and(|until_ms| trusted_clock::now().earliest_ms() < until_ms))
    }

    /// Lets a step look at the object of a path.
    fn look_at(&mut self, path: &str, doubt: Doubt, may_remove: bool) -> Result<(), Error> {
        let pending = self.missing.get(path).cloned();
        let pending = pending.unwrap_or_else(|| MissingFile::doubted(clock::now_ms(), doubt));
        self.add_missing(
            path,
            MissingFile {
                doubt,
                is_outside: true,
                may_remove: may_remove || pending.may_remove,
                ..pending
            },
        )
    }

    /// Notes the failure of work that no missing file stands for, and that repeats by itself.
    fn note_background_failure(&mut self, error: &TransferError) -> Result<(), Error> {
        match error {
            TransferError::Target(error) if error.is_target_wide() => self.note_failure(error),
            TransferError::Store(StoreError::Fenced) => return Err(Error::Fenced),
            TransferError::Target(_) | TransferError::Store(_) => self.last_error = error.to_string(),
            TransferError::Changed => {}
        }
        Ok(())
    }
}
