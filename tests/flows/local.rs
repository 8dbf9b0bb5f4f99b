//! Flows from one local directory to another.

use std::collections::BTreeSet;

use filegrid_harness::limits::set_limits;
use filegrid_harness::receiver::{Receiver, Reply};
use filegrid_harness::{Server, blobs, poll, poll_eq, random_bytes};
use serde_json::{Value, json};

use super::flow::{Flow, events, send, send_as, wait_for_events};

/// Returns the settings of a flow from `/in` to `/out` with further fields.
pub(super) fn routing(further: Value) -> Value {
    let mut settings = json!({"from": {"path": "/in"}, "to": {"path": "/out"}});
    settings
        .as_object_mut()
        .unwrap()
        .extend(further.as_object().unwrap().clone());
    settings
}

fn files(server: &Server) -> Vec<String> {
    let listed = server.call("/api/list/tree", json!({}));
    let paths = listed
        .as_array()
        .unwrap()
        .iter()
        .map(|entry| entry["path"].as_str().unwrap().to_owned());
    let paths: BTreeSet<_> = paths.filter(|path| path.contains('.')).collect();
    paths.into_iter().collect()
}

#[track_caller]
pub(super) fn wait_for_files(server: &Server, expected: &[&str]) {
    poll_eq!(files(server), expected);
}

pub(super) fn rename(server: &Server, from: &str, to: &str) {
    server.call("/api/move", json!({"Movelist": [{"from": from, "to": to}]}));
}

fn put_many(server: &Server, numbers: std::ops::Range<usize>) {
    let names: Vec<_> = numbers.map(|number| format!("{number:05}.txt")).collect();
    let parts: Vec<_> = names
        .iter()
        .map(|name| (name.as_str(), name.as_str(), name.as_bytes()))
        .collect();
    let meta: Vec<_> = names
        .iter()
        .map(|name| json!({"field": name, "path": "/in"}))
        .collect();
    assert_eq!(server.upload(&parts, Some(json!({"files": meta}))).status, 200);
}

#[test]
fn old_and_new_files_are_taken_without_copying_their_bytes() {
    let (server, large) = (Server::start(), random_bytes(1 << 20, 1));
    server.put("/in/old.bin", &large);
    server.put("/in/other.txt", b"no");
    server.put("/in/half.bin.part", b"not yet");
    let settings =
        json!({"match": "*.bin*", "after": "delete", "name": "{dir}/{stem}-x{ext}", "description": "d"});
    let flow = Flow::create(&server, routing(settings));
    server.put("/in/a/empty.bin", b"");
    wait_for_files(
        &server,
        &[
            "/in/half.bin.part",
            "/in/other.txt",
            "/out/a/empty-x.bin",
            "/out/old-x.bin",
        ],
    );
    assert_eq!(server.get("/out/old-x.bin").body, large);
    assert_eq!(blobs(server.data()).len(), 1);

    rename(&server, "/in/half.bin.part", "/in/half.bin");
    let last = wait_for_events(&server, "flow.succeeded", 3).remove(2);
    let crc32 = format!("{:08x}", crc32fast::hash(b"not yet"));
    assert_eq!(
        (&last["source"]["path"], &last["source"]["crc32"]),
        (&json!("/in/half.bin"), &json!(crc32))
    );
    assert_eq!(last["results"][0]["path"], "/out/half-x.bin");
    assert_eq!(last["results"][0]["sha256"], last["source"]["sha256"]);
    assert_eq!(
        (&last["flow"], &last["description"]),
        (&flow.created["id"], &json!("d"))
    );
    let created = events(&server, "file.created").pop().unwrap();
    assert_eq!(
        (&created["path"], &created["actor"]["kind"]),
        (&json!("/out/half-x.bin"), &json!("flow"))
    );
}

