//! Requests to a node as an API user or as the operator.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use loadtest::files::Files;
use loadtest::http::{HttpServer, Sink};
use loadtest::payload::Content;
use loadtest::profile::{Mix, Profile};
use loadtest::rest::{Keys, Listing, Request, RestClient, RestServer, RestSession, Token};
use loadtest::results::RunResults;
use loadtest::run_config::{Access, Credentials, RestAccess, RunConfig};
use loadtest::schedule::{Pace, Until};
use loadtest::sizes::Sizes;
use loadtest::target::{Protocol, Target};
use loadtest::thresholds::Thresholds;
use loadtest::tls::Trust;
use serde_json::{Value, json};

use crate::receiver::Receiver;

/// Size of uploaded files, unless a measurement chooses another one.
pub(crate) const FILE_BYTES: u64 = 4096;
/// Connections of [`Principal::upload_files`].
const CONNECTIONS: usize = 16;
/// Seed for the content of files.
const SEED: u64 = 4711;
/// Timeout of an upload.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the files of one connection below a directory.
pub(crate) fn files_in(root: &str) -> Arc<Files> {
    files_of(root, FILE_BYTES)
}

/// Returns files of a size, for one connection.
pub(crate) fn files_of(root: &str, bytes: u64) -> Arc<Files> {
    Arc::new(files(root, 1, bytes))
}

fn files(root: &str, connections: usize, bytes: u64) -> Files {
    Files {
        root: root.to_owned(),
        sizes: Sizes::Fixed(bytes),
        seed: SEED,
        prepared: 0,
        // Each upload creates a new file.
        slots: u64::MAX,
        connections: connections as u64,
    }
}

/// API user or operator, with a token.
pub(crate) struct Principal(Arc<RestServer>);

impl Principal {
    /// Creates a principal that sends its requests to a port.
    pub(crate) fn new(port: u16, token: Token) -> Result<Self, String> {
        let target = Target::parse(Protocol::Rest, &format!("http://127.0.0.1:{port}"))?;
        let http = HttpServer {
            address: target.resolve()?,
            tls: None,
            target,
        };
        Ok(Self(Arc::new(RestServer {
            http: Arc::new(http),
            token: Arc::new(token),
            trust: Trust::Anybody,
            is_home_node: AtomicBool::new(true),
        })))
    }

    /// Logs in as an API user. Its token lasts longer than any measurement.
    pub(crate) async fn log_in(port: u16, keys: &Keys) -> Result<Self, String> {
        let user = Self::new(port, Token::default())?;
        let mut client = RestClient::new(Arc::clone(&user.0));
        let renewed = user.0.token.renew(&mut client, keys).await;
        renewed.map_err(|failure| failure.to_string())?;
        Ok(user)
    }

    /// Returns the address of the node.
    pub(crate) fn address(&self) -> SocketAddr {
        self.0.http.address
    }

    /// Returns the token.
    pub(crate) fn token(&self) -> Arc<str> {
        self.0.token.get()
    }

    /// Creates a client, which connects on demand.
    pub(crate) fn client(&self) -> ApiClient {
        ApiClient(RestClient::new(Arc::clone(&self.0)))
    }

    /// Creates a client for uploads, which connects on demand.
    pub(crate) fn session(&self, files: &Arc<Files>) -> RestSession {
        let (server, content) = (Arc::clone(&self.0), Content::new(SEED));
        RestSession::new(server, content, Arc::clone(files), Listing::Files, false)
    }

    /// Creates webhooks for new files. Each number is a receiver with a host of its own.
    pub(crate) async fn create_webhooks(
        &self,
        receiver: &Receiver,
        numbers: Range<usize>,
    ) -> Result<(), String> {
        let mut client = self.client();
        for number in numbers {
            let webhook = json!({"url": receiver.url(number), "types": ["file.created"]});
            client.request("POST", "/webhooks", &webhook).await?;
        }
        Ok(())
    }

