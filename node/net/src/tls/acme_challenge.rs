//! Certificates that prove to an ACME authority that a name leads here (TLS-ALPN-01, RFC 8737).

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use rcgen::{CertificateParams, CustomExtension, KeyPair};
use rustls::crypto::aws_lc_rs::sign::any_ecdsa_type;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::server::ClientHello;
use rustls::sign::CertifiedKey;

/// ALPN protocol of the connections by which an authority checks a name.
pub(super) const ACME_PROTOCOL: &[u8] = b"acme-tls/1";

/// Answers to the challenges of an authority, by host name. All shards share them.
#[derive(Debug, Default)]
pub struct AcmeChallenges(Mutex<HashMap<String, Arc<CertifiedKey>>>);

impl AcmeChallenges {
    /// Answers the challenge for a name from now on.
    ///
    /// `digest` is the SHA-256 digest of its key authorization.
    ///
    /// # Errors
    ///
    /// Returns a message if the certificate cannot be created.
    pub fn add(&self, name: &str, digest: &[u8]) -> Result<(), String> {
        let failed = |error: &dyn std::fmt::Display| {
            format!("cannot create the certificate that proves {name}: {error}")
        };
        let key = KeyPair::generate().map_err(|error| failed(&error))?;
        let mut params = CertificateParams::new([name.to_owned()]).map_err(|error| failed(&error))?;
        params.custom_extensions = vec![CustomExtension::new_acme_identifier(digest)];
        let certificate = params.self_signed(&key).map_err(|error| failed(&error))?;
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der()));
        let key = any_ecdsa_type(&key).map_err(|error| failed(&error))?;
        // `CertifiedKey::from_der` would refuse the critical extension, which it does not know.
        let certified = CertifiedKey::new(vec![certificate.der().clone()], key);
        self.lock().insert(name.to_lowercase(), Arc::new(certified));
        Ok(())
    }

    /// Ends the answers to all challenges.
    pub fn clear(&self) {
        self.lock().clear();
    }

    /// Returns the certificate for a client that checks a name.
    pub(super) fn find(&self, hello: &ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.lock().get(hello.server_name()?).cloned()
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, HashMap<String, Arc<CertifiedKey>>> {
        self.0.lock()
    }
}

/// Returns true if a client only checks a name.
pub(super) fn is_challenge(hello: &ClientHello<'_>) -> bool {
    hello
        .alpn()
        .is_some_and(|protocols| protocols.eq([ACME_PROTOCOL]))
}
