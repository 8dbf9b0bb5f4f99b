//! Flows deliver each file once across an upgrade from the last release, and across a rollback.

use filegrid_harness::example_cluster::curl;
use filegrid_harness::partner::{PartnerKind, PartnerServer};
use filegrid_harness::signal::{self, Signal};
use filegrid_harness::{Patience, Server, built_programs, poll, poll_eq, ports, random_bytes};
use serde_json::{Value, json};

use crate::upgrade::cluster;
use crate::upgrade::release_programs::{self, use_release};

const SUCCESSES: &str = "/history?types=flow.succeeded";

/// Client of a node of any release. [`Server`] would require the responses of this version.
pub(super) struct Client {
    pub(super) port: u16,
    /// Header field with the token.
    pub(super) token: String,
}

impl Client {
    fn of(server: &Server) -> Self {
        Self {
            port: server.port,
            token: format!("Authorization: Bearer {}", server.token),
        }
    }

    /// Repeats a request until the response has a status, and returns its body.
    #[track_caller]
    pub(super) fn until(&self, status: &str, route: &str, arguments: &[&str]) -> String {
        let url = format!("http://127.0.0.1:{}{route}", self.port);
        let mut all = vec![url.as_str(), "-H", self.token.as_str(), "-w", "%{http_code}"];
        all.extend_from_slice(arguments);
        Patience::CLUSTER.poll(|| {
            let output = curl(&all);
            output
                .strip_suffix(status)
                .map(str::to_owned)
                .ok_or_else(|| format!("{route}: {output}"))
        })
    }

    pub(super) fn get(&self, route: &str) -> Value {
        serde_json::from_str(&self.until("200", route, &[])).unwrap()
    }

    pub(super) fn post(&self, route: &str) {
        self.until("204", route, &["-X", "POST"]);
    }

    fn change(&self, route: &str, fields: &Value) {
        self.until("200", route, &["-X", "PATCH", "--json", &fields.to_string()]);
    }

    /// Creates a resource, and returns its ID.
    pub(super) fn create(&self, route: &str, fields: &Value) -> String {
        let created = self.until("201", route, &["--json", &fields.to_string()]);
        let created: Value = serde_json::from_str(&created).unwrap();
        created["id"].as_str().unwrap().to_owned()
    }

    /// Creates a flow that delivers to `/in` at a target, and returns its route.
    fn create_flow(&self, target: &str, mut settings: Value) -> String {
        settings["to"] = json!({"target": target, "path": "/in"});
        format!("/flows/{}", self.create("/flows", &settings))
    }

    /// Uploads a file to `/pay`.
    pub(super) fn pay(&self, name: &str, content: &str) {
        let file = format!("f={content};filename={name}");
        let meta = r#"meta={"files":[{"field":"f","path":"/pay"}]}"#;
        self.until("200", "/api/upload", &["-F", &file, "-F", meta]);
    }

    /// Waits until a list has exactly `count` items, and returns them.
    #[track_caller]
    pub(super) fn wait_for(&self, route: &str, count: usize) -> Vec<Value> {
        Patience::CLUSTER.poll(|| {
            let page = self.get(route);
            let items = page["items"].as_array().filter(|items| items.len() == count);
            items.cloned().ok_or_else(|| format!("{route}: {page}"))
        })
    }

    /// Waits until a flow has one job with a state, and returns the route of the job.
    #[track_caller]
    fn wait_for_job(&self, flow: &str, state: &str) -> String {
        let jobs = self.wait_for(&format!("{flow}/jobs?state={state}"), 1);
        format!("{flow}/jobs/{}", jobs[0]["id"].as_str().unwrap())
    }
}

/// Empties the bank's inbox, so that a repeated delivery shows. Returns the sorted contents.
fn take(bank: &PartnerServer) -> Vec<String> {
    let files = bank.files().take("in");
    let mut contents: Vec<_> = files
        .iter()
        .map(|file| String::from_utf8_lossy(&file.bytes).into_owned())
        .collect();
    contents.sort();
    contents
}

