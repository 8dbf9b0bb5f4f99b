//! Lets flows and bucket mirrors keep the versions that they owe, in the change that replaces them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use filegrid_tree::{AssociationId, Claim, LeavingFile, Spare, View};

use crate::EventSignal;
use crate::committer::consumer_rows::ConsumerRow;
use crate::usage::Usage;

/// Knows which versions of files are still needed. Committers call it, so it must not wait.
pub trait Claimant: Send + Sync {
    /// Returns the claim on a version, and rows of consumers that are stored with the change.
    ///
    /// The change may be resolved again, or refused. Without `has_room` the claim must not use the bin.
    fn claim(
        &self,
        view: &dyn View,
        association: AssociationId,
        file: LeavingFile<'_>,
        has_room: bool,
    ) -> (Claim, Vec<ConsumerRow>);
}

/// Claims on the files of one change.
#[derive(Default)]
pub(super) struct ChangeClaims {
    /// True if neither the quota nor the size of the change leaves room for spare entries of the bin.
    pub(super) lacks_room: bool,
    /// The most valuable kind among these entries.
    pub(super) spare: Cell<Option<Spare>>,
    /// Usage of the last of them.
    pub(super) usage: Cell<Usage>,
    pub(super) rows: RefCell<BTreeMap<Vec<u8>, Option<Vec<u8>>>>,
}

/// Asks for the claim on a version, and adds it to those of its change.
pub(super) fn claim(
    view: &dyn View,
    signal: &EventSignal,
    association: AssociationId,
    file: LeavingFile<'_>,
    claims: &ChangeClaims,
) -> Claim {
    let flows = signal.claimant.get().map(|flows| &**flows);
    let mirrors = signal.bucket_guard.get().map(|guard| &**guard as &dyn Claimant);
    let mut claim = Claim::default();
    for claimant in flows.into_iter().chain(mirrors) {
        let (own, rows) = claimant.claim(view, association, file, !claims.lacks_room);
        claims.rows.borrow_mut().extend(rows);
        claim.held_as.extend(own.held_as);
        claim.spare = claim.spare.or(own.spare);
        claim.is_withdrawn |= own.is_withdrawn;
    }
    if claims.spare.get().is_none() || claim.spare == Some(Spare::Superseded) {
        claims.spare.set(claim.spare);
    }
    if claim.spare.is_some() {
        claims.usage.set(Usage::of_row(file.row));
    }
    claim
}
