//! Summary of a block, by which a search skips it without reading it.
//!
//! # Layout
//!
//! Little endian, 8 bytes each: number of the last event, order times of the first and the last one, earliest and
//! latest time, one bit for each kind, bytes of the block. Then a Bloom filter of the [`Term`]s of its events, in which
//! all bits of a term lie in one group of 64 bytes.

use std::net::IpAddr;
use std::ops::{ControlFlow, RangeInclusive};

use filegrid_base::history::{Record, RecordFields};
use filegrid_tree::{EventKind, View};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::chunk::{Chunk, Span, invalid_row, number_in};
use super::stream::{Extent, StreamId};
use crate::StoreError;

/// Bits of the filter for each term. One block in 700 is then read in vain.
const TERM_BITS: usize = 16;
const GROUP_BYTES: usize = 64;
/// Directories of a path that become terms. Deeper ones count as their ancestor at this depth.
const DEPTH_MAX: usize = 8;

/// Kind of a value that a search can name. The numbers seed its hash, and so are stored.
#[derive(Clone, Copy)]
enum Term {
    /// Last name of a path.
    Name = 1,
    /// Directory above a path.
    Ancestor = 2,
    /// Directory that is moved, copied or deleted with its contents.
    Subtree = 3,
    Actor = 4,
    Address = 5,
    Request = 6,
}

impl Term {
    fn of(self, bytes: &[u8]) -> u64 {
        xxh3_64_with_seed(bytes, self as u64)
    }
}

fn address_term(address: IpAddr) -> u64 {
    match address {
        IpAddr::V4(address) => Term::Address.of(&address.octets()),
        IpAddr::V6(address) => Term::Address.of(&address.octets()),
    }
}

/// Returns the root as an empty text, and the directories that lead to one, with itself.
fn ancestors(directory: &str) -> impl Iterator<Item = &[u8]> {
    let directory = directory.trim_end_matches('/').as_bytes();
    let ends = (0..=directory.len()).filter(|end| directory.get(*end).is_none_or(|byte| *byte == b'/'));
    ends.take(DEPTH_MAX + 1).filter_map(|end| directory.get(..end))
}

/// Returns the positions of a term's bits, as bytes with a mask.
fn bits(term: u64, filter_bytes: usize) -> impl Iterator<Item = (usize, u8)> {
    let groups = (filter_bytes / GROUP_BYTES) as u64;
    let group = usize::try_from(((term >> 32) * groups) >> 32).unwrap_or(0);
    let mixed = term.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (0..7).map(move |index| {
        let bit = usize::from((mixed >> (55 - 9 * index)) as u16 & 511);
        (group * GROUP_BYTES + bit / 8, 1 << (bit % 8))
    })
}

/// Collects the terms of a block. Neighbouring events share most of them, which are hashed once.
#[derive(Default)]
struct Terms<'a> {
    hashes: foldhash::HashSet<u64>,
    directory: Option<&'a str>,
    actor: Option<(&'a str, &'a str)>,
    address: Option<IpAddr>,
}

impl<'a> Terms<'a> {
    fn add(&mut self, record: &Record<'a>) {
        let client = record.client;
        if self.actor.replace((client.actor, client.name)) != self.actor {
            self.hashes
                .insert(Term::Actor.of(client.search_name().as_bytes()));
            self.hashes
                .extend(client.owner_name().map(|name| Term::Actor.of(name.as_bytes())));
        }
        if std::mem::replace(&mut self.address, client.address) != client.address {
            self.hashes.extend(client.address.map(address_term));
        }
        self.hashes
            .insert(Term::Request.of(&client.request_id.to_le_bytes()));
        for path in [record.path, record.from] {
            let Some((directory, name)) = path.rsplit_once('/') else {
                continue;
            };
            self.hashes.insert(Term::Name.of(name.as_bytes()));
            if self.directory.replace(directory) != Some(directory) {
                self.hashes
                    .extend(ancestors(directory).map(|path| Term::Ancestor.of(path)));
            }
            if EventKind::from_number(record.kind).is_some_and(EventKind::has_contents) {
                self.hashes
                    .extend(ancestors(path).last().map(|path| Term::Subtree.of(path)));
            }
        }
    }
}

/// Summary of a block.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Summary<'a> {
    pub span: Span,
    earliest_ms: i64,
    pub latest_ms: i64,
    kinds: u64,
    /// Bytes of the block and of the summary.
    pub bytes: u64,
    filter: &'a [u8],
}

impl<'a> Summary<'a> {
    /// Returns the value of the summary of a chunk, whose block has `block_bytes`.
    pub(crate) fn encode(chunk: &Chunk, block_bytes: usize) -> Result<Vec<u8>, StoreError> {
        let (mut terms, mut kinds) = (Terms::default(), 0_u64);
        terms
            .hashes
            .reserve(2 * usize::try_from(chunk.count()).unwrap_or(0));
        let (mut earliest_ms, mut latest_ms) = (i64::MAX, i64::MIN);
        for event in chunk.events() {
            let record = event?.record;
            terms.add(&record);
            kinds |= 1 << (record.kind % 64);
            (earliest_ms, latest_ms) = (earliest_ms.min(record.time_ms), latest_ms.max(record.time_ms));
        }
        let filter_bytes = (terms.hashes.len() * TERM_BITS / 8).next_multiple_of(GROUP_BYTES);
        let mut filter = vec![0; filter_bytes];
        for (offset, mask) in terms.hashes.iter().flat_map(|term| bits(*term, filter_bytes)) {
            if let Some(byte) = filter.get_mut(offset) {
                *byte |= mask;
            }
        }
        let times = [chunk.span.floor_ms, chunk.span.peak_ms, earliest_ms, latest_ms].map(i64::to_le_bytes);
        let (last, bytes) = (chunk.span.last.to_le_bytes(), (block_bytes as u64).to_le_bytes());
        Ok([
            &last[..],
            times.as_flattened(),
            &kinds.to_le_bytes(),
            &bytes,
            &filter,
        ]
        .concat())
    }

