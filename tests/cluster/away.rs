//! Tests of nodes without a connection to the metadata cluster.

use std::io::Write as _;

use filegrid_harness::ftp::Ftp;
use filegrid_harness::sftp::{NAME, OK, PASSWORD, PUT, Sftp};
use filegrid_harness::{Server, random_bytes, until};
use serde_json::json;

use crate::cluster::member::{Member, event_of, old_registry, tree_with};

#[test]
#[ignore = "slow"]
fn a_node_takes_nothing_before_it_is_let_in_and_goes_on_afterwards() {
    let mut member = Member::new();
    let mut before = Server::start_with(&[("secrets_key", &member.secrets_key())]);
    before.terminate();
    assert!(before.wait_for_end().success());
    let mut server = member.second_node(&before, &[], Some(&old_registry(&before)));
    server.allow_log("metadata cluster unreachable");
    let refused = server.upload(&[("f", "early", b"1")], None);
    refused.is_problem(503);
    assert!(refused.field("retry-after").is_some());
    let listing = server.json(&server.token, "/api/list/tree", &json!({}));
    listing.is_problem(503);
    member.start();
    until(200, || server.upload(&[("f", "first", b"1")], None));
    let second = event_of(&server.upload(&[("f", "second", b"2")], None));
    assert_eq!(tree_with(&server, second), ["/", "/first", "/second"]);
    member.stop();
    let third = event_of(&server.upload(&[("f", "third", b"3")], None));
    let files = server.call("/api/list/files", json!({"Params": "/"}));
    assert_eq!(
        files.as_array().unwrap().len(),
        3,
        "the local tree must have the new file"
    );
    // An admitted node starts and accepts changes without the cluster.
    server.stop_and_restart();
    let fourth = event_of(&server.upload(&[("f", "fourth", b"4")], None));
    assert_eq!(fourth.sequence, third.sequence + 1);
    server
        .json(&server.token, "/api/list/tree", &json!({}))
        .is_problem(503);
    member.start();
    let all = ["/", "/first", "/fourth", "/second", "/third"];
    assert_eq!(tree_with(&server, fourth), all);
    server.kill_and_restart();
    assert_eq!(tree_with(&server, fourth), all);
    let producer = member.store().producer(fourth.node, fourth.log).unwrap();
    assert_eq!(producer.rejected, 0);
}

#[test]
#[ignore = "slow"]
fn unshipped_changes_are_limited() {
    let mut member = Member::started();
    let mut server = member.node(&[("unshipped_max_mib", "20")]);
    server.allow_log("metadata cluster unreachable");
    server.put("/kept", b"before");
    server.add_account(NAME, PASSWORD, "/", "RW");
    member.stop();
    let payload = random_bytes(100 << 10, 1);
    let mut last = None;
    let mut taken = 0;
    let refused = until(503, || {
        let answer = server.upload(&[("f", &format!("f{taken}"), &payload)], None);
        if answer.status == 200 {
            taken += 1;
            last = Some(event_of(&answer));
        }
        answer
    });
    assert!(refused.field("retry-after").is_some());
    refused.is_problem(503);
    assert!(taken * payload.len() >= 12 << 20, "{taken}");
    let unready = server.probe("/readyz");
    assert_eq!(unready.status, 503);
    assert!(
        unready.text().contains("are not shipped to the metadata cluster"),
        "{}",
        unready.text()
    );
    server
        .json(&server.token, "/api/mkdir", &json!({"Params": "/d"}))
        .is_problem(503);
    assert_eq!(server.get("/kept").text(), "before");
    server
        .json(&server.token, "/api/delete", &json!({"Filelist": ["/kept"]}))
        .is_problem(503);
    // The other protocols refuse changes too, but serve existing files.
    let mut client = Ftp::connect(&server);
    client.expect(&format!("USER {NAME}"), 331);
    client.expect(&format!("PASS {PASSWORD}"), 230);
    client.expect("MKD /d", 450);
    client.expect("DELE /kept", 450);
    assert_eq!(client.download("RETR /kept"), b"before");
    let mut data = client.begin("STOR /up");
    data.write_all(b"1").unwrap();
    data.end();
    drop(data);
    client.expect_reply(450);
    let mut sftp = Sftp::start(&server);
    let opened = sftp.try_open("/up", PUT);
    let statuses = opened.map(|open| [sftp.write(&open, 0, b"1"), sftp.close(&open)]);
    assert_ne!(statuses, Ok([OK, OK]));
    assert_eq!(sftp.get("/kept"), b"before");
    server.get("/up").is_problem(404);
    member.start();
    until(200, || {
        server.json(&server.token, "/api/mkdir", &json!({"Params": "/d"}))
    });
    until(200, || server.probe("/readyz"));
    let tree = tree_with(&server, last.unwrap());
    assert_eq!(tree.len(), taken + 3, "{tree:?}");
    assert!(tree.contains(&"/kept".to_owned()));
}

#[test]
#[ignore = "slow"]
fn waiting_for_an_unknown_change_times_out() {
    let member = Member::started();
    let server = member.node(&[]);
    let mut never = event_of(&server.upload(&[("f", "a", b"1")], None));
    never.sequence += 1000;
    let late = server.json(
        &server.token,
        "/api/list/tree",
        &json!({"After": never.to_string()}),
    );
    late.is_problem(503);
    assert!(late.field("retry-after").is_some());
    for wrong in ["", "soon", "1-2-3", "0000000000000007-0-0"] {
        let refused = server.json(&server.token, "/api/list/tree", &json!({"After": wrong}));
        refused.is_problem(400);
        assert!(refused.text().contains("After"), "{}", refused.text());
    }
}
