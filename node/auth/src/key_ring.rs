//! The secrets keys that a node has read from its key files, and the keys that it derives from them.

use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;

use aws_lc_rs::aead::{AES_256_GCM, RandomizedNonceKey};
use aws_lc_rs::cipher::{AES_256, DecryptingKey, DecryptionContext, EncryptingKey, UnboundCipherKey};
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hkdf::{HKDF_SHA256, Prk, Salt};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use filegrid_base::error::Error;
use filegrid_common::registry::Registry;
use uuid::Uuid;

use super::secret_box::key_id_of;

/// Length of a key in bytes.
const KEY_BYTES: usize = 32;

/// Keys that a node has read.
pub(super) struct KeyRing {
    /// Key that seals, one of `keys`.
    pub(super) current: Arc<SecretsKey>,
    /// Keys in the file that all nodes share.
    pub(super) keys: Vec<Arc<SecretsKey>>,
    /// Keys in the former file.
    former: Vec<Arc<SecretsKey>>,
}

/// Derived key that encrypts the IDs of one kind of object.
pub(super) struct IdKey(pub(super) [u8; KEY_BYTES]);

/// Key of a file.
pub(super) struct SecretsKey {
    pub(super) id: String,
    pub(super) cipher: RandomizedNonceKey,
    /// Key from which those of files are derived.
    derivation: Prk,
}

impl KeyRing {
    /// Reads the files; `None` if that in `path` does not exist.
    pub(super) fn read(path: &Path, former: Option<&Path>) -> Result<Option<Self>, String> {
        let former = former.map(SecretsKey::read).transpose()?.unwrap_or_default();
        let keys = SecretsKey::read(path)?;
        Ok(keys.first().cloned().map(|current| Self {
            current,
            keys,
            former,
        }))
    }

    pub(super) fn all(&self) -> Vec<Arc<SecretsKey>> {
        self.keys.iter().chain(&self.former).cloned().collect()
    }

    pub(super) fn find(&self, id: &str) -> Option<&Arc<SecretsKey>> {
        self.keys.iter().chain(&self.former).find(|key| key.id == id)
    }

    /// Makes a key the current one. Returns false if the shared file lacks it.
    pub(super) fn choose(&mut self, id: &str) -> bool {
        let found = self.keys.iter().find(|key| key.id == id);
        found.map(|key| self.current = Arc::clone(key)).is_some()
    }

    /// Takes the operator's choice, or else the key of the signing keys, whichever line has it.
    pub(super) fn follow(&mut self, registry: &Registry) {
        let chosen = registry.secrets_key().map(|choice| choice.current.as_str());
        let in_use = registry
            .keys()
            .iter()
            .rev()
            .filter_map(|key| key_id_of(&key.pkcs8));
        chosen.into_iter().chain(in_use).any(|id| self.choose(id));
    }
}

impl IdKey {
    // One block with a random ID needs no further mode than ECB: nothing in it repeats.
    pub(super) fn encrypt(&self, id: Uuid) -> Result<String, Error> {
        let mut block = *id.as_bytes();
        let key = UnboundCipherKey::new(&AES_256, &self.0).and_then(EncryptingKey::ecb);
        key.and_then(|key| key.encrypt(&mut block))
            .map_err(|_| Error::Internal("cannot encrypt an ID: the cipher has failed".to_owned()))?;
        Ok(URL_SAFE_NO_PAD.encode(block))
    }

    pub(super) fn decrypt(&self, text: &str) -> Option<Uuid> {
        let mut block: [u8; 16] = URL_SAFE_NO_PAD.decode(text).ok()?.try_into().ok()?;
        let key = UnboundCipherKey::new(&AES_256, &self.0)
            .and_then(DecryptingKey::ecb)
            .ok()?;
        key.decrypt(&mut block, DecryptionContext::None).ok()?;
        Some(Uuid::from_bytes(block))
    }
}

impl SecretsKey {
    /// Reads the keys of a file; none if it does not exist.
    fn read(path: &Path) -> Result<Vec<Arc<Self>>, String> {
        let unusable = |why: &dyn std::fmt::Display| format!("cannot use {}: {why}", path.display());
        let text = match filegrid_common::text_file::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            text => text.map_err(|error| unusable(&error))?,
        };
        let mode = std::fs::metadata(path).map_err(|error| unusable(&error))?;
        let mode = mode.permissions().mode() & 0o777;
        if mode & 0o007 != 0 {
            return Err(unusable(&format_args!(
                "all users can read it (mode {mode:o}); run chmod 600"
            )));
        }
        let keys = text
            .split_whitespace()
            .map(|line| Self::new(&parse(line)?).map(Arc::new));
        let keys: Option<Vec<_>> = keys.collect();
        keys.filter(|keys| !keys.is_empty())
            .ok_or_else(|| unusable(&"expected a key of 64 hexadecimal digits on each line"))
    }

    fn new(key: &[u8; KEY_BYTES]) -> Option<Self> {
        let hash = digest(&SHA256, key);
        let id = hash.as_ref().iter().take(4).map(|byte| format!("{byte:02x}"));
        Some(Self {
            id: id.collect(),
            cipher: RandomizedNonceKey::new(&AES_256_GCM, key).ok()?,
            derivation: Salt::none(HKDF_SHA256).extract(key),
        })
    }

    /// Returns the key for the IDs of a kind of object; `None` if the cipher fails.
    pub(super) fn id_key(&self, purpose: &str) -> Option<IdKey> {
        self.derive(&[b"id/", purpose.as_bytes()]).map(IdKey)
    }

    /// Derives bytes by HKDF-SHA256 from the concatenated `info`; `None` if the library fails.
    pub(super) fn derive(&self, info: &[&[u8]]) -> Option<[u8; KEY_BYTES]> {
        let mut bytes = [0; KEY_BYTES];
        self.derivation
            .expand(info, HKDF_SHA256)
            .ok()?
            .fill(&mut bytes)
            .ok()?;
        Some(bytes)
    }
}

/// Parses a line of a key file.
fn parse(text: &str) -> Option<[u8; KEY_BYTES]> {
    // `from_str_radix` alone would accept signs.
    if text.len() != 2 * KEY_BYTES || !text.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    let mut key = [0; KEY_BYTES];
    for (byte, at) in key.iter_mut().zip((0_usize..).step_by(2)) {
        *byte = u8::from_str_radix(text.get(at..at + 2)?, 16).ok()?;
    }
    Some(key)
}
