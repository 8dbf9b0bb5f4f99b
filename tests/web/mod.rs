//! Tests of the web client and the console in a real browser, against the built program.

mod console;
mod files;
mod logins;
mod manage;
mod overview;

use std::path::Path;
use std::process::Command;

use filegrid_harness::process::{NODE_MODULES, assert_success, run};
use filegrid_harness::{Server, directory};

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/web");
const USER: &str = "anna";
const PASSWORD: &str = "correct horse";

/// Returns the command for a script, which also looks for barriers for people with disabilities.
fn script(name: &str) -> Command {
    let mut node = Command::new("node");
    node.arg(Path::new(SCRIPTS).join(name))
        .env("NODE_PATH", NODE_MODULES)
        .env("NO_PROXY", "127.0.0.1");
    node
}

fn url(server: &Server, listener: &str) -> String {
    format!("http://127.0.0.1:{}", server.port_of(listener))
}

/// Runs a script that uses the web client with a new account.
fn check_client(name: &str) {
    let mut node = script(name);
    let server = Server::start();
    server.add_account(USER, PASSWORD, "/", "RW");
    node.args([&url(&server, "http"), USER, PASSWORD]);
    assert_success(&run(node.arg(directory(&server, "web"))));
}

#[test]
#[ignore = "needs node, chromium-headless-shell, npm:playwright-core, npm:axe-core"]
fn people_exchange_files_in_a_browser() {
    check_client("client.mjs");
}

#[test]
#[ignore = "needs node, chromium-headless-shell, npm:playwright-core, npm:axe-core"]
fn the_client_is_usable_in_unusual_states() {
    check_client("states.mjs");
}
