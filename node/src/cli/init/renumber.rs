//! `filegrid renumber`: rewrites the configurations of a machine for new addresses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

use clap::Args;
use filegrid_common::rpc::Destination;
use filegrid_meta::config_files::listen;
use serde_json::Value;

use super::installation::{EditedFile, Installation};
use super::{absolute, default_file, print, print_warning};
use crate::cli::Cli;

/// Keys with the address of a listener.
const LISTENERS: [&str; 8] = [
    "listen",
    "listen_tls",
    "ftp",
    "ftps",
    "sftp",
    "admin",
    "metrics",
    "relay",
];
/// Further keys of a node with addresses of the cluster's machines, or of their balancer.
const ADDRESSES: [&str; 6] = [
    "relay_address",
    "public_url",
    "external_url",
    "ftp_public_addresses",
    "trusted_proxies",
    "metadata_members",
];
/// Keys of a node with addresses of other systems, which may have kept them.
const FOREIGN: [&str; 5] = [
    "webhook_networks",
    "target_networks",
    "provider_networks",
    "smtp_url",
    "scanner",
];

/// Options of `renumber`.
#[derive(Debug, Args)]
pub struct Renumber {
    /// An old and a new host, such as 10.0.0.1=10.0.0.11, or network, such as 10.0.0.0/24=10.1.0.0/24.
    #[arg(value_name = "OLD=NEW", required = true)]
    changes: Vec<AddressChange>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Place {
    Name(String),
    /// An address, with the number of its last bits that may vary. That is 0 for a host.
    Network(IpAddr, u32),
}

#[derive(Debug, Clone)]
struct AddressChange {
    old: Place,
    new: Place,
}

/// Returns an address as a number, and its length in bits.
fn bits_of(address: IpAddr) -> (u128, u32) {
    match address {
        IpAddr::V4(address) => (address.to_bits().into(), 32),
        IpAddr::V6(address) => (address.to_bits(), 128),
    }
}

fn low_mask(bits: u32) -> u128 {
    u128::MAX.checked_shr(128 - bits).unwrap_or(0)
}

impl Place {
    /// Parses a host, and the length of the prefix if it stands for a network.
    fn parse(host: &str, prefix: Option<&str>) -> Option<Self> {
        let Ok(address) = host.parse() else {
            let is_name = prefix.is_none() && rustls::pki_types::DnsName::try_from(host).is_ok();
            return is_name.then(|| Self::Name(host.to_ascii_lowercase()));
        };
        let free = match prefix {
            Some(prefix) => bits_of(address).1.checked_sub(prefix.parse().ok()?)?,
            None => 0,
        };
        Some(Self::Network(address, free))
    }

    fn contains(&self, other: &Self) -> bool {
        let (Self::Network(own, free), Self::Network(other, other_free)) = (self, other) else {
            return self == other;
        };
        let ((own, length), (other, other_length)) = (bits_of(*own), bits_of(*other));
        length == other_length && free >= other_free && (own ^ other) & !low_mask(*free) == 0
    }

    /// Returns the length and the number of varying bits of a network; `None` for a host.
    fn shape(&self) -> Option<(u32, u32)> {
        match self {
            Self::Network(address, free @ 1..) => Some((bits_of(*address).1, *free)),
            Self::Network(..) | Self::Name(_) => None,
        }
    }
}

impl FromStr for AddressChange {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let place = |text: &str| match text.split_once('/') {
            Some((host, prefix)) => Place::parse(host, Some(prefix)),
            None => Place::parse(text, None),
        };
        let places = text
            .split_once('=')
            .and_then(|(old, new)| place(old).zip(place(new)));
        let (old, new) =
            places.ok_or("expected two hosts or networks without ports, such as 10.0.0.1=10.0.0.11")?;
        if old.shape() != new.shape() {
            return Err("the two networks must have the same size");
        }
        Ok(Self { old, new })
    }
}

impl AddressChange {
    /// Returns the new host for an old one.
    fn apply(&self, place: &Place) -> Option<String> {
        let (new, free) = match &self.new {
            _ if !self.old.contains(place) => return None,
            Place::Name(name) => return Some(name.clone()),
            Place::Network(new, free) => (*new, low_mask(*free)),
        };
        let kept = match place {
            Place::Network(address, _) => bits_of(*address).0 & free,
            Place::Name(_) => 0,
        };
        let bits = (bits_of(new).0 & !free) | kept;
        Some(match new {
            IpAddr::V4(_) => Ipv4Addr::from_bits(u32::try_from(bits).ok()?).to_string(),
            IpAddr::V6(_) => Ipv6Addr::from_bits(bits).to_string(),
        })
    }
}

