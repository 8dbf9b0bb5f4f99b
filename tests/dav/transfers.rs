//! Tests of `COPY` and `MOVE`.

use filegrid_harness::dav::{Dav, NAME, PASSWORD, events, now, server};
use filegrid_harness::random_bytes;

#[test]
#[ignore = "slow"]
fn targets_are_replaced_unless_the_client_forbids_it() {
    let server = server();
    let dav = Dav::of(&server, NAME);
    for method in ["COPY", "MOVE"] {
        server.put("/from/f", b"new");
        server.put("/to/g", b"old");
        let to = "Destination: https://files.example.com/dav/to/";
        dav.expect(412, method, "/from/", &[to, "Overwrite: F"], b"")
            .is_problem(412);
        dav.expect(204, method, "/from/", &[to], b"");
        assert_eq!(server.get("/to/f").body, b"new");
        assert_eq!(server.get("/to/g").status, 404);
        assert_eq!(server.get("/from/f").status == 200, method == "COPY");
        // A file can replace a directory too.
        server.put(&format!("/{method}/g"), b"old");
        let to = format!("Destination: /dav/{method}");
        dav.expect(204, method, "/to/f", &[&to, "Overwrite: T"], b"");
        assert_eq!(server.get(&format!("/{method}")).body, b"new");
    }
}

#[test]
#[ignore = "slow"]
fn impossible_transfers_change_nothing() {
    let server = server();
    server.put("/d/f", b"1");
    server.add_account("ben", PASSWORD, "/d", "RW");
    let (anna, ben) = (Dav::of(&server, NAME), Dav::of(&server, "ben"));
    for method in ["COPY", "MOVE"] {
        for (status, from, to) in [
            (409, "/d", "/dav/none/e"),
            (409, "/d", "/dav/d/e"),
            (409, "/d/f", "/dav/d"),
            (409, "/d", "/dav/"),
            (403, "/d", "/dav/d/"),
            (403, "/d", "/api/upload"),
            (404, "/none", "/dav/e"),
            (400, "/d", "/dav/%2e%2e/e"),
        ] {
            let refused = anna.ask(method, from, &[&format!("Destination: {to}")], b"");
            assert_eq!(refused.status, status, "{method} {from} {to}: {}", refused.text());
        }
        anna.expect(400, method, "/d", &[], b"");
        // The destination begins at the root of the account too.
        ben.expect(201, method, "/f", &["Destination: /dav/g"], b"");
        assert_eq!(server.get("/d/g").body, b"1");
        let back = ben.ask("MOVE", "/g", &["Destination: /dav/f"], b"");
        assert!(matches!(back.status, 201 | 204), "{}", back.text());
    }
    assert_eq!(server.tree(), ["/", "/d", "/d/f"]);
}

#[test]
fn another_version_is_neither_copied_nor_moved() {
    let server = server();
    let dav = Dav::of(&server, NAME);
    let old = format!("If-Match: {}", dav.put("/f", b"old"));
    let new = dav.put("/f", b"new");
    let (current, other) = (format!("If-Match: {new}"), format!("If-None-Match: {new}"));
    for method in ["COPY", "MOVE"] {
        let to = format!("Destination: /dav/{method}");
        for refused in [old.as_str(), other.as_str(), "If-None-Match: *"] {
            dav.expect(412, method, "/f", &[&to, refused], b"");
        }
        assert_eq!(server.get(&format!("/{method}")).status, 404);
        dav.expect(201, method, "/f", &[&to, &current], b"");
        assert_eq!(server.get(&format!("/{method}")).body, b"new");
    }
    let change =
        b"<propertyupdate xmlns='DAV:'><set><prop><a xmlns='urn:x'>1</a></prop></set></propertyupdate>";
    dav.expect(412, "PROPPATCH", "/MOVE", &[&old], change);
    dav.expect(207, "PROPPATCH", "/MOVE", &[&current], change);
}

#[test]
#[ignore = "slow"]
fn a_copy_of_many_files_appears_at_once() {
    let server = server();
    let dav = Dav::of(&server, NAME);
    let large = random_bytes(300_000, 1);
    server.put("/d/sub/large", &large);
    // More than one change can copy.
    for number in 0..300 {
        server.put(&format!("/d/{number}"), b"1");
    }
    server.put("/e/old", b"2");
    let cursor = now(&server);
    dav.expect(
        204,
        "COPY",
        "/d",
        &["Destination: /dav/e", "Depth: infinity"],
        b"",
    );
    assert_eq!(server.tree().len(), 1 + 2 * 303);
    assert!(server.get("/e/sub/large").body == large);
    assert_eq!(server.get("/e/old").status, 404);
    let created = events(&server, &cursor, "&types=file.created");
    assert_eq!(created.len(), 301);
    // Only the directory itself.
    dav.expect(201, "COPY", "/d", &["Destination: /dav/f", "Depth: 0"], b"");
    assert_eq!(server.tree().len(), 2 + 2 * 303);
    dav.expect(204, "COPY", "/d", &["Destination: /dav/e", "Depth: 0"], b"");
    assert_eq!(server.tree().len(), 3 + 303);
}

#[test]
fn a_slip_in_the_destination_replaces_no_directory() {
    let server = server();
    server.put("/d/old", b"1");
    server.put("/f", b"2");
    let dav = Dav::of(&server, NAME);
    for method in ["COPY", "MOVE"] {
        for (status, to) in [(400, "/d/#1"), (400, "/d/?1"), (409, "/d/"), (409, "/new/")] {
            dav.expect(status, method, "/f", &[&format!("Destination: /dav{to}")], b"");
        }
        let head = format!(
            "{method} /dav/f HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {}\r\n",
            server.token
        );
        let mut connection = server.connect();
        connection.send(&[head.as_bytes(), b"Destination: /dav/\xfc\r\n\r\n"].concat());
        let refused = connection.reply(method).text();
        assert!(refused.contains("Destination is not UTF-8"), "{refused}");
    }
    dav.expect(
        409,
        "MOVE",
        "/f",
        &["Destination: /dav/new/", "Overwrite: T"],
        b"",
    );
    assert_eq!(server.tree(), ["/", "/d", "/d/old", "/f"]);
}
