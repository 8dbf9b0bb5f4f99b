//! Tests that connections which have shown no right to a listener keep nobody out of it.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use filegrid_harness::{Server, poll, request, until};
use serde_json::Value;

fn connect(server: &Server, listener: &str) -> TcpStream {
    let stream = TcpStream::connect(("127.0.0.1", server.port_of(listener))).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    stream
}

fn is_open(stream: &TcpStream) -> bool {
    stream.set_nonblocking(true).unwrap();
    let peeked = stream.peek(&mut [0]);
    peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

/// Sends `HEAD` on a connection that stays open, and returns the status.
fn status(stream: &mut TcpStream, token: &str, target: &str) -> String {
    stream
        .write_all(&request(token, "HEAD", target, &[], b""))
        .unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).unwrap();
        head.extend(byte);
    }
    String::from_utf8_lossy(&head[9..12]).into_owned()
}

#[test]
#[ignore = "slow"]
fn connections_without_a_token_make_room_for_operators_and_probes() {
    let server = Server::start();
    let (token, route) = (server.operator_token(), "/admin/associations");
    let mut operator = connect(&server, "admin");
    assert_eq!(status(&mut operator, token, route), "200");
    for (listener, target) in [
        ("admin", None),
        ("admin", Some(route)),
        ("metrics", Some("/livez")),
    ] {
        let mut idle = Vec::new();
        for _ in 0..70 {
            let mut stream = connect(&server, listener);
            if let Some(target) = target {
                assert_ne!(status(&mut stream, "", target), "503");
            }
            idle.push(stream);
        }
        until(200, || server.ask_admin(token, "GET", route, &Value::Null));
        assert_eq!(server.probe("/livez").status, 200);
        assert_eq!(status(&mut operator, token, route), "200");
    }
}

#[test]
fn silent_connections_make_room_for_clients() {
    let server = Server::start_with(&[("connections_max", "8"), ("connections_per_address_max", "8")]);
    let mut client = connect(&server, "http");
    assert_eq!(status(&mut client, "", "/docs"), "200");
    let silent: Vec<_> = (0..20).map(|_| connect(&server, "http")).collect();
    // Connections that another shard accepts later could displace the next client before its request is read.
    poll(|| silent.iter().filter(|stream| is_open(stream)).count() < 8);
    until(404, || server.get("/nothing"));
    assert_eq!(status(&mut client, "", "/docs"), "200");
}
