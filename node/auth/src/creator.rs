//! Rights of webhooks, mirrors and other objects: those of the user that has created them.

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::registry::{
    ASSOCIATION_OWNER, AccountView, Registry, Resource, ResourceKind, Right, Scope, Webhook,
};
use filegrid_tree::{AssociationId, TreePath};

use super::principal::{Principal, partial_view, refuse_missing, right_missing_below};
use super::provider_accounts::has_left;
use super::used_paths::UsedPaths;

/// Object that acts for the API user that has created it.
#[derive(Debug, Clone, Copy)]
pub struct CreatedObject<'a> {
    /// Name of its kind in messages, such as `webhook`.
    pub kind: &'static str,
    /// AssociationKey; nil for an object of the operator.
    pub association: AssociationId,
    /// Its creator, as [`Principal::creator_name`] returns it.
    pub created_by: &'a str,
    /// Root directory of the object.
    pub root: &'a str,
    /// False if it was disabled.
    pub is_enabled: bool,
    /// Reason why the server has disabled it; empty if it has not.
    pub disabled_reason: &'a str,
    paths: UsedPaths<'a>,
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
            paths: UsedPaths::Resource(resource),
        }
    }
}

impl<'a> From<&'a Webhook> for CreatedObject<'a> {
    fn from(webhook: &'a Webhook) -> Self {
        Self {
            kind: "webhook",
            association: webhook.association,
            created_by: &webhook.created_by,
            root: &webhook.root,
            is_enabled: webhook.enabled,
            disabled_reason: &webhook.disabled_reason,
            paths: UsedPaths::Webhook(webhook),
        }
    }
}

impl CreatedObject<'_> {
    /// Works like [`missing_right`], but needs rights on files only where the object uses them.
    ///
    /// A shared folder hides the entry with its name from the creator, but not from the creator's jobs.
    #[must_use]
    pub fn missing_right(&self, registry: &Registry, scopes: &[Scope]) -> Option<String> {
        let in_view = |view: &AccountView| self.paths.missing_right(view.for_jobs(), scopes);
        find_missing(
            registry,
            self.association,
            self.created_by,
            self.root,
            scopes,
            &in_view,
        )
    }

    /// Returns false if the creator's folders deny a right at or below a path that the settings leave open.
    #[must_use]
    pub fn may_use(&self, registry: &Registry, path: &str, right: Right) -> bool {
        let account =
            account_of_creator(self.created_by).and_then(|id| registry.account(self.association, id));
        let view = account.and_then(|account| partial_view(account).ok()?);
        view.is_none_or(|view| view.for_jobs().rights_below(path).has(right))
    }
}

impl Principal {
    /// Returns true if the user lists everything in a directory below its root, except covered entries.
    #[must_use]
    pub fn oversees(&self, directory: &str) -> bool {
        is_inside(directory, self.root.as_str())
            && self.view.as_ref().is_none_or(|view| {
                view.place_of(directory).is_some_and(|place| place.name.is_root())
                    && view.for_jobs().rights_below(directory).has(Right::List)
            })
    }

    /// Returns true if the user sees the settings and the status of an object.
    ///
    /// Folders never hide a job from its owner. Other users must oversee its root, because a job keeps records of the
    /// paths that it has used earlier.
    #[must_use]
    pub fn sees(&self, object: &CreatedObject<'_>) -> bool {
        if object.kind != ResourceKind::Share.name() && self.is_creator(object.created_by) {
            return is_inside(object.root, self.root.as_str());
        }
        self.oversees(object.root) && self.lists_paths_of(object)
    }

    /// Returns true unless the user's rights or folders hide a part of the paths that an object uses.
    #[must_use]
    pub fn lists_paths_of(&self, object: &CreatedObject<'_>) -> bool {
        self.view
            .as_ref()
            .is_none_or(|view| object.paths.are_listed_by(view))
    }

    /// Checks that the user has some scopes, and their rights on the paths that an object uses.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`], which names the scope or the right.
    pub fn require_for(&self, object: &CreatedObject<'_>, scopes: &[Scope]) -> Result<(), Error> {
        scopes
            .iter()
            .try_for_each(|scope| self.require_somewhere(*scope))?;
        self.require_rights_for(object, scopes)
    }

    /// Works like [`Principal::require_for`], but checks only the rights and folders of an account.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`], which names the right.
    pub fn require_rights_for(&self, object: &CreatedObject<'_>, scopes: &[Scope]) -> Result<(), Error> {
        refuse_missing(self.view.as_deref().and_then(|view| {
            if self.is_creator(object.created_by) {
                object.paths.missing_right(view.for_jobs(), scopes)
            } else {
                object.paths.missing_right(view, scopes)
            }
        }))
    }

    /// Works like [`Principal::require_for`] for an object that the user creates, or changes from `old`.
    ///
    /// `is_empty` returns true if nothing is stored at a path of the tree.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`], which names the scope or the right.
    pub fn require_for_new(
        &self,
        (old, new): (Option<&CreatedObject<'_>>, &CreatedObject<'_>),
        scopes: &[Scope],
        is_empty: &dyn Fn(&TreePath) -> bool,
    ) -> Result<(), Error> {
        scopes
            .iter()
            .try_for_each(|scope| self.require_somewhere(*scope))?;
        let kept = old
            .filter(|old| self.is_creator(old.created_by))
            .map(|old| old.paths);
        let view = self.view.as_deref();
        refuse_missing(view.and_then(|view| new.paths.missing_right_of_new(kept, view, scopes, is_empty)))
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
    let lacks = object.missing_right(registry, scopes)?;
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
    let in_view = |view: &AccountView| right_missing_below(view, root, scopes);
    find_missing(registry, association, created_by, root, scopes, &in_view)
}

fn find_missing(
    registry: &Registry,
    association: AssociationId,
    created_by: &str,
    root: &str,
    scopes: &[Scope],
    in_view: &dyn Fn(&AccountView) -> Option<Right>,
) -> Option<String> {
    if association.is_nil() || created_by == ASSOCIATION_OWNER {
        return None;
    }
    let creator = match account_of_creator(created_by) {
        None => registry.user(association, created_by).map(|user| {
            let has_expired = !user.is_active(clock::now_ms());
            (
                user.enabled,
                has_expired.then_some("has expired"),
                user.scopes,
                &user.root,
            )
        }),
        // A job does not stop while its creator is on holiday, and so is not confirmed by a provider.
        Some(id) => registry.account(association, id).map(|account| {
            let scopes = account.token_scopes().or(account.logins.scopes);
            let has_expired = account.restrictions.has_expired(clock::now_ms());
            let refused = has_left(registry, account).then_some("waits for a login through its provider");
            (
                account.enabled,
                has_expired.then_some("has expired").or(refused),
                scopes,
                &account.chroot,
            )
        }),
    };
    Some(match creator {
        None => "does not exist any more".to_owned(),
        Some((false, ..)) => "is disabled".to_owned(),
        Some((_, Some(end), ..)) => end.to_owned(),
        Some((_, _, granted, own_root)) => match scopes.iter().find(|scope| !granted.has(**scope)) {
            Some(scope) => format!("has no scope {}", scope.name()),
            None if !is_inside(root, own_root) => "may not see its directory any more".to_owned(),
            None => {
                let account = registry.account(association, account_of_creator(created_by)?)?;
                let right = match partial_view(account) {
                    Ok(view) => in_view(view?.as_ref())?.name(),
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
