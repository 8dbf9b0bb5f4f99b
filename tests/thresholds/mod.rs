//! Tests that cross thresholds during a connection, such as key updates and 4 GiB.

mod large_files;
mod partners;
mod time;
mod tls;

use filegrid_harness::ftp::{Ftp, NAME};
use filegrid_harness::{Connection, Server, form, request};

/// Length of a file that the buffers of a connection cannot hold.
const UNBUFFERED_BYTES: usize = 24 << 20;

/// Logs in over explicit TLS.
fn secure_session(server: &Server) -> Ftp {
    let mut session = Ftp::connect(server);
    session.secure(server);
    assert!(session.try_login(NAME));
    session
}

/// Begins an upload, and returns its connection with the body that is still to be sent.
fn begin_upload(server: &Server, token: &str, name: &str, bytes: &[u8]) -> (Connection, Vec<u8>) {
    let fields = [
        ("Content-Type", "multipart/form-data; boundary=b0"),
        ("Expect", "100-continue"),
    ];
    let body = form(&[("f", name, bytes)], None);
    let whole = request(token, "POST", "/api/upload", &fields, &body);
    let mut connection = server.connect();
    connection.begin(&whole[..whole.len() - body.len()]);
    (connection, body)
}

/// Begins a download, and returns its connection before the body.
fn begin_download(server: &Server, token: &str, name: &str) -> Connection {
    let mut connection = server.connect();
    let target = format!("/api/download/single?path=/{name}");
    connection.send(&request(token, "GET", &target, &[], b""));
    assert_eq!(connection.head().unwrap().status, 200);
    connection
}

/// Asserts that these bytes come next.
#[track_caller]
fn expect_bytes(reader: &mut impl std::io::Read, expected: &[u8]) {
    let mut bytes = vec![0; expected.len()];
    reader.read_exact(&mut bytes).unwrap();
    assert!(bytes == expected);
}
