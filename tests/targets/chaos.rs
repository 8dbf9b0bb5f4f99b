//! Kills the node and its target while files are mirrored: both are equal in the end.
//!
//! Then the disk of the node is lost, and all files come back.

use std::collections::{BTreeMap, BTreeSet};

use filegrid_harness::{Patience, Server, random_below, random_bytes};
use serde_json::json;

use crate::targets::clients::compare;
use crate::targets::mirrors::{get, uploads};
use crate::targets::recovery::{lose_disk, run, scripts, with_node_of_cluster};
use crate::targets::servers::{BUCKET, TargetServer};

/// Uploads that a kill may repeat: those in flight, and those whose results were not stored yet.
const REPEATED_MAX_COUNT: usize = 256;
/// Time without any change after which a test fails.
const UNCHANGED: Patience = Patience::new(100, 300);
/// Files that are read with one token.
const READS_PER_TOKEN: usize = 5000;

/// Files of the node.
struct Files {
    /// Seeds of their content by path.
    seeds: BTreeMap<String, u64>,
    random: u64,
    /// Last number, of which each is used once: for a content or a name.
    number: u64,
}

impl Files {
    fn next_number(&mut self) -> u64 {
        self.number += 1;
        self.number
    }

    /// Returns the paths of some files.
    fn choose(&mut self, count: usize) -> BTreeSet<String> {
        let mut chosen = BTreeSet::new();
        for _ in 0..count.min(self.seeds.len()) {
            let at = random_below(&mut self.random, self.seeds.len());
            chosen.extend(self.seeds.keys().nth(at).cloned());
        }
        chosen
    }

    /// Creates a directory with files, then replaces, moves and deletes some files, and moves a directory.
    fn change(&mut self, node: &Server, count: usize) {
        let (top, few) = (self.next_number(), count / 50);
        let mut paths = self.choose(few);
        paths.extend((0..count).map(|number| format!("/{top}/{}/{number}", number % 10)));
        self.upload(node, paths);
        let mut moves = Vec::new();
        for from in self.choose(few) {
            let to = format!("{from}-{}", self.next_number());
            let seed = self.seeds.remove(&from).unwrap();
            self.seeds.insert(to.clone(), seed);
            moves.push(json!({"from": from, "to": to}));
        }
        node.call("/api/move", json!({"Movelist": moves}));
        let deleted = self.choose(few);
        node.call("/api/delete", json!({"Filelist": deleted}));
        self.seeds.retain(|path, _| !deleted.contains(path));
        let path = self.choose(1).pop_first().unwrap();
        let from = format!("/{}", path.split('/').nth(1).unwrap());
        let to = format!("/{}", self.next_number());
        node.call("/api/move", json!({"Movelist": [{"from": from, "to": to}]}));
        let renamed = |path: String| match path.strip_prefix(&from) {
            Some(below) if below.starts_with('/') => format!("{to}{below}"),
            _ => path,
        };
        let seeds = std::mem::take(&mut self.seeds).into_iter();
        self.seeds = seeds.map(|(path, seed)| (renamed(path), seed)).collect();
    }

    fn upload(&mut self, node: &Server, paths: BTreeSet<String>) {
        let uploads: Vec<_> = paths.into_iter().map(|path| (path, self.next_number())).collect();
        let (mut files, mut places) = (Vec::new(), Vec::new());
        for (path, seed) in &uploads {
            let (directory, name) = path.rsplit_once('/').unwrap();
            let field = seed.to_string();
            places.push(json!({"field": field, "path": directory}));
            files.push((field, name, content(*seed)));
        }
        let parts: Vec<_> = files
            .iter()
            .map(|(field, name, bytes)| (field.as_str(), *name, bytes.as_slice()))
            .collect();
        let uploaded = node.upload(&parts, Some(json!({"files": places})));
        assert_eq!(uploaded.status, 200, "{}", uploaded.text());
        self.seeds.extend(uploads);
    }
}

/// Returns the content of a file. One in 700 is so large that it is uploaded in parts.
fn content(seed: u64) -> Vec<u8> {
    let length = if seed.is_multiple_of(700) {
        10_000_000
    } else {
        100 + seed % 4000
    };
    random_bytes(usize::try_from(length).unwrap(), seed)
}

/// Waits until `state` returns `None`. Fails if it returns the same for too long.
#[track_caller]
fn wait_until_done(mut state: impl FnMut() -> Option<String>) {
    let mut current = state();
    while let Some(last) = current {
        current = UNCHANGED.poll(|| match state() {
            Some(next) if next == last => Err(format!("no progress: {next}")),
            next => Ok(next),
        });
    }
}

