//! TLS failures in plain words. The texts of `rustls` contain the names of its enum variants.

use std::io::{self, ErrorKind};

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

const NOTHING_IN_COMMON: &str = "it must support TLS 1.2 or 1.3, with ECDHE and AES-GCM or ChaCha20";

/// Describes a TLS failure from the view of the client.
#[must_use]
pub fn describe(error: &Error) -> String {
    let text = match error {
        Error::InvalidCertificate(cause) => return format!("the server's certificate {}", defect(cause)),
        Error::AlertReceived(alert) => {
            let (number, meaning) = (u8::from(*alert), meaning(*alert));
            return format!("the server refuses the connection with TLS alert {number}: {meaning}");
        }
        Error::PeerIncompatible(_) => return format!("the server is not compatible: {NOTHING_IN_COMMON}"),
        Error::General(text) => text,
        Error::InvalidMessage(
            InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
        ) => "the server does not speak TLS at this port",
        Error::InvalidMessage(_)
        | Error::InappropriateMessage { .. }
        | Error::InappropriateHandshakeMessage { .. }
        | Error::PeerMisbehaved(_)
        | Error::PeerSentOversizedRecord => "the server has sent a message that TLS does not allow",
        Error::NoCertificatesPresented => "the server has sent no certificate",
        Error::DecryptError => "a TLS record from the server is damaged",
        Error::FailedToGetCurrentTime => "the clock of this machine cannot be read",
        _ => "the TLS library has failed",
    };
    text.to_owned()
}

/// Describes the failure of a connection that may use TLS. Most other errors keep their text.
#[must_use]
pub fn describe_io(error: &io::Error) -> String {
    match tls_error(error) {
        Some(error) => describe(error),
        // The text of `rustls` links to its manual.
        None if error.kind() == ErrorKind::UnexpectedEof => "the server closed the connection".to_owned(),
        None => error.to_string(),
    }
}

/// Returns the TLS failure inside the error of a stream.
#[must_use]
pub fn tls_error(error: &io::Error) -> Option<&Error> {
    let inner = error.get_ref()?;
    inner.downcast_ref().or_else(|| tls_error(inner.downcast_ref()?))
}

fn defect(error: &CertificateError) -> &'static str {
    use CertificateError as Cause;
    match error {
        Cause::UnknownIssuer => "is self-signed or from an unknown authority",
        Cause::Expired | Cause::ExpiredContext { .. } => "has expired",
        Cause::NotValidYet | Cause::NotValidYetContext { .. } => "is not valid yet",
        Cause::NotValidForNameContext { presented, .. } if presented.is_empty() => {
            "lists no host name in subjectAltName"
        }
        Cause::NotValidForName | Cause::NotValidForNameContext { .. } => "is for another host name",
        Cause::BadEncoding => "is malformed",
        Cause::BadSignature => "has an invalid signature, or an RSA key of fewer than 2048 bits",
        Cause::UnsupportedSignatureAlgorithmContext { .. }
        | Cause::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "is signed with an unsupported algorithm, such as SHA-1"
        }
        Cause::InvalidPurpose | Cause::InvalidPurposeContext { .. } => {
            "lacks the extended key usage serverAuth"
        }
        Cause::Other(other) => match other.0.downcast_ref() {
            Some(webpki::Error::CaUsedAsEndEntity) => "is marked CA:TRUE, and is not itself trusted",
            Some(webpki::Error::EndEntityUsedAsCa) => "is issued by a certificate that is no authority",
            Some(webpki::Error::UnsupportedCertVersion) => "is older than version 3 of X.509",
            Some(webpki::Error::UnsupportedCriticalExtension) => "has an unknown critical extension",
            Some(webpki::Error::NameConstraintViolation) => "has a name that its authority may not certify",
            _ => "or its chain is not valid",
        },
        _ => "is not valid",
    }
}

/// Explains an alert of RFC 8446, 6.2.
fn meaning(alert: AlertDescription) -> &'static str {
    use AlertDescription as Alert;
    match alert {
        Alert::ProtocolVersion | Alert::InsufficientSecurity => NOTHING_IN_COMMON,
        Alert::HandshakeFailure => "it accepts none of the offered ciphers, or demands a client certificate",
        Alert::CertificateRequired => "it demands a client certificate",
        Alert::BadCertificate | Alert::CertificateExpired | Alert::CertificateUnknown | Alert::UnknownCA => {
            "it demands a valid client certificate"
        }
        Alert::UnrecognisedName => "it does not serve this host name",
        Alert::NoApplicationProtocol => "it does not support the application protocol",
        Alert::AccessDenied => "it denies access",
        Alert::InternalError => "it has an internal error, or no certificate for this host name",
        _ => "its log may show the reason",
    }
}
