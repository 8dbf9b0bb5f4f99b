//! `pull --follow`: applies the change feed to the local directory.
//!
//! The cursor is saved after the changes of its page are durable, so a restart applies some events again. The local
//! directory may also be ahead of an event, since each download gets the present version. Both are harmless: a file is
//! renamed only if it has the content that its event names, and a renamed directory is compared with the server.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use filegrid_common::atomic_file;
use filegrid_common::safe_text::{escape, escape_json};
use rustix::fs::FileType;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Batcher, Origin, Printer, Pull, Wanted, list};
use crate::transfer::error::{ErrorKind, TransferError};
use crate::transfer::excludes::CURSOR_FILE;
use crate::transfer::listing::Listing;
use crate::transfer::server::{accept, encode, read_json};
use crate::transfer::{PullOptions, Server, rest_below};

/// Time for which the server holds a request without events.
const WAIT_S: u64 = 30;

/// Content of [`CURSOR_FILE`].
#[derive(Serialize, Deserialize)]
struct Position {
    /// Login, path and options. With others, the directory is compared anew.
    source: String,
    cursor: String,
    /// False if an entry was left out, so that the next start must compare the directory.
    is_complete: bool,
}

#[derive(Deserialize)]
struct Page {
    items: Vec<Event>,
    cursor: String,
}

#[derive(Deserialize)]
struct Event {
    #[serde(rename = "type")]
    kind: String,
    data: EventData,
}

#[derive(Deserialize)]
struct EventData {
    path: Option<String>,
    from: Option<String>,
    size: Option<u64>,
    crc32: Option<String>,
}

/// Applies one page of events.
struct Changes<'a> {
    pull: &'a Pull<'a>,
    /// Downloads by their paths. They run last, so that many share a request.
    pending: BTreeMap<String, (u64, Option<u32>)>,
}

/// Copies the directory unless a cursor is saved, and then follows its changes.
pub(in crate::transfer) fn follow(
    mut server: Server,
    options: &PullOptions,
    prints_json: bool,
) -> Result<Infallible, String> {
    server.is_patient = true;
    let failed = |cause: TransferError| format!("cannot follow {}: {cause}", options.path);
    let has_failed = AtomicBool::new(false);
    let pull = Pull::new(
        &server,
        options,
        Some(Printer {
            prints_json,
            has_failed,
        }),
    )?;
    let (transfer, file) = (&options.transfer, options.directory.join(CURSOR_FILE));
    let source = json!([
        server.identity,
        options.path.as_str(),
        transfer.excludes,
        transfer.deletes
    ])
    .to_string();
    let saved = std::fs::read(&file)
        .ok()
        .and_then(|json| serde_json::from_slice::<Position>(&json).ok());
    let mut position =
        saved.filter(|saved| saved.source == source && saved.is_complete && !transfer.verifies);
    loop {
        let mut next = match position.take() {
            Some(known) => match request_page(&server, &known.cursor, WAIT_S) {
                Ok(Page { cursor, .. }) if cursor == known.cursor => {
                    position = Some(known);
                    continue;
                }
                Ok(Page { items, cursor }) => {
                    Changes::apply_all(&pull, &items).map_err(failed)?;
                    Position { cursor, ..known }
                }
                // The cursor has expired, or the server was restored from a backup.
                Err(error) if !error.ends_transfer() => continue,
                Err(error) => return Err(failed(error)),
            },
            None => {
                let cursor = request_page(&server, "now", 0).map_err(failed)?.cursor;
                let mut listing = list(&server, options)?;
                if listing.take_file().is_some() {
                    return Err(format!(
                        "cannot follow {}: it is a file; name its directory",
                        options.path
                    ));
                }
                pull.copy_tree("", listing, transfer.verifies).map_err(failed)?;
                Position {
                    source: source.clone(),
                    cursor,
                    is_complete: true,
                }
            }
        };
        next.is_complete &= !pull.print_left_out(prints_json);
        let saved = pull.save(&file, &next);
        saved.map_err(|error| format!("cannot save the cursor in {}: {error}", file.display()))?;
        position = Some(next);
    }
}

fn request_page(server: &Server, cursor: &str, wait_s: u64) -> Result<Page, TransferError> {
    // Without the empty `exclude`, the feed would hide temporary names that the list has.
    let route = format!("/events?cursor={}&wait={wait_s}&exclude=", encode(cursor));
    server.request(|to| Ok(read_json(accept(to.get(&route).call()?)?)?.into_body()))
}

