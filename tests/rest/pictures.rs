//! Tests of files that the log stores as several blobs.

use std::os::unix::fs::FileExt as _;

use filegrid_harness::ftp::{Ftp, server};
use filegrid_harness::sftp::{CREATE, OK, READ, Sftp, WRITE};
use filegrid_harness::{Server, blobs, files_in, poll, poll_eq, random_bytes};
use serde_json::json;

const LOGGED_MAX_BYTES: usize = 384 << 10;

#[test]
fn a_picture_needs_no_blob_file_on_any_protocol() {
    let mut server = server();
    let (mut ftp, mut sftp) = (Ftp::login(&server), Sftp::start(&server));
    let lengths = [(128 << 10) + 1, 300_000, LOGGED_MAX_BYTES, LOGGED_MAX_BYTES + 1];
    for length in lengths {
        let bytes = random_bytes(length, 1);
        server.put(&format!("/form-{length}"), &bytes);
        let reply = server.request(&server.token, "PUT", &format!("/dav/dav-{length}"), &[], &bytes);
        assert_eq!(reply.status, 201);
        ftp.upload(&format!("STOR ftp-{length}"), &bytes);
        sftp.put(&format!("/sftp-{length}"), &bytes);
        assert_eq!(
            blobs(server.data()).len(),
            4 * usize::from(length > LOGGED_MAX_BYTES)
        );
    }
    drop((ftp, sftp));
    server.kill_and_restart();
    for length in lengths {
        for way in ["form", "dav", "ftp", "sftp"] {
            assert!(
                server.get(&format!("/{way}-{length}")).body == random_bytes(length, 1),
                "{way}-{length}"
            );
        }
    }
}

#[test]
fn an_open_picture_is_read_and_changed_across_its_blobs() {
    let (server, mut bytes) = (server(), random_bytes(300_000, 1));
    let mut sftp = Sftp::start(&server);
    let open = sftp.open("/picture", CREATE | READ | WRITE);
    assert_eq!(sftp.write(&open, 0, &bytes[..150_000]), OK);
    assert_eq!(sftp.write(&open, 150_000, &bytes[150_000..]), OK);
    assert!(sftp.read(&open, 260_000, 5000).unwrap() == bytes[260_000..265_000]);
    assert_eq!(sftp.write(&open, 260_000, &[7; 5000]), OK);
    assert_eq!(sftp.close(&open), OK);
    bytes[260_000..265_000].fill(7);
    assert!(server.get("/picture").body == bytes);
    wait_for_checksum(&server, &bytes);
}

#[test]
#[ignore = "slow"]
fn the_scrub_reports_a_damaged_picture() {
    let (mut server, bytes) = (
        Server::start_with(&[("scrub_mib_s", "1000")]),
        random_bytes(300_000, 1),
    );
    server.put("/picture", &bytes);
    wait_for_checksum(&server, &bytes);
    server.stop_in_order();
    for segment in files_in(server.data(), "log") {
        let stored = std::fs::read(&segment).unwrap();
        if let Some(at) = stored
            .windows(16)
            .take(1 << 20)
            .position(|part| bytes.ends_with(part))
        {
            let file = std::fs::File::options().write(true).open(segment).unwrap();
            file.write_all_at(&[!stored[at]], at as u64).unwrap();
        }
    }
    server.expect_log("its content is damaged");
    server.start_again();
    server.wait_for_log("its content is damaged");
    poll_eq!(server.metric("filegrid_blobs_damaged_total"), 1.0);
}

fn wait_for_checksum(server: &Server, bytes: &[u8]) {
    let expected = hex::encode(aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, bytes));
    let entry = || server.call("/api/list/entries", json!({"path": "/picture"}));
    poll(|| entry().to_string().contains(&expected));
}
