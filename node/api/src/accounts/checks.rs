//! Checks that a new or changed account gets nothing that its manager lacks.

use std::sync::Arc;

use filegrid_auth::Principal;
use filegrid_base::error::Error;
use filegrid_common::registry::{
    Account, AccountChange, AccountLogins, Author, Edit, FileRights, FileRightsChange, LoginChange,
    NewAccount, RestrictionsChange, Rights,
};
use filegrid_tree::TreePath;

use super::folders::{
    inherit_restrictions, refuse_opening, refuse_redirection, require_file_rights, require_file_scopes,
};
use super::guards::{CallerGuards, sets_credentials};
use super::membership::{Assignment, TakenPaths};
use super::request::AccountRequest;
use crate::Api;
use crate::control::{is_empty, require_control};

/// Manager who creates accounts, or replaces them by a configuration.
pub(crate) struct Creator<'a> {
    /// `None` for the operator.
    pub(crate) caller: Option<&'a Principal>,
    pub(crate) author: Author,
    /// Also has the registry from which roles and guards come.
    pub(crate) taken: TakenPaths<'a>,
}

impl Creator<'_> {
    /// Returns the account for a request whose paths are resolved. `old` is the account that it replaces.
    pub(crate) fn plan(
        &mut self,
        mut request: AccountRequest,
        password_hash: Edit,
        old: Option<&Account>,
    ) -> Result<NewAccount, Error> {
        let assignment = Assignment::for_new(&mut self.taken, self.caller, old, &mut request)?;
        let mut account = request.into_new(password_hash, &self.author)?;
        if let Some(assignment) = &assignment {
            assignment.expand(&mut account);
        }
        if let Some(caller) = self.caller {
            caller.require_grantable(account.logins.scopes)?;
            limit_to_caller(caller, &mut account)?;
            let guards = CallerGuards::of(self.taken.registry, caller)?;
            match old {
                None => guards.pass_on(&mut account)?,
                Some(old) => guards.keep_inherited(old, &mut account),
            }
        }
        if let Some(assignment) = assignment {
            assignment.settle(&mut account);
        }
        Ok(account)
    }
}

impl Api {
    /// Checks that the caller may make a change, and adds the restrictions that the account inherits.
    ///
    /// `is_opening` is the result of [`opens_files`] for the request.
    pub(crate) fn check_update(
        &self,
        caller: &Principal,
        account: &Account,
        change: &mut AccountChange,
        is_opening: bool,
    ) -> Result<(), Error> {
        check_new_rights(&self.grantor(caller, account.id), account, change, is_opening)?;
        let guards = CallerGuards::of(&self.registrar.current(), caller)?;
        check_change((caller, &guards), account, change)?;
        let is_empty = |path: &TreePath| is_empty(&self.gate, caller, path);
        refuse_redirection(caller, (account, change), &is_empty)?;
        guards.pin(caller, account, change);
        let access = change.access.unwrap_or(account.access);
        let rights = rights_after(account, change);
        let view = rights.view(access, change.chroot.as_ref().unwrap_or(&account.chroot))?;
        refuse_opening(self, caller, account, &view)
    }

    /// Returns the caller with the rights that it may give to an account.
    ///
    /// A caller that removes a folder of its own gets the covered name back, if nothing is stored there.
    fn grantor(&self, caller: &Principal, account: u64) -> Principal {
        let mut grantor = caller.clone();
        if let Some(view) = grantor.view.as_mut().filter(|_| caller.account == Some(account)) {
            *view = Arc::new(view.uncovered(|path| is_empty(&self.gate, caller, path)));
        }
        grantor
    }
}

/// Checks the scopes for a new account before its password is hashed, and resolves its paths.
pub(super) fn check_new(caller: &Principal, request: &mut AccountRequest) -> Result<(), Error> {
    let rights = request
        .rights
        .apply_to(None)
        .or(request.access_rights.map(Rights::from));
    require_file_scopes(caller, rights.unwrap_or_default())?;
    caller.require_grantable(request.scopes.unwrap_or_default())?;
    request.resolve_paths(caller)
}

