//! Storage target with its credentials, ready for requests.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use filegrid_outbound::Connector;
use filegrid_store::ARCHIVE_DIRECTORY;
use filegrid_tree::AssociationId;
use object_store::ObjectStore;
use object_store::multipart::MultipartStore;
use object_store::path::Path;
use tokio::sync::Semaphore;
use uuid::Uuid;

use crate::admission::{Admission, AdmittingStore, passive_error};
use crate::bucket::conditional::ConditionalStore;
use crate::bucket::{BucketStore, OwnRequests};
use crate::error::TargetError;
use crate::key_rules::KeyRules;
use crate::login_gate::LoginGate;
use crate::partner::Partner;
use crate::settings::{TargetCredentials, TargetKind, TargetSettings};
use crate::sftp_client::SeenHostKey;
use crate::stores::Stores;
use crate::{GuardedBucket, INTERNAL_DIRECTORY};

/// Smallest part of an upload. Stores require 5 MiB.
const PART_MIN_BYTES: u64 = 8 << 20;
/// Parts that all stores accept. Scaleway takes no more.
const USUAL_PARTS_MAX_COUNT: u64 = 1_000;
/// Length up to which parts grow to stay within that number. Each part is in memory.
const USUAL_PART_MAX_BYTES: u64 = 64 << 20;
/// Parts of the largest objects. Most stores accept 10,000.
const PARTS_MAX_COUNT: u64 = 9_000;
/// Largest object that S3 copies in one request.
pub(super) const S3_COPY_MAX_BYTES: u64 = 5 << 30;
/// Time after which a client may ask again for an object that is being restored, which takes hours.
const RESTORE_RETRY: Duration = Duration::from_secs(3600);
/// Objects of cold storage classes that are examined at a time. A ZIP archive may need many thousands.
const EXAMINED_MAX_COUNT: usize = 64;

/// Storage target, ready for requests.
pub struct OpenTarget {
    /// ID of the target.
    pub id: Uuid,
    /// Objects of the target. Their names begin behind its prefix.
    pub store: Arc<dyn ObjectStore>,
    /// Uploads in parts, which can continue after a restart.
    pub parts: Arc<dyn MultipartStore>,
    /// Settings of the target.
    pub settings: TargetSettings,
    /// The same objects without the fence, for the claim and for the test of the target.
    pub(super) unfenced: Arc<dyn ObjectStore>,
    pub(super) admission: Admission,
    /// The same objects, if the target is an object store.
    bucket: Option<Arc<BucketStore>>,
    /// The same objects as a bucket mirror changes them.
    pub(super) conditional: Option<ConditionalStore>,
    /// The same objects as flows use them; `None` in a simulation without partners.
    pub(super) partner: Option<Arc<dyn Partner>>,
    pub(super) gate: LoginGate,
    /// True on a passive node.
    pub(super) is_read_only: bool,
    /// Host key of the SFTP server, after it was connected.
    pub(super) host_key: SeenHostKey,
    /// Limits the objects that are examined at a time.
    pub(super) examinations: Arc<Semaphore>,
    #[cfg(feature = "simulation")]
    simulated: Option<Arc<dyn crate::SimulatedStore>>,
}

/// Circumstances in which a target is opened.
pub(super) struct OpenContext<'a> {
    pub(super) id: Uuid,
    /// Directory below the prefix of the settings, for an association in a target of the operator.
    pub(super) subdirectory: Option<AssociationId>,
    /// True for a target of the operator, which may use the credentials of the machine.
    pub(super) is_operators: bool,
    pub(super) connector: Connector,
    /// Directories of the node that targets may use.
    pub(super) directories: &'a [PathBuf],
    pub(super) gate: LoginGate,
}

