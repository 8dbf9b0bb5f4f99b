//! Server certificates, loaded from files and reloaded when the files change.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use aws_lc_rs::digest;
use filegrid_base::clock;
use filegrid_common::{expiry, key_file, threads};
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::ServerName;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use webpki::EndEntityCert;

use super::acme_challenge::{AcmeChallenges, is_challenge};

/// Interval between checks of the files.
///
/// A change is loaded only after one more check without a change, so that a chain and its key are loaded together
/// even if they are written one after the other.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// Files of a certificate chain and its private key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateFiles {
    /// Certificate chain, in any order.
    pub chain: PathBuf,
    /// Private key as PKCS#8, PKCS#1 or SEC1.
    pub key: PathBuf,
}

impl CertificateFiles {
    /// Loads the files, and returns the reasons why clients would refuse the certificate for a host name.
    ///
    /// # Errors
    ///
    /// Returns a message if a file cannot be read, or the key belongs to another certificate.
    pub fn check(&self, name: &str) -> Result<Vec<String>, String> {
        let certified = load_one(self, &default_provider())?;
        let (chain, mut problems) = (self.chain.display(), Vec::new());
        if !ServerName::try_from(name).is_ok_and(|name| is_for(&certified, &name)) {
            problems.push(format!("the certificate in {chain} is not for {name}"));
        }
        let expires_at = expiry::earliest(&certified.cert).map(|expiry| expiry.expires_s);
        if expires_at.is_some_and(|time_s| time_s < clock::now_ms() / 1000) {
            problems.push(format!("the certificate in {chain} has expired"));
        }
        Ok(problems)
    }
}

/// Certificates, selected by the server name that a client requests. The first is the default.
#[derive(Debug)]
pub struct Certificates {
    files: Vec<CertificateFiles>,
    /// Used while the files do not exist, because an authority has not issued the certificate yet.
    fallback: Option<CertificateFiles>,
    provider: Arc<CryptoProvider>,
    current: ArcSwap<Vec<Arc<CertifiedKey>>>,
    challenges: AcmeChallenges,
}

impl Certificates {
    /// Loads the files, or those of the fallback if the files do not exist or are damaged.
    ///
    /// # Errors
    ///
    /// Returns a message with the file and the cause.
    pub(super) fn open(
        files: Vec<CertificateFiles>,
        fallback: Option<CertificateFiles>,
        provider: Arc<CryptoProvider>,
    ) -> Result<Arc<Self>, String> {
        let certificates = Self {
            files,
            fallback,
            provider,
            current: ArcSwap::default(),
            challenges: AcmeChallenges::default(),
        };
        if let Err(error) = certificates.reload() {
            let Some(fallback) = &certificates.fallback else {
                return Err(error);
            };
            tracing::error!(
                error,
                "using a self-signed certificate until the damaged one is replaced"
            );
            let loaded = load(slice::from_ref(fallback), &certificates.provider)?;
            certificates.current.store(Arc::new(loaded));
        }
        Ok(Arc::new(certificates))
    }

    /// Reloads the files. New connections use the new certificates.
    ///
    /// # Errors
    ///
    /// Fails like [`Certificates::open`]. The previous certificates stay in use then.
    pub fn reload(&self) -> Result<(), String> {
        let files = match &self.fallback {
            Some(fallback) if !self.files.iter().all(|files| files.chain.exists()) => {
                slice::from_ref(fallback)
            }
            _ => self.files.as_slice(),
        };
        self.current.store(Arc::new(load(files, &self.provider)?));
        Ok(())
    }

    /// Returns the answers to challenges of an ACME authority.
    #[must_use]
    pub fn challenges(&self) -> &AcmeChallenges {
        &self.challenges
    }

    /// Returns the SHA-256 fingerprint of the default certificate, in the form that clients display.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        let current = self.current.load();
        let certificate = current.first().and_then(|certified| certified.cert.first());
        let sum = digest::digest(&digest::SHA256, certificate.map_or(&[], |der| der.as_ref()));
        let shown: Vec<_> = sum.as_ref().iter().map(|byte| format!("{byte:02X}")).collect();
        shown.join(":")
    }

    /// Watches the files in a thread, until the certificates are dropped.
    ///
    /// # Errors
    ///
    /// Fails if the thread cannot be started.
    pub(super) fn watch(self: &Arc<Self>) -> std::io::Result<()> {
        let mut loaded = stamps(&self.files);
        let mut seen = loaded.clone();
        threads::spawn_periodic("certificates", self, WATCH_INTERVAL, move |certificates| {
            let now = stamps(&certificates.files);
            if now != loaded && now == seen {
                certificates.reload_and_log();
                loaded.clone_from(&now);
            }
            seen = now;
        })
    }

    /// Reloads the files and logs the result.
    pub fn reload_and_log(&self) {
        match self.reload() {
            Ok(()) => tracing::info!(sha256 = self.fingerprint(), "certificates reloaded"),
            Err(error) => tracing::error!(
                error,
                "cannot reload the certificates; the previous ones stay in use"
            ),
        }
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        if is_challenge(&hello) {
            return self.challenges.find(&hello);
        }
        let current = self.current.load();
        let named = || {
            let name = ServerName::try_from(hello.server_name()?).ok()?;
            current.iter().find(|certified| is_for(certified, &name))
        };
        let chosen = if current.len() > 1 { named() } else { None };
        chosen.or_else(|| current.first()).cloned()
    }
}

fn is_for(certified: &CertifiedKey, name: &ServerName<'_>) -> bool {
    let Some(der) = certified.cert.first() else {
        return false;
    };
    EndEntityCert::try_from(der)
        .is_ok_and(|certificate| certificate.verify_is_valid_for_subject_name(name).is_ok())
}

fn load(files: &[CertificateFiles], provider: &CryptoProvider) -> Result<Vec<Arc<CertifiedKey>>, String> {
    files
        .iter()
        .map(|files| load_one(files, provider).map(Arc::new))
        .collect()
}

fn load_one(files: &CertificateFiles, provider: &CryptoProvider) -> Result<CertifiedKey, String> {
    let (chain, key) = key_file::chain_and_key(&files.chain, &files.key)?;
    CertifiedKey::from_der(chain, key, provider)
        .map_err(|error| format!("cannot load {}: {error}", files.key.display()))
}

/// Returns inode, size and modification time of the files, which change with their content.
fn stamps(files: &[CertificateFiles]) -> Vec<Option<(u64, u64, i64, i64)>> {
    let both = files.iter().flat_map(|files| [&files.chain, &files.key]);
    both.map(|path| {
        let metadata = std::fs::metadata(path).ok()?;
        Some((
            metadata.ino(),
            metadata.size(),
            metadata.mtime(),
            metadata.mtime_nsec(),
        ))
    })
    .collect()
}
