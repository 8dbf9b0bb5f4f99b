//! Tests of files that a session is writing, which exist for that session in each request.

use filegrid_harness::limits::set_limits;
use filegrid_harness::random_bytes;
use filegrid_harness::sftp::{
    APPEND, CREATE, DENIED, EXCLUSIVE, FAILURE, NO_SUCH_FILE, OK, PUT, READ, Sftp, WRITE, account, server,
};
use filegrid_sftp::field_reader::{put_string, put_u64};

const REMOVE: u8 = 13;
const MKDIR: u8 = 14;
const RMDIR: u8 = 15;

fn rename(sftp: &mut Sftp, from: &str, to: &str) -> u32 {
    sftp.status(18, |out| {
        put_string(out, from.as_bytes());
        put_string(out, to.as_bytes());
    })
}

#[test]
#[ignore = "slow"]
fn a_reader_follows_the_writer_and_outlives_it() {
    let server = server();
    let mut sftp = Sftp::start(&server);
    let writer = sftp.open("/a", PUT);
    assert_eq!(sftp.write(&writer, 0, b"one"), OK);
    let reader = sftp.open("/a", READ);
    assert_eq!(sftp.read(&reader, 0, 99).unwrap(), b"one");
    assert_eq!(sftp.write(&reader, 0, b"no"), FAILURE);
    assert_eq!(
        sftp.try_open("/a", WRITE | CREATE | EXCLUSIVE).err(),
        Some(FAILURE)
    );
    assert_eq!(rename(&mut sftp, "/a", "/b"), OK);
    assert_eq!(sftp.write(&writer, 3, b"two"), OK);
    assert_eq!(sftp.read(&reader, 0, 99).unwrap(), b"onetwo");
    assert_eq!(sftp.close(&writer), OK);
    assert_eq!(server.get("/b").body, b"onetwo");
    assert_eq!(sftp.read(&reader, 3, 99).unwrap(), b"two");
    assert_eq!(sftp.close(&reader), OK);
}

#[test]
fn the_last_writer_publishes() {
    let server = server();
    let mut sftp = Sftp::start(&server);
    let first = sftp.open("/a", PUT);
    assert_eq!(sftp.write(&first, 0, b"one"), OK);
    let second = sftp.open("/a", WRITE | APPEND);
    assert_eq!(sftp.write(&second, 0, b"two"), OK);
    let copied = sftp.status(200, |out| {
        put_string(out, b"copy-data");
        put_string(out, &first);
        put_u64(out, 0);
        put_u64(out, 0);
        put_string(out, &second);
        put_u64(out, 0);
    });
    assert_eq!(copied, FAILURE, "a file must not be copied to its own end");
    assert_eq!(sftp.close(&first), OK);
    assert_eq!(server.get("/a").status, 404);
    assert_eq!(sftp.write(&second, 0, b"three"), OK);
    assert_eq!(sftp.close(&second), OK);
    assert_eq!(server.get("/a").body, b"onetwothree");
}

#[test]
#[ignore = "slow"]
fn a_removed_file_is_never_published() {
    let server = server();
    let mut sftp = Sftp::start(&server);
    sftp.put("/old", b"old");
    for path in ["/new", "/old"] {
        let open = sftp.open(path, PUT);
        assert_eq!(sftp.write(&open, 0, b"bytes"), OK);
        assert_eq!(sftp.stat(path).unwrap().0, 5);
        assert_eq!(sftp.path(REMOVE, path), OK);
        assert_eq!(sftp.stat(path), Err(NO_SUCH_FILE));
        assert_eq!(sftp.write(&open, 5, b"more"), OK);
        assert_eq!(sftp.close(&open), OK);
        assert_eq!(server.get(path).status, 404);
    }
}

