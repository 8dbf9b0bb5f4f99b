//! Requests of anti-entropy to the cluster: digests, rows, lost entries and results.

use std::collections::BTreeSet;
use std::sync::Arc;

use filegrid_base::error::Error;
use filegrid_meta::node_api::{ChangeId, CompareRequest, Digest, RowRange, RowsPage, TreeRowsRequest};
use filegrid_meta::store::{CompareResult, LostPage, LostReport, StoreCommand};
use futures::channel::oneshot;

use super::session::Session;
use super::{MetadataClient, Request, ShipOutcome, unavailable};
use crate::limits::COMPARE_TIMEOUT_MS;

/// Request of anti-entropy.
pub(super) enum RowRequest {
    Digests {
        request: CompareRequest,
        reply: oneshot::Sender<Option<Vec<Digest>>>,
    },
    Page {
        request: CompareRequest,
        reply: oneshot::Sender<Option<RowsPage>>,
    },
    Lose {
        log: u8,
        at: u64,
        entries: Vec<LostReport>,
        reply: oneshot::Sender<ShipOutcome>,
    },
    Lost {
        after: Vec<u8>,
        reply: oneshot::Sender<Result<LostPage, Error>>,
    },
    Tree {
        request: TreeRowsRequest,
        reply: oneshot::Sender<Result<RowsPage, Error>>,
    },
    Compared {
        log: u8,
        compared: CompareResult,
        reply: oneshot::Sender<ShipOutcome>,
    },
}

impl MetadataClient {
    /// Returns the digests of row ranges after exactly the changes up to `sequence` of a log.
    ///
    /// Returns `None` if the cluster cannot compute them now.
    pub async fn digests(&self, log: u8, sequence: u64, spans: Vec<RowRange>) -> Option<Vec<Digest>> {
        let runs = spans.len();
        let request = self.compare(log, sequence, spans);
        let asked = self.request(|reply| Request::Rows(RowRequest::Digests { request, reply }));
        asked.await.flatten().filter(|digests| digests.len() == runs)
    }

    /// Returns the first rows of a range at this sequence.
    pub async fn rows(&self, log: u8, sequence: u64, span: RowRange) -> Option<RowsPage> {
        let request = self.compare(log, sequence, vec![span]);
        let asked = self.request(|reply| Request::Rows(RowRequest::Page { request, reply }));
        asked.await.flatten()
    }

    /// Marks entries as lost by this node.
    ///
    /// The cluster refuses this unless it has applied exactly the changes up to sequence `at`.
    pub async fn mark_lost(&self, log: u8, at: u64, entries: Vec<LostReport>) -> ShipOutcome {
        let associations: BTreeSet<_> = entries.iter().map(|entry| entry.mark.association).collect();
        let asked = self.request(|reply| {
            Request::Rows(RowRequest::Lose {
                log,
                at,
                entries,
                reply,
            })
        });
        let outcome = asked.await.unwrap_or(ShipOutcome::Stopped);
        if matches!(outcome, ShipOutcome::Applied(_)) {
            self.losses.add(associations);
        }
        outcome
    }

    /// Returns a page of the lost entries of all nodes, after a key from the previous page.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unavailable`] if no member can be reached.
    pub async fn lost(&self, after: Vec<u8>) -> Result<LostPage, Error> {
        let asked = self.request(|reply| Request::Rows(RowRequest::Lost { after, reply }));
        asked
            .await
            .unwrap_or_else(|| Err(unavailable("this node is stopping")))
    }

    /// Reports the result of a comparison that an operator has requested.
    pub async fn compared(&self, log: u8, compared: CompareResult) -> ShipOutcome {
        let asked = self.request(|reply| Request::Rows(RowRequest::Compared { log, compared, reply }));
        asked.await.unwrap_or(ShipOutcome::Stopped)
    }

    /// Returns the number of comparisons that operators have requested for this node.
    #[must_use]
    pub fn compares(&self) -> u64 {
        self.registry.current().comparison_requests(self.node)
    }

    /// Returns the ID of this node.
    #[must_use]
    pub fn node(&self) -> u64 {
        self.node
    }

    fn compare(&self, log: u8, sequence: u64, spans: Vec<RowRange>) -> CompareRequest {
        CompareRequest {
            at: ChangeId {
                node: self.node,
                log,
                sequence,
            },
            timeout_ms: COMPARE_TIMEOUT_MS,
            ranges: spans,
        }
    }
}

impl Session {
    pub(super) async fn answer_rows(self: &Arc<Self>, ask: RowRequest) {
        // The receiver may have been dropped, which needs no action.
        match ask {
            RowRequest::Digests { request, reply } => {
                let _ = reply.send(self.backend().digests(request).await.ok());
            }
            RowRequest::Page { request, reply } => {
                let _ = reply.send(self.backend().rows(request).await.ok());
            }
            RowRequest::Lose {
                log,
                at,
                entries,
                reply,
            } => {
                let told = self.propose_as_node(|node, epoch| StoreCommand::Lost {
                    node,
                    log,
                    epoch,
                    at,
                    entries,
                });
                let _ = reply.send(told.await);
            }
            RowRequest::Compared { log, compared, reply } => {
                let told = self.propose_as_node(|node, epoch| StoreCommand::Compared {
                    node,
                    log,
                    epoch,
                    compared,
                });
                let _ = reply.send(told.await);
            }
            RowRequest::Lost { after, reply } => {
                let _ = reply.send(self.backend().lost(after).await.map_err(unavailable));
            }
            RowRequest::Tree { request, reply } => {
                let _ = reply.send(self.backend().tree_rows(request).await.map_err(unavailable));
            }
        }
    }
}
