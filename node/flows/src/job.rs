//! A job: one version of one source file, and its rows.
//!
//! # Layout
//!
//! The keys begin with that of the flow:
//!
//! - `j`, ID of a job (16): its [`FlowJob`] as JSON. A job has none until it fails or acts at a partner.
//! - `o`, ID of a job (16), without a value: a later job for its path may have a result.
//! - `r`: time of the last complete run of the schedule, as JSON.
//!
//! The modules that use the other rows describe them.

use std::fmt;

use aws_lc_rs::digest::{Context, SHA256};
use filegrid_jobs::JobKey;
use filegrid_store::Consumer;
use filegrid_targets::PartnerFile;
use filegrid_tree::{FileRow, Id, TreePath};
use serde::ser::SerializeMap as _;
use serde::{Deserialize, Serialize, Serializer};
use uuid::Uuid;

use crate::delivery_state::Delivery;
use crate::job_source::Source;
use crate::limits::NAMED_RESULTS_MAX;

pub(crate) const JOB_ROW: u8 = b'j';
pub(crate) const TAKEN_ROW: u8 = b's';
pub(crate) const MOVED_ROW: u8 = b'm';
pub(crate) const RUN_ROW: u8 = b'r';
pub(crate) const DIRECTORY_ROW: u8 = b'd';
pub(crate) const DESTINATION_ROW: u8 = b'g';
pub(crate) const LISTING_ROW: u8 = b'l';
pub(crate) const OUTAGE_ROW: u8 = b'f';
pub(crate) const OVERTAKEN_ROW: u8 = b'o';
pub(crate) const USED_MARKER_ROW: u8 = b'u';
pub(crate) const SUPERSEDED_ROW: u8 = b'v';
pub(crate) const DISABLED_ROW: u8 = b'x';
pub(crate) const LOSS_ROW: u8 = b'w';
pub(crate) const LOSS_LISTED_ROW: u8 = b'n';
pub(crate) const DOUBTED_ROW: u8 = b'q';

/// Returns the time at which a version was stored, in Unix milliseconds.
#[must_use]
pub fn written_at(file: &FileRow) -> i64 {
    file.updated_at.unwrap_or(file.created_at)
}

/// ID of a job, which follows from the identity of its source.
///
/// So finding a file again makes no second job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct JobId(pub(crate) Uuid);

impl JobId {
    /// Returns a hash of some parts. It is cryptographic, because partners choose the names of their files.
    pub(crate) fn of_parts(parts: &[&[u8]]) -> Self {
        let mut hash = Context::new(&SHA256);
        for part in parts {
            hash.update(&(part.len() as u64).to_le_bytes());
            hash.update(part);
        }
        Self(Uuid::from_bytes(
            hash.finish().as_ref().first_chunk().copied().unwrap_or_default(),
        ))
    }

    /// Returns the ID for a version of a local file, which a rename keeps.
    pub(crate) fn of_version(flow: JobKey, version: u64) -> Self {
        Self::of_parts(&[flow.id.as_bytes(), &version.to_le_bytes()])
    }

    /// Returns the ID for a file at a target.
    pub(crate) fn of_remote(flow: JobKey, path: &TreePath, file: &PartnerFile) -> Self {
        RemoteVersion::new(path, file).id_in(flow)
    }

    /// Returns the key of one of its rows.
    pub(crate) fn row(self, flow: JobKey, kind: u8) -> Vec<u8> {
        flow.row(Consumer::Flow, &[&[kind], self.0.as_bytes().as_slice()].concat())
    }

    /// Returns the ID in the key of a row.
    pub(crate) fn in_key(key: &[u8]) -> Option<Self> {
        key.last_chunk().copied().map(Uuid::from_bytes).map(Self)
    }
}

impl From<JobId> for Id {
    fn from(id: JobId) -> Self {
        Self(id.0.into_bytes())
    }
}

/// One version of a file at a target, as a listing shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RemoteVersion {
    /// Path from the directory of the target.
    pub(crate) path: String,
    size: u64,
    pub(crate) modified_at: i64,
    tag: Option<String>,
}

impl RemoteVersion {
    pub(crate) fn new(path: &TreePath, file: &PartnerFile) -> Self {
        Self {
            path: path.to_string(),
            size: file.size,
            modified_at: file.modified_at,
            tag: file.tag.clone(),
        }
    }

