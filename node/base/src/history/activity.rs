//! Events that change no file.
//!
//! # Layout
//!
//! The fields of the kind in a [`Record`]: ID of the account or 0; 0 without a file, 2 if its end was sent, 1 for its
//! beginning, 3 for another part; with a file its version, size and sent bytes; after a 3 the offset of the part; then
//! the further facts as JSON, if there are any.
//!
//! A move stores its source in the second path of the record. A copy stores its destination there, and the job of a
//! flow stores its local source, or else its first result. With the cluster version 0.4, the first path of a login is
//! the root of its account. The kinds 51 to 55 are written only with the cluster version 0.4, and 56 to 58 only with
//! 0.5.

use std::ops::Range;

use super::record::{EventClient, Record, RecordFields, put_number};

/// Declares the kinds together with their list and their names.
macro_rules! kinds {
    ($($(#[$doc:meta])* $name:ident = $number:literal, $text:literal;)*) => {
        /// Type of an activity. The numbers are stored, and lie between those of changes and 64.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[repr(u8)]
        pub enum ActivityKind {
            $($(#[$doc])* $name = $number,)*
        }

        impl ActivityKind {
            /// All kinds.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// Returns the name that clients see.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }
        }
    };
}

kinds! {
    /// Bytes of a file were sent to a client.
    FileDownloaded = 32, "file.downloaded";
    /// An upload or download has failed.
    TransferFailed = 33, "transfer.failed";
    /// A client lacked the right for an operation.
    AccessDenied = 34, "access.denied";
    /// A client has logged in.
    LoginSucceeded = 35, "login.succeeded";
    /// A login was refused.
    LoginFailed = 36, "login.failed";
    /// An OpenPGP key expires soon.
    KeyExpiring = 50, "key.expiring";
    /// An object of the registry was created.
    ObjectCreated = 37, "object.created";
    /// Such an object was changed.
    ObjectChanged = 38, "object.changed";
    /// Such an object was deleted.
    ObjectDeleted = 39, "object.deleted";
    /// Activities of a period may be missing.
    HistoryGap = 40, "history.gap";
    /// Too few files have arrived, or were fetched, by a deadline.
    ExpectationMissed = 41, "expectation.missed";
    /// The rest has followed before the next deadline.
    ExpectationRecovered = 42, "expectation.recovered";
    /// The results of a flow's job are stored or delivered.
    FlowSucceeded = 43, "flow.succeeded";
    /// Such a job has failed for good.
    FlowFailed = 44, "flow.failed";
    /// A partner may have a result of such a job, or not.
    FlowUncertain = 45, "flow.uncertain";
    /// A flow has disabled itself.
    FlowStopped = 46, "flow.stopped";
    /// A flow has made no progress with a search or a file for long.
    FlowStuck = 47, "flow.stuck";
    /// A webhook, flow or other job has stopped, for example because its owner has lost a right.
    JobStopped = 51, "job.stopped";
    /// A job has been failing, or waiting for a person, for long.
    JobStuck = 52, "job.stuck";
    /// A job that was stuck or stopped works again.
    JobRecovered = 53, "job.recovered";
    /// A client has copied a file or directory.
    FileCopied = 54, "file.copied";
    /// A client has removed an entry from the bin.
    FilePurged = 55, "file.purged";
    /// A person has decided about the job of a flow.
    FlowDecided = 56, "flow.decided";
    /// Files that a flow owed were replaced before their delivery.
    FlowSuperseded = 57, "flow.superseded";
    /// A reported fault of a job has lasted for another day.
    JobReminder = 58, "job.reminder";
}

/// Bytes of a file that one transfer has sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SentFile {
    /// Version of the file.
    pub version: u64,
    /// Size of the file in bytes.
    pub size: u64,
    /// Number of sent bytes.
    pub bytes: u64,
    /// True if the last byte of the file was among them.
    pub has_end: bool,
    /// Offset of the first of them. It is not stored with `has_end`, and then 0.
    pub start: u64,
}

impl SentFile {
    /// Returns true if the bytes were all of the file.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.has_end && self.bytes >= self.size
    }

    /// Returns the place of the bytes in the file, if the client has read them without gaps.
    #[must_use]
    pub fn range(&self) -> Range<u64> {
        if self.has_end {
            return self.size.saturating_sub(self.bytes)..self.size;
        }
        self.start
            ..self
                .start
                .saturating_add(self.bytes)
                .min(self.size.saturating_sub(1))
    }
}

/// Event that changes no file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Activity<'a> {
    /// Type of the event.
    pub kind: ActivityKind,
    /// Time in Unix milliseconds.
    pub time_ms: i64,
    /// Cause of the event.
    pub client: EventClient<'a>,
    /// ID of the account that has acted, or has created the link that was used.
    pub account: Option<u64>,
    /// Path in the tree of the association; empty if the event has none.
    pub path: &'a str,
    /// Second path by which a search finds it: the destination of a copy, or the file of a job.
    pub other_path: &'a str,
    /// File of a download.
    pub file: Option<SentFile>,
    /// Further facts for clients, as a JSON object; empty without any.
    pub facts: &'a str,
}

impl<'a> Activity<'a> {
    /// Creates an activity without an account, a path and a file.
    #[must_use]
    pub fn new(kind: ActivityKind, time_ms: i64, client: EventClient<'a>, facts: &'a str) -> Self {
        Self {
            kind,
            time_ms,
            client,
            account: None,
            path: "",
            other_path: "",
            file: None,
            facts,
        }
    }

    /// Appends a [`ActivityKind::HistoryGap`] for a period that ends at `to_ms`.
    pub fn encode_gap(from_ms: i64, to_ms: i64, reason: &str, out: &mut Vec<u8>) {
        let [from, to] = [from_ms, to_ms].map(filegrid_common::calendar::rfc3339);
        let facts = serde_json::json!({"from": from, "to": to, "reason": reason}).to_string();
        Activity::new(ActivityKind::HistoryGap, to_ms, EventClient::SYSTEM, &facts).encode(out);
    }

    /// Appends the record.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let record = Record {
            kind: self.kind as u8,
            client: self.client,
            path: self.path,
            from: self.other_path,
            time_ms: self.time_ms,
            rest: &[],
        };
        record.encode(out, |out| {
            put_number(out, self.account.unwrap_or(0));
            let start = self
                .file
                .filter(|file| !file.has_end && file.start > 0)
                .map(|file| file.start);
            let part = self.file.map_or(0, |file| 1 + u8::from(file.has_end));
            out.push(if start.is_some() { 3 } else { part });
            for number in self
                .file
                .iter()
                .flat_map(|file| [file.version, file.size, file.bytes])
                .chain(start)
            {
                put_number(out, number);
            }
            out.extend_from_slice(self.facts.as_bytes());
        });
    }

    /// Returns the activity of a record; `None` if it is a change, or invalid.
    #[must_use]
    pub fn of(record: &Record<'a>) -> Option<Self> {
        let kind = *ActivityKind::ALL
            .iter()
            .find(|kind| **kind as u8 == record.kind)?;
        let mut fields = RecordFields(record.rest);
        let account = Some(fields.number()?).filter(|id| *id != 0);
        let file = match fields.array()? {
            [0] => None,
            [part] => Some(SentFile {
                version: fields.number()?,
                size: fields.number()?,
                bytes: fields.number()?,
                has_end: part == 2,
                start: if part == 3 { fields.number()? } else { 0 },
            }),
        };
        Some(Self {
            kind,
            time_ms: record.time_ms,
            client: record.client,
            account,
            path: record.path,
            other_path: record.from,
            file,
            facts: std::str::from_utf8(fields.0).ok()?,
        })
    }
}
