//! A cluster returns from its bucket as one server, which grows into a cluster again.

use std::net::TcpListener;

use filegrid_harness::process::assert_success;
use filegrid_harness::{Patience, poll};
use serde_json::json;

use crate::backups::bucket::Bucket;
use crate::backups::requests::pause;
use crate::netns::join::{assert_files, pair, put};
use crate::netns::net::HUB;
use crate::netns::site::{Machine, Site, curl};

#[test]
#[ignore = "takes minutes; needs curl, netns"]
fn a_restored_cluster_grows_again_and_stays_protected() {
    let (mut site, token) = pair();
    let bucket = Bucket::listen(
        site.net
            .at(HUB, || TcpListener::bind(format!("10.0.0.{HUB}:0")).unwrap()),
    );
    let printed = |name: &str| site.machines[0].printed(&format!("{name}: "));
    let keys = json!({
        "AssociationKey": printed("AssociationKey"),
        "AccessKey": printed("AccessKey"),
        "SecretKey": printed("SecretKey"),
    });
    let log_in = |site: &Site| {
        site.post(1, "", "/apiaccess/auth", &keys)["token"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let (bearer, mut target) = (
        format!("Authorization: Bearer {}", printed("OperatorToken")),
        bucket.target(),
    );
    target["protects"] = true.into();
    let request = [
        "http://127.0.0.1:8081/admin/targets",
        "-H",
        &bearer,
        "--json",
        &target.to_string(),
    ];
    assert_eq!(site.net.at(1, || curl(&request)).0, 201);
    std::fs::copy(
        site.machines[0].home.join("node/secrets.key"),
        site.directory.path().join("key"),
    )
    .unwrap();
    put(&site, 1, &token, "first");
    lose_and_restore(&mut site, &bucket);
    put(&site, 1, &log_in(&site), "alone");

    let invitation = site.begin_cluster();
    site.join(1, &invitation, true);
    poll(|| Site::has_all_copies(&site.groups(), 2));
    let token = log_in(&site);
    assert_files(&site, 2, &token, &["first", "alone"]);
    put(&site, 2, &token, "grown");
    Patience::CLUSTER.poll(|| {
        bucket
            .uploads_of("grown")
            .pop()
            .ok_or("the grown cluster saves no content")
    });
    lose_and_restore(&mut site, &bucket);
    assert_files(&site, 1, &log_in(&site), &["first", "alone", "grown"]);
}

/// Waits for the next round, destroys all machines, and restores the first one.
fn lose_and_restore(site: &mut Site, bucket: &Bucket) {
    pause(15);
    site.machines.iter_mut().for_each(Machine::switch_off);
    for machine in &site.machines {
        std::fs::remove_dir_all(&machine.home).unwrap();
        std::fs::create_dir_all(machine.data()).unwrap();
    }
    site.install();
    let options = bucket.restore_options();
    let mut arguments = vec!["restore", "--secrets-key=../key"];
    arguments.extend(options.iter().map(String::as_str));
    assert_success(&site.machines[0].filegrid(&arguments));
    site.machines[0].start_all();
    site.wait_until_ready(1);
}
