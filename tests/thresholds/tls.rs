//! Tests of new keys and new certificates during transfers.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use filegrid_harness::ftp::{self, NAME};
use filegrid_harness::signal::{self, Signal};
use filegrid_harness::{Server, poll, random_bytes, request, wire};
use rustls::ClientConnection;

use super::{UNBUFFERED_BYTES, begin_download, begin_upload, expect_bytes, secure_session};

/// Bytes between two key updates. It is odd, so that they fall into different parts of the buffers.
const KEY_BYTES: usize = 1_500_001;

#[test]
fn https_survives_key_updates_in_both_directions() {
    let server = Server::start_with_tls_client(&[]);
    let bytes = random_bytes(UNBUFFERED_BYTES, 1);
    let (mut connection, body) = begin_upload(&server, &server.token, "a", &bytes);
    for piece in body.chunks(KEY_BYTES) {
        connection.update_keys();
        connection.send(piece);
    }
    assert_eq!(connection.reply("POST").status, 200);
    let download = request(&server.token, "GET", "/api/download/single?path=/a", &[], b"");
    // The node reads the updates of the first download together with the second request.
    for _ in 0..2 {
        connection.send(&download);
        assert_eq!(connection.head().unwrap().status, 200);
        for piece in bytes.chunks(KEY_BYTES) {
            connection.update_keys();
            expect_bytes(&mut connection, piece);
        }
    }
}

#[test]
#[ignore = "slow"]
fn ftps_survives_key_updates_on_both_connections() {
    let server = ftp::server();
    let (mut session, bytes) = (secure_session(&server), random_bytes(UNBUFFERED_BYTES, 2));
    let mut data = session.begin("STOR a");
    for piece in bytes.chunks(KEY_BYTES) {
        session.update_keys();
        data.update_keys();
        data.write_all(piece).unwrap();
    }
    data.end();
    session.expect_reply(226);
    session.update_keys();
    let mut data = session.begin("RETR a");
    for piece in bytes.chunks(KEY_BYTES) {
        session.update_keys();
        data.update_keys();
        expect_bytes(&mut data, piece);
    }
    assert_eq!(data.read(&mut [0]).unwrap(), 0);
    session.expect_reply(226);
}

#[test]
#[ignore = "slow"]
fn a_key_update_does_not_cut_off_the_end_of_an_ftps_download() {
    let server = ftp::server();
    // The buffer of the client cannot hold it, and that of the node takes the rest.
    let bytes = random_bytes(300_000, 3);
    server.put("/a", &bytes);
    let mut session = secure_session(&server);
    let mut data = session.begin("RETR a");
    session.expect_reply(226);
    session.expect("NOOP", 200);
    data.update_keys();
    expect_bytes(&mut data, &bytes);
    assert_eq!(data.read(&mut [0]).unwrap(), 0);
}

/// Replaces the certificate, and waits until new clients get it.
fn replace_certificate(server: &Server) {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let file = |name| server.data().join("tls").join(name);
    std::fs::write(file("self-made.key"), made.signing_key.serialize_pem()).unwrap();
    std::fs::write(file("self-made.pem"), made.cert.pem()).unwrap();
    signal::send(server.pid(), Signal::HUP);
    let config = wire::config(made.cert.pem().as_bytes());
    poll(|| {
        let mut stream = TcpStream::connect(("127.0.0.1", server.port_of("https"))).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        let mut client = ClientConnection::new(config.clone(), "localhost".try_into().unwrap()).unwrap();
        client.complete_io(&mut stream).is_ok()
    });
}

#[test]
#[ignore = "slow"]
fn transfers_continue_while_the_certificate_is_replaced() {
    let mut server = Server::start_with_tls_client(&[]);
    // The node may find the new key before its certificate.
    server.allow_log("certificate");
    ftp::account(&server, NAME, "/", "RW");
    let bytes = random_bytes(UNBUFFERED_BYTES, 4);
    server.put("/a", &bytes);
    let mut download = begin_download(&server, &server.token, "a");
    let (mut upload, body) = begin_upload(&server, &server.token, "b", b"by HTTPS");
    let mut session = secure_session(&server);
    let mut data = session.begin("STOR c");
    data.write_all(b"by ").unwrap();
    replace_certificate(&server);
    expect_bytes(&mut download, &bytes);
    upload.send(&body);
    assert_eq!(upload.reply("POST").status, 200);
    data.write_all(b"FTPS").unwrap();
    data.end();
    session.expect_reply(226);
    // This client trusts only the old certificate, so the data connection must resume its session.
    assert_eq!(session.download("RETR c"), b"by FTPS");
}
