//! Addresses and host keys with which clients connect.

use filegrid_http::exchange::Exchange;
use serde::Serialize;

use crate::ApiSettings;

/// Ports at which clients reach the process, and its host keys.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ServicePorts {
    /// Scheme and port of the REST API; with TLS if the node has that.
    #[serde(skip)]
    pub http: Option<(&'static str, u16)>,
    /// URL of the pages for a browser on this machine.
    #[serde(skip)]
    pub own_url: Option<String>,
    /// URL of the console for a browser on this machine.
    #[serde(skip)]
    pub console_url: Option<String>,
    /// SFTP and SCP.
    pub sftp_port: Option<u16>,
    /// FTP with explicit TLS.
    pub ftp_port: Option<u16>,
    /// FTP with implicit TLS.
    pub ftps_port: Option<u16>,
    /// Keys that the SSH server shows.
    pub host_keys: Vec<PublicHostKey>,
}

/// Public part of a host key.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PublicHostKey {
    /// Fingerprint, as clients show it.
    pub fingerprint: String,
    /// Type and key, as in `known_hosts`.
    pub public_key: String,
}

/// All that a client needs besides its login.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ConnectionJson {
    pub(crate) url: String,
    pub(crate) webdav_url: String,
    pub(crate) host: String,
    #[serde(flatten)]
    pub(crate) ports: ServicePorts,
}

impl ConnectionJson {
    /// Describes the cluster whose REST API has this URL.
    pub(crate) fn at(url: String, settings: &ApiSettings) -> Self {
        let authority = url.split_once("://").map_or(url.as_str(), |(_, rest)| rest);
        Self {
            host: without_port(authority).trim_matches(['[', ']']).to_owned(),
            webdav_url: format!("{url}/dav/"),
            ports: settings.ports.get().cloned().unwrap_or_default(),
            url,
        }
    }

    /// Describes the cluster to the operator, whose request has arrived at another port.
    pub(crate) fn for_operator(exchange: &Exchange, settings: &ApiSettings) -> Self {
        Self::at(url_for_operator(exchange, settings), settings)
    }
}

/// Returns the URL at which clients reach the node, for a request to the operator's port.
pub(crate) fn url_for_operator(exchange: &Exchange, settings: &ApiSettings) -> String {
    settings.external_url.clone().unwrap_or_else(|| {
        let host = String::from_utf8_lossy(exchange.head().header("host").unwrap_or(b"localhost"));
        let (scheme, port) = settings
            .ports
            .get()
            .and_then(|ports| ports.http)
            .unwrap_or(("https", 443));
        format!("{scheme}://{}:{port}", without_port(&host))
    })
}

fn without_port(authority: &str) -> &str {
    let parts = authority
        .rsplit_once(':')
        .filter(|(_, port)| port.parse::<u16>().is_ok());
    parts.map_or(authority, |(host, _)| host)
}
