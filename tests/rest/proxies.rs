//! Tests of client addresses behind load balancers.

use filegrid_harness::{Server, request};
use serde_json::json;

const BEHIND_PROXY: [(&str, &str); 1] = [("trusted_proxies", "127.0.0.0/8")];

fn log_in(server: &Server, client: &str, access_key: &str) -> u16 {
    let body =
        json!({"AssociationKey": server.association(), "AccessKey": access_key, "SecretKey": "sk_wrong"});
    let fields = [("Content-Type", "application/json"), ("X-Forwarded-For", client)];
    let reply = server.request(
        "",
        "POST",
        "/apiaccess/auth",
        &fields,
        body.to_string().as_bytes(),
    );
    reply.status
}

#[test]
#[ignore = "slow"]
fn failed_logins_of_one_client_bar_no_other_behind_the_same_proxy() {
    let server = Server::start_with(&BEHIND_PROXY);
    let mut statuses = (0..110).map(|number| log_in(&server, "192.0.2.66", &format!("AK_{number}")));
    assert!(statuses.any(|status| status == 429));
    assert_eq!(log_in(&server, "192.0.2.1", "AK_other"), 401);
    // Without trusted proxies, the server ignores the field.
    let server = Server::start();
    let mut statuses = (0..110).map(|number| log_in(&server, &format!("192.0.2.{number}"), "AK_one"));
    assert!(statuses.any(|status| status == 429));
}

#[test]
#[ignore = "slow"]
fn the_right_secret_passes_whatever_fails_beside_it() {
    let server = Server::start();
    for number in 0..110 {
        log_in(&server, "", &format!("AK_{number}"));
    }
    assert_eq!(log_in(&server, "", "AK_next"), 429);
    server.login(server.keys());
}

#[test]
fn the_proxy_protocol_names_clients_on_every_listener() {
    let server = Server::start_with(&BEHIND_PROXY);
    let mut connection = server.connect();
    let list = request(&server.token, "POST", "/api/list/files", &[], b"{}");
    connection.send(&[b"PROXY TCP4 192.0.2.7 127.0.0.1 4711 80\r\n".as_slice(), &list].concat());
    assert_eq!(connection.reply("POST").status, 200);
    // The access log is written with a short delay.
    filegrid_harness::poll(|| server.log().contains("client=192.0.2.7"));
    let mut connection = server.connect();
    connection.send(b"PROXY TCP4 nobody nowhere\r\n");
    assert!(connection.is_closed());
}
