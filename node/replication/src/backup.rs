//! Serves the connection of a primary, as learner and then as backup.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use filegrid_base::trusted_clock::{self, ClockDoubt};
use filegrid_base::uring::AlignedBuf;
use filegrid_common::rpc::{Reader, Writer};
use filegrid_store::StoredFiles as _;
use tokio::io::{AsyncWriteExt as _, BufReader, BufWriter};
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio::time::sleep;

use crate::catch_up::Pace;
use crate::condition::Condition;
use crate::end_signal::{EndSignal, end_signal};
use crate::frame::{FEATURES, Feature, FileOp, Frame, Greeted, POSITION, Request, check_path, invalid};
use crate::hand_over::SealSlot;
use crate::limits::{TICK, UNAPPLIED_MAX_BYTES};
use crate::position::{NewerAlarm, read_position};
use crate::replica_tree::ReplicaTree;
use crate::room::Room;
use crate::staging::{Distrusted, Staging};
use crate::system::{self, blocking, fs, spawn_blocking, spawn_inquiry, spawn_worker};
use crate::tree_worker::TreeWorker;
use crate::{Runner, chunk_sums, file_ops, inventory, placement, scrub, switch};

/// Connection of a node that claims to be primary.
pub(crate) struct Greeting {
    /// ID in its certificate.
    pub node: u64,
    pub epoch: u64,
    /// Checksums of its settings that all nodes must share.
    pub settings: BTreeMap<String, u32>,
    pub features: Vec<String>,
    pub reader: BufReader<Reader>,
    pub writer: BufWriter<Writer>,
}

/// State of a connection, shared by the threads on its disk. The directory is in use while it exists.
pub(crate) struct Session {
    pub root: PathBuf,
    room: Room,
    pub staging: Staging,
    pub seal: SealSlot,
    pub newer: NewerAlarm,
    pub condition: Condition,
    runner: Arc<dyn Runner>,
    /// True if the replica may catch up from its journal.
    pub may_update: bool,
    /// True if the primary sends marks.
    pub gets_marks: bool,
    /// Tree of the current state, which belongs to the [`TreeWorker`].
    tree: OnceLock<Weak<ReplicaTree>>,
    /// Reports that `tree` is set.
    switched: Notify,
    /// Set once the connection is served.
    entry: OnceLock<LaneEntry>,
}

/// What a lane needs of its session.
struct LaneEntry {
    /// ID of the session, and node of its primary.
    key: (u64, u64),
    ended: EndSignal,
    results: Results,
}

/// Result of a request, with its buffer: a thread keeps the memory of the buffers that it drops.
pub(crate) struct Done {
    number: u64,
    reply: io::Result<Vec<u8>>,
    _buffer: Option<AlignedBuf>,
}

pub(crate) type Results = mpsc::UnboundedSender<Done>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The replica keeps its state.
    Unchanged,
    CatchingUp,
    Current,
    /// The epoch is over.
    Sealed,
}

/// Marks a replica as current until it is dropped.
struct Current<'a>(&'a Condition);

impl<'a> Current<'a> {
    fn new(condition: &'a Condition) -> Self {
        condition.set_current(true);
        Self(condition)
    }
}

impl Drop for Current<'_> {
    fn drop(&mut self) {
        self.0.set_current(false);
    }
}

/// Reason why a connection has ended.
pub(crate) enum Ended {
    Connection,
    /// This replica cannot execute a request.
    Failure(io::Error),
}

impl Session {
    pub(crate) fn new(
        root: &Path,
        runner: Arc<dyn Runner>,
        room: Room,
        distrusted: Distrusted,
        (seal, newer, condition): (SealSlot, NewerAlarm, Condition),
        (may_update, gets_marks): (bool, bool),
    ) -> Arc<Self> {
        Arc::new(Self {
            root: root.to_owned(),
            room,
            staging: Staging::new(root, distrusted),
            seal,
            newer,
            condition,
            runner,
            may_update,
            gets_marks,
            tree: OnceLock::new(),
            entry: OnceLock::new(),
            switched: Notify::new(),
        })
    }

