//! Tests of malicious clients, and of clients that disconnect at critical moments.

use filegrid_harness::sftp::{
    FAILURE, NAME, OK, PUT, READ, Sftp, read_fields, server, server_with, write_fields,
};
use filegrid_harness::{blobs, random_bytes};
use filegrid_sftp::field_reader::{put_string, put_u32};

#[test]
#[ignore = "slow"]
fn packets_that_are_none_end_the_session_alone() {
    let server = server();
    let mut other = Sftp::start(&server);
    for bytes in [
        vec![0; 4],
        vec![0xff; 4],
        vec![0, 4, 0, 1, 5],
        vec![0, 0, 0, 1, 5],
        vec![0, 0, 0, 4, 5, 0, 0, 0],
    ] {
        let mut sftp = Sftp::start(&server);
        sftp.send_raw(bytes);
        assert!(sftp.has_ended());
    }
    // A second INIT, and a request without INIT.
    let mut sftp = Sftp::start(&server);
    sftp.send(&[1, 0, 0, 0, 3]);
    assert!(sftp.has_ended());
    let mut sftp = Sftp::connect(&server, NAME);
    sftp.request(16, |out| put_string(out, b"/"));
    assert!(sftp.has_ended());
    other.put("/f", b"goes on");
}

#[test]
#[ignore = "slow"]
fn handles_have_a_bound_and_are_not_guessed() {
    let server = server();
    server.put("/f", b"x");
    let mut sftp = Sftp::start(&server);
    let mut open = Vec::new();
    loop {
        match sftp.try_open("/f", READ) {
            Ok(handle) => open.push(handle),
            Err(code) => {
                assert_eq!(code, FAILURE);
                break;
            }
        }
    }
    assert_eq!(open.len(), 1000);
    let first = open.swap_remove(0);
    assert_eq!(sftp.close(&first), OK);
    let again = sftp.open("/f", READ);
    assert_ne!(first, again, "a handle must not be reused");
    assert_eq!(sftp.read(&first, 0, 1), Err(FAILURE));
    assert_eq!(sftp.read(&again, 0, 1), Ok(b"x".to_vec()));
    let mut other = Sftp::start(&server);
    assert_eq!(
        other.read(&again, 0, 1),
        Err(FAILURE),
        "a handle must not work in another session"
    );
}

#[test]
#[ignore = "slow"]
fn a_write_that_failed_is_not_made_up_for_by_others() {
    let mut server = server_with(&[("low_water_mib", "1000000000")]);
    server.expect_log("refusing uploads");
    let mut sftp = Sftp::start(&server);
    let bytes = random_bytes(200_000, 1);
    let open = sftp.open("/f", PUT);
    let mut codes = Vec::new();
    for n in 0..50 {
        codes.push(sftp.write(&open, n * 200_000, &bytes));
    }
    assert!(codes.contains(&FAILURE), "the server must report the full disk");
    assert_eq!(sftp.write(&open, 0, &bytes), FAILURE);
    assert_eq!(sftp.read(&open, 0, 10), Err(FAILURE));
    assert_eq!(sftp.close(&open), FAILURE);
    assert_eq!(server.get("/f").status, 404);
    assert!(sftp.stat("/f").is_err(), "no resumable upload may remain");
}

#[test]
#[ignore = "slow"]
fn whoever_takes_no_replies_gets_no_more() {
    let server = server();
    server.put("/f", &random_bytes(2_000_000, 1));
    let mut sftp = Sftp::start(&server);
    let open = sftp.open("/f", READ);
    let mut requests = Vec::new();
    for id in 0..2_000_u32 {
        let mut packet = vec![5];
        put_u32(&mut packet, id);
        read_fields(&mut packet, &open, 0, 255 << 10);
        put_string(&mut requests, &packet);
    }
    // Each round requests 500 MiB. The first fits the window, and its replies wait for the client.
    sftp.send_raw(requests.clone());
    let mut other = Sftp::start(&server);
    assert_eq!(other.get("/f").len(), 2_000_000);
    for id in 0..100_u32 {
        let reply = sftp.packet().unwrap();
        assert_eq!((reply[0], &reply[1..5]), (103, id.to_be_bytes().as_slice()));
    }
    // The node closes the window, or the connection if it has just granted the wide window.
    let is_stopped = sftp.is_flood_stopped(&requests, 40 << 20);
    assert!(is_stopped, "the server must stop taking requests");
    assert_eq!(other.get("/f").len(), 2_000_000);
}

#[test]
fn requests_sent_all_at_once_are_all_answered() {
    let server = server();
    let bytes = random_bytes(60_000, 1);
    let mut sftp = Sftp::start(&server);
    let open = sftp.open("/f", PUT);
    let mut all = Vec::new();
    for (id, (at, piece)) in (1000_u32..).zip((0..).step_by(30).zip(bytes.chunks(30))) {
        let mut packet = vec![6];
        put_u32(&mut packet, id);
        write_fields(&mut packet, &open, at, piece);
        put_string(&mut all, &packet);
    }
    // All following requests have the same ID. Each must get a reply.
    for kind in [4_u8, 8, 4] {
        let mut packet = vec![kind];
        put_u32(&mut packet, 7);
        put_string(&mut packet, &open);
        put_string(&mut all, &packet);
    }
    sftp.send_raw(all);
    for id in 1000..3000_u32 {
        assert_eq!(
            sftp.packet().unwrap()[..5],
            [&[101_u8][..], &id.to_be_bytes()].concat()
        );
    }
    let mut codes: Vec<_> = (0..3).map(|_| sftp.packet().unwrap()[8]).collect();
    codes.sort_unstable();
    assert_eq!(codes, [0, 4, 4]);
    assert_eq!(server.get("/f").body, bytes);
}

#[test]
#[ignore = "slow"]
fn a_client_that_goes_leaves_nothing_half_done() {
    let server = server();
    server.put("/f", b"old");
    let bytes = random_bytes(300_000, 1);
    for step in 0..4 {
        let mut sftp = Sftp::start(&server);
        let open = sftp.open("/f", PUT);
        let mut sent = Vec::new();
        put_string(&mut sent, &{
            let mut packet = vec![6, 0, 0, 0, 9];
            write_fields(&mut packet, &open, 0, &bytes[..200_000]);
            packet
        });
        match step {
            // Cut in the length, in the header, in the data, and after the packet.
            0 => sent.truncate(2),
            1 => sent.truncate(12),
            2 => sent.truncate(150_000),
            _ => {}
        }
        sftp.send_raw(sent);
        sftp.drop_connection();
    }
    let mut sftp = Sftp::start(&server);
    assert_eq!(server.get("/f").body, b"old");
    sftp.put("/f", b"new");
    assert_eq!(server.get("/f").body, b"new");
    assert_eq!(sftp.path(13, "/f"), OK);
    filegrid_harness::sftp::until(|| blobs(server.data()).is_empty().then_some(()));
}
