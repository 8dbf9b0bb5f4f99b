//! Metadata member in the test's process, and nodes that connect to it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use filegrid_common::rpc::{Credentials, Identity};
use filegrid_harness::{Patience, Response, Server, poll, ports};
use filegrid_meta::cluster_state::{MetadataStore, Reply, StoreCommand};
use filegrid_meta::config::{Config, Listen};
use filegrid_meta::health_server::HealthServer;
use filegrid_meta::node_api::ChangeId;
use filegrid_meta::server::MemberServer;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Member that can be stopped and restarted.
pub(crate) struct Member {
    runtime: tokio::runtime::Runtime,
    config: Config,
    serving: Option<MemberServer>,
    directory: tempfile::TempDir,
}

impl Member {
    /// Creates a stopped member with an address.
    pub(crate) fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let address = ports::reserve_address();
        let mut config = Config::embedded(directory.path().join("meta"));
        // Otherwise the cluster would learn the address only a second after the start.
        config.members[0].address = address.to_string();
        config.listen = Some(Listen {
            address,
            advertise: address.to_string(),
            security: credentials(directory.path()).load(&Identity::member(1)).unwrap(),
        });
        Self {
            runtime: tokio::runtime::Builder::new_multi_thread()
                .worker_threads(1)
                .enable_all()
                .build()
                .unwrap(),
            config,
            serving: None,
            directory,
        }
    }

    pub(crate) fn started() -> Self {
        let mut member = Self::new();
        member.start();
        member
    }

    pub(crate) fn start(&mut self) {
        // Tasks of the last start may still have the store open.
        poll(
            || match self.runtime.block_on(MemberServer::start(&self.config)) {
                Err(why) if why.contains("Locked") => false,
                serving => self.serving.replace(serving.unwrap()).is_none(),
            },
        );
    }

    pub(crate) fn stop(&mut self) {
        self.runtime.block_on(self.serving.take().unwrap().stop());
    }

    /// Deletes the data of a stopped member.
    pub(crate) fn delete_data(&mut self) {
        assert!(self.serving.is_none());
        std::fs::remove_dir_all(&self.config.data).unwrap();
    }

    pub(crate) fn store(&self) -> &Arc<MetadataStore> {
        self.serving.as_ref().unwrap().nodes().store()
    }

    /// Returns the metrics of the member.
    pub(crate) fn metrics(&self) -> String {
        let nodes = self.serving.as_ref().unwrap().nodes().clone();
        self.runtime.block_on(async {
            let server = HealthServer::bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
            let address = ("127.0.0.1", server.port());
            let serving = tokio::spawn(server.serve(nodes));
            let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
            stream.write_all(b"GET /metrics HTTP/1.1\r\n\r\n").await.unwrap();
            let mut text = String::new();
            stream.read_to_string(&mut text).await.unwrap();
            serving.abort();
            let (_, body) = text.split_once("\r\n\r\n").unwrap();
            body.to_owned()
        })
    }

    pub(crate) fn propose(&self, command: &StoreCommand) -> Reply {
        let member = self.serving.as_ref().unwrap().member();
        let command = command.encode().unwrap();
        let proposal = member.propose(&command);
        Reply::decode(&self.runtime.block_on(proposal).unwrap().answer).unwrap()
    }

    /// Runs a request to the member and returns its result.
    pub(crate) fn wait<T>(&self, asked: impl Future<Output = Result<T, String>>) -> T {
        self.runtime.block_on(asked).unwrap()
    }

    /// Runs a request to the member, and asserts that it fails with an error that contains `named`.
    pub(crate) fn refuses<T>(&self, asked: impl Future<Output = Result<T, String>>, named: &str) {
        let why = self.runtime.block_on(asked).err().unwrap();
        assert!(why.contains(named), "{why}");
    }

    pub(crate) fn data(&self) -> &Path {
        &self.config.data
    }

    pub(crate) fn address(&self) -> std::net::SocketAddr {
        self.config.listen.as_ref().unwrap().address
    }

    /// Starts a member with existing data.
    pub(crate) fn on(data: &Path) -> Self {
        let mut member = Self::new();
        member.config.data = data.to_owned();
        member.start();
        member
    }

    /// Returns the path of the file with the shared secret.
    pub(crate) fn secret(&self) -> String {
        secret_file(self.directory.path()).to_str().unwrap().to_owned()
    }

    /// Returns the path of the secrets key that all nodes of this member share.
    pub(crate) fn secrets_key(&self) -> String {
        self.directory
            .path()
            .join("secrets.key")
            .to_str()
            .unwrap()
            .to_owned()
    }

    pub(crate) fn credentials(&self) -> Credentials {
        credentials(self.directory.path())
    }

    /// Returns the member's entry for `metadata_members`.
    pub(crate) fn name(&self) -> String {
        format!("1@{}", self.address())
    }

    /// Starts a node that uses this member.
    pub(crate) fn node(&self, settings: &[(&str, &str)]) -> Server {
        let own = self.settings();
        Server::start_with(&with_members(&own, settings))
    }

    /// Starts another node that uses this member and has the keys of the first. See [`Server::sibling`].
    pub(crate) fn second_node(
        &self,
        first: &Server,
        settings: &[(&str, &str)],
        registry: Option<&Value>,
    ) -> Server {
        let own = self.settings();
        first.sibling(&with_members(&own, settings), registry)
    }

    /// Returns the settings that connect a node to this member.
    pub(crate) fn settings(&self) -> [(&'static str, String); 4] {
        [
            ("metadata_members", self.name()),
            ("metadata_secret_file", self.secret()),
            ("secrets_key", self.secrets_key()),
            ("relay", "127.0.0.1:0".to_owned()),
        ]
    }
}

