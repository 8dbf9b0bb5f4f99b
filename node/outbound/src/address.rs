//! Addresses that connections to servers of customers may reach.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

/// IPv4 networks that are no part of the public Internet (IANA registry of special-purpose addresses).
const SPECIAL_V4: [Ipv4Net; 16] = [
    v4([0, 0, 0, 0], 8),
    v4([10, 0, 0, 0], 8),
    v4([100, 64, 0, 0], 10),
    v4([127, 0, 0, 0], 8),
    // Not in the registry: Azure gives machines their settings and keys at this address.
    v4([168, 63, 129, 16], 32),
    v4([169, 254, 0, 0], 16),
    v4([172, 16, 0, 0], 12),
    v4([192, 0, 0, 0], 24),
    v4([192, 0, 2, 0], 24),
    v4([192, 88, 99, 0], 24),
    v4([192, 168, 0, 0], 16),
    v4([198, 18, 0, 0], 15),
    v4([198, 51, 100, 0], 24),
    v4([203, 0, 113, 0], 24),
    // Multicast, and reserved addresses with that for broadcast.
    v4([224, 0, 0, 0], 4),
    v4([240, 0, 0, 0], 4),
];
/// IPv6 addresses that are assigned to hosts. Others are private, local or translated to IPv4.
const GLOBAL_V6: Ipv6Net = v6([0x2000, 0, 0], 3);
/// Parts of [`GLOBAL_V6`] that are no part of the public Internet, or contain IPv4 addresses.
const SPECIAL_V6: [Ipv6Net; 4] = [
    // Protocols such as Teredo, and benchmarks.
    v6([0x2001, 0, 0], 23),
    v6([0x2001, 0x0db8, 0], 32),
    // 6to4.
    v6([0x2002, 0, 0], 16),
    v6([0x3fff, 0, 0], 20),
];

const fn v4([a, b, c, d]: [u8; 4], prefix_bits: u8) -> Ipv4Net {
    Ipv4Net::new_assert(Ipv4Addr::new(a, b, c, d), prefix_bits)
}

const fn v6([a, b, c]: [u16; 3], prefix_bits: u8) -> Ipv6Net {
    Ipv6Net::new_assert(Ipv6Addr::new(a, b, c, 0, 0, 0, 0, 0), prefix_bits)
}

/// Addresses for documentation, which no machine has.
const FOREIGN: (Ipv4Addr, Ipv6Addr) = (
    Ipv4Addr::new(192, 0, 2, 1),
    Ipv6Addr::new(0x2001, 0x0db8, 0, 0, 0, 0, 0, 1),
);

/// Networks that connections may reach although their addresses are private or special.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AllowedNetworks {
    networks: Vec<IpNet>,
    /// Setting that lists them, for the message of a refusal.
    pub(super) setting: &'static str,
}

impl AllowedNetworks {
    /// Parses a setting with networks such as `10.0.0.0/8`, and single addresses.
    ///
    /// # Errors
    ///
    /// Returns a message with the first text that is neither.
    pub fn parse(setting: &'static str, networks: &[String]) -> Result<Self, String> {
        let networks =
            filegrid_net::parse_networks(networks).map_err(|error| format!("{setting}: {error}"))?;
        Ok(Self { networks, setting })
    }

    /// Returns all networks, for servers that the operator chooses.
    #[must_use]
    pub fn all() -> Self {
        Self {
            networks: vec![Ipv4Net::default().into(), Ipv6Net::default().into()],
            ..Self::default()
        }
    }

    /// Returns true if connections to an address are allowed.
    #[must_use]
    pub fn allow(&self, address: IpAddr) -> bool {
        // An IPv4-mapped address (`::ffff:10.0.0.1`) reaches the IPv4 address.
        let address = address.to_canonical();
        let is_listed = self.networks.iter().any(|network| network.contains(&address));
        is_listed || (is_public(address) && !is_own(address))
    }
}

