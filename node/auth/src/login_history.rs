//! Logins in the history and the metrics. Repeated ones become few events, against floods.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use filegrid_base::client_network::network;
use filegrid_base::error::Error;
use filegrid_base::history::{Activity, ActivityBuffer, ActivityKind, EventClient};
use filegrid_base::metrics::{self, ClientProtocol};
use filegrid_base::{access_log::RequestId, clock};
use filegrid_common::cluster_version::Level;
use filegrid_common::registry::Account;
use filegrid_tree::{AssociationId, Protocol};
use parking_lot::Mutex;
use serde_json::json;

use super::Login;
use crate::AccountPrincipal;
use crate::limits::{
    BASIC_LOGINS_INTERVAL_MS, FAILED_LOGINS_INTERVAL_MS, LOGIN_NAME_SHOWN_BYTES, REPEATED_LOGINS_MAX_COUNT,
};

/// Name that a client has sent.
#[derive(Debug, Clone, Copy)]
pub enum LoginName<'a> {
    /// Login name of an account.
    Account(&'a str),
    /// AssociationKey, if it is well formed, and AccessKey of an API user.
    User(Option<AssociationId>, &'a str),
}

/// Proof of a client's identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoginMethod<'a> {
    /// Password at the beginning of a session, or for a token.
    Password,
    /// Password in each request.
    Basic,
    /// SSH key, with its fingerprint.
    PublicKey(&'a str),
    /// SecretKey of an API user.
    SecretKey,
    /// ID token of a provider.
    Provider,
    /// The word of the machine's own SSH server.
    External,
}

/// Attempt to log in.
#[derive(Debug, Clone, Copy)]
pub struct LoginAttempt<'a> {
    /// Name that the client has sent.
    pub name: LoginName<'a>,
    /// Its proof.
    pub method: LoginMethod<'a>,
    /// Protocol, as events name it.
    pub protocol: Protocol,
    /// Protocol, as metrics name it.
    pub via: ClientProtocol,
    /// Address of the client.
    pub address: IpAddr,
    /// ID of the request or session.
    pub request_id: RequestId,
}

/// Login as the history reports it.
#[derive(Debug, Clone)]
struct LoginEvent {
    association: AssociationId,
    account: Option<u64>,
    /// Root of the account, whose administrators see the login; empty if only those of `/` do.
    root: String,
    actor: &'static str,
    name: String,
    protocol: Protocol,
    address: IpAddr,
    request_id: RequestId,
    facts: serde_json::Value,
}

impl LoginEvent {
    fn activity<'a>(&'a self, kind: ActivityKind, facts: &'a str) -> Activity<'a> {
        let client = EventClient {
            protocol: self.protocol.name(),
            actor: self.actor,
            name: &self.name,
            address: Some(self.address),
            request_id: self.request_id.number(),
        };
        Activity {
            account: self.account,
            path: &self.root,
            ..Activity::new(kind, clock::now_ms(), client, facts)
        }
    }

    fn set(&mut self, field: &str, value: impl Into<serde_json::Value>) {
        if let Some(facts) = self.facts.as_object_mut() {
            facts.insert(field.to_owned(), value.into());
        }
    }
}

/// Failed logins of one network since its last event.
struct Failures {
    reported_ms: i64,
    count: u64,
    latest: LoginEvent,
}

/// Association, account and network. Unknown names count together.
type FailureKey = (AssociationId, Option<u64>, Option<IpAddr>);

/// Association, account and address.
type BasicClient = (AssociationId, Option<u64>, IpAddr);

/// Logins whose repetitions get no event of their own.
#[derive(Default)]
pub(super) struct RepeatedLogins {
    /// Failures by account and network. Those that find no room count together.
    failures: Mutex<HashMap<FailureKey, Failures>>,
    /// Time of the last event of each account and address with Basic authentication.
    basic: Mutex<HashMap<BasicClient, i64>>,
}

impl Login {
    /// Reports an attempt, with its error if it has failed. One that was not decided is left out.
    pub async fn note_attempt(&self, attempt: &LoginAttempt<'_>, error: Option<&Error>) {
        if let Some(error) = error {
            return self.note_failure(attempt, error);
        }
        self.note_success(attempt, &json!({})).await;
    }

