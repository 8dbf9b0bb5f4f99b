//! Programs of the other packages, which tests run beside the node.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::SystemTime;

/// Programs with their own code, relative to the node. Their packages have the same names.
const PROGRAMS: [(&str, &[&str]); 2] = [("filegrid-meta", &[]), ("filegridctl", &["../tools/src"])];
/// Code that both programs contain.
const SHARED_SOURCES: &[&str] = &[
    "../raft-meta/src",
    "../raft-meta/common/src",
    "../raft-meta/journal/src",
    "../raft-meta/tree/src",
];

/// Returns the directory of all programs. Builds those that are missing or older than their code.
///
/// Cargo builds them for the tests of the whole workspace, but not for a single test program of the node. A member
/// from an earlier build can refuse the commands of the node.
pub(crate) fn directory() -> &'static Path {
    static DIRECTORY: OnceLock<PathBuf> = OnceLock::new();
    DIRECTORY.get_or_init(|| {
        let directory = Path::new(env!("CARGO_BIN_EXE_filegrid")).parent().unwrap();
        let package = Path::new(env!("CARGO_MANIFEST_DIR"));
        let is_current = |(program, own): (&str, &[&str])| {
            let program = directory.join(program);
            let mut sources = SHARED_SOURCES.iter().chain(own);
            program.exists()
                && sources.all(|source| last_change(&package.join(source)) <= last_change(&program))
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
