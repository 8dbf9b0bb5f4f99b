//! State that all shards of the node share.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use filegrid_api::{ApiSettings, ServicePorts};
use filegrid_auth::{Login, RegistryCache, RegistryWriter, SecretBox};
use filegrid_backups::Backups;
use filegrid_base::local_groups::Hold;
use filegrid_base::metrics::Health;
use filegrid_base::shard_load::ShardLoads;
use filegrid_cluster::metadata::MetadataClient;
use filegrid_cluster::relay::RelayedSshSession;
use filegrid_files::SharedGate;
use filegrid_ftp::PublicAddresses;
use filegrid_http::relay::GroupRouter;
use filegrid_jobs::JobThread;
use filegrid_lifecycle::Lifecycle;
use filegrid_net::ConnectionLimiter;
use filegrid_net::tls::{NodeTls, Tls};
use filegrid_providers::{DirectoryClient, ProviderClient};
use filegrid_store::Shared;
use filegrid_store::disk::RealDisk;
use filegrid_store::log::Position;
use filegrid_targets::Targets;
use filegrid_webhooks::WebhookService;
use tokio::sync::mpsc::UnboundedSender;

use crate::config::Config;
use crate::doors::{Doors, NodeQueues};
use crate::node::Role;

/// State of a running node. `node.rs` creates it once, and every shard has a reference to it.
pub(crate) struct NodeContext {
    /// Configuration of the node.
    pub config: Arc<Config>,
    /// Part of the node in its process.
    pub role: Role,
    /// Ways to the other nodes of the process.
    pub doors: Arc<Doors>,
    /// On while the node takes no new clients: for a change of its primary, or because it stops.
    pub hold: Hold,
    /// Takes the connections of other nodes; `None` except on the front of a node with replicas.
    pub router: Option<GroupRouter>,
    /// Disk with `DATA`.
    pub disk: RealDisk,
    /// State of the store.
    pub shared: Shared,
    /// End of each log after a clean stop; `None` after a crash.
    pub closed: Option<Vec<Position>>,
    /// Sequence after which each log begins, if this start creates them.
    pub first_sequences: Vec<u64>,
    /// Registry that this node has.
    pub registry: Arc<RegistryCache>,
    /// Submits changes of the registry.
    pub registrar: Arc<RegistryWriter>,
    /// Seals and unseals the secrets in the registry.
    pub secrets: Arc<SecretBox>,
    /// Client of the providers of single sign-on.
    pub providers: Arc<ProviderClient>,
    /// Client of LDAP directories.
    pub directories: Arc<DirectoryClient>,
    /// Requests that apply a role or a provider's rules.
    pub running_edits: Arc<filegrid_api::RunningEdits>,
    /// Ports and host keys of the process, once it listens.
    pub ports: Arc<OnceLock<ServicePorts>>,
    /// Delivers events to webhooks.
    pub webhooks: Arc<WebhookService>,
    /// Storage targets of mirrors and archives.
    pub targets: Arc<Targets>,
    /// Mirrors, retention, recalls, expectations and flows.
    pub lifecycle: Arc<Lifecycle>,
    /// Backups, and the recovery of lost files.
    pub backups: Backups,
    /// Runs the jobs of both. Clients read archived files through it until [`JobThread::close`].
    pub job_thread: JobThread,
    /// Logins to API users and accounts.
    pub login: Arc<Login>,
    /// Client of the metadata cluster.
    pub cluster: Arc<MetadataClient>,
    /// Memory, sessions, bandwidth and uploads of clients, which all shards count together.
    pub gate: SharedGate,
    /// Certificates for clients; `None` if no listener uses TLS.
    pub tls: Option<Arc<Tls>>,
    /// Certificates for other nodes; `None` without TLS, which is allowed on loopback only.
    pub node_tls: Option<Arc<NodeTls>>,
    /// Addresses that PASV replies contain.
    pub ftp_public: Arc<PublicAddresses>,
    /// Limits the connections of clients.
    pub clients: Arc<ConnectionLimiter>,
    /// Limits connections to the operator's API and the metrics.
    ///
    /// It is separate, so that a flood of clients cannot keep the operator out.
    pub operators: Arc<ConnectionLimiter>,
    /// Limits the connections of other nodes. Each carries requests of several clients.
    pub nodes: Arc<ConnectionLimiter>,
    /// Sends clients to its shards.
    pub queues: NodeQueues,
    /// Load of each shard.
    pub loads: ShardLoads,
    /// Sends SFTP and SCP sessions that other nodes relay to the SFTP server.
    pub relayed_ssh: UnboundedSender<RelayedSshSession>,
    /// Health of the node.
    pub health: Arc<Health>,
    /// Set when the node stops.
    pub stop: Arc<AtomicBool>,
    /// Time that running requests get when the node stops.
    pub drain: Arc<OnceLock<Duration>>,
    /// Number of shards that have closed all connections.
    pub drained: AtomicUsize,
    /// Set by each shard once a second, to show that its tasks run.
    pub heartbeats: Arc<[AtomicBool]>,
    /// Number of shards whose scrub is in a round.
    pub scrubbing: AtomicU64,
}

impl NodeContext {
    /// Returns what the REST API and the operator's API need of the configuration.
    pub(crate) fn api_settings(&self) -> ApiSettings {
        ApiSettings {
            external_url: self.config.external_url.clone(),
            cors_origins: self.config.raw.cors_origins.clone(),
            redirects: self.config.raw.redirect,
            is_passive: self.config.is_passive,
            ports: Arc::clone(&self.ports),
        }
    }

    /// Returns the services that run jobs.
    pub(crate) fn engines(&self) -> filegrid_api::Engines {
        filegrid_api::Engines {
            webhooks: Arc::clone(&self.webhooks),
            targets: Arc::clone(&self.targets),
            lifecycle: Arc::clone(&self.lifecycle),
            backups: self.backups.clone(),
            providers: Arc::clone(&self.providers),
            directories: Arc::clone(&self.directories),
            running_edits: Arc::clone(&self.running_edits),
        }
    }
}
