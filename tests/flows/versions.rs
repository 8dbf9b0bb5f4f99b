//! Versions that are replaced while a flow owes them, and the markers that announce them.

use filegrid_harness::ftp::{self, Ftp};
use filegrid_harness::limits::set_limits;
use filegrid_harness::sftp::{self, Sftp};
use filegrid_harness::{Server, poll_eq, random_bytes};
use serde_json::{Value, json};

use super::flow::{Flow, events, send, wait_for_events};
use super::local::{rename, routing, wait_for_files};
use super::remote::NEVER;

const SFTP_REMOVE: u8 = 13;

fn health(server: &Server, flow: &Flow) -> Value {
    flow.send(server, "GET", "").json()["status"]["health"].take()
}

/// Returns the entries of the bin with a path, the newest first.
pub(super) fn in_bin(server: &Server, path: &str) -> Vec<Value> {
    let bin = send(server, "GET", "/bin", &Value::Null).json();
    bin["items"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|entry| entry["path"] == path)
        .cloned()
        .collect()
}

#[test]
fn a_replaced_version_is_reported_and_can_be_sent_from_the_bin() {
    let server = Server::start();
    let flow = Flow::create(&server, routing(json!({"schedule": NEVER})));
    server.put("/in/pay.xml", b"morning");
    server.put("/in/pay.tmp", b"evening");
    let moved = server.request(
        &server.token,
        "MOVE",
        "/dav/in/pay.tmp",
        &[("Destination", "/dav/in/pay.xml")],
        b"",
    );
    assert_eq!(moved.status, 204, "{}", moved.text());
    let summary = wait_for_events(&server, "flow.superseded", 1).remove(0);
    assert_eq!(
        summary["versions"],
        json!([{"path": "/in/pay.xml", "size": 7, "isInBin": true}])
    );
    poll_eq!(health(&server, &flow)["owed"]["count"], 1);

    server.call("/api/delete", json!({"Filelist": ["/in/pay.xml"]}));
    poll_eq!(
        health(&server, &flow)["owed"],
        json!({"count": 0, "oldestAt": null})
    );
    let entry = in_bin(&server, "/in/pay.xml").remove(1);
    assert_eq!(entry["superseded"], true);
    let restore = format!("/bin/{}/restore", entry["id"].as_str().unwrap());
    assert_eq!(
        send(&server, "POST", &restore, &json!({"to": "/in/first.xml"})).status,
        200
    );
    flow.run(&server);
    wait_for_files(&server, &["/in/first.xml", "/out/first.xml"]);
    assert_eq!(server.get("/out/first.xml").body, b"morning");
    assert_eq!(events(&server, "flow.failed"), [] as [Value; 0]);
}

#[test]
fn a_device_that_rewrites_its_file_is_not_refused_and_displaces_nothing() {
    let server = Server::start();
    set_limits(&server, None, &json!({"maxBytes": 2000}));
    Flow::create(&server, routing(json!({"schedule": NEVER})));
    server.put("/deleted.txt", &[0; 100]);
    server.call("/api/delete", json!({"Filelist": ["/deleted.txt"]}));
    for (payment, sizes) in [(1, 0..0), (2, 100..140), (3, 140..180)] {
        server.put("/in/pay.xml", &[payment; 200]);
        sizes.for_each(|size| server.put("/in/camera.jpg", &vec![0; size]));
    }
    assert_eq!(
        ["/deleted.txt", "/in/pay.xml"].map(|path| in_bin(&server, path).len()),
        [1, 2]
    );
    wait_for_events(&server, "flow.superseded", 1);
}

