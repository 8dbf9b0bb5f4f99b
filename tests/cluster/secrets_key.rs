//! Tests of nodes with different secrets keys in a cluster whose signing key is not sealed.

use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use filegrid_auth::{SecretBox, first_registry};
use filegrid_base::clock;
use filegrid_common::cluster_version::Level;
use filegrid_common::registry::{RegistryCommand, Row, SecretsKeyChoice};
use filegrid_harness::{Server, poll, program, until};
use filegrid_meta::cluster_state::StoreCommand;
use serde_json::json;

use crate::cluster::member::Member;

/// Starts a member with a registry of the first version. Also returns the keys of its API user.
fn old_cluster() -> (Member, Vec<String>) {
    let member = Member::started();
    let secrets = SecretBox::open(member.secrets_key().as_ref()).unwrap();
    let (registry, first) = first_registry(&secrets, clock::now_s()).unwrap();
    let rows = registry.rows().map(|mut row| {
        if let Row::Key(key) = &mut row {
            let pair = secrets.unseal(&format!("signing-key/{}", key.kid), &key.pkcs8);
            key.pkcs8 = STANDARD.encode(pair.unwrap());
        }
        row
    });
    member.propose(&StoreCommand::Registry(RegistryCommand::TakeOver {
        node: 7,
        rows: rows.collect(),
        is_all: true,
        if_empty: true,
    }));
    let keys = first.keys;
    (
        member,
        vec![keys.association.to_string(), keys.access_key, keys.secret_key],
    )
}

/// Starts a node without the setting `secrets_key`.
fn start_node(member: &Member, keys: &[String]) -> Server {
    let (members, secret) = (member.name(), member.secret());
    let settings = [
        ("metadata_members", members.as_str()),
        ("metadata_secret_file", &secret),
        ("relay", "127.0.0.1:0"),
    ];
    let mut node = Server::start_on(tempfile::tempdir().unwrap(), keys.to_vec(), "", &settings, |_| {});
    restart_until(&mut node, |_| member.store().registry().keys().len() > 1);
    node
}

/// Repeats a start, which waits only briefly for the cluster, until it has had an effect.
fn restart_until(node: &mut Server, is_done: impl Fn(&Server) -> bool) {
    for _ in 0..5 {
        if is_done(node) {
            return;
        }
        node.stop_and_restart();
    }
    panic!("no start has had the effect: {}", node.log());
}

/// Removes the sealed signing keys, as if no node had published a check value.
fn remove_check_value(member: &Member) {
    let registry = member.store().registry();
    let mut key = (*registry.keys()[0]).clone();
    (key.kid, key.signs_from) = ("later".to_owned(), registry.next_key_signs_from(0));
    let now_s = key.signs_from + 86_400;
    member.propose(&StoreCommand::Registry(RegistryCommand::PublishKey {
        key,
        now_s: 0,
    }));
    member.propose(&StoreCommand::Registry(RegistryCommand::ForgetKeys {
        now_s,
        token_s: 0,
    }));
    assert_eq!(member.store().registry().keys().len(), 1);
}

#[test]
#[ignore = "slow"]
fn the_second_node_refuses_another_key_and_names_the_file() {
    let (member, keys) = old_cluster();
    let mut second = start_node(&member, &keys);
    second.stop_in_order();
    // The second node has a registry that lacks the check value of the first.
    remove_check_value(&member);
    let first = start_node(&member, &keys);
    let registry = member.store().registry();
    let now_s = clock::now_s();
    assert!(
        !registry
            .signing_key(now_s + 86_000)
            .unwrap()
            .pkcs8
            .starts_with("v1.")
    );

    let own = std::fs::read(second.data().join("secrets.key")).unwrap();
    let mut command = Command::new(program());
    command.arg("--data").arg(second.data());
    for listener in [
        "--listen",
        "--listen-tls",
        "--admin",
        "--metrics",
        "--ftp",
        "--ftps",
        "--sftp",
    ] {
        command.args([listener, "off"]);
    }
    command.env("FILEGRID_METADATA_MEMBERS", member.name());
    command.env("FILEGRID_METADATA_SECRET_FILE", member.secret());
    command.env("FILEGRID_LOW_WATER_MIB", "1");
    let start = |_| {
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
        let mut checks = 0..400;
        poll(|| child.try_wait().unwrap().is_some() || checks.next().is_none());
        child.kill().unwrap();
        child.wait_with_output().unwrap()
    };
    // A start that the cluster admits too late continues.
    let output = (0..3)
        .map(start)
        .find(|output| output.status.code().is_some())
        .unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && said.contains("copy the file secrets.key"),
        "{said}"
    );
    assert_eq!(std::fs::read(second.data().join("secrets.key")).unwrap(), own);

    second.set("secrets_key", first.data().join("secrets.key").to_str().unwrap());
    second.start_again();
}

