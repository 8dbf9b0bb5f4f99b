//! Search in the streams of some associations, the newest event first.
//!
//! Each step reads a part of the stream with the newest unread events. So all events above the highest bound of the
//! streams are known at any time, and a search can end there with a cursor.

use std::collections::{BTreeMap, BinaryHeap};
use std::fmt;
use std::ops::{ControlFlow, Range};
use std::str::FromStr;

use filegrid_base::history::Record;
use filegrid_tree::{AssociationId, View};

use super::chunk::{Chunk, Span};
use super::stream::{EventStream, Extent, StreamId};
use super::summary::{Probe, Summary};
use crate::StoreError;
use crate::kv::continue_if;
use crate::limits::{HISTORY_PAGE_MAX_BYTES, SEARCH_STEP_COUNT};

/// Position of an event among those of all associations. Newer ones are greater.
///
/// As text it has its four fields with `_` between them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct HistoryKey {
    order_ms: i64,
    stream: StreamId,
    number: u64,
}

impl HistoryKey {
    /// Position after all events.
    pub const END: Self = Self {
        order_ms: i64::MAX,
        stream: StreamId(AssociationId::MAX, EventStream::Activities),
        number: u64::MAX,
    };

    fn first_of(stream: StreamId, span: &Span) -> Self {
        Self {
            order_ms: span.floor_ms,
            stream,
            number: span.first,
        }
    }
}

impl fmt::Display for HistoryKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let StreamId(association, stream) = self.stream;
        write!(
            f,
            "{}_{association}_{}_{}",
            self.order_ms, stream as u8, self.number
        )
    }
}

impl FromStr for HistoryKey {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let fields: Vec<_> = text.splitn(4, '_').collect();
        let [order_ms, association, stream, number] = fields[..] else {
            return Err(());
        };
        let stream = EventStream::ALL.get(stream.parse::<usize>().map_err(drop)?);
        Ok(Self {
            order_ms: order_ms.parse().map_err(drop)?,
            stream: StreamId(association.parse().map_err(drop)?, *stream.ok_or(())?),
            number: number.parse().map_err(drop)?,
        })
    }
}

/// Event with a wanted time and kind.
#[derive(Debug, Clone, Copy)]
pub struct FoundEvent<'a> {
    /// Owner of the history.
    pub association: AssociationId,
    /// Number in its stream, which for a change is the sequence.
    pub number: u64,
    /// The event.
    pub record: Record<'a>,
}

/// The newest events of a search, as texts.
#[derive(Debug)]
pub struct HistoryPage {
    /// Maximum number of events.
    limit: usize,
    items: BTreeMap<HistoryKey, String>,
    bytes: usize,
    /// Position before which events may be missing; `None` if the page has all.
    cursor: Option<HistoryKey>,
}

impl HistoryPage {
    /// Creates a page for at most `limit` events, or fewer long ones.
    #[must_use]
    pub fn new(limit: usize) -> Self {
        Self {
            limit,
            items: BTreeMap::new(),
            bytes: 0,
            cursor: None,
        }
    }

    /// Adds an event, and drops the oldest ones that do not fit then.
    pub fn add(&mut self, key: HistoryKey, item: String) {
        if self.has_passed(key) {
            return;
        }
        self.bytes += item.len();
        self.items.insert(key, item);
        while self.items.len() > 1 && (self.items.len() > self.limit || self.bytes > HISTORY_PAGE_MAX_BYTES) {
            self.bytes -= self.items.pop_first().map_or(0, |(_, item)| item.len());
            self.cursor = self.items.keys().next().copied();
        }
    }

    /// Leaves the events before a position to the next page.
    pub fn end_at(&mut self, cursor: HistoryKey) {
        self.cursor = self.cursor.max(Some(cursor));
        self.items = self.items.split_off(&cursor);
        self.bytes = self.items.values().map(String::len).sum();
    }

    fn has_passed(&self, key: HistoryKey) -> bool {
        self.cursor.is_some_and(|cursor| key < cursor)
    }

    /// Returns the position at which the next page begins; `None` if there is none.
    #[must_use]
    pub fn cursor(&self) -> Option<HistoryKey> {
        self.cursor
    }

