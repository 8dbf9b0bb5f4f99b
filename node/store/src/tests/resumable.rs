//! Tests resumable uploads against a model: compaction, power cuts, and trees older than the log.

use std::collections::BTreeMap;
use std::rc::Rc;

use filegrid_base::trusted_clock::TrustedTime;
use filegrid_base::uring::AlignedBuf;
use filegrid_journal::sim::{play_all, seeds};
use filegrid_tree::{Command, FileContent, NewFile, Precondition, Protocol, RemoveKind, TreePath};

use crate::disk::sim::{Faults, Random, SimDisk};
use crate::kv::MemoryStore;
use crate::limits::{INLINE_MAX_BYTES, RESUMABLE_ACCOUNT_MAX_COUNT};
use crate::resumable::ResumableUpload;
use crate::simulation::audit::audit_uploads;
use crate::simulation::life::{Life, association, read};
use crate::{
    InlineBlob, PinSet, ResumableCommand, ResumableOp, Store, StoreError, collect_garbage, content_of, sweep,
};

const LOG: u8 = 0;
const ACCOUNTS: u64 = 2;
const STEPS: u64 = 25;

/// Model of the files and of the resumable uploads, by account and path.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Model {
    files: BTreeMap<String, Vec<u8>>,
    uploads: BTreeMap<(u64, String), Vec<u8>>,
}

impl Model {
    fn publish(&mut self, path: &str, bytes: Vec<u8>) {
        self.files.insert(path.to_owned(), bytes);
        self.change(path);
    }

    /// The file at a path has changed, which ends its uploads.
    fn change(&mut self, path: &str) {
        self.uploads.retain(|(_, of), _| of != path);
    }
}

#[derive(Debug)]
enum Step {
    Publish(String, Vec<u8>),
    /// Keeps an interrupted upload.
    Keep(u64, String, Vec<u8>),
    /// Continues an upload; publishes it if the flag is true, else keeps it again.
    Continue(u64, String, Vec<u8>, bool),
    End(u64, String),
    Delete(String),
    Remove(String),
    Move(String, String),
}

impl Step {
    fn random(random: &mut Random) -> Self {
        let path = |random: &mut Random| format!("/d{}/f{}", random.below(2), random.below(2));
        let account = 1 + random.below(ACCOUNTS);
        let length = [0, 1, 3000, 9000, 150_000][usize::try_from(random.below(5)).unwrap()];
        let bytes = random.bytes(length);
        match random.below(12) {
            0..=2 => Self::Publish(path(random), bytes),
            3..=5 => Self::Keep(account, path(random), bytes),
            6..=8 => Self::Continue(account, path(random), bytes, random.one_in(2)),
            9 => Self::End(account, path(random)),
            10 if random.one_in(2) => Self::Remove(path(random)),
            10 => Self::Delete(format!("/d{}", random.below(2))),
            _ => Self::Move(path(random), path(random)),
        }
    }

    fn after(&self, before: &Model) -> Model {
        let mut model = before.clone();
        let exists = |path: &str| before.files.contains_key(path);
        match self {
            Self::Publish(path, bytes) => model.publish(path, bytes.clone()),
            // The first file in a directory creates it.
            Self::Keep(account, path, bytes) => {
                model.uploads.insert((*account, path.clone()), bytes.clone());
            }
            Self::Continue(account, path, more, whole) => {
                let Some(kept) = before.uploads.get(&(*account, path.clone())) else {
                    return model;
                };
                let bytes = [kept.as_slice(), more].concat();
                if *whole {
                    model.publish(path, bytes);
                } else {
                    model.uploads.insert((*account, path.clone()), bytes);
                }
            }
            Self::End(account, path) => drop(model.uploads.remove(&(*account, path.clone()))),
            Self::Remove(path) if exists(path) => {
                model.files.remove(path);
                model.change(path);
            }
            Self::Delete(directory) => {
                model.files.retain(|path, _| !path.starts_with(directory));
                model.uploads.retain(|(_, path), _| !path.starts_with(directory));
            }
            Self::Move(from, to) if exists(from) && from != to => {
                let bytes = model.files.remove(from).unwrap_or_default();
                model.change(from);
                model.publish(to, bytes);
            }
            Self::Remove(_) | Self::Move(..) => {}
        }
        model
    }
}

fn parsed(path: &str) -> TreePath {
    TreePath::parse(path).unwrap()
}

async fn make(store: &Store, directory: &TreePath) -> Result<(), StoreError> {
    let command = Command::MakeDir {
        path: directory.clone(),
        parents: true,
        existing_ok: true,
    };
    commit(store, command).await
}

async fn commit(store: &Store, command: Command) -> Result<(), StoreError> {
    let done = store.commit(association(LOG), Protocol::Ftp, command, Vec::new(), Vec::new());
    done.await.map(drop)
}

