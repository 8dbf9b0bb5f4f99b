//! Encryption of the secrets in the registry, such as signing keys.
//!
//! The key is in a file of its own, so that neither the registry nor a backup of the cluster reveals a secret. All
//! nodes of a cluster need the same file. While the key is [replaced](super::key_replacement), it has one key a line.
//!
//! # Layout
//!
//! ```text
//! v1.KEY.BYTES
//! v1.KEY.BYTES.MARK
//! ```
//!
//! `KEY` identifies the key: the first 4 bytes of its SHA-256 in hexadecimal. `BYTES` is Base64url of the nonce (12),
//! the encrypted secret and the tag (16) of AES-256-GCM. The associated data is the context, which names the object
//! that the secret belongs to, so a secret cannot be moved to another object. `MARK` is the [`secret_mark`] in
//! hexadecimal, in a text that a new key has sealed again.
//!
//! The contexts are `webhook/ID`, `resource/ID` for the credentials of a resource, `configuration/ASSOCIATION/NAME`,
//! `totp/ASSOCIATION/ID`, `id-key`, and `signing-key/KID` for the private part of a signing key, which earlier versions
//! stored as plain Base64. By the mark, unfinished uploads recognise the password of their share link.
//!
//! The secret in the URL of a share link is Base64url of its ID, encrypted as one block of AES-256, so it is short,
//! stable, and in no backup. That key is derived from the secrets key by HKDF-SHA-256 with the text `id/share link`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use filegrid_base::error::Error;
use filegrid_common::registry::{Registry, Row, RowKey};
use filegrid_common::{atomic_file, credentials};
use filegrid_tree::AssociationId;
use parking_lot::RwLock;
use uuid::Uuid;

use super::key_ring::{IdKey, KeyRing, SecretsKey};
use super::signing_keys;

/// Start of every sealed text, with the version of the layout.
const PREFIX: &str = "v1.";

/// Context in which the registry has the derived keys for the URLs of share links.
const ID_KEY_CONTEXT: &str = "id-key";

/// Seals secrets for the registry, and unseals them.
pub struct SecretBox {
    path: PathBuf,
    /// File with the key from before this node joined its cluster. It may be missing.
    former_path: Option<PathBuf>,
    ring: RwLock<KeyRing>,
}

impl SecretBox {
    /// Reads the key from a file, which is created if it is missing.
    ///
    /// # Errors
    ///
    /// A message for the operator with the path and the cause.
    pub fn open(path: &Path) -> Result<Arc<Self>, String> {
        Self::create(path, None)
    }

    /// Opens the box of a node whose own key in `DATA` may be older than its cluster.
    ///
    /// It seals with the key in `path`, and unseals also with the one in `former`, if that exists.
    ///
    /// # Errors
    ///
    /// See [`SecretBox::open`].
    pub fn open_with_former(path: &Path, former: &Path) -> Result<Arc<Self>, String> {
        Self::create(path, Some(former))
    }

    fn create(path: &Path, former: Option<&Path>) -> Result<Arc<Self>, String> {
        let ring = match KeyRing::read(path, former)? {
            Some(ring) => ring,
            None => {
                let failed =
                    |error: &dyn std::fmt::Display| format!("cannot create {}: {error}", path.display());
                let text = credentials::new_secrets_key()?;
                atomic_file::create(path, text.as_bytes()).map_err(|error| failed(&error))?;
                // Another node may have created the file first.
                KeyRing::read(path, former)?.ok_or_else(|| failed(&"it was removed"))?
            }
        };
        Ok(Arc::new(Self {
            path: path.to_owned(),
            former_path: former.map(Path::to_owned),
            ring: RwLock::new(ring),
        }))
    }

