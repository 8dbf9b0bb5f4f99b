//! Checks if a visitor may use a share link.
//!
//! That depends on the link itself, the rights of its creator, and the password.

use std::rc::Rc;
use std::sync::Arc;

use filegrid_auth::{Principal, SHARE_PATH, Scopes, resource_context, rights_of_creator};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::registry::Resource;
use filegrid_dav::basic_credentials;
use filegrid_files::{Delegation, Grant, Link};
use filegrid_http::exchange::{Caller, Exchange, RequestHead};
use filegrid_http::relay;
use filegrid_store::{ShareLimits, UploadLink, check_link, uses_forgotten_at};
use filegrid_tree::{AssociationId, Protocol, Row, TreePath, lookup};
use uuid::Uuid;

use super::settings::{ShareCredentials, ShareSettings};
use crate::limits::{SHARE_VISIT_MS, TUS_UPLOAD_LIFETIME_MS};
use crate::login::require_tls;
use crate::login::session::cookie_value;
use crate::resources::{ResourceSettings, settings_of};
use crate::response::secret_urls::without_token;
use crate::{Api, check_length, internal, parse_path};

/// Kind of the IDs that URLs have in encrypted form.
const PURPOSE: &str = "share link";
/// Cookie of a visitor who has sent the password.
const COOKIE: &str = "filegrid_share";

/// Share link that a visitor may use.
pub(super) struct OpenShare {
    pub(super) id: Uuid,
    pub(super) settings: ShareSettings,
    /// Present rights of its creator. The root is the shared directory, if there is one.
    pub(super) principal: Rc<Principal>,
    /// Shared paths in the tree of the association.
    pub(super) paths: Vec<TreePath>,
    /// Shared directory, whose contents the visitor sees at `/`. Otherwise `/` has the entries of `paths`.
    pub(super) directory: Option<TreePath>,
}

impl OpenShare {
    /// Returns the path in the tree for a path of the visitor; `None` for the list of shared entries.
    pub(super) fn resolve(&self, text: &str) -> Result<Option<TreePath>, Error> {
        let below = parse_path(text)?;
        if let Some(directory) = &self.directory {
            return check_length(directory.join(&below)).map(Some);
        }
        let Some(first) = below.names().next() else {
            return Ok(None);
        };
        let mut paths = self.paths.iter();
        let shared = paths.find(|path| path.name() == Some(first));
        let shared = shared.ok_or_else(missing_entry)?;
        check_length(shared.parent().unwrap_or_default().join(&below)).map(Some)
    }

    /// Returns the link as an upload needs it.
    pub(super) fn upload_link(&self) -> UploadLink {
        let expires_at = self.settings.expires_at.unwrap_or(i64::MAX);
        UploadLink {
            id: self.id.to_string(),
            // Uploads that have begun in time can be completed.
            until_ms: expires_at.saturating_add(TUS_UPLOAD_LIFETIME_MS),
            max_bytes: Some(self.settings.upload_bytes()),
            reference: String::new(),
            share: Some(ShareLimits {
                max_uploads: self.settings.max_uploads,
                max_bytes: self.settings.upload_bytes(),
            }),
        }
    }
}

/// Returns the error for a share link that does not exist. The URL is a secret, so it is not repeated.
fn missing_share() -> Error {
    Error::NotFound("there is no such link".to_owned())
}

/// Returns the error for an entry that the link does not share, or that does not exist.
pub(super) fn missing_entry() -> Error {
    Error::NotFound("the link has no such file".to_owned())
}

impl Api {
    /// Returns the URL of a share link. `base` is the one at which clients reach the cluster.
    pub(super) fn share_url(&self, base: &str, id: Uuid) -> Result<String, Error> {
        let token = self.secrets.encrypt_id(PURPOSE, id)?;
        Ok(format!("{base}{SHARE_PATH}{token}"))
    }

    /// Returns the share link whose secret is in the path of a request.
    pub(super) fn find_share(&self, exchange: &Exchange) -> Result<Arc<Resource>, Error> {
        let registry = self.registrar.current();
        let mut ids = self.secrets.decrypt_id(PURPOSE, exchange.parameter(0));
        let found = ids.find_map(|id| registry.share(id).cloned());
        found.ok_or_else(missing_share)
    }

