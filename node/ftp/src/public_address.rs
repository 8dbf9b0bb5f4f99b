//! Addresses in PASV replies: the node's own, or a public one for clients that connect through NAT.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use filegrid_common::threads;
use ipnet::IpNet;

/// Interval between two look-ups of the host names.
const LOOK_UP_INTERVAL: Duration = Duration::from_secs(60);

/// Address that PASV replies contain for clients of one network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    network: IpNet,
    target: Target,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Target {
    /// Local address of the control connection.
    Own,
    Address(Ipv4Addr),
    Name(String),
}

impl Rule {
    /// Parses `NETWORK/BITS=ADDRESS`, where the address may be a host name or `own`.
    ///
    /// # Errors
    ///
    /// Describes the syntax if `text` does not match it.
    pub fn parse(text: &str) -> Result<Self, String> {
        let wrong = || {
            format!("{text:?} is not a rule; expected NETWORK/BITS=ADDRESS, for example 10.0.0.0/8=192.0.2.1")
        };
        let (network, target) = text.split_once('=').ok_or_else(wrong)?;
        let (network, bits) = network.trim().split_once('/').ok_or_else(wrong)?;
        let network: IpAddr = network.parse().map_err(|_| wrong())?;
        let network = IpNet::new(network, bits.parse().map_err(|_| wrong())?).map_err(|_| wrong())?;
        let target = match target.trim() {
            "" => return Err(wrong()),
            "own" => Target::Own,
            other => other
                .parse()
                .map_or_else(|_| Target::Name(other.to_owned()), Target::Address),
        };
        Ok(Self { network, target })
    }
}

/// Rules for PASV replies, with the current addresses of their host names.
#[derive(Debug)]
pub struct PublicAddresses {
    rules: Vec<Rule>,
    known: ArcSwap<HashMap<String, Ipv4Addr>>,
}

impl PublicAddresses {
    /// Applies the rules. If they contain host names, a thread looks these up regularly.
    ///
    /// # Errors
    ///
    /// If the thread cannot be started.
    pub fn start(rules: Vec<Rule>) -> std::io::Result<Arc<Self>> {
        let addresses = Arc::new(Self {
            rules,
            known: ArcSwap::default(),
        });
        if addresses.names().next().is_some() {
            threads::spawn_periodic("public-names", &addresses, LOOK_UP_INTERVAL, Self::look_up)?;
        }
        Ok(addresses)
    }

    /// Returns the address for a client; `None` for the local address of its control connection.
    #[must_use]
    pub(crate) fn address_for(&self, client: IpAddr) -> Option<Ipv4Addr> {
        let rule = self.rules.iter().find(|rule| rule.network.contains(&client))?;
        match &rule.target {
            Target::Own => None,
            Target::Address(address) => Some(*address),
            Target::Name(name) => self.known.load().get(name).copied(),
        }
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        self.rules.iter().filter_map(|rule| match &rule.target {
            Target::Name(name) => Some(name.as_str()),
            _ => None,
        })
    }

    /// Looks all host names up. If a look-up fails, the name keeps its last address.
    fn look_up(&self) {
        let mut known = HashMap::clone(&self.known.load());
        for name in self.names() {
            let found = (name, 0).to_socket_addrs().ok().and_then(|mut found| {
                found.find_map(|address| match address {
                    SocketAddr::V4(address) => Some(*address.ip()),
                    SocketAddr::V6(_) => None,
                })
            });
            match found {
                Some(address) => drop(known.insert(name.to_owned(), address)),
                None => tracing::warn!(name, "cannot look up a host name of ftp_public_addresses"),
            }
        }
        self.known.store(Arc::new(known));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_rule_that_covers_a_client_counts() {
        let rules =
            ["10.0.0.0/8=own", "::/0=own", "0.0.0.0/0=192.0.2.1"].map(|text| Rule::parse(text).unwrap());
        let addresses = PublicAddresses::start(rules.to_vec()).unwrap();
        assert_eq!(addresses.address_for("10.9.9.9".parse().unwrap()), None);
        assert_eq!(
            addresses.address_for("11.0.0.1".parse().unwrap()),
            Some("192.0.2.1".parse().unwrap())
        );
        assert_eq!(addresses.address_for("::1".parse().unwrap()), None);
        for bad in [
            "",
            "10.0.0.0=1.2.3.4",
            "10.0.0.0/33=1.2.3.4",
            "x/8=1.2.3.4",
            "10.0.0.0/8=",
        ] {
            assert!(Rule::parse(bad).is_err(), "{bad}");
        }
        let named = Rule::parse("0.0.0.0/0=localhost").unwrap();
        let addresses = PublicAddresses {
            rules: vec![named],
            known: ArcSwap::default(),
        };
        addresses.look_up();
        assert_eq!(
            addresses.address_for("11.0.0.1".parse().unwrap()),
            Some(Ipv4Addr::LOCALHOST)
        );
    }
}
