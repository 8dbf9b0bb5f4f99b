//! Hourly sums of the transfers of an association, counted from its history.
//!
//! No transfer does any work for them. A task adds new events to the stored sums now and then, and a reader adds the
//! events after those in memory.
//!
//! # Layout
//!
//! Keys begin with `w`, `n` and the association (16 bytes). With nothing more, the row has the [`Progress`] as JSON.
//! With an hour since 1970 (8 bytes, big endian), it has the [`HourSums`] as JSON.
//!
//! # Crash
//!
//! Sums and progress are written in one step, so each event counts once.

use std::collections::BTreeMap;
use std::ops::{AddAssign, ControlFlow, Range};

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_base::history::{Activity, ActivityKind, Record};
use filegrid_store::{Consumer, EventLog, EventStream, StoredEvent};
use filegrid_tree::{AssociationId, EventKind, View};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::gate::Gate;
use crate::limits::HISTORY_PAGE_TIMEOUT;
use crate::limits::{EVENTS_STEP_MAX_COUNT, TRAFFIC_HOURS_MAX_COUNT, TRAFFIC_SENDERS_MAX_COUNT};

const HOUR_MS: i64 = 3_600_000;

/// Numbers of files, bytes and failures.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Sums {
    /// Files that clients have stored. Events do not tell copies, restores and appends from uploads.
    pub uploads: u64,
    /// Their size.
    pub uploaded_bytes: u64,
    /// Downloads that have reached the end of their file.
    pub downloads: u64,
    /// Bytes of all downloads.
    pub downloaded_bytes: u64,
    /// Jobs of flows that have succeeded.
    pub jobs: u64,
    /// Failed or denied transfers, and failed or uncertain jobs.
    pub failures: u64,
}

/// Sums of one hour.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HourSums {
    /// By the name of the protocol. Jobs count as `FLOW`.
    pub protocols: BTreeMap<String, Sums>,
    /// The jobs once more, by the ID of their flow.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub flows: BTreeMap<String, Sums>,
}

/// Latest upload of an account.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Sender {
    /// Name of the account.
    pub name: String,
    /// Time in Unix milliseconds.
    pub last_upload_at: i64,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Progress {
    /// Numbers of the last counted change and activity.
    positions: [u64; 2],
    /// Number of the rows of hours.
    hours: u32,
    /// The accounts that have uploaded last, the latest first.
    senders: Vec<Sender>,
}

/// Counts the events that the stored sums of an association lack.
pub struct TrafficCounter {
    log: EventLog,
    association: AssociationId,
    progress: Progress,
    /// Sums of the counted events, by hour since 1970.
    new: BTreeMap<u64, HourSums>,
    /// Numbers of the last change and activity when the counter was opened.
    ends: [u64; 2],
}

impl AddAssign for Sums {
    fn add_assign(&mut self, other: Self) {
        self.uploads += other.uploads;
        self.uploaded_bytes = self.uploaded_bytes.saturating_add(other.uploaded_bytes);
        self.downloads += other.downloads;
        self.downloaded_bytes = self.downloaded_bytes.saturating_add(other.downloaded_bytes);
        self.jobs += other.jobs;
        self.failures += other.failures;
    }
}

fn add_to(all: &mut BTreeMap<String, Sums>, name: &str, sums: Sums) {
    match all.get_mut(name) {
        Some(known) => *known += sums,
        None => drop(all.insert(name.to_owned(), sums)),
    }
}

impl HourSums {
    fn merge(&mut self, other: &Self) {
        for (all, more) in [
            (&mut self.protocols, &other.protocols),
            (&mut self.flows, &other.flows),
        ] {
            for (name, sums) in more {
                add_to(all, name, *sums);
            }
        }
    }
}

