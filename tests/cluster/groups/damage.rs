//! Tests of bytes that change on the disk of one replica.

use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use filegrid_harness::wire::Wire;
use filegrid_harness::{Connection, Server, blobs, connect, poll, random_bytes, read_until_closed, until};

use super::Cluster;

/// Changes a byte of `/large` on a primary, lets that find the damage, and returns the blob.
fn damage_and_read(node: &Server, bytes: &[u8]) -> PathBuf {
    let blob = blobs(node.data()).pop().unwrap();
    let file = std::fs::File::options().write(true).open(&blob).unwrap();
    file.write_all_at(&[!bytes[500_000]], 500_000).unwrap();
    file.sync_all().unwrap();
    // A download over TLS passes through the process, which verifies it.
    let stream = connect(node.port_of("https"));
    let mut download = Connection::new(Wire::secure(stream, &node.data().join("tls/self-made.pem")));
    download.send(&filegrid_harness::request(
        &node.token,
        "GET",
        "/api/download/single?path=/large",
        &[("Connection", "close")],
        b"",
    ));
    read_until_closed(&mut download);
    blob
}

#[test]
#[ignore = "slow"]
fn a_changed_byte_is_repaired_from_a_replica_that_was_away() {
    let mut cluster = Cluster::replicated(2, &[]);
    cluster.nodes[0].allow_log("does not match its checksum");
    cluster.nodes[0].allow_log("damaged");
    let bytes = random_bytes(1_000_000, 1);
    cluster.nodes[0].put("/large", &bytes);
    // The backup has the file, but has not written its row to the disk.
    cluster.kill(1);
    cluster.wait_until(|group| group.in_sync.len() == 1);
    damage_and_read(&cluster.nodes[0], &bytes);
    poll(|| cluster.nodes[0].log().contains("no backup has the right bytes"));
    cluster.nodes[1].start_again();
    cluster.wait_until(|group| group.in_sync.len() == 2);
    assert!(until(200, || cluster.nodes[0].get("/large")).body == bytes);
}

#[test]
#[ignore = "slow"]
fn a_changed_byte_is_repaired_from_the_backup() {
    let mut cluster = Cluster::replicated(2, &[]);
    cluster.nodes[0].expect_log("repaired a damaged blob from another replica");
    cluster.nodes[0].allow_log("does not match its checksum");
    cluster.nodes[0].allow_log("damaged");
    let (node, bytes) = (&cluster.nodes[0], random_bytes(1_000_000, 1));
    node.put("/large", &bytes);
    let blob = damage_and_read(node, &bytes);
    // Two readers may find and repair the same damage.
    cluster.wait_until(|_| {
        !node
            .probe("/metrics")
            .text()
            .contains("\nfilegrid_blobs_repaired_total 0\n")
    });
    assert_eq!(std::fs::read(&blob).unwrap()[500_000], bytes[500_000]);
    assert!(until(200, || node.get("/large")).body == bytes);
}

#[test]
#[ignore = "slow"]
fn a_backup_finds_its_changed_byte_and_catches_up() {
    let mut cluster = Cluster::replicated(2, &[]);
    cluster.nodes[1].expect_log("is damaged: it does not match its checksum");
    let bytes = random_bytes(1_000_000, 1);
    cluster.nodes[0].put("/large", &bytes);
    // A catch-up syncs the rows. Without the row of the file, the next one would verify it.
    cluster.kill(1);
    cluster.wait_until(|group| group.in_sync.len() == 1);
    cluster.nodes[1].start_again();
    cluster.wait_until(|group| group.in_sync.len() == 2);
    cluster.kill(1);
    let blob = blobs(cluster.nodes[1].data()).pop().unwrap();
    let file = std::fs::File::options().write(true).open(&blob).unwrap();
    file.write_all_at(&[!bytes[500_000]], 500_000).unwrap();
    cluster.nodes[1].start_again();
    cluster.wait_until(|_| std::fs::read(&blob).is_ok_and(|stored| stored[500_000] == bytes[500_000]));
    let metrics = cluster.nodes[1].probe("/metrics").text();
    assert!(metrics.contains("\nfilegrid_replica_conflicts_total 1\n"));
}

