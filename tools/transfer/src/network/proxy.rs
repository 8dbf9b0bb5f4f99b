//! Choice of a proxy.

use std::net::IpAddr;

use ipnet::IpNet;
use ureq::http::Uri;
use ureq::{Proxy, ProxyProtocol};

/// HTTP proxy that tunnels connections by `CONNECT`.
#[derive(Debug, Clone)]
pub struct ClientProxy {
    pub(super) address: Proxy,
    /// True if a direct connection is tried first.
    pub(super) is_fallback: bool,
    /// Value of `NO_PROXY`, in lower case.
    exceptions: String,
}

impl ClientProxy {
    /// Returns the proxy at a URL; `None` if no HTTP proxy can have that URL.
    #[must_use]
    pub fn named(url: &str) -> Option<Self> {
        let is_http = |proxy: &Proxy| matches!(proxy.protocol(), ProxyProtocol::Http | ProxyProtocol::Https);
        let address = Proxy::new(url.trim()).ok().filter(is_http)?;
        Some(Self {
            address,
            is_fallback: false,
            exceptions: String::new(),
        })
    }

    /// Returns the proxy of `HTTPS_PROXY` and `NO_PROXY`.
    ///
    /// It is only a fallback: scripts set those variables for other programs, and rely on a direct connection.
    #[must_use]
    pub fn of_environment() -> Option<Self> {
        let variable = |names: [&str; 2]| {
            names
                .into_iter()
                .flat_map(std::env::var)
                .find(|value| !value.is_empty())
        };
        Some(Self {
            is_fallback: true,
            exceptions: variable(["no_proxy", "NO_PROXY"])
                .unwrap_or_default()
                .to_ascii_lowercase(),
            ..Self::named(&variable(["https_proxy", "HTTPS_PROXY"])?)?
        })
    }

    /// Returns true if `NO_PROXY` has the host of a URL, a domain above it, its network, or `*`.
    pub(super) fn exempts(&self, url: &Uri) -> bool {
        let host = url
            .host()
            .unwrap_or_default()
            .trim_matches(['[', ']'])
            .to_ascii_lowercase();
        self.exceptions.split([',', ' ']).any(|entry| {
            match (entry.parse::<IpNet>(), host.parse::<IpAddr>()) {
                (Ok(network), Ok(address)) => network.contains(&address),
                _ => {
                    let before = host.strip_suffix(entry.trim_start_matches(['*', '.']));
                    entry == "*" || before.is_some_and(|before| before.is_empty() || before.ends_with('.'))
                }
            }
        })
    }
}
