//! Tests of planned changes of the primary, and of the groups behind the front of a process.

use std::io::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use filegrid_base::clock;
use filegrid_harness::ftp::{self, Ftp, NAME};
use filegrid_harness::sftp::{OK, Open, PUT, Sftp};
use filegrid_harness::wire::Wire;
use filegrid_harness::{Connection, Server, blobs, form, poll, request, until};
use serde_json::{Value, json};

use super::{Cluster, assert_files, put_files};

const SEARCH: &str = "waiting for a gap between the clients";

/// Uploads over HTTP, FTP and SFTP that have begun, and wait for their last bytes.
struct SlowUploads {
    name: String,
    http: (Connection, Vec<u8>),
    ftp: (Ftp, Wire),
    sftp: (Sftp, Open),
}

impl SlowUploads {
    fn begin(node: &Server, name: &str) -> Self {
        let fields = [
            ("Content-Type", "multipart/form-data; boundary=b0"),
            ("Expect", "100-continue"),
        ];
        let body = form(&[("f", &format!("{name}.http"), b"slow")], None);
        let upload = request(&node.token, "POST", "/api/upload", &fields, &body);
        let (mut http, mut ftp, mut sftp) = (node.connect(), Ftp::login(node), Sftp::start(node));
        http.begin(&upload[..upload.len() - body.len()]);
        let data = ftp.begin(&format!("STOR {name}.ftp"));
        let open = sftp.open(&format!("/{name}.sftp"), PUT);
        Self {
            name: name.to_owned(),
            http: (http, body),
            ftp: (ftp, data),
            sftp: (sftp, open),
        }
    }

    /// Ends the uploads.
    ///
    /// The sessions then check their files, as many clients do. Returns the HTTP connection.
    #[track_caller]
    fn finish(self) -> Connection {
        let ((mut http, body), (mut ftp, mut data), (mut sftp, open)) = (self.http, self.ftp, self.sftp);
        data.write_all(b"slow").unwrap();
        data.end();
        drop(data);
        ftp.expect_reply(226);
        ftp.expect(&format!("SIZE {}.ftp", self.name), 213);
        assert_eq!((sftp.write(&open, 0, b"slow"), sftp.close(&open)), (OK, OK));
        assert_eq!(sftp.stat(&format!("/{}.sftp", self.name)).unwrap().0, 4);
        http.send(&body);
        assert_eq!(http.reply("POST").status, 200);
        http
    }
}

#[track_caller]
fn assert_uploaded(node: &Server, name: &str) {
    for protocol in ["http", "ftp", "sftp"] {
        assert_eq!(
            node.get(&format!("/{name}.{protocol}")).body,
            b"slow",
            "{protocol}"
        );
    }
}

/// Starts two nodes with copies, files and an account.
fn cluster_with_account(settings: &[(&str, &str)]) -> Cluster {
    let cluster = Cluster::replicated(2, settings);
    ftp::account(&cluster.nodes[0], NAME, "/", "RW");
    put_files(&cluster.nodes[0], 1);
    poll(|| Ftp::connect(&cluster.nodes[1]).try_login(NAME));
    cluster
}

impl Cluster {
    fn drain(&self, node: usize, is_drained: bool) {
        let id = format!("{:016x}", self.ids[node]);
        self.nodes[0].operator_client().drain(&id, is_drained).unwrap();
    }
}

/// Uploads and downloads over one connection until `is_over`.
///
/// Each request must succeed at its first attempt.
fn work_until(node: &Server, is_over: impl Fn() -> bool) {
    let fields = [("Content-Type", "multipart/form-data; boundary=b0")];
    let body = form(&[("f", &format!("busy-{}", node.pid()), b"1")], None);
    let requests = [
        (
            "POST",
            request(&node.token, "POST", "/api/upload", &fields, &body),
        ),
        (
            "GET",
            request(&node.token, "GET", "/api/download/single?path=/1-100", &[], b""),
        ),
    ];
    let mut connection = node.connect();
    while !is_over() {
        for (method, bytes) in &requests {
            connection.send(bytes);
            let reply = connection.reply(method);
            assert_eq!(reply.status, 200, "{}\n{}", reply.text(), node.log());
            if reply.field("connection") == Some("close") {
                connection = node.connect();
            }
        }
    }
}

/// Runs `change` while a client works on each of the nodes.
fn under_load(nodes: &[Server], change: impl FnOnce()) {
    struct EndOnDrop<'a>(&'a AtomicBool);
    impl Drop for EndOnDrop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Release);
        }
    }
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _end = EndOnDrop(&is_over);
        for node in nodes {
            scope.spawn(|| work_until(node, || is_over.load(Ordering::Acquire)));
        }
        change();
    });
}

