//! `/webhooks`: URLs that receive the events of an association.
//!
//! An API user sees the webhooks whose root is its own or below it. Patterns of paths begin at the root of the
//! webhook, which is that of its creator.

mod json;
pub(crate) mod operator;
mod section;

use std::rc::Rc;
use std::sync::Arc;

use aws_lc_rs::rand;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use filegrid_auth::{Principal, Scope};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::page::Page;
use filegrid_common::limits::WEBHOOK_SECRETS_MAX_COUNT;
use filegrid_common::registry::ASSOCIATION_OWNER;
use filegrid_common::registry::{RegistryCommand, Webhook, WebhookChange, WebhookSecret};
use filegrid_files::events::{EventCursor, EventFilter};
use filegrid_http::exchange::{Exchange, RequestHead};
use filegrid_tree::TreePath;
use filegrid_webhooks::{Delivery, EventRights, ReplayFrom, needed_scopes, needs_new_creator};
use uuid::Uuid;

use self::json::{
    NewWebhookJson, ReplayRequest, SecretJson, WebhookJson, WebhookRequest, WebhookWithStatus, missing_url,
};
use crate::control::is_empty;
use crate::dependents::stays_with_association;
use crate::jobs::Job;
use crate::limits::{DELIVERIES_PAGE_COUNT, WEBHOOK_SECRET_OVERLAP_MS};
use crate::request::pages::PageRequest;
use crate::request::{body, query};
use crate::response::page_writer::PageWriter;
use crate::router::{GET, Route, RouteRules};
use crate::{Api, Engines, internal, root_prefix};

pub(crate) use self::section::WebhookSection;

/// Length of a signing secret in bytes. Standard Webhooks requires 24 to 64.
const SECRET_BYTES: usize = 32;
/// Start of the text of a signing secret.
const SECRET_PREFIX: &str = "whsec_";

/// Query parameters of a list of deliveries.
const DELIVERY_QUERY: &[&str] = &["state", "cursor"];

/// Returns the routes for API users.
pub(crate) fn routes() -> Vec<Route<Api>> {
    let rules = RouteRules {
        is_job: true,
        ..RouteRules::managing("webhooks", &[Scope::WebhookManage])
    };
    let deliveries = rules.only(DELIVERY_QUERY);
    let retry = "/webhooks/{id}/deliveries/{delivery}/retry";
    vec![
        rules.user(GET, "/webhooks", Api::list_webhooks),
        rules.user("POST", "/webhooks", Api::create_webhook),
        rules.user(GET, "/webhooks/{id}", Api::get_webhook),
        rules.user("PATCH", "/webhooks/{id}", Api::update_webhook),
        rules.user("DELETE", "/webhooks/{id}", Api::delete_webhook),
        rules.user("POST", "/webhooks/{id}/secret", Api::rotate_webhook_secret),
        rules.user("POST", "/webhooks/{id}/test", Api::test_webhook),
        rules.user("POST", "/webhooks/{id}/replay", Api::replay_webhook),
        deliveries.user(GET, "/webhooks/{id}/deliveries", Api::list_deliveries),
        rules.user("POST", retry, Api::retry_delivery),
    ]
}

impl Api {
    async fn create_webhook(&self, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
        principal.require_somewhere(Scope::FileList)?;
        let request: WebhookRequest = body::read(exchange).await?;
        let values = request.into_change(|| self.base_url(exchange))?;
        let (secret, mut webhook) = self.new_webhook(&principal, Uuid::new_v4(), values)?;
        let create = |webhook: &Webhook| RegistryCommand::CreateWebhook {
            webhook: webhook.clone(),
        };
        // A refused webhook must not let the association store events.
        self.registrar.current().resolve(&create(&webhook))?;
        self.engines.webhooks.check_recipients(&webhook.url)?;
        webhook.begin = exchange.files()?.store_events().await?;
        self.registrar
            .submit_by(exchange.author(), create(&webhook))
            .await?;
        let created = NewWebhookJson {
            webhook: WebhookJson::new(&webhook, &root_prefix(&principal)),
            secret: &secret,
            cursor: EventCursor::after(webhook.begin).to_string(),
        };
        self.created(exchange, &created).await
    }

