//! Recursive listing of files, in the order in which S3 lists objects.

use std::cmp::Reverse;
use std::sync::Arc;

use chrono::DateTime;
use filegrid_base::clock;
use filegrid_base::limits::PATH_MAX_BYTES;
use futures::stream::{BoxStream, try_unfold};
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::path::Path;
use object_store::{ListResult, ObjectMeta, Result};

use super::{FileError, FileInfo, FileSystem, generic};
use crate::error::TargetError;

/// Beginning of the names of unfinished uploads.
const UPLOAD_PREFIX: &str = ".filegrid-upload-";
/// Age at which an unfinished upload is deleted. Mirrors continue theirs much earlier.
const UPLOAD_MAX_AGE_S: i64 = 7 * 24 * 3600;

/// Returns the path for an unfinished upload, in the directory of its object.
pub(super) fn upload_path(path: &str, id: &str) -> String {
    let directory = path.rsplit_once('/').map_or("", |(directory, _)| directory);
    join(directory, &format!("{UPLOAD_PREFIX}{id}"))
}

/// Returns the path of an entry.
pub(super) fn join(directory: &str, name: &str) -> String {
    match directory {
        "" => name.to_owned(),
        directory => format!("{directory}/{name}"),
    }
}

/// Returns the properties of an object.
pub(super) fn object_meta(location: Path, info: &FileInfo) -> ObjectMeta {
    ObjectMeta {
        location,
        last_modified: DateTime::from_timestamp_millis(info.modified_at).unwrap_or_default(),
        size: info.size,
        e_tag: Some(e_tag(info.size, info.modified_at)),
        version: None,
    }
}

/// Returns the ETag of a file, which changes with its size and time.
pub(super) fn e_tag(size: u64, modified_at: i64) -> String {
    match (modified_at.div_euclid(1000), modified_at.rem_euclid(1000)) {
        (seconds, 0) => format!("\"{size:x}-{seconds:x}\""),
        (seconds, milliseconds) => format!("\"{size:x}-{seconds:x}.{milliseconds}\""),
    }
}

/// Directories and files that are still to be listed, the next one last.
type Pending = Vec<(String, FileInfo)>;

/// Lists all files below a directory. `prefix` is the part of its path that callers do not see.
pub(super) fn list_recursively<F: FileSystem>(
    files: Arc<F>,
    prefix: String,
    directory: String,
) -> BoxStream<'static, Result<ObjectMeta>> {
    let root = FileInfo {
        is_directory: true,
        size: 0,
        modified_at: 0,
    };
    let pending: Pending = vec![(directory, root)];
    let objects = try_unfold(pending, move |mut pending| {
        let (files, prefix) = (Arc::clone(&files), prefix.clone());
        async move {
            while let Some((path, info)) = pending.pop() {
                if info.is_directory {
                    pending.extend(list_sorted(files.as_ref(), &path).await?);
                } else if let Some(location) = location(&prefix, &path) {
                    return Ok(Some((object_meta(location, &info), pending)));
                }
            }
            Ok::<_, TargetError>(None)
        }
    });
    objects.map_err(generic).boxed()
}

/// Lists the files and directories in a directory.
pub(super) async fn list_directory<F: FileSystem>(
    files: &F,
    prefix: &str,
    directory: &str,
) -> Result<ListResult> {
    let mut found = ListResult {
        common_prefixes: Vec::new(),
        objects: Vec::new(),
        extensions: Default::default(),
    };
    let entries = list_sorted(files, directory).await.map_err(generic)?;
    for (path, info) in entries.into_iter().rev() {
        let Some(location) = location(prefix, &path) else {
            continue;
        };
        if info.is_directory {
            found.common_prefixes.push(location);
        } else {
            found.objects.push(object_meta(location, &info));
        }
    }
    Ok(found)
}

/// Lists a directory in reverse order, without unfinished uploads. Deletes those that were abandoned.
async fn list_sorted<F: FileSystem>(files: &F, directory: &str) -> Result<Pending, TargetError> {
    let found = match files.list(directory).await {
        Ok(found) => found,
        Err(FileError::Failed(error)) => return Err(error),
        // Only the directory of the target must exist. Others may have been deleted meanwhile.
        Err(_) => match files.stat("").await {
            Ok(_) => Vec::new(),
            Err(error) => return Err(missing_root(error)),
        },
    };
    let mut entries = Pending::new();
    for (name, info) in found {
        let path = join(directory, &name);
        // A server could show directories without end.
        if path.len() > PATH_MAX_BYTES {
            continue;
        }
        if !name.starts_with(UPLOAD_PREFIX) {
            entries.push((path, info));
        } else if (clock::now_ms() - info.modified_at) / 1000 > UPLOAD_MAX_AGE_S {
            // The next listing tries again.
            let _ = files.remove(&path).await;
        }
    }
    // The names of objects continue with a slash after that of a directory.
    entries.sort_by_cached_key(|(path, info)| {
        let end = if info.is_directory { "/" } else { "" };
        Reverse(format!("{path}{end}"))
    });
    Ok(entries)
}

/// Describes a failure to find the directory of the target.
pub(crate) fn missing_root(error: FileError) -> TargetError {
    match error {
        FileError::Failed(error) => error,
        _ => {
            TargetError::of_target("the directory of the target does not exist; create it or mount its disk")
        }
    }
}

/// Returns the name of an object; `None` if no object has such a name.
fn location(prefix: &str, path: &str) -> Option<Path> {
    let path = path.strip_prefix(prefix)?;
    Path::parse(path.trim_start_matches('/')).ok()
}
