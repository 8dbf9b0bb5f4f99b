//! Events without a sequence. Consumers that read at the time get them, and nobody later.

use std::collections::VecDeque;
use std::sync::Arc;

use filegrid_tree::AssociationId;
use parking_lot::{Mutex, MutexGuard};

use super::EventLog;

/// Events that are kept for consumers that are busy.
const KEPT_MAX_COUNT: usize = 1000;

/// Event without a sequence, such as `quota.reached`.
#[derive(Debug, Clone, PartialEq)]
pub struct Notice {
    /// UUID of the association.
    pub association: AssociationId,
    /// ID of the event.
    pub id: String,
    /// Type of the event.
    pub kind: &'static str,
    /// Directory that it concerns, as a path in the association's tree; `None` for the whole association.
    ///
    /// Users whose root does not contain it must not learn of the event.
    pub directory: Option<String>,
    /// Time in Unix milliseconds.
    pub time_ms: i64,
    /// Facts for clients.
    pub data: serde_json::Value,
}

/// Latest events without a sequence, which all shards and threads share.
#[derive(Debug, Default)]
pub(super) struct NoticeLog(Mutex<KeptNotices>);

#[derive(Debug, Default)]
struct KeptNotices {
    /// Number of notices so far.
    count: u64,
    latest: VecDeque<Arc<Notice>>,
}

impl NoticeLog {
    fn lock(&self) -> MutexGuard<'_, KeptNotices> {
        self.0.lock()
    }

    fn add(&self, notice: Notice) {
        let mut kept = self.lock();
        kept.count += 1;
        kept.latest.push_back(Arc::new(notice));
        if kept.latest.len() > KEPT_MAX_COUNT {
            kept.latest.pop_front();
        }
    }

    fn after(&self, position: u64) -> (Vec<Arc<Notice>>, u64) {
        let kept = self.lock();
        let first = kept.count - kept.latest.len() as u64;
        let skipped = usize::try_from(position.saturating_sub(first)).unwrap_or(usize::MAX);
        (kept.latest.iter().skip(skipped).cloned().collect(), kept.count)
    }
}

impl EventLog {
    /// Sends an event without a sequence to all consumers that want its type.
    pub fn publish(&self, notice: Notice) {
        let association = notice.association;
        self.signal.notices.add(notice);
        self.signal.notify_all(association);
    }

    /// Returns the events without a sequence after a position, of all associations, and the next position.
    ///
    /// Position 0 is that of the node's start. Subscriptions report them like other events.
    #[must_use]
    pub fn notices_after(&self, position: u64) -> (Vec<Arc<Notice>>, u64) {
        self.signal.notices.after(position)
    }

    /// Returns the position after the last event without a sequence.
    #[must_use]
    pub fn notice_position(&self) -> u64 {
        self.signal.notices.lock().count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_consumer_gets_the_notices_after_its_position() {
        let log = NoticeLog::default();
        let notice = |number: usize| Notice {
            association: AssociationId::from_bytes([1; 16]),
            id: number.to_string(),
            kind: "quota.reached",
            directory: None,
            time_ms: 0,
            data: serde_json::Value::Null,
        };
        let ids = |position| {
            let (notices, next) = log.after(position);
            let ids: Vec<_> = notices.iter().map(|notice| notice.id.clone()).collect();
            (ids, next)
        };
        log.add(notice(0));
        log.add(notice(1));
        assert_eq!(ids(0), (vec!["0".to_owned(), "1".to_owned()], 2));
        assert_eq!(ids(1), (vec!["1".to_owned()], 2));
        assert_eq!(ids(2), (Vec::new(), 2));
        for number in 2..KEPT_MAX_COUNT + 5 {
            log.add(notice(number));
        }
        let (kept, next) = ids(0);
        assert_eq!((kept.len(), next), (KEPT_MAX_COUNT, KEPT_MAX_COUNT as u64 + 5));
        assert_eq!(kept[0], "5");
    }
}
