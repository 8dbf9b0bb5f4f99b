//! Removes events, uploads and prepared downloads that have expired, and packs events.

use std::collections::BTreeSet;
use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_base::{clock, trusted_clock, uring};
use filegrid_common::calendar::DAY_MS;
use filegrid_common::registry::Registry;
use filegrid_files::limits::TUS_UPLOAD_LIFETIME_MS;
use filegrid_store::limits::PUBLISHED_UPLOAD_LIFETIME_MS;
use filegrid_store::{EventLimit, EventRetention, ResourceFacts};
use filegrid_tree::AssociationId;
use uuid::Uuid;

use super::{Background, MINUTE, SECOND, housekeeping_pause};

/// Pause of the expiry of upload resources. Each run reads all of them, so it is rare.
const RESOURCES_PAUSE: Duration = Duration::from_secs(600);
/// Time that a slow request has if it continues an upload at the last moment.
const GRACE_MS: i64 = 24 * 3_600_000;

/// Packs the new events of the shard's logs each second, and removes expired ones each minute.
pub(super) async fn tidy_events(shard: &Background) -> Result<(), Error> {
    let (config, mut swept) = (&shard.context.config.raw, clock::monotonic());
    let step = async || {
        let (registry, now) = (shard.context.registry.current(), trusted_clock::now());
        let limit = |days: u32, max_bytes| EventLimit {
            until: now.minus_ms(i64::from(days) * DAY_MS),
            max_bytes,
        };
        let (is_sweep, mut result) = (clock::monotonic() >= swept + MINUTE, Ok(()));
        for (_, committer) in shard.committers.iter() {
            let mut associations = BTreeSet::from_iter(committer.associations_with_events(!is_sweep));
            if is_sweep {
                swept = clock::monotonic();
                let known = registry.associations().map(|state| state.association().key);
                associations.extend(
                    known
                        .chain([AssociationId::NIL])
                        .filter(|key| committer.owns(*key)),
                );
            }
            // One block in turn, so that a busy association cannot hold the others.
            while !associations.is_empty() {
                for association in associations.clone() {
                    let _slice = Slice::begin(Party::Association(association)).await;
                    let mut history = registry.history_limits(association);
                    if shard.context.registry.removal_hold(association).is_some() {
                        (history.days, history.max_bytes) = (u32::MAX, u64::MAX);
                    }
                    let retention = EventRetention {
                        now_ms: now.earliest_ms(),
                        history: limit(history.days, history.max_bytes),
                        consumers: limit(config.events_keep_days, u64::from(config.events_max_mib) << 20),
                    };
                    let has_more = committer.tidy_events(association, &retention).await;
                    if !matches!(has_more, Ok(true)) {
                        associations.remove(&association);
                    }
                    result = result.and(has_more.map(drop));
                }
            }
        }
        Ok(result?)
    };
    shard.repeat("packing and expiry of events", SECOND, step).await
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
        let oldest_ms = trusted_clock::now().minus_ms(keep_ms).earliest_ms();
        let may_remove = |association| shard.context.registry.removal_hold(association).is_none();
        let lacks_account = |(association, account): &(AssociationId, u64)| {
            registry.account(*association, *account).is_none() && may_remove(*association)
        };
        let mut done = Ok(());
        let is_deleted =
            |upload: &ResourceFacts| is_creator_deleted(&registry, upload) && may_remove(upload.association);
        for ((_, committer), cursor) in shard.committers.iter().zip(&mut cursors) {
            done = done.and(committer.end_uploads(&lacks_account, oldest_ms).await);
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
        let now_ms = trusted_clock::now().earliest_ms();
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

/// Removes the idempotency keys that have expired.
pub(super) async fn remove_idempotency_keys(shard: &Background) -> Result<(), Error> {
    let step = async || {
        let mut done = Ok(());
        for (_, committer) in shard.committers.iter() {
            done = done.and(committer.expire_keys(None, trusted_clock::now()).await);
        }
        Ok(done?)
    };
    shard
        .repeat("expiry of idempotency keys", housekeeping_pause(), step)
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
