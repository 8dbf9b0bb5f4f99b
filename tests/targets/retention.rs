//! Retention rules and archives, by the REST API.

use filegrid_harness::ftp::{Ftp, NAME, account};
use filegrid_harness::{Response, Server, blobs, poll, poll_eq};
use serde_json::{Value, json};

use crate::targets::servers::TargetServer;

/// Starts a server that may use targets on this machine.
fn server() -> Server {
    Server::start_with(&[("target_networks", "127.0.0.1")])
}

fn get(server: &Server, path: &str) -> Value {
    let found = server.request(&server.token, "GET", path, &[], b"");
    assert_eq!(found.status, 200, "{path}: {}", found.text());
    found.json()
}

/// Creates a rule or a target, and returns its ID.
#[track_caller]
pub(crate) fn create(server: &Server, path: &str, body: &Value) -> String {
    let created = server.json(&server.token, path, body);
    assert_eq!(created.status, 201, "{body}: {}", created.text());
    created.json()["id"].as_str().unwrap().to_owned()
}

fn start_run(server: &Server, rule: &str) -> Response {
    let path = format!("/retention/{rule}/run");
    server.request(&server.token, "POST", &path, &[], b"")
}

/// Runs a rule, and returns the run with its files after its end.
#[track_caller]
pub(crate) fn run_rule(server: &Server, rule: &str) -> Value {
    let started = start_run(server, rule);
    assert_eq!(started.status, 201, "{}", started.text());
    let run = started.json()["id"].as_str().unwrap().to_owned();
    let path = format!("/retention/{rule}/runs/{run}");
    poll(|| !get(server, &path)["endedAt"].is_null());
    get(server, &path)
}

/// Returns the paths of the items of a page.
fn paths(page: &Value) -> Vec<&str> {
    let items = page["items"].as_array().unwrap().iter();
    items.map(|item| item["path"].as_str().unwrap()).collect()
}

/// Returns all items of a list with several pages.
fn all_items(server: &Server, path: &str, method: &str) -> Vec<Value> {
    let (mut items, mut target) = (Vec::new(), path.to_owned());
    loop {
        let page = server.request(&server.token, method, &target, &[], b"").json();
        items.extend(page["items"].as_array().unwrap().clone());
        let Some(cursor) = page["cursor"].as_str() else {
            return items;
        };
        target = format!("{path}?cursor={cursor}");
    }
}

