//! Tests of members and nodes with restored older data, and of a node that runs twice.

use filegrid_harness::{Server, poll, poll_eq};
use serde_json::{Value, json};

use crate::netns::cluster::{Cluster, copy};
use crate::netns::load::Load;
use crate::netns::member::Member;

/// Stops a node cleanly before its data is copied.
fn stop(server: &mut Server) {
    server.terminate();
    assert!(server.wait_for_end().success());
}

/// Replaces the directory `old` by a copy of `by`.
fn replace(old: &std::path::Path, by: &std::path::Path) {
    std::fs::remove_dir_all(old).unwrap();
    copy(by, old);
}

/// Returns the paths of lost entries, as any node lists them for the operator.
fn lost(server: &Server, token: &str) -> Vec<String> {
    let answer = server.ask_admin(token, "GET", "/admin/lost", &Value::Null);
    assert_eq!(answer.status, 200, "{}", answer.text());
    let page = answer.json();
    let entries = page["items"].as_array().unwrap().iter();
    let mut paths: Vec<_> = entries
        .map(|entry| entry["path"].as_str().unwrap().to_owned())
        .collect();
    paths.sort();
    paths
}

/// Returns the paths of the tree once it includes a change.
fn paths(server: &Server, event: &str) -> Vec<String> {
    let mut paths = Vec::new();
    poll(|| {
        let answer = server.json(&server.token, "/api/list/tree", &json!({"After": event}));
        if answer.status == 200 {
            let entries = answer.json();
            let entries = entries.as_array().unwrap().iter();
            paths = entries
                .map(|entry| entry["path"].as_str().unwrap().to_owned())
                .collect();
        }
        answer.status == 200
    });
    paths
}

fn upload(server: &Server, name: &str) -> String {
    let answer = server.upload(&[("f", name, name.as_bytes())], None);
    assert_eq!(answer.status, 200, "{}", answer.text());
    answer.field("filegrid-event").unwrap().to_owned()
}

#[test]
#[ignore = "needs netns"]
fn a_node_comes_back_older() {
    let mut cluster = Cluster::start(&[]);
    let load = Load::beside_the_first(&mut cluster);
    load.descriptions(5);
    let backup = cluster.scratch("backup");
    let token = cluster.nodes[0].server.operator_token().to_owned();
    let node = &mut cluster.nodes[0];
    node.server
        .expect_log("the cluster knows more changes than this node");
    node.server
        .expect_log("the metadata cluster knows files or directories that this node has lost");
    node.server.expect_log("another start has had this number");
    node.at(|server| {
        upload(server, "kept");
        stop(server);
        copy(server.data(), &backup);
        server.start_again();
        upload(server, "lost");
        let last = upload(server, "lost-too");
        paths(server, &last);
        stop(server);
        replace(server.data(), &backup);
        server.start_again();
        poll_eq!(lost(server, &token), ["/lost", "/lost-too"]);
        // The node continues, and the cluster keeps the lost files in its tree.
        let last = upload(server, "new");
        let all = ["/", "/in", "/kept", "/lost", "/lost-too", "/new", "/up"];
        assert_eq!(paths(server, &last), all);
        // A new file at the path of a lost one clears the mark.
        upload(server, "lost");
        poll_eq!(lost(server, &token), ["/lost-too"]);
    });
    load.uploads(1, 20);
    load.verify(&mut cluster);
}