/// Returns what an event adds; `None` for most kinds.
fn sums_of(record: &Record<'_>) -> Option<Sums> {
    let none = Sums::default();
    if let Some(kind) = EventKind::from_number(record.kind) {
        let is_upload = matches!(kind, EventKind::FileCreated | EventKind::FileReplaced)
            && matches!(record.client.actor, "account" | "user" | "link");
        let uploaded_bytes = is_upload.then(|| StoredEvent::size_in(record))??;
        return Some(Sums {
            uploads: 1,
            uploaded_bytes,
            ..none
        });
    }
    let activity = Activity::of(record)?;
    Some(match (activity.kind, activity.file) {
        (ActivityKind::FileDownloaded, Some(file)) => Sums {
            downloads: file.has_end.into(),
            downloaded_bytes: file.bytes,
            ..none
        },
        (ActivityKind::FlowSucceeded, _) => Sums { jobs: 1, ..none },
        (
            ActivityKind::TransferFailed
            | ActivityKind::AccessDenied
            | ActivityKind::FlowFailed
            | ActivityKind::FlowUncertain,
            _,
        ) => Sums { failures: 1, ..none },
        _ => return None,
    })
}

fn hour_of(time_ms: i64) -> u64 {
    u64::try_from(time_ms / HOUR_MS).unwrap_or(0)
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(bytes).map_err(|error| Error::Damaged(format!("cannot read stored sums: {error}")))
}

fn read<T: DeserializeOwned>(view: &dyn View, key: &[u8]) -> Result<Option<T>, Error> {
    let mut found = None;
    view.get(key, &mut |value| found = Some(decode(value)))?;
    found.transpose()
}

impl Gate {
    /// Opens the sums of an association whose home node this is. The caller checks the rights.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn traffic(&self, association: AssociationId) -> Result<TrafficCounter, Error> {
        TrafficCounter::open(self.store().event_log(), association)
    }
}

