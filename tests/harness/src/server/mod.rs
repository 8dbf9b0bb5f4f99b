//! Server process under test.

mod client;
mod command;

use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use filegridctl::admin_client::AdminClient;
use filegridctl::settings::AdminSettings;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::Value;

pub use self::command::{failed_start, node_command, node_command_with, program};
use crate::machine::Mount;
use crate::signal::{self, Signal};
use crate::{Patience, built_programs, process};

/// Running node with its data directory.
pub struct Server {
    child: Child,
    data: PathBuf,
    /// Dropped before the directory that contains it.
    mount: Option<Mount>,
    directory: Option<tempfile::TempDir>,
    /// Port of the REST API without TLS.
    pub port: u16,
    ports: Value,
    keys: Vec<String>,
    operator_token: String,
    /// Lines that the first start has printed.
    printed: Vec<String>,
    /// Token of the first API user.
    pub token: String,
    settings: Vec<(String, String)>,
    announced: Vec<String>,
    tolerated: Vec<String>,
    /// True if requests to the REST API use TLS.
    has_tls_client: bool,
}

impl Server {
    /// Starts a server with the tests' default configuration.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a server with changes to the tests' default configuration.
    pub fn start_with(settings: &[(&str, &str)]) -> Self {
        Self::start_by(settings, |_| {})
    }

    /// Starts a server like [`Server::start_with`], after `change` has modified its command.
    pub fn start_by(settings: &[(&str, &str)], change: impl FnOnce(&mut Command)) -> Self {
        Self::start_first(settings, change, false)
    }

    /// Starts a server like [`Server::start_with`], and sends all requests to its REST API over TLS.
    pub fn start_with_tls_client(settings: &[(&str, &str)]) -> Self {
        Self::start_first(settings, |_| {}, true)
    }

