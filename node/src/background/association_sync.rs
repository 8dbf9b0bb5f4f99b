//! Follows the registry, where associations are created and deleted on any node.
//!
//! The home node of an association creates its root, and deletes its files before the registry forgets it.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_base::trusted_clock::TrustedTime;
use filegrid_common::registry::{Association, Registry, RegistryCommand};
use filegrid_store::{Committer, Consumer, Submission};
use filegrid_tree::{AssociationId, Command, Protocol, Row, RowKind, TreePath, list_dir, lookup};

use super::Background;
use crate::limits::ASSOCIATION_SYNC_INTERVAL_MS;

/// Creates and deletes the associations of a shard's logs.
pub(super) async fn follow_registry(shard: &Background) -> Result<(), Error> {
    // Position of the registry that was completely processed.
    let mut done = None;
    let mut rooted = BTreeSet::new();
    let step = async || {
        let registry = shard.context.registrar.current();
        let position = Some(registry.position());
        if done != position {
            process(shard, &registry, &mut rooted, done.is_none()).await?;
            done = position;
        }
        Ok(())
    };
    let pause = Duration::from_millis(ASSOCIATION_SYNC_INTERVAL_MS);
    shard.repeat("association sync", pause, step).await
}

/// Creates missing roots and deletes retired associations. `rooted` has those whose root exists.
async fn process(
    shard: &Background,
    registry: &Registry,
    rooted: &mut BTreeSet<AssociationId>,
    is_start: bool,
) -> Result<(), Error> {
    let (node, mut result) = (shard.context.cluster.node(), Ok(()));
    rooted.retain(|key| registry.association_state(*key).is_some());
    let associations = registry.associations().map(|state| state.association());
    for association in associations.filter(|one| one.home.is_some_and(|home| home.node == node)) {
        let key = association.key;
        let mut committers = shard.committers.iter();
        let Some((log, committer)) = committers.find(|(_, one)| one.number() == shard.store.log_of(key))
        else {
            continue;
        };
        if !committer.owns(key) {
            // A move has closed it, and it may open without a change of the registry.
            rooted.remove(&key);
            result = Err(Error::moving());
            continue;
        }
        if association.retired && shard.context.registry.removal_hold(key).is_some() {
            // The hold may end without a change of the registry.
            result = Err(Error::moving());
        } else if association.retired {
            rooted.remove(&key);
            delete(shard, key, *log, committer).await?;
        } else if !rooted.contains(&key) {
            if has_inherited_root(shard, association, is_start)? {
                let compare = RegistryCommand::Compare { node };
                shard.context.registrar.submit(compare).await?;
            }
            committer.ensure_root(key).await?;
            rooted.insert(key);
        }
    }
    result
}

/// Returns true if a deleted association with the same key has left its root, and that may be news.
///
/// The members have forgotten that row, and list nothing until a comparison sends it again.
fn has_inherited_root(shard: &Background, association: &Association, is_start: bool) -> Result<bool, Error> {
    let view = shard.store.view();
    let mut is_empty = true;
    let Some(Row::Dir(root)) = lookup(view.as_ref(), association.key, &TreePath::root())? else {
        return Ok(false);
    };
    if Some(root.created_at) >= association.created_at {
        return Ok(false);
    }
    list_dir(view.as_ref(), root.id, None, &mut |_, _| {
        is_empty = false;
        ControlFlow::Break(())
    })?;
    Ok(is_empty || !is_start)
}

/// Deletes the files of an association, then the association.
///
/// After a failure in between the registry still has it, and the next run continues.
async fn delete(shard: &Background, key: AssociationId, log: u8, committer: &Committer) -> Result<(), Error> {
    let (paths, root) = (vec![TreePath::root()], TreePath::root());
    let delete = Command::Delete { paths, root };
    let submission = Submission::new(key, Protocol::Api, delete);
    committer.commit(submission, Vec::new()).await?;
    // The cluster rejects changes of an association that it does not know.
    shard.context.cluster.catch_up(log).await?;
    remove_rows(shard, key, committer).await?;
    let command = RegistryCommand::DeleteAssociation { key };
    match shard.context.registrar.submit(command).await {
        Ok(_) | Err(Error::NotFound(_)) => {}
        Err(error) => return Err(error),
    }
    tracing::info!(association = %key, "deleted an association with its files");
    Ok(())
}

/// Removes the rows that outlive the files of a deleted association.
async fn remove_rows(shard: &Background, key: AssociationId, committer: &Committer) -> Result<(), Error> {
    for &kind in RowKind::ALL {
        match kind {
            RowKind::Changes => committer.remove_all_events(key).await?,
            // `remove_all_events` covers these kinds too.
            RowKind::Activities | RowKind::EventBlock | RowKind::EventSummary | RowKind::LateChecksum => {}
            RowKind::UploadResource => {
                let is_deleted = |association: AssociationId, _: i64| association == key;
                while committer.end_upload_resources(&is_deleted).await? {}
            }
            RowKind::PublishedUpload => committer.forget_uploads_of(key).await?,
            RowKind::Consumer => {
                committer.expire_keys(Some(key), TrustedTime::END).await?;
                remove_summaries(shard, key).await?;
            }
            // The deletion of the files and their purge update these rows.
            RowKind::Entry
            | RowKind::MissingSha256
            | RowKind::Parent
            | RowKind::Detached
            | RowKind::Usage
            | RowKind::ResumableUpload
            | RowKind::Blob
            | RowKind::LiveBytes => {}
            // Background jobs remove these rows when they are outdated.
            RowKind::Reference => {}
            // These rows stay, and a successor with the same key inherits them.
            RowKind::LastEvent | RowKind::StoresEvents => {}
            // These rows belong to a log.
            RowKind::Position | RowKind::ScrubPosition => {}
        }
    }
    Ok(())
}

/// Removes the hourly sums and the health of jobs, which a successor with the same key would inherit.
async fn remove_summaries(shard: &Background, key: AssociationId) -> Result<(), Error> {
    let (log, mut rows) = (shard.store.event_log(), Vec::new());
    for (first, end) in [Consumer::Traffic, Consumer::JobHealth].map(|kind| kind.range_of(key)) {
        log.view().scan(&first, &end, &mut |row, _| {
            rows.push((row.to_vec(), None));
            ControlFlow::Continue(())
        })?;
    }
    if !rows.is_empty() {
        log.write(key, rows).await?;
    }
    Ok(())
}