    /// Reads the files again, which blocks. If the file is missing, the keys stay as they are.
    ///
    /// # Errors
    ///
    /// A message for the operator, if a file is invalid or has lost a key that is in use. The keys stay then too.
    pub(super) fn reload(&self, registry: &Registry) -> Result<(), String> {
        let Some(mut new) = KeyRing::read(&self.path, self.former_path.as_deref())? else {
            return Ok(());
        };
        let (current, known) = (self.key_id(), self.ring.read().all());
        let is_used = |id: &str| {
            id == current
                || registry
                    .sealed_texts()
                    .any(|(_, text)| key_id_of(text) == Some(id))
        };
        if let Some(lost) = known
            .iter()
            .find(|key| new.find(&key.id).is_none() && is_used(&key.id))
        {
            return Err(format!(
                "cannot use the new content of {}: it lacks the key {}, which is still in use; add that key again",
                self.path.display(),
                lost.id
            ));
        }
        new.choose(&current);
        new.follow(registry);
        *self.ring.write() = new;
        Ok(())
    }

    /// Seals with the key that the registry names from now on, if the file has it.
    pub(super) fn follow(&self, registry: &Registry) {
        self.ring.write().follow(registry);
    }

    fn current(&self) -> Arc<SecretsKey> {
        Arc::clone(&self.ring.read().current)
    }

    fn find(&self, id: &str) -> Option<Arc<SecretsKey>> {
        self.ring.read().find(id).cloned()
    }

    /// Encrypts a secret. `context` names the object that it belongs to, such as `signing-key/ID`.
    ///
    /// # Errors
    ///
    /// [`Error::Internal`] if the cipher fails.
    pub fn seal(&self, context: &str, secret: &[u8]) -> Result<String, Error> {
        let mut bytes = secret.to_vec();
        let key = self.current();
        let nonce = key
            .cipher
            .seal_in_place_append_tag(Aad::from(context), &mut bytes)
            .map_err(|_| Error::Internal(format!("cannot seal {context}: the cipher has failed")))?;
        let nonce: &[u8; NONCE_LEN] = nonce.as_ref();
        let text = URL_SAFE_NO_PAD.encode([nonce.as_slice(), &bytes].concat());
        Ok(format!("{PREFIX}{}.{text}", key.id))
    }

    /// Decrypts a secret that was sealed with the same context.
    ///
    /// # Errors
    ///
    /// [`Error::Internal`], which tells if the node has another key, or if the text is damaged.
    pub fn unseal(&self, context: &str, sealed: &str) -> Result<Vec<u8>, Error> {
        self.decrypt(context, sealed).map_err(Error::Internal)
    }

