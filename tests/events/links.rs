//! Tests of signed links in events: uploads with a reference, and URLs of files for webhooks.

use filegrid_harness::receiver::Receiver;
use serde_json::{Value, json};

use crate::events::hook::{Hook, events_until_now, server};

#[test]
fn an_event_has_the_reference_of_its_link_and_a_url_of_the_file() {
    let server = server();
    let receiver = Receiver::start();
    let wanted = json!({"types": ["file.created", "file.deleted"], "ordered": true, "link": true});
    let hook = Hook::create(&server, &receiver, wanted);
    assert_eq!(hook.show(&server)["link"], true);
    let path = |url: &Value| {
        let url = url.as_str().unwrap();
        url.strip_prefix("http://localhost").unwrap().to_owned()
    };
    let link = json!({"method": "upload", "paths": ["/in"], "fileName": "a", "reference": "order 7"});
    let link = server.json(&server.token, "/api/links", &link).json();
    let stored = server.request("", "PUT", &path(&link["url"]), &[], b"content");
    assert_eq!(stored.status, 200, "{}", stored.text());
    server.put("/b", b"other");
    server.call("/api/delete", json!({"Filelist": ["/b"]}));
    let events = events_until_now(&server, &receiver);
    let [by_link, by_token, deleted] = events.as_slice() else {
        panic!("{events:?}");
    };
    let data = &by_link["data"];
    assert_eq!(data["reference"], "order 7");
    let owner = json!({"kind": "user", "name": server.keys()[1]});
    assert_eq!(
        data["actor"],
        json!({"kind": "link", "name": link["id"], "onBehalfOf": owner})
    );
    assert_eq!(by_token["data"].get("reference"), None);
    assert_eq!(deleted["data"].get("url"), None);
    let file = server.request("", "GET", &path(&data["url"]), &[], b"");
    assert_eq!(file.text(), "content");
    // The URL is only for the receiver.
    let feed = server.request(&server.token, "GET", "/events", &[], b"");
    assert!(!feed.text().contains("/l/"), "{}", feed.text());
    hook.set(&server, json!({"link": null}));
    assert_eq!(hook.show(&server)["link"], false);
}
