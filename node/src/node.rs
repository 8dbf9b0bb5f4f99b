//! Node: starts and stops the shards and everything that they share.

pub(crate) mod data_dir;
mod parts;
pub(crate) mod ports;
mod process_parts;

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use filegrid_auth::BootstrapCredentials;
use filegrid_base::clock;
use filegrid_base::local_groups::FRONT;
use filegrid_cluster::metadata::{Announcement, MetadataConfig};
use filegrid_common::registry::NO_NODE;
use filegrid_common::threads::spawn;
use filegrid_http::relay::GroupRouter;
use filegrid_outbound::acme::CertificateRenewal;
use filegrid_replication::Term;
use filegrid_sftp::{self as sftp, HostKeys};
use filegrid_store::disk::RealDisk;
use filegrid_store::log::Position;
use filegrid_store::{NodeState, ServedStart};
use futures::channel::oneshot;

use self::parts::{Assembled, create_context};
use self::process_parts::{ProcessParts, start_renewal};
use crate::config::{Addresses, Config};
use crate::context::NodeContext;
use crate::doors::Doors;
use crate::limits::{FRONT_CONTACT_WAIT, MOVE_POLL};
use crate::shard::{self, ShardParts, ShardReady};

pub(crate) use self::parts::open_targets;

/// Part of a node in its process.
#[derive(Clone)]
pub(crate) enum Role {
    /// Node with the listeners and the files, in a process that can have no replicas.
    Alone,
    /// Node with the listeners and without files. It passes clients to the groups, or relays them.
    Front,
    /// Primary of a group, behind the front.
    Primary(Term),
    /// Group of a backup, behind a node that was started passively.
    Copy,
}

impl Role {
    pub(crate) fn term(&self) -> Option<&Term> {
        match self {
            Self::Primary(term) => Some(term),
            Self::Alone | Self::Front | Self::Copy => None,
        }
    }
}

/// Everything that a node gets from its process.
pub(crate) struct Seat<'a> {
    pub role: Role,
    /// ID in the certificate; `None` if it is that of the store.
    pub host: Option<u64>,
    pub disk: RealDisk,
    pub doors: Arc<Doors>,
    pub router: Option<GroupRouter>,
    /// Node with the listeners; `None` for that node itself.
    pub front: Option<&'a NodeContext>,
}

impl Seat<'_> {
    /// Returns the state of this start.
    fn open_state(&self, config: &Config) -> Result<NodeState, String> {
        let node = match (&self.role, &config.metadata) {
            (Role::Front, _) => {
                // Version 0.3 keeps an empty store there.
                let _ = std::fs::remove_dir_all(config.data.join("standby"));
                let state = NodeState::fresh(0).map_err(|error| error.to_string())?;
                return Ok(NodeState {
                    node: NO_NODE,
                    ..state
                });
            }
            (Role::Primary(term), _) => Some(term.group),
            (Role::Alone | Role::Copy, MetadataConfig::Members { node, .. }) => *node,
            (Role::Alone | Role::Copy, MetadataConfig::Embedded(_)) => None,
        };
        data_dir::next_state(&config.data, config.shards, node)
    }
}

/// Thread of a shard. Returns the ends of its logs.
type ShardThread = JoinHandle<Result<Vec<(u8, Position)>, String>>;

/// A running node.
pub(crate) struct Node {
    pub context: Arc<NodeContext>,
    shards: Shards,
    /// Listening addresses; `None` until [`Node::listen`], and for a group.
    pub addresses: Option<Addresses>,
    /// Parts of the SSH server, until that starts. A group uses the server of its front.
    ssh: Option<sftp::ServerParts>,
    sftp: Option<sftp::Server>,
    host_keys: Option<Arc<HostKeys>>,
    renewal: Option<CertificateRenewal>,
    /// Credentials that the first start has created.
    pub first: Option<BootstrapCredentials>,
}

impl Node {
    /// Returns the bytes in the bins of its associations.
    pub(crate) fn bin_bytes(&self) -> u64 {
        self.context.health.usage().bin_bytes
    }

