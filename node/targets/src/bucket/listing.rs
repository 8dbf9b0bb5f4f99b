//! Lists of the objects in a bucket of S3 or Google, or in a container of Azure.
//!
//! Other programs may store keys that are no paths, such as `a//b`, `../a` or `a/`. The lists of the crate
//! `object_store` fail for some of them, and show others under the name of another key. These lists leave them out.

use std::sync::Arc;

use chrono::{DateTime, Utc};
use filegrid_common::calendar::parse_http_date;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use object_store::path::Path;
use object_store::{ObjectMeta, Result};
use percent_encoding::percent_decode_str;

use super::OwnRequests;
use super::http_client::encode_query;
use crate::error::{TargetError, into_error};

/// Name of the store in errors.
const STORE: &str = "bucket";
/// Outermost element of a page of Azure.
const AZURE_ROOT: &str = "EnumerationResults";

/// Selection of objects. Its paths begin at the top of the bucket.
pub(crate) struct ListQuery {
    pub(crate) directory: Path,
    /// Name after which the list begins.
    pub(crate) after: Option<Path>,
    /// False lists subdirectories in place of their objects.
    pub(crate) is_recursive: bool,
}

/// Entries of one response. There may be none although further pages follow.
#[derive(Debug, Default)]
pub(crate) struct Page {
    pub(crate) objects: Vec<ObjectMeta>,
    pub(crate) directories: Vec<Path>,
    /// Directories that Azure lists like blobs.
    pub(crate) directory_blobs: Vec<Path>,
    /// True if further entries exist, but the store gives no position for them.
    pub(crate) is_cut_off: bool,
    /// Keys that are no paths.
    pub(crate) invalid_keys: Vec<String>,
    /// Position of the next page; empty after the last one.
    next: String,
}

/// Requests one page after the other.
pub(crate) fn pages(requests: Arc<OwnRequests>, query: ListQuery) -> BoxStream<'static, Result<Page>> {
    let first = Some((requests, query, String::new()));
    let pages = stream::try_unfold(first, |state| async move {
        let Some((requests, query, position)) = state else {
            return Ok(None);
        };
        let mut page = query.request(&requests, &position).await?;
        let next = std::mem::take(&mut page.next);
        Ok(Some((
            page,
            (!next.is_empty()).then_some((requests, query, next)),
        )))
    });
    pages.boxed()
}

impl ListQuery {
    /// Requests the page at a position, which is empty for the first one.
    async fn request(&self, requests: &OwnRequests, position: &str) -> Result<Page> {
        let prefix = if self.directory.is_root() {
            String::new()
        } else {
            format!("{}/", self.directory)
        };
        let after = self.after.as_ref().filter(|_| position.is_empty());
        let after = after.map_or("", Path::as_ref);
        let mut parameters = match requests {
            OwnRequests::Azure(_) => vec![
                ("restype", "container"),
                ("comp", "list"),
                ("include", "metadata"),
                // With 8 KiB of metadata for each, the usual 5,000 blobs would exceed the longest response.
                ("maxresults", "1000"),
                ("marker", position),
                ("startFrom", after),
            ],
            // XML cannot contain most control characters. Without the encoding, some stores replace them.
            OwnRequests::S3(_) | OwnRequests::Google(_) => vec![
                ("list-type", "2"),
                ("encoding-type", "url"),
                ("continuation-token", position),
                ("start-after", after),
            ],
        };
        parameters.push(("prefix", &prefix));
        parameters.push(("delimiter", if self.is_recursive { "" } else { "/" }));
        parameters.retain(|(_, value)| !value.is_empty());
        let query = encode_query(&parameters);
        let response = match requests {
            OwnRequests::S3(requests) => requests.list(&query).await?,
            OwnRequests::Azure(requests) => requests.list(&query).await?,
            OwnRequests::Google(requests) => requests.list(&query).await?,
        };
        if !response.status().is_success() {
            return Err(into_error(STORE, TargetError::no_object_store()));
        }
        let xml = response.into_body().bytes().await;
        let page = parse(&xml.map_err(|error| into_error(STORE, error))?);
        // The same position again would never end.
        let page = page.filter(|page| page.next.is_empty() || page.next != position);
        let mut page = page.ok_or_else(|| into_error(STORE, TargetError::no_object_store()))?;
        // Some stores ignore the name after which the list begins.
        page.objects.retain(|object| {
            let is_after = self.after.as_ref().is_none_or(|after| object.location > *after);
            is_after && object.location.as_ref().starts_with(&prefix)
        });
        Ok(page)
    }
}

/// Fields of an object or a directory, as the response has them.
#[derive(Default)]
struct Entry {
    /// `None` if the name is no valid text.
    key: Option<String>,
    /// True if Azure has percent-encoded the name.
    is_encoded: bool,
    /// True for a common prefix, whose name ends with a slash.
    is_prefix: bool,
    /// True for a directory of a hierarchical namespace, and for a blob that a program has marked as one.
    is_directory: bool,
    /// True while the elements are metadata, whose names may equal those of the fields.
    is_in_metadata: bool,
    size: Option<u64>,
    modified: Option<DateTime<Utc>>,
    e_tag: Option<String>,
}

