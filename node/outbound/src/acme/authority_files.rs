//! Files of an authority below `DATA/acme`: account, certificate, and the times of the last orders.

use std::fs::DirBuilder;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use filegrid_common::atomic_file;
use instant_acme::AccountCredentials;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use x509_parser::extensions::GeneralName;

use super::AcmeSettings;

/// Maximum number of orders in an hour, also across restarts.
///
/// Let's Encrypt refuses further orders after five failed checks of a name in an hour.
const ORDERS_HOUR_MAX_COUNT: usize = 4;
const HOUR_S: u64 = 3600;

/// Files of an authority.
pub(super) struct AuthorityFiles {
    directory: PathBuf,
    certificate: PathBuf,
}

/// Account of the node at the authority.
#[derive(Serialize, Deserialize)]
pub(super) struct StoredAccount {
    /// E-mail address that the authority knows.
    pub email: String,
    pub credentials: AccountCredentials,
}

/// Certificate that the authority has issued.
pub(super) struct IssuedCertificate {
    pub der: CertificateDer<'static>,
    names: Vec<String>,
    begins_at_s: u64,
    ends_at_s: u64,
}

impl AuthorityFiles {
    /// Creates the directory if it is missing.
    pub(super) fn open(settings: &AcmeSettings, data: &Path) -> Result<Self, String> {
        let directory = settings.files(data);
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&directory);
        created.map_err(|error| format!("cannot create {}: {error}", directory.display()))?;
        Ok(Self {
            certificate: settings.certificate(data),
            directory,
        })
    }

    /// Returns the account; `None` if there is none, or if its file is damaged.
    pub(super) fn account(&self) -> Option<StoredAccount> {
        read(&self.directory.join("account.json"))
    }

    pub(super) fn save_account(&self, account: &StoredAccount) -> Result<(), String> {
        write(&self.directory.join("account.json"), account)
    }

    /// Deletes an account that the authority does not know. The next order creates another one.
    pub(super) fn delete_account(&self) {
        let path = self.directory.join("account.json");
        if let Err(error) = std::fs::remove_file(&path) {
            tracing::error!(path = %path.display(), %error, "cannot delete the unknown ACME account");
        }
    }

    /// Returns the time in seconds until the next order may begin.
    pub(super) fn order_wait_s(&self, now_s: u64) -> u64 {
        let orders = self.recent_orders(now_s);
        match orders.len().checked_sub(ORDERS_HOUR_MAX_COUNT) {
            Some(first) => orders.get(first).map_or(0, |at_s| at_s + HOUR_S - now_s),
            None => 0,
        }
    }

    /// Counts an order that begins now.
    pub(super) fn note_order(&self, now_s: u64) -> Result<(), String> {
        let mut orders = self.recent_orders(now_s);
        orders.push(now_s);
        write(&self.directory.join("orders.json"), &orders)
    }

    /// Returns the times of the orders in the last hour. Future times come from a clock that was wrong.
    fn recent_orders(&self, now_s: u64) -> Vec<u64> {
        let mut orders: Vec<u64> = read(&self.directory.join("orders.json")).unwrap_or_default();
        orders.retain(|at_s| *at_s <= now_s && *at_s + HOUR_S > now_s);
        orders
    }

    /// Returns the certificate; `None` if there is none, or if its file is damaged.
    pub(super) fn certificate(&self) -> Option<IssuedCertificate> {
        PrivateKeyDer::from_pem_file(&self.certificate).ok()?;
        IssuedCertificate::parse(CertificateDer::from_pem_file(&self.certificate).ok()?)
    }

    /// Saves a certificate chain and its key. One file has both, so that they always match.
    pub(super) fn save_certificate(&self, pem: &str) -> Result<(), String> {
        let saved = atomic_file::replace(&self.certificate, pem.as_bytes());
        saved.map_err(|error| format!("cannot write {}: {error}", self.certificate.display()))
    }
}

