//! Rolling upgrade of the example cluster from the last version, as in `docs/guides/upgrade.md`.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::Ordering;

use filegrid_harness::example_cluster::{ExampleCluster, curl, tokens};
use filegrid_harness::ftp::PASSWORD;
use filegrid_harness::signal::{self, Signal};
use filegrid_harness::{built_programs, poll, ports};
use serde_json::{Value, json};

use crate::netns::site::Site;
use crate::upgrade::clients::Clients;
use crate::upgrade::release_programs;

/// Processes of the example cluster, by their directories.
pub(super) struct Cluster {
    home: PathBuf,
    port: u16,
    processes: BTreeMap<String, Child>,
}

impl Cluster {
    /// Starts a member or a node with the programs in a directory.
    pub(super) fn start(&mut self, directory: &str, programs: &Path) {
        let mut command = match directory.strip_prefix("node-") {
            None => {
                let mut command = Command::new(programs.join("filegrid-meta"));
                command.args(["--config", "filegrid-meta.toml"]);
                command
            }
            Some(number) => {
                let first = self.port + 10 * number.parse::<u16>().unwrap();
                let at = |listener: u16| format!("127.0.0.1:{}", first + listener);
                let mut command = Command::new(programs.join("filegrid"));
                command.args(["--config", "filegrid.toml", "--data", "data"]);
                command.env("FILEGRID_TARGET_NETWORKS", "127.0.0.1");
                for (listener, option) in (1..).zip(["--listen", "--listen-tls", "--admin", "--metrics"]) {
                    command.arg(option).arg(at(listener));
                }
                for (listener, key) in (5..).zip(["FTP", "FTPS", "SFTP", "RELAY"]) {
                    command.env(format!("FILEGRID_{key}"), at(listener));
                }
                command
            }
        };
        let path = self.home.join(directory);
        let log = File::options().append(true).open(path.join("log")).unwrap();
        command.current_dir(path).stdout(Stdio::null()).stderr(log);
        let process = command.spawn().unwrap();
        self.processes.insert(directory.to_owned(), process);
    }

    /// Stops a process in order, and starts it with other programs.
    pub(super) fn replace(&mut self, directory: &str, programs: &Path) {
        let mut process = self.processes.remove(directory).unwrap();
        signal::send(process.id(), Signal::TERM);
        assert!(process.wait().unwrap().success(), "{directory}: see its log");
        self.start(directory, programs);
    }

    /// Runs `filegridctl` of the new version.
    pub(super) fn ctl(&self, arguments: &[&str]) -> Result<Value, String> {
        let output = Command::new(built_programs::directory().join("filegridctl"))
            .arg("--config")
            .arg(self.home.join("cluster/operator/filegridctl.toml"))
            .arg("--json")
            .args(arguments)
            .output()
            .unwrap();
        if output.status.success() {
            return Ok(serde_json::from_slice(&output.stdout).unwrap_or_default());
        }
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }

    /// Asserts that the operator's command and the API of the first node both refuse to raise the version.
    fn refuses_to_raise(&self, named: &str) {
        let refused = self.ctl(&["cluster", "raise-version"]).unwrap_err();
        assert!(refused.contains(named), "{refused}");
        let refused = self.admin(0, "POST", "/admin/cluster-version/raise");
        assert!(
            refused["detail"]
                .as_str()
                .is_some_and(|text| text.contains(named)),
            "{refused}"
        );
    }

    /// Sends a request to the operator's API of a node.
    fn admin(&self, index: usize, method: &str, path: &str) -> Value {
        let files = ["node-1", "node-2"].map(|node| self.home.join(node).join("data/operator.token"));
        let token = files
            .iter()
            .find_map(|file| std::fs::read_to_string(file).ok())
            .unwrap();
        let token = format!("Authorization: Bearer {}", token.trim());
        let url = format!(
            "http://127.0.0.1:{}{path}",
            usize::from(self.port) + 10 * index + 13
        );
        serde_json::from_str(&curl(&["-X", method, &url, "-H", &token])).unwrap()
    }

