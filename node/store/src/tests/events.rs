//! Consumers of events in the simulation: each knows the tree of an association only from its events.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::rc::Rc;

use filegrid_base::trusted_clock::TrustedTime;
use filegrid_tree::{AssociationId, Command, EventKind, Protocol, TreePath, keys};
use futures::{FutureExt as _, StreamExt as _};

use super::client::publish;
use super::group::{Body, Shown, shown};
use crate::consumer::CONSUMER;
use crate::disk::sim::{Faults, Random, SimDisk, turns};
use crate::kv::{KvStore as _, MemoryStore};
use crate::simulation::audit;
use crate::simulation::life::{Life, association};
use crate::{
    ChecksumJob, Committer, EventLimit, EventLog, EventRetention, Store, StoreError, StoredEvent, Submission,
    sha256_of,
};

/// Number of operations of a consumer in one life.
const STEPS: u32 = 12;
/// Number of events that a consumer reads at once.
const PAGE: usize = 50;

/// Paths with size and CRC32 of a file, or `None` for a directory.
type Tree = BTreeMap<String, Shown>;
/// Keys and values of a consumer's rows.
type ConsumerRows = BTreeMap<Vec<u8>, Vec<u8>>;

/// A consumer of the events of one association.
pub(super) struct Consumer {
    association: AssociationId,
    /// Log of the association.
    pub(super) log: u8,
    /// Sequence of the last event that `tree` contains; `None` while the events are not stored.
    position: Option<u64>,
    tree: Tree,
    /// Sequence of the last event that was applied in the last life, also if events are not stored.
    applied: u64,
    /// Rows that are acknowledged.
    rows: ConsumerRows,
    /// Rows of a write whose outcome is unknown.
    pending: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

pub(super) type SharedConsumer = Rc<RefCell<Consumer>>;

impl Consumer {
    pub(super) fn new(log: u8) -> SharedConsumer {
        Rc::new(RefCell::new(Self {
            association: association(log),
            log,
            position: None,
            tree: Tree::new(),
            applied: 0,
            rows: ConsumerRows::new(),
            pending: Vec::new(),
        }))
    }

    /// Starts with the tree as it is now.
    fn begin(&mut self, log: &EventLog) -> Result<(), StoreError> {
        let last = log.last(self.association)?;
        if let Some(tree) = shown(log.view().as_ref(), self.association, &TreePath::root()) {
            (self.position, self.tree) = (Some(last), tree);
        }
        Ok(())
    }

    /// Applies all events since the last call, and compares the result with the tree.
    fn catch_up(&mut self, log: &EventLog) -> Result<(), StoreError> {
        let Some(mut position) = self.position else {
            return Ok(());
        };
        loop {
            let page = log.after(self.association, position, PAGE)?;
            assert_eq!(page.expired, 0, "events after {position} are missing");
            if page.events.is_empty() {
                assert_eq!(page.last, position, "the last events are missing");
                break;
            }
            for event in &page.events {
                assert_eq!(event.sequence, position + 1, "{event:?} has a wrong sequence");
                position = event.sequence;
                apply(&mut self.tree, event);
                self.position = Some(position);
            }
        }
        if let Some(found) = shown(log.view().as_ref(), self.association, &TreePath::root()) {
            assert_eq!(self.tree, found, "the events up to {position} give another tree");
        }
        Ok(())
    }

    /// Returns the rows if the pending write has happened.
    fn rows_after_write(&self) -> ConsumerRows {
        let mut rows = self.rows.clone();
        for (key, value) in &self.pending {
            match value {
                Some(value) => rows.insert(key.clone(), value.clone()),
                None => rows.remove(key),
            };
        }
        rows
    }

    /// Notes the last event at the end of a life.
    pub(super) fn end(&mut self, rows: &MemoryStore) {
        self.applied = audit::last_event(&rows.dump(), self.association);
    }

