//! HTTP proxy of the operator, for connections to servers of customers.

use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use filegrid_common::registry::parse_network;
use hyper::Uri;
use hyper::header::HeaderValue;
use ipnet::IpNet;
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::OutboundError;
use crate::connector::without_brackets;
use crate::response::quote;

/// Longest response to CONNECT: some header fields.
const RESPONSE_MAX_BYTES: usize = 8 << 10;

/// Address, credentials and exceptions of an HTTP proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpProxy {
    pub(super) host: String,
    pub(super) port: u16,
    /// Value of `Proxy-Authorization`.
    pub(super) authorization: Option<HeaderValue>,
    exceptions: Vec<Exception>,
}

/// Hosts that the node reaches without the proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Exception {
    All,
    /// A name in lower case, and its subdomains.
    Domain(String),
    /// Hosts that are written as an address. Behind a proxy, the node may be unable to resolve names.
    Network(IpNet),
}

impl Exception {
    fn parse(text: &str) -> Result<Self, String> {
        if text == "*" {
            return Ok(Self::All);
        }
        if let Ok(network) = parse_network(without_brackets(text)) {
            return Ok(Self::Network(network));
        }
        let name = text.strip_prefix("*.").unwrap_or(text).trim_matches('.');
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        let is_label = |label: &str| !label.is_empty() && label.bytes().all(is_allowed);
        if !name.split('.').all(is_label) || !name.contains(char::is_alphabetic) {
            return Err(format!(
                "{text:?} is not a host name or network; expected one such as example.com or 10.0.0.0/8, without a port"
            ));
        }
        Ok(Self::Domain(name.to_ascii_lowercase()))
    }

    fn covers(&self, host: &str) -> bool {
        match self {
            Self::All => true,
            Self::Domain(domain) => host
                .strip_suffix(domain)
                .is_some_and(|rest| rest.is_empty() || rest.ends_with('.')),
            Self::Network(network) => host
                .parse()
                .is_ok_and(|address: IpAddr| network.contains(&address.to_canonical())),
        }
    }
}

impl HttpProxy {
    /// Parses `http://HOST:PORT`, with `USER:PASSWORD@` in front of the host if the proxy requires it.
    ///
    /// # Errors
    ///
    /// Describes the syntax if `text` does not match it. The message does not repeat the text, which may contain a
    /// password.
    pub fn parse(text: &str) -> Result<Self, String> {
        let parse = || {
            let uri: Uri = text.parse().ok()?;
            let authority = uri.authority().filter(|_| uri.scheme_str() == Some("http"))?;
            let authorization = match authority.as_str().rsplit_once('@') {
                Some((credentials, _)) => {
                    let credentials: Vec<u8> = percent_decode_str(credentials).collect();
                    let mut value =
                        HeaderValue::try_from(format!("Basic {}", STANDARD.encode(credentials))).ok()?;
                    value.set_sensitive(true);
                    Some(value)
                }
                None => None,
            };
            Some(Self {
                host: authority.host().to_owned(),
                port: authority.port_u16()?,
                authorization,
                exceptions: Vec::new(),
            })
        };
        parse().ok_or_else(|| "not the URL of a proxy; expected http://HOST:PORT".to_owned())
    }

    /// Exempts hosts from the proxy: names with their subdomains, addresses, networks, or `*` for all.
    ///
    /// # Errors
    ///
    /// A message with the first text that is none of these.
    pub fn except(mut self, hosts: &[String]) -> Result<Self, String> {
        self.exceptions = hosts
            .iter()
            .map(|text| Exception::parse(text.trim()))
            .collect::<Result<_, _>>()?;
        Ok(self)
    }

    /// Returns false if an exception covers a host.
    pub(super) fn serves(&self, host: &str) -> bool {
        let host = without_brackets(host).trim_end_matches('.').to_ascii_lowercase();
        !self.exceptions.iter().any(|exception| exception.covers(&host))
    }

