//! Tests of clusters that a bucket protects.

use std::path::Path;

use filegrid_harness::{Server, poll, poll_eq, until};
use serde_json::{Value, json};

use super::{Cluster, assert_files, put_files};
use crate::backups::bucket::Bucket;
use crate::backups::kit::{RecoveryKit, SETTINGS, allow_loss};
use crate::backups::requests::{
    assert_present, create_delivery, create_tenant, deliver, download, entries, get, items, lost, moment,
    pause, protect, put, rename, send, undelete,
};

const PASSWORD: &str = "a long password";
/// Age from which a change must survive the loss.
const MAX_LOSS_S: u64 = 15;
const HISTORIES: [&str; 2] = ["/history?limit=1000", "/admin/history?limit=1000"];

fn host_key(node: &Server) -> Vec<u8> {
    std::fs::read(node.data().join("ssh/ed25519")).unwrap()
}

fn login_status(node: &Server, name: &str) -> u16 {
    node.json(
        "",
        "/apiaccess/login",
        &json!({"username": name, "password": PASSWORD}),
    )
    .status
}

fn set_time(node: &Server, path: &str, seconds: u64) {
    let time = format!("<prop><lastmodified>{seconds}</lastmodified></prop>");
    let body = format!(r#"<propertyupdate xmlns="DAV:"><set>{time}</set></propertyupdate>"#);
    assert_eq!(
        node.request(
            &node.token,
            "PROPPATCH",
            &format!("/dav{path}"),
            &[],
            body.as_bytes()
        )
        .status,
        207
    );
}

#[test]
#[ignore = "slow"]
fn one_command_restores_a_cluster_whose_machines_are_all_lost() {
    let (bucket, partner, mut cluster) = (
        Bucket::start(),
        Bucket::start(),
        Cluster::replicated(2, &SETTINGS),
    );
    cluster.nodes.iter_mut().for_each(|node| node.allow_log("backup"));
    let node = &cluster.nodes[0];
    let tenant = create_tenant(node, &json!({"name": "second", "home": cluster.name(1)}));
    let token = node.login(&tenant);
    until(200, || node.upload_as(&token, &[("f", "early", b"early")], None));
    put_files(node, 1);
    put(node, &["/deleted/a", "/dated/a", "/waiting"]);
    let dismissed = node.add_account("otto", PASSWORD, "/", "RW");
    let flow = create_delivery(node, &partner);
    protect(node, &bucket);

    bucket.refuse(|_, body| body == b"/refused");
    put(node, &["/refused"]);
    put_files(node, 2);
    until(200, || node.upload_as(&token, &[("f", "late", b"late")], None));
    node.delete_account(dismissed);
    node.add_account("anna", PASSWORD, "/", "RW");
    node.call("/api/delete", json!({"Filelist": ["/deleted"]}));
    node.call("/api/mkdir", json!({"Params": "/empty"}));
    set_time(node, "/dated/a", 1_000_000_000);
    send(node, "POST", "/admin/operators", &json!({"name": "maria"}));
    deliver(node, "/out/recorded");
    partner.refuse(|_, _| true);
    rename(node, "/waiting", "/out/unrecorded");
    poll(|| get(node, HISTORIES[1]).to_string().contains("maria"));
    let histories = HISTORIES.map(|route| items(node, route));
    pause(MAX_LOSS_S);
    // No round records the second delivery.
    bucket.refuse(|_, _| true);
    partner.refuse(|_, _| false);
    for job in items(node, &format!("{flow}/jobs?state=failed")) {
        send(
            node,
            "POST",
            &format!("{flow}/jobs/{}/retry", job["id"].as_str().unwrap()),
            &Value::Null,
        );
    }
    send(node, "POST", &format!("{flow}/run"), &Value::Null);
    poll_eq!(partner.store.keys(""), ["inbox/recorded", "inbox/unrecorded"]);
    // Unlike `init --join`, the tests give each node its own host keys.
    let host_keys: Vec<_> = cluster.nodes.iter().map(host_key).collect();
    let kit = RecoveryKit::with_key(node, &bucket, Path::new(&cluster.member.secrets_key()));
    drop(cluster);
    bucket.refuse(|_, _| false);
    partner.remove_all("");

    let restored = kit.restore(&[]);
    assert!(restored.text().contains("/refused"), "{}", restored.text());
    let node = &kit.start(restored, &[]);
    assert_files(node, &[1, 2]);
    let token = node.login(&tenant);
    assert_eq!(
        ["/early", "/late"].map(|path| download(node, &token, path)),
        ["early", "late"]
    );
    assert_eq!(["anna", "otto"].map(|name| login_status(node, name)), [200, 401]);
    assert!(host_keys.contains(&host_key(node)));
    assert!(entries(node, "/empty").is_empty());
    assert_eq!(entries(node, "/dated")[0]["modifiedAt"], 1_000_000_000_000_u64);
    for (route, mut missing) in HISTORIES.into_iter().zip(histories) {
        let found = items(node, route);
        missing.retain(|event| found.iter().filter(|other| *other == event).count() != 1);
        assert!(
            missing.is_empty(),
            "{route} lacks or repeats {missing:?}: {found:?}"
        );
    }
    poll_eq!(lost(node), ["/refused"]);
    undelete(node, "/deleted");
    assert_present(node, &["/deleted/a", "/dated/a", "/out/recorded"]);
    poll(|| {
        ["/deleted/a", "/dated/a", "/empty"]
            .iter()
            .all(|path| node.tree().contains(&(*path).to_owned()))
    });
    assert_nothing_is_delivered_again(node, &flow, &partner);
}

fn assert_nothing_is_delivered_again(node: &Server, flow: &str, partner: &Bucket) {
    poll_eq!(get(node, flow)["enabled"], false);
    send(node, "PATCH", flow, &json!({"enabled": true}));
    let uncertain = || items(node, &format!("{flow}/jobs?state=uncertain"));
    poll(|| !uncertain().is_empty());
    deliver(node, "/out/new");
    poll_eq!(items(node, &format!("{flow}/jobs")).len(), 1);
    assert!(
        uncertain()[0].to_string().contains("unrecorded"),
        "{:?}",
        uncertain()
    );
    assert_eq!(partner.store.keys(""), ["inbox/new"]);
}

#[test]
#[ignore = "slow"]
fn a_node_without_replicas_gets_its_files_from_the_protecting_bucket() {
    let (bucket, mut cluster) = (Bucket::start(), Cluster::start(1, &[]));
    let node = &cluster.nodes[0];
    put_files(node, 1);
    put(node, &["/old/a"]);
    protect(node, &bucket);
    rename(node, "/old", "/new");
    poll(|| node.tree().contains(&"/new/a".to_owned()));
    cluster.kill(0);
    cluster.replace_disk(0);

    let node = &mut cluster.nodes[0];
    allow_loss(node);
    node.start_again();
    assert_files(node, &[1]);
    assert_eq!(download(node, &node.token, "/new/a"), "/old/a");
    poll_eq!(lost(node), [""; 0]);
}

#[test]
#[ignore = "slow"]
fn the_moments_before_and_after_a_failover_return() {
    let bucket = Bucket::start();
    let mut cluster = Cluster::replicated(2, &[]);
    cluster.nodes.iter_mut().for_each(|node| node.allow_log("backup"));
    let write = |node: &Server, content: &str| {
        until(200, || node.upload(&[("f", "ledger", content.as_bytes())], None));
        // The status is never current while a node is down.
        pause(MAX_LOSS_S);
        (moment(), content.to_owned())
    };
    protect(&cluster.nodes[0], &bucket);
    let mut states = vec![write(&cluster.nodes[0], "first")];
    cluster.kill(0);
    cluster.wait_until(|group| group.primary == cluster.ids[1]);
    let node = &cluster.nodes[1];
    states.push(write(node, "second"));
    put(node, &["/ledger"]);
    let kit = RecoveryKit::with_key(node, &bucket, Path::new(&cluster.member.secrets_key()));
    for (moment, content) in states {
        let copy = kit.start(kit.restore(&["--at", &moment]), &["--passive"]);
        assert_eq!(download(&copy, &copy.token, "/ledger"), content);
    }
}
