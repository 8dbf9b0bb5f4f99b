//! Decides when the copy of the tree is written anew.
//!
//! A new tree gets an empty copy at once, since it has no rows and the logs are complete. If there is no room
//! for a copy, an empty file takes its place.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use filegrid_base::clock;
use filegrid_common::atomic_file::{DAMAGED, sync_parent};
use filegrid_tree::View;
use parking_lot::Mutex;

use super::checkpoint::{self, Checkpoint, CheckpointError};

/// Pause before the next copy, as a multiple of the time that the last one took.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Pause after a failed copy.
const RETRY: Duration = Duration::from_secs(600);

/// The copy of the tree, and its schedule.
pub(super) struct Copies {
    path: PathBuf,
    state: Mutex<State>,
}

struct State {
    /// Copy on the disk; `None` if there was no room for one.
    known: Option<Checkpoint>,
    /// Bytes of each log that are kept only for the copy.
    held: BTreeMap<u8, u64>,
    is_writing: bool,
    /// True if a new copy is needed at any cost, since the tree was rebuilt.
    is_wanted: bool,
    next: Instant,
}

impl Copies {
    /// Opens the copy, if there is one.
    pub(super) fn open(path: PathBuf) -> Self {
        let known = checkpoint::read_head(&path).unwrap_or_else(|error| {
            tracing::warn!(path = %path.display(), %error, "cannot read the copy of the local tree; writing a new one");
            None
        });
        let state = State {
            is_wanted: known.is_none() || path.with_extension(DAMAGED).exists(),
            known,
            held: BTreeMap::new(),
            is_writing: false,
            next: clock::monotonic(),
        };
        Self {
            path,
            state: Mutex::new(state),
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the length of the copy.
    pub(super) fn bytes(&self) -> u64 {
        self.state.lock().known.as_ref().map_or(0, |known| known.bytes)
    }

    /// Requests a new copy soon.
    pub(super) fn want(&self) {
        self.state.lock().is_wanted = true;
    }

    /// Returns true if these rows may lack changes that the logs no longer have.
    pub(super) fn is_ahead_of(&self, view: &dyn View) -> Result<bool, filegrid_tree::ViewError> {
        let positions = checkpoint::positions(view)?;
        let state = self.state.lock();
        Ok(state
            .known
            .as_ref()
            .is_some_and(|known| known.is_ahead_of(&positions)))
    }

    /// See [`super::KvStore::first_needed_generation`].
    pub(super) fn needs_from(&self, log: u8) -> u64 {
        let state = self.state.lock();
        match &state.known {
            Some(known) => known.needs_from(log),
            // The positions of the first copy are not known yet.
            None if state.is_writing => 0,
            None => u64::MAX,
        }
    }

    /// Records the bytes of a log that are kept only for the copy.
    ///
    /// Returns true if the caller must write a new copy now, because that takes less space.
    pub(super) fn is_due(&self, log: u8, held: u64) -> bool {
        let mut state = self.state.lock();
        state.held.insert(log, held);
        let held = state.held.values().sum::<u64>();
        let is_worth = state.is_wanted
            || match &state.known {
                Some(known) => held > known.bytes,
                None => true,
            };
        let is_due = is_worth && !state.is_writing && clock::monotonic() >= state.next;
        state.is_writing |= is_due;
        is_due
    }

    /// Writes the copy. `persist` syncs the tree first, so that it is never older than its copy.
    pub(super) fn write(&self, view: &dyn View, persist: impl FnOnce() -> io::Result<()>) {
        let began = clock::monotonic();
        let persisted = persist().map_err(CheckpointError::from);
        let written = persisted.and_then(|()| checkpoint::write(&self.path, view));
        let now = clock::monotonic();
        let mut state = self.state.lock();
        state.is_writing = false;
        state.next = now + RETRY;
        match written {
            Ok(copy) => {
                state.next = now + PAUSE_MIN.max(PAUSE_FACTOR * now.duration_since(began));
                tracing::debug!(bytes = copy.bytes, "copied the local tree");
                state.known = Some(copy);
                state.is_wanted = false;
                // All shards need this lock.
                drop(state);
                // The rebuilt tree has a copy now, so the damaged one is no longer needed.
                let damaged = self.path.with_extension(DAMAGED);
                if damaged.exists()
                    && let Err(error) = std::fs::remove_dir_all(&damaged)
                {
                    tracing::warn!(path = %damaged.display(), %error, "cannot remove the damaged tree");
                }
            }
            // The logs need the space more.
            Err(CheckpointError::Full) => drop(self.give_up_now(&mut state)),
            Err(error) => tracing::error!(%error, "cannot copy the local tree"),
        }
    }

    /// Records that a due copy could not be started.
    pub(super) fn not_started(&self) {
        let mut state = self.state.lock();
        (state.is_writing, state.next) = (false, clock::monotonic() + RETRY);
    }

    /// Deletes the copy, so that no segments are kept for it. Returns false if that fails.
    pub(super) fn give_up(&self) -> bool {
        self.give_up_now(&mut self.state.lock())
    }

    fn give_up_now(&self, state: &mut State) -> bool {
        if let Err(error) = empty(&self.path) {
            tracing::error!(path = %self.path.display(), %error, "cannot remove the copy of the local tree");
            return false;
        }
        if state.known.take().is_some() {
            tracing::warn!(
                "there is no room for a copy of the local tree: damage could not be repaired; free some space"
            );
        }
        true
    }
}

/// Replaces the copy by an empty file, which shows that there was one.
fn empty(path: &Path) -> io::Result<()> {
    File::create(path)?.sync_all()?;
    sync_parent(path)
}
