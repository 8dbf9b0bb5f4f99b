//! Finds the files whose objects may differ, by events and by comparisons.

use std::ops::ControlFlow;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_files::events::directory_path;
use filegrid_files::limits::{EVENTS_STEP_MAX_COUNT, EVENTS_STEP_TIMEOUT};
use filegrid_store::{StoreError, StoredEvent};
use filegrid_tree::{EventKind, FileRow, Row, TreePath, View, lookup, walk};
use uuid::Uuid;

use super::comparison::{Comparison, Page, join};
use super::event_effect::ChangedPaths;
use super::mirror::Mirror;
use super::missing_files::{Doubt, MissingFile};
use super::rows::{ObjectRow, path_key, path_of, read_objects};
use super::settings::MirrorMode;
use super::task::ModeState;

/// Changed directories that wait for their comparison. Beyond, the mirror reads no further events.
const DIRECTORIES_MAX_COUNT: usize = 16;
/// Length of the paths that are compared at a time. Earlier versions have stored very long ones.
const COMPARED_MAX_BYTES: usize = 256 << 10;

/// A file as a comparison reads it.
struct TreeFile {
    version: u64,
    /// True if the node has content of the file.
    is_local: bool,
    /// False if the mirror does not copy the file.
    is_mirrored: bool,
}

impl Mirror {
    /// Reads some further changes. Returns true if there are more.
    pub(super) fn read_changes(&mut self, mode: &mut ModeState) -> Result<bool, Error> {
        let has_round = self.gate.end_wait(&self.context, &self.files);
        let has_events = self.has_unread && self.read_events(mode)?;
        let has_conflicts = self.overwrite_next()?;
        // Each round lets a comparison advance, so that a stream of waiting events cannot stop it.
        let has_files =
            self.progress.has_comparison() && (self.may_compare()? || has_round) && self.compare_next()?;
        Ok(has_events || has_conflicts || has_files)
    }

    /// Returns true if a comparison need not wait for a round.
    fn may_compare(&mut self) -> Result<bool, Error> {
        let last = self.context.events.last(self.key.association)?;
        Ok(self
            .gate
            .admits((&self.context, &self.files), (last, last), false))
    }

    fn read_events(&mut self, mode: &mut ModeState) -> Result<bool, Error> {
        let (association, cursor) = (self.key.association, self.progress.cursor);
        let page = self
            .context
            .events
            .after(association, cursor, EVENTS_STEP_MAX_COUNT)?;
        // The last sequence is smaller if `DATA` was replaced by an older copy.
        if page.expired > 0 || page.last < cursor {
            self.progress.compare_again();
            self.progress.cursor = (cursor + page.expired).min(page.last);
        }
        let end = clock::monotonic() + EVENTS_STEP_TIMEOUT;
        for event in &page.events {
            if self.progress.directories.len() >= DIRECTORIES_MAX_COUNT || self.rows.is_full() {
                return Ok(true);
            }
            let changed = ChangedPaths::of(&self.files, event);
            let is_move = event.kind == EventKind::DirectoryMoved && !changed.directories.is_empty();
            if !self
                .gate
                .admits((&self.context, &self.files), (event.sequence, page.last), is_move)
            {
                return Ok(false);
            }
            let bytes = match mode {
                ModeState::OneWay(_) => 0,
                ModeState::Bucket(state) => state.backlog.take(&self.files, event),
            };
            self.note_event(event, changed, bytes)?;
            if clock::monotonic() >= end {
                break;
            }
        }
        self.has_unread = self.progress.cursor < page.last;
        Ok(self.has_unread)
    }

