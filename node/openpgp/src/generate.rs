//! Creates keys of version 4, which old programs read too.

use pgp::composed::{EncryptionCaps, KeyType, SecretKeyParamsBuilder, SubkeyParamsBuilder};
use pgp::crypto::ecc_curve::ECCCurve;
use pgp::crypto::hash::HashAlgorithm;
use pgp::crypto::sym::SymmetricKeyAlgorithm;
use pgp::types::{CompressionAlgorithm, KeyVersion, Password};
use rand::rng;

use crate::key::{KeyError, PgpKey};

/// Algorithm of a new key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyAlgorithm {
    /// Ed25519 and X25519, in the form that GnuPG reads since version 2.1.
    Curve25519,
    /// RSA with 4,096 bits. The generation takes seconds.
    Rsa4096,
}

impl PgpKey {
    /// Creates a primary key that signs, with a subkey that encrypts. Neither expires.
    ///
    /// # Errors
    ///
    /// [`KeyError::Internal`].
    pub fn generate(algorithm: KeyAlgorithm, user_id: &str) -> Result<Self, KeyError> {
        let (signing, encrypting) = match algorithm {
            KeyAlgorithm::Curve25519 => (KeyType::Ed25519Legacy, KeyType::ECDH(ECCCurve::Curve25519Legacy)),
            KeyAlgorithm::Rsa4096 => (KeyType::Rsa(4096), KeyType::Rsa(4096)),
        };
        let subkey = SubkeyParamsBuilder::default()
            .version(KeyVersion::V4)
            .key_type(encrypting)
            .can_encrypt(EncryptionCaps::All)
            .build()
            .map_err(KeyError::internal)?;
        let compressions = vec![
            CompressionAlgorithm::ZLIB,
            CompressionAlgorithm::ZIP,
            CompressionAlgorithm::Uncompressed,
        ];
        let parameters = SecretKeyParamsBuilder::default()
            .version(KeyVersion::V4)
            .key_type(signing)
            .can_certify(true)
            .can_sign(true)
            .primary_user_id(user_id.to_owned())
            .preferred_symmetric_algorithms(
                vec![SymmetricKeyAlgorithm::AES256, SymmetricKeyAlgorithm::AES128].into(),
            )
            .preferred_hash_algorithms(vec![HashAlgorithm::Sha256, HashAlgorithm::Sha512].into())
            .preferred_compression_algorithms(compressions.into())
            .subkey(subkey)
            .build()
            .map_err(KeyError::internal)?;
        let secret = parameters.generate(&mut rng()).map_err(KeyError::internal)?;
        Self::unlock(secret, &Password::empty())
    }
}
