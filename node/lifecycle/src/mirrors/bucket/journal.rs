//! Records each change of a key before its request leaves, so that a start knows what may arrive.
//!
//! # Crash
//!
//! An answer takes the record back, in the same write as its result. A record that remains is that of a request
//! without an answer, or whose answer a crash has lost.

use std::cell::Cell;

use filegrid_base::error::Error;
use filegrid_base::trusted_clock;
use filegrid_jobs::rows::{decode, encode, read};
use filegrid_tree::View;
use serde::{Deserialize, Serialize};

use super::UNANSWERED_MS;
use crate::mirrors::bucket_rules::BucketRule;
use crate::mirrors::mirror::Mirror;
use crate::mirrors::rows::{REQUESTS, UNANSWERED, read_missing, row_key};

/// Requests for a key that have no answer, or that a conflict may repeat.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct OpenRequests {
    /// Version of the last write.
    written: Option<u64>,
    /// True if the history tells that this version may have arrived twice.
    is_reported: bool,
    /// Number of deletes.
    deletes: u32,
    /// Last version that was sent again because of these deletes, and how often.
    repeated: (u64, u32),
    /// Version that the bucket had received before its conflict began.
    ///
    /// If a program takes the object, a file with this version must follow, and not arrive again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delivered: Option<u64>,
}

/// Reason for a request that changes a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    Delete,
    /// It writes this version.
    Write(u64),
    /// It writes this version again, whose object an unanswered request may have removed or replaced.
    Repeat(u64),
}

impl OpenRequests {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns true if an unanswered delete can explain that the object of a version is gone.
    ///
    /// Each delete removes at most one object. Otherwise a program has taken it.
    pub(super) fn may_have_deleted(&self, version: u64) -> bool {
        self.repeats_of(version) < self.deletes || !BucketRule::TakenStaysTaken.applies()
    }

    fn repeats_of(&self, version: u64) -> u32 {
        if self.repeated.0 == version {
            self.repeated.1
        } else {
            0
        }
    }

    /// Returns true if a request must be reported, since a program may have taken its version before.
    pub(super) fn must_report(&self, request: Request) -> bool {
        match request {
            Request::Delete => false,
            Request::Write(version) => self.written == Some(version) && !self.is_reported,
            Request::Repeat(version) => self.written != Some(version) || !self.is_reported,
        }
    }

    /// Returns the record while a request is on its way.
    pub(super) fn with(self, request: Request, is_reported: bool) -> Self {
        match request {
            Request::Delete => Self {
                deletes: self.deletes.saturating_add(1),
                ..self
            },
            Request::Write(version) | Request::Repeat(version) => Self {
                written: Some(version),
                is_reported: is_reported || (self.is_reported && self.written == Some(version)),
                ..self
            },
        }
    }

    /// Returns the record after a version has replaced its missing object.
    pub(super) fn after_repeat(self, version: u64) -> Self {
        Self {
            repeated: (version, self.repeats_of(version).saturating_add(1)),
            ..self
        }
    }
}

/// Returns the record in a row after the write of a version has got no answer.
pub(in crate::mirrors) fn with_unanswered_write(
    view: &dyn View,
    key: &[u8],
    version: u64,
) -> Result<Vec<u8>, Error> {
    let open: OpenRequests = read(view, key)?.unwrap_or_default();
    encode(&open.with(Request::Write(version), false))
}

/// Record of one step.
#[derive(Debug)]
pub(super) struct StepJournal {
    pub before: OpenRequests,
    /// The record while the request of the step has no answer.
    pub unanswered: Cell<OpenRequests>,
    /// The record after that answer.
    pub answered: Cell<OpenRequests>,
    /// Set once the request is recorded, so that it may leave.
    pub is_stored: Cell<bool>,
}

impl StepJournal {
    pub(super) fn new(before: OpenRequests) -> Self {
        Self {
            before,
            unanswered: Cell::new(before),
            answered: Cell::new(before),
            is_stored: Cell::new(false),
        }
    }
}

impl Mirror {
    pub(super) fn open_requests(&self, path: &str) -> Result<OpenRequests, Error> {
        let row = self.rows.get(&row_key(self.key, REQUESTS, path))?;
        Ok(row.map(|row| decode(&row)).transpose()?.unwrap_or_default())
    }

