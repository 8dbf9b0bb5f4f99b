//! Writes the files of a saved state as ordinary files: chooses them, and finds their objects.

use std::cell::Cell;
use std::fmt::Display;
use std::path::{Path, PathBuf};

use filegrid_common::registry::{Association, Registry};
use filegrid_store::kv::{FjallStore, KvBatch, KvStore as _};
use filegrid_store::saved_rows::take_rows;
use filegrid_tree::{DirRow, FileRow, Row, TreePath, View, keys, lookup};
use futures::{StreamExt as _, stream};

use super::export_files::{Download, SourceObject, Written, create_directory, finish_directory};
use super::listings::Listings;
use super::locator::{Location, Locator};
use super::rounds::RoundReader;
use super::{Progress, RestoreOptions, open_secrets, past};
use crate::backups::Failure;
use crate::backups::round::Stream;

/// Downloads in flight.
const DOWNLOADS_MAX_COUNT: usize = 16;
/// Files that are located before their downloads begin.
const QUEUED_MAX_COUNT: usize = 1000;

/// Files to export, and their destination.
pub struct ExportOptions<'a> {
    /// Directory that receives the files under their whole paths.
    ///
    /// Each of several associations gets a directory in it, named by its key.
    pub directory: &'a Path,
    /// Key, handle or name of the only association to export.
    pub association: Option<&'a str>,
    /// File or directory to export.
    pub path: &'a TreePath,
    /// Receives each sentence of the report, as soon as it is known.
    pub report: &'a dyn Fn(String),
}

/// Result of an export.
#[derive(Debug, Default)]
pub struct ExportedFiles {
    /// Number of written files.
    pub files: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Number of files that an earlier export has written.
    pub unchanged: u64,
    /// Number of files, directories and rounds that the report names as missing.
    pub failures: u64,
}

struct Exporter<'a> {
    options: &'a ExportOptions<'a>,
    progress: Progress<'a>,
    exported: ExportedFiles,
    queue: Vec<Download>,
    /// Directories that were created, with their times. Each follows its parent.
    created: Vec<(PathBuf, i64)>,
}

/// Writes files of the newest state, or of an earlier one, into a directory. Blocks.
///
/// # Errors
///
/// A message for the operator, if the state cannot be read, or lacks the association or the path.
pub async fn export(
    source: &RestoreOptions<'_>,
    options: &ExportOptions<'_>,
) -> Result<ExportedFiles, Failure> {
    let secrets = open_secrets(source)?;
    let mut reader = RoundReader::new(source, &secrets);
    (source.progress)(format_args!("Listing the backups"));
    let found = reader.find_registry().await;
    let found = found.map_err(|error| format!("cannot list the backups: {error}"))?;
    let mut saved = found.ok_or_else(|| reader.describe_absence())?;
    if let Some(at_ms) = source.at_ms {
        let found = past::find(&mut reader, &saved, at_ms).await;
        saved = found.map_err(|error| format!("--at: {error}"))?;
    }
    let associations = choose(&saved.registry, options.association)?;
    let mut listings = Listings::new(
        source,
        (&saved.registry, &secrets),
        saved.header.target,
        source.data,
    )?;
    let rows = FjallStore::open(&source.data.join("tree"))?;
    let mut has_path = false;
    let mut exporter = Exporter {
        options,
        progress: source.progress,
        exported: ExportedFiles::default(),
        queue: Vec::new(),
        created: Vec::new(),
    };
    for association in &associations {
        let Association { key, name, .. } = association;
        let header = reader.read_rows(Stream::Association(*key), &rows).await?;
        let Some(header) = header.filter(|header| header.created_at == association.created_at) else {
            exporter.note_failure(
                &format_args!("the association {name:?} ({key})"),
                "it has no saved state",
            );
            continue;
        };
        let view = rows.snapshot();
        let Some(top) = lookup(view.as_ref(), *key, options.path)? else {
            continue;
        };
        has_path = true;
        let taken = filegrid_common::typed_time::show(header.taken_ms);
        (options.report)(format!(
            "Exporting the association {name:?} ({key}), as of {taken}."
        ));
        std::fs::create_dir_all(options.directory)
            .map_err(|error| format!("cannot create {}: {error}", options.directory.display()))?;
        let own = (associations.len() > 1).then(|| key.to_string());
        let mut locator = Locator::new(&mut listings, view.as_ref(), &saved.registry, *key).await?;
        exporter
            .export_tree((view.as_ref(), &mut locator), own, top)
            .await?;
    }
    for cause in &reader.skipped {
        exporter.note_failure(&"some changes", &format!("cannot use {cause}"));
    }
    if !has_path && !options.path.is_root() && exporter.exported.failures == 0 {
        let path = options.path.as_str();
        return Err(format!("--path: the backup has no {path:?} at that time; try an earlier --at").into());
    }
    Ok(exporter.exported)
}

/// Returns the association with a key, handle or name, or all.
fn choose<'r>(registry: &'r Registry, wanted: Option<&str>) -> Result<Vec<&'r Association>, String> {
    let all = registry.associations().map(|state| &**state.association());
    let all: Vec<_> = all.filter(|one| !one.retired).collect();
    let Some(wanted) = wanted else { return Ok(all) };
    let is_wanted = |one: &&Association| {
        wanted.parse() == Ok(one.key) || one.handle.as_deref() == Some(wanted) || one.name == wanted
    };
    let found: Vec<_> = all.iter().copied().filter(is_wanted).collect();
    let (listed, hint) = match found.len() {
        1 => return Ok(found),
        0 => (
            &all,
            "a deleted one needs --at with an earlier time. At this time the backup has",
        ),
        _ => (&found, "give the key of one of these"),
    };
    let lines: Vec<_> = listed
        .iter()
        .map(|one| format!("\n  {} {:?}", one.key, one.name))
        .collect();
    Err(format!(
        "--association: no single association is called {wanted:?}; {hint}:{}",
        lines.concat()
    ))
}

