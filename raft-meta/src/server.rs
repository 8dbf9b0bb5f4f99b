//! Runs a member: Raft with its log and listener, the state machine, and the services.
//!
//! A member runs on one thread, beside that of its log. A command passes a dozen tasks, and waking another thread for
//! each would take longer than the work.

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use filegrid_common::cluster_version::Level;
use filegrid_common::data_dir::{open_data_dir, write_ports};
use filegrid_common::data_version::mark_cluster_version;
use filegrid_common::rpc::{CallError, Destination, Dialer, Identity, Listener, Method, Service, Transport};
use filegrid_common::{tasks, threads};
use futures::future::BoxFuture;
use tokio::task::JoinSet;

use crate::cluster_state::MetadataStore;
use crate::config::Config;
use crate::growth;
use crate::limits::{LOG_BATCH_MAX_BYTES, LOG_CACHE_MAX_BYTES, LOG_SEGMENT_BYTES};
use crate::log::disk::RealDisk;
use crate::log::{Log, LogOptions};
use crate::member_list::MemberList;
use crate::node_api::NodeService;
use crate::operator_api::OperatorService;
use crate::raft::{Member, MemberOptions, MemberService};
use crate::rescue::RescueRequest;
use crate::state_machine::StateMachine;

/// A running member. Use [`Self::stop`] for an orderly end; a drop only stops the listener.
///
/// `S` is the service for all methods that are not Raft's.
pub struct MemberServer<S = OperatorService> {
    member: Member,
    service: Arc<S>,
    port: Option<u16>,
    /// Address at which others reach the member.
    address: String,
    listener: JoinSet<()>,
    writer: std::thread::JoinHandle<()>,
    _lock: File,
}

/// Transport of a member that is the only one.
struct NoTransport;

impl Transport for NoTransport {
    fn call(&self, to: &Destination, _: Method, _: Bytes) -> BoxFuture<'static, Result<Bytes, CallError>> {
        let why = format!(
            "cannot reach member {}: this member has no listener and no connections",
            to.member
        );
        Box::pin(async move { Err(CallError::Unreachable(why)) })
    }
}

impl MemberServer {
    /// Locks the data directory and starts the member with a [`MetadataStore`].
    ///
    /// # Errors
    ///
    /// A message with the cause.
    pub fn start(config: &Config) -> BoxFuture<'_, Result<Self, String>> {
        // Each crate that awaits an `async fn` compiles it again, and this one contains all of Raft.
        Box::pin(Self::start_with_store(config))
    }

    async fn start_with_store(config: &Config) -> Result<Self, String> {
        let (data, cluster) = (config.data.clone(), config.cluster.clone());
        let opened = tasks::spawn_blocking(move || -> Result<_, String> {
            let lock = open_data_dir(&data)?;
            let rescue = RescueRequest::read(&data)?.filter(|rescue| rescue.cluster == cluster);
            if let Some(rescue) = &rescue {
                rescue.set_old_state_aside(&data)?;
            }
            let store = MetadataStore::open(&data.join("rows"));
            let store = store.map_err(|error| format!("cannot open {}: {error}", data.display()))?;
            Ok((lock, Arc::new(store), rescue))
        });
        let (lock, store, rescue) = opened.await.map_err(|error| error.to_string())??;
        let config = &if rescue.is_some() {
            config.alone()
        } else {
            config.clone()
        };
        let machine = Arc::clone(&store);
        let service =
            |member: &Member| OperatorService::new(NodeService::new(member.clone(), store), &config.cluster);
        let mut server = Self::start_with(config, lock, machine, service).await?;
        let follow = follow_cluster_version(server.nodes().clone(), config.data.clone());
        server.listener.spawn(tasks::boxed(follow));
        if let Some(rescue) = rescue {
            let complete = rescue.complete(server.nodes().clone(), config.data.clone());
            server.listener.spawn(tasks::boxed(complete));
        }
        if let Some(listen) = &config.listen {
            let dialer = || {
                Dialer::new(
                    &config.cluster,
                    Identity::member(config.id),
                    listen.security.clone(),
                )
            };
            if !config.join.is_empty() {
                let (member, address) = (server.member.clone(), server.address.clone());
                let join = growth::join(member, address, dialer(), config.join.clone());
                server.listener.spawn(tasks::boxed(join));
            }
            if config.replicas > 0 {
                let enable = growth::enable_groups(server.nodes().clone(), dialer(), config.replicas);
                server.listener.spawn(tasks::boxed(enable));
            }
        }
        Ok(server)
    }

    /// Returns the service for nodes.
    #[must_use]
    pub fn nodes(&self) -> &NodeService {
        self.service.nodes()
    }
}

