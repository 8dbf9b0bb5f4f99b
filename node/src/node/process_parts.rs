//! Parts that exist once in a process. The front opens them, and its groups share them.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use filegrid_api::ServicePorts;
use filegrid_auth::{self as auth, BootstrapCredentials, Login, RegistryCache, SecretBox};
use filegrid_base::clock;
use filegrid_cluster::metadata::{self, MetadataConfig};
use filegrid_cluster::relay::RelayedSshSession;
use filegrid_common::cluster_version::Level;
use filegrid_common::registry::RegistryCommand;
use filegrid_ftp::PublicAddresses;
use filegrid_ftp::session_state::TlsPolicy;
use filegrid_net::ConnectionLimiter;
use filegrid_net::tls::{NodeTls, Tls};
use filegrid_outbound::acme::CertificateRenewal;
use filegrid_outbound::{AllowedNetworks, Connector};
use filegrid_providers::{DirectoryClient, ProviderClient};
use filegrid_replication::Term;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::{Role, Seat, data_dir};
use crate::config::Config;
use crate::context::NodeContext;

/// The parts as one node sees them. [`NodeContext`] describes the fields.
pub(super) struct ProcessParts {
    pub registry: Arc<RegistryCache>,
    pub secrets: Arc<SecretBox>,
    pub login: Arc<Login>,
    pub providers: Arc<ProviderClient>,
    pub directories: Arc<DirectoryClient>,
    pub ports: Arc<OnceLock<ServicePorts>>,
    pub tls: Option<Arc<Tls>>,
    pub node_tls: Option<Arc<NodeTls>>,
    pub ftp_public: Arc<PublicAddresses>,
    pub clients: Arc<ConnectionLimiter>,
    pub nodes: Arc<ConnectionLimiter>,
    pub relayed_ssh: UnboundedSender<RelayedSshSession>,
    /// Other end of `relayed_ssh`; `None` for a group.
    pub arriving_ssh: Option<UnboundedReceiver<RelayedSshSession>>,
}

impl ProcessParts {
    /// Opens the parts for the node with an ID, or takes those of its front.
    ///
    /// Also returns the credentials of a first start, which `show` gets before anything else can fail.
    pub(super) fn open(
        config: &Config,
        seat: &Seat<'_>,
        node: u64,
        show: fn(&BootstrapCredentials),
    ) -> Result<(Self, Option<BootstrapCredentials>), String> {
        if let Some(front) = seat.front {
            let parts = Self::behind(front);
            return check_registry(&parts.registry, config, seat, node).map(|()| (parts, None));
        }
        let (secrets, host) = (data_dir::open_secrets(config)?, seat.host.unwrap_or(node));
        let (registry, first) = open_registry(config, &secrets, host)?;
        check_registry(&registry, config, seat, node)?;
        // A single server replaces keys that it cannot use. In a cluster, another node has the right file.
        if matches!(config.metadata, MetadataConfig::Members { .. }) {
            auth::check_signing(&registry.current(), &secrets, clock::now_s())?;
        }
        if let Some(first) = &first {
            show(first);
            if let Some(token) = &first.operator_token {
                auth::save_operator_token(&config.data, token)?;
            }
        }
        let saving = registry.start_saving();
        saving.map_err(|error| format!("cannot save the registry: {error}"))?;
        auth::watch_secrets_keys(&secrets, &registry)?;
        let (connections_max, (relayed_ssh, arriving)) =
            (config.raw.connections_max as usize, unbounded_channel());
        let connector = create_provider_connector(config)?;
        let parts = Self {
            login: start_login(config, &registry, &secrets)?,
            registry,
            secrets,
            providers: ProviderClient::new(connector.clone()),
            directories: DirectoryClient::new(connector),
            ports: Arc::default(),
            tls: open_tls(config)?,
            node_tls: config
                .metadata
                .security(host)?
                .as_ref()
                .and_then(NodeTls::of)
                .map(Arc::new),
            ftp_public: PublicAddresses::start(config.ftp_public.clone())
                .map_err(|error| format!("cannot resolve ftp_public_addresses: {error}"))?,
            clients: ConnectionLimiter::new(connections_max, config.raw.connections_per_address_max as usize),
            nodes: ConnectionLimiter::new(connections_max, connections_max),
            relayed_ssh,
            arriving_ssh: Some(arriving),
        };
        Ok((parts, first))
    }

