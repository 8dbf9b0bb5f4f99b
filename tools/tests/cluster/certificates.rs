//! Rights that a certificate grants.

use std::path::Path;
use std::process;

use filegrid_common::registry;
use filegrid_common::rpc::{Destination, Dialer, Identity};
use filegrid_meta::cluster_state::{Start, StoreCommand};
use filegrid_meta::config;
use filegrid_meta::raft::Client;

use super::{TestCluster, call, refusal};

#[test]
#[ignore = "slow"]
fn commands_require_an_operator_certificate() {
    let world = TestCluster::start();
    let made = world.of("");
    let node = "00c0ffee00c0ffee";
    assert!(
        call(&["cluster", "certificate", "node", made.to_str().unwrap(), node])
            .status
            .success()
    );
    let config = world.of("operator/filegridctl.toml");
    let with = |directory: &Path, command: &[&str]| {
        let mut program = process::Command::new(env!("CARGO_BIN_EXE_filegridctl"));
        program
            .args(["--json", "--config", config.to_str().unwrap(), "cluster"])
            .args(command);
        for (key, file) in [
            ("TLS_AUTHORITY", "authority.pem"),
            ("TLS_CERTIFICATE", "certificate.pem"),
            ("TLS_KEY", "key.pem"),
        ] {
            program.env(format!("FILEGRIDCTL_{key}"), directory.join(file));
        }
        program.output().unwrap()
    };
    // A node's certificate does not grant the rights of an operator.
    let refused = refusal(&with(&world.of(&format!("node-{node}")), &["remove", "3"]));
    assert!(refused.contains("operator"), "{refused}");
    // Neither does a certificate of another authority.
    let other = world.directory.path().join("other");
    let init = [
        "cluster",
        "init",
        other.to_str().unwrap(),
        "--members",
        "1@127.0.0.1:1",
    ];
    assert!(call(&init).status.success());
    refusal(&with(&other.join("operator"), &["status"]));
    // The operator's certificate does.
    assert!(with(&world.of("operator"), &["status"]).status.success());
    world.stop();
}

#[test]
fn a_node_speaks_only_for_the_id_in_its_certificate() {
    let world = TestCluster::start();
    let (own, other) = (0xc0ffee, 0xbad);
    let id = format!("{own:016x}");
    let made = call(&[
        "cluster",
        "certificate",
        "node",
        world.of("").to_str().unwrap(),
        &id,
    ]);
    assert!(made.status.success());
    let file = |name: &str| {
        world
            .of(&format!("node-{id}/{name}"))
            .to_str()
            .unwrap()
            .to_owned()
    };
    let [root, certificate, key] = ["authority.pem", "certificate.pem", "key.pem"].map(file);
    let identity = Identity::node(&id);
    let credentials = config::credentials(&root, &certificate, &key, "").unwrap();
    let dialer = Dialer::new("filegrid", identity.clone(), credentials.load(&identity).unwrap());
    let address = world.addresses[0].clone();
    let client = Client::new(dialer, vec![Destination { member: 1, address }]);
    let propose = |command: StoreCommand| {
        let command = command.encode().unwrap();
        let proposed = world.runtime.block_on(client.propose(&command));
        proposed.map_err(|error| error.to_string())
    };
    let enter = |node| StoreCommand::Admit {
        node,
        logs: 1,
        start: Start::default(),
    };
    let announce = |node| {
        StoreCommand::Registry(registry::RegistryCommand::Announce {
            node,
            relay: "127.0.0.1:1".to_owned(),
            public_url: String::new(),
        })
    };
    propose(enter(own)).unwrap();
    propose(announce(own)).unwrap();
    for command in [enter(other), announce(other)] {
        let refused = propose(command).unwrap_err();
        assert!(refused.contains("must not speak for node"), "{refused}");
    }
    world.stop();
}
