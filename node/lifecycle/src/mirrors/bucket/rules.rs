//! Refuses settings by which a bucket mirror would read the files of others, or strand its own.

use std::sync::Arc;
use std::time::Duration;

use filegrid_auth::is_inside;
use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_common::registry::{Registry, Resource, ResourceKind, Row, RowChange};
use filegrid_common::tasks;
use filegrid_flows::find_flow_at;
use filegrid_jobs::JobKey;
use filegrid_store::StoreError;
use filegrid_targets::{ObjectPlace, TargetSettings};
use filegrid_tree::{AssociationId, TreePath};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::find_dependents;
use crate::context::LifecycleContext;
use crate::mirrors::progress::Progress;
use crate::mirrors::settings::{MirrorMode, MirroredFiles, bucket_directories, place_of_mirror, settings_of};
use crate::mirrors::{Mirrors, with_progress};
use crate::target_work::Work;

/// Time for a checked change to reach the registry. The mirror evicts and adopts nothing so long.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval at which that change is noticed.
const POLL: Duration = Duration::from_millis(50);

/// Refuses a mirror or target with which a bucket mirror cannot work. `registry` lacks the change.
///
/// Unchanged settings always pass, so that a mirror can be disabled, and a target get new credentials.
///
/// # Errors
///
/// [`Error::BadRequest`], [`Error::Forbidden`] or [`Error::Conflict`] with the reason.
pub fn check_bucket_places(registry: &Registry, new: &Resource) -> Result<(), Error> {
    let old = registry.usable_resource(new.association, new.id);
    if old.is_some_and(|old| old.settings == new.settings) {
        return Ok(());
    }
    if new.kind != ResourceKind::Target {
        return if new.is_bucket_mirror() {
            check_place(registry, new)
        } else {
            Ok(())
        };
    }
    // An association must not block the operator by naming the same bucket in a target of its own.
    let is_concerned = |mirror: &Resource| {
        let mut targets = mirror
            .uses
            .iter()
            .filter_map(|id| registry.usable_resource(mirror.association, *id));
        mirror.association == new.association || targets.any(|target| target.association == new.association)
    };
    let mut changed = registry.clone();
    changed.put(RowChange::Put(Row::Resource(new.clone().into())));
    for mirror in registry
        .resources()
        .filter(|mirror| is_concerned(mirror) && mirror.is_bucket_mirror())
    {
        if let Err(error) = check_place(&changed, mirror)
            && check_place(registry, mirror).is_ok()
        {
            let is_overlap = matches!(error.plain(), Error::Conflict(_));
            let code = if is_overlap {
                ErrorCode::MirrorOverlap
            } else {
                ErrorCode::Conflict
            };
            let id = mirror.id;
            return Err(
                Error::Conflict(format!("the bucket mirror {id} could not work any more: {error}"))
                    .with(code),
            );
        }
    }
    Ok(())
}

fn refuse(code: ErrorCode, field: &str, reason: &str) -> Result<(), Error> {
    Err(Error::Conflict(format!("{field}: {reason}")).with(code.at(field)))
}

fn refuse_directory(other: Uuid) -> Result<(), Error> {
    let reason =
        format!("the mirror {other} stores files of this directory in a bucket; choose another directory");
    refuse(ErrorCode::MirrorOverlap, "path", &reason)
}

fn overlap(one: &TreePath, other: &TreePath) -> bool {
    one.starts_with(other) || other.starts_with(one)
}

