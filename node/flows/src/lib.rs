//! Flows: take each file from one place, apply steps, and put the results in another place.
//!
//! It must not know mirrors, retention, or the protocols of clients.
//!
//! | module | contents |
//! |---|---|
//! | `settings`, `plan`, `names`, `marker`, `conflicts` | settings, their checks, and the paths that follow from them |
//! | `runner`, `queue` | a running flow; its unfinished jobs |
//! | `intake`, `search`, `remote_search` | finds files by events, by a schedule and by comparison |
//! | `route`, `memory`, `forget`, `loss` | the files that a flow and equal ones have taken, or may have |
//! | `claims`, `held`, `superseded` | versions that are replaced while they wait: held, or in the bin and reported |
//! | `announcement`, `moved_source`, `destination` | used markers; directories that have moved or vanished |
//! | `health`, `last_listing`, `outage`, `refusal`, `decision` | open faults; a refused login; decisions of people |
//! | `attempt`, `flow`, `failure`, `failed_attempt` | one attempt of a job; what all of them share; their failures |
//! | `job`, `job_source`, `stored_job` | rows of jobs; their sources; the commits that change them, with their events |
//! | `local_files` | changes of the tree |
//! | `fetch`, `remote_source` | fetching |
//! | `delivery`, `delivery_state`, `delivery_outcome` | delivering |
//! | `content`, `status` | streams of bytes; what clients see |

mod announcement;
mod attempt;
mod claims;
mod conflicts;
mod content;
mod context;
mod decision;
mod delivery;
mod delivery_outcome;
#[cfg(test)]
mod delivery_simulation;
mod delivery_state;
mod destination;
mod failed_attempt;
mod failure;
mod fetch;
mod flow;
mod forget;
mod health;
mod held;
mod intake;
mod job;
mod job_source;
mod last_listing;
mod limits;
mod local_files;
mod loss;
mod marker;
mod memory;
mod moved_source;
mod names;
mod open_sources;
mod outage;
mod plan;
mod queue;
mod refusal;
mod remote_search;
mod remote_source;
mod rewrites;
mod route;
mod runner;
mod search;
mod settings;
mod status;
mod stored_job;
mod superseded;

use std::sync::Arc;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::metrics::FlowHealth;
use filegrid_base::page::Page;
use filegrid_base::stop_signal::StopSignal;
use filegrid_common::registry::{Registry, Resource, ResourceKind};
use filegrid_jobs::JobHealth;
use filegrid_jobs::{Job, JobKey, JobKind, Supervisor, rows};
use filegrid_tree::{AssociationId, Origin, TreePath};
use futures::channel::oneshot;
use uuid::Uuid;

use self::claims::Claims;
use self::conflicts::check_conflicts;
use self::destination::KnownDestination;
use self::flow::Flow;
use self::job::JobId;
use self::loss::{stop_by_loss, store_loss};
use self::outage::Outage;
use self::plan::FlowPlan;
use self::route::{SourceLocks, route_of};
use self::runner::Runner;
use self::search::Search;
use self::status::FlowBoard;

pub use self::conflicts::{find_conflict_at, find_flow_at};
pub use self::context::{DataAge, FlowContext};
pub use self::decision::FlowDecision;
pub use self::job::{FlowJobState, written_at};
pub use self::loss::{disable_after_loss, is_stopped_by_loss};
pub use self::open_sources::OpenSources;
pub use self::rewrites::Rewrites;
pub use self::settings::{FlowCredentials, FlowPlace, FlowSettings, IfExists, SourceFate, StartWith};
pub use self::status::{FlowJobItem, FlowPreview, FlowStatus};

type Reply<T> = oneshot::Sender<Result<T, Error>>;

/// Age above which a flow without a record has run in a version before 0.4.0.
const NEW_FLOW_MAX_MS: i64 = 60_000;

/// Request of a user to a running flow.
enum FlowRequest {
    Load(Reply<()>),
    Run(Reply<()>),
    Preview(Reply<FlowPreview>),
    Decide(JobId, (FlowDecision, Origin), Reply<()>),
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

/// Flows as a kind of job.
struct FlowKind {
    context: FlowContext,
    locks: SourceLocks,
    claims: Arc<Claims>,
}

impl JobKind for FlowKind {
    const NAME: &'static str = "flow";
    const READS_EVENTS: bool = true;
    const CHANGES_TARGETS: bool = true;

    /// The flow without its credentials, its route, and the reason why it is stopped.
    ///
    /// Then it starts no job.
    type Settings = (Arc<Resource>, Option<JobId>, Option<String>);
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
        let route = route_of(registry, resource, &settings);
        // A new secrets key changes only `sealed`. It must not interrupt a delivery.
        let resource = Resource {
            sealed: String::new(),
            ..Resource::clone(resource)
        };
        Some((Arc::new(resource), route, reason))
    }

