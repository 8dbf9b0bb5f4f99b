//! A protecting bucket returns earlier states: as a server, and as ordinary files.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, symlink};

use filegrid_harness::ftp::{Ftp, PASSWORD};
use filegrid_harness::process::{Running, spawn};
use filegrid_harness::{Patience, Server, poll, poll_eq};
use serde_json::{Value, json};

use super::bucket::Bucket;
use super::kit::{RecoveryKit, SETTINGS};
use super::protection::{ctl, target_id};
use super::requests::{
    assert_present, create, create_tenant, download, entries, get, items, lost, moment, protect, put, rename,
    send, wait_until_mirrored, wait_until_saved,
};

#[test]
fn a_new_protection_keeps_seven_days_until_the_operator_changes_them() {
    let bucket = Bucket::start();
    let node = Server::start();
    protect(&node, &bucket);
    let id = target_id(&node);
    let status = || get(&node, "/admin/backups")["targets"][0].take();
    let since = status()["restorableSince"].take();
    assert!(status()["keepDays"] == 7 && since.is_i64(), "{}", status());
    assert!(ctl(&node, &["protect", &id, "--keep-days", "30"], 0).contains("30 days"));
    let route = format!("/admin/targets/{id}");
    // More days, or a forged beginning, bring back nothing.
    send(&node, "PATCH", &route, &json!({"keptSince": 1}));
    assert_eq!(
        (&status()["keepDays"], &status()["restorableSince"]),
        (&json!(30), &since)
    );
    let patch = |fields| {
        node.ask_admin(node.operator_token(), "PATCH", &route, &fields)
            .status
    };
    assert_eq!(patch(json!({"keepDays": 366})), 400);

    send(&node, "PATCH", &route, &json!({"keepDays": 0}));
    send(&node, "PATCH", &route, &json!({"name": "as before an upgrade"}));
    assert_eq!(
        (&status()["keepDays"], &status()["restorableSince"]),
        (&json!(0), &Value::Null)
    );
    wait_until_saved(&node);
    assert!(ctl(&node, &["backups"], 0).contains("--keep-days 7"));
    send(&node, "PATCH", &route, &json!({"protects": false}));
    assert_eq!(patch(json!({"keepDays": 7})), 400);
}

#[test]
#[ignore = "slow"]
fn only_days_that_the_operator_asks_for_end_the_rollback() {
    let bucket = Bucket::start();
    let mut node = Server::start();
    node.begin_at_version_0_5();
    protect(&node, &bucket);
    let is_raised = || node.is_at_version_0_6();
    assert!(get(&node, "/admin/backups")["targets"][0]["keepDays"] == 0 && !is_raised());
    ctl(&node, &["protect", &target_id(&node), "--keep-days", "7"], 0);
    poll(is_raised);
}

