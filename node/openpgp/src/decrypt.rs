//! Reads messages: encrypted, then perhaps compressed, then perhaps signed.

use std::io::{self, BufRead, BufReader, Read, Write};

use pgp::composed::{DecryptionOptions, Edata, Esk, Message, PlainSessionKey};
use pgp::crypto::hash::HashAlgorithm;
use pgp::packet::{
    ProtectedDataConfig, Signature, Subpacket, SubpacketData, SymEncryptedProtectedDataConfig,
};
use pgp::types::{EskType, Password, PkeskVersion, Seipdv1ReadMode};

use crate::aes_cfb::{CfbReader, cipher_of};
use crate::key::{PgpKey, Purpose};
use crate::layer::Layers;
use crate::limits::{SESSION_KEY_ATTEMPTS_MAX_COUNT, SIGNATURES_MAX_COUNT};
use crate::self_signatures::created_s;

/// Mark that editors of Windows put before a text.
const BYTE_ORDER_MARK: &[u8] = b"\xEF\xBB\xBF";
/// Part of the first line of armor. Its first byte does not occur again in it.
const ARMOR_START: &[u8] = b"-BEGIN PGP";
/// Recipients that an error names.
const SHOWN_RECIPIENTS_MAX_COUNT: usize = 4;

/// Reason why a message was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecryptError {
    /// The bytes do not begin like an encrypted message.
    #[error("it is not an encrypted OpenPGP message")]
    NotEncrypted,
    /// The message names only other recipients, which the text lists.
    #[error("it is encrypted for {0}, and for none of the keys; send the public key to the partner")]
    OtherRecipients(String),
    /// The message has no integrity protection.
    #[error("it has no integrity protection")]
    Unprotected,
    /// Anything has failed between the use of a secret key and the proof of integrity, or a stream has.
    ///
    /// Different reasons would let a sender decrypt other messages piece by piece (RFC 9580, section 13.5).
    #[error("it is damaged, or not for these keys; ask the partner to send it again")]
    Failed,
    /// The text has further messages, which would be lost.
    #[error("it has several messages; ask the partner for a file for each")]
    Several,
    /// The message is intact, but lacks the wanted signature.
    #[error("it has no valid signature of one of the signers")]
    Unsigned,
    /// The signer with this fingerprint has signed, but its key or the signature has expired.
    #[error("the signer's key {0}, or its signature, has expired; import a renewed key")]
    Expired(String),
}

/// Keys and rules for a message.
pub struct Decryption<'a> {
    /// Keys of which one must decrypt the message. They may have expired.
    pub keys: &'a [PgpKey],
    /// Keys of which one must have signed; `None` if no signature is needed.
    pub signers: Option<&'a [PgpKey]>,
    /// True to accept messages without integrity protection, which others can change unnoticed.
    pub allows_unprotected: bool,
    /// Time in Unix seconds, at which the signer must be valid.
    pub now_s: u64,
}

