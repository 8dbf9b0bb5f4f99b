//! Client of the REST API, which renews its token and repeats its requests at other nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};
use ureq::http::Response;
use ureq::typestate::{WithBody, WithoutBody};
use ureq::{Agent, Body, RequestBuilder};

use crate::connections::Connections;
use crate::error::{ErrorKind, Failure, TransferError};
use crate::limits::{
    ATTEMPTS_MAX_COUNT, CONNECT_TIMEOUT, CONNECTIONS_COUNT, FILE_ATTEMPTS_MAX_COUNT, PART_CONNECTIONS_COUNT,
    RETRY_PAUSE_MAX_S, STALL_TIMEOUT,
};
use crate::network::ClientNetwork;
use crate::reply::{REQUEST_ID, classify, header, read_json};
use crate::workers::{SpareThreads, now, pause};
use crate::{TransferLogin, TransferOptions, TransferOutput, TransferSession, rest_below, split_path};

/// Attempts of a first login that a proxy refuses, or of a temporary API user.
///
/// Some nodes may not know that user yet.
const REFUSED_LOGINS_MAX_COUNT: u64 = 4;

/// Directory on a server or a cluster.
pub(crate) struct Server {
    agent: Agent,
    urls: Vec<String>,
    /// Number of changes to the next URL so far.
    turn: AtomicUsize,
    /// Path of the directory for the user; empty for the user's root.
    base: String,
    pub(crate) login: TransferLogin,
    pub(crate) output: Box<dyn TransferOutput>,
    /// User and association. The uploads and cursors of another one must not be continued.
    pub(crate) identity: String,
    /// Token, and the time at which it is renewed.
    token: Mutex<Option<(Arc<str>, Instant)>>,
    /// True if requests are repeated without end.
    pub(crate) is_patient: bool,
    /// True once a request has used up its attempts. The others must not wait as long again.
    has_given_up: AtomicBool,
    /// True if the reply to the last login had [`REQUEST_ID`], so that no proxy removes that header.
    has_request_ids: AtomicBool,
    connections: Connections,
    /// Threads for the parts of large files.
    pub(crate) spare_threads: SpareThreads,
}

/// One attempt of a request: its node and its token.
pub(crate) struct Attempt<'a> {
    agent: &'a Agent,
    url: &'a str,
    bearer: &'a str,
    needs_request_id: bool,
    /// True if an earlier attempt has failed.
    pub(crate) is_repeated: bool,
}

