//! Tests of the routes with which the console and the share pages describe a server.

use filegrid_harness::Server;
use filegrid_harness::sftp::until;
use serde_json::{Value, json};

fn as_operator(server: &Server, method: &str, target: &str, body: &Value) -> Value {
    let response = server.ask_admin(server.operator_token(), method, target, body);
    assert!(response.status < 300, "{}", response.text());
    serde_json::from_slice(&response.body).unwrap_or_default()
}

fn status(server: &Server) -> Value {
    as_operator(server, "GET", "/admin/status", &Value::Null)["items"][0].take()
}

#[test]
#[ignore = "slow"]
fn the_status_has_name_and_space_of_a_node_and_an_alarm_while_uploads_fail() {
    let mut server = Server::start();
    let target = format!("/admin/nodes/{}", status(&server)["node"].as_str().unwrap());
    as_operator(&server, "PATCH", &target, &json!({"name": "Zürich 1"}));
    let is_critical = |alarm: &Value| alarm["severity"] == "critical";
    let has_alarm = |status: &Value| status["alarms"].as_array().unwrap().iter().any(is_critical);
    assert!(!has_alarm(&status(&server)), "{}", status(&server));

    server.allow_log("low_water_mib");
    server.set("low_water_mib", "1000000000");
    server.stop_and_restart();
    let full = until(|| Some(status(&server)).filter(has_alarm));
    assert_eq!(
        [&full["name"], &full["version"]],
        ["Zürich 1", env!("CARGO_PKG_VERSION")]
    );
    assert!(full["freeBytes"].as_u64().unwrap() < full["lowWaterBytes"].as_u64().unwrap());
}

#[test]
#[ignore = "slow"]
fn a_link_says_who_asks_and_the_operator_closes_it_by_its_url() {
    let server = Server::start();
    server.put("/in/a", b"1");
    let create = |token, target, body: Value| server.ask(token, "POST", target, &body);
    let branch = server.user("brand.manage", "/in");
    assert_eq!(create(&branch, "/brands", json!({"name": "Branch"})).status, 403);
    let remote = json!({"name": "ACME", "logo": "https://example.com/logo.png"});
    assert_eq!(create(&server.token, "/brands", remote).status, 400);
    assert_eq!(
        create(&server.token, "/brands", json!({"name": "ACME"})).status,
        201
    );
    assert_eq!(
        create(&server.token, "/brands", json!({"name": "Second"})).status,
        409
    );

    let link = json!({"paths": ["/in"], "access": "upload", "message": "Invoices, please", "maxUploads": 3});
    let url = create(&server.token, "/shares", link).json()["url"]
        .as_str()
        .unwrap()
        .to_owned();
    let path = &url[url.find("/s/").unwrap()..];
    let info = || server.ask("", "GET", &format!("{path}/info"), &Value::Null);
    let shown = info().json();
    assert_eq!(
        [&shown["brand"]["name"], &shown["message"]],
        ["ACME", "Invoices, please"]
    );
    assert_eq!(shown["uploadsLeft"], 3);
    assert_eq!(
        create("", &format!("{path}/directories"), json!({"path": "more/empty"})).status,
        204
    );
    assert_eq!(
        server
            .tree()
            .iter()
            .filter(|path| path.contains("in/more/empty"))
            .count(),
        1
    );
    assert_eq!(info().json()["uploadsLeft"], 3);

    let listed = as_operator(&server, "GET", "/admin/shares", &Value::Null);
    assert_eq!(listed["items"][0]["paths"], json!(["/in"]));
    assert!(
        !listed.to_string().contains(&path[3..]),
        "a viewer could open the link"
    );
    as_operator(
        &server,
        "POST",
        "/admin/shares/revoke",
        &json!({"url": format!("{url}#/folder")}),
    );
    assert_eq!(info().status, 404);
}

#[test]
fn the_natural_order_continues_over_pages() {
    let server = Server::start();
    let names = [
        "beta",
        "Zeta",
        "agenda",
        "Scan 1",
        "scan 2",
        "Scan 10",
        "Übersicht",
        "Vertrag",
    ];
    for (index, name) in names.iter().enumerate() {
        server.put(&format!("/d/{name}{}", if index < 2 { "/x" } else { "" }), b"");
    }
    let (mut request, mut listed) = (json!({"path": "/d", "sort": "natural", "limit": 3}), Vec::new());
    loop {
        let page = server.call("/api/list/entries", request.clone());
        listed.extend(
            page["items"]
                .as_array()
                .unwrap()
                .iter()
                .map(|item| item["name"].clone()),
        );
        if page["cursor"].is_null() {
            break;
        }
        request["cursor"] = page["cursor"].clone();
    }
    assert_eq!(listed, names);
}
