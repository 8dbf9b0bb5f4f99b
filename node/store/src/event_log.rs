//! Events of associations, stored with the tree for webhooks, the change feed and mirrors.
//!
//! An event becomes visible in the same step as its change. Consumers read the events of an association in order and
//! keep their state in rows of their own.
//!
//! # Layout
//!
//! - Event: `h`, association (16), sequence (8, big endian): `end_bytes` and `time_ms` of the [`StoredEvent`] (8 each,
//!   little endian), then its other fields as JSON.
//! - Oldest event: `h`, association (16): its sequence (8, little endian), or that of the next one if none is stored.
//! - Checksum that was computed after the events of its file: `k`, association (16), version of the file (8, big
//!   endian): sequence of the association's last event at that time (8, little endian), SHA-256 (32). It expires with
//!   that event.
//! - State of a consumer: see [`Consumer`](super::Consumer).

use std::collections::HashSet;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use filegrid_tree::{AssociationId, Command, EventKind, Protocol, View, keys};
use futures::Stream;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::consumer::CONSUMER;
use super::notices::NoticeLog;
use super::{CommitterRequest, StoreClient, StoreError};
use crate::kv::continue_if;
use crate::limits::EVENTS_READ_MAX_BYTES;

/// Bytes in front of the JSON of an event.
const HEADER_BYTES: usize = 16;
/// Bytes of most events with their header.
const ROW_BYTES: usize = 512;

/// An event as it is stored. Paths are those of the association's tree.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredEvent {
    /// Number of the event in its association.
    #[serde(skip)]
    pub sequence: u64,
    /// Effect that clients see.
    #[serde(serialize_with = "kind_to_number", deserialize_with = "kind_from_number")]
    pub kind: EventKind,
    /// Path, after a move the new one.
    pub path: String,
    /// Path before a move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// ID of a moved or copied directory, by which a consumer finds its files even if it has moved again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<[u8; 16]>,
    /// Version of a file, or [`Change::version`](filegrid_tree::Change::version) for a directory.
    #[serde(default)]
    pub version: u64,
    /// Size of a file in bytes.
    #[serde(default)]
    pub size: u64,
    /// CRC32 of a file, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crc32: Option<u32>,
    /// SHA-256 of a file in hexadecimal, if it was known at the change.
    ///
    /// Otherwise see [`StoredEvent::late_checksum`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
    /// Time of the change in Unix milliseconds.
    #[serde(skip)]
    pub time_ms: i64,
    /// ID of the change.
    pub change: String,
    /// Number of this event in the change, from 0.
    pub index: u32,
    /// Number of events of the change.
    pub count: u32,
    /// Name of the client's protocol.
    pub protocol: String,
    /// Kind of the actor.
    pub actor: String,
    /// Name of the actor; empty for a kind without names.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Address of the client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
    /// ID of the request or session; 0 if there is none.
    #[serde(default)]
    pub request_id: u64,
    /// Reference of the signed link that was used; empty without one.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reference: String,
    /// Bytes of all events of the association up to this one, for the limit of their size.
    #[serde(skip)]
    pub end_bytes: u64,
}

impl StoredEvent {
    /// Returns a SHA-256 as events have it.
    #[must_use]
    pub fn checksum_text(sha256: &[u8; 32]) -> String {
        let mut text = [0; 64];
        // The lengths match.
        let _ = hex::encode_to_slice(sha256, &mut text);
        String::from_utf8_lossy(&text).into_owned()
    }

    /// Returns the SHA-256 of a version of a file that was computed after its stored events.
    ///
    /// # Errors
    ///
    /// The tree cannot be read.
    pub fn late_checksum(
        view: &dyn View,
        association: AssociationId,
        version: u64,
    ) -> Result<Option<String>, StoreError> {
        let mut checksum = None;
        view.get(&checksum_key(association, version), &mut |value| {
            checksum = value.last_chunk().map(Self::checksum_text);
        })?;
        Ok(checksum)
    }

