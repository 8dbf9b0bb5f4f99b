//! Certificate authority of a cluster: signs a certificate for each member, node and operator.

use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, DnType, Error, IsCa, Issuer, KeyPair, KeyUsagePurpose};

use super::Identity;
use crate::key_file;

/// Signs certificates of one cluster.
///
/// They do not expire. To lock somebody out, an operator removes them from the cluster. If the key of the
/// authority has leaked, the authority must be replaced.
pub struct CertificateAuthority {
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
}

/// A private key and the certificate for it, in PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyAndCertificate {
    /// The private key.
    pub key: String,
    /// The certificate.
    pub certificate: String,
}

/// The same parameters each time, so that the key is enough to continue signing.
fn own_params() -> CertificateParams {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.distinguished_name.remove(DnType::CommonName);
    params
        .distinguished_name
        .push(DnType::CommonName, "filegrid cluster authority");
    params
}

impl CertificateAuthority {
    /// Creates an authority and returns its private key in PEM.
    ///
    /// # Errors
    ///
    /// If the system returns no random bytes.
    pub fn generate() -> Result<(Self, String), Error> {
        let key = KeyPair::generate()?;
        let pem = key.serialize_pem();
        Self::new(key).map(|authority| (authority, pem))
    }

    /// Continues with the private key of an authority.
    ///
    /// # Errors
    ///
    /// A message that names the file and the cause.
    pub fn from_key_file(path: &Path) -> Result<Self, String> {
        let key = KeyPair::try_from(&key_file::private_key(path)?);
        key.and_then(Self::new)
            .map_err(|error| format!("cannot use {}: {error}", path.display()))
    }

    /// Continues with the private key of an authority, in PEM.
    pub(crate) fn from_key(pem: &str) -> Result<Self, Error> {
        Self::new(KeyPair::from_pem(pem)?)
    }

    /// Returns the authority whose Ed25519 key is these random bytes.
    ///
    /// # Errors
    ///
    /// If its certificate cannot be signed.
    pub fn from_seed(seed: &[u8; 32]) -> Result<Self, Error> {
        // RFC 8410, section 7.
        const PKCS8: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
        Self::new(KeyPair::try_from([PKCS8, seed].concat())?)
    }

    fn new(key: KeyPair) -> Result<Self, Error> {
        Ok(Self {
            certificate: own_params().self_signed(&key)?.pem(),
            issuer: Issuer::new(own_params(), key),
        })
    }

    /// Returns the authority's certificate in PEM, which others need to verify its signatures.
    #[must_use]
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// Signs a certificate for a new key.
    ///
    /// # Errors
    ///
    /// If the name of the identity does not fit into a certificate.
    pub fn certify(&self, identity: &Identity) -> Result<KeyAndCertificate, Error> {
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::new(identity.certificate_names())?;
        params.distinguished_name.remove(DnType::CommonName);
        params
            .distinguished_name
            .push(DnType::CommonName, format!("filegrid {identity}"));
        Ok(KeyAndCertificate {
            certificate: params.signed_by(&key, &self.issuer)?.pem(),
            key: key.serialize_pem(),
        })
    }
}
