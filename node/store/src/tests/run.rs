//! Plays one seed: a few lives of a node, with checks during and between them.

use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use filegrid_base::trusted_clock::TrustedTime;
use filegrid_tree::{Command, Protocol, TreePath};

use super::archive::{Archiver, SimTarget};
use super::client::{Client, publish};
use super::damage::{Flip, highest_mark};
use super::events::{Consumer, ConsumerTask, SharedConsumer};
use super::group::{Body, Contents, Group, Held, SharedGroup, Step};
use super::jobs::{fail_again, run_background_jobs};
use super::reader::{Reader, read};
use crate::disk::sim::{Faults, Random, SimDisk, turns};
use crate::kv::{KvStore as _, MemoryStore};
use crate::log::{Durability, LogOptions, Position};
use crate::scrub::{Scrub, ScrubStep};
use crate::simulation::audit;
use crate::simulation::life::{LOGS, Life, OPTIONS, SHORT_SEGMENT_BYTES, association, data};
use crate::{StoreError, collect_garbage, log_directory, sweep};

const CLIENTS: u64 = 4;
const READERS: u64 = 3;
const LIVES: u32 = 4;
/// Bytes that a start writes besides the logs.
const STATE_BYTES: u64 = 4096;

/// Kind of failure in one life.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trouble {
    None,
    /// The power fails during an operation.
    PowerCut,
    /// Some writes and syncs fail.
    Failing,
    /// The disk fills up.
    FullDisk,
    /// Rows can no longer be read or written.
    DamagedTree,
}

pub(super) struct Run {
    random: Random,
    options: LogOptions,
    disk: SimDisk,
    rows: MemoryStore,
    groups: Vec<SharedGroup>,
    /// Consumers of events, one per association.
    consumers: Vec<SharedConsumer>,
    consumer_random: Random,
    /// Storage target with the content of archived files.
    target: Arc<SimTarget>,
    archive_random: Random,
    /// Ends of the logs, if the last life ended cleanly.
    closed: Option<Vec<Position>>,
    /// Number of flipped bits that were not restored.
    flips: usize,
    /// True if a flipped bit in a log was not restored. A lost tree could not be rebuilt then.
    is_log_damaged: bool,
    /// True if a flipped bit may have lost changes: those that no later batch knew to be durable.
    lossy: bool,
    /// True if the last life ended by a power cut, false if by a kill.
    cut: bool,
}

impl Run {
    pub(super) fn new(seed: u64) -> Self {
        let mut groups = Vec::new();
        for client in 0..CLIENTS {
            for log in 0..LOGS {
                groups.push(Group::new(association(log), log, &format!("/g{client}")));
            }
        }
        let mut random = Random::new(seed);
        let disk = SimDisk::new(seed, Faults::default());
        let durability = match random.below(8) {
            0 => Durability::Relaxed,
            _ => Durability::Commit,
        };
        // Some logs begin with shorter segments.
        let first_segment_bytes = if seed % 8 == 5 {
            SHORT_SEGMENT_BYTES
        } else {
            OPTIONS.segment_bytes
        };
        Self {
            random,
            options: LogOptions {
                durability,
                first_segment_bytes,
                ..OPTIONS
            },
            rows: MemoryStore::with_copies(),
            disk,
            groups,
            consumers: (0..LOGS).map(Consumer::new).collect(),
            consumer_random: Random::new(!seed),
            target: Arc::default(),
            archive_random: Random::new(seed.rotate_left(32)),
            closed: None,
            flips: 0,
            is_log_damaged: false,
            lossy: false,
            cut: false,
        }
    }

    pub(super) fn play(mut self) {
        for _ in 0..LIVES {
            self.life();
        }
        // A second recovery must find the same.
        drop(self.recover());
        let first = self.rows.dump();
        self.disk = self.disk.power_cycle(Faults::default());
        drop(self.recover());
        assert!(first == self.rows.dump(), "recovering twice differs");
    }

