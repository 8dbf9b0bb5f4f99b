//! Encrypted files, such as cluster backups at a storage target.
//!
//! # Layout
//!
//! | part | bytes |
//! |---|---|
//! | header | `FGSEALED` (8), version, 1 (1), ID of the secrets key as text (8), salt (32) |
//! | chunks | 1 MiB each, the last one shorter or as long, encrypted with AES-256-GCM; then its tag (16) |
//!
//! The key is derived from the secrets key and the salt by HKDF with SHA-256. The nonce of a chunk is its number (8,
//! big endian) and 1 for the last one, else 0 (4). The header is the associated data. So a missing, repeated or
//! moved chunk is detected, and also a truncated file.

use std::io::{self, Read, Write};

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce};
use aws_lc_rs::rand::fill;
use filegrid_auth::SecretBox;

const MAGIC: &[u8; 8] = b"FGSEALED";
const VERSION: u8 = 1;
const KEY_ID_BYTES: usize = 8;
const SALT_BYTES: usize = 32;
const HEADER_BYTES: usize = MAGIC.len() + 1 + KEY_ID_BYTES + SALT_BYTES;
const CHUNK_BYTES: usize = 1 << 20;

/// Cipher of one file, which counts its chunks.
struct ChunkCipher {
    key: LessSafeKey,
    header: Vec<u8>,
    next: u64,
}

impl ChunkCipher {
    fn new(secrets: &SecretBox, purpose: &str, header: Vec<u8>) -> Result<Self, String> {
        let salt = header.last_chunk().ok_or("the header is too short")?;
        let key_id = header
            .get(MAGIC.len() + 1..)
            .and_then(|rest| rest.get(..KEY_ID_BYTES));
        let key = secrets
            .file_cipher(
                &String::from_utf8_lossy(key_id.unwrap_or_default()),
                purpose,
                salt,
            )
            .map_err(|error| error.to_string())?;
        Ok(Self { key, header, next: 0 })
    }

    fn nonce(&mut self, is_last: bool) -> Nonce {
        let mut nonce = [0; 12];
        let (number, last) = nonce.split_at_mut(8);
        number.copy_from_slice(&self.next.to_be_bytes());
        last.copy_from_slice(&u32::from(is_last).to_be_bytes());
        self.next += 1;
        Nonce::assume_unique_for_key(nonce)
    }
}

/// Encrypts everything that is written. Only [`SealingWriter::finish`] makes the file complete.
pub(super) struct SealingWriter<W> {
    to: W,
    cipher: ChunkCipher,
    chunk: Vec<u8>,
}

impl<W: Write> SealingWriter<W> {
    /// Writes the header. `purpose` is the kind of the file, which the reader must know.
    pub(super) fn begin(mut to: W, secrets: &SecretBox, purpose: &str) -> io::Result<Self> {
        let mut salt = [0; SALT_BYTES];
        fill(&mut salt).map_err(|_| io::Error::other("the system provides no random bytes"))?;
        let header = [MAGIC.as_slice(), &[VERSION], secrets.key_id().as_bytes(), &salt].concat();
        to.write_all(&header)?;
        Ok(Self {
            to,
            cipher: ChunkCipher::new(secrets, purpose, header).map_err(io::Error::other)?,
            chunk: Vec::new(),
        })
    }

    /// Returns the writer of the encrypted bytes.
    pub(super) fn output(&mut self) -> &mut W {
        &mut self.to
    }

    /// Writes the last chunk.
    pub(super) fn finish(mut self) -> io::Result<W> {
        self.seal(true)?;
        Ok(self.to)
    }

    fn seal(&mut self, is_last: bool) -> io::Result<()> {
        let nonce = self.cipher.nonce(is_last);
        let aad = Aad::from(&self.cipher.header);
        let sealed = self
            .cipher
            .key
            .seal_in_place_append_tag(nonce, aad, &mut self.chunk);
        sealed.map_err(|_| io::Error::other("the cipher has failed"))?;
        self.to.write_all(&self.chunk)?;
        self.chunk.clear();
        Ok(())
    }
}