    /// Waits until the cluster version and the levels of the members, then of both nodes, are these.
    fn wait_for_levels(&self, expected: [&str; 6]) {
        poll(|| {
            let shown = self.ctl(&["cluster", "version"]).unwrap_or_default();
            let level = |kind: &str, id: &str| {
                let mut all = shown[kind].as_array().into_iter().flatten();
                all.find(|one| one["id"] == id)
                    .map_or(Value::Null, |one| one["level"].clone())
            };
            let members = ["1", "2", "3"].map(|id| level("members", id));
            let nodes = [0, 1].map(|index| level("nodes", &self.node_id(index)));
            json!([&[shown["version"].clone()][..], &members[..], &nodes[..]].concat()) == json!(expected)
        });
    }

    fn node_id(&self, index: usize) -> String {
        let link = std::fs::read_link(self.home.join(format!("node-{}", index + 1))).unwrap();
        link.to_str()
            .unwrap()
            .strip_prefix("cluster/node-")
            .unwrap()
            .to_owned()
    }

    /// Stops a process, and asserts that other programs refuse its data directory. Leaves it stopped.
    fn refuses_to_start(&mut self, directory: &str, programs: &Path) {
        self.replace(directory, programs);
        let process = self.processes.get_mut(directory).unwrap();
        poll(|| process.try_wait().unwrap().is_some());
        let log = std::fs::read_to_string(self.home.join(directory).join("log")).unwrap();
        assert!(
            log.contains("it was written by filegrid 0.6.0"),
            "{directory}: {log}"
        );
    }

    /// Replaces a member, and waits until it has applied the entries that the others have by now.
    fn replace_member(&mut self, id: u64, programs: &Path) {
        self.replace(&format!("cluster/member-{id}"), programs);
        let mut expected = None;
        poll(|| {
            let Ok(status) = self.ctl(&["cluster", "status"]) else {
                return false;
            };
            let members = status["members"].as_array().unwrap();
            let applied = |is_own: bool| {
                let members = members.iter().filter(|member| (member["id"] == id) == is_own);
                members.filter_map(|member| member["applied"].as_u64()).max()
            };
            let expected = expected.get_or_insert_with(|| applied(false));
            status["leader"].is_u64() && applied(true) >= *expected
        });
    }

    /// Replaces a node while clients use the cluster. Their requests may fail until it is ready again.
    fn replace_node(&mut self, index: usize, programs: &Path, clients: &Clients) {
        let directory = format!("node-{}", index + 1);
        let id = &self.node_id(index);
        poll(|| self.ctl(&["node", "drain", id]).is_ok());
        clients.restarts[index].fetch_add(1, Ordering::AcqRel);
        self.replace(&directory, programs);
        poll(|| self.ctl(&["node", "undrain", id]).is_ok());
        let ready = format!(
            "http://127.0.0.1:{}/readyz",
            usize::from(self.port) + 10 * index + 14
        );
        poll(|| curl(&["-o", "/dev/null", "-w", "%{http_code}", &ready]) == "200");
        // The nodes relay requests to each other again.
        for (home, node) in [(index, 1 - index), (1 - index, index)] {
            poll(|| clients.is_served(home, node));
        }
        clients.restarts[index].fetch_add(1, Ordering::AcqRel);
    }

    /// Waits until both groups have both their replicas in sync.
    pub(super) fn wait_for_copies(&self) {
        poll(|| {
            let list = self.ctl(&["group", "list"]).unwrap_or_default();
            (list["groups"].as_array()).is_some_and(|groups| Site::has_all_copies(groups, 2))
        });
    }

    /// Waits until each node is the primary of the group that it has created.
    pub(super) fn wait_for_failback(&self) {
        poll(|| {
            self.wait_for_copies();
            let list = self.ctl(&["group", "list"]).unwrap_or_default();
            let is_home = |group: &Value| group["primary"] == group["id"];
            (list["groups"].as_array()).is_some_and(|groups| groups.iter().all(is_home))
        });
    }

