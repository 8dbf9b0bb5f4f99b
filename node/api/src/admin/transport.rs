//! Connections over which the operator's API accepts requests.

use std::net::IpAddr;

use filegrid_base::error::Error;
use filegrid_http::exchange::Exchange;

/// Refuses a request without encryption, unless it comes from this machine and is meant for it.
///
/// A web page can let its own host name lead to 127.0.0.1 (DNS rebinding), and then shares the origin of the console.
/// Its requests have that name as `Host`. With TLS, the browser refuses the certificate instead.
///
/// # Errors
///
/// [`Error::Forbidden`].
pub(super) fn check(exchange: &Exchange) -> Result<(), Error> {
    // The first node has checked a relayed request.
    if exchange.is_encrypted() || exchange.is_relayed() {
        return Ok(());
    }
    if !exchange.accepts_passwords() {
        let detail = "the operator's API needs TLS for requests of other machines; use https://";
        return Err(Error::Forbidden(detail.to_owned()));
    }
    // Browsers always send the field.
    let host = exchange.head().header("host").map(String::from_utf8_lossy);
    match host {
        Some(host) if !is_independent_of_dns(&host) => Err(Error::Forbidden(format!(
            "Host {host:?} needs TLS; use https://, localhost or an IP address, or add the proxy to trusted_proxies"
        ))),
        _ => Ok(()),
    }
}

/// Returns true if a `Host` field has an IP address or `localhost`, whose meaning nobody can change.
fn is_independent_of_dns(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(address) => address.split_once(']').map_or(host, |(address, _)| address),
        None => host.split_once(':').map_or(host, |(name, _)| name),
    };
    name.eq_ignore_ascii_case("localhost") || name.parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_and_localhost_are_independent_of_dns() {
        for host in [
            "localhost",
            "LocalHost:8081",
            "127.0.0.1:1",
            "10.0.0.1",
            "[::1]",
            "[::1]:8081",
        ] {
            assert!(is_independent_of_dns(host), "{host}");
        }
        for host in [
            "",
            "evil.example",
            "localhost.evil.example:8081",
            "127.0.0.1.evil.example",
            "[::1",
        ] {
            assert!(!is_independent_of_dns(host), "{host}");
        }
    }
}