    fn life(&mut self) {
        let trouble = match self.random.below(7) {
            0 => Trouble::Failing,
            1 => Trouble::FullDisk,
            2 => Trouble::None,
            3 => Trouble::DamagedTree,
            _ => Trouble::PowerCut,
        };
        let mut life = self.recover_from_damage();
        let trouble = match trouble {
            Trouble::DamagedTree if self.is_log_damaged => Trouble::None,
            other => other,
        };
        self.expire_events(&life);
        if trouble == Trouble::FullDisk {
            // Let the node write its reserve while there is room.
            life.pool.run_until_stalled();
        }
        self.rows.count_bytes(self.disk.others_bytes());
        let faults = self.faults(trouble);
        self.disk.set_faults(faults);
        if trouble == Trouble::DamagedTree {
            let most = [300, 3000, 30_000][usize::try_from(self.random.below(3)).unwrap()];
            self.rows.fail_after(Some(self.random.below(most)));
        }
        self.spawn_all(&life, trouble);
        life.pool.run_until_stalled();
        let well = !self.disk.is_down() && !life.is_fenced() && !self.rows.is_damaged();
        self.rows.fail_after(None);
        if well && trouble == Trouble::FullDisk {
            self.cure(&mut life);
        }
        if well && trouble != Trouble::Failing {
            self.tidy_up(&mut life);
        }
        self.closed = None;
        if well && self.random.one_in(2) {
            self.stop(&mut life, trouble);
        }
        drop(life);
        self.end(trouble);
    }

    fn faults(&mut self, trouble: Trouble) -> Faults {
        let random = &mut self.random;
        match trouble {
            Trouble::None | Trouble::DamagedTree => Faults::default(),
            Trouble::PowerCut => Faults {
                crash_at: Some(5 + random.below(500)),
                ..Faults::default()
            },
            Trouble::Failing => Faults {
                fail_at: Some(1 + random.below(300)),
                ..Faults::default()
            },
            Trouble::FullDisk => Faults {
                capacity_bytes: Some(self.disk.used_bytes() + random.below(3 << 20)),
                ..Faults::default()
            },
        }
    }

    /// Ends a life by a kill or a power cut, sometimes in the middle of a write.
    ///
    /// A full disk sometimes stays full.
    fn end(&mut self, trouble: Trouble) {
        for consumer in &self.consumers {
            consumer.borrow_mut().end(&self.rows);
        }
        self.cut = self.random.one_in(2);
        self.disk = if self.cut {
            self.disk.power_cycle(Faults::default())
        } else {
            self.disk.kill(Faults::default())
        };
        if trouble == Trouble::FullDisk && self.random.one_in(2) {
            self.disk.set_faults(Faults {
                capacity_bytes: Some(self.disk.used_bytes() + STATE_BYTES),
                ..Faults::default()
            });
        }
        let keep = self.random.next_u64();
        let is_lost = trouble == Trouble::DamagedTree || self.random.one_in(8) && !self.is_log_damaged;
        let rebuilt = is_lost.then(|| self.rows.rebuilt()).flatten();
        self.rows = rebuilt.unwrap_or_else(|| {
            self.rows
                .power_cut(|batches| usize::try_from(keep % (batches as u64 + 1)).unwrap())
        });
    }

    fn spawn_clients(&mut self, life: &Life) {
        for number in 0..CLIENTS {
            let store = life.stores[usize::try_from(number).unwrap() % life.stores.len()].clone();
            let mine = usize::try_from(number).unwrap() * usize::from(LOGS);
            let client = Client {
                store,
                disk: self.disk.clone(),
                rows: self.rows.clone(),
                groups: self.groups[mine..mine + usize::from(LOGS)].to_vec(),
                random: Random::new(self.random.next_u64()),
            };
            life.spawn(client.run());
        }
    }

    fn spawn_consumers(&mut self, life: &Life) {
        for consumer in &self.consumers {
            let task = ConsumerTask {
                consumer: Rc::clone(consumer),
                store: life.stores[0].clone(),
                disk: self.disk.clone(),
                rows: self.rows.clone(),
                random: Random::new(self.consumer_random.next_u64()),
            };
            life.spawn(task.run());
        }
    }

    /// Removes old events at some starts.
    fn expire_events(&mut self, life: &Life) {
        for consumer in &self.consumers {
            let consumer = consumer.borrow();
            if self.consumer_random.one_in(3) {
                let committer = &life.committers[usize::from(consumer.log)];
                let max_bytes = self.consumer_random.below(5000);
                consumer.expire(committer, &life.stores[0].event_log(), max_bytes);
            }
        }
    }