    /// Works like [`SecretBox::unseal`], with the plain message as the error.
    pub(super) fn decrypt(&self, context: &str, sealed: &str) -> Result<Vec<u8>, String> {
        let damaged = || format!("cannot unseal {context}: it is damaged, or belongs to another object");
        let (id, text) = split(sealed).ok_or_else(damaged)?;
        let key = self.find(id).ok_or_else(|| self.missing_key(context, id))?;
        let text = text.split_once('.').map_or(text, |(bytes, _mark)| bytes);
        let mut bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| damaged())?;
        let (nonce, secret) = bytes.split_at_mut_checked(NONCE_LEN).ok_or_else(damaged)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).map_err(|_| damaged())?;
        let secret = key.cipher.open_in_place(nonce, Aad::from(context), secret);
        secret.map(|secret| secret.to_vec()).map_err(|_| damaged())
    }

    /// Returns the ID of the key that this box seals with: 8 hexadecimal digits.
    #[must_use]
    pub fn key_id(&self) -> String {
        self.current().id.clone()
    }

    /// Returns the IDs of the keys in the file that all nodes share.
    #[must_use]
    pub fn key_ids(&self) -> Vec<String> {
        self.ring.read().keys.iter().map(|key| key.id.clone()).collect()
    }

    /// Returns a cipher with a key of its own for a file. The caller must never repeat a nonce.
    ///
    /// `key_id` names the secrets key, `purpose` the kind of the file, and `salt` is a random number in the file.
    ///
    /// # Errors
    ///
    /// [`Error::Internal`] if the key is missing, or the cipher fails.
    pub fn file_cipher(&self, key_id: &str, purpose: &str, salt: &[u8; 32]) -> Result<LessSafeKey, Error> {
        let base = self
            .find(key_id)
            .ok_or_else(|| Error::Internal(self.missing_key(purpose, key_id)))?;
        let key = base.derive(&[purpose.as_bytes(), salt]);
        key.and_then(|key| UnboundKey::new(&AES_256_GCM, &key).ok())
            .map(LessSafeKey::new)
            .ok_or_else(|| Error::Internal(format!("cannot derive the key of a {purpose}")))
    }

    /// Returns a digest from which nobody can guess the text without the secrets key.
    ///
    /// # Errors
    ///
    /// [`Error::Internal`] if the derivation fails.
    pub fn keyed_digest(&self, purpose: &str, text: &str) -> Result<String, Error> {
        let bytes = self.current().derive(&[purpose, "\0", text].map(str::as_bytes));
        bytes
            .map(|bytes| URL_SAFE_NO_PAD.encode(bytes))
            .ok_or_else(|| Error::Internal(format!("cannot compute the digest of a {purpose}")))
    }

    /// Encrypts a random ID to a text of 22 characters for URLs. Equal IDs have equal texts.
    ///
    /// Who knows the ID cannot find the text without the key. `purpose` is the kind of the object.
    ///
    /// # Errors
    ///
    /// [`Error::Internal`] if the cipher fails.
    pub fn encrypt_id(&self, purpose: &str, id: Uuid) -> Result<String, Error> {
        let key = self.current().id_key(purpose);
        key.ok_or_else(|| Error::Internal(format!("cannot derive the key of a {purpose}")))?
            .encrypt(id)
    }

    /// Returns the IDs that a text can mean: one for each key. Any text of this length means some.
    pub fn decrypt_id(&self, purpose: &str, text: &str) -> impl Iterator<Item = Uuid> {
        let keys = self.ring.read().all().into_iter();
        keys.filter_map(move |key| key.id_key(purpose)?.decrypt(text))
    }

    /// Returns the key for the IDs of a kind of object that a secrets key yields.
    pub(super) fn id_key(&self, key_id: &str, purpose: &str) -> Option<IdKey> {
        self.find(key_id)?.id_key(purpose)
    }

    pub(super) fn seal_id_key(&self, key: &IdKey) -> Result<String, Error> {
        self.seal(ID_KEY_CONTEXT, &key.0)
    }

    pub(super) fn unseal_id_key(&self, sealed: &str) -> Option<IdKey> {
        self.decrypt(ID_KEY_CONTEXT, sealed)
            .ok()?
            .try_into()
            .ok()
            .map(IdKey)
    }

    /// Seals the secrets in a row of the registry again if another key of this node has sealed them.
    ///
    /// A node that ran alone does so with its own rows when it joins a cluster, whose nodes lack its former key.
    pub fn reseal(&self, mut row: Row) -> Row {
        let key = row.key();
        if let Row::SecretsKey(choice) = &mut row {
            // A node that joins a cluster must not make its own former key the cluster's.
            choice.current = self.key_id();
        }
        for sealed in row.sealed_texts() {
            if let Some(again) = self.resealed(|| context_of(&key), sealed) {
                *sealed = again;
            }
        }
        row
    }

    /// Returns a text as the current key seals it; `None` if it is so already, or unreadable.
    pub(super) fn resealed(&self, context: impl FnOnce() -> String, sealed: &str) -> Option<String> {
        key_id_of(sealed).filter(|id| *id != self.current().id)?;
        let context = context();
        self.seal(&context, &self.decrypt(&context, sealed).ok()?).ok()
    }

    /// Returns true if a secret is sealed with a key in the file of this node, or with its former one.
    pub(super) fn has_key_of(&self, sealed: &str) -> bool {
        key_id_of(sealed).is_some_and(|id| self.find(id).is_some())
    }

    /// Checks that a secret is sealed with a key in the file that all nodes share.
    pub(super) fn check_key(&self, context: &str, sealed: &str) -> Result<(), String> {
        match key_id_of(sealed) {
            Some(id) if !self.key_ids().iter().any(|own| own == id) => Err(self.missing_key(context, id)),
            _ => Ok(()),
        }
    }

    fn missing_key(&self, context: &str, id: &str) -> String {
        let (path, own) = (self.path.display(), self.key_ids().join(", "));
        format!(
            "cannot unseal {context}: it is sealed with the key {id}, and {path} has the key {own}; copy the file \
             secrets.key of a node with the key {id} to a new path, and set secrets_key to it; keep your own \
             file as DATA/secrets.key, so that its secrets stay readable"
        )
    }
}

