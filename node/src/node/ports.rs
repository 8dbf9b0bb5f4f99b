//! Ports of the listeners: their choice, and `DATA/ports.json`.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::path::Path;

use filegrid_base::uring;
use filegrid_common::atomic_file::replace;

use crate::config::Addresses;

/// Checks that no other program listens on the addresses.
pub(super) fn check(mut addresses: Addresses) -> Result<(), String> {
    let all = addresses.each().map(|(_, address)| *address);
    for address in all.into_iter().flatten() {
        uring::check_free(address).map_err(|error| cannot_listen(address, &error))?;
        if address.port() != 0 && all.iter().filter(|other| **other == Some(address)).count() > 1 {
            return Err(format!(
                "cannot listen on {address}: two services have this address; change one of them"
            ));
        }
    }
    Ok(())
}

/// Listens on all addresses. Returns them with their ports, and the sockets of each shard.
///
/// Only the first shard gets one for SFTP. Each socket must be served: closing it resets the connections in its queue.
pub(super) fn listen(
    mut addresses: Addresses,
    shards: u8,
) -> Result<(Addresses, Vec<Addresses<OwnedFd>>), String> {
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