    /// Returns the secret of a new webhook and the webhook, with defaults for the absent values.
    fn new_webhook(
        &self,
        principal: &Principal,
        id: Uuid,
        values: WebhookChange,
    ) -> Result<(String, Webhook), Error> {
        let (secret, sealed) = self.new_secret(id)?;
        let webhook = Webhook {
            association: principal.association,
            id,
            url: values.url.ok_or_else(missing_url)?,
            types: values.types.unwrap_or_default(),
            paths: values.paths.unwrap_or_default(),
            exclude: values.exclude.flatten(),
            description: values.description.unwrap_or_default(),
            ordered: values.ordered.unwrap_or_default(),
            checksum: values.checksum.unwrap_or_default(),
            link_url: values.link_url.unwrap_or_default(),
            format: values.format.unwrap_or_default(),
            digest_seconds: values.digest_seconds.apply_to(None),
            enabled: values.enabled.unwrap_or(true),
            disabled_reason: String::new(),
            root: principal.root.to_string(),
            created_by: principal.creator_name(),
            created_at: clock::now_ms(),
            begin: 0,
            secrets: vec![sealed],
        };
        check_patterns(&webhook)?;
        self.require_rights_for_new(principal, None, &webhook)?;
        Ok((secret, webhook))
    }

    async fn list_webhooks(&self, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
        let registry = self.registrar.current();
        let association = registry.association_state(principal.association);
        let webhooks = association.into_iter().flat_map(|state| state.webhooks());
        let mut webhooks: Vec<_> = webhooks
            .filter(|webhook| principal.sees(&Job::Webhook(webhook).object()))
            .collect();
        webhooks.sort_by_key(|webhook| (webhook.created_at, webhook.id));
        let prefix = root_prefix(&principal);
        let mut page = PageWriter::new(exchange)?;
        for webhook in webhooks {
            exchange.files()?.pace().await?;
            page.push(self.with_status(webhook, &prefix))?;
        }
        page.send(self, exchange, None).await
    }

    async fn get_webhook(&self, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
        let webhook = self.visible_webhook(exchange, &principal)?;
        let found = self.with_status(&webhook, &root_prefix(&principal))?;
        self.json_of(exchange, &found).await
    }

    async fn update_webhook(&self, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
        principal.require_somewhere(Scope::FileList)?;
        let request: WebhookRequest = body::read(exchange).await?;
        let mut change = request.into_change(|| self.base_url(exchange))?;
        let old = self.visible_webhook(exchange, &principal)?;
        self.check_webhook_change(&principal, &old, &mut change)?;
        self.submit_change(exchange, &old, change).await?;
        self.get_webhook(exchange, principal).await
    }

    /// Refuses a change that cannot work or lacks rights, and adds the new creator to it.
    fn check_webhook_change(
        &self,
        principal: &Principal,
        old: &Webhook,
        change: &mut WebhookChange,
    ) -> Result<(), Error> {
        let mut changed = Webhook::clone(old);
        changed.url = change.url.clone().unwrap_or(changed.url);
        changed.link_url = change.link_url.clone().unwrap_or(changed.link_url);
        changed.types = change.types.clone().unwrap_or(changed.types);
        changed.paths = change.paths.clone().unwrap_or(changed.paths);
        changed.exclude = change.exclude.clone().unwrap_or(changed.exclude);
        self.require_rights_for_new(principal, Some(old), &changed)?;
        if !principal.is_creator(&old.created_by) {
            require_rights(principal, old)?;
        }
        // Whoever changes the events or their receiver takes the webhook over, so that its access ends with its
        // rights. So does whoever enables one whose creator has lost them.
        let is_resumed =
            change.enabled == Some(true) && needs_new_creator(&self.registrar.current(), &changed);
        let stays = stays_with_association(&self.registrar.current(), principal, &old.created_by);
        if (changed != *old || is_resumed) && !stays {
            change.created_by = Some(principal.creator_name());
        }
        check_patterns(&changed)?;
        if changed.url != old.url {
            self.engines.webhooks.check_recipients(&changed.url)?;
        }
        Ok(())
    }

