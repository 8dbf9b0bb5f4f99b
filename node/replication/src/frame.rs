//! Requests of a primary to another replica, and their frames.
//!
//! # Layout
//!
//! Little endian: number (8), length of the request (4), length of the payload (4), request as JSON, payload. A reply
//! has the number of its request, no JSON, and perhaps a payload. A request with the number 0 gets none. A replica that
//! cannot execute a request closes the connection.

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::path::{Component, Path, PathBuf};

use bytes::{Buf as _, BufMut as _, Bytes};
use filegrid_base::uring::AlignedBuf;
use filegrid_store::Fingerprint;
use filegrid_store::kv::KvBatch;
use filegrid_tree::View;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::hand_over::Seal;
use crate::limits::{PAYLOAD_MAX_BYTES, REQUEST_MAX_BYTES};

/// Length of a value that stands for the removal of its row.
const REMOVED: u32 = u32::MAX;

/// Request of a primary. Paths are relative to the directory of the replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Request {
    /// First request of a connection. The reply is the ID of the replica (8), and what the features add.
    Hello {
        group: u64,
        epoch: u64,
        /// Checksums of the settings that all nodes must share, by name.
        #[serde(default)]
        settings: BTreeMap<String, u32>,
        /// Additions to the reply that the primary wants. A replica disregards those that it does not know.
        ///
        /// `position` adds a [`filegrid_store::ReplicaPosition`] as JSON, if the replica has one.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        features: Vec<String>,
    },
    /// Only request of a replica that its group has dropped, to the primary.
    ///
    /// The reply is the [`filegrid_store::Lineage`] of the primary as JSON.
    Lineage { group: u64 },
    /// The reply is the free space of the disk in bytes (8).
    ///
    /// If the request has a payload, one more byte tells that the clock of the node differs from that of most members.
    Heartbeat,
    /// The reply only shows that the sender is still primary.
    Confirm,
    /// Operation on a file. The payload has the bytes of a write, or none if they are zeros.
    File(FileOp),
    /// The reply has a range of a file; it is empty if that cannot be read.
    Read {
        path: PathBuf,
        offset: u64,
        length: usize,
    },
    /// The reply is 1 if the machine has a file at this absolute path, otherwise 0.
    Exists(PathBuf),
    /// The payload is a batch of rows. Batches apply in order.
    Rows,
    /// The payload is a [`RowRange`] as JSON, which the rows must match after all earlier batches.
    CheckRows,
    /// Makes all earlier rows durable.
    Persist,
    /// Begins a catch-up: rows and writes go to a new tree and to staged files.
    ///
    /// The payload is the [`filegrid_store::Lineage`] of the primary as JSON.
    Begin,
    /// The payload lists the files of a directory as JSON. The reply has the indexes of those that differ.
    Compare(PathBuf),
    /// Stages a file of a size: a copy of the replica's own one, unless `is_whole` announces all bytes.
    Stage {
        path: PathBuf,
        size: u64,
        is_whole: bool,
    },
    /// Moves a staged blob to its place, unless that has a file.
    Settle(PathBuf),
    /// Notes a file that the primary does not have.
    Discard(PathBuf),
    /// Keeps the small files that the replica has intact, and the staged segments have not.
    Rescue,
    /// Ends a catch-up: replaces the tree and the files in one step that survives a crash.
    Switch,
    /// Ends an epoch: makes the rows durable, and notes that the replica is as the primary has left it.
    Seal(Seal),
    /// Continues a replica that was sealed in an epoch, in place of a catch-up.
    ///
    /// The payload is the file `state`.
    ///
    /// The reply is empty, or one byte if the replica has no such seal.
    Resume { epoch: u64 },
}