impl IssuedCertificate {
    fn parse(der: CertificateDer<'static>) -> Option<Self> {
        let (names, begins_at_s, ends_at_s) = {
            let (_, parsed) = x509_parser::parse_x509_certificate(&der).ok()?;
            let names = parsed.subject_alternative_name().ok()??;
            let names = names.value.general_names.iter().filter_map(|name| match name {
                GeneralName::DNSName(name) => Some(name.to_lowercase()),
                _ => None,
            });
            let validity = parsed.validity();
            (
                names.collect(),
                u64::try_from(validity.not_before.timestamp()).ok()?,
                u64::try_from(validity.not_after.timestamp()).ok()?,
            )
        };
        Some(Self {
            der,
            names,
            begins_at_s,
            ends_at_s,
        })
    }

    /// Returns true if the certificate is valid for all these names.
    pub(super) fn has_names(&self, names: &[String]) -> bool {
        names.iter().all(|name| self.names.contains(name))
    }

    /// Returns the time after two thirds of the lifetime, when the certificate must be renewed.
    pub(super) fn renewal_at_s(&self) -> u64 {
        self.begins_at_s + self.ends_at_s.saturating_sub(self.begins_at_s) * 2 / 3
    }
}

/// Reads a file; `None` if it is missing or damaged. The node then replaces it.
fn read<T: DeserializeOwned>(path: &Path) -> Option<T> {
    let read = std::fs::read(path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
    match read {
        Ok(value) => Some(value),
        Err(error) => {
            if error.kind() != ErrorKind::NotFound {
                tracing::error!(path = %path.display(), %error, "cannot read a file; replacing it");
            }
            None
        }
    }
}

fn write(path: &Path, value: &impl Serialize) -> Result<(), String> {
    let failed = |error: &dyn std::fmt::Display| format!("cannot write {}: {error}", path.display());
    let bytes = serde_json::to_vec(value).map_err(|error| failed(&error))?;
    atomic_file::replace(path, &bytes).map_err(|error| failed(&error))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;

    fn files(data: &Path) -> AuthorityFiles {
        let settings = AcmeSettings::new(&["a.example.com".to_owned()], "", "https://a.example.com/dir");
        AuthorityFiles::open(&settings.unwrap(), data).unwrap()
    }

    #[test]
    fn orders_are_limited_across_restarts() {
        let data = tempfile::tempdir().unwrap();
        for at_s in [10_000, 10_100, 10_200, 10_300] {
            let files = files(data.path());
            assert_eq!(files.order_wait_s(at_s), 0);
            files.note_order(at_s).unwrap();
        }
        let files = files(data.path());
        assert_eq!(files.order_wait_s(10_400), 3200);
        assert_eq!(files.order_wait_s(13_599), 1);
        assert_eq!(files.order_wait_s(13_600), 0);
        // The clock was in the future before.
        assert_eq!(files.order_wait_s(5000), 0);
        std::fs::write(files.directory.join("orders.json"), "[1").unwrap();
        assert_eq!(files.order_wait_s(10_400), 0);
    }

    #[test]
    fn certificates_are_renewed_after_two_thirds() {
        let data = tempfile::tempdir().unwrap();
        let files = files(data.path());
        assert!(files.certificate().is_none());
        let mut params = CertificateParams::new(["A.example.com".to_owned()]).unwrap();
        (params.not_before, params.not_after) = (date_time_ymd(2030, 1, 1), date_time_ymd(2030, 1, 31));
        let key = KeyPair::generate().unwrap();
        let chain = params.self_signed(&key).unwrap().pem();
        files.save_certificate(&chain).unwrap();
        assert!(files.certificate().is_none(), "the key is missing");
        files
            .save_certificate(&format!("{}{chain}", key.serialize_pem()))
            .unwrap();
        let certificate = files.certificate().unwrap();
        assert_eq!(certificate.renewal_at_s(), certificate.begins_at_s + 20 * 86_400);
        let names = ["a.example.com".to_owned(), "b.example.com".to_owned()];
        assert!(certificate.has_names(&names[..1]) && !certificate.has_names(&names));
    }
}
