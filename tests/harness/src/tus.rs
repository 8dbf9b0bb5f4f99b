//! Client for tus that sends exactly what a test wants.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::{Connection, Response, Server, request};

/// Path of the route that creates uploads.
pub const ROUTE: &str = "/api/uploads";
/// Header field with the version of the protocol.
pub const VERSION: (&str, &str) = ("Tus-Resumable", "1.0.0");
/// Header field of a request that appends bytes.
pub const BYTES: (&str, &str) = ("Content-Type", "application/offset+octet-stream");

/// Returns a pair for `Upload-Metadata`.
pub fn pair(key: &str, value: &str) -> String {
    format!("{key} {}", STANDARD.encode(value))
}

/// Sends a request with the version of the protocol. Only those that create uploads have a token.
pub fn send(server: &Server, method: &str, url: &str, fields: &[(&str, &str)], body: &[u8]) -> Response {
    let secret = url.strip_prefix("/api/uploads/").unwrap_or_default();
    let is_upload = !secret.is_empty() && !secret.starts_with('?');
    let token = if is_upload { "" } else { &server.token };
    let fields = [&[VERSION][..], fields].concat();
    server.request(token, method, url, &fields, body)
}

/// Returns the path in the URL of a response that has created an upload.
#[track_caller]
pub fn url_of(created: &Response) -> String {
    assert_eq!(created.status, 201, "{}", created.text());
    path_of(created.field("location").unwrap())
}

/// Returns the path in the URL of an upload.
#[track_caller]
pub fn path_of(url: &str) -> String {
    url[url.find("/api/uploads/").unwrap()..].to_owned()
}

/// Creates an upload of `length` bytes, and returns its URL.
#[track_caller]
pub fn create(server: &Server, name: &str, length: usize) -> String {
    let (length, name) = (length.to_string(), pair("filename", name));
    let fields = [
        ("Upload-Length", length.as_str()),
        ("Upload-Metadata", name.as_str()),
    ];
    url_of(&send(server, "POST", ROUTE, &fields, b""))
}

/// Appends bytes at an offset.
pub fn append(server: &Server, url: &str, offset: usize, bytes: &[u8]) -> Response {
    let offset = offset.to_string();
    let fields = [BYTES, ("Upload-Offset", offset.as_str())];
    send(server, "PATCH", url, &fields, bytes)
}

/// Begins to append bytes at an offset, and then sends nothing after the first `sent` of them.
#[track_caller]
pub fn hang(server: &Server, url: &str, offset: usize, bytes: &[u8], sent: usize) -> Connection {
    let offset = offset.to_string();
    let fields = [
        VERSION,
        BYTES,
        ("Upload-Offset", offset.as_str()),
        ("Expect", "100-continue"),
    ];
    let whole = request("", "PATCH", url, &fields, bytes);
    let mut connection = server.connect();
    connection.begin(&whole[..whole.len() - bytes.len()]);
    connection.send(&bytes[..sent]);
    connection
}

/// Returns the number of stored bytes.
#[track_caller]
pub fn offset(server: &Server, url: &str) -> usize {
    let head = send(server, "HEAD", url, &[], b"");
    assert_eq!(head.status, 200);
    offset_of(&head)
}

/// Returns the offset in a response.
#[track_caller]
pub fn offset_of(response: &Response) -> usize {
    let offset = response.field("upload-offset");
    let offset = offset.unwrap_or_else(|| panic!("{response:?} has no offset"));
    offset.parse().unwrap()
}
