//! Lanes: the connections of one shard of a primary to its backups, on the shard's own ring.
//!
//! A shard has two to each backup, so that writes of the log and confirmations overtake the bytes of large blobs. They
//! open at their first use. Until then, and for a learner or a backup of version 0.3, the link carries the operations.
//!
//! A backup keeps the order of the operations on a file within a lane. So those on a blob need no reply before its
//! sync. A lane that fails breaks its link, and its operations wait until that is released.
//!
//! The directories are synced beside the blob. An upload therefore waits for two round trips: its sync and its log
//! record.
//!
//! A file that was closed without a sync is not touched again until the backups have closed it. Otherwise the late
//! writes of a cancelled upload could overtake the operations of another shard.

use std::cell::{Cell, OnceCell, RefCell};
use std::convert::Infallible;
use std::io;
use std::path::Path;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use bytes::Bytes;
use filegrid_base::uring::{self, sleep};
use futures::FutureExt as _;
use futures::channel::oneshot;
use futures::future::{BoxFuture, ready};

use crate::connection::LinkRef;
use crate::frame::{Request, is_blob};
use crate::limits::{CONNECT_TIMEOUT, HEARTBEAT_INTERVAL, LANE_RETRY_PAUSE, LANE_WINDOW_BYTES, REQUEST_MAX};
use crate::outbox::Outbox;
use crate::pending::{Awaited, PendingRequests};
use crate::replicator::{Acknowledgements, Replicator};
use crate::rules::Rule;
use crate::system::{LaneSocket, is_broken};

thread_local! {
    /// Lanes of the shard that runs on this thread. A simulation runs many on one.
    static SHARDS: RefCell<Vec<Weak<Lanes>>> = const { RefCell::new(Vec::new()) };
}

/// All lanes of a shard.
pub(crate) struct Lanes {
    replicator: Arc<Replicator>,
    /// Version of the links that the next two fields follow.
    version: Cell<Option<u64>>,
    backups: RefCell<Vec<Rc<Backup>>>,
    /// True if no other link needs the operations.
    has_all: Cell<bool>,
    /// Reads that wait for the next confirmation; `None` while none is running.
    readers: RefCell<Option<Vec<oneshot::Sender<bool>>>>,
}

/// The lanes to one backup: that of the log, and that of the blobs.
struct Backup {
    link: LinkRef,
    lanes: [Slot; 2],
}

#[derive(Default)]
struct Slot {
    is_requested: Cell<bool>,
    lane: OnceCell<Lane>,
}

struct Lane {
    outbox: Outbox,
    /// `None` once the link is released.
    pending: RefCell<Option<PendingRequests>>,
}

impl Lanes {
    /// Creates the lanes of the shard on this thread.
    pub(crate) fn new(replicator: Arc<Replicator>) -> Rc<Self> {
        let lanes = Rc::new(Self {
            replicator,
            version: Cell::new(None),
            backups: RefCell::default(),
            has_all: Cell::new(false),
            readers: RefCell::default(),
        });
        SHARDS.with_borrow_mut(|shards| {
            shards.retain(|lanes| lanes.strong_count() > 0);
            shards.push(Rc::downgrade(&lanes));
        });
        lanes
    }

    /// Returns the lanes of this thread, if it is a shard of a primary.
    pub(crate) fn of(replicator: &Replicator) -> Option<Rc<Self>> {
        let is_own = |lanes: &Rc<Self>| std::ptr::eq(lanes.replicator.as_ref(), replicator);
        SHARDS.with_borrow(|shards| shards.iter().filter_map(Weak::upgrade).find(is_own))
    }

    fn follow_links(&self) {
        let version = Some(self.replicator.links_version());
        if self.version.replace(version) == version {
            return;
        }
        let ((keys, has_all), known) = (self.replicator.links_with_lanes(), self.backups.take());
        let backup_of = |key| {
            let known = known.iter().find(|backup| backup.link.key == key).cloned();
            known.unwrap_or_else(|| {
                let (replicator, lanes) = (Arc::clone(&self.replicator), Default::default());
                Rc::new(Backup {
                    link: LinkRef { replicator, key },
                    lanes,
                })
            })
        };
        self.backups.replace(keys.into_iter().map(backup_of).collect());
        self.has_all.set(has_all);
    }

    /// Works like [`Replicator::send`], but takes no lock while all backups have their lanes.
    pub(crate) fn send(&self, sent: &mut Acknowledgements, request: &Request, payload: &[u8]) {
        self.follow_links();
        let (is_bulk, precedes_sync) = match request {
            Request::File(op) => (op.is_on_blob(), op.precedes_sync()),
            _ => (false, false),
        };
        let mut has_all = self.has_all.get();
        for backup in self.backups.borrow().iter() {
            let (_, number) = backup.link.key;
            match backup.open(is_bulk) {
                _ if sent.has(number) => {}
                Some(lane) => {
                    let (reply, is_in_window) = lane.call(request, payload);
                    sent.add(number, (!(precedes_sync && is_in_window)).then_some(reply));
                }
                None => has_all = false,
            }
        }
        if !has_all {
            self.replicator
                .send(sent, request, || Bytes::copy_from_slice(payload));
        }
    }

    /// Lets the backups close a file. Their replies follow those of its operations.
    pub(crate) fn close(&self, path: &Path) -> Vec<Awaited> {
        let (backups, request) = (self.backups.borrow(), Request::Close(path.to_owned()));
        let lanes = backups
            .iter()
            .filter_map(|backup| backup.slot(is_blob(path)).lane.get());
        lanes.map(|lane| lane.call(&request, &[]).0).collect()
    }

