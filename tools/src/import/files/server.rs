//! Client of the server that receives the files.

use std::sync::Arc;
use std::time::Duration;

use filegrid_common::clock::now_ms;
use filegrid_tree::AssociationId;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use ureq::http::{Response, StatusCode};
use ureq::typestate::WithBody;
use ureq::{Agent, Body, RequestBuilder, SendBody};

use super::CONNECTIONS_COUNT;
use super::form::{BOUNDARY, LargeForm, SourceError};
use crate::admin_client::{AdminClient, read};
use crate::tls;

/// Description of the API users that imports create.
const DESCRIPTION: &str = "filegridctl import files";
/// Lifetime of the API user without [`Server::extend`], for example after an interruption.
const USER_LIFETIME_MS: i64 = 3_600_000;
/// Maximum time for a connection attempt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time in which the server accepts no more bytes.
const WRITE_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum time for a response: the server syncs a large file before it replies.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(600);
/// Attempts of a request while the server cannot be reached or is busy: some five minutes.
const ATTEMPTS_MAX_COUNT: u64 = 60;
/// Longest pause between attempts, unless the response has `Retry-After`. The first pause is a second.
const RETRY_PAUSE_MAX_S: u64 = 5;
/// Attempts of a login that is refused: other nodes learn of the new API user within a second.
const REFUSED_LOGINS_MAX_COUNT: u64 = 3;
/// Longest response: a page of the list with the longest paths.
const RESPONSE_MAX_BYTES: u64 = 256 << 20;

/// Server with an API user that only this import uses.
pub(super) struct Server<'a> {
    admin: &'a AdminClient,
    agent: Agent,
    url: String,
    /// Keys of the API user, as the operator's API returns them and the login expects them.
    keys: Value,
    /// Path of the API user in the operator's API.
    user: String,
    token: Mutex<Arc<str>>,
}

/// File or directory in filegrid. Its path begins at the target directory.
#[derive(Deserialize)]
pub(super) struct ListedEntry {
    pub(super) path: String,
    pub(super) is_dir: bool,
    pub(super) size: u64,
    /// Modification time in Unix milliseconds.
    #[serde(rename = "mtime")]
    pub(super) modified_ms: i64,
    /// SHA-256 in hexadecimal; empty until the server has computed it.
    pub(super) checksum: String,
}

/// Cause of a request without effect.
pub(super) enum RequestError {
    /// The server refuses this request, but may accept others.
    Refused(String),
    /// Other requests would fail too.
    Fatal(String),
}

impl From<RequestError> for String {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Refused(cause) | RequestError::Fatal(cause) => cause,
        }
    }
}

impl<'a> Server<'a> {
    /// Creates an API user whose root is the target directory, and logs in.
    ///
    /// # Errors
    ///
    /// Message with the cause.
    pub(super) fn open(
        admin: &'a AdminClient,
        association: AssociationId,
        url: &str,
        root: &str,
        scopes: &str,
    ) -> Result<Self, String> {
        let users = format!("/admin/associations/{association}/users");
        delete_expired(admin, &users)?;
        let agent = agent(url)?;
        let keys = admin.create(
            &users,
            &json!({
                "scopes": scopes, "root": root, "description": DESCRIPTION,
                "expiresAt": now_ms() + USER_LIFETIME_MS,
            }),
        )?;
        let user = format!("{users}/{}", keys["accessKey"].as_str().unwrap_or_default());
        let server = Self {
            admin,
            agent,
            url: url.trim_end_matches('/').to_owned(),
            keys,
            user,
            token: Mutex::new(Arc::from("")),
        };
        match server.log_in() {
            Ok(token) => *server.token.lock() = token,
            Err(error) => {
                server.close();
                return Err(error);
            }
        }
        Ok(server)
    }

    /// Extends the lifetime of the API user, which must be valid until the end of each upload.
    pub(super) fn extend(&self) {
        let expiry = json!({ "expiresAt": now_ms() + USER_LIFETIME_MS });
        // The next call repeats it in time.
        let _ = self.admin.update(&self.user, &expiry);
    }

