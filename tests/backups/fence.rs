//! Two servers with the same buckets: a rehearsal, a returning old machine, and `reclaim`.

use std::sync::Arc;

use filegrid_harness::ftp::{self, Ftp};
use filegrid_harness::signal::SuspendedProcess;
use filegrid_harness::{Patience, Server, poll, poll_eq, poll_for};
use serde_json::{Value, json};

use super::bucket::Bucket;
use super::kit::{RecoveryKit, SETTINGS};
use super::requests::{
    assert_present, create, create_delivery, deliver, entries, get, items, pause, protect, put, send,
    undelete, wait_until_mirrored, wait_until_saved,
};

const FILES: [&str; 3] = ["/plain", "/bucket/a", "/mirror/a"];

/// A protected server with a mirror of each mode, and a flow to a partner.
struct Site {
    node: Server,
    kit: RecoveryKit,
    flow: String,
    protecting: Arc<Bucket>,
    served: Arc<Bucket>,
    mirrored: Arc<Bucket>,
    partner: Arc<Bucket>,
}

impl Site {
    fn start() -> Self {
        let [protecting, served, mirrored, partner] = [(); 4].map(|()| Bucket::start());
        let mut node = Server::start_with(&SETTINGS);
        node.allow_log(" WARN ");
        put(&node, &FILES);
        let flow = create_delivery(&node, &partner);
        deliver(&node, "/out/first");
        for (mode, bucket) in [("bucket", &served), ("mirror", &mirrored)] {
            let target = create(&node, "/targets", &bucket.target());
            create(
                &node,
                "/mirrors",
                &json!({"path": format!("/{mode}"), "mode": mode, "target": target}),
            );
        }
        wait_until_mirrored(&node);
        protect(&node, &protecting);
        let kit = RecoveryKit::new(&node, &protecting);
        Self {
            node,
            kit,
            flow,
            protecting,
            served,
            mirrored,
            partner,
        }
    }

    fn writes(&self) -> [Vec<String>; 4] {
        [&self.protecting, &self.served, &self.mirrored, &self.partner].map(|bucket| bucket.writes())
    }

    /// Kills the server, and returns a restored one that has claimed the buckets.
    fn replace(&mut self) -> Server {
        Server::kill_together([&mut self.node]);
        self.node.allow_log("superseded");
        let claims = (self.protecting.claims(), self.served.claims());
        let restored = self.kit.recover();
        poll(|| self.protecting.claims() != claims.0 && self.served.claims() != claims.1);
        restored
    }
}

/// Makes changes to which the backups, both mirrors and the flow would react.
fn change_files(node: &Server) {
    put(node, &["/new", "/bucket/new", "/mirror/new", "/out/new"]);
    node.call("/api/delete", json!({"Filelist": FILES}));
}

#[track_caller]
fn wait_for_alarm(node: &Server, is_superseded: bool) {
    poll_eq!(get(node, "/admin/backups")["isSuperseded"], is_superseded);
    poll_for(
        || get(node, "/admin/status").to_string(),
        |status| status.contains("FilegridSuperseded") == is_superseded,
    );
}

#[test]
#[ignore = "slow"]
fn a_rehearsal_writes_nothing_and_leaves_the_installation_working() {
    let site = Site::start();
    // While the installation is suspended, each request comes from the rehearsal.
    let suspended = SuspendedProcess::begin(&site.node);
    pause(1);
    let before = site.writes();
    site.kit.check(0);
    let passive = site.kit.start(site.kit.restore(&[]), &["--passive"]);
    assert_present(&passive, &FILES);
    assert_eq!(items(&passive, "/history?types=flow.succeeded").len(), 1);
    let flow = items(&passive, "/flows").remove(0)["id"].take();
    let jobs = format!("/flows/{}/jobs", flow.as_str().unwrap());
    assert_eq!(
        passive.ask(&passive.token, "GET", &jobs, &Value::Null).status,
        409
    );
    change_files(&passive);
    pause(3);
    assert_eq!(site.writes(), before);

    drop(suspended);
    assert_present(&site.node, &FILES);
    deliver(&site.node, "/out/second");
    put(&site.node, &["/bucket/b"]);
    poll(|| {
        site.served.store.content("b").is_some() && !site.protecting.uploads_of("/out/second").is_empty()
    });
    site.kit.check(0);
    wait_for_alarm(&site.node, false);
    assert_eq!(site.partner.store.keys(""), ["inbox/first", "inbox/second"]);
    assert_eq!(site.partner.uploads_of("/out/first").len(), 1);
}

