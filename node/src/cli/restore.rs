//! `filegrid restore`: creates `DATA` or ordinary files from a backup, or checks that it could.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use filegrid_backups::restore::{
    ExportOptions, ExportedFiles, RestoreOptions, RestoredAssociation, RestoredData, STOPPED_AFTER,
};
use filegrid_base::clock;
use filegrid_cluster::metadata::MetadataConfig;
use filegrid_common::calendar::rfc3339;
use filegrid_common::target_url::{self, TargetFields};
use filegrid_common::threads::{new_runtime, spawn};
use filegrid_common::typed_time;
use filegrid_outbound::{AllowedNetworks, Connector};
use filegrid_targets::{OpenTarget, TargetCredentials, TargetKind, TargetSettings, Targets};
use filegrid_tree::{AssociationId, TreePath};
use serde_json::Value;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use tempfile::TempDir;

use super::print;
use super::restore_report::{print_next_steps, print_report};
use crate::config::Config;
use crate::node::open_targets;

/// Shortest interval between two lines of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// Time within which a running installation saves a change.
const NEXT_ROUND: Duration = Duration::from_secs(15);

/// Options of `restore`.
#[derive(Debug, Args)]
pub struct Restore {
    /// Storage target: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, azure://ACCOUNT/CONTAINER/PREFIX,
    /// sftp://USER@HOST/PATH, /PATH, or a TOML file with the fields of the target.
    #[arg(long, value_name = "URL")]
    from: String,
    /// Another field of the target, for example endpoint=https://s3.example.com. Can be repeated.
    #[arg(long, value_name = "FIELD=VALUE")]
    set: Vec<String>,
    /// File with the secrets key of the lost node.
    #[arg(long, value_name = "FILE")]
    secrets_key: PathBuf,
    /// ID of a lost node, if the target has backups of several installations.
    #[arg(long, value_name = "ID")]
    node: Option<String>,
    /// Backup, such as 20261224180000.backup, or state for the rounds [default: the newest intact one].
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    /// Only proves that a restore would work: restores to a temporary directory, and removes that.
    #[arg(long)]
    check: bool,
    /// Moment to return to, such as "2027-01-31 14:30" or "2 hours ago" [default: the newest state].
    #[arg(long, value_name = "TIME", value_parser = typed_time::parse, conflicts_with = "backup")]
    at: Option<i64>,
    /// Writes ordinary files into this directory, instead of a server. Overwrites nothing.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["backup", "check"])]
    export: Option<PathBuf>,
    /// Exports only the association with this key or name.
    #[arg(long, value_name = "KEY", requires = "export")]
    association: Option<String>,
    /// Exports only this file or directory.
    #[arg(long, value_name = "PATH", requires = "export")]
    path: Option<String>,
}

/// Restores a lost server or cluster as one server, checks that, or exports its files.
///
/// # Errors
///
/// Describes why the backup cannot be restored.
pub fn restore(config: &Config, options: &Restore) -> Result<(), String> {
    if let Some(at_ms) = options.at {
        print(format_args!(
            "Returning to {} ({}).",
            typed_time::show(at_ms),
            rfc3339(at_ms)
        ));
    }
    if options.check {
        return check(config, options);
    }
    if let Some(directory) = &options.export {
        return export(config, options, directory);
    }
    if let MetadataConfig::Members { .. } = config.metadata {
        return Err(
            "cannot restore a node with metadata_members: after the loss of its disk, start it with an empty DATA; \
             to restore or rehearse the whole cluster as one server, add --config /dev/null"
                .to_owned(),
        );
    }
    let restored = restore_to(config, options, &config.data)?;
    print_report(&restored);
    print_next_steps(&restored, &config.data, options.at.is_some());
    Ok(())
}

