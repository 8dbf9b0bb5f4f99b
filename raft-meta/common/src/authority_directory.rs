//! Directory of a cluster's certificate authority. Its certificates admit processes to the cluster.
//!
//! # Layout
//!
//! ```text
//! DIR/authority.pem          certificate of the authority: every process has a copy
//! DIR/authority.key          its private key: no process needs it
//! DIR/host-keys/…            SSH host keys that all nodes share
//! DIR/secrets.key            key for the secrets in the registry, which all nodes share
//! DIR/member-1/…             for each process: authority.pem, certificate.pem, key.pem and its configuration
//! ```

use std::collections::BTreeMap;
use std::fs::{DirBuilder, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ED25519, PKCS_RSA_SHA256, RsaKeySize};

use crate::rpc::{CertificateAuthority, Identity};
use crate::{credentials, text_file};

const CERTIFICATE: &str = "authority.pem";
const KEY: &str = "authority.key";
const HOST_KEYS: &str = "host-keys";
/// Name of the file with the secrets key, in the authority's directory and in those of the nodes.
pub const SECRETS_KEY: &str = "secrets.key";
/// Name of the first operator, and of its directory.
pub const OPERATOR: &str = "operator";
/// Names of the host keys, each with the name that it has on a single node.
const HOST_KEY_NAMES: [(&str, &str); 3] = [
    ("ssh_host_ed25519_key", "ed25519"),
    ("ssh_host_ecdsa_key", "ecdsa-p256"),
    (RSA_HOST_KEY, "rsa"),
];
/// Name of the host key that clusters of 0.3 lack.
///
/// A node that joins must not be the only one to offer it.
const RSA_HOST_KEY: &str = "ssh_host_rsa_key";

/// Certificate authority of a cluster, stored in a directory.
pub struct AuthorityDirectory {
    directory: PathBuf,
    /// Content of the certificate file, which all processes have.
    ///
    /// A certificate created anew from the key would have another signature.
    certificate: String,
    authority: CertificateAuthority,
}

impl AuthorityDirectory {
    /// Creates an authority, and the host keys and the secrets key of the cluster's nodes.
    ///
    /// # Errors
    ///
    /// Message with the file and the cause. An existing authority is never replaced.
    pub fn create(directory: &Path) -> Result<Self, String> {
        let failed = |error: rcgen::Error| format!("cannot create an authority: {error}");
        let (authority, key) = CertificateAuthority::generate().map_err(failed)?;
        make_directory(directory)?;
        write_new(&directory.join(KEY), &key)?;
        write_new(&directory.join(CERTIFICATE), authority.certificate())?;
        let made = Self {
            directory: directory.to_owned(),
            certificate: authority.certificate().to_owned(),
            authority,
        };
        made.host_keys()?;
        made.secrets_key()?;
        Ok(made)
    }

    /// Creates an authority for a node that may have run alone, with the keys that it has.
    ///
    /// `own_key` gets the path of a key in its `DATA`, and returns the text if there is one.
    ///
    /// # Errors
    ///
    /// As for [`AuthorityDirectory::create`], and those of `own_key`.
    pub fn adopt(
        directory: &Path,
        own_key: impl Fn(&str) -> Result<Option<String>, String>,
    ) -> Result<Self, String> {
        let mut keys = vec![(directory.join(SECRETS_KEY), own_key(SECRETS_KEY)?)];
        for (name, own) in HOST_KEY_NAMES {
            keys.push((
                directory.join(HOST_KEYS).join(name),
                own_key(&format!("ssh/{own}"))?,
            ));
        }
        for (path, text) in keys {
            if let (Some(parent), Some(text)) = (path.parent(), text) {
                make_directory(parent)?;
                write_new(&path, &text)?;
            }
        }
        Self::create(directory)
    }

    /// Returns a number that no member with a certificate of this directory has.
    #[must_use]
    pub fn next_member(&self) -> u64 {
        let names = std::fs::read_dir(&self.directory).into_iter().flatten().flatten();
        let number =
            |entry: std::fs::DirEntry| entry.file_name().to_str()?.strip_prefix("member-")?.parse().ok();
        names
            .filter_map(number)
            .max()
            .map_or(1, |last: u64| last.saturating_add(1))
    }

    /// Returns the texts of the authority and of the shared keys by their paths, for another machine.
    ///
    /// # Errors
    ///
    /// Message with the file and the cause.
    pub fn export(&self) -> Result<BTreeMap<String, String>, String> {
        let names = exported_names().filter(|name| self.directory.join(name).exists());
        names
            .map(|name| read(&self.directory.join(&name)).map(|text| (name, text)))
            .collect()
    }

