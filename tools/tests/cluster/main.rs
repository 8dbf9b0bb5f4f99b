//! Tests of the program `filegridctl` with members that speak TLS.
#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]
#![allow(missing_docs, reason = "test names describe the behaviour")]

mod backup;
mod certificates;
mod init;
mod lost_reply;
mod members;
mod version;
mod without_node;

use std::path::{Path, PathBuf};
use std::process::{self, Output};

use filegrid_common::registry::RegistryCommand;
use filegrid_harness::{poll, ports, watchdog};
use filegrid_meta::cluster_state::{Start, StoreCommand};
use filegrid_meta::config::{self, Overrides};
use filegrid_meta::server::MemberServer;
use serde_json::Value;
use tokio::runtime::Runtime;

/// Cluster of `cluster init` with its running members.
struct TestCluster {
    runtime: Runtime,
    directory: tempfile::TempDir,
    addresses: Vec<String>,
    serving: Vec<MemberServer>,
}

impl TestCluster {
    /// Starts three members with the files of `cluster init` alone. A fourth address is free.
    fn start() -> Self {
        let first = ports::reserve();
        let addresses = (first..first + 4).map(|port| format!("127.0.0.1:{port}"));
        let mut world = Self {
            addresses: addresses.collect(),
            runtime: tokio::runtime::Builder::new_multi_thread()
                .worker_threads(1)
                .enable_all()
                .build()
                .unwrap(),
            directory: tempfile::tempdir().unwrap(),
            serving: Vec::new(),
        };
        let members: Vec<_> = world.addresses.iter().take(3).zip(1..).collect();
        let members: Vec<_> = members.iter().map(|(at, id)| format!("{id}@{at}")).collect();
        let made = world.init(&members.join(","));
        assert_eq!(made["directories"].as_array().unwrap().len(), 4);
        for id in 1..=3 {
            world.run_member(id, Some(&world.of(&format!("member-{id}/filegrid-meta.toml"))));
        }
        world.wait_for_common_leader();
        world
    }

    /// Waits for the end of the elections. Members that start together elect several leaders in a row.
    fn wait_for_common_leader(&self) {
        poll(|| {
            let statuses = self.serving.iter().map(|one| one.member().status());
            let views: Vec<_> = statuses.map(|status| (status.term, status.leader)).collect();
            views.iter().all(|view| view.1.is_some() && *view == views[0])
        });
    }

    fn of(&self, name: &str) -> PathBuf {
        self.directory.path().join("made").join(name)
    }

    fn init(&self, members: &str) -> Value {
        let made = self.of("");
        let output = call(&[
            "--json",
            "cluster",
            "init",
            made.to_str().unwrap(),
            "--members",
            members,
        ]);
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    }

    /// Runs a member with the configuration and certificates of its directory.
    fn run_member(&mut self, id: u64, file: Option<&Path>) {
        let own = self.of(&format!("member-{id}"));
        let beside = |name: &str| own.join(name).to_str().unwrap().to_owned();
        let variables = [
            ("FILEGRID_META_TLS_AUTHORITY", beside("authority.pem")),
            ("FILEGRID_META_TLS_CERTIFICATE", beside("certificate.pem")),
            ("FILEGRID_META_TLS_KEY", beside("key.pem")),
        ];
        let options = Overrides {
            data: Some(own.join("data")),
            id: file.is_none().then_some(id),
            listen: file.is_none().then(|| self.addresses[id as usize - 1].clone()),
        };
        let variables = variables
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value));
        let config = config::load(file, variables, options).unwrap();
        if file.is_some() {
            assert_eq!(
                config.metrics.unwrap().port(),
                0,
                "members on one machine need free metrics ports"
            );
        }
        let serving = self.runtime.block_on(MemberServer::start(&config)).unwrap();
        self.serving.push(serving);
    }

    fn stop(mut self) {
        for serving in self.serving.drain(..) {
            self.runtime.block_on(serving.stop());
        }
    }

    fn operator(&self, arguments: &[&str]) -> Output {
        let config = self.of("operator/filegridctl.toml");
        let mut all = vec!["--json", "--config", config.to_str().unwrap(), "cluster"];
        all.extend(arguments);
        call(&all)
    }

    fn says(&self, arguments: &[&str]) -> Value {
        let output = self.operator(arguments);
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    }

    fn refuses(&self, arguments: &[&str]) -> String {
        refusal(&self.operator(arguments))
    }

    /// Proposes a command to the cluster, as a node does.
    fn propose(&self, command: &StoreCommand) {
        let command = command.encode().unwrap();
        let done = self.serving[0].member().propose(&command);
        self.runtime.block_on(done).unwrap();
    }

    /// Admits a node to the cluster, as its first start does.
    fn admit_node(&self, node: u64) {
        self.propose(&StoreCommand::Registry(RegistryCommand::TakeOver {
            node,
            rows: Vec::new(),
            is_all: true,
            if_empty: true,
        }));
        self.propose(&StoreCommand::Admit {
            node,
            logs: 1,
            start: Start::default(),
        });
    }

    /// Runs a command outside the topic `cluster` and returns its JSON output.
    fn tells(&self, arguments: &[&str]) -> Value {
        let output = self.command(arguments);
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    }

    fn command(&self, arguments: &[&str]) -> Output {
        let config = self.of("operator/filegridctl.toml");
        let mut all = vec!["--json", "--config", config.to_str().unwrap()];
        all.extend(arguments);
        call(&all)
    }
}

fn refusal(output: &Output) -> String {
    assert_eq!(
        (output.status.code(), output.stdout.len()),
        (Some(1), 0),
        "{output:?}"
    );
    let error: Value = serde_json::from_slice(&output.stderr).unwrap();
    error["error"].as_str().unwrap().to_owned()
}

fn call(arguments: &[&str]) -> Output {
    watchdog::watch();
    let mut command = process::Command::new(env!("CARGO_BIN_EXE_filegridctl"));
    command.args(arguments).output().unwrap()
}

/// Returns the IDs of the members that satisfy `pick`.
fn ids(status: &Value, pick: impl Fn(&Value) -> bool) -> Vec<u64> {
    let members = status["members"].as_array().unwrap().iter();
    let picked = members.filter(|member| pick(member));
    picked.map(|member| member["id"].as_u64().unwrap()).collect()
}
