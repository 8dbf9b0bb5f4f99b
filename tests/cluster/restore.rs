//! Tests of the restore of a lost metadata cluster from a backup, while nodes run.

use std::collections::BTreeMap;

use filegrid_harness::ftp::{self, Ftp};
use filegrid_harness::limits::set_limits;
use filegrid_harness::{Server, blobs, poll, poll_eq, random_bytes, tus};
use filegrid_meta::backup;
use filegrid_tree::AssociationId;
use serde_json::{Value, json};

use crate::backups::bucket::{Bucket, Saved};
use crate::backups::kit::SETTINGS;
use crate::backups::requests::{get, items, protect, send};
use crate::cluster::member::{Member, event_of, tree_with};
use crate::cluster::operator::{PATIENCE, WAIT_S};

fn accounts(server: &Server) -> Vec<String> {
    let answer = server.request(&server.token, "GET", "/ftpaccounts", &[], b"");
    let Value::Array(accounts) = answer.json() else {
        panic!("{}", answer.text())
    };
    let names = accounts
        .iter()
        .map(|of| of["username"].as_str().unwrap().to_owned());
    names.collect()
}

#[test]
#[ignore = "slow"]
fn nodes_tell_a_restored_cluster_what_it_lacks() {
    let mut member = Member::started();
    let mut first = member.node(&[]);
    let mut second = member.second_node(&first, &[], None);
    for server in [&mut first, &mut second] {
        server.allow_log("metadata cluster unreachable");
        server.allow_log("metadata cluster was restored");
        server.expect_log("the registry has gone back in time");
    }
    let operator = member.operator();
    let home = event_of(&first.upload(&[("f", "before", b"1")], None)).node;
    first.put("/deleted", b"1");
    ftp::account(&first, "early", "/", "RW");
    let homes = member.store().producers();
    let other = homes.iter().find(|of| of.node != home).unwrap().node;
    let other = format!("{other:016x}");
    let commands = first.operator_client();
    let made = commands
        .create_association("Acme", None, Some(&other), WAIT_S)
        .unwrap();
    let key: AssociationId = made.json["associationKey"].as_str().unwrap().parse().unwrap();
    let user = user(&second, key);
    tree_with(
        &first,
        event_of(&second.upload_as(&user, &[("f", "a", b"1")], None)),
    );

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("backup");
    let report = member.wait(operator.backup(&file)).json;
    assert_eq!(report["cluster"], "filegrid");
    {
        use std::os::unix::fs::PermissionsExt as _;
        let mode = std::fs::metadata(&file).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }
    member.refuses(operator.backup(&file), "is not replaced");

    // Changes after the backup, and a restart of one node.
    first.put("/late", b"22");
    event_of(&first.json(&first.token, "/api/delete", &json!({"Filelist": ["/deleted"]})));
    ftp::account(&first, "late", "/", "RW");
    second.terminate();
    assert!(second.wait_for_end().success());
    second.start_again();
    tree_with(
        &first,
        event_of(&second.upload_as(&user, &[("f", "b", b"1")], None)),
    );
    member.stop();
    event_of(&first.upload(&[("f", "later", b"1")], None));
    event_of(&second.upload_as(&user, &[("f", "c", b"1")], None));
    member.delete_data();
    member.restore(&file);
    member.start();

    let last = event_of(&first.upload(&[("f", "last", b"1")], None));
    assert_eq!(
        tree_with(&first, last),
        ["/", "/before", "/last", "/late", "/later"],
        "{}",
        first.log()
    );
    let last = event_of(&second.upload_as(&user, &[("f", "d", b"1")], None));
    let tree = |server: &Server| {
        let asked = json!({"After": last.to_string()});
        let answer = server.json(&user, "/api/list/tree", &asked);
        let entries = if answer.status == 200 {
            answer.json()
        } else {
            Value::Null
        };
        let entries = entries.as_array().into_iter().flatten();
        let paths = entries.map(|entry| entry["path"].as_str().unwrap().to_owned());
        paths.collect::<Vec<_>>()
    };
    poll_eq!(tree(&second), ["/", "/a", "/b", "/c", "/d"]);
    // All nodes have the accounts of the backup, and new ones work.
    for server in [&first, &second] {
        poll_eq!(accounts(server), ["early"]);
    }
    ftp::account(&second, "new", "/", "RW");
    poll(|| Ftp::connect(&first).try_login("new"));
    assert!(!Ftp::connect(&first).try_login("late"));
    let checked = member.wait(operator.fsck(&[], PATIENCE));
    assert_eq!(checked.json["alike"], true, "{}", checked.text);
}