    /// Starts a server on an empty directory, and logs in with the keys that it prints.
    fn start_first(
        settings: &[(&str, &str)],
        change: impl FnOnce(&mut Command),
        has_tls_client: bool,
    ) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut server = Self::on(&directory.path().join("data"), owned(settings), change);
        server.has_tls_client = has_tls_client;
        server.directory = Some(directory);
        let mut lines = Vec::new();
        for line in BufReader::new(server.child.stdout.as_mut().unwrap()).lines() {
            lines.push(line.unwrap());
            if lines.last().unwrap().contains("#setup=") {
                break;
            }
        }
        server.keys = lines
            .iter()
            .take(3)
            .map(|line| line.split_once(": ").unwrap().1.to_owned())
            .collect();
        server.operator_token = lines[3].strip_prefix("OperatorToken: ").unwrap().to_owned();
        server.printed = lines;
        server.token = server.login(&server.keys);
        server
    }

    /// Starts another node of the same cluster, which uses this one's API keys.
    ///
    /// Its data directory is empty or contains `registry`.
    pub fn sibling(&self, settings: &[(&str, &str)], registry: Option<&Value>) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data");
        if let Some(registry) = registry {
            std::fs::create_dir(&data).unwrap();
            std::fs::write(data.join("registry.json"), registry.to_string()).unwrap();
        }
        let mut server = Self::on(&data, owned(settings), |_| {});
        server.directory = Some(directory);
        server.keys.clone_from(&self.keys);
        server.operator_token.clone_from(&self.operator_token);
        server.token = server.login(&server.keys);
        server
    }

    /// Waits until the backups have all changes.
    #[track_caller]
    pub fn wait_until_saved(&self) {
        let read = || self.ask_admin(self.operator_token(), "GET", "/admin/backups", &Value::Null);
        crate::Patience::CLUSTER.poll(|| match read().json() {
            status if status["isCurrent"] == true && !status["lastBackupAt"].is_null() => Ok(()),
            status => Err(status),
        });
    }

    /// Gives a single server without files the cluster version 0.5, as if it had just been upgraded.
    pub fn begin_at_version_0_5(&mut self) {
        self.stop_in_order();
        let [registry, key] = ["registry.json", "secrets.key"].map(|name| self.data().join(name));
        let [json, secret] = [&registry, &key].map(|path| std::fs::read(path).unwrap());
        let mut json: Value = serde_json::from_slice(&json).unwrap();
        let rows = json["rows"].as_array_mut().unwrap();
        rows.retain(|row| row.get("TakenOver").is_none());
        for row in rows {
            if let Some(version) = row.get_mut("ClusterVersion") {
                *version = "0.5".into();
            }
            if let Some(Value::Object(association)) = row.get_mut("Association") {
                association.remove("home");
            }
        }
        std::fs::remove_dir_all(self.data()).unwrap();
        std::fs::create_dir(self.data()).unwrap();
        std::fs::write(registry, json.to_string()).unwrap();
        filegrid_common::atomic_file::create(&key, &secret).unwrap();
        self.start_again();
    }

    /// Returns true if a single server has stored the cluster version 0.6.
    pub fn is_at_version_0_6(&self) -> bool {
        let registry = std::fs::read_to_string(self.data().join("registry.json")).unwrap();
        registry.contains(r#""ClusterVersion": "0.6""#)
    }

    /// Starts another process on a copy of this server's data.
    pub fn start_copy(&self, data: &Path) -> Self {
        let mut server = Self::on(data, self.settings.clone(), |_| {});
        server.directory = Some(tempfile::tempdir().unwrap());
        server.keys.clone_from(&self.keys);
        server.operator_token.clone_from(&self.operator_token);
        server.token = server.login(&server.keys);
        server
    }

    /// Starts a server on the existing `data` in a directory, with the keys and the token that it has.
    pub fn start_on(
        directory: tempfile::TempDir,
        keys: Vec<String>,
        operator_token: &str,
        settings: &[(&str, &str)],
        change: impl FnOnce(&mut Command),
    ) -> Self {
        let mut server = Self::on(&directory.path().join("data"), owned(settings), change);
        server.directory = Some(directory);
        operator_token.clone_into(&mut server.operator_token);
        server.token = server.login(&keys);
        server.keys = keys;
        server
    }

    fn on(data: &Path, settings: Vec<(String, String)>, change: impl FnOnce(&mut Command)) -> Self {
        // Some tests open thousands of connections, and the usual limit is 1,024 files.
        let limit = getrlimit(Resource::Nofile);
        let _ = setrlimit(
            Resource::Nofile,
            Rlimit {
                current: limit.maximum,
                ..limit
            },
        );
        let mut all = vec![("cors_origins", "https://app.example.com")];
        all.extend(settings.iter().map(|(key, value)| (key.as_str(), value.as_str())));
        let mut command = node_command_with(data, &all);
        command.stdout(Stdio::piped()).stderr(
            std::fs::File::options()
                .create(true)
                .append(true)
                .open(log(data))
                .unwrap(),
        );
        let _ = std::fs::remove_file(data.join("ports.json"));
        change(&mut command);
        let child = process::spawn(&mut command);
        let mut server = Self {
            child,
            data: data.to_owned(),
            mount: None,
            directory: None,
            port: 0,
            ports: Value::Null,
            keys: Vec::new(),
            operator_token: String::new(),
            printed: Vec::new(),
            token: String::new(),
            settings,
            announced: Vec::new(),
            // The limit of open files depends on the machine.
            tolerated: Vec::new(),
            has_tls_client: false,
        };
        server.ports = server.wait();
        server.port = server.port_of("http");
        server
    }

    /// Returns the AssociationKey.
    pub fn association(&self) -> &str {
        &self.keys[0]
    }

    /// Returns the port of a listener, given by its name in `ports.json`.
    pub fn port_of(&self, listener: &str) -> u16 {
        u16::try_from(self.ports[listener].as_u64().unwrap()).unwrap()
    }

    /// Waits until the server accepts connections, and returns its ports.
    fn wait(&mut self) -> Value {
        Patience::PROCESS.poll(|| {
            if let Ok(ports) = std::fs::read(self.data.join("ports.json")) {
                let ports: Value = serde_json::from_slice(&ports).unwrap();
                let port = u16::try_from(ports["http"].as_u64().unwrap()).unwrap();
                if TcpStream::connect(("127.0.0.1", port)).is_ok() {
                    return Ok(ports);
                }
            }
            assert!(self.child.try_wait().unwrap().is_none(), "{}", self.log());
            Err(format!("the node does not listen:\n{}", self.log()))
        })
    }

    /// Kills the server and starts it again.
    pub fn kill_and_restart(&mut self) {
        self.child.kill().unwrap();
        self.restart();
    }

    /// Stops the server cleanly and starts it again.
    pub fn stop_and_restart(&mut self) {
        self.stop_in_order();
        self.start_again();
    }

    /// Stops the server cleanly.
    pub fn stop_in_order(&mut self) {
        self.terminate();
        let status = self.wait_for_end();
        assert!(status.success(), "{status}: {}", self.log());
    }

    /// Waits until the server has ended, and starts it again.
    pub fn restart(&mut self) {
        self.wait_for_end();
        self.start_again();
    }

    /// Starts the stopped server again.
    pub fn start_again(&mut self) {
        self.start_again_by(|_| {});
    }

    /// Works like [`Server::start_again`], with a changed command.
    pub fn start_again_by(&mut self, change: impl FnOnce(&mut Command)) {
        let mut next = Self::on(&self.data, std::mem::take(&mut self.settings), change);
        next.has_tls_client = self.has_tls_client;
        next.mount = self.mount.take();
        let directory = self.directory.take();
        let keys = std::mem::take(&mut self.keys);
        let operator_token = std::mem::take(&mut self.operator_token);
        let announced = std::mem::take(&mut self.announced);
        let tolerated = std::mem::take(&mut self.tolerated);
        *self = next;
        self.directory = directory;
        self.announced = announced;
        self.tolerated = tolerated;
        self.token = self.login(&keys);
        self.keys = keys;
        self.operator_token = operator_token;
    }

    pub(crate) fn own_mount(&mut self, mount: Mount) {
        self.mount = Some(mount);
    }

    /// Sends SIGTERM, and does not wait.
    pub fn terminate(&self) {
        signal::send(self.pid(), Signal::TERM);
    }

    /// Waits until the server has ended.
    #[track_caller]
    pub fn wait_for_end(&mut self) -> std::process::ExitStatus {
        process::wait(&mut self.child)
    }

    /// Kills the nodes of a cluster so that none of them sees another one end, and logs a warning.
    pub fn kill_together<'s>(nodes: impl IntoIterator<Item = &'s mut Self>) {
        // A failed test checks no log.
        if std::thread::panicking() {
            return;
        }
        let mut nodes: Vec<_> = nodes.into_iter().collect();
        nodes.iter_mut().for_each(|node| node.prepare_end());
        nodes.retain_mut(|node| matches!(node.child.try_wait(), Ok(None)));
        for node in &nodes {
            signal::suspend(node.pid());
        }
        for node in nodes {
            node.child.kill().unwrap();
            node.child.wait().unwrap();
        }
    }

    /// Waits for the required messages, which may follow their cause.
    ///
    /// In a failed test, shows why the node has ended.
    fn prepare_end(&mut self) {
        let Ok(status) = self.child.try_wait() else { return };
        match (status, std::thread::panicking()) {
            (Some(status), true) => eprintln!("The node has ended with {status}:\n{}", self.log()),
            (None, false) => {
                // The check of the log reports a message that stays missing, once the node has been killed.
                let mut attempts = 0..200;
                let has_all = |log: String| self.announced.iter().all(|text| log.contains(text));
                crate::poll(|| self.announced.is_empty() || has_all(self.log()) || attempts.next().is_none());
            }
            (Some(_), false) | (None, true) => {}
        }
    }

    /// Waits until the log contains a text.
    #[track_caller]
    pub fn wait_for_log(&self, text: &str) {
        Patience::USUAL.poll(|| match self.log() {
            log if log.contains(text) => Ok(()),
            log => Err(format!("the log lacks {text:?}:\n{log}")),
        });
    }

    /// Returns the log of all starts.
    pub fn log(&self) -> String {
        std::fs::read_to_string(log(&self.data)).unwrap()
    }

    /// Returns the data directory.
    pub fn data(&self) -> &Path {
        &self.data
    }

    /// Returns AssociationKey, AccessKey and SecretKey of the first API user.
    pub fn keys(&self) -> &[String] {
        &self.keys
    }

    /// Sets a configuration key for the next start.
    pub fn set(&mut self, key: &str, value: &str) {
        self.settings.push((key.to_owned(), value.to_owned()));
    }

    /// Returns the operator token that the first start printed.
    pub fn operator_token(&self) -> &str {
        &self.operator_token
    }

    /// Returns `filegridctl` with the address of this node and the operator token.
    pub fn operator_command(&self) -> Command {
        let mut command = Command::new(built_programs::directory().join("filegridctl"));
        command.env(
            "FILEGRIDCTL_ADMIN",
            format!("127.0.0.1:{}", self.port_of("admin")),
        );
        command.env("FILEGRIDCTL_OPERATOR_TOKEN", &self.operator_token);
        command
    }

    /// Returns a client of the operator's API.
    pub fn operator_client(&self) -> AdminClient {
        AdminClient::new(AdminSettings {
            address: format!("127.0.0.1:{}", self.port_of("admin")),
            tls: None,
            token: self.operator_token.clone(),
            token_file: None,
        })
    }

    /// Replaces the operator token and returns the new one.
    pub fn new_operator_token(&self) -> String {
        let shown = self.run(&["operator-token"]);
        shown
            .trim_end()
            .strip_prefix("OperatorToken: ")
            .unwrap()
            .to_owned()
    }

    /// Runs a command on the server's data and returns its output.
    pub fn run(&self, arguments: &[&str]) -> String {
        let mut command = Command::new(program());
        let output = process::run(command.args(arguments).arg("--data").arg(&self.data));
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{errors}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Returns the upload command that the first start printed.
    pub fn first_upload(&self) -> String {
        let lines = self.printed.iter().skip_while(|line| !line.contains("TOKEN="));
        lines
            .take_while(|line| !line.is_empty())
            .map(|line| format!("{line}\n"))
            .collect()
    }

    /// Returns the address that the first start has printed for a browser.
    pub fn setup_url(&self) -> String {
        self.printed
            .last()
            .unwrap()
            .rsplit(' ')
            .next()
            .unwrap()
            .to_owned()
    }

    /// Requires that the server logs a warning or an error with this text.
    pub fn expect_log(&mut self, text: &str) {
        self.announced.push(text.to_owned());
    }

    /// Allows the server to log a warning or an error with this text, for messages that depend on timing.
    pub fn allow_log(&mut self, text: &str) {
        self.tolerated.push(text.to_owned());
    }

    /// Returns the process ID.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Creates an API user and returns a token.
    pub fn user(&self, scopes: &str, root: &str) -> String {
        let shown = self.run(&["add-user", "--scopes", scopes, "--root", root]);
        let keys: Vec<_> = shown
            .lines()
            .map(|line| line.split_once(": ").unwrap().1.to_owned())
            .collect();
        self.login(&keys)
    }

    /// Asserts that all logged warnings and errors were expected, and that all required ones appeared.
    fn check_log(&self) {
        let log = self.log();
        let complaints: Vec<&str> = log
            .lines()
            .filter(|line| line.contains(" WARN ") || line.contains(" ERROR "))
            .collect();
        let refuses_io_uring = io_uring::IoUring::new(1).is_err();
        for line in &complaints {
            let mut known = self.announced.iter().chain(&self.tolerated);
            let is_known = refuses_io_uring && line.contains("cannot use io_uring");
            let is_known = is_known || known.any(|text| line.contains(text));
            assert!(is_known, "the test did not announce {line}\n{log}");
        }
        for text in &self.announced {
            assert!(complaints.iter().any(|line| line.contains(text)), "{text}: {log}");
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.prepare_end();
        let _ = self.child.kill();
        let _ = self.child.wait();
        // After a restart, the new value checks the log.
        if !std::thread::panicking() && self.directory.is_some() {
            self.check_log();
        }
    }
}

fn owned(settings: &[(&str, &str)]) -> Vec<(String, String)> {
    let settings = settings.iter();
    settings
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
        .collect()
}

fn log(data: &Path) -> PathBuf {
    std::fs::create_dir_all(data.parent().unwrap()).unwrap();
    data.with_extension("log")
}

/// Creates a directory beside the server's data.
pub fn directory(server: &Server, name: &str) -> PathBuf {
    let path = server.data().with_extension(name);
    std::fs::create_dir_all(&path).unwrap();
    path
}

/// Returns the files of large blobs, including orphans.
pub fn blobs(data: &Path) -> Vec<PathBuf> {
    files_in(data, "blobs")
}

/// Returns the files below a data directory whose paths have a part with this name.
pub fn files_in(data: &Path, name: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut directories = vec![data.to_owned()];
    while let Some(directory) = directories.pop() {
        // Entries may disappear at any time.
        for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
            match entry.file_type() {
                Ok(kind) if kind.is_dir() => directories.push(entry.path()),
                Ok(_) if entry.path().components().any(|part| part.as_os_str() == name) => {
                    found.push(entry.path());
                }
                _ => {}
            }
        }
    }
    found
}
