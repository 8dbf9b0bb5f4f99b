//! Tests of uploads with a URL beyond the protocol: names, rights, events and requests that hang.

use std::io::Write as _;
use std::net::TcpStream;

use filegrid_harness::limits::set_limits;
use filegrid_harness::tus::{
    BYTES, ROUTE, VERSION, append, create, hang, offset, offset_of, pair, send, url_of,
};
use filegrid_harness::{Server, random_bytes, request, until};
use serde_json::{Value, json};

const APP: &str = "https://app.example.com";

/// Creates an upload of three bytes with some metadata, and sends them.
fn upload(server: &Server, target: &str, metadata: &str) -> u16 {
    let fields = [BYTES, ("Upload-Length", "3"), ("Upload-Metadata", metadata)];
    send(server, "POST", target, &fields, b"abc").status
}

/// Returns a position in the change feed, and the events after it.
fn events(server: &Server, cursor: &str) -> (String, Vec<Value>) {
    let target = format!("/events?cursor={cursor}&exclude=");
    let page = server.request(&server.token, "GET", &target, &[], b"").json();
    let cursor = page["cursor"].as_str().unwrap().to_owned();
    (cursor, page["items"].as_array().unwrap().clone())
}

#[test]
#[ignore = "slow"]
fn the_url_is_all_that_a_client_needs() {
    let server = Server::start();
    let (url, other) = (create(&server, "a", 6), create(&server, "a", 6));
    assert_ne!(url, other);
    assert_eq!(append(&server, &url, 0, b"abc").status, 204);
    // An expired token must not end an upload.
    let fields = [("Tus-Resumable", "1.0.0"), BYTES, ("Upload-Offset", "3")];
    let appended = server.request("expired", "PATCH", &url, &fields, b"def");
    assert_eq!(appended.status, 204, "{}", appended.text());
    assert_eq!(server.get("/a").text(), "abcdef");
    let last = if url.ends_with('A') { "B" } else { "A" };
    for guessed in [
        format!("{}{last}", &url[..url.len() - 1]),
        url[..url.len() - 4].to_owned(),
        format!("{ROUTE}/v1.."),
    ] {
        assert_eq!(send(&server, "HEAD", &guessed, &[], b"").status, 404, "{guessed}");
    }
}

#[test]
#[ignore = "slow"]
fn directory_and_name_are_parameters_or_metadata() {
    let server = Server::start();
    let name = pair("filename", "a.txt");
    let of_folder = format!("{name},{}", pair("relativePath", "holiday/a.txt"));
    let of_file = format!("{name},{}", pair("relativePath", "null"));
    let (path, relative) = (pair("path", "null"), pair("relativePath", "undefined"));
    let without_values = format!("{},{path},{relative}", pair("filename", "b.txt"));
    let in_metadata = format!("{name},{}", pair("path", "/metadata"));
    for (target, metadata) in [
        (ROUTE, &name),
        ("/api/uploads?path=/in%20box", &name),
        ("/api/uploads/?path=/folders", &of_folder),
        ("/api/uploads?path=/files", &of_file),
        (ROUTE, &in_metadata),
        (ROUTE, &without_values),
    ] {
        assert_eq!(upload(&server, target, metadata), 201, "{target} {metadata}");
    }
    for path in [
        "/a.txt",
        "/b.txt",
        "/in%20box/a.txt",
        "/folders/holiday/a.txt",
        "/files/a.txt",
        "/metadata/a.txt",
    ] {
        assert_eq!(server.get(path).text(), "abc", "{path}");
    }
    for name in ["", "..", "a/", "/", "a/../../b"] {
        assert_eq!(upload(&server, ROUTE, &pair("filename", name)), 400, "{name}");
    }
    let deep = pair("filename", &["d"; 257].join("/"));
    let fields = [("Upload-Length", "3"), ("Upload-Metadata", deep.as_str())];
    send(&server, "POST", ROUTE, &fields, b"").is_problem(400);
    assert_eq!(upload(&server, "/api/uploads?path=/..", &name), 400);
    assert_eq!(upload(&server, "/api/uploads?directory=/", &name), 400);
    // A user sees only what is below its root.
    let token = server.user("file.create", "/customers/a");
    let fields = [
        ("Tus-Resumable", "1.0.0"),
        ("Upload-Length", "0"),
        ("Upload-Metadata", name.as_str()),
    ];
    let created = until(201, || server.request(&token, "POST", ROUTE, &fields, b""));
    assert!(created.field("filegrid-event").is_some());
    assert_eq!(server.get("/customers/a/a.txt").status, 200);
}

