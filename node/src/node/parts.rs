//! Creates the parts of a node that all its shards share.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use filegrid_auth::{Login, RegistryCache, RegistryWriter, SecretBox};
use filegrid_backups::{Backups, ServerKeys};
use filegrid_base::local_groups::Hold;
use filegrid_base::mailbox::{Mailbox, Sender, mailbox};
use filegrid_base::metrics::{Health, NO_RELAY};
use filegrid_base::stop_signal::StopSignal;
use filegrid_base::uring;
use filegrid_cluster::metadata::{MetadataClient, SessionContext};
use filegrid_cluster::relay::{NodeDialer, RelayedSshSession};
use filegrid_common::credentials::random_node;
use filegrid_files::SharedGate;
use filegrid_jobs::JobThread;
use filegrid_lifecycle::{Lifecycle, RunJobs};
use filegrid_meta::cluster_state::Start;
use filegrid_net::ConnectionLimiter;
use filegrid_replication::Term;
use filegrid_sftp::{self as sftp, HostKeys, SessionQueues};
use filegrid_steps::{StepOptions, StepRunner};
use filegrid_store::kv::{FjallStore, KvStore, NoRows};
use filegrid_store::{
    AllPins, CommitterRequest, CommitterSender, NodeState, Shared, StartNumbers, UploadLocks,
};
use filegrid_targets::{TargetOptions, Targets};
use filegrid_webhooks::{WebhookOptions, WebhookService};
use futures::channel::mpsc as asynchronous;
use tokio::sync::mpsc::UnboundedReceiver;

use super::process_parts::ProcessParts;
use super::{Role, Seat, data_dir};
use crate::config::Config;
use crate::context::NodeContext;
use crate::doors::NodeQueues;
use crate::limits::OPERATORS_MAX_COUNT;
use crate::shard::{ShardMailboxes, ShardParts};

/// Parts of a node whose shards have not started.
pub(super) struct Assembled {
    pub context: NodeContext,
    pub shards: Vec<ShardParts>,
    /// `None` for a group.
    pub ssh: Option<sftp::ServerParts>,
}

/// Starts everything that the shards share.
pub(super) fn create_context(
    config: Arc<Config>,
    seat: &Seat<'_>,
    state: NodeState,
    process: ProcessParts,
) -> Result<Assembled, String> {
    let (registry, secrets, login) = (process.registry, process.secrets, process.login);
    let (role, term) = (&seat.role, seat.role.term());
    let is_without_logs = !matches!(role, Role::Front) && data_dir::is_without_logs(&config, state.logs);
    term.filter(|_| is_without_logs)
        .map_or(Ok(()), |term| term.note_loss(Vec::new()))?;
    let cluster = start_metadata_client(
        &config,
        (&state, term),
        &registry,
        &secrets,
        &login,
        is_without_logs,
    )?;
    let (state, is_confirmed) = data_dir::confirm_start_number(&config.data, &cluster, state, role)?;
    let shared_member = seat
        .front
        .filter(|_| config.is_passive)
        .map(|front| &front.cluster);
    let backend = Arc::clone(shared_member.unwrap_or(&cluster)) as _;
    let registrar = RegistryWriter::start(Arc::clone(&registry), backend, Arc::clone(&secrets))?;
    let (closed, logs) = (state.closed.clone(), state.logs);
    let (committers, requests): (_, Vec<_>) = (0..logs).map(|_| asynchronous::unbounded()).unzip();
    let shared = open_store(&config, role, state, is_confirmed, committers)?;
    let first_sequences = data_dir::first_sequences(&config.data, &cluster, &shared, is_without_logs)?;
    let (queues, shards) = create_queues(config.shards, requests);
    let hold = Hold::default();
    // The end of a group leaves the process ready.
    let stopping = seat.front.map_or(&hold, |front| &front.hold).flag();
    let health = Health::new(config.raw.durability.clone(), uring::driver().name(), stopping);
    let webhooks = start_webhooks(&config, &shared, &registrar, &health)?;
    let targets = open_targets(&config, &registry, &secrets, config.is_passive)?;
    let steps = create_step_runner(&config, &shared, &registry, &secrets)?;
    let (lifecycle, run) = Lifecycle::new(&shared, &registrar, &targets, &steps, &cluster, &health);
    let backups = Backups::new(&lifecycle, shared.state.starts);
    let job_thread = start_job_thread(run, backups.clone(), &targets)?;
    backups.set_keys(ServerKeys {
        data: seat.front.map_or(&config, |front| &front.config).data.clone(),
        configured: HostKeys::as_files(&config.raw.sftp_host_keys),
    });
    if !cluster.is_embedded() && config.addresses.relay.is_none() && matches!(role, Role::Alone) {
        tracing::warn!("{NO_RELAY}");
        health.note_no_relay();
    }
    let context = NodeContext {
        role: role.clone(),
        doors: Arc::clone(&seat.doors),
        hold,
        router: seat.router.clone(),
        disk: seat.disk.clone(),
        gate: create_gate(&registry, &login, &lifecycle),
        shared,
        closed,
        first_sequences,
        registry,
        registrar,
        secrets,
        providers: process.providers,
        directories: process.directories,
        running_edits: Arc::default(),
        ports: process.ports,
        webhooks,
        targets,
        lifecycle,
        backups,
        job_thread,
        login,
        cluster,
        tls: process.tls,
        node_tls: process.node_tls,
        ftp_public: process.ftp_public,
        clients: process.clients,
        operators: ConnectionLimiter::new(OPERATORS_MAX_COUNT, OPERATORS_MAX_COUNT),
        nodes: process.nodes,
        queues,
        loads: (0..config.shards).map(|_| 0.into()).collect(),
        relayed_ssh: process.relayed_ssh,
        health,
        stop: Arc::default(),
        drain: Arc::default(),
        drained: AtomicUsize::new(0),
        scrubbing: 0.into(),
        heartbeats: (0..config.shards).map(|_| AtomicBool::new(false)).collect(),
        config,
    };
    let ssh = process.arriving_ssh.map(|arriving| ssh_parts(&context, arriving));
    Ok(Assembled {
        ssh: ssh.transpose()?,
        context,
        shards,
    })
}