#[test]
#[ignore = "slow"]
fn a_kept_file_is_taken_once_for_each_version() {
    let mut server = Server::start();
    let flow = Flow::create(&server, routing(json!({"ifExists": "rename"})));
    server.put("/in/d/a.txt", b"1");
    wait_for_events(&server, "flow.succeeded", 1);
    rename(&server, "/in/d/a.txt", "/in/d/b.txt");
    rename(&server, "/in/d", "/in/e");
    server.kill_and_restart();
    flow.run(&server);
    server.put("/in/d/a.txt", b"2");
    // A directory brings its files along.
    server.put("/elsewhere/c.txt", b"3");
    rename(&server, "/elsewhere", "/in/f");
    wait_for_events(&server, "flow.succeeded", 3);
    let expected = [
        "/in/d/a.txt",
        "/in/e/b.txt",
        "/in/f/c.txt",
        "/out/d/a (1).txt",
        "/out/d/a.txt",
        "/out/f/c.txt",
    ];
    wait_for_files(&server, &expected);
}

#[test]
fn markers_announce_sources_and_results() {
    let server = Server::start();
    let settings = json!({
        "from": {"path": "/in", "marker": ".done"}, "to": {"path": "/out", "marker": ".ok"},
        "after": "move", "donePath": "/in/done", "ifExists": "replace",
    });
    let flow = Flow::create(&server, settings);
    server.put("/in/waits.csv", b"0");
    for (round, content) in [b"1", b"2"].into_iter().enumerate() {
        server.put("/in/a.csv", content);
        server.put("/in/a.csv.done", b"");
        wait_for_events(&server, "flow.succeeded", round + 1);
    }
    let done = [
        "/in/done/a (1).csv",
        "/in/done/a (1).csv.done",
        "/in/done/a.csv",
        "/in/done/a.csv.done",
    ];
    wait_for_files(
        &server,
        &[done.as_slice(), &["/in/waits.csv", "/out/a.csv", "/out/a.csv.ok"]].concat(),
    );
    assert_eq!(server.get("/out/a.csv").body, b"2");
    assert_eq!(flow.jobs(&server, ""), [] as [Value; 0]);
}

#[test]
#[ignore = "slow"]
fn a_failed_job_says_why_and_waits_for_a_person() {
    let mut server = Server::start();
    server.put("/out/a.txt", b"there");
    let flow = Flow::create(
        &server,
        routing(json!({"after": "delete", "failedPath": "/failed", "ordered": true})),
    );
    server.put("/in/a.txt", b"new");
    server.put("/in/b.txt", b"behind it");
    flow.wait_for_job(&server, "failed");
    server.kill_and_restart();
    let job = flow.wait_for_job(&server, "failed");
    let message = "cannot finish the step store for /in/a.txt: /out/a.txt exists already, and ifExists is \"fail\"; \
                   remove the cause and retry the job, or give it up";
    assert_eq!(
        (&job["message"], &job["movedTo"]),
        (&json!(message), &json!("/failed/a.txt"))
    );
    assert_eq!(wait_for_events(&server, "flow.failed", 1)[0]["message"], message);
    assert_eq!(flow.wait_for_job(&server, "waiting")["path"], "/in/b.txt");
    poll(|| {
        server
            .probe("/metrics")
            .text()
            .contains("filegrid_flow_jobs_blocked 1")
    });

    // Moving the file back is a retry too.
    rename(&server, "/failed/a.txt", "/in/a.txt");
    wait_for_events(&server, "flow.failed", 2);
    wait_for_files(&server, &["/failed/a.txt", "/in/b.txt", "/out/a.txt"]);
    rename(&server, "/out/a.txt", "/out/old.txt");
    flow.retry(&server, &job);
    wait_for_files(&server, &["/out/a.txt", "/out/b.txt", "/out/old.txt"]);
    let order: Vec<_> = wait_for_events(&server, "flow.succeeded", 2)
        .iter()
        .map(|event| event["source"]["path"].clone())
        .collect();
    assert_eq!(order, ["/in/a.txt", "/in/b.txt"]);
    flow.send(
        &server,
        "POST",
        &format!("/jobs/{}/retry", job["id"].as_str().unwrap()),
    )
    .is_problem(404);
    flow.send(&server, "GET", "/jobs?state=done").is_problem(400);
}

