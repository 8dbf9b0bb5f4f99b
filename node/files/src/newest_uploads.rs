//! Tells which running upload of an account to a path has begun last.
//!
//! A node may notice the end of a session minutes after its client has sent the file again. If that session then left
//! a part to resume, it would displace the newer part, or become the beginning of the next file with that name.

use std::collections::HashMap;
use std::sync::Arc;

use filegrid_tree::{AssociationId, TreePath};
use parking_lot::Mutex;

use crate::UploadTarget;

#[derive(Clone, PartialEq, Eq, Hash)]
struct UploadKey {
    association: AssociationId,
    account: u64,
    path: TreePath,
}

/// Newest upload of each account to each path, while it runs. All shards share it.
#[derive(Default)]
pub(crate) struct NewestUploads(Mutex<Table>);

#[derive(Default)]
struct Table {
    numbers: HashMap<UploadKey, u64>,
    last_number: u64,
}

/// Place of a running upload among those of its account to its path.
pub struct UploadTurn {
    uploads: Arc<NewestUploads>,
    key: UploadKey,
    number: u64,
}

impl UploadTarget {
    /// Makes the caller's upload the newest one of the account to the path.
    #[must_use]
    pub fn take_turn(&self) -> UploadTurn {
        let uploads = Arc::clone(&self.files.gate().shared().newest_uploads);
        let key = UploadKey {
            association: self.files.association(),
            account: self.account,
            path: self.path.clone(),
        };
        let number = {
            let mut table = uploads.0.lock();
            let number = table.last_number + 1;
            table.last_number = number;
            table.numbers.insert(key.clone(), number);
            number
        };
        UploadTurn { uploads, key, number }
    }
}

impl UploadTurn {
    /// Returns true if no further upload has begun. Only then may this one leave a part to resume.
    #[must_use]
    pub fn is_newest(&self) -> bool {
        self.uploads.0.lock().numbers.get(&self.key) == Some(&self.number)
    }
}

impl Drop for UploadTurn {
    fn drop(&mut self) {
        let mut table = self.uploads.0.lock();
        if table.numbers.get(&self.key) == Some(&self.number) {
            table.numbers.remove(&self.key);
        }
    }
}
