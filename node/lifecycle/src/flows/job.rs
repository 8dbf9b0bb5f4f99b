//! A job: one version of one source file, and its rows.
//!
//! # Layout
//!
//! The keys begin with that of the flow:
//!
//! - `j`, ID of a job (16): its [`FlowJob`] as JSON. A job has none until it fails or acts at a partner.
//! - `s`, ID of an ended job whose source has stayed (16): time since which that is absent, in Unix milliseconds (8,
//!   little endian); 0 while it is present.
//! - `r`: time of the last complete run of the schedule, as JSON.

use std::fmt;

use aws_lc_rs::digest::{Context, SHA256};
use filegrid_jobs::JobKey;
use filegrid_store::Consumer;
use filegrid_targets::PartnerFile;
use filegrid_tree::TreePath;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::delivery::Delivery;
use super::limits::NAMED_RESULTS_MAX;

pub(super) const JOB_ROW: u8 = b'j';
pub(super) const TAKEN_ROW: u8 = b's';
pub(super) const RUN_ROW: u8 = b'r';

/// ID of a job, which follows from the identity of its source.
///
/// So finding a file again makes no second job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct JobId(pub(super) Uuid);

impl JobId {
    /// Returns a hash of some parts. It is cryptographic, because partners choose the names of their files.
    pub(super) fn of_parts(parts: &[&[u8]]) -> Self {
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
    pub(super) fn of_version(flow: JobKey, version: u64) -> Self {
        Self::of_parts(&[flow.id.as_bytes(), &version.to_le_bytes()])
    }

    /// Returns the ID for a file at a target.
    pub(super) fn of_remote(flow: JobKey, path: &TreePath, file: &PartnerFile) -> Self {
        // Listings of object stores have finer times than replies for one object.
        let time = file.modified_at.to_le_bytes();
        let stamp = file.tag.as_ref().map_or(time.as_slice(), String::as_bytes);
        Self::of_parts(&[
            flow.id.as_bytes(),
            path.as_str().as_bytes(),
            &file.size.to_le_bytes(),
            stamp,
        ])
    }

    /// Returns the key of one of its rows.
    pub(super) fn row(self, flow: JobKey, kind: u8) -> Vec<u8> {
        flow.row(Consumer::Flow, &[&[kind], self.0.as_bytes().as_slice()].concat())
    }

    /// Returns the ID in the key of a row.
    pub(super) fn in_key(key: &[u8]) -> Option<Self> {
        key.last_chunk().copied().map(Uuid::from_bytes).map(Self)
    }
}

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.simple().fmt(f)
    }
}

/// Returns the first key of a flow's rows of one kind, and the first key after them.
pub(super) fn rows_of(flow: JobKey, kind: u8) -> (Vec<u8>, Vec<u8>) {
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
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct FlowJob {
    /// Position in the order of arrival.
    pub(super) order: u64,
    /// Path of the source below `from`, with a slash at its beginning.
    pub(super) path: String,
    /// Version of a local source.
    pub(super) version: u64,
    pub(super) size: u64,
    /// Identity of a remote source's marker.
    pub(super) marker: Option<JobId>,
    /// True if the remote name cannot be part of a path.
    pub(super) has_invalid_name: bool,
    pub(super) created_at: i64,
    pub(super) state: FlowJobState,
    /// Number of failed attempts.
    pub(super) attempts: u32,
    pub(super) first_failed_at: Option<i64>,
    /// Earliest time of the next attempt.
    pub(super) retry_at: Option<i64>,
    /// Step and reason of the last failure.
    pub(super) failure: Option<(String, String)>,
    /// Path in the tree that the source has got in `failedPath`.
    pub(super) moved_to: Option<String>,
    /// True if the results of a remote source are stored, and only its fate is left.
    pub(super) is_fetched: bool,
    pub(super) delivery: Option<Box<Delivery>>,
}

impl FlowJob {
    /// Returns the name of the source.
    pub(super) fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or_default()
    }

    /// Forgets the failures, for a person who wants further attempts.
    pub(super) fn restart(&mut self) {
        if let Some(delivery) = &mut self.delivery {
            delivery.may_repeat = self.state == FlowJobState::Uncertain;
        }
        (self.state, self.attempts) = (FlowJobState::Waiting, 0);
        (self.first_failed_at, self.retry_at, self.failure) = (None, None, None);
    }
}

/// A source or a result in an event.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileFacts {
    /// Path as the users of the flow see it.
    pub(super) path: String,
    pub(super) size: u64,
    pub(super) crc32: Option<String>,
    pub(super) sha256: Option<String>,
}

impl FileFacts {
    pub(super) fn new(path: String, size: u64, crc32: Option<u32>, sha256: Option<&[u8; 32]>) -> Self {
        Self {
            path,
            size,
            crc32: crc32.map(|crc32| format!("{crc32:08x}")),
            sha256: sha256.map(filegrid_store::StoredEvent::checksum_text),
        }
    }
}

/// The first results of a job, and the number of all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ResultList {
    results: Vec<FileFacts>,
    result_count: usize,
}

impl ResultList {
    pub(super) fn push(&mut self, result: FileFacts) {
        let (max_count, max_bytes) = NAMED_RESULTS_MAX;
        let bytes: usize = self.results.iter().map(|named| named.path.len()).sum();
        if self.results.len() < max_count && bytes < max_bytes {
            self.results.push(result);
        }
        self.result_count += 1;
    }
}
