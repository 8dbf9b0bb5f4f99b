//! Moves orphaned blobs to quarantine after a start, and removes them later.

use std::rc::Rc;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_store::disk::Disk;
use filegrid_store::limits::QUARANTINE_S;
use filegrid_store::{self as store, Shared};

use super::Job;
use crate::limits::QUARANTINE_LOOK_S;

/// Collects the orphans of a shard's logs. Must begin after all logs of the node are replayed.
pub(crate) struct OrphanCollector {
    shared: Shared,
    disk: Rc<dyn Disk>,
    logs: Vec<u8>,
    /// True after the first run, which is the only one that searches for orphans.
    has_swept: bool,
}

impl OrphanCollector {
    pub(crate) fn new(shared: Shared, disk: Rc<dyn Disk>, logs: Vec<u8>) -> Self {
        Self {
            shared,
            disk,
            logs,
            has_swept: false,
        }
    }
}

impl Job for OrphanCollector {
    const NAME: &'static str = "removal of orphaned blobs";

    fn pause(&self) -> Duration {
        Duration::from_secs(if self.has_swept { QUARANTINE_LOOK_S } else { 0 })
    }

    async fn run(&mut self) -> Result<(), Error> {
        let has_swept = std::mem::replace(&mut self.has_swept, true);
        let (shared, disk, now_s) = (&self.shared, &self.disk, clock::now_s());
        let mut done = Ok(());
        for log in self.logs.iter().copied() {
            let swept = if has_swept {
                store::clean_quarantine(shared, disk, log, now_s).await
            } else {
                store::sweep(shared, disk, log, now_s).await
            };
            if let Ok(swept) = &swept
                && swept.quarantined > 0
            {
                tracing::info!(
                    log,
                    files = swept.quarantined,
                    removed_after_s = QUARANTINE_S,
                    "moved orphaned blobs to quarantine; most are from interrupted uploads"
                );
            }
            done = done.and(swept.map(drop));
        }
        Ok(done?)
    }
}
