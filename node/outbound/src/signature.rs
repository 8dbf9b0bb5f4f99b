//! Signatures of Standard Webhooks 1.0.0: HMAC-SHA256 over ID, time and body.

use std::fmt::Write as _;

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// Returns the value of `webhook-signature`: one signature for each secret, separated by spaces.
#[must_use]
pub fn sign(secrets: &[Vec<u8>], id: &str, time_s: u64, body: &str) -> String {
    let mut signatures = String::new();
    for secret in secrets {
        let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, secret));
        context.update(format!("{id}.{time_s}.").as_bytes());
        context.update(body.as_bytes());
        let separator = if signatures.is_empty() { "" } else { " " };
        let _ = write!(signatures, "{separator}v1,{}", STANDARD.encode(context.sign()));
    }
    signatures
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "msg_p5jXN8AQM9LWM0D4loKWxJek";
    const TIME_S: u64 = 1_614_265_330;
    const BODY: &str = r#"{"test": 2432232314}"#;

    fn secret(text: &str) -> Vec<u8> {
        STANDARD.decode(text.strip_prefix("whsec_").unwrap()).unwrap()
    }

    /// The values are those of the official libraries.
    #[test]
    fn signatures_match_the_reference() {
        let secret = secret("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw");
        let signature = sign(&[secret], ID, TIME_S, BODY);
        assert_eq!(signature, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
    }

    #[test]
    fn each_valid_secret_signs() {
        let new = b"012345678901234567890123".to_vec();
        let old = secret("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw");
        let signatures = sign(&[new.clone(), old.clone()], ID, TIME_S, BODY);
        let expected = [&[new][..], &[old][..]].map(|secrets| sign(secrets, ID, TIME_S, BODY));
        assert_eq!(signatures, expected.join(" "));
        assert_eq!(sign(&[], ID, TIME_S, BODY), "");
    }
}
