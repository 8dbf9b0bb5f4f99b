//! Server process under test, with a client.

use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use filegridctl::admin_client::AdminClient;
use filegridctl::settings::AdminSettings;
use serde_json::{Value, json};

pub(crate) use self::connection::{Connection, Response};
#[allow(unused_imports, reason = "not every test program needs all of them")]
pub(crate) use self::payload::{form, random_bytes, request};
use crate::wire::Wire;

#[path = "connection.rs"]
mod connection;
#[path = "contract.rs"]
pub(crate) mod contract;
#[path = "payload.rs"]
mod payload;
#[path = "signal.rs"]
pub(crate) mod signal;

/// Running node with its data directory.
pub(crate) struct Server {
    child: Child,
    data: PathBuf,
    directory: Option<tempfile::TempDir>,
    pub(crate) port: u16,
    ports: Value,
    keys: Vec<String>,
    operator_token: String,
    first_upload: String,
    pub(crate) token: String,
    settings: Vec<(String, String)>,
    announced: Vec<String>,
    tolerated: Vec<String>,
}

impl Server {
    pub(crate) fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a server with changes to the tests' default configuration.
    pub(crate) fn start_with(settings: &[(&str, &str)]) -> Self {
        Self::start_by(settings, |_| {})
    }

    /// Starts a server like [`Server::start_with`], after `change` has modified its command.
    pub(crate) fn start_by(settings: &[(&str, &str)], change: impl FnOnce(&mut Command)) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut server = Self::on(&directory.path().join("data"), owned(settings), change);
        server.directory = Some(directory);
        let lines: Vec<String> = BufReader::new(server.child.stdout.take().unwrap())
            .lines()
            .take(5)
            .map(Result::unwrap)
            .collect();
        server.keys = lines
            .iter()
            .take(3)
            .map(|line| line.split_once(": ").unwrap().1.to_owned())
            .collect();
        server.operator_token = lines[3].strip_prefix("OperatorToken: ").unwrap().to_owned();
        server.first_upload.clone_from(&lines[4]);
        server.token = server.login(&server.keys);
        server
    }

    /// Starts another node of the same cluster, which uses this one's API keys.
    ///
    /// Its data directory is empty or contains `registry`.
    #[allow(dead_code, reason = "only the cluster tests need it")]
    pub(crate) fn sibling(&self, settings: &[(&str, &str)], registry: Option<&Value>) -> Self {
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

    /// Starts another process on a copy of this server's data.
    #[allow(dead_code, reason = "only the cluster tests need it")]
    pub(crate) fn start_copy(&self, data: &Path) -> Self {
        let mut server = Self::on(data, self.settings.clone(), |_| {});
        server.directory = Some(tempfile::tempdir().unwrap());
        server.keys.clone_from(&self.keys);
        server.operator_token.clone_from(&self.operator_token);
        server.token = server.login(&server.keys);
        server
    }

    /// Starts a server on the existing `data` in a directory, with the keys and the token that it has.
    #[allow(dead_code, reason = "only the tests of upgrades need it")]
    pub(crate) fn start_on(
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
        let mut command = Command::new(program());
        command.arg("--data").arg(data).args([
            "--listen",
            "127.0.0.1:0",
            "--listen-tls",
            "127.0.0.1:0",
            "--admin",
            "127.0.0.1:0",
            "--metrics",
            "127.0.0.1:0",
            "--shards",
            "2",
        ]);
        command
            .env("FILEGRID_FTP", "127.0.0.1:0")
            .env("FILEGRID_FTPS", "127.0.0.1:0")
            .env("FILEGRID_SFTP", "127.0.0.1:0")
            .env("FILEGRID_LOG_SEGMENT_MIB", "8")
            .env("FILEGRID_LOW_WATER_MIB", "1");
        command.env("FILEGRID_CORS_ORIGINS", "https://app.example.com");
        // Returns freed memory at once, so that the memory in use can be measured.
        command.env("MIMALLOC_PURGE_DELAY", "0");
        for (key, value) in &settings {
            command.env(format!("FILEGRID_{}", key.to_uppercase()), value);
        }
        command.stdout(Stdio::piped()).stderr(
            std::fs::File::options()
                .create(true)
                .append(true)
                .open(log(data))
                .unwrap(),
        );
        let _ = std::fs::remove_file(data.join("ports.json"));
        change(&mut command);
        let child = command.spawn().unwrap();
        let mut server = Self {
            child,
            data: data.to_owned(),
            directory: None,
            port: 0,
            ports: Value::Null,
            keys: Vec::new(),
            operator_token: String::new(),
            first_upload: String::new(),
            token: String::new(),
            settings,
            announced: Vec::new(),
            // The limit of open files depends on the machine.
            tolerated: vec!["lowered connections_max".to_owned()],
        };
        server.ports = server.wait();
        server.port = server.port_of("http");
        server
    }

    /// Returns the AssociationKey.
    #[allow(dead_code, reason = "only tests of accounts need it")]
    pub(crate) fn association(&self) -> &str {
        &self.keys[0]
    }

    /// Returns the port of a listener, given by its name in `ports.json`.
    pub(crate) fn port_of(&self, listener: &str) -> u16 {
        u16::try_from(self.ports[listener].as_u64().unwrap()).unwrap()
    }

    /// Waits until the server accepts connections, and returns its ports.
    #[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
    fn wait(&mut self) -> Value {
        loop {
            if let Ok(ports) = std::fs::read(self.data.join("ports.json")) {
                let ports: Value = serde_json::from_slice(&ports).unwrap();
                let port = u16::try_from(ports["http"].as_u64().unwrap()).unwrap();
                if TcpStream::connect(("127.0.0.1", port)).is_ok() {
                    return ports;
                }
            }
            assert!(self.child.try_wait().unwrap().is_none(), "{}", self.log());
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Kills the server and starts it again.
    pub(crate) fn kill_and_restart(&mut self) {
        self.child.kill().unwrap();
        self.restart();
    }

    /// Stops the server cleanly and starts it again.
    pub(crate) fn stop_and_restart(&mut self) {
        self.stop_in_order();
        self.start_again();
    }

    /// Stops the server cleanly.
    pub(crate) fn stop_in_order(&mut self) {
        self.terminate();
        let status = self.child.wait().unwrap();
        assert!(status.success(), "{status}: {}", self.log());
    }

    pub(crate) fn restart(&mut self) {
        self.child.wait().unwrap();
        self.start_again();
    }

    /// Starts the stopped server again.
    pub(crate) fn start_again(&mut self) {
        let next = Self::on(&self.data, std::mem::take(&mut self.settings), |_| {});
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

    pub(crate) fn terminate(&self) {
        signal::send(self.pid(), signal::Signal::TERM);
    }

    pub(crate) fn wait_for_end(&mut self) -> std::process::ExitStatus {
        self.child.wait().unwrap()
    }

    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(log(&self.data)).unwrap()
    }

    /// Returns the data directory.
    pub(crate) fn data(&self) -> &Path {
        &self.data
    }

    /// Returns AssociationKey, AccessKey and SecretKey of the first API user.
    pub(crate) fn keys(&self) -> &[String] {
        &self.keys
    }

    /// Sets a configuration key for the next start.
    pub(crate) fn set(&mut self, key: &str, value: &str) {
        self.settings.push((key.to_owned(), value.to_owned()));
    }

    /// Returns the operator token that the first start printed.
    pub(crate) fn operator_token(&self) -> &str {
        &self.operator_token
    }

    /// Returns a client of the operator's API.
    pub(crate) fn operator_client(&self) -> AdminClient {
        AdminClient::new(AdminSettings {
            address: format!("127.0.0.1:{}", self.port_of("admin")),
            tls: None,
            token: self.operator_token.clone(),
            token_file: None,
        })
    }

    /// Replaces the operator token and returns the new one.
    pub(crate) fn new_operator_token(&self) -> String {
        let shown = self.run(&["operator-token"]);
        shown
            .trim_end()
            .strip_prefix("OperatorToken: ")
            .unwrap()
            .to_owned()
    }

    /// Runs a command on the server's data and returns its output.
    pub(crate) fn run(&self, arguments: &[&str]) -> String {
        let mut command = Command::new(program());
        let output = command
            .args(arguments)
            .arg("--data")
            .arg(&self.data)
            .output()
            .unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{errors}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Returns the upload command that the first start printed.
    pub(crate) fn first_upload(&self) -> &str {
        &self.first_upload
    }

    /// Requires that the server logs a warning or an error with this text.
    pub(crate) fn expect_log(&mut self, text: &str) {
        self.announced.push(text.to_owned());
    }

    /// Allows the server to log a warning or an error with this text, for messages that depend on timing.
    #[allow(dead_code, reason = "only the cluster tests need it")]
    pub(crate) fn allow_log(&mut self, text: &str) {
        self.tolerated.push(text.to_owned());
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Creates an API user and returns a token.
    pub(crate) fn user(&self, scopes: &str, root: &str) -> String {
        let shown = self.run(&["add-user", "--scopes", scopes, "--root", root]);
        let keys: Vec<_> = shown
            .lines()
            .map(|line| line.split_once(": ").unwrap().1.to_owned())
            .collect();
        self.login(&keys)
    }

    /// Logs in and returns a token. Retries while the server has not read the registry yet.
    #[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
    pub(crate) fn login(&self, keys: &[String]) -> String {
        let body = json!({"AssociationKey": keys[0], "AccessKey": keys[1], "SecretKey": keys[2]});
        for _ in 0..4 {
            let reply = self.json("", "/apiaccess/auth", &body);
            if reply.status == 200 {
                let reply = reply.json();
                let lifetime = self.settings.iter().find(|(key, _)| key == "token_lifetime_s");
                let lifetime = lifetime.map_or("900", |(_, seconds)| seconds.as_str());
                assert_eq!(reply["expires_in"].to_string(), lifetime);
                return reply["token"].as_str().unwrap().to_owned();
            }
            assert_eq!(reply.status, 401);
            std::thread::sleep(Duration::from_millis(500));
        }
        panic!("cannot log in: {}", self.log());
    }

    pub(crate) fn connect(&self) -> Connection {
        let listener = if crate::SECURE { "https" } else { "http" };
        let stream = TcpStream::connect(("127.0.0.1", self.port_of(listener))).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        stream.set_nodelay(true).unwrap();
        let wire = if crate::SECURE {
            let configured = self.settings.iter().find(|(key, _)| key == "tls_certificates");
            let self_made = self.data.join("tls/self-made.pem");
            Wire::secure(stream, configured.map_or(&self_made, |(_, path)| Path::new(path)))
        } else {
            Wire::Plain(stream)
        };
        Connection::new(wire)
    }

    /// Sends a request with a token.
    pub(crate) fn request(
        &self,
        token: &str,
        method: &str,
        target: &str,
        fields: &[(&str, &str)],
        body: &[u8],
    ) -> Response {
        let mut connection = self.connect();
        connection.send(&request(token, method, target, fields, body));
        connection.reply(method)
    }

    /// Sends a GET request to the listener of `/metrics`.
    pub(crate) fn probe(&self, target: &str) -> Response {
        self.probe_by("GET", target)
    }

    /// Sends a request to the listener of `/metrics`.
    pub(crate) fn probe_by(&self, method: &str, target: &str) -> Response {
        let mut connection = self.connect_to("metrics");
        connection.send(&request("", method, target, &[], b""));
        connection.reply(method)
    }

    /// Opens a connection without TLS to a listener.
    fn connect_to(&self, listener: &str) -> Connection {
        let stream = TcpStream::connect(("127.0.0.1", self.port_of(listener))).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        Connection::new(Wire::Plain(stream))
    }

    /// Sends a request to the operator's API.
    pub(crate) fn ask_admin(&self, token: &str, method: &str, target: &str, body: &Value) -> Response {
        let mut connection = self.connect_to("admin");
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        connection.send(&request(token, method, target, &[], body.as_bytes()));
        connection.reply(method)
    }

    pub(crate) fn json(&self, token: &str, target: &str, body: &Value) -> Response {
        self.request(
            token,
            "POST",
            target,
            &[("Content-Type", "application/json")],
            body.to_string().as_bytes(),
        )
    }

    /// Sends a request as the first API user. Asserts that it succeeds, and returns the response.
    pub(crate) fn call(&self, target: &str, body: Value) -> Value {
        let reply = self.json(&self.token, target, &body);
        assert_eq!(reply.status, 200, "{target} {body}: {}", reply.text());
        reply.json()
    }

    /// Creates an FTP account and returns its ID.
    pub(crate) fn add_account(&self, name: &str, password: &str, root: &str, rights: &str) -> u64 {
        let account = json!({"Username": name, "Password": password, "Chroot": root, "AccessRights": rights});
        self.call("/ftpaccounts/create", account)["id"].as_u64().unwrap()
    }

    /// Deletes an FTP account.
    pub(crate) fn delete_account(&self, id: u64) {
        let target = format!("/ftpaccounts/id/{id}");
        let gone = self.request(&self.token, "DELETE", &target, &[], b"");
        assert_eq!(gone.status, 200, "{}", gone.text());
    }

    pub(crate) fn upload(&self, files: &[(&str, &str, &[u8])], meta: Option<Value>) -> Response {
        self.upload_as(&self.token, files, meta)
    }

    /// Uploads files, given by field, name and content.
    pub(crate) fn upload_as(
        &self,
        token: &str,
        files: &[(&str, &str, &[u8])],
        meta: Option<Value>,
    ) -> Response {
        let body = form(files, meta);
        self.request(
            token,
            "POST",
            "/api/upload",
            &[("Content-Type", "multipart/form-data; boundary=b0")],
            &body,
        )
    }

    /// Uploads a file to a path.
    pub(crate) fn put(&self, path: &str, bytes: &[u8]) {
        let (directory, name) = path.rsplit_once('/').unwrap();
        let meta = json!({"files": [{"field": "f", "path": directory}]});
        let reply = self.upload(&[("f", name, bytes)], Some(meta));
        assert_eq!(reply.status, 200, "{}", reply.text());
        assert_eq!(reply.json(), json!({"rslt": "OK"}));
    }

    pub(crate) fn get(&self, path: &str) -> Response {
        self.get_with(path, &[])
    }

    pub(crate) fn get_with(&self, path: &str, fields: &[(&str, &str)]) -> Response {
        self.request(
            &self.token,
            "GET",
            &format!("/api/download/single?path={path}"),
            fields,
            b"",
        )
    }

    /// Returns all paths of the tree.
    pub(crate) fn tree(&self) -> Vec<String> {
        let tree = self.call("/api/list/tree", json!({}));
        tree.as_array()
            .unwrap()
            .iter()
            .map(|entry| entry["path"].as_str().unwrap().to_owned())
            .collect()
    }
}

impl Server {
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
            assert!(is_known || known.any(|text| line.contains(text)), "{log}");
        }
        for text in &self.announced {
            assert!(complaints.iter().any(|line| line.contains(text)), "{text}: {log}");
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        // After a restart, the new value checks the log.
        if !std::thread::panicking() && self.directory.is_some() {
            self.check_log();
        }
    }
}

/// Returns the program under test. The variable `FILEGRID` may have the absolute path of another build.
pub(crate) fn program() -> PathBuf {
    std::env::var_os("FILEGRID").map_or_else(|| env!("CARGO_BIN_EXE_filegrid").into(), PathBuf::from)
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

/// Polls until a condition is true. Panics after 30 seconds.
#[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
#[track_caller]
pub(crate) fn poll(mut is_so: impl FnMut() -> bool) {
    for _ in 0..600 {
        if is_so() {
            return;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    panic!("the condition did not become true in time");
}

/// Repeats a request until the response has this status. Panics after 30 seconds.
///
/// For background work of the server, such as checks of its disk or its registry.
#[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
pub(crate) fn until(status: u16, mut ask: impl FnMut() -> Response) -> Response {
    for _ in 0..600 {
        let reply = ask();
        if reply.status == status {
            return reply;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    panic!("no response with status {status} in time");
}

/// Returns the files of large blobs, including orphans.
pub(crate) fn blobs(data: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut directories = vec![data.to_owned()];
    while let Some(directory) = directories.pop() {
        // Entries may disappear at any time.
        for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
            match entry.file_type() {
                Ok(kind) if kind.is_dir() => directories.push(entry.path()),
                Ok(_) if entry.path().components().any(|part| part.as_os_str() == "blobs") => {
                    found.push(entry.path());
                }
                _ => {}
            }
        }
    }
    found
}