impl Decryption<'_> {
    /// Decrypts a binary or armored message. The name of the file in it is ignored.
    ///
    /// # Errors
    ///
    /// If the message is refused, or a stream fails. The content is verified only at its end, so the caller must then
    /// discard all that was written.
    pub fn run(
        &self,
        mut message: &mut (dyn BufRead + Send),
        content: &mut dyn Write,
    ) -> Result<(), DecryptError> {
        let start = message.fill_buf().map_err(|_| DecryptError::Failed)?;
        let has_mark = start.starts_with(BYTE_ORDER_MARK);
        // The first bit of each packet is set.
        let is_binary = !has_mark && start.first().is_some_and(|byte| byte & 0x80 != 0);
        message.consume(if has_mark { BYTE_ORDER_MARK.len() } else { 0 });
        let mut layers = Layers::default();
        if is_binary {
            let outer = layers.parse(&mut message).ok_or(DecryptError::NotEncrypted)?;
            return self.read(outer, &mut layers, content);
        }
        let mut text = ArmorCounter {
            text: message,
            matched: 0,
            blocks: 0,
            has_packets: false,
        };
        let outer = layers.parse_armor(BufReader::new(&mut text));
        self.read(outer.ok_or(DecryptError::NotEncrypted)?, &mut layers, content)?;
        io::copy(&mut text, &mut io::sink()).map_err(|_| DecryptError::Failed)?;
        if text.blocks > 1 || text.has_packets {
            return Err(DecryptError::Several);
        }
        Ok(())
    }

    fn read(
        &self,
        outer: Message<'_>,
        layers: &mut Layers,
        content: &mut dyn Write,
    ) -> Result<(), DecryptError> {
        let Message::Encrypted { esk, edata, .. } = &outer else {
            return Err(DecryptError::NotEncrypted);
        };
        if matches!(edata, Edata::SymEncryptedData { .. }) && !self.allows_unprotected {
            return Err(DecryptError::Unprotected);
        }
        let session_key = self.find_session_key(esk)?;
        let decrypted = decrypt_layer(outer, &session_key, layers);
        let inner = decrypted.and_then(|decrypted| decompress_layers(decrypted, layers));
        let mut inner = inner.ok_or(DecryptError::Failed)?;
        // At the end of the content, each parser reads its layer to the end. That verifies the integrity.
        loop {
            layers.renew();
            let bytes = inner.fill_buf().map_err(|_| DecryptError::Failed)?;
            let count = bytes.len();
            if count == 0 {
                break;
            }
            content.write_all(bytes).map_err(|_| DecryptError::Failed)?;
            inner.consume(count);
        }
        self.signers
            .map_or(Ok(()), |signers| self.verify(&inner, signers))
    }

    fn find_session_key(&self, packets: &[Esk]) -> Result<PlainSessionKey, DecryptError> {
        let recipients = packets.iter().filter_map(|packet| match packet {
            Esk::PublicKeyEncryptedSessionKey(recipient) => Some(recipient),
            Esk::SymKeyEncryptedSessionKey(_) => None,
        });
        let mut attempts = Vec::new();
        for key in self.keys {
            for part in key.parts_for(Purpose::Decrypt) {
                let Some(secret) = key.secret_of(part) else {
                    continue;
                };
                let identity = Box::new(secret.signer);
                let own = recipients
                    .clone()
                    .filter(|recipient| recipient.match_identity(&identity));
                attempts.extend(own.map(|recipient| (recipient, secret.decryptor)));
                attempts.truncate(SESSION_KEY_ATTEMPTS_MAX_COUNT);
            }
        }
        if attempts.is_empty() {
            let ids = recipients.filter_map(|recipient| recipient.id().ok());
            let ids = ids.take(SHOWN_RECIPIENTS_MAX_COUNT);
            let ids: Vec<_> = ids.map(|id| id.to_string().to_uppercase()).collect();
            return Err(DecryptError::OtherRecipients(if ids.is_empty() {
                "a password or an unknown key".to_owned()
            } else {
                ids.join(", ")
            }));
        }
        let found = attempts.into_iter().find_map(|(recipient, secret)| {
            let is_new = recipient.version() == PkeskVersion::V6;
            let kind = if is_new { EskType::V6 } else { EskType::V3_4 };
            secret
                .decrypt(&Password::empty(), recipient.values().ok()?, kind)
                .ok()?
                .ok()
        });
        found.ok_or(DecryptError::Failed)
    }

    /// Checks that one of the signers has signed a message that was read to its end.
    fn verify(&self, message: &Message<'_>, signers: &[PgpKey]) -> Result<(), DecryptError> {
        let mut refusal = DecryptError::Unsigned;
        for index in 0..signature_count(message).unwrap_or(0) {
            for key in signers {
                for part in key.parts_for(Purpose::Verify) {
                    let signature = message.verify_nested_explicit(index, key.verifier_of(part)).ok();
                    match signature.filter(|signature| is_acceptable(signature)) {
                        Some(signature)
                            if part.has_expired(self.now_s) || has_expired(signature, self.now_s) =>
                        {
                            refusal = DecryptError::Expired(key.fingerprint());
                        }
                        Some(_) => return Ok(()),
                        None => {}
                    }
                }
            }
        }
        Err(refusal)
    }
}

