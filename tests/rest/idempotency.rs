//! Tests of uploads with an `Idempotency-Key`.

use filegrid_harness::dav::{NAME, PASSWORD};
use filegrid_harness::limits::set_limits;
use filegrid_harness::machine::WallClock;
use filegrid_harness::tus::{self, BYTES, ROUTE, VERSION, pair, url_of};
use filegrid_harness::{
    Response, Server, blobs, form, poll, poll_eq, poll_for, random_bytes, request, until,
};
use serde_json::{Value, json};

use crate::rest::admin::{admin, create, delete, good, log_in};

const KEY: &str = "Idempotency-Key";
const FORM: (&str, &str) = ("Content-Type", "multipart/form-data; boundary=b0");

fn upload(server: &Server, key: &str, body: &[u8]) -> Response {
    server.request(&server.token, "POST", "/api/upload", &[FORM, (KEY, key)], body)
}

fn file(name: &str, bytes: &[u8]) -> Vec<u8> {
    form(&[("f", name, bytes)], None)
}

/// Creates an upload by tus that must not replace a file.
fn begin(server: &Server, key: &str, name: &str, length: usize, bytes: &[u8]) -> Response {
    let (name, length) = (pair("filename", name), length.to_string());
    let fields = [
        BYTES,
        (KEY, key),
        ("If-None-Match", "*"),
        ("Upload-Metadata", &name),
        ("Upload-Length", &length),
    ];
    tus::send(server, "POST", ROUTE, &fields, bytes)
}

/// Sends the head of a request, and waits until the node reads its body. The result sends that body.
fn pause(
    server: &Server,
    target: &str,
    fields: &[(&str, &str)],
    body: &[u8],
) -> impl FnOnce() -> Response + use<> {
    let fields = [fields, &[("Expect", "100-continue")]].concat();
    let mut head = request(&server.token, "POST", target, &fields, body);
    let (body, mut connection) = (head.split_off(head.len() - body.len()), server.connect());
    connection.begin(&head);
    move || {
        connection.send(&body);
        connection.reply("POST")
    }
}

/// Adds a write-only account, and returns its ID and a token.
fn add_sender(server: &Server) -> (u64, String) {
    let id = server.add_account(NAME, PASSWORD, "/in", "WO");
    let login = server.json(
        "",
        "/apiaccess/login",
        &json!({"username": NAME, "password": PASSWORD}),
    );
    (id, login.json()["token"].as_str().unwrap().to_owned())
}

#[track_caller]
fn executed(response: Response) -> Response {
    assert!(response.status < 300, "{}", response.text());
    assert_eq!(response.field("idempotent-replayed"), None);
    response
}

#[track_caller]
fn assert_replays(again: &Response, first: &Response) {
    assert_eq!((again.status, again.text()), (first.status, first.text()));
    assert_eq!(again.field("idempotent-replayed"), Some("true"));
    for name in ["filegrid-event", "content-type", "upload-offset"] {
        assert_eq!(again.field(name), first.field(name), "{name}");
    }
}

#[track_caller]
fn assert_reused(response: &Response) {
    response.is_problem(422);
    assert_eq!(response.json()["code"], "idempotency-key-reused");
}

#[test]
fn a_repeated_upload_gets_its_first_result_whatever_has_happened_since() {
    let mut server = Server::start();
    let large = random_bytes(1_200_000, 1);
    let meta = json!({"files": [{"field": "f", "path": "/", "replace": false}]});
    let body = form(
        &[("f", "a", b"1"), ("f", "b", &large), ("f", "c", b"")],
        Some(meta),
    );
    let send = |server: &Server| {
        [
            upload(server, "form", &body),
            begin(server, "tus", "d", large.len(), &large),
        ]
    };
    let events =
        |server: &Server| server.request(&server.token, "GET", "/events", &[], b"").json()["items"].clone();
    events(&server);
    let first = send(&server).map(executed);
    let repeat = |server: &Server| {
        send(server)
            .iter()
            .zip(&first)
            .for_each(|(again, first)| assert_replays(again, first));
        assert_reused(&upload(server, "form", &file("b", &large)));
    };
    repeat(&server);
    assert_eq!(events(&server).as_array().unwrap().len(), 4);
    assert_eq!(blobs(server.data()).len(), 2);

    server.call("/api/delete", json!({"Filelist": ["/a", "/b", "/c", "/d"]}));
    server.put("/b/below", b"1");
    set_limits(&server, None, &json!({"maxBytes": 1}));
    until(507, || begin(&server, "", "other", 2, b""));
    repeat(&server);

    server.allow_log("low_water_mib");
    server.set("low_water_mib", "1000000000");
    server.kill_and_restart();
    repeat(&server);
    assert_eq!(server.tree(), ["/", "/b", "/b/below"]);
}

