//! Exchange of files with a partner while nodes and partner are killed.
//!
//! One flow fetches each file from the partner's directory `out`, and a second one delivers it to `in`. So a file that
//! either flow loses or repeats does not arrive exactly once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::{PartnerFiles, PartnerKind, PartnerServer};
use crate::{Server, poll, random_bytes, until};

/// Time without progress after which the exchange fails. Flows pause for up to 30 seconds.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// Pause between two looks at the flows.
const LOOK_PAUSE: Duration = Duration::from_millis(250);
/// Running jobs of a flow, which are all that one kill can interrupt.
const RUNNING_MAX_COUNT: usize = 4;
/// Start of a name that a killed Pure-FTPd can leave: it renames a file before deleting it.
const HALF_DELETED: &str = ".pureftpd-rename.";

/// Nodes that run the flows.
pub trait FlowNodes {
    /// Returns a node that runs.
    fn front(&self) -> &Server;

    /// Kills the node that runs the flows. Returns when the same or another one serves.
    fn kill_home_node(&mut self);

    /// Waits until the nodes would survive a kill at once.
    fn settle(&self) {}
}

impl FlowNodes for Server {
    fn front(&self) -> &Server {
        self
    }

    fn kill_home_node(&mut self) {
        self.kill_and_restart();
    }
}

/// Files that the partner has taken.
struct Inbox {
    files: PartnerFiles,
    /// Versions of each name. Each arrival of a file has a new one.
    arrivals: BTreeMap<String, BTreeSet<String>>,
    /// Names whose content was wrong.
    damaged: Vec<String>,
    /// True while the partner leaves its files alone.
    is_paused: bool,
}

impl Inbox {
    fn take(&mut self) {
        for arrival in self.files.take("in") {
            if arrival.bytes != content_of(&arrival.name) {
                self.damaged.push(arrival.name.clone());
            }
            let versions = self.arrivals.entry(arrival.name).or_default();
            versions.insert(arrival.version.unwrap_or_else(|| versions.len().to_string()));
        }
    }
}

/// Returns the content of a file whose name begins with its number.
///
/// Some are empty, and some are stored as blobs.
fn content_of(name: &str) -> Vec<u8> {
    let number: u64 = name.get(..5).and_then(|digits| digits.parse().ok()).unwrap_or(0);
    let size = if number % 20 == 7 {
        300_000
    } else {
        number % 20 * 150
    };
    random_bytes(usize::try_from(size).unwrap(), number + 1)
}

struct Exchange<'a> {
    nodes: &'a mut dyn FlowNodes,
    partner: PartnerServer,
    inbox: Arc<Mutex<Inbox>>,
    /// Routes of the flows.
    fetch: String,
    delivery: String,
    /// Number of files that the partner has offered.
    offered: usize,
    /// Files of uncertain jobs that had arrived, and those that had not.
    uncertain: (BTreeSet<String>, BTreeSet<String>),
}