#[test]
#[ignore = "slow"]
fn a_server_of_the_past_undoes_nothing_and_revives_no_password() {
    let bucket = Bucket::start();
    let mirrored = Bucket::start();
    let node = Server::start_with(&SETTINGS);
    put(&node, &["/ledger", "/deleted"]);
    for name in ["anna", "bob", "carl", "dora"] {
        node.add_account(name, PASSWORD, "/", "RW");
    }
    let target = create(&node, "/targets", &mirrored.target());
    let jobs = [
        ("/mirrors", json!({"target": target})),
        (
            "/retention",
            json!({"path": "/old", "action": "delete", "olderThanDays": 1}),
        ),
        (
            "/flows",
            json!({"from": {"path": "/in"}, "to": {"path": "/done"}}),
        ),
    ]
    .map(|(route, fields)| format!("{route}/{}", create(&node, route, &fields)));
    wait_until_mirrored(&node);
    protect(&node, &bucket);
    let before = moment();
    node.put("/ledger", b"garbage");
    put(&node, &["/later"]);
    node.call("/api/delete", json!({"Filelist": ["/deleted"]}));
    node.empty_bin();
    node.delete_account(4);
    let later_id = node.add_account("emil", PASSWORD, "/", "RW");
    send(
        &node,
        "PATCH",
        "/ftpaccounts",
        &json!({"Id": 2, "Password": "another long password"}),
    );
    send(
        &node,
        "PATCH",
        "/ftpaccounts",
        &json!({"Id": 3, "AccessRights": "RO"}),
    );
    wait_until_mirrored(&node);
    wait_until_saved(&node);
    let kit = RecoveryKit::new(&node, &bucket);
    let rounds = bucket.rounds(node.association());
    drop(node);

    for time in ["2020-01-01", "2999-01-01 10:00"] {
        let refused = kit.restore(&["--at", time]);
        assert!(
            refused.text().contains("keeps the times from 20") && !refused.has_data(),
            "{}",
            refused.text()
        );
    }
    let refusal = kit.restore(&["--at", "2020-01-01"]).text();
    let range = refusal.split_once("keeps the times from ").unwrap().1;
    let oldest = range.split_once(" until now").unwrap().0;
    for time in [oldest, &before] {
        let checked = kit.restore(&["--check", "--at", time]);
        assert!(checked.output.status.success(), "{}", checked.text());
    }
    let restored = kit.restore(&["--at", &before]);
    let text = restored.text();
    assert!(
        text.contains("Returning to 20") && text.contains("Disabled the account \"bob\""),
        "{text}"
    );
    assert!(
        text.contains("but not of their credentials: account \"carl\".\n"),
        "{text}"
    );
    assert!(text.contains("\"dora\", which was deleted"), "{text}");
    assert!(
        text.contains("begins disabled") && text.contains("filegrid operator-token"),
        "{text}"
    );
    let node = kit.start(restored, &[]);
    node.wait_for_log("this node had lost all files");
    assert_present(&node, &["/ledger", "/deleted"]);
    assert_eq!(node.tree(), ["/", "/deleted", "/ledger"]);
    assert_eq!(lost(&node), [""; 0]);
    for job in &jobs {
        poll_eq!(get(&node, job)["enabled"], false);
    }
    assert!(Ftp::connect(&node).try_login("anna") && !Ftp::connect(&node).try_login("bob"));
    assert!(rounds.iter().all(|round| bucket.store.content(round).is_some()));
    assert!(node.add_account("frida", PASSWORD, "/", "RW") > later_id);

    // The mirror neither returns its later objects, nor destroys them.
    send(&node, "PATCH", &jobs[0], &json!({"enabled": true}));
    poll_eq!(items(&node, &format!("{}/conflicts", jobs[0])).len(), 2);
    assert_eq!(mirrored.store.content("ledger").unwrap(), b"garbage");
    assert_present(&node, &["/ledger"]);
}

