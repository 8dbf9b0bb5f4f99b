//! Rights of webhooks, mirrors and other objects: those of the user that has created them.

use filegrid_base::clock;
use filegrid_common::registry::{ASSOCIATION_OWNER, Registry, Resource, Scope};
use filegrid_tree::{AssociationId, TreePath};

use super::principal::{partial_view, right_missing_below};
use super::provider_accounts::has_left;

/// Object that acts for the API user that has created it.
#[derive(Debug, Clone, Copy)]
pub struct CreatedObject<'a> {
    /// Name of its kind in messages, such as `webhook`.
    pub kind: &'static str,
    /// AssociationKey; nil for an object of the operator.
    pub association: AssociationId,
    /// Its creator, as [`Principal::creator_name`](super::Principal::creator_name) returns it.
    pub created_by: &'a str,
    /// Root directory of the object.
    pub root: &'a str,
    /// False if it was disabled.
    pub is_enabled: bool,
    /// Reason why the server has disabled it; empty if it has not.
    pub disabled_reason: &'a str,
}

impl<'a> From<&'a Resource> for CreatedObject<'a> {
    fn from(resource: &'a Resource) -> Self {
        Self {
            kind: resource.kind.name(),
            association: resource.association,
            created_by: &resource.created_by,
            root: &resource.root,
            is_enabled: resource.enabled,
            disabled_reason: &resource.disabled_reason,
        }
    }
}

/// Returns the reason why an object must do nothing; `None` if it may act.
///
/// `scopes` are those that its creator needs.
#[must_use]
pub fn stopped_reason(registry: &Registry, object: &CreatedObject<'_>, scopes: &[Scope]) -> Option<String> {
    let association = object.association;
    let state = registry.association_state(association);
    let is_active = state.is_some_and(|state| state.association().enabled && !state.association().retired);
    if !is_active && !association.is_nil() {
        return Some("the association is disabled".to_owned());
    }
    if !object.is_enabled {
        return Some(if object.disabled_reason.is_empty() {
            format!("the {} is disabled", object.kind)
        } else {
            object.disabled_reason.to_owned()
        });
    }
    let name = object.created_by;
    let lacks = missing_right(registry, association, name, object.root, scopes)?;
    let kind = account_of_creator(name).map_or("API user", |_| "account");
    Some(format!(
        "its {kind} {name} {lacks}; another user must take it over"
    ))
}

/// Returns what the creator of an object lacks; `None` if it has all rights.
///
/// The text follows the name of the user. `root` is the root directory of the object. The operator, whose objects have
/// the nil ID as their association, has all rights, and so has the association itself.
#[must_use]
pub fn missing_right(
    registry: &Registry,
    association: AssociationId,
    created_by: &str,
    root: &str,
    scopes: &[Scope],
) -> Option<String> {
    if association.is_nil() || created_by == ASSOCIATION_OWNER {
        return None;
    }
    let creator = match account_of_creator(created_by) {
        None => registry.user(association, created_by).map(|user| {
            let has_expired = !user.is_active(clock::now_ms());
            (user.enabled, has_expired, user.scopes, &user.root)
        }),
        // A job does not stop while its creator is on holiday, and so is not confirmed by a provider.
        Some(id) => registry.account(association, id).map(|account| {
            let scopes = account.token_scopes().or(account.logins.scopes);
            (
                account.enabled,
                has_left(registry, account) || account.restrictions.has_expired(clock::now_ms()),
                scopes,
                &account.chroot,
            )
        }),
    };
    Some(match creator {
        None => "does not exist any more".to_owned(),
        Some((false, ..)) => "is disabled".to_owned(),
        Some((_, true, ..)) => "has expired".to_owned(),
        Some((_, _, granted, own_root)) => match scopes.iter().find(|scope| !granted.has(**scope)) {
            Some(scope) => format!("has no scope {}", scope.name()),
            None if !is_inside(root, own_root) => "may not see its directory any more".to_owned(),
            None => {
                let account = registry.account(association, account_of_creator(created_by)?)?;
                let right = match partial_view(account) {
                    Ok(view) => right_missing_below(view?.as_ref(), root, scopes)?.name(),
                    Err(_) => "list",
                };
                format!("lacks the right {right} on a part of its directory")
            }
        },
    })
}

/// Returns the text that names an account as a creator. No AccessKey has a `#`.
pub(super) fn account_creator(username: &str, id: u64) -> String {
    format!("{username}#{id}")
}

/// Returns the ID of the account that is a creator; `None` for an API user.
#[must_use]
pub fn account_of_creator(created_by: &str) -> Option<u64> {
    created_by.rsplit_once('#')?.1.parse().ok()
}

/// Returns the time at which a creator was itself created; `None` if that is unknown.
#[must_use]
pub fn creator_since_ms(registry: &Registry, association: AssociationId, created_by: &str) -> Option<i64> {
    match account_of_creator(created_by) {
        None => registry.user(association, created_by)?.created_at,
        Some(id) => registry.account(association, id)?.created_at,
    }
}

/// Returns true if a directory is `other` or below it.
#[must_use]
pub fn is_inside(directory: &str, other: &str) -> bool {
    let paths = (TreePath::parse(directory), TreePath::parse(other));
    matches!(paths, (Ok(directory), Ok(other)) if directory.strip_prefix(&other).is_some())
}
