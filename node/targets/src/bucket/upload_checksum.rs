//! Comparison of the bytes that a store has received with those that were sent.
//!
//! S3 stores verify a checksum in the request. Azure and Google compute one, and return it.
//!
//! Except at Amazon, the default checksum is the SHA-256 in the signature, because several stores refuse Amazon's newer
//! headers.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use crc_fast::{CrcAlgorithm, Digest};
use hyper::HeaderMap;
use hyper::body::Body as _;
use object_store::client::{HttpError, HttpErrorKind, HttpRequestBody};

use crate::error::TargetError;

/// CRC-64/NVME in little-endian order.
const AZURE_HEADER: &str = "x-ms-content-crc64";
/// CRC-32C in big-endian order, and other checksums.
const GOOGLE_HEADER: &str = "x-goog-hash";

/// Compares the checksum in a response to an upload with that of the request's body.
///
/// # Errors
///
/// An error after which the request is repeated.
pub(crate) fn check_upload(headers: &HeaderMap, body: HttpRequestBody) -> Result<(), HttpError> {
    let (expected, actual) = if let Some(header) = headers.get(AZURE_HEADER) {
        let checksum = checksum(CrcAlgorithm::Crc64Nvme, body);
        (header.as_bytes().to_vec(), checksum.to_le_bytes().to_vec())
    } else if let Some(crc) = google_crc(headers) {
        // A copy has no body, and the checksum of its object.
        if body.content_length() == 0 {
            return Ok(());
        }
        let checksum = checksum(CrcAlgorithm::Crc32Iscsi, body).to_be_bytes();
        (crc, checksum.into_iter().skip(4).collect())
    } else {
        return Ok(());
    };
    if STANDARD.encode(&actual).as_bytes() == expected {
        return Ok(());
    }
    let error = TargetError::temporary("the bytes were damaged on their way to the store");
    Err(HttpError::new(HttpErrorKind::Request, error))
}

fn google_crc(headers: &HeaderMap) -> Option<Vec<u8>> {
    let values = headers.get_all(GOOGLE_HEADER).into_iter();
    let mut hashes = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    hashes.find_map(|hash| Some(hash.trim_ascii().strip_prefix(b"crc32c=")?.to_vec()))
}

/// Computes the checksum of a body, all of which is in memory.
fn checksum(algorithm: CrcAlgorithm, mut body: HttpRequestBody) -> u64 {
    let (mut digest, mut context) = (Digest::new(algorithm), Context::from_waker(Waker::noop()));
    while let Poll::Ready(Some(Ok(frame))) = Pin::new(&mut body).poll_frame(&mut context) {
        if let Some(bytes) = frame.data_ref() {
            digest.update(bytes);
        }
    }
    digest.finalize()
}

#[cfg(test)]
mod tests {
    use object_store::PutPayload;

    use super::*;

    fn is_equal(header: &'static str, value: &str, body: &'static [&'static [u8]]) -> bool {
        let headers = [(header.parse().unwrap(), value.parse().unwrap())];
        let payload: PutPayload = body
            .iter()
            .map(|chunk| bytes::Bytes::from_static(chunk))
            .collect();
        check_upload(&headers.into_iter().collect(), payload.into()).is_ok()
    }

    #[test]
    fn damaged_uploads_are_found() {
        // The value of Azure's own test.
        assert!(is_equal(AZURE_HEADER, "DtjZpL9/o8c=", &[b"Hello ", b"Azure!"]));
        assert!(!is_equal(AZURE_HEADER, "DtjZpL9/o8c=", &[b"Hello", b"Azure!"]));
        // CRC-32C of "123456789" is e3069283.
        let hashes = "md5=JfnnlDI7RTiF9RgfG2JNCw==, crc32c=4waSgw==";
        assert!(is_equal(GOOGLE_HEADER, hashes, &[b"123456789"]));
        assert!(!is_equal(GOOGLE_HEADER, hashes, &[b"12345678"]));
        assert!(is_equal("etag", "x", &[b"123456789"]));
    }
}