/// Checks the target, the directory and the place of a bucket mirror.
fn check_place(registry: &Registry, mirror: &Resource) -> Result<(), Error> {
    let (association, files) = (mirror.association, MirroredFiles::new(mirror)?);
    let target = registry.usable_resource(association, files.target);
    let Some((target, place)) = target.zip(place_of_mirror(registry, mirror, None)) else {
        return Err(Error::BadRequest(format!(
            "target: the target {} does not exist",
            files.target
        )));
    };
    serde_json::from_str::<TargetSettings>(&target.settings)
        .map_err(|error| Error::Internal(error.to_string()))?
        .check_bucket_mode()
        .map_err(|reason| Error::BadRequest(format!("target: {reason}")))?;
    // The root of the mirror counts, because each user who reaches it can change the prefix.
    if !is_inside(&target.root, &mirror.root) {
        return Err(Error::Forbidden(
            "cannot use the mode bucket: the target may contain files from outside the root of the mirror; create a \
             target of your own"
                .to_owned(),
        ));
    }
    bucket_directories(registry, association)
        .filter(|(id, directory)| *id != mirror.id && overlap(directory, &files.directory))
        .try_for_each(|(id, _)| refuse_directory(id))?;
    let neighbour = registry
        .resources_of(association, ResourceKind::Mirror)
        .find(|other| {
            other.id != mirror.id
                && place_of_mirror(registry, other, None).is_some_and(|other| other.overlaps(&place))
        });
    let user = if let Some(other) = neighbour {
        format!("the mirror {}", other.id)
    } else if let Some(flow) = find_flow_at(registry, association, files.target, &files.prefix) {
        format!("the flow {flow}")
    } else if is_given_to_others(registry, association, &place) {
        "another association".to_owned()
    } else {
        return Ok(());
    };
    let reason = format!("{user} may store objects at the same place; choose another prefix");
    refuse(ErrorCode::MirrorOverlap, "prefix", &reason)
}

/// Returns true if the operator gives a part of a place to another association, also a future one.
///
/// The targets of other associations do not count, because they can name any bucket without having access to it.
fn is_given_to_others(registry: &Registry, own: AssociationId, place: &ObjectPlace) -> bool {
    let targets = registry.resources_of(AssociationId::NIL, ResourceKind::Target);
    let mut targets =
        targets.filter_map(|target| serde_json::from_str::<TargetSettings>(&target.settings).ok());
    targets.any(|target| {
        let whole = ObjectPlace::new(&target);
        let below = whole.key_of(place).unwrap_or_default();
        let first = below.split('/').next().unwrap_or_default();
        let owner = target.association.or_else(|| first.parse().ok());
        whole.overlaps(place) && owner.map_or(first.is_empty(), |owner| owner != own)
    })
}

fn has_same_place(one: &MirroredFiles, other: &MirroredFiles) -> bool {
    (one.target, &one.prefix, &one.directory) == (other.target, &other.prefix, &other.directory)
}

/// Returns the reason why a mirror may have objects that are no copies of its present files.
fn surplus_reason(progress: &Progress, mode: MirrorMode) -> Option<String> {
    let (foreign, conflicts) = (progress.foreign, progress.conflicts);
    if progress.bucket.is_active {
        None
    } else if foreign > 0 || conflicts > 0 {
        Some(format!(
            "the target has {foreign} foreign objects and {conflicts} conflicts"
        ))
    } else if mode == MirrorMode::Copy {
        Some("the mode copy has kept the objects of deleted files".to_owned())
    } else if progress.settings.is_none() || progress.phase().is_listing() || progress.has_unknown_objects {
        Some("the target may have objects that the mirror has not counted".to_owned())
    } else {
        None
    }
}

