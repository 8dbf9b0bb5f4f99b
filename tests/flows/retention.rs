//! Flows whose sources a retention rule cleans up.

use filegrid_harness::{Server, poll};
use serde_json::{Value, json};

use super::flow::{Flow, send};

#[test]
#[ignore = "slow"]
fn retention_spares_the_source_of_an_unfinished_job() {
    let server = Server::start();
    server.put("/out/a.txt", b"older");
    let settings =
        json!({"from": {"path": "/in"}, "to": {"path": "/out"}, "match": "*.txt", "ifExists": "fail"});
    let flow = Flow::create(&server, settings);
    server.put("/in/a.txt", b"payment");
    server.put("/in/b.log", b"1");
    flow.wait_for_job(&server, "failed");
    let rule = json!({"path": "/in", "action": "delete", "olderThanDays": 0});
    let rule = send(&server, "POST", "/retention", &rule).json();
    let rule = format!("/retention/{}", rule["id"].as_str().unwrap());
    send(&server, "POST", &format!("{rule}/run"), &Value::Null);
    let run = || send(&server, "GET", &format!("{rule}/runs/1"), &Value::Null);
    poll(|| run().json()["endedAt"].is_i64());
    assert!(run().text().contains("a flow has not finished with it"));
    assert_eq!(
        ["/in/a.txt", "/in/b.log"].map(|path| server.get(path).status),
        [200, 404]
    );
}
