//! Tests of restores that follow `back-up-and-restore.md`: of all members, and of a whole site.

use std::path::PathBuf;

use filegrid_harness::process::{assert_success, run};
use filegrid_harness::signal::Signal;
use filegrid_harness::{poll, poll_eq};
use serde_json::{Value, json};

use crate::netns::join::{assert_files, pair, put};
use crate::netns::machines::{ctl, groups, wipe};
use crate::netns::net::HUB;
use crate::netns::site::{Program, Site, curl};

fn backups(site: &Site) -> PathBuf {
    site.machines[0].home.with_file_name("backups")
}

fn back_up_members(site: &Site) {
    std::fs::create_dir_all(backups(site)).unwrap();
    let file = backups(site).join("members");
    poll(|| ctl(site, 0, &["backup", file.to_str().unwrap()]).is_some());
}

/// Copies the configuration and `DATA` of a machine at one moment.
fn archive(site: &Site, index: usize) {
    std::fs::create_dir_all(backups(site)).unwrap();
    let mut archive = std::process::Command::new("tar");
    archive
        .args(["--exclude=data-meta", "--sparse", "-cf"])
        .arg(backups(site).join(index.to_string()));
    assert_success(&run(archive.arg("-C").arg(&site.machines[index].home).arg(".")));
}

/// Stops a node for its backup, so that it first hands over its roles.
fn back_up_stopped_node(site: &mut Site, index: usize) {
    site.machines[index].stop(Program::Node);
    archive(site, index);
    site.machines[index].start_all();
    poll(|| Site::has_all_copies(&site.groups(), 2));
}

/// Stands for snapshots of both nodes at one moment. The member is stopped, so that no role changes.
fn back_up_running_nodes(site: &mut Site) {
    site.machines
        .iter_mut()
        .for_each(|machine| machine.end(Program::Member, Signal::KILL));
    site.machines
        .iter_mut()
        .for_each(|machine| machine.end(Program::Node, Signal::KILL));
    for index in [0, 1] {
        archive(site, index);
    }
}

/// Gives the first machine the only member, from the backup.
fn restore_members(site: &mut Site) {
    for machine in &mut site.machines {
        machine.end(Program::Member, Signal::KILL);
    }
    let (file, first) = (backups(site).join("members"), &mut site.machines[0]);
    let _ = std::fs::remove_dir_all(first.home.join("data-meta"));
    let mut restore = first.command("filegridctl");
    restore.arg("restore").arg(file);
    assert_success(&run(restore.args(["data-meta", "--members", "1@10.0.0.1:8090"])));
    first.start(Program::Member);
}

/// Loses all machines, and follows the first three steps of "Restore a whole site".
fn restore_site(site: &mut Site) {
    site.machines.iter_mut().for_each(|machine| machine.switch_off());
    for index in [0, 1] {
        wipe(site, index);
        let mut unpack = std::process::Command::new("tar");
        unpack.arg("-xpf").arg(backups(site).join(index.to_string()));
        assert_success(&run(unpack.arg("-C").arg(&site.machines[index].home)));
    }
    restore_members(site);
    site.machines[..2]
        .iter_mut()
        .for_each(|machine| machine.start(Program::Node));
}

fn status_of(site: &Site, host: u8, token: &str, path: &str) -> u16 {
    let (url, bearer) = (
        format!("http://10.0.0.{host}:8080/dav/{path}"),
        format!("Authorization: Bearer {token}"),
    );
    site.net.at(HUB, || curl(&[&url, "-H", &bearer])).0
}

fn is_rolled_back(site: &Site, host: u8) -> bool {
    site.has_metric(host, "filegrid_registry_rolled_back 1")
}

/// Confirms the registry through the first node, and returns the nodes that have not replied.
fn confirm(site: &Site) -> Value {
    let mut command = site.machines[0].command("filegridctl");
    command.env(
        "FILEGRIDCTL_OPERATOR_TOKEN",
        site.machines[0].printed("OperatorToken: "),
    );
    let output = site
        .net
        .at(1, || run(command.args(["--json", "confirm-registry"])));
    serde_json::from_str::<Value>(&assert_success(&output)).unwrap()["unavailableNodes"].clone()
}

#[test]
#[ignore = "needs curl, netns"]
fn a_site_returns_by_itself_if_its_members_were_backed_up_first() {
    let (mut site, token) = pair();
    put(&site, 1, &token, "early");
    back_up_members(&site);
    put(&site, 1, &token, "between");
    back_up_running_nodes(&mut site);
    restore_site(&mut site);
    assert_files(&site, 1, &token, &["early", "between"]);
    put(&site, 2, &token, "after");
    poll(|| Site::has_all_copies(&groups(&site, 0), 2));
    poll(|| ctl(&site, 0, &["fsck"]).is_some_and(|checked| checked["alike"] == true));
}

#[test]
#[ignore = "needs curl, netns"]
fn a_site_keeps_the_newer_copy_of_a_node_that_had_handed_over() {
    let (mut site, token) = pair();
    back_up_members(&site);
    back_up_stopped_node(&mut site, 0);
    put(&site, 1, &token, "between");
    back_up_stopped_node(&mut site, 1);
    let [group, newer] = [0, 1].map(|index| site.machines[index].id());
    restore_site(&mut site);

    // The newer replica takes over by itself only if it was still in sync when its process ended.
    let is_refused = || {
        Value::from(groups(&site, 0))
            .to_string()
            .contains("newer-changes")
    };
    poll(|| is_refused() || status_of(&site, 1, &token, "between") == 200);
    if is_refused() {
        site.machines[0].stop(Program::Node);
        poll(|| {
            ctl(
                &site,
                0,
                &["group", "force-primary", &group, &newer, "--accept-loss"],
            )
            .is_some()
        });
        site.machines[0].start(Program::Node);
    }
    assert_files(&site, 2, &token, &["between"]);
    poll(|| Site::has_all_copies(&groups(&site, 0), 2));
}