#[test]
fn old_files_are_deleted_unless_a_longer_path_keeps_them() {
    let server = server();
    get(&server, "/events?cursor=now");
    for path in [
        "/camera/a/1.mp4",
        "/camera/a/1.txt",
        "/camera/door/1.mp4",
        "/other/1.mp4",
    ] {
        server.put(path, b"abc");
    }
    let rule = json!({
        "path": "/camera", "match": "*.mp4", "action": "delete", "olderThanDays": 0, "removeEmptyDirectories": true,
    });
    let rule = create(&server, "/retention", &rule);
    create(
        &server,
        "/retention",
        &json!({"path": "/camera/door", "action": "keep"}),
    );
    let preview = server.request(
        &server.token,
        "POST",
        &format!("/retention/{rule}/preview"),
        &[],
        b"",
    );
    assert_eq!(paths(&preview.json()), ["/camera/a/1.mp4"]);
    let run = run_rule(&server, &rule);
    assert_eq!(paths(&run), ["/camera/a/1.mp4"]);
    assert_eq!(
        (&run["files"], &run["bytes"], &run["failed"]),
        (&json!(1), &json!(3), &json!(0))
    );
    assert_eq!(run["requestedBy"], server.keys()[1]);
    assert_eq!(run["error"], Value::Null);
    let events = get(&server, "/events?types=file.deleted");
    let expected = json!({"kind": "retention", "name": rule});
    assert_eq!(events["items"][0]["data"]["actor"], expected, "{events}");
    // The rest of the directory goes, too.
    let change = json!({"match": null}).to_string();
    let json = [("Content-Type", "application/json")];
    let changed = server.request(
        &server.token,
        "PATCH",
        &format!("/retention/{rule}"),
        &json,
        change.as_bytes(),
    );
    assert_eq!(changed.status, 200, "{}", changed.text());
    assert_eq!(paths(&run_rule(&server, &rule)), ["/camera/a/1.txt", "/camera/a"]);
    let status = &get(&server, &format!("/retention/{rule}"))["status"];
    assert_eq!(
        (&status["stoppedReason"], &status["lastRun"]["id"]),
        (&Value::Null, &json!("2"))
    );
    assert!(status["nextRunAt"].is_i64());
    let runs = get(&server, &format!("/retention/{rule}/runs"));
    let runs: Vec<_> = runs["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(|run| &run["id"])
        .collect();
    assert_eq!(runs, [&json!("2"), &json!("1")]);
    poll_eq!(server.tree().len(), 6);
    assert_eq!(
        server.tree(),
        [
            "/",
            "/camera",
            "/camera/door",
            "/camera/door/1.mp4",
            "/other",
            "/other/1.mp4"
        ]
    );
}

fn change_rule(server: &Server, rule: &str, change: &Value) -> Response {
    let (path, json) = (
        format!("/retention/{rule}"),
        [("Content-Type", "application/json")],
    );
    server.request(
        &server.token,
        "PATCH",
        &path,
        &json,
        change.to_string().as_bytes(),
    )
}

fn preview(server: &Server, rule: &str, query: &str) -> Value {
    let path = format!("/retention/{rule}/preview{query}");
    let page = server.request(&server.token, "POST", &path, &[], b"");
    assert_eq!(page.status, 200, "{}", page.text());
    page.json()
}

fn move_entry(server: &Server, from: &str, to: &str) -> Response {
    let moves = json!({"Movelist": [{"from": from, "to": to}]});
    server.json(&server.token, "/api/move", &moves)
}

#[test]
#[ignore = "slow"]
fn a_rule_keeps_a_single_file_and_lists_what_it_keeps() {
    let server = server();
    for path in ["/camera/a.mp4", "/camera/b.mp4", "/camera/evidence/c.mp4"] {
        server.put(path, b"abc");
    }
    for (path, kept) in [
        ("/camera/a.mp4", "/camera/a.mp4"),
        ("/camera/evidence", "/camera/evidence/c.mp4"),
    ] {
        let keep = create(&server, "/retention", &json!({"path": path, "action": "keep"}));
        assert_eq!(paths(&preview(&server, &keep, "")), [kept]);
    }
    let rule = json!({"path": "/camera", "action": "delete", "olderThanDays": 0});
    let run = run_rule(&server, &create(&server, "/retention", &rule));
    assert_eq!(paths(&run), ["/camera/b.mp4"]);
}

#[test]
#[ignore = "slow"]
fn empty_paths_and_kept_patterns_are_refused() {
    let server = server();
    let rule = create(&server, "/retention", &json!({"path": "/a", "action": "keep"}));
    for (settings, field) in [
        (
            json!({"path": "", "action": "delete", "olderThanDays": 30}),
            "path: ",
        ),
        (
            json!({"path": "/a", "action": "move", "to": "", "olderThanDays": 30}),
            "to: ",
        ),
        (json!({"path": "/camera/evidence/**", "action": "keep"}), "path: "),
    ] {
        let created = server.json(&server.token, "/retention", &settings);
        for refused in [created, change_rule(&server, &rule, &settings)] {
            refused.is_problem(400);
            assert!(refused.text().contains(field), "{}", refused.text());
        }
    }
}

#[test]
fn a_kept_directory_and_its_parents_cannot_be_moved() {
    let server = server();
    server.put("/camera/door/evidence/a.mp4", b"abc");
    let keep = json!({"path": "/camera/door/evidence", "action": "keep"});
    let keep = create(&server, "/retention", &keep);
    for from in ["/camera/door/evidence", "/camera/door", "/camera"] {
        let refused = move_entry(&server, from, "/other");
        refused.is_problem(409);
        assert!(refused.text().contains(&keep), "{}", refused.text());
    }
    account(&server, NAME, "/camera", "RW");
    let mut ftp = Ftp::login(&server);
    ftp.expect("RNFR door", 350);
    ftp.expect("RNTO gate", 550);
    let inside = move_entry(
        &server,
        "/camera/door/evidence/a.mp4",
        "/camera/door/evidence/b.mp4",
    );
    assert_eq!(inside.status, 200);
    assert_eq!(
        change_rule(&server, &keep, &json!({"enabled": false})).status,
        200
    );
    assert_eq!(move_entry(&server, "/camera/door", "/camera/gate").status, 200);
}

#[test]
fn a_path_that_was_meant_as_a_pattern_protects_its_files_and_says_so() {
    let server = server();
    for path in ["/camera/hall/door/a", "/camera/hall/b", "/odd/*/c", "/odd/x/d"] {
        server.put(path, b"abc");
    }
    let rule = |path: &str, days: u32| {
        create(
            &server,
            "/retention",
            &json!({"path": path, "action": "delete", "olderThanDays": days}),
        )
    };
    let reason = |rule: &str| get(&server, &format!("/retention/{rule}"))["status"]["stoppedReason"].clone();
    assert!(
        reason(&rule("/camera/*/door", 90))
            .as_str()
            .unwrap()
            .contains("no pattern")
    );
    assert_eq!(reason(&rule("/odd/*", 90)), Value::Null);
    assert_eq!(
        paths(&run_rule(&server, &rule("/", 0))),
        ["/camera/hall/b", "/odd/x/d"]
    );
}

#[test]
fn rules_stop_while_a_kept_path_below_them_is_missing() {
    let server = server();
    server.put("/camera/evidence-2026/a.mp4", b"abc");
    server.put("/camera/b.mp4", b"abc");
    let keep = json!({"path": "/camera/evidence", "action": "keep"});
    let keep = create(&server, "/retention", &keep);
    let rule = json!({"path": "/camera", "action": "delete", "olderThanDays": 0});
    let rule = create(&server, "/retention", &rule);
    let reason = |rule: &str| get(&server, &format!("/retention/{rule}"))["status"]["stoppedReason"].clone();
    for stopped in [&keep, &rule] {
        assert!(reason(stopped).as_str().unwrap().contains("/camera/evidence "));
    }
    start_run(&server, &rule).is_problem(409);
    assert_eq!(
        move_entry(&server, "/camera/evidence-2026", "/camera/evidence").status,
        200
    );
    assert_eq!((reason(&keep), reason(&rule)), (Value::Null, Value::Null));
    assert_eq!(paths(&run_rule(&server, &rule)), ["/camera/b.mp4"]);
}

#[test]
#[ignore = "slow"]
fn a_missing_kept_path_of_one_user_spares_only_its_root() {
    let server = server();
    server.put("/customers/a/file", b"abc");
    server.put("/customers/b/file", b"abc");
    let user = server.user("retention.manage file.list file.delete", "/customers/a");
    let keep = json!({"path": "/none", "action": "keep"});
    assert_eq!(server.json(&user, "/retention", &keep).status, 201);
    let rule = json!({"path": "/customers", "action": "delete", "olderThanDays": 0});
    let rule = create(&server, "/retention", &rule);
    assert_eq!(paths(&run_rule(&server, &rule)), ["/customers/b/file"]);
}

#[test]
#[ignore = "slow"]
fn a_preview_continues_at_the_path_of_its_cursor() {
    let server = server();
    let names: Vec<_> = (0..2000).map(|number| format!("{number:04}")).collect();
    let files: Vec<_> = names.iter().map(|name| ("f", name.as_str(), &b"1"[..])).collect();
    let meta = json!({"files": [{"field": "f", "path": "/in/ü &"}]});
    assert_eq!(server.upload(&files, Some(meta)).status, 200);
    let rule = json!({"path": "/in", "action": "delete", "olderThanDays": 0, "removeEmptyDirectories": true});
    let rule = create(&server, "/retention", &rule);
    let next = |page: &Value| {
        preview(
            &server,
            &rule,
            &format!("?cursor={}", page["cursor"].as_str().unwrap()),
        )
    };
    let first = preview(&server, &rule, "");
    assert_eq!(
        (&first["files"], &first["directories"]),
        (&json!(2000), &json!(1))
    );
    // Earlier versions have returned the number of entries before the page.
    assert_eq!(preview(&server, &rule, "?cursor=1000"), next(&first));
    server.call("/api/delete", json!({"Filelist": ["/in/ü &/0000"]}));
    let second = next(&first);
    assert_eq!(
        (paths(&second)[0], &second["files"]),
        ("/in/ü &/1000", &json!(2000))
    );
    let last = next(&second);
    assert_eq!((paths(&last), &last["cursor"]), (vec!["/in/ü &"], &Value::Null));
}

#[test]
#[ignore = "slow"]
fn long_patterns_select_among_long_paths_and_pages_end_by_bytes() {
    let server = server();
    let directory = format!("/{}", "ab".repeat(125)).repeat(15);
    let kept = format!("{directory}/{}kept", "a".repeat(200));
    server.put(&kept, b"");
    let copies: Vec<_> = (0..300)
        .map(|number| json!({"from": kept, "to": format!("{directory}/{number}")}))
        .collect();
    for copies in copies.chunks(50) {
        server.call("/api/copy", json!({"Copylist": copies}));
    }
    let pattern = format!("{}{}kept", "*a".repeat(100), "?".repeat(100));
    create(
        &server,
        "/retention",
        &json!({"path": "/", "action": "keep", "match": pattern}),
    );
    let rule = create(
        &server,
        "/retention",
        &json!({"path": "/", "action": "delete", "olderThanDays": 0}),
    );
    let first = preview(&server, &rule, "");
    let second = preview(
        &server,
        &rule,
        &format!("?cursor={}", first["cursor"].as_str().unwrap()),
    );
    assert_eq!((&first["files"], &second["cursor"]), (&json!(300), &Value::Null));
    assert_eq!(paths(&first).len() + paths(&second).len(), 300);
    let run = run_rule(&server, &rule);
    let listed = format!("/retention/{rule}/runs/{}", run["id"].as_str().unwrap());
    assert_eq!(all_items(&server, &listed, "GET").len(), 300);
    assert_eq!(server.get(&kept).status, 200);
}

#[test]
fn moved_files_replace_nothing() {
    let server = server();
    for path in ["/in/a/1", "/in/2", "/old/2"] {
        server.put(path, path.as_bytes());
    }
    let rule = json!({"path": "/in", "action": "move", "to": "/old", "olderThanDays": 0});
    let run = run_rule(&server, &create(&server, "/retention", &rule));
    assert_eq!(paths(&run), ["/in/2", "/in/a/1"]);
    assert_eq!((&run["files"], &run["failed"]), (&json!(1), &json!(1)));
    assert!(
        run["items"][0]["error"].as_str().unwrap().contains("exists"),
        "{run}"
    );
    assert_eq!(server.get("/old/a/1").text(), "/in/a/1");
    assert_eq!(server.get("/old/2").text(), "/old/2");
}

#[test]
#[ignore = "slow"]
fn a_user_needs_the_scopes_of_the_action_and_sees_its_own_root() {
    let server = server();
    server.put("/customers/a/x", b"1");
    server.put("/x", b"1");
    let delete = json!({"path": "/", "action": "delete", "olderThanDays": 0});
    let reader = server.user("retention.manage file.list", "/customers/a");
    let refused = server.json(&reader, "/retention", &delete);
    refused.is_problem(403);
    assert!(refused.text().contains("file.delete"));
    let user = server.user("retention.manage file.list file.delete", "/customers/a");
    let created = server.json(&user, "/retention", &delete);
    assert_eq!(created.status, 201, "{}", created.text());
    let rule = created.json()["id"].as_str().unwrap().to_owned();
    let target = format!("/retention/{rule}/run");
    server.request(&reader, "POST", &target, &[], b"").is_problem(403);
    let preview = server.request(&user, "POST", &format!("/retention/{rule}/preview"), &[], b"");
    assert_eq!(paths(&preview.json()), ["/x"]);
    assert_eq!(paths(&run_rule(&server, &rule)), ["/customers/a/x"]);
    assert_eq!(server.get("/x").status, 200);
    let keep = json!({"path": "/x", "action": "keep"});
    let keep = create(&server, "/retention", &keep);
    start_run(&server, &keep).is_problem(409);
}

#[test]
#[ignore = "slow"]
fn the_record_of_a_run_is_complete_after_a_crash() {
    const COUNT: usize = 10_000;
    let mut server = server();
    let names: Vec<_> = (0..COUNT).map(|number| format!("{number:05}")).collect();
    let files: Vec<_> = names.iter().map(|name| ("f", name.as_str(), &b"1"[..])).collect();
    let meta = json!({"files": [{"field": "f", "path": "/in"}]});
    assert_eq!(server.upload(&files, Some(meta)).status, 200);
    let rule = json!({"path": "/in", "action": "delete", "olderThanDays": 0});
    let rule = create(&server, "/retention", &rule);
    let preview = format!("/retention/{rule}/preview");
    assert_eq!(all_items(&server, &preview, "POST").len(), COUNT);
    assert_eq!(start_run(&server, &rule).status, 201);
    let run = format!("/retention/{rule}/runs/1");
    poll(|| get(&server, &run)["files"] != 0);
    server.kill_and_restart();
    poll(|| !get(&server, &run)["endedAt"].is_null());
    let ended = get(&server, &run);
    assert!(ended["error"].as_str().unwrap().contains("stopped"), "{ended}");
    let deleted = all_items(&server, &run, "GET");
    assert_eq!(ended["files"], deleted.len());
    let left = server.call("/api/list/files", json!({"Params": "/in"}));
    let left = left.as_array().unwrap();
    assert_eq!(deleted.len() + left.len(), COUNT);
    for file in left {
        let path = format!("/in/{}", file["name"].as_str().unwrap());
        assert!(deleted.iter().all(|deleted| deleted["path"] != path), "{path}");
    }
}

/// Returns the entry of a file.
pub(crate) fn entry(server: &Server, path: &str) -> Value {
    server.call("/api/list/entries", json!({"path": path}))["items"][0].clone()
}

/// Archives files at a target, and reads them by several protocols until they are back.
fn check_archive(mut target: TargetServer) {
    let server = server();
    let large: Vec<u8> = (0..20_000_000_u32).map(|at| (at % 251) as u8).collect();
    server.put("/in/large ü.bin", &large);
    server.put("/in/small.txt", b"small");
    server.put("/in/empty", b"");
    let path = "/in/large%20%C3%BC.bin";
    // The checksum follows the upload.
    poll(|| entry(&server, "/in/large ü.bin")["checksum"] != "");
    let before = entry(&server, "/in/large ü.bin");
    let etag = server.get(path).field("etag").unwrap().to_owned();
    let id = create(&server, "/targets", &target.target);
    let rule = json!({"path": "/in", "action": "archive", "olderThanDays": 0, "target": id});
    let rule = create(&server, "/retention", &rule);
    let run = run_rule(&server, &rule);
    assert_eq!(paths(&run), ["/in/large ü.bin", "/in/small.txt"], "{run}");
    assert_eq!((&run["files"], &run["failed"]), (&json!(2), &json!(0)), "{run}");
    poll(|| blobs(server.data()).is_empty());
    assert_eq!(entry(&server, "/in/large ü.bin"), before);
    assert!(paths(&run_rule(&server, &rule)).is_empty());
    let target_in_use = server.request(&server.token, "DELETE", &format!("/targets/{id}"), &[], b"");
    target_in_use.is_problem(409);
    let part = server.get_with(path, &[("Range", "bytes=10000000-10000009")]);
    assert_eq!(
        (part.status, &part.body[..]),
        (206, &large[10_000_000..10_000_010])
    );
    account(&server, NAME, "/in", "RO");
    assert_eq!(Ftp::login(&server).download("RETR small.txt"), b"small");
    let whole = server.get(path);
    assert_eq!(whole.field("etag"), Some(etag.as_str()));
    assert!(
        whole.body == large,
        "the content of an archived file is different"
    );
    let again = run_rule(&server, &rule);
    assert!(
        paths(&again).is_empty(),
        "a file that was just read is archived again: {again}"
    );
    // The target can be deleted once both files are back.
    let delete = |path: &str| server.request(&server.token, "DELETE", path, &[], b"").status;
    assert_eq!(delete(&format!("/retention/{rule}")), 204);
    poll_eq!(delete(&format!("/targets/{id}")), 204);
    target.kill();
    assert!(server.get(path).body == large);
    assert_eq!(server.get("/in/small.txt").text(), "small");
}

#[test]
#[ignore = "needs python3, python:moto.server"]
fn files_are_archived_at_an_s3_server_and_come_back() {
    check_archive(TargetServer::s3());
}

#[test]
#[ignore = "needs sshd, ssh-keygen"]
fn files_are_archived_at_an_sftp_server_and_come_back() {
    check_archive(TargetServer::sftp());
}

#[test]
#[ignore = "needs python3, python:moto.server"]
fn files_in_a_cold_storage_class_are_restored_first() {
    let mut target = TargetServer::s3();
    let server = server();
    server.put("/in/a", b"cold");
    target.target["storageClass"] = json!("GLACIER");
    let id = create(&server, "/targets", &target.target);
    let rule = json!({"path": "/in", "action": "archive", "olderThanDays": 0, "target": id});
    assert_eq!(
        run_rule(&server, &create(&server, "/retention", &rule))["files"],
        1
    );
    let cold = server.get("/in/a");
    cold.is_problem(503);
    assert!(cold.json()["type"].as_str().unwrap().ends_with("restoring"));
    assert!(cold.field("retry-after").unwrap().parse::<u32>().unwrap() > 0);
    assert_eq!(entry(&server, "/in/a")["size"], 4);
}

#[test]
#[ignore = "needs python3, python:moto.server"]
fn a_target_that_fails_leaves_all_files_here() {
    let mut target = TargetServer::s3();
    let server = server();
    server.put("/in/a", b"a");
    let id = create(&server, "/targets", &target.target);
    target.kill();
    let rule = json!({"path": "/in", "action": "archive", "olderThanDays": 0, "target": id});
    let run = run_rule(&server, &create(&server, "/retention", &rule));
    assert_eq!((&run["files"], &run["failed"]), (&json!(0), &json!(1)));
    assert!(run["error"].is_string(), "{run}");
    assert_eq!(server.get("/in/a").text(), "a");
}
