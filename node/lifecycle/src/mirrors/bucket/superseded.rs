//! Keeps a finished version that is replaced or deleted before it is sent, and reports it in summary.
//!
//! # Crash
//!
//! The row of such a version is stored with the change that replaces it, and is removed with the event that reports it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::history::{Activity, ActivityKind, EventClient};
use filegrid_jobs::JobKey;
use filegrid_jobs::rows::{decode, encode};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::BucketState;
use crate::mirrors::mirror::Mirror;
use crate::mirrors::rows::{SUPERSEDED, read_paths, row_key};

/// Interval at which the mirror looks for such versions.
const POLL: Duration = Duration::from_secs(2);
/// Pause after a summary, so that a device that keeps rewriting a file does not flood the history.
const SUMMARY_INTERVAL: Duration = Duration::from_secs(15 * 60);
/// Versions in one summary, whose rows are removed in one write.
const SUMMARY_MAX_COUNT: usize = 250;

/// A version that was replaced or deleted before the mirror had sent it.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Superseded {
    pub size: u64,
    pub is_in_bin: bool,
}

impl Superseded {
    /// Returns the key of its row. `path` begins at the mirrored directory.
    pub(super) fn key(mirror: JobKey, path: &str, version: u64) -> Vec<u8> {
        row_key(mirror, SUPERSEDED, &format!("{version:016x}{path}"))
    }

    pub(super) fn row(&self, mirror: JobKey, path: &str, version: u64) -> (Vec<u8>, Option<Vec<u8>>) {
        (Self::key(mirror, path, version), encode(self).ok())
    }
}

/// Appends the event that tells what has gone wrong with the upload of a file to the bucket.
pub(super) fn encode_report(mirror: JobKey, path: &str, mut facts: Value, records: &mut Vec<u8>) {
    if let Some(facts) = facts.as_object_mut() {
        facts.insert("operation".to_owned(), "upload".into());
    }
    let name = mirror.id.to_string();
    let client = EventClient {
        actor: "mirror",
        name: &name,
        ..EventClient::SYSTEM
    };
    let facts = facts.to_string();
    let activity = Activity::new(ActivityKind::TransferFailed, clock::now_ms(), client, &facts);
    Activity { path, ..activity }.encode(records);
}

fn facts_of(versions: &[Superseded]) -> Value {
    let lost_count = versions.iter().filter(|version| !version.is_in_bin).count();
    let what = match versions.len() {
        1 => "a version was replaced or deleted before it reached the bucket".to_owned(),
        count => format!("{count} versions were replaced or deleted before they reached the bucket"),
    };
    let reason = match lost_count {
        0 => format!("{what}, and can be restored from the bin"),
        _ => format!("{what}; the bin is off or had no room for {lost_count}"),
    };
    let bytes = versions
        .iter()
        .map(|version| version.size)
        .fold(0, u64::saturating_add);
    json!({"code": "superseded", "count": versions.len(), "lostCount": lost_count, "bytes": bytes, "reason": reason})
}

impl BucketState {
    /// Stores a summary if one is due: one event for each path. Needs no request to the bucket.
    pub(in crate::mirrors) fn report_superseded(
        &mut self,
        mirror: &mut Mirror,
        now: Instant,
    ) -> Result<(), Error> {
        if self.next_summary.is_none_or(|time| now < time) {
            return Ok(());
        }
        self.next_summary = Some(now + POLL);
        let view = mirror.context.client.view();
        let rows = read_paths(
            view.as_ref(),
            (mirror.key, SUPERSEDED),
            None,
            SUMMARY_MAX_COUNT,
            decode,
        )?;
        let mut has_more = rows.len() == SUMMARY_MAX_COUNT;
        let mut removed = Vec::new();
        let mut by_path = BTreeMap::<_, Vec<Superseded>>::new();
        for (name, superseded) in rows {
            let key = row_key(mirror.key, SUPERSEDED, &name);
            let (version, path) = name.split_at_checked(16).unwrap_or_default();
            let version = u64::from_str_radix(version, 16).ok();
            // A running step may still deliver the version.
            if self.sending.get(path).copied() == version {
                has_more = true;
                continue;
            }
            let has_arrived = mirror.object(path)?.map(|object| object.version) == version;
            if !has_arrived && mirror.rows.get(&key)?.is_some() {
                by_path.entry(path.to_owned()).or_default().push(superseded);
            }
            removed.push((key, None));
        }
        if removed.is_empty() {
            return Ok(());
        }
        let mut records = Vec::new();
        for (path, versions) in &by_path {
            encode_report(
                mirror.key,
                &mirror.files.full_path(path),
                facts_of(versions),
                &mut records,
            );
        }
        let pause = if has_more || by_path.is_empty() {
            Duration::ZERO
        } else {
            SUMMARY_INTERVAL
        };
        let events = mirror.context.events.clone();
        let association = mirror.key.association;
        let write = async move { events.write_activities(association, records, removed).await };
        self.next_summary = None;
        mirror.spawn_in_bucket(write, move |state, mirror, written| {
            state.next_summary = Some(clock::monotonic() + if written.is_ok() { pause } else { POLL });
            mirror.note_written(written.map_err(Error::from))
        });
        Ok(())
    }
}
