//! Bucket mirrors: existing objects, outside changes, eviction and outages.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use filegrid_harness::machine::Volume;
use filegrid_harness::sftp::{NAME, READ, Sftp, account};
use filegrid_harness::{Server, poll, poll_eq, random_bytes, until};
use filegrid_test_s3::{Store, refuse};
use object_store::ObjectStoreExt as _;
use serde_json::{Value, json};

use super::FaultyStore;
use crate::flows::flow::Flow;
use crate::targets::messages::create;
use crate::targets::mirrors::{at_target, create_mirror, get, node, wait_until_current};
use crate::targets::recovery::{lose_disk, with_node_of_cluster};

/// A node whose directory `/b` is stored below the prefix `p` of a bucket.
pub(super) struct Site {
    pub(super) node: Server,
    pub(super) s3: FaultyStore<Store>,
    pub(super) mirror: String,
}

impl Site {
    pub(super) fn start(mut node: Server, objects: &[(&str, &[u8])]) -> Self {
        let s3 = FaultyStore::s3();
        for (name, bytes) in objects {
            s3.store.insert(&format!("p/{name}"), bytes).unwrap();
        }
        node.allow_log("backup");
        let mirror = create_mirror(
            &node,
            &s3.target,
            json!({"path": "/b", "prefix": "p", "mode": "bucket"}),
        );
        wait_until_current(&node, &mirror);
        Self { node, s3, mirror }
    }

    pub(super) fn status(&self) -> Value {
        get(&self.node, &self.mirror)["status"].take()
    }

    pub(super) fn state(&self) -> Value {
        self.status()["health"]["state"].take()
    }

    pub(super) fn post(&self, action: &str, body: &Value) {
        assert_eq!(
            self.node
                .json(&self.node.token, &format!("{}/{action}", self.mirror), body)
                .status,
            204
        );
    }

    pub(super) fn object(&self, name: &str) -> Option<Vec<u8>> {
        self.s3.store.content(&format!("p/{name}"))
    }

    fn delete_object(&self, name: &str) {
        at_target(&self.s3.target, async |store| {
            store.delete(&format!("p/{name}").into()).await.unwrap()
        });
    }

    fn rename(&self, from: &str, to: &str) {
        let moved = self.node.request(
            &self.node.token,
            "MOVE",
            &format!("/dav{from}"),
            &[("Destination", &format!("/dav{to}"))],
            b"",
        );
        assert_eq!(moved.status, 201, "{}", moved.text());
    }
}

/// Counts the bytes that a store sends for files from now on.
fn count_fetched(s3: &FaultyStore<Store>) -> Arc<AtomicUsize> {
    let bytes = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&bytes);
    s3.fail(move |store, request, body| {
        let is_read = request.method == "GET" && !request.key.is_empty();
        let count = |reply: &Vec<u8>| {
            counted.fetch_add(reply.len(), Ordering::SeqCst);
        };
        is_read.then(|| store.respond(request, body).inspect(count))
    });
    bytes
}

/// Starts a node on a volume of which 100 MiB are free.
fn small_node() -> (Server, Volume) {
    let mut node = Server::start_with(&[
        ("target_networks", "127.0.0.1"),
        ("log_segment_mib", "8"),
        ("low_water_mib", "16"),
    ]);
    let volume = Volume::move_node(&mut node, "mkfs.ext4", &[]);
    volume.leave_free(100);
    (node, volume)
}