fn ssh_parts(
    context: &NodeContext,
    arriving: UnboundedReceiver<RelayedSshSession>,
) -> Result<sftp::ServerParts, String> {
    let (config, registry) = (&context.config, &context.registry);
    let open_host_keys = |_| {
        HostKeys::open(
            &config.raw.sftp_host_keys,
            &config.data,
            config.raw.sftp_old_clients,
        )
        .map(Arc::new)
    };
    let security = config.metadata.security(registry.host())?;
    Ok(sftp::ServerParts {
        host_keys: config.addresses.sftp.map(open_host_keys).transpose()?,
        settings: config.sftp.clone(),
        data: config.data.clone(),
        login: Arc::clone(&context.login),
        admission: Arc::clone(&context.clients),
        gate: context.gate.clone(),
        shards: Arc::clone(&context.queues.ssh),
        groups: Arc::clone(&context.doors.ssh),
        peers: security.map(|security| NodeDialer::new(security, Arc::clone(registry))),
        arriving,
    })
}

/// Starts the thread of all jobs that use targets. No job runs before [`JobThread::begin`].
fn start_job_thread(run: RunJobs, backups: Backups, targets: &Targets) -> Result<JobThread, String> {
    let thread = JobThread::start("lifecycle", async move |stop: StopSignal| {
        tokio::join!(run(stop.clone()), backups.run(stop));
    })?;
    targets.set_runtime(thread.runtime().clone());
    Ok(thread)
}

fn create_gate(registry: &Arc<RegistryCache>, login: &Login, lifecycle: &Lifecycle) -> SharedGate {
    let senders = Arc::clone(&lifecycle.context.senders);
    SharedGate::new(Arc::clone(registry), Arc::clone(&login.activities), senders)
}

fn start_webhooks(
    config: &Config,
    shared: &Shared,
    registrar: &Arc<RegistryWriter>,
    health: &Arc<Health>,
) -> Result<Arc<WebhookService>, String> {
    WebhookService::start(WebhookOptions {
        registrar: Arc::clone(registrar),
        events: shared.event_log(),
        health: Arc::clone(health),
        node: shared.state.node,
        allowed: config.webhook_networks.clone(),
        proxy: config.outbound_proxy.clone(),
        ca: config.outbound_ca().map(Path::to_owned),
        external_url: config.external_url.clone(),
        mail: config.mail.clone(),
    })
}

/// Prepares the storage targets, which use the same proxy and authorities as webhooks.
pub(crate) fn open_targets(
    config: &Config,
    registry: &Arc<RegistryCache>,
    secrets: &Arc<SecretBox>,
    is_read_only: bool,
) -> Result<Arc<Targets>, String> {
    Targets::new(TargetOptions {
        registry: Arc::clone(registry),
        secrets: Arc::clone(secrets),
        networks: config.target_networks.clone(),
        proxy: config.outbound_proxy.clone(),
        ca: config.outbound_ca().map(Path::to_owned),
        directories: config.raw.target_directories.clone(),
        is_read_only,
    })
}