    /// Deletes the API user.
    pub(super) fn close(&self) {
        // If this fails, the next import deletes it.
        let _ = self.admin.delete(&self.user);
    }

    /// Creates a directory and its parents. Returns the ID of the change.
    pub(super) fn create_directory(&self, path: &str) -> Result<Option<String>, RequestError> {
        let response = self.request_json("/api/mkdir", &json!({ "Params": path }))?;
        let change = response.headers().get("Filegrid-Event");
        Ok(change.and_then(|change| Some(change.to_str().ok()?.to_owned())))
    }

    /// Deletes files and directories.
    pub(super) fn delete(&self, paths: &[String]) -> Result<(), RequestError> {
        let request = json!({ "Filelist": paths });
        self.request_json("/api/delete", &request).map(drop)
    }

    /// Returns up to `limit` entries behind `cursor`. The list contains the change `after`.
    pub(super) fn list(
        &self,
        cursor: Option<&str>,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<ListedEntry>, String> {
        let request = json!({ "Params": "/", "Limit": limit, "Cursor": cursor, "After": after });
        let response = self.request_json("/api/list/tree", &request)?;
        let page = serde_json::from_str(response.body());
        page.map_err(|error| format!("cannot read the list of {}: {error}", self.url))
    }

    /// Uploads small files together.
    pub(super) fn upload(&self, form: &[u8]) -> Result<(), RequestError> {
        let sent = self.request("/api/upload", |request| {
            request.content_type(form_type()).send(form)
        });
        sent.map(drop)
    }

    /// Uploads a large file.
    pub(super) fn upload_large(&self, form: &LargeForm<'_>) -> Result<(), RequestError> {
        let sent = self.request("/api/upload", |request| {
            let mut body = form.reader()?;
            request
                .content_type(form_type())
                .header("Content-Length", form.length().to_string())
                // The server refuses an upload for which it has no space before it receives it.
                .header("Expect", "100-continue")
                .send(SendBody::from_reader(&mut body))
        });
        sent.map(drop)
    }

    fn request_json(&self, path: &str, body: &Value) -> Result<Response<String>, RequestError> {
        let body = body.to_string();
        self.request(path, |request| {
            request.content_type("application/json").send(body.as_str())
        })
    }

    /// Sends a request until the server accepts or refuses it. Its repetition must have no further effect.
    fn request(
        &self,
        path: &str,
        send: impl Fn(RequestBuilder<WithBody>) -> Result<Response<Body>, ureq::Error>,
    ) -> Result<Response<String>, RequestError> {
        let mut last_cause = String::new();
        for attempt in 1..=ATTEMPTS_MAX_COUNT {
            let token = Arc::clone(&self.token.lock());
            let request = self.agent.post(format!("{}{path}", self.url));
            let request = request.header("Authorization", format!("Bearer {token}"));
            let mut pause_s = attempt.min(RETRY_PAUSE_MAX_S);
            last_cause = match send(request).and_then(read_text) {
                Ok(response) => match response.status() {
                    status if status.is_success() => return Ok(response),
                    StatusCode::UNAUTHORIZED => {
                        self.renew_token(&token)?;
                        continue;
                    }
                    status if is_temporary(status) => {
                        pause_s = pause_s.max(retry_after_s(&response));
                        detail(&response)
                    }
                    status if status.is_client_error() && status != StatusCode::FORBIDDEN => {
                        return Err(RequestError::Refused(detail(&response)));
                    }
                    _ => return Err(RequestError::Fatal(detail(&response))),
                },
                Err(ureq::Error::Io(error)) if is_source_error(&error) => {
                    return Err(RequestError::Refused(error.to_string()));
                }
                Err(error) => error.to_string(),
            };
            pause(pause_s);
        }
        Err(RequestError::Fatal(format!(
            "{} does not accept requests: {last_cause}",
            self.url
        )))
    }

    /// Logs in again, unless another thread has replaced the expired token.
    fn renew_token(&self, expired: &Arc<str>) -> Result<(), RequestError> {
        let mut token = self.token.lock();
        if Arc::ptr_eq(&token, expired) {
            *token = self.log_in().map_err(RequestError::Fatal)?;
        }
        Ok(())
    }

    fn log_in(&self) -> Result<Arc<str>, String> {
        let failed = |cause: String| format!("cannot log in to {}: {cause}", self.url);
        let keys = json!({
            "AssociationKey": self.keys["associationKey"],
            "AccessKey": self.keys["accessKey"],
            "SecretKey": self.keys["secretKey"],
        });
        for attempt in 1..=ATTEMPTS_MAX_COUNT {
            let request = self.agent.post(format!("{}/apiaccess/auth", self.url));
            let request = request.content_type("application/json");
            let sent = request.send(keys.to_string()).and_then(read_text);
            let response = sent.map_err(|error| failed(error.to_string()))?;
            if response.status().is_success() {
                let reply: Value = serde_json::from_str(response.body()).unwrap_or_default();
                let token = reply["token"].as_str().map(Arc::from);
                return token.ok_or_else(|| failed("it is not a filegrid server".to_owned()));
            }
            if !is_temporary(response.status()) && attempt >= REFUSED_LOGINS_MAX_COUNT {
                return Err(failed(detail(&response)));
            }
            pause(retry_after_s(&response).max(1));
        }
        Err(failed("it is busy".to_owned()))
    }
}

/// Deletes the API users of interrupted imports.
fn delete_expired(admin: &AdminClient, users: &str) -> Result<(), String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct ImportUser {
        access_key: String,
        description: String,
        expires_at: Option<i64>,
    }

