//! Open requests for events on a shard: wakes them when their association changes or they must end.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::HashMap;
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::task::{Poll, Waker};
use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_base::{clock, uring};
use filegrid_common::registry::MovePhase;
use filegrid_store::EventInterests;
use filegrid_tree::AssociationId;
use futures::StreamExt;

use crate::limits::SESSION_CHECK_INTERVAL_MS;
use crate::{Gate, UserFiles};

/// Open requests of one association, by number.
type Streams = HashMap<u64, Rc<StreamState>>;

/// Open requests for events of a shard.
///
/// One subscription and one task that checks rights serve all of them, so thousands cost little. A change wakes
/// only the requests of its association.
#[derive(Default)]
pub(crate) struct EventStreams {
    open: RefCell<HashMap<AssociationId, Streams>>,
    /// Associations with open requests: the events of others do not wake the shard.
    interests: OnceCell<EventInterests>,
    /// Number of the next request.
    next: Cell<u64>,
}

/// State of an open request.
struct StreamState {
    files: UserFiles,
    has_changed: Cell<bool>,
    must_end: Cell<bool>,
    waker: Cell<Option<Waker>>,
}

impl StreamState {
    fn wake(&self, signal: &Cell<bool>) {
        signal.set(true);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

/// Entry of an open request, removed when it is dropped.
pub struct OpenStream {
    streams: Rc<EventStreams>,
    number: u64,
    state: Rc<StreamState>,
}

impl OpenStream {
    /// Returns true if the rights of the user have changed, or another node has its files.
    #[must_use]
    pub fn must_end(&self) -> bool {
        self.state.must_end.get()
    }

    /// Waits until the association has changed since the last call, or the request must end.
    pub async fn changed(&self) {
        poll_fn(|context| {
            if self.state.has_changed.replace(false) || self.must_end() {
                return Poll::Ready(());
            }
            self.state.waker.set(Some(context.waker().clone()));
            Poll::Pending
        })
        .await;
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        let mut open = self.streams.open.borrow_mut();
        let association = self.state.files.association();
        if let Some(streams) = open.get_mut(&association) {
            streams.remove(&self.number);
            if streams.is_empty() {
                open.remove(&association);
                if let Some(interests) = self.streams.interests.get() {
                    interests.remove(association);
                }
            }
        }
    }
}

impl UserFiles {
    /// Begins to wait for events. Do so before the first ones are read, so that no change is missed.
    #[must_use]
    pub fn open_stream(&self) -> OpenStream {
        self.note_stream();
        self.gate().streams().open(self)
    }

    /// Checks that the user may still read events on this node.
    ///
    /// # Errors
    ///
    /// Those of [`UserFiles::check_current`]; [`Error::Unavailable`] if another node has the files.
    pub fn check_stream(&self) -> Result<(), Error> {
        self.check_current()?;
        match self.gate().registry().remote_home(self.association())? {
            None => Ok(()),
            Some(_) => Err(Error::Unavailable {
                detail: "the files of this association were moved to another node: try again".to_owned(),
                retry_after: Duration::from_secs(1),
            }),
        }
    }
}

impl EventStreams {
    fn open(self: &Rc<Self>, files: &UserFiles) -> OpenStream {
        let number = self.next.replace(self.next.get() + 1);
        let state = Rc::new(StreamState {
            files: files.clone(),
            has_changed: Cell::new(false),
            must_end: Cell::new(false),
            waker: Cell::new(None),
        });
        let mut open = self.open.borrow_mut();
        let streams = open.entry(files.association()).or_default();
        if streams.is_empty()
            && let Some(interests) = self.interests.get()
        {
            interests.add(files.association());
        }
        streams.insert(number, Rc::clone(&state));
        OpenStream {
            streams: Rc::clone(self),
            number,
            state,
        }
    }

    fn wake(&self, association: AssociationId) {
        let open = self.open.borrow();
        for state in open.get(&association).into_iter().flat_map(HashMap::values) {
            state.wake(&state.has_changed);
        }
    }

    /// Ends requests after their rights have changed, until the shard ends.
    async fn end_revoked(streams: Weak<Self>) {
        loop {
            uring::sleep(clock::align(Duration::from_millis(SESSION_CHECK_INTERVAL_MS))).await;
            let Some(streams) = streams.upgrade() else { return };
            let open = streams.open.borrow();
            let states = open.values().flat_map(HashMap::values);
            let must_end = |files: &UserFiles| {
                files.check_stream().is_err()
                    || files
                        .gate()
                        .registry()
                        .has_reached(files.association(), MovePhase::Draining)
            };
            for state in states.filter(|state| must_end(&state.files)) {
                state.wake(&state.must_end);
            }
        }
    }
}

impl Gate {
    /// Starts to wake the open requests for events of the shard. Call it once, before any request.
    pub fn wake_streams(&self) {
        let (interests, mut changes) = self.store().event_log().subscribe();
        let streams = Rc::clone(self.streams());
        let _ = streams.interests.set(interests);
        uring::spawn(EventStreams::end_revoked(Rc::downgrade(&streams)));
        uring::spawn(async move {
            while let Some(association) = changes.next().await {
                streams.wake(association);
            }
        });
    }
}
