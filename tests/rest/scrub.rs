//! Tests of blobs that were damaged on the disk.

use filegrid_harness::{Server, blobs, poll, random_bytes};

#[test]
#[ignore = "slow"]
fn a_damaged_file_is_found_and_never_served_again() {
    let mut server = Server::start_with(&[("scrub_mib_s", "1000")]);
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
    server.wait_for_log("a blob does not match its checksum");
    poll(|| !blob.exists());
    server.expect_log("the file is missing");
    server.get("/bad").is_problem(500);
    assert_eq!(server.get("/good").body, bytes);
    server.stop_and_restart();
    server.get("/bad").is_problem(500);
    assert_eq!(server.get("/good").body, bytes);
}
