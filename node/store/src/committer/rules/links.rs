//! Signed links that have ended: one for an upload ends with its file, and users revoke others.
//!
//! Nodes store no other links, because the URL of a link has all its facts.
//!
//! # Layout
//!
//! Row of a consumer: `w`, `s`, association (16), ID of the link as text; time in Unix milliseconds until which the row
//! is needed (8, little endian).
//!
//! `wye`, association (16): time before which the node may have forgotten uses and revocations of links (8).
//!
//! # Crash
//!
//! The change of an uploaded file and the row of its link are in one batch of the log. After a crash there are both or
//! none.

use filegrid_base::clock;
use filegrid_tree::{AssociationId, Command, View};
use serde::{Deserialize, Serialize};

use super::shares::{ShareLimits, count_uploads};
use crate::committer::transaction::Transaction;
use crate::{ChangeSource, Consumer, StoreError};

/// Link by which a file is uploaded: a signed link, which ends with that file, or a share link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UploadLink {
    /// ID of the link.
    pub id: String,
    /// Time in Unix milliseconds until which the upload must be complete.
    pub until_ms: i64,
    /// Maximum size of the file in bytes.
    pub max_bytes: Option<u64>,
    /// Text that the events of the upload have; may be empty.
    pub reference: String,
    /// Limits of a share link; `None` for a signed link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share: Option<ShareLimits>,
}

/// Returns the row that ends a link, for [`EventLog::write`](crate::EventLog::write).
///
/// `until_ms` is the time in Unix milliseconds until which the link could be used otherwise.
#[must_use]
pub fn ended_link_row(association: AssociationId, id: &str, until_ms: i64) -> (Vec<u8>, Option<Vec<u8>>) {
    (key(association, id), Some(until_ms.to_le_bytes().to_vec()))
}

/// Checks that a link was neither used up nor revoked.
///
/// # Errors
///
/// [`StoreError::LinkEnded`], or the tree cannot be read.
pub fn check_link(view: &dyn View, association: AssociationId, id: &str) -> Result<(), StoreError> {
    if view.get(&key(association, id), &mut |_| {})? {
        return Err(StoreError::LinkEnded);
    }
    Ok(())
}

/// Returns the row that ends the links whose uses a node has lost: all that were created before a time.
#[must_use]
pub fn forgotten_uses_row(association: AssociationId, before_ms: i64) -> (Vec<u8>, Option<Vec<u8>>) {
    (
        Consumer::ForgottenLinks.key(&[association.as_bytes()]),
        Some(before_ms.to_le_bytes().to_vec()),
    )
}

/// Returns the time before which uses of links may be forgotten, in Unix milliseconds; 0 if none are.
///
/// # Errors
///
/// If the tree cannot be read.
pub fn uses_forgotten_at(view: &dyn View, association: AssociationId) -> Result<i64, StoreError> {
    let mut before_ms = 0;
    let key = Consumer::ForgottenLinks.key(&[association.as_bytes()]);
    view.get(&key, &mut |value| {
        before_ms = value.try_into().map_or(0, i64::from_le_bytes);
    })?;
    Ok(before_ms)
}

fn key(association: AssociationId, id: &str) -> Vec<u8> {
    Consumer::EndedLink.key(&[association.as_bytes(), id.as_bytes()])
}

/// Ends the link of an upload, unless it has ended already. A share link counts the upload instead.
pub(super) fn use_up(
    transaction: &mut Transaction<'_>,
    association: AssociationId,
    source: &ChangeSource,
    command: &Command,
    entries: u64,
) -> Result<(), StoreError> {
    let Some(link) = &source.link else { return Ok(()) };
    if let Some(limits) = &link.share {
        return count_uploads(transaction, association, link, limits, command, entries);
    }
    check_link(transaction, association, &link.id)?;
    if link.until_ms <= clock::now_ms() {
        return Err(StoreError::LinkEnded);
    }
    transaction.put([ended_link_row(association, &link.id, link.until_ms)]);
    Ok(())
}
