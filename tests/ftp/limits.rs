//! Tests of limits on the sessions, networks and bandwidth of accounts.

use std::io::{Read, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use filegrid_harness::ftp::{Ftp, PASSWORD, account, server};
use filegrid_harness::limits::{assert_fair, set_limits};
use filegrid_harness::process::{assert_success, run};
use filegrid_harness::teardown::SetOnDrop;
use filegrid_harness::{Server, directory, poll, random_bytes, request};
use serde_json::json;

#[test]
fn a_session_too_many_is_refused_until_another_ends() {
    let server = server();
    let id = account(&server, "joe", "/joe", "RW");
    set_limits(&server, Some(id), &json!({"maxSessions": 2}));
    let mut first = Ftp::login_as(&server, "joe");
    let mut second = Ftp::login_as(&server, "joe");
    let mut third = Ftp::connect(&server);
    third.expect("USER joe", 331);
    let refusal = third.expect(&format!("PASS {PASSWORD}"), 421);
    assert!(refusal.contains("maxSessions of the account is 2"), "{refusal}");
    assert!(third.is_closed());
    Ftp::login(&server);
    first.expect("QUIT", 221);
    first = Ftp::login_as(&server, "joe");
    // A logout ends the session too.
    second.expect("REIN", 220);
    Ftp::login_as(&server, "joe").expect("QUIT", 221);
    set_limits(&server, Some(id), &json!({"maxSessions": null}));
    set_limits(&server, None, &json!({"maxSessions": 1}));
    let mut other = Ftp::connect(&server);
    other.expect("USER anna", 331);
    let refusal = other.expect(&format!("PASS {PASSWORD}"), 421);
    assert!(
        refusal.contains("maxSessions of the association is 1"),
        "{refusal}"
    );
    first.expect("NOOP", 200);
}

/// Uploads a file as `joe` from an address of this machine. Returns true if that succeeds.
fn upload_from(server: &Server, address: &str) -> bool {
    let file = directory(server, "files").join("f");
    std::fs::write(&file, b"1").unwrap();
    let mut command = Command::new("curl");
    command.args([
        "-sS",
        "--interface",
        address,
        "-u",
        &format!("joe:{PASSWORD}"),
        "-T",
    ]);
    command.arg(file);
    command.arg(format!("ftp://127.0.0.1:{}/", server.port_of("ftp")));
    run(&mut command).status.success()
}

#[test]
#[ignore = "needs curl"]
fn an_account_can_be_used_in_its_networks_only() {
    let server = server();
    let id = account(&server, "joe", "/", "RW");
    set_limits(&server, Some(id), &json!({"allowedNetworks": ["127.0.0.1"]}));
    let mut session = Ftp::login_as(&server, "joe");
    assert!(upload_from(&server, "127.0.0.1"));
    assert!(!upload_from(&server, "127.0.0.2"));
    poll(|| {
        server
            .log()
            .contains("allowedNetworks does not contain the address of the client")
    });
    set_limits(&server, Some(id), &json!({"allowedNetworks": ["127.0.0.2"]}));
    session.expect_reply(421);
    assert!(session.is_closed());
    assert!(!upload_from(&server, "127.0.0.1"));
    assert!(upload_from(&server, "127.0.0.2"));
}

/// Reads a download to its end, or until `is_over` is true, and counts its bytes.
fn receive(mut download: impl Read, received: &AtomicU64, is_over: &AtomicBool) {
    let mut buffer = [0; 16 << 10];
    while !is_over.load(Ordering::Relaxed)
        && let Ok(read @ 1..) = download.read(&mut buffer)
    {
        received.fetch_add(read as u64, Ordering::Relaxed);
    }
}

#[test]
#[ignore = "slow"]
fn downloads_by_different_protocols_share_the_rate_of_the_association() {
    const BYTES_PER_SECOND: u64 = 2_000_000;
    let server = server();
    server.put("/f", &random_bytes(40_000_000, 1));
    set_limits(
        &server,
        None,
        &json!({"downloadBytesPerSecond": BYTES_PER_SECOND}),
    );
    let (received, is_over) = ([AtomicU64::new(0), AtomicU64::new(0)], AtomicBool::new(false));
    let start = filegrid_base::clock::monotonic();
    std::thread::scope(|scope| {
        let ([by_ftp, by_http], is_over, server) = (&received, &is_over, &server);
        scope.spawn(move || {
            let mut ftp = Ftp::login(server);
            receive(ftp.begin("RETR f"), by_ftp, is_over);
        });
        scope.spawn(move || {
            let mut http = TcpStream::connect(("127.0.0.1", server.port)).unwrap();
            let download = request(&server.token, "GET", "/api/download/single?path=/f", &[], b"");
            http.write_all(&download).unwrap();
            receive(http, by_http, is_over);
        });
        let _end = SetOnDrop(is_over);
        assert_fair(&received, 4_000_000);
    });
    let all = received.iter().map(|count| count.load(Ordering::Relaxed));
    let all: u64 = all.sum();
    // Each transfer may begin with some bytes at once.
    let at_least_ms = u128::from((all - 400_000) * 1000 / BYTES_PER_SECOND);
    let elapsed = (filegrid_base::clock::monotonic() - start).as_millis();
    assert!(elapsed >= at_least_ms, "{all} bytes in {elapsed} ms");
}

#[test]
#[ignore = "needs lftp"]
fn lftp_waits_for_a_free_session() {
    let server = server();
    let id = account(&server, "joe", "/", "RW");
    set_limits(&server, Some(id), &json!({"maxSessions": 1}));
    let mut session = Ftp::login_as(&server, "joe");
    let script = format!(
        "set ftp:ssl-allow no; set net:reconnect-interval-base 1; set net:max-retries 20; open -u 'joe,{PASSWORD}' \
         ftp://127.0.0.1:{}; mkdir made",
        server.port_of("ftp")
    );
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| run(Command::new("lftp").args(["--norc", "-c", &script])));
        poll(|| server.log().contains("maxSessions of the account is 1") || waiting.is_finished());
        session.expect("QUIT", 221);
        let output = waiting.join().unwrap();
        assert_success(&output);
        assert!(server.tree().contains(&"/made".to_owned()));
    });
}
