//! Flows after `filegrid restore`, which have forgotten their last jobs.

use std::fs;
use std::process::Command;

use filegrid_harness::process::assert_success;
use filegrid_harness::{Patience, Server, poll_eq, until};
use object_store::ObjectStoreExt as _;
use serde_json::{Value, json};

use super::flow::{Flow, send, wait_for_events};
use super::remote::{NEVER, complete_run, names, start, status};
use crate::targets::mirrors::{at_target, node, wait_until_current};
use crate::targets::recovery::lose_disk;
use crate::targets::servers::{BUCKET, TargetServer};

/// A bucket with a mirror of `/in`, which therefore receives backups.
struct Backups {
    s3: TargetServer,
    mirror: String,
}

impl Backups {
    fn start(server: &mut Server, mode: &str) -> Self {
        for warning in ["backup", "mirror", "target", "cannot fetch recovered files"] {
            server.allow_log(warning);
        }
        let mut s3 = TargetServer::durable_s3();
        s3.target["prefix"] = "office".into();
        s3.target["name"] = "backups".into();
        let target = send(server, "POST", "/targets", &s3.target).json()["id"].take();
        let mirror = json!({"target": target, "path": "/in", "prefix": "in", "mode": mode});
        let mirror = send(server, "POST", "/mirrors", &mirror).json();
        let mirror = format!("/mirrors/{}", mirror["id"].as_str().unwrap());
        Self { s3, mirror }
    }

    /// Saves the present state, and stops the bucket, so that a restore forgets all that follows.
    fn freeze(&mut self, server: &Server) {
        wait_until_current(server, &self.mirror);
        server.wait_until_saved();
        self.s3.kill();
    }

    /// Replaces the disk by a restore, and waits until that has disabled a flow.
    fn restore(&mut self, server: &mut Server, flow: &Flow) {
        let key = server.data().with_extension("key");
        fs::copy(server.data().join("secrets.key"), &key).unwrap();
        lose_disk(server);
        self.s3.start_again();
        let mut restore = Command::new(env!("CARGO_BIN_EXE_filegrid"));
        restore.arg("restore").arg("--data").arg(server.data());
        restore.arg("--secrets-key").arg(key);
        restore.args(["--from", &format!("s3://{BUCKET}/office")]);
        restore.args(["--set", &format!("endpoint={}", self.s3.url())]);
        restore.envs([("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")]);
        assert_success(&restore.output().unwrap());
        server.start_again();
        poll_eq!(flow.send(server, "GET", "").json()["enabled"], false);
    }
}

/// Waits until the flow has only uncertain jobs, for these sorted paths, and returns them.
#[track_caller]
fn uncertain<const N: usize>(server: &Server, flow: &Flow, paths: [&str; N]) -> [Value; N] {
    let jobs = || {
        let mut jobs = flow.jobs(server, "");
        jobs.sort_by_key(|job| job["path"].to_string());
        jobs
    };
    let states = || Vec::from_iter(jobs().iter().map(|job| json!([job["path"], job["state"]])));
    poll_eq!(states(), paths.map(|path| json!([path, "uncertain"])));
    jobs().try_into().unwrap()
}

fn confirm(server: &Server, flow: &Flow, job: &Value) -> u16 {
    flow.send(
        server,
        "POST",
        &format!("/jobs/{}/confirm", job["id"].as_str().unwrap()),
    )
    .status
}

fn enable(server: &Server, flow: &Flow) {
    for is_enabled in [true, false, true] {
        flow.change(server, json!({"enabled": is_enabled}));
    }
}

