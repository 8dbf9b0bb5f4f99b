//! Checks that no restriction is lifted: by the user of a move or restore, or by a change of folders.

use std::fmt;
use std::sync::Arc;

use filegrid_auth::{RegistryCache, Scope};
use filegrid_base::error::Error;
use filegrid_common::registry::{Account, AccountView, Registry, Rights};
use filegrid_store::Mover;
use filegrid_tree::{Command, TreePath};

use super::{Gate, UserFiles};

struct MovingUser {
    registry: Arc<RegistryCache>,
    /// View of the user; `None` if it may not list accounts.
    view: Option<Arc<AccountView>>,
}

impl fmt::Debug for MovingUser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MovingUser").finish_non_exhaustive()
    }
}

impl Mover for MovingUser {
    fn registry(&self) -> Arc<Registry> {
        self.registry.current()
    }

    fn may_know(&self, account: &Account) -> bool {
        let (Some(own), Ok(other)) = (&self.view, account.view()) else {
            return false;
        };
        own.rights_at(other.root().as_str()) != Rights::NONE && own.excess_of(&other).is_empty()
    }
}

impl UserFiles {
    /// Returns the user as the mover of a command; `None` if the command cannot move a directory.
    pub(crate) fn mover_of(&self, command: &Command) -> Option<Arc<dyn Mover>> {
        if !matches!(
            command,
            Command::Move { .. } | Command::MoveOver { .. } | Command::Restore { .. }
        ) {
            return None;
        }
        let whole_root = || Arc::new(AccountView::of_root(self.root().clone(), Rights::ALL));
        let view = || self.grant().view().cloned().unwrap_or_else(whole_root);
        Some(Arc::new(MovingUser {
            registry: Arc::clone(self.gate().registry()),
            view: self.has(Scope::AccountList).then(view),
        }))
    }
}

impl Gate {
    /// See [`filegrid_store::find_opened`]. Only the home node of the account finds anything.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn find_opened(
        &self,
        account: &Account,
        new: &AccountView,
    ) -> Result<Option<(TreePath, TreePath, &'static str)>, Error> {
        Ok(filegrid_store::find_opened(
            self.store().view().as_ref(),
            account,
            new,
        )?)
    }
}
