//! Interrupts resumable uploads and kills nodes. Each file must arrive whole, with one event.
//!
//! The clients use the home node and a node that relays, whichever responds. If the relaying node is killed, they
//! continue at the home node. If that is killed, they continue after its restart.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering};
use std::time::Duration;

use filegrid_harness::tus::{BYTES, ROUTE, VERSION, pair, path_of};
use filegrid_harness::{Server, random_below, random_bytes, request};
use serde_json::Value;

use crate::cluster::relay::Pair;

/// Clients that upload at the same time.
const CLIENTS: u64 = 4;

/// Addresses of the two nodes, and a token for both.
struct Nodes {
    /// Ports of the home node and of the other one. Each start has new ones.
    ports: [AtomicU16; 2],
    token: Mutex<String>,
    /// Number of interrupted requests.
    interrupted: AtomicUsize,
}

impl Nodes {
    fn of(nodes: &Pair) -> Self {
        Self {
            ports: [&nodes.home, &nodes.other].map(|server| AtomicU16::new(server.port)),
            token: Mutex::new(nodes.home.token.clone()),
            interrupted: AtomicUsize::new(0),
        }
    }

    fn interrupted(&self) -> usize {
        self.interrupted.load(Ordering::Relaxed)
    }

    /// Kills a node at this moment, and starts it again.
    fn restart(&self, number: usize, server: &mut Server) {
        server.kill_and_restart();
        self.ports[number].store(server.port, Ordering::Relaxed);
        self.token.lock().unwrap().clone_from(&server.token);
    }
}

/// A client that uploads one file after another, and loses its connection most of the time.
struct Client {
    number: u64,
    random: u64,
    /// URL and seed of the current upload.
    current: Option<(String, u64)>,
    /// Seeds of the complete files, by path.
    complete: BTreeMap<String, u64>,
}

impl Client {
    fn new(number: u64) -> Self {
        Self {
            number,
            random: 0x9e37_79b9_7f4a_7c15 ^ number,
            current: None,
            complete: BTreeMap::new(),
        }
    }

    /// Uploads until so many requests of all clients were interrupted, and then completes the current file.
    #[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
    fn work(&mut self, nodes: &Nodes, max: usize) {
        while nodes.interrupted() < max || self.current.is_some() {
            let port = nodes.ports[random_below(&mut self.random, 2)].load(Ordering::Relaxed);
            if self.take_turn(nodes, port).is_none() {
                // The node is down, or cannot reach the home node. The next turn may select the other one.
                std::thread::sleep(Duration::from_millis(10));
            }
        }
    }

    /// Sends a random part of the current file to a node. Returns `None` if the node cannot serve it.
    fn take_turn(&mut self, nodes: &Nodes, port: u16) -> Option<()> {
        let Some((url, seed)) = self.current.clone() else {
            let seed = self.complete.len() as u64 + 1;
            let (name, length) = (
                pair("filename", &seed.to_string()),
                content(seed).len().to_string(),
            );
            let fields = [
                VERSION,
                ("Upload-Length", length.as_str()),
                ("Upload-Metadata", name.as_str()),
            ];
            let target = format!("{ROUTE}?path=/client-{}", self.number);
            let token = nodes.token.lock().unwrap().clone();
            let created = exchange(port, &request(&token, "POST", &target, &fields, b""))?;
            self.current = Some((path_of(field(&created, "Location")?), seed));
            return Some(());
        };
        let head = exchange(port, &request("", "HEAD", &url, &[VERSION], b""))?;
        if head.starts_with("HTTP/1.1 423") {
            // The home node is down, or an interrupted request has arrived late.
            return None;
        }
        assert!(head.starts_with("HTTP/1.1 200"), "{head}");
        let begin: usize = field(&head, "Upload-Offset")?.parse().unwrap();
        let bytes = content(seed);
        if begin == bytes.len() {
            self.complete
                .insert(format!("/client-{}/{seed}", self.number), seed);
            self.current = None;
            return Some(());
        }
        let offset = begin.to_string();
        let fields = [VERSION, BYTES, ("Upload-Offset", offset.as_str())];
        let patch = request("", "PATCH", &url, &fields, &bytes[begin..]);
        // Only a part of the bytes is sent, and no response is received.
        let sent = patch.len() - random_below(&mut self.random, bytes.len() - begin + 1);
        let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
        // The server may refuse the rest.
        let _ = stream.write_all(&patch[..sent]);
        nodes.interrupted.fetch_add(1, Ordering::Relaxed);
        Some(())
    }
}

