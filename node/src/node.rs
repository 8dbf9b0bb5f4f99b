//! Node: starts and stops the shards and everything that they share.

pub(crate) mod data_dir;
mod parts;
pub(crate) mod ports;

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use filegrid_auth::{self as auth, BootstrapCredentials};
use filegrid_base::clock;
use filegrid_base::mailbox::Sender;
use filegrid_cluster::metadata::{Announcement, MetadataConfig};
use filegrid_common::registry::NO_NODE;
use filegrid_common::threads::spawn;
use filegrid_http::relay::GroupRouter;
use filegrid_net::Handoff;
use filegrid_outbound::acme::CertificateRenewal;
use filegrid_replication::Term;
use filegrid_sftp::{self as sftp, HostKeys};
use filegrid_store::disk::RealDisk;
use filegrid_store::log::Position;
use filegrid_store::{NodeState, ServedStart};
use futures::channel::oneshot;

use self::parts::{Assembled, create_context, open_registry, start_renewal};
pub(crate) use self::ports::Listeners;
use crate::config::{Addresses, Config};
use crate::context::NodeContext;
use crate::shard::{self, ShardParts, ShardReady};

/// Part of a node in its process.
#[derive(Clone)]
pub(crate) enum Role {
    /// The only node of a process that can have no replicas.
    Alone,
    /// Primary of the group in `DATA`.
    Own(Term),
    /// Primary of another node's group. It has no listeners, and gets its clients by relay.
    Guest(Term),
    /// Node without files, while another node serves the group in `DATA`.
    Standby,
}

impl Role {
    pub(crate) fn term(&self) -> Option<&Term> {
        match self {
            Self::Own(term) | Self::Guest(term) => Some(term),
            Self::Alone | Self::Standby => None,
        }
    }
}

/// Everything that a node gets from its process.
pub(crate) struct Seat<'a> {
    pub role: Role,
    /// ID in the certificate; `None` if it is that of the store.
    pub host: Option<u64>,
    pub disk: RealDisk,
    pub listeners: &'a Listeners,
    pub router: Option<GroupRouter>,
}

impl Seat<'_> {
    /// Returns the directory of the store, with the state of this start.
    fn open_state(&self, config: &Config) -> Result<(PathBuf, NodeState), String> {
        let (directory, logs, node) = match (&self.role, &config.metadata) {
            (Role::Standby, _) => {
                let directory = config.data.join("standby");
                // The last one may be damaged, and has nothing worth keeping.
                let _ = std::fs::remove_dir_all(&directory);
                let created = std::fs::create_dir_all(&directory);
                created.map_err(|error| format!("cannot create {}: {error}", directory.display()))?;
                (directory, 1, Some(NO_NODE))
            }
            (Role::Own(term) | Role::Guest(term), _) => {
                (config.data.clone(), config.shards, Some(term.group))
            }
            (Role::Alone, MetadataConfig::Members { node, .. }) => {
                (config.data.clone(), config.shards, *node)
            }
            (Role::Alone, MetadataConfig::Embedded(_)) => (config.data.clone(), config.shards, None),
        };
        data_dir::next_state(&directory, logs, node).map(|state| (directory, state))
    }
}

/// Thread of a shard. Returns the ends of its logs.
type ShardThread = JoinHandle<Result<Vec<(u8, Position)>, String>>;

/// A running node.
pub(crate) struct Node {
    context: Arc<NodeContext>,
    shards: Vec<ShardThread>,
    /// Listening addresses.
    pub addresses: Addresses,
    sftp: sftp::Server,
    host_keys: Option<Arc<HostKeys>>,
    renewal: Option<CertificateRenewal>,
    /// Credentials that the first start has created.
    pub first: Option<BootstrapCredentials>,
    /// Sends connections of other nodes to each shard.
    relay_shards: Vec<Sender<Handoff>>,
}

impl Node {
    /// Returns the bytes in the bins of its associations.
    pub(crate) fn bin_bytes(&self) -> u64 {
        self.context.health.usage().bin_bytes
    }

