//! Random faults of real processes, links and disks, under load by all protocols.
//!
//! Each association has a webhook, a mirror and a retention rule. `SEED` chooses the faults, and `FILEGRID_FAULTS`
//! their number. With a seed that is a multiple of 4 there are three nodes and three replicas, otherwise two. The test
//! prints the longest time without an answer for each fault. Each fourth fault comes while the associations move.
//!
//! The faults are kills, `SIGSTOP`, cut cables, one-way partitions, a deleted `DATA`, a full disk, a failing disk, a
//! changed byte, and a restart of all members. A fault lasts until the groups answer in spite of it. In the end, files,
//! events, deliveries and objects must match the history of the requests.

mod audit;
mod journey;
mod load;
mod soak;

use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use filegrid_harness::signal::Signal;
use filegrid_harness::{blobs, poll};
use filegrid_journal::sim::Random;

use self::audit::{CANARY_BYTES, Consumers};
use self::load::Load;
use crate::netns::net::HUB;
use crate::netns::site::{Program, Site, Volume, curl};

/// Time for which most faults last at least: longer than a failover.
const DURATION: Duration = Duration::from_secs(7);
/// Time after which the test gives up. A slow machine must not fail it.
const PATIENCE: Duration = Duration::from_secs(180);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Kill,
    KillAndRestart,
    Suspend,
    CutCable,
    OneWayPartition,
    DeleteData,
    FullDisk,
    FailingDisk,
    ChangedByte,
    RestartMembers,
}

use Fault::{
    ChangedByte, CutCable, DeleteData, FailingDisk, FullDisk, Kill, KillAndRestart, OneWayPartition,
    RestartMembers, Suspend,
};

#[rustfmt::skip]
const FAULTS: [Fault; 10] = [
    Kill, KillAndRestart, Suspend, CutCable, OneWayPartition, DeleteData, FullDisk, FailingDisk, ChangedByte,
    RestartMembers,
];

#[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
fn pause(time: Duration) {
    std::thread::sleep(time);
}

#[allow(clippy::disallowed_methods, reason = "the test measures real time")]
fn now() -> Instant {
    Instant::now()
}

#[track_caller]
fn wait(what: &str, mut is_so: impl FnMut() -> bool) {
    let begun = now();
    while !is_so() {
        assert!(begun.elapsed() < PATIENCE, "gave up waiting until {what}");
        pause(Duration::from_millis(500));
    }
}

/// Waits until each group has answered after this moment.
fn wait_for_answers(load: &Load) {
    let begun = now();
    let has_answered = |customer: &load::Customer| customer.answers.lock().unwrap().0 > begun;
    wait("all groups answer", || load.customers.iter().all(has_answered));
}

/// Lets a fault last until the groups answer in spite of it.
fn endure(load: &Load) {
    pause(DURATION);
    wait_for_answers(load);
}

/// Cluster under test.
struct Trial<'a> {
    site: &'a mut Site,
    volumes: &'a [Volume],
    load: &'a Load,
    random: Random,
    plan: &'a Plan,
}