#[test]
fn a_file_moves_with_its_directory() {
    let server = server();
    let mut sftp = Sftp::start(&server);
    assert_eq!(
        sftp.status(MKDIR, |out| {
            put_string(out, b"/d");
            out.extend_from_slice(&[0; 4]);
        }),
        OK
    );
    let open = sftp.open("/d/x", PUT);
    assert_eq!(sftp.write(&open, 0, b"bytes"), OK);
    assert_eq!(sftp.path(RMDIR, "/d"), FAILURE);
    assert_eq!(rename(&mut sftp, "/d", "/e"), OK);
    assert_eq!(sftp.close(&open), OK);
    assert_eq!(server.get("/e/x").body, b"bytes");
}

#[test]
#[ignore = "slow"]
fn a_write_only_account_opens_nothing_to_read() {
    let server = server();
    account(&server, "drop", "/", "WO");
    let mut sftp = Sftp::start_as(&server, "drop");
    let open = sftp.open("/a", PUT);
    assert_eq!(sftp.write(&open, 0, b"bytes"), OK);
    assert_eq!(sftp.try_open("/a", READ).err(), Some(DENIED));
    assert_eq!(sftp.close(&open), OK);
    assert_eq!(server.get("/a").body, b"bytes");
}

#[test]
#[ignore = "slow"]
fn a_range_that_is_overwritten_again_and_again_has_its_last_bytes() {
    let server = server();
    let mut sftp = Sftp::start(&server);
    let open = sftp.open("/a", PUT);
    assert_eq!(sftp.write(&open, 0, b"head"), OK);
    // The node drops the overwritten bytes several times.
    for round in 0..80 {
        assert_eq!(sftp.write(&open, 4, &random_bytes(200_000, round)), OK);
    }
    assert_eq!(sftp.close(&open), OK);
    assert!(server.get("/a").body == [&b"head"[..], &random_bytes(200_000, 79)].concat());
}

#[test]
fn a_handle_stays_with_its_file() {
    let server = server();
    let mut sftp = Sftp::start(&server);
    let (old, appending) = (sftp.open("/log", PUT), sftp.open("/log", WRITE | APPEND));
    assert_eq!(sftp.path(REMOVE, "/log"), OK);
    let new = sftp.open("/log", PUT);
    assert_eq!(sftp.write(&new, 0, b"new"), OK);
    assert_eq!(sftp.write(&appending, 0, b"old"), OK);
    assert_eq!(sftp.close(&new), OK);
    assert_eq!((sftp.close(&old), sftp.close(&appending)), (OK, OK));
    assert_eq!(server.get("/log").body, b"new");
}

#[test]
#[ignore = "slow"]
fn an_unchanged_open_file_does_not_hide_a_newer_one() {
    let server = server();
    let mut sftp = Sftp::start(&server);
    sftp.put("/a", b"old");
    let open = sftp.open("/a", READ | WRITE);
    assert_eq!(sftp.read(&open, 0, 99).unwrap(), b"old");
    server.put("/a", b"newer");
    assert_eq!(sftp.get("/a"), b"newer");
}

#[test]
#[ignore = "slow"]
fn nothing_is_written_behind_a_refused_write() {
    let server = server();
    set_limits(&server, None, &serde_json::json!({"maxBytes": 1_000_000}));
    let mut sftp = Sftp::start(&server);
    let (first, second, piece) = (sftp.open("/a", PUT), sftp.open("/b", PUT), [7; 200_000]);
    for at in [0, 200_000, 400_000, 600_000] {
        assert_eq!(sftp.write(&first, at, &piece), OK);
    }
    assert_eq!(sftp.write(&second, 0, &piece), OK);
    assert_eq!(
        sftp.write(&second, 200_000, &piece),
        FAILURE,
        "the first file holds the room"
    );
    assert_eq!(sftp.path(REMOVE, "/a"), OK);
    assert_eq!(sftp.close(&first), OK);
    assert_eq!(sftp.write(&second, 400_000, &piece), FAILURE);
    let synced = sftp.status(200, |out| {
        put_string(out, b"fsync@openssh.com");
        put_string(out, &second);
    });
    assert_eq!((synced, sftp.close(&second)), (FAILURE, FAILURE));
    assert_eq!(sftp.stat("/b"), Err(NO_SUCH_FILE));
}
