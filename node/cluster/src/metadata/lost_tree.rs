//! The cluster's knowledge of entries that this node has lost, and the state of an embedded member.

use std::collections::BTreeSet;
use std::sync::Arc;

use filegrid_base::error::Error;
use filegrid_meta::cluster_state::{MetadataStore, Reply, StoreCommand};
use filegrid_meta::node_api::{ListRequest, RowsPage, TreePage, TreeRowsRequest};
use filegrid_tree::{AssociationId, TreePath};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::MetadataClient;
use super::session::{NodeAdmission, Session, unexpected};
use crate::limits::LOST_CHANGES_GAP;

/// Associations with entries that were marked lost, until the recovery takes them.
#[derive(Default)]
pub(super) struct Losses {
    associations: Mutex<BTreeSet<AssociationId>>,
    found: Notify,
}

impl Losses {
    pub(super) fn add(&self, associations: BTreeSet<AssociationId>) {
        let mut all = self.associations.lock();
        all.extend(associations);
        drop(all);
        self.found.notify_one();
    }

    fn take(&self) -> BTreeSet<AssociationId> {
        let mut all = self.associations.lock();
        std::mem::take(&mut all)
    }
}

/// Last state of an association's tree that the cluster has received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastShipped {
    /// Sequence of the association's last event; 0 if there is none.
    pub event: u64,
    /// The cluster has all changes up to this time, in Unix milliseconds by the clock of the node.
    pub as_of_ms: i64,
}

impl MetadataClient {
    /// Returns the next rows of an association's tree as the cluster has them, with their paths.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unavailable`] if no member can be reached.
    pub fn tree_rows(&self, request: TreeRowsRequest) -> impl Future<Output = Result<RowsPage, Error>> {
        self.query(|session| async move { session.backend().tree_rows(request).await })
    }

    /// Returns the last state of an association's tree that the cluster has received from its log.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unavailable`] if no member can be reached.
    pub async fn last_shipped(
        &self,
        association: AssociationId,
        log: u8,
    ) -> Result<Option<LastShipped>, Error> {
        let page = self.list_one(association, "/".to_owned()).await?;
        // A page has the oldest time of all logs, and an idle log sends none to an embedded member.
        let own = self.store.get().and_then(|store| store.producer(self.node, log));
        let as_of_ms = own.map(|producer| producer.as_of_ms).or(page.as_of_ms);
        Ok(page.found.then(|| LastShipped {
            event: page.last_event.unwrap_or(0),
            as_of_ms: as_of_ms.unwrap_or(0),
        }))
    }

    /// Returns true if the cluster has a file or directory. It keeps those that this node has lost.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unavailable`] if no member can be reached.
    pub async fn has_entry(&self, association: AssociationId, path: &TreePath) -> Result<bool, Error> {
        Ok(self.list_one(association, path.to_string()).await?.found)
    }

    async fn list_one(&self, association: AssociationId, path: String) -> Result<TreePage, Error> {
        let request = ListRequest {
            association,
            path,
            after: None,
            shows: Vec::new(),
            patience_ms: 0,
            entries: 1,
            with_last_event: true,
        };
        self.list(request).await
    }

    /// Waits until entries are marked lost, and returns their associations.
    pub async fn wait_for_losses(&self) -> BTreeSet<AssociationId> {
        loop {
            let found = self.losses.take();
            if !found.is_empty() {
                return found;
            }
            self.losses.found.notified().await;
        }
    }

    /// Waits until the cluster has all changes that a log of this node has now. Has no timeout.
    pub async fn wait_shipped(&self, log: u8) {
        if let Some(progress) = self.progress(log) {
            progress.wait_shipped(progress.applied()).await;
        }
    }

    /// Returns the store of the embedded member; `None` with external members, or until it is open.
    #[must_use]
    pub fn member_store(&self) -> Option<&Arc<MetadataStore>> {
        self.store.get()
    }
}

impl Session {
    /// Leaves out the sequences that a lost log may have used after the last change that the cluster knows.
    ///
    /// Clients have seen them as IDs of changes and events.
    pub(super) async fn skip_lost_changes(&self, admission: &mut NodeAdmission) -> Result<(), String> {
        let epoch = admission.epoch;
        for (applied, log) in admission.applied.iter_mut().zip(0_u8..) {
            // Other logs were never used.
            if *applied == 0 {
                continue;
            }
            let to = applied.saturating_add(LOST_CHANGES_GAP);
            let skip = StoreCommand::SetSequence {
                node: self.context().node,
                log,
                epoch,
                from: *applied,
                to,
            };
            match self.backend().propose(&skip).await? {
                Reply::Applied(_) => *applied = to,
                other => return Err(unexpected(&other)),
            }
        }
        Ok(())
    }
}
