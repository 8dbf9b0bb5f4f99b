//! Connects to other servers, by TCP or TLS, directly or through the proxy of the operator.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use filegrid_common::tasks;
use filegrid_trust::TrustedCertificates;
use hyper::Uri;
use rustls::RootCertStore;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::dial::dial;
use super::idle_timeout::IdleTimeout;
use super::stream::OutboundStream;
use super::{AllowedNetworks, ByteStream, HttpProxy, OutboundError};
use crate::limits::{
    OUTBOUND_CONNECT_TIMEOUT, OUTBOUND_IDLE_TIMEOUT, OUTBOUND_LOOKUPS_MAX_COUNT, OUTBOUND_TIMEOUT,
};

/// Time to connect to a service beside this machine, whose address may swallow all packets.
const NEARBY_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Bytes that a TLS connection reads at a time: two records. Without a buffer, `rustls` reads 4 KiB.
const TLS_READ_BYTES: usize = 32 << 10;

/// Certificates of the system, which take milliseconds to read.
///
/// A system without certificates can still use `outbound_ca` and plain HTTP.
static SYSTEM_CERTIFICATES: LazyLock<Vec<CertificateDer<'static>>> =
    LazyLock::new(|| rustls_native_certs::load_native_certs().certs);

/// Opens connections to other servers. Cheap to clone.
#[derive(Clone)]
pub struct Connector {
    settings: Arc<Settings>,
    /// Limits the look-ups of host names, each of which occupies a thread.
    lookups: Arc<Semaphore>,
}

impl std::fmt::Debug for Connector {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Connector").finish_non_exhaustive()
    }
}

#[derive(Clone)]
struct Settings {
    allowed: AllowedNetworks,
    proxy: Option<HttpProxy>,
    tls: TlsConnector,
    /// Also announces HTTP/1.1 by ALPN.
    https: TlsConnector,
    trusted: Arc<TrustedCertificates>,
    idle_timeout: Duration,
    connect_timeout: Duration,
}

impl Connector {
    /// Creates a connector that trusts the system's certificates, and those in the file `ca`.
    ///
    /// `allowed` applies to direct connections. For the others, the proxy decides.
    ///
    /// # Errors
    ///
    /// A message for the operator if the file cannot be used.
    pub fn new(
        allowed: AllowedNetworks,
        proxy: Option<HttpProxy>,
        ca: Option<&Path>,
    ) -> Result<Self, String> {
        let mut certificates = ca.map(read_certificates).transpose()?.unwrap_or_default();
        certificates.extend(
            SYSTEM_CERTIFICATES
                .iter()
                .map(|der| CertificateDer::from(der.as_ref())),
        );
        let trusted = Arc::new(TrustedCertificates::new(certificates));
        let tls = TlsConnector::from(Arc::new(Arc::clone(&trusted).client_config()?));
        let mut config = Arc::clone(&trusted).client_config()?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let settings = Settings {
            allowed,
            proxy,
            tls,
            https: TlsConnector::from(Arc::new(config)),
            trusted,
            idle_timeout: OUTBOUND_IDLE_TIMEOUT,
            connect_timeout: OUTBOUND_CONNECT_TIMEOUT,
        };
        Ok(Self {
            settings: Arc::new(settings),
            lookups: Arc::new(Semaphore::new(OUTBOUND_LOOKUPS_MAX_COUNT)),
        })
    }

    /// Returns a connector for another customer. Dead name servers of one customer do not delay the others.
    #[must_use]
    pub fn for_customer(&self) -> Self {
        Self {
            settings: Arc::clone(&self.settings),
            lookups: Arc::new(Semaphore::new(OUTBOUND_LOOKUPS_MAX_COUNT)),
        }
    }

    /// Returns a connector with the same proxy and certificates that may reach other networks.
    #[must_use]
    pub fn with_networks(&self, allowed: AllowedNetworks) -> Self {
        self.changed(|settings| settings.allowed = allowed)
    }

    /// Returns a connector that never uses the proxy.
    #[must_use]
    pub fn without_proxy(&self) -> Self {
        self.changed(|settings| settings.proxy = None)
    }

    /// Returns a connector for services beside this machine. It never uses the proxy.
    #[must_use]
    pub fn for_nearby(&self) -> Self {
        self.without_proxy()
            .changed(|settings| settings.connect_timeout = NEARBY_CONNECT_TIMEOUT)
    }

    /// Returns a connector for the operator's mail server or scanner. It reaches all networks directly.
    #[must_use]
    pub fn for_own_service(&self, connect_timeout: Duration) -> Self {
        self.for_customer().changed(|settings| {
            settings.proxy = None;
            settings.allowed = AllowedNetworks::all();
            settings.connect_timeout = connect_timeout;
        })
    }