/// Creates an API user, waits until a node knows it, and returns a token.
fn user(server: &Server, key: AssociationId) -> String {
    let scopes = filegrid_common::registry::Scopes::all();
    let operator = server.operator_client();
    let made = operator.create_user(key, scopes, "/", "").unwrap().json;
    let keys: Vec<String> = ["associationKey", "accessKey", "secretKey"]
        .map(|name| made[name].as_str().unwrap().to_owned())
        .into();
    poll(|| {
        let login = json!({"AssociationKey": keys[0], "AccessKey": keys[1], "SecretKey": keys[2]});
        server.json("", "/apiaccess/auth", &login).status == 200
    });
    server.login(&keys)
}

/// The cluster does not know an association created after the backup, but its files must not be lost.
#[test]
#[ignore = "slow"]
fn an_association_that_was_made_behind_the_backup_comes_back_with_its_files() {
    let mut member = Member::started();
    let mut server = member.node(&[]);
    for said in ["metadata cluster unreachable", "metadata cluster was restored"] {
        server.allow_log(said);
    }
    server.expect_log("the metadata cluster had other rows than this node");
    server.expect_log("the registry has gone back in time");
    let node = event_of(&server.upload(&[("f", "before", b"1")], None)).node;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("backup");
    let operator = member.operator();
    member.wait(operator.backup(&file));

    let commands = server.operator_client();
    let made = commands.create_association("Acme", None, None, WAIT_S).unwrap();
    let key: AssociationId = made.json["associationKey"].as_str().unwrap().parse().unwrap();
    let token = user(&server, key);
    let bytes = random_bytes(3_000_000, 1);
    let uploaded = server.upload_as(&token, &[("f", "large", &bytes), ("g", "small", b"2")], None);
    let last = event_of(&uploaded);
    server.json(&token, "/api/mkdir", &json!({"Params": "/d/e"}));
    poll(|| member.store().producer(last.node, last.log).unwrap().applied > last.sequence);
    member.stop();
    member.delete_data();
    member.restore(&file);
    member.start();

    // Requests fail, because the cluster knows neither the association nor its users.
    poll_eq!(server.json(&token, "/api/list/files", &json!({})).status, 401);
    let listed = commands.list_associations().unwrap().text;
    assert!(!listed.contains("Acme"), "{listed}");
    // The cluster rejects the node's changes of it and reports them.
    poll(|| member.wait(operator.rejected()).text.contains(&key.to_string()));

    let node = format!("{node:016x}");
    let again = commands.create_association("Acme", Some(key), Some(&node), WAIT_S);
    let again = again.unwrap().json;
    assert_eq!(
        (&again["associationKey"], &again["ready"]),
        (&json!(key.to_string()), &json!(true))
    );
    let token = user(&server, key);
    poll(|| {
        let tree = server.json(&token, "/api/list/tree", &json!({})).json();
        let paths = tree.as_array().unwrap().iter().map(|of| of["path"].clone());
        json!(paths.collect::<Vec<_>>()) == json!(["/", "/d", "/d/e", "/large", "/small"])
    });
    let whole = server.request(&token, "GET", "/api/download/single?path=/large", &[], b"");
    assert!(whole.body == bytes);
    let after = event_of(&server.upload_as(&token, &[("f", "after", b"3")], None));
    poll(|| member.store().producer(after.node, after.log).unwrap().applied >= after.sequence);
    let checked = member.wait(operator.fsck(&[], PATIENCE));
    assert_eq!(checked.json["alike"], true, "{}", checked.text);
}

/// Backs the member up, makes changes, and restores it.
fn roll_back(member: &mut Member, server: &mut Server, change: impl FnOnce(&Server)) {
    server.allow_log("metadata cluster");
    server.expect_log("the registry has gone back in time");
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("backup");
    member.wait(member.operator().backup(&file));
    change(server);
    member.stop();
    member.delete_data();
    member.restore(&file);
    member.start();
    poll_eq!(server.metric("filegrid_registry_rolled_back"), 1.0);
}

/// Restarts a node whose association has no bin, and waits until it has looked for expired data.
fn run_expiry(server: &mut Server) {
    // All kinds of expiry run a second after a start. Their thread collects garbage four times a second.
    server.stop_and_restart();
    for _ in 0..9 {
        let count = blobs(server.data()).len();
        server.put("/garbage", &[0; 600_000]);
        server.put("/garbage", b"");
        poll(|| blobs(server.data()).len() <= count);
    }
}

fn confirm_registry(server: &Server) {
    let confirmed = server.ask_admin(
        server.operator_token(),
        "POST",
        "/admin/registry/confirm",
        &Value::Null,
    );
    assert_eq!(confirmed.status, 200, "{}", confirmed.text());
}