    /// Recovers the data.
    ///
    /// A group then serves clients; the front and a single server wait for [`Node::listen`].
    ///
    /// `show` gets the credentials of a first start before anything else can fail: they cannot be shown again.
    ///
    /// # Errors
    ///
    /// Describes what failed, and what to do about it.
    pub(crate) fn start(
        config: Config,
        seat: &Seat<'_>,
        show: fn(&BootstrapCredentials),
    ) -> Result<Self, String> {
        let (config, has_files) = (Arc::new(config), !matches!(seat.role, Role::Front));
        let state = seat.open_state(&config)?;
        let (process, first) = ProcessParts::open(&config, seat, state.node, show)?;
        let is_rebuilt = data_dir::begin_rebuild_from_logs(&config.data, state.logs)?;
        let Assembled {
            context,
            shards: parts,
            ssh,
        } = create_context(Arc::clone(&config), seat, state, process)?;
        if has_files {
            data_dir::agree_on_secrets_key(&context, context.shared.chance.is_none())?;
        } else {
            context.health.note_standby();
        }
        if seat.front.is_none() {
            seat.doors.open(FRONT, &context.hold, context.queues.clone());
        }
        let context = Arc::new(context);
        let mut shards = match Shards::start(&context, parts) {
            Err(cause) if is_rebuilt => return Err(data_dir::fail_rebuild_from_logs(&config.data, &cause)),
            started => started?,
        };
        if has_files {
            open_store(&context, &shards.sequences)?;
        }
        if !config.is_passive {
            context.webhooks.thread.begin();
            context.job_thread.begin();
        } else if seat.front.is_none() {
            tracing::info!("passive start: no flows, mirrors or other jobs; storage targets are only read");
        }
        if seat.front.is_some() {
            let mut stop_after_error = StopOnDrop(Some(Arc::clone(&context.stop)));
            shards.serve((0..config.shards).map(|_| Addresses::default()).collect())?;
            stop_after_error.0 = None;
        }
        context.registry.set_serving(true);
        Ok(Self {
            context,
            shards,
            addresses: None,
            host_keys: ssh.as_ref().and_then(|ssh| ssh.host_keys.clone()),
            ssh,
            sftp: None,
            renewal: None,
            first,
        })
    }

    /// Opens the listeners, unless that has happened.
    ///
    /// # Errors
    ///
    /// Describes what failed, and what to do about it.
    pub(crate) fn listen(&mut self) -> Result<(), String> {
        let Some(ssh) = self.ssh.take() else { return Ok(()) };
        let (context, config) = (&self.context, &self.context.config);
        let mut stop_after_error = StopOnDrop(Some(Arc::clone(&context.stop)));
        if matches!(context.role, Role::Front) {
            let contact = futures::executor::block_on(context.cluster.number(FRONT_CONTACT_WAIT));
            data_dir::agree_on_secrets_key(context, contact.is_some())?;
        }
        let (addresses, mut sockets) = ports::listen(config.addresses, config.shards)?;
        let describe = || ports::describe(addresses, self.host_keys.as_deref(), config);
        context.ports.get_or_init(describe);
        if let Some(relay) = addresses.relay {
            context
                .registry
                .set_own_relay(ports::own_address(relay).to_string());
        }
        let ssh_socket = sockets.first_mut().and_then(|first| first.sftp.take());
        self.shards.serve(sockets)?;
        self.sftp = Some(sftp::Server::start(ssh, ssh_socket)?);
        publish_addresses(context, addresses)?;
        self.renewal = start_renewal(config, context.tls.as_ref())?;
        (self.addresses, stop_after_error.0) = (Some(addresses), None);
        Ok(())
    }

    /// Closes the listeners for clients, and reports that the node is not ready. Open connections continue.
    pub(crate) fn stop_listening(&mut self) {
        self.context.hold.set(true);
        self.sftp.iter_mut().for_each(sftp::Server::stop_listening);
    }

