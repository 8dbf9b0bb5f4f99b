//! Tests of requests and responses on which programs for earlier releases rely.

use filegrid_harness::{Response, Server, form};
use serde_json::{Value, json};

const JSON: (&str, &str) = ("Content-Type", "application/json");
const MULTIPART: (&str, &str) = ("Content-Type", "multipart/form-data; boundary=b0");

fn admin(server: &Server, method: &str, target: &str, body: &Value) -> Value {
    let reply = server.ask_admin(server.operator_token(), method, target, body);
    assert!(reply.status < 300, "{method} {target}: {}", reply.text());
    reply.json()
}

/// Creates the files `0`, `1`, … in a directory, and returns their paths.
fn fill(server: &Server, directory: &str, count: usize) -> Vec<String> {
    let names: Vec<_> = (0..count).map(|number| number.to_string()).collect();
    for names in names.chunks(4000) {
        let files: Vec<_> = names.iter().map(|name| ("f", name.as_str(), &b""[..])).collect();
        let meta = json!({"files": [{"field": "f", "path": directory}]});
        assert_eq!(server.upload(&files, Some(meta)).status, 200);
    }
    names.iter().map(|name| format!("{directory}/{name}")).collect()
}

fn count_files(server: &Server, directory: &str) -> usize {
    let files = server.call("/api/list/files", json!({"Params": directory}));
    files.as_array().unwrap().len()
}

fn send_list(server: &Server, target: &str, field: &str, list: Value) -> Response {
    server.json(&server.token, target, &json!({field: list}))
}

#[test]
#[ignore = "slow"]
fn compatible_routes_ignore_further_parameters() {
    let server = Server::start();
    server.put("/a", b"abc");
    let [association, access, secret] = server.keys() else {
        panic!()
    };
    let keys = json!({"AssociationKey": association, "AccessKey": access, "SecretKey": secret});
    let account = json!({"Username": "anna", "Password": "secret", "Chroot": "/", "AccessRights": "RO"});
    let prepared = server.call("/api/download/prepare?_=1", json!({"Filelist": ["/a"]}));
    let multi = format!(
        "/api/download/multi?_=1&id={}",
        prepared["rslt"].as_str().unwrap()
    );
    for target in ["/api/download/single?_=1&path=/a&v=2", &multi] {
        assert_eq!(
            server.request(&server.token, "GET", target, &[], b"").body,
            b"abc"
        );
    }
    for (method, path, body) in [
        ("POST", "/apiaccess/auth", keys),
        ("GET", "/.well-known/jwks.json", json!({})),
        ("POST", "/api/list/files", json!({})),
        ("POST", "/api/list/dirs", json!({})),
        ("POST", "/api/list/tree", json!({})),
        ("POST", "/api/mkdir", json!({"Params": "/d"})),
        (
            "POST",
            "/api/move",
            json!({"Movelist": [{"from": "/d", "to": "/e"}]}),
        ),
        ("POST", "/api/delete", json!({"Filelist": ["/e"]})),
        ("POST", "/ftpaccounts/create", account),
        ("GET", "/ftpaccounts", json!({})),
        ("GET", "/ftpaccounts/list", json!({})),
        ("GET", "/ftpaccounts/id/1", json!({})),
        ("PATCH", "/ftpaccounts", json!({"Id": 1})),
        ("DELETE", "/ftpaccounts/id/1", json!({})),
    ] {
        let (target, body) = (format!("{path}?_=1&latin=%FC"), body.to_string());
        let reply = server.request(&server.token, method, &target, &[JSON], body.as_bytes());
        assert_eq!(reply.status, 200, "{method} {path}: {}", reply.text());
    }
    let body = form(&[("f", "b", b"1")], None);
    for (target, status) in [("/api/upload?Path=/x", 400), ("/api/upload?_=1", 200)] {
        let reply = server.request(&server.token, "POST", target, &[MULTIPART], &body);
        assert_eq!(reply.status, status, "{target}");
    }
    assert_eq!(server.tree(), ["/", "/a", "/b"]);
}

#[test]
fn resource_routes_and_new_resumable_uploads_refuse_further_parameters() {
    let server = Server::start();
    for (method, target) in [("GET", "/bin?dir=1"), ("POST", "/api/uploads?dir=/in")] {
        let reply = server.request(&server.token, method, target, &[("Tus-Resumable", "1.0.0")], b"");
        assert_eq!(reply.status, 400, "{target}");
        assert!(reply.text().contains("parameter dir"), "{}", reply.text());
    }
}