impl TrafficCounter {
    /// Reads the progress.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn open(log: EventLog, association: AssociationId) -> Result<Self, Error> {
        let key = Consumer::Traffic.key(&[association.as_bytes()]);
        Ok(Self {
            progress: read(log.view().as_ref(), &key)?.unwrap_or_default(),
            ends: [log.last(association)?, log.last_activity(association)?],
            log,
            association,
            new: BTreeMap::new(),
        })
    }

    fn key_of(&self, hour: u64) -> Vec<u8> {
        Consumer::Traffic.key(&[self.association.as_bytes(), &hour.to_be_bytes()])
    }

    /// Returns the number of events that are not counted yet.
    #[must_use]
    pub fn lag(&self) -> u64 {
        self.ends
            .iter()
            .zip(self.progress.positions)
            .map(|(end, position)| end.saturating_sub(position))
            .sum()
    }

    /// Counts for about a millisecond. Returns false once all events up to the opening are counted.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn step(&mut self) -> Result<bool, Error> {
        let Progress {
            positions, senders, ..
        } = &mut self.progress;
        let mut streams = EventStream::ALL.into_iter().zip(positions).zip(self.ends);
        let Some(((stream, position), _)) = streams.find(|((_, position), end)| **position < *end) else {
            return Ok(false);
        };
        let page = self.log.read(
            self.association,
            stream,
            *position,
            EVENTS_STEP_MAX_COUNT,
            |_, record| {
                let Some(sums) = sums_of(record) else {
                    return Some(());
                };
                let (client, hour) = (
                    record.client,
                    self.new.entry(hour_of(record.time_ms)).or_default(),
                );
                if client.actor == "flow" {
                    add_to(&mut hour.protocols, "FLOW", sums);
                    add_to(&mut hour.flows, client.name, sums);
                } else {
                    add_to(&mut hour.protocols, client.protocol, sums);
                }
                if client.actor == "account" && sums.uploads > 0 {
                    note_sender(senders, client.name, record.time_ms);
                }
                Some(())
            },
        )?;
        *position += page.expired + page.events.len() as u64;
        Ok(page.expired > 0 || !page.events.is_empty())
    }

    /// Returns the accounts that have uploaded last, the latest first.
    #[must_use]
    pub fn senders(&self) -> &[Sender] {
        &self.progress.senders
    }

    /// Returns the sums of the hours that begin in a period, each with its beginning in Unix milliseconds.
    ///
    /// First counts the events that the stored sums lack. Must run on a shard.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if that count takes too long, or if the tree cannot be read.
    pub async fn hours(&mut self, period_ms: Range<i64>) -> Result<Vec<(i64, HourSums)>, Error> {
        let [first, end] =
            [period_ms.start, period_ms.end].map(|time_ms| hour_of(time_ms.saturating_add(HOUR_MS - 1)));
        let (view, mut stored) = (self.log.view(), Vec::new());
        // The task may have stored sums since the opening, and its progress must be the one of these rows.
        loop {
            let key = Consumer::Traffic.key(&[self.association.as_bytes()]);
            self.progress = read(view.as_ref(), &key)?.unwrap_or_default();
            stored.clear();
            view.scan(
                &self.key_of(first),
                &self.key_of(end.max(first)),
                &mut |key, value| {
                    stored.extend(
                        key.last_chunk()
                            .map(|hour| (u64::from_be_bytes(*hour), value.to_vec())),
                    );
                    ControlFlow::Continue(())
                },
            )?;
            if read::<Progress>(view.as_ref(), &key)?
                .unwrap_or_default()
                .positions
                == self.progress.positions
            {
                break;
            }
        }
        drop(view);
        let (party, mut slice) = (Party::Association(self.association), Slice::first());
        let stops_at = clock::monotonic() + HISTORY_PAGE_TIMEOUT;
        while clock::monotonic() < stops_at && self.step()? {
            slice.renew(party).await;
        }
        if self.step()? && self.lag() > 0 {
            return Err(Error::Unavailable {
                detail: format!(
                    "cannot show the sums yet: {} events are not counted; only the cluster version 0.4 \
                     stores them",
                    self.lag()
                ),
                retry_after: HISTORY_PAGE_TIMEOUT,
            });
        }
        let mut all = std::mem::take(&mut self.new);
        all.retain(|hour, _| (first..end).contains(hour));
        for (hour, value) in stored {
            all.entry(hour).or_default().merge(&decode(&value)?);
            slice.renew(party).await;
        }
        Ok(all
            .into_iter()
            .map(|(hour, sums)| (hour.cast_signed() * HOUR_MS, sums))
            .collect())
    }

    /// Adds what was counted to the stored sums, and removes the oldest hours beyond their limit.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read, or the log not written.
    pub async fn store(mut self) -> Result<(), Error> {
        let (view, mut rows) = (self.log.view(), Vec::new());
        for (hour, sums) in &self.new {
            let stored: Option<HourSums> = read(view.as_ref(), &self.key_of(*hour))?;
            self.progress.hours += u32::from(stored.is_none());
            let mut all = stored.unwrap_or_default();
            all.merge(sums);
            rows.push((self.key_of(*hour), serde_json::to_vec(&all).ok()));
        }
        if self.progress.hours > TRAFFIC_HOURS_MAX_COUNT {
            let (first, end) = (
                self.key_of(0),
                self.key_of(self.new.keys().next().copied().unwrap_or(0).max(1)),
            );
            let hours = &mut self.progress.hours;
            view.scan(&first, &end, &mut |key, _| {
                rows.push((key.to_vec(), None));
                *hours -= 1;
                if *hours > TRAFFIC_HOURS_MAX_COUNT {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            })?;
        }
        drop(view);
        rows.push((
            Consumer::Traffic.key(&[self.association.as_bytes()]),
            serde_json::to_vec(&self.progress).ok(),
        ));
        Ok(self.log.write(self.association, rows).await?)
    }
}

fn note_sender(senders: &mut Vec<Sender>, name: &str, time_ms: i64) {
    if let Some(latest) = senders.first_mut().filter(|latest| latest.name == name) {
        latest.last_upload_at = time_ms;
        return;
    }
    senders.retain(|sender| sender.name != name);
    senders.insert(
        0,
        Sender {
            name: name.to_owned(),
            last_upload_at: time_ms,
        },
    );
    senders.truncate(TRAFFIC_SENDERS_MAX_COUNT);
}
