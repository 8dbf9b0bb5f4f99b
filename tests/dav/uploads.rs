//! Tests of `PUT` and `GET`.

use filegrid_harness::dav::{Dav, NAME, PASSWORD, server};
use filegrid_harness::{random_bytes, request};

#[test]
#[ignore = "slow"]
fn an_acknowledged_upload_survives_a_crash() {
    let mut server = server();
    let large = random_bytes(3_000_000, 1);
    for fields in [&[][..], &["Transfer-Encoding: chunked"]] {
        let dav = Dav::of(&server, NAME);
        dav.expect(201, "PUT", "/large", fields, &large);
        server.kill_and_restart();
        let dav = Dav::of(&server, NAME);
        assert!(dav.expect(200, "GET", "/large", &[], b"").body == large);
        let part = dav.expect(206, "GET", "/large", &["Range: bytes=1000000-1000009"], b"");
        assert_eq!(part.body, &large[1_000_000..1_000_010]);
        assert_eq!(
            dav.expect(200, "HEAD", "/large", &[], b"")
                .field("content-length"),
            Some("3000000")
        );
        dav.expect(204, "DELETE", "/large", &[], b"");
    }
}

#[test]
fn a_broken_upload_leaves_the_old_file() {
    let server = server();
    let dav = Dav::of(&server, NAME);
    dav.put("/f", b"old");
    let mut connection = server.connect();
    connection.send(&request(
        &server.token,
        "PUT",
        "/dav/f",
        &[("Content-Length", "10")],
        b"",
    ));
    connection.send(b"half");
    drop(connection);
    let right = "Content-Digest: sha-256=:EVB6Di9eadXfpApiob17buV+a82FxnybhDGzb/8hxDc=:";
    for (status, fields) in [
        (
            400,
            "Content-Digest: sha-256=:47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=:",
        ),
        (
            400,
            "Repr-Digest: sha-256=:47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=:",
        ),
        (400, "OC-Checksum: SHA1:da39a3ee5e6b4b0d3255bfef95601890afd80709"),
        (400, "Content-Range: bytes 0-2/10"),
        (400, "X-Expected-Entity-Length: 4000"),
        (415, "Content-Encoding: gzip"),
        (412, "If-None-Match: *"),
        (412, "If-Match: \"0-0\""),
        (412, "If: (<DAV:no-lock>)"),
    ] {
        dav.expect(status, "PUT", "/f", &[fields], b"new")
            .is_problem(status);
        assert_eq!(server.get("/f").body, b"old", "{fields}");
    }
    dav.expect(204, "PUT", "/f", &[right], b"new");
    assert_eq!(server.get("/f").body, b"new");
}

#[test]
#[ignore = "slow"]
fn conditions_keep_changes_of_others() {
    let server = server();
    let dav = Dav::of(&server, NAME);
    let created = dav.expect(201, "PUT", "/f", &["If-None-Match: *"], b"1");
    let first = format!("If-Match: {}", created.field("etag").unwrap());
    dav.expect(204, "PUT", "/f", &[&first], b"2");
    dav.expect(412, "PUT", "/f", &[&first], b"3");
    dav.expect(412, "DELETE", "/f", &[&first], b"");
    assert_eq!(server.get("/f").body, b"2");
}

#[test]
#[ignore = "slow"]
fn conditions_hold_until_the_last_byte() {
    let server = server();
    let dav = Dav::of(&server, NAME);
    for name in ["If", "If-Match"] {
        let etag = dav.put("/f", b"old");
        let condition = if name == "If" { format!("([{etag}])") } else { etag };
        let fields = [(name, condition.as_str()), ("Expect", "100-continue")];
        let put = request(&server.token, "PUT", "/dav/f", &fields, b"new");
        let mut connection = server.connect();
        connection.begin(&put[..put.len() - 3]);
        server.put("/f", b"other");
        connection.send(b"new");
        connection.reply("PUT").is_problem(412);
        assert_eq!(server.get("/f").body, b"other");
    }
}

