//! Client of the operator's API, which each node has at its address `admin`.
//!
//! `filegridctl` repeats queries, but no changes, because a repeated request could create a second user.

use std::io::ErrorKind;
use std::net::{TcpStream, ToSocketAddrs as _};
use std::path::Path;
use std::time::Duration;

use filegrid_common::config_loader::variables;
use filegrid_transfer::network::{ClientNetwork, describe, is_untrusted};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use ureq::http::{Response, StatusCode};
use ureq::typestate::WithBody;
use ureq::{Agent, Body, RequestBuilder, Timeout};

use crate::member_api::MemberApi;
use crate::output::CommandOutput;
use crate::settings::{self, AdminSettings};

/// Maximum time for a request in seconds. A node may have to wait for the metadata cluster.
const TIMEOUT_S: u64 = 30;
/// Maximum time for a connection attempt in seconds.
const CONNECT_TIMEOUT_S: u64 = 10;

/// Longest response: a page of webhooks with the longest patterns takes some 15 MiB.
const RESPONSE_MAX_BYTES: u64 = 128 << 20;
/// Repetitions of a query while the node cannot reply: an election takes some seconds.
const RETRIES_MAX_COUNT: usize = 10;
/// Pause between these attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Query for pages of lists for which nodes of version 0.1 otherwise return an array.
pub(crate) const PAGES: &str = "limit=500";

/// Client for the commands that manage customers and nodes.
pub struct AdminClient(Backend);

enum Backend {
    Node(NodeApi),
    /// Serves only the commands that `member_api` describes.
    Members(Box<MemberApi>),
}

/// Client that sends requests with the operator's token to a node.
struct NodeApi {
    agent: Agent,
    settings: AdminSettings,
}

/// Page of a list.
#[derive(Default, Deserialize)]
pub(crate) struct Page {
    /// Items; nodes of version 0.1 call lost entries `entries`.
    #[serde(alias = "entries")]
    pub(crate) items: Vec<Value>,
    pub(crate) cursor: Option<String>,
    /// Nodes whose items are missing in a list of the whole cluster.
    #[serde(default, rename = "unavailableNodes")]
    pub(crate) unavailable_nodes: Vec<String>,
}

impl AdminClient {
    /// Creates a client for the node and token of the configuration.
    #[must_use]
    pub fn new(settings: AdminSettings) -> Self {
        let config = Agent::config_builder()
            .timeout_global(Some(Duration::from_secs(TIMEOUT_S)))
            .timeout_connect(Some(Duration::from_secs(CONNECT_TIMEOUT_S)));
        let network = ClientNetwork {
            tls: settings.tls.clone(),
            proxy: None,
        };
        Self(Backend::Node(NodeApi {
            agent: network.agent(config),
            settings,
        }))
    }

    /// Creates a client for the node of the configuration.
    pub(crate) fn of_node(config: Option<&Path>) -> Result<Self, String> {
        settings::load_admin(config, variables()).map(Self::new)
    }

    /// Works like [`Self::of_node`], but uses the operator's certificate without a token or a node.
    pub(crate) fn of_node_or_members(config: Option<&Path>) -> Result<Self, String> {
        if !settings::has_credentials(config, variables())? {
            return Self::of_node(config);
        }
        // A node that only a variable names may belong to another cluster than the members in the file.
        let is_set = |name| std::env::var_os(name).is_some();
        let is_other = is_set("FILEGRIDCTL_ADMIN") && !is_set("FILEGRIDCTL_MEMBERS");
        let cause = match settings::load_admin(config, variables()) {
            Ok(node) if is_other || is_listening(&node.address) => return Ok(Self::new(node)),
            Ok(node) => unreachable_message(&node.address, &"it accepts no connection"),
            Err(cause) if is_other && !is_local_node_named() => return Err(cause),
            Err(cause) => cause,
        };
        let members = settings::load(config, variables());
        let members = members
            .map_err(|error| format!("cannot use the members: {error}; cannot use a node: {cause}"))?;
        Ok(Self(Backend::Members(Box::new(MemberApi::new(members, cause)?))))
    }

