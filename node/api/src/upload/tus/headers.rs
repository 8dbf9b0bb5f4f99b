//! Header fields of tus 1.0.0.

use aws_lc_rs::digest;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, Engine as _, GeneralPurpose, GeneralPurposeConfig};
use filegrid_auth::{LINK_PATH, SHARE_PATH};
use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_files::FactDigest;
use filegrid_http::exchange::{RequestHead, ResponseHead};
use filegrid_http::upload_body::has_media_type;
use filegrid_tree::TreePath;

use crate::limits::UPLOAD_METADATA_MAX_BYTES;

/// Version of the protocol.
const VERSION: &str = "1.0.0";
const EXTENSIONS: &str =
    "creation,creation-with-upload,creation-defer-length,expiration,checksum,termination,concatenation";
/// Algorithms for checksums, in the order of the names.
const CHECKSUMS: [(&str, &digest::Algorithm); 4] = [
    ("sha1", &digest::SHA1_FOR_LEGACY_USE_ONLY),
    ("sha256", &digest::SHA256),
    ("sha384", &digest::SHA384),
    ("sha512", &digest::SHA512),
];
/// Content type of bodies with bytes of an upload.
const CONTENT_TYPE: &str = "application/offset+octet-stream";
/// Base64 with or without padding.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Returns true for the routes that speak tus.
///
/// Signed links and share links speak it if the client does. Only their preflights and requests for the version lack
/// the field.
pub(crate) fn is_tus(head: &RequestHead) -> bool {
    if [LINK_PATH, SHARE_PATH]
        .iter()
        .any(|path| head.path().starts_with(path))
    {
        return head.method() == "OPTIONS" || head.header("tus-resumable").is_some();
    }
    let below = head.path().strip_prefix("/api/uploads");
    below.is_some_and(|below| below.is_empty() || below.starts_with('/'))
}

/// Adds the fields that all responses for tus have.
pub(crate) fn with_tus_fields(request: &RequestHead, head: ResponseHead) -> ResponseHead {
    if !is_tus(request) {
        return head;
    }
    let head = head.field("Tus-Resumable", VERSION).field("Tus-Version", VERSION);
    if request.method() != "OPTIONS" {
        return head;
    }
    let checksums = CHECKSUMS.map(|(name, _)| name).join(",");
    head.field("Tus-Extension", EXTENSIONS)
        .field("Tus-Checksum-Algorithm", &checksums)
}

/// Refuses clients that speak another version.
pub(super) fn check_version(head: &RequestHead) -> Result<(), Error> {
    if head.header("tus-resumable") == Some(VERSION.as_bytes()) {
        return Ok(());
    }
    Err(Error::UnsupportedVersion(
        "this route speaks tus 1.0.0: send Tus-Resumable: 1.0.0",
    ))
}

/// Refuses a body that does not contain bytes of an upload.
pub(super) fn check_content_type(head: &RequestHead) -> Result<(), Error> {
    if has_media_type(head, CONTENT_TYPE) {
        return Ok(());
    }
    Err(Error::UnsupportedMedia(
        "send the bytes of an upload as application/offset+octet-stream".to_owned(),
    ))
}

/// Returns the number in a field, or `None` without the field.
pub(super) fn number(head: &RequestHead, name: &str) -> Result<Option<u64>, Error> {
    let Some(value) = head.header(name) else {
        return Ok(None);
    };
    // `parse` alone would accept a sign.
    let digits = std::str::from_utf8(value)
        .ok()
        .filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
    let number = digits.and_then(|digits| digits.parse().ok());
    number
        .map(Some)
        .ok_or_else(|| Error::BadRequest(format!("{name} is not a number of bytes")))
}

/// Role of a new upload in the concatenation of parts.
pub(super) enum Concat {
    /// It is a file of its own.
    None,
    /// It is a part.
    Partial,
    /// It joins the parts with these URLs, separated by spaces.
    Final(String),
}

impl Concat {
    /// Parses the field `Upload-Concat`.
    pub(super) fn parse(head: &RequestHead) -> Result<Self, Error> {
        let Some(field) = head.header("upload-concat") else {
            return Ok(Self::None);
        };
        let text = printable(field).unwrap_or_default();
        match text.strip_prefix("final;") {
            Some(urls) if !urls.trim().is_empty() => Ok(Self::Final(urls.to_owned())),
            None if text == "partial" => Ok(Self::Partial),
            _ => Err(Error::BadRequest(
                "Upload-Concat is malformed: send partial, or final; and the URLs of the parts".to_owned(),
            )),
        }
    }
}

/// Returns the text of a field if a response may repeat it.
fn printable(field: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(field).ok();
    text.filter(|text| text.bytes().all(|byte| matches!(byte, b' '..=b'~')))
}

/// Returns the length of a new upload; `None` if the client will send it later, or its parts tell it.
pub(super) fn new_length(head: &RequestHead, concat: &Concat) -> Result<Option<u64>, Error> {
    let length = number(head, "Upload-Length")?;
    match (length, head.header("upload-defer-length")) {
        (_, None) if length.is_some() || matches!(concat, Concat::Final(_)) => Ok(length),
        (None, Some(b"1")) => Ok(None),
        _ => Err(Error::BadRequest(
            "send either Upload-Length, or Upload-Defer-Length: 1".to_owned(),
        )),
    }
}

