//! Tests of the lists that nodes assemble together, and of the console that shows them.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::{Duration, SystemTime};

use filegrid_harness::process::{NODE_MODULES, assert_success, run};
use filegrid_harness::{Server, ftp, poll, until};
use rcgen::{CertificateParams, KeyPair};
use serde_json::{Value, json};

use super::Cluster;

fn get(node: &Server, path: &str) -> Value {
    until(200, || {
        node.ask_admin(node.operator_token(), "GET", path, &Value::Null)
    })
    .json()
}

/// Returns the items of a list, to which each node must have contributed.
#[track_caller]
fn items(node: &Server, path: &str) -> Vec<Value> {
    let page = get(node, path);
    assert!(
        page.get("unavailableNodes")
            .is_none_or(|nodes| *nodes == json!([])),
        "{path}: {page}"
    );
    page["items"].as_array().unwrap().clone()
}

impl Cluster {
    pub(super) fn name(&self, node: usize) -> String {
        format!("{:016x}", self.ids[node])
    }

    /// Creates a file, and a webhook and an account that count it.
    fn fill(&self) {
        let node = &self.nodes[0];
        poll(|| self.nodes.iter().all(|node| node.get("/nothing").status == 404));
        node.add_account(ftp::NAME, ftp::PASSWORD, "/", "RW");
        // The server sends nothing to private addresses, so the delivery stays.
        let webhook = json!({"url": "http://127.0.0.1:9/", "types": ["file.created"]});
        assert_eq!(node.json(&node.token, "/webhooks", &webhook).status, 201);
        node.put("/a", b"12345");
    }

    /// Asserts that each node lists everything once. `home` is the node that serves the association.
    fn check_lists(&self, home: usize) {
        poll(|| self.nodes.iter().all(|node| node.get("/a").status == 200));
        let mut upload = self.nodes[home].connect();
        let token = &self.nodes[home].token;
        // The body stops after its first bytes, so that the request goes on.
        let head = format!("PUT /dav/large HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {token}\r\n");
        upload.send(format!("{head}Content-Length: 9000000\r\n\r\nbytes").as_bytes());
        // No node is the home of this association, so each one refuses the login itself.
        let unknown = "00000000-0000-4000-8000-000000000001";
        let keys = json!({"AssociationKey": unknown, "AccessKey": "AK_wrong", "SecretKey": "sk_wrong"});
        for node in &self.nodes {
            node.json("", "/apiaccess/auth", &keys).is_problem(401);
        }
        for node in &self.nodes {
            let status = items(node, "/admin/status");
            assert_eq!(status.len(), 2);
            for item in &status {
                assert!(
                    item["isReachable"] == true && item["freeBytes"].is_u64(),
                    "{item}"
                );
            }
            let uploads = || {
                let all = items(node, "/admin/sessions").into_iter();
                let uploads = all.filter(|session| session["path"] == "/large");
                uploads.map(|session| session["node"].clone()).collect::<Value>()
            };
            poll(|| uploads() != json!([]));
            assert_eq!(uploads(), json!([self.name(home)]));
            for id in [0, 1].map(|node| self.name(node)) {
                poll(|| {
                    items(node, "/admin/failures")
                        .iter()
                        .any(|failure| failure["node"] == id)
                });
            }
            let failures = items(node, "/admin/failures");
            let distinct: BTreeSet<_> = failures.iter().map(Value::to_string).collect();
            assert_eq!(distinct.len(), failures.len(), "{failures:?}");

            let history = items(node, "/admin/history?types=file.created");
            assert_eq!(history.len(), 1, "{history:?}");
            let accounts = format!("/admin/associations/{}/accounts", node.association());
            for list in ["/admin/associations", &accounts] {
                poll(|| items(node, list)[0]["usage"]["bytes"] == 5);
            }
            poll(|| items(node, "/admin/webhooks")[0]["status"]["pending"] == 1);
        }
        let other = &self.nodes[1 - home];
        let sessions = items(other, "/admin/sessions");
        let session = sessions
            .iter()
            .find(|session| session["path"] == "/large")
            .unwrap();
        other
            .operator_client()
            .end_session(session["id"].as_str().unwrap())
            .unwrap();
    }
}

#[test]
fn each_node_lists_everything_once() {
    let cluster = Cluster::start(2, &[]);
    cluster.fill();
    cluster.check_lists(0);
    cluster.nodes[1]
        .operator_client()
        .drain(&cluster.name(0), true)
        .unwrap();
    cluster.check_lists(0);
}

#[test]
#[ignore = "slow"]
fn each_node_lists_everything_once_while_one_serves_both_groups() {
    let mut cluster = Cluster::replicated(2, &[]);
    cluster.fill();
    cluster.nodes[1]
        .operator_client()
        .drain(&cluster.name(0), true)
        .unwrap();
    cluster.wait_for_primary(1);
    cluster.check_lists(1);

    cluster.nodes[0].stop_in_order();
    for list in ["/admin/sessions", "/admin/failures"] {
        assert_eq!(
            get(&cluster.nodes[1], list)["unavailableNodes"],
            json!([cluster.name(0)])
        );
    }
}

#[test]
#[ignore = "needs node, chromium-headless-shell, npm:playwright-core, npm:axe-core"]
#[allow(
    clippy::disallowed_methods,
    reason = "the certificate expires by the real clock"
)]
fn the_console_shows_both_nodes_and_the_loss_of_one() {
    let (directory, key) = (tempfile::tempdir().unwrap(), KeyPair::generate().unwrap());
    let mut parameters = CertificateParams::new(["localhost".to_owned()]).unwrap();
    parameters.not_after = (SystemTime::now() + Duration::from_secs(60 * 86_400 + 43_200)).into();
    let file = directory.path().join("tls.pem");
    std::fs::write(
        &file,
        key.serialize_pem() + &parameters.self_signed(&key).unwrap().pem(),
    )
    .unwrap();
    let file = file.to_str().unwrap();
    // With SFTP, each of these nodes would have host keys of its own, which raises an alarm.
    let settings = [("tls_certificates", file), ("tls_keys", file), ("sftp", "off")];
    let mut cluster = Cluster::replicated(2, &settings);
    for (index, node) in cluster.nodes.iter().enumerate() {
        let (path, name) = (
            format!("/admin/nodes/{}", cluster.name(index)),
            format!("berlin-{}", index + 1),
        );
        until(200, || {
            node.ask_admin(node.operator_token(), "PATCH", &path, &json!({ "name": name }))
        });
    }
    let check = |node: &Server, group: &str| {
        let url = |listener| format!("http://127.0.0.1:{}", node.port_of(listener));
        let mut script = Command::new("node");
        script.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/web/console.mjs"));
        script.env("NODE_PATH", NODE_MODULES).env("NO_PROXY", "127.0.0.1");
        script.args([&url("admin"), node.operator_token(), &url("http"), "", "", group]);
        assert_success(&run(&mut script));
    };
    check(&cluster.nodes[0], "cluster");
    cluster.nodes[1].stop_in_order();
    check(&cluster.nodes[0], "outage");
}