    /// Returns the row of the event, and adds its length to [`StoredEvent::end_bytes`].
    ///
    /// That must have the value of the event before.
    pub(super) fn encode(&mut self, association: AssociationId) -> Result<(Vec<u8>, Vec<u8>), StoreError> {
        let key = event_key(association, self.sequence);
        let mut value = Vec::with_capacity(ROW_BYTES);
        value.extend_from_slice(&[0; 8]);
        value.extend_from_slice(&self.time_ms.to_le_bytes());
        serde_json::to_writer(&mut value, self).map_err(|error| StoreError::Bug(error.to_string()))?;
        self.end_bytes += (key.len() + value.len()) as u64;
        if let Some(end_bytes) = value.first_chunk_mut() {
            *end_bytes = self.end_bytes.to_le_bytes();
        }
        Ok((key, value))
    }

    /// Decodes such a row; `None` if it is invalid.
    fn decode(key: &[u8], value: &[u8]) -> Option<Self> {
        let header = EventHeader::read(key, value);
        let event: Self = serde_json::from_slice(value.get(HEADER_BYTES..)?).ok()?;
        Some(Self {
            sequence: header.sequence,
            time_ms: header.time_ms,
            end_bytes: header.end_bytes,
            ..event
        })
    }
}

/// Fields of a [`StoredEvent`] that decide when it expires. Reading them does not parse the event.
#[derive(Debug, Clone, Copy)]
pub(super) struct EventHeader {
    pub sequence: u64,
    pub end_bytes: u64,
    pub time_ms: i64,
}

impl EventHeader {
    /// Reads the fields from the row of an event. If it is invalid, the event counts as very old.
    pub(super) fn read(key: &[u8], value: &[u8]) -> Self {
        let time_ms = value.get(8..).and_then(|rest| rest.first_chunk());
        Self {
            sequence: key.last_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes)),
            end_bytes: value.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes)),
            time_ms: time_ms.map_or(0, |bytes| i64::from_le_bytes(*bytes)),
        }
    }
}

fn kind_to_number<S: Serializer>(kind: &EventKind, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u8(*kind as u8)
}

fn kind_from_number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<EventKind, D::Error> {
    let number = u8::deserialize(deserializer)?;
    EventKind::from_number(number).ok_or_else(|| serde::de::Error::custom("unknown kind of event"))
}

/// Returns the key of an event.
#[must_use]
pub(super) fn event_key(association: AssociationId, sequence: u64) -> Vec<u8> {
    [b"h".as_slice(), association.as_bytes(), &sequence.to_be_bytes()].concat()
}

/// Returns the key of a checksum that was computed after the events of its file.
#[must_use]
pub(super) fn checksum_key(association: AssociationId, version: u64) -> Vec<u8> {
    [b"k".as_slice(), association.as_bytes(), &version.to_be_bytes()].concat()
}

/// Returns the key of the sequence of an association's oldest event.
#[must_use]
pub(super) fn oldest_event_key(association: AssociationId) -> Vec<u8> {
    [b"h".as_slice(), association.as_bytes()].concat()
}

/// Events of an association, in order.
#[derive(Debug, Default)]
pub struct EventPage {
    /// Events after the requested position.
    pub events: Vec<StoredEvent>,
    /// Number of events after the position that are no longer stored. They come before `events`.
    pub expired: u64,
    /// Sequence of the association's last event.
    pub last: u64,
}

/// Wakes consumers of events. All shards and threads share it.
#[derive(Debug, Default)]
pub struct EventSignal {
    subscribers: Mutex<Vec<Weak<Mutex<Subscriber>>>>,
    /// Events without a sequence.
    pub(super) notices: NoticeLog,
}

