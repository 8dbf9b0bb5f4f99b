//! Serves the pages for browsers: web client, share page and console.
//!
//! It must not know users or files: the pages call the API as any client does.
//!
//! The pages are files in `assets/`, which need no build step. The program compresses each one at its first use.
//!
//! | folder | owner |
//! |---|---|
//! | `client` | web client, for users with a login |
//! | `share` | page of a share link, for visitors |
//! | `console` | console, for operators |
//! | `manage` | descriptions of resources, with their lists and forms, for web client and console |
//! | `shared` | more than one of them |
//!
//! The URL of a file is `/web/NAME`, without its folder. A script imports `./NAME` from its own folder, and
//! `/web/NAME` from `shared` or `manage`.
//!
//! No third-party code runs in the browser, and `cargo run` needs no other tools. Browsers revalidate the files,
//! because versioned names would need a build step. For the same reasons the chart of the traffic is plain HTML and
//! CSS. Each of its bars is a link, which keyboards and screen readers can use.

use std::borrow::Cow;
use std::sync::{LazyLock, OnceLock};

use aws_lc_rs::digest::{SHA256, digest};
use filegrid_base::error::Error;
use filegrid_http::conditional::{Validators, Verdict};
use filegrid_http::content_headers::media_type;
use filegrid_http::exchange::{Exchange, RequestHead, Response, ResponseHead};

/// Content security policy of the pages: only their own scripts and styles, and no other server.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' blob: data:; \
                      media-src 'self' blob:; connect-src 'self'; frame-src 'self' blob:; form-action 'self'; \
                      base-uri 'none'; frame-ancestors 'none'";
/// Compression level of DEFLATE. Higher ones take longer, and save less than one per cent.
const LEVEL: u8 = 9;

/// All files of `assets/`, as `build.rs` lists them.
static ASSETS: LazyLock<Vec<Asset>> = LazyLock::new(|| include!(concat!(env!("OUT_DIR"), "/assets.rs")));

/// File of a page.
struct Asset {
    name: &'static str,
    bytes: &'static [u8],
    media_type: String,
    /// First bytes of the SHA-256, in hexadecimal.
    version: String,
    /// Content in the format of gzip (RFC 1952).
    compressed: OnceLock<Vec<u8>>,
}

impl Asset {
    fn new(name: &'static str, bytes: &'static [u8]) -> Self {
        let hash = digest(&SHA256, bytes);
        let version = hash.as_ref().iter().take(8).map(|byte| format!("{byte:02x}"));
        Self {
            name,
            bytes,
            media_type: media_type(name, bytes),
            version: version.collect(),
            compressed: OnceLock::new(),
        }
    }

    fn find(name: &str) -> Option<&'static Self> {
        ASSETS.iter().find(|asset| asset.name == name)
    }

    fn compressed(&self) -> &[u8] {
        self.compressed.get_or_init(|| gzip(self.bytes))
    }
}

/// Returns true if a browser asks for a page. Other programs accept any type.
#[must_use]
pub fn accepts_page(head: &RequestHead) -> bool {
    let accept = head.header("accept").unwrap_or_default();
    accept.split(|byte| *byte == b',').any(|kind| {
        let kind = kind.split(|byte| *byte == b';').next().unwrap_or_default();
        kind.trim_ascii().eq_ignore_ascii_case(b"text/html")
    })
}

/// Replies to `GET /` with the start page of a listener.
///
/// # Errors
///
/// Those of the connection.
pub async fn send_start_page(exchange: &mut Exchange, name: &str) -> Result<(), Error> {
    let head = ResponseHead::new(200).field("Cache-Control", "no-cache");
    send(exchange, name, head).await
}

/// Replies with the page of a share link, whose URL is a secret. `status` is that of the link.
///
/// # Errors
///
/// Those of the connection.
pub async fn send_share_page(exchange: &mut Exchange, status: u16) -> Result<(), Error> {
    let head = ResponseHead::new(status)
        .field("Cache-Control", "no-store")
        .field("X-Robots-Tag", "noindex");
    send(exchange, "share.html", head).await
}

/// Replies with a file that a page needs.
///
/// # Errors
///
/// [`Error::NotFound`].
pub async fn send_file(exchange: &mut Exchange, name: &str) -> Result<(), Error> {
    // After an upgrade a page must not mix files of two versions, so browsers ask each time.
    let head = ResponseHead::new(200).field("Cache-Control", "no-cache");
    send(exchange, name, head).await
}

async fn send(exchange: &mut Exchange, name: &str, head: ResponseHead) -> Result<(), Error> {
    let asset = Asset::find(name).ok_or_else(|| Error::NotFound(format!("there is no file /web/{name}")))?;
    let is_compressed = accepts_gzip(exchange.head());
    let suffix = if is_compressed { "-gzip" } else { "" };
    let etag = format!("\"{}{suffix}\"", asset.version);
    let validators = Validators {
        etag: &etag,
        modified_s: None,
    };
    let verdict = validators.evaluate(exchange.head());
    let is_known = head.status() == 200 && matches!(verdict, Verdict::NotModified);
    let head = if is_known {
        ResponseHead::new(304).field("Cache-Control", "no-cache")
    } else {
        head.field("Content-Type", &asset.media_type)
    };
    let head = head
        .field("ETag", &etag)
        .field("Vary", "Accept, Accept-Encoding")
        .field("Cross-Origin-Resource-Policy", "same-origin")
        .field("X-Content-Type-Options", "nosniff");
    // Scripts and styles follow the policies of their page. Repeating these would be a tenth of its first load.
    let head = if name.ends_with(".js") || name.ends_with(".css") {
        head
    } else {
        head.field("Content-Security-Policy", POLICY)
            .field("Referrer-Policy", "no-referrer")
    };
    let (head, body) = match (is_known, is_compressed) {
        (true, _) => (head, &[][..]),
        (false, true) => (head.field("Content-Encoding", "gzip"), asset.compressed()),
        (false, false) => (head, asset.bytes),
    };
    let body = Cow::Borrowed(body);
    exchange.reply(Response { head, body }).await
}

