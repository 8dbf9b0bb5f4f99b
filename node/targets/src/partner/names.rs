//! Names of files at a partner, and locks on them.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use super::PartnerError;
use crate::TargetError;
use crate::key_rules::KeyRules;

/// Returns true if a name can be part of a path. A line break would end a command of FTP.
pub(crate) fn is_valid_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..") && !name.contains(|mark: char| mark == '/' || mark.is_ascii_control())
}

/// Refuses a path that could leave the directory of the target, or that no request can contain.
pub(super) fn check_path(path: &str) -> Result<(), PartnerError> {
    if path.is_empty() || path.split('/').all(is_valid_name) {
        return KeyRules::Files.check_read(path).map_err(PartnerError::NotDone);
    }
    Err(PartnerError::NotDone(TargetError::of_object(format!(
        "cannot use the path {path:?}: it has an empty name, a name of dots, or a control character"
    ))))
}

/// Joins two paths, of which each may be empty.
pub(crate) fn join(directory: &str, path: &str) -> String {
    let slash = if directory.is_empty() || path.is_empty() {
        ""
    } else {
        "/"
    };
    format!("{directory}{slash}{path}")
}

/// Locks on the paths that are being written.
///
/// Many servers cannot refuse an existing name, so the node checks it first. Without the lock, two jobs with one
/// destination would both pass that check, and the second would replace the file of the first.
#[derive(Default)]
pub(super) struct NameLocks(Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>);

impl NameLocks {
    pub(super) async fn lock(&self, path: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.0.lock();
            locks.retain(|_, lock| lock.strong_count() > 0);
            let lock = locks.get(path).and_then(Weak::upgrade).unwrap_or_default();
            locks.insert(path.to_owned(), Arc::downgrade(&lock));
            lock
        };
        lock.lock_owned().await
    }
}
