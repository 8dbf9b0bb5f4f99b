//! Client for streams of the change feed.

use std::io::{BufRead as _, BufReader, Read, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use filegrid_harness::{Server, request};
use serde_json::Value;

/// Decodes a chunked body while it arrives.
struct Chunks {
    reader: BufReader<TcpStream>,
    /// Bytes that are left of the current chunk.
    left: usize,
}

impl Read for Chunks {
    fn read(&mut self, out: &mut [u8]) -> std::io::Result<usize> {
        if self.left == 0 {
            let mut size = String::new();
            self.reader.read_line(&mut size)?;
            self.left = usize::from_str_radix(size.trim_end(), 16).unwrap_or(0);
            if self.left == 0 {
                return Ok(0);
            }
        }
        let length = out.len().min(self.left);
        let read = self.reader.read(&mut out[..length])?;
        self.left -= read;
        if self.left == 0 {
            self.reader.read_exact(&mut [0; 2])?;
        }
        Ok(read)
    }
}

/// Open stream of the change feed.
pub(crate) struct Stream {
    lines: BufReader<Chunks>,
}

impl Stream {
    /// Requests a stream, and returns it after the head of the response.
    #[track_caller]
    pub(crate) fn open(server: &Server, query: &str, fields: &[(&str, &str)]) -> Self {
        Self::open_as(server, &server.token, query, fields)
    }

    #[track_caller]
    pub(crate) fn open_as(server: &Server, token: &str, query: &str, fields: &[(&str, &str)]) -> Self {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, server.port)).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        let target = format!("/events?{query}");
        stream
            .write_all(&request(token, "GET", &target, fields, b""))
            .unwrap();
        let mut reader = BufReader::new(stream);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert!(reader.read_line(&mut head).unwrap() > 0, "{head}");
        }
        assert!(head.starts_with("HTTP/1.1 200 "), "{head}");
        let has_field = |name: &str| head.to_lowercase().contains(&format!("\r\n{name}\r\n"));
        assert!(has_field("transfer-encoding: chunked"), "{head}");
        // Without it nginx would delay events.
        assert!(has_field("x-accel-buffering: no"), "{head}");
        Self {
            lines: BufReader::new(Chunks { reader, left: 0 }),
        }
    }

    /// Returns the next line; `None` at the end of the stream.
    pub(crate) fn line(&mut self) -> Option<String> {
        let mut line = String::new();
        let read = self.lines.read_line(&mut line).unwrap();
        (read > 0).then(|| line.trim_end_matches(['\r', '\n']).to_owned())
    }

    /// Returns the next event of a stream in NDJSON, with its cursor; `None` at the end of the stream.
    pub(crate) fn json_event(&mut self) -> Option<(Value, String)> {
        loop {
            let line: Value = serde_json::from_str(&self.line()?).unwrap();
            // Other lines only have the position.
            if line["id"].is_string() {
                let cursor = line["cursor"].as_str().unwrap().to_owned();
                return Some((line, cursor));
            }
        }
    }

    /// Returns the next server-sent event, with its ID; `None` at the end of the stream.
    pub(crate) fn sent_event(&mut self) -> Option<(Value, String)> {
        let (mut id, mut data) = (String::new(), String::new());
        loop {
            let line = self.line()?;
            match line.split_once(": ") {
                Some(("id", value)) => value.clone_into(&mut id),
                Some(("data", value)) => data += value,
                // An empty line ends an event. One without data only sets the ID.
                None if line.is_empty() && !data.is_empty() => {
                    return Some((serde_json::from_str(&data).unwrap(), id));
                }
                _ => {}
            }
        }
    }
}
