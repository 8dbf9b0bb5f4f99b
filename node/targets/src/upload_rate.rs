//! Waits for the limit of the bandwidth to a target, which all its uploads share.

use filegrid_base::rate_limit::RateLimit;
use tokio::time::{Instant, sleep_until};

/// Bytes that are sent at once. Larger ones would alternate between full speed and long pauses.
pub(super) const CHUNK_MAX_BYTES: usize = 64 << 10;

/// Reserves the time for some bytes, and returns when they may be sent.
pub(super) fn reserve(limit: &RateLimit, bytes: usize) -> Instant {
    Instant::from_std(limit.reserve(bytes as u64, Instant::now().into_std()))
}

/// Waits until some bytes may be sent.
pub(super) async fn wait(limit: &RateLimit, bytes: usize) {
    sleep_until(reserve(limit, bytes)).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn uploads_share_the_limit() {
        let begun = Instant::now();
        let limit = RateLimit::new(100_000, begun.into_std());
        let upload = async || {
            for _ in 0..10 {
                wait(&limit, 10_000).await;
            }
        };
        tokio::join!(upload(), upload());
        // The last bytes are sent when the time for those before is over.
        assert_eq!(begun.elapsed().as_millis() / 100, 19);
    }
}
