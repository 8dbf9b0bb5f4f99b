//! S3 server that verifies checksums, and keeps its objects when it is killed.
//!
//! For tests, and for measurements of clients. It has one bucket, no access control, and only the requests that
//! mirrors, rclone and the AWS CLI send. It is a crate of its own so that the benchmarks need not build the harness.

mod requests;
mod store;

use std::convert::Infallible;
use std::io::{BufRead, BufReader, Error, Read, Result, Write};
use std::net::TcpListener;
use std::sync::Arc;

use percent_encoding::percent_decode_str;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

pub use self::requests::{escape, refuse, respond};
pub use self::store::Store;

/// Request without its body.
#[derive(Debug, Clone)]
pub struct Request {
    /// HTTP method.
    pub method: String,
    /// Name of the object; empty for the bucket.
    pub key: String,
    query: Vec<(String, String)>,
    /// Header fields, with names in lower case.
    pub fields: Vec<(String, String)>,
}

impl Request {
    /// Reads the next head of a connection; `None` at its end.
    fn read(reader: &mut impl BufRead) -> Result<Option<Self>> {
        let mut line = String::new();
        reader.read_line(&mut line)?;
        let mut words = line.split(' ');
        let (Some(method), Some(target)) = (words.next(), words.next()) else {
            return Ok(None);
        };
        // A proxy receives the whole URL.
        let after_host = target.strip_prefix("http://").and_then(|url| url.split_once('/'));
        let target = after_host.map_or(target, |(_, rest)| rest);
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let (_bucket, key) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
        let mut request = Self {
            method: method.to_owned(),
            key: percent_decode_str(key).decode_utf8_lossy().into_owned(),
            query: form_urlencoded::parse(query.as_bytes()).into_owned().collect(),
            fields: Vec::new(),
        };
        loop {
            line.clear();
            reader.read_line(&mut line)?;
            let Some((name, value)) = line.split_once(':') else {
                return Ok(Some(request));
            };
            let field = (name.to_ascii_lowercase(), value.trim().to_owned());
            request.fields.push(field);
        }
    }

    /// Returns a parameter of the query.
    pub fn parameter(&self, name: &str) -> Option<&str> {
        find(&self.query, name)
    }

    /// Returns a header field.
    pub fn field(&self, name: &str) -> Option<&str> {
        find(&self.fields, name)
    }
}

fn find<'v>(values: &'v [(String, String)], name: &str) -> Option<&'v str> {
    let found = values.iter().find(|(known, _)| known == name);
    found.map(|(_, value)| value.as_str())
}

/// Accepts connections until that fails, with a thread for each.
pub fn serve(
    listener: &TcpListener,
    tls: Option<&Arc<ServerConfig>>,
    store: &Arc<Store>,
) -> Result<Infallible> {
    loop {
        let (stream, _) = listener.accept()?;
        stream.set_nodelay(true)?;
        let (tls, store) = (tls.cloned(), Arc::clone(store));
        // An error ends only the thread of its connection.
        std::thread::spawn(move || {
            let handle = |request: &Request, body: &[u8]| store.respond(request, body);
            match tls {
                None => serve_connection(stream, handle),
                Some(config) => {
                    let connection = ServerConnection::new(config).map_err(Error::other)?;
                    serve_connection(StreamOwned::new(connection, stream), handle)
                }
            }
        });
    }
}

/// Sends the response of `handle` for each request. An error closes the connection.
pub fn serve_connection(
    stream: impl Read + Write,
    handle: impl Fn(&Request, &[u8]) -> Result<Vec<u8>>,
) -> Result<()> {
    let mut reader = BufReader::with_capacity(64 << 10, stream);
    let mut buffer = Vec::new();
    while let Some(request) = Request::read(&mut reader)? {
        let length = request.field("content-length").unwrap_or("0");
        let length: usize = length.parse().map_err(Error::other)?;
        if buffer.len() < length {
            buffer.resize(length, 0);
        }
        let (body, _) = buffer.split_at_mut(length);
        reader.read_exact(body)?;
        let response = handle(&request, body)?;
        let stream = reader.get_mut();
        stream.write_all(&response)?;
        stream.flush()?;
    }
    Ok(())
}
