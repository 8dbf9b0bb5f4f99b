//! Simulated clients: each changes its own directories, and knows their content.

use std::rc::Rc;

use filegrid_base::limits::BLOCK_BYTES;
use filegrid_base::uring::AlignedBuf;
use filegrid_tree::{
    AssociationId, BinPolicy, Command, Extent, FileContent, NewFile, Precondition, Protocol, TreeError,
    TreePath,
};

use super::group::{Body, Contents, Group, LARGE_BYTES, SharedGroup, Step};
use crate::disk::sim::{Random, SimDisk, turns};
use crate::kv::{KvStore as _, MemoryStore};
use crate::limits::INLINE_MAX_BYTES;
use crate::{ChangeId, ChangeSource, InlineBlob, PinSet, StagedBlob, Store, StoreError};

/// Number of operations of a client in one life.
const STEPS: u32 = 40;

pub(super) struct Client {
    pub(super) store: Store,
    pub(super) disk: SimDisk,
    pub(super) rows: MemoryStore,
    pub(super) groups: Vec<SharedGroup>,
    pub(super) random: Random,
}

/// Blobs of a change, as ingest collects them.
#[derive(Default)]
pub(super) struct Blobs {
    inline_blobs: Vec<InlineBlob>,
    staged: Vec<StagedBlob>,
    large: Vec<PinSet>,
}

impl Client {
    pub(super) async fn run(mut self) {
        for _ in 0..STEPS {
            let at = usize::try_from(self.random.below(self.groups.len() as u64)).unwrap();
            let group = Rc::clone(&self.groups[at]);
            let goes_on = match self.random.below(12) {
                0 => self.give_up(&group).await,
                1 => self.append(&group).await,
                _ => self.step(&group).await,
            };
            if !goes_on {
                return;
            }
            if self.random.one_in(8) {
                turns(self.random.below(30)).await;
            }
        }
    }

    fn plan(&mut self, group: &Group) -> Step {
        let random = &mut self.random;
        let count = 1 + random.below(4);
        match random.below(10) {
            0..=4 => Step::Publish(
                (0..count)
                    .map(|_| (file(random, &group.path), Body::random(random)))
                    .collect(),
            ),
            5..=7 => Step::Move {
                moves: (0..count)
                    .map(|_| moved(random, &group.path, group.acknowledged()))
                    .collect(),
                replace: random.one_in(2),
            },
            8 => Step::Delete((0..count).map(|_| file(random, &group.path)).collect()),
            _ if random.one_in(3) => Step::Delete(vec![group.path.clone()]),
            _ => Step::Delete(vec![directory(random, &group.path)]),
        }
    }

    /// Runs a random command, which the tree may have to refuse. Returns false if the client must stop.
    async fn step(&mut self, group: &SharedGroup) -> bool {
        let step = self.plan(&group.borrow());
        let after = group.borrow().acknowledged().after(&step);
        let mut blobs = Blobs::default();
        let association = group.borrow().association;
        let command = match self.command(association, &step, &mut blobs).await {
            Ok(command) => command,
            Err(error) => return self.refused(&error),
        };
        if !blobs.staged.is_empty() && self.random.one_in(6) {
            // A staged blob may wait for the rest of a slow upload while segments around it are recycled.
            turns(self.random.below(1500)).await;
        }
        self.commit(group, command, after, blobs).await
    }

    /// Appends to a file: the new version shares the blobs of the old one.
    async fn append(&mut self, group: &SharedGroup) -> bool {
        let (association, files) = {
            let group = group.borrow();
            let files: Vec<_> = group.acknowledged().files.clone().into_iter().collect();
            (group.association, files)
        };
        if files.is_empty() {
            return true;
        }
        let at = usize::try_from(self.random.below(files.len() as u64)).unwrap();
        let (path, old) = files[at].clone();
        if old.bytes.len() > 2 * INLINE_MAX_BYTES {
            return true;
        }
        let more = Body::random(&mut self.random);
        let mut blobs = Blobs::default();
        let added = match self.store_body(association, &more, &mut blobs).await {
            Ok(added) => added,
            Err(error) => return self.refused(&error),
        };
        let tree_path = TreePath::parse(&path).unwrap();
        let found = self.store.pin_file(association, &tree_path);
        if self.rows.is_damaged() {
            return false;
        }
        let held = found.unwrap_or_else(|error| panic!("{path} was acknowledged, but is missing: {error}"));
        if held.row.is_remote() {
            return true;
        }
        // The file may be archived while the client sends.
        turns(more.bytes.len() as u64 % 50).await;
        let row = held.row.clone();
        let body = Body::new([old.bytes.as_slice(), &more.bytes].concat());
        body.damaged.set(old.damaged.get());
        let content = FileContent {
            extents: [row.extents, added.extents].concat(),
            size: body.bytes.len() as u64,
            crc32: body.crc32,
            sha256: None,
        };
        let command = Command::Publish {
            files: vec![NewFile {
                path: tree_path,
                content,
                base: Precondition::Version(row.version),
                mtime: None,
            }],
            make_parents: false,
        };
        let after = group
            .borrow()
            .acknowledged()
            .after(&Step::Publish(vec![(path, body)]));
        let goes_on = self.commit(group, command, after, blobs).await;
        drop(held);
        goes_on
    }