    async fn delete_webhook(&self, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
        let webhook = self.visible_webhook(exchange, &principal)?;
        let command = RegistryCommand::DeleteWebhook {
            association: webhook.association,
            id: webhook.id,
        };
        self.registrar.submit_by(exchange.author(), command).await?;
        self.no_content(exchange).await
    }

    /// Replaces the signing secret. The former one also signs for a day, so that receivers can change over.
    async fn rotate_webhook_secret(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        principal.require_somewhere(Scope::FileList)?;
        let webhook = self.visible_webhook(exchange, &principal)?;
        let (secret, sealed) = self.new_secret(webhook.id)?;
        // Without the secrets key of an earlier secret, that one would keep the webhook from being used.
        let context = secret_context(webhook.id);
        let is_readable = |secret: &&WebhookSecret| self.secrets.unseal(&context, &secret.sealed).is_ok();
        let earlier: Vec<_> = webhook.secrets.iter().filter(is_readable).cloned().collect();
        let change = WebhookChange {
            secrets: Some(rotated(&earlier, sealed, clock::now_ms())?),
            expected_secret: webhook.secrets.first().map(|secret| secret.sealed.clone()),
            ..WebhookChange::default()
        };
        self.submit_change(exchange, &webhook, change).await?;
        self.json_of(exchange, &SecretJson { secret: &secret }).await
    }

    async fn test_webhook(&self, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
        let webhook = self.visible_webhook(exchange, &principal)?;
        let webhooks = &self.engines.webhooks;
        let result = webhooks.test(webhook.association, webhook.id).await?;
        self.json_of(exchange, &result).await
    }

    async fn list_deliveries(&self, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
        let webhook = self.visible_webhook(exchange, &principal)?;
        principal.require_rights_for(&(&*webhook).into(), &[Scope::FileList])?;
        let rights = EventRights {
            since_ms: exchange.files()?.events_since_ms()?,
            has_history: principal.require(Scope::HistoryRead).is_ok(),
        };
        let page = read_deliveries(&self.engines, exchange.head(), &webhook, rights).await?;
        self.send_list(exchange, &page).await
    }

    async fn retry_delivery(&self, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
        let webhook = self.visible_webhook(exchange, &principal)?;
        retry_delivery(&self.engines, exchange, &webhook).await?;
        self.no_content(exchange).await
    }

    async fn replay_webhook(&self, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
        let request: ReplayRequest = body::read(exchange).await?;
        let webhook = self.visible_webhook(exchange, &principal)?;
        // The association has no time of creation that limits the events, so that of the caller does.
        let own_since_ms = exchange.files()?.events_since_ms()?;
        let is_limited = webhook.created_by == ASSOCIATION_OWNER && own_since_ms > webhook.created_at;
        let from = match (request.cursor, request.since) {
            (None, Some(since_ms)) if is_limited => ReplayFrom::Since(since_ms.max(own_since_ms)),
            (Some(_), None) if is_limited => {
                let detail =
                    "cursor: you may not see the earliest events of this webhook; send since instead";
                return Err(Error::Forbidden(detail.to_owned()));
            }
            (Some(cursor), None) => ReplayFrom::Cursor(cursor.parse()?),
            (None, Some(since_ms)) => ReplayFrom::Since(since_ms),
            _ => {
                return Err(Error::BadRequest(
                    "send either cursor, or since as a time in Unix milliseconds".to_owned(),
                ));
            }
        };
        let webhooks = &self.engines.webhooks;
        webhooks.replay(webhook.association, webhook.id, from).await?;
        self.no_content(exchange).await
    }

