//! Tests against silent, stalled and unauthorised clients.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use filegrid_harness::ftp::{Ftp, account, server, server_with};
use filegrid_harness::{connect, poll, poll_eq, random_bytes, read_until_closed, with_timeouts};
use serde_json::json;

#[test]
#[ignore = "slow"]
fn clients_that_do_not_log_in_are_disconnected() {
    let server = server_with(&[("ftp_login_timeout_s", "1")]);
    let mut silent = Ftp::connect(&server);
    // Commands do not extend the login timeout.
    let mut talking = Ftp::connect(&server);
    poll(|| talking.ask("NOOP").0 != 200);
    assert!(talking.is_closed());
    silent.expect_reply(421);
    assert!(silent.is_closed());
}

#[test]
fn idle_clients_are_disconnected() {
    let server = server_with(&[("ftp_idle_timeout_s", "1")]);
    let mut idle = Ftp::login(&server);
    idle.expect_reply(421);
    assert!(idle.is_closed());
}

#[test]
#[ignore = "slow"]
fn a_data_connection_that_nobody_opens_or_that_stalls_is_given_up() {
    let mut server = server();
    // On a busy machine, the short timeouts could end this upload.
    server.put("/big", &random_bytes(30 << 20, 1));
    server.set("ftp_data_timeout_s", "1");
    server.set("stall_timeout_s", "1");
    server.stop_and_restart();
    let mut ftp = Ftp::login(&server);
    ftp.expect("EPSV", 229);
    ftp.expect("LIST", 425);
    let mut data = ftp.begin("STOR stalls");
    data.write_all(b"some").unwrap();
    ftp.expect_reply(426);
    let _unread = ftp.begin("RETR big");
    ftp.expect_reply(426);
    ftp.expect("NOOP", 200);
    assert_eq!(server.tree(), ["/", "/big"]);
}

#[test]
fn a_stranger_gets_no_data_connection() {
    let server = server();
    server.put("/f", b"for anna");
    let mut ftp = Ftp::login(&server);
    let port = ftp.passive_port();
    let mut stranger = from("127.0.0.9", port);
    ftp.send(b"RETR f\r\n");
    assert_eq!(read_until_closed(&mut stranger), b"");
    let mut own = connect(port);
    ftp.expect_reply(150);
    assert_eq!(read_until_closed(&mut own), b"for anna");
    ftp.expect_reply(226);
}

/// Connects to a port of the server from another loopback address.
fn from(address: &str, port: u16) -> TcpStream {
    use rustix::net::{AddressFamily, SocketType, bind, connect, socket};
    let fd = socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();
    bind(&fd, &format!("{address}:0").parse::<SocketAddr>().unwrap()).unwrap();
    connect(&fd, &SocketAddr::from(([127, 0, 0, 1], port))).unwrap();
    with_timeouts(fd.into())
}

#[test]
#[ignore = "slow"]
fn guessing_is_slowed_and_refused() {
    let server = server();
    let mut ftp = Ftp::login(&server);
    ftp.expect("QUIT", 221);
    let mut ftp = Ftp::connect(&server);
    for _ in 0..4 {
        ftp.expect("USER anna", 331);
        ftp.expect("PASS wrong", 530);
    }
    ftp.expect("USER anna", 331);
    ftp.expect("PASS wrong", 421);
    assert!(ftp.is_closed());
    let mut ftp = Ftp::connect(&server);
    ftp.expect("USER anna", 331);
    ftp.expect("PASS wrong", 530);
    ftp.expect("USER anna", 331);
    ftp.expect("PASS wrong", 421);
    // Another account at this address is not delayed.
    account(&server, "bert", "/", "RO");
    Ftp::login_as(&server, "bert").expect("NOOP", 200);
}

#[test]
#[ignore = "slow"]
fn a_change_of_the_account_ends_its_sessions_and_transfers() {
    let server = server();
    let id = account(&server, "bert", "/", "RW");
    let mut ftp = Ftp::login_as(&server, "bert");
    let mut anna = Ftp::login(&server);
    let mut busy = Ftp::login_as(&server, "bert");
    let mut data = busy.begin("STOR f");
    data.write_all(b"half").unwrap();
    let disabled = json!({"Id": id, "Enabled": false}).to_string();
    let kind = [("Content-Type", "application/json")];
    let reply = server.request(&server.token, "PATCH", "/ftpaccounts", &kind, disabled.as_bytes());
    assert_eq!(reply.status, 200, "{}", reply.text());
    ftp.expect_reply(421);
    assert!(ftp.is_closed());
    busy.expect_reply(426);
    busy.expect_reply(421);
    anna.expect("SIZE f", 550);
    assert!(!Ftp::connect(&server).try_login("bert"));
}

#[test]
fn idle_control_connections_hold_no_buffers() {
    hold_idle(1000);
}

#[test]
#[ignore = "takes minutes"]
fn ten_thousand_idle_control_connections_hold_no_buffers() {
    hold_idle(10_000);
}

fn hold_idle(count: u64) {
    let server = server_with(&[
        ("ftp_login_timeout_s", "600"),
        ("connections_per_address_max", "20000"),
    ]);
    // Where a process may open few files, the server accepts fewer connections from one address.
    let connect = |number: u64| {
        Ftp::over(from(
            &format!("127.0.1.{}", 1 + number % 16),
            server.port_of("ftp"),
        ))
    };
    let mut idle: Vec<_> = (0..count).map(connect).collect();
    let mut used = Ftp::login(&server);
    used.upload("STOR f", &random_bytes(2 << 20, 1));
    used.download("RETR f");
    poll_eq!(server.buffer_bytes(), 0);
    // The server still handles all of them.
    for ftp in &mut idle {
        ftp.expect("NOOP", 200);
    }
}

#[test]
fn one_address_does_not_hold_all_handshakes() {
    let server = server_with(&[("handshakes_max", "8")]);
    let port = server.port_of("ftps");
    let mut silent: Vec<_> = (0..40).map(|_| from("127.0.0.9", port)).collect();
    for _ in 0..8 {
        Ftp::implicit(&server).expect("NOOP", 200);
    }
    // Connections above the limit per address are closed at once. The others stay silent.
    let held = silent.iter_mut().filter(|stream| is_held(stream)).count();
    assert!((1..=2 * 2).contains(&held), "{held} connections are open");
}

/// Returns true if the server has left a connection open.
fn is_held(stream: &TcpStream) -> bool {
    stream.set_nonblocking(true).unwrap();
    let mut stream = stream;
    matches!(stream.read(&mut [0]), Err(error) if error.kind() == std::io::ErrorKind::WouldBlock)
}

#[test]
fn connections_beyond_the_limit_are_told() {
    let server = server_with(&[("connections_per_address_max", "3")]);
    let mut held = Vec::new();
    let refused = loop {
        let mut stream = connect(server.port_of("ftp"));
        let mut answer = [0; 4];
        stream.read_exact(&mut answer).unwrap();
        if answer != *b"220 " {
            break answer;
        }
        held.push(stream);
        assert!(held.len() <= 3);
    };
    assert_eq!(&refused, b"421 ");
}
