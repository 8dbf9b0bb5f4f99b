//! Restores a backup of the embedded member: accounts, keys and the directory tree.
//!
//! The node then starts under its old ID, and searches the targets for all its files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

use filegrid_auth::SecretBox;
use filegrid_meta::backup;
use filegrid_targets::{ErrorCause, OpenTarget, TargetError};
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::path::Path as ObjectPath;
use object_store::{ObjectMeta, ObjectStoreExt as _};

use super::new_data::NewData;
use super::{RestoreOptions, RestoredData, several_nodes};
use crate::backups::cluster_backup::{DIRECTORY, Manifest, PURPOSE, list_backups, taken_ms};
use crate::backups::sealed_file::unseal;

/// Longest manifest: some files with keys.
const MANIFEST_MAX_BYTES: u32 = 16 << 20;

/// Cause why a backup was not restored.
pub(super) enum BackupError {
    /// It is gone, damaged or encrypted with another key, so an older one is the best there is.
    Unusable(String),
    /// Another attempt may succeed. An older backup would needlessly bring back old passwords.
    Failed(String),
}

impl From<io::Error> for BackupError {
    fn from(error: io::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

/// Creates `data` from the named or the newest intact backup of a node.
pub(super) async fn restore(
    options: &RestoreOptions<'_>,
    secrets: &SecretBox,
    node: u64,
    data: &Path,
) -> Result<RestoredData, String> {
    let backups = list_backups(options.target, node).await;
    let mut backups = backups.map_err(|error| format!("cannot list the backups: {error}"))?;
    if backups.is_empty() {
        return Err(format!("the target has no backup of the node {node:016x}"));
    }
    let all = list_names(&backups);
    if let Some(name) = options.backup {
        backups.retain(|object| name_of(object) == name);
        if backups.is_empty() {
            return Err(format!(
                "--backup: the target has no backup {name:?}; it has:{all}"
            ));
        }
    }
    let mut skipped = Vec::new();
    for object in backups.iter().rev() {
        let (fresh, name) = (NewData::create(data)?, name_of(object));
        let error = match fresh.fill(options, secrets, object).await {
            Ok(restored) => {
                return fresh.publish(data).map(|()| RestoredData { skipped, ..restored });
            }
            Err(error) => error,
        };
        fresh.remove()?;
        match error {
            BackupError::Unusable(cause) => skipped.push(format!("{name}: {cause}")),
            BackupError::Failed(cause) => {
                let skipped: String = skipped.iter().flat_map(|line| ["skipped ", line, "\n"]).collect();
                return Err(format!(
                    "{skipped}cannot restore the backup {name}: {cause}; try again, or choose another one with \
                     --backup:{all}"
                ));
            }
        }
    }
    Err(format!("no backup can be restored:\n{}", skipped.join("\n")))
}

pub(super) fn name_of(object: &ObjectMeta) -> &str {
    object.location.filename().unwrap_or_default()
}

/// Returns the names of backups, each on a new line.
fn list_names(backups: &[ObjectMeta]) -> String {
    backups
        .iter()
        .flat_map(|object| ["\n  ", name_of(object)])
        .collect()
}

/// Returns the only node that has backups at a target.
pub(super) async fn find_node(target: &OpenTarget) -> Result<u64, String> {
    let failed = |error: TargetError| format!("cannot list the backups: {error}");
    let directory = ObjectPath::parse(DIRECTORY).map_err(|error| error.to_string())?;
    let objects = target.store.list(Some(&directory)).try_collect::<Vec<_>>();
    let objects = objects.await.map_err(|error| failed(error.into()))?;
    let node_of = |object: &ObjectMeta| {
        taken_ms(&object.location)?;
        let names: Vec<_> = object.location.as_ref().split('/').collect();
        u64::from_str_radix(names.get(names.len().checked_sub(2)?)?, 16).ok()
    };
    let nodes: BTreeSet<_> = objects.iter().filter_map(node_of).collect();
    let mut all = nodes.iter();
    match (all.next(), all.next()) {
        (Some(node), None) => Ok(*node),
        (Some(_), Some(_)) => Err(several_nodes(nodes.into_iter().map(|node| (node, String::new())))),
        (None, _) => Err(
            "the target has no backups that can be used; check the bucket and the prefix of the target"
                .to_owned(),
        ),
    }
}

impl NewData {
    /// Fills the directory from a backup.
    async fn fill(
        &self,
        options: &RestoreOptions<'_>,
        secrets: &SecretBox,
        object: &ObjectMeta,
    ) -> Result<RestoredData, BackupError> {
        let (manifest, taken_ms) = unpack(options, secrets, object, &self.directory).await?;
        self.write_files(&manifest, options.secrets_key)?;
        Ok(RestoredData {
            node: manifest.node,
            taken_ms,
            ..RestoredData::default()
        })
    }
}

/// Creates the member of a backup as `meta` in a directory. Returns its time in Unix milliseconds too.
pub(super) async fn unpack(
    options: &RestoreOptions<'_>,
    secrets: &SecretBox,
    object: &ObjectMeta,
    directory: &Path,
) -> Result<(Manifest, i64), BackupError> {
    (options.progress)(format_args!("Reading the backup {}", name_of(object)));
    let [sealed, plain, rows] = ["sealed", "plain", "rows"].map(|name| directory.join(name));
    download(options.target, object, &sealed).await?;
    // The first pass writes nothing, so that a full disk is not taken for damage.
    unseal(File::open(&sealed)?, secrets, PURPOSE, &mut io::sink()).map_err(BackupError::Unusable)?;
    unseal(File::open(&sealed)?, secrets, PURPOSE, &mut File::create(&plain)?)
        .map_err(BackupError::Failed)?;
    let mut content = File::open(&plain)?;
    let manifest = read_manifest(&mut content)?;
    io::copy(&mut content, &mut File::create(&rows)?)?;
    // An embedded member is number 1, and has no address.
    let members = BTreeMap::from([(1, String::new())]);
    let header = backup::restore(&rows, &directory.join("meta"), &members);
    let header = header.map_err(|error| BackupError::Failed(error.to_string()))?;
    for file in [sealed, plain, rows] {
        std::fs::remove_file(file)?;
    }
    Ok((manifest, header.taken_ms))
}

async fn download(target: &OpenTarget, object: &ObjectMeta, to: &Path) -> Result<(), BackupError> {
    let failed = |error: object_store::Error| {
        if matches!(error, object_store::Error::NotFound { .. }) {
            return BackupError::Unusable("it was deleted meanwhile".to_owned());
        }
        let error = TargetError::from(error);
        let action = if error.cause == ErrorCause::Cold {
            "; restore the object at the store"
        } else {
            ""
        };
        BackupError::Failed(format!("{error}{action}"))
    };
    let found = target.store.get(&object.location).await.map_err(failed)?;
    let (mut chunks, mut file) = (found.into_stream(), File::create(to)?);
    while let Some(chunk) = chunks.next().await {
        file.write_all(&chunk.map_err(failed)?)?;
    }
    Ok(())
}

fn read_manifest(from: &mut impl Read) -> io::Result<Manifest> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let length = u32::from_le_bytes(length);
    if length > MANIFEST_MAX_BYTES {
        return Err(io::Error::other("the length of the manifest is invalid"));
    }
    let mut json = Vec::new();
    from.take(length.into()).read_to_end(&mut json)?;
    Ok(serde_json::from_slice(&json)?)
}
