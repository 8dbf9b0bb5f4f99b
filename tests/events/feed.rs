//! Tests of the change feed.

use std::collections::BTreeMap;

use filegrid_files::events::EventCursor;
use filegrid_harness::{Server, poll, poll_eq};
use serde_json::{Value, json};

use crate::events::hook::summary;
use crate::events::stream::Stream;

const NDJSON: (&str, &str) = ("Accept", "application/x-ndjson");
const EVENT_STREAM: (&str, &str) = ("Accept", "text/event-stream");

/// Requests a page of the feed. Returns its events and its cursor.
#[track_caller]
fn page(server: &Server, query: &str) -> (Vec<Value>, String) {
    page_as(server, &server.token, query)
}

#[track_caller]
fn page_as(server: &Server, token: &str, query: &str) -> (Vec<Value>, String) {
    let reply = server.request(token, "GET", &format!("/events?{query}"), &[], b"");
    assert_eq!(reply.status, 200, "{query}: {}", reply.text());
    let page = reply.json();
    let cursor = page["cursor"].as_str().unwrap().to_owned();
    (page["items"].as_array().unwrap().clone(), cursor)
}

/// Reads all pages from a cursor on.
pub(crate) fn read_all(server: &Server, cursor: &str, query: &str) -> Vec<Value> {
    let (mut all, mut cursor) = (Vec::new(), cursor.to_owned());
    loop {
        let (events, next) = page(server, &format!("cursor={cursor}&{query}"));
        if events.is_empty() {
            return all;
        }
        all.extend(events);
        cursor = next;
    }
}

/// Asserts that the sequences of events follow each other without a gap.
pub(crate) fn assert_no_gap(events: &[Value]) {
    let sequence = |event: &Value| event["sequence"].as_str().unwrap().parse::<u64>().unwrap();
    let sequences: Vec<_> = events.iter().map(sequence).collect();
    let gap = sequences.windows(2).find(|pair| pair[0] + 1 != pair[1]);
    assert!(gap.is_none(), "the sequences have a gap: {gap:?}");
}

fn move_one(server: &Server, from: &str, to: &str) {
    server.call("/api/move", json!({"Movelist": [{"from": from, "to": to}]}));
}

#[test]
fn pages_have_every_change_once_and_in_order() {
    let mut server = Server::start();
    server.put("/before", b"");
    let (_, begin) = page(&server, "cursor=now");
    server.put("/in/a", b"one");
    server.put("/in/a", b"two");
    move_one(&server, "/in/a", "/in/b.tmp");
    move_one(&server, "/in", "/out");
    server.call("/api/delete", json!({"Filelist": ["/out/b.tmp", "/out"]}));
    let events = read_all(&server, &begin, "limit=2&exclude=");
    let expected = [
        ("directory.created", "/in"),
        ("file.created", "/in/a"),
        ("file.replaced", "/in/a"),
        ("file.moved", "/in/b.tmp"),
        ("directory.moved", "/out"),
        ("file.deleted", "/out/b.tmp"),
        ("directory.deleted", "/out"),
    ];
    assert_eq!(summary(&events), expected);
    assert_no_gap(&events);
    assert_eq!(events[3]["data"]["from"], "/in/a");
    assert_eq!(events[4]["data"]["from"], "/in");
    let crc32 = format!("{:08x}", crc32fast::hash(b"two"));
    assert_eq!(events[2]["data"]["crc32"], json!(crc32));
    // Without a cursor the feed begins with the oldest event.
    let all = page(&server, "exclude=").0;
    assert_eq!((&all[0]["subject"], &all[1..]), (&json!("/before"), &events[..]));
    // The default hides the temporary name, so the file seems to be deleted.
    let visible = read_all(&server, &begin, "types=file.moved&types=file.deleted");
    assert_eq!(summary(&visible), [("file.deleted", "/in/a")]);
    server.stop_and_restart();
    assert_eq!(read_all(&server, &begin, "exclude="), events);
}

#[test]
fn a_request_waits_for_the_next_event() {
    let server = Server::start();
    let (none, begin) = page(&server, "cursor=now");
    assert!(none.is_empty());
    let query = format!("cursor={begin}&wait=60");
    std::thread::scope(|scope| {
        let waiting: Vec<_> = (0..4).map(|_| scope.spawn(|| page(&server, &query))).collect();
        server.put("/a", b"");
        for request in waiting {
            assert_eq!(summary(&request.join().unwrap().0), [("file.created", "/a")]);
        }
    });
    let (_, end) = page(&server, &query);
    assert_eq!(page(&server, &format!("cursor={end}&wait=1")), (Vec::new(), end));
}

