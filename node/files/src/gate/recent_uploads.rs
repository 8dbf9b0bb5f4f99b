//! Uploads of write-only accounts over WebDAV, which has no sessions.
//!
//! Its clients look at a new file, date it and fill it with further requests. So the requests of an account from one
//! address count as a session, which ends some minutes after its last upload.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use filegrid_auth::OwnUploads;
use filegrid_base::clock;
use filegrid_tree::{AssociationId, Protocol};
use parking_lot::Mutex;

use super::{Client, Grant};
use crate::limits::{RECENT_UPLOADERS_MAX_COUNT, RECENT_UPLOADS_LIFETIME};

/// Account and address of a client.
type Uploader = (Option<u64>, IpAddr);
/// Uploads of the clients of an association, each with the time of the last one.
type Uploaders = HashMap<Uploader, (Arc<OwnUploads>, Instant)>;

/// Recent uploads by association. All shards share them.
#[derive(Default)]
pub(super) struct RecentUploads(Mutex<HashMap<AssociationId, Uploaders>>);

impl RecentUploads {
    /// Returns the uploads that a request or session sees; `None` if it sees all files.
    pub(super) fn of(&self, grant: &Grant, client: &Client) -> Option<Arc<OwnUploads>> {
        let own = grant.own_uploads()?;
        Some(self.share(grant, client, own, false))
    }

    /// Prolongs the session of a client that has uploaded something, perhaps for hours.
    pub(super) fn renew(&self, grant: &Grant, client: &Client, own: &Arc<OwnUploads>) {
        self.share(grant, client, Arc::clone(own), true);
    }

    /// Returns the uploads of the client's session, which begins with `own` if there is none.
    fn share(&self, grant: &Grant, client: &Client, own: Arc<OwnUploads>, renews: bool) -> Arc<OwnUploads> {
        if client.protocol != Protocol::WebDav {
            return own;
        }
        let (now, uploader) = (clock::monotonic(), (grant.account(), client.address));
        let mut all = self.0.lock();
        let uploaders = all.entry(grant.association()).or_default();
        // A running request holds the uploads too.
        uploaders
            .retain(|_, (known, at)| Arc::strong_count(known) > 1 || now < *at + RECENT_UPLOADS_LIFETIME);
        if uploaders.len() >= RECENT_UPLOADERS_MAX_COUNT && !uploaders.contains_key(&uploader) {
            let oldest = uploaders
                .iter()
                .min_by_key(|(_, (_, at))| *at)
                .map(|(key, _)| *key);
            uploaders.retain(|key, _| Some(*key) != oldest);
        }
        let (known, at) = uploaders.entry(uploader).or_insert((own, now));
        if renews {
            *at = now;
        }
        Arc::clone(known)
    }
}
