//! Tests of machines that keep running while their disks hang, fail some operations, or are too small.

use std::path::PathBuf;
use std::process::Command;

use filegrid_harness::process::{assert_success, run};
use filegrid_harness::{poll, poll_eq, random_bytes};

use crate::netns::join::{assert_files, pair_on, put};
use crate::netns::site::{Program, Site, Volume, curl};

/// Returns two machines with a filesystem for `DATA` each, and a token of the first association.
fn pair_on_volumes() -> ([Volume; 2], Site, String) {
    let site = Site::new();
    let volumes = [0, 1].map(|index| Volume::at(&site.machines[index].data()));
    let (site, token) = pair_on(site);
    (volumes, site, token)
}

/// A filesystem on which all writes wait, until this is dropped.
struct Frozen(PathBuf);

impl Frozen {
    fn at(path: PathBuf) -> Self {
        assert_success(&run(Command::new("fsfreeze").arg("--freeze").arg(&path)));
        Self(path)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        let _ = Command::new("fsfreeze").arg("--unfreeze").arg(&self.0).status();
    }
}

fn put_large(site: &Site, host: u8, token: &str, name: &str, size: usize) {
    let file = site.machines[2].home.with_file_name("large");
    std::fs::write(&file, random_bytes(size, 1)).unwrap();
    site.request(
        host,
        token,
        &format!("/dav/{name}"),
        &["-T", file.to_str().unwrap()],
    );
}

#[test]
#[ignore = "needs curl, fsfreeze, loop, mkfs.ext4, netns"]
fn a_primary_on_a_frozen_filesystem_gives_way_and_returns() {
    let (_volumes, mut site, token) = pair_on_volumes();
    put(&site, 2, &token, "before");
    let frozen = Frozen::at(site.machines[0].data());
    put(&site, 2, &token, "frozen");
    poll(|| site.has_metric(1, "filegrid_replica_disks_failing 1"));
    poll_eq!(site.net.at(1, || curl(&["http://127.0.0.1:9100/readyz"])).0, 503);
    drop(frozen);
    site.wait_until_ready(1);
    poll(|| Site::has_all_copies(&site.groups(), 2));
    site.machines[1].stop(Program::Node);
    assert_files(&site, 1, &token, &["before", "frozen"]);
}

#[test]
#[ignore = "needs chattr, curl, loop, mkfs.ext4, netns"]
fn a_primary_that_stores_no_large_file_gives_way() {
    let (_volumes, site, token) = pair_on_volumes();
    let shards = std::fs::read_dir(site.machines[0].data()).unwrap().flatten();
    let blobs = shards
        .map(|shard| shard.path().join("blobs"))
        .filter(|blobs| blobs.exists());
    assert_success(&run(Command::new("chattr").args(["-R", "+i"]).args(blobs)));
    put_large(&site, 2, &token, "large", 600_000);
    assert!(
        site.machines[0]
            .log(Program::Node)
            .contains("its operations keep failing")
    );
    assert!(site.request(1, &token, "/dav/large", &[]) == random_bytes(600_000, 1));
}

#[test]
#[ignore = "needs curl, loop, mkfs.ext4, netns"]
fn a_returning_replica_removes_outdated_files_to_make_room() {
    const FILE_BYTES: usize = 16 << 20;
    let (volumes, mut site, token) = pair_on_volumes();
    let names = |age| Vec::from_iter((0..8).map(|number| format!("{age}-{number}")));
    names("old")
        .iter()
        .for_each(|name| put_large(&site, 1, &token, name, FILE_BYTES));
    site.machines[1].stop(Program::Node);
    volumes[1].leave_free(6 * FILE_BYTES as u64);
    for (old, new) in names("old").iter().zip(names("new")) {
        site.request(1, &token, &format!("/dav/{old}"), &["-X", "DELETE"]);
        put_large(&site, 1, &token, &new, FILE_BYTES);
    }
    site.request(1, &token, "/bin", &["-X", "DELETE"]);
    site.machines[1].start(Program::Node);
    poll(|| Site::has_all_copies(&site.groups(), 2));
    assert!(
        site.machines[1]
            .log(Program::Node)
            .contains("removes its outdated files")
    );
    site.machines[0].stop(Program::Node);
    for name in names("new") {
        assert!(site.request(2, &token, &format!("/dav/{name}"), &[]) == random_bytes(FILE_BYTES, 1));
    }
}

#[test]
#[ignore = "needs curl, fsfreeze, loop, mkfs.ext4, netns"]
fn a_member_reports_its_full_or_stalled_disk() {
    let (_volumes, mut site, token) = pair_on_volumes();
    let (second, data) = (&mut site.machines[1], "data-meta");
    second.stop(Program::Member);
    let (data, old) = (second.home.join(data), second.home.join("old"));
    std::fs::rename(&data, &old).unwrap();
    let volume = Volume::at(&data);
    assert_success(&run(Command::new("cp").arg("-a").arg(old.join(".")).arg(&data)));
    second.start(Program::Member);
    volume.leave_free(200 << 20);
    let bearer = format!(
        "Authorization: Bearer {}",
        site.machines[0].printed("OperatorToken: ")
    );
    let status = || {
        site.net
            .at(1, || curl(&["http://127.0.0.1:8081/admin/status", "-H", &bearer]))
            .1
    };
    poll(|| {
        String::from_utf8_lossy(&status()).contains("the disk of member 2 at 10.0.0.2:8090 is nearly full")
    });
    volume.clear();
    poll(|| !String::from_utf8_lossy(&status()).contains("FilegridMemberDisk"));

    let frozen = Frozen::at(data);
    put(&site, 1, &token, "frozen");
    poll(|| String::from_utf8_lossy(&status()).contains("member 2 at 10.0.0.2:8090 completes no write"));
    drop(frozen);
    poll(|| !String::from_utf8_lossy(&status()).contains("FilegridMemberDisk"));
}
