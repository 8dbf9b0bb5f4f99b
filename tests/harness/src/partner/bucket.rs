//! Requests of a partner to its own bucket at MinIO.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::HttpRequestBody;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::programs::{PASSWORD, USER};

/// Name of the bucket.
pub(super) const BUCKET: &str = "files";

/// Bucket at a port. It keeps versions, so that a second delivery cannot hide the first.
#[derive(Clone, Copy)]
pub(super) struct Bucket(pub(super) u16);

fn encode(key: &str) -> String {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'/')
        .remove(b'.')
        .remove(b'-')
        .remove(b'_')
        .remove(b'~');
    utf8_percent_encode(key, ENCODED).to_string()
}

impl Bucket {
    /// Creates the bucket. Returns false while the server starts.
    pub(super) fn create(self) -> bool {
        // An earlier call may have created it.
        self.send("PUT", "", b"");
        let versions = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        self.names("in").is_some() && self.send("PUT", "?versioning=", versions).is_some()
    }

    pub(super) fn put(self, key: &str, bytes: &[u8]) -> bool {
        self.send("PUT", &format!("/{}", encode(key)), bytes).is_some()
    }

    /// Returns the first names in a directory. They must need no escaping in XML.
    pub(super) fn names(self, directory: &str) -> Option<Vec<String>> {
        let (_, xml) = self.send("GET", &format!("?list-type=2&prefix={directory}%2F"), b"")?;
        let (xml, start) = (String::from_utf8(xml).unwrap(), format!("<Key>{directory}/"));
        let keys = xml
            .split(&start)
            .skip(1)
            .map(|rest| Some(rest.split_once('<')?.0.to_owned()));
        keys.collect::<Option<_>>()
            .filter(|_| xml.contains("</ListBucketResult>"))
    }

    /// Reads the newest version of an object, and tries to delete exactly that.
    pub(super) fn take(self, key: &str) -> Option<(String, Vec<u8>)> {
        let path = format!("/{}", encode(key));
        let (head, bytes) = self.send("GET", &path, b"")?;
        let field = |name: &str| head.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        if field("content-length: ") != bytes.len().to_string() {
            return None;
        }
        let version = field("x-amz-version-id: ");
        self.send("DELETE", &format!("{path}?versionId={version}"), b"");
        Some((version.to_owned(), bytes))
    }

    /// Returns the head in lower case and the body of a successful response.
    fn send(self, method: &str, target: &str, body: &[u8]) -> Option<(String, Vec<u8>)> {
        let key = AwsCredential {
            key_id: USER.to_owned(),
            secret_key: PASSWORD.to_owned(),
            token: None,
        };
        let url = format!("http://127.0.0.1:{}/{BUCKET}{target}", self.0);
        let request = hyper::Request::builder().method(method).uri(url);
        let mut request = request.body(HttpRequestBody::from(body.to_vec())).unwrap();
        AwsAuthorizer::new(&key, "s3", "us-east-1")
            .try_authorize(&mut request, None)
            .unwrap();
        // A response of HTTP/1.0 has no chunks.
        let mut head = format!(
            "{method} /{BUCKET}{target} HTTP/1.0\r\nContent-Length: {}\r\n",
            body.len()
        );
        head += &format!("Host: 127.0.0.1:{}\r\n", self.0);
        for (name, value) in request.headers() {
            head += &format!("{name}: {}\r\n", value.to_str().unwrap());
        }
        let mut stream = TcpStream::connect(("127.0.0.1", self.0)).ok()?;
        stream.set_read_timeout(Some(Duration::from_secs(30))).ok()?;
        stream
            .write_all(&[head.as_bytes(), b"\r\n", body].concat())
            .ok()?;
        let mut response = Vec::new();
        stream.read_to_end(&mut response).ok()?;
        let end = response.windows(4).position(|bytes| bytes == b"\r\n\r\n")?;
        let body = response.split_off(end + 4);
        let head = String::from_utf8(response).ok()?.to_lowercase();
        head.split(' ').nth(1)?.starts_with('2').then_some((head, body))
    }
}
