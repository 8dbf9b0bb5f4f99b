//! Tests of locks.

use filegrid_harness::dav::{Dav, NAME, PASSWORD, server};
use filegrid_harness::ftp;

#[test]
#[ignore = "slow"]
fn a_lock_protects_from_everybody_without_its_token() {
    let server = server();
    server.add_account("ben", PASSWORD, "/", "RW");
    let (anna, ben) = (Dav::of(&server, NAME), Dav::of(&server, "ben"));
    anna.put("/f", b"1");
    let token = anna.lock(200, "/f", &["Timeout: Second-600"], "exclusive");
    let condition = format!("If: ({token})");
    anna.expect(423, "PUT", "/f", &[], b"2").is_problem(423);
    // Others see the token, but it is not theirs.
    ben.expect(423, "PUT", "/f", &[&condition], b"2");
    ben.expect(423, "DELETE", "/f", &[&condition], b"");
    ben.expect(403, "UNLOCK", "/f", &[&format!("Lock-Token: {token}")], b"");
    let listed = ben.expect(207, "PROPFIND", "/f", &["Depth: 0"], b"").text();
    assert!(listed.contains(token.trim_matches(['<', '>'])), "{listed}");
    assert!(listed.contains("<D:lockroot><D:href>/dav/f</D:href>"), "{listed}");
    // Other protocols ignore locks.
    server.put("/f", b"3");
    anna.expect(204, "PUT", "/f", &[&condition], b"4");
    anna.expect(204, "DELETE", "/f", &[&condition], b"");
    // The lock has ended with the file.
    ben.expect(201, "PUT", "/f", &[], b"5");
}

#[test]
#[ignore = "slow"]
fn locks_survive_a_crash() {
    let mut server = server();
    let anna = Dav::of(&server, NAME);
    anna.expect(201, "MKCOL", "/d", &[], b"");
    let token = anna.lock(200, "/d", &["Depth: infinity"], "exclusive");
    let ended = anna.lock(201, "/f", &[], "exclusive");
    anna.expect(204, "UNLOCK", "/f", &[&format!("Lock-Token: {ended}")], b"");
    server.kill_and_restart();
    let anna = Dav::of(&server, NAME);
    anna.expect(204, "PUT", "/f", &[], b"1");
    anna.expect(423, "PUT", "/d/f", &[], b"1");
    let condition = format!("If: </dav/d> ({token})");
    anna.expect(201, "PUT", "/d/f", &[&condition], b"1");
    let renewed = anna.expect(200, "LOCK", "/d", &[&condition, "Timeout: Second-60"], b"");
    assert!(
        renewed.text().contains("<D:timeout>Second-"),
        "{}",
        renewed.text()
    );
    anna.expect(204, "UNLOCK", "/d/f", &[&format!("Lock-Token: {token}")], b"");
    anna.expect(204, "PUT", "/d/f", &[], b"2");
}

#[test]
#[ignore = "slow"]
fn a_request_can_name_many_entries() {
    let server = server();
    let anna = Dav::of(&server, NAME);
    anna.put("/f", b"1");
    let token = anna.lock(200, "/f", &[], "exclusive");
    // Nearly as long as a head may be.
    let others = "</dav/x> (<a>) ".repeat(2000);
    anna.expect(412, "PUT", "/f", &[&format!("If: {others}")], b"2");
    anna.expect(
        204,
        "PUT",
        "/f",
        &[&format!("If: {others}</dav/f> ({token})")],
        b"2",
    );
}

#[test]
fn shared_locks_can_be_combined() {
    let server = server();
    let anna = Dav::of(&server, NAME);
    anna.put("/f", b"1");
    let first = anna.lock(200, "/f", &[], "shared");
    let second = anna.lock(200, "/f", &[], "shared");
    assert_ne!(first, second);
    anna.expect(423, "PUT", "/f", &[], b"2");
    anna.expect(204, "PUT", "/f", &[&format!("If: ({second})")], b"2");
    let exclusive = b"<lockinfo xmlns='DAV:'><lockscope><exclusive/></lockscope></lockinfo>";
    anna.expect(423, "LOCK", "/f", &[], exclusive);
    anna.expect(409, "UNLOCK", "/f", &["Lock-Token: <opaquelocktoken:none>"], b"");
    anna.expect(400, "UNLOCK", "/f", &[], b"");
}

#[test]
#[ignore = "slow"]
fn a_lock_ends_when_another_protocol_takes_its_entry_away() {
    let mut server = ftp::server();
    server.add_account("ben", PASSWORD, "/", "RW");
    let ben = Dav::of(&server, "ben");
    let mut tokens = Vec::new();
    for path in ["/a/moved", "/b/deleted", "/c/below", "/kept"] {
        server.put(path, b"1");
        tokens.push(ben.lock(200, path, &[], "exclusive"));
    }
    let mut session = ftp::Ftp::login(&server);
    for (from, to) in [("/a/moved", "/done"), ("/c", "/e")] {
        session.expect(&format!("RNFR {from}"), 350);
        session.expect(&format!("RNTO {to}"), 250);
    }
    session.expect("DELE /b/deleted", 250);
    for path in ["/b/deleted", "/c/below", "/kept"] {
        server.put(path, b"2");
    }
    server.kill_and_restart();
    let ben = Dav::of(&server, "ben");
    let listed = ben.expect(207, "PROPFIND", "/b", &["Depth: 1"], b"").text();
    assert!(!listed.contains("activelock"), "{listed}");
    let ended = ben.expect(412, "PUT", "/b/deleted", &[&format!("If: ({})", tokens[1])], b"3");
    assert!(ended.text().contains("the lock has ended"), "{}", ended.text());
    ben.expect(204, "DELETE", "/a", &[], b"");
    ben.expect(204, "PUT", "/b/deleted", &[], b"3");
    ben.lock(200, "/c", &[], "exclusive");
    ben.expect(423, "PUT", "/kept", &[], b"3");
    // A client that saves by renaming a temporary file keeps its lock.
    let condition = format!("If: </dav/kept> ({})", tokens[3]);
    ben.expect(204, "MOVE", "/done", &["Destination: /dav/kept", &condition], b"");
    ben.expect(423, "PUT", "/kept", &[], b"4");
}

#[test]
fn tokens_need_no_brackets() {
    let server = server();
    let anna = Dav::of(&server, NAME);
    let token = anna.lock(201, "/f", &[], "exclusive");
    let bare = token.trim_matches(['<', '>']);
    anna.expect(204, "PUT", "/f", &[&format!("If: ({bare})")], b"1");
    anna.expect(200, "LOCK", "/f", &[&format!("If: ({bare})")], b"\r\n");
    anna.expect(423, "PUT", "/f", &[], b"2");
    anna.expect(204, "UNLOCK", "/f", &[&format!("Lock-Token: {bare}")], b"");
}
