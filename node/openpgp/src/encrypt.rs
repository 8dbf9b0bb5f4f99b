//! Writes messages: signed if wanted, not compressed, and encrypted as SEIPD of version 1.

use std::io::{Read, Write};

use pgp::composed::{ArmorOptions, MessageBuilder};
use pgp::crypto::sym::SymmetricKeyAlgorithm;
use pgp::types::{KeyDetails as _, Password};
use rand::rng;

use crate::key::{PgpKey, Purpose};

/// Reason why a message was not written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EncryptError {
    /// The key with this fingerprint has no valid part for encryption.
    #[error("the key {0} has expired, or cannot encrypt; import a renewed one")]
    Recipient(String),
    /// The key with this fingerprint has no valid secret part for signatures.
    #[error("the key {0} has expired, or cannot sign; import a renewed one")]
    Signer(String),
    /// A stream or the library has failed.
    #[error("{0}")]
    Failed(String),
}

/// Keys and form of a message.
pub struct Encryption<'a> {
    /// Keys of which each can decrypt the message.
    pub recipients: &'a [PgpKey],
    /// Key that signs the content.
    pub signer: Option<&'a PgpKey>,
    /// True for ASCII armor.
    pub has_armor: bool,
    /// Time in Unix seconds, at which the keys must be valid.
    pub now_s: u64,
}

impl Encryption<'_> {
    /// Encrypts a stream. The message names no file.
    ///
    /// # Errors
    ///
    /// If a key is unsuitable or a stream fails. The library drops errors of the last writes of armor, so `message`
    /// must remember its own.
    pub fn run(&self, content: &mut dyn Read, message: &mut dyn Write) -> Result<(), EncryptError> {
        let failed = |error: pgp::errors::Error| EncryptError::Failed(error.to_string());
        let mut builder = MessageBuilder::from_reader("", content).seipd_v1(&mut rng(), self.cipher());
        for key in self.recipients {
            let part = key.current_part(Purpose::Encrypt, self.now_s);
            let part = part.ok_or_else(|| EncryptError::Recipient(key.fingerprint()))?;
            let mut subkeys = key.public.public_subkeys.iter();
            match subkeys.find(|subkey| subkey.fingerprint() == part.fingerprint) {
                Some(subkey) => builder.encrypt_to_key(&mut rng(), subkey),
                None => builder.encrypt_to_key(&mut rng(), &key.public.primary_key),
            }
            .map_err(failed)?;
        }
        if let Some(key) = self.signer {
            let secret = key
                .current_part(Purpose::Sign, self.now_s)
                .and_then(|part| key.secret_of(part));
            let signer = secret
                .ok_or_else(|| EncryptError::Signer(key.fingerprint()))?
                .signer;
            builder.sign(signer, Password::empty(), signer.hash_alg());
        }
        if self.has_armor {
            builder
                .to_armored_writer(&mut rng(), ArmorOptions::default(), message)
                .map_err(failed)
        } else {
            builder.to_writer(&mut rng(), message).map_err(failed)
        }
    }

    /// Returns AES-256 if all recipients list it. Each program must read AES-128 (RFC 9580, section 9.3).
    fn cipher(&self) -> SymmetricKeyAlgorithm {
        let accepts = |key: &PgpKey| key.ciphers.contains(&SymmetricKeyAlgorithm::AES256);
        if self.recipients.iter().all(accepts) {
            SymmetricKeyAlgorithm::AES256
        } else {
            SymmetricKeyAlgorithm::AES128
        }
    }
}
