//! Tests upload resources against a model: compaction, kills, power cuts, and trees older than the log.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::LazyLock;

use filegrid_base::error::Error;
use filegrid_base::trusted_clock::TrustedTime;
use filegrid_common::registry::Edit;
use filegrid_journal::sim::{play_all, seeds};
use filegrid_store::disk::sim::{Faults, Random, SimDisk};
use filegrid_store::kv::MemoryStore;
use filegrid_store::log::LogOptions;
use filegrid_store::simulation::audit::audit_uploads;
use filegrid_store::simulation::life::{self, Life, association, read};
use filegrid_store::{Store, UploadState, collect_garbage, sweep};
use filegrid_tree::{AssociationId, Id, Row, TreePath, lookup};

use super::{Bytes, LOG, User, create, resume};
use crate::found_upload::end_upload;

static USER: LazyLock<User> = LazyLock::new(|| User::new(Edit::default()));

/// Path of a part.
const PART: &str = "/";
const STEPS: u64 = 20;
/// Several uploads have the same path at a time.
const PATHS: [&str; 3] = ["/d/a", "/d/b", "/e/a"];
/// A segment has room for the largest inline blob.
const OPTIONS: LogOptions = LogOptions {
    segment_bytes: 512 << 10,
    first_segment_bytes: 512 << 10,
    ..life::OPTIONS
};

/// Model of the files and of the upload resources.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Model {
    files: BTreeMap<String, Vec<u8>>,
    /// Path and received bytes of each unfinished upload.
    uploads: BTreeMap<Id, (String, Vec<u8>)>,
    /// Lengths of the files that uploads have published.
    published: BTreeMap<Id, u64>,
    /// Number of the last event.
    last_event: u64,
}

impl Model {
    fn publish(&mut self, path: &str, bytes: Vec<u8>) {
        self.files.insert(path.to_owned(), bytes);
        self.last_event += 1;
    }
}

#[derive(Debug)]
enum Step {
    /// Creates an upload with its first bytes. They are all if the flag is true.
    Create(String, Vec<u8>, bool),
    /// Appends bytes, which are the last ones if the flag is true.
    Append(Id, Vec<u8>, bool),
    End(Id),
    /// Publishes a file that consists of parts.
    Join(String, Vec<Id>),
}

impl Step {
    fn random(random: &mut Random, model: &Model) -> Self {
        let lengths = [0, 1, 3000, 4096, 9000, 70_000, 150_000, 300_000];
        let length = lengths[usize::try_from(random.below(8)).unwrap()];
        let bytes = random.bytes(length);
        let number = usize::try_from(random.below(4)).unwrap();
        let upload = model.uploads.keys().nth(number).copied();
        let parts = model.uploads.iter().filter(|(_, (path, _))| path == PART);
        let parts: Vec<_> = parts.map(|(id, _)| *id).rev().collect();
        let path = PATHS[usize::try_from(random.below(3)).unwrap()].to_owned();
        match (upload, random.below(13)) {
            (Some(upload), 0..=6) if !parts.contains(&upload) => {
                Self::Append(upload, bytes, random.one_in(4))
            }
            (Some(upload), 7) => Self::End(upload),
            (_, 0..=2) if !parts.is_empty() => Self::Join(path, parts),
            (_, 10..) => Self::Create(PART.to_owned(), bytes, true),
            _ => Self::Create(path, bytes, random.one_in(4)),
        }
    }

    /// Returns the model after the step. `id` is that of a new upload, if the client knows it.
    fn after(&self, before: &Model, id: Option<Id>) -> Model {
        let mut model = before.clone();
        match self {
            Self::Create(path, bytes, true) if path != PART => {
                model.published.extend(id.map(|id| (id, bytes.len() as u64)));
                model.publish(path, bytes.clone());
            }
            Self::Create(path, bytes, _) => {
                model
                    .uploads
                    .extend(id.map(|id| (id, (path.clone(), bytes.clone()))));
            }
            Self::Append(id, more, is_last) => {
                let (path, mut bytes) = model.uploads.remove(id).unwrap();
                bytes.extend_from_slice(more);
                if *is_last {
                    model.published.insert(*id, bytes.len() as u64);
                    model.publish(&path, bytes);
                } else {
                    model.uploads.insert(*id, (path, bytes));
                }
            }
            Self::End(id) => drop(model.uploads.remove(id)),
            Self::Join(path, parts) => {
                let bytes: Vec<_> = parts
                    .iter()
                    .flat_map(|id| model.uploads.remove(id).unwrap().1)
                    .collect();
                model.published.extend(id.map(|id| (id, bytes.len() as u64)));
                model.publish(path, bytes);
            }
        }
        model
    }
}

