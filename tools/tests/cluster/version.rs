//! Tests of `cluster version` and `cluster raise-version`.

use filegrid_common::cluster_version::Level;
use serde_json::json;

use super::TestCluster;

#[test]
#[ignore = "slow"]
fn the_version_is_raised_on_all_members_and_survives_a_backup() {
    let world = TestCluster::start();
    let members = ["1", "2", "3"].map(|id| json!({"id": id, "level": Level::OWN}));
    let shown = world.says(&["version"]);
    assert_eq!(
        (&shown["version"], &shown["members"]),
        (&json!(Level::BASE), &json!(members))
    );
    for _ in 0..2 {
        assert_eq!(world.says(&["raise-version"])["version"], json!(Level::OWN));
    }

    let (file, data) = (world.of("backup"), world.of("restored"));
    let [file_name, data_name] = [&file, &data].map(|path| path.to_str().unwrap());
    world.tells(&["backup", file_name]);
    world.tells(&["restore", file_name, data_name, "--members", "1@127.0.0.1:1"]);
    let restored = filegrid_meta::cluster_state::MetadataStore::open(&data.join("rows")).unwrap();
    assert_eq!(restored.registry().cluster_version(), Level::OWN);
    world.stop();
}

#[test]
#[ignore = "slow"]
fn a_stopped_member_prevents_the_raise_until_it_is_removed() {
    let mut world = TestCluster::start();
    world.says(&["transfer", "1"]);
    let stopped = world.serving.remove(2);
    world.runtime.block_on(stopped.stop());
    let refused = world.refuses(&["raise-version"]);
    assert!(
        refused.contains("member 3 does not report its version"),
        "{refused}"
    );
    world.says(&["remove", "3"]);
    assert_eq!(world.says(&["raise-version"])["version"], json!(Level::OWN));
    world.stop();
}