/// Returns the context of the [sealed texts](Row::sealed_texts) of a row.
pub(super) fn context_of(row: &RowKey) -> String {
    match row {
        RowKey::Key(kid) => signing_keys::context(kid),
        RowKey::Webhook(_, id) => format!("webhook/{id}"),
        RowKey::Account(association, id) => super::second_factor::context(*association, *id),
        RowKey::Resource(_, id) => resource_context(*id),
        RowKey::Configuration(association, name) => configuration_context(*association, name),
        RowKey::SecretsKey => ID_KEY_CONTEXT.to_owned(),
        // Nothing is sealed in this context.
        _ => String::new(),
    }
}

/// Returns the context in which the key for the digests of a configuration is encrypted.
#[must_use]
pub fn configuration_context(association: AssociationId, name: &str) -> String {
    format!("configuration/{association}/{name}")
}

/// Returns a number that changes with each new secret, but not when the secrets key is replaced.
///
/// It is the CRC32 of the first text that the secret has had.
#[must_use]
pub fn secret_mark(sealed: &str) -> u32 {
    let kept = split(sealed).and_then(|(_, text)| u32::from_str_radix(text.split_once('.')?.1, 16).ok());
    kept.unwrap_or_else(|| crc32fast::hash(sealed.as_bytes()))
}

/// Returns the ID of the key that has sealed a text; `None` if it is not sealed.
pub(super) fn key_id_of(sealed: &str) -> Option<&str> {
    split(sealed).map(|(id, _)| id)
}

/// Returns the context in which the credentials of a storage target or another resource are encrypted.
#[must_use]
pub fn resource_context(id: Uuid) -> String {
    format!("resource/{id}")
}

/// Returns true if a text is a sealed secret. Base64, the form of earlier versions, has no full stop.
pub(super) fn is_sealed(text: &str) -> bool {
    text.starts_with(PREFIX)
}

