//! Resolution of login names to accounts.

use std::sync::Arc;

use filegrid_tree::AssociationId;

use super::{Account, Association, AssociationMove, Home, MovePhase, Registry, Resource, ResourceKind};

/// The account that a login name refers to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundAccount {
    /// Its association.
    pub association: Arc<Association>,
    /// The account.
    pub account: Arc<Account>,
}

impl FoundAccount {
    /// Returns true if the association is enabled, and the account active at that time.
    #[must_use]
    pub fn is_active(&self, now_ms: i64) -> bool {
        self.association.enabled && self.account.is_active(now_ms)
    }
}

/// Returns true for a `Username` that is a mail address: it has exactly one `@`, with a dot after it.
#[must_use]
pub fn is_mail_name(name: &str) -> bool {
    let is_domain = |domain: &str| !domain.contains('@') && domain.trim_matches('.').contains('.');
    name.split_once('@')
        .is_some_and(|(user, domain)| !user.is_empty() && is_domain(domain))
}

impl Registry {
    /// Returns the account of a login name, even if it is disabled.
    ///
    /// Login names are `Username@AssociationKey`, `Username@handle`, or `Username` alone.
    #[must_use]
    pub fn lookup(&self, login: &str) -> Option<FoundAccount> {
        let (association, username) = self.parse_login(login);
        self.account_named(association?, username)
    }

    /// Returns the account with an ID, even if it is disabled.
    #[must_use]
    pub fn lookup_id(&self, association: AssociationId, id: u64) -> Option<FoundAccount> {
        Some(FoundAccount {
            association: Arc::clone(self.association_state(association)?.association()),
            account: Arc::clone(self.account(association, id)?),
        })
    }

    /// Returns the LDAP directory of an association, even if it is disabled.
    #[must_use]
    pub fn directory_of(&self, association: AssociationId) -> Option<&Arc<Resource>> {
        let mut providers = self.resources_of(association, ResourceKind::Provider);
        providers.find(|provider| provider.is_directory())
    }

    /// Splits a login name into association and `Username`. Neither has to exist.
    ///
    /// The association is `None` if the name does not determine one.
    #[must_use]
    pub fn parse_login<'a>(&self, login: &'a str) -> (Option<AssociationId>, &'a str) {
        // A mail address has a dot after its `@`, and a handle or AssociationKey has none.
        match login.rsplit_once('@').filter(|(_, suffix)| !suffix.contains('.')) {
            Some((username, association)) => {
                let key = association.parse::<AssociationId>().ok();
                (key.or_else(|| self.handle(association)), username)
            }
            None => {
                let owner = self.bare_name_association().or_else(|| self.old_bare_name(login));
                (owner.or_else(|| self.oldest_undecided()), login)
            }
        }
    }

    /// Returns the shortest login name of an account.
    #[must_use]
    pub fn login_of(&self, association: AssociationId, username: &str) -> String {
        if self.parse_login(username).0 == Some(association) {
            return username.to_owned();
        }
        let tenant = self.association_state(association);
        match tenant.and_then(|tenant| tenant.association().handle.as_ref()) {
            Some(handle) => format!("{username}@{handle}"),
            None => format!("{username}@{association}"),
        }
    }

    /// Returns true if `node` is the home node of the association.
    ///
    /// An association without home node belongs to the node that still keeps a registry of its own.
    #[must_use]
    pub fn is_home_node(&self, association: AssociationId, node: u64) -> bool {
        self.association_state(association)
            .is_some_and(|tenant| match tenant.association().home {
                Some(home) => home.node == node,
                None => node != super::NO_NODE && !self.is_taken_over(node),
            })
    }

    /// Returns the home node of an association.
    #[must_use]
    pub fn home_of(&self, association: AssociationId) -> Option<Home> {
        self.association_state(association)?.association().home
    }

    /// Returns the node whose history records the changes of the operators.
    #[must_use]
    pub fn keeper_of_operators(&self) -> Option<u64> {
        let homes = self
            .associations()
            .filter_map(|state| Some(state.association().home?.node));
        homes.min().or_else(|| self.taken_over().next())
    }

    /// Returns the unfinished move of an association. Costs no lookup without groups.
    #[must_use]
    pub fn move_of(&self, association: AssociationId) -> Option<&AssociationMove> {
        self.replication()?;
        self.association_state(association)?.association().moving.as_ref()
    }

    /// Returns true if an association is moving, in this phase or a later one.
    #[must_use]
    pub fn has_reached(&self, association: AssociationId, phase: MovePhase) -> bool {
        self.move_of(association)
            .is_some_and(|moving| moving.phase >= phase)
    }

    fn account_named(&self, association: AssociationId, username: &str) -> Option<FoundAccount> {
        let tenant = self.association_state(association)?;
        Some(FoundAccount {
            association: Arc::clone(tenant.association()),
            account: Arc::clone(tenant.account_named(username)?),
        })
    }
}