impl Entry {
    /// Notes an element inside the entry.
    fn set(&mut self, name: &str, tag: &str, text: Option<String>) {
        let value = text.as_deref().unwrap_or_default().trim();
        match name {
            _ if self.is_in_metadata => self.is_directory |= marks_directory(name, value),
            "Metadata" => self.is_in_metadata = true,
            "Key" | "Name" | "Prefix" => {
                self.is_encoded = tag.contains("Encoded=\"true\"");
                self.key = text;
            }
            "Size" | "Content-Length" => self.size = value.parse().ok(),
            "LastModified" => self.modified = value.parse().ok(),
            "Last-Modified" => self.modified = parse_http_date(value).and_then(DateTime::from_timestamp_secs),
            "ETag" | "Etag" => self.e_tag = Some(value.to_owned()),
            "ResourceType" => self.is_directory |= value == "directory",
            _ => {}
        }
    }

    /// Returns the key without the encoding of the response.
    fn decoded_key(&self, is_url_encoded: bool) -> Option<String> {
        let mut key = self.key.clone()?;
        if is_url_encoded {
            key = key.replace('+', " ");
        }
        if is_url_encoded || self.is_encoded {
            key = percent_decode_str(&key).decode_utf8().ok()?.into_owned();
        }
        Some(key)
    }

    /// Returns the name, if requests for that path would reach exactly this key.
    fn path(&self, is_url_encoded: bool) -> Option<Path> {
        let key = self.decoded_key(is_url_encoded)?;
        let key = if self.is_prefix {
            key.strip_suffix('/')?
        } else {
            &key
        };
        let path = Path::parse(key).ok();
        path.filter(|path| !key.is_empty() && path.as_ref() == key)
    }
}

/// Returns true for the metadata by which Azure, blobfuse and SFTPGo mark an empty blob as a directory.
pub(super) fn marks_directory(name: &str, value: &str) -> bool {
    name.eq_ignore_ascii_case("hdi_isfolder") && value.eq_ignore_ascii_case("true")
}

/// Parses a page of S3, Google or Azure. Returns `None` if the document is no complete list.
///
/// An XML parser would refuse the whole page for a control character in one key. The HTTP client has already refused
/// comments and CDATA sections, so each `<` begins a tag.
fn parse(xml: &[u8]) -> Option<Page> {
    let (mut page, mut entries, mut entry) = (Page::default(), Vec::new(), None::<Entry>);
    let (mut depth, mut root, mut is_url_encoded) = (0_usize, "", false);
    let mut entry_depth = 0;
    for piece in xml.split(|byte| *byte == b'<').skip(1) {
        let mut halves = piece.splitn(2, |byte| *byte == b'>');
        let (tag, text) = (str::from_utf8(halves.next()?).ok()?, halves.next()?);
        let name = tag.trim_matches('/').split_ascii_whitespace().next()?;
        let name = name.rsplit(':').next()?;
        let is_prefix = matches!(name, "CommonPrefixes" | "BlobPrefix");
        let is_entry = is_prefix || matches!(name, "Contents" | "Blob");
        if tag.starts_with('?') {
            continue;
        }
        if tag.starts_with('/') {
            depth = depth.checked_sub(1)?;
            if let Some(entry) = &mut entry {
                entry.is_in_metadata &= depth > entry_depth;
            }
            // Entries without a name would only occupy memory.
            entries.extend(
                entry
                    .take_if(|_| depth < entry_depth)
                    .filter(|entry| entry.key.is_some()),
            );
            continue;
        }
        if depth == 0 {
            root = name;
        }
        if tag.ends_with('/') {
            continue;
        }
        depth += 1;
        match (&mut entry, name) {
            (Some(entry), _) => entry.set(name, tag, unescape(text)),
            (None, _) if is_entry => {
                entry_depth = depth;
                entry = Some(Entry {
                    is_prefix,
                    ..Entry::default()
                })
            }
            (None, "NextContinuationToken") => page.next = unescape(text)?,
            // At S3 this element belongs to another version of the request.
            (None, "NextMarker") if root == AZURE_ROOT => page.next = unescape(text)?,
            (None, "IsTruncated") => page.is_cut_off = text == b"true",
            (None, "EncodingType") => is_url_encoded = text == b"url",
            (None, _) => {}
        }
    }
    for entry in entries {
        match entry.path(is_url_encoded) {
            Some(path) if entry.is_prefix => page.directories.push(path),
            Some(location) if !entry.is_directory || entry.size > Some(0) => page.objects.push(ObjectMeta {
                location,
                last_modified: entry.modified?,
                size: entry.size?,
                e_tag: entry.e_tag,
                version: None,
            }),
            Some(path) => page.directory_blobs.push(path),
            None => page
                .invalid_keys
                .extend(entry.decoded_key(is_url_encoded).or(entry.key)),
        }
    }
    page.is_cut_off &= page.next.is_empty();
    let is_list = root.starts_with("List") || root == AZURE_ROOT;
    (is_list && depth == 0).then_some(page)
}

