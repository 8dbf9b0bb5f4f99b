//! Moves an association back and forth between two stores, while clients change it and the power fails.

use std::rc::Rc;

use filegrid_base::trusted_clock::TrustedTime;
use filegrid_journal::sim::{play_all, seeds};
use filegrid_tree::{AssociationId, Command, Protocol, Row, TreePath, root_name};
use futures::channel::{mpsc, oneshot};
use futures::{FutureExt as _, StreamExt as _};

use super::client::{Client, publish};
use super::group::{Body, Group};
use crate::ResidenceState::{Arrived, Arriving, Gone, Home, Leaving};
use crate::disk::sim::{Faults, Random, SimDisk};
use crate::kv::MemoryStore;
use crate::simulation::audit::{audit, blobs_in, is_path_bound, large_blobs};
use crate::simulation::life::{Life, association, read};
use crate::{Consumer, MoveLink, MoveSender, Residence, ResidenceState, StoreError, collect_garbage, sweep};

type Call = (Vec<u8>, oneshot::Sender<Result<Vec<u8>, StoreError>>);

impl MoveLink for mpsc::UnboundedSender<Call> {
    async fn call(&mut self, request: &[u8]) -> Result<Vec<u8>, StoreError> {
        let (reply, replied) = oneshot::channel();
        self.unbounded_send((request.to_vec(), reply)).unwrap();
        replied.await.unwrap()
    }
}

fn moved() -> AssociationId {
    association(0)
}

fn residence(state: ResidenceState, generation: u64, attempt: u64) -> Residence {
    Residence {
        state,
        generation,
        created_at: None,
        attempt,
        latest_version: 0,
    }
}

struct Machine {
    disk: SimDisk,
    rows: MemoryStore,
    life: Life,
}

impl Machine {
    fn on(disk: SimDisk, rows: MemoryStore) -> Self {
        let mut life = Life::open(&disk, &rows).unwrap();
        life.pool
            .run_until(sweep(&life.shared, &life.disk, 0, TrustedTime::simulated(0)))
            .unwrap();
        Self { disk, rows, life }
    }

    /// Cuts the power. The tree loses some of its last writes, or is rebuilt from its copy.
    fn restart(&mut self, random: &mut Random) {
        let rebuilt = random.one_in(3).then(|| self.rows.rebuilt()).flatten();
        let keep = random.next_u64();
        let cut = || {
            self.rows
                .power_cut(|batches| usize::try_from(keep % (batches as u64 + 1)).unwrap())
        };
        let rows = rebuilt.unwrap_or_else(cut);
        *self = Self::on(self.disk.power_cycle(Faults::default()), rows);
    }

    fn may_fail_within(&self, operations: u64, random: &mut Random) {
        let crash_at = random.one_in(2).then(|| 1 + random.below(operations));
        self.disk.set_faults(Faults {
            crash_at,
            ..Faults::default()
        });
    }

    fn set(&mut self, state: ResidenceState, generation: u64) {
        let committer = &self.life.committers[0];
        let set = committer.replace_residence(
            moved(),
            committer.residence(moved()),
            Some(residence(state, generation, 0)),
        );
        self.life.pool.run_until(set).unwrap();
    }

    /// Starts a client that replaces one of some directories, and the collection of its garbage.
    fn work(&self, random: &mut Random) {
        let path = format!("/g{}", random.below(4));
        let (store, disk, rows) = (self.life.stores[0].clone(), self.disk.clone(), self.rows.clone());
        let client = Client {
            store,
            disk,
            rows,
            groups: vec![Group::new(moved(), 0, &path)],
            random: Random::new(random.next_u64()),
        };
        let (committer, value) = (Rc::clone(&self.life.committers[0]), random.bytes(1));
        self.life.spawn(async move {
            let delete = Command::Delete {
                paths: vec![TreePath::parse(&path).unwrap()],
                root: TreePath::root(),
            };
            client
                .store
                .commit(moved(), Protocol::Api, delete, Vec::new(), Vec::new())
                .await
                .unwrap();
            let ((), collected) = futures::join!(client.run(), collect_garbage(&committer, 0));
            collected.unwrap();
            let key = Consumer::Mirror.key(&[moved().as_bytes(), &[value[0] % 4]]);
            committer
                .write_consumer_rows(vec![(key, (value[0] > 80).then_some(value))])
                .await
                .unwrap();
        });
    }

    /// Returns all rows but those of the log itself and of the other association.
    ///
    /// The audit checks the path bounds instead: a rebuilt tree may have lower ones.
    fn contents(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        let has = |key: &[u8], part: &[u8]| key.windows(part.len()).any(|window| window == part);
        let is_other = |key: &[u8]| {
            has(key, association(1).as_bytes()) || has(key, root_name(association(1)).as_bytes())
        };
        let rows = super::comparable_rows(&self.rows)
            .into_iter()
            .filter(|(key, _)| !b"absv".contains(&key[0]) && !key.starts_with(b"wz") && !is_other(key));
        rows.filter(|(key, _)| !is_path_bound(key)).collect()
    }

