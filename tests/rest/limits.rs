//! Tests of limits on the requests, networks and bandwidth of API users.

use std::process::Command;

use filegrid_harness::limits::set_limits;
use filegrid_harness::process::run;
use filegrid_harness::{Connection, Response, Server, directory, form, poll, random_bytes, request};
use serde_json::{Value, json};

const FORM: (&str, &str) = ("Content-Type", "multipart/form-data; boundary=b0");

/// Begins an upload, which counts as a session until the returned rest of its body is sent.
fn begin_upload(server: &Server) -> (Connection, Vec<u8>) {
    let body = form(&[("f", "slow", b"1")], None);
    let fields = [FORM, ("Expect", "100-continue")];
    let bytes = request(&server.token, "POST", "/api/upload", &fields, &body);
    let mut connection = server.connect();
    connection.begin(&bytes[..bytes.len() - body.len()]);
    (connection, body)
}

#[track_caller]
fn is_too_many(refused: &Response, status: u16) {
    refused.is_problem(status);
    assert!(refused.text().contains("maxSessions of the association is 1"));
}

#[test]
fn requests_that_transfer_files_count_as_sessions_while_they_run() {
    let server = Server::start();
    server.put("/f", b"1");
    set_limits(&server, None, &json!({"maxSessions": 1}));
    let (mut upload, body) = begin_upload(&server);
    let refused = server.get("/f");
    is_too_many(&refused, 429);
    assert!(refused.field("retry-after").is_some());
    // Clients of tus do not try again after 429.
    let fields = [("Tus-Resumable", "1.0.0"), ("Upload-Length", "1")];
    let tus = server.request(&server.token, "POST", "/api/uploads", &fields, b"");
    is_too_many(&tus, 423);
    let listed = server.json(&server.token, "/api/list/files", &json!({"Params": "/"}));
    assert_eq!(listed.status, 200);
    upload.send(&body);
    assert_eq!(upload.reply("POST").status, 200);
    for _ in 0..20 {
        assert_eq!(server.get("/f").status, 200, "an ended request still counted");
    }
}

#[test]
#[ignore = "needs curl"]
fn webdav_clients_count_too() {
    let server = Server::start();
    let id = server.add_account("joe", "secret", "/", "RW");
    let file = directory(&server, "files").join("f");
    std::fs::write(&file, b"1").unwrap();
    let upload = |address: &str| {
        let mut command = Command::new("curl");
        command.args([
            "-sS",
            "--interface",
            address,
            "-u",
            "joe:secret",
            "-o",
            "/dev/null",
        ]);
        command.args(["-w", "%{http_code}", "-T"]).arg(&file);
        command.arg(format!("http://127.0.0.1:{}/dav/", server.port));
        String::from_utf8(run(&mut command).stdout).unwrap()
    };
    set_limits(&server, None, &json!({"maxSessions": 1}));
    let (mut running, body) = begin_upload(&server);
    let status = upload("127.0.0.1");
    assert_eq!(status, "429");
    running.send(&body);
    assert_eq!(running.reply("POST").status, 200);
    assert_eq!(upload("127.0.0.1"), "201");
    set_limits(&server, Some(id), &json!({"allowedNetworks": ["127.0.0.1"]}));
    assert_eq!(upload("127.0.0.2"), "401");
    assert_eq!(upload("127.0.0.1"), "204");
}

#[test]
fn tokens_and_links_work_in_allowed_networks_only() {
    let server = Server::start_with(&[("trusted_proxies", "127.0.0.0/8")]);
    server.put("/f", b"1");
    let link = json!({"method": "download", "paths": ["/f"]});
    let link = server.json(&server.token, "/api/links", &link).json();
    let (_, link) = link["url"].as_str().unwrap().split_once("/l/").unwrap();
    let link = format!("/l/{link}");
    let get = |client: &str, token: &str, target: &str| {
        server.request(token, "GET", target, &[("X-Forwarded-For", client)], b"")
    };
    let file = "/api/download/single?path=/f";
    set_limits(
        &server,
        None,
        &json!({"allowedNetworks": ["127.0.0.1", "192.0.2.0/24"]}),
    );
    for (client, of_token, of_link) in [("192.0.2.7", 200, 200), ("198.51.100.7", 401, 404)] {
        assert_eq!(get(client, &server.token, file).status, of_token, "{client}");
        assert_eq!(get(client, "", &link).status, of_link, "{client}");
    }
    // Only the log has the reason.
    assert!(!get("198.51.100.7", &server.token, file).text().contains("etwork"));
    poll(|| {
        server
            .log()
            .contains("allowedNetworks does not contain the address of the client")
    });
    let keys = json!({
        "AssociationKey": server.keys()[0], "AccessKey": server.keys()[1], "SecretKey": server.keys()[2],
    });
    let log_in = |client: &str| {
        let fields = [("Content-Type", "application/json"), ("X-Forwarded-For", client)];
        let body = keys.to_string();
        server.request("", "POST", "/apiaccess/auth", &fields, body.as_bytes())
    };
    log_in("198.51.100.7").is_problem(401);
    assert_eq!(log_in("192.0.2.7").status, 200);
    set_limits(&server, None, &json!({"allowedNetworks": []}));
    assert_eq!(log_in("198.51.100.7").status, 200);
}

#[test]
fn a_stream_of_events_ends_with_the_permission_of_its_network() {
    let server = Server::start();
    let mut connection = server.connect();
    let stream = request(&server.token, "GET", "/events?cursor=now&wait=60", &[], b"");
    connection.send(&stream);
    let is_open = || {
        let sessions = server.ask_admin(server.operator_token(), "GET", "/admin/sessions", &Value::Null);
        !sessions.json()["items"].as_array().unwrap().is_empty()
    };
    poll(is_open);
    set_limits(&server, None, &json!({"allowedNetworks": ["192.0.2.0/24"]}));
    // Otherwise it would wait for an event.
    poll(|| !is_open());
    server.get("/f").is_problem(401);
}

#[test]
#[ignore = "slow"]
fn uploads_share_the_rate_of_the_association() {
    const BYTES_PER_SECOND: usize = 500_000;
    let server = Server::start();
    set_limits(&server, None, &json!({"uploadBytesPerSecond": BYTES_PER_SECOND}));
    let bytes = random_bytes(750_000, 1);
    let start = filegrid_base::clock::monotonic();
    std::thread::scope(|scope| {
        for path in ["/a", "/b"] {
            let (server, bytes) = (&server, &bytes);
            scope.spawn(move || server.put(path, bytes));
        }
    });
    let elapsed = (filegrid_base::clock::monotonic() - start).as_millis();
    assert!(elapsed >= 2500, "1.5 MB in {elapsed} ms");
    for path in ["/a", "/b"] {
        assert_eq!(server.get(path).body, bytes);
    }
    set_limits(&server, None, &json!({"uploadBytesPerSecond": null}));
    server.put("/c", &random_bytes(20_000_000, 2));
}
