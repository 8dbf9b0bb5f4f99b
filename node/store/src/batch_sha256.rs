//! SHA-256 of many small contents at once, each in a lane of the CPU's vector instructions.

use std::sync::LazyLock;

use filegrid_base::uring;
use filegrid_sha256::Kernel;

use crate::limits::CHECKSUM_LANES_BUSY_MIN_PERCENT;
use crate::sha256_of;

/// Kernel of this CPU, if it has one that works. A group of contents takes it at most some 600 µs.
static KERNEL: LazyLock<Option<Kernel>> = LazyLock::new(|| {
    let kernel = Kernel::detect()?;
    let works = passes_self_test(|contents| kernel.hash(contents), kernel.lanes());
    if !works {
        tracing::warn!(
            "SHA-256 in vector lanes fails its self-test on this CPU; files are hashed one at a time"
        );
    }
    works.then_some(kernel)
});

/// Small contents that wait to be hashed together, each with what its owner needs to use the result.
pub(crate) struct Sha256Batch<T, B> {
    contents: Vec<(T, B)>,
    bytes: usize,
}

impl<T, B> Default for Sha256Batch<T, B> {
    fn default() -> Self {
        Self {
            contents: Vec::new(),
            bytes: 0,
        }
    }
}

impl<T, B: AsRef<[u8]>> Sha256Batch<T, B> {
    pub(crate) fn push(&mut self, owner: T, content: B) {
        self.bytes += content.as_ref().len();
        self.contents.push((owner, content));
    }

    /// Returns the length of all contents together.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the SHA-256 of each content, in any order, or of fewer if `has_time` turns false.
    ///
    /// Other tasks run in between.
    pub(crate) async fn hash_while(mut self, has_time: fn() -> bool) -> Vec<(T, [u8; 32])> {
        // All lanes take as long as the longest content.
        self.contents.sort_by_key(|(_, content)| content.as_ref().len());
        let (owners, contents): (Vec<_>, Vec<_>) = self.contents.into_iter().unzip();
        let contents: Vec<_> = contents.iter().map(AsRef::as_ref).collect();
        let lanes = KERNEL.map_or(1, Kernel::lanes);
        let mut sums = Vec::with_capacity(contents.len());
        while let Some(rest @ [next, ..]) = contents.get(sums.len()..) {
            uring::yield_now().await;
            if !has_time() {
                break;
            }
            let group = rest.get(..lanes).unwrap_or(rest);
            match KERNEL.filter(|_| fills(group, lanes)) {
                Some(kernel) => sums.extend(kernel.hash(group)),
                None => sums.push(sha256_of(next)),
            }
        }
        owners.into_iter().zip(sums).collect()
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

/// Returns true if the contents keep enough lanes busy to be faster than one after the other.
fn fills(contents: &[&[u8]], lanes: usize) -> bool {
    let lengths = || contents.iter().map(|content| content.len());
    let capacity = lengths().max().unwrap_or(0) * lanes;
    contents.len() > 1 && lengths().sum::<usize>() * 100 >= capacity * CHECKSUM_LANES_BUSY_MIN_PERCENT
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{Rng as _, SeedableRng as _};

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
    }

    #[test]
    fn each_content_gets_the_sum_that_it_has_alone() {
        let mut random = SmallRng::seed_from_u64(1);
        for count in 0..70 {
            // Similar lengths share the lanes, and these cross the ends of blocks.
            let shortest = random.gen_range(0..1000) * (count % 3);
            let mut batch = Sha256Batch::default();
            for _ in 0..count {
                let mut content = vec![0; shortest + random.gen_range(0..200)];
                random.fill(content.as_mut_slice());
                batch.push(sha256_of(&content), content);
            }
            let sums = futures::executor::block_on(batch.hash_while(|| true));
            assert_eq!(sums.len(), count);
            assert!(sums.iter().all(|(alone, together)| alone == together));
        }
    }
}
