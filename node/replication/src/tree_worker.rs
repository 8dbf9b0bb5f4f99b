//! Executes the requests for the tree of a learner or a backup, in order. Everything here blocks.

use std::io;
use std::sync::Arc;

use filegrid_common::tasks;
use filegrid_store::kv::{KvBatch, KvStore as _};
use filegrid_tree::View;

use crate::backup::{Results, Session, send};
use crate::frame::{Frame, Request, check_path, invalid, read_rows};
use crate::private_rows::Kind;
use crate::replica_tree::ReplicaTree;
use crate::staging::Way;
use crate::system::{self, spawn_blocking};
use crate::{hand_over, scrub, switch};

/// The tree closes before the session ends.
pub(crate) struct TreeWorker {
    tree: Option<Arc<ReplicaTree>>,
    session: Arc<Session>,
    results: Results,
    /// True once the tree is that of the current state.
    is_current: bool,
    has_failed: bool,
}

fn rows_of(frame: &Frame) -> io::Result<KvBatch> {
    read_rows(&frame.payload).ok_or_else(|| invalid("rows are malformed"))
}

impl TreeWorker {
    pub(crate) fn new(session: Arc<Session>, results: Results) -> Self {
        Self {
            tree: None,
            session,
            results,
            is_current: false,
            has_failed: false,
        }
    }

    /// Executes a request, unless an earlier one has failed.
    pub(crate) fn execute(&mut self, frame: &Frame) {
        if self.has_failed {
            return;
        }
        let reply = match (&frame.request, self.tree.take()) {
            (Some(Request::Switch), Some(tree)) => self.switch(tree, frame).map(|()| Vec::new()),
            (_, Some(tree)) => {
                let changed = self.change(&tree, frame);
                self.tree = Some(tree);
                changed.map(|()| Vec::new())
            }
            (_, None) => self.open(frame),
        };
        self.has_failed = reply.is_err();
        let has_replied = matches!(frame.request, Some(Request::Switch | Request::Persist));
        if self.has_failed || (frame.number > 0 && !has_replied) {
            send(&self.results, frame.number, reply, None);
        }
    }

    /// Executes a request that comes before the rows, and returns its reply.
    fn open(&mut self, frame: &Frame) -> io::Result<Vec<u8>> {
        let session = &self.session;
        let way = match frame.request {
            Some(Request::Survey) => {
                return Ok(serde_json::to_vec(&session.staging.survey(session.may_update)?)?);
            }
            Some(Request::Resume { .. }) => {
                let tree = hand_over::reopen(&session.root, &frame.payload)?;
                if !session.gets_marks {
                    tree.journal.clear(&tree.rows)?;
                }
                self.make_current(Arc::new(tree));
                return Ok(Vec::new());
            }
            Some(Request::Begin) => Way::Full,
            Some(Request::Continue { mark }) => Way::Resumed(mark),
            Some(Request::Update { mark }) => Way::Journal(mark),
            ref other => return Err(invalid(&format!("unexpected request {other:?}"))),
        };
        let check = |old: Option<&dyn View>| session.newer.check_catch_up(&session.root, old, &frame.payload);
        let tree = self.tree.insert(session.staging.begin(way, check)?);
        match way {
            Way::Resumed(_) => Ok(Kind::ScanCursor
                .get(tree.snapshot().as_ref(), &[])?
                .unwrap_or_default()),
            Way::Full | Way::Journal(_) => Ok(Vec::new()),
        }
    }

    fn make_current(&mut self, tree: Arc<ReplicaTree>) {
        self.session.set_tree(&tree);
        (self.tree, self.is_current) = (Some(tree), true);
    }

    fn change(&self, tree: &ReplicaTree, frame: &Frame) -> io::Result<()> {
        let session = &self.session;
        let stages_rows = !self.is_current && session.staging.stages_rows();
        match &frame.request {
            Some(Request::Rows) if stages_rows => tree.stage(rows_of(frame)?),
            Some(Request::Rows) => tree.write(rows_of(frame)?),
            Some(Request::Scanned) if !stages_rows => tree.write_unnoted(rows_of(frame)?),
            Some(Request::Copied(path)) => {
                session
                    .staging
                    .note_copied(tree, check_path(path)?, &frame.payload)
            }
            // From an earlier mark, the next catch-up finds these files again.
            Some(Request::Mark { .. }) if self.is_current && session.staging.has_orphans() => Ok(()),
            Some(Request::Mark { mark, is_complete }) if !stages_rows => {
                tree.add_mark(frame.payload.to_vec(), *mark, *is_complete)?;
                if self.is_current && !tree.is_merging() {
                    tree.journal.remove_leftovers(&tree.rows)?;
                }
                Ok(())
            }
            // The next round compares these rows.
            Some(Request::CheckRows) if tree.is_merging() => Ok(()),
            Some(Request::CheckRows) => scrub::compare_rows(tree, &frame.payload),
            Some(Request::Persist) => {
                let (persisted, number, results) = (tree.rows.persist(), frame.number, self.results.clone());
                // Further rows must not wait, or the reader would stop.
                tasks::spawn(async move {
                    let reply = persisted.await.map(|()| Vec::new()).map_err(io::Error::other);
                    send(&results, number, reply, None);
                });
                Ok(())
            }
            Some(Request::Seal(seal)) => {
                while switch::merge_some(&session.root, tree)? {}
                tree.persist()?;
                *session.seal.lock() = Some(seal.clone());
                Ok(())
            }
            other => Err(invalid(&format!("unexpected request {other:?}"))),
        }
    }

    fn switch(&mut self, new: Arc<ReplicaTree>, frame: &Frame) -> io::Result<()> {
        let session = Arc::clone(&self.session);
        let (root, staging) = (&session.root, &session.staging);
        if !staging.stages_rows() {
            // At these marks the tree was incomplete.
            new.journal.clear(&new.rows)?;
        }
        new.persist()?;
        let audit = system::prepare_audit(&new, staging.stages_rows(), &frame.payload);
        let kept = staging.stages_rows().then_some(new);
        staging.switch()?;
        audit(root);
        // Clients wait for this reply. Rows can wait for the tree, since the log has their changes.
        send(&self.results, frame.number, Ok(Vec::new()), None);
        let current = match kept {
            Some(tree) => {
                staging.keep_published(staging.new_view()?.as_ref());
                tree.begin_merge();
                tree
            }
            None => {
                let tree = switch::open_current_tree(root)?;
                staging.keep_published(tree.snapshot().as_ref());
                switch::remove_next(root)?;
                Arc::new(tree)
            }
        };
        self.make_current(current);
        // The next catch-up, or the start as primary, finds those that remain.
        let lasting = Arc::downgrade(&session);
        let remove_next = move || {
            lasting
                .upgrade()
                .is_some_and(|session| session.staging.remove_orphan())
        };
        spawn_blocking(move || while remove_next() {});
        Ok(())
    }
}
