//! Tests of receivers that fail: events are sent until they are accepted, and others are not delayed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use filegrid_harness::receiver::{Attempt, Receiver, Reply};
use filegrid_harness::{Server, poll, poll_eq};
use serde_json::{Value, json};

use crate::events::hook::{Hook, events_until_now, server, summary};

/// Starts a receiver with this response until the flag is set. Then it accepts all events.
fn receiver_until(reply: Reply) -> (Receiver, Arc<AtomicBool>) {
    let accepts = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&accepts);
    let receiver = Receiver::start_with(move |_, _| {
        if flag.load(Ordering::Relaxed) {
            Reply::Status(200)
        } else {
            reply.clone()
        }
    });
    (receiver, accepts)
}

#[test]
#[ignore = "slow"]
fn events_are_sent_again_until_they_are_accepted() {
    let server = server();
    // All receivers wait at the same time for the first retry, five seconds later.
    let failures = [Reply::Status(500), Reply::Close];
    let failing: Vec<_> = failures
        .into_iter()
        .map(|failure| {
            let respond = move |_: &Attempt, earlier| match earlier {
                0 => failure.clone(),
                _ => Reply::Status(204),
            };
            let receiver = Receiver::start_with(respond);
            (Hook::create(&server, &receiver, json!({})), receiver)
        })
        .collect();
    let ordered = Receiver::start_with(|attempt, earlier| {
        let fails = earlier == 0 && attempt.event()["subject"] == "/0";
        Reply::Status(if fails { 503 } else { 204 })
    });
    Hook::create(&server, &ordered, json!({"ordered": true}));
    let paths = ["/0", "/1", "/2", "/3"];
    paths.iter().for_each(|path| server.put(path, b""));
    for (hook, receiver) in &failing {
        let mut events = receiver.accepted(paths.len());
        events.sort_by_key(|event| event["sequence"].to_string());
        assert_eq!(summary(&events), paths.map(|path| ("file.created", path)));
        let attempts = receiver.attempts();
        for attempt in &attempts {
            assert!(attempt.is_signed_with(&hook.secret));
            let first = attempts
                .iter()
                .find(|other| other.event()["id"] == attempt.event()["id"]);
            assert_eq!(first.unwrap().body, attempt.body);
        }
    }
    assert_eq!(
        summary(&events_until_now(&server, &ordered)),
        paths.map(|path| ("file.created", path))
    );
}

#[test]
#[ignore = "slow"]
fn events_are_sent_again_after_a_restart() {
    let mut server = server();
    let (receiver, accepts) = receiver_until(Reply::Status(500));
    let hook = Hook::create(&server, &receiver, json!({}));
    server.put("/a", b"");
    hook.failed_delivery(&server);
    // A start makes failed deliveries due at once.
    accepts.store(true, Ordering::Relaxed);
    server.kill_and_restart();
    assert_eq!(summary(&receiver.accepted(1)), [("file.created", "/a")]);
}

#[test]
fn a_receiver_can_request_a_pause() {
    let server = server();
    let (receiver, accepts) = receiver_until(Reply::Field(503, "Retry-After", "3600".to_owned()));
    let hook = Hook::create(&server, &receiver, json!({"ordered": true}));
    ["/a", "/b"].iter().for_each(|path| server.put(path, b""));
    let delivery = hook.failed_delivery(&server);
    let time = |value: &Value| value.as_i64().unwrap();
    let pause_ms = time(&delivery["nextAttemptAt"]) - time(&delivery["attempts"][0]["sentAt"]);
    assert!(pause_ms >= 3_600_000, "{delivery}");
    poll_eq!(hook.show(&server)["status"]["delayedBy"], delivery["id"]);
    // A retry on request does not wait.
    accepts.store(true, Ordering::Relaxed);
    hook.retry(&server, &delivery);
    let expected = [("file.created", "/a"), ("file.created", "/b")];
    assert_eq!(summary(&receiver.accepted(2)), expected);
}

