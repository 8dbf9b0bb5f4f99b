//! Faults after which a single witness is wrong: machines return from snapshots, and clocks leap.

use std::time::Duration;

use filegrid_base::trusted_clock;
use filegrid_common::calendar::DAY_MS;
use filegrid_common::registry::{Group, GroupChange, RegistryCommand};
use filegrid_meta::cluster_state::restored_row;
use filegrid_meta::state_machine::{MachineSnapshot, StateMachine as _};
use filegrid_store::ChangeSource;
use filegrid_tree::{BinPolicy, Command, Protocol, TreePath};

use super::clients::{ASSOCIATION, send, upload};
use super::faults::{ANSWER_MAX, Fault};
use super::run::{Run, Verdict, operate};
use super::world::{GROUP, NODES, Storage, below, choose, healthy, world};

/// Uploads that are confirmed after a snapshot.
const NEWER_COUNT: u64 = 8;
pub(super) const REPLACED: &str = "the group has replaced the newer replica";
const REFUSAL: &str = "keeps confirmed changes that its primary lacks";

impl Run {
    /// Returns any nodes but one, and perhaps the members, to a snapshot. That one has a replica in sync.
    ///
    /// If the rollback `is_long`, all others return, and that node is away until its replica can be replaced.
    pub(super) async fn roll_back(&mut self, is_long: bool) -> Verdict {
        if is_long {
            self.settings.replace_after_s = 5;
            operate(RegistryCommand::SetReplication(self.settings));
        }
        let (world, groups) = (world(), || NODES.map(|node| world().group(node)));
        let disks = NODES.map(|node| (node, world.machine(node).storage.borrow().snapshot()));
        let (members, before) = (world.member.0.snapshot().unwrap(), groups());
        if below(3) == 0 {
            let node = choose(&NODES);
            self.begin(Fault::Kill, node).await;
            self.switched_off.remove(&node);
            self.settle().await?;
        }
        let count = self.clients.confirmed.get() + NEWER_COUNT;
        self.wait("too few uploads are confirmed", 6 * ANSWER_MAX, |run| {
            run.clients.confirmed.get() >= count
        })
        .await?;
        let keeper = choose(&Vec::from_iter(self.group().in_sync.into_keys()));
        // Nobody would ask a replica of which neither the members nor the restored nodes know.
        let is_known = |group: &Group| group.id == GROUP && group.has_replica(keeper);
        let rolls_members = before.iter().flatten().any(is_known) && (is_long || below(4) > 0);
        let rolled: Vec<_> = disks
            .into_iter()
            .filter(|(node, _)| *node != keeper && (is_long || below(4) > 0))
            .collect();
        // Clients must not build on what a restored node serves while the newer replica is away.
        let is_away = is_long || below(2) == 0;
        self.clients.is_resting.set(is_away);
        let nodes = Vec::from_iter(rolled.iter().map(|(node, _)| *node));
        world.trace.add(format_args!(
            "Rollback of {nodes:?}; members too: {rolls_members}; {keeper} keeps its state; it is away: {is_away}"
        ));
        for node in nodes.into_iter().chain(is_away.then_some(keeper)) {
            self.switch_off(node, below(2) == 0).await;
        }
        if rolls_members {
            restore_members(members, groups() != before);
        }
        for (node, older) in rolled {
            let disk = older.disk.power_cycle(healthy());
            world.machine(node).storage.replace(Storage { disk, ..older });
            self.switched_off.remove(&node);
        }
        if is_away {
            let away_ms = if is_long { 30_000 } else { below(12_000) };
            self.await_return_of(keeper, Duration::from_millis(away_ms)).await;
        }
        self.clients.is_resting.set(false);
        Ok(())
    }

    /// Starts a node late, and chooses its replica if that raises the alarm, as the guide says.
    async fn await_return_of(&mut self, keeper: u64, away: Duration) {
        let refusals = world().trace.count(REFUSAL);
        self.pass(away).await;
        if !self.group().has_replica(keeper) {
            world().trace.add(REPLACED);
        }
        self.switched_off.remove(&keeper);
        self.pass(2 * ANSWER_MAX).await;
        if world().trace.count(REFUSAL) > refusals && !self.group().in_sync.contains_key(&keeper) {
            for node in self.group().in_sync.into_keys() {
                self.begin(Fault::Kill, node).await;
            }
            let change = |change| operate(RegistryCommand::ChangeGroup { id: GROUP, change });
            // The primary may have replaced the replica while it was away.
            let former = self.group().nodes().find(|node| *node != GROUP);
            let surplus = former.filter(|_| !self.group().has_replica(keeper));
            change(GroupChange::AddReplica(keeper));
            change(GroupChange::ForcePrimary(keeper));
            surplus
                .map(GroupChange::RemoveReplica)
                .into_iter()
                .for_each(change);
        }
    }

    /// Lets the clocks of some machines leap by a year, and back. No entry of the bin may expire.
    pub(super) async fn leap_clocks(&mut self) -> Verdict {
        let (world, primary) = (world(), self.group().primary);
        for is_wrong in [false, true, false] {
            for node in NODES {
                let days = if is_wrong && (node == primary || below(2) == 0) {
                    choose(&[-400, 400])
                } else {
                    0
                };
                world
                    .trace
                    .add(format_args!("the clock of {node} differs by {days} days"));
                world.machine(node).clock.set_offset(days * DAY_MS);
            }
            self.pass(Duration::from_millis(below(3000))).await;
            self.delete_and_expire().await?;
        }
        Ok(())
    }

    /// Moves a new file to the bin, and removes the entries that are a day old.
    async fn delete_and_expire(&mut self) -> Verdict {
        let count = send(self.group().primary, async |service| {
            let (path, store) = (TreePath::from_walk("/deleted"), &service.store);
            upload(&service, path.clone(), 1).await.ok()?;
            let bin = BinPolicy {
                keeps_deleted: true,
                keeps_replaced: false,
            };
            let source = ChangeSource {
                bin,
                ..Protocol::Api.into()
            };
            let (paths, root) = (vec![path], TreePath::root());
            let deleted = store.commit(
                ASSOCIATION,
                source,
                Command::Delete { paths, root },
                Vec::new(),
                Vec::new(),
            );
            deleted.await.ok()?;
            store
                .expire_bin(ASSOCIATION, trusted_clock::now().minus_ms(DAY_MS))
                .await
                .ok()?;
            Some(store.list_bin(ASSOCIATION, None, 100).ok()?.len())
        });
        // The role may be moving.
        let Some(count) = count.await.flatten() else {
            return Ok(());
        };
        self.deleted_count += 1;
        if count < self.deleted_count {
            return Err("the bin has lost a file that was deleted today".to_owned());
        }
        Ok(())
    }
}

/// Returns the members to a snapshot.
///
/// If a group has changed since, the operator must use `filegridctl restore`.
fn restore_members(mut snapshot: Box<dyn MachineSnapshot>, uses_restore: bool) {
    let mut install = world().member.0.install().unwrap();
    while let Some(mut chunk) = snapshot.next(1 << 20).unwrap() {
        if uses_restore {
            let rows = chunk.into_iter();
            chunk = rows
                .map(|(key, value)| restored_row(key, value).unwrap())
                .collect();
        }
        install.put(chunk).unwrap();
    }
    install.finish(snapshot.mark().unwrap()).unwrap();
}
