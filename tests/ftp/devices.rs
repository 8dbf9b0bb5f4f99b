//! Tests of request patterns of scanners, cameras, scripts and old clients.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use filegrid_harness::ftp::{Ftp, NAME, PASSWORD, account, server, server_with};
use filegrid_harness::signal::SuspendedProcess;
use filegrid_harness::wire::Wire;
use filegrid_harness::{Server, poll, random_bytes};

/// Waits longer than the server takes to notice a killed client.
#[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
pub(super) fn wait_a_moment() {
    std::thread::sleep(Duration::from_millis(60));
}

/// Creates the account `camera`, which has `PublishUnconfirmed`.
pub(super) fn create_camera(server: &Server) {
    let wanted = serde_json::json!({
        "Username": "camera", "Password": "correct horse", "Chroot": "/", "AccessRights": "RW",
        "PublishUnconfirmed": true,
    });
    server.call("/ftpaccounts/create", wanted);
}

/// Sends the first half of a file, pauses, and sends the rest.
fn send_slowly(data: &mut Wire, bytes: &[u8]) {
    let (first, rest) = bytes.split_at(bytes.len() / 2);
    data.write_all(first).unwrap();
    wait_a_moment();
    data.write_all(rest).unwrap();
}

#[test]
fn a_client_that_is_killed_replaces_no_file() {
    let server = server();
    server.put("/report.csv", b"good");
    for size in [1000, 300_000] {
        let bytes = random_bytes(size, 1);
        let mut ftp = Ftp::login(&server);
        let mut data = ftp.begin("STOR report.csv");
        send_slowly(&mut data, &bytes);
        // The kernel closes both connections of a killed process.
        drop(data);
        drop(ftp);
        filegrid_harness::poll(|| server.log().contains("PublishUnconfirmed"));
        assert_eq!(server.get("/report.csv").text(), "good");
        // No resumable upload is kept, since `SIZE` must return the size of the existing file.
        let mut ftp = Ftp::login(&server);
        assert_eq!(ftp.expect("SIZE report.csv", 213), "213 4\r\n");
        assert_eq!(ftp.download("RETR report.csv"), b"good");
    }
}

#[test]
fn a_late_node_does_not_take_a_killed_upload_for_a_short_one() {
    let server = server();
    server.put("/report.csv", b"good");
    let mut ftp = Ftp::login(&server);
    let mut data = ftp.passive();
    let suspended = SuspendedProcess::begin(&server);
    ftp.send(b"STOR report.csv\r\n");
    data.write_all(b"half").unwrap();
    wait_a_moment();
    drop((ftp, data));
    drop(suspended);
    server.wait_for_log("PublishUnconfirmed");
    assert_eq!(server.get("/report.csv").text(), "good");
}

#[test]
fn a_late_node_publishes_an_upload_that_ended_before_its_client_left() {
    let server = server();
    let mut ftp = Ftp::login(&server);
    let mut data = ftp.begin("STOR picture");
    data.write_all(b"whole").unwrap();
    wait_a_moment();
    let suspended = SuspendedProcess::begin(&server);
    drop(data);
    wait_a_moment();
    drop(ftp);
    drop(suspended);
    poll(|| server.get("/picture").body == b"whole");
}

#[test]
fn devices_that_log_in_together_wait_for_their_turn() {
    let server = server_with(&[("login_threads", "1"), ("logins_waiting_max", "1")]);
    let mut devices: Vec<_> = (0..20).map(|_| Ftp::connect(&server)).collect();
    for device in &mut devices {
        device.send(format!("USER {NAME}\r\nPASS {PASSWORD}\r\n").as_bytes());
    }
    for device in &mut devices {
        device.expect_reply(331);
        device.expect_reply(230);
    }
}

