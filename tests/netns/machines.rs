//! Tests that replace, renumber, stop and remove machines, as `run-a-cluster.md` describes it.

use std::process::Command;

use filegrid_harness::process::{assert_success, run};
use filegrid_harness::signal::Signal;
use filegrid_harness::{built_programs, poll, poll_eq};
use serde_json::{Value, json};

use crate::netns::join::{assert_files, assert_refused, pair, put};
use crate::netns::net::HUB;
use crate::netns::site::{Program, Site, curl, token_of};

/// Runs `filegridctl` on a machine, with only the configuration that `filegrid init` has written.
pub(super) fn ctl(site: &Site, index: usize, arguments: &[&str]) -> Option<Value> {
    let machine = &site.machines[index];
    let mut command = Command::new(built_programs::directory().join("filegridctl"));
    command.current_dir(&machine.home);
    command.args(["--json", "--config", "cluster/operator/filegridctl.toml"]);
    let output = site.net.at(machine.host, || run(command.args(arguments)));
    serde_json::from_slice(&output.stdout).ok()
}

pub(super) fn groups(site: &Site, index: usize) -> Vec<Value> {
    let listed = ctl(site, index, &["group", "list"]).unwrap_or_default();
    listed["groups"].as_array().cloned().unwrap_or_default()
}

/// Returns the members that reply, as `NUMBER@HOST`. A learner is in parentheses.
pub(super) fn members(site: &Site, index: usize) -> String {
    let status = ctl(site, index, &["cluster", "status"]).unwrap_or_default();
    let all = status["members"].as_array().into_iter().flatten();
    let describe = |one: &Value| {
        let text = format!("{}@{}", one["id"], one["address"].as_str().unwrap()).replace(":8090", "");
        if one["voter"] == true {
            text
        } else {
            format!("({text})")
        }
    };
    let texts: Vec<_> = all.filter(|one| one["error"].is_null()).map(describe).collect();
    texts.join(" ")
}

/// Returns two machines with files and a small third one, and a token of the first association.
fn trio() -> (Site, String) {
    let (mut site, token) = pair();
    site.complete(false);
    put(&site, 1, &token, "before");
    (site, token)
}

/// Replaces a machine by an empty one with the same address.
pub(super) fn wipe(site: &mut Site, index: usize) {
    let machine = &mut site.machines[index];
    machine.switch_off();
    std::fs::remove_dir_all(&machine.home).unwrap();
    std::fs::create_dir_all(machine.data()).unwrap();
}

fn invite(site: &Site, index: usize) -> String {
    token_of(&site.machines[index].filegrid(&["invite"]))
}

fn remove_member(site: &Site, index: usize, member: &str) {
    // A lost leader is still named until the others have elected one.
    poll(|| ctl(site, index, &["group", "list"]).is_some());
    ctl(site, index, &["cluster", "remove", member]).unwrap();
}

fn remembered(site: &Site, index: usize) -> String {
    let json = std::fs::read(site.machines[index].data().join("members.json")).unwrap_or_default();
    serde_json::from_slice::<Value>(&json).unwrap_or_default()["members"].to_string()
}

/// Gives a host another last byte of its address.
fn readdress(site: &Site, host: u8, old: u8, new: u8) {
    for (verb, last) in [("del", old), ("add", new)] {
        let mut command = Command::new("ip");
        command.args(["addr", verb, &format!("10.0.0.{last}/24"), "dev", "eth0"]);
        assert_success(&site.net.at(host, || run(&mut command)));
    }
}

#[test]
#[ignore = "needs curl, netns"]
fn no_machine_is_spare_if_changes_need_both_copies() {
    let (site, _) = trio();
    let machine = &site.machines[0];
    let token = std::fs::read_to_string(machine.data().join("operator.token")).unwrap();
    let bearer = format!("Authorization: Bearer {}", token.trim());
    let verdict = || {
        let (_, body) = (site.net).at(machine.host, || {
            curl(&["http://127.0.0.1:8081/admin/status", "-H", &bearer])
        });
        serde_json::from_slice::<Value>(&body).unwrap_or_default()["verdict"].take()
    };
    poll_eq!(verdict(), json!({"copies": 2, "spareMachines": 1}));
    ctl(&site, 0, &["cluster", "set", "min_in_sync", "2"]).unwrap();
    poll_eq!(verdict(), json!({"copies": 2, "spareMachines": 0}));
}

#[test]
#[ignore = "needs curl, netns"]
fn any_machine_is_replaced_and_no_member_number_returns() {
    let (mut site, token) = trio();
    let lost = site.machines[0].id();
    wipe(&mut site, 0);
    remove_member(&site, 1, "1");
    ctl(&site, 1, &["node", "remove", &lost, "--lost"]).unwrap();
    let invitation = invite(&site, 1);
    site.join(0, &invitation, true);
    poll_eq!(members(&site, 0), "2@10.0.0.2 3@10.0.0.3 4@10.0.0.1");
    assert_files(&site, 1, &token, &["before"]);

    // The directory of the new machine knows nothing of member 5.
    for (old, new) in [("3", "5"), ("5", "6")] {
        ctl(&site, 0, &["cluster", "transfer", "4"]).unwrap();
        wipe(&mut site, 2);
        remove_member(&site, 0, old);
        let invitation = invite(&site, if new == "5" { 1 } else { 0 });
        site.join(2, &invitation, false);
        poll_eq!(members(&site, 2), format!("2@10.0.0.2 4@10.0.0.1 {new}@10.0.0.3"));
    }
    assert!(!site.machines[2].home.join("cluster/authority.key").exists());

    // The second machine was configured with the members 1 and 2.
    poll(|| remembered(&site, 1).contains("6@"));
    assert!(members(&site, 1).contains("6@"));
    site.machines[1].switch_off();
    let id = site.machines[1].id();
    let leads = |site: &Site| {
        groups(site, 1)
            .iter()
            .find(|one| one["id"] == id)
            .map(|one| one["primary"] == id)
    };
    poll_eq!(leads(&site), Some(false));
    site.machines[1].start(Program::Node);
    poll_eq!(leads(&site), Some(true));
    put(&site, 2, &token, "after");
}

