//! Node: starts and stops the shards and everything that they share.

mod data_dir;
mod ports;

use std::fs::File;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use filegrid_auth::{self as auth, BootstrapCredentials, Login, RegistryCache, RegistryWriter, SecretBox};
use filegrid_base::mailbox::{Mailbox, mailbox};
use filegrid_base::metrics::{Health, NO_RELAY};
use filegrid_base::{clock, uring};
use filegrid_cluster::metadata::{self, Announcement, MetadataClient, MetadataConfig, SessionContext};
use filegrid_cluster::relay::NodeDialer;
use filegrid_common::credentials::random_node;
use filegrid_common::threads::spawn;
use filegrid_files::SharedGate;
use filegrid_ftp::PublicAddresses;
use filegrid_ftp::session_state::TlsPolicy;
use filegrid_lifecycle::Lifecycle;
use filegrid_meta::cluster_state::Start;
use filegrid_net::tls::{NodeTls, Tls};
use filegrid_net::{ConnectionLimiter, Handoff};
use filegrid_outbound::acme::CertificateRenewal;
use filegrid_outbound::{AllowedNetworks, Connector};
use filegrid_sftp::{self as sftp, HostKeys, SessionStart};
use filegrid_store::disk::RealDisk;
use filegrid_store::kv::FjallStore;
use filegrid_store::log::Position;
use filegrid_store::{
    AllPins, CommitterRequest, CommitterSender, NodeState, Shared, StartNumbers, UploadLocks,
};
use filegrid_targets::{TargetOptions, Targets};
use filegrid_webhooks::{WebhookOptions, WebhookService};
use futures::channel::{mpsc as asynchronous, oneshot};

use crate::config::{Addresses, Config};
use crate::context::NodeContext;
use crate::limits::OPERATORS_MAX_COUNT;
use crate::shard::{self, ShardParts, ShardReady};

/// Thread of a shard. Returns the ends of its logs.
type ShardThread = JoinHandle<Result<Vec<(u8, Position)>, String>>;

/// A running node.
pub struct Node {
    context: Arc<NodeContext>,
    shards: Vec<ShardThread>,
    /// Listening addresses.
    pub addresses: Addresses,
    sftp: sftp::Server,
    host_keys: Option<Arc<HostKeys>>,
    renewal: Option<CertificateRenewal>,
    /// Credentials that the first start has created.
    pub first: Option<BootstrapCredentials>,
    _lock: File,
}

impl Node {
    /// Recovers the data and starts to serve clients.
    ///
    /// `show` gets the credentials of a first start before anything else can fail: they cannot be shown again.
    ///
    /// # Errors
    ///
    /// Describes what failed, and what to do about it.
    pub fn start(config: Config, show: impl FnOnce(&BootstrapCredentials)) -> Result<Self, String> {
        let config = Arc::new(config);
        // A node that cannot listen must not create `DATA`.
        ports::check(config.addresses)?;
        let lock = data_dir::open(&config.data)?;
        let disk = data_dir::reserve_space(&config)?;
        let state = data_dir::next_state(&config)?;
        let secrets = data_dir::open_secrets(&config)?;
        let (registry, first) = open_registry(&config, &secrets, state.node)?;
        if let Some(first) = &first {
            show(first);
            if let Some(token) = &first.operator_token {
                auth::save_operator_token(&config.data, token)?;
            }
        }
        registry
            .start_saving()
            .map_err(|error| format!("cannot save the registry: {error}"))?;
        let is_rebuilt = data_dir::begin_rebuild_from_logs(&config.data, state.logs)?;
        let (context, parts, ssh) = create_context(Arc::clone(&config), disk, state, registry, secrets)?;
        data_dir::agree_on_secrets_key(&context)?;
        let context = Arc::new(context);
        let mut shards = match Shards::start(&context, parts) {
            Err(cause) if is_rebuilt => return Err(data_dir::fail_rebuild_from_logs(&config.data, &cause)),
            started => started?,
        };
        // All logs are recovered, and from here on they are written. After an earlier failure the next start finds
        // them as they were.
        data_dir::save(&config.data, &context.shared.state)?;
        let visits = context
            .gate
            .load_visits(context.shared.rows.snapshot().as_ref(), clock::now_ms());
        visits.map_err(|error| format!("cannot read the downloads of share links: {error}"))?;
        if config.is_passive {
            tracing::info!("passive start: no mirrors, webhooks or retention; storage targets are only read");
        } else {
            context.webhooks.thread.begin();
            context.lifecycle.thread.begin();
        }
        let (addresses, mut sockets) = ports::listen(config.addresses, config.shards)?;
        let ssh_socket = sockets.first_mut().and_then(|first| first.sftp.take());
        shards.serve(sockets)?;
        let host_keys = ssh.host_keys.clone();
        let sftp = sftp::Server::start(ssh, ssh_socket)?;
        context.cluster.announce(Announcement {
            relay: match (addresses.relay, &config.raw.relay_address) {
                (Some(bound), address) if address.is_empty() => bound.to_string(),
                (Some(_), address) => address.clone(),
                (None, _) => String::new(),
            },
            public_url: config.raw.public_url.trim_end_matches('/').to_owned(),
        });
        filegrid_auth::warn_of_missing_file_scopes(&context.registry.current());
        ports::write(&config.data, addresses)?;
        let renewal = start_renewal(&config, context.tls.as_ref())?;
        Ok(Self {
            context,
            shards: shards.threads,
            addresses,
            sftp,
            host_keys,
            renewal,
            first,
            _lock: lock,
        })
    }

