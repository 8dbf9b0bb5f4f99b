//! Creates `DATA` again from the [backups](crate::backups) at a storage target.
//!
//! Writes nothing to any target.
//!
//! | module | contents |
//! |---|---|
//! | `rounds` | the last intact state of the registry and of each association |
//! | `past` | the registry of an earlier moment |
//! | `export`, `export_files` | ordinary files instead of a server |
//! | `server`, `tree` | one server from these states; the tree of an association |
//! | `locator`, `listings` | the object of each file; the objects that exist |
//! | `earlier_versions` | what remains of a file whose last change is lost |
//! | `source` | the address of the bucket in the restored registry |
//! | `member_backup` | the restore of a single server without rounds |
//! | `member_state` | what such a backup has that the rounds lack |
//! | `new_data` | the directory that becomes `DATA` |

mod earlier_versions;
mod export;
mod export_files;
mod listings;
mod locator;
mod member_backup;
mod member_state;
mod new_data;
mod past;
mod rounds;
mod server;
mod source;
mod tree;

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use filegrid_auth::{RegistryCache, SecretBox};
use filegrid_common::cluster_version::Level;
use filegrid_common::target_url::TargetFields;
use filegrid_targets::{OpenTarget, Targets};
use filegrid_tree::AssociationId;
use uuid::Uuid;

use self::member_state::MemberState;
use self::new_data::{NewData, check_empty};
use self::rounds::{RoundReader, SavedRegistry};
use crate::backups::Failure;
use crate::backups::registry_rows::SIGN_OF_LIFE_INTERVAL;
use crate::backups::round::Stream;

pub use self::export::{ExportOptions, ExportedFiles, export};

/// Name by which an operator chooses the rounds alone.
const ROUNDS: &str = "state";
/// Age of [`RestoredData::saved_until_ms`] from which on a backup has stopped.
pub const STOPPED_AFTER: Duration = SIGN_OF_LIFE_INTERVAL.saturating_mul(2);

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
    /// `DATA`, which must be empty or missing. An export keeps its temporary files there.
    pub data: &'a Path,
    /// ID of a lost node, if the target has backups of several installations.
    pub node: Option<u64>,
    /// Name of the backup, instead of the newest intact one.
    pub backup: Option<&'a str>,
    /// Moment to return to in Unix milliseconds, instead of the newest state.
    pub at_ms: Option<i64>,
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
    /// Sentences that tell of no fault.
    pub notes: Vec<String>,
    /// Time up to which the installation has saved everything; `None` if its version does not tell that.
    pub saved_until_ms: Option<i64>,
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
    /// Paths of the files that a bucket mirror had not sent yet. The old server may have sent them since.
    pub unsent_paths: Vec<String>,
    /// Accounts, links and jobs that the restore has disabled, because the files are of another moment.
    pub disabled: Vec<String>,
    /// Those that would undo a return to the past, or have changed since.
    pub disabled_for_past: past::DisabledForPast,
    /// Flows that the first start disables.
    pub flows: Vec<Uuid>,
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
    let secrets = open_secrets(options)?;
    let (mut reader, mut saved, mut restored) = (RoundReader::new(options, &secrets), None, None);
    (options.progress)(format_args!("Listing the backups"));
    if options.backup.is_none_or(|name| name == ROUNDS) {
        let found = reader.find_registry().await;
        saved = found.map_err(|error| format!("cannot list the backups: {error}"))?;
    }
    let saved_until_ms = saved.as_ref().and_then(|saved| reader.saved_until_ms(saved));
    if let Some(at_ms) = options.at_ms {
        let mut restored = restore_past(reader, (saved, at_ms), &secrets, &data).await?;
        restored.saved_until_ms = saved_until_ms;
        return Ok(restored);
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
    restored.saved_until_ms = saved_until_ms;
    Ok(restored)
}

fn open_secrets(options: &RestoreOptions<'_>) -> Result<Arc<SecretBox>, String> {
    if !options.secrets_key.is_file() {
        return Err(format!(
            "--secrets-key: cannot find {}; without this file of the lost node, nobody can read its backups",
            options.secrets_key.display()
        ));
    }
    SecretBox::open(options.secrets_key)
}

/// Creates `DATA` from the rounds up to a moment.
async fn restore_past(
    mut reader: RoundReader<'_>,
    (newest, at_ms): (Option<SavedRegistry>, i64),
    secrets: &Arc<SecretBox>,
    data: &Path,
) -> Result<RestoredData, String> {
    let newest = newest.ok_or_else(|| reader.describe_absence())?;
    let is_intact = reader.skipped.is_empty();
    let found = past::find(&mut reader, &newest, at_ms).await;
    let mut saved = found.map_err(|error| format!("--at: {error}"))?;
    let fresh = NewData::create(data)?;
    let filled = async {
        let mut disabled = past::prepare(&mut reader, &mut saved, newest, is_intact).await?;
        let (mut restored, manifest) =
            server::build(&mut reader, saved, None, secrets, &fresh.directory).await?;
        fresh.write_files(&manifest, reader.options.secrets_key)?;
        for association in restored.associations.iter_mut().flatten() {
            association.disabled_for_past = disabled.remove(&association.key).unwrap_or_default();
        }
        restored.skipped = std::mem::take(&mut reader.skipped);
        Ok::<_, Failure>(restored)
    };
    match filled.await {
        Ok(restored) => fresh.publish(data).map(|()| restored),
        Err(error) => fresh
            .remove()
            .and(Err(format!("cannot restore the backup: {error}; try again"))),
    }
}

/// Fills a directory from the rounds, and below cluster version 0.6 from a newer member backup.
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
    let has_one_format = |saved: &SavedRegistry| saved.registry.cluster_version() >= Level::V0_6;
    let member = if options.backup.is_some() || saved.as_ref().is_some_and(has_one_format) {
        None
    } else {
        MemberState::open(reader, secrets, (node, rounds_ms), &scratch).await?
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
    let source = saved.header.target;
    let (mut restored, manifest) =
        server::build(reader, saved, member.as_ref(), secrets, &fresh.directory).await?;
    restored.taken_ms = accounts_ms.unwrap_or(restored.taken_ms);
    let omitted = omitted_associations(reader, &restored, source).await?;
    restored.warnings.splice(..0, warning.into_iter().chain(omitted));
    drop(member);
    std::fs::remove_dir_all(&scratch)?;
    fresh.write_files(&manifest, options.secrets_key)?;
    Ok(Some(restored))
}

/// Returns a sentence about each association that has rounds, but is newer than the restored accounts.
async fn omitted_associations(
    reader: &mut RoundReader<'_>,
    restored: &RestoredData,
    source: Uuid,
) -> Result<Vec<String>, Failure> {
    let mut series = reader.series.clone();
    for association in restored.associations.iter().flatten() {
        series.remove(&association.key);
    }
    // A series has the time of its start. Deleted associations leave earlier ones.
    series.retain(|_, series| *series >= restored.taken_ms.unsigned_abs());
    let mut sentences = Vec::new();
    for key in series.into_keys() {
        // Another installation may use the same bucket, under another ID and usually with another key.
        let header = reader.read_header(Stream::Association(key)).await?;
        sentences.extend(header.filter(|header| header.target == source).map(|_| {
            format!(
                "The association {key} is newer than the saved accounts, and does not return. Copy its objects at \
                 the target before you create it again"
            )
        }));
    }
    Ok(sentences)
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
