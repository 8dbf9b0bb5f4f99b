//! Tests of the users who may see and change share links, and of their lists.

use filegrid_harness::{Response, Server, until};
use serde_json::{Value, json};

/// Creates an account, and returns its ID and a token.
fn account(server: &Server, name: &str) -> (u64, String) {
    let id = server.add_account(name, "secret", "/", "RW");
    let reply = server.json(
        "",
        "/apiaccess/login",
        &json!({"username": name, "password": "secret"}),
    );
    (id, reply.json()["token"].as_str().unwrap().to_owned())
}

/// Creates a link, and returns its route.
fn create(server: &Server, token: &str, body: &Value) -> String {
    let created = server.json(token, "/shares", body);
    assert_eq!(created.status, 201, "{}", created.text());
    format!("/shares/{}", created.json()["id"].as_str().unwrap())
}

fn send(server: &Server, token: &str, method: &str, target: &str, body: &str) -> Response {
    server.request(token, method, target, &[], body.as_bytes())
}

#[test]
#[ignore = "slow"]
fn accounts_manage_their_own_links_and_others_need_the_scopes() {
    let server = Server::start();
    server.put("/in/f", b"1");
    let [(_, anna), (_, bert)] = ["anna", "bert"].map(|name| account(&server, name));
    let link = create(&server, &anna, &json!({"paths": ["/in"], "access": "upload"}));
    let reader = server.user("share.manage file.read file.list", "/");
    assert_eq!(
        send(&server, &bert, "GET", "/shares", "").json()["items"],
        json!([])
    );
    send(&server, &bert, "GET", &link, "").is_problem(404);
    for (token, status) in [(&bert, 404), (&reader, 403)] {
        send(&server, token, "PATCH", &link, r#"{"access":"read"}"#).is_problem(status);
        send(&server, token, "DELETE", &link, "").is_problem(status);
    }
    assert_eq!(send(&server, &anna, "DELETE", &link, "").status, 204);
}

#[test]
#[ignore = "slow"]
fn a_link_ends_with_the_user_who_has_changed_its_files() {
    let server = Server::start();
    server.put("/in/f", b"1");
    let link = create(&server, &server.token, &json!({"paths": ["/in"]}));
    let user = server.user("share.manage file.read file.list", "/");
    let noted = send(&server, &user, "PATCH", &link, r#"{"description":"x"}"#).json();
    assert_eq!(noted["createdBy"], server.keys()[1]);
    let changed = send(&server, &user, "PATCH", &link, r#"{"paths":["/in/f"]}"#).json();
    for field in ["url", "createdAt", "description", "enabled"] {
        assert_eq!(changed[field], noted[field], "{field}");
    }
    let url = changed["url"].as_str().unwrap().replace("http://localhost", "");
    assert_eq!(send(&server, "", "GET", &url, "").text(), "1");
    let (association, key) = (server.association(), changed["createdBy"].as_str().unwrap());
    let route = format!("/admin/associations/{association}/users/{key}");
    server.ask_admin(server.operator_token(), "DELETE", &route, &Value::Null);
    until(410, || send(&server, "", "GET", &url, ""));
    send(&server, &server.token, "PATCH", &link, r#"{"paths":["/in"]}"#).is_problem(409);
}

#[test]
fn an_api_user_cannot_take_over_the_link_of_an_account() {
    let server = Server::start();
    server.put("/in/f", b"1");
    let (id, anna) = account(&server, "anna");
    let link = create(&server, &anna, &json!({"paths": ["/in"]}));
    let change = |body| send(&server, &server.token, "PATCH", &link, body);
    let before = send(&server, &anna, "GET", &link, "").json();
    for body in [
        r#"{"paths":["/in/f"]}"#,
        r#"{"access":"both"}"#,
        r#"{"password":"x"}"#,
    ] {
        change(body).is_problem(409);
    }
    assert_eq!(send(&server, &anna, "GET", &link, "").json(), before);
    let noted = change(r#"{"description":"x","enabled":false}"#).json();
    assert_eq!(
        (&noted["createdBy"], &noted["enabled"]),
        (&json!("anna"), &json!(false))
    );
    assert_eq!(send(&server, &server.token, "DELETE", &link, "").status, 204);
    let ended = create(&server, &anna, &json!({"paths": ["/in"]}));
    server.delete_account(id);
    send(&server, &server.token, "PATCH", &ended, r#"{"paths":["/in/f"]}"#).is_problem(409);
}

#[test]
#[ignore = "slow"]
fn an_account_has_a_part_of_the_shared_paths() {
    let server = Server::start();
    let (_, anna) = account(&server, "anna");
    let body = |count: usize| json!({"paths": (0..count).map(|n| format!("/d/{n}")).collect::<Vec<_>>()});
    let small = create(&server, &anna, &body(1));
    let created: usize = std::thread::scope(|scope| {
        let create = || {
            (0..11)
                .filter(|_| server.json(&anna, "/shares", &body(100)).status == 201)
                .count()
        };
        let threads: Vec<_> = (0..10).map(|_| scope.spawn(create)).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).sum()
    });
    assert_eq!(created, 99);
    create(&server, &anna, &body(98));
    let change = |count| send(&server, &anna, "PATCH", &small, &body(count).to_string());
    let refused = change(3);
    refused.is_problem(409);
    assert!(refused.text().contains("10000 paths"), "{}", refused.text());
    assert_eq!(change(2).status, 200);
    server.json(&anna, "/shares", &body(1)).is_problem(409);
    create(&server, &server.token, &body(100));
}

#[test]
#[ignore = "slow"]
fn pages_end_by_bytes_and_an_account_has_a_part_of_the_links() {
    let server = Server::start();
    server.put("/f", b"1");
    let (_, anna) = account(&server, "anna");
    let body = json!({"paths": ["/f"], "description": "x".repeat(1000)});
    let created: usize = std::thread::scope(|scope| {
        let create = || {
            (0..51)
                .filter(|_| server.json(&anna, "/shares", &body).status == 201)
                .count()
        };
        let threads: Vec<_> = (0..20).map(|_| scope.spawn(create)).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).sum()
    });
    assert_eq!(created, 1000);
    server.json(&anna, "/shares", &body).is_problem(409);
    create(&server, &server.token, &body);
    let first = send(&server, &anna, "GET", "/shares", "").json();
    let next = format!("/shares?cursor={}", first["cursor"].as_str().unwrap());
    let last = send(&server, &anna, "GET", &next, "").json();
    let counts = [&first, &last].map(|page| page["items"].as_array().unwrap().len());
    assert_eq!((counts[0] + counts[1], &last["cursor"]), (1000, &Value::Null));
}
