//! Recognises interrupted downloads by share links, so that their rest does not count again.
//!
//! A download counts once a client may have received more than half of a file. Less is a preview, such as chat programs
//! make for a URL, and is taken back. The previews of a link add up, whoever makes them and in whatever archive. The
//! client can get the rest in ranges.
//!
//! Counting at the last byte could be evaded, and counting at the first would let previews use up the link.
//!
//! # Layout
//!
//! A counted download by a link with a limit has a row, so that it can continue after a restart: `w`, `v`, association
//! (16), ID of the link (16), network of the client as text, a space, entity tag. The value has the sent bytes and the
//! time of the last request in Unix milliseconds (8 each, little endian).
//!
//! # Crash
//!
//! The row lacks the bytes of a request that was running, so the client can get those once more. The download stays
//! counted, however few bytes follow.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::ops::ControlFlow;

use filegrid_store::{Committer, Consumer, StoreError};
use filegrid_tree::{AssociationId, View};
use parking_lot::{Mutex, MutexGuard};
use uuid::Uuid;

use crate::SharedGate;
use crate::limits::{SHARE_VISIT_MS, SHARE_VISITS_MAX_COUNT};

/// Parallel requests that belong to one download: more than browsers and download managers make.
const REQUESTS_MAX_COUNT: u32 = 8;

/// Client that downloads something by a share link.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Visitor {
    /// ID of the link.
    pub(super) share: Uuid,
    /// Network of the client.
    pub(super) client: IpAddr,
    /// Entity tag of the file or archive.
    pub(super) etag: String,
}

impl Visitor {
    fn key(&self, association: AssociationId) -> Vec<u8> {
        let text = format!("{} {}", self.client, self.etag);
        Consumer::ShareVisit.key(&[association.as_bytes(), self.share.as_bytes(), text.as_bytes()])
    }

    fn of_key(key: &[u8]) -> Option<Self> {
        let (share, text) = key.get(2 + 16..)?.split_first_chunk()?;
        let (client, etag) = std::str::from_utf8(text).ok()?.split_once(' ')?;
        Some(Self {
            share: Uuid::from_bytes(*share),
            client: client.parse().ok()?,
            etag: etag.to_owned(),
        })
    }
}

/// Download of a visitor that is running, or can continue.
#[derive(Debug, Default)]
struct Visit {
    sent_bytes: u64,
    /// Number of its running requests.
    running: u32,
    /// True if the download is counted.
    is_counted: bool,
    /// True if it stays counted: it was no preview, or an earlier start may have sent unnoted bytes.
    is_final: bool,
    /// Bytes of its ended requests that the previews of the link do not have yet.
    new_bytes: u64,
    /// Length of the smallest file of which these requests have sent a part.
    file_bytes: Option<u64>,
    last_ms: i64,
}

impl Visit {
    fn encode(&self) -> Vec<u8> {
        [self.sent_bytes.to_le_bytes(), self.last_ms.to_le_bytes()].concat()
    }

    /// Decodes the value of a row; `None` if it is invalid or has expired.
    fn decode(value: &[u8], now_ms: i64) -> Option<Self> {
        let (sent_bytes, rest) = value.split_first_chunk()?;
        let last_ms = i64::from_le_bytes(*rest.first_chunk()?);
        (last_ms.saturating_add(SHARE_VISIT_MS) > now_ms).then(|| Self {
            sent_bytes: u64::from_le_bytes(*sent_bytes),
            is_counted: true,
            is_final: true,
            last_ms,
            ..Self::default()
        })
    }
}

/// Removes the rows of downloads that can no longer continue.
///
/// Reads a limited number after `cursor`, and sets that to the last one, or clears it at the end.
///
/// # Errors
///
/// If the tree cannot be read or written.
pub fn forget_visits(committer: &Committer, cursor: &mut Vec<u8>, now_ms: i64) -> Result<(), StoreError> {
    committer.forget_consumer_rows(Consumer::ShareVisit, cursor, &|value| {
        Visit::decode(value, now_ms).is_none()
    })
}

/// Downloads by share links on all shards.
#[derive(Debug, Default)]
pub(crate) struct ShareVisits {
    visits: Mutex<BTreeMap<Visitor, Visit>>,
    /// Bytes that were taken back since the last counted download, by link.
    previews: Mutex<HashMap<Uuid, u64>>,
}

