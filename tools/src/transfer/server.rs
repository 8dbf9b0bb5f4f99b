//! Client of the REST API, which renews its token and repeats its requests at other nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use filegrid_common::safe_text::escape_lines;
use filegrid_tree::TreePath;
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use ureq::http::Response;
use ureq::typestate::{WithBody, WithoutBody};
use ureq::{Agent, Body, RequestBuilder};

use super::error::{ErrorKind, Failure, TransferError};
use super::limits::{
    ATTEMPTS_MAX_COUNT, CONNECT_TIMEOUT, CONNECTIONS_COUNT, FILE_ATTEMPTS_MAX_COUNT, PART_CONNECTIONS_COUNT,
    RESPONSE_MAX_BYTES, RETRY_PAUSE_MAX_S, STALL_TIMEOUT,
};
use super::workers::{SpareThreads, now, pause};
use super::{Login, TransferOptions, rest_below, split_path};
use crate::tls;

/// Attempts of the first login of a temporary API user, which some nodes do not know yet.
const REFUSED_LOGINS_MAX_COUNT: u64 = 3;

/// Directory on a server or a cluster.
pub(crate) struct Server {
    agent: Agent,
    urls: Vec<String>,
    /// Number of changes to the next URL so far.
    turn: AtomicUsize,
    /// Path of the directory for the user; empty for the user's root.
    base: String,
    pub(super) login: Login,
    /// User and association. The uploads and cursors of another one must not be continued.
    pub(super) identity: String,
    /// Token, and the time at which it is renewed.
    token: Mutex<Option<(Arc<str>, Instant)>>,
    /// True if requests are repeated without end.
    pub(super) is_patient: bool,
    /// True once a request has used up its attempts. The others must not wait as long again.
    has_given_up: AtomicBool,
    /// Threads for the parts of large files.
    pub(super) spare_threads: SpareThreads,
}

/// One attempt of a request: its node and its token.
pub(super) struct Attempt<'a> {
    agent: &'a Agent,
    url: &'a str,
    bearer: &'a str,
}

impl Attempt<'_> {
    fn build<B>(&self, route: &str, method: impl Fn(String) -> RequestBuilder<B>) -> RequestBuilder<B> {
        method(format!("{}{route}", self.url)).header("Authorization", self.bearer)
    }

    pub(super) fn get(&self, route: &str) -> RequestBuilder<WithoutBody> {
        self.build(route, |url| self.agent.get(url))
    }

    pub(super) fn head(&self, route: &str) -> RequestBuilder<WithoutBody> {
        self.build(route, |url| self.agent.head(url))
    }

    pub(super) fn delete(&self, route: &str) -> RequestBuilder<WithoutBody> {
        self.build(route, |url| self.agent.delete(url))
    }

    pub(super) fn post(&self, route: &str) -> RequestBuilder<WithBody> {
        self.build(route, |url| self.agent.post(url))
    }

    pub(super) fn patch(&self, route: &str) -> RequestBuilder<WithBody> {
        self.build(route, |url| self.agent.patch(url))
    }

    /// Sends JSON, and returns the response with its parsed body.
    pub(super) fn post_json<T: DeserializeOwned>(
        &self,
        route: &str,
        body: &Value,
    ) -> Result<Response<T>, Failure> {
        let request = self.post(route).content_type("application/json");
        read_json(accept(request.send(body.to_string())?)?)
    }
}

