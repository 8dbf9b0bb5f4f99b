//! The address of the first start creates one administrator.

use filegrid_harness::{Response, Server};
use serde_json::json;

use super::{NAME, NONE, PASSWORD, as_operator, expect, token};

fn start() -> (Server, String) {
    let mut server = Server::start();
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
