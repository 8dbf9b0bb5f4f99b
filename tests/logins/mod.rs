//! Black-box tests of the logins of people, and of the rights that they can be given.

mod certificates;
mod configurations;
mod control;
mod directories;
mod first_run;
mod folders;
mod folders_model;
mod grant_starts;
mod guards;
mod import;
mod invitations;
mod management;
mod owners;
mod people;
mod places;
mod providers;
mod restricted_moves;
mod restrictions;
mod rights_model;
mod roles;
mod search;
mod second_factor;
mod self_service;
mod stored_invitations;

use filegrid_harness::ftp::{Ftp, NAME, PASSWORD};
use filegrid_harness::sftp::{self, Secret};
use filegrid_harness::{Response, Server};
use serde_json::{Value, json};

const NONE: &Value = &Value::Null;

/// Creates the account `anna` with further fields, and returns its ID.
fn anna(server: &Server, fields: &Value) -> Value {
    let mut account =
        json!({"username": NAME, "password": PASSWORD, "chroot": "/home", "accessRights": "RW"});
    account
        .as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    expect(201, as_operator(server, "POST", "/accounts", &account))["id"].take()
}

/// Sends a request of the operator about the first association.
fn as_operator(server: &Server, method: &str, path: &str, body: &Value) -> Response {
    let target = format!("/admin/associations/{}{path}", server.association());
    server.ask_admin(server.operator_token(), method, &target, body)
}

/// Sends a request such as `GET /roles` with a token, asserts its status, and returns its JSON.
#[track_caller]
fn send_as(server: &Server, token: &str, request: &str, body: &Value, status: u16) -> Value {
    let (method, route) = request.split_once(' ').unwrap();
    expect(status, server.ask(token, method, route, body))
}

/// Works like [`send_as`] for the first API user.
#[track_caller]
fn send(server: &Server, request: &str, body: &Value, status: u16) -> Value {
    send_as(server, &server.token, request, body, status)
}

/// Returns the account with a name; null if there is none.
fn account_named(server: &Server, name: &str) -> Value {
    let all = send(server, "GET /ftpaccounts", NONE, 200);
    let found = all
        .as_array()
        .unwrap()
        .iter()
        .find(|account| account["username"] == name);
    found.cloned().unwrap_or_default()
}

fn log_in(server: &Server, password: &str, code: Option<&str>) -> Response {
    let mut body = json!({"username": NAME, "password": password});
    if let Some(code) = code {
        body["code"] = code.into();
    }
    server.ask("", "POST", "/apiaccess/login", &body)
}

#[track_caller]
fn token(server: &Server, password: &str) -> String {
    text(&expect(200, log_in(server, password, None))["token"])
}

#[track_caller]
fn new_app_password(server: &Server, token: &str) -> String {
    text(
        &expect(
            201,
            server.ask(token, "POST", "/me/passwords", &json!({"name": "laptop"})),
        )["password"],
    )
}

/// Asserts the status of a response, and returns its JSON.
#[track_caller]
#[allow(clippy::needless_pass_by_value, reason = "callers have no other use for it")]
fn expect(status: u16, response: Response) -> Value {
    assert_eq!(response.status, status, "{}", response.text());
    serde_json::from_slice(&response.body).unwrap_or_default()
}

#[track_caller]
fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}

fn ssh_admits(server: &Server, secret: Secret<'_>) -> bool {
    sftp::runtime()
        .block_on(sftp::login_by(server, NAME, secret))
        .is_ok()
}

/// Returns true if FTP, SFTP and WebDAV accept a password, and false if none does.
#[track_caller]
fn programs_admit(server: &Server, password: &str) -> bool {
    use base64::Engine as _;
    let basic = format!(
        "Basic {}",
        base64::prelude::BASE64_STANDARD.encode(format!("{NAME}:{password}"))
    );
    let fields = [("Authorization", basic.as_str()), ("Depth", "0")];
    let results = [
        Ftp::connect(server).try_password(NAME, password),
        ssh_admits(server, Secret::Password(password)),
        server.request("", "PROPFIND", "/dav/", &fields, b"").status == 207,
    ];
    assert!(results.iter().all(|result| *result == results[0]), "{results:?}");
    results[0]
}