#[test]
#[ignore = "slow"]
fn a_returning_old_machine_changes_no_object_and_raises_the_alarm() {
    let mut site = Site::start();
    // Without the restored server, each request comes from the old machine.
    drop(site.replace());
    pause(1);
    let before = site.writes();
    site.node.start_again();
    change_files(&site.node);
    wait_for_alarm(&site.node, true);
    site.node.add_account("anna", "a long password", "/", "RW");
    pause(3);
    site.node.stop_in_order();
    assert_eq!(site.writes(), before);
}

#[test]
#[ignore = "takes minutes"]
fn a_restored_server_writes_after_its_minute_and_is_restored_again() {
    let mut site = Site::start();
    Server::kill_together([&mut site.node]);
    pause(1);
    let fenced_writes = || {
        let mut writes = [site.protecting.writes(), site.served.writes()].concat();
        writes.retain(|write| !write.contains(".filegrid/epochs/"));
        writes
    };
    let before = fenced_writes();
    let second = site.kit.recover();
    change_files(&second);
    pause(50);
    assert_eq!(fenced_writes(), before);
    wait_until_mirrored(&second);
    wait_until_saved(&second);
    drop(second);

    let third = site.kit.recover();
    assert_present(
        &third,
        &["/new", "/bucket/new", "/mirror/new", "/out/new", "/out/first"],
    );
    for path in FILES {
        assert_eq!(third.get(path).status, 404, "{path}");
        undelete(&third, path);
    }
    assert_present(&third, &FILES);
    wait_for_alarm(&third, false);
}

#[test]
#[ignore = "takes minutes"]
fn the_old_machine_reclaims_its_buckets() {
    let mut site = Site::start();
    let mut restored = site.replace();
    restored.allow_log("superseded");
    site.node.start_again();
    wait_for_alarm(&site.node, true);
    put(&site.node, &["/reclaimed", "/bucket/reclaimed"]);
    send(&site.node, "POST", "/admin/backups/reclaim", &Value::Null);
    wait_for_alarm(&site.node, false);
    poll_eq!(get(&site.node, &site.flow)["enabled"], false);
    Patience::CLUSTER.poll(|| {
        site.served
            .store
            .content("reclaimed")
            .ok_or("the mirror does not write")
    });
    wait_for_alarm(&restored, true);
    wait_until_saved(&site.node);
    assert_present(
        &site.kit.start(site.kit.restore(&[]), &["--passive"]),
        &["/reclaimed", "/bucket/reclaimed"],
    );
}

#[test]
#[ignore = "slow"]
fn a_rehearsal_has_the_checksums_of_objects_that_nobody_has_read() {
    let site = Site::start();
    site.served
        .store
        .insert("foreign", b"content of another program")
        .unwrap();
    for mirror in items(&site.node, "/mirrors")
        .iter()
        .filter(|mirror| mirror["mode"] == "bucket")
    {
        send(
            &site.node,
            "POST",
            &format!("/mirrors/{}/refresh", mirror["id"].as_str().unwrap()),
            &Value::Null,
        );
    }
    poll(|| entries(&site.node, "/bucket").len() == 2);
    ftp::account(&site.node, ftp::NAME, "/", "RO");
    wait_until_saved(&site.node);
    let passive = site
        .kit
        .start(site.kit.restore(&[]), &["--passive", "--ftp=127.0.0.1:0"]);
    let crc32 = crc32fast::hash(b"content of another program");
    assert_eq!(
        Ftp::login(&passive).expect("XCRC /bucket/foreign", 250),
        format!("250 {crc32:08X}\r\n")
    );
    let id = passive.call("/api/download/prepare", json!({"Filelist": ["/bucket"]}))["rslt"].take();
    let route = format!("/api/download/multi?id={}", id.as_str().unwrap());
    let archive = passive.ask(&passive.token, "GET", &route, &Value::Null);
    assert_eq!(archive.status, 200, "{}", archive.text());
    let has = |part: &[u8]| archive.body.windows(part.len()).any(|window| window == part);
    assert!(has(b"content of another program") && has(&crc32.to_le_bytes()));
}
