//! Serves the connection of a primary, as learner and then as backup.

use std::cell::Cell;
use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc as blocking_channel};
use std::time::Instant;

use filegrid_base::clock;
use filegrid_base::uring::AlignedBuf;
use filegrid_common::rpc::{Reader, Writer};
use filegrid_store::kv::{FjallStore, KvStore as _};
use futures::executor::block_on;
use tokio::io::{AsyncWriteExt as _, BufReader, BufWriter};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::spawn_blocking;

use crate::file_ops;
use crate::frame::{Frame, Request, check_path, invalid, read_rows};
use crate::limits::UNAPPLIED_MAX_BYTES;
use crate::staging::{self, Staging};

/// Connection of a node that claims to be primary.
pub(crate) struct Greeting {
    /// ID in its certificate.
    pub node: u64,
    pub epoch: u64,
    pub reader: BufReader<Reader>,
    pub writer: BufWriter<Writer>,
}

/// State of a connection, shared by the threads on its disk. The directory is in use while it exists.
pub(crate) struct Session {
    root: PathBuf,
    /// Free bytes that a catch-up must leave on the disk.
    spare_bytes: u64,
    staging: Staging,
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
}

/// Reason why a connection has ended.
pub(crate) enum Ended {
    Connection,
    /// This replica cannot execute a request.
    Failure(io::Error),
}

impl Session {
    pub(crate) fn new(root: &Path, spare_bytes: u64) -> Arc<Self> {
        Arc::new(Self {
            root: root.to_owned(),
            spare_bytes,
            staging: Staging::new(root),
        })
    }

    /// Replies to a greeting with the ID of the replica, and executes requests. Sets `heard` at each one.
    pub(crate) async fn serve(
        self: Arc<Self>,
        mut greeting: Greeting,
        replica: u64,
        heard: &Cell<Instant>,
    ) -> Ended {
        let (results, mut done) = mpsc::unbounded_channel();
        send(&results, 1, Ok(replica.to_le_bytes().to_vec()), None);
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
        tokio::select! {
            _ = self.receive(&mut greeting.reader, &results, heard) => Ended::Connection,
            ended = reply => ended.unwrap_or(Ended::Connection),
        }
    }

    async fn receive(
        self: &Arc<Self>,
        reader: &mut BufReader<Reader>,
        results: &Results,
        heard: &Cell<Instant>,
    ) -> io::Result<Infallible> {
        let (tree, work) = blocking_channel::channel::<TreeWork>();
        let (session, tree_results) = (Arc::clone(self), results.clone());
        spawn_blocking(move || session.keep_tree(&work, &tree_results));
        let (room, mut stage) = (Arc::new(Semaphore::new(UNAPPLIED_MAX_BYTES)), Stage::Unchanged);
        loop {
            let mut frame = Frame::read(reader).await?;
            heard.set(clock::monotonic());
            match (&frame.request, stage) {
                (Some(Request::Confirm), _) => {
                    send(results, frame.number, Ok(Vec::new()), None);
                    continue;
                }
                (Some(Request::Begin), Stage::Unchanged) => stage = Stage::CatchingUp,
                (Some(Request::Switch), Stage::CatchingUp) => stage = Stage::Current,
                (Some(Request::Rows | Request::Persist), _) => {}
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
            // The thread ends early only after it has reported a failure.
            let _ = tree.send((frame, permit));
        }
    }

    /// Executes a request that needs no order, and returns the payload of its reply. Blocks.
    fn execute(&self, frame: &mut Frame, stage: Stage) -> io::Result<Vec<u8>> {
        let staging = &self.staging;
        match (&frame.request, stage) {
            (Some(Request::Heartbeat), _) => {
                return Ok(file_ops::free_bytes(&self.root)?.to_le_bytes().to_vec());
            }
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
                let staging = (stage == Stage::CatchingUp).then_some(staging);
                let executed = file_ops::execute(&self.root, staging, op, &mut frame.payload);
                executed.map_err(|error| io::Error::new(error.kind(), format!("{op:?}: {error}")))?;
            }
            (Some(Request::Stage { path, size, is_whole }), Stage::CatchingUp) => {
                staging.stage(check_path(path)?, (*size, *is_whole), self.spare_bytes)?;
            }
            (Some(Request::Settle(path)), Stage::CatchingUp) => staging.settle(check_path(path)?)?,
            (Some(Request::Discard(path)), Stage::CatchingUp) => staging.discard(check_path(path)?)?,
            (other, _) => return Err(invalid(&format!("unexpected request {other:?}"))),
        }
        Ok(Vec::new())
    }

    /// Executes the requests for the tree in order, until the connection ends or one fails. Blocks.
    fn keep_tree(&self, work: &blocking_channel::Receiver<TreeWork>, results: &Results) {
        let mut tree = None;
        for (frame, _permit) in work {
            let done = self.change_tree(&mut tree, &frame, results);
            let has_failed = done.is_err();
            if has_failed
                || (frame.number > 0 && !matches!(frame.request, Some(Request::Switch | Request::Persist)))
            {
                send(results, frame.number, done.map(|()| Vec::new()), None);
            }
            if has_failed {
                return;
            }
        }
    }

    fn change_tree(&self, tree: &mut Option<FjallStore>, frame: &Frame, results: &Results) -> io::Result<()> {
        match (&frame.request, &tree) {
            (Some(Request::Begin), None) => *tree = Some(self.staging.begin()?),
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
                let orphans = self.staging.switch()?;
                // Clients wait for this reply. Rows can wait for the tree, since the log has their changes.
                send(results, frame.number, Ok(Vec::new()), None);
                // The start as primary finds those that remain.
                spawn_blocking(move || orphans.iter().for_each(|blob| drop(std::fs::remove_file(blob))));
                *tree = Some(FjallStore::open(&self.root.join("tree")).map_err(io::Error::other)?);
                staging::recover(&self.root)?;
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
