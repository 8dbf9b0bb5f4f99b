//! Events about quotas that are nearly used up.

use filegrid_harness::receiver::Receiver;
use filegrid_harness::request;
use serde_json::{Value, json};

use crate::limits::quota::{server_with, upload};

#[test]
fn an_event_reports_80_and_100_percent_once() {
    let settings = [("webhook_networks", "127.0.0.0/8")];
    let server = server_with(&settings, &json!({"maxBytes": 1000}));
    let receiver = Receiver::start();
    let webhook = json!({"url": receiver.url(), "types": ["quota.reached"]});
    assert_eq!(server.json(&server.token, "/webhooks", &webhook).status, 201);
    let mut feed = server.connect();
    let target = "/events?cursor=now&types=quota.reached&wait=30";
    feed.send(&request(&server.token, "GET", target, &[], b""));
    assert_eq!(upload(&server, "a", &[7; 799]).status, 200);
    assert_eq!(upload(&server, "b", &[7; 1]).status, 200);
    let data = |percent: u8| json!({"limit": "maxBytes", "percent": percent, "account": null});
    let percentages = |events: &[Value]| {
        let data = events.iter().map(|event| event["data"].clone());
        data.collect::<Vec<_>>()
    };
    assert_eq!(percentages(&receiver.accepted(1)), [data(80)]);
    let page = feed.reply("GET").json();
    assert_eq!(percentages(page["items"].as_array().unwrap()), [data(80)]);
    // Further uploads between the two percentages cause no event.
    assert_eq!(upload(&server, "c", &[7; 100]).status, 200);
    assert_eq!(upload(&server, "d", &[7; 100]).status, 200);
    assert_eq!(percentages(&receiver.accepted(2)), [data(80), data(100)]);
}
