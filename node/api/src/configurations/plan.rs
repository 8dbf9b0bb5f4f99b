//! Plan: the commands that make the objects of a configuration equal to a document.
//!
//! The order of the commands lets the registry accept each by its usual rules:
//!
//! 1. Deletions, which free names and room. Users of targets and keys come first.
//! 2. Changes and creations, section by section. Targets and keys come before their users.
//! 3. Deletions of the targets and keys whose last user has changed in step 2.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use aws_lc_rs::digest::Digest;
use filegrid_base::error::Error;
use filegrid_common::registry::{Configuration, ManagedObject, ObjectId, Registry, Row, RowChange};
use serde_json::Value;
use uuid::Uuid;

use super::digests::DigestKey;
use super::document::{Document, into_fields, replace_references};
use super::faults::{Faults, pointer_to, unparsed_field};
use super::section::{Draft, Section, SectionContext, WantedObject, root_of};
use crate::resources::Fields;

/// Fields of one object that the parser may refuse before the rest goes unchecked.
const UNPARSED_FIELDS_MAX_COUNT: usize = 16;

/// Permissions of a request.
#[derive(Clone, Copy)]
pub(super) struct PlanOptions {
    /// True deletes the objects that the document lacks.
    pub(super) prunes: bool,
    /// True takes over accounts that exist already.
    pub(super) adopts: bool,
}

/// An object with its planned change, which may be none.
pub(super) struct Step<'a> {
    pub(super) section: &'a dyn Section,
    pub(super) object: ManagedObject,
    /// Present state; `None` for a new object.
    pub(super) old: Option<Row>,
    /// State afterwards; `None` for a deleted object.
    pub(super) new: Option<Row>,
    pub(super) draft: Draft,
    /// Names of the fields that differ.
    pub(super) fields: Vec<String>,
    /// Number of existing files that the object would process, if a dry run has counted them.
    pub(super) existing_files: Option<u64>,
    /// Object as the document has it.
    source: Fields,
}

impl Step<'_> {
    pub(super) fn is_change(&self) -> bool {
        self.old.is_none() || self.new.is_none() || !self.fields.is_empty()
    }

    pub(super) fn pointer(&self) -> String {
        pointer_of(&self.object)
    }
}

/// Result of a document. It is valid only if no fault was found.
pub(super) struct Plan<'a> {
    /// All present and future objects, in the order of their commands.
    pub(super) steps: Vec<Step<'a>>,
    /// The registry after these commands.
    pub(super) planned: Registry,
    pub(super) old: Option<Arc<Configuration>>,
    /// Hash of the document; `None` if the configuration is deleted.
    pub(super) document: Option<Digest>,
    pub(super) key: DigestKey,
}

/// State of a plan that is being made.
struct Planner<'a, 'p> {
    context: &'p SectionContext<'p>,
    sections: &'a [Box<dyn Section>],
    options: PlanOptions,
    /// Objects of the document, by the index of the section and the name.
    objects: BTreeMap<(usize, String), ManagedObject>,
    plan: Plan<'a>,
    faults: &'p mut Faults,
}

impl<'a> Plan<'a> {
    /// Plans a document, or the deletion of the configuration in the path of the request.
    pub(super) async fn new(
        context: &SectionContext<'_>,
        sections: &'a [Box<dyn Section>],
        registry: &Registry,
        document: Option<Document>,
        options: PlanOptions,
        faults: &mut Faults,
    ) -> Result<Self, Error> {
        let (association, name) = (context.principal.association, context.exchange.parameter(0));
        let old = registry.configuration(association, name).cloned();
        let plan = Self {
            steps: Vec::new(),
            planned: registry.clone(),
            key: DigestKey::open(&context.api.secrets, association, name, old.as_deref())?,
            old,
            document: document.as_ref().map(|document| document.hash),
        };
        let mut planner = Planner {
            context,
            sections,
            options,
            objects: BTreeMap::new(),
            plan,
            faults,
        };
        planner
            .run(document.map(|document| document.objects).unwrap_or_default())
            .await?;
        Ok(planner.plan)
    }
}

