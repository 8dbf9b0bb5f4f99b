//! Fixture of a release: the files that its programs have written, and their replies to the tour.
//!
//! # Layout
//!
//! `fixtures/COMMIT.zlib` is a zlib stream of one line of JSON, followed by the blocks of all files.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File};
use std::io::Read as _;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use crate::upgrade::facts::Facts;

/// Unit in which zeros are left out. Logs and journals consist mostly of them.
const BLOCK_BYTES: usize = 4096;
/// Names that the fixture omits: the output of programs, and files that each start creates.
const OMITTED: [&str; 4] = ["output", "ballast", "clock", "ports.json"];

/// Files and replies of a release.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Fixture {
    /// Settings, keys and IDs that the tour needs for the files.
    pub(crate) variables: BTreeMap<String, String>,
    /// Steps that the release offered, with the facts of each reply.
    pub(crate) steps: Vec<(String, Facts)>,
    directories: Vec<PathBuf>,
    files: Vec<StoredFile>,
    #[serde(skip)]
    blocks: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
struct StoredFile {
    path: PathBuf,
    length: u64,
    modified: SystemTime,
    /// Offsets of the blocks that are not all zeros.
    offsets: Vec<u64>,
}

impl Fixture {
    /// Reads the fixture of a commit.
    pub(crate) fn load(commit: &str) -> Self {
        let compressed = std::fs::read(path_of(commit)).unwrap_or_else(|error| {
            panic!(
                "cannot read the fixture of {commit}: {error}; run this test with FILEGRID_RECORD={commit}"
            )
        });
        let bytes = miniz_oxide::inflate::decompress_to_vec_zlib(&compressed).unwrap();
        let end = memchr::memchr(b'\n', &bytes).unwrap();
        Self {
            blocks: bytes[end + 1..].to_vec(),
            ..serde_json::from_slice(&bytes[..end]).unwrap()
        }
    }

    /// Writes the fixture of a commit.
    pub(crate) fn save(&self, commit: &str) {
        let bytes = [&serde_json::to_vec(self).unwrap()[..], b"\n", &self.blocks].concat();
        let compressed = miniz_oxide::deflate::compress_to_vec_zlib(&bytes, 9);
        std::fs::write(path_of(commit), compressed).unwrap();
    }

    /// Adds everything below a directory of `home`.
    pub(crate) fn pack(&mut self, home: &Path, directory: &Path) {
        for entry in std::fs::read_dir(home.join(directory)).unwrap() {
            let entry = entry.unwrap();
            let (path, metadata) = (directory.join(entry.file_name()), entry.metadata().unwrap());
            if OMITTED.iter().any(|name| entry.file_name() == *name) {
                continue;
            }
            if metadata.is_dir() {
                self.directories.push(path.clone());
                self.pack(home, &path);
            } else if metadata.is_file() {
                let offsets = self.pack_blocks(&entry.path());
                self.files.push(StoredFile {
                    path,
                    length: metadata.len(),
                    modified: metadata.modified().unwrap(),
                    offsets,
                });
            }
        }
    }

    fn pack_blocks(&mut self, path: &Path) -> Vec<u64> {
        let mut bytes = Vec::new();
        File::open(path).unwrap().read_to_end(&mut bytes).unwrap();
        bytes.resize(bytes.len().next_multiple_of(BLOCK_BYTES), 0);
        let mut offsets = Vec::new();
        for (offset, block) in (0..).step_by(BLOCK_BYTES).zip(bytes.chunks(BLOCK_BYTES)) {
            if block != [0; BLOCK_BYTES] {
                offsets.push(offset);
                self.blocks.extend_from_slice(block);
            }
        }
        offsets
    }

    /// Returns true if a file contains a text.
    pub(crate) fn contains(&self, text: &str) -> bool {
        memchr::memmem::find(&self.blocks, text.as_bytes()).is_some()
    }

    /// Creates all files in a temporary directory.
    pub(crate) fn unpack(&self) -> tempfile::TempDir {
        let home = tempfile::tempdir().unwrap();
        for directory in &self.directories {
            let path = home.path().join(directory);
            DirBuilder::new().mode(0o700).create(path).unwrap();
        }
        let mut blocks = self.blocks.chunks(BLOCK_BYTES);
        for stored in &self.files {
            let mut options = File::options();
            options.write(true).create_new(true).mode(0o600);
            let file = options.open(home.path().join(&stored.path)).unwrap();
            for offset in &stored.offsets {
                file.write_all_at(blocks.next().unwrap(), *offset).unwrap();
            }
            file.set_len(stored.length).unwrap();
            file.set_modified(stored.modified).unwrap();
        }
        home
    }
}

/// Returns the path of a file beside this one.
pub(crate) fn beside_tests(name: &str) -> PathBuf {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/upgrade")).join(name)
}

fn path_of(commit: &str) -> PathBuf {
    beside_tests(&format!("fixtures/{commit}.zlib"))
}