    for user in admin.list(&format!("{users}?limit=500"))? {
        let user: ImportUser = read(&user)?;
        if user.description == DESCRIPTION && user.expires_at.is_some_and(|expiry| expiry < now_ms()) {
            admin.delete(&format!("{users}/{}", user.access_key))?;
        }
    }
    Ok(())
}

/// Creates the HTTP client. For `https` it accepts the certificates that the system does.
fn agent(url: &str) -> Result<Agent, String> {
    let mut config = Agent::config_builder()
        .http_status_as_error(false)
        .max_redirects(0)
        .proxy(None)
        .timeout_connect(Some(CONNECT_TIMEOUT))
        .timeout_per_write(Some(WRITE_TIMEOUT))
        .timeout_recv_response(Some(RESPONSE_TIMEOUT))
        .max_idle_connections(CONNECTIONS_COUNT)
        .max_idle_connections_per_host(CONNECTIONS_COUNT);
    if url.starts_with("https:") {
        config = config.tls_config(tls::config_for(url)?);
    }
    Ok(config.build().into())
}

fn form_type() -> String {
    format!("multipart/form-data; boundary={}", *BOUNDARY)
}

fn read_text(mut response: Response<Body>) -> Result<Response<String>, ureq::Error> {
    let body = response.body_mut().with_config().limit(RESPONSE_MAX_BYTES);
    let text = body.read_to_string()?;
    Ok(response.map(|_| text))
}

/// Returns true if the same request may succeed later.
fn is_temporary(status: StatusCode) -> bool {
    matches!(status.as_u16(), 408 | 429 | 500 | 502 | 503 | 504)
}

/// Returns the pause in seconds that the server requests; 0 if there is none.
fn retry_after_s(response: &Response<String>) -> u64 {
    let seconds = response.headers().get("Retry-After");
    let seconds = seconds.and_then(|seconds| seconds.to_str().ok()?.parse().ok());
    seconds.unwrap_or(0).min(60)
}

/// Returns the cause of an error response.
fn detail(response: &Response<String>) -> String {
    let problem: Value = serde_json::from_str(response.body()).unwrap_or_default();
    let detail = problem["detail"].as_str().map(str::to_owned);
    detail.unwrap_or_else(|| format!("the server replied with status {}", response.status()))
}

/// Returns true if the file could not be read, so that the connection was closed before its end.
fn is_source_error(error: &std::io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<SourceError>())
}

#[allow(clippy::disallowed_methods, reason = "the program has no shards")]
fn pause(seconds: u64) {
    std::thread::sleep(Duration::from_secs(seconds));
}
