//! Tests of resumable uploads over SFTP.

use std::time::Duration;

use filegrid_harness::limits::set_limits;
use filegrid_harness::sftp::{
    CREATE, FAILURE, NO_SUCH_FILE, OK, PUT, READ, Sftp, TRUNCATE, WRITE, account, server, server_with, until,
};
use filegrid_harness::{Server, poll_eq, random_bytes};
use filegrid_sftp::field_reader::put_string;
use serde_json::{Value, json};

const REMOVE: u8 = 13;
const MKDIR: u8 = 14;
const RMDIR: u8 = 15;
const RENAME: u8 = 18;

#[test]
#[ignore = "slow"]
fn what_arrived_of_an_upload_that_broke_is_gone_on_with() {
    let mut server = server();
    account(&server, "joe", "/", "RW");
    let bytes = random_bytes(700_000, 1);
    let mut sftp = Sftp::start(&server);
    let open = sftp.open("/f", PUT);
    assert_eq!(sftp.write(&open, 0, &bytes[..200_000]), OK);
    assert_eq!(sftp.write(&open, 200_000, &bytes[200_000..400_000]), OK);
    sftp.drop_connection();
    let mut sftp = Sftp::start(&server);
    until(|| {
        sftp.stat("/f")
            .is_ok_and(|found| found.0 == 400_000)
            .then_some(())
    });
    let mut joe = Sftp::start_as(&server, "joe");
    assert_eq!(
        joe.stat("/f"),
        Err(NO_SUCH_FILE),
        "other accounts must not see the upload"
    );
    assert_eq!(server.get("/f").status, 404);
    server.stop_and_restart();
    let mut sftp = Sftp::start(&server);
    assert_eq!(sftp.stat("/f").unwrap().0, 400_000);
    let open = sftp.open("/f", WRITE | CREATE);
    assert_eq!(sftp.write(&open, 400_000, &bytes[400_000..600_000]), OK);
    assert_eq!(sftp.write(&open, 600_000, &bytes[600_000..]), OK);
    assert_eq!(sftp.close(&open), OK);
    assert_eq!(server.get("/f").body, bytes);
    assert_eq!(sftp.stat("/f").unwrap().0, 700_000);
}

#[test]
#[ignore = "slow"]
fn over_a_file_that_is_there_nothing_is_kept() {
    let server = server();
    let mut sftp = Sftp::start(&server);
    sftp.put("/f", b"0123456789");
    let open = sftp.open("/f", PUT);
    assert_eq!(sftp.write(&open, 0, b"abcd"), OK);
    sftp.drop_connection();
    let mut sftp = Sftp::start(&server);
    assert_eq!(
        sftp.stat("/f").unwrap().0,
        10,
        "must be the size of the existing file"
    );
    account(&server, "joe", "/", "RW");
    let mut sftp = Sftp::start_as(&server, "joe");
    let open = sftp.open("/f", WRITE);
    assert_eq!(sftp.write(&open, 2, b"xy"), OK);
    assert_eq!(sftp.close(&open), OK);
    assert_eq!(server.get("/f").body, b"01xy456789");
}

#[test]
#[ignore = "slow"]
fn an_upload_begun_anew_ends_what_was_kept_and_so_does_removing() {
    let server = server();
    for end in ["again", "remove"] {
        let mut sftp = Sftp::start(&server);
        let open = sftp.open("/f", PUT);
        assert_eq!(sftp.write(&open, 0, b"half"), OK);
        sftp.drop_connection();
        let mut sftp = Sftp::start(&server);
        until(|| sftp.stat("/f").ok());
        if end == "again" {
            let open = sftp.open("/f", WRITE | CREATE | TRUNCATE);
            assert_eq!(sftp.close(&open), OK);
            assert_eq!(sftp.get("/f"), b"");
        }
        assert_eq!(sftp.path(13, "/f"), OK);
        assert_eq!(sftp.stat("/f"), Err(NO_SUCH_FILE));
        assert_eq!(sftp.try_open("/f", READ), Err(NO_SUCH_FILE));
    }
}

