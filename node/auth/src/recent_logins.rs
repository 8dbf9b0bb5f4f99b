//! Times of logins on their way to the registry.
//!
//! A login only notes its time here, and only if the stored one is old. A task submits all noted ones together.

use std::collections::BTreeMap;

use filegrid_base::clock;
use filegrid_common::registry::{Account, AppPassword, NotedLogin, RegistryCommand};
use filegrid_tree::AssociationId;
use parking_lot::Mutex;
use uuid::Uuid;

use crate::limits::{LAST_LOGIN_LAG_MS, NOTED_LOGINS_MAX_COUNT};

/// Association, account, and perhaps an app password.
type Credential = (AssociationId, u64, Option<Uuid>);

/// Logins whose time the registry does not have yet. It has at most one entry for each credential.
#[derive(Default)]
pub struct RecentLogins(Mutex<BTreeMap<Credential, i64>>);

impl RecentLogins {
    pub(super) fn note(&self, account: &Account, app_password: Option<&AppPassword>) {
        let stored_ms = app_password.map_or(account.last_login_at, |password| password.last_used_at);
        let now_ms = clock::now_ms();
        if stored_ms.is_none_or(|stored_ms| now_ms.abs_diff(stored_ms) >= LAST_LOGIN_LAG_MS) {
            let credential = (
                account.association,
                account.id,
                app_password.map(|password| password.id),
            );
            self.0.lock().insert(credential, now_ms);
        }
    }

    /// Returns the command that stores some of the logins, and forgets these. `None` if none is left.
    pub fn take(&self) -> Option<RegistryCommand> {
        let mut all = self.0.lock();
        let taken = std::iter::from_fn(|| all.pop_first()).take(NOTED_LOGINS_MAX_COUNT);
        let logins = taken.map(|((association, account, app_password), at)| NotedLogin {
            association,
            account,
            app_password,
            at,
        });
        let logins: Vec<_> = logins.collect();
        (!logins.is_empty()).then_some(RegistryCommand::NoteLogins { logins })
    }
}
