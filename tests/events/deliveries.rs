//! Tests of webhooks: test messages, the list of deliveries, retries, replays, and changed settings.

use filegrid_base::clock;
use filegrid_files::events::EventCursor;
use filegrid_harness::receiver::{Receiver, Reply};
use filegrid_harness::{poll, poll_eq};
use serde_json::{Value, json};

use crate::events::feed::read_all;
use crate::events::hook::{Hook, events_until_now, server, summary};

#[test]
fn a_test_returns_what_the_receiver_has_answered() {
    let server = server();
    let receiver = Receiver::start_with(|_, _| Reply::Status(418));
    let hook = Hook::create(&server, &receiver, json!({}));
    let result = hook.call(&server, "POST", "/test", &Value::Null);
    assert_eq!(result["status"], 418, "{result}");
    let attempt = &receiver.attempts()[0];
    assert_eq!(attempt.event()["type"], "webhook.test");
    assert!(attempt.is_signed_with(&hook.secret));
}

#[test]
fn deliveries_are_listed_and_can_be_repeated() {
    let server = server();
    let receiver = Receiver::start_with(|_, earlier| match earlier {
        0 => Reply::Field(503, "Retry-After", "3600".to_owned()),
        _ => Reply::Status(200),
    });
    let hook = Hook::create(&server, &receiver, json!({}));
    server.put("/a", b"");
    let delivery = hook.failed_delivery(&server);
    assert_eq!(
        (&delivery["type"], &delivery["path"]),
        (&json!("file.created"), &json!("/a"))
    );
    assert_eq!(delivery["attempts"][0]["status"], 503);
    assert!(hook.deliveries(&server, "failed").is_empty());
    // The second retry repeats a delivery that was accepted.
    for attempts in [2, 3] {
        hook.retry(&server, &delivery);
        receiver.wait(|sent| (sent.len() >= attempts).then_some(()));
        poll_eq!(hook.deliveries(&server, "delivered").len(), 1);
    }
    let ids = receiver.attempts();
    let ids: Vec<_> = ids.iter().map(|attempt| attempt.field("webhook-id")).collect();
    assert_eq!(ids, [delivery["eventId"].as_str().unwrap(); 3]);
    let unknown = hook.request(&server, "POST", "/deliveries/none/retry", &Value::Null);
    assert!(matches!(unknown.status, 400 | 404), "{}", unknown.text());
}

#[test]
fn a_replay_delivers_events_again() {
    let server = server();
    let receiver = Receiver::start();
    let hook = Hook::create(&server, &receiver, json!({"ordered": true}));
    ["/a", "/b", "/c"].iter().for_each(|path| server.put(path, b""));
    let events = receiver.accepted(3);
    for (begin, count) in [(json!({"cursor": hook.cursor}), 6), (json!({"since": 0}), 9)] {
        hook.call(&server, "POST", "/replay", &begin);
        receiver.wait(|attempts| (attempts.len() >= count).then_some(()));
        poll_eq!(hook.show(&server)["status"]["isReplaying"], false);
        let repeated: Vec<_> = receiver.attempts()[count - 3..]
            .iter()
            .map(|attempt| attempt.event())
            .collect();
        assert_eq!(repeated, events);
    }
    for wrong in [json!({}), json!({"cursor": "x"}), json!({"from": 1})] {
        hook.request(&server, "POST", "/replay", &wrong).is_problem(400);
    }
}

#[test]
fn a_new_user_gets_no_events_of_an_earlier_directory_at_its_root() {
    let (server, receiver) = (server(), Receiver::start());
    let scopes = "event.read webhook.manage file.list";
    let feed = |token: &str, query: &str| {
        let target = format!("/events?types=file.created&types=directory.deleted&{query}");
        server.request(token, "GET", &target, &[], b"").json()
    };
    let former = server.user(scopes, "/customers/7");
    let begin = feed(&former, "cursor=now")["cursor"].as_str().unwrap().to_owned();
    server.put("/customers/7/former", b"");
    server.call("/api/delete", json!({"Filelist": ["/customers/7"]}));
    let deleted_ms = clock::now_ms();
    poll(|| clock::now_ms() > deleted_ms);
    server.put("/customers/7/present", b"");
    let (token, present) = (server.user(scopes, "/customers/7"), ("file.created", "/present"));
    for query in [String::new(), format!("cursor={begin}")] {
        assert_eq!(
            summary(feed(&token, &query)["items"].as_array().unwrap()),
            [present]
        );
        let all = [("file.created", "/former"), ("directory.deleted", "/"), present];
        assert_eq!(summary(feed(&former, &query)["items"].as_array().unwrap()), all);
    }
    let wanted = json!({"ordered": true, "types": ["file.created"]});
    let hook = Hook::create_as(&server, &token, &receiver.url(), wanted);
    hook.call(&server, "POST", "/replay", &json!({"cursor": begin}));
    assert_eq!(summary(&receiver.accepted(1)), [present]);
}