    fn spawn_all(&mut self, life: &Life, trouble: Trouble) {
        self.spawn_clients(life);
        self.spawn_consumers(life);
        let archiver = Archiver {
            client: life.shared.client(),
            target: Arc::clone(&self.target),
            disk: self.disk.clone(),
            rows: self.rows.clone(),
            groups: self.groups.clone(),
            random: Random::new(self.archive_random.next_u64()),
        };
        life.spawn(archiver.run());
        for number in 0..READERS {
            let reader = Reader {
                store: life.stores[usize::try_from(number).unwrap() % life.stores.len()].clone(),
                disk: self.disk.clone(),
                rows: self.rows.clone(),
                groups: self.groups.clone(),
                random: Random::new(self.random.next_u64()),
            };
            life.spawn(reader.run(20));
        }
        for log in 0..LOGS {
            let at = usize::from(log);
            let (committer, store) = (Rc::clone(&life.committers[at]), life.stores[at].clone());
            life.spawn(run_background_jobs(committer, store, self.rows.clone()));
            let (shared, disk) = (life.shared.clone(), Rc::clone(&life.disk));
            let late = self.random.below(400);
            life.spawn(async move {
                turns(late).await;
                // The next start repeats a failed sweep.
                let _ = sweep(&shared, &disk, log, TrustedTime::simulated(0)).await;
            });
        }
        if trouble == Trouble::Failing {
            let (disk, random) = (self.disk.clone(), Random::new(self.random.next_u64()));
            life.spawn(fail_again(disk, random));
        }
    }

    /// Stops the node cleanly. Sometimes the next start finds older rows, as from a backup.
    fn stop(&mut self, life: &mut Life, trouble: Trouble) {
        let keep = self.random.next_u64();
        let older = self
            .rows
            .power_cut(|batches| usize::try_from(keep % (batches as u64 + 1)).unwrap());
        if self.random.one_in(2) {
            // Late clients must be refused, since their changes would come after the end of the log.
            let view = life.stores[0].view();
            for group in &self.groups {
                let mut group = group.borrow_mut();
                let end = audit::end_of(&self.rows, group.log);
                group.decide(view.as_ref(), end);
            }
            self.spawn_clients(life);
            let some = self.random.below(40);
            life.pool.run_until(turns(some));
        }
        match life.close() {
            Ok(closed) => {
                life.pool.run_until_stalled();
                self.closed = Some(closed);
                if self.random.one_in(2) {
                    self.rows = older;
                }
            }
            Err(error) => assert!(trouble != Trouble::None, "cannot stop the node: {error}"),
        }
    }

    /// Starts the node, and compares its content with the model.
    fn recover(&mut self) -> Life {
        let mut life = match Life::open_with(&self.disk, &self.rows, self.options) {
            Ok(life) => life,
            Err(StoreError::Refused(_)) if self.has_no_room() => {
                self.disk.set_faults(Faults::default());
                return self.recover();
            }
            Err(error) => panic!("cannot open the store: {error}"),
        };
        self.disk.set_faults(Faults::default());
        self.verify(&mut life, None);
        life
    }

    /// Returns true if all segments of a log are in use and the disk has no room for another.
    fn has_no_room(&self) -> bool {
        let full = self.disk.free_bytes() < u64::from(OPTIONS.segment_bytes);
        full && (0..LOGS).any(|log| audit::segments_in_use(&self.rows, log) == segments(&self.disk, log))
    }

    /// Starts the node, sometimes after a bit has flipped.
    fn recover_from_damage(&mut self) -> Life {
        if self.is_relaxed() {
            // No batch knows that another is durable, so damage looks like a power cut.
            return self.recover();
        }
        if let Some(flip) = self.flip_behind_the_end() {
            self.is_refused(flip);
            return self.recover();
        }
        let flip = self
            .random
            .one_in(3)
            .then(|| Flip::anywhere(&self.disk, &mut self.random));
        let Some(flip) = flip.flatten() else {
            return self.recover();
        };
        let marks: Vec<_> = (0..LOGS).map(|log| highest_mark(&self.disk, log)).collect();
        let mut life = match Life::open_with(&self.disk, &self.rows, self.options) {
            Ok(life) => life,
            Err(StoreError::Damaged(_)) => {
                self.is_refused(flip);
                return self.recover();
            }
            // The disk is also full.
            Err(StoreError::Refused(_)) => {
                flip.heal();
                return self.recover();
            }
            Err(error) => panic!("{flip:?}: {error}"),
        };
        self.disk.set_faults(Faults::default());
        for log in 0..LOGS {
            let (end, mark) = (audit::end_of(&self.rows, log), marks[usize::from(log)]);
            assert!(
                end >= mark,
                "{flip:?}: a batch knows that change {mark} is durable, but the log ends at {end}"
            );
        }
        self.flips += 1;
        self.is_log_damaged |= flip.batch.is_some();
        self.verify(&mut life, Some(&flip));
        life
    }

