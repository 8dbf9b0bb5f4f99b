//! The steps `decrypt` and `encrypt`.

use filegrid_base::clock;
use filegrid_openpgp::{DecryptError, Decryption, Encryption};

use crate::content::{Cancellation, ContentReader, StepFile};
use crate::error::StepError;
use crate::keys::KeyRing;
use crate::runner::Produced;
use crate::settings::{DecryptStep, EncryptStep, decrypted_name, encrypted_name};
use crate::spool::Spool;

/// Decrypts each file. A failure drops the spool, so no unverified byte reaches the next step.
pub(crate) fn decrypt(
    step: &DecryptStep,
    ring: &KeyRing,
    files: &[StepFile],
    spool: &mut Spool,
    cancellation: &Cancellation,
) -> Result<Produced, StepError> {
    let (keys, signers) = (ring.load(&step.keys)?, ring.load(&step.signers)?);
    let decryption = Decryption {
        keys: &keys,
        signers: (!step.signers.is_empty()).then_some(&signers),
        allows_unprotected: step.allow_unprotected,
        now_s: clock::now_s(),
    };
    let convert = |file: &StepFile| {
        let (mut reader, start) = (ContentReader::new(&*file.content, cancellation), spool.size());
        let decrypted = decryption.run(&mut reader, spool).map_err(|error| match error {
            DecryptError::Unprotected => {
                format!("{error}; ask the partner to enable it, or set allowUnprotected")
            }
            _ => error.to_string(),
        });
        let result = reader
            .check()
            .and(spool.check())
            .and(decrypted.map_err(StepError::permanent));
        result.map_err(|error| error.during("decrypt", &file.name))?;
        Ok((decrypted_name(&file.name).to_owned(), start..spool.size()))
    };
    files.iter().map(convert).collect()
}

/// Encrypts each file.
pub(crate) fn encrypt(
    step: &EncryptStep,
    ring: &KeyRing,
    files: &[StepFile],
    spool: &mut Spool,
    cancellation: &Cancellation,
) -> Result<Produced, StepError> {
    let (recipients, signer) = (ring.load(&step.keys)?, ring.load(step.signer.as_slice())?);
    let encryption = Encryption {
        recipients: &recipients,
        signer: signer.first(),
        has_armor: step.armor,
        now_s: clock::now_s(),
    };
    let convert = |file: &StepFile| {
        cancellation.check()?;
        let (mut reader, start) = (ContentReader::new(&*file.content, cancellation), spool.size());
        let encrypted = encryption.run(&mut reader, spool);
        let encrypted = encrypted.map_err(|error| StepError::permanent(error.to_string()));
        let result = reader.check().and(spool.check()).and(encrypted);
        result.map_err(|error| error.during("encrypt", &file.name))?;
        Ok((encrypted_name(&file.name), start..spool.size()))
    };
    files.iter().map(convert).collect()
}
