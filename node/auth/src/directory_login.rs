//! Logins whose password an LDAP directory checks.
//!
//! They come from shards and from the threads of SSH, and wait in one queue. A shard takes them from there, because
//! only shards can create the folders of a new account.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::limits::USERNAME_MAX_BYTES;
use filegrid_common::registry::{FoundAccount, Resource};
use filegrid_tree::Protocol;
use futures::channel::{mpsc, oneshot};
use parking_lot::Mutex;

use super::account::is_allowed;
use super::login::Login;
use super::login_throttle::LoginAttempt;
use super::provider_accounts::has_left;
use crate::limits::{DIRECTORY_LOGINS_WAITING_MAX_COUNT, DIRECTORY_PASSWORD_KEPT, PASSWORD_MAX_BYTES};

/// Login that waits for a directory.
pub struct DirectoryLogin {
    /// The directory.
    pub provider: Arc<Resource>,
    /// Name as the client has sent it, without the association.
    pub name: String,
    /// Password, which is not empty.
    pub password: String,
    /// Way by which the client comes.
    pub client: LoginClient,
    guess: LoginAttempt,
    reply: oneshot::Sender<Result<Option<u64>, Error>>,
}

/// Address and protocol of a client that logs in.
#[derive(Debug, Clone, Copy)]
pub struct LoginClient {
    /// Address, behind trusted proxies and relays too.
    pub address: IpAddr,
    /// Protocol.
    pub protocol: Protocol,
}

/// Account to which a password has recently led.
#[derive(Clone, Copy)]
pub(super) struct ConfirmedAccount {
    id: u64,
    /// Another version may belong to another person.
    version: u64,
    at: Instant,
}

/// Both ends of the queue of a node.
pub(super) struct DirectoryQueue {
    sender: Mutex<mpsc::Sender<DirectoryLogin>>,
    receiver: Mutex<Option<mpsc::Receiver<DirectoryLogin>>>,
}

impl Default for DirectoryQueue {
    fn default() -> Self {
        let (sender, receiver) = mpsc::channel(DIRECTORY_LOGINS_WAITING_MAX_COUNT);
        Self {
            sender: Mutex::new(sender),
            receiver: Mutex::new(Some(receiver)),
        }
    }
}

impl LoginClient {
    /// Returns true if an account is active, and may be used from this network and over this protocol.
    #[must_use]
    pub fn may_use(self, found: &FoundAccount) -> bool {
        found.is_active(clock::now_ms())
            && is_allowed(found, self.address)
            && found.account.restrictions.allows(self.protocol)
    }
}

impl DirectoryLogin {
    /// Returns true if the client has stopped waiting.
    #[must_use]
    pub fn is_abandoned(&self) -> bool {
        self.reply.is_canceled()
    }

    /// Ends the login with the ID of the account, or with `None` for a refusal.
    ///
    /// The throttle counts it here, or a client could guess for free by leaving. An outage is no failed login.
    pub fn finish(self, result: Result<Option<u64>, Error>) {
        match &result {
            Ok(Some(_)) => self.guess.succeeded(),
            Ok(None) | Err(Error::Unauthorized(_)) => self.guess.failed(),
            Err(_) => {}
        }
        // The client may have left.
        let _ = self.reply.send(result);
    }
}

impl Login {
    /// Returns the logins that wait for a directory; `None` after the first call.
    #[must_use]
    pub fn take_directory_logins(&self) -> Option<mpsc::Receiver<DirectoryLogin>> {
        self.directory_queue.receiver.lock().take()
    }

    /// Returns the account of the person whom a directory confirms; `None` for a refusal.
    pub(super) async fn ask_directory(
        &self,
        provider: Arc<Resource>,
        name: &str,
        password: String,
        client: LoginClient,
    ) -> Result<Option<FoundAccount>, Error> {
        let association = provider.association;
        let usable = |id| {
            let registry = self.registry.current();
            let found = registry.lookup_id(association, id);
            found.filter(|found| client.may_use(found) && !has_left(&registry, &found.account))
        };
        // The directory ignores case, so each spelling would otherwise have guesses of its own.
        let key = format!("account/{}@{association}", name.to_lowercase());
        let context = format!("{}/{}/{key:?}", provider.id, provider.revision);
        if let Some(known) = self.directory_passwords.get(client.address, &password, &context)
            && clock::monotonic().duration_since(known.at) < DIRECTORY_PASSWORD_KEPT
            && let Some(found) = usable(known.id).filter(|found| found.account.version == known.version)
        {
            return Ok(Some(found));
        }
        let guess = self.throttle.admit(client.address, &key).await?;
        // Servers end a text at a zero byte, and accept an empty password as an anonymous login.
        let is_text = |text: &str, max_bytes| (1..=max_bytes).contains(&text.len()) && !text.contains('\0');
        if !is_text(name, USERNAME_MAX_BYTES) || !is_text(&password, PASSWORD_MAX_BYTES) {
            guess.failed();
            return Ok(None);
        }
        let (reply, result) = oneshot::channel();
        let login = DirectoryLogin {
            provider,
            name: name.to_owned(),
            password: password.clone(),
            client,
            guess,
            reply,
        };
        let queued = self.directory_queue.sender.lock().try_send(login);
        queued.map_err(|_| unavailable("too many logins are waiting for the directory"))?;
        let id = result.await.map_err(|_| unavailable("the node is stopping"))??;
        let found = id.and_then(usable);
        if let Some(FoundAccount { account, .. }) = &found {
            let known = ConfirmedAccount {
                id: account.id,
                version: account.version,
                at: clock::monotonic(),
            };
            self.directory_passwords
                .insert(client.address, &password, &context, known);
        }
        Ok(found)
    }
}

fn unavailable(detail: &str) -> Error {
    Error::Unavailable {
        detail: detail.to_owned(),
        retry_after: Duration::from_secs(1),
    }
}
