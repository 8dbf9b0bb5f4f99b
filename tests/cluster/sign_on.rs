//! Tests of single sign-on in a cluster.

use std::process::Command;

use filegrid_harness::poll_eq;
use filegrid_harness::process::{NODE_MODULES, assert_success, run};

use crate::cluster::member::Member;

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/web");

#[test]
#[ignore = "needs node, chromium-headless-shell, npm:playwright-core, npm:oidc-provider"]
fn a_login_begins_at_one_node_and_ends_at_another() {
    run_on_two_nodes("sign_on_nodes.mjs");
}

#[test]
#[ignore = "needs node, chromium-headless-shell, curl, sftp, ssh-keygen, npm:playwright-core, npm:oidc-provider"]
fn a_person_is_invited_changes_team_loses_a_laptop_marries_and_leaves() {
    run_on_two_nodes("life_of_a_person.mjs");
}

/// Runs a script with the URLs of two nodes, a token, and the ports of FTP and SFTP at the second node.
fn run_on_two_nodes(script: &str) {
    let settings = [
        ("external_url", "http://files.localhost"),
        ("provider_networks", "127.0.0.0/8"),
    ];
    let member = Member::started();
    let mut home = member.node(&settings);
    let mut other = member.second_node(&home, &settings, None);
    poll_eq!(other.get("/nothing").status, 404);
    let mut node = Command::new("node");
    node.arg(format!("{SCRIPTS}/{script}"))
        .env("NODE_PATH", NODE_MODULES);
    for server in [&mut home, &mut other] {
        // The member in the test's process may reply slowly.
        server.allow_log("metadata cluster unreachable");
        server.allow_log("without close_notify");
        node.arg(format!("http://127.0.0.1:{}", server.port_of("http")));
    }
    node.arg(&home.token)
        .args(["ftp", "sftp"].map(|listener| other.port_of(listener).to_string()));
    assert_success(&run(node.env("NO_PROXY", "127.0.0.1")));
}
