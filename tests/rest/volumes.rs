//! Tests of a node on a small filesystem of its own.

use std::fs::File;
use std::path::PathBuf;
use std::process::Command;

use filegrid_harness::machine::Volume;
use filegrid_harness::process::{assert_success, run};
use filegrid_harness::{Patience, Server, blobs, form, poll, poll_for, random_bytes, request, tus, until};
use serde_json::{Value, json};

use super::space::upload_from_twelve_cameras;

/// A node whose `DATA` is a filesystem of 400 MiB.
struct Site {
    volume: Volume,
    server: Server,
}

impl Site {
    fn start(mkfs: &str, options: &[&str]) -> Self {
        let mut server = Server::start_with(&[("log_segment_mib", "8"), ("low_water_mib", "32")]);
        let volume = Volume::move_node(&mut server, mkfs, options);
        Self { volume, server }
    }

    fn status(&self) -> Value {
        let server = &self.server;
        server
            .ask_admin(server.operator_token(), "GET", "/admin/status", &Value::Null)
            .json()["items"][0]
            .clone()
    }

    fn used_mib(&self, owner: &str) -> u64 {
        self.status()["usedBytes"][owner].as_u64().unwrap_or(0) >> 20
    }
}

#[test]
#[ignore = "needs loop, mkfs.ext4, root"]
fn each_byte_has_an_owner() {
    let site = Site::start("mkfs.ext4", &[]);
    let server = &site.server;
    server.put("/large", &random_bytes(20 << 20, 1));
    server.put("/deleted", &random_bytes(10 << 20, 2));
    server.call("/api/delete", json!({"Filelist": ["/deleted"]}));
    for number in 0..54 {
        server.put("/replaced", &random_bytes(100_000, number));
    }
    poll_for(
        || ["files", "bins", "garbage"].map(|owner| site.used_mib(owner)),
        |mib| *mib == [20, 10, 5],
    );
    assert!(site.used_mib("ballast") > 0 && site.used_mib("spareSegments") > 0);
    assert!(server.metric("filegrid_disk_used_bytes{owner=\"bins\"}") >= f64::from(10 << 20));
    let shown = server.operator_client().show_disks().unwrap().text;
    assert!(
        shown
            .lines()
            .any(|line| line.split_whitespace().eq(["bins", "10.0", "MiB"])),
        "{shown}"
    );
}

#[test]
#[ignore = "needs loop, mkfs.ext4, root"]
fn replaced_files_return_their_inodes_and_a_lack_of_them_is_named() {
    let site = Site::start("mkfs.ext4", &["-N", "400"]);
    let (server, bytes) = (&site.server, random_bytes(600_000, 1));
    let upload = || server.upload(&[("f", "latest.jpg", &bytes)], None);
    let disk = || rustix::fs::statvfs(server.data()).unwrap();
    for _ in 0..500 {
        // The garbage collection may lag behind.
        poll(|| disk().f_favail > 100);
        assert_eq!(upload().status, 200);
    }
    // Only the two directories of the last file are left.
    let count = |directory| std::fs::read_dir(directory).map_or(0, Iterator::count);
    let is_alone = |blob: &PathBuf| {
        blob.ancestors()
            .skip(2)
            .take(2)
            .all(|above| count(above.to_owned()) == 1)
    };
    poll(|| matches!(&blobs(server.data())[..], [blob] if is_alone(blob)));
    for number in 0..disk().f_favail - disk().f_files / 10 {
        File::create(server.data().join(format!("foreign-{number}"))).unwrap();
    }
    poll(|| site.status()["alarms"].to_string().contains("no free inodes"));
    upload().is_problem(507);
    server.put("/small", b"1");
}

#[test]
#[ignore = "needs loop, mkfs.ext4, root"]
fn an_upload_waits_for_the_space_of_deleted_small_files() {
    let site = Site::start("mkfs.ext4", &[]);
    let (server, bytes) = (&site.server, random_bytes(100_000, 1));
    // Two fifths of each segment become garbage, which is too little for a compaction while there is room.
    for round in 0..300 {
        let names: Vec<_> = (0..5).map(|camera| format!("{camera}/{round}")).collect();
        let files: Vec<_> = names
            .iter()
            .map(|name| ("f", name.as_str(), &bytes[..]))
            .collect();
        assert_eq!(server.upload(&files, None).status, 200);
    }
    server.call("/api/delete", json!({"Filelist": ["/0", "/1"]}));
    server.empty_bin();
    poll(|| site.used_mib("garbage") >= 55);
    // Another program leaves 10 MiB above the level at which space is short.
    site.volume.leave_free(50);
    // The node finds new garbage within some seconds, and compacts it only for an upload that waits.
    let (length, name) = ((25 << 20).to_string(), tus::pair("filename", "large"));
    let fields = [
        ("Upload-Length", length.as_str()),
        ("Upload-Metadata", name.as_str()),
    ];
    let url = tus::url_of(&until(201, || {
        tus::send(server, "POST", tus::ROUTE, &fields, b"")
    }));
    assert_eq!(
        tus::append(server, &url, 0, &random_bytes(25 << 20, 2)).status,
        204
    );
    assert!((0..300).all(|round| server.get(&format!("/4/{round}")).body == bytes));
}

