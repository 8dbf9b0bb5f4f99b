//! Locks of upload resources: one request at a time works on an upload.
//!
//! The connection of an interrupted request may hang for minutes. The next request would then have to wait, or would
//! store the same bytes a second time. So it ends the older request first, which stores what it has received.

use std::collections::HashMap;
use std::sync::Arc;

use filegrid_tree::Id;
use futures::channel::oneshot;
use parking_lot::{Mutex, MutexGuard};

/// Locks of all upload resources that requests work on. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct UploadLocks(Arc<Mutex<HashMap<Id, Holder>>>);

/// Request that works on an upload.
#[derive(Debug)]
struct Holder {
    /// Asks the request to end; `None` after that.
    end: Option<oneshot::Sender<()>>,
    /// Newest request that waits for the upload.
    next: Option<oneshot::Sender<UploadLock>>,
}

impl Holder {
    fn new() -> (Self, oneshot::Receiver<()>) {
        let (end, ended) = oneshot::channel();
        let holder = Self {
            end: Some(end),
            next: None,
        };
        (holder, ended)
    }
}

/// Lock of an upload resource. Dropping it releases the upload.
#[derive(Debug)]
pub struct UploadLock {
    locks: UploadLocks,
    id: Id,
    ended: oneshot::Receiver<()>,
}

impl UploadLocks {
    /// Locks an upload, after ending the request that works on it.
    ///
    /// Returns `None` if a newer request wants the upload too.
    pub async fn lock(&self, id: Id) -> Option<UploadLock> {
        let released = match self.try_lock(id) {
            Ok(lock) => return Some(lock),
            Err(released) => released,
        };
        released.await.ok()
    }

    fn try_lock(&self, id: Id) -> Result<UploadLock, oneshot::Receiver<UploadLock>> {
        let mut holders = self.holders();
        if let Some(holder) = holders.get_mut(&id) {
            if let Some(end) = holder.end.take() {
                // Fails if the request ends at this moment.
                let _ = end.send(());
            }
            let (next, released) = oneshot::channel();
            holder.next = Some(next);
            return Err(released);
        }
        Ok(self.hold(&mut holders, id))
    }

    /// Locks an upload unless a request works on it.
    #[must_use]
    pub fn lock_if_idle(&self, id: Id) -> Option<UploadLock> {
        let mut holders = self.holders();
        (!holders.contains_key(&id)).then(|| self.hold(&mut holders, id))
    }

    fn hold(&self, holders: &mut HashMap<Id, Holder>, id: Id) -> UploadLock {
        let (holder, ended) = Holder::new();
        holders.insert(id, holder);
        UploadLock {
            locks: self.clone(),
            id,
            ended,
        }
    }

    fn holders(&self) -> MutexGuard<'_, HashMap<Id, Holder>> {
        self.0.lock()
    }
}

impl UploadLock {
    /// Waits until another request wants the upload.
    pub async fn wait_until_wanted(&mut self) {
        // The sender lives as long as this lock.
        let _ = (&mut self.ended).await;
    }
}

impl Drop for UploadLock {
    fn drop(&mut self) {
        let next = {
            let mut holders = self.locks.holders();
            let next = holders.remove(&self.id).and_then(|holder| holder.next);
            next.map(|next| (next, self.locks.hold(&mut holders, self.id)))
        };
        if let Some((next, lock)) = next {
            // If that request has gone, its lock is dropped here, which releases the upload.
            drop(next.send(lock));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_newer_request_ends_the_older_one_and_gets_the_upload() {
        let (locks, id) = (UploadLocks::default(), Id([1; 16]));
        let mut first = locks.lock(id).now_or_never().unwrap().unwrap();
        assert!(first.wait_until_wanted().now_or_never().is_none());
        assert!(locks.lock(Id([2; 16])).now_or_never().unwrap().is_some());
        let mut second = Box::pin(locks.lock(id));
        assert!(second.as_mut().now_or_never().is_none());
        assert!(first.wait_until_wanted().now_or_never().is_some());
        let mut third = Box::pin(locks.lock(id));
        assert!(third.as_mut().now_or_never().is_none());
        assert!(
            second.now_or_never().unwrap().is_none(),
            "the second request is no longer the newest"
        );
        drop(first);
        let mut third = third.now_or_never().unwrap().unwrap();
        assert!(third.wait_until_wanted().now_or_never().is_none());
    }

    #[test]
    fn a_request_that_stops_waiting_leaves_no_lock() {
        let (locks, id) = (UploadLocks::default(), Id([1; 16]));
        let first = locks.lock(id).now_or_never().unwrap().unwrap();
        let mut waiting = Box::pin(locks.lock(id));
        assert!(waiting.as_mut().now_or_never().is_none());
        drop(first);
        // The upload is handed over, but the request disconnects before it runs again.
        drop(waiting);
        assert!(locks.lock(id).now_or_never().unwrap().is_some());
        let first = locks.lock(id).now_or_never().unwrap().unwrap();
        let mut waiting = Box::pin(locks.lock(id));
        assert!(waiting.as_mut().now_or_never().is_none());
        drop(waiting);
        drop(first);
        assert!(locks.holders().is_empty());
    }
}
