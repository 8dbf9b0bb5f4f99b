//! Writes the entries of an export: whole or not at all, over nothing, and through no link.

use std::fs::{self, File, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use filegrid_lifecycle::object_info::plain_etag;
use filegrid_targets::{OpenTarget, TargetError};
use filegrid_tree::{FileRow, TreePath};
use futures::TryStreamExt as _;
use object_store::ObjectStoreExt as _;
use object_store::path::Path as ObjectPath;

use super::listings::in_time;
use crate::backups::Failure;

/// Attempts at a download that breaks off.
const ATTEMPTS_COUNT: usize = 3;

/// File to export.
pub(super) struct Download {
    /// Its path in the association.
    pub path: TreePath,
    /// Its path on this machine.
    pub place: PathBuf,
    pub row: FileRow,
    /// `None` for an empty file.
    pub source: Option<SourceObject>,
}

/// Object with the content of a file.
pub(super) struct SourceObject {
    pub target: Arc<OpenTarget>,
    pub location: ObjectPath,
    /// Entity tag that it must have.
    pub etag: Option<String>,
}

/// Time at which a file was exported.
pub(super) enum Written {
    Now,
    Earlier,
}

impl Download {
    /// Writes the file, and passes the length of each received piece to `note`.
    pub(super) async fn run(&self, note: &dyn Fn(u64)) -> Result<Written, Failure> {
        if let Ok(existing) = fs::symlink_metadata(&self.place) {
            let place = self.place.clone();
            let row = self.row.clone();
            if tokio::task::spawn_blocking(move || is_exported(&place, &row, &existing)).await?? {
                return Ok(Written::Earlier);
            }
            return Err("something else has its name in the directory, and stays".into());
        }
        let mut builder = tempfile::Builder::new();
        let mut attempts = 1..ATTEMPTS_COUNT;
        // With the same name, a repeated export removes what an interrupted one has left.
        let name = format!(
            ".filegrid-{}-{:x}.part",
            self.row.version,
            crc32fast::hash(self.path.as_str().as_bytes())
        );
        let _ = fs::remove_file(self.place.with_file_name(&name));
        builder
            .prefix(&name)
            .rand_bytes(0)
            .permissions(Permissions::from_mode(0o666));
        let unfinished = loop {
            let mut file = builder.tempfile_in(self.place.parent().unwrap_or(&self.place))?;
            match self.receive(file.as_file_mut(), note).await {
                Err(error) if is_transient(&error) && attempts.next().is_some() => {}
                received => break received.map(|()| file)?,
            }
        };
        let place = self.place.clone();
        let mtime = self.row.mtime;
        let publish = move || {
            unfinished.as_file().set_modified(time_of(mtime))?;
            unfinished.as_file().sync_all()?;
            unfinished.persist_noclobber(place).map_err(|failed| failed.error)
        };
        tokio::task::spawn_blocking(publish).await??;
        Ok(Written::Now)
    }

    async fn receive(&self, file: &mut File, note: &dyn Fn(u64)) -> Result<(), Failure> {
        let Some(SourceObject {
            target,
            location,
            etag,
        }) = &self.source
        else {
            return Ok(());
        };
        let found = in_time(target.store.get(location)).await?;
        let found = found.map_err(TargetError::from)?;
        let has_etag = etag.is_none() || found.meta.e_tag.as_deref().map(plain_etag) == etag.as_deref();
        let mut chunks = found.into_stream();
        let mut crc32 = crc32fast::Hasher::new();
        let mut size = 0;
        while size <= self.row.size
            && let Some(chunk) = in_time(chunks.try_next()).await?.map_err(TargetError::from)?
        {
            crc32.update(&chunk);
            file.write_all(&chunk)?;
            size += chunk.len() as u64;
            note(chunk.len() as u64);
        }
        // The file of a bucket mirror has no checksum until the node has read it.
        let is_same = if self.row.has_crc32() {
            crc32.finalize() == self.row.crc32
        } else {
            has_etag
        };
        if size != self.row.size || !is_same {
            return Err(format!("the object {location} has other content").into());
        }
        Ok(())
    }
}

/// Returns true if an entry is the file of a row, so that a repeated export continues. Blocks.
fn is_exported(place: &Path, row: &FileRow, existing: &fs::Metadata) -> io::Result<bool> {
    if !existing.is_file() || existing.len() != row.size {
        return Ok(false);
    }
    if !row.has_crc32() {
        return Ok(existing.mtime() == row.mtime.div_euclid(1000));
    }
    let mut file = File::open(place)?;
    let mut crc32 = crc32fast::Hasher::new();
    let mut buffer = vec![0; 1 << 16];
    while let read @ 1.. = file.read(&mut buffer)? {
        crc32.update(buffer.get(..read).unwrap_or_default());
    }
    Ok(crc32.finalize() == row.crc32)
}

fn is_transient(error: &Failure) -> bool {
    error.downcast_ref().is_some_and(TargetError::is_transient)
}

/// Returns true if a directory had to be created. Refuses a link, which may lead anywhere.
pub(super) fn create_directory(place: &Path) -> io::Result<bool> {
    match fs::create_dir(place) {
        Ok(()) => Ok(true),
        Err(_) if fs::symlink_metadata(place).is_ok_and(|existing| existing.is_dir()) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Gives a directory its time, and makes its names durable.
pub(super) fn finish_directory(place: &Path, mtime: i64) -> io::Result<()> {
    let directory = File::open(place)?;
    directory.set_modified(time_of(mtime))?;
    directory.sync_all()
}

fn time_of(time_ms: i64) -> SystemTime {
    let distance = Duration::from_millis(time_ms.unsigned_abs());
    let time = match time_ms {
        0.. => SystemTime::UNIX_EPOCH.checked_add(distance),
        _ => SystemTime::UNIX_EPOCH.checked_sub(distance),
    };
    time.unwrap_or(SystemTime::UNIX_EPOCH)
}
