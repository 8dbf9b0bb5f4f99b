//! A flow with one revision of its settings: what its searches and jobs share.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use filegrid_auth::resource_context;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::history::{Activity, ActivityKind, EventClient};
use filegrid_common::cluster_version::Level;
use filegrid_common::registry::{ObjectId, Registry, Resource};
use filegrid_files::with_limits;
use filegrid_jobs::{JobKey, rows};
use filegrid_store::ChangeSource;
use filegrid_targets::Partner;
use filegrid_tree::{Actor, FileRow, Origin, Protocol, Row, TreeError, TreePath, View, lookup};
use serde_json::Value;
use uuid::Uuid;

use crate::context::FlowContext;
use crate::delivery::NameLocks;
use crate::failure::Interruption;
use crate::job::{FlowJob, JobId};
use crate::loss::Loss;
use crate::memory::Memory;
use crate::moved_source::present_plan;
use crate::plan::FlowPlan;
use crate::settings::FlowCredentials;

/// A flow with one revision of its settings.
pub(crate) struct Flow<'a> {
    pub(crate) context: &'a FlowContext,
    pub(crate) resource: &'a Resource,
    pub(crate) key: JobKey,
    pub(crate) plan: FlowPlan,
    pub(crate) memory: Memory,
    pub(crate) loss: Loss,
    pub(crate) locks: NameLocks,
    /// True if a job has succeeded since the runner last looked.
    pub(crate) has_succeeded: AtomicBool,
    origin: Arc<Origin>,
}

impl<'a> Flow<'a> {
    pub(crate) fn new(
        context: &'a FlowContext,
        (registry, resource): (&Registry, &'a Resource),
        route: Option<JobId>,
    ) -> Result<Self, Error> {
        let (view, key) = (context.client.view(), JobKey::of(resource));
        let plan = present_plan(view.as_ref(), registry, resource)?;
        let (present, id) = (context.registrar.current(), resource.id);
        // Only the plan of a configuration has a flow that the registry lacks.
        let is_managed = present.resource(resource.association, id).is_none()
            || present
                .manager_of(resource.association, ObjectId::Resource(id))
                .is_some();
        let memory = Memory::open((view.as_ref(), registry), (resource, &plan), route, is_managed)?;
        Ok(Self {
            context,
            resource,
            key,
            loss: Loss::read(view.as_ref(), key, &memory)?,
            memory,
            plan,
            locks: NameLocks::default(),
            has_succeeded: AtomicBool::new(false),
            origin: Arc::new(Origin {
                actor: Actor::Flow(resource.id.to_string()),
                ..Origin::default()
            }),
        })
    }

    /// Returns the files of a target, with its present settings.
    pub(crate) fn partner(&self, target: Uuid) -> Result<Arc<dyn Partner>, Interruption> {
        Ok(self
            .context
            .targets
            .open(self.key.association, target)?
            .partner()?)
    }

    /// Returns the flow as the source of a change, with the quotas and the bin of its association.
    pub(crate) fn change_source(&self) -> ChangeSource {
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

    /// Returns the days for which the bin of the association keeps a deleted file.
    pub(crate) fn bin_days(&self) -> i64 {
        let registry = self.context.registrar.registry();
        registry.user_limits(self.key.association, None).bin.days.into()
    }

    /// Returns the bytes that the quota leaves without the bin, perhaps negative; `None` without a quota.
    pub(crate) fn room(&self) -> Result<Option<i64>, Interruption> {
        let Some(max_bytes) = self
            .change_source()
            .quota
            .and_then(|quota| quota.association.max_bytes)
        else {
            return Ok(None);
        };
        let usage = self.context.client.usage(self.key.association)?;
        let max_bytes = i64::try_from(max_bytes).unwrap_or(i64::MAX);
        Ok(Some(max_bytes.saturating_sub_unsigned(
            usage.files.bytes.saturating_add(usage.upload_bytes),
        )))
    }

    /// Returns the time until which the source of a new job must be left alone; `None` if it is ready.
    pub(crate) fn quiet_until(&self, job: &FlowJob, now_ms: i64) -> Option<i64> {
        if self.plan.is_fetching() || self.plan.settings.settle_seconds == 0 || job.held_as().is_some() {
            return None;
        }
        let (source, senders) = (self.plan.source_path(&job.path), &self.context.senders);
        let paths = self.plan.marker_of(&source).into_iter().chain([source]);
        let busy = paths
            .filter_map(|path| senders.busy_for(self.key.association, &path))
            .max();
        let busy_until = busy.map(|busy| now_ms + 1 + i64::try_from(busy.as_millis()).unwrap_or(0));
        let settled_at = job.created_at.min(now_ms) + self.plan.local_settle_ms();
        busy_until.max(Some(settled_at)).filter(|at| *at > now_ms)
    }

    /// Returns true if a listing of the remote source includes the files of a directory.
    pub(crate) fn lists(&self, directory: &TreePath) -> bool {
        let (plan, below) = (&self.plan, directory.strip_prefix(&self.plan.from));
        below.is_some_and(|below| plan.may_take_below(&below))
            && !self.memory.is_in_done_folder(&plan.from, directory)
    }

    /// Returns true if the registry has a flow of this association.
    pub(crate) fn exists(&self, flow: JobKey) -> bool {
        let registry = self.context.registrar.current();
        registry.resource(flow.association, flow.id).is_some()
    }

    pub(crate) fn entry(&self, view: &dyn View, path: &TreePath) -> Result<Option<Row>, TreeError> {
        lookup(view, self.key.association, path)
    }

    pub(crate) fn file(&self, view: &dyn View, path: &TreePath) -> Result<Option<FileRow>, TreeError> {
        Ok(match self.entry(view, path)? {
            Some(Row::File(file)) => Some(file),
            Some(Row::Dir(_)) | None => None,
        })
    }

    /// Returns the secret that signs requests; empty if there is none.
    pub(crate) fn secret(&self) -> Result<String, Error> {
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

    /// Returns true if all nodes can read `flow.decided` and `flow.superseded`, also after a rollback.
    pub(crate) fn has_new_events(&self) -> bool {
        self.context.registrar.current().cluster_version() >= Level::V0_5
    }

    /// Returns the record of an event. Those who see the root of the flow see it.
    pub(crate) fn event(&self, kind: ActivityKind, facts: Value) -> Vec<u8> {
        self.event_of_file(kind, facts, "", None)
    }

    /// Works like [`Self::event`] for a job, which the history then finds by the path of a file.
    ///
    /// Its actor is `person`, or else the flow.
    pub(crate) fn event_of_file(
        &self,
        kind: ActivityKind,
        mut facts: Value,
        file: &str,
        person: Option<&Origin>,
    ) -> Vec<u8> {
        if let Some(facts) = facts.as_object_mut() {
            facts.insert("owner".to_owned(), self.resource.created_by.as_str().into());
            facts
                .entry("paths")
                .or_insert_with(|| self.plan.local_paths("/**").into());
            facts.insert("flow".to_owned(), self.origin.actor.name().into());
            facts.insert(
                "description".to_owned(),
                self.plan.settings.description.as_str().into(),
            );
        }
        let origin = person.unwrap_or(&self.origin);
        let client = EventClient {
            actor: origin.actor.kind(),
            name: origin.actor.name(),
            address: origin.address,
            ..EventClient::SYSTEM
        };
        let (facts, mut record) = (facts.to_string(), Vec::new());
        let activity = Activity::new(kind, clock::now_ms(), client, &facts);
        Activity {
            path: &self.resource.root,
            other_path: file,
            ..activity
        }
        .encode(&mut record);
        record
    }
}