    /// Returns the webhook of a request, if the API user may see it.
    fn visible_webhook(&self, exchange: &Exchange, principal: &Principal) -> Result<Arc<Webhook>, Error> {
        let id = exchange.parameter(0);
        let registry = self.registrar.current();
        let association = principal.association;
        let webhook = Uuid::try_parse(id)
            .ok()
            .and_then(|id| registry.webhook(association, id));
        webhook
            .filter(|webhook| principal.sees(&Job::Webhook(webhook).object()))
            .cloned()
            .ok_or_else(|| missing_webhook(id))
    }

    fn with_status<'a>(&self, webhook: &'a Webhook, prefix: &str) -> Result<WebhookWithStatus<'a>, Error> {
        Ok(WebhookWithStatus {
            webhook: WebhookJson::new(webhook, prefix).with_manager(&self.registrar.current(), webhook),
            status: self.engines.webhooks.status(webhook.association, webhook.id)?,
        })
    }

    async fn submit_change(
        &self,
        exchange: &Exchange,
        webhook: &Webhook,
        change: WebhookChange,
    ) -> Result<(), Error> {
        let command = RegistryCommand::UpdateWebhook {
            association: webhook.association,
            id: webhook.id,
            change,
        };
        self.registrar
            .submit_by(exchange.author(), command)
            .await
            .map(drop)
    }

    /// Works like [`require_rights`] for a webhook that the caller creates or changes.
    fn require_rights_for_new(
        &self,
        principal: &Principal,
        old: Option<&Webhook>,
        new: &Webhook,
    ) -> Result<(), Error> {
        let is_empty = |path: &TreePath| is_empty(&self.gate, principal, path);
        principal.require_for_new(
            (old.map(Into::into).as_ref(), &new.into()),
            &needed_scopes(new),
            &is_empty,
        )
    }

    /// Creates a signing secret: the text for the receiver, and the encrypted form for the registry.
    fn new_secret(&self, id: Uuid) -> Result<(String, WebhookSecret), Error> {
        let (text, secret) = generate_secret()?;
        let sealed = WebhookSecret {
            sealed: self.secrets.seal(&secret_context(id), &secret)?,
            expires_at: None,
        };
        Ok((text, sealed))
    }
}

/// Checks that the caller has the scopes of a webhook on the paths that it reports.
fn require_rights(principal: &Principal, webhook: &Webhook) -> Result<(), Error> {
    principal.require_for(&webhook.into(), &needed_scopes(webhook))
}

/// Creates a signing secret, and returns its text and its bytes.
pub(crate) fn generate_secret() -> Result<(String, [u8; SECRET_BYTES]), Error> {
    let mut secret = [0; SECRET_BYTES];
    rand::fill(&mut secret).map_err(|_| {
        Error::Internal("cannot create a webhook secret: the system returned no random bytes".to_owned())
    })?;
    Ok((format!("{SECRET_PREFIX}{}", STANDARD.encode(secret)), secret))
}

/// Refuses a signing secret of a client that Standard Webhooks does not allow.
pub(crate) fn check_secret(text: &str) -> Result<(), Error> {
    let bytes = text
        .strip_prefix(SECRET_PREFIX)
        .and_then(|text| STANDARD.decode(text).ok());
    if bytes.is_some_and(|bytes| (24..=64).contains(&bytes.len())) {
        return Ok(());
    }
    Err(Error::BadRequest(format!(
        "secret: expected {SECRET_PREFIX} and 24 to 64 bytes in Base64"
    )))
}

