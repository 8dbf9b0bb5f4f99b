//! Resources in configurations.

use std::marker::PhantomData;

use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_common::registry::{ObjectId, Registry, RegistryCommand, Resource, ResourceKind, Row};
use filegrid_tree::AssociationId;
use futures::future::LocalBoxFuture;
use serde_json::Value;
use uuid::Uuid;

use super::access::update_command;
use super::json::{Fields, ResourceRequest, change_settings, parse_stored, settings_of};
use super::kind::ResourceSettings;
use crate::configurations::section::{Draft, Section, SectionContext, WantedObject, foreign_row};
use crate::request::field_names::field_names;
use crate::response::to_json;

/// Section with the resources of one kind.
struct ResourceSection<S>(PhantomData<S>);

/// Returns the section of a kind, if configurations can have it.
pub(super) fn of<S: ResourceSettings>() -> Option<Box<dyn Section>> {
    S::IS_CONFIGURABLE.then(|| Box::new(ResourceSection::<S>(PhantomData)) as Box<dyn Section>)
}

impl<S: ResourceSettings> Section for ResourceSection<S> {
    fn name(&self) -> &'static str {
        S::PATH.trim_start_matches('/')
    }

    fn read_scope(&self) -> Scope {
        S::SCOPE
    }

    fn kind(&self) -> Option<ResourceKind> {
        Some(S::KIND)
    }

    fn references(&self) -> &'static [(&'static str, ResourceKind)] {
        S::REFERENCES
    }

    fn secret_fields(&self) -> &'static [&'static str] {
        field_names::<S::Credentials>()
    }

    fn new_id(&self, _: AssociationId, _: &str) -> ObjectId {
        ObjectId::Resource(Uuid::new_v4())
    }

    fn describe(&self, row: &Row, _: &str) -> Result<Fields, Error> {
        let resource = resource_of(row)?;
        let mut fields = settings_of::<S>(resource)?.shown_fields()?;
        fields.insert("enabled".to_owned(), resource.enabled.into());
        Ok(fields)
    }

    fn draft<'a>(
        &'a self,
        context: &'a SectionContext<'a>,
        object: WantedObject<'a>,
    ) -> LocalBoxFuture<'a, Result<Draft, Error>> {
        Box::pin(async move {
            context.principal.require(S::SCOPE)?;
            match object.old {
                None => draft_creation::<S>(context, &object).await,
                Some(old) => draft_update::<S>(context, &object, resource_of(old)?).await,
            }
        })
    }

    fn deletion(&self, context: &SectionContext<'_>, old: &Row) -> Result<RegistryCommand, Error> {
        context.principal.require(S::SCOPE)?;
        let Resource { association, id, .. } = *resource_of(old)?;
        context
            .api
            .resources(context.principal)
            .find_changeable::<S>(&id.to_string())?;
        Ok(RegistryCommand::DeleteResource { association, id })
    }

    fn check(
        &self,
        context: &SectionContext<'_>,
        registry: &Registry,
        new: &Row,
        credentials: Fields,
    ) -> Result<(), Error> {
        let new = resource_of(new)?;
        let used = registry
            .resource(new.association, new.id)
            .map(|old| old.uses.as_slice());
        let resources = context
            .api
            .resources_to_change(context.exchange, context.principal)?;
        resources.check::<S>(registry, new, credentials, used.unwrap_or_default())
    }

    fn check_change<'a>(
        &'a self,
        context: &'a SectionContext<'a>,
        planned: &'a Registry,
        old: &'a Row,
        new: Option<&'a Row>,
    ) -> LocalBoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let (old, new) = (resource_of(old)?, new.map(resource_of).transpose()?);
            S::check_planned_change(&context.api.engines, planned, old, new).await
        })
    }

    fn count_files<'a>(
        &'a self,
        context: &'a SectionContext<'a>,
        planned: &'a Registry,
        new: &'a Row,
    ) -> LocalBoxFuture<'a, Result<Option<u64>, Error>> {
        Box::pin(async move {
            let files = context.exchange.files()?;
            S::count_files(&context.api.engines, &files, planned, resource_of(new)?).await
        })
    }

    fn note_committed<'a>(
        &'a self,
        context: &'a SectionContext<'a>,
        old: Option<&'a Row>,
        new: Option<&'a Row>,
        fields: &'a [String],
    ) -> LocalBoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let files = context.exchange.files()?;
            match (old, new) {
                (Some(_), Some(new)) => S::note_saved(&files, resource_of(new)?, fields).await?,
                (None, Some(new)) => {
                    let all: Vec<_> = self.describe(new, "")?.keys().cloned().collect();
                    S::note_saved(&files, resource_of(new)?, &all).await?;
                }
                (Some(old), None) => S::forget(&files, resource_of(old)?).await,
                (None, None) => {}
            }
            Ok(())
        })
    }
}

