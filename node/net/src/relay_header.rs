//! Header that a node sends to the home node before a relayed request or session.
//!
//! # Layout
//!
//! `FGR` and the version, 1; length (2 bytes, little endian); a [`RelayHeader`] of that length as JSON. On an HTTP
//! connection each request has a header, because the requests may come from different clients.

use std::net::SocketAddr;

use filegrid_base::access_log::RequestId;
use filegrid_base::metrics::ClientProtocol;
use filegrid_tree::AssociationId;
use serde::{Deserialize, Serialize};

use crate::limits::RELAY_HEADER_MAX_BYTES;

const MAGIC: [u8; 4] = *b"FGR\x01";
const HEAD_BYTES: usize = MAGIC.len() + 2;

/// Client and type of a relayed request or session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelayHeader {
    /// Address of the client.
    pub peer: SocketAddr,
    /// ID of the request or session in the access logs of both nodes. Nodes of earlier versions send none.
    #[serde(default)]
    pub request_id: RequestId,
    /// Type of the request or session that follows.
    pub what: RelayPayload,
}

/// Type of a relayed request or session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RelayPayload {
    /// HTTP/1.1 request.
    Http {
        /// True if the client uses HTTPS.
        secure: bool,
    },
    /// FTP session of a logged-in account, in frames in both directions.
    Ftp {
        /// Account of the session.
        who: AccountRef,
        /// True if the client uses TLS.
        secure: bool,
    },
    /// SFTP session of a logged-in account. The replies are sent in frames.
    Sftp(AccountRef),
    /// SCP session of a logged-in account, and its command line. The replies are sent in frames.
    Scp(AccountRef, String),
    /// Requests of the source of a move, and their replies. Each consists of frames with data, and an end.
    Move {
        /// Association that moves.
        association: AssociationId,
        /// Version of the move.
        version: u64,
    },
}

/// Reference to a logged-in account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountRef {
    /// ID of the association.
    pub association: AssociationId,
    /// ID of the account.
    pub account: u64,
}

/// Error for bytes that are not a valid relay header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the relay header is malformed or has an unknown version")]
pub struct BadRelayHeader;

impl RelayHeader {
    /// Encodes the header. Returns `None` if it is too long.
    #[must_use]
    pub fn write(&self) -> Option<Vec<u8>> {
        let json = serde_json::to_vec(self).ok()?;
        let length = u16::try_from(json.len()).ok();
        let length = length.filter(|_| json.len() <= RELAY_HEADER_MAX_BYTES)?;
        let mut out = Vec::with_capacity(HEAD_BYTES + json.len());
        out.extend_from_slice(&MAGIC);
        out.extend_from_slice(&length.to_le_bytes());
        out.extend_from_slice(&json);
        Some(out)
    }

    /// Decodes a header at the front of `bytes`, or returns `None` if it is incomplete.
    ///
    /// The number is the length of the encoded header.
    ///
    /// # Errors
    ///
    /// Returns [`BadRelayHeader`] if the bytes cannot become a valid header.
    pub fn read(bytes: &[u8]) -> Result<Option<(Self, usize)>, BadRelayHeader> {
        let known = bytes.len().min(MAGIC.len());
        if bytes.get(..known) != MAGIC.get(..known) {
            return Err(BadRelayHeader);
        }
        let Some(length) = bytes.get(MAGIC.len()..).and_then(<[u8]>::first_chunk) else {
            return Ok(None);
        };
        let length = usize::from(u16::from_le_bytes(*length));
        if length > RELAY_HEADER_MAX_BYTES {
            return Err(BadRelayHeader);
        }
        let Some(json) = bytes.get(HEAD_BYTES..HEAD_BYTES + length) else {
            return Ok(None);
        };
        let header = serde_json::from_slice(json).map_err(|_| BadRelayHeader)?;
        Ok(Some((header, HEAD_BYTES + length)))
    }

    /// Returns the protocol of the client if this is an HTTP request.
    #[must_use]
    pub fn http_via(&self) -> Option<ClientProtocol> {
        match self.what {
            RelayPayload::Http { secure: true } => Some(ClientProtocol::Https),
            RelayPayload::Http { secure: false } => Some(ClientProtocol::Http),
            RelayPayload::Ftp { .. }
            | RelayPayload::Sftp(_)
            | RelayPayload::Scp(..)
            | RelayPayload::Move { .. } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_preamble_comes_out_as_it_went_in_once_it_is_complete() {
        let header = RelayHeader {
            peer: "[2001:db8::1]:4711".parse().unwrap(),
            request_id: RequestId::new(),
            what: RelayPayload::Http { secure: true },
        };
        let written = header.write().unwrap();
        for cut in 0..written.len() {
            assert_eq!(RelayHeader::read(&written[..cut]), Ok(None));
        }
        let mut more = written.clone();
        more.extend_from_slice(b"GET / HTTP/1.1");
        let read = RelayHeader::read(&more).unwrap().unwrap();
        assert_eq!(read, (header, written.len()));
        assert_eq!(RelayHeader::read(b"GET / HTTP/1.1"), Err(BadRelayHeader));
        assert_eq!(
            RelayHeader::read(b"FGR\x02"),
            Err(BadRelayHeader),
            "unknown version"
        );
    }

    proptest! {
        #[test]
        fn no_bytes_upset_the_reader(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let with_magic = [&MAGIC[..], &bytes].concat();
            for bytes in [bytes, with_magic] {
                if let Ok(Some((_, length))) = RelayHeader::read(&bytes) {
                    prop_assert!(length <= bytes.len());
                }
            }
        }
    }
}