/// Gives a new account the restrictions of the caller's folders, and refuses any further right.
fn limit_to_caller(caller: &Principal, account: &mut NewAccount) -> Result<(), Error> {
    let root = (account.access, account.chroot.as_str());
    inherit_restrictions(caller, root, &mut account.file_rights)?;
    require_file_rights(caller, root, &account.file_rights)?;
    require_control(
        caller,
        &account.file_rights.view(root.0, root.1)?,
        account.logins.scopes,
    )
}

/// Returns the rights that `account` has once `change` applies.
fn rights_after(account: &Account, change: &AccountChange) -> FileRights {
    let new_access = change.access.filter(|new| *new != account.access);
    account.file_rights.with(&change.file_rights, new_access)
}

/// Works like [`limit_to_caller`] for a change that gives further rights, or that `is_opening`.
fn check_new_rights(
    caller: &Principal,
    account: &Account,
    change: &mut AccountChange,
    is_opening: bool,
) -> Result<(), Error> {
    let root = (
        change.access.unwrap_or(account.access),
        change.chroot.as_ref().unwrap_or(&account.chroot).as_str(),
    );
    let mut rights = rights_after(account, change);
    if account.logins.identity.is_some()
        && change.file_rights != FileRightsChange::default()
        && rights != account.file_rights
    {
        let detail =
            "Folders: the rules of the provider set the Rights and Folders of this account; change those";
        return Err(Error::BadRequest(detail.to_owned()));
    }
    let gains = account
        .view()?
        .first_excess_of(&rights.view(root.0, root.1)?)
        .is_some();
    if !is_opening && !gains {
        // A manager that loses a folder gains control there.
        return require_control(caller, &rights.view(root.0, root.1)?, account.logins.scopes);
    }
    if gains && caller.view.is_some() {
        inherit_restrictions(caller, root, &mut rights)?;
        change.file_rights = rights.clone().into();
    }
    require_file_rights(caller, root, &rights)?;
    let granted = change.logins.iter().find_map(|step| match step {
        LoginChange::Scopes(scopes) => Some(*scopes),
        _ => None,
    });
    let scopes = granted.unwrap_or(account.logins.scopes);
    require_control(caller, &rights.view(root.0, root.1)?, scopes)?;
    caller.require_grantable(scopes)
}

/// Checks that a change gives the caller neither the rights of the account, nor looser guards.
pub(super) fn check_change(
    (caller, guards): (&Principal, &CallerGuards),
    account: &Account,
    change: &AccountChange,
) -> Result<(), Error> {
    if sets_credentials(account, change) {
        // Also those that the same change removes: its owner may get them back, and the password would stay.
        require_file_rights(caller, (account.access, &account.chroot), &account.file_rights)?;
        caller.require_grantable(account.logins.scopes)?;
        require_control(caller, &account.view()?, account.logins.scopes)?;
        if caller.account == Some(account.id) {
            caller.require_fresh_login()?;
        }
    }
    guards.check_change(account, change)
}

/// Returns true if a change may give somebody access to files.
///
/// That is any change but a new description or limit, disabling the account, or removing a password, a key or a
/// right. Other networks, restrictions and SHA-1 count: they may let somebody in who has the password or a key.
pub(crate) fn opens_files(change: &AccountChange, old: &AccountLogins) -> bool {
    let opens = |step: &LoginChange| match step {
        LoginChange::Scopes(scopes) => scopes.and(old.scopes) != *scopes,
        LoginChange::SelfService(false)
        | LoginChange::Email(None)
        | LoginChange::MustChangePassword(true)
        | LoginChange::ExpectVersion(_)
        | LoginChange::Membership(_) => false,
        _ => true,
    };
    change.username.is_some()
        || change.access.is_some()
        || change.chroot.is_some()
        || matches!(change.password_hash, Edit::Set(_))
        || matches!(change.rsa_key, Edit::Set(_))
        || change.enabled == Some(true)
        || change.allow_sha1 == Some(true)
        || change.limits.allowed_networks != Edit::Keep
        || change.restrictions != RestrictionsChange::default()
        || change.logins.iter().any(opens)
}