impl<'a> Planner<'a, '_> {
    async fn run(&mut self, wanted: BTreeMap<(usize, String), Fields>) -> Result<(), Error> {
        let files = self.context.exchange.files()?;
        let obsolete = self.assign_ids(&wanted)?;
        let mut used = Vec::new();
        for (section, object) in obsolete {
            files.pace().await?;
            if self.delete(section, &object).is_err() {
                used.push((section, object));
            }
        }
        let mut failed = Vec::new();
        for (key, fields) in wanted {
            files.pace().await?;
            let (Some(section), Some(object)) = (self.sections.get(key.0), self.objects.get(&key).cloned())
            else {
                continue;
            };
            if !self.faults.is_fatal() && !self.change(&**section, object.clone(), fields).await {
                failed.push(object);
            }
        }
        for (section, object) in used {
            if let Err(error) = self.delete(section, &object) {
                self.faults.push(pointer_of(&object), error);
            }
        }
        for index in 0..self.plan.steps.len() {
            files.pace().await?;
            self.check(index);
        }
        for (id, object) in resource_ids(failed.iter()) {
            files.pace().await?;
            self.faults.drop_consequences_of(&pointer_of(object), &id);
        }
        let old = self.plan.old.iter().flat_map(|old| &old.objects);
        for (id, object) in resource_ids(self.objects.values().chain(old)) {
            files.pace().await?;
            self.faults.name_object(&id, &object.name);
        }
        Ok(())
    }

    /// Gives each object of the document its present or a new ID. Returns the objects that it lacks.
    fn assign_ids(
        &mut self,
        wanted: &BTreeMap<(usize, String), Fields>,
    ) -> Result<Vec<(&'a dyn Section, ManagedObject)>, Error> {
        let mut known = BTreeMap::new();
        for object in self.plan.old.iter().flat_map(|old| &old.objects) {
            let index = self
                .sections
                .iter()
                .position(|section| section.name() == object.section);
            let index = index.ok_or_else(|| {
                Error::Conflict(format!(
                    "this node does not know the section {}; upgrade it",
                    object.section
                ))
            })?;
            match self.row(object.id) {
                // Another route has deleted it.
                None => {}
                Some(row) if self.context.caller.oversees(root_of(&row)) => {
                    known.insert((index, object.name.clone()), object.clone());
                }
                Some(_) => {
                    let reason = "another user has moved it out of your root directory".to_owned();
                    self.faults.push(pointer_of(object), Error::Conflict(reason));
                }
            }
        }
        for key in wanted.keys() {
            let new = self.sections.get(key.0).map(|section| ManagedObject {
                id: section.new_id(self.context.principal.association, &key.1),
                section: section.name().to_owned(),
                name: key.1.clone(),
                digests: BTreeMap::new(),
            });
            self.objects
                .extend(known.remove(key).or(new).map(|object| (key.clone(), object)));
        }
        for object in known.values().filter(|_| !self.options.prunes) {
            let reason = "the document lacks this object; add it again, or delete it with prune".to_owned();
            self.faults.push(pointer_of(object), Error::Conflict(reason));
        }
        let obsolete = known.into_iter().rev();
        Ok(obsolete
            .filter_map(|((index, _), object)| Some((&**self.sections.get(index)?, object)))
            .collect())
    }

    fn row(&self, id: ObjectId) -> Option<Row> {
        self.plan.planned.object(self.context.principal.association, id)
    }

    fn delete(&mut self, section: &'a dyn Section, object: &ManagedObject) -> Result<(), Error> {
        let Some(old) = self.row(object.id) else {
            return Ok(());
        };
        let command = section.deletion(self.context, &old)?;
        self.plan.planned.apply(&command)?;
        self.plan.steps.push(Step {
            section,
            object: object.clone(),
            old: Some(old),
            new: None,
            draft: command.into(),
            fields: Vec::new(),
            existing_files: None,
            source: Fields::new(),
        });
        Ok(())
    }

    /// Plans an object of the document. Returns false if it is faulty.
    async fn change(&mut self, section: &'a dyn Section, mut object: ManagedObject, source: Fields) -> bool {
        let pointer = pointer_of(&object);
        let (mut fields, has_references) = self.resolve_references(section, &pointer, source);
        let (is_adopted, mut result) = match self.adopt(section, &mut object, &fields) {
            Ok(is_adopted) => (
                is_adopted,
                self.step(section, object.clone(), fields.clone()).await,
            ),
            Err(error) => (false, Err(error)),
        };
        // The parser stops at the first wrong field. Without that one, it finds the next.
        for round in 0..UNPARSED_FIELDS_MAX_COUNT {
            let error = match result {
                Ok(mut step) if round == 0 && has_references => {
                    step.fields.extend(is_adopted.then(|| "managedBy".to_owned()));
                    return self.add(step);
                }
                Ok(_) => break,
                Err(error) => error,
            };
            let unparsed = unparsed_field(&error, &fields);
            if unparsed.is_some() || (round == 0 && has_references) {
                self.faults.push_in(&pointer, &fields, error);
            }
            let Some(name) = unparsed else { break };
            fields.remove(&name);
            result = self.step(section, object.clone(), fields.clone()).await;
        }
        false
    }

    /// Replaces names by IDs. Also returns false if a name is unknown.
    fn resolve_references(&mut self, section: &dyn Section, pointer: &str, fields: Fields) -> (Fields, bool) {
        let (mut fields, mut is_complete) = (Value::Object(fields), true);
        replace_references(&mut fields, section.references(), &mut |place, kind, text| {
            let index = self
                .sections
                .iter()
                .position(|section| section.kind() == Some(kind));
            let named = index.and_then(|index| self.objects.get(&(index, text.clone())));
            if let Some(ObjectId::Resource(id)) = named.map(|object| object.id) {
                *text = id.to_string();
            } else if Uuid::try_parse(text).is_err() {
                let reason = format!(
                    "expected the name of a {} in the document, or the ID of another",
                    kind.name()
                );
                self.faults
                    .push(format!("{pointer}{place}"), Error::BadRequest(reason));
                (*text, is_complete) = (Uuid::nil().to_string(), false);
            }
        });
        (into_fields(fields).unwrap_or_default(), is_complete)
    }

    /// Gives a new object the ID of its namesake, if the request allows that. Returns true if it has one.
    fn adopt(
        &self,
        section: &dyn Section,
        object: &mut ManagedObject,
        fields: &Fields,
    ) -> Result<bool, Error> {
        let (principal, planned) = (self.context.principal, &self.plan.planned);
        // The ID of a new role follows from its name, so its row may exist.
        let is_listed = self.plan.old.as_ref().is_some_and(|old| old.manages(object.id));
        let is_new = !is_listed || self.row(object.id).is_none();
        let namesake = is_new.then(|| section.find_namesake(self.context, planned, &object.name, fields));
        let Some((id, row)) = namesake.flatten().and_then(|id| Some((id, self.row(id)?))) else {
            return Ok(false);
        };
        let is_planned = |step: &Step<'_>| step.new.as_ref() == Some(&row);
        let reason = match planned.manager_of(principal.association, id) {
            _ if self.plan.steps.iter().any(is_planned) => "the document has it twice".to_owned(),
            _ if !principal.oversees(root_of(&row)) => {
                "it exists already in another root directory".to_owned()
            }
            Some(other) => format!("it exists already, and belongs to the configuration {other}"),
            None if !self.options.adopts => "it exists already; take it over with adopt".to_owned(),
            None => {
                object.id = id;
                return Ok(true);
            }
        };
        Err(Error::Conflict(reason))
    }

    /// Drafts the command for an object, and finds its effect.
    async fn step(
        &self,
        section: &'a dyn Section,
        mut object: ManagedObject,
        source: Fields,
    ) -> Result<Step<'a>, Error> {
        let (old, mut fields, mut secrets) = (self.row(object.id), Fields::new(), Fields::new());
        for (name, value) in source.clone() {
            match section
                .secret_fields()
                .iter()
                .find(|secret| secret.eq_ignore_ascii_case(&name))
            {
                Some(secret) => secrets.insert((*secret).to_owned(), value),
                None => fields.insert(name, value),
            };
        }
        let digests = self.plan.key.digests(&pointer_of(&object), &secrets);
        let is_new = |(name, digest): &(&String, &String)| object.digests.get(*name) != Some(digest);
        let mut changed: BTreeSet<_> = digests
            .iter()
            .filter(is_new)
            .map(|(name, _)| name.clone())
            .collect();
        let wanted = WantedObject {
            name: &object.name,
            id: object.id,
            old: old.as_ref(),
            planned: &self.plan.planned,
            fields,
            secrets,
            has_new_secrets: !changed.is_empty(),
            has_changed_uses: self.changes_uses(old.as_ref()),
        };
        let draft = section.draft(self.context, wanted).await?;
        let mut rows = self.plan.planned.resolve(&draft.command)?.rows.into_iter();
        let new = rows.find_map(|change| match change {
            RowChange::Put(row @ (Row::Account(_) | Row::Webhook(_) | Row::Resource(_))) => Some(row),
            RowChange::Put(_) | RowChange::Remove(_) => None,
        });
        if draft.sets_secrets {
            if changed.is_empty() {
                changed.extend(digests.keys().cloned());
            }
            object.digests = digests;
        }
        if let (Some(old), Some(new)) = (&old, &new) {
            changed.extend(differing_fields(section, old, new)?);
        }
        Ok(Step {
            section,
            object,
            new: new.or_else(|| old.clone()),
            old,
            draft,
            fields: changed.into_iter().collect(),
            existing_files: None,
            source,
        })
    }

    /// Returns true if an earlier step changes or deletes a resource that an object uses.
    fn changes_uses(&self, old: Option<&Row>) -> bool {
        let Some(Row::Resource(old)) = old else {
            return false;
        };
        let is_used =
            |step: &&Step<'_>| matches!(step.object.id, ObjectId::Resource(id) if old.uses.contains(&id));
        self.plan.steps.iter().filter(is_used).any(Step::is_change)
    }

    fn add(&mut self, step: Step<'a>) -> bool {
        if step.is_change()
            && let Err(error) = self.plan.planned.apply(&step.draft.command)
        {
            self.faults.push_in(&step.pointer(), &step.source, error.into());
            return false;
        }
        self.plan.steps.push(step);
        true
    }

    /// Checks an object as its route would, if all other changes of the document had come before.
    fn check(&mut self, index: usize) {
        let Plan { steps, planned, .. } = &mut self.plan;
        let Some((step, new)) = steps.get(index).and_then(|step| Some((step, step.new.as_ref()?))) else {
            return;
        };
        planned.put(
            step.old
                .clone()
                .map_or_else(|| RowChange::Remove(new.key()), RowChange::Put),
        );
        let checked = step
            .section
            .check(self.context, planned, new, step.draft.credentials.clone());
        planned.put(RowChange::Put(new.clone()));
        if let Err(error) = checked {
            self.faults.push_in(&step.pointer(), &step.source, error);
        }
    }
}