#[test]
#[ignore = "needs loop, mkfs.ext4, root"]
fn an_upload_above_the_low_water_mark_gets_the_space_of_one_camera_in_twelve() {
    let site = Site::start("mkfs.ext4", &[]);
    let server = &site.server;
    let bytes = random_bytes(100_000, 1);
    // Longer forms would leave more garbage at the ends of the segments.
    let names = upload_from_twelve_cameras(server, 1980, 3, &bytes);
    server.call("/api/delete", json!({"Filelist": ["/0"]}));
    server.empty_bin();
    poll(|| site.used_mib("garbage") >= 15);
    // That is 4 MiB too little for the upload.
    site.volume.leave_free(44);
    let large = random_bytes(16 << 20, 2);
    // On a busy machine, the copies may take longer than one upload waits.
    until(200, || server.upload(&[("f", "large", &large)], None));
    for name in names.iter().skip(1).step_by(12) {
        assert!(server.get(&format!("/{name}")).body == bytes);
    }
}

#[test]
#[ignore = "needs loop, mkfs.ext4, root"]
fn bins_give_way_to_bytes_that_arrive_and_not_to_announced_ones() {
    let site = Site::start("mkfs.ext4", &[]);
    let (server, bytes) = (&site.server, random_bytes(2 << 20, 1));
    for number in 0..40 {
        server.put(&format!("/{number}"), &bytes);
        server.call("/api/delete", json!({"Filelist": [format!("/{number}")]}));
    }
    poll(|| site.used_mib("bins") == 80);
    site.volume.leave_free(45);
    let (url, large) = (tus::create(server, "large", 40 << 20), random_bytes(40 << 20, 2));
    assert_eq!(site.used_mib("bins"), 80);
    assert_eq!(tus::append(server, &url, 0, &large).status, 204);
    assert!(server.get("/large").body == large);
    poll_for(|| site.used_mib("bins"), |mib| (1..80).contains(mib));
}

#[test]
#[ignore = "needs btrfs, loop, mkfs.btrfs, root"]
fn on_btrfs_a_full_disk_with_a_snapshot_serves_reads_and_deletes() {
    let mut site = Site::start("mkfs.btrfs", &[]);
    let (server, bytes) = (&mut site.server, random_bytes(1_000_000, 1));
    server.put("/a", &bytes);
    server.put("/b", &bytes);
    let mut snapshot = Command::new("btrfs");
    snapshot
        .args(["subvolume", "snapshot", "-r"])
        .args([server.data(), &server.data().join("snapshot")]);
    assert_success(&run(&mut snapshot));
    assert!(!server.data().join("snapshot/reserve/ballast").exists());
    server.expect_log("released the ballast");
    server.allow_log("cannot make a segment");
    site.volume.leave_free(2);
    server.wait_for_log("released the ballast");
    assert!((0..20).all(|_| server.get("/a").body == bytes));
    server.call("/api/delete", json!({"Filelist": ["/b"]}));
    server.kill_and_restart();
    assert!(server.get("/a").body == bytes);
    until(507, || server.upload(&[("f", "c", b"1")], None));
}

#[test]
#[ignore = "needs fsfreeze, loop, mkfs.ext4, root"]
fn a_node_whose_log_hangs_is_not_ready() {
    assert_hang_is_reported(b"2");
}

#[test]
#[ignore = "needs fsfreeze, loop, mkfs.ext4, root"]
fn a_large_upload_that_hangs_blocks_no_shard() {
    assert_hang_is_reported(&random_bytes(600_000, 1));
}

fn assert_hang_is_reported(upload: &[u8]) {
    let site = Site::start("mkfs.ext4", &[]);
    let server = &site.server;
    server.put("/a", b"1");
    let freeze = |option| assert_success(&run(Command::new("fsfreeze").arg(option).arg(site.volume.path())));
    freeze("--freeze");
    let (mut connection, fields) = (
        server.connect(),
        [("Content-Type", "multipart/form-data; boundary=b0")],
    );
    let body = form(&[("f", "b", upload)], None);
    connection.send(&request(&server.token, "POST", "/api/upload", &fields, &body));
    Patience::CLUSTER.poll(|| {
        let text = server.probe("/readyz").text();
        text.contains("has hung").then_some(()).ok_or(text)
    });
    assert!((0..8).all(|_| server.get("/a").body == b"1"));
    freeze("--unfreeze");
    assert_eq!(connection.reply("POST").status, 200);
    until(200, || server.probe("/readyz"));
}