async fn run_op(store: &Store, account: u64, path: &str, op: ResumableOp) -> Result<bool, StoreError> {
    let command = ResumableCommand {
        account,
        path: parsed(path),
        op,
    };
    let done = store.commit_resumable(association(LOG), Protocol::Ftp, command, Vec::new());
    done.await
}

fn joined(upload: &ResumableUpload, more: &FileContent) -> FileContent {
    let mut sum = crc32fast::Hasher::new_with_initial_len(upload.row.crc32, upload.row.size);
    sum.combine(&crc32fast::Hasher::new_with_initial_len(more.crc32, more.size));
    FileContent {
        extents: [upload.row.extents.as_slice(), &more.extents].concat(),
        size: upload.row.size + more.size,
        crc32: sum.finalize(),
        sha256: None,
    }
}

/// Content that is stored but not published.
struct Arrived {
    content: FileContent,
    inline_blobs: Vec<InlineBlob>,
    _pin: PinSet,
}

async fn arrived(store: &Store, bytes: &[u8]) -> Result<Arrived, StoreError> {
    let (content, blob, pin) = if bytes.len() <= INLINE_MAX_BYTES {
        let (content, blob) = store.small_content(bytes.to_vec())?;
        (content, blob, PinSet::default())
    } else {
        let mut writer = store.blob_writer(association(LOG)).await?;
        let mut buffer = AlignedBuf::with_capacity(bytes.len());
        buffer.append(bytes);
        writer.write(buffer).await?;
        let (extent, pin) = writer.finish().await?;
        (content_of(extent, None), None, pin)
    };
    Ok(Arrived {
        content,
        inline_blobs: blob.into_iter().collect(),
        _pin: pin,
    })
}

fn version(store: &Store, path: &str) -> Option<u64> {
    store
        .open(association(LOG), &parsed(path))
        .ok()
        .map(|opened| opened.row.version)
}

async fn take(store: &Store, step: &Step) -> Result<(), StoreError> {
    let key = association(LOG);
    match step {
        Step::Publish(path, bytes) => {
            let stored = arrived(store, bytes).await?;
            let command = Command::Publish {
                files: vec![NewFile {
                    path: parsed(path),
                    content: stored.content.clone(),
                    base: Precondition::Any,
                    mtime: None,
                }],
                make_parents: true,
            };
            let done = store.commit(key, Protocol::Ftp, command, stored.inline_blobs, Vec::new());
            done.await.map(drop)
        }
        Step::Keep(account, path, bytes) => {
            make(store, &parsed(path).parent().unwrap()).await?;
            let stored = arrived(store, bytes).await?;
            let op = ResumableOp::Keep {
                content: stored.content.clone(),
                base: version(store, path),
                from: None,
                synced_by: None,
            };
            let command = ResumableCommand {
                account: *account,
                path: parsed(path),
                op,
            };
            let kept = store.commit_resumable(key, Protocol::Ftp, command, stored.inline_blobs);
            assert!(kept.await?);
            Ok(())
        }
        Step::Continue(account, path, more, whole) => {
            let Some((upload, _content)) = store.open_resumable(key, *account, &parsed(path))? else {
                return Ok(());
            };
            let stored = arrived(store, more).await?;
            let (content, base) = (joined(&upload, &stored.content), upload.base);
            let op = if *whole {
                ResumableOp::Publish {
                    content,
                    base,
                    from: upload.id,
                    mtime: None,
                }
            } else {
                let from = Some(upload.id);
                ResumableOp::Keep {
                    content,
                    base,
                    from,
                    synced_by: None,
                }
            };
            let command = ResumableCommand {
                account: *account,
                path: parsed(path),
                op,
            };
            let done = store.commit_resumable(key, Protocol::Ftp, command, stored.inline_blobs);
            done.await.map(drop)
        }
        Step::End(account, path) => match run_op(store, *account, path, ResumableOp::End { own: None }).await
        {
            Err(StoreError::Tree(_)) => Ok(()),
            done => done.map(drop),
        },
        Step::Delete(directory) => {
            let command = Command::Delete {
                paths: vec![parsed(directory)],
                root: TreePath::root(),
            };
            commit(store, command).await
        }
        Step::Remove(path) => {
            let (path, what) = (parsed(path), RemoveKind::File);
            refused_is_fine(commit(store, Command::Remove { path, what }).await)
        }
        Step::Move(from, to) => {
            if version(store, from).is_some() {
                make(store, &parsed(to).parent().unwrap()).await?;
            }
            let moves = vec![(parsed(from), parsed(to))];
            refused_is_fine(commit(store, Command::Move { moves, replace: true }).await)
        }
    }
}

