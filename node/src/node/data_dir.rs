//! `DATA` before the shards run: lock, reserved space, node state and start number.

use std::fs::{DirBuilder, DirEntry, File, Permissions, TryLockError};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use filegrid_auth::{self as auth, SecretBox};
use filegrid_backups::recovery;
use filegrid_base::{clock, uring};
use filegrid_cluster::metadata::{MetadataClient, MetadataConfig};
use filegrid_common::atomic_file::sync_parent;
use filegrid_common::credentials::random_node;
use filegrid_common::data_version::check_version;
use filegrid_replication::Term;
use filegrid_store::disk::{Ballast, Disk, RealDisk};
use filegrid_store::{NodeState, ServedStart, Shared, StoreError, log_directory};

use super::Role;
use crate::config::Config;
use crate::context::NodeContext;
use crate::limits::{PRIMARY_ADMISSION_TIMEOUT_MS, START_CLUSTER_TIMEOUT_MS};

/// Creates `DATA` if it is missing, makes it private to the user of the node, and locks it.
pub(crate) fn open(data: &Path) -> Result<[File; 2], String> {
    let failed = |error: std::io::Error| format!("cannot use {}: {error}", data.display());
    let data = &std::path::absolute(data).map_err(failed)?;
    let missing: Vec<_> = data.ancestors().take_while(|path| !path.exists()).collect();
    let mut builder = DirBuilder::new();
    builder.recursive(true).mode(0o700).create(data).map_err(failed)?;
    for created in missing {
        sync_parent(created).map_err(failed)?;
    }
    std::fs::set_permissions(data, Permissions::from_mode(0o700)).map_err(failed)?;
    let lock = File::create(data.join("lock")).map_err(failed)?;
    // People delete lock files, and the lock of the directory outlasts that. Some filesystems cannot lock one.
    let directory = File::open(data).map_err(failed)?;
    if lock.try_lock().is_err() || matches!(directory.try_lock(), Err(TryLockError::WouldBlock)) {
        return Err(format!("{} is in use by another filegrid", data.display()));
    }
    check_version(data)?;
    tracing::info!(path = %data.display(), "opened the data directory");
    Ok([lock, directory])
}

/// Opens the directories on further disks, and leaves out those that fail. Returns each with its lock.
pub(crate) fn open_more(directories: &[PathBuf]) -> Result<Vec<(PathBuf, File)>, String> {
    let mut opened = Vec::new();
    for directory in directories {
        // A missing directory is not created: its disk may not be mounted.
        match File::create(directory.join("lock")) {
            Ok(lock) if lock.try_lock().is_ok() => opened.push((directory.clone(), lock)),
            Ok(_) => {
                let directory = directory.display();
                return Err(format!(
                    "more_data: {directory} is named twice, or in use by another filegrid"
                ));
            }
            Err(error) => {
                let path = directory.display();
                tracing::error!(%path, %error, "cannot use a disk of more_data; its replicas begin anew elsewhere");
            }
        }
    }
    Ok(opened)
}

/// Reserves the disk space that a start needs, before it writes anything.
pub(crate) fn reserve_space(config: &Config) -> Result<RealDisk, String> {
    let failed = |error: std::io::Error| {
        let data = config.data.display();
        format!("cannot reserve space on the disk of {data}: {error}")
    };
    let ballast = Ballast::open(&config.data, config.low_water_bytes).map_err(failed)?;
    ballast.watch().map_err(failed)?;
    Ok(RealDisk::with(ballast))
}

/// Opens the configured secrets key, or the one in `DATA`.
///
/// A node that ran alone before it joined a cluster can then use both.
pub(super) fn open_secrets(config: &Config) -> Result<Arc<SecretBox>, String> {
    let (configured, own) = (&config.raw.secrets_key, config.data.join("secrets.key"));
    if configured.as_os_str().is_empty() {
        return SecretBox::open(&own);
    }
    SecretBox::open_with_former(configured, &own)
}