#[test]
#[ignore = "needs curl, netns"]
fn machines_continue_at_new_addresses() {
    let (mut site, token) = trio();
    poll(|| remembered(&site, 0).contains("3@"));
    site.machines[0].switch_off();
    readdress(&site, 1, 1, 11);
    assert_success(&site.machines[0].filegrid(&["renumber", "10.0.0.1=10.0.0.11"]));
    site.machines[0].start_all();
    poll_eq!(members(&site, 1), "1@10.0.0.11 2@10.0.0.2 3@10.0.0.3");
    poll(|| remembered(&site, 1).contains("1@10.0.0.11"));

    let all = ["renumber", "10.0.0.0/28=10.0.0.32/28"];
    for (index, old) in [11, 2, 3].into_iter().enumerate() {
        site.machines[index].switch_off();
        readdress(&site, site.machines[index].host, old, old + 32);
        assert_success(&site.machines[index].filegrid(&all));
        let again = assert_success(&site.machines[index].filegrid(&all));
        assert!(again.contains("No configuration"), "{again}");
    }
    site.machines.iter_mut().for_each(|machine| machine.start_all());
    poll_eq!(members(&site, 2), "1@10.0.0.43 2@10.0.0.34 3@10.0.0.35");
    put(&site, 34, &token, "after");
    assert_files(&site, 43, &token, &["before", "after"]);
    poll(|| Site::has_all_copies(&groups(&site, 0), 2));
}

#[test]
#[ignore = "needs curl, netns"]
fn a_leader_passes_on_its_role_and_the_cluster_shrinks_to_one_machine() {
    let (mut site, token) = trio();
    ctl(&site, 1, &["cluster", "transfer", "3"]).unwrap();
    site.machines[2].end(Program::Member, Signal::TERM);
    assert!(
        site.machines[2]
            .log(Program::Member)
            .contains("passed the leadership on")
    );
    let leader = ctl(&site, 1, &["cluster", "status"]).unwrap()["leader"].as_u64();
    assert!(matches!(leader, Some(1 | 2)), "{leader:?}");

    remove_member(&site, 1, "3");
    ctl(&site, 1, &["cluster", "transfer", "2"]).unwrap();
    ctl(&site, 1, &["cluster", "demote", "2"]).unwrap();
    poll_eq!(members(&site, 1), "1@10.0.0.1 (2@10.0.0.2)");

    ctl(&site, 1, &["cluster", "set", "replicas", "1"]).unwrap();
    ctl(
        &site,
        1,
        &["node", "remove", &site.machines[0].id(), "--wait", "60"],
    )
    .unwrap();
    remove_member(&site, 1, "1");
    site.machines[0].switch_off();
    poll_eq!(members(&site, 1), "2@10.0.0.2");
    assert_files(&site, 2, &token, &["before"]);
    put(&site, 2, &token, "after");
}

#[test]
#[ignore = "needs curl, netns"]
fn a_machine_without_a_member_gets_one() {
    let (mut site, _) = trio();
    assert_refused(&site, 1, &["init", "--member"], "exists");
    remove_member(&site, 0, "2");
    let second = &mut site.machines[1];
    second.end(Program::Member, Signal::KILL);
    for directory in ["member", "data-meta"] {
        std::fs::remove_dir_all(second.home.join(directory)).unwrap();
    }
    assert_success(&second.filegrid(&["init", "--member"]));
    second.start_all();
    poll_eq!(members(&site, 1), "1@10.0.0.1 3@10.0.0.3 4@10.0.0.2");
}

#[test]
#[ignore = "needs curl, netns"]
fn a_joined_machine_looks_like_the_first_one_to_clients_and_balancers() {
    let mut site = Site::new();
    let (first, second) = (site.machines[0].home.clone(), site.machines[1].home.clone());
    let rule = "ftp_public_addresses = [\"0.0.0.0/0=10.0.0.254\"]\n";
    std::fs::write(
        first.join("filegrid.toml"),
        format!("data = 'data'\nlisten_tls = '0.0.0.0:443'\n{rule}"),
    )
    .unwrap();
    site.machines[0].start_all();
    site.wait_until_ready(1);
    let invitation = site.begin_cluster();

    let read = |path: std::path::PathBuf| std::fs::read_to_string(path).unwrap();
    let (key, file) = (
        read(first.join("cluster/authority.key")),
        read(first.join("data/invitation")),
    );
    assert!(
        !file.contains(key.lines().nth(1).unwrap()),
        "the node can read the key of the authority"
    );
    assert!(
        !file.contains("\"secret\""),
        "the node can decrypt the key of the authority"
    );
    site.join(1, &invitation, true);
    assert_eq!(read(second.join("cluster/authority.key")), key);
    assert!(read(second.join("filegrid.toml")).contains(rule));

    let certificate = first.join("data/tls/self-made.pem");
    for host in ["10.0.0.1", "10.0.0.2"] {
        poll_eq!(
            site.net
                .at(HUB, || curl(&[&format!("http://{host}:9100/readyz")]))
                .0,
            200
        );
        let route = format!("localhost:443:{host}:443");
        let address = ["--connect-to", &route, "https://localhost/docs"];
        let trusting = ["--no-insecure", "--cacert", certificate.to_str().unwrap()];
        assert_eq!(site.net.at(HUB, || curl(&[address, trusting].concat())).0, 200);
    }
}
