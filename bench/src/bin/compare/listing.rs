//! Measurement of listing a whole tree with many files.

use std::path::Path;
use std::process::{Command, Stdio};

use loadtest::profile::Operation;
use loadtest::{clock, process};
use serde_json::json;

use crate::contest::RoundResult;
use crate::http::{Request, authorization, send_request};
use crate::metric::{Metric, Sample};
use crate::rows::Transfer;
use crate::servers::{Endpoint, RunningServer, Service};
use crate::transfer::{self, Round};

const ROOT: &str = "/listing";
/// Number of directories. Uploads to filegrid use one connection for each.
const DIRECTORIES: usize = 64;

/// Lists all files with the server's own means.
///
/// filegrid uses `list/tree`, and the floor `find -printf`.
///
/// # Errors
///
/// If the list does not have `files` files.
pub(crate) fn measure(server: &RunningServer, files: u64, round: usize) -> RoundResult {
    let Some(directory) = &server.files else {
        return ours(server, files, round);
    };
    if round == 0 {
        make(directory, files)?;
    }
    find(directory, files).map(Some)
}

fn ours(server: &RunningServer, files: u64, round: usize) -> RoundResult {
    let Some(door) = server.door(Service::Http, Operation::Upload) else {
        return Ok(None);
    };
    if round == 0 {
        let of = Transfer {
            service: Service::Http,
            operation: Operation::Upload,
            bytes: 1,
            files,
            requests: files,
            connections: DIRECTORIES,
            cipher: None,
        };
        let uploads = Round {
            root: ROOT,
            is_prepared: false,
            verify: false,
        };
        transfer::measure(server, door, of, uploads)?;
    }
    let body = json!({"Params": ROOT}).to_string();
    let fields = format!(
        "{}Content-Type: application/json\r\nAccept: application/x-ndjson\r\n",
        authorization(door)?
    );
    let request = Request {
        method: "POST",
        route: "/api/list/tree",
        fields: &fields,
        body: body.as_bytes(),
    };
    list(server, door, &request, files).map(Some)
}

/// Reads a list, counts its files, and returns the measurements.
#[allow(clippy::cast_precision_loss, reason = "results are rounded for display")]
fn list(
    server: &RunningServer,
    door: &Endpoint,
    request: &Request<'_>,
    files: u64,
) -> Result<Sample, String> {
    let before = process::cpu_seconds(server.pid)?;
    let begun = clock::now();
    let mut counter = Counter::new(b"\"is_dir\":false");
    let mut bytes = 0;
    let head = send_request(door, request, &mut |piece| {
        bytes += piece.len();
        counter.feed(piece);
    })?;
    let seconds = begun.elapsed().as_secs_f64();
    let cpu = process::cpu_seconds(server.pid)? - before;
    let memory = process::memory_bytes(server.pid)?;
    if head.status != 200 || counter.count != files {
        return Err(format!(
            "HTTP {} with {} files instead of {files}",
            head.status, counter.count
        ));
    }
    Ok(Sample::from([
        (Metric::Seconds, seconds),
        (Metric::CpuSeconds, cpu),
        (Metric::MibPerSecond, bytes as f64 / f64::from(1 << 20) / seconds),
        (Metric::Memory, memory as f64 / f64::from(1 << 20)),
    ]))
}

/// Creates the files in a directory of the server.
fn make(directory: &Path, files: u64) -> Result<(), String> {
    let root = directory.join(ROOT.trim_start_matches('/'));
    let failed = |error: std::io::Error| format!("{}: {error}", root.display());
    for number in (0..files).take(DIRECTORIES) {
        let directory = root.join(format!("c{number}"));
        std::fs::create_dir_all(&directory).map_err(failed)?;
        for file in (number..files).step_by(DIRECTORIES) {
            std::fs::File::create(directory.join(format!("u{file}"))).map_err(failed)?;
        }
    }
    Ok(())
}

#[allow(clippy::cast_precision_loss, reason = "results are rounded for display")]
fn find(directory: &Path, files: u64) -> Result<Sample, String> {
    let begun = clock::now();
    let output = Command::new("find")
        .arg(directory.join(ROOT.trim_start_matches('/')))
        .args(["-type", "f", "-printf", "%p %s %T@\\n"])
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| format!("find: {error}"))?;
    let seconds = begun.elapsed().as_secs_f64();
    let lines = output.stdout.iter().filter(|byte| **byte == b'\n').count();
    if lines as u64 != files {
        return Err(format!("find returned {lines} files instead of {files}"));
    }
    let mib = output.stdout.len() as f64 / f64::from(1 << 20);
    Ok(Sample::from([
        (Metric::Seconds, seconds),
        (Metric::MibPerSecond, mib / seconds),
    ]))
}

/// Counts occurrences of a byte string in a stream of chunks.
struct Counter<'a> {
    mark: &'a [u8],
    /// End of the previous chunk, which may contain the beginning of a mark.
    rest: Vec<u8>,
    count: u64,
}

impl<'a> Counter<'a> {
    fn new(mark: &'a [u8]) -> Self {
        Self {
            mark,
            rest: Vec::new(),
            count: 0,
        }
    }

    fn feed(&mut self, piece: &[u8]) {
        let keep = self.mark.len() - 1;
        let head = piece.get(..keep.min(piece.len())).unwrap_or_default();
        let across = [self.rest.as_slice(), head].concat();
        self.count += count(&across, self.mark) + count(piece, self.mark);
        let seen = if piece.len() >= keep {
            piece
        } else {
            across.as_slice()
        };
        self.rest = seen
            .get(seen.len().saturating_sub(keep)..)
            .unwrap_or_default()
            .to_vec();
    }
}

fn count(text: &[u8], mark: &[u8]) -> u64 {
    memchr::memmem::find_iter(text, mark).count() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_counted_wherever_pieces_end() {
        let text = b"<a>0</a><a>0</a>x<a>0</a>";
        for length in 1..text.len() {
            let mut counter = Counter::new(b"<a>0</");
            text.chunks(length).for_each(|piece| counter.feed(piece));
            assert_eq!(counter.count, 3, "pieces of {length}");
        }
    }
}