#[test]
#[ignore = "slow"]
fn a_node_with_secrets_of_its_own_key_runs_with_a_warning() {
    let (member, keys) = old_cluster();
    let mut node = start_node(&member, &keys);
    member.propose(&StoreCommand::Registry(RegistryCommand::Place {
        key: keys[0].parse().unwrap(),
        node: member
            .store()
            .registry()
            .taken_over()
            .find(|id| *id != 7)
            .unwrap(),
        from: 1,
    }));
    let webhook = json!({"url": "http://127.0.0.1:9/", "types": ["file.created"]});
    poll(|| node.json(&node.token, "/webhooks", &webhook).json()["id"].is_string());
    node.stop_in_order();
    remove_check_value(&member);
    let registry = member.store().registry();
    let mut key = (*registry.keys()[0]).clone();
    let other = SecretBox::open(member.secrets_key().as_ref()).unwrap();
    key.pkcs8 = other.seal("signing-key/other", b"pair").unwrap();
    (key.kid, key.signs_from) = ("other".to_owned(), registry.next_key_signs_from(0));
    member.propose(&StoreCommand::Registry(RegistryCommand::PublishKey {
        key,
        now_s: 0,
    }));
    node.start_again();
    node.expect_log("copy the file secrets.key");
    restart_until(&mut node, |node| node.log().contains("copy the file secrets.key"));
}

#[test]
#[ignore = "slow"]
fn share_links_of_a_replaced_key_survive_joining_a_cluster_that_has_chosen_its_key() {
    let (member, _) = old_cluster();
    let current = SecretBox::open(member.secrets_key().as_ref()).unwrap().key_id();
    let choice = SecretsKeyChoice {
        current: current.clone(),
        replaced: Vec::new(),
    };
    member.propose(&StoreCommand::Registry(RegistryCommand::ChooseSecretsKey {
        expected: None,
        choice,
    }));
    assert!(member.store().registry().secrets_key().is_some());
    // A new server would wait for the level of the cluster's first node, which never runs here.
    member.propose(&StoreCommand::Registry(RegistryCommand::RaiseVersion {
        level: Level::OWN,
    }));

    let mut node = Server::start();
    node.put("/f", b"content");
    let share = node
        .json(&node.token, "/shares", &json!({"paths": ["/f"]}))
        .json();
    let path = share["url"].as_str().unwrap().replace("http://localhost", "");
    let own_file = node.data().join("secrets.key");
    let [old, new] =
        [&own_file, &member.secrets_key().into()].map(|file| std::fs::read_to_string(file).unwrap());
    std::fs::write(&own_file, old + &new).unwrap();
    let admin = |method, path: &str| {
        node.ask_admin(
            node.operator_token(),
            method,
            &format!("/admin/secrets-keys{path}"),
            &json!(null),
        )
    };
    until(204, || admin("POST", &format!("/{current}/use")));
    poll(|| {
        let keys = admin("GET", "").json();
        keys["items"]
            .as_array()
            .unwrap()
            .iter()
            .any(|key| key["isCurrent"] == false && key["secrets"] == 0)
    });
    node.stop_in_order();
    std::fs::write(&own_file, new).unwrap();
    node.set("metadata_members", &member.name());
    node.set("metadata_secret_file", &member.secret());
    node.set("relay", "127.0.0.1:0");
    node.allow_log("sending the copy of this node");
    node.start_again();
    poll(|| member.store().registry().taken_over().count() > 1);
    poll(|| {
        !member
            .store()
            .registry()
            .secrets_key()
            .unwrap()
            .replaced
            .is_empty()
    });
    let registry = member.store().registry();
    let own = [node.association().parse().unwrap()].into();
    assert_eq!(
        registry.secrets_key().unwrap().replaced[0].associations,
        Some(own)
    );
    // The node serves its own registry until it has received that of the cluster.
    let account =
        json!({"Username": "anna", "AccessRights": "RO", "Chroot": "/", "Password": "a long password"});
    until(200, || node.json(&node.token, "/ftpaccounts/create", &account));
    assert_eq!(
        until(200, || node.request("", "GET", &path, &[], b"")).text(),
        "content"
    );
}
