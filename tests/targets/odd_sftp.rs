//! SFTP servers with wrong sizes, odd reads, vague errors, or logins in steps.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use filegrid_harness::process::{Running, spawn};
use filegrid_harness::ssh_channels::run_clients;
use filegrid_harness::{Server, poll, poll_eq, random_bytes};
use filegrid_targets::PartnerError;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::targets::messages::{create, node};
use crate::targets::mirrors::get;
use crate::targets::partner_faults::{leave_and_log_in, outcome};
use crate::targets::partners::{open, read};

const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/targets/odd_sftp_server.py");

struct OddServer {
    _process: Running,
    directory: TempDir,
    target: Value,
}

impl OddServer {
    /// Starts a server with the file `a`.
    fn start(oddity: &str, content: &[u8]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir_all(directory.path().join("files/archive")).unwrap();
        fs::write(directory.path().join("files/a"), content).unwrap();
        fs::write(directory.path().join("requests"), "").unwrap();
        let mut command = Command::new("python3");
        command
            .args([SERVER, oddity])
            .arg(directory.path())
            .stdout(Stdio::piped());
        let (mut process, mut line) = (Running(spawn(&mut command)), String::new());
        BufReader::new(process.0.stdout.take().unwrap())
            .read_line(&mut line)
            .unwrap();
        Self {
            _process: process,
            directory,
            target: serde_json::from_str(&line).unwrap(),
        }
    }

    fn count(&self, request: &str) -> usize {
        let requests = fs::read_to_string(self.directory.path().join("requests")).unwrap();
        requests.lines().filter(|line| *line == request).count()
    }
}

#[test]
#[ignore = "needs python3, python:paramiko"]
fn only_the_end_of_file_ends_a_download() {
    let content = random_bytes(700_000, 1);
    for oddity in [
        "none",
        "size-zero",
        "size-small",
        "size-large",
        "sequential",
        "read-once",
    ] {
        let server = OddServer::start(oddity, &content);
        run_clients(async {
            let partner = open(&server.target, &json!({}));
            assert!(read(&*partner, "a").await.unwrap() == content, "{oddity}");
        });
        assert_eq!(server.count("open"), 1, "{oddity}");
        if oddity != "size-large" {
            assert_eq!(server.count("beyond"), 1, "{oddity}");
        }
    }
    let server = OddServer::start("broken", &content);
    run_clients(async {
        let failed = read(&*open(&server.target, &json!({})), "a").await;
        assert_eq!(outcome(&failed), "not done");
    });
}

#[test]
#[ignore = "needs python3, python:paramiko"]
fn a_listing_explains_the_status_failure() {
    let server = OddServer::start("vague", b"new");
    fs::write(server.directory.path().join("files/b"), "old").unwrap();
    run_clients(async {
        let partner = open(&server.target, &json!({}));
        for path in ["gone", "no/such/directory"] {
            assert_eq!(partner.stat(path).await, Err(PartnerError::Missing));
            assert_eq!(read(&*partner, path).await, Err(PartnerError::Missing));
            assert_eq!(partner.remove(path).await, Err(PartnerError::Missing));
            assert_eq!(partner.rename(path, "b", true).await, Err(PartnerError::Missing));
        }
        assert_eq!(partner.rename("a", "b", false).await, Err(PartnerError::Exists));
        assert_eq!(partner.rename("a", "b", true).await, Ok(()));
        assert_eq!(read(&*partner, "b").await.unwrap(), b"new");
    });
}

#[test]
#[ignore = "needs python3, python:paramiko"]
fn a_directory_that_is_left_out_gets_no_request() {
    let server = OddServer::start("none", b"1");
    run_clients(async {
        let partner = open(&server.target, &json!({}));
        let listing = partner.list("", &|path| path != "archive", 10).await;
        assert_eq!(listing.unwrap().files.len(), 1);
    });
    assert_eq!((server.count("list ."), server.count("list archive")), (1, 0));
}

#[test]
#[ignore = "needs python3, python:paramiko"]
fn only_refusals_of_the_credentials_fail_the_login() {
    for (oddity, password, expected, passwords) in [
        ("login:password,publickey", "secret", "done", 1),
        ("login:publickey,password", "secret", "done", 1),
        ("login:publickey,keyboard-interactive", "secret", "done", 0),
        ("login:keyboard-interactive", "wrong", "login", 0),
        ("login:password,publickey", "wrong", "login", 1),
        ("key-drops", "secret", "not done", 0),
        ("fixed-hash", "secret", "done", 1),
        ("wrong-signature", "secret", "not done", 0),
        ("drops-once", "secret", "done", 2),
        ("password-drops", "wrong", "login", 2),
    ] {
        let server = OddServer::start(oddity, b"");
        run_clients(async {
            let connected = open(&server.target, &json!({"password": password}))
                .connect()
                .await;
            assert_eq!(outcome(&connected), expected, "{oddity}: {connected:?}");
        });
        assert_eq!(server.count("password"), passwords, "{oddity}");
    }
}

