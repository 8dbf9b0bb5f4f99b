//! Tests of the relay: every node serves every association.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use filegrid_common::rpc::Identity;
use filegrid_harness::signal::SuspendedProcess;
use filegrid_harness::{Server, form, poll, random_bytes, read_until_closed, request, until};
use rustls::{ClientConnection, StreamOwned};
use serde_json::{Value, json};

use crate::cluster::member::{Member, event_of, tree_with};

/// Home node of an association, and another node.
pub(crate) struct Pair {
    pub(crate) home: Server,
    pub(crate) other: Server,
    member: Member,
}

impl Drop for Pair {
    fn drop(&mut self) {
        Server::kill_together([&mut self.home, &mut self.other]);
    }
}

impl Pair {
    pub(crate) fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts both nodes, the other one with additional settings.
    pub(crate) fn start_with(settings: &[(&str, &str)]) -> Self {
        let relay = ("relay", "127.0.0.1:0");
        let member = Member::started();
        let mut home = member.node(&[relay, ("public_url", "https://home.example.com/")]);
        let mut all = vec![relay];
        all.extend(settings);
        let mut other = member.second_node(&home, &all, None);
        // The member in the test's process may reply slowly.
        for server in [&mut home, &mut other] {
            server.allow_log("metadata cluster unreachable");
            server.allow_log("without close_notify");
        }
        poll(|| matches!(other.get("/nothing").status, 307 | 404));
        Self { home, other, member }
    }

    /// Connects to the relay of a node, as another node does.
    fn relay(&self, server: &Server) -> StreamOwned<ClientConnection, TcpStream> {
        let made = server.upload_as(&create_association(server), &[("f", "f", b"1")], None);
        let name = format!("node.{:016x}.filegrid", event_of(&made).node);
        let credentials = self.member.credentials();
        let security = credentials.load(&Identity::node("00000000000000ff")).unwrap();
        let config = security.configs().unwrap().1.clone();
        let connection = ClientConnection::new(config, name.try_into().unwrap()).unwrap();
        let stream = TcpStream::connect(("127.0.0.1", server.port_of("relay"))).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        StreamOwned::new(connection, stream)
    }

    /// Sends relayed bytes to a node and returns the first `N` bytes of its response.
    pub(crate) fn answer_at_relay<const N: usize>(&self, server: &Server, bytes: &[u8]) -> [u8; N] {
        let mut stream = self.relay(server);
        stream.write_all(bytes).unwrap();
        let mut answer = [0; N];
        stream.read_exact(&mut answer).unwrap();
        answer
    }

    /// Returns the files of a directory, and asserts that both nodes list the same.
    fn files(&self, path: &str) -> Value {
        let listed = |server: &Server| {
            let listed = server.call("/api/list/files", json!({ "Params": path }));
            listed
                .as_array()
                .unwrap()
                .iter()
                .map(|file| file["name"].clone())
                .collect()
        };
        let (here, there): (Vec<_>, Vec<_>) = (listed(&self.home), listed(&self.other));
        assert_eq!(here, there);
        Value::from(here)
    }
}

/// Returns the header of a relayed connection.
pub(crate) fn relay_header(payload: &Value) -> Vec<u8> {
    let json = json!({"peer": "127.0.0.1:1", "what": payload}).to_string();
    let length = u16::try_from(json.len()).unwrap().to_le_bytes();
    [b"FGR\x01", &length[..], json.as_bytes()].concat()
}

/// Creates an association with its home on a node, and returns a token for its files.
fn create_association(server: &Server) -> String {
    let operator = server.operator_token();
    let made = server.ask_admin(operator, "POST", "/admin/associations", &json!({"Name": "more"}));
    assert_eq!(made.status, 201, "{}", made.text());
    let key = made.json()["associationKey"].as_str().unwrap().to_owned();
    let users = format!("/admin/associations/{key}/users");
    let scopes = json!({"Scopes": "file.create file.list file.read"});
    let user = server.ask_admin(operator, "POST", &users, &scopes);
    assert_eq!(user.status, 201, "{}", user.text());
    let user = user.json();
    let keys = json!({"AssociationKey": key, "AccessKey": user["accessKey"], "SecretKey": user["secretKey"]});
    let answer = until(200, || server.json("", "/apiaccess/auth", &keys));
    answer.json()["token"].as_str().unwrap().to_owned()
}

