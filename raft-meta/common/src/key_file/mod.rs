//! Reads certificates and private keys in the forms that operators have.
//!
//! PEM and DER are accepted. Errors name other forms with the command that converts them, and never quote a key.

mod pem;
#[cfg(test)]
mod tests;

use std::path::Path;

use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use x509_parser::parse_x509_certificate;

use self::pem::PemBlock;
use crate::{expiry, text_file};

/// Start of a private key of PuTTY.
pub const PUTTY_START: &str = "PuTTY-User-Key-File-";
const CERTIFICATE: &str = "CERTIFICATE";
const ENCRYPTED_KEY: &str = "ENCRYPTED PRIVATE KEY";
/// Object identifier 1.2.840.113549.1, under which the PKCS standards have theirs.
const PKCS: [u8; 7] = [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01];
/// Forms that contain certificates or keys and are not read, by their PEM label, with the remedy.
const CONTAINERS: [(&str, &str); 4] = [
    (
        "PKCS12",
        "it is PKCS#12 (.pfx, .p12); convert it with openssl pkcs12 -nodes -in FILE -out NEW.pem",
    ),
    (
        "PKCS7",
        "it has PKCS#7 (.p7b); convert it with openssl pkcs7 -print_certs -in FILE -out NEW.pem, and -inform der \
         if it is binary",
    ),
    (
        "TRUSTED CERTIFICATE",
        "it has a certificate with trust settings; convert it with openssl x509 -in FILE -out NEW.pem",
    ),
    (
        "JKS",
        "it is a Java key store; convert it with keytool -importkeystore -deststoretype pkcs12, and then with \
         openssl pkcs12 -nodes",
    ),
];

/// Reads the certificates of a file, in its order. There is at least one.
///
/// # Errors
///
/// A message that names the file and the cause.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    load(path, |bytes| {
        let blocks = blocks(bytes);
        let mut all = Vec::new();
        for block in blocks
            .iter()
            .filter(|block| block.label.trim_start_matches("X509 ") == CERTIFICATE)
        {
            all.push(CertificateDer::from(block.der.clone()?));
        }
        if all.is_empty() {
            return Err(missing("certificate", &blocks));
        }
        if let Some(cause) = container(&blocks) {
            tracing::warn!(file = %path.display(), cause, "a part of a certificate file is ignored");
        }
        Ok(all)
    })
}

/// Reads the first private key of a file for TLS.
///
/// # Errors
///
/// A message that names the file and the cause.
pub(crate) fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, String> {
    load(path, |bytes| {
        let blocks = blocks(bytes);
        let keys = blocks.iter().filter(|block| block.is_private_key());
        let key = keys.min_by_key(|key| key.is_encrypted());
        let key = key.ok_or_else(|| missing("private key", &blocks))?;
        if key.is_encrypted() {
            return Err(
                "the key is encrypted; remove its passphrase with openssl pkey -in FILE -out NEW.key"
                    .to_owned(),
            );
        }
        match key.label.as_str() {
            "OPENSSH PRIVATE KEY" => {
                Err("it is a key for SSH; expected the key of the certificate".to_owned())
            }
            // The content decides, because people edit labels.
            label => PrivateKeyDer::try_from(key.der.clone()?)
                .map_err(|_| format!("its {label} is damaged, or not PKCS#8, PKCS#1 or SEC1")),
        }
    })
}

/// Reads a chain and its key, which may be in one file, and records its expiry.
///
/// The result begins with the certificate of the key, and each issuer follows what it has signed.
///
/// # Errors
///
/// A message that names the file and the cause.
pub fn chain_and_key(
    chain_file: &Path,
    key_file: &Path,
) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), String> {
    let mut rest = certificates(chain_file)?;
    let key = private_key(key_file)?;
    let signer = any_supported_type(&key).map_err(|_| {
        let expected = "expected RSA of 2,048 to 8,192 bits, ECDSA P-256, P-384 or P-521, or Ed25519";
        cannot_load(
            key_file,
            &format!("the key is damaged or not supported; {expected}"),
        )
    })?;
    let check =
        |der: &CertificateDer<'static>| CertifiedKey::new(vec![der.clone()], signer.clone()).keys_match();
    let Some(own) = rest.iter().position(|der| check(der).is_ok()) else {
        let mut errors = rest.iter().filter_map(|der| check(der).err());
        let cause = match errors.find(|error| !matches!(error, rustls::Error::InconsistentKeys(_))) {
            Some(error) => {
                format!("a certificate is damaged, or not X.509 version 3 ({error}); request a new one")
            }
            None => format!(
                "none of its certificates belongs to the key in {}; use the key with which it was requested",
                key_file.display()
            ),
        };
        return Err(cannot_load(chain_file, &cause));
    };
    let mut chain = Vec::new();
    let mut next = own;
    while !rest.is_empty() {
        let certificate = rest.remove(next);
        rest.retain(|other| *other != certificate);
        next = issuer_of(&certificate, &rest).unwrap_or(0);
        chain.push(certificate);
    }
    expiry::note(chain_file, &chain);
    Ok((chain, key))
}

