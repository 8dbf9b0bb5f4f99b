//! Simulated node of a primary: one log with its shipper and its jobs, started as `node.rs` does.

use std::error::Error;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use filegrid_auth::{RegistryCache, SecretBox};
use filegrid_base::primary::Primary;
use filegrid_base::trusted_clock;
use filegrid_base::uring;
use filegrid_cluster::metadata::{MetadataClient, SessionContext};
use filegrid_cluster::shipping::LogShipper;
use filegrid_meta::cluster_state::Start;
use filegrid_store::log::{Durability, LogOptions};
use filegrid_store::scrub::{Scrub, ScrubStep};
use filegrid_store::{
    AllPins, Committer, CommitterOptions, NodeState, Shared, Spawn, StartNumbers, Store, UploadLocks,
    collect_garbage, log_directory, sweep,
};
use futures::channel::{mpsc as requests, oneshot};
use futures::future::LocalBoxFuture;
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, JoinSet, LocalSet, spawn_local};
use tokio::time::{sleep, timeout};

use super::process::LOW_WATER_BYTES;
use super::world::{Mistake, below, makes, world};
use crate::Term;
use crate::file_ops::create_directories;
use crate::system::{fs, local_disk};

const LOG_OPTIONS: LogOptions = LogOptions {
    segment_bytes: 64 << 10,
    first_segment_bytes: 64 << 10,
    batch_bytes: 16 << 10,
    reserve_segments: 2,
    ready_segments: 4,
    in_flight: 2,
    durability: Durability::Commit,
};
/// A picture fits into a segment, and a few waiting uploads begin a long batch.
const PICTURE_LOG_OPTIONS: LogOptions = LogOptions {
    segment_bytes: 512 << 10,
    first_segment_bytes: 512 << 10,
    batch_bytes: 4 << 10,
    in_flight: 1,
    ..LOG_OPTIONS
};
/// Time for the admission of a new primary.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(10);

/// Everything that a request uses.
#[derive(Clone)]
pub(super) struct Service {
    pub store: Store,
    pub primary: Arc<dyn Primary>,
}

/// Request of a client.
pub(super) type Job = Box<dyn FnOnce(Service) -> LocalBoxFuture<'static, ()>>;

/// A node that serves clients.
pub(crate) struct Node {
    pub(super) jobs: mpsc::UnboundedSender<Job>,
    stop: oneshot::Sender<Duration>,
    /// Returns true if the log was closed.
    task: JoinHandle<bool>,
}

impl Node {
    pub(super) async fn start(host: u64, term: Term) -> Result<Self, String> {
        let ((jobs, mut received), (stop, mut stopped)) =
            (mpsc::unbounded_channel::<Job>(), oneshot::channel());
        let (report, started) = oneshot::channel();
        let main = async move {
            let (service, committer, shared) = match open(host, &term).await {
                Ok(opened) => opened,
                Err(error) => {
                    report.send(Err(error.to_string())).unwrap();
                    return false;
                }
            };
            report.send(Ok(())).unwrap();
            let mut running = JoinSet::new();
            let mut maintenance = std::pin::pin!(maintain(&service.store, &committer, &shared, &term));
            let saving = tokio::sync::Mutex::new(());
            let mut saves = Box::pin(async {
                loop {
                    sleep(Duration::from_millis(250)).await;
                    let _saving = saving.lock().await;
                    let _ = service.store.save_synced_epoch().await;
                }
            });
            let drain = loop {
                tokio::select! {
                    biased;
                    drain = &mut stopped => break drain.unwrap_or_default(),
                    () = &mut maintenance => return false,
                    () = &mut saves => {}
                    Some(_) = running.join_next() => {}
                    Some(job) = received.recv() => drop(running.spawn_local(job(service.clone()))),
                }
            };
            drop(received);
            // A real node completes a save that has begun, too.
            tokio::select! {
                biased;
                _ = saving.lock() => {}
                () = &mut saves => {}
            }
            drop(saves);
            let _ = timeout(drain, running.join_all()).await;
            match committer.close().await {
                Ok(end) => shared.starts.close(&local_disk(), vec![end]).await.is_ok(),
                Err(_) => false,
            }
        };
        // Its tasks end with the node.
        let task = spawn_local(async { LocalSet::new().run_until(main).await });
        started.await.unwrap().map(|()| Self { jobs, stop, task })
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.task.is_finished()
    }

    pub(super) async fn stop(self, drain: Duration) -> bool {
        let _ = self.stop.send(drain);
        self.task.await.unwrap()
    }
}