/// Returns the page of a webhook's deliveries that a request selects.
async fn read_deliveries(
    engines: &Engines,
    head: &RequestHead,
    webhook: &Webhook,
    rights: EventRights,
) -> Result<Page<Delivery>, Error> {
    let state = query::last(head, "state")?
        .map(|state| state.parse())
        .transpose()?;
    let (webhooks, request) = (&engines.webhooks, PageRequest::parse(head)?);
    let (association, id) = (webhook.association, webhook.id);
    let page = webhooks.deliveries(
        association,
        id,
        (state, rights),
        request.cursor(),
        DELIVERIES_PAGE_COUNT,
    );
    page.await
}

/// Sends the delivery in the path of a request again.
async fn retry_delivery(engines: &Engines, exchange: &Exchange, webhook: &Webhook) -> Result<(), Error> {
    let (webhooks, delivery) = (&engines.webhooks, exchange.parameter(1));
    webhooks.retry(webhook.association, webhook.id, delivery).await
}

/// Returns the context in which the secrets of a webhook are encrypted.
fn secret_context(id: Uuid) -> String {
    format!("webhook/{id}")
}

/// Returns the error for a webhook that does not exist, or that the caller may not see.
fn missing_webhook(id: &str) -> Error {
    Error::NotFound(format!("the webhook {id} does not exist"))
}

/// Refuses event types and patterns that the delivery could not use.
fn check_patterns(webhook: &Webhook) -> Result<(), Error> {
    let root = TreePath::parse(&webhook.root).map_err(internal)?;
    EventFilter::new(&root, &webhook.types, &webhook.paths, webhook.exclude.as_deref()).map(drop)
}

/// Returns the secrets after a rotation, the new one first. Expired ones are removed.
///
/// Earlier secrets stay until they expire: a client that repeats a request because it has lost the response must not
/// invalidate the secret that its receiver has.
fn rotated(secrets: &[WebhookSecret], new: WebhookSecret, now_ms: i64) -> Result<Vec<WebhookSecret>, Error> {
    let expiring = secrets.iter().map(|secret| WebhookSecret {
        sealed: secret.sealed.clone(),
        expires_at: secret.expires_at.or(Some(now_ms + WEBHOOK_SECRET_OVERLAP_MS)),
    });
    let valid = expiring.filter(|secret| secret.expires_at > Some(now_ms));
    let secrets: Vec<_> = std::iter::once(new).chain(valid).collect();
    if secrets.len() > WEBHOOK_SECRETS_MAX_COUNT {
        return Err(Error::Conflict(format!(
            "the webhook has {WEBHOOK_SECRETS_MAX_COUNT} valid secrets, the maximum; \
             wait until the oldest has expired, or create a new webhook"
        )));
    }
    Ok(secrets)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaced_secrets_sign_for_a_day() {
        let secret = |name: usize| WebhookSecret {
            sealed: name.to_string(),
            expires_at: None,
        };
        let times = |secrets: &[WebhookSecret]| {
            let times = secrets
                .iter()
                .map(|secret| (secret.sealed.clone(), secret.expires_at));
            times.collect::<Vec<_>>()
        };
        let (day_ms, name) = (WEBHOOK_SECRET_OVERLAP_MS, |name: &str| name.to_owned());
        let secrets = rotated(&[secret(0)], secret(1), 0).unwrap();
        assert_eq!(times(&secrets), [(name("1"), None), (name("0"), Some(day_ms))]);
        let secrets = rotated(&secrets, secret(2), 5).unwrap();
        let expected = [
            (name("2"), None),
            (name("1"), Some(day_ms + 5)),
            (name("0"), Some(day_ms)),
        ];
        assert_eq!(times(&secrets), expected);
        let secrets = rotated(&secrets, secret(3), day_ms).unwrap();
        assert_eq!(secrets.len(), 3, "an expired secret is still there");
        let mut secrets = Vec::new();
        for number in 0..WEBHOOK_SECRETS_MAX_COUNT {
            secrets = rotated(&secrets, secret(number), 0).unwrap();
        }
        assert!(matches!(
            rotated(&secrets, secret(99), 0),
            Err(Error::Conflict(_))
        ));
    }
}
