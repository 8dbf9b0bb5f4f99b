//! Location of programs that `--install` or the system provides.

use std::ffi::OsString;
use std::io::Read as _;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Directory of programs that `--install` provides.
pub(super) const PEERS: &str = "target/peers";
/// Directory below [`PEERS`] with an environment for each package of conda-forge.
pub(super) const CONDA: &str = "conda";
/// Maximum time for a program to print its version.
const SAID_WITHIN: Duration = Duration::from_secs(5);

/// Installed program.
#[derive(Clone, Debug)]
pub(super) struct Program {
    path: PathBuf,
    /// Root of the unpacked packages with the program's libraries, if it comes from there.
    unpacked: Option<PathBuf>,
}

impl Program {
    /// Finds a program below [`PEERS`] or in the system.
    pub(super) fn find(name: &str) -> Option<Self> {
        let peers = std::env::current_dir().ok()?.join(PEERS);
        let unpacked = peers.join("packages");
        let packages =
            ["usr/sbin", "usr/bin"].map(|directory| (unpacked.join(directory), Some(unpacked.clone())));
        let path = std::env::var_os("PATH").unwrap_or_default();
        // The PATH of some users has no directories for daemons.
        let system = std::env::split_paths(&path).chain(["/usr/sbin".into(), "/usr/local/sbin".into()]);
        let system = system.map(|directory| (directory, None));
        packages
            .into_iter()
            .chain(system)
            .find_map(|(directory, unpacked)| {
                let path = directory.join(name);
                path.is_file().then_some(Self { path, unpacked })
            })
    }

    /// Finds a program, or returns an error with the remedy.
    pub(super) fn need(name: &str) -> Result<Self, String> {
        Self::find(name).ok_or_else(|| format!("{name} is not installed; run compare --install"))
    }

    /// Returns a command that runs the program.
    pub(super) fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        if let Some(libraries) = self.unpacked.as_deref().map(libraries) {
            command.env("LD_LIBRARY_PATH", libraries);
        }
        command
    }

    /// Returns the version from the program's output.
    pub(super) fn version(&self, arguments: &[&str]) -> Option<String> {
        let output = self.command().args(arguments).output().ok()?;
        version_in(&[output.stdout, output.stderr].concat())
    }

    /// Returns the version of a program that prints it to its standard input.
    pub(super) fn version_said_to_input(&self, argument: &str) -> Option<String> {
        let (mut reader, writer) = UnixStream::pair().ok()?;
        reader.set_read_timeout(Some(SAID_WITHIN)).ok()?;
        let input = OwnedFd::from(writer);
        let mut child = self.command().arg(argument).stdin(input).spawn().ok()?;
        let mut text = [0; 100];
        let received = reader.read(&mut text);
        child.kill().ok()?;
        child.wait().ok()?;
        version_in(text.get(..received.ok()?)?)
    }
}

/// Returns the first version number in a text.
fn version_in(text: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(text);
    let is_version = |word: &&str| {
        word.trim_start_matches('v')
            .starts_with(|letter: char| letter.is_ascii_digit())
            && word.contains('.')
    };
    let words = text.split(|letter: char| letter.is_whitespace() || "/_,()".contains(letter));
    let version = words.map(|word| word.trim_end_matches(':')).find(is_version)?;
    Some(version.trim_start_matches('v').to_owned())
}

/// Returns the directories of libraries in unpacked packages, for `LD_LIBRARY_PATH`.
fn libraries(root: &Path) -> OsString {
    let lists = ["lib", "usr/lib"].map(|directory| std::fs::read_dir(root.join(directory)));
    let directories = lists
        .into_iter()
        .flatten()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    std::env::join_paths(directories.filter(|path| path.is_dir())).unwrap_or_default()
}

/// Returns a command that runs a program of a package of conda-forge.
pub(super) fn conda_command(package: &str, name: &str) -> Command {
    Command::new(Path::new(PEERS).join(CONDA).join(package).join("bin").join(name))
}

/// Returns the version of an installed package of conda-forge. Some programs print only a commit.
pub(super) fn conda_version(package: &str) -> Option<String> {
    let records = Path::new(PEERS).join(CONDA).join(package).join("conda-meta");
    std::fs::read_dir(records).ok()?.flatten().find_map(|record| {
        // The name of a record is PACKAGE-VERSION-BUILD.json.
        let name = record.file_name().into_string().ok()?;
        let (name, version) = name.rsplit_once('-')?.0.rsplit_once('-')?;
        (name == package).then(|| version.to_owned())
    })
}

/// Returns the path of another program of this workspace, beside this one.
pub(super) fn ours(name: &str) -> Option<PathBuf> {
    let path = std::env::current_exe().ok()?.with_file_name(name);
    path.is_file().then_some(path)
}
