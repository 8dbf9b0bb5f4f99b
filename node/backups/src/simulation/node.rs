//! Simulated node while it runs: one log, log shipping, and the jobs.

use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use filegrid_auth::{RegistryCache, RegistryWriter, SecretBox};
use filegrid_base::metrics::Health;
use filegrid_base::stop_signal::{StopSender, StopSignal};
use filegrid_base::uring;
use filegrid_cluster::metadata::{MetadataClient, SessionContext};
use filegrid_cluster::shipping::LogShipper;
use filegrid_common::registry::{NewUser, Registry, RegistryCommand, Scopes};
use filegrid_lifecycle::{Lifecycle, RunJobs};
use filegrid_meta::cluster_state::Start;
use filegrid_outbound::AllowedNetworks;
use filegrid_steps::{StepOptions, StepRunner};
use filegrid_store::disk::Disk;
use filegrid_store::log::{Durability, LogOptions};
use filegrid_store::{
    AllPins, ChangeSource, Committer, CommitterOptions, FileChunk, InlineBlob, NodeState, OpenFile, Shared,
    Spawn, StartNumbers, Store, StoreError, UploadLocks, log_directory,
};
use filegrid_targets::{TargetOptions, Targets};
use filegrid_tree::{AssociationId, BinPolicy, Command, NewFile, Precondition, Protocol, TreePath};
use futures::channel::mpsc;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use super::data::Data;
use crate::Backups;
use crate::recovery::{continue_lost_logs, include_unsearched, prepare_log};

/// The only association.
pub(crate) const ASSOCIATION: AssociationId = AssociationId::from_u128(0xa);
/// AccessKey of its API user.
pub(super) const USER: &str = "AK_simulation";
/// ID of the node.
pub(crate) const NODE: u64 = 1;

const LOG_OPTIONS: LogOptions = LogOptions {
    segment_bytes: 128 << 10,
    first_segment_bytes: 128 << 10,
    batch_bytes: 16 << 10,
    reserve_segments: 2,
    ready_segments: 4,
    in_flight: 2,
    durability: Durability::Commit,
};

/// A running node. Its tasks end with the runtime.
pub(crate) struct Node {
    pub(super) store: Store,
    pub(crate) lifecycle: Arc<Lifecycle>,
    committer: Rc<Committer>,
    stop: StopSender,
    tasks: JoinHandle<()>,
}

impl Node {
    /// Starts a node in the order of `node.rs` and `shard.rs`. `nonce` distinguishes its starts.
    pub(crate) async fn start(data: &mut Data, nonce: u64) -> Self {
        let disk: Rc<dyn Disk> = Rc::new(data.disk.clone());
        let mut state = next_state(&disk, &data.path()).await;
        let secrets = SecretBox::open(&data.secrets_key()).unwrap();
        let registry = open_registry(data);
        let session = SessionContext {
            node: NODE,
            logs: 1,
            start: Start {
                number: state.starts,
                nonce,
            },
            synced_epoch: state.synced_epoch,
            registry: Arc::clone(&registry),
            secrets: Arc::clone(&secrets),
            login_throttle: Arc::default(),
            data: data.path(),
            is_without_logs: data.is_without_logs,
        };
        let cluster = data.member.connect(session, data.is_embedded);
        let number = cluster.wait_until_admitted(0).await.unwrap().number;
        state = state.raised(number.max(state.starts)).unwrap();
        state.save(&disk, &data.path()).await.unwrap();
        let (sender, requests) = mpsc::unbounded();
        let shared = Shared {
            starts: Arc::new(StartNumbers::new(data.path(), state.clone())),
            state,
            chance: None,
            data: data.path(),
            rows: Arc::new(data.rows.clone()),
            pins: AllPins::new(1),
            events: Arc::default(),
            uploads: UploadLocks::default(),
            committers: vec![sender],
            shards: 1,
            low_water_bytes: 0,
            remote: Arc::default(),
            damaged: Arc::default(),
            early_checksums: Arc::default(),
            crowded_logs: Arc::default(),
            returnable: Arc::default(),
        };
        let mut first_sequence = 0;
        if std::mem::take(&mut data.is_without_logs) {
            first_sequence = continue_lost_logs(&cluster, shared.rows.as_ref(), 1)
                .await
                .unwrap()[0];
            include_unsearched(&data.path(), shared.rows.as_ref()).unwrap();
        }
        let (lifecycle, run) = prepare_jobs(&shared, &cluster, registry, secrets);
        let backups = Backups::new(&lifecycle, shared.state.starts);
        let store = Store::new(shared.clone(), 0, Rc::clone(&disk));
        let committer = open_log(&shared, disk, first_sequence).await;
        store.add_committer(0, Rc::clone(&committer));
        let (stop, signal) = StopSignal::channel();
        let tasks = tokio::task::spawn_local(async move {
            tokio::join!(run(signal.clone()), backups.run(signal));
        });

        let shipper = LogShipper::new(
            Rc::clone(&committer),
            0,
            store.clone(),
            Arc::clone(&cluster),
            None,
        );
        prepare_log(&committer, &cluster, &lifecycle.context.registrar.current())
            .await
            .unwrap();
        shipper.spawn();
        committer.ensure_root(ASSOCIATION).await.unwrap();
        store
            .clone()
            .serve(Rc::clone(&committer), requests, &(Rc::new(uring::spawn) as Spawn));
        Self {
            store,
            lifecycle,
            committer,
            stop,
            tasks,
        }
    }