#[test]
fn streams_continue_after_the_last_event() {
    let server = Server::start();
    let mut lines = Stream::open(&server, "cursor=now", &[NDJSON]);
    let mut sent = Stream::open(&server, "cursor=now", &[EVENT_STREAM]);
    let (mut line_cursor, mut last_id) = (String::new(), String::new());
    for path in ["/a", "/b"] {
        server.put(path, b"");
        let (event, cursor) = lines.json_event().unwrap();
        assert_eq!(event["subject"], path);
        line_cursor = cursor;
        let (event, id) = sent.sent_event().unwrap();
        assert_eq!(event["subject"], path);
        last_id = id;
    }
    drop((lines, sent));
    server.put("/c", b"");
    let mut lines = Stream::open(&server, &format!("cursor={line_cursor}"), &[NDJSON]);
    assert_eq!(lines.json_event().unwrap().0["subject"], "/c");
    // Browsers send the first cursor again.
    let mut sent = Stream::open(
        &server,
        "cursor=now",
        &[EVENT_STREAM, ("Last-Event-ID", &last_id)],
    );
    assert_eq!(sent.sent_event().unwrap().0["subject"], "/c");
}

#[test]
fn a_stream_ends_when_its_user_is_deleted() {
    let server = Server::start();
    let shown = server.run(&["add-user", "--scopes", "event.read"]);
    let keys: Vec<_> = shown
        .lines()
        .map(|line| line.split_once(": ").unwrap().1.to_owned())
        .collect();
    let token = server.login(&keys);
    let mut stream = Stream::open_as(&server, &token, "cursor=now", &[NDJSON]);
    server.put("/a", b"");
    assert_eq!(stream.json_event().unwrap().0["subject"], "/a");
    let user = format!("/admin/associations/{}/users/{}", server.association(), keys[1]);
    let deleted = server.ask_admin(server.operator_token(), "DELETE", &user, &Value::Null);
    assert!(matches!(deleted.status, 200 | 204), "{}", deleted.text());
    while stream.line().is_some() {}
}

#[test]
fn filters_select_types_and_paths() {
    let server = Server::start();
    let (_, begin) = page(&server, "cursor=now");
    for path in ["/in/a.pdf", "/in/a.txt", "/in/below/b.pdf", "/other/c.pdf"] {
        server.put(path, b"");
    }
    let check = |query: &str, expected: &[&str]| {
        let events = read_all(&server, &begin, query);
        let paths: Vec<_> = summary(&events).into_iter().map(|(_, path)| path).collect();
        assert_eq!(paths, expected, "{query}");
    };
    let created = "types=file.created";
    check(
        created,
        &["/in/a.pdf", "/in/a.txt", "/in/below/b.pdf", "/other/c.pdf"],
    );
    check(
        &format!("{created}&paths=/in/**"),
        &["/in/a.pdf", "/in/a.txt", "/in/below/b.pdf"],
    );
    check(
        &format!("{created}&paths=*.pdf&exclude=/in/below"),
        &["/in/a.pdf", "/other/c.pdf"],
    );
    check(
        &format!("{created}&paths=*.txt&paths=/other/*"),
        &["/in/a.txt", "/other/c.pdf"],
    );
    check("types=directory.created&paths=/in/*", &["/in/below"]);
    check("types=file.deleted", &[]);
}

#[test]
fn a_user_sees_only_its_root() {
    let server = Server::start();
    let (_, begin) = page(&server, "cursor=now");
    let token = server.user("event.read", "/customers/a");
    for path in ["/outside/1", "/outside/2", "/customers/a/3", "/customers/b/4"] {
        server.put(path, b"");
    }
    // A whole directory enters the root, and a file leaves it.
    move_one(&server, "/outside", "/customers/a/in");
    move_one(&server, "/customers/a/3", "/customers/b/3");
    let (events, _) = page_as(&server, &token, &format!("cursor={begin}"));
    let expected = [
        ("file.created", "/3"),
        ("directory.created", "/in"),
        ("file.created", "/in/1"),
        ("file.created", "/in/2"),
        ("file.deleted", "/3"),
    ];
    let mut seen = summary(&events);
    // The root itself appears with its first file.
    seen.retain(|(_, path)| *path != "/");
    assert_eq!(seen, expected);
    let text = json!(events).to_string();
    assert!(
        !text.contains("/outside") && !text.contains("/customers"),
        "{text}"
    );
    let without_scope = server.user("file.list", "/");
    let refused = server.request(&without_scope, "GET", "/events", &[], b"");
    refused.is_problem(403);
    assert!(refused.text().contains("event.read"), "{}", refused.text());
}

