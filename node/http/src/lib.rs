//! HTTP/1.1: exchanges on a connection, ranges, forms, and the relay of requests.
//!
//! It must not know a route: `api` and `dav` have those.

pub mod conditional;
pub mod content_headers;
pub mod download;
pub mod error_wording;
pub mod exchange;
pub mod limits;
pub mod multipart;
pub mod problem;
pub mod range;
pub mod relay;
pub mod upload_body;
pub mod urlencoded;
