//! Tests of the buffers that connections and transfers hold.
//!
//! They read the node's own count. `bench/overload/costs.py` measures the memory of the process.

use filegrid_harness::{Connection, Server, blobs, poll_eq, poll_for, random_bytes};

const RECEIVED: &str = "filegrid_payload_received_bytes_total{protocol=\"http\"}";
/// End of the form that [`begin_upload`] begins.
const FORM_END: &[u8] = b"\r\n--b0--\r\n";
/// Smallest buffer, which a slow upload keeps.
const SMALLEST_BYTES: usize = 16 << 10;
/// Longest file that stays in memory until it is complete.
const INLINE_BYTES: usize = 128 << 10;

/// Returns the head of an upload, up to the first byte of its file.
fn upload_head(server: &Server, file_bytes: usize) -> String {
    let part = "--b0\r\nContent-Disposition: form-data; name=\"f\"; filename=\"file\"\r\n\r\n";
    format!(
        "POST /api/upload HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {}\r\n\
         Content-Type: multipart/form-data; boundary=b0\r\nContent-Length: {}\r\n\r\n{part}",
        server.token,
        part.len() + file_bytes + FORM_END.len()
    )
}

fn begin_upload(server: &Server, file_bytes: usize) -> Connection {
    let mut connection = server.connect();
    connection.send(upload_head(server, file_bytes).as_bytes());
    connection
}

#[test]
fn idle_connections_hold_no_buffers() {
    let server = Server::start();
    let upload = |length: usize| {
        let mut connection = begin_upload(&server, length);
        connection.send(&[&random_bytes(length, 1), FORM_END].concat());
        assert_eq!(connection.reply("POST").status, 200);
        connection
    };
    let _idle = [1, 100_000, 3_000_000].map(upload);
    poll_eq!(server.buffer_bytes(), 0);
}

#[test]
#[ignore = "slow"]
fn slow_uploads_of_a_gib_keep_the_smallest_buffers() {
    const COUNT: usize = 16;
    let server = Server::start();
    // Below and above the size from which the upload is in a blob file, and after a fast beginning.
    for sent in [100_000, 400_000, 3_000_000] {
        let (bytes, before) = (vec![b'x'; sent], server.metric(RECEIVED));
        let begin = |_| {
            let mut connection = begin_upload(&server, 1 << 30);
            connection.send(&bytes);
            connection
        };
        let slow: Vec<_> = (0..COUNT).map(begin).collect();
        // The parser holds back bytes that could begin a boundary.
        let all_bytes = (COUNT * (sent - 100)) as f64;
        poll_for(|| server.metric(RECEIVED) - before, |bytes| *bytes >= all_bytes);
        let expected = COUNT * SMALLEST_BYTES..=COUNT * (SMALLEST_BYTES + INLINE_BYTES);
        poll_for(|| server.buffer_bytes(), |bytes| expected.contains(bytes));
        drop(slow);
        poll_eq!(server.buffer_bytes(), 0);
    }
    assert_eq!(server.tree(), ["/"]);
}

#[test]
fn the_buffers_of_a_fast_upload_do_not_grow_with_its_file() {
    let (server, piece) = (Server::start(), random_bytes(1 << 20, 2));
    let mut upload = begin_upload(&server, 64 * piece.len());
    for _ in 0..64 {
        upload.send(&piece);
        let bytes = poll_for(|| server.buffer_bytes(), |bytes| *bytes > 0);
        // One buffer is filled, and 28 of those in the queue are charged.
        assert!(
            bytes <= 29 * (512 << 10) + INLINE_BYTES,
            "{bytes} bytes of buffers"
        );
    }
    upload.send(FORM_END);
    assert_eq!(upload.reply("POST").status, 200);
}

#[test]
fn the_file_of_a_short_form_stays_in_its_charged_receive_buffer() {
    const COPIED: &str = "filegrid_payload_copied_bytes_total";
    let server = Server::start();
    for length in [20_000, 65_536, 300_000, 500_000] {
        let bytes = random_bytes(length, 4);
        let before = server.metric(COPIED);
        let mut upload = server.connect();
        // In one piece, because a pause before the first byte of the file would shrink the buffer.
        upload.send(&[upload_head(&server, length).as_bytes(), &bytes[..length / 2]].concat());
        poll_for(
            || server.buffer_bytes(),
            |charged| (length..length + 9000).contains(charged),
        );
        upload.send(&[&bytes[length / 2..], FORM_END].concat());
        assert_eq!(upload.reply("POST").status, 200);
        assert!(server.get("/file").body == bytes);
        assert!(server.metric(COPIED) - before < 1.0, "{length} bytes");
        poll_eq!(server.buffer_bytes(), 0);
    }
}

#[test]
#[ignore = "slow"]
fn stalled_short_forms_leave_the_large_buffers_to_others() {
    const COUNT: usize = 170;
    let server = Server::start();
    let begin = |_| {
        let mut connection = begin_upload(&server, 500_000);
        connection.send(&[b'x'; 1500]);
        connection
    };
    let _stalled: Vec<_> = (0..COUNT).map(begin).collect();
    poll_for(
        || server.metric(RECEIVED),
        |bytes| *bytes >= (COUNT * 1400) as f64,
    );
    poll_for(
        || server.buffer_bytes(),
        |bytes| *bytes <= (48 << 20) + COUNT * SMALLEST_BYTES,
    );
    server.put("/picture", &random_bytes(300_000, 1));
    assert_eq!(blobs(server.data()).len(), 0);
}

#[test]
fn the_encrypted_copy_of_a_stalled_download_counts_as_a_buffer() {
    let server = Server::start_with_tls_client(&[]);
    server.put("/large", &random_bytes(1 << 20, 3).repeat(24));
    let mut download = server.connect();
    let head = format!(
        "GET /dav/large HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {}\r\n\r\n",
        server.token
    );
    download.send(head.as_bytes());
    assert_eq!(download.head().unwrap().status, 200);
    poll_eq!(server.buffer_bytes(), 2 * (256 << 10));
    drop(download);
    poll_eq!(server.buffer_bytes(), 0);
}

#[test]
fn the_allocator_leaves_huge_pages_to_the_buffers() {
    let setting = |pid: u32| {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        status
            .lines()
            .find(|line| line.starts_with("THP_enabled"))
            .map(str::to_owned)
    };
    let server = Server::start();
    assert_eq!(setting(server.pid()), setting(std::process::id()));
}