#[test]
#[ignore = "slow"]
fn further_parameters_of_operators_are_not_taken_for_known_ones() {
    let server = Server::start();
    let all = admin(&server, "GET", "/admin/associations?_=1", &Value::Null);
    assert_eq!(all["items"].as_array().unwrap().len(), 1);
    let created = admin(
        &server,
        "POST",
        "/admin/associations?_=1",
        &json!({"Name": "Acme"}),
    );
    let one = format!(
        "/admin/associations/{}",
        created["associationKey"].as_str().unwrap()
    );
    assert_eq!(
        admin(&server, "GET", &format!("{one}?_=1"), &Value::Null).get("isReady"),
        None
    );
    admin(
        &server,
        "POST",
        &format!("{one}/users?_=1"),
        &json!({"Scopes": "file.read"}),
    );
    let users = admin(&server, "GET", &format!("{one}/users?_=z"), &Value::Null);
    assert_eq!(users["items"].as_array().unwrap().len(), 1);
    admin(
        &server,
        "PATCH",
        &format!("{one}?_=1"),
        &json!({"Enabled": false}),
    );
    let deleted = server.ask_admin(
        server.operator_token(),
        "DELETE",
        &format!("{one}?_=1"),
        &Value::Null,
    );
    assert_eq!(deleted.status, 204, "{}", deleted.text());
}

#[test]
fn operators_get_the_fields_of_the_first_release() {
    let server = Server::start();
    let association = format!("/admin/associations/{}", server.association());
    let user = format!("{association}/users/{}", server.keys()[1]);
    for target in [association, user] {
        let changed = admin(&server, "PATCH", &target, &json!({"Enabled": true}));
        assert_eq!(
            (&changed["rslt"], &changed["enabled"]),
            (&json!("OK"), &json!(true))
        );
        assert_eq!(admin(&server, "PATCH", &target, &changed)["rslt"], "OK");
    }
    let lost = admin(&server, "GET", "/admin/lost", &Value::Null);
    assert_eq!(lost, json!({"items": [], "entries": [], "cursor": null}));
}

#[test]
#[ignore = "slow"]
fn the_start_names_managers_of_accounts_without_file_scopes() {
    let mut server = Server::start();
    let users = format!("/admin/associations/{}/users", server.association());
    let create = |scopes: &str| {
        let user = admin(&server, "POST", &users, &json!({"scopes": scopes}));
        user["accessKey"].as_str().unwrap().to_owned()
    };
    let others = ["ftpaccount.create file.read file.list", "ftpaccount.list"].map(create);
    let lacking: Vec<_> = (0..22)
        .map(|_| create("ftpaccount.create ftpaccount.update"))
        .collect();
    server.expect_log("lack file scopes");
    server.stop_and_restart();
    server.wait_for_log("lack file scopes");
    let log = server.log();
    let lines: Vec<_> = log
        .lines()
        .filter(|line| line.contains("lack file scopes"))
        .collect();
    let [line] = lines[..] else { panic!("{log}") };
    assert_eq!(
        lacking.iter().filter(|key| line.contains(*key)).count(),
        20,
        "{line}"
    );
    assert!(line.contains("more=2") && line.contains("file.read"), "{line}");
    assert!(!others.iter().any(|key| line.contains(key)), "{line}");
}

#[test]
fn an_absolute_file_name_keeps_only_its_last_part() {
    let server = Server::start();
    let files: [(&str, &str, &[u8]); 2] = [("f", "/home/u/y.txt", b"1"), ("f", "sub/x.txt", b"2")];
    let meta = json!({"files": [{"field": "f", "path": "/f"}]});
    assert_eq!(server.upload(&files, Some(meta)).status, 200);
    server.upload(&[("f", "/home/u/", b"")], None).is_problem(400);
    assert_eq!(server.tree(), ["/", "/f", "/f/sub", "/f/sub/x.txt", "/f/y.txt"]);
}

