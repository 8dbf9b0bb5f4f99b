//! `Role` in the request for an account: expands it into ordinary values, and lists the overrides.
//!
//! The usual checks run between the two steps, so a role lets nobody give more than a plain request could.

use std::borrow::Cow;
use std::collections::BTreeSet;

use filegrid_auth::Principal;
use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_common::cluster_version::Level;
use filegrid_common::registry::{
    Account, AccountChange, AccountValues, FOLDER_FIELD, FieldSet, LoginChange, Membership, MembershipChange,
    NAME_PLACEHOLDER, NewAccount, Registry, Role, path_for,
};
use filegrid_tree::{AssociationId, TreePath};
use serde::Serialize;

use super::parse_root;
use super::request::{AccountRequest, missing_field};

/// Role and overrides in a response.
#[derive(Serialize)]
pub(crate) struct MembershipJson<'a> {
    role: &'a str,
    overrides: &'a FieldSet,
}

impl<'a> MembershipJson<'a> {
    pub(crate) fn of(account: &'a Account) -> Option<Self> {
        let Membership { role, overrides, .. } = account.logins.membership.as_deref()?;
        Some(Self { role, overrides })
    }
}

/// Roots and folders of an association's accounts.
///
/// A role must not give a further account one of them, or a directory above one.
pub(crate) struct TakenPaths<'a> {
    pub(crate) registry: &'a Registry,
    pub(super) association: AssociationId,
    /// Read at the first claim, which most requests never make.
    paths: Option<BTreeSet<Cow<'a, str>>>,
}

impl<'a> TakenPaths<'a> {
    pub(crate) fn new(registry: &'a Registry, association: AssociationId) -> Self {
        Self {
            registry,
            association,
            paths: None,
        }
    }

    fn paths(&mut self) -> &mut BTreeSet<Cow<'a, str>> {
        self.paths.get_or_insert_with(|| {
            self.registry
                .accounts_of(self.association)
                .flat_map(|account| paths_of(account))
                .map(Cow::Borrowed)
                .collect()
        })
    }

    /// Adds the root of an account that is only planned.
    pub(super) fn add_root(&mut self, account: &NewAccount) {
        self.paths().insert(account.chroot.clone().into());
    }

    /// Claims the personal folders of a role, and a personal root, for a new or an existing account.
    pub(crate) fn claim(
        &mut self,
        role: &Role,
        membership: &Membership,
        root: Option<&str>,
        account: Option<&Account>,
    ) -> Result<(), Error> {
        let mut grant = role.grant.clone();
        let is_overridden = |name: &str| membership.overrides.contains(&format!("{FOLDER_FIELD}{name}"));
        grant
            .folders
            .retain(|folder| !is_overridden(folder.name.trim_matches('/')));
        let personal = grant.personal_folders(&TreePath::root(), &membership.directory_name);
        let personal = personal.map_err(|reason| Error::BadRequest(format!("Username: {reason}")))?;
        let mut wanted: Vec<_> = personal.into_iter().map(|path| ("Folders", path)).collect();
        wanted.extend(root.map(|root| ("Chroot", root.to_owned())));
        let is_own = |path: &str| account.is_some_and(|account| paths_of(account).any(|own| own == path));
        wanted.retain(|(_, path)| !is_own(path));
        if wanted.is_empty() {
            return Ok(());
        }
        let taken = self.paths();
        for (field, path) in &wanted {
            // The character `0` follows the slash.
            let mut below = taken.range(Cow::from(format!("{path}/"))..Cow::from(format!("{path}0")));
            if taken.contains(path.as_str()) || below.any(|other| !is_own(other)) {
                return Err(Error::Conflict(format!(
                    "{field}: another account has the directory that the role gives to this name, or one below it; \
                     choose another name or directory"
                ))
                .with(ErrorCode::Conflict.at(field)));
            }
        }
        taken.extend(wanted.into_iter().map(|(_, path)| Cow::Owned(path)));
        Ok(())
    }
}

fn paths_of(account: &Account) -> impl Iterator<Item = &str> {
    let folders = account.file_rights.folders.iter();
    std::iter::once(&*account.chroot).chain(folders.filter_map(|folder| folder.path.as_deref()))
}