    /// Recovers the data and starts to serve clients.
    ///
    /// `show` gets the credentials of a first start before anything else can fail: they cannot be shown again.
    ///
    /// # Errors
    ///
    /// Describes what failed, and what to do about it.
    pub(crate) fn start(
        config: Config,
        seat: Seat<'_>,
        show: fn(&BootstrapCredentials),
    ) -> Result<Self, String> {
        let config = Arc::new(config);
        let (store, state) = seat.open_state(&config)?;
        let secrets = data_dir::open_secrets(&config)?;
        let (registry, first) = open_registry(&config, &secrets, &seat, state.node)?;
        if let Some(first) = &first {
            show(first);
            if let Some(token) = &first.operator_token {
                auth::save_operator_token(&config.data, token)?;
            }
        }
        registry
            .start_saving()
            .map_err(|error| format!("cannot save the registry: {error}"))?;
        let is_rebuilt = data_dir::begin_rebuild_from_logs(&store, state.logs)?;
        let Assembled {
            context,
            shards: parts,
            ssh,
            relay_shards,
        } = create_context(Arc::clone(&config), &seat, (&store, state), registry, secrets)?;
        data_dir::agree_on_secrets_key(&context)?;
        if matches!(seat.role, Role::Standby) {
            context.health.note_standby();
        }
        let context = Arc::new(context);
        let mut shards = match Shards::start(&context, parts) {
            Err(cause) if is_rebuilt => return Err(data_dir::fail_rebuild_from_logs(&store, &cause)),
            started => started?,
        };
        let opened = seat
            .role
            .term()
            .map(|term| open_term(term, &context, &shards.sequences));
        // All logs are recovered, and from here on they are written. After an earlier failure the next start finds
        // them as they were.
        data_dir::open_logs(&context.shared, seat.role.term(), opened.transpose()?)?;
        let visits = context
            .gate
            .load_visits(context.shared.rows.snapshot().as_ref(), None, clock::now_ms());
        visits.map_err(|error| format!("cannot read the downloads of share links: {error}"))?;
        if config.is_passive {
            tracing::info!("passive start: no flows, mirrors or other jobs; storage targets are only read");
        } else {
            context.webhooks.thread.begin();
            context.lifecycle.thread.begin();
        }
        let is_guest = matches!(seat.role, Role::Guest(_));
        let (addresses, mut sockets) = if is_guest {
            (
                Addresses::default(),
                (0..config.shards).map(|_| Addresses::default()).collect(),
            )
        } else {
            seat.listeners.open()?
        };
        let ssh_socket = sockets.first_mut().and_then(|first| first.sftp.take());
        let mut stop_after_error = StopOnDrop(Some(Arc::clone(&context.stop)));
        shards.serve(sockets)?;
        let host_keys = ssh.host_keys.clone();
        if !is_guest {
            seat.listeners
                .publish(addresses, host_keys.as_deref(), config.sftp.old_clients);
        }
        let sftp = sftp::Server::start(ssh, ssh_socket)?;
        if !is_guest {
            publish_addresses(&context, addresses)?;
        }
        let renewal = start_renewal(&config, context.tls.as_ref())?;
        stop_after_error.0 = None;
        Ok(Self {
            context,
            shards: shards.threads,
            addresses,
            sftp,
            host_keys,
            renewal,
            first,
            relay_shards,
        })
    }

    /// Returns true for a node without files.
    pub(crate) fn is_standby(&self) -> bool {
        matches!(self.context.role, Role::Standby)
    }

    /// Returns the senders by which each shard gets connections of other nodes.
    pub(crate) fn relay_shards(&self) -> Vec<Sender<Handoff>> {
        self.relay_shards.clone()
    }