    async fn run(
        supervisor: &Supervisor<Self>,
        job: &Arc<Job<Self>>,
        (resource, route, reason): Self::Settings,
    ) -> Result<(), Error> {
        let (context, association) = (&supervisor.kind.context, resource.association);
        // An earlier run may have left a write behind.
        context.client.wait_for_log(association).await?;
        context.events.wait_for_writes(association).await?;
        store_loss(context, &resource).await?;
        let flow = Flow::new(context, (&context.registrar.current(), &resource), route)?;
        if flow.memory.record.is_lost && !is_stopped_by_loss(&resource) {
            // It replaces a flow that was stopped.
            stop_by_loss(&context.registrar, flow.key, flow.loss.at).await?;
            while job.has_settings(&(Arc::clone(&resource), route, reason.clone())) {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            return Ok(());
        }
        let is_old = job.is_initial || clock::now_ms() - resource.created_at > NEW_FLOW_MAX_MS;
        if flow.memory.is_first && is_old {
            let slice = supervisor.time_slice(association);
            flow.remember_moved_sources(&async || slice.renew().await).await?;
        }
        supervisor.kind.claims.forget_plan(flow.key);
        if flow.plan.is_fetching() {
            // It may have had a local source before an edit.
            held::release_all(context, flow.key, &|_| flow.discarded()).await?;
        } else if flow.memory.is_first {
            flow.adopt_versions().await?;
        }
        let mut rows = flow.memory.changed_rows(context.client.view().as_ref())?;
        rows.extend(flow.note_enabled()?);
        if flow.memory.is_first {
            rows.extend(flow.loss.first_rows(flow.key)?);
        }
        if !rows.is_empty() {
            context.events.write(association, rows).await?;
        }
        supervisor.kind.locks.note_join();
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

    fn health(supervisor: &Supervisor<Self>, key: JobKey) -> Result<JobHealth, Error> {
        let registry = supervisor.kind.context.registrar.current();
        let (flow, route, reason) = Self::settings(&registry, key).ok_or_else(|| key.missing())?;
        let (plan, view) = (FlowPlan::of(&flow)?, supervisor.kind.context.client.view());
        let vanished_at =
            KnownDestination::read(view.as_ref(), key, route)?.and_then(|known| known.vanished_at);
        let health = |board: &FlowBoard| {
            // Read under the lock of the board, since a job leaves the board after it has stored its outage.
            let outage = Outage::read(supervisor.kind.context.client.view().as_ref(), key)?;
            Ok(board.health(&plan, reason.as_deref(), vanished_at, outage.as_ref()))
        };
        supervisor
            .job(key)
            .map_or_else(|| health(&FlowBoard::default()), |job| health(&job.status()))
    }

    fn measure(supervisor: &Supervisor<Self>) {
        let (mut health, now_ms) = (FlowHealth::default(), clock::now_ms());
        for status in supervisor.jobs().into_iter().map(|job| job.status().status()) {
            let waited_ms = status.oldest_waiting_at.map_or(0, |at| now_ms - at);
            health.blocked_jobs += status.failed + status.uncertain;
            health.failing_searches += u64::from(status.last_error.is_some());
            health.oldest_waiting_s = health
                .oldest_waiting_s
                .max(u64::try_from(waited_ms / 1000).unwrap_or(0));
            health.stuck += u64::from(status.stuck_reason.is_some());
        }
        supervisor.kind.context.health.note_flows(health);
    }

    async fn clean(&self) -> Result<(), Error> {
        self.claims.clean();
        forget::clean(&self.context).await
    }
}

/// Flows of the associations whose home node this is. Cheap to clone.
#[derive(Clone)]
pub struct Flows(Arc<Supervisor<FlowKind>>);

impl Flows {
    /// Creates the flows of the node with an ID. None runs before [`Self::run`].
    #[must_use]
    pub fn new(context: FlowContext, node: u64) -> Self {
        let (registry, events) = (Arc::clone(context.registrar.registry()), context.events.clone());
        let (locks, claims) = (SourceLocks::default(), Arc::new(Claims::new(&context)));
        events.set_claimant(Arc::<Claims>::clone(&claims));
        Self(Supervisor::new(
            FlowKind {
                context,
                locks,
                claims,
            },
            &registry,
            &events,
            node,
        ))
    }

    /// Runs the flows until the signal. Must run in a `LocalSet`.
    pub async fn run(&self, stop: StopSignal) {
        self.0.run(stop).await;
    }

    /// Returns the health of a flow.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`], or if the tree cannot be read.
    pub fn health(&self, key: JobKey) -> Result<JobHealth, Error> {
        self.0.health(key)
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

    /// Returns the number of existing files that a flow would take in a planned registry.
    ///
    /// That is `None` for a remote source, which a plan must not contact. `pace` lets other work use the thread.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub async fn count_sources(
        &self,
        planned: &Registry,
        resource: &Resource,
        pace: &impl AsyncFn(),
    ) -> Result<Option<u64>, Error> {
        let settings: FlowSettings = rows::decode(resource.settings.as_bytes())?;
        if settings.from.target.is_some() {
            return Ok(None);
        }
        let flow = Flow::new(
            &self.0.kind.context,
            (planned, resource),
            route_of(planned, resource, &settings),
        )?;
        Ok(Some(Search::preview(&flow, 0).run(pace).await?.count))
    }

    /// Stores what a change of a flow would erase from the registry: the loss that has stopped it.
    ///
    /// # Errors
    ///
    /// If the log cannot be written.
    pub async fn prepare_change(&self, flow: &Resource) -> Result<(), Error> {
        store_loss(&self.0.kind.context, flow).await
    }

    /// Stores a decision about a job.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`]; [`Error::Conflict`] while the job runs. Otherwise if this node cannot run the flow.
    pub async fn decide(
        &self,
        flow: &Resource,
        job: &str,
        decision: FlowDecision,
        person: Origin,
    ) -> Result<(), Error> {
        let id =
            Uuid::try_parse(job).map_err(|_| Error::NotFound(format!("the job {job} does not exist")))?;
        self.0
            .request(JobKey::of(flow), |reply| {
                FlowRequest::Decide(JobId(id), (decision, person), reply)
            })
            .await
    }
}