#[test]
#[ignore = "takes minutes; needs history, curl, sshd, ssh-keygen"]
fn an_upgrade_neither_repeats_nor_skips_a_delivery() {
    let mut server = Server::start_by(&[("target_networks", "127.0.0.1")], use_release);
    let (mut bank, old) = (PartnerServer::start(PartnerKind::OpenSsh), Client::of(&server));
    let mut limited = bank.target.clone();
    limited["maxBytesPerSecond"] = json!(65_536);
    let target = old.create("/targets", &limited);
    let flows = [
        json!({"from": {"path": "/marked", "marker": ".done"}}),
        json!({"from": {"path": "/pay"}}),
        json!({"from": {"path": "/direct"}, "temporaryName": false}),
        json!({"from": {"path": "/scheduled"}, "schedule": "0 0 29 2 *"}),
    ];
    let flows = flows.map(|settings| old.create_flow(&target, settings));
    let [_, plain, direct, _] = &flows;

    bank.files().put("in/failed.xml", b"in the way");
    server.put("/marked/a.xml", b"delivered");
    server.put("/marked/a.xml.done", b"");
    server.put("/scheduled/scheduled.xml", b"scheduled");
    server.put("/pay/failed.xml", b"failed");
    old.wait_for(SUCCESSES, 1);
    let failed = old.wait_for_job(plain, "failed");
    assert_eq!(take(&bank), ["delivered", "in the way"]);

    // The kill interrupts a write under the final name.
    server.put("/direct/uncertain.xml", &random_bytes(8 << 20, 1));
    poll(|| bank.root().join("in/uncertain.xml").exists());
    signal::send(server.pid(), Signal::KILL);
    server.wait_for_end();
    server.start_again_by(use_release);
    let old = Client::of(&server);
    let uncertain = old.wait_for_job(direct, "uncertain");
    bank.kill();
    assert_eq!(take(&bank).len(), 1);
    server.put("/pay/waiting.xml", b"waiting");
    old.wait_for_job(plain, "waiting");

    server.stop_in_order();
    bank.start_again();
    server.start_again();
    let new = Client::of(&server);
    for flow in &flows {
        new.post(&format!("{flow}/run"));
    }
    server.put("/marked/b.xml", b"later");
    server.put("/marked/b.xml.done", b"");
    new.wait_for(SUCCESSES, 4);
    assert_eq!(take(&bank), ["later", "scheduled", "waiting"]);
    assert_eq!(new.wait_for_job(plain, "failed"), failed);
    assert_eq!(new.wait_for_job(direct, "uncertain"), uncertain);

    server.operator_client().raise_version().unwrap();
    new.post(&format!("{failed}/retry"));
    new.post(&format!("{uncertain}/confirm"));
    for flow in &flows {
        new.wait_for(&format!("{flow}/jobs"), 0);
    }
    new.wait_for(SUCCESSES, 6);
    new.wait_for("/history?types=flow.decided", 2);
    assert_eq!(take(&bank), ["failed"]);
}

#[test]
#[ignore = "takes minutes; needs history, curl, vsftpd"]
fn the_last_release_continues_flows_after_a_failover_and_a_rollback() {
    let (old, new) = (&release_programs::of_0_4(), built_programs::directory());
    let bank = PartnerServer::start(PartnerKind::Vsftpd);
    let (directory, port) = (tempfile::tempdir().unwrap(), ports::reserve());
    let (mut cluster, _, tokens) = cluster::create(directory.path(), port, old);
    let [first, second] = [port + 11, port + 21].map(|port| Client {
        port,
        token: tokens[0].clone(),
    });
    poll(|| cluster.ctl(&["cluster", "enable-groups"]).is_ok());
    cluster.wait_for_copies();
    cluster.replace("node-1", new);
    let target = first.create("/targets", &bank.target);
    cluster.wait_for_failback();
    let flow = first.create_flow(&target, json!({"from": {"path": "/pay"}}));
    let target = format!("/targets/{target}");
    let refused = first.until(
        "503",
        &flow,
        &["-X", "PATCH", "--json", r#"{"everyVersion":true}"#],
    );
    assert!(refused.contains("still runs version 0.4"), "{refused}");

    // This version stores a retry, a refused password and a replaced file.
    bank.files().put("in/retried.xml", b"in the way");
    first.pay("retried.xml", "retried");
    let failed = first.wait_for_job(&flow, "failed");
    assert_eq!(take(&bank), ["in the way"]);
    first.post(&format!("{failed}/retry"));
    first.wait_for(SUCCESSES, 1);
    assert_eq!(take(&bank), ["retried"]);
    let mut wrong = bank.target.clone();
    wrong["password"] = json!("wrong");
    first.change(&target, &wrong);
    first.pay("pay.xml", "replaced");
    poll_eq!(first.get(&flow)["enabled"], false);
    first.pay("pay.xml", "newest");
    let entry = first.wait_for("/bin", 1).remove(0);
    assert_eq!(entry["superseded"], true);
    first.wait_for("/history?types=flow.decided&types=flow.superseded", 0);

    cluster.wait_for_copies();
    cluster.kill("node-1");
    assert_eq!(second.wait_for("/bin", 1)[0]["path"], "/pay/pay.xml");
    second.change(&target, &bank.target);
    second.change(&flow, &json!({"enabled": true}));
    second.wait_for(SUCCESSES, 2);
    assert_eq!(take(&bank), ["newest"]);

    // The release opens the data directory that this version has used.
    cluster.start("node-1", old);
    cluster.wait_for_failback();
    first.post(&format!("{flow}/run"));
    first.pay("last.xml", "last");
    first.wait_for(SUCCESSES, 3);
    first.wait_for(&format!("{flow}/jobs?state=waiting"), 0);
    assert_eq!(take(&bank), ["last"]);
    assert!(
        first
            .get("/history?limit=1000")
            .to_string()
            .contains("flow.stopped")
    );
    let restore = format!("/bin/{}/restore", entry["id"].as_str().unwrap());
    first.until("200", &restore, &["--json", r#"{"to":"/restored.xml"}"#]);
    assert_eq!(first.until("200", "/dav/restored.xml", &[]), "replaced");
    assert_eq!(cluster.ctl(&["lost"]).unwrap(), json!([]));
}