fn pointer_of(object: &ManagedObject) -> String {
    pointer_to(&[&object.section, &object.name])
}

/// Returns the resources among some objects, each with its ID as errors show it.
fn resource_ids<'o>(
    objects: impl Iterator<Item = &'o ManagedObject>,
) -> impl Iterator<Item = (String, &'o ManagedObject)> {
    objects.filter_map(|object| match object.id {
        ObjectId::Resource(id) => Some((id.to_string(), object)),
        ObjectId::Account(_) | ObjectId::Webhook(_) => None,
    })
}

/// Returns the names of the fields in which two states of an object differ, apart from secrets.
fn differing_fields(section: &dyn Section, old: &Row, new: &Row) -> Result<Vec<String>, Error> {
    let (before, after) = (section.describe(old, "")?, section.describe(new, "")?);
    let names = before.keys().chain(after.keys());
    let mut names: Vec<_> = names
        .filter(|name| before.get(*name) != after.get(*name))
        .cloned()
        .collect();
    // The document disables a flow that the server has disabled, so that no repair enables it.
    if let (Row::Resource(old), Row::Resource(new)) = (old, new)
        && old.enabled == new.enabled
        && old.disabled_reason != new.disabled_reason
    {
        names.push("enabled".to_owned());
    }
    // The description of an old account leaves out its trust.
    if let (Row::Account(old), Row::Account(new)) = (old, new)
        && old.trust_close_notify.is_none()
        && new.trust_close_notify == Some(false)
    {
        names.push("trustCloseNotify".to_owned());
    }
    // The description of an account leaves out the folders that it does not take from its role.
    if let (Row::Account(old), Row::Account(new)) = (old, new)
        && names.is_empty()
        && old.logins.membership != new.logins.membership
    {
        names.push("folders".to_owned());
    }
    let has_new_creator = match (old, new) {
        (Row::Webhook(old), Row::Webhook(new)) => old.created_by != new.created_by,
        (Row::Resource(old), Row::Resource(new)) => old.created_by != new.created_by,
        _ => false,
    };
    names.extend(has_new_creator.then(|| "createdBy".to_owned()));
    Ok(names)
}
