//! Ends upload resources that nobody has continued in time, and forgets those that were published.
//!
//! Forgets also signed links that nobody could use any more, and expired locks of WebDAV clients.
//! The same goes for old downloads of share links, and old entries of the index of files at storage targets.

use std::time::Duration;

use filegrid_api::limits::TUS_UPLOAD_LIFETIME_MS;
use filegrid_base::error::Error;
use filegrid_base::{clock, uring};
use filegrid_store::limits::PUBLISHED_UPLOAD_LIFETIME_MS;
use filegrid_tree::AssociationId;

use super::{Committers, Job};

/// Each run reads all of them, so it is rare.
const PAUSE: Duration = Duration::from_secs(600);
/// Time that a slow request has if it continues an upload at the last moment.
const GRACE_MS: i64 = 24 * 3_600_000;

/// Ends the expired upload resources of a shard's logs.
pub(crate) struct UploadExpiry(pub Committers);

impl Job for UploadExpiry {
    const NAME: &'static str = "expiry of upload resources";

    fn pause(&self) -> Duration {
        PAUSE
    }

    async fn run(&mut self) -> Result<(), Error> {
        let now_ms = clock::now_ms();
        let oldest_ms = now_ms - TUS_UPLOAD_LIFETIME_MS - GRACE_MS;
        let is_over = |_: AssociationId, last_byte_ms: i64| last_byte_ms <= oldest_ms;
        for (_, committer) in self.0.iter() {
            while committer.end_upload_resources(&is_over).await? {}
            let published_ms = now_ms - PUBLISHED_UPLOAD_LIFETIME_MS;
            in_steps(|cursor| committer.forget_published_uploads(cursor, published_ms)).await?;
            in_steps(|cursor| committer.forget_links(cursor, now_ms)).await?;
            in_steps(|cursor| filegrid_dav::forget_locks(committer, cursor, now_ms)).await?;
            in_steps(|cursor| committer.forget_references(cursor)).await?;
            in_steps(|cursor| filegrid_api::forget_visits(committer, cursor, now_ms)).await?;
        }
        Ok(())
    }
}

/// Repeats a step until it clears its cursor, and yields in between.
async fn in_steps<E>(mut step: impl FnMut(&mut Vec<u8>) -> Result<(), E>) -> Result<(), E> {
    let mut cursor = Vec::new();
    loop {
        step(&mut cursor)?;
        if cursor.is_empty() {
            return Ok(());
        }
        uring::yield_now().await;
    }
}
