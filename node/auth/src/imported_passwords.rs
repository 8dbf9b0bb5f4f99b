//! New hashes for passwords that another server has hashed.
//!
//! Only a login has the password from which to compute one. A background job then replaces the old hash in the
//! registry, so that no login waits for the metadata cluster.

use std::collections::HashMap;

use filegrid_base::fair_queue::Party;
use filegrid_common::credentials;
use filegrid_common::registry::{Account, RegistryCommand};
use filegrid_tree::AssociationId;
use parking_lot::{Mutex, MutexGuard};

use super::hash_pool::HashQueue;
use super::login::Login;

/// Changes of the registry that the background job has not yet submitted, by association and account.
#[derive(Default)]
pub(super) struct NewHashes(Mutex<HashMap<(AssociationId, u64), RegistryCommand>>);

impl NewHashes {
    fn lock(&self) -> MutexGuard<'_, HashMap<(AssociationId, u64), RegistryCommand>> {
        self.0.lock()
    }
}

impl Login {
    /// Hashes the password of an imported account, which has just logged in with it.
    ///
    /// If that fails, a later login tries again.
    pub(super) async fn hash_again(&self, account: &Account, password: String) {
        let key = (account.association, account.id);
        let Some(old) = account.password_hash.clone() else {
            return;
        };
        if self.new_hashes.lock().contains_key(&key) {
            return;
        }
        let hash = move || credentials::hash(&password);
        let queue = HashQueue::Requests(Party::Association(account.association));
        if let Ok(Ok(new)) = self.pool.run(queue, hash).await {
            let replace = RegistryCommand::ReplacePasswordHash {
                association: account.association,
                id: account.id,
                old,
                new,
            };
            self.new_hashes.lock().insert(key, replace);
        }
    }

    /// Takes the changes that replace hashes of other servers.
    #[must_use]
    pub fn take_new_hashes(&self) -> Vec<RegistryCommand> {
        std::mem::take(&mut *self.new_hashes.lock())
            .into_values()
            .collect()
    }
}
