//! Recognises a wrong or wiped bucket by an object that the mirror has written below `.filegrid`.
//!
//! The number of missing objects tells nothing: a program that takes them leaves none.

use filegrid_base::clock;
use filegrid_targets::INTERNAL_DIRECTORY;
use object_store::Attributes;
use serde::{Deserialize, Serialize};

use super::requests::Bucket;
use crate::mirrors::bucket_rules::BucketRule;
use crate::mirrors::mirror::Mirror;
use crate::mirrors::settings::MirroredFiles;
use crate::upload::{TransferError, location_of};

const CONTENT: &str =
    "filegrid recognises this bucket by this object. Without it, files do not follow deleted objects.\n";

/// What shows that the bucket of a mirror is the right one, if it lacks the identity object.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(in crate::mirrors) enum Identity {
    /// Only an object that the mirror knows from an earlier refresh.
    #[default]
    Unproven,
    /// Its address. The mirror has not written the identity object yet, or may only read.
    Address,
    /// Nothing, because the mirror has written that object.
    Written,
    /// Nothing, and the mirror has missed that object.
    Lost,
}

/// Result of the comparison of a complete listing with the known objects.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub objects: u64,
    /// Number of the objects that are gone, and whose files would follow.
    pub gone: u64,
    /// Path of one of them.
    pub example: String,
    /// True if an object of an earlier refresh remains. A later one may have reached an emptied bucket.
    pub has_witness: bool,
}

impl Bucket {
    fn identity_key(&self, number: u32) -> String {
        let MirroredFiles {
            association, mirror, ..
        } = &*self.files;
        format!("{INTERNAL_DIRECTORY}/mirrors/{association}/{mirror}/{number}")
    }

    pub(super) async fn has_identity(&self, number: u32) -> Result<bool, TransferError> {
        Ok(self.look(&self.identity_key(number)).await?.is_some())
    }

    pub(super) async fn write_identity(&self, number: u32) -> Result<(), TransferError> {
        self.check_settings()?;
        let location = location_of(&self.identity_key(number))?;
        let written = self
            .target
            .guarded()?
            .put(&location, CONTENT.into(), Attributes::new(), None);
        Ok(written.await.map(drop)?)
    }
}

impl Mirror {
    /// Returns true if deletes must pass the safety stop, because no bin would keep their files.
    pub(super) fn lacks_bin(&self) -> bool {
        let registry = self.context.registrar.registry();
        registry.user_limits(self.key.association, None).bin.days == 0
    }

    /// Decides if files may follow the objects that are gone. Otherwise they wait for a confirmation.
    pub(super) fn may_remove(&mut self, findings: &Findings, has_identity: bool) -> bool {
        let is_recognised = has_identity
            || !BucketRule::DistrustEmptyBucket.applies()
            || match self.progress.bucket.identity {
                Identity::Unproven => findings.has_witness,
                Identity::Address => true,
                Identity::Written | Identity::Lost => false,
            };
        let registry = self.context.registrar.registry();
        let is_on_hold = registry.removal_hold(self.key.association).is_some();
        let lacks_bin = self.lacks_bin();
        let stop = &mut self.progress.bucket.removals;
        stop.begin_comparison();
        if !is_recognised || is_on_hold {
            stop.stop();
        } else if !lacks_bin {
            stop.confirm();
        }
        let may_remove = findings.gone > 0
            && stop.may_delete_all(
                clock::now_ms(),
                findings.objects,
                findings.gone,
                &findings.example,
            );
        stop.caught_up();
        may_remove
    }
}
