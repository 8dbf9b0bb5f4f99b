//! MinIO with one drive.
//!
//! It flushes each file and renames it before the reply, but does not flush the directory.

use super::process::{Process, free_address};
use super::programs::{conda_command, conda_version};
use super::{Install, PEER, RunningServer, ServerEnvironment, ServerKind, Service, s3};

const PACKAGE: &str = "minio-server";

pub(super) fn kind() -> ServerKind {
    ServerKind {
        name: "MinIO",
        speaks: &[Service::Http],
        flushes_content_only: true,
        divisor: 12,
        install: Install::Conda(PACKAGE),
        version: || conda_version(PACKAGE),
        start,
        ..PEER
    }
}

fn start(place: &ServerEnvironment) -> Result<RunningServer, String> {
    let address = free_address()?;
    let mut command = conda_command(PACKAGE, "minio");
    command
        .args(["server", "--address", &address.to_string()])
        .arg(place.files()?)
        .env("MINIO_ROOT_USER", s3::KEY_ID)
        .env("MINIO_ROOT_PASSWORD", s3::SECRET)
        .envs(["MINIO_UPDATE", "MINIO_CALLHOME_ENABLE", "MINIO_BROWSER"].map(|name| (name, "off")))
        // Directory of its certificates.
        .env("HOME", &place.directory);
    let mut process = Process::start(&mut command, &place.directory)?;
    process.wait_for_port(address)?;
    let door = s3::create_bucket(&mut process, address)?;
    Ok(RunningServer::new(process, vec![door], None))
}
