//! URLs that contain a secret: those of signed links, share links and resumable uploads.
//!
//! Whoever has such a URL needs no token. So pages of all origins may use it, and neither caches nor the `Referer`
//! of other requests may contain it. The formatters of the logs hide it.

use filegrid_auth::{LINK_PATH, SHARE_PATH};
use filegrid_base::error::Error;
use filegrid_http::exchange::{RequestHead, ResponseHead};

use crate::upload::tus::is_tus;

/// Beginnings of the paths, in front of the secret.
const PREFIXES: [&str; 3] = [LINK_PATH, SHARE_PATH, "/api/uploads/"];

/// Returns true if the URL of a request contains a secret.
pub(crate) fn is_secret_url(head: &RequestHead) -> bool {
    let mut secrets = PREFIXES
        .iter()
        .filter_map(|prefix| head.path().strip_prefix(prefix));
    secrets.any(|secret| !secret.is_empty())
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
    fn only_paths_below_the_prefixes_are_secret() {
        for (path, is_secret) in [
            ("/l/v1.abc", true),
            ("/l/v1.abc/x", true),
            ("/s/abc/files", true),
            ("/api/uploads/v1.abc", true),
            ("/api/uploads/", false),
            ("/api/links/v1.abc", false),
            ("/l", false),
        ] {
            let text = format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n");
            let (head, _) = parse_head(text.as_bytes()).unwrap().unwrap();
            assert_eq!(is_secret_url(&head), is_secret, "{path}");
        }
    }
}
