//! Signed links: `/api/links` creates and revokes them, and `/l/…` is their URL.
//!
//! A request to the URL has the rights that the creator of the link has at that moment, limited to the paths of the
//! link. So a link ends when its creator loses them.

mod upload;

use std::rc::Rc;

use filegrid_auth::{LinkId, LinkMethod, Principal, Scope, Scopes, SignedLink, missing_link};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_files::{Right, UserFiles, link_scope};
use filegrid_http::exchange::{Caller, Exchange};
use filegrid_http::relay;
use filegrid_tree::{Protocol, TreePath};
use serde::{Deserialize, Serialize};

use crate::Api;
use crate::download::download_request;
use crate::limits::{LINK_LIFETIME_MAX_S, LINK_REFERENCE_MAX_BYTES};
use crate::request::body;
use crate::response::secret_urls::without_token;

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
        let files = exchange.files()?;
        files.require(link_scope(request.method))?;
        let mut link = new_link(request, &files, &principal.access_key, clock::now_ms())?;
        for path in link.paths.iter().map(|path| TreePath::from_walk(path)) {
            match link.method {
                LinkMethod::Upload => files.require_right(Right::Upload, &path)?,
                // A directory may have the right in a folder below it.
                LinkMethod::Zip if principal.may_delegate(&path, Scopes::of(&[Scope::FileRead])) => {}
                LinkMethod::Download | LinkMethod::Zip => files.require_right(Right::Download, &path)?,
            }
        }
        exchange.log().path = link.paths.first().cloned().unwrap_or_default();
        exchange.log().more = link.paths.len().saturating_sub(1);
        let id = LinkId {
            root: files.root().clone(),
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
    pub(super) async fn revoke_link(&self, exchange: &mut Exchange, files: UserFiles) -> Result<(), Error> {
        files.revoke_link(&self.secrets, exchange.parameter(0)).await?;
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
        if let Some(node) = relay::remote_home(self.registrar.registry(), exchange, association).await? {
            return self.relay(exchange, node).await;
        }
        let paths: Vec<_> = link.paths.iter().map(|path| TreePath::from_walk(path)).collect();
        exchange.log().set_paths(&paths);
        let grant = self.gate.link_grant(&link)?;
        if let Some(creator) = grant.creator() {
            exchange.log().caller = Caller::User(Rc::new(creator.clone()));
        }
        let entered = exchange.enter(&self.gate, grant, Protocol::Api).await;
        let files = entered.map_err(|error| without_token(error, missing_link))?;
        let (is_read, name) = (
            matches!(exchange.head().method(), "GET" | "HEAD"),
            link.file_name.as_deref(),
        );
        match link.method {
            LinkMethod::Download if is_read => {
                let path = paths.first().ok_or_else(missing_link)?;
                self.send_file(exchange, path, name.or_else(|| path.name()).unwrap_or_default())
                    .await
            }
            LinkMethod::Zip if is_read => {
                let archive = files
                    .link_archive(&paths, download_request(exchange.head()))
                    .await?;
                self.send_prepared(exchange, &archive.into(), name.or(Some("files.zip")))
                    .await
            }
            LinkMethod::Upload if !is_read => self.upload_by_link(exchange, name).await,
            LinkMethod::Download | LinkMethod::Zip => Err(not_allowed("GET, HEAD")),
            LinkMethod::Upload => Err(not_allowed("PUT, POST")),
        }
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

fn not_allowed(allow: &str) -> Error {
    Error::MethodNotAllowed {
        allow: allow.to_owned(),
    }
}

/// Checks a request, and returns its link without the ID.
fn new_link(
    request: LinkRequest,
    files: &UserFiles,
    creator: &str,
    now_ms: i64,
) -> Result<SignedLink, Error> {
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
        .map(|path| Ok(files.parse_path(path)?.to_string()));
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
        association: files.association(),
        method,
        paths,
        creator: creator.to_owned(),
        account: files.account(),
        created_at: now_ms,
        expires_at: now_ms + lifetime_s * 1000,
        max_bytes,
        file_name: request.file_name,
        reference,
        is_requested: true,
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
