//! Tests of `filegrid init --cluster`, `--join` and `invite`, and of what such clusters survive.

use std::process::Command;

use filegrid_harness::process::{assert_success, run};
use filegrid_harness::signal::Signal;
use filegrid_harness::{poll, poll_eq};
use serde_json::{Value, json};

use crate::netns::machines::{groups, members, wipe};
use crate::netns::net::HUB;
use crate::netns::site::{Program, Site, Volume, curl, token_of};

pub(super) fn put(site: &Site, host: u8, token: &str, name: &str) {
    site.request(
        host,
        token,
        &format!("/dav/{name}"),
        &["-X", "PUT", "--data-binary", name],
    );
}

#[track_caller]
pub(super) fn assert_files(site: &Site, host: u8, token: &str, names: &[&str]) {
    for name in names {
        assert_eq!(
            site.request(host, token, &format!("/dav/{name}"), &[]),
            name.as_bytes()
        );
    }
}

fn host_key(site: &Site, host: u8) -> String {
    let mut command = Command::new("ssh-keyscan");
    let output = site.net.at(HUB, || {
        run(command.args(["-t", "ed25519", &format!("10.0.0.{host}")]))
    });
    assert_success(&output)
        .split_whitespace()
        .last()
        .unwrap()
        .to_owned()
}

#[track_caller]
pub(super) fn assert_refused(site: &Site, index: usize, arguments: &[&str], text: &str) {
    let output = site.machines[index].filegrid(arguments);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains(text), "{error}");
}

/// Sets up two nodes and a third member, with `more_data` on the second one. Returns a token.
fn with_more_data(site: &mut Site, directories: &str) -> String {
    let home = site.machines[1].home.clone();
    site.install();
    let invitation = site.begin_cluster();
    assert_success(&site.machines[1].filegrid(&["init", "--join", &invitation]));
    let settings = std::fs::read_to_string(home.join("filegrid.toml")).unwrap();
    std::fs::write(
        home.join("filegrid.toml"),
        format!("{settings}more_data = [{directories}]\n"),
    )
    .unwrap();
    site.machines[1].start_all();
    site.complete(false);
    poll(|| Site::has_all_copies(&site.groups(), 2));
    site.first_token()
}

/// Returns two machines with copies of each other's files, and a token of the first association.
pub(super) fn pair() -> (Site, String) {
    pair_on(Site::new())
}

/// Works like [`pair`] on machines that the caller has prepared.
pub(super) fn pair_on(mut site: Site) -> (Site, String) {
    site.install();
    let invitation = site.begin_cluster();
    site.join(1, &invitation, true);
    poll(|| Site::has_all_copies(&site.groups(), 2));
    let token = site.first_token();
    (site, token)
}

#[test]
#[ignore = "needs curl, netns, ssh-keyscan"]
fn a_single_server_grows_into_a_cluster_that_survives_its_loss() {
    let mut site = Site::new();
    site.install();
    site.machines[0].start_all();
    let token = site.first_token();
    put(&site, 1, &token, "alone");
    let key = host_key(&site, 1);

    let invitation = site.begin_cluster();
    site.join(1, &invitation, true);
    poll(|| Site::has_all_copies(&site.groups(), 2));
    assert_eq!((host_key(&site, 1), host_key(&site, 2)), (key.clone(), key));
    let certificate = site.machines[0].home.join("self-signed.pem");
    let address = [
        "--connect-to",
        "10.0.0.1:443:10.0.0.2:443",
        "https://10.0.0.1/docs",
    ];
    let trusting = ["--no-insecure", "--cacert", certificate.to_str().unwrap()];
    assert_eq!(site.net.at(HUB, || curl(&[address, trusting].concat())).0, 200);
    assert_eq!(site.voters(), 1, "two voters would stop when either fails");

    site.complete(false);
    put(&site, 2, &token, "together");
    // The configuration of the first node names only its own member.
    let remembered = site.machines[0].data().join("members.json");
    poll(|| std::fs::read_to_string(&remembered).is_ok_and(|list| list.contains("3@")));
    site.machines[0].end(Program::Member, Signal::KILL);
    site.machines[1].end(Program::Node, Signal::KILL);
    put(&site, 1, &token, "other-members");
    site.machines.iter_mut().for_each(|machine| machine.start_all());
    poll(|| Site::has_all_copies(&site.groups(), 2));
    site.machines[0].switch_off();
    assert_files(&site, 2, &token, &["alone", "together", "other-members"]);
    put(&site, 2, &token, "after");
    assert!(!site.machines[1].log(Program::Node).contains("settings differ"));
}