/// Metadata of an upload, as keys and Base64.
#[derive(Debug, Default)]
pub(super) struct Metadata {
    /// Value of the field.
    pub(super) text: String,
    values: Vec<(String, Vec<u8>)>,
}

impl Metadata {
    /// Parses the field `Upload-Metadata`, which may be missing or empty.
    pub(super) fn parse(head: &RequestHead) -> Result<Self, Error> {
        let malformed = |why: &str| Error::BadRequest(format!("Upload-Metadata is malformed: {why}"));
        let field = head.header("upload-metadata").unwrap_or_default();
        if field.len() > UPLOAD_METADATA_MAX_BYTES {
            return Err(Error::TooLarge(format!(
                "Upload-Metadata is longer than {UPLOAD_METADATA_MAX_BYTES} bytes"
            ))
            .with(ErrorCode::TooLarge.beyond(UPLOAD_METADATA_MAX_BYTES)));
        }
        let text =
            printable(field).ok_or_else(|| malformed("it has other characters than those of ASCII"))?;
        let mut metadata = Self {
            text: text.to_owned(),
            values: Vec::new(),
        };
        for pair in text.split(',').map(str::trim).filter(|_| !text.is_empty()) {
            let (key, value) = pair.split_once(' ').unwrap_or((pair, ""));
            if key.is_empty() {
                return Err(malformed("a key is missing"));
            }
            if metadata.values.iter().any(|(known, _)| known == key) {
                return Err(malformed(&format!("the key {key} is given twice")));
            }
            let value = BASE64
                .decode(value.trim())
                .map_err(|_| malformed(&format!("the value of {key} is not Base64")))?;
            metadata.values.push((key.to_owned(), value));
        }
        Ok(metadata)
    }

    /// Adds the pairs to a digest, sorted: some clients send them in a random order.
    pub(super) fn add_to(&self, digest: FactDigest) -> FactDigest {
        let mut pairs: Vec<_> = self.values.iter().collect();
        pairs.sort_unstable();
        pairs
            .into_iter()
            .fold(digest, |digest, (key, value)| digest.and(key).and(value))
    }

    /// Returns `modifiedAt` if it is a time in Unix milliseconds. Clients may use that key otherwise.
    pub(super) fn modified_at(&self) -> Option<i64> {
        /// End of the year 9999, beyond which clients cannot read dates.
        const LATEST_MS: i64 = 253_402_300_799_999;
        let time_ms = self.get("modifiedAt").ok()??.parse().ok();
        time_ms.filter(|time_ms| (0..=LATEST_MS).contains(time_ms))
    }

    /// Returns a value as text; `None` if it is missing or empty.
    fn get(&self, key: &str) -> Result<Option<&str>, Error> {
        let value = self.values.iter().find(|(known, _)| known == key);
        let text = value.map(|(_, value)| std::str::from_utf8(value)).transpose();
        let text = text.map_err(|_| Error::BadRequest(format!("{key} in Upload-Metadata is not UTF-8")))?;
        Ok(text.filter(|text| !text.is_empty()))
    }

    /// Returns a value that is a path. Uppy sends a missing one as the text `null` or `undefined`.
    pub(super) fn path(&self, key: &str) -> Result<Option<&str>, Error> {
        Ok(self
            .get(key)?
            .filter(|path| !matches!(*path, "null" | "undefined")))
    }

    /// Returns the path of the file below the upload directory.
    ///
    /// Upload widgets send `relativePath` for a file of a folder.
    pub(super) fn file_path(&self) -> Result<TreePath, Error> {
        let name = match self.path("relativePath")? {
            Some(path) => path,
            None => self.get("filename")?.ok_or_else(|| {
                Error::BadRequest("the upload has no name: send filename in Upload-Metadata".to_owned())
            })?,
        };
        let refused = |cause: &dyn std::fmt::Display| {
            Error::BadRequest(format!("the name {name:?} is refused: {cause}"))
        };
        if name.ends_with('/') {
            return Err(refused(&"it ends with a slash, like that of a directory"));
        }
        let path = TreePath::parse(name).map_err(|error| refused(&error))?;
        if path.is_root() {
            return Err(refused(&"it is empty"));
        }
        Ok(path)
    }
}

/// Checksum that the bytes of a request must have.
pub(super) struct Checksum {
    computed: digest::Context,
    expected: Vec<u8>,
}