/// Prepares the steps of flows. Their calls reach what webhooks reach.
fn create_step_runner(
    config: &Config,
    shared: &Shared,
    registry: &Arc<RegistryCache>,
    secrets: &Arc<SecretBox>,
) -> Result<Arc<StepRunner>, String> {
    let space = Arc::clone(&shared.returnable);
    StepRunner::new(StepOptions {
        registry: Arc::clone(registry),
        secrets: Arc::clone(secrets),
        directory: config.data.clone(),
        // Shortly above the mark, the node purges the bins of all associations.
        low_water_bytes: config.low_water_bytes.saturating_mul(2),
        make_room: Box::new(move |wanted_bytes, free_bytes| space.wait_for_caches(wanted_bytes, free_bytes)),
        allowed: config.webhook_networks.clone(),
        proxy: config.outbound_proxy.clone(),
        ca: config.outbound_ca().map(Path::to_owned),
        scanner: config.scanner.clone(),
        scanner_max_bytes: config.raw.scanner_max_mib << 20,
    })
}

fn start_metadata_client(
    config: &Config,
    (state, term): (&NodeState, Option<&Term>),
    registry: &Arc<RegistryCache>,
    secrets: &Arc<SecretBox>,
    login: &Login,
    is_without_logs: bool,
) -> Result<Arc<MetadataClient>, String> {
    let session = SessionContext {
        node: state.node,
        logs: state.logs,
        start: Start {
            number: state.starts,
            nonce: term.map_or_else(random_node, |term| Ok(term.start))?,
        },
        synced_epoch: state.synced_epoch,
        registry: Arc::clone(registry),
        secrets: Arc::clone(secrets),
        login_throttle: Arc::clone(login.throttle()),
        data: config.data.clone(),
        is_without_logs,
    };
    MetadataClient::start(config.metadata.clone(), session)
}

/// Opens the local tree. `is_confirmed` is false if another start may have the same start number.
fn open_store(
    config: &Config,
    role: &Role,
    state: NodeState,
    is_confirmed: bool,
    committers: Vec<CommitterSender>,
) -> Result<Shared, String> {
    let open_tree = || FjallStore::open(&config.data.join("tree")).map_err(|error| error.to_string());
    let rows: Arc<dyn KvStore> = match role {
        Role::Front => Arc::new(NoRows::default()),
        Role::Primary(term) => term.rows(Arc::new(open_tree()?))?,
        Role::Alone | Role::Copy => Arc::new(open_tree()?),
    };
    // `DATA/state` belongs to a group, so that a write of the front must fail.
    let state_directory = match role {
        Role::Front => config.data.join("no-files"),
        Role::Primary(_) | Role::Alone | Role::Copy => config.data.clone(),
    };
    // The upper half of a random number.
    let chance = (random_node()? >> 32) as u32;
    let shards = usize::from(config.shards);
    let state = NodeState {
        closed: None,
        ..state
    };
    Ok(Shared {
        starts: Arc::new(StartNumbers::new(state_directory, state.clone())),
        state,
        chance: (!is_confirmed).then_some(chance),
        data: config.data.clone(),
        rows,
        pins: AllPins::new(shards),
        events: Arc::default(),
        uploads: UploadLocks::default(),
        committers,
        shards,
        low_water_bytes: config.low_water_bytes,
        remote: Arc::default(),
        damaged: Arc::default(),
        early_checksums: Arc::default(),
        crowded_logs: Arc::default(),
        returnable: Arc::default(),
    })
}

/// Creates the queues of all shards, and distributes their receiving ends.
///
/// Log `n` belongs to shard `n % shards`.
fn create_queues(
    count: u8,
    requests: Vec<asynchronous::UnboundedReceiver<CommitterRequest>>,
) -> (NodeQueues, Vec<ShardParts>) {
    fn add<T>(senders: &mut Vec<Sender<T>>) -> Mailbox<T> {
        let (sender, mailbox) = mailbox();
        senders.push(sender);
        mailbox
    }
    let (mut http, mut ftp, mut ssh, mut relay) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    let shard = |number| ShardParts {
        number,
        logs: Vec::new(),
        clients: ShardMailboxes {
            http: add(&mut http),
            ftp: add(&mut ftp),
            relay: add(&mut relay),
        },
        ssh_sessions: add(&mut ssh),
    };
    let mut shards: Vec<_> = (0..count).map(shard).collect();
    let logs = u8::try_from(requests.len()).unwrap_or(u8::MAX);
    for (requests, log) in requests.into_iter().zip(0_u8..) {
        if let Some(shard) = shards.get_mut(usize::from(log % count.max(1))) {
            shard.logs.push((log, requests));
        }
    }
    let queues = NodeQueues {
        http: Arc::new(http),
        ftp: Arc::new(ftp),
        ssh: Arc::new(SessionQueues::new(ssh, logs)),
        relay: Arc::new(relay),
    };
    (queues, shards)
}
