//! `pull --follow`: reads the change feed, and saves its cursor once the changes are durable.

use std::convert::Infallible;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::changes::{Changes, Event};
use super::{Pull, check_may_list, list};
use crate::error::TransferError;
use crate::excludes::CURSOR_FILE;
use crate::server::{Server, encode};
use crate::view::View;
use crate::{TransferOptions, TransferSession};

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

/// Copies the directory unless a cursor is saved, and then follows its changes.
///
/// # Errors
///
/// Message with a cause that waiting does not mend.
pub fn follow(
    session: TransferSession,
    directory: &Path,
    options: &TransferOptions,
) -> Result<Infallible, String> {
    let server = &Server::connect(options, session, true)?;
    let (mut pull, path) = (Pull::new(server, directory, options)?, server.full_path(""));
    pull.report.is_of_follower = true;
    let source = json!([server.identity, path, options.excludes, options.deletes]).to_string();
    let mut run = || {
        pull.set_view(View::request(server)?);
        let is_own =
            |saved: &Position| saved.source == source && !pull.view.differs_from(saved.view_id.as_deref());
        let mut position = match pull.load_position().filter(is_own) {
            Some(saved) if saved.is_complete && !options.verifies => saved,
            // While the cursor works, the server is the same, and its users have emptied the directory.
            Some(saved) => pull.compare(&source, pull.request_page(&saved.cursor, 0).is_ok())?,
            None => pull.compare(&source, false)?,
        };
        loop {
            let page = pull.request_page(&position.cursor, WAIT_S);
            pull.set_view(View::request(server)?);
            let view = &pull.view;
            if view.differs_from(position.view_id.as_deref()) {
                position = pull.compare(&source, false)?;
                continue;
            }
            position.view_id = position.view_id.or_else(|| view.view_id.clone());
            match page {
                Ok(page) if page.cursor == position.cursor => {}
                Ok(page) => {
                    let has_changed = Changes::apply_all(&pull, &page.items)?;
                    position.cursor = page.cursor;
                    pull.save_position(&mut position, has_changed)?;
                }
                // The cursor has expired, or the server was restored from a backup.
                Err(error) if !error.ends_transfer() => position = pull.compare(&source, false)?,
                Err(error) => return Err(String::from(error)),
            }
        }
    };
    run().map_err(|cause| format!("cannot follow {path}: {cause}"))
}

impl Pull<'_> {
    /// Copies the whole directory, and returns the position from which the feed continues it.
    fn compare(&self, source: &str, may_be_empty: bool) -> Result<Position, String> {
        let (source, cursor) = (source.to_owned(), self.request_page("now", 0)?.cursor);
        let view = &self.view;
        check_may_list(self.server, view)?;
        let mut listing = list(self.server, view)?;
        if listing.take_file().is_some() {
            return Err("it is a file; name its directory".to_owned());
        }
        self.copy_all(listing, may_be_empty)?;
        let mut position = Position {
            source,
            view_id: view.view_id.clone(),
            cursor,
            is_complete: true,
        };
        self.save_position(&mut position, true)?;
        Ok(position)
    }

    fn request_page(&self, cursor: &str, wait_s: u64) -> Result<Page, TransferError> {
        // Without the empty `exclude`, the feed would hide temporary names that the list has.
        let route = format!("/events?cursor={}&wait={wait_s}&exclude=", encode(cursor));
        self.server.request(|to| to.get_json(&route))
    }

    fn load_position(&self) -> Option<Position> {
        let entry = self.destination.find(&format!("/{CURSOR_FILE}")).ok()??;
        entry.read_json().ok()
    }

    /// Prints the entries that were left out, and saves a position.
    fn save_position(&self, position: &mut Position, has_changed: bool) -> Result<(), String> {
        let (destination, output) = (&self.destination, &self.server.output);
        for entry in self.report.take_left_out() {
            position.is_complete = false;
            output.left_out(&entry.path, &entry.reason);
        }
        if output.has_failed() {
            return Err("standard output is closed".to_owned());
        }
        // If a power cut takes the rename, the former cursor repeats some events.
        let write = || {
            if has_changed {
                destination.sync()?;
            }
            destination
                .place(&format!("/{CURSOR_FILE}"))?
                .write_json(0o666, position)
        };
        write().map_err(|error: io::Error| format!("cannot save the cursor in {CURSOR_FILE}: {error}"))
    }
}