/// Returns true if the client accepts gzip.
fn accepts_gzip(head: &RequestHead) -> bool {
    let accepted = head.headers("accept-encoding");
    let mut codings = accepted.flat_map(|field| field.split(|byte| *byte == b','));
    codings.any(|coding| {
        let mut parts = coding.split(|byte| *byte == b';').map(<[u8]>::trim_ascii);
        let is_gzip = parts
            .next()
            .is_some_and(|name| name.eq_ignore_ascii_case(b"gzip"));
        let is_refused = |part: &[u8]| matches!(part, b"q=0" | b"q=0.0" | b"q=0.00" | b"q=0.000");
        is_gzip && !parts.any(is_refused)
    })
}

/// Compresses bytes to the format of gzip.
fn gzip(bytes: &[u8]) -> Vec<u8> {
    // Method DEFLATE, no flags and no time, best compression, unknown system.
    let mut out = vec![0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 2, 255];
    out.extend(miniz_oxide::deflate::compress_to_vec(bytes, LEVEL));
    out.extend(crc32fast::hash(bytes).to_le_bytes());
    let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    out.extend(length.to_le_bytes());
    out
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use filegrid_http::exchange::parse_head;

    use super::*;

    fn head(fields: &str) -> RequestHead {
        let text = format!("GET / HTTP/1.1\r\nHost: a\r\n{fields}\r\n");
        parse_head(text.as_bytes()).unwrap().unwrap().0
    }

    /// Returns the folder and the name of each file in `assets/`.
    fn files() -> Vec<(String, String)> {
        let names = |path: String| {
            let entries = std::fs::read_dir(format!("{}/assets/{path}", env!("CARGO_MANIFEST_DIR"))).unwrap();
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap())
        };
        let in_folder = |folder: String| names(folder.clone()).map(move |name| (folder.clone(), name));
        names(String::new()).flat_map(in_folder).collect()
    }

    #[test]
    fn the_program_contains_each_file_under_a_name_of_its_own() {
        let known: BTreeSet<_> = ASSETS.iter().map(|asset| asset.name.to_owned()).collect();
        let mut names: Vec<_> = files().into_iter().map(|(_, name)| name).collect();
        names.sort();
        assert_eq!(Vec::from_iter(known), names);
    }

    #[test]
    fn scripts_import_only_their_own_and_shared_files() {
        let files = files();
        for (folder, name) in files.iter().filter(|(_, name)| name.ends_with(".js")) {
            let text = std::str::from_utf8(Asset::find(name).unwrap().bytes).unwrap();
            for (start, owners) in [("\"./", [folder.as_str(); 2]), ("\"/web/", ["shared", "manage"])] {
                for rest in text.split(start).skip(1) {
                    let imported = rest.split('"').next().unwrap();
                    let has = |owner: &&str| files.contains(&((*owner).to_owned(), imported.to_owned()));
                    let is_style = imported.ends_with(".css") && Asset::find(imported).is_some();
                    assert!(
                        is_style || owners.iter().any(has),
                        "{folder}/{name} imports {imported}"
                    );
                }
            }
        }
    }

    #[test]
    fn pages_have_no_script_or_style_that_the_policy_forbids() {
        for asset in ASSETS.iter().filter(|asset| asset.name.ends_with(".html")) {
            let text = std::str::from_utf8(asset.bytes).unwrap();
            for forbidden in [
                "<style",
                " style=",
                " onclick=",
                " onload=",
                "https://",
                "http://",
            ] {
                assert!(!text.contains(forbidden), "{}: {forbidden}", asset.name);
            }
            let scripts = text.matches("<script").count();
            assert_eq!(text.matches("src=\"/web/").count(), scripts, "{}", asset.name);
        }
    }

    #[test]
    fn compressed_files_have_their_contents() {
        for asset in ASSETS.iter() {
            let compressed = asset.compressed();
            let (front, end) = compressed.split_at(compressed.len() - 8);
            let bytes = miniz_oxide::inflate::decompress_to_vec(&front[10..]).unwrap();
            assert!(bytes == asset.bytes, "{}", asset.name);
            assert_eq!(end[..4], crc32fast::hash(asset.bytes).to_le_bytes());
        }
    }

    #[test]
    fn only_browsers_get_pages() {
        for (accept, expected) in [
            ("text/html,application/xhtml+xml;q=0.9,*/*;q=0.8", true),
            ("application/json, Text/HTML;q=0.5", true),
            ("*/*", false),
            ("text/plain", false),
        ] {
            assert_eq!(
                accepts_page(&head(&format!("Accept: {accept}\r\n"))),
                expected,
                "{accept}"
            );
        }
        assert!(!accepts_page(&head("")));
    }

    #[test]
    fn gzip_is_used_if_the_client_wants_it() {
        for (accept, expected) in [
            ("gzip, deflate, br", true),
            ("br;q=1, GZIP;q=0.5", true),
            ("gzip;q=0", false),
            ("br", false),
        ] {
            let head = head(&format!("Accept-Encoding: {accept}\r\n"));
            assert_eq!(accepts_gzip(&head), expected, "{accept}");
        }
    }
}