fn secret_file(directory: &Path) -> PathBuf {
    directory.join("secret")
}

fn credentials(directory: &Path) -> Credentials {
    Credentials::SharedSecret(secret_file(directory))
}

fn with_members<'a>(
    own: &'a [(&'static str, String)],
    settings: &[(&'a str, &'a str)],
) -> Vec<(&'a str, &'a str)> {
    let own = own.iter().map(|(key, value)| (*key, value.as_str()));
    own.chain(settings.iter().copied()).collect()
}

/// Returns the registry of a stopped node in the form from before metadata clusters existed.
pub(crate) fn old_registry(server: &Server) -> Value {
    let text = std::fs::read(server.data().join("registry.json")).unwrap();
    let mut registry: Value = serde_json::from_slice(&text).unwrap();
    let rows = registry["rows"].as_array_mut().unwrap();
    rows.retain(|row| {
        ["TakenOver", "Chain", "ClusterVersion"]
            .iter()
            .all(|kind| row.get(kind).is_none())
    });
    for row in rows {
        if let Some(association) = row.get_mut("Association") {
            association["home"] = Value::Null;
        }
    }
    registry
}

/// Returns the change ID in a response.
pub(crate) fn event_of(answer: &Response) -> ChangeId {
    assert_eq!(answer.status, 200, "{}", answer.text());
    answer.field("filegrid-event").unwrap().parse().unwrap()
}

/// Begins to store the events of the first association.
///
/// The first listing of its tree does so too, and it is a change. Tests that count changes must have it before.
pub(crate) fn store_events(server: &Server) {
    let events = server.request(&server.token, "GET", "/events?cursor=now", &[], b"");
    assert_eq!(events.status, 200, "{}", events.text());
}

/// Requests the tree until it includes a change.
#[track_caller]
pub(crate) fn tree_with(server: &Server, after: ChangeId) -> Vec<String> {
    let asked = json!({"After": after.to_string()});
    let entries = Patience::USUAL.poll(|| {
        let answer = server.json(&server.token, "/api/list/tree", &asked);
        if answer.status == 200 {
            return Ok(answer.json());
        }
        answer.is_problem(503);
        assert!(answer.field("retry-after").is_some());
        Err(format!("{}\n{}", answer.text(), server.log()))
    });
    let entries = entries.as_array().unwrap().iter();
    entries
        .map(|entry| entry["path"].as_str().unwrap().to_owned())
        .collect()
}
