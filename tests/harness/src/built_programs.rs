//! Programs of this workspace, which tests run.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::SystemTime;

use crate::watchdog;

/// Programs beside the node, with the folders of their own code.
const PROGRAMS: [(&str, &[&str]); 2] = [
    ("filegrid-meta", &[]),
    (
        "filegridctl",
        &["tools/src", "tools/transfer/src", "node/trust/src"],
    ),
];
/// Code that both programs contain.
const SHARED_SOURCES: [&str; 4] = [
    "raft-meta/src",
    "raft-meta/common/src",
    "raft-meta/journal/src",
    "raft-meta/tree/src",
];
/// File beside the programs with the time at which Cargo last found them current.
///
/// Cargo links nothing after an edit of unit tests. Without this file, each test process would then ask Cargo again.
const CHECKED: &str = "programs.checked";

/// Returns the node's program, which Cargo has built for this test program.
pub(crate) fn node_program() -> PathBuf {
    // Cargo names it at run time too. Without Cargo, as in a debugger, it is found above the test program.
    let above_test = || {
        let test = std::env::current_exe().unwrap();
        let mut places = test.ancestors().map(|directory| directory.join("filegrid"));
        places.find(|place| place.is_file()).unwrap()
    };
    std::env::var_os("CARGO_BIN_EXE_filegrid").map_or_else(above_test, PathBuf::from)
}

/// Returns the directory of all programs. Builds those that are missing or older than their code.
///
/// Cargo builds them for the tests of the whole workspace, but not for a single test program of the node. A member
/// from an earlier build can refuse the commands of the node.
pub fn directory() -> &'static Path {
    static DIRECTORY: OnceLock<PathBuf> = OnceLock::new();
    watchdog::watch();
    DIRECTORY.get_or_init(|| {
        let node = node_program();
        let directory = node.parent().unwrap();
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let checked = directory.join(CHECKED);
        let is_current = |(program, own): (&str, &[&str])| {
            let Ok(built) = modified(&directory.join(program)) else {
                return false;
            };
            let built = modified(&checked).map_or(built, |checked| checked.max(built));
            let mut sources = SHARED_SOURCES.iter().chain(own);
            sources.all(|source| last_change(&root.join(source)) <= built)
        };
        if !PROGRAMS.into_iter().all(is_current) {
            let status = watchdog::paused(|| build_command(&root, directory).status());
            assert!(status.unwrap().success(), "cannot build the programs");
            std::fs::write(&checked, "\n").unwrap();
        }
        directory.to_owned()
    })
}

/// Returns the command that builds the programs with the profile that the directory belongs to.
///
/// Cargo's own lock orders the builds of several test processes.
fn build_command(root: &Path, directory: &Path) -> Command {
    let profile = match directory.file_name().unwrap().to_str().unwrap() {
        "debug" => "dev",
        other => other,
    };
    let mut build = Command::new(env!("CARGO"));
    // The whole workspace and any test target select the features of `cargo test --workspace`. With other features,
    // Cargo would compile libraries again.
    build
        .current_dir(root)
        .args(["build", "--workspace", "--test", "seeds"]);
    for (program, _) in PROGRAMS {
        build.args(["--bin", program]);
    }
    build.args(["--profile", profile, "--target-dir"]);
    build.arg(directory.parent().unwrap());
    // Cargo has set these for the test. Build scripts that watch them would run again.
    for (name, _) in std::env::vars_os() {
        let prefixes = ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"];
        if prefixes
            .iter()
            .any(|prefix| name.to_string_lossy().starts_with(prefix))
        {
            build.env_remove(name);
        }
    }
    build
}

fn modified(path: &Path) -> std::io::Result<SystemTime> {
    path.metadata()?.modified()
}

/// Returns the time of the last change of a file, or of any file in a directory.
fn last_change(path: &Path) -> SystemTime {
    if !path.is_dir() {
        return modified(path).unwrap();
    }
    let entries = std::fs::read_dir(path).unwrap();
    let changes = entries.map(|entry| last_change(&entry.unwrap().path()));
    changes.max().unwrap_or(SystemTime::UNIX_EPOCH)
}
