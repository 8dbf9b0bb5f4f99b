//! Tests of the list of nodes, and of draining a node.

use filegrid_harness::{Server, poll, poll_eq, until};
use serde_json::{Value, json};

use crate::cluster::member::{Member, event_of};

fn nodes(server: &Server) -> Vec<Value> {
    let output = server.operator_client().list_nodes().unwrap().json;
    output["nodes"].as_array().unwrap().clone()
}

fn node_of(server: &Server) -> u64 {
    event_of(&server.json(&server.token, "/api/mkdir", &json!({"Params": "/here"}))).node
}

#[test]
#[ignore = "slow"]
fn a_drained_node_serves_what_it_has_and_gets_no_more() {
    let member = Member::started();
    let server = member.node(&[("public_url", "https://one.example.com/")]);
    server.put("/kept", b"before");
    let id = format!("{:016x}", node_of(&server));
    poll(|| {
        nodes(&server)
            .iter()
            .any(|known| known["public_url"] == "https://one.example.com")
    });
    let all = nodes(&server);
    assert_eq!(all.len(), 1, "{all:?}");
    assert_eq!(all[0]["id"], id);
    assert_eq!(
        (&all[0]["associations"], &all[0]["drained"]),
        (&json!(1), &json!(false))
    );
    poll(|| nodes(&server)[0]["heard_ms"].as_i64().is_some());

    let create = || {
        let name = json!({"Name": "another"});
        server.ask_admin(server.operator_token(), "POST", "/admin/associations", &name)
    };
    let operator = server.operator_client();
    operator.drain(&id, true).unwrap();
    let unready = until(503, || server.probe("/readyz"));
    assert!(unready.text().contains("drained"), "{}", unready.text());
    let refused = create();
    refused.is_problem(409);
    assert!(refused.text().contains("drained"), "{}", refused.text());
    assert_eq!(server.get("/kept").text(), "before");
    server.put("/more", b"after");
    assert_eq!(nodes(&server)[0]["drained"], true);

    operator.drain(&id, false).unwrap();
    until(200, || server.probe("/readyz"));
    assert_eq!(create().status, 201);
    poll_eq!(nodes(&server)[0]["associations"], 2);
}

#[test]
fn what_is_no_url_is_said_where_it_is_set() {
    let member = Member::started();
    let mut server = member.node(&[("public_url", "one.example.com")]);
    server.expect_log("cannot announce this node to the metadata cluster");
    poll(|| server.log().contains("public_url"));
}
