//! Rights that a secret URL passes on, and the check that they still hold.

use std::cell::Cell;

use filegrid_auth::{Principal, Scope, Scopes, rights_of_creator};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_store::{UploadInfo, UploadLink, check_link};
use filegrid_tree::{AssociationId, TreePath};
use uuid::Uuid;

use super::share::OpenShare;
use crate::limits::SESSION_CHECK_INTERVAL_MS;
use crate::{Gate, Grant};

/// Rights that a secret URL passes on. Only the gate creates them.
pub struct Delegation {
    /// Creator of the URL. The root is the directory that the client sees.
    pub(crate) creator: Principal,
    /// Scopes of the client.
    pub(crate) scopes: Scopes,
    /// Entries that the client may use, with everything below them.
    pub(crate) paths: Vec<TreePath>,
    /// Link that the URL belongs to, whose use a change counts; `None` for a resumable upload by a user.
    pub(crate) link: Option<UploadLink>,
    /// Version of the registry in which it was created.
    pub(crate) version: u64,
    /// Share link as it was then.
    pub(super) share: Option<OpenShare>,
    /// Scopes that the creator must keep, unless a share link names them.
    needed: Scopes,
    /// Time of the last check in Unix milliseconds.
    checked_ms: Cell<i64>,
}

impl Delegation {
    /// Returns the rights of a signed link, or of a user's resumable upload, if they still hold.
    pub(super) fn of_creator(
        gate: &Gate,
        (association, name): (AssociationId, (&str, Option<u64>)),
        (scope, needs_link_scope): (Scope, bool),
        paths: Vec<TreePath>,
        link: Option<UploadLink>,
    ) -> Result<Self, Error> {
        let (version, scopes) = (gate.registry().version(), Scopes::of(&[scope]));
        let needed = if needs_link_scope {
            scopes.with(Scope::LinkCreate)
        } else {
            scopes
        };
        Ok(Self {
            creator: present_creator(gate, association, name, needed, &paths, link.as_ref())?,
            scopes,
            paths,
            link,
            version,
            share: None,
            needed,
            checked_ms: Cell::new(clock::now_ms()),
        })
    }

    /// Returns the rights of a visitor to a share link.
    pub(super) fn of_share(share: OpenShare) -> Self {
        Self {
            creator: share.creator.clone(),
            scopes: share.settings.access.visitor_scopes(),
            paths: share.entries.paths().cloned().collect(),
            link: Some(share.upload_link()),
            version: share.version,
            share: Some(share),
            needed: Scopes::default(),
            checked_ms: Cell::new(clock::now_ms()),
        }
    }

    /// Returns true if the rights must be checked although the registry is unchanged.
    ///
    /// The end of a signed link and the fate of a shared entry are rows of the store.
    pub(crate) fn is_due(&self) -> bool {
        clock::now_ms().abs_diff(self.checked_ms.get()) >= SESSION_CHECK_INTERVAL_MS
    }

    /// Makes the next check a complete one.
    pub(crate) fn set_due(&self) {
        self.checked_ms.set(0);
    }

    /// Returns the scopes that are left, unless the rights have ended. The client has `used` some.
    pub(crate) fn check(&self, gate: &Gate, used: Scopes) -> Result<Scopes, Error> {
        let left = if let Some(opened) = &self.share {
            let is_upload = used.has(Scope::FileCreate) || !self.scopes.has(Scope::FileRead);
            opened.check_current(gate, is_upload, used)?.and(self.scopes)
        } else {
            let Principal {
                association, account, ..
            } = self.creator;
            let name = (self.creator.access_key.as_str(), account);
            let present = present_creator(
                gate,
                association,
                name,
                self.needed,
                &self.paths,
                self.link.as_ref(),
            )?;
            check_same_view(&self.creator, &present)?;
            self.scopes
        };
        self.checked_ms.set(clock::now_ms());
        Ok(left)
    }
}

/// Ends a running request if its creator's folders or rights, which chose its files, have changed.
pub(super) fn check_same_view(begun: &Principal, present: &Principal) -> Result<(), Error> {
    if begun.view == present.view {
        return Ok(());
    }
    let detail = "the rights of the link's creator have changed meanwhile: repeat the request";
    Err(Error::Conflict(detail.to_owned()))
}

/// Returns the present rights of a creator, unless they or the signed link have ended.
fn present_creator(
    gate: &Gate,
    association: AssociationId,
    name: (&str, Option<u64>),
    needed: Scopes,
    paths: &[TreePath],
    link: Option<&UploadLink>,
) -> Result<Principal, Error> {
    if let Some(link) = link {
        check_link(gate.store().view().as_ref(), association, &link.id)?;
    }
    rights_of_creator(&gate.registry().current(), association, name, needed, paths)
}

impl Gate {
    /// Returns the grant for a request to the URL of a resumable upload.
    ///
    /// An upload by a share link gets the present limits and directory of the link, in `info` too. It may continue
    /// after the link has expired.
    ///
    /// # Errors
    ///
    /// [`Error::Gone`] if its link has ended or was narrowed, [`Error::Forbidden`] if its creator has lost the right.
    pub fn upload_grant(&self, association: AssociationId, info: &mut UploadInfo) -> Result<Grant, Error> {
        let (root, path) = (TreePath::from_walk(&info.root), TreePath::from_walk(&info.path));
        let Some(begun) = info.link.as_ref().filter(|link| link.share.is_some()) else {
            let creator = (association, (info.creator.as_str(), info.account));
            let scope = (Scope::FileCreate, info.link.is_some());
            let delegation = Delegation::of_creator(self, creator, scope, vec![path], info.link.clone())?;
            return Ok(Grant::Delegated(Box::new(delegation)));
        };
        let share = OpenShare::find(self, Uuid::try_parse(&begun.id).unwrap_or_default())?;
        let directory = share.continue_upload(begun, &root)?;
        // A shared folder of the link's creator lies elsewhere, and does not move with the directory.
        let below = path.strip_prefix(&root);
        let path = below.map_or(path, |below| directory.join(&below));
        (info.root, info.path) = (directory.to_string(), path.to_string());
        info.link = Some(share.upload_link());
        Ok(Grant::Delegated(Box::new(Delegation {
            scopes: Scopes::of(&[Scope::FileCreate]),
            paths: vec![path],
            ..Delegation::of_share(share)
        })))
    }
}