/// Consumer of the events of some associations.
#[derive(Debug, Default)]
struct Subscriber {
    /// Associations whose events it reads.
    interests: HashSet<AssociationId>,
    /// Associations with new events that it has not noticed yet.
    changed: HashSet<AssociationId>,
    waker: Option<Waker>,
}

/// Stream of the associations with new stored events.
///
/// An association is returned once for all events since the last time, so a slow consumer needs no more memory.
#[derive(Debug)]
pub struct EventSubscription {
    subscriber: Arc<Mutex<Subscriber>>,
    /// Associations that were taken from the subscriber.
    taken: Vec<AssociationId>,
}

impl Stream for EventSubscription {
    type Item = AssociationId;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<AssociationId>> {
        let this = self.get_mut();
        if this.taken.is_empty() {
            let mut subscriber = lock(&this.subscriber);
            this.taken.extend(subscriber.changed.drain());
            if this.taken.is_empty() {
                subscriber.waker = Some(context.waker().clone());
                return Poll::Pending;
            }
        }
        Poll::Ready(this.taken.pop())
    }
}

/// Associations that an [`EventSubscription`] returns.
#[derive(Debug)]
pub struct EventInterests(Arc<Mutex<Subscriber>>);

impl EventInterests {
    /// Adds an association. Its events are missed unless they are read after that.
    pub fn add(&self, association: AssociationId) {
        lock(&self.0).interests.insert(association);
    }

