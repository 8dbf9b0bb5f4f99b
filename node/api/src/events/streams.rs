//! Open requests for events on a shard: wakes them when their association changes or they must end.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::HashMap;
use std::future::poll_fn;
use std::net::IpAddr;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::task::{Poll, Waker};
use std::time::Duration;

use filegrid_auth::{Principal, Scope};
use filegrid_base::error::Error;
use filegrid_base::limits::DRAIN_RETRY_S;
use filegrid_base::uring;
use filegrid_files::limits::SESSION_CHECK_INTERVAL_MS;
use filegrid_http::exchange::Exchange;
use filegrid_net::Drain;
use filegrid_store::EventInterests;
use filegrid_tree::AssociationId;
use futures::StreamExt;
use futures::future::{Either, select};

use crate::{Api, unavailable};

/// Open requests of one association, by number.
type Streams = HashMap<u64, Rc<StreamState>>;

/// Open requests for events of a shard.
///
/// One subscription and one check of the registry serve all of them, so thousands of them cost little. A change wakes
/// only the requests of its association.
#[derive(Default)]
pub struct EventStreams {
    open: RefCell<HashMap<AssociationId, Streams>>,
    /// Associations with open requests: the events of others do not wake the shard.
    interests: OnceCell<EventInterests>,
    /// Number of the next request.
    next: Cell<u64>,
    is_draining: Cell<bool>,
}

/// State of an open request.
struct StreamState {
    principal: Rc<Principal>,
    client: IpAddr,
    /// True if the home node sends the events, which also checks the rights.
    is_relayed: bool,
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
pub(crate) struct OpenStream {
    streams: Rc<EventStreams>,
    number: u64,
    state: Rc<StreamState>,
}

impl OpenStream {
    /// Returns true if the rights of the API user have changed or the node stops.
    pub(crate) fn must_end(&self) -> bool {
        self.state.must_end.get()
    }

    /// Waits until the association has changed since the last call, or the request must end.
    pub(crate) async fn changed(&self) {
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
        let association = self.state.principal.association;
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

impl EventStreams {
    /// Adds a request. Do so before the first events are read, so that it misses no change.
    pub(crate) fn open(
        self: &Rc<Self>,
        principal: &Rc<Principal>,
        client: IpAddr,
        is_relayed: bool,
    ) -> OpenStream {
        let number = self.next.replace(self.next.get() + 1);
        let state = Rc::new(StreamState {
            principal: Rc::clone(principal),
            client,
            is_relayed,
            has_changed: Cell::new(false),
            must_end: Cell::new(self.is_draining.get()),
            waker: Cell::new(None),
        });
        let mut open = self.open.borrow_mut();
        let streams = open.entry(principal.association).or_default();
        if streams.is_empty()
            && let Some(interests) = self.interests.get()
        {
            interests.add(principal.association);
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

    /// Ends the requests that `must_end` selects.
    fn end(&self, must_end: impl Fn(&StreamState) -> bool) {
        let open = self.open.borrow();
        let states = open.values().flat_map(HashMap::values);
        for state in states.filter(|state| must_end(state)) {
            state.wake(&state.must_end);
        }
    }
}

impl Api {
    /// Starts to wake the open requests for events of the shard.
    pub fn wake_event_streams(api: &Rc<Self>, drain: Rc<Drain>) {
        let (interests, mut changes) = api.events.subscribe_to_some();
        let streams = Rc::clone(&api.event_streams);
        // Called once, before any request.
        let _ = streams.interests.set(interests);
        uring::spawn(async move {
            while let Some(association) = changes.next().await {
                streams.wake(association);
            }
        });
        let streams = Rc::clone(&api.event_streams);
        uring::spawn(async move {
            drain.begun().await;
            streams.is_draining.set(true);
            streams.end(|_| true);
        });
        uring::spawn(Self::end_changed_streams(Rc::downgrade(api)));
    }

    /// Ends requests for events after their rights have changed, until the shard ends.
    async fn end_changed_streams(api: Weak<Self>) {
        let mut known = None;
        loop {
            uring::sleep(Duration::from_millis(SESSION_CHECK_INTERVAL_MS)).await;
            let Some(api) = api.upgrade() else { return };
            let version = Some(api.registrar.registry().version());
            if std::mem::replace(&mut known, version) != version {
                let is_refused = |state: &StreamState| {
                    let principal = &state.principal;
                    let limits = api
                        .registrar
                        .registry()
                        .user_limits(principal.association, principal.account);
                    api.check_event_rights(principal).is_err() || !limits.allows(state.client)
                };
                api.event_streams
                    .end(|state| !state.is_relayed && is_refused(state));
            }
        }
    }

    /// Relays a request for events, which may last until this node stops.
    pub(crate) async fn relay_events(
        &self,
        exchange: &mut Exchange,
        node: u64,
        principal: &Rc<Principal>,
    ) -> Result<(), Error> {
        let client = exchange.client().ip();
        let stream = self.event_streams.open(principal, client, true);
        let stopped = async {
            while !stream.must_end() {
                stream.changed().await;
            }
        };
        if let Either::Left((relayed, _)) = select(pin!(self.relay(exchange, node)), pin!(stopped)).await {
            return relayed;
        }
        if exchange.is_started() {
            return exchange.finish().await;
        }
        Err(Error::Unavailable {
            detail: "the node is stopping".to_owned(),
            retry_after: Duration::from_secs(DRAIN_RETRY_S),
        })
    }

    /// Checks that an API user may still read events on this node.
    pub(crate) fn check_event_rights(&self, principal: &Principal) -> Result<(), Error> {
        if !principal
            .check_current(&self.registrar.current())?
            .has(Scope::EventRead)
        {
            return Err(Principal::changed_rights());
        }
        match self.registrar.registry().remote_home(principal.association)? {
            None => Ok(()),
            Some(_) => Err(unavailable(
                "the files of this association were moved to another node: try again",
            )),
        }
    }
}
