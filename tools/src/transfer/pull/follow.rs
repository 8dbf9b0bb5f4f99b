//! `pull --follow`: reads the change feed, and saves its cursor once the changes are durable.

use std::convert::Infallible;
use std::io::{self, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};

use filegrid_common::safe_text::{escape, escape_json};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::changes::{Changes, Event};
use super::{Printer, Pull, check_may_list, list};
use crate::transfer::error::TransferError;
use crate::transfer::excludes::CURSOR_FILE;
use crate::transfer::server::{accept, encode, read_json};
use crate::transfer::view::View;
use crate::transfer::{PullOptions, Server};

/// Time for which the server holds a request without events.
const WAIT_S: u64 = 30;

/// Content of [`CURSOR_FILE`].
#[derive(Serialize, Deserialize)]
struct Position {
    /// Login, path and options. With others, the directory is compared anew.
    source: String,
    /// With another view, the same paths lead to other files, and no event says so.
    view_id: Option<String>,
    cursor: String,
    /// False if an entry was left out, so that the next start must compare the directory.
    is_complete: bool,
}

#[derive(Deserialize)]
struct Page {
    items: Vec<Event>,
    cursor: String,
}

struct Follower<'a> {
    pull: Pull<'a>,
    options: &'a PullOptions,
    prints_json: bool,
}

/// Copies the directory unless a cursor is saved, and then follows its changes.
pub(in crate::transfer) fn follow(
    server: &Server,
    options: &PullOptions,
    prints_json: bool,
) -> Result<Infallible, String> {
    let (transfer, has_failed) = (&options.transfer, AtomicBool::new(false));
    let pull = Pull::new(
        server,
        options,
        Some(Printer {
            prints_json,
            has_failed,
        }),
    )?;
    let mut follower = Follower {
        pull,
        options,
        prints_json,
    };
    let source = json!([
        server.identity,
        options.path.as_str(),
        transfer.excludes,
        transfer.deletes
    ])
    .to_string();
    let mut run = || {
        follower.pull.set_view(View::request(server)?);
        let is_own = |saved: &Position| {
            saved.source == source && !follower.pull.view.differs_from(saved.view_id.as_deref())
        };
        let mut position = match follower.load().filter(is_own) {
            Some(saved) if saved.is_complete && !transfer.verifies => saved,
            saved => follower.compare(&source, saved.is_none())?,
        };
        loop {
            let page = follower.request_page(&position.cursor, WAIT_S);
            follower.pull.set_view(View::request(server)?);
            let view = &follower.pull.view;
            if view.differs_from(position.view_id.as_deref()) {
                position = follower.compare(&source, true)?;
                continue;
            }
            position.view_id = position.view_id.or_else(|| view.view_id.clone());
            match page {
                Ok(page) if page.cursor == position.cursor => {}
                Ok(page) => {
                    let has_changed = Changes::apply_all(&follower.pull, &page.items)?;
                    position.cursor = page.cursor;
                    follower.save(&mut position, has_changed)?;
                }
                // The cursor has expired, or the server was restored from a backup.
                Err(error) if !error.ends_transfer() => position = follower.compare(&source, false)?,
                Err(error) => return Err(String::from(error)),
            }
        }
    };
    run().map_err(|cause| format!("cannot follow {}: {cause}", options.path))
}

impl Follower<'_> {
    /// Copies the whole directory, and returns the position from which the feed continues it.
    fn compare(&self, source: &str, is_first: bool) -> Result<Position, String> {
        let (source, cursor) = (source.to_owned(), self.request_page("now", 0)?.cursor);
        let view = &self.pull.view;
        check_may_list(view, self.options)?;
        let mut listing = list(self.pull.server, view, self.options)?;
        if listing.take_file().is_some() {
            return Err("it is a file; name its directory".to_owned());
        }
        if is_first {
            self.pull.check_source(&mut listing, self.options)?;
        }
        self.pull.copy_tree("", listing, self.options.transfer.verifies)?;
        let mut position = Position {
            source,
            view_id: view.view_id.clone(),
            cursor,
            is_complete: true,
        };
        self.save(&mut position, true)?;
        Ok(position)
    }

    fn request_page(&self, cursor: &str, wait_s: u64) -> Result<Page, TransferError> {
        // Without the empty `exclude`, the feed would hide temporary names that the list has.
        let route = format!("/events?cursor={}&wait={wait_s}&exclude=", encode(cursor));
        (self.pull.server).request(|to| Ok(read_json(accept(to.get(&route).call()?)?)?.into_body()))
    }

    fn load(&self) -> Option<Position> {
        let entry = self.pull.destination.find(&format!("/{CURSOR_FILE}")).ok()??;
        let file = entry
            .open_with_size(entry.stat().ok()?.st_size.cast_unsigned())
            .ok()?;
        serde_json::from_reader(io::BufReader::new(file)).ok()
    }

    /// Prints the entries that were left out, and saves a position.
    fn save(&self, position: &mut Position, has_changed: bool) -> Result<(), String> {
        let Pull {
            destination,
            report,
            printer,
            ..
        } = &self.pull;
        for entry in report.take_left_out() {
            position.is_complete = false;
            if self.prints_json {
                eprintln!("{}", escape_json(&json!({ "leftOut": entry }).to_string()));
            } else {
                eprintln!(
                    "filegridctl: left out {}: {}",
                    escape(&entry.path),
                    escape(&entry.reason)
                );
            }
        }
        if printer
            .as_ref()
            .is_some_and(|printer| printer.has_failed.load(Ordering::Relaxed))
        {
            return Err("standard output is closed".to_owned());
        }
        // If a power cut takes the rename, the former cursor repeats some events.
        let write = || {
            if has_changed {
                destination.sync()?;
            }
            let place = destination.place(&format!("/{CURSOR_FILE}"))?;
            let mut file = place.unfinished()?.create(false)?;
            file.write_all(&serde_json::to_vec(position)?)?;
            file.sync_all()?;
            place.unfinished()?.rename_to(&place)
        };
        write().map_err(|error: io::Error| format!("cannot save the cursor in {CURSOR_FILE}: {error}"))
    }
}