impl<W: Write> Write for SealingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // More bytes follow a full chunk, so it is not the last one.
        if self.chunk.len() == CHUNK_BYTES && !bytes.is_empty() {
            self.seal(false)?;
        }
        let taken = bytes.len().min(CHUNK_BYTES - self.chunk.len());
        self.chunk
            .extend_from_slice(bytes.get(..taken).unwrap_or_default());
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Decrypts a file, and writes its content to `to`.
///
/// The written content is valid only if this returns no error.
///
/// # Errors
///
/// A message with the cause, for example that another secrets key is needed.
pub(crate) fn unseal<R: Read>(
    mut from: R,
    secrets: &SecretBox,
    purpose: &str,
    to: &mut impl Write,
) -> Result<(), String> {
    let failed = |error: io::Error| error.to_string();
    let header = read_up_to(&mut from, HEADER_BYTES).map_err(failed)?;
    let damaged = || "it is damaged or incomplete".to_owned();
    let (start, rest) = header.split_at_checked(MAGIC.len() + 1).ok_or_else(damaged)?;
    if start.strip_prefix(MAGIC) != Some([VERSION].as_slice()) || header.len() < HEADER_BYTES {
        return Err("it is no encrypted backup that this version can read".to_owned());
    }
    let key_id = rest.get(..KEY_ID_BYTES).unwrap_or_default();
    if !secrets.key_ids().iter().any(|own| own.as_bytes() == key_id) {
        return Err(format!(
            "it is encrypted with the secrets key {}, and the given file has the key {}",
            String::from_utf8_lossy(key_id),
            secrets.key_ids().join(", ")
        ));
    }
    let mut cipher = ChunkCipher::new(secrets, purpose, header)?;
    let sealed_bytes = CHUNK_BYTES + AES_256_GCM.tag_len();
    let mut chunk = read_up_to(&mut from, sealed_bytes).map_err(failed)?;
    loop {
        let next = read_up_to(&mut from, sealed_bytes).map_err(failed)?;
        let nonce = cipher.nonce(next.is_empty());
        let aad = Aad::from(&cipher.header);
        let opened = cipher.key.open_in_place(nonce, aad, &mut chunk);
        to.write_all(opened.map_err(|_| damaged())?).map_err(failed)?;
        if next.is_empty() {
            return Ok(());
        }
        chunk = next;
    }
}

/// Reads the next bytes: fewer only at the end.
fn read_up_to(from: &mut impl Read, bytes: usize) -> io::Result<Vec<u8>> {
    let mut read = Vec::with_capacity(bytes);
    from.take(bytes as u64).read_to_end(&mut read)?;
    Ok(read)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn secrets() -> (tempfile::TempDir, Arc<SecretBox>) {
        let directory = tempfile::tempdir().unwrap();
        let secrets = SecretBox::open(&directory.path().join("secrets.key")).unwrap();
        (directory, secrets)
    }

    fn seal(secrets: &SecretBox, content: &[u8]) -> Vec<u8> {
        let mut writer = SealingWriter::begin(Vec::new(), secrets, "test").unwrap();
        writer.write_all(content).unwrap();
        writer.finish().unwrap()
    }

    fn open(secrets: &SecretBox, sealed: &[u8]) -> Result<Vec<u8>, String> {
        let mut content = Vec::new();
        unseal(sealed, secrets, "test", &mut content).map(|()| content)
    }

    #[test]
    fn a_file_reads_back_with_its_key_only() {
        let (_directory, secrets) = secrets();
        let (_other_directory, other) = self::secrets();
        for length in [
            0,
            1,
            CHUNK_BYTES - 1,
            CHUNK_BYTES,
            CHUNK_BYTES + 1,
            2 * CHUNK_BYTES,
        ] {
            let content: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            let sealed = seal(&secrets, &content);
            assert_eq!(open(&secrets, &sealed).as_ref(), Ok(&content), "{length}");
            let refused = open(&other, &sealed).unwrap_err();
            assert!(refused.contains(&other.key_id()), "{refused}");
            let mut discarded = Vec::new();
            assert!(unseal(sealed.as_slice(), &secrets, "other", &mut discarded).is_err());
        }
    }

    #[test]
    fn damage_is_detected() {
        let (_directory, secrets) = secrets();
        let content = vec![7; 2 * CHUNK_BYTES + 5];
        let sealed = seal(&secrets, &content);
        let whole = CHUNK_BYTES + AES_256_GCM.tag_len();
        for end in [
            0,
            9,
            HEADER_BYTES,
            HEADER_BYTES + whole,
            HEADER_BYTES + 2 * whole,
            sealed.len() - 1,
        ] {
            assert!(open(&secrets, &sealed[..end]).is_err(), "{end}");
        }
        for at in [
            0,
            8,
            12,
            20,
            HEADER_BYTES,
            HEADER_BYTES + whole + 3,
            sealed.len() - 1,
        ] {
            let mut flipped = sealed.clone();
            flipped[at] ^= 1;
            assert!(open(&secrets, &flipped).is_err(), "{at}");
        }
        let mut swapped = sealed.clone();
        let (first, second) = swapped[HEADER_BYTES..].split_at_mut(whole);
        first.swap_with_slice(&mut second[..whole]);
        assert!(open(&secrets, &swapped).is_err());
    }
}
