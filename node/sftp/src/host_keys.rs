//! SSH host keys: created once in `DATA/ssh`, or configured by the operator.
//!
//! A client that knows one key of a server warns if the server begins to offer a kind that the client prefers. So a
//! node offers all kinds only if it has done so from its first start, or if the operator sets `sftp_old_clients`.
//! Configured keys are never supplemented: each node of a cluster would create a different key.
//!
//! The node offers three kinds of host keys, although security audits object to NIST curves: common libraries of Java
//! and PHP know no Ed25519. The RSA key is created at the first start, and not on demand, because partners need its
//! fingerprint before they connect.

use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use filegrid_common::{atomic_file, key_file, text_file};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ED25519, PKCS_RSA_SHA256, RsaKeySize};
use russh::keys::ssh_key::LineEnding;
use russh::keys::{Algorithm, EcdsaCurve, HashAlg, PrivateKey, decode_secret_key};

/// Supported algorithms of configured keys.
///
/// A new one must also be in `KEYS` of `server.rs`, or it is never offered to clients.
const KINDS: [Algorithm; 3] = [
    Algorithm::Ed25519,
    Algorithm::Ecdsa {
        curve: EcdsaCurve::NistP256,
    },
    Algorithm::Rsa { hash: None },
];

/// File beside the created keys of a node that offers all of them, and its text.
const OFFERS_ALL: (&str, &str) = ("offer-all", "The node offers all host keys of this directory.\n");

const IS_ENCRYPTED: &str = "it is encrypted; remove its passphrase with ssh-keygen -p -N '' -f FILE";

/// Host keys of a server.
pub struct HostKeys {
    keys: Vec<PrivateKey>,
    /// False if clients know only the Ed25519 key.
    offers_all: bool,
}

impl HostKeys {
    /// Reads the configured keys, or those in `DATA`, which are created if missing.
    ///
    /// # Errors
    ///
    /// A message for the operator with the path and the cause.
    pub fn open(given: &[PathBuf], data: &Path, old_clients: bool) -> Result<Self, String> {
        if !given.is_empty() {
            let keys = given.iter().map(|path| read(path)).collect::<Result<_, _>>()?;
            return Ok(Self {
                keys,
                offers_all: true,
            });
        }
        let directory = data.join("ssh");
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&directory)
            .map_err(|error| format!("cannot create {}: {error}", directory.display()))?;
        let [ed25519, ecdsa, rsa, mark] =
            ["ed25519", "ecdsa-p256", "rsa", OFFERS_ALL.0].map(|name| directory.join(name));
        // The mark comes first, so that an interrupted first start remains a first start.
        if !ed25519.exists() && !ecdsa.exists() {
            atomic_file::replace(&mark, OFFERS_ALL.1.as_bytes())
                .map_err(|error| format!("cannot create {}: {error}", mark.display()))?;
        }
        let offers_all = mark.exists();
        let mut keys = vec![
            read_or_make(&ed25519, || {
                Ok(KeyPair::generate_for(&PKCS_ED25519)?.serialize_pem())
            })?,
            read_or_make(&ecdsa, || {
                Ok(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?.serialize_pem())
            })?,
        ];
        if offers_all || old_clients {
            keys.push(read_or_make(&rsa, generate_rsa)?);
        }
        Ok(Self { keys, offers_all })
    }

    /// Returns the files of `DATA` with which a server offers the given keys without being given them.
    ///
    /// Leaves out what [`HostKeys::open`] refuses.
    #[must_use]
    pub fn as_files(given: &[PathBuf]) -> BTreeMap<String, String> {
        let file = |path: &PathBuf| {
            let name = match read(path).ok()?.algorithm() {
                Algorithm::Ed25519 => "ed25519",
                Algorithm::Ecdsa { .. } => "ecdsa-p256",
                Algorithm::Rsa { .. } => "rsa",
                _ => return None,
            };
            Some((name, key_file::ssh_private_key(path).ok()?))
        };
        let mark = given.first().map(|_| (OFFERS_ALL.0, OFFERS_ALL.1.to_owned()));
        let files = given.iter().rev().filter_map(file).chain(mark);
        files.map(|(name, text)| (format!("ssh/{name}"), text)).collect()
    }

    /// Returns algorithm and fingerprint of each key, as clients show them.
    pub fn fingerprints(&self) -> impl Iterator<Item = (String, String)> {
        self.keys.iter().map(|key| {
            let fingerprint = key.fingerprint(HashAlg::Sha256).to_string();
            (key.algorithm().to_string(), fingerprint)
        })
    }

    /// Returns the fingerprint and the line of OpenSSH of each key that clients see.
    #[must_use]
    pub fn public_keys(&self, old_clients: bool) -> Vec<(String, String)> {
        let describe = |key: PrivateKey| {
            let line = russh::keys::PublicKey::from(key.public_key().key_data().clone())
                .to_openssh()
                .ok()?;
            Some((key.fingerprint(HashAlg::Sha256).to_string(), line))
        };
        self.shown(old_clients).into_iter().filter_map(describe).collect()
    }

    /// Returns the keys to offer to clients.
    pub(super) fn shown(&self, old_clients: bool) -> Vec<PrivateKey> {
        let all = self.offers_all || old_clients;
        let shown = |key: &&PrivateKey| all || key.algorithm() == Algorithm::Ed25519;
        self.keys.iter().filter(shown).cloned().collect()
    }
}

