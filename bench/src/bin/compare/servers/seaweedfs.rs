//! SeaweedFS with a master, a volume server for each copy, and a filer.
//!
//! Clients use the HTTP API of the filer, because the S3 gateway ignores the setting `fsync`. The volume server
//! flushes the content before the reply, but the filer does not flush its database of names.

use std::process::Stdio;

use loadtest::run_config::Directories;

use super::process::{Process, free_address};
use super::programs::{conda_command, conda_version};
use super::{Endpoint, FILES, Install, PEER, RunningServer, ServerEnvironment, ServerKind, Service, account};
use crate::http::{Request, send_request};

const PACKAGE: &str = "seaweedfs";
/// Directory of the files on the filer.
const BASE: &str = "/bench";

pub(super) fn kind() -> ServerKind {
    ServerKind {
        name: "SeaweedFS",
        speaks: &[Service::Http],
        flushes_content_only: true,
        divisor: 12,
        install: Install::Conda(PACKAGE),
        version: || conda_version(PACKAGE),
        start: start::<1>,
        ..PEER
    }
}

/// Returns the server with one, two and three copies of each file's content. The names exist once.
pub(super) fn replicated() -> [ServerKind; 3] {
    let with = |name, start| ServerKind {
        name,
        start,
        ..kind()
    };
    [
        with("SeaweedFS, one copy", start::<1> as fn(&_) -> _),
        with("SeaweedFS, two copies", start::<2>),
        with("SeaweedFS, three copies", start::<3>),
    ]
}

fn start<const COPIES: usize>(place: &ServerEnvironment) -> Result<RunningServer, String> {
    let (master, master_grpc, filer) = (free_address()?, free_address()?, free_address()?);
    let mut ports = vec![
        ("master.port", master),
        ("master.port.grpc", master_grpc),
        ("filer.port", filer),
        ("filer.port.grpc", free_address()?),
        ("volume.port", free_address()?),
        ("volume.port.grpc", free_address()?),
    ];
    let mut command = conda_command(PACKAGE, "weed");
    command
        .args([
            "-logtostderr",
            "server",
            "-filer",
            "-ip=127.0.0.1",
            "-master.peers=none",
        ])
        .args([
            "-master.telemetry=false",
            "-volume.max=100",
            "-volume.preStopSeconds=0",
        ])
        .args(
            ports
                .iter()
                .map(|(name, address)| format!("-{name}={}", address.port())),
        )
        .arg("-dir")
        .arg(place.files()?);
    let (mut commands, master) = (vec![command], format!("-master={master}.{}", master_grpc.port()));
    for number in 1..COPIES {
        let (http, grpc, mut command) = (free_address()?, free_address()?, conda_command(PACKAGE, "weed"));
        command
            .args([
                "-logtostderr",
                "volume",
                "-ip=127.0.0.1",
                "-max=100",
                "-preStopSeconds=0",
                &master,
            ])
            .args([
                format!("-port={}", http.port()),
                format!("-port.grpc={}", grpc.port()),
            ])
            .arg("-dir")
            .arg(place.below(&number.to_string())?.directory);
        commands.push(command);
        ports.extend([("volume.port", http), ("volume.port.grpc", grpc)]);
    }
    let mut process = Process::start_all(&mut commands, &place.directory)?;
    // Each service has a Unix socket, and most of their paths cannot be configured.
    process.leftovers.extend(ports.iter().map(|(name, address)| {
        let service = name.replace(".port", "").replace('.', "-");
        format!("/tmp/seaweedfs-{service}-{}.sock", address.port()).into()
    }));
    process.wait_for_port(filer)?;
    let mut shell = conda_command(PACKAGE, "weed");
    shell
        .args(["shell", &master])
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    account::run(
        &mut shell,
        &format!(
            "fs.configure -locationPrefix={BASE}/ -fsync -replication=00{} -apply\n",
            COPIES - 1
        ),
    )?;
    let access = place.http(Directories::Implied);
    let door = Endpoint {
        base: BASE.to_owned(),
        ..Endpoint::new(Service::Http, &format!("http://{filer}"), access, FILES)?
    };
    prepare(&mut process, &door)?;
    let mut server = RunningServer::new(process, vec![door], None);
    // Several nodes are never idle.
    server.idle_cores = if COPIES > 1 {
        super::CLUSTER_IDLE_CORES
    } else {
        0.0
    };
    Ok(server)
}

/// Creates the volumes, and checks that the filer has the rule for them.
fn prepare(process: &mut Process, door: &Endpoint) -> Result<(), String> {
    let mut create = |route: &str, body: &[u8]| {
        let request = Request {
            method: "PUT",
            route,
            fields: "",
            body,
        };
        process.wait_for("upload", || {
            let head = send_request(door, &request, &mut |_| {}).ok()?;
            (head.status == 201).then_some(())
        })
    };
    // The first uploads create the volumes, which can take seconds that no round may include.
    for number in 0..2 {
        create(&format!("{BASE}/first-{number}"), &[0; 4096])?;
    }
    // The shell reports success also if its command has failed.
    let mut rules = Vec::new();
    let request = Request {
        method: "GET",
        route: "/etc/seaweedfs/filer.conf",
        fields: "",
        body: &[],
    };
    send_request(door, &request, &mut |piece| rules.extend_from_slice(piece))?;
    if !String::from_utf8_lossy(&rules).contains(BASE) {
        return Err("cannot enable fsync: the filer has not stored the rule".to_owned());
    }
    Ok(())
}
