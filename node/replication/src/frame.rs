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
use filegrid_store::kv::KvBatch;
use filegrid_store::{Fingerprint, ReplicaPosition};
use filegrid_tree::View;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::hand_over::Seal;
use crate::journal::Mark;
use crate::limits::{PAYLOAD_MAX_BYTES, REQUEST_MAX_BYTES};

/// Feature of a greeting that asks for the position of the replica.
pub(crate) const POSITION: &str = "position";
/// Feature of a greeting that asks for the features of the replica.
pub(crate) const FEATURES: &str = "features";
/// Feature of a greeting that promises marks, without which a journal would never be shortened.
pub(crate) const MARKS: &str = "marks";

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
        /// [`POSITION`] adds a [`ReplicaPosition`] as JSON, if the replica has one. [`FEATURES`] adds a [`Greeted`] as
        /// JSON in its place.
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
    /// The reply is the [`filegrid_meta::node_api::ReplicaReport`] of the replica as JSON.
    ///
    /// Only [`Feature::Reports`] offers it, like the next three. The number counts the blobs that the primary has
    /// restored in this epoch.
    Report { restored_count: u64 },
    /// The reply is empty if the disk has stored a file.
    Probe { group: u64 },
    /// The reply is the length of a file (8); it is empty if that cannot be read.
    Size(PathBuf),
    /// The payload is the result of [`crate::Runner::export_holds`].
    Hold,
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
    /// The reply is a [`Survey`] as JSON.
    ///
    /// Only [`Feature::Journal`] offers it, and the requests that follow from it.
    Survey,
    /// Works like `Begin`, but continues the new tree of an earlier attempt, which has a mark.
    ///
    /// The reply is the key from which that tree needs all rows; 0xff if it needs none.
    Continue { mark: u64 },
    /// Works like `Begin`, but keeps the present tree, which has a mark. Rows are staged in it.
    Update { mark: u64 },
    /// Requests the names that the learner has noted since that mark, from an offset on.
    ///
    /// The offset 0 requests the first names.
    ///
    /// The reply has the offset of the next names or 0 (8), and the names.
    Names { from: u64 },
    /// The reply has the names of the learner's large blobs whose rows are staged as removed.
    Released,
    /// The payload has the next of all rows, and the cursor behind them.
    Scanned,
    /// Adds a mark to the journal.
    ///
    /// The payload has the names of the files that have changed since the last one.
    ///
    /// `is_complete` is true if no replica of the group is missing.
    Mark { mark: Mark, is_complete: bool },
    /// Works like `Compare`, but the directory may have further files.
    CompareSome(PathBuf),
    /// The reply has the [fingerprints of the chunks](crate::chunk_sums) of a file, from an offset on.
    Sums { path: PathBuf, offset: u64 },
    /// Notes that the copy of a file is complete. The payload is its fingerprint.
    Copied(PathBuf),
    /// Only on a lane: closes a file. The reply follows those of its earlier operations.
    Close(PathBuf),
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
    ///
    /// After a `Survey`, a reply that is not empty asks for another such request.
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

/// Part of the protocol that the replicas of earlier versions lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Feature {
    /// It keeps a journal, resumes a catch-up, and compares files by their chunks.
    Journal,
    /// It accepts a connection of each shard.
    Lanes,
    /// It reports its condition, and probes its disk.
    Reports,
    #[serde(other)]
    Unknown,
}

/// Reply of a replica to a greeting with [`FEATURES`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Greeted {
    pub features: Vec<Feature>,
    /// Random ID, by which lanes find this connection.
    pub session: u64,
    pub position: Option<ReplicaPosition>,
}

impl Greeted {
    /// Decodes what follows the ID in the reply to a greeting, also from an earlier version.
    pub(crate) fn read(json: &[u8]) -> Self {
        serde_json::from_slice(json).unwrap_or_else(|_| Self {
            position: serde_json::from_slice(json).ok(),
            ..Self::default()
        })
    }
}

