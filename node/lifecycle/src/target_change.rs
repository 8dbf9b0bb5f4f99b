//! Checks that the removal of a target, or a new address, leaves no file without its content.
//!
//! A new address is accepted once it has each object that a file refers to. That can take longer than a request may.
//! So the check runs by itself, and a repeated request gets its result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_common::registry::{Registry, Resource};
use filegrid_common::tasks;
use filegrid_flows::find_conflict_at;
use filegrid_store::{RemoteFile, RemoteFileScan, log_of};
use filegrid_targets::{ObjectPlace, OpenTarget, TargetError};
use filegrid_tree::AssociationId;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::context::LifecycleContext;
use crate::holders::{AtTarget, Holder, find_holder};
use crate::mirrors::find_overlap_at;
use crate::object_info::ObjectInfo;
use crate::target_work::Work;

/// Objects that are looked up at a time.
const LOOKUPS_MAX_COUNT: usize = 32;
/// Time for which the result of a check waits for its request.
///
/// No file is archived at the target meanwhile.
const RESULT_LIFETIME: Duration = Duration::from_secs(600);
/// Interval at which the end of commits and the change of the registry are noticed.
const POLL: Duration = Duration::from_millis(100);
/// Time after which a client asks again for the result.
const RETRY: Duration = Duration::from_secs(10);

/// Result of a check; the error is a text for clients.
type CheckResult = Result<(), String>;

/// Change of a target that is being checked, or whose result waits for a request.
#[derive(Debug)]
pub(crate) struct PendingChange {
    revision: u64,
    /// New place and reservation; `None` for the removal.
    place: Option<(ObjectPlace, Option<AssociationId>)>,
    /// See [`moved_users`].
    moved: Vec<(AssociationId, u64)>,
    result: watch::Receiver<Option<CheckResult>>,
    task: AbortHandle,
}

/// Checks a change of a target for the files of this node. `new` is `None` for its removal.
///
/// May be called from any thread, and returns within `wait`.
///
/// # Ensures
///
/// After a success no further file refers to the old place, until the target has changed or ten minutes have passed.
/// Only a move can bring one, and makes the next call check again.
///
/// # Errors
///
/// [`Error::Conflict`] with the reason if files need the target as it is. [`Error::Unavailable`] while the check runs.
pub async fn check_target_change(
    context: &LifecycleContext,
    old: &Resource,
    new: Option<&Resource>,
    wait: Duration,
) -> Result<(), Error> {
    check_planned_target_change(context, &context.registrar.current(), old, new, wait).await
}

/// Works like [`check_target_change`] with the mirrors and rules that `planned` has.
///
/// # Errors
///
/// See [`check_target_change`].
pub async fn check_planned_target_change(
    context: &LifecycleContext,
    planned: &Registry,
    old: &Resource,
    new: Option<&Resource>,
    wait: Duration,
) -> Result<(), Error> {
    let place_of = |target: &Resource| {
        ObjectPlace::of_target(target, target.association).map(|place| (place, target.reserved_for()))
    };
    let place = new.and_then(place_of);
    if new.is_some() && place == place_of(old) {
        return Ok(());
    }
    check_users(planned, old, new)?;
    let (owned, old, new) = (context.clone(), old.clone(), new.cloned());
    let checked = context.targets.run(async move {
        let moved = moved_users(&owned, &old);
        let mut result = begin_check(&owned, &old, new, place, moved.clone());
        let result = timeout(wait, result.wait_for(Option::is_some)).await;
        let result = result.ok()?.ok()?.clone()?;
        if result.is_err() {
            // The next request may come after the cause is gone.
            let mut changes = owned.work.changes.lock();
            changes.remove(&old.id);
        }
        (moved == moved_users(&owned, &old)).then_some(result)
    });
    match checked.await? {
        Some(result) => result.map_err(Error::Conflict),
        None => Err(Error::Unavailable {
            detail: "the objects that files need are still being compared with the new address: repeat the request"
                .to_owned(),
            retry_after: RETRY,
        }),
    }
}

/// Refuses a change that the mirrors, flows and rules of the target do not permit.
fn check_users(registry: &Registry, old: &Resource, new: Option<&Resource>) -> Result<(), Error> {
    let mut users = registry.resources().filter(|user| user.uses.contains(&old.id));
    let reason = match new {
        None => users.next().map(|user| {
            let (kind, id) = (user.kind.name(), user.id);
            format!("the {kind} {id} uses the target: delete or change it first")
        }),
        Some(new) => users.find_map(|user| {
            let (id, other) = (user.id, find_overlap_at(registry, user, new)?);
            Some(format!(
                "the mirrors {id} and {other} would write the same objects: choose another prefix"
            ))
        }),
    };
    let reason = reason.or_else(|| find_conflict_at(registry, new?));
    reason.map_or(Ok(()), |reason| Err(Error::Conflict(reason)))
}

/// Returns the associations that may use a target and have moved, with the generations of their homes.
///
/// A move brings files that an earlier check has not seen.
fn moved_users(context: &LifecycleContext, target: &Resource) -> Vec<(AssociationId, u64)> {
    let registry = context.registrar.current();
    let all = registry.associations().map(|state| state.association());
    let users = all.filter(|user| target.association.is_nil() || user.key == target.association);
    let homes = users.filter_map(|user| Some((user.key, user.home?.generation)));
    homes.filter(|(_, generation)| *generation > 1).collect()
}

