//! The request that makes files appear on the server, which must take effect at most once.
//!
//! It has a random `Idempotency-Key`. If no reply tells its outcome, the push settles that key: the server says whether
//! it has stored the files, and refuses the request if it is still on its way.

use std::collections::HashSet;
use std::io;
use std::sync::atomic::Ordering;

use serde::Deserialize;
use ureq::RequestBuilder;
use ureq::typestate::WithBody;
use uuid::Uuid;

use super::Push;
use super::journal::{Journal, JournalEntry, Removal, SentFile};
use crate::error::{ErrorKind, Failure, TransferError};
use crate::excludes::JOURNAL_DIRECTORY;
use crate::limits::KEY_LIFETIME_MS;
use crate::reply::read_json;
use crate::server::Attempt;
use crate::workers::now_ms;

const KEY_HEADER: &str = "Idempotency-Key";

impl Push<'_> {
    /// Publishes files by a `POST` that `send` completes, and removes their sources if the push moves them.
    ///
    /// After an error that does not end the transfer, a server that knows keys has stored none of the files.
    pub(super) fn publish(
        &self,
        route: &str,
        files: &[SentFile],
        send: impl Fn(&Attempt<'_>, RequestBuilder<WithBody>) -> Result<(), Failure>,
    ) -> Result<(), TransferError> {
        let (key, has_key) = (Uuid::new_v4(), self.uses_keys.load(Ordering::Relaxed));
        let (entry, mut is_repeated) = (self.begin_entry(key, files, false)?, false);
        let sent = self.server.request(|to| {
            is_repeated = to.is_repeated;
            let request = to.post(route);
            send(
                to,
                if has_key {
                    request.header(KEY_HEADER, key.to_string())
                } else {
                    request
                },
            )
        });
        let sent = match sent {
            // The outcome is unknown, so the entry stays for the next push.
            Err(error) if error.kind == ErrorKind::Fatal => return Err(error),
            Err(error) if error.kind == ErrorKind::NoKeys && entry.is_none() && has_key => {
                if self.uses_keys.swap(false, Ordering::Relaxed) {
                    self.server
                        .output
                        .warn(&format!("{error}; a file whose reply is lost may arrive twice"));
                }
                return self.publish(route, files, send);
            }
            Err(_) if has_key && self.honours_keys && is_repeated && self.settle_key(key)? => Ok(()),
            sent => sent,
        };
        if sent.is_ok() {
            files
                .iter()
                .for_each(|file| self.note_sent(&file.path, file.state.size));
        }
        if let Some((journal, mut entry)) = entry {
            entry.files.retain(|_| sent.is_ok());
            self.remove_sources(journal, entry, true)?;
        }
        sent
    }

    /// Removes a source whose checksum the server has listed.
    pub(super) fn remove_listed(&self, file: SentFile) -> Result<(), TransferError> {
        match self.begin_entry(Uuid::new_v4(), &[file], true)? {
            Some((journal, entry)) => self.remove_sources(journal, entry, true).map(drop),
            None => Ok(()),
        }
    }

    /// Finishes the requests of killed pushes.
    ///
    /// Returns the paths that must not be sent, since they may have been.
    pub(super) fn finish_earlier_pushes(&self) -> Result<HashSet<String>, TransferError> {
        let mut held = HashSet::new();
        let Some(journal) = &self.journal else {
            return Ok(held);
        };
        for mut entry in journal.entries().map_err(journal_error)? {
            let doubt = if entry.is_stored {
                None
            } else if entry.login != self.server.identity {
                Some(format!("with the login {}", entry.login))
            } else if self.settle_key(entry.key)? {
                entry
                    .files
                    .iter()
                    .for_each(|file| self.report.unchanged.add(file.state.size));
                None
            } else if now_ms().saturating_sub(entry.sent_ms) > KEY_LIFETIME_MS {
                Some("too long ago for the server to remember".to_owned())
            } else {
                // This also undoes a begun removal of a file that a restored server has lost.
                for file in entry.files.drain(..) {
                    self.report.settle(&file.path, journal.has_source(&file))?;
                }
                None
            };
            let kept = match doubt {
                None => self.remove_sources(journal, entry, false)?,
                Some(doubt) => self.keep_doubtful(journal, entry, &doubt)?,
            };
            held.extend(kept.into_iter().map(|file| file.path));
        }
        Ok(held)
    }

    /// Returns true if the server has stored the request with a key. Otherwise it never will.
    fn settle_key(&self, key: Uuid) -> Result<bool, TransferError> {
        #[derive(Deserialize)]
        struct Outcome {
            stored: bool,
        }

        let settled = self.server.request(|to| {
            let request = to.post("/api/upload/settle").header(KEY_HEADER, key.to_string());
            Ok(read_json::<Outcome>(to.accept(request.send(&[])?)?)?
                .body()
                .stored)
        });
        let unknown = |cause| format!("cannot learn if the server has stored an upload: {cause}");
        settled.map_err(|cause| TransferError::new(ErrorKind::Fatal, unknown(cause)))
    }

    /// Saves an entry if the push moves its files.
    fn begin_entry(
        &self,
        key: Uuid,
        files: &[SentFile],
        is_stored: bool,
    ) -> Result<Option<(&Journal, JournalEntry)>, TransferError> {
        let Some(journal) = &self.journal else {
            return Ok(None);
        };
        let (login, files) = (self.server.identity.clone(), files.to_vec());
        let entry = JournalEntry {
            key,
            login,
            sent_ms: now_ms(),
            is_stored,
            files,
        };
        journal.save(&entry).map_err(journal_error)?;
        Ok(Some((journal, entry)))
    }

    /// Removes the sources of a stored request, and returns those that cannot be removed.
    ///
    /// They keep the entry.
    ///
    /// A changed source is left for the next push if the scan `has_passed` it.
    fn remove_sources(
        &self,
        journal: &Journal,
        mut entry: JournalEntry,
        has_passed: bool,
    ) -> Result<Vec<SentFile>, TransferError> {
        let files = std::mem::take(&mut entry.files);
        for file in &files {
            match journal.remove_source(file) {
                Ok(Removal::Removed) => self.note_removed(&file.path, file.state.size),
                Ok(Removal::Changed) if has_passed => {
                    let reason = "it was sent, but has changed since; the next push sends the new version";
                    self.report.leave_out(&file.path, reason);
                }
                Ok(Removal::Changed | Removal::Gone) => {}
                Err(error) => {
                    self.report.leave_out(
                        &file.path,
                        &format!("it was sent, but cannot be removed: {error}"),
                    );
                    entry.files.push(file.clone());
                }
            }
        }
        entry.is_stored = true;
        journal
            .sync_sources(&files)
            .and_then(|()| journal.save(&entry))
            .map_err(journal_error)?;
        Ok(entry.files)
    }

    /// Leaves the files of a request with an unknown outcome to a person. Returns those that still wait.
    fn keep_doubtful(
        &self,
        journal: &Journal,
        mut entry: JournalEntry,
        doubt: &str,
    ) -> Result<Vec<SentFile>, TransferError> {
        entry
            .files
            .retain(|file| journal.has_source(file).unwrap_or(true));
        let reason = format!(
            "an interrupted push may have sent it, {doubt}; delete it if it has arrived, or touch it to send it again"
        );
        entry
            .files
            .iter()
            .for_each(|file| self.report.leave_out(&file.path, &reason));
        journal.save(&entry).map_err(journal_error)?;
        Ok(entry.files)
    }
}

pub(super) fn journal_error(error: io::Error) -> TransferError {
    let cause = format!("cannot use the journal {JOURNAL_DIRECTORY} in the source directory: {error}");
    TransferError::new(ErrorKind::Fatal, cause)
}
