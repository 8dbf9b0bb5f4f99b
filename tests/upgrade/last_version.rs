//! Programs of the last version, built from the history of the repository.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::changelog::releases;

/// Returns the directory with the programs of the last version.
///
/// `FILEGRID_LAST_VERSION` can name it. Otherwise the programs are built from the commit that `CHANGELOG.md` names.
/// Panics if the repository lacks that commit, as a shallow clone does.
pub(crate) fn programs() -> PathBuf {
    if let Some(directory) = std::env::var_os("FILEGRID_LAST_VERSION") {
        return std::fs::canonicalize(directory).unwrap();
    }
    let release = releases().remove(0);
    let profile = Path::new(env!("CARGO_BIN_EXE_filegrid")).parent().unwrap();
    let target = profile.parent().unwrap();
    let home = target.join("last-version");
    let source = home.join(release.commit);
    std::fs::create_dir_all(&source).unwrap();
    let archive = home.join("source.tar");
    let mut export = Command::new("git");
    export.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(".."));
    export
        .args(["archive", "--output"])
        .arg(&archive)
        .arg(release.commit);
    assert!(
        export.status().is_ok_and(|status| status.success()),
        "git cannot export commit {} of version {}; fetch the history, or set FILEGRID_LAST_VERSION",
        release.commit,
        release.version
    );
    let mut unpack = Command::new("tar");
    unpack.arg("-xf").arg(&archive).arg("-C").arg(&source);
    assert!(unpack.status().unwrap().success());
    let mut build = Command::new(env!("CARGO"));
    build.args(["build", "--locked", "--target-dir"]).arg(&home);
    for program in ["filegrid", "filegrid-meta", "filegridctl"] {
        build.args(["--package", program]);
    }
    // Both versions share the compiled dependencies, but not the directory of the programs, which have the same names.
    build.env("CARGO_BUILD_BUILD_DIR", target).current_dir(&source);
    assert!(build.status().unwrap().success());
    home.join("debug")
}
