//! Tests of associations that move to another node.

use std::collections::BTreeSet;
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use filegrid_common::registry::{AssociationMove, MovePhase};
use filegrid_harness::ftp::{self, Ftp, NAME};
use filegrid_harness::receiver::Receiver;
use filegrid_harness::sftp::Sftp;
use filegrid_harness::teardown::target_directory;
use filegrid_harness::{Patience, Server, blobs, poll, poll_eq, random_bytes, tus, until};
use filegrid_tree::AssociationId;
use serde_json::{Value, json};

use super::failover::{cursor_of, get_json, upload_link, use_link};
use super::targets::{archive, create, directory_target, wait_for_mirror};
use super::{Cluster, assert_files, files, put_files};
use crate::cluster::member::{event_of, store_events, tree_with};

impl Cluster {
    fn key(&self) -> AssociationId {
        self.nodes[0].association().parse().unwrap()
    }

    fn moving(&self) -> Option<AssociationMove> {
        self.member.store().registry().move_of(self.key()).cloned()
    }

    fn request_move(&self, node: usize, interrupts: bool, wait_s: u64) {
        let (operator, patience) = (self.member.operator(), Duration::from_secs(wait_s));
        self.member
            .wait(operator.move_association(self.key(), self.ids[node], interrupts, patience));
    }

    pub(super) fn move_to(&self, node: usize) {
        self.request_move(node, false, 120);
    }

    fn wait_for_obstacle(&self, text: &str) {
        self.wait_until(|_| self.moving().unwrap().obstacle.contains(text));
    }

    /// Returns the large blobs of a node's own group.
    fn own_blobs(&self, node: usize) -> Vec<std::path::PathBuf> {
        let data = self.nodes[node].data();
        blobs(data)
            .into_iter()
            .filter(|path| !path.starts_with(data.join("groups")))
            .collect()
    }
}