    /// Returns the ID that the version has in a flow.
    pub(crate) fn id_in(&self, flow: JobKey) -> JobId {
        // Listings of object stores have finer times than replies for one object.
        let time = self.modified_at.to_le_bytes();
        let stamp = self.tag.as_ref().map_or(time.as_slice(), String::as_bytes);
        JobId::of_parts(&[
            flow.id.as_bytes(),
            self.path.as_bytes(),
            &self.size.to_le_bytes(),
            stamp,
        ])
    }

    /// Returns true if only the content tells this version from the next one of equal size.
    pub(crate) fn is_timeless(&self) -> bool {
        self.modified_at == 0 && self.tag.is_none()
    }

    /// Returns the version that has another time.
    pub(crate) fn shifted(&self, shift_ms: i64) -> Self {
        Self {
            modified_at: self.modified_at.saturating_add(shift_ms),
            ..self.clone()
        }
    }
}

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.simple().fmt(f)
    }
}

/// Returns the first key of a flow's rows of one kind, and the first key after them.
pub(crate) fn rows_of(flow: JobKey, kind: u8) -> (Vec<u8>, Vec<u8>) {
    (
        flow.row(Consumer::Flow, &[kind]),
        flow.row(Consumer::Flow, &[kind + 1]),
    )
}

/// State of an unfinished job.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FlowJobState {
    /// It waits for its turn or its next attempt.
    #[default]
    Waiting,
    /// An attempt runs. No row has this state.
    Running,
    /// It has failed for good.
    Failed,
    /// A partner may have a result, or not.
    Uncertain,
}

/// An unfinished job. Times are in Unix milliseconds.
///
/// A new field is stored only if the implementation of [`Serialize`] below names it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct FlowJob {
    /// Position in the order of arrival.
    pub(crate) order: u64,
    /// Path of the source below `from`, with a slash at its beginning.
    pub(crate) path: String,
    #[serde(flatten)]
    pub(crate) source: Source,
    pub(crate) size: u64,
    /// Time at which it was found, or at which a run of the schedule has admitted it.
    pub(crate) created_at: i64,
    pub(crate) state: FlowJobState,
    /// Number of failed attempts.
    pub(crate) attempts: u32,
    pub(crate) first_failed_at: Option<i64>,
    /// Earliest time of the next attempt.
    pub(crate) retry_at: Option<i64>,
    /// Step and reason of the last failure.
    pub(crate) failure: Option<(String, String)>,
    /// Path in the tree that the source has got in `failedPath`.
    pub(crate) moved_to: Option<String>,
    pub(crate) delivery: Option<Box<Delivery>>,
    /// Epoch of the flow in which the job has begun to act at a partner.
    pub(crate) epoch: u32,
    /// True if a program has replaced a file with content by an empty one.
    pub(crate) was_emptied: bool,
    /// Room in the quota that the results need, in bytes, and the revision of the flow that has made them.
    pub(crate) needed_room: Option<(i64, u64)>,
    /// Time of the loss after which the source has arrived, or a person has decided about the job.
    pub(crate) cleared_loss: Option<i64>,
    /// True if the job is uncertain only because the node has lost data.
    pub(crate) is_forgotten: bool,
    /// True if the job has waited for the sender, who may replace or remove the file meanwhile.
    #[serde(skip)]
    pub(crate) has_waited: bool,
}

/// Writes the row, which has the keys of both kinds of source between the other keys.
impl Serialize for FlowJob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let local = self.local();
        let remote = self.remote();
        let mut row = serializer.serialize_map(None)?;
        row.serialize_entry("order", &self.order)?;
        row.serialize_entry("path", &self.path)?;
        row.serialize_entry("version", &local.version)?;
        row.serialize_entry("size", &self.size)?;
        row.serialize_entry("marker", &remote.marker)?;
        row.serialize_entry("hasInvalidName", &remote.has_invalid_name)?;
        row.serialize_entry("createdAt", &self.created_at)?;
        row.serialize_entry("owedSince", &local.owed_since)?;
        row.serialize_entry("state", &self.state)?;
        row.serialize_entry("attempts", &self.attempts)?;
        row.serialize_entry("firstFailedAt", &self.first_failed_at)?;
        row.serialize_entry("retryAt", &self.retry_at)?;
        row.serialize_entry("failure", &self.failure)?;
        row.serialize_entry("movedTo", &self.moved_to)?;
        row.serialize_entry("isFetched", &remote.is_fetched)?;
        row.serialize_entry("delivery", &self.delivery)?;
        row.serialize_entry("epoch", &self.epoch)?;
        row.serialize_entry("remote", &remote.version)?;
        row.serialize_entry("receivedAs", &remote.received_as)?;
        row.serialize_entry("isChecked", &(remote.is_checked || local.was_retried))?;
        row.serialize_entry("doubt", &remote.doubt)?;
        row.serialize_entry("checksums", &remote.checksums)?;
        row.serialize_entry("wasEmptied", &self.was_emptied)?;
        row.serialize_entry("neededRoom", &self.needed_room)?;
        if let Some(time) = self.cleared_loss {
            row.serialize_entry("clearedLoss", &time)?;
        }
        if self.is_forgotten {
            row.serialize_entry("isForgotten", &true)?;
        }
        row.end()
    }
}