#[test]
#[ignore = "slow"]
fn files_follow_their_objects_and_only_later_changes_are_events() {
    let objects: [(&str, &[u8]); 6] = [
        ("a", b"1"),
        ("a/b", b"2"),
        ("d/e", b"3"),
        ("empty", b""),
        ("f/", b""),
        ("x/.filegrid/y", b"4"),
    ];
    let site = Site::start(node(), &objects);
    let node = &site.node;
    assert_eq!(
        (&site.status()["objects"], &site.status()["skippedObjects"]),
        (&json!(3), &json!(2))
    );
    assert!(
        objects
            .iter()
            .all(|(name, bytes)| site.object(name).unwrap() == *bytes)
    );
    assert!(node.tree().iter().any(|path| path.starts_with("/b/f")));
    assert_eq!(node.get("/b/d/e").text(), "3");
    site.s3.store.insert("p/a", b"5").unwrap();
    site.s3.store.insert("p/new", b"6").unwrap();
    site.delete_object("d/e");
    site.post("refresh", &json!({}));
    until(404, || node.get("/b/d/e"));
    assert_eq!(until(200, || node.get("/b/a")).text(), "5");
    assert_eq!(node.get("/b/new").text(), "6");
    assert_eq!(get(node, "/bin")["items"][0]["path"], "/b/d/e");
    let history = get(node, "/history");
    let events = history["items"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|event| event["data"]["actor"]["kind"] == "mirror");
    let mut paths: Vec<_> = events.map(|event| event["subject"].as_str().unwrap()).collect();
    paths.sort_unstable();
    assert_eq!(paths, ["/b/a", "/b/d/e", "/b/new"], "{history}");
}

#[test]
#[ignore = "slow"]
fn a_change_on_both_sides_waits_for_a_decision() {
    let mut site = Site::start(node(), &[("a", b"old")]);
    site.node.expect_log("until a user decides");
    for (action, kept) in [("recover", "theirs"), ("overwrite", "ours")] {
        let text = |side: &str| format!("{side} {action}").into_bytes();
        site.s3.store.insert("p/a", &text("theirs")).unwrap();
        site.node.put("/b/a", &text("ours"));
        poll_eq!(site.status()["conflicts"], 1);
        assert_eq!(
            (site.object("a").unwrap(), site.node.get("/b/a").body),
            (text("theirs"), text("ours"))
        );
        site.post(action, &json!({}));
        wait_until_current(&site.node, &site.mirror);
        assert_eq!(
            (site.object("a").unwrap(), site.node.get("/b/a").body),
            (text(kept), text(kept))
        );
    }
}

#[test]
#[ignore = "slow"]
fn the_bin_moved_files_and_readers_keep_content_whose_key_is_used_again() {
    let names = ["deleted", "open", "moved", "left"];
    let site = Site::start(node(), &names.map(|name| (name, name.as_bytes())));
    let node = &site.node;
    account(node, NAME, "/", "RW");
    let mut sftp = Sftp::start(node);
    let open = sftp.open("/b/open", READ);
    node.call("/api/delete", json!({"Filelist": ["/b/deleted"]}));
    site.rename("/b/moved", "/b/renamed");
    site.rename("/b/left", "/left");
    names
        .iter()
        .for_each(|name| node.put(&format!("/b/{name}"), b"new"));
    wait_until_current(node, &site.mirror);
    assert!(names.iter().all(|name| site.object(name).unwrap() == b"new"));
    assert_eq!(site.object("renamed").unwrap(), b"moved");
    assert_eq!(sftp.read(&open, 0, 10).unwrap(), b"open");
    drop(sftp);
    let entry = get(node, "/bin")["items"][0]["id"].take();
    let restored = node.json(
        &node.token,
        &format!("/bin/{}/restore", entry.as_str().unwrap()),
        &json!({"to": "/b/restored"}),
    );
    assert!(restored.status < 300, "{}", restored.text());
    poll_eq!(site.s3.store.count_objects(".filegrid/held"), 0);
    assert_eq!(
        ["/b/restored", "/b/renamed", "/left"].map(|path| node.get(path).text()),
        ["deleted", "moved", "left"]
    );
}

#[test]
#[ignore = "slow"]
fn a_wiped_bucket_removes_no_file_and_a_verification_fills_it_again() {
    let site = Site::start(node(), &[("a", b"1"), ("b", b"2")]);
    for name in ["a", "b"] {
        assert_eq!(site.node.get(&format!("/b/{name}")).status, 200);
        site.delete_object(name);
    }
    site.s3.remove_identity();
    site.node.put("/b/later", b"3");
    poll(|| site.object("later").is_some());
    site.post("refresh", &json!({}));
    poll_eq!(site.status()["heldRemovals"]["count"], 2);
    assert_eq!(site.node.get("/b/a").text(), "1");
    site.post("verify", &json!({}));
    wait_until_current(&site.node, &site.mirror);
    assert_eq!(site.object("b").unwrap(), b"2");
}