fn refused_is_fine(done: Result<(), StoreError>) -> Result<(), StoreError> {
    match done {
        Err(StoreError::Tree(_)) => Ok(()),
        done => done,
    }
}

async fn observed(store: &Store) -> Model {
    let key = association(LOG);
    let mut model = Model::default();
    for path in ["/d0/f0", "/d0/f1", "/d1/f0", "/d1/f1"] {
        if let Ok(opened) = store.open(key, &parsed(path)) {
            model.files.insert(path.to_owned(), read(&opened.content).await);
        }
        for account in 1..=ACCOUNTS {
            if let Some((upload, content)) = store.open_resumable(key, account, &parsed(path)).unwrap() {
                let bytes = read(&content).await;
                assert_eq!(upload.row.size, bytes.len() as u64);
                assert_eq!(upload.row.crc32, crc32fast::hash(&bytes));
                model.uploads.insert((account, path.to_owned()), bytes);
            }
        }
    }
    model
}

fn play(seed: u64) {
    let mut random = Random::new(seed);
    let mut disk = SimDisk::new(seed, Faults::default());
    let mut rows = MemoryStore::default();
    let mut model = Model::default();
    for _ in 0..4 {
        let mut life = Life::open(&disk, &rows).unwrap();
        let store = life.store_of(association(LOG)).clone();
        let committer = Rc::clone(&life.committers[usize::from(LOG)]);
        assert_eq!(
            life.pool.run_until(observed(&store)),
            model,
            "seed {seed}, at a start"
        );
        let swept = sweep(&life.shared, &life.disk, LOG, TrustedTime::simulated(0));
        life.pool.run_until(swept).unwrap();
        audit_uploads(&rows);
        let mut next = None;
        for turn in 0..STEPS {
            let step = Step::random(&mut random);
            let last = turn + 1 == STEPS && random.one_in(2);
            if last {
                // The power fails during this step.
                disk.set_faults(Faults {
                    crash_at: Some(1 + random.below(12)),
                    ..Faults::default()
                });
            }
            let after = step.after(&model);
            match life.pool.run_until(take(&store, &step)) {
                Ok(()) => model = after,
                Err(_) if disk.is_down() => next = Some(after),
                Err(error) => panic!("seed {seed}: {step:?}: {error}"),
            }
            if last {
                break;
            }
            assert_eq!(
                life.pool.run_until(observed(&store)),
                model,
                "seed {seed}, after {step:?}"
            );
            for turn in 0..2 {
                match life.pool.run_until(collect_garbage(&committer, turn * 4)) {
                    Ok(()) => {}
                    Err(_) if disk.is_down() => break,
                    Err(error) => panic!("seed {seed}: {error}"),
                }
            }
        }
        drop((life, store, committer));
        disk = disk.power_cycle(Faults::default());
        let keep = random.next_u64();
        rows = rows.power_cut(|batches| usize::try_from(keep % (batches as u64 + 1)).unwrap());
        if let Some(next) = next {
            let mut life = Life::open(&disk, &rows).unwrap();
            let store = life.store_of(association(LOG)).clone();
            let found = life.pool.run_until(observed(&store));
            assert!(
                found == model || found == next,
                "seed {seed}: a step was applied in part"
            );
            model = found;
        }
    }
}

#[test]
fn the_first_seeds_keep_their_resumable_uploads() {
    play_all(0..4, play);
}

#[test]
#[ignore = "slow"]
fn resumable_uploads_survive_power_cuts_and_end_with_their_file() {
    // In seed 498 a start uses a segment that the previous start, which was killed, has not made durable.
    play_all(seeds(60).chain([498]), play);
}

