//! `POST /admin/backups/protect`: tests a bucket, and only then stores it as a protecting target.

use std::sync::Arc;

use filegrid_auth::resource_context;
use filegrid_base::error::Error;
use filegrid_common::registry::{Registry, Resource, ResourceKind};
use filegrid_http::exchange::Exchange;
use filegrid_targets::{ObjectPlace, TargetKind, TargetSettings};
use filegrid_tree::AssociationId;
use serde_json::json;
use uuid::Uuid;

use super::access::ResourceAccess;
use super::json::{ResourceRequest, change_settings, settings_of};
use super::kind::ResourceSettings as _;
use crate::admin::{Admin, operator_of};
use crate::request::query;

/// Settings of a new target, before those of the request.
const DEFAULT_SETTINGS: &str = r#"{"name":"protection"}"#;

pub(super) async fn protect(admin: &Admin, exchange: &mut Exchange) -> Result<(), Error> {
    let operator = operator_of(exchange);
    let resources = ResourceAccess::of_operator(&admin.registrar, &operator);
    let mut request = resources.read_request::<TargetSettings>(exchange).await?;
    request.settings.insert("protects".to_owned(), true.into());
    request.enabled = Some(true);
    let existing = match query::last(exchange.head(), "target")? {
        Some(id) => Some(resources.find::<TargetSettings>(&id)?),
        None => find_at_same_place(&resources, &request)?,
    };
    let target = if let Some(existing) = existing {
        let (old, new) = resources.prepare_update::<TargetSettings>(&existing.id.to_string(), request)?;
        test(admin, &new).await?;
        if *old != new {
            TargetSettings::check_operator_change(admin, exchange, &old, Some(&new)).await?;
            resources
                .submit_update(exchange.author(), &old, new.clone())
                .await?;
        }
        TargetSettings::note_patched(&admin.engines, &old, &new, true);
        new
    } else {
        let mut new = resources.empty::<TargetSettings>(Uuid::new_v4());
        DEFAULT_SETTINGS.clone_into(&mut new.settings);
        resources.apply::<TargetSettings>(&mut new, request)?;
        test(admin, &new).await?;
        resources.submit_creation(exchange.author(), new).await?
    };
    let command = restore_command(&settings_of(&target)?);
    let target = resources.describe::<TargetSettings>(&target)?;
    admin
        .json_of(exchange, &json!({"target": target, "restoreCommand": command}))
        .await
}

/// Returns true for a protecting target that an association does not use.
///
/// An operator who names a bucket for backups does not mean to offer it as storage.
pub(super) fn is_unlisted(registry: &Registry, association: AssociationId, target: &Resource) -> bool {
    target.protects()
        && registry
            .association_state(association)
            .is_none_or(|state| !state.resources().any(|user| user.uses.contains(&target.id)))
}

/// Returns the operator's target at the bucket and prefix of a request, preferably one that protects.
fn find_at_same_place(
    resources: &ResourceAccess<'_>,
    request: &ResourceRequest,
) -> Result<Option<Arc<Resource>>, Error> {
    let place = ObjectPlace::new(&change_settings(DEFAULT_SETTINGS, request.settings.clone())?);
    let targets = resources.candidates(ResourceKind::Target).into_iter();
    Ok(targets
        .filter(|target| ObjectPlace::of_target(target, AssociationId::NIL).as_ref() == Some(&place))
        .min_by_key(|target| !target.protects()))
}

/// Tests a target that the registry does not contain in this form.
async fn test(admin: &Admin, target: &Resource) -> Result<(), Error> {
    // Connections and refusals are remembered by ID, and those of the stored target must stay untouched.
    let mut copy = Resource {
        id: Uuid::new_v4(),
        ..target.clone()
    };
    if !target.sealed.is_empty() {
        let secrets = admin.registrar.secrets();
        let credentials = secrets.unseal(&resource_context(target.id), &target.sealed)?;
        copy.sealed = secrets.seal(&resource_context(copy.id), &credentials)?;
    }
    let result = admin
        .engines
        .targets
        .test(AssociationId::NIL, Arc::new(copy), true)
        .await?;
    let hint = if target.sealed.is_empty() {
        " (no credentials were given, so the node tried its own)"
    } else {
        ""
    };
    result.error.map_or(Ok(()), |cause| {
        Err(Error::Conflict(format!("cannot use the bucket{hint}: {cause}")))
    })
}

/// Returns the command that restores from a bucket. It contains no credentials.
fn restore_command(settings: &TargetSettings) -> Option<String> {
    let mut fields = Vec::new();
    let (bucket, endpoint) = match &settings.kind {
        TargetKind::S3(target) => {
            fields.push(format!("region={}", target.region));
            fields.extend((!target.path_style).then(|| "pathStyle=false".to_owned()));
            (format!("s3://{}", target.bucket), &target.endpoint)
        }
        TargetKind::Gcs(target) => (format!("gs://{}", target.bucket), &target.endpoint),
        TargetKind::Azure(target) => (
            format!("azure://{}/{}", target.account, target.container),
            &target.endpoint,
        ),
        TargetKind::Sftp(_) | TargetKind::Ftp(_) | TargetKind::Directory(_) => return None,
    };
    fields.extend(endpoint.iter().map(|url| format!("endpoint={url}")));
    let url = format!("{bucket}/{}", settings.prefix.trim_matches('/'));
    let mut words = vec![shell_word(url.trim_end_matches('/'))];
    words.extend(fields.iter().map(|field| shell_word(field)));
    Some(format!(
        "filegrid restore --data DATA --secrets-key KEY_FILE --from {}",
        words.join(" --set ")
    ))
}

fn shell_word(text: &str) -> String {
    if text
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-._:/=".contains(&byte))
    {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