impl Exporter<'_> {
    /// Writes the entry at the chosen path with everything below it, in the directory `own` if given.
    async fn export_tree(
        &mut self,
        (view, locator): (&dyn View, &mut Locator<'_, '_>),
        own: Option<String>,
        top: Row,
    ) -> Result<(), Failure> {
        let path = self.options.path;
        let mut place = self.options.directory.to_owned();
        for name in own.as_deref().into_iter().chain(path.names()) {
            if place != self.options.directory {
                create_directory(&place)
                    .map_err(|error| format!("cannot create {}: {error}", place.display()))?;
            }
            place.push(name);
        }
        let mut entries = vec![(path.clone(), place, top)];
        let mut ranges = Vec::new();
        loop {
            for (path, place, row) in entries.drain(..) {
                match row {
                    Row::File(row) => self.queue_file(locator, &path, place, row).await?,
                    Row::Dir(row) if self.enter(&path, &place, &row) => {
                        ranges.push((keys::rows_after(row.id, None), path, place));
                    }
                    Row::Dir(_) => {}
                }
            }
            let Some((mut range, path, place)) = ranges.pop() else {
                break;
            };
            for (key, row) in take_rows(view, &mut range)? {
                let name = keys::split(&key).map(|(_, name)| name).unwrap_or_default();
                if Path::new(name).file_name() == Some(name.as_ref()) {
                    entries.push((
                        path.join(&TreePath::from_walk(name)),
                        place.join(name),
                        Row::decode(&row)?,
                    ));
                } else {
                    self.note_failure(
                        &format_args!("{name:?} in {:?}", path.as_str()),
                        "it is no file name",
                    );
                }
            }
            ranges.extend((range.0 < range.1).then_some((range, path, place)));
        }
        self.download_queued().await;
        while let Some((place, mtime)) = self.created.pop() {
            finish_directory(&place, mtime)
                .map_err(|error| format!("cannot write {}: {error}", place.display()))?;
        }
        Ok(())
    }

    /// Creates a directory, and returns false if it cannot receive files.
    fn enter(&mut self, path: &TreePath, place: &Path, row: &DirRow) -> bool {
        if place == self.options.directory {
            return true;
        }
        match create_directory(place) {
            Ok(is_new) => self.created.extend(is_new.then(|| (place.to_owned(), row.mtime))),
            Err(error) => {
                self.note_failure(
                    &format_args!("{:?} with its files", path.as_str()),
                    &error.to_string(),
                );
                return false;
            }
        }
        true
    }

    async fn queue_file(
        &mut self,
        locator: &mut Locator<'_, '_>,
        path: &TreePath,
        place: PathBuf,
        row: FileRow,
    ) -> Result<(), Failure> {
        let mut source = None;
        if row.size > 0 {
            let object = match locator
                .locate(Some(path.as_str()), &row, &mut KvBatch::default())
                .await?
            {
                Location::Found(object) | Location::Unchecked(Some(object)) => Some(object),
                // Only a checksum can prove that such an object is the file.
                Location::Unchecked(None) => locator.guess(path.as_str()).filter(|_| row.has_crc32()),
                Location::Missing(_) => None,
            };
            let address = object.map(|object| Ok((locator.listings().address_of(&object)?, object.etag)));
            let address: Result<_, Failure> =
                address.unwrap_or_else(|| Err("no target has its content".into()));
            match address {
                Ok(((target, location), etag)) => {
                    source = Some(SourceObject {
                        target,
                        location,
                        etag,
                    })
                }
                Err(error) => {
                    self.note_failure(&format_args!("{:?}", path.as_str()), &error.to_string());
                    return Ok(());
                }
            }
        }
        self.queue.push(Download {
            path: path.clone(),
            place,
            row,
            source,
        });
        if self.queue.len() >= QUEUED_MAX_COUNT {
            self.download_queued().await;
        }
        Ok(())
    }

    async fn download_queued(&mut self) {
        let queue = stream::iter(std::mem::take(&mut self.queue));
        let files = Cell::new(self.exported.files);
        let bytes = Cell::new(self.exported.bytes);
        let progress = self.progress;
        let show = |more_bytes| {
            bytes.update(|bytes| bytes + more_bytes);
            progress(format_args!(
                "Exported {} files and {} MiB",
                files.get(),
                bytes.get() >> 20
            ));
        };
        let mut downloads = queue
            .map(async |download| (download.run(&show).await, download))
            .buffer_unordered(DOWNLOADS_MAX_COUNT);
        while let Some((written, download)) = downloads.next().await {
            match written {
                Ok(Written::Now) => {
                    self.exported.files += 1;
                    self.exported.bytes += download.row.size;
                    files.set(self.exported.files);
                }
                Ok(Written::Earlier) => self.exported.unchanged += 1,
                Err(error) => {
                    self.note_failure(&format_args!("{:?}", download.path.as_str()), &error.to_string())
                }
            }
        }
    }

    fn note_failure(&mut self, what: &dyn Display, cause: &str) {
        self.exported.failures += 1;
        (self.options.report)(format!("Cannot return {what}: {cause}."));
    }
}