impl Mirrors {
    /// Returns true for a bucket mirror, and for a former one that still fetches its files back.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn uses_bucket(&self, mirror: &Resource) -> Result<bool, Error> {
        let is_active = || with_progress(&self.0, JobKey::of(mirror), |progress| progress.bucket.is_active);
        Ok(mirror.is_bucket_mirror() || is_active()?)
    }

    /// Checks the effects of a new or changed resource on the mirrors. `registry` lacks the change.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] if it needs a confirmation, or overlaps a mirror that still fetches its files back.
    pub fn check_effects(
        &self,
        registry: &Registry,
        new: &Resource,
        is_confirmed: bool,
    ) -> Result<(), Error> {
        if new.kind != ResourceKind::Mirror {
            return Ok(());
        }
        let (files, old) = (
            MirroredFiles::new(new)?,
            registry.resource(new.association, new.id),
        );
        let before = old.and_then(|old| MirroredFiles::new(old).ok());
        if before.is_some_and(|before| before.is_bucket == files.is_bucket && has_same_place(&before, &files))
        {
            return Ok(());
        }
        let mut effects = Vec::new();
        if let Some(old) = old.filter(|old| files.is_bucket && !old.is_bucket_mirror()) {
            let mode = settings_of(old)?.mode;
            let reason = with_progress(&self.0, JobKey::of(old), |progress| {
                surplus_reason(progress, mode)
            })?;
            effects
                .extend(reason.map(|reason| ("mode", format!("deleted files may return, because {reason}"))));
        }
        let is_neighbour = |other: &&Arc<Resource>| {
            other.id != new.id
                && MirroredFiles::new(other).is_ok_and(|other| overlap(&other.directory, &files.directory))
        };
        for other in registry
            .resources_of(new.association, ResourceKind::Mirror)
            .filter(is_neighbour)
        {
            let id = other.id;
            if files.is_bucket && self.uses_bucket(other)? {
                return refuse_directory(id);
            } else if files.is_bucket {
                effects.push((
                    "path",
                    format!("the mirror {id} would download its files from the bucket"),
                ));
            } else if other.is_bucket_mirror() {
                effects.push((
                    "path",
                    format!("this mirror would download its files from the bucket of the mirror {id}"),
                ));
            }
        }
        let Some((field, _)) = effects.first().filter(|_| !is_confirmed) else {
            return Ok(());
        };
        // One confirmation accepts all effects, so the user must see all.
        let texts: Vec<_> = effects.iter().map(|(_, text)| text.as_str()).collect();
        let reason = format!(
            "{}; to accept that, repeat the request with confirm=true",
            texts.join(", and ")
        );
        refuse(ErrorCode::ConfirmationRequired, field, &reason)
    }

    /// Refuses to delete a mirror, or to give it another place, while files depend on its bucket.
    ///
    /// `new` is `None` for the deletion. Only the home node can decide. May be called from any thread.
    ///
    /// # Ensures
    ///
    /// After a success no file begins to depend on the bucket, until the mirror has changed or a minute has passed.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`], or if the tree cannot be read.
    pub async fn check_change(&self, old: &Resource, new: Option<&Resource>) -> Result<(), Error> {
        let Ok(files) = MirroredFiles::new(old) else {
            return Ok(());
        };
        let new = new.map(MirroredFiles::new).transpose()?;
        // If the progress is unreadable, the search decides.
        if new.is_some_and(|new| has_same_place(&files, &new)) || !self.uses_bucket(old).unwrap_or(true) {
            return Ok(());
        }
        let context = &self.0.kind.context;
        context
            .targets
            .run(release_bucket(Arc::clone(context), files, old.revision))
            .await?
    }
}

async fn release_bucket(
    context: Arc<LifecycleContext>,
    files: MirroredFiles,
    revision: u64,
) -> Result<(), Error> {
    // The usual refusal does not disturb the mirror.
    check_independent(&context, &files).await?;
    let guard = context.work.begin(Work::Release(files.mirror, revision));
    match context.events.wait_for_writes(files.association).await {
        // A full log waits for its queue too.
        Ok(()) | Err(StoreError::Full) => {}
        Err(error) => return Err(error.into()),
    }
    check_independent(&context, &files).await?;
    tasks::spawn(async move {
        let end = Instant::now() + CHANGE_TIMEOUT;
        let is_unchanged = || {
            let registry = context.registrar.current();
            registry
                .resource(files.association, files.mirror)
                .is_some_and(|mirror| mirror.revision == revision)
        };
        while Instant::now() < end && is_unchanged() {
            sleep(POLL).await;
        }
        drop(guard);
    });
    Ok(())
}

async fn check_independent(context: &LifecycleContext, files: &MirroredFiles) -> Result<(), Error> {
    if find_dependents(context, files, 1).await?.is_empty() {
        return Ok(());
    }
    let text = "cannot delete the mirror or change its place: files or entries of the bin have their only content in \
                its bucket; fetch them back with the mode mirror, or disable the mirror, delete the files and empty \
                the bin";
    Err(Error::Conflict(text.to_owned()).with(ErrorCode::BucketNeeded))
}