    /// Stores blobs and never refers to them.
    async fn give_up(&mut self, group: &SharedGroup) -> bool {
        let association = group.borrow().association;
        if self.random.one_in(4) {
            return self.abort_upload(association).await;
        }
        let body = Body::random(&mut self.random);
        let mut blobs = Blobs::default();
        let stored = self.store_body(association, &body, &mut blobs).await;
        turns(self.random.below(40)).await;
        match stored {
            Ok(_) => true,
            Err(error) => self.refused(&error),
        }
    }

    /// Starts a large blob and does not finish it.
    async fn abort_upload(&mut self, association: AssociationId) -> bool {
        let begun = async {
            let mut writer = self.store.blob_writer(association).await?;
            let mut buffer = AlignedBuf::with_capacity(BLOCK_BYTES);
            buffer.resize_zeroed(BLOCK_BYTES);
            writer.write(buffer).await
        };
        match begun.await {
            Ok(()) => true,
            Err(error) => self.refused(&error),
        }
    }

    async fn commit(
        &mut self,
        group: &SharedGroup,
        command: Command,
        after: Option<Contents>,
        mut blobs: Blobs,
    ) -> bool {
        let (association, log) = (group.borrow().association, group.borrow().log);
        let allowed = after.is_some();
        group.borrow_mut().pending = after;
        let inline_blobs = std::mem::take(&mut blobs.inline_blobs);
        let staged = std::mem::take(&mut blobs.staged);
        let has_base = |file: &NewFile| matches!(file.base, Precondition::Version(_));
        let is_append = matches!(&command, Command::Publish { files, .. } if files.iter().any(has_base));
        // One association has a bin, in which deleted files keep their blobs.
        let bin = BinPolicy {
            keeps_deleted: log == 1,
            keeps_replaced: false,
        };
        let source = ChangeSource {
            bin,
            ..Protocol::Api.into()
        };
        let commit = self
            .store
            .commit(association, source, command, inline_blobs, staged);
        let done = if self.random.one_in(12) {
            let disconnect = turns(self.random.below(30));
            futures::pin_mut!(commit, disconnect);
            match futures::future::select(commit, disconnect).await {
                futures::future::Either::Left((done, _)) => done,
                // The client disconnects, which drops its pins. The change may or may not happen.
                futures::future::Either::Right(_) => {
                    self.groups.retain(|other| !Rc::ptr_eq(other, group));
                    return !self.groups.is_empty();
                }
            }
        } else {
            commit.await
        };
        match done {
            Ok(ChangeId {
                sequence, log: of, ..
            }) => {
                let mut known = group.borrow_mut();
                assert!(allowed, "{}: the tree must refuse this command", known.path);
                assert_eq!(of, log, "the change is in the log of another association");
                known.acknowledge(sequence);
                if self.random.one_in(2) {
                    known.check(self.store.view().as_ref());
                }
                return true;
            }
            // The outcome is unknown.
            Err(StoreError::Fenced) => return false,
            Err(_) if self.rows.is_damaged() => return false,
            // The file was archived meanwhile, so its blobs are gone.
            Err(StoreError::Tree(TreeError::Stale(_))) if is_append => {}
            Err(StoreError::Tree(error)) => assert!(!allowed, "the tree must allow this command: {error}"),
            Err(StoreError::Full) => {}
            Err(error) => panic!("cannot commit a change: {error}"),
        }
        group.borrow_mut().pending = None;
        true
    }

    /// Handles a failure to store a blob, which changes nothing. Returns false if the client must stop.
    fn refused(&self, error: &StoreError) -> bool {
        match error {
            _ if self.rows.is_damaged() => false,
            StoreError::Full => true,
            StoreError::Disk(_) => !self.disk.is_down(),
            StoreError::Fenced => false,
            error => panic!("cannot store a blob: {error}"),
        }
    }

