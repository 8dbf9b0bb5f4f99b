//! A flow with one revision of its settings: what its searches and jobs share.

use std::sync::Arc;

use filegrid_auth::resource_context;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::history::{Activity, ActivityKind, EventClient};
use filegrid_common::registry::Resource;
use filegrid_files::with_limits;
use filegrid_jobs::{JobKey, rows};
use filegrid_store::ChangeSource;
use filegrid_targets::Partner;
use filegrid_tree::{Actor, FileRow, Origin, Protocol, Row, TreeError, TreePath, View, lookup};
use serde_json::Value;
use uuid::Uuid;

use super::delivery::NameLocks;
use super::failure::Interruption;
use super::plan::FlowPlan;
use super::settings::FlowCredentials;
use crate::context::LifecycleContext;

/// A flow with one revision of its settings.
pub(super) struct Flow<'a> {
    pub(super) context: &'a LifecycleContext,
    pub(super) resource: &'a Resource,
    pub(super) key: JobKey,
    pub(super) plan: FlowPlan,
    pub(super) locks: NameLocks,
    origin: Arc<Origin>,
}

impl<'a> Flow<'a> {
    pub(super) fn new(context: &'a LifecycleContext, resource: &'a Resource) -> Result<Self, Error> {
        Ok(Self {
            context,
            resource,
            key: JobKey::of(resource),
            plan: FlowPlan::of(resource)?,
            locks: NameLocks::default(),
            origin: Arc::new(Origin {
                actor: Actor::Flow(resource.id.to_string()),
                ..Origin::default()
            }),
        })
    }

    /// Returns the files of a target, with its present settings.
    pub(super) fn partner(&self, target: Uuid) -> Result<Arc<dyn Partner>, Interruption> {
        Ok(self
            .context
            .targets
            .open(self.key.association, target)?
            .partner()?)
    }

    /// Returns the flow as the source of a change, with the quotas and the bin of its association.
    pub(super) fn change_source(&self) -> ChangeSource {
        let source = ChangeSource {
            origin: Some(Arc::clone(&self.origin)),
            ..Protocol::Api.into()
        };
        with_limits(
            source,
            self.context.registrar.registry(),
            self.key.association,
            None,
        )
    }

    /// Returns the days for which the bin keeps a deleted source.
    pub(super) fn bin_days(&self) -> i64 {
        let limits = self
            .context
            .registrar
            .registry()
            .user_limits(self.key.association, None);
        if self.plan.is_fetching() {
            0
        } else {
            limits.bin.days.into()
        }
    }

    pub(super) fn entry(&self, view: &dyn View, path: &TreePath) -> Result<Option<Row>, TreeError> {
        lookup(view, self.key.association, path)
    }

    pub(super) fn file(&self, view: &dyn View, path: &TreePath) -> Result<Option<FileRow>, TreeError> {
        Ok(match self.entry(view, path)? {
            Some(Row::File(file)) => Some(file),
            Some(Row::Dir(_)) | None => None,
        })
    }

    /// Returns the secret that signs requests; empty if there is none.
    pub(super) fn secret(&self) -> Result<String, Error> {
        let JobKey { association, id } = self.key;
        let registry = self.context.registrar.current();
        let Resource { sealed, .. } = &**registry
            .resource(association, id)
            .ok_or_else(|| Error::NotFound(format!("the flow {id} does not exist")))?;
        if sealed.is_empty() {
            return Ok(String::new());
        }
        let json = self
            .context
            .registrar
            .secrets()
            .unseal(&resource_context(id), sealed)?;
        Ok(rows::decode::<FlowCredentials>(&json)?.secret.unwrap_or_default())
    }

    /// Returns the record of an event. Those who see the root of the flow see it.
    pub(super) fn event(&self, kind: ActivityKind, mut facts: Value) -> Vec<u8> {
        if let Some(facts) = facts.as_object_mut() {
            facts.insert("flow".to_owned(), self.origin.actor.name().into());
            facts.insert(
                "description".to_owned(),
                self.plan.settings.description.as_str().into(),
            );
        }
        let client = EventClient {
            actor: self.origin.actor.kind(),
            name: self.origin.actor.name(),
            ..EventClient::SYSTEM
        };
        let (facts, mut record) = (facts.to_string(), Vec::new());
        let activity = Activity::new(kind, clock::now_ms(), client, &facts);
        Activity {
            path: &self.resource.root,
            ..activity
        }
        .encode(&mut record);
        record
    }
}