    pub(super) fn kill(&mut self, directory: &str) {
        let process = self.processes.get_mut(directory).unwrap();
        process.kill().and_then(|()| process.wait()).unwrap();
    }

    /// Kills a node, and waits until the other one serves both associations.
    fn fail_over(&mut self, lost: usize, clients: &Clients) {
        self.kill(&format!("node-{}", lost + 1));
        for home in [0, 1] {
            poll(|| clients.is_served(home, 1 - lost));
        }
    }

    /// Asserts that one node alone has all files, and then starts the other one on an empty disk.
    fn lose_node(&mut self, lost: usize, clients: &Clients, stored: &[Vec<String>; 2]) {
        self.wait_for_copies();
        self.fail_over(lost, clients);
        let directory = format!("node-{}", lost + 1);
        std::fs::remove_dir_all(self.home.join(&directory).join("data")).unwrap();
        for (home, names) in stored.iter().enumerate() {
            clients.check_at(home, |_| 1 - lost, names);
        }
        self.start(&directory, built_programs::directory());
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for process in self.processes.values_mut() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

/// Stops the clients, also if the test fails.
struct StopAtEnd<'c>(&'c Clients);

impl Drop for StopAtEnd<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Ordering::Release);
    }
}

/// Creates the example cluster with the programs of a release, and an account in both associations.
///
/// Also returns the keys of these, and a token of each.
pub(super) fn create(home: &Path, port: u16, programs: &Path) -> (Cluster, Vec<String>, Vec<String>) {
    let example = ExampleCluster::start(home, port, programs, 1);
    let tokens = tokens(&example, port);
    for (token, node) in tokens.iter().zip(1..) {
        let url = format!("http://127.0.0.1:{}/ftpaccounts/create", port + 10 * node + 1);
        let account = json!({"Username": "anna", "Password": PASSWORD, "Chroot": "/", "AccessRights": "RW"});
        let created = curl(&[&url, "-H", token, "--json", &account.to_string()]);
        assert!(created.contains("\"id\""), "{created}");
    }
    let associations = example
        .all("AssociationKey")
        .iter()
        .map(ToString::to_string)
        .collect();
    drop(example);
    let mut cluster = Cluster {
        home: home.to_owned(),
        port,
        processes: BTreeMap::new(),
    };
    let members = (1..=3).map(|id| format!("cluster/member-{id}"));
    for directory in members.chain((1..=2).map(|number| format!("node-{number}"))) {
        cluster.start(&directory, programs);
    }
    (cluster, associations, tokens)
}

#[test]
#[ignore = "takes minutes; needs history, curl"]
fn a_cluster_is_upgraded_while_clients_use_it() {
    let old = release_programs::last();
    let new = built_programs::directory();
    let directory = tempfile::tempdir().unwrap();
    let port = ports::reserve();
    let (mut cluster, associations, tokens) = create(directory.path(), port, &old);
    let url = format!("http://127.0.0.1:{}/configurations/main", port + 11);
    let document =
        r#"{"accounts": {"bert": {"accessRights": "RO", "chroot": "/", "password": "a long password"}}}"#;
    let configure = |token: &str| curl(&["-X", "PUT", &url, "-H", token, "--json", document]);
    let clients = Clients {
        port,
        associations,
        directory: directory.path().to_owned(),
        restarts: Default::default(),
        is_over: false.into(),
    };
    for (home, node) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        poll(|| clients.is_served(home, node));
    }
    let stored = std::thread::scope(|scope| {
        let running = [0, 1].map(|home| {
            scope.spawn({
                let clients = &clients;
                move || clients.run(home)
            })
        });
        let stop = StopAtEnd(&clients);
        // One machine after the other: the third one has no node.
        cluster.replace_member(1, new);
        cluster.replace_node(0, new, &clients);
        // The old processes know this command, so it needs no later cluster version.
        let created = configure(&tokens[0]);
        assert!(created.contains("\"created\""), "{created}");
        cluster.replace_member(2, new);
        cluster.replace_node(1, new, &clients);
        cluster.replace_member(3, new);
        drop(stop);
        running.map(|client| client.join().unwrap())
    });
    for (home, names) in stored.iter().enumerate() {
        assert!(!names.is_empty());
        clients.check_at(home, |number| number % 2, names);
    }
    cluster.ctl(&["cluster", "raise-version"]).unwrap();
    cluster.ctl(&["fsck"]).unwrap();
    assert_eq!(cluster.ctl(&["lost"]).unwrap(), json!([]));
    for directory in cluster.processes.keys() {
        let log = std::fs::read_to_string(cluster.home.join(directory).join("log")).unwrap();
        assert!(!log.contains(" ERROR "), "{directory}: {log}");
    }

    // The data of the old version gets copies, from which each node alone serves all files.
    cluster.ctl(&["cluster", "enable-groups"]).unwrap();
    for lost in [0, 1] {
        cluster.lose_node(lost, &clients, &stored);
    }
}

