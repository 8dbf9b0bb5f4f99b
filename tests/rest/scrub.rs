//! Tests of blobs that were damaged on the disk.

use std::path::{Path, PathBuf};
use std::time::Duration;

use filegrid_harness::{Server, random_bytes};

/// Returns the files of large blobs.
fn blobs(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(blobs(&path));
        } else if path.components().any(|part| part.as_os_str() == "blobs") {
            found.push(path);
        }
    }
    found
}

#[test]
#[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
fn a_damaged_file_is_found_and_never_served_again() {
    let mut server = Server::start_with(&[("FILEGRID_SCRUB_MIB_S", "1000")]);
    let bytes = random_bytes(1 << 20, 7);
    server.put("/bad", &bytes);
    let [blob] = &blobs(server.data())[..] else {
        panic!("a large file must be one blob")
    };
    server.put("/good", &bytes);
    // Change the blob while the node is stopped, so that its page cache has no valid copy.
    server.terminate();
    assert!(server.wait_for_end().success());
    let mut stored = std::fs::read(blob).unwrap();
    stored[700_000] ^= 1;
    std::fs::write(blob, stored).unwrap();
    server.expect_log("does not match its checksum");
    server.restart();
    while !server.log().contains("a blob does not match its checksum") {
        std::thread::sleep(Duration::from_millis(20));
    }
    while blob.exists() {
        std::thread::sleep(Duration::from_millis(20));
    }
    server.expect_log("the file is missing");
    server.get("/bad").is_problem(500);
    assert_eq!(server.get("/good").body, bytes);
    server.stop_and_restart();
    server.get("/bad").is_problem(500);
    assert_eq!(server.get("/good").body, bytes);
}