impl Renumber {
    /// Checks that a second run would change nothing, so that an interrupted one can be repeated.
    fn check(&self) -> Result<(), String> {
        let is_old = |new: &Place| {
            let mut all = self.changes.iter();
            all.any(|change| change.old.contains(new) || new.contains(&change.old))
        };
        if self.changes.iter().any(|change| is_old(&change.new)) {
            return Err(
                "cannot renumber: a new address is also an old one; run the command twice, by way of \
                        unused addresses"
                    .to_owned(),
            );
        }
        Ok(())
    }

    /// Replaces the hosts in an address, a member, a URL, a network or a rule of `ftp_public_addresses`.
    fn text(&self, text: &str) -> String {
        const SEPARATORS: [char; 3] = ['@', '=', '/'];
        let (mut result, mut pieces) = (String::new(), text.split_inclusive(SEPARATORS).peekable());
        while let Some(piece) = pieces.next() {
            let word = piece.trim_end_matches(SEPARATORS);
            let next = pieces.peek().map(|next| next.trim_end_matches(SEPARATORS));
            let is_url = result.contains("://");
            let prefix = next.filter(|_| piece.ends_with('/') && !is_url);
            result += &self.word(word, prefix, is_url).unwrap_or_else(|| word.to_owned());
            result += piece.strip_prefix(word).unwrap_or_default();
        }
        result
    }

    /// Returns the replacement of a host, which may have a port.
    fn word(&self, word: &str, prefix: Option<&str>, is_url: bool) -> Option<String> {
        let parts = word.rsplit_once(':');
        let parts = parts.filter(|(_, port)| port.parse::<u16>().is_ok() && word.parse::<IpAddr>().is_err());
        let place = Place::parse(
            parts.map_or(word, |parts| parts.0).trim_matches(['[', ']']),
            prefix,
        )?;
        let mut host = self.changes.iter().find_map(|change| change.apply(&place))?;
        if host.contains(':') && (is_url || parts.is_some()) {
            host = format!("[{host}]");
        }
        Some(host + &parts.map(|(_, port)| format!(":{port}")).unwrap_or_default())
    }

    /// Returns the new value of a key, if it differs.
    fn value(&self, file: &EditedFile, key: &str) -> Option<Value> {
        let replace = |value: &Value| {
            value
                .as_str()
                .map_or_else(|| value.clone(), |text| self.text(text).into())
        };
        let old = file.get(key)?;
        let new = match old {
            Value::Array(items) => items.iter().map(replace).collect(),
            one => replace(one),
        };
        (new != *old).then_some(new)
    }

    /// Replaces the addresses in some keys, and returns true if there were any.
    fn rewrite(&self, file: &mut EditedFile, listeners: &[&str], others: &[&str]) -> Result<bool, String> {
        let mut is_changed = false;
        for key in listeners.iter().chain(others) {
            let Some(mut new) = self.value(file, key) else {
                continue;
            };
            let is_named = |text: &&str| listeners.contains(key) && text.parse::<SocketAddr>().is_err();
            if let Some(address) = new.as_str().filter(is_named) {
                new = listen(address)?.to_string().into();
            }
            print(format_args!("{}: {key} = {new}", file.path.display()));
            file.set(key, new);
            is_changed = true;
        }
        Ok(is_changed)
    }

    fn rewrite_node(&self, node: &mut EditedFile) -> Result<bool, String> {
        if self.value(node, "external_url").is_some() {
            print_warning("external_url changes: it must be equal on all nodes, and match their certificate");
        }
        for key in FOREIGN.into_iter().filter(|key| self.value(node, key).is_some()) {
            print_warning(format_args!(
                "{key} has an old address too, and stays; change it if that has moved"
            ));
        }
        // Without this key, other nodes use the address of the listener, which cannot be a name.
        if node.text("relay_address").is_none()
            && let Some(relay) = self.value(node, "relay")
            && relay
                .as_str()
                .is_some_and(|text| text.parse::<SocketAddr>().is_err())
        {
            node.set("relay_address", relay);
        }
        self.rewrite(node, &LISTENERS, &ADDRESSES)
    }

