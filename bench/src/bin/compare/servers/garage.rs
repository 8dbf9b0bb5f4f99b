//! Garage with one node for each copy. It flushes blocks and metadata. It has no update check.
//!
//! Compression is off, because the content cannot be compressed. Of three copies Garage waits for two.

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
        start: start::<1>,
        ..PEER
    }
}

/// Returns the server with one, two and three copies of each file.
pub(super) fn replicated() -> [ServerKind; 3] {
    let with = |name, start| ServerKind {
        name,
        start,
        ..kind()
    };
    [
        with("Garage, one copy", start::<1> as fn(&_) -> _),
        with("Garage, two copies", start::<2>),
        with("Garage, three copies", start::<3>),
    ]
}

fn start<const COPIES: usize>(place: &ServerEnvironment) -> Result<RunningServer, String> {
    let (mut nodes, mut commands) = (Vec::new(), Vec::new());
    for number in 0..COPIES {
        let (address, rpc) = (free_address()?, free_address()?);
        let home = place.below(&number.to_string())?.directory;
        let directory = home.display();
        let settings = format!(
            "metadata_dir = '{directory}/metadata'\ndata_dir = '{directory}/data'\ndb_engine = 'lmdb'\n\
             metadata_fsync = true\ndata_fsync = true\nreplication_factor = {COPIES}\ncompression_level = 'none'\n\
             rpc_bind_addr = '{rpc}'\nrpc_public_addr = '{rpc}'\nrpc_secret = '{SECRET}'\n\
             [s3_api]\ns3_region = '{REGION}'\napi_bind_addr = '{address}'\n"
        );
        let settings = configuration(&home, "garage.toml", &settings)?;
        let mut command = conda_command(PACKAGE, "garage");
        command.arg("-c").arg(&settings).arg("server");
        commands.push(command);
        nodes.push((settings, address, rpc));
    }
    let mut process = Process::start_all(&mut commands, &place.directory)?;
    let (settings, address, _) = nodes.first().cloned().ok_or("no node")?;
    for (own, address, rpc) in &nodes {
        process.wait_for_port(*address)?;
        process.wait_for_port(*rpc)?;
        let node = administer(own, &["node", "id", "--quiet"])?;
        if *own != settings {
            administer(&settings, &["node", "connect", node.trim()])?;
        }
        let id = node.split('@').next().unwrap_or_default();
        administer(
            &settings,
            &["layout", "assign", "--zone", id, "--capacity", "1T", id],
        )?;
    }
    administer(&settings, &["layout", "apply", "--version", "1"])?;
    // The other nodes must have the layout first.
    process.wait_for("key", || {
        administer(&settings, &["key", "import", "--yes", KEY_ID, SECRET]).ok()
    })?;
    administer(&settings, &["key", "allow", "--create-bucket", KEY_ID])?;
    let door = s3::create_bucket(&mut process, address)?;
    let mut server = RunningServer::new(process, vec![door], None);
    // Several nodes are never idle.
    server.idle_cores = if COPIES > 1 {
        super::CLUSTER_IDLE_CORES
    } else {
        0.0
    };
    Ok(server)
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
