//! Clients that send requests during failures, and record the responses.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use filegrid_harness::{form, poll, request};
use serde_json::{Value, json};

use crate::netns::cluster::{Cluster, NodeEndpoint};

/// Pause between two requests of a client, which leaves CPU time to the other processes.
const PAUSE: Duration = Duration::from_millis(10);

/// Complete HTTP response.
struct Answer {
    status: u16,
    head: String,
    body: Vec<u8>,
}

/// Sends a request to a node. Returns `None` if the response is incomplete and the outcome unknown.
fn ask(door: &NodeEndpoint, method: &str, target: &str, kind: &str, body: &[u8]) -> Option<Answer> {
    let address = SocketAddr::from(([127, 0, 0, 1], door.port.load(Ordering::Relaxed)));
    let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(5)).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let fields = [("Content-Type", kind), ("Connection", "close")];
    stream
        .write_all(&request(&door.token, method, target, &fields, body))
        .ok()?;
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).ok()?;
    let end = bytes.windows(4).position(|four| four == b"\r\n\r\n")?;
    let head = String::from_utf8_lossy(&bytes[..end]).to_ascii_lowercase();
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "))?;
    let body = bytes[end + 4..].to_vec();
    (body.len() == length.parse::<usize>().unwrap()).then_some(())?;
    // This response says as little about the outcome as a closed connection.
    let is_cut_off = serde_json::from_slice::<Value>(&body).is_ok_and(|problem| problem["code"] == "cut-off");
    (!is_cut_off).then_some(())?;
    let status = head.split(' ').nth(1)?.parse().unwrap();
    Some(Answer { status, head, body })
}

impl Answer {
    /// Returns true if the request succeeded. Any other response must be a 503 with `Retry-After`.
    fn is_done(&self) -> bool {
        if self.status == 200 {
            return true;
        }
        let text = String::from_utf8_lossy(&self.body);
        assert_eq!(self.status, 503, "{text}");
        assert!(self.head.contains("\r\nretry-after: "), "{}", self.head);
        false
    }
}

/// Outcomes of the uploads to a node.
#[derive(Default)]
struct UploadOutcomes {
    /// Paths and sizes of acknowledged files.
    acknowledged: Mutex<BTreeSet<(String, u64)>>,
    /// Paths and sizes of files whose upload had no response. They may exist.
    unknown: Mutex<BTreeSet<(String, u64)>>,
    refused: AtomicU64,
}

struct Shared {
    stop: AtomicBool,
    nodes: Vec<UploadOutcomes>,
    /// Last acknowledged number in the description of the account.
    described: AtomicU64,
}

/// Running clients.
pub(crate) struct Load {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Load {
    /// Starts a client for each node that uploads files.
    pub(crate) fn of_uploads(cluster: &Cluster) -> Self {
        Self::uploading(cluster, &[0, 1])
    }

    /// Starts clients that upload files to the given nodes.
    fn uploading(cluster: &Cluster, nodes: &[usize]) -> Self {
        let shared = Arc::new(Shared {
            stop: AtomicBool::new(false),
            nodes: cluster.nodes.iter().map(|_| UploadOutcomes::default()).collect(),
            described: AtomicU64::new(0),
        });
        let mut load = Self {
            shared,
            threads: Vec::new(),
        };
        for number in nodes.iter().copied() {
            let door = &cluster.nodes[number].door;
            load.run(door, move |shared, door| shared.upload(number, door));
        }
        load
    }

    /// Starts uploads to both nodes, and changes of an account.
    ///
    /// The account belongs to the first node's association, and clients read it on both nodes.
    pub(crate) fn begin(cluster: &mut Cluster) -> Self {
        let load = Self::of_uploads(cluster);
        load.with_account(cluster, 0)
    }

    /// Starts uploads to the second node and changes to its account. The first node only reads the account.
    pub(crate) fn beside_the_first(cluster: &mut Cluster) -> Self {
        let load = Self::uploading(cluster, &[1]);
        load.with_account(cluster, 1)
    }

    fn with_account(self, cluster: &mut Cluster, node: usize) -> Self {
        let mut load = self;
        let account =
            cluster.nodes[node].at(|server| server.add_account("counter", "secret secret", "/", "RO"));
        let writer = Arc::clone(&cluster.nodes[node].door);
        load.run(&writer, move |shared, door| shared.describe(door, account));
        for node in &cluster.nodes {
            let door = Arc::new(NodeEndpoint {
                net: Arc::clone(&node.door.net),
                host: node.door.host,
                port: node.door.port.load(Ordering::Relaxed).into(),
                token: writer.token.clone(),
            });
            let (own, is_writers) = (Arc::clone(&node.door), node.door.host == writer.host);
            load.run(&door, move |shared, door| {
                shared.read(&own, door, account, is_writers);
            });
        }
        load
    }

    fn run(&mut self, door: &Arc<NodeEndpoint>, work: impl FnOnce(&Shared, &NodeEndpoint) + Send + 'static) {
        let (shared, door) = (Arc::clone(&self.shared), Arc::clone(door));
        self.threads.push(std::thread::spawn(move || {
            door.net.at(door.host, || work(&shared, &door));
        }));
    }

    /// Waits until a node has acknowledged `more` further uploads.
    #[track_caller]
    pub(crate) fn uploads(&self, node: usize, more: usize) {
        let count = || self.shared.nodes[node].acknowledged.lock().unwrap().len();
        let before = count();
        poll(|| self.has_failed() || count() >= before + more);
    }