#[test]
#[ignore = "slow"]
fn what_was_synced_survives_a_kill() {
    let mut server = server();
    let bytes = random_bytes(300_000, 3);
    let mut sftp = Sftp::start(&server);
    for (name, size) in [("/large", 300_000), ("/small", 1_000)] {
        let open = sftp.open(name, PUT);
        for (at, piece) in (0..).step_by(100_000).zip(bytes[..size].chunks(100_000)) {
            assert_eq!(sftp.write(&open, at, piece), OK);
        }
        assert_eq!(sftp.fsync(&open), OK);
        assert_eq!(sftp.fsync(&open), OK);
        assert_eq!(
            server.get(name).status,
            404,
            "a synced file must not be published yet"
        );
    }
    server.kill_and_restart();
    let mut sftp = Sftp::start(&server);
    for (name, size) in [("/large", 300_000_usize), ("/small", 1_000)] {
        assert_eq!(sftp.stat(name).unwrap().0, size as u64);
        let open = sftp.open(name, WRITE);
        assert_eq!(sftp.write(&open, size as u64, b"more"), OK);
        assert_eq!(sftp.close(&open), OK);
        assert_eq!(server.get(name).body, [&bytes[..size], b"more"].concat());
    }
}

#[test]
fn a_file_that_was_synced_is_closed_like_any_other() {
    let server = server();
    let mut sftp = Sftp::start(&server);
    for size in [1_000_usize, 200_000] {
        let bytes = random_bytes(size, 4);
        let open = sftp.open("/f", PUT);
        assert_eq!(sftp.write(&open, 0, &bytes), OK);
        for _ in 0..2 {
            assert_eq!(sftp.fsync(&open), OK);
        }
        assert_eq!(sftp.write(&open, size as u64, b"tail"), OK);
        assert_eq!(sftp.close(&open), OK);
        assert_eq!(server.get("/f").body, [&bytes[..], b"tail"].concat());
        assert_eq!(sftp.stat("/f").unwrap().0, size as u64 + 4);
    }
    assert_eq!(
        server.ask(&server.token, "GET", "/bin", &Value::Null).json()["items"],
        json!([])
    );
}

#[test]
fn a_database_finds_its_files_as_they_were_at_the_last_fsync() {
    let server = server();
    let mut content = random_bytes(200_000, 1);
    server.put("/db", &content);
    set_limits(&server, None, &json!({"maxBytes": 300_000}));
    let mut mount = Sftp::start(&server);
    let [database, journal] = ["/db", "/db-journal"].map(|path| mount.open(path, READ | WRITE | CREATE));
    assert_eq!(mount.write(&journal, 0, b"old pages"), OK);
    assert_eq!(mount.fsync(&journal), OK);
    for at in [0, 100_000, 4096] {
        content[at..at + 4].copy_from_slice(b"page");
        assert_eq!(mount.write(&database, at as u64, b"page"), OK);
        assert_eq!([mount.fsync(&database), mount.fsync(&database)], [OK; 2]);
        assert!(server.get("/db").body == content);
    }
    assert_eq!(mount.write(&database, 8192, b"never synced"), OK);
    mount.drop_connection();

    let mut mount = Sftp::start(&server);
    assert_eq!(server.get("/db-journal").status, 404);
    let journal = mount.open("/db-journal", READ | WRITE | CREATE);
    assert_eq!(mount.read(&journal, 0, 100).unwrap(), b"old pages");
    assert_eq!(mount.close(&journal), OK);
    assert_eq!(server.get("/db-journal").text(), "old pages");
    assert!(mount.get("/db") == content);
}

/// Drops the connection of a session, and waits until the node has stored what the session leaves.
pub(super) fn leave(server: &Server, session: Sftp) {
    let count = || {
        let sessions = server.ask_admin(server.operator_token(), "GET", "/admin/sessions", &Value::Null);
        sessions.json()["items"].as_array().unwrap().len()
    };
    let before = count();
    session.drop_connection();
    poll_eq!(count(), before - 1);
}

