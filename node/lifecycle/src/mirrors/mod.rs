//! Mirrors: keep a copy of a directory at a storage target.
//!
//! A mirror compares states and does not repeat events: those only tell which paths have changed. So a first copy, an
//! event, a moved directory and a verification lead to the same step, which makes the object of a path equal to its
//! file. The home node of the association does the work.
//!
//! | module | contents |
//! |---|---|
//! | `kind` | settings that restart a mirror; limits and metrics of all mirrors |
//! | `task`, `mirror` | a running mirror: its loop, and the state that all modes share |
//! | `phase` | order of searches, listings and comparisons, without I/O |
//! | `reading`, `steps` | the search for changes, and the turn of each changed file |
//! | `one_way`, `bucket` | the modes, each with its own state, steps and listings |
//! | `settings` | settings, and the files that a mirror copies |
//! | `event_effect`, `comparison`, `touched` | changed paths, without I/O |
//! | `conflicts` | objects that are not the mirror's to replace, or newer than `DATA` |
//! | `missing_files`, `pace`, `round_gate` | order and speed, and events that wait for the backup |
//! | `safety_stop` | limit of deletes |
//! | `rows`, `progress`, `status` | stored state, and what users see of it |
//! | `saved` | that state in a backup, as a restore reads it |

mod bucket;
pub mod bucket_rules;
mod comparison;
mod conflicts;
mod event_effect;
mod kind;
mod mirror;
mod missing_files;
mod one_way;
mod pace;
mod phase;
pub mod preview;
mod progress;
mod reading;
mod round_gate;
mod rows;
mod safety_stop;
mod saved;
mod settings;
mod status;
mod steps;
mod task;
mod touched;

use std::sync::Arc;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::page::Page;
use filegrid_base::stop_signal::StopSignal;
use filegrid_common::registry::Resource;
use filegrid_jobs::JobHealth;
use filegrid_jobs::{JobKey, Supervisor};
use filegrid_tree::{AssociationId, RemoteContent};
use uuid::Uuid;

use self::bucket::DirectoryGuard;
use self::kind::MirrorKind;
use self::progress::Progress;
use self::rows::{read_conflicts, read_missing, read_object, read_progress};
use self::settings::stopped_reason;
use self::status::Snapshot;
use crate::context::LifecycleContext;

pub use self::bucket::{BucketStatus, check_bucket_places, find_dependents};
pub(crate) use self::conflicts::{awaited_mirrors, older_data_reason};
pub use self::rows::{ConflictKind, KnownObject, is_object_row, known_object, outdated_row};
pub use self::saved::{SavedMirror, SavedObject};
pub(crate) use self::settings::find_overlap_at;
pub use self::settings::{
    MirrorMode, MirrorSettings, MirroredFiles, bucket_directories, find_overlap, running_bucket_mirrors,
};
pub use self::status::{ConflictingObject, HeldDeletes, MirrorRequest, MirrorStatus, MissingObject};

/// Mirrors of this node. All shards share them.
#[derive(Clone)]
pub struct Mirrors(Arc<Supervisor<MirrorKind>>);

impl Mirrors {
    /// Returns the health of a mirror.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`], or if the tree cannot be read.
    pub fn health(&self, key: JobKey) -> Result<JobHealth, Error> {
        self.0.health(key)
    }

    pub(crate) fn new(context: &LifecycleContext) -> Self {
        let supervisor = context.supervise(MirrorKind::new(context));
        context
            .events
            .set_bucket_guard(Box::new(DirectoryGuard::new(&supervisor)));
        Self(supervisor)
    }

    pub(crate) async fn run(&self, stop: StopSignal) {
        self.0.run(stop).await;
    }

    /// Returns the status of a mirror.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`], or if the tree cannot be read.
    pub fn status(&self, association: AssociationId, id: Uuid) -> Result<MirrorStatus, Error> {
        status_of(&self.0, JobKey { association, id })
    }

