//! Results of a valid plan: its entity tag, its list of changes, and its command for the registry.

use std::collections::BTreeMap;

use aws_lc_rs::digest::{Context, SHA256};
use filegrid_auth::SecretBox;
use filegrid_base::error::Error;
use filegrid_common::registry::{Configuration, ConfigurationChange, ObjectId, RegistryCommand, Row};
use serde::Serialize;
use serde_json::{Value, json};
use uuid::Uuid;

use super::plan::{Plan, Step};
use super::section::SectionContext;
use crate::folder_creator::new_folders;
use crate::resources::Fields;

/// Kind of the IDs that entity tags have in encrypted form. Plain ones would help to guess secrets.
const PURPOSE: &str = "plan";

/// Response to a document.
#[derive(Default, Serialize)]
pub(super) struct ChangesJson {
    created: Vec<ChangeJson>,
    changed: Vec<ChangeJson>,
    deleted: Vec<ChangeJson>,
}

#[derive(Serialize)]
struct ChangeJson {
    section: &'static str,
    name: String,
    /// Null for an object that a dry run would create.
    id: Value,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    fields: Vec<String>,
    /// Number of existing files that a flow with a local source would take. Only a dry run counts them.
    #[serde(rename = "existingFiles", skip_serializing_if = "Option::is_none")]
    existing_files: Option<u64>,
    /// Secrets that the server has chosen for a new object.
    #[serde(skip_serializing_if = "Fields::is_empty")]
    secrets: Fields,
    /// Hints about patterns that are probably not meant.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

impl Plan<'_> {
    /// Returns a hash of the document and of everything that the plan has read about its objects.
    fn identity(&self) -> Uuid {
        let mut hash = Context::new(&SHA256);
        hash.update(self.document.as_ref().map_or(&[], AsRef::as_ref));
        hash.update(&self.old.as_ref().map_or(0, |old| old.revision).to_le_bytes());
        for step in &self.steps {
            let facts = json!([step.pointer(), step.old.clone().map(comparable), step.fields]);
            hash.update(facts.to_string().as_bytes());
        }
        Uuid::from_bytes(hash.finish().as_ref().first_chunk().copied().unwrap_or_default())
    }

    /// Returns the value of `ETag`.
    pub(super) fn entity_tag(&self, secrets: &SecretBox) -> Result<String, Error> {
        Ok(format!("\"{}\"", secrets.encrypt_id(PURPOSE, self.identity())?))
    }

    /// Returns true if the value of `If-Match` names this plan.
    pub(super) fn matches(&self, secrets: &SecretBox, tags: &str) -> bool {
        let identity = self.identity();
        tags.split(',').map(str::trim).any(|tag| {
            // A proxy that compresses the response makes its tag weak.
            let text = tag.trim_start_matches("W/").trim_matches('"');
            (tag == "*" && self.old.is_some()) || secrets.decrypt_id(PURPOSE, text).any(|id| id == identity)
        })
    }

    /// Returns the changes for a dry run.
    pub(super) async fn preview(mut self, context: &SectionContext<'_>) -> Result<ChangesJson, Error> {
        for step in self.steps.iter_mut().filter(|step| step.is_change()) {
            if let Some(new) = &step.new {
                step.existing_files = step.section.count_files(context, &self.planned, new).await?;
            }
        }
        Ok(self.changes(None))
    }

