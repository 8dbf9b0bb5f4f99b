//! Tests of a cluster in which a node is down.

use filegrid_harness::sftp::{NAME, PASSWORD};
use filegrid_harness::{poll, poll_eq};
use serde_json::Value;

use crate::cluster::relay::Pair;
use crate::cluster::relay_sftp::client;

#[test]
#[ignore = "slow"]
fn a_node_that_is_down_is_shown_and_gets_no_association() {
    let mut pair = Pair::start();
    pair.other.stop_in_order();
    let (home, operator) = (&pair.home, pair.home.operator_client());
    poll_eq!(operator.list_nodes().unwrap().text.matches(", down").count(), 1);
    let nodes = home
        .ask_admin(home.operator_token(), "GET", "/admin/nodes", &Value::Null)
        .json();
    let nodes = nodes["items"].as_array().unwrap();
    let node = |is_down: bool| nodes.iter().find(|node| node["isDown"] == is_down).unwrap();
    assert_eq!(node(true)["associations"], 0);
    let created = operator.create_association("Acme", None, None, 0).unwrap().json;
    assert_eq!(created["home"], node(false)["id"]);

    operator.drain(node(false)["id"].as_str().unwrap(), true).unwrap();
    let refused = operator.create_association("Other", None, None, 0).err().unwrap();
    assert!(refused.contains("down or drained"), "{refused}");
    pair.other.start_again();
    poll(|| !operator.list_nodes().unwrap().text.contains(", down"));
}

#[test]
#[ignore = "needs sftp"]
fn sftp_names_the_home_node_that_is_down() {
    let mut pair = Pair::start();
    pair.home.add_account(NAME, PASSWORD, "/", "RW");
    let mut command = client(&pair.other, "sftp");
    // The client is quiet otherwise.
    command.args(["-v", &format!("{NAME}@127.0.0.1")]);
    poll(|| command.output().unwrap().status.success());
    pair.home.stop_in_order();
    let output = command.output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains("has the files, does not answer"), "{said}");
}