    /// Notes the changed paths of an event, for which a bucket mirror has to send `bytes`.
    fn note_event(&mut self, event: &StoredEvent, changed: ChangedPaths, bytes: u64) -> Result<(), Error> {
        // A recovered file has an object, which the mirror knows only after its listing.
        let may_be_sent = self.progress.phase().is_adopting();
        let doubt = if event.sequence <= self.last_event_at_start || may_be_sent {
            Doubt::Existence
        } else {
            Doubt::Nothing
        };
        for (path, from) in changed.files {
            // If the first of two moves is not copied yet, the object is still at the first path.
            let first = from.as_deref().and_then(|from| self.missing.get(from));
            let from = first.and_then(|file| file.from.clone()).or(from);
            let change = MissingFile {
                since: event.time_ms,
                from,
                doubt,
                may_be_sent,
                bytes,
                first_event: event.sequence,
                last_event: event.sequence,
                version: event.version,
                ..MissingFile::default()
            };
            self.add_missing(&path, change)?;
        }
        for comparison in changed.directories {
            self.progress.add_directory(comparison);
        }
        self.progress.cursor = event.sequence;
        Ok(())
    }

    /// Compares a part of the next directory. Returns false if there is nothing to compare.
    fn compare_next(&mut self) -> Result<bool, Error> {
        let directory = self.progress.directories.front().cloned();
        let is_full = directory.is_none();
        let Some(comparison) = directory.or_else(|| self.progress.full().cloned()) else {
            return Ok(false);
        };
        let (comparison, is_complete) = self.compare(comparison)?;
        match (is_full, is_complete) {
            (true, true) => self
                .progress
                .finish_comparison(comparison.excluded, clock::now_ms()),
            (true, false) => self.progress.advance_comparison(comparison),
            (false, true) => drop(self.progress.directories.pop_front()),
            (false, false) => {
                if let Some(first) = self.progress.directories.front_mut() {
                    *first = comparison;
                }
            }
        }
        Ok(true)
    }

    /// Compares the next files of a directory with their objects. Returns true at its end.
    fn compare(&mut self, mut comparison: Comparison) -> Result<(Comparison, bool), Error> {
        let view = self.context.client.view();
        let top = match comparison.directory {
            Some(directory) => self.present_path(view.as_ref(), directory)?,
            None => Some(comparison.path.clone()),
        };
        let Some(top) = top else {
            return Ok((comparison, true));
        };
        let after = comparison.after.as_deref().map(|below| join_paths(&top, below));
        let files = self.read_files(view.as_ref(), &top, after.as_deref())?;
        let objects = read_objects(
            view.as_ref(),
            &self.rows,
            self.key,
            &top,
            after.as_deref(),
            EVENTS_STEP_MAX_COUNT,
        )?;
        let (pairs, end) = join(&files, &objects);
        for (path, file, object) in pairs {
            let path = path_of(path);
            comparison.excluded += u64::from(file.is_some_and(|file| !file.is_mirrored));
            let version = file.filter(|file| file.is_mirrored).map(|file| file.version);
            if let Some(object) = object.filter(|object| Some(object.version) == version)
                && file.is_some_and(|file| file.is_local)
            {
                self.queue_for_eviction(&path, object.version)?;
            }
            self.compare_file(&comparison, &top, &path, version, object)?;
        }
        comparison.after = end.map(|end| below(&path_of(end), &top).to_owned());
        let is_complete = comparison.after.is_none();
        Ok((comparison, is_complete))
    }

    /// Notes a file whose object differs. `version` is that of the file that must be at the target.
    fn compare_file(
        &mut self,
        comparison: &Comparison,
        top: &str,
        path: &str,
        version: Option<u64>,
        object: Option<&ObjectRow>,
    ) -> Result<(), Error> {
        let is_lost = comparison.is_after_listing && object.is_some() && self.forget_unlisted(path)?;
        let is_kept = version.is_none() && self.settings.mode == MirrorMode::Copy;
        let is_equal = version == object.map(|object| object.version) || is_kept;
        let has_content = comparison.with_content && version.is_some() && object.is_some();
        let is_done = if is_lost {
            version.is_none()
        } else {
            is_equal && !has_content
        };
        // A step in progress may have been planned with the row of the lost object.
        if is_done
            || (self
                .missing
                .get(path)
                .is_some_and(|file| !file.is_outside && !file.is_lost)
                && !is_lost)
        {
            return Ok(());
        }
        let from = comparison.from.as_deref().filter(|_| version.is_some());
        let change = MissingFile {
            since: clock::now_ms(),
            from: from.map(|from| join_paths(from, below(path, top))),
            doubt: match (is_lost, has_content) {
                // An object with other content may be there.
                (true, _) => Doubt::Existence,
                (false, true) => Doubt::Content,
                (false, false) => Doubt::Nothing,
            },
            last_event: self.progress.cursor,
            ..MissingFile::default()
        };
        self.add_missing(path, change)
    }