/// Splits a sealed text into the ID of its key and the encrypted bytes.
fn split(sealed: &str) -> Option<(&str, &str)> {
    sealed.strip_prefix(PREFIX)?.split_once('.')
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use filegrid_common::registry::{Resource, ResourceKind, SigningKey};
    use filegrid_tree::AssociationId;

    use super::*;

    fn open(path: &Path) -> Arc<SecretBox> {
        SecretBox::open(path).unwrap()
    }

    fn error(result: Result<Vec<u8>, Error>) -> String {
        result.unwrap_err().to_string()
    }

    #[test]
    fn an_id_is_read_from_its_text_also_with_the_former_key() {
        let directory = tempfile::tempdir().unwrap();
        let [own, cluster] = ["own.key", "cluster.key"].map(|name| directory.path().join(name));
        let (id, alone) = (Uuid::from_u128(7), open(&own));
        let text = alone.encrypt_id("share", id).unwrap();
        assert_eq!((text.len(), &text), (22, &alone.encrypt_id("share", id).unwrap()));
        let joined = SecretBox::open_with_former(&cluster, &own).unwrap();
        assert!(joined.decrypt_id("share", &text).any(|found| found == id));
        assert!(joined.decrypt_id("other", &text).all(|found| found != id));
        assert!(open(&cluster).decrypt_id("share", &text).all(|found| found != id));
        for wrong in ["", "x", &text[1..], "é"] {
            assert_eq!(alone.decrypt_id("share", wrong).count(), 0, "{wrong}");
        }
    }

    #[test]
    fn a_secret_is_unsealed_with_its_key_and_context_only() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secrets.key");
        let (first, second) = (open(&path), open(&path));
        let sealed = first.seal("webhook/1", b"secret").unwrap();
        assert!(is_sealed(&sealed));
        assert_ne!(
            sealed,
            first.seal("webhook/1", b"secret").unwrap(),
            "a nonce was repeated"
        );
        assert_eq!(second.unseal("webhook/1", &sealed).unwrap(), b"secret");
        assert!(error(second.unseal("webhook/2", &sealed)).contains("webhook/2"));
        let other = open(&directory.path().join("other.key"));
        let refused = error(other.unseal("webhook/1", &sealed));
        assert!(
            refused.contains("other.key") && refused.contains("secrets_key"),
            "{refused}"
        );
    }

    #[test]
    fn damaged_texts_are_refused() {
        let directory = tempfile::tempdir().unwrap();
        let secrets = open(&directory.path().join("secrets.key"));
        let sealed = secrets.seal("a", b"secret").unwrap();
        for at in 0..sealed.len() {
            let mut bytes = sealed.clone().into_bytes();
            bytes[at] = if bytes[at] == b'0' { b'1' } else { b'0' };
            let text = String::from_utf8(bytes).unwrap();
            assert!(secrets.unseal("a", &text).is_err(), "{text}");
            assert!(secrets.unseal("a", &sealed[..at]).is_err(), "{at}");
        }
        for text in ["", "v1.", "v1..", "c2VjcmV0"] {
            assert!(secrets.unseal("a", text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_former_key_unseals_and_does_not_seal() {
        let directory = tempfile::tempdir().unwrap();
        let [own, shared] = ["own.key", "shared.key"].map(|name| directory.path().join(name));
        let sealed = open(&own).seal("a", b"secret").unwrap();
        let both = SecretBox::open_with_former(&shared, &own).unwrap();
        assert_eq!(both.unseal("a", &sealed).unwrap(), b"secret");
        assert!(both.check_key("a", &sealed).is_err());
        let again = both.seal("a", b"secret").unwrap();
        assert_eq!(open(&shared).unseal("a", &again).unwrap(), b"secret");
        let row = |pkcs8: &str| {
            Row::Key(SigningKey {
                kid: "1".to_owned(),
                public: String::new(),
                pkcs8: pkcs8.to_owned(),
                signs_from: 0,
            })
        };
        let sealed = open(&own).seal("signing-key/1", b"secret").unwrap();
        let Row::Key(key) = both.reseal(row(&sealed)) else {
            panic!("the row has another kind");
        };
        assert_eq!(
            open(&shared).unseal("signing-key/1", &key.pkcs8).unwrap(),
            b"secret"
        );
        for text in [key.pkcs8.as_str(), "c2VjcmV0"] {
            assert_eq!(both.reseal(row(text)), row(text));
        }
        let id = Uuid::from_u128(1);
        let resource = |sealed: &str| Resource {
            association: AssociationId::NIL,
            id,
            kind: ResourceKind::Target,
            settings: String::new(),
            sealed: sealed.to_owned(),
            uses: Vec::new(),
            enabled: true,
            disabled_reason: String::new(),
            root: "/".to_owned(),
            created_by: String::new(),
            account: None,
            created_at: 0,
            revision: 1,
        };
        let sealed = open(&own).seal(&resource_context(id), b"secret").unwrap();
        let Row::Resource(again) = both.reseal(Row::Resource(Box::new(resource(&sealed)))) else {
            panic!("the row has another kind");
        };
        let secret = open(&shared).unseal(&resource_context(id), &again.sealed);
        assert_eq!(secret.unwrap(), b"secret");
        let without = Row::Resource(Box::new(resource("")));
        assert_eq!(both.reseal(without.clone()), without);
        let missing = directory.path().join("missing.key");
        SecretBox::open_with_former(&shared, &missing).unwrap();
        assert!(!missing.exists());
    }

    #[test]
    fn a_key_file_is_private_and_checked() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secrets.key");
        open(&path);
        let mode = |mode| std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
        mode(0o644);
        assert!(SecretBox::open(&path).err().unwrap().contains("chmod 600"));
        mode(0o600);
        for text in ["", "key", &"+1".repeat(32), &"0".repeat(63)] {
            std::fs::write(&path, text).unwrap();
            let refused = SecretBox::open(&path).err().unwrap();
            assert!(refused.contains("64 hexadecimal digits"), "{refused}");
        }
    }
}