    fn behind(front: &NodeContext) -> Self {
        let registry = front.registry.for_group(front.config.is_passive);
        Self {
            login: front.login.for_group(Arc::clone(&registry)),
            registry,
            secrets: Arc::clone(&front.secrets),
            providers: Arc::clone(&front.providers),
            directories: Arc::clone(&front.directories),
            ports: Arc::clone(&front.ports),
            tls: front.tls.clone(),
            node_tls: front.node_tls.clone(),
            ftp_public: Arc::clone(&front.ftp_public),
            clients: Arc::clone(&front.clients),
            nodes: Arc::clone(&front.nodes),
            relayed_ssh: front.relayed_ssh.clone(),
            arriving_ssh: None,
        }
    }
}

/// Opens the registry that this node has stored, or copies that of the cluster.
///
/// If there is none either, creates one and also returns its credentials.
fn open_registry(
    config: &Config,
    secrets: &SecretBox,
    host: u64,
) -> Result<(Arc<RegistryCache>, Option<BootstrapCredentials>), String> {
    let is_new = matches!(&config.metadata, MetadataConfig::Embedded(meta) if !meta.exists());
    let mut first = None;
    let registry = RegistryCache::open(&config.data, || {
        let create = || auth::first_registry(secrets, clock::now_s());
        let (registry, credentials) = if is_new {
            let (mut registry, credentials) = create()?;
            // A new server has no release to roll back to.
            let raised = registry.apply(&RegistryCommand::RaiseVersion { level: Level::OWN });
            raised.map_err(|refusal| refusal.to_string())?;
            (registry, Some(credentials))
        } else {
            metadata::join(&config.metadata, host, &create)?
        };
        first = credentials;
        Ok(registry)
    })?;
    Ok((registry, first))
}

/// Tells a registry to which node it belongs, and checks that this node may start.
fn check_registry(
    registry: &RegistryCache,
    config: &Config,
    seat: &Seat<'_>,
    node: u64,
) -> Result<(), String> {
    let is_external = matches!(config.metadata, MetadataConfig::Members { .. });
    let cut_off = Duration::from_secs(config.raw.metadata_cut_off_s);
    registry.set_node(node, is_external.then_some(cut_off));
    let term = seat.role.term();
    registry.set_host(seat.host.unwrap_or(node), term.map(Term::primary));
    term.map_or(Ok(()), |term| term.check_registry(&registry.current()))?;
    let has_others = registry
        .current()
        .group(node)
        .is_some_and(|group| !group.is_alone());
    if is_external && has_others && matches!(seat.role, Role::Alone) {
        return Err(
            "cannot start: other nodes have replicas of this one, and may have newer files; set relay"
                .to_owned(),
        );
    }
    Ok(())
}

fn start_login(
    config: &Config,
    registry: &Arc<RegistryCache>,
    secrets: &Arc<SecretBox>,
) -> Result<Arc<Login>, String> {
    let raw = &config.raw;
    // Each running hash takes 19 MiB, and transfers need cores too.
    let automatic = usize::from(config.shards / 2).clamp(2, 16);
    let threads = usize::try_from(raw.login_threads).unwrap_or(automatic);
    Login::start(
        Arc::clone(registry),
        Arc::clone(secrets),
        threads,
        raw.logins_waiting_max as usize,
        raw.token_lifetime_s,
    )
}

fn create_provider_connector(config: &Config) -> Result<Connector, String> {
    let (allowed, proxy) = (config.provider_networks.clone(), config.outbound_proxy.clone());
    let connector = Connector::new(allowed, proxy, config.outbound_ca());
    connector.map_err(|error| format!("outbound_ca: {error}"))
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
pub(super) fn start_renewal(
    config: &Config,
    tls: Option<&Arc<Tls>>,
) -> Result<Option<CertificateRenewal>, String> {
    let (Some(settings), Some(tls)) = (&config.acme, tls) else {
        return Ok(None);
    };
    let ca = config.outbound_ca();
    let connector = Connector::new(AllowedNetworks::all(), config.outbound_proxy.clone(), ca)
        .map_err(|error| format!("outbound_ca: {error}"))?;
    CertificateRenewal::start(settings.clone(), &config.data, connector, Arc::clone(tls)).map(Some)
}
