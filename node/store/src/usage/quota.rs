//! Quotas: limits of what an association or an account may store.

use std::fmt::{self, Display};

use filegrid_base::error::QuotaRefusal;
use filegrid_common::registry::Limits;
use filegrid_tree::TreePath;

use super::Usage;

/// Limits of what is stored. `None` means unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Quota {
    /// Bytes of files and unfinished uploads. Archived files do not count.
    pub max_bytes: Option<u64>,
    /// Number of files and directories.
    pub max_files: Option<u64>,
}

/// Quota of an account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccountQuota {
    /// ID of the account, whose unfinished uploads count.
    pub id: u64,
    /// Its root directory. Everything in it counts, whoever stored it.
    pub root: TreePath,
    /// The limits.
    pub quota: Quota,
}

/// Quotas that apply to the changes of a user.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QuotaCheck {
    /// Quota of the association, for which its bin counts too.
    pub association: Quota,
    /// Quota of the account; `None` for an API user, and for an account without limits.
    pub account: Option<AccountQuota>,
}

/// Owner of a quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuotaOwner {
    /// An association.
    Association,
    /// An account.
    Account,
}

/// Limit that a change would exceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuotaLimit {
    /// See [`Quota::max_bytes`].
    Bytes(u64),
    /// See [`Quota::max_files`].
    Files(u64),
}

/// Refusal of a change that would exceed a quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the quota of the {owner} is exceeded: it allows {limit}; delete some files, or have the quota raised"
)]
pub struct QuotaExceeded {
    /// Owner of the quota.
    pub owner: QuotaOwner,
    /// The limit.
    pub limit: QuotaLimit,
    /// Bytes or files that would have to be deleted first.
    pub excess: u64,
}

/// Bytes and entries that count against a quota.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct StoredAmount {
    bytes: u64,
    files: u64,
}

impl QuotaLimit {
    /// Returns the refusal of a change that would exceed this limit.
    #[must_use]
    pub fn refusal(self, detail: String) -> QuotaRefusal {
        let (field, limit) = match self {
            Self::Bytes(max) => ("maxBytes", max),
            Self::Files(max) => ("maxFiles", max),
        };
        QuotaRefusal { detail, field, limit }
    }
}

impl Display for QuotaOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Association => "association",
            Self::Account => "account",
        })
    }
}

impl Display for QuotaLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bytes(max) => write!(f, "{max} bytes"),
            Self::Files(max) => write!(f, "{max} files and directories"),
        }
    }
}

impl StoredAmount {
    /// Returns the amount of some files and unfinished uploads.
    pub(crate) fn new(usage: &Usage, upload_bytes: u64) -> Self {
        Self {
            bytes: usage.bytes.saturating_add(upload_bytes),
            files: usage.entries,
        }
    }
}

impl From<&Limits> for Quota {
    fn from(limits: &Limits) -> Self {
        Self {
            max_bytes: limits.max_bytes,
            max_files: limits.max_files,
        }
    }
}

impl Quota {
    /// Returns true if nothing is limited.
    #[must_use]
    pub fn is_unlimited(&self) -> bool {
        *self == Self::default()
    }

    /// Refuses an increase beyond a limit. If a limit was lowered, everything else is still allowed.
    ///
    /// `purgeable` returns what the bin can release. Of two exceeded limits, the refusal names one for which that is
    /// not enough, so that nothing is purged for a change that fails anyway.
    pub(crate) fn check(
        &self,
        owner: QuotaOwner,
        before: StoredAmount,
        after: StoredAmount,
        purgeable: impl FnOnce() -> Usage,
    ) -> Result<(), QuotaExceeded> {
        let exceeded = |max: Option<u64>, limit: fn(u64) -> QuotaLimit, before: u64, after: u64| {
            let (limit, excess) = (limit(max?), after.saturating_sub(max?));
            (excess > 0 && after > before).then_some(QuotaExceeded { owner, limit, excess })
        };
        let of_bytes = exceeded(self.max_bytes, QuotaLimit::Bytes, before.bytes, after.bytes);
        let of_files = exceeded(self.max_files, QuotaLimit::Files, before.files, after.files);
        match (of_bytes, of_files) {
            (Some(bytes), Some(files)) => Err(if bytes.excess > purgeable().bytes {
                bytes
            } else {
                files
            }),
            (Some(one), None) | (None, Some(one)) => Err(one),
            (None, None) => Ok(()),
        }
    }
}

impl QuotaCheck {
    /// Returns the quotas of a user; `None` if it has none, so that its changes need no check.
    ///
    /// `account` has the ID, the root directory and the limits of an account.
    #[must_use]
    pub fn new(association: &Limits, account: Option<(u64, &TreePath, &Limits)>) -> Option<Self> {
        let account = account.map(|(id, root, limits)| AccountQuota {
            id,
            root: root.clone(),
            quota: limits.into(),
        });
        let check = Self {
            association: association.into(),
            account: account.filter(|account| !account.quota.is_unlimited()),
        };
        (check != Self::default()).then_some(check)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWNER: QuotaOwner = QuotaOwner::Association;

    fn amount(bytes: u64, files: u64) -> StoredAmount {
        StoredAmount { bytes, files }
    }

    #[test]
    fn only_an_increase_beyond_a_limit_is_refused() {
        let quota = Quota {
            max_bytes: Some(100),
            max_files: Some(2),
        };
        let check = |before, after| {
            quota
                .check(OWNER, before, after, Usage::default)
                .map_err(|refused| refused.limit)
        };
        assert_eq!(check(amount(0, 0), amount(100, 2)), Ok(()));
        assert_eq!(check(amount(0, 0), amount(101, 1)), Err(QuotaLimit::Bytes(100)));
        assert_eq!(check(amount(0, 2), amount(0, 3)), Err(QuotaLimit::Files(2)));
        // The quota was lowered.
        assert_eq!(check(amount(500, 9), amount(500, 9)), Ok(()));
        assert_eq!(check(amount(500, 9), amount(400, 8)), Ok(()));
        assert_eq!(check(amount(500, 9), amount(400, 10)), Err(QuotaLimit::Files(2)));
        let unlimited =
            Quota::default().check(OWNER, amount(0, 0), amount(u64::MAX, u64::MAX), Usage::default);
        assert_eq!(unlimited, Ok(()));
    }

    #[test]
    fn a_refusal_names_the_owner_and_the_limit() {
        let quota = Quota {
            max_bytes: Some(100),
            max_files: None,
        };
        let refused = quota.check(QuotaOwner::Account, amount(90, 0), amount(150, 0), Usage::default);
        let refused = refused.unwrap_err();
        assert_eq!(refused.excess, 50);
        let text = refused.to_string();
        assert!(
            text.contains("quota of the account") && text.contains("100 bytes"),
            "{text}"
        );
    }

    #[test]
    fn users_without_limits_need_no_check() {
        let (none, some) = (
            Limits::default(),
            Limits {
                max_files: Some(5),
                ..Limits::default()
            },
        );
        let root = TreePath::root();
        assert_eq!(QuotaCheck::new(&none, Some((1, &root, &none))), None);
        let check = QuotaCheck::new(&none, Some((1, &root, &some))).unwrap();
        assert_eq!(
            check.account.map(|account| account.quota.max_files),
            Some(Some(5))
        );
        let check = QuotaCheck::new(&some, Some((1, &root, &none))).unwrap();
        assert_eq!(check.account, None);
    }
}
