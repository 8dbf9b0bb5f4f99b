//! Container of Azure Blob Storage in memory, with its rules for blocks and archived blobs.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Mutex, MutexGuard};

use filegrid_test_s3::{Request, escape, refuse, respond};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// Longest page of a list.
const PAGE_MAX_COUNT: usize = 100;
const MODIFIED: &str = "Thu, 01 Jan 2026 00:00:00 GMT";

/// Blocks by their ID.
type Blocks = HashMap<String, Vec<u8>>;

#[derive(Debug, Clone, Default)]
pub(super) struct Blob {
    pub(super) content: Vec<u8>,
    pub(super) tier: String,
    /// Header fields with metadata, and with the state of a copy.
    pub(super) fields: Vec<(String, String)>,
    pub(super) blocks: Blocks,
}

#[derive(Default)]
pub(super) struct Container {
    blobs: Mutex<BTreeMap<String, Blob>>,
    uncommitted: Mutex<HashMap<String, Blocks>>,
}

impl Container {
    pub(super) fn blobs(&self) -> MutexGuard<'_, BTreeMap<String, Blob>> {
        self.blobs.lock().unwrap()
    }

    pub(super) fn content(&self, key: &str) -> Option<Vec<u8>> {
        Some(self.blobs().get(key)?.content.clone())
    }

    /// Handles a request, and returns the bytes of the response.
    pub(super) fn respond(&self, request: &Request, body: &[u8]) -> Vec<u8> {
        let old = self.blobs().get(&request.key).cloned();
        let is_archived = old.as_ref().is_some_and(|old| old.tier == "Archive");
        match (request.method.as_str(), request.parameter("comp"), old) {
            ("GET", Some("list"), _) => self.list(request),
            ("PUT", Some("tier"), Some(old)) => self.store(request, old),
            ("PUT", Some("copy"), Some(_)) => respond("204 No Content", "", ""),
            ("PUT" | "GET", _, _) if is_archived => refuse("409 Conflict", "BlobArchived"),
            ("PUT", Some("block"), _) => {
                let mut uncommitted = self.uncommitted.lock().unwrap();
                let blocks = uncommitted.entry(request.key.clone()).or_default();
                blocks.insert(request.parameter("blockid").unwrap().to_owned(), body.to_vec());
                respond("201 Created", "", "")
            }
            ("PUT", Some("blocklist"), old) => self.commit(request, body, &old.unwrap_or_default()),
            ("PUT", None, _) => match request.field("x-ms-copy-source") {
                Some(source) => self.copy(request, source),
                None => self.store(request, new_blob(request, body.to_vec())),
            },
            ("HEAD", _, None) => respond("404 Not Found", "", ""),
            (_, _, None) => refuse("404 Not Found", "BlobNotFound"),
            ("DELETE", _, Some(_)) => {
                self.blobs().remove(&request.key);
                respond("202 Accepted", "", "")
            }
            (_, _, Some(blob)) => get(request, &blob),
        }
    }

    fn store(&self, request: &Request, mut blob: Blob) -> Vec<u8> {
        blob.tier = request.field("x-ms-access-tier").unwrap_or("Hot").to_owned();
        self.blobs().insert(request.key.clone(), blob);
        self.uncommitted.lock().unwrap().remove(&request.key);
        respond("201 Created", "ETag: \"1\"\r\nx-ms-copy-status: success\r\n", "")
    }

    fn commit(&self, request: &Request, body: &[u8], old: &Blob) -> Vec<u8> {
        let uncommitted = self.uncommitted.lock().unwrap().get(&request.key).cloned();
        let (uncommitted, mut blob) = (uncommitted.unwrap_or_default(), new_blob(request, Vec::new()));
        let elements = str::from_utf8(body).unwrap().split('<');
        for (kind, id) in elements.filter_map(|element| element.split_once('>')) {
            let block = match kind {
                "Uncommitted" => uncommitted.get(id),
                "Latest" => uncommitted.get(id).or(old.blocks.get(id)),
                _ => continue,
            };
            let Some(block) = block else {
                return refuse("400 Bad Request", "InvalidBlockList");
            };
            blob.content.extend_from_slice(block);
            blob.blocks.insert(id.to_owned(), block.clone());
        }
        self.store(request, blob)
    }

    fn copy(&self, request: &Request, url: &str) -> Vec<u8> {
        let source = percent_decode_str(url.splitn(5, '/').last().unwrap()).decode_utf8_lossy();
        let source = self.blobs().get(&*source).cloned();
        match source {
            Some(source) if source.tier == "Archive" => refuse("409 Conflict", "BlobArchived"),
            Some(source) => self.store(request, source),
            None => refuse("404 Not Found", "CannotVerifyCopySource"),
        }
    }

    fn list(&self, request: &Request) -> Vec<u8> {
        let prefix = request.parameter("prefix").unwrap_or_default();
        let first = request
            .parameter("marker")
            .map_or(0, |marker| marker.parse().unwrap());
        let blobs = self.blobs();
        let mut found = blobs
            .iter()
            .filter(|(key, _)| key.starts_with(prefix))
            .skip(first);
        let mut xml = String::new();
        for (key, blob) in found.by_ref().take(PAGE_MAX_COUNT) {
            let name = match key.contains(char::is_control) {
                true => format!(
                    "<Name Encoded=\"true\">{}",
                    utf8_percent_encode(key, NON_ALPHANUMERIC)
                ),
                false => format!("<Name>{}", escape(key)),
            };
            let metadata = blob.fields.iter().filter_map(|(name, value)| {
                let name = name.strip_prefix("x-ms-meta-")?;
                (request.parameter("include") == Some("metadata"))
                    .then(|| format!("<{name}>{value}</{name}>"))
            });
            xml += &format!(
                "<Blob>{name}</Name><Properties><Last-Modified>{MODIFIED}</Last-Modified><Etag>1</Etag>\
                 <Content-Length>{}</Content-Length><Content-Type/></Properties><Metadata>{}</Metadata></Blob>",
                blob.content.len(),
                String::from_iter(metadata)
            );
        }
        let next = found.next().map(|_| (first + PAGE_MAX_COUNT).to_string());
        let next = next.unwrap_or_default();
        let body = format!(
            "<EnumerationResults><Blobs>{xml}</Blobs><NextMarker>{next}</NextMarker></EnumerationResults>"
        );
        respond("200 OK", "", &body)
    }
}

