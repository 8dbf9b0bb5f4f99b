//! Tests of the cluster version that need no earlier release. `upgrade::cluster` has those that do.

use std::path::Path;

use filegrid_common::cluster_version::Level;
use filegrid_common::registry::{RegistryCommand, Row};
use filegrid_common::rpc::{Destination, Dialer, Identity};
use filegrid_harness::{Server, poll};
use filegrid_meta::cluster_state::StoreCommand;
use filegrid_meta::raft::Client;
use serde_json::{Value, json};

use crate::cluster::member::{Member, old_registry};

fn is_marked(data: &Path) -> bool {
    std::fs::read_to_string(data.join("version")).unwrap() == format!("{}.0\n", Level::OWN)
}

/// Returns a stopped single server whose data has no cluster version, like that of an earlier release.
fn upgraded_server() -> Server {
    let mut server = Server::start();
    server.stop_in_order();
    let registry = old_registry(&server).to_string();
    std::fs::write(server.data().join("registry.json"), registry).unwrap();
    std::fs::remove_file(server.data().join("version")).unwrap();
    std::fs::remove_dir_all(server.data().join("meta")).unwrap();
    server
}

fn join(server: &mut Server, member: &Member) {
    server.allow_log("metadata cluster unreachable");
    server.set("metadata_members", &member.name());
    server.set("metadata_secret_file", &member.secret());
    server.set("relay", "127.0.0.1:0");
    server.start_again();
    poll(|| member.store().registry().nodes().len() == 1);
}

#[test]
#[ignore = "slow"]
fn a_new_server_and_a_new_cluster_begin_with_the_newest_version() {
    let member = Member::started();
    for server in [Server::start(), member.node(&[])] {
        let shown = server.operator_client().show_version().unwrap().json;
        assert_eq!(shown["version"], json!(Level::OWN));
        assert!(is_marked(server.data()));
    }
    poll(|| is_marked(member.data()));
}

#[test]
#[ignore = "slow"]
fn an_upgraded_server_keeps_its_version_until_the_operator_raises_it() {
    let mut server = upgraded_server();
    server.start_again();
    server.add_account("anna", "correct horse", "/", "RW");
    let shown = server.operator_client().show_version().unwrap();
    assert_eq!(shown.json["version"], json!(Level::BASE));
    assert_eq!(shown.json["nodes"][0]["level"], json!(Level::OWN));
    assert!(shown.text.contains("`cluster raise-version`"), "{}", shown.text);
    assert!(!is_marked(server.data()) && !is_marked(&server.data().join("meta")));

    let raised = server.ask_admin(
        server.operator_token(),
        "POST",
        "/admin/cluster-version/raise",
        &Value::Null,
    );
    assert_eq!(raised.json()["version"], json!(Level::OWN));
    assert!(is_marked(server.data()));
    server.kill_and_restart();
    let again = server.operator_client().raise_version().unwrap();
    assert_eq!(again.json["version"], json!(Level::OWN));
}

#[test]
#[ignore = "slow"]
fn a_server_brings_its_version_into_an_empty_cluster() {
    let (member, mut server) = (Member::started(), Server::start());
    server.stop_in_order();
    server.expect_log("sending the copy of this node");
    join(&mut server, &member);
    assert_eq!(member.store().registry().cluster_version(), Level::OWN);
}

#[test]
#[ignore = "slow"]
fn a_silent_node_prevents_the_raise_until_it_is_removed() {
    let (member, mut server) = (Member::started(), upgraded_server());
    join(&mut server, &member);
    member.propose(&StoreCommand::Registry(import(Vec::new())));
    let named = "node 0000000000000007 does not report its version";
    member.refuses(member.operator().raise_version(), named);
    let refused = server.operator_client().raise_version().unwrap_err();
    assert!(refused.contains(named), "{refused}");
    assert_eq!(member.store().registry().cluster_version(), Level::BASE);

    member.wait(member.operator().remove_node(7, None));
    let raised = server.operator_client().raise_version().unwrap().json;
    assert_eq!(raised["version"], json!(Level::OWN));
    assert_eq!(raised["nodes"].as_array().unwrap().len(), 1, "{raised}");
}

#[test]
#[ignore = "slow"]
fn a_member_refuses_a_command_above_the_cluster_version() {
    let member = Member::started();
    let node = Identity::node("0000000000000007");
    let dialer = Dialer::new(
        "filegrid",
        node.clone(),
        member.credentials().load(&node).unwrap(),
    );
    let address = member.address().to_string();
    let client = Client::new(dialer, vec![Destination { member: 1, address }]);
    let command = StoreCommand::Registry(import(vec![Row::ClusterVersion(Level::OWN)]));
    let command = command.encode().unwrap();
    let propose = async || client.propose(&command).await.map_err(|error| error.to_string());
    member.refuses(propose(), "run `filegridctl cluster raise-version`");
    assert!(!member.store().registry().is_taken_over(7));
    member.wait(member.operator().raise_version());
    member.wait(propose());
    assert!(member.store().registry().is_taken_over(7));
}

/// Returns the command that admits node 7.
fn import(rows: Vec<Row>) -> RegistryCommand {
    RegistryCommand::TakeOver {
        node: 7,
        rows,
        is_all: true,
        if_empty: false,
    }
}
