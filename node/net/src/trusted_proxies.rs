//! Client addresses behind trusted proxies.
//!
//! All protocols support the PROXY protocol; HTTP also supports `Forwarded` and `X-Forwarded-For`.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::uring::{self, Socket};
use filegrid_common::registry::parse_network;
use ipnet::IpNet;
use ppp::{HeaderResult, PartialResult as _, v1, v2};

use crate::limits::PROXY_HEADER_TIMEOUT;

/// Maximum length of a PROXY header: version 2 with the extensions that load balancers add.
const HEADER_MAX_BYTES: usize = 536;
const SIGNATURES: [&[u8]; 2] = [b"PROXY ", b"\r\n\r\n\0\r\nQUIT\n"];
/// Interval between reads of an incomplete header.
const HEADER_POLL: Duration = Duration::from_millis(5);

/// Networks of the proxies that are trusted to name the addresses of clients.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Proxies(Vec<IpNet>);

impl Proxies {
    /// Parses networks such as `10.0.0.0/8`, and single addresses.
    ///
    /// # Errors
    ///
    /// Returns a message with the first text that is neither.
    pub fn parse(networks: &[String]) -> Result<Self, String> {
        parse_networks(networks).map(Self)
    }

    /// Returns true if this is the address of a trusted proxy.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.0.iter().any(|network| network.contains(&address))
    }

    /// Returns the client of an HTTP request: the last address that is not a trusted proxy.
    ///
    /// `peer` has sent the request; `forwarded` and `x_forwarded_for` are the values of those fields, joined by
    /// commas.
    #[must_use]
    pub fn client(&self, peer: IpAddr, forwarded: Option<&str>, x_forwarded_for: Option<&str>) -> IpAddr {
        if !self.contains(peer) {
            return peer;
        }
        let forwarded = forwarded.map(|field| self.last_client(peer, field.rsplit(',').map(node_of)));
        let x_forwarded_for =
            x_forwarded_for.map(|field| self.last_client(peer, field.rsplit(',').map(address_of)));
        match (forwarded, x_forwarded_for) {
            // The proxy has set one of them and the client may have forged the other, so neither can be trusted.
            (Some(one), Some(other)) if one != other => peer,
            (one, other) => one.or(other).unwrap_or(peer),
        }
    }

    /// Returns the client in a chain of addresses, nearest first.
    ///
    /// `None` in the chain is an address that cannot be parsed.
    fn last_client(&self, peer: IpAddr, chain: impl Iterator<Item = Option<IpAddr>>) -> IpAddr {
        let mut last = peer;
        for address in chain {
            let Some(address) = address else { break };
            last = address.to_canonical();
            if !self.contains(last) {
                break;
            }
        }
        last
    }

    /// Reads the PROXY header of a connection and sets the peer of the socket to the client.
    ///
    /// Does nothing if the peer is not a trusted proxy or sends no header. Returns false if the header is
    /// malformed; the connection must then be closed.
    pub async fn read_proxy_header(&self, socket: &mut Socket) -> bool {
        if !self.contains(socket.peer().ip()) {
            return true;
        }
        let started = clock::monotonic();
        let mut start = [0; HEADER_MAX_BYTES];
        while clock::monotonic().duration_since(started) < PROXY_HEADER_TIMEOUT {
            let received = match socket.try_peek(&mut start) {
                Ok(Some(0)) | Err(_) => return false,
                Ok(received) => received.unwrap_or(0),
            };
            match parse(start.get(..received).unwrap_or_default()) {
                Parsed::None => return true,
                Parsed::Incomplete => uring::sleep(HEADER_POLL).await,
                Parsed::Malformed => return false,
                Parsed::Header { bytes, client } => {
                    if let Some(client) = client {
                        socket.set_peer(client);
                    }
                    let header = start.get_mut(..bytes).unwrap_or_default();
                    return matches!(socket.try_recv(header), Ok(Some(read)) if read == bytes);
                }
            }
        }
        true
    }
}

