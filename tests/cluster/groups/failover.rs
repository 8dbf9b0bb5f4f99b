//! Tests of what a group survives.

use filegrid_common::registry::GroupChange;
use filegrid_harness::ftp::{self, Ftp, NAME};
use filegrid_harness::receiver::Receiver;
use filegrid_harness::sftp::Sftp;
use filegrid_harness::signal::SuspendedProcess;
use filegrid_harness::{Server, poll, random_bytes, tus, until};
use serde_json::{Value, json};

use super::{Cluster, assert_files, put_files};
use crate::cluster::member::{event_of, store_events, tree_with};

pub(super) fn get_json(node: &Server, target: &str) -> Value {
    until(200, || node.request(&node.token, "GET", target, &[], b"")).json()
}

pub(super) fn cursor_of(node: &Server) -> String {
    get_json(node, "/events?cursor=now")["cursor"]
        .as_str()
        .unwrap()
        .to_owned()
}

/// Returns the target of a signed link that stores one file.
pub(super) fn upload_link(node: &Server, name: &str) -> String {
    let link = until(201, || {
        node.json(
            &node.token,
            "/api/links",
            &json!({"method": "upload", "paths": ["/"], "fileName": name}),
        )
    });
    let url = link.json()["url"].as_str().unwrap().to_owned();
    format!("/{}", url.splitn(4, '/').last().unwrap())
}

pub(super) fn use_link(node: &Server, target: &str) -> u16 {
    node.request("", "PUT", target, &[], b"1").status
}

#[test]
#[ignore = "slow"]
fn everything_continues_after_the_loss_of_the_primary_and_its_disk() {
    let mut cluster = Cluster::start(2, &[("webhook_networks", "127.0.0.0/8")]);
    let (first, receiver) = (&cluster.nodes[0], Receiver::start());
    store_events(first);
    let cursor = cursor_of(first);
    let webhook = json!({"url": receiver.url(), "types": ["file.created"]});
    assert_eq!(first.json(&first.token, "/webhooks", &webhook).status, 201);
    ftp::account(first, NAME, "/", "RW");
    put_files(first, 1);
    cluster.enable();
    put_files(first, 2);
    first.put("/deleted", b"1");
    first.call("/api/delete", json!({"Filelist": ["/deleted"]}));
    let resumed = random_bytes(2 << 20, 7);
    let upload = tus::path_of(&tus::create(first, "resumed", resumed.len()));
    assert_eq!(tus::append(first, &upload, 0, &resumed[..1 << 20]).status, 204);
    let change = event_of(&first.upload(&[("f", "last", b"1")], None));
    let events_of = |node: &Server| {
        let events = get_json(node, &format!("/events?cursor={cursor}"))["items"].clone();
        let ids: Vec<_> = events
            .as_array()
            .unwrap()
            .iter()
            .map(|event| event["id"].clone())
            .collect();
        ids
    };
    let (events, bin) = (events_of(first), get_json(first, "/bin"));
    assert_eq!(events.len(), 9);

    cluster.kill(0);
    cluster.replace_disk(0);
    let second = &cluster.nodes[1];
    assert_files(second, &[1, 2]);
    assert_eq!((events_of(second), get_json(second, "/bin")), (events, bin));
    assert!(tree_with(second, change).contains(&"/last".to_owned()));
    assert_eq!(tus::offset(second, &upload), 1 << 20);
    assert_eq!(
        tus::append(second, &upload, 1 << 20, &resumed[1 << 20..]).status,
        204
    );
    assert!(second.get("/resumed").body == resumed);
    let next = event_of(&second.upload(&[("f", "next", b"2")], None));
    assert!(next.node == change.node && next.sequence > change.sequence);
    assert_eq!(Ftp::login(second).download("RETR next"), b"2");
    Sftp::start(second).put("/by-sftp", b"3");
    let mut delivered = std::collections::BTreeSet::new();
    poll(|| {
        delivered.extend(
            receiver
                .attempts()
                .iter()
                .map(|attempt| attempt.event()["id"].to_string()),
        );
        delivered.len() == 11
    });
    assert!(
        second
            .probe("/metrics")
            .text()
            .contains("\nfilegrid_failovers_total 1\n")
    );

    // The empty node catches up, and gets its role back.
    cluster.nodes[0].start_again();
    cluster.wait_for_primary(0);
    cluster.kill(1);
    assert_files(&cluster.nodes[0], &[1, 2]);
    assert_eq!(cluster.nodes[0].get("/by-sftp").text(), "3");
}

#[test]
fn links_and_locks_continue_on_the_new_primary() {
    let mut cluster = Cluster::replicated(2, &[]);
    let first = &cluster.nodes[0];
    let [used, unused] = ["used", "unused"].map(|name| upload_link(first, name));
    assert_eq!(use_link(first, &used), 200);
    first.put("/locked", b"1");
    let lock = br#"<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>"#;
    let locked = first.request(&first.token, "LOCK", "/dav/locked", &[], lock);
    let condition = format!("({})", locked.field("lock-token").unwrap());

    cluster.kill(0);
    let second = &cluster.nodes[1];
    let put = |fields: &[(&str, &str)]| second.request(&second.token, "PUT", "/dav/locked", fields, b"2");
    until(423, || put(&[]));
    assert_eq!(put(&[("If", &condition)]).status, 204);
    assert_eq!(use_link(second, &used), 410);
    assert_eq!(use_link(second, &unused), 200);
}