fn event_ids(node: &Server, cursor: &str) -> Vec<String> {
    let page = get_json(node, &format!("/events?cursor={cursor}"));
    page["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(|event| event["id"].to_string())
        .collect()
}

#[test]
#[ignore = "slow"]
fn files_events_and_jobs_continue_and_the_old_node_frees_the_space() {
    let disk = target_directory();
    let mut cluster = Cluster::replicated(
        2,
        &[("webhook_networks", "127.0.0.0/8"), ("target_directories", "/")],
    );
    let (first, receiver) = (&cluster.nodes[0], Receiver::start());
    store_events(first);
    let (cursor, target) = (cursor_of(first), directory_target(first, &disk));
    create(first, "/webhooks", &json!({"url": receiver.url()}));
    let mirror = create(
        first,
        "/mirrors",
        &json!({"path": "/mirrored", "target": target, "prefix": "m"}),
    );
    put_files(first, 1);
    let huge = random_bytes(9_000_001, 1);
    first.put("/huge", &huge);
    for path in ["/deleted/a", "/cold/a", "/mirrored/0"] {
        first.put(path, b"1");
    }
    first.call("/api/delete", json!({"Filelist": ["/deleted"]}));
    assert_eq!(archive(first, "/cold", &target)["files"], 1);
    let usage = format!("/admin/associations/{}", first.association());
    let usage = || {
        first
            .ask_admin(first.operator_token(), "GET", &usage, &Value::Null)
            .json()["usage"]
            .clone()
    };
    let state = || {
        (
            event_ids(first, &cursor),
            get_json(first, "/bin"),
            usage(),
            first.get("/huge").field("etag").map(str::to_owned),
        )
    };
    for (round, to) in [1, 0, 1].into_iter().enumerate() {
        let change = event_of(&first.upload(&[("f", "last", b"1")], None));
        assert_eq!(change.node, cluster.ids[1 - to]);
        let before = state();
        cluster.move_to(to);
        assert_eq!(state(), before);
        assert!(tree_with(first, change).contains(&"/last".to_owned()));
        poll(|| cluster.own_blobs(1 - to).is_empty());
        first.put(&format!("/mirrored/{}", round + 1), b"1");
        first.call("/api/delete", json!({"Filelist": [format!("/mirrored/{round}")]}));
        let object = |number: usize| disk.join(format!("{}/m/{number}", first.association()));
        poll(|| object(round + 1).exists() && !object(round).exists());
        wait_for_mirror(first, &mirror);
    }
    let events = BTreeSet::from_iter(event_ids(first, &cursor));
    poll(|| {
        events.is_subset(
            &receiver
                .attempts()
                .iter()
                .map(|attempt| attempt.event()["id"].to_string())
                .collect(),
        )
    });
    assert!(
        cluster
            .member
            .store()
            .producers()
            .iter()
            .all(|log| log.known.rejected == 0)
    );
    // The backup of the new group has all of it.
    cluster.wait_for_groups();
    cluster.kill(1);
    let first = &cluster.nodes[0];
    assert_files(first, &[1]);
    assert!(first.get("/huge").body == huge);
    assert_eq!(first.get("/cold/a").text(), "1");
}

#[test]
#[ignore = "slow"]
fn a_target_of_the_operator_stays_after_a_move_of_its_files() {
    let disk = target_directory();
    let cluster = Cluster::replicated(2, &[("target_directories", "/")]);
    let (first, second) = (&cluster.nodes[0], &cluster.nodes[1]);
    let target = directory_target(first, &disk);
    first.put("/cold/a", b"1");
    first.put("/large", &random_bytes(600_000, 1));
    assert_eq!(archive(first, "/cold", &target)["files"], 1);
    let rule = get_json(first, "/retention")["items"][0]["id"].clone();
    let rule = format!("/retention/{}", rule.as_str().unwrap());
    assert_eq!(first.ask(&first.token, "DELETE", &rule, &Value::Null).status, 204);
    let target = format!("/admin/targets/{}", target.as_str().unwrap());
    let delete = || second.ask_admin(second.operator_token(), "DELETE", &target, &Value::Null);
    poll(|| delete().text().contains("only content"));
    cluster.move_to(1);
    poll(|| cluster.own_blobs(0).is_empty());
    // The old node erases its rows in steps, and refuses until then.
    poll(|| !delete().text().contains(&format!("{:016x}", cluster.ids[0])));
    assert_eq!(delete().status, 409);
    assert_eq!(first.get("/cold/a").text(), "1");
}

#[test]
#[ignore = "slow"]
fn copies_outlast_a_move_and_a_sweep_and_go_with_their_association() {
    let mut cluster = Cluster::replicated(2, &[]);
    let (first, large) = (&cluster.nodes[0], random_bytes(600_000, 1));
    let names: Vec<_> = (0..600).map(|number| format!("many/{number}")).collect();
    let mut files: Vec<_> = names
        .iter()
        .map(|name| ("f", &name[5..], name.as_bytes()))
        .collect();
    files.push(("f", "large", &large));
    let meta = json!({"files": [{"field": "f", "path": "/many"}]});
    assert_eq!(first.upload(&files, Some(meta)).status, 200);
    cluster.request_move(1, false, 0);
    first.call(
        "/api/copy",
        json!({"Copylist": [{"from": "/many", "to": "/copy"}]}),
    );
    cluster.move_to(1);
    first.call("/api/delete", json!({"Filelist": ["/many"]}));
    assert_eq!(
        first.ask(&first.token, "DELETE", "/bin", &Value::Null).status,
        204
    );
    // A start sweeps the blobs without a row, whichever node has made their IDs.
    cluster.nodes[1].stop_and_restart();
    cluster.wait_for_groups();
    let first = &cluster.nodes[0];
    assert!(until(200, || first.get("/copy/large")).body == large);
    assert_eq!(first.get("/copy/599").text(), "many/599");

    cluster.request_move(0, false, 0);
    let association = format!("/admin/associations/{}", first.association());
    let ask = |method, body: &Value| first.ask_admin(first.operator_token(), method, &association, body);
    until(200, || ask("PATCH", &json!({"enabled": false})));
    // A source that learns of the deletion before the end of the move keeps its copy.
    cluster.wait_until(|_| cluster.own_blobs(1).is_empty());
    poll(|| ask("DELETE", &Value::Null).status < 300);
    poll(|| cluster.nodes.iter().all(|node| blobs(node.data()).is_empty()));
}

#[test]
#[ignore = "slow"]
fn a_former_home_node_remembers_nothing_of_the_first_stay() {
    let cluster = Cluster::replicated(2, &[]);
    let first = &cluster.nodes[0];
    let discard = |path: &str| {
        first.put(path, b"1");
        first.call("/api/delete", json!({"Filelist": [path]}));
        let bin = get_json(first, "/bin");
        assert_eq!(bin["items"][0]["path"], path, "{bin}");
    };
    // The second change looks up the directory and the bin.
    ["/d/a", "/d/b"].into_iter().for_each(discard);
    first.put("/prepared", b"1");
    let prepare = json!({"Filelist": ["/prepared"]});
    let id = first.json(&first.token, "/api/download/prepare", &prepare).json()["rslt"].take();
    let download = format!("/api/download/multi?id={}", id.as_str().unwrap());
    let status_of_download = || first.request(&first.token, "GET", &download, &[], b"").status;
    assert_eq!(status_of_download(), 200);
    cluster.move_to(1);
    first.call("/api/delete", json!({"Filelist": ["/d"]}));
    assert_eq!(
        first.ask(&first.token, "DELETE", "/bin", &Value::Null).status,
        204
    );
    cluster.move_to(0);
    first.put("/d/kept", b"2");
    assert_eq!(first.get("/d/kept").text(), "2");
    discard("/d/c");
    assert_eq!(status_of_download(), 404);
}

#[test]
#[ignore = "slow"]
fn links_locks_and_unfinished_uploads_continue() {
    let cluster = Cluster::replicated(2, &[]);
    let first = &cluster.nodes[0];
    ftp::account(first, NAME, "/", "RW");
    let [used, unused] = ["used", "unused"].map(|name| upload_link(first, name));
    assert_eq!(use_link(first, &used), 200);
    first.put("/locked", b"1");
    let bytes = random_bytes(3 << 20, 7);
    let [upload, finished] = [bytes.len(), 1].map(|length| tus::create(first, &length.to_string(), length));
    assert_eq!(tus::append(first, &finished, 0, b"1").status, 204);
    assert_eq!(tus::append(first, &upload, 0, &bytes[..1_000_001]).status, 204);
    let mut idle = Ftp::login(first);
    let mut data = idle.begin("STOR partial");
    std::io::Write::write_all(&mut data, &bytes[..600_000]).unwrap();
    poll_eq!(cluster.own_blobs(0).len(), 2);
    idle.expect("ABOR", 426);
    idle.reply();
    let size = idle.expect("SIZE partial", 213);

    cluster.move_to(1);
    idle.expect_reply(421);
    assert_eq!(
        tus::append(first, &upload, 1_000_001, &bytes[1_000_001..2 << 20]).status,
        204
    );
    let lock = br#"<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>"#;
    let locked = first.request(&first.token, "LOCK", "/dav/locked", &[], lock);
    cluster.move_to(0);

    let put = |fields: &[(&str, &str)]| {
        first
            .request(&first.token, "PUT", "/dav/locked", fields, b"2")
            .status
    };
    assert_eq!(put(&[]), 423);
    assert_eq!(
        put(&[("If", &format!("({})", locked.field("lock-token").unwrap()))]),
        204
    );
    assert_eq!([use_link(first, &used), use_link(first, &unused)], [410, 200]);
    assert_eq!(tus::offset(first, &finished), 1);
    assert_eq!(
        tus::append(first, &upload, 2 << 20, &bytes[2 << 20..]).status,
        204
    );
    assert!(first.get(&format!("/{}", bytes.len())).body == bytes);
    let (mut session, size) = (
        Ftp::login(first),
        size.split_whitespace().last().unwrap().parse().unwrap(),
    );
    session.upload("APPE partial", &bytes[size..]);
    assert!(first.get("/partial").body == bytes);
}

#[test]
#[ignore = "slow"]
fn no_request_fails_during_moves() {
    let cluster = Cluster::replicated(2, &[]);
    ftp::account(&cluster.nodes[0], NAME, "/", "RW");
    poll(|| Ftp::connect(&cluster.nodes[1]).try_login(NAME));
    let (is_over, count) = (AtomicBool::new(false), AtomicU64::new(0));
    let file = |number: u64| {
        // A blob file, pictures in the log, and small files.
        let length = match number % 30 {
            0 => 600_000,
            6 | 12 | 18 | 24 => 150_000,
            _ => 100,
        };
        (format!("/{number}"), random_bytes(length, number))
    };
    let work = |node: &Server, protocol: usize| {
        while !is_over.load(Ordering::Relaxed) {
            if protocol == 0 {
                let events = node.request(
                    &node.token,
                    "GET",
                    "/events?cursor=now&wait=3&paths=/none",
                    &[],
                    b"",
                );
                assert_eq!(events.status, 200, "{}", events.text());
                continue;
            }
            let (path, bytes) = file(count.fetch_add(1, Ordering::Relaxed));
            match protocol {
                1 => node.put(&path, &bytes),
                2 => Ftp::login(node).upload(&format!("STOR {path}"), &bytes),
                _ => Sftp::start(node).put(&path, &bytes),
            }
            assert!(node.get(&path).body == bytes, "{path} differs");
            #[allow(clippy::disallowed_methods, reason = "other tests need the cores too")]
            std::thread::sleep(Duration::from_millis(100));
        }
    };
    std::thread::scope(|scope| {
        for (node, protocol) in cluster
            .nodes
            .iter()
            .flat_map(|node| (0..4).map(move |protocol| (node, protocol)))
        {
            scope.spawn(move || work(node, protocol));
        }
        let moved = scope
            .spawn(|| {
                for to in [1, 0, 1] {
                    let before = count.load(Ordering::Relaxed);
                    poll(|| count.load(Ordering::Relaxed) > before + 30);
                    cluster.move_to(to);
                }
            })
            .join();
        is_over.store(true, Ordering::Relaxed);
        moved.unwrap();
    });
    for (path, bytes) in (0..count.into_inner()).map(file) {
        assert!(cluster.nodes[1].get(&path).body == bytes, "{path} differs");
    }
}

#[test]
#[ignore = "slow"]
fn a_move_waits_for_a_transfer_until_it_is_cancelled_or_may_interrupt() {
    let cluster = Cluster::replicated(2, &[]);
    let first = &cluster.nodes[0];
    put_files(first, 1);
    ftp::account(first, NAME, "/", "RW");
    let mut session = Ftp::login(first);
    let _data = session.begin("STOR slow");
    cluster.request_move(1, false, 0);
    cluster.wait_for_obstacle("--interrupt");
    assert!(
        cluster
            .member
            .wait(cluster.member.operator().list_groups())
            .text
            .contains("copying; clients are")
    );
    assert_eq!(cluster.own_blobs(1).len(), 1);
    cluster.move_to(0);
    poll(|| cluster.own_blobs(1).is_empty());
    cluster.request_move(1, true, 120);
    assert!(session.reply().0 >= 400);
    assert_eq!(first.get("/slow").status, 404);
    assert_files(first, &[1]);
    let operator = cluster.member.operator();
    cluster.member.refuses(
        operator.move_association(cluster.key(), 7, false, Duration::ZERO),
        "has no group",
    );
}

#[test]
#[ignore = "slow"]
fn a_move_survives_the_loss_of_either_node_in_its_last_phases() {
    let mut cluster = Cluster::replicated(2, &[]);
    // The second node is the destination of the first move, and the source of the next.
    for (seed, to) in [(1, 1), (2, 0)] {
        put_files(&cluster.nodes[0], seed);
        cluster.request_move(to, false, 0);
        cluster.wait_until(|_| {
            cluster
                .moving()
                .is_none_or(|moving| moving.phase >= MovePhase::Draining)
        });
        // The pause is short, so that the kill comes early in the next phase.
        Patience::new(1, 120).poll(|| match cluster.moving() {
            Some(moving) if moving.phase == MovePhase::Draining => Err("the move is still draining"),
            _ => Ok(()),
        });
        cluster.kill(1);
        cluster.move_to(to);
        assert_files(&cluster.nodes[0], &[1, seed]);
        if to == 1 {
            cluster.nodes[1].start_again();
            cluster.wait_for_groups();
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_damaged_file_is_repaired_or_stops_the_move() {
    let mut cluster = Cluster::replicated(2, &[("scrub_mib_s", "0")]);
    cluster
        .nodes
        .iter_mut()
        .for_each(|node| node.allow_log("damaged"));
    put_files(&cluster.nodes[0], 1);
    let damage = |path: std::path::PathBuf| {
        let file = std::fs::File::options().write(true).open(path).unwrap();
        file.write_all_at(b"damage", 5000)
            .and_then(|()| file.sync_all())
            .unwrap();
    };
    poll(|| {
        cluster.nodes[0]
            .get_with("/1-3000000", &[("Want-Repr-Digest", "sha-256=1")])
            .field("repr-digest")
            .is_some()
    });
    cluster.own_blobs(0).into_iter().for_each(damage);
    cluster.move_to(1);
    assert_files(&cluster.nodes[0], &[1]);
    let copies = || cluster.nodes.iter().flat_map(|node| blobs(node.data()));
    poll_eq!(copies().count(), 2);
    copies().for_each(damage);
    cluster.request_move(0, false, 0);
    cluster.wait_for_obstacle("1-3000000");
    until(200, || {
        cluster.nodes[0].upload(&[("f", "1-3000000", b"new")], None)
    });
    cluster.move_to(0);
}

#[test]
#[ignore = "slow"]
fn a_restored_cluster_learns_the_new_home_node() {
    let mut cluster = Cluster::replicated(2, &[]);
    cluster
        .nodes
        .iter_mut()
        .for_each(|node| node.allow_log("the log no longer has the changes"));
    put_files(&cluster.nodes[0], 1);
    let directory = tempfile::tempdir().unwrap();
    let backup = directory.path().join("backup");
    cluster.member.wait(cluster.member.operator().backup(&backup));
    cluster.move_to(1);
    put_files(&cluster.nodes[0], 2);
    poll(|| cluster.own_blobs(0).is_empty());
    cluster.member.stop();
    cluster.member.delete_data();
    filegridctl::backup::restore(&backup, cluster.member.data(), &[cluster.member.name()]).unwrap();
    cluster.member.start();
    cluster.wait_until(|_| {
        cluster
            .member
            .store()
            .registry()
            .is_home_node(cluster.key(), cluster.ids[1])
    });
    put_files(&cluster.nodes[0], 3);
    assert_files(&cluster.nodes[0], &[1, 2, 3]);
    let has_all = |tree: Vec<String>| {
        (1..=3)
            .flat_map(files)
            .all(|(name, _)| tree.contains(&format!("/{name}")))
    };
    cluster.wait_until(|_| has_all(cluster.nodes[0].tree()));
}