impl Trial<'_> {
    /// Starts all processes that have ended, and waits until the groups have their replicas and answer.
    fn settle(&mut self) {
        let mut before = Vec::new();
        wait("all groups have their replicas, and nothing moves", || {
            self.site
                .machines
                .iter_mut()
                .for_each(|machine| machine.start_all());
            let groups = self.configurations();
            if Site::has_all_copies(&groups, self.volumes.len()) && self.have_moves_ended() {
                wait_for_answers(self.load);
                // A role may have moved during that wait, and left its group with one copy.
                return std::mem::replace(&mut before, groups) == before && self.configurations() == before;
            }
            before.clear();
            false
        });
    }

    /// Returns the groups without their sizes, which the load keeps changing.
    fn configurations(&self) -> Vec<serde_json::Value> {
        let mut groups = self.site.groups();
        for group in &mut groups {
            group["bytes"].take();
        }
        groups
    }

    fn have_moves_ended(&self) -> bool {
        let listed = self.site.operator(&["group", "list"]);
        listed.is_some_and(|listed| listed["moves"] == serde_json::json!([]))
    }

    fn cause(&mut self, fault: Fault, index: usize) {
        let (machine, volume) = (&mut self.site.machines[index], &self.volumes[index]);
        let (host, net) = (machine.host, Arc::clone(&self.site.net));
        match fault {
            Kill => {
                machine.end(Program::Node, Signal::KILL);
                endure(self.load);
            }
            KillAndRestart => machine.end(Program::Node, Signal::KILL),
            Suspend => {
                machine.signal(Program::Node, Signal::STOP);
                pause(self.plan.suspension);
                machine.signal(Program::Node, Signal::CONT);
            }
            CutCable => {
                net.disconnect(host);
                endure(self.load);
                net.reconnect(host);
            }
            OneWayPartition => {
                let others = [host % 3 + 1, (host + 1) % 3 + 1];
                let others = &others[..=usize::from(self.random.one_in(2))];
                let is_outward = self.random.one_in(2);
                let links = others
                    .iter()
                    .map(|&other| if is_outward { (host, other) } else { (other, host) });
                links.clone().for_each(|(from, to)| net.drop_packets(from, to));
                endure(self.load);
                links.for_each(|(from, to)| net.pass_packets(from, to));
            }
            DeleteData => self.delete_data(index),
            FullDisk => {
                volume.fill();
                endure(self.load);
                volume.clear();
            }
            FailingDisk => {
                volume.fail();
                endure(self.load);
                machine.end(Program::Node, Signal::KILL);
                volume.repair();
            }
            ChangedByte => self.change_byte(index),
            RestartMembers => {
                let machines = self.site.machines.iter_mut();
                machines.for_each(|machine| machine.end(Program::Member, Signal::KILL));
                pause(Duration::from_secs(2));
            }
        }
    }

    fn delete_data(&mut self, index: usize) {
        self.site.machines[index].end(Program::Node, Signal::KILL);
        // The command of a new primary may still be on its way.
        pause(Duration::from_secs(1));
        let id = self.site.machines[index].id();
        let groups = self.site.groups();
        // The role may have just returned to this node. The loss of the only replica in sync would be a second fault.
        if groups.is_empty()
            || groups
                .iter()
                .any(|group| group["primary"] == id && group["in_sync"] == 1)
        {
            return println!("kept DATA, which had the only replica in sync");
        }
        for entry in std::fs::read_dir(self.site.machines[index].data()).unwrap() {
            let path = entry.unwrap().path();
            std::fs::remove_dir_all(&path)
                .or_else(|_| std::fs::remove_file(&path))
                .unwrap();
        }
    }

    /// Changes a byte of a large file on one node, and waits for its repair.
    fn change_byte(&mut self, index: usize) {
        let machine = &mut self.site.machines[index];
        let is_canary =
            |path: &std::path::PathBuf| path.metadata().is_ok_and(|file| file.len() == CANARY_BYTES);
        let mut canaries = Vec::new();
        wait("the sources of moves have erased their copies", || {
            canaries = blobs(&machine.data()).into_iter().filter(is_canary).collect();
            canaries.len() == self.load.customers.len()
        });
        canaries.sort();
        let path = &canaries[usize::try_from(self.random.below(canaries.len() as u64)).unwrap()];
        let offset = self.random.below(CANARY_BYTES);
        let read = || {
            std::fs::read(path)
                .ok()
                .map(|bytes| bytes[usize::try_from(offset).unwrap()])
        };
        let (right, file) = (
            read().unwrap(),
            std::fs::File::options().write(true).open(path).unwrap(),
        );
        file.write_all_at(&[!right], offset)
            .and_then(|()| file.sync_all())
            .unwrap();
        // A backup searches for damage soon after its start.
        machine.end(Program::Node, Signal::TERM);
        machine.start_all();
        wait("the byte is repaired", || {
            // A primary finds it during a download over TLS, which passes through the process.
            for customer in &self.load.customers {
                let bearer = format!("Authorization: Bearer {}", customer.token);
                let (status, bytes) = self
                    .site
                    .net
                    .at(HUB, || curl(&["https://10.0.0.1/dav/canary", "-H", &bearer]));
                assert!(
                    status != 200 || bytes == audit::canary(),
                    "a download has wrong bytes"
                );
            }
            pause(Duration::from_millis(500));
            read() == Some(right)
        });
    }

    /// Begins to move each association to the node of the other, and returns in a random phase of that.
    fn swap_homes(&mut self) {
        let listed = self.site.operator(&["association", "list"]).unwrap();
        let all = listed.as_array().unwrap();
        for (association, other) in all.iter().zip(all.iter().rev()) {
            let (key, to) = (
                association["associationKey"].as_str().unwrap(),
                other["home"].as_str().unwrap(),
            );
            poll(|| {
                self.site
                    .operator(&["association", "move", key, to, "--wait", "0"])
                    .is_some()
            });
        }
        pause(Duration::from_millis(self.random.below(1200)));
    }

    /// Causes a fault, waits for the recovery, and prints the longest time without an answer.
    fn suffer(&mut self, fault: Fault) {
        let ends_node = matches!(
            fault,
            Kill | KillAndRestart | DeleteData | FailingDisk | ChangedByte
        );
        let count = if ends_node {
            self.plan.mortal_nodes
        } else {
            self.plan.nodes
        };
        let index = usize::try_from(self.random.below(count as u64)).unwrap();
        let answers = || {
            self.load
                .customers
                .iter()
                .map(|customer| customer.answers.lock().unwrap())
        };
        answers().for_each(|mut answers| answers.1 = Duration::ZERO);
        let begun = now();
        let has_moves = fault != ChangedByte && self.random.one_in(4);
        if has_moves {
            self.swap_homes();
        }
        let host = self.site.machines[index].host;
        self.load.failing_host.store(host, Ordering::Relaxed);
        self.cause(fault, index);
        self.settle();
        self.load.failing_host.store(0, Ordering::Relaxed);
        let answers = self
            .load
            .customers
            .iter()
            .map(|customer| customer.answers.lock().unwrap().1);
        let (gap, took) = (
            answers.max().unwrap().as_secs_f64(),
            begun.elapsed().as_secs_f64(),
        );
        println!(
            "{fault:?} on host {}{}: no answer for {gap:.1} s, recovered after {took:.1} s",
            index + 1,
            if has_moves { " during moves" } else { "" }
        );
    }
}

