//! Decides which servers a TLS client trusts, and describes TLS failures for people.
//!
//! The node and `filegridctl` share it. It must not know a runtime, an operating system or another crate of filegrid.

mod verifier;
mod wording;

pub use self::verifier::{TrustedCertificates, client_config};
pub use self::wording::{describe, describe_io, tls_error};