fn upload_head(server: &Server, length: usize, more: &str) -> Vec<u8> {
    let head = format!(
        "POST /api/upload HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {}\r\n\
         Content-Type: multipart/form-data; boundary=b0\r\nContent-Length: {length}\r\n{more}\r\n",
        server.token
    );
    head.into_bytes()
}

#[test]
#[ignore = "slow"]
fn the_feed_continues_a_list_from_another_node() {
    let pair = Pair::start();
    // The home node stores no events yet.
    pair.home.put("/before", b"1");
    let list = pair.other.json(&pair.other.token, "/api/list/tree", &json!({}));
    assert!(list.text().contains("\"/before\""), "{}", list.text());
    let cursor = list.field("filegrid-cursor").unwrap();
    pair.home.put("/after", b"2");
    let events = format!("/events?cursor={cursor}&types=file.created");
    let events = pair.other.request(&pair.other.token, "GET", &events, &[], b"");
    assert_eq!(events.status, 200, "{}", events.text());
    let events = events.json();
    let subjects = events["items"].as_array().unwrap().iter();
    let subjects: Vec<_> = subjects.map(|event| &event["subject"]).collect();
    assert_eq!(subjects, ["/after"]);
}

#[test]
#[ignore = "slow"]
fn another_node_lists_a_path_right_after_its_creation() {
    let pair = Pair::start();
    let list = |path: &str| (pair.other).json(&pair.other.token, "/api/list/tree", &json!({"Params": path}));
    for number in 0..10 {
        let (directory, file) = (format!("/directory {number}"), format!("/ü/{number}"));
        pair.home.call("/api/mkdir", json!({"Params": directory}));
        assert_eq!(list(&directory).json()[0]["path"], directory);
        pair.home.put(&file, b"1");
        assert_eq!(list(&file).json()[0]["path"], file);
    }
    assert_eq!(list("/nothing").status, 404);

    let session = format!("filegrid_session={}", pair.other.token);
    let fields = [
        ("Cookie", &*session),
        ("Origin", "http://localhost"),
        ("Content-Type", "application/json"),
    ];
    pair.home.call("/api/mkdir", json!({"Params": "/page"}));
    let listed = (pair.other).request("", "POST", "/api/list/tree", &fields, br#"{"Params":"/page"}"#);
    assert_eq!(listed.status, 200, "{}", listed.text());
}

#[test]
#[ignore = "slow"]
fn every_file_request_is_relayed() {
    let pair = Pair::start();
    let other = &pair.other;
    let uploaded = other.upload(&[("f", "a", b"0123456789"), ("g", "b.txt", b"second")], None);
    let event = event_of(&uploaded);
    assert_eq!(tree_with(other, event), ["/", "/a", "/b.txt"]);
    assert_eq!(pair.files("/"), json!(["a", "b.txt"]));
    let tree = pair.home.call("/api/list/tree", json!({}));
    assert_eq!(tree[1]["protocol"], "API");

    let whole = other.get("/a");
    let straight = pair.home.get("/a");
    assert_eq!((whole.status, whole.text()), (200, "0123456789".to_owned()));
    for field in ["etag", "last-modified", "content-type", "accept-ranges"] {
        assert_eq!(whole.field(field), straight.field(field), "{field}");
    }
    let tag = whole.field("etag").unwrap().to_owned();
    let part = other.get_with("/a", &[("Range", "bytes=2-4")]);
    assert_eq!((part.status, part.text()), (206, "234".to_owned()));
    assert_eq!(part.field("content-range"), Some("bytes 2-4/10"));
    assert_eq!(other.get_with("/a", &[("If-None-Match", &tag)]).status, 304);
    other.get_with("/a", &[("Range", "bytes=20-")]).is_problem(416);
    let head = other.request(&other.token, "HEAD", "/api/download/single?path=/a", &[], b"");
    assert_eq!((head.status, head.field("content-length")), (200, Some("10")));

    other.call("/api/mkdir", json!({"Params": "/d/e"}));
    other.call("/api/move", json!({"Movelist": [{"from": "/a", "to": "/d/e/a"}]}));
    let dirs = other.call("/api/list/dirs", json!({"Params": "/"}));
    assert_eq!(dirs.as_array().unwrap().len(), 2, "{dirs}");
    assert_eq!(pair.files("/d/e"), json!(["a"]));
    let id = other.call("/api/download/prepare", json!({"Filelist": ["/d", "/b.txt"]}));
    let multi = format!("/api/download/multi?id={}", id["rslt"].as_str().unwrap());
    let archive = other.request(&other.token, "GET", &multi, &[], b"");
    assert_eq!(archive.field("content-type"), Some("application/zip"));
    assert_eq!(
        archive.body,
        pair.home.request(&pair.home.token, "GET", &multi, &[], b"").body
    );
    let rest = other.request(&other.token, "GET", &multi, &[("Range", "bytes=10-")], b"");
    assert_eq!(rest.body, archive.body[10..]);
    other.call("/api/delete", json!({"Filelist": ["/d"]}));
    assert_eq!(pair.files("/"), json!(["b.txt"]));

    // Errors are the same as on the home node.
    other.get("/d").is_problem(404);
    other
        .json(&other.token, "/api/list/files", &json!({"Path": "/"}))
        .is_problem(400);
    other
        .json("nonsense", "/api/list/files", &json!({}))
        .is_problem(401);
    let narrow = other.user("file.list", "/");
    other
        .json(&narrow, "/api/mkdir", &json!({"Params": "/x"}))
        .is_problem(403);
    let metrics = other.probe("/metrics").text();
    let relayed = metrics
        .lines()
        .find(|line| line.starts_with("filegrid_relayed_requests_total{protocol=\"http\"}"));
    let count = relayed.unwrap().rsplit(' ').next().unwrap();
    assert!(count.parse::<u64>().unwrap() > 10, "{count}");
}

#[test]
#[ignore = "slow"]
fn large_files_pass_in_both_directions() {
    let pair = Pair::start();
    let bytes = random_bytes(50 << 20, 7);
    pair.other.put("/large", &bytes);
    assert!(pair.home.get("/large").body == bytes);
    assert!(pair.other.get("/large").body == bytes);
    let range = [("Range", "bytes=31457280-41943039")];
    assert!(pair.other.get_with("/large", &range).body == bytes[30 << 20..40 << 20]);
    // A chunked body from a slow client.
    let body = form(&[("f", "chunked", &bytes[..3 << 20])], None);
    let mut connection = pair.other.connect();
    let head = format!(
        "POST /api/upload HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {}\r\n\
         Content-Type: multipart/form-data; boundary=b0\r\nTransfer-Encoding: chunked\r\n\r\n",
        pair.other.token
    );
    connection.send(head.as_bytes());
    for (at, piece) in body.chunks(700_000).enumerate() {
        connection.send(format!("{:x}\r\n", piece.len()).as_bytes());
        connection.send(piece);
        connection.send(b"\r\n");
        if at == 1 {
            pause();
        }
    }
    connection.send(b"0\r\n\r\n");
    assert_eq!(connection.reply("POST").status, 200);
    assert!(pair.home.get("/chunked").body == bytes[..3 << 20]);
}

/// Pauses longer than a node keeps buffers for an idle connection.
#[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
fn pause() {
    std::thread::sleep(Duration::from_millis(1200));
}

#[test]
#[ignore = "slow"]
fn a_body_is_asked_for_before_it_is_sent() {
    let pair = Pair::start();
    let body = form(&[("f", "asked", b"bytes")], None);
    let mut connection = pair.other.connect();
    let expect = "Expect: 100-continue\r\n";
    connection.send(&upload_head(&pair.other, body.len(), expect));
    assert_eq!(connection.line(), "HTTP/1.1 100 Continue");
    assert_eq!(connection.line(), "");
    connection.send(&body);
    assert_eq!(connection.reply("POST").status, 200);
    // The connection can be reused.
    connection.send(&request(
        &pair.other.token,
        "GET",
        "/api/download/single?path=/asked",
        &[],
        b"",
    ));
    assert_eq!(connection.reply("GET").text(), "bytes");
    // An error response replaces `100 Continue`.
    let narrow = pair.other.user("file.list", "/");
    poll(|| pair.home.json(&narrow, "/api/list/files", &json!({})).status == 200);
    let mut connection = pair.other.connect();
    let mut head = String::from_utf8(upload_head(&pair.other, 1 << 30, expect)).unwrap();
    head = head.replace(&pair.other.token, &narrow);
    connection.send(head.as_bytes());
    connection.reply("POST").is_problem(403);
}

#[test]
#[ignore = "slow"]
fn one_connection_serves_associations_of_both_nodes() {
    let pair = Pair::start();
    pair.home.put("/there", b"at home there");
    let here = create_association(&pair.other);
    event_of(
        &pair
            .other
            .upload_as(&here, &[("f", "here", b"at home here")], None),
    );
    let mut connection = pair.other.connect();
    for turn in 0..12 {
        let (token, path, text) = if turn % 2 == 0 {
            (&pair.other.token, "there", "at home there")
        } else {
            (&here, "here", "at home here")
        };
        let target = format!("/api/download/single?path=/{path}");
        connection.send(&request(token, "GET", &target, &[], b""));
        assert_eq!(connection.reply("GET").text(), text);
    }
    // Repeated requests: the home node may move the connection to another shard.
    for _ in 0..8 {
        let mkdir = json!({"Params": "/d"}).to_string();
        let fields = [("Content-Type", "application/json")];
        connection.send(&request(
            &pair.other.token,
            "POST",
            "/api/mkdir",
            &fields,
            mkdir.as_bytes(),
        ));
        assert_eq!(connection.reply("POST").status, 200);
    }
}

#[test]
#[ignore = "slow"]
fn clients_are_sent_to_the_node_that_has_the_files_if_that_is_wanted() {
    let pair = Pair::start_with(&[("redirect", "true")]);
    let sent = pair.other.get("/a%20b%26c=d");
    assert_eq!(sent.status, 307);
    let location = sent.field("location").unwrap();
    assert_eq!(
        location,
        "https://home.example.com/api/download/single?path=/a%20b%26c=d"
    );
    // The redirect is sent before the body is read.
    let mut connection = pair.other.connect();
    connection.send(&upload_head(&pair.other, 1 << 30, "Expect: 100-continue\r\n"));
    let sent = connection.reply("POST");
    assert_eq!(sent.status, 307);
    assert_eq!(
        sent.field("location"),
        Some("https://home.example.com/api/upload")
    );
    // Requests that any node can serve are not redirected.
    assert!(!pair.other.tree().is_empty());
}

#[test]
#[ignore = "slow"]
fn webdav_is_relayed_even_if_other_clients_are_redirected() {
    let pair = Pair::start_with(&[("redirect", "true")]);
    pair.home.add_account("anna", "secret", "/", "RW");
    let login = [("Authorization", "Basic YW5uYTpzZWNyZXQ="), ("Depth", "1")];
    // The other node learns of the account a moment later.
    until(201, || pair.other.request("", "PUT", "/dav/f", &login, b"1"));
    assert_eq!(pair.home.get("/f").body, b"1");
    let listed = pair.other.request("", "PROPFIND", "/dav/", &login, b"");
    assert!(
        listed.text().contains("<D:href>/dav/f</D:href>"),
        "{}",
        listed.text()
    );
}

#[test]
#[ignore = "slow"]
fn an_upload_that_breaks_leaves_nothing_and_one_that_is_not_answered_says_so() {
    let mut pair = Pair::start();
    pair.home.put("/kept", b"before");
    let body = form(&[("f", "broken", &random_bytes(8 << 20, 3))], None);
    // The client disconnects during the upload.
    let mut connection = pair.other.connect();
    connection.send(&upload_head(&pair.other, body.len(), ""));
    connection.send(&body[..4 << 20]);
    pause();
    drop(connection);
    // The home node stops during the upload.
    let mut connection = pair.other.connect();
    connection.send(&upload_head(&pair.other, body.len(), ""));
    connection.send(&body[..4 << 20]);
    pause();
    pair.home.kill_and_restart();
    connection.send(&body[4 << 20..]);
    let lost = connection.reply("POST");
    lost.is_problem(502);
    assert!(lost.text().contains("unknown"), "{}", lost.text());
    poll(|| pair.other.get("/kept").status == 200);
    assert_eq!(pair.files("/"), json!(["kept"]));
    // The home node stops during the download: the client must see a truncated response.
    pair.home.put("/large", &random_bytes(64 << 20, 4));
    let target = "/api/download/single?path=/large";
    let mut stream = TcpStream::connect(("127.0.0.1", pair.other.port)).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    stream
        .write_all(&request(&pair.other.token, "GET", target, &[], b""))
        .unwrap();
    let mut some = vec![0; 1 << 20];
    stream.read_exact(&mut some).unwrap();
    pair.home.kill_and_restart();
    let rest = read_until_closed(&mut stream);
    assert!(rest.len() + some.len() < 64 << 20);
}

#[test]
#[ignore = "slow"]
fn a_node_that_is_away_is_waited_for() {
    let mut pair = Pair::start();
    pair.home.put("/a", b"1");
    assert_eq!(pair.other.get("/a").text(), "1");
    pair.home.terminate();
    assert!(pair.home.wait_for_end().success());
    let away = pair.other.get("/a");
    away.is_problem(503);
    assert!(
        away.field("retry-after").is_some() && away.text().contains("on node"),
        "{}",
        away.text()
    );
    let large = form(&[("f", "b", &random_bytes(1 << 20, 1))], None);
    let mut connection = pair.other.connect();
    connection.send(&upload_head(&pair.other, large.len(), "Expect: 100-continue\r\n"));
    connection.reply("POST").is_problem(503);
    // Other associations must not wait.
    let here = create_association(&pair.other);
    event_of(&pair.other.upload_as(&here, &[("f", "here", b"1")], None));
    pair.home.start_again();
    poll(|| pair.other.get("/a").status == 200);
}

#[test]
#[ignore = "slow"]
fn without_a_relay_the_node_is_named() {
    let member = Member::started();
    let mut home = member.node(&[("relay", "off")]);
    home.expect_log("relay is off");
    assert!(home.probe("/readyz").text().contains("relay is off"));
    home.put("/a", b"1");
    let node = event_of(&home.json(&home.token, "/api/mkdir", &json!({"Params": "/d"}))).node;
    let other = member.second_node(&home, &[], None);
    let refused = other.get("/a");
    refused.is_problem(503);
    assert!(
        refused.text().contains(&format!("{node:016x}")),
        "{}",
        refused.text()
    );
}

#[test]
#[ignore = "slow"]
fn nonsense_at_the_relay_is_no_trouble() {
    let mut pair = Pair::start();
    pair.home.allow_log("relay connection closed: bad header");
    pair.home.put("/a", b"1");
    let valid = relay_header(&json!({"Http": {"secure": false}}));
    let framed = |json: &str| {
        let length = u16::try_from(json.len()).unwrap().to_le_bytes();
        [b"FGR\x01", &length[..], json.as_bytes()].concat()
    };
    for bytes in [
        b"GET / HTTP/1.1\r\n\r\n".to_vec(),
        b"FGR\x01\xff\xff".to_vec(),
        framed("{}"),
        framed("{\"peer\":\"here\"}"),
        [valid.clone(), b"nonsense\r\n\r\n".to_vec()].concat(),
        random_bytes(100_000, 1),
    ] {
        let mut stream = pair.relay(&pair.home);
        let _ = stream.write_all(&bytes);
        stream.conn.send_close_notify();
        let _ = stream.flush();
        let answer = read_until_closed(&mut stream);
        let answer = String::from_utf8_lossy(&answer).into_owned();
        assert!(
            answer.is_empty() || answer.starts_with("HTTP/1.1 400"),
            "{answer}"
        );
    }
    // A relayed request needs a token too.
    let list = request("", "POST", "/api/list/files", &[], b"");
    assert_eq!(
        pair.answer_at_relay(&pair.home, &[valid, list].concat()),
        *b"HTTP/1.1 401"
    );
    assert_eq!(pair.other.get("/a").text(), "1");
}

#[test]
#[ignore = "slow"]
fn a_relayed_request_is_not_relayed_again() {
    let pair = Pair::start();
    // The receiving node is not the home either, and must not relay the request again.
    let here = create_association(&pair.other);
    poll(|| pair.home.json(&here, "/api/list/files", &json!({})).status == 200);
    let list = request(&here, "POST", "/api/list/files", &[], b"");
    let passed_on = [relay_header(&json!({"Http": {"secure": true}})), list].concat();
    assert_eq!(pair.answer_at_relay(&pair.home, &passed_on), *b"HTTP/1.1 503");
}

#[test]
#[ignore = "slow"]
fn a_connection_between_nodes_survives_key_updates() {
    let pair = Pair::start();
    let bytes = random_bytes(3_000_000, 1);
    let fields = [
        ("Content-Type", "multipart/form-data; boundary=b0"),
        ("Connection", "close"),
    ];
    let body = form(&[("f", "a", &bytes)], None);
    let mut stream = pair.relay(&pair.home);
    stream
        .write_all(&relay_header(&json!({"Http": {"secure": true}})))
        .unwrap();
    for piece in request(&pair.home.token, "POST", "/api/upload", &fields, &body).chunks(50_001) {
        stream.conn.refresh_traffic_keys().unwrap();
        stream.write_all(piece).unwrap();
    }
    let mut reply = String::new();
    stream.read_to_string(&mut reply).unwrap();
    assert!(reply.starts_with("HTTP/1.1 200 "), "{reply}");
    assert!(pair.other.get("/a").body == bytes);
}

#[test]
#[ignore = "slow"]
fn a_node_that_says_nothing_is_given_up() {
    let pair = Pair::start_with(&[("relay_answer_s", "4")]);
    pair.other.put("/a", b"1");
    let stopped = SuspendedProcess::begin(&pair.home);
    // A node that has to connect first has not sent the request yet.
    for refused in [pair.other.get("/a"), pair.other.upload(&[("f", "b", b"2")], None)] {
        assert!(matches!(refused.status, 502 | 503), "{}", refused.text());
    }
    drop(stopped);
    assert_eq!(until(200, || pair.other.get("/a")).text(), "1");
    // The outcome of the upload is unknown, but it must be complete or absent.
    // Another shard may still avoid the node for a moment.
    let mut late = pair.other.get("/b");
    poll(|| {
        late = pair.other.get("/b");
        late.status != 503
    });
    assert!(
        late.status == 404 || (late.status, late.text()) == (200, "2".to_owned()),
        "{}",
        late.text()
    );
}
