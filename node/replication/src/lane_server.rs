//! Executes the operations of one [lane](crate::lanes) on a backup, on a ring of its own.
//!
//! Operations run concurrently, unless one needs an earlier one:
//!
//! - A write follows the earlier operations on its file, except other writes. Any other operation follows them all.
//! - An operation on names follows the earlier creations of files and directories.
//!
//! The shards of the backup's node could serve lanes too, but a disk of `more_data` that hangs would then stop their
//! clients.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use filegrid_base::limits::BLOCK_BYTES;
use filegrid_base::uring::AlignedBuf;
use filegrid_store::disk::{Disk, DiskFile, OpenHow};
use futures::channel::oneshot;
use futures::stream::{self, FuturesUnordered};
use futures::{FutureExt as _, StreamExt as _};

use crate::backup::Session;
use crate::end_signal::{EndSignal, end_signal};
use crate::file_ops::{excuse_missing_blob, fill, ignore_missing};
use crate::frame::{FileOp, Frame, Request, check_path, invalid};
use crate::limits::UNAPPLIED_MAX_BYTES;
use crate::outbox::Outbox;
use crate::rules::Rule;
use crate::system::{self, LaneSocket, blocking, fs, is_broken};

/// Descriptors of an open file, by their flags `direct` and `dsync`.
type Handles = RefCell<Vec<((bool, bool), Rc<dyn DiskFile>)>>;

/// File that the shard has open.
#[derive(Default)]
struct OpenFile {
    handles: Rc<Handles>,
    /// Its last operation other than a write, and the unfinished writes since.
    barrier: Option<EndSignal>,
    writes: Vec<EndSignal>,
}

impl OpenFile {
    fn is_busy(&self) -> bool {
        self.barrier.iter().chain(&self.writes).any(is_running)
    }
}

fn is_running(operation: &EndSignal) -> bool {
    operation.clone().now_or_never().is_none()
}

/// Order of the operations that have arrived.
#[derive(Default)]
struct Order {
    files: BTreeMap<PathBuf, OpenFile>,
    last_creation: Option<EndSignal>,
}

/// Place of an operation in that order. Later ones may begin when it is dropped.
struct Turn {
    earlier: Vec<EndSignal>,
    handles: Rc<Handles>,
    _running: oneshot::Sender<()>,
}

impl Order {
    fn add(&mut self, request: &Request) -> io::Result<Turn> {
        let (running, ended) = end_signal();
        let (mut earlier, mut handles) = (Vec::new(), Rc::default());
        let op = match request {
            Request::File(op) => op,
            Request::Close(path) => {
                let file = self.files.remove(path).unwrap_or_default();
                let earlier = file.barrier.into_iter().chain(file.writes).collect();
                return Ok(Turn {
                    earlier,
                    handles,
                    _running: running,
                });
            }
            other => return Err(invalid(&format!("unexpected request {other:?}"))),
        };
        match op {
            FileOp::Create(_) | FileOp::CreateDir(_) => {
                earlier.extend(self.last_creation.replace(ended.clone()))
            }
            FileOp::SyncDir(_) | FileOp::Rename(..) => earlier.extend(self.last_creation.clone()),
            _ => {}
        }
        match op {
            FileOp::CreateDir(_) | FileOp::SyncDir(_) | FileOp::Rename(..) | FileOp::Remove(_) => {}
            FileOp::Write {
                path,
                offset,
                is_durable,
                ..
            } => {
                // A log has begun a segment. The primary keeps the full ones open, but this side need not.
                if *is_durable && *offset == 0 {
                    self.files
                        .retain(|other, file| other.parent() != path.parent() || file.is_busy());
                }
                let file = self.files.entry(path.clone()).or_default();
                earlier.extend(file.barrier.clone());
                file.writes.retain(is_running);
                file.writes.push(ended);
                handles = Rc::clone(&file.handles);
            }
            FileOp::Create(path)
            | FileOp::Sync(path)
            | FileOp::Allocate { path, .. }
            | FileOp::Truncate { path, .. } => {
                let file = self.files.entry(path.clone()).or_default();
                earlier.extend(file.barrier.replace(ended));
                earlier.extend(
                    file.writes
                        .drain(..)
                        .filter(|_| !is_broken(Rule::SyncCoversWrites)),
                );
                handles = Rc::clone(&file.handles);
            }
        }
        Ok(Turn {
            earlier,
            handles,
            _running: running,
        })
    }
}

struct Executor {
    session: Arc<Session>,
    disk: Rc<dyn Disk>,
    /// True once no further operation may begin. A sync must not follow a write that has failed.
    has_stopped: Cell<bool>,
}

