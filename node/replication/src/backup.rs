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
use filegrid_store::kv::KvStore as _;
use filegrid_tree::View;
use futures::executor::block_on;
use tokio::io::{AsyncWriteExt as _, BufReader, BufWriter};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc};

use crate::catch_up::Pace;
use crate::frame::{FileOp, Frame, Request, check_path, invalid, read_rows};
use crate::hand_over::{self, SealSlot};
use crate::limits::UNAPPLIED_MAX_BYTES;
use crate::position::{NewerAlarm, read_position};
use crate::room::Room;
use crate::staging::{self, Distrusted, Staging};
use crate::system;
use crate::system::fs::{self, Tree};
use crate::system::{blocking, spawn_blocking, spawn_worker};
use crate::{file_ops, scrub};

/// Connection of a node that claims to be primary.
pub(crate) struct Greeting {
    /// ID in its certificate.
    pub node: u64,
    pub epoch: u64,
    /// Checksums of its settings that all nodes must share.
    pub settings: BTreeMap<String, u32>,
    pub wants_position: bool,
    pub reader: BufReader<Reader>,
    pub writer: BufWriter<Writer>,
}

/// State of a connection, shared by the threads on its disk. The directory is in use while it exists.
pub(crate) struct Session {
    pub root: PathBuf,
    room: Room,
    pub staging: Staging,
    seal: SealSlot,
    newer: NewerAlarm,
    /// Tree of the current state, which belongs to the [`TreeWorker`].
    tree: OnceLock<Weak<Tree>>,
    /// Reports that `tree` is set.
    switched: Notify,
}

/// Executes the requests for the tree in order. The tree closes before the session ends.
struct TreeWorker {
    tree: Option<Arc<Tree>>,
    session: Arc<Session>,
    results: Results,
    has_failed: bool,
}

/// Result of a request, with its buffer: a thread keeps the memory of the buffers that it drops.
struct Done {
    number: u64,
    reply: io::Result<Vec<u8>>,
    _buffer: Option<AlignedBuf>,
}

type Results = mpsc::UnboundedSender<Done>;

