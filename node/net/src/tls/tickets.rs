//! Session tickets that are bound to one FTP control connection.
//!
//! A data connection that resumes the session of its control connection proves that both have the same client. So
//! each ticket and stored session begins with the ID of its control connection, protected by the encryption of
//! the ticket.
//!
//! A client that resumes by a ticket gets a new one. A cached session does not change when it resumes: it keeps
//! the ID of its first control connection, and serves only the data connections of that one.

use std::sync::Arc;

use rustls::server::{ProducesTickets, StoresServerSessions};

/// ID of a control connection.
pub(super) type BindingId = [u8; 16];

/// Tickets and cached sessions of one control connection.
#[derive(Debug)]
pub(super) struct BoundTickets {
    pub(super) id: BindingId,
    /// Accept tickets of other control connections too.
    ///
    /// Set for control connections, so that clients can resume a session when they return.
    pub(super) any: bool,
    pub(super) tickets: Arc<dyn ProducesTickets>,
    pub(super) sessions: Arc<dyn StoresServerSessions>,
}

impl BoundTickets {
    fn wrap(&self, value: &[u8]) -> Vec<u8> {
        [self.id.as_slice(), value].concat()
    }

    fn unwrap(&self, any: bool, value: &[u8]) -> Option<Vec<u8>> {
        let (id, value) = value.split_first_chunk::<16>()?;
        (any || *id == self.id).then(|| value.to_vec())
    }
}

impl ProducesTickets for BoundTickets {
    fn enabled(&self) -> bool {
        self.tickets.enabled()
    }

    fn lifetime(&self) -> u32 {
        self.tickets.lifetime()
    }

    fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        self.tickets.encrypt(&self.wrap(plain))
    }

    fn decrypt(&self, cipher: &[u8]) -> Option<Vec<u8>> {
        self.unwrap(self.any, &self.tickets.decrypt(cipher)?)
    }
}

impl StoresServerSessions for BoundTickets {
    fn put(&self, key: Vec<u8>, value: Vec<u8>) -> bool {
        self.sessions.put(key, self.wrap(&value))
    }

    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.unwrap(false, &self.sessions.get(key)?)
    }

    fn take(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.unwrap(false, &self.sessions.take(key)?)
    }

    fn can_cache(&self) -> bool {
        self.sessions.can_cache()
    }
}
