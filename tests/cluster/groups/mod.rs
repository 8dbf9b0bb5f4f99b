//! Tests of groups: copies of every file on several nodes, and failover.

mod backups;
mod catch_up;
mod confirmed_bytes;
mod damage;
mod failover;
mod flows;
mod history;
mod idempotency;
mod identities;
mod lists;
mod machines;
mod monitoring;
mod moves;
mod operations;
mod partners;
mod placement;
mod planned;
mod reports;
mod rights;
mod secrets_key;
mod snapshots;
mod survival;
mod targets;
mod transfers;

use filegrid_common::registry::Group;
use filegrid_harness::signal::{self, Signal};
use filegrid_harness::{Patience, Server, poll, random_bytes, until};
use serde_json::Value;

use crate::cluster::member::Member;

/// Messages that any failover or slow machine may cause: all warnings, and these errors.
pub(crate) const USUAL: [&str; 5] = [
    " WARN ",
    "the log is fenced",
    "no longer the primary of its group",
    "has the files, did not answer",
    "cannot serve a group: a shard has stopped",
];

/// Nodes with groups. The first one has created the group of the association.
struct Cluster {
    nodes: Vec<Server>,
    /// ID of each node.
    ids: Vec<u64>,
    member: Member,
}

impl Cluster {
    /// Starts nodes without groups.
    fn start(count: usize, settings: &[(&str, &str)]) -> Self {
        let member = Member::started();
        let mut cluster = Self {
            nodes: vec![member.node(settings)],
            ids: Vec::new(),
            member,
        };
        for _ in 1..count {
            let node = cluster.member.second_node(&cluster.nodes[0], settings, None);
            cluster.nodes.push(node);
        }
        for node in &mut cluster.nodes {
            USUAL.iter().for_each(|text| node.allow_log(text));
            let state = std::fs::read_to_string(node.data().join("state")).unwrap();
            let state: Value = serde_json::from_str(state.lines().next().unwrap()).unwrap();
            cluster.ids.push(state["node"].as_u64().unwrap());
        }
        cluster
    }

    /// Starts nodes, and waits until the copies of all groups are in sync.
    fn replicated(count: usize, settings: &[(&str, &str)]) -> Self {
        let cluster = Self::start(count, settings);
        cluster.enable();
        cluster
    }

    fn enable(&self) {
        self.member.wait(self.member.operator().enable_groups());
        self.wait_for_groups();
    }

    /// Waits until each node serves its own group, and another replica is in sync with it.
    #[track_caller]
    fn wait_for_groups(&self) {
        self.wait_until(|_| {
            let registry = self.member.store().registry();
            let is_ready =
                |group: &Group| group.primary == group.id && group.start != 0 && group.in_sync.len() >= 2;
            self.ids
                .iter()
                .all(|id| registry.group(*id).is_some_and(is_ready))
        });
    }

    /// Returns the group of the association, if it exists.
    fn group(&self) -> Option<Group> {
        self.member.store().registry().group(self.ids[0]).cloned()
    }

    fn index_of(&self, node: u64) -> usize {
        self.ids.iter().position(|id| *id == node).unwrap()
    }

    /// Returns the index of a node whose replica is in sync and not primary.
    fn backup(&self) -> usize {
        let group = self.group().unwrap();
        self.index_of(*group.in_sync.keys().find(|node| **node != group.primary).unwrap())
    }

    /// Waits for a configuration of the association's group.
    #[track_caller]
    fn wait_until(&self, is_so: impl Fn(&Group) -> bool) {
        let failure = std::fmt::from_fn(|out| {
            let logs: Vec<_> = self.nodes.iter().map(Server::log).collect();
            write!(out, "{:x?}\n{}", self.group(), logs.join("\n"))
        });
        Patience::CLUSTER.poll(|| self.group().filter(&is_so).ok_or(&failure));
    }

    /// Waits until a node is primary, and another replica is in sync with it.
    #[track_caller]
    fn wait_for_primary(&self, node: usize) {
        self.wait_until(|group| group.primary == self.ids[node] && self.is_served_twice(group));
    }

    /// Returns true if the primary serves, and has a backup. An epoch may begin with old replicas in sync.
    fn is_served_twice(&self, group: &Group) -> bool {
        let line = format!(
            "as its primary group=\"{:016x}\" epoch={}\n",
            group.id, group.epoch
        );
        let serves =
            group.version > group.epoch || self.nodes[self.index_of(group.primary)].log().contains(&line);
        serves && group.in_sync.len() >= 2 && self.group().as_ref() == Some(group)
    }

    fn kill(&mut self, node: usize) {
        signal::send(self.nodes[node].pid(), Signal::KILL);
        self.nodes[node].wait_for_end();
    }

    /// Removes the files of a stopped node. With a shared secret, only `state` has its ID.
    fn replace_disk(&self, node: usize) {
        for entry in std::fs::read_dir(self.nodes[node].data()).unwrap().flatten() {
            match entry.file_type().unwrap().is_dir() {
                true => std::fs::remove_dir_all(entry.path()).unwrap(),
                false if entry.file_name() == "state" => {}
                false => std::fs::remove_file(entry.path()).unwrap(),
            }
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        Server::kill_together(&mut self.nodes);
    }
}

/// Returns a small, a middle and a large file, whose names and bytes depend on a seed.
fn files(seed: u64) -> Vec<(String, Vec<u8>)> {
    let file = |size: usize| (format!("{seed}-{size}"), random_bytes(size, seed));
    [100, 100_000, 3_000_000].map(file).into()
}

fn put_files(node: &Server, seed: u64) {
    for (name, bytes) in files(seed) {
        until(200, || node.upload(&[("f", &name, &bytes)], None));
    }
}

#[track_caller]
fn assert_files(node: &Server, seeds: &[u64]) {
    for (name, bytes) in seeds.iter().flat_map(|seed| files(*seed)) {
        poll(|| !matches!(node.get(&format!("/{name}")).status, 502 | 503));
        let file = until(200, || node.get(&format!("/{name}")));
        assert!(file.body == bytes, "{name} differs");
    }
}