#[test]
#[ignore = "takes minutes; needs history, curl"]
fn groups_fail_over_in_both_directions_while_versions_are_mixed() {
    let (old, new) = (&release_programs::last(), built_programs::directory());
    let (directory, port) = (tempfile::tempdir().unwrap(), ports::reserve());
    let (mut cluster, associations, _) = create(directory.path(), port, old);
    let clients = Clients {
        port,
        associations,
        directory: directory.path().to_owned(),
        // A change of primary can end any request, so a node always counts as restarting.
        restarts: [1.into(), 1.into()],
        is_over: false.into(),
    };
    poll(|| cluster.ctl(&["cluster", "enable-groups"]).is_ok());
    cluster.wait_for_copies();
    let stored = std::thread::scope(|scope| {
        let clients = &clients;
        let running = [0, 1].map(|home| scope.spawn(move || clients.run(home)));
        let stop = StopAtEnd(clients);
        cluster.replace_member(1, new);
        cluster.replace("node-1", new);
        // Each version takes over from the other one, and then sends it a catch-up.
        for (lost, programs) in [(0, new), (1, old.as_path())] {
            cluster.wait_for_failback();
            cluster.fail_over(lost, clients);
            cluster.start(&format!("node-{}", lost + 1), programs);
        }
        cluster.wait_for_copies();
        cluster.replace_member(2, new);
        cluster.replace("node-2", new);
        cluster.replace_member(3, new);
        drop(stop);
        running.map(|client| client.join().unwrap())
    });
    poll(|| cluster.ctl(&["cluster", "raise-version"]).is_ok());
    assert!(stored.iter().all(|names| !names.is_empty()));
    for lost in [0, 1] {
        cluster.lose_node(lost, &clients, &stored);
    }
    assert_eq!(cluster.ctl(&["lost"]).unwrap(), json!([]));
}

