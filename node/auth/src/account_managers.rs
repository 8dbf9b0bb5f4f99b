//! Warning about API users that manage accounts without the file scopes that these accounts grant.

use filegrid_base::clock;
use filegrid_common::registry::{Access, ApiUser, Registry, Scope};

/// Maximum number of API users that the warning names.
const NAMED_MAX_COUNT: usize = 20;

/// Logs the API users whose requests to create or change accounts would be refused.
pub fn warn_of_missing_file_scopes(registry: &Registry) {
    let now_ms = clock::now_ms();
    let users = registry.associations().flat_map(|state| state.users());
    let mut users = users.filter(|user| {
        user.enabled && user.expires_at.is_none_or(|at| at > now_ms) && lacks_file_scopes(user)
    });
    let named = users.by_ref().take(NAMED_MAX_COUNT);
    let named: Vec<_> = named
        .map(|user| format!("{}/{}", user.association, user.access_key))
        .collect();
    if !named.is_empty() {
        tracing::warn!(
            users = named.join(" "),
            more = users.count(),
            "API users lack file scopes to create accounts or set their passwords; add file.read and file.list for RO \
             accounts, and also file.create, file.rename and file.delete for RW accounts"
        );
    }
}

fn lacks_file_scopes(user: &ApiUser) -> bool {
    let may_grant = |access: Access| access.file_scopes().iter().all(|scope| user.scopes.has(*scope));
    let manages = user.scopes.has(Scope::AccountCreate) || user.scopes.has(Scope::AccountUpdate);
    // A user without a time is from version 0.1.0, which may have let it grant all rights. For later ones the operator
    // has chosen the rights.
    let is_enough = match user.created_at {
        None => may_grant(Access::ReadWrite),
        Some(_) => may_grant(Access::ReadOnly) || may_grant(Access::WriteOnly),
    };
    manages && !is_enough
}
