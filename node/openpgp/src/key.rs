//! A key with the purposes and lifetimes of its parts.

use pgp::composed::{ArmorOptions, SignedPublicKey, SignedSecretKey};
use pgp::crypto::ecc_curve::ECCCurve;
use pgp::crypto::sym::SymmetricKeyAlgorithm;
use pgp::types::{DecryptionKey, Fingerprint, KeyDetails as _, PublicParams, SigningKey, VerifyingKey};

/// Reason why a key cannot be imported or generated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The text is no key.
    #[error("expected an OpenPGP key, as `gpg --armor --export` or `--export-secret-keys` writes it")]
    Unreadable,
    /// The text has more than one key.
    #[error("the text has several keys; import each by itself")]
    Several,
    /// The key exceeds a limit of this crate.
    #[error("the key has {0}")]
    Excessive(&'static str),
    /// Each usable part of the key needs ElGamal.
    #[error("the key uses ElGamal, which is not supported; ask for one with RSA or Curve25519")]
    ElGamal,
    /// No signature of the key on itself is valid.
    #[error(
        "the key has no valid self-signature: it is damaged, or uses an unsupported algorithm such as \
         brainpoolP512r1; ask for one with RSA or Curve25519"
    )]
    Unsigned,
    /// Its owner has revoked the key.
    #[error("the key is revoked; ask for its successor")]
    Revoked,
    /// The passphrase is missing or wrong.
    #[error("the passphrase of the secret key is missing or wrong")]
    Passphrase,
    /// The library has failed.
    #[error("cannot write the key: {0}")]
    Internal(String),
}

impl KeyError {
    pub(crate) fn internal(error: impl ToString) -> Self {
        Self::Internal(error.to_string())
    }
}

/// Use of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Encrypts to the key.
    Encrypt,
    /// Decrypts with its secret part.
    Decrypt,
    /// Signs with its secret part.
    Sign,
    /// Verifies its signatures.
    Verify,
}

/// The primary key or a subkey, as its newest self-signature describes it.
#[derive(Debug, Clone)]
pub(crate) struct KeyPart {
    pub(crate) fingerprint: Fingerprint,
    pub(crate) can_encrypt: bool,
    pub(crate) can_sign: bool,
    pub(crate) is_revoked: bool,
    /// Times in Unix seconds. The part expires with the primary key at the latest.
    pub(crate) created_s: u64,
    pub(crate) expires_s: Option<u64>,
}

/// Operations of an unlocked secret key or subkey.
pub(crate) struct SecretPart<'a> {
    pub(crate) decryptor: &'a dyn DecryptionKey,
    pub(crate) signer: &'a dyn SigningKey,
}

/// An OpenPGP certificate whose self-signatures were verified, perhaps with its unlocked secret parts.
pub struct PgpKey {
    pub(crate) public: SignedPublicKey,
    pub(crate) secret: Option<SignedSecretKey>,
    pub(crate) parts: Vec<KeyPart>,
    /// Ciphers that its owner accepts.
    pub(crate) ciphers: Vec<SymmetricKeyAlgorithm>,
}

