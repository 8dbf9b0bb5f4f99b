//! Proxy and trusted certificates for connections to the HTTP listeners of nodes.

use std::path::Path;
use std::sync::Arc;

use filegrid_common::config_loader::variables;
use filegrid_transfer::network::{ClientNetwork, ClientProxy};
use rustls::ClientConfig;

use crate::settings;

/// Returns the way to the REST API at some URLs. `proxy` is the value of `--proxy`.
pub(crate) fn to_servers(
    urls: &[String],
    proxy: Option<&str>,
    config: Option<&Path>,
) -> Result<ClientNetwork, String> {
    let Some(url) = urls.iter().find(|url| url.starts_with("https:")) else {
        return match proxy {
            None | Some("") => Ok(ClientNetwork::default()),
            Some(_) => Err(
                "cannot use --proxy: it could read the credentials; use a --server with https://".to_owned(),
            ),
        };
    };
    let configured = settings::load_proxy(config, variables())?;
    let proxy = match proxy.unwrap_or(&configured) {
        "" => ClientProxy::of_environment(),
        // The URL is not repeated, because it may contain a password.
        named => Some(
            ClientProxy::named(named)
                .ok_or("cannot use the proxy: expected http://[USER:PASSWORD@]HOST:PORT")?,
        ),
    };
    Ok(ClientNetwork {
        tls: Some(tls_for(url)?),
        proxy,
    })
}

/// Returns a configuration that trusts the authorities of this machine, or those in `SSL_CERT_FILE`.
///
/// # Errors
///
/// Message that names `url`, if there are none.
pub(crate) fn tls_for(url: &str) -> Result<Arc<ClientConfig>, String> {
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
    filegrid_trust::client_config(found.certs).map(Arc::new)
}
