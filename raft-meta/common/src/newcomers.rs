//! Newcomers: connections whose client has not yet shown that it may use a listener.
//!
//! A full listener closes one of them for each new connection, so silent connections keep nobody out.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::net::{Shutdown, shutdown};

/// Newcomers of a listener, shared by its threads.
#[derive(Debug, Clone, Default)]
pub struct Newcomers(Arc<Mutex<List>>);

#[derive(Debug, Default)]
struct List {
    next: u64,
    /// Network and socket of each connection, the oldest first.
    ///
    /// A duplicate of the descriptor lets any thread close the connection, whichever runtime serves it.
    connections: BTreeMap<u64, (IpAddr, OwnedFd)>,
}

/// Entry of a newcomer. Drop it when the client has identified itself, or the connection ends.
#[derive(Debug)]
pub struct Newcomer {
    list: Newcomers,
    number: u64,
}

impl Newcomers {
    /// Adds a connection from a network. Returns `None` if the process has no free descriptor.
    #[must_use]
    pub fn add(&self, socket: impl AsFd, network: IpAddr) -> Option<Newcomer> {
        let socket = socket.as_fd().try_clone_to_owned().ok()?;
        let mut list = self.0.lock();
        let number = list.next;
        list.next += 1;
        list.connections.insert(number, (network, socket));
        let list = self.clone();
        Some(Newcomer { list, number })
    }

    /// Works like [`Newcomers::add`], and first makes room if there are `max_count` already.
    #[must_use]
    pub fn add_within(&self, max_count: usize, socket: impl AsFd, network: IpAddr) -> Option<Newcomer> {
        if self.0.lock().connections.len() >= max_count {
            self.make_room();
        }
        self.add(socket, network)
    }

    /// Closes the oldest newcomer of the network that has most of them. Returns false if there is none.
    ///
    /// So a flood from one network displaces only itself. The task of the connection sees a client that has left.
    pub fn make_room(&self) -> bool {
        let mut list = self.0.lock();
        let mut counts: HashMap<IpAddr, usize> = HashMap::new();
        for (network, _) in list.connections.values() {
            *counts.entry(*network).or_default() += 1;
        }
        let all = list.connections.iter();
        let ranks = all.map(|(number, (network, _))| (counts.get(network), Reverse(*number)));
        let chosen = ranks.max().map(|(_, Reverse(number))| number);
        let Some((_, socket)) = chosen.and_then(|number| list.connections.remove(&number)) else {
            return false;
        };
        // It fails only if the connection has ended already.
        let _ = shutdown(socket, Shutdown::Both);
        true
    }
}

impl Drop for Newcomer {
    fn drop(&mut self) {
        self.list.0.lock().connections.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn the_oldest_newcomer_of_the_busiest_network_makes_room() {
        let newcomers = Newcomers::default();
        let pairs = [1, 2, 2, 2].map(|network| (network, UnixStream::pair().unwrap()));
        let mut entries = pairs
            .each_ref()
            .map(|(network, (server, _))| newcomers.add(server, [192, 0, 2, *network].into()));
        let open = || {
            pairs
                .each_ref()
                .map(|(_, (server, _))| (&*server).write(b"x").is_ok())
        };
        entries[1] = None;
        assert!(newcomers.make_room());
        assert_eq!(open(), [true, true, false, true]);
        assert!(newcomers.make_room() && newcomers.make_room() && !newcomers.make_room());
        assert_eq!(open(), [false, true, false, false]);
        drop(entries);
    }
}