    /// Compares events and rows after a start with those before. With `may_lose` the last ones may be lost.
    pub(super) fn recovered(&mut self, log: &EventLog, may_lose: bool) {
        let (view, last) = (log.view(), log.last(self.association).unwrap());
        assert!(
            may_lose || last >= self.applied,
            "event {} was applied, but the sequence continues after {last}",
            self.applied
        );
        assert!(
            may_lose || self.position.is_none_or(|position| position <= last),
            "event {:?} was read, but the sequence continues after {last}",
            self.position
        );
        let mut rows = ConsumerRows::new();
        let (from, to) = (row_key(self.association, 0), row_key(self.association, u8::MAX));
        let scanned = view.scan(&from, &to, &mut |key, value| {
            rows.insert(key.to_vec(), value.to_vec());
            ControlFlow::Continue(())
        });
        scanned.unwrap();
        assert!(
            may_lose || rows == self.rows || rows == self.rows_after_write(),
            "acknowledged rows of a consumer are lost"
        );
        self.rows = rows;
        self.pending.clear();
        let is_stored = view.get(&keys::stores_events(self.association), &mut |_| {});
        let is_stored = is_stored.unwrap();
        assert!(
            may_lose || is_stored || self.position.is_none(),
            "events are no longer stored"
        );
        self.position = self.position.filter(|position| is_stored && *position <= last);
        if is_stored && self.position.is_none() {
            self.begin(log).unwrap();
        }
        self.catch_up(log).unwrap();
    }

    /// Packs all events, removes the oldest ones beyond a size, and checks that the others remain.
    pub(super) fn expire(&self, committer: &Committer, log: &EventLog, max_bytes: u64) {
        let before = log.after(self.association, 0, usize::MAX).unwrap().events;
        tidy(committer, self.association, max_bytes);
        let left = log.after(self.association, 0, usize::MAX).unwrap();
        let first = left.events.first().map_or(left.last + 1, |event| event.sequence);
        assert!(before.ends_with(&left.events), "the wrong events have expired");
        assert_eq!(left.expired, first - 1, "a consumer is not told what has expired");
    }
}

/// Packs all events of an association, and removes the oldest blocks beyond a size.
pub(super) fn tidy(committer: &Committer, association: AssociationId, max_bytes: u64) {
    let limit = EventLimit {
        until: TrustedTime::simulated(0),
        max_bytes,
    };
    let retention = EventRetention {
        now_ms: i64::MAX,
        history: limit,
        consumers: limit,
    };
    while futures::FutureExt::now_or_never(committer.tidy_events(association, &retention))
        .unwrap()
        .unwrap()
    {}
}

fn row_key(association: AssociationId, number: u8) -> Vec<u8> {
    [&[CONSUMER][..], association.as_bytes(), &[number]].concat()
}

/// Applies an event to a tree, and checks that it fits.
fn apply(tree: &mut Tree, event: &StoredEvent) {
    let (path, file) = (event.path.clone(), Some((event.size, event.crc32.unwrap_or(0))));
    let from = event.from.as_deref().unwrap_or_default();
    let is_file = |row: Option<Shown>| matches!(row, Some(Some(_)));
    let fits = match event.kind {
        EventKind::FileCreated => tree.insert(path, file).is_none(),
        EventKind::FileReplaced => is_file(tree.insert(path, file)),
        EventKind::FileMoved => tree.remove(from) == Some(file) && tree.insert(path, file).is_none(),
        EventKind::FileMovedOver => tree.remove(from) == Some(file) && is_file(tree.insert(path, file)),
        EventKind::FileDeleted => is_file(tree.remove(&path)),
        EventKind::DirectoryCreated => tree.insert(path, None).is_none(),
        EventKind::DirectoryMoved => {
            let moved = take_directory(tree, from);
            let is_directory = matches!(moved.first(), Some((_, None)));
            let mut moved = moved.into_iter();
            is_directory && moved.all(|(below, row)| tree.insert(format!("{path}{below}"), row).is_none())
        }
        EventKind::DirectoryDeleted => matches!(take_directory(tree, &path).first(), Some((_, None))),
        // The simulated clients copy nothing.
        EventKind::DirectoryCopied
        | EventKind::PlaceholderCreated
        | EventKind::PlaceholderMoved
        | EventKind::PlaceholderDeleted => false,
    };
    assert!(fits, "{event:?} does not fit the tree before it");
    assert!(event.index < event.count, "{event:?} is not one of its change");
}

/// Removes a directory with its contents, and returns them by their paths below it.
fn take_directory(tree: &mut Tree, path: &str) -> Vec<(String, Shown)> {
    let below = format!("{path}/");
    let is_taken = |held: &&String| *held == path || held.starts_with(&below);
    let taken: Vec<String> = tree.keys().filter(is_taken).cloned().collect();
    let take = |held: String| {
        let row = tree.remove(&held).unwrap();
        (held[path.len()..].to_owned(), row)
    };
    taken.into_iter().map(take).collect()
}

/// A consumer at work in one life.
pub(super) struct ConsumerTask {
    pub(super) consumer: SharedConsumer,
    pub(super) store: Store,
    pub(super) disk: SimDisk,
    pub(super) rows: MemoryStore,
    pub(super) random: Random,
}

impl ConsumerTask {
    /// Enables the events at a random moment, reads them, and stores rows.
    pub(super) async fn run(mut self) {
        let log = self.store.event_log();
        for _ in 0..STEPS {
            turns(self.random.below(150)).await;
            if self.disk.is_down() || self.rows.is_damaged() {
                return;
            }
            let is_following = self.consumer.borrow().position.is_some();
            let done = match self.random.below(4) {
                0 if is_following => self.consumer.borrow_mut().catch_up(&log),
                0 => self.enable(&log).await,
                _ => self.write(&log).await,
            };
            match done {
                Ok(()) | Err(StoreError::Full) => {}
                Err(StoreError::Fenced) => return,
                Err(_) if self.rows.is_damaged() => return,
                Err(error) => panic!("a consumer of events failed: {error}"),
            }
        }
    }