#[test]
fn a_cursor_before_the_stored_events_has_expired() {
    let server = Server::start();
    expire_events(&server);
    let target = format!("/events?cursor={}", EventCursor::after(1));
    for fields in [&[][..], &[NDJSON], &[EVENT_STREAM]] {
        let expired = server.request(&server.token, "GET", &target, fields, b"");
        expired.is_problem(410);
        let kind = expired.json()["type"].as_str().unwrap().to_owned();
        assert!(kind.ends_with("cursor-expired"), "{kind}");
    }
}

#[test]
fn invalid_parameters_are_refused() {
    let server = Server::start();
    for (query, named) in [
        ("cursr=now", "cursr"),
        ("cursor=yesterday", "cursor"),
        ("limit=0", "limit"),
        ("wait=forever", "wait"),
        ("types=file.gone", "file.gone"),
        ("paths=%5B", "paths"),
    ] {
        let refused = server.request(&server.token, "GET", &format!("/events?{query}"), &[], b"");
        refused.is_problem(400);
        assert!(refused.text().contains(named), "{query}: {}", refused.text());
    }
}

/// Returns the files of the tree with their sizes, and the cursor that continues the list.
fn snapshot(server: &Server) -> (BTreeMap<String, u64>, String) {
    let reply = server.json(&server.token, "/api/list/tree", &json!({}));
    assert_eq!(reply.status, 200, "{}", reply.text());
    let cursor = reply.field("filegrid-cursor").unwrap().to_owned();
    let tree = reply.json();
    let files = tree
        .as_array()
        .unwrap()
        .iter()
        .filter(|entry| entry["is_dir"] == false);
    let sizes = files.map(|entry| {
        let path = entry["path"].as_str().unwrap().to_owned();
        (path, entry["size"].as_u64().unwrap())
    });
    (sizes.collect(), cursor)
}

#[test]
#[ignore = "slow"]
fn the_feed_continues_a_list_of_the_tree_without_a_gap() {
    let server = Server::start();
    // Events are stored from the first request on.
    page(&server, "cursor=now");
    let snapshots = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for number in 0..150_usize {
                let path = format!("/{}", number % 40);
                if number % 7 == 3 {
                    server.call("/api/delete", json!({"Filelist": [path]}));
                } else {
                    server.put(&path, &vec![0; number]);
                }
            }
        });
        let mut snapshots = Vec::new();
        while !writer.is_finished() {
            snapshots.push(snapshot(&server));
        }
        writer.join().unwrap();
        snapshots
    });
    // The metadata cluster has the last change a moment later.
    let (_, end) = page(&server, "cursor=now");
    poll_eq!(snapshot(&server).1, end);
    let (expected, _) = snapshot(&server);
    for (mut files, cursor) in snapshots {
        for event in read_all(&server, &cursor, "exclude=") {
            let path = event["subject"].as_str().unwrap();
            match event["data"]["size"].as_u64() {
                Some(size) => files.insert(path.to_owned(), size),
                None => files.remove(path),
            };
        }
        assert_eq!(files, expected, "the feed after {cursor}");
    }
}

/// Causes 1,024 events, and waits until they are dropped.
pub(super) fn expire_events(server: &Server) {
    // Until the association has a consumer, only the limits of its history count.
    filegrid_harness::limits::set_limits(server, None, &json!({"historyMaxBytes": 0}));
    let names: Vec<_> = (0..1024).map(|number| number.to_string()).collect();
    let files: Vec<_> = names
        .iter()
        .map(|name| (name.as_str(), name.as_str(), &b""[..]))
        .collect();
    files
        .chunks(512)
        .for_each(|files| assert_eq!(server.upload(files, None).status, 200));
    poll(|| {
        server
            .probe("/metrics")
            .text()
            .contains("filegrid_history_dropped_events_total 1024")
    });
}