    /// Accepts nothing new, lets running transfers finish until the deadline, and closes the logs.
    ///
    /// # Errors
    ///
    /// If the data cannot be closed cleanly. The next start recovers it.
    pub fn stop(mut self) -> Result<(), String> {
        let context = self.context;
        // These store their state in the logs, which the shards close.
        context.webhooks.thread.stop();
        context.webhooks.thread.close();
        context.lifecycle.thread.stop();
        context.stop.store(true, Ordering::Release);
        self.sftp.stop_listening();
        let mut closed = vec![Position::default(); usize::from(context.shared.state.logs)];
        for shard in self.shards {
            let ends = shard.join().map_err(|_| "a shard has panicked".to_owned())??;
            for (log, end) in ends {
                if let Some(position) = closed.get_mut(usize::from(log)) {
                    *position = end;
                }
            }
        }
        context.lifecycle.thread.close();
        drop(self.sftp);
        let starts = &context.shared.starts;
        data_dir::on_disk(|disk| async move { starts.close(&disk, closed).await })?;
        context.cluster.stop()?;
        context.registry.save()
    }

    /// Logs the listening addresses, and the fingerprints that clients need.
    pub fn announce(&self) {
        let addresses = self.addresses;
        for (service, scheme, address) in [
            ("REST", "http", addresses.http),
            ("REST", "https", addresses.https),
            ("FTP", "ftp", addresses.ftp),
            ("FTP", "ftps", addresses.ftps),
            ("SFTP", "sftp", addresses.sftp),
            ("operator's API", "http", addresses.admin),
            ("metrics", "http", addresses.metrics),
            ("relay for other nodes", "relay", addresses.relay),
        ] {
            if let Some(address) = address {
                tracing::info!(service, url = format!("{scheme}://{address}"), "listening");
            }
        }
        for (kind, fingerprint) in self.host_keys.iter().flat_map(|keys| keys.fingerprints()) {
            tracing::info!(kind, fingerprint, "SSH host key");
        }
        if let Some(tls) = self.context.tls.as_ref().filter(|tls| tls.is_self_signed()) {
            let sha256 = tls.certificates().fingerprint();
            tracing::info!(
                sha256,
                "using a self-signed certificate; clients must trust this fingerprint"
            );
        }
    }

    /// Reloads the certificates, the only files that can change while the node runs.
    ///
    /// Also repeats a failed order of a certificate.
    pub fn reload(&self) {
        if let Some(tls) = &self.context.tls {
            tls.certificates().reload_and_log();
        }
        if let Some(renewal) = &self.renewal {
            renewal.retry();
        }
    }

    /// Checks that all parts of the node are running. Does not wait.
    ///
    /// # Errors
    ///
    /// Names the part that has stopped by itself.
    pub fn check(&self) -> Result<(), String> {
        if self.context.shared.rows.is_damaged() {
            return Err("the local tree is damaged".to_owned());
        }
        if self.shards.iter().any(ShardThread::is_finished) {
            return Err("a shard has stopped: see the log above".to_owned());
        }
        if !self.sftp.is_running() {
            return Err("the SFTP server has stopped: see the log above".to_owned());
        }
        if !self.context.webhooks.thread.is_running() {
            return Err("the delivery of webhooks has stopped: see the log above".to_owned());
        }
        if !self.context.lifecycle.thread.is_running() {
            return Err("the thread for storage targets has stopped: see the log above".to_owned());
        }
        if !self.context.cluster.is_running() {
            return Err("the metadata member has stopped: see the log above".to_owned());
        }
        Ok(())
    }