    /// Removes what the move has left, through power cuts, and checks the rest.
    fn clean_and_check(&mut self, random: &mut Random) {
        loop {
            self.may_fail_within(30, random);
            let cleaned = self
                .life
                .pool
                .run_until(self.life.committers[0].clean_after_move(moved()));
            assert!(cleaned.is_ok() || self.disk.is_down(), "{cleaned:?}");
            self.restart(random);
            if cleaned.is_ok() {
                break;
            }
        }
        audit(&self.rows);
        assert_eq!(blobs_in(&self.disk, "blobs"), large_blobs(&self.rows));
        for (_, value) in self.contents().iter().filter(|(key, _)| key[0] == b't') {
            if let Row::File(row) = Row::decode(value).unwrap() {
                let file = self.life.stores[0].pin_row(moved(), row).unwrap().unwrap();
                let bytes = self
                    .life
                    .pool
                    .run_until(read(&self.life.stores[0].read_pinned(moved(), &file)));
                assert_eq!(crc32fast::hash(&bytes), file.row.crc32);
            }
        }
    }
}

/// Runs a step of the source to its end, and `meanwhile` before each of its replies.
fn drive<T: 'static>(
    (source, destination): (&mut Machine, &mut Machine),
    (calls, arriving): (&mut mpsc::UnboundedReceiver<Call>, Residence),
    step: impl Future<Output = T> + 'static,
    mut meanwhile: impl FnMut(&Machine),
) -> T {
    let (task, result) = step.remote_handle();
    source.life.spawn(task);
    loop {
        source.life.pool.run_until_stalled();
        let Some((request, reply)) = calls.next().now_or_never().flatten() else {
            return result.now_or_never().unwrap();
        };
        let life = &mut destination.life;
        meanwhile(source);
        reply
            .send(
                life.pool
                    .run_until(life.stores[1].receive_move(moved(), arriving, request)),
            )
            .unwrap();
    }
}

fn attempt(
    (source, destination): (&mut Machine, &mut Machine),
    arriving: Residence,
    meanwhile: impl FnMut(&Machine),
) -> Result<(), StoreError> {
    let (store, (link, mut calls)) = (source.life.stores[0].clone(), mpsc::unbounded());
    let rounds = async move {
        let mut sender = MoveSender::begin(&store, moved(), link).await?;
        sender.send_changes().await.map(|()| sender)
    };
    let sender = drive((source, destination), (&mut calls, arriving), rounds, meanwhile)?;
    source.set(Leaving, arriving.generation);
    drive(
        (source, destination),
        (&mut calls, arriving),
        sender.finish(arriving.attempt),
        |_| {},
    )
}

#[track_caller]
fn assert_same(left: &[(Vec<u8>, Vec<u8>)], right: &[(Vec<u8>, Vec<u8>)]) {
    let only = |these: &[(Vec<u8>, Vec<u8>)], others: &[_]| {
        let rows = these.iter().filter(|row| !others.contains(*row));
        rows.map(|(key, value)| format!("{}: {}", key.escape_ascii(), value.escape_ascii()))
            .collect::<Vec<_>>()
    };
    assert_eq!(only(left, right), only(right, left));
}

fn play(seed: u64) {
    let random = &mut Random::new(seed);
    let machine = |seed| Machine::on(SimDisk::new(seed, Faults::default()), MemoryStore::with_copies());
    let [mut source, mut destination] = [seed, !seed].map(machine);
    let events = source.life.stores[0].commit(
        moved(),
        Protocol::Api,
        Command::StoreEvents,
        Vec::new(),
        Vec::new(),
    );
    source.life.pool.run_until(events).unwrap();
    for generation in 1..=3 {
        source.work(random);
        for number in 1.. {
            destination.may_fail_within(300, random);
            let mut left = 3;
            let meanwhile = |source: &Machine| {
                if left > 0 && random.one_in(12) {
                    left -= 1;
                    source.work(random);
                }
            };
            let sent = attempt(
                (&mut source, &mut destination),
                residence(Arriving, generation, number),
                meanwhile,
            );
            assert!(sent.is_ok() || destination.disk.is_down(), "{sent:?}");
            if destination.disk.is_down() || random.one_in(2) {
                destination.restart(random);
            }
            if sent.is_ok() {
                break;
            }
            source.set(Home, generation);
        }
        destination.disk.set_faults(Faults::default());
        assert_same(&source.contents(), &destination.contents());
        assert_eq!(
            destination.life.committers[0].residence(moved()).unwrap().state,
            Arrived
        );
        source.restart(random);
        for life in [&mut source.life, &mut destination.life] {
            let late = life.pool.run_until(publish(
                &life.stores[0],
                moved(),
                &[("/late", Body::new(vec![1]))],
            ));
            assert!(matches!(late, Err(StoreError::Moving)), "{late:?}");
        }
        destination.set(Home, generation + 1);
        destination.work(random);
        destination.life.pool.run_until_stalled();
        let contents = destination.contents();
        destination.clean_and_check(random);
        assert_same(&contents, &destination.contents());
        source.set(Gone, generation);
        source.clean_and_check(random);
        assert_eq!(source.contents(), []);
        std::mem::swap(&mut source, &mut destination);
    }
}

#[test]
fn the_first_seeds_move_an_association_whole() {
    play_all(0..2, play);
}

#[test]
#[ignore = "slow"]
fn a_moved_association_is_whole_and_leaves_nothing_behind() {
    play_all(seeds(8), play);
}
