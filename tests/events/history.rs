//! `/history` and `/admin/history`: searches, rights, exports and gaps.

use std::process::Command;

use filegrid_base::clock;
use filegrid_harness::ftp::{self, Ftp, NAME, PASSWORD};
use filegrid_harness::limits::set_limits;
use filegrid_harness::process::{assert_success, run};
use filegrid_harness::receiver::Receiver;
use filegrid_harness::sftp::Sftp;
use filegrid_harness::{Server, dav, poll};
use serde_json::{Value, json};

use crate::events::hook::{self, Hook};

/// Returns the events of all pages.
pub(super) fn search_as(server: &Server, token: &str, query: &str) -> Vec<Value> {
    let (mut events, mut cursor) = (Vec::new(), String::new());
    loop {
        let page = server.request(
            token,
            "GET",
            &format!("/history?{query}&cursor={cursor}"),
            &[],
            b"",
        );
        assert_eq!(page.status, 200, "{}", page.text());
        let page = page.json();
        events.extend_from_slice(page["items"].as_array().unwrap());
        match page["cursor"].as_str() {
            Some(next) => cursor = next.to_owned(),
            None => return events,
        }
    }
}

pub(super) fn search(server: &Server, query: &str) -> Vec<Value> {
    search_as(server, &server.token, query)
}

/// Waits until a search has a number of events.
#[track_caller]
pub(super) fn wait_for(server: &Server, query: &str, count: usize) -> Vec<Value> {
    poll(|| search(server, query).len() >= count);
    let events = search(server, query);
    assert_eq!(events.len(), count, "{events:#?}");
    events
}

pub(super) fn lines(events: &[Value]) -> Vec<String> {
    let line = |event: &Value| {
        format!(
            "{} {}",
            event["type"].as_str().unwrap(),
            event["subject"].as_str().unwrap_or("-")
        )
    };
    events.iter().map(line).collect()
}

