//! Helpers for the tests of `filegridctl push`, `pull` and `import files`.
//!
//! Their directory on the server is `/old`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use aws_lc_rs::digest::{SHA256, digest};
use filegrid_harness::process::Running;
use filegrid_harness::{Patience, Server, built_programs, poll};
use serde_json::{Value, json};
use tempfile::TempDir;

/// Files by path, with size, modification time and SHA-256; directories without.
pub(super) type Tree = BTreeMap<String, Option<(u64, i64, String)>>;

/// Machine of a user, with the directories `source` and `copy`.
pub(super) struct Machine {
    home: TempDir,
    pub(super) source: PathBuf,
    pub(super) copy: PathBuf,
    /// Settings of `filegridctl`, such as `ACCESS_KEY`.
    pub(super) login: Vec<(&'static str, String)>,
    /// Ports of `--server`.
    pub(super) ports: Vec<u16>,
}

impl Machine {
    /// Creates the machine of the first API user.
    pub(super) fn new(server: &Server) -> Self {
        let home = tempfile::tempdir().unwrap();
        let [source, copy] = ["source", "copy"].map(|name| home.path().join(name));
        fs::create_dir(&source).unwrap();
        let names = ["ASSOCIATION_KEY", "ACCESS_KEY", "SECRET_KEY"];
        let login = names.into_iter().zip(server.keys().to_vec()).collect();
        Self {
            home,
            source,
            copy,
            login,
            ports: vec![server.port],
        }
    }

    pub(super) fn command(&self, words: &[&str]) -> Command {
        self.text_command(&[&["--json"], words].concat())
    }

    pub(super) fn text_command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(built_programs::directory().join("filegridctl"));
        command
            .current_dir(self.home.path())
            .env("XDG_STATE_HOME", self.home.path().join("state"));
        command.envs(
            self.login
                .iter()
                .map(|(name, value)| (format!("FILEGRIDCTL_{name}"), value)),
        );
        command.args(words);
        command.args(
            self.ports
                .iter()
                .map(|port| format!("--server=http://127.0.0.1:{port}")),
        );
        command
    }

    /// Runs a command that reaches its end, and returns its result.
    #[track_caller]
    pub(super) fn run(&self, words: &[&str]) -> Value {
        let output = self.command(words).output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        let result: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{errors}"));
        assert_eq!(output.status.success(), result["leftOutCount"] == 0, "{result}");
        result
    }

    /// Runs a command that fails, and returns its error.
    #[track_caller]
    pub(super) fn fail(&self, words: &[&str]) -> String {
        let output = self.command(words).output().unwrap();
        assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0));
        String::from_utf8(output.stderr).unwrap()
    }

    #[track_caller]
    pub(super) fn push(&self, options: &[&str]) -> Value {
        self.run(&[&["push", "source", "/old"], options].concat())
    }

    #[track_caller]
    pub(super) fn pull(&self, options: &[&str]) -> Value {
        self.run(&[&["pull", "/old", "copy"], options].concat())
    }

    /// Starts a command that appends its lines to those of [`Self::printed`].
    pub(super) fn start(&self, words: &[&str]) -> Running {
        let lines = File::options()
            .create(true)
            .append(true)
            .open(self.home.path().join("lines"));
        Running(self.command(words).stdout(lines.unwrap()).spawn().unwrap())
    }

    /// Starts `pull --follow`, and waits until it has a cursor.
    pub(super) fn follow(&self, options: &[&str]) -> Running {
        let running = self.start(&[&["pull", "/old", "copy", "--follow"], options].concat());
        poll(|| self.copy.join(".filegrid-pull").exists());
        running
    }

    pub(super) fn printed(&self) -> Vec<Value> {
        let text = fs::read_to_string(self.home.path().join("lines")).unwrap();
        text.lines()
            .filter_map(|line| serde_json::from_str(line).ok())
            .collect()
    }

    /// Waits until a follower has applied all earlier changes, and has saved its cursor after them.
    #[track_caller]
    pub(super) fn wait_for_follower(&self, server: &Server) {
        static NUMBER: AtomicUsize = AtomicUsize::new(0);
        // The second mark is in a later page than the first.
        for _ in 0..2 {
            let mark = format!("mark-{}", NUMBER.fetch_add(1, Ordering::Relaxed));
            server.put(&format!("/old/{mark}"), b"");
            Patience::CLUSTER.poll(|| fs::metadata(self.copy.join(&mark)));
        }
    }
}

/// Proxy that passes on a number of bytes, and then none. Dropping it closes its connections.
pub(super) struct StallingLink {
    pub(super) port: u16,
    /// Bytes that may still pass, in both directions together.
    rest: Arc<AtomicUsize>,
    /// `None` after its end.
    sockets: Arc<Mutex<Option<Vec<TcpStream>>>>,
}

impl StallingLink {
    pub(super) fn start(server_port: u16, bytes: usize) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let link = Self {
            port: listener.local_addr().unwrap().port(),
            rest: Arc::new(bytes.into()),
            sockets: Arc::new(Mutex::new(Some(Vec::new()))),
        };
        let (rest, sockets) = (Arc::clone(&link.rest), Arc::clone(&link.sockets));
        std::thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let Some(sockets) = &mut *sockets.lock().unwrap() else {
                    return;
                };
                let Ok(far) = TcpStream::connect(("127.0.0.1", server_port)) else {
                    continue;
                };
                for ends in [[&near, &far], [&far, &near]] {
                    let ([from, to], rest) = (ends.map(|end| end.try_clone().unwrap()), Arc::clone(&rest));
                    std::thread::spawn(move || forward(from, to, &rest));
                }
                sockets.extend([near, far]);
            }
        });
        link
    }

    pub(super) fn wait_for_stall(&self) {
        poll(|| self.rest.load(Ordering::Acquire) == 0);
    }
}

