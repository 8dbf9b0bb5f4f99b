//! First bytes of a connection to the relay port that is meant for one group of the node.
//!
//! They come before TLS, so that the connection can move to the threads of that group. They only choose those threads:
//! the handshake follows there.
//!
//! # Layout
//!
//! `FGG`, the kind (1 clients, 2 replication, 3 invitation, 4 query for a hold, 5 lane), and the group or the
//! session (8, little endian).

use filegrid_base::uring::Socket;

use crate::{ConnectionTimer, Phase};

const MAGIC: [u8; 3] = *b"FGG";
const PREFACE_BYTES: usize = 12;

/// Destination of a connection of another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupPreface {
    /// Requests and sessions of clients, for the primary of the group with this ID.
    Clients(u64),
    /// Operations of the primary, for another replica of the group with this ID.
    Replication(u64),
    /// Request of a machine that was invited to the cluster.
    Invitation,
    /// Question if a planned change of primary holds the clients of the group with this ID.
    ///
    /// The node replies with [`Self::HELD`] if so, and closes the connection. The reply only prolongs a wait.
    HoldQuery(u64),
    /// Operations of one shard of a primary, for the session of a backup replica with this ID.
    Lane(u64),
}

impl GroupPreface {
    /// Reply to [`Self::HoldQuery`].
    ///
    /// No record of TLS begins with it, as the reply of an earlier version may.
    pub const HELD: u8 = b'H';

    /// Encodes the preface. It must be sent in one write.
    #[must_use]
    pub fn write(self) -> Vec<u8> {
        let (kind, group) = match self {
            Self::Clients(group) => (1, group),
            Self::Replication(group) => (2, group),
            Self::Invitation => (3, 0),
            Self::HoldQuery(group) => (4, group),
            Self::Lane(session) => (5, session),
        };
        [MAGIC.as_slice(), &[kind], &group.to_le_bytes()].concat()
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let (kind, group) = bytes.strip_prefix(&MAGIC)?.split_first()?;
        let group = u64::from_le_bytes(group.try_into().ok()?);
        match kind {
            1 => Some(Self::Clients(group)),
            2 => Some(Self::Replication(group)),
            3 => Some(Self::Invitation),
            4 => Some(Self::HoldQuery(group)),
            5 => Some(Self::Lane(group)),
            _ => None,
        }
    }

    /// Waits for the first bytes of a connection, and takes them if they are a preface.
    pub async fn receive(socket: &Socket, timer: &ConnectionTimer) -> Option<Self> {
        let mut bytes = [0; PREFACE_BYTES];
        timer.enter(Phase::Handshake);
        let length = loop {
            match socket.try_peek(&mut bytes).ok()? {
                Some(length) => break length,
                None => timer.readable().await.ok()?,
            }
        };
        timer.enter(Phase::Idle);
        let preface = Self::read(bytes.get(..length)?)?;
        socket.try_recv(&mut bytes).ok()?;
        Some(preface)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_prefaces_are_read() {
        for preface in [GroupPreface::Clients(u64::MAX), GroupPreface::Replication(7)] {
            let bytes = preface.write();
            assert_eq!(GroupPreface::read(&bytes), Some(preface));
            assert_eq!(GroupPreface::read(&bytes[..PREFACE_BYTES - 1]), None);
        }
        assert_eq!(GroupPreface::read(b"FGR\x01\x06\x00{\"a\":1"), None);
    }
}