    /// Continues with the result of [`Self::export`] in a new directory.
    ///
    /// Unless `is_kept` is true, the keys stay in memory, and the directory only receives new certificates.
    ///
    /// # Errors
    ///
    /// Message with the file and the cause.
    pub fn import(directory: &Path, files: &BTreeMap<String, String>, is_kept: bool) -> Result<Self, String> {
        let text = |name: &str| {
            files
                .get(name)
                .ok_or_else(|| format!("cannot import an authority: {name} is missing"))
        };
        let authority = CertificateAuthority::from_key(text(KEY)?);
        let authority = authority.map_err(|error| format!("cannot import an authority: {error}"))?;
        for name in exported_names().filter(|name| is_kept && files.contains_key(name)) {
            let path = directory.join(&name);
            make_directory(path.parent().unwrap_or(directory))?;
            write_new(&path, text(&name)?)?;
        }
        Ok(Self {
            directory: directory.to_owned(),
            certificate: text(CERTIFICATE)?.clone(),
            authority,
        })
    }

    /// Returns true if a directory has the key of an authority.
    #[must_use]
    pub fn has_key(directory: &Path) -> bool {
        directory.join(KEY).exists()
    }

    /// Opens an authority that exists.
    ///
    /// # Errors
    ///
    /// Message with the file and the cause.
    pub fn open(directory: &Path) -> Result<Self, String> {
        let authority = CertificateAuthority::from_key_file(&directory.join(KEY))?;
        Ok(Self {
            directory: directory.to_owned(),
            certificate: read(&directory.join(CERTIFICATE))?,
            authority,
        })
    }

    /// Creates a key and a certificate in a new directory, and returns its path.
    ///
    /// # Errors
    ///
    /// Message with the cause. An existing directory is an error, since its files are never replaced.
    pub fn certify(&self, identity: &Identity) -> Result<PathBuf, String> {
        let made = self.authority.certify(identity);
        let made = made.map_err(|error| format!("cannot create a certificate: {error}"))?;
        let directory = self.directory.join(identity.to_string());
        make_directory(&directory)?;
        write_new(&directory.join("key.pem"), &made.key)?;
        write_new(&directory.join("certificate.pem"), &made.certificate)?;
        write_new(&directory.join(CERTIFICATE), &self.certificate)?;
        Ok(directory)
    }

    /// Returns the names and contents of the SSH host keys, and creates them if the cluster has none.
    ///
    /// All nodes share them, so that clients see one server.
    ///
    /// # Errors
    ///
    /// Message with the file and the cause.
    pub fn host_keys(&self) -> Result<Vec<(&'static str, String)>, String> {
        let directory = self.directory.join(HOST_KEYS);
        if !directory.exists() {
            let keys = [
                KeyPair::generate_for(&PKCS_ED25519),
                KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256),
                KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, RsaKeySize::_3072),
            ];
            make_directory(&directory)?;
            for ((name, _), key) in HOST_KEY_NAMES.into_iter().zip(keys) {
                let key = key.map_err(|error| format!("cannot create a host key: {error}"))?;
                write_new(&directory.join(name), &key.serialize_pem())?;
            }
        }
        let keys = HOST_KEY_NAMES
            .into_iter()
            .filter(|(name, _)| *name != RSA_HOST_KEY || directory.join(name).exists())
            .map(|(name, _)| Ok((name, read(&directory.join(name))?)));
        keys.collect()
    }

    /// Returns true if the cluster has a secrets key. Those of earlier versions have none.
    #[must_use]
    pub fn has_secrets_key(&self) -> bool {
        self.directory.join(SECRETS_KEY).exists()
    }

    /// Returns the text of the secrets key, and creates it if the cluster has none.
    ///
    /// # Errors
    ///
    /// Message with the file and the cause.
    pub fn secrets_key(&self) -> Result<String, String> {
        let path = self.directory.join(SECRETS_KEY);
        if !self.has_secrets_key() {
            write_new(&path, &credentials::new_secrets_key()?)?;
        }
        read(&path)
    }
}

fn exported_names() -> impl Iterator<Item = String> {
    let host_keys = HOST_KEY_NAMES.map(|(name, _)| format!("{HOST_KEYS}/{name}"));
    [KEY, CERTIFICATE, SECRETS_KEY]
        .map(str::to_owned)
        .into_iter()
        .chain(host_keys)
}

fn read(path: &Path) -> Result<String, String> {
    text_file::read(path).map_err(|error| format!("{}: {error}", path.display()))
}

fn make_directory(path: &Path) -> Result<(), String> {
    let made = DirBuilder::new().recursive(true).mode(0o700).create(path);
    made.map_err(|error| format!("{}: {error}", path.display()))
}

/// Creates a file that only its owner may read. An existing file is an error.
///
/// # Errors
///
/// Message with the file and the cause.
pub fn write_new(path: &Path, text: &str) -> Result<(), String> {
    let mut how = OpenOptions::new();
    let file = how.create_new(true).write(true).mode(0o600).open(path);
    file.and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        file.sync_all()
    })
    .map_err(|error| format!("{}: {error}", path.display()))
}
