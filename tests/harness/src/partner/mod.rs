//! Real servers of partners, for flows: OpenSSH, vsftpd, ProFTPD, Pure-FTPd and MinIO.
//!
//! Each listens on a free port of the loopback address, can be killed, and starts again with its files.

mod bucket;
pub mod exchange;
mod programs;

use std::fs::{self, File, Permissions};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

use self::bucket::Bucket;
use crate::poll;
use crate::process::spawn;

/// Starts of a server whose port another test may take first.
const STARTS_MAX_COUNT: usize = 5;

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

/// Server of a partner. It is killed when it is dropped.
pub struct PartnerServer {
    /// Program of the server.
    pub kind: PartnerKind,
    /// Fields of a target that uses the server, with its credentials.
    pub target: Value,
    child: Option<Child>,
    port: u16,
    directory: TempDir,
}

impl PartnerServer {
    /// Starts a server without files.
    pub fn start(kind: PartnerKind) -> Self {
        let mut log = String::new();
        for _ in 0..STARTS_MAX_COUNT {
            let directory = tempfile::tempdir().unwrap();
            // Pure-FTPd serves its account as another user.
            fs::set_permissions(directory.path(), Permissions::from_mode(0o755)).unwrap();
            create_open_directory(&directory.path().join("files"));
            let port = free_port();
            let mut server = Self {
                kind,
                target: programs::configure(kind, directory.path(), port),
                child: None,
                port,
                directory,
            };
            if server.try_start() {
                if kind == PartnerKind::Minio {
                    poll(|| Bucket(port).create());
                }
                return server;
            }
            log = server.log();
        }
        panic!("{kind:?} does not start: {log}");
    }

    /// Starts a killed server again.
    pub fn start_again(&mut self) {
        poll(|| self.try_start());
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
        let (child, port) = (self.child.insert(spawn(&mut command)), self.port);
        let mut has_ended = false;
        poll(|| {
            has_ended = child.try_wait().unwrap().is_some();
            has_ended || TcpStream::connect(("127.0.0.1", port)).is_ok()
        });
        if has_ended {
            self.child = None;
        }
        !has_ended
    }

    /// Kills the server with the processes of its sessions.
    pub fn kill(&mut self) {
        let Some(mut child) = self.child.take() else {
            return;
        };
        if child.try_wait().unwrap().is_some() {
            return;
        }
        // Sessions leave the process group. A stopped process starts no further one, and reaps none.
        let (mut found, mut pending) = (Vec::new(), vec![Pid::from_child(&child)]);
        while let Some(pid) = pending.pop() {
            if kill_process(pid, Signal::STOP).is_ok() {
                poll(|| status_of(pid).is_none_or(|(state, _)| matches!(state, 'T' | 'Z')));
                pending.extend(children_of(pid));
                found.push(pid);
            }
        }
        for pid in found.into_iter().rev() {
            // It may have ended by itself.
            let _ = kill_process(pid, Signal::KILL);
        }
        child.wait().unwrap();
    }

    /// Panics if the server has ended by itself.
    fn assert_running(&mut self) {
        let status = self.child.as_mut().unwrap().try_wait().unwrap();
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
        self.kill();
    }
}

/// Returns a free port below those that the kernel assigns.
///
/// Another socket would get one of these while its server is down.
fn free_port() -> u16 {
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    loop {
        let index = std::process::id() * 101 + TAKEN.fetch_add(1, Ordering::Relaxed);
        let port = u16::try_from(12_000 + index % 20_000).unwrap();
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}

/// Returns the state and the parent of a process.
fn status_of(pid: Pid) -> Option<(char, i32)> {
    let status = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero())).ok()?;
    let mut fields = status.rsplit_once(") ")?.1.split(' ');
    Some((fields.next()?.chars().next()?, fields.next()?.parse().ok()?))
}

fn children_of(parent: Pid) -> Vec<Pid> {
    let entries = fs::read_dir("/proc").unwrap().flatten();
    let all = entries.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?));
    all.filter(|pid| status_of(*pid).is_some_and(|(_, id)| id == parent.as_raw_nonzero().get()))
        .collect()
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
