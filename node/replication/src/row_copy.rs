//! Copies the rows of a primary to a learner: all of them, or those that a journal names.
//!
//! Each chunk is from a snapshot of the moment at which it joins the batches of the store.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::path::PathBuf;

use bytes::{Buf as _, Bytes};
use filegrid_store::large_blob_of_row;
use filegrid_tree::View;
use futures::channel::oneshot;

use crate::catch_up::{Pace, logs_in};
use crate::connection::LinkRef;
use crate::file_ops::find_blob;
use crate::frame::{Request, check_path, invalid, put_row, scan_rows};
use crate::journal::{Name, Since, read_names};
use crate::limits::{CATCH_UP_PARALLEL_COUNT, CHUNK_BYTES, NAMED_FILES_MAX_COUNT};
use crate::link::Payload;
use crate::pending::Awaited;
use crate::private_rows::{self, Kind, PRIVATE};
use crate::rules::Rule;
use crate::system::{blocking, is_broken};

/// Queues a request whose payload `read` takes from the tree at that point of the stream. Blocks.
pub(crate) fn send_in_order<T>(
    link: &LinkRef,
    request: &Request,
    read: impl FnOnce(&dyn View) -> io::Result<(Vec<u8>, T)>,
) -> io::Result<(Awaited, T)> {
    let (fill, later) = oneshot::channel();
    let queue = || link.with(|link| link.call(request, Payload::Later(later)));
    let (view, applied) = link.replicator.snapshot_in_order(queue)?;
    let (payload, result) = read(view.as_ref())?;
    // Without a receiver the connection has ended.
    let _ = fill.send(payload.into());
    Ok((applied?, result))
}

/// Chunks that the learner has not applied yet.
#[derive(Default)]
struct InFlight(VecDeque<Awaited>);

impl InFlight {
    async fn add(&mut self, applied: Awaited) -> io::Result<()> {
        self.0.push_back(applied);
        self.wait(CATCH_UP_PARALLEL_COUNT - 1).await
    }

    async fn wait(&mut self, max_count: usize) -> io::Result<()> {
        for applied in self.0.drain(..self.0.len().saturating_sub(max_count)) {
            applied.await.map_err(io::Error::other)?;
        }
        Ok(())
    }
}

/// Sends all rows from a key on. A learner that `is_surveyed` stores how far it has got.
pub(crate) async fn send_all(
    link: &LinkRef,
    pace: &Pace,
    from: Vec<u8>,
    is_surveyed: bool,
) -> io::Result<()> {
    let (mut next, mut in_flight) = (Some(from).filter(|from| *from != [PRIVATE]), InFlight::default());
    while let Some(from) = next {
        let link = link.clone();
        let request = if is_surveyed {
            Request::Scanned
        } else {
            Request::Rows
        };
        let (applied, (bytes, rest)) = blocking(move || {
            send_in_order(&link, &request, |view| {
                let (mut rows, rest) = scan_rows(view, &from, CHUNK_BYTES)?;
                if is_surveyed {
                    let cursor = rest.as_deref().unwrap_or(&[PRIVATE]);
                    put_row(&mut rows, &Kind::ScanCursor.key(&[]), Some(cursor));
                }
                let bytes = rows.len();
                Ok((rows, (bytes, rest)))
            })
        })
        .await?;
        in_flight.add(applied).await?;
        pace.spend(bytes).await;
        next = rest;
    }
    in_flight.wait(0).await
}

/// Sends the rows that this replica or the learner has changed since their common mark.
///
/// Returns the files that one of them may have changed; `None` if they are too many to remember.
pub(crate) async fn send_named(
    link: &LinkRef,
    pace: &Pace,
    own: Since,
) -> io::Result<Option<BTreeSet<PathBuf>>> {
    let (mut files, mut in_flight) = (NamedFiles(Some(BTreeSet::new())), InFlight::default());
    let logs = logs_in(&link.replicator.root).await?;
    for is_own in [true, false] {
        let mut next = (is_own || !is_broken(Rule::NamesOfLearner)).then_some(0);
        while let Some(from) = next {
            let names;
            (names, next) = if is_own {
                let link = link.clone();
                blocking(move || own.read(link.replicator.open_rows()?.snapshot().as_ref(), from)).await?
            } else {
                request_names(link, from).await?
            };
            let mut keys = files.take_from(&names)?;
            while !keys.is_empty() {
                let (link, logs) = (link.clone(), logs.clone());
                let sent = blocking(move || Ok((send_first_rows(&link, &mut keys, &logs)?, keys))).await?;
                let (applied, bytes, blobs) = sent.0;
                keys = sent.1;
                blobs.into_iter().for_each(|blob| files.add(blob));
                in_flight.add(applied).await?;
                pace.spend(bytes).await;
            }
        }
    }
    in_flight.wait(0).await?;
    // A primary that has caught up itself lacks the names of the files that were removed meanwhile.
    files.take_from(&link.call(&Request::Released, Bytes::new()).await?)?;
    Ok(files.0)
}

/// Paths of the files that may differ; `None` once they are too many.
struct NamedFiles(Option<BTreeSet<PathBuf>>);

impl NamedFiles {
    fn add(&mut self, path: PathBuf) {
        self.0
            .take_if(|paths| paths.insert(path) && paths.len() > NAMED_FILES_MAX_COUNT);
    }

    /// Adds the paths in a list of names, and returns the keys.
    fn take_from(&mut self, names: &[u8]) -> io::Result<BTreeSet<Vec<u8>>> {
        let mut keys = BTreeSet::new();
        for name in read_names(names).ok_or_else(|| invalid("names are malformed"))? {
            match name {
                Name::Row(key) => drop(keys.insert(key.to_vec())),
                Name::File(path) => self.add(check_path(path)?.to_owned()),
            }
        }
        Ok(keys)
    }
}

async fn request_names(link: &LinkRef, from: u64) -> io::Result<(Vec<u8>, Option<u64>)> {
    let mut reply = link.call(&Request::Names { from }, Bytes::new()).await?;
    let next = reply.try_get_u64_le().map_err(io::Error::other)?;
    Ok((reply.into(), (next > 0).then_some(next)))
}

/// Sends one chunk of rows, and removes their keys.
///
/// Also returns its length, and the files of its blobs. Blocks.
fn send_first_rows(
    link: &LinkRef,
    keys: &mut BTreeSet<Vec<u8>>,
    logs: &[PathBuf],
) -> io::Result<(Awaited, usize, Vec<PathBuf>)> {
    let (applied, (bytes, blobs)) = send_in_order(link, &Request::Rows, |view| {
        let (mut rows, mut blobs) = (Vec::new(), Vec::new());
        while rows.len() < CHUNK_BYTES
            && let Some(key) = keys.pop_first()
        {
            let value = private_rows::get(view, &key)?;
            put_row(&mut rows, &key, value.as_deref());
            blobs.extend(value.and_then(|value| large_blob_of_row(&key, &value)));
        }
        let bytes = rows.len();
        Ok((rows, (bytes, blobs)))
    })?;
    let find = |blob| find_blob(&link.replicator.root, logs, blob).transpose();
    Ok((
        applied,
        bytes,
        blobs.into_iter().filter_map(find).collect::<Result<_, _>>()?,
    ))
}
