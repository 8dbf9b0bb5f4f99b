//! rclone, which serves a directory over SFTP.

use super::login::{self, PASSWORD, USER};
use super::process::{Process, free_address};
use super::programs::Program;
use super::{Endpoint, FILES, Install, PEER, RunningServer, ServerEnvironment, ServerKind, Service};

pub(super) fn sftp() -> ServerKind {
    ServerKind {
        name: "rclone sftp",
        speaks: &[Service::Sftp],
        install: Install::Unpack(&["rclone"]),
        version: || Program::find("rclone")?.version(&["version"]),
        start,
        ..PEER
    }
}

fn start(place: &ServerEnvironment) -> Result<RunningServer, String> {
    let files = place.files()?;
    let address = free_address()?;
    let mut command = Program::need("rclone")?.command();
    command
        .args(["serve", "sftp", "--user", USER, "--pass", PASSWORD])
        .args(["--addr", &address.to_string()])
        .arg(&files)
        // Directory of its host key.
        .env("XDG_CACHE_HOME", &place.directory)
        .env("HOME", &place.directory);
    let mut process = Process::start(&mut command, &place.directory)?;
    process.wait_for_port(address)?;
    let door = Endpoint::new(Service::Sftp, &format!("sftp://{address}"), login::sftp(), FILES)?;
    Ok(RunningServer::new(process, vec![door], Some(files)))
}
