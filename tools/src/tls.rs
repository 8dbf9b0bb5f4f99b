//! TLS for connections to the HTTP listeners of nodes.

use std::sync::Arc;

use ureq::tls::{Certificate, RootCerts, TlsConfig};

/// Returns a configuration that trusts the authorities of this machine, or those in `SSL_CERT_FILE`.
///
/// # Errors
///
/// Message that names `url`, if there are none.
pub(crate) fn config_for(url: &str) -> Result<TlsConfig, String> {
    let mut found = rustls_native_certs::load_native_certs();
    // The library reads only strict PEM, and does not say why a file is of no use.
    if let Some(file) = std::env::var_os("SSL_CERT_FILE").filter(|file| !file.is_empty()) {
        match filegrid_common::key_file::certificates(file.as_ref()) {
            Ok(certificates) => found.certs.extend(certificates),
            Err(cause) if found.certs.is_empty() => return Err(format!("SSL_CERT_FILE: {cause}")),
            Err(_) => {}
        }
    }
    if found.certs.is_empty() {
        return Err(format!(
            "cannot check the certificate of {url}: this machine has no certificates of authorities; install \
             ca-certificates, or set SSL_CERT_FILE"
        ));
    }
    let authorities = found
        .certs
        .iter()
        .map(|der| Certificate::from_der(der).to_owned());
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    let config = TlsConfig::builder()
        .root_certs(RootCerts::from(authorities))
        .unversioned_rustls_crypto_provider(Arc::new(provider));
    Ok(config.build())
}
