//! Tests of concatenation: files that arrive as parts in parallel.

use filegrid_harness::limits::set_limits;
use filegrid_harness::tus::{BYTES, ROUTE, VERSION, append, create, offset, pair, send, url_of};
use filegrid_harness::{Response, Server, random_bytes, until};
use serde_json::json;

use super::{link_path, unfinished};

fn create_part(server: &Server, endpoint: &str, length: usize) -> Response {
    let length = length.to_string();
    let fields = [("Upload-Concat", "partial"), ("Upload-Length", length.as_str())];
    send(server, "POST", endpoint, &fields, b"")
}

#[track_caller]
fn send_part(server: &Server, endpoint: &str, bytes: &[u8]) -> String {
    let url = url_of(&create_part(server, endpoint, bytes.len()));
    let sent = append(server, &url, 0, bytes);
    assert_eq!((sent.status, sent.field("filegrid-event")), (204, None));
    url
}

fn join(server: &Server, endpoint: &str, urls: &[&str]) -> Response {
    let (concat, name) = (format!("final;{}", urls.join(" ")), pair("filename", "f"));
    let fields = [
        ("Upload-Concat", concat.as_str()),
        ("Upload-Metadata", name.as_str()),
    ];
    send(server, "POST", endpoint, &fields, b"")
}

#[test]
#[ignore = "slow"]
fn parts_become_one_file_and_count_once() {
    let mut server = Server::start();
    let bytes = random_bytes(500_000, 1);
    set_limits(&server, None, &json!({"maxBytes": bytes.len()}));
    let ranges = [0..200_001, 200_001..200_001, 200_001..200_010, 200_010..500_000];
    let urls = ranges.map(|range| send_part(&server, ROUTE, &bytes[range]));
    let head = send(&server, "HEAD", &urls[0], &[], b"");
    assert_eq!(head.field("upload-concat"), Some("partial"));
    assert_eq!(server.tree(), ["/"]);
    until(507, || create_part(&server, ROUTE, 1));
    let absolute = format!("http://localhost{}", urls[0]);
    let named = [absolute.as_str(), &urls[1], &urls[2], &urls[3]];
    let joined = join(&server, ROUTE, &named);
    assert!(joined.field("filegrid-event").is_some(), "{}", joined.text());
    server.kill_and_restart();
    assert!(server.get("/f").body == bytes);
    let url = url_of(&joined);
    let head = send(&server, "HEAD", &url, &[], b"");
    assert_eq!(
        head.field("upload-concat").unwrap(),
        format!("final;{}", named.join(" "))
    );
    assert_eq!(offset(&server, &url), bytes.len());
    append(&server, &url, bytes.len(), b"").is_problem(403);
    assert!(unfinished(&server, &server.token).is_empty());
    join(&server, ROUTE, &named).is_problem(410);
}

#[test]
fn a_part_with_a_name_replaces_no_file() {
    let server = Server::start();
    server.put("/f", b"whole");
    let name = pair("filename", "f");
    let fields = [
        BYTES,
        ("Upload-Concat", "partial"),
        ("Upload-Length", "3"),
        ("Upload-Metadata", name.as_str()),
    ];
    let url = url_of(&send(&server, "POST", ROUTE, &fields, b"1/3"));
    assert_eq!(offset(&server, &url), 3);
    assert_eq!(server.get("/f").text(), "whole");
}

#[test]
#[ignore = "slow"]
fn only_own_complete_parts_are_joined() {
    let server = Server::start();
    let part = send_part(&server, ROUTE, b"abc");
    let incomplete = url_of(&create_part(&server, ROUTE, 3));
    let whole = create(&server, "whole", 3);
    for other in [incomplete.as_str(), &whole, &part, "/api/uploads/x"] {
        join(&server, ROUTE, &[&part, other]).is_problem(400);
    }
    join(&server, ROUTE, &[]).is_problem(400);
    join(&server, ROUTE, &[part.as_str(); 65]).is_problem(413);
    let share = link_path(&server, "/shares", &json!({"paths": ["/in"], "access": "upload"}));
    join(&server, &share, &[&part]).is_problem(400);
    let (token, concat, name) = (
        server.user("file.create", "/"),
        format!("final;{part}"),
        pair("filename", "f"),
    );
    let fields = [
        VERSION,
        ("Upload-Concat", concat.as_str()),
        ("Upload-Metadata", name.as_str()),
    ];
    until(400, || server.request(&token, "POST", ROUTE, &fields, b""));
    assert_eq!(join(&server, ROUTE, &[&part]).status, 201);
    assert_eq!(server.get("/f").text(), "abc");
}

#[test]
#[ignore = "slow"]
fn links_take_parts_up_to_their_limit() {
    let server = Server::start();
    for (route, body, path) in [
        (
            "/api/links",
            json!({"method": "upload", "paths": ["/a"], "maxBytes": 6}),
            "/a/f",
        ),
        (
            "/shares",
            json!({"access": "upload", "paths": ["/b"], "maxBytes": 6, "maxUploads": 1}),
            "/b/f",
        ),
    ] {
        let link = link_path(&server, route, &body);
        create_part(&server, &link, 7).is_problem(413);
        let [first, second] = [b"abc", b"def"].map(|bytes| send_part(&server, &link, bytes));
        let joined = join(&server, &link, &[&first, &second]);
        assert_eq!(joined.status, 201, "{}", joined.text());
        assert_eq!(server.get(path).text(), "abcdef");
        create_part(&server, &link, 1).is_problem(410);
    }
}

#[test]
fn a_signed_link_keeps_the_parts_of_one_file() {
    let server = Server::start();
    let link = link_path(
        &server,
        "/api/links",
        &json!({"method": "upload", "paths": ["/"], "maxBytes": 6}),
    );
    let former = [b"123", b"456"].map(|bytes| send_part(&server, &link, bytes));
    let urls = [(); 2].map(|()| url_of(&create_part(&server, &link, 3)));
    create_part(&server, &link, 3).is_problem(413);
    for (former, url) in former.iter().zip(&urls) {
        assert_eq!(send(&server, "HEAD", former, &[], b"").status, 410);
        assert_eq!(append(&server, url, 0, b"abc").status, 204);
    }
    assert_eq!(join(&server, &link, &[&urls[0], &urls[1]]).status, 201);
}
