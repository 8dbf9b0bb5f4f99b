//! Tests that a job cannot outlive the right of its node to run it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use filegrid_base::clock;
use filegrid_harness::receiver::{Receiver, Reply};
use filegrid_harness::until;
use serde_json::json;

use crate::cluster::member::Member;

/// Time for which the node stays cut off.
///
/// It begins at least 2 s after the first attempt of a delivery, so it covers the retry, which is due within 5.5 s.
const SILENCE: Duration = Duration::from_secs(4);

#[test]
#[ignore = "slow"]
#[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
fn a_webhook_sends_nothing_while_its_node_is_cut_off() {
    let mut member = Member::started();
    let mut server = member.node(&[("metadata_cut_off_s", "3"), ("webhook_networks", "127.0.0.0/8")]);
    server.allow_log("metadata cluster unreachable");
    let accepts = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&accepts);
    let receiver =
        Receiver::start_with(move |_, _| Reply::Status(if flag.load(Ordering::Relaxed) { 204 } else { 500 }));
    let webhook = json!({"url": receiver.url(), "types": ["file.created"]});
    // A busy machine may cut the node off for a moment.
    until(201, || server.json(&server.token, "/webhooks", &webhook));
    until(200, || server.upload(&[("f", "a", b"1")], None));
    let event = receiver.wait(|attempts| attempts.first().cloned()).event();

    member.stop();
    let keys = server.keys();
    let keys = json!({"AssociationKey": keys[0], "AccessKey": keys[1], "SecretKey": keys[2]});
    until(503, || server.json("", "/apiaccess/auth", &keys));
    let cut_off_s = clock::now_ms() / 1000;
    std::thread::sleep(SILENCE);
    // An attempt may arrive late, so the time of its signature counts.
    for attempt in receiver.attempts() {
        let sent_s: i64 = attempt.field("webhook-timestamp").parse().unwrap();
        assert!(sent_s <= cut_off_s, "sent at {sent_s}, cut off since {cut_off_s}");
    }

    accepts.store(true, Ordering::Relaxed);
    member.start();
    assert_eq!(receiver.accepted(1)[0]["id"], event["id"]);
}