#[test]
#[ignore = "needs python3, python:paramiko"]
fn a_login_counts_although_its_operation_has_ended() {
    for (password, expected) in [("secret", "done"), ("wrong", "login")] {
        let server = OddServer::start("none", b"");
        let next = run_clients(async {
            let partner = open(&server.target, &json!({"password": password}));
            leave_and_log_in(&*partner, || server.count("password") > 0).await
        });
        assert_eq!((next, server.count("password")), (expected, 1));
    }
}

#[test]
#[ignore = "needs python3, python:paramiko"]
fn any_fingerprint_may_match_any_host_key() {
    let server = OddServer::start("none", b"");
    let rsa = fs::read_to_string(server.directory.path().join("rsa-fingerprint")).unwrap();
    let other = format!("SHA256:{}", "A".repeat(43));
    run_clients(async {
        let refused = open(&server.target, &json!({"hostKey": other})).connect().await;
        assert_eq!((outcome(&refused), server.count("password")), ("login", 0));
        let cause = refused.unwrap_err().to_string();
        assert!(
            cause.contains(&other) && cause.contains("presents SHA256:"),
            "{cause}"
        );
        let changes = json!({"hostKey": format!("{other}, {rsa}"), "path": "archive"});
        let resolved = open(&server.target, &changes).resolve("no/such").await;
        assert_eq!(resolved.unwrap(), "/archive/no/such");
    });
    assert_eq!(server.count("password"), 1);
}

fn patch(node: &Server, path: &str, change: &Value) -> Value {
    let (fields, body) = ([("Content-Type", "application/json")], change.to_string());
    let changed = node.request(&node.token, "PATCH", path, &fields, body.as_bytes());
    assert_eq!(changed.status, 200, "{}", changed.text());
    changed.json()
}

/// Creates a flow or a mirror, and returns its path in the API.
fn create_job(node: &Server, route: &str, settings: &Value) -> String {
    let created = node.json(&node.token, route, settings);
    assert_eq!(created.status, 201, "{}", created.text());
    format!("{route}/{}", created.json()["id"].as_str().unwrap())
}

#[test]
#[ignore = "needs python3, python:paramiko"]
fn a_refused_password_is_sent_once_for_all_jobs_of_a_target() {
    let (server, mut node) = (OddServer::start("none", b""), node());
    let lock = server.directory.path().join("locked");
    fs::write(&lock, "").unwrap();
    let id = create(&node, &server.target, &json!({}));
    let stopped_flow = |node: &Server, path: &str| {
        node.put(&format!("{path}/pay.xml"), b"x");
        let settings = json!({"from": {"path": path}, "to": {"target": id, "path": path}});
        let flow = create_job(node, "/flows", &settings);
        poll(|| get(node, &flow)["disabledReason"].is_string());
        let disabled = patch(node, &flow, &json!({"enabled": false}));
        assert_eq!(disabled["disabledReason"], Value::Null);
        flow
    };
    let flow = stopped_flow(&node, "/first");
    node.stop_and_restart();
    stopped_flow(&node, "/second");
    let settings = json!({"path": "/first", "target": id, "prefix": "copy"});
    let mirror = create_job(&node, "/mirrors", &settings);
    poll(|| get(&node, &mirror)["status"]["lastError"].is_string());
    assert_eq!(server.count("password"), 1);

    let target = format!("/targets/{id}");
    let tested = node.json(&node.token, &format!("{target}/test"), &json!({"write": false}));
    assert!(tested.json()["error"].is_string());
    assert_eq!(server.count("password"), 2);

    // Without any job, the node logs in by itself.
    node.request(&node.token, "DELETE", &mirror, &[], b"");
    fs::remove_file(lock).unwrap();
    patch(&node, &target, &json!({"password": "secret"}));
    poll_eq!(get(&node, &target)["status"]["health"]["state"], "working");
    assert_eq!(server.count("password"), 3);
    assert_eq!(get(&node, &flow)["enabled"], false);
}

#[test]
#[ignore = "needs python3, python:paramiko"]
fn a_refusal_during_a_stop_outlasts_it() {
    let server = OddServer::start("slow-reply", b"");
    let mut node = node();
    let id = create(&node, &server.target, &json!({"password": "wrong"}));
    node.put("/out/pay.xml", b"x");
    let settings = json!({"from": {"path": "/out"}, "to": {"target": id, "path": "/in"}});
    let flow = create_job(&node, "/flows", &settings);
    poll_eq!(server.count("password"), 1);
    node.stop_and_restart();
    poll_eq!(
        get(&node, &format!("/targets/{id}"))["status"]["health"]["state"],
        "stopped"
    );
    poll(|| get(&node, &flow)["disabledReason"].is_string());
    assert_eq!(server.count("password"), 1);
}

#[test]
#[ignore = "needs python3, python:paramiko"]
fn a_server_may_require_compression() {
    let content = [random_bytes(100_000, 1), vec![0; 100_000]].concat();
    for oddity in ["zlib", "zlib@openssh.com"] {
        let server = OddServer::start(oddity, &content);
        run_clients(async {
            let partner = open(&server.target, &json!({}));
            assert!(read(&*partner, "a").await.unwrap() == content, "{oddity}");
        });
    }
}
