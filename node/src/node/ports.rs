//! Ports of the listeners: their choice, and `DATA/ports.json`.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;

use filegrid_api::{PublicHostKey, ServicePorts};
use filegrid_base::uring;
use filegrid_common::atomic_file::replace;
use filegrid_sftp::HostKeys;

use crate::config::{Addresses, Config};
use crate::limits::{PORT_RELEASE_POLL_MS, PORT_RELEASE_TIMEOUT_MS};

/// Waits until nothing listens on an address.
///
/// The kernel closes the rings of a process after its end, and with them the sockets that they poll. So the ports of a
/// node are still taken when its service manager starts the next one.
#[allow(clippy::disallowed_methods, reason = "no shard runs yet")]
fn wait_until_free(address: SocketAddr) -> io::Result<()> {
    for _ in 0..PORT_RELEASE_TIMEOUT_MS / PORT_RELEASE_POLL_MS {
        match uring::check_free(address) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                std::thread::sleep(Duration::from_millis(PORT_RELEASE_POLL_MS));
            }
            result => return result,
        }
    }
    uring::check_free(address)
}

/// Checks that no other program listens on the addresses.
pub(crate) fn check(mut addresses: Addresses) -> Result<(), String> {
    let all = addresses.each().map(|(_, address)| *address);
    for address in all.into_iter().flatten() {
        wait_until_free(address).map_err(|error| cannot_listen(address, &error))?;
        if address.port() != 0 && all.iter().filter(|other| **other == Some(address)).count() > 1 {
            return Err(format!(
                "cannot listen on {address}: two services have this address; change one of them"
            ));
        }
    }
    Ok(())
}

/// Addresses with their ports, and the sockets of each shard.
type Sockets = (Addresses, Vec<Addresses<OwnedFd>>);

/// Returns the public ports of the open sockets, and the host keys that clients see.
pub(super) fn describe(addresses: Addresses, keys: Option<&HostKeys>, config: &Config) -> ServicePorts {
    let (public, old_clients) = (config.public_ports, config.sftp.old_clients);
    let port = |address: Option<SocketAddr>| address.map(|address| address.port());
    let keys = keys.into_iter().flat_map(|keys| keys.public_keys(old_clients));
    let keys = keys.map(|(fingerprint, public_key)| PublicHostKey {
        fingerprint,
        public_key,
    });
    // Another machine may send a password only with TLS. On this one, a self-signed certificate would cause a warning.
    let plain = addresses
        .http
        .filter(|http| http.ip().is_loopback() || addresses.https.is_none());
    ServicePorts {
        own_url: (plain.map(|http| own_url("http", http)))
            .or_else(|| Some(own_url("https", addresses.https?))),
        console_url: addresses.admin.map(|admin| own_url("http", admin)),
        http: Some("https")
            .zip(port(addresses.https))
            .or(Some("http").zip(port(addresses.http))),
        sftp_port: port(addresses.sftp).map(|own| public.sftp.unwrap_or(own)),
        ftp_port: port(addresses.ftp).map(|own| public.ftp.unwrap_or(own)),
        ftps_port: port(addresses.ftps).map(|own| public.ftps.unwrap_or(own)),
        host_keys: keys.collect(),
    }
}

/// Returns the URL at which a person on this machine reaches a listener.
pub(crate) fn own_url(scheme: &str, bound: SocketAddr) -> String {
    match bound.ip().is_unspecified() {
        true => format!("{scheme}://localhost:{}", bound.port()),
        false => format!("{scheme}://{bound}"),
    }
}

/// Returns the address at which this machine reaches one of its own listeners.
pub(super) fn own_address(mut bound: SocketAddr) -> SocketAddr {
    match bound.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => bound.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(ip) if ip.is_unspecified() => bound.set_ip(Ipv6Addr::LOCALHOST.into()),
        IpAddr::V4(_) | IpAddr::V6(_) => {}
    }
    bound
}

/// Listens on all addresses. Returns them with their ports, and the sockets of each shard.
///
/// Only the first shard gets one for SFTP. Each socket must be served: closing it resets the connections in its queue.
pub(super) fn listen(mut addresses: Addresses, shards: u8) -> Result<Sockets, String> {
    let mut sockets: Vec<Addresses<OwnedFd>> = (0..shards).map(|_| Addresses::default()).collect();
    for (shard, own) in sockets.iter_mut().enumerate() {
        for ((name, address), (_, socket)) in addresses.each().into_iter().zip(own.each()) {
            let Some(address) = address else { continue };
            let wanted = *address;
            let failed = |error| cannot_listen(wanted, &error);
            if shard == 0 {
                let (bound, first) = uring::listen_first(wanted).map_err(failed)?;
                (*address, *socket) = (bound, Some(first));
            } else if name != "sftp" {
                *socket = Some(uring::listen_beside(wanted).map_err(failed)?);
            }
        }
    }
    Ok((addresses, sockets))
}

fn cannot_listen(address: SocketAddr, error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            format!("cannot listen on {address}: another program does; stop it, or configure another address")
        }
        _ => format!("cannot listen on {address}: {error}"),
    }
}

/// Writes the ports of the listeners to `DATA/ports.json`.
pub(super) fn write(data: &Path, mut addresses: Addresses) -> Result<(), String> {
    let mut ports = serde_json::Map::new();
    for (name, address) in addresses.each() {
        if let Some(address) = address {
            ports.insert(name.to_owned(), address.port().into());
        }
    }
    let (path, ports) = (data.join("ports.json"), serde_json::Value::Object(ports));
    replace(&path, ports.to_string().as_bytes())
        .map_err(|error| format!("cannot write {}: {error}", path.display()))
}
