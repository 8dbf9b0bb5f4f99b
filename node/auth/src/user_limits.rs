//! Limits of the users of an association, as the registry has them now.

use std::net::IpAddr;
use std::sync::Arc;

use filegrid_common::limits::BIN_DAYS_DEFAULT;
use filegrid_common::registry::{Association, Limits, Registry};
use filegrid_tree::AssociationId;

thread_local! {
    /// Limits of users that have none.
    ///
    /// Each thread has its own, because threads would contend for a shared reference count.
    static UNLIMITED: Arc<UserLimits> = Arc::default();
}

/// Limits that apply to a principal: those of its association, and those of its account.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UserLimits {
    /// Limits of all users and accounts of the association together.
    pub association: Limits,
    /// Limits of the account; `None` for an API user, and for an account without limits.
    pub account: Option<Limits>,
    /// Settings of the association's bin.
    pub bin: BinSettings,
}

/// Settings of an association's bin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BinSettings {
    /// Days for which it keeps deleted files; 0 if there is no bin.
    pub days: u32,
    /// True if it also keeps the old versions of replaced files.
    pub keep_replaced: bool,
}

impl Default for BinSettings {
    fn default() -> Self {
        Self {
            days: BIN_DAYS_DEFAULT,
            keep_replaced: false,
        }
    }
}

impl BinSettings {
    fn of(association: &Association) -> Self {
        Self {
            days: association.bin_days.unwrap_or(BIN_DAYS_DEFAULT),
            keep_replaced: association.keep_replaced,
        }
    }
}

impl UserLimits {
    /// Returns the limits of an association and of one of its accounts.
    pub(super) fn of(registry: &Registry, key: AssociationId, account: Option<u64>) -> Arc<Self> {
        let Some(state) = registry.association_state(key) else {
            return UNLIMITED.with(Arc::clone);
        };
        let (association, bin) = (&state.association().limits, BinSettings::of(state.association()));
        let account = account
            .and_then(|id| registry.account(key, id))
            .map(|account| &account.limits)
            .filter(|limits| **limits != Limits::default());
        if account.is_none() && *association == Limits::default() && bin == BinSettings::default() {
            return UNLIMITED.with(Arc::clone);
        }
        Arc::new(Self {
            association: association.clone(),
            account: account.cloned(),
            bin,
        })
    }

    /// Returns true if the user may connect from an address.
    #[must_use]
    pub fn allows(&self, address: IpAddr) -> bool {
        self.association.allows(address) && self.account.as_ref().is_none_or(|limits| limits.allows(address))
    }
}

#[cfg(test)]
mod tests {
    use filegrid_common::registry::{AssociationChange, Edit, LimitsChange, RegistryCommand};

    use super::*;

    #[test]
    fn changed_limits_apply_at_once() {
        let key = AssociationId::from_u128(1);
        let mut registry = Registry::default();
        let create = RegistryCommand::CreateAssociation {
            key,
            name: String::new(),
            node: None,
            created_at: None,
            created_by: None,
        };
        registry.apply(&create).unwrap();
        let unlimited = UserLimits::of(&registry, key, Some(1));
        assert_eq!(*unlimited, UserLimits::default());
        assert!(Arc::ptr_eq(&unlimited, &UserLimits::of(&registry, key, None)));
        let change = AssociationChange {
            limits: LimitsChange {
                max_bytes: Edit::Set(5),
                allowed_networks: Edit::Set(vec!["10.0.0.0/8".to_owned()]),
                ..LimitsChange::default()
            },
            bin_days: Edit::Set(0),
            ..AssociationChange::default()
        };
        registry
            .apply(&RegistryCommand::ChangeAssociation { key, change })
            .unwrap();
        let limits = UserLimits::of(&registry, key, None);
        assert_eq!((limits.association.max_bytes, limits.bin.days), (Some(5), 0));
        assert!(limits.allows([10, 1, 2, 3].into()) && !limits.allows([192, 0, 2, 1].into()));
    }
}