/// Ends the load also after a panic.
struct Ending<'a>(&'a Load);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Ordering::Relaxed);
    }
}

struct Plan {
    nodes: usize,
    /// Number of nodes, from the first, whose process a fault may end.
    mortal_nodes: usize,
    faults: u32,
    /// Time for which a process is suspended.
    suspension: Duration,
}

fn seed() -> u64 {
    std::env::var("SEED").map_or(1, |text| text.parse().unwrap())
}

impl Plan {
    fn new(nodes: usize, faults: u32, suspension: Duration) -> Self {
        Self {
            nodes,
            mortal_nodes: nodes,
            faults: std::env::var("FILEGRID_FAULTS").map_or(faults, |text| text.parse().unwrap()),
            suspension,
        }
    }
}

/// Cluster with its customers.
struct Stage {
    site: Site,
    volumes: Vec<Volume>,
    consumers: Consumers,
    load: Arc<Load>,
}

impl Stage {
    fn new(&Plan { nodes, .. }: &Plan) -> Self {
        let mut site = Site::new();
        let volumes: Vec<_> = site.machines[..nodes]
            .iter()
            .map(|machine| Volume::at(&machine.data()))
            .collect();
        site.install();
        let invitation = site.begin_cluster();
        site.join(1, &invitation, true);
        site.complete(nodes == 3);
        poll(|| {
            site.operator(&["cluster", "set", "replicas", &nodes.to_string()])
                .is_some()
        });
        wait("the groups begin", || Site::has_all_copies(&site.groups(), nodes));
        let (consumers, customers) = Consumers::set_up(&site);
        let load = Arc::new(Load::new(customers, site.directory.path()));
        Self {
            site,
            volumes,
            consumers,
            load,
        }
    }

    /// Causes the faults under load, each kind once in every ten. `after` gets the number of each, from 1.
    fn endure(&mut self, plan: &Plan, mut after: impl FnMut(u32, &Site)) {
        let (load, net) = (&*self.load, &Arc::clone(&self.site.net));
        std::thread::scope(|scope| {
            let (mut random, _ending) = (Random::new(seed()), Ending(load));
            for (customer, host) in load
                .customers
                .iter()
                .flat_map(|customer| (1..).take(plan.nodes).map(move |host| (customer, host)))
            {
                scope.spawn(move || net.at(HUB, || load.probe(customer, host)));
                let seed = random.next_u64();
                scope.spawn(move || net.at(HUB, || load.work(customer, host, seed)));
            }
            let mut trial = Trial {
                site: &mut self.site,
                volumes: &self.volumes,
                load,
                random,
                plan,
            };
            let mut left = Vec::new();
            for number in 1..=plan.faults {
                // A role may return long after the last fault.
                trial.settle();
                if left.is_empty() {
                    left = FAULTS.into();
                }
                let fault = left.swap_remove(usize::try_from(trial.random.below(left.len() as u64)).unwrap());
                trial.suffer(fault);
                self.consumers.start_rules(trial.site, load);
                after(number, trial.site);
            }
            let counts = load.customers.iter().flat_map(|customer| &customer.done);
            wait("each protocol has worked", || {
                counts.clone().all(|count| count.load(Ordering::Relaxed) > 0)
            });
        });
    }
}

impl Drop for Stage {
    /// The directory can go only after its mounts, and these after the processes.
    fn drop(&mut self) {
        self.site
            .machines
            .iter_mut()
            .for_each(|machine| machine.switch_off());
        self.volumes.clear();
    }
}

/// Causes so many faults, and checks what the clients have seen.
fn run(count: u32, suspension: Duration) {
    let plan = Plan::new(if seed().is_multiple_of(4) { 3 } else { 2 }, count, suspension);
    let mut stage = Stage::new(&plan);
    stage.endure(&plan, |_, _| {});
    stage.consumers.audit(&stage.site, &stage.load);
}

#[test]
#[ignore = "needs curl, loop, mkfs.ext4, netns, scp"]
fn each_kind_of_fault_loses_nothing() {
    run(10, DURATION);
}

#[test]
#[ignore = "takes minutes; needs curl, loop, mkfs.ext4, netns, scp"]
fn many_faults_lose_nothing() {
    run(100, Duration::from_secs(30));
}
