//! Tests of empty files.

use filegrid_harness::dav::{Dav, NAME, events, now, server};
use filegrid_harness::poll;

fn created(paths: &[&str]) -> Vec<(String, String)> {
    let event = |path: &&str| ("file.created".to_owned(), (*path).to_owned());
    paths.iter().map(event).collect()
}

#[test]
fn empty_files_are_complete_unless_their_client_mounts() {
    let server = server();
    let cursor = now(&server);
    Dav::of(&server, NAME)
        .named("WinSCP/6.3 neon/0.32")
        .put("/a", b"");
    Dav::of(&server, NAME).put("/b", b"");
    let mounted = Dav::of(&server, NAME).named("davfs2/1.6.1");
    mounted.expect(201, "PUT", "/c", &["X-OC-Mtime: 1700000000"], b"");
    mounted.lock(201, "/placeholder", &[], "exclusive");
    mounted.expect(201, "COPY", "/placeholder", &["Destination: /dav/d"], b"");
    assert_eq!(events(&server, &cursor, ""), created(&["/a", "/b", "/c", "/d"]));
    let dated = mounted.expect(200, "HEAD", "/c", &[], b"");
    assert_eq!(
        dated.field("last-modified"),
        Some("Tue, 14 Nov 2023 22:13:20 GMT")
    );
}

#[test]
#[ignore = "slow"]
fn an_unlocked_placeholder_becomes_a_file_with_one_event() {
    let mut server = server();
    let dav = Dav::of(&server, NAME).named("davfs2/1.6.1");
    dav.expect(201, "MKCOL", "/d", &[], b"");
    let cursor = now(&server);
    let token = dav.lock(201, "/locked", &[], "exclusive");
    let etag = dav.put("/new", b"");
    dav.expect(201, "MOVE", "/new", &["Destination: /dav/d/moved"], b"");
    server.kill_and_restart();
    poll(|| !events(&server, &cursor, "").is_empty());
    assert_eq!(events(&server, &cursor, ""), created(&["/d/moved"]));
    let dav = Dav::of(&server, NAME);
    assert_eq!(
        dav.expect(200, "HEAD", "/d/moved", &[], b"").field("etag"),
        Some(&*etag)
    );
    dav.expect(204, "UNLOCK", "/locked", &[&format!("Lock-Token: {token}")], b"");
    poll(|| events(&server, &cursor, "").len() > 1);
    assert_eq!(events(&server, &cursor, ""), created(&["/d/moved", "/locked"]));
    let feed = server.request(
        &server.token,
        "GET",
        &format!("/events?cursor={cursor}"),
        &[],
        b"",
    );
    assert!(
        feed.json()["items"][0].to_string().contains(NAME),
        "{}",
        feed.text()
    );
}
