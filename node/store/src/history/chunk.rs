//! Chunk: consecutive events in one row, either of the tail or a block.
//!
//! The *order time* of an event is the latest time of its stream up to it. It never decreases, even if the clock is set
//! back or a login arrives late from another node, so that a position in many streams is one such time.
//!
//! # Layout
//!
//! Little endian: number of the first event (8), its order time (8), 1 or, with raw DEFLATE, 2 (1), order time of the
//! last event (8), then the [`Record`]s. A row of an earlier version has one change, and `{` in place of that digit.

use std::ops::ControlFlow;

use filegrid_base::history::{Record, RecordFields, split_records};
use filegrid_tree::View;
use miniz_oxide::deflate::compress_to_vec;
use miniz_oxide::inflate::decompress_to_vec_with_limit;

use super::change_record;
use super::stream::{Extent, StreamId};
use crate::StoreError;
use crate::kv::continue_if;
use crate::limits::{CHUNK_MAX_BYTES, CHUNK_MAX_COUNT};

const PLAIN: u8 = 1;
const DEFLATED: u8 = 2;
const JSON: u8 = b'{';
/// Fastest level. Higher ones save a tenth of the bytes, for three times the work.
const DEFLATE_LEVEL: u8 = 1;
/// Longest content of a block. Data of earlier versions can have paths of megabytes.
const INFLATED_MAX_BYTES: usize = 256 << 20;

pub(crate) fn invalid_row() -> StoreError {
    StoreError::Damaged("cannot read a stored event: its row is invalid".to_owned())
}

/// Returns the number at the end of a key.
pub(crate) fn number_in(key: &[u8]) -> u64 {
    key.last_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

/// Numbers and order times of the first and the last event of a chunk.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Span {
    pub first: u64,
    pub last: u64,
    pub floor_ms: i64,
    pub peak_ms: i64,
}

impl Span {
    /// Reads the beginning of a row. Also returns its format and its other bytes.
    fn split<'v>(key: &[u8], value: &'v [u8]) -> Option<(Self, u8, &'v [u8])> {
        let (mut fields, last) = (RecordFields(value), number_in(key));
        let (first, floor_ms) = (
            u64::from_le_bytes(fields.array()?),
            i64::from_le_bytes(fields.array()?),
        );
        let (format, first, peak_ms) = if fields.0.first() == Some(&JSON) {
            (JSON, last, floor_ms)
        } else {
            let [format] = fields.array()?;
            (format, first, i64::from_le_bytes(fields.array()?))
        };
        let span = Self {
            first,
            last,
            floor_ms,
            peak_ms,
        };
        (first <= last).then_some((span, format, fields.0))
    }

    /// Returns the span of the first row of the tail that ends at a number or later.
    pub(crate) fn in_tail(
        view: &dyn View,
        stream: StreamId,
        number: u64,
    ) -> Result<Option<Self>, StoreError> {
        let mut found = None;
        view.scan(
            &stream.tail_key(number),
            &stream.tail_key(u64::MAX),
            &mut |key, value| {
                found = Some(Self::split(key, value).map(|(span, _, _)| span));
                ControlFlow::Break(())
            },
        )?;
        found.map(|span| span.ok_or_else(invalid_row)).transpose()
    }

    /// Returns the order time of the last event of a stream.
    pub(crate) fn peak_of(view: &dyn View, stream: StreamId) -> Result<i64, StoreError> {
        let extent = stream.extent(view)?;
        let last = Self::in_tail(view, stream, extent.last.max(extent.unpacked))?;
        Ok(last.map_or(0, |span| span.peak_ms).max(extent.peak_ms))
    }
}

/// Consecutive events.
#[derive(Debug)]
pub(crate) struct Chunk {
    pub span: Span,
    pub records: Vec<u8>,
}

/// Event of a chunk.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ChunkEvent<'a> {
    pub number: u64,
    pub order_ms: i64,
    pub record: Record<'a>,
}

impl Chunk {
    /// Creates a chunk without events. `peak_ms` is the order time of the event before it.
    pub(crate) fn new(first: u64, peak_ms: i64) -> Self {
        let span = Span {
            first,
            last: first.saturating_sub(1),
            floor_ms: peak_ms,
            peak_ms,
        };
        let records = Vec::new();
        Self { span, records }
    }