    /// Waits until `more` further changes of the account are acknowledged, which requires a leader.
    #[track_caller]
    pub(crate) fn descriptions(&self, more: u64) {
        let count = || self.shared.described.load(Ordering::Relaxed);
        let before = count();
        poll(|| self.has_failed() || count() >= before + more);
    }

    /// Waits until a node rejects uploads.
    #[track_caller]
    pub(crate) fn refusals(&self, node: usize) {
        let count = || self.shared.nodes[node].refused.load(Ordering::Relaxed);
        let before = count();
        poll(|| self.has_failed() || count() > before + 3);
    }

    /// Returns the number of rejected uploads.
    pub(crate) fn refused(&self, node: usize) -> u64 {
        self.shared.nodes[node].refused.load(Ordering::Relaxed)
    }

    fn has_failed(&self) -> bool {
        self.threads.iter().any(JoinHandle::is_finished)
    }

    /// Stops the clients, and asserts that all nodes have exactly the acknowledged files.
    ///
    /// Uploads without a response may exist too.
    pub(crate) fn verify(self, cluster: &mut Cluster) {
        self.shared.stop.store(true, Ordering::Relaxed);
        for thread in self.threads {
            thread.join().unwrap();
        }
        for node in &mut cluster.nodes {
            node.at(|server| poll(|| server.probe("/readyz").status == 200));
        }
        for (number, told) in self.shared.nodes.iter().enumerate() {
            let acknowledged = told.acknowledged.lock().unwrap();
            if acknowledged.is_empty() {
                continue;
            }
            let unknown = told.unknown.lock().unwrap();
            let (keys, last) = cluster.nodes[number].at(|server| {
                let mut last = String::new();
                poll(|| {
                    let made = server.json(&server.token, "/api/mkdir", &json!({"Params": "/last"}));
                    last = made.field("filegrid-event").unwrap_or_default().to_owned();
                    made.status == 200
                });
                (server.keys().to_vec(), last)
            });
            let own = cluster.nodes[number].files();
            for node in &mut cluster.nodes {
                let tree = node.tree(&keys, &last);
                let there: BTreeSet<_> = tree.iter().cloned().collect();
                assert_eq!(there.len(), tree.len(), "the tree contains an entry twice");
                let missing: Vec<_> = acknowledged.difference(&there).collect();
                assert!(
                    missing.is_empty(),
                    "files acknowledged by node {number} are missing: {missing:?}"
                );
                let strange = there
                    .iter()
                    .filter(|file| !acknowledged.contains(file) && !unknown.contains(file));
                assert_eq!(strange.count(), 0);
                assert_eq!(there, own, "the cluster's tree must equal that of node {number}");
            }
        }
    }
}

impl Shared {
    fn is_running(&self) -> bool {
        #[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
        std::thread::sleep(PAUSE);
        !self.stop.load(Ordering::Relaxed)
    }

    fn upload(&self, node: usize, door: &NodeEndpoint) {
        let told = &self.nodes[node];
        let mut number = 0;
        while self.is_running() {
            number += 1;
            let (directory, name) = (format!("/d{}", number / 50), format!("f{number}"));
            let content = vec![b'x'; 10 + number % 90];
            let meta = json!({"files": [{"field": "f", "path": directory}]});
            let body = form(&[("f", &name, &content)], Some(meta));
            let file = (format!("{directory}/{name}"), content.len() as u64);
            let answer = ask(
                door,
                "POST",
                "/api/upload",
                "multipart/form-data; boundary=b0",
                &body,
            );
            match answer.map(|answer| answer.is_done()) {
                Some(true) => drop(told.acknowledged.lock().unwrap().insert(file)),
                Some(false) => drop(told.refused.fetch_add(1, Ordering::Relaxed)),
                None => drop(told.unknown.lock().unwrap().insert(file)),
            }
        }
    }

    /// Writes increasing numbers to the description of an account.
    fn describe(&self, door: &NodeEndpoint, account: u64) {
        let mut number = 0;
        while self.is_running() {
            number += 1;
            let change = json!({"Id": account, "Description": number.to_string()}).to_string();
            let answer = ask(
                door,
                "PATCH",
                "/ftpaccounts",
                "application/json",
                change.as_bytes(),
            );
            if answer.is_some_and(|answer| answer.is_done()) {
                self.described.store(number, Ordering::Relaxed);
            }
        }
    }

    /// Reads the description repeatedly, and asserts that its number never decreases.
    ///
    /// On the node that acknowledged a change, the change must be visible, even after the node was killed.
    fn read(&self, own: &NodeEndpoint, door: &NodeEndpoint, account: u64, is_writers: bool) {
        let mut last = None;
        let target = format!("/ftpaccounts/id/{account}");
        while self.is_running() {
            let port = own.port.load(Ordering::Relaxed);
            door.port.store(port, Ordering::Relaxed);
            let acknowledged = self.described.load(Ordering::Relaxed);
            let Some(answer) = ask(door, "GET", &target, "application/json", b"") else {
                continue;
            };
            // A newly admitted node does not have the other node's accounts yet.
            if answer.status != 200 && last.is_none() {
                continue;
            }
            if !answer.is_done() || own.port.load(Ordering::Relaxed) != port {
                continue;
            }
            let account: Value = serde_json::from_slice(&answer.body).unwrap();
            let read = account["description"].as_str().unwrap().parse().unwrap_or(0);
            let seen = last.replace(read).unwrap_or(0);
            assert!(read >= seen, "the account changed back from {seen} to {read}");
            assert!(
                !is_writers || read >= acknowledged,
                "{acknowledged} was acknowledged, but the node returned {read}"
            );
        }
    }
}