#[test]
#[ignore = "slow"]
fn stored_deliveries_reach_no_user_who_may_not_see_their_events() {
    let server = server();
    let scopes = "webhook.manage file.list";
    for (root, kind) in [("/c", "file.created"), ("/", "object.created")] {
        let (dead, receiver) = (Receiver::start_with(|_, _| Reply::Status(503)), Receiver::start());
        let former = server.user(&format!("{scopes} history.read"), root);
        let wanted = json!({"ordered": true, "types": [kind]});
        let hook = Hook::create_as(&server, &former, &dead.url(), wanted);
        server.put("/c/former", b"");
        server.user(scopes, "/other");
        let delivery = hook.failed_delivery(&server);
        hook.set(&server, json!({"types": ["file.replaced"]}));
        server.call("/api/delete", json!({"Filelist": ["/c"]}));
        let deleted_ms = clock::now_ms();
        poll(|| clock::now_ms() > deleted_ms);
        server.put("/c/present", b"");

        let taken = hook.for_user(&server.user(scopes, root));
        assert!(taken.deliveries(&server, "pending").is_empty(), "{kind}");
        taken.set(&server, json!({"url": receiver.url()}));
        server.put("/c/present", b"new");
        assert_eq!(receiver.accepted(1)[0]["type"], "file.replaced");
        let retry = format!("/deliveries/{}/retry", delivery["id"].as_str().unwrap());
        taken
            .request(&server, "POST", &retry, &Value::Null)
            .is_problem(409);
        poll(|| !hook.deliveries(&server, "failed").is_empty());
        assert!(taken.deliveries(&server, "failed").is_empty(), "{kind}");
    }
}

#[test]
fn a_webhook_is_told_which_events_it_has_missed() {
    let server = server();
    let receiver = Receiver::start();
    super::feed::expire_events(&server);
    let hook = Hook::create(&server, &receiver, json!({"ordered": true}));
    server.put("/c", b"");
    receiver.accepted(1);
    let begin = EventCursor::after(0).to_string();
    hook.call(&server, "POST", "/replay", &json!({"cursor": begin}));
    let missed = receiver.accepted(2).remove(1);
    assert_eq!(missed["type"], "events.missed");
    assert_eq!(missed["data"], json!({"first": 1, "last": 1024}));
}

#[test]
fn a_disabled_webhook_continues_where_it_stopped() {
    let server = server();
    let (receiver, other) = (Receiver::start(), Receiver::start());
    let hook = Hook::create(&server, &receiver, json!({"ordered": true}));
    Hook::create(&server, &other, json!({"ordered": true}));
    server.put("/a", b"");
    receiver.accepted(1);
    hook.set(&server, json!({"enabled": false}));
    // A node applies changes of a webhook within a moment.
    poll(|| {
        let before = receiver.attempts().len();
        server.put("/b", b"");
        events_until_now(&server, &other);
        receiver.attempts().len() == before
    });
    hook.set(&server, json!({"enabled": true}));
    let events = events_until_now(&server, &receiver);
    assert_eq!(events, events_until_now(&server, &other));
}