#[test]
#[ignore = "slow"]
fn a_source_that_is_moved_back_and_then_given_up_is_not_taken_again() {
    let mut server = Server::start();
    server.put("/out/a.txt", b"there");
    let settings = routing(json!({"after": "delete", "failedPath": "/failed", "schedule": "0 0 29 2 *"}));
    let flow = Flow::create(&server, settings);
    server.put("/in/a.txt", b"new");
    flow.run(&server);
    let job = flow.wait_for_job(&server, "failed");
    flow.change(&server, json!({"enabled": false}));
    rename(&server, "/failed/a.txt", "/in/a.txt");
    flow.give_up(&server, &job);
    rename(&server, "/out/a.txt", "/out/old.txt");
    flow.change(&server, json!({"enabled": true, "ordered": true}));
    server.kill_and_restart();
    server.put("/in/b.txt", b"behind it");
    flow.run(&server);
    wait_for_files(&server, &["/in/a.txt", "/out/b.txt", "/out/old.txt"]);
}

#[test]
fn waiting_jobs_follow_renames_and_end_when_superseded_or_given_up() {
    let server = Server::start();
    // A directory is never replaced.
    server.put("/out/first.txt/inner.txt", b"kept");
    let flow = Flow::create(&server, routing(json!({"ordered": true, "ifExists": "replace"})));
    for path in ["/in/first.txt", "/in/d/moved.txt", "/in/replaced.txt"] {
        server.put(path, b"1");
    }
    let failed = flow.wait_for_job(&server, "failed");
    poll_eq!(flow.jobs(&server, "").len(), 3);
    rename(&server, "/in/d", "/in/e");
    server.put("/in/replaced.txt", b"2");
    flow.give_up(&server, &failed);
    wait_for_events(&server, "flow.succeeded", 2);
    let superseded = wait_for_events(&server, "flow.failed", 2).remove(1);
    assert_eq!(
        (&superseded["reason"], &superseded["source"]["path"]),
        (&json!("superseded"), &json!("/in/replaced.txt"))
    );
    assert_eq!(server.get("/out/replaced.txt").body, b"2");
    assert_eq!(server.get("/out/e/moved.txt").body, b"1");
    assert_eq!(server.get("/out/first.txt/inner.txt").body, b"kept");
    flow.run(&server);
    poll(|| flow.send(&server, "GET", "").json()["status"]["lastRunAt"].is_i64());
    assert_eq!(flow.jobs(&server, ""), [] as [Value; 0]);
}

#[test]
fn a_flow_is_blocked_while_its_directory_is_moved_away() {
    let mut server = Server::start();
    let flow = Flow::create(
        &server,
        json!({"from": {"path": "/acme/in"}, "to": {"path": "/out"}}),
    );
    let health = |server: &Server| flow.send(server, "GET", "").json()["status"]["health"].clone();
    server.put("/acme/in/first.txt", b"1");
    wait_for_events(&server, "flow.succeeded", 1);
    // A sender that tidies up is no fault.
    server.call("/api/delete", json!({"Filelist": ["/acme"]}));
    server.put("/acme/in/second.txt", b"2");
    wait_for_events(&server, "flow.succeeded", 2);
    assert_eq!(health(&server)["state"], "working");

    rename(&server, "/acme", "/acme-ltd");
    poll_eq!(
        health(&server)["cause"],
        "the source directory /acme/in was moved or renamed"
    );
    server.put("/acme-ltd/in/third.txt", b"3");
    server.stop_and_restart();
    poll_eq!(health(&server)["state"], "blocked");
    flow.change(&server, json!({"from": {"path": "/acme-ltd/in"}}));
    wait_for_events(&server, "flow.succeeded", 3);
    assert_eq!(health(&server)["state"], "working");

    rename(&server, "/acme-ltd/in", "/acme-ltd/old");
    poll_eq!(health(&server)["state"], "blocked");
    server.call("/api/mkdir", json!({"Params": "/acme-ltd/in"}));
    poll_eq!(health(&server)["state"], "working");
}