/// Waits until the mirror has made a number of uploads, or has nothing to do.
fn wait_for_uploads(node: &Server, mirror: &str, count: usize) {
    let end = uploads(node) + count as u64;
    wait_until_done(|| {
        let uploads = uploads(node);
        let is_current = get(node, mirror)["status"]["isCurrent"] == true;
        (uploads < end && !is_current).then(|| uploads.to_string())
    });
}

/// Waits until the target has every change.
fn wait_until_current(node: &Server, mirror: &str) {
    wait_until_done(|| {
        let status = &get(node, mirror)["status"];
        if !status["heldDeletes"].is_null() {
            // Refused while the mirror starts.
            node.request(&node.token, "POST", &format!("{mirror}/confirm"), &[], b"");
        } else if status["isCurrent"] == true {
            return None;
        }
        let fields = ["objects", "missing", "lagEvents", "comparing", "lastError"];
        Some(format!("{:?}", fields.map(|name| &status[name])))
    });
}

/// Place of the metadata member of a node.
#[derive(Clone, Copy, PartialEq)]
enum MemberPlace {
    /// In `DATA`, with which it is lost.
    Embedded,
    /// In a directory that stays.
    Separate,
}

/// Mirrors files in several rounds, each of which ends with a kill.
fn check(node: Server, member: MemberPlace, count: usize, rounds: usize) {
    let scripts = scripts();
    let [prepare @ .., keep_key, restore] = scripts.as_slice() else {
        panic!("the guide has no scripts")
    };
    // The node ends first, which otherwise would complain about its target.
    let (mut s3, mut node) = (TargetServer::durable_s3(), node);
    // The node cannot write backups while the target is down.
    node.allow_log("storage target");
    run(&node, &s3, &prepare.join("\n"));
    if member == MemberPlace::Embedded {
        run(&node, &s3, keep_key);
        node.wait_until_saved();
    }
    let mirrors = get(&node, "/mirrors");
    let mirror = format!("/mirrors/{}", mirrors["items"][0]["id"].as_str().unwrap());
    let mut files = Files {
        seeds: BTreeMap::new(),
        random: 0x9e37_79b9_7f4a_7c15,
        number: 0,
    };
    for round in 0..rounds {
        files.change(&node, count / rounds);
        wait_for_uploads(&node, &mirror, random_below(&mut files.random, count / rounds));
        match round % 3 {
            0 => node.kill_and_restart(),
            1 => {
                s3.kill();
                s3.start_again();
            }
            _ => {
                s3.kill();
                node.kill_and_restart();
                s3.start_again();
            }
        }
    }
    wait_until_current(&node, &mirror);
    // The target belongs to the operator, so the association has a directory of its own there.
    compare(&node, "", &s3, &format!("{BUCKET}/{}", node.association()));
    s3.kill();
    let (uploads, repeated) = s3.count_uploads();
    println!("{uploads} uploads, {repeated} of them repeated");
    assert!(
        repeated <= rounds * REPEATED_MAX_COUNT,
        "{repeated} uploads were repeated"
    );
    s3.start_again();

    lose_disk(&mut node);
    if member == MemberPlace::Embedded {
        run(&node, &s3, restore);
    }
    node.start_again();
    for (number, (path, seed)) in files.seeds.iter().enumerate() {
        if number.is_multiple_of(READS_PER_TOKEN) {
            node.token = node.login(node.keys());
        }
        let mut body = Vec::new();
        wait_until_done(|| {
            let found = node.get(path);
            body = found.body;
            (found.status != 200).then(|| format!("{path}: {}", found.status))
        });
        assert!(body == content(*seed), "{path} has another content");
    }
}

#[test]
#[ignore = "needs curl, rclone"]
fn a_mirror_is_equal_after_kills_of_node_and_target() {
    check(Server::start(), MemberPlace::Embedded, 2000, 6);
}

#[test]
#[ignore = "takes minutes; needs curl, rclone"]
fn the_mirror_of_a_node_of_a_cluster_is_equal_after_kills() {
    with_node_of_cluster(|node, _| check(node, MemberPlace::Separate, 1000, 3));
}

/// Run it alone:
///
/// `cargo test --release --test single_node -- --ignored --nocapture hundred_thousand`
#[test]
#[ignore = "takes minutes; needs curl, rclone"]
fn a_hundred_thousand_files_are_equal_after_kills() {
    check(Server::start(), MemberPlace::Embedded, 100_000, 40);
}

#[test]
#[ignore = "takes minutes; needs curl, rclone"]
fn a_hundred_thousand_files_of_a_node_of_a_cluster_are_equal_after_kills() {
    with_node_of_cluster(|node, _| check(node, MemberPlace::Separate, 100_000, 40));
}
