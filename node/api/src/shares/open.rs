//! Finds the share link of a URL, and checks the password of its visitor.

use std::sync::Arc;

use filegrid_auth::{SHARE_PATH, resource_context, share_of_token, share_token};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::registry::Resource;
use filegrid_dav::basic_credentials;
use filegrid_files::limits::SHARE_VISIT_MS;
use filegrid_files::{UserFiles, missing_share};
use filegrid_http::exchange::{Caller, Exchange, RequestHead};
use filegrid_http::relay;
use filegrid_tree::Protocol;
use uuid::Uuid;

use super::settings::ShareCredentials;
use crate::login::require_tls;
use crate::login::session::cookie_value;
use crate::response::secret_urls::without_token;
use crate::{Api, internal};

/// Cookie of a visitor who has sent the password.
const COOKIE: &str = "filegrid_share";

impl Api {
    /// Returns the URL of a share link. `base` is the one at which clients reach the cluster.
    pub(super) fn share_url(&self, base: &str, share: &Resource) -> Result<String, Error> {
        let token = share_token(&self.registrar.current(), &self.secrets, share)?;
        Ok(format!("{base}{SHARE_PATH}{token}"))
    }

    /// Returns the share link whose secret is in the path of a request.
    pub(super) fn find_share(&self, exchange: &Exchange) -> Result<Arc<Resource>, Error> {
        let found = share_of_token(&self.registrar.current(), &self.secrets, exchange.parameter(0));
        found.ok_or_else(missing_share)
    }

    /// Opens a share link for a request, after checking the password.
    ///
    /// `operation` is the name in the access log. Returns `None` if the home node has served the request.
    pub(super) async fn open_share(
        &self,
        exchange: &mut Exchange,
        operation: &'static str,
    ) -> Result<Option<UserFiles>, Error> {
        let Some((files, resource)) = self.open_locked_share(exchange, operation).await? else {
            return Ok(None);
        };
        self.check_visitor(exchange, &resource).await?;
        Ok(Some(files))
    }

    /// Works like [`Self::open_share`] without checking the password. Returns the resource too.
    pub(super) async fn open_locked_share(
        &self,
        exchange: &mut Exchange,
        operation: &'static str,
    ) -> Result<Option<(UserFiles, Arc<Resource>)>, Error> {
        let resource = self.find_share(exchange)?;
        let association = resource.association;
        exchange.log().operation = operation;
        exchange.log().caller = Caller::Named {
            association: Some(association),
            name: resource.created_by.clone(),
        };
        if let Some(node) = relay::remote_home(self.registrar.registry(), exchange, association).await? {
            return self.relay(exchange, node).await.map(|()| None);
        }
        let grant = self.gate.share_grant(&resource).await?;
        let entered = exchange.enter(&self.gate, grant, Protocol::Api).await;
        let files = entered.map_err(|error| without_token(error, missing_share))?;
        Ok(Some((files, resource)))
    }

    /// Checks the password of a visitor, if the link has one.
    ///
    /// # Errors
    ///
    /// [`Error::Unauthorized`] without the right password.
    pub(super) async fn check_visitor(&self, exchange: &mut Exchange, share: &Resource) -> Result<(), Error> {
        let Some(hash) = self.password_hash_of(share)? else {
            return Ok(());
        };
        if self.has_cookie(exchange.head(), share.id, &hash) {
            return Ok(());
        }
        match basic_credentials(exchange.head().header("authorization")) {
            // Any name is right: visitors have only got a password.
            Some((_, password)) => {
                self.check_share_password(exchange, share.id, password, hash)
                    .await
            }
            None => Err(Error::Unauthorized("the link needs a password".to_owned())),
        }
    }

    /// Verifies a password, and slows guesses down.
    pub(super) async fn check_share_password(
        &self,
        exchange: &Exchange,
        share: Uuid,
        password: String,
        hash: String,
    ) -> Result<(), Error> {
        require_tls(exchange)?;
        let client = exchange.client().ip();
        self.login.share_password(share, password, hash, client).await
    }

    /// Returns the hash of the password; `None` if the link has none.
    pub(super) fn password_hash_of(&self, share: &Resource) -> Result<Option<String>, Error> {
        if share.sealed.is_empty() {
            return Ok(None);
        }
        let json = self.secrets.unseal(&resource_context(share.id), &share.sealed)?;
        let credentials: Result<ShareCredentials, _> = serde_json::from_slice(&json);
        let credentials = credentials.map_err(internal)?;
        Ok(credentials.password)
    }

    /// Sends a cookie with which a visitor needs no further password for a day, unless that changes.
    pub(super) fn set_share_cookie(
        &self,
        exchange: &mut Exchange,
        share: Uuid,
        hash: &str,
    ) -> Result<(), Error> {
        let until_ms = clock::now_ms() + SHARE_VISIT_MS;
        let facts = [&until_ms.to_le_bytes()[..], hash.as_bytes()].concat();
        let value = self.secrets.seal(&cookie_context(share), &facts)?;
        let token = exchange.parameter(0);
        let secure = if exchange.is_encrypted() { "; Secure" } else { "" };
        exchange.set_cookie(format!(
            "{COOKIE}={value}; Path={SHARE_PATH}{token}; Max-Age={}; HttpOnly; SameSite=Strict{secure}",
            SHARE_VISIT_MS / 1000
        ));
        Ok(())
    }

    fn has_cookie(&self, head: &RequestHead, share: Uuid, hash: &str) -> bool {
        let value = cookie_value(head, COOKIE).and_then(|value| std::str::from_utf8(value).ok());
        let facts = value.and_then(|value| self.secrets.unseal(&cookie_context(share), value).ok());
        facts.is_some_and(|facts| match facts.split_first_chunk() {
            Some((until_ms, known)) => {
                i64::from_le_bytes(*until_ms) > clock::now_ms() && known == hash.as_bytes()
            }
            None => false,
        })
    }
}

fn cookie_context(share: Uuid) -> String {
    format!("share-visit/{share}")
}