/// Checks that this node has the secrets key of its cluster, which the first node determines.
///
/// `is_admitted` is false without contact to the cluster.
pub(super) fn agree_on_secrets_key(context: &NodeContext, is_admitted: bool) -> Result<(), String> {
    if context.cluster.is_embedded() {
        return Ok(());
    }
    // Without contact to the cluster, or after a failure, the rotation of signing keys publishes it later.
    let publish = auth::publish_check_value(&context.registrar, clock::now_s());
    if is_admitted && let Err(error) = futures::executor::block_on(publish) {
        tracing::debug!(%error, "cannot publish the check value of the secrets key");
    }
    if let Some(warning) = auth::check_secrets_key(&context.registry.current(), &context.secrets)? {
        tracing::warn!("{warning}");
    }
    Ok(())
}

/// Returns the ID of the node: that in `DATA`, else the one in its certificate, else a new one.
pub(crate) fn node_id(data: &Path, certified: Option<u64>) -> Result<u64, String> {
    match (
        on_disk(|disk| async move { NodeState::load(&disk, data).await }),
        certified,
    ) {
        (Ok(Some(state)), _) => Ok(state.node),
        // Another replica may replace a damaged state.
        (_, Some(node)) => Ok(node),
        (Ok(None), None) => random_node(),
        (Err(error), None) => Err(error),
    }
}

/// Returns the state of this start, after saving it and creating the directories of the logs.
///
/// A new store gets `logs` logs, and the ID `node` if that is given.
pub(super) fn next_state(data: &Path, logs: u8, node: Option<u64>) -> Result<NodeState, String> {
    on_disk(|disk| async move {
        let state = NodeState::next(&disk, data, logs, node).await?;
        for log in 0..state.logs {
            let directory = log_directory(data, log);
            for path in [directory.clone(), directory.join("blobs")] {
                let created = disk.create_dir(&path).await;
                created.map_err(|error| StoreError::disk("create", &path, &error))?;
            }
            sync(&disk, &directory).await?;
        }
        sync(&disk, data).await?;
        Ok(state)
    })
}

async fn sync(disk: &Rc<dyn Disk>, directory: &Path) -> Result<(), StoreError> {
    let synced = disk.sync_dir(directory).await;
    synced.map_err(|error| StoreError::disk("sync", directory, &error))
}

/// Raises the start number if another start has used it, which means that `DATA` is an older copy.
///
/// Also returns false if an external cluster has not confirmed the number in time. An embedded member cannot know
/// more than `DATA`, so it is not asked.
pub(super) fn confirm_start_number(
    data: &Path,
    cluster: &MetadataClient,
    state: NodeState,
    role: &Role,
) -> Result<(NodeState, bool), String> {
    if cluster.is_embedded() || matches!(role, Role::Front) {
        return Ok((state, true));
    }
    // Another replica may have used the number, and written other segments under it.
    let is_required = role.term().is_some_and(|term| term.is_claimed);
    let timeout_ms = if is_required {
        PRIMARY_ADMISSION_TIMEOUT_MS
    } else {
        START_CLUSTER_TIMEOUT_MS
    };
    let confirmed = futures::executor::block_on(cluster.number(Duration::from_millis(timeout_ms)));
    if is_required && confirmed.is_none() {
        return Err("the metadata cluster has not admitted the new primary".to_owned());
    }
    let Some(number) = confirmed.filter(|number| *number > state.starts) else {
        return Ok((state, confirmed.is_some()));
    };
    tracing::warn!(
        start_number = state.starts,
        next = number,
        "another start has had this number, so this node's data is an older copy, or a copy of it has run; \
         continuing with the next unused number"
    );
    let raised = state.raised(number).map_err(|error| error.to_string())?;
    let saved = &raised;
    on_disk(|disk| async move { saved.save(&disk, data).await })?;
    Ok((raised, true))
}

/// Returns true if `DATA` has no logs, and the metadata cluster may know some that this node has lost.
pub(super) fn is_without_logs(config: &Config, logs: u8) -> bool {
    let is_first_start = matches!(&config.metadata, MetadataConfig::Embedded(meta) if !meta.exists());
    !is_first_start && !has_logs(&config.data, logs)
}