/// Returns true for an address of this machine, also a public one.
///
/// Connections to it pass no firewall in front of the machine, so they reach services that are closed to the Internet.
fn is_own(address: IpAddr) -> bool {
    let can_bind = |address: IpAddr| UdpSocket::bind((address, 0)).is_ok();
    let foreign = match address {
        IpAddr::V4(_) => FOREIGN.0.into(),
        IpAddr::V6(_) => FOREIGN.1.into(),
    };
    // With the kernel setting `ip_nonlocal_bind` every address can be bound, which then tells nothing.
    can_bind(address) && !can_bind(foreign)
}

fn is_public(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => !SPECIAL_V4.iter().any(|network| network.contains(&address)),
        IpAddr::V6(address) => {
            GLOBAL_V6.contains(&address) && !SPECIAL_V6.iter().any(|network| network.contains(&address))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allowed(networks: &[&str], address: &str) -> bool {
        let networks: Vec<_> = networks.iter().map(|network| (*network).to_owned()).collect();
        let networks = AllowedNetworks::parse("webhook_networks", &networks).unwrap();
        networks.allow(address.parse().unwrap())
    }

    #[test]
    fn special_addresses_are_refused() {
        for address in [
            "0.0.0.0",
            "0.1.2.3",
            "10.0.0.1",
            "100.64.0.1",
            "100.127.255.255",
            "127.0.0.1",
            "127.255.255.254",
            "168.63.129.16",
            "169.254.169.254",
            "172.16.0.1",
            "172.31.255.255",
            "192.0.0.8",
            "192.0.2.1",
            "192.88.99.1",
            "192.168.1.1",
            "198.18.0.1",
            "198.19.255.255",
            "198.51.100.1",
            "203.0.113.1",
            "224.0.0.1",
            "239.255.255.255",
            "240.0.0.1",
            "255.255.255.255",
            "::",
            "::1",
            "::127.0.0.1",
            "::ffff:127.0.0.1",
            "::ffff:10.0.0.1",
            "::ffff:0:127.0.0.1",
            "64:ff9b::7f00:1",
            "64:ff9b:1::a00:1",
            "100::1",
            "2001::1",
            "2001:db8::1",
            "2002:7f00:1::1",
            "3fff::1",
            "5f00::1",
            "fc00::1",
            "fd12:3456::1",
            "fe80::1",
            "fec0::1",
            "ff02::1",
        ] {
            assert!(!allowed(&[], address), "{address}");
        }
    }

    #[test]
    fn public_addresses_are_allowed() {
        for address in [
            "1.1.1.1",
            "9.255.255.255",
            "11.0.0.1",
            "100.63.255.255",
            "100.128.0.1",
            "168.63.129.17",
            "172.15.255.255",
            "172.32.0.1",
            "198.20.0.1",
            "223.255.255.255",
            "::ffff:1.1.1.1",
            "2001:200::1",
            "2606:4700::1111",
            "2a00:1450:4001::1",
        ] {
            assert!(allowed(&[], address), "{address}");
        }
    }

    #[test]
    fn addresses_of_this_machine_are_recognized() {
        for address in ["127.0.0.1", "127.0.0.2"] {
            assert!(is_own(address.parse().unwrap()), "{address}");
        }
        for address in ["1.1.1.1", "2606:4700::1111"] {
            assert!(!is_own(address.parse().unwrap()), "{address}");
        }
    }

    #[test]
    fn the_operator_allows_networks() {
        let networks = ["127.0.0.0/8", "10.1.0.0/16", "::1", "fd00::/8"];
        for address in ["127.0.0.1", "::ffff:127.0.0.1", "10.1.2.3", "::1", "fd00::1"] {
            assert!(allowed(&networks, address), "{address}");
        }
        for address in [
            "0.0.0.0",
            "10.2.0.1",
            "::",
            "::127.0.0.1",
            "64:ff9b::7f00:1",
            "fc00::1",
        ] {
            assert!(!allowed(&networks, address), "{address}");
        }
        assert!(AllowedNetworks::parse("webhook_networks", &["localhost".to_owned()]).is_err());
        for address in ["0.0.0.0", "127.0.0.1", "10.0.0.1", "::1", "8.8.8.8"] {
            assert!(
                AllowedNetworks::all().allow(address.parse().unwrap()),
                "{address}"
            );
        }
    }
}
