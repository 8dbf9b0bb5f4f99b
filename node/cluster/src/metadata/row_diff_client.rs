//! Requests of anti-entropy to the cluster: digests, rows, lost entries and results.

use std::collections::BTreeSet;

use filegrid_base::error::Error;
use filegrid_meta::cluster_state::{CompareResult, LostPage, LostReport, StoreCommand};
use filegrid_meta::node_api::{ChangeId, CompareRequest, Digest, RowRange, RowsPage};
use futures::FutureExt as _;

use super::{MetadataClient, ShipOutcome};
use crate::limits::COMPARE_TIMEOUT_MS;

impl MetadataClient {
    /// Returns the digests of row ranges after exactly the changes up to `sequence` of a log.
    ///
    /// Returns `None` if the cluster cannot compute them now.
    pub fn digests(
        &self,
        log: u8,
        sequence: u64,
        spans: Vec<RowRange>,
    ) -> impl Future<Output = Option<Vec<Digest>>> {
        let runs = spans.len();
        let request = self.compare(log, sequence, spans);
        self.query(|session| async move { session.backend().digests(request).await })
            .map(move |digests| digests.ok().filter(|digests| digests.len() == runs))
    }

    /// Returns the first rows of a range at this sequence.
    pub fn rows(&self, log: u8, sequence: u64, span: RowRange) -> impl Future<Output = Option<RowsPage>> {
        let request = self.compare(log, sequence, vec![span]);
        self.query(|session| async move { session.backend().rows(request).await })
            .map(Result::ok)
    }

    /// Marks entries as lost by this node.
    ///
    /// The cluster refuses this unless it has applied exactly the changes up to sequence `at`.
    pub(crate) fn mark_lost(
        &self,
        log: u8,
        at: u64,
        entries: Vec<LostReport>,
    ) -> impl Future<Output = ShipOutcome> {
        let associations: BTreeSet<_> = entries.iter().map(|entry| entry.mark.association).collect();
        let outcome = self.propose(move |_, node, epoch| StoreCommand::Lost {
            node,
            log,
            epoch,
            at,
            entries,
        });
        outcome.inspect(move |outcome| {
            if matches!(outcome, ShipOutcome::Applied(_)) {
                self.losses.add(associations);
            }
        })
    }

    /// Returns a page of the lost entries of all nodes, after a key from the previous page.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unavailable`] if no member can be reached.
    pub fn lost(&self, after: Vec<u8>) -> impl Future<Output = Result<LostPage, Error>> {
        self.query(|session| async move { session.backend().lost(after).await })
    }

    /// Reports the result of a comparison that an operator has requested.
    pub fn compared(&self, log: u8, compared: CompareResult) -> impl Future<Output = ShipOutcome> {
        self.propose(move |_, node, epoch| StoreCommand::Compared {
            node,
            log,
            epoch,
            compared,
        })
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
