//! Expiry of the certificates that this process has read, for its metrics.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;
use rustls::pki_types::CertificateDer;

/// Time before its expiry from which a certificate raises an alarm: enough to order a new one.
const WARNING_MAX_S: i64 = 14 * 86_400;
/// Largest part of its lifetime in which a certificate raises an alarm. ACME renews it earlier.
const WARNING_MAX_PART: i64 = 4;

/// Expiry of each file.
static KNOWN: Mutex<BTreeMap<PathBuf, CertificateExpiry>> = Mutex::new(BTreeMap::new());

/// End of a list of certificates.
#[derive(Debug, Clone, Copy)]
pub struct CertificateExpiry {
    /// Unix time at which the first certificate expires.
    pub expires_s: i64,
    /// Unix time from which a certificate raises an alarm.
    pub warning_s: i64,
}

/// Records the certificates of a file for the metrics, and replaces those read from it earlier.
///
/// Logs a warning if one of them has expired.
pub(crate) fn note(file: &Path, certificates: &[CertificateDer<'_>]) {
    if let Some(first) = earliest(certificates) {
        let mut known = KNOWN.lock();
        known.insert(file.to_owned(), first);
        if first.expires_s < crate::clock::now_ms() / 1000 {
            tracing::warn!(file = %file.display(), "a certificate has expired, so peers may refuse it; renew it");
        }
    }
}

/// Returns the earliest times of these certificates.
#[must_use]
pub fn earliest(certificates: &[CertificateDer<'_>]) -> Option<CertificateExpiry> {
    let expiry = |certificate: &CertificateDer<'_>| {
        let (_, read) = x509_parser::parse_x509_certificate(certificate).ok()?;
        let expires_s = read.validity().not_after.timestamp();
        let lifetime_s = expires_s - read.validity().not_before.timestamp();
        let warning_s = expires_s - (lifetime_s / WARNING_MAX_PART).clamp(0, WARNING_MAX_S);
        Some(CertificateExpiry { expires_s, warning_s })
    };
    let all = certificates.iter().filter_map(expiry);
    all.reduce(|first, second| CertificateExpiry {
        expires_s: first.expires_s.min(second.expires_s),
        warning_s: first.warning_s.min(second.warning_s),
    })
}

/// Returns each file with its expiry.
#[must_use]
pub fn all() -> BTreeMap<PathBuf, CertificateExpiry> {
    KNOWN.lock().clone()
}

/// Encodes gauges with the expiry of each file.
///
/// # Errors
///
/// Errors of the encoder.
pub fn encode(to: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let known = KNOWN.lock();
    let mut gauge = |name, help, time_of: fn(&CertificateExpiry) -> i64| {
        let mut metric = to.encode_descriptor(name, help, Some(&Unit::Seconds), MetricType::Gauge)?;
        for (file, expiry) in &*known {
            let file = file.to_string_lossy();
            ConstGauge::new(time_of(expiry)).encode(metric.encode_family(&[("file", &*file)])?)?;
        }
        Ok(())
    };
    let help = "Unix time at which the earliest certificate of a file expires";
    gauge("certificate_expiry_timestamp", help, |expiry| expiry.expires_s)?;
    let help = "Unix time from which a certificate of a file is about to expire";
    gauge("certificate_warning_timestamp", help, |expiry| expiry.warning_s)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_certificate_to_expire_counts() {
        let certificate = |year| {
            let mut parameters = rcgen::CertificateParams::new(vec!["a".to_owned()]).unwrap();
            parameters.not_after = rcgen::date_time_ymd(year, 1, 1);
            let key = rcgen::KeyPair::generate().unwrap();
            parameters.self_signed(&key).unwrap().der().clone()
        };
        let file = Path::new("/some/chain.pem");
        note(file, &[certificate(2040), certificate(2030)]);
        assert_eq!(all()[file].expires_s, 1_893_456_000);
    }
}
