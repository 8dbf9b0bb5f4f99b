//! Measures what the parts of `DATA` occupy, for the status and the metrics.
//!
//! It asks the filesystem, because no counter knows padding, shared blobs, or the replicas that this node only stores.

use std::fs::DirEntry;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::metrics::DiskCensus;
use filegrid_common::threads;

/// Shortest time between two censuses.
const INTERVAL: Duration = Duration::from_secs(2);
/// Ratio of the pause after a census to its duration. So it takes a hundredth of the time.
const PAUSE_FACTOR: u32 = 100;
/// Longest pause for each entry. A census that a hanging disk has delayed must not delay the next.
const ENTRY_PAUSE_MAX: Duration = Duration::from_millis(5);

/// Repeats the census until it is dropped.
pub(crate) struct CensusTaker {
    data: PathBuf,
}

impl CensusTaker {
    pub(crate) fn start(data: &Path) -> io::Result<Arc<Self>> {
        let taker = Arc::new(Self {
            data: data.to_owned(),
        });
        let (mut due, mut last_used) = (clock::monotonic(), None);
        threads::spawn_periodic("census", &taker, INTERVAL, move |taker| {
            let begun = clock::monotonic();
            // The disk of an idle node may sleep.
            if begun >= due
                && let Some(used) = used_bytes(&taker.data).filter(|used| last_used != Some(*used))
            {
                let mut walk = Walk::default();
                if let Ok(census) = walk.count(&taker.data, used) {
                    census.publish();
                    last_used = Some(used);
                }
                due =
                    begun + (PAUSE_FACTOR * (clock::monotonic() - begun)).min(ENTRY_PAUSE_MAX * walk.entries);
            }
        })?;
        Ok(taker)
    }
}

fn used_bytes(path: &Path) -> Option<u64> {
    let disk = rustix::fs::statvfs(path).ok()?;
    Some(
        disk.f_blocks
            .saturating_sub(disk.f_bavail)
            .saturating_mul(disk.f_frsize),
    )
}

/// One pass over `DATA`.
#[derive(Default)]
struct Walk {
    /// Number of entries so far.
    entries: u32,
}

impl Walk {
    fn count(&mut self, data: &Path, used: u64) -> io::Result<DiskCensus> {
        let device = data.metadata()?.dev();
        let mut census = DiskCensus {
            used,
            ..DiskCensus::default()
        };
        for entry in entries(data)? {
            match entry.file_name().to_str().unwrap_or_default() {
                name if name.starts_with("shard-") => {
                    for part in entries(&entry.path())? {
                        let owner = match part.file_name().to_str() {
                            Some("blobs") => &mut census.blobs,
                            Some("log") => &mut census.segments,
                            _ => &mut census.quarantine,
                        };
                        *owner += self.occupied_bytes(&part, device)?;
                    }
                }
                "groups" | "next" => census.replicas += self.occupied_bytes(&entry, device)?,
                // A subvolume has a device of its own.
                "reserve" => census.ballast += self.occupied_bytes(&entry, entry.metadata()?.dev())?,
                "ballast" => census.ballast += self.occupied_bytes(&entry, device)?,
                _ => census.trees += self.occupied_bytes(&entry, device)?,
            }
        }
        Ok(census)
    }

    /// Returns the space of a file, or of a directory with everything below it.
    ///
    /// Follows no link, and enters no other device, such as a snapshot.
    fn occupied_bytes(&mut self, entry: &DirEntry, device: u64) -> io::Result<u64> {
        self.entries = self.entries.saturating_add(1);
        let Some(found) = if_present(entry.metadata())? else {
            return Ok(0);
        };
        let mut bytes = found.blocks() * 512;
        if found.is_dir() && found.dev() == device {
            for below in entries(&entry.path())? {
                bytes += self.occupied_bytes(&below, device)?;
            }
        }
        Ok(bytes)
    }
}

/// Returns the entries of a directory.
fn entries(directory: &Path) -> io::Result<impl Iterator<Item = DirEntry> + use<>> {
    Ok(if_present(std::fs::read_dir(directory))?
        .into_iter()
        .flatten()
        .flatten())
}

/// Returns `None` for an entry that was removed meanwhile, or that belongs to another user.
fn if_present<T>(read: io::Result<T>) -> io::Result<Option<T>> {
    match read {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => Ok(None),
        read => read.map(Some),
    }
}