/// Parses networks such as `10.0.0.0/8`, and single addresses.
///
/// # Errors
///
/// Returns a message with the first text that is neither.
pub fn parse_networks(networks: &[String]) -> Result<Vec<IpNet>, String> {
    networks.iter().map(|text| parse_network(text)).collect()
}

/// Result of looking for a PROXY header at the beginning of a connection.
#[derive(Debug, PartialEq, Eq)]
pub enum Parsed {
    /// The connection begins without one.
    None,
    /// More bytes are needed.
    Incomplete,
    /// The header is malformed.
    Malformed,
    /// Complete header with its length. Health checks of the proxy itself have no client.
    Header {
        /// Length of the header.
        bytes: usize,
        /// Address of the client.
        client: Option<SocketAddr>,
    },
}

/// Parses a PROXY header of version 1 or 2.
pub fn parse(start: &[u8]) -> Parsed {
    let is_possible = |signature: &&[u8]| {
        let length = signature.len().min(start.len());
        start.get(..length) == signature.get(..length)
    };
    if !SIGNATURES.iter().any(is_possible) {
        return Parsed::None;
    }
    // The parser reports some incomplete lines as malformed.
    let is_line = start.starts_with(b"PROXY ");
    let has_ended = start.contains(&b'\n');
    let result = HeaderResult::parse(start);
    if is_line && !has_ended || !is_line && result.is_incomplete() {
        return if start.len() < HEADER_MAX_BYTES {
            Parsed::Incomplete
        } else {
            Parsed::Malformed
        };
    }
    match result {
        HeaderResult::V1(Ok(header)) => Parsed::Header {
            bytes: header.header.len(),
            client: match header.addresses {
                v1::Addresses::Tcp4(ip) => Some((ip.source_address, ip.source_port).into()),
                v1::Addresses::Tcp6(ip) => Some((ip.source_address, ip.source_port).into()),
                v1::Addresses::Unknown => None,
            },
        },
        HeaderResult::V2(Ok(header)) => Parsed::Header {
            bytes: header.len(),
            client: match (header.command, header.addresses) {
                (v2::Command::Proxy, v2::Addresses::IPv4(ip)) => {
                    Some((ip.source_address, ip.source_port).into())
                }
                (v2::Command::Proxy, v2::Addresses::IPv6(ip)) => {
                    Some((ip.source_address, ip.source_port).into())
                }
                _ => None,
            },
        },
        HeaderResult::V1(Err(_)) | HeaderResult::V2(Err(_)) => Parsed::Malformed,
    }
}

/// Parses an address of `X-Forwarded-For`, with or without a port.
fn address_of(text: &str) -> Option<IpAddr> {
    let text = text.trim();
    let address = text.strip_prefix('[').and_then(|text| text.split(']').next());
    let address = address.unwrap_or(text).parse().ok();
    address.or_else(|| text.parse::<SocketAddr>().ok().map(|address| address.ip()))
}

/// Parses the `for` parameter of an element of `Forwarded` (RFC 7239).
fn node_of(element: &str) -> Option<IpAddr> {
    let mut pairs = element.split(';').filter_map(|pair| pair.split_once('='));
    let (_, node) = pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case("for"))?;
    address_of(node.trim().trim_matches('"'))
}