impl PgpKey {
    /// Returns the fingerprint of the primary key in upper-case hexadecimal digits.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        format!("{:X}", self.public.fingerprint())
    }

    /// Returns the public key in ASCII armor.
    ///
    /// # Errors
    ///
    /// [`KeyError::Internal`].
    pub fn public_armor(&self) -> Result<String, KeyError> {
        let armor = self.public.to_armored_string(ArmorOptions::default());
        armor.map_err(KeyError::internal)
    }

    /// Returns all of the key in ASCII armor. Secret parts have no passphrase.
    ///
    /// # Errors
    ///
    /// [`KeyError::Internal`].
    pub fn full_armor(&self) -> Result<String, KeyError> {
        let Some(secret) = &self.secret else {
            return self.public_armor();
        };
        let armor = secret.to_armored_string(ArmorOptions::default());
        armor.map_err(KeyError::internal)
    }

    /// Returns true if the key has a part for a purpose, even an expired one.
    #[must_use]
    pub fn serves(&self, purpose: Purpose) -> bool {
        self.parts_for(purpose).next().is_some()
    }

    /// Returns true if the primary key or a subkey is on a Brainpool curve.
    #[must_use]
    pub fn uses_brainpool(&self) -> bool {
        let mut curves = self
            .parts
            .iter()
            .filter_map(|part| match self.verifier_of(part).public_params() {
                PublicParams::ECDSA(parameters) => Some(parameters.curve()),
                PublicParams::ECDH(parameters) => Some(parameters.curve_params.curve()),
                _ => None,
            });
        curves.any(|curve| matches!(curve, ECCCurve::BrainpoolP256r1 | ECCCurve::BrainpoolP384r1))
    }

    /// Returns the fingerprints of the parts that can decrypt.
    #[must_use]
    pub fn decryption_fingerprints(&self) -> Vec<String> {
        self.parts_for(Purpose::Decrypt)
            .map(|part| format!("{:X}", part.fingerprint))
            .collect()
    }

    /// Returns the time in Unix seconds from which the key cannot encrypt or cannot sign any more.
    #[must_use]
    pub fn expires_s(&self) -> Option<u64> {
        let end_of = |purpose| {
            let ends = self
                .parts_for(purpose)
                .map(|part| part.expires_s.unwrap_or(u64::MAX));
            ends.max()
        };
        let ends = [Purpose::Encrypt, Purpose::Verify].into_iter().filter_map(end_of);
        ends.min().filter(|end| *end != u64::MAX)
    }

    /// Returns the parts for a purpose. Revoked ones still decrypt, since partners may still use them.
    pub(crate) fn parts_for(&self, purpose: Purpose) -> impl Iterator<Item = &KeyPart> {
        self.parts.iter().filter(move |part| match purpose {
            Purpose::Encrypt => part.can_encrypt && !part.is_revoked,
            Purpose::Decrypt => part.can_encrypt && self.secret_of(part).is_some(),
            Purpose::Sign => part.can_sign && !part.is_revoked && self.secret_of(part).is_some(),
            Purpose::Verify => part.can_sign && !part.is_revoked,
        })
    }

    /// Returns the newest part for a purpose that has not expired.
    pub(crate) fn current_part(&self, purpose: Purpose, now_s: u64) -> Option<&KeyPart> {
        let parts = self.parts_for(purpose).filter(|part| !part.has_expired(now_s));
        parts.max_by_key(|part| part.created_s)
    }

    pub(crate) fn verifier_of(&self, part: &KeyPart) -> &dyn VerifyingKey {
        let mut subkeys = self.public.public_subkeys.iter();
        match subkeys.find(|subkey| subkey.fingerprint() == part.fingerprint) {
            Some(subkey) => subkey,
            None => &self.public.primary_key,
        }
    }

    /// Returns `None` for a public key, and for a stub whose secret is on a smart card or was left out.
    pub(crate) fn secret_of(&self, part: &KeyPart) -> Option<SecretPart<'_>> {
        let secret = self.secret.as_ref()?;
        let primary = &secret.primary_key;
        if primary.fingerprint() == part.fingerprint {
            return (!primary.secret_params().is_encrypted()).then_some(SecretPart {
                decryptor: primary,
                signer: primary,
            });
        }
        let mut subkeys = secret.secret_subkeys.iter().map(|subkey| &subkey.key);
        let subkey = subkeys.find(|subkey| subkey.fingerprint() == part.fingerprint)?;
        (!subkey.secret_params().is_encrypted()).then_some(SecretPart {
            decryptor: subkey,
            signer: subkey,
        })
    }
}

impl KeyPart {
    pub(crate) fn has_expired(&self, now_s: u64) -> bool {
        self.expires_s.is_some_and(|end| end <= now_s)
    }
}