fn new_blob(request: &Request, content: Vec<u8>) -> Blob {
    let metadata = request
        .fields
        .iter()
        .filter(|(name, _)| name.starts_with("x-ms-meta-"));
    Blob {
        content,
        fields: metadata.cloned().collect(),
        ..Blob::default()
    }
}

/// Returns a blob, a range of it, or only its description.
fn get(request: &Request, blob: &Blob) -> Vec<u8> {
    let (size, tier) = (blob.content.len(), &blob.tier);
    let mut fields = format!("ETag: \"1\"\r\nLast-Modified: {MODIFIED}\r\nx-ms-access-tier: {tier}\r\n");
    for (name, value) in &blob.fields {
        fields += &format!("{name}: {value}\r\n");
    }
    let (mut status, mut content) = ("200 OK", &blob.content[..]);
    if let Some(range) = request.field("range") {
        let (first, last) = range.trim_start_matches("bytes=").split_once('-').unwrap();
        let Some(part) = content.get(first.parse().unwrap()..=last.parse().unwrap()) else {
            return refuse("416 Range Not Satisfiable", "InvalidRange");
        };
        fields += &format!("Content-Range: bytes {first}-{last}/{size}\r\n");
        (status, content) = ("206 Partial Content", part);
    }
    let head = format!(
        "HTTP/1.1 {status}\r\n{fields}Content-Length: {}\r\n\r\n",
        content.len()
    );
    [
        head.as_bytes(),
        if request.method == "HEAD" { b"" } else { content },
    ]
    .concat()
}
