//! Logins of an SSH connection, by password, key or both.
//!
//! With `RequireKeyAndPassword` the key comes first, so a client without the key cannot test passwords by SSH.

use std::io;

use filegrid_auth::session_log::Operation;
use filegrid_auth::{AccountPrincipal, LoginMethod};
use filegrid_base::error::Error;
use filegrid_base::metrics::ClientProtocol;
use filegrid_files::limits::LOGIN_FAILURES_MAX_COUNT;
use filegrid_tree::Protocol;
use russh::keys::{Algorithm, HashAlg, PublicKey};
use russh::server::Auth;
use russh::{MethodKind, MethodSet};
use tokio::io::Interest;
use tokio::net::TcpStream;

use super::{Connection, ConnectionError};
use crate::certificate::is_accepted;

/// Reason of a failed login with a key that the account does not have.
pub(super) const UNKNOWN_KEY: &str = "the name or the public key is not valid";

/// Reason of a failed login with a key of the account, and a signature that is not allowed.
const SIGNS_WITH_SHA1: &str = "the client signs with SHA-1 (ssh-rsa); update the client, use an ECDSA key, or set \
                               sftp_old_clients on the node and AllowSha1 on the account";

/// Failed login with a public key.
pub(super) struct RefusedKey {
    name: String,
    fingerprint: String,
    reason: &'static str,
}

impl Connection {
    /// Refuses a login attempt. The client may continue with any method.
    pub(super) fn reject(&self) -> Auth {
        Auth::Reject {
            proceed_with_methods: Some(MethodSet::from(crate::server::METHODS.as_slice())),
            partial_success: false,
        }
    }

    /// Accepts a login, and writes it to the access log.
    fn accept(&mut self, account: AccountPrincipal, login: &Operation) -> Auth {
        self.log.write(ClientProtocol::Sftp, &account, login, None, None);
        self.live.logged_in(account);
        (self.watched, self.password_place) = (None, None);
        Auth::Accept
    }

    pub(super) async fn password(&mut self, user: &str, password: &str) -> Result<Auth, ConnectionError> {
        self.live.note_login();
        let operation = Operation::new("login", &[]);
        // The wait for the hashes of one association must not delay the key exchanges of others.
        if self.password_place.is_none()
            && let Some(place) = self.shared.password_places.admit(self.log.client)
        {
            self.password_place = Some(place);
            self.live.end_turn();
        }
        let login = &self.shared.login;
        let check = Box::pin(login.account(user, password.to_owned(), self.log.client, Protocol::Sftp));
        let result = tokio::select! {
            biased;
            result = check => result.and_then(|account| self.check_key_first(account)),
            () = self.flow.wait_for_cut() => return Err(ConnectionError::Abandoned),
            () = wait_for_close(self.watched.as_ref()) => return Err(ConnectionError::Abandoned),
        };
        let is_wrong = matches!(result, Err(Error::Unauthorized(_)));
        // JSch answers the prompt with nothing if it has only a key, whose refusal is the cause.
        if is_wrong && password.is_empty() && self.refused_key.is_some() {
            return self.count_guess();
        }
        if result.is_err() && self.has_refused_sha1() {
            self.report_refused_key();
        }
        self.refused_key = None;
        let login = &self.shared.login;
        let attempt = self.log.ssh_attempt(user, LoginMethod::Password);
        login.note_password(&attempt, &result, None).await;
        match result {
            Ok(account) => Ok(self.accept(account, &operation)),
            Err(error) => {
                let failure = error.to_string();
                self.log
                    .write_login(ClientProtocol::Sftp, user, &operation, None, Some(&failure));
                if matches!(error, Error::Unauthorized(_) | Error::TooManyRequests { .. }) {
                    return self.count_guess();
                }
                Ok(self.reject())
            }
        }
    }

    /// Refuses the right password of an account that needs a key too, unless that key came first.
    fn check_key_first(&self, account: AccountPrincipal) -> Result<AccountPrincipal, Error> {
        let registry = self.shared.login.registry().current();
        // The client may have changed the name, and an administrator the keys.
        let has_key = self.keyed_account.as_ref().is_some_and(|keyed| {
            (keyed.association, keyed.id) == (account.association, account.id) && keyed.is_current(&registry)
        });
        if account.restrictions.require_key_and_password && !has_key {
            let detail = "the account needs its key first, and then its password";
            return Err(Error::Unauthorized(detail.to_owned()));
        }
        Ok(account)
    }