impl Server {
    /// Logs in at the first node that can be reached. A client that `is_patient` never gives up.
    ///
    /// # Errors
    ///
    /// Message with the cause.
    pub(crate) fn connect(
        options: &TransferOptions,
        base: &TreePath,
        login: Login,
        is_patient: bool,
    ) -> Result<Self, String> {
        let urls = options
            .servers
            .iter()
            .map(|url| url.trim_end_matches('/').to_owned());
        let mut server = Self {
            agent: agent(&options.servers)?,
            urls: urls.collect(),
            turn: AtomicUsize::new(0),
            base: base.as_str().trim_end_matches('/').to_owned(),
            login,
            identity: String::new(),
            token: Mutex::default(),
            is_patient,
            has_given_up: AtomicBool::new(false),
            spare_threads: SpareThreads::new(PART_CONNECTIONS_COUNT),
        };
        let mut count = 0_u64;
        loop {
            count += 1;
            let (turn, url) = server.present_url();
            let (cause, attempts_max, pause_s) = match server.bearer(url) {
                Ok(bearer) => {
                    let association = association_in(&bearer).unwrap_or_default();
                    server.identity = format!("{} of {association}", server.login.name());
                    return Ok(server);
                }
                Err(Failure::Unreachable(cause) | Failure::Busy(cause, _)) if is_patient => {
                    if count % ATTEMPTS_MAX_COUNT == 1 {
                        warn(&login_error(url, &cause));
                    }
                    (cause, u64::MAX, count.min(RETRY_PAUSE_MAX_S))
                }
                // A wrong address must not take minutes.
                Err(Failure::Unreachable(cause)) => (login_error(url, &cause), server.urls.len() as u64, 0),
                Err(Failure::Busy(cause, pause_s)) => {
                    (login_error(url, &cause), ATTEMPTS_MAX_COUNT, pause_s.max(1))
                }
                Err(Failure::Final(error)) if server.login.is_temporary => {
                    (error.into(), REFUSED_LOGINS_MAX_COUNT, 1)
                }
                Err(Failure::Final(error)) => return Err(error.into()),
                Err(Failure::Unauthorized(cause)) => return Err(cause),
            };
            if count >= attempts_max {
                return Err(cause);
            }
            server.leave_node(turn);
            pause(Duration::from_secs(pause_s));
        }
    }

    /// Returns the path on the server for a path in the transfer.
    pub(super) fn full_path(&self, path: &str) -> String {
        match (self.base.as_str(), path) {
            ("", "") => "/".to_owned(),
            (base, path) => format!("{base}{path}"),
        }
    }

