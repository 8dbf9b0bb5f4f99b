//! A node that starts from a backup destroys nothing that its mirrors have of the time after it.

use filegrid_harness::{poll, poll_eq, poll_for};
use object_store::ObjectStoreExt as _;
use serde_json::json;

use super::{Office, assert_returns, copy_data, go_back};
use crate::targets::mirrors::{at_target, get, wait_until_current};
use crate::targets::retention::create;

/// Starts a node from a backup, after which `/changed` was replaced and `/added` uploaded.
///
/// Returns its mirror.
fn restored() -> (Office, String) {
    let mut office = Office::start();
    office.node.put("/changed", b"old");
    office.node.put("/same", b"same");
    let mirror = office.mirror(&office.target(""), "/", "copy");
    let copy = copy_data(&mut office.node);
    office.node.put("/changed", b"new");
    office.node.put("/added", b"added");
    wait_until_current(&office.node, &mirror);
    go_back(&mut office.node, &copy);
    poll(|| office.status(&mirror)["conflicts"] == 2);
    // The list and the rules see them once they are in the log.
    poll(|| get(&office.node, &format!("{mirror}/conflicts"))["items"][1].is_object());
    (office, mirror)
}

#[test]
#[ignore = "slow"]
fn newer_objects_stay_and_stop_the_rules() {
    let (mut office, mirror) = restored();
    let conflicts = get(&office.node, &format!("{mirror}/conflicts"));
    for (at, path) in ["/added", "/changed"].into_iter().enumerate() {
        let item = &conflicts["items"][at];
        assert_eq!((&item["path"], &item["kind"]), (&json!(path), &json!("newer")));
    }
    let rule = json!({"path": "/", "action": "delete", "olderThanDays": 0});
    let rule = create(&office.node, "/retention", &rule);
    office
        .ask("POST", &format!("/retention/{rule}/run"))
        .is_problem(409);
    office.node.call("/api/delete", json!({"Filelist": ["/changed"]}));
    office.node.kill_and_restart();
    assert_eq!(office.ask("POST", &format!("{mirror}/verify")).status, 204);
    poll(|| !office.status(&mirror)["verifiedAt"].is_null());
    office.node.put("/other", b"other");
    poll(|| office.object("copy/other").is_some());
    assert_eq!(office.object("copy/changed").unwrap(), "new");
    assert_eq!(office.object("copy/added").unwrap(), "added");
    assert_eq!(office.status(&mirror)["isCurrent"], false);
    // An upload is newer than both.
    office.node.put("/added", b"again");
    poll(|| office.status(&mirror)["conflicts"] == 1);
    poll(|| office.object("copy/added").unwrap() == "again");
}

#[test]
#[ignore = "slow"]
fn newer_objects_stop_flows_until_they_are_decided() {
    let (office, mirror) = restored();
    office.node.put("/in/added", b"of the flow");
    let flow = json!({"from": {"path": "/in"}, "to": {"path": "/out"}, "after": "delete"});
    let flow = format!("/flows/{}", create(&office.node, "/flows", &flow));
    poll(|| {
        get(&office.node, &flow)["status"]
            .to_string()
            .contains("newer than the data")
    });
    assert_eq!(office.node.get("/out/added").status, 404);
    assert!(office.ask("POST", &format!("{mirror}/recover")).status < 300);
    poll(|| office.node.get("/out/added").status == 200);
}

#[test]
#[ignore = "slow"]
fn a_flow_names_the_failing_mirror_for_which_it_waits() {
    let mut office = Office::start();
    let mirror = office.mirror(&office.target(""), "/", "copy");
    let flow = json!({"from": {"path": "/in"}, "to": {"path": "/out"}, "after": "delete"});
    let flow = format!("/flows/{}", create(&office.node, "/flows", &flow));
    office.s3.kill();
    office.node.stop_and_restart();
    office.node.put("/in/a", b"a");
    let health = || get(&office.node, &flow)["status"]["health"].take();
    let cause = poll_for(health, |health| health["state"] == "failing")["cause"].to_string();
    assert!(cause.contains(mirror.trim_start_matches("/mirrors/")), "{cause}");
    assert_eq!(office.node.get("/out/a").status, 404);
    assert_eq!(
        office.send("PATCH", &mirror, &json!({"enabled": false})).status,
        200
    );
    poll(|| office.node.get("/out/a").status == 200);
    poll_eq!(health()["state"], "working");
}

#[test]
#[ignore = "slow"]
fn an_upload_by_a_share_link_replaces_no_newer_object() {
    let mut office = Office::start();
    let (mirror, url) = (
        office.mirror(&office.target(""), "/", "copy"),
        office.upload_link(),
    );
    let copy = copy_data(&mut office.node);
    assert_eq!(office.visit(&url, "first"), 200);
    poll(|| office.object("copy/in/scan").is_some());
    office.s3.kill();
    go_back(&mut office.node, &copy);
    office.node.allow_log("mirror");
    assert_eq!(office.visit(&url, "second"), 200);
    office.s3.start_again();
    poll(|| get(&office.node, &format!("{mirror}/conflicts"))["items"][0].is_object());
    assert_eq!(office.object("copy/in/scan").unwrap(), "first");
    assert_eq!(office.visit(&url, "third"), 410);
    let ended = office.node.request("", "GET", &format!("{url}/info"), &[], b"");
    assert_eq!(ended.json()["code"], "link-server-restored");
    let moves = json!({"Movelist": [{"from": "/in/scan", "to": "/in/second"}]});
    office.node.call("/api/move", moves);
    assert_eq!(office.ask("POST", &format!("{mirror}/recover")).status, 204);
    assert_returns(&office.node, "/in/scan", "first");
    assert_returns(&office.node, "/in/second", "second");
}

#[test]
#[ignore = "slow"]
fn newer_objects_become_files_on_request() {
    let (office, mirror) = restored();
    let (node, path) = (&office.node, format!("{mirror}/recover"));
    let reader = node.user("mirror.manage file.list file.read", "/");
    node.request(&reader, "POST", &path, &[], b"").is_problem(403);
    assert_eq!(office.ask("POST", &path).status, 204);
    assert_returns(node, "/added", "added");
    wait_until_current(node, &mirror);
    assert_eq!(node.get("/changed").text(), "new");
    assert_eq!(node.get("/same").text(), "same");
    assert_eq!(office.object("copy/changed").unwrap(), "new");
}

#[test]
#[ignore = "slow"]
fn newer_objects_are_given_up_on_request() {
    let (office, mirror) = restored();
    let (node, path) = (&office.node, format!("{mirror}/overwrite"));
    let reader = node.user("mirror.manage file.list file.read", "/");
    node.request(&reader, "POST", &path, &[], b"").is_problem(403);
    assert_eq!(office.ask("POST", &path).status, 204);
    wait_until_current(node, &mirror);
    assert_eq!(office.object("copy/changed").unwrap(), "old");
    assert_eq!(office.object("copy/added"), None);
}

#[test]
fn a_start_finds_the_objects_that_are_gone() {
    let mut office = Office::start();
    office.node.put("/file", b"content");
    let mirror = office.mirror(&office.target(""), "/", "copy");
    at_target(&office.s3.target, async |store| {
        store.delete(&"copy/file".into()).await.unwrap();
    });
    office.node.stop_and_restart();
    wait_until_current(&office.node, &mirror);
    assert_eq!(office.object("copy/file").unwrap(), "content");
    assert_eq!(office.status(&mirror)["conflicts"], 0);
}
