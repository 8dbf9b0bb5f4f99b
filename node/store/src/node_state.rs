//! `DATA/state`: identity of the node, number of its starts, and end of each closed log.
//!
//! Each start writes it before anything else, so that no ID with its start number can be created twice.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use filegrid_base::uring::AlignedBuf;
use filegrid_common::credentials::random_node;
use filegrid_tree::START_NUMBER_MAX;
use serde::{Deserialize, Serialize};

use super::log::Position;
use super::{Lineage, StoreError};
use crate::disk::{Disk, OpenHow};
use crate::limits::STATE_MAX_BYTES;

/// Version of the format of `DATA`. Other versions are refused.
pub(crate) const FORMAT: u32 = 1;

/// State of a node outside its logs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeState {
    /// Version of the format of `DATA`.
    pub format: u32,
    /// Random ID of the node, never zero: the first half of each ID that the node creates.
    pub node: u64,
    /// Number of logs, fixed when `DATA` is created. Shards share them out.
    pub logs: u8,
    /// Highest start number in use.
    ///
    /// It counts the starts of the node, this one included, and the further numbers that IDs were made with.
    pub starts: u32,
    /// End of each log after a clean stop; `None` otherwise.
    pub closed: Option<Vec<Position>>,
    /// Last starts of the primaries of its group.
    #[serde(default, skip_serializing_if = "Lineage::is_empty")]
    pub lineage: Lineage,
    /// Epoch of the last start at which the metadata cluster had the same rows; 0 if there was none.
    ///
    /// A start whose epoch is not the next one must compare its rows. Either `DATA` or the state of the cluster is an
    /// older copy, so that the same sequence may stand for different changes, or the previous start ended before it
    /// had compared them.
    #[serde(default)]
    pub synced_epoch: u64,
}

impl NodeState {
    /// Returns the state of a new `DATA`.
    ///
    /// # Errors
    ///
    /// If the system provides no random bytes.
    pub fn fresh(logs: u8) -> Result<Self, StoreError> {
        Ok(Self {
            format: FORMAT,
            node: random_node().map_err(StoreError::Bug)?,
            logs,
            starts: 0,
            closed: None,
            lineage: Lineage::default(),
            synced_epoch: 0,
        })
    }

    /// Returns the state with the next start number, and the logs marked as open.
    ///
    /// # Errors
    ///
    /// If all start numbers are used up.
    pub(crate) fn next_start(&self) -> Result<Self, StoreError> {
        Ok(Self {
            closed: None,
            ..self.raised(self.starts.saturating_add(1))?
        })
    }

    /// Returns the state with another start number.
    ///
    /// # Errors
    ///
    /// If the number is too high.
    pub fn raised(&self, starts: u32) -> Result<Self, StoreError> {
        if starts > START_NUMBER_MAX {
            return Err(StoreError::Refused(format!(
                "cannot start: this node has used up its {START_NUMBER_MAX} start numbers; copy the files to a new node"
            )));
        }
        Ok(Self {
            starts,
            ..self.clone()
        })
    }

    /// Writes and returns the state of the next start, which has a new start number.
    ///
    /// A `DATA` without a state gets one with `logs` logs, for the node ID `wanted` if it is given.
    ///
    /// `closed` is kept until the logs have been recovered, so that a start that was refused is refused again.
    ///
    /// # Errors
    ///
    /// If the state is damaged, of another version, or missing beside existing logs.
    pub async fn next(
        disk: &Rc<dyn Disk>,
        data: &Path,
        logs: u8,
        wanted: Option<u64>,
    ) -> Result<Self, StoreError> {
        let state = match Self::load(disk, data).await? {
            Some(state) => state,
            None if has_logs(disk, data).await? => {
                return Err(StoreError::Refused(format!(
                    "cannot read {}: it is missing, but there are logs beside it; restore it, or empty the directory",
                    path(data).display()
                )));
            }
            None => {
                let fresh = Self::fresh(logs)?;
                let node = wanted.filter(|node| *node > 0).unwrap_or(fresh.node);
                Self { node, ..fresh }
            }
        };
        let mut next = Self {
            closed: state.closed.clone(),
            ..state.next_start()?
        };
        next.lineage.begin_recovery();
        next.save(disk, data).await?;
        Ok(next)
    }

