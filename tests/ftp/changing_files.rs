//! Tests of files that grow by many appends, or get shorter.

use std::fmt::Write as _;
use std::io::Write as _;

use aws_lc_rs::digest::{SHA256, digest};
use filegrid_harness::ftp::{Ftp, server};
use filegrid_harness::sftp::{APPEND, CREATE, FAILURE, OK, Sftp, WRITE};
use filegrid_harness::{Server, blobs, poll, poll_eq, random_bytes};
use filegrid_sftp::field_reader::{put_string, put_u32};
use serde_json::json;

fn wait_for_checksum(server: &Server, bytes: &[u8]) {
    let mut expected = String::new();
    digest(&SHA256, bytes)
        .as_ref()
        .iter()
        .for_each(|byte| write!(expected, "{byte:02x}").unwrap());
    let entry = || {
        server
            .call("/api/list/entries", json!({"path": "/log"}))
            .to_string()
    };
    poll(|| entry().contains(&expected));
}

#[test]
#[ignore = "slow"]
fn two_clients_append_without_a_copy_of_the_file() {
    let (server, mut expected) = (server(), random_bytes(1 << 20, 1));
    server.put("/log", &expected);
    wait_for_checksum(&server, &expected);
    let first_blob = blobs(server.data());
    let (mut first, mut second) = (Ftp::login(&server), Ftp::login(&server));
    for round in 0..140 {
        let mut data = first.begin("APPE log");
        data.write_all(b"first\n").unwrap();
        second.upload("APPE log", b"second\n");
        drop(data);
        first.expect_reply(226);
        expected.extend(b"second\nfirst\n");
        if round % 60 == 0 {
            wait_for_checksum(&server, &expected);
        }
    }
    wait_for_checksum(&server, &expected);
    assert!(server.get("/log").body == expected);
    assert_eq!(blobs(server.data()), first_blob);
}

#[test]
fn two_sftp_clients_append_without_a_copy_of_the_file() {
    let (server, mut expected) = (server(), random_bytes(1 << 20, 1));
    server.put("/log", &expected);
    let first_blob = blobs(server.data());
    let (mut first, mut second) = (Sftp::start(&server), Sftp::start(&server));
    let mut append_both = |path| {
        let opened = [&mut first, &mut second].map(|sftp| sftp.open(path, WRITE | APPEND | CREATE));
        assert_eq!(first.write(&opened[0], 0, b"first\n"), OK);
        assert_eq!(second.write(&opened[1], 0, b"second\n"), OK);
        assert_eq!((second.close(&opened[1]), first.close(&opened[0])), (OK, OK));
    };
    for _ in 0..140 {
        append_both("/log");
        expected.extend(b"second\nfirst\n");
    }
    assert!(server.get("/log").body == expected);
    assert_eq!(blobs(server.data()), first_blob);
    append_both("/new");
    assert_eq!(server.get("/new").text(), "second\nfirst\n");

    // The rest of an upload does not belong behind another file.
    let resumed = first.open("/new", WRITE | APPEND);
    assert_eq!(first.write(&resumed, 0, b"rest"), OK);
    server.put("/new", b"another and longer file");
    assert_eq!(first.close(&resumed), FAILURE);
}

#[test]
fn a_shortened_file_frees_its_blob() {
    let (server, bytes) = (server(), random_bytes(1 << 20, 1));
    server.put("/by-ftp", &bytes);
    server.put("/by-sftp", &bytes);
    let mut ftp = Ftp::login(&server);
    ftp.expect("REST 999", 350);
    ftp.upload("STOR by-ftp", &bytes[999..1000]);
    let status = Sftp::start(&server).status(9, |out| {
        put_string(out, b"/by-sftp");
        put_u32(out, 1);
        out.extend(1000_u64.to_be_bytes());
    });
    assert_eq!(status, OK);
    poll_eq!(blobs(server.data()).len(), 0);
    for path in ["/by-ftp", "/by-sftp"] {
        assert_eq!(server.get(path).body, bytes[..1000]);
    }
}