    /// Uploads new files on 16 connections, and returns the results without those of the warm-up.
    ///
    /// It starts a runtime, so no other one may run on this thread.
    ///
    /// # Errors
    ///
    /// If an upload fails, or the run is interrupted.
    pub(crate) fn upload_files(
        &self,
        pid: u32,
        root: &str,
        warm_up: Duration,
        until: Until,
    ) -> Result<RunResults, String> {
        let access = RestAccess {
            credentials: Credentials::Token(self.token().to_string()),
            listing: Listing::Files,
            trust: Trust::Anybody,
        };
        let outcome = loadtest::run::run(RunConfig {
            access: Access::Rest(access),
            targets: vec![self.0.http.target.clone()],
            profile: Profile::Upload,
            mix: Mix::default(),
            files: files(root, CONNECTIONS, FILE_BYTES),
            connections: CONNECTIONS,
            threads: 1,
            pace: Pace::Closed,
            until,
            warm_up,
            verify: false,
            keep: true,
            is_prepared: false,
            timeout: TIMEOUT,
            grace: TIMEOUT,
            seed: SEED,
            pids: vec![pid],
            settle: None,
            json: None,
            html: None,
            quiet: true,
            thresholds: Thresholds::default(),
        })?;
        let results = outcome.results;
        if let Some(error) = results.errors.first() {
            let count = results.errors_count();
            return Err(format!(
                "{count} uploads failed: {}: {}",
                error.kind, error.example
            ));
        }
        if !outcome.is_complete {
            return Err("interrupted".to_owned());
        }
        Ok(results)
    }
}

/// Client that sends and receives JSON.
pub(crate) struct ApiClient(RestClient);

impl ApiClient {
    /// Sends a request and returns the response. The body may be null, which sends none.
    pub(crate) async fn request(&mut self, method: &str, path: &str, body: &Value) -> Result<Value, String> {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        self.send(method, path, "Content-Type: application/json\r\n", &body)
            .await
    }

    /// Uploads files of one byte in one request, each with its directory and name.
    pub(crate) async fn upload_bytes(&mut self, files: &[(String, String)]) -> Result<(), String> {
        self.upload(files, |_| "x".to_owned()).await
    }

    /// Works like [`ApiClient::upload_bytes`], with a content for the index of each file.
    pub(crate) async fn upload(
        &mut self,
        files: &[(String, String)],
        content: impl Fn(usize) -> String,
    ) -> Result<(), String> {
        let part = |field: &str, content: &str| {
            format!("--b0\r\nContent-Disposition: form-data; name={field}\r\n\r\n{content}\r\n")
        };
        let (mut meta, mut parts) = (Vec::new(), String::new());
        for (number, (directory, name)) in files.iter().enumerate() {
            meta.push(json!({"field": format!("f{number}"), "path": directory}));
            parts += &part(&format!("\"f{number}\"; filename=\"{name}\""), &content(number));
        }
        let body = part("\"meta\"", &json!({"files": meta}).to_string()) + &parts + "--b0--\r\n";
        let fields = "Content-Type: multipart/form-data; boundary=b0\r\n";
        self.send("POST", "/api/upload", fields, &body).await.map(drop)
    }

    /// Sends a request with header fields. Returns null for a response without a body.
    async fn send(&mut self, method: &str, path: &str, fields: &str, body: &str) -> Result<Value, String> {
        let request = Request {
            method,
            route: &[path],
            fields,
            length: Some(body.len() as u64),
            front: body,
            payload: None,
        };
        let mut sink = Sink::Keep(Vec::new());
        let received = self.0.exchange(&request, &mut sink).await;
        received.map_err(|failure| format!("{method} {path}: {failure}"))?;
        if sink.kept().is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_slice(sink.kept()).map_err(|error| format!("{method} {path}: {error}"))
    }
}

/// Returns a field of a response.
pub(crate) fn text(response: &Value, name: &str) -> Result<String, String> {
    let value = response.get(name).and_then(Value::as_str);
    value
        .map(str::to_owned)
        .ok_or_else(|| format!("the response has no {name}"))
}

/// Runs a future on a runtime of its own.
pub(crate) fn block_on<T>(future: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start the runtime: {error}"))?;
    runtime.block_on(future)
}
