//! Finds the problems that the servers have logged, and saves the logs of a failed test.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Warnings that planned work may cause.
const EXPECTED_WARNINGS: [&str; 2] = [
    // The other processes notice that a machine has stopped.
    "lost a backup",
    "metadata cluster unreachable",
];
/// The error with which a removed member ends.
const EXPECTED_ERROR: &str = "was removed from the cluster; a new member needs";

/// The logs of all machines that an installation has had, and the log of the balancer.
pub(super) struct Logs {
    directory: PathBuf,
    /// Number of lines that were read, by file.
    read: BTreeMap<PathBuf, usize>,
}

impl Logs {
    pub(super) fn new(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
            read: BTreeMap::new(),
        }
    }

    /// Returns each log with a name such as `host-1-Node.log`.
    fn files(&self) -> Vec<(String, PathBuf)> {
        let entries = std::fs::read_dir(&self.directory).unwrap().flatten();
        let of_machine = |entry: std::fs::DirEntry| {
            ["Node.log", "Member.log"].map(|log| {
                (
                    format!("{}-{log}", entry.file_name().display()),
                    entry.path().join(log),
                )
            })
        };
        let balancer = ("haproxy.log".to_owned(), self.directory.join("haproxy.log"));
        let all = entries.flat_map(of_machine).chain([balancer]);
        all.filter(|(_, path)| path.exists()).collect()
    }

    /// Returns the errors and the unexpected warnings since the last call.
    pub(super) fn new_problems(&mut self) -> Vec<String> {
        let mut problems = Vec::new();
        for (name, path) in self.files() {
            let text = String::from_utf8_lossy(&std::fs::read(&path).unwrap()).into_owned();
            let read = self.read.insert(path, text.lines().count()).unwrap_or(0);
            let is_problem = |line: &&str| match line.split_once(" WARN ") {
                Some((_, message)) => !EXPECTED_WARNINGS.iter().any(|known| message.contains(known)),
                None => line.contains(" ERROR ") && !line.contains(EXPECTED_ERROR),
            };
            let lines = text.lines().skip(read).filter(is_problem);
            problems.extend(lines.map(|line| format!("{name}: {line}")));
        }
        problems
    }

    /// Copies all logs to a directory that outlasts the test, and returns it.
    pub(super) fn save(&self) -> PathBuf {
        let test = std::thread::current().name().unwrap_or("year").replace("::", "-");
        let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join(test);
        // Only an earlier failure has left it.
        let _ = std::fs::remove_dir_all(&target);
        std::fs::create_dir_all(&target).unwrap();
        for (name, path) in self.files() {
            std::fs::copy(path, target.join(name)).unwrap();
        }
        target
    }
}