#[test]
fn a_client_that_does_not_wait_for_the_reply_is_served() {
    let server = server();
    for size in [1000, 300_000] {
        let bytes = random_bytes(size, 1);
        let name = format!("f{size}");
        // A small file arrives at once unless this machine is busy. A large one is followed by a pause.
        poll(|| {
            let mut ftp = Ftp::login(&server);
            let mut data = ftp.begin(&format!("STOR {name}"));
            data.write_all(&bytes).unwrap();
            drop(data);
            if size > 1000 {
                wait_a_moment();
            }
            drop(ftp);
            wait_a_moment();
            server.get(&format!("/{name}")).body == bytes
        });
    }
    // Publishing after a long upload that closes both connections at once requires the account's
    // PublishUnconfirmed.
    create_camera(&server);
    let bytes = random_bytes(300_000, 2);
    let mut ftp = Ftp::login_as(&server, "camera");
    let mut data = ftp.begin("STOR picture");
    send_slowly(&mut data, &bytes);
    drop((data, ftp));
    poll(|| server.get("/picture").body == bytes);
}

#[test]
#[ignore = "slow"]
fn replies_are_those_that_old_clients_expect() {
    let server = server();
    let mut ftp = Ftp::login(&server);
    ftp.upload("STOR a.txt", b"1");
    ftp.expect("ALLO 1000", 200);
    ftp.expect("TYPE L8", 200);
    ftp.expect("SITE CHMOD 644 a.txt", 200);
    ftp.expect("SITE CHMOD 644 missing", 550);
    let time = ftp.expect("MDTM a.txt", 213);
    assert_eq!(time.trim_end().len(), "213 YYYYMMDDHHMMSS".len(), "{time}");
    for name in ["scan.pdf", "scan.pdf.1", "scan.pdf.2"] {
        let mut data = ftp.passive();
        assert!(
            ftp.expect("STOU scan.pdf", 150)
                .contains(&format!("FILE: {name}\r"))
        );
        data.write_all(name.as_bytes()).unwrap();
        drop(data);
        ftp.expect_reply(226);
        assert_eq!(server.get(&format!("/{name}")).text(), name);
    }
    ftp.expect("CWD ~", 250);
    ftp.upload("STOR ~/home", b"1");
    assert_eq!(server.get("/home").status, 200);
}

#[test]
fn names_in_windows_1252_are_stored() {
    let server = server();
    let mut ftp = Ftp::login(&server);
    let mut data = ftp.passive();
    ftp.send(b"STOR K\xfcche.jpg\r\n");
    ftp.expect_reply(150);
    data.write_all(b"picture").unwrap();
    drop(data);
    ftp.expect_reply(226);
    assert_eq!(server.get("/K%C3%BCche.jpg").text(), "picture");
}

#[test]
fn auth_ssl_protects_data_connections_at_once() {
    let server = server();
    server.put("/f", b"secret");
    let mut ftp = Ftp::connect(&server);
    ftp.expect("AUTH SSL", 234);
    ftp.start_tls(&server);
    ftp.protected = true;
    assert!(ftp.try_login(NAME));
    assert_eq!(ftp.download("RETR f"), b"secret");
}

#[test]
fn a_transfer_can_be_aborted_behind_many_keepalive_commands() {
    let server = server();
    let mut ftp = Ftp::login(&server);
    let _data = ftp.begin("STOR long");
    for _ in 0..40 {
        ftp.send(b"NOOP\r\n");
    }
    ftp.send(b"ABOR\r\n");
    ftp.expect_reply(426);
    for _ in 0..40 {
        ftp.expect_reply(200);
    }
    ftp.expect_reply(226);
}

