//! HAProxy with the configuration of the manual.

use std::fs::File;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use filegrid_harness::Patience;
use filegrid_harness::process::{Running, spawn};

use crate::netns::net::{HUB, Net};

/// Address at which clients reach the balancer.
pub(super) const PUBLIC_ADDRESS: &str = "192.0.2.10";
/// First three numbers of the nodes' addresses in the configuration.
pub(super) const FIRST_NETWORK: &str = "10.0.0";

const CONFIGURATION: &str = include_str!("../../../packaging/haproxy.cfg");
/// Takes the place of Debian's `global` section, which needs a user and a syslog socket.
const GLOBAL: &str = "global\n    log stdout format iso local0\n";

/// Returns the `ftp_passive_ports` that the configuration forwards to a host.
pub(super) fn passive_ports(host: u8) -> &'static str {
    let heading = format!("listen filegrid-data-node{host}\n    bind {PUBLIC_ADDRESS}:");
    let (_, rest) = CONFIGURATION.split_once(&heading).unwrap();
    rest.lines().next().unwrap()
}

/// Starts HAProxy on the bridge, for nodes in a network. Its files are in a directory.
pub(super) fn start(net: &Net, network: &str, directory: &Path) -> Running {
    let (own, public) = (format!("{network}.{HUB}/24"), format!("{PUBLIC_ADDRESS}/24"));
    net.set_addresses(HUB, &[&own, &public]);
    let (path, log_path) = (directory.join("haproxy.cfg"), directory.join("haproxy.log"));
    let text = GLOBAL.to_owned() + &CONFIGURATION.replace(FIRST_NETWORK, network);
    std::fs::write(&path, text).unwrap();
    let log = File::options().create(true).append(true).open(&log_path).unwrap();
    let mut command = Command::new("haproxy");
    // In the foreground, and with warnings about the configuration as errors.
    command.args(["-db", "-dW", "-f"]).arg(path);
    command.stdout(log.try_clone().unwrap()).stderr(log);
    net.at(HUB, || {
        let running = Running(spawn(&mut command));
        Patience::USUAL.poll(|| {
            TcpStream::connect((PUBLIC_ADDRESS, 443))
                .map_err(|error| format!("{error}\n{}", std::fs::read_to_string(&log_path).unwrap()))
        });
        running
    })
}

/// Waits until HAProxy has found that only the first machine runs.
///
/// Before its first check a node counts as ready.
pub(super) fn wait_for_checks(directory: &Path) {
    Patience::USUAL.poll(|| {
        let log = std::fs::read_to_string(directory.join("haproxy.log")).unwrap();
        let is_down = |host| log.contains(&format!("Server filegrid/node{host} is DOWN"));
        (2..=4).all(is_down).then_some(()).ok_or(log)
    });
}
