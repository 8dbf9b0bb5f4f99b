//! CORS: fields and preflight responses for pages of other origins (WHATWG Fetch).

use filegrid_base::error::Error;
use filegrid_dav::{DAV_METHODS, is_dav_path};
use filegrid_http::exchange::{Caller, Exchange, ResponseHead};

use super::empty;
use super::secret_urls::is_secret_url;
use crate::Api;

impl Api {
    /// Returns the origin of a request if its pages may read the response.
    ///
    /// The configuration allows origins for all associations, and each association allows its own. Preflights have no
    /// token, so they allow the origins of all associations. So do logins, and responses to an invalid token. URLs with
    /// a secret work from any origin.
    fn origin(&self, exchange: &Exchange) -> Option<String> {
        let origin = std::str::from_utf8(exchange.head().header("origin")?).ok()?;
        if is_secret_url(exchange.head()) {
            return Some(origin.to_owned());
        }
        let configured = &self.settings.cors_origins;
        let is_configured = configured.iter().any(|known| known == "*" || known == origin);
        let is_of_association = || {
            let registry = self.registrar.current();
            let Caller::User(principal) = exchange.caller() else {
                return registry.has_cors_origin(origin);
            };
            let state = registry.association_state(principal.association);
            let allowed = state.map(|state| &state.association().cors_origins);
            allowed.is_some_and(|allowed| allowed.iter().any(|known| known == origin))
        };
        (is_configured || is_of_association()).then(|| origin.to_owned())
    }

    /// Adds the fields without which a page of another origin cannot read the response.
    pub(crate) fn with_cors(&self, exchange: &Exchange, head: ResponseHead) -> ResponseHead {
        let has_origins = || {
            let is_configured = !self.settings.cors_origins.is_empty();
            is_configured || self.registrar.current().has_cors_origins()
        };
        if !is_secret_url(exchange.head()) && !has_origins() {
            return head;
        }
        let head = head.field("Vary", "Origin");
        match self.origin(exchange) {
            Some(origin) => head.field("Access-Control-Allow-Origin", &origin).field(
                "Access-Control-Expose-Headers",
                "Accept-Ranges, Content-Disposition, Content-Range, DAV, ETag, Filegrid-Cursor, Filegrid-Event, \
                 Filegrid-Lag-Ms, Idempotent-Replayed, Location, Lock-Token, Repr-Digest, Request-Id, Retry-After, \
                 Tus-Checksum-Algorithm, Tus-Extension, Tus-Max-Size, Tus-Resumable, Tus-Version, Upload-Concat, \
                 Upload-Defer-Length, Upload-Expires, Upload-Length, Upload-Metadata, Upload-Offset",
            ),
            None => head,
        }
    }

    /// Replies to `OPTIONS`.
    pub(crate) async fn preflight(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let mut head = self.head(exchange, 204);
        let (methods, allow) = if is_dav_path(exchange.head().path()) {
            (DAV_METHODS, DAV_METHODS)
        } else {
            (
                "GET, HEAD, POST, PUT, PATCH, DELETE",
                "GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS",
            )
        };
        if self.origin(exchange).is_some() {
            head = head
                .field("Access-Control-Allow-Methods", methods)
                .field("Access-Control-Allow-Headers", &requested_headers(exchange))
                .field("Access-Control-Max-Age", "600");
        }
        let head = head.field("Allow", allow);
        exchange.reply(empty(head)).await
    }
}

/// Returns the headers that a page wants to send, all of which are allowed.
///
/// Upload libraries add headers of their own. The check of the origin protects the API.
fn requested_headers(exchange: &Exchange) -> String {
    let requested = exchange.head().header("access-control-request-headers");
    let requested = requested.and_then(|names| std::str::from_utf8(names).ok());
    requested.unwrap_or("Authorization, *").to_owned()
}
