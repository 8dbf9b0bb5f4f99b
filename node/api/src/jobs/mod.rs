//! `GET /jobs` and `/admin/jobs`: the health of webhooks, flows and all other jobs, in one form.

mod faults;

use std::rc::Rc;

use filegrid_auth::{CreatedObject, Principal, Scope};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_base::page::Page;
use filegrid_common::registry::{Registry, Resource, ResourceKind, Webhook};
use filegrid_http::exchange::Exchange;
use filegrid_jobs::{JobHealth, JobState};
use filegrid_tree::AssociationId;
use serde::{Deserialize as _, Serialize};
use serde_json::Value;
use uuid::Uuid;

use crate::admin::Admin;
use crate::resources::needed_scopes;
use crate::{Api, Engines, internal};

/// Kinds of resources that stop when their owner loses a right.
const JOB_KINDS: [ResourceKind; 5] = [
    ResourceKind::Flow,
    ResourceKind::Expectation,
    ResourceKind::Mirror,
    ResourceKind::Retention,
    ResourceKind::Target,
];

/// Webhook or resource that acts for an owner.
#[derive(Clone, Copy)]
pub(crate) enum Job<'r> {
    Webhook(&'r Webhook),
    Resource(&'r Resource),
}

/// Job with its health.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct JobOverview {
    /// Its kind, such as `flow`.
    pub kind: &'static str,
    /// ID of the webhook or resource; nil for a recovery and for backups.
    pub id: Uuid,
    /// Text by which people know it.
    pub description: String,
    /// Whether it works.
    pub health: JobHealth,
    /// True if it has been failing or blocked for so long that it raises an alarm.
    pub is_stuck: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_deadline: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    association_key: Option<AssociationId>,
    /// Its root directory in the tree.
    #[serde(skip)]
    pub root: String,
    /// Patterns of the files that it concerns, from its root.
    #[serde(skip)]
    pub paths: Vec<String>,
    /// True if its owner has lost a right.
    #[serde(skip)]
    pub has_lost_owner: bool,
    /// False if a user or the node has disabled it.
    #[serde(skip)]
    pub is_enabled: bool,
    /// Scope of those who manage its kind.
    #[serde(skip)]
    scope: Scope,
}

impl JobOverview {
    /// Describes a job that no user has created.
    fn built_in(kind: &'static str, health: JobHealth) -> Self {
        Self {
            kind,
            id: Uuid::nil(),
            description: String::new(),
            is_stuck: health.is_stuck(clock::now_ms()),
            health,
            next_deadline: None,
            association_key: None,
            root: "/".to_owned(),
            paths: Vec::new(),
            has_lost_owner: false,
            is_enabled: true,
            scope: Scope::MirrorManage,
        }
    }
}

impl<'r> Job<'r> {
    pub(crate) fn all(registry: &'r Registry, association: AssociationId) -> impl Iterator<Item = Self> {
        let resources = JOB_KINDS
            .into_iter()
            .flat_map(move |kind| registry.resources_of(association, kind));
        let webhooks = registry
            .association_state(association)
            .into_iter()
            .flat_map(|state| state.webhooks());
        resources
            .map(|resource| Self::Resource(resource))
            .chain(webhooks.map(|webhook| Self::Webhook(webhook)))
    }

    /// Returns ID, kind, owner and root, and true if the job is enabled.
    pub(crate) fn facts(self) -> (Uuid, &'static str, &'r str, &'r str, bool) {
        match self {
            Self::Webhook(row) => (row.id, "webhook", &row.created_by, &row.root, row.enabled),
            Self::Resource(row) => (row.id, row.kind.name(), &row.created_by, &row.root, row.enabled),
        }
    }

