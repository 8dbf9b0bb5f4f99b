//! Tests that each file gets its SHA-256, whether the node hashes it during the upload or later.

use std::collections::BTreeMap;

use aws_lc_rs::digest::{SHA256, digest};
use filegrid_harness::{Server, poll, random_bytes, request};
use serde_json::json;

#[test]
#[ignore = "slow"]
fn files_of_all_sizes_get_their_checksum() {
    let server = Server::start();
    let mut expected = BTreeMap::new();
    let sizes = [8193, 128 << 10, (128 << 10) + 1, 512 << 10, 1_600_001, 12 << 20];
    for (seed, size) in (1..).zip(sizes) {
        let (form, put) = (format!("/form-{size}"), format!("/put-{size}"));
        let contents = [random_bytes(size, seed), random_bytes(size, 100 + seed)];
        // The checksum of the replaced content must not be taken for that of the new one.
        server.put(&form, &contents[1]);
        server.put(&form, &contents[0]);
        let (mut connection, target) = (server.connect(), format!("/dav{put}"));
        connection.send(&request(&server.token, "PUT", &target, &[], &contents[1]));
        assert_eq!(connection.reply("PUT").status, 201);
        expected.extend([form, put].into_iter().zip(contents));
    }
    assert_checksums(&server, &expected);
}

/// Waits for the checksums of all files, and compares them with those of their contents by path.
fn assert_checksums(server: &Server, expected: &BTreeMap<String, Vec<u8>>) {
    let mut found = Vec::new();
    poll(|| {
        let tree = server.call("/api/list/tree", json!({}));
        let files = tree.as_array().unwrap().iter().skip(1);
        found = files
            .map(|file| file["checksum"].as_str().unwrap().to_owned())
            .collect();
        found.len() == expected.len() && !found.contains(&String::new())
    });
    for (found, (path, content)) in found.iter().zip(expected) {
        let sum = digest(&SHA256, content);
        let digits: Vec<_> = sum.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(*found, digits.concat(), "{path}");
    }
}

#[test]
#[ignore = "slow"]
fn small_files_that_are_hashed_together_each_get_their_own_checksum() {
    let server = Server::start();
    let mut expected = BTreeMap::new();
    // The shard hashes the first form from memory. The second one is too large for that, and the job reads it.
    for (form, count, shortest) in [(0, 40, 9_000), (1, 200, 100_000)] {
        let file = |number: u64| {
            let size = shortest + usize::try_from(number).unwrap() * 7;
            (format!("{form}-{number:03}"), random_bytes(size, number))
        };
        let files: Vec<_> = (0..count).map(file).collect();
        let parts = files
            .iter()
            .map(|(name, bytes)| ("f", name.as_str(), bytes.as_slice()));
        assert_eq!(server.upload(&parts.collect::<Vec<_>>(), None).status, 200);
        expected.extend(files);
    }
    assert_checksums(&server, &expected);
}