    /// Returns true once all backups have confirmed the epoch, after the call.
    ///
    /// One confirmation runs at a time. The reads that arrive meanwhile share the next one.
    pub(crate) fn confirm(self: Rc<Self>) -> BoxFuture<'static, bool> {
        self.follow_links();
        if self.has_all.get() && self.backups.borrow().is_empty() {
            return Box::pin(ready(true));
        }
        let (reader, result) = oneshot::channel();
        let mut readers = self.readers.borrow_mut();
        if readers.is_none() {
            uring::spawn(Rc::clone(&self).confirm_all());
        }
        readers.get_or_insert_default().push(reader);
        Box::pin(result.map(|is_confirmed| is_confirmed == Ok(true)))
    }

    async fn confirm_all(self: Rc<Self>) {
        while let Some(readers) = self.readers.take().filter(|readers| !readers.is_empty()) {
            self.readers.replace(Some(Vec::new()));
            let confirm = async {
                let mut sent = self.replicator.begin()?;
                self.send(&mut sent, &Request::Confirm, &[]);
                sent.wait().await
            };
            let is_confirmed = confirm.await.is_ok();
            let later = is_broken(Rule::ConfirmAfterArrival).then(|| self.readers.take());
            for reader in readers.into_iter().chain(later.flatten().unwrap_or_default()) {
                // The client may have disconnected.
                let _ = reader.send(is_confirmed);
            }
        }
    }
}

impl Backup {
    fn slot(&self, is_bulk: bool) -> &Slot {
        let [log, blobs] = &self.lanes;
        if is_bulk { blobs } else { log }
    }

    /// Returns a lane if it is open, and begins to open it otherwise.
    fn open(self: &Rc<Self>, is_bulk: bool) -> Option<&Lane> {
        if !self.slot(is_bulk).is_requested.replace(true) {
            uring::spawn(Rc::clone(self).keep_lane(is_bulk));
        }
        self.slot(is_bulk).lane.get()
    }

    /// Opens a lane, and carries its frames until the link is released.
    async fn keep_lane(self: Rc<Self>, is_bulk: bool) {
        let slot = self.slot(is_bulk);
        if let Ok(released) = self.link.with(|link| link.released.1.clone()) {
            let carry = async {
                let lane = self.connect().await;
                let Err(error) = slot.lane.get_or_init(|| lane).carry(&self.link).await;
                // An error means that the link has ended already.
                let _ = self.link.with(|link| link.lane_error = Some(error.to_string()));
                std::future::pending::<Infallible>().await
            };
            tokio::select! {
                biased;
                _ = released => {}
                never = carry => match never {},
            }
        }
        if let Some(lane) = slot.lane.get() {
            lane.pending.take();
        }
    }

    /// Tries to connect until the backup has accepted a lane.
    async fn connect(&self) -> Lane {
        loop {
            let connect = async {
                let end = self.link.with(|link| link.request_lane())?.await;
                let outbox = Outbox::new(LaneSocket::new(end.map_err(io::Error::other)??)?);
                outbox.receive().await.map(|_| outbox)
            };
            let connected = tokio::select! {
                biased;
                connected = connect => connected,
                () = sleep(2 * CONNECT_TIMEOUT) => Err(io::ErrorKind::TimedOut.into()),
            };
            match connected {
                Ok(outbox) => {
                    let pending = RefCell::new(Some(PendingRequests::new()));
                    return Lane { outbox, pending };
                }
                Err(error) => {
                    let node = format!("{:016x}", self.link.key.0);
                    tracing::info!(node, %error, "cannot connect a shard to a backup; it uses the shared connection");
                    sleep(LANE_RETRY_PAUSE).await;
                }
            }
        }
    }
}

impl Lane {
    /// Sends a request. Also returns true if so few bytes lack their replies that the sender need not wait.
    fn call(&self, request: &Request, payload: &[u8]) -> (Awaited, bool) {
        let mut pending = self.pending.borrow_mut();
        let Some(pending) = &mut *pending else {
            return (oneshot::channel().1, false);
        };
        let (number, reply) = pending.add(request);
        self.outbox.push(number, &request.encode(), payload);
        (reply, pending.written_bytes <= LANE_WINDOW_BYTES)
    }

    /// Carries requests and replies until the connection fails or the backup does not keep up.
    async fn carry(&self, link: &LinkRef) -> io::Result<Infallible> {
        let receive = async {
            loop {
                let reply = self.outbox.receive().await?;
                if let Some(pending) = &mut *self.pending.borrow_mut() {
                    pending.receive(reply.number, Bytes::new());
                }
            }
        };
        let watch = async {
            // One late check may only show that this shard has stood still.
            let mut has_failed = false;
            loop {
                sleep(HEARTBEAT_INTERVAL).await;
                let mut pending = self.pending.borrow_mut();
                let Some(pending) = &mut *pending else { continue };
                // One slow operation is no stall while the disk completes those of other lanes.
                link.with(|link| link.share_progress(pending))?;
                let checked = pending.check(REQUEST_MAX, true);
                if std::mem::replace(&mut has_failed, checked.is_err()) {
                    checked.map_err(io::Error::other)?;
                }
            }
        };
        tokio::select! {
            biased;
            failed = receive => failed,
            failed = self.outbox.send_backlog() => failed,
            failed = watch => failed,
        }
    }
}