fn work_for(node: &Server, time: Duration) {
    let begun = clock::monotonic();
    work_until(node, || clock::monotonic() >= begun + time);
}

fn relayed_count(node: &Server) -> f64 {
    let text = node.probe("/metrics").text();
    let lines = text
        .lines()
        .filter(|line| line.starts_with("filegrid_relayed_requests_total{"));
    lines
        .map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap())
        .sum()
}

#[test]
#[ignore = "slow"]
fn every_group_of_a_process_is_served_without_a_relay() {
    let mut cluster = cluster_with_account(&[]);
    SlowUploads::begin(&cluster.nodes[0], "own").finish();
    assert!(relayed_count(&cluster.nodes[0]) < 1.0);
    cluster.nodes[0].stop_in_order();
    let node = &cluster.nodes[1];
    node.wait_for_log(&format!("as its primary group=\"{:016x}\"", cluster.ids[0]));
    let before = relayed_count(node);
    SlowUploads::begin(node, "other").finish();
    assert_uploaded(node, "other");
    let mut ftps = Ftp::connect(node);
    ftps.secure(node);
    // Commands that the client sends ahead move with the session, and so does a second login.
    ftps.send(format!("USER {NAME}\r\nPASS {}\r\nPWD\r\n", ftp::PASSWORD).as_bytes());
    for code in [331, 230, 257] {
        ftps.expect_reply(code);
    }
    assert!(ftps.try_login(NAME));
    assert_eq!(ftps.download("RETR own.ftp"), b"slow");
    assert_eq!(
        node.request(&node.token, "GET", "/dav/own.http", &[], b"").body,
        b"slow"
    );
    assert!(relayed_count(node) - before < 1.0);
}

#[test]
#[ignore = "slow"]
fn a_drain_waits_for_transfers_and_fails_no_request() {
    let cluster = cluster_with_account(&[("drain_s", "120")]);
    let uploads = [0, 1].map(|node| SlowUploads::begin(&cluster.nodes[node], &format!("slow-{node}")));
    let mut connections = Vec::new();
    under_load(&cluster.nodes, || {
        cluster.drain(0, true);
        cluster.nodes[0].wait_for_log(SEARCH);
        work_for(&cluster.nodes[1], Duration::from_secs(4));
        connections.extend(uploads.map(SlowUploads::finish));
        cluster.wait_for_primary(1);
        cluster.drain(0, false);
        cluster.wait_for_primary(0);
    });
    for (index, (node, mut idle)) in cluster.nodes.iter().zip(connections).enumerate() {
        assert_uploaded(node, &format!("slow-{index}"));
        idle.send(&request(
            &node.token,
            "GET",
            "/api/download/single?path=/1-100",
            &[],
            b"",
        ));
        assert_eq!(idle.reply("GET").status, 200);
    }
}

/// The hold lasts longer than a client would wait for a failover.
#[test]
#[ignore = "slow"]
fn requests_wait_while_endless_transfers_use_up_their_time() {
    let cluster = cluster_with_account(&[("drain_s", "14")]);
    let _endless = SlowUploads::begin(&cluster.nodes[1], "endless");
    under_load(&cluster.nodes, || {
        cluster.drain(0, true);
        cluster.nodes[0].wait_for_log(SEARCH);
        work_for(&cluster.nodes[0], Duration::from_secs(7));
        let _late = SlowUploads::begin(&cluster.nodes[0], "late");
        cluster.wait_for_primary(1);
    });
    for protocol in ["http", "ftp", "sftp"] {
        assert_eq!(cluster.nodes[1].get(&format!("/endless.{protocol}")).status, 404);
    }
}

#[test]
#[ignore = "slow"]
fn a_failback_breaks_no_transfer() {
    let mut cluster = cluster_with_account(&[("drain_s", "1")]);
    cluster.nodes[0].stop_in_order();
    assert_files(&cluster.nodes[1], &[1]);
    let uploads = SlowUploads::begin(&cluster.nodes[1], "slow");
    cluster.nodes[0].start_again();
    cluster.nodes[1].wait_for_log(&format!("{SEARCH} group=\"{:016x}\"", cluster.ids[0]));
    work_for(&cluster.nodes[0], Duration::from_secs(4));
    uploads.finish();
    cluster.wait_for_primary(0);
    assert_uploaded(&cluster.nodes[0], "slow");
}

