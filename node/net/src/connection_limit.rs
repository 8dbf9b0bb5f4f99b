//! Connection limits, in total and per client network.
//!
//! At the total limit, a [newcomer](Newcomers) makes room for the next connection.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use filegrid_base::client_network::network;
use filegrid_base::metrics::{ClientProtocol, Open};
use filegrid_base::uring::Socket;
use filegrid_common::newcomers::{Newcomer, Newcomers};
use parking_lot::Mutex;

use crate::limits::NEWCOMERS_MAX_COUNT;

/// Counter of open connections, shared by all shards. Only opening and closing a connection lock it.
#[derive(Debug)]
pub struct ConnectionLimiter {
    max: usize,
    max_per_network: usize,
    counts: Mutex<Counts>,
    newcomers: Newcomers,
}

#[derive(Debug, Default)]
struct Counts {
    /// It exceeds the limit until the task of a displaced newcomer has ended.
    total: usize,
    by_network: HashMap<IpAddr, usize>,
}

/// Permit for one open connection, released when dropped.
pub struct ConnectionPermit {
    admission: Arc<ConnectionLimiter>,
    network: IpAddr,
    /// Entry in the metric of open connections.
    open: Option<Open>,
    /// Set while another connection may displace this one.
    newcomer: Option<Newcomer>,
}

impl ConnectionPermit {
    /// Includes the connection in the metrics of a protocol until the permit is dropped.
    #[must_use]
    pub fn counted(mut self, via: ClientProtocol) -> Self {
        self.open = Some(Open::new(via));
        self
    }

    /// Returns true if the connection may be closed to make room for another one.
    #[must_use]
    pub fn is_newcomer(&self) -> bool {
        self.newcomer.is_some()
    }

    /// Lets the connection keep its place, because its client has shown that it may use the listener.
    pub fn settle(&mut self) {
        self.newcomer = None;
    }
}

impl ConnectionLimiter {
    /// Creates a limiter for `max` connections in total and `max_per_network` from one network.
    #[must_use]
    pub fn new(max: usize, max_per_network: usize) -> Arc<Self> {
        Arc::new(Self {
            max,
            // A network that may have all connections must be able to displace its own newcomers.
            max_per_network: if max_per_network < max {
                max_per_network
            } else {
                usize::MAX
            },
            counts: Mutex::default(),
            newcomers: Newcomers::default(),
        })
    }

    /// Returns a permit for a connection from `address`, or `None` if a limit is reached.
    #[must_use]
    pub fn admit(self: &Arc<Self>, address: IpAddr) -> Option<ConnectionPermit> {
        self.count(address).map(|(permit, _)| permit)
    }

    /// Works like [`Self::admit`] for a connection that is a newcomer until [`ConnectionPermit::settle`].
    pub(crate) fn admit_newcomer(self: &Arc<Self>, socket: &Socket) -> Option<ConnectionPermit> {
        let (mut permit, total) = self.count(socket.peer().ip())?;
        if total > self.max.saturating_sub(NEWCOMERS_MAX_COUNT) {
            permit.newcomer = Some(self.newcomers.add(socket, permit.network)?);
        }
        Some(permit)
    }

    /// Counts a connection, and returns its permit with the new total.
    fn count(self: &Arc<Self>, address: IpAddr) -> Option<(ConnectionPermit, usize)> {
        let (network, mut counts) = (network(address), self.counts.lock());
        let from_here = counts.by_network.get(&network).copied().unwrap_or(0);
        if from_here >= self.max_per_network || (counts.total >= self.max && !self.newcomers.make_room()) {
            return None;
        }
        counts.total += 1;
        counts.by_network.insert(network, from_here + 1);
        let permit = ConnectionPermit {
            admission: Arc::clone(self),
            network,
            open: None,
            newcomer: None,
        };
        Some((permit, counts.total))
    }

    /// Returns the number of open connections.
    #[must_use]
    pub fn open(&self) -> usize {
        self.counts.lock().total
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut counts = self.admission.counts.lock();
        counts.total = counts.total.saturating_sub(1);
        match counts.by_network.get_mut(&self.network) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(counts.by_network.remove(&self.network)),
        }
    }
}
