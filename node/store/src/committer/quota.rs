//! Checks quotas.
//!
//! The committer is the only writer of an association, and knows its usage after all queued changes. So changes that
//! arrive at the same time cannot exceed a quota together.

use filegrid_tree::{AssociationId, Bin, Row, TreePath, lookup};

use super::commit::ResolvedChange;
use super::transaction::Transaction;
use super::{ChangeSource, Committer};
use crate::StoreError;
use crate::resumable::ResumableChange;
use crate::usage::{Quota, QuotaCheck, QuotaOwner, StoredAmount, Usage, UsageKey};

/// Usage of an association after all queued changes.
struct QueuedUsage<'a> {
    committer: &'a Committer,
    association: AssociationId,
    transaction: Transaction<'a>,
}

impl Committer {
    /// Refuses a change by which the association or the account of its source would exceed a quota.
    ///
    /// `published` ends the upload resources whose file the change publishes. Their bytes count already.
    pub(super) fn check_quota(
        &self,
        source: &ChangeSource,
        resolved: &ResolvedChange,
        published: &[ResumableChange],
    ) -> Result<(), StoreError> {
        let Some(quota) = &source.quota else { return Ok(()) };
        let ResolvedChange { change, usage } = resolved;
        let (association, queued) = (change.association, self.queued_usage(change.association));
        let key = UsageKey::total(association);
        let total = queued.usage(&key)?;
        let growth = usage.get(&key).unwrap_or(total).minus(&total);
        let entries = match &quota.account {
            Some(account) => queued.count_missing(&account.root)?,
            None => 0,
        };
        let directories = Usage {
            entries,
            ..Usage::default()
        };
        let ended = self.resumable_uploads.borrow().ended_by(change, published);
        let ended: Vec<_> = ended.into_iter().map(ResumableChange::Ended).collect();
        queued.check(quota, &ended, &|key, before| match key {
            Some(key) => usage.get(key).unwrap_or(before),
            // The change creates the root of the account. That contains all it adds but the directories down to it.
            None => growth.minus(&directories),
        })
    }

    /// Refuses new states of unfinished uploads by which a quota would be exceeded.
    pub(super) fn check_upload_quota(
        &self,
        association: AssociationId,
        source: &ChangeSource,
        changes: &[ResumableChange],
    ) -> Result<(), StoreError> {
        let Some(quota) = &source.quota else { return Ok(()) };
        self.queued_usage(association)
            .check(quota, changes, &|_, before| before)
    }

    /// Refuses a copy in steps before it begins, if it would exceed a quota.
    ///
    /// The change that publishes the copies is checked too, because the originals can grow meanwhile.
    pub(super) fn check_copy_quota(
        &self,
        association: AssociationId,
        source: &ChangeSource,
        added: &Usage,
        replaced: Option<&TreePath>,
    ) -> Result<(), StoreError> {
        let Some(quota) = &source.quota else { return Ok(()) };
        let removed = self.usage_of_paths(association, replaced)?;
        self.queued_usage(association)
            .check(quota, &[], &|_, before| before.plus(added).minus(&removed))
    }

    /// Returns the sum of the usages of some entries after all queued changes.
    pub(super) fn usage_of_paths<'p>(
        &self,
        association: AssociationId,
        paths: impl IntoIterator<Item = &'p TreePath>,
    ) -> Result<Usage, StoreError> {
        let (queued, mut sum) = (self.queued_usage(association), Usage::default());
        for path in paths {
            sum = sum.plus(&queued.usage_of(path)?);
        }
        Ok(sum)
    }

    fn queued_usage(&self, association: AssociationId) -> QueuedUsage<'_> {
        QueuedUsage {
            committer: self,
            association,
            transaction: self.begin(),
        }
    }
}

impl QueuedUsage<'_> {
    fn usage(&self, key: &UsageKey) -> Result<Usage, StoreError> {
        self.committer
            .usage
            .borrow()
            .usage(key, self.transaction.stored())
    }

    fn row(&self, path: &TreePath) -> Result<Option<Row>, StoreError> {
        Ok(lookup(&self.transaction, self.association, path)?)
    }

    fn usage_of(&self, path: &TreePath) -> Result<Usage, StoreError> {
        let Some(row) = self.row(path)? else {
            return Ok(Usage::default());
        };
        let table = self.committer.usage.borrow();
        table.entry_usage(self.association, &row, self.transaction.stored())
    }

    /// Returns the number of missing directories at a path and above it.
    fn count_missing(&self, path: &TreePath) -> Result<u64, StoreError> {
        let (mut count, mut at) = (0, Some(path.clone()));
        while let Some(path) = at {
            if self.row(&path)?.is_some() {
                break;
            }
            count += 1;
            at = path.parent();
        }
        Ok(count)
    }

    /// Checks all quotas of a source.
    ///
    /// `after_change` returns the usage after a change. Its arguments are the key of a directory, or `None` if that
    /// does not exist yet, and the usage before. `uploads` are changes of unfinished uploads, which count too.
    fn check(
        &self,
        quota: &QuotaCheck,
        uploads: &[ResumableChange],
        after_change: &dyn Fn(Option<&UsageKey>, Usage) -> Usage,
    ) -> Result<(), StoreError> {
        let index = self.committer.resumable_uploads.borrow();
        let check = |owner, quota: &Quota, account: Option<u64>, key: Option<UsageKey>| {
            let before = key.as_ref().map(|key| self.usage(key)).transpose()?;
            let before = before.unwrap_or_default();
            let after = after_change(key.as_ref(), before);
            let (bytes, new_bytes) = index.bytes_after(&(self.association, account), uploads);
            let (before, after) = (
                StoredAmount::new(&before, bytes),
                StoredAmount::new(&after, new_bytes),
            );
            // If the bin cannot be read, nothing can be purged either.
            let purgeable = || self.purgeable(owner, after_change).unwrap_or_default();
            quota
                .check(owner, before, after, purgeable)
                .map_err(StoreError::from)
        };
        // The account comes first: its refusal is final, while that of the association purges the bin.
        if let Some(account) = &quota.account {
            let directory = match self.row(&account.root)? {
                Some(Row::Dir(row)) => Some(UsageKey {
                    association: self.association,
                    directory: row.id,
                }),
                _ => None,
            };
            check(QuotaOwner::Account, &account.quota, Some(account.id), directory)?;
        }
        let total = UsageKey::total(self.association);
        check(QuotaOwner::Association, &quota.association, None, Some(total))
    }

    /// Returns the usage that a purge of the bin can release for a change.
    ///
    /// That excludes the entries which the change restores, and those which it adds.
    fn purgeable(
        &self,
        owner: QuotaOwner,
        after_change: &dyn Fn(Option<&UsageKey>, Usage) -> Usage,
    ) -> Result<Usage, StoreError> {
        let bin = Bin::find(self.transaction.stored(), self.association)?;
        let Some(bin) = bin.filter(|_| owner == QuotaOwner::Association) else {
            return Ok(Usage::default());
        };
        let key = UsageKey {
            association: self.association,
            directory: bin.directory,
        };
        let before = self.usage(&key)?;
        let restored = before.minus(&after_change(Some(&key), before));
        Ok(before.minus(&restored))
    }
}