    /// Applies the plan, and returns its changes.
    pub(super) async fn commit(mut self, context: &SectionContext<'_>) -> Result<ChangesJson, Error> {
        let (registrar, files) = (&context.api.registrar, context.exchange.files()?);
        let (association, name) = (context.principal.association, context.exchange.parameter(0));
        for step in self.steps.iter_mut().filter(|step| step.is_change()) {
            files.pace().await?;
            step.section.complete(context, &mut step.draft).await?;
        }
        // These checks hold only for a short time, so they follow the slow work.
        for step in self.steps.iter().filter(|step| step.is_change()) {
            if let Some(old) = &step.old {
                let checked = step
                    .section
                    .check_change(context, &self.planned, old, step.new.as_ref());
                checked.await.map_err(|error| match error.plain() {
                    Error::Conflict(reason) => Error::Conflict(format!("{}: {reason}", step.pointer())),
                    _ => error,
                })?;
            }
        }
        let present = registrar.current();
        let is_outdated = |step: &&Step<'_>| {
            let now = present.object(association, step.object.id);
            step.is_change() && now.map(comparable) != step.old.clone().map(comparable)
        };
        if let Some(step) = self.steps.iter().find(is_outdated) {
            let pointer = step.pointer();
            return Err(Error::Conflict(format!(
                "{pointer} was changed at the same time; repeat the request"
            )));
        }
        let change = self.to_change(context);
        let is_same = self
            .old
            .as_deref()
            .zip(change.result.as_ref())
            .is_some_and(|(old, new)| old.objects.len() == new.objects.len() && old.sealed == new.sealed);
        if change.commands.is_empty() && is_same {
            return Ok(ChangesJson::default());
        }
        files.require_any(&[])?;
        registrar
            .submit(RegistryCommand::Configure(Box::new(change)))
            .await?;
        let folders = context.api.admin.folder_creator();
        folders
            .create(association, self.new_folders(), Some(&files))
            .await;
        for step in self.steps.iter().filter(|step| step.is_change()) {
            let (old, new) = (step.old.as_ref(), step.new.as_ref());
            step.section
                .note_committed(context, old, new, &step.fields)
                .await?;
        }
        let registry = registrar.current();
        let objects = registry
            .configuration(association, name)
            .into_iter()
            .flat_map(|new| &new.objects);
        let ids = objects.map(|object| ((object.section.as_str(), object.name.as_str()), object.id));
        Ok(self.changes(Some(&ids.collect())))
    }

    /// Returns the paths of the folders that the plan gives to accounts.
    fn new_folders(&self) -> Vec<String> {
        let paths = self.steps.iter().flat_map(|step| match (&step.old, &step.new) {
            (Some(Row::Account(old)), Some(Row::Account(new))) => new_folders(Some(old), new),
            (None, Some(Row::Account(new))) => new_folders(None, new),
            _ => Vec::new(),
        });
        paths.collect()
    }

    fn to_change(&self, context: &SectionContext<'_>) -> ConfigurationChange {
        let (association, name) = (context.principal.association, context.exchange.parameter(0));
        let kept = self.steps.iter().filter(|step| step.new.is_some());
        let changes = self.steps.iter().filter(|step| step.is_change());
        ConfigurationChange {
            author: context.exchange.author(),
            association,
            name: name.to_owned(),
            expected_revision: self.old.as_ref().map(|old| old.revision),
            commands: changes.map(|step| step.draft.command.clone()).collect(),
            result: self.document.map(|_| Configuration {
                association,
                name: name.to_owned(),
                root: context.principal.root.to_string(),
                sealed: self.key.sealed.clone(),
                objects: kept.map(|step| step.object.clone()).collect(),
                revision: 0,
            }),
        }
    }

    /// Lists the changes. `committed` has the IDs by section and name, unless this is a dry run.
    fn changes(&self, committed: Option<&BTreeMap<(&str, &str), ObjectId>>) -> ChangesJson {
        let mut changes = ChangesJson::default();
        for step in self.steps.iter().filter(|step| step.is_change()) {
            let (section, name) = (step.section.name(), &step.object.name);
            let mut change = ChangeJson {
                section,
                name: name.clone(),
                id: id_json(Some(step.object.id)),
                fields: Vec::new(),
                existing_files: step.existing_files,
                secrets: Fields::new(),
                warnings: step
                    .new
                    .iter()
                    .flat_map(crate::pattern_warnings::of_row)
                    .collect(),
            };
            if step.old.is_none() {
                change.id = id_json(committed.and_then(|ids| ids.get(&(section, name.as_str())).copied()));
                change.secrets = committed
                    .map(|_| step.draft.generated.clone())
                    .unwrap_or_default();
                changes.created.push(change);
            } else if step.new.is_some() {
                change.fields.clone_from(&step.fields);
                changes.changed.push(change);
            } else {
                changes.deleted.push(change);
            }
        }
        changes
    }
}

fn id_json(id: Option<ObjectId>) -> Value {
    match id {
        None => Value::Null,
        Some(ObjectId::Account(id)) => id.into(),
        Some(ObjectId::Webhook(id) | ObjectId::Resource(id)) => id.to_string().into(),
    }
}

/// Returns a row without what a login or a new secrets key changes, and without a password link.
fn comparable(row: Row) -> Row {
    let mut row = row.without_logins();
    row.sealed_texts().into_iter().for_each(String::clear);
    if let Row::Account(account) = &mut row {
        // Any stranger can store one by asking for a reset.
        account.logins.invitation = None;
    }
    row
}
