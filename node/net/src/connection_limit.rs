//! Connection limits, in total and per client network.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use filegrid_base::client_network::network;
use filegrid_base::metrics::{ClientProtocol, Open};
use parking_lot::Mutex;

/// Counter of open connections, shared by all shards. Only opening and closing a connection lock it.
pub struct ConnectionLimiter(Mutex<NetworkCounts>);

/// Counts with limits, in total and per client network.
#[derive(Debug)]
pub(crate) struct NetworkCounts {
    max: usize,
    max_per_network: usize,
    total: usize,
    by_network: HashMap<IpAddr, usize>,
}

impl NetworkCounts {
    pub(crate) fn new(max: usize, max_per_network: usize) -> Self {
        Self {
            max,
            max_per_network,
            total: 0,
            by_network: HashMap::new(),
        }
    }

    /// Counts a client and returns its network; `None` if a limit is reached.
    pub(crate) fn add(&mut self, address: IpAddr) -> Option<IpAddr> {
        let network = network(address);
        let from_here = self.by_network.get(&network).copied().unwrap_or(0);
        if self.total >= self.max || from_here >= self.max_per_network {
            return None;
        }
        self.total += 1;
        self.by_network.insert(network, from_here + 1);
        Some(network)
    }

    /// Removes a client of a network that [`NetworkCounts::add`] has returned.
    pub(crate) fn remove(&mut self, network: IpAddr) {
        self.total = self.total.saturating_sub(1);
        match self.by_network.get_mut(&network) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(self.by_network.remove(&network)),
        }
    }
}

/// Permit for one open connection, released when dropped.
pub struct ConnectionPermit {
    admission: Arc<ConnectionLimiter>,
    network: IpAddr,
    /// Entry in the metric of open connections.
    open: Option<Open>,
}

impl ConnectionPermit {
    /// Includes the connection in the metrics of a protocol until the permit is dropped.
    #[must_use]
    pub fn counted(mut self, via: ClientProtocol) -> Self {
        self.open = Some(Open::new(via));
        self
    }
}

impl ConnectionLimiter {
    /// Creates a limiter for `max` connections in total and `max_per_network` from one network.
    #[must_use]
    pub fn new(max: usize, max_per_network: usize) -> Arc<Self> {
        Arc::new(Self(Mutex::new(NetworkCounts::new(max, max_per_network))))
    }

    /// Returns a permit for a connection from `address`, or `None` if a limit is reached.
    #[must_use]
    pub fn admit(self: &Arc<Self>, address: IpAddr) -> Option<ConnectionPermit> {
        let network = self.0.lock().add(address)?;
        Some(ConnectionPermit {
            admission: self.clone(),
            network,
            open: None,
        })
    }

    /// Returns the number of open connections.
    #[must_use]
    pub fn open(&self) -> usize {
        self.0.lock().total
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.admission.0.lock().remove(self.network);
    }
}