/// Returns true if the proxies of a request say that its client uses HTTPS.
///
/// Takes the values of `Forwarded` and `X-Forwarded-Proto`, joined by commas. All protocols in them must be `https`,
/// since a client may have sent one of the fields itself.
#[must_use]
pub fn names_https(forwarded: Option<&str>, x_forwarded_proto: Option<&str>) -> bool {
    let pairs = forwarded.into_iter().flat_map(|field| field.split([',', ';']));
    let standard = pairs.filter_map(|pair| {
        let (name, value) = pair.split_once('=')?;
        let is_protocol = name.trim().eq_ignore_ascii_case("proto");
        is_protocol.then(|| value.trim().trim_matches('"'))
    });
    let usual = x_forwarded_proto.into_iter().flat_map(|field| field.split(','));
    let mut protocols = standard.chain(usual.map(str::trim)).peekable();
    protocols.peek().is_some() && protocols.all(|protocol| protocol.eq_ignore_ascii_case("https"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxies() -> Proxies {
        Proxies::parse(&["10.0.0.0/8".to_owned(), "fd00::1".to_owned()]).unwrap()
    }

    #[test]
    fn the_last_address_that_is_no_proxy_is_the_client() {
        let proxy = "10.0.0.1".parse().unwrap();
        for (forwarded, x_forwarded_for, client) in [
            (None, None, "10.0.0.1"),
            (None, Some("192.0.2.1"), "192.0.2.1"),
            (None, Some("6.6.6.6, 192.0.2.1, 10.0.0.2"), "192.0.2.1"),
            (None, Some("6.6.6.6, 192.0.2.1:4711"), "192.0.2.1"),
            (None, Some("[2001:db8::1]:4711"), "2001:db8::1"),
            (None, Some("6.6.6.6, unknown"), "10.0.0.1"),
            (None, Some("10.0.0.3, 10.0.0.2"), "10.0.0.3"),
            (
                Some("for=6.6.6.6;proto=http, For=\"[2001:db8::1]:1\";by=10.0.0.1"),
                None,
                "2001:db8::1",
            ),
            (Some("for=_hidden"), None, "10.0.0.1"),
            (Some("for=192.0.2.1"), Some("192.0.2.1"), "192.0.2.1"),
            (Some("for=6.6.6.6"), Some("192.0.2.1"), "10.0.0.1"),
        ] {
            let found = proxies().client(proxy, forwarded, x_forwarded_for);
            assert_eq!(found.to_string(), client, "{forwarded:?} {x_forwarded_for:?}");
        }
        let stranger = "192.0.2.9".parse().unwrap();
        assert_eq!(
            proxies().client(stranger, Some("for=6.6.6.6"), Some("6.6.6.6")),
            stranger
        );
        assert!(Proxies::parse(&["10.0.0.0/40".to_owned()]).is_err());
    }

    #[test]
    fn all_proxies_must_name_https() {
        for (forwarded, x_forwarded_proto, expected) in [
            (None, None, false),
            (None, Some("https"), true),
            (None, Some("https, http"), false),
            (Some("for=192.0.2.1;Proto=\"https\""), None, true),
            (Some("for=192.0.2.1"), None, false),
            (Some("for=192.0.2.1"), Some("HTTPS"), true),
            (Some("proto=http"), Some("https"), false),
        ] {
            let found = names_https(forwarded, x_forwarded_proto);
            assert_eq!(found, expected, "{forwarded:?} {x_forwarded_proto:?}");
        }
    }

    #[test]
    fn headers_are_found_once_they_are_complete() {
        let first = b"PROXY TCP4 192.0.2.1 10.0.0.1 4711 80\r\n".as_slice();
        let mut second = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c".to_vec();
        second.extend([192, 0, 2, 1, 10, 0, 0, 1, 0x12, 0x67, 0, 80]);
        for header in [first, &second] {
            for cut in 0..header.len() {
                assert_eq!(parse(&header[..cut]), Parsed::Incomplete, "{cut}");
            }
            let whole = Parsed::Header {
                bytes: header.len(),
                client: Some("192.0.2.1:4711".parse().unwrap()),
            };
            assert_eq!(parse(&[header, b"GET / HTTP/1.1"].concat()), whole);
        }
        assert_eq!(parse(b"GET / HTTP/1.1\r\n"), Parsed::None);
        assert_eq!(parse(b"\x16\x03\x01"), Parsed::None);
        assert_eq!(parse(b"PROXY TCP4 here there\r\n"), Parsed::Malformed);
        let unknown = Parsed::Header {
            bytes: 15,
            client: None,
        };
        assert_eq!(parse(b"PROXY UNKNOWN\r\nUSER"), unknown);
    }
}
