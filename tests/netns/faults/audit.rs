//! Webhooks, mirrors and retention rules of the trial, and the final comparison with the history.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use filegrid_harness::ftp::PASSWORD;
use filegrid_harness::random_bytes;
use filegrid_harness::receiver::{Receiver, Reply};
use filegrid_test_history::{Access, MISSING};
use filegrid_test_s3::Store;
use serde_json::{Value, json};

use super::load::{Customer, DAMAGED, Load, PROBED, size_of, value_of};
use super::{now, wait};
use crate::netns::net::HUB;
use crate::netns::site::{Site, curl};

/// Length of the file whose bytes a fault changes: whole blocks, and that of no other file.
pub(super) const CANARY_BYTES: u64 = 1 << 20;

pub(super) fn canary() -> Vec<u8> {
    random_bytes(usize::try_from(CANARY_BYTES).unwrap(), 1)
}

/// Consumers of one association.
struct Subscription {
    receiver: Receiver,
    /// Position in the change feed at which the webhook has begun.
    cursor: String,
    mirror: String,
    rule: String,
}

/// Consumers of all associations, in the order of the customers.
pub(super) struct Consumers {
    pub bucket: Arc<Store>,
    pub endpoint: String,
    subscriptions: Vec<Subscription>,
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("{value}")).to_owned()
}

fn get(site: &Site, customer: &Customer, route: &str) -> Value {
    serde_json::from_slice(&site.request(1, &customer.token, route, &[])).unwrap()
}

/// Creates an association on the second node, and returns a token.
fn second_token(site: &Site) -> String {
    let created = site
        .operator(&[
            "association",
            "create",
            "second",
            "--home",
            &site.machines[1].id(),
        ])
        .unwrap();
    let key = text(&created["associationKey"]);
    let user = site
        .operator(&["api-user", "create", &key, "--scopes", "all"])
        .unwrap();
    let keys = json!({"AssociationKey": key, "AccessKey": user["accessKey"], "SecretKey": user["secretKey"]});
    text(&site.post(1, "", "/apiaccess/auth", &keys)["token"])
}

impl Consumers {
    pub(super) fn set_up(site: &Site) -> (Self, Vec<Customer>) {
        let bucket = Arc::new(Store::open(&site.directory.path().join("bucket")).unwrap());
        let listener = site.net.at(HUB, || TcpListener::bind("10.0.0.254:0").unwrap());
        let (endpoint, store) = (
            format!("http://{}", listener.local_addr().unwrap()),
            Arc::clone(&bucket),
        );
        std::thread::spawn(move || filegrid_test_s3::serve(&listener, None, &store));
        let canary_path = site.directory.path().join("canary");
        std::fs::write(&canary_path, canary()).unwrap();
        let set_up = |(name, token): (&str, String)| {
            let post = |route, body: Value| site.post(1, &token, route, &body);
            for directory in ["/inbox", "/files"] {
                post("/api/mkdir", json!({"Params": directory}));
            }
            site.request(1, &token, "/dav/canary", &["-T", canary_path.to_str().unwrap()]);
            let logins = [("reader", "RO"), ("writer", "RW")].map(|(name, rights)| {
                let account =
                    json!({"Username": name, "Password": PASSWORD, "Chroot": "/", "AccessRights": rights});
                text(&post("/ftpaccounts/create", account)["login"])
            });
            let receiver = site.net.at(HUB, || {
                Receiver::start_at("10.0.0.254", |_, _| Reply::Status(204))
            });
            post(
                "/webhooks",
                json!({"url": receiver.url(), "paths": ["/files/**", "/inbox/**"]}),
            );
            let target = json!({
                "name": "s3", "kind": "s3", "endpoint": endpoint, "bucket": "files",
                "accessKeyId": "id", "secretAccessKey": "secret",
            });
            let mirror = json!({"path": "/files", "target": post("/targets", target)["id"], "prefix": name});
            let rule = json!({"path": "/inbox", "action": "move", "to": "/files", "olderThanDays": 0});
            let (mirror, rule) = (
                text(&post("/mirrors", mirror)["id"]),
                text(&post("/retention", rule)["id"]),
            );
            let customer = Customer {
                name: name.to_owned(),
                token,
                logins,
                done: Default::default(),
                history: Mutex::default(),
                activities: Mutex::default(),
                answers: Mutex::new((now(), Duration::ZERO)),
            };
            let cursor = text(&get(site, &customer, "/events?cursor=now")["cursor"]);
            (
                Subscription {
                    receiver,
                    cursor,
                    mirror,
                    rule,
                },
                customer,
            )
        };
        let tokens = [("first", site.first_token()), ("second", second_token(site))];
        let (subscriptions, customers) = tokens.map(set_up).into_iter().unzip();
        (
            Self {
                bucket,
                endpoint,
                subscriptions,
            },
            customers,
        )
    }

