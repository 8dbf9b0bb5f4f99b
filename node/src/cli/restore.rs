//! `filegrid restore`: creates `DATA` from the newest backup at a target, or checks that it could.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use filegrid_backups::restore::{RestoreOptions, RestoredAssociation, RestoredData};
use filegrid_base::clock;
use filegrid_cluster::metadata::MetadataConfig;
use filegrid_common::calendar::rfc3339;
use filegrid_common::target_url::{self, TargetFields};
use filegrid_common::threads::{new_runtime, spawn};
use filegrid_outbound::{AllowedNetworks, Connector};
use filegrid_targets::{OpenTarget, TargetCredentials, TargetKind, TargetSettings, Targets};
use filegrid_tree::AssociationId;
use serde_json::Value;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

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
}

/// Restores a lost server or cluster as one server.
///
/// # Errors
///
/// Describes why the backup cannot be restored.
#[allow(clippy::print_stdout, reason = "the output of the command")]
pub fn restore(config: &Config, options: &Restore) -> Result<(), String> {
    if options.check {
        return check(config, options);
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
    let (node, data) = (restored.node, config.data.display());
    println!(
        "Restored accounts, keys and directory tree of the node {node:016x} in {data}, as of {}.\n\
         Changes of accounts after that time are lost: repeat them before clients connect.\n\
         Start the node now. It recovers all files that its targets have, and logs how many are missing.\n\
         If the old installation is still in use, start this one only with --passive.",
        rfc3339(restored.taken_ms)
    );
    Ok(())
}

#[allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "the output of the command"
)]
fn check(config: &Config, options: &Restore) -> Result<(), String> {
    let directory = tempfile::Builder::new()
        .prefix("filegrid-check-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir();
    let directory =
        directory.map_err(|error| format!("cannot create a temporary directory: {error}; set TMPDIR"))?;
    remove_on_signal(directory.path().to_owned())
        .map_err(|error| format!("cannot handle signals: {error}"))?;
    let data = directory.path().join("data");
    let mut restored = restore_to(config, options, &data)?;
    let mut overdue = overdue_files(&restored);
    // A living installation moves and deletes objects before its next round says so.
    if !overdue.is_empty()
        || restored
            .associations
            .iter()
            .flatten()
            .any(|one| one.taken_ms.is_none())
    {
        eprintln!("Some objects are missing. Waiting for the next round, which may explain that...");
        new_runtime()?.block_on(async { tokio::time::sleep(NEXT_ROUND).await });
        std::fs::remove_dir_all(&data)
            .map_err(|error| format!("cannot remove {}: {error}", data.display()))?;
        restored = restore_to(config, options, &data)?;
        overdue = &overdue & &overdue_files(&restored);
    }
    print_report(&restored);
    println!(
        "A restore would return the accounts and keys as of {}.",
        rfc3339(restored.taken_ms)
    );
    let Some(associations) = &restored.associations else {
        return Err(
            "cannot check the files: only a running node can find them from this kind of backup".to_owned(),
        );
    };
    let is_incomplete = |one: &RestoredAssociation| one.taken_ms.is_none() || one.unchecked_files > 0;
    if !overdue.is_empty()
        || !restored.skipped.is_empty()
        || !restored.warnings.is_empty()
        || associations.iter().any(is_incomplete)
    {
        return Err("cannot prove that a restore would bring everything back: see above".to_owned());
    }
    if associations.iter().any(|one| one.lost_files > 0) {
        println!("The files without an object have just changed, and may be on their way to the bucket.");
    }
    println!("The check has passed, and has changed nothing.");
    Ok(())
}

fn overdue_files(restored: &RestoredData) -> BTreeSet<(AssociationId, u64)> {
    let associations = restored.associations.iter().flatten();
    associations
        .flat_map(|one| one.overdue.iter().map(|version| (one.key, *version)))
        .collect()
}

/// Keeps an interrupted check from leaving decrypted accounts behind.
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

#[allow(clippy::print_stderr, reason = "the progress of the command")]
fn restore_to(config: &Config, options: &Restore, data: &Path) -> Result<RestoredData, String> {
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
            open_targets: &|registry, secrets| open_targets(config, registry, secrets, true),
            progress: &|step| {
                if next_line.get() <= clock::monotonic() {
                    next_line.set(clock::monotonic() + PROGRESS_INTERVAL);
                    eprintln!("{step}...");
                }
            },
        };
        filegrid_backups::restore::restore(&options).await
    })
}

#[allow(clippy::print_stdout, reason = "the output of the command")]
fn print_report(restored: &RestoredData) {
    let skipped = restored
        .skipped
        .iter()
        .map(|backup| format!("Skipped the backup {backup}."));
    let warnings = restored.warnings.iter().map(|warning| format!("{warning}."));
    for line in skipped
        .chain(warnings)
        .chain(restored.associations.iter().flatten().flat_map(describe))
    {
        println!("{line}");
    }
}

fn describe(association: &RestoredAssociation) -> Vec<String> {
    let RestoredAssociation {
        key,
        name,
        files,
        bin_files,
        ..
    } = association;
    let Some(taken) = association.taken_ms.map(rfc3339) else {
        return vec![format!(
            "Association {name:?} ({key}) has no saved state: only the files of its mirrors and archives come back."
        )];
    };
    let mut lines = vec![format!(
        "Association {name:?} ({key}), as of {taken}: {files} files, and {bin_files} in the bin."
    )];
    for (count, text) in [
        (
            association.unchecked_files,
            "Files whose targets only the running node can search",
        ),
        (association.lost_bin_files, "Files in the bin without an object"),
        (
            association.lost_files,
            "Files without an object, which are lost unless they were just moved or replaced",
        ),
    ] {
        lines.extend((count > 0).then(|| format!("  {text}: {count}")));
    }
    lines.extend(association.lost_paths.iter().map(|path| format!("    {path}")));
    let count = association.earlier_versions;
    lines.extend(
        (count > 0).then(|| format!("  Such files of which the bin has an earlier version: {count}")),
    );
    lines.extend(association.disabled.iter().map(|name| {
        format!(
            "  Disabled the {name}, since the last settings may not fit these files: check it, and enable it."
        )
    }));
    lines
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
