//! Connections of a client to a node: directly or through a proxy, with TLS or without.

mod proxy;
mod tls;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustls::ClientConfig;
use ureq::config::ConfigBuilder;
use ureq::typestate::AgentScope;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{
    ConnectProxyConnector, ConnectionDetails, Connector, TcpConnector, Transport,
};
use ureq::{Agent, Error, Timeout};

pub use self::proxy::ClientProxy;
use self::tls::TlsTransport;

/// Way to the nodes.
#[derive(Debug, Clone, Default)]
pub struct ClientNetwork {
    /// Certificate check; `None` if no URL has `https`.
    pub tls: Option<Arc<ClientConfig>>,
    /// Tunnel for `https`. Requests without TLS use none, since the proxy could read their credentials.
    pub proxy: Option<ClientProxy>,
}

impl ClientNetwork {
    /// Creates an HTTP client.
    ///
    /// It follows no redirect, since other servers must not receive the credentials.
    #[must_use]
    pub fn agent(self, config: ConfigBuilder<AgentScope>) -> Agent {
        let proxy = self.proxy.as_ref().map(|proxy| proxy.address.clone());
        let config = config.http_status_as_error(false).max_redirects(0).proxy(proxy);
        let dialer = Dialer {
            network: self,
            needs_proxy: AtomicBool::new(false),
        };
        Agent::with_parts(config.build(), dialer, DefaultResolver::default())
    }
}

#[derive(Debug)]
struct Dialer {
    network: ClientNetwork,
    /// True while the proxy works after a direct connection has failed, which may have taken many seconds.
    needs_proxy: AtomicBool,
}

impl Connector for Dialer {
    type Out = Box<dyn Transport>;

    fn connect(&self, details: &ConnectionDetails<'_>, _: Option<()>) -> Result<Option<Self::Out>, Error> {
        // ureq also asks for the connection to the proxy itself, by a configuration without a proxy.
        let Some(proxy) = self
            .network
            .proxy
            .as_ref()
            .filter(|_| details.config.proxy().is_some())
        else {
            return self.open(&TcpConnector::default(), details);
        };
        let connect_directly = || {
            let addrs = details
                .resolver
                .resolve(details.uri, details.config, details.timeout)?;
            self.open(
                &TcpConnector::default(),
                &ConnectionDetails {
                    addrs,
                    ..restarted(details)
                },
            )
        };
        if !details.needs_tls() || proxy.exempts(details.uri) {
            return connect_directly();
        }
        let mut causes = String::new();
        if proxy.is_fallback && !self.needs_proxy.load(Ordering::Relaxed) {
            match connect_directly() {
                Ok(connected) => return Ok(connected),
                Err(error) => causes = format!("directly: {}; ", describe(&error)),
            }
        }
        let tunnel = self.open(&ConnectProxyConnector::default(), &restarted(details));
        self.needs_proxy.store(tunnel.is_ok(), Ordering::Relaxed);
        let (host, port) = (proxy.address.host(), proxy.address.port());
        tunnel.map_err(|error| {
            Error::Other(format!("{causes}through the proxy {host}:{port}: {}", describe(&error)).into())
        })
    }
}

impl Dialer {
    fn open(
        &self,
        way: &impl Connector,
        details: &ConnectionDetails<'_>,
    ) -> Result<Option<Box<dyn Transport>>, Error> {
        let plain = Box::new(way.connect(details, None)?.ok_or(Error::ConnectionFailed)?);
        Ok(Some(match (details.needs_tls(), &self.network.tls) {
            (false, _) => plain,
            (true, Some(tls)) => Box::new(TlsTransport::start(plain, tls, details)?),
            (true, None) => return Err(Error::TlsRequired),
        }))
    }
}

/// Returns the details for a further attempt, which gets the whole timeout.
fn restarted<'a>(details: &ConnectionDetails<'a>) -> ConnectionDetails<'a> {
    ConnectionDetails {
        now: (details.current_time)(),
        addrs: details.resolver.empty(),
        current_time: Arc::clone(&details.current_time),
        run_connector: Arc::clone(&details.run_connector),
        register_shutdown: Arc::clone(&details.register_shutdown),
        ..*details
    }
}

/// Returns true if a connection has failed because of the server's certificate.
#[must_use]
pub fn is_untrusted(error: &Error) -> bool {
    let Error::Io(error) = error else { return false };
    matches!(
        filegrid_trust::tls_error(error),
        Some(rustls::Error::InvalidCertificate(_))
    )
}

/// Returns the cause of a failed request for people.
#[must_use]
pub fn describe(error: &Error) -> String {
    match error {
        Error::Io(cause) if is_untrusted(error) => format!(
            "{}; use a name that the certificate has, and set SSL_CERT_FILE to the certificate if it is self-signed",
            filegrid_trust::describe_io(cause)
        ),
        Error::Io(cause) => filegrid_trust::describe_io(cause),
        Error::Timeout(Timeout::Connect) => "the connection attempt has timed out".to_owned(),
        Error::Timeout(_) => "the server has not answered in time".to_owned(),
        Error::Protocol(_) => "the reply is not valid HTTP; check the port, and if it needs https".to_owned(),
        Error::ConnectProxyFailed(cause) => {
            let status = cause
                .rsplit('/')
                .next()
                .and_then(|status| status.parse::<ureq::http::StatusCode>().ok());
            status.map_or_else(
                || cause.clone(),
                |status| format!("it has refused the tunnel with {status}"),
            )
        }
        Error::Other(cause) => cause.to_string(),
        other => other.to_string(),
    }
}
