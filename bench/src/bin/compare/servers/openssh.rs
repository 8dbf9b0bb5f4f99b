//! OpenSSH server with its internal SFTP, for the current user and a new key.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use loadtest::profile::Operation;
use loadtest::run_config::{Access, SftpAccess};

use super::process::{Process, configuration, free_address};
use super::programs::Program;
use super::{Endpoint, FILES, Install, PEER, RunningServer, ServerEnvironment, ServerKind, Service};

pub(super) fn kind() -> ServerKind {
    ServerKind {
        name: "OpenSSH",
        speaks: &[Service::Sftp],
        install: Install::Apt("openssh-server"),
        version: || Program::find("sshd")?.version(&["-V"]),
        start: |place| start(place, false),
        ..PEER
    }
}

/// Returns the variant whose client requests a flush of each upload, as `sftp -f` does.
pub(super) fn with_fsync() -> ServerKind {
    ServerKind {
        name: "OpenSSH, fsync",
        flushes_content_only: true,
        start: |place| start(place, true),
        ..kind()
    }
}

fn start(place: &ServerEnvironment, fsync: bool) -> Result<RunningServer, String> {
    let files = place.files()?;
    let address = free_address()?;
    let user = key(place, "user")?;
    let host = key(place, "host")?;
    if rustix::process::geteuid().is_root() {
        // sshd requires this directory for privilege separation.
        std::fs::create_dir_all("/run/sshd").map_err(|error| format!("/run/sshd: {error}"))?;
    }
    let login = Command::new("id")
        .arg("-un")
        .output()
        .map_err(|error| format!("id: {error}"))?;
    let settings = format!(
        "ListenAddress {address}\nHostKey {}\nAuthorizedKeysFile {}.pub\nStrictModes no\nPidFile none\nUsePAM no\n\
         PermitRootLogin yes\nUseDNS no\nLogLevel INFO\nSubsystem sftp internal-sftp -l INFO\nMaxStartups \
         4000\nMaxSessions 100\n",
        host.display(),
        user.display()
    );
    let settings = configuration(&place.directory, "sshd.conf", &settings)?;
    let mut command = Program::need("sshd")?.command();
    let mut process = Process::start(command.args(["-D", "-e", "-f"]).arg(settings), &place.directory)?;
    process.wait_for_port(address)?;
    let access = Access::Sftp(SftpAccess {
        user: String::from_utf8_lossy(&login.stdout).trim().to_owned(),
        password: None,
        key: Some(user),
        host_keys: None,
        cipher: None,
        depth: 1,
        fsync,
    });
    // Downloads are the same in both variants.
    let operations = if fsync { &[Operation::Upload] } else { FILES };
    let door = Endpoint {
        // Another root for paths needs a chroot, which requires that root owns the directory and all its
        // parents.
        base: files.display().to_string(),
        ..Endpoint::new(Service::Sftp, &format!("sftp://{address}"), access, operations)?
    };
    Ok(RunningServer::new(process, vec![door], Some(files)))
}

fn key(place: &ServerEnvironment, name: &str) -> Result<PathBuf, String> {
    let path = place.directory.join(name);
    let status = Command::new("ssh-keygen")
        .args(["-q", "-t", "ed25519", "-N", "", "-f"])
        .arg(&path)
        .stdin(Stdio::null())
        .status();
    match status {
        Ok(status) if status.success() => Ok(path),
        Ok(status) => Err(format!("ssh-keygen failed with {status}")),
        Err(error) => Err(format!("ssh-keygen: {error}")),
    }
}
