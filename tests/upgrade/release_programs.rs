//! Programs of a release, built from the history of the repository.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use filegrid_common::cluster_version::Level;

use crate::upgrade::changelog::{last_before, last_version};

/// Returns the directory with the programs of the last version. `FILEGRID_LAST_VERSION` can name it.
pub(crate) fn last() -> PathBuf {
    build(&last_version(), "FILEGRID_LAST_VERSION")
}

/// Returns the directory with the programs of the last release below this protocol level.
///
/// `FILEGRID_LAST_LEVEL` can name it.
pub(crate) fn below_own_level() -> PathBuf {
    build(&last_before(Level::OWN), "FILEGRID_LAST_LEVEL")
}

/// Returns the directory with the programs of the last release of 0.4. `FILEGRID_0_4` can name it.
pub(crate) fn of_0_4() -> PathBuf {
    build(&last_before(Level::V0_5), "FILEGRID_0_4")
}

/// Replaces the program of a command by the last release of 0.4.
pub(crate) fn use_release(command: &mut Command) {
    let mut release = Command::new(of_0_4().join("filegrid"));
    let variables = command.get_envs().filter_map(|(key, value)| Some((key, value?)));
    release.args(command.get_args()).envs(variables);
    release.stdout(Stdio::piped()).stderr(Stdio::null());
    *command = release;
}

/// Builds the programs of a commit and returns their directory, unless a variable names one.
pub(crate) fn build(commit: &str, variable: &str) -> PathBuf {
    if let Some(directory) = std::env::var_os(variable) {
        return std::fs::canonicalize(directory).unwrap();
    }
    let profile = Path::new(env!("CARGO_BIN_EXE_filegrid")).parent().unwrap();
    let target = profile.parent().unwrap();
    let home = target.join("last-version");
    let source = home.join(commit);
    std::fs::create_dir_all(&source).unwrap();
    // Each test may have a process of its own. One builds; a second build would replace programs that are in use.
    let lock = std::fs::File::create(home.join("lock")).unwrap();
    lock.lock().unwrap();
    let output = source.join("target");
    let (built, programs) = (output.join("built"), output.join("debug"));
    if built.exists() {
        return programs;
    }
    let archive = home.join("source.tar");
    let mut export = Command::new("git");
    export.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(".."));
    export.args(["archive", "--output"]).arg(&archive).arg(commit);
    assert!(
        export.status().is_ok_and(|status| status.success()),
        "cannot export commit {commit}; fetch the history, or set {variable} to the directory of its programs"
    );
    let mut unpack = Command::new("tar");
    // With the present time, Cargo also tells two releases with one number apart.
    unpack
        .args(["--touch", "-xf"])
        .arg(&archive)
        .arg("-C")
        .arg(&source);
    assert!(unpack.status().unwrap().success());
    // Cargo would mistake the results of this version for those of a release with the same number.
    let version = format!("\nversion = \"{}\"\n", env!("CARGO_PKG_VERSION"));
    let manifest = std::fs::read_to_string(source.join("Cargo.toml")).unwrap();
    assert!(
        !manifest.contains(&version),
        "raise the version before you build {commit}"
    );
    let mut build = Command::new(env!("CARGO"));
    build.args(["build", "--locked", "--target-dir"]).arg(&output);
    // Our patch of `rsa` has one version number in all releases. A different setting keeps Cargo from mistaking the
    // release's build of it for this version's.
    build.args(["--config", "profile.dev.package.rsa.codegen-units=15"]);
    for program in ["filegrid", "filegrid-meta", "filegridctl"] {
        build.args(["--package", program]);
    }
    // All versions share the compiled dependencies, but not the directory of the programs, which have the same names.
    build.env("CARGO_BUILD_BUILD_DIR", target).current_dir(&source);
    assert!(build.status().unwrap().success());
    std::fs::write(built, commit).unwrap();
    programs
}