    pub(crate) fn object(self) -> CreatedObject<'r> {
        match self {
            Self::Webhook(webhook) => webhook.into(),
            Self::Resource(resource) => resource.into(),
        }
    }

    pub(crate) fn description(self) -> String {
        match self {
            Self::Webhook(webhook) => webhook.description.clone(),
            Self::Resource(resource) => description_of(resource),
        }
    }

    pub(crate) fn needed_scopes(self) -> Result<Vec<Scope>, Error> {
        match self {
            Self::Webhook(webhook) => Ok(filegrid_webhooks::needed_scopes(webhook)),
            Self::Resource(resource) => needed_scopes(resource),
        }
    }

    /// Returns the scope of those who manage the job's kind.
    pub(crate) fn scope(self) -> Scope {
        match self {
            Self::Webhook(_) => Scope::WebhookManage,
            Self::Resource(resource) => match resource.kind {
                ResourceKind::Flow => Scope::FlowManage,
                ResourceKind::Expectation => Scope::ExpectationManage,
                ResourceKind::Mirror => Scope::MirrorManage,
                ResourceKind::Retention => Scope::RetentionManage,
                ResourceKind::Key => Scope::KeyManage,
                ResourceKind::Provider => Scope::AccountCreate,
                _ => Scope::TargetManage,
            },
        }
    }

    /// Returns the text by which people know the job, also if it has no description.
    pub(crate) fn label(self) -> String {
        let description = self.description();
        match self {
            _ if !description.is_empty() => description,
            // The rest of a URL may be a secret.
            Self::Webhook(webhook) => webhook
                .url
                .split(['/', '?'])
                .take(3)
                .collect::<Vec<_>>()
                .join("/"),
            Self::Resource(resource) => {
                let settings = settings_of(resource);
                let path = ["/from/path", "/path", "/paths/0"]
                    .into_iter()
                    .find_map(|field| settings.pointer(field)?.as_str());
                path.unwrap_or_default().to_owned()
            }
        }
    }

    /// Returns the patterns of the local files that the job concerns.
    fn paths(self) -> Vec<String> {
        let Self::Resource(resource) = self else {
            return Vec::new();
        };
        let settings = settings_of(resource);
        let places = match resource.kind {
            ResourceKind::Flow => vec![settings.get("from"), settings.get("to")],
            ResourceKind::Mirror | ResourceKind::Retention => vec![Some(&settings)],
            ResourceKind::Expectation => {
                let paths = settings
                    .get("paths")
                    .and_then(|paths| Vec::deserialize(paths).ok());
                return paths
                    .filter(|paths| !paths.is_empty())
                    .unwrap_or_else(|| vec!["**".to_owned()]);
            }
            _ => Vec::new(),
        };
        let is_local = |place: &&Value| {
            resource.kind != ResourceKind::Flow || place.get("target").is_none_or(Value::is_null)
        };
        let pattern = |place: &Value| {
            Some(format!(
                "{}/**",
                place.get("path")?.as_str()?.trim_end_matches('/')
            ))
        };
        places
            .into_iter()
            .flatten()
            .filter(is_local)
            .filter_map(pattern)
            .collect()
    }

    /// Returns what the owner lacks; `None` if the job does not stop for that reason.
    pub(crate) fn lost_right(self, registry: &Registry) -> Option<String> {
        let (_, _, owner, _, is_enabled) = self.facts();
        let scopes = is_enabled.then(|| self.needed_scopes().ok()).flatten()?;
        let lacks = self.object().missing_right(registry, &scopes)?;
        Some(format!(
            "its owner {owner} {lacks}; another user must take it over"
        ))
    }
}

fn settings_of(resource: &Resource) -> Value {
    serde_json::from_str(&resource.settings).unwrap_or_default()
}

pub(crate) fn description_of(resource: &Resource) -> String {
    let settings = settings_of(resource);
    let field = if matches!(
        resource.kind,
        ResourceKind::Provider | ResourceKind::Target | ResourceKind::Key
    ) {
        "name"
    } else {
        "description"
    };
    settings
        .get(field)
        .and_then(|text| text.as_str())
        .unwrap_or_default()
        .to_owned()
}

impl Engines {
    fn overview(
        &self,
        registry: &Registry,
        association: AssociationId,
        job: Job<'_>,
    ) -> Result<JobOverview, Error> {
        let (id, kind, _, root, is_enabled) = job.facts();
        let health = match job {
            Job::Webhook(_) => self.webhooks.health(association, id),
            Job::Resource(resource) => self.health(resource).map(Option::unwrap_or_default),
        };
        let health = match health {
            Err(error @ Error::NotFound(_)) => return Err(error),
            // One such job must not hide the others.
            Err(_) => JobHealth::fault(
                JobState::Failing,
                "the node cannot read its state",
                "ask the operator to read the log",
            ),
            Ok(health) => health,
        };
        let next_deadline = match job {
            Job::Resource(resource) if resource.kind == ResourceKind::Expectation => self
                .lifecycle
                .expectations
                .status(resource)
                .ok()
                .and_then(|status| status.next_deadline),
            _ => None,
        };
        Ok(JobOverview {
            kind,
            id,
            description: job.label(),
            is_stuck: health.is_stuck(clock::now_ms()),
            has_lost_owner: health.state == JobState::Stopped && job.lost_right(registry).is_some(),
            health,
            next_deadline,
            association_key: None,
            root: root.to_owned(),
            paths: job.paths(),
            is_enabled,
            scope: job.scope(),
        })
    }

