//! Signed links: `/api/links` creates and revokes them, and `/l/…` is their URL.
//!
//! A request to the URL has the rights that the creator of the link has at that moment, limited to the paths of the
//! link. So a link ends when its creator loses them.

mod upload;

use std::rc::Rc;

use filegrid_auth::{
    LinkId, LinkMethod, Principal, Scope, Scopes, SignedLink, missing_link, rights_of_creator,
};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_files::{Delegation, Grant, Link};
use filegrid_http::exchange::{Caller, Exchange};
use filegrid_http::relay;
use filegrid_store::{check_link, ended_link_row, uses_forgotten_at};
use filegrid_tree::{Protocol, TreePath};
use serde::{Deserialize, Serialize};

use crate::limits::{LINK_LIFETIME_MAX_S, LINK_REFERENCE_MAX_BYTES, TUS_UPLOAD_LIFETIME_MS};
use crate::request::body;
use crate::response::secret_urls::without_token;
use crate::{Api, path_of};

/// Lifetime of a link whose creator names none.
const LIFETIME_S: i64 = 3600;

/// Body of `POST /api/links`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct LinkRequest {
    method: LinkMethod,
    paths: Vec<String>,
    /// Lifetime in seconds.
    expires_in: Option<i64>,
    max_bytes: Option<u64>,
    file_name: Option<String>,
    reference: Option<String>,
}

/// New link.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct LinkJson<'a> {
    id: &'a str,
    url: &'a str,
    expires_at: i64,
}

impl Api {
    pub(super) async fn create_link(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let request: LinkRequest = body::read(exchange).await?;
        principal.require(scope_of(request.method))?;
        let mut link = new_link(request, &principal, clock::now_ms())?;
        exchange.log().path = link.paths.first().cloned().unwrap_or_default();
        exchange.log().more = link.paths.len().saturating_sub(1);
        let id = LinkId {
            root: principal.root.clone(),
            expires_at: link.expires_at,
        };
        link.id = id.seal(&self.secrets, link.association)?;
        let url = link.url(&self.secrets, &self.base_url(exchange)?)?;
        let created = LinkJson {
            id: &link.id,
            url: &url,
            expires_at: link.expires_at,
        };
        self.created(exchange, &created).await
    }

    /// Revokes a link, also one that has ended already.
    pub(super) async fn revoke_link(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let (id, association) = (exchange.parameter(0), principal.association);
        let facts = LinkId::unseal(&self.secrets, association, id)?;
        if facts.root.strip_prefix(&principal.root).is_none() {
            return Err(missing_link());
        }
        let until_ms = uploads_end_ms(facts.expires_at);
        if until_ms > clock::now_ms() {
            let row = ended_link_row(association, id, until_ms);
            self.events.write(association, vec![row]).await?;
        }
        self.no_content(exchange).await
    }

    /// Serves a request to the URL of a link.
    pub(super) async fn serve_link(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let link = SignedLink::open(&self.secrets, exchange.parameter(0))?;
        let association = link.association;
        exchange.log().operation = match link.method {
            LinkMethod::Upload => "upload",
            LinkMethod::Download | LinkMethod::Zip => "download",
        };
        exchange.log().caller = Caller::Named {
            association: Some(association),
            name: link.creator.clone(),
        };
        if let Some(node) = relay::remote_home(self.registrar.registry(), exchange, association)? {
            return self.relay(exchange, node).await;
        }
        let paths: Vec<_> = link.paths.iter().map(|path| TreePath::from_walk(path)).collect();
        exchange.log().set_paths(&paths);
        let principal = Rc::new(self.rights_of_link(&link, &paths)?);
        exchange.log().caller = Caller::User(Rc::clone(&principal));
        let delegation = Delegation {
            creator: Principal::clone(&principal),
            scopes: Scopes::of(&[scope_of(link.method)]),
            paths: paths.clone(),
            link: Some(Link {
                upload: upload::upload_link(&link),
                sealed: None,
            }),
        };
        let entered = exchange.enter(&self.gate, Grant::Delegated(Box::new(delegation)), Protocol::Api);
        entered
            .await
            .map_err(|error| without_token(error, missing_link))?;
        let is_read = matches!(exchange.head().method(), "GET" | "HEAD");
        match link.method {
            LinkMethod::Download if is_read => self.download_by_link(exchange, &link, &paths).await,
            LinkMethod::Zip if is_read => self.zip_by_link(exchange, &principal, &link, &paths).await,
            LinkMethod::Upload if !is_read => self.upload_by_link(exchange, &principal, &link).await,
            LinkMethod::Download | LinkMethod::Zip => Err(not_allowed("GET, HEAD")),
            LinkMethod::Upload => Err(not_allowed("PUT, POST")),
        }
    }

    /// Returns the present rights of a link's creator, with the directory of the link as the root.
    ///
    /// So no error shows a path above that directory.
    fn rights_of_link(&self, link: &SignedLink, paths: &[TreePath]) -> Result<Principal, Error> {
        if link.expires_at <= clock::now_ms() {
            return Err(Error::Gone("the link has expired".to_owned()));
        }
        let association = link.association;
        let view = self.store.view();
        check_link(view.as_ref(), association, &link.id)?;
        if link.created_at < uses_forgotten_at(view.as_ref(), association)? {
            return Err(Error::Gone(
                "the link has ended: the server was restored after it was created".to_owned(),
            ));
        }
        let (creator, scope) = ((link.creator.as_str(), link.account), scope_of(link.method));
        let mut rights = rights_of_creator(
            &self.registrar.current(),
            association,
            creator,
            Scopes::of(&[scope]),
            paths,
        )?;
        let first = paths.first().ok_or_else(missing_link)?;
        let is_directory = link.method == LinkMethod::Upload || *first == rights.root;
        rights.root = match first.parent() {
            Some(parent) if !is_directory => parent,
            _ => first.clone(),
        };
        Ok(rights)
    }