#[test]
#[ignore = "slow"]
fn a_failed_download_makes_the_mirror_fail_until_the_bucket_answers() {
    let mut site = Site::start(node(), &[("a", b"1")]);
    site.node.allow_log("mirror");
    site.s3.reply(
        usize::MAX,
        |request| request.key == "p/a",
        refuse("403 Forbidden", "AccessDenied"),
    );
    site.node.get("/b/a").is_problem(503);
    poll_eq!(site.state(), "failing");
    site.s3.fail(|_, _, _| None);
    assert_eq!(site.node.get("/b/a").text(), "1");
    site.post("refresh", &json!({"path": "/b/a"}));
    poll_eq!(site.state(), "working");
}

#[test]
#[ignore = "takes minutes"]
fn a_download_from_a_silent_bucket_fails() {
    let mut site = Site::start(node(), &[("a", b"1")]);
    site.node.allow_log("mirror");
    site.s3
        .reply(usize::MAX, |request| request.key == "p/a", Vec::new());
    let failed = site.node.get("/b/a");
    assert!(
        failed.status == 503 && failed.text().contains("does not answer"),
        "{}",
        failed.text()
    );
    poll_eq!(site.state(), "failing");
}

#[test]
#[ignore = "slow"]
fn a_file_that_leaves_the_directory_after_its_object_was_replaced_counts_as_lost() {
    let mut site = Site::start(node(), &[("a", b"1")]);
    site.node
        .expect_log("the only content of a file has left the bucket");
    site.s3.store.insert("p/a", b"2").unwrap();
    site.rename("/b/a", "/left");
    poll_eq!(site.status()["lostFiles"], 1);
    assert_eq!(until(200, || site.node.get("/b/a")).text(), "2");
    site.node.call("/api/delete", json!({"Filelist": ["/left"]}));
    poll_eq!(site.status()["lostFiles"], 0);
}

#[test]
#[ignore = "slow"]
fn an_empty_bucket_gets_its_directory_and_the_status_names_what_it_cannot_hold() {
    let site = Site::start(node(), &[]);
    assert!(site.node.tree().iter().any(|path| path.starts_with("/b")));
    site.node.put("/b/a.tmp", b"123");
    poll_eq!(site.status()["excludedBytes"], 3);
    assert_eq!(site.status()["cachedBytes"], 0);
    assert_eq!(
        site.node
            .request(&site.node.token, "DELETE", "/dav/b", &[], b"")
            .status,
        204
    );
    site.node.put("/b", b"1");
    poll_eq!(site.state(), "blocked");
}

#[test]
#[ignore = "slow"]
fn one_fetch_serves_all_clients_and_the_cache_and_a_range_bypasses_it() {
    let bytes = random_bytes(12 << 20, 1);
    let site = Site::start(node(), &[("a.mp4", &bytes)]);
    let (node, fetched) = (&site.node, count_fetched(&site.s3));
    assert!(
        node.get_with("/b/a.mp4", &[("Range", "bytes=5000000-5000099")])
            .body
            == bytes[5_000_000..5_000_100]
    );
    assert!(fetched.swap(0, Ordering::SeqCst) < 1 << 20);
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| assert!(node.get("/b/a.mp4").body == bytes));
        }
    });
    poll_eq!(site.status()["cachedBytes"], bytes.len());
    assert!(fetched.load(Ordering::SeqCst) < bytes.len() * 11 / 10);
}