    /// Returns at most `max` files whose objects are missing or outdated.
    ///
    /// `cursor` is that of the page before. Paths are those in the association's tree.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn missing(
        &self,
        mirror: &Resource,
        cursor: Option<&str>,
        max: usize,
    ) -> Result<Page<MissingObject>, Error> {
        let (view, mirrored) = (self.0.kind.context.client.view(), MirroredFiles::new(mirror)?);
        let files = read_missing(view.as_ref(), JobKey::of(mirror), cursor, max)?;
        page_of(files, max, |path, file| {
            Ok(MissingObject {
                path: mirrored.full_path(path),
                reason: Some(file.reason).filter(|reason| !reason.is_empty()),
                since: file.since,
                attempts: file.attempts,
            })
        })
    }

    /// Works like [`Mirrors::missing`] for the objects that stay as they are until a user decides.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn conflicts(
        &self,
        mirror: &Resource,
        cursor: Option<&str>,
        max: usize,
    ) -> Result<Page<ConflictingObject>, Error> {
        let (view, mirrored) = (self.0.kind.context.client.view(), MirroredFiles::new(mirror)?);
        let key = JobKey::of(mirror);
        page_of(
            read_conflicts(view.as_ref(), key, cursor, max)?,
            max,
            |path, kind| {
                Ok(ConflictingObject {
                    path: mirrored.full_path(path),
                    kind,
                    reason: kind.reason(),
                    size: read_object(view.as_ref(), key, path)?.map_or(0, |object| object.size),
                })
            },
        )
    }

    /// Passes the request of a user to a mirror. Returns before the work begins.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] if the mirror is stopped.
    pub fn request(&self, association: AssociationId, id: Uuid, request: MirrorRequest) -> Result<(), Error> {
        self.0.check_not_superseded(JobKey { association, id })?;
        let job = self.0.job(JobKey { association, id });
        if job.is_some_and(|job| job.send(request)) {
            return Ok(());
        }
        let registry = self.0.kind.context.registrar.current();
        let mirror = registry.resource(association, id);
        let reason = mirror.and_then(|mirror| stopped_reason(&registry, mirror));
        let reason = reason.unwrap_or_else(|| "it is starting; try again".to_owned());
        Err(Error::Conflict(format!("the mirror is stopped: {reason}")))
    }

    /// Lets the mirror of an object look at it, because a reader could not read it.
    pub(crate) fn note_unreadable(&self, association: AssociationId, object: &RemoteContent) {
        for job in self.0.jobs_of(association) {
            job.send(MirrorRequest::Inspect(object.clone()));
        }
    }

    /// Lets the mirrors of an association compare all files, because recovered ones have no events.
    pub fn note_recovered(&self, association: AssociationId) {
        note_unannounced(&self.0, JobKey::whole(association));
    }
}

/// Lets the other mirrors compare all files, because a job has added some without events.
fn note_unannounced(supervisor: &Supervisor<MirrorKind>, by: JobKey) {
    for job in supervisor
        .jobs_of(by.association)
        .iter()
        .filter(|job| job.key != by)
    {
        job.status().recoveries += 1;
        job.wake();
    }
}

/// Reads the progress of a mirror as its status shows it, without copying it or starting the mirror.
fn with_progress<T>(
    supervisor: &Supervisor<MirrorKind>,
    key: JobKey,
    read: impl FnOnce(&Progress) -> T,
) -> Result<T, Error> {
    let jobs = supervisor.jobs_of(key.association);
    if let Some(job) = jobs.iter().find(|job| job.key == key)
        && let Some((_, snapshot)) = &job.status().last
    {
        return Ok(read(&snapshot.progress));
    }
    let stored = read_progress(supervisor.kind.context.client.view().as_ref(), key)?;
    Ok(read(&stored.unwrap_or_default()))
}

fn status_of(supervisor: &Supervisor<MirrorKind>, key: JobKey) -> Result<MirrorStatus, Error> {
    let (context, JobKey { association, id }) = (&supervisor.kind.context, key);
    let registry = context.registrar.current();
    let mirror = registry.resource(association, id);
    let mirror = mirror.ok_or_else(|| Error::NotFound(format!("the mirror {id} does not exist")))?;
    let running = supervisor.job(key).and_then(|job| {
        let state = job.status().clone();
        let (started, snapshot) = state.last?;
        // Otherwise the progress was made with other settings, other files or during another start.
        let is_valid = job.has_settings(&started) && state.recoveries == snapshot.recoveries;
        Some((snapshot, is_valid))
    });
    let (snapshot, is_valid) = match running {
        Some(running) => running,
        None => {
            let progress = read_progress(context.client.view().as_ref(), key)?.unwrap_or_default();
            (
                Snapshot {
                    progress,
                    ..Snapshot::default()
                },
                false,
            )
        }
    };
    let last_event = context.events.last(association)?;
    let mut status = snapshot.status(stopped_reason(&registry, mirror), last_event, clock::now_ms());
    status.is_current &= is_valid;
    if let Some(bucket) = status.bucket.as_mut().filter(|_| status.stopped_reason.is_some()) {
        let directory = MirroredFiles::new(mirror)?.directory;
        bucket.estimate(&context.client.usage_of(association, &directory)?, status.bytes);
    }
    Ok(status)
}

/// Returns the page for at most `max` rows with their paths.
fn page_of<R, T>(
    rows: Vec<(String, R)>,
    max: usize,
    describe: impl Fn(&str, R) -> Result<T, Error>,
) -> Result<Page<T>, Error> {
    let cursor = rows
        .last()
        .filter(|_| rows.len() == max)
        .map(|(path, _)| path.clone());
    let items = rows.into_iter().map(|(path, row)| describe(&path, row));
    Ok(Page {
        items: items.collect::<Result<_, _>>()?,
        cursor,
    })
}