impl Pull<'_> {
    /// Prints the entries that were left out since the last call, and returns true if there are any.
    fn print_left_out(&self, prints_json: bool) -> bool {
        let left_out = self.report.take_left_out();
        for entry in &left_out {
            if prints_json {
                eprintln!("{}", escape_json(&json!({ "leftOut": entry }).to_string()));
            } else {
                eprintln!(
                    "filegridctl: left out {}: {}",
                    escape(&entry.path),
                    escape(&entry.reason)
                );
            }
        }
        !left_out.is_empty()
    }

    fn save(&self, file: &Path, position: &Position) -> io::Result<()> {
        let printer = self.printer.as_ref();
        if printer.is_some_and(|printer| printer.has_failed.load(Ordering::Relaxed)) {
            return Err(io::Error::other("standard output is closed"));
        }
        self.destination.sync()?;
        atomic_file::replace(file, &serde_json::to_vec(position)?)
    }
}

impl<'a> Changes<'a> {
    fn apply_all(pull: &'a Pull<'a>, events: &[Event]) -> Result<(), TransferError> {
        let mut changes = Self {
            pull,
            pending: BTreeMap::new(),
        };
        for event in events {
            let path = event.data.path.as_deref().unwrap_or_default();
            let shown = pull.server.own_path(path).unwrap_or(path);
            pull.report.settle(shown, changes.apply(event))?;
        }
        let (mut batcher, mut pending) = (Batcher::default(), changes.pending.into_iter());
        let wanted = |(path, (size, crc32))| Wanted {
            path,
            size,
            origin: Origin::Event { crc32 },
        };
        pull.fetch_all(|| {
            Ok(pending
                .find_map(|file| batcher.add(wanted(file)))
                .or_else(|| batcher.take()))
        })
    }

    fn apply(&mut self, Event { kind, data }: &Event) -> Result<(), TransferError> {
        let pull = self.pull;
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
        match (kind.as_str(), from, path) {
            ("directory.moved" | "directory.created", ..) if data.path.as_ref().is_some_and(is_top) => {
                self.compare("")?
            }
            ("file.created" | "file.replaced" | "file.moved", from, path) => {
                let is_renamed = match from.zip(path) {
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
            ("directory.created", _, Some(path)) => drop(pull.destination.directory(path, true)?),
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
        };
        self.pull.has_content(from, &moved).unwrap_or(false) && self.rename(from, path, FileType::RegularFile)
    }

    /// Renames a local entry of a kind. Returns false if that is impossible, so that it must be downloaded.
    fn rename(&self, from: &str, path: &str, kind: FileType) -> bool {
        let destination = &self.pull.destination;
        let renamed = || match destination.find(from)? {
            Some(entry) if entry.kind()? == kind => entry.rename_to(&destination.place(path)?).map(|()| true),
            _ => Ok(false),
        };
        let is_renamed = renamed().unwrap_or(false);
        if is_renamed {
            self.pull.print("moved", Some(from), path);
        }
        is_renamed
    }

    /// Makes a local directory equal to the present one of the server.
    ///
    /// If that has gone, a later event tells where.
    fn compare(&self, path: &str) -> Result<(), TransferError> {
        let copied =
            Listing::open(self.pull.server, path, None).and_then(|mut listing| match listing.take_file() {
                Some(_) => Ok(()),
                // A replacement with the same size and time may have moved before its download.
                None => self.pull.copy_tree(path, listing, true),
            });
        copied.or_else(|error| {
            if error.kind == ErrorKind::Missing {
                Ok(())
            } else {
                Err(error)
            }
        })
    }

    /// Notes that the server has no file or directory at a path.
    fn remove(&mut self, path: &str, is_directory: bool) -> io::Result<()> {
        let pull = self.pull;
        self.pending.remove(path);
        pull.destination.discard_unfinished(path);
        if is_directory {
            self.pending
                .retain(|pending, _| rest_below(pending, path).is_none());
        }
        match pull.destination.find(path)?.filter(|_| pull.options.deletes) {
            Some(entry) if (entry.kind()? == FileType::Directory) == is_directory => pull.pass(&entry, path),
            _ => Ok(()),
        }
    }
}
