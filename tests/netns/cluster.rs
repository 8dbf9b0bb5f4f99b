//! Cluster of three members and two nodes in network namespaces, with an operator.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use clap::Parser as _;
use filegrid_harness::{Server, poll};
use filegridctl::cli::Cli;
use serde_json::{Value, json};

use crate::netns::member::Member;
use crate::netns::net::{HUB, Net};

/// Host numbers of the nodes. Those of the members begin at 1.
const NODE_HOSTS: [u8; 2] = [11, 12];
const HOSTS: u8 = 12;

/// Node on its own host.
pub(crate) struct Node {
    pub(crate) door: Arc<NodeEndpoint>,
    pub(crate) server: Server,
    /// Node ID, 16 hexadecimal digits.
    pub(crate) id: String,
}

/// Address and credentials of a node. They remain valid while the node is stopped.
pub(crate) struct NodeEndpoint {
    pub(crate) net: Arc<Net>,
    pub(crate) host: u8,
    pub(crate) port: AtomicU16,
    /// Token of a user of the node's association.
    pub(crate) token: String,
}

/// Running cluster. Its fields are dropped in this order.
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    pub(crate) members: Vec<Member>,
    /// Expected texts in ERROR messages of members.
    announced: Vec<&'static str>,
    pub(crate) net: Arc<Net>,
    directory: tempfile::TempDir,
}

impl Node {
    /// Runs an action in the network namespace of the node.
    pub(crate) fn at<T>(&mut self, act: impl FnOnce(&mut Server) -> T) -> T {
        let server = &mut self.server;
        let done = self.door.net.at(self.door.host, || act(server));
        self.door.port.store(self.server.port, Ordering::Relaxed);
        done
    }

    /// Returns paths and sizes of the association's files in the node's local tree.
    pub(crate) fn files(&mut self) -> BTreeSet<(String, u64)> {
        self.at(|server| {
            let directories = server.call("/api/list/dirs", json!({}));
            let directories = directories.as_array().unwrap().iter();
            let paths = directories.map(|entry| entry["path"].as_str().unwrap().to_owned());
            let mut files = BTreeSet::new();
            for path in paths.chain([String::new()]) {
                let params = if path.is_empty() { "/" } else { &path };
                let listed = server.call("/api/list/files", json!({ "Params": params }));
                for entry in listed.as_array().unwrap() {
                    let name = entry["name"].as_str().unwrap();
                    files.insert((format!("{path}/{name}"), entry["size"].as_u64().unwrap()));
                }
            }
            files
        })
    }

    /// Returns paths and sizes of an association's files in the cluster's tree.
    ///
    /// `keys` are API keys of the association. The tree includes the change `after` and all earlier ones.
    pub(crate) fn tree(&mut self, keys: &[String], after: &str) -> Vec<(String, u64)> {
        let mut entries = Value::Null;
        self.at(|server| {
            let token = server.login(keys);
            poll(|| {
                let answer = server.json(&token, "/api/list/tree", &json!({"After": after}));
                let is_there = answer.status == 200;
                if is_there {
                    entries = answer.json();
                }
                is_there
            });
        });
        let files = entries.as_array().unwrap().iter();
        let files = files.filter(|entry| entry["is_dir"] == false);
        let file = |entry: &Value| {
            assert_eq!(
                entry["updated_at"],
                Value::Null,
                "{entry}: each file is written only once"
            );
            let path = entry["path"].as_str().unwrap().to_owned();
            (path, entry["size"].as_u64().unwrap())
        };
        files.map(file).collect()
    }
}

impl Cluster {
    /// Starts a cluster.
    pub(crate) fn start(settings: &[(&str, &str)]) -> Self {
        Self::start_with(settings, |_| {})
    }

    /// Starts a cluster after `prepare` has changed the members' directories.
    pub(crate) fn start_with(settings: &[(&str, &str)], prepare: impl FnOnce(&mut [Member])) -> Self {
        let net = Arc::new(Net::new(HOSTS));
        let mut cluster = Self {
            directory: tempfile::tempdir().unwrap(),
            nodes: Vec::new(),
            members: Vec::new(),
            announced: Vec::new(),
            net,
        };
        let members: Vec<_> = (1..=3)
            .map(|id| format!("{id}@{}", Member::address(id)))
            .collect();
        let made = cluster.made("").to_str().unwrap().to_owned();
        cluster.operator(&["init", &made, "--members", &members.join(",")]);
        for id in 1..=3 {
            let home = cluster.made(&format!("member-{id}"));
            cluster.members.push(Member::new(&cluster.net, id, home));
        }
        prepare(&mut cluster.members);
        cluster.members.iter_mut().for_each(Member::start);
        for host in NODE_HOSTS {
            let node = cluster.node(host, settings, &members.join(","));
            cluster.nodes.push(node);
        }
        cluster
    }