    /// Reads the state; returns `None` if `DATA` has none yet.
    ///
    /// # Errors
    ///
    /// If the state is damaged or of another version.
    pub async fn load(disk: &Rc<dyn Disk>, data: &Path) -> Result<Option<Self>, StoreError> {
        let path = path(data);
        let file = match disk.open(&path, OpenHow::READ).await {
            Ok(file) => file,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(StoreError::disk("open", &path, &error)),
        };
        let mut buffer = AlignedBuf::with_capacity(STATE_MAX_BYTES);
        buffer.resize_zeroed(STATE_MAX_BYTES);
        let (read, buffer) = file.read_at(buffer, 0).await;
        let read = read.map_err(|error| StoreError::disk("read", &path, &error))?;
        let text = buffer.get(..read).unwrap_or_default();
        let state = Self::decode(text).ok_or_else(|| {
            StoreError::Damaged(format!(
                "cannot read {}: it does not match its checksum; restore it from a backup",
                path.display()
            ))
        })?;
        if state.format != FORMAT {
            return Err(StoreError::Refused(format!(
                "cannot read {}: it has format {}, and this program reads format {FORMAT}",
                path.display(),
                state.format
            )));
        }
        Ok(Some(state))
    }

    /// Replaces the state atomically: after a crash, the old or the new one is there.
    ///
    /// # Errors
    ///
    /// If the disk fails.
    pub async fn save(&self, disk: &Rc<dyn Disk>, data: &Path) -> Result<(), StoreError> {
        let (path, fresh) = (path(data), data.join("state.new"));
        let failed = |what| {
            let fresh = fresh.clone();
            move |error: std::io::Error| StoreError::disk(what, &fresh, &error)
        };
        match disk.remove(&fresh).await {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(StoreError::disk("remove", &fresh, &error));
            }
            _ => {}
        }
        let how = OpenHow {
            direct: false,
            ..OpenHow::CREATE
        };
        let file = disk.open(&fresh, how).await.map_err(failed("create"))?;
        let text = self.encode()?;
        let mut buffer = AlignedBuf::with_capacity(text.len());
        buffer.resize_zeroed(text.len());
        buffer.copy_from_slice(&text);
        file.write_at(buffer, 0).await.0.map_err(failed("write"))?;
        file.sync_data().await.map_err(failed("sync"))?;
        disk.rename(&fresh, &path).await.map_err(failed("rename"))?;
        disk.sync_dir(data).await.map_err(failed("sync the directory of"))
    }

    /// Decodes its file: a line of JSON, and a line with its CRC32 in eight hexadecimal digits.
    #[must_use]
    pub fn decode(text: &[u8]) -> Option<Self> {
        let end = text.iter().position(|byte| *byte == b'\n')?;
        let (line, sum) = text.split_at(end);
        let expected = format!("\n{:08x}\n", crc32fast::hash(line));
        (sum == expected.as_bytes())
            .then(|| serde_json::from_slice(line).ok())
            .flatten()
    }

    /// Encodes the state as the content of its file.
    ///
    /// # Errors
    ///
    /// None in practice: the type always serialises.
    pub fn encode(&self) -> Result<Vec<u8>, StoreError> {
        let mut text = serde_json::to_vec(self).map_err(|error| StoreError::Bug(error.to_string()))?;
        let sum = crc32fast::hash(&text);
        text.extend_from_slice(format!("\n{sum:08x}\n").as_bytes());
        Ok(text)
    }
}

async fn has_logs(disk: &Rc<dyn Disk>, data: &Path) -> Result<bool, StoreError> {
    let entries = disk.list(data).await;
    let entries = entries.map_err(|error| StoreError::disk("list", data, &error))?;
    Ok(entries.iter().any(|(name, _)| name.starts_with("shard-")))
}

fn path(data: &Path) -> PathBuf {
    data.join("state")
}
