//! Roles and directories through a relay, a failover and a restart.

use filegrid_harness::directory::{PERSON_PASSWORD, Slapd};
use filegrid_harness::ftp::Ftp;
use filegrid_harness::sftp::{self, Secret, own_key};
use filegrid_harness::{Server, poll, poll_eq, until};
use serde_json::{Value, json};

use super::Cluster;
use super::failover::get_json;

/// More than two commands of an edit hold.
const PARTNER_COUNT: usize = 1500;

/// Returns the numbers of the accounts with the old and with the new values.
///
/// Asserts that none has a mixture.
fn count_versions(node: &Server) -> [usize; 2] {
    let accounts = get_json(node, "/ftpaccounts");
    let mut counts = [0, 0];
    for account in accounts.as_array().unwrap() {
        let is_new = account["maxFiles"] == 5;
        assert_eq!(
            account["accessRights"],
            if is_new { "RO" } else { "RW" },
            "{account}"
        );
        counts[usize::from(is_new)] += 1;
    }
    counts
}

#[test]
#[ignore = "slow"]
fn the_next_primary_finishes_the_edit_of_a_role() {
    let mut cluster = Cluster::replicated(3, &[]);
    for part in 0..2 {
        let rows: String = (0..PARTNER_COUNT / 2)
            .map(|number| format!("\np{part}-{number}"))
            .collect();
        let file = format!("username{rows}");
        let node = &cluster.nodes[1];
        until(200, || {
            node.request(
                &node.token,
                "POST",
                "/ftpaccounts/import?role=colleague",
                &[],
                file.as_bytes(),
            )
        });
    }
    let primary = &cluster.nodes[0];
    let edit = json!({"accessRights": "RO", "maxFiles": 5}).to_string();
    let head = format!(
        "PATCH /roles/colleague HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {}\r\nContent-Length: {}\r\n\r\n{edit}",
        primary.token,
        edit.len()
    );
    let mut connection = primary.connect();
    connection.send(head.as_bytes());
    // The role is stored before the first account changes, so the kill comes in the middle, or just after it.
    poll(|| get_json(&cluster.nodes[1], "/roles/colleague")["maxFiles"] == 5);
    cluster.kill(0);
    poll_eq!(count_versions(&cluster.nodes[1]), [0, PARTNER_COUNT]);
}

#[test]
#[ignore = "needs slapd"]
fn people_log_in_at_each_node_and_the_next_primary_rechecks_them() {
    let slapd = Slapd::start();
    let names = ["anna", "bert", "carl"];
    slapd.add_people(&names);
    let settings = slapd.node_settings();
    let mut settings: Vec<_> = settings
        .iter()
        .map(|(name, value)| (*name, value.as_str()))
        .collect();
    settings.push(("TEST_HOUSEKEEPING_S", "1"));
    let mut cluster = Cluster::replicated(3, &settings);
    let provider = slapd.provider(&json!([{"group": "*", "role": "partner", "chroot": "/people/{name}"}]));
    let first = &cluster.nodes[0];
    let created = first.ask(&first.token, "POST", "/providers", &provider);
    assert_eq!(created.status, 201, "{}", created.text());
    let runtime = sftp::runtime();
    for (node, name) in cluster.nodes.iter().zip(names) {
        let login = json!({"username": name, "password": PERSON_PASSWORD});
        // The first login of a person comes by another protocol at each node.
        poll(|| match name {
            "anna" => Ftp::connect(node).try_password(name, PERSON_PASSWORD),
            "bert" => runtime.block_on(sftp::login(node, name, PERSON_PASSWORD)).is_ok(),
            _ => node.json("", "/apiaccess/login", &login).status == 200,
        });
        let folder = format!("/people/{name}/out");
        assert!(
            first.tree().iter().any(|path| path.starts_with(&folder)),
            "{name}"
        );
        let token: Value = until(200, || node.json("", "/apiaccess/login", &login)).json();
        until(200, || {
            node.ask(
                token["token"].as_str().unwrap(),
                "PATCH",
                "/me",
                &json!({"rsaKey": own_key()}),
            )
        });
    }
    cluster.kill(0);
    slapd.change(&format!("dn: {}\nchangetype: delete", Slapd::person("anna")));
    let admits = |name| {
        runtime
            .block_on(sftp::login_by(&cluster.nodes[1], name, Secret::OwnKey))
            .is_ok()
    };
    poll(|| admits("bert") && !admits("anna"));
}