#[test]
fn held_versions_count_for_the_quota_and_pass_to_an_equal_flow() {
    let mut server = Server::start();
    set_limits(&server, None, &json!({"maxBytes": 1_000_000}));
    let settings = routing(json!({
        "everyVersion": true, "schedule": NEVER, "ifExists": "rename", "after": "move", "donePath": "/done",
    }));
    let flow = Flow::create(&server, settings.clone());
    let versions = [1, 2, 3].map(|seed| random_bytes(300_000, seed));
    versions.iter().for_each(|bytes| server.put("/in/pay.xml", bytes));
    assert_eq!(
        server.upload(&[("f", "other.bin", &versions[0])], None).status,
        507
    );
    assert_eq!(send(&server, "DELETE", "/bin", &Value::Null).status, 204);
    set_limits(&server, None, &json!({"maxBytes": null}));
    server.stop_and_restart();
    poll_eq!(health(&server, &flow)["owed"]["count"], 3);

    assert_eq!(flow.send(&server, "DELETE", "").status, 204);
    Flow::create(&server, settings).run(&server);
    let delivered = wait_for_events(&server, "flow.succeeded", 3);
    for (event, bytes) in delivered.iter().zip(&versions) {
        let result = event["results"][0]["path"].as_str().unwrap();
        for path in [result.to_owned(), result.replace("/out", "/done")] {
            assert!(server.get(&path.replace(' ', "%20")).body == *bytes, "{path}");
        }
    }
}

#[test]
fn a_marker_may_come_first_but_announces_only_one_version() {
    let server = Server::start();
    let settings =
        json!({"from": {"path": "/in", "marker": ".done"}, "ifExists": "replace", "alertAfterSeconds": 5});
    let flow = Flow::create(&server, routing(settings));
    server.put("/in/pay.csv.done", b"");
    server.put("/in/pay.csv", b"monday");
    wait_for_events(&server, "flow.succeeded", 1);
    rename(&server, "/in/pay.csv", "/monday.csv");
    server.put("/in/pay.csv", b"tues");
    poll_eq!(health(&server, &flow)["stage"], "marker");
    server.put("/in/pay.csv", b"tuesday");
    server.put("/in/pay.csv.done", b"");
    assert_eq!(
        wait_for_events(&server, "flow.succeeded", 2)[1]["source"]["size"],
        7
    );
    poll_eq!(health(&server, &flow)["state"], "working");
}

#[test]
fn a_deleted_file_is_reported_and_marked_and_is_sent_if_it_is_restored() {
    let server = Server::start();
    ftp::account(&server, ftp::NAME, "/in", "RW");
    let settings = json!({"schedule": NEVER, "everyVersion": true, "ifExists": "rename", "after": "delete"});
    let flow = Flow::create(&server, routing(settings));
    let paths = ["/in/dav.xml", "/in/ftp.xml", "/in/rest.xml", "/in/sftp.xml"];
    paths.iter().for_each(|path| server.put(path, b"1"));
    server.put("/in/unfinished.xml.writing", b"1");
    assert_eq!(
        send(&server, "DELETE", "/dav/in/dav.xml", &Value::Null).status,
        204
    );
    Ftp::login(&server).expect("DELE ftp.xml", 250);
    server.call("/api/delete", json!({"Filelist": ["/in/rest.xml"]}));
    assert_eq!(Sftp::start(&server).path(SFTP_REMOVE, "/sftp.xml"), sftp::OK);
    // A summary between two deletions would delay the next one by 15 minutes, unless the flow starts again.
    flow.change(&server, json!({"description": "edited"}));
    let versions = |summary: &Value| summary["versions"].as_array().unwrap().clone();
    poll_eq!(
        Vec::from_iter(events(&server, "flow.superseded").iter().flat_map(versions)),
        paths.map(|path| json!({"path": path, "size": 1, "isInBin": true, "isDeleted": true}))
    );
    let entries = paths.map(|path| in_bin(&server, path).remove(0));
    assert!(
        entries.iter().all(|entry| entry["withdrawn"] == true),
        "{entries:?}"
    );

    let restore = format!("/bin/{}/restore", entries[1]["id"].as_str().unwrap());
    assert_eq!(send(&server, "POST", &restore, &json!({})).status, 200);
    flow.run(&server);
    wait_for_files(&server, &["/in/unfinished.xml.writing", "/out/ftp.xml"]);
}
