//! Mutual TLS 1.3 with the cluster's own certificate authority. Certificates contain role and name.

use std::fs::File;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig, version};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::{CertificateAuthority, Identity, PeerRole};
use crate::{expiry, key_file};

/// DNS name that clients verify. Every member's certificate has it besides its own name.
pub(super) const ANY_MEMBER: &str = "member.filegrid";

/// Paths of certificates and a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// Certificate of the authority.
    pub authority: PathBuf,
    /// Certificate of this process.
    pub certificate: PathBuf,
    /// Private key of this process.
    pub key: PathBuf,
}

/// Source of the key and certificate of a process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Credentials {
    /// Files that an operator has created for this process.
    Files(TlsFiles),
    /// A secret that all processes of a cluster share: the private key of the authority.
    ///
    /// Each process signs its own certificate with it.
    SharedSecret(PathBuf),
}

impl Credentials {
    /// Reads the files. A member creates the shared secret if it is missing.
    ///
    /// # Errors
    ///
    /// A message that names the file and the cause.
    pub fn load(&self, identity: &Identity) -> Result<Security, String> {
        let path = match self {
            Self::Files(files) => return Security::from_files(files),
            Self::SharedSecret(path) => path,
        };
        if identity.role == PeerRole::Member {
            create_secret(path).map_err(|error| format!("cannot create {}: {error}", path.display()))?;
        }
        check_secret(path).map_err(|error| {
            format!(
                "cannot read the shared secret {}: {error}; the first member creates it, all others need the same file",
                path.display()
            )
        })?;
        let authority = CertificateAuthority::from_key_file(path)?;
        Security::self_signed(&authority, identity)
            .map_err(|error| format!("cannot use {}: {error}", path.display()))
    }
}

/// Creates the secret unless it exists.
///
/// If several processes do so at once, all of them use the file of the first.
fn create_secret(path: &Path) -> Result<(), Box<dyn std::error::Error>> {
    if path.exists() {
        return Ok(());
    }
    let (_, key) = CertificateAuthority::generate()?;
    Ok(crate::atomic_file::create(path, key.as_bytes())?)
}

/// Checks that this process can read the secret, and other users cannot.
fn check_secret(path: &Path) -> std::io::Result<()> {
    let mode = File::open(path)?.metadata()?.permissions().mode();
    if mode & 0o007 != 0 {
        return Err(std::io::Error::other(format!(
            "all users can read it (mode {:o}); run chmod 600",
            mode & 0o777
        )));
    }
    Ok(())
}

/// Encryption and authentication of connections.
#[derive(Clone)]
pub enum Security {
    /// None, and only on loopback: for tests and benchmarks. No configuration selects it.
    Plain,
    /// Mutual TLS.
    Tls {
        /// Accepts connections.
        acceptor: TlsAcceptor,
        /// Opens connections.
        connector: TlsConnector,
    },
}

impl std::fmt::Debug for Security {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Plain => "plain text",
            Self::Tls { .. } => "TLS",
        })
    }
}

/// Receiving half of a connection.
pub type Reader = Box<dyn AsyncRead + Send + Unpin>;
/// Sending half of a connection.
pub type Writer = Box<dyn AsyncWrite + Send + Unpin>;

/// Both halves of a connection, and the identities in the peer's certificate.
pub(super) struct Stream {
    pub(super) reader: Reader,
    pub(super) writer: Writer,
    pub(super) identities: Option<Vec<Identity>>,
}

impl Security {
    /// Loads certificates and key from files.
    ///
    /// # Errors
    ///
    /// A message that names the file and the cause.
    pub(crate) fn from_files(files: &TlsFiles) -> Result<Self, String> {
        let authority = key_file::certificates(&files.authority)?;
        expiry::note(&files.authority, &authority);
        let (chain, key) = key_file::chain_and_key(&files.certificate, &files.key)?;
        Self::new(&authority, chain, key)
            .map_err(|error| format!("cannot use {}: {error}", files.certificate.display()))
    }

    /// Creates the TLS configurations of a process that shares a secret of random bytes with its peer.
    ///
    /// # Errors
    ///
    /// A message with the cause, if the system returns no random bytes.
    pub fn from_seed(seed: &[u8; 32], identity: &Identity) -> Result<Self, String> {
        let create = || Self::self_signed(&CertificateAuthority::from_seed(seed)?, identity);
        create().map_err(|error| format!("cannot create a certificate: {error}"))
    }

    fn self_signed(
        authority: &CertificateAuthority,
        identity: &Identity,
    ) -> Result<Self, Box<dyn std::error::Error>> {
        let own = authority.certify(identity)?;
        Ok(Self::from_pem(
            authority.certificate(),
            &own.certificate,
            &own.key,
        )?)
    }

