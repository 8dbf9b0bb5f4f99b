//! Login at an SSH server, with the methods that the server asks for (RFC 4252, section 5.1).
//!
//! A refused login stops a target until a person acts, and a repeated wrong password locks the account. So this module
//! must tell a refusal from a lost connection, which russh reports in the same way.

use std::sync::Arc;

use filegrid_common::tasks;
use parking_lot::Mutex;
use russh::client::{AuthResult, DisconnectReason, Handle, KeyboardInteractiveAuthResponse};
use russh::keys::{Algorithm, PrivateKey, PrivateKeyWithHashAlg};
use russh::{Disconnect, MethodKind, MethodSet};

use super::connection::{ServerEvents, describe};
use super::keys::decrypt_private_key;
use super::reply::shorten;
use super::requests::lost;
use crate::{ErrorCause, TargetCredentials, TargetError};

/// Questions of a login by dialogue. Each one gets a copy of the password.
const PROMPTS_MAX_COUNT: usize = 8;
/// Words by which servers explain that they disconnect because of the credentials.
const REFUSAL_WORDS: [&str; 5] = [
    "authentication fail",
    "auth fail",
    "login fail",
    "password",
    "denied",
];

/// Words by which servers explain that they cannot serve a further client.
const BUSY_WORDS: [&str; 5] = [
    "maximum",
    "too many connections",
    "too many sessions",
    "limit",
    "shutting down",
];

/// Words that show that such a limit is one of failed logins.
const ATTEMPT_WORDS: [&str; 4] = ["auth", "attempt", "fail", "password"];

/// Reason why a connection has no session.
pub(super) enum LoginFailure {
    /// The connection has ended after the password was sent, without a verdict on it.
    ClosedAtPassword(TargetError),
    Other(TargetError),
}

impl From<TargetError> for LoginFailure {
    fn from(error: TargetError) -> Self {
        Self::Other(error)
    }
}

/// Reason for the end of a connection.
#[derive(Clone)]
pub(super) enum SessionEnd {
    /// The server refuses the login, or cannot serve a client at present.
    Declined(TargetError),
    /// Any other end, which may or may not be due to the credentials.
    Other(TargetError),
}

impl SessionEnd {
    pub(super) fn new(reason: &DisconnectReason<russh::Error>) -> Self {
        let info = match reason {
            DisconnectReason::ReceivedDisconnect(info) => info,
            DisconnectReason::Error(russh::Error::NoAuthMethod) => return Self::Declined(refusal()),
            // The next connection may work.
            DisconnectReason::Error(error) => {
                return Self::Other(TargetError::temporary(describe(error).text));
            }
        };
        let quoting = |mut error: TargetError| {
            if !info.message.is_empty() {
                error.text = format!("{error}: {}", shorten(&info.message));
            }
            error
        };
        let busy = || TargetError::temporary("the SFTP server accepts no login at present");
        let text = info.message.to_ascii_lowercase();
        let has_any = |words: &[&str]| words.iter().any(|word| text.contains(*word));
        Self::Declined(quoting(match info.reason_code {
            Disconnect::TooManyConnections | Disconnect::ServiceNotAvailable => busy(),
            Disconnect::NoMoreAuthMethodsAvailable | Disconnect::IllegalUserName => refusal(),
            // Limits of a user apply after the password.
            _ if has_any(&BUSY_WORDS) && !has_any(&ATTEMPT_WORDS) => busy(),
            _ if has_any(&REFUSAL_WORDS) => refusal(),
            _ => return Self::Other(quoting(lost())),
        }))
    }

    /// Describes the end of a connection after its login, when no message concerns the credentials.
    pub(super) fn after_login(&self) -> TargetError {
        match self {
            Self::Declined(error) if error.cause == ErrorCause::Login => lost(),
            Self::Declined(error) | Self::Other(error) => error.clone(),
        }
    }
}

/// Outcome of one method.
enum Verdict {
    Accepted,
    /// The server has accepted the method, and requires one of these too.
    Partial(MethodSet),
    /// The server has refused the method, and allows these.
    Refused(MethodSet),
    /// The server continues a dialogue that the password does not end.
    Unanswerable,
    /// The connection has ended, or is about to.
    Closed,
}

impl Verdict {
    fn of_failure(methods: MethodSet, is_partial: bool) -> Self {
        // russh ends a connection without further methods, and reports a lost one as such.
        if methods.is_empty() {
            Self::Closed
        } else if is_partial {
            Self::Partial(methods)
        } else {
            Self::Refused(methods)
        }
    }

    fn new(result: Result<AuthResult, russh::Error>) -> Self {
        match result {
            Ok(AuthResult::Success) => Self::Accepted,
            Ok(AuthResult::Failure {
                remaining_methods,
                partial_success,
            }) => Self::of_failure(remaining_methods, partial_success),
            Err(_) => Self::Closed,
        }
    }
}

/// State of one login.
struct Login<'a> {
    handle: &'a mut Handle<ServerEvents>,
    username: &'a str,
    key: Option<Arc<PrivateKey>>,
    password: Option<&'a str>,
    /// True if the last method has sent the password.
    has_sent_password: bool,
}