    /// Returns the jobs, keys and directory of an association whose home node this is. Must run on a shard.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub async fn jobs(&self, association: AssociationId) -> Result<Vec<JobOverview>, Error> {
        let (registry, mut slice) = (self.lifecycle.context.registrar.current(), Slice::first());
        let mut all = Vec::new();
        let keys = registry.resources_of(association, ResourceKind::Key);
        let others = keys.chain(registry.directory_of(association));
        for job in Job::all(&registry, association).chain(others.map(|other| Job::Resource(other))) {
            slice.renew(Party::Association(association)).await;
            match self.overview(&registry, association, job) {
                // It was deleted meanwhile.
                Err(Error::NotFound(_)) => {}
                overview => all.push(overview?),
            }
        }
        let recovery = self.backups.recovery_health(association)?;
        if recovery.has_fault() {
            all.push(JobOverview::built_in("recovery", recovery));
        }
        Ok(all)
    }
}

/// Returns the field `status` of a resource with its health.
pub(crate) fn with_health(
    engines: &Engines,
    resource: &Resource,
    status: Option<Value>,
) -> Result<Option<Value>, Error> {
    let Some(health) = engines.health(resource)? else {
        return Ok(status);
    };
    let mut fields = status
        .and_then(|status| status.as_object().cloned())
        .unwrap_or_default();
    fields.insert(
        "health".to_owned(),
        serde_json::to_value(health).map_err(internal)?,
    );
    Ok(Some(fields.into()))
}

impl Api {
    pub(crate) async fn list_jobs(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let mut jobs = self.engines.jobs(principal.association).await?;
        let (registry, association) = (self.registrar.current(), principal.association);
        let sees = |job: &JobOverview| match (
            registry.resource(association, job.id),
            registry.webhook(association, job.id),
        ) {
            (Some(resource), _) => principal.sees(&Job::Resource(resource).object()),
            (None, Some(webhook)) => principal.sees(&Job::Webhook(webhook).object()),
            (None, None) => job.id.is_nil() && principal.oversees(&job.root),
        };
        jobs.retain(|job| principal.scopes.has(job.scope) && sees(job));
        jobs.retain(|job| job.kind != ResourceKind::Key.name() || job.health.has_fault());
        self.json_of(exchange, &Page::whole(jobs)).await
    }
}

impl Admin {
    /// Lists the jobs of all enabled associations that do not work.
    pub(crate) async fn list_jobs(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let (own, peers) = self.associations_by_home(exchange)?;
        let mut page = self.items_of_other_nodes::<Value>(exchange, peers).await;
        let registry = self.registrar.current();
        let is_enabled = |key: &AssociationId| {
            registry
                .association_state(*key)
                .is_some_and(|state| state.association().enabled)
        };
        for association in own.into_iter().filter(is_enabled) {
            for job in self
                .engines
                .jobs(association)
                .await?
                .into_iter()
                .filter(|job| job.health.has_fault())
            {
                let job = JobOverview {
                    association_key: Some(association),
                    ..job
                };
                page.items.push(serde_json::to_value(job).map_err(internal)?);
            }
        }
        let backups = self.engines.backups.health();
        if backups.has_fault() && crate::request::query::last(exchange.head(), "association")?.is_none() {
            let job = JobOverview {
                description: format!("node {:016x}", self.cluster.node()),
                ..JobOverview::built_in("backup", backups)
            };
            page.items.push(serde_json::to_value(job).map_err(internal)?);
        }
        page.items
            .sort_by_key(|job| job.pointer("/health/failingSince").and_then(Value::as_i64));
        self.json_of(exchange, &page).await
    }
}
