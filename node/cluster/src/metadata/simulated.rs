//! Metadata member of simulations: the real state machine and session, without Raft between them.

#![allow(clippy::unwrap_used, reason = "only tests run this module")]

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use filegrid_meta::backup::applied_entries;
use filegrid_meta::cluster_state::{LostPage, MetadataStore, TreeView};
use filegrid_meta::limits::LOST_PAGE_MAX_COUNT;
use filegrid_meta::node_api::{CompareRequest, Digest, ListRequest, RowsPage, TreePage, TreeRowsRequest};
use filegrid_meta::raft::{ProposalResult, first_mark};
use filegrid_meta::state_machine::StateMachine as _;
use filegrid_tree::TreePath;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::backend::MetadataBackend;
use super::lost_tree::Losses;
use super::session::Session;
use super::{MetadataClient, SessionContext};

/// Time that a command needs to reach the state machine.
const PROPOSAL_TIME: Duration = Duration::from_millis(2);

/// Member that applies each command directly.
#[derive(Clone)]
pub struct SimulatedMember(pub Arc<MetadataStore>);

impl SimulatedMember {
    /// Starts the session of a node as tasks of the present runtime, and returns its client.
    pub fn connect(&self, context: SessionContext, is_embedded: bool) -> Arc<MetadataClient> {
        let (requests, mut received) = mpsc::unbounded_channel();
        let store = is_embedded.then(|| Arc::clone(&self.0));
        let client = MetadataClient {
            node: context.node,
            is_embedded,
            requests,
            store: Arc::new(store.map(OnceLock::from).unwrap_or_default()),
            registry: Arc::clone(&context.registry),
            logs: Mutex::default(),
            thread: None,
            is_set_aside: Arc::default(),
            away: Mutex::default(),
            losses: Losses::default(),
        };
        let session = Session::new(MetadataBackend::Simulated(self.clone()), context);
        tokio::spawn(Arc::clone(&session).run());
        tokio::spawn(async move {
            while let Some(request) = received.recv().await {
                tokio::spawn(request(Arc::clone(&session)));
            }
        });
        Arc::new(client)
    }

    pub(super) async fn propose(&self, command: &[u8]) -> ProposalResult {
        tokio::time::sleep(PROPOSAL_TIME).await;
        let index = applied_entries(&self.0).unwrap();
        let mark = first_mark(index + 1, 0, &BTreeMap::from([(1, String::new())]));
        let mut replies = self.0.apply(vec![Some(command.to_vec())], &mark).unwrap();
        let answer = replies.remove(0);
        ProposalResult { index, answer }
    }

    pub(super) fn list(&self, request: &ListRequest) -> TreePage {
        let (path, association) = (TreePath::from_walk(&request.path), request.association);
        let after = request.after.as_deref().map(TreePath::from_walk);
        let (view, key) = (self.0.view(), association);
        let page = TreePage::of(&view, key, &path, after.as_ref(), request.entries).unwrap();
        page.as_of(self.0.as_of_ms(association))
    }

    pub(super) fn digests(&self, request: &CompareRequest) -> Result<Vec<Digest>, String> {
        let (view, ranges) = (self.view_at(request)?, request.ranges.iter());
        Ok(ranges.map(|range| range.digest(&view).unwrap()).collect())
    }

    pub(super) fn rows(&self, request: &CompareRequest) -> Result<RowsPage, String> {
        Ok(request.ranges[0].page(&self.view_at(request)?).unwrap())
    }

    /// Returns the lost entries after a key.
    pub fn lost(&self, after: &[u8]) -> LostPage {
        LostPage::of(&self.0.view(), after, LOST_PAGE_MAX_COUNT).unwrap()
    }

    pub(super) fn tree_rows(&self, request: &TreeRowsRequest) -> RowsPage {
        request.page(&self.0.view()).unwrap()
    }

    /// Returns the rows if exactly the requested changes are applied.
    fn view_at(&self, request: &CompareRequest) -> Result<TreeView, String> {
        let producer = self.0.producer(request.at.node, request.at.log);
        if producer.is_none_or(|producer| producer.applied != request.at.sequence) {
            return Err("the log is at another sequence".to_owned());
        }
        Ok(self.0.view())
    }
}
