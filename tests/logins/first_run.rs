//! The address of the first start creates one administrator.

use std::process::Command;

use filegrid_harness::process::{assert_success, run};
use filegrid_harness::{Response, Server, node_command};
use serde_json::json;

use super::{NAME, NONE, PASSWORD, as_operator, expect, token};

fn start() -> (Server, String) {
    let server = Server::start();
    let token = server.setup_url().split_once("/#setup=").unwrap().1.to_owned();
    (server, token)
}

fn set_up(server: &Server, token: &str, name: &str, password: &str) -> Response {
    server.ask(
        "",
        "POST",
        "/apiaccess/setup",
        &json!({"token": token, "username": name, "password": password}),
    )
}

#[test]
fn the_address_works_once_whatever_becomes_of_the_administrator() {
    let (server, setup) = start();
    set_up(&server, &format!("{setup}x"), NAME, PASSWORD).is_problem(410);
    set_up(&server, &setup, NAME, "short").is_problem(400);
    assert_eq!(
        expect(201, set_up(&server, &setup, NAME, PASSWORD))["login"],
        NAME
    );
    expect(200, server.ask(&token(&server, PASSWORD), "GET", "/flows", NONE));
    set_up(&server, &setup, "bert", PASSWORD).is_problem(410);
    expect(
        200,
        as_operator(&server, "PATCH", "/accounts/1", &json!({"scopes": ""})),
    );
    set_up(&server, &setup, "bert", PASSWORD).is_problem(410);
    expect(204, as_operator(&server, "DELETE", "/accounts/1", NONE));
    set_up(&server, &setup, "bert", PASSWORD).is_problem(410);
}

#[test]
fn simultaneous_requests_create_one_administrator() {
    let (server, setup) = start();
    let mut statuses = std::thread::scope(|scope| {
        let (server, setup) = (&server, &setup);
        let requests = ["a", "b", "c", "d"]
            .map(|name| scope.spawn(move || set_up(server, setup, name, PASSWORD).status));
        requests.map(|request| request.join().unwrap())
    });
    statuses.sort_unstable();
    assert_eq!(statuses, [201, 410, 410, 410]);
    assert_eq!(
        expect(200, server.ask(&server.token, "GET", "/ftpaccounts/search", NONE))["total"],
        1
    );
}

/// Returns the token of a new setup address.
fn new_token(server: &Server) -> String {
    let issued = expect(200, as_operator(server, "POST", "/setup", NONE));
    issued["url"]
        .as_str()
        .unwrap()
        .split_once("/#setup=")
        .unwrap()
        .1
        .to_owned()
}

#[test]
fn the_operator_gets_a_new_address_until_an_administrator_exists() {
    let (mut server, first) = start();
    server.add_account("acme", PASSWORD, "/acme", "RW");
    expect(204, as_operator(&server, "DELETE", "/accounts/1", NONE));
    set_up(&server, &first, NAME, PASSWORD).is_problem(410);
    server.kill_and_restart();
    server.wait_for_log("`filegridctl setup` prints the address");
    assert!(!server.log().contains("#setup="));

    let setup = new_token(&server);
    let request =
        |company: &str| json!({"token": setup, "username": NAME, "password": PASSWORD, "company": company});
    server
        .ask("", "POST", "/apiaccess/setup", &request("a\nb"))
        .is_problem(400);
    expect(
        201,
        server.ask("", "POST", "/apiaccess/setup", &request("Example Freight")),
    );
    assert_eq!(
        expect(200, as_operator(&server, "GET", "", NONE))["name"],
        "Example Freight"
    );
    as_operator(&server, "POST", "/setup", NONE).is_problem(409);

    expect(204, as_operator(&server, "DELETE", "/accounts/2", NONE));
    set_up(&server, &setup, "bert", PASSWORD).is_problem(410);
    expect(201, set_up(&server, &new_token(&server), "bert", PASSWORD));
}

/// Runs a node on a terminal, and prints its first line about the administrator.
const ON_TERMINAL: &str = "
import os, subprocess, sys
screen, terminal = os.openpty()
node = subprocess.Popen(sys.argv[1:], stdout=terminal, stderr=terminal)
os.close(terminal)
try:
    print(next(line for line in open(screen) if 'administrator' in line))
finally:
    node.kill()
";

#[test]
#[ignore = "needs python3"]
fn a_later_start_prints_the_address_on_a_terminal() {
    let mut server = Server::start();
    server.stop_in_order();
    let node = node_command(server.data());
    let mut python = Command::new("python3");
    python
        .args(["-c", ON_TERMINAL])
        .arg(node.get_program())
        .args(node.get_args());
    python.envs(node.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let line = assert_success(&run(&mut python));
    assert!(line.contains("/#setup="), "{line}");
}

#[test]
fn the_login_page_gets_the_brand_of_its_association_only() {
    let server = Server::start();
    expect(
        201,
        server.ask(&server.token, "POST", "/brands", &json!({"name": "Acme"})),
    );
    let name = |query: &str| {
        expect(
            200,
            server.ask("", "GET", &format!("/apiaccess/brand{query}"), NONE),
        )["name"]
            .take()
    };
    assert_eq!(name(""), "Acme");
    assert_eq!(name(&format!("?association={}", server.keys()[0])), "Acme");
    assert!(name("?association=nobody").is_null());
}