    /// Lets the jobs store their state.
    pub(super) async fn stop(self) {
        self.stop.stop();
        self.tasks.await.unwrap();
    }

    /// Returns false if a part of the node has ended by itself.
    pub(super) fn is_running(&self) -> bool {
        !self.tasks.is_finished() && !self.committer.is_fenced()
    }

    pub(super) fn registry(&self) -> Arc<Registry> {
        self.lifecycle.context.registrar.current()
    }

    /// Commits a command of a user, and purges the directories that it has removed for good.
    pub(crate) async fn change(&self, command: Command, bin: BinPolicy) -> Result<(), StoreError> {
        self.commit(Protocol::Api, command, bin, Vec::new()).await?;
        while self.committer.purge().await.unwrap() {}
        Ok(())
    }

    pub(crate) async fn upload(&self, path: &str, bytes: &Bytes, mtime: Option<i64>, bin: BinPolicy) {
        self.publish(Protocol::Api, path, bytes, mtime, bin).await;
    }

    /// Uploads a file as the gate does for a protocol.
    pub(super) async fn upload_by(&self, protocol: Protocol, path: &str, bytes: &Bytes, bin: BinPolicy) {
        let senders = &self.lifecycle.context.senders;
        let _hold =
            (protocol != Protocol::Api).then(|| senders.hold(ASSOCIATION, &TreePath::from_walk(path)));
        self.publish(protocol, path, bytes, None, bin).await;
    }

    async fn publish(
        &self,
        protocol: Protocol,
        path: &str,
        bytes: &Bytes,
        mtime: Option<i64>,
        bin: BinPolicy,
    ) {
        let (content, blob) = self.store.hashed_content(bytes.clone()).await.unwrap();
        let file = NewFile {
            path: TreePath::from_walk(path),
            content,
            base: Precondition::Any,
            mtime,
        };
        let publish = Command::Publish {
            files: vec![file],
            make_parents: true,
        };
        self.commit(protocol, publish, bin, blob.into_iter().collect())
            .await
            .unwrap();
    }

    async fn commit(
        &self,
        protocol: Protocol,
        command: Command,
        bin: BinPolicy,
        blobs: Vec<InlineBlob>,
    ) -> Result<(), StoreError> {
        let source = ChangeSource {
            bin,
            ..protocol.into()
        };
        let committed = self.store.commit(ASSOCIATION, source, command, blobs, Vec::new());
        committed.await.map(drop)
    }

    /// Reads a whole file as all protocols do.
    pub(super) async fn download(&self, path: &str) -> Result<Bytes, StoreError> {
        Self::read(&self.store.open(ASSOCIATION, &TreePath::from_walk(path))?).await
    }

    pub(super) async fn read(file: &OpenFile) -> Result<Bytes, StoreError> {
        let mut bytes = Vec::new();
        while let Some(chunk) = file.content.read_chunk(bytes.len() as u64, 1 << 20).await? {
            let FileChunk::Bytes(chunk) = chunk else {
                panic!("a file has a large blob")
            };
            bytes.extend_from_slice(&chunk);
        }
        Ok(bytes.into())
    }
}

