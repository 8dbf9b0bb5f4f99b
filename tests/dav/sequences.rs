//! Requests that mounted directories send for one upload. Receivers of events must see one new file.

use filegrid_harness::Server;
use filegrid_harness::dav::{Dav, NAME, events, now, server};

const TIMES: &[u8] = b"<?xml version=\"1.0\" encoding=\"utf-8\" ?><D:propertyupdate xmlns:D=\"DAV:\" \
    xmlns:Z=\"urn:schemas-microsoft-com:\"><D:set><D:prop><Z:Win32CreationTime>Tue, 14 Nov 2023 22:13:20 GMT\
    </Z:Win32CreationTime><Z:Win32LastModifiedTime>Tue, 14 Nov 2023 22:13:20 GMT</Z:Win32LastModifiedTime>\
    <Z:Win32FileAttributes>00000020</Z:Win32FileAttributes></D:prop></D:set></D:propertyupdate>";

/// Asserts that the events since a position are one `file.created` for each path.
#[track_caller]
fn assert_created(server: &Server, cursor: &str, paths: &[&str]) {
    let expected = paths
        .iter()
        .map(|path| ("file.created".to_owned(), (*path).to_owned()));
    assert_eq!(events(server, cursor, ""), expected.collect::<Vec<_>>());
}

#[test]
fn windows_explorer() {
    let server = server();
    let cursor = now(&server);
    let dav = Dav::of(&server, NAME).named("Microsoft-WebDAV-MiniRedir/10.0.19045");
    dav.expect(404, "PROPFIND", "/f.txt", &["Depth: 0"], b"");
    dav.expect(201, "PUT", "/f.txt", &["Content-Length: 0"], b"");
    assert_created(&server, &cursor, &[]);
    let token = dav.lock(200, "/f.txt", &["Timeout: Second-3600"], "exclusive");
    let condition = format!("If: ({token})");
    dav.expect(207, "PROPPATCH", "/f.txt", &[&condition], TIMES);
    dav.expect(200, "HEAD", "/f.txt", &["Translate: f"], b"");
    dav.expect(204, "PUT", "/f.txt", &[&condition], b"content");
    let patched = dav.expect(207, "PROPPATCH", "/f.txt", &[&condition], TIMES);
    assert!(!patched.text().contains("HTTP/1.1 4"), "{}", patched.text());
    dav.expect(204, "UNLOCK", "/f.txt", &[&format!("Lock-Token: {token}")], b"");
    assert_created(&server, &cursor, &["/f.txt"]);
    let stored = dav.expect(200, "GET", "/f.txt", &[], b"");
    assert_eq!(stored.body, b"content");
    assert_eq!(
        stored.field("last-modified"),
        Some("Tue, 14 Nov 2023 22:13:20 GMT")
    );
    let all = events(&server, &cursor, "&exclude=");
    assert_eq!(all.len(), 2, "only this consumer sees the placeholder: {all:?}");
}

#[test]
fn windows_looks_for_the_service_at_the_root_of_the_host() {
    let server = server();
    let options = server.request("", "OPTIONS", "/", &[], b"");
    assert_eq!(options.field("dav"), Some("1, 2"));
    assert_eq!(options.field("ms-author-via"), Some("DAV"));
    let listed = server.request("", "PROPFIND", "/", &[("Depth", "1")], b"");
    assert_eq!(listed.status, 207);
    assert!(
        listed.text().contains("<D:href>/dav/</D:href>"),
        "{}",
        listed.text()
    );
    // It asks without a slash, and would show an empty directory after a redirect.
    server.put("/d/f", b"");
    let listed = Dav::of(&server, NAME).expect(207, "PROPFIND", "/d", &["Depth: 1"], b"");
    assert!(
        listed.text().contains("<D:href>/dav/d/f</D:href>"),
        "{}",
        listed.text()
    );
}

#[test]
#[ignore = "slow"]
fn macos_finder() {
    let server = server();
    let cursor = now(&server);
    let dav = Dav::of(&server, NAME).named("WebDAVFS/3.0.0 (03008000) Darwin/22.1.0 (x86_64)");
    for (path, content) in [("/f.txt", vec![7; 10_000]), ("/._f.txt", vec![8; 4096])] {
        dav.expect(201, "PUT", path, &["Content-Length: 0"], b"");
        let token = dav.lock(200, path, &["Depth: 0", "Timeout: Second-600"], "exclusive");
        let condition = format!("If: ({token})");
        let length = format!("X-Expected-Entity-Length: {}", content.len());
        let fields = [condition.as_str(), &length, "Transfer-Encoding: chunked"];
        dav.expect(204, "PUT", path, &fields, &content);
        dav.expect(204, "UNLOCK", path, &[&format!("Lock-Token: {token}")], b"");
        assert_eq!(dav.expect(200, "GET", path, &[], b"").body, content);
    }
    // Consumers do not see the file with attributes of macOS.
    assert_created(&server, &cursor, &["/f.txt"]);
}

#[test]
#[ignore = "slow"]
fn davfs2() {
    let server = server();
    let cursor = now(&server);
    let dav = Dav::of(&server, NAME).named("davfs2/1.6.1 neon/0.32.5");
    let token = dav.lock(201, "/f.txt", &["Depth: 0", "Timeout: Second-1800"], "exclusive");
    let head = dav.expect(200, "HEAD", "/f.txt", &[], b"");
    let etag = head.field("etag").unwrap().to_owned();
    let condition = format!("If: <http://files.example.com/dav/f.txt> ({token})");
    dav.expect(
        204,
        "PUT",
        "/f.txt",
        &[&condition, &format!("If-Match: {etag}")],
        b"content",
    );
    dav.expect(204, "UNLOCK", "/f.txt", &[&format!("Lock-Token: {token}")], b"");
    assert_created(&server, &cursor, &["/f.txt"]);
}

#[test]
fn rclone() {
    let server = server();
    let dav = Dav::of(&server, NAME).named("rclone/v1.60.1-DEV");
    dav.expect(404, "PROPFIND", "/d/f.txt", &["Depth: 0"], b"");
    dav.expect(201, "MKCOL", "/d", &[], b"");
    let cursor = now(&server);
    let fields = [
        "X-OC-Mtime: 1700000000.123",
        "OC-Checksum: SHA1:040f06fd774092478d450774f5ba30c5da78acc8",
    ];
    let stored = dav.expect(201, "PUT", "/d/f.txt", &fields, b"content");
    assert_eq!(stored.field("x-oc-mtime"), Some("accepted"));
    let listed = dav.expect(207, "PROPFIND", "/d/f.txt", &["Depth: 0"], b"");
    let modified = "<D:getlastmodified>Tue, 14 Nov 2023 22:13:20 GMT</D:getlastmodified>";
    assert!(listed.text().contains(modified), "{}", listed.text());
    // An empty file is complete: rclone sends no more.
    dav.expect(201, "PUT", "/d/empty", &["Content-Length: 0"], b"");
    assert_created(&server, &cursor, &["/d/f.txt", "/d/empty"]);
}