impl<S: Service> MemberServer<S> {
    /// Starts a member with the given state machine and service.
    ///
    /// `lock` is the result of [`open_data_dir`].
    ///
    /// # Errors
    ///
    /// A message with the cause.
    pub async fn start_with(
        config: &Config,
        lock: File,
        machine: Arc<dyn StateMachine>,
        service: impl FnOnce(&Member) -> S,
    ) -> Result<Self, String> {
        let (log, writer) = open_log(config).await?;
        let listener = match &config.listen {
            Some(listen) => Some(Listener::bind(listen.address, listen.security.clone()).await?),
            None => None,
        };
        let new_transport = || -> Arc<dyn Transport> {
            match &config.listen {
                Some(listen) => {
                    let us = Identity::member(config.id);
                    Arc::new(Dialer::new(&config.cluster, us, listen.security.clone()))
                }
                None => Arc::new(NoTransport),
            }
        };
        let options = MemberOptions {
            id: config.id,
            address: address(config, listener.as_ref()),
            first_members: config.first_members(),
            configured: [config.members.as_slice(), &config.join].concat(),
            timing: config.timing,
            retention: config.retention,
        };
        let started = Member::start(options, log, machine, new_transport).await;
        let member = started.map_err(|error| error.to_string())?;
        let mut server = Self {
            service: Arc::new(service(&member)),
            member,
            address: address(config, listener.as_ref()),
            port: listener.as_ref().map(|listener| listener.address().port()),
            listener: JoinSet::new(),
            writer,
            _lock: lock,
        };
        if let Some(listener) = listener {
            let (list, member) = (MemberList::in_data(&config.data), server.member.clone());
            server.listener.spawn(tasks::boxed(
                member.remember_members(list, config.cluster.clone()),
            ));
            let watch = server.member.clone().watch_space(config.data.clone());
            server.listener.spawn(tasks::boxed(watch));
            let application = Arc::clone(&server.service);
            let service = MemberService::new(server.member.clone(), application);
            let (id, cluster) = (config.id, config.cluster.clone());
            server.listener.spawn(tasks::boxed(async move {
                listener.serve(id, &cluster, Arc::new(service)).await
            }));
            write_ports(&config.data, server.port, None)?;
        }
        Ok(server)
    }

    /// Returns the member.
    #[must_use]
    pub fn member(&self) -> &Member {
        &self.member
    }

    /// Returns the port of the listener, if there is one.
    #[must_use]
    pub fn port(&self) -> Option<u16> {
        self.port
    }

    /// Stops the member and closes its log.
    pub async fn stop(mut self) {
        self.listener.shutdown().await;
        self.member.stop().await;
        // The writer ends when the last handle of the log is dropped, and the service has one too.
        drop((self.member, self.service));
        let writer = self.writer;
        // If the writer panicked, the panic handler has already reported it.
        let _ = tasks::spawn_blocking(move || writer.join()).await;
    }
}