    /// Returns a connector whose HTTP connections may be silent for another time than usual.
    #[must_use]
    pub fn with_idle_timeout(&self, idle_timeout: Duration) -> Self {
        self.changed(|settings| settings.idle_timeout = idle_timeout)
    }

    fn changed(&self, change: impl FnOnce(&mut Settings)) -> Self {
        let mut connector = self.clone();
        change(Arc::make_mut(&mut connector.settings));
        connector
    }

    /// Returns the check of certificates, for a protocol that makes its own handshakes.
    #[must_use]
    pub fn verifier(&self) -> Arc<dyn ServerCertVerifier> {
        Arc::clone(&self.settings.trusted) as _
    }

    /// Returns true if connections to a host go through the proxy, which is then their peer.
    #[must_use]
    pub fn uses_proxy(&self, host: &str) -> bool {
        self.proxy_for(host).is_some()
    }

    fn proxy_for(&self, host: &str) -> Option<&HttpProxy> {
        self.settings.proxy.as_ref().filter(|proxy| proxy.serves(host))
    }

    /// Returns the proxy that reads and forwards the requests for a URL.
    ///
    /// Plain HTTP uses no tunnel, because many proxies refuse tunnels to other ports than 443.
    pub(super) fn forwarding_proxy(&self, url: &Uri) -> Option<&HttpProxy> {
        self.proxy_for(url.host().filter(|_| !is_https(url))?)
    }

    /// Connects to a server by TCP. The caller limits the time for the name server and the proxy.
    ///
    /// # Errors
    ///
    /// The reason why the server cannot or must not be reached.
    pub async fn connect(&self, host: &str, port: u16) -> Result<TcpStream, OutboundError> {
        let Some(proxy) = self.proxy_for(host) else {
            return self.connect_directly(host, port, &self.settings.allowed).await;
        };
        let mut stream = self.connect_to_proxy(proxy).await?;
        proxy.open_tunnel(&mut stream, host, port).await?;
        Ok(stream)
    }

    /// Returns true if all addresses of a host are in forbidden networks. The caller limits the time.
    pub async fn forbids(&self, host: &str) -> bool {
        if self.uses_proxy(host) {
            return false;
        }
        let found = self.resolve_within(host, 0, &self.settings.allowed).await;
        found.is_ok_and(|found| found.is_empty())
    }

    /// Begins TLS on a connection to a host. The caller limits the time.
    ///
    /// # Errors
    ///
    /// The reason why the handshake has failed.
    pub async fn start_tls(
        &self,
        host: &str,
        stream: TcpStream,
    ) -> Result<Box<dyn ByteStream>, OutboundError> {
        Ok(Box::new(
            self.settings.tls.connect(server_name(host)?, stream).await?,
        ))
    }

    /// Connects to the server of a URL, for the HTTP client.
    pub(super) async fn connect_to_url(&self, url: &Uri) -> Result<OutboundStream, OutboundError> {
        let host = url
            .host()
            .ok_or_else(|| OutboundError::temporary("the URL has no host"))?;
        let idle = self.settings.idle_timeout;
        let connect = async {
            if let Some(proxy) = self.forwarding_proxy(url) {
                let stream = self.connect_to_proxy(proxy).await?;
                return Ok(OutboundStream::new(IdleTimeout::new(stream, idle), true));
            }
            if !is_https(url) {
                let stream = self.connect(host, url.port_u16().unwrap_or(80)).await?;
                return Ok(OutboundStream::new(IdleTimeout::new(stream, idle), false));
            }
            let name = server_name(host)?;
            let stream = self.connect(host, url.port_u16().unwrap_or(443)).await?;
            let stream = BufReader::with_capacity(TLS_READ_BYTES, stream);
            let stream = self.settings.https.connect(name, stream).await?;
            Ok(OutboundStream::new(IdleTimeout::new(stream, idle), false))
        };
        timeout(OUTBOUND_TIMEOUT, connect).await.map_err(|_| {
            OutboundError::temporary(match self.proxy_for(host) {
                Some(_) => "the connection through the outbound proxy timed out",
                None => "the connection timed out",
            })
        })?
    }

    async fn connect_to_proxy(&self, proxy: &HttpProxy) -> Result<TcpStream, OutboundError> {
        let connected = self
            .connect_directly(&proxy.host, proxy.port, &AllowedNetworks::all())
            .await;
        connected
            .map_err(|error| OutboundError::temporary(format!("cannot reach the outbound proxy: {error}")))
    }