impl SharedGate {
    /// Reads the downloads by share links of earlier starts, for all associations or one.
    ///
    /// All logs must be recovered, and no request may have begun.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn load_visits(
        &self,
        view: &dyn View,
        association: Option<AssociationId>,
        now_ms: i64,
    ) -> Result<(), StoreError> {
        let (registry, mut visits) = (self.registry.current(), self.visits.lock());
        // Those of an earlier stay on this node may have ended on another one.
        let association_of = |visitor: &Visitor| registry.share(visitor.share).map(|share| share.association);
        visits.retain(|visitor, _| association_of(visitor) != association);
        let (from, to) = association.map_or_else(
            || Consumer::ShareVisit.range(),
            |one| Consumer::ShareVisit.range_of(one),
        );
        view.scan(&from, &to, &mut |key, value| {
            visits.extend(Visitor::of_key(key).zip(Visit::decode(value, now_ms)));
            if visits.len() < SHARE_VISITS_MAX_COUNT {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        Ok(())
    }
}

impl ShareVisits {
    /// Forgets the previews of the links for which `exists` returns false.
    pub(super) fn retain_links(&self, exists: impl Fn(Uuid) -> bool) {
        self.previews.lock().retain(|link, _| exists(*link));
    }

    /// Returns true if a counted download of a visitor can continue.
    pub(super) fn has(&self, visitor: &Visitor) -> bool {
        self.lock().get(visitor).is_some_and(|visit| visit.is_counted)
    }

    /// Works like [`ShareVisits::has`] for any file or archive. The entity tag of `first` must be empty.
    pub(super) fn has_any(&self, first: &Visitor) -> bool {
        let visits = self.lock();
        let mut own = visits
            .range(first..)
            .take_while(|(other, _)| (other.share, other.client) == (first.share, first.client));
        own.any(|(_, visit)| visit.is_counted)
    }

    /// Returns the current row of a visitor. It has a value only if a counted download can continue.
    pub(super) fn row(&self, association: AssociationId, visitor: &Visitor) -> (Vec<u8>, Option<Vec<u8>>) {
        let visits = self.lock();
        let visit = visits.get(visitor).filter(|visit| visit.is_counted);
        (visitor.key(association), visit.map(Visit::encode))
    }

    /// Joins a request for a range to a counted download. Returns false if there is none.
    ///
    /// `length` is that of the whole file or archive. Who has received so much begins another download.
    pub(super) fn join(&self, visitor: &Visitor, length: u64) -> bool {
        let is_open = |visit: &&mut Visit| {
            visit.is_counted && visit.sent_bytes < length && visit.running < REQUESTS_MAX_COUNT
        };
        let mut visits = self.lock();
        let Some(visit) = visits.get_mut(visitor).filter(is_open) else {
            return false;
        };
        visit.running += 1;
        true
    }

    /// Notes a download that was counted for a request. `continues` is true for a request for a range.
    ///
    /// Returns false if the visitor makes another one at the same time. Then the request stands for itself.
    pub(super) fn begin(&self, visitor: &Visitor, continues: bool, now_ms: i64) -> bool {
        let mut visits = self.lock();
        if visits.len() >= SHARE_VISITS_MAX_COUNT {
            visits.retain(|_, visit| visit.running > 0 || visit.last_ms + SHARE_VISIT_MS > now_ms);
            if visits.len() >= SHARE_VISITS_MAX_COUNT {
                visits.retain(|_, visit| visit.running > 0);
            }
        }
        let visit = visits.entry(visitor.clone()).or_default();
        if visit.running > 0 {
            return false;
        }
        *visit = Visit {
            sent_bytes: if continues || !visit.is_counted {
                visit.sent_bytes
            } else {
                0
            },
            running: 1,
            is_counted: true,
            last_ms: now_ms,
            ..Visit::default()
        };
        true
    }

    /// Notes the end of a request that was joined or begun.
    ///
    /// The lengths are those of the whole file or archive, and of the smallest file in the response. Returns true if
    /// the download must be taken back.
    pub(super) fn end(
        &self,
        visitor: &Visitor,
        sent_bytes: u64,
        (length, file_bytes): (u64, u64),
        now_ms: i64,
    ) -> bool {
        let mut visits = self.lock();
        let Some(visit) = visits.get_mut(visitor) else {
            return false;
        };
        visit.running = visit.running.saturating_sub(1);
        visit.sent_bytes = visit.sent_bytes.saturating_add(sent_bytes);
        visit.new_bytes = visit.new_bytes.saturating_add(sent_bytes);
        let file_bytes = file_bytes.min(visit.file_bytes.unwrap_or(length));
        (visit.file_bytes, visit.last_ms) = (Some(file_bytes), now_ms);
        if visit.running > 0 {
            return false;
        }
        if !visit.is_final {
            let mut previews = self.previews.lock();
            let total = previews
                .remove(&visitor.share)
                .unwrap_or(0)
                .saturating_add(visit.new_bytes);
            // A response without content, such as `304`, shows nothing of a file that is smaller than the previews.
            visit.is_final = !is_preview(if visit.new_bytes == 0 { 0 } else { total }, file_bytes);
            visit.is_counted = visit.is_final;
            previews.extend((!visit.is_final).then_some((visitor.share, total)));
        }
        let is_returned = !visit.is_counted;
        if visit.sent_bytes >= length {
            visits.remove(visitor);
        }
        is_returned
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Visitor, Visit>> {
        self.visits.lock()
    }
}

/// Returns true if a client has received too little of a file for a download.
fn is_preview(sent_bytes: u64, length: u64) -> bool {
    sent_bytes < length && sent_bytes <= length / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    fn visitor(last: u8) -> Visitor {
        Visitor {
            share: Uuid::nil(),
            client: [192, 0, 2, last].into(),
            etag: "\"1-64\"".to_owned(),
        }
    }

    #[test]
    fn an_interrupted_download_continues_uncounted() {
        let (visits, one) = (ShareVisits::default(), visitor(1));
        assert!(!visits.join(&one, 100), "nothing was counted");
        assert!(visits.begin(&one, false, 0));
        assert!(!visits.end(&one, 60, (100, 100), 0));
        assert!(!visits.join(&visitor(2), 100));
        // Two parallel ranges get the rest.
        assert!(visits.join(&one, 100) && visits.join(&one, 100));
        assert!(!visits.end(&one, 20, (100, 100), 0) && !visits.end(&one, 20, (100, 100), 0));
        assert!(!visits.join(&one, 100), "a complete download is over");
    }

    #[test]
    fn previews_are_taken_back_until_they_are_more_than_half() {
        let (visits, one) = (ShareVisits::default(), visitor(1));
        for (continues, expected) in [(true, true), (false, false)] {
            assert!(visits.begin(&one, continues, 0));
            assert_eq!(visits.end(&one, 40, (100, 100), 0), expected);
        }
        assert!(is_preview(0, 1) && is_preview(50, 100));
        assert!(!is_preview(0, 0) && !is_preview(1, 1) && !is_preview(51, 100));
    }

    #[test]
    fn previews_of_all_visitors_add_up_to_half_of_the_smallest_file() {
        let visits = ShareVisits::default();
        for (last, expected) in [(1, true), (2, true), (3, false), (4, true)] {
            assert!(visits.begin(&visitor(last), true, 0));
            assert_eq!(visits.end(&visitor(last), 20, (1000, 100), 0), expected);
        }
    }

    #[test]
    fn parallel_downloads_of_an_address_stand_for_themselves() {
        let (visits, one) = (ShareVisits::default(), visitor(1));
        assert!(visits.begin(&one, false, 0));
        assert!(!visits.begin(&one, false, 0));
        assert!(!visits.end(&one, 100, (100, 100), 0));
        assert!(visits.begin(&one, false, 0));
    }

    #[test]
    fn a_slow_request_does_not_open_the_file_for_many_others() {
        let (visits, one) = (ShareVisits::default(), visitor(1));
        assert!(visits.begin(&one, false, 0));
        assert!(visits.join(&one, 100));
        assert!(!visits.end(&one, 100, (100, 100), 0));
        assert!(!visits.join(&one, 100), "the client has all bytes");
        let (visits, all) = (ShareVisits::default(), 0..2 * REQUESTS_MAX_COUNT);
        assert!(visits.begin(&one, false, 0));
        let joined = all.filter(|_| visits.join(&one, 100)).count();
        assert_eq!(joined, REQUESTS_MAX_COUNT as usize - 1);
    }

    #[test]
    fn a_row_has_the_visit_for_a_day() {
        let (visits, one) = (ShareVisits::default(), visitor(1));
        visits.begin(&one, false, 0);
        visits.end(&one, 60, (100, 100), 5);
        let (key, value) = visits.row(AssociationId::from_bytes([7; 16]), &one);
        assert_eq!(Visitor::of_key(&key), Some(one));
        let sent_bytes =
            |now_ms| Visit::decode(value.as_ref().unwrap(), now_ms).map(|visit| visit.sent_bytes);
        assert_eq!(
            (sent_bytes(SHARE_VISIT_MS), sent_bytes(SHARE_VISIT_MS + 5)),
            (Some(60), None)
        );
    }

    #[test]
    fn the_rest_of_a_download_after_a_crash_is_no_preview() {
        let (visits, one) = (ShareVisits::default(), visitor(1));
        visits.begin(&one, false, 0);
        let (_, value) = visits.row(AssociationId::from_bytes([7; 16]), &one);
        let loaded = Visit::decode(&value.unwrap(), 0).unwrap();
        visits.lock().insert(one.clone(), loaded);
        assert!(visits.join(&one, 100));
        assert!(!visits.end(&one, 20, (100, 100), 0));
    }

    #[test]
    fn memory_is_bounded() {
        let visits = ShareVisits::default();
        for number in 0..=SHARE_VISITS_MAX_COUNT {
            let one = Visitor {
                client: std::net::Ipv4Addr::from_bits(u32::try_from(number).unwrap()).into(),
                ..visitor(1)
            };
            visits.begin(&one, false, 0);
            visits.end(&one, 60, (100, 100), 0);
        }
        assert!(visits.lock().len() <= SHARE_VISITS_MAX_COUNT);
    }
}