    /// Returns true if all shards have shown that they run since the last call that returned true.
    #[must_use]
    pub fn take_heartbeats(&self) -> bool {
        let beats = &self.context.heartbeats;
        let has_all = beats.iter().all(|beat| beat.load(Ordering::Acquire));
        if has_all {
            beats.iter().for_each(|beat| beat.store(false, Ordering::Release));
        }
        has_all
    }

    /// Returns true if the next start repairs the failure that [`Node::check`] has found.
    #[must_use]
    pub fn is_repaired_by_start(&self) -> bool {
        self.context.shared.rows.is_damaged() || self.context.cluster.is_set_aside()
    }
}

/// Shards that are starting.
struct Shards {
    threads: Vec<ShardThread>,
    /// Each shard waits for its listening sockets.
    sockets: Vec<oneshot::Sender<Addresses<OwnedFd>>>,
    ready: mpsc::Receiver<Result<ShardReady, String>>,
}

impl Shards {
    /// Starts the threads, and waits until all logs are recovered.
    fn start(context: &Arc<NodeContext>, parts: Vec<ShardParts>) -> Result<Self, String> {
        let (ready, all_ready) = mpsc::channel();
        let (mut threads, mut sockets) = (Vec::new(), Vec::new());
        for parts in parts {
            let (sender, started) = oneshot::channel();
            sockets.push(sender);
            let (context, ready) = (Arc::clone(context), ready.clone());
            let name = format!("shard-{}", parts.number);
            let thread = spawn(&name, move || shard::run(&context, parts, &ready, started));
            threads.push(thread.map_err(|error| format!("cannot start the thread of a shard: {error}"))?);
        }
        drop(ready);
        let shards = Self {
            threads,
            sockets,
            ready: all_ready,
        };
        shards.wait()?;
        Ok(shards)
    }

    /// Gives each shard its listening sockets, and waits until all accept connections.
    fn serve(&mut self, sockets: Vec<Addresses<OwnedFd>>) -> Result<(), String> {
        for (shard, sockets) in self.sockets.drain(..).zip(sockets) {
            // A shard that is gone has reported its error.
            let _ = shard.send(sockets);
        }
        self.wait()
    }

    /// Waits for one message of each shard.
    fn wait(&self) -> Result<(), String> {
        for _ in &self.threads {
            let ready = self.ready.recv();
            ready.map_err(|_| "a shard has panicked during the start".to_owned())??;
        }
        Ok(())
    }
}

