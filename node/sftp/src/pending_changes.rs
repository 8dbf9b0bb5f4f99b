//! Changes in progress, while their session continues with requests that do not depend on them.
//!
//! Changes of unrelated paths run concurrently, so a session that stores many files shares their flushes.

use filegrid_tree::TreePath;
use futures::channel::oneshot;

/// Changes in progress, each with the paths that it affects.
#[derive(Default)]
pub(super) struct PendingChanges(Vec<(Vec<TreePath>, oneshot::Receiver<()>)>);

impl PendingChanges {
    /// Adds a change. It is finished when the returned sender is dropped.
    pub(super) fn add(&mut self, paths: Vec<TreePath>) -> oneshot::Sender<()> {
        self.0.retain_mut(|(_, over)| matches!(over.try_recv(), Ok(None)));
        let (sender, over) = oneshot::channel();
        self.0.push((paths, over));
        sender
    }

    /// Waits for all changes at, above or below a path.
    pub(super) async fn wait_for(&mut self, path: &TreePath) {
        let concerns =
            |other: &TreePath| path.strip_prefix(other).is_some() || other.strip_prefix(path).is_some();
        while let Some(at) = self.0.iter().position(|(paths, _)| paths.iter().any(concerns)) {
            let (_, over) = self.0.swap_remove(at);
            let _ = over.await;
        }
    }

    /// Waits for all changes.
    pub(super) async fn wait_for_all(&mut self) {
        for (_, over) in self.0.drain(..) {
            let _ = over.await;
        }
    }
}
