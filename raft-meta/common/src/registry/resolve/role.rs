//! Rules that keep roles and their accounts together while several requests change them.

use filegrid_tree::AssociationId;
use serde_json::Value;

use crate::registry::{Membership, Registry, RegistryError, Resource, ResourceKind, Role};

impl Registry {
    /// Refuses values that were computed from another revision of the role.
    pub(super) fn check_role_revision(
        &self,
        association: AssociationId,
        membership: Option<&Membership>,
        revision: u64,
    ) -> Result<(), RegistryError> {
        let Some(Membership { role, .. }) = membership else {
            return Ok(());
        };
        let stored = self.resource(association, Role::id_of(association, role));
        if stored.map_or(0, |stored| stored.revision) != revision {
            return Err(RegistryError::Conflict(format!(
                "the role {role} was changed at the same time; repeat the request"
            )));
        }
        Ok(())
    }

    /// Refuses the deletion of a role that an account or a provider's rule names.
    pub(super) fn check_role_unused(&self, role: &Resource) -> Result<(), RegistryError> {
        let settings: Value = serde_json::from_str(&role.settings).unwrap_or_default();
        let name = settings.get("name").and_then(Value::as_str).unwrap_or_default();
        let accounts = self.require_association(role.association)?.accounts();
        let count = accounts.filter(|account| account.role() == Some(name)).count();
        let rule = format!("\"role\":\"{name}\"").to_ascii_lowercase();
        let mut providers = self.resources_of(role.association, ResourceKind::Provider);
        let reason = match count {
            0 if providers.any(|provider| provider.settings.to_ascii_lowercase().contains(&rule)) => {
                "the rule of a provider names it; change that rule first".to_owned()
            }
            0 => return Ok(()),
            1 => "an account has it; give that account another role first".to_owned(),
            _ => format!("{count} accounts have it; give them another role first"),
        };
        Err(RegistryError::Conflict(format!(
            "cannot delete the role {name}: {reason}"
        )))
    }
}
