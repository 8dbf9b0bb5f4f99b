//! URLs that contain a secret: those of signed links, share links and resumable uploads.
//!
//! Whoever has such a URL needs no token. So pages of all origins may use it, and neither logs nor caches nor the
//! `Referer` of other requests may contain it.

use filegrid_auth::{LINK_PATH, SHARE_PATH};
use filegrid_base::error::Error;
use filegrid_http::exchange::{RequestHead, ResponseHead};

use crate::upload::tus::is_tus;

/// Beginnings of the paths, in front of the secret.
const PREFIXES: [&str; 3] = [LINK_PATH, SHARE_PATH, "/api/uploads/"];

/// Returns the part of a path in front of its secret; `None` if it has none.
fn prefix_of(path: &str) -> Option<&'static str> {
    let has_secret = |prefix: &&str| path.len() > prefix.len() && path.starts_with(*prefix);
    PREFIXES.into_iter().find(has_secret)
}

/// Returns true if the URL of a request contains a secret.
pub(crate) fn is_secret_url(head: &RequestHead) -> bool {
    prefix_of(head.path()).is_some()
}

/// Returns the path of a request as errors and logs may show it.
pub(crate) fn shown_path(head: &RequestHead) -> String {
    match prefix_of(head.path()) {
        Some(prefix) => format!("{prefix}…"),
        None => head.path().to_owned(),
    }
}

/// Adds the fields that protect a secret in the URL of a request, or in that of a new upload.
pub(crate) fn with_secrecy_fields(request: &RequestHead, head: ResponseHead) -> ResponseHead {
    if !is_secret_url(request) && !is_tus(request) {
        return head;
    }
    head.field("Cache-Control", "no-store")
        .field("Referrer-Policy", "no-referrer")
        .field("Cross-Origin-Resource-Policy", "cross-origin")
}

/// Replaces the error for the token of a URL's creator by that of `missing`.
///
/// The client has only the URL.
pub(crate) fn without_token(error: Error, missing: fn() -> Error) -> Error {
    match error {
        Error::InvalidToken(_) => missing(),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use filegrid_http::exchange::parse_head;

    use super::*;

    #[test]
    fn secrets_are_not_shown() {
        for (path, shown) in [
            ("/l/v1.abc", "/l/…"),
            ("/l/v1.abc/x", "/l/…"),
            ("/s/abc/files", "/s/…"),
            ("/api/uploads/v1.abc", "/api/uploads/…"),
            ("/api/uploads/", "/api/uploads/"),
            ("/api/links/v1.abc", "/api/links/v1.abc"),
            ("/l", "/l"),
        ] {
            let text = format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n");
            let (head, _) = parse_head(text.as_bytes()).unwrap().unwrap();
            assert_eq!(shown_path(&head), shown);
            assert_eq!(is_secret_url(&head), shown.ends_with('…'), "{path}");
        }
    }
}
