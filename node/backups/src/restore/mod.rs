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
//! | `member_state` | what such a backup has that the rounds lack |
//! | `new_data` | the directory that becomes `DATA` |

mod earlier_versions;
mod listings;
mod locator;
mod member_backup;
mod member_state;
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
use filegrid_common::target_url::TargetFields;
use filegrid_targets::{OpenTarget, Targets};
use filegrid_tree::AssociationId;

use self::member_state::MemberState;
use self::new_data::{NewData, check_empty};
use self::rounds::{RoundReader, SavedRegistry};
use crate::backups::Failure;

/// Name by which an operator chooses the rounds alone.
const ROUNDS: &str = "state";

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
    /// Sentences about targets that cannot be read, and about outdated rounds.
    pub warnings: Vec<String>,
}

/// What has come back of an association.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RestoredAssociation {
    /// AssociationKey.
    pub key: AssociationId,
    /// Its name.
    pub name: String,
    /// Time of its files in Unix milliseconds; `None` if no backup has them.
    pub taken_ms: Option<i64>,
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
    let (mut reader, mut saved, mut restored) = (RoundReader::new(options, &secrets), None, None);
    (options.progress)(format_args!("Listing the backups"));
    if options.backup.is_none_or(|name| name == ROUNDS) {
        let found = reader.find_registry().await;
        saved = found.map_err(|error| format!("cannot list the backups: {error}"))?;
    }
    let skipped: String = reader
        .skipped
        .iter()
        .flat_map(|line| ["skipped ", line, "\n"])
        .collect();
    let after_skipped = |error: String| format!("{skipped}{error}");
    let node = match saved.as_ref().map(|saved| saved.header.node).or(options.node) {
        Some(node) => node,
        None => member_backup::find_node(options.target)
            .await
            .map_err(after_skipped)?,
    };
    if saved.is_some() || (options.backup.is_none() && !reader.series.is_empty()) {
        let fresh = NewData::create(&data)?;
        let result = restore_rounds(&mut reader, (node, saved), &secrets, &fresh).await;
        if matches!(result, Ok(Some(_))) {
            fresh.publish(&data)?
        } else {
            fresh.remove()?
        }
        restored = result.map_err(|error| format!("cannot restore the backup: {error}; try again"))?;
    }
    let mut restored = match restored {
        Some(restored) => restored,
        None => member_backup::restore(options, &secrets, node, &data)
            .await
            .map_err(after_skipped)?,
    };
    restored.skipped.splice(..0, reader.skipped);
    Ok(restored)
}

/// Fills a directory from the rounds, and from a backup of the member where that is ahead.
///
/// Returns `None` if no round is of use.
async fn restore_rounds(
    reader: &mut RoundReader<'_>,
    (node, saved): (u64, Option<SavedRegistry>),
    secrets: &Arc<SecretBox>,
    fresh: &NewData,
) -> Result<Option<RestoredData>, Failure> {
    let (options, scratch) = (reader.options, fresh.directory.join("member"));
    std::fs::create_dir(&scratch)?;
    let (skipped_count, rounds_ms) = (
        reader.skipped.len(),
        saved.as_ref().map(|saved| saved.header.taken_ms),
    );
    let member = match options.backup {
        Some(_) => None,
        None => MemberState::open(reader, secrets, (node, rounds_ms), &scratch).await?,
    };
    let (saved, warning) = match (saved, &member) {
        (None, Some(member)) => (
            member.as_registry(reader).await?,
            Some(format!(
                "No round of the accounts is intact, so they are from {}",
                member.name
            )),
        ),
        (saved, _) => (saved, None),
    };
    let Some(mut saved) = saved else {
        // The restore without rounds names the same backups.
        reader.skipped.truncate(skipped_count);
        return Ok(None);
    };
    let accounts_ms = member
        .as_ref()
        .and_then(|member| member.update_registry(&mut saved).then_some(member.taken_ms));
    let (mut restored, manifest) =
        server::build(reader, saved, member.as_ref(), secrets, &fresh.directory).await?;
    restored.taken_ms = accounts_ms.unwrap_or(restored.taken_ms);
    // Intact accounts lack no association. Other rounds are those of another installation then.
    if warning.is_some() || !reader.skipped.is_empty() {
        let omitted = omitted_associations(reader, &restored);
        restored.warnings.splice(..0, warning.into_iter().chain(omitted));
    }
    drop(member);
    std::fs::remove_dir_all(&scratch)?;
    fresh.write_files(&manifest, options.secrets_key)?;
    Ok(Some(restored))
}

/// Returns a sentence about each association that has rounds, but is newer than the restored accounts.
fn omitted_associations(reader: &RoundReader<'_>, restored: &RestoredData) -> Vec<String> {
    let mut series = reader.series.clone();
    for association in restored.associations.iter().flatten() {
        series.remove(&association.key);
    }
    // A series has the time of its start. Deleted associations leave earlier ones.
    series.retain(|_, series| *series >= restored.taken_ms.unsigned_abs());
    let describe = |key| {
        format!(
            "The association {key} is newer than the saved accounts, and does not return. Copy its objects at the \
             target before you create it again"
        )
    };
    series.into_keys().map(describe).collect()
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
