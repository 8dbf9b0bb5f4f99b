//! Real servers of partners, for flows: OpenSSH, vsftpd, ProFTPD, Pure-FTPd and MinIO.
//!
//! Each listens on a reserved port of the loopback address, can be killed, and starts again with its files.

mod bucket;
pub mod exchange;
mod programs;

pub(crate) use self::programs::find_program;

use std::fs::{self, File, Permissions};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::Arc;

use serde_json::Value;
use tempfile::TempDir;

use self::bucket::Bucket;
use crate::process::{kill_with_descendants, spawn};
use crate::{Patience, poll, ports, teardown};

/// Program of a partner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PartnerKind {
    /// SFTP.
    OpenSsh,
    /// FTP with explicit TLS and without `MLSD`. It requires resumption on data connections.
    Vsftpd,
    /// The same with implicit TLS.
    VsftpdImplicit,
    /// FTP with explicit TLS. It requires resumption on data connections.
    Proftpd,
    /// FTP with or without explicit TLS. It lists at most 10,000 entries, and needs root.
    PureFtpd,
    /// S3.
    Minio,
}

/// Server of a partner. Unless the test kills it, it runs until the test's nodes have ended.
pub struct PartnerServer {
    /// Program of the server.
    pub kind: PartnerKind,
    /// Fields of a target that uses the server, with its credentials.
    pub target: Value,
    process: Option<ProcessTree>,
    port: u16,
    directory: Arc<TempDir>,
}

/// Process that is killed with the processes of its sessions when it is dropped.
struct ProcessTree(Child);

impl Drop for ProcessTree {
    fn drop(&mut self) {
        kill_with_descendants(&mut self.0);
    }
}

impl PartnerServer {
    /// Starts a server without files.
    pub fn start(kind: PartnerKind) -> Self {
        let directory = tempfile::tempdir().unwrap();
        // Pure-FTPd serves its account as another user.
        fs::set_permissions(directory.path(), Permissions::from_mode(0o755)).unwrap();
        create_open_directory(&directory.path().join("files"));
        let port = ports::reserve();
        let mut server = Self {
            kind,
            target: programs::configure(kind, directory.path(), port),
            process: None,
            port,
            directory: Arc::new(directory),
        };
        assert!(server.try_start(), "{kind:?} does not start: {}", server.log());
        if kind == PartnerKind::Minio {
            poll(|| Bucket(port).create());
        }
        server
    }

    /// Restarts the server with a changed configuration file. MinIO and Pure-FTPd have none.
    pub fn reconfigure(&mut self, change: impl FnOnce(String) -> String) {
        self.kill();
        let path = self.directory.path().join("config");
        let config = change(fs::read_to_string(&path).unwrap());
        fs::write(path, config).unwrap();
        self.start_again();
    }

    /// Starts a killed server again.
    pub fn start_again(&mut self) {
        // A killed session may still hold the port.
        Patience::USUAL.poll(|| self.try_start().then_some(()).ok_or_else(|| self.log()));
    }

    fn try_start(&mut self) -> bool {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.directory.path().join("log"))
            .unwrap();
        let mut command = programs::command(self.kind, self.directory.path(), self.port);
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        let (child, port) = (
            &mut self.process.insert(ProcessTree(spawn(&mut command))).0,
            self.port,
        );
        let mut has_ended = false;
        poll(|| {
            has_ended = child.try_wait().unwrap().is_some();
            has_ended || TcpStream::connect(("127.0.0.1", port)).is_ok()
        });
        if has_ended {
            self.process = None;
        }
        !has_ended
    }

    /// Kills the server with the processes of its sessions.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Panics if the server has ended by itself.
    fn assert_running(&mut self) {
        let status = self.process.as_mut().unwrap().0.try_wait().unwrap();
        assert_eq!(status, None, "{}", self.log());
    }

    /// Returns the output of all starts.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.directory.path().join("log")).unwrap()).into_owned()
    }

    /// Returns the directory of the target, unless the server is an object store.
    pub fn root(&self) -> PathBuf {
        self.directory.path().join("files")
    }

    /// Returns the partner's own access to the files, for another thread.
    pub fn files(&self) -> PartnerFiles {
        PartnerFiles {
            root: self.root(),
            bucket: (self.kind == PartnerKind::Minio).then_some(Bucket(self.port)),
        }
    }
}

impl Drop for PartnerServer {
    fn drop(&mut self) {
        teardown::keep((self.process.take(), Arc::clone(&self.directory)));
    }
}

/// Creates a directory and its parents, in which every user may write.
fn create_open_directory(path: &Path) {
    if !path.exists() {
        create_open_directory(path.parent().unwrap());
        fs::create_dir(path).unwrap();
        fs::set_permissions(path, Permissions::from_mode(0o777)).unwrap();
    }
}

/// Files of a partner, as its own programs use them.
#[derive(Clone)]
pub struct PartnerFiles {
    root: PathBuf,
    bucket: Option<Bucket>,
}

/// A file that the partner has taken.
pub struct Arrival {
    /// Path below the directory.
    pub name: String,
    /// Version of an object, which may be seen twice if its deletion fails. `None` for a file.
    pub version: Option<String>,
    /// Content.
    pub bytes: Vec<u8>,
}

impl PartnerFiles {
    /// Creates a file in one step, with its directories. Returns false if an object store is down.
    pub fn put(&self, path: &str, bytes: &[u8]) -> bool {
        if let Some(bucket) = self.bucket {
            return bucket.put(path, bytes);
        }
        let (path, file) = (self.root.join(path), self.beside("new"));
        create_open_directory(path.parent().unwrap());
        fs::write(&file, bytes).unwrap();
        fs::set_permissions(&file, Permissions::from_mode(0o666)).unwrap();
        fs::rename(file, path).unwrap();
        true
    }

    /// Returns the names of the files in a directory; `None` if an object store is down.
    pub fn names(&self, directory: &str) -> Option<Vec<String>> {
        if let Some(bucket) = self.bucket {
            return bucket.names(directory);
        }
        let entries = fs::read_dir(self.root.join(directory)).into_iter().flatten();
        Some(
            entries
                .map(|entry| entry.unwrap().file_name().into_string().unwrap())
                .collect(),
        )
    }

    /// Removes the files from a directory, and returns them. Leaves names alone that begin with a dot.
    pub fn take(&self, directory: &str) -> Vec<Arrival> {
        let names = self.names(directory).unwrap_or_default().into_iter();
        let take = |name: String| {
            let path = format!("{directory}/{name}");
            let (version, bytes) = match self.bucket {
                Some(bucket) => bucket
                    .take(&path)
                    .map(|(version, bytes)| (Some(version), bytes))?,
                None => {
                    let taken = self.beside("taken");
                    fs::rename(self.root.join(path), &taken).unwrap();
                    (None, fs::read(taken).unwrap())
                }
            };
            Some(Arrival { name, version, bytes })
        };
        names
            .filter(|name| !name.starts_with('.'))
            .filter_map(take)
            .collect()
    }

    /// Returns a path outside of the served directory, on the same disk.
    fn beside(&self, name: &str) -> PathBuf {
        self.root.with_file_name(name)
    }
}
