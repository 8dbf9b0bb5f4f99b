//! Applies the events of the change feed to the local directory.
//!
//! A restart applies some events again. The local directory may also be ahead of an event, since each download gets the
//! present version. Both are harmless: a file is renamed only if it has the content that its event names, and a renamed
//! directory is compared with the server.

use std::collections::BTreeMap;

use rustix::fs::FileType;
use serde::Deserialize;
use serde_json::json;

use super::{Origin, Pull, Wanted};
use crate::error::{ErrorKind, TransferError};
use crate::listing::Listing;
use crate::rest_below;

#[derive(Deserialize)]
pub(super) struct Event {
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    sequence: String,
    data: EventData,
}

#[derive(Deserialize)]
struct EventData {
    path: Option<String>,
    from: Option<String>,
    size: Option<u64>,
    crc32: Option<String>,
    batch: Option<Batch>,
}

/// Request that has caused some events.
#[derive(PartialEq, Deserialize)]
struct Batch {
    id: String,
}

impl Event {
    /// Returns true if the events that follow show that an upload has created this directory.
    ///
    /// The files of a copy have the sequence of their directory instead.
    fn is_parent_of_upload(&self, later: &[Self]) -> bool {
        let is_below = |path: &str| {
            self.data
                .path
                .as_ref()
                .is_some_and(|own| rest_below(path, own).is_some())
        };
        let mut batch = later
            .iter()
            .take_while(|event| event.data.batch == self.data.batch);
        batch.any(|event| event.sequence != self.sequence && event.data.path.as_deref().is_some_and(is_below))
    }
}

/// Applies one page of events.
pub(super) struct Changes<'a> {
    pull: &'a Pull<'a>,
    /// Size and CRC32 of the downloads by their paths. They run last, so that many share a request.
    pending: BTreeMap<String, (u64, Option<u32>)>,
    /// True once an event has concerned the directory of the transfer.
    is_concerned: bool,
}

impl<'a> Changes<'a> {
    /// Returns true if the local directory may have changed.
    pub(super) fn apply_all(pull: &'a Pull<'a>, mut events: &[Event]) -> Result<bool, TransferError> {
        let mut changes = Self {
            pull,
            pending: BTreeMap::new(),
            is_concerned: false,
        };
        while let Some(event) = events.split_off_first() {
            let path = event.data.path.as_deref().unwrap_or_default();
            let shown = pull.server.own_path(path).unwrap_or(path);
            pull.report.settle(shown, changes.apply(event, events))?;
        }
        changes.finish()?;
        Ok(changes.is_concerned)
    }

    /// Runs the downloads, markers and deletions of the events so far.
    fn finish(&mut self) -> Result<(), TransferError> {
        let (pull, mut pending) = (self.pull, std::mem::take(&mut self.pending).into_iter());
        let next_file = || {
            for (path, (size, crc32)) in pending.by_ref() {
                pull.report.forget_missing(&path);
                // Another download may create the entry at any time, so the claim must follow this check.
                let is_new = !matches!(pull.destination.find(&path), Ok(Some(_)));
                if pull.report.settle(&path, pull.claim_path(&path))?.is_some() {
                    return Ok(Some(Wanted {
                        path,
                        size,
                        origin: Origin::Event { crc32 },
                        is_new,
                    }));
                }
            }
            Ok(None)
        };
        pull.finish(pull.fetch_files(next_file), false)
    }