/// Request for the thread of the tree, with its share of [`UNAPPLIED_MAX_BYTES`].
type TreeWork = (Frame, OwnedSemaphorePermit);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The replica keeps its state.
    Unchanged,
    CatchingUp,
    Current,
    /// The epoch is over.
    Sealed,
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
        room: Room,
        distrusted: Distrusted,
        (seal, newer): (SealSlot, NewerAlarm),
    ) -> Arc<Self> {
        Arc::new(Self {
            root: root.to_owned(),
            room,
            staging: Staging::new(root, distrusted),
            seal,
            newer,
            tree: OnceLock::new(),
            switched: Notify::new(),
        })
    }

    /// Lets the search for damage begin, with the tree of the current state.
    fn set_tree(&self, tree: Tree) -> Arc<Tree> {
        let tree = Arc::new(tree);
        let _ = self.tree.set(Arc::downgrade(&tree));
        self.switched.notify_one();
        tree
    }

    /// Returns the tree of a replica that has caught up, while the connection lasts.
    pub(crate) fn tree(&self) -> Option<Arc<Tree>> {
        self.tree.get()?.upgrade()
    }

    /// Replies to a greeting with the ID of the replica, and executes requests. Sets `heard` at each one.
    pub(crate) async fn serve(
        self: Arc<Self>,
        mut greeting: Greeting,
        replica: u64,
        heard: &Cell<Instant>,
        (scrub_pace, scrub_pause): (Option<&Pace>, Duration),
    ) -> Ended {
        let (results, mut done) = mpsc::unbounded_channel();
        let mut greeted = replica.to_le_bytes().to_vec();
        if greeting.wants_position {
            let session = Arc::clone(&self);
            let position = blocking(move || Ok(serde_json::to_vec(&read_position(&session.root)?)?));
            greeted.extend(position.await.unwrap_or_default());
        }
        send(&results, 1, Ok(greeted), None);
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
            match scrub_pace {
                Some(pace) => scrub::check_blobs(&self, pace, scrub_pause).await,
                None => pending().await,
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
        let (tree, work) = mpsc::unbounded_channel::<TreeWork>();
        let mut worker = TreeWorker {
            tree: None,
            session: Arc::clone(self),
            results: results.clone(),
            has_failed: false,
        };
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
                (Some(Request::Begin), Stage::Unchanged) => {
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
                (Some(Request::Rows), Stage::CatchingUp | Stage::Current)
                | (Some(Request::CheckRows | Request::Persist), _) => {}
                _ => {
                    let (session, results) = (Arc::clone(self), results.clone());
                    spawn_blocking(move || {
                        let reply = session.execute(&mut frame, stage);
                        send(&results, frame.number, reply, Some(frame.payload));
                    });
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
            (Some(Request::Exists(path)), _) => return Ok(vec![fs::exists(path).unwrap_or(false).into()]),
            (Some(Request::Read { path, offset, length }), Stage::Current) => {
                return Ok(file_ops::read(
                    &self.root.join(check_path(path)?),
                    *offset,
                    *length,
                ));
            }
            (Some(Request::Compare(directory)), Stage::CatchingUp) if directory != Path::new("") => {
                let files: Vec<_> = serde_json::from_slice(&frame.payload)?;
                return Ok(serde_json::to_vec(
                    &staging.compare(check_path(directory)?, &files)?,
                )?);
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
            (Some(Request::Rescue), Stage::CatchingUp) => staging.rescue()?,
            (Some(Request::Settle(path)), Stage::CatchingUp) => staging.settle(check_path(path)?)?,
            (Some(Request::Discard(path)), Stage::CatchingUp) => staging.discard(check_path(path)?)?,
            (other, _) => return Err(invalid(&format!("unexpected request {other:?}"))),
        }
        Ok(Vec::new())
    }
}

impl TreeWorker {
    /// Executes a request, unless an earlier one has failed. Blocks.
    fn execute(&mut self, frame: &Frame) {
        if self.has_failed {
            return;
        }
        let done = self.change_tree(frame);
        self.has_failed = done.is_err();
        let has_replied = matches!(frame.request, Some(Request::Switch | Request::Persist));
        if self.has_failed || (frame.number > 0 && !has_replied) {
            send(&self.results, frame.number, done.map(|()| Vec::new()), None);
        }
    }

    fn change_tree(&mut self, frame: &Frame) -> io::Result<()> {
        let Self {
            tree,
            session,
            results,
            ..
        } = self;
        match (&frame.request, &tree) {
            (Some(Request::Begin), None) => {
                let check =
                    |old: Option<&dyn View>| session.newer.check_catch_up(&session.root, old, &frame.payload);
                *tree = Some(session.staging.begin(check)?);
            }
            (Some(Request::CheckRows), Some(tree)) => {
                scrub::compare_rows(tree.snapshot().as_ref(), &frame.payload)?
            }
            (Some(Request::Rows), Some(tree)) => {
                let rows = read_rows(&frame.payload).ok_or_else(|| invalid("rows are malformed"))?;
                tree.write(rows).map_err(io::Error::other)?;
            }
            (Some(Request::Persist), Some(tree)) => {
                let (persisted, number, results) = (tree.persist(), frame.number, results.clone());
                // Further rows must not wait, or the reader would stop.
                tokio::spawn(async move {
                    let reply = persisted.await.map(|()| Vec::new()).map_err(io::Error::other);
                    send(&results, number, reply, None);
                });
            }
            (Some(Request::Switch), Some(new)) => {
                block_on(new.persist()).map_err(io::Error::other)?;
                *tree = None;
                session.staging.switch()?;
                // Clients wait for this reply. Rows can wait for the tree, since the log has their changes.
                send(results, frame.number, Ok(Vec::new()), None);
                let current = tree.insert(session.set_tree(fs::open_tree(&session.root.join("tree"))?));
                session.staging.keep_published(current.snapshot().as_ref());
                // The next catch-up, or the start as primary, finds those that remain.
                let lasting = Arc::downgrade(session);
                let remove_next = move || {
                    lasting
                        .upgrade()
                        .is_some_and(|session| session.staging.remove_orphan())
                };
                spawn_blocking(move || while remove_next() {});
                staging::recover(&session.root)?;
            }
            (Some(Request::Resume { .. }), None) => {
                *tree = Some(session.set_tree(hand_over::reopen(&session.root, &frame.payload)?));
            }
            (Some(Request::Seal(seal)), Some(tree)) => {
                block_on(tree.persist()).map_err(io::Error::other)?;
                *session.seal.lock() = Some(seal.clone());
            }
            (other, _) => return Err(invalid(&format!("unexpected request {other:?}"))),
        }
        Ok(())
    }
}

fn send(results: &Results, number: u64, reply: io::Result<Vec<u8>>, buffer: Option<AlignedBuf>) {
    // Without a receiver the connection has ended.
    let _ = results.send(Done {
        number,
        reply,
        _buffer: buffer,
    });
}