/// Serves a lane until it or the session ends.
///
/// The session lasts until the last write of the lane has ended.
pub(crate) async fn serve(session: Arc<Session>, socket: LaneSocket, disk: Rc<dyn Disk>) {
    let Some(mut ended) = session.end_signal() else {
        return;
    };
    let executor = Executor {
        session,
        disk,
        has_stopped: Cell::new(false),
    };
    let (outbox, mut order, mut running) = (Outbox::new(socket), Order::default(), FuturesUnordered::new());
    let mut frames = pin!(stream::repeat(()).then(|()| outbox.receive()));
    let (mut sending, mut held_bytes) = (pin!(outbox.send_backlog()), 0);
    // The shard uses the lane only after this frame.
    outbox.push(0, &[], &[]);
    loop {
        let frame = tokio::select! {
            biased;
            _ = &mut ended => break,
            _ = &mut sending => break,
            Some((number, bytes)) = running.next() => {
                if executor.has_stopped.get() {
                    break;
                }
                held_bytes -= bytes;
                outbox.push(number, &[], &[]);
                continue;
            }
            frame = frames.next(), if held_bytes < UNAPPLIED_MAX_BYTES => frame,
        };
        // A shard that stops closes its lanes. Only the primary knows if that is a failure.
        let Some(Ok(Frame {
            number,
            request: Some(request),
            payload,
        })) = frame
        else {
            break;
        };
        if request == Request::Confirm {
            outbox.push(number, &[], &[]);
            continue;
        }
        let (turn, bytes) = (
            order.add(&request),
            payload.capacity().max(request.written_bytes()),
        );
        held_bytes += bytes;
        running.push(
            executor
                .run(turn, request, payload)
                .map(move |()| (number, bytes)),
        );
    }
    executor.has_stopped.set(true);
    while running.next().await.is_some() {}
}

impl Executor {
    /// Executes a request in its turn. A failure ends the session.
    async fn run(&self, turn: io::Result<Turn>, request: Request, payload: AlignedBuf) {
        let fail = |error| {
            self.has_stopped.set(true);
            self.session.fail(error);
        };
        let mut turn = match turn {
            Ok(turn) => turn,
            Err(error) => return fail(error),
        };
        for earlier in std::mem::take(&mut turn.earlier) {
            let _ = earlier.await;
        }
        if let (Request::File(op), false) = (&request, self.has_stopped.get())
            && let Err(error) = self.execute(op, &turn.handles, payload).await
        {
            fail(io::Error::new(error.kind(), format!("{op:?}: {error}")));
        }
    }

    async fn execute(&self, op: &FileOp, handles: &Handles, mut payload: AlignedBuf) -> io::Result<()> {
        system::wait_for_disk().await;
        let (root, staging) = (&self.session.root, &self.session.staging);
        let path = root.join(check_path(op.path())?);
        let any_handle = async || {
            let known = handles.borrow().first().map(|(_, file)| Rc::clone(file));
            match known {
                Some(file) => Ok(file),
                None => self.open(&path, handles, OpenHow::WRITE).await,
            }
        };
        match op {
            FileOp::Create(relative) => {
                staging.keep(relative);
                handles.take();
                match self.open(&path, handles, OpenHow::CREATE).await {
                    // This replica may have a file that a crash has left, and the primary has not.
                    Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                        any_handle().await?.truncate(0).await
                    }
                    created => created.map(drop),
                }
            }
            FileOp::CreateDir(_) => self.disk.create_dir(&path).await,
            FileOp::SyncDir(_) => self.disk.sync_dir(&path).await,
            FileOp::Rename(_, to) => {
                staging.keep(to);
                excuse_missing_blob(op, self.disk.rename(&path, &root.join(check_path(to)?)).await)
            }
            // The disk removes files on one thread of the process, which a disk that hangs would stop for all groups.
            FileOp::Remove(_) => ignore_missing(blocking(move || fs::remove_file(path)).await),
            FileOp::Write {
                offset,
                length,
                is_durable,
                ..
            } => {
                fill(&mut payload, *length)?;
                let how = OpenHow {
                    // No client reads a backup, so its writes pass the page cache where that is possible.
                    direct: offset.is_multiple_of(BLOCK_BYTES as u64) && length.is_multiple_of(BLOCK_BYTES),
                    dsync: *is_durable && !is_broken(Rule::SyncBeforeReply),
                    ..OpenHow::WRITE
                };
                self.open(&path, handles, how)
                    .await?
                    .write_at(payload, *offset)
                    .await
                    .0
            }
            FileOp::Sync(_) => any_handle().await?.sync_data().await,
            FileOp::Allocate { offset, length, .. } => any_handle().await?.allocate(*offset, *length).await,
            FileOp::Truncate { length, .. } => any_handle().await?.truncate(*length).await,
        }
    }

    /// Returns the descriptor of a file with some flags, and opens it the first time.
    async fn open(&self, path: &Path, handles: &Handles, how: OpenHow) -> io::Result<Rc<dyn DiskFile>> {
        let flags = (how.direct, how.dsync);
        let find = || {
            let handles = handles.borrow();
            handles
                .iter()
                .find(|(known, _)| *known == flags)
                .map(|(_, file)| Rc::clone(file))
        };
        if let Some(file) = find() {
            return Ok(file);
        }
        let file = self.disk.open(path, how).await?;
        Ok(find().unwrap_or_else(|| {
            handles.borrow_mut().push((flags, Rc::clone(&file)));
            file
        }))
    }
}
