//! Opens and revokes signed links.

use filegrid_auth::{LinkId, LinkMethod, Scope, SecretBox, SignedLink, missing_link};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_store::{UploadLink, ended_link_row, uses_forgotten_at};
use filegrid_tree::TreePath;

use super::Delegation;
use crate::gate::parent_in;
use crate::limits::TUS_UPLOAD_LIFETIME_MS;
use crate::{Gate, Grant, UserFiles};

/// Returns the scope that a signed link passes on.
#[must_use]
pub fn link_scope(method: LinkMethod) -> Scope {
    match method {
        LinkMethod::Download | LinkMethod::Zip => Scope::FileRead,
        LinkMethod::Upload => Scope::FileCreate,
    }
}

/// Returns the time until which uploads that have begun before the end of a link can be completed.
pub(super) fn uploads_end_ms(expires_at: i64) -> i64 {
    expires_at.saturating_add(TUS_UPLOAD_LIFETIME_MS)
}

impl Gate {
    /// Returns the grant for a request to a signed link.
    ///
    /// Its root is the directory of the link, so that no error shows a path above it.
    ///
    /// # Errors
    ///
    /// [`Error::Gone`] if the link has ended, [`Error::Forbidden`] if its creator has lost the right to it.
    pub fn link_grant(&self, link: &SignedLink) -> Result<Grant, Error> {
        if link.expires_at <= clock::now_ms() {
            return Err(Error::Gone("the link has expired".to_owned()).with(ErrorCode::LinkExpired));
        }
        if link.created_at < uses_forgotten_at(self.store().view().as_ref(), link.association)? {
            return Err(Error::Gone(
                "the link has ended: the server was restored after it was created".to_owned(),
            )
            .with(ErrorCode::LinkServerRestored));
        }
        let upload = UploadLink {
            id: link.id.clone(),
            until_ms: uploads_end_ms(link.expires_at),
            max_bytes: link.max_bytes,
            reference: link.reference.clone(),
            share: None,
        };
        let paths = link.paths.iter().map(|path| TreePath::from_walk(path));
        let creator = (link.association, (link.creator.as_str(), link.account));
        // Webhooks create only links for one file, and need no scope for that.
        let needs_link_scope = link.is_requested || link.method != LinkMethod::Download;
        let scope = (link_scope(link.method), needs_link_scope);
        let mut delegation = Delegation::of_creator(self, creator, scope, paths.collect(), Some(upload))?;
        let first = delegation.paths.first().ok_or_else(missing_link)?;
        let is_directory = link.method == LinkMethod::Upload || *first == delegation.creator.root;
        let parent = (!is_directory).then(|| parent_in(delegation.creator.view.as_deref(), first));
        delegation.creator.root = parent.unwrap_or_else(|| first.clone());
        Ok(Grant::Delegated(Box::new(delegation)))
    }
}

impl UserFiles {
    /// Revokes a signed link, also one that has ended already.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] if the root of the user does not contain that of the creator, or the log fails.
    pub async fn revoke_link(&self, secrets: &SecretBox, id: &str) -> Result<(), Error> {
        self.require(Scope::LinkCreate)?;
        let association = self.association();
        let facts = LinkId::unseal(secrets, association, id)?;
        if self.check_reach(&facts.root).is_err() {
            return Err(missing_link());
        }
        let until_ms = uploads_end_ms(facts.expires_at);
        if until_ms > clock::now_ms() {
            let row = ended_link_row(association, id, until_ms);
            self.store().event_log().write(association, vec![row]).await?;
        }
        Ok(())
    }
}