    fn made(&self, name: &str) -> PathBuf {
        self.directory.path().join("made").join(name)
    }

    /// Returns the path of a temporary directory for a test.
    pub(crate) fn scratch(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Starts a node alone to learn its ID, creates its certificate, and connects it to the cluster.
    fn node(&self, host: u8, settings: &[(&str, &str)], members: &str) -> Node {
        let mut server = self.net.at(host, || Server::start_with(settings));
        server.allow_log("metadata cluster unreachable");
        server.allow_log("relay is off");
        // The node had an embedded member before.
        server.allow_log("the metadata cluster has lost its registry");
        let made = self.net.at(host, || {
            let made = server.json(&server.token, "/api/mkdir", &json!({"Params": "/up"}));
            server.terminate();
            made
        });
        assert!(server.wait_for_end().success());
        let id = made.field("filegrid-event").unwrap()[..16].to_owned();
        let directory = self.made("");
        self.operator(&["certificate", "node", directory.to_str().unwrap(), &id]);
        server.set("metadata_members", members);
        server.set("secrets_key", self.made("secrets.key").to_str().unwrap());
        for (key, file) in [
            ("authority", "authority.pem"),
            ("certificate", "certificate.pem"),
            ("key", "key.pem"),
        ] {
            let file = self.made(&format!("node-{id}/{file}"));
            server.set(&format!("metadata_tls_{key}"), file.to_str().unwrap());
        }
        let door = Arc::new(NodeEndpoint {
            net: Arc::clone(&self.net),
            host,
            port: AtomicU16::new(0),
            token: server.token.clone(),
        });
        let mut node = Node { door, server, id };
        node.at(Server::start_again);
        // The node rejects changes until the cluster has admitted it.
        node.at(|server| {
            poll(|| {
                let made = server.json(&server.token, "/api/mkdir", &json!({"Params": "/in"}));
                made.status == 200
            });
        });
        node
    }

    /// Runs `filegridctl cluster` in the namespace that reaches all hosts.
    pub(crate) fn operator(&self, arguments: &[&str]) -> Value {
        self.try_operator(arguments).unwrap()
    }

    pub(crate) fn try_operator(&self, arguments: &[&str]) -> Result<Value, String> {
        let config = self.made("operator/filegridctl.toml");
        let mut all = vec!["filegridctl", "cluster"];
        all.extend(arguments);
        if config.exists() {
            all.extend(["--config", config.to_str().unwrap()]);
        }
        let cli = Cli::try_parse_from(all).unwrap();
        self.net.at(HUB, || cli.run()).map(|report| report.json)
    }

    /// Returns the leader, and waits for one if needed.
    pub(crate) fn leader(&self) -> u8 {
        let mut leader = None;
        poll(|| {
            let status = self.try_operator(&["status"]).unwrap_or_default();
            leader = status["leader"].as_u64();
            leader.is_some()
        });
        u8::try_from(leader.unwrap()).unwrap()
    }

    pub(crate) fn member(&mut self, id: u8) -> &mut Member {
        self.members.iter_mut().find(|member| member.id == id).unwrap()
    }

    /// Starts a fourth member, which waits to be added.
    pub(crate) fn fourth(&mut self) {
        let directory = self.made("");
        self.operator(&["certificate", "member", directory.to_str().unwrap(), "4"]);
        let mut member = Member::new(&self.net, 4, self.made("member-4"));
        member.start();
        self.members.push(member);
    }

    /// Allows members to log an error that contains `text`.
    pub(crate) fn expect_log(&mut self, text: &'static str) {
        self.announced.push(text);
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for member in &self.members {
                eprintln!("member {}:\n{}", member.id, member.log());
            }
            for node in &self.nodes {
                eprintln!("node {}:\n{}", node.id, node.server.log());
            }
            return;
        }
        for member in &self.members {
            let log = member.log();
            for line in log
                .lines()
                .filter(|line| line.contains(" ERROR ") || line.contains("panicked"))
            {
                let mut announced = self.announced.iter();
                assert!(announced.any(|text| line.contains(text)), "{log}");
            }
        }
    }
}

/// Copies a directory recursively.
pub(crate) fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else if entry.file_type().unwrap().is_file() {
            std::fs::copy(entry.path(), &target).unwrap();
        }
    }
}