fn export(config: &Config, options: &Restore, directory: &Path) -> Result<(), String> {
    let path = format!(
        "/{}",
        options.path.as_deref().unwrap_or_default().trim_matches('/')
    );
    let files = ExportOptions {
        directory,
        association: options.association.as_deref(),
        path: &TreePath::parse(&path).map_err(|error| format!("--path: {error}"))?,
        report: &|line| print(line),
    };
    let exported = with_source(config, options, temporary_directory()?.path(), async |source| {
        let exported = filegrid_backups::restore::export(source, &files).await;
        exported.map_err(|error| error.to_string())
    })?;
    let ExportedFiles {
        files,
        bytes,
        unchanged,
        failures,
    } = exported;
    print(format_args!(
        "Wrote {files} files with {bytes} bytes to {}.",
        directory.display()
    ));
    if unchanged > 0 {
        print(format_args!("{unchanged} further files were there already."));
    }
    match failures {
        0 => Ok(()),
        _ => Err(format!(
            "cannot return everything: see the {failures} lines above"
        )),
    }
}

/// Creates a directory for decrypted rows, which also a signal removes.
fn temporary_directory() -> Result<TempDir, String> {
    let directory = tempfile::Builder::new()
        .prefix("filegrid-check-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir();
    let directory =
        directory.map_err(|error| format!("cannot create a temporary directory: {error}; set TMPDIR"))?;
    remove_on_signal(directory.path().to_owned())
        .map_err(|error| format!("cannot handle signals: {error}"))?;
    Ok(directory)
}

#[allow(clippy::print_stderr, reason = "the output of the command")]
fn check(config: &Config, options: &Restore) -> Result<(), String> {
    let directory = temporary_directory()?;
    let data = directory.path().join("data");
    let mut restored = restore_to(config, options, &data)?;
    let mut overdue = overdue_files(&restored);
    // A living installation moves and deletes objects before its next round says so.
    let lacks_state = restored
        .associations
        .iter()
        .flatten()
        .any(|one| one.taken_ms.is_none());
    if options.at.is_none() && (!overdue.is_empty() || lacks_state) {
        eprintln!("Some objects are missing. Waiting for the next round, which may explain that...");
        new_runtime()?.block_on(async { tokio::time::sleep(NEXT_ROUND).await });
        std::fs::remove_dir_all(&data)
            .map_err(|error| format!("cannot remove {}: {error}", data.display()))?;
        restored = restore_to(config, options, &data)?;
        overdue = &overdue & &overdue_files(&restored);
    }
    print_report(&restored);
    print(format_args!(
        "A restore would return the accounts and keys as of {}.",
        rfc3339(restored.taken_ms)
    ));
    let Some(associations) = &restored.associations else {
        return Err(
            "cannot check the files: only a running node can find them from this kind of backup".to_owned(),
        );
    };
    check_sign_of_life(restored.saved_until_ms)?;
    let is_incomplete = |one: &RestoredAssociation| one.taken_ms.is_none() || one.unchecked_files > 0;
    if !overdue.is_empty()
        || !restored.skipped.is_empty()
        || !restored.warnings.is_empty()
        || associations.iter().any(is_incomplete)
    {
        return Err("cannot prove that a restore would bring everything back: see above".to_owned());
    }
    if associations.iter().any(|one| one.lost_files > 0) {
        print("The files without an object have just changed, and may be on their way to the bucket.");
    }
    print("The check has passed, and has changed nothing.");
    Ok(())
}

/// Fails if the installation has not confirmed for long that its backup is complete.
fn check_sign_of_life(saved_until_ms: Option<i64>) -> Result<(), String> {
    let age = |until_ms: i64| Duration::from_millis((clock::now_ms() - until_ms).max(0).unsigned_abs());
    match saved_until_ms.filter(|until_ms| age(*until_ms) > STOPPED_AFTER) {
        None => Ok(()),
        Some(until_ms) => Err(format!(
            "the backup has stopped: it is complete only until {}; if the installation runs, see filegridctl backups",
            rfc3339(until_ms)
        )),
    }
}

fn overdue_files(restored: &RestoredData) -> BTreeSet<(AssociationId, u64)> {
    let associations = restored.associations.iter().flatten();
    associations
        .flat_map(|one| one.overdue.iter().map(|version| (one.key, *version)))
        .collect()
}

/// Keeps an interrupted check or export from leaving decrypted accounts behind.
fn remove_on_signal(directory: PathBuf) -> std::io::Result<()> {
    let mut signals = Signals::new([SIGINT, SIGTERM])?;
    let wait = move || {
        for signal in signals.forever() {
            // The restore may create a further file meanwhile.
            let _ = std::fs::remove_dir_all(&directory).or_else(|_| std::fs::remove_dir_all(&directory));
            let _ = signal_hook::low_level::emulate_default_handler(signal);
        }
    };
    spawn("signals", wait).map(drop)
}

fn restore_to(config: &Config, options: &Restore, data: &Path) -> Result<RestoredData, String> {
    with_source(config, options, data, async |source| {
        filegrid_backups::restore::restore(source).await
    })
}

/// Opens the target of the command, and runs `work` on it.
#[allow(clippy::print_stderr, reason = "the progress of the command")]
fn with_source<T>(
    config: &Config,
    options: &Restore,
    data: &Path,
    work: impl AsyncFnOnce(&RestoreOptions<'_>) -> Result<T, String>,
) -> Result<T, String> {
    let node = options
        .node
        .as_ref()
        .map(|id| u64::from_str_radix(id, 16).map_err(|_| format!("--node: {id:?} is not the ID of a node")));
    let (node, next_line) = (node.transpose()?, Cell::new(clock::monotonic()));
    new_runtime()?.block_on(async {
        let fields = target_url::read_fields(&options.from, &options.set)?;
        let options = RestoreOptions {
            target: &Arc::new(open_target(config, options, fields.clone())?),
            credentials: &target_url::storable_credentials(fields),
            secrets_key: &options.secrets_key,
            data,
            node,
            backup: options.backup.as_deref(),
            at_ms: options.at,
            open_targets: &|registry, secrets| open_targets(config, registry, secrets, true),
            progress: &|step| {
                if next_line.get() <= clock::monotonic() {
                    next_line.set(clock::monotonic() + PROGRESS_INTERVAL);
                    eprintln!("{step}...");
                }
            },
        };
        work(&options).await
    })
}

fn open_target(config: &Config, options: &Restore, fields: TargetFields) -> Result<OpenTarget, String> {
    let (settings, credentials) = parse(fields)?;
    let known = [
        serde_json::to_value(&settings),
        serde_json::to_value(&credentials),
    ];
    let mut names = options.set.iter().filter_map(|set| Some(set.split_once('=')?.0));
    if let Some(name) = names.find(|name| !known.iter().flatten().any(|fields| fields.get(name).is_some())) {
        return Err(format!("--set {name}: this kind of target has no such field"));
    }
    let ca = config.outbound_ca();
    // The operator has chosen the server.
    let connector = Connector::new(AllowedNetworks::all(), config.outbound_proxy.clone(), ca);
    let connector = connector.map_err(|error| format!("outbound_ca: {error}"))?;
    let directories = match &settings.kind {
        TargetKind::Directory(target) => vec![PathBuf::from(&target.path)],
        TargetKind::S3(_)
        | TargetKind::Azure(_)
        | TargetKind::Gcs(_)
        | TargetKind::Sftp(_)
        | TargetKind::Ftp(_) => Vec::new(),
    };
    Targets::open_unregistered(settings, &credentials, connector, &directories)
        .map_err(|error| format!("cannot use the target: {error}"))
}

fn parse(mut fields: TargetFields) -> Result<(TargetSettings, TargetCredentials), String> {
    fields
        .entry("name".to_owned())
        .or_insert_with(|| "restore".into());
    let fields = Value::Object(fields.into_iter().collect());
    let wrong = |error: serde_json::Error| format!("cannot read the fields of the target: {error}");
    let credentials = serde_json::from_value(fields.clone()).map_err(wrong)?;
    Ok((serde_json::from_value(fields).map_err(wrong)?, credentials))
}