    /// Returns the client of the members, if they serve the commands.
    pub(crate) fn members(&self) -> Option<&MemberApi> {
        match &self.0 {
            Backend::Node(_) => None,
            Backend::Members(members) => Some(members),
        }
    }

    fn node(&self) -> Result<&NodeApi, String> {
        match &self.0 {
            Backend::Node(node) => Ok(node),
            Backend::Members(members) => Err(members.needs_node()),
        }
    }

    /// Returns the JSON at a path.
    pub(crate) fn get(&self, path: &str) -> Result<Value, String> {
        match &self.0 {
            Backend::Node(node) => result_of(node.send_get(path)?),
            Backend::Members(members) => members.get(path)?,
        }
    }

    /// Returns the JSON at a path; `None` if the object does not exist.
    pub(crate) fn find(&self, path: &str) -> Result<Option<Value>, String> {
        if let Some(members) = self.members() {
            return members.get(path).map(Result::ok);
        }
        match self.node()?.send_get(path)? {
            (StatusCode::NOT_FOUND, _) => Ok(None),
            response => result_of(response).map(Some),
        }
    }

    /// Returns the items of all pages of a list.
    ///
    /// `path` may have a query.
    pub(crate) fn list(&self, path: &str) -> Result<Vec<Value>, String> {
        self.list_all(path).map(|page| page.items)
    }

    /// Returns all pages of a list as one.
    ///
    /// `path` may have a query.
    pub(crate) fn list_all(&self, path: &str) -> Result<Page, String> {
        let separator = if path.contains('?') { '&' } else { '?' };
        let mut all: Page = read_exactly(self.get(path)?)?;
        while let Some(cursor) = all.cursor.take() {
            let next: Page = read_exactly(self.get(&format!("{path}{separator}cursor={cursor}"))?)?;
            all.items.extend(next.items);
            all.cursor = next.cursor;
            all.unavailable_nodes.extend(next.unavailable_nodes);
        }
        all.unavailable_nodes.sort_unstable();
        all.unavailable_nodes.dedup();
        Ok(all)
    }

    /// Returns a body of any length in a media type.
    pub(crate) fn download(
        &self,
        path: &str,
        media_type: &str,
    ) -> Result<impl std::io::Read + use<>, String> {
        let node = self.node()?;
        let request = node
            .authorize(node.agent.get(node.url(path)))
            .header("Accept", media_type);
        match request.config().timeout_global(None).build().call() {
            Ok(response) if response.status() == StatusCode::OK => Ok(response.into_body().into_reader()),
            other => result_of(node.receive(other, "try again")?)
                .and(Err("the node has sent no export".to_owned())),
        }
    }

    /// Sends a request without a body, and returns the JSON of the response; null if there is none.
    pub(crate) fn post(&self, path: &str) -> Result<Value, String> {
        let node = self.node()?;
        let request = node.authorize(node.agent.post(node.url(path)));
        node.read_change(request.send_empty())
    }

    /// Sends a request that creates an object, and returns the JSON of the response.
    pub(crate) fn create(&self, path: &str, object: &Value) -> Result<Value, String> {
        let node = self.node()?;
        node.send_json(node.agent.post(node.url(path)), object)
    }

    /// Works like [`Self::create`] for a request that may take longer.
    pub(crate) fn create_within(
        &self,
        path: &str,
        object: &Value,
        timeout: Duration,
    ) -> Result<Value, String> {
        let node = self.node()?;
        let request = node.agent.post(node.url(path)).config();
        node.send_json(request.timeout_global(Some(timeout)).build(), object)
    }

