//! `/traffic` and `/admin/traffic`: hourly sums.

use filegrid_harness::ftp::{self, Ftp, NAME};
use filegrid_harness::{Server, poll_eq};
use serde_json::{Value, json};

fn sums(server: &Server, query: &str) -> Value {
    server
        .ask(&server.token, "GET", &format!("/traffic?{query}"), &Value::Null)
        .json()
}

#[test]
fn the_sums_count_files_bytes_and_failures_by_protocol() {
    let mut server = ftp::server();
    server.put("/a", b"12345");
    let mut client = Ftp::login(&server);
    client.upload("STOR b", b"12");
    client.download("RETR a");
    drop(client);
    server.get("/missing").is_problem(404);
    let row = |protocol: &str, [uploads, received, downloads, sent, failures]: [u64; 5]| {
        json!({
            "protocol": protocol, "uploads": uploads, "uploadedBytes": received, "downloads": downloads,
            "downloadedBytes": sent, "jobs": 0, "failures": failures,
        })
    };
    let expected = json!([row("API", [1, 5, 0, 0, 1]), row("FTP", [1, 2, 1, 5, 0])]);
    poll_eq!(sums(&server, "by=protocol")["items"], expected);
    server.stop_and_restart();
    assert_eq!(sums(&server, "by=protocol")["items"], expected);
    assert_eq!(sums(&server, "")["senders"][0]["name"], NAME);
    assert_eq!(sums(&server, "until=2020-01-01")["items"], json!([]));

    let all = server.ask_admin(
        server.operator_token(),
        "GET",
        "/admin/traffic?by=protocol",
        &Value::Null,
    );
    assert_eq!(all.json()["items"], expected);
    let export = server
        .request(
            &server.token,
            "GET",
            "/traffic?by=protocol",
            &[("Accept", "text/csv")],
            b"",
        )
        .text();
    assert_eq!(
        export.lines().skip(1).collect::<Vec<_>>(),
        [",,API,1,5,0,0,0,1", ",,FTP,1,2,1,5,0,0"]
    );
}

#[test]
fn the_sums_need_the_history_of_the_whole_association() {
    let server = Server::start();
    for (scopes, root) in [("history.read", "/in"), ("file.list", "/")] {
        server
            .ask(&server.user(scopes, root), "GET", "/traffic", &Value::Null)
            .is_problem(403);
    }
    for query in ["by=file", "since=yesterday", "association=1"] {
        server
            .ask(&server.token, "GET", &format!("/traffic?{query}"), &Value::Null)
            .is_problem(400);
    }
}
