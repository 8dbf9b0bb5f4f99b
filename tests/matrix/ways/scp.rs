//! Ways of the original SCP protocol, with times (`scp -O -p`).

use std::io::{Cursor, Read as _, Write as _};

use filegrid_harness::scp::Scp;

use super::{Announced, CLOSED, Client};
use crate::matrix::way::{Download, Job, Login, NEW_TIME_S, Outcome, Upload, Way};

/// Byte that acknowledges a message, and ends a file.
const OK: &[u8] = b"\0";

pub(crate) const SINK: Way = Way::upload(Login::Scp, sink);

fn sink(client: Client, job: &Job) -> Outcome<Box<dyn Upload>> {
    let (directory, name) = job.split();
    let mut scp = start(client, "-t", directory)?;
    message(&mut scp)?;
    let times = format!("T{NEW_TIME_S} 0 {NEW_TIME_S} 0\n");
    for line in [times, format!("C0644 {} {name}\n", job.content.len())] {
        scp.send(line.as_bytes())?;
        message(&mut scp)?;
    }
    Ok(Box::new(scp))
}

impl Upload for Scp {
    fn send(&mut self, bytes: &[u8]) -> Outcome {
        self.write_all(bytes).map_err(|_| CLOSED.to_owned())
    }

    fn finish(mut self: Box<Self>) -> Outcome {
        self.send(OK)?;
        message(&mut self).map(drop)
    }
}

pub(crate) const SOURCE: Way = Way::download(Login::Scp, source);

fn source(client: Client, job: &Job) -> Outcome<Download> {
    let mut scp = start(client, "-f", &job.path)?;
    scp.send(OK)?;
    let times = message(&mut scp)?;
    scp.send(OK)?;
    let file = message(&mut scp)?;
    scp.send(OK)?;
    let length: u64 = file.split(' ').nth(1).unwrap().parse().unwrap();
    Ok(Box::new(
        Cursor::new(times).chain(Announced(scp.take(length + OK.len() as u64))),
    ))
}

fn start(client: Client, direction: &str, path: &str) -> Outcome<Scp> {
    let mut scp = client.scp();
    let command = format!("scp -p {direction} '{}'", path.replace('\'', r"'\''"));
    scp.exec(&command).map_err(|_| CLOSED)?;
    Ok(scp)
}

/// Reads a message of the server: an acknowledgement, which is empty, or a line.
fn message(scp: &mut Scp) -> Outcome<String> {
    let (mut line, mut byte) = (Vec::new(), [0]);
    loop {
        scp.read_exact(&mut byte).map_err(|_| CLOSED)?;
        if matches!(byte, [0 | b'\n']) {
            break;
        }
        line.extend(byte);
    }
    match line.split_first() {
        Some((1 | 2, refusal)) => Err(String::from_utf8_lossy(refusal).into_owned()),
        _ => Ok(String::from_utf8(line).unwrap()),
    }
}