/// Exchanges files with a new server while the home node, the partner or both are killed.
///
/// Panics unless each file arrives exactly once.
#[allow(clippy::disallowed_methods, reason = "a test may sleep and read the clock")]
pub fn exchange(nodes: &mut dyn FlowNodes, kind: PartnerKind, files: usize, kills: usize) {
    let (mut exchange, begun) = (Exchange::begin(nodes, kind), Instant::now());
    let inbox = Arc::downgrade(&exchange.inbox);
    let pause = Duration::from_millis(if kind == PartnerKind::Minio { 10 } else { 1 });
    let taker = std::thread::spawn(move || {
        while let Some(inbox) = inbox.upgrade() {
            let mut inbox = inbox.lock().unwrap();
            if !inbox.is_paused {
                inbox.take();
            }
            drop(inbox);
            std::thread::sleep(pause);
        }
    });
    let (batch, mut busy_kills) = (files / kills, 0);
    let seed = std::env::var("SEED").map_or(1, |seed| seed.parse().unwrap());
    for (round, chance) in random_bytes(kills, seed).into_iter().enumerate() {
        // In these rounds an object store keeps the proof of each delivery.
        let keeps_files = kind == PartnerKind::Minio && round % 4 == 3;
        exchange.inbox.lock().unwrap().is_paused = keeps_files;
        exchange.nodes.settle();
        let arrived = exchange.arrived();
        exchange.offer(batch);
        // Both flows are busy until the last files of the batch.
        let part = 1 + usize::from(chance) * (batch / 2) / 256;
        if round % 2 == 0 {
            exchange.wait_until(|exchange| exchange.left() + part <= batch);
        } else {
            exchange.wait_until(|exchange| exchange.arrived() >= arrived + part);
        }
        busy_kills += usize::from(exchange.arrived() < exchange.offered);
        exchange.kill(round % 3 != 1, round % 3 != 0);
        exchange.wait_until(|exchange| exchange.arrived() >= exchange.offered);
    }
    exchange.inbox.lock().unwrap().is_paused = false;
    exchange.offer(files - exchange.offered);
    exchange.check_end();
    let (had_arrived, had_not) = (exchange.uncertain.0.len(), exchange.uncertain.1.len());
    assert!(
        had_arrived + had_not <= kills * RUNNING_MAX_COUNT,
        "{:?}",
        exchange.uncertain
    );
    assert!(
        busy_kills * 2 >= kills,
        "only {busy_kills} kills have interrupted anything"
    );
    println!(
        "{kind:?}: {files} files, {kills} kills ({busy_kills} with files on their way), {:.0?}; uncertain jobs: \
         {had_arrived} had arrived, {had_not} had not",
        begun.elapsed()
    );
    drop(exchange);
    taker.join().unwrap();
}

impl<'a> Exchange<'a> {
    fn begin(nodes: &'a mut dyn FlowNodes, kind: PartnerKind) -> Self {
        let (partner, node) = (PartnerServer::start(kind), nodes.front());
        let create = |route: &str, fields: &Value| {
            let created = node.json(&node.token, route, fields);
            assert_eq!(created.status, 201, "{}", created.text());
            created.json()["id"].as_str().unwrap().to_owned()
        };
        if kind == PartnerKind::PureFtpd {
            // No flow may take it, or a fetched file would arrive again.
            assert!(partner.files().put(&format!("out/{HALF_DELETED}1.a"), b"1"));
        }
        let target = create("/targets", &partner.target);
        let hub = json!({"path": format!("/hub/{kind:?}")});
        let fetch = json!({
            "from": {"target": target, "path": "/out"}, "to": hub, "after": "delete", "schedule": "* * * * *",
            "settleSeconds": 0,
        });
        let delivery = json!({"from": hub, "to": {"target": target, "path": "/in"}, "after": "delete"});
        let [fetch, delivery] = [fetch, delivery].map(|flow| format!("/flows/{}", create("/flows", &flow)));
        let inbox = Inbox {
            files: partner.files(),
            arrivals: BTreeMap::new(),
            damaged: Vec::new(),
            is_paused: false,
        };
        Self {
            nodes,
            partner,
            inbox: Arc::new(Mutex::new(inbox)),
            fetch,
            delivery,
            offered: 0,
            uncertain: Default::default(),
        }
    }

    fn offer(&mut self, count: usize) {
        let files = self.partner.files();
        for number in self.offered..self.offered + count {
            let name = format!("{number:05} #ü.csv");
            poll(|| files.put(&format!("out/{name}"), &content_of(&name)));
        }
        self.offered += count;
    }

    /// Returns the names in a directory of the partner, after it has started.
    fn names(&self, directory: &str) -> Vec<String> {
        let mut names = None;
        poll(|| {
            names = self.partner.files().names(directory);
            names.is_some()
        });
        let mut names = names.unwrap();
        names.retain(|name| !name.starts_with(HALF_DELETED));
        names
    }

    /// Returns the number of files that are still to be fetched.
    fn left(&self) -> usize {
        self.names("out").len()
    }

    /// Returns the number of names that have arrived.
    fn arrived(&self) -> usize {
        let inbox = self.inbox.lock().unwrap();
        let kept = if inbox.is_paused {
            self.names("in")
        } else {
            Vec::new()
        };
        inbox.arrivals.len()
            + kept
                .iter()
                .filter(|name| !inbox.arrivals.contains_key(*name))
                .count()
    }

    fn kill(&mut self, kills_node: bool, kills_partner: bool) {
        if kills_partner {
            self.partner.kill();
        }
        if kills_node {
            self.nodes.kill_home_node();
        }
        if kills_partner {
            self.partner.start_again();
        }
    }

