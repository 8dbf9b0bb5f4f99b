//! HTTP proxy of the operator, for connections to servers of customers.

use std::io;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::Uri;
use hyper::header::HeaderValue;
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Longest response to CONNECT: some header fields.
const RESPONSE_MAX_BYTES: usize = 8 << 10;

/// Address and credentials of an HTTP proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpProxy {
    pub(super) host: String,
    pub(super) port: u16,
    /// Value of `Proxy-Authorization`.
    pub(super) authorization: Option<HeaderValue>,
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
            })
        };
        parse().ok_or_else(|| "not the URL of a proxy; expected http://HOST:PORT".to_owned())
    }

    /// Requests a tunnel to a server. The next bytes of the stream are those of the server.
    pub(super) async fn open_tunnel(&self, stream: &mut TcpStream, host: &str, port: u16) -> io::Result<()> {
        let mut request = format!("CONNECT {host}:{port} HTTP/1.1\r\nHost: {host}:{port}\r\n").into_bytes();
        if let Some(authorization) = &self.authorization {
            request.extend_from_slice(b"Proxy-Authorization: ");
            request.extend_from_slice(authorization.as_bytes());
            request.extend_from_slice(b"\r\n");
        }
        request.extend_from_slice(b"\r\n");
        stream.write_all(&request).await?;
        let mut response = Vec::new();
        // Reads single bytes, because those behind the response belong to the server.
        while !response.ends_with(b"\r\n\r\n") && response.len() < RESPONSE_MAX_BYTES {
            response.push(stream.read_u8().await?);
        }
        let status = response.split(|byte| *byte == b' ').nth(1).unwrap_or_default();
        if status.first() == Some(&b'2') && response.ends_with(b"\r\n\r\n") {
            return Ok(());
        }
        let status = String::from_utf8_lossy(status);
        Err(io::Error::other(format!(
            "the outbound proxy refused the connection with status {status}"
        )))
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