    /// Reports a login with a password, and names the app password or the kind of code that it has used.
    pub async fn note_password(
        &self,
        attempt: &LoginAttempt<'_>,
        result: &Result<AccountPrincipal, Error>,
        code: Option<&str>,
    ) {
        let account = match result {
            Ok(account) => account,
            Err(error) => return self.note_failure(attempt, error),
        };
        let registry = self.registry.current();
        let logins = registry
            .account(account.association, account.id)
            .map(|stored| &stored.logins);
        let mut passwords = logins.iter().flat_map(|logins| &logins.app_passwords);
        let credential = match (passwords.find(|one| Some(one.id) == account.app_password), code) {
            (Some(password), _) => {
                json!({"credential": {"kind": "appPassword", "id": password.id, "name": password.name}})
            }
            (None, Some(code)) if logins.is_some_and(|logins| logins.totp.is_some()) => {
                let is_totp = code.chars().filter(|letter| !letter.is_whitespace()).count() == 6;
                json!({"credential": {"kind": if is_totp { "code" } else { "recoveryCode" }}})
            }
            (None, _) => json!({}),
        };
        // The name in a directory may differ from that of the person's account.
        let event = self.event_for(attempt, registry.account(account.association, account.id));
        self.store_success(attempt, event, &credential).await;
    }

    /// Reports a successful login, with the fields of an object as further facts.
    pub async fn note_success(&self, attempt: &LoginAttempt<'_>, facts: &serde_json::Value) {
        self.store_success(attempt, self.event_of(attempt), facts).await;
    }

    async fn store_success(
        &self,
        attempt: &LoginAttempt<'_>,
        mut event: LoginEvent,
        facts: &serde_json::Value,
    ) {
        for (field, value) in facts.as_object().into_iter().flatten() {
            event.set(field, value.clone());
        }
        match attempt.method {
            LoginMethod::Basic if !self.is_first_of_hour(&event) => return,
            LoginMethod::Basic | LoginMethod::External => {}
            _ => metrics::logged_in(attempt.via, None),
        }
        let registry = self.registry.current();
        if let Some(account) = event
            .account
            .and_then(|id| registry.account(event.association, id))
        {
            self.recent_logins.note(account, None);
        }
        let facts = event.facts.to_string();
        let activity = event.activity(ActivityKind::LoginSucceeded, &facts);
        match self.local_history(event.association) {
            Some(history) => history.add(event.association, &activity),
            None => self.activities.add_urgent(event.association, &activity).await,
        }
    }

    /// Returns the buffer of the local node that stores the history of an association, if any.
    fn local_history(&self, association: AssociationId) -> Option<Arc<ActivityBuffer>> {
        match self.registry.remote_home(association) {
            Ok(Some(home)) => self.histories.open(home),
            Ok(None) => Some(Arc::clone(&self.activities)),
            Err(_) => {
                (self.histories.open(self.registry.host())).or_else(|| Some(Arc::clone(&self.activities)))
            }
        }
    }

    /// Works like [`Login::note_attempt`] for a failure, without waiting.
    pub fn note_failure(&self, attempt: &LoginAttempt<'_>, error: &Error) {
        // The client repeats the login with a code.
        if matches!(error, Error::CodeRequired) {
            return;
        }
        // Clients offer keys that they have for other servers, which is no guess.
        if !matches!(attempt.method, LoginMethod::PublicKey(_)) {
            metrics::logged_in(attempt.via, Some(error));
        }
        if !matches!(error, Error::Unauthorized(_) | Error::TooManyRequests { .. }) {
            return;
        }
        let mut event = self.event_of(attempt);
        event.set("reason", error.to_string());
        let mut all = self.repeated.failures.lock();
        let mut key = (event.association, event.account, Some(network(event.address)));
        if all.len() >= REPEATED_LOGINS_MAX_COUNT && !all.contains_key(&key) {
            key = (event.association, None, None);
        }
        if let Some(failures) = all.get_mut(&key) {
            (failures.count, failures.latest) = (failures.count + 1, event);
            return;
        }
        let mut first = Failures {
            reported_ms: 0,
            count: 1,
            latest: event,
        };
        self.report(&mut first);
        all.insert(key, first);
    }

