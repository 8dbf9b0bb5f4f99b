//! Tests of explicit and implicit TLS, session resumption and close_notify.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use filegrid_harness::ftp::{Ftp, server, server_with};
use filegrid_harness::wire::Wire;
use filegrid_harness::{is_at_end, poll, random_bytes};
use serde_json::json;

use super::devices::{create_camera, wait_a_moment};

#[test]
fn explicit_tls_carries_everything() {
    let server = server();
    let mut ftp = Ftp::connect(&server);
    ftp.secure(&server);
    assert!(ftp.try_login("anna"));
    for size in [0, 1000, 131_073, 3 << 20] {
        let bytes = random_bytes(size, 5);
        ftp.upload(&format!("STOR {size}"), &bytes);
        assert!(ftp.download(&format!("RETR {size}")) == bytes, "{size}");
    }
    assert_eq!(ftp.listing("NLST").len(), 4);
    let entry = server.call("/api/list/tree", json!({"Params": "/1000"}))[0].clone();
    assert_eq!(entry["protocol"], "FTPS");
    // The client can disable TLS for data connections.
    ftp.expect("PROT C", 200);
    ftp.protected = false;
    assert_eq!(ftp.download("RETR 1000"), random_bytes(1000, 5));
    ftp.expect("CCC", 533);
    ftp.expect("AUTH TLS", 503);
    ftp.expect("PROT S", 536);
}

#[test]
fn implicit_tls_carries_everything() {
    let server = server();
    let mut ftp = Ftp::implicit(&server);
    assert!(ftp.try_login("anna"));
    ftp.upload("STOR a", b"implicit");
    assert_eq!(ftp.download("RETR a"), b"implicit");
    let mut plain = TcpStream::connect(("127.0.0.1", server.port_of("ftps"))).unwrap();
    plain.write_all(b"USER anna\r\n").unwrap();
    let mut text = String::new();
    plain.read_to_string(&mut text).unwrap();
    assert!(text.starts_with("421 "), "{text}");
}

#[test]
fn tls_may_be_switched_off() {
    let server = server_with(&[("ftp_tls", "off")]);
    let mut ftp = Ftp::login(&server);
    ftp.expect("AUTH TLS", 502);
    assert!(!ftp.expect("FEAT", 211).contains("AUTH"));
}

#[test]
fn a_data_connection_may_have_to_resume_the_control_connections_session() {
    let server = server_with(&[("ftp_resumption_required", "true")]);
    let mut ftp = Ftp::connect(&server);
    ftp.secure(&server);
    assert!(ftp.try_login("anna"));
    ftp.upload("STOR a", b"resumed");
    assert_eq!(ftp.download("RETR a"), b"resumed");
    let own = ftp.tls.clone();
    let mut other = Ftp::connect(&server);
    other.secure(&server);
    ftp.tls = other.tls;
    let stream = ftp.passive();
    ftp.expect("RETR a", 150);
    let mut wire = ftp.wire(stream);
    ftp.expect_reply(522);
    assert!(is_at_end(&mut wire));
    ftp.tls = own;
    assert_eq!(ftp.download("RETR a"), b"resumed");
}

#[test]
#[ignore = "slow"]
fn an_upload_without_close_notify_is_refused_or_taken_as_configured() {
    for (required, code) in [("true", 426), ("false", 226)] {
        let server = server_with(&[("ftp_close_notify_required", required)]);
        let mut ftp = Ftp::connect(&server);
        ftp.secure(&server);
        assert!(ftp.try_login("anna"));
        let mut data = ftp.begin("STOR a");
        data.write_all(b"cut?").unwrap();
        data.flush().unwrap();
        let Wire::Secure(data) = data else { panic!() };
        // Close the TCP stream without close_notify.
        drop(data.into_parts().1);
        let text = ftp.expect_reply(code);
        assert_eq!(
            server.get("/a").status,
            if code == 226 { 200 } else { 404 },
            "{text}"
        );
    }
}

#[test]
fn an_empty_file_needs_no_close_notify_unless_it_replaces_content() {
    let server = server();
    server.put("/orders.csv", b"good");
    let mut ftp = Ftp::connect(&server);
    ftp.secure(&server);
    assert!(ftp.try_login("anna"));
    for (line, code, path, content) in [
        ("STOR a.done", 226, "/a.done", ""),
        ("STOR a.done", 226, "/a.done", ""),
        ("APPE b.done", 226, "/b.done", ""),
        ("STOU c.done", 226, "/c.done", ""),
        ("STOR orders.csv", 426, "/orders.csv", "good"),
    ] {
        let Wire::Secure(data) = ftp.begin(line) else {
            panic!("not secure")
        };
        data.sock.shutdown(std::net::Shutdown::Write).unwrap();
        ftp.expect_reply(code);
        let file = server.get(path);
        assert_eq!(file.status, 200, "{line}");
        assert_eq!(file.text(), content, "{line}");
    }
    // A client gives up a data connection in these ways if the server is slow.
    for (next, code) in [("PASV", 227), ("QUIT", 221)] {
        let data = ftp.passive();
        ftp.send(format!("STOR given-up\r\n{next}\r\n").as_bytes());
        ftp.expect_reply(150);
        let Wire::Secure(data) = ftp.wire(data) else {
            panic!("not secure")
        };
        data.sock.shutdown(std::net::Shutdown::Write).unwrap();
        ftp.expect_reply(426);
        ftp.expect_reply(code);
        assert_eq!(server.get("/given-up").status, 404, "{next}");
    }
}

#[test]
fn a_client_may_leave_an_empty_upload_only_with_publish_unconfirmed() {
    let mut server = server();
    server.allow_log("close_notify");
    create_camera(&server);
    for user in ["anna", "camera"] {
        for quits in [false, true] {
            let mut ftp = Ftp::connect(&server);
            ftp.secure(&server);
            assert!(ftp.try_login(user));
            let Wire::Secure(data) = ftp.begin(&format!("STOR {user}-{quits}")) else {
                panic!("not secure")
            };
            // The node sees the end of the data long before the client leaves.
            data.sock.shutdown(std::net::Shutdown::Write).unwrap();
            wait_a_moment();
            if quits {
                ftp.send(b"QUIT\r\n");
                ftp.expect_reply(if user == "camera" { 226 } else { 426 });
            }
        }
    }
    poll(|| server.get("/camera-false").status == 200);
    for (path, status) in [("/camera-true", 200), ("/anna-false", 404), ("/anna-true", 404)] {
        assert_eq!(server.get(path).status, status, "{path}");
    }
}