#[test]
fn the_history_says_who_has_fetched_a_file() {
    let server = ftp::server();
    server.put("/out/a.csv", b"0123456789");
    server.put("/out/b.csv", b"1");
    Ftp::login(&server).download("RETR /out/a.csv");
    server.get_with("/out/a.csv", &[("Range", "bytes=4-")]);
    // Neither sends the file.
    server.request(
        &server.token,
        "HEAD",
        "/api/download/single?path=/out/a.csv",
        &[],
        b"",
    );
    server.get_with("/out/a.csv", &[("If-None-Match", "*")]);
    wait_for(&server, "types=file.downloaded", 2);
    server.call("/api/delete", json!({"Filelist": ["/out"]}));
    assert_eq!(server.get("/out/a.csv").status, 404);

    let events = wait_for(&server, "paths=/out/a.csv&limit=2", 5);
    let expected = [
        "transfer.failed /out/a.csv",
        "directory.deleted /out",
        "file.downloaded /out/a.csv",
    ];
    assert_eq!(lines(&events)[..3], expected);
    let facts = |event: &Value| {
        ["bytes", "complete", "protocol"]
            .map(|name| event["data"][name].to_string())
            .join(" ")
    };
    assert_eq!(
        [facts(&events[2]), facts(&events[3])],
        [r#"6 false "API""#, r#"10 true "FTP""#]
    );
    let session = lines(&search(
        &server,
        &format!("requestId={}", events[3]["data"]["requestId"].as_str().unwrap()),
    ));
    assert_eq!(session, ["file.downloaded /out/a.csv", "login.succeeded -"]);
    assert_eq!(
        lines(&search(&server, &format!("actor={NAME}&clientAddress=127.0.0.1"))),
        session
    );
    assert!(search(&server, "clientAddress=10.0.0.1").is_empty());
    let time = events[1]["time"].as_str().unwrap();
    assert!(search(&server, &format!("since={time}")).contains(&events[1]));
    assert!(!search(&server, &format!("until={time}")).contains(&events[1]));
}

#[test]
#[ignore = "slow"]
fn many_events_are_found_in_their_blocks_after_a_restart() {
    let mut server = Server::start();
    for directory in 0..6 {
        let names: Vec<_> = (0..500).map(|number| format!("{directory}/{number}")).collect();
        let files: Vec<_> = names
            .iter()
            .map(|name| (name.as_str(), name.as_str(), &b"1"[..]))
            .collect();
        assert_eq!(server.upload(&files, None).status, 200);
    }
    for _ in 0..2 {
        assert_eq!(search(&server, "types=file.created&limit=1000").len(), 3000);
        assert_eq!(lines(&search(&server, "paths=/1/7")), ["file.created /1/7"]);
        assert_eq!(
            (
                search(&server, "paths=7").len(),
                search(&server, "paths=/2/").len()
            ),
            (6, 500)
        );
        server.stop_and_restart();
    }
}

#[test]
#[ignore = "slow"]
fn readers_see_only_their_root_and_accounts_only_their_own() {
    let server = ftp::server();
    server.put("/customer/earlier", b"1");
    server.get("/customer/earlier");
    server.call("/api/delete", json!({"Filelist": ["/customer"]}));
    let reader = server.user("history.read", "/customer");
    server.put("/other/a", b"1");
    server.call(
        "/api/move",
        json!({"Movelist": [{"from": "/other", "to": "/customer"}]}),
    );
    server.get("/customer/missing/a");
    Ftp::login(&server);
    wait_for(&server, "types=transfer.failed", 1);
    let seen = search_as(&server, &reader, "");
    assert_eq!(
        lines(&seen),
        ["transfer.failed /missing/a", "directory.created /"]
    );
    assert!(!json!(seen).to_string().contains("customer"), "{seen:?}");
    server
        .request(
            &server.user("file.list event.read", "/"),
            "GET",
            "/history",
            &[],
            b"",
        )
        .is_problem(403);

    let login = server
        .json(
            "",
            "/apiaccess/login",
            &json!({"username": NAME, "password": PASSWORD}),
        )
        .json();
    let account = login["token"].as_str().unwrap();
    for token in [account, &server.token] {
        let share = server
            .json(token, "/shares", &json!({"paths": ["/customer/a"]}))
            .json();
        let secret = share["url"].as_str().unwrap().rsplit('/').next().unwrap();
        assert_eq!(
            server
                .request("", "GET", &format!("/s/{secret}/files"), &[], b"")
                .status,
            200
        );
    }
    wait_for(&server, "types=file.downloaded", 3);
    let own = lines(&search_as(&server, account, ""));
    assert_eq!(
        own,
        [
            "file.downloaded /customer/a",
            "login.succeeded -",
            "login.succeeded -"
        ]
    );
}

#[test]
#[ignore = "slow"]
fn repeated_logins_become_few_events() {
    let mut server = dav::server();
    let client = dav::Dav::of(&server, NAME);
    (0..3).for_each(|_| drop(client.ask("PROPFIND", "/", &["Depth: 0"], b"")));
    let login = |name: &str| {
        server.json(
            "",
            "/apiaccess/login",
            &json!({"username": name, "password": "wrong"}),
        )
    };
    [NAME, NAME, NAME, "stranger"]
        .iter()
        .for_each(|name| drop(login(name)));
    Sftp::start(&server);
    // A stop reports the failures that wait for the end of their minute.
    server.stop_and_restart();
    let facts = |event: &Value| json!([event["type"], event["data"]["method"], event["data"]["count"]]);
    let events: Vec<_> = search(&server, &format!("actor={NAME}"))
        .iter()
        .map(facts)
        .collect();
    let expected = json!([
        ["login.failed", "password", 2],
        ["login.succeeded", "password", null],
        ["login.failed", "password", 1],
        ["login.succeeded", "basic", null],
    ]);
    assert_eq!(json!(events), expected);
    assert!(search(&server, "actor=stranger").is_empty());
    let all = server.ask_admin(
        server.operator_token(),
        "GET",
        "/admin/history?actor=stranger",
        &Value::Null,
    );
    assert_eq!(lines(all.json()["items"].as_array().unwrap()), ["login.failed -"]);
}

#[test]
#[ignore = "slow"]
fn changes_of_objects_survive_a_kill_and_have_no_secrets() {
    let mut server = hook::server();
    let id = server.add_account("bert", "first password", "/", "RO");
    let change = json!({"Id": id, "Password": "second password", "AccessRights": "RW"}).to_string();
    let fields = [("Content-Type", "application/json")];
    assert_eq!(
        server
            .request(&server.token, "PATCH", "/ftpaccounts", &fields, change.as_bytes())
            .status,
        200
    );
    server.kill_and_restart();
    Hook::create_for(
        &server,
        "http://127.0.0.1:9/token-in-the-path",
        json!({"enabled": false}),
    );
    server.delete_account(id);
    set_limits(&server, None, &json!({"historyDays": 30}));
    let query = "types=object.created,object.changed,object.deleted";
    wait_for(&server, query, 6);
    // The registry still has the changes, which must not be copied again.
    server.kill_and_restart();
    server.add_account("carl", "third password", "/", "RO");
    let events = wait_for(&server, query, 7);
    let facts = |index: usize, names: &[&str]| {
        json!(Vec::from_iter(
            names.iter().map(|name| &events[index]["data"][name])
        ))
    };
    assert_eq!(
        facts(4, &["kind", "name", "old", "new", "secrets"]),
        json!(["account", "bert", {"access": "RO"}, {"access": "RW"}, ["password"]])
    );
    assert_eq!(
        facts(1, &["new", "actor"]),
        json!([{"historyDays": 30}, {"kind": "operator", "name": "operator"}])
    );
    assert_eq!(events[2]["data"]["actor"]["name"], server.keys()[1]);
    let text = json!(events).to_string();
    assert!(
        !text.contains("argon2") && !text.contains("token-in-the-path"),
        "{text}"
    );
}

#[test]
#[ignore = "slow"]
fn only_an_unclean_stop_leaves_a_gap() {
    let mut server = Server::start();
    server.put("/a", b"1");
    for _ in 0..2 {
        server.get("/a");
        server.stop_and_restart();
    }
    assert_eq!(search(&server, "types=file.downloaded,history.gap").len(), 2);
    let before = jiff::Timestamp::now();
    server.get("/a");
    server.kill_and_restart();
    let gap = wait_for(&server, "types=history.gap", 1).remove(0);
    let [from, to] = ["from", "to"].map(|name| {
        gap["data"][name]
            .as_str()
            .unwrap()
            .parse::<jiff::Timestamp>()
            .unwrap()
    });
    assert!(
        search(&server, "types=file.downloaded").len() == 3 || (from..to).contains(&before),
        "{gap}"
    );
}

#[test]
fn a_replay_repeats_no_activity_from_before_its_time() {
    let (server, receiver) = (hook::server(), Receiver::start());
    let hook = Hook::create(
        &server,
        &receiver,
        json!({"ordered": true, "types": ["file.downloaded"]}),
    );
    ["/a", "/b"].iter().for_each(|path| server.put(path, b"1"));
    // Downloads that follow each other closely are stored together.
    server.get("/a");
    server.get("/none");
    let before_ms = clock::now_ms();
    poll(|| clock::now_ms() > before_ms + 1);
    server.get("/b");
    let id = receiver.accepted(2)[1]["id"].as_str().unwrap().to_owned();
    let since_ms: i64 = id.split_once('-').unwrap().0.parse().unwrap();
    hook.call(&server, "POST", "/replay", &json!({"since": since_ms}));
    poll(|| receiver.attempts().len() > 2);
    assert_eq!(receiver.attempts()[2].event()["subject"], "/b");
}

#[test]
fn the_feed_and_webhooks_deliver_activities_that_they_name() {
    let (server, receiver) = (hook::server(), Receiver::start());
    server.put("/a", b"1");
    server.put("/b", b"1");
    server.get("/b");
    wait_for(&server, "types=file.downloaded", 1);
    let feed = |token: &str, query: &str| server.request(token, "GET", &format!("/events?{query}"), &[], b"");
    let types = "types=file.downloaded&types=file.deleted";
    let mut cursor = feed(&server.token, &format!("cursor=now&{types}")).json()["cursor"].take();
    let hook = Hook::create(&server, &receiver, json!({"types": ["file.downloaded"]}));
    for (kind, route) in [("file.downloaded", "GET"), ("file.deleted", "DELETE")] {
        server.request(&server.token, route, "/dav/a", &[], b"");
        let mut page = feed(
            &server.token,
            &format!("cursor={}&wait=30&{types}", cursor.as_str().unwrap()),
        )
        .json();
        assert_eq!(lines(page["items"].as_array().unwrap()), [format!("{kind} /a")]);
        cursor = page["cursor"].take();
    }
    let mut stored = search(&server, "types=file.downloaded&paths=/a");
    // Only the history describes the actor.
    stored[0]["data"]["actor"]
        .as_object_mut()
        .unwrap()
        .remove("description");
    assert_eq!(receiver.accepted(1), stored);
    hook.call(&server, "POST", "/replay", &json!({"since": 1}));
    filegrid_harness::poll(|| receiver.attempts().len() == 2);
    assert_eq!(
        feed(&server.token, "").json()["items"].as_array().unwrap().len(),
        3
    );

    let other = server.user("event.read webhook.manage file.list", "/");
    feed(&other, "types=login.failed").is_problem(403);
    server
        .json(
            &other,
            "/webhooks",
            &json!({"url": receiver.url(), "types": ["object.changed"]}),
        )
        .is_problem(403);
}

#[test]
#[ignore = "needs python3"]
fn an_export_keeps_names_as_text() {
    let server = Server::start();
    let (path, name) = (
        "/=cmd|' -C calc'!A0, \"ü\"",
        format!("=1+1@{}", server.association()),
    );
    server.call("/api/mkdir", json!({"Params": path}));
    server.json(
        "",
        "/apiaccess/login",
        &json!({"username": name, "password": "wrong"}),
    );
    wait_for(&server, "types=login.failed", 1);
    let export = |kind| {
        server.request(
            &server.token,
            "GET",
            "/history?types=login.failed,directory.created",
            &[("Accept", kind)],
            b"",
        )
    };
    assert_eq!(export("application/x-ndjson").text().lines().count(), 2);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, export("text/csv").body).unwrap();
    let script = "import csv, json, sys; rows = csv.DictReader(open(sys.argv[1], encoding='utf-8-sig', newline='')); \
                  print(json.dumps([[row['type'], row['path'], row['actor']] for row in rows]))";
    let rows = assert_success(&run(Command::new("python3")
        .args(["-c", script])
        .arg(file.path())));
    let expected = json!([
        ["login.failed", "", format!("'{name}")],
        ["directory.created", path, server.keys()[1]]
    ]);
    assert_eq!(serde_json::from_str::<Value>(&rows).unwrap(), expected);
}

#[test]
fn invalid_searches_and_expectations_are_refused() {
    let server = Server::start();
    for query in [
        "since=yesterday",
        "until=1798761600",
        "types=x",
        "paths=%5B",
        "clientAddress=a",
        "requestId=z",
        "limit=0",
        "cursor=1",
        "association=1",
    ] {
        let refused = server.request(&server.token, "GET", &format!("/history?{query}"), &[], b"");
        refused.is_problem(400);
        assert!(
            refused.text().contains(query.split('=').next().unwrap()),
            "{}",
            refused.text()
        );
    }
    for (field, value) in [
        ("schedule", json!("6:00")),
        ("schedule", json!("0 0 6 * * *")),
        ("schedule", json!("0 6 31 2 *")),
        ("timeZone", json!("CEST")),
        ("withinMinutes", json!(91 * 1440)),
        ("minFiles", json!(0)),
        ("paths", json!(["["])),
        ("on", json!("upload")),
        ("holidays", json!(["02-30"])),
    ] {
        let mut settings = json!({"schedule": "0 6 * * *"});
        settings[field] = value;
        let refused = server.json(&server.token, "/expectations", &settings);
        refused.is_problem(400);
        assert!(refused.text().contains(field), "{}", refused.text());
    }
}
