//! Reads and writes text with a cleartext signature, line by line (RFC 9580, section 7).
//!
//! `pgp` keeps all of such a text in memory, and demands UTF-8.
//!
//! # Layout
//!
//! [`TEXT_START`], headers, an empty line, the text, and the signatures in armor. A line of the text that begins with a
//! dash gets `- ` before it. The signatures cover neither the blanks at the end of a line nor the last line break.

use std::io::{self, BufRead, Read, Seek, SeekFrom, Write};

use pgp::composed::{ArmorOptions, DetachedSignature};
use pgp::packet::{
    Packet, PacketParser, Signature, SignatureConfig, SignatureType, Subpacket, SubpacketData,
};
use pgp::types::{KeyVersion, Password, SigningKey, Timestamp};
use rand::rng;

use crate::armor::ArmorText;
use crate::error::MessageError;
use crate::layer::Layers;
use crate::limits::{READ_LINE_MAX_BYTES, SIGNATURES_MAX_COUNT, SIGNED_LINE_MAX_BYTES};
use crate::packets::damaged;
use crate::sign::SignError;
use crate::signatures::{HashMethod, HashedSignature};

/// First line of the message.
pub(crate) const TEXT_START: &[u8] = b"-----BEGIN PGP SIGNED MESSAGE-----";
/// First line of the signatures.
const SIGNATURES_START: &[u8] = b"-----BEGIN PGP SIGNATURE-----";

/// Replaces a line by the next one, with its line break. Returns false at the end of the text.
///
/// A line that is too long is cut after one byte more than `max_bytes`.
pub(crate) fn read_line(text: &mut dyn BufRead, max_bytes: usize, line: &mut Vec<u8>) -> io::Result<bool> {
    line.clear();
    Ok(Read::take(text, max_bytes as u64 + 1).read_until(b'\n', line)? > 0)
}

/// Returns a line without its line break, and without the blanks before that.
pub(crate) fn trimmed(line: &[u8]) -> &[u8] {
    let last = line.iter().rposition(|byte| !b" \t\r\n".contains(byte));
    line.split_at(last.map_or(0, |last| last + 1)).0
}

/// Writes a text with its signature.
pub(crate) fn write(
    signer: &dyn SigningKey,
    text: &mut dyn BufRead,
    mut message: &mut dyn Write,
) -> Result<(), SignError> {
    let config = signature_config(signer)?;
    message.write_all(TEXT_START)?;
    write!(message, "\nHash: {}\n\n", config.hash_alg)?;
    let (mut hash, mut line) = (config.into_hasher()?, Vec::new());
    let (mut separator, mut has_line_break) = ("", false);
    while read_line(text, SIGNED_LINE_MAX_BYTES, &mut line)? {
        if line.len() > SIGNED_LINE_MAX_BYTES || line.contains(&0) {
            return Err(SignError::NotText);
        }
        hash.write_all(std::mem::replace(&mut separator, "\r\n").as_bytes())?;
        hash.write_all(trimmed(&line))?;
        if line.starts_with(b"-") {
            message.write_all(b"- ")?;
        }
        message.write_all(&line)?;
        has_line_break = line.ends_with(b"\n");
    }
    if !has_line_break {
        message.write_all(b"\n")?;
    }
    let signature = DetachedSignature::new(hash.sign(signer, &Password::empty())?);
    Ok(signature.to_armored_writer(&mut message, ArmorOptions::default())?)
}

fn signature_config(signer: &dyn SigningKey) -> pgp::errors::Result<SignatureConfig> {
    let mut config = SignatureConfig::from_key(&mut rng(), &Box::new(signer), SignatureType::Text)?;
    config.hashed_subpackets = vec![
        Subpacket::regular(SubpacketData::IssuerFingerprint(signer.fingerprint()))?,
        Subpacket::regular(SubpacketData::SignatureCreationTime(Timestamp::now()))?,
    ];
    // Old programs find a key only by its ID.
    if signer.version() == KeyVersion::V4 {
        let issuer = SubpacketData::IssuerKeyId(signer.legacy_key_id());
        config.unhashed_subpackets = vec![Subpacket::regular(issuer)?];
    }
    Ok(config)
}

/// Writes the text of a message whose [`TEXT_START`] was read, and returns its signatures.
///
/// The text is read twice, since only the signatures behind it tell how to hash it.
pub(crate) fn read(
    message: &mut (impl BufRead + Seek + Send),
    content: &mut dyn Write,
) -> Result<Vec<HashedSignature>, MessageError> {
    let start = message.stream_position().map_err(damaged)?;
    let first_line = read_text(message, |_, _| Ok(()))?;
    let signatures = read_signatures(&mut first_line.as_slice().chain(&mut *message))?;
    let with_hash = |signature: Signature| Some((HashMethod::of(&signature)?.start()?, signature));
    // A signature of exact bytes does not cover a text with other line ends.
    let of_text = signatures
        .into_iter()
        .filter(|signature| signature.typ() == Some(SignatureType::Text));
    let mut hashes: Vec<_> = of_text.filter_map(with_hash).collect();
    message.seek(SeekFrom::Start(start)).map_err(damaged)?;
    let mut separator = "";
    read_text(message, |text, line_break| {
        for (hash, _) in &mut hashes {
            hash.update(separator.as_bytes());
            hash.update(text);
        }
        separator = "\r\n";
        content.write_all(text)?;
        content.write_all(line_break.as_bytes())
    })?;
    let hashed = hashes.into_iter().map(|(hash, signature)| hash.finish(signature));
    Ok(hashed.flatten().collect())
}

/// Passes on the signed part and the line break of each line of the text. Returns the line after it.
fn read_text(
    message: &mut dyn BufRead,
    mut accept: impl FnMut(&[u8], &str) -> io::Result<()>,
) -> Result<Vec<u8>, MessageError> {
    let (mut line, mut is_header) = (Vec::new(), true);
    while read_line(message, READ_LINE_MAX_BYTES, &mut line).map_err(damaged)? && line.ends_with(b"\n") {
        if is_header {
            is_header = !trimmed(&line).is_empty();
        } else if trimmed(&line) == SIGNATURES_START {
            return Ok(line);
        } else {
            let text = trimmed(line.strip_prefix(b"- ").unwrap_or(&line));
            accept(text, if line.ends_with(b"\r\n") { "\r\n" } else { "\n" }).map_err(damaged)?;
        }
    }
    Err(MessageError::Damaged)
}

fn read_signatures(armor: &mut (dyn BufRead + Send)) -> Result<Vec<Signature>, MessageError> {
    let (mut text, mut signatures) = (ArmorText::new(armor), Vec::new());
    let packets = Layers::default().decode_armor(&mut text);
    for packet in PacketParser::new(packets.ok_or(MessageError::Damaged)?) {
        match packet.map_err(damaged)? {
            Packet::Signature(signature) if signatures.len() < SIGNATURES_MAX_COUNT => {
                signatures.push(signature)
            }
            _ => return Err(MessageError::Damaged),
        }
    }
    if text.has_further_message().map_err(damaged)? {
        return Err(MessageError::Several);
    }
    Ok(signatures)
}
