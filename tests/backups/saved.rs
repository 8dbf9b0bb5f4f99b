//! "Everything is saved" and a passed check mean that a restore would work.

use std::path::Path;
use std::process::Command;

use filegrid_harness::ftp::{Ftp, PASSWORD};
use filegrid_harness::machine::WallClock;
use filegrid_harness::process::{assert_success, run};
use filegrid_harness::{Server, poll, poll_eq, poll_for, program};
use serde_json::{Value, json};

use super::bucket::{Bucket, Saved};
use super::closed_folders::closed;
use super::kit::{RecoveryKit, SETTINGS, allow_loss};
use super::protection::ctl;
use super::requests::{
    assert_present, create, create_tenant, get, items, protect, put, rename, send, wait_until_mirrored,
    wait_until_saved,
};

/// Starts a protected server from a copy of its data that lacks a change.
fn roll_back(bucket: &Bucket, change: impl FnOnce(&Server)) -> Server {
    let mut node = Server::start();
    put(&node, &["/yesterday"]);
    protect(&node, bucket);
    let data = node.data().to_owned();
    let snapshot = node.data().with_file_name("snapshot");
    node.stop_in_order();
    assert_success(&run(Command::new("cp").arg("-a").args([&data, &snapshot])));
    node.start_again();
    change(&node);
    wait_until_saved(&node);
    node.stop_in_order();
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&snapshot, &data).unwrap();
    node.allow_log("newer backup");
    node.allow_log("superseded");
    node.start_again();
    node
}

#[test]
#[ignore = "slow"]
fn older_data_displaces_no_newer_backup_until_the_operator_reclaims() {
    let bucket = Bucket::start();
    let mut node = roll_back(&bucket, |node| put(node, &["/today"]));
    let writes = bucket.writes();
    let is_superseded = |node: &Server| get(node, "/admin/backups")["isSuperseded"].take();
    poll_eq!(is_superseded(&node), true);
    // Neither a later upload nor a restart makes it forget.
    put(&node, &["/later"]);
    node.kill_and_restart();
    poll_eq!(is_superseded(&node), true);
    assert!(ctl(&node, &["backups"], 1).contains("newer than this server"));
    assert_eq!(bucket.writes(), writes);
    let kit = RecoveryKit::new(&node, &bucket);
    assert_present(&kit.start(kit.restore(&[]), &["--passive"]), &["/today"]);

    send(&node, "POST", "/admin/backups/reclaim", &Value::Null);
    poll_eq!(is_superseded(&node), false);
    poll(|| !bucket.claims().is_empty());
}

#[test]
#[ignore = "slow"]
fn older_accounts_displace_no_newer_backup() {
    let bucket = Bucket::start();
    let node = roll_back(&bucket, |node| {
        for name in ["anna", "bob", "carl"] {
            node.add_account(name, PASSWORD, "/", "RO");
        }
    });
    poll_eq!(get(&node, "/admin/backups")["isSuperseded"], true);
}

#[test]
#[ignore = "slow"]
fn protection_has_the_files_of_an_ordinary_mirror_and_names_a_bucket_mirror() {
    let ([bucket, mirrored, served], node) =
        ([(); 3].map(|()| Bucket::start()), Server::start_with(&SETTINGS));
    create_tenant(&node, &json!({"name": "other"}));
    let [ordinary, further] = [&mirrored, &served].map(|bucket| create(&node, "/targets", &bucket.target()));
    create(&node, "/mirrors", &json!({"path": "/out", "target": ordinary}));
    create(
        &node,
        "/mirrors",
        &json!({"path": "/served", "mode": "bucket", "target": further}),
    );
    put(&node, &["/out/invoice"]);
    wait_until_mirrored(&node);
    protect(&node, &bucket);
    let text = ctl(&node, &["backups"], 0);
    assert!(text.contains(&further) && !text.contains(&ordinary), "{text}");
    let kit = RecoveryKit::new(&node, &bucket);
    drop(node);
    // The tenant's object still exists during the restore.
    let restored = kit.restore(&[]);
    mirrored.remove_all("");
    assert_present(&kit.start(restored, &["--passive"]), &["/out/invoice"]);
}

#[test]
#[ignore = "needs faketime"]
fn a_check_fails_on_a_backup_that_has_stopped() {
    let bucket = Bucket::start();
    let node = Server::start();
    let clock = WallClock::with_offset(2);
    protect(&node, &bucket);
    let kit = RecoveryKit::new(&node, &bucket);
    kit.check(0);
    for options in [&["--check"][..], &["--check", "--at", "1 hour ago"]] {
        let checked = kit.restore_by(options, |command| clock.apply(command));
        let text = checked.text();
        assert!(text.contains("the backup has stopped"), "{text}");
        assert_eq!(checked.output.status.code(), Some(1));
    }
}

#[test]
#[ignore = "slow"]
fn a_check_names_an_association_that_is_newer_than_the_saved_accounts() {
    let bucket = Bucket::start();
    let mut node = Server::start();
    node.allow_log("backup");
    protect(&node, &bucket);
    bucket.refuse(|key, _| matches!(Saved::by(key), Some(Saved::Registry | Saved::Member)));
    let [later, ..] = create_tenant(&node, &json!({"name": "later"}));
    poll(|| !bucket.rounds(&later).is_empty());
    let text = RecoveryKit::new(&node, &bucket).check(1);
    assert!(text.contains(&format!("association {later} is newer")), "{text}");
}

