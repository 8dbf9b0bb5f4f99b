//! Sizes the block cache of a fjall database.

use std::num::NonZero;

/// Part of the cache for each core.
///
/// The cache has up to eight shards per core, and keeps no block that exceeds a shard. Filters have up to 1 MiB.
const CORE_BYTES: u64 = 16 << 20;
/// Largest cache. The page cache has the other blocks.
const MAX_BYTES: u64 = 256 << 20;

/// Returns the size of a cache on this machine, which is at least `min_bytes`.
#[must_use]
pub fn cache_bytes(min_bytes: u64) -> u64 {
    let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
    (cores as u64 * CORE_BYTES).min(MAX_BYTES).max(min_bytes)
}