impl Checksum {
    /// Parses the field `Upload-Checksum`; returns `None` without it.
    pub(super) fn parse(head: &RequestHead) -> Result<Option<Self>, Error> {
        let Some(value) = head.header("upload-checksum") else {
            return Ok(None);
        };
        let (name, expected) = std::str::from_utf8(value)
            .ok()
            .and_then(|value| value.split_once(' '))
            .ok_or_else(|| Error::BadRequest("Upload-Checksum is not an algorithm and Base64".to_owned()))?;
        let (_, algorithm) = CHECKSUMS
            .into_iter()
            .find(|(known, _)| *known == name)
            .ok_or_else(|| {
                let known = CHECKSUMS.map(|(name, _)| name).join(", ");
                Error::BadRequest(format!(
                    "the checksum {name} is not supported: use one of {known}"
                ))
            })?;
        let expected = BASE64
            .decode(expected.trim())
            .map_err(|_| Error::BadRequest("the value of Upload-Checksum is not Base64".to_owned()))?;
        Ok(Some(Self {
            computed: digest::Context::new(algorithm),
            expected,
        }))
    }

    pub(super) fn update(&mut self, bytes: &[u8]) {
        self.computed.update(bytes);
    }

    /// Checks the bytes that were received.
    pub(super) fn verify(self) -> Result<(), Error> {
        if self.computed.finish().as_ref() == self.expected {
            return Ok(());
        }
        Err(Error::ChecksumMismatch)
    }
}

#[cfg(test)]
mod tests {
    use filegrid_http::exchange::parse_head;

    use super::*;

    fn head(line: &str, fields: &str) -> RequestHead {
        let text = format!("{line} HTTP/1.1\r\nHost: a\r\n{fields}\r\n");
        parse_head(text.as_bytes()).unwrap().unwrap().0
    }

    #[test]
    fn only_upload_routes_take_the_method_of_a_field() {
        let method = |line: &str| {
            head(line, "X-HTTP-Method-Override: PATCH\r\n")
                .method()
                .to_owned()
        };
        assert_eq!(method("POST /api/uploads/x"), "PATCH");
        assert_eq!(method("POST /api/uploads"), "PATCH");
        assert_eq!(method("POST /api/uploadsx"), "POST");
        assert_eq!(method("POST /api/delete"), "POST");
        assert_eq!(method("POST /l/x"), "POST");
        assert_eq!(method("GET /api/uploads/x"), "GET");
    }

    #[test]
    fn a_new_upload_has_a_length_or_defers_it() {
        let length = |fields: &str| new_length(&head("POST /api/uploads", fields), &Concat::None).ok();
        assert_eq!(length("Upload-Length: 12\r\n"), Some(Some(12)));
        assert_eq!(length("Upload-Defer-Length: 1\r\n"), Some(None));
        for wrong in [
            "",
            "Upload-Length: -1\r\n",
            "Upload-Length: +1\r\n",
            "Upload-Length:\r\n",
            "Upload-Defer-Length: 2\r\n",
            "Upload-Length: 1\r\nUpload-Defer-Length: 1\r\n",
        ] {
            assert_eq!(length(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn metadata_name_the_file() {
        let path = |metadata: &str| {
            let head = head("POST /api/uploads", &format!("Upload-Metadata: {metadata}\r\n"));
            Metadata::parse(&head).and_then(|metadata| metadata.file_path().map(|path| path.to_string()))
        };
        assert_eq!(path("filename YS50eHQ=").unwrap(), "/a.txt");
        assert_eq!(path("is_confidential, filename YS50eHQ").unwrap(), "/a.txt");
        assert_eq!(
            path("filename YS50eHQ=,relativePath bnVsbA==").unwrap(),
            "/a.txt",
            "null"
        );
        assert_eq!(path("filename YS50eHQ=,relativePath ").unwrap(), "/a.txt");
        assert_eq!(path("filename Yg==,relativePath YS9i").unwrap(), "/a/b");
        // A key without a value may have any characters but spaces and commas.
        assert_eq!(path("filename YQ==, Yg==").unwrap(), "/a");
        for wrong in [
            "",
            "filename",
            "filename YS8=",
            "filename Li4vYQ==",
            "filename Lw==",
            "filename /w==",
            "filename *",
            "filename YQ==,filename YQ==",
            "filename YQ==,,a",
        ] {
            assert!(path(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_checksum_is_verified() {
        let parse = |value: &str| {
            let head = head("PATCH /api/uploads/x", &format!("Upload-Checksum: {value}\r\n"));
            Checksum::parse(&head)
        };
        let verify = |value: &str| {
            let mut checksum = parse(value)?.unwrap();
            checksum.update(b"hello ");
            checksum.update(b"world");
            checksum.verify()
        };
        assert!(verify("sha1 Kq5sNclPz7QV2+lfQIuc6R7oRu0=").is_ok());
        assert!(matches!(
            verify("sha1 Lq5sNclPz7QV2+lfQIuc6R7oRu0="),
            Err(Error::ChecksumMismatch)
        ));
        assert!(matches!(verify("sha1 YQ=="), Err(Error::ChecksumMismatch)));
        // The last bits of the fifth value are not 0, so it is not the encoding of any bytes.
        for wrong in ["sha1", "SHA1 YQ==", "md5 YQ==", "sha1 *", "sha1 YR=="] {
            assert!(matches!(verify(wrong), Err(Error::BadRequest(_))), "{wrong}");
        }
    }
}