#[test]
fn another_user_takes_over_a_webhook_of_a_deleted_one() {
    let server = server();
    let receiver = Receiver::start();
    let creator = server.user("webhook.manage file.list", "/");
    Hook::create_as(&server, &creator, &receiver.url(), json!({}));
    let operator = |method: &str, path: &str| {
        let reply = server.ask_admin(server.operator_token(), method, path, &Value::Null);
        assert!(matches!(reply.status, 200 | 204), "{}", reply.text());
        reply
    };
    let listed = operator("GET", "/admin/webhooks").json();
    let [association, user, id] =
        ["associationKey", "createdBy", "id"].map(|name| listed["items"][0][name].as_str().unwrap());
    operator(
        "DELETE",
        &format!("/admin/associations/{association}/users/{user}"),
    );
    let target = format!("/webhooks/{id}");
    let shown = server.request(&server.token, "GET", &target, &[], b"").json();
    assert!(shown["status"]["stoppedReason"].is_string(), "{shown}");
    server.put("/a", b"");
    let (json, enable) = ([("Content-Type", "application/json")], br#"{"enabled":true}"#);
    let changed = server.request(&server.token, "PATCH", &target, &json, enable);
    assert_eq!(changed.json()["status"]["stoppedReason"], Value::Null);
    assert_eq!(summary(&receiver.accepted(1)), [("file.created", "/a")]);
}

#[test]
fn the_user_who_changes_the_receiver_or_the_events_becomes_the_creator() {
    let server = server();
    let receiver = Receiver::start();
    let creator = server.user("webhook.manage file.list", "/");
    for (change, is_taken_over) in [
        (json!({"description": "x", "url": receiver.url()}), false),
        (json!({"url": format!("{}?other", receiver.url())}), true),
        (json!({"paths": ["/other/**"]}), true),
    ] {
        let hook = Hook::create_as(&server, &creator, &receiver.url(), json!({}));
        let target = format!("/webhooks/{}", hook.show(&server)["id"].as_str().unwrap());
        let changed = server
            .request(
                &server.token,
                "PATCH",
                &target,
                &[],
                change.to_string().as_bytes(),
            )
            .json();
        assert_eq!(
            changed["createdBy"] == server.keys()[1],
            is_taken_over,
            "{change}"
        );
    }
}

#[test]
fn a_new_secret_signs_beside_the_former_one() {
    let server = server();
    let receiver = Receiver::start();
    let hook = Hook::create(&server, &receiver, json!({}));
    hook.rotate(&server, &receiver);
    for attempt in receiver.attempts() {
        assert!(attempt.is_signed_with(&hook.secret));
    }
    assert!(!hook.show(&server).to_string().contains("whsec_"));
}

#[test]
fn a_webhook_sees_only_what_its_creator_sees() {
    let server = server();
    let receiver = Receiver::start();
    let token = server.user("webhook.manage file.list", "/customers/a");
    let wanted = json!({"ordered": true, "types": ["file.created", "file.deleted"], "paths": ["/in/**"]});
    let hook = Hook::create_as(&server, &token, &receiver.url(), wanted);
    for path in [
        "/in/1",
        "/customers/b/in/2",
        "/customers/a/3",
        "/customers/a/in/4",
    ] {
        server.put(path, b"");
    }
    // A move across the root shows no path outside it.
    let moves = json!({"Movelist": [
        {"from": "/in/1", "to": "/customers/a/in/5"},
        {"from": "/customers/a/in/4", "to": "/in/6"},
    ]});
    server.call("/api/move", moves);
    server.put("/customers/a/in/7", b"");
    let events = receiver.accepted(4);
    let expected = [
        ("file.created", "/in/4"),
        ("file.created", "/in/5"),
        ("file.deleted", "/in/4"),
        ("file.created", "/in/7"),
    ];
    assert_eq!(summary(&events), expected);
    assert!(!json!(events).to_string().contains("/in/6"));
    // The others do not see its webhook, unless their root contains its root.
    assert_eq!(hook.show(&server)["root"], "/");
    let stranger = server.user("webhook.manage file.list", "/customers/b");
    let listed = |token: &str| server.request(token, "GET", "/webhooks", &[], b"").json()["items"].clone();
    assert_eq!(listed(&stranger), json!([]));
    assert_eq!(listed(&server.token)[0]["root"], "/customers/a");
}

#[test]
#[ignore = "slow"]
fn events_keep_their_checksums_after_a_move_and_a_replacement() {
    let mut server = server();
    let receiver = Receiver::start();
    let hook = Hook::create(
        &server,
        &receiver,
        json!({"ordered": true, "types": ["file.created"]}),
    );
    hook.set(&server, json!({"enabled": false}));
    let mut expected = Vec::new();
    // The checksum of the large files is computed after their events.
    for (path, length) in [("/a", 1), ("/b", 2), ("/c", 200_000), ("/d", 200_001)] {
        server.put(path, &vec![7; length]);
        let entry = || server.call("/api/list/entries", json!({"path": path}));
        poll(|| entry()["items"][0]["checksum"] != "");
        expected.push(entry()["items"][0]["checksum"].clone());
    }
    let moves = json!([{"from": "/a", "to": "/e"}, {"from": "/c", "to": "/f"}]);
    server.call("/api/move", json!({"Movelist": moves}));
    ["/b", "/d"].iter().for_each(|path| server.put(path, b"new"));
    server.kill_and_restart();
    let checksums = |events: &[Value]| {
        let checksums = events.iter().map(|event| event["data"]["checksum"].clone());
        checksums.collect::<Vec<_>>()
    };
    assert_eq!(
        checksums(&read_all(&server, &hook.cursor, "types=file.created")),
        expected
    );
    hook.set(&server, json!({"enabled": true}));
    assert_eq!(checksums(&receiver.accepted(4)), expected);
    hook.call(&server, "POST", "/replay", &json!({"cursor": hook.cursor}));
    receiver.wait(|attempts| (attempts.len() >= 8).then_some(()));
    let repeated: Vec<_> = receiver.attempts()[4..]
        .iter()
        .map(|attempt| attempt.event())
        .collect();
    assert_eq!(checksums(&repeated), expected);
}