fn resource_of(row: &Row) -> Result<&Resource, Error> {
    match row {
        Row::Resource(resource) => Ok(resource),
        _ => Err(foreign_row()),
    }
}

/// Returns the request that the route of an object would get.
async fn request_for<S: ResourceSettings>(
    context: &SectionContext<'_>,
    object: &WantedObject<'_>,
    has_secrets: bool,
) -> Result<ResourceRequest, Error> {
    let mut fields = object.fields.clone();
    if has_secrets {
        fields.extend(object.secrets.clone());
    }
    let mut request = ResourceRequest::parse::<S>(to_json(&fields)?)?;
    if let Some(field) = S::NAME_FIELD {
        request.settings.entry(field).or_insert(object.name.into());
    }
    for (field, default) in S::NULLABLE_NUMBERS {
        request.settings.entry(*field).or_insert((*default).into());
    }
    request.enabled.get_or_insert(true);
    S::prepare(
        &context.api.registrar,
        context.principal.association,
        &mut request,
    )
    .await?;
    Ok(request)
}

async fn draft_creation<S: ResourceSettings>(
    context: &SectionContext<'_>,
    object: &WantedObject<'_>,
) -> Result<Draft, Error> {
    let ObjectId::Resource(id) = object.id else {
        return Err(foreign_row());
    };
    let mut resources = context.api.resources(context.principal);
    resources.planned = Some(object.planned);
    let mut request = request_for::<S>(context, object, true).await?;
    let (generated, mut resource) = (request.add_generated::<S>()?, resources.empty::<S>(id));
    let credentials = resources.change::<S>(&mut resource, request)?;
    Ok(Draft {
        command: RegistryCommand::CreateResource { resource },
        sets_secrets: true,
        credentials,
        generated,
    })
}

async fn draft_update<S: ResourceSettings>(
    context: &SectionContext<'_>,
    object: &WantedObject<'_>,
    old: &Resource,
) -> Result<Draft, Error> {
    let mut resources = context.api.resources(context.principal);
    resources.find_changeable::<S>(&old.id.to_string())?;
    resources.planned = Some(object.planned);
    let change = async |has_secrets| -> Result<_, Error> {
        let mut request = request_for::<S>(context, object, has_secrets).await?;
        if !old.enabled && !old.disabled_reason.is_empty() && S::stays_disabled(old, object.has_changed_uses)
        {
            // Only a document that disables the resource itself removes the server's reason.
            request.enabled = request.enabled.filter(|is_enabled| !is_enabled);
        }
        // Null gives a missing field its default.
        for name in parse_stored::<Fields>(old, old.settings.as_bytes())?.keys() {
            request.settings.entry(name).or_insert(Value::Null);
        }
        let (mut new, mut settings) = (old.clone(), request.settings.clone());
        let credentials = resources.change::<S>(&mut new, request)?;
        // The route ignores fields that only the former kind of a target has, but the next request would fail.
        settings.retain(|_, value| !value.is_null());
        change_settings::<S>(&new.settings, settings)?;
        Ok((new, credentials))
    };
    let (mut new, mut credentials) = change(object.has_new_secrets).await?;
    // Credentials do not follow a resource to a new address by themselves.
    let sends_again = !object.has_new_secrets && new.sealed.is_empty() && !old.sealed.is_empty();
    if sends_again {
        (new, credentials) = change(true).await?;
    }
    let is_enabled = new.enabled;
    resources.settle_creator::<S>(old, &mut new, is_enabled, false)?;
    Ok(Draft {
        sets_secrets: object.has_new_secrets || sends_again,
        credentials,
        ..update_command(old, new).into()
    })
}