impl OpenTarget {
    /// Prepares requests to a target. Connects to nothing.
    pub(super) fn new(
        settings: TargetSettings,
        credentials: &TargetCredentials,
        context: &OpenContext<'_>,
    ) -> Result<Self, TargetError> {
        let wrong =
            |error: String| TargetError::of_target(format!("the settings of the target are wrong: {error}"));
        settings
            .check_fields(credentials, context.is_operators)
            .map_err(wrong)?;
        let prefix = Path::parse(&settings.prefix).map_err(|error| wrong(error.to_string()))?;
        let prefix = match context.subdirectory {
            Some(association) => prefix.join(association.to_string()),
            None => prefix,
        };
        let gate = &context.gate;
        #[cfg(feature = "simulation")]
        let gated = |partner: Arc<dyn Partner>| crate::partner::GatedPartner::wrap(partner, gate);
        #[cfg(feature = "simulation")]
        if let Some(store) = crate::simulated::open(&settings, &prefix) {
            return Ok(Self {
                id: context.id,
                store: store.clone(),
                parts: store.clone(),
                unfenced: store.clone(),
                admission: Admission::Free,
                partner: crate::simulated::open_partner(&settings).map(gated),
                gate: gate.clone(),
                settings,
                bucket: None,
                conditional: None,
                is_read_only: false,
                host_key: SeenHostKey::default(),
                examinations: Arc::new(Semaphore::new(EXAMINED_MAX_COUNT)),
                simulated: Some(store),
            });
        }
        let stores = Stores::open(&settings, credentials, &prefix, context)?;
        #[cfg(feature = "simulation")]
        let stores = match crate::simulated::open_partner(&settings).map(gated) {
            Some(partner) => Stores { partner, ..stores },
            None => stores,
        };
        Ok(Self {
            id: context.id,
            unfenced: Arc::clone(&stores.objects),
            admission: Admission::Free,
            store: stores.objects,
            parts: stores.parts,
            settings,
            bucket: stores.bucket,
            conditional: stores.conditional,
            partner: Some(stores.partner),
            gate: gate.clone(),
            is_read_only: false,
            host_key: stores.host_key,
            #[cfg(feature = "simulation")]
            simulated: None,
            examinations: Arc::new(Semaphore::new(EXAMINED_MAX_COUNT)),
        })
    }

    /// Lets a rule decide on each change of an object.
    pub(super) fn with_admission(self, admission: Admission) -> Self {
        let store = Arc::new(AdmittingStore {
            objects: Ok(self.store),
            parts: Ok(self.parts),
            admission: admission.clone(),
        });
        Self {
            store: store.clone(),
            parts: store,
            admission,
            ..self
        }
    }

    /// Removes every way to change something at the target.
    pub(super) fn into_read_only(self) -> Self {
        let target = self.with_admission(Admission::Refused(passive_error()));
        Self {
            unfenced: Arc::clone(&target.store),
            bucket: None,
            conditional: None,
            is_read_only: true,
            ..target
        }
    }

    /// Returns the length of all parts but the last of an object with this size.
    #[must_use]
    pub fn part_bytes(&self, size: u64) -> u64 {
        part_bytes(size)
    }

    /// Refuses a key that the target would change, so that it could reach another object.
    ///
    /// # Errors
    ///
    /// A permanent error of the object, which says how to rename it.
    pub fn check_key(&self, key: &str) -> Result<(), TargetError> {
        KeyRules::of(&self.settings.kind).check_change(key)
    }

    /// Returns true if an upload may create the directories above its object, which then outlast it.
    #[must_use]
    pub fn keeps_directories(&self) -> bool {
        matches!(self.settings.kind, TargetKind::Azure(_))
    }

    /// Returns true if the target can copy an object of this size by itself.
    #[must_use]
    pub fn can_copy(&self, size: u64) -> bool {
        match &self.settings.kind {
            // A copy would get the default storage class.
            TargetKind::S3(_) => size <= S3_COPY_MAX_BYTES && self.settings.storage_class.is_none(),
            TargetKind::Azure(_) | TargetKind::Gcs(_) => self.settings.storage_class.is_none(),
            TargetKind::Sftp(_) | TargetKind::Ftp(_) => false,
            TargetKind::Directory(_) => true,
        }
    }

    /// Returns true if the target renames an object in one step. Others copy and delete it.
    #[must_use]
    pub fn can_rename(&self) -> bool {
        !self.has_metadata()
    }

    /// Returns true if objects have metadata.
    #[must_use]
    pub fn has_metadata(&self) -> bool {
        !matches!(
            self.settings.kind,
            TargetKind::Sftp(_) | TargetKind::Ftp(_) | TargetKind::Directory(_)
        )
    }