/// Returns the content of a file: inline in the log, or a large blob.
fn content(seed: u64) -> Vec<u8> {
    let lengths = [1, 5000, 100_000, 140_000, 1_000_000, 3_000_000];
    let length = lengths[usize::try_from(seed).unwrap() % lengths.len()];
    random_bytes(length, seed)
}

/// Sends a request; returns the head of the response, or `None` without one.
fn exchange(port: u16, request: &[u8]) -> Option<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.write_all(request).ok()?;
    let (mut head, mut byte) = (Vec::new(), [0]);
    while !head.ends_with(b"\r\n\r\n") {
        if stream.read(&mut byte).ok()? == 0 {
            return None;
        }
        head.push(byte[0]);
    }
    String::from_utf8(head).ok()
}

fn field<'h>(head: &'h str, name: &str) -> Option<&'h str> {
    head.lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

/// Returns the paths of all files with an event after a cursor, once for each event.
fn event_paths(server: &Server, mut cursor: String) -> Vec<String> {
    let mut paths = Vec::new();
    loop {
        let target = format!("/events?cursor={cursor}&exclude=");
        let page = server.request(&server.token, "GET", &target, &[], b"").json();
        let events = page["items"].as_array().unwrap();
        if events.is_empty() {
            return paths;
        }
        let path = |event: &Value| event["subject"].as_str().unwrap().to_owned();
        let files = events.iter().filter(|event| event["type"] != "directory.created");
        paths.extend(files.map(path));
        page["cursor"].as_str().unwrap().clone_into(&mut cursor);
    }
}

/// Interrupts so many requests, and kills the two nodes in turn meanwhile.
#[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
fn interrupt(requests: usize, kills: usize) {
    let mut servers = Pair::start();
    let begin = servers
        .home
        .request(&servers.home.token, "GET", "/events?cursor=now", &[], b"");
    let begin = begin.json()["cursor"].as_str().unwrap().to_owned();
    let nodes = Nodes::of(&servers);
    let mut clients: Vec<_> = (1..=CLIENTS).map(Client::new).collect();
    std::thread::scope(|scope| {
        let clients = clients.iter_mut();
        let threads: Vec<_> = clients
            .map(|client| scope.spawn(|| client.work(&nodes, requests)))
            .collect();
        for kill in 1..=kills {
            while nodes.interrupted() < requests * kill / (kills + 1) {
                let is_running = threads.iter().any(|thread| !thread.is_finished());
                assert!(is_running, "all clients have failed");
                std::thread::sleep(Duration::from_millis(1));
            }
            if kill % 2 == 0 {
                nodes.restart(0, &mut servers.home);
            } else {
                nodes.restart(1, &mut servers.other);
            }
        }
    });
    let mut paths = Vec::new();
    for (path, seed) in clients.iter().flat_map(|client| &client.complete) {
        assert!(
            servers.home.get(path).body == content(*seed),
            "{path} has changed"
        );
        paths.push(path.clone());
    }
    let mut events = event_paths(&servers.home, begin);
    events.sort_unstable();
    paths.sort_unstable();
    assert_eq!(events, paths);
    println!("{} files, {} interruptions", paths.len(), nodes.interrupted());
}

#[test]
#[ignore = "slow"]
fn interrupted_uploads_arrive_whole_and_once() {
    interrupt(200, 4);
}

#[test]
#[ignore = "takes minutes"]
fn ten_thousand_interruptions_lose_nothing() {
    interrupt(10_000, 300);
}
