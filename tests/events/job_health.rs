//! A job that stays stuck causes one event and an alarm, and all ways to ask about it agree.

use filegrid_harness::process::run;
use filegrid_harness::receiver::Receiver;
use filegrid_harness::{Server, poll_eq};
use serde_json::{Value, json};

use super::history::{search, wait_for};
use super::hook::{self, Hook};

fn get(server: &Server, token: &str, target: &str) -> Value {
    server.ask(token, "GET", target, &Value::Null).json()
}

#[test]
#[ignore = "slow"]
fn a_stuck_flow_is_reported_once_and_only_to_those_whom_it_concerns() {
    let mut server = hook::server();
    server.allow_log("flow");
    let (own, other) = (Receiver::start(), Receiver::start());
    let types = ["job.stuck", "file.deleted"];
    Hook::create(&server, &own, json!({"types": types, "paths": ["/acme/**"]}));
    Hook::create(&server, &other, json!({"types": types, "paths": ["/beta/**"]}));
    for path in ["/done/a", "/acme/a", "/beta/b"] {
        server.put(path, path.as_bytes());
    }
    let flow = json!({
        "description": "Orders", "from": {"path": "/acme"}, "to": {"path": "/done"},
        "settleSeconds": 0, "alertAfterSeconds": 1,
    });
    let flow = format!(
        "/flows/{}",
        server.json(&server.token, "/flows", &flow).json()["id"]
            .as_str()
            .unwrap()
    );
    let summary = own.accepted(1)[0]["data"]["summary"].to_string();
    assert!(
        summary.contains("Orders") && summary.contains("/acme/a"),
        "{summary}"
    );
    server.call("/api/delete", json!({"Filelist": ["/beta/b"]}));
    assert_eq!(other.accepted(1)[0]["type"], "file.deleted");

    server.kill_and_restart();
    poll_eq!(server.metric("filegrid_jobs_stuck").to_string(), "1");
    let health = get(&server, &server.token, &flow)["status"]["health"].take();
    assert_eq!(health["state"], "blocked");
    assert_eq!(get(&server, &server.token, "/jobs")["items"][0]["health"], health);
    let ask = |target| server.ask_admin(server.operator_token(), "GET", target, &Value::Null);
    assert_eq!(ask("/admin/jobs").json()["items"][0]["health"], health);
    let status = ask("/admin/status").text();
    assert!(
        status.contains("FilegridJobsStuck") && status.contains("\"countsJobs\":true"),
        "{status}"
    );
    let status = String::from_utf8(run(server.operator_command().arg("status")).stdout).unwrap();
    assert_eq!(status.matches("\n- ").count(), 1, "{status}");
    let listed = run(server.operator_command().arg("jobs"));
    assert_eq!(listed.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&listed.stdout).contains(health["remedy"].as_str().unwrap()));
    for (scopes, root) in [("flow.manage", "/beta"), ("file.list", "/")] {
        assert_eq!(
            get(&server, &server.user(scopes, root), "/jobs")["items"],
            json!([])
        );
    }

    server.call("/api/delete", json!({"Filelist": ["/done/a"]}));
    let jobs = get(&server, &server.token, &format!("{flow}/jobs"));
    let retry = format!("{flow}/jobs/{}/retry", jobs["items"][0]["id"].as_str().unwrap());
    assert!(server.ask(&server.token, "POST", &retry, &Value::Null).status < 300);
    wait_for(&server, "types=job.recovered", 1);
    assert_eq!(search(&server, "types=job.stuck").len(), 1);
    assert!(run(server.operator_command().arg("jobs")).status.success());
}

#[test]
#[ignore = "slow"]
fn an_expired_key_blocks_its_flow_before_a_file_fails() {
    let server = Server::start();
    let create = |route: &str, fields: Value| server.json(&server.token, route, &fields).json()["id"].take();
    let old = create(
        "/keys",
        json!({"name": "old", "armored": include_str!("expired_key.asc")}),
    );
    let new = create("/keys", json!({"name": "new", "generate": "curve25519"}));
    let steps = json!([{"kind": "encrypt", "keys": [old, new]}]);
    create(
        "/flows",
        json!({"from": {"path": "/in"}, "to": {"path": "/out"}, "steps": steps}),
    );
    let jobs = get(&server, &server.token, "/jobs")["items"].take();
    assert_eq!(jobs.as_array().unwrap().len(), 2, "{jobs}");
    for (index, kind) in ["flow", "key"].into_iter().enumerate() {
        let fault = &jobs[index]["health"]["faults"][0];
        assert_eq!(jobs[index]["kind"], kind);
        assert_eq!((&fault["subject"], &fault["id"]), (&json!("key"), &old));
    }
    wait_for(&server, "types=job.stuck", 2);

    let key = format!("/keys/{}", old.as_str().unwrap());
    let disabled = server.ask(&server.token, "PATCH", &key, &json!({"enabled": false}));
    assert_eq!(disabled.json()["status"]["health"]["state"], "disabled");
    assert_eq!(
        wait_for(&server, "types=job.recovered", 1)[0]["data"]["kind"],
        "flow"
    );
}