/// Keeps earlier releases out of the cluster and the data directory, once the version is raised.
async fn follow_cluster_version(nodes: NodeService, data: PathBuf) {
    let (mut changes, mut known) = (nodes.store().registry_position(), Level::BASE);
    loop {
        let version = nodes.store().registry().cluster_version();
        if version > known {
            known = version;
            nodes.member().require_level(version);
            // Without the mark, an earlier release still stops at the row. Only its message is less clear.
            if let Err(error) = mark_cluster_version(&data, version) {
                tracing::warn!(error, "cannot mark the data directory with the cluster version");
            }
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Opens the log and starts a thread that runs its writer.
async fn open_log(config: &Config) -> Result<(Log, std::thread::JoinHandle<()>), String> {
    let options = LogOptions {
        member: config.id,
        segment_bytes: LOG_SEGMENT_BYTES,
        batch_max_bytes: LOG_BATCH_MAX_BYTES,
        cache_max_bytes: LOG_CACHE_MAX_BYTES,
    };
    let directory = config.data.join("log");
    let opened = tasks::spawn_blocking(move || Log::open(Arc::new(RealDisk), directory, options));
    let opened = opened.await.map_err(|error| error.to_string())?;
    let (log, writer) = opened.map_err(|error| error.to_string())?;
    let thread = threads::spawn("raft-log", move || writer.run());
    Ok((log, thread.map_err(|error| error.to_string())?))
}

/// Returns the address at which other members and nodes reach this one.
fn address(config: &Config, listener: Option<&Listener>) -> String {
    match (&config.listen, listener) {
        (Some(listen), Some(listener)) if listen.advertise.is_empty() => listener.address().to_string(),
        (Some(listen), _) => listen.advertise.clone(),
        (None, _) => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use filegrid_common::rpc::Security;

    use super::*;
    use crate::config::Listen;
    use crate::raft::MembersChange;
    use crate::raft::tests::Nothing;
    use crate::raft::tests::machine::MemoryMachine;

    async fn start(config: &Config, machine: &MemoryMachine) -> Result<MemberServer<Nothing>, String> {
        let lock = open_data_dir(&config.data)?;
        MemberServer::start_with(config, lock, Arc::new(machine.clone()), |_| Nothing).await
    }

    #[tokio::test]
    async fn an_embedded_member_serves_its_process_alone() {
        let directory = tempfile::tempdir().unwrap();
        let config = Config::embedded(directory.path().join("meta"));
        let machine = MemoryMachine::default();
        let host = start(&config, &machine).await.unwrap();
        host.member().propose(b"one").await.unwrap();
        assert_eq!(host.port(), None);
        let second = start(&config, &machine).await;
        assert!(second.err().unwrap().contains("in use"));
        host.stop().await;
        let host = start(&config, &machine).await.unwrap();
        host.member().propose(b"two").await.unwrap();
        assert_eq!(machine.commands(), [b"one", b"two"]);
        host.stop().await;
    }

    #[tokio::test]
    async fn a_member_grows_out_of_its_process() {
        let directory = tempfile::tempdir().unwrap();
        let mut config = Config::embedded(directory.path().join("meta"));
        let machine = MemoryMachine::default();
        let host = start(&config, &machine).await.unwrap();
        host.member().propose(b"alone").await.unwrap();
        host.stop().await;
        let listen = || {
            Some(Listen {
                address: "127.0.0.1:0".parse().unwrap(),
                advertise: String::new(),
                security: Security::Plain,
            })
        };
        config.listen = listen();
        let first = start(&config, &machine).await.unwrap();
        let ports = std::fs::read_to_string(config.data.join("ports.json")).unwrap();
        assert_eq!(ports, format!("{{\"wire\":{}}}", first.port().unwrap()));
        let other = Config {
            data: directory.path().join("other"),
            id: 2,
            listen: listen(),
            members: Vec::new(),
            ..config
        };
        let others = MemoryMachine::default();
        let second = start(&other, &others).await.unwrap();
        let address = format!("127.0.0.1:{}", second.port().unwrap());
        // Unlike a proposal, a change of the members does not wait for the election after the restart.
        first.member().read_barrier().await.unwrap();
        first
            .member()
            .change(MembersChange::AddLearner(2, address))
            .await
            .unwrap();
        first.member().change(MembersChange::Promote(2)).await.unwrap();
        // The second member forwards the command: it has learnt the address of the first.
        let answered = second.member().propose(b"together").await.unwrap();
        second.member().wait_applied(answered.index + 1).await.unwrap();
        assert_eq!(others.commands(), [&b"alone"[..], b"together"]);
        second.stop().await;
        first.stop().await;
    }
}
