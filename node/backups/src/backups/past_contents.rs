//! Remembers since when contents have been unneeded, so that each outlasts the states with it.
//!
//! The record is at the target, so it outlasts a failover and a move. Without it, the days of all contents begin again.
//!
//! # Layout
//!
//! `ASSOCIATION/.filegrid/unneeded` is text. Its first line is the epoch of its writer. Each further line has the key
//! of a content, a space, and the Unix milliseconds since which no round has referred to it.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use filegrid_targets::{OpenTarget, TargetError};

use super::backup_upload::BackupUpload;
use super::series::fetch_object;
use super::stored_contents::ContentId;

const KEY: &str = ".filegrid/unneeded";
/// Bytes of the record that are encoded at a time.
const STEP_BYTES: usize = 64 << 10;

/// Time since which each content has been unneeded, in Unix milliseconds.
pub(super) type PastContents = BTreeMap<ContentId, i64>;

/// Reads the record of an epoch. A restore may have made the contents of an earlier one needed.
pub(super) async fn read(target: &OpenTarget, epoch: u64) -> Result<PastContents, TargetError> {
    let Some(bytes) = fetch_object(target, &KEY.into()).await? else {
        return Ok(PastContents::new());
    };
    let parse = move || {
        let mut lines = str::from_utf8(&bytes).ok()?.strip_suffix('\n')?.lines();
        lines.next().filter(|line| line.parse() == Ok(epoch))?;
        let entry = |line: &str| {
            let (key, since_ms) = line.split_once(' ')?;
            Some((ContentId::parse(key)?, since_ms.parse().ok()?))
        };
        lines.map(entry).collect()
    };
    let parsed = filegrid_base::uring::spawn_blocking(parse).await;
    Ok(parsed.ok().flatten().unwrap_or_default())
}

/// Replaces the record.
pub(super) async fn write(target: &OpenTarget, epoch: u64, past: &PastContents) -> Result<(), TargetError> {
    let mut is_refused = false;
    let mut text = format!("{epoch}\n");
    let mut upload = BackupUpload::begin(target, KEY.into(), &mut is_refused).await?;
    for (id, since_ms) in past {
        let _ = writeln!(text, "{} {since_ms}", id.key());
        if text.len() >= STEP_BYTES {
            if let Err(error) = upload.add(std::mem::take(&mut text).into()).await {
                upload.abort().await;
                return Err(error);
            }
            tokio::task::yield_now().await;
        }
    }
    upload.add(text.into()).await?;
    upload.finish().await
}
