//! Share links: `/shares` manages them, and `/s/…` is their URL, for people without an account.
//!
//! | module | contents |
//! |---|---|
//! | `settings` | settings, as the registry stores them |
//! | `open_share` | checks if a visitor may use a link |
//! | `visitor` | requests of visitors, but uploads |
//! | `download`, `visits` | downloads, and their number |
//! | `upload` | uploads |
//!
//! A share link is a resource of the registry. It has the rights that its creator has at that moment, and ends with
//! them. The URL has its ID in encrypted form, so nobody can guess one, and the registry does not reveal any.

mod download;
mod open_share;
mod settings;
mod upload;
mod visitor;
mod visits;

use std::rc::Rc;

use filegrid_auth::Principal;
use filegrid_auth::limits::PASSWORD_MAX_BYTES;
use filegrid_base::error::Error;
use filegrid_common::registry::Resource;
use filegrid_http::exchange::Exchange;
use filegrid_store::{ShareUsage, forgotten_share_row, share_usage};
use serde::Serialize;
use serde_json::Value;
use uuid::Uuid;

use self::settings::ShareSettings;
use crate::Api;
use crate::limits::SHARES_PAGE_COUNT;
use crate::resources::retention::cursor_of;
use crate::resources::{ResourceJson, ResourceRequest, ResourceSettings, settings_of};
use crate::router::Parameters;
use crate::webhooks::{ItemPage, is_not_missing};

pub use self::visits::{ShareVisits, forget_visits};

pub(super) use self::visitor::with_password_challenge;

/// Fields of responses that requests may have, and that are ignored there.
const COMPUTED_FIELDS: [&str; 2] = ["url", "hasPassword"];

/// Share link in a response.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ShareJson {
    /// Null if the caller lacks a right that the link gives.
    url: Option<String>,
    has_password: bool,
    #[serde(flatten)]
    resource: ResourceJson,
}

/// Uses of a share link, and its state.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ShareStatus {
    #[serde(flatten)]
    usage: ShareUsage,
    /// Null while the link works.
    ended_reason: Option<String>,
}

impl Api {
    pub(super) async fn create_share(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let request = self.read_share(exchange, &principal).await?;
        let created = self
            .resources(&principal)
            .create::<ShareSettings>(request)
            .await?;
        let created = self.describe_share(exchange, &principal, &created)?;
        self.created(exchange, &created).await
    }

    pub(super) async fn list_shares(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let mut shares = self.resources(&principal).list::<ShareSettings>();
        if let Some(cursor) = cursor_of(exchange.head())? {
            let last = parse_cursor(&cursor)
                .ok_or_else(|| Error::BadRequest("cursor: send that of the previous page".to_owned()))?;
            shares.retain(|share| (share.created_at, share.id) > last);
        }
        let has_more = shares.len() > SHARES_PAGE_COUNT;
        shares.truncate(SHARES_PAGE_COUNT);
        let last = shares.last().filter(|_| has_more);
        let cursor = last.map(|last| format!("{}.{}", last.created_at, last.id));
        let items = shares
            .iter()
            .map(|share| self.describe_share(exchange, &principal, share));
        let page = ItemPage {
            items: items.filter(is_not_missing).collect::<Result<Vec<_>, _>>()?,
            cursor,
        };
        self.send_list(exchange, &principal, &page).await
    }

    pub(super) async fn get_share(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
        parameters: Parameters,
    ) -> Result<(), Error> {
        let share = self
            .resources(&principal)
            .find::<ShareSettings>(parameters.get(0))?;
        let found = self.describe_share(exchange, &principal, &share)?;
        self.json_of(exchange, &found).await
    }

    pub(super) async fn update_share(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
        parameters: Parameters,
    ) -> Result<(), Error> {
        let request = self.read_share(exchange, &principal).await?;
        let id = parameters.get(0);
        self.resources(&principal)
            .update::<ShareSettings>(id, request)
            .await?;
        self.get_share(exchange, principal, parameters).await
    }

    pub(super) async fn delete_share(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
        parameters: Parameters,
    ) -> Result<(), Error> {
        let resources = self.resources(&principal);
        let share = resources.find::<ShareSettings>(parameters.get(0))?;
        resources.delete::<ShareSettings>(parameters.get(0)).await?;
        let row = forgotten_share_row(&principal.association, &share.id.to_string());
        if let Err(error) = self.events.write(&principal.association, vec![row]).await {
            // The link is deleted all the same, and only its numbers stay.
            tracing::debug!(share = %share.id, error = error.to_string(), "cannot forget the uses of a link");
        }
        self.no_content(exchange).await
    }

    /// Reads the body of a request that creates or changes a share link, and hashes its password.
    async fn read_share(
        &self,
        exchange: &mut Exchange,
        principal: &Principal,
    ) -> Result<ResourceRequest, Error> {
        let mut request = ResourceRequest::read::<ShareSettings>(exchange).await?;
        request
            .settings
            .retain(|name, _| !COMPUTED_FIELDS.contains(&name.as_str()));
        let password = match request.credentials.get("password").cloned() {
            None | Some(Value::Null) => return Ok(request),
            Some(Value::String(text)) if (1..=PASSWORD_MAX_BYTES).contains(&text.len()) => text,
            Some(_) => {
                return Err(Error::BadRequest(format!(
                    "password: expected a text of 1 to {PASSWORD_MAX_BYTES} bytes, or null for none"
                )));
            }
        };
        let association = Uuid::from_bytes(principal.association);
        let hash = self.registrar.hash(association, password).await?;
        request.credentials.insert("password".to_owned(), hash.into());
        Ok(request)
    }

    /// Returns a share link as an API user or account sees it.
    fn describe_share(
        &self,
        exchange: &Exchange,
        principal: &Principal,
        share: &Resource,
    ) -> Result<ShareJson, Error> {
        let settings: ShareSettings = settings_of(share)?;
        let mut scopes = settings.scopes().iter();
        // Whoever sees the URL can use it.
        let may_use = scopes.all(|scope| principal.scopes.has(*scope));
        let url = may_use.then(|| self.share_url(&self.base_url(exchange)?, share.id));
        Ok(ShareJson {
            url: url.transpose()?,
            has_password: !share.sealed.is_empty(),
            resource: self.resource_with_status::<ShareSettings>(principal, share)?,
        })
    }

    /// Returns the uses of a share link, and the reason why it has ended.
    pub(super) fn share_status(&self, share: &Resource) -> Result<ShareStatus, Error> {
        let (association, id) = (share.association.as_bytes(), share.id.to_string());
        let usage = share_usage(self.store.view().as_ref(), association, &id)?;
        let ended_reason = match self.check_share(share) {
            Ok((settings, ..)) => settings.used_up_reason(&usage).map(str::to_owned),
            Err(Error::Gone(reason)) => Some(reason),
            Err(other) => return Err(other),
        };
        Ok(ShareStatus { usage, ended_reason })
    }
}

/// Parses the position after a page: time of the creation and ID of its last link.
fn parse_cursor(text: &str) -> Option<(i64, Uuid)> {
    let (created_at, id) = text.split_once('.')?;
    Some((created_at.parse().ok()?, Uuid::try_parse(id).ok()?))
}