#[test]
#[ignore = "needs netns"]
fn the_cluster_comes_back_older() {
    let mut cluster = Cluster::start(&[]);
    let load = Load::of_uploads(&cluster);
    load.uploads(0, 10);
    let backup = cluster.scratch("backup");
    // Both nodes are admitted, and the cluster has a change of each.
    for node in &mut cluster.nodes {
        node.at(|server| {
            let made = server.json(&server.token, "/api/mkdir", &json!({"Params": "/begun"}));
            paths(server, made.field("filegrid-event").unwrap());
        });
    }
    // Copies all members while none is running, so that the copies are consistent.
    cluster.members.iter_mut().for_each(Member::kill);
    for member in &cluster.members {
        copy(&member.data(), &backup.join(member.id.to_string()));
    }
    cluster.members.iter_mut().for_each(Member::start);
    // The copies will not contain this start of the second node.
    cluster.nodes[1].at(Server::stop_and_restart);
    load.uploads(0, 20);
    load.uploads(1, 20);
    // The cluster has received these changes, and loses them with the restore.
    for node in &mut cluster.nodes {
        node.at(|server| {
            let made = server.json(&server.token, "/api/mkdir", &json!({"Params": "/shipped"}));
            let event = made.field("filegrid-event").unwrap().to_owned();
            assert!(paths(server, &event).contains(&"/shipped".to_owned()));
        });
    }
    cluster.members.iter_mut().for_each(Member::kill);
    for member in &cluster.members {
        replace(&member.data(), &backup.join(member.id.to_string()));
    }
    cluster.members.iter_mut().for_each(Member::start);
    for node in &mut cluster.nodes {
        for text in [
            "the log no longer has the changes that the cluster lacks",
            "the metadata cluster had other rows than this node",
        ] {
            node.server.allow_log(text);
        }
    }
    load.uploads(0, 10);
    // A restore by hand does not fence unknown starts cleanly: the running process exits, and the next start
    // is admitted.
    cluster.nodes[1].server.expect_log("the log is fenced");
    cluster.nodes[1].server.expect_log("a shard has stopped");
    cluster.nodes[1].at(|server| {
        assert!(!server.wait_for_end().success());
        server.start_again();
    });
    load.uploads(1, 10);
    load.verify(&mut cluster);
}

#[test]
#[ignore = "needs netns"]
fn a_node_runs_twice() {
    let mut cluster = Cluster::start(&[]);
    let load = Load::beside_the_first(&mut cluster);
    load.descriptions(5);
    let second = cluster.scratch("second");
    let node = &mut cluster.nodes[0];
    node.server.expect_log("the log is fenced");
    node.server.expect_log("a shard has stopped");
    node.server
        .expect_log("another process runs on a copy of this node's data");
    node.at(|server| {
        upload(server, "before");
        stop(server);
        copy(server.data(), &second);
        server.start_again();
        let last = upload(server, "first");
        paths(server, &last);
        // The second process fences the first, because it was admitted later.
        let mut twin = server.start_copy(&second);
        twin.expect_log("another start has had this number");
        twin.expect_log("the cluster knows more changes than this node");
        twin.expect_log("the metadata cluster knows files or directories that this node has lost");
        twin.allow_log("metadata cluster unreachable");
        twin.allow_log("relay is off");
        assert!(!server.wait_for_end().success());
        let last = upload(&twin, "second");
        let all = ["/", "/before", "/first", "/in", "/second", "/up"];
        assert_eq!(paths(&twin, &last), all);
        let token = server.operator_token();
        poll_eq!(lost(&twin, token), ["/first"]);
        // The node logs it after the cluster has marked the file.
        poll(|| twin.log().contains("this node has lost"));
        drop(twin);
        // The first node is admitted again, and no file is missing.
        server.expect_log("another start has had this number");
        server.expect_log("the metadata cluster knows files or directories that this node has lost");
        server.allow_log("the cluster knows more changes than this node");
        server.allow_log("the metadata cluster had other rows than this node");
        server.start_again();
        let last = upload(server, "third");
        let paths = paths(server, &last);
        for path in ["/before", "/first", "/second", "/third"] {
            assert!(paths.contains(&path.to_owned()), "{path} in {paths:?}");
        }
        // Although its own sequences are unchanged, the node finds the entries that the cluster has from the
        // other process.
        poll(|| lost(server, server.operator_token()).contains(&"/second".to_owned()));
    });
    load.uploads(1, 20);
    load.verify(&mut cluster);
}