    fn apply(&mut self, event: &Event, later: &[Event]) -> Result<(), TransferError> {
        let (pull, data) = (self.pull, &event.data);
        let [from, path] = [&data.from, &data.path].map(|path| {
            let path = pull.server.own_path(path.as_deref()?)?;
            (!path.is_empty() && !pull.excludes.covers(path)).then_some(path)
        });
        let crc32 = data
            .crc32
            .as_ref()
            .and_then(|crc32| u32::from_str_radix(crc32, 16).ok());
        let content = (data.size.unwrap_or(0), crc32);
        // The directory of the transfer may have arrived with one above it.
        let is_top = |path: &String| rest_below(&pull.server.full_path(""), path).is_some();
        let is_top = data.path.as_ref().is_some_and(is_top);
        self.is_concerned |= is_top || from.or(path).is_some();
        // A waiting deletion means the entry that was at its path before this event.
        if is_top
            || [from, path]
                .into_iter()
                .flatten()
                .any(|path| pull.deletions.lock().touch(path))
        {
            self.finish()?;
        }
        if let Some(path) =
            path.filter(|_| event.kind.ends_with(".moved") || event.kind == "directory.created")
        {
            pull.claim_path(path)?;
        }
        match (event.kind.as_str(), from, path) {
            ("directory.moved" | "directory.created", ..) if is_top => self.compare("")?,
            ("file.created" | "file.replaced" | "file.moved", from, path) => {
                // A marker must not overtake the downloads of its files.
                let is_renamed = match from.zip(path).filter(|(_, path)| !pull.options.is_marker(path)) {
                    Some((from, path)) => self.rename_file(from, path, content),
                    None => false,
                };
                self.pending.extend(path.map(|path| (path.to_owned(), content)));
                if let Some(path) = path.filter(|_| is_renamed) {
                    self.pending.remove(path);
                }
                from.map_or(Ok(()), |from| self.remove(from, false))?;
            }
            ("directory.moved", from, path) => {
                if let Some((from, path)) = from.zip(path) {
                    self.rename(from, path, FileType::Directory);
                }
                path.map_or(Ok(()), |path| self.compare(path))?;
                from.map_or(Ok(()), |from| self.remove(from, true))?;
            }
            ("directory.created", _, Some(path)) => {
                pull.destination.directory(path, true)?;
                if !event.is_parent_of_upload(later) {
                    self.create_directories_in(path)?;
                }
            }
            ("file.deleted", _, Some(path)) => self.remove(path, false)?,
            ("directory.deleted", _, Some(path)) => self.remove(path, true)?,
            _ => {}
        }
        Ok(())
    }

    /// Renames a local file if it has the content that was moved. Returns true if it has.
    fn rename_file(&self, from: &str, path: &str, (size, crc32): (u64, Option<u32>)) -> bool {
        let moved = Wanted {
            path: path.to_owned(),
            size,
            origin: Origin::Event { crc32 },
            is_new: false,
        };
        self.pull.has_content(from, &moved).unwrap_or(false) && self.rename(from, path, FileType::RegularFile)
    }

    /// Renames a local entry of a kind. Returns false if that is impossible, so that it must be downloaded.
    fn rename(&self, from: &str, path: &str, kind: FileType) -> bool {
        let destination = &self.pull.destination;
        let renamed = || match self.pull.find_exactly(from)? {
            Some(entry) if entry.kind()? == kind => entry.rename_to(&destination.place(path)?).map(|()| true),
            _ => Ok(false),
        };
        let is_renamed = renamed().unwrap_or(false);
        if is_renamed {
            self.pull.server.output.change("moved", Some(from), path);
        }
        is_renamed
    }

    /// Makes a local directory equal to the present one of the server.
    ///
    /// If that has gone, a later event tells where.
    fn compare(&self, path: &str) -> Result<(), TransferError> {
        let copied =
            Listing::open(self.pull.server, &self.pull.view, path, None).and_then(
                |mut listing| match listing.take_file() {
                    Some(_) => Ok(()),
                    // A replacement with the same size and time may have moved before its download.
                    None => self.pull.copy_tree(path, listing, true).map(drop),
                },
            );
        copied.or_else(|error| {
            if error.kind == ErrorKind::Missing {
                Ok(())
            } else {
                Err(error)
            }
        })
    }

    /// Creates the directories below a copied or restored one, which have no events.
    fn create_directories_in(&self, path: &str) -> Result<(), TransferError> {
        #[derive(Deserialize)]
        struct Directory {
            path: String,
        }

        let (pull, server) = (self.pull, self.pull.server);
        let body = json!({ "Params": server.full_path(path) });
        let directories = match server.request(|to| to.post_json::<Vec<Directory>>("/api/list/dirs", &body)) {
            Err(error) if matches!(error.kind, ErrorKind::Missing | ErrorKind::Conflict) => return Ok(()),
            listed => listed?.into_body(),
        };
        let paths = directories
            .iter()
            .filter_map(|directory| server.own_path(&directory.path));
        for path in paths.filter(|path| !pull.excludes.covers(path)) {
            pull.report.settle(path, pull.destination.directory(path, true))?;
        }
        Ok(())
    }

    /// Notes that the server has no file or directory at a path.
    fn remove(&mut self, path: &str, is_directory: bool) -> Result<(), TransferError> {
        let pull = self.pull;
        // The folders of an account stay, and those that show other directories keep their files.
        if is_directory && pull.view.is_fixed(path) {
            return self.compare(path);
        }
        self.pending.remove(path);
        pull.report.forget_missing(path);
        pull.destination.discard_unfinished(path);
        if is_directory {
            self.pending
                .retain(|pending, _| rest_below(pending, path).is_none());
        }
        if pull.options.deletes
            && let Some(entry) = pull.find_exactly(path)?
            && (entry.kind()? == FileType::Directory) == is_directory
        {
            pull.pass(&entry.name, path.to_owned());
        }
        Ok(())
    }
}
