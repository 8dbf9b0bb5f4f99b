//! Blobs of archived files that a client may still have open.
//!
//! A file keeps its version when its content moves to a storage target. A client that has opened the file before may
//! build new content on its blobs, and expects this version. The blobs may have no row any more, so nothing may refer
//! to them again.

use std::cell::RefCell;
use std::collections::HashMap;

use filegrid_tree::{BlobId, Change, Command, Op, TreeError};

use crate::StoreError;
use crate::pins::AllPins;

/// Released blobs, each with the sequence of the change that has released it.
#[derive(Default)]
pub(crate) struct OffloadedBlobs(RefCell<HashMap<BlobId, u64>>);

impl OffloadedBlobs {
    /// Adds the blobs that a change releases.
    fn add(&self, change: &Change, sequence: u64) {
        let mut blobs = self.0.borrow_mut();
        for op in &change.ops {
            if let Op::Put { released, .. } = op {
                blobs.extend(released.iter().map(|blob| (*blob, sequence)));
            }
        }
    }

    /// Checks that new files refer to none of the blobs.
    ///
    /// # Errors
    ///
    /// [`TreeError::Stale`]. The client has to open the file again.
    fn check_change(&self, change: &Change) -> Result<(), StoreError> {
        if self.0.borrow().is_empty() {
            return Ok(());
        }
        change.ops.iter().try_for_each(|op| match op {
            Op::Put { name, linked, .. } => self.check(name, linked),
            _ => Ok(()),
        })
    }

    /// Checks that `linked` has none of the blobs. Works like [`OffloadedBlobs::check_change`].
    pub(crate) fn check(&self, name: &str, linked: &[BlobId]) -> Result<(), StoreError> {
        let blobs = self.0.borrow();
        if linked.iter().any(|blob| blobs.contains_key(blob)) {
            return Err(TreeError::Stale(name.to_owned()).into());
        }
        Ok(())
    }

    /// Removes blobs that no client has open. Nobody can open them again once their change is applied.
    pub(crate) fn forget(&self, applied: u64, pins: &AllPins) {
        let mut blobs = self.0.borrow_mut();
        blobs.retain(|blob, sequence| *sequence > applied || pins.is_pinned(*blob));
    }
}

/// Refuses new files that refer to offloaded blobs, and notes the blobs that a change offloads.
pub(super) fn guard_blobs(
    offloaded: &OffloadedBlobs,
    command: &Command,
    change: &Change,
    sequence: u64,
) -> Result<(), StoreError> {
    match command {
        // Only these commands get blobs from a client.
        Command::Publish { .. } | Command::KeepUnconfirmed { .. } => offloaded.check_change(change)?,
        Command::Offload { .. } => offloaded.add(change, sequence),
        _ => {}
    }
    Ok(())
}
