//! Marks a damaged tree, so that the next start rebuilds it.
//!
//! Each start reads rows for half a second, to find damage before clients do. A node that finds damage later replaces
//! its process, since a start does everything that the repair needs.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::panic::Location;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use filegrid_common::atomic_file::sync_parent;
use filegrid_common::fjall_database::is_unfinished;

/// `errno` values that do not mean damage: ENOMEM, ENFILE and EMFILE.
const NO_RESOURCES: [i32; 3] = [12, 23, 24];
/// Free bytes above which a full disk cannot be the cause, where fjall gives none.
const SPACE_MIN_BYTES: u64 = 128 << 20;

/// Tree of this process, for the panic hook.
static OPENED: OnceLock<Arc<Damage>> = OnceLock::new();

/// Marks the tree as damaged if a panic at this location means that. Returns true if so.
///
/// fjall panics when it reads some kinds of damaged bytes.
#[must_use]
pub fn is_panic_of_damage(place: Option<&Location<'_>>) -> bool {
    let is_in_tree = |place: &Location<'_>| {
        let file = place.file();
        file.contains("/fjall-") || file.contains("/lsm-tree-")
    };
    let opened = OPENED.get().filter(|_| place.is_some_and(is_in_tree));
    // If the mark exists already, a rebuild has failed, and another start would fail too.
    opened.is_some_and(|damage| damage.may_note() && damage.note().is_ok())
}

/// Returns the file that marks the tree in a directory as damaged.
#[must_use]
pub fn damage_mark(tree: &Path) -> PathBuf {
    tree.with_extension("rebuild")
}

/// The mark file beside the tree. While it exists, a start rebuilds the tree.
pub(super) struct Damage {
    tree: PathBuf,
    mark: PathBuf,
    is_noted: AtomicBool,
}

impl Damage {
    /// Checks for the mark beside the tree at `tree`.
    pub(super) fn of(tree: &Path) -> io::Result<Self> {
        let mark = damage_mark(tree);
        let is_noted = AtomicBool::new(mark.try_exists()?);
        Ok(Self {
            tree: tree.to_owned(),
            mark,
            is_noted,
        })
    }

    /// Makes [`is_panic_of_damage`] mark this tree from now on.
    pub(super) fn watch_panics(self: &Arc<Self>) {
        // A process has one tree; tests may have more.
        let _ = OPENED.set(Arc::clone(self));
    }

    pub(super) fn is_noted(&self) -> bool {
        self.is_noted.load(Ordering::Acquire)
    }

    /// Returns false if the tree is marked, or unfinished: the next start creates that anew.
    fn may_note(&self) -> bool {
        !self.is_noted() && !is_unfinished(&self.tree)
    }

    /// Marks the tree if an error means that it is damaged.
    pub(super) fn look_at(&self, error: &fjall::Error) {
        if is_damage(error, &self.mark) && self.may_note() {
            tracing::error!(%error, "the local tree is damaged; the next start rebuilds it from its copy and the logs");
            if let Err(error) = self.note() {
                tracing::error!(path = %self.mark.display(), %error, "cannot mark the local tree as damaged");
            }
        }
    }

    /// Writes the mark.
    pub(super) fn note(&self) -> io::Result<()> {
        self.is_noted.store(true, Ordering::Release);
        File::create(&self.mark)?;
        sync_parent(&self.mark)
    }

    /// Removes the mark after a rebuild.
    pub(super) fn forget(&self) -> io::Result<()> {
        std::fs::remove_file(&self.mark)?;
        sync_parent(&self.mark)?;
        self.is_noted.store(false, Ordering::Release);
        Ok(())
    }
}

fn is_damage(error: &fjall::Error, path: &Path) -> bool {
    match error {
        fjall::Error::Io(error) | fjall::Error::Storage(fjall::LsmError::Io(error)) => {
            let is_elsewhere = matches!(
                error.kind(),
                ErrorKind::StorageFull
                    | ErrorKind::QuotaExceeded
                    | ErrorKind::PermissionDenied
                    | ErrorKind::ReadOnlyFilesystem
            );
            !is_elsewhere
                && error
                    .raw_os_error()
                    .is_none_or(|code| !NO_RESOURCES.contains(&code))
        }
        fjall::Error::Poisoned => {
            let disk = rustix::fs::statvfs(path.parent().unwrap_or(path));
            disk.is_ok_and(|disk| disk.f_bavail * disk.f_frsize > SPACE_MIN_BYTES)
        }
        fjall::Error::Locked | fjall::Error::KeyspaceDeleted => false,
        _ => true,
    }
}