#[test]
#[ignore = "slow"]
fn clients_of_another_group_outlast_a_change_of_the_own_one() {
    let cluster = cluster_with_account(&[]);
    let node = &cluster.nodes[1];
    let wait_for_own = |primary: usize| {
        cluster.wait_until(|_| {
            let registry = cluster.member.store().registry();
            let own = registry.group(cluster.ids[1]);
            own.is_some_and(|own| {
                own.primary == cluster.ids[primary] && own.start != 0 && own.in_sync.len() == 2
            })
        });
    };
    let (uploads, mut idle) = (SlowUploads::begin(node, "slow"), Ftp::login(node));
    for (is_drained, primary) in [(true, 0), (false, 1)] {
        cluster.drain(1, is_drained);
        wait_for_own(primary);
    }
    uploads.finish();
    assert_eq!(idle.download("RETR slow.sftp"), b"slow");
}

#[test]
#[ignore = "slow"]
fn a_stopping_node_finishes_its_own_and_its_relayed_transfers() {
    for stopped in [0, 1] {
        let mut cluster = cluster_with_account(&[("drain_s", "120")]);
        let uploads = SlowUploads::begin(&cluster.nodes[stopped], "slow");
        let other = &cluster.nodes[1 - stopped];
        under_load(std::slice::from_ref(other), || {
            cluster.nodes[stopped].terminate();
            poll(|| cluster.nodes[stopped].probe("/readyz").status == 503);
            work_for(other, Duration::from_secs(3));
            uploads.finish();
            cluster.wait_until(|group| group.primary == cluster.ids[1 - stopped]);
        });
        assert_uploaded(other, "slow");
        assert!(cluster.nodes[stopped].wait_for_end().success());
    }
}

#[test]
#[ignore = "slow"]
fn a_passive_node_serves_all_groups_of_its_backup() {
    let mut cluster = cluster_with_account(&[]);
    // The second node has only ever had a backup replica of these files.
    cluster.nodes[1].stop_in_order();
    let backup = tempfile::tempdir().unwrap();
    let copy = std::process::Command::new("cp")
        .arg("-a")
        .args([cluster.nodes[1].data(), &backup.path().join("data")])
        .status();
    assert!(copy.unwrap().success());
    let (first, settings) = (&cluster.nodes[0], cluster.member.settings());
    let settings = Vec::from_iter(settings.iter().map(|(key, value)| (*key, value.as_str())));
    let mut passive = Server::start_on(
        backup,
        first.keys().to_vec(),
        first.operator_token(),
        &settings,
        |command| {
            command.arg("--passive");
        },
    );
    passive.allow_log(" WARN ");
    let (log, group) = (passive.log(), format!("{:016x}", cluster.ids[0]));
    assert!(
        log.lines()
            .any(|line| line.contains(&group) && line.contains("no changes after 20")),
        "{log}"
    );
    assert_files(&passive, &[1]);
    poll(|| passive.tree().contains(&"/1-100".to_owned()));
    // The guide creates keys in the copy.
    passive.token = passive.user("file.read", "/");
    assert_files(&passive, &[1]);
}

#[test]
#[ignore = "slow"]
fn an_operator_creates_and_deletes_an_association_of_a_local_group() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let ask = |method, target: &str, body| node.ask_admin(node.operator_token(), method, target, &body);
    let created = ask("POST", "/admin/associations", json!({ "name": "new" }));
    assert_eq!(created.status, 201, "{}", created.text());
    assert!(created.json()["usage"].is_object());
    node.put("/large", &[7; 600_000]);
    let target = format!("/admin/associations/{}", node.association());
    assert_eq!(ask("PATCH", &target, json!({ "enabled": false })).status, 200);
    assert_eq!(
        ask("DELETE", &format!("{target}?force=true"), Value::Null).status,
        204
    );
    poll(|| blobs(node.data()).is_empty());
}

/// Without groups, a request for the files of a node and one for its process arrive in the same way.
#[test]
#[ignore = "slow"]
fn a_stopping_node_does_not_answer_for_its_files() {
    let cluster = Cluster::start(2, &[("drain_s", "120")]);
    let (home, other) = (&cluster.nodes[0], &cluster.nodes[1]);
    ftp::account(home, NAME, "/", "RW");
    let target = format!("/admin/history?association={}", home.association());
    let history = || other.ask_admin(other.operator_token(), "GET", &target, &Value::Null);
    until(200, history);
    let mut ftp = Ftp::login(home);
    let _data = ftp.begin("STOR slow");
    home.terminate();
    // The second attempt has a new connection, which reaches the front.
    let refusal = until(503, history);
    assert_eq!(history().status, 503, "{}", refusal.text());
}