    pub(crate) fn decode(key: &[u8], value: &'a [u8]) -> Option<Self> {
        let mut fields = RecordFields(value);
        Some(Self {
            span: Span {
                first: !number_in(key),
                last: u64::from_le_bytes(fields.array()?),
                floor_ms: i64::from_le_bytes(fields.array()?),
                peak_ms: i64::from_le_bytes(fields.array()?),
            },
            earliest_ms: i64::from_le_bytes(fields.array()?),
            latest_ms: i64::from_le_bytes(fields.array()?),
            kinds: u64::from_le_bytes(fields.array()?),
            bytes: u64::from_le_bytes(fields.array()?) + (key.len() + value.len()) as u64,
            filter: fields.0,
        })
    }

    /// Visits the summaries, from the last block that begins at a number or earlier to the oldest.
    pub(crate) fn read_back(
        view: &dyn View,
        (stream, extent): (StreamId, &Extent),
        number: u64,
        mut visit: impl FnMut(&Summary<'_>) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        if number < extent.oldest {
            return Ok(());
        }
        let mut is_valid = true;
        view.scan(
            &stream.summary_key(number),
            &stream.summary_key(extent.oldest - 1),
            &mut |key, value| {
                let summary = Summary::decode(key, value);
                is_valid = summary.is_some();
                summary.as_ref().map_or(ControlFlow::Break(()), &mut visit)
            },
        )?;
        if is_valid { Ok(()) } else { Err(invalid_row()) }
    }

    fn may_have(&self, term: u64) -> bool {
        bits(term, self.filter.len())
            .all(|(offset, mask)| self.filter.get(offset).is_some_and(|byte| byte & mask != 0))
    }
}

/// Part of a pattern without wildcards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PathHint {
    /// Directory of the association's tree that contains all matching paths, at any depth.
    pub directory: String,
    /// Last name of all matching paths, if they have the same.
    pub name: Option<String>,
}

/// Conditions of a search that summaries can rule out.
#[derive(Debug, Clone)]
pub struct Probe {
    /// Times of the wanted events, in Unix milliseconds.
    pub(super) times_ms: RangeInclusive<i64>,
    /// One bit for each wanted kind.
    pub(super) kinds: u64,
    /// Terms that each wanted event has.
    required: Vec<u64>,
    /// Sets of terms of which it has one completely; empty if any path is wanted.
    paths: Vec<Vec<u64>>,
}

impl Probe {
    /// Creates a probe for some times, in Unix milliseconds, and some kinds, by their numbers.
    #[must_use]
    pub fn new(times_ms: RangeInclusive<i64>, kinds: impl IntoIterator<Item = u8>) -> Self {
        Self {
            times_ms,
            kinds: kinds.into_iter().fold(0, |all, kind| all | 1 << (kind % 64)),
            required: Vec::new(),
            paths: Vec::new(),
        }
    }

    /// Requires an actor, an address and a request ID, as far as they are given.
    pub fn require(&mut self, actor: Option<&str>, address: Option<IpAddr>, request_id: Option<u64>) {
        self.required
            .extend(actor.map(|name| Term::Actor.of(name.as_bytes())));
        self.required.extend(address.map(address_term));
        self.required
            .extend(request_id.map(|id| Term::Request.of(&id.to_le_bytes())));
    }

    /// Adds an alternative for the paths. Changes of whole directories above them match too.
    pub fn allow_paths(&mut self, hint: &PathHint) {
        let directory = ancestors(&hint.directory)
            .last()
            .map(|path| Term::Ancestor.of(path));
        let name = hint.name.as_ref().map(|name| Term::Name.of(name.as_bytes()));
        self.paths.push(name.into_iter().chain(directory).collect());
        self.paths
            .extend(ancestors(&hint.directory).map(|path| vec![Term::Subtree.of(path)]));
    }

    /// Returns true if a record has a wanted time and kind.
    pub(super) fn admits(&self, record: &Record<'_>) -> bool {
        self.kinds & 1 << (record.kind % 64) != 0 && self.times_ms.contains(&record.time_ms)
    }

    /// Returns false if a block has no wanted event.
    pub(super) fn may_match(&self, summary: &Summary<'_>) -> bool {
        let has_all = |terms: &Vec<u64>| terms.iter().all(|term| summary.may_have(*term));
        summary.kinds & self.kinds != 0
            && summary.earliest_ms <= *self.times_ms.end()
            && summary.latest_ms >= *self.times_ms.start()
            && has_all(&self.required)
            && (self.paths.is_empty() || self.paths.iter().any(has_all))
    }
}