impl Attempt<'_> {
    fn build<B>(&self, route: &str, method: impl Fn(String) -> RequestBuilder<B>) -> RequestBuilder<B> {
        method(format!("{}{route}", self.url)).header("Authorization", self.bearer)
    }

    pub(crate) fn get(&self, route: &str) -> RequestBuilder<WithoutBody> {
        self.build(route, |url| self.agent.get(url))
    }

    pub(crate) fn head(&self, route: &str) -> RequestBuilder<WithoutBody> {
        self.build(route, |url| self.agent.head(url))
    }

    pub(crate) fn delete(&self, route: &str) -> RequestBuilder<WithoutBody> {
        self.build(route, |url| self.agent.delete(url))
    }

    pub(crate) fn post(&self, route: &str) -> RequestBuilder<WithBody> {
        self.build(route, |url| self.agent.post(url))
    }

    pub(crate) fn patch(&self, route: &str) -> RequestBuilder<WithBody> {
        self.build(route, |url| self.agent.patch(url))
    }

    /// Returns a successful reply of filegrid, and classifies any other.
    pub(crate) fn accept(&self, response: Response<Body>) -> Result<Response<Body>, Failure> {
        classify(response, self.needs_request_id)
    }

    pub(crate) fn get_json<T: DeserializeOwned>(&self, route: &str) -> Result<T, Failure> {
        Ok(read_json(self.accept(self.get(route).call()?)?)?.into_body())
    }

    /// Returns true if the home node answers another request, even if only to refuse it.
    fn is_server_working(&self) -> bool {
        let listed = self.post_json::<IgnoredAny>("/api/list/entries", &json!({ "path": "/", "limit": 1 }));
        matches!(listed, Ok(_) | Err(Failure::Final(_)))
    }

    /// Sends JSON, and returns the response with its parsed body.
    pub(crate) fn post_json<T: DeserializeOwned>(
        &self,
        route: &str,
        body: &Value,
    ) -> Result<Response<T>, Failure> {
        let request = self.post(route).content_type("application/json");
        read_json(self.accept(request.send(body.to_string())?)?)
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
        session: TransferSession,
        is_patient: bool,
    ) -> Result<Self, String> {
        let urls = options
            .servers
            .iter()
            .map(|url| url.trim_end_matches('/').to_owned());
        let default_count = CONNECTIONS_COUNT + PART_CONNECTIONS_COUNT;
        let connections_count = options.connections.map_or(default_count, usize::from);
        let mut server = Self {
            agent: agent(&options.servers, session.network, connections_count)?,
            urls: urls.collect(),
            turn: AtomicUsize::new(0),
            base: session.path.trim_end_matches('/').to_owned(),
            login: session.login,
            output: session.output,
            identity: String::new(),
            token: Mutex::default(),
            is_patient,
            has_given_up: AtomicBool::new(false),
            has_request_ids: AtomicBool::new(false),
            connections: Connections::new(connections_count),
            spare_threads: SpareThreads::new(PART_CONNECTIONS_COUNT),
        };
        let mut count = 0_u64;
        loop {
            count += 1;
            let (turn, url) = server.present_url();
            let bearer = server.bearer(url);
            let is_foreign_refusal = bearer.as_ref().is_err_and(Failure::is_foreign_refusal);
            let (cause, attempts_max, pause_s) = match bearer {
                Ok(bearer) => {
                    let association = association_in(&bearer).unwrap_or_default();
                    server.identity = format!("{} of {association}", server.login.name());
                    return Ok(server);
                }
                Err(
                    Failure::Unreachable(cause) | Failure::Busy(cause, _) | Failure::Foreign { cause, .. },
                ) if is_patient => {
                    if count % ATTEMPTS_MAX_COUNT == 1 {
                        server.warn_of_retry(&login_error(url, &cause));
                    }
                    (cause, u64::MAX, count.min(RETRY_PAUSE_MAX_S))
                }
                // A wrong address must not take minutes.
                Err(Failure::Unreachable(cause)) => (login_error(url, &cause), server.urls.len() as u64, 0),
                Err(Failure::Foreign { cause, .. }) if is_foreign_refusal => {
                    (login_error(url, &cause), REFUSED_LOGINS_MAX_COUNT, 1)
                }
                Err(Failure::Busy(cause, pause_s) | Failure::Foreign { cause, pause_s, .. }) => {
                    (login_error(url, &cause), ATTEMPTS_MAX_COUNT, pause_s.max(1))
                }
                Err(Failure::Final(error)) if server.login.is_temporary() => {
                    (error.into(), REFUSED_LOGINS_MAX_COUNT, 1)
                }
                Err(Failure::Final(error)) => return Err(error.into()),
                Err(Failure::Unauthorized(cause) | Failure::Crowded(cause)) => return Err(cause),
            };
            if count >= attempts_max {
                return Err(cause);
            }
            server.leave_node(turn);
            pause(Duration::from_secs(pause_s));
        }
    }

    /// Returns the path on the server for a path in the transfer.
    pub(crate) fn full_path(&self, path: &str) -> String {
        match (self.base.as_str(), path) {
            ("", "") => "/".to_owned(),
            (base, path) => format!("{base}{path}"),
        }
    }

    /// Returns the path in the transfer for a path on the server, unless that lies outside.
    pub(crate) fn own_path<'p>(&self, full_path: &'p str) -> Option<&'p str> {
        rest_below(full_path.trim_end_matches('/'), &self.base)
    }

    /// Makes the parent the directory of the transfer, and returns the path of the former one in it.
    pub(crate) fn move_up(&mut self) -> String {
        self.base.split_off(split_path(&self.base).0.len())
    }

    /// Creates a directory and its parents. Returns the ID of the change.
    pub(crate) fn create_directory(&self, path: &str) -> Result<Option<String>, TransferError> {
        let body = json!({ "Params": self.full_path(path) });
        let response = self.request(|to| to.post_json::<Value>("/api/mkdir", &body))?;
        Ok(header(&response, "Filegrid-Event").map(str::to_owned))
    }

    /// Fails unless the home node has a path.
    pub(crate) fn check_exists(&self, path: &str) -> Result<(), TransferError> {
        let body = json!({ "path": self.full_path(path), "limit": 1 });
        self.request(|to| to.post_json::<IgnoredAny>("/api/list/entries", &body).map(drop))
    }

    /// Deletes files and directories.
    pub(crate) fn delete(&self, paths: &[String]) -> Result<(), TransferError> {
        let body = json!({ "Filelist": Vec::from_iter(paths.iter().map(|path| self.full_path(path))) });
        self.request(|to| to.post_json::<Value>("/api/delete", &body).map(drop))
    }

    /// Makes attempts until the server accepts or refuses one. A repetition must have no further effect.
    pub(crate) fn request<T>(
        &self,
        mut send: impl FnMut(&Attempt<'_>) -> Result<T, Failure>,
    ) -> Result<T, TransferError> {
        let (mut count, mut blocked_count, mut is_repeated) = (0_u64, 0, false);
        loop {
            let permit = self.connections.acquire();
            let ((turn, url), agent) = (self.present_url(), &self.agent);
            let mut used = None;
            let sent = self.bearer(url).and_then(|bearer| {
                let (bearer, needs_request_id) =
                    (used.insert(bearer), self.has_request_ids.load(Ordering::Relaxed));
                let to = Attempt {
                    agent,
                    url,
                    bearer,
                    needs_request_id,
                    is_repeated,
                };
                send(&to).inspect_err(|failure| {
                    // A size limit or a firewall that refuses one file must not stop all others.
                    let is_blocked =
                        !self.is_patient && failure.is_foreign_refusal() && to.is_server_working();
                    blocked_count = if is_blocked { blocked_count + 1 } else { 0 };
                })
            });
            is_repeated = true;
            // The wait for a session of this transfer has no limit.
            if matches!(sent, Err(Failure::Crowded(_))) && permit.reduce() {
                continue;
            }
            drop(permit);
            count += 1;
            let usual_s = RETRY_PAUSE_MAX_S.min(count);
            let (cause, pause_s) = match sent {
                Ok(done) => return Ok(done),
                Err(Failure::Final(error)) => return Err(error),
                Err(Failure::Unauthorized(cause)) => {
                    self.token
                        .lock()
                        .take_if(|(bearer, _)| Some(&*bearer) == used.as_ref());
                    (cause, usual_s - 1)
                }
                Err(Failure::Foreign { cause, .. }) if blocked_count == FILE_ATTEMPTS_MAX_COUNT => {
                    return Err(TransferError::new(ErrorKind::Blocked, cause));
                }
                // No pause makes a request smaller.
                Err(Failure::Foreign {
                    cause, status: 413, ..
                }) if blocked_count > 0 => (cause, 0),
                Err(Failure::Unreachable(cause) | Failure::Crowded(cause)) => (cause, usual_s),
                Err(Failure::Busy(cause, pause_s) | Failure::Foreign { cause, pause_s, .. }) => {
                    (cause, pause_s.max(usual_s))
                }
            };
            self.leave_node(turn);
            if count.is_multiple_of(ATTEMPTS_MAX_COUNT) || self.has_given_up.load(Ordering::Relaxed) {
                let cause = format!("{url} does not accept requests: {cause}");
                if !self.is_patient {
                    self.has_given_up.store(true, Ordering::Relaxed);
                    return Err(TransferError::new(ErrorKind::Fatal, cause));
                }
                self.warn_of_retry(&cause);
            }
            pause(Duration::from_secs(pause_s));
        }
    }

    /// Works like [`Self::request`] for a download, but gives up a file that fails while the server works.
    ///
    /// A damaged file, or one in an archive that is down, must not stop all others.
    pub(crate) fn request_content<T>(
        &self,
        mut send: impl FnMut(&Attempt<'_>) -> Result<T, Failure>,
    ) -> Result<T, TransferError> {
        let mut count = 0;
        self.request(|to| {
            let sent = send(to);
            // A proxy may put its own page in the place of the server's error. A follower waits that out.
            let cause = match &sent {
                Err(Failure::Unreachable(cause) | Failure::Busy(cause, _)) => Some(cause),
                Err(Failure::Foreign {
                    cause, status: 500.., ..
                }) if !self.is_patient => Some(cause),
                _ => None,
            };
            if let Some(cause) = cause
                && to.is_server_working()
            {
                count += 1;
                if count == FILE_ATTEMPTS_MAX_COUNT {
                    return Err(TransferError::new(ErrorKind::Refused, cause).into());
                }
            }
            sent
        })
    }

    fn warn_of_retry(&self, cause: &str) {
        self.output.warn(&format!("{cause}; trying again"));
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
        let (route, body) = self.login.request();
        let request = self.agent.post(format!("{url}{route}"));
        let response = request.content_type("application/json").send(body.to_string())?;
        let refused =
            |cause: &str| Failure::Final(TransferError::new(ErrorKind::Fatal, login_error(url, cause)));
        let has_request_id = header(&response, REQUEST_ID).is_some();
        let Token { token, expires_in } = match classify(response, false).and_then(read_json) {
            Ok(response) => response.into_body(),
            Err(Failure::Final(error)) => return Err(refused(&error.to_string())),
            Err(Failure::Unauthorized(cause) | Failure::Crowded(cause)) => return Err(refused(&cause)),
            Err(failure @ (Failure::Busy(..) | Failure::Unreachable(_) | Failure::Foreign { .. })) => {
                return Err(failure);
            }
        };
        self.has_request_ids.store(has_request_id, Ordering::Relaxed);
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

fn login_error(url: &str, cause: &str) -> String {
    format!("cannot log in to {url}: {cause}")
}

/// Creates the HTTP client.
fn agent(urls: &[String], network: ClientNetwork, connections_count: usize) -> Result<Agent, String> {
    let has_scheme = |url: &&String| url.starts_with("http://") || url.starts_with("https://");
    if let Some(url) = urls.iter().find(|url| !has_scheme(url)) {
        return Err(format!(
            "cannot use --server {url}: it must begin with http:// or https://"
        ));
    }
    let config = Agent::config_builder()
        .timeout_connect(Some(CONNECT_TIMEOUT))
        .timeout_per_read(Some(STALL_TIMEOUT))
        .timeout_per_write(Some(STALL_TIMEOUT))
        .max_idle_connections(connections_count)
        .max_idle_connections_per_host(connections_count);
    Ok(network.agent(config))
}

/// Encodes the value of a query parameter.
pub(crate) fn encode(value: &str) -> String {
    form_urlencoded::byte_serialize(value.as_bytes()).collect()
}