    /// Reports the failures that have waited for a minute, or `all` of them.
    pub fn report_failures(&self, all: bool) {
        let now_ms = clock::now_ms();
        self.repeated.failures.lock().retain(|_, failures| {
            if !all && (0..FAILED_LOGINS_INTERVAL_MS).contains(&(now_ms - failures.reported_ms)) {
                return true;
            }
            let has_more = failures.count > 0;
            if has_more {
                self.report(failures);
            }
            has_more
        });
    }

    /// Returns the time before which all failures are reported; `None` if none waits.
    #[must_use]
    pub fn unreported_since_ms(&self) -> Option<i64> {
        let all = self.repeated.failures.lock();
        all.values()
            .filter(|failures| failures.count > 0)
            .map(|failures| failures.reported_ms)
            .min()
    }

    fn report(&self, failures: &mut Failures) {
        let event = &mut failures.latest;
        event.set("count", std::mem::take(&mut failures.count));
        let facts = event.facts.to_string();
        let history = self.local_history(event.association);
        history.as_ref().unwrap_or(&self.activities).add(
            event.association,
            &event.activity(ActivityKind::LoginFailed, &facts),
        );
        failures.reported_ms = clock::now_ms();
    }

    fn is_first_of_hour(&self, event: &LoginEvent) -> bool {
        let (mut all, now_ms) = (self.repeated.basic.lock(), clock::now_ms());
        let key = (event.association, event.account, event.address);
        if all
            .get(&key)
            .is_some_and(|time_ms| (0..BASIC_LOGINS_INTERVAL_MS).contains(&(now_ms - time_ms)))
        {
            return false;
        }
        if all.len() >= REPEATED_LOGINS_MAX_COUNT {
            all.clear();
        }
        all.insert(key, now_ms);
        true
    }

    /// Finds the association that a name means. It is nil if there is none.
    fn event_of(&self, attempt: &LoginAttempt<'_>) -> LoginEvent {
        self.event_for(attempt, None)
    }

    /// Works like [`Self::event_of`], with the account that the login has reached, if that is known.
    fn event_for(&self, attempt: &LoginAttempt<'_>, reached: Option<&Arc<Account>>) -> LoginEvent {
        let registry = self.registry.current();
        let (association, account, actor, sent) = match attempt.name {
            LoginName::User(association, access_key) => (association, None, "user", access_key),
            LoginName::Account(login) => {
                let account = reached.cloned().or_else(|| Some(registry.lookup(login)?.account));
                // Another association must not learn what strangers type, which may be a password.
                let (named, username) = registry.parse_login(login);
                let named = || named.filter(|_| username != login);
                let association = account.as_ref().map(|account| account.association).or_else(named);
                (association, account, "account", login)
            }
        };
        let sent = sent
            .get(..sent.floor_char_boundary(LOGIN_NAME_SHOWN_BYTES))
            .unwrap_or_default();
        let sent = filegrid_common::safe_text::hide_secrets(sent);
        let (method, fingerprint) = match attempt.method {
            LoginMethod::Password => ("password", None),
            LoginMethod::Basic => ("basic", None),
            LoginMethod::PublicKey(fingerprint) => ("publickey", Some(fingerprint)),
            LoginMethod::SecretKey => ("secretkey", None),
            LoginMethod::Provider => ("oidc", None),
            LoginMethod::External => ("external", None),
        };
        let association = association.filter(|key| registry.association_state(*key).is_some());
        LoginEvent {
            association: association.unwrap_or(AssociationId::NIL),
            account: account.as_ref().map(|account| account.id),
            root: account
                .as_ref()
                .filter(|_| registry.cluster_version() >= Level::V0_4)
                .map(|account| account.chroot.clone())
                .unwrap_or_default(),
            actor,
            name: account.map_or_else(|| sent.to_string(), |account| account.username.clone()),
            protocol: attempt.protocol,
            address: attempt.address.to_canonical(),
            request_id: attempt.request_id,
            facts: json!({"name": sent, "method": method, "fingerprint": fingerprint}),
        }
    }
}
