//! Creates `DATA` again from the [backups](crate::backups) at a storage target.
//!
//! Writes nothing to any target.
//!
//! | module | contents |
//! |---|---|
//! | `rounds` | the last intact state of the registry and of each association |
//! | `server`, `tree` | one server from these states; the tree of an association |
//! | `locator`, `listings` | the object of each file; the objects that exist |
//! | `earlier_versions` | what remains of a file whose last change is lost |
//! | `source` | the address of the bucket in the restored registry |
//! | `member_backup` | the restore of a single server without rounds |
//! | `new_data` | the directory that becomes `DATA` |

mod earlier_versions;
mod listings;
mod locator;
mod member_backup;
mod new_data;
mod rounds;
mod server;
mod source;
mod tree;

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use filegrid_auth::{RegistryCache, SecretBox};
use filegrid_common::calendar::rfc3339;
use filegrid_common::target_url::TargetFields;
use filegrid_targets::{OpenTarget, Targets};
use filegrid_tree::AssociationId;

use self::new_data::{NewData, check_empty};
use self::rounds::{RoundReader, SavedRegistry};
use crate::backups::Failure;
use crate::backups::cluster_backup::{list_backups, taken_ms};

/// Name by which an operator chooses the rounds, even if a backup of the member seems better.
const ROUNDS: &str = "state";
/// Time by which a backup of the member follows its round of the registry at most.
const MEMBER_DELAY_MS: i64 = 30_000;

/// Receives the present step of a restore, many times a second.
pub type Progress<'a> = &'a dyn Fn(fmt::Arguments<'_>);
/// Opens the targets of a registry for reading.
pub type OpenTargets<'a> = &'a dyn Fn(&Arc<RegistryCache>, &Arc<SecretBox>) -> Result<Arc<Targets>, String>;

/// Source and destination of a restore.
pub struct RestoreOptions<'a> {
    /// Target with the backup.
    pub target: &'a Arc<OpenTarget>,
    /// Its credentials, which the server stores if its own do not lead there.
    pub credentials: &'a TargetFields,
    /// File with the secrets key of the lost installation.
    pub secrets_key: &'a Path,
    /// `DATA`, which must be empty or missing.
    pub data: &'a Path,
    /// ID of a lost node, if the target has backups of several installations.
    pub node: Option<u64>,
    /// Name of the backup, instead of the newest intact one.
    pub backup: Option<&'a str>,
    /// Opens the further targets with contents of files.
    pub open_targets: OpenTargets<'a>,
    /// Shows the progress.
    pub progress: Progress<'a>,
}

/// Result of a restore.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RestoredData {
    /// ID of the node.
    pub node: u64,
    /// Time of the accounts in Unix milliseconds.
    pub taken_ms: i64,
    /// Backups and rounds that can never be restored with this key, each with its cause.
    pub skipped: Vec<String>,
    /// `None` for a backup of the member, which does not tell where the files are.
    pub associations: Option<Vec<RestoredAssociation>>,
    /// Sentences about targets that cannot be read.
    pub warnings: Vec<String>,
}

/// What has come back of an association.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RestoredAssociation {
    /// AssociationKey.
    pub key: AssociationId,
    /// Its name.
    pub name: String,
    /// Time of its last intact round in Unix milliseconds; `None` without one.
    pub taken_ms: Option<i64>,
    /// True if it has no such round, and is not merely too new for one.
    pub lacks_rounds: bool,
    /// Number of files whose objects were seen.
    pub files: u64,
    /// Number of such files in the bin.
    pub bin_files: u64,
    /// Number of files that the restored node searches at targets which the restore cannot verify.
    pub unchecked_files: u64,
    /// Number of files without an object.
    pub lost_files: u64,
    /// Quoted paths of the first of them.
    pub lost_paths: Vec<String>,
    /// Versions of the files without an object that are too old to be still on their way to the bucket.
    pub overdue: BTreeSet<u64>,
    /// Number of such lost files of which the bin has received an earlier version.
    pub earlier_versions: u64,
    /// Number of files in the bin without an object.
    pub lost_bin_files: u64,
    /// Accounts, links and jobs that the restore has disabled, because the files are of another moment.
    pub disabled: Vec<String>,
}

