//! Connection limits, in total and per client network.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use filegrid_base::metrics::{ClientProtocol, Open};
use filegrid_base::network::network;
use parking_lot::Mutex;

/// Counter of open connections, shared by all shards. Only opening and closing a connection lock it.
pub struct ConnectionLimiter {
    max: usize,
    max_per_network: usize,
    open: Mutex<Counts>,
}

#[derive(Default)]
struct Counts {
    total: usize,
    by_network: HashMap<IpAddr, usize>,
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
        Arc::new(Self {
            max,
            max_per_network,
            open: Mutex::default(),
        })
    }

    /// Returns a permit for a connection from `address`, or `None` if a limit is reached.
    #[must_use]
    pub fn admit(self: &Arc<Self>, address: IpAddr) -> Option<ConnectionPermit> {
        let network = network(address);
        let mut open = self.open.lock();
        let from_here = open.by_network.get(&network).copied().unwrap_or(0);
        if open.total >= self.max || from_here >= self.max_per_network {
            return None;
        }
        open.total += 1;
        open.by_network.insert(network, from_here + 1);
        Some(ConnectionPermit {
            admission: self.clone(),
            network,
            open: None,
        })
    }

    /// Returns the number of open connections.
    #[must_use]
    pub fn open(&self) -> usize {
        self.open.lock().total
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut open = self.admission.open.lock();
        open.total = open.total.saturating_sub(1);
        if let Some(count) = open.by_network.get_mut(&self.network) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                open.by_network.remove(&self.network);
            }
        }
    }
}