fn forward(mut from: TcpStream, mut to: TcpStream, rest: &AtomicUsize) {
    let mut buffer = vec![0; 64 << 10];
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        let take = |rest: usize| (rest > 0).then(|| rest.saturating_sub(length));
        if rest
            .try_update(Ordering::AcqRel, Ordering::Acquire, take)
            .is_err()
        {
            return;
        }
        if to.write_all(&buffer[..length]).is_err() {
            break;
        }
    }
    let _ = to.shutdown(Shutdown::Write);
}

impl Drop for StallingLink {
    fn drop(&mut self) {
        for socket in self.sockets.lock().unwrap().take().unwrap() {
            let _ = socket.shutdown(Shutdown::Both);
        }
        // Ends the thread that accepts.
        let _ = TcpStream::connect(("127.0.0.1", self.port));
    }
}

pub(super) fn count(result: &Value, kind: &str) -> u64 {
    result[kind]["files"].as_u64().unwrap()
}

pub(super) fn write(root: &Path, name: &str, content: &[u8], modified_ms: i64) {
    let path = root.join(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(&path, content).unwrap();
    let span = Duration::from_millis(modified_ms.unsigned_abs());
    let modified = if modified_ms < 0 {
        SystemTime::UNIX_EPOCH - span
    } else {
        SystemTime::UNIX_EPOCH + span
    };
    File::options()
        .write(true)
        .open(&path)
        .unwrap()
        .set_modified(modified)
        .unwrap();
}

/// The cursor of a follower, and the name under which a running follower writes its next cursor.
const CURSOR_PATHS: [&str; 2] = [
    "/.filegrid-pull",
    "/.filegrid-pull-5e0a032dfe4f498f326466cd122bdd48.part",
];

/// Returns the files and directories below a local directory.
pub(super) fn local_tree(root: &Path, prefix: &str) -> Tree {
    // A running follower can rename or delete an entry that the walk has just listed.
    Patience::USUAL.poll(|| walk(root, prefix))
}

fn walk(root: &Path, prefix: &str) -> io::Result<Tree> {
    let mut tree = Tree::new();
    for entry in fs::read_dir(root)? {
        let entry = entry?;
        let path = format!("{prefix}/{}", entry.file_name().to_str().unwrap());
        if CURSOR_PATHS.contains(&path.as_str()) {
            continue;
        }
        let metadata = entry.metadata()?;
        if metadata.is_dir() {
            tree.extend(walk(&entry.path(), &path)?);
            tree.insert(path, None);
        } else {
            let sum = digest(&SHA256, &fs::read(entry.path())?);
            let sum = sum.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
            let modified_ms = metadata.mtime() * 1000 + metadata.mtime_nsec() / 1_000_000;
            tree.insert(path, Some((metadata.len(), modified_ms, sum)));
        }
    }
    Ok(tree)
}

/// Returns the files and directories below `/old` on the server.
pub(super) fn remote_tree(server: &Server) -> Tree {
    let listed = server.call("/api/list/tree", json!({ "Params": "/old" }));
    let entries = listed.as_array().unwrap().iter().skip(1);
    let entries = entries.map(|entry| {
        let file = (
            entry["size"].as_u64().unwrap(),
            entry["mtime"].as_i64().unwrap(),
            entry["checksum"].as_str().unwrap().to_owned(),
        );
        let path = entry["path"].as_str().unwrap().strip_prefix("/old").unwrap();
        (path.to_owned(), (entry["is_dir"] == false).then_some(file))
    });
    entries.collect()
}

/// Asserts that the server has the same files as a local directory.
///
/// It computes checksums in the background.
#[track_caller]
pub(super) fn assert_equal(server: &Server, source: &Path) {
    let has_sum = |file: &Option<(u64, i64, String)>| file.as_ref().is_none_or(|(_, _, sum)| !sum.is_empty());
    poll(|| remote_tree(server).values().all(has_sum));
    assert_eq!(remote_tree(server), local_tree(source, ""));
}

/// Asserts that a follower's directory has the files of the server, with times in whole seconds.
#[track_caller]
pub(super) fn assert_followed(server: &Server, copy: &Path) {
    let has_sum = |file: &Option<(u64, i64, String)>| file.as_ref().is_none_or(|(_, _, sum)| !sum.is_empty());
    poll(|| remote_tree(server).values().all(has_sum));
    let mut trees = [remote_tree(server), local_tree(copy, "")];
    for (_, modified_ms, _) in trees.iter_mut().flat_map(Tree::values_mut).flatten() {
        *modified_ms = modified_ms.div_euclid(1000);
    }
    let [remote, local] = &trees;
    let paths = remote.keys().chain(local.keys());
    let differing = paths.filter(|path| remote.get(*path) != local.get(*path));
    let differing: Vec<_> = differing
        .map(|path| (path, remote.get(path), local.get(path)))
        .collect();
    assert_eq!(differing, []);
}
