//! Creates the files and directories for objects that other programs have written.

use std::sync::Arc;

use filegrid_common::registry::Limits;
use filegrid_store::{ChangeSource, JobRecord, QuotaCheck, StoreError};
use filegrid_targets::INTERNAL_DIRECTORY;
use filegrid_tree::{AdoptedFile, BinPolicy, Command, TreePath};
use object_store::ObjectMeta;

use super::requests::Bucket;
use crate::mirrors::rows::{DIRECTORY, ObjectRow, object_row, row_key};
use crate::object_info::plain_etag;
use crate::object_key::object_key;
use crate::upload::TransferError;

/// Largest object that becomes a file.
///
/// It is above the limits of S3 and Google, and far from an overflow of any total.
const OBJECT_MAX_BYTES: u64 = 64 << 40;
/// Longest entity tag. Those of the known stores have some 40 bytes.
const ETAG_MAX_BYTES: usize = 256;

/// Objects and directories of a listing that have no entries in the tree yet.
#[derive(Default)]
pub(super) struct Adoption {
    pub files: Vec<AdoptedFile>,
    pub directories: Vec<TreePath>,
    /// Number of the listing for the rows of the objects, and true if clients see events.
    pub listing: (u32, bool),
    /// Indexes of the files that were created.
    pub created: Vec<usize>,
    /// True once `maxFiles` has refused an entry.
    pub is_full: bool,
}

impl Adoption {
    /// Creates all entries that fit the tree.
    pub(super) async fn run(&mut self, bucket: &Bucket) -> Result<(), TransferError> {
        let mut parts = Vec::from_iter(std::iter::once(0..self.files.len() + self.directories.len()));
        while let Some(part) = parts.pop().filter(|_| !self.is_full) {
            let count = self.files.len();
            let files = part.start.min(count)..part.end.min(count);
            let directories = self
                .directories
                .get(part.start.saturating_sub(count)..part.end.saturating_sub(count));
            let entries = (
                self.files.get(files.clone()).unwrap_or_default(),
                directories.unwrap_or_default(),
            );
            match bucket.adopt(entries, BinPolicy::default(), self.listing).await {
                Ok(()) => self.created.extend(files),
                // The change is too large, or one entry does not fit.
                Err(TransferError::Store(StoreError::Tree(_) | StoreError::Quota(_))) if part.len() > 1 => {
                    let middle = part.start.midpoint(part.end);
                    parts.extend([middle..part.end, part.start..middle]);
                }
                Err(TransferError::Store(StoreError::Tree(_))) => {}
                Err(TransferError::Store(StoreError::Quota(_))) => self.is_full = true,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

impl Bucket {
    /// Returns the path in the tree whose key this is; `None` if nothing is adopted there.
    pub(super) fn adopted_path(&self, key: &str) -> Option<TreePath> {
        let path = TreePath::parse(&self.files.path_of(key)?).ok()?;
        let own_key = object_key(&self.files.prefix, self.below(&path)).ok()?;
        (own_key == key && key.split('/').all(|name| name != INTERNAL_DIRECTORY)).then_some(path)
    }

    /// Returns a path from the mirrored directory on.
    pub(super) fn below<'p>(&self, path: &'p TreePath) -> &'p str {
        self.files.below(path.as_str()).unwrap_or_default()
    }

    /// Returns the file for an object; `None` if it can have none.
    pub(super) fn file_of(&self, object: &ObjectMeta, replaces: Option<u64>) -> Option<AdoptedFile> {
        let (key, etag) = (object.location.as_ref(), plain_etag(object.e_tag.as_deref()?));
        let is_valid = (1..=ETAG_MAX_BYTES).contains(&etag.len())
            && etag.bytes().all(|byte| byte.is_ascii_graphic())
            && object.size <= OBJECT_MAX_BYTES;
        Some(AdoptedFile {
            path: self
                .adopted_path(key)
                .filter(|path| is_valid && self.files.shows_file(path.as_str(), false))?,
            replaces,
            size: object.size,
            mtime: object.last_modified.timestamp_millis(),
            remote: self.remote(key, Some(etag)),
        })
    }

    /// Creates entries in one change with the mirror's rows.
    ///
    /// So a later delete is never taken for a new object.
    pub(super) async fn adopt(
        &self,
        (files, directories): (&[AdoptedFile], &[TreePath]),
        bin: BinPolicy,
        (listing, has_events): (u32, bool),
    ) -> Result<(), TransferError> {
        let mut job = JobRecord::default();
        for file in files {
            let object = ObjectRow {
                version: 0,
                size: file.size,
                listing,
                etag: file.remote.etag.clone().unwrap_or_default(),
                modified_s: self.stores_times().then(|| file.mtime.div_euclid(1000)),
            };
            job.file_rows
                .push((object_row(self.job.key, self.below(&file.path)), object.encode()));
        }
        job.rows.extend(directories.iter().map(|path| {
            (
                row_key(self.job.key, DIRECTORY, self.below(path)),
                Some(Vec::new()),
            )
        }));
        // A quota must not push the replaced content out of the bin.
        let is_new = files.iter().all(|file| file.replaces.is_none());
        let max_files = self
            .context
            .registrar
            .registry()
            .user_limits(self.files.association, None)
            .association
            .max_files;
        let quota = QuotaCheck::new(
            &Limits {
                max_files,
                ..Limits::default()
            },
            None,
        )
        .filter(|_| is_new);
        let source = ChangeSource {
            bin,
            quota: quota.map(Arc::new),
            job: Some(Arc::new(job)),
            ..self.source()
        };
        self.commit(
            source,
            Command::Adopt {
                files: files.to_vec(),
                directories: directories.to_vec(),
                has_events,
            },
        )
        .await
    }
}