/// CRC32 and SHA-256 of some content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checksums(pub(crate) u32, pub(crate) [u8; 32]);

impl Checksums {
    /// Returns the part by which the memory of a flow recognizes the content.
    pub(crate) fn short(&self) -> JobId {
        JobId(Uuid::from_bytes(
            self.1.first_chunk().copied().unwrap_or_default(),
        ))
    }
}

impl FlowJob {
    /// Returns the name of the source.
    pub(crate) fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or_default()
    }

    /// Returns the ID that the source has in a flow; `None` if the job does not know its version.
    pub(crate) fn source_in(&self, flow: JobKey) -> Option<JobId> {
        match &self.source {
            Source::Local(local) => Some(JobId::of_version(flow, local.version)),
            Source::Remote(remote) => Some(remote.version.as_ref()?.id_in(flow)),
        }
    }

    /// Returns true for a remote source that only its content identifies.
    pub(crate) fn is_timeless(&self) -> bool {
        let version = self.remote().version.as_deref();
        version.is_some_and(RemoteVersion::is_timeless)
    }

    /// Returns true if the job has done something at a partner that no other job may repeat.
    pub(crate) fn is_under_way(&self) -> bool {
        self.has_sent() || self.remote().received_as.is_some() || self.remote().is_fetched
    }

    /// Returns true if the partner has a result, or may have one.
    pub(crate) fn has_sent(&self) -> bool {
        self.delivery
            .as_ref()
            .is_some_and(|delivery| delivery.has_begun())
    }

    /// Forgets the failures, for a person who wants further attempts.
    pub(crate) fn restart(&mut self) {
        let is_uncertain = self.state == FlowJobState::Uncertain;
        if let Some(delivery) = &mut self.delivery {
            delivery.may_repeat = is_uncertain;
        }
        match &mut self.source {
            // The results may be among the lost files, and the partner has the only copy then.
            Source::Remote(remote) if self.is_forgotten => remote.is_fetched = false,
            Source::Remote(remote) => remote.is_checked |= is_uncertain,
            Source::Local(local) => local.was_retried |= is_uncertain && !self.is_forgotten,
        }
        self.forget_failures();
    }

    /// Lets the job run again, without deciding anything that is in doubt.
    pub(crate) fn forget_failures(&mut self) {
        (self.state, self.attempts, self.needed_room) = (FlowJobState::Waiting, 0, None);
        (self.first_failed_at, self.retry_at, self.failure) = (None, None, None);
        self.is_forgotten = false;
    }
}

/// A source or a result in an event.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileFacts {
    /// Path as the users of the flow see it.
    pub(crate) path: String,
    pub(crate) size: u64,
    pub(crate) crc32: Option<String>,
    pub(crate) sha256: Option<String>,
}

impl FileFacts {
    pub(crate) fn new(path: String, size: u64, crc32: Option<u32>, sha256: Option<&[u8; 32]>) -> Self {
        Self {
            path,
            size,
            crc32: crc32.map(|crc32| format!("{crc32:08x}")),
            sha256: sha256.map(filegrid_store::StoredEvent::checksum_text),
        }
    }

    pub(crate) fn with_checksums(path: String, size: u64, Checksums(crc32, sha256): &Checksums) -> Self {
        Self::new(path, size, Some(*crc32), Some(sha256))
    }
}

/// The first results of a job, and the number of all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ResultList {
    results: Vec<FileFacts>,
    result_count: usize,
}

impl ResultList {
    pub(crate) fn push(&mut self, result: FileFacts) {
        let (max_count, max_bytes) = NAMED_RESULTS_MAX;
        let bytes: usize = self.results.iter().map(|named| named.path.len()).sum();
        if self.results.len() < max_count && bytes < max_bytes {
            self.results.push(result);
        }
        self.result_count += 1;
    }
}
