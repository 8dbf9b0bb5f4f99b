//! Programs of this workspace, which tests run.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::SystemTime;

/// Programs beside the node, with the folders of their own code. Their packages have the same names.
const PROGRAMS: [(&str, &[&str]); 2] = [("filegrid-meta", &[]), ("filegridctl", &["tools/src"])];
/// Code that both programs contain.
const SHARED_SOURCES: [&str; 4] = [
    "raft-meta/src",
    "raft-meta/common/src",
    "raft-meta/journal/src",
    "raft-meta/tree/src",
];

/// Returns the node's program, which Cargo has built for this test program.
pub(crate) fn node_program() -> PathBuf {
    // Cargo names it at run time too. Without Cargo, as in a debugger, it is found from `deps/` on.
    let beside_deps = || {
        std::env::current_exe()
            .unwrap()
            .with_file_name("../filegrid")
            .canonicalize()
            .unwrap()
    };
    std::env::var_os("CARGO_BIN_EXE_filegrid").map_or_else(beside_deps, PathBuf::from)
}

/// Returns the directory of all programs. Builds those that are missing or older than their code.
///
/// Cargo builds them for the tests of the whole workspace, but not for a single test program of the node. A member
/// from an earlier build can refuse the commands of the node.
pub fn directory() -> &'static Path {
    static DIRECTORY: OnceLock<PathBuf> = OnceLock::new();
    DIRECTORY.get_or_init(|| {
        let node = node_program();
        let directory = node.parent().unwrap();
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let is_current = |(program, own): (&str, &[&str])| {
            let program = directory.join(program);
            let mut sources = SHARED_SOURCES.iter().chain(own);
            program.exists() && sources.all(|source| last_change(&root.join(source)) <= last_change(&program))
        };
        if !PROGRAMS.into_iter().all(is_current) {
            build(directory);
        }
        directory.to_owned()
    })
}

/// Builds the programs with the profile that the directory belongs to.
fn build(directory: &Path) {
    let profile = match directory.file_name().unwrap().to_str().unwrap() {
        "debug" => "dev",
        other => other,
    };
    let mut build = Command::new(env!("CARGO"));
    build.args(["build", "--profile", profile, "--target-dir"]);
    build.arg(directory.parent().unwrap());
    for (program, _) in PROGRAMS {
        build.args(["--package", program]);
    }
    assert!(build.status().unwrap().success());
}

/// Returns the time of the last change of a file, or of any file in a directory.
fn last_change(path: &Path) -> SystemTime {
    if !path.is_dir() {
        return path.metadata().unwrap().modified().unwrap();
    }
    let entries = std::fs::read_dir(path).unwrap();
    let changes = entries.map(|entry| last_change(&entry.unwrap().path()));
    changes.max().unwrap_or(SystemTime::UNIX_EPOCH)
}