#[test]
fn continuing_an_ended_upload_is_refused() {
    let disk = SimDisk::new(1, Faults::default());
    let rows = MemoryStore::default();
    let mut life = Life::open(&disk, &rows).unwrap();
    let (key, store) = (association(LOG), life.store_of(association(LOG)).clone());
    let committer = Rc::clone(&life.committers[usize::from(LOG)]);
    let bytes = vec![7; 2000];
    let on = |upload: &ResumableUpload| ResumableOp::Publish {
        content: joined(
            upload,
            &FileContent {
                extents: Vec::new(),
                size: 0,
                crc32: 0,
                sha256: None,
            },
        ),
        base: upload.base,
        from: upload.id,
        mtime: None,
    };
    life.pool.run_until(async {
        let keep = Step::Keep(1, "/d/f".to_owned(), bytes.clone());
        // Replaced by another upload.
        let content = arrived(&store, &[]).await.unwrap().content;
        let again = |content| ResumableOp::Keep {
            content,
            base: None,
            from: None,
            synced_by: None,
        };
        take(&store, &keep).await.unwrap();
        let (upload, _content) = store.open_resumable(key, 1, &parsed("/d/f")).unwrap().unwrap();
        let replaced = run_op(&store, 1, "/d/f", again(content.clone()));
        let (replaced, continued) = futures::join!(replaced, run_op(&store, 1, "/d/f", on(&upload)));
        assert!(replaced.unwrap());
        assert!(matches!(continued, Err(StoreError::Tree(_))), "{continued:?}");
        // Ended, overtaken by a new file, and in a deleted directory.
        for end in [
            Step::End(1, "/d/f".to_owned()),
            Step::Publish("/d/f".to_owned(), vec![2]),
            Step::Delete("/d".to_owned()),
        ] {
            take(&store, &keep).await.unwrap();
            let (upload, _content) = store.open_resumable(key, 1, &parsed("/d/f")).unwrap().unwrap();
            // Run both at once: the end is decided, but not visible yet.
            let (ended, continued) =
                futures::join!(take(&store, &end), run_op(&store, 1, "/d/f", on(&upload)));
            ended.unwrap();
            assert!(
                matches!(continued, Err(StoreError::Tree(_))),
                "{end:?}: {continued:?}"
            );
            take(&store, &Step::Delete("/d".to_owned())).await.unwrap();
        }
        // An upload is not kept if its file has changed since it began.
        take(&store, &Step::Publish("/d/f".to_owned(), vec![1]))
            .await
            .unwrap();
        let base = version(&store, "/d/f");
        take(&store, &Step::Publish("/d/f".to_owned(), vec![2]))
            .await
            .unwrap();
        let from = None;
        let kept = run_op(
            &store,
            1,
            "/d/f",
            ResumableOp::Keep {
                content,
                base,
                from,
                synced_by: None,
            },
        )
        .await;
        assert!(matches!(kept, Err(StoreError::Tree(_))));
    });
    life.pool.run_until(collect_garbage(&committer, 0)).unwrap();
    audit_uploads(&rows);
}

#[test]
fn bytes_that_wait_for_their_fsync_are_rescued_from_a_replacement() {
    let disk = SimDisk::new(1, Faults::default());
    let rows = MemoryStore::default();
    let mut life = Life::open(&disk, &rows).unwrap();
    let store = life.store_of(association(LOG)).clone();
    life.pool.run_until(async {
        make(&store, &parsed("/d")).await.unwrap();
        let synced = arrived(&store, &vec![7; INLINE_MAX_BYTES + 1]).await.unwrap();
        let sync = ResumableOp::Keep {
            content: synced.content.clone(),
            base: None,
            from: None,
            synced_by: Some(std::sync::Weak::new()),
        };
        let replace = Step::Publish("/d/f".to_owned(), vec![2]);
        // Run both at once: the synced state is queued, but not applied yet.
        let (kept, replaced) = futures::join!(run_op(&store, 1, "/d/f", sync), take(&store, &replace));
        assert!(kept.unwrap());
        replaced.unwrap();
    });
    assert_eq!(store.list_bin(association(LOG), None, 10).unwrap().len(), 1);
}

#[test]
fn an_account_keeps_so_many_and_all_of_it_ends_in_time() {
    let disk = SimDisk::new(1, Faults::default());
    let rows = MemoryStore::default();
    let mut life = Life::open(&disk, &rows).unwrap();
    let store = life.store_of(association(LOG)).clone();
    let committer = Rc::clone(&life.committers[usize::from(LOG)]);
    let count = |rows: &MemoryStore| rows.dump().keys().filter(|key| key[0] == b'p').count();
    life.pool.run_until(async {
        for number in 0..RESUMABLE_ACCOUNT_MAX_COUNT + 3 {
            let path = format!("/d/f{number}");
            take(&store, &Step::Keep(1, path, vec![1; 10])).await.unwrap();
        }
        take(&store, &Step::Keep(2, "/d/f".to_owned(), vec![1; 200_000]))
            .await
            .unwrap();
    });
    assert_eq!(count(&rows), RESUMABLE_ACCOUNT_MAX_COUNT + 1);
    life.pool.run_until(async {
        committer
            .end_uploads(&|(_, account)| *account == 1, 0)
            .await
            .unwrap();
    });
    assert_eq!(count(&rows), 1);
    let now = filegrid_base::clock::now_ms();
    life.pool.run_until(async {
        committer.end_uploads(&|_| false, now - 60_000).await.unwrap();
        assert_eq!(count(&rows), 1);
        committer.end_uploads(&|_| false, now + 60_000).await.unwrap();
        committer.remove_dead_blobs().await;
    });
    assert_eq!(count(&rows), 0);
    assert!(
        disk.files(|path| path.components().any(|part| part.as_os_str() == "blobs"))
            .is_empty()
    );
    audit_uploads(&rows);
}