    pub(crate) fn count(&self) -> u64 {
        (self.span.last + 1).saturating_sub(self.span.first)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.count() >= CHUNK_MAX_COUNT || self.records.len() >= CHUNK_MAX_BYTES
    }

    /// Adds an event. `write` appends its record.
    pub(crate) fn push(&mut self, time_ms: i64, write: impl FnOnce(&mut Vec<u8>)) {
        self.span.peak_ms = self.span.peak_ms.max(time_ms);
        if self.count() == 0 {
            self.span.floor_ms = self.span.peak_ms;
        }
        self.span.last += 1;
        write(&mut self.records);
    }

    /// Adds the events of the next chunk.
    pub(crate) fn append(&mut self, next: &Self) {
        if self.count() == 0 {
            self.span.floor_ms = self.span.peak_ms.max(next.span.floor_ms);
        }
        self.span.peak_ms = self.span.peak_ms.max(next.span.peak_ms);
        self.span.last = next.span.last;
        self.records.extend_from_slice(&next.records);
    }

    /// Returns the events, the oldest first.
    pub(crate) fn events(&self) -> impl Iterator<Item = Result<ChunkEvent<'_>, StoreError>> {
        let mut order_ms = self.span.floor_ms;
        (self.span.first..)
            .zip(split_records(&self.records))
            .map(move |(number, bytes)| {
                let record = Record::decode(bytes).ok_or_else(invalid_row)?;
                order_ms = order_ms.max(record.time_ms);
                Ok(ChunkEvent {
                    number,
                    order_ms,
                    record,
                })
            })
    }

    fn encode_as(&self, format: u8, content: &[u8]) -> Vec<u8> {
        let (first, floor_ms) = (self.span.first.to_le_bytes(), self.span.floor_ms.to_le_bytes());
        [
            &first[..],
            &floor_ms,
            &[format],
            &self.span.peak_ms.to_le_bytes(),
            content,
        ]
        .concat()
    }

    /// Returns the chunk as a row of the tail.
    pub(crate) fn tail_row(&self, stream: StreamId) -> (Vec<u8>, Vec<u8>) {
        (
            stream.tail_key(self.span.last),
            self.encode_as(PLAIN, &self.records),
        )
    }

    /// Returns the chunk as a block.
    pub(crate) fn block_row(&self, stream: StreamId) -> (Vec<u8>, Vec<u8>) {
        let deflated = compress_to_vec(&self.records, DEFLATE_LEVEL);
        (
            stream.block_key(self.span.last),
            self.encode_as(DEFLATED, &deflated),
        )
    }

    pub(crate) fn decode(key: &[u8], value: &[u8]) -> Result<Self, StoreError> {
        let (span, format, content) = Span::split(key, value).ok_or_else(invalid_row)?;
        let records = match format {
            PLAIN => Some(content.to_vec()),
            DEFLATED => decompress_to_vec_with_limit(content, INFLATED_MAX_BYTES).ok(),
            JSON => change_record::from_json(content, span.floor_ms),
            _ => None,
        };
        let records = records.ok_or_else(invalid_row)?;
        Ok(Self { span, records })
    }

    /// Passes the chunks from the one with a number on to `visit`, until it returns false.
    pub(crate) fn read_from(
        view: &dyn View,
        (stream, extent): (StreamId, &Extent),
        number: u64,
        mut visit: impl FnMut(Self) -> Result<bool, StoreError>,
    ) -> Result<(), StoreError> {
        let blocks = (
            stream.block_key(number.max(extent.oldest)),
            stream.block_key(extent.unpacked),
        );
        let tail = (
            stream.tail_key(number.max(extent.unpacked)),
            stream.tail_key(u64::MAX),
        );
        for (from, to) in [blocks, tail].into_iter().filter(|(from, to)| from < to) {
            let mut continues = Ok(true);
            view.scan(&from, &to, &mut |key, value| {
                continues = Self::decode(key, value).and_then(&mut visit);
                continue_if(matches!(continues, Ok(true)))
            })?;
            if !continues? {
                break;
            }
        }
        Ok(())
    }
}