    async fn download_by_link(
        &self,
        exchange: &mut Exchange,
        link: &SignedLink,
        paths: &[TreePath],
    ) -> Result<(), Error> {
        let path = paths.first().ok_or_else(missing_link)?;
        let name = link.file_name.as_deref().or_else(|| path.name());
        self.send_file(exchange, path, name.unwrap_or_default()).await
    }

    async fn zip_by_link(
        &self,
        exchange: &mut Exchange,
        principal: &Principal,
        link: &SignedLink,
        paths: &[TreePath],
    ) -> Result<(), Error> {
        let download = self
            .archive_of(exchange, principal, link.id.clone(), paths)
            .await?;
        let name = link.file_name.as_deref().unwrap_or("files.zip");
        self.send_prepared(exchange, &download, Some(name)).await
    }

    /// Returns the URL at which the client of a request reaches the cluster, without a slash at its end.
    pub(super) fn base_url(&self, exchange: &Exchange) -> Result<String, Error> {
        if let Some(url) = &self.settings.external_url {
            return Ok(url.clone());
        }
        let host = exchange.head().header("host").unwrap_or_default();
        match std::str::from_utf8(host) {
            Ok(host) if !host.is_empty() => {
                let scheme = if exchange.is_encrypted() { "https" } else { "http" };
                Ok(format!("{scheme}://{host}"))
            }
            _ => Err(Error::BadRequest(
                "send the field Host: the URL of the link begins with it".to_owned(),
            )),
        }
    }
}

/// Returns the scope that a creator needs for a link.
fn scope_of(method: LinkMethod) -> Scope {
    match method {
        LinkMethod::Download | LinkMethod::Zip => Scope::FileRead,
        LinkMethod::Upload => Scope::FileCreate,
    }
}

/// Returns the time until which uploads that have begun before the end of a link can be completed.
fn uploads_end_ms(expires_at: i64) -> i64 {
    expires_at.saturating_add(TUS_UPLOAD_LIFETIME_MS)
}

fn not_allowed(allow: &str) -> Error {
    Error::MethodNotAllowed {
        allow: allow.to_owned(),
    }
}

/// Checks a request, and returns its link without the ID.
fn new_link(request: LinkRequest, principal: &Principal, now_ms: i64) -> Result<SignedLink, Error> {
    let refused = |detail: String| Err(Error::BadRequest(detail));
    let LinkRequest {
        method, max_bytes, ..
    } = request;
    let lifetime_s = request.expires_in.unwrap_or(LIFETIME_S);
    if !(1..=LINK_LIFETIME_MAX_S).contains(&lifetime_s) {
        return refused(format!("expiresIn: expected 1 to {LINK_LIFETIME_MAX_S} seconds"));
    }
    match (method, request.paths.len()) {
        (_, 1) | (LinkMethod::Zip, 2..) => {}
        (LinkMethod::Zip, _) => return refused("paths: expected files or directories".to_owned()),
        (LinkMethod::Download, _) => return refused("paths: expected one file".to_owned()),
        (LinkMethod::Upload, _) => return refused("paths: expected one directory".to_owned()),
    }
    let paths = request
        .paths
        .iter()
        .map(|path| Ok(path_of(principal, path)?.to_string()));
    let paths = paths.collect::<Result<Vec<_>, Error>>()?;
    let reference = request.reference.unwrap_or_default();
    if method != LinkMethod::Upload && (max_bytes.is_some() || !reference.is_empty()) {
        return refused("maxBytes and reference: only links with the method upload have them".to_owned());
    }
    if reference.len() > LINK_REFERENCE_MAX_BYTES {
        return refused(format!("reference: longer than {LINK_REFERENCE_MAX_BYTES} bytes"));
    }
    if request
        .file_name
        .as_deref()
        .is_some_and(|name| !is_file_name(name))
    {
        return refused("fileName: expected a name without directories".to_owned());
    }
    Ok(SignedLink {
        id: String::new(),
        association: principal.association,
        method,
        paths,
        creator: principal.access_key.clone(),
        account: principal.account,
        created_at: now_ms,
        expires_at: now_ms + lifetime_s * 1000,
        max_bytes,
        file_name: request.file_name,
        reference,
    })
}

fn is_file_name(name: &str) -> bool {
    TreePath::parse(name).is_ok_and(|path| path.name() == Some(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_have_no_directories() {
        for name in ["a.pdf", "é x", "..."] {
            assert!(is_file_name(name), "{name}");
        }
        for name in ["", "/", "/a", "a/", "a/b", ".", "..", "a\0"] {
            assert!(!is_file_name(name), "{name}");
        }
    }

    #[test]
    fn unknown_fields_and_methods_are_refused() {
        for body in [
            r#"{"method":"delete","paths":["/"]}"#,
            r#"{"method":"upload"}"#,
            r#"{"method":"upload","paths":["/"],"password":"x"}"#,
        ] {
            assert!(serde_json::from_str::<LinkRequest>(body).is_err(), "{body}");
        }
    }
}