    /// Creates the TLS configurations from an authority, a certificate and its key, all in PEM.
    ///
    /// # Errors
    ///
    /// A message with the cause.
    pub fn from_pem(authority: &str, certificate: &str, key: &str) -> Result<Self, String> {
        let create = || -> Result<Self, Box<dyn std::error::Error>> {
            let parse = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes());
            let key = PrivateKeyDer::from_pem_slice(key.as_bytes())?;
            Ok(Self::new(&[parse(authority)?], vec![parse(certificate)?], key)?)
        };
        create().map_err(|error| error.to_string())
    }

    /// Creates the TLS configurations from certificates and a key.
    ///
    /// # Errors
    ///
    /// If the certificates and the key do not match.
    pub fn new(
        authority: &[CertificateDer<'static>],
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<Self, rustls::Error> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let mut roots = RootCertStore::empty();
        for certificate in authority {
            roots.add(certificate.clone())?;
        }
        let roots = Arc::new(roots);
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider))
            .build()
            .map_err(|error| rustls::Error::General(error.to_string()))?;
        let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&version::TLS13])?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain.clone(), key.clone_key())?;
        let client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&version::TLS13])?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key)?;
        Ok(Self::Tls {
            acceptor: TlsAcceptor::from(Arc::new(server)),
            connector: TlsConnector::from(Arc::new(client)),
        })
    }

    /// Checks that a connection to or from an address is permitted.
    ///
    /// # Errors
    ///
    /// A message with the cause.
    pub fn allows(&self, address: &SocketAddr) -> Result<(), String> {
        match self {
            Self::Plain if !address.ip().to_canonical().is_loopback() => Err(format!(
                "cannot use {address} without TLS: plain text is only allowed on loopback"
            )),
            _ => Ok(()),
        }
    }

    /// Returns the TLS configurations for other listeners and clients of this process; `None` without TLS.
    #[must_use]
    pub fn configs(&self) -> Option<(&Arc<ServerConfig>, &Arc<ClientConfig>)> {
        match self {
            Self::Plain => None,
            Self::Tls { acceptor, connector } => Some((acceptor.config(), connector.config())),
        }
    }

    pub(super) async fn accept(&self, stream: TcpStream) -> std::io::Result<Stream> {
        match self {
            Self::Plain => Ok(plain(stream)),
            Self::Tls { acceptor, .. } => Ok(encrypted(acceptor.accept(stream).await?.into())),
        }
    }

    /// Does the TLS handshake with a node that has connected, and returns the ID in its certificate.
    ///
    /// # Errors
    ///
    /// If the certificate belongs to no node, or the handshake fails.
    pub async fn accept_node(&self, stream: TcpStream) -> std::io::Result<(u64, Reader, Writer)> {
        let stream = self.accept(stream).await?;
        let node = stream.identities.iter().flatten().find_map(Identity::node_id);
        let node = node.ok_or_else(|| std::io::Error::other("the certificate does not belong to a node"))?;
        Ok((node, stream.reader, stream.writer))
    }

    pub(super) async fn connect(&self, stream: TcpStream) -> std::io::Result<Stream> {
        match self {
            Self::Plain => Ok(plain(stream)),
            Self::Tls { connector, .. } => {
                let name = ServerName::try_from(ANY_MEMBER).map_err(std::io::Error::other)?;
                Ok(encrypted(connector.connect(name, stream).await?.into()))
            }
        }
    }

    /// Does the TLS handshake with a peer, whose certificate must contain the identity `peer`.
    ///
    /// # Errors
    ///
    /// If the certificate belongs to somebody else, or the handshake fails.
    pub async fn connect_to(&self, peer: &Identity, stream: TcpStream) -> std::io::Result<(Reader, Writer)> {
        let Self::Tls { connector, .. } = self else {
            let Stream { reader, writer, .. } = plain(stream);
            return Ok((reader, writer));
        };
        let name = peer.certificate_names().into_iter().next().unwrap_or_default();
        let name = ServerName::try_from(name).map_err(std::io::Error::other)?;
        let (reader, writer) = tokio::io::split(connector.connect(name, stream).await?);
        Ok((Box::new(reader), Box::new(writer)))
    }
}

fn encrypted(stream: TlsStream<TcpStream>) -> Stream {
    // The handshake has verified the chain.
    let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let identities = certificate.map(Identity::of_certificate).unwrap_or_default();
    let (reader, writer) = tokio::io::split(stream);
    Stream {
        reader: Box::new(reader),
        writer: Box::new(writer),
        identities: Some(identities),
    }
}

fn plain(stream: TcpStream) -> Stream {
    let (reader, writer) = stream.into_split();
    Stream {
        reader: Box::new(reader),
        writer: Box::new(writer),
        identities: None,
    }
}

/// Returns the identities in the first certificate of a file that has any.
///
/// # Errors
///
/// A message that names the file and the cause.
pub fn identities_of(file: &Path) -> Result<Vec<Identity>, String> {
    let certificates = key_file::certificates(file)?;
    let mut all = certificates.iter().map(Identity::of_certificate);
    Ok(all.find(|identities| !identities.is_empty()).unwrap_or_default())
}
