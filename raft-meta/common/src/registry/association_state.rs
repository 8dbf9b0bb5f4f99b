//! In-memory state of one association in the registry.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use filegrid_tree::TreePath;
use uuid::Uuid;

use super::{Account, ApiUser, Association, Resource, Row, Webhook};

/// An association with its users, accounts, webhooks and resources.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AssociationState {
    pub(super) association: Arc<Association>,
    pub(super) users: BTreeMap<String, Arc<ApiUser>>,
    pub(super) accounts: BTreeMap<u64, Arc<Account>>,
    /// Account IDs by `Username`. Versions of the state share both indexes until an entry changes.
    names: Arc<BTreeMap<String, u64>>,
    /// Restricted paths with account IDs.
    restricted: Arc<BTreeSet<(Arc<TreePath>, u64)>>,
    pub(super) webhooks: BTreeMap<Uuid, Arc<Webhook>>,
    pub(super) resources: BTreeMap<Uuid, Arc<Resource>>,
}

impl AssociationState {
    pub(super) fn new(association: Arc<Association>) -> Self {
        Self {
            association,
            users: BTreeMap::new(),
            accounts: BTreeMap::new(),
            names: Arc::default(),
            restricted: Arc::default(),
            webhooks: BTreeMap::new(),
            resources: BTreeMap::new(),
        }
    }

    /// Returns the association itself.
    #[must_use]
    pub fn association(&self) -> &Arc<Association> {
        &self.association
    }

    /// Returns its API users, sorted by AccessKey.
    pub fn users(&self) -> impl ExactSizeIterator<Item = &Arc<ApiUser>> {
        self.users.values()
    }

    /// Returns its FTP accounts, sorted by ID.
    pub fn accounts(&self) -> impl ExactSizeIterator<Item = &Arc<Account>> {
        self.accounts.values()
    }

    /// Returns those with a higher ID than this one.
    pub fn accounts_after(&self, id: u64) -> impl Iterator<Item = &Arc<Account>> {
        let later = self.accounts.range((Bound::Excluded(id), Bound::Unbounded));
        later.map(|(_, account)| account)
    }

    /// Returns the FTP account with a `Username`.
    #[must_use]
    pub fn account_named(&self, username: &str) -> Option<&Arc<Account>> {
        self.accounts.get(self.names.get(username)?)
    }

    /// Returns true if an account has a [restricted path](super::AccountView::restricted_paths).
    #[must_use]
    pub fn has_restricted_paths(&self) -> bool {
        !self.restricted.is_empty()
    }

    /// Returns the restricted paths at or below a path of the tree, each with the ID of its account.
    pub fn restrictions_below(&self, top: &TreePath) -> impl Iterator<Item = (&TreePath, u64)> {
        let following = self.restricted.range((Arc::new(top.clone()), 0_u64)..);
        following.map_while(move |(path, id)| path.starts_with(top).then_some((&**path, *id)))
    }

    /// Returns its webhooks, sorted by ID.
    pub fn webhooks(&self) -> impl ExactSizeIterator<Item = &Arc<Webhook>> {
        self.webhooks.values()
    }

    /// Returns its targets, mirrors, retention rules and share links, sorted by ID.
    pub fn resources(&self) -> impl ExactSizeIterator<Item = &Arc<Resource>> {
        self.resources.values()
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = Row> {
        let users = self.users.values().map(|row| Row::User((**row).clone()));
        let accounts = self.accounts.values().map(|row| Row::Account((**row).clone()));
        let webhooks = self.webhooks.values();
        let webhooks = webhooks.map(|row| Row::Webhook(Box::new((**row).clone())));
        std::iter::once(Row::Association((*self.association).clone()))
            .chain(users)
            .chain(accounts)
            .chain(webhooks)
            .chain(self.resources.values().map(resource_row))
    }

    pub(super) fn put_account(&mut self, row: Account) {
        let row = Arc::new(row);
        let old = self.accounts.insert(row.id, Arc::clone(&row));
        self.update_indexes(old.as_deref(), Some(&row));
    }

    pub(super) fn remove_account(&mut self, id: u64) {
        let old = self.accounts.remove(&id);
        self.update_indexes(old.as_deref(), None);
    }

    fn update_indexes(&mut self, old: Option<&Account>, new: Option<&Account>) {
        if old.map(|old| &old.username) != new.map(|new| &new.username) {
            let names = Arc::make_mut(&mut self.names);
            if let Some(old) = old {
                names.remove(&old.username);
            }
            names.extend(new.map(|new| (new.username.clone(), new.id)));
        }
        let [lost, gained] = [old, new].map(|account| account.map(restrictions_of).unwrap_or_default());
        if lost != gained {
            let restricted = Arc::make_mut(&mut self.restricted);
            for restriction in &lost {
                restricted.remove(restriction);
            }
            restricted.extend(gained);
        }
    }
}

fn restrictions_of(account: &Account) -> Vec<(Arc<TreePath>, u64)> {
    if account.file_rights.folders.is_empty() {
        return Vec::new();
    }
    let Ok(view) = account.view() else {
        return Vec::new();
    };
    let paths = view.restricted_paths();
    paths.map(|path| (Arc::new(path.clone()), account.id)).collect()
}

pub(super) fn resource_row(resource: &Arc<Resource>) -> Row {
    Row::Resource(Box::new((**resource).clone()))
}
