//! Self-signed certificate for nodes without a configured one. Clients trust it by its fingerprint.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use filegrid_common::atomic_file;
use rcgen::{CertificateParams, DnType, KeyPair, PKCS_ECDSA_P256_SHA256};

use super::CertificateFiles;

/// Returns the files of the self-signed certificate in `DATA/tls`, after creating them if needed.
///
/// # Errors
///
/// Returns a message with the cause.
pub(super) fn ensure(data: &Path) -> Result<CertificateFiles, String> {
    let directory = data.join("tls");
    let files = CertificateFiles {
        chain: directory.join("self-made.pem"),
        key: directory.join("self-made.key"),
    };
    if files.chain.exists() && files.key.exists() {
        return Ok(files);
    }
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let mut names = vec!["localhost".to_owned(), "127.0.0.1".to_owned(), "::1".to_owned()];
    if host != "localhost" && !host.is_empty() {
        names.push(host);
    }
    let (certificate, key) = create_self_signed(names)?;
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&directory)
        .map_err(|error| failed(&error))?;
    // The chain is written last, so that a start after a crash creates both files again.
    for (path, pem) in [(&files.key, key), (&files.chain, certificate)] {
        atomic_file::replace(path, pem.as_bytes()).map_err(|error| failed(&error))?;
    }
    Ok(files)
}

/// Creates a self-signed certificate for host names and IP addresses. Returns it and its key as PEM.
///
/// # Errors
///
/// Returns a message with the cause, such as a wrong name.
pub fn create_self_signed(names: Vec<String>) -> Result<(String, String), String> {
    let key = new_server_key().map_err(|error| failed(&error))?;
    let mut params = CertificateParams::new(names).map_err(|error| failed(&error))?;
    params.distinguished_name.remove(DnType::CommonName);
    params
        .distinguished_name
        .push(DnType::CommonName, "filegrid, self-made");
    let certificate = params.self_signed(&key).map_err(|error| failed(&error))?;
    Ok((certificate.pem(), key.serialize_pem()))
}

fn failed(error: &dyn std::fmt::Display) -> String {
    format!("cannot create a self-signed certificate: {error}")
}

/// Creates the key of a server's certificate.
///
/// It uses P-256, because some devices support no other curve.
///
/// # Errors
///
/// If the system provides no random bytes.
pub fn new_server_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}
