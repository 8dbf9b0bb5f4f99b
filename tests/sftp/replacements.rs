//! Tests that the resume of a broken replacement never mixes two versions of a file.

use std::io::{Read as _, Write as _};

use filegrid_harness::poll;
use filegrid_harness::scp::Scp;
use filegrid_harness::sftp::{CREATE, FAILURE, NAME, OK, PUT, READ, Sftp, WRITE, account, server};
use filegrid_sftp::field_reader::put_string;
use serde_json::Value;

use crate::sftp::partials::leave;

const SETSTAT: u8 = 9;

/// Writes a byte at the end of `/export`, and returns the statuses of the write and the close.
fn resume(sftp: &mut Sftp) -> [u32; 2] {
    let size = sftp.stat("/export").unwrap().0;
    let open = sftp.open("/export", WRITE | CREATE);
    [sftp.write(&open, size, b"!"), sftp.close(&open)]
}

/// Sets the size of `/export`.
fn resize(sftp: &mut Sftp, size: u64) -> u32 {
    sftp.status(SETSTAT, |out| {
        put_string(out, b"/export");
        out.extend_from_slice(&1_u32.to_be_bytes());
        out.extend_from_slice(&size.to_be_bytes());
    })
}

#[test]
fn a_replacement_without_truncation_is_repeated_but_not_resumed() {
    let server = server();
    // The first opening is that of `sftp`, and the second that of `scp`.
    for flags in [PUT, WRITE | CREATE] {
        server.put("/export", b"wednesday");
        let [mut old, mut new] = [(); 2].map(|()| Sftp::start(&server));
        let open = old.open("/export", flags);
        assert_eq!(old.write(&open, 0, b"fri"), OK);
        old.drop_connection();
        assert_eq!(resume(&mut new), [FAILURE; 2]);
        assert_eq!(new.try_open("/export", READ | WRITE), Err(FAILURE));
        let open = new.open("/export", WRITE);
        assert_eq!([resize(&mut new, 6), new.close(&open)], [FAILURE; 2]);
        assert_eq!(server.get("/export").text(), "wednesday");

        let open = new.open("/export", WRITE | CREATE);
        assert_eq!(
            [
                new.write(&open, 0, b"friday"),
                resize(&mut new, 6),
                new.close(&open)
            ],
            [OK; 3]
        );
        assert_eq!(resume(&mut new), [OK; 2]);
        assert_eq!(server.get("/export").text(), "friday!");
    }
}

#[test]
fn a_broken_replacement_by_legacy_scp_is_not_resumed() {
    let server = server();
    server.put("/export", b"monday");
    let mut scp = Scp::connect(&server, NAME);
    scp.exec("scp -t /").unwrap();
    scp.write_all(b"C0644 7 export\ntue").unwrap();
    let mut replies = [1; 2];
    scp.read_exact(&mut replies).unwrap();
    assert_eq!(replies, [0; 2]);
    drop(scp);
    assert_eq!(resume(&mut Sftp::start(&server)), [FAILURE; 2]);
    assert_eq!(server.get("/export").text(), "monday");
}

#[test]
fn a_broken_replacement_is_not_resumed_behind_the_old_bytes() {
    let mut server = server();
    account(&server, "joe", "/", "RW");
    server.put("/export", b"monday");
    let mut sftp = Sftp::start(&server);
    let open = sftp.open("/export", PUT);
    assert_eq!(sftp.write(&open, 0, b"tue"), OK);
    server.kill_and_restart();
    let mut sftp = Sftp::start(&server);
    assert_eq!(resume(&mut sftp), [FAILURE; 2]);
    assert_eq!(server.get("/export").text(), "monday");
    sftp.put("/export", b"tuesday");
    assert_eq!(resume(&mut sftp), [OK; 2]);
    sftp.open("/export", PUT);
    assert_eq!(resume(&mut Sftp::start_as(&server, "joe")), [OK; 2]);
    assert_eq!(server.get("/export").text(), "tuesday!!");
}

#[test]
fn a_broken_replacement_is_not_resumed_after_its_synced_bytes_have_gone_to_the_bin() {
    let mut server = server();
    server.put("/export", b"monday");
    let mut old = Sftp::start(&server);
    let open = old.open("/export", PUT);
    assert_eq!([old.write(&open, 0, b"tue"), old.fsync(&open)], [OK; 2]);
    leave(&server, old);
    poll(|| server.ask(&server.token, "GET", "/bin", &Value::Null).json()["items"][0].is_object());
    for _ in 0..2 {
        assert_eq!(resume(&mut Sftp::start(&server)), [FAILURE; 2]);
        server.kill_and_restart();
    }
    assert_eq!(server.get("/export").text(), "monday");
    assert_eq!(server.restore_synced("/export"), b"tue");
}

#[test]
fn a_file_whose_replacement_broke_can_be_emptied_but_not_resized() {
    let server = server();
    server.put("/export", b"monday");
    let [mut old, mut new] = [(); 2].map(|()| Sftp::start(&server));
    old.open("/export", PUT);
    for (size, status, content) in [(7_u64, FAILURE, "monday"), (0, OK, ""), (1, OK, "\0")] {
        assert_eq!(resize(&mut new, size), status, "{size}");
        assert_eq!(server.get("/export").text(), content);
    }
}

#[test]
fn a_broken_replacement_of_an_empty_file_is_resumed_at_its_first_byte() {
    let server = server();
    server.put("/export", b"");
    let mut old = Sftp::start(&server);
    let open = old.open("/export", PUT);
    assert_eq!(old.write(&open, 0, b"tue"), OK);
    leave(&server, old);
    let mut sftp = Sftp::start(&server);
    assert_eq!(sftp.stat("/export").unwrap().0, 0);
    let open = sftp.open("/export", WRITE | CREATE);
    assert_eq!([sftp.write(&open, 0, b"tuesday"), sftp.close(&open)], [OK; 2]);
    assert_eq!(server.get("/export").text(), "tuesday");
}

#[test]
#[ignore = "slow"]
fn running_replacements_displace_no_part() {
    let server = server();
    let mut old = Sftp::start(&server);
    let open = old.open("/part", PUT);
    assert_eq!(old.write(&open, 0, b"half"), OK);
    leave(&server, old);
    let mut sftp = Sftp::start(&server);
    for path in (0..70).map(|number| format!("/{number}")) {
        sftp.put(&path, b"old");
        sftp.open(&path, PUT);
    }
    assert_eq!(sftp.stat("/part").unwrap().0, 4);
    assert_eq!(
        Sftp::start(&server).try_open("/0", READ | WRITE),
        Err(FAILURE),
        "nor each other"
    );
}