#[test]
fn a_receiver_that_is_gone_disables_its_webhook() {
    let server = server();
    let (receiver, accepts) = receiver_until(Reply::Status(410));
    let hook = Hook::create(&server, &receiver, json!({"ordered": true}));
    server.put("/a", b"");
    poll_eq!(hook.show(&server)["enabled"], false);
    let shown = hook.show(&server);
    assert!(shown["disabledReason"].is_string(), "{shown}");
    let result = hook.call(&server, "POST", "/test", &Value::Null);
    assert_eq!(result["status"], 410, "{result}");
    server.put("/b", b"");
    accepts.store(true, Ordering::Relaxed);
    hook.set(&server, json!({"enabled": true}));
    assert_eq!(hook.show(&server)["disabledReason"], Value::Null);
    let expected = [("file.created", "/a"), ("file.created", "/b")];
    assert_eq!(summary(&events_until_now(&server, &receiver)), expected);
}

#[test]
fn a_former_receiver_does_not_disable_a_webhook() {
    let server = server();
    let (is_asked, is_replaced) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
    let (asked, replaced) = (Arc::clone(&is_asked), Arc::clone(&is_replaced));
    let former = Receiver::start_with(move |_, _| {
        asked.store(true, Ordering::Relaxed);
        poll(|| replaced.load(Ordering::Relaxed));
        Reply::Status(410)
    });
    let hook = Hook::create(&server, &former, json!({}));
    server.put("/a", b"");
    poll(|| is_asked.load(Ordering::Relaxed));
    let receiver = Receiver::start();
    hook.set(&server, json!({"url": receiver.url()}));
    is_replaced.store(true, Ordering::Relaxed);
    assert_eq!(summary(&receiver.accepted(1)), [("file.created", "/a")]);
    assert_eq!(hook.show(&server)["enabled"], true);
}

#[test]
#[ignore = "slow"]
fn redirects_are_not_followed() {
    let server = server();
    let target = Receiver::start();
    let (receiver, _) = receiver_until(Reply::Field(307, "Location", target.url()));
    let hook = Hook::create(&server, &receiver, json!({}));
    server.put("/a", b"");
    let delivery = hook.failed_delivery(&server);
    assert_eq!(delivery["attempts"][0]["status"], 307);
    assert!(target.attempts().is_empty());
}

#[test]
fn loopback_is_refused_unless_the_operator_allows_it() {
    let server = Server::start();
    let receiver = Receiver::start();
    let url = receiver.url();
    let (_, port_and_path) = url.rsplit_once(':').unwrap();
    let hooks = [
        "127.0.0.1",
        "localhost",
        "0.0.0.0",
        "2130706433",
        "[::1]",
        "[::ffff:127.0.0.1]",
    ]
    .map(|host| Hook::create_for(&server, &format!("http://{host}:{port_and_path}"), json!({})));
    server.put("/a", b"");
    for hook in &hooks {
        let attempt = &hook.failed_delivery(&server)["attempts"][0];
        assert_eq!(attempt["status"], Value::Null, "{attempt}");
        assert!(attempt["error"].is_string(), "{attempt}");
    }
    assert!(receiver.attempts().is_empty());
}

#[test]
#[ignore = "slow"]
fn a_dead_receiver_delays_no_other() {
    let server = server();
    let (hanging, _) = receiver_until(Reply::Hang);
    let hooks: Vec<_> = (0..10)
        .map(|_| Hook::create(&server, &hanging, json!({})))
        .collect();
    // Nothing listens on this port.
    Hook::create_for(&server, "http://127.0.0.1:1/", json!({}));
    let receiver = Receiver::start();
    Hook::create(&server, &receiver, json!({}));
    let paths: Vec<_> = (0..20).map(|number| format!("/{number}")).collect();
    paths.iter().for_each(|path| server.put(path, b""));
    receiver.accepted(paths.len());
    // The others still wait for a response to their first request.
    for hook in &hooks {
        poll(|| hook.show(&server)["status"]["pending"].as_u64() > Some(0));
    }
}