fn shows(server: &Server, route: &str, text: &str) -> bool {
    let shown = server.request(&server.token, "GET", route, &[], b"");
    assert_eq!(shown.status, 200, "{}", shown.text());
    shown.text().contains(text)
}

#[test]
#[ignore = "slow"]
fn bins_and_histories_outlast_restored_limits_until_the_confirmation() {
    let mut member = Member::started();
    let mut server = member.node(&[]);
    set_limits(&server, None, &json!({"binDays": 0, "historyDays": 0}));
    roll_back(&mut member, &mut server, |server| {
        set_limits(server, None, &json!({"binDays": 7, "historyDays": 90}));
        server.put("/contract", b"1");
        server.call("/api/delete", json!({"Filelist": ["/contract"]}));
    });
    let kept = |server: &mut Server| {
        set_limits(server, None, &json!({"historyDays": 0}));
        run_expiry(server);
        // The limit also hides the events that are still stored.
        set_limits(server, None, &json!({"historyDays": 90}));
        ["/bin", "/history?types=file.deleted"].map(|route| shows(server, route, "/contract"))
    };
    assert_eq!(kept(&mut server), [true; 2]);
    confirm_registry(&server);
    poll_eq!(kept(&mut server), [false; 2]);
}

#[test]
#[ignore = "slow"]
fn unfinished_uploads_and_mirrored_objects_stay_until_the_confirmation() {
    let (mut member, objects) = (Member::started(), tempfile::tempdir().unwrap());
    let mut server = member.node(&[("target_directories", objects.path().to_str().unwrap())]);
    set_limits(&server, None, &json!({"binDays": 0}));
    server.put("/mirrored/a", b"1");
    let target = json!({"name": "disk", "kind": "directory", "path": objects.path()});
    let target = server.ask_admin(server.operator_token(), "POST", "/admin/targets", &target);
    let mirror = json!({"path": "/mirrored", "target": target.json()["id"]});
    let mirror = server.json(&server.token, "/mirrors", &mirror).json();
    let object = objects.path().join(server.association()).join("a");
    poll(|| object.exists());
    // The backup lacks only the user who begins the upload.
    roll_back(&mut member, &mut server, |server| {
        let token = user(server, server.association().parse().unwrap());
        let name = tus::pair("filename", "large");
        let fields = [
            tus::VERSION,
            ("Upload-Length", "900000"),
            ("Upload-Metadata", &name),
        ];
        let url = tus::url_of(&server.request(&token, "POST", tus::ROUTE, &fields, b""));
        assert_eq!(tus::append(server, &url, 0, &[1; 300_000]).status, 204);
    });
    run_expiry(&mut server);
    server.call("/api/delete", json!({"Filelist": ["/mirrored/a"]}));
    let missing = format!("/mirrors/{}/missing", mirror["id"].as_str().unwrap());
    poll(|| shows(&server, &missing, "gone back in time"));
    let kept = || (blobs(server.data()).len(), object.exists());
    assert_eq!(kept(), (1, true));
    confirm_registry(&server);
    poll_eq!(kept(), (0, false));
}

impl Member {
    /// Replaces the data of the stopped member by a backup.
    fn restore(&self, file: &std::path::Path) {
        let members = BTreeMap::from([(1, self.address().to_string())]);
        backup::restore(file, self.data(), &members).unwrap();
    }
}

#[test]
#[ignore = "slow"]
fn restored_members_with_fewer_days_keep_the_past_of_the_bucket() {
    let bucket = Bucket::start();
    let mut member = Member::started();
    let mut node = member.node(&SETTINGS);
    for text in [
        "metadata cluster unreachable",
        "metadata cluster was restored",
        "the registry has gone back in time",
    ] {
        node.allow_log(text);
    }
    protect(&node, &bucket);
    let id = items(&node, "/admin/targets")[0]["id"].take();
    let route = format!("/admin/targets/{}", id.as_str().unwrap());
    send(&node, "PATCH", &route, &json!({"keepDays": 0}));
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("backup");
    member.wait(member.operator().backup(&file));
    send(&node, "PATCH", &route, &json!({"keepDays": 14}));
    node.put("/ledger", b"1");
    node.wait_until_saved();
    let saved = || [Saved::Files, Saved::Registry].map(|kind| bucket.saved_keys(kind).pop().unwrap());
    let past = saved();

    member.stop();
    member.delete_data();
    member.restore(&file);
    member.start();
    poll_eq!(get(&node, &route)["keepDays"], Value::Null);
    // Each start begins a series, and would remove all but the previous one.
    for _ in 0..2 {
        node.stop_and_restart();
        node.wait_until_saved();
    }
    assert!(past.iter().all(|key| bucket.store.content(key).is_some()));
    assert!(
        get(&node, "/admin/status")
            .to_string()
            .contains("the days of backups")
    );
}