    fn member(&self, member: &Destination) -> Destination {
        Destination {
            member: member.member,
            address: self.text(&member.address),
        }
    }
}

/// Rewrites the configurations of this machine's node, member and `filegridctl`.
///
/// # Errors
///
/// If the machine has no configuration, or a file cannot be read or written.
pub fn renumber(cli: &Cli, options: &Renumber) -> Result<(), String> {
    options.check()?;
    let file = absolute(&cli.config.clone().unwrap_or_else(default_file))?;
    let mut files = Installation::open(&file, cli.overrides.data.clone())?;
    if files.node.is_none() && files.member.is_none() && files.operator.is_none() {
        return Err(format!(
            "cannot renumber: {} is missing; name it with --config",
            file.display()
        ));
    }
    // The configured members may all be gone, so the files get those that the processes remember.
    let (old, own) = (files.known_members()?, files.own_member()?);
    let new: Vec<_> = old.iter().map(|member| options.member(member)).collect();
    let (mut is_changed, has_run) = (old != new, files.member_data().is_some());
    if let Some(node) = &mut files.node {
        is_changed |= options.rewrite_node(node)?;
    }
    if let Some(operator) = &mut files.operator {
        is_changed |= options.rewrite(operator, &[], &["admin", "members"])?;
    }
    if let Some(member) = &mut files.member {
        is_changed |= options.rewrite(member, &["listen", "metrics"], &["advertise", "members", "join"])?;
    }
    if !is_changed {
        print("No configuration of this machine has an old address.");
        return Ok(());
    }
    for (file, key) in [
        (&mut files.node, "metadata_members"),
        (&mut files.operator, "members"),
    ] {
        if let Some(file) = file
            && !file.members(key)?.is_empty()
        {
            file.set_members(key, &new);
        }
    }
    if let (Some(member), Some(own)) = (&mut files.member, own) {
        member.set("advertise", options.member(&own).address);
        // With other members in `members`, an empty disk would found a second cluster.
        if has_run {
            member.remove("members");
            member.set_members("join", new.iter().filter(|one| one.member != own.member));
        }
    }
    files.save()?;
    files.print_restart();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes(text: &str) -> Renumber {
        let changes = text.split(' ').map(|change| change.parse().unwrap()).collect();
        Renumber { changes }
    }

    #[test]
    fn only_whole_hosts_and_networks_are_replaced() {
        let options =
            changes("10.0.0.1=fd00::1 10.2.0.0/16=10.3.0.0/16 Old.example=10.9.9.9 fd01::/64=fd02::/64");
        options.check().unwrap();
        for (old, new) in [
            ("1@10.0.0.1:8090", "1@[fd00::1]:8090"),
            ("10.0.0.1", "fd00::1"),
            ("https://10.0.0.1/", "https://[fd00::1]/"),
            ("10.0.0.11:21", "10.0.0.11:21"),
            ("10.2.7.8:21", "10.3.7.8:21"),
            ("10.2.1.0/24=10.2.0.1", "10.3.1.0/24=10.3.0.1"),
            ("10.2.0.0/8=own", "10.2.0.0/8=own"),
            ("https://old.example:8443", "https://10.9.9.9:8443"),
            ("cold.example:1", "cold.example:1"),
            ("[fd01::5]:8092", "[fd02::5]:8092"),
            ("fd01::5", "fd02::5"),
            ("[::]:443", "[::]:443"),
            ("off", "off"),
            ("", ""),
        ] {
            assert_eq!(options.text(old), new);
            assert_eq!(options.text(new), new, "a second run changes nothing");
        }
    }

    #[test]
    fn changes_that_cannot_be_repeated_or_are_malformed_are_refused() {
        for text in [
            "10.0.0.1=10.0.0.2 10.0.0.2=10.0.0.1",
            "10.0.0.0/24=10.1.0.0/24 10.1.0.7=a.example",
        ] {
            assert!(changes(text).check().is_err(), "{text}");
        }
        for text in [
            "",
            "a",
            "a=",
            "a:1=b:1",
            "10.0.0.0/24=10.1.0.0/16",
            "10.0.0.0/33=10.1.0.0/33",
            "::/0=a",
        ] {
            assert!(text.parse::<AddressChange>().is_err(), "{text}");
        }
    }
}
