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
//! | `readiness`, `markers` | files that wait for their senders, and markers that wait for earlier files |
//! | `journal` | requests that may still arrive |
//! | `superseded` | versions that are replaced before they are sent |
//! | `requests` | copies, held objects, and the commits that point files at objects |
//! | `refresh`, `adoption` | listings, and the files for new objects |
//! | `listed_markers` | markers from the bucket, which follow after the other objects |
//! | `census`, `identity` | objects that are gone, and whether their files may follow |
//! | `eviction` | removal of local content |
//! | `upkeep` | end of held objects and old rows; return of all files after a change of the mode |
//! | `backlog` | unsent bytes, and the status |
//! | `rules`, `directories` | refused changes of settings, and of the tree |

mod adoption;
mod backlog;
mod census;
mod decision;
mod directories;
mod eviction;
mod identity;
mod journal;
mod listed_markers;
mod markers;
mod planning;
mod readiness;
mod refresh;
mod requests;
mod rules;
mod step;
mod superseded;
mod upkeep;

use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::calendar::DAY_MS;
use filegrid_jobs::JobKey;
use filegrid_jobs::rows::encode;
use filegrid_store::StoreError;
use filegrid_targets::{BucketAbilities, OpenTarget, TargetError};
use serde::{Deserialize, Serialize};

use self::backlog::Backlog;
use self::eviction::Eviction;
use self::identity::Identity;
pub(super) use self::journal::with_unanswered_write;
use self::refresh::RefreshState;
use self::requests::Bucket;
use self::upkeep::Upkeep;
use super::mirror::Mirror;
use super::missing_files::{Doubt, MissingFile};
use super::rows::progress_row;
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
/// Interval of the tests of a bucket that has begun to refuse changes, or is silent.
const OUTAGE_RETRY: Duration = Duration::from_secs(30);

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
    /// Reason why the credentials cannot write, unless they have done so before.
    pub refusal: Option<String>,
    /// True if the store has ignored the condition of a request.
    pub ignores_conditions: bool,
    /// True once a file has reached the bucket. A refusal is an outage from then on.
    pub has_written: bool,
    /// True if each request that changes a key is recorded first. Earlier versions drop this field.
    pub records_requests: bool,
    /// True after a restore or a new address, until a complete listing has recorded the objects' times.
    pub distrusts_times: bool,
    identity: Identity,
    /// Number of the identity object, which rises when that object is missed.
    ///
    /// Files may then go to a wrong bucket. The right one lacks their objects, which must not count as taken.
    identity_number: u32,
}

impl BucketProgress {
    /// Notes the start of a mirror that knows so many objects.
    pub(super) fn begin(&mut self, objects: u64) {
        self.is_active = true;
        if objects == 0 && self.identity == Identity::Unproven {
            self.identity = Identity::Address;
        }
    }

    /// Notes that the target has another address, where the objects may be copies, or missing.
    pub(super) fn note_new_address(&mut self) {
        self.distrusts_times = true;
        if self.identity == Identity::Address {
            self.identity = Identity::Unproven;
        }
    }
}

/// State of a bucket mirror in memory.
pub(super) struct BucketState {
    /// `None` until the abilities of the store are known.
    open: Option<Rc<Bucket>>,
    /// Time of the next test of those abilities; `None` during one, and if none is needed.
    next_probe: Option<Instant>,
    /// Reason why the last such test has failed, although the mirror has written before.
    refusal: Option<String>,
    /// Time since which requests run without a sign of life; `None` during a test of that.
    answered_at: Option<Instant>,
    /// Versions of the files whose steps run.
    sending: HashMap<Arc<str>, u64>,
    /// True while uploads wait for space, so that files wait less for their senders.
    is_space_short: bool,
    /// Time of the next summary of replaced versions; `None` during one.
    next_summary: Option<Instant>,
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
            refusal: None,
            answered_at: Some(now),
            sending: HashMap::new(),
            is_space_short: false,
            next_summary: Some(now),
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
        self.test_silence(mirror, &bucket, now);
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

    /// Asks for a sign of life while steps run for long. A silent upload itself fails only after minutes.
    fn test_silence(&mut self, mirror: &mut Mirror, bucket: &Rc<Bucket>, now: Instant) {
        if self.sending.is_empty() {
            self.answered_at = self.answered_at.map(|_| now);
        } else if self
            .answered_at
            .take_if(|time| now - *time >= OUTAGE_RETRY)
            .is_some()
        {
            let bucket = Rc::clone(bucket);
            mirror.spawn_in_bucket(
                async move { bucket.has_identity(0).await },
                |state, mirror, answer| {
                    state.answered_at = Some(clock::monotonic());
                    answer
                        .map(drop)
                        .or_else(|error| mirror.note_background_failure(&error))
                },
            );
        }
    }

    fn note_abilities(
        &mut self,
        mirror: &mut Mirror,
        probed: Result<(Arc<OpenTarget>, BucketAbilities), TargetError>,
    ) -> Result<(), Error> {
        let now = clock::monotonic();
        match probed {
            Ok((target, mut abilities)) => {
                mirror.note_success();
                if self.open.is_none() {
                    self.open = Some(Rc::new(Bucket::new(mirror, target, abilities.guards_writes)));
                }
                let is_outage = mirror.progress.bucket.has_written || mirror.has_unsent_after_writable();
                let retry = if is_outage { OUTAGE_RETRY } else { REFUSAL_RETRY };
                self.next_probe = abilities.refusal.as_ref().map(|_| now + retry);
                mirror.progress.bucket.ignores_conditions =
                    abilities.refusal.is_none() && !abilities.guards_all;
                if abilities.refusal.is_none() {
                    mirror.missing.retry_all();
                }
                self.refusal = abilities.refusal.take_if(|_| is_outage);
                if mirror.progress.bucket.refusal != abilities.refusal {
                    mirror.progress.bucket.refusal = abilities.refusal;
                    // The directory must be read-only after a crash too, even if the bucket is down then.
                    mirror
                        .rows
                        .put(progress_row(mirror.key), encode(&mirror.progress)?);
                }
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

    /// Returns true if the directory has accepted changes that the bucket still lacks.
    fn has_unsent_after_writable(&self) -> bool {
        let bucket = &self.progress.bucket;
        bucket.refusal.is_none()
            && bucket.refreshed_at.is_some()
            && self.missing.iter().any(|file| !file.is_outside)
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
