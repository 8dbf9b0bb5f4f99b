//! Compares bytes with their checksum while they are read, in any order.

use std::collections::BTreeMap;

use aws_lc_rs::digest;

/// Separate ranges whose checksums are kept. A client that reads in even more places is not verified.
const RANGES_MAX_COUNT: usize = 1024;

/// Checksum that bytes must have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Checksum {
    Crc32(u32),
    /// Slower, and only for reads in order: the checksums of two ranges cannot be combined.
    Sha256([u8; 32]),
}

/// State of the comparison of some bytes with their checksum.
pub(super) struct ReadCheck {
    length: u64,
    expected: Checksum,
    /// Ranges that were read since the last comparison, by their start. They neither overlap nor touch.
    ranges: BTreeMap<u64, ReadRange>,
    /// Result of the last comparison.
    has_matched: Option<bool>,
}

struct ReadRange {
    end: u64,
    hasher: Hasher,
}

enum Hasher {
    Crc32(crc32fast::Hasher),
    Sha256(Box<digest::Context>),
}

impl ReadRange {
    fn new(start: u64, expected: Checksum) -> Self {
        let hasher = match expected {
            Checksum::Crc32(_) => Hasher::Crc32(crc32fast::Hasher::new()),
            Checksum::Sha256(_) => Hasher::Sha256(Box::new(digest::Context::new(&digest::SHA256))),
        };
        Self { end: start, hasher }
    }

    fn extend(&mut self, bytes: &[u8]) {
        self.end += bytes.len() as u64;
        match &mut self.hasher {
            Hasher::Crc32(hasher) => hasher.update(bytes),
            Hasher::Sha256(context) => context.update(bytes),
        }
    }

    /// Appends the range that begins at the end of this one.
    fn join(&mut self, next: &Self) {
        if let (Hasher::Crc32(hasher), Hasher::Crc32(following)) = (&mut self.hasher, &next.hasher) {
            hasher.combine(following);
            self.end = next.end;
        }
    }

    fn matches(self, expected: Checksum) -> bool {
        match self.hasher {
            Hasher::Crc32(hasher) => Checksum::Crc32(hasher.finalize()) == expected,
            Hasher::Sha256(context) => {
                context.finish().as_ref().try_into().ok().map(Checksum::Sha256) == Some(expected)
            }
        }
    }
}

impl ReadCheck {
    pub(super) fn new(length: u64, expected: Checksum) -> Self {
        Self {
            length,
            expected,
            ranges: BTreeMap::new(),
            has_matched: None,
        }
    }

    /// Adds bytes that were read at `offset`.
    ///
    /// Returns false if they were the last missing ones and the checksum differs, and for all later calls. After a
    /// match the next comparison begins.
    #[must_use]
    pub(super) fn add(&mut self, mut offset: u64, mut bytes: &[u8]) -> bool {
        if self.has_matched == Some(false) {
            return false;
        }
        while !bytes.is_empty() {
            let used = self.add_some(offset, bytes);
            offset += used as u64;
            bytes = bytes.get(used..).unwrap_or_default();
        }
        if self.first_missing() >= self.length
            && let Some(whole) = self.ranges.remove(&0)
        {
            self.has_matched = Some(whole.matches(self.expected));
        }
        self.has_matched != Some(false)
    }

    /// Adds or skips the first bytes, up to the next border of a range. Returns their number, never 0.
    fn add_some(&mut self, offset: u64, bytes: &[u8]) -> usize {
        let until =
            |border: u64| usize::try_from(border - offset).map_or(bytes.len(), |n| n.min(bytes.len()));
        let start = match self.ranges.range(..=offset).next_back() {
            Some((_, known)) if known.end > offset => return until(known.end),
            Some((start, known)) if known.end == offset => *start,
            _ => offset,
        };
        let next = self.ranges.range(offset + 1..).next();
        let used = next.map_or(bytes.len(), |(start, _)| until(*start));
        let has_room = matches!(self.expected, Checksum::Crc32(_)) && self.ranges.len() < RANGES_MAX_COUNT;
        let mut range = match self.ranges.remove(&start) {
            Some(range) => range,
            None if start == 0 || has_room => ReadRange::new(start, self.expected),
            None => return used,
        };
        range.extend(bytes.get(..used).unwrap_or_default());
        if let Some(next) = self.ranges.remove(&range.end) {
            range.join(&next);
        }
        self.ranges.insert(start, range);
        used
    }

    fn first_missing(&self) -> u64 {
        self.ranges.get(&0).map_or(0, |first| first.end)
    }

    /// Returns the offset of the first byte that the first comparison still needs; `None` after it.
    pub(super) fn next_unread(&self) -> Option<u64> {
        (self.has_matched != Some(true)).then(|| self.first_missing())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::sim::Random;
    use crate::sha256_of;

    fn below(random: &mut Random, limit: usize) -> usize {
        usize::try_from(random.below(limit as u64)).unwrap()
    }

    #[test]
    fn the_read_of_the_last_missing_byte_finds_damage_in_any_order() {
        for seed in 0..2000 {
            let mut random = Random::new(seed);
            let length = 1 + below(&mut random, 300);
            let mut bytes: Vec<_> = (0..length).map(|_| random.below(256).to_le_bytes()[0]).collect();
            let mut check = ReadCheck::new(length as u64, Checksum::Crc32(crc32fast::hash(&bytes)));
            let is_intact = random.one_in(2);
            bytes[below(&mut random, length)] ^= u8::from(!is_intact);
            let mut is_read = vec![false; length];
            while is_read.contains(&false) {
                let start = below(&mut random, length);
                let end = (start + below(&mut random, 60)).min(length);
                is_read[start..end].fill(true);
                let is_accepted = check.add(start as u64, &bytes[start..end]);
                assert_eq!(is_accepted, is_intact || is_read.contains(&false), "seed {seed}");
            }
            assert_eq!(check.next_unread().is_none(), is_intact, "seed {seed}");
            assert_eq!(check.add(0, &bytes[..1]), is_intact, "seed {seed}");
        }
    }

    #[test]
    fn each_pass_is_compared() {
        for expected in [
            Checksum::Crc32(crc32fast::hash(b"abcd")),
            Checksum::Sha256(sha256_of(b"abcd")),
        ] {
            let mut check = ReadCheck::new(4, expected);
            assert!(check.add(0, b"ab") && check.add(0, b"abcd"));
            assert!(check.add(0, b"aX"));
            assert!(!check.add(2, b"cd"));
        }
    }

    #[test]
    fn scattered_reads_take_bounded_memory_and_the_rest_can_be_read() {
        let bytes = vec![7; 10 * RANGES_MAX_COUNT];
        for expected in [
            Checksum::Crc32(crc32fast::hash(&bytes)),
            Checksum::Sha256(sha256_of(&bytes)),
        ] {
            let mut check = ReadCheck::new(bytes.len() as u64, expected);
            for offset in (1..bytes.len() as u64).step_by(2) {
                assert!(check.add(offset, &[7]));
            }
            assert!(check.ranges.len() <= RANGES_MAX_COUNT);
            while let Some(offset) = check.next_unread() {
                assert!(check.add(offset, &[7]));
            }
        }
    }
}