#[test]
#[ignore = "slow"]
fn impossible_targets_are_refused() {
    let server = server();
    server.put("/d/f", b"1");
    let dav = Dav::of(&server, NAME);
    for (status, method, path) in [
        (405, "PUT", "/d"),
        (405, "PUT", "/"),
        (409, "PUT", "/none/f"),
        (409, "PUT", "/d/f/g"),
        (404, "GET", "/none"),
        (400, "GET", "/%2e%2e/f"),
        (405, "MKCOL", "/d"),
        (405, "MKCOL", "/d/f"),
        (409, "MKCOL", "/none/d"),
        (404, "DELETE", "/none"),
        (409, "DELETE", "/"),
        (405, "REPORT", "/d"),
    ] {
        dav.expect(status, method, path, &[], b"").is_problem(status);
    }
    dav.expect(415, "MKCOL", "/e", &[], b"body").is_problem(415);
    assert_eq!(server.tree(), ["/", "/d", "/d/f"]);
}

#[test]
#[ignore = "slow"]
fn conditions_on_dates_absence_and_other_files_hold_at_the_commit() {
    let server = server();
    let dav = Dav::of(&server, NAME);
    dav.expect(201, "PUT", "/dated", &["X-OC-Mtime: 1600000000"], b"old");
    let other = format!("</dav/other> ([{}])", dav.put("/other", b"old"));
    for (path, condition, changed) in [
        (
            "/dated",
            ("If-Unmodified-Since", "Sun, 13 Sep 2020 12:26:40 GMT"),
            "/dated",
        ),
        ("/absent", ("If-None-Match", "*"), "/absent"),
        ("/new", ("If", other.as_str()), "/other"),
    ] {
        let fields = [condition, ("Expect", "100-continue")];
        let put = request(&server.token, "PUT", &format!("/dav{path}"), &fields, b"new");
        let mut connection = server.connect();
        connection.begin(&put[..put.len() - 3]);
        server.put(changed, b"first");
        connection.send(b"new");
        connection.reply("PUT").is_problem(412);
        assert_ne!(server.get(path).body, b"new");
    }
}

#[test]
#[ignore = "slow"]
fn one_of_several_empty_uploads_creates_the_file() {
    let server = server();
    let dav = Dav::of(&server, NAME).named("davfs2/1.6.1");
    for round in 0..10 {
        let put = || {
            dav.ask("PUT", &format!("/{round}"), &["If-None-Match: *"], b"")
                .status
        };
        let mut statuses = std::thread::scope(|scope| {
            let clients = [(); 3].map(|()| scope.spawn(put));
            clients.map(|client| client.join().unwrap())
        });
        statuses.sort_unstable();
        assert_eq!(statuses, [201, 412, 412]);
    }
}

#[test]
#[ignore = "slow"]
fn a_directory_is_a_page_of_links() {
    let server = server();
    server.add_account("ben", PASSWORD, "/new", "RW");
    Dav::of(&server, "ben").expect(200, "HEAD", "/", &[], b"");
    server.put("/d/<b>", b"1");
    server.put("/d/e/f", b"1");
    let dav = Dav::of(&server, NAME);
    dav.expect(200, "HEAD", "/d/", &[], b"");
    let page = dav.expect(200, "GET", "/d", &[], b"").text();
    for link in [
        "<a href=\"/dav/d/%3Cb%3E\">&lt;b&gt;</a>",
        "<a href=\"/dav/d/e/\">e/</a>",
    ] {
        assert!(page.contains(link), "{page}");
    }
    let reader = server.user("file.read", "/");
    Dav::with_token(&server, &reader).expect(403, "GET", "/d", &[], b"");
    let exists = dav.expect(405, "MKCOL", "/d", &[], b"");
    assert!(exists.text().contains("exists already") && !exists.field("allow").unwrap().contains("MKCOL"));
}
