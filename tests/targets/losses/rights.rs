//! Users with a root of their own reach nothing beyond it by mirrors and recoveries.

use filegrid_harness::{Server, poll};
use object_store::ObjectStoreExt as _;
use serde_json::{Value, json};

use super::{Office, assert_returns};
use crate::targets::mirrors::{at_target, get, wait_until_current};
use crate::targets::retention::{create, run_rule};

const SCOPES: &str = "target.manage mirror.manage file.read file.list file.create";

fn create_as(node: &Server, token: &str, path: &str, body: &Value) -> String {
    let created = node.json(token, path, body);
    assert_eq!(created.status, 201, "{}", created.text());
    created.json()["id"].as_str().unwrap().to_owned()
}

#[test]
#[ignore = "slow"]
fn a_user_cannot_recover_the_objects_of_another_root() {
    let mut office = Office::start();
    office.node.put("/customer/pay", b"own");
    office.node.put("/admin/pay", b"secret");
    office.node.stop_and_restart();
    let node = &office.node;
    let target = node.ask_admin(node.operator_token(), "POST", "/admin/targets", &office.s3.target);
    let target = target.json()["id"].as_str().unwrap().to_owned();
    let old = office.mirror(&target, "/admin", "old");
    assert_eq!(office.ask("DELETE", &old).status, 204);
    let user = node.user(SCOPES, "/customer");
    let mirror = create_as(
        node,
        &user,
        "/mirrors",
        &json!({"target": target, "prefix": "old"}),
    );
    let mirror = format!("/mirrors/{mirror}");
    poll(|| get(node, &format!("{mirror}/conflicts"))["items"][0].is_object());
    let asked = node.request(&user, "POST", &format!("{mirror}/recover"), &[], b"");
    assert_eq!(asked.status, 204);
    // A verification waits for the search.
    assert_eq!(office.ask("POST", &format!("{mirror}/verify")).status, 204);
    poll(|| !office.status(&mirror)["verifiedAt"].is_null());
    assert_eq!(node.get("/customer/pay").text(), "own");
    // The conflict stops no rule of others.
    let rule = json!({"path": "/admin", "action": "delete", "olderThanDays": 0});
    assert_eq!(run_rule(node, &create(node, "/retention", &rule))["files"], 1);
}

#[test]
#[ignore = "slow"]
fn the_target_of_a_user_brings_no_files_to_other_roots() {
    let mut office = Office::start();
    office.node.put("/admin/pay", b"genuine");
    let mirror = office.mirror(&office.target("main"), "/", "copy");
    let mut own = office.s3.target.clone();
    own["prefix"] = "own".into();
    create_as(
        &office.node,
        &office.node.user(SCOPES, "/customer"),
        "/targets",
        &own,
    );
    office.back_up();
    office.lose_and_restore("main");
    let version = jiff::Timestamp::now().as_microsecond();
    at_target(&office.s3.target, async |store| {
        let key = format!("own/.filegrid/archive/admin/{version}-pay");
        store.put(&key.into(), "planted".into()).await.unwrap();
    });
    office.node.start_again();
    assert_returns(
        &office.node,
        &format!("/customer/lost%2Bfound/{version}"),
        "planted",
    );
    wait_until_current(&office.node, &mirror);
    assert_eq!(office.node.get("/admin/pay").text(), "genuine");
}
