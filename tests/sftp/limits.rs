//! Tests of limits on the sessions, networks and bandwidth of accounts.

use std::process::Output;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use filegrid_harness::limits::{assert_fair, set_limits};
use filegrid_harness::process::{assert_success, run};
use filegrid_harness::sftp::{READ, Sftp, account, server};
use filegrid_harness::teardown::SetOnDrop;
use filegrid_harness::{Server, directory, poll, random_bytes};
use serde_json::json;

use crate::sftp::openssh::command_with_password;

/// Lists the root directory of `joe` by OpenSSH's `sftp`, from an address of this machine.
fn list_from(server: &Server, address: &str) -> Output {
    let file = directory(server, "ask").join("batch");
    std::fs::write(&file, "ls\n").unwrap();
    let mut command = command_with_password(server, "sftp");
    let bind = format!("BindAddress={address}");
    let options = [
        "BatchMode=no",
        "UserKnownHostsFile=/dev/null",
        "StrictHostKeyChecking=no",
        "PubkeyAuthentication=no",
        "NumberOfPasswordPrompts=1",
        &bind,
    ];
    command.args(["-F", "/dev/null"]);
    command.args(options.iter().flat_map(|option| ["-o", *option]));
    command.arg("-b").arg(file);
    command.args(["-P", &server.port_of("sftp").to_string(), "joe@127.0.0.1"]);
    run(&mut command)
}

#[test]
#[ignore = "needs sftp"]
fn a_session_too_many_is_refused_until_another_ends() {
    let server = server();
    let id = account(&server, "joe", "/", "RW");
    let open = Sftp::start_as(&server, "joe");
    set_limits(&server, Some(id), &json!({"maxSessions": 1}));
    let refused = list_from(&server, "127.0.0.1");
    let text = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success());
    assert!(text.contains("maxSessions of the account is 1"), "{text}");
    poll(|| server.log().contains("maxSessions of the account is 1"));
    open.drop_connection();
    poll(|| list_from(&server, "127.0.0.1").status.success());
}

#[test]
#[ignore = "needs sftp"]
fn an_account_can_be_used_in_its_networks_only() {
    let server = server();
    let id = account(&server, "joe", "/", "RW");
    set_limits(&server, Some(id), &json!({"allowedNetworks": ["127.0.0.1"]}));
    let listed = list_from(&server, "127.0.0.1");
    assert_success(&listed);
    let mut session = Sftp::start_as(&server, "joe");
    assert!(!list_from(&server, "127.0.0.2").status.success());
    poll(|| {
        server
            .log()
            .contains("allowedNetworks does not contain the address of the client")
    });
    set_limits(&server, Some(id), &json!({"allowedNetworks": ["127.0.0.2"]}));
    assert!(session.has_ended());
    assert_success(&list_from(&server, "127.0.0.2"));
}

#[test]
#[ignore = "slow"]
fn downloads_share_the_rate_of_the_account() {
    let server = server();
    server.put("/f", &random_bytes(40_000_000, 1));
    let id = account(&server, "joe", "/", "RO");
    set_limits(&server, Some(id), &json!({"downloadBytesPerSecond": 2_000_000}));
    let (received, is_over) = ([AtomicU64::new(0), AtomicU64::new(0)], AtomicBool::new(false));
    std::thread::scope(|scope| {
        for received in &received {
            let (server, is_over) = (&server, &is_over);
            scope.spawn(move || {
                let mut sftp = Sftp::start_as(server, "joe");
                let open = sftp.open("/f", READ);
                let mut at = 0;
                while !is_over.load(Ordering::Relaxed)
                    && let Ok(bytes) = sftp.read(&open, at, 32_000)
                {
                    at += bytes.len() as u64;
                    received.store(at, Ordering::Relaxed);
                }
            });
        }
        let _end = SetOnDrop(&is_over);
        assert_fair(&received, 4_000_000);
    });
}

#[test]
#[ignore = "slow"]
fn uploads_take_the_time_that_the_rate_allows() {
    let server = server();
    let id = account(&server, "joe", "/", "RW");
    set_limits(&server, Some(id), &json!({"uploadBytesPerSecond": 500_000}));
    let bytes = random_bytes(1_000_000, 1);
    let start = filegrid_base::clock::monotonic();
    Sftp::start_as(&server, "joe").put("/f", &bytes);
    let elapsed = (filegrid_base::clock::monotonic() - start).as_millis();
    assert!(elapsed >= 1700, "1 MB in {elapsed} ms");
    assert_eq!(server.get("/f").body, bytes);
}
