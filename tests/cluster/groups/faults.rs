//! Random faults under load: no confirmed file is lost, and no read is stale.
//!
//! `FILEGRID_FAULTS` sets their number, and `SEED` their order.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};
use std::time::Duration;

use filegrid_harness::{form, random_bytes, request, until};
use filegrid_journal::sim::Random;

use super::Cluster;
use crate::cluster::relay::SuspendedProcess;

const WRITERS_COUNT: usize = 3;
/// Files of a writer, which it overwrites in turn.
const NAMES_COUNT: u64 = 20;

/// Clients that use any node.
struct Load {
    token: String,
    ports: Vec<AtomicU16>,
    /// Highest confirmed version of each file of each writer.
    confirmed: Vec<Vec<AtomicU64>>,
    uploads: AtomicU64,
    is_over: AtomicBool,
}

/// Returns a version of a file. Each fifth one is large.
fn content(version: u64) -> Vec<u8> {
    let size = if version % 5 == 1 { 300_000 } else { 3000 };
    [version.to_le_bytes().to_vec(), random_bytes(size, version)].concat()
}

/// Asserts that bytes are a whole version of a file, and not older than `least`.
fn assert_current(name: &str, bytes: &[u8], least: u64) {
    let version = u64::from_le_bytes(bytes[..8].try_into().unwrap());
    assert!(bytes == content(version), "{name} is damaged");
    assert!(
        version >= least,
        "{name} has version {version} after {least} was confirmed"
    );
}

impl Load {
    /// Returns status and body; `None` if the connection breaks.
    fn send(&self, node: u64, method: &str, target: &str, body: &[u8]) -> Option<(u16, Vec<u8>)> {
        let port = self.ports[node as usize % self.ports.len()].load(Ordering::Relaxed);
        let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
        stream.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
        let fields = [
            ("Connection", "close"),
            ("Content-Type", "multipart/form-data; boundary=b0"),
        ];
        stream
            .write_all(&request(&self.token, method, target, &fields, body))
            .ok()?;
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).ok()?;
        let mut fields = [httparse::EMPTY_HEADER; 64];
        let mut head = httparse::Response::new(&mut fields);
        let httparse::Status::Complete(start) = head.parse(&bytes).ok()? else {
            return None;
        };
        let length = head
            .headers
            .iter()
            .find(|field| field.name.eq_ignore_ascii_case("content-length"))?;
        let is_whole = length.value == (bytes.len() - start).to_string().as_bytes();
        is_whole.then(|| (head.code.unwrap(), bytes[start..].to_vec()))
    }

    /// Uploads through one node and reads through another, until the test is over.
    #[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
    fn work(&self, writer: usize) {
        for version in (1..).take_while(|_| !self.is_over.load(Ordering::Relaxed)) {
            let (name, confirmed) = (
                format!("{writer}-{}", version % NAMES_COUNT),
                &self.confirmed[writer],
            );
            let upload = form(&[("f", &name, &content(version))], None);
            match self.send(version, "POST", "/api/upload", &upload) {
                Some((200, _)) => {
                    confirmed[(version % NAMES_COUNT) as usize].store(version, Ordering::SeqCst);
                    self.uploads.fetch_add(1, Ordering::Relaxed);
                }
                _ => std::thread::sleep(Duration::from_millis(100)),
            }
            let (other, index) = ((writer + 1) % WRITERS_COUNT, version * 7 % NAMES_COUNT);
            let (name, least) = (
                format!("{other}-{index}"),
                self.confirmed[other][index as usize].load(Ordering::SeqCst),
            );
            match self.send(
                version / 2,
                "GET",
                &format!("/api/download/single?path=/{name}"),
                b"",
            ) {
                Some((200, bytes)) => assert_current(&name, &bytes, least),
                Some((404, _)) => assert_eq!(least, 0, "{name} is lost"),
                _ => {}
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

/// Ends the load also after a panic.
struct Ending<'a>(&'a Load);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Ordering::Relaxed);
    }
}

/// Causes one fault that two replicas survive, and ends it.
fn cause_fault(cluster: &mut Cluster, random: &mut Random) -> String {
    let (node, kind) = (random.below(2) as usize, random.below(6));
    let id = cluster.ids[node];
    let is_out = |cluster: &Cluster| cluster.wait_until(|group| !group.in_sync.contains_key(&id));
    match kind {
        0 => cluster.nodes[node].kill_and_restart(),
        1 => cluster.nodes[node].stop_and_restart(),
        2 => {
            let _stopped = SuspendedProcess::begin(&cluster.nodes[node]);
            is_out(cluster);
        }
        3 => {
            cluster.kill(node);
            is_out(cluster);
            cluster.nodes[node].start_again();
        }
        4 => {
            (0..2).for_each(|node| cluster.kill(node));
            cluster.nodes.iter_mut().for_each(|node| node.start_again());
        }
        _ => {
            cluster.member.stop();
            cluster.member.start();
        }
    }
    format!("fault {kind} of node {node}")
}

#[test]
fn no_confirmed_file_is_lost_and_no_read_is_stale() {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let mut random = Random::new(number("SEED", 1));
    let mut cluster = Cluster::replicated(2, &[("token_lifetime_s", "86400")]);
    let load = Load {
        token: cluster.nodes[0].token.clone(),
        ports: cluster.nodes.iter().map(|node| node.port.into()).collect(),
        confirmed: (0..WRITERS_COUNT)
            .map(|_| (0..NAMES_COUNT).map(|_| 0.into()).collect())
            .collect(),
        uploads: 0.into(),
        is_over: false.into(),
    };
    std::thread::scope(|scope| {
        let (load, _ending) = (&load, Ending(&load));
        (0..WRITERS_COUNT).for_each(|writer| drop(scope.spawn(move || load.work(writer))));
        for _ in 0..number("FILEGRID_FAULTS", 5) {
            println!("{}", cause_fault(&mut cluster, &mut random));
            for (port, node) in load.ports.iter().zip(&cluster.nodes) {
                port.store(node.port, Ordering::Relaxed);
            }
            let uploads = load.uploads.load(Ordering::Relaxed);
            // Only an upload after the fault shows that the configuration is one after it.
            cluster.wait_until(|_| load.uploads.load(Ordering::Relaxed) > uploads + 20);
            cluster.wait_until(|group| group.in_sync.len() == 2);
        }
    });
    for (writer, names) in load.confirmed.iter().enumerate() {
        for (index, least) in names
            .iter()
            .map(|least| least.load(Ordering::SeqCst))
            .enumerate()
            .filter(|(_, least)| *least > 0)
        {
            let name = format!("/{writer}-{index}");
            assert_current(&name, &until(200, || cluster.nodes[1].get(&name)).body, least);
        }
    }
}