#[test]
#[ignore = "needs curl, netns"]
fn a_site_whose_members_know_too_much_names_its_newest_copy() {
    let (mut site, token) = pair();
    put(&site, 1, &token, "early");
    back_up_stopped_node(&mut site, 0);
    put(&site, 1, &token, "between");
    back_up_stopped_node(&mut site, 1);
    put(&site, 1, &token, "late");
    poll(|| {
        site.post(1, &token, "/api/list/tree", &json!({}))
            .to_string()
            .contains("/late")
    });
    back_up_members(&site);
    let [older, newer] = [0, 1].map(|index| site.machines[index].id());
    restore_site(&mut site);

    let list = || {
        let mut command = site.machines[0].command("filegridctl");
        command.args(["--config", "cluster/operator/filegridctl.toml", "group", "list"]);
        String::from_utf8(site.net.at(1, || run(&mut command)).stdout).unwrap()
    };
    let advice = format!("node {newer} has the newest running copy");
    poll(|| list().contains("no primary serves") && list().contains(&advice));
    for node in [&older, &newer] {
        ctl(
            &site,
            0,
            &["group", "force-primary", "--all", node, "--accept-loss"],
        )
        .unwrap();
    }
    assert_files(&site, 1, &token, &["early", "between"]);
    poll(|| ctl(&site, 0, &["lost"]).is_some_and(|lost| lost.to_string().contains("/late")));
    poll(|| Site::has_all_copies(&groups(&site, 0), 2));
}

#[test]
#[ignore = "needs curl, netns"]
fn restored_members_remove_no_file_until_the_operator_confirms() {
    let (mut site, token) = pair();
    site.post(1, &token, "/api/mkdir", &json!({"Params": "/camera/evidence"}));
    let rule = site.post(
        1,
        &token,
        "/retention",
        &json!({"path": "/camera", "action": "delete", "olderThanDays": 0}),
    );
    site.post(1, &token, "/api/mkdir", &json!({"Params": "/in"}));
    let flow =
        json!({"from": {"path": "/in"}, "to": {"path": "/out"}, "after": "delete", "settleSeconds": 0});
    let flow = format!(
        "/flows/{}",
        site.post(1, &token, "/flows", &flow)["id"].as_str().unwrap()
    );
    put(&site, 1, &token, "in/early");
    poll_eq!(status_of(&site, 1, &token, "out/early"), 200);
    back_up_members(&site);
    site.post(
        1,
        &token,
        "/retention",
        &json!({"path": "/camera/evidence", "action": "keep"}),
    );
    put(&site, 1, &token, "camera/evidence/a");
    restore_members(&mut site);
    poll(|| is_rolled_back(&site, 1) && is_rolled_back(&site, 2));
    put(&site, 1, &token, "in/held");
    poll(|| String::from_utf8_lossy(&site.request(1, &token, &flow, &[])).contains("gone back in time"));

    // The second event: the primary dies, and its backup restarts.
    poll(|| groups(&site, 0).iter().all(|group| group["confirmed"] == true));
    site.machines[1].stop(Program::Node);
    site.machines[1].start(Program::Node);
    poll(|| Site::has_all_copies(&groups(&site, 0), 2));
    site.machines[0].end(Program::Node, Signal::KILL);
    assert_files(&site, 2, &token, &["camera/evidence/a"]);
    let (run, shown) = (
        format!("/retention/{}/run", rule["id"].as_str().unwrap()),
        format!("/retention/{}", rule["id"].as_str().unwrap()),
    );
    poll(|| String::from_utf8_lossy(&site.request(2, &token, &shown, &[])).contains("gone back in time"));
    let (url, bearer) = (
        format!("http://10.0.0.2:8080{run}"),
        format!("Authorization: Bearer {token}"),
    );
    assert_eq!(
        site.net.at(HUB, || curl(&[&url, "-H", &bearer, "-X", "POST"])).0,
        409
    );
    assert_eq!(status_of(&site, 2, &token, "camera/evidence/a"), 200);

    // The third: that node returns with an empty disk, and gets its group back.
    let (first, second) = (site.machines[0].id(), site.machines[1].id());
    std::fs::remove_dir_all(site.machines[0].data()).unwrap();
    std::fs::create_dir(site.machines[0].data()).unwrap();
    site.machines[0].start(Program::Node);
    poll(|| {
        groups(&site, 0)
            .iter()
            .any(|group| group["id"] == first && group["primary"] == first)
    });
    poll(|| String::from_utf8_lossy(&site.request(1, &token, &shown, &[])).contains("gone back in time"));
    assert_files(&site, 1, &token, &["camera/evidence/a", "in/held"]);

    // A node that misses the confirmation gets its repetition.
    poll(|| Site::has_all_copies(&groups(&site, 0), 2));
    site.machines[1].stop(Program::Node);
    assert_eq!(confirm(&site), json!([second]));
    site.machines[1].start(Program::Node);
    poll(|| {
        groups(&site, 0)
            .iter()
            .any(|group| group["primary"] == second && group["in_sync"] == 2)
    });
    assert!(!is_rolled_back(&site, 1) && is_rolled_back(&site, 2));
    poll_eq!(confirm(&site), json!([]));
    assert!(!is_rolled_back(&site, 2));
    poll_eq!(status_of(&site, 1, &token, "out/held"), 200);
    poll(|| {
        site.post(1, &token, &run, &json!({}));
        status_of(&site, 1, &token, "camera/evidence/a") == 404
    });
}
