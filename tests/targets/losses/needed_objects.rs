//! Objects and targets stay as they are while a file needs them, or another owner has them.

use filegrid_harness::{poll, poll_eq};
use futures::TryStreamExt as _;
use object_store::ObjectStoreExt as _;
use serde_json::{Value, json};

use super::{Office, WARNINGS, archive, assert_returns};
use crate::targets::mirrors::{at_target, create_mirror, get, node, wait_until_current};
use crate::targets::recovery::with_node_of_cluster;

#[test]
#[ignore = "slow"]
fn a_target_keeps_its_address_until_the_new_one_has_the_archived_files() {
    let office = Office::start();
    let id = office.target("one");
    archive(&office.node, &id, "/old/file", "archived");
    let change = json!({"prefix": "two", "accessKeyId": "id", "secretAccessKey": "secret"});
    let patch = || office.send("PATCH", &format!("/targets/{id}"), &change);
    patch().is_problem(409);
    let copy = |content: &'static str| {
        at_target(&office.s3.target, async |store| {
            let listed = store.list(Some(&"one/.filegrid/archive".into()));
            for object in listed.try_collect::<Vec<_>>().await.unwrap() {
                let key = object.location.as_ref().replacen("one", "two", 1);
                store.put(&key.into(), content.into()).await.unwrap();
            }
        });
    };
    copy("arch");
    patch().is_problem(409);
    copy("archived");
    assert_eq!(patch().status, 200);
    assert_returns(&office.node, "/old/file", "archived");
}

#[test]
fn a_target_stays_while_the_bin_has_one_of_its_files() {
    let office = Office::start();
    let id = office.target("");
    let rule = archive(&office.node, &id, "/old/deep/file", "archived");
    assert_eq!(office.ask("DELETE", &rule).status, 204);
    office.node.call("/api/delete", json!({"Filelist": ["/old"]}));
    let delete = || office.ask("DELETE", &format!("/targets/{id}"));
    delete().is_problem(409);
    assert_eq!(office.ask("DELETE", "/bin").status, 204);
    poll_eq!(delete().status, 204);
}

#[test]
#[ignore = "slow"]
fn a_target_of_the_operator_stays_while_an_association_has_files_there() {
    with_node_of_cluster(|node, directory| {
        let [one, two] = ["one", "two"].map(|name| directory.join(name));
        std::fs::create_dir(&one).unwrap();
        std::fs::create_dir(&two).unwrap();
        let admin =
            |method, path: &str, body: &Value| node.ask_admin(node.operator_token(), method, path, body);
        let target = json!({"name": "archive", "kind": "directory", "path": one});
        let id = admin("POST", "/admin/targets", &target).json()["id"].clone();
        let rule = archive(&node, id.as_str().unwrap(), "/old/file", "archived");
        assert_eq!(node.request(&node.token, "DELETE", &rule, &[], b"").status, 204);
        let target = format!("/admin/targets/{}", id.as_str().unwrap());
        admin("DELETE", &target, &Value::Null).is_problem(409);
        admin("PATCH", &target, &json!({"path": two})).is_problem(409);
        assert_eq!(admin("PATCH", &target, &json!({"name": "renamed"})).status, 200);
        assert_returns(&node, "/old/file", "archived");
    });
}

#[test]
#[ignore = "slow"]
fn mirrors_of_two_targets_in_one_bucket_must_not_overlap() {
    let office = Office::start();
    office.mirror(&office.target("x"), "/a", "y");
    let mirror = |target: String, prefix: &str| {
        let fields = json!({"target": target, "path": "/b", "prefix": prefix});
        office.send("POST", "/mirrors", &fields)
    };
    mirror(office.target("x/y"), "z").is_problem(400);
    mirror(office.target(""), "x").is_problem(400);
    assert_eq!(mirror(office.target(""), "x/z").status, 201);
}

#[test]
#[ignore = "slow"]
fn a_mirror_leaves_the_objects_of_another_association() {
    let office = Office::start();
    office.node.put("/both", b"first");
    office.node.put("/own", b"first");
    office.mirror(&office.target(""), "/", "copy");
    let mut other = node();
    for warning in WARNINGS {
        other.allow_log(warning);
    }
    other.put("/both", b"second");
    other.put("/new", b"second");
    let mirror = create_mirror(&other, &office.s3.target, json!({"prefix": "copy"}));
    poll(|| get(&other, &format!("{mirror}/conflicts"))["items"][0].is_object());
    let conflict = &get(&other, &format!("{mirror}/conflicts"))["items"][0];
    assert_eq!(
        (&conflict["path"], &conflict["kind"]),
        (&json!("/both"), &json!("otherOwner"))
    );
    other.call("/api/delete", json!({"Filelist": ["/both"]}));
    let verified = other.request(&other.token, "POST", &format!("{mirror}/verify"), &[], b"");
    assert_eq!(verified.status, 204);
    poll(|| !get(&other, &mirror)["status"]["verifiedAt"].is_null());
    wait_until_current(&other, &mirror);
    for (key, content) in [
        ("copy/both", "first"),
        ("copy/own", "first"),
        ("copy/new", "second"),
    ] {
        assert_eq!(office.object(key).unwrap(), content);
    }
}

#[test]
#[ignore = "slow"]
fn two_associations_that_begin_in_an_empty_place_replace_nothing() {
    let office = Office::start();
    let first = office.mirror(&office.target(""), "/", "copy");
    let node = &office.node;
    let admin = |path: &str, body: &Value| node.ask_admin(node.operator_token(), "POST", path, body).json();
    let key = admin("/admin/associations", &json!({"name": "other"}))["associationKey"].clone();
    let key = key.as_str().unwrap();
    let scopes = json!({"scopes": "target.manage mirror.manage file.read file.list file.create"});
    let user = admin(&format!("/admin/associations/{key}/users"), &scopes);
    let keys = [
        key,
        user["accessKey"].as_str().unwrap(),
        user["secretKey"].as_str().unwrap(),
    ];
    let token = node.login(&keys.map(str::to_owned));
    let target = node.json(&token, "/targets", &office.s3.target).json()["id"].clone();
    let mirror = node.json(&token, "/mirrors", &json!({"target": target, "prefix": "copy"}));
    let mirror = format!("/mirrors/{}", mirror.json()["id"].as_str().unwrap());
    let status = || node.request(&token, "GET", &mirror, &[], b"").json()["status"].clone();
    poll_eq!(status()["isCurrent"], true);
    node.put("/both", b"first");
    wait_until_current(node, &first);
    assert_eq!(
        node.upload_as(&token, &[("f", "both", b"second")], None).status,
        200
    );
    poll_eq!(status()["conflicts"], 1);
    assert_eq!(office.object("copy/both").unwrap(), "first");
}

#[test]
#[ignore = "slow"]
fn a_mirror_leaves_the_archive_of_another_target() {
    let office = Office::start();
    archive(&office.node, &office.target("inner"), "/old/file", "archived");
    let mirror = office.mirror(&office.target(""), "/in", "");
    assert_eq!(office.ask("POST", &format!("{mirror}/verify")).status, 204);
    poll(|| !office.status(&mirror)["verifiedAt"].is_null());
    assert_returns(&office.node, "/old/file", "archived");
}