/// Operation of the store on its disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum FileOp {
    Create(PathBuf),
    CreateDir(PathBuf),
    SyncDir(PathBuf),
    Rename(PathBuf, PathBuf),
    Remove(PathBuf),
    Write {
        path: PathBuf,
        offset: u64,
        length: usize,
        is_durable: bool,
    },
    Sync(PathBuf),
    Allocate {
        path: PathBuf,
        offset: u64,
        length: u64,
    },
    Truncate {
        path: PathBuf,
        length: u64,
    },
}

impl FileOp {
    /// Returns the path that the operation changes, or the first of two.
    pub(crate) fn path(&self) -> &Path {
        match self {
            Self::Create(path)
            | Self::CreateDir(path)
            | Self::SyncDir(path)
            | Self::Rename(path, _)
            | Self::Remove(path)
            | Self::Sync(path)
            | Self::Write { path, .. }
            | Self::Allocate { path, .. }
            | Self::Truncate { path, .. } => path,
        }
    }
}

/// Name and fingerprint of a file, for [`Request::Compare`].
pub(crate) type Listed = (String, Option<Fingerprint>);

/// Checksum of consecutive rows.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RowRange {
    pub from: Vec<u8>,
    /// First key behind them; `None` at the end of the tree.
    rest: Option<Vec<u8>>,
    crc32: u32,
}

impl RowRange {
    pub(crate) fn of(from: Vec<u8>, rows: &[u8], rest: Option<Vec<u8>>) -> Self {
        let crc32 = crc32fast::hash(rows);
        Self { from, rest, crc32 }
    }
}

impl Request {
    pub(crate) fn encode(&self) -> Bytes {
        // The store has only ASCII names. The receiver would refuse an empty request.
        serde_json::to_vec(self).unwrap_or_default().into()
    }

    /// Returns true if the request may wait for others: bytes of blobs, and what must not overtake them.
    pub(crate) fn is_bulk(&self) -> bool {
        matches!(
            self,
            Self::File(
                FileOp::Write {
                    is_durable: false,
                    ..
                } | FileOp::Remove(_)
            )
        )
    }
}

/// Checks that a path is the directory of a replica, or belongs to the store in it.
pub(crate) fn check_path(path: &Path) -> io::Result<&Path> {
    let first = path.iter().next().map(|name| name.to_string_lossy());
    let is_store =
        first.is_none_or(|name| name.starts_with("shard-") || name == "state" || name == "state.new");
    if is_store && path.components().all(|part| matches!(part, Component::Normal(_))) {
        return Ok(path);
    }
    Err(invalid(&format!("{path:?} is no path of the store")))
}

/// Returns the payload for a write of these bytes.
pub(crate) fn payload_of(bytes: &[u8]) -> Bytes {
    const ZEROS: [u8; 4096] = [0; 4096];
    if bytes.chunks(ZEROS.len()).all(|chunk| ZEROS.starts_with(chunk)) {
        return Bytes::new();
    }
    Bytes::copy_from_slice(bytes)
}

