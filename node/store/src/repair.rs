//! Repairs a damaged blob with the bytes of another replica.

use std::path::Path;
use std::rc::Rc;

use filegrid_base::metrics;
use filegrid_base::uring::AlignedBuf;
use filegrid_common::limits::REPLICAS_MAX_COUNT;
use filegrid_tree::{AssociationId, BlobId, Extent};

use crate::blob::blob_path;
use crate::disk::{DiskFile, OpenHow};
use crate::limits::CHECKSUM_SLICE_BYTES;
use crate::verifier::StoredBytes;
use crate::{Store, StoreError, content_of, log_directory};

pub(crate) fn note_repair(blob: BlobId) {
    metrics::mine().blobs_repaired.add(1);
    tracing::warn!(%blob, "repaired a damaged blob from another replica; check this disk");
}

impl Store {
    /// Returns true if the file of a pinned or held blob has an extent with its checksum.
    pub(crate) async fn is_intact(
        &self,
        association: AssociationId,
        extent: &Extent,
    ) -> Result<bool, StoreError> {
        let content = self
            .read_unpublished(association, &content_of(*extent, None))
            .for_verification();
        let verified = async {
            content.open_at(0).await?;
            content.verify_rest().await
        };
        match verified.await {
            Err(StoreError::Damaged(_)) => Ok(false),
            verified => verified.map(|()| true),
        }
    }

    /// Overwrites an extent with the bytes of another replica. Returns false if none has them intact.
    pub(crate) async fn repair(&self, association: AssociationId, extent: &Extent) -> bool {
        let directory = log_directory(&self.0.shared.data, self.log_of(association));
        let path = blob_path(&directory.join("blobs"), extent.blob);
        let repair = async |replica| {
            // The writes reach all replicas, so wrong bytes must be found before.
            self.fetch(replica, &path, extent, None).await?;
            let how = OpenHow {
                direct: false,
                ..OpenHow::WRITE
            };
            let file = self.0.disk.open(&path, how).await.ok()?;
            self.fetch(replica, &path, extent, Some(&file)).await?;
            file.sync_data().await.ok()
        };
        for replica in 0..usize::from(REPLICAS_MAX_COUNT) {
            if repair(replica).await.is_some() {
                let bytes = StoredBytes::of_extent(association, extent);
                self.0.shared.damaged.forget(&bytes);
                note_repair(extent.blob);
                return true;
            }
        }
        false
    }

    /// Reads an extent from another replica, perhaps into a file. `None` unless it is intact.
    async fn fetch(
        &self,
        replica: usize,
        path: &Path,
        extent: &Extent,
        to: Option<&Rc<dyn DiskFile>>,
    ) -> Option<()> {
        let (mut sum, end) = (crc32fast::Hasher::new(), extent.offset + extent.length);
        for offset in (extent.offset..end).step_by(CHECKSUM_SLICE_BYTES) {
            let range = offset..end.min(offset + CHECKSUM_SLICE_BYTES as u64);
            let bytes = self.0.disk.read_replica(replica, path, range).await?;
            sum.update(&bytes);
            if let Some(file) = to {
                let mut buffer = AlignedBuf::with_capacity(bytes.len());
                buffer.append(&bytes);
                file.write_at(buffer, offset).await.0.ok()?;
            }
        }
        (sum.finalize() == extent.crc32).then_some(())
    }
}