#[test]
#[ignore = "slow"]
fn a_file_that_was_unsent_then_is_named_before_it_may_arrive_twice() {
    let bucket = Bucket::start();
    let mailbox = Bucket::start();
    let node = Server::start_with(&SETTINGS);
    put(&node, &["/in/sent"]);
    let target = create(&node, "/targets", &mailbox.target());
    let fields = json!({"target": target, "path": "/in", "mode": "bucket"});
    let mirror = format!("/mirrors/{}", create(&node, "/mirrors", &fields));
    wait_until_mirrored(&node);
    put(&node, &["/payment"]);
    protect(&node, &bucket);
    let targets = get(&node, "/admin/backups")["targets"].take();
    assert!(!targets.to_string().contains(r#""name":"""#), "{targets}");
    send(&node, "PATCH", &mirror, &json!({"enabled": false}));
    rename(&node, "/payment", "/in/payment");
    wait_until_saved(&node);
    let unsent = moment();
    send(&node, "PATCH", &mirror, &json!({"enabled": true}));
    wait_until_mirrored(&node);
    mailbox.store.remove("payment").unwrap();
    let kit = RecoveryKit::new(&node, &bucket);
    drop(node);

    let restored = kit.restore(&["--at", &unsent]);
    let text = restored.text();
    assert!(
        text.contains("may arrive twice: 1\n    \"/in/payment\"\n"),
        "{text}"
    );
    let node = kit.start(restored, &[]);
    poll_eq!(get(&node, &mirror)["enabled"], false);
    send(&node, "PATCH", &mirror, &json!({"enabled": true}));
    // A restored server changes no object for a minute.
    Patience::CLUSTER.poll(|| mailbox.store.content("payment").ok_or("the file is not sent"));
    let reports = || items(&node, "/history?types=transfer.failed");
    poll_eq!(reports().len(), 1);
    assert_eq!(reports()[0]["data"]["code"], "repeated");
}

/// The mirror has sent all of these files but the last one.
const OVERWRITTEN: [&str; 6] = [
    "/edited",
    "/ledger",
    "/replaced",
    "/taken",
    "/uploaded",
    "/unsent",
];

/// Returns the paths of the files that may have arrived twice, sorted.
fn repeated(node: &Server) -> Vec<Value> {
    let reports = items(node, "/history?types=transfer.failed").into_iter();
    let reports = reports.filter(|report| report["data"]["code"] == "repeated");
    let mut paths: Vec<_> = reports.map(|report| report["data"]["path"].clone()).collect();
    paths.sort_by_key(Value::to_string);
    paths
}

/// Returns to the moment before the files of a bucket mirror were overwritten, and enables it.
///
/// `check` receives the node, the mirror's bucket and the mirror's route.
fn return_before_overwrites(check: impl FnOnce(&Server, &Bucket, &str)) {
    let bucket = Bucket::start();
    let mailbox = Bucket::start();
    let node = Server::start_with(&SETTINGS);
    // Protection keeps the earlier versions of a bucket mirror's files only from the bin.
    let association = format!("/admin/associations/{}", node.association());
    send(&node, "PATCH", &association, &json!({"keepReplaced": true}));
    let (sent, unsent) = OVERWRITTEN.split_at(5);
    put(&node, &[&["/older"], sent].concat());
    node.put("/garbage.tmp", b"garbage");
    let target = create(&node, "/targets", &mailbox.target());
    let fields = json!({"target": target, "mode": "bucket"});
    let mirror = format!("/mirrors/{}", create(&node, "/mirrors", &fields));
    wait_until_mirrored(&node);
    protect(&node, &bucket);
    send(&node, "PATCH", &mirror, &json!({"enabled": false}));
    put(&node, unsent);
    wait_until_saved(&node);
    let before = moment();
    for path in OVERWRITTEN.into_iter().filter(|path| *path != "/ledger") {
        node.put(path, b"garbage");
    }
    // This object gets a version from before the moment.
    node.call("/api/delete", json!({"Filelist": ["/ledger"]}));
    rename(&node, "/garbage.tmp", "/ledger");
    send(&node, "PATCH", &mirror, &json!({"enabled": true}));
    wait_until_mirrored(&node);
    wait_until_saved(&node);
    let kit = RecoveryKit::new(&node, &bucket);
    drop(node);

    let node = kit.start(kit.restore(&["--at", &before]), &[]);
    poll_eq!(get(&node, &mirror)["enabled"], false);
    send(&node, "PATCH", &mirror, &json!({"enabled": true}));
    // The bucket mirrors of a restored server wait for a minute.
    Patience::CLUSTER.poll(|| match get(&node, &mirror)["status"].take() {
        status if status["conflicts"] == OVERWRITTEN.len() && status["health"]["state"] != "working" => {
            Ok(())
        }
        status => Err(status),
    });
    assert_present(&node, &OVERWRITTEN);
    assert_eq!(repeated(&node), [""; 0]);
    check(&node, &mailbox, &mirror);
}

#[test]
#[ignore = "slow"]
fn a_bucket_mirror_keeps_restored_files_and_repeats_none_in_silence() {
    return_before_overwrites(|node, mailbox, mirror| {
        node.call("/api/delete", json!({"Filelist": ["/garbage.tmp"]}));
        node.put("/uploaded", b"new");
        poll_eq!(mailbox.store.content("uploaded").unwrap(), b"new");
        // The bucket has never had the new file of this conflict at that key.
        let moves = json!([{"from": "/replaced", "to": "/aside"}, {"from": "/older", "to": "/replaced"}]);
        node.call("/api/move", json!({"Movelist": moves}));
        poll(|| mailbox.store.content("aside").is_some() && mailbox.store.content("older").is_none());
        for name in ["replaced", "taken", "unsent"] {
            mailbox.store.remove(name).unwrap();
        }
        mailbox.store.insert("edited", b"outside").unwrap();
        send(node, "POST", &format!("{mirror}/refresh"), &json!({}));
        poll_eq!(items(node, &format!("{mirror}/conflicts")).len(), 1);
        let kept = [
            "/",
            "/aside",
            "/edited",
            "/ledger",
            "/replaced",
            "/unsent",
            "/uploaded",
        ];
        assert_eq!(node.tree(), kept);
        assert_eq!(download(node, &node.token, "/edited"), "outside");

        send(node, "POST", &format!("{mirror}/overwrite"), &json!({}));
        poll_eq!(mailbox.store.content("ledger").unwrap(), b"/ledger");
        wait_until_mirrored(node);
        assert_eq!(mailbox.store.content("taken"), None);
        assert_eq!(mailbox.store.content("replaced").unwrap(), b"/older");
        assert_eq!(mailbox.store.content("unsent").unwrap(), b"/unsent");
        poll_eq!(repeated(node), ["/ledger", "/unsent"]);
    });
}

#[test]
#[ignore = "slow"]
fn a_bucket_mirror_takes_the_later_versions_of_restored_files_on_request() {
    return_before_overwrites(|node, _, mirror| {
        send(node, "POST", &format!("{mirror}/recover"), &json!({}));
        for path in OVERWRITTEN {
            poll_eq!(download(node, &node.token, path), "garbage");
        }
        wait_until_mirrored(node);
    });
}

#[test]
#[ignore = "slow"]
fn a_deleted_association_returns_with_its_keys() {
    let bucket = Bucket::start();
    let mut node = Server::start();
    let directory = tempfile::tempdir().unwrap();
    let tenant = create_tenant(&node, &json!({"name": "Acme"}));
    let token = node.login(&tenant);
    poll(|| {
        node.upload_as(&token, &[("f", "contract", b"signed")], None)
            .status
            == 200
    });
    protect(&node, &bucket);
    let before = moment();
    let route = format!("/admin/associations/{}", tenant[0]);
    send(&node, "PATCH", &route, &json!({"enabled": false}));
    send(&node, "DELETE", &route, &Value::Null);
    poll(|| items(&node, "/admin/associations").len() == 1);
    wait_until_saved(&node);
    let kit = RecoveryKit::new(&node, &bucket);
    let out = directory.path();

    assert!(kit.export(out, &["--association=Acme"], 1).contains("--at"));
    kit.export(out, &["--association=Acme", "--at", &before], 0);
    assert_eq!(fs::read(out.join("contract")).unwrap(), b"signed");
    kit.export(out, &["--at", &before], 0);
    assert!(out.join(&tenant[0]).join("contract").is_file() && out.join(node.association()).is_dir());
    let copy = kit.start(kit.restore(&["--at", &before]), &["--passive"]);
    assert_eq!(download(&copy, &copy.login(&tenant), "/contract"), "signed");

    // Its successor with the same key lists the files that return.
    node.allow_log("had other rows than this node");
    let token = node.login(&create_tenant(
        &node,
        &json!({"name": "Acme", "associationKey": tenant[0]}),
    ));
    poll(|| {
        node.upload_as(&token, &[("f", "contract", b"signed")], None)
            .status
            == 200
    });
    poll(|| {
        node.json(&token, "/api/list/tree", &json!({}))
            .text()
            .contains("contract")
    });
}

/// Restored members can have fewer days, which the operator then sets again.
#[test]
#[ignore = "slow"]
fn days_that_are_set_again_hide_no_state_that_the_bucket_has() {
    let bucket = Bucket::start();
    let node = Server::start();
    let directory = tempfile::tempdir().unwrap();
    put(&node, &["/ledger"]);
    protect(&node, &bucket);
    let before = moment();
    node.put("/ledger", b"garbage");
    for days in ["0", "30"] {
        ctl(&node, &["protect", &target_id(&node), "--keep-days", days], 0);
    }
    wait_until_saved(&node);
    let kit = RecoveryKit::new(&node, &bucket);
    drop(node);

    kit.export(directory.path(), &["--at", &before], 0);
    assert_eq!(fs::read(directory.path().join("ledger")).unwrap(), b"/ledger");
}

#[test]
#[ignore = "slow"]
fn an_export_overwrites_nothing_and_lists_what_it_cannot_return() {
    let bucket = Bucket::start();
    let node = Server::start();
    let directory = tempfile::tempdir().unwrap();
    let failing = ["/taken", "/linked/a", "/missing", "/damaged"];
    put(&node, &["/books/ü 1.csv", "/books/old/a"]);
    put(&node, &failing);
    node.put("/empty", b"");
    protect(&node, &bucket);
    let kit = RecoveryKit::new(&node, &bucket);
    let mtime = entries(&node, "/books/old")[0]["modifiedAt"].take();
    drop(node);
    bucket.store.remove(&bucket.uploads_of("/missing")[0]).unwrap();
    bucket
        .store
        .insert(&bucket.uploads_of("/damaged")[0], b"/dXmaged")
        .unwrap();
    let [out, outside, part] = ["out", "outside", "part"].map(|name| directory.path().join(name));
    fs::create_dir(&out).unwrap();
    fs::create_dir(&outside).unwrap();
    fs::write(out.join("taken"), "mine!!").unwrap();
    symlink(&outside, out.join("linked")).unwrap();
    let writes = bucket.writes();

    let text = kit.export(&out, &[], 1);
    for path in failing {
        let name = path.trim_end_matches("/a");
        assert!(text.contains(&format!("Cannot return \"{name}\"")), "{text}");
    }
    let names = |path| {
        Vec::from_iter(
            fs::read_dir(path)
                .unwrap()
                .map(|entry| entry.unwrap().file_name()),
        )
    };
    assert_eq!(
        (names(&out).len(), names(&outside).len()),
        (4, 0),
        "{:?}",
        names(&out)
    );
    assert_eq!(fs::read(out.join("taken")).unwrap(), b"mine!!");
    assert_eq!(
        fs::read_to_string(out.join("books/ü 1.csv")).unwrap(),
        "/books/ü 1.csv"
    );
    let file = fs::metadata(out.join("books/old/a")).unwrap();
    assert_eq!(file.mtime() * 1000 + file.mtime_nsec() / 1_000_000, mtime);

    assert!(
        kit.export(&out, &["--path=books/"], 0)
            .contains("2 further files were there already")
    );
    assert!(
        kit.export(&part, &["--path=/books/old/a"], 0)
            .contains("Wrote 1 files")
    );
    assert!(part.join("books/old/a").is_file());
    assert!(
        kit.export(&part, &["--path=/nothing"], 1)
            .contains("has no \"/nothing\"")
    );
    assert_eq!(bucket.writes(), writes);
}

#[test]
#[ignore = "slow"]
fn a_repeated_export_removes_the_parts_of_a_killed_one() {
    let bucket = Bucket::start();
    let node = Server::start();
    put(&node, &["/ledger"]);
    protect(&node, &bucket);
    let kit = RecoveryKit::new(&node, &bucket);
    drop(node);
    let [home, out] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let names = || {
        Vec::from_iter(
            out.path()
                .read_dir()
                .unwrap()
                .map(|entry| entry.unwrap().file_name()),
        )
    };

    *bucket.withheld.lock().unwrap() = bucket.uploads_of("/ledger").pop();
    let mut command = kit.command_in(home.path(), home.path());
    command
        .args(bucket.restore_options())
        .arg("--export")
        .arg(out.path());
    let export = Running(spawn(&mut command));
    poll(|| {
        names()
            .iter()
            .any(|name| name.to_string_lossy().ends_with(".part"))
    });
    drop(export);
    *bucket.withheld.lock().unwrap() = None;
    kit.export(out.path(), &[], 0);
    assert_eq!(names(), ["ledger"]);
}

#[test]
#[ignore = "slow"]
fn a_restore_finishes_the_edit_of_a_role() {
    let bucket = Bucket::start();
    let mut node = Server::start();
    node.allow_log("backup");
    for part in 0..4 {
        let rows: String = (0..750).map(|number| format!("\np{part}-{number}")).collect();
        let route = "/ftpaccounts/import?role=colleague";
        let imported = node.request(
            &node.token,
            "POST",
            route,
            &[],
            format!("username{rows}").as_bytes(),
        );
        assert_eq!(imported.status, 200);
    }
    protect(&node, &bucket);
    let kit = RecoveryKit::new(&node, &bucket);
    let rounds_count = bucket.registry_rounds();
    let edit = json!({"accessRights": "RO", "maxFiles": 5}).to_string();
    let head = format!(
        "Host: a\r\nAuthorization: Bearer {}\r\nContent-Length: {}",
        node.token,
        edit.len()
    );
    let mut connection = node.connect();
    connection.send(format!("PATCH /roles/colleague HTTP/1.1\r\n{head}\r\n\r\n{edit}").as_bytes());
    // The first round after the role has changed comes in the middle of the edit, or just after it.
    poll(|| bucket.registry_rounds() > rounds_count);
    drop(node);

    let node = kit.recover();
    let role = get(&node, "/roles/colleague");
    let values_of = |item: &Value| json!([item["accessRights"], item["maxFiles"]]);
    poll(|| {
        let accounts = get(&node, "/ftpaccounts");
        let values: Vec<_> = accounts.as_array().unwrap().iter().map(values_of).collect();
        assert_eq!(values.len(), 3000);
        let versions = [json!(["RW", null]), json!(["RO", 5])];
        assert_eq!(values.iter().find(|one| !versions.contains(one)), None);
        values.iter().all(|one| *one == values_of(&role))
    });
}