fn has_logs(data: &Path, logs: u8) -> bool {
    (0..logs).any(|log| {
        let segments = std::fs::read_dir(log_directory(data, log).join("log"));
        let is_segment = |entry: DirEntry| {
            entry
                .path()
                .extension()
                .is_some_and(|extension| extension == "seg")
        };
        segments.is_ok_and(|segments| segments.flatten().any(is_segment))
    })
}

/// Prepares a rebuild from the logs and returns true, if the local tree and its copy are missing.
pub(super) fn begin_rebuild_from_logs(data: &Path, logs: u8) -> Result<bool, String> {
    let tree = data.join("tree");
    if tree.exists() || data.join("tree.copy").exists() || !has_logs(data, logs) {
        return Ok(false);
    }
    // The shards of a failed attempt may have taken the removal of their tree for damage.
    let _ = std::fs::remove_file(filegrid_store::kv::damage_mark(&tree));
    // Without its directory the tree would count as new, and get an empty copy at once.
    std::fs::create_dir(&tree).map_err(|error| format!("cannot create {}: {error}", tree.display()))?;
    Ok(true)
}

/// Removes the tree of a failed rebuild, so that `DATA` is as it was. Returns the error of the start.
pub(super) fn fail_rebuild_from_logs(data: &Path, cause: &str) -> String {
    tracing::warn!(cause, "cannot replay the logs into an empty tree");
    let (tree, incomplete) = (data.join("tree"), data.join("tree.incomplete"));
    // Other shards may still write to it. An earlier attempt may have left the second directory.
    let _ = std::fs::remove_dir_all(&incomplete);
    if let Err(error) =
        std::fs::rename(&tree, &incomplete).and_then(|()| std::fs::remove_dir_all(&incomplete))
    {
        tracing::warn!(path = %tree.display(), %error, "cannot remove the incomplete tree");
    }
    let tree = tree.display();
    format!(
        "cannot rebuild the local tree: {tree} and {tree}.copy are missing, and the logs alone lack older changes; \
         put one of the two back, or restore all of DATA from a backup or a mirror"
    )
}

/// Returns the sequence after which each new log begins; none if there are logs.
pub(super) fn first_sequences(
    data: &Path,
    cluster: &MetadataClient,
    shared: &Shared,
    is_without_logs: bool,
) -> Result<Vec<u64>, String> {
    if !is_without_logs {
        return Ok(Vec::new());
    }
    let continued = recovery::continue_lost_logs(cluster, shared.rows.as_ref(), shared.state.logs);
    let sequences = futures::executor::block_on(continued)
        .and_then(|sequences| recovery::include_unsearched(data, shared.rows.as_ref()).map(|()| sequences))
        .map_err(|error| format!("cannot start without data: {error}"))?;
    // New logs would keep the next start from searching the targets.
    if sequences.is_empty() && cluster.is_embedded() {
        return Err(
            "cannot start without data: the metadata member has stopped; see the log above".to_owned(),
        );
    }
    Ok(sequences)
}

/// Stores that the logs are open, on all replicas that follow a primary.
pub(super) fn open_logs(
    shared: &Shared,
    term: Option<&Term>,
    start: Option<ServedStart>,
) -> Result<(), String> {
    on_disk(|mut disk| async move {
        if let Some(term) = term {
            disk = term.disk(disk);
        }
        shared.starts.open(&disk, start).await
    })
}

/// Runs an operation on a runtime of its own, while no shard runs.
pub(super) fn on_disk<T, F>(operation: impl FnOnce(Rc<dyn Disk>) -> F) -> Result<T, String>
where
    F: Future<Output = Result<T, StoreError>>,
{
    let done = uring::run(None, || operation(Rc::new(RealDisk::default())));
    let done = done.map_err(|error| format!("cannot start a runtime for files: {error}"))?;
    done.map_err(|error| error.to_string())
}
