//! Control over accounts and API users: a folder gives none over a user with more rights in it.
//!
//! Outside its folders, a caller's scopes decide. So a help desk needs no right on files to disable an account.

use filegrid_auth::{Principal, Scope, Scopes};
use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_common::registry::{AccountView, Registry, Resource, Rights};
use filegrid_files::Gate;
use filegrid_tree::TreePath;
use uuid::Uuid;

use crate::jobs::Job;

/// Checks that the caller has, in each of its folders, the rights of another user.
///
/// # Errors
///
/// [`Error::Forbidden`], which names the folder.
pub(crate) fn require_control(caller: &Principal, user: &AccountView, scopes: Scopes) -> Result<(), Error> {
    let Some(own) = &caller.view else {
        return Ok(());
    };
    // Such a user controls all accounts outside its own folders, whatever its rights on files are.
    let manages = scopes.has(Scope::AccountUpdate) || scopes.has(Scope::AccountDelete);
    let exceeded = own.places().chain(user.places()).find_map(|border| {
        let path = border.path.as_str();
        let folder = own.place_of(path).filter(|place| !place.name.is_root())?;
        let place = user.place_of(path)?;
        let needed = if manages && place.name.is_root() {
            Rights::ALL
        } else {
            place.rights
        };
        (!folder.rights.contains(needed)).then_some(&folder.name)
    });
    exceeded.map_or(Ok(()), |name| {
        Err(Error::Forbidden(format!(
            "cannot manage this user: it may do more than you in your folder {name}; ask an administrator with all \
             rights there"
        )))
    })
}

/// Returns true if nothing is stored at a path of the tree. Only the home node can tell.
pub(crate) fn is_empty(gate: &Gate, caller: &Principal, path: &TreePath) -> bool {
    let association = caller.association;
    let usage = || gate.usage(association, Some((caller.account?, path))).ok();
    matches!(gate.registry().remote_home(association), Ok(None))
        && usage().is_some_and(|usage| usage.entries == 0 && usage.bytes == 0)
}

/// Refuses targets and keys by which a caller with folders would reach the files of other jobs.
///
/// `used` are the former `uses` of the resource, which may stay.
///
/// # Errors
///
/// [`Error::Forbidden`], which names the target or key.
pub(crate) fn check_shared_uses(
    caller: &Principal,
    registry: &Registry,
    resource: &Resource,
    used: &[Uuid],
) -> Result<(), Error> {
    let association = resource.association;
    // No flow fetches from a target of the operator.
    let is_new = |id: &&Uuid| !used.contains(id) && registry.resource(association, **id).is_some();
    for id in resource.uses.iter().filter(is_new) {
        for job in Job::all(registry, association) {
            if matches!(job, Job::Resource(row) if row.uses.contains(id))
                && !caller.is_creator(job.object().created_by)
                && caller
                    .require_rights_for(&job.object(), &job.needed_scopes()?)
                    .is_err()
            {
                return Err(Error::Forbidden(format!(
                    "cannot use the target or key {id}: another job uses it for files on which you lack rights; \
                     create one of your own"
                )));
            }
        }
    }
    Ok(())
}

/// Checks that the caller has the root `/`, and neither `Rights` nor folders.
///
/// `reason` says why it needs that.
///
/// # Errors
///
/// [`Error::Forbidden`].
pub(crate) fn require_whole_tree(caller: &Principal, reason: &str) -> Result<(), Error> {
    if caller.has_whole_tree() {
        return Ok(());
    }
    let detail = format!("{reason}, so this needs a user without a root directory, Rights or Folders");
    Err(Error::Forbidden(detail).with(ErrorCode::RootRestricted))
}
