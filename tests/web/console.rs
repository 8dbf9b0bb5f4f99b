//! Tests of the operator's console.

use std::net::TcpListener;
use std::process::Command;
use std::sync::Arc;

use filegrid_harness::Server;
use filegrid_harness::process::{assert_success, run};
use filegrid_test_s3::{Request, Store, refuse, serve_connection};
use tempfile::TempDir;

use super::{script, url};

/// Runs one group of the checks in `console.mjs`, on a node with further settings.
fn check(group: &str, settings: &[(&str, &str)]) {
    check_with(&mut script("console.mjs"), group, settings);
}

/// Starts an S3 server that refuses the prefix `closed`. Returns its URL and its directory.
pub(super) fn start_store() -> (String, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let store = Arc::new(Store::open(&directory.path().join("objects")).unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let respond = move |request: &Request, body: &[u8]| {
        if request.key.starts_with("closed/") {
            return Ok(refuse("403 Forbidden", "AccessDenied"));
        }
        store.respond(request, body)
    };
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let respond = respond.clone();
            std::thread::spawn(move || serve_connection(stream, respond));
        }
    });
    (endpoint, directory)
}

fn check_with(node: &mut Command, group: &str, settings: &[(&str, &str)]) {
    let targets = tempfile::tempdir().unwrap();
    let common = [
        ("WEBHOOK_NETWORKS", "127.0.0.0/8"),
        ("PROVIDER_NETWORKS", "127.0.0.0/8"),
        ("TARGET_DIRECTORIES", targets.path().to_str().unwrap()),
    ];
    let mut server = Server::start_with(&[&common, settings].concat());
    // The scripts cause both.
    server.allow_log("webhook");
    server.allow_log("refusing uploads");
    node.arg(url(&server, "admin")).arg(server.operator_token());
    node.args([url(&server, "http"), server.port_of("ftp").to_string()]);
    assert_success(&run(node.arg(targets.path()).arg(group)));
}

#[test]
#[ignore = "needs node, chromium-headless-shell, npm:playwright-core, npm:axe-core"]
fn the_console_shows_what_is_wrong_with_nodes() {
    check("nodes", &[("LOW_WATER_MIB", "100000000")]);
}

#[test]
#[ignore = "needs node, chromium-headless-shell, npm:playwright-core, npm:axe-core"]
fn operators_manage_customers() {
    check("customers", &[]);
}

#[test]
#[ignore = "needs node, chromium-headless-shell, npm:playwright-core, npm:axe-core"]
fn operators_answer_the_calls_of_customers() {
    check("support", &[]);
}

#[test]
#[ignore = "needs node, chromium-headless-shell, npm:playwright-core, npm:axe-core"]
fn operators_manage_targets_and_watch_automation() {
    check("automation", &[]);
}

#[test]
#[ignore = "needs node, chromium-headless-shell, npm:playwright-core, npm:axe-core"]
fn operators_admit_colleagues_with_roles() {
    check("roles", &[]);
}

#[test]
#[ignore = "needs node, chromium-headless-shell, npm:playwright-core, npm:axe-core"]
fn one_form_protects_the_installation() {
    let (endpoint, _objects) = start_store();
    check_with(script("console.mjs").env("ENDPOINT", endpoint), "backups", &[]);
}