    /// Returns the settings of a share link, the present rights of its creator, and the shared paths.
    ///
    /// # Errors
    ///
    /// [`Error::Gone`] with the reason if the link has ended.
    pub(super) fn check_share(
        &self,
        share: &Resource,
    ) -> Result<(ShareSettings, Principal, Vec<TreePath>), Error> {
        let ended = |reason: &str| Error::Gone(format!("the link has ended: {reason}"));
        let settings: ShareSettings = settings_of(share)?;
        if !share.enabled {
            return Err(ended("it is disabled"));
        }
        if settings
            .expires_at
            .is_some_and(|time_ms| time_ms <= clock::now_ms())
        {
            return Err(ended("it has expired"));
        }
        let has_limit = settings
            .max_downloads
            .or(settings.max_uploads)
            .or(settings.max_bytes)
            .is_some();
        let association = share.association;
        if has_limit && share.created_at < uses_forgotten_at(self.store.view().as_ref(), association)? {
            return Err(ended(
                "the server was restored, and cannot know how much of its limits is used",
            ));
        }
        let root = TreePath::from_walk(&share.root);
        let paths = settings.paths.iter().map(|path| TreePath::parse(path));
        let paths = paths.map(|path| path.map(|path| root.join(&path)));
        let paths = paths.collect::<Result<Vec<_>, _>>();
        let paths =
            paths.map_err(|error| Error::Internal(format!("a share link has an invalid path: {error}")))?;
        let creator = (share.created_by.as_str(), share.account);
        let scopes = Scopes::of(settings.scopes());
        let rights = rights_of_creator(&self.registrar.current(), association, creator, scopes, &paths);
        let rights = rights.map_err(|error| match error {
            Error::Forbidden(_) => ended("its creator has lost the right to it"),
            other => other,
        })?;
        Ok((settings, rights, paths))
    }

    /// Opens a share link for a request, after checking the password.
    ///
    /// `operation` is the name in the access log. Returns `None` if the home node has served the request.
    pub(super) async fn open_share(
        &self,
        exchange: &mut Exchange,
        operation: &'static str,
    ) -> Result<Option<OpenShare>, Error> {
        let Some((share, resource)) = self.open_locked_share(exchange, operation).await? else {
            return Ok(None);
        };
        self.check_visitor(exchange, &resource).await?;
        Ok(Some(share))
    }

    /// Works like [`Self::open_share`] without checking the password. Returns the resource too.
    pub(super) async fn open_locked_share(
        &self,
        exchange: &mut Exchange,
        operation: &'static str,
    ) -> Result<Option<(OpenShare, Arc<Resource>)>, Error> {
        let resource = self.find_share(exchange)?;
        let association = resource.association;
        exchange.log().operation = operation;
        exchange.log().caller = Caller::Named {
            association: Some(association),
            name: resource.created_by.clone(),
        };
        if let Some(node) = relay::remote_home(self.registrar.registry(), exchange, association)? {
            return self.relay(exchange, node).await.map(|()| None);
        }
        let (settings, mut rights, paths) = self.check_share(&resource)?;
        let directory = match paths.as_slice() {
            [path] => {
                let row = lookup(self.store.view().as_ref(), association, path)?;
                let is_file = matches!(row, Some(Row::File(_)));
                rights.root = if is_file {
                    path.parent().unwrap_or_default()
                } else {
                    path.clone()
                };
                (!is_file).then(|| path.clone())
            }
            _ => None,
        };
        let share = OpenShare {
            id: resource.id,
            settings,
            principal: Rc::new(rights),
            paths,
            directory,
        };
        let delegation = Delegation {
            creator: Principal::clone(&share.principal),
            scopes: Scopes::of(share.settings.scopes()),
            paths: share.paths.clone(),
            link: Some(Link {
                upload: share.upload_link(),
                sealed: Some(resource.sealed.clone()),
            }),
        };
        let entered = exchange.enter(&self.gate, Grant::Delegated(Box::new(delegation)), Protocol::Api);
        entered
            .await
            .map_err(|error| without_token(error, missing_share))?;
        Ok(Some((share, resource)))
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

    /// Checks that the link of an upload still exists.
    ///
    /// # Errors
    ///
    /// [`Error::Gone`].
    pub(crate) fn check_upload_link(
        &self,
        association: AssociationId,
        link: &UploadLink,
    ) -> Result<(), Error> {
        if link.share.is_none() {
            return Ok(check_link(self.store.view().as_ref(), association, &link.id)?);
        }
        let registry = self.registrar.current();
        let share = Uuid::try_parse(&link.id).ok().and_then(|id| registry.share(id));
        if share.is_some_and(|share| share.enabled) {
            return Ok(());
        }
        Err(Error::Gone(
            "the link has ended: it was deleted or disabled".to_owned(),
        ))
    }
}

fn cookie_context(share: Uuid) -> String {
    format!("share-visit/{share}")
}
