//! Metadata member of simulations: the real state machine and session, without Raft between them.

#![allow(clippy::unwrap_used, reason = "only tests run this module")]

use std::cell::Cell;
use std::collections::BTreeMap;
use std::convert::Infallible;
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
use tokio::sync::{Notify, mpsc};

use super::backend::MetadataBackend;
use super::lost_tree::Losses;
use super::session::Session;
use super::{MetadataClient, SessionContext};
use crate::limits::REGISTRY_SIGN_MS;

/// Time that a command needs to reach the state machine.
const PROPOSAL_TIME: Duration = Duration::from_millis(2);

thread_local! {
    /// Returns true if the session that is running can reach the member.
    static IS_REACHABLE: Cell<fn() -> bool> = const { Cell::new(|| true) };
    /// Reports changes of the registry. The store's own channel wakes several sessions in a random order.
    static CHANGED: Arc<Notify> = Arc::default();
}

async fn wait_until_reachable() {
    while !IS_REACHABLE.get()() {
        tokio::time::sleep(25 * PROPOSAL_TIME).await;
    }
}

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
        tokio::task::spawn_local(Arc::clone(&session).run());
        tokio::task::spawn_local(async move {
            while let Some(request) = received.recv().await {
                tokio::task::spawn_local(request(Arc::clone(&session)));
            }
        });
        Arc::new(client)
    }

    /// Lets this thread's sessions wait until a function returns true.
    pub fn set_reachable(is_reachable: fn() -> bool) {
        IS_REACHABLE.set(is_reachable);
    }

    pub(super) async fn propose(&self, command: &[u8]) -> ProposalResult {
        tokio::time::sleep(PROPOSAL_TIME).await;
        wait_until_reachable().await;
        self.apply(command)
    }

    /// Keeps the registry of a session current.
    pub(super) async fn follow(&self, session: &Session) -> Result<Infallible, String> {
        let signal = CHANGED.with(Arc::clone);
        loop {
            wait_until_reachable().await;
            let changed = signal.notified();
            session.copy_registry(&self.0).await?;
            let _ = tokio::time::timeout(Duration::from_millis(REGISTRY_SIGN_MS), changed).await;
        }
    }

    /// Applies an encoded command at once.
    pub fn apply(&self, command: &[u8]) -> ProposalResult {
        let index = applied_entries(&self.0).unwrap();
        let mark = first_mark(index + 1, 0, &BTreeMap::from([(1, String::new())]));
        let before = self.0.registry().position();
        let mut replies = self.0.apply(vec![Some(command.to_vec())], &mark).unwrap();
        if self.0.registry().position() != before {
            CHANGED.with(|signal| signal.notify_waiters());
        }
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