/// Returns the segment below a directory that has some bytes, with their offset.
fn find_in_logs(directory: &Path, bytes: &[u8]) -> Option<(PathBuf, u64)> {
    std::fs::read_dir(directory).ok()?.flatten().find_map(|entry| {
        if !directory.ends_with("log") {
            return find_in_logs(&entry.path(), bytes);
        }
        let offset = memchr::memmem::find(&std::fs::read(entry.path()).ok()?, bytes)?;
        Some((entry.path(), offset as u64))
    })
}

fn damage_small_file(node: &Server, bytes: &[u8]) {
    let (segment, offset) = find_in_logs(node.data(), bytes).unwrap();
    let file = std::fs::File::options().write(true).open(segment).unwrap();
    file.write_all_at(&[!bytes[100]], offset + 100).unwrap();
    file.sync_all().unwrap();
}

#[test]
#[ignore = "slow"]
fn a_damaged_small_file_is_read_from_the_backup_and_written_again() {
    let mut cluster = Cluster::replicated(2, &[]);
    let (node, bytes) = (&cluster.nodes[0], random_bytes(5000, 1));
    node.put("/small", &bytes);
    damage_small_file(node, &bytes);
    poll(|| {
        assert!(node.get("/small").body == bytes);
        node.log().contains("repaired a damaged blob")
    });
    assert!(find_in_logs(node.data(), &bytes).is_some());
    cluster.kill(1);
    assert!(until(200, || cluster.nodes[0].get("/small")).body == bytes);
}

#[test]
#[ignore = "slow"]
fn a_catch_up_leaves_a_small_file_that_is_damaged_on_the_primary() {
    let mut cluster = Cluster::replicated(2, &[]);
    cluster.nodes[0].allow_log("damaged");
    let bytes = random_bytes(5000, 1);
    cluster.nodes[0].put("/small", &bytes);
    cluster.kill(1);
    cluster.wait_until(|group| group.in_sync.len() == 1);
    damage_small_file(&cluster.nodes[0], &bytes);
    cluster.nodes[1].start_again();
    cluster.wait_until(|group| group.in_sync.len() == 2);
    cluster.kill(0);
    assert!(until(200, || cluster.nodes[1].get("/small")).body == bytes);
}

#[test]
#[ignore = "slow"]
fn a_catch_up_leaves_the_files_that_are_missing_on_the_primary() {
    let mut cluster = Cluster::replicated(2, &[]);
    cluster.nodes[0].allow_log("damaged");
    let (small, large) = (random_bytes(5000, 1), random_bytes(600_000, 2));
    cluster.nodes[0].put("/small", &small);
    // These fill the first segment.
    for number in 0..90 {
        cluster.nodes[0].put(&format!("/{number}"), &random_bytes(100_000, 3));
    }
    cluster.nodes[0].put("/large", &large);
    cluster.kill(1);
    cluster.wait_until(|group| group.in_sync.len() == 1);
    let data = cluster.nodes[0].data();
    std::fs::remove_file(blobs(data).pop().unwrap()).unwrap();
    std::fs::remove_file(find_in_logs(data, &small).unwrap().0).unwrap();
    cluster.nodes[1].start_again();
    cluster.wait_until(|group| group.in_sync.len() == 2);
    cluster.kill(0);
    for (path, bytes) in [("/small", small), ("/large", large)] {
        assert!(until(200, || cluster.nodes[1].get(path)).body == bytes);
    }
}

#[test]
#[ignore = "slow"]
fn a_catch_up_leaves_a_large_file_that_is_too_short_on_the_primary() {
    let mut cluster = Cluster::replicated(2, &[]);
    cluster.nodes[0].allow_log("damaged");
    let bytes = random_bytes(3_000_000, 1);
    cluster.nodes[0].put("/large", &bytes);
    cluster.kill(1);
    cluster.wait_until(|group| group.in_sync.len() == 1);
    let blob = blobs(cluster.nodes[0].data()).pop().unwrap();
    let file = std::fs::File::options().write(true).open(blob).unwrap();
    file.set_len(4096).unwrap();
    cluster.nodes[1].start_again();
    cluster.wait_until(|group| group.in_sync.len() == 2);
    cluster.kill(0);
    assert!(until(200, || cluster.nodes[1].get("/large")).body == bytes);
}
