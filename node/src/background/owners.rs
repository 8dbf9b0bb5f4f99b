//! Makes accounts follow their roles, the rules of their providers, and their directories.

use std::collections::HashMap;
use std::pin::pin;
use std::time::Instant;

use filegrid_api::{Directories, FolderCreator, apply_grants};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::registry::{Author, Registry, ResourceKind};
use filegrid_tree::AssociationId;
use futures::StreamExt as _;
use futures::future::{Either, select};
use futures::stream::FuturesUnordered;
use uuid::Uuid;

use super::{Background, SECOND, housekeeping_pause, report, stops_during};
use crate::limits::RECHECK_MINUTES;

/// Returns the enabled associations whose home node this is.
pub(super) fn own_associations(shard: &Background, registry: &Registry) -> Vec<AssociationId> {
    let rows = registry
        .associations()
        .map(|state| state.association())
        .filter(|row| row.enabled && !row.retired);
    rows.map(|row| row.key)
        .filter(|key| matches!(shard.context.registry.remote_home(*key), Ok(None)))
        .collect()
}

/// Returns what tells one state of an association's roles and providers from another.
fn revisions_of(registry: &Registry, association: AssociationId) -> Vec<(Uuid, i64, u64)> {
    let resources = registry
        .association_state(association)
        .into_iter()
        .flat_map(|state| state.resources());
    let grants = resources.filter(|one| matches!(one.kind, ResourceKind::Role | ResourceKind::Provider));
    grants
        .map(|grant| (grant.id, grant.created_at, grant.revision))
        .collect()
}

/// Applies the roles and providers of each association at the start, and after each change.
pub(super) async fn follow_grants(shard: &Background, folders: &FolderCreator) -> Result<(), Error> {
    let context = &shard.context;
    let mut applied = HashMap::new();
    let mut version = None;
    let step = async move || {
        let present = Some(context.registry.version());
        if version == present {
            return Ok(());
        }
        let registry = context.registrar.current();
        let mut earlier = std::mem::take(&mut applied);
        let mut result = Ok(true);
        for association in own_associations(shard, &registry) {
            let revisions = revisions_of(&registry, association);
            if revisions.is_empty() {
                continue;
            }
            let author = Author::of_kind("system", clock::now_ms());
            let outcome = if earlier.remove(&association).as_ref() == Some(&revisions) {
                Ok(())
            } else if context.running_edits.contains(association) {
                Err(Error::Conflict(String::new()))
            } else {
                apply_grants(&context.registrar, folders, author, association).await
            };
            match outcome {
                Ok(()) => drop(applied.insert(association, revisions)),
                Err(Error::Conflict(_)) => result = result.and(Ok(false)),
                // One association must not hold the others.
                Err(error) => result = Err(error),
            }
        }
        version = present.filter(|_| matches!(result, Ok(true)));
        result.map(drop)
    };
    shard.repeat("roles and rules of providers", SECOND, step).await
}

fn directories<'a>(shard: &'a Background, folders: &'a FolderCreator) -> Directories<'a> {
    Directories {
        registrar: &shard.context.registrar,
        client: &shard.context.directories,
        folders,
    }
}

/// Serves the logins of this node that a directory must check.
pub(super) async fn serve_directory_logins(shard: &Background, folders: &FolderCreator) -> Result<(), Error> {
    directories(shard, folders)
        .serve_logins(&shard.context.login)
        .await;
    Ok(())
}

/// Last recheck of a directory.
struct Recheck {
    /// ID and revision of the provider.
    provider: (Uuid, u64),
    /// Time of the next one; `None` while this one runs.
    next: Option<Instant>,
}

/// Rechecks the people of each directory at the start, after its changes, and every few minutes.
///
/// The directories take no turns, so a slow one delays no other association.
pub(super) async fn recheck_directories(shard: &Background, folders: &FolderCreator) -> Result<(), Error> {
    let directories = directories(shard, folders);
    let mut rechecks = HashMap::<AssociationId, Recheck>::new();
    let mut running = FuturesUnordered::new();
    let mut last_error = String::new();
    let mut version = None;
    let mut providers = Vec::new();
    loop {
        let pause = pin!(stops_during(SECOND, &shard.context.stop));
        let ended = futures::stream::poll_fn(|waker| running.poll_next_unpin(waker))
            .chain(futures::stream::pending());
        match select(pause, pin!(ended).next()).await {
            Either::Left((true, _)) => return Ok(()),
            Either::Right((Some((association, next, result)), _)) => {
                rechecks
                    .entry(association)
                    .and_modify(|last| last.next = Some(next));
                report("recheck of directories", result, &mut last_error)?;
            }
            Either::Left(_) | Either::Right(_) => {}
        }
        let present = Some(shard.context.registry.version());
        if std::mem::replace(&mut version, present) != present {
            let registry = shard.context.registrar.current();
            let own = own_associations(shard, &registry).into_iter();
            providers = own
                .filter_map(|key| registry.directory_of(key).cloned())
                .collect();
        }
        for provider in providers.iter().filter(|provider| provider.enabled) {
            let begun = clock::monotonic();
            let association = provider.association;
            let new = Recheck {
                provider: (provider.id, provider.revision),
                next: None,
            };
            let is_due = |last: &Recheck| {
                last.next
                    .is_some_and(|next| next <= begun || last.provider != new.provider)
            };
            if rechecks.get(&association).is_none_or(is_due) {
                rechecks.insert(association, new);
                let recheck = directories.recheck(provider.clone());
                running.push(async move {
                    let result = recheck.await;
                    // An alarm should end soon after its cause.
                    let minutes = if result.is_ok() { RECHECK_MINUTES } else { 1 };
                    (association, begun + housekeeping_pause() * minutes, result)
                });
            }
        }
    }
}