    /// Flips a bit in the last batch of a cleanly closed log, if the rows still need that batch.
    fn flip_behind_the_end(&mut self) -> Option<Flip> {
        let closed = self.closed.take()?;
        let log = u8::try_from(self.random.below(u64::from(LOGS))).unwrap();
        let closed = closed[usize::from(log)];
        (audit::noted(&self.rows, log) != Some(closed))
            .then(|| Flip::behind(&self.disk, log, &closed, &mut self.random))
            .flatten()
    }

    /// Checks that the node refuses to start and names the place, until the bit is restored.
    fn is_refused(&self, flip: Flip) {
        for _ in 0..2 {
            match Life::open_with(&self.disk, &self.rows, self.options) {
                Err(StoreError::Damaged(place)) => {
                    assert!(
                        place.contains("segment") && place.contains("byte"),
                        "{flip:?}: {place}"
                    );
                }
                Err(error) => panic!("{flip:?}: {error}"),
                Ok(_) => panic!("{flip:?} was taken for a torn tail"),
            }
        }
        flip.heal();
    }

    fn is_relaxed(&self) -> bool {
        self.options.durability == Durability::Relaxed
    }

    /// Returns true if the power was cut on a log that is not synced.
    ///
    /// Rows and log may have lost different changes then. A file of the last life may be listed although its
    /// bytes are lost, and reading it must fail.
    fn is_at_chance(&self) -> bool {
        self.cut && self.is_relaxed()
    }

    /// Checks that nothing is lost that must be there.
    ///
    /// A flipped bit damages one file, and reading that must fail. In the last batches, which no other batch
    /// knows to be durable, it looks like a power cut, and their changes are lost.
    fn verify(&mut self, life: &mut Life, flip: Option<&Flip>) {
        life.shared.set_remote_store(Arc::clone(&self.target) as _);
        audit::audit(&self.rows);
        let view = life.stores[0].view();
        let may_lose = |log| {
            let end = audit::end_of(&self.rows, log);
            self.is_at_chance() || flip.is_some_and(|flip| flip.may_lose(log, end))
        };
        let mut lost = false;
        for group in &self.groups {
            let mut group = group.borrow_mut();
            let end = audit::end_of(&self.rows, group.log);
            let may_lose = may_lose(group.log);
            lost |= group.recovered(view.as_ref(), end, may_lose);
        }
        for consumer in &self.consumers {
            let mut consumer = consumer.borrow_mut();
            let may_lose = may_lose(consumer.log);
            consumer.recovered(&life.stores[0].event_log(), may_lose);
        }
        self.lossy |= lost;
        let mut damaged = 0;
        for group in &self.groups {
            let group = group.borrow();
            let store = life.store_of(group.association).clone();
            for (path, body) in &group.acknowledged().files {
                let found = life.pool.run_until(read(&store, group.association, path));
                if found
                    .as_ref()
                    .is_ok_and(|found| found.as_ref() == Some(&body.bytes))
                {
                    assert!(!body.damaged.get(), "{path} was damaged before");
                    body.settled.set(true);
                    continue;
                }
                match found {
                    Ok(Some(found)) => found_by_the_scrub(life, &group, path, body, &found),
                    Err(StoreError::Damaged(_)) => {}
                    found => panic!("{path} does not read as {body:?}: {found:?}"),
                }
                assert!(
                    flip.is_some() || !body.settled.get() || body.damaged.get(),
                    "{path} was lost, though an earlier start had it"
                );
                damaged += u32::from(!body.damaged.replace(true));
            }
        }
        let most = if lost || self.is_at_chance() {
            u32::MAX
        } else {
            u32::from(flip.is_some())
        };
        assert!(damaged <= most, "{flip:?} has damaged {damaged} files");
    }