    async fn command(
        &mut self,
        association: AssociationId,
        step: &Step,
        blobs: &mut Blobs,
    ) -> Result<Command, StoreError> {
        let parsed = |path: &String| TreePath::parse(path).unwrap();
        Ok(match step {
            Step::Publish(files) => {
                let mut publications = Vec::new();
                for (path, body) in files {
                    publications.push(NewFile {
                        path: parsed(path),
                        content: self.store_body(association, body, blobs).await?,
                        base: Precondition::Any,
                        mtime: None,
                    });
                }
                Command::Publish {
                    files: publications,
                    make_parents: true,
                }
            }
            Step::Move { moves, replace } => Command::Move {
                moves: moves
                    .iter()
                    .map(|(from, to)| (parsed(from), parsed(to)))
                    .collect(),
                replace: *replace,
            },
            Step::Delete(paths) => Command::Delete {
                paths: paths.iter().map(parsed).collect(),
                root: TreePath::root(),
            },
        })
    }

    async fn store_body(
        &mut self,
        association: AssociationId,
        body: &Body,
        blobs: &mut Blobs,
    ) -> Result<FileContent, StoreError> {
        let stage = self.random.one_in(3);
        store_body(&self.store, association, body, stage, blobs).await
    }
}

/// Stores content as ingest does.
pub(super) async fn store_body(
    store: &Store,
    association: AssociationId,
    body: &Body,
    stage: bool,
    blobs: &mut Blobs,
) -> Result<FileContent, StoreError> {
    let size = body.bytes.len() as u64;
    let mut extents = Vec::new();
    if size > LARGE_BYTES {
        let mut writer = store.blob_writer(association).await?;
        for piece in body.bytes.chunks(16 << 10) {
            let mut buffer = AlignedBuf::with_capacity(piece.len());
            buffer.append(piece);
            writer.write(buffer).await?;
        }
        let (extent, pin) = writer.finish().await?;
        extents.push(extent);
        blobs.large.push(pin);
    } else if size > 0 {
        let id = store.blob_id()?;
        let blob = InlineBlob::new(id, body.bytes.clone().into());
        if stage {
            blobs.staged.push(store.stage(association, blob).await?);
        } else {
            blobs.inline_blobs.push(blob);
        }
        extents.push(Extent {
            blob: id,
            offset: 0,
            length: size,
            crc32: body.crc32,
        });
    }
    Ok(FileContent {
        extents,
        size,
        crc32: body.crc32,
        sha256: None,
    })
}

/// Publishes files in one change.
pub(super) async fn publish(
    store: &Store,
    association: AssociationId,
    files: &[(&str, Rc<Body>)],
) -> Result<ChangeId, StoreError> {
    publish_as(store, association, Protocol::Api.into(), files).await
}

/// Publishes files in one change of a client.
pub(super) async fn publish_as(
    store: &Store,
    association: AssociationId,
    source: ChangeSource,
    files: &[(&str, Rc<Body>)],
) -> Result<ChangeId, StoreError> {
    let mut blobs = Blobs::default();
    let mut publications = Vec::new();
    for (path, body) in files {
        publications.push(NewFile {
            path: TreePath::parse(path).unwrap(),
            content: store_body(store, association, body, false, &mut blobs).await?,
            base: Precondition::Any,
            mtime: None,
        });
    }
    let command = Command::Publish {
        files: publications,
        make_parents: true,
    };
    let Blobs {
        inline_blobs, staged, ..
    } = blobs;
    store
        .commit(association, source, command, inline_blobs, staged)
        .await
}

fn directory(random: &mut Random, group: &str) -> String {
    let outer = random.below(3);
    if random.one_in(4) {
        format!("{group}/d{outer}/d{}", random.below(3))
    } else {
        format!("{group}/d{outer}")
    }
}

fn file(random: &mut Random, group: &str) -> String {
    let above = match random.below(2) {
        0 => group.to_owned(),
        _ => directory(random, group),
    };
    format!("{above}/f{}", random.below(4))
}

/// Returns a move that will probably succeed.
fn moved(random: &mut Random, group: &str, contents: &Contents) -> (String, String) {
    if random.one_in(3) {
        return (directory(random, group), directory(random, group));
    }
    let known: Vec<_> = contents.files.keys().collect();
    let from = match usize::try_from(random.below(known.len() as u64 + 1)) {
        Ok(at) if at < known.len() => known[at].clone(),
        _ => file(random, group),
    };
    (from, file(random, group))
}