/// Creates `DATA` from the newest intact backup. Blocks.
///
/// # Crash
///
/// `DATA` gets its content when that is complete. An interrupted attempt leaves a directory beside it or in it, which
/// the next one removes.
///
/// # Errors
///
/// A message for the operator with the cause.
pub async fn restore(options: &RestoreOptions<'_>) -> Result<RestoredData, String> {
    let data = std::path::absolute(options.data).map_err(|error| error.to_string())?;
    check_empty(&data)?;
    if !options.secrets_key.is_file() {
        return Err(format!(
            "--secrets-key: cannot find {}; without this file of the lost node, nobody can read its backups",
            options.secrets_key.display()
        ));
    }
    let secrets = SecretBox::open(options.secrets_key)?;
    let (mut reader, mut node, mut restored) = (RoundReader::new(options, &secrets), options.node, None);
    (options.progress)(format_args!("Listing the backups"));
    if options.backup.is_none_or(|name| name == ROUNDS)
        && let Some(saved) = reader
            .find_registry()
            .await
            .map_err(|error| format!("cannot list the backups: {error}"))?
    {
        node = Some(saved.header.node);
        let fresh = NewData::create(&data)?;
        let result = restore_rounds(&mut reader, saved, &secrets, &fresh).await;
        if matches!(result, Ok(Some(_))) {
            fresh.publish(&data)?
        } else {
            fresh.remove()?
        }
        restored = result.map_err(|error| format!("cannot restore the backup: {error}; try again"))?;
    }
    let skipped: String = reader
        .skipped
        .iter()
        .flat_map(|line| ["skipped ", line, "\n"])
        .collect();
    let mut restored = match restored {
        Some(restored) => restored,
        None => member_backup::restore(options, &secrets, node, &data)
            .await
            .map_err(|error| skipped + &error)?,
    };
    restored.skipped.splice(..0, reader.skipped);
    Ok(restored)
}

/// Fills a directory from the rounds. Returns `None` if a backup of the member brings back more.
async fn restore_rounds(
    reader: &mut RoundReader<'_>,
    saved: SavedRegistry,
    secrets: &Arc<SecretBox>,
    fresh: &NewData,
) -> Result<Option<RestoredData>, Failure> {
    let (options, rounds_ms) = (reader.options, saved.header.taken_ms);
    let last = list_backups(options.target, saved.header.node)
        .await?
        .pop()
        .filter(|_| options.backup.is_none());
    // Its name may be from a wrong clock, and its arrival from a copy of the bucket.
    let member_ms =
        last.and_then(|last| Some(taken_ms(&last.location)?.min(last.last_modified.timestamp_millis())));
    let skip = |cause| format!("{ROUNDS}: {cause}; --backup {ROUNDS} restores it all the same");
    if member_ms.is_some_and(|member_ms| member_ms - rounds_ms > MEMBER_DELAY_MS) {
        let cause = format!(
            "its accounts are from {}, and a backup without bin and history has newer ones",
            rfc3339(rounds_ms)
        );
        reader.skipped.push(skip(cause));
        return Ok(None);
    }
    let (restored, manifest) = server::build(reader, saved, secrets, &fresh.directory).await?;
    // A server that has become a cluster has left an old one.
    if member_ms.is_some_and(|member_ms| rounds_ms - member_ms < MEMBER_DELAY_MS)
        && let Some(association) = restored
            .associations
            .iter()
            .flatten()
            .find(|association| association.lacks_rounds)
    {
        reader
            .skipped
            .push(skip(format!("it lacks the association {}", association.key)));
        return Ok(None);
    }
    fresh.write_files(&manifest, options.secrets_key)?;
    Ok(Some(restored))
}

fn several_nodes(nodes: impl Iterator<Item = (u64, String)>) -> String {
    let listed: Vec<_> = nodes
        .map(|(node, details)| format!("{node:016x}{details}"))
        .collect();
    format!(
        "the target has backups of several nodes; choose one with --node:\n  {}",
        listed.join("\n  ")
    )
}
