//! Minimal server as the lower bound of the cost.
//!
//! It writes received bytes to files and sends files with `sendfile`.

use std::process::Command;

use loadtest::run_config::Directories;

use super::process::Process;
use super::{
    Endpoint, FILES, Install, PEER, Role, RunningServer, ServerEnvironment, ServerKind, Service, programs,
};

/// Returns the floor that calls `fdatasync` and `rename` and syncs the directory for each file.
pub(super) fn durable() -> ServerKind {
    ServerKind {
        name: "floor, durable",
        durable: true,
        divisor: 2,
        role: Role::Floor,
        speaks: &[Service::Http],
        install: Install::Ours,
        version: || programs::ours("floor").map(|_| env!("CARGO_PKG_VERSION").to_owned()),
        start,
        ..PEER
    }
}

fn start(place: &ServerEnvironment) -> Result<RunningServer, String> {
    let files = place.files()?;
    let program =
        programs::ours("floor").ok_or("not built; run cargo build --profile dist -p filegrid-bench")?;
    let mut command = Command::new(program);
    command
        .args(["--listen", "127.0.0.1:0", "--directory"])
        .arg(&files)
        .arg("--durable");
    let mut process = Process::start(&mut command, &place.directory)?;
    let address = process.wait_for_address()?;
    let access = place.http(Directories::Mkcol);
    let door = Endpoint::new(Service::Http, &format!("http://{address}"), access, FILES)?;
    Ok(RunningServer::new(process, vec![door], Some(files)))
}