#[test]
#[ignore = "slow"]
fn files_are_replaced_unless_the_client_forbids_it() {
    let server = Server::start();
    server.put("/a", b"before");
    server.put("/directory/f", b"");
    let (name, directory) = (pair("filename", "a"), pair("filename", "directory"));
    assert_eq!(upload(&server, ROUTE, &directory), 409);
    assert_eq!(upload(&server, ROUTE, &name), 201);
    assert_eq!(server.get("/a").text(), "abc");
    let create_new = |name: &str| {
        let fields = [
            ("Upload-Length", "3"),
            ("Upload-Metadata", name),
            ("If-None-Match", "*"),
        ];
        send(&server, "POST", ROUTE, &fields, b"")
    };
    create_new(&name).is_problem(412);
    let url = url_of(&create_new(&pair("filename", "b")));
    server.put("/b", b"meanwhile");
    append(&server, &url, 0, b"abc").is_problem(412);
    assert_eq!(server.get("/b").text(), "meanwhile");
    // Once the name is free, the client can publish the file.
    server.call("/api/delete", json!({"Filelist": ["/b"]}));
    let begin = offset(&server, &url);
    assert_eq!(append(&server, &url, begin, &b"abc"[begin..]).status, 204);
    assert_eq!(server.get("/b").text(), "abc");
}

#[test]
#[ignore = "slow"]
fn each_upload_causes_one_event_though_another_file_has_its_name() {
    let server = Server::start();
    let (begin, _) = events(&server, "now");
    let url = create(&server, "a", 6);
    let first = append(&server, &url, 0, b"abc");
    assert_eq!(first.field("filegrid-event"), None);
    server.put("/a", b"another");
    let last = append(&server, &url, 3, b"def");
    assert!(last.field("filegrid-event").is_some());
    // The last response was lost.
    assert_eq!(append(&server, &url, 6, b"").status, 204);
    append(&server, &url, 6, b"x").is_problem(413);
    let (_, events) = events(&server, &begin);
    let facts = |event: &Value| (event["type"].clone(), event["data"]["size"].clone());
    assert_eq!(
        events.iter().map(facts).collect::<Vec<_>>(),
        [
            (json!("file.created"), json!(7)),
            (json!("file.replaced"), json!(6))
        ]
    );
    let actor = json!({"kind": "user", "name": server.keys()[1]});
    assert_eq!(events[1]["data"]["actor"], actor);
    assert_eq!(events[1]["data"]["clientAddress"], "127.0.0.1");
}

#[test]
#[ignore = "slow"]
fn the_creator_must_still_have_the_right() {
    let server = Server::start();
    let id = server.add_account("anna", "secret", "/", "RW");
    let login = json!({"username": "anna", "password": "secret"});
    let token = server.json("", "/apiaccess/login", &login).json()["token"].clone();
    let name = pair("filename", "a");
    let fields = [
        ("Tus-Resumable", "1.0.0"),
        ("Upload-Length", "300000"),
        ("Upload-Metadata", name.as_str()),
    ];
    let token = token.as_str().unwrap();
    let url = url_of(&server.request(token, "POST", ROUTE, &fields, b""));
    let other = url_of(&server.request(token, "POST", ROUTE, &fields, b""));
    assert_eq!(append(&server, &url, 0, &[b'x'; 200_000]).status, 204);
    set_limits(&server, Some(id), &json!({"enabled": false}));
    until(401, || server.json(token, "/api/list/files", &json!({})));
    append(&server, &url, 200_000, b"x").is_problem(403);
    assert_eq!(offset(&server, &url), 200_000);
    assert_eq!(send(&server, "DELETE", &other, &[], b"").status, 204);
    assert_eq!(server.tree(), ["/"]);
    set_limits(&server, Some(id), &json!({"enabled": true}));
    until(204, || append(&server, &url, 200_000, &[b'x'; 100_000]));
}

#[test]
#[ignore = "slow"]
fn an_upload_is_complete_only_while_its_file_is_there() {
    let server = Server::start();
    let [replaced, deleted] = ["a", "d/b"].map(|name| {
        let url = create(&server, name, 3);
        assert_eq!(append(&server, &url, 0, b"abc").status, 204);
        assert_eq!(offset(&server, &url), 3);
        url
    });
    server.put("/a", b"abc");
    server.call("/api/delete", json!({"Filelist": ["/d"]}));
    for url in [replaced, deleted] {
        assert_eq!(send(&server, "HEAD", &url, &[], b"").status, 410);
        append(&server, &url, 3, b"").is_problem(410);
    }
}

#[test]
#[ignore = "slow"]
fn the_url_is_relative_unless_the_client_asks() {
    let name = pair("filename", "a");
    let fields = [("Upload-Length", "3"), ("Upload-Metadata", name.as_str())];
    let create =
        |server: &Server, query: &str| send(server, "POST", &format!("{ROUTE}{query}"), &fields, b"");
    let base = |server: &Server, query: &str| {
        let created = create(server, query);
        created
            .field("location")
            .unwrap()
            .split_once(ROUTE)
            .unwrap()
            .0
            .to_owned()
    };
    let server = Server::start();
    assert_eq!(base(&server, "?location=absolute"), "http://localhost");
    create(&server, "?location=full").is_problem(400);
    let server = Server::start_with(&[("external_url", "https://files.example")]);
    assert_eq!(base(&server, "?location=absolute"), "https://files.example");
    assert_eq!(base(&server, ""), "");
}