#[test]
fn the_late_end_of_a_session_does_not_disturb_its_successor() {
    let server = server();
    let mut new = Sftp::start(&server);
    for (path, unsynced) in [("/idle", ""), ("/busy", " and more")] {
        let mut old = Sftp::start(&server);
        let open = old.open(path, PUT);
        assert_eq!([old.write(&open, 0, b"synced"), old.fsync(&open)], [OK; 2]);
        assert_eq!(old.write(&open, 6, unsynced.as_bytes()), OK);
        let open = new.open(path, WRITE);
        assert_eq!(new.write(&open, 0, b"S"), OK);
        leave(&server, old);
        assert_eq!(new.close(&open), OK, "{path}");
        assert_eq!(server.get(path).text(), "Synced");
    }
    let bin = server.ask(&server.token, "GET", "/bin", &Value::Null).json();
    assert_eq!(bin["items"], json!([]));
}

#[test]
fn an_upload_is_published_although_another_session_has_replaced_its_part() {
    let server = server();
    let [mut old, mut new] = [(); 2].map(|()| Sftp::start(&server));
    let first = old.open("/f", PUT);
    assert_eq!([old.write(&first, 0, b"synced"), old.fsync(&first)], [OK; 2]);
    let second = new.open("/f", WRITE);
    assert_eq!(new.write(&second, 0, b"S"), OK);
    assert_eq!([old.write(&first, 6, b" later"), old.fsync(&first)], [OK; 2]);
    assert_eq!(new.close(&second), OK);
    assert_eq!(server.get("/f").text(), "Synced");
    assert_eq!(server.restore_synced("/f"), b"synced later");
}

#[test]
fn a_session_that_ends_after_its_file_was_sent_again_leaves_no_part() {
    let server = server();
    let [mut old, mut new] = [(); 2].map(|()| Sftp::start(&server));
    let open = old.open("/pay", PUT);
    assert_eq!(old.write(&open, 0, b"mon"), OK);
    new.put("/pay", b"monday");
    assert_eq!(new.path(REMOVE, "/pay"), OK);
    leave(&server, old);
    assert_eq!(new.stat("/pay"), Err(NO_SUCH_FILE));
}

#[test]
fn the_late_end_of_a_session_leaves_the_synced_bytes_of_its_successor() {
    let server = server();
    let mut new = Sftp::start(&server);
    for (path, has_synced) in [("/plain", false), ("/synced", true)] {
        let mut old = Sftp::start(&server);
        let open = old.open(path, PUT);
        if has_synced {
            assert_eq!([old.write(&open, 0, b"o"), old.fsync(&open)], [OK; 2]);
        }
        assert_eq!(old.write(&open, 0, b"old"), OK);
        let open = new.open(path, WRITE | CREATE);
        assert_eq!([new.write(&open, 0, b"newer"), new.fsync(&open)], [OK; 2]);
        leave(&server, old);
        let mut third = Sftp::start(&server);
        let open = third.open(path, READ | WRITE);
        assert_eq!(third.read(&open, 0, 100), Ok(b"newer".to_vec()), "{path}");
        leave(&server, third);
    }
}

#[test]
fn fsync_fails_for_good_if_another_client_has_replaced_the_file() {
    let server = server();
    server.put("/db", b"monday");
    let mut mount = Sftp::start(&server);
    let open = mount.open("/db", WRITE);
    assert_eq!(mount.write(&open, 0, b"sun"), OK);
    server.put("/db", b"friday");
    assert_eq!(
        [mount.fsync(&open), mount.fsync(&open), mount.close(&open)],
        [FAILURE; 3]
    );
    assert_eq!(server.get("/db").text(), "friday");
}

fn rename(sftp: &mut Sftp, from: &str, to: &str) -> u32 {
    sftp.status(RENAME, |out| {
        put_string(out, from.as_bytes());
        put_string(out, to.as_bytes());
    })
}