fn wrong(path: &Path, why: &dyn std::fmt::Display) -> String {
    format!("cannot use host key {}: {why}", path.display())
}

fn read(path: &Path) -> Result<PrivateKey, String> {
    let text = key_file::ssh_private_key(path)?;
    let key = decode_secret_key(&text, None).map_err(|error| match error {
        _ if text.contains("\nEncryption: aes") => wrong(
            path,
            &"it is encrypted; remove its passphrase with puttygen -P FILE",
        ),
        russh::keys::Error::KeyIsEncrypted => wrong(path, &IS_ENCRYPTED),
        _ if text.contains("ENCRYPTED") => wrong(path, &IS_ENCRYPTED),
        error => wrong(
            path,
            &format_args!("the key is damaged or not supported: {error}"),
        ),
    })?;
    if KINDS.contains(&key.algorithm()) {
        return Ok(key);
    }
    let kind = key.algorithm();
    Err(wrong(
        path,
        &format_args!("its algorithm is {kind}; expected Ed25519, ECDSA P-256 or RSA"),
    ))
}

/// Reads a key, or creates it. An interrupted start leaves either no file or a complete one.
fn read_or_make(path: &Path, generate: fn() -> Result<String, rcgen::Error>) -> Result<PrivateKey, String> {
    if path.exists() {
        return read(path);
    }
    let make = || -> Result<PrivateKey, Box<dyn std::error::Error>> {
        let key = decode_secret_key(&generate()?, None)?;
        atomic_file::replace(path, key.to_openssh(LineEnding::LF)?.as_bytes())?;
        Ok(key)
    };
    make().map_err(|error| wrong(path, &error))
}

/// Returns the text of a new RSA key, with the size that OpenSSH uses.
///
/// That takes up to seconds. Tests start hundreds of new nodes, so they name a key by a variable, which is no setting.
fn generate_rsa() -> Result<String, rcgen::Error> {
    if let Some(path) = std::env::var_os("FILEGRID_TEST_SSH_RSA_KEY")
        && let Ok(text) = text_file::read(Path::new(&path))
    {
        return Ok(text);
    }
    Ok(KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, RsaKeySize::_3072)?.serialize_pem())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn keys_are_made_once_and_kept_from_others() {
        let data = tempfile::tempdir().unwrap();
        let shown = |keys: &HostKeys| keys.fingerprints().collect::<Vec<_>>();
        let first = shown(&HostKeys::open(&[], data.path(), false).unwrap());
        assert_eq!(first, shown(&HostKeys::open(&[], data.path(), false).unwrap()));
        let kinds: Vec<_> = first.iter().map(|(kind, _)| kind.as_str()).collect();
        assert_eq!(kinds, ["ssh-ed25519", "ecdsa-sha2-nistp256", "ssh-rsa"]);
        let path = data.path().join("ssh/ed25519");
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let given = HostKeys::open(std::slice::from_ref(&path), Path::new("/none"), true).unwrap();
        assert_eq!(shown(&given), first[..1]);
        std::fs::write(&path, "no key").unwrap();
        let Err(error) = HostKeys::open(&[], data.path(), false) else {
            panic!("a malformed key was accepted")
        };
        assert!(error.contains("ed25519"), "{error}");
    }
}