    /// Accepts nothing new, lets running transfers finish for `drain`, and closes the logs.
    ///
    /// # Errors
    ///
    /// If the data cannot be closed cleanly. The next start recovers it.
    pub(crate) fn stop(mut self, drain: Duration) -> Result<(), String> {
        self.stop_listening();
        let (context, begun) = (self.context, clock::monotonic());
        let has_files = !matches!(context.role, Role::Front);
        let left = || drain.saturating_sub(clock::monotonic() - begun);
        // The sessions that a front relays run on no shard.
        while !has_files && self.sftp.as_ref().is_some_and(sftp::Server::is_busy) && !left().is_zero() {
            std::thread::park_timeout(MOVE_POLL);
        }
        let _ = context.drain.set(left());
        context.registry.set_serving(false);
        // These store their state in the logs, which the shards close.
        context.webhooks.thread.stop();
        context.webhooks.thread.close();
        context.job_thread.stop();
        context.stop.store(true, Ordering::Release);
        let mut closed = vec![Position::default(); usize::from(context.shared.state.logs)];
        let mut failure = None;
        for shard in self.shards.threads {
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
        context.job_thread.close();
        drop(self.sftp);
        let starts = &context.shared.starts;
        let close = || data_dir::on_disk(|disk| async move { starts.close(&disk, closed).await });
        let closed = failure.map_or_else(|| if has_files { close() } else { Ok(()) }, Err);
        // Also after a failure: the next primary of the group must not find this session.
        closed.and(context.cluster.stop())?;
        context.registry.save()
    }

    /// Logs the listening addresses, and the fingerprints that clients need.
    pub(crate) fn announce(&self) {
        let addresses = self.addresses.unwrap_or_default();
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
        if self.shards.threads.iter().any(ShardThread::is_finished) {
            return Err("a shard has stopped: see the log above".to_owned());
        }
        if self.sftp.as_ref().is_some_and(|sftp| !sftp.is_running()) {
            return Err("the SFTP server has stopped: see the log above".to_owned());
        }
        if !self.context.webhooks.thread.is_running() {
            return Err("the delivery of webhooks has stopped: see the log above".to_owned());
        }
        if !self.context.job_thread.is_running() {
            return Err("the thread for storage targets has stopped: see the log above".to_owned());
        }
        if !self.context.cluster.is_running() {
            return Err("the metadata member has stopped: see the log above".to_owned());
        }
        Ok(())
    }

    /// Returns true if all shards have shown that they run since [`Node::clear_heartbeats`].
    pub(crate) fn has_heartbeats(&self) -> bool {
        self.context
            .heartbeats
            .iter()
            .all(|beat| beat.load(Ordering::Acquire))
    }

    pub(crate) fn clear_heartbeats(&self) {
        for beat in self.context.heartbeats.iter() {
            beat.store(false, Ordering::Release);
        }
    }

    /// Returns true if the next start repairs the failure that [`Node::check`] has found.
    #[must_use]
    pub(crate) fn is_repaired_by_start(&self) -> bool {
        self.context.shared.rows.is_damaged() || self.context.cluster.is_set_aside()
    }
}

/// Opens the store of a node whose logs are recovered up to `sequences`.
fn open_store(context: &NodeContext, sequences: &[(u8, u64)]) -> Result<(), String> {
    let term = context.role.term();
    let opened = term.map(|term| open_term(term, context, sequences));
    // From here on the logs are written. After an earlier failure the next start finds them as they were.
    data_dir::open_logs(&context.shared, term, opened.transpose()?)?;
    let visits = context
        .gate
        .load_visits(context.shared.rows.snapshot().as_ref(), None, clock::now_ms());
    visits.map_err(|error| format!("cannot read the downloads of share links: {error}"))
}

/// Waits until a primary whose logs end at `sequences` may serve, unless it has lost changes.
fn open_term(term: &Term, context: &NodeContext, sequences: &[(u8, u64)]) -> Result<ServedStart, String> {
    let by_log: Vec<_> = BTreeMap::from_iter(sequences.iter().copied())
        .into_values()
        .collect();
    for (log, sequence) in sequences.iter().filter(|_| term.is_claimed) {
        let granted = futures::executor::block_on(context.cluster.wait_until_admitted(*log));
        if granted.is_some_and(|granted| granted.applied > *sequence) {
            term.note_loss(by_log.clone())?;
        }
    }
    futures::executor::block_on(term.open(by_log))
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