#[test]
#[ignore = "slow"]
fn a_schedule_waits_and_a_preview_changes_nothing() {
    let server = Server::start();
    server.put("/in/a.txt", b"1");
    let flow = Flow::create(
        &server,
        routing(json!({"schedule": "0 0 29 2 *", "name": "x/{name}", "enabled": false})),
    );
    let items = json!([{"path": "/in/a.txt", "size": 1, "result": "/out/x/a.txt", "error": null}]);
    assert_eq!(
        flow.send(&server, "POST", "/preview").json(),
        json!({"items": items, "hasMore": false, "count": 1, "bytes": 1, "warnings": []})
    );
    flow.send(&server, "POST", "/run").is_problem(409);
    flow.change(&server, json!({"enabled": true}));
    server.put("/in/b.txt", b"2");
    poll(|| flow.send(&server, "GET", "").json()["status"]["nextRunAt"].is_i64());
    assert_eq!(
        flow.send(&server, "POST", "/preview").json()["items"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
    flow.run(&server);
    wait_for_files(
        &server,
        &["/in/a.txt", "/in/b.txt", "/out/x/a.txt", "/out/x/b.txt"],
    );
    let all = server
        .ask_admin(server.operator_token(), "GET", "/admin/flows", &Value::Null)
        .json();
    assert_eq!(all["items"][0]["status"]["failed"], 0);
}

#[test]
fn a_full_quota_makes_jobs_wait() {
    let server = Server::start();
    server.put("/in/a.txt", &[1; 600]);
    set_limits(&server, None, &json!({"maxBytes": 1000}));
    let flow = Flow::create(&server, routing(json!({})));
    poll(|| {
        flow.jobs(&server, "")
            .first()
            .is_some_and(|job| job["attempts"] != 0)
    });
    assert!(
        flow.wait_for_job(&server, "waiting")["reason"]
            .as_str()
            .unwrap()
            .contains("quota")
    );
    // A file that only changes its place needs no room.
    flow.change(&server, json!({"after": "delete"}));
    wait_for_files(&server, &["/out/a.txt"]);
}

#[test]
fn flows_that_cannot_work_are_refused() {
    let server = Server::start();
    Flow::create(&server, routing(json!({"match": "*.csv", "after": "delete"})));
    Flow::create(
        &server,
        json!({"from": {"path": "/out"}, "to": {"path": "/third"}}),
    );
    let between = |from: &str, to: &str| json!({"from": {"path": from}, "to": {"path": to}});
    let own = |further: Value| {
        let mut settings = routing(further);
        settings["from"]["path"] = json!("/a");
        settings
    };
    for (status, text, settings) in [
        (409, "its own results", between("/a", "/a/b")),
        (409, "feed itself", between("/third", "/in/x")),
        (409, "the same files", between("/in/x", "/b")),
        (409, "the same files", routing(json!({"match": "a*"}))),
        (400, "from", json!({"to": {"path": "/b"}})),
        (400, "to.path", between("/a", "/../b")),
        (400, "donePath", own(json!({"after": "move"}))),
        (400, "from.path", own(json!({"failedPath": "/"}))),
        (400, "name", own(json!({"name": "../{name}"}))),
        (400, "match", own(json!({"match": "["}))),
        (400, "schedule", own(json!({"schedule": "often"}))),
        (
            400,
            "to.marker",
            own(json!({"to": {"path": "/b", "marker": "/x"}})),
        ),
        (400, "pth", own(json!({"to": {"path": "/b", "pth": "/x"}}))),
    ] {
        let response = send(&server, "POST", "/flows", &settings);
        response.is_problem(status);
        assert!(response.text().contains(text), "{settings}: {}", response.text());
    }
    Flow::create(&server, routing(json!({"match": "*.xml", "after": "delete"})));
}

#[test]
#[ignore = "slow"]
fn a_flow_has_the_root_and_needs_the_scopes_of_its_creator() {
    let server = Server::start();
    let scopes = "flow.manage file.read file.list file.create";
    let user = server.user(scopes, "/customers/a");
    let refused = send_as(
        &server,
        &user,
        "POST",
        "/flows",
        &routing(json!({"after": "delete"})),
    );
    refused.is_problem(403);
    assert!(refused.text().contains("file.delete"));
    let created = send_as(&server, &user, "POST", "/flows", &routing(json!({}))).json();
    let path = format!("/flows/{}", created["id"].as_str().unwrap());
    server.put("/in/foreign.txt", b"1");
    server.put("/customers/a/in/own.txt", b"2");
    assert_eq!(
        wait_for_events(&server, "flow.succeeded", 1)[0]["results"][0]["path"],
        "/out/own.txt"
    );
    wait_for_files(
        &server,
        &[
            "/customers/a/in/own.txt",
            "/customers/a/out/own.txt",
            "/in/foreign.txt",
        ],
    );

    let (stranger, blind) = (
        server.user(scopes, "/customers/b"),
        server.user("flow.manage", "/"),
    );
    for (method, below) in [
        ("GET", "/jobs"),
        ("POST", "/preview"),
        ("POST", "/run"),
        ("DELETE", "/jobs/0"),
    ] {
        send_as(
            &server,
            &stranger,
            method,
            &format!("{path}{below}"),
            &Value::Null,
        )
        .is_problem(404);
        send_as(&server, &blind, method, &format!("{path}{below}"), &Value::Null).is_problem(403);
    }
}

#[test]
#[ignore = "takes minutes"]
fn more_files_than_jobs_are_each_taken_once_across_kills() {
    const COUNT: usize = 10_500;
    let mut server = Server::start();
    (0..COUNT)
        .step_by(500)
        .for_each(|first| put_many(&server, first..first + 500));
    // A second job for a file would make a second result.
    let flow = Flow::create(&server, routing(json!({"name": "{time:%s%f}-{name}"})));
    let total = |server: &Server| {
        let page = server.json(
            &server.token,
            "/api/list/entries",
            &json!({"path": "/out", "limit": 1}),
        );
        page.json()["total"].as_u64().unwrap_or(0) as usize
    };
    for part in 1..=7 {
        poll(|| total(&server) >= part * COUNT / 7);
        server.kill_and_restart();
    }
    flow.run(&server);
    poll(|| flow.send(&server, "GET", "").json()["status"]["lastRunAt"].is_i64());
    assert_eq!(total(&server), COUNT);
    let taken: BTreeSet<_> = wait_for_events(&server, "flow.succeeded", COUNT)
        .iter()
        .map(|event| event["source"]["path"].to_string())
        .collect();
    assert_eq!(taken.len(), COUNT);
}

#[test]
fn markers_and_moved_sources_replace_no_result() {
    let server = Server::start();
    let settings = json!({
        "to": {"path": "/out", "marker": ".ok"}, "after": "move", "donePath": "/out", "ordered": true,
    });
    let flow = Flow::create(&server, routing(settings));
    server.put("/in/a.ok", b"content");
    server.put("/in/a", b"");
    assert_eq!(
        flow.wait_for_job(&server, "failed")["reason"],
        "the marker would replace the file /out/a.ok"
    );
    assert_eq!(files(&server), ["/out/a (1).ok", "/out/a.ok", "/out/a.ok.ok"]);
}

#[test]
fn a_file_that_a_retention_rule_keeps_is_not_moved() {
    let server = Server::start();
    server.put("/in/a.txt", b"1");
    let rule = send(
        &server,
        "POST",
        "/retention",
        &json!({"path": "/in/a.txt", "action": "keep"}),
    )
    .json();
    let flow = Flow::create(
        &server,
        routing(json!({"after": "move", "donePath": "/done", "failedPath": "/failed"})),
    );
    let job = flow.wait_for_job(&server, "failed");
    assert_eq!(files(&server), ["/in/a.txt"]);

    send(
        &server,
        "DELETE",
        &format!("/retention/{}", rule["id"].as_str().unwrap()),
        &Value::Null,
    );
    flow.retry(&server, &job);
    wait_for_files(&server, &["/done/a.txt", "/out/a.txt"]);
}

#[test]
#[ignore = "slow"]
fn a_job_repeats_its_steps_only_when_the_quota_has_room() {
    let server = Server::start_with(&[("webhook_networks", "127.0.0.1")]);
    let program = Receiver::start_with(|_, _| Reply::Status(204));
    server.put("/in/a.txt", &[1; 600]);
    set_limits(&server, None, &json!({"maxBytes": 1000}));
    let flow = Flow::create(
        &server,
        routing(json!({"steps": [{"kind": "call", "url": program.url()}]})),
    );
    poll(|| flow.wait_for_job(&server, "waiting")["attempts"].as_u64() >= Some(2));
    assert_eq!(program.attempts().len(), 1);
    set_limits(&server, None, &json!({"maxBytes": 1200}));
    flow.run(&server);
    wait_for_files(&server, &["/in/a.txt", "/out/a.txt"]);
}