    /// Sends a file, and returns the JSON of the response. A refusal lists all faulty lines.
    pub(crate) fn post_file(
        &self,
        path: &str,
        media_type: &str,
        bytes: &[u8],
        timeout: Duration,
    ) -> Result<Value, String> {
        #[derive(Deserialize)]
        struct LineFault {
            line: usize,
            detail: String,
        }
        let node = self.node()?;
        let request = node.agent.post(node.url(path)).config();
        let request = node.authorize(request.timeout_global(Some(timeout)).build());
        let response = node.receive(
            request.content_type(media_type).send(bytes),
            "send the file again",
        )?;
        let problem: Value = serde_json::from_str(&response.1).unwrap_or_default();
        match problem.get("errors").map(read::<Vec<LineFault>>) {
            Some(Ok(faults)) if faults.len() > 1 => {
                let lines = faults
                    .iter()
                    .map(|LineFault { line, detail }| format!("\nline {line}: {detail}"));
                Err(format!(
                    "the file has {} faults{}",
                    faults.len(),
                    lines.collect::<String>()
                ))
            }
            _ => result_of(response),
        }
    }

    /// Sends new values of an object, and returns the JSON of the response.
    pub(crate) fn update(&self, path: &str, change: &Value) -> Result<Value, String> {
        let node = self.node()?;
        node.send_json(node.agent.patch(node.url(path)), change)
    }

    /// Deletes an object.
    pub(crate) fn delete(&self, path: &str) -> Result<(), String> {
        let node = self.node()?;
        let request = node.authorize(node.agent.delete(node.url(path)));
        node.read_change(request.call()).map(drop)
    }
}

impl NodeApi {
    /// Sends a query. Repeats it while the metadata cluster has no leader.
    #[allow(clippy::disallowed_methods, reason = "the program has no shards")]
    fn send_get(&self, path: &str) -> Result<(StatusCode, String), String> {
        let mut retries = 0;
        loop {
            let request = self.authorize(self.agent.get(self.url(path)));
            let response = self.receive(request.call(), "try again")?;
            if response.0 != StatusCode::SERVICE_UNAVAILABLE || retries == RETRIES_MAX_COUNT {
                return Ok(response);
            }
            retries += 1;
            std::thread::sleep(RETRY_PAUSE);
        }
    }

    fn send_json(&self, request: RequestBuilder<WithBody>, body: &Value) -> Result<Value, String> {
        let request = self.authorize(request).content_type("application/json");
        self.read_change(request.send(body.to_string()))
    }

    fn url(&self, path: &str) -> String {
        let scheme = if self.settings.tls.is_some() {
            "https"
        } else {
            "http"
        };
        format!("{scheme}://{}{path}", self.settings.address)
    }

    fn authorize<B>(&self, request: RequestBuilder<B>) -> RequestBuilder<B> {
        request.header("Authorization", format!("Bearer {}", self.settings.token))
    }

    /// Reads the response to a request that changes something.
    fn read_change(&self, response: Result<Response<Body>, ureq::Error>) -> Result<Value, String> {
        result_of(self.receive(response, "the outcome is unknown, check the state before a retry")?)
    }

    /// Returns the status and the body of a response. `advice` is for requests without one.
    fn receive(
        &self,
        response: Result<Response<Body>, ureq::Error>,
        advice: &str,
    ) -> Result<(StatusCode, String), String> {
        let address = &self.settings.address;
        let failed = |error: ureq::Error| {
            let cause = describe(&error);
            if is_unreachable(&error) {
                unreachable_message(address, &cause)
            } else if is_untrusted(&error) {
                format!("cannot trust the operator's API at {address}: {cause}")
            } else {
                format!("no response from the operator's API at {address}: {cause}; {advice}")
            }
        };
        let mut response = response.map_err(failed)?;
        let body = response.body_mut().with_config().limit(RESPONSE_MAX_BYTES);
        let text = body.read_to_string().map_err(failed)?;
        match &self.settings.token_file {
            Some(file) if response.status() == StatusCode::UNAUTHORIZED => Err(format!(
                "the node at {address} refuses the token in {}: it belongs to another node, or was replaced there; set \
                 operator_token, or create a new one with filegrid operator-token",
                file.display()
            )),
            _ => Ok((response.status(), text)),
        }
    }
}

