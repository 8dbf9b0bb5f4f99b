//! Webhooks in configurations.

use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_common::registry::{Edit, ObjectId, RegistryCommand, Row, Webhook, WebhookChange};
use filegrid_tree::AssociationId;
use futures::future::LocalBoxFuture;
use uuid::Uuid;

use super::json::{WebhookJson, WebhookRequest};
use crate::configurations::section::{Draft, Section, SectionContext, WantedObject, foreign_row};
use crate::request::json;
use crate::resources::{Fields, write_fields};
use crate::response::to_json;

/// Fields of responses that a document does not set.
const READ_ONLY_FIELDS: [&str; 5] = ["id", "disabledReason", "root", "createdAt", "createdBy"];

/// Section `webhooks`.
pub(crate) struct WebhookSection;

impl Section for WebhookSection {
    fn name(&self) -> &'static str {
        "webhooks"
    }

    fn read_scope(&self) -> Scope {
        Scope::WebhookManage
    }

    fn new_id(&self, _: AssociationId, _: &str) -> ObjectId {
        ObjectId::Webhook(Uuid::new_v4())
    }

    fn describe(&self, row: &Row, prefix: &str) -> Result<Fields, Error> {
        let mut fields = write_fields(&WebhookJson::new(webhook_of(row)?, prefix))?;
        fields.retain(|name, _| !READ_ONLY_FIELDS.contains(&name.as_str()));
        Ok(fields)
    }

    fn draft<'a>(
        &'a self,
        context: &'a SectionContext<'a>,
        object: WantedObject<'a>,
    ) -> LocalBoxFuture<'a, Result<Draft, Error>> {
        Box::pin(async move { draft(context, &object) })
    }

    fn deletion(&self, context: &SectionContext<'_>, old: &Row) -> Result<RegistryCommand, Error> {
        context.principal.require(Scope::WebhookManage)?;
        let Webhook { association, id, .. } = *webhook_of(old)?;
        Ok(RegistryCommand::DeleteWebhook { association, id })
    }

    fn complete<'a>(
        &'a self,
        context: &'a SectionContext<'a>,
        draft: &'a mut Draft,
    ) -> LocalBoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if let RegistryCommand::CreateWebhook { webhook } = &mut draft.command {
                webhook.begin = context.exchange.files()?.store_events().await?;
            }
            Ok(())
        })
    }
}

fn webhook_of(row: &Row) -> Result<&Webhook, Error> {
    match row {
        Row::Webhook(webhook) => Ok(webhook),
        _ => Err(foreign_row()),
    }
}

fn draft(context: &SectionContext<'_>, object: &WantedObject<'_>) -> Result<Draft, Error> {
    let (api, principal) = (context.api, context.principal);
    principal.require(Scope::WebhookManage)?;
    let ObjectId::Webhook(id) = object.id else {
        return Err(foreign_row());
    };
    let old = object.old.map(webhook_of).transpose()?;
    let request: WebhookRequest = json::parse("the body", &mut to_json(&object.fields)?)?;
    // A document that arrives by another address of the cluster is the same document.
    let values = request.into_change(|| match old.filter(|old| !old.link_url.is_empty()) {
        Some(old) => Ok(old.link_url.clone()),
        None => api.base_url(context.exchange),
    })?;
    let (secret, webhook) = api.new_webhook(principal, id, values)?;
    let Some(old) = old else {
        api.engines.webhooks.check_recipients(&webhook.url)?;
        return Ok(Draft {
            generated: Fields::from_iter([("secret".to_owned(), secret.into())]),
            ..RegistryCommand::CreateWebhook { webhook }.into()
        });
    };
    let mut change = WebhookChange {
        url: Some(webhook.url),
        types: Some(webhook.types),
        paths: Some(webhook.paths),
        exclude: Some(webhook.exclude),
        description: Some(webhook.description),
        ordered: Some(webhook.ordered),
        checksum: Some(webhook.checksum),
        link_url: Some(webhook.link_url),
        format: Some(webhook.format),
        digest_seconds: webhook.digest_seconds.map_or(Edit::Clear, Edit::Set),
        enabled: Some(webhook.enabled),
        ..WebhookChange::default()
    };
    api.check_webhook_change(principal, old, &mut change)?;
    let association = old.association;
    Ok(RegistryCommand::UpdateWebhook {
        association,
        id,
        change,
    }
    .into())
}