/// Starts everything that the shards share.
///
/// Also returns the parts of each shard, and those of the SFTP server.
fn create_context(
    config: Arc<Config>,
    disk: RealDisk,
    state: NodeState,
    registry: Arc<RegistryCache>,
    secrets: Arc<SecretBox>,
) -> Result<(NodeContext, Vec<ShardParts>, sftp::ServerParts), String> {
    let raw = &config.raw;
    let login = Login::start(
        Arc::clone(&registry),
        Arc::clone(&secrets),
        raw.login_threads as usize,
        raw.logins_waiting_max as usize,
        raw.token_lifetime_s,
    )?;
    let is_without_logs = data_dir::is_without_logs(&config, state.logs);
    let cluster = start_metadata_client(&config, &state, &registry, &secrets, &login, is_without_logs)?;
    let (state, is_confirmed) = data_dir::confirm_start_number(&config.data, &cluster, state)?;
    let registrar = RegistryWriter::start(
        Arc::clone(&registry),
        Arc::clone(&cluster) as _,
        Arc::clone(&secrets),
    )?;
    let (closed, node, logs) = (state.closed.clone(), state.node, state.logs);
    let (committers, requests): (_, Vec<_>) = (0..logs).map(|_| asynchronous::unbounded()).unzip();
    let shared = open_store(&config, state, is_confirmed, committers)?;
    let first_sequences = data_dir::first_sequences(&config.data, &cluster, &shared, is_without_logs)?;
    let (handoffs, handoff_mailboxes): (_, Vec<_>) = (0..config.shards).map(|_| mailbox()).unzip();
    let (ssh_shards, ssh_mailboxes): (_, Vec<_>) = (0..config.shards).map(|_| mailbox()).unzip();
    let (relayed_ssh, arriving) = tokio::sync::mpsc::unbounded_channel();
    let stop = Arc::new(AtomicBool::new(false));
    let health = Health::new(raw.durability.clone(), uring::driver().name(), Arc::clone(&stop));
    let webhooks = start_webhooks(&config, &shared, &registrar, &health)?;
    let targets = open_targets(&config, &registry, &secrets)?;
    let lifecycle = Lifecycle::start(&shared, &registrar, &targets, &cluster, &health)?;
    if !cluster.is_embedded() && config.addresses.relay.is_none() {
        tracing::warn!("{NO_RELAY}");
        health.note_no_relay();
    }
    let connections_max = raw.connections_max as usize;
    let clients = ConnectionLimiter::new(connections_max, raw.connections_per_address_max as usize);
    let tls = open_tls(&config)?;
    let ftp_public = PublicAddresses::start(config.ftp_public.clone())
        .map_err(|error| format!("cannot resolve ftp_public_addresses: {error}"))?;
    let open_host_keys = |_| HostKeys::open(&raw.sftp_host_keys, &config.data).map(Arc::new);
    let host_keys = config.addresses.sftp.map(open_host_keys).transpose()?;
    let security = config.metadata.security(node)?;
    let node_tls = security.as_ref().and_then(NodeTls::of).map(Arc::new);
    let ssh = sftp::ServerParts {
        host_keys,
        settings: config.sftp.clone(),
        data: config.data.clone(),
        login: Arc::clone(&login),
        admission: Arc::clone(&clients),
        shards: ssh_shards,
        logs,
        peers: security.map(|security| NodeDialer::new(security, Arc::clone(&registry))),
        arriving,
    };
    let context = NodeContext {
        disk,
        gate: SharedGate::new(Arc::clone(&registry)),
        shared,
        closed,
        first_sequences,
        registry,
        registrar,
        secrets,
        webhooks,
        targets,
        lifecycle,
        login,
        cluster,
        tls,
        node_tls,
        ftp_public,
        clients,
        operators: ConnectionLimiter::new(OPERATORS_MAX_COUNT, OPERATORS_MAX_COUNT),
        nodes: ConnectionLimiter::new(connections_max, connections_max),
        handoffs,
        relayed_ssh,
        health,
        stop,
        drained: AtomicUsize::new(0),
        heartbeats: (0..config.shards).map(|_| AtomicBool::new(false)).collect(),
        config,
    };
    Ok((
        context,
        shard_parts(requests, handoff_mailboxes, ssh_mailboxes),
        ssh,
    ))
}

fn start_webhooks(
    config: &Config,
    shared: &Shared,
    registrar: &Arc<RegistryWriter>,
    health: &Arc<Health>,
) -> Result<Arc<WebhookService>, String> {
    let ca = &config.raw.outbound_ca;
    WebhookService::start(WebhookOptions {
        registrar: Arc::clone(registrar),
        events: shared.event_log(),
        health: Arc::clone(health),
        node: shared.state.node,
        allowed: config.webhook_networks.clone(),
        proxy: config.outbound_proxy.clone(),
        ca: (!ca.as_os_str().is_empty()).then(|| ca.clone()),
        external_url: config.external_url.clone(),
    })
}

/// Prepares the storage targets, which use the same proxy and authorities as webhooks.
fn open_targets(
    config: &Config,
    registry: &Arc<RegistryCache>,
    secrets: &Arc<SecretBox>,
) -> Result<Arc<Targets>, String> {
    let ca = &config.raw.outbound_ca;
    Targets::new(TargetOptions {
        registry: Arc::clone(registry),
        secrets: Arc::clone(secrets),
        networks: config.target_networks.clone(),
        proxy: config.outbound_proxy.clone(),
        ca: (!ca.as_os_str().is_empty()).then(|| ca.clone()),
        directories: config.raw.target_directories.clone(),
        is_read_only: config.is_passive,
    })
}

