//! Installation of the other servers, if possible below `target/`.
//!
//! Debian packages are only unpacked there. An installation would start a system service, and the FTP
//! servers' packages conflict with each other.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::programs::{CONDA, PEERS};

/// Source of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Install {
    /// Built from this workspace.
    Ours,
    /// Installed with apt, as root. For servers that need the package's setup scripts.
    Apt(&'static str),
    /// Downloaded with apt and unpacked, with all missing dependencies.
    Unpack(&'static [&'static str]),
    /// Installed with micromamba from conda-forge, in an environment of its own.
    Conda(&'static str),
}

/// Installs a server.
///
/// # Errors
///
/// If the installation fails.
pub(crate) fn install(source: Install) -> Result<(), String> {
    let peers = std::env::current_dir()
        .map_err(|error| error.to_string())?
        .join(PEERS);
    std::fs::create_dir_all(&peers).map_err(|error| format!("{}: {error}", peers.display()))?;
    match source {
        // Returns quickly if everything is built.
        Install::Ours => run(Command::new("cargo").args(["build", "--release"])),
        Install::Apt(package) => run(Command::new("apt-get").args(["install", "-qy", package])),
        Install::Unpack(packages) => unpack(&peers, packages),
        Install::Conda(package) => run(Command::new("micromamba")
            .args(["create", "-qy", "--override-channels", "-c", "conda-forge", "-p"])
            .arg(peers.join(CONDA).join(package))
            .arg(package)),
    }
}

fn unpack(peers: &Path, packages: &[&str]) -> Result<(), String> {
    let (downloads, root) = (peers.join("downloads"), peers.join("packages"));
    let _ = std::fs::remove_dir_all(&downloads);
    for directory in [&downloads, &root] {
        std::fs::create_dir_all(directory).map_err(|error| format!("{}: {error}", directory.display()))?;
    }
    run(Command::new("apt-get")
        .args(["download", "-q"])
        .args(needed(packages)?)
        .current_dir(&downloads))?;
    let entries = std::fs::read_dir(&downloads).map_err(|error| error.to_string())?;
    let files: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    for file in files {
        run(Command::new("dpkg").arg("-x").arg(file).arg(&root))?;
    }
    let _ = std::fs::remove_dir_all(&downloads);
    Ok(())
}

/// Returns the packages that apt would install, from a simulated run.
fn needed(packages: &[&str]) -> Result<Vec<String>, String> {
    let output = Command::new("apt-get")
        .args(["--simulate", "-q", "--no-install-recommends", "install"])
        .args(packages)
        .output()
        .map_err(|error| format!("apt-get: {error}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let named = text.lines().filter_map(|line| line.strip_prefix("Inst "));
    let names: Vec<_> = named
        .filter_map(|line| line.split_whitespace().next())
        .map(str::to_owned)
        .collect();
    if names.is_empty() {
        let why = String::from_utf8_lossy(&output.stderr);
        return Err(format!(
            "apt-get cannot install {}: {}",
            packages.join(", "),
            why.trim()
        ));
    }
    Ok(names)
}

fn run(command: &mut Command) -> Result<(), String> {
    let name = command.get_program().to_string_lossy().into_owned();
    match command.stdin(std::process::Stdio::null()).status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{name} failed with {status}")),
        Err(error) => Err(format!("{name}: {error}")),
    }
}