    /// Forgets an object that the last listing of the target did not have. Returns false if it had it.
    fn forget_unlisted(&mut self, path: &str) -> Result<bool, Error> {
        // It may have been stored since the comparison has read its row.
        let object = self.object(path)?;
        let is_lost = object.is_some_and(|object| object.listing != self.progress.listing);
        if is_lost {
            self.remove_object(path)?;
        }
        Ok(is_lost)
    }

    /// Returns the present path of a directory; `None` if it is gone, or outside of the mirror.
    fn present_path(&self, view: &dyn View, directory: Uuid) -> Result<Option<String>, Error> {
        let path = directory_path(view, self.key.association, *directory.as_bytes())?;
        Ok(path.and_then(|path| self.files.below(&path).map(str::to_owned)))
    }

    /// Returns the path in the mirror of a version that has left `path` with its directory.
    pub(super) fn moved_path(
        &self,
        view: &dyn View,
        path: &str,
        version: u64,
    ) -> Result<Option<String>, Error> {
        for (from, directory) in &self.progress.moves {
            let rest = path.strip_prefix(from).and_then(|rest| rest.strip_prefix('/'));
            let Some(rest) = rest else { continue };
            let Some(top) = self.present_path(view, *directory)? else {
                continue;
            };
            let moved = join_paths(&top, rest);
            let row = self.mirrored_row(view, &self.files.full_path(&moved))?;
            if row.is_some_and(|row| row.version == version) {
                return Ok(Some(moved));
            }
        }
        Ok(None)
    }

    /// Reads the next files of a directory after a path.
    fn read_files(&self, view: &dyn View, top: &str, after: Option<&str>) -> Result<Page<TreeFile>, Error> {
        let full_path = |path: &str| TreePath::from_walk(&self.files.full_path(path));
        let (mut page, mut count, mut bytes) = (Page::default(), 0, 0);
        let end = clock::monotonic() + EVENTS_STEP_TIMEOUT;
        let (association, after) = (self.key.association, after.map(full_path));
        let walked = walk(
            view,
            association,
            &full_path(top),
            after.as_ref(),
            &mut |path, row| {
                let key = path_key(self.files.below(path).unwrap_or_default());
                count += 1;
                bytes += key.len();
                let is_full = count >= EVENTS_STEP_MAX_COUNT || bytes >= COMPARED_MAX_BYTES;
                let is_last = is_full || clock::monotonic() >= end;
                page.end = is_last.then(|| key.clone());
                if let Some(version) = row.version() {
                    let is_mirrored = self.files.shows_file(path, row.is_placeholder());
                    page.entries.push((
                        key,
                        TreeFile {
                            version,
                            is_local: !row.is_remote() && row.size() > 0,
                            is_mirrored,
                        },
                    ));
                }
                if is_last {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            },
        );
        walked.map_err(StoreError::from)?;
        Ok(page)
    }

    /// Returns the file of a path in the tree, if the mirror copies it.
    pub(super) fn mirrored_row(&self, view: &dyn View, full_path: &str) -> Result<Option<FileRow>, Error> {
        let path = TreePath::from_walk(full_path);
        let row = lookup(view, self.key.association, &path).map_err(StoreError::from)?;
        Ok(match row {
            Some(Row::File(row)) if self.files.shows_file(full_path, row.is_placeholder()) => Some(row),
            _ => None,
        })
    }
}

/// Appends a path to a directory. Both may be empty.
fn join_paths(directory: &str, below: &str) -> String {
    match (directory, below) {
        ("", path) | (path, "") => path.to_owned(),
        _ => format!("{directory}/{below}"),
    }
}

/// Returns the part of a path below a directory; empty for the directory itself.
fn below<'p>(path: &'p str, directory: &str) -> &'p str {
    let below = path.strip_prefix(directory).unwrap_or(path);
    below.strip_prefix('/').unwrap_or(below)
}