/// IDs of the last marks in the trees of a learner.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Survey {
    /// Those of its present state.
    pub current: Vec<u64>,
    /// Those of the new tree that an interrupted catch-up has left.
    pub unfinished: Vec<u64>,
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

    /// Returns true if that path is the directory of the large blobs, or lies below it.
    pub(crate) fn is_on_blob(&self) -> bool {
        is_blob(self.path())
    }

    /// Returns true if replicas count as equal although only some of them have executed the operation.
    ///
    /// They then differ in an orphan, or in a directory that the store creates again before each use. The jobs that
    /// move blobs to these directories are aborted by a stop.
    pub(crate) fn may_stay_unfinished(&self) -> bool {
        let is_in = |directory: &str| self.path().iter().nth(1).is_some_and(|name| name == directory);
        match self {
            _ if self.is_on_blob() => true,
            Self::CreateDir(_) => is_in("quarantine") || is_in("damaged"),
            Self::Remove(_) => is_in("quarantine"),
            // A blob that returns from the quarantine has a row.
            Self::Rename(..)
            | Self::Create(_)
            | Self::SyncDir(_)
            | Self::Sync(_)
            | Self::Write { .. }
            | Self::Allocate { .. }
            | Self::Truncate { .. } => false,
        }
    }

    /// Returns true if the store relies on the operation only after a later sync, which it waits for.
    pub(crate) fn precedes_sync(&self) -> bool {
        match self {
            Self::Create(_) | Self::CreateDir(_) | Self::Allocate { .. } | Self::Truncate { .. } => {
                self.is_on_blob()
            }
            Self::Write { is_durable, .. } => !is_durable && self.is_on_blob(),
            Self::SyncDir(_) | Self::Rename(..) | Self::Remove(_) | Self::Sync(_) => false,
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

    /// Returns the length of a write, which zeros have too; 0 for other requests.
    pub(crate) fn written_bytes(&self) -> usize {
        match self {
            Self::File(FileOp::Write { length, .. }) => *length,
            _ => 0,
        }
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

/// Returns true if a path of the store is the directory of the large blobs, or lies below it.
pub(crate) fn is_blob(path: &Path) -> bool {
    path.iter().nth(1).is_some_and(|name| name == "blobs")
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

pub(crate) fn is_zeros(bytes: &[u8]) -> bool {
    const ZEROS: [u8; 4096] = [0; 4096];
    bytes.chunks(ZEROS.len()).all(|chunk| ZEROS.starts_with(chunk))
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
        Self::read_with(async |buffer| from.read_exact(buffer).await.map(drop)).await
    }

    /// Reads a frame by a function that fills a buffer.
    pub(crate) async fn read_with(
        mut fill: impl AsyncFnMut(&mut [u8]) -> io::Result<()>,
    ) -> io::Result<Self> {
        let mut head = [0; 16];
        fill(&mut head).await?;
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
        fill(&mut json).await?;
        let request = (json_bytes > 0)
            .then(|| serde_json::from_slice(&json))
            .transpose()?;
        let mut payload = AlignedBuf::with_capacity(payload_bytes);
        payload.resize_to_fill(payload_bytes);
        fill(&mut payload).await?;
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
        to.write_all(&Self::head(number, request, payload)).await?;
        to.write_all(payload).await
    }

    /// Returns the bytes of a frame before its payload.
    pub(crate) fn head(number: u64, request: &[u8], payload: &[u8]) -> Vec<u8> {
        // The receiver refuses such a length.
        let length = |bytes: &[u8]| u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes();
        [
            &number.to_le_bytes()[..],
            &length(request),
            &length(payload),
            request,
        ]
        .concat()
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
    fn only_operations_on_orphans_and_their_directories_may_stay_unfinished() {
        let orphan = PathBuf::from("shard-00/quarantine/1.2");
        let blob = PathBuf::from("shard-00/blobs/ab/cd/1");
        for (op, expected) in [
            (FileOp::CreateDir("shard-00/quarantine".into()), true),
            (FileOp::CreateDir("shard-00/damaged".into()), true),
            (FileOp::Rename(blob.clone(), orphan.clone()), true),
            (FileOp::Remove(orphan.clone()), true),
            (FileOp::Rename(orphan, blob), false),
            (FileOp::CreateDir("shard-00/log".into()), false),
            (FileOp::Remove("shard-00/log/1.seg".into()), false),
        ] {
            assert_eq!(op.may_stay_unfinished(), expected, "{op:?}");
        }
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
