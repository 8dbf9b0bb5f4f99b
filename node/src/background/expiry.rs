//! Removes events, uploads and prepared downloads that have expired.

use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_base::{clock, uring};
use filegrid_common::calendar::DAY_MS;
use filegrid_common::registry::Registry;
use filegrid_files::limits::TUS_UPLOAD_LIFETIME_MS;
use filegrid_store::ResourceFacts;
use filegrid_store::limits::PUBLISHED_UPLOAD_LIFETIME_MS;
use filegrid_tree::AssociationId;
use uuid::Uuid;

use super::{Background, MINUTE, SECOND};

/// Pause of the expiry of upload resources. Each run reads all of them, so it is rare.
const RESOURCES_PAUSE: Duration = Duration::from_secs(600);
/// Time that a slow request has if it continues an upload at the last moment.
const GRACE_MS: i64 = 24 * 3_600_000;

/// Removes stored events that are too old, or beyond the limit of their association.
pub(super) async fn remove_events(shard: &Background) -> Result<(), Error> {
    let config = &shard.context.config.raw;
    let keep_ms = i64::from(config.events_keep_days) * DAY_MS;
    let max_bytes = u64::from(config.events_max_mib) << 20;
    let step = async || {
        let until_ms = clock::now_ms().saturating_sub(keep_ms);
        for (_, committer) in shard.committers.iter() {
            // Events that arrive meanwhile are left to the next run, so that a busy association cannot hold this one.
            for expired in committer.find_expired_events(until_ms, max_bytes) {
                let party = Party::Association(expired.association);
                loop {
                    let _slice = Slice::begin(party).await;
                    if !committer.remove_events(&expired)? {
                        break;
                    }
                }
            }
        }
        Ok(())
    };
    shard.repeat("expiry of events", MINUTE, step).await
}

/// Removes the expired prepared downloads of all shards, which unpins their files.
pub(super) async fn remove_prepared_downloads(shard: &Background) -> Result<(), Error> {
    let step = async || {
        shard.context.gate.expire_downloads();
        Ok(())
    };
    shard.repeat("expiry of prepared downloads", MINUTE, step).await
}

/// Stores the end of share links whose directories are gone, and removes the rows of deleted links.
pub(super) async fn end_shares(shard: &Background) -> Result<(), Error> {
    let gate = &shard.context.gate;
    let step = async || {
        gate.bind_shares(&shard.store).await?;
        gate.forget_shares(&shard.store).await
    };
    shard.repeat("expiry of share links", RESOURCES_PAUSE, step).await
}

/// Ends resumable uploads that nobody has continued in time, and those whose creator or link is gone.
pub(super) async fn end_resumable_uploads(shard: &Background) -> Result<(), Error> {
    let keep = Duration::from_secs(shard.context.config.raw.keep_partial_s);
    let keep_ms = i64::try_from(keep.as_millis()).unwrap_or(i64::MAX);
    let mut cursors = vec![Vec::new(); shard.committers.len()];
    let step = async || {
        let registry = shard.context.registry.current();
        let oldest_ms = clock::now_ms().saturating_sub(keep_ms);
        let is_over = |(association, account): &(AssociationId, u64), interrupted_ms: i64| {
            let account = registry.account(*association, *account);
            interrupted_ms <= oldest_ms || account.is_none()
        };
        let mut done = Ok(());
        let is_deleted = |upload: &ResourceFacts| is_creator_deleted(&registry, upload);
        for ((_, committer), cursor) in shard.committers.iter().zip(&mut cursors) {
            done = done.and(committer.end_uploads(&is_over).await);
            done = done.and(committer.end_hopeless_uploads(cursor, &is_deleted).await);
        }
        Ok(done?)
    };
    shard.repeat("expiry of resumable uploads", SECOND, step).await
}

/// Returns true if the API user, account or share link that has begun an upload does not exist.
fn is_creator_deleted(registry: &Registry, upload: &ResourceFacts) -> bool {
    let has_user = match upload.account {
        Some(id) => registry.account(upload.association, id).is_some(),
        None => registry.user(upload.association, &upload.creator).is_some(),
    };
    let share = upload
        .link
        .as_deref()
        .filter(|_| upload.signed_until_ms.is_none());
    let has_share = |id: &str| Uuid::try_parse(id).is_ok_and(|id| registry.share(id).is_some());
    !has_user || !share.is_none_or(has_share)
}

/// Ends upload resources that nobody has continued in time, and forgets those that were published.
///
/// Forgets also signed links that nobody could use any more, and expired locks of WebDAV clients.
/// The same goes for old downloads of share links, and old entries of the index of files at storage targets.
pub(super) async fn end_upload_resources(shard: &Background) -> Result<(), Error> {
    let step = async || {
        let now_ms = clock::now_ms();
        let oldest_ms = now_ms - TUS_UPLOAD_LIFETIME_MS - GRACE_MS;
        let is_over = |_: AssociationId, last_byte_ms: i64| last_byte_ms <= oldest_ms;
        for (_, committer) in shard.committers.iter() {
            while committer.end_upload_resources(&is_over).await? {}
            let published_ms = now_ms - PUBLISHED_UPLOAD_LIFETIME_MS;
            in_steps(|cursor| committer.forget_published_uploads(cursor, published_ms)).await?;
            in_steps(|cursor| committer.forget_links(cursor, now_ms)).await?;
            in_steps(|cursor| filegrid_files::forget_locks(committer, cursor, now_ms)).await?;
            in_steps(|cursor| committer.forget_references(cursor)).await?;
            in_steps(|cursor| filegrid_files::forget_visits(committer, cursor, now_ms)).await?;
        }
        Ok(())
    };
    shard
        .repeat("expiry of upload resources", RESOURCES_PAUSE, step)
        .await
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