pub(crate) fn invalid(text: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

/// A received frame.
pub(crate) struct Frame {
    pub number: u64,
    /// `None` in a reply.
    pub request: Option<Request>,
    /// Aligned for direct writes.
    pub payload: AlignedBuf,
}

impl Frame {
    pub(crate) async fn read(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let mut head = [0; 16];
        from.read_exact(&mut head).await?;
        let mut head = head.as_slice();
        let (number, json_bytes, payload_bytes) = (
            head.get_u64_le(),
            head.get_u32_le() as usize,
            head.get_u32_le() as usize,
        );
        if json_bytes > REQUEST_MAX_BYTES || payload_bytes > PAYLOAD_MAX_BYTES {
            return Err(invalid("a frame is too long"));
        }
        let mut json = vec![0; json_bytes];
        from.read_exact(&mut json).await?;
        let request = (json_bytes > 0)
            .then(|| serde_json::from_slice(&json))
            .transpose()?;
        let mut payload = AlignedBuf::with_capacity(payload_bytes);
        payload.resize_to_fill(payload_bytes);
        from.read_exact(&mut payload).await?;
        Ok(Self {
            number,
            request,
            payload,
        })
    }

    /// Writes a frame without flushing it.
    pub(crate) async fn write(
        to: &mut (impl AsyncWrite + Unpin),
        number: u64,
        request: &[u8],
        payload: &[u8],
    ) -> io::Result<()> {
        let length = |bytes: &[u8]| u32::try_from(bytes.len()).map_err(io::Error::other);
        to.write_u64_le(number).await?;
        to.write_u32_le(length(request)?).await?;
        to.write_u32_le(length(payload)?).await?;
        to.write_all(request).await?;
        to.write_all(payload).await
    }
}

/// Reads the number that is the payload of a reply.
pub(crate) fn number_of(payload: &[u8]) -> io::Result<u64> {
    let bytes = payload.try_into().map_err(|_| invalid("a reply has no number"))?;
    Ok(u64::from_le_bytes(bytes))
}

/// Appends a row to the payload of [`Request::Rows`]: lengths of key and value (4 each), key, value.
pub(crate) fn put_row(to: &mut Vec<u8>, key: &[u8], value: Option<&[u8]>) {
    let length = |bytes: &[u8]| u32::try_from(bytes.len()).unwrap_or(REMOVED);
    to.put_u32_le(length(key));
    to.put_u32_le(value.map_or(REMOVED, length));
    to.put_slice(key);
    to.put_slice(value.unwrap_or_default());
}

/// Encodes the rows from a key on, until they have `bytes_max`.
///
/// Also returns the key of the next one. Blocks.
pub(crate) fn scan_rows(
    view: &dyn View,
    from: &[u8],
    bytes_max: usize,
) -> io::Result<(Vec<u8>, Option<Vec<u8>>)> {
    let (mut rows, mut rest) = (Vec::new(), None);
    let scanned = view.scan(from, &[u8::MAX], &mut |key, value| {
        if rows.len() >= bytes_max {
            rest = Some(key.to_vec());
            return ControlFlow::Break(());
        }
        put_row(&mut rows, key, Some(value));
        ControlFlow::Continue(())
    });
    scanned.map_err(io::Error::other)?;
    Ok((rows, rest))
}

/// Decodes the payload of [`Request::Rows`]; `None` if it is malformed.
pub(crate) fn read_rows(mut bytes: &[u8]) -> Option<KvBatch> {
    let mut batch = KvBatch::default();
    while !bytes.is_empty() {
        let (key, value) = (bytes.try_get_u32_le().ok()?, bytes.try_get_u32_le().ok()?);
        let key = bytes.split_off(..key as usize)?.to_vec();
        match value {
            REMOVED => batch.delete(key),
            length => batch.put(key, bytes.split_off(..length as usize)?.to_vec()),
        }
    }
    Some(batch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_survive_and_cut_ones_are_refused() {
        let mut bytes = Vec::new();
        put_row(&mut bytes, b"a", Some(b""));
        put_row(&mut bytes, b"bc", None);
        put_row(&mut bytes, b"d", Some(b"ef"));
        let expected = [
            (b"a".to_vec(), Some(Vec::new())),
            (b"bc".to_vec(), None),
            (b"d".to_vec(), Some(b"ef".to_vec())),
        ];
        assert_eq!(read_rows(&bytes).unwrap().entries, expected);
        assert!(read_rows(&bytes[..bytes.len() - 1]).is_none());
    }

    #[test]
    fn a_primary_reaches_only_the_store() {
        for path in ["", "state", "state.new", "shard-00/blobs/ab/cd/1"] {
            assert!(check_path(Path::new(path)).is_ok(), "{path}");
        }
        for path in [
            "/state",
            "secrets.key",
            "replica",
            "shard-00/../secrets.key",
            "../shard-00",
            "groups/x",
        ] {
            assert!(check_path(Path::new(path)).is_err(), "{path}");
        }
    }
}