    /// Starts the retention rules, unless they run or their group does not answer.
    pub(super) fn start_rules(&self, site: &Site, load: &Load) {
        for (Subscription { rule, .. }, customer) in self.subscriptions.iter().zip(&load.customers) {
            let (url, token) = (
                format!("http://10.0.0.1:8080/retention/{rule}/run"),
                &customer.token,
            );
            site.net
                .at(HUB, || curl(&["-X", "POST", &url, "--oauth2-bearer", token]));
        }
    }

    /// Asserts that files, events, webhooks and mirrors agree with what the clients have seen.
    pub(super) fn audit(&self, site: &Site, load: &Load) {
        for (subscription, customer) in self.subscriptions.iter().zip(&load.customers) {
            let done = customer
                .done
                .each_ref()
                .map(|count| count.load(Ordering::Relaxed));
            println!(
                "{}: successes by REST, WebDAV, FTP, FTPS, SFTP and SCP: {done:?}",
                customer.name
            );
            wait("the rule has moved all files", || {
                self.start_rules(site, load);
                site.post(
                    1,
                    &customer.token,
                    "/api/list/files",
                    &json!({"Params": "/inbox"}),
                ) == json!([])
            });
            let mirror = format!("/mirrors/{}", subscription.mirror);
            wait("the mirror is current", || {
                get(site, customer, &mirror)["status"]["isCurrent"] == true
            });
            self.check_files(site, customer);
            check_events(site, customer, subscription);
        }
    }

    /// Reads every file once more, lets the checker judge the history, and compares the mirror.
    fn check_files(&self, site: &Site, customer: &Customer) {
        let (mut history, mut count) = (customer.history.lock().unwrap(), 0);
        for path in history.paths().into_iter().filter(|path| path != PROBED) {
            let (name, begun) = (path.rsplit('/').next().unwrap(), history.begin());
            let (url, mut file) = (format!("http://10.0.0.2:8080/dav/files/{name}"), (0, Vec::new()));
            wait("a file can be read", || {
                file = site
                    .net
                    .at(HUB, || curl(&[&url, "--oauth2-bearer", &customer.token]));
                matches!(file.0, 200 | 404)
            });
            let bytes = (file.0 == 200).then_some(file.1);
            if let Some(bytes) = bytes.as_ref().filter(|bytes| value_of(bytes) == DAMAGED) {
                println!(
                    "{path} has {} bytes that no client has sent as a file",
                    bytes.len()
                );
            }
            history.end(
                &path,
                begun,
                Access::Read(bytes.as_deref().map_or(MISSING, value_of)),
            );
            count += usize::from(bytes.is_some());
            let object = self.bucket.content(&format!("{}/{name}", customer.name));
            assert!(object == bytes, "the mirror differs from {path}");
        }
        history.check().unwrap_or_else(|error| panic!("{error}"));
        let others = self
            .bucket
            .count_objects(&format!("{}/.filegrid/", customer.name));
        assert_eq!(
            self.bucket.count_objects(&format!("{}/", customer.name)) - others,
            count
        );
        println!(
            "{}: {} requests for {count} files are linearizable",
            customer.name,
            history.accesses().count()
        );
    }
}

