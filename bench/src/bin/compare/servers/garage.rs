//! Garage as a single node that flushes blocks and metadata. It has no update check.
//!
//! Compression is off, because the content cannot be compressed.

use std::path::Path;

use super::process::{Process, configuration, free_address};
use super::programs::{conda_command, conda_version};
use super::s3::{self, KEY_ID, REGION, SECRET};
use super::{Install, PEER, RunningServer, ServerEnvironment, ServerKind, Service};

const PACKAGE: &str = "garage";

pub(super) fn kind() -> ServerKind {
    ServerKind {
        name: "Garage",
        speaks: &[Service::Http],
        durable: true,
        deletes_directories: false,
        divisor: 10,
        install: Install::Conda(PACKAGE),
        version: || conda_version(PACKAGE),
        start,
        ..PEER
    }
}

fn start(place: &ServerEnvironment) -> Result<RunningServer, String> {
    let (address, rpc) = (free_address()?, free_address()?);
    let directory = place.directory.display();
    let settings = format!(
        "metadata_dir = '{directory}/metadata'\ndata_dir = '{directory}/data'\ndb_engine = 'lmdb'\n\
         metadata_fsync = true\ndata_fsync = true\nreplication_factor = 1\ncompression_level = 'none'\n\
         rpc_bind_addr = '{rpc}'\nrpc_public_addr = '{rpc}'\nrpc_secret = '{SECRET}'\n\
         [s3_api]\ns3_region = '{REGION}'\napi_bind_addr = '{address}'\n"
    );
    let settings = configuration(&place.directory, "garage.toml", &settings)?;
    let mut command = conda_command(PACKAGE, "garage");
    let mut process = Process::start(command.arg("-c").arg(&settings).arg("server"), &place.directory)?;
    process.wait_for_port(address)?;
    process.wait_for_port(rpc)?;
    let node = administer(&settings, &["node", "id", "--quiet"])?;
    let id = node.split('@').next().unwrap_or_default();
    administer(
        &settings,
        &["layout", "assign", "--zone", "one", "--capacity", "1T", id],
    )?;
    administer(&settings, &["layout", "apply", "--version", "1"])?;
    administer(&settings, &["key", "import", "--yes", KEY_ID, SECRET])?;
    administer(&settings, &["key", "allow", "--create-bucket", KEY_ID])?;
    let door = s3::create_bucket(&mut process, address)?;
    Ok(RunningServer::new(process, vec![door], None))
}

/// Runs a command of Garage's command line and returns its output.
fn administer(settings: &Path, arguments: &[&str]) -> Result<String, String> {
    let mut command = conda_command(PACKAGE, "garage");
    let output = command.arg("-c").arg(settings).args(arguments).output();
    let output = output.map_err(|error| format!("cannot run garage: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let why = String::from_utf8_lossy(&output.stderr);
    Err(format!("garage {} failed: {}", arguments.join(" "), why.trim()))
}