#[test]
fn writes_after_fsync_reach_no_other_file_at_that_path() {
    let server = server();
    let mut mount = Sftp::start(&server);
    let [rotated, replaced] = ["/log", "/db"].map(|path| {
        server.put(path, b"monday");
        let open = mount.open(path, WRITE);
        assert_eq!([mount.write(&open, 0, b"sun"), mount.fsync(&open)], [OK; 2]);
        open
    });
    assert_eq!(rename(&mut Sftp::start(&server), "/log", "/log.1"), OK);
    server.put("/db", b"friday");
    for open in [rotated, replaced] {
        mount.write(&open, 3, b"set");
        assert_ne!(mount.close(&open), OK);
    }
    assert_eq!(server.tree(), ["/", "/db", "/log.1"]);
    assert_eq!(
        [server.get("/db").text(), server.get("/log.1").text()],
        ["friday", "sunday"]
    );
}

#[test]
fn fsync_publishes_no_upload_whose_synced_bytes_were_displaced() {
    let server = server();
    server.put("/f", b"old");
    let mut sftp = Sftp::start(&server);
    let mut other = Sftp::start(&server);
    let open = sftp.open("/f", PUT);
    assert_eq!([sftp.write(&open, 0, b"1"), sftp.fsync(&open)], [OK; 2]);
    other.open("/f", PUT);
    for (at, piece) in [(1, b"2"), (2, b"3")] {
        assert_eq!([sftp.write(&open, at, piece), sftp.fsync(&open)], [OK; 2]);
        assert_eq!(server.get("/f").text(), "old");
    }
    assert_eq!(sftp.close(&open), OK);
    assert_eq!(server.get("/f").text(), "123");
}

#[test]
fn synced_bytes_outlast_a_rename_and_a_refused_one() {
    let server = server();
    server.put("/taken", b"taken");
    server.put("/old", b"old");
    let mut sftp = Sftp::start(&server);
    for path in ["/new", "/old"] {
        let open = sftp.open(path, PUT);
        assert_eq!([sftp.write(&open, 0, b"synced"), sftp.fsync(&open)], [OK; 2]);
    }
    assert_ne!(rename(&mut sftp, "/old", "/taken"), OK);
    let mut later = Sftp::start(&server);
    later.open("/new", WRITE);
    assert_eq!(rename(&mut later, "/new", "/renamed"), OK);
    for path in ["/renamed", "/old"] {
        server.put(path, b"displacing");
        assert_eq!(server.restore_synced(path), b"synced");
    }
}

#[test]
fn synced_bytes_outlast_the_removal_of_their_directory() {
    let server = server();
    let mut sftp = Sftp::start(&server);
    assert_eq!(sftp.path(MKDIR, "/d"), OK);
    let open = sftp.open("/d/f", PUT);
    assert_eq!([sftp.write(&open, 0, b"synced"), sftp.fsync(&open)], [OK; 2]);
    assert_eq!(Sftp::start(&server).path(RMDIR, "/d"), OK);
    assert_eq!(sftp.path(MKDIR, "/d"), OK);
    assert_eq!(server.restore_synced("/d/f"), b"synced");
}

#[test]
#[ignore = "slow"]
fn synced_bytes_outlast_a_kill_during_a_rename() {
    let mut server = server_with(&[("keep_partial_s", "1")]);
    let sizes = 1..=10;
    for size in sizes.clone() {
        let names = ["a", "b"].map(|name| format!("/{name}{size}"));
        server.put(&names[0], b"old");
        let mut sftp = Sftp::start(&server);
        let open = sftp.open(&names[0], PUT);
        assert_eq!([sftp.write(&open, 0, &vec![7; size]), sftp.fsync(&open)], [OK; 2]);
        for turn in 0..200 {
            sftp.request(RENAME, |out| {
                put_string(out, names[turn % 2].as_bytes());
                put_string(out, names[1 - turn % 2].as_bytes());
            });
        }
        assert!(sftp.packet().is_some());
        // Each round kills the node at another step of a rename.
        sftp.stay_quiet(Duration::from_millis(size as u64));
        server.kill_and_restart();
    }
    let is_kept = |bin: &Value, size: usize| {
        bin["items"]
            .as_array()
            .unwrap()
            .iter()
            .any(|entry| entry["size"] == size)
    };
    let lost = || {
        let bin = server.ask(&server.token, "GET", "/bin", &Value::Null).json();
        sizes
            .clone()
            .filter(|size| !is_kept(&bin, *size))
            .collect::<Vec<_>>()
    };
    poll_eq!(lost(), [0_usize; 0]);
}