fn start_metadata_client(
    config: &Config,
    state: &NodeState,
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
            nonce: random_node()?,
        },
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
    state: NodeState,
    is_confirmed: bool,
    committers: Vec<CommitterSender>,
) -> Result<Shared, String> {
    let rows = FjallStore::open(&config.data.join("tree")).map_err(|error| error.to_string())?;
    // The upper half of a random number.
    let chance = (random_node()? >> 32) as u32;
    let shards = usize::from(config.shards);
    let state = NodeState {
        closed: None,
        ..state
    };
    Ok(Shared {
        starts: Arc::new(StartNumbers::new(config.data.clone(), state.clone())),
        state,
        chance: (!is_confirmed).then_some(chance),
        data: config.data.clone(),
        rows: Arc::new(rows),
        pins: AllPins::new(shards),
        events: Arc::default(),
        uploads: UploadLocks::default(),
        committers,
        shards,
        low_water_bytes: config.low_water_bytes,
        remote: Arc::default(),
        damaged: Arc::default(),
        early_checksums: Arc::default(),
    })
}

/// Opens the certificates for clients, if a listener uses TLS.
fn open_tls(config: &Config) -> Result<Option<Arc<Tls>>, String> {
    let addresses = config.addresses;
    let is_explicit = addresses.ftp.is_some() && config.ftp.policy.tls != TlsPolicy::Off;
    let is_remote = addresses.admin.is_some_and(|admin| !admin.ip().is_loopback());
    if addresses.https.is_none() && addresses.ftps.is_none() && !is_explicit && !is_remote {
        return Ok(None);
    }
    let tls = match &config.acme {
        Some(acme) => Tls::open_issued(&acme.certificate(&config.data), &config.data),
        None => Tls::open(&config.certificates, &config.data),
    };
    tls.map(Some)
}

/// Starts to order and renew the certificate for clients, if an authority issues it.
fn start_renewal(config: &Config, tls: Option<&Arc<Tls>>) -> Result<Option<CertificateRenewal>, String> {
    let (Some(settings), Some(tls)) = (&config.acme, tls) else {
        return Ok(None);
    };
    let ca = Some(config.raw.outbound_ca.as_path()).filter(|ca| !ca.as_os_str().is_empty());
    let connector = Connector::new(AllowedNetworks::all(), config.outbound_proxy.clone(), ca)
        .map_err(|error| format!("outbound_ca: {error}"))?;
    CertificateRenewal::start(settings.clone(), &config.data, connector, Arc::clone(tls)).map(Some)
}

/// Distributes the receiving ends of all queues. Log `n` belongs to shard `n % shards`.
fn shard_parts(
    requests: Vec<asynchronous::UnboundedReceiver<CommitterRequest>>,
    handoffs: Vec<Mailbox<Handoff>>,
    ssh_sessions: Vec<Mailbox<SessionStart>>,
) -> Vec<ShardParts> {
    let mailboxes = handoffs.into_iter().zip(ssh_sessions).zip(0..);
    let shard = |((handoffs, ssh_sessions), number)| ShardParts {
        number,
        logs: Vec::new(),
        handoffs,
        ssh_sessions,
    };
    let mut shards: Vec<_> = mailboxes.map(shard).collect();
    let count = shards.len().max(1);
    for (requests, log) in requests.into_iter().zip(0_u8..) {
        if let Some(shard) = shards.get_mut(usize::from(log) % count) {
            shard.logs.push((log, requests));
        }
    }
    shards
}

/// Opens the registry that this node has stored, or copies that of the cluster.
///
/// If there is none either, creates one and also returns its credentials.
fn open_registry(
    config: &Config,
    secrets: &SecretBox,
    node: u64,
) -> Result<(Arc<RegistryCache>, Option<BootstrapCredentials>), String> {
    let (is_external, is_new) = match &config.metadata {
        MetadataConfig::Embedded(meta) => (false, !meta.exists()),
        MetadataConfig::Members { .. } => (true, false),
    };
    let mut first = None;
    let registry = RegistryCache::open(&config.data, || {
        let create = || auth::first_registry(secrets, clock::now_s());
        let (registry, credentials) = if is_new {
            create().map(|(registry, credentials)| (registry, Some(credentials)))?
        } else {
            metadata::join(&config.metadata, node, create)?
        };
        first = credentials;
        Ok(registry)
    })?;
    let cut_off = Duration::from_secs(config.raw.metadata_cut_off_s);
    registry.set_node(node, is_external.then_some(cut_off));
    // A node with an embedded member replaces keys that it cannot use. In a cluster, another node has the right file.
    if is_external {
        auth::check_signing(&registry.current(), secrets, clock::now_s())?;
    }
    Ok((registry, first))
}