#[test]
#[ignore = "slow"]
fn an_encoding_that_is_no_compression_is_ignored_where_the_body_is_parsed() {
    let server = Server::start();
    let send = |method, target, kind, encoding, body: &[u8]| {
        let fields = [kind, ("Content-Encoding", encoding), ("Tus-Resumable", "1.0.0")];
        server
            .request(&server.token, method, target, &fields, body)
            .status
    };
    let upload = form(&[("f", "a", b"1")], None);
    for (encoding, status) in [
        ("UTF-8", 200),
        ("binary", 200),
        ("X-Gzip", 415),
        ("utf-8, br", 415),
    ] {
        assert_eq!(
            send("POST", "/api/upload", MULTIPART, encoding, &upload),
            status,
            "{encoding}"
        );
        assert_eq!(
            send("POST", "/api/list/files", JSON, encoding, b"{}"),
            status,
            "{encoding}"
        );
    }
    assert_eq!(
        send("GET", "/api/download/single?path=/a", JSON, "gzip", b""),
        200
    );
    // These bytes would be stored without being decoded.
    let raw = ("Content-Type", "application/offset+octet-stream");
    assert_eq!(send("POST", "/api/uploads", raw, "lz4", b"1"), 415);
}

#[test]
#[ignore = "slow"]
fn lists_may_have_more_than_ten_thousand_paths() {
    let server = Server::start();
    let paths = fill(&server, "/in", 12_000);
    assert_eq!(
        send_list(&server, "/api/download/prepare", "Filelist", json!(paths)).status,
        200
    );
    server.call("/api/mkdir", json!({"Params": "/out"}));
    let moved: Vec<_> = paths.iter().map(|path| path.replace("/in", "/out")).collect();
    let pairs = |from: &[String], to: &[String]| {
        let pairs = from.iter().zip(to);
        pairs.map(|(from, to)| json!({"from": from, "to": to})).collect()
    };
    assert_eq!(
        send_list(&server, "/api/move", "Movelist", pairs(&paths, &moved)).status,
        200
    );
    assert_eq!(
        send_list(&server, "/api/copy", "Copylist", pairs(&moved, &paths)).status,
        200
    );
    assert_eq!(
        send_list(&server, "/api/delete", "Filelist", json!(paths)).status,
        200
    );
    assert_eq!(
        (count_files(&server, "/in"), count_files(&server, "/out")),
        (0, 12_000)
    );
}

#[test]
#[ignore = "slow"]
fn only_what_a_delete_changes_counts_towards_its_limit() {
    let server = Server::start();
    let mut paths = fill(&server, "/in", 28_000);
    send_list(&server, "/api/delete", "Filelist", json!(paths)).is_problem(413);
    assert_eq!(count_files(&server, "/in"), 28_000);
    paths.insert(1, "/in".to_owned());
    paths.extend((0..100_000).map(|number| format!("/missing/{number}")));
    assert_eq!(
        send_list(&server, "/api/delete", "Filelist", json!(paths)).status,
        200
    );
    assert_eq!(server.tree(), ["/"]);
}

#[test]
#[ignore = "slow"]
fn lists_that_take_too_much_memory_are_refused() {
    let server = Server::start();
    let token = server.user("file.rename", &"/a".repeat(2000));
    let moves = vec![json!({"from": "/a", "to": "/b"}); 20_000];
    let refused = server.json(&token, "/api/move", &json!({"Movelist": moves}));
    refused.is_problem(413);
    assert!(refused.text().contains("shorter lists"), "{}", refused.text());
}

#[test]
#[ignore = "slow"]
fn other_requests_are_served_while_a_long_list_is_read() {
    let server = Server::start();
    server.put("/a", b"1");
    let paths: Vec<_> = (0..400_000).map(|number| number.to_string()).collect();
    let body = json!({"Filelist": paths}).to_string();
    // The connections are spread over the shards, so some share the one that reads the list.
    let mut others: Vec<_> = (0..8).map(|_| server.connect()).collect();
    let download = filegrid_harness::request(&server.token, "GET", "/api/download/single?path=/a", &[], b"");
    let delete = filegrid_harness::request(&server.token, "POST", "/api/delete", &[JSON], body.as_bytes());
    let mut long = server.connect();
    long.send(&delete);
    let deleting = std::thread::spawn(move || long.reply("POST").status);
    let mut rounds = 0;
    while !deleting.is_finished() {
        for other in &mut others {
            other.send(&download);
            assert_eq!(other.reply("GET").status, 200);
        }
        rounds += 1;
    }
    assert_eq!(deleting.join().unwrap(), 200);
    assert!(rounds > 20, "{rounds}");
}