/// Returns the message inside an encrypted one.
fn decrypt_layer<'a>(
    mut outer: Message<'a>,
    key: &PlainSessionKey,
    layers: &mut Layers,
) -> Option<Message<'a>> {
    let Message::Encrypted { edata, .. } = &mut outer else {
        return None;
    };
    if let Edata::SymEncryptedProtectedData { reader } = edata
        && let ProtectedDataConfig::Seipd(SymEncryptedProtectedDataConfig::V1) = reader.config()
        && let Some(cipher) = cipher_of(key)
    {
        return layers.parse(CfbReader::new(outer, cipher));
    }
    // The default mode would keep up to 1 GiB in memory.
    let options = DecryptionOptions::new().set_seipdv1_read_mode(Seipdv1ReadMode::Streaming);
    edata
        .decrypt_with_options(key, options.enable_gnupg_aead().enable_legacy())
        .ok()?;
    layers.parse(outer)
}

/// Returns the message inside its compression, if that is content with or without signatures.
fn decompress_layers<'a>(mut message: Message<'a>, layers: &mut Layers) -> Option<Message<'a>> {
    // Programs write one compressed packet. A second one could hide work that yields no content.
    if let Message::Compressed { reader, is_nested } = message {
        let reader = reader.decompress().ok()?;
        message = layers.parse(Message::Compressed { reader, is_nested })?;
    }
    let has_content = message.literal_data_header().ok()?.is_some();
    (has_content && signature_count(&message)? <= SIGNATURES_MAX_COUNT).then_some(message)
}

fn signature_count(message: &Message<'_>) -> Option<usize> {
    match message {
        Message::Signed { reader, .. } => reader.num_signatures().ok(),
        _ => Some(0),
    }
}

/// Returns false for a correct signature that proves nothing.
fn is_acceptable(signature: &Signature) -> bool {
    // The signer asks programs that do not know such a notation to refuse the signature.
    let is_critical_notation =
        |packet: &Subpacket| packet.is_critical && matches!(packet.data, SubpacketData::Notation(_));
    // Collisions of MD5 take seconds. The library detects those of SHA-1.
    signature.config().is_some_and(|config| {
        config.hash_alg != HashAlgorithm::Md5 && !config.hashed_subpackets().any(is_critical_notation)
    })
}

fn has_expired(signature: &Signature, now_s: u64) -> bool {
    let lifetime_s = signature
        .signature_expiration_time()
        .and_then(|lifetime| lifetime.as_secs());
    lifetime_s.is_some_and(|lifetime_s| created_s(signature) + u64::from(lifetime_s) <= now_s)
}

/// Counts the blocks of armor in a text. The parser reads the first one, and ignores the rest.
struct ArmorCounter<'a> {
    text: &'a mut (dyn BufRead + Send),
    /// Length of the beginning of [`ARMOR_START`] with which the text so far ends.
    matched: usize,
    blocks: usize,
    /// True if the text has a byte such as the version of a binary packet. No armor or mail has one.
    has_packets: bool,
}

impl Read for ArmorCounter<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.text.read(buffer)?;
        let bytes = buffer.split_at(count).0;
        self.has_packets |= bytes
            .iter()
            .fold(false, |found, byte| found | matches!(byte, 1..=6));
        if self.matched == 0 && !bytes.contains(&b'-') {
            return Ok(count);
        }
        for byte in bytes {
            let continues = ARMOR_START.get(self.matched) == Some(byte);
            self.matched = if continues {
                self.matched + 1
            } else {
                usize::from(*byte == b'-')
            };
            self.blocks += usize::from(self.matched == ARMOR_START.len());
        }
        Ok(count)
    }
}