    /// Returns the events, the newest first.
    pub fn items(&self) -> impl Iterator<Item = (&HistoryKey, &String)> {
        self.items.iter().rev()
    }
}

/// Unread part of a stream.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Unread {
    /// Position that all its wanted events precede.
    bound: HistoryKey,
    stream: StreamId,
    /// Number that they precede.
    before: u64,
}

/// Search that fills one page.
#[derive(Debug)]
pub struct HistorySearch {
    probe: Probe,
    cursor: HistoryKey,
    unopened: Vec<StreamId>,
    unread: BinaryHeap<Unread>,
    page: HistoryPage,
}

impl HistorySearch {
    /// Begins a search for the newest events before `cursor`.
    #[must_use]
    pub fn new(associations: &[AssociationId], probe: Probe, cursor: HistoryKey, limit: usize) -> Self {
        // Changes have the lower half of the kinds.
        let kinds = [u64::from(u32::MAX), !u64::from(u32::MAX)];
        let streams = EventStream::ALL.into_iter().zip(kinds);
        let streams = streams.filter(|(_, kinds)| probe.kinds & kinds != 0);
        let streams =
            streams.flat_map(|(stream, _)| associations.iter().map(move |key| StreamId(*key, stream)));
        Self {
            unopened: streams.collect(),
            probe,
            cursor,
            unread: BinaryHeap::new(),
            page: HistoryPage::new(limit),
        }
    }

    /// Returns true if the search has advanced, so that its page has another cursor.
    #[must_use]
    pub fn may_end(&self) -> bool {
        self.unopened.is_empty() && self.unread.peek().is_none_or(|next| next.bound < self.cursor)
    }

    /// Returns the page. Unless the search is complete, [`HistorySearch::may_end`] must hold.
    #[must_use]
    pub fn into_page(mut self) -> HistoryPage {
        if let Some(next) = self.unread.peek() {
            self.page.end_at(next.bound);
        }
        self.page
    }

