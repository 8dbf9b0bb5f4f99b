//! Tests of servers that other machines reach.

use std::io::{Read, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Output, Stdio};

use filegrid_harness::process::Running;
use filegrid_harness::{built_programs, poll, wire};
use rustls::{ClientConnection, StreamOwned};

use crate::netns::net::{HUB, Net};

/// Address of the server.
const HOST: &str = "10.0.0.1";

/// Reads as many bytes as `expected` has, and compares them.
#[track_caller]
fn assert_greeting(stream: &mut impl Read, expected: &str) {
    let mut greeting = vec![0; expected.len()];
    stream.read_exact(&mut greeting).unwrap();
    assert_eq!(String::from_utf8_lossy(&greeting), expected);
}

#[test]
#[ignore = "needs netns"]
fn a_configured_server_is_reachable_at_once() {
    let net = Net::new(1);
    let directory = tempfile::tempdir().unwrap();
    let (config, data) = (
        directory.path().join("filegrid.toml"),
        directory.path().join("data"),
    );
    let program = || Command::new(env!("CARGO_BIN_EXE_filegrid"));
    let init = || -> Output {
        let mut command = program();
        command
            .args(["init", "--name", HOST, "--self-signed", "--config"])
            .arg(&config);
        command.arg("--data").arg(&data).stdin(Stdio::null());
        command.output().unwrap()
    };
    // Stands for the SSH server of the machine.
    let _ssh = net.at(1, || TcpListener::bind("0.0.0.0:22").unwrap());
    let written = net.at(1, init);
    let errors = String::from_utf8_lossy(&written.stderr);
    assert!(written.status.success(), "{errors}");
    let shown = String::from_utf8_lossy(&written.stdout);
    assert!(shown.contains("firewall: 443, 21, 990, 2222, "), "{shown}");

    let log = directory.path().join("log");
    let start = || {
        let mut command = program();
        command.arg("--config").arg(&config);
        command
            .stdout(Stdio::null())
            .stderr(std::fs::File::create(&log).unwrap());
        command.spawn().unwrap()
    };
    let mut server = Running(net.at(1, start));
    poll(|| {
        let ended = server.0.try_wait().unwrap();
        assert_eq!(ended, None, "{}", std::fs::read_to_string(&log).unwrap());
        data.join("ports.json").exists()
    });
    let connect = |port: u16| net.at(HUB, || TcpStream::connect((HOST, port)));
    assert_greeting(&mut connect(21).unwrap(), "220");
    assert_greeting(&mut connect(2222).unwrap(), "SSH-2.0");
    let trusted = std::fs::read(directory.path().join("self-signed.pem")).unwrap();
    let secure = |port| {
        let name = HOST.try_into().unwrap();
        let connection = ClientConnection::new(wire::config(&trusted), name).unwrap();
        StreamOwned::new(connection, connect(port).unwrap())
    };
    assert_greeting(&mut secure(990), "220");
    let mut https = secure(443);
    write!(https, "GET /api/uploads HTTP/1.1\r\nHost: {HOST}\r\n\r\n").unwrap();
    assert_greeting(&mut https, "HTTP/1.1 ");
    // Operator's API and metrics.
    for port in [8081, 9100] {
        assert!(connect(port).is_err(), "port {port} is open to other machines");
    }
}

#[test]
#[ignore = "needs netns"]
fn operators_on_other_machines_need_tls() {
    let net = Net::new(1);
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str| directory.path().join(name);
    let (certificate, key) = filegrid_net::tls::create_self_signed(vec![HOST.to_owned()]).unwrap();
    std::fs::write(file("chain.pem"), certificate).unwrap();
    std::fs::write(file("key.pem"), key).unwrap();
    let address = format!("{HOST}:8081");
    let mut node = Command::new(env!("CARGO_BIN_EXE_filegrid"));
    node.args([
        "--admin",
        &address,
        "--listen-tls",
        "off",
        "--ftp",
        "off",
        "--ftps",
        "off",
        "--data",
    ])
    .arg(file("data"))
    .env("FILEGRID_TLS_CERTIFICATES", file("chain.pem"))
    .env("FILEGRID_TLS_KEYS", file("key.pem"))
    .stdout(Stdio::null())
    .stderr(Stdio::null());
    let _node = Running(net.at(1, || node.spawn().unwrap()));
    poll(|| file("data/ports.json").exists());
    let token = std::fs::read_to_string(file("data/operator.token")).unwrap();
    let token = token.trim();

    let mut plain = net.at(HUB, || TcpStream::connect(&address)).unwrap();
    let fields = format!("Host: localhost\r\nAuthorization: Bearer {token}");
    write!(plain, "GET /admin/operators HTTP/1.1\r\n{fields}\r\n\r\n").unwrap();
    assert_greeting(&mut plain, "HTTP/1.1 403 ");
    let mut list = Command::new(built_programs::directory().join("filegridctl"));
    list.args(["operator", "list"])
        .env("FILEGRIDCTL_ADMIN", &address)
        .env("FILEGRIDCTL_OPERATOR_TOKEN", token);
    let refused = net.at(HUB, || list.output().unwrap());
    let errors = String::from_utf8_lossy(&refused.stderr);
    assert!(errors.contains("SSL_CERT_FILE"), "{errors}");
    let listed = net.at(HUB, || {
        list.env("SSL_CERT_FILE", file("chain.pem")).output().unwrap()
    });
    assert!(listed.stdout.starts_with(b"operator (you)"), "{listed:?}");
}