#[test]
#[ignore = "slow"]
fn a_primary_that_wakes_up_returns_no_old_file() {
    let cluster = Cluster::replicated(2, &[]);
    let (first, second) = (&cluster.nodes[0], &cluster.nodes[1]);
    until(200, || first.upload(&[("f", "a", b"old")], None));
    let mut waiting = first.connect();
    let stopped = SuspendedProcess::begin(first);
    until(200, || second.upload(&[("f", "a", b"new")], None));
    waiting.send(&filegrid_harness::request(
        &first.token,
        "GET",
        "/api/download/single?path=/a",
        &[],
        b"",
    ));
    drop(stopped);
    if let Some(head) = waiting.head().filter(|head| head.status == 200) {
        let mut body = vec![0; head.field("content-length").unwrap().parse().unwrap()];
        std::io::Read::read_exact(&mut waiting, &mut body).unwrap();
        assert_eq!(body, b"new");
    }
    cluster.wait_for_primary(0);
    assert_eq!(until(200, || first.get("/a")).text(), "new");
}

#[test]
#[ignore = "slow"]
fn a_learner_keeps_its_old_state_for_the_operator() {
    let mut cluster = Cluster::replicated(2, &[]);
    store_events(&cluster.nodes[0]);
    let early = cursor_of(&cluster.nodes[0]);
    put_files(&cluster.nodes[0], 1);
    let link = upload_link(&cluster.nodes[0], "once");
    cluster.kill(1);
    put_files(&cluster.nodes[0], 2);
    assert_eq!(use_link(&cluster.nodes[0], &link), 200);
    let late = cursor_of(&cluster.nodes[0]);
    cluster.kill(0);
    cluster.replace_disk(0);
    for text in ["has lost its data", "this node has lost"] {
        cluster.nodes[0].allow_log(text);
    }
    for text in ["more changes than this node", "lost"] {
        cluster.nodes[1].allow_log(text);
    }
    cluster.nodes.iter_mut().for_each(Server::start_again);
    // The empty disk must not replace the learner's files, and the learner lacks confirmed ones.
    poll(|| cluster.nodes[0].log().contains("group force-primary"));
    assert_eq!(cluster.nodes[1].get("/1-100").status, 503);
    let force = GroupChange::ForcePrimary(cluster.ids[1]);
    cluster
        .member
        .wait(cluster.member.operator().change_group(cluster.ids[0], force));
    let node = &cluster.nodes[1];
    assert_files(node, &[1]);
    // No number of a lost event gets another meaning, and a used link stays used.
    put_files(node, 3);
    let status_after =
        |cursor: &str| node.request(&node.token, "GET", &format!("/events?cursor={cursor}"), &[], b"");
    assert_eq!(status_after(&late).status, 410);
    let page = status_after(&early);
    assert!(page.status == 410 || page.json()["items"].as_array().unwrap().len() == 3);
    assert_eq!(use_link(node, &link), 410);
    let (link, cursor) = (upload_link(node, "new"), cursor_of(node));
    cluster.wait_for_primary(0);
    let node = &cluster.nodes[0];
    assert_files(node, &[1, 3]);
    assert_eq!(use_link(node, &link), 200);
    assert_eq!(
        get_json(node, &format!("/events?cursor={cursor}"))["items"][0]["subject"],
        "/new"
    );
}

#[test]
#[ignore = "slow"]
fn a_primary_with_an_older_disk_gives_way_to_its_backup() {
    let mut cluster = Cluster::replicated(2, &[]);
    put_files(&cluster.nodes[0], 1);
    let (data, copy) = (
        cluster.nodes[0].data().to_owned(),
        cluster.nodes[0].data().with_extension("copy"),
    );
    let stopped = SuspendedProcess::begin(&cluster.nodes[0]);
    let mut cp = std::process::Command::new("cp");
    assert!(cp.arg("-a").args([&data, &copy]).status().unwrap().success());
    drop(stopped);
    put_files(&cluster.nodes[1], 2);
    cluster.wait_until(|group| group.primary == cluster.ids[0] && group.in_sync.len() == 2);
    let last = event_of(&until(200, || {
        cluster.nodes[1].upload(&[("f", "last", b"1")], None)
    }));
    tree_with(&cluster.nodes[1], last);
    // The backup must not take over before the old disk has tried.
    let paused = SuspendedProcess::begin(&cluster.nodes[1]);
    cluster.kill(0);
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&copy, &data).unwrap();
    // On a slow machine, the backup is first.
    cluster.nodes[0].allow_log("this replica has lost changes");
    // The copy may be from the first catch-up of the other group, which this node then refuses to serve too.
    cluster.nodes[0].allow_log("state: it is missing, but there are logs beside it");
    cluster.nodes[0].start_again();
    drop(paused);
    // Connections to the first node break when its role returns.
    cluster.wait_until(|group| group.primary == cluster.ids[1]);
    cluster.wait_for_primary(0);
    assert_files(&cluster.nodes[0], &[1, 2]);
}

#[test]
#[ignore = "slow"]
fn changes_continue_without_the_cluster_and_after_its_restore() {
    let mut cluster = Cluster::replicated(2, &[]);
    let backup = cluster.nodes[0].data().with_extension("backup");
    cluster.member.wait(cluster.member.operator().backup(&backup));
    // The backup of the cluster names a primary that lacks these files.
    cluster.kill(0);
    put_files(&cluster.nodes[1], 1);
    cluster.member.stop();
    put_files(&cluster.nodes[1], 2);
    cluster.kill(1);
    cluster.member.delete_data();
    filegridctl::backup::restore(&backup, cluster.member.data(), &[cluster.member.name()]).unwrap();
    cluster.member.start();
    for node in &mut cluster.nodes {
        node.allow_log("the log no longer has the changes");
        node.start_again();
    }
    assert_files(&cluster.nodes[0], &[1, 2]);
    cluster.wait_for_primary(0);
}