/// Reads a private key for SSH, as strict PEM or in the format of PuTTY. It may be encrypted.
///
/// # Errors
///
/// A message that names the file and the cause.
pub fn ssh_private_key(path: &Path) -> Result<String, String> {
    load(path, parse_ssh_private_key)
}

/// Works like [`ssh_private_key`] on the content of a file.
///
/// # Errors
///
/// A message with the cause.
pub fn parse_ssh_private_key(bytes: &[u8]) -> Result<String, String> {
    let text = text_file::decode_lossy(bytes);
    let text = text.trim();
    if text.starts_with(PUTTY_START) {
        return Ok(text.lines().map(str::trim_start).collect::<Vec<_>>().join("\n") + "\n");
    }
    let blocks = blocks(bytes);
    let is_public = ["ssh-", "ecdsa-", "---- BEGIN SSH2 PUBLIC"]
        .iter()
        .any(|start| text.starts_with(start));
    match blocks.iter().find(|block| block.is_private_key()) {
        Some(key) => key.to_pem(),
        None if is_public => {
            Err("it is a public key; expected the private key, which has no .pub".to_owned())
        }
        None => Err(missing("private key", &blocks)),
    }
}

fn load<T>(path: &Path, parse: impl FnOnce(&[u8]) -> Result<T, String>) -> Result<T, String> {
    let bytes = text_file::read_bytes(path).map_err(|error| cannot_load(path, &error.to_string()))?;
    parse(&bytes).map_err(|cause| cannot_load(path, &cause))
}

fn cannot_load(path: &Path, cause: &str) -> String {
    format!("cannot load {}: {cause}", path.display())
}

/// Returns the blocks of a file. Binary content gets the label that it would have in PEM.
fn blocks(bytes: &[u8]) -> Vec<PemBlock> {
    let mut blocks = Vec::new();
    let mut rest = bytes;
    while let Ok((after, _)) = parse_x509_certificate(rest) {
        let (certificate, _) = rest.split_at(rest.len() - after.len());
        blocks.push(PemBlock::new(CERTIFICATE, certificate));
        rest = after;
    }
    blocks.extend(PemBlock::all(&text_file::decode_lossy(rest)));
    if blocks.is_empty() {
        blocks.extend(binary_label(bytes).map(|label| PemBlock::new(label, bytes)));
    }
    blocks
}

/// Recognises binary files other than certificates by their first fields.
fn binary_label(bytes: &[u8]) -> Option<&'static str> {
    let content = match bytes {
        [0xfe, 0xed, 0xfe, 0xed, ..] => return Some("JKS"),
        [0x30, 0..=0x80, content @ ..] => content,
        [0x30, length, rest @ ..] => rest.get(usize::from(length & 0x7f)..)?,
        _ => return None,
    };
    let start = content.get(..16)?;
    let at = start.windows(PKCS.len()).position(|window| window == PKCS);
    match (content, at.and_then(|at| start.get(at + PKCS.len()))) {
        ([2, 1, 3, ..], _) => Some("PKCS12"),
        ([6, ..], Some(7)) => Some("PKCS7"),
        ([0x30, ..], Some(5 | 12)) => Some(ENCRYPTED_KEY),
        _ => match PrivateKeyDer::try_from(bytes).ok()? {
            PrivateKeyDer::Pkcs1(_) => Some("RSA PRIVATE KEY"),
            PrivateKeyDer::Sec1(_) => Some("EC PRIVATE KEY"),
            _ => Some("PRIVATE KEY"),
        },
    }
}

/// Returns the remedy for the first block that is a container.
fn container(blocks: &[PemBlock]) -> Option<&'static str> {
    let found = CONTAINERS
        .iter()
        .find(|(label, _)| blocks.iter().any(|block| block.label == *label));
    found.map(|(_, remedy)| *remedy)
}

/// Returns the message for a file that lacks the wanted kind of block.
fn missing(wanted: &str, blocks: &[PemBlock]) -> String {
    match (container(blocks), blocks.first()) {
        (Some(remedy), _) => remedy.to_owned(),
        (None, Some(block)) => format!(
            "it contains no {wanted}, but a block {}; check the path",
            block.label
        ),
        (None, None) => format!("it contains no {wanted}; expected DER, or PEM with its line -----BEGIN"),
    }
}

/// Returns the position of the issuer of a certificate among others.
fn issuer_of(certificate: &CertificateDer<'_>, others: &[CertificateDer<'_>]) -> Option<usize> {
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    others.iter().position(|other| {
        parse_x509_certificate(other)
            .is_ok_and(|(_, other)| other.subject().as_raw() == parsed.issuer().as_raw())
    })
}