    /// Checks that deletes work on a full disk, and that it takes uploads afterwards.
    fn cure(&mut self, life: &mut Life) {
        self.settle(life);
        for group in self.groups.clone() {
            let (key, path) = (group.borrow().association, group.borrow().tree_path());
            let command = Command::Delete {
                paths: vec![path],
                root: TreePath::root(),
            };
            let store = life.store_of(key).clone();
            let done = store.commit(key, Protocol::Api, command, Vec::new(), Vec::new());
            let id = life.pool.run_until(done);
            let id = id.unwrap_or_else(|error| panic!("cannot delete on a full disk: {error}"));
            let mut group = group.borrow_mut();
            group.pending = None;
            let emptied = Held::since(id.sequence, Contents::default());
            group.history.push(emptied);
        }
        for log in 0..LOGS {
            let (key, store) = (association(log), life.stores[usize::from(log)].clone());
            let done = store.commit(key, Protocol::Api, Command::EmptyBin, Vec::new(), Vec::new());
            let done = life.pool.run_until(done);
            assert!(done.is_ok(), "cannot empty a bin on a full disk: {done:?}");
        }
        self.settle(life);
        for group in self.groups.clone() {
            let mut group = group.borrow_mut();
            let (path, body) = (format!("{}/f0", group.path), Body::new(self.random.bytes(5000)));
            let store = life.store_of(group.association).clone();
            let file = [(path.as_str(), Rc::clone(&body))];
            let done = life.pool.run_until(publish(&store, group.association, &file));
            let id = done.unwrap_or_else(|error| panic!("cannot upload to an empty disk: {error}"));
            let after = group.acknowledged().after(&Step::Publish(vec![(path, body)]));
            group.history.push(Held::since(id.sequence, after.unwrap()));
        }
    }

    /// Runs the background jobs until they have nothing left to do.
    fn settle(&self, life: &mut Life) {
        for turn in 0..40 {
            for committer in &life.committers {
                if let Err(error) = life.pool.run_until(collect_garbage(committer, 4 * turn)) {
                    assert!(
                        committer.is_fenced() || self.disk.is_down(),
                        "a background job failed: {error}"
                    );
                    return;
                }
            }
            life.pool.run_until_stalled();
        }
    }

    /// Runs the background jobs, and checks that all unused files are removed.
    fn tidy_up(&mut self, life: &mut Life) {
        self.settle(life);
        if self.disk.is_down() {
            return;
        }
        audit::audit(&self.rows);
        assert_eq!(audit::detached(&self.rows), 0, "directories were not purged");
        let gone = audit::blobs_in(&self.disk, "damaged");
        assert!(
            gone.len() <= self.flips,
            "intact blobs were moved to damaged/: {gone:?}"
        );
        let (found, known) = (
            audit::blobs_in(&self.disk, "blobs"),
            audit::large_blobs(&self.rows),
        );
        let missing: Vec<_> = known
            .difference(&found)
            .filter(|blob| !gone.contains(*blob))
            .collect();
        assert!(self.lossy || missing.is_empty(), "blobs are missing: {missing:?}");
        let left: Vec<_> = found.difference(&known).collect();
        assert!(left.is_empty(), "unused blobs were not removed: {left:?}");
    }
}

/// Checks that the scrub finds a large blob with wrong content.
fn found_by_the_scrub(life: &mut Life, group: &Group, path: &str, body: &Body, found: &[u8]) {
    let sum = crc32fast::hash(found);
    assert_ne!(
        sum, body.crc32,
        "{path} has wrong content with the right checksum"
    );
    let store = life.store_of(group.association).clone();
    let mut scrub = Scrub::default();
    while life.pool.run_until(store.scrub_step(&mut scrub)).unwrap() != ScrubStep::Round {}
    let found = life.pool.run_until(read(&store, group.association, path));
    assert!(
        matches!(found, Err(StoreError::Damaged(_))),
        "{path}: the scrub did not find the damage"
    );
}

/// Returns the number of a log's segments.
fn segments(disk: &SimDisk, log: u8) -> usize {
    let directory = log_directory(&data(), log).join("log");
    let is_one = |path: &Path| {
        path.parent() == Some(&directory) && path.extension().is_some_and(|extension| extension == "seg")
    };
    disk.files(is_one).len()
}