#[test]
fn a_request_is_recognised_by_its_files_and_options() {
    let server = Server::start();
    let files: [(&str, &str, &[u8]); 2] = [("f", "a", b"1"), ("f", "b", b"2")];
    let key = r#"k"1"#;
    let first = executed(upload(&server, key, &form(&files, None)));
    let reworded =
        String::from_utf8(form(&[("x", "b", b"2"), ("y", "a", b"1"), ("z", "", b"")], None)).unwrap();
    let fields = [
        ("Content-Type", "multipart/form-data; boundary=other"),
        (KEY, r#""k\"1""#),
    ];
    let reworded = reworded.replace("--b0", "--other");
    assert_replays(
        &server.request(&server.token, "POST", "/api/upload", &fields, reworded.as_bytes()),
        &first,
    );
    let mapped = |mapping: Value| form(&files, Some(json!({"files": [mapping]})));
    for other in [
        file("a", b"1"),
        file("../a", b"1"),
        form(&[files[0], ("f", "b", b"3")], None),
        mapped(json!({"field": "f", "path": "/a"})),
        mapped(json!({"field": "f", "path": "/", "replace": false})),
        mapped(json!({"field": "f", "path": "/", "modifiedAt": 0})),
    ] {
        assert_reused(&upload(&server, key, &other));
    }
    assert_reused(&begin(&server, key, "a", 1, b"1"));

    // No text is refused as a key, and an empty one is none.
    let long = "é ".repeat(1000);
    let first = executed(upload(&server, &long, &file("a", b"1")));
    assert_replays(&upload(&server, &long, &file("a", b"1")), &first);
    for _ in 0..2 {
        executed(upload(&server, "", &file("a", b"1")));
    }
}

#[test]
fn a_refusal_leaves_the_key_unused_and_is_final() {
    let server = Server::start();
    server.put("/directory/a", b"1");
    let (fields, body) = ([FORM, (KEY, "k")], file("a", b"1"));
    let conflict = || upload(&server, "k", &file("directory", b"1"));
    conflict().is_problem(409);
    begin(&server, "k", "directory", 1, b"1").is_problem(409);
    upload(&server, "k", &body[..body.len() - 8]).is_problem(400);
    // This request could still use the key.
    let broken = pause(&server, "/api/upload", &fields, &body);
    conflict().is_problem(503);
    drop(broken);
    until(409, conflict);
    executed(upload(&server, "k", &body));
    assert_reused(&conflict());
}

#[test]
fn one_of_several_concurrent_requests_is_executed() {
    let server = Server::start();
    let (name, body) = (pair("filename", "b"), file("a", b"1"));
    let creation = |key, length| {
        vec![
            VERSION,
            BYTES,
            (KEY, key),
            ("Upload-Length", length),
            ("Upload-Metadata", &name),
        ]
    };
    let other = pause(&server, "/api/upload", &[FORM, (KEY, "form")], &file("c", b"1"));
    for (target, fields, body) in [
        ("/api/upload", vec![FORM, (KEY, "form")], body.as_slice()),
        (ROUTE, creation("whole", "1"), b"1"),
        (ROUTE, creation("half", "2"), b"1"),
    ] {
        let paused = [(); 6].map(|()| pause(&server, target, &fields, body));
        let mut replies = paused
            .map(std::thread::spawn)
            .map(|thread| thread.join().unwrap());
        replies.sort_by_key(|reply| reply.field("idempotent-replayed").is_some());
        let [first, others @ ..] = replies;
        let first = executed(first);
        others.iter().for_each(|again| assert_replays(again, &first));
    }
    assert_reused(&other());
}

#[test]
fn a_write_only_account_learns_that_a_flow_has_had_its_files() {
    let mut server = Server::start();
    let flow = json!({"from": {"path": "/in"}, "to": {"path": "/out"}, "after": "delete"});
    assert_eq!(server.json(&server.token, "/flows", &flow).status, 201);
    let (_, sender) = add_sender(&server);
    let owner = std::mem::replace(&mut server.token, sender);
    for token in [&owner, &server.token] {
        assert_eq!(
            server.request(token, "GET", "/me", &[], b"").json()["idempotencyKeys"],
            true
        );
    }
    let send = || {
        [
            upload(&server, "form", &file("a", b"1")),
            begin(&server, "tus", "b", 3, b"1"),
        ]
    };
    let first = send().map(executed);
    assert_reused(&begin(&server, "tus", "b", 3, b"2"));
    assert_reused(&begin(&server, "tus", "b", 4, b"1"));
    assert_eq!(tus::append(&server, &url_of(&send()[1]), 1, b"23").status, 204);
    let waiting = || {
        server
            .json(&owner, "/api/list/entries", &json!({"path": "/in"}))
            .json()["total"]
            .clone()
    };
    poll_eq!(waiting(), 0);
    send()
        .iter()
        .zip(&first)
        .for_each(|(again, first)| assert_replays(again, first));
    assert_eq!(tus::offset(&server, &url_of(&first[1])), 3);
}

#[test]
fn a_final_upload_is_replayed_without_its_parts() {
    let server = Server::start();
    let part = |key: &str| {
        let fields = [
            BYTES,
            (KEY, key),
            ("Upload-Concat", "partial"),
            ("Upload-Length", "1"),
        ];
        url_of(&tus::send(&server, "POST", ROUTE, &fields, key.as_bytes()))
    };
    let join = |keys: [&str; 2]| {
        let (parts, name) = (
            format!("final;{}", keys.map(part).join(" ")),
            pair("filename", "f"),
        );
        let fields = [
            (KEY, "final"),
            ("Upload-Concat", &parts),
            ("Upload-Metadata", &name),
        ];
        tus::send(&server, "POST", ROUTE, &fields, b"")
    };
    let first = executed(join(["1", "2"]));
    assert_eq!(server.get("/f").body, b"12");
    server.call("/api/delete", json!({"Filelist": ["/f"]}));
    let again = join(["1", "2"]);
    assert_replays(&again, &first);
    assert_eq!(tus::offset(&server, &url_of(&again)), 2);
    assert_reused(&join(["2", "1"]));
    assert_eq!(server.get("/f").status, 404);
}

#[test]
fn keys_belong_to_one_user_and_end_with_the_association() {
    let mut server = Server::start();
    let send = |server: &Server, token: &str, name: &str| {
        executed(server.request(
            token,
            "POST",
            "/api/upload",
            &[FORM, (KEY, "k")],
            &file(name, b"1"),
        ));
    };
    send(&server, &server.token, "a");
    send(&server, &server.user("file.create", "/"), "a");
    for name in ["a", "b"] {
        let (id, token) = add_sender(&server);
        send(&server, &token, name);
        server.delete_account(id);
    }
    let url = url_of(&begin(&server, "tus", "c", 1, b"1"));
    let association = format!("/{}", server.association());
    good(&admin(&server, "PATCH", &association, &json!({"enabled": false})));
    delete(&server, &association);
    create(
        &server,
        "",
        &json!({"name": "Next", "associationKey": server.association()}),
    );
    let keys = create(
        &server,
        &format!("{association}/users"),
        &json!({"scopes": "file.create"}),
    );
    server.token = log_in(&server, &keys).unwrap();
    send(&server, &server.token, "a");
    assert_eq!(tus::send(&server, "HEAD", &url, &[], b"").status, 410);
}

#[test]
#[ignore = "needs faketime"]
fn keys_make_room_after_a_day_and_expire_after_a_week() {
    let clock = WallClock::with_offset(0);
    let mut server = Server::start_by(&[], |command| {
        clock.apply(command);
        command
            .env("FILEGRID_TEST_IDEMPOTENCY_KEYS", "2")
            .env("FILEGRID_TEST_HOUSEKEEPING_S", "1");
    });
    server.allow_log("the last trusted time");
    let leap = |server: &mut Server, days| {
        clock.set_offset(days);
        poll(|| server.metric("filegrid_clock_doubted") > 0.0);
        server.token = server.login(server.keys());
    };
    let confirm = |server: &Server| {
        good(&server.ask_admin(
            server.operator_token(),
            "POST",
            "/admin/clock/confirm",
            &Value::Null,
        ))
    };
    let send = |server: &Server, key| upload(server, key, &file(key, b"1"));
    let assert_full = |response: Response| {
        response.is_problem(409);
        assert_eq!(response.json()["code"], "too-many-idempotency-keys");
        assert_eq!(response.json()["limit"], 2);
    };
    executed(send(&server, "a"));
    let second = executed(begin(&server, "b", "b", 1, b"1"));
    assert_full(begin(&server, "c", "c", 1, b""));
    leap(&mut server, 6);
    assert_full(send(&server, "c"));
    confirm(&server);
    let third = executed(send(&server, "c"));
    assert_replays(&begin(&server, "b", "b", 1, b"1"), &second);
    assert_eq!(tus::offset(&server, &url_of(&second)), 1);

    leap(&mut server, 12);
    confirm(&server);
    executed(poll_for(|| send(&server, "b"), |reply| reply.status != 422));
    assert_replays(&send(&server, "c"), &third);
    executed(send(&server, "a"));
    assert_full(send(&server, "c"));
}

#[test]
fn a_settled_key_keeps_its_outcome() {
    let mut server = Server::start();
    let settle = |server: &Server, key| {
        server.request(&server.token, "POST", "/api/upload/settle", &[(KEY, key)], b"")
    };
    let first = executed(upload(&server, "early", &file("a", b"1")));
    let running = pause(&server, "/api/upload", &[FORM, (KEY, "late")], &file("b", b"2"));
    let outcomes = |server: &Server| ["early", "late"].map(|key| settle(server, key).json()["stored"].take());
    assert_eq!(outcomes(&server), [true, false]);
    running().is_problem(410);
    server.kill_and_restart();
    begin(&server, "late", "b", 1, b"2").is_problem(410);
    assert_eq!(outcomes(&server), [true, false]);
    assert_replays(&upload(&server, "early", &file("a", b"1")), &first);
    assert_eq!(server.get("/b").status, 404);
    settle(&server, "").is_problem(400);
}
