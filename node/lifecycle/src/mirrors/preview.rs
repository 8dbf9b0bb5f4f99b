//! Counts the objects that a bucket mirror would adopt, before the mirror exists.

use std::sync::Arc;
use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_common::registry::Resource;
use filegrid_targets::{TargetError, Targets};
use futures::TryStreamExt as _;
use object_store::path::Path;
use serde::Serialize;
use tokio::time::timeout;

use super::MirroredFiles;

/// Pages of a listing that are counted. Stores bill each one, and a page usually has 1,000 objects.
const PAGES_MAX_COUNT: usize = 5;
/// Timeout of a count, with all its requests and their repetitions. A person waits for it.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Objects that already lie below the prefix of a planned bucket mirror.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BucketPreview {
    /// Number of objects that would appear as files; `None` if the bucket cannot be listed.
    pub objects: Option<usize>,
    /// True if the count has stopped at its limit, so that further objects may exist.
    pub has_more: bool,
    /// Reason why the bucket cannot be listed.
    pub error: Option<String>,
}

/// Counts the objects of a bucket mirror that the registry need not contain. Changes nothing.
///
/// The caller must have checked that the user may create this mirror. May be called from any thread.
///
/// # Errors
///
/// If the settings are invalid, or the node starts or stops. A failure of the target is part of the result.
pub async fn preview_bucket(targets: &Arc<Targets>, mirror: &Resource) -> Result<BucketPreview, Error> {
    let files = MirroredFiles::new(mirror)?;
    let shared = Arc::clone(targets);
    let counting = targets.run(async move {
        let counted = timeout(TIMEOUT, count_objects(shared, files)).await;
        counted.unwrap_or_else(|_| Err(TargetError::temporary("the target does not respond in time")))
    });
    Ok(counting.await?.unwrap_or_else(|error| BucketPreview {
        objects: None,
        has_more: false,
        error: Some(error.text),
    }))
}

async fn count_objects(targets: Arc<Targets>, files: MirroredFiles) -> Result<BucketPreview, TargetError> {
    let target = targets.open(files.association, files.target)?;
    let directory = Path::parse(&files.prefix).map_err(|error| TargetError::of_object(error.to_string()))?;
    let mut pages = target.guarded()?.list(&directory);
    let mut objects = 0;
    let mut page_count = 0;
    while page_count < PAGES_MAX_COUNT {
        let Some(page) = pages.try_next().await? else {
            break;
        };
        page_count += 1;
        objects += page
            .objects
            .iter()
            .filter_map(|object| files.path_of(object.location.as_ref()))
            .filter(|path| files.key_of(path).is_some())
            .count();
    }
    Ok(BucketPreview {
        objects: Some(objects),
        has_more: page_count == PAGES_MAX_COUNT,
        error: None,
    })
}
