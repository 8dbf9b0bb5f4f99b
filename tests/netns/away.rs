//! Tests of nodes that cannot reach the cluster. Uploads continue until the configured limit.

use std::time::{Duration, Instant};

use crate::netns::cluster::Cluster;
use crate::netns::load::Load;
use crate::netns::member::Member;

/// Time for which uploads continue without the cluster.
const LIMIT: &[(&str, &str)] = &[("unshipped_max_s", "5")];

/// Asserts that a node rejects uploads, but not before the limit.
///
/// The limit counts from the first unshipped change.
fn is_refused_at_the_limit(load: &Load, node: usize, since: Instant) {
    load.refusals(node);
    let after = since.elapsed();
    assert!(after >= Duration::from_secs(4), "rejected after {after:?}");
}

#[allow(clippy::disallowed_methods, reason = "a test has a clock")]
fn now() -> Instant {
    Instant::now()
}

#[test]
#[ignore = "needs netns"]
fn a_node_is_cut_off() {
    let mut cluster = Cluster::start(LIMIT);
    let load = Load::begin(&mut cluster);
    load.descriptions(5);
    let host = cluster.nodes[1].door.host;
    let since = now();
    cluster.net.disconnect(host);
    load.uploads(1, 20);
    is_refused_at_the_limit(&load, 1, since);
    // The other node accepts uploads, and accounts can be changed.
    load.uploads(0, 20);
    load.descriptions(5);
    assert_eq!(load.refused(0), 0);
    cluster.net.reconnect(host);
    load.uploads(1, 20);
    load.verify(&mut cluster);
}

#[test]
#[ignore = "needs netns"]
fn no_member_leads_and_then_everything_starts_at_once() {
    let mut cluster = Cluster::start(LIMIT);
    let load = Load::begin(&mut cluster);
    load.descriptions(5);
    let since = now();
    cluster.members[..2].iter_mut().for_each(Member::kill);
    for node in 0..2 {
        load.uploads(node, 20);
    }
    for node in 0..2 {
        is_refused_at_the_limit(&load, node, since);
    }
    cluster.members[2].kill();
    for node in &mut cluster.nodes {
        node.at(filegrid_harness::Server::kill_and_restart);
    }
    cluster.members.iter_mut().for_each(Member::start);
    load.descriptions(5);
    for node in 0..2 {
        load.uploads(node, 20);
    }
    // The same again, during uploads.
    cluster.members.iter_mut().for_each(Member::kill);
    for node in &mut cluster.nodes {
        node.at(filegrid_harness::Server::kill_and_restart);
    }
    cluster.members.iter_mut().for_each(Member::start);
    load.descriptions(5);
    for node in 0..2 {
        load.uploads(node, 20);
    }
    load.verify(&mut cluster);
}