/// Logs in. `end` is where the handler of the connection notes its end.
pub(super) async fn log_in(
    handle: &mut Handle<ServerEvents>,
    end: &Mutex<SessionEnd>,
    username: &str,
    credentials: &TargetCredentials,
) -> Result<(), LoginFailure> {
    let mut login = Login {
        handle,
        username,
        key: read_key(credentials).await?,
        password: credentials.password.as_deref(),
        has_sent_password: false,
    };
    let (own, mut accepted, mut refused) = (login.methods(), Vec::new(), Vec::new());
    let (mut method, mut is_password_refused) = (MethodKind::None, false);
    loop {
        let allowed = match login.attempt(method).await {
            Verdict::Accepted => return Ok(()),
            Verdict::Partial(allowed) => {
                // A method may have been refused only because it came too early.
                accepted.push(method);
                refused.clear();
                is_password_refused = false;
                allowed
            }
            Verdict::Refused(allowed) => {
                refused.push(method);
                is_password_refused |= login.has_sent_password;
                allowed
            }
            Verdict::Unanswerable => return Err(refusal().into()),
            Verdict::Closed if is_password_refused => return Err(refusal().into()),
            Verdict::Closed => return Err(login.explain_end(end).await),
        };
        let is_untried = |kind: &&MethodKind| !accepted.contains(*kind) && !refused.contains(*kind);
        let next = own.iter().filter(is_untried).find(|kind| allowed.contains(*kind));
        // Some servers accept a method that their first list lacks.
        method = match next.or(own.first().filter(|_| method == MethodKind::None)) {
            Some(next) => *next,
            None => return Err(exhausted(&own, &allowed).into()),
        };
    }
}

async fn read_key(credentials: &TargetCredentials) -> Result<Option<Arc<PrivateKey>>, TargetError> {
    let Some(key) = credentials.private_key.clone() else {
        return Ok(None);
    };
    let passphrase = credentials.passphrase.clone();
    let key = tasks::spawn_blocking(move || decrypt_private_key(&key, passphrase.as_deref())).await;
    let wrong = || TargetError::of_login("the private key cannot be read: check its passphrase");
    Ok(Some(Arc::new(key.ok().flatten().ok_or_else(wrong)?)))
}

fn refusal() -> TargetError {
    TargetError::of_login("the SFTP server refuses the user name or the credentials")
}

/// Describes a login that has no method left. `allowed` are those that the server still accepts.
fn exhausted(own: &[MethodKind], allowed: &[MethodKind]) -> TargetError {
    if own.iter().any(|kind| allowed.contains(kind)) {
        return refusal();
    }
    let names: Vec<String> = allowed.iter().map(String::from).collect();
    TargetError::of_login(format!(
        "{}: it asks for the method {}",
        refusal(),
        names.join(" or ")
    ))
}

impl Login<'_> {
    /// Returns the methods that the credentials allow. A refused key locks no account, so it comes first.
    fn methods(&self) -> Vec<MethodKind> {
        let mut methods = Vec::new();
        if self.key.is_some() {
            methods.push(MethodKind::PublicKey);
        }
        if self.password.is_some() {
            methods.extend([MethodKind::Password, MethodKind::KeyboardInteractive]);
        }
        methods
    }

    async fn attempt(&mut self, method: MethodKind) -> Verdict {
        self.has_sent_password = false;
        match (method, self.key.clone(), self.password) {
            (MethodKind::PublicKey, Some(key), _) => Verdict::new(self.send_key(key).await),
            (MethodKind::Password, _, Some(password)) => {
                self.has_sent_password = true;
                Verdict::new(self.handle.authenticate_password(self.username, password).await)
            }
            (MethodKind::KeyboardInteractive, _, Some(password)) => self.answer_prompts(password).await,
            // This request only asks for the methods.
            _ => Verdict::new(self.handle.authenticate_none(self.username).await),
        }
    }

    async fn send_key(&mut self, key: Arc<PrivateKey>) -> Result<AuthResult, russh::Error> {
        let hash = match key.algorithm() {
            Algorithm::Rsa { .. } => self.handle.best_supported_rsa_hash().await?.flatten(),
            _ => None,
        };
        let key = PrivateKeyWithHashAlg::new(key, hash);
        self.handle.authenticate_publickey(self.username, key).await
    }

    /// Answers each question of a dialogue with the password (RFC 4256).
    async fn answer_prompts(&mut self, password: &str) -> Verdict {
        let started = self
            .handle
            .authenticate_keyboard_interactive_start(self.username, None::<String>);
        let (mut response, mut answered) = (started.await, Vec::new());
        loop {
            let prompts = match response {
                Ok(KeyboardInteractiveAuthResponse::Success) => return Verdict::Accepted,
                Ok(KeyboardInteractiveAuthResponse::Failure {
                    remaining_methods,
                    partial_success,
                }) => return Verdict::of_failure(remaining_methods, partial_success),
                Ok(KeyboardInteractiveAuthResponse::InfoRequest { prompts, .. }) => prompts,
                Err(_) => return Verdict::Closed,
            };
            // A repeated question means that the answer was wrong.
            let is_repeated = prompts.iter().any(|asked| answered.contains(&asked.prompt));
            if is_repeated || answered.len() + prompts.len() > PROMPTS_MAX_COUNT {
                return Verdict::Unanswerable;
            }
            let answers = vec![password.to_owned(); prompts.len()];
            self.has_sent_password |= !answers.is_empty();
            answered.extend(prompts.into_iter().map(|asked| asked.prompt));
            response = self
                .handle
                .authenticate_keyboard_interactive_respond(answers)
                .await;
        }
    }

    /// Waits for the end of the connection, and describes it.
    async fn explain_end(&mut self, end: &Mutex<SessionEnd>) -> LoginFailure {
        // The handler has the reason.
        let _ = (&mut *self.handle).await;
        let end = end.lock().clone();
        match end {
            SessionEnd::Other(error) if self.has_sent_password => LoginFailure::ClosedAtPassword(error),
            SessionEnd::Declined(error) | SessionEnd::Other(error) => error.into(),
        }
    }
}
