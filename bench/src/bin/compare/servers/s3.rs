//! Access to object stores: a bucket, and Signature Version 4 without a hash of the content.

use std::fmt::Write as _;
use std::net::SocketAddr;

use aws_lc_rs::{digest, hmac};
use loadtest::clock;
use loadtest::run_config::{Access, Directories, HttpAccess, Store};
use loadtest::tls::Trust;

use super::process::Process;
use super::{Endpoint, FILES, Service};
use crate::http::{Request, send_request};

/// ID of the key.
pub(super) const KEY_ID: &str = "GK0123456789abcdef01234567";
/// Secret of the key.
pub(super) const SECRET: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
/// Region of the signatures.
const REGION: &str = "us-east-1";
/// Path of the bucket.
const BUCKET: &str = "/bench";

/// Creates the bucket as soon as the server is ready, and returns its endpoint.
pub(super) fn create_bucket(process: &mut Process, address: SocketAddr) -> Result<Endpoint, String> {
    let access = Access::Http(HttpAccess {
        store: Store::Put,
        directories: Directories::Implied,
        headers: String::new(),
        signer: Some(sign),
        archive: None,
        trust: Trust::Anybody,
    });
    let door = Endpoint {
        base: BUCKET.to_owned(),
        ..Endpoint::new(Service::Http, &format!("http://{address}"), access, FILES)?
    };
    process.wait_for("bucket", || {
        let request = Request {
            method: "PUT",
            route: BUCKET,
            fields: &sign("PUT", &door.target.authority, BUCKET),
            body: &[],
        };
        let head = send_request(&door, &request, &mut |_| {}).ok()?;
        (head.status == 200).then_some(())
    })?;
    Ok(door)
}

/// Returns the header fields that sign a request. The path has no query and needs no escaping.
fn sign(method: &str, host: &str, path: &str) -> String {
    const SIGNED: &str = "host;x-amz-content-sha256;x-amz-date";
    let now = jiff::Timestamp::from_second(clock::unix_seconds().cast_signed()).unwrap_or_default();
    let time = now.strftime("%Y%m%dT%H%M%SZ").to_string();
    let scope = format!("{}/{REGION}/s3/aws4_request", now.strftime("%Y%m%d"));
    let request = format!(
        "{method}\n{path}\n\nhost:{host}\nx-amz-content-sha256:UNSIGNED-PAYLOAD\nx-amz-date:{time}\n\n\
         {SIGNED}\nUNSIGNED-PAYLOAD"
    );
    let hash = hex(digest::digest(&digest::SHA256, request.as_bytes()).as_ref());
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{hash}");
    // The parts of the scope derive the key, which then signs the text.
    let parts = scope.split('/').chain([text.as_str()]);
    let signature = parts.fold(format!("AWS4{SECRET}").into_bytes(), |key, part| {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
        hmac::sign(&key, part.as_bytes()).as_ref().to_vec()
    });
    format!(
        "x-amz-content-sha256: UNSIGNED-PAYLOAD\r\nx-amz-date: {time}\r\n\
         Authorization: AWS4-HMAC-SHA256 Credential={KEY_ID}/{scope}, SignedHeaders={SIGNED}, Signature={}\r\n",
        hex(&signature)
    )
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}
