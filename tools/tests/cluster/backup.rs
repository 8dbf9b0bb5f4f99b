//! Backup and restore of a cluster.

use std::path::Path;

use filegrid_common::registry::RegistryCommand;
use filegrid_meta::cluster_state::StoreCommand;
use filegrid_tree::AssociationId;

use super::{TestCluster, ids, refusal};

#[test]
#[ignore = "slow"]
fn a_cluster_begins_anew_from_its_backup() {
    let mut world = TestCluster::start();
    let create = |world: &TestCluster, key| {
        let name = String::new();
        let node = None;
        world.propose(&StoreCommand::Registry(RegistryCommand::CreateAssociation {
            key,
            name,
            node,
            created_at: None,
            created_by: None,
        }));
    };
    let [early, late] = [1, 2].map(AssociationId::from_u128);
    create(&world, early);
    let file = world.of("backup");
    let file = file.to_str().unwrap().to_owned();
    let told = world.tells(&["backup", &file]);
    assert!(told["rows"].as_u64().unwrap() > 0);
    assert!(refusal(&world.command(&["backup", &file])).contains("is not replaced"));
    assert_eq!(world.tells(&["verify", &file])["applied"], told["applied"]);
    create(&world, late);
    for serving in world.serving.drain(..) {
        world.runtime.block_on(serving.stop());
    }
    let data = world.of("member-1/data");
    let data = data.to_str().unwrap().to_owned();
    let members = format!("1@{}", world.addresses[0]);
    let restore = ["restore", &file, &data, "--members", &members];
    let refused = refusal(&world.command(&restore));
    assert!(refused.contains("already exists"), "{refused}");
    assert_eq!(refused.matches("cannot restore").count(), 1, "{refused}");
    std::fs::remove_dir_all(&data).unwrap();
    // An incomplete backup must create nothing.
    let half = std::fs::read(&file).unwrap();
    let broken = world.of("half");
    std::fs::write(&broken, &half[..half.len() / 2]).unwrap();
    let broken = broken.to_str().unwrap();
    refusal(&world.command(&["verify", broken]));
    refusal(&world.command(&["restore", broken, &data, "--members", &members]));
    assert!(!Path::new(&data).exists());

    assert_eq!(world.tells(&restore)["members"], serde_json::json!([1]));
    world.run_member(1, Some(&world.of("member-1/filegrid-meta.toml")));
    let leading = world.serving[0].member().wait_leader();
    world.runtime.block_on(leading).unwrap();
    let status = world.says(&["status"]);
    assert_eq!(ids(&status, |member| member["voter"] == true), [1]);
    let registry = world.serving[0].nodes().store().registry();
    assert!(registry.association_state(early).is_some() && registry.association_state(late).is_none());
    world.stop();
}