    async fn enable(&self, log: &EventLog) -> Result<(), StoreError> {
        let association = self.consumer.borrow().association;
        let last = log.enable(association).await?;
        assert_eq!(last, log.last(association)?);
        self.consumer.borrow_mut().begin(log)
    }

    async fn write(&mut self, log: &EventLog) -> Result<(), StoreError> {
        let association = self.consumer.borrow().association;
        let random = &mut self.random;
        let mut rows = Vec::new();
        for _ in 0..=random.below(3) {
            let key = row_key(association, u8::try_from(random.below(6)).unwrap());
            let length = usize::try_from(random.below(200)).unwrap();
            let value = (!random.one_in(4)).then(|| random.bytes(length));
            rows.push((key, value));
        }
        self.consumer.borrow_mut().pending.clone_from(&rows);
        let written = log.write(association, rows).await;
        let mut consumer = self.consumer.borrow_mut();
        if written.is_ok() {
            consumer.rows = consumer.rows_after_write();
        }
        // The outcome is unknown only if the log is fenced.
        if !matches!(written, Err(StoreError::Fenced)) {
            consumer.pending.clear();
        }
        written
    }
}

pub(super) fn upload(life: &mut Life, path: &str) {
    let (key, body) = (association(0), Body::new(path.as_bytes().to_vec()));
    let store = life.store_of(key).clone();
    life.pool
        .run_until(publish(&store, key, &[(path, body)]))
        .unwrap();
}

#[test]
fn events_from_before_the_first_consumer_survive_a_power_cut() {
    for keeps_rows in [true, false] {
        let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
        let mut life = Life::open(&disk, &rows).unwrap();
        upload(&mut life, "/a");
        // Creates a directory too.
        upload(&mut life, "/b/c");
        drop(life);
        let rows = rows.power_cut(|batches| if keeps_rows { batches } else { 0 });
        let mut life = Life::open(&disk.power_cycle(Faults::default()), &rows).unwrap();
        let (key, log) = (association(0), life.stores[0].event_log());
        assert_eq!(life.pool.run_until(log.enable(key)).unwrap(), 3);
        upload(&mut life, "/d");
        let page = log.after(key, 0, 10).unwrap();
        assert_eq!((page.expired, page.last), (0, 4));
        let events = page.events.iter();
        let events: Vec<_> = events
            .map(|event| (event.sequence, event.path.as_str()))
            .collect();
        assert_eq!(events, [(1, "/a"), (2, "/b"), (3, "/b/c"), (4, "/d")]);
    }
}

#[test]
fn a_consumer_wakes_once_for_all_new_events() {
    let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
    let mut life = Life::open(&disk, &rows).unwrap();
    let (key, log) = (association(0), life.stores[0].event_log());
    life.pool.run_until(log.enable(key)).unwrap();
    let ((always, mut all), (interests, mut some)) = (log.subscribe(), log.subscribe());
    always.add(key);
    upload(&mut life, "/a");
    upload(&mut life, "/b");
    assert_eq!(all.next().now_or_never(), Some(Some(key)));
    assert_eq!(all.next().now_or_never(), None);
    assert_eq!(some.next().now_or_never(), None);
    let is_woken = Rc::new(Cell::new(false));
    let flag = Rc::clone(&is_woken);
    life.spawn(async move { flag.set(all.next().await == Some(key)) });
    life.pool.run_until_stalled();
    assert!(!is_woken.get(), "a consumer woke without an event");
    interests.add(key);
    upload(&mut life, "/c");
    life.pool.run_until_stalled();
    assert!(is_woken.get());
    assert_eq!(some.next().now_or_never(), Some(Some(key)));
    interests.remove(key);
    upload(&mut life, "/d");
    assert_eq!(some.next().now_or_never(), None);
}

#[test]
fn events_have_the_paths_of_directories_of_their_own_batch() {
    let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
    let mut life = Life::open(&disk, &rows).unwrap();
    let (key, log) = (association(0), life.stores[0].event_log());
    let committer = Rc::clone(&life.committers[0]);
    let commit =
        |command: Command| committer.commit(Submission::new(key, Protocol::Api, command), Vec::new());
    let make = |path: &str| Command::MakeDir {
        path: TreePath::parse(path).unwrap(),
        parents: false,
        existing_ok: false,
    };
    let commits = async {
        futures::join!(
            commit(make("/a")),
            commit(Command::StoreEvents),
            commit(make("/a/b")),
        )
    };
    let (first, enabled, second) = life.pool.run_until(commits);
    assert!(first.is_ok() && enabled.is_ok() && second.is_ok());
    let page = log.after(key, 0, 10).unwrap();
    assert_eq!((page.expired, page.last), (0, 2));
    assert_eq!(page.events[1].path, "/a/b");
    audit::audit(&rows);
}

#[test]
fn an_association_that_is_created_again_does_not_see_old_events() {
    let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
    let mut life = Life::open(&disk, &rows).unwrap();
    let (key, log) = (association(0), life.stores[0].event_log());
    life.pool.run_until(log.enable(key)).unwrap();
    upload(&mut life, "/a");
    upload(&mut life, "/b");
    let committer = Rc::clone(&life.committers[0]);
    life.pool.run_until(committer.remove_all_events(key)).unwrap();
    audit::audit(&rows);
    drop((life, committer));
    let (disk, rows) = (disk.power_cycle(Faults::default()), rows.power_cut(|_| 0));
    let mut life = Life::open(&disk, &rows).unwrap();
    upload(&mut life, "/c");
    let page = life.stores[0].event_log().after(key, 0, 10).unwrap();
    assert_eq!((page.expired, page.last), (2, 3));
    assert_eq!(page.events[0].path, "/c");
    audit::audit(&rows);
}

#[test]
fn late_checksums_expire_with_the_events_of_their_files() {
    let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
    let mut life = Life::open(&disk, &rows).unwrap();
    let (key, log) = (association(0), life.stores[0].event_log());
    life.pool.run_until(log.enable(key)).unwrap();
    let (store, committer) = (life.store_of(key).clone(), Rc::clone(&life.committers[0]));
    let hash_all = |life: &mut Life| {
        let mut job = ChecksumJob::default();
        while life.pool.run_until(store.hash_some_files(&mut job)).unwrap() {}
    };
    let count = || rows.dump().iter().filter(|(key, _)| key[0] == b'k').count();
    // More of them than one step removes.
    (0..600).for_each(|number| upload(&mut life, &format!("/{number}")));
    hash_all(&mut life);
    tidy(&committer, key, u64::MAX);
    upload(&mut life, "/last");
    hash_all(&mut life);
    assert_eq!(count(), 601);
    tidy(&committer, key, 1000);
    assert_eq!(count(), 1);
    let last = log.after(key, 0, 1).unwrap().events.remove(0);
    let checksum = StoredEvent::late_checksum(log.view().as_ref(), key, last.version).unwrap();
    assert_eq!(checksum, Some(StoredEvent::checksum_text(&sha256_of(b"/last"))));
    life.pool.run_until(committer.remove_all_events(key)).unwrap();
    assert_eq!(count(), 0);
}