async fn open(host: u64, term: &Term) -> Result<(Service, Rc<Committer>, Shared), Box<dyn Error>> {
    let (local, data) = (local_disk(), &term.directory);
    let mut state = NodeState::next(&local, data, 1, Some(term.group)).await?;
    create_directories(&log_directory(data, 0).join("blobs"))?;
    let note_loss = |sequences| {
        if makes(Mistake::IgnoreLoss) || makes(Mistake::KeepReplicaId) {
            Ok(())
        } else {
            term.note_loss(sequences)
        }
    };
    let has_log = fs::list(&log_directory(data, 0).join("log")).is_ok_and(|segments| !segments.is_empty());
    if !has_log {
        note_loss(Vec::new())?;
    }
    let cluster = connect(host, term, &state)?;
    let granted = timeout(ADMISSION_TIMEOUT, cluster.wait_until_admitted(0)).await?;
    let granted = granted.ok_or("the session has ended")?;
    state = state.raised(granted.number.max(state.starts))?;
    state.save(&local, data).await?;
    let (closed, (sender, requests)) = (state.closed.take(), requests::unbounded());
    let shared = Shared {
        starts: Arc::new(StartNumbers::new(data.clone(), state.clone())),
        state,
        chance: None,
        data: data.clone(),
        rows: term.rows(Arc::new(fs::open_tree(&data.join("tree"))?))?,
        pins: AllPins::new(1),
        events: Arc::default(),
        uploads: UploadLocks::default(),
        committers: vec![sender],
        shards: 1,
        low_water_bytes: LOW_WATER_BYTES,
        remote: Arc::default(),
        damaged: Arc::default(),
        early_checksums: Arc::default(),
        crowded_logs: Arc::default(),
        returnable: Arc::default(),
    };
    let (disk, spawn) = (term.shard_disk(Rc::clone(&local)), Rc::new(uring::spawn) as Spawn);
    let store = Store::new(shared.clone(), 0, Rc::clone(&disk));
    let options = CommitterOptions {
        number: 0,
        logs: 1,
        node: term.group,
        starts: shared.state.starts,
        ids: shared.ids(0),
        directory: log_directory(data, 0),
        options: if world().has_pictures {
            PICTURE_LOG_OPTIONS
        } else {
            LOG_OPTIONS
        },
        closed: closed.and_then(|ends| ends.first().copied()),
        first_sequence: 0,
        disk,
        rows: Arc::clone(&shared.rows),
        pins: shared.pins.of(0),
        all_pins: shared.pins.clone(),
        events: Arc::clone(&shared.events),
    };
    let committer = Rc::new(Committer::open(options).await?);
    store.add_committer(0, Rc::clone(&committer));
    if term.is_claimed && granted.applied > committer.progress().applied() {
        note_loss(vec![committer.progress().applied()])?;
    }
    let start = if makes(Mistake::OpenAtOnce) {
        term.progress
            .is_recovered
            .store(true, std::sync::atomic::Ordering::Release);
        None
    } else {
        let start = term.open(vec![committer.progress().applied()]).await?;
        // Without a lineage no backup counts as newer.
        (!makes(Mistake::IgnoreLoss) && !makes(Mistake::ForgetPositions)).then_some(start)
    };
    shared.starts.open(&term.disk(local), start).await?;
    committer.start(&spawn);
    LogShipper::new(
        Rc::clone(&committer),
        0,
        store.clone(),
        Arc::clone(&cluster),
        None,
    )
    .spawn();
    for association in cluster.associations() {
        committer.ensure_root(association).await?;
    }
    store.clone().serve(Rc::clone(&committer), requests, &spawn);
    let primary = term.primary();
    Ok((Service { store, primary }, committer, shared))
}

/// Starts the session with the members. Its files are real ones, in a new directory.
fn connect(host: u64, term: &Term, state: &NodeState) -> Result<Arc<MetadataClient>, String> {
    let world = world();
    let data = world.directory.path().join(below(u64::MAX).to_string());
    std::fs::create_dir(&data).unwrap();
    let registry = RegistryCache::open(&data, || Ok((*world.member.0.registry()).clone()))?;
    registry.set_node(term.group, None);
    registry.set_host(host, Some(term.primary()));
    term.check_registry(&registry.current())?;
    let session = SessionContext {
        node: term.group,
        logs: 1,
        start: Start {
            number: state.starts,
            nonce: term.start,
        },
        synced_epoch: state.synced_epoch,
        registry,
        secrets: SecretBox::open(&world.directory.path().join("secrets.key"))?,
        login_throttle: Arc::default(),
        data,
        is_without_logs: false,
    };
    Ok(world.member.connect(session, false))
}

/// Runs the background jobs until the log is fenced.
async fn maintain(store: &Store, committer: &Rc<Committer>, shared: &Shared, term: &Term) {
    // These jobs fail as the disk does, and the next run repeats them.
    let _ = sweep(shared, &term.disk(local_disk()), 0, trusted_clock::now()).await;
    let watch = async {
        while !committer.is_fenced() {
            let space = store.disk_space().await;
            committer.set_low_on_space(space.is_some_and(|space| space.free_bytes < LOW_WATER_BYTES));
            sleep(Duration::from_millis(250)).await;
        }
    };
    let collect = async {
        for run in 1..u64::MAX {
            sleep(Duration::from_secs(1)).await;
            let _ = collect_garbage(committer, run).await;
        }
    };
    let scrub = async {
        let mut scrub = Scrub::default();
        loop {
            let step = store.scrub_step(&mut scrub).await;
            sleep(Duration::from_millis(
                if matches!(step, Ok(ScrubStep::Bytes(_))) {
                    5
                } else {
                    15_000
                },
            ))
            .await;
        }
    };
    tokio::select! {
        biased;
        () = watch => {}
        () = scrub => {}
        () = collect => {}
    }
}