#[test]
#[ignore = "takes minutes; needs history, curl"]
fn the_cluster_version_is_raised_only_after_the_upgrade() {
    let (old, new) = (&release_programs::below_own_level(), built_programs::directory());
    let directory = tempfile::tempdir().unwrap();
    let (mut cluster, _, tokens) = create(directory.path(), ports::reserve(), old);
    let undrain = |cluster: &Cluster| poll(|| cluster.ctl(&["node", "undrain", &cluster.node_id(0)]).is_ok());
    undrain(&cluster);

    // A new node and a new `filegridctl` meet an old leader, and then a new follower that would forward to it.
    cluster.replace("node-1", new);
    let admin = ("127.0.0.1", cluster.port + 13);
    poll(|| TcpStream::connect(admin).is_ok());
    cluster.refuses_to_raise("member 1 still runs version 0.5");
    cluster.replace_member(1, new);
    cluster.wait_for_levels(["0.5", "0.6", "0.5", "0.5", "0.6", "0.5"]);
    cluster.refuses_to_raise("member 2 still runs version 0.5");

    // The console of each version shows the node of the other one.
    for (asked, other, version) in [(0, 1, "0.5.0"), (1, 0, env!("CARGO_PKG_VERSION"))] {
        poll(|| {
            let status = cluster.admin(asked, "GET", "/admin/status");
            let mut items = status["items"].as_array().unwrap().iter();
            items.any(|item| item["node"] == cluster.node_id(other) && item["version"] == version)
        });
        for list in ["/admin/sessions", "/admin/failures", "/admin/history"] {
            assert_eq!(
                cluster.admin(asked, "GET", list)["unavailableNodes"],
                json!([]),
                "{list}"
            );
        }
    }

    cluster.replace_member(2, new);
    cluster.replace_member(3, new);
    // While the members elect a leader, their refusal cannot name a node.
    cluster.wait_for_levels(["0.5", "0.6", "0.6", "0.6", "0.6", "0.5"]);
    let old_node = format!("node {} still runs version 0.5", cluster.node_id(1));
    cluster.refuses_to_raise(&old_node);
    cluster.replace("node-2", new);
    cluster.wait_for_levels(["0.5", "0.6", "0.6", "0.6", "0.6", "0.6"]);

    // Until the version is raised, each process can be rolled back. A built-in role only supplies values meanwhile.
    let url = format!("http://127.0.0.1:{}/ftpaccounts", cluster.port + 21);
    let request = json!({"Username": "acme", "Password": PASSWORD, "Role": "partner"}).to_string();
    let partner = || {
        let accounts: Value = serde_json::from_str(&curl(&[&url, "-H", &tokens[1]])).unwrap_or_default();
        let mut accounts = accounts.as_array().into_iter().flatten();
        accounts.find(|account| account["username"] == "acme").cloned()
    };
    poll(|| {
        curl(&[&format!("{url}/create"), "-H", &tokens[1], "--json", &request]);
        partner().is_some()
    });
    let created = partner().unwrap();
    assert!(
        created["role"].is_null() && created["allowSharing"] == false,
        "{created}"
    );
    cluster.replace("node-2", old);
    let address = ("127.0.0.1", cluster.port + 21);
    poll(|| TcpStream::connect(address).is_ok() && partner().is_some());
    assert_eq!(partner().unwrap()["folders"], created["folders"]);
    cluster.refuses_to_raise(&format!("node {} ", cluster.node_id(1)));
    cluster.replace_member(3, old);
    cluster.wait_for_levels(["0.5", "0.6", "0.6", "0.5", "0.6", "0.5"]);
    cluster.replace("node-2", new);
    cluster.replace_member(3, new);
    cluster.wait_for_levels(["0.5", "0.6", "0.6", "0.6", "0.6", "0.6"]);

    assert_eq!(
        cluster.ctl(&["cluster", "raise-version"]).unwrap()["version"],
        "0.6"
    );
    for directory in ["node-2", "cluster/member-3"] {
        let mark = cluster.home.join(directory).join("data/version");
        poll(|| std::fs::read_to_string(&mark).unwrap() == "0.6.0\n");
        cluster.refuses_to_start(directory, old);
        cluster.start(directory, new);
    }
    cluster.wait_for_levels(["0.6"; 6]);

    // An old member with an empty directory is not admitted either.
    let (authority, address) = (
        cluster.home.join("cluster"),
        format!("127.0.0.1:{}", cluster.port + 4),
    );
    let certificate = [
        "cluster",
        "certificate",
        "member",
        authority.to_str().unwrap(),
        "4",
        &address,
    ];
    cluster.ctl(&certificate).unwrap();
    File::create(authority.join("member-4/log")).unwrap();
    cluster.start("cluster/member-4", old);
    poll(|| TcpStream::connect(&address).is_ok());
    let refused = cluster.ctl(&["cluster", "add", "4", &address]).unwrap_err();
    assert!(refused.contains("member 4: it runs version 0.5"), "{refused}");
    undrain(&cluster);
}
