//! Flows: take each file from one place, apply steps, and put the results in another place.
//!
//! | module | contents |
//! |---|---|
//! | `settings`, `plan`, `names`, `conflicts` | settings, their checks, and the paths that follow from them |
//! | `runner`, `queue` | a running flow; its unfinished jobs |
//! | `intake`, `search` | finds files by events, by a schedule and by comparison |
//! | `attempt`, `flow`, `failure` | one attempt of a job; what all of them share; their failures |
//! | `job`, `stored_job` | rows of jobs; the commits that change them, with their events |
//! | `local_files`, `remote_source`, `delivery` | changes of the tree; fetching; delivering |
//! | `content`, `status` | streams of bytes; what clients see |

mod attempt;
mod conflicts;
mod content;
mod delivery;
#[cfg(test)]
mod delivery_simulation;
mod failure;
mod flow;
mod intake;
mod job;
mod limits;
mod local_files;
mod names;
mod open_sources;
mod plan;
mod queue;
mod remote_source;
mod runner;
mod search;
mod settings;
mod status;
mod stored_job;

use std::sync::Arc;

use filegrid_base::error::Error;
use filegrid_base::page::Page;
use filegrid_base::stop_signal::StopSignal;
use filegrid_common::registry::{Registry, RegistryCommand, Resource, ResourceChange, ResourceKind};
use filegrid_jobs::{Job, JobKey, JobKind, Supervisor, rows};
use filegrid_store::Consumer;
use filegrid_tree::{AssociationId, TreePath};
use futures::channel::oneshot;
use uuid::Uuid;

use self::conflicts::check_conflicts;
use self::flow::Flow;
use self::job::JobId;
use self::plan::FlowPlan;
use self::runner::Runner;
use self::status::FlowBoard;
use crate::context::LifecycleContext;

pub(crate) use self::conflicts::find_conflict_at;
pub use self::conflicts::find_flow_at;
pub use self::job::FlowJobState;
pub(crate) use self::open_sources::OpenSources;
pub use self::settings::{FlowCredentials, FlowPlace, FlowSettings, IfExists, SourceFate};
pub use self::status::{FlowJobItem, FlowPreview, FlowStatus};

type Reply<T> = oneshot::Sender<Result<T, Error>>;

/// Decision of a person about a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FlowDecision {
    /// Run it again, even if the partner may have its results.
    Retry,
    /// End it, and leave its source alone.
    GiveUp,
}

/// Request of a user to a running flow.
enum FlowRequest {
    Load(Reply<()>),
    Run(Reply<()>),
    Preview(Reply<FlowPreview>),
    Decide(JobId, FlowDecision, Reply<()>),
}

/// Refuses a flow that cannot work, alone or beside the others of its association.
///
/// Does not check its steps.
///
/// # Errors
///
/// [`Error::BadRequest`] or [`Error::Conflict`], which name the field.
pub fn check_flow(
    registry: &Registry,
    (association, id): (AssociationId, Uuid),
    root: &TreePath,
    settings: &FlowSettings,
) -> Result<(), Error> {
    let plan = FlowPlan::new(root, settings.clone())?;
    plan.schedule
        .iter()
        .try_for_each(|schedule| schedule.check_future())?;
    let target = settings
        .target()
        .and_then(|target| registry.usable_resource(association, target));
    if let Some(other) = target.filter(|target| target.kind != ResourceKind::Target) {
        return Err(Error::BadRequest(format!(
            "target: the target {} does not exist",
            other.id
        )));
    }
    if plan.is_fetching() && target.is_some_and(|target| target.association.is_nil()) {
        let text =
            "from.target: a target of the operator cannot be a source, since it has the files of other roots";
        return Err(Error::BadRequest(text.to_owned()));
    }
    check_conflicts(registry, (association, id), root, settings)
}

/// Disables the flows that are older than a loss of data, since they would repeat their jobs.
///
/// # Errors
///
/// If the metadata cluster does not accept that.
pub(crate) async fn disable_after_loss(
    context: &LifecycleContext,
    association: AssociationId,
    lost_at_ms: i64,
) -> Result<(), Error> {
    let reason = "the node has lost its data, so the flow would take every source again; remove those that it has \
                  taken, then enable the flow";
    let registry = context.registrar.current();
    let flows = registry.resources_of(association, ResourceKind::Flow);
    let ids: Vec<_> = flows
        .filter(|flow| flow.enabled && flow.created_at < lost_at_ms)
        .map(|flow| flow.id)
        .collect();
    for id in ids {
        let change = ResourceChange {
            enabled: Some(false),
            disabled_reason: Some(reason.to_owned()),
            ..ResourceChange::default()
        };
        context
            .registrar
            .submit(RegistryCommand::UpdateResource {
                association,
                id,
                change,
            })
            .await?;
    }
    Ok(())
}

/// Flows as a kind of job.
struct FlowKind(LifecycleContext);

