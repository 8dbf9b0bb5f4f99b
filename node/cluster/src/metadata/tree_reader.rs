//! Reader for the tree of the metadata cluster, which serves listings.

use std::sync::Arc;
use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_base::{clock, uring};
use filegrid_meta::cluster_state::{MetadataStore, TreeView};
use filegrid_meta::node_api::{CHANGE_NOT_APPLIED, ChangeId, ListRequest, TreePage};
use filegrid_store::ShipProgress;
use filegrid_tree::{AssociationId, TreePath};
use futures::future::select;

use super::{MetadataClient, STOPPING, unavailable};
use crate::limits::{LIST_AFTER_TIMEOUT_MS, LIST_SHIPPED_TIMEOUT_MS};

/// Tree of one association as the cluster knows it.
pub struct TreeReader {
    association: AssociationId,
    from: TreeSource,
    /// Maximum delay of this node's own changes, in milliseconds.
    own_lag_ms: u64,
}

enum TreeSource {
    /// Snapshot of the embedded member's store.
    Embedded(Box<TreeView>),
    /// External member, which must have applied these changes.
    External(Arc<MetadataClient>, Vec<ChangeId>),
}

impl MetadataClient {
    /// Returns the tree of an association, whose changes on this node are in `log`.
    ///
    /// It contains the change `after`, and the changes that this node made before the call, unless the cluster
    /// takes too long to apply them.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unavailable`] if `after` is not applied in time.
    pub async fn tree(
        self: &Arc<Self>,
        association: AssociationId,
        log: u8,
        after: Option<ChangeId>,
    ) -> Result<TreeReader, Error> {
        // After a loss, the cluster has other changes under the same sequences until this node has set it back.
        if let Some(change) = after.filter(|change| change.node == self.node)
            && let Some(progress) = self.progress(change.log)
            && !is_shipped_in_time(&progress, change.sequence, LIST_AFTER_TIMEOUT_MS).await
        {
            return Err(unavailable(CHANGE_NOT_APPLIED));
        }
        let (own, own_lag_ms) = self.own(log).await;
        let shows: Vec<_> = own.into_iter().chain(after).collect();
        let from = if self.is_embedded {
            let store = self.embedded(&shows).await?;
            TreeSource::Embedded(Box::new(store.view()))
        } else {
            TreeSource::External(Arc::clone(self), shows)
        };
        Ok(TreeReader {
            association,
            from,
            own_lag_ms,
        })
    }

    /// Returns true if this node is the home node of the association.
    #[must_use]
    pub fn is_home(&self, association: AssociationId) -> bool {
        self.registry.current().is_home_node(association, self.node)
    }

    /// Waits until the cluster has applied all changes that a log of this node had before the call.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unavailable`] if that takes too long.
    pub async fn catch_up(&self, log: u8) -> Result<(), Error> {
        let (_, lag_ms) = self.own(log).await;
        (lag_ms == 0 && self.progress(log).is_some())
            .then_some(())
            .ok_or_else(|| unavailable("it has not applied all changes of this node yet"))
    }

    /// Waits until the cluster has applied a log of this node, and returns the last change.
    ///
    /// If that takes too long, returns no change but the delay in milliseconds.
    async fn own(&self, log: u8) -> (Option<ChangeId>, u64) {
        let Some(progress) = self.progress(log) else {
            return (None, 0);
        };
        let sequence = progress.applied();
        if !is_shipped_in_time(&progress, sequence, LIST_SHIPPED_TIMEOUT_MS).await {
            // Only 0 means that the cluster has all changes.
            return (None, progress.lag_ms(clock::now_ms()).max(1));
        }
        let node = self.node;
        let event = ChangeId { node, log, sequence };
        ((sequence > 0).then_some(event), 0)
    }

    /// Returns the store of the embedded member once it has applied these changes.
    async fn embedded(&self, shows: &[ChangeId]) -> Result<&Arc<MetadataStore>, Error> {
        let is_shown = |store: &MetadataStore, event: &ChangeId| {
            let producer = store.producer(event.node, event.log);
            producer.is_some_and(|producer| producer.applied >= event.sequence)
        };
        if let Some(store) = self.store.get()
            && shows.iter().all(|event| is_shown(store, event))
        {
            return Ok(store);
        }
        self.wait_for(shows.to_vec()).await?;
        self.store.get().ok_or_else(|| unavailable(STOPPING))
    }

    fn wait_for(&self, changes: Vec<ChangeId>) -> impl Future<Output = Result<(), Error>> {
        let patience = Duration::from_millis(LIST_AFTER_TIMEOUT_MS);
        self.query(move |session| async move { session.backend().wait_for(&changes, patience).await })
    }

    pub(super) fn list(&self, request: ListRequest) -> impl Future<Output = Result<TreePage, Error>> {
        self.query(|session| async move { session.backend().list(request).await })
    }
}

/// Waits until the cluster has acknowledged a change of this node. Returns false after the timeout.
async fn is_shipped_in_time(progress: &ShipProgress, sequence: u64, timeout_ms: u64) -> bool {
    if progress.shipped() < sequence {
        let shipped = std::pin::pin!(progress.wait_shipped(sequence));
        let late = std::pin::pin!(uring::sleep(Duration::from_millis(timeout_ms)));
        select(shipped, late).await;
    }
    progress.shipped() >= sequence
}

impl TreeReader {
    /// Returns the next entries below a path, strictly after `after`, at most `most`.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unavailable`] if the cluster does not reply.
    pub async fn page(
        &self,
        path: &TreePath,
        after: Option<&TreePath>,
        most: u64,
    ) -> Result<TreePage, Error> {
        match &self.from {
            TreeSource::Embedded(view) => {
                let association = self.association;
                Ok(TreePage::of(&**view, association, path, after, most)?)
            }
            TreeSource::External(cluster, shows) => {
                let request = ListRequest {
                    association: self.association,
                    path: path.to_string(),
                    after: after.map(ToString::to_string),
                    shows: shows.clone(),
                    patience_ms: LIST_AFTER_TIMEOUT_MS,
                    entries: most,
                    with_last_event: true,
                };
                cluster.list(request).await
            }
        }
    }

    /// Returns the maximum delay of a page in milliseconds.
    #[must_use]
    pub fn lag_ms(&self, page: &TreePage) -> u64 {
        let reported = page.as_of_ms.map(|as_of| clock::now_ms().saturating_sub(as_of));
        let reported = reported.map_or(0, |lag| u64::try_from(lag).unwrap_or(0));
        // For its own changes this node knows the delay better than the cluster does.
        match &self.from {
            TreeSource::External(cluster, _) if !cluster.is_home(self.association) => {
                reported.max(self.own_lag_ms)
            }
            TreeSource::Embedded(_) | TreeSource::External(..) => self.own_lag_ms,
        }
    }
}