    /// Resolves a host, and connects to the first of its allowed addresses that responds.
    ///
    /// Each connection uses an address that was checked: another look-up may return a different one.
    async fn connect_directly(
        &self,
        host: &str,
        port: u16,
        allowed: &AllowedNetworks,
    ) -> Result<TcpStream, OutboundError> {
        let found = self.resolve_within(host, port, allowed).await;
        let found = found.map_err(|_| OutboundError::temporary("cannot resolve the name of the host"))?;
        if found.is_empty() {
            return Err(OutboundError::permanent(format!(
                "the host has a private or special address, and the operator does not allow its network: see the \
                 setting {}",
                allowed.setting
            )));
        }
        Ok(dial(&found, self.settings.connect_timeout).await?)
    }

    /// Returns those addresses of a host that are in allowed networks.
    async fn resolve_within(
        &self,
        host: &str,
        port: u16,
        allowed: &AllowedNetworks,
    ) -> io::Result<Vec<SocketAddr>> {
        let mut found = self.resolve(without_brackets(host), port).await?;
        found.retain(|address| allowed.allow(address.ip()));
        Ok(found)
    }

    /// Returns the addresses of a host.
    async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(address, port)]);
        }
        let (host, lookups) = (host.to_owned(), Arc::clone(&self.lookups));
        let permit = lookups.acquire_owned().await.map_err(io::Error::other)?;
        let lookup = move || {
            let found = (host.as_str(), port).to_socket_addrs();
            // A dead name server occupies the thread for longer than the caller waits.
            drop(permit);
            found.map(Iterator::collect)
        };
        tasks::spawn_blocking(lookup).await.map_err(io::Error::other)?
    }
}

fn server_name(host: &str) -> Result<ServerName<'static>, OutboundError> {
    ServerName::try_from(without_brackets(host).to_owned())
        .map_err(|_| OutboundError::temporary("the URL has an invalid host"))
}

fn is_https(url: &Uri) -> bool {
    url.scheme_str() == Some("https")
}

pub(super) fn without_brackets(host: &str) -> &str {
    host.trim_start_matches('[').trim_end_matches(']')
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let certificates = filegrid_common::key_file::certificates(path)?;
    let is_malformed =
        |certificate: &CertificateDer| RootCertStore::empty().add(certificate.clone()).is_err();
    match certificates.iter().position(is_malformed) {
        Some(index) => Err(format!(
            "cannot load {}: certificate {} is malformed",
            path.display(),
            index + 1
        )),
        None => Ok(certificates),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn connector(networks: &[&str]) -> Connector {
        let networks: Vec<_> = networks.iter().map(|network| (*network).to_owned()).collect();
        Connector::new(
            AllowedNetworks::parse("webhook_networks", &networks).unwrap(),
            None,
            None,
        )
        .unwrap()
    }

    #[tokio::test]
    async fn loopback_is_refused_in_all_forms() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let refusing = connector(&[]);
        for host in [
            "127.0.0.1",
            "localhost",
            "127.1",
            "2130706433",
            "0.0.0.0",
            "[::ffff:127.0.0.1]",
            "[::1]",
        ] {
            // A resolver may also reject unusual forms.
            let error = refusing.connect(host, port).await.unwrap_err();
            let causes = ["webhook_networks", "cannot resolve"];
            assert!(
                causes.iter().any(|cause| error.text.contains(cause)),
                "{host}: {error}"
            );
        }
        connector(&["127.0.0.0/8"])
            .connect("127.0.0.1", port)
            .await
            .unwrap();
    }

    #[tokio::test]
    async fn only_allowed_addresses_of_a_host_are_used() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let none = connector(&["::1"]).connect("127.0.0.1", port).await;
        assert!(none.unwrap_err().text.contains("does not allow its network"));
        let stream = connector(&["127.0.0.1"]).connect("localhost", port).await;
        assert!(stream.unwrap().peer_addr().unwrap().is_ipv4());
    }

    #[tokio::test]
    async fn look_ups_of_one_customer_do_not_delay_another() {
        let busy = connector(&[]);
        let permits = u32::try_from(OUTBOUND_LOOKUPS_MAX_COUNT).unwrap();
        let _permits = busy.lookups.acquire_many(permits).await.unwrap();
        let waiting = timeout(Duration::from_millis(50), busy.resolve("localhost", 1));
        assert!(waiting.await.is_err());
        // An address needs no look-up.
        assert_eq!(busy.resolve("::1", 1).await.unwrap().len(), 1);
        assert!(
            !busy
                .for_customer()
                .resolve("localhost", 1)
                .await
                .unwrap()
                .is_empty()
        );
    }

    #[test]
    fn a_file_without_certificates_is_reported() {
        let error = Connector::new(AllowedNetworks::default(), None, Some(Path::new("/missing.pem")));
        assert!(error.is_err_and(|error| error.contains("/missing.pem")));
    }
}
