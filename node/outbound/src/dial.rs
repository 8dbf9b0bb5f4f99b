//! Overlapping connection attempts at the addresses of one host (Happy Eyeballs, RFC 8305).

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::limits::{OUTBOUND_ADDRESSES_MAX_COUNT, OUTBOUND_ATTEMPT_DELAY};

/// Returns the connection to the address that responds first. Each address gets the time `patience`.
pub(super) async fn dial(addresses: &[SocketAddr], patience: Duration) -> io::Result<TcpStream> {
    let mut waiting = alternate_families(addresses).into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut failure = io::Error::from(ErrorKind::HostUnreachable);
    loop {
        attempts.extend(
            waiting
                .next()
                .map(|address| timeout(patience, TcpStream::connect(address))),
        );
        let Ok(finished) = timeout(OUTBOUND_ATTEMPT_DELAY, attempts.next()).await else {
            continue;
        };
        match finished.map(|attempt| attempt?) {
            Some(Ok(stream)) => {
                // Requests are written as a whole, so Nagle's algorithm would only delay them.
                stream.set_nodelay(true)?;
                return Ok(stream);
            }
            // A refusal comes from the host, and so says more than the failure of a dead address.
            Some(Err(_)) if failure.kind() == ErrorKind::ConnectionRefused => {}
            Some(Err(error)) => failure = error,
            None => return Err(failure),
        }
    }
}

/// Returns the addresses to try: IPv6 and IPv4 in turn, each in the order of the resolver.
fn alternate_families(addresses: &[SocketAddr]) -> Vec<SocketAddr> {
    let prefers_ipv6 = addresses.first().is_some_and(SocketAddr::is_ipv6);
    let (preferred, others): (Vec<SocketAddr>, Vec<_>) = addresses
        .iter()
        .partition(|address| address.is_ipv6() == prefers_ipv6);
    let pairs = (0..addresses.len()).flat_map(|index| [preferred.get(index), others.get(index)]);
    pairs
        .flatten()
        .copied()
        .take(OUTBOUND_ADDRESSES_MAX_COUNT)
        .collect()
}