#[test]
#[ignore = "needs loop, mkfs.ext4, root"]
fn uploads_outgrow_the_disk_and_are_refused_only_while_the_bucket_is_down() {
    let (node, _volume) = small_node();
    let site = Site::start(node, &[]);
    let (node, bytes) = (&site.node, random_bytes(5 << 20, 1));
    node.put("/deleted", &bytes);
    node.call("/api/delete", json!({"Filelist": ["/deleted"]}));
    (0..30).for_each(|number| node.put(&format!("/b/{number}"), &bytes[number..]));
    wait_until_current(node, &site.mirror);
    assert_eq!(get(node, "/bin")["items"][0]["path"], "/deleted");
    site.s3.reply(
        usize::MAX,
        |_| true,
        refuse("503 Service Unavailable", "SlowDown"),
    );
    let upload = |number: usize| {
        node.upload(&[("f", &format!("b/{number}"), &bytes[number..])], None)
            .status
    };
    let (count, status) = (30..60)
        .map(|number| (number, upload(number)))
        .find(|(_, status)| *status != 200)
        .unwrap();
    assert!(count > 30 && status == 507, "{count} {status}");
    poll_eq!(
        site.status()["unsentBytes"],
        (30..count).map(|number| bytes.len() - number).sum::<usize>()
    );
    assert!(node.get("/b/30").body == bytes[30..]);
    node.get("/b/0").is_problem(503);
    site.s3.fail(|_, _, _| None);
    wait_until_current(node, &site.mirror);
    assert_eq!(upload(count), 200);
    for number in [0, 29, 30, count - 1] {
        assert!(node.get(&format!("/b/{number}")).body == bytes[number..]);
        assert!(site.object(&number.to_string()).unwrap() == bytes[number..]);
    }
}

#[test]
#[ignore = "needs loop, mkfs.ext4, root"]
fn deleted_files_leave_room_for_the_cache() {
    let (node, volume) = small_node();
    let site = Site::start(node, &[]);
    site.node.put("/deleted", &random_bytes(20 << 20, 1));
    site.node.call("/api/delete", json!({"Filelist": ["/deleted"]}));
    // Uploads still fit, but the node can cache nothing.
    volume.leave_free(26);
    poll_eq!(get(&site.node, "/bin")["items"].take(), json!([]));
}

#[test]
#[ignore = "needs loop, mkfs.ext4, root"]
fn the_cache_gives_way_to_the_download_of_a_flow() {
    let ((node, _volume), partner, bytes) = (small_node(), FaultyStore::s3(), random_bytes(20 << 20, 1));
    let site = Site::start(node, &[]);
    let node = &site.node;
    (0..8).for_each(|number| node.put(&format!("/b/{number}"), &bytes[..5 << 20]));
    partner.store.insert("large", &bytes).unwrap();
    let from = json!({"target": create(node, &partner.target, &json!({})), "path": "/"});
    let flow = json!({"from": from, "to": {"path": "/in"}, "schedule": "0 0 1 1 *", "settleSeconds": 0});
    Flow::create(node, flow).run(node);
    assert!(until(200, || node.get("/in/large")).body == bytes);
}

#[test]
#[ignore = "needs loop, mkfs.ext4, root"]
fn a_recalled_file_gives_way_after_a_move_and_a_restart() {
    let ((mut node, volume), s3, bytes) = (small_node(), FaultyStore::s3(), random_bytes(20 << 20, 1));
    node.allow_log("backup");
    super::archive(&node, &s3.target, &bytes);
    poll(|| filegrid_harness::blobs(node.data()).is_empty());
    let fetched = count_fetched(&s3);
    assert!(node.get("/old/file").body == bytes && node.get("/old/file").body == bytes);
    assert!(fetched.load(Ordering::SeqCst) < bytes.len() * 11 / 10);
    node.request(
        &node.token,
        "MOVE",
        "/dav/old/file",
        &[("Destination", "/dav/moved")],
        b"",
    );
    node.stop_and_restart();
    volume.leave_free(30);
    node.put("/new", &bytes);
    assert!(node.get("/moved").body == bytes);
}

#[test]
#[ignore = "slow"]
fn files_stay_in_the_bucket_after_the_loss_of_the_disk() {
    with_node_of_cluster(|mut node, _| {
        node.set("target_networks", "127.0.0.1");
        node.stop_and_restart();
        let mut site = Site::start(node, &[("adopted", b"1"), ("read", b"2")]);
        assert_eq!(site.node.get("/b/read").text(), "2");
        site.node.put("/b/uploaded", b"3");
        wait_until_current(&site.node, &site.mirror);
        lose_disk(&mut site.node);
        site.node.start_again();
        wait_until_current(&site.node, &site.mirror);
        assert_eq!(
            (&site.status()["objects"], &site.status()["cachedBytes"]),
            (&json!(3), &json!(0))
        );
        assert_eq!(
            ["adopted", "read", "uploaded"].map(|name| site.node.get(&format!("/b/{name}")).text()),
            ["1", "2", "3"]
        );
    });
}
