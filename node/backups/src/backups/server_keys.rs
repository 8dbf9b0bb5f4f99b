//! Host keys and certificates that a backup contains.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use filegrid_common::{key_file, text_file};

/// Directories of `DATA` with keys that clients know.
const KEY_DIRECTORIES: [&str; 2] = ["ssh", "tls"];
/// Longest file with a key or certificate.
const KEY_FILE_MAX_BYTES: u64 = 64 << 10;

/// Keys by which clients recognize the server.
#[derive(Clone)]
pub struct ServerKeys {
    /// `DATA` of the process, also for one of its groups.
    pub data: PathBuf,
    /// Configured host keys, by the paths in `DATA` at which an unconfigured server finds them.
    pub configured: BTreeMap<String, String>,
}

impl ServerKeys {
    /// Returns all keys by their paths in `DATA`. Blocks.
    pub(super) fn read(&self) -> BTreeMap<String, String> {
        let mut files = read_keys(&self.data);
        files.extend(self.configured.clone());
        files
    }
}

/// Reads the host keys and certificates that this node has created. Clients would not accept others.
pub(super) fn read_keys(data: &Path) -> BTreeMap<String, String> {
    let mut files = BTreeMap::new();
    for directory in KEY_DIRECTORIES {
        // Configured keys are elsewhere.
        let Ok(entries) = std::fs::read_dir(data.join(directory)) else {
            continue;
        };
        for entry in entries.flatten() {
            let is_small = entry
                .metadata()
                .is_ok_and(|file| file.is_file() && file.len() <= KEY_FILE_MAX_BYTES);
            // An operator may have put a key in binary form here.
            let read = |path: &Path| text_file::read(path).or_else(|_| key_file::ssh_private_key(path));
            if is_small
                && let Some(name) = entry.file_name().to_str()
                && let Ok(text) = read(&entry.path())
            {
                files.insert(format!("{directory}/{name}"), text);
            }
        }
    }
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_key_in_der_is_saved_as_pem() {
        let (data, key) = (tempfile::tempdir().unwrap(), rcgen::KeyPair::generate().unwrap());
        std::fs::create_dir(data.path().join("ssh")).unwrap();
        std::fs::write(data.path().join("ssh/key"), key.serialize_der()).unwrap();
        assert_eq!(read_keys(data.path())["ssh/key"], key.serialize_pem());
    }

    #[test]
    fn keys_are_read_by_their_path() {
        let data = tempfile::tempdir().unwrap();
        std::fs::create_dir(data.path().join("ssh")).unwrap();
        std::fs::write(data.path().join("ssh/ed25519"), "key").unwrap();
        std::fs::write(data.path().join("state"), "other").unwrap();
        let expected = BTreeMap::from([("ssh/ed25519".to_owned(), "key".to_owned())]);
        assert_eq!(read_keys(data.path()), expected);
    }
}