    /// Refuses a wrong password, and ends the connection after too many.
    fn count_guess(&mut self) -> Result<Auth, ConnectionError> {
        self.failures += 1;
        if self.failures >= LOGIN_FAILURES_MAX_COUNT {
            return Err(ConnectionError::Guessing);
        }
        Ok(self.reject())
    }

    /// Returns the account that a key opens with this signature algorithm, or the reason of the refusal.
    pub(super) fn key(
        &self,
        user: &str,
        key: &PublicKey,
        algorithm: &Algorithm,
    ) -> Result<AccountPrincipal, &'static str> {
        self.live.note_login();
        let is_sha1 = matches!(algorithm, Algorithm::Rsa { hash: None });
        let blob = key.to_bytes().ok().filter(|_| is_sha1 || is_accepted(algorithm));
        let login = &self.shared.login;
        let account = blob.and_then(|blob| login.account_with_key(user, &blob, self.log.client).ok());
        let account = account.ok_or(UNKNOWN_KEY)?;
        let allows_sha1 = self.shared.settings.old_clients && account.allow_sha1;
        if is_sha1 && !allows_sha1 {
            return Err(SIGNS_WITH_SHA1);
        }
        Ok(account)
    }

    fn has_refused_sha1(&self) -> bool {
        self.refused_key
            .as_ref()
            .is_some_and(|key| key.reason == SIGNS_WITH_SHA1)
    }

    /// Writes the refused key to the history and the access log.
    pub(super) fn report_refused_key(&mut self) {
        let Some(RefusedKey {
            name,
            fingerprint,
            reason,
        }) = self.refused_key.take()
        else {
            return;
        };
        let attempt = self.log.ssh_attempt(&name, LoginMethod::PublicKey(&fingerprint));
        self.shared
            .login
            .note_failure(&attempt, &Error::Unauthorized(reason.to_owned()));
        let operation = Operation::new("login", &[]);
        self.log
            .write_login(ClientProtocol::Sftp, &name, &operation, None, Some(reason));
    }

    /// Accepts a login by a key if it has an account, and refuses it otherwise.
    pub(super) async fn finish_key_login(
        &mut self,
        user: &str,
        key: &PublicKey,
        account: Result<AccountPrincipal, &'static str>,
        certificate: Option<&russh::keys::Certificate>,
    ) -> Auth {
        let fingerprint = fingerprint_of(key);
        let account = match account {
            Ok(account) => account,
            Err(reason) => {
                // The other keys of the client must not hide why the right one has failed.
                if !self.has_refused_sha1() {
                    let name = user.to_owned();
                    self.refused_key = Some(RefusedKey {
                        name,
                        fingerprint,
                        reason,
                    });
                }
                return self.reject();
            }
        };
        self.refused_key = None;
        if account.restrictions.require_key_and_password {
            // russh does not count a partial success, so a client could repeat it for ever.
            let is_first = self.keyed_account.replace(account).is_none();
            let methods = [MethodKind::Password, MethodKind::KeyboardInteractive];
            return Auth::Reject {
                proceed_with_methods: Some(MethodSet::from(methods.as_slice())),
                partial_success: is_first,
            };
        }
        let attempt = self.log.ssh_attempt(user, LoginMethod::PublicKey(&fingerprint));
        let facts = certificate.map(|certificate| {
            // A serial has 64 bits, which JSON numbers do not keep everywhere.
            let (id, serial) = (certificate.key_id(), certificate.serial().to_string());
            let id = id.get(..id.floor_char_boundary(256));
            serde_json::json!({"credential": {"kind": "certificate", "id": id, "serial": serial}})
        });
        self.shared
            .login
            .note_success(&attempt, &facts.unwrap_or_default())
            .await;
        self.accept(account, &Operation::new("login", &[]))
    }
}

/// Waits until the client has disconnected, without reading from its socket.
async fn wait_for_close(socket: Option<&TcpStream>) {
    let Some(socket) = socket else {
        return std::future::pending().await;
    };
    while socket
        .ready(Interest::READABLE)
        .await
        .is_ok_and(|state| !state.is_read_closed())
    {
        // The bytes are for russh. After this error, tokio waits for the next event of the socket.
        let _ = socket.try_io::<()>(Interest::READABLE, || Err(io::ErrorKind::WouldBlock.into()));
    }
}

fn fingerprint_of(key: &PublicKey) -> String {
    key.fingerprint(HashAlg::Sha256).to_string()
}