    /// Sets the tree of the current state. Its merge begins, and then the search for damage.
    pub(crate) fn set_tree(&self, tree: &Arc<ReplicaTree>) {
        let _ = self.tree.set(Arc::downgrade(tree));
        self.switched.notify_one();
    }

    /// Runs work that blocks on the tree of a replica that has caught up.
    pub(crate) async fn with_tree<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self, &ReplicaTree) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let session = Arc::clone(self);
        blocking(move || {
            let tree = session.tree.get().and_then(Weak::upgrade);
            work(
                &session,
                tree.ok_or_else(|| io::Error::other("the tree is closed"))?
                    .as_ref(),
            )
        })
        .await
    }

    /// Returns the ID of the session and the node of its primary, which a lane must show.
    pub(crate) fn key(&self) -> Option<(u64, u64)> {
        self.entry.get().map(|entry| entry.key)
    }

    /// Returns the signal at which its lanes must end.
    pub(crate) fn end_signal(&self) -> Option<EndSignal> {
        self.entry.get().map(|entry| entry.ended.clone())
    }

    /// Ends the connection after a failure on a lane.
    pub(crate) fn fail(&self, error: io::Error) {
        if let Some(entry) = self.entry.get() {
            send(&entry.results, 0, Err(error), None);
        }
    }

    /// Returns the reply to a greeting that asks for some features.
    async fn greet(self: &Arc<Self>, replica: u64, wanted: &[String]) -> io::Result<Vec<u8>> {
        let (wants, session) = (
            |feature| wanted.iter().any(|name| name == feature),
            Arc::clone(self),
        );
        let mut position = None;
        if wants(POSITION) {
            position = blocking(move || read_position(&session.root))
                .await
                .unwrap_or_default();
        }
        let mut reply = replica.to_le_bytes().to_vec();
        if wants(FEATURES) {
            let features = vec![Feature::Journal, Feature::Lanes, Feature::Reports];
            let session = self.key().unwrap_or_default().0;
            serde_json::to_writer(
                &mut reply,
                &Greeted {
                    features,
                    session,
                    position,
                },
            )?;
        } else if wants(POSITION) {
            serde_json::to_writer(&mut reply, &position)?;
        }
        Ok(reply)
    }

    /// Replies to a greeting with the ID of the replica, and executes requests. Sets `heard` at each one.
    ///
    /// Calls `on_inventory` when it knows which blobs the replica lacks.
    pub(crate) async fn serve(
        self: Arc<Self>,
        mut greeting: Greeting,
        replica: u64,
        heard: &Cell<Instant>,
        (scrub_pace, scrub_pause): (Option<&Pace>, Duration),
        on_inventory: impl AsyncFn(),
    ) -> Ended {
        let (results, mut done) = mpsc::unbounded_channel();
        let (_stop_lanes, ended) = end_signal();
        let key = match system::random_id() {
            Ok(id) => (id, greeting.node),
            Err(error) => return Ended::Failure(error),
        };
        let _ = self.entry.set(LaneEntry {
            key,
            ended,
            results: results.clone(),
        });
        send(&results, 1, self.greet(replica, &greeting.features).await, None);
        let writer = &mut greeting.writer;
        let reply = async {
            while let Some(Done { number, reply, .. }) = done.recv().await {
                match reply {
                    Ok(_) if number == 0 => {}
                    Ok(reply) => Frame::write(writer, number, &[], &reply).await?,
                    Err(error) => return Ok(Ended::Failure(error)),
                }
                if done.is_empty() {
                    writer.flush().await?;
                }
            }
            Ok::<_, io::Error>(Ended::Connection)
        };
        let scrub = async {
            self.switched.notified().await;
            let _current = Current::new(&self.condition);
            while self
                .with_tree(|session, tree| switch::merge_some(&session.root, tree))
                .await?
            {}
            let check_blobs = async {
                let Some(pace) = scrub_pace else {
                    return pending().await;
                };
                // The scrub would end the connection for each missing blob.
                while !self.condition.report().is_whole {
                    sleep(TICK).await;
                }
                scrub::check_blobs(&self, pace, scrub_pause).await
            };
            tokio::select! {
                biased;
                failed = inventory::check_backup(&self, on_inventory) => failed,
                failed = check_blobs => failed,
            }
        };
        tokio::select! {
            biased;
            ended = reply => ended.unwrap_or(Ended::Connection),
            Err(error) = scrub => Ended::Failure(error),
            _ = self.receive(&mut greeting.reader, &results, heard) => Ended::Connection,
        }
    }

    async fn receive(
        self: &Arc<Self>,
        reader: &mut BufReader<Reader>,
        results: &Results,
        heard: &Cell<Instant>,
    ) -> io::Result<Infallible> {
        // Each request has its share of `UNAPPLIED_MAX_BYTES`.
        let (tree, work) = mpsc::unbounded_channel::<(Frame, _)>();
        let mut worker = TreeWorker::new(Arc::clone(self), results.clone());
        spawn_worker(work, move |(frame, _permit)| worker.execute(&frame));
        let (room, mut stage) = (Arc::new(Semaphore::new(UNAPPLIED_MAX_BYTES)), Stage::Unchanged);
        loop {
            let mut frame = Frame::read(reader).await?;
            heard.set(system::now());
            match (&frame.request, stage) {
                (Some(Request::Confirm), _) => {
                    send(results, frame.number, Ok(Vec::new()), None);
                    continue;
                }
                (Some(Request::Report { restored_count }), _) => {
                    self.condition.set_restored_count(*restored_count);
                    let report = serde_json::to_vec(&self.condition.report()).map_err(io::Error::from);
                    send(results, frame.number, report, None);
                    continue;
                }
                (Some(Request::Mark { .. }), Stage::Sealed) => continue,
                (
                    Some(Request::Begin | Request::Continue { .. } | Request::Update { .. }),
                    Stage::Unchanged,
                ) => {
                    self.seal.lock().take();
                    stage = Stage::CatchingUp;
                }
                (Some(Request::Resume { epoch }), Stage::Unchanged) => {
                    if self.seal.lock().take().is_none_or(|seal| seal.epoch != *epoch) {
                        send(results, frame.number, Ok(vec![0]), None);
                        continue;
                    }
                    stage = Stage::Current;
                }
                (Some(Request::Seal(_)), Stage::Current) => stage = Stage::Sealed,
                (Some(Request::Switch), Stage::CatchingUp) => stage = Stage::Current,
                (Some(Request::Survey), Stage::Unchanged)
                | (Some(Request::Scanned | Request::Copied(_)), Stage::CatchingUp)
                | (Some(Request::Rows | Request::Mark { .. }), Stage::CatchingUp | Stage::Current)
                | (Some(Request::CheckRows | Request::Persist), _) => {}
                _ => {
                    let (session, results) = (Arc::clone(self), results.clone());
                    let is_heartbeat = frame.request == Some(Request::Heartbeat);
                    let work = move || {
                        let reply = session.execute(&mut frame, stage);
                        send(&results, frame.number, reply, Some(frame.payload));
                    };
                    if is_heartbeat {
                        spawn_inquiry(work);
                    } else {
                        spawn_blocking(work);
                    }
                    continue;
                }
            }
            let bytes = u32::try_from(frame.payload.capacity().min(UNAPPLIED_MAX_BYTES)).unwrap_or(u32::MAX);
            let permit = Arc::clone(&room)
                .acquire_many_owned(bytes)
                .await
                .map_err(io::Error::other)?;
            // The thread ends early only with the process.
            let _ = tree.send((frame, permit));
        }
    }

    /// Executes a request that needs no order, and returns the payload of its reply. Blocks.
    fn execute(&self, frame: &mut Frame, stage: Stage) -> io::Result<Vec<u8>> {
        let staging = &self.staging;
        match (&frame.request, stage) {
            (Some(Request::Heartbeat), _) => {
                let mut reply = fs::free_bytes(&self.root)?.to_le_bytes().to_vec();
                if !frame.payload.is_empty() && trusted_clock::doubt() == Some(ClockDoubt::Members) {
                    reply.push(1);
                }
                return Ok(reply);
            }
            (Some(Request::Probe { group }), _) => {
                let has_failed = placement::check(&self.root, *group).is_err();
                return Ok(Vec::from_iter(has_failed.then_some(1)));
            }
            (Some(Request::Hold), _) => return self.runner.import_holds(&frame.payload).map(|()| Vec::new()),
            (Some(Request::Size(path)), Stage::Current | Stage::Sealed) => {
                let size = file_ops::Files.size(&self.root.join(check_path(path)?));
                return Ok(size.map(|size| size.to_le_bytes().to_vec()).unwrap_or_default());
            }
            (Some(Request::Exists(path)), _) => return Ok(vec![fs::exists(path).unwrap_or(false).into()]),
            (Some(Request::Read { path, offset, length }), Stage::Current | Stage::Sealed) => {
                return Ok(file_ops::read(
                    &self.root.join(check_path(path)?),
                    *offset,
                    *length,
                ));
            }
            (
                Some(request @ (Request::Compare(directory) | Request::CompareSome(directory))),
                Stage::CatchingUp,
            ) if directory != Path::new("") => {
                let (directory, files): (_, Vec<_>) =
                    (check_path(directory)?, serde_json::from_slice(&frame.payload)?);
                if let Request::Compare(_) = request {
                    staging.discard_others(directory, &files)?;
                }
                return Ok(serde_json::to_vec(&staging.compare(directory, &files)?)?);
            }
            (Some(Request::Sums { path, offset }), Stage::CatchingUp) => {
                return chunk_sums::reply(staging, check_path(path)?, *offset);
            }
            (Some(Request::Names { from }), Stage::CatchingUp) => {
                let (names, next) = staging.names(*from)?;
                return Ok([&next.unwrap_or(0).to_le_bytes(), names.as_slice()].concat());
            }
            (Some(Request::File(op)), Stage::CatchingUp | Stage::Current) => {
                if let (FileOp::Create(path) | FileOp::Rename(_, path), Stage::Current) = (op, stage) {
                    staging.keep(path);
                }
                let staging = (stage == Stage::CatchingUp).then_some(staging);
                let executed = file_ops::execute(&self.root, staging, op, &mut frame.payload);
                executed.map_err(|error| io::Error::new(error.kind(), format!("{op:?}: {error}")))?;
            }
            (Some(Request::Stage { path, size, is_whole }), Stage::CatchingUp) => {
                staging.stage(check_path(path)?, (*size, *is_whole), &self.room)?;
            }
            (Some(Request::Rescue), Stage::CatchingUp) => {
                return Ok(Vec::from_iter(staging.rescue()?.then_some(1)));
            }
            (Some(Request::Released), Stage::CatchingUp) => return staging.released_blobs(),
            (Some(Request::Settle(path)), Stage::CatchingUp) => staging.settle(check_path(path)?)?,
            (Some(Request::Discard(path)), Stage::CatchingUp) => staging.discard(check_path(path)?)?,
            (other, _) => return Err(invalid(&format!("unexpected request {other:?}"))),
        }
        Ok(Vec::new())
    }
}

pub(crate) fn send(results: &Results, number: u64, reply: io::Result<Vec<u8>>, buffer: Option<AlignedBuf>) {
    // Without a receiver the connection has ended.
    let _ = results.send(Done {
        number,
        reply,
        _buffer: buffer,
    });
}
