//! Lets the restored server use the bucket of the restore, which may be a copy or have new credentials.

use filegrid_auth::{SecretBox, resource_context};
use filegrid_common::registry::{Registry, Resource, Row, RowChange};
use filegrid_targets::{ObjectPlace, TargetError, TargetSettings, Targets};
use futures::TryStreamExt as _;
use uuid::Uuid;

use super::listings::in_time;
use super::{RestoreOptions, RestoredData};
use crate::backups::Failure;
use crate::backups::round::Stream;

/// Gives the target with the rounds the address of the restore, unless its own is the same and works.
///
/// Reports that. The target of an association stays as it is, because it must not get the operator's credentials.
pub(super) async fn follow_source(
    options: &RestoreOptions<'_>,
    (targets, secrets): (&Targets, &SecretBox),
    registry: &mut Registry,
    (id, stream): (Uuid, Stream),
    report: &mut RestoredData,
) -> Result<(), Failure> {
    let Some(saved) = registry.resources().find(|target| target.id == id).cloned() else {
        report.warnings.push(format!(
            "The saved settings lack the target {id} with this backup"
        ));
        return Ok(());
    };
    let place = ObjectPlace::new(&options.target.settings);
    let is_copy = place != ObjectPlace::new(&serde_json::from_str(&saved.settings)?);
    let cause = if is_copy {
        format!("The saved settings of the target {id} have another address")
    } else if let Err(error) = check_credentials(targets, &saved, stream).await {
        format!("The server cannot read this bucket with the saved settings of its target {id}: {error}")
    } else {
        return Ok(());
    };
    if !saved.association.is_nil() {
        report.warnings.push(format!(
            "{cause}. After the start, change the address and the credentials of that target"
        ));
        return Ok(());
    }
    let settings = TargetSettings {
        kind: options.target.settings.kind.clone(),
        prefix: options.target.settings.prefix.clone(),
        ..serde_json::from_str(&saved.settings)?
    };
    let sealed = if options.credentials.is_empty() {
        String::new()
    } else {
        secrets.seal(&resource_context(id), &serde_json::to_vec(options.credentials)?)?
    };
    let target = Resource {
        settings: serde_json::to_string(&settings)?,
        sealed,
        ..Resource::clone(&saved)
    };
    registry.put(RowChange::Put(Row::Resource(target.into())));
    // Credentials that fail may have stopped the backups too.
    let lines = if is_copy {
        &mut report.notes
    } else {
        &mut report.warnings
    };
    lines.push(format!(
        "{cause}. A restore gives the target the address, options and credentials of this command"
    ));
    Ok(())
}

/// Checks that the saved credentials still work. Those of the command may be unable to write.
async fn check_credentials(targets: &Targets, target: &Resource, stream: Stream) -> Result<(), Failure> {
    let target = targets.open_to_read(target.association, target.id)?;
    let first = in_time(target.store.list(Some(&stream.directory())).try_next()).await?;
    Ok(first.map(drop).map_err(TargetError::from)?)
}
