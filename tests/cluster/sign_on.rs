//! Tests of single sign-on in a cluster.

use std::process::Command;

use filegrid_harness::poll_eq;
use filegrid_harness::process::{NODE_MODULES, assert_success, run};

use crate::cluster::member::Member;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/web/sign_on_nodes.mjs");

#[test]
#[ignore = "needs node, chromium-headless-shell, npm:playwright-core, npm:oidc-provider"]
fn a_login_begins_at_one_node_and_ends_at_another() {
    let settings = [
        ("external_url", "http://files.localhost"),
        ("provider_networks", "127.0.0.0/8"),
    ];
    let member = Member::started();
    let mut home = member.node(&settings);
    let mut other = member.second_node(&home, &settings, None);
    poll_eq!(other.get("/nothing").status, 404);
    let mut node = Command::new("node");
    node.arg(SCRIPT).env("NODE_PATH", NODE_MODULES);
    for server in [&mut home, &mut other] {
        // The member in the test's process may reply slowly.
        server.allow_log("metadata cluster unreachable");
        server.allow_log("without close_notify");
        node.arg(format!("http://127.0.0.1:{}", server.port_of("http")));
    }
    assert_success(&run(node.arg(&home.token).env("NO_PROXY", "127.0.0.1")));
}
