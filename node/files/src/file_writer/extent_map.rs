//! Map from the bytes of a file in writing to their sources.

use std::collections::BTreeMap;
use std::ops::Range;

/// Source of a range of bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ByteSource {
    /// Content of the file when it was opened.
    Old,
    /// Bytes written since, in the stream with this number.
    New(usize),
    /// No source: nobody has written the bytes, so they are zero.
    Zero,
}

/// A range of the file with a single source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MappedRange {
    /// Offset in the file.
    pub at: u64,
    /// Number of bytes.
    pub length: u64,
    /// Source of the bytes.
    pub origin: ByteSource,
    /// Offset in the source.
    pub from: u64,
}

impl MappedRange {
    fn end(&self) -> u64 {
        self.at + self.length
    }

    /// Returns the intersection with a range of the file.
    fn part(&self, range: &Range<u64>) -> Option<Self> {
        let (start, end) = (self.at.max(range.start), self.end().min(range.end));
        (start < end).then(|| Self {
            at: start,
            length: end - start,
            origin: self.origin,
            from: match self.origin {
                ByteSource::Zero => 0,
                _ => self.from + (start - self.at),
            },
        })
    }
}

/// Contiguous ranges from the first byte of a file to its last.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExtentMap {
    by_start: BTreeMap<u64, MappedRange>,
}

impl ExtentMap {
    /// Returns the map of an unchanged file.
    #[must_use]
    pub fn old(size: u64) -> Self {
        let mut pieces = Self::default();
        pieces.put(0, size, ByteSource::Old, 0);
        pieces
    }

    /// Returns the map of a file that consists of stream 0.
    #[must_use]
    pub fn new(size: u64) -> Self {
        let mut pieces = Self::default();
        pieces.put(0, size, ByteSource::New(0), 0);
        pieces
    }

    /// Returns the length of the file.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.by_start.last_key_value().map_or(0, |(_, last)| last.end())
    }

    /// Returns the number of ranges.
    #[must_use]
    pub fn count(&self) -> usize {
        self.by_start.len()
    }

    /// Iterates over the ranges in order.
    pub fn iter(&self) -> impl Iterator<Item = &MappedRange> {
        self.by_start.values()
    }

    /// Returns the range from offset `at` with at most `limit` bytes; `None` at or behind the end.
    #[must_use]
    pub fn piece(&self, at: u64, limit: u64) -> Option<MappedRange> {
        let (_, piece) = self.by_start.range(..=at).next_back()?;
        piece.part(&(at..at.saturating_add(limit)))
    }

    /// Replaces `length` bytes from offset `at` on. Fills a gap before `at` with zeros.
    pub fn put(&mut self, at: u64, length: u64, origin: ByteSource, from: u64) {
        if length == 0 {
            return;
        }
        self.grow(at);
        self.remove(at..at + length);
        let piece = MappedRange {
            at,
            length,
            origin,
            from,
        };
        if let Some((_, before)) = self.by_start.range_mut(..at).next_back()
            && before.end() == at
            && before.origin == origin
            && (origin == ByteSource::Zero || before.from + before.length == from)
        {
            before.length += length;
            return;
        }
        self.by_start.insert(at, piece);
    }

    /// Truncates the file or extends it with zeros.
    pub fn resize(&mut self, size: u64) {
        let now = self.size();
        if size < now {
            self.remove(size..now);
        } else {
            self.grow(size);
        }
    }

    fn grow(&mut self, size: u64) {
        let now = self.size();
        if size > now {
            self.put(now, size - now, ByteSource::Zero, 0);
        }
    }

    /// Removes a range of bytes. The caller must fill the gap, unless it is at the end.
    fn remove(&mut self, range: Range<u64>) {
        let first = self.by_start.range(..=range.start).next_back();
        let from = first.map_or(range.start, |(start, _)| *start);
        let touched: Vec<MappedRange> = self
            .by_start
            .range(from..range.end)
            .map(|(_, piece)| *piece)
            .collect();
        for piece in touched {
            self.by_start.remove(&piece.at);
            let around = [piece.part(&(0..range.start)), piece.part(&(range.end..u64::MAX))];
            for kept in around.into_iter().flatten() {
                self.by_start.insert(kept.at, kept);
            }
        }
    }

    /// Returns true if the content is a prefix of the old content followed by new bytes.
    ///
    /// Such a file can be resumed at its end.
    #[must_use]
    pub(crate) fn is_beginning(&self) -> bool {
        let mut new = false;
        self.iter().all(|piece| {
            let fits = match piece.origin {
                ByteSource::Old => !new && piece.from == piece.at,
                ByteSource::New(_) => true,
                ByteSource::Zero => false,
            };
            new |= piece.origin != ByteSource::Old;
            fits
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns the source of each byte.
    fn flat(pieces: &ExtentMap) -> Vec<(ByteSource, u64)> {
        let mut bytes = Vec::new();
        for piece in pieces.iter() {
            assert_eq!(piece.at, bytes.len() as u64, "ranges are not contiguous");
            for n in 0..piece.length {
                let from = if piece.origin == ByteSource::Zero {
                    0
                } else {
                    piece.from + n
                };
                bytes.push((piece.origin, from));
            }
        }
        bytes
    }

    proptest! {
        #[test]
        fn a_map_is_what_a_plain_array_would_be(
            old in 0..40_u64,
            writes in proptest::collection::vec((0..80_u64, 0..20_u64, any::<bool>()), 0..30),
        ) {
            let mut pieces = ExtentMap::old(old);
            let mut model: Vec<_> = (0..old).map(|n| (ByteSource::Old, n)).collect();
            let mut from = 0;
            for (at, length, write) in writes {
                let start = usize::try_from(at).unwrap();
                if write {
                    pieces.put(at, length, ByteSource::New(0), from);
                    let end = usize::try_from(at + length).unwrap();
                    if length > 0 {
                        model.resize(model.len().max(end), (ByteSource::Zero, 0));
                        let bytes = (from..from + length).map(|n| (ByteSource::New(0), n));
                        model.splice(start..end, bytes);
                    }
                    from += length;
                } else {
                    pieces.resize(at);
                    model.resize(start, (ByteSource::Zero, 0));
                }
                prop_assert_eq!(pieces.size(), model.len() as u64);
            }
            prop_assert_eq!(flat(&pieces), model.clone());
            for (at, byte) in model.iter().enumerate() {
                let piece = pieces.piece(at as u64, 3).unwrap();
                prop_assert_eq!((piece.origin, piece.from), *byte);
                prop_assert!((1..=3).contains(&piece.length));
            }
            prop_assert!(pieces.piece(model.len() as u64, 1).is_none());
        }
    }

    #[test]
    fn what_comes_in_order_is_one_piece() {
        let mut pieces = ExtentMap::default();
        for n in 0..10 {
            pieces.put(n * 7, 7, ByteSource::New(0), n * 7);
        }
        assert_eq!(pieces, ExtentMap::new(70));
        assert!(pieces.is_beginning());
        pieces.put(80, 1, ByteSource::New(0), 70);
        assert!(!pieces.is_beginning(), "a gap counts as a prefix");
        let mut pieces = ExtentMap::old(10);
        pieces.put(10, 5, ByteSource::New(0), 0);
        assert!(pieces.is_beginning());
        pieces.put(3, 1, ByteSource::New(0), 5);
        assert!(!pieces.is_beginning(), "changed old content counts as a prefix");
    }
}
