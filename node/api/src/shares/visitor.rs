//! `/s/…`: requests of visitors to a share link.
//!
//! Browsers get a page, which uses the other routes. Programs get the files at once.

use filegrid_auth::SHARE_PATH;
use filegrid_base::error::Error;
use filegrid_files::{ShareFacts, UserFiles, missing_entry};
use filegrid_http::exchange::{Exchange, RequestHead, ResponseHead};
use filegrid_http::problem;
use filegrid_tree::{Command, RowRef};
use serde::{Deserialize, Serialize};

use crate::limits::LOGIN_BODY_MAX_BYTES;
use crate::list::entries::{EntriesRequest, EntryJson, PageJson};
use crate::request::{body, query};
use crate::resources::BrandSettings;
use crate::response::empty;
use crate::{Api, parse_path};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DirectoryRequest {
    path: String,
}

/// Facts that the page needs.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct FactsJson {
    /// True if the visitor has to send the password first. There is only the brand then.
    needs_password: bool,
    brand: BrandSettings,
    #[serde(flatten)]
    facts: Option<ShareFacts>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PasswordRequest {
    password: String,
}

impl Api {
    /// Serves a request to the URL of a share link.
    pub(crate) async fn serve_share(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let is_read = matches!(exchange.head().method(), "GET" | "HEAD");
        if is_read && filegrid_web::accepts_page(exchange.head()) {
            let checked = self
                .find_share(exchange)
                .and_then(|share| self.gate.check_share(&share));
            let status = checked.map_or_else(|error| problem::status(&error), |()| Some(200));
            return filegrid_web::send_share_page(exchange, status.unwrap_or(500)).await;
        }
        let operation = if is_read { "download" } else { "upload" };
        let Some(files) = self.open_share(exchange, operation).await? else {
            return Ok(());
        };
        let served = if is_read {
            self.send_shared(exchange, &files, &[]).await
        } else {
            self.upload_by_share(exchange, &files, false).await
        };
        served.map_err(without_paths)
    }

    /// Returns the facts that the page needs, also to visitors who have not sent the password.
    pub(crate) async fn describe_to_visitor(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let opened = self.open_locked_share(exchange, "share").await?;
        let Some((files, resource)) = opened else {
            return Ok(());
        };
        let facts = match self.check_visitor(exchange, &resource).await {
            Ok(()) => Some(files.visitor()?.facts()?),
            Err(Error::Unauthorized(_)) => None,
            Err(error) => return Err(error),
        };
        let needs_password = facts.is_none();
        self.json_of(
            exchange,
            &FactsJson {
                needs_password,
                brand: BrandSettings::of(&self.registrar.current(), resource.association),
                facts,
            },
        )
        .await
    }

    /// Checks the password that a visitor has entered on the page, and remembers it in a cookie.
    pub(crate) async fn unlock_share(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let Some((_, resource)) = self.open_locked_share(exchange, "login").await? else {
            return Ok(());
        };
        let request: PasswordRequest = body::read_up_to(exchange, LOGIN_BODY_MAX_BYTES).await?;
        if let Some(hash) = self.password_hash_of(&resource)? {
            self.check_share_password(exchange, resource.id, request.password, hash.clone())
                .await?;
            self.set_share_cookie(exchange, resource.id, &hash)?;
        }
        self.no_content(exchange).await
    }

    /// Lists the shared files, or those of a directory below.
    pub(crate) async fn list_shared(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let Some(files) = self.open_share(exchange, "list").await? else {
            return Ok(());
        };
        let path = query::last(exchange.head(), "path")?.unwrap_or_default();
        let request = EntriesRequest::of_query(exchange.head())?;
        let page = match files.visitor()?.listed(&parse_path(&path)?)? {
            Some(path) => {
                exchange.log().set_paths([&path]);
                let page = self.read_page(&files, &path, request);
                page.await.map_err(without_paths)?
            }
            None => self.shared_entries(&files)?,
        };
        self.json_of(exchange, &page).await
    }

    /// Returns the entries that a link shares one by one.
    fn shared_entries(&self, files: &UserFiles) -> Result<PageJson, Error> {
        let (visitor, mut items) = (files.visitor()?, Vec::new());
        for path in visitor.paths() {
            match files.row(path) {
                Ok(Some(row)) => {
                    let name = visitor.name_of(path);
                    items.push(EntryJson::new(name, &RowRef::new(&row.encode())?));
                }
                // The entry does not exist yet.
                Ok(None) | Err(Error::NotFound(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(PageJson {
            total: items.len() as u64,
            items,
            cursor: None,
        })
    }

    /// Sends shared files: all of them, or those with the paths in the query.
    pub(crate) async fn download_shared(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let opened = self.open_share(exchange, "download").await;
        if matches!(opened, Err(Error::Unauthorized(_))) && filegrid_web::accepts_page(exchange.head()) {
            // The cookie of the page has expired, and the page asks for the password again.
            let head = self
                .head(exchange, 307)
                .field("Location", &format!("{SHARE_PATH}{}", exchange.parameter(0)));
            return exchange.reply(empty(head)).await;
        }
        let Some(files) = opened? else {
            return Ok(());
        };
        let texts = query::values(exchange.head(), "path")?;
        let named: Result<Vec<_>, _> = texts.iter().map(|text| parse_path(text)).collect();
        self.send_shared(exchange, &files, &named?)
            .await
            .map_err(without_paths)
    }

    /// Creates an empty directory, as one of a folder that a visitor uploads.
    pub(crate) async fn make_shared_dir(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let Some(files) = self.open_share(exchange, "mkdir").await? else {
            return Ok(());
        };
        files.visitor()?.upload_directory()?;
        let request: DirectoryRequest = body::read(exchange).await?;
        let path = files.parse_path(&request.path)?;
        exchange.log().set_paths([&path]);
        let command = Command::MakeDir {
            path,
            parents: true,
            existing_ok: true,
        };
        match files.change(command).await {
            // As for uploads, the visitor does not learn that a name is taken.
            Ok(_) | Err(Error::Conflict(_)) => self.no_content(exchange).await,
            Err(error) => Err(without_paths(error)),
        }
    }

    /// Stores the body of a `PUT` under a name.
    pub(crate) async fn put_shared(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let Some(files) = self.open_share(exchange, "upload").await? else {
            return Ok(());
        };
        let uploaded = self.upload_by_share(exchange, &files, true);
        uploaded.await.map_err(without_paths)
    }
}

/// Removes the paths from an error: they begin above those that the visitor sees.
fn without_paths(error: Error) -> Error {
    match error.plain() {
        Error::NotFound(_) => missing_entry(),
        Error::Conflict(_) => Error::Conflict("the link does not allow this at the moment".to_owned()),
        _ => error,
    }
}

/// Asks programs for the password of a share link.
///
/// Browsers would ask for a name too, so they get no challenge: the page has a field for the password.
pub(crate) fn with_password_challenge(request: &RequestHead, head: ResponseHead) -> ResponseHead {
    let accept = request.header("accept").unwrap_or_default();
    let is_browser = filegrid_web::accepts_page(request) || accept.starts_with(b"application/json");
    if head.status() != 401 || !request.path().starts_with(SHARE_PATH) || is_browser {
        return head;
    }
    // Some clients read only the first challenge.
    ResponseHead::new(401)
        .field(
            "WWW-Authenticate",
            "Basic realm=\"share link\", charset=\"UTF-8\"",
        )
        .field("Content-Type", "application/problem+json")
}
