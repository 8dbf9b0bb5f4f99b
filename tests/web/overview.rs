//! Tests of the first run, and of the first pages of administrators and operators.

use filegrid_harness::example_cluster::ExampleCluster;
use filegrid_harness::machine::WallClock;
use filegrid_harness::process::{assert_success, run};
use filegrid_harness::{Server, built_programs, ports};

use super::console::start_store;
use super::{script, url};

#[test]
#[ignore = "needs node, chromium-headless-shell, sftp, npm:playwright-core, npm:axe-core"]
fn a_few_actions_lead_from_the_first_start_to_an_encrypted_delivery() {
    let server = Server::start_with(&[("target_networks", "127.0.0.0/8")]);
    let mut node = script("first_run.mjs");
    node.args([
        &url(&server, "http"),
        &url(&server, "admin"),
        server.operator_token(),
    ]);
    assert_success(&run(node.arg(server.setup_url())));
}

#[test]
#[ignore = "needs node, chromium-headless-shell, npm:playwright-core, npm:axe-core"]
fn the_first_page_names_the_fault_and_remedy_of_each_kind_of_job() {
    let (endpoint, _objects) = start_store();
    let mut server = Server::start_with(&[
        ("target_networks", "127.0.0.0/8"),
        ("webhook_networks", "127.0.0.0/8"),
    ]);
    // The script breaks these jobs.
    for kind in ["flow", "mirror", "webhook", "retention", "target", "backup"] {
        server.allow_log(kind);
    }
    let mut node = script("faults_of_jobs.mjs");
    assert_success(&run(node.env("ENDPOINT", endpoint).args([
        &url(&server, "http"),
        &url(&server, "admin"),
        server.operator_token(),
    ])));
}

#[test]
#[ignore = "needs node, chromium-headless-shell, npm:playwright-core, npm:axe-core"]
fn the_first_page_names_the_fault_and_remedy_of_each_part_of_a_cluster() {
    let (home, port) = (tempfile::tempdir().unwrap(), ports::reserve());
    let example = ExampleCluster::start(home.path(), port, built_programs::directory(), 2);
    let output = std::fs::read_to_string(home.path().join("node-1/out")).unwrap();
    let token = output
        .lines()
        .find_map(|line| line.strip_prefix("OperatorToken: "))
        .unwrap();
    let mut node = script("faults_of_cluster.mjs");
    node.args([
        &format!("http://127.0.0.1:{}", port + 13),
        token,
        &example.pid().to_string(),
    ]);
    assert_success(&run(&mut node));
}

#[test]
#[ignore = "needs node, chromium-headless-shell, faketime, npm:playwright-core, npm:axe-core"]
fn the_charts_of_a_month_lead_into_the_history() {
    let clock = WallClock::with_offset(-29);
    let mut server = Server::start_by(&[("target_networks", "127.0.0.0/8")], |command| {
        clock.apply(command)
    });
    for text in ["the last trusted time", "flow"] {
        server.allow_log(text);
    }
    let mut node = script("month.mjs");
    node.args([
        &url(&server, "http"),
        &url(&server, "admin"),
        server.operator_token(),
    ]);
    assert_success(&run(node.arg(clock.file())));
}
