//! Lets the restored server use the bucket of the restore, which may be a copy or have new credentials.

use filegrid_auth::{SecretBox, resource_context};
use filegrid_common::registry::{Registry, Resource, Row, RowChange};
use filegrid_targets::{TargetSettings, Targets};
use filegrid_tree::AssociationId;
use uuid::Uuid;

use super::RestoreOptions;
use super::listings::in_time;
use crate::backups::Failure;
use crate::backups::round::Stream;
use crate::backups::series::list_rounds;

/// Gives the target with the rounds the address of the restore, unless its own leads to them.
///
/// Returns a sentence about that. The target of an association stays as it is, because it must not get the operator's
/// credentials.
pub(super) async fn follow_source(
    options: &RestoreOptions<'_>,
    (targets, secrets): (&Targets, &SecretBox),
    registry: &mut Registry,
    (id, stream): (Uuid, Stream),
) -> Result<Option<String>, Failure> {
    let Err(error) = check_source(targets, registry, id, stream).await else {
        return Ok(None);
    };
    let cause =
        format!("The server cannot read this bucket with the saved settings of its target {id}: {error}");
    let Some(saved) = registry.resource(AssociationId::NIL, id) else {
        return Ok(Some(format!(
            "{cause}. After the start, change the address and the credentials of that target"
        )));
    };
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
        ..Resource::clone(saved)
    };
    registry.put(RowChange::Put(Row::Resource(target.into())));
    Ok(Some(format!(
        "{cause}. A restore gives the target the address, options and credentials of this command"
    )))
}

/// Checks that the address and the credentials in the registry still lead to the rounds.
async fn check_source(
    targets: &Targets,
    registry: &Registry,
    id: Uuid,
    stream: Stream,
) -> Result<(), Failure> {
    let target = registry
        .resources()
        .find(|target| target.id == id)
        .ok_or("it does not exist")?;
    let target = targets.open_to_read(target.association, target.id)?;
    let rounds = in_time(list_rounds(&target, Some(stream))).await??;
    Ok(rounds.first().map(drop).ok_or("they lead to another place")?)
}
