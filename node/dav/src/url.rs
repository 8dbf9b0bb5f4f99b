//! Paths in URLs of clients, and in those that responses contain.

use filegrid_base::error::Error;
use filegrid_tree::TreePath;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// Path of the service.
pub(super) const PREFIX: &str = "/dav";

/// Characters that are encoded. Some clients compare URLs as text, so all but the unreserved ones are.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b'/');

/// Returns true if the path of a request belongs to the service.
#[must_use]
pub fn is_dav_path(path: &str) -> bool {
    let below = path.strip_prefix(PREFIX);
    below.is_some_and(|below| below.is_empty() || below.starts_with('/'))
}

/// Returns the path of an entry, from the root of the user, in the path of a URL.
///
/// # Errors
///
/// [`Error::NotFound`] if the URL does not belong to the service, [`Error::BadRequest`] for an invalid path.
pub(super) fn parse_path(path: &str) -> Result<TreePath, Error> {
    let decoded = percent_decode_str(path).decode_utf8();
    let decoded =
        decoded.map_err(|_| Error::BadRequest("the path is not UTF-8 after percent-decoding".to_owned()))?;
    if !is_dav_path(&decoded) {
        return Err(Error::NotFound(format!("there is no {decoded} in {PREFIX}/")));
    }
    let below = decoded.get(PREFIX.len()..).unwrap_or_default();
    TreePath::parse(below).map_err(|error| Error::BadRequest(error.to_string()))
}

/// Returns the path of an entry for a URL in a header field, such as `Destination`.
///
/// Only its path counts: behind a proxy, clients use another scheme and host than the node.
///
/// # Errors
///
/// As for [`parse_path`].
pub(super) fn parse_url(url: &str) -> Result<TreePath, Error> {
    let path = match url.split_once("://").filter(|_| !url.starts_with('/')) {
        Some((_, rest)) => rest.find('/').and_then(|at| rest.get(at..)).unwrap_or("/"),
        None => url,
    };
    parse_path(path.split(['?', '#']).next().unwrap_or_default())
}

/// Returns the path of a URL for an entry, whose path from the root of the user is `path`.
///
/// The URL of a directory ends with a slash.
#[must_use]
pub(super) fn href(path: &str, is_dir: bool) -> String {
    let path = path.trim_end_matches('/');
    let slash = if is_dir { "/" } else { "" };
    format!("{PREFIX}{}{slash}", utf8_percent_encode(path, ENCODED))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_the_path_of_a_url_counts() {
        let path = |url| parse_url(url).map(|path| path.to_string()).ok();
        for (url, expected) in [
            ("/dav/a%20b", Some("/a b")),
            ("https://files.example.com/dav/%E2%82%AC/", Some("/€")),
            ("http://[::1]:8080/dav", Some("/")),
            ("/d%61v/a//b", Some("/a/b")),
            ("/dav/a://b", Some("/a:/b")),
            ("/davx/a", None),
            ("http://host", None),
            ("/api/upload", None),
            ("/dav/a/%2e%2e/b", None),
            ("/dav/%ff", None),
        ] {
            assert_eq!(path(url).as_deref(), expected, "{url}");
        }
    }

    #[test]
    fn urls_of_directories_end_with_a_slash() {
        assert_eq!(href("/", true), "/dav/");
        assert_eq!(href("/a b/ü&", true), "/dav/a%20b/%C3%BC%26/");
        assert_eq!(href("/a", false), "/dav/a");
    }

    proptest! {
        #[test]
        fn urls_lead_back_to_their_entries(text in "/[^/\0]{1,40}") {
            if let Ok(path) = TreePath::parse(&text) {
                prop_assert_eq!(parse_url(&href(&path.to_string(), false)).unwrap(), path);
            }
        }
    }
}