/// Begins a check, unless the same one has begun already. Returns the receiver of its result.
fn begin_check(
    context: &LifecycleContext,
    old: &Resource,
    new: Option<Resource>,
    place: Option<(ObjectPlace, Option<AssociationId>)>,
    moved: Vec<(AssociationId, u64)>,
) -> watch::Receiver<Option<CheckResult>> {
    let mut changes = context.work.changes.lock();
    changes.retain(|_, pending| !pending.task.is_finished());
    if let Some(pending) = changes.get(&old.id) {
        if (pending.revision, &pending.place, &pending.moved) == (old.revision, &place, &moved) {
            return pending.result.clone();
        }
        // One that has passed must protect its change, which may be on its way.
        if pending.result.borrow().is_none() {
            pending.task.abort();
        }
    }
    let (sender, result) = watch::channel(None);
    let task = tasks::spawn(run_check(context.clone(), old.clone(), new, sender));
    let pending = PendingChange {
        revision: old.revision,
        place,
        moved,
        result: result.clone(),
        task: task.abort_handle(),
    };
    changes.insert(old.id, pending);
    result
}

async fn run_check(
    context: LifecycleContext,
    old: Resource,
    new: Option<Resource>,
    sender: watch::Sender<Option<CheckResult>>,
) {
    let guard = context.work.begin(Work::Change(old.id, old.revision));
    while context.work.is_running(Work::Commit(old.id)) {
        sleep(POLL).await;
    }
    let result = check_associations(&context, &old, new.as_ref()).await;
    let guard = result.is_ok().then_some(guard);
    sender.send_replace(Some(result));
    let end = Instant::now() + RESULT_LIFETIME;
    let is_unchanged = || {
        let registry = context.registrar.current();
        let present = registry.usable_resource(old.association, old.id);
        present.is_some_and(|present| present.revision == old.revision)
    };
    while Instant::now() < end && is_unchanged() && (guard.is_some() || !sender.is_closed()) {
        sleep(POLL).await;
    }
}

/// Checks the files of all associations that may use a target.
///
/// # Errors
///
/// The reason why some of them need the target as it is.
pub async fn check_associations(
    context: &LifecycleContext,
    old: &Resource,
    new: Option<&Resource>,
) -> CheckResult {
    let registry = context.registrar.current();
    let all = registry.associations().map(|state| state.association().key);
    let users: Vec<_> = all
        .filter(|key| old.association.is_nil() || *key == old.association)
        .collect();
    // A job that was dropped has no guard, but its commit may still be queued.
    let logs = users.iter().map(|user| (log_of(*user, context.logs), *user));
    for association in BTreeMap::from_iter(logs).into_values() {
        // A full disk must not forbid the change of a target.
        let _ = context.events.wait_for_writes(association).await;
    }
    let unreadable = |error: Error| {
        tracing::error!(target = %old.id, %error, "cannot find the files at a storage target");
        "the server cannot find the files at the target; its log has the reason".to_owned()
    };
    for association in users {
        let holder = find_holder(context, association, AtTarget::All(old.id)).await;
        let (holder, remedy) = match (holder.map_err(unreadable)?, new) {
            (None, _) => continue,
            (Some(holder @ (Holder::Recovery | Holder::LostEntry)), _) => (holder, "try again later"),
            (Some(holder @ Holder::File), None) => (holder, "delete archived files or bring them back first"),
            (Some(holder @ Holder::BinEntry), None) => (holder, "remove archived files from the bin first"),
            (Some(Holder::File | Holder::BinEntry), Some(new)) => {
                let target = context.targets.open_changed(association, new);
                let target = Arc::new(target.map_err(|error| lacks(&error))?);
                let mut scan = RemoteFileScan::of_target(association, old.id.as_bytes());
                let view = context.client.view();
                while let Some(files) = scan
                    .step(view.as_ref())
                    .map_err(|error| unreadable(error.into()))?
                {
                    let lookups = stream::iter(files).map(|file| check_object(Arc::clone(&target), file));
                    let checked = lookups.buffer_unordered(LOOKUPS_MAX_COUNT).try_collect::<()>();
                    checked.await.map_err(|error| lacks(&error))?;
                    tokio::task::yield_now().await;
                }
                continue;
            }
        };
        return Err(format!("the target is still needed, since {holder}: {remedy}"));
    }
    Ok(())
}

fn lacks(error: &TargetError) -> String {
    format!(
        "archived files would be unreadable at the new address, since {error}: copy all objects there first"
    )
}

/// Checks that a target has the content of a file. Programs that copy objects may drop their metadata.
async fn check_object(target: Arc<OpenTarget>, file: RemoteFile) -> Result<(), TargetError> {
    let location = object_store::path::Path::parse(&file.remote.key).map_err(object_store::Error::from)?;
    match ObjectInfo::read(&target, &location).await? {
        Some(found) if file.remote.etag.as_ref().is_some_and(|etag| *etag != found.etag) => Err(
            TargetError::of_request("an object of a bucket mirror has another entity tag there"),
        ),
        Some(found) if found.may_have_content_of(&file.row) => Ok(()),
        Some(_) => Err(TargetError::of_request("an object has other content there")),
        None => Err(TargetError::of_request("an object is missing there")),
    }
}