#[test]
#[ignore = "needs sshd, ssh-keygen"]
fn forgotten_deliveries_are_uncertain_after_each_restore() {
    let (mut server, partner, target) = start();
    server.put("/in/proven", b"1");
    let mut backups = Backups::start(&mut server, "mirror");
    let settings = json!({
        "from": {"path": "/in"}, "to": {"target": target, "path": "/bank"}, "schedule": NEVER, "ordered": true,
    });
    let flow = Flow::create(&server, settings);
    complete_run(&server, &flow);
    wait_for_events(&server, "flow.succeeded", 1);
    partner.files().put("bank/failed", b"in the way");
    server.put("/in/failed", b"2");
    server.put("/in/sent", b"3");
    flow.run(&server);
    let failed = flow.wait_for_job(&server, "failed");
    server.put("/in/unsent", b"4");
    backups.freeze(&server);
    let collect = |expected: &[&str]| {
        poll_eq!(names(&partner, "bank"), expected);
        for name in expected {
            fs::remove_file(partner.root().join("bank").join(name)).unwrap();
        }
    };
    collect(&["failed", "proven"]);
    flow.retry(&server, &failed);
    collect(&["failed", "sent"]);

    backups.restore(&mut server, &flow);
    enable(&server, &flow);
    server.kill_and_restart();
    let [failed, sent, unsent] = uncertain(&server, &flow, ["/in/failed", "/in/sent", "/in/unsent"]);
    assert_eq!([failed, sent].map(|job| confirm(&server, &flow, &job)), [204; 2]);
    flow.retry(&server, &unsent);
    uncertain(&server, &flow, []);
    collect(&["unsent"]);
    server.put("/in/new", b"5");
    backups.freeze(&server);
    flow.run(&server);
    collect(&["new"]);

    backups.restore(&mut server, &flow);
    enable(&server, &flow);
    uncertain(&server, &flow, ["/in/new"]);
    collect(&[]);
}

#[test]
#[ignore = "needs sshd, ssh-keygen"]
fn remote_sources_of_the_first_listing_after_a_restore_are_uncertain() {
    let (mut server, partner, target) = start();
    let offer = |name: &str| {
        partner.files().put(&format!("out/{name}"), b"1");
        partner.files().put(&format!("out/{name}.ok"), b"");
    };
    let settings = json!({
        "from": {"target": target, "path": "/out", "marker": ".ok"}, "to": {"path": "/in"},
        "schedule": NEVER, "ifExists": "rename",
    });
    let flow = Flow::create(&server, settings);
    offer("proven");
    flow.run(&server);
    wait_for_events(&server, "flow.succeeded", 1);
    let mut backups = Backups::start(&mut server, "mirror");
    backups.freeze(&server);
    offer("fetched");
    flow.run(&server);
    until(200, || server.get("/in/fetched"));
    partner.files().put("out/unannounced", b"2");

    backups.restore(&mut server, &flow);
    flow.change(&server, json!({"enabled": true}));
    uncertain(&server, &flow, ["/out/fetched"]);
    server.kill_and_restart();
    partner.files().put("out/unannounced.ok", b"");
    offer("new");
    enable(&server, &flow);
    until(204, || flow.send(&server, "POST", "/run"));
    until(200, || server.get("/in/new"));
    let [fetched, unannounced] = uncertain(&server, &flow, ["/out/fetched", "/out/unannounced"]);
    assert_eq!(confirm(&server, &flow, &fetched), 409);
    flow.retry(&server, &fetched);
    flow.give_up(&server, &unannounced);
    complete_run(&server, &flow);
    uncertain(&server, &flow, []);
    let mut files = server.tree();
    files.retain(|path| path.starts_with("/in/") && path != "/in/");
    files.sort();
    assert_eq!(files, ["/in/fetched", "/in/new", "/in/proven"]);
}

#[test]
#[ignore = "takes minutes"]
fn a_successor_of_a_restored_flow_doubts_old_files_and_late_objects() {
    let mut server = node();
    for number in 0..100 {
        server.put(&format!("/in/{number}"), b"1");
    }
    let mut backups = Backups::start(&mut server, "bucket");
    let mut settings = json!({"from": {"path": "/in"}, "to": {"path": "/out"}, "schedule": NEVER});
    let flow = Flow::create(&server, settings.clone());
    backups.freeze(&server);
    backups.restore(&mut server, &flow);
    assert_eq!(flow.send(&server, "DELETE", "").status, 204);
    settings["schedule"] = Value::Null;
    let flow = Flow::create(&server, settings);
    poll_eq!(flow.send(&server, "GET", "").json()["enabled"], false);
    server.put("/in/new", b"2");
    // The replaced machine may still see this object.
    at_target(&backups.s3.target, async |store| {
        store.put(&"in/late".into(), "3".into()).await.unwrap();
    });
    // A restored mirror begins after the minute of the fence.
    Patience::CLUSTER.poll(|| match server.get("/in/late").status {
        200 => Ok(()),
        status => Err(status),
    });
    enable(&server, &flow);
    poll_eq!(status(&server, &flow)["uncertain"], 101);
    assert_eq!(
        wait_for_events(&server, "flow.succeeded", 1)[0]["source"]["path"],
        "/in/new"
    );
    for job in flow.jobs(&server, "state=uncertain") {
        flow.retry(&server, &job);
    }
    wait_for_events(&server, "flow.succeeded", 102);
}