/// Runs a step, and returns the ID of the upload.
async fn take(store: &Store, step: &Step) -> Result<Id, Error> {
    let files = USER.enter(store);
    let (mut upload, bytes, is_last) = match step {
        Step::Create(path, bytes, is_last) => (create(&files, path), bytes, is_last),
        Step::Append(id, bytes, is_last) => (resume(&files, *id), bytes, is_last),
        Step::End(id) => return end_upload(store, association(LOG), *id).await.map(|()| *id),
        Step::Join(path, parts) => {
            let mut upload = create(&files, path);
            upload.join(parts, "parts".to_owned()).await?;
            return Ok(upload.status()?.id);
        }
    };
    if *is_last {
        upload.set_length(upload.offset() + bytes.len() as u64)?;
    }
    upload.append(Bytes(bytes), Some(bytes.len() as u64)).await?;
    Ok(upload.status()?.id)
}

/// Returns the files, and the state of all uploads that `known` has.
async fn observed(store: &Store, known: &Model) -> Model {
    let key = association(LOG);
    let mut model = Model {
        last_event: store.event_log().last(key).unwrap(),
        ..Model::default()
    };
    for path in PATHS {
        if let Ok(opened) = store.open(key, &TreePath::parse(path).unwrap()) {
            model.files.insert(path.to_owned(), read(&opened.content).await);
        }
    }
    for id in known.uploads.keys().chain(known.published.keys()) {
        match store.upload_state(key, *id).unwrap() {
            Some(UploadState::Unfinished(upload)) => {
                let (bytes, resource) = (read(&upload.content).await, upload.resource);
                assert_eq!(resource.row.size, bytes.len() as u64);
                assert_eq!(resource.row.crc32, crc32fast::hash(&bytes));
                model.uploads.insert(*id, (resource.info.path, bytes));
            }
            Some(UploadState::Published(note)) => drop(model.published.insert(*id, note.length)),
            None => {}
        }
    }
    model
}

/// Stores events from now on, and creates the directories, so that each publication causes one event.
fn prepare(life: &mut Life) -> Model {
    let (key, store) = (association(LOG), life.store_of(association(LOG)).clone());
    life.pool.run_until(store.event_log().enable(key)).unwrap();
    let mut model = Model::default();
    for path in ["/d/first", "/e/first"] {
        let step = Step::Create(path.to_owned(), Vec::new(), true);
        life.pool.run_until(take(&store, &step)).unwrap();
    }
    model.last_event = store.event_log().last(key).unwrap();
    model
}

fn play(seed: u64) {
    let mut random = Random::new(seed);
    let mut disk = SimDisk::new(seed, Faults::default());
    let mut rows = MemoryStore::default();
    let mut life = Life::open_with(&disk, &rows, OPTIONS).unwrap();
    let mut model = prepare(&mut life);
    for _ in 0..4 {
        let store = life.store_of(association(LOG)).clone();
        let committer = Rc::clone(&life.committers[usize::from(LOG)]);
        let swept = sweep(&life.shared, &life.disk, LOG, TrustedTime::simulated(0));
        life.pool.run_until(swept).unwrap();
        audit_uploads(&rows);
        let mut next = None;
        for turn in 0..STEPS {
            let step = Step::random(&mut random, &model);
            let is_last = turn + 1 == STEPS && random.one_in(2);
            if is_last {
                // The power fails during this step.
                disk.set_faults(Faults {
                    crash_at: Some(1 + random.below(12)),
                    ..Faults::default()
                });
            }
            match life.pool.run_until(take(&store, &step)) {
                Ok(id) => model = step.after(&model, Some(id)),
                Err(_) if disk.is_down() => next = Some(step.after(&model, None)),
                Err(error) => panic!("seed {seed}: {step:?}: {error}"),
            }
            if is_last {
                break;
            }
            let found = life.pool.run_until(observed(&store, &model));
            assert!(found == model, "seed {seed}, after step {turn}");
            for turn in 0..2 {
                match life.pool.run_until(collect_garbage(&committer, turn * 4)) {
                    Ok(()) => {}
                    Err(_) if disk.is_down() => break,
                    Err(error) => panic!("seed {seed}: {error}"),
                }
            }
        }
        drop((life, store, committer));
        disk = if random.one_in(2) {
            disk.power_cycle(Faults::default())
        } else {
            disk.kill(Faults::default())
        };
        let keep = random.next_u64();
        rows = rows.power_cut(|batches| usize::try_from(keep % (batches as u64 + 1)).unwrap());
        life = Life::open_with(&disk, &rows, OPTIONS).unwrap();
        let store = life.store_of(association(LOG)).clone();
        let known = next.as_ref().unwrap_or(&model);
        let found = life.pool.run_until(observed(&store, known));
        let is_done = next.as_ref() == Some(&found);
        let before = life.pool.run_until(observed(&store, &model));
        assert!(
            is_done || before == model,
            "seed {seed}: a step was applied in part"
        );
        model = if is_done { found } else { before };
    }
}