/// Returns the role with a name.
///
/// # Errors
///
/// [`Error::BadRequest`], which lists the roles.
pub(crate) fn find_role(registry: &Registry, association: AssociationId, name: &str) -> Result<Role, Error> {
    registry.role(association, name).ok_or_else(|| {
        let names: Vec<_> = registry
            .roles(association)
            .into_iter()
            .map(|role| role.name)
            .collect();
        Error::BadRequest(format!("Role: expected one of {}", names.join(", ")))
    })
}

/// Role that an account has after a request.
pub(crate) struct Assignment {
    role: Role,
    /// Membership afterwards. Its overrides are the fields of the request until they are settled.
    membership: Membership,
    /// Values that the role gives the account.
    granted: AccountValues,
    /// False below the cluster version 0.6, where a role only supplies values.
    ///
    /// The rollback then stays possible.
    is_stored: bool,
}

impl Assignment {
    fn new(registry: &Registry, role: Role, name: &str, named: FieldSet) -> Result<Self, Error> {
        Ok(Self {
            granted: role.values_for(name)?,
            membership: Membership {
                role: role.name.clone(),
                directory_name: name.to_owned(),
                overrides: named,
            },
            role,
            is_stored: registry.cluster_version() >= Level::V0_6,
        })
    }

    /// Reads the role of a new account, or of the replacement of an `old` one. Fills in its root.
    ///
    /// The request's paths must be those of the tree. `caller` is `None` for the operator.
    pub(crate) fn for_new(
        taken: &mut TakenPaths<'_>,
        caller: Option<&Principal>,
        old: Option<&Account>,
        request: &mut AccountRequest,
    ) -> Result<Option<Self>, Error> {
        let Some(name) = request.role.take().flatten().filter(|name| !name.is_empty()) else {
            return Ok(None);
        };
        let role = find_role(taken.registry, taken.association, &name)?;
        let username = request
            .username
            .as_deref()
            .ok_or_else(|| missing_field("Username"))?;
        let name = old.map_or(username, directory_name);
        let assignment = Self::new(taken.registry, role, name, request.named_fields()?)?;
        // A role only proposes the root. Otherwise its edit would separate accounts from their files.
        let own = request.chroot.take().or(old.map(|old| old.chroot.clone()));
        let is_proposed = own.is_none();
        request.chroot = own.or(assignment.role.grant.chroot.clone());
        let is_personal = assignment.name_root(request)?;
        if let Some(caller) = caller.filter(|_| is_proposed)
            && let Some(root) = &mut request.chroot
        {
            *root = parse_root(caller, "Chroot", root)?;
        }
        // The name of an existing account gets the plainer refusal of the registry.
        let state = taken.registry.association_state(taken.association);
        let namesake = state.and_then(|state| state.account_named(&assignment.membership.directory_name));
        if old.is_some() || namesake.is_none() {
            let root = request.chroot.as_deref().filter(|_| is_personal);
            taken.claim(&assignment.role, &assignment.membership, root, old)?;
        }
        if !assignment.membership.overrides.contains("accessRights") {
            request.access_rights = Some(assignment.granted.access);
        }
        Ok(Some(assignment))
    }

    /// Replaces `{name}` in the root of a request. Returns true if the root has it.
    fn name_root(&self, request: &mut AccountRequest) -> Result<bool, Error> {
        let Some(root) = request
            .chroot
            .as_mut()
            .filter(|root| root.contains(NAME_PLACEHOLDER))
        else {
            return Ok(false);
        };
        let named = path_for(&TreePath::root(), root, &self.membership.directory_name);
        *root = named.map_err(|reason| Error::BadRequest(format!("Username: {reason}")))?;
        Ok(true)
    }

    /// Gives a new account the role's values, except for the fields and folders of its request.
    pub(crate) fn expand(&self, account: &mut NewAccount) {
        let mut values = self.granted.clone();
        values.take(&(&*account).into(), |field| {
            self.membership.overrides.contains(field)
        });
        values.write_new(account);
    }

    /// Stores the role in a new account, once all its values are final.
    pub(crate) fn settle(mut self, account: &mut NewAccount) {
        self.membership.overrides = self.granted.differences(&(&*account).into());
        if self.is_stored {
            account.logins.membership = Some(Box::new(self.membership));
            account.role_revision = self.role.revision;
        }
    }
}

/// Returns the text for `{name}` in the roles of an account.
fn directory_name(account: &Account) -> &str {
    let membership = account.logins.membership.as_deref();
    membership.map_or(&account.username, |membership| &membership.directory_name)
}

