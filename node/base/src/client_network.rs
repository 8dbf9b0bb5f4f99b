//! Networks of clients, by which connections and failed logins are counted.

use std::net::{IpAddr, Ipv6Addr};

/// Returns the part of an address that a client cannot choose.
///
/// This is an IPv4 address, or the first half of an IPv6 address.
#[must_use]
pub fn network(address: IpAddr) -> IpAddr {
    // A dual-stack listener reports IPv4 clients as IPv6 addresses; they must count as the same network.
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}