    /// Stores the record that a step leaves.
    pub(super) fn close_journal(
        &mut self,
        path: &str,
        journal: &StepJournal,
        is_unanswered: bool,
    ) -> Result<(), Error> {
        if !journal.is_stored.get() {
            return Ok(());
        }
        let key = row_key(self.key, REQUESTS, path);
        let open = if is_unanswered {
            journal.unanswered.get()
        } else {
            journal.answered.get()
        };
        if open.is_empty() {
            return self.rows.remove(key);
        }
        self.rows.put(key, encode(&open)?);
        Ok(())
    }

    /// Notes that the bucket has had the file of a conflict, so that `overwrite` reports it as repeated.
    pub(super) fn note_delivered(&mut self, path: &str, version: u64) -> Result<(), Error> {
        let open = OpenRequests {
            delivered: Some(version),
            ..self.open_requests(path)?.with(Request::Write(version), false)
        };
        self.rows.put(row_key(self.key, REQUESTS, path), encode(&open)?);
        Ok(())
    }

    /// Removes the record of a path, unless a request may still arrive, or a conflict may lead to one.
    pub(in crate::mirrors) fn forget_requests(&mut self, path: &str) -> Result<(), Error> {
        if self.rows.get(&row_key(self.key, UNANSWERED, path))?.is_none() && self.conflict(path)?.is_none() {
            self.rows.remove(row_key(self.key, REQUESTS, path))?;
        }
        Ok(())
    }

    /// Notes the requests that the last run has left unanswered.
    ///
    /// Other modes and earlier versions record none, so each of their missing files may have one.
    pub(in crate::mirrors) fn note_interrupted(&mut self) -> Result<(), Error> {
        if !self.is_bucket() {
            return Ok(());
        }
        let has_records = std::mem::replace(&mut self.progress.bucket.records_requests, true);
        for (path, file) in read_missing(self.context.client.view().as_ref(), self.key, None, usize::MAX)? {
            let mut open = self.open_requests(&path)?;
            if !has_records && !file.is_outside {
                open = open.with(
                    self.present_version(&path)?
                        .map_or(Request::Delete, Request::Write),
                    false,
                );
                self.rows.put(row_key(self.key, REQUESTS, &path), encode(&open)?);
            }
            if !open.is_empty() {
                self.note_unanswered(&path)?;
            }
        }
        Ok(())
    }

    pub(super) fn note_unanswered(&mut self, path: &str) -> Result<(), Error> {
        let until_ms = trusted_clock::stamp_ms() + UNANSWERED_MS;
        self.rows
            .put(row_key(self.key, UNANSWERED, path), encode(&until_ms)?);
        // The next step may be that of another mode.
        self.missing.note_sent(path, false);
        Ok(())
    }

    /// Returns true if a request for the key of a path may still arrive.
    pub(super) fn is_unanswered(&self, path: &str) -> Result<bool, Error> {
        let row = self.rows.get(&row_key(self.key, UNANSWERED, path))?;
        let until_ms = row.map(|row| decode::<i64>(&row)).transpose()?;
        Ok(until_ms.is_some_and(|until_ms| trusted_clock::now().earliest_ms() < until_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_delete_explains_a_missing_object_and_only_once() {
        let written = OpenRequests::default().with(Request::Write(7), false);
        assert!(!written.may_have_deleted(7));
        let deleted = written.with(Request::Delete, false);
        assert!(deleted.may_have_deleted(8));
        let replaced = deleted.after_repeat(8);
        assert!(!replaced.may_have_deleted(8) && replaced.may_have_deleted(9));
    }

    #[test]
    fn a_repeated_version_is_reported_once() {
        let first = OpenRequests::default();
        assert!(!first.must_report(Request::Write(7)));
        let second = first.with(Request::Write(7), false);
        assert!(second.must_report(Request::Write(7)) && !second.must_report(Request::Write(8)));
        let third = second
            .with(Request::Write(7), true)
            .with(Request::Write(7), false);
        assert!(!third.must_report(Request::Write(7)));
        assert!(
            third
                .with(Request::Write(8), false)
                .must_report(Request::Write(8))
        );
    }
}
