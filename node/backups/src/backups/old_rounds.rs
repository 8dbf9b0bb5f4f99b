//! Removes the rounds that no kept state needs, and measures the others.

use filegrid_base::trusted_clock;
use filegrid_targets::{OpenTarget, TargetError};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::ObjectStoreExt as _;

use super::round::{RoundName, Stream};

/// Deletes of old rounds in flight.
const DELETES_MAX_COUNT: usize = 16;
/// Time for which a state outlasts its days.
///
/// A restore counts the days back from the last sign of life, and needs time to read the oldest state.
const GRACE_MS: i64 = 2 * 3_600_000;

/// Returns the Unix milliseconds from which on all states must stay; `None` without days.
pub(super) fn horizon_ms(target: &OpenTarget) -> Option<i64> {
    let kept_ms = target.settings.kept_ms()?;
    Some(trusted_clock::now().minus_ms(kept_ms + GRACE_MS).earliest_ms())
}

/// Removes the series before that of a round, except for the last whole one and the kept past.
///
/// Returns true if a later call may find further ones.
pub(super) async fn remove_old(target: &OpenTarget, present: RoundName) -> bool {
    // Some buckets refuse deletes, which is no failure of the backup.
    try_to_remove(target, present).await.unwrap_or_else(|error| {
        tracing::info!(target = %target.id, %error, "cannot remove an old round of the backup");
        true
    })
}

async fn try_to_remove(target: &OpenTarget, present: RoundName) -> Result<bool, TargetError> {
    let horizon_ms = horizon_ms(target);
    let mut old = Vec::new();
    let mut has_more = false;
    let mut objects = target.store.list(Some(&present.stream.directory()));
    while let Some(object) = objects.try_next().await? {
        let Some(name) = RoundName::parse(&object.location).filter(|name| name.series < present.series)
        else {
            continue;
        };
        // The clock of the store tells the age, because the name of a series may be from a wrong clock.
        has_more = horizon_ms.is_some_and(|horizon_ms| object.last_modified.timestamp_millis() > horizon_ms);
        if has_more {
            break;
        }
        old.push(name);
    }
    let full = old.iter().filter(|name| name.number == 0);
    let kept = full.map(|name| name.series).max();
    old.retain(|name| Some(name.series) < kept);
    let delete = async |name: RoundName| target.store.delete(&name.location()).await;
    let deletes = stream::iter(old).map(delete).buffer_unordered(DELETES_MAX_COUNT);
    deletes.try_collect::<()>().await?;
    Ok(has_more)
}

/// Returns the bytes of all series of a stream but the newest.
pub(super) async fn earlier_bytes(target: &OpenTarget, stream: Stream) -> Result<u64, TargetError> {
    let mut objects = target.store.list(Some(&stream.directory()));
    let mut bytes = 0;
    let mut newest = (0, 0);
    while let Some(object) = objects.try_next().await? {
        let series = RoundName::parse(&object.location).map_or(0, |name| name.series);
        newest = newest.max((series, 0));
        newest.1 += if series == newest.0 { object.size } else { 0 };
        bytes += object.size;
    }
    Ok(bytes - newest.1)
}