/// Effect of a request on the role of an existing account.
pub(crate) enum RoleChange {
    /// It has no role afterwards.
    Without,
    /// It keeps its role.
    Stays(Assignment),
    /// It gets a role, or another one.
    Joins(Assignment),
}

impl RoleChange {
    /// Reads the role in the change of an account.
    pub(crate) fn of(
        registry: &Registry,
        account: &Account,
        request: &mut AccountRequest,
    ) -> Result<Self, Error> {
        let wanted = request.role.take().unwrap_or(account.role().map(str::to_owned));
        let Some(name) = wanted.filter(|name| !name.is_empty()) else {
            return Ok(Self::Without);
        };
        let role = find_role(registry, account.association, &name)?;
        let assignment = Assignment::new(registry, role, directory_name(account), request.named_fields()?)?;
        let is_personal = assignment.name_root(request)?;
        let stays = account.role() == Some(&assignment.role.name);
        if is_personal || !stays {
            let root = request.chroot.as_deref().filter(|_| is_personal);
            let mut taken = TakenPaths::new(registry, account.association);
            taken.claim(&assignment.role, &assignment.membership, root, Some(account))?;
        }
        Ok(if stays {
            Self::Stays(assignment)
        } else {
            Self::Joins(assignment)
        })
    }

    /// Adds the values of a new role to a change.
    ///
    /// The account keeps its own limits, restrictions and options.
    pub(crate) fn expand(&self, account: &Account, change: &mut AccountChange) {
        let old = AccountValues::from(account);
        let requested = old.with(change);
        let new = match self {
            Self::Without => return,
            // Without the values that it repeats, the change cannot undo an edit of the role that comes between.
            Self::Stays(_) => requested,
            Self::Joins(Assignment {
                granted, membership, ..
            }) => {
                let own = match &account.logins.membership {
                    Some(former) => former.overrides.clone(),
                    None => old.differences(&AccountValues::default()),
                };
                let is_own = |field: &str| own.contains(field) && !AccountValues::is_right(field);
                // As in any change, the folders are the whole list. Otherwise a repeated request would differ.
                let is_listed =
                    |field: &str| change.file_rights.folders.is_some() && field.starts_with(FOLDER_FIELD);
                let mut new = granted.clone();
                new.take(&requested, |field| {
                    membership.overrides.contains(field) || is_own(field) || is_listed(field)
                });
                new
            }
        };
        new.write_change(&old, change);
    }

    /// Adds the role and its overrides to a change, once all its values are final.
    pub(crate) fn settle(self, account: &Account, change: &mut AccountChange) {
        let old = account.logins.membership.as_deref();
        let before = AccountValues::from(account);
        let after = before.with(change);
        let is_bound = |step: &LoginChange| matches!(step, LoginChange::Identity(Some(_)));
        let assignment = match self {
            Self::Without => None,
            // The rules of a provider decide from now on.
            Self::Stays(_) if change.logins.iter().any(is_bound) => None,
            Self::Stays(mut assignment) => {
                // An account may still lack the last edit of its role. Those differences are no overrides.
                let differing = assignment.granted.differences(&after);
                let changed = before.differences(&after);
                let named = std::mem::take(&mut assignment.membership.overrides);
                let kept = old.into_iter().flat_map(|old| &old.overrides);
                let candidates = kept.chain(&changed).filter(|field| {
                    differing.contains(*field) || !(named.contains(*field) || changed.contains(*field))
                });
                assignment.membership.overrides = candidates.cloned().collect();
                Some(assignment)
            }
            Self::Joins(mut assignment) => {
                assignment.membership.overrides = assignment.granted.differences(&after);
                Some(assignment).filter(|assignment| assignment.is_stored)
            }
        };
        let step = MembershipChange {
            old: old.cloned(),
            role_revision: assignment
                .as_ref()
                .map_or(0, |assignment| assignment.role.revision),
            new: assignment.map(|assignment| assignment.membership),
        };
        if step.old != step.new || (step.new.is_some() && before != after) {
            // The change has all folders as they were read, and must not undo a later edit of the role.
            if step.new.is_some() && change.file_rights.folders.is_some() {
                change
                    .logins
                    .insert(0, LoginChange::ExpectVersion(account.version));
            }
            change.logins.push(LoginChange::Membership(Box::new(step)));
        }
    }
}