#[test]
#[ignore = "slow"]
fn a_newer_request_ends_one_that_hangs() {
    let server = Server::start();
    let bytes = vec![b'x'; 500_000];
    let url = create(&server, "a", bytes.len());
    let mut hanging = hang(&server, &url, 0, &bytes, 300_000);
    let mut second = server.connect();
    let begin = offset(&server, &url);
    assert!(begin <= 300_000, "{begin}");
    hanging.reply("PATCH").is_problem(409);
    assert!(hanging.is_closed());
    let begin_text = begin.to_string();
    let fields = [
        ("Tus-Resumable", "1.0.0"),
        BYTES,
        ("Upload-Offset", begin_text.as_str()),
    ];
    second.send(&request("", "PATCH", &url, &fields, &bytes[begin..]));
    let appended = second.reply("PATCH");
    assert_eq!((appended.status, offset_of(&appended)), (204, bytes.len()));
    assert_eq!(server.get("/a").body, bytes);
}

#[test]
#[ignore = "slow"]
fn a_chunked_body_may_not_exceed_the_length() {
    let server = Server::start();
    let url = create(&server, "a", 5);
    let patch = |begin: usize, bytes: &str| {
        let mut connection = server.connect();
        let head = format!(
            "PATCH {url} HTTP/1.1\r\nHost: a\r\nTus-Resumable: 1.0.0\r\nUpload-Offset: {begin}\r\n\
             Content-Type: application/offset+octet-stream\r\nTransfer-Encoding: chunked\r\n\r\n"
        );
        connection.send(format!("{head}{:x}\r\n{bytes}\r\n0\r\n\r\n", bytes.len()).as_bytes());
        connection.reply("PATCH").status
    };
    assert_eq!(patch(0, "ab"), 204);
    assert_eq!(patch(2, "cdefg"), 413);
    assert_eq!(offset(&server, &url), 2);
    assert_eq!(patch(2, "cde"), 204);
    assert_eq!(server.get("/a").text(), "abcde");
}

#[test]
fn a_newer_request_ends_one_that_hangs_after_the_last_byte() {
    let server = Server::start();
    let url = create(&server, "a", 3);
    assert_eq!(append(&server, &url, 0, b"abc").status, 204);
    let mut hanging = server.connect();
    let head = format!(
        "PATCH {url} HTTP/1.1\r\nHost: a\r\nTus-Resumable: 1.0.0\r\nUpload-Offset: 3\r\nExpect: 100-continue\r\n\
         Content-Type: application/offset+octet-stream\r\nTransfer-Encoding: chunked\r\n\r\n"
    );
    hanging.begin(head.as_bytes());
    assert_eq!(offset(&server, &url), 3);
    hanging.reply("PATCH").is_problem(409);
}

#[test]
#[ignore = "slow"]
fn a_long_request_keeps_most_of_its_bytes_after_a_kill() {
    let mut server = Server::start();
    let bytes = random_bytes(200 << 20, 1);
    let url = create(&server, "a", bytes.len());
    let fields = [VERSION, BYTES, ("Upload-Offset", "0")];
    let patch = request("", "PATCH", &url, &fields, &bytes);
    let mut stream = TcpStream::connect(("127.0.0.1", server.port)).unwrap();
    stream.write_all(&patch[..190 << 20]).unwrap();
    server.kill_and_restart();
    let begin = offset(&server, &url);
    assert!(begin >= 64 << 20, "{begin}");
    assert_eq!(append(&server, &url, begin, &bytes[begin..]).status, 204);
    assert!(server.get("/a").body == bytes);
}

#[test]
#[ignore = "slow"]
fn pages_of_other_origins_can_upload() {
    let server = Server::start();
    let fields = [
        ("Origin", APP),
        ("Access-Control-Request-Method", "PATCH"),
        (
            "Access-Control-Request-Headers",
            "content-type,tus-resumable,upload-offset,x-http-method-override,x-request-id",
        ),
    ];
    let preflight = server.request("", "OPTIONS", ROUTE, &fields, b"");
    let allowed = preflight.field("access-control-allow-headers");
    assert_eq!(allowed, Some(fields[2].1));
    for method in ["HEAD", "POST", "PATCH", "DELETE"] {
        let methods = preflight.field("access-control-allow-methods").unwrap();
        assert!(methods.split(", ").any(|known| known == method), "{method}");
    }
    let name = pair("filename", "a");
    let fields = [
        ("Origin", APP),
        ("Upload-Length", "3"),
        ("Upload-Metadata", name.as_str()),
    ];
    let created = send(&server, "POST", ROUTE, &fields, b"");
    let head = send(&server, "HEAD", &url_of(&created), &[("Origin", APP)], b"");
    for response in [&created, &head] {
        let exposed = response.field("access-control-expose-headers").unwrap();
        for name in ["Location", "Tus-Resumable", "Upload-Expires", "Upload-Offset"] {
            assert!(exposed.split(", ").any(|known| known == name), "{name}");
        }
    }
}
