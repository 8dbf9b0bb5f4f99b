//! filegrid cluster of `tools/example/run`: three members and two or three nodes with TLS.
//!
//! The first node is the home of all files.

use std::net::{Ipv4Addr, TcpListener};
use std::process::Command;

use super::filegrid::{add_account, doors, keys};
use super::login::USER;
use super::process::Process;
use super::{
    Install, PEER, Role, RunningServer, ServerEnvironment, ServerKind, Service, programs, seaweedfs,
};
use crate::http::{Request, authorization, send_request};

/// Number of ports that the example uses, beginning with `PORT`.
const PORTS: u16 = 39;
/// Names of the set-ups whose ratios `compare` prints.
pub(crate) const DIRECT: &str = "the node that has the files";
pub(crate) const RELAYED: &str = "another node";
pub(crate) const ONE_COPY: &str = "filegrid, one copy";
pub(crate) const TWO_COPIES: &str = "filegrid, two copies";
const SCRIPT: &str = "tools/example/run";

/// Returns the cluster with connections to the home node, and with connections to the other node.
pub(crate) fn relayed() -> Vec<ServerKind> {
    vec![
        kind(DIRECT, Role::Peer, |place| start(place, 1, 1)),
        kind(RELAYED, Role::Ours, |place| start(place, 2, 1)),
    ]
}

/// Returns the cluster with one, two and three copies of each file, and SeaweedFS with as many.
pub(crate) fn replicated() -> Vec<ServerKind> {
    let ours = [
        kind(ONE_COPY, Role::Variant, |place| start_busy(place, 1)),
        kind(TWO_COPIES, Role::Ours, |place| start_busy(place, 2)),
        kind("filegrid, three copies", Role::Variant, |place| {
            start_busy(place, 3)
        }),
    ];
    ours.into_iter().chain(seaweedfs::replicated()).collect()
}

/// Returns the cluster with two copies that runs the programs of `--baseline`.
pub(crate) fn baseline() -> ServerKind {
    kind("filegrid, baseline, two copies", Role::Variant, |place| {
        start_busy(&place.for_baseline(), 2)
    })
}

fn kind(
    name: &'static str,
    role: Role,
    start: fn(&ServerEnvironment) -> Result<RunningServer, String>,
) -> ServerKind {
    use Service::{Ftp, Ftps, Http, Https, Sftp};
    ServerKind {
        name,
        role,
        speaks: &[Http, Https, Ftp, Ftps, Sftp],
        durable: true,
        install: Install::Ours,
        version: || {
            let all = ["filegrid", "filegrid-meta", "filegridctl"].map(programs::ours);
            let are_there = all.iter().all(Option::is_some);
            are_there.then(|| env!("CARGO_PKG_VERSION").to_owned())
        },
        start,
        ..PEER
    }
}

/// Starts a cluster whose heartbeats use more CPU than an idle server may.
fn start_busy(place: &ServerEnvironment, replicas: u8) -> Result<RunningServer, String> {
    let mut server = start(place, 1, replicas)?;
    server.idle_cores = super::CLUSTER_IDLE_CORES;
    Ok(server)
}

/// Starts the cluster. Clients connect to the node `number`.
fn start(place: &ServerEnvironment, number: u16, replicas: u8) -> Result<RunningServer, String> {
    let program = place.filegrid()?;
    let first = free_ports()?;
    let mut command = Command::new(SCRIPT);
    command
        .arg(place.directory.join("cluster"))
        .env("PORT", first.to_string())
        .env("REPLICAS", replicas.to_string())
        // The scrub would run during the turns of other clusters.
        .env("FILEGRID_SCRUB_MIB_S", "0")
        .env("FILEGRID_BIN", program.parent().unwrap_or(&program));
    let mut process = Process::start(&mut command, &place.directory)?;
    // The example prints the keys of the first node's association first.
    let keys = keys(&mut process, "  ")?;
    let of_node = |number: u16| {
        let port = move |name: &str| {
            let listeners = ["http", "https", "admin", "metrics", "ftp", "ftps", "sftp"];
            let at = listeners.iter().position(|listener| *listener == name);
            let at = at.and_then(|at| u16::try_from(at).ok());
            at.map(|at| first + 10 * number + 1 + at)
                .ok_or(format!("no port for {name}"))
        };
        doors(keys.clone(), &place.trust, &port)
    };
    add_account(of_node(1)?.first())?;
    let doors = of_node(number)?;
    let http = doors.first().ok_or("no endpoint for HTTP")?;
    process.wait_for("account", || {
        let mut listed = Vec::new();
        let request = Request {
            method: "GET",
            route: "/ftpaccounts",
            fields: &authorization(http).ok()?,
            body: b"",
        };
        send_request(http, &request, &mut |piece| listed.extend_from_slice(piece)).ok()?;
        String::from_utf8_lossy(&listed).contains(USER).then_some(())
    })?;
    process.wait_for_port(([127, 0, 0, 1], first + 10 * number + 1).into())?;
    Ok(RunningServer::new(process, doors, None))
}

/// Returns a port that is followed by enough free ones.
fn free_ports() -> Result<u16, String> {
    let is_free = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    // These are below the ports that the kernel gives to outgoing connections.
    let mut firsts = (10_000..19_000).step_by(PORTS.into());
    let first = firsts.find(|first| (*first..first + PORTS).all(is_free));
    first.ok_or_else(|| "no free ports".to_owned())
}
