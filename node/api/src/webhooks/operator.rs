//! `/admin/webhooks`: webhooks of all associations, and their deliveries.
//!
//! Every node knows all webhooks. Only the home node of the association sends events, so it alone has the status
//! and the deliveries.

use std::ops::Bound;
use std::sync::Arc;

use filegrid_base::error::Error;
use filegrid_common::registry::{Registry, Webhook};
use filegrid_http::exchange::Exchange;
use filegrid_http::urlencoded::pairs;
use filegrid_webhooks::WebhookStatus;
use serde::Serialize;
use uuid::Uuid;

use super::{DeliveryQuery, ItemPage, WebhookJson, is_not_missing, missing_webhook};
use crate::admin::Admin;
use crate::limits::WEBHOOKS_PAGE_COUNT;
use crate::router::Parameters;

/// Webhook as the operator sees it.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct OperatorWebhookJson<'a> {
    #[serde(flatten)]
    webhook: WebhookJson<'a>,
    association_key: Uuid,
    /// Home node, which has the status and the deliveries.
    node: Option<String>,
    /// Null if another node has it, until that node has replied.
    status: Option<WebhookStatus>,
}

impl Admin {
    pub(crate) async fn list_webhooks(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let after = parse_cursor(exchange.head().query().unwrap_or_default())?;
        let registry = self.registrar.current();
        let first = after.map_or(Bound::Unbounded, |(association, _)| Bound::Included(association));
        let webhooks = registry
            .associations_from(first)
            .flat_map(|association| association.webhooks())
            .filter(|webhook| after.is_none_or(|after| key(webhook) > after));
        let webhooks: Vec<_> = webhooks.take(WEBHOOKS_PAGE_COUNT).collect();
        let last = webhooks.last().filter(|_| webhooks.len() == WEBHOOKS_PAGE_COUNT);
        let cursor = last.map(|webhook| format!("{}.{}", webhook.association, webhook.id));
        let items = webhooks.iter().map(|webhook| self.describe(&registry, webhook));
        let items = items.filter(is_not_missing).collect::<Result<Vec<_>, _>>()?;
        let keys = webhooks.iter().map(|webhook| webhook.association);
        let page = ItemPage { items, cursor };
        self.reply_with_home_fields(exchange, &page, keys, &["status"])
            .await
    }

    pub(crate) async fn get_webhook(
        &self,
        exchange: &mut Exchange,
        parameters: Parameters,
    ) -> Result<(), Error> {
        let registry = self.registrar.current();
        let webhook = find_webhook(&registry, &parameters)?;
        let described = self.describe(&registry, webhook)?;
        self.reply_with_home_fields(exchange, &described, [webhook.association], &["status"])
            .await
    }

    pub(crate) async fn list_deliveries(
        &self,
        exchange: &mut Exchange,
        parameters: Parameters,
    ) -> Result<(), Error> {
        let Some(webhook) = self.local_webhook(exchange, &parameters).await? else {
            return Ok(());
        };
        let query = DeliveryQuery::parse(exchange.head())?;
        let page = query.page(&self.webhooks, &webhook).await?;
        self.json_of(exchange, &page).await
    }

    pub(crate) async fn retry_delivery(
        &self,
        exchange: &mut Exchange,
        parameters: Parameters,
    ) -> Result<(), Error> {
        let Some(webhook) = self.local_webhook(exchange, &parameters).await? else {
            return Ok(());
        };
        let delivery = parameters.get(1);
        self.webhooks
            .retry(webhook.association, webhook.id, delivery)
            .await?;
        self.no_content(exchange).await
    }

    /// Returns the webhook of a request. Returns `None` if the home node has replied to the request.
    async fn local_webhook(
        &self,
        exchange: &mut Exchange,
        parameters: &Parameters,
    ) -> Result<Option<Arc<Webhook>>, Error> {
        let registry = self.registrar.current();
        let webhook = find_webhook(&registry, parameters)?;
        let is_relayed = self.relay_to_home_node(exchange, webhook.association).await?;
        Ok((!is_relayed).then(|| Arc::clone(webhook)))
    }

    fn describe<'a>(
        &self,
        registry: &Registry,
        webhook: &'a Webhook,
    ) -> Result<OperatorWebhookJson<'a>, Error> {
        let association = webhook.association;
        let state = registry.association_state(association);
        let home = state.and_then(|state| state.association().home);
        let is_here = registry.is_home_node(association, self.cluster.node());
        let status = is_here.then(|| self.webhooks.status(association, webhook.id));
        Ok(OperatorWebhookJson {
            webhook: WebhookJson::new(webhook, ""),
            association_key: association,
            node: home.map(|home| format!("{:016x}", home.node)),
            status: status.transpose()?,
        })
    }
}

/// Returns the position of a webhook in the list.
fn key(webhook: &Webhook) -> (Uuid, Uuid) {
    (webhook.association, webhook.id)
}

fn find_webhook<'r>(registry: &'r Registry, parameters: &Parameters) -> Result<&'r Arc<Webhook>, Error> {
    let text = parameters.get(0);
    let id = Uuid::try_parse(text).map_err(|_| missing_webhook(text))?;
    let found = registry.webhooks().find(|webhook| webhook.id == id);
    found.ok_or_else(|| missing_webhook(text))
}

/// Returns the position after which the page begins, from the parameter `cursor`.
pub(crate) fn parse_cursor(query: &str) -> Result<Option<(Uuid, Uuid)>, Error> {
    let Some((_, cursor)) = pairs(query.as_bytes())?.last() else {
        return Ok(None);
    };
    let parse = |text: &str| Uuid::try_parse(text).ok();
    let position = cursor
        .split_once('.')
        .and_then(|(association, id)| parse(association).zip(parse(id)));
    let invalid = || Error::BadRequest("cursor: take it from the page before as it is".to_owned());
    position.map(Some).ok_or_else(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursors_of_pages_are_read() {
        let (association, id) = (Uuid::from_u128(1), Uuid::from_u128(2));
        assert_eq!(parse_cursor("").unwrap(), None);
        assert_eq!(
            parse_cursor(&format!("cursor={association}.{id}")).unwrap(),
            Some((association, id))
        );
        for wrong in [
            "cursor=",
            "cursor=1.2",
            "cursor=11111111-1111-4111-8111-111111111111",
        ] {
            assert!(
                matches!(parse_cursor(wrong), Err(Error::BadRequest(_))),
                "{wrong}"
            );
        }
    }
}