fn unescape(text: &[u8]) -> Option<String> {
    let text = quick_xml::escape::unescape(str::from_utf8(text).ok()?);
    Some(text.ok()?.into_owned())
}

#[cfg(test)]
mod tests {
    use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
    use proptest::prelude::*;

    use super::*;

    fn s3_page(keys: &[String], end: &str) -> String {
        let entry = |key: &String| {
            format!(
                "<Contents><Key>{key}</Key><LastModified>2026-01-01T00:00:00.000Z</LastModified><Size>1</Size>\
                 <Owner><ID>1</ID></Owner></Contents>"
            )
        };
        let entries: String = keys.iter().map(entry).collect();
        format!(
            "<?xml version=\"1.0\"?><ListBucketResult xmlns=\"http://a/\"><Prefix/>{entries}{end}</ListBucketResult>"
        )
    }

    fn names(xml: &str) -> Vec<String> {
        let objects = parse(xml.as_bytes()).unwrap().objects;
        objects.iter().map(|object| object.location.to_string()).collect()
    }

    #[test]
    fn names_of_azure_are_decoded_where_it_says_so() {
        let blob = |name: &str, kind: &str| {
            format!(
                "<Blob>{name}</Name><Properties><Last-Modified>Thu, 01 Jan 2026 00:00:00 GMT</Last-Modified>\
                 <Content-Length>0</Content-Length><ResourceType>{kind}</ResourceType></Properties></Blob>"
            )
        };
        let blobs = [
            blob("<Name Encoded=\"true\">a%01", "file"),
            blob("<Name Encoded=\"true\">b%EF%BF%BF", "file"),
            blob("<Name>c%01+", "file"),
            blob("<Name>d", "directory"),
        ];
        let xml = format!(
            "\u{feff}<EnumerationResults><Blobs>{}</Blobs><NextMarker>2!a</NextMarker></EnumerationResults>",
            blobs.concat()
        );
        assert_eq!(names(&xml), ["b\u{ffff}", "c%01+"]);
        assert_eq!(parse(xml.as_bytes()).unwrap().next, "2!a");
    }

    #[test]
    fn metadata_marks_directories_and_changes_no_other_field() {
        let blob = |name: &str, metadata: &str| {
            format!(
                "<Blob><Name>{name}</Name><Metadata>{metadata}</Metadata><Properties><Content-Length>0</Content-Length>\
                 <Last-Modified>Thu, 01 Jan 2026 00:00:00 GMT</Last-Modified></Properties></Blob>"
            )
        };
        let blobs = [
            blob("a", "<Hdi_isfolder>true</Hdi_isfolder>"),
            blob(
                "b",
                "<Blob>1</Blob><Metadata>2</Metadata><Name>c</Name><Size>x</Size>",
            ),
        ];
        let xml = format!(
            "<EnumerationResults><Blobs>{}</Blobs></EnumerationResults>",
            blobs.concat()
        );
        assert_eq!(names(&xml), ["b"]);
        assert_eq!(parse(xml.as_bytes()).unwrap().directory_blobs, [Path::from("a")]);
    }

    #[test]
    fn other_documents_are_no_empty_lists() {
        let page = s3_page(&["a".to_owned()], "");
        for length in 0..page.len() {
            assert!(parse(&page.as_bytes()[..length]).is_none(), "{length}");
        }
        for xml in [
            "<html><p>a</p></html>",
            "<Error><Code>InternalError</Code></Error>",
        ] {
            assert!(parse(xml.as_bytes()).is_none(), "{xml}");
        }
    }

    proptest! {
        #[test]
        fn exactly_the_keys_that_are_paths_are_listed(
            keys in prop::collection::vec("[a/. +%&<>ü\\x00\\x01\\n]{0,5}", 0..20),
        ) {
            let is_name = |name: &str| !matches!(name, "" | "." | "..") && !name.contains(char::is_control);
            let paths: Vec<_> = keys.iter().filter(|key| key.split('/').all(is_name)).cloned().collect();
            let encoded = |encode: fn(&str) -> String| keys.iter().map(|key| encode(key)).collect::<Vec<_>>();
            let escaped = encoded(|key| quick_xml::escape::escape(key).replace('\0', "&#0;"));
            prop_assert_eq!(&names(&s3_page(&escaped, "")), &paths);
            let in_urls = encoded(|key| utf8_percent_encode(key, NON_ALPHANUMERIC).to_string().replace("%20", "+"));
            prop_assert_eq!(&names(&s3_page(&in_urls, "<EncodingType>url</EncodingType>")), &paths);
        }
    }
}