#[test]
fn the_first_seeds_continue_their_uploads() {
    play_all(0..4, play);
}

#[test]
#[ignore = "slow"]
fn uploads_continue_after_power_cuts_and_publish_with_one_event() {
    play_all(seeds(60), play);
}

#[test]
fn only_the_request_that_knows_the_length_changes_an_upload() {
    let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
    let mut life = Life::open_with(&disk, &rows, OPTIONS).unwrap();
    let (key, store) = (association(LOG), life.store_of(association(LOG)).clone());
    life.pool.run_until(async {
        let create = Step::Create("/a".to_owned(), vec![1; 10], false);
        let id = take(&store, &create).await.unwrap();
        let open = || resume(&USER.enter(&store), id);
        let (mut first, mut second) = (open(), open());
        second.set_length(12).unwrap();
        let (ours, _) = first.receive(&mut Bytes(&[2]), None, false).await.unwrap();
        let (theirs, _) = second.receive(&mut Bytes(&[3; 2]), None, false).await.unwrap();
        first.store(ours).await.unwrap();
        let published = second.publish(theirs, Vec::new(), String::new()).await;
        assert!(matches!(published, Err(Error::Conflict(_))), "{published:?}");
        assert_eq!(open().offset(), 11);
        let view = store.view();
        let path = TreePath::parse("/a").unwrap();
        assert!(lookup(view.as_ref(), key, &path).unwrap().is_none());
    });
    audit_uploads(&rows);
}

#[test]
fn uploads_end_in_time_and_published_ones_are_forgotten() {
    let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
    let mut life = Life::open_with(&disk, &rows, OPTIONS).unwrap();
    let store = life.store_of(association(LOG)).clone();
    let committer = Rc::clone(&life.committers[usize::from(LOG)]);
    let count = |prefix: u8| rows.dump().keys().filter(|key| key[0] == prefix).count();
    life.pool.run_until(async {
        for number in 0..3 {
            for is_last in [false, true] {
                let create = Step::Create(format!("/{number}"), vec![number; 200_000], is_last);
                take(&store, &create).await.unwrap();
            }
        }
        assert_eq!((count(b'u'), count(b'c')), (3, 3));
        let now_ms = filegrid_base::clock::now_ms();
        for (oldest_ms, left) in [(now_ms - 60_000, 3), (now_ms + 60_000, 0)] {
            let is_over = |_: AssociationId, last_byte_ms: i64| last_byte_ms < oldest_ms;
            assert!(!committer.end_upload_resources(&is_over).await.unwrap());
            let mut cursor = Vec::new();
            committer
                .forget_published_uploads(&mut cursor, oldest_ms)
                .unwrap();
            assert!(cursor.is_empty());
            assert_eq!((count(b'u'), count(b'c')), (left, left));
        }
        committer.remove_dead_blobs().await;
    });
    let blobs = disk.files(|path| path.components().any(|part| part.as_os_str() == "blobs"));
    assert_eq!(blobs.len(), 3, "the files of the published uploads");
    audit_uploads(&rows);
}

#[test]
fn appended_parts_continue_the_same_blob_file() {
    let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
    let mut life = Life::open_with(&disk, &rows, OPTIONS).unwrap();
    let (key, store) = (association(LOG), life.store_of(association(LOG)).clone());
    let blob_bytes = || {
        let blobs = disk.files(|path| path.components().any(|part| part.as_os_str() == "blobs"));
        blobs.iter().map(|(_, bytes)| *bytes).collect::<Vec<_>>()
    };
    life.pool.run_until(async {
        let create = Step::Create("/a".to_owned(), vec![1; 1_000_000], false);
        let id = take(&store, &create).await.unwrap();
        // Whole blocks are in the file, and the rest is in the log.
        assert_eq!(blob_bytes(), [1_000_000 / 4096 * 4096]);
        for _ in 0..200 {
            take(&store, &Step::Append(id, vec![2; 1000], false))
                .await
                .unwrap();
        }
        let extents = |store: &Store| match store.upload_state(key, id).unwrap() {
            Some(UploadState::Unfinished(upload)) => upload.resource.row.extents.len(),
            _ => panic!("the upload is missing"),
        };
        assert!(extents(&store) <= 70, "{} extents", extents(&store));
        take(&store, &Step::Append(id, vec![3; 500_000], true))
            .await
            .unwrap();
        assert_eq!(blob_bytes().len(), 1, "a part was copied to another file");
        let path = TreePath::parse("/a").unwrap();
        let Some(Row::File(row)) = lookup(store.view().as_ref(), key, &path).unwrap() else {
            panic!("the file is missing");
        };
        assert_eq!((row.size, row.extents.len()), (1_700_000, 1));
    });
    audit_uploads(&rows);
}