#[test]
fn a_sender_whose_window_is_full_notices_an_abort() {
    let server = server();
    for _ in 0..20 {
        let mut ftp = Ftp::login(&server);
        let mut data = ftp.passive();
        ftp.expect("STOR long", 150);
        data.set_nonblocking(true).unwrap();
        let suspended = SuspendedProcess::begin(&server);
        ftp.send(b"ABOR\r\n");
        while data.write(&[0; 1 << 16]).is_ok() {}
        drop(suspended);
        ftp.expect_reply(426);
        data.set_nonblocking(false).unwrap();
        // The kernel would end the connection after 60 s.
        data.set_write_timeout(Some(Duration::from_secs(30))).unwrap();
        let error = data.write_all(&vec![0; 16 << 20]).unwrap_err();
        assert_ne!(error.kind(), ErrorKind::WouldBlock);
    }
}

#[test]
fn an_account_sees_nothing_of_what_is_above_its_root_and_cannot_replace_it() {
    let server = server();
    account(&server, "bert", "/customers/secret/in", "RW");
    let mut ftp = Ftp::login_as(&server, "bert");
    ftp.passive();
    ftp.expect("STOR /", 550);
    ftp.upload("STOR sub", b"1");
    for line in ["MKD sub", "DELE missing", "RMD sub", "CWD sub"] {
        let text = ftp.expect(line, 550);
        assert!(!text.contains("customers"), "{line}: {text}");
    }
}

#[test]
#[ignore = "slow"]
fn the_log_tells_who_did_what_to_which_file_and_why_it_failed() {
    let server = server();
    account(&server, "bert", "/in", "RO");
    let mut ftp = Ftp::login(&server);
    ftp.expect("MKD docs", 257);
    ftp.expect("CWD docs", 250);
    ftp.upload("STOR a\"b", b"12345");
    ftp.expect("DELE missing", 550);
    assert!(!Ftp::connect(&server).try_login("nobody"));
    let mut bert = Ftp::login_as(&server, "bert");
    bert.passive();
    bert.expect("STOR x", 550);
    let association = format!("association={}", server.association());
    for expected in [
        vec!["operation=\"mkdir\"", "path=\"/docs\"", "result=\"ok\""],
        vec![
            "operation=\"upload\"",
            r#"path="/docs/a\"b""#,
            "bytes=5",
            "user=\"anna\"",
            "status=226",
            &association,
        ],
        vec![
            "operation=\"delete\"",
            "path=\"/docs/missing\"",
            "result=\"failed\"",
            "reason=",
        ],
        vec!["operation=\"login\"", "user=\"nobody\"", "status=530", "reason="],
        vec![
            "operation=\"upload\"",
            "path=\"/in/x\"",
            "user=\"bert\"",
            "read-only",
        ],
    ] {
        let is_logged = |log: &str| {
            log.lines()
                .any(|line| expected.iter().all(|text| line.contains(text)))
        };
        poll(|| is_logged(&server.log()));
    }
}

#[test]
#[ignore = "slow"]
fn the_proxy_protocol_names_clients_of_both_connections() {
    let server = filegrid_harness::ftp::server_with(&[("trusted_proxies", "127.0.0.0/8")]);
    let connect = |port: u16| {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
        stream
            .write_all(b"PROXY TCP4 192.0.2.7 127.0.0.1 4711 21\r\n")
            .unwrap();
        stream
    };
    let mut ftp = Ftp::over(connect(server.port_of("ftp")));
    assert!(ftp.try_login(NAME));
    let port = ftp.passive_port();
    let mut data = connect(port);
    ftp.expect("LIST", 150);
    data.read_to_end(&mut Vec::new()).unwrap();
    ftp.expect_reply(226);
    // The server rejects a data connection of another client behind the same proxy.
    let port = ftp.passive_port();
    let mut stranger = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
    stranger
        .write_all(b"PROXY TCP4 192.0.2.8 127.0.0.1 4711 21\r\n")
        .unwrap();
    let mut data = connect(port);
    ftp.expect("LIST", 150);
    data.read_to_end(&mut Vec::new()).unwrap();
    ftp.expect_reply(226);
    is_logged_for(&server, "192.0.2.7");
}

fn is_logged_for(server: &Server, client: &str) {
    poll(|| server.log().contains(&format!("client={client}")));
}
