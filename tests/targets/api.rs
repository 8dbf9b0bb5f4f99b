//! `/targets` and `/admin/targets`: fields, credentials and rights.

use std::io::ErrorKind;
use std::net::TcpListener;

use filegrid_harness::{Response, Server, ports};
use serde_json::{Value, json};

use crate::targets::messages::{create, node};
use crate::targets::servers::TargetServer;

pub(super) fn s3() -> Value {
    json!({
        "name": "s3", "kind": "s3", "endpoint": "https://s3.example.com", "bucket": "files",
        "accessKeyId": "id", "secretAccessKey": "s3cr3t",
    })
}

pub(super) fn patch(node: &Server, id: &str, changes: &Value) -> Response {
    let fields = [("Content-Type", "application/json")];
    let body = changes.to_string();
    node.request(
        &node.token,
        "PATCH",
        &format!("/targets/{id}"),
        &fields,
        body.as_bytes(),
    )
}

#[test]
#[ignore = "slow"]
fn credentials_are_never_shown() {
    let node = node();
    let id = create(&node, &s3(), &json!({}));
    for path in ["/targets", &format!("/targets/{id}")] {
        let shown = node.request(&node.token, "GET", path, &[], b"");
        assert!(
            shown.status == 200 && !shown.text().contains("s3cr3t"),
            "{}",
            shown.text()
        );
    }
    assert!(!node.log().contains("s3cr3t"));
    let stored = std::fs::read_to_string(node.data().join("registry.json")).unwrap_or_default();
    assert!(!stored.contains("s3cr3t"));
}

#[test]
#[ignore = "slow"]
fn a_new_address_needs_the_credentials_again() {
    let node = node();
    let id = create(&node, &s3(), &json!({}));
    assert_eq!(
        patch(&node, &id, &json!({"name": "renamed", "region": "eu-1"})).status,
        200
    );
    for changes in [
        json!({"endpoint": "https://evil.example.com"}),
        json!({"bucket": "other"}),
        json!({"prefix": "other"}),
    ] {
        let refused = patch(&node, &id, &changes);
        assert_eq!(refused.status, 400, "{changes}");
        assert!(refused.text().contains("accessKeyId"), "{}", refused.text());
    }
    let changes = json!({"bucket": "other", "accessKeyId": "id", "secretAccessKey": "s3cr3t"});
    assert_eq!(patch(&node, &id, &changes).status, 200);
}

#[track_caller]
pub(super) fn assert_refused(node: &Server, target: &Value, expected: &str) {
    let refused = node.json(&node.token, "/targets", target);
    assert_eq!(refused.status, 400, "{target}");
    assert!(refused.text().contains(expected), "{target}: {}", refused.text());
}

#[test]
fn wrong_fields_are_named() {
    let node = node();
    for (changes, expected) in [
        (json!({"name": ""}), "name"),
        (json!({"kind": "gopher"}), "azure"),
        (json!({"endpoint": "s3.example.com"}), "endpoint"),
        (
            json!({"endpoint": "https://files.s3.example.com"}),
            "contains the bucket",
        ),
        (
            json!({"endpoint": "http://10.0.0.1:9000", "pathStyle": false}),
            "needs pathStyle",
        ),
        (json!({"region": "a/b"}), "region"),
        (json!({"secretAccessKey": "s3cr3t "}), "copy it again"),
        (json!({"secretAccessKey": null}), "secretAccessKey"),
        (json!({"prefix": "a/../b"}), "prefix"),
        (json!({"maxBytesPerSecond": 1}), "maxBytesPerSecond"),
        (json!({"bucked": "files"}), "bucked"),
    ] {
        let mut target = s3();
        for (name, value) in changes.as_object().unwrap() {
            target[name] = value.clone();
        }
        assert_refused(&node, &target, expected);
    }
    for (target, expected) in [
        (
            json!({"name": "a", "kind": "directory", "path": "/"}),
            "only the operator",
        ),
        (
            json!({"name": "a", "kind": "sftp", "host": "b", "username": "c"}),
            "password",
        ),
        (
            json!({"name": "a", "kind": "gcs", "bucket": "b", "serviceAccountKey": {}}),
            "JSON file",
        ),
    ] {
        assert_refused(&node, &target, expected);
    }
}

#[test]
#[ignore = "needs python3, python:moto.server"]
fn targets_of_the_operator_are_shared_without_their_address() {
    let server = TargetServer::s3();
    // The operator may use all networks.
    let node = Server::start();
    let admin =
        |method: &str, path: &str, body: &Value| node.ask_admin(node.operator_token(), method, path, body);
    let created = admin("POST", "/admin/targets", &server.target);
    assert_eq!(created.status, 201, "{}", created.text());
    let id = created.json()["id"].as_str().unwrap().to_owned();
    let path = format!("/targets/{id}");
    let shown = node.request(&node.token, "GET", &path, &[], b"").json();
    assert_eq!(shown["name"], "s3");
    assert!(
        shown.get("endpoint").is_none() && shown.get("bucket").is_none(),
        "{shown}"
    );
    let tested = node.request(&node.token, "POST", &format!("{path}/test"), &[], b"");
    assert_eq!(tested.json()["error"], Value::Null, "{}", tested.text());
    assert_eq!(patch(&node, &id, &json!({"name": "mine"})).status, 403);
    assert_eq!(node.request(&node.token, "DELETE", &path, &[], b"").status, 403);
    let tested = admin("POST", &format!("/admin{path}/test"), &Value::Null);
    assert_eq!(tested.json()["error"], Value::Null, "{}", tested.text());
    assert_eq!(
        admin("DELETE", &format!("/admin{path}"), &Value::Null).status,
        204
    );
}

#[test]
#[ignore = "slow"]
fn the_role_of_the_machine_is_requested_without_the_proxy() {
    // Nothing listens at the address of the service.
    let (service, proxy) = (
        ports::reserve_address(),
        TcpListener::bind("127.0.0.1:0").unwrap(),
    );
    let url = format!("http://{}", proxy.local_addr().unwrap());
    let node = Server::start_by(&[("outbound_proxy", &url)], |command| {
        let foreign = std::env::vars()
            .map(|(name, _)| name)
            .filter(|name| name.starts_with("AWS_"));
        for name in foreign {
            command.env_remove(name);
        }
        command.env("AWS_METADATA_ENDPOINT", format!("http://{service}"));
    });
    let admin = |path: &str, body: &Value| node.ask_admin(node.operator_token(), "POST", path, body).json();
    let target = json!({"name": "s3", "kind": "s3", "endpoint": url, "bucket": "files"});
    let id = admin("/admin/targets", &target)["id"]
        .as_str()
        .unwrap()
        .to_owned();
    let error = admin(&format!("/admin/targets/{id}/test"), &Value::Null)["error"].to_string();
    assert!(
        error.contains("no credentials were found") && error.contains("AWS_ACCESS_KEY_ID"),
        "{error}"
    );
    proxy.set_nonblocking(true).unwrap();
    assert_eq!(proxy.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}
