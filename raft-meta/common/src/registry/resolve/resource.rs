//! Rules of resources: storage targets, mirrors, retention rules and share links.

use std::sync::Arc;

use filegrid_tree::AssociationId;
use uuid::Uuid;

use super::{ResolvedCommand, check_length, check_text, done, exists_already, parse_root, replaced, set};
use crate::limits::{DESCRIPTION_MAX_BYTES, RESOURCE_SEALED_MAX_BYTES, RESOURCE_SETTINGS_MAX_BYTES};
use crate::registry::limits::check_count;
use crate::registry::{
    Registry, RegistryError, Resource, ResourceChange, ResourceKind, Row, RowChange, RowKey,
};

impl Registry {
    pub(super) fn create_resource(&self, resource: &Resource) -> Result<ResolvedCommand, RegistryError> {
        let (association, id, name) = (resource.association, resource.id, resource.kind.name());
        self.require_resource_owner(association)?;
        if self.usable_resource(association, id).is_some() {
            return Err(exists_already(name, id));
        }
        if !self.has_room_for(resource) {
            let max_count = resource.kind.max_count();
            return Err(RegistryError::Conflict(match max_count {
                1 => format!("there is a {name} already; change that one"),
                _ => format!("there are {max_count} {name}s already, the maximum; delete one first"),
            }));
        }
        // A login by password names no provider.
        if resource.is_directory() && self.directory_of(association).is_some() {
            let reason = "the association has a provider of the kind ldap already; change that one";
            return Err(RegistryError::Conflict(reason.to_owned()));
        }
        self.check_uses(association, resource.uses.iter())?;
        let mut resource = checked(resource.clone())?;
        resource.revision = 1;
        Ok(done(vec![RowChange::Put(Row::Resource(Box::new(resource)))]))
    }

    pub(super) fn update_resource(
        &self,
        association: AssociationId,
        id: Uuid,
        change: &ResourceChange,
    ) -> Result<ResolvedCommand, RegistryError> {
        let old = self.resource_or_refuse(association, id)?;
        let expected = change.expected_revision.unwrap_or(old.revision);
        if expected != old.revision {
            return Err(RegistryError::Conflict(format!(
                "the {} {id} was changed at the same time; read it again, and repeat the change",
                old.kind.name()
            )));
        }
        let mut new = old.clone();
        set(&mut new.settings, change.settings.as_ref());
        set(&mut new.sealed, change.sealed.as_ref());
        set(&mut new.uses, change.uses.as_ref());
        set(&mut new.enabled, change.enabled.as_ref());
        set(&mut new.disabled_reason, change.disabled_reason.as_ref());
        set(&mut new.root, change.root.as_ref());
        set(&mut new.created_by, change.created_by.as_ref());
        if change.enabled == Some(true) {
            new.disabled_reason.clear();
        }
        // An imported resource may lack its target, and can still be disabled.
        self.check_uses(association, new.uses.iter().filter(|id| !old.uses.contains(id)))?;
        let mut new = checked(new)?;
        if new != *old {
            new.revision += 1;
        }
        Ok(done(replaced(old, new, |row| Row::Resource(Box::new(row)))))
    }

    pub(super) fn delete_resource(
        &self,
        association: AssociationId,
        id: Uuid,
    ) -> Result<ResolvedCommand, RegistryError> {
        let resource = self.resource_or_refuse(association, id)?;
        if resource.kind == ResourceKind::Role {
            self.check_role_unused(resource)?;
        }
        let name = resource.kind.name();
        let is_user = |other: &&Arc<Resource>| other.uses.contains(&id);
        let user = match self.association_state(association) {
            Some(state) => state.resources().find(is_user),
            None => self.resources().find(is_user),
        };
        if let Some(user) = user {
            return Err(RegistryError::Conflict(format!(
                "cannot delete the {name} {id}: the {} {} of the association {} uses it; delete that first, or choose \
                 another {name} for it",
                user.kind.name(),
                user.id,
                user.association
            )));
        }
        Ok(done(vec![RowChange::Remove(RowKey::Resource(association, id))]))
    }

    /// Returns true if the owner of a resource exists, and may have one more of its kind.
    pub(super) fn has_room_for(&self, resource: &Resource) -> bool {
        let owner = resource.association;
        (owner.is_nil() || self.association_state(owner).is_some())
            && self.resources_of(owner, resource.kind).count() < resource.kind.max_count()
    }

    /// Checks that an association exists. Resources of the operator have the nil ID.
    fn require_resource_owner(&self, association: AssociationId) -> Result<(), RegistryError> {
        if !association.is_nil() {
            self.require_association(association)?;
        }
        Ok(())
    }

    fn resource_or_refuse(&self, association: AssociationId, id: Uuid) -> Result<&Resource, RegistryError> {
        self.require_resource_owner(association)?;
        self.resource(association, id)
            .map(|resource| &**resource)
            .ok_or_else(|| RegistryError::NotFound(format!("the resource {id}")))
    }

    /// Checks that all these targets and keys exist, and that the association may use them.
    fn check_uses<'u>(
        &self,
        association: AssociationId,
        mut uses: impl Iterator<Item = &'u Uuid>,
    ) -> Result<(), RegistryError> {
        let is_missing = |id: &&Uuid| {
            let used = self.usable_resource(association, **id);
            used.is_none_or(|used| !matches!(used.kind, ResourceKind::Target | ResourceKind::Key))
        };
        match uses.find(is_missing) {
            Some(id) => Err(RegistryError::invalid(
                "target",
                format!("the target {id} does not exist"),
            )),
            None => Ok(()),
        }
    }
}

/// Checks a resource, and returns it in the form in which it is stored.
fn checked(mut resource: Resource) -> Result<Resource, RegistryError> {
    check_length("settings", &resource.settings, RESOURCE_SETTINGS_MAX_BYTES)?;
    // A key is sealed together with its public part.
    let sealed_max_bytes = RESOURCE_SEALED_MAX_BYTES << u8::from(resource.kind == ResourceKind::Key);
    check_length("credentials", &resource.sealed, sealed_max_bytes)?;
    check_count("target", resource.uses.len(), resource.kind.uses_max_count())?;
    check_text("createdBy", &resource.created_by)?;
    resource.root = parse_root("root", &resource.root)?;
    // The nodes must be able to disable a resource for any reason, so a long one is cut and not refused.
    let end = resource
        .disabled_reason
        .floor_char_boundary(DESCRIPTION_MAX_BYTES);
    resource.disabled_reason.truncate(end);
    Ok(resource)
}