#[test]
#[ignore = "needs curl, netns"]
fn root_follows_no_link_in_the_data_of_the_service() {
    let site = Site::new();
    site.install();
    let (data, private) = (site.machines[0].data(), site.directory.path().join("private"));
    std::fs::write(&private, "of root").unwrap();
    std::os::unix::fs::chown(&data, Some(65_534), None).unwrap();
    for name in ["secrets.key", "invitation.filegrid-unfinished"] {
        std::os::unix::fs::symlink(&private, data.join(name)).unwrap();
    }
    let begin = ["init", "--cluster", "10.0.0.1"];
    assert_refused(&site, 0, &begin, "another owner than its directory");
    std::fs::remove_file(data.join("secrets.key")).unwrap();
    assert_success(&site.machines[0].filegrid(&begin));
    assert_eq!(std::fs::read_to_string(private).unwrap(), "of root");
}

#[test]
#[ignore = "needs curl, netns"]
fn a_replica_in_sync_counts_again_when_its_disk_returns() {
    let mut site = Site::new();
    let home = site.machines[1].home.clone();
    std::fs::create_dir(home.join("disk")).unwrap();
    let token = with_more_data(&mut site, "'disk'");
    site.machines[0].end(Program::Node, Signal::KILL);
    put(&site, 2, &token, "only-here");
    site.machines[1].end(Program::Node, Signal::KILL);
    std::fs::rename(home.join("disk"), home.join("away")).unwrap();
    site.machines[1].start_all();
    poll(|| site.machines[1].log(Program::Node).contains("has lost its data"));
    site.machines[1].end(Program::Node, Signal::KILL);
    std::fs::rename(home.join("away"), home.join("disk")).unwrap();
    site.machines[1].start_all();
    assert_files(&site, 2, &token, &["only-here"]);
}

#[test]
#[ignore = "needs curl, netns"]
fn a_token_works_once_and_until_it_expires() {
    let mut site = Site::new();
    assert_refused(&site, 0, &["invite"], "begin with `init --cluster`");
    assert_refused(
        &site,
        0,
        &["init", "--yes", "--cluster", "10.0.0.2"],
        "not an address of this machine",
    );
    assert_refused(
        &site,
        0,
        &["init", "--yes", "--cluster", "10.0.0.1:8090"],
        "without a port",
    );
    let first = token_of(&site.machines[0].filegrid(&[
        "init",
        "--yes",
        "--name",
        "10.0.0.1",
        "--cluster",
        "10.0.0.1",
    ]));
    assert_refused(
        &site,
        0,
        &["init", "--cluster", "10.0.0.1"],
        "part of a cluster already",
    );
    assert_refused(
        &site,
        1,
        &["init", "--join", &first],
        "start the member and the node there",
    );
    assert_refused(
        &site,
        1,
        &["init", "--join", &first[..30]],
        "64 hexadecimal digits",
    );
    site.machines[0].start_all();
    site.wait_until_ready(1);

    let wrong = format!("10.0.0.1:8092/{}", "0".repeat(64));
    assert_refused(&site, 1, &["init", "--join", &wrong], "wrong, used or expired");
    site.machines[0].signal(Program::Node, Signal::STOP);
    assert_refused(
        &site,
        1,
        &["init", "--join", &wrong],
        "has not replied within 10 seconds",
    );
    site.machines[0].signal(Program::Node, Signal::CONT);
    site.join(1, &first, true);
    assert_refused(&site, 2, &["init", "--join", &first], "wrong, used or expired");

    let second = token_of(&site.machines[0].filegrid(&["invite"]));
    assert_refused(
        &site,
        1,
        &["init", "--force", "--join", &second],
        "earlier installation",
    );
    let path = site.machines[0].data().join("invitation");
    let mut invitation: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    invitation["expires_at"] = json!(invitation["expires_at"].as_u64().unwrap() - 3600);
    std::fs::write(&path, invitation.to_string()).unwrap();
    assert_refused(&site, 2, &["init", "--join", &second], "wrong, used or expired");
    assert!(!path.exists() && !site.machines[2].home.join("filegrid.toml").exists());
}