/// Creates the directories of the log, and returns the state of this start.
async fn next_state(disk: &Rc<dyn Disk>, data: &Path) -> NodeState {
    let create = async |directory: &Path| {
        disk.create_dir(directory).await.unwrap();
        disk.sync_dir(directory.parent().unwrap()).await.unwrap();
    };
    let ancestors: Vec<_> = data.ancestors().collect();
    for directory in ancestors.into_iter().rev().skip(1) {
        create(directory).await;
    }
    // `filegrid restore` has written it to the real disk.
    if let Ok(text) = std::fs::read_to_string(data.join("state")) {
        let state: NodeState = serde_json::from_str(text.lines().next().unwrap()).unwrap();
        state.save(disk, data).await.unwrap();
        std::fs::remove_file(data.join("state")).unwrap();
    }
    let state = NodeState::next(disk, data, 1, Some(NODE)).await.unwrap();
    create(&log_directory(data, 0)).await;
    create(&log_directory(data, 0).join("blobs")).await;
    state
}

/// Opens the stored registry, copies that of the cluster, or creates the first one.
fn open_registry(data: &Data) -> Arc<RegistryCache> {
    let first = || {
        let mut registry = (*data.member.0.registry()).clone();
        if registry.is_taken_over(NODE) {
            return Ok(registry);
        }
        let association = RegistryCommand::CreateAssociation {
            key: ASSOCIATION,
            name: "first".to_owned(),
            node: None,
            created_at: None,
            created_by: None,
        };
        let user = NewUser {
            guards: None,
            access_key: USER.to_owned(),
            secret_hash: "$argon2id".to_owned(),
            scopes: Scopes::all(),
            root: "/".to_owned(),
            description: String::new(),
            expires_at: None,
            created_at: None,
            created_by: None,
        };
        registry.apply(&association).unwrap();
        let user = RegistryCommand::CreateUser {
            association: ASSOCIATION,
            user,
        };
        registry.apply(&user).unwrap();
        Ok(registry)
    };
    let registry = RegistryCache::open(&data.path(), first).unwrap();
    registry.set_node(NODE, None);
    registry
}

pub(super) fn open_targets(
    registry: &Arc<RegistryCache>,
    secrets: &Arc<SecretBox>,
    is_read_only: bool,
) -> Arc<Targets> {
    let options = TargetOptions {
        registry: Arc::clone(registry),
        secrets: Arc::clone(secrets),
        networks: AllowedNetworks::all(),
        proxy: None,
        ca: None,
        directories: Vec::new(),
        is_read_only,
    };
    Targets::new(options).unwrap()
}

fn prepare_jobs(
    shared: &Shared,
    cluster: &Arc<MetadataClient>,
    registry: Arc<RegistryCache>,
    secrets: Arc<SecretBox>,
) -> (Arc<Lifecycle>, RunJobs) {
    let registrar = RegistryWriter::start(
        Arc::clone(&registry),
        Arc::clone(cluster) as _,
        Arc::clone(&secrets),
    );
    let steps = StepRunner::new(StepOptions {
        registry: Arc::clone(&registry),
        secrets: Arc::clone(&secrets),
        directory: std::env::temp_dir(),
        low_water_bytes: 0,
        make_room: Box::new(|_, _| ()),
        allowed: AllowedNetworks::all(),
        proxy: None,
        ca: None,
        scanner: None,
        scanner_max_bytes: 0,
    });
    let targets = open_targets(&registry, &secrets, false);
    targets.set_runtime(Handle::current());
    let health = Health::new("commit".to_owned(), "simulated", Arc::default());
    health.note_space((1 << 40, 1 << 40), 0, None);
    Lifecycle::new(
        shared,
        &registrar.unwrap(),
        &targets,
        &steps.unwrap(),
        cluster,
        &health,
    )
}

async fn open_log(shared: &Shared, disk: Rc<dyn Disk>, first_sequence: u64) -> Rc<Committer> {
    let options = CommitterOptions {
        number: 0,
        logs: 1,
        node: NODE,
        starts: shared.state.starts,
        ids: shared.ids(0),
        directory: log_directory(&shared.data, 0),
        options: LOG_OPTIONS,
        closed: None,
        first_sequence,
        disk,
        rows: Arc::clone(&shared.rows),
        pins: shared.pins.of(0),
        all_pins: shared.pins.clone(),
        events: Arc::clone(&shared.events),
    };
    let committer = Rc::new(Committer::open(options).await.unwrap());
    committer.start(&(Rc::new(uring::spawn) as Spawn));
    committer
}