impl JobKind for FlowKind {
    const NAME: &'static str = "flow";
    const ROWS: &'static [Consumer] = &[Consumer::Flow];
    const READS_EVENTS: bool = true;

    /// The flow without its credentials, and the reason why it is stopped. Then it only serves requests.
    type Settings = (Arc<Resource>, Option<String>);
    type Request = FlowRequest;
    type Status = FlowBoard;

    fn keys(registry: &Registry) -> impl Iterator<Item = JobKey> {
        let flows = registry
            .resources()
            .filter(|resource| resource.kind == ResourceKind::Flow);
        flows.map(|resource| JobKey::of(resource))
    }

    fn settings(registry: &Registry, key: JobKey) -> Option<Self::Settings> {
        let resource = registry
            .resource(key.association, key.id)
            .filter(|found| found.kind == ResourceKind::Flow)?;
        let settings: FlowSettings = rows::decode(resource.settings.as_bytes()).ok()?;
        let reason = filegrid_auth::stopped_reason(registry, &(&**resource).into(), settings.needed_scopes());
        // A new secrets key changes only `sealed`. It must not interrupt a delivery.
        let resource = Resource {
            sealed: String::new(),
            ..Resource::clone(resource)
        };
        Some((Arc::new(resource), reason))
    }

    async fn run(
        supervisor: &Supervisor<Self>,
        job: &Arc<Job<Self>>,
        (resource, reason): Self::Settings,
    ) -> Result<(), Error> {
        let flow = Flow::new(&supervisor.kind.0, &resource)?;
        // Two requests at the same time may have created flows that each check has passed.
        let (registry, plan) = (flow.context.registrar.current(), &flow.plan);
        let conflict = check_conflicts(
            &registry,
            (resource.association, resource.id),
            &plan.root,
            &plan.settings,
        );
        drop(registry);
        let reason = reason.or_else(|| {
            conflict
                .err()
                .map(|error| format!("{error}, and save this flow again"))
        });
        Runner::open(supervisor, job, &flow, reason).await?.run().await
    }

    fn measure(supervisor: &Supervisor<Self>) {
        let statuses = supervisor.jobs().into_iter().map(|job| job.status().status());
        let blocked = statuses.map(|status| status.failed + status.uncertain).sum();
        supervisor.kind.0.health.note_blocked_jobs(blocked);
    }
}

/// Flows of the associations whose home node this is. Cheap to clone.
#[derive(Clone)]
pub struct Flows(Arc<Supervisor<FlowKind>>);

impl Flows {
    pub(crate) fn new(context: &LifecycleContext) -> Self {
        Self(context.supervise(FlowKind(context.clone())))
    }

    pub(crate) async fn run(&self, stop: StopSignal) {
        self.0.run(stop).await;
    }

    /// Returns the state of a flow.
    #[must_use]
    pub fn status(&self, flow: &Resource) -> FlowStatus {
        let job = self.0.job(JobKey::of(flow));
        job.map_or_else(FlowStatus::default, |job| job.status().status())
    }

    /// Returns a page of the unfinished jobs of a flow. `after` is the cursor of the last page, or 0.
    ///
    /// # Errors
    ///
    /// If this node cannot run the flow.
    pub async fn jobs(
        &self,
        flow: &Resource,
        state: Option<FlowJobState>,
        after: u64,
    ) -> Result<Page<FlowJobItem>, Error> {
        let (key, plan) = (JobKey::of(flow), FlowPlan::of(flow)?);
        // An empty list must mean that nothing is left, also right after a start.
        self.0.request(key, FlowRequest::Load).await?;
        let job = self
            .0
            .job(key)
            .ok_or_else(|| Error::NotFound(format!("the flow {} does not exist", flow.id)))?;
        let page = job.status().jobs(&plan, state, after);
        Ok(page)
    }

    /// Lets a flow look for files now, and ends the pauses of its jobs. Does not wait for them.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] if the flow is stopped. Otherwise if this node cannot run it.
    pub async fn run_now(&self, flow: &Resource) -> Result<(), Error> {
        self.0.request(JobKey::of(flow), FlowRequest::Run).await
    }

    /// Returns the files that a flow would take.
    ///
    /// # Errors
    ///
    /// [`Error::Gateway`] if the partner fails. Otherwise if this node cannot run the flow.
    pub async fn preview(&self, flow: &Resource) -> Result<FlowPreview, Error> {
        self.0.request(JobKey::of(flow), FlowRequest::Preview).await
    }

    /// Stores a decision about a job.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`]; [`Error::Conflict`] while the job runs. Otherwise if this node cannot run the flow.
    pub async fn decide(&self, flow: &Resource, job: &str, decision: FlowDecision) -> Result<(), Error> {
        let id =
            Uuid::try_parse(job).map_err(|_| Error::NotFound(format!("the job {job} does not exist")))?;
        self.0
            .request(JobKey::of(flow), |reply| {
                FlowRequest::Decide(JobId(id), decision, reply)
            })
            .await
    }
}