    /// Requests a tunnel to a server. The next bytes of the stream are those of the server.
    pub(super) async fn open_tunnel(
        &self,
        stream: &mut TcpStream,
        host: &str,
        port: u16,
    ) -> Result<(), OutboundError> {
        let host = match without_brackets(host) {
            address if address.contains(':') => format!("[{address}]"),
            name => name.to_owned(),
        };
        let mut request = format!("CONNECT {host}:{port} HTTP/1.1\r\nHost: {host}:{port}\r\n").into_bytes();
        if let Some(authorization) = &self.authorization {
            request.extend_from_slice(b"Proxy-Authorization: ");
            request.extend_from_slice(authorization.as_bytes());
            request.extend_from_slice(b"\r\n");
        }
        request.extend_from_slice(b"\r\n");
        let closed = || OutboundError::temporary("the outbound proxy closed the connection without a reply");
        stream.write_all(&request).await.map_err(|_| closed())?;
        let mut response = Vec::new();
        // Reads single bytes, because those behind the response belong to the server.
        while !response.ends_with(b"\r\n\r\n")
            && response.len() < RESPONSE_MAX_BYTES
            && let Ok(byte) = stream.read_u8().await
        {
            response.push(byte);
        }
        let response = String::from_utf8_lossy(&response);
        let line = response.lines().next().ok_or_else(closed)?;
        let status = line.split(' ').nth(1).unwrap_or_default();
        if status.starts_with('2') && response.ends_with("\r\n\r\n") {
            return Ok(());
        }
        let (reply, advice) = (quote(line.as_bytes()), advice_for(status));
        Err(OutboundError::temporary(format!(
            "the outbound proxy refused the connection to port {port} with {reply}{advice}"
        )))
    }
}

/// Returns what to do about a status of the proxy, after a semicolon.
pub(super) fn advice_for(status: &str) -> &'static str {
    match status {
        "403" => "; the operator can allow the host at the proxy, or add it to outbound_no_proxy",
        "407" => "; the operator must check the login in outbound_proxy",
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proxies_are_parsed() {
        let proxy = HttpProxy::parse("http://proxy.example.com:3128").unwrap();
        assert_eq!((proxy.host.as_str(), proxy.port), ("proxy.example.com", 3128));
        assert_eq!(proxy.authorization, None);
        let proxy = HttpProxy::parse("http://anna:p%40ss@[::1]:80/").unwrap();
        assert_eq!((proxy.host.as_str(), proxy.port), ("[::1]", 80));
        assert_eq!(proxy.authorization.unwrap(), "Basic YW5uYTpwQHNz");
        for wrong in [
            "",
            "proxy:3128",
            "https://proxy:3128",
            "http://proxy",
            "socks5://proxy:1080",
        ] {
            assert!(HttpProxy::parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn exceptions_cover_subdomains_and_networks() {
        let except = |text: &str| {
            HttpProxy::parse("http://proxy:1")
                .unwrap()
                .except(&[text.to_owned()])
        };
        for (exception, exempt, other) in [
            ("Example.com", "example.COM.", "badexample.com"),
            (".example.com", "a.b.example.com", "example.com.test"),
            ("*.example.com", "a.example.com", "com"),
            ("10.0.0.0/8", "[::ffff:10.1.2.3]", "10.example.com"),
            ("[::1]", "::1", "localhost"),
        ] {
            let proxy = except(exception).unwrap();
            assert!(!proxy.serves(exempt) && proxy.serves(other), "{exception}");
        }
        assert!(!except("*").unwrap().serves("example.com"));
        for wrong in [
            "",
            ".",
            "example.com:443",
            "http://example.com",
            "10.1.",
            "10.*",
            "10.0.0.0/33",
        ] {
            assert!(except(wrong).is_err(), "{wrong}");
        }
    }

    #[tokio::test]
    async fn a_tunnel_leaves_the_bytes_of_the_server() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut peer, _) = listener.accept().await.unwrap();
        peer.write_all(b"HTTP/1.1 200 OK\r\n\r\nSSH-2.0").await.unwrap();
        let proxy = HttpProxy::parse("http://a:b@proxy:1").unwrap();
        proxy
            .open_tunnel(&mut stream, "files.example.com", 22)
            .await
            .unwrap();
        let mut rest = [0; 7];
        stream.read_exact(&mut rest).await.unwrap();
        assert_eq!(&rest, b"SSH-2.0");
        peer.write_all(b"HTTP/1.1 403 Forbidden\r\n\r\n").await.unwrap();
        let refused = proxy.open_tunnel(&mut stream, "10.0.0.1", 22).await.unwrap_err();
        assert!(refused.to_string().contains("403"), "{refused}");
        let mut request = vec![0; 1024];
        let read = peer.read(&mut request).await.unwrap();
        let request = String::from_utf8_lossy(&request[..read]).into_owned();
        assert!(
            request.starts_with("CONNECT files.example.com:22 HTTP/1.1\r\n"),
            "{request}"
        );
        assert!(
            request.contains("Proxy-Authorization: Basic YTpi\r\n"),
            "{request}"
        );
    }
}