    /// Reads for about a millisecond. Returns false if the search is complete.
    ///
    /// `show` returns the text of an event that belongs on the page. It gets no event twice.
    ///
    /// # Errors
    ///
    /// Those of `show`, or the tree cannot be read.
    pub fn step<E: From<StoreError>>(
        &mut self,
        view: &dyn View,
        mut show: impl FnMut(&FoundEvent<'_>) -> Result<Option<String>, E>,
    ) -> Result<bool, E> {
        if let Some(stream) = self.unopened.pop() {
            let unread = self.open(view, stream)?;
            self.keep(unread);
            return Ok(true);
        }
        let is_needed = |next: &Unread| self.page.cursor.is_none_or(|cursor| next.bound > cursor);
        let Some(mut unread) = self
            .unread
            .peek()
            .is_some_and(is_needed)
            .then(|| self.unread.pop())
            .flatten()
        else {
            return Ok(false);
        };
        let (stream, before) = (unread.stream, unread.before);
        for chunk in self.read(view, &mut unread)?.iter().rev() {
            let events: Vec<_> = chunk.events().collect::<Result<_, _>>()?;
            for event in events.iter().rev().filter(|event| event.number < before) {
                let key = HistoryKey {
                    order_ms: event.order_ms,
                    stream,
                    number: event.number,
                };
                if key >= self.cursor || self.page.has_passed(key) || !self.probe.admits(&event.record) {
                    continue;
                }
                let found = FoundEvent {
                    association: stream.0,
                    number: event.number,
                    record: event.record,
                };
                if let Some(item) = show(&found)? {
                    self.page.add(key, item);
                }
            }
        }
        self.keep(unread);
        Ok(true)
    }

    /// Keeps a stream that may have further wanted events. No event is later than its order time.
    fn keep(&mut self, unread: Unread) {
        if unread.before > 1 && unread.bound.order_ms >= *self.probe.times_ms.start() {
            self.unread.push(unread);
        }
    }

    /// Finds the part of a stream before the cursor, by bisection.
    fn open(&self, view: &dyn View, stream: StreamId) -> Result<Unread, StoreError> {
        let extent = stream.extent(view)?;
        let (mut low, mut before, mut peak_ms) = (extent.oldest, extent.last + 1, None);
        // Most searches begin at the end.
        let mut middle = extent.last;
        while low < before {
            match span_near(view, (stream, &extent), middle)? {
                Some(span) if HistoryKey::first_of(stream, &span) < self.cursor => {
                    (low, peak_ms) = (middle.max(span.last) + 1, Some(span.peak_ms));
                }
                later => before = later.map_or(middle, |span| span.first.min(middle)),
            }
            middle = low.midpoint(before);
        }
        let bound = HistoryKey {
            order_ms: peak_ms.unwrap_or(i64::MIN),
            stream,
            number: before,
        };
        Ok(Unread {
            bound: bound.min(self.cursor),
            stream,
            before: peak_ms.map_or(0, |_| before),
        })
    }

    /// Returns the next chunks that may have wanted events, the oldest first, and moves before them.
    fn read(&self, view: &dyn View, unread: &mut Unread) -> Result<Vec<Chunk>, StoreError> {
        let (stream, before) = (unread.stream, unread.before);
        let (extent, mut chunks, mut reached) = (stream.extent(view)?, Vec::new(), None);
        if before > extent.unpacked {
            let first = before.saturating_sub(SEARCH_STEP_COUNT).max(extent.unpacked);
            Chunk::read_from(view, (stream, &extent), first, |chunk| {
                let continues = chunk.span.last + 1 < before;
                chunks.push(chunk);
                Ok(continues)
            })?;
            reached = chunks
                .first()
                .map(|chunk| chunk.span)
                .filter(|span| span.first < before);
            unread.before = match reached {
                Some(span) => first.min(span.first),
                None => start_of_gap(view, stream, extent.unpacked..first)?,
            };
        } else {
            let (mut count, mut wanted) = (0, None);
            Summary::read_back(view, (stream, &extent), before - 1, |summary| {
                (count, reached) = (count + 1, Some(summary.span));
                wanted = self.probe.may_match(summary).then_some(summary.span.last);
                let is_late_enough = summary.span.floor_ms >= *self.probe.times_ms.start();
                continue_if(wanted.is_none() && is_late_enough && count < SEARCH_STEP_COUNT)
            })?;
            if let Some(last) = wanted {
                Chunk::read_from(view, (stream, &extent), last, |chunk| {
                    chunks.push(chunk);
                    Ok(false)
                })?;
            }
            unread.before = reached.map_or(0, |span| span.first);
        }
        if let Some(span) = reached {
            unread.bound = unread.bound.min(HistoryKey::first_of(stream, &span));
        }
        if unread.before <= extent.oldest {
            unread.before = 0;
        }
        Ok(chunks)
    }
}

/// Returns the number after the last event in a range of the tail, or the start of that range.
///
/// A loss skips billions of numbers, and earlier versions have stored no events before the first consumer.
fn start_of_gap(view: &dyn View, stream: StreamId, range: Range<u64>) -> Result<u64, StoreError> {
    let (mut low, mut high) = (range.start, range.end);
    while low < high {
        let middle = low.midpoint(high);
        match Span::in_tail(view, stream, middle)? {
            Some(span) if span.first < range.end => low = span.last + 1,
            _ => high = middle,
        }
    }
    Ok(low.min(range.end))
}

/// Returns the span of the chunk with a number, or of a neighbour if that event is lost.
fn span_near(
    view: &dyn View,
    (stream, extent): (StreamId, &Extent),
    number: u64,
) -> Result<Option<Span>, StoreError> {
    if number >= extent.unpacked {
        return Span::in_tail(view, stream, number);
    }
    let mut span = None;
    Summary::read_back(view, (stream, extent), number, |summary| {
        span = Some(summary.span);
        ControlFlow::Break(())
    })?;
    Ok(span)
}

/// Returns the number of the last event of all chunks that end before a time.
pub(crate) fn position_before(view: &dyn View, stream: StreamId, time_ms: i64) -> Result<u64, StoreError> {
    let extent = stream.extent(view)?;
    let (mut low, mut high) = (extent.oldest, extent.last + 1);
    while low < high {
        let middle = low.midpoint(high);
        match span_near(view, (stream, &extent), middle)? {
            Some(span) if span.peak_ms < time_ms => low = middle.max(span.last) + 1,
            _ => high = middle,
        }
    }
    Ok(low - 1)
}