#[test]
fn synced_bytes_go_to_the_bin_before_another_client_displaces_them() {
    let server = server();
    let mut mount = Sftp::start(&server);
    let mut other = Sftp::start(&server);
    let ways: [fn(&Server, &mut Sftp, &str); 3] = [
        |server, _, path| server.put(path, b"by REST"),
        |_, other, path| other.put(path, b"by SFTP"),
        |_, other, path| assert_eq!(other.path(REMOVE, path), OK),
    ];
    for (number, displace) in ways.into_iter().enumerate() {
        for old in ["", "monday "] {
            let path = format!("/{number}-{}", old.len());
            if !old.is_empty() {
                server.put(&path, old.as_bytes());
            }
            let open = mount.open(&path, PUT);
            assert_eq!(mount.write(&open, 0, b"tuesday"), OK);
            assert_eq!(mount.fsync(&open), OK);
            displace(&server, &mut other, &path);
            assert_eq!(server.restore_synced(&path), b"tuesday");
        }
    }
}

#[test]
#[ignore = "slow"]
fn synced_bytes_expire_into_the_bin_once_their_file_is_not_open() {
    let server = server_with(&[("keep_partial_s", "1")]);
    let [mut staying, mut leaving] = [(); 2].map(|()| Sftp::start(&server));
    let files = [(&mut staying, "/open"), (&mut leaving, "/left")].map(|(sftp, path)| {
        let open = sftp.open(path, PUT);
        assert_eq!(sftp.write(&open, 0, path.as_bytes()), OK);
        assert_eq!(sftp.fsync(&open), OK);
        open
    });
    leaving.drop_connection();
    assert_eq!(server.restore_synced("/left"), b"/left");
    assert_eq!(staying.close(&files[0]), OK);
    assert_eq!(
        server.ask(&server.token, "GET", "/bin", &Value::Null).json()["items"],
        json!([])
    );
}

#[test]
#[ignore = "slow"]
fn a_file_may_be_renamed_while_it_is_written() {
    let server = server();
    let mut sftp = Sftp::start(&server);
    let bytes = random_bytes(300_000, 5);
    for (is_synced, is_there) in [(false, false), (true, false), (false, true), (true, true)] {
        if is_there {
            sftp.put("/new", b"old");
        }
        let open = sftp.open("/new", PUT);
        assert_eq!(sftp.write(&open, 0, &bytes[..200_000]), OK);
        if is_synced {
            assert_eq!(sftp.fsync(&open), OK);
        }
        let rename = |sftp: &mut Sftp, extension: &[u8]| {
            sftp.status(200, |out| {
                put_string(out, extension);
                put_string(out, b"/new");
                put_string(out, b"/f");
            })
        };
        assert_eq!(rename(&mut sftp, b"posix-rename@openssh.com"), OK);
        assert_eq!(sftp.write(&open, 200_000, &bytes[200_000..]), OK);
        assert_eq!(sftp.close(&open), OK);
        assert!(server.get("/f").body == bytes, "{is_synced} {is_there}");
        assert_eq!(server.tree(), ["/", "/f"]);
    }
    let bin = server.ask(&server.token, "GET", "/bin", &Value::Null).text();
    assert!(!bin.contains("unconfirmed"), "{bin}");
}
