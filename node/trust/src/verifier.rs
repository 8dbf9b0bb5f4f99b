//! The check of a server's certificate.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_parser::parse_x509_certificate;

use crate::describe;

/// Returns a client configuration that checks servers against [`TrustedCertificates`].
///
/// # Errors
///
/// A message if the TLS library supports no protocol version.
pub fn client_config(trusted: Vec<CertificateDer<'static>>) -> Result<ClientConfig, String> {
    Arc::new(TrustedCertificates::new(trusted)).client_config()
}

/// Accepts a server certificate that is in a list, or that a certificate in the list has issued.
///
/// `openssl req -x509` marks a self-signed certificate as a CA, and `rustls` alone refuses a CA as a server.
#[derive(Debug)]
pub struct TrustedCertificates {
    listed: Vec<CertificateDer<'static>>,
    authorities: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl TrustedCertificates {
    /// Trusts these certificates, and skips those that cannot be parsed.
    #[must_use]
    pub fn new(listed: Vec<CertificateDer<'static>>) -> Self {
        let mut authorities = RootCertStore::empty();
        authorities.add_parsable_certificates(listed.iter().map(|der| CertificateDer::from(der.as_ref())));
        Self {
            listed,
            authorities,
            algorithms: default_provider().signature_verification_algorithms,
        }
    }

    /// Returns a client configuration that uses this check.
    ///
    /// # Errors
    ///
    /// A message if the TLS library supports no protocol version.
    pub fn client_config(self: Arc<Self>) -> Result<ClientConfig, String> {
        Ok(ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| describe(&error))?
            .dangerous()
            .with_custom_certificate_verifier(self)
            .with_no_client_auth())
    }
}

impl ServerCertVerifier for TrustedCertificates {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        let algorithms = self.algorithms.all;
        let issued =
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.authorities, chain, now, algorithms);
        let named = verify_server_name(&parsed, name);
        if issued.is_ok() && named.is_ok() {
            return Ok(ServerCertVerified::assertion());
        }
        let (_, fields) = parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
        if !self.listed.iter().any(|listed| listed[..] == certificate[..]) {
            // Whatever else is wrong with a self-signed certificate, it first has to be listed.
            if issued.is_err() && fields.subject() == fields.issuer() {
                return Err(CertificateError::UnknownIssuer.into());
            }
            return issued.and(named).map(|()| ServerCertVerified::assertion());
        }
        let now_s = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        if now_s < fields.validity().not_before.timestamp() {
            return Err(CertificateError::NotValidYet.into());
        }
        if now_s > fields.validity().not_after.timestamp() {
            return Err(CertificateError::Expired.into());
        }
        // By default OpenSSL writes only a common name, which counts without other names (RFC 6125, 6.4.4).
        let mut common_names = fields
            .subject()
            .iter_common_name()
            .flat_map(|common| common.as_str());
        let is_common_name = matches!(fields.subject_alternative_name(), Ok(None))
            && common_names.any(|common| common.eq_ignore_ascii_case(&name.to_str()));
        if !is_common_name {
            named?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};

    use super::*;

    /// Returns the fields of a CA certificate that is valid from 2020 to 2030.
    fn fields(common_name: &str, name: Option<&str>) -> CertificateParams {
        let mut fields = CertificateParams::new(Vec::from_iter(name.map(str::to_owned))).unwrap();
        fields.distinguished_name.push(DnType::CommonName, common_name);
        fields.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        (fields.not_before, fields.not_after) = (date_time_ymd(2020, 1, 1), date_time_ymd(2030, 1, 1));
        fields
    }

    #[test]
    fn a_certificate_needs_trust_its_name_and_its_dates() {
        let key = || KeyPair::generate().unwrap();
        let self_signed = |name| fields("common.test", name).self_signed(&key()).unwrap();
        let [own, stranger, bare] = [Some("a.test"), Some("a.test"), None].map(self_signed);
        let (ca_fields, ca_key) = (fields("CA", None), key());
        let ca = ca_fields.self_signed(&ca_key).unwrap();
        let issuer = Issuer::new(ca_fields, ca_key);
        let issue = |name, is_ca| {
            let mut fields = fields("common.test", name);
            fields.is_ca = is_ca;
            fields.signed_by(&key(), &issuer).unwrap()
        };
        let [issued, issued_bare] = [Some("a.test"), None].map(|name| issue(name, IsCa::NoCa));
        let issued_ca = issue(Some("a.test"), IsCa::Ca(BasicConstraints::Unconstrained));
        let mut listed = vec![CertificateDer::from(&b"no certificate"[..])];
        listed.extend([&own, &bare, &ca].map(|certificate| certificate.der().clone()));
        let trusted = TrustedCertificates::new(listed);
        for (certificate, host, year, expected) in [
            (&own, "a.test", 2025, "accepted"),
            (&own, "b.test", 2025, "another host name"),
            (&own, "common.test", 2025, "another host name"),
            (&own, "a.test", 2019, "not valid yet"),
            (&own, "a.test", 2031, "has expired"),
            (&stranger, "a.test", 2025, "unknown authority"),
            (&bare, "Common.test", 2025, "accepted"),
            (&bare, "a.test", 2025, "subjectAltName"),
            (&issued, "a.test", 2025, "accepted"),
            (&issued, "b.test", 2025, "another host name"),
            (&issued, "a.test", 2031, "has expired"),
            (&issued_bare, "common.test", 2025, "subjectAltName"),
            (&issued_ca, "a.test", 2025, "CA:TRUE"),
        ] {
            let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 365 * 86_400));
            let name = ServerName::try_from(host).unwrap();
            let checked = trusted.verify_server_cert(certificate.der(), &[], &name, &[], now);
            let text = checked.map_or_else(|error| describe(&error), |_| "accepted".to_owned());
            assert!(text.contains(expected), "{host} in {year}: {text}");
        }
    }
}