/// Returns true if `FILEGRIDCTL_ADMIN` names a running node of this machine.
fn is_local_node_named() -> bool {
    let admin = std::env::var("FILEGRIDCTL_ADMIN").unwrap_or_default();
    let (address, _) = settings::parse_address(&admin);
    settings::is_loopback(address) && is_listening(address)
}

/// Returns true if an address accepts connections.
fn is_listening(address: &str) -> bool {
    // The client of the node knows the default ports, and reports names that do not resolve.
    let Ok(mut addresses) = address.to_socket_addrs() else {
        return true;
    };
    addresses
        .any(|address| TcpStream::connect_timeout(&address, Duration::from_secs(CONNECT_TIMEOUT_S)).is_ok())
}

fn unreachable_message(address: &str, cause: &dyn std::fmt::Display) -> String {
    format!(
        "cannot reach the operator's API at {address}: {cause}; check that the node runs, and that admin or \
         FILEGRIDCTL_ADMIN is its address"
    )
}

/// Returns true if the error shows that the node has not received the request.
fn is_unreachable(error: &ureq::Error) -> bool {
    match error {
        ureq::Error::Io(error) => matches!(
            error.kind(),
            ErrorKind::ConnectionRefused | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable
        ),
        ureq::Error::Timeout(timeout) => matches!(timeout, Timeout::Resolve | Timeout::Connect),
        ureq::Error::HostNotFound | ureq::Error::ConnectionFailed | ureq::Error::BadUri(_) => true,
        _ => false,
    }
}

/// Returns the JSON of a successful response, null if it has no body, or the cause of a failure.
fn result_of((status, text): (StatusCode, String)) -> Result<Value, String> {
    let body = serde_json::from_str::<Value>(&text);
    if status.is_success() {
        return match body {
            _ if text.is_empty() => Ok(Value::Null),
            Ok(body) => Ok(body),
            Err(error) => Err(unreadable(&error)),
        };
    }
    let detail = body.ok().and_then(|body| read(body.get("detail")?).ok());
    Err(detail.unwrap_or_else(|| format!("the node replied with status {status}")))
}

/// Converts the JSON of a response for the output as text, in which no value may add a line.
///
/// `main` escapes all other characters.
pub(crate) fn read<T: DeserializeOwned>(value: &Value) -> Result<T, String> {
    let mut value = value.clone();
    escape_line_feeds(&mut value);
    read_exactly(value)
}

/// Converts the JSON of a response, and keeps its texts as they are.
pub(crate) fn read_exactly<T: DeserializeOwned>(value: Value) -> Result<T, String> {
    serde_json::from_value(value).map_err(|error| unreadable(&error))
}

fn escape_line_feeds(value: &mut Value) {
    match value {
        Value::String(text) => *text = text.replace('\n', "\\n"),
        Value::Array(items) => items.iter_mut().for_each(escape_line_feeds),
        Value::Object(fields) => fields.values_mut().for_each(escape_line_feeds),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn unreadable(error: &serde_json::Error) -> String {
    format!("cannot read the reply of the node: {error}")
}

/// Returns the output for the items of a list: a line of text for each, and the same JSON.
pub(crate) fn list_output<T: DeserializeOwned>(
    items: Vec<Value>,
    line: impl Fn(&T) -> String,
) -> Result<CommandOutput, String> {
    let mut text = String::new();
    for item in &items {
        text += &line(&read(item)?);
    }
    Ok(CommandOutput::new(text, items.into()))
}

/// Returns an object of the fields that have a value.
///
/// The operator's API does not change absent fields.
pub(crate) fn changed_fields<'n>(fields: impl IntoIterator<Item = (&'n str, Option<Value>)>) -> Value {
    let fields = fields.into_iter();
    fields.filter_map(|(name, value)| Some((name, value?))).collect()
}