    /// Returns the path in the transfer for a path on the server, unless that lies outside.
    pub(super) fn own_path<'p>(&self, full_path: &'p str) -> Option<&'p str> {
        rest_below(full_path.trim_end_matches('/'), &self.base)
    }

    /// Makes the parent the directory of the transfer, and returns the path of the former one in it.
    pub(super) fn move_up(&mut self) -> String {
        self.base.split_off(split_path(&self.base).0.len())
    }

    /// Creates a directory and its parents. Returns the ID of the change.
    pub(super) fn create_directory(&self, path: &str) -> Result<Option<String>, TransferError> {
        let body = json!({ "Params": self.full_path(path) });
        let response = self.request(|to| to.post_json::<Value>("/api/mkdir", &body))?;
        Ok(header(&response, "Filegrid-Event").map(str::to_owned))
    }

    /// Deletes files and directories.
    pub(super) fn delete(&self, paths: &[String]) -> Result<(), TransferError> {
        let body = json!({ "Filelist": Vec::from_iter(paths.iter().map(|path| self.full_path(path))) });
        self.request(|to| to.post_json::<Value>("/api/delete", &body).map(drop))
    }

    /// Makes attempts until the server accepts or refuses one. A repetition must have no further effect.
    pub(super) fn request<T>(
        &self,
        mut send: impl FnMut(&Attempt<'_>) -> Result<T, Failure>,
    ) -> Result<T, TransferError> {
        let mut count = 0;
        loop {
            count += 1;
            let ((turn, url), agent) = (self.present_url(), &self.agent);
            let mut used = None;
            let sent = self.bearer(url).and_then(|bearer| {
                let bearer = used.insert(bearer);
                send(&Attempt { agent, url, bearer })
            });
            let usual_s = count.min(RETRY_PAUSE_MAX_S);
            let (cause, pause_s) = match sent {
                Ok(done) => return Ok(done),
                Err(Failure::Final(error)) => return Err(error),
                Err(Failure::Unauthorized(cause)) => {
                    self.token
                        .lock()
                        .take_if(|(bearer, _)| Some(&*bearer) == used.as_ref());
                    (cause, usual_s - 1)
                }
                Err(Failure::Unreachable(cause)) => (cause, usual_s),
                Err(Failure::Busy(cause, pause_s)) => (cause, pause_s.max(usual_s)),
            };
            self.leave_node(turn);
            if count.is_multiple_of(ATTEMPTS_MAX_COUNT) || self.has_given_up.load(Ordering::Relaxed) {
                let cause = format!("{url} does not accept requests: {cause}");
                if !self.is_patient {
                    self.has_given_up.store(true, Ordering::Relaxed);
                    return Err(TransferError::new(ErrorKind::Fatal, cause));
                }
                warn(&cause);
            }
            pause(Duration::from_secs(pause_s));
        }
    }

    /// Works like [`Self::request`] for a download, but gives up a file that fails while the server works.
    ///
    /// A damaged file, or one in an archive that is down, must not stop all others.
    pub(super) fn request_content<T>(
        &self,
        mut send: impl FnMut(&Attempt<'_>) -> Result<T, Failure>,
    ) -> Result<T, TransferError> {
        let (probe, mut count) = (json!({ "path": "/", "limit": 1 }), 0);
        self.request(|to| {
            let sent = send(to);
            if let Err(Failure::Unreachable(cause) | Failure::Busy(cause, _)) = &sent
                && to.post_json::<Value>("/api/list/entries", &probe).is_ok()
            {
                count += 1;
                if count == FILE_ATTEMPTS_MAX_COUNT {
                    return Err(TransferError::new(ErrorKind::Refused, cause).into());
                }
            }
            sent
        })
    }

    fn present_url(&self) -> (usize, &str) {
        let turn = self.turn.load(Ordering::Relaxed);
        let url = self.urls.get(turn % self.urls.len().max(1));
        (turn, url.map_or("", String::as_str))
    }

    /// Changes to the next URL, unless another thread has done that since its turn.
    fn leave_node(&self, turn: usize) {
        self.turn.fetch_max(turn + 1, Ordering::Relaxed);
    }

    /// Returns the value of `Authorization`, and logs in if the token has passed half of its lifetime.
    ///
    /// A client that is still sending its body may miss the response `401`, so it does not wait for one.
    fn bearer(&self, url: &str) -> Result<Arc<str>, Failure> {
        #[derive(Deserialize)]
        struct Token {
            token: String,
            expires_in: u32,
        }

        let mut known = self.token.lock();
        if let Some((bearer, _)) = known.as_ref().filter(|(_, renewal)| now() < *renewal) {
            return Ok(Arc::clone(bearer));
        }
        let request = self.agent.post(format!("{url}{}", self.login.route));
        let response = request
            .content_type("application/json")
            .send(self.login.body.to_string())?;
        let refused =
            |cause: &str| Failure::Final(TransferError::new(ErrorKind::Fatal, login_error(url, cause)));
        let is_throttled = response.status() == 429;
        let Token { token, expires_in } = match accept(response).and_then(read_json) {
            Ok(response) => response.into_body(),
            Err(Failure::Final(error)) => return Err(refused(&error.to_string())),
            Err(Failure::Unauthorized(cause)) => return Err(refused(&cause)),
            Err(Failure::Busy(cause, _)) if is_throttled => return Err(refused(&cause)),
            Err(failure @ (Failure::Busy(..) | Failure::Unreachable(_))) => return Err(failure),
        };
        let bearer: Arc<str> = format!("Bearer {token}").into();
        *known = Some((
            Arc::clone(&bearer),
            now() + Duration::from_secs(expires_in.into()) / 2,
        ));
        Ok(bearer)
    }
}

/// Returns the association that a token names.
fn association_in(token: &str) -> Option<String> {
    let claims = BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let claims: Value = serde_json::from_slice(&claims).ok()?;
    claims.get("assoc")?.as_str().map(str::to_owned)
}

fn warn(cause: &str) {
    eprintln!("filegridctl: {}; trying again", escape_lines(cause));
}

fn login_error(url: &str, cause: &str) -> String {
    format!("cannot log in to {url}: {cause}")
}

/// Creates the HTTP client. For `https` it accepts the certificates that the system does.
fn agent(urls: &[String]) -> Result<Agent, String> {
    let has_scheme = |url: &&String| url.starts_with("http://") || url.starts_with("https://");
    if let Some(url) = urls.iter().find(|url| !has_scheme(url)) {
        return Err(format!(
            "cannot use --server {url}: it must begin with http:// or https://"
        ));
    }
    let mut config = Agent::config_builder()
        .http_status_as_error(false)
        .max_redirects(0)
        .proxy(None)
        .timeout_connect(Some(CONNECT_TIMEOUT))
        .timeout_per_read(Some(STALL_TIMEOUT))
        .timeout_per_write(Some(STALL_TIMEOUT))
        .max_idle_connections(CONNECTIONS_COUNT + PART_CONNECTIONS_COUNT)
        .max_idle_connections_per_host(CONNECTIONS_COUNT + PART_CONNECTIONS_COUNT);
    if let Some(url) = urls.iter().find(|url| url.starts_with("https:")) {
        config = config.tls_config(tls::config_for(url)?);
    }
    Ok(config.build().into())
}

/// Returns a successful response, and classifies any other.
pub(super) fn accept(mut response: Response<Body>) -> Result<Response<Body>, Failure> {
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let problem: Value = serde_json::from_slice(&response.body_mut().read_to_vec()?).unwrap_or_default();
    let detail = problem["detail"].as_str().map(str::to_owned);
    let cause = detail.unwrap_or_else(|| format!("the server replied with status {status}"));
    let kind = match (status.as_u16(), problem["code"].as_str()) {
        (401, _) => return Err(Failure::Unauthorized(cause)),
        // A file returns from cold storage only after hours.
        (503, Some("restoring")) => ErrorKind::Refused,
        (408 | 429 | 500 | 502 | 503 | 504, _) => {
            let pause_s = header(&response, "Retry-After").and_then(|seconds| seconds.parse().ok());
            return Err(Failure::Busy(cause, pause_s.unwrap_or(0).min(60)));
        }
        (400, None) if problem["rslt"] == "ERROR" => ErrorKind::Outdated,
        (403, Some("missing-scope")) => ErrorKind::NoScope,
        (404 | 410, _) => ErrorKind::Missing,
        (409, _) => ErrorKind::Conflict,
        (412 | 460, _) => ErrorKind::Mismatch,
        (507, _) => ErrorKind::NoSpace,
        (400..500, _) => ErrorKind::Refused,
        _ => ErrorKind::Fatal,
    };
    Err(TransferError::new(kind, cause).into())
}

pub(super) fn read_json<T: DeserializeOwned>(mut response: Response<Body>) -> Result<Response<T>, Failure> {
    let body = response.body_mut().with_config().limit(RESPONSE_MAX_BYTES);
    let parsed =
        serde_json::from_slice(&body.read_to_vec()?).map_err(|error| unexpected(&error.to_string()))?;
    Ok(response.map(|_| parsed))
}

/// Returns the error for a response that no filegrid server sends.
pub(super) fn unexpected(what: &str) -> TransferError {
    let cause = format!("the response is not that of a filegrid server: {what}");
    TransferError::new(ErrorKind::Fatal, cause)
}

pub(super) fn header<'r, T>(response: &'r Response<T>, name: &str) -> Option<&'r str> {
    response.headers().get(name)?.to_str().ok()
}

/// Encodes the value of a query parameter.
pub(super) fn encode(value: &str) -> String {
    form_urlencoded::byte_serialize(value.as_bytes()).collect()
}
