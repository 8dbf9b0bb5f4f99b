//! SHA-256 of many small contents at once, each in a lane of the CPU's vector instructions.
//!
//! On an Intel Xeon with AVX-512 and without SHA instructions, files of similar length take about a quarter of the CPU
//! time that they need one after the other. Files up to 8 KiB never use AVX-512: on that Xeon it slows down the rest of
//! each request by more than it saves. With SHA instructions, files that are too few for AVX-512 are hashed in pairs.

use std::collections::VecDeque;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use filegrid_base::uring;
use filegrid_sha256::Kernel;
use futures::channel::oneshot;
use parking_lot::Mutex;

use crate::limits::{CHECKSUM_BATCH_MAX_COUNT, CHECKSUM_ON_SHARD_MAX_BYTES, CHECKSUM_ON_SHARD_MAX_COUNT};
use crate::{Store, sha256_of};

/// Kernel of this CPU, if it has one that works.
static KERNEL: LazyLock<Option<Kernel>> = LazyLock::new(|| tested(Kernel::detect()?));
/// Kernel for few files, and for the shortest ones, whose hashing does not justify AVX-512.
static NARROW_KERNEL: LazyLock<Option<Kernel>> = LazyLock::new(|| tested(Kernel::detect_narrow()?));

fn tested(kernel: Kernel) -> Option<Kernel> {
    let works = passes_self_test(|contents| kernel.hash(contents), kernel.lanes());
    if !works {
        tracing::warn!(
            "SHA-256 in vector lanes fails its self-test on this CPU; files are hashed one at a time"
        );
    }
    works.then_some(kernel)
}

/// Receives the SHA-256 of a content, unless its shard stops.
pub type PendingSha256 = oneshot::Receiver<[u8; 32]>;

/// A content, and the sender for its SHA-256.
pub(crate) type Unhashed = (Bytes, oneshot::Sender<[u8; 32]>);

/// Contents that wait for a computing thread. The busier the threads are, the more lanes they can fill.
#[derive(Default)]
pub(crate) struct Sha256Queue(Mutex<VecDeque<Unhashed>>);

impl Sha256Queue {
    /// Hashes a batch of the oldest contents.
    pub(crate) fn hash_next(&self) {
        let mut waiting = self.0.lock();
        let count = waiting.len().min(CHECKSUM_BATCH_MAX_COUNT);
        let batch = waiting.drain(..count).collect();
        drop(waiting);
        hash_batch(batch);
    }
}

impl Store {
    /// Begins to hash a small content, together with the others that this shard receives at the same time.
    pub fn begin_sha256(&self, bytes: Bytes) -> PendingSha256 {
        let (reply, pending) = oneshot::channel();
        self.0.unhashed.borrow_mut().push((bytes, reply));
        if !uring::computes_on_threads() {
            hash_batch(self.0.unhashed.take());
        } else if self.0.unhashed.borrow().len() == 1 {
            // The task runs after those that are ready now, so no timer delays a lone upload.
            let store = self.clone();
            uring::spawn(async move { store.hash_gathered() });
        }
        pending
    }

    fn hash_gathered(&self) {
        let gathered = self.0.unhashed.take();
        let are_few = gathered.len() <= CHECKSUM_ON_SHARD_MAX_COUNT;
        let is_cheap = |(bytes, _): &Unhashed| are_few && bytes.len() <= CHECKSUM_ON_SHARD_MAX_BYTES;
        let (cheap, costly): (Vec<_>, Vec<_>) = gathered.into_iter().partition(is_cheap);
        if !costly.is_empty() {
            let (all, count) = (&self.0.shared.early_checksums, costly.len());
            all.small.0.lock().extend(costly);
            for _ in 0..count.div_ceil(CHECKSUM_BATCH_MAX_COUNT) {
                let all = Arc::clone(all);
                uring::spawn_computation(move || all.small.hash_next());
            }
        }
        hash_batch(cheap);
    }
}

/// Sends each content its SHA-256, the shortest first.
fn hash_batch(mut batch: Vec<Unhashed>) {
    // All lanes take as long as the longest content.
    batch.sort_by_key(|(bytes, _)| bytes.len());
    while let Some((first, _)) = batch.first() {
        let wide = KERNEL.filter(|_| first.len() > CHECKSUM_ON_SHARD_MAX_BYTES);
        let hash_by = |kernel: Kernel| {
            let group = Vec::from_iter(batch.iter().take(kernel.lanes()).map(|(bytes, _)| &**bytes));
            kernel.is_faster_for(&group).then(|| kernel.hash(&group))
        };
        let sums = wide.into_iter().chain(*NARROW_KERNEL).find_map(hash_by);
        let sums = sums.unwrap_or_else(|| vec![sha256_of(first)]);
        for ((bytes, reply), sum) in batch.drain(..sums.len()).zip(sums) {
            // The upload then has the last reference, and frees the memory on its own thread.
            drop(bytes);
            let _ = reply.send(sum);
        }
    }
}

/// Returns true if a function finds a known digest, and agrees with [`sha256_of`] in every lane.
///
/// The kernel depends on the CPU, so a node may run one that no test of its build has run. A wrong checksum would be
/// stored, and make an intact file look damaged.
fn passes_self_test(hash: impl Fn(&[&[u8]]) -> Vec<[u8; 32]>, lanes: usize) -> bool {
    /// SHA-256 of `abc`.
    const KNOWN: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    // The contents differ, and end in different blocks.
    let bytes: Vec<u8> = (0..=u8::MAX).collect();
    let contents: Vec<_> = (0..lanes).filter_map(|lane| bytes.get(7 * lane..)).collect();
    hex::encode(hash(&[b"abc"]).as_flattened()) == KNOWN
        && hash(&contents)
            .into_iter()
            .eq(contents.into_iter().map(sha256_of))
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn the_self_test_notices_a_wrong_lane() {
        let right = |contents: &[&[u8]]| Vec::from_iter(contents.iter().copied().map(sha256_of));
        assert!(passes_self_test(right, 16));
        assert!(!passes_self_test(
            |contents| right(contents).into_iter().rev().collect(),
            16
        ));
        assert_eq!(KERNEL.is_some(), Kernel::detect().is_some());
        assert_eq!(NARROW_KERNEL.is_some(), Kernel::detect_narrow().is_some());
    }

    #[test]
    fn each_content_gets_the_sum_that_it_has_alone() {
        let mut random = SmallRng::seed_from_u64(1);
        for count in 0..70 {
            // Similar lengths share the lanes, and these cross the ends of blocks.
            let shortest = random.random_range(0..8000) * (count % 3);
            let (mut batch, mut sums) = (Vec::new(), Vec::new());
            for _ in 0..count {
                let mut content = vec![0; shortest + random.random_range(0..200)];
                random.fill(content.as_mut_slice());
                let (reply, pending) = oneshot::channel();
                sums.push((sha256_of(&content), pending));
                batch.push((content.into(), reply));
            }
            hash_batch(batch);
            for (alone, mut together) in sums {
                assert_eq!(together.try_recv(), Ok(Some(alone)));
            }
        }
    }
}
