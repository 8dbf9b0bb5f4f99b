//! Entries of the server below a path, which are requested in pages.

use std::collections::VecDeque;
use std::time::Duration;

use serde::Deserialize;
use serde_json::json;

use crate::error::{ErrorKind, TransferError};
use crate::limits::{LIST_LAG_MAX, LIST_PAGE_COUNT};
use crate::reply::header;
use crate::rest_below;
use crate::server::Server;
use crate::view::View;
use crate::workers::{now, pause};

/// Pause between two requests for a list that lags behind.
const LAG_PAUSE: Duration = Duration::from_millis(200);

/// File or directory on the server.
#[derive(Deserialize)]
pub(crate) struct ListedEntry {
    /// Path in the transfer.
    pub(crate) path: String,
    pub(crate) is_dir: bool,
    pub(crate) size: u64,
    /// Modification time in Unix milliseconds.
    #[serde(rename = "mtime")]
    pub(crate) modified_ms: i64,
    /// SHA-256 in hexadecimal; empty until the server has computed it.
    pub(crate) checksum: String,
}

impl ListedEntry {
    /// Returns true if a local file has the same size and time.
    ///
    /// Many clients and filesystems keep only whole seconds, so a time without a fraction matches its whole second.
    pub(crate) fn looks_like(&self, size: u64, modified_ms: i64) -> bool {
        let times = [self.modified_ms, modified_ms];
        let unit_ms = if times.iter().any(|time| time % 1000 == 0) {
            1000
        } else {
            1
        };
        self.size == size && self.modified_ms.div_euclid(unit_ms) == modified_ms.div_euclid(unit_ms)
    }
}

/// Entries in the order of `/api/list/tree`: directories before their contents, siblings by bytes.
pub(crate) struct Listing<'a> {
    server: &'a Server,
    /// Path that is listed. It has an entry only if it is a file.
    top: String,
    /// Change that the list must contain.
    after: Option<String>,
    page: VecDeque<ListedEntry>,
    /// Last path of the pages so far, on the server.
    cursor: Option<String>,
    is_complete: bool,
    /// View that each page must have.
    view_id: Option<String>,
}

impl<'a> Listing<'a> {
    /// Returns a list without entries.
    pub(crate) fn empty(server: &'a Server) -> Self {
        Self {
            server,
            top: String::new(),
            after: None,
            page: VecDeque::new(),
            cursor: None,
            is_complete: true,
            view_id: None,
        }
    }

    /// Begins a list that contains the change `after`, or else all changes from before this call.
    ///
    /// Each page fails if the login no longer has `view`, because files would seem to be gone.
    pub(crate) fn open(
        server: &'a Server,
        view: &View,
        top: &str,
        after: Option<String>,
    ) -> Result<Self, TransferError> {
        let (begun, top) = (now(), top.to_owned());
        let mut listing = Self {
            top,
            after,
            view_id: view.view_id.clone(),
            ..Self::empty(server)
        };
        loop {
            let waited = now() - begun;
            let lag = match listing.request_page() {
                // Before version 0.4.1, a node that is not the home reports a new directory as missing.
                Err(error) if error.kind == ErrorKind::Missing && listing.after.is_none() => {
                    server.check_exists(&listing.top)?;
                    waited + LAG_PAUSE
                }
                lag => lag?,
            };
            if listing.after.is_some() || lag <= waited {
                break;
            }
            if waited > LIST_LAG_MAX && !server.is_patient {
                let cause = format!(
                    "the list of the server is {} s old; check its cluster",
                    lag.as_secs()
                );
                return Err(TransferError::new(ErrorKind::Fatal, cause));
            }
            listing.cursor = None;
            pause(LAG_PAUSE);
        }
        let top = &listing.top;
        listing
            .page
            .pop_front_if(|entry| entry.is_dir && entry.path == *top);
        Ok(listing)
    }

    fn check_view(&self) -> Result<(), TransferError> {
        if self.view_id.is_some() && View::request(self.server)?.differs_from(self.view_id.as_deref()) {
            let cause = "the root, folders or rights of the login have changed";
            return Err(TransferError::new(ErrorKind::Conflict, cause));
        }
        Ok(())
    }

    /// Returns true if the listed path is a file.
    pub(crate) fn is_of_file(&self) -> bool {
        self.page.front().is_some_and(|entry| entry.path == self.top)
    }

    /// Returns the entry of the listed path, if that is a file.
    pub(crate) fn take_file(&mut self) -> Option<ListedEntry> {
        self.page.pop_front_if(|entry| entry.path == self.top)
    }

    pub(crate) fn next(&mut self) -> Result<Option<ListedEntry>, TransferError> {
        self.next_if(|_| true)
    }

    /// Returns the next entry if it meets a condition, and keeps it otherwise.
    pub(crate) fn next_if(
        &mut self,
        is_wanted: impl FnOnce(&ListedEntry) -> bool,
    ) -> Result<Option<ListedEntry>, TransferError> {
        if self.page.is_empty() && !self.is_complete {
            self.request_page()?;
        }
        Ok(self.page.pop_front_if(|entry| is_wanted(entry)))
    }

    /// Replaces the page by the one behind the cursor, and returns the age of the changes that it may lack.
    fn request_page(&mut self) -> Result<Duration, TransferError> {
        let body = json!({
            "Params": self.server.full_path(&self.top), "Limit": LIST_PAGE_COUNT, "Cursor": self.cursor,
            "After": self.after,
        });
        let response =
            (self.server).request(|to| to.post_json::<Vec<ListedEntry>>("/api/list/tree", &body))?;
        self.check_view()?;
        let lag_ms = header(&response, "Filegrid-Lag-Ms").and_then(|lag| lag.parse().ok());
        self.page = response.into_body().into();
        self.is_complete = self.page.len() < LIST_PAGE_COUNT;
        self.cursor = self.page.back().map(|entry| entry.path.clone());
        for entry in &mut self.page {
            let path =
                (self.server.own_path(&entry.path)).filter(|path| rest_below(path, &self.top).is_some());
            entry.path = path
                .ok_or_else(|| TransferError::new(ErrorKind::Fatal, "the server lists another directory"))?
                .to_owned();
        }
        Ok(Duration::from_millis(lag_ms.unwrap_or(0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_compare_in_seconds_where_one_side_has_no_more() {
        for (listed_ms, local_ms, is_equal) in [
            (5_250, 5_250, true),
            (5_250, 5_251, false),
            (5_000, 5_999, true),
            (5_999, 5_000, true),
            (5_000, 4_999, false),
            (-1_000, -1, true),
            (0, -1, false),
        ] {
            let entry = ListedEntry {
                path: "/a".to_owned(),
                is_dir: false,
                size: 1,
                modified_ms: listed_ms,
                checksum: String::new(),
            };
            assert_eq!(entry.looks_like(1, local_ms), is_equal, "{listed_ms} {local_ms}");
            assert!(!entry.looks_like(2, local_ms));
        }
    }
}
