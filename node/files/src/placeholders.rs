//! Placeholders: empty files whose client sends the content with a later request.
//!
//! Events and mirrors do not show them. One that gets no content becomes an ordinary file.
//!
//! An empty file of a mounted directory is a placeholder, because Windows, macOS and davfs2 create each file empty, and
//! receivers of events would fetch it. No field identifies such a client, so the node guesses from its password and
//! name. A placeholder without a lock becomes a file after some seconds, because a file that stays empty gets no
//! request.

use std::sync::Arc;

use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_base::{clock, uring};
use filegrid_store::{ChangeId, ChangeSource, Committer, Placeholder, Store, StoreError};
use filegrid_tree::{Command, Condition, TreePath};
use futures::future::join_all;

use crate::limits::{PLACEHOLDER_LIFETIME_MS, PLACEHOLDERS_SETTLED_TOGETHER_COUNT};
use crate::{Right, SharedGate, UserFiles};

impl UserFiles {
    /// Creates a placeholder if the conditions hold. An existing one is accepted.
    ///
    /// # Errors
    ///
    /// Those of [`UserFiles::change_if`].
    pub async fn create_placeholder(
        &self,
        path: &TreePath,
        mut conditions: Vec<Condition>,
    ) -> Result<ChangeId, Error> {
        if !self.has_right(Right::Overwrite, path) {
            // It must not take the placeholder of another client for its own.
            conditions.push(Condition::unchanged(
                path.clone(),
                self.visible_row(path)?.as_ref(),
            ));
        }
        let command = Command::CreatePlaceholder {
            path: path.clone(),
            make_parents: self.is_in_root(path),
        };
        self.change_if(conditions, command).await
    }
}

impl SharedGate {
    /// Makes the old and unlocked placeholders of a log ordinary files, with their events.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read, or the log cannot be written.
    pub async fn settle_placeholders(&self, store: &Store, committer: &Committer) -> Result<(), Error> {
        let mut cursor = Vec::new();
        loop {
            let found = committer.next_placeholders(&mut cursor)?;
            for part in found.chunks(PLACEHOLDERS_SETTLED_TOGETHER_COUNT) {
                let settled = join_all(part.iter().map(|placeholder| self.settle(store, placeholder)));
                settled.await.into_iter().collect::<Result<(), Error>>()?;
            }
            if cursor.is_empty() {
                return Ok(());
            }
            uring::yield_now().await;
        }
    }

    async fn settle(&self, store: &Store, placeholder: &Placeholder) -> Result<(), Error> {
        let association = placeholder.association;
        let _slice = Slice::begin(Party::Association(association)).await;
        let Some((path, row)) = placeholder.find(store.view().as_ref())? else {
            return Ok(());
        };
        // The clock may have been set back.
        let is_new = clock::now_ms().abs_diff(row.created_at) < PLACEHOLDER_LIFETIME_MS;
        if is_new
            || self
                .locks()
                .of(store, association)?
                .has_lock(&path, row.created_at)
        {
            return Ok(());
        }
        // The event names the client that has created the file.
        let source = ChangeSource {
            origin: row.placeholder_origin().map(Arc::new),
            ..ChangeSource::from(row.protocol)
        };
        let version = row.version;
        let command = Command::SettlePlaceholder { path, version };
        let committed = store.commit(association, source, command, Vec::new(), Vec::new());
        match committed.await {
            // A directory above it has moved meanwhile. The next round finds it again.
            Ok(_) | Err(StoreError::Tree(_)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}