    /// Sends a request without a body. It may fail during a failover, so callers repeat it.
    fn send(&self, method: &str, route: &str) {
        let node = self.nodes.front();
        node.request(&node.token, method, route, &[], b"");
    }

    fn jobs(&self, flow: &str) -> Vec<Value> {
        let (node, route) = (self.nodes.front(), format!("{flow}/jobs"));
        let page = until(200, || node.request(&node.token, "GET", &route, &[], b"")).json();
        page["items"].as_array().unwrap().clone()
    }

    /// Starts runs, and decides about uncertain jobs, until a condition is true.
    #[allow(clippy::disallowed_methods, reason = "a test may sleep and read the clock")]
    fn wait_until(&mut self, is_so: impl Fn(&Self) -> bool) {
        let (begun, mut looked_at) = (Instant::now(), None::<Instant>);
        while !is_so(self) {
            if looked_at.is_none_or(|at| at.elapsed() > LOOK_PAUSE) {
                self.partner.assert_running();
                self.send("POST", &format!("{}/run", self.fetch));
                let jobs = [self.jobs(&self.fetch), self.jobs(&self.delivery)].concat();
                for job in &jobs {
                    assert_ne!(job["state"], "failed", "{job}");
                    if job["state"] == "uncertain" {
                        self.decide(job);
                    }
                }
                assert!(
                    begun.elapsed() < STALL_TIMEOUT,
                    "{} of {} files have arrived, {} are not fetched; jobs: {}\n{}",
                    self.arrived(),
                    self.offered,
                    self.left(),
                    json!(jobs),
                    self.nodes.front().log()
                );
                looked_at = Some(Instant::now());
            }
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    /// Checks that the node could not know the outcome of a job. Then asks the partner, as a person would.
    fn decide(&mut self, job: &Value) {
        assert_eq!(job["step"], "deliver", "{job}");
        let name = job["path"].as_str().unwrap().rsplit('/').next().unwrap();
        let inbox = self.inbox.lock().unwrap();
        assert!(
            !self.names("in").iter().any(|kept| kept == name),
            "the server shows the outcome: {job}"
        );
        let has_arrived = inbox.arrivals.contains_key(name);
        drop(inbox);
        let route = format!("{}/jobs/{}", self.delivery, job["id"].as_str().unwrap());
        if has_arrived {
            self.send("DELETE", &route);
            self.uncertain.0.insert(name.to_owned());
        } else {
            self.send("POST", &format!("{route}/retry"));
            self.uncertain.1.insert(name.to_owned());
        }
    }

    fn check_end(&mut self) {
        self.wait_until(|exchange| {
            let is_idle = |flow| exchange.jobs(flow).is_empty();
            let has_all = exchange.arrived() >= exchange.offered && exchange.left() == 0;
            has_all && is_idle(&exchange.fetch) && is_idle(&exchange.delivery)
        });
        let mut inbox = self.inbox.lock().unwrap();
        inbox.take();
        let repeated: Vec<_> = inbox
            .arrivals
            .iter()
            .filter(|(_, versions)| versions.len() > 1)
            .collect();
        assert!(repeated.is_empty(), "files have arrived twice: {repeated:?}");
        assert_eq!(
            (inbox.arrivals.len(), &inbox.damaged),
            (self.offered, &Vec::new())
        );
        assert_eq!(self.names("in"), [""; 0], "temporary files are left");
        assert_eq!(
            self.names(".filegrid"),
            [""; 0],
            "the partner has got a cluster backup"
        );
        // Another partner may get the port.
        for flow in [&self.fetch, &self.delivery] {
            poll(|| {
                let node = self.nodes.front();
                matches!(
                    node.request(&node.token, "DELETE", flow, &[], b"").status,
                    204 | 404
                )
            });
        }
        // A job that was given up leaves its source.
        let (node, hub) = (self.nodes.front(), format!("/hub/{:?}/", self.partner.kind));
        assert!(!node.tree().iter().any(|path| path.contains(HALF_DELETED)));
        poll(|| {
            node.tree()
                .iter()
                .filter(|path| path.starts_with(&hub) && path.ends_with(".csv"))
                .count()
                == self.uncertain.0.len()
        });
    }
}
