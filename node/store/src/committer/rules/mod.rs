//! Rules that a command must pass, and the order in which they apply.
//!
//! A rule is a function that may refuse the command, or put rows into its [`Transaction`]. It receives only the state
//! that it needs. The order decides which refusal a client gets, and is the order of the rows in the log.

pub(super) mod anchors;
pub(super) mod bucket_guard;
pub(super) mod claims;
pub(super) mod idempotency;
pub(super) mod job_record;
pub(super) mod links;
pub(super) mod lost_entries;
pub(super) mod offload;
pub(super) mod restricted;
pub(super) mod shares;

use filegrid_tree::{AssociationId, Command, LeavingFile, Spare, TreeError, resolve_with_claims};

use self::claims::ChangeClaims;
use super::commit::{ChangePins, ReplyReceiver, ResolvedChange, priority_of};
use super::transaction::Transaction;
use super::{ChangeSource, Committer, InlineBlob};
use crate::StoreError;
use crate::log::WritePriority;
use crate::resumable::ResumableChange;

impl Committer {
    /// Applies all rules to a command, and appends its change. Takes `pins` only if that succeeds.
    pub(super) fn submit(
        &self,
        association: AssociationId,
        source: &ChangeSource,
        command: &Command,
        inline_blobs: &[InlineBlob],
        pins: &mut ChangePins,
    ) -> Result<ReplyReceiver, StoreError> {
        let priority = priority_of(command);
        let published = &pins.published;
        let mut transaction = self.begin();
        self.check_writable(priority)?;
        self.check_shipping_limit(command)?;

        // 1. Rules for the command.
        idempotency::check_unused(&transaction, source.key.as_deref())?;
        job_record::check_expected(&transaction, source)?;
        let checked = lost_entries::check_retention(&self.lost.borrow(), association, source, command)
            .and_then(|()| bucket_guard::check(&self.event_signal, association, source, command));

        // 2. Resolution. The refusal of a link outranks those of `checked`, the tree and the quota.
        let mut claims = ChangeClaims::default();
        let resolved = checked.and_then(|()| {
            self.resolve_within_room(&transaction, association, source, command, published, &mut claims)
        });
        // An upload by a link replaces nothing, so each operation creates an entry.
        let entries = resolved.as_ref().map_or(0, |resolved| resolved.change.ops.len());
        links::use_up(&mut transaction, association, source, command, entries as u64)?;
        let mut resolved = resolved?;
        // A directory that is emptied becomes an entry of the bin. Even then, a delete must not need a quota.
        if priority != WritePriority::Delete
            && let Err(refusal) = self.check_quota(source, &resolved, published)
        {
            let source = self.without_replaced(association, source, refusal)?;
            claims.lacks_room = true;
            resolved = self.resolve(&transaction, association, &source, command, &claims)?;
            self.check_quota(&source, &resolved, published)?;
        }

        // 3. Rules for the change.
        let change = &resolved.change;
        let id = self.change_id(self.sequence.get() + 1);
        transaction.put(claims.rows.into_inner());
        restricted::keep_restrictions(&mut transaction, source, command, change)?;
        let followed = anchors::follow(
            &mut transaction,
            &self.anchors.borrow(),
            change,
            self.version.get(),
        )?;
        offload::guard_blobs(&self.offloaded, command, change, id.sequence)?;
        idempotency::use_up_by_change(&mut transaction, source, id, published)?;
        let activities = job_record::put_rows(&mut transaction, &self.event_state.borrow(), source, change)?;

        // 4. The log may still refuse the change, so the state in memory follows only afterwards.
        let applied = self.append(resolved, transaction.into_rows(), inline_blobs, pins, priority)?;
        if let Some(end) = activities {
            self.note_activities(association, end);
        }
        self.anchors.borrow_mut().note(followed);
        lost_entries::forget_deleted(&mut self.lost.borrow_mut(), association, command);
        Ok(applied)
    }

    /// Resolves a command, with spare entries of the bin only if they cause no refusal.
    fn resolve_within_room(
        &self,
        transaction: &Transaction<'_>,
        association: AssociationId,
        source: &ChangeSource,
        command: &Command,
        published: &[ResumableChange],
        claims: &mut ChangeClaims,
    ) -> Result<ResolvedChange, StoreError> {
        loop {
            let resolved = self.resolve(transaction, association, source, command, claims);
            let Some(spare) = claims.spare.take().filter(|_| !claims.lacks_room) else {
                return resolved;
            };
            let check = |resolved| {
                if matches!(command, Command::Move { .. } | Command::MoveOver { .. }) {
                    self.check_room_after_rename(association, source, &claims.usage.get())?;
                }
                self.check_quota(source, &resolved, published).map(|()| resolved)
            };
            match resolved.and_then(check) {
                Err(StoreError::Quota(exceeded))
                    if spare == Spare::Superseded && self.drop_surplus(association, &exceeded)? => {}
                Err(StoreError::Quota(_) | StoreError::Tree(TreeError::TooLarge)) => claims.lacks_room = true,
                checked => return checked,
            }
        }
    }

    /// Resolves a command once, with the rules that shape the change itself.
    fn resolve(
        &self,
        transaction: &Transaction<'_>,
        association: AssociationId,
        source: &ChangeSource,
        command: &Command,
        claims: &ChangeClaims,
    ) -> Result<ResolvedChange, StoreError> {
        self.resolve_with(transaction, source, association, |view, stamp, ids| {
            for condition in &source.conditions {
                condition.check(view, association)?;
            }
            let signal = &self.event_signal;
            let claim = |file: LeavingFile<'_>| claims::claim(view, signal, association, file, claims);
            let mut change = resolve_with_claims(view, association, stamp, ids, command, Some(&claim))?;
            if let Some(digests) = &source.digests {
                change.set_digests(digests);
            }
            lost_entries::remove_deleted(view, &self.lost.borrow(), command, &mut change)?;
            Ok(change)
        })
    }
}