/// Asserts that each confirmed upload has one event, and that the webhook agrees with the feed.
fn check_events(site: &Site, customer: &Customer, subscription: &Subscription) {
    let (mut events, mut cursor) = (Vec::new(), subscription.cursor.clone());
    loop {
        let page = get(site, customer, &format!("/events?cursor={cursor}"));
        cursor = text(&page["cursor"]);
        match page["items"].as_array().unwrap().as_slice() {
            [] => break,
            items => events.extend_from_slice(items),
        }
    }
    let sequences: Vec<u64> = events
        .iter()
        .map(|event| text(&event["sequence"]).parse().unwrap())
        .collect();
    assert!(
        sequences.windows(2).all(|pair| pair[1] == pair[0] + 1),
        "the feed has a gap"
    );
    check_history(site, customer, &events);
    events.retain(|event| {
        ["/files/", "/inbox/"]
            .iter()
            .any(|path| text(&event["subject"]).starts_with(path))
    });
    for (path, access) in customer.history.lock().unwrap().accesses() {
        if let Access::Write(value) = access
            && path != PROBED
        {
            let is_upload =
                |event: &&Value| event["subject"] == path && event["data"]["size"] == size_of(value);
            assert_eq!(
                events.iter().filter(is_upload).count(),
                1,
                "events of {path} with the value {value}"
            );
        }
    }
    let identity = |event: &Value| ["id", "sequence", "type", "subject"].map(|field| text(&event[field]));
    let expected: BTreeSet<_> = events.iter().map(identity).collect();
    wait("the webhook has all events", || {
        let attempts = subscription.receiver.attempts();
        let received: BTreeSet<_> = attempts
            .iter()
            .map(|attempt| identity(&serde_json::from_slice(&attempt.body).unwrap()))
            .collect();
        assert_eq!(
            received.difference(&expected).next(),
            None,
            "the feed lacks a delivered event"
        );
        received == expected
    });
    println!("{}: the webhook has all {} events", customer.name, expected.len());
}

/// Asserts that the history has each change once, and each download and login outside of its gaps.
fn check_history(site: &Site, customer: &Customer, feed: &[Value]) {
    let export = site.request(
        1,
        &customer.token,
        "/history",
        &["-H", "Accept: application/x-ndjson"],
    );
    let mut events: Vec<Value> = serde_json::Deserializer::from_slice(&export)
        .into_iter()
        .map(Result::unwrap)
        .collect();
    events.reverse();
    let changes: Vec<_> = events
        .iter()
        .filter(|event| event["sequence"].is_string())
        .map(|event| &event["id"])
        .collect();
    assert!(
        changes.ends_with(&Vec::from_iter(feed.iter().map(|event| &event["id"]))),
        "the history differs from the feed"
    );
    assert_eq!(
        changes.len(),
        text(&feed.last().unwrap()["sequence"]).parse::<usize>().unwrap()
    );
    let time_ms = |time: &Value| text(time).parse::<jiff::Timestamp>().unwrap().as_millisecond();
    let gaps = events.iter().filter(|event| event["type"] == "history.gap");
    let gaps: Vec<_> = gaps
        .map(|gap| (time_ms(&gap["data"]["from"]), time_ms(&gap["data"]["to"])))
        .collect();
    let (activities, mut lost) = (customer.activities.lock().unwrap(), 0);
    for done in &*activities {
        let (from, to) = done.period_ms;
        // The server notes a download after its client has ended.
        let is_it = |event: &Value| {
            done.fields
                .iter()
                .all(|(pointer, value)| event.pointer(pointer) == Some(value))
                && (from..to + 2000).contains(&time_ms(&event["time"]))
        };
        if !events.iter().any(is_it) {
            lost += 1;
            assert!(
                gaps.iter().any(|gap| gap.0 <= to + 2000 && from <= gap.1),
                "the history lacks {done:?}: {gaps:?}"
            );
        }
    }
    println!(
        "{}: the history lacks {lost} of {} downloads and logins, in {} gaps",
        customer.name,
        activities.len(),
        gaps.len()
    );
}