    /// Accepts nothing new, lets running transfers finish for `drain`, and closes the logs.
    ///
    /// # Errors
    ///
    /// If the data cannot be closed cleanly. The next start recovers it.
    pub(crate) fn stop(mut self, drain: Duration) -> Result<(), String> {
        let context = self.context;
        // These store their state in the logs, which the shards close.
        context.webhooks.thread.stop();
        context.webhooks.thread.close();
        context.lifecycle.thread.stop();
        let _ = context.drain.set(drain);
        context.registry.note_stop();
        context.stop.store(true, Ordering::Release);
        self.sftp.stop_listening();
        let mut closed = vec![Position::default(); usize::from(context.shared.state.logs)];
        let mut failure = None;
        for shard in self.shards {
            let ends = shard
                .join()
                .unwrap_or_else(|_| Err("a shard has panicked".to_owned()));
            for (log, end) in ends
                .map_err(|error| failure.get_or_insert(error))
                .unwrap_or_default()
            {
                if let Some(position) = closed.get_mut(usize::from(log)) {
                    *position = end;
                }
            }
        }
        context.lifecycle.thread.close();
        drop(self.sftp);
        let starts = &context.shared.starts;
        let close = || data_dir::on_disk(|disk| async move { starts.close(&disk, closed).await });
        // Also after a failure: the next node of this process must not share the files of the registry.
        failure.map_or_else(close, Err).and(context.cluster.stop())?;
        context.registry.save()
    }

    /// Logs the listening addresses, and the fingerprints that clients need.
    pub(crate) fn announce(&self) {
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

    /// Reloads the certificates.
    ///
    /// Also repeats a failed order of a certificate.
    pub(crate) fn reload(&self) {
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
    pub(crate) fn check(&self) -> Result<(), String> {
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
    pub(crate) fn take_heartbeats(&self) -> bool {
        let beats = &self.context.heartbeats;
        let has_all = beats.iter().all(|beat| beat.load(Ordering::Acquire));
        if has_all {
            beats.iter().for_each(|beat| beat.store(false, Ordering::Release));
        }
        has_all
    }

    /// Returns true if the next start repairs the failure that [`Node::check`] has found.
    #[must_use]
    pub(crate) fn is_repaired_by_start(&self) -> bool {
        self.context.shared.rows.is_damaged() || self.context.cluster.is_set_aside()
    }
}

/// Waits until a primary whose logs end at `sequences` may serve, unless it has lost changes.
fn open_term(term: &Term, context: &NodeContext, sequences: &[(u8, u64)]) -> Result<ServedStart, String> {
    for (log, sequence) in sequences.iter().filter(|_| term.is_claimed) {
        let granted = futures::executor::block_on(context.cluster.wait_until_admitted(*log));
        if granted.is_some_and(|granted| granted.applied > *sequence) {
            term.note_loss()?;
        }
    }
    let by_log = BTreeMap::from_iter(sequences.iter().copied());
    futures::executor::block_on(term.open(by_log.into_values().collect()))
}

/// Makes the addresses known to other nodes and to local programs.
fn publish_addresses(context: &NodeContext, addresses: Addresses) -> Result<(), String> {
    let config = &context.config;
    context.cluster.announce(Announcement {
        relay: match (addresses.relay, &config.raw.relay_address) {
            (Some(bound), address) if address.is_empty() => bound.to_string(),
            (Some(_), address) => address.clone(),
            (None, _) => String::new(),
        },
        public_url: config.raw.public_url.trim_end_matches('/').to_owned(),
    });
    filegrid_auth::warn_of_missing_file_scopes(&context.registry.current());
    ports::write(&config.data, addresses)
}

/// Stops the shards of a start that fails, so that they close the tree and the listeners.
struct StopOnDrop(Option<Arc<AtomicBool>>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.iter().for_each(|stop| stop.store(true, Ordering::Release));
    }
}

/// Shards that are starting.
struct Shards {
    threads: Vec<ShardThread>,
    /// Each shard waits for its listening sockets.
    sockets: Vec<oneshot::Sender<Addresses<OwnedFd>>>,
    ready: mpsc::Receiver<Result<ShardReady, String>>,
    /// Last sequence of each log after its recovery.
    sequences: Vec<(u8, u64)>,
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
        let mut shards = Self {
            threads,
            sockets,
            ready: all_ready,
            sequences: Vec::new(),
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
    fn wait(&mut self) -> Result<(), String> {
        for _ in &self.threads {
            let ready = self.ready.recv();
            let ShardReady(sequences) =
                ready.map_err(|_| "a shard has panicked during the start".to_owned())??;
            self.sequences.extend(sequences);
        }
        Ok(())
    }
}