#[test]
#[ignore = "slow"]
fn a_server_that_is_restored_from_a_copy_reads_that_copy_and_tells_of_missing_contents() {
    let bucket = Bucket::start();
    let copy = Bucket::start();
    let node = Server::start();
    put(&node, &["/a", "/b"]);
    protect(&node, &bucket);
    let kit = RecoveryKit::new(&node, &copy);
    drop(node);
    for key in bucket.store.keys("") {
        copy.store
            .insert(&key, &bucket.store.content(&key).unwrap())
            .unwrap();
    }
    bucket.store.remove(&bucket.uploads_of("/a")[0]).unwrap();
    kit.check(0);
    let restored = kit.restore(&[]);
    copy.store.remove(&bucket.uploads_of("/b")[0]).unwrap();
    let mut node = kit.start(restored, &[]);
    node.allow_log(" ERROR ");
    assert_present(&node, &["/a"]);
    poll(|| {
        items(&node, "/admin/jobs")
            .iter()
            .any(|job| job["kind"] == "recovery")
    });
}

#[test]
#[ignore = "slow"]
fn later_objects_that_an_account_would_reach_become_conflicts() {
    let bucket = Bucket::start();
    let mirrored = Bucket::start();
    let mut node = Server::start_with(&SETTINGS);
    node.allow_log("backup");
    put(&node, &["/team/hr/plan"]);
    node.add_account("bob", PASSWORD, "/team", "RO");
    let mirror = json!({"target": create(&node, "/targets", &mirrored.target())});
    let mirror = format!("/mirrors/{}", create(&node, "/mirrors", &mirror));
    wait_until_mirrored(&node);
    protect(&node, &bucket);
    bucket.refuse(|_, _| true);
    send(
        &node,
        "PATCH",
        "/ftpaccounts",
        &json!({"Id": 1, "Folders": closed(&["hr"])}),
    );
    node.put("/team/hr/plan", b"secret");
    put(&node, &["/team/hr/salaries", "/elsewhere"]);
    wait_until_mirrored(&node);
    let kit = RecoveryKit::new(&node, &bucket);
    drop(node);
    bucket.refuse(|_, _| false);

    let node = kit.recover();
    let conflicts = poll_for(
        || items(&node, &format!("{mirror}/conflicts")),
        |all| all.len() == 2,
    );
    assert!(
        conflicts.iter().all(|conflict| conflict["kind"] == "newer"),
        "{conflicts:?}"
    );
    assert_present(&node, &["/team/hr/plan", "/elsewhere"]);
    Ftp::login_as(&node, "bob").expect("SIZE /hr/salaries", 550);
    send(&node, "POST", &format!("{mirror}/recover"), &json!({}));
    assert_present(&node, &["/team/hr/salaries"]);
}

#[test]
fn no_change_of_folders_opens_a_directory_that_has_left_its_restriction() {
    let node = Server::start();
    put(&node, &["/team/project/hr/salaries"]);
    let folders = closed(&["project/hr"]);
    let bob = json!({"accessRights": "RO", "chroot": "/team", "password": PASSWORD, "folders": folders});
    let apply = || {
        node.ask(
            &node.token,
            "PUT",
            "/configurations/staff",
            &json!({"accounts": {"bob": bob}}),
        )
    };
    let close = |names| {
        node.ask(
            &node.token,
            "PATCH",
            "/ftpaccounts",
            &json!({"Id": 1, "Folders": closed(names)}),
        )
    };
    assert!(apply().status < 300);
    assert_eq!(close(&["project/hr", "plan/hr"]).status, 200);
    rename(&node, "/team/project", "/team/plan");
    for refused in [apply(), close(&["project/hr"])] {
        assert!(
            refused.status == 409 && refused.text().contains("/team/plan/hr"),
            "{}",
            refused.text()
        );
    }
    assert_eq!(close(&["plan/hr"]).status, 200);
    Ftp::login_as(&node, "bob").expect("SIZE /plan/hr/salaries", 550);
    assert_eq!(close(&[]).status, 200);
    Ftp::login_as(&node, "bob").expect("SIZE /plan/hr/salaries", 213);
}

#[test]
#[ignore = "slow"]
fn every_kind_of_target_receives_only_rounds_once_the_cluster_version_is_raised() {
    let objects = tempfile::tempdir().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let place = objects.path().to_str().unwrap();
    let mut node = Server::start_with(&[("target_directories", place)]);
    node.begin_at_version_0_5();
    let target = create(
        &node,
        "/admin/targets",
        &json!({"name": "disk", "kind": "directory", "path": place}),
    );
    create(&node, "/mirrors", &json!({"path": "/", "target": target}));
    wait_until_saved(&node);
    let of_member = || run(Command::new("find").args([place, "-name", "*.backup"])).stdout;
    assert!(!of_member().is_empty() && !objects.path().join(".filegrid/state").exists());

    ctl(&node, &["cluster", "raise-version"], 0);
    poll(|| objects.path().join(".filegrid/state").exists());
    let older = of_member();
    node.add_account("anna", PASSWORD, "/", "RO");
    put(&node, &["/in/a"]);
    wait_until_mirrored(&node);
    wait_until_saved(&node);
    assert_eq!(of_member(), older);
    let key = directory.path().join("key");
    std::fs::copy(node.data().join("secrets.key"), &key).unwrap();
    node.stop_in_order();
    std::fs::remove_dir_all(node.data()).unwrap();
    allow_loss(&mut node);
    let restore = |option: &str, path: &Path| {
        let mut command = Command::new(program());
        command.env("FILEGRID_TARGET_DIRECTORIES", place);
        command.args(["restore", "--from", place, option]).arg(path);
        assert_success(&run(command.arg("--secrets-key").arg(&key)));
    };
    restore("--export", &directory.path().join("out"));
    assert_eq!(
        std::fs::read(directory.path().join("out/in/a")).unwrap(),
        b"/in/a"
    );
    restore("--data", node.data());
    node.start_again();
    assert_present(&node, &["/in/a"]);
    Ftp::login_as(&node, "anna").expect("SIZE /in/a", 213);
}
