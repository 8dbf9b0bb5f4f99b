//! Rules of configurations.

use std::collections::BTreeSet;

use filegrid_tree::AssociationId;

use super::{Outcome, ResolvedCommand, check_length, check_room, done, parse_root};
use crate::limits::{
    CONFIGURATION_NAME_MAX_BYTES, CONFIGURATION_OBJECTS_MAX_COUNT, CONFIGURATIONS_MAX_COUNT,
    WEBHOOK_SECRET_MAX_BYTES,
};
use crate::registry::limits::check_count;
use crate::registry::{
    Configuration, ConfigurationChange, ObjectId, Registry, RegistryCommand, RegistryError, Row, RowChange,
    RowKey,
};

impl Registry {
    /// Resolves the commands of a change one after the other, each against the result of those before it.
    ///
    /// Each counts as a revision, because a revision identifies the entry of one object for the history.
    pub(super) fn configure(&self, change: &ConfigurationChange) -> Result<ResolvedCommand, RegistryError> {
        let (association, name) = (change.association, &change.name);
        self.require_association(association)?;
        let old = self.configuration(association, name);
        if old.map(|old| old.revision) != change.expected_revision {
            return Err(RegistryError::Conflict(format!(
                "the configuration {name} was changed at the same time; repeat the request"
            )));
        }
        let (mut after, mut rows, mut accounts) = (self.clone(), Vec::new(), Vec::new());
        for command in &change.commands {
            if !changes_object_of(command, association) {
                return Err(RegistryError::invalid(
                    "command",
                    "changes no object of the association",
                ));
            }
            let mut resolved = after.audited(&change.author, command)?;
            if let Outcome::Account { id } = resolved.outcome {
                accounts.push(id);
            }
            if !resolved.rows.is_empty() {
                after.put(RowChange::Put(Row::Revision(after.revision() + 1)));
            }
            resolved.rows.iter().cloned().for_each(|row| after.put(row));
            rows.append(&mut resolved.rows);
        }
        let mut rows = without_overwritten(rows);
        match &change.result {
            None => {
                let key = old.map(|_| RowKey::Configuration(association, name.clone()));
                rows.extend(key.map(RowChange::Remove));
            }
            Some(result) => {
                let mut new = self.checked_configuration(change, result.clone(), accounts)?;
                if !rows.is_empty() || old.is_none_or(|old| **old != new) {
                    new.revision = after.revision() + 1;
                    rows.push(RowChange::Put(Row::Configuration(Box::new(new))));
                }
            }
        }
        if !rows.is_empty() {
            let next = after.position().after(&rows);
            rows.extend([Row::Revision(next.revision), Row::Chain(next.chain)].map(RowChange::Put));
        }
        Ok(done(rows))
    }

    /// Checks a configuration, and returns it in the form in which it is stored.
    fn checked_configuration(
        &self,
        change: &ConfigurationChange,
        mut new: Configuration,
        accounts: Vec<u64>,
    ) -> Result<Configuration, RegistryError> {
        new.association = change.association;
        new.name.clone_from(&change.name);
        new.revision = change.expected_revision.unwrap_or_default();
        new.root = parse_root("root", &new.root)?;
        check_length("name", &new.name, CONFIGURATION_NAME_MAX_BYTES)?;
        check_length("key", &new.sealed, WEBHOOK_SECRET_MAX_BYTES)?;
        check_count("objects", new.objects.len(), CONFIGURATION_OBJECTS_MAX_COUNT)?;
        let others = self.configurations_of(new.association);
        let others: Vec<_> = others.filter(|other| other.name != new.name).collect();
        check_room(
            "association",
            others.len(),
            CONFIGURATIONS_MAX_COUNT,
            "configurations",
        )?;
        let created = new.objects.iter_mut();
        let created = created.filter(|object| object.id == ObjectId::NEW_ACCOUNT);
        for (object, id) in created.zip(accounts) {
            object.id = ObjectId::Account(id);
        }
        new.objects.sort_by_key(|object| object.id);
        for object in &new.objects {
            if let Some(other) = others.iter().find(|other| other.manages(object.id)) {
                return Err(RegistryError::Conflict(format!(
                    "{} in {} belongs to the configuration {}",
                    object.name, object.section, other.name
                )));
            }
        }
        Ok(new)
    }
}

fn changes_object_of(command: &RegistryCommand, association: AssociationId) -> bool {
    matches!(
        command.object(Outcome::Account { id: 0 }),
        Some(RowKey::Account(owner, _) | RowKey::Webhook(owner, _) | RowKey::Resource(owner, _))
            if owner == association
    )
}

/// Keeps only the last change of each row: each new account writes its association.
fn without_overwritten(mut rows: Vec<RowChange>) -> Vec<RowChange> {
    let mut seen = BTreeSet::new();
    rows.reverse();
    rows.retain(|change| match change {
        RowChange::Put(row) => seen.insert(row.key()),
        RowChange::Remove(key) => seen.insert(key.clone()),
    });
    rows.reverse();
    rows
}
