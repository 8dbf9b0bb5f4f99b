//! `GET /openapi.json` describes the API to programs, and `GET /docs` to people.
//!
//! `openapi.json` and `operator.json`, for the listener of operators, are written by hand, and `documents` completes
//! them. Tests compare the documents with the tables of routes, and the black-box tests validate each response against
//! them. The page shows the document of its listener, which `docs.js` requests and formats.

mod documents;
mod ordered_json;
mod resources;

use std::borrow::Cow;
use std::sync::LazyLock;

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use filegrid_base::error::Error;
use filegrid_http::exchange::{Exchange, Response, ResponseHead};
use serde::de::DeserializeOwned;

use crate::{Admin, Api};

pub use self::documents::{client_document, operator_document};

/// The page has the colours and controls of the web client.
const STYLE: &str = concat!(
    include_str!("../../../web/assets/shared/base.css"),
    include_str!("docs.css")
);
const SCRIPT: &str = concat!(include_str!("docs_try.js"), include_str!("docs.js"));
static PAGE: LazyLock<String> = LazyLock::new(|| {
    include_str!("docs.html")
        .replace("<style></style>", &format!("<style>{STYLE}</style>"))
        .replace("<script></script>", &format!("<script>{SCRIPT}</script>"))
});
/// Content security policy of the page. It allows only this style and script, and no uploaded file.
static POLICY: LazyLock<String> = LazyLock::new(|| {
    let hash = |text: &str| STANDARD.encode(digest(&SHA256, text.as_bytes()));
    format!(
        "default-src 'none'; connect-src 'self'; style-src 'sha256-{}'; script-src 'sha256-{}'; base-uri 'none'; \
         img-src 'self'; form-action 'none'; frame-ancestors 'none'",
        hash(STYLE),
        hash(SCRIPT)
    )
});

/// Parses a file of this folder.
fn parse<T: DeserializeOwned>(name: &str, text: &str) -> Result<T, String> {
    serde_json::from_str(text).map_err(|error| format!("cannot parse {name}: {error}"))
}

/// Returns the response with a document.
fn document_response(head: ResponseHead, document: Vec<u8>) -> Response {
    Response {
        head: head
            .field("Content-Type", "application/json")
            .field("Cache-Control", "no-cache"),
        body: Cow::Owned(document),
    }
}

/// Returns the response with the page.
fn page_response(head: ResponseHead) -> Response {
    Response {
        head: head
            .field("Content-Type", "text/html; charset=utf-8")
            .field("Cache-Control", "no-cache")
            .field("Content-Security-Policy", &POLICY)
            .field("Referrer-Policy", "no-referrer")
            .field("X-Content-Type-Options", "nosniff"),
        body: Cow::Borrowed(PAGE.as_bytes()),
    }
}

impl Api {
    pub(super) async fn openapi(&self, exchange: &mut Exchange) -> Result<(), Error> {
        // Clients of HTTP/1.0 may send no Host. The URL is then relative to that of the document.
        let url = self.base_url(exchange).unwrap_or_else(|_| "/".to_owned());
        let response = document_response(self.head(exchange, 200), client_document(&url)?);
        exchange.reply(response).await
    }

    pub(super) async fn docs(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let response = page_response(self.head(exchange, 200));
        exchange.reply(response).await
    }
}

impl Admin {
    pub(super) async fn openapi(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let response = document_response(ResponseHead::new(200), operator_document()?);
        exchange.reply(response).await
    }

    pub(super) async fn docs(&self, exchange: &mut Exchange) -> Result<(), Error> {
        exchange.reply(page_response(ResponseHead::new(200))).await
    }
}

#[cfg(test)]
mod tests;
