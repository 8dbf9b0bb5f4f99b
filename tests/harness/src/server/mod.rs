//! Server process under test.

mod client;

use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use filegridctl::admin_client::AdminClient;
use filegridctl::settings::AdminSettings;
use serde_json::Value;

use crate::built_programs::node_program;
use crate::signal;

/// Running node with its data directory.
pub struct Server {
    child: Child,
    data: PathBuf,
    directory: Option<tempfile::TempDir>,
    /// Port of the REST API without TLS.
    pub port: u16,
    ports: Value,
    keys: Vec<String>,
    operator_token: String,
    first_upload: String,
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
        let status = self.child.wait().unwrap();
        assert!(status.success(), "{status}: {}", self.log());
    }

    /// Waits until the server has ended, and starts it again.
    pub fn restart(&mut self) {
        self.child.wait().unwrap();
        self.start_again();
    }

    /// Starts the stopped server again.
    pub fn start_again(&mut self) {
        let mut next = Self::on(&self.data, std::mem::take(&mut self.settings), |_| {});
        next.has_tls_client = self.has_tls_client;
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

    /// Sends SIGTERM, and does not wait.
    pub fn terminate(&self) {
        signal::send(self.pid(), signal::Signal::TERM);
    }

    /// Waits until the server has ended.
    pub fn wait_for_end(&mut self) -> std::process::ExitStatus {
        self.child.wait().unwrap()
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
    pub fn first_upload(&self) -> &str {
        &self.first_upload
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
            assert!(is_known || known.any(|text| line.contains(text)), "{log}");
        }
        for text in &self.announced {
            assert!(complaints.iter().any(|line| line.contains(text)), "{text}: {log}");
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Ok(Some(status)) = self.child.try_wait()
        {
            println!("The node has ended with {status}:\n{}", self.log());
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
        // After a restart, the new value checks the log.
        if !std::thread::panicking() && self.directory.is_some() {
            self.check_log();
        }
    }
}

/// Returns the program under test. The variable `FILEGRID` may have the absolute path of another build.
pub fn program() -> PathBuf {
    std::env::var_os("FILEGRID").map_or_else(node_program, PathBuf::from)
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