    /// Removes an association.
    pub fn remove(&self, association: AssociationId) {
        lock(&self.0).interests.remove(&association);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

impl EventSignal {
    /// Reports new stored events of an association.
    pub(super) fn notify(&self, association: AssociationId) {
        self.wake(association, |interests| interests.contains(&association));
    }

    /// Reports a notice to all consumers: one may have to begin a job for it.
    pub(super) fn notify_all(&self, association: AssociationId) {
        self.wake(association, |_| true);
    }

    fn wake(&self, association: AssociationId, is_wanted: impl Fn(&HashSet<AssociationId>) -> bool) {
        lock(&self.subscribers).retain(|subscriber| {
            let Some(subscriber) = subscriber.upgrade() else {
                return false;
            };
            let mut subscriber = lock(&subscriber);
            if is_wanted(&subscriber.interests) {
                subscriber.changed.insert(association);
                let waker = subscriber.waker.take();
                drop(subscriber);
                waker.into_iter().for_each(Waker::wake);
            }
            true
        });
    }
}

/// Reads stored events, and keeps the state of their consumers. Works on any thread.
#[derive(Clone)]
pub struct EventLog {
    pub(super) client: StoreClient,
    pub(super) signal: Arc<EventSignal>,
}

impl EventLog {
    /// Returns the sequence of an association's last event; 0 if there is none.
    ///
    /// # Errors
    ///
    /// The tree cannot be read.
    pub fn last(&self, association: AssociationId) -> Result<u64, StoreError> {
        last_event(self.client.view().as_ref(), association)
    }

    /// Stores the events of an association from now on.
    ///
    /// Returns the sequence of its last event at that time.
    ///
    /// # Errors
    ///
    /// Those of [`Committer::commit`](super::Committer::commit).
    pub async fn enable(&self, association: AssociationId) -> Result<u64, StoreError> {
        let key = keys::stores_events(association);
        if !self.client.view().get(&key, &mut |_| {})? {
            self.client
                .commit(association, Protocol::Api.into(), Command::StoreEvents)
                .await?;
        }
        self.last(association)
    }

    /// Returns at most `max` events after a position, fewer if they are long or have a gap.
    ///
    /// # Errors
    ///
    /// The tree cannot be read.
    pub fn after(
        &self,
        association: AssociationId,
        position: u64,
        max: usize,
    ) -> Result<EventPage, StoreError> {
        let view = self.client.view();
        let last = last_event(view.as_ref(), association)?;
        let mut page = EventPage {
            last,
            ..EventPage::default()
        };
        if position >= last {
            return Ok(page);
        }
        // A scan over removed rows is slow until the tree is compacted, so it begins after them.
        let first = oldest_event(view.as_ref(), association)?.max(position + 1);
        let (from, to) = (event_key(association, first), event_key(association, u64::MAX));
        let (mut damaged, mut bytes) = (false, 0);
        view.scan(&from, &to, &mut |key, value| {
            match StoredEvent::decode(key, value) {
                // Lost events leave a gap, which the next page reports.
                Some(event)
                    if page
                        .events
                        .last()
                        .is_some_and(|last| last.sequence + 1 < event.sequence) =>
                {
                    return continue_if(false);
                }
                Some(event) => page.events.push(event),
                None => damaged = true,
            }
            bytes += value.len();
            continue_if(page.events.len() < max && bytes < EVENTS_READ_MAX_BYTES && !damaged)
        })?;
        if damaged {
            return Err(StoreError::Damaged(
                "cannot read a stored event: its row is invalid".to_owned(),
            ));
        }
        let first = page.events.first().map_or(last + 1, |event| event.sequence);
        page.expired = first - position - 1;
        Ok(page)
    }

    /// Returns a stream of the associations with new events, among those added to the first value.
    ///
    /// An association with a [notice](super::Notice) is returned in any case.
    #[must_use]
    pub fn subscribe(&self) -> (EventInterests, EventSubscription) {
        let subscriber = Arc::default();
        lock(&self.signal.subscribers).push(Arc::downgrade(&subscriber));
        let (interests, taken) = (EventInterests(Arc::clone(&subscriber)), Vec::new());
        (interests, EventSubscription { subscriber, taken })
    }

    /// Returns a snapshot of the tree and of the rows of consumers.
    #[must_use]
    pub fn view(&self) -> Box<dyn View + Send> {
        self.client.view()
    }

    /// Sets rows of a consumer durably, or removes them.
    ///
    /// Their keys are those of a [`Consumer`](super::Consumer).
    ///
    /// # Errors
    ///
    /// If the log is full or fenced.
    pub async fn write(
        &self,
        association: AssociationId,
        rows: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    ) -> Result<(), StoreError> {
        let request = |reply| CommitterRequest::ConsumerRows(rows, reply);
        self.client.request(association, request).await
    }

    /// Waits until earlier writes to the log of an association are applied, even if abandoned.
    ///
    /// # Errors
    ///
    /// If the log is fenced, or full. Earlier changes of files are applied even if it is full.
    pub async fn wait_for_writes(&self, association: AssociationId) -> Result<(), StoreError> {
        // No consumer has this row, and the log applies its records in order.
        self.write(association, vec![(vec![CONSUMER], None)]).await
    }

    /// Returns the events in some rows, without a log: all writes fail.
    #[cfg(feature = "simulation")]
    #[must_use]
    pub fn without_log(rows: impl crate::kv::KvStore + 'static) -> Self {
        let client = StoreClient {
            rows: Arc::new(rows),
            committers: Vec::new(),
            damaged: Arc::default(),
        };
        Self {
            client,
            signal: Arc::default(),
        }
    }
}

/// Returns the sequence of an association's last event; 0 if there is none.
pub(super) fn last_event(view: &dyn View, association: AssociationId) -> Result<u64, StoreError> {
    read_sequence(view, &keys::last_event(association))
}

/// Returns the sequence of an association's oldest event, or of the next one if none is stored.
pub(super) fn oldest_event(view: &dyn View, association: AssociationId) -> Result<u64, StoreError> {
    read_sequence(view, &oldest_event_key(association))
}

fn read_sequence(view: &dyn View, key: &[u8]) -> Result<u64, StoreError> {
    let mut sequence = 0;
    view.get(key, &mut |bytes| {
        sequence = bytes.try_into().map_or(0, u64::from_le_bytes);
    })?;
    Ok(sequence)
}
