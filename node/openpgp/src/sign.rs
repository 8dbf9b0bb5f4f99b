//! Writes signatures without encryption.

use std::io::{self, BufRead, Write};

use pgp::composed::{ArmorOptions, DetachedSignature, MessageBuilder};
use pgp::ser::Serialize as _;
use pgp::types::Password;
use rand::rng;

use crate::cleartext;
use crate::key::{PgpKey, Purpose};
use crate::limits::SIGNED_LINE_MAX_BYTES;

/// Reason why content was not signed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SignError {
    /// The key with this fingerprint has no valid secret part for signatures.
    #[error("the key {0} has expired, or cannot sign; import a renewed one")]
    Signer(String),
    /// Other programs could not verify a cleartext signature of the content.
    #[error("it has a zero byte, or a line of more than {} bytes", SIGNED_LINE_MAX_BYTES)]
    NotText,
    /// A stream or the library has failed.
    #[error("{0}")]
    Failed(String),
}

impl From<io::Error> for SignError {
    fn from(error: io::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<pgp::errors::Error> for SignError {
    fn from(error: pgp::errors::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

/// Key and form of a signature.
pub struct Signing<'a> {
    /// Key that signs.
    pub signer: &'a PgpKey,
    /// Place of the signature.
    pub form: SignatureForm,
    /// True for ASCII armor. A cleartext signature always has it.
    pub has_armor: bool,
    /// Time in Unix seconds, at which the key must be valid.
    pub now_s: u64,
}

/// Place of a signature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SignatureForm {
    /// A message has the content and the signature, without compression.
    Inline,
    /// The content stays readable text, and the signature follows it.
    Cleartext,
    /// The signature is written without the content.
    Detached,
}

impl Signing<'_> {
    /// Signs a stream.
    ///
    /// # Errors
    ///
    /// If the key or the content is unsuitable, or a stream fails. The library drops errors of the last writes of
    /// armor, so `output` must remember its own.
    pub fn run(&self, content: &mut dyn BufRead, mut output: &mut dyn Write) -> Result<(), SignError> {
        let part = self.signer.current_part(Purpose::Sign, self.now_s);
        let secret = part.and_then(|part| self.signer.secret_of(part));
        let signer = secret
            .ok_or_else(|| SignError::Signer(self.signer.fingerprint()))?
            .signer;
        match self.form {
            SignatureForm::Inline => {
                let mut builder = MessageBuilder::from_reader("", content);
                builder.sign(signer, Password::empty(), signer.hash_alg());
                if self.has_armor {
                    builder.to_armored_writer(&mut rng(), ArmorOptions::default(), output)?;
                } else {
                    builder.to_writer(&mut rng(), output)?;
                }
            }
            SignatureForm::Cleartext => cleartext::write(signer, content, output)?,
            SignatureForm::Detached => {
                let (key, hash) = (Box::new(signer), signer.hash_alg());
                let signature =
                    DetachedSignature::sign_binary_data(&mut rng(), &key, &Password::empty(), hash, content)?;
                if self.has_armor {
                    signature.to_armored_writer(&mut output, ArmorOptions::default())?;
                } else {
                    signature.to_writer(&mut output)?;
                }
            }
        }
        Ok(())
    }
}
