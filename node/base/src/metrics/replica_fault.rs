//! Numbers of the replicas of this process that need the operator.

use std::sync::atomic::{AtomicU64, Ordering};

/// State of a replica that raises an alarm.
#[derive(Debug, Clone, Copy)]
pub enum ReplicaFault {
    /// Its primary has other settings.
    SettingsDiffer,
    /// It keeps confirmed changes that its primary lacks.
    HasNewerChanges,
    /// Its disk does not work, or has made it give way.
    SickDisk,
    /// It has lost its role, and cannot stop because `DATA` completes no write.
    ///
    /// Clients of its group hang here.
    Stranded,
    /// It serves its group, and lacks large files.
    MissingFiles,
    /// The copy of the registry has gone back in time.
    OlderRegistry,
}

/// Counts one replica with a fault until it is dropped.
pub struct RaisedFault(ReplicaFault);

impl ReplicaFault {
    /// Counts a replica.
    #[must_use]
    pub fn raise(self) -> RaisedFault {
        self.counter().fetch_add(1, Ordering::Relaxed);
        RaisedFault(self)
    }

    pub(super) fn count(self) -> u64 {
        self.counter().load(Ordering::Relaxed)
    }

    fn counter(self) -> &'static AtomicU64 {
        static SETTINGS_DIFFER: AtomicU64 = AtomicU64::new(0);
        static HAS_NEWER_CHANGES: AtomicU64 = AtomicU64::new(0);
        static SICK_DISK: AtomicU64 = AtomicU64::new(0);
        static MISSING_FILES: AtomicU64 = AtomicU64::new(0);
        static OLDER_REGISTRY: AtomicU64 = AtomicU64::new(0);
        static STRANDED: AtomicU64 = AtomicU64::new(0);
        match self {
            Self::Stranded => &STRANDED,
            Self::SickDisk => &SICK_DISK,
            Self::MissingFiles => &MISSING_FILES,
            Self::OlderRegistry => &OLDER_REGISTRY,
            Self::SettingsDiffer => &SETTINGS_DIFFER,
            Self::HasNewerChanges => &HAS_NEWER_CHANGES,
        }
    }
}

impl Drop for RaisedFault {
    fn drop(&mut self) {
        self.0.counter().fetch_sub(1, Ordering::Relaxed);
    }
}
