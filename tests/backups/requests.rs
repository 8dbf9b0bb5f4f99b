//! Requests that the tests of backups share. Most files contain their first path.

use std::time::Duration;

use filegrid_common::calendar::rfc3339;
use filegrid_common::clock::now_ms;
use filegrid_harness::{Patience, Server, poll, poll_for, until};
use serde_json::{Value, json};

use super::bucket::Bucket;

/// Lets time pass, in which something must happen or must not happen.
#[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
pub(crate) fn pause(seconds: u64) {
    std::thread::sleep(Duration::from_secs(seconds));
}

/// Returns a time of RFC 3339 that follows all earlier changes, and precedes all later ones.
pub(crate) fn moment() -> String {
    pause(1);
    let moment = rfc3339(now_ms());
    pause(1);
    moment
}

/// Sends a request that must succeed, as the operator or as the first API user.
#[track_caller]
pub(crate) fn send(node: &Server, method: &str, route: &str, body: &Value) -> Value {
    let reply = if route.starts_with("/admin/") {
        node.ask_admin(node.operator_token(), method, route, body)
    } else {
        node.ask(&node.token, method, route, body)
    };
    assert!(reply.status < 300, "{method} {route}: {}", reply.text());
    serde_json::from_slice(&reply.body).unwrap_or_default()
}

#[track_caller]
pub(crate) fn get(node: &Server, route: &str) -> Value {
    send(node, "GET", route, &Value::Null)
}

#[track_caller]
pub(crate) fn items(node: &Server, route: &str) -> Vec<Value> {
    get(node, route)["items"].as_array().unwrap().clone()
}

/// Creates a resource, and returns its ID.
#[track_caller]
pub(crate) fn create(node: &Server, route: &str, fields: &Value) -> String {
    send(node, "POST", route, fields)["id"]
        .as_str()
        .unwrap()
        .to_owned()
}

/// Creates an association, and returns the keys of an API user.
pub(crate) fn create_tenant(node: &Server, fields: &Value) -> [String; 3] {
    let key = create(node, "/admin/associations", fields);
    let scopes = json!({"scopes": "file.create file.list file.read"});
    let user = send(node, "POST", &format!("/admin/associations/{key}/users"), &scopes);
    let text = |name: &str| user[name].as_str().unwrap().to_owned();
    [key, text("accessKey"), text("secretKey")]
}

/// Creates a flow that delivers `/out` to a partner, and returns its route.
pub(crate) fn create_delivery(node: &Server, partner: &Bucket) -> String {
    let to = json!({"target": create(node, "/targets", &partner.target()), "path": "/inbox"});
    let flow = json!({"from": {"path": "/out"}, "to": to, "ifExists": "replace"});
    format!("/flows/{}", create(node, "/flows", &flow))
}

/// Uploads a file to `/out`, and waits until the flow has delivered it.
#[track_caller]
pub(crate) fn deliver(node: &Server, path: &str) {
    put(node, &[path]);
    poll_for(
        || get(node, "/history?types=flow.succeeded").to_string(),
        |events| events.contains(path),
    );
}

/// Protects the installation, and waits for the first backup.
#[track_caller]
pub(crate) fn protect(node: &Server, bucket: &Bucket) {
    let mut target = bucket.target();
    target["protects"] = true.into();
    create(node, "/admin/targets", &target);
    poll_for(
        || get(node, "/admin/backups"),
        |status| status["isProtected"] == true,
    );
    wait_until_saved(node);
}

#[track_caller]
pub(crate) fn wait_until_saved(node: &Server) {
    node.wait_until_saved();
}

#[track_caller]
pub(crate) fn wait_until_mirrored(node: &Server) {
    Patience::CLUSTER.poll(|| match items(node, "/mirrors") {
        mirrors if mirrors.iter().all(|mirror| mirror["status"]["isCurrent"] == true) => Ok(()),
        mirrors => Err(Value::from(mirrors)),
    });
}

pub(crate) fn put(node: &Server, paths: &[&str]) {
    for path in paths {
        node.put(path, path.as_bytes());
    }
}

/// Uploads files with one content in one request. Their names begin with `prefix`.
pub(crate) fn put_many(node: &Server, prefix: &str, count: usize, content: &[u8]) {
    let names: Vec<_> = (0..count).map(|number| format!("{prefix}{number}")).collect();
    let files: Vec<_> = names.iter().map(|name| ("f", name.as_str(), content)).collect();
    let reply = node.upload(&files, None);
    assert_eq!(reply.status, 200, "{}", reply.text());
}

pub(crate) fn rename(node: &Server, from: &str, to: &str) {
    node.call("/api/move", json!({"Movelist": [{"from": from, "to": to}]}));
}

/// Archives the files of a directory.
pub(crate) fn archive(node: &Server, path: &str, target: &str) {
    // A run leaves out files whose checksum is not computed yet.
    poll(|| entries(node, path).iter().all(|entry| entry["checksum"] != ""));
    let rule = json!({"path": path, "action": "archive", "olderThanDays": 0, "target": target});
    let rule = format!("/retention/{}", create(node, "/retention", &rule));
    let run = format!("{rule}/runs/{}", create(node, &format!("{rule}/run"), &json!({})));
    let run = poll_for(|| get(node, &run), |run| !run["endedAt"].is_null());
    assert_eq!(run["files"], entries(node, path).len(), "{run}");
}

pub(crate) fn entries(node: &Server, path: &str) -> Vec<Value> {
    node.call("/api/list/entries", json!({"path": path}))["items"]
        .as_array()
        .unwrap()
        .clone()
}

/// Restores the bin entry of a path.
#[track_caller]
pub(crate) fn undelete(node: &Server, path: &str) {
    let bin = items(node, "/bin");
    let Some(entry) = bin.iter().find(|entry| entry["path"] == path) else {
        panic!("{path} is not in {bin:?}")
    };
    send(
        node,
        "POST",
        &format!("/bin/{}/restore", entry["id"].as_str().unwrap()),
        &json!({}),
    );
}

/// Returns the paths that are listed as lost, sorted.
pub(crate) fn lost(node: &Server) -> Vec<Value> {
    let mut paths: Vec<_> = items(node, "/admin/lost")
        .iter()
        .map(|item| item["path"].clone())
        .collect();
    paths.sort_by_key(Value::to_string);
    paths
}

#[track_caller]
pub(crate) fn download(node: &Server, token: &str, path: &str) -> String {
    let route = format!("/api/download/single?path={path}");
    until(200, || node.ask(token, "GET", &route, &Value::Null)).text()
}

/// Asserts that files contain their paths.
#[track_caller]
pub(crate) fn assert_present(node: &Server, paths: &[&str]) {
    for path in paths {
        assert_eq!(download(node, &node.token, path), *path);
    }
}