    /// Returns the conditional requests of a bucket mirror.
    ///
    /// # Errors
    ///
    /// On a passive node, and as [`TargetSettings::check_bucket_mode`].
    pub fn guarded(&self) -> Result<&dyn GuardedBucket, TargetError> {
        self.unfenced_bucket()?;
        Ok(self)
    }

    pub(super) fn unfenced_bucket(&self) -> Result<&dyn GuardedBucket, TargetError> {
        if self.is_read_only {
            return Err(passive_error());
        }
        self.settings
            .check_bucket_mode()
            .map_err(TargetError::of_target)?;
        #[cfg(feature = "simulation")]
        if let Some(store) = &self.simulated {
            return store.guarded().ok_or_else(TargetError::unsupported);
        }
        let store = self.conditional.as_ref().ok_or_else(TargetError::unsupported)?;
        Ok(store)
    }

    /// Checks, after an object was not found, that its bucket or the disk of its archive is there.
    ///
    /// # Errors
    ///
    /// If the target has an outage, so that the object may still exist.
    pub async fn check_present(&self) -> Result<(), TargetError> {
        #[cfg(feature = "simulation")]
        if self.simulated.is_some() {
            return Ok(());
        }
        if let Some(bucket) = &self.bucket
            && bucket.requests.finds_bucket().await
        {
            return Ok(());
        }
        let found = self
            .store
            .list_with_delimiter(Some(&Path::from(INTERNAL_DIRECTORY)))
            .await?;
        if self.has_metadata() || found.common_prefixes.contains(&Path::from(ARCHIVE_DIRECTORY)) {
            return Ok(());
        }
        Err(TargetError::of_target(
            "the directory of the target contains no archive; mount its disk",
        ))
    }

    /// Makes an object of a cold storage class readable. Returns the time after which to try again.
    ///
    /// # Errors
    ///
    /// If the target refuses it or does not respond.
    pub async fn restore(&self, location: &Path) -> Result<Duration, TargetError> {
        #[cfg(feature = "simulation")]
        if let Some(store) = &self.simulated {
            store.restore(location).await?;
            return Ok(RESTORE_RETRY);
        }
        let Some(bucket) = &self.bucket else {
            return Ok(Duration::ZERO);
        };
        let path = bucket.full_path(location);
        match &*bucket.requests {
            OwnRequests::S3(requests) => requests.restore(&path).await?,
            OwnRequests::Azure(requests) => requests.restore(&path).await?,
            OwnRequests::Google(_) => return Ok(Duration::ZERO),
        }
        Ok(RESTORE_RETRY)
    }

    /// Returns a restored object to the storage class of the target.
    ///
    /// Only Azure needs that: its restore changes the blob, while that of S3 makes a copy that expires.
    ///
    /// # Errors
    ///
    /// If the object does not exist, or if the target refuses the request or does not respond.
    pub async fn return_to_class(&self, location: &Path) -> Result<(), TargetError> {
        if let (Some(bucket), Some(class)) = (&self.bucket, &self.settings.storage_class)
            && let Some(azure) = bucket.azure()
        {
            azure.return_to_tier(&bucket.full_path(location), class).await?;
        }
        Ok(())
    }
}

/// Returns the length of all parts but the last of an object with this size.
pub(super) fn part_bytes(size: u64) -> u64 {
    let usual = size
        .div_ceil(USUAL_PARTS_MAX_COUNT)
        .clamp(PART_MIN_BYTES, USUAL_PART_MAX_BYTES);
    usual
        .max(size.div_ceil(PARTS_MAX_COUNT))
        .next_multiple_of(1 << 20)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_grow_so_that_their_number_stays_below_the_limit_of_stores() {
        let threshold = PART_MIN_BYTES * 1000;
        assert_eq!(part_bytes(threshold), PART_MIN_BYTES);
        for (size, max_count) in [(threshold + 1, 1000), (62 << 30, 1000), (5 << 40, 10_000)] {
            assert!(size.div_ceil(part_bytes(size)) <= max_count);
        }
    }
}