/// Follows "Rescue the last machine" of `docs/guides/run-a-cluster.md`.
#[test]
#[ignore = "needs curl, netns"]
fn the_second_of_two_machines_continues_with_the_help_of_an_operator() {
    let (mut site, token) = pair();
    put(&site, 1, &token, "first");
    site.machines[1].switch_off();
    put(&site, 1, &token, "without-second");
    site.machines[1].start_all();
    poll(|| Site::has_all_copies(&site.groups(), 2));

    let rescue = ["rescue", "--accept-loss"];
    assert_refused(&site, 1, &rescue, "member 1 still replies");
    assert!(assert_success(&site.machines[0].filegrid(&rescue)).contains("needs no rescue"));
    site.machines[0].end(Program::Member, Signal::KILL);
    assert_refused(&site, 1, &rescue, "still replies at 10.0.0.1:8092");
    site.machines[0].switch_off();
    assert_refused(&site, 1, &["rescue"], "--accept-loss");
    let told = String::from_utf8(site.machines[1].filegrid(&["rescue"]).stdout).unwrap();
    let group = site.machines[0].id();
    assert!(
        told.lines()
            .any(|line| line.contains(&group) && line.contains("no changes after 20")),
        "{told}"
    );

    // The command is interrupted before its last write, and the first start after it is interrupted too.
    let second = &mut site.machines[1];
    let path = second.home.join("member/filegrid-meta.toml");
    let unchanged = std::fs::read(&path).unwrap();
    assert_success(&second.filegrid(&rescue));
    std::fs::write(&path, unchanged).unwrap();
    assert_success(&second.filegrid(&rescue));
    second.switch_off();
    second.start(Program::Member);
    poll_eq!(members(&site, 1), "2@10.0.0.2");
    site.machines[1].switch_off();
    assert_success(&site.machines[1].filegrid(&rescue));
    site.machines[1].start_all();
    assert_files(&site, 2, &token, &["first", "without-second"]);
    put(&site, 2, &token, "after");

    wipe(&mut site, 0);
    let invitation = token_of(&site.machines[1].filegrid(&["invite"]));
    site.join(0, &invitation, true);
    poll_eq!(members(&site, 0), "2@10.0.0.2 (3@10.0.0.1)");
    poll(|| Site::has_all_copies(&groups(&site, 0), 3));
    poll(|| {
        site.machines[1]
            .log(Program::Member)
            .contains("the rescue is complete")
    });
}

#[test]
#[ignore = "needs curl, loop, mkfs.ext4, netns"]
fn a_failed_disk_costs_only_its_replicas() {
    let mut site = Site::new();
    let home = site.machines[1].home.clone();
    let disks = ["data", "disk-a", "disk-b"].map(|name| Volume::at(&home.join(name)));
    let (token, first) = (
        with_more_data(&mut site, "'disk-a', 'disk-b'"),
        site.machines[0].id(),
    );
    put(&site, 1, &token, "before");

    let has_replica = |disk: &str| home.join(disk).join("groups").join(&first).join("state").exists();
    let (failing, other) = if has_replica("disk-a") {
        (1, "disk-b")
    } else {
        (2, "disk-a")
    };
    assert!(!has_replica("data") && !has_replica(other));
    disks[failing].fail();
    put(&site, 1, &token, "between");
    poll(|| {
        site.machines[1]
            .log(Program::Node)
            .contains("begins anew on another one")
    });
    poll(|| has_replica(other) && Site::has_all_copies(&site.groups(), 2));

    disks[0].fail();
    // The new association makes the second node write to its own group.
    let home_node = site.machines[1].id();
    site.operator(&["association", "create", "second", "--home", &home_node])
        .unwrap();
    poll(|| {
        site.machines[1]
            .log(Program::Node)
            .contains("cannot serve a group")
    });
    site.machines[0].switch_off();
    assert_files(&site, 2, &token, &["before", "between"]);
    put(&site, 2, &token, "after");
}
